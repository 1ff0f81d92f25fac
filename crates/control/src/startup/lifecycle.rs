//! A node's directories before and after its life: whose they are, whether the last stop was in order, who holds them.
//!
//! Files, in every directory of `log.dirs` (and of the metadata log), all by Kafka's names:
//! - `meta.properties`: `version=1`, `cluster.id`, `node.id`, `directory.id`. It is written last: a directory that has it is formatted.
//!   With `version=0` the node is `broker.id`: a Kafka wrote it that had ZooKeeper, and that may have been migrated since.
//!   `version=2` keeps earlier releases out (`barrier`).
//! - `.lock`: held by the one process that uses the directory.
//! - `.kafka_cleanshutdown`: `{"version":0,"brokerEpoch":N}`, written as the last thing of an orderly stop, and gone before anything is
//!   written by the next life: without it every log is recovered and leadership is in doubt (rules 83, 110). Kafka before 3.7 leaves it empty:
//!   that it is there says that the logs are whole, and the epoch is for the registration only.
//! - `.milena_unregistered`: that file, renamed, while a broker of a cluster has not sent its registration. A start that finds no quorum
//!   has changed no partition, so the next one may still report the orderly stop.
//!
//! An empty directory is formatted, and the log says so, unless that would found a cluster although the options name other nodes;
//! one that a Kafka has left is taken over (`adoption`). Nothing is ever overwritten: a
//! directory of another cluster or node, or one with files but without `meta.properties`, is refused with the reason and what to do.
//!
//! One that cannot be read or written is offline until another start: a disk may fail while the others go on. That with the metadata log cannot be
//! done without; and before there is any data, it is a mistake that a person is told of.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use milena_config::BrokerConfig;
use milena_config::properties::Properties;
use milena_engine::metadata::{DirectoryId, Record};
use milena_engine::types::BrokerId;
use milena_os::Os;
use milena_os::disk::{DirLock, Disk, LockError};
use milena_protocol::Uuid;

use crate::controller::store::{self, Bootstrap, METADATA_FOLDER, StoreError};
use crate::startup::adoption::{self, AdoptError, Place, Whose};
use crate::startup::barrier;

pub(crate) const META: &str = "meta.properties";
pub(super) const JOURNAL_PREFIX: &str = "milena-journal.";
const CLEAN_STOP: &str = ".kafka_cleanshutdown";
const UNREGISTERED: &str = ".milena_unregistered";

/// A node's directories, locked until this is dropped.
#[derive(Debug)]
pub struct Home {
    /// 22 characters of URL-safe base64, or whatever an older tool has written.
    pub cluster_id: String,
    pub node: BrokerId,
    /// In the order of `log.dirs`; at least one.
    pub log_directories: Vec<Directory>,
    /// Log directories that cannot be used, each with the reason.
    pub offline: Vec<(PathBuf, HomeError)>,
    /// Where the metadata log lies; often one of the log directories.
    pub metadata_directory: PathBuf,
    /// The broker epoch with which the last life stopped in order; `None`: it did not, or there was none.
    pub clean_stop_of: Option<i64>,
    /// Held for the metadata directory where it is not among the log directories.
    _metadata: Option<Directory>,
}

/// One directory.
#[derive(Debug)]
pub struct Directory {
    pub path: PathBuf,
    pub id: DirectoryId,
    /// Whether everything in it was flushed when it was last used.
    pub clean: bool,
    _lock: DirLock,
}

