//! What the brokers' disks hold, and how much more they can take.

use std::collections::BTreeMap;

use milena_client::admin::{Admin, LogDir};
use milena_client::{Error, ErrorCode, ErrorKind, TopicPartition};
use milena_support::CollectByInsert;
use tokio::task::JoinSet;

/// Moves leave a twentieth of each disk free, and at most this much: twice the largest default reserve of a broker.
const KEPT_FREE_MAX: i64 = 2 << 30;

#[derive(Debug, Default)]
pub struct Storage {
    pub cordoned: bool,
    pub offline_directories: Vec<String>,
    /// The bytes that fit its fullest directory, if it reports them.
    pub room: Option<u64>,
    /// In bytes.
    pub sizes: BTreeMap<TopicPartition, u64>,
}

/// Asks the brokers concurrently. Returns the responses and the failures.
pub async fn storage(admin: &Admin, brokers: impl Iterator<Item = i32>) -> (BTreeMap<i32, Storage>, BTreeMap<i32, Error>) {
    let request = |id| {
        let admin = admin.clone();
        async move { (id, admin.describe_log_dirs(id).await) }
    };
    let (mut storage, mut failures) = (BTreeMap::new(), BTreeMap::new());
    for (id, result) in brokers.map(request).collect::<JoinSet<_>>().join_all().await {
        match result {
            Ok(directories) => drop(storage.insert(id, Storage::of(directories))),
            Err(error) => drop(failures.insert(id, error)),
        }
    }
    (storage, failures)
}

/// Whether a broker did not respond, as opposed to refusing the request.
pub fn is_outage(error: &Error) -> bool {
    let is_refusal = matches!(error.kind(), ErrorKind::Authentication | ErrorKind::UnsupportedVersion);
    !is_refusal && error.code() != Some(ErrorCode::ClusterAuthorizationFailed)
}

impl Storage {
    fn of(directories: Vec<LogDir>) -> Self {
        let (online, offline): (Vec<_>, Vec<_>) = directories.into_iter().partition(|directory| directory.error.is_none());
        let replicas = online.iter().flat_map(|directory| &directory.replicas).filter(|replica| !replica.future);
        let room = |it: &LogDir| Some(u64::try_from(it.usable_bytes? - (it.total_bytes? / 20).min(KEPT_FREE_MAX)).unwrap_or(0));
        Self {
            room: online.iter().filter(|directory| !directory.cordoned).filter_map(room).min(),
            cordoned: online.iter().all(|directory| directory.cordoned),
            offline_directories: offline.into_iter().map(|directory| directory.path).collect(),
            sizes: replicas.map(|replica| (replica.partition.clone(), u64::try_from(replica.size).unwrap_or(0))).collect_by_insert(),
        }
    }
}
