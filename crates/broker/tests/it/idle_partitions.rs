//! Partitions that a follower's fetches leave out while nothing is written to them.

use std::time::Duration;

use milena_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use milena_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use milena_testkit::{TestCluster, batches, requests, simulate};

use crate::replication::{ALL, TOPIC, ends, produce, replicated};

const PARTITIONS: i32 = 30;

/// Returns the time until the acknowledgement.
async fn write(cluster: &TestCluster, topic: &str, partition: i32) -> Duration {
    write_to(cluster, cluster.wait_for_leader(topic, partition).await, topic, partition).await
}

async fn write_to(cluster: &TestCluster, leader: i32, topic: &str, partition: i32) -> Duration {
    let mut client = cluster.client(leader).await;
    let mut request = requests::produce(topic, batches::of_values(0, &[b"x"]));
    request.topic_data[0].partition_data[0].index = partition;
    let began = cluster.os().clock.monotonic();
    assert_eq!(client.call(&request, 12).await.unwrap().responses[0].partition_responses[0].error_code, 0);
    cluster.os().clock.monotonic() - began
}

/// Deleting a topic renumbers the other partitions of a session.
#[test]
fn a_write_wakes_its_partition_at_once() {
    simulate(1, async {
        let (cluster, _) = replicated(&[], &[]).await;
        cluster.create_topic("wide", PARTITIONS, 3, &[]).await;
        for round in 0..3 {
            if round == 2 {
                let request = DeleteTopicsRequest { topic_names: vec![TOPIC.to_owned()], timeout_ms: 10_000, ..Default::default() };
                assert_eq!(cluster.client(1).await.call(&request, 5).await.unwrap().responses[0].error_code, 0);
            }
            cluster.os().clock.sleep(Duration::from_secs(3)).await;
            for partition in 0..PARTITIONS {
                let took = write(&cluster, "wide", partition * 7 % PARTITIONS).await;
                assert!(took < Duration::from_millis(30), "round {round}, write {partition}: {took:?}");
            }
        }
    });
}

#[test]
fn a_new_log_start_reaches_idle_followers() {
    simulate(2, async {
        let (cluster, [leader, ..]) = replicated(&[], &[]).await;
        produce(&cluster, leader, -1, &[b"0", b"1"]).await;
        cluster.os().clock.sleep(Duration::from_secs(3)).await;
        let partitions = vec![DeleteRecordsPartition { offset: 1, ..Default::default() }];
        let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions, ..Default::default() }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 1000, ..Default::default() };
        let deleted = cluster.client(leader).await.call(&request, 2).await.unwrap().topics.remove(0).partitions.remove(0);
        assert_eq!((deleted.error_code, deleted.low_watermark), (0, 1));
        assert_eq!(ALL.map(|node| ends(&cluster, node)), [Some((1, 2, 2)); 3]);
    });
}

#[test]
fn an_idle_follower_stays_in_sync_and_rejoins_after_a_restart() {
    simulate(3, async {
        let (mut cluster, [leader, follower, _]) = replicated(&[("replica.lag.time.max.ms", "2000")], &[]).await;
        produce(&cluster, leader, -1, &[b"0"]).await;
        cluster.os().clock.sleep(Duration::from_secs(10)).await;
        produce(&cluster, leader, -1, &[b"1"]).await;
        assert_eq!(cluster.inspect(leader, |server| server.broker().node.metrics.isr_shrinks.get()), Some(0));
        cluster.stop(follower).await;
        cluster.restart(follower).await;
        cluster.wait_for_isr(TOPIC, 0, &ALL).await;
    });
}

#[test]
fn a_quiet_period_does_not_count_as_lag() {
    simulate(4, async {
        let (cluster, [leader, follower, _]) = replicated(&[], &[]).await;
        let shrinks = || cluster.inspect(leader, |server| server.broker().node.metrics.isr_shrinks.get());
        produce(&cluster, leader, -1, &[b"0"]).await;
        cluster.os().clock.sleep(Duration::from_secs(60)).await;
        cluster.pause(follower);
        produce(&cluster, leader, 1, &[b"1"]).await;
        cluster.os().clock.sleep(Duration::from_millis(1200)).await;
        assert_eq!(shrinks(), Some(0), "the stall timeout is 2 s");
        cluster.resume(follower);
        produce(&cluster, leader, -1, &[b"2"]).await;
        assert_eq!(ALL.map(|node| ends(&cluster, node).map(|(.., end)| end)), [Some(3); 3]);
    });
}

#[test]
fn a_quiet_leader_without_a_controller_takes_writes_while_its_followers_fetch() {
    for stall_ms in ["2000", "300"] {
        simulate(5, async {
            let options = [("milena.peer.stall.timeout.ms", stall_ms)];
            let mut cluster = TestCluster::builder().controllers(1).brokers(3).options(&options).start().await;
            cluster.create_topic("wide", PARTITIONS, 3, &[]).await;
            let mut leaders = Vec::new();
            for partition in 0..PARTITIONS {
                leaders.push(cluster.wait_for_leader("wide", partition).await);
            }
            cluster.os().clock.sleep(Duration::from_secs(60)).await;
            let controller = cluster.ids().into_iter().find(|id| !cluster.broker_ids().contains(id)).unwrap();
            cluster.kill(controller).await;
            for (partition, leader) in (0..).zip(leaders) {
                cluster.os().clock.sleep(Duration::from_millis(300)).await;
                write_to(&cluster, leader, "wide", partition).await;
            }
        });
    }
}