/// Why a node cannot use its directories.
#[derive(Debug, thiserror::Error)]
pub enum HomeError {
    #[error(transparent)]
    Lock(LockError),
    #[error("{} cannot be written ({source}); give the user that runs milena write access, or name another directory in log.dirs", path.display())]
    ReadOnly { path: PathBuf, source: io::Error },
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{} holds `{found}` but no meta.properties, so the owner of the data is unknown; name an empty directory in log.dirs, or restore meta.properties from a copy", path.display())]
    NotEmpty { path: PathBuf, found: String },
    #[error("{} says {reason}; restore it from a copy, or name another directory in log.dirs", path.display())]
    Meta { path: PathBuf, reason: String },
    #[error("{} holds no data, but {} does: Kafka uses that name because it reads the properties file as Latin-1. Rename that directory, or configure its name as it is on disk", path.display(), latin1.display())]
    NamedByLatin1 { path: PathBuf, latin1: PathBuf },
    #[error("{} belongs to node {found} of its cluster, and node.id={node}; set node.id={found}, or name another directory in log.dirs", path.display())]
    OtherNode { path: PathBuf, found: String, node: BrokerId },
    #[error("{} belongs to cluster {found}, and {} to cluster {expected}; directories of two clusters cannot be mixed", path.display(), first.display())]
    OtherCluster { path: PathBuf, found: String, first: PathBuf, expected: String },
    #[error("{} and {} have the same directory.id; one is a copy of the other, so remove it from log.dirs", path.display(), first.display())]
    SameId { path: PathBuf, first: PathBuf },
    #[error("{} is empty, and other directories belong to cluster {cluster}: its metadata log is missing; restore it, or start with empty directories only", path.display())]
    MetadataLogMissing { path: PathBuf, cluster: String },
    #[error("{} is empty, and a directory in which this node has partitions is missing: is its disk mounted? If that disk is lost and this one replaces it, run: milena storage format --ignore-formatted --cluster-id {cluster} --config FILE", path.display())]
    NotMounted { path: PathBuf, cluster: String },
    #[error("{} is not formatted, and the options name other nodes: run `milena storage format --cluster-id ID --config FILE` with the id of the cluster; add --standalone only if this node founds it", path.display())]
    NotFormatted { path: PathBuf },
    #[error("{} holds Kafka's metadata log, and the options name other nodes: only the directories of a single-node Kafka can be taken over", path.display())]
    KafkaCluster { path: PathBuf },
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Adopt(#[from] AdoptError),
    #[error("{} lists {name} at level {level}, which this release lacks; start the later release that has used this node", path.display())]
    LaterRelease { path: PathBuf, name: String, level: i16 },
}

impl HomeError {
    /// Whether a disk is to blame, and not what somebody has put there or written down.
    pub fn is_of_the_disk(&self) -> bool {
        matches!(self, Self::ReadOnly { .. } | Self::Io { .. })
    }
}

impl From<LockError> for HomeError {
    fn from(error: LockError) -> Self {
        match error {
            LockError::Io { path, source } => failed(&path)(source),
            held @ LockError::Held { .. } => Self::Lock(held),
        }
    }
}

/// What `meta.properties` says.
pub struct Meta {
    /// Whether a Kafka with ZooKeeper wrote it.
    of_zookeeper: bool,
    pub(crate) cluster_id: String,
    /// `None`: a Kafka of before 3.7 wrote it.
    pub(crate) directory_id: Option<DirectoryId>,
}

/// A locked directory and what it says of itself; `None`: it is empty.
pub(crate) struct Found {
    pub(crate) path: PathBuf,
    lock: DirLock,
    pub(crate) meta: Option<Meta>,
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> HomeError {
    let path = path.to_owned();
    move |source| match source.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => HomeError::ReadOnly { path, source },
        _ => HomeError::Io { path, source },
    }
}

/// The node's directories, locked and looked at: nothing in them was changed yet.
pub struct Claimed {
    found: Vec<Found>,
    offline: Vec<(PathBuf, HomeError)>,
}

impl Claimed {
    /// Locks the directories; those that are missing are made.
    pub fn new(os: &Os, config: &BrokerConfig) -> Result<Self, HomeError> {
        let node = BrokerId(config.node_id);
        let apart = !config.log_dirs.contains(&config.metadata_log_dir);
        let paths = config.log_dirs.iter().chain(apart.then_some(&config.metadata_log_dir));
        let mut found = vec![];
        let mut offline = vec![];
        for path in paths {
            match find(os, path, node) {
                Err(error) if error.is_of_the_disk() && *path != config.metadata_log_dir => offline.push((path.clone(), error)),
                one => found.push(one?),
            }
        }
        Ok(Self { found, offline })
    }

