//! The log names both processes that share a `group.instance.id` or a `transactional.id`.

use std::time::Duration;

use milena_protocol::ErrorCode;
use milena_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use milena_protocol::messages::heartbeat_request::HeartbeatRequest;
use milena_protocol::messages::join_group_request::JoinGroupRequest;
use milena_testkit::cluster::CLIENT_IP;
use milena_testkit::logs::Capture;
use milena_testkit::transactions::{self, Transactor};
use milena_testkit::{Client, TestCluster, simulate};

use crate::change_log::assert_logged;
use crate::on_call::coordinator;
use crate::{groups, pause};

const ORDERS: (&str, i32) = ("orders", 0);

fn both(fenced: &str, owner: &str) -> [String; 2] {
    [format!(r#" address={CLIENT_IP} client_id="{fenced}""#), format!(r#"owner_address={CLIENT_IP} owner_client_id="{owner}""#)]
}

#[test]
fn a_fenced_classic_member_is_logged_with_its_successor() {
    let log = Capture::start();
    simulate(1, async {
        let cluster = coordinator().await;
        let group_instance_id = Some("pod-0".to_owned());
        let join = async |client_id: &str| {
            let mut client = cluster.client(1).await.with_client_id(client_id);
            let request = JoinGroupRequest { group_instance_id: group_instance_id.clone(), ..groups::joining("") };
            let joined = client.call_newest(&request).await.unwrap();
            groups::sync(&mut client, &joined.member_id, joined.generation_id, &[]).await;
            (client, joined)
        };
        let (mut old, joined) = join("old").await;
        join("new").await;
        assert_eq!(log.take("static_member_fenced"), [""; 0], "a static member that restarts is healthy");
        let (member_id, generation_id) = (joined.member_id, joined.generation_id);
        let heartbeat = HeartbeatRequest { group_id: "g".to_owned(), member_id, generation_id, group_instance_id, ..Default::default() };
        for _ in 0..3 {
            assert_eq!(old.call_newest(&heartbeat).await.unwrap().error_code, ErrorCode::FencedInstanceId.code());
        }
        let [fenced, owner] = both("old", "new");
        assert_logged(&log, "static_member_fenced", &[r#"group="g" instance="pod-0""#, &fenced, &owner]);
    });
}

#[test]
fn a_consumer_whose_instance_id_is_in_use_is_logged_with_its_owner() {
    let log = Capture::start();
    simulate(1, async {
        let cluster = coordinator().await;
        for (member, error) in [("first", ErrorCode::None), ("second", ErrorCode::UnreleasedInstanceId)] {
            let request = ConsumerGroupHeartbeatRequest {
                group_id: "g".to_owned(),
                member_id: format!("id-of-{member}"),
                instance_id: Some("pod-0".to_owned()),
                rebalance_timeout_ms: 10_000,
                subscribed_topic_names: Some(vec!["orders".to_owned()]),
                topic_partitions: Some(vec![]),
                ..Default::default()
            };
            assert_eq!(cluster.client(1).await.with_client_id(member).call_newest(&request).await.unwrap().error_code, error.code());
        }
        let [fenced, owner] = both("second", "first");
        assert_logged(&log, "static_member_fenced", &["UNRELEASED_INSTANCE_ID", &fenced, &owner]);
    });
}

/// A producer of the ID `payments` with an open transaction.
async fn begin(cluster: &TestCluster, client_id: &str, timeout_ms: i32) -> (Client, Transactor) {
    let mut client = cluster.client(1).await.with_client_id(client_id);
    let init = async || {
        client.call(&transactions::find_coordinator("payments"), 4).await.unwrap();
        Some(client.call(&transactions::init("payments", timeout_ms), 5).await.unwrap()).filter(|it| it.error_code == 0)
    };
    let response = cluster.wait_for("a producer ID", init).await;
    let producer = Transactor { id: "payments".to_owned(), producer_id: response.producer_id, epoch: response.producer_epoch };
    client.call(&producer.add_partition(ORDERS), 3).await.unwrap();
    assert_eq!(client.call(&producer.produce(ORDERS, 0, 0, b"x"), 11).await.unwrap().responses[0].partition_responses[0].error_code, 0);
    (client, producer)
}

#[test]
fn a_fenced_producer_is_logged_with_its_successor_but_a_timeout_has_none() {
    let log = Capture::start();
    simulate(1, async {
        let cluster = coordinator().await;
        let (_, old) = begin(&cluster, "old", 60_000).await;
        let (mut client, new) = begin(&cluster, "new", 1000).await;
        assert_logged(&log, "payments", &["transaction_taken_over", &both("old", "new")[1]]);
        // It takes nothing over.
        let invalid = cluster.client(1).await.call(&transactions::init("payments", 0), 5).await.unwrap();
        assert_eq!((invalid.error_code, log.take("payments").len()), (ErrorCode::InvalidTransactionTimeout.code(), 0));
        for request in ["produce", "add-partition", "add-offsets", "end"] {
            let mut client = cluster.client(1).await.with_client_id(request);
            for _ in 0..2 {
                match request {
                    "produce" => drop(client.call(&old.produce(ORDERS, 1, 0, b"x"), 11).await.unwrap()),
                    "add-partition" => drop(client.call(&old.add_partition(ORDERS), 3).await.unwrap()),
                    "add-offsets" => drop(client.call(&old.add_offsets("g"), 3).await.unwrap()),
                    _ => drop(client.call(&old.end(true), 4).await.unwrap()),
                }
            }
            let [fenced, owner] = both(request, "new");
            assert_logged(&log, "producer_fenced", &[r#"transactional_id="payments""#, &fenced, &owner]);
        }
        pause(Duration::from_secs(15)).await;
        assert_eq!(client.call(&new.end(true), 4).await.unwrap().error_code, ErrorCode::ProducerFenced.code());
        assert!(!assert_logged(&log, "producer_fenced", &[r#"client_id="new""#]).contains("owner_"));
    });
}
