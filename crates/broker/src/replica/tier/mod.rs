//! This broker's view of the object store: manifests, the claim on its prefix, and reads.
//!
//! Not here: the rules (`engine/tier`), and everything that changes a partition's objects (`maintenance/tiering`).
//!
//! Reading order: this file, `numbered`, `read`, `cache`, `status`.

mod cache;
mod numbered;
pub(crate) mod read;
mod status;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use milena_config::TopicConfig;
use milena_config::broker::TIER_BACKUP_ENABLE;
use milena_config::option::Key as OptionKey;
use milena_config::tiering::{StoreConfig, TopicTiering};
use milena_engine::journal::Key;
use milena_engine::metadata::Image;
use milena_engine::tier::sealed::{seal, unseal};
use milena_engine::tier::{Manifest, Mode, names};
use milena_engine::types::{LeaderEpoch, Monotonic, Offset};
use milena_os::store::{Store, StoreError};
use milena_protocol::ErrorCode;

use self::cache::Cache;
use self::status::Status;
pub(crate) use self::status::Subject;
use super::Replicas;
use crate::cluster::NodeContext;
use crate::runtime::refusal::Refusal;

const OWNER_MAGIC: [u8; 8] = *b"milenao1";
/// How long a broker relies on its cluster's claim before it reads the claim again.
const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// A throttled transfer may run this far ahead of its rate.
const BURST: Duration = Duration::from_secs(1);

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct Tier {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) store: Store,
    pub(crate) status: Status,
    /// The latest known manifest of each hosted partition that has needed one.
    manifests: Mutex<BTreeMap<Key, Arc<Manifest>>>,
    cache: Cache,
    owner_checked: tokio::sync::Mutex<Option<(Monotonic, Result<(), TierError>)>>,
    /// For each rate option, when the transfers so far would end at that rate.
    paces: Mutex<BTreeMap<&'static str, Monotonic>>,
}

/// What the options say about a topic's use of the store.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Policy {
    pub(crate) mode: Mode,
    pub(crate) tiering: TopicTiering,
}

/// Why an operation on the tier failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TierError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("an object in {0} is missing or has the wrong size")]
    Incomplete(String),
    #[error(
        "{0} has objects, but the partition has no manifest; restore its manifests, or remove that directory to start without its records"
    )]
    NoManifest(String),
    #[error("object {0} is corrupt")]
    Corrupt(String),
    #[error(
        "the store's prefix belongs to cluster {0}; set another rsm.config.key.prefix, or take the prefix over with `milena cluster restore`"
    )]
    Foreign(String),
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
    fn is_loss(&self) -> bool {
        matches!(
            self,
            Self::Store(StoreError::NotFound(_)) | Self::Corrupt(_) | Self::Incomplete(_) | Self::NoManifest(_) | Self::Unlisted(_)
        )
    }
}

impl From<TierError> for Refusal {
    /// Never OFFSET_OUT_OF_RANGE, which would make a consumer skip the records.
    fn from(error: TierError) -> Self {
        match error {
            TierError::Store(StoreError::NotFound(_)) | TierError::Corrupt(_) | TierError::Incomplete(_) => {
                Self::because(ErrorCode::CorruptMessage, &error)
            }
            TierError::Store(_) | TierError::Foreign(_) | TierError::Unlisted(_) | TierError::NoManifest(_) | TierError::Fenced(_) => {
                Self::because(ErrorCode::KafkaStorageError, &error)
            }
            TierError::Log(_) | TierError::Backup(_) | TierError::Changed => Self::storage(),
        }
    }
}

impl Policy {
    pub(crate) fn of(node: &NodeContext, image: &Image, topic: &str) -> Self {
        let (config, none) = (node.options.config(), BTreeMap::new());
        let overrides = image.topic_configs(topic).map_or(&none, AsRef::as_ref);
        let tiering = TopicTiering::effective(overrides, &config.settings);
        let is_compacted = TopicConfig::effective(overrides, &config.settings).cleanup_policy.compact;
        Self { mode: Mode::of(topic, &tiering, is_compacted, config.settings.get(TIER_BACKUP_ENABLE)), tiering }
    }
}