    /// Formats those that are empty, takes over what a Kafka has left, and takes note of how all were left.
    pub fn open(self, os: &Os, config: &BrokerConfig) -> Result<Home, HomeError> {
        let Self { mut found, mut offline } = self;
        let node = BrokerId(config.node_id);
        for (path, meta) in found.iter().filter_map(|found| Some((&found.path, found.meta.as_ref()?))) {
            refuse_zookeeper(os, config, path, meta)?;
        }
        // What lies in that directory has to be taken over with the others: it gets its id now, or never.
        if !offline.is_empty() && adoption::whose(&os.disk, &config.metadata_log_dir)? == Whose::Kafkas {
            return Err(offline.remove(0).1);
        }
        let cluster_id = match one_cluster(&found)? {
            None if !offline.is_empty() => return Err(offline.remove(0).1),
            Some(cluster) => {
                if found.iter().any(|found| found.path == config.metadata_log_dir && found.meta.is_none()) {
                    return Err(HomeError::MetadataLogMissing { path: config.metadata_log_dir.clone(), cluster });
                }
                if let Some(empty) = found.iter().find(|found| found.meta.is_none())
                    && misses_directory(os, config, &found)
                {
                    return Err(HomeError::NotMounted { path: empty.path.clone(), cluster });
                }
                cluster
            }
            None if config.is_standalone() => Uuid(os.entropy.uuid()).to_string(),
            None => return Err(HomeError::NotFormatted { path: config.metadata_log_dir.clone() }),
        };
        if !config.is_standalone() && adoption::whose(&os.disk, &config.metadata_log_dir)? == Whose::Kafkas {
            return Err(HomeError::KafkaCluster { path: config.metadata_log_dir.clone() });
        }
        take_over(os, config, &mut found)?;
        // The metadata log's first: a format that is cut short must not leave others beside an empty one, which would be refused for ever.
        found.sort_by_key(|found| found.path != config.metadata_log_dir);
        let mut directories = vec![];
        let mut epochs = BTreeSet::new();
        for found in found {
            let (path, holds_metadata) = (found.path.clone(), found.path == config.metadata_log_dir);
            match enter(os, config, found, &cluster_id) {
                Err(error) if error.is_of_the_disk() && !holds_metadata => offline.push((path, error)),
                entered => {
                    let (directory, clean_stop_of) = entered?;
                    epochs.insert(clean_stop_of);
                    directories.push(directory);
                }
            }
        }
        let metadata = (!config.log_dirs.contains(&config.metadata_log_dir)).then(|| directories.remove(0));
        directories.sort_by_key(|directory| config.log_dirs.iter().position(|path| *path == directory.path));
        if directories.is_empty() && !offline.is_empty() {
            return Err(offline.remove(0).1);
        }
        Ok(Home {
            cluster_id,
            node,
            log_directories: directories,
            offline,
            metadata_directory: config.metadata_log_dir.clone(),
            // Only if all say the same.
            clean_stop_of: if epochs.len() == 1 { epochs.pop_first().flatten() } else { None },
            _metadata: metadata,
        })
    }
}

impl Home {
    /// Locks the node's directories, formats those that are empty, and takes note of how they were left.
    pub fn open(os: &Os, config: &BrokerConfig) -> Result<Self, HomeError> {
        Claimed::new(os, config)?.open(os, config)
    }

    pub(crate) fn metadata_directory_id(&self) -> DirectoryId {
        let mut directories = self.log_directories.iter().chain(&self._metadata);
        directories.find(|directory| directory.path == self.metadata_directory).map_or(DirectoryId::UNASSIGNED, |directory| directory.id)
    }

