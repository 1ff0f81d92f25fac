//! Forwarded requests, requests between nodes, and restarts.

use std::time::Duration;

use milena_protocol::ErrorCode::{ClusterAuthorizationFailed, TopicAuthorizationFailed};
use milena_protocol::enums::AclOperation::{Create, Describe, Write};
use milena_protocol::enums::AclResourceType::{Group, Topic};
use milena_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use milena_protocol::messages::describe_configs_request::DescribeConfigsRequest;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_testkit::{Client, TestCluster, batches, requests, simulate};

use super::{AUTHORIZER, GROUP, OPEN_AT_FIRST, Secured, TOPIC, errors};
use crate::door;

/// Controller 1 and brokers 2 and 3.
async fn with_separate_controller() -> Secured {
    let options = [AUTHORIZER, OPEN_AT_FIRST, ("offsets.topic.replication.factor", "2"), ("offsets.topic.num.partitions", "1")];
    Secured::lock(TestCluster::builder().controllers(1).brokers(2).options(&options).start().await).await
}

#[test]
fn the_controller_checks_a_forwarded_request_as_its_client() {
    simulate(1, async {
        let mut secured = with_separate_controller().await;
        secured.allow(Create, Topic, "own-~").await;
        // Broker 3 checks nothing itself.
        secured.cluster.stop(3).await;
        secured.cluster.set_options(3, &[("super.users", "User:ANONYMOUS")]);
        secured.cluster.restart(3).await;
        let mut user = secured.user_at(secured.cluster.address(3)).await;
        assert_eq!(errors(&user.call(&requests::create_topic("other", 1, &[]), 7).await.unwrap()), [TopicAuthorizationFailed]);
        door::create(&mut user, "own-1", 1, &[]).await;
    });
}

#[test]
fn the_offsets_topic_is_created_for_a_client_that_may_not_create_topics() {
    simulate(2, async {
        let mut secured = with_separate_controller().await;
        let (mut user, find) = (secured.user().await, FindCoordinatorRequest { key: GROUP.to_owned(), ..Default::default() });
        user.call(&find, 3).await.unwrap();
        assert_eq!(secured.cluster.inspect(1, |server| server.broker().node.image().topics_with_held().count()), Some(0));
        secured.allow(Describe, Group, GROUP).await;
        assert_eq!(errors(&user.call(&find, 3).await.unwrap()), []);
    });
}

#[test]
fn acls_apply_on_every_broker_and_after_a_power_failure() {
    simulate(3, async {
        let mut secured = with_separate_controller().await;
        secured.cluster.create_topic(TOPIC, 1, 2, &[("min.insync.replicas", "2")]).await;
        secured.allow(Write, Topic, TOPIC).await;
        secured.cluster.power_off(&[1, 2, 3]).await;
        secured.cluster.restart_all(&[1, 2, 3]).await;
        secured.cluster.wait_for_isr(TOPIC, 0, &[2, 3]).await;
        let mut user = secured.user_at(secured.cluster.address(secured.cluster.wait_for_leader(TOPIC, 0).await)).await;
        door::produce(&mut user, TOPIC, batches::of_values(0, &[b"replicated"])).await;
        for broker in [2, 3] {
            let fetched = secured.user_at(secured.cluster.address(broker)).await.call(&requests::fetch(TOPIC, 0, 1000), 12).await;
            assert_eq!(errors(&fetched.unwrap()), [TopicAuthorizationFailed]);
        }
    });
}

#[test]
fn a_node_without_cluster_action_gets_no_metadata() {
    simulate(4, async {
        let mut secured = with_separate_controller().await;
        let unknown = secured.cluster.add_node(secured.cluster.roles(2), &[]);
        secured.cluster.begin_start(unknown);
        crate::pause(Duration::from_secs(5)).await;
        let seen = secured.cluster.inspect(1, |server| {
            (server.broker().node.image().brokers().count(), server.broker().node.metrics.authorization_denials.get() > 0)
        });
        assert_eq!(seen, Some((2, true)));
        let mut user = secured.user_at(secured.cluster.controller_address(1)).await;
        let describe = DescribeClusterRequest { endpoint_type: 2, ..Default::default() };
        assert_eq!(errors(&user.call(&describe, 1).await.unwrap()), [ClusterAuthorizationFailed]);
    });
}

#[test]
fn a_controller_allows_only_super_users_until_it_has_caught_up() {
    simulate(5, async {
        let options = [AUTHORIZER, OPEN_AT_FIRST, ("super.users", "User:ANONYMOUS")];
        let mut cluster = TestCluster::builder().controllers(3).options(&options).format();
        cluster.restart_all(&[1, 2, 3]).await;
        crate::pause(Duration::from_secs(5)).await;
        cluster.kill_all(&[1, 2, 3]).await;
        // Node 3 then refuses the other nodes too, and catches up by fetching from the leader.
        cluster.set_options(3, &[("super.users", "")]);
        cluster.restart(3).await;
        let mut client = Client::connect(&cluster.os().net, cluster.controller_address(3)).await.unwrap();
        let describe = DescribeConfigsRequest { resources: one! { resource_type: 4 }, ..Default::default() };
        assert_eq!(errors(&client.call(&describe, 4).await.unwrap()), [ClusterAuthorizationFailed]);
        cluster.restart_all(&[1, 2]).await;
        let is_served = async || errors(&client.call(&describe, 4).await.unwrap()).is_empty().then_some(());
        cluster.wait_for("node 3 to load the ACLs", is_served).await;
    });
}
