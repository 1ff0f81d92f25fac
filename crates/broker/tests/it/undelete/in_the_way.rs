//! A deleted topic is in nobody's way: not in that of its producers, of its successor, or of a transaction.

use std::time::Duration;

use milena_admin::extension::{Request, Response};
use milena_protocol::batch::BatchOptions;
use milena_protocol::messages::alter_partition_reassignments_request::{AlterPartitionReassignmentsRequest, ReassignableTopic};
use milena_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use milena_protocol::messages::unregister_broker_request::UnregisterBrokerRequest;
use milena_protocol::{ErrorCode, Uuid};
use milena_testkit::transactions::{self, Transactor};
use milena_testkit::{Client, TestCluster, batches, requests, simulate};

use super::{OPTIONS, ask, commit, committed_values, held, offsets, single_node, undelete};
use crate::authorization::one;
use crate::{door, pause};

async fn send(client: &mut Client, base_sequence: i32) -> ErrorCode {
    let options = BatchOptions { producer_id: 7, producer_epoch: 0, base_sequence, ..BatchOptions::default() };
    let request = requests::produce("orders", batches::of_values_with(options, 0, &[base_sequence.to_string().as_bytes()]));
    ErrorCode::from_i16(client.call(&request, 12).await.unwrap().responses[0].partition_responses[0].error_code).unwrap()
}

#[test]
fn a_producer_continues_in_a_recreated_topic_and_keeps_its_order() {
    for first in [0, 5] {
        simulate(1, async {
            let (_cluster, mut client) = single_node(&[]).await;
            assert_eq!(send(&mut client, first).await, ErrorCode::UnknownTopicOrPartition);
            door::create(&mut client, "orders", 1, &[]).await;
            // These were pipelined behind the first.
            for sequence in first + 1..first + 3 {
                assert_eq!(send(&mut client, sequence).await, ErrorCode::UnknownTopicOrPartition);
            }
            for sequence in first..first + 3 {
                assert_eq!(send(&mut client, sequence).await, ErrorCode::None);
            }
            door::delete_topic(&mut client, "orders").await;
            door::create(&mut client, "orders", 1, &[]).await;
            assert_eq!(send(&mut client, first + 3).await, ErrorCode::None);
        });
    }
}

#[test]
fn an_undelete_swaps_with_a_successor_and_its_producer_continues() {
    simulate(2, async {
        let (cluster, mut client) = single_node(&[]).await;
        let original = door::create(&mut client, "orders", 1, &[]).await.topic_id;
        assert_eq!(send(&mut client, 0).await, ErrorCode::None);
        commit(&cluster, &mut client, "orders", 1).await;
        door::delete_topic(&mut client, "orders").await;
        let successor = door::create(&mut client, "orders", 1, &[]).await.topic_id;
        assert_eq!([send(&mut client, 1).await, send(&mut client, 2).await], [ErrorCode::None; 2]);
        commit(&cluster, &mut client, "orders", 2).await;

        for _ in 0..2 {
            let replace = Request::Replace { topic_id: original.0, name: "orders".to_owned() };
            assert_eq!(ask(&mut client, &replace).await, Some(Response::Done));
        }
        assert_eq!([send(&mut client, 3).await, send(&mut client, 9).await], [ErrorCode::None, ErrorCode::OutOfOrderSequenceNumber]);
        assert_eq!(committed_values(&mut client, "orders").await, [b"0", b"3"]);
        assert_eq!(offsets(&cluster, &mut client, Some("orders")).await, [("orders".to_owned(), 1)]);
        assert_eq!(undelete(&mut client, successor, "displaced").await, ErrorCode::None);
        assert_eq!(committed_values(&mut client, "displaced").await, [b"1", b"2"]);
        assert_eq!(offsets(&cluster, &mut client, Some("displaced")).await, [("displaced".to_owned(), 2)]);
    });
}

#[test]
fn a_held_topic_keeps_no_file_open() {
    simulate(3, async {
        let (mut cluster, mut client) = single_node(&[]).await;
        let open_files =
            |cluster: &TestCluster| cluster.inspect(1, |server| server.broker().replicas.log_directories.open_files().kept()).unwrap();
        door::create(&mut client, "orders", 20, &[]).await;
        assert_eq!(send(&mut client, 0).await, ErrorCode::None);
        assert!(open_files(&cluster) > 0);
        door::delete_topic(&mut client, "orders").await;
        for _ in 0..2 {
            pause(Duration::from_secs(120)).await;
            assert_eq!(open_files(&cluster), 0);
            cluster.kill(1).await;
            cluster.restart(1).await;
        }
    });
}