    /// The last thing of an orderly stop, when everything is flushed: says so to the next life. `broker_epoch`: of this one.
    pub fn write_clean_stop(&self, os: &Os, broker_epoch: i64) -> Result<(), HomeError> {
        let text = serde_json::json!({ "version": 0, "brokerEpoch": broker_epoch }).to_string();
        for directory in self.log_directories.iter().chain(&self._metadata) {
            let path = directory.path.join(CLEAN_STOP);
            os.disk.write_atomically(&path, text.as_bytes()).map_err(failed(&path))?;
        }
        Ok(())
    }
}

/// Whether the node has partitions in a directory that is not among those that were found. They would be made anew elsewhere, and when its disk is back the old
/// ones would have to go. A log that cannot be read as ours is a Kafka's, which refuses every directory that is not formatted.
fn misses_directory(os: &Os, config: &BrokerConfig, found: &[Found]) -> bool {
    let is_there = |id: &DirectoryId| found.iter().filter_map(|found| found.meta.as_ref()).any(|meta| meta.directory_id == Some(*id));
    let in_use = store::directories_in_use(os, &config.metadata_log_dir, BrokerId(config.node_id));
    in_use.map_or(true, |in_use| !in_use.iter().all(is_there))
}

/// Takes note of how a directory was left, and formats it if it is empty. Returns with it the broker epoch that it was stopped with in order,
/// as far as that was noted.
fn enter(os: &Os, config: &BrokerConfig, found: Found, cluster_id: &str) -> Result<(Directory, Option<i64>), HomeError> {
    let (node, holds_metadata) = (BrokerId(config.node_id), found.path == config.metadata_log_dir);
    let clean_stop = take_clean_stop(os, config, &found.path)?;
    if clean_stop.is_none() {
        settle_names(os, &found.path).map_err(failed(&found.path))?;
    }
    let id = match &found.meta {
        Some(Meta { directory_id: Some(id), .. }) => *id,
        Some(_) => return Err(HomeError::Meta { path: found.path.join(META), reason: "no `directory.id`".to_owned() }),
        None => format(os, &found.path, cluster_id, node, holds_metadata.then(|| NewLog::SoleVoter(vec![])))?,
    };
    let directory = Directory { path: found.path, id, clean: clean_stop.is_some(), _lock: found.lock };
    let unregistered = || read_clean_stop(os, &directory.path.join(UNREGISTERED)).ok().flatten();
    let broker_epoch = clean_stop.or_else(unregistered).and_then(|stop| stop.broker_epoch);
    Ok((directory, broker_epoch))
}

/// If the metadata log is a Kafka's, it becomes ours, with everything that is in the directories.
fn take_over(os: &Os, config: &BrokerConfig, found: &mut [Found]) -> Result<(), HomeError> {
    let formatted = |found: &&mut Found| found.meta.is_some();
    let place = |found: &&mut Found| Place { path: found.path.clone(), id: found.meta.as_ref().and_then(|meta| meta.directory_id) };
    let mut formatted: Vec<&mut Found> = found.iter_mut().filter(formatted).collect();
    let mut places: Vec<Place> = formatted.iter().map(place).collect();
    if places.iter().any(|place| place.path == config.metadata_log_dir) {
        adoption::take_over(os, config, &mut places)?;
    }
    for (found, place) in formatted.iter_mut().zip(places) {
        if let Some(meta) = &mut found.meta {
            meta.directory_id = place.id;
        }
    }
    Ok(())
}

/// Gives a directory of a Kafka of before 3.7 an id; what stands in its `meta.properties` stays.
pub(crate) fn add_directory_id(disk: &Disk, directory: &Path, id: DirectoryId) -> io::Result<()> {
    let path = directory.join(META);
    let mut bytes = disk.read(&path)?;
    if !bytes.ends_with(b"\n") {
        bytes.push(b'\n');
    }
    bytes.extend_from_slice(format!("directory.id={}\n", Uuid(id.0)).as_bytes());
    disk.write_atomically(&path, &bytes)
}

pub(crate) fn find(os: &Os, path: &Path, node: BrokerId) -> Result<Found, HomeError> {
    refuse_latin1(os, path)?;
    make(os, path).map_err(failed(path))?;
    let lock = os.disk.lock(path)?;
    let meta = read_meta(os, path, node)?;
    if meta.is_none() {
        check_empty(os, path)?;
    }
    Ok(Found { path: path.to_owned(), lock, meta })
}

/// Java reads `server.properties` as Latin-1, so that a Kafka keeps the data of `/données` in `/donnÃ©es`. Taken by the name that was meant, the
/// directory would be a new one, and the cluster empty.
pub(crate) fn refuse_latin1(os: &Os, path: &Path) -> Result<(), HomeError> {
    let Some(text) = path.to_str().filter(|text| !text.is_ascii()) else { return Ok(()) };
    let latin1: PathBuf = text.bytes().map(char::from).collect::<String>().into();
    // One that cannot be looked at is told of by who opens it.
    let is_formatted = |directory: &Path| os.disk.exists(&directory.join(META)).unwrap_or(false);
    if is_formatted(&latin1) && !is_formatted(path) {
        return Err(HomeError::NamedByLatin1 { path: path.to_owned(), latin1 });
    }
    Ok(())
}

/// Makes a directory, and its name durable: a power loss must not take away a directory with what is in it.
fn make(os: &Os, path: &Path) -> io::Result<()> {
    let mut missing = vec![];
    for directory in path.ancestors().filter(|directory| !directory.as_os_str().is_empty()) {
        if os.disk.exists(directory)? {
            break;
        }
        missing.push(directory);
    }
    os.disk.create_dir_all(path)?;
    for made in missing {
        let parent = made.parent().filter(|parent| !parent.as_os_str().is_empty());
        os.disk.sync_dir(parent.unwrap_or(Path::new(".")))?;
    }
    Ok(())
}

/// The process before may have died between making a name and syncing it: what is seen now and built upon must not go with the power.
fn settle_names(os: &Os, directory: &Path) -> io::Result<()> {
    let parent = directory.parent().filter(|parent| !parent.as_os_str().is_empty());
    os.disk.sync_dir(parent.unwrap_or(Path::new(".")))?;
    os.disk.sync_dir(directory)
}

pub fn read_meta(os: &Os, directory: &Path, node: BrokerId) -> Result<Option<Meta>, HomeError> {
    let path = directory.join(META);
    let wrong = |reason: String| HomeError::Meta { path: path.clone(), reason };
    let bytes = match os.disk.read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(&path)(error)),
    };
    let properties = Properties::parse(&bytes).map_err(|error| wrong(error.to_string()))?;
    let property = |name: &str| properties.get(name).ok_or_else(|| wrong(format!("no `{name}`")));
    let of_zookeeper = match property("version")? {
        "1" => false,
        "0" => true,
        other if other.split(' ').next() == Some(barrier::VERSION) => false,
        other => return Err(wrong(format!("version={other}, but only 0, 1 and 2 are supported"))),
    };
    barrier::check(&path, &properties)?;
    let found = property(if of_zookeeper { "broker.id" } else { "node.id" })?;
    if found != node.to_string() {
        return Err(HomeError::OtherNode { path: directory.to_owned(), found: found.to_owned(), node });
    }
    let no_id = |text: &str| wrong(format!("directory.id={text}, which is not a valid id"));
    let id = properties.get("directory.id").map(|text| text.parse::<Uuid>().map_err(|_| no_id(text))).transpose()?;
    Ok(Some(Meta { of_zookeeper, cluster_id: property("cluster.id")?.to_owned(), directory_id: id.map(|id| DirectoryId(id.0)) }))
}

