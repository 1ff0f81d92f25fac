//! Damaged replicas and voters, lost majorities and full disks, in a simulated cluster.

mod compacted;
mod comparison;
mod defaults;
mod deletion;
mod disks;
mod healthy;
mod metadata;
mod partitions;
mod protection;
mod queues;
mod second_opinion;
mod strays;

use std::path::{Path, PathBuf};
use std::time::Duration;

use milena_admin::storage::{StorageReport, StorageRequest};
use milena_protocol::ErrorCode;
use milena_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use milena_protocol::messages::create_topics_request::CreatableReplicaAssignment;
use milena_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use milena_protocol::messages::elect_leaders_request::ElectLeadersRequest;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use milena_testkit::batches::Stored;
use milena_testkit::cluster::LOG_DIR;
use milena_testkit::transactions::{self, Transactor};
use milena_testkit::{TestCluster, batches, requests};

const TOPIC: &str = "t";
const ALL: [i32; 3] = [1, 2, 3];
const FIRST: &str = "00000000000000000000.log";
/// Segments of a few batches.
const SMALL_SEGMENTS: [(&str, &str); 1] = [("segment.index.bytes", "96")];
const QUICK_RETENTION: [(&str, &str); 3] =
    [("log.retention.check.interval.ms", "1000"), ("log.initial.task.delay.ms", "1000"), ("log.segment.delete.delay.ms", "1000")];
const OPTIONS: [(&str, &str); 3] =
    [("min.insync.replicas", "2"), ("offsets.topic.num.partitions", "1"), ("log.index.interval.bytes", "100")];

fn folder(name: &str) -> PathBuf {
    Path::new(LOG_DIR).join(name)
}

/// Longer steps make the wait cheaper.
async fn sleep(cluster: &TestCluster, seconds: u64) {
    milena_testkit::simulation::set_step(Duration::from_millis(5));
    cluster.os().clock.sleep(Duration::from_secs(seconds)).await;
    milena_testkit::simulation::set_step(Duration::from_millis(1));
}

/// Three nodes with `records` records in a topic that node 1 leads.
async fn filled(options: &[(&str, &str)], configs: &[(&str, &str)], records: i64) -> TestCluster {
    let cluster = TestCluster::builder().combined(3).options(&OPTIONS).options(options).start().await;
    create(&cluster, &ALL, configs).await;
    write(&cluster, 0..records).await;
    cluster
}

async fn create(cluster: &TestCluster, replicas: &[i32], configs: &[(&str, &str)]) {
    let mut request = requests::create_topic(TOPIC, -1, configs);
    request.topics[0].replication_factor = -1;
    request.topics[0].assignments = vec![CreatableReplicaAssignment { broker_ids: replicas.to_vec(), ..Default::default() }];
    assert_eq!(cluster.client(replicas[0]).await.call(&request, 7).await.unwrap().topics[0].error_code, 0);
}

async fn send(cluster: &TestCluster, node: i32, records: milena_protocol::Records) -> ErrorCode {
    let response = cluster.client(node).await.call(&requests::produce(TOPIC, records), 12).await.unwrap();
    ErrorCode::from_i16(response.responses[0].partition_responses[0].error_code).unwrap()
}

fn value(number: i64) -> Vec<u8> {
    format!("{number:0100}").into_bytes()
}

/// One batch for each number.
async fn write(cluster: &TestCluster, numbers: std::ops::Range<i64>) {
    let leader = cluster.wait_for_leader(TOPIC, 0).await;
    for number in numbers {
        let now = cluster.os().clock.now().0;
        assert_eq!(send(cluster, leader, batches::of_values(now, &[&value(number)])).await, ErrorCode::None);
    }
}

/// Reads from `from` to the high watermark. The error has the offset that failed.
async fn read(cluster: &TestCluster, node: i32, mut from: i64) -> Result<Vec<Stored>, (i64, ErrorCode)> {
    let mut records = Vec::new();
    loop {
        let mut response = cluster.client(node).await.call(&requests::fetch(TOPIC, from, 1 << 20), 12).await.unwrap();
        let data = response.responses.remove(0).partitions.remove(0);
        if data.error_code != 0 {
            return Err((from, ErrorCode::from_i16(data.error_code).unwrap()));
        }
        let bytes = data.records.bytes().map_or(&[][..], |bytes| bytes);
        let whole = milena_protocol::batch::batches(bytes).map_while(Result::ok);
        from = whole.last().map_or(from, |batch| batch.last_offset() + 1);
        records.extend(batches::read(&data.records).expect("a broker sends no corrupt batch"));
        if from >= data.high_watermark {
            return Ok(records);
        }
    }
}

/// Waits until each of `nodes` serves exactly the first `count` values, and has nothing to report.
async fn assert_whole(cluster: &TestCluster, nodes: &[i32], count: i64) {
    cluster.wait_for_isr(TOPIC, 0, nodes).await;
    for &node in nodes {
        let is_whole = |records: &Vec<Stored>| records.len() as i64 >= count;
        let records = cluster.wait_for("all records", async || read(cluster, node, 0).await.ok().filter(is_whole)).await;
        let values: Vec<Vec<u8>> = records.into_iter().map(|record| record.value.unwrap().to_vec()).collect();
        assert_eq!(values, (0..count).map(value).collect::<Vec<_>>(), "node {node}");
        cluster.wait_for("a clean report", async || report(cluster, node).await.replicas.is_empty().then_some(())).await;
    }
}

async fn report(cluster: &TestCluster, node: i32) -> StorageReport {
    cluster.storage(node, &StorageRequest::Describe).await.unwrap()
}

