//! The client of the tier world, and what it was told.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_os::entropy::Random;
use milena_protocol::ErrorCode;
use milena_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use milena_protocol::messages::fetch_response::PartitionData;
use milena_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use milena_testkit::transactions::{self, Transactor};
use milena_testkit::{Client, Request, TestCluster, batches, requests};

use crate::check::Violation;

pub(super) const TOPIC: &str = "t";
const TRANSACTIONAL_ID: &str = "writer";
const CALL_TIMEOUT: Duration = Duration::from_millis(1500);

/// An acknowledged record. Its value is its timestamp in decimal, and timestamps rise.
#[derive(Debug, Clone, Copy)]
struct Written {
    timestamp: i64,
    /// It is not transactional, or its transaction has been committed.
    is_visible: bool,
}

#[derive(Debug, Default)]
pub(super) struct Model {
    written: BTreeMap<i64, Written>,
    /// DeleteRecords was asked to remove everything below.
    deleted_to: i64,
    /// The producer, and its next sequence.
    transactor: Option<(Transactor, i32)>,
    /// The offsets of the open transaction.
    open: Vec<i64>,
    last_timestamp: i64,
    /// The records at and after this offset were lost with the cluster.
    restored_to: Option<i64>,
    pub(super) operations: u64,
    pub(super) violations: Vec<Violation>,
}

async fn call<R: Request>(cluster: &TestCluster, broker: i32, request: &R, version: i16) -> Option<R::Response> {
    let calling = async { Client::connect(&cluster.os().net, cluster.address(broker)).await.ok()?.call(request, version).await.ok() };
    tokio::time::timeout(CALL_TIMEOUT, calling).await.ok().flatten()
}

async fn call_leader<R: Request>(cluster: &TestCluster, request: &R, version: i16) -> Option<R::Response> {
    call(cluster, cluster.wait_for_leader(TOPIC, 0).await, request, version).await
}

async fn call_coordinator<R: Request>(cluster: &TestCluster, request: &R, version: i16) -> Option<R::Response> {
    let found = call_leader(cluster, &transactions::find_coordinator(TRANSACTIONAL_ID), 4).await?.coordinators.pop()?;
    call(cluster, Some(found.node_id).filter(|id| *id > 0)?, request, version).await
}

async fn fetch(cluster: &TestCluster, broker: i32, offset: i64) -> Option<PartitionData> {
    let mut request = requests::fetch(TOPIC, offset, 400);
    request.isolation_level = 1;
    call(cluster, broker, &request, 12).await?.responses.pop()?.partitions.pop()
}

impl Model {
    pub(super) fn violation(&mut self, invariant: &'static str, what: String) {
        self.violations.push(Violation { invariant, what });
    }

    /// Writes a few records, and may leave a transaction open.
    pub(super) async fn write(&mut self, cluster: &TestCluster, random: &mut Random) {
        for _ in 0..random.between(2, 7) {
            self.operations += 1;
            match random.below(10) {
                0..5 => self.produce(cluster, false).await,
                5..8 => self.produce(cluster, true).await,
                _ => self.end_transaction(cluster, random.chance(500)).await,
            }
        }
    }

    async fn produce(&mut self, cluster: &TestCluster, is_transactional: bool) {
        let timestamp = cluster.os().clock.now().0.max(self.last_timestamp + 1);
        let (value, mut request) = (timestamp.to_string(), None);
        self.last_timestamp = timestamp;
        if is_transactional {
            let (transactor, sequence) = self.begin_transaction(cluster).await;
            request = Some(transactor.produce((TOPIC, 0), *sequence, timestamp, value.as_bytes()));
            *sequence += 1;
        }
        let request = request.unwrap_or_else(|| requests::produce(TOPIC, batches::of_values(timestamp, &[value.as_bytes()])));
        let send =
            async || call_leader(cluster, &request, 9).await?.responses.pop()?.partition_responses.pop().filter(|it| it.error_code == 0);
        let offset = cluster.wait_for("an acknowledgement", send).await.base_offset;
        self.written.insert(offset, Written { timestamp, is_visible: !is_transactional });
        self.open.extend(is_transactional.then_some(offset));
    }

    async fn begin_transaction(&mut self, cluster: &TestCluster) -> &mut (Transactor, i32) {
        if self.transactor.is_none() {
            let init =
                async || call_coordinator(cluster, &transactions::init(TRANSACTIONAL_ID, 600_000), 4).await.filter(|it| it.error_code == 0);
            let identity = cluster.wait_for("a producer ID", init).await;
            let transactor =
                Transactor { id: TRANSACTIONAL_ID.to_owned(), producer_id: identity.producer_id, epoch: identity.producer_epoch };
            self.transactor = Some((transactor, 0));
        }
        let transactor = self.transactor.as_mut().expect("it was set above");
        if self.open.is_empty() {
            let request = transactor.0.add_partition((TOPIC, 0));
            let add = async || {
                let result =
                    call_coordinator(cluster, &request, 3).await?.results_by_topic_v3_and_below.pop()?.results_by_partition.pop()?;
                (result.partition_error_code == 0).then_some(())
            };
            cluster.wait_for("a transaction", add).await;
        }
        transactor
    }

