//! Finds out what a restore would return now: it compares a backup, the lost or running cluster's reports, and the stored objects.
//!
//! The brokers send the requests to the store, one page at a time. This module decides what their answers mean.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use milena_client::ErrorCode;
use milena_support::CollectByInsert;

use super::{
    BackupPartition, BackupReport, BackupTopic, RestoreOptions, StorageError, StorageReport, StorageRequest, StoredPage, StoredPosition,
    TierPartition,
};

/// The positions in one request, without and with reading contents.
const LISTED_AT_ONCE: usize = 64;
const READ_AT_ONCE: usize = 4;
/// A page is asked for this often before it counts as unchecked.
const ATTEMPTS: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The brokers of one cluster. Errors are messages for the operator.
pub trait Brokers {
    /// The IDs of the live brokers.
    fn live(&self) -> impl Future<Output = Result<Vec<i32>, String>>;
    fn call(&self, broker: i32, request: &StorageRequest) -> impl Future<Output = Result<StorageReport, CallError>>;
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()>;
    /// Tells the operator what is happening. The same text may come again and again.
    fn show_progress(&self, text: &str);
}

/// Why a broker returned no report.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CallError {
    pub message: String,
    /// The caller lacks a permission, so another attempt would fail too.
    pub is_denied: bool,
}

impl From<StorageError> for CallError {
    fn from(error: StorageError) -> Self {
        let is_denied = matches!(&error, StorageError::Client(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed));
        Self { message: error.to_string(), is_denied }
    }
}

impl From<CallError> for String {
    fn from(error: CallError) -> Self {
        error.message
    }
}

/// Whose records are read. The objects of the other topics are compared by name and size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    None,
    /// Those that a restore copies to the disks.
    Copied,
    Tiered,
    All,
}

/// What a command has found. It succeeds only without problems and unchecked items.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// What is missing, corrupt or wrong.
    pub problems: Vec<String>,
    /// What could not be checked.
    pub unchecked: Vec<String>,
    /// What does not affect the result.
    pub warnings: Vec<String>,
}

/// What the store has of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredPartition {
    /// The manifest as the first page saw it, with the records and faults of all pages.
    pub stored: StoredPage,
    /// The store has every record that was committed before this time. `None` if that is unknown.
    pub complete_at_ms: Option<i64>,
    /// Its records were read.
    pub is_read: bool,
}

/// The result of [`verify`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verification {
    pub backup: BackupReport,
    /// The partitions of the topics that have records, by topic name and index.
    pub partitions: BTreeMap<(String, i32), StoredPartition>,
    pub findings: Findings,
}

impl Depth {
    fn reads(self, topic: &BackupTopic) -> bool {
        self == Self::All || self == if topic.is_tiered { Self::Tiered } else { Self::Copied }
    }
}

impl Findings {
    /// Adds those of `other` that are new.
    pub fn merge(&mut self, other: Self) {
        for (own, other) in
            [(&mut self.problems, other.problems), (&mut self.unchecked, other.unchecked), (&mut self.warnings, other.warnings)]
        {
            let known: BTreeSet<String> = own.iter().cloned().collect_by_insert();
            own.extend(other.into_iter().filter(|finding| !known.contains(finding)));
        }
    }
}

impl StoredPartition {
    /// Whether all of its objects were checked, and none is damaged.
    pub fn is_intact(&self) -> bool {
        self.stored.faults.is_empty() && self.stored.error.is_none()
    }
}

impl Verification {
    /// The partitions of `topic`.
    pub fn of_topic(&self, topic: &str) -> impl Iterator<Item = &StoredPartition> {
        self.partitions.range((topic.to_owned(), 0)..=(topic.to_owned(), i32::MAX)).map(|(_, partition)| partition)
    }

    /// The time before which the store has every record of `topic`. `None` if that is unknown, or the topic is not uploaded.
    pub fn recovery_point_of(&self, topic: &str) -> Option<i64> {
        self.of_topic(topic).map(|partition| partition.complete_at_ms).min().flatten()
    }

    /// The time before which the store has every change of the metadata, and every record of the uploaded topics.
    pub fn recovery_point(&self) -> Option<i64> {
        self.partitions.values().map(|partition| partition.complete_at_ms).chain([self.backup.complete_at_ms]).min().flatten()
    }
}