impl Replicas {
    /// Fails on a broker without a store.
    pub(crate) fn tier(&self) -> Result<&Arc<Tier>, Refusal> {
        self.tier.as_ref().ok_or_else(Refusal::storage)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Tier {
    /// `None` unless tiered storage is enabled. Sends no request.
    pub(crate) fn open(node: &Arc<NodeContext>) -> Result<Option<Arc<Self>>, StoreError> {
        let config = StoreConfig::of(&node.config.settings).map_err(|fault| StoreError::Failed(fault.to_string()))?;
        let Some(config) = config else { return Ok(None) };
        Ok(Some(Arc::new(Self {
            store: Store::open(&node.os, &config)?,
            node: Arc::clone(node),
            status: Status::default(),
            manifests: Mutex::default(),
            cache: Cache::default(),
            owner_checked: tokio::sync::Mutex::default(),
            paces: Mutex::default(),
        })))
    }

    /// The current value of a dynamic option.
    pub(crate) fn option<T: milena_config::value::Typed>(&self, key: OptionKey<T>) -> T {
        self.node.options.config().settings.get(key)
    }

    /// Sends no request.
    pub(crate) fn known_manifest(&self, key: Key) -> Option<Arc<Manifest>> {
        lock(&self.manifests).get(&key).map(Arc::clone)
    }

    /// Reads the latest manifest. It is empty if the partition has none.
    pub(crate) async fn load_manifest(&self, key: Key) -> Result<Arc<Manifest>, TierError> {
        let (directory, known) = (names::manifests(key), self.known_manifest(key));
        let loaded = match (self.latest_number(&directory).await?, &known) {
            (number, Some(known)) if number == known.number => return Ok(Arc::clone(known)),
            (0, _) => Arc::default(),
            (number, _) => {
                let corrupt = || TierError::Corrupt(self.store.full_name(&names::numbered(&directory, number)));
                Arc::new(Manifest::parse(number, &self.read_numbered(&directory, number).await?).ok_or_else(corrupt)?)
            }
        };
        let mut manifests = lock(&self.manifests);
        // A commit during the requests is newer. Otherwise the store is right, even if it has gone back.
        let current = manifests.entry(key).or_insert_with(|| Arc::clone(&loaded));
        if current.number < loaded.number || known.is_some_and(|known| Arc::ptr_eq(&known, current)) {
            *current = loaded;
        }
        Ok(Arc::clone(current))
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
        self.status.retain(is_hosted);
    }

    /// Fails unless the prefix belongs to this cluster, and claims one that has no owner. All callers share one request.
    pub(crate) async fn check_owner(&self) -> Result<(), TierError> {
        let mut checked = self.owner_checked.lock().await;
        let lasts = |result: &Result<(), TierError>| if result.is_ok() { OWNER_CHECK_INTERVAL } else { BURST };
        if let Some((_, result)) = checked.as_ref().filter(|(at, result)| self.node.monotonic() < *at + lasts(result)) {
            return result.clone();
        }
        let result = match self.owner().await {
            Ok((_, Some(owner))) if owner == self.node.cluster.id => Ok(()),
            Ok((_, Some(owner))) => Err(TierError::Foreign(owner.escape_debug().to_string())),
            Ok((number, None)) => self.claim(number).await,
            Err(error) => Err(error),
        };
        checked.insert((self.node.monotonic(), result)).1.clone()
    }

    /// As [`Tier::check_owner`], without relying on an earlier result. Another cluster may have taken over since.
    pub(crate) async fn recheck_owner(&self) -> Result<(), TierError> {
        self.owner_checked.lock().await.take();
        self.check_owner().await
    }

    /// The number of the latest claim, and its cluster.
    pub(crate) async fn owner(&self) -> Result<(u64, Option<String>), TierError> {
        let number = self.latest_number(names::OWNER).await?;
        if number == 0 {
            return Ok((0, None));
        }
        let bytes = self.read_numbered(names::OWNER, number).await?;
        let id =
            unseal(OWNER_MAGIC, &bytes).ok_or_else(|| TierError::Corrupt(self.store.full_name(&names::numbered(names::OWNER, number))))?;
        Ok((number, Some(String::from_utf8_lossy(id).into_owned())))
    }

    /// Makes this cluster the owner, unless claim `number` has a successor already.
    pub(crate) async fn claim(&self, number: u64) -> Result<(), TierError> {
        self.append(names::OWNER, number + 1, seal(OWNER_MAGIC, self.node.cluster.id.as_bytes()).into(), 10).await
    }

    /// Waits until the broker-wide limit `rate` allows another `bytes`.
    pub(crate) async fn pace(&self, rate: OptionKey<i64>, bytes: u64) {
        let (now, cost) = (self.node.monotonic(), Duration::from_secs_f64(bytes as f64 / self.option(rate) as f64));
        let turn = {
            let mut paces = lock(&self.paces);
            let end = paces.entry(rate.row.name).or_default();
            let turn = if cost < Duration::from_nanos(1) { now } else { now.max(*end) };
            *end = turn + cost;
            turn
        };
        if turn > now + BURST {
            self.node.os.clock.sleep_until(turn.0 - BURST).await;
        }
    }
}