fn check_empty(os: &Os, path: &Path) -> Result<(), HomeError> {
    let names = os.disk.read_dir(path).map_err(failed(path))?;
    let refuse = |found: &str| Err(HomeError::NotEmpty { path: path.to_owned(), found: found.to_owned() });
    // A volume that is mounted one level too high has the node's directory below it.
    let holds_node = |name: &str| os.disk.exists(&path.join(name).join(META)).unwrap_or(false);
    match names.iter().find(|name| is_log_data(name) || holds_node(name)) {
        Some(found) => refuse(found),
        None if store::has_decisions(os, path)? => refuse(METADATA_FOLDER),
        None => Ok(()),
    }
}

/// Whether Milena or Kafka gives this name to data. An interrupted format may leave an empty metadata directory.
fn is_log_data(name: &str) -> bool {
    const OWN_PREFIXES: [&str; 2] = [JOURNAL_PREFIX, "milena-set-aside"];
    // `.Trash-1000` is a desktop's trash.
    let is_partition = name.rsplit_once('-').is_some_and(|(topic, suffix)| {
        topic != ".Trash" && (suffix.parse::<u32>().is_ok() || matches!(suffix, "delete" | "future" | "stray" | "checkpoint"))
    });
    let is_own = OWN_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    name != METADATA_FOLDER && (is_partition || is_own || matches!(name, CLEAN_STOP | "bootstrap.checkpoint"))
}

/// What a cluster has agreed on with ZooKeeper's help is not here. One that was migrated has a metadata log, and keeps its `meta.properties`.
pub(crate) fn refuse_zookeeper(os: &Os, config: &BrokerConfig, path: &Path, meta: &Meta) -> Result<(), HomeError> {
    if !meta.of_zookeeper || adoption::whose(&os.disk, &config.metadata_log_dir)? != Whose::Nobodys {
        return Ok(());
    }
    let reason =
        "version=0: a Kafka with ZooKeeper wrote the directory, and there is no metadata log of KRaft; migrate it with Kafka 3.9 first";
    Err(HomeError::Meta { path: path.join(META), reason: reason.to_owned() })
}

