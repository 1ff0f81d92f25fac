//! What an operator can ask a running cluster: who its clients are, why a group rebalanced, and which broker delays writes.

use std::time::Duration;

use milena_admin::clients::BrokerClients;
use milena_admin::extension::{Request, Response};
use milena_admin::health::{ClusterView, Finding, Status, assess};
use milena_admin::rebalances::Rebalance;
use milena_config::dynamic::{LEAVE_ISR, MAINTENANCE};
use milena_engine::types::BrokerId;
use milena_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest};
use milena_protocol::messages::join_group_request::JoinGroupRequest;
use milena_protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use milena_protocol::messages::metadata_request::MetadataRequest;
use milena_testkit::{Client, TestCluster, batches, requests, simulate};

use crate::undelete::ask;
use crate::{door, groups};

const TOPIC: &str = "orders";

pub(crate) async fn clients(client: &mut Client, topic: Option<&str>) -> Result<BrokerClients, i16> {
    match ask(client, &Request::ListClients { topic: topic.map(str::to_owned) }).await {
        Some(Response::Clients(table)) => Ok(table),
        Some(Response::Refused { code, .. }) => Err(code),
        other => panic!("{other:?}"),
    }
}

async fn rebalances(client: &mut Client) -> Vec<Rebalance> {
    let Some(Response::Rebalances(listed)) = ask(client, &Request::ListRebalances { group: "g".to_owned() }).await else {
        panic!("no list")
    };
    listed
}

/// Each as `cause client_id reason`, the latest first.
async fn causes(client: &mut Client) -> Vec<String> {
    let line = |it: Rebalance| format!("{} {} {}", it.cause, it.client_id.unwrap_or_default(), it.reason.unwrap_or_default());
    rebalances(client).await.into_iter().map(|it| line(it).trim().to_owned()).collect()
}

/// A cluster of three whose broker 1 leads the only partition of [`TOPIC`].
async fn three_nodes() -> TestCluster {
    let nodes = TestCluster::builder().combined(3).disk_latency(Duration::ZERO..=Duration::ZERO);
    let cluster = nodes.options(&[("min.insync.replicas", "2")]).start().await;
    let mut create = requests::create_topic(TOPIC, -1, &[("retention.ms", "-1")]);
    create.topics[0].replication_factor = -1;
    create.topics[0].assignments = crate::authorization::one! { broker_ids: vec![1, 2, 3] };
    assert_eq!(cluster.client(1).await.call(&create, 7).await.unwrap().topics[0].error_code, 0);
    cluster.wait_for_isr(TOPIC, 0, &[1, 2, 3]).await;
    cluster
}

pub(crate) async fn coordinator() -> TestCluster {
    let options = [("offsets.topic.num.partitions", "1"), ("group.initial.rebalance.delay.ms", "0")];
    let cluster = TestCluster::builder().combined(1).options(&options).start().await;
    let find = FindCoordinatorRequest { coordinator_keys: vec!["g".to_owned()], ..Default::default() };
    let mut client = cluster.client(1).await;
    door::create(&mut client, TOPIC, 1, &[]).await;
    cluster
        .wait_for("the coordinator", async || (client.call_newest(&find).await.unwrap().coordinators[0].error_code == 0).then_some(()))
        .await;
    cluster
}

/// Writes five times a second at most, and returns the latency of the last write.
async fn write_for(cluster: &TestCluster, seconds: u64) -> Duration {
    let clock = &cluster.os().clock;
    let end = clock.monotonic() + Duration::from_secs(seconds);
    let mut client = cluster.client(1).await;
    let mut latency = Duration::ZERO;
    while clock.monotonic() < end {
        let began = clock.monotonic();
        door::produce(&mut client, TOPIC, batches::of_values(0, &[b"x"])).await;
        latency = clock.monotonic() - began;
        clock.sleep(Duration::from_millis(200)).await;
    }
    latency
}

/// As `milena cluster status` sees the cluster.
pub(crate) async fn view(cluster: &TestCluster) -> ClusterView {
    let mut view = ClusterView::default();
    view.merge(cluster.health(1, true).await.unwrap().cluster.unwrap());
    for id in cluster.broker_ids() {
        view.node(id).set_report(cluster.health(id, false).await.unwrap().node);
    }
    view
}

async fn delay_findings(cluster: &TestCluster) -> Vec<Finding> {
    assess(&view(cluster).await).findings.into_iter().filter(|finding| finding.code == "broker_delays_writes").collect()
}