/// The broker that answers for the whole cluster. It is the one that maintains the backup.
pub(super) async fn first_broker(brokers: &impl Brokers) -> Result<i32, String> {
    brokers.live().await?.into_iter().min().ok_or_else(|| "the cluster has no live broker".to_owned())
}

/// Describes the backup that `options` select, without looking at its topics' objects.
pub async fn describe(brokers: &impl Brokers, options: &RestoreOptions) -> Result<BackupReport, String> {
    let report = brokers.call(first_broker(brokers).await?, &StorageRequest::DescribeBackup { options: options.clone() }).await?;
    report.backup.ok_or_else(|| report.refusal.unwrap_or_default())
}

/// Checks the objects of every partition in `backup`.
pub async fn verify(brokers: &impl Brokers, backup: BackupReport, depth: Depth) -> Result<Verification, String> {
    let (live, first) = (brokers.live().await?, first_broker(brokers).await?);
    let mut verification = Verification::default();
    // A leader that finds damage repairs it if it can, and reports it otherwise.
    let mut queues = BTreeMap::<(i32, bool), VecDeque<Task<'_>>>::new();
    for topic in &backup.topics {
        for (index, reported) in (0..).zip(&topic.reported) {
            let position = StoredPosition { topic_id: topic.id, partition: index, from: 0 };
            let broker = reported.leader.filter(|leader| live.contains(leader)).unwrap_or(first);
            queues.entry((broker, depth.reads(topic))).or_default().push_back(Task::new(&topic.name, position));
        }
    }
    let total = queues.values().map(VecDeque::len).sum::<usize>();
    let mut done = 0;
    for ((broker, reads_contents), mut queue) in queues {
        while !queue.is_empty() {
            let tasks: Vec<Task<'_>> = queue.drain(..queue.len().min(if reads_contents { READ_AT_ONCE } else { LISTED_AT_ONCE })).collect();
            let pages = read_pages(brokers, broker, &tasks, reads_contents).await?;
            for (task, page) in tasks.into_iter().zip(pages) {
                let partition = verification.partitions.entry((task.topic.to_owned(), task.position.partition)).or_default();
                partition.is_read = reads_contents;
                match task.advance(page, &mut partition.stored) {
                    Some(task) => queue.push_front(task),
                    None => done += 1,
                }
            }
            let records: u64 = verification.partitions.values().map(|partition| partition.stored.records).sum();
            brokers.show_progress(&format!("Checked {done} of {total} partitions in the store, and read {records} records."));
        }
    }
    let mut findings =
        Findings { problems: backup.problems.clone(), unchecked: backup.unchecked.clone(), warnings: backup.warnings.clone() };
    for topic in &backup.topics {
        for (index, reported) in (0..).zip(&topic.reported) {
            let partition = verification.partitions.entry((topic.name.clone(), index)).or_default();
            let name = format!("{}-{index}", topic.name);
            judge(&name, (topic, reported), partition, &mut findings);
            let stored = &partition.stored;
            let is_checked = stored.error.is_none() && stored.faults.is_empty();
            if is_checked && backup.owner_epoch > 0 && stored.manifest == 0 && !reported.is_reported {
                findings.unchecked.push(format!("{name} has no objects, and no leader has reported whether it had records"));
            } else if is_checked
                && backup.is_owner
                && reported.leader.is_some()
                && stored.manifest > 0
                && stored.owner_epoch < backup.owner_epoch
            {
                findings.unchecked.extend(
                    (!backup.is_restore_unfinished).then(|| format!("{name}: its leader has not compared the store with its log yet")),
                );
            }
        }
    }
    Ok(Verification { backup, findings, ..verification })
}

/// Has `leader` read the uploaded copy of the records that it still has on disk.
pub async fn read_local_copy(brokers: &impl Brokers, leader: i32, partition: &TierPartition) -> Result<StoredPage, String> {
    let topic_id = partition.topic_id.ok_or("the leader did not report the topic's ID")?;
    let position = StoredPosition { topic_id, partition: partition.partition, from: partition.local_start };
    let (mut next, mut stored) = (Some(Task::new(&partition.topic, position)), StoredPage::default());
    while let Some(task) = next {
        let page = read_pages(brokers, leader, std::slice::from_ref(&task), true).await?.remove(0);
        next = task.advance(page, &mut stored);
    }
    Ok(stored)
}