/// The cluster that all formatted directories belong to; `None`: all are empty.
fn one_cluster(found: &[Found]) -> Result<Option<String>, HomeError> {
    let mut formatted = found.iter().filter_map(|found| Some((&found.path, found.meta.as_ref()?)));
    let Some((first_path, first)) = formatted.next() else { return Ok(None) };
    let mut ids = vec![(first_path, first.directory_id)];
    for (path, meta) in formatted {
        if meta.cluster_id != first.cluster_id {
            let (found, expected) = (meta.cluster_id.clone(), first.cluster_id.clone());
            return Err(HomeError::OtherCluster { path: path.clone(), found, first: first_path.clone(), expected });
        }
        if let Some((same, _)) = ids.iter().find(|(_, id)| id.is_some() && *id == meta.directory_id) {
            return Err(HomeError::SameId { path: path.clone(), first: (*same).clone() });
        }
        ids.push((path, meta.directory_id));
    }
    Ok(Some(first.cluster_id.clone()))
}

/// The metadata log that a format writes.
#[derive(Debug, Clone)]
pub(crate) enum NewLog {
    /// This node founds the cluster alone, with these first records.
    SoleVoter(Vec<Record>),
    /// This node joins a quorum, or founds one with others. `directory_id` is set if the operator has chosen it.
    Empty { bootstrap: Bootstrap, directory_id: Option<[u8; 16]> },
}

/// Makes an empty directory one of the cluster's. `metadata` is set for the directory that holds the metadata log.
pub(crate) fn format(os: &Os, path: &Path, cluster_id: &str, node: BrokerId, metadata: Option<NewLog>) -> Result<DirectoryId, HomeError> {
    let id = match &metadata {
        Some(NewLog::Empty { directory_id: Some(id), .. }) => *id,
        Some(NewLog::Empty { directory_id: None, .. } | NewLog::SoleVoter(_)) | None => os.entropy.uuid(),
    };
    if let Some(log) = metadata {
        let voter = u64::try_from(node.get()).map_err(|error| failed(path)(io::Error::new(io::ErrorKind::InvalidInput, error)))?;
        match log {
            NewLog::SoleVoter(facts) => {
                store::format(os, path, voter, id, [facts, vec![milena_engine::metadata::founding_record()]].concat())?
            }
            NewLog::Empty { bootstrap, .. } => store::format_empty(os, path, voter, id, bootstrap)?,
        }
        // Before the directory counts as formatted: a power loss may keep the one name and take the other.
        os.disk.sync_dir(path).map_err(failed(path))?;
    }
    let text = format!("version=1\ncluster.id={cluster_id}\nnode.id={node}\ndirectory.id={}\n", Uuid(id));
    let meta = path.join(META);
    os.disk.write_atomically(&meta, text.as_bytes()).map_err(failed(&meta))?;
    tracing::info!(directory = %path.display(), cluster_id, node = node.get(), "directory_formatted");
    Ok(DirectoryId(id))
}

/// The note of an orderly stop.
struct CleanStop {
    /// `None`: the note does not say.
    broker_epoch: Option<i64>,
}

/// Reads and removes the note of an orderly stop; `None`: there is none.
fn take_clean_stop(os: &Os, config: &BrokerConfig, directory: &Path) -> Result<Option<CleanStop>, HomeError> {
    let path = directory.join(CLEAN_STOP);
    let Some(note) = read_clean_stop(os, &path)? else { return Ok(None) };
    let taken = if config.is_standalone() { os.disk.remove_file(&path) } else { os.disk.rename(&path, &directory.join(UNREGISTERED)) };
    // Durably, or a crash of this life would look like an orderly stop.
    taken.and_then(|()| os.disk.sync_dir(directory)).map_err(failed(&path))?;
    Ok(Some(note))
}

fn read_clean_stop(os: &Os, path: &Path) -> Result<Option<CleanStop>, HomeError> {
    let note: Option<serde_json::Value> = match os.disk.read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes).ok(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(path)(error)),
    };
    Ok(Some(CleanStop { broker_epoch: note.and_then(|note| note.get("brokerEpoch")?.as_i64()) }))
}