    pub(super) async fn end_transaction(&mut self, cluster: &TestCluster, commits: bool) {
        let Some((transactor, _)) = self.transactor.as_ref().filter(|_| !self.open.is_empty()) else { return };
        let request = transactor.end(commits);
        cluster
            .wait_for("the end of a transaction", async || call_coordinator(cluster, &request, 3).await.filter(|it| it.error_code == 0))
            .await;
        for offset in self.open.drain(..) {
            self.written.entry(offset).and_modify(|written| written.is_visible = commits);
        }
    }

    pub(super) async fn delete_records(&mut self, cluster: &TestCluster, random: &mut Random) {
        let offset = random.below(self.written.len() as u64 / 2 + 1).cast_signed();
        self.deleted_to = self.deleted_to.max(offset);
        let partitions = vec![DeleteRecordsPartition { offset, ..Default::default() }];
        let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions, ..Default::default() }];
        call_leader(cluster, &DeleteRecordsRequest { topics, timeout_ms: 1000, ..Default::default() }, 2).await;
    }

    /// Reads once from the leader. It may fail, but must not deny or alter a record.
    pub(super) async fn probe(&mut self, cluster: &TestCluster, random: &mut Random) {
        let offset = self.deleted_to + random.below(3).cast_signed();
        if self.written.range(offset..).next().is_some()
            && let Some(data) = fetch(cluster, cluster.wait_for_leader(TOPIC, 0).await, offset).await
        {
            self.compare(offset, &data);
        }
    }

    pub(super) fn on_restored(&mut self, end: i64) {
        self.restored_to = Some(end);
    }

    /// Reads everything below `end` from `broker`, and searches the leader for some timestamps.
    pub(super) async fn check(&mut self, cluster: &TestCluster, broker: i32, end: i64) {
        let has_caught_up =
            async || fetch(cluster, broker, end).await.filter(|data| data.error_code == 0 && data.last_stable_offset >= end);
        let mut offset = self.deleted_to.min(end);
        cluster.wait_for("the last stable offset", has_caught_up).await;
        while offset < end && self.violations.is_empty() {
            let is_final = |data: &PartitionData| {
                data.records.bytes().is_some_and(|bytes| !bytes.is_empty())
                    || ![0, ErrorCode::KafkaStorageError.code()].contains(&data.error_code)
            };
            let data = cluster.wait_for("records", async || fetch(cluster, broker, offset).await.filter(is_final)).await;
            offset = self.compare(offset, &data);
        }
        let sought: Vec<_> = self.written.range(self.deleted_to..).step_by(11).map(|(offset, it)| (*offset, it.timestamp)).collect();
        for (offset, timestamp) in sought.into_iter().filter(|(offset, _)| *offset < end && self.restored_to.is_none()).collect::<Vec<_>>()
        {
            let partitions = vec![ListOffsetsPartition { timestamp, current_leader_epoch: -1, ..Default::default() }];
            let topics = vec![ListOffsetsTopic { name: TOPIC.to_owned(), partitions, ..Default::default() }];
            let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
            // The broker repeats a failed download's error for a moment.
            let is_final = |error: i16| error != ErrorCode::KafkaStorageError.code();
            let search =
                async || call_leader(cluster, &request, 7).await?.topics.pop()?.partitions.pop().filter(|it| is_final(it.error_code));
            let found = cluster.wait_for("a search by time", search).await;
            // The marker of the previous transaction has the broker's time, which may be later than that of the record after it.
            let is_marker =
                found.timestamp > timestamp && found.offset < offset && self.written.range(found.offset..offset).next().is_none();
            // A retry may have stored the record twice.
            if !is_marker && (found.offset > offset || found.timestamp != timestamp) {
                self.violation("times_are_found", format!("offset {offset} has timestamp {timestamp}, but the search gave {found:?}"));
            }
        }
    }

    /// Returns the offset to fetch next.
    fn compare(&mut self, from: i64, data: &PartitionData) -> i64 {
        self.operations += 1;
        if [ErrorCode::OffsetOutOfRange.code(), ErrorCode::CorruptMessage.code()].contains(&data.error_code) {
            self.violation("records_survive", format!("offset {from} gives error {}", data.error_code));
        }
        let Ok((records, Some(next))) = transactions::read_committed(data) else { return from };
        let read: BTreeMap<i64, i64> = records.iter().map(|record| (record.offset, record.timestamp)).collect();
        // A restore writes the missing markers at offsets that other records had.
        let is_marker = |offset: &i64| self.restored_to == Some(offset + 1) && !read.contains_key(offset);
        let wrong = self.written.range(from..next).filter(|(offset, _)| !is_marker(offset));
        let wrong = wrong.filter(|(offset, written)| read.get(offset) != written.is_visible.then_some(&written.timestamp));
        if let Some(what) =
            wrong.map(|(offset, written)| format!("offset {offset} is {written:?}, but reads as {:?}", read.get(offset))).next()
        {
            self.violation("records_are_as_acknowledged", what);
        }
        next
    }
}