/// The simulated disk delays a job before it begins, so the node does not see its own writes as slow. The tests of the health rules cover that.
fn slow_down(cluster: &TestCluster, id: i32, millis: u64) {
    cluster.disk(id).set_latency(Duration::from_millis(millis * 9 / 10)..=Duration::from_millis(millis));
}

/// `None` deletes an option of broker 3.
async fn alter(cluster: &TestCluster, changes: &[(&str, Option<&str>)]) {
    let config = |(name, value): &(&str, Option<&str>)| AlterableConfig {
        name: (*name).to_owned(),
        config_operation: i8::from(value.is_none()),
        value: value.map(str::to_owned),
        ..Default::default()
    };
    let configs = changes.iter().map(config).collect();
    let resources = vec![AlterConfigsResource { resource_type: 4, resource_name: "3".to_owned(), configs, ..Default::default() }];
    let response = cluster.client(3).await.call_newest(&IncrementalAlterConfigsRequest { resources, ..Default::default() }).await.unwrap();
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

#[test]
fn a_topic_lists_its_writer_and_its_reader_without_a_group_but_no_follower() {
    simulate(1, async {
        let cluster = three_nodes().await;
        let mut writer = cluster.client(1).await.with_client_id("writer");
        door::produce(&mut writer, TOPIC, batches::of_values(0, &[&[0; 1000]])).await;
        drop(writer);
        cluster.os().clock.sleep(Duration::from_secs(60)).await;
        let mut reader = cluster.client(1).await.with_client_id("reader");
        reader.call(&requests::fetch(TOPIC, 0, 1 << 20), 12).await.unwrap();
        let mut flood = cluster.client(1).await.with_client_id("flood");
        for _ in 0..50 {
            flood.call(&MetadataRequest::default(), 9).await.unwrap();
        }

        let mut operator = cluster.client(1).await;
        let of_topic = clients(&mut operator, Some(TOPIC)).await.unwrap().clients;
        let [reader, writer] = &of_topic[..] else { panic!("{of_topic:?}") };
        assert_eq!((&*reader.client_id, reader.connections, reader.written.len()), ("reader", 1, 0));
        assert_eq!((&*writer.client_id, writer.connections, writer.read.len()), ("writer", 0, 0));
        assert!(reader.fetched_bytes > 1000 && writer.produced_bytes > 1000 && writer.produced_bytes_per_second == 0.0, "{of_topic:?}");
        assert!((59_000..=62_000).contains(&(reader.read[TOPIC] - writer.written[TOPIC])), "{of_topic:?}");

        let all = clients(&mut operator, None).await.unwrap().clients;
        let busiest = all.iter().max_by_key(|client| client.requests).unwrap();
        assert_eq!((&*busiest.client_id, &*busiest.main_request, &*busiest.user, busiest.requests), ("flood", "Metadata", "ANONYMOUS", 50));
        assert_eq!(clients(&mut operator, Some("absent")).await, Err(3));

        door::create(&mut cluster.client(1).await.with_client_id("creator"), "other", 1, &[]).await;
        let all = clients(&mut cluster.client(1).await.with_client_id("tool"), None).await.unwrap().clients;
        let mostly = |id: &str| all.iter().find(|client| client.client_id == id).unwrap().main_request.as_str();
        assert_eq!(["creator", "tool"].map(mostly), ["CreateTopics", "MilenaAdmin"]);
    });
}

#[test]
fn a_classic_rebalance_names_its_member_and_the_clients_reason() {
    simulate(1, async {
        let cluster = coordinator().await;
        let mut operator = cluster.client(1).await;
        let join = async |client_id: &str| {
            let mut member = cluster.client(1).await.with_client_id(client_id);
            let id = member.call_newest(&groups::joining("")).await.unwrap().member_id;
            let request = JoinGroupRequest { reason: Some("starting".to_owned()), ..groups::joining(&id) };
            let joined = member.call_newest(&request).await.unwrap();
            groups::sync(&mut member, &id, joined.generation_id, &[]).await;
            (member, id)
        };
        let (mut slow, member_id) = join("slow").await;
        let members = vec![MemberIdentity { member_id: member_id.clone(), reason: Some("poll timeout".to_owned()), ..Default::default() }];
        slow.call_newest(&LeaveGroupRequest { group_id: "g".to_owned(), members, ..Default::default() }).await.unwrap();
        assert_eq!(rebalances(&mut operator).await[0].member_id, Some(member_id));
        join("crashing").await;
        // The next member's join waits for the crashed one, whose session ends during that rebalance.
        join("steady").await;
        let expected = [
            "session_over crashing",
            "member_joined steady starting",
            "member_joined crashing starting",
            "member_left slow poll timeout",
            "member_joined slow starting",
        ];
        assert_eq!(causes(&mut operator).await, expected);
        assert_eq!(rebalances(&mut operator).await[0].host, Some(milena_testkit::cluster::CLIENT_IP.to_string()));
    });
}

#[test]
fn a_rebalance_of_a_consumer_group_names_its_member() {
    simulate(1, async {
        let cluster = coordinator().await;
        let heartbeat = async |member: &str, member_epoch: i32| {
            let request = ConsumerGroupHeartbeatRequest {
                group_id: "g".to_owned(),
                member_id: format!("id-of-{member}"),
                member_epoch,
                rebalance_timeout_ms: 10_000,
                subscribed_topic_names: Some(vec![TOPIC.to_owned()]),
                topic_partitions: Some(vec![]),
                ..Default::default()
            };
            assert_eq!(cluster.client(1).await.with_client_id(member).call_newest(&request).await.unwrap().error_code, 0);
        };
        heartbeat("crashing", 0).await;
        heartbeat("leaving", 0).await;
        heartbeat("leaving", -1).await;
        cluster.os().clock.sleep(Duration::from_secs(50)).await;
        let expected = ["session_over crashing", "member_left leaving", "member_joined leaving", "member_joined crashing"];
        assert_eq!(causes(&mut cluster.client(1).await).await, expected);
    });
}

#[test]
fn a_slow_disk_is_named_and_leaving_the_isr_ends_the_delay() {
    simulate(1, async {
        let cluster = three_nodes().await;
        let healthy = write_for(&cluster, 3).await;
        slow_down(&cluster, 3, 300);
        assert!(write_for(&cluster, 45).await > Duration::from_millis(250));
        let findings = delay_findings(&cluster).await;
        assert!(findings.len() == 1 && findings[0].node == Some(3), "{findings:?}");
        assert_eq!(assess(&view(&cluster).await).status, Status::Healthy);

        alter(&cluster, &[(MAINTENANCE, Some("true"))]).await;
        assert!(write_for(&cluster, 10).await > Duration::from_millis(250), "plain maintenance keeps the copy");
        alter(&cluster, &[(LEAVE_ISR, Some("true"))]).await;
        assert!(write_for(&cluster, 15).await <= 2 * healthy + Duration::from_millis(10));
        write_for(&cluster, 15).await;
        assert_eq!(delay_findings(&cluster).await, []);

        // As `kafka-configs` ends a maintenance.
        alter(&cluster, &[(MAINTENANCE, None)]).await;
        cluster.wait_for_isr(TOPIC, 0, &[1, 2, 3]).await;
        assert_eq!(cluster.inspect(1, |server| server.broker().node.image().is_leaving_isr(BrokerId(3))), Some(false));
    });
}

#[test]
fn a_slow_link_is_told_from_a_slow_disk() {
    simulate(2, async {
        let cluster = three_nodes().await;
        let delay = Duration::from_millis(100);
        cluster.network().set_link_delay(cluster.address(1).ip(), cluster.address(3).ip(), delay..=delay);
        write_for(&cluster, 45).await;
        let findings = delay_findings(&cluster).await;
        assert!(findings.len() == 1 && findings[0].node == Some(3) && findings[0].message.contains("disk is not slow"), "{findings:?}");
    });
}

#[test]
fn no_broker_is_named_when_all_are_slow_or_a_follower_restarts() {
    simulate(3, async {
        let mut cluster = three_nodes().await;
        for id in [2, 3] {
            cluster.stop(id).await;
            write_for(&cluster, 10).await;
            cluster.restart(id).await;
            write_for(&cluster, 10).await;
            assert_eq!(delay_findings(&cluster).await, []);
        }
        (1..=3).for_each(|id| slow_down(&cluster, id, 300));
        for _ in 0..6 {
            assert!(write_for(&cluster, 10).await > Duration::from_millis(250));
            assert_eq!(delay_findings(&cluster).await, []);
        }
    });
}
