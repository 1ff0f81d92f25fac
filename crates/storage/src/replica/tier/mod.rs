//! This broker's view of the object store: manifests, the claim on its prefix, and reads.
//!
//! Not here: the rules (`engine/tier`), and everything that changes a partition's objects (`maintenance/tiering`).
//!
//! Reading order: this file, `owner`, `numbered`, `objects`, `reports`, `read`, `cache`, `status`, `transit`.

mod cache;
mod numbered;
pub(crate) mod objects;
pub(crate) mod owner;
pub mod read;
mod reports;
mod status;
pub mod transit;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_config::TopicConfig;
use milena_config::broker::{TIER_BACKUP_ENABLE, TIER_VERIFY_REQUESTS_PER_MINUTE};
use milena_config::option::Key as OptionKey;
use milena_config::tiering::{Backend, StoreConfig, TopicTiering};
use milena_config::topic_config::Overrides;
use milena_control::cluster::NodeContext;
use milena_engine::journal::Key;
use milena_engine::metadata::Image;
use milena_engine::tier::{Manifest, Mode, names};
use milena_engine::types::{LeaderEpoch, Monotonic, Offset};
use milena_node::runtime::refusal::Refusal;
use milena_os::store::{Store, StoreError};
use milena_protocol::ErrorCode;
use milena_support::lock;

use self::cache::Cache;
use self::objects::Faults;
use self::owner::Ownership;
use self::status::Status;
pub(crate) use self::status::{Point, Subject};
use super::Replicas;

/// A throttled transfer may run this far ahead of its rate.
const BURST: Duration = Duration::from_secs(1);

/// See the module documentation.
#[derive(Debug)]
pub struct Tier {
    pub node: Arc<NodeContext>,
    pub store: Store,
    pub(crate) status: Status,
    /// The latest known manifest of each hosted partition that has needed one.
    manifests: Mutex<BTreeMap<Key, Arc<Manifest>>>,
    cache: Cache,
    pub(crate) ownership: Ownership,
    /// Identifies this start of the broker in its reports.
    process: u64,
    pub(crate) faults: Faults,
    pub(crate) transit: transit::Transit,
    /// For each rate option, when the transfers so far would end at that rate.
    paces: Mutex<BTreeMap<&'static str, Monotonic>>,
    /// Until then, every committed record is due for its upload.
    hurries_until: Mutex<Monotonic>,
}

/// What the options say about a topic's use of the store.
#[derive(Debug, Clone, Copy)]
pub struct Policy {
    pub mode: Mode,
    pub tiering: TopicTiering,
}

/// Why an operation on the tier failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TierError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("an object in {0} is missing or has the wrong size")]
    Incomplete(String),
    #[error(
        "{0} has objects, but the partition has no manifest; restore its manifests. Removing that directory deletes the partition's history for good"
    )]
    NoManifest(String),
    #[error("object {0} is corrupt")]
    Corrupt(String),
    #[error(
        "the store's prefix belongs to cluster {0}; set another rsm.config.key.prefix, or take the prefix over with `milena cluster restore`"
    )]
    Foreign(String),
    #[error(
        "cluster {0} has taken the store's prefix over, so this cluster no longer uploads or deletes anything; \
         stop this cluster, or take the prefix back with `milena cluster tier claim`"
    )]
    TakenOver(String),
    #[error(
        "the store lacks this cluster's claim in {0}, so it is another store or an older copy; give every broker the same rsm.config \
         options and mounts, or move the cluster to this store with `milena cluster tier claim`"
    )]
    OtherStore(String),
    #[error("the store ignores conditional writes (If-None-Match), so two leaders could overwrite each other; upgrade or replace it")]
    Unconditional,
    #[error(
        "a copy of this cluster uses the store, or this cluster's disks or metadata were put back from a snapshot, so it uploads and \
         deletes nothing; stop the copy and run `milena cluster tier claim`, or restore a new cluster from the store"
    )]
    Twin,
    #[error(
        "the store has offsets {} to {}, which this leader lacks, as after a snapshot was put back; restore a new cluster from the store, \
         or give them up with `milena cluster tier claim`", .0.start, .0.end.get() - 1
    )]
    Unexplained(Range<Offset>),
    #[error("the cluster cannot claim the store's prefix: {0}")]
    Claim(String),
    #[error("this cluster is a rehearsal, and only reads the store")]
    Rehearsal,
    #[error("this rehearsal has lost the partition's log, and the store's later records are the owner's; rehearse again on a new cluster")]
    RehearsalLost,
    #[error("a later owner of the prefix has written the manifest, which may list other records than this cluster's")]
    LaterOwner,
    #[error("nothing is uploaded: {0}")]
    Stopped(&'static str),
    #[error("the store has no manifest that lists offsets {} to {}; restore its objects, or give the records up with `milena delete-records`", .0.start, .0.end.get() - 1)]
    Unlisted(Range<Offset>),
    #[error("the manifest was written in leader epoch {0}, which is later than this leader's")]
    Fenced(LeaderEpoch),
    #[error("the local log cannot be read: {0}")]
    Log(String),
    #[error("the metadata is not backed up: {0}")]
    Backup(String),
    /// The next attempt starts from the new state.
    #[error("the partition or its manifest changed meanwhile")]
    Changed,
}

