//! A `read_committed` consumer of the transactional partitions, and the final read of their records and offsets.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_protocol::ErrorCode;
use milena_protocol::messages::fetch_request::FetchRequest;
use milena_protocol::messages::fetch_response::PartitionData;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestTopic};
use milena_testkit::{requests, transactions};

use super::RECOVERY_TIME;
use super::history::{CommittedRead, Partition, RecordId, TRANSACTIONAL_PARTITIONS, Write};
use super::session::Session;

const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct CommittedReader {
    pub(super) session: Session,
}

struct Fetched {
    writes: Vec<Write>,
    next_offset: i64,
    high_watermark: i64,
}

impl CommittedReader {
    /// Reads from leaders and followers, often starting in the middle of a transaction.
    pub(super) async fn run(mut self) {
        let mut positions = BTreeMap::<Partition, i64>::new();
        while !self.session.shared.finishing.get() {
            let partition = *super::pick(&mut self.session.random, &TRANSACTIONAL_PARTITIONS);
            let replicas = self.session.locate(partition).await.replica_nodes;
            let node = *super::pick(&mut self.session.random, &replicas);
            let position = positions.entry(partition).or_default();
            *position = (*position - i64::try_from(self.session.random.below(12)).expect("small")).max(0);
            for _ in 0..4 {
                let Some(fetched) = self.fetch(node, partition, *position, 200).await else { break };
                *position = fetched.next_offset;
            }
            self.session.idle(400).await;
        }
    }

    /// Reads everything once no transaction is open, or records what is stuck.
    pub(super) async fn read_all(mut self) {
        let mut waiting_for = String::new();
        let read = tokio::time::timeout(RECOVERY_TIME, self.read_stable(&mut waiting_for)).await;
        let transactions = &mut self.session.shared.history.borrow_mut().transactions;
        match read {
            Ok(writes) => transactions.visible = Some(writes),
            Err(_) => transactions.stuck = Some(waiting_for),
        }
    }

    async fn read_stable(&mut self, waiting_for: &mut String) -> Vec<Write> {
        let mut visible = Vec::new();
        for partition in TRANSACTIONAL_PARTITIONS {
            *waiting_for = format!("the last stable offset of {partition:?} stays below its high watermark");
            let (writes, replicas) = loop {
                let state = self.session.locate(partition).await;
                if let Some(writes) = self.read_partition(state.leader_id, partition).await {
                    break (writes, state.isr_nodes);
                }
                self.session.idle(1000).await;
            };
            visible.extend(writes);
            for replica in replicas {
                self.read_partition(replica, partition).await;
            }
        }
        let started = self.session.shared.history.borrow().transactions.started.clone();
        for place in (0..started.len()).filter(|place| started[*place].writes.contains(&Write::Offset(*place))) {
            *waiting_for = format!("the offset of transaction {place} stays unstable");
            let is_committed = loop {
                if let Some(is_committed) = self.read_offset(place).await {
                    break is_committed;
                }
                self.session.idle(1000).await;
            };
            visible.extend(is_committed.then_some(Write::Offset(place)));
        }
        visible
    }

    /// Returns `None` unless it reaches the high watermark.
    async fn read_partition(&mut self, node: i32, partition: Partition) -> Option<Vec<Write>> {
        // Checked first, so that waiting for a timeout does not read the partition again and again.
        self.fetch_data(node, partition, 0, 0).await.filter(|data| data.last_stable_offset == data.high_watermark)?;
        let (mut writes, mut position) = (Vec::new(), 0);
        loop {
            let fetched = self.fetch(node, partition, position, 0).await?;
            writes.extend(fetched.writes);
            if fetched.next_offset >= fetched.high_watermark {
                return Some(writes);
            }
            position = Some(fetched.next_offset).filter(|next| *next > position)?;
        }
    }

    async fn fetch(&mut self, node: i32, partition: Partition, from: i64, max_wait_ms: i32) -> Option<Fetched> {
        let data = self.fetch_data(node, partition, from, max_wait_ms).await?;
        let shared = &self.session.shared;
        let (records, end) = transactions::read_committed(&data).map_err(|error| shared.invalid_response(node, error)).ok()?;
        if end.is_some_and(|end| end > data.last_stable_offset) {
            shared.invalid_response(node, format!("{partition:?} was read beyond the last stable offset {}", data.last_stable_offset));
        }
        let mut writes = Vec::new();
        for record in records.into_iter().filter(|record| record.offset >= from) {
            let Some(id) = record.value.as_deref().and_then(RecordId::from_value) else {
                shared.invalid_response(node, format!("no producer sent the value at offset {} of {partition:?}", record.offset));
                return None;
            };
            let write = Write::Record(partition, id);
            shared.history.borrow_mut().transactions.reads.push(CommittedRead { write, offset: record.offset, node, at: shared.now() });
            writes.push(write);
        }
        Some(Fetched { writes, next_offset: end.unwrap_or(from), high_watermark: data.high_watermark })
    }

    async fn fetch_data(&mut self, node: i32, partition: Partition, from: i64, max_wait_ms: i32) -> Option<PartitionData> {
        let mut request = FetchRequest { max_wait_ms, isolation_level: 1, ..requests::fetch(partition.0, from, 1 << 20) };
        request.topics[0].partitions[0].partition = partition.1;
        let data = self.session.call(node, &request, 12, TIMEOUT).await?.responses.pop()?.partitions.pop()?;
        if data.error_code != 0 {
            self.session.shared.expect_retriable(node, "Fetch with read_committed", data.error_code, &[ErrorCode::OffsetOutOfRange]);
        }
        (data.error_code == 0).then_some(data)
    }

    /// Whether the transaction's group has a committed offset.
    async fn read_offset(&mut self, place: usize) -> Option<bool> {
        let (group_id, (topic, index)) = (Write::group_of(place), TRANSACTIONAL_PARTITIONS[0]);
        let node = self
            .session
            .find_coordinator(&FindCoordinatorRequest { coordinator_keys: vec![group_id.clone()], ..Default::default() })
            .await?;
        let topics = Some(vec![OffsetFetchRequestTopic { name: topic.to_owned(), partition_indexes: vec![index], ..Default::default() }]);
        let request = OffsetFetchRequest { group_id, topics, require_stable: true, ..Default::default() };
        let found = self.session.call(node, &request, 7, TIMEOUT).await?.topics.pop()?.partitions.pop()?;
        (found.error_code == 0).then_some(found.committed_offset >= 0)
    }
}