/// Makes the first registration from a new disk report an epoch that no broker has, which tells the controller that its data is lost. The
/// directory id does not show that if `--initial-controllers` prescribes it.
pub(crate) fn note_new_disk(os: &Os, directory: &Path) -> Result<(), HomeError> {
    let path = directory.join(UNREGISTERED);
    os.disk.write_atomically(&path, br#"{"version":0,"brokerEpoch":0}"#).map_err(failed(&path))
}

/// Keeps later starts from reporting the last orderly stop. Call it before registering and before opening a partition.
///
/// A stop counts only if all directories agree, so removing the note from the metadata directory is enough.
pub fn forget_clean_stop(os: &Os, config: &BrokerConfig) -> Result<(), HomeError> {
    let path = config.metadata_log_dir.join(UNREGISTERED);
    match os.disk.remove_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| os.disk.sync_dir(&config.metadata_log_dir)).map_err(failed(&path)),
    }
}

#[cfg(test)]
mod tests {
    use milena_os::disk::sim::Crash;

    use super::*;

    fn config(directories: &[&str]) -> BrokerConfig {
        let log_dirs: Vec<PathBuf> = directories.iter().map(PathBuf::from).collect();
        BrokerConfig { metadata_log_dir: log_dirs[0].clone(), log_dirs, node_id: 1, ..BrokerConfig::default() }
    }

    fn write(os: &Os, path: &str, text: &str) {
        os.disk.write_atomically(Path::new(path), text.as_bytes()).expect("memory");
    }

    fn meta(os: &Os, path: &str) -> String {
        String::from_utf8(os.disk.read(&Path::new(path).join(META)).expect("there")).expect("text")
    }

    #[test]
    fn an_empty_directory_is_formatted_once() {
        let os = Os::in_memory();
        let home = Home::open(&os, &config(&["/a", "/b"])).expect("empty");
        let (cluster, ids) = (home.cluster_id.clone(), home.log_directories.iter().map(|directory| directory.id).collect::<Vec<_>>());
        assert!(cluster.len() == 22 && ids[0] != ids[1] && home.clean_stop_of.is_none());
        drop(home);
        os.sim_disk().expect("simulated").crash(Crash::Power);
        let home = Home::open(&os, &config(&["/a", "/b"])).expect("its own");
        assert_eq!(home.cluster_id, cluster);
        assert_eq!(home.log_directories.iter().map(|directory| directory.id).collect::<Vec<_>>(), ids);
        assert!(meta(&os, "/a").starts_with("version=1\ncluster.id="));
    }

    #[test]
    fn a_directory_that_comes_later_joins_the_cluster() {
        let os = Os::in_memory();
        let cluster = Home::open(&os, &config(&["/a"])).expect("empty").cluster_id;
        let home = Home::open(&os, &config(&["/a", "/new"])).expect("one is empty");
        assert_eq!((home.cluster_id.as_str(), meta(&os, "/new").contains(&cluster)), (cluster.as_str(), true));
    }

    #[test]
    fn two_at_once_are_refused() {
        let os = Os::in_memory();
        let _home = Home::open(&os, &config(&["/a"])).expect("empty");
        let refused = Home::open(&os, &config(&["/a"])).expect_err("held");
        assert!(matches!(refused, HomeError::Lock(LockError::Held { .. })), "{refused}");
    }

