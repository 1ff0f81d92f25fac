//! What the clients of one cluster were told, and a reader that compares the cluster with it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use milena_admin::storage::restore::Restored;
use milena_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use milena_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use milena_testkit::{Client, Request, TestCluster, batches, requests};

use super::TABLE;
use crate::check::Violation;

const CALL_TIMEOUT: Duration = Duration::from_millis(1500);
const READ_PAUSE: Duration = Duration::from_millis(200);
/// The records of a compacted topic have this many keys.
const KEYS: usize = 2;

/// Which records a cluster must serve. It must never serve any other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Completeness {
    Whole,
    /// Damage to the store may keep any from being read.
    Partial,
}

#[derive(Debug, Clone, Default)]
struct Topic {
    /// The value at each offset, and when it was acknowledged.
    records: Vec<(String, i64)>,
    start: usize,
    created_at: i64,
    /// When its deletion was acknowledged.
    deleted: Option<i64>,
}

#[derive(Debug, Clone)]
pub(super) struct History {
    /// Part of each value that its clients write.
    name: &'static str,
    topics: BTreeMap<&'static str, Topic>,
}

async fn call<R: Request>(cluster: &TestCluster, broker: i32, request: &R, version: i16) -> Option<R::Response> {
    let calling = async { Client::connect(&cluster.os().net, cluster.address(broker)).await.ok()?.call(request, version).await.ok() };
    tokio::time::timeout(CALL_TIMEOUT, calling).await.ok().flatten()
}

fn now(cluster: &TestCluster) -> i64 {
    cluster.os().clock.now().0
}

impl History {
    pub(super) fn new(name: &'static str) -> Self {
        Self { name, topics: BTreeMap::new() }
    }

    pub(super) fn has_topic(&self, name: &str) -> bool {
        self.topics.contains_key(name)
    }

    pub(super) async fn create(&mut self, cluster: &TestCluster, name: &'static str, replicas: usize, options: &[(&str, &str)]) {
        cluster.create_topic(name, 1, replicas as i16, options).await;
        self.topics.insert(name, Topic { created_at: now(cluster), ..Topic::default() });
    }

    /// Writes `count` records to each of `names` that exists.
    pub(super) async fn write(&mut self, cluster: &TestCluster, names: &[&str], count: usize) {
        for (name, topic) in self.topics.iter_mut().filter(|(name, topic)| names.contains(name) && topic.deleted.is_none()) {
            for _ in 0..count {
                let (key, value) = ((topic.records.len() % KEYS).to_string(), format!("{}-{}", self.name, topic.records.len()));
                let request = requests::produce(name, batches::of_keys(now(cluster), &[(key.as_bytes(), Some(value.as_bytes()))]));
                let send = async || {
                    let mut response = call(cluster, cluster.wait_for_leader(name, 0).await, &request, 9).await?;
                    response.responses.pop()?.partition_responses.pop().filter(|it| it.error_code == 0)
                };
                let offset = cluster.wait_for("an acknowledgement", send).await.base_offset;
                // A retry stores the same value again.
                assert!(offset >= topic.records.len() as i64, "{name} gives offset {offset} out again");
                topic.records.resize(offset as usize + 1, (value, now(cluster)));
            }
        }
    }

    pub(super) async fn delete_topic(&mut self, cluster: &TestCluster, name: &str) {
        let Some(topic) = self.topics.get_mut(name) else { return };
        let request = DeleteTopicsRequest { topic_names: vec![name.to_owned()], timeout_ms: 5000, ..Default::default() };
        cluster.wait_for("the deletion", async || call(cluster, cluster.broker_ids()[0], &request, 4).await).await;
        topic.deleted = Some(now(cluster));
    }

    /// Deletes all but the last record.
    pub(super) async fn delete_records(&mut self, cluster: &TestCluster, name: &str) {
        let Some(topic) = self.topics.get_mut(name) else { return };
        topic.start = topic.records.len() - 1;
        let partitions = vec![DeleteRecordsPartition { offset: topic.start as i64, ..Default::default() }];
        let topics = vec![DeleteRecordsTopic { name: name.to_owned(), partitions, ..Default::default() }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 1000, ..Default::default() };
        call(cluster, cluster.wait_for_leader(name, 0).await, &request, 2).await;
    }