async fn stop_all(cluster: &mut TestCluster) {
    for node in cluster.ids() {
        cluster.stop(node).await;
    }
}

/// Flips a bit in the value of record `number`.
fn damage_record(cluster: &TestCluster, node: i32, number: i64) {
    let files = cluster.read_files(node, &folder("t-0"));
    let place = |(name, bytes): (&String, &Vec<u8>)| Some((name.clone(), bytes.windows(100).position(|it| it == value(number))?));
    let (name, position) = files.iter().find_map(place).expect("the record is stored");
    cluster.flip_bit(node, &folder("t-0").join(name), position + 50, 4);
}

async fn coordinator(cluster: &TestCluster, asked: i32) -> Option<i32> {
    let find = FindCoordinatorRequest { key: "g".to_owned(), ..Default::default() };
    let found = cluster.client(asked).await.call(&find, 3).await.unwrap();
    (found.error_code == 0).then_some(found.node_id)
}

/// Commits `offset` for the group `g`, and returns the coordinator.
async fn commit(cluster: &TestCluster, offset: i64) -> i32 {
    let partitions = vec![OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic { name: TOPIC.to_owned(), partitions, ..Default::default() }];
    let request = OffsetCommitRequest { group_id: "g".to_owned(), topics, ..Default::default() };
    let committing = async || {
        let node = coordinator(cluster, 1).await?;
        (cluster.client(node).await.call(&request, 8).await.unwrap().topics[0].partitions[0].error_code == 0).then_some(node)
    };
    cluster.wait_for("a commit", committing).await
}

async fn elect(cluster: &TestCluster, node: i32, unclean: bool) {
    let request = ElectLeadersRequest { election_type: i8::from(unclean), topic_partitions: None, timeout_ms: 5000, ..Default::default() };
    assert_eq!(cluster.client(node).await.call(&request, 2).await.unwrap().error_code, 0);
}

/// Starts a reassignment through the first of `replicas`.
async fn reassign(cluster: &TestCluster, replicas: &[i32]) {
    let partitions = vec![ReassignablePartition { replicas: Some(replicas.to_vec()), ..Default::default() }];
    let topics = vec![ReassignableTopic { name: TOPIC.to_owned(), partitions, ..Default::default() }];
    let request = AlterPartitionReassignmentsRequest { timeout_ms: 10_000, topics, ..Default::default() };
    assert_eq!(cluster.client(replicas[0]).await.call(&request, 0).await.unwrap().responses[0].partitions[0].error_code, 0);
}

async fn accept_loss(cluster: &TestCluster, node: i32) {
    cluster.storage(node, &StorageRequest::AcceptLoss { topic: TOPIC.to_owned(), partition: 0 }).await.unwrap();
}

fn segments(cluster: &TestCluster, node: i32) -> Vec<PathBuf> {
    cluster
        .read_files(node, &folder("t-0"))
        .into_keys()
        .filter(|name| name.ends_with(".log"))
        .map(|name| folder("t-0").join(name))
        .collect()
}

/// Makes node 1, the preferred replica, the leader.
async fn let_first_lead(cluster: &TestCluster) {
    let electing = async || {
        elect(cluster, 1, false).await;
        (cluster.wait_for_leader(TOPIC, 0).await == 1).then_some(())
    };
    cluster.wait_for("the preferred leader", electing).await;
}

async fn delete_records(cluster: &TestCluster, offset: i64) {
    assert_eq!(try_delete_records(cluster, offset).await, 0);
}

async fn try_delete_records(cluster: &TestCluster, offset: i64) -> i16 {
    let partitions = vec![DeleteRecordsPartition { offset, ..Default::default() }];
    let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions, ..Default::default() }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 5000, ..Default::default() };
    let leader = cluster.wait_for_leader(TOPIC, 0).await;
    cluster.client(leader).await.call(&request, 2).await.unwrap().topics[0].partitions[0].error_code
}

/// A transactional producer, and its coordinator.
async fn transactor(cluster: &TestCluster) -> (i32, Transactor) {
    let begin = async || {
        let node = cluster.client(1).await.call(&transactions::find_coordinator("id"), 4).await.unwrap().coordinators[0].node_id;
        let client = cluster.client(Some(node).filter(|node| *node > 0)?);
        let identity = client.await.call(&transactions::init("id", 60_000), 5).await.unwrap();
        let producer = Transactor { id: "id".to_owned(), producer_id: identity.producer_id, epoch: identity.producer_epoch };
        (identity.error_code == 0).then_some((node, producer))
    };
    cluster.wait_for("a producer ID", begin).await
}

/// The offsets of the records in a node's segment files.
fn stored_offsets(cluster: &TestCluster, node: i32) -> Vec<i64> {
    let files = segments(cluster, node).into_iter().map(|path| cluster.disk(node).peek(&path).unwrap());
    files.flat_map(|bytes| batches::read_bytes(&bytes).unwrap()).map(|record| record.offset).collect()
}

/// Replaces text in a file that has no checksum.
fn replace_text(cluster: &TestCluster, node: i32, path: &Path, from: &str, to: &str) {
    let text = String::from_utf8(cluster.disk(node).peek(path).unwrap()).unwrap();
    assert!(text.contains(from), "{text}");
    cluster.write_file(node, path, text.replace(from, to).as_bytes());
}

/// Removes what a release without log marks did not write.
fn remove_marks(cluster: &TestCluster, node: i32) {
    for name in ["milena-log-marks", "milena-synced-ends", "milena-closed-logs", "t-0/milena-segments"] {
        cluster.remove(node, &folder(name));
    }
}