    #[test]
    fn what_belongs_to_others_is_refused_and_left_alone() {
        const OTHER: &str = "version=1\ncluster.id=other\nnode.id=1\ndirectory.id=AAAAAAAAAAAAAAAAAAAAAg\n";
        type Case = (&'static str, &'static [(&'static str, &'static str)], &'static [&'static str], &'static str);
        let cases: [Case; 8] = [
            (
                "another node",
                &[("/a/meta.properties", "version=1\ncluster.id=c\nnode.id=7\ndirectory.id=AAAAAAAAAAAAAAAAAAAAAg\n")],
                &["/a"],
                "set node.id=7",
            ),
            (
                "two clusters",
                &[
                    ("/b/meta.properties", OTHER),
                    ("/c/meta.properties", "version=1\ncluster.id=c\nnode.id=1\ndirectory.id=AAAAAAAAAAAAAAAAAAAAAw\n"),
                ],
                &["/b", "/c"],
                "two clusters",
            ),
            ("a copy", &[("/b/meta.properties", OTHER), ("/c/meta.properties", OTHER)], &["/b", "/c"], "same directory.id"),
            ("unformatted log data", &[("/a/bootstrap.checkpoint", "x")], &["/a"], "`bootstrap.checkpoint`"),
            ("of ZooKeeper", &[("/a/meta.properties", "version=0\ncluster.id=c\nbroker.id=1\n")], &["/a"], "ZooKeeper"),
            ("torn", &[("/a/meta.properties", "version=1\nnode.id=1\n")], &["/a"], "no `cluster.id`"),
            ("cut", &[("/a/meta.properties", "version=1\nnode.id=1\ncluster.id=c\n")], &["/a"], "no `directory.id`"),
            ("without its metadata log", &[("/b/meta.properties", OTHER)], &["/a", "/b"], "metadata log is missing"),
        ];
        for (name, files, directories, expected) in cases {
            let os = Os::in_memory();
            for (path, text) in files {
                os.disk.create_dir_all(Path::new(path).parent().expect("a folder")).expect("memory");
                write(&os, path, text);
            }
            let refused = Home::open(&os, &config(directories)).expect_err(name).to_string();
            assert!(refused.contains(expected), "{name}: {refused}");
            for (path, text) in files {
                assert_eq!(os.disk.read(Path::new(path)).expect("still there"), text.as_bytes(), "{name}");
            }
        }
    }

    #[test]
    fn a_directory_that_a_kafka_calls_by_its_latin1_name_is_not_taken_for_empty() {
        let os = Os::in_memory();
        drop(Home::open(&os, &config(&["/srv/donnÃ©es"])).expect("empty"));
        for directories in [&["/srv/données"][..], &["/a", "/srv/données"]] {
            let config = config(directories);
            let refused = Home::open(&os, &config).expect_err("another is meant").to_string();
            assert!(refused.starts_with("/srv/données holds no data, but /srv/donnÃ©es does"), "{refused}");
            assert!(matches!(adoption::preview(&os, &config), Some(Err(HomeError::NamedByLatin1 { .. }))));
        }
        assert!(!os.disk.exists(Path::new("/srv/données")).expect("memory"), "nothing is made");
        os.disk.rename(Path::new("/srv/donnÃ©es"), Path::new("/srv/données")).expect("memory");
        drop(Home::open(&os, &config(&["/srv/données"])).expect("its own"));
        drop(Home::open(&os, &config(&["/srv/café"])).expect("empty"));
    }

    #[test]
    fn a_format_that_was_cut_short_begins_again() {
        let with_metadata = |directory: &str| BrokerConfig { metadata_log_dir: directory.into(), ..config(&["/a", "/b"]) };
        for config in ["/a", "/b", "/m"].map(with_metadata) {
            let sample = Os::in_memory();
            Home::open(&sample, &config).expect("empty");
            for operations in 1..=sample.sim_disk().expect("simulated").operations() {
                let os = Os::in_memory();
                os.sim_disk().expect("simulated").power_off_after(operations);
                let cut = Home::open(&os, &config);
                drop(cut);
                os.sim_disk().expect("simulated").crash(Crash::Power);
                let home = Home::open(&os, &config).unwrap_or_else(|error| panic!("power off at operation {operations}: {error}"));
                let paths: Vec<PathBuf> = home.log_directories.iter().map(|directory| directory.path.clone()).collect();
                assert_eq!(paths, config.log_dirs, "in their order");
            }
        }
    }

    #[test]
    fn a_clean_stop_is_believed_once_and_only_if_all_agree() {
        let os = Os::in_memory();
        let directories = ["/a", "/b"];
        let home = Home::open(&os, &config(&directories)).expect("empty");
        home.write_clean_stop(&os, 17).expect("memory");
        drop(home);
        let home = Home::open(&os, &config(&directories)).expect("its own");
        assert_eq!((home.clean_stop_of, home.log_directories[1].clean), (Some(17), true));
        drop(home);
        os.sim_disk().expect("simulated").crash(Crash::Power);
        let home = Home::open(&os, &config(&directories)).expect("its own");
        assert_eq!(home.clean_stop_of, None, "the life after it was not stopped");
        home.write_clean_stop(&os, 18).expect("memory");
        drop(home);
        os.disk.remove_file(Path::new("/b/.kafka_cleanshutdown")).expect("there");
        assert_eq!(Home::open(&os, &config(&directories)).expect("its own").clean_stop_of, None);
    }
}
