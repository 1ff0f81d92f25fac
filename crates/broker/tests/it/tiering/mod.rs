//! Tiered storage in a simulated cluster. The simulator's tier world adds random faults.

mod costs;
mod failures;
mod history;
mod ownership;
mod reading;
mod restore;
mod route;
mod verifying;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use milena_admin::storage::verify::Depth;
use milena_admin::storage::{RestoreOptions, StorageRequest, TierPartition, TierReport};
use milena_protocol::ErrorCode;
use milena_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use milena_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use milena_protocol::messages::fetch_response::PartitionData;
use milena_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use milena_testkit::cluster::{ClusterBuilder, LOG_DIR};
use milena_testkit::{TestCluster, batches, requests, simulate, simulation};

const TOPIC: &str = "t";
const OPTIONS: [(&str, &str); 11] = [
    ("milena.undelete.ms", "0"),
    ("remote.log.storage.system.enable", "true"),
    ("rsm.config.storage.root", "/tier"),
    ("remote.log.manager.task.interval.ms", "300"),
    ("remote.log.manager.task.retry.backoff.max.ms", "1000"),
    ("log.retention.check.interval.ms", "500"),
    ("log.initial.task.delay.ms", "100"),
    ("log.segment.delete.delay.ms", "100"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
];
const PROMPT: [(&str, &str); 2] = [("milena.tier.upload.deadline.ms", "500"), ("log.cleaner.backoff.ms", "300")];
/// Segments of a few batches that leave the disk soon.
const TIERED: [(&str, &str); 4] =
    [("remote.storage.enable", "true"), ("segment.index.bytes", "72"), ("index.interval.bytes", "1"), ("local.retention.ms", "1000")];

fn builder() -> ClusterBuilder {
    simulation::set_step(Duration::from_millis(5));
    TestCluster::builder().options(&OPTIONS)
}

/// A cluster whose `records` are only in the store.
async fn evicted(nodes: usize, configs: &[(&str, &str)], records: i64) -> TestCluster {
    let cluster = builder().combined(nodes).start().await;
    cluster.create_topic(TOPIC, 1, nodes as i16, &[&TIERED, configs].concat()).await;
    write(&cluster, 0..records).await;
    wait_for_eviction(&cluster).await;
    cluster
}

async fn wait_for_eviction(cluster: &TestCluster) {
    for node in cluster.broker_ids() {
        cluster.wait_for("an empty disk", async || (local_bytes(cluster, node) == 0).then_some(())).await;
    }
}

fn local_bytes(cluster: &TestCluster, node: i32) -> usize {
    cluster
        .read_files(node, &Path::new(LOG_DIR).join("t-0"))
        .iter()
        .filter(|(name, _)| name.ends_with(".log"))
        .map(|(_, it)| it.len())
        .sum()
}

async fn sleep(cluster: &TestCluster, seconds: u64) {
    cluster.os().clock.sleep(Duration::from_secs(seconds)).await;
}

fn value(number: i64) -> Vec<u8> {
    format!("{number:0100}").into_bytes()
}

async fn call_leader<R: milena_testkit::Request>(cluster: &TestCluster, request: &R, version: i16) -> R::Response {
    cluster.client(cluster.wait_for_leader(TOPIC, 0).await).await.call(request, version).await.unwrap()
}

/// One batch for each number.
async fn write(cluster: &TestCluster, numbers: std::ops::Range<i64>) {
    let mut client = cluster.client(cluster.wait_for_leader(TOPIC, 0).await).await;
    for number in numbers {
        // A compacted topic needs keys. An empty one takes as many bytes as none.
        let request = requests::produce(TOPIC, batches::of_keys(cluster.os().clock.now().0, &[(b"", Some(&value(number)))]));
        assert_eq!(client.call(&request, 9).await.unwrap().responses[0].partition_responses[0].error_code, 0);
    }
}

async fn fetch(cluster: &TestCluster, node: i32, offset: i64) -> PartitionData {
    cluster.client(node).await.call(&requests::fetch(TOPIC, offset, 1 << 20), 12).await.unwrap().responses.remove(0).partitions.remove(0)
}

/// The numbers from `offset` to the high watermark, or the first error.
async fn read(cluster: &TestCluster, node: i32, mut offset: i64) -> Result<Vec<i64>, ErrorCode> {
    let mut numbers = Vec::new();
    loop {
        let data = fetch(cluster, node, offset).await;
        if data.error_code != 0 {
            return Err(ErrorCode::from_i16(data.error_code).unwrap());
        }
        for record in batches::read(&data.records).unwrap() {
            assert_eq!(record.offset, offset);
            numbers.push(String::from_utf8_lossy(&record.value.unwrap()).parse().unwrap());
            offset += 1;
        }
        if offset >= data.high_watermark {
            return Ok(numbers);
        }
    }
}

async fn assert_serves(cluster: &TestCluster, numbers: std::ops::Range<i64>) {
    for node in cluster.broker_ids() {
        let is_complete = |found: &Vec<i64>| found.len() >= numbers.clone().count();
        let found = cluster.wait_for("all records", async || read(cluster, node, numbers.start).await.ok().filter(is_complete)).await;
        assert_eq!(found, numbers.clone().collect::<Vec<_>>(), "node {node}");
    }
}

/// The offset for a timestamp or one of the special values.
async fn list_offset(cluster: &TestCluster, timestamp: i64) -> Result<i64, ErrorCode> {
    let partitions = vec![ListOffsetsPartition { timestamp, current_leader_epoch: -1, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: TOPIC.to_owned(), partitions, ..Default::default() }];
    let request = ListOffsetsRequest { replica_id: -1, topics, timeout_ms: 1000, ..Default::default() };
    let found = call_leader(cluster, &request, 11).await.topics.remove(0).partitions.remove(0);
    if found.error_code == 0 { Ok(found.offset) } else { Err(ErrorCode::from_i16(found.error_code).unwrap()) }
}

async fn delete_records(cluster: &TestCluster, offset: i64) {
    let partitions = vec![DeleteRecordsPartition { offset, ..Default::default() }];
    let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions, ..Default::default() }];
    let response = call_leader(cluster, &DeleteRecordsRequest { topics, timeout_ms: 5000, ..Default::default() }, 2).await;
    assert_eq!((response.topics[0].partitions[0].error_code, response.topics[0].partitions[0].low_watermark), (0, offset));
}

