//! Requests that meet a batch which has its offsets and is not yet written.

use std::time::Duration;

use milena_broker::server;
use milena_engine::types::Waiter;
use milena_os::Os;
use milena_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use milena_storage::maintenance::fixture::{append, first_of};
use milena_storage::replica::partition::turn::Turns;
use milena_testkit::broker::config;
use milena_testkit::{Client, batches, requests};

const LARGEST_TIMESTAMP: i64 = -3;

/// Under a steady writer there is always one: what is later than all records that may be seen must not hide them.
#[tokio::test]
async fn the_largest_timestamp_of_a_batch_on_its_way_is_waited_for() {
    let os = Os::in_memory();
    let server = server::start(config(&[]), os.clone()).await.expect("starts");
    let partition = first_of(&server.broker().replicas, "orders").await;
    let broker = server.broker();
    let mut client = Client::connect(&os.net, server.addresses()[0]).await.expect("connects");
    client.call(&requests::produce("orders", batches::of_values(0, &[b"early"])), 9).await.expect("answered");
    let mut turns = Turns::of_client(&broker.replicas);
    append(&broker.node, &partition, Waiter(u64::MAX), 5, &mut turns);
    let asked = ListOffsetsPartition { partition_index: 0, timestamp: LARGEST_TIMESTAMP, ..ListOffsetsPartition::default() };
    let topic = ListOffsetsTopic { name: "orders".to_owned(), partitions: vec![asked], ..ListOffsetsTopic::default() };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..ListOffsetsRequest::default() };
    let mut answer = Box::pin(client.call(&request, 7));
    let early = tokio::time::timeout(Duration::from_millis(50), &mut answer).await;
    assert!(early.is_err(), "{early:?}");
    turns.perform(&[], &broker.replicas);
    let found = &answer.await.expect("answered").topics[0].partitions[0];
    assert_eq!((found.offset, found.timestamp), (1, 1));
    server.shutdown(Duration::from_secs(10)).await;
}