    /// The history of a cluster that has restored this one, with the ends that it has printed.
    ///
    /// Adds to `false_claims` whatever this cluster had before the stated recovery point and the restore lacks.
    pub(super) fn continued_by(&self, name: &'static str, restored: &Restored, false_claims: &mut Vec<Violation>) -> Self {
        let (verification, mut continued) = (&restored.verification, Self::new(name));
        let mut claim = |what: String| false_claims.push(Violation { invariant: "success_is_true", what });
        let metadata_point = verification.backup.complete_at_ms;
        for (&topic_name, topic) in &self.topics {
            let Some(partition) = restored.partitions.get(&(topic_name.to_owned(), 0)) else {
                if topic.deleted.is_none() && Some(topic.created_at) < metadata_point {
                    claim(format!("{topic_name} is missing, although it was created before {metadata_point:?}"));
                }
                continue;
            };
            if topic.deleted.is_some_and(|acknowledged| Some(acknowledged) < metadata_point) {
                claim(format!("{topic_name} is back, although it was deleted before {metadata_point:?}"));
            }
            let (end, point) = (partition.log_end as usize, verification.recovery_point_of(topic_name));
            let promised = topic.records.iter().take_while(|(_, acknowledged)| Some(*acknowledged) < point).count();
            if end < promised || end > topic.records.len() || partition.log_start > 0 {
                let (start, written) = (partition.log_start, topic.records.len());
                claim(format!("{topic_name} has the offsets {start} to {end}, but {promised} of {written} records precede {point:?}"));
            }
            let records = topic.records.iter().take(end).cloned().collect();
            continued.topics.insert(topic_name, Topic { records, deleted: None, ..*topic });
        }
        continued
    }

    /// Reads every topic from its leader.
    pub(super) async fn check(&self, cluster: &TestCluster, completeness: Completeness) -> Vec<Violation> {
        let mut violations = Vec::new();
        for (name, topic) in self.topics.iter().filter(|(_, topic)| topic.deleted.is_none()) {
            let read = read(cluster, name, topic.start..topic.records.len(), completeness).await;
            let is_written = |offset: usize, value: &String| topic.records.get(offset).is_some_and(|(written, _)| written == value);
            if let Some((offset, value)) = read.iter().find(|(offset, value)| !is_written(**offset, value)) {
                let what = format!("the {} serves {value} at offset {offset} of {name}", self.name);
                violations.push(Violation { invariant: "no_record_is_gained", what });
            }
            // Compaction keeps the last record of each key.
            let first_kept = if *name == TABLE { topic.records.len().saturating_sub(KEYS) } else { topic.start };
            let missing = (first_kept..topic.records.len()).find(|offset| !read.contains_key(offset));
            if let Some(offset) = missing.filter(|_| completeness == Completeness::Whole) {
                violations
                    .push(Violation { invariant: "no_record_is_lost", what: format!("the {} lacks offset {offset} of {name}", self.name) });
            }
        }
        violations
    }
}

/// The values that can be read from the start of `offsets` on. Without the need for all, an offset that fails is skipped.
async fn read(cluster: &TestCluster, name: &str, offsets: Range<usize>, completeness: Completeness) -> BTreeMap<usize, String> {
    let (mut values, mut offset, mut failures) = (BTreeMap::new(), offsets.start, 0);
    let mut end = offsets.end;
    while offset < end && failures < 25 {
        let request = requests::fetch(name, offset as i64, 1 << 20);
        let response = call(cluster, cluster.wait_for_leader(name, 0).await, &request, 12).await;
        let data = response.and_then(|mut it| it.responses.pop()?.partitions.pop()).filter(|data| data.error_code == 0);
        // Records beyond the expected end would be another cluster's.
        end = end.max(data.as_ref().map_or(0, |data| data.high_watermark.max(0) as usize));
        let records = data.and_then(|data| batches::read(&data.records).ok()).unwrap_or_default();
        match records.last().map(|last| last.offset as usize + 1).filter(|next| *next > offset) {
            Some(next) => offset = next,
            None => {
                failures += 1;
                offset += usize::from(completeness == Completeness::Partial && failures % 2 == 0);
                cluster.os().clock.sleep(READ_PAUSE).await;
            }
        }
        values.extend(
            records.into_iter().map(|it| (it.offset as usize, String::from_utf8_lossy(&it.value.unwrap_or_default()).into_owned())),
        );
    }
    values
}
