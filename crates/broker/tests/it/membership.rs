//! Brokers join and leave a cluster, and any of them takes admin requests. The clusters run in virtual time.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_engine::metadata::{ConfigResource, DirectoryId, Partition};
use milena_engine::types::BrokerId;
use milena_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use milena_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use milena_protocol::messages::broker_registration_request::{BrokerRegistrationRequest, Listener};
use milena_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use milena_protocol::messages::envelope_request::EnvelopeRequest;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest};
use milena_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use milena_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use milena_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use milena_protocol::messages::unregister_broker_request::UnregisterBrokerRequest;
use milena_protocol::{ErrorCode, Uuid};
use milena_testkit::cluster::{CLUSTER_ID, Status};
use milena_testkit::{Client, TestCluster, batches, requests, simulate};
use tokio::time::Instant;

const SESSION_TIMEOUT: Duration = Duration::from_secs(9);

/// Controller 1 and brokers 2 to 4, with topic `t` on all three.
async fn with_separate_controller() -> (TestCluster, i32) {
    let cluster = TestCluster::builder().controllers(1).brokers(3).start().await;
    cluster.create_topic("t", 1, 3, &[]).await;
    let leader = cluster.wait_for_leader("t", 0).await;
    (cluster, leader)
}

async fn controller_client(cluster: &TestCluster, id: i32) -> Client {
    Client::connect(&cluster.os().net, cluster.controller_address(id)).await.unwrap()
}

async fn active_controller(cluster: &TestCluster, asked: i32) -> i32 {
    let request = DescribeClusterRequest { endpoint_type: 2, ..Default::default() };
    controller_client(cluster, asked).await.call(&request, 1).await.unwrap().controller_id
}