async fn four_nodes() -> (TestCluster, Client) {
    let cluster = TestCluster::builder().combined(3).brokers(1).options(&OPTIONS).start().await;
    let client = cluster.client(1).await;
    (cluster, client)
}

async fn reassign(client: &mut Client, topic: &str, replicas: &[i32]) {
    let topics: Vec<ReassignableTopic> = one! { name: topic.to_owned(), partitions: one! { replicas: Some(replicas.to_vec()) } };
    client.call(&AlterPartitionReassignmentsRequest { topics, ..Default::default() }, 0).await.unwrap();
}

async fn create_on(cluster: &TestCluster, client: &mut Client, topic: &str, replicas: &[i32]) -> Uuid {
    let id = door::create(client, topic, 1, &[]).await.topic_id;
    reassign(client, topic, replicas).await;
    cluster.wait_for_isr(topic, 0, replicas).await;
    id
}

#[test]
fn a_lost_broker_leaves_the_held_topics_and_their_reassignments() {
    simulate(4, async {
        let (mut cluster, mut client) = four_nodes().await;
        create_on(&cluster, &mut client, "alone", &[4]).await;
        let shared = create_on(&cluster, &mut client, "shared", &[1, 4]).await;
        let moving = create_on(&cluster, &mut client, "moving", &[1]).await;
        cluster.stop(4).await;
        reassign(&mut client, "moving", &[4]).await;
        for topic in ["alone", "shared", "moving"] {
            door::delete_topic(&mut client, topic).await;
        }
        assert_eq!(undelete(&mut client, moving, "moving").await, ErrorCode::None);
        assert_eq!(client.call(&ListPartitionReassignmentsRequest { topics: None, ..Default::default() }, 0).await.unwrap().topics, []);

        assert_eq!(client.call(&UnregisterBrokerRequest { broker_id: 4, ..Default::default() }, 0).await.unwrap().error_code, 0);
        assert_eq!(
            held(&mut client).await.into_iter().map(|topic| (topic.topic_id, topic.brokers)).collect::<Vec<_>>(),
            [(shared.0, vec![1])]
        );
    });
}

#[test]
fn an_offline_held_topic_blocks_no_transaction() {
    // A topic that was deleted before the transaction began has none of its records, and stays.
    for is_written in [true, false] {
        simulate(5, async {
            let (mut cluster, mut client) = four_nodes().await;
            create_on(&cluster, &mut client, "orders", &[4]).await;
            if !is_written {
                door::delete_topic(&mut client, "orders").await;
                create_on(&cluster, &mut client, "orders", &[1]).await;
                pause(Duration::from_secs(1)).await;
            }
            client.call(&transactions::find_coordinator("t"), 4).await.unwrap();
            let leader = cluster.wait_for_leader("__transaction_state", 0).await;
            reassign(&mut client, "__transaction_state", &[1, 2, 3]).await;
            cluster.wait_for_isr("__transaction_state", 0, &[1, 2, 3]).await;
            let mut coordinator =
                cluster.client(if leader == 4 { cluster.wait_for_leader("__transaction_state", 0).await } else { leader }).await;
            let mut init =
                async || Some(coordinator.call(&transactions::init("t", 60_000), 4).await.unwrap()).filter(|it| it.error_code == 0);
            let first = cluster.wait_for("the producer ID", &mut init).await;
            let producer = Transactor { id: "t".to_owned(), producer_id: first.producer_id, epoch: first.producer_epoch };
            coordinator.call(&producer.add_partition(("orders", 0)), 3).await.unwrap();
            cluster.kill(4).await;
            assert_eq!(coordinator.call(&producer.end(true), 3).await.unwrap().error_code, 0);
            if is_written {
                door::delete_topic(&mut client, "orders").await;
            }
            pause(Duration::from_secs(15)).await;
            assert_eq!(coordinator.call(&transactions::init("t", 60_000), 4).await.unwrap().error_code, 0, "{is_written}");
            assert_eq!(held(&mut client).await.len(), usize::from(!is_written));
        });
    }
}