impl TierError {
    /// The full name of the missing or corrupt object, if it concerns a single one.
    fn object(&self) -> Option<&str> {
        match self {
            Self::Store(StoreError::NotFound(name)) | Self::Corrupt(name) | Self::Incomplete(name) => Some(name),
            _ => None,
        }
    }

    /// Whether the store has lost something, so that a retry does not help.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(
            self,
            Self::Store(StoreError::NotFound(_)) | Self::Corrupt(_) | Self::Incomplete(_) | Self::NoManifest(_) | Self::Unlisted(_)
        )
    }

    /// Whether the store and the cluster disagree about records in a way that the objects alone do not show.
    fn is_disagreement(&self) -> bool {
        matches!(self, Self::Unlisted(_) | Self::Unexplained(_) | Self::Twin | Self::Stopped(_))
    }

    /// Whether the store cannot supply records to this cluster, however long it waits.
    pub fn is_final(&self) -> bool {
        self.is_loss() || matches!(self, Self::Foreign(_) | Self::TakenOver(_) | Self::Twin | Self::Rehearsal)
    }
}

impl From<TierError> for Refusal {
    /// Never OFFSET_OUT_OF_RANGE, which would make a consumer skip the records.
    fn from(error: TierError) -> Self {
        match error {
            TierError::Store(StoreError::NotFound(_)) | TierError::Corrupt(_) | TierError::Incomplete(_) => {
                Self::because(ErrorCode::CorruptMessage, &error)
            }
            TierError::Log(_) | TierError::Backup(_) | TierError::Changed => Self::storage(),
            _ => Self::because(ErrorCode::KafkaStorageError, &error),
        }
    }
}

impl Policy {
    pub fn of_partition(node: &NodeContext, partition: &super::partition::Partition) -> Self {
        let image = node.image();
        Self::of(node, &image, partition.name_in(&image))
    }

    pub fn of(node: &NodeContext, image: &Image, topic: &str) -> Self {
        let none = BTreeMap::new();
        Self::with_options(node, topic, image.topic_configs(topic).map_or(&none, AsRef::as_ref), None)
    }

    /// `has_backups` replaces this broker's `milena.tier.backup.enable`.
    pub(crate) fn with_options(node: &NodeContext, topic: &str, overrides: &Overrides, has_backups: Option<bool>) -> Self {
        let config = node.options.config();
        let tiering = TopicTiering::effective(overrides, &config.settings);
        let is_compacted = TopicConfig::effective(overrides, &config.settings).cleanup_policy.compact;
        Self {
            mode: Mode::of(topic, &tiering, is_compacted, has_backups.unwrap_or_else(|| config.settings.get(TIER_BACKUP_ENABLE))),
            tiering,
        }
    }
}

impl Replicas {
    /// Fails on a broker without a store.
    pub fn tier(&self) -> Result<&Arc<Tier>, Refusal> {
        self.tier.as_ref().ok_or_else(Refusal::storage)
    }
}

impl Tier {
    /// `None` unless tiered storage is enabled. Sends no request.
    pub(crate) fn open(node: &Arc<NodeContext>) -> Result<Option<Arc<Self>>, StoreError> {
        let config = StoreConfig::of(&node.config.settings).map_err(|fault| StoreError::Failed(fault.to_string()))?;
        let Some(config) = config else { return Ok(None) };
        let uses_environment = matches!(config.backend, Backend::S3 { key: None, .. }) && config.key_file.is_none();
        if uses_environment && milena_os::process::environment().any(|(name, _)| name == "AWS_PROFILE") {
            let hint = "the broker does not read profiles; it uses AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or else the host's role";
            tracing::warn!(hint, "aws_profile_ignored");
        }
        Ok(Some(Arc::new(Self {
            store: Store::open(&node.os, &config)?,
            node: Arc::clone(node),
            status: Status::default(),
            manifests: Mutex::default(),
            cache: Cache::default(),
            ownership: Ownership::default(),
            process: node.os.entropy.next_u64(),
            faults: Faults::default(),
            transit: transit::Transit::default(),
            paces: Mutex::default(),
            hurries_until: Mutex::default(),
        })))
    }