async fn produce(cluster: &TestCluster) {
    let mut request = requests::produce("t", batches::of_values(0, &[b"value"]));
    request.acks = -1;
    let response = cluster.client(cluster.wait_for_leader("t", 0).await).await.call(&request, 9).await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

async fn wait_for_records(cluster: &TestCluster, count: i64) {
    let has_them = async || {
        let mut client = cluster.client(cluster.wait_for_leader("t", 0).await).await;
        let fetched = client.call(&requests::fetch("t", 0, 1024), 12).await.ok()?;
        (fetched.responses[0].partitions[0].high_watermark == count).then_some(())
    };
    cluster.wait_for("the acknowledged records", has_them).await;
}

#[test]
fn a_killed_leader_is_replaced_and_rejoins_without_waiting_for_its_session() {
    simulate(1, async {
        let (mut cluster, leader) = with_separate_controller().await;
        let killed_at = Instant::now();
        cluster.kill(leader).await;
        assert_ne!(cluster.wait_for_leader("t", 0).await, leader);
        cluster.restart(leader).await;
        cluster.wait_for_isr("t", 0, &[2, 3, 4]).await;
        assert!(killed_at.elapsed() < SESSION_TIMEOUT / 3, "{:?}", killed_at.elapsed());
    });
}

#[test]
fn a_new_controller_fences_its_dead_predecessor_at_once() {
    simulate(2, async {
        let mut cluster = TestCluster::start(3).await;
        let (active, killed_at) = (active_controller(&cluster, 1).await, Instant::now());
        cluster.kill(active).await;
        let others: Vec<i32> = (1..=3).filter(|id| *id != active).collect();
        let created = cluster.client(others[0]).await.call(&requests::create_topic("t", 1, &[]), 7).await.unwrap();
        assert_eq!(created.topics[0].error_code, 0, "the request waits for the election");
        cluster.wait_for_brokers(&others).await;
        assert!(killed_at.elapsed() < SESSION_TIMEOUT / 2, "{:?}", killed_at.elapsed());
    });
}

#[test]
fn a_paused_broker_is_fenced_by_its_session_and_unfenced_when_it_resumes() {
    simulate(3, async {
        // Without a partition, no follower reports the broker.
        let (cluster, paused) = (TestCluster::builder().controllers(1).brokers(3).start().await, 2);
        let is_live = || cluster.inspect(1, |server| server.broker().node.image().is_live(BrokerId(paused))).unwrap();
        cluster.pause(paused);
        cluster.os().clock.sleep(SESSION_TIMEOUT / 2).await;
        assert!(is_live());
        cluster.os().clock.sleep(SESSION_TIMEOUT).await;
        assert!(!is_live());
        cluster.resume(paused);
        cluster.wait_for_brokers(&[2, 3, 4]).await;
    });
}

#[test]
fn an_unregistered_broker_stops_and_says_why() {
    simulate(4, async {
        let (cluster, _) = with_separate_controller().await;
        cluster.pause(4);
        cluster.os().clock.sleep(2 * SESSION_TIMEOUT).await;
        let request = UnregisterBrokerRequest { broker_id: 4, ..Default::default() };
        assert_eq!(cluster.client(2).await.call(&request, 0).await.unwrap().error_code, 0);
        cluster.resume(4);
        let failure = async || if let Status::Failed(why) = cluster.status(4) { Some(why) } else { None };
        let why = cluster.wait_for("broker 4 to stop", failure).await;
        assert!(why.contains("was unregistered"), "{why}");
    });
}

#[test]
fn a_stopping_broker_hands_over_its_leaderships_and_does_not_wait_for_a_missing_quorum() {
    simulate(5, async {
        let (mut cluster, leader) = with_separate_controller().await;
        cluster.stop(leader).await;
        let image = cluster.inspect(1, |server| server.broker().node.image()).unwrap();
        assert!(image.broker(BrokerId(leader)).unwrap().in_controlled_shutdown);
        let next = cluster.wait_for_leader("t", 0).await;
        cluster.kill(1).await;
        let began = Instant::now();
        cluster.stop(next).await;
        assert!(began.elapsed() < SESSION_TIMEOUT, "{:?}", began.elapsed());
    });
}

#[test]
fn every_broker_takes_admin_requests_and_shows_their_effect_at_once() {
    simulate(6, async {
        let (cluster, _) = with_separate_controller().await;
        let mut producer_ids = BTreeSet::new();
        for id in 2..=4 {
            let (mut client, name) = (cluster.client(id).await, format!("via-{id}"));
            assert_eq!(client.call(&requests::create_topic(&name, 1, &[]), 7).await.unwrap().topics[0].error_code, 0);
            let image = || cluster.inspect(id, |server| server.broker().node.image()).unwrap();
            assert!(image().topic(&name).is_some());

            let resource = |resource_type, resource_name: &str, name: &str, value: &str| AlterConfigsResource {
                resource_type,
                resource_name: resource_name.to_owned(),
                configs: vec![AlterableConfig { name: name.to_owned(), value: Some(value.to_owned()), ..Default::default() }],
                ..Default::default()
            };
            let resources = vec![
                resource(2, "unknown", "retention.ms", "1"),
                resource(4, &id.to_string(), "cordoned.log.dirs", "/not-a-log-directory"),
                resource(2, &name, "retention.ms", "1000"),
            ];
            let altered = client.call(&IncrementalAlterConfigsRequest { resources, ..Default::default() }, 1).await.unwrap();
            let codes: Vec<i16> = altered.responses.iter().map(|response| response.error_code).collect();
            assert_eq!(codes, [ErrorCode::UnknownTopicOrPartition.code(), ErrorCode::InvalidRequest.code(), 0]);
            assert_eq!(image().configs(&ConfigResource::topic(&name)).unwrap()["retention.ms"], "1000");

            let init = InitProducerIdRequest { transactional_id: None, ..Default::default() };
            let producer = client.call(&init, 4).await.unwrap();
            assert!(producer.error_code == 0 && producer_ids.insert(producer.producer_id));
            let found = client.call(&FindCoordinatorRequest { key: "group".to_owned(), ..Default::default() }, 3).await.unwrap();
            assert_eq!((found.error_code, found.host), (0, cluster.address(found.node_id).ip().to_string()));
        }
    });
}

#[test]
fn an_admin_request_times_out_without_a_controller() {
    simulate(7, async {
        let (mut cluster, _) = with_separate_controller().await;
        cluster.kill(1).await;
        let mut request = requests::create_topic("u", 1, &[]);
        request.timeout_ms = 2000;
        let began = Instant::now();
        let response = cluster.client(2).await.call(&request, 7).await.unwrap();
        assert_eq!(response.topics[0].error_code, ErrorCode::RequestTimedOut.code());
        assert!(began.elapsed() < Duration::from_secs(3), "{:?}", began.elapsed());
    });
}

#[test]
fn the_controller_refuses_strangers_duplicates_and_malformed_envelopes() {
    simulate(8, async {
        let (cluster, _) = with_separate_controller().await;
        let mut client = controller_client(&cluster, 1).await;
        for (broker_id, cluster_id, host, expected) in [
            (9, "another", "host", ErrorCode::InconsistentClusterId),
            (2, CLUSTER_ID, "host", ErrorCode::DuplicateBrokerRegistration),
            (1, CLUSTER_ID, "host", ErrorCode::DuplicateBrokerRegistration),
            (9, CLUSTER_ID, "", ErrorCode::InvalidRegistration),
        ] {
            let listeners = vec![Listener { name: "PLAINTEXT".to_owned(), host: host.to_owned(), port: 1, ..Default::default() }];
            let (cluster_id, incarnation_id) = (cluster_id.to_owned(), Uuid([1; 16]));
            let request = BrokerRegistrationRequest { broker_id, cluster_id, incarnation_id, listeners, ..Default::default() };
            assert_eq!(client.call(&request, 4).await.unwrap().error_code, expected.code(), "{expected:?}");
        }
        let stale = BrokerHeartbeatRequest { broker_id: 2, broker_epoch: 0, want_shut_down: true, ..Default::default() };
        assert_eq!(client.call(&stale, 1).await.unwrap().error_code, ErrorCode::StaleBrokerEpoch.code());
        let too_many = vec![Uuid([1; 16]); 1025];
        let oversized = BrokerHeartbeatRequest { offline_log_dirs: too_many.clone(), ..stale.clone() };
        assert_eq!(client.call(&oversized, 1).await.unwrap().error_code, ErrorCode::InvalidRequest.code());
        let oversized =
            BrokerRegistrationRequest { broker_id: 1, cluster_id: CLUSTER_ID.to_owned(), log_dirs: too_many, ..Default::default() };
        assert_eq!(client.call(&oversized, 4).await.unwrap().error_code, ErrorCode::InvalidRegistration.code());
        let anonymous = b"\0\0\x05User\x0aANONYMOUS\0\0";
        for (principal, data, expected) in [
            (&b"\0"[..], &b"\0\x13\0\x07"[..], ErrorCode::PrincipalDeserializationFailure),
            (anonymous, b"", ErrorCode::InvalidRequest),
            (anonymous, b"\0\x3a\0\0\0\0\0\0\0\0\0", ErrorCode::InvalidRequest),
            (anonymous, b"\0\x13\0\x63", ErrorCode::UnsupportedVersion),
            (anonymous, b"\0\x13\0\x07\0\0\0\0\0\0\0\x7f", ErrorCode::InvalidRequest),
        ] {
            let request = EnvelopeRequest {
                request_data: Bytes::from_static(data),
                request_principal: Some(Bytes::from_static(principal)),
                client_host_address: Bytes::from_static(&[192, 0, 2, 200]),
                ..Default::default()
            };
            assert_eq!(client.call(&request, 0).await.unwrap().error_code, expected.code(), "{data:?}");
        }
        assert!(cluster.client(2).await.call(&stale, 1).await.is_err(), "a broker listener does not serve it");
        cluster.wait_for_brokers(&[2, 3, 4]).await;
    });
}

#[test]
fn after_a_power_failure_two_of_three_nodes_recover_every_acknowledged_record() {
    simulate(9, async {
        let mut cluster = TestCluster::start(3).await;
        cluster.create_topic("t", 1, 3, &[]).await;
        produce(&cluster).await;
        let leader = cluster.wait_for_leader("t", 0).await;
        cluster.power_off(&[1, 2, 3]).await;
        cluster.restart_all(&(1..=3).filter(|id| *id != leader).collect::<Vec<_>>()).await;
        wait_for_records(&cluster, 1).await;
    });
}

#[test]
fn the_last_leader_is_not_elected_with_an_empty_disk() {
    simulate(10, async {
        let (mut cluster, leader) = with_separate_controller().await;
        produce(&cluster).await;
        let followers: Vec<i32> = (2..=4).filter(|id| *id != leader).collect();
        cluster.kill_all(&followers).await;
        cluster.wait_for_isr("t", 0, &[leader]).await;
        cluster.kill(leader).await;
        cluster.wipe(leader);
        cluster.restart(leader).await;
        cluster.os().clock.sleep(3 * SESSION_TIMEOUT).await;
        assert_eq!(cluster.metadata(leader, &["t"]).await.unwrap().topics[0].partitions[0].leader_id, -1);
        cluster.restart_all(&followers).await;
        wait_for_records(&cluster, 1).await;
        cluster.wait_for_isr("t", 0, &[2, 3, 4]).await;
    });
}

#[test]
fn a_reassignment_moves_a_partition_to_a_new_broker() {
    simulate(11, async {
        let (mut cluster, leader) = with_separate_controller().await;
        produce(&cluster).await;
        let added = cluster.add_broker(&[]).await;
        let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(vec![added]), ..Default::default() }];
        let topics = vec![ReassignableTopic { name: "t".to_owned(), partitions, ..Default::default() }];
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        assert_eq!(cluster.client(leader).await.call(&request, 1).await.unwrap().responses[0].partitions[0].error_code, 0);
        cluster.wait_for_isr("t", 0, &[added]).await;
        wait_for_records(&cluster, 1).await;
    });
}