/// Returns the error message.
async fn configure(cluster: &TestCluster, options: &[(&str, &str)]) -> Option<String> {
    let mut request = milena_testkit::share::configure(TOPIC, options);
    request.resources[0].resource_type = 2;
    let response = call_leader(cluster, &request, 1).await.responses.remove(0);
    response.error_message.filter(|_| response.error_code != 0)
}

async fn state(cluster: &TestCluster, topic: &str) -> TierPartition {
    let report = async || {
        let report = cluster.storage(cluster.wait_for_leader(topic, 0).await, &StorageRequest::DescribeTier).await?.tier?;
        report.partitions.into_iter().find(|partition| partition.topic == topic && !partition.is_restoring)
    };
    cluster.wait_for("the leader's report", report).await
}

async fn problems(cluster: &TestCluster, node: i32) -> String {
    report(cluster, node).await.problems.join("; ")
}

async fn report(cluster: &TestCluster, node: i32) -> TierReport {
    cluster.storage(node, &StorageRequest::Describe).await.unwrap().tier.unwrap()
}

async fn wait_for_problem(cluster: &TestCluster, node: i32, words: &str) {
    cluster.wait_for(words, async || problems(cluster, node).await.contains(words).then_some(())).await;
}

/// The refusal, or else the problems and unchecked items. It is empty after a complete restore.
async fn restore_with(cluster: &TestCluster, choose: impl FnOnce(&mut RestoreOptions)) -> String {
    let mut options = RestoreOptions::default();
    choose(&mut options);
    match cluster.restore(options, false).await {
        Ok(restored) => [restored.verification.findings.problems, restored.verification.findings.unchecked].concat().join("; "),
        Err(refusal) => refusal,
    }
}

/// The problems and unchecked items of `cluster tier verify`, or its refusal.
async fn verify(cluster: &TestCluster, depth: Depth) -> String {
    cluster.verify_store(depth).await.map_or_else(|refusal| refusal, |it| [it.findings.problems, it.findings.unchecked].concat().join("; "))
}

async fn delete_topic(cluster: &TestCluster, name: &str) {
    let request = DeleteTopicsRequest { topic_names: vec![name.to_owned()], timeout_ms: 5000, ..Default::default() };
    assert_eq!(cluster.client(cluster.broker_ids()[0]).await.call(&request, 4).await.unwrap().responses[0].error_code, 0);
}

async fn put(cluster: &TestCluster, key: &str, value: Option<&str>) {
    let records = batches::of_keys(cluster.os().clock.now().0, &[(key.as_bytes(), value.map(str::as_bytes))]);
    let mut client = cluster.client(cluster.wait_for_leader("table", 0).await).await;
    assert_eq!(client.call(&requests::produce("table", records), 9).await.unwrap().responses[0].partition_responses[0].error_code, 0);
}

/// Every object but the reports, which a running owner keeps writing.
fn contents(cluster: &TestCluster) -> BTreeMap<String, Bytes> {
    let mut all = cluster.network().store().with_objects(|all| all.clone());
    all.retain(|name, _| !name.starts_with("reports/"));
    all
}

fn flip_last_bit(cluster: &TestCluster, name: &str) {
    cluster.network().store().with_objects(|all| {
        let mut bytes = all[name].to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        all.insert(name.to_owned(), bytes.into());
    });
}

fn last_named(cluster: &TestCluster, part: &str) -> String {
    contents(cluster).into_keys().rfind(|name| name.contains(part)).unwrap()
}

/// The names of the objects that hold batches, in offset order.
fn objects(cluster: &TestCluster) -> Vec<String> {
    cluster.network().store().with_objects(|all| all.keys().filter(|name| name.ends_with(".log")).cloned().collect())
}

fn stored_bytes(cluster: &TestCluster) -> usize {
    cluster.network().store().with_objects(|all| all.iter().filter(|(name, _)| name.ends_with(".log")).map(|(_, it)| it.len()).sum())
}
