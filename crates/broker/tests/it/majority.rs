//! Which topics get `durability=majority`, and what a replica reports after its topic's durability has changed.
//! The simulator's majority world has the failures.

use std::time::Duration;

use milena_protocol::ErrorCode;
use milena_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use milena_testkit::{TestCluster, batches, requests, share, simulate};

const ALL: [i32; 3] = [1, 2, 3];

async fn durability(cluster: &TestCluster, topic: &str) -> String {
    let configuration_keys = Some(vec!["durability".to_owned()]);
    let resource = DescribeConfigsResource { resource_type: 2, resource_name: topic.to_owned(), configuration_keys, ..Default::default() };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    cluster.client(1).await.call(&request, 4).await.unwrap().results.remove(0).configs.remove(0).value.unwrap()
}

/// `None` deletes the override.
async fn change(cluster: &TestCluster, topic: &str, value: Option<&str>) -> i16 {
    let mut request = share::configure(topic, &[("durability", value.unwrap_or_default())]);
    request.resources[0].resource_type = 2;
    request.resources[0].configs[0].config_operation = i8::from(value.is_none());
    cluster.client(1).await.call(&request, 1).await.unwrap().responses[0].error_code
}

#[test]
fn the_default_applies_to_new_topics_only_and_outlasts_a_tool_that_removes_overrides() {
    simulate(1, async {
        let mut cluster = TestCluster::start(3).await;
        cluster.create_topic("old", 1, 3, &[]).await;
        cluster.kill_all(&ALL).await;
        ALL.into_iter().for_each(|id| cluster.set_options(id, &[("durability", "majority")]));
        cluster.restart_all(&ALL).await;
        cluster.wait_for_brokers(&ALL).await;
        cluster.create_topic("new", 1, 3, &[]).await;
        cluster.create_topic("chosen", 1, 3, &[("durability", "power-safe")]).await;
        assert_eq!(change(&cluster, "new", None).await, 0);
        assert_eq!(change(&cluster, "chosen", None).await, 0);
        assert_eq!(change(&cluster, "new", Some("power-safe")).await, ErrorCode::InvalidConfig.code());
        assert_eq!(change(&cluster, "old", Some("majority")).await, ErrorCode::InvalidConfig.code());
        for (topic, expected) in [("old", "power-safe"), ("new", "majority"), ("chosen", "power-safe")] {
            assert_eq!(durability(&cluster, topic).await, expected, "{topic}");
        }
    });
}

#[test]
fn a_log_that_ran_without_fsyncs_waits_for_every_holder_although_its_option_has_changed() {
    for (before, is_elected) in [("power-safe", true), ("page-cache", false)] {
        simulate(1, async {
            let mut cluster = TestCluster::builder().combined(3).options(&[("min.insync.replicas", "2")]).start().await;
            cluster.create_topic("t", 1, 3, &[("durability", before)]).await;
            let leader = cluster.wait_for_leader("t", 0).await;
            cluster.client(leader).await.call(&requests::produce("t", batches::of_values(0, &[b"kept"])), 9).await.unwrap();
            cluster.os().clock.sleep(Duration::from_secs(70)).await;
            assert_eq!(change(&cluster, "t", Some("power-safe")).await, 0);
            cluster.kill_all(&ALL).await;
            cluster.restart_all(&ALL[..2]).await;
            cluster.os().clock.sleep(Duration::from_secs(60)).await;
            let leader_id = cluster.metadata(1, &["t"]).await.unwrap().topics[0].partitions[0].leader_id;
            assert_eq!(leader_id >= 0, is_elected, "{before}");
            cluster.restart(3).await;
            cluster.wait_for_isr("t", 0, &ALL).await;
        });
    }
}
