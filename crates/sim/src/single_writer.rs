//! One producer of one partition, for the worlds that play a scenario step by step.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use milena_testkit::{TestCluster, batches, requests};

use crate::check::Violation;

pub(crate) const TOPIC: &str = "t";

pub(crate) type Checked = Result<(), Violation>;

pub(crate) fn check(holds: bool, invariant: &'static str, what: String) -> Checked {
    if holds { Ok(()) } else { Err(Violation { invariant, what }) }
}

#[derive(Debug, Default)]
pub(crate) struct Writer {
    pub(crate) writes: u64,
    /// The offset of each acknowledged write, by its number.
    acknowledged: BTreeMap<u64, i64>,
}

impl Writer {
    /// Returns the latency, or `None` if the write is not acknowledged within `limit`.
    pub(crate) async fn write(&mut self, cluster: &TestCluster, leader: i32, limit: Duration) -> Option<Duration> {
        self.writes += 1;
        let began = cluster.os().clock.monotonic();
        let request = requests::produce(TOPIC, batches::of_values(0, &[&self.writes.to_be_bytes()]));
        let mut client = cluster.client(leader).await;
        let response = tokio::time::timeout(limit, client.call(&request, 12)).await.ok()?.ok()?;
        let result = response.responses.first()?.partition_responses.first().filter(|result| result.error_code == 0)?;
        self.acknowledged.insert(self.writes, result.base_offset);
        Some(cluster.os().clock.monotonic() - began)
    }

    /// Checks that `leader` serves every acknowledged write.
    pub(crate) async fn records_survive(&self, cluster: &TestCluster, leader: i32) -> Checked {
        let response = cluster.client(leader).await.call(&requests::fetch(TOPIC, 0, 1 << 20), 12).await.expect("the leader responds");
        let stored = batches::read(&response.responses[0].partitions[0].records).expect("valid batches");
        let is_stored = |(number, offset): &(&u64, &i64)| {
            stored.iter().any(|record| record.offset == **offset && record.value.as_deref() == Some(&number.to_be_bytes()[..]))
        };
        let lost: Vec<_> = self.acknowledged.iter().filter(|write| !is_stored(write)).collect();
        let what = format!("leader {leader} lacks {} acknowledged writes, such as {:?}", lost.len(), lost.first());
        check(lost.is_empty(), "records_survive", what)
    }
}

/// Asks `broker` to move the partition to `replicas`.
pub(crate) async fn reassign(cluster: &TestCluster, broker: i32, replicas: Vec<i32>) {
    let target = ReassignablePartition { replicas: Some(replicas), ..Default::default() };
    let topic = ReassignableTopic { name: TOPIC.to_owned(), partitions: vec![target], ..Default::default() };
    let request = AlterPartitionReassignmentsRequest { timeout_ms: 5000, topics: vec![topic], ..Default::default() };
    cluster.client(broker).await.call(&request, 0).await.expect("the broker responds");
}