#[test]
fn a_topic_created_on_first_use_has_the_defaults_of_the_broker_that_was_asked() {
    simulate(12, async {
        let defaults = [("num.partitions", "5"), ("default.replication.factor", "2")];
        let cluster = TestCluster::builder().controllers(1).brokers(2).node_options(2, &defaults).start().await;
        for (id, name, expected) in [(2, "by-the-broker", (5, 2)), (3, "by-the-controller", (1, 2))] {
            let topics = Some(vec![MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() }]);
            let request = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
            let mut client = cluster.client(id).await;
            client.call(&request, 12).await.unwrap();
            let partitions = client.call(&request, 12).await.unwrap().topics.remove(0).partitions;
            assert_eq!((partitions.len(), partitions[0].replica_nodes.len()), expected);
        }
    });
}

#[test]
fn a_standby_controller_sends_its_clients_to_the_active_one() {
    simulate(13, async {
        let cluster = TestCluster::start(3).await;
        let active = active_controller(&cluster, 1).await;
        for id in 1..=3 {
            let listed = controller_client(&cluster, id).await.call(&ListPartitionReassignmentsRequest::default(), 0).await.unwrap();
            assert_eq!(listed.error_code, if id == active { 0 } else { ErrorCode::NotController.code() });
        }
        cluster.os().clock.sleep(3 * SESSION_TIMEOUT).await;
        let offset = || cluster.inspect(active, |server| server.broker().node.image().offset());
        let before = offset();
        cluster.os().clock.sleep(3 * SESSION_TIMEOUT).await;
        assert_eq!(offset(), before, "an idle cluster fences no broker, including the active controller's");
    });
}

#[test]
fn a_failed_log_directory_moves_only_its_own_leaderships() {
    simulate(14, async {
        let cluster = TestCluster::builder().controllers(1).brokers(2).options(&[("log.dirs", "/data,/second")]).start().await;
        cluster.create_topic("t", 8, 2, &[]).await;
        let image = || cluster.inspect(1, |server| server.broker().node.image()).unwrap();
        let is_placed = |partition: &Arc<Partition>| !partition.directories.contains(&DirectoryId::UNASSIGNED);
        cluster.wait_for("directories", async || image().topic("t")?.partitions.values().all(is_placed).then_some(())).await;
        cluster.disk(2).break_below(Path::new("/second"));
        // The broker notices when it writes there.
        cluster.create_topic("u", 2, 2, &[]).await;
        cluster.wait_for("the report", async || (image().broker(BrokerId(2))?.directories.len() == 1).then_some(())).await;
        let image = image();
        let partitions: Vec<_> = image.topic("t").unwrap().partitions.values().collect();
        assert_eq!(partitions.iter().filter(|partition| partition.isr == [BrokerId(3)]).count(), 4);
        assert!(image.is_live(BrokerId(2)) && partitions.iter().all(|partition| partition.leader.is_some()));
    });
}