    /// Makes the next two rounds upload every committed record.
    pub fn hurry(&self) {
        *lock(&self.hurries_until) = self.node.monotonic() + self.interval() * 2;
    }

    pub(crate) fn is_in_a_hurry(&self) -> bool {
        self.node.monotonic() < *lock(&self.hurries_until)
    }

    /// The current value of a dynamic option.
    pub fn option<T: milena_config::value::Typed>(&self, key: OptionKey<T>) -> T {
        self.node.options.config().settings.get(key)
    }

    /// Sends no request.
    pub fn known_manifest(&self, key: Key) -> Option<Arc<Manifest>> {
        lock(&self.manifests).get(&key).map(Arc::clone)
    }

    /// Reads the latest manifest. It is empty if the partition has none.
    pub async fn load_manifest(&self, key: Key) -> Result<Arc<Manifest>, TierError> {
        let (directory, known) = (names::manifests(key), self.known_manifest(key));
        let loaded = match (self.latest_number(&directory).await?, &known) {
            (number, Some(known)) if number == known.number => return Ok(Arc::clone(known)),
            (0, _) => Arc::default(),
            (number, _) => Arc::new(self.read_manifest(key, number).await?),
        };
        let mut manifests = lock(&self.manifests);
        // A commit during the requests is newer. Otherwise the store is right, even if it has gone back.
        let current = manifests.entry(key).or_insert_with(|| Arc::clone(&loaded));
        if current.number < loaded.number || known.is_some_and(|known| Arc::ptr_eq(&known, current)) {
            *current = loaded;
        }
        Ok(Arc::clone(current))
    }

    /// Reads a manifest that was listed, even if it is known.
    pub(crate) async fn read_manifest(&self, key: Key, number: u64) -> Result<Manifest, TierError> {
        let directory = names::manifests(key);
        let corrupt = || TierError::Corrupt(self.store.full_name(&names::numbered(&directory, number)));
        let manifest = Manifest::parse(number, &self.read_numbered(&directory, number).await?).ok_or_else(corrupt)?;
        self.ownership.on_epoch_seen(manifest.owner_epoch);
        Ok(manifest)
    }

    /// Stores `manifest` as the successor of the one that it was derived from.
    pub(crate) async fn commit(&self, key: Key, mut manifest: Manifest) -> Result<Arc<Manifest>, TierError> {
        manifest.number += 1;
        self.append(&names::manifests(key), manifest.number, manifest.to_bytes().into(), 2).await?;
        let manifest = Arc::new(manifest);
        lock(&self.manifests).insert(key, Arc::clone(&manifest));
        Ok(manifest)
    }

    /// Forgets the partitions that this broker no longer hosts.
    pub(crate) fn retain(&self, is_hosted: impl Fn(Key) -> bool) {
        lock(&self.manifests).retain(|key, _| is_hosted(*key));
        self.faults.retain(&is_hosted);
        self.status.retain(is_hosted);
    }

    /// Waits until the broker-wide limit `rate` allows another `bytes`.
    pub(crate) async fn pace(&self, rate: OptionKey<i64>, bytes: u64) {
        let turn = self.reserve(rate, bytes);
        if turn > self.node.monotonic() + BURST {
            self.node.os.clock.sleep_until(turn.0 - BURST).await;
        }
    }

    /// When the background verification may send `requests` more. Partitions get their turns in the order in which they ask.
    pub(crate) fn reserve_verification(&self, requests: u64) -> Monotonic {
        const MINUTE: Duration = Duration::from_secs(60);
        // The rate is per minute, and one minute's requests may be sent at once.
        Monotonic(self.reserve(TIER_VERIFY_REQUESTS_PER_MINUTE, requests * MINUTE.as_secs()).0.saturating_sub(MINUTE))
    }

    /// When another `amount` would begin if everything so far had kept to `rate` per second.
    fn reserve(&self, rate: OptionKey<i64>, amount: u64) -> Monotonic {
        let (now, cost) = (self.node.monotonic(), Duration::from_secs_f64(amount as f64 / self.option(rate) as f64));
        let mut paces = lock(&self.paces);
        let end = paces.entry(rate.row.name).or_default();
        let turn = if cost < Duration::from_nanos(1) { now } else { now.max(*end) };
        *end = turn + cost;
        turn
    }
}