/// A partition whose objects are being checked.
struct Task<'a> {
    topic: &'a str,
    position: StoredPosition,
    is_first_page: bool,
    /// Of the page at `position`.
    failures: u32,
}

impl<'a> Task<'a> {
    fn new(topic: &'a str, position: StoredPosition) -> Self {
        Self { topic, position, is_first_page: true, failures: 0 }
    }

    /// Adds `page` to `stored`, and returns the task that follows.
    fn advance(mut self, page: StoredPage, stored: &mut StoredPage) -> Option<Self> {
        let is_stuck = page.next.is_some_and(|next| next <= self.position.from);
        if page.error.is_some() || is_stuck {
            self.failures += 1;
            if self.failures < ATTEMPTS {
                return Some(self);
            }
            stored.error = page.error.or_else(|| Some("the listing of its objects does not advance".to_owned()));
            return None;
        }
        let next = page.next;
        if std::mem::take(&mut self.is_first_page) {
            *stored = page;
        } else {
            (stored.records, stored.unlisted) = (stored.records + page.records, stored.unlisted + page.unlisted);
            stored.faults.extend(page.faults);
        }
        // A running owner keeps adding segments, which are no part of what the first page has promised.
        (self.position.from, self.failures) = (next.filter(|next| *next < stored.end)?, 0);
        Some(self)
    }
}

/// A request that fails gives pages with its error, unless it is refused for good.
async fn read_pages(brokers: &impl Brokers, broker: i32, tasks: &[Task<'_>], reads_contents: bool) -> Result<Vec<StoredPage>, String> {
    if tasks.iter().any(|task| task.failures > 0) {
        brokers.sleep(RETRY_PAUSE).await;
    }
    let positions = tasks.iter().map(|task| task.position).collect();
    let error = match brokers.call(broker, &StorageRequest::VerifyStored { positions, reads_contents }).await {
        Ok(report) if report.stored.len() == tasks.len() => return Ok(report.stored),
        Ok(report) => report.refusal.unwrap_or_else(|| "the response is incomplete".to_owned()),
        Err(error) if error.is_denied => return Err(error.message),
        Err(error) => error.message,
    };
    Ok(vec![StoredPage { error: Some(format!("broker {broker}: {error}")), ..StoredPage::default() }; tasks.len()])
}

/// Compares what the store has of a partition with what its leader has reported.
fn judge(name: &str, (topic, reported): (&BackupTopic, &BackupPartition), partition: &mut StoredPartition, findings: &mut Findings) {
    let stored = &mut partition.stored;
    if stored.error.is_none() && stored.faults.is_empty() && stored.manifest < reported.manifest {
        let found =
            if stored.manifest == 0 { "none".to_owned() } else { format!("only manifest {} up to offset {}", stored.manifest, stored.end) };
        stored.faults.push(format!(
            "its leader had written manifest {} up to offset {}, but the store has {found}",
            reported.manifest, reported.end
        ));
    }
    if stored.error.is_none() && reported.is_stuck && stored.manifest == reported.manifest {
        stored.faults.push("its leader had reported that the store lacks some of its records, and that it cannot upload them".to_owned());
    } else if stored.is_tiered.is_some_and(|is_tiered| is_tiered != topic.is_tiered) {
        stored
            .faults
            .push("the topic has changed between tiered and compacted, so its options do not match its records in the store".to_owned());
    }
    findings.problems.extend(stored.faults.iter().map(|fault| format!("{name}: {fault}")));
    findings.unchecked.extend(stored.error.iter().map(|error| format!("the objects of {name}: {error}")));
    // While the leader runs, that is an upload in progress.
    if stored.unlisted > 0 && reported.leader.is_none() && stored.faults.is_empty() {
        let (segments, end) = (stored.unlisted, stored.end);
        findings
            .warnings
            .push(format!("{name}: no manifest lists the uploads from offset {end} on ({segments} segments), so they are not restored"));
    }
    let has_reported_end = partition.stored.end >= reported.end;
    let latest = reported.complete_at_ms.filter(|_| has_reported_end).max(partition.stored.complete_at_ms);
    partition.complete_at_ms = latest.filter(|_| partition.is_intact());
}
