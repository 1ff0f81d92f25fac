//! Fills the cluster with records of every kind, and reads them back from one replica.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_engine::types::PartitionIndex;
use milena_protocol::ErrorCode;
use milena_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use milena_protocol::messages::produce_request::ProduceRequest;
use milena_testkit::Request;
use milena_testkit::transactions::{self, Transactor};
use milena_testkit::{Client, TestCluster, batches, requests};

pub(super) const DAY_MS: i64 = 24 * 3600 * 1000;
pub(super) const TIMED: &str = "timed";
const COMPACTED: &str = "compacted";
const TRANSACTIONAL: &str = "transactional";
pub(super) const TOPICS: [&str; 3] = [TIMED, COMPACTED, TRANSACTIONAL];
/// The records of [`TIMED`] below this offset are deleted by request.
const DELETED_BELOW: i64 = 2;
/// The clocks advance by six days before the record with this offset.
pub(super) const OLD_BELOW: i64 = 6;

/// The latest value of each key of each topic.
pub(super) type Contents = BTreeMap<(&'static str, String), String>;

/// The writer of all records, and what a consumer must see.
#[derive(Debug, Default)]
pub(super) struct Workload {
    expected: Contents,
    /// The keys that retention may delete once the clocks have advanced.
    old: BTreeSet<(&'static str, String)>,
    rounds: i64,
    transactor: Option<Transactor>,
}

pub(super) async fn call<R: Request>(cluster: &TestCluster, node: i32, request: &R, version: i16) -> Option<R::Response> {
    let calling = async { Client::connect(&cluster.os().net, cluster.address(node)).await.ok()?.call(request, version).await.ok() };
    tokio::time::timeout(Duration::from_secs(10), calling).await.ok()?
}

impl Workload {
    pub(super) async fn create_topics(cluster: &TestCluster) {
        // Segments of three or four batches.
        let small = ("segment.index.bytes", "48");
        cluster.create_topic(TIMED, 1, 3, &[small]).await;
        cluster.create_topic(TRANSACTIONAL, 1, 3, &[small, ("retention.ms", "-1")]).await;
        cluster.create_topic(COMPACTED, 1, 3, &[small, ("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.01")]).await;
    }

    /// Each round writes a record to every topic.
    pub(super) async fn write(&mut self, cluster: &TestCluster, rounds: i64) {
        for round in self.rounds..self.rounds + rounds {
            let (now, name) = (cluster.os().clock.now().0 + if round < OLD_BELOW { 0 } else { 6 * DAY_MS }, round.to_string());
            self.put(cluster, TIMED, (&name, Some(&name)), now).await;
            self.old.extend((round < OLD_BELOW).then(|| (TIMED, name.clone())));
            // Some keys are written once, some often, and one is deleted.
            let key = if round % 3 == 0 { round } else { round % 3 };
            let (key, value) = if round == 10 { (3, None) } else { (key, Some(name.as_str())) };
            self.put(cluster, COMPACTED, (&key.to_string(), value), now).await;
            if round % 2 == 0 {
                self.transact(cluster, (&name, now), round % 4 == 0).await;
            }
        }
        self.rounds += rounds;
    }

    pub(super) fn requests(&self) -> u64 {
        self.rounds.unsigned_abs() * 3
    }

    pub(super) async fn delete_records(&mut self, cluster: &TestCluster) {
        let partitions = vec![DeleteRecordsPartition { offset: DELETED_BELOW, ..Default::default() }];
        let topics = vec![DeleteRecordsTopic { name: TIMED.to_owned(), partitions, ..Default::default() }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 5000, ..Default::default() };
        let deleting = async || {
            let response = call(cluster, cluster.wait_for_leader(TIMED, 0).await, &request, 2).await?;
            (response.topics[0].partitions[0].error_code == 0).then_some(())
        };
        cluster.wait_for("DeleteRecords", deleting).await;
        (0..DELETED_BELOW).for_each(|offset| _ = self.expected.remove(&(TIMED, offset.to_string())));
    }

    async fn put(&mut self, cluster: &TestCluster, topic: &'static str, (key, value): (&str, Option<&str>), timestamp: i64) {
        produce(cluster, topic, &requests::produce(topic, batches::of_keys(timestamp, &[(key.as_bytes(), value.map(str::as_bytes))])))
            .await;
        match value {
            Some(value) => self.expected.insert((topic, key.to_owned()), value.to_owned()),
            None => self.expected.remove(&(topic, key.to_owned())),
        };
    }

    async fn transact(&mut self, cluster: &TestCluster, (value, now): (&str, i64), commits: bool) {
        let mut producer = match self.transactor.take() {
            Some(transactor) => transactor,
            None => cluster.wait_for("a producer ID", async || begin(cluster).await).await,
        };
        produce(cluster, TRANSACTIONAL, &producer.produce((TRANSACTIONAL, 0), 0, now, value.as_bytes())).await;
        let ending = async || {
            let coordinator = coordinator(cluster).await?;
            let response = call(cluster, coordinator, &producer.end(commits), 5).await?;
            (response.error_code == 0).then_some(response.producer_epoch)
        };
        producer.epoch = cluster.wait_for("the end of a transaction", ending).await;
        self.transactor = Some(producer);
        self.expected.extend(commits.then(|| ((TRANSACTIONAL, value.to_owned()), value.to_owned())));
    }

    /// How `found` differs from what was acknowledged. Only the topics in `topics` are compared.
    pub(super) fn difference(&self, found: &Contents, topics: &[&str], has_aged: bool) -> Option<String> {
        let keys = self.expected.keys().chain(found.keys()).filter(|key| topics.contains(&key.0));
        let has_expired = |key: &(&'static str, String)| has_aged && self.old.contains(key) && !found.contains_key(key);
        let wrong: BTreeSet<_> = keys.filter(|key| self.expected.get(key) != found.get(key) && !has_expired(key)).collect();
        let describe =
            |key: &(&'static str, String)| format!("{} key {} is {:?}, not {:?}", key.0, key.1, found.get(key), self.expected.get(key));
        (!wrong.is_empty()).then(|| wrong.into_iter().take(3).map(describe).collect::<Vec<_>>().join("; "))
    }
}

async fn produce(cluster: &TestCluster, topic: &str, request: &ProduceRequest) {
    let sending = async || {
        let response = call(cluster, cluster.wait_for_leader(topic, 0).await, request, 12).await?;
        (response.responses[0].partition_responses[0].error_code == 0).then_some(())
    };
    cluster.wait_for(&format!("a write to {topic}"), sending).await;
}

async fn coordinator(cluster: &TestCluster) -> Option<i32> {
    let found = call(cluster, 2, &transactions::find_coordinator("id"), 4).await?.coordinators.pop()?;
    (found.error_code == 0).then_some(found.node_id)
}

async fn begin(cluster: &TestCluster) -> Option<Transactor> {
    let node = coordinator(cluster).await?;
    let identity = call(cluster, node, &transactions::init("id", 60_000), 5).await.filter(|identity| identity.error_code == 0)?;
    Some(Transactor { id: "id".to_owned(), producer_id: identity.producer_id, epoch: identity.producer_epoch })
}

pub(super) fn log_start(cluster: &TestCluster, node: i32, topic: &str) -> Option<i64> {
    cluster.inspect(node, |server| {
        Some(server.broker().replicas.partitions.hosted().by_name(topic)?.partition(PartitionIndex(0))?.log_start().get())
    })?
}

/// What a `read_committed` consumer gets from `node`, up to `end`.
pub(super) async fn read(cluster: &TestCluster, node: i32, topic: &'static str, end: i64) -> Result<Contents, String> {
    let (mut contents, mut from) = (Contents::new(), log_start(cluster, node, topic).ok_or("it has no replica")?);
    while from < end {
        let mut request = requests::fetch(topic, from, 1 << 20);
        request.isolation_level = 1;
        let data = call(cluster, node, &request, 12).await.ok_or("no response")?.responses.remove(0).partitions.remove(0);
        if data.error_code != 0 {
            return Err(format!("{:?} at offset {from}", ErrorCode::from_i16(data.error_code)));
        }
        let (records, next) = transactions::read_committed(&data).map_err(|error| error.to_string())?;
        for record in records.into_iter().filter(|record| record.offset >= from) {
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            let key = (topic, text(record.key.as_deref().unwrap_or_default()));
            match record.value {
                Some(value) => contents.insert(key, text(&value)),
                None => contents.remove(&key),
            };
        }
        from = next.filter(|next| *next > from).ok_or(format!("nothing at offset {from} of {end}"))?;
    }
    Ok(contents)
}

/// The highest log end among the running replicas.
pub(super) fn log_end(cluster: &TestCluster, topic: &str) -> i64 {
    let end = |node| {
        cluster.inspect(node, |server| {
            Some(server.broker().replicas.partitions.hosted().by_name(topic)?.partition(PartitionIndex(0))?.log_end().get())
        })
    };
    cluster.broker_ids().into_iter().filter_map(|node| end(node).flatten()).max().unwrap_or(0)
}
