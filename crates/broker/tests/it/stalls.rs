//! Frozen, slow and unreachable brokers in a simulated cluster with the default timeouts.

use std::time::Duration;

use milena_engine::types::{BrokerId, PartitionIndex};
use milena_testkit::{TestCluster, batches, requests, simulate};

const TOPIC: &str = "t";
const TARGET: Duration = Duration::from_secs(3);

/// Three partitions on three nodes, so that each node leads one.
async fn cluster(options: &[(&str, &str)]) -> TestCluster {
    let cluster = TestCluster::builder().combined(3).options(&[("min.insync.replicas", "2")]).options(options).start().await;
    cluster.create_topic(TOPIC, 3, 3, &[]).await;
    cluster.os().clock.sleep(Duration::from_secs(2)).await;
    cluster
}

/// The leader and the ISR of partition 0 in the metadata of `node`.
fn state(cluster: &TestCluster, node: i32) -> (i32, Vec<i32>) {
    let image = cluster.inspect(node, |server| server.broker().node.image()).unwrap();
    let partition = image.partition(TOPIC, PartitionIndex(0)).unwrap();
    (partition.leader.map_or(-1, BrokerId::get), partition.isr.iter().map(|id| id.get()).collect())
}

/// The time until a write to partition 0 is acknowledged, for a client that gets its metadata from `via` and abandons slow requests.
async fn write(cluster: &TestCluster, via: i32) -> Duration {
    let began = cluster.os().clock.monotonic();
    let attempt = async || {
        let request = requests::produce(TOPIC, batches::of_values(0, &[b"x"]));
        let leader = Some(state(cluster, via).0).filter(|leader| *leader > 0)?;
        let call = async { cluster.client(leader).await.call(&request, 12).await.ok() };
        let response = tokio::time::timeout(Duration::from_millis(200), call).await.ok()??;
        (response.responses[0].partition_responses[0].error_code == 0).then_some(())
    };
    cluster.wait_for("a write", attempt).await;
    cluster.os().clock.monotonic() - began
}

#[test]
fn any_frozen_node_stalls_writes_for_at_most_three_seconds() {
    for (seed, frozen) in (0..3).flat_map(|seed| (1..=3).map(move |node| (seed, node))) {
        simulate(seed, async {
            let (cluster, other) = (cluster(&[]).await, frozen % 3 + 1);
            write(&cluster, other).await;
            cluster.pause(frozen);
            let stall = write(&cluster, other).await;
            assert!(stall <= TARGET, "seed {seed}, node {frozen}: {stall:?}");
            cluster.resume(frozen);
            cluster.wait_for_isr(TOPIC, 0, &[1, 2, 3]).await;
            assert!(write(&cluster, frozen).await < TARGET);
        });
    }
}

#[test]
fn detection_can_be_turned_off() {
    simulate(1, async {
        let cluster = cluster(&[("milena.peer.stall.timeout.ms", "0")]).await;
        let leader = state(&cluster, 1).0;
        cluster.pause(leader);
        assert!(write(&cluster, leader % 3 + 1).await > 2 * TARGET);
    });
}

#[test]
fn slow_follower_leaves_the_isr_once_and_returns_when_it_keeps_up() {
    simulate(2, async {
        let cluster = TestCluster::builder()
            .controllers(1)
            .brokers(3)
            .disk_latency(Duration::ZERO..=Duration::ZERO)
            .options(&[("min.insync.replicas", "2")])
            .start()
            .await;
        cluster.create_topic(TOPIC, 1, 3, &[]).await;
        let leader = cluster.wait_for_leader(TOPIC, 0).await;
        let slow = (leader - 1) % 3 + 2;
        write(&cluster, leader).await;
        cluster.disk(slow).set_latency(Duration::from_secs(3)..=Duration::from_secs(4));
        assert!(write(&cluster, leader).await <= TARGET);
        for _ in 0..100 {
            assert!(write(&cluster, leader).await < Duration::from_millis(200), "the follower rejoined");
            cluster.os().clock.sleep(Duration::from_millis(300)).await;
        }
        cluster.disk(slow).set_latency(Duration::ZERO..=Duration::ZERO);
        cluster.wait_for_isr(TOPIC, 0, &[2, 3, 4]).await;
    });
}

#[test]
fn follower_stays_if_all_are_slow_or_the_minimum_needs_it() {
    for (min_isr, slow_followers) in [("1", 2), ("3", 1)] {
        simulate(3, async {
            let cluster = TestCluster::builder()
                .controllers(1)
                .brokers(3)
                .disk_latency(Duration::ZERO..=Duration::ZERO)
                .options(&[("min.insync.replicas", min_isr)])
                .start()
                .await;
            cluster.create_topic(TOPIC, 1, 3, &[]).await;
            let leader = cluster.wait_for_leader(TOPIC, 0).await;
            for follower in (2..=4).filter(|id| *id != leader).take(slow_followers) {
                cluster.disk(follower).set_latency(Duration::from_secs(4)..=Duration::from_secs(4));
            }
            for _ in 0..4 {
                let request = requests::produce(TOPIC, batches::of_values(0, &[b"x"]));
                let response = cluster.client(leader).await.call(&request, 12).await.unwrap();
                assert_eq!((response.responses[0].partition_responses[0].error_code, state(&cluster, leader).1.len()), (0, 3), "{min_isr}");
            }
        });
    }
}

#[test]
fn pause_of_all_nodes_or_one_broken_link_fences_nobody() {
    simulate(4, async {
        let cluster = TestCluster::builder().controllers(1).brokers(3).start().await;
        cluster.create_topic(TOPIC, 3, 3, &[]).await;
        let before = state(&cluster, cluster.wait_for_leader(TOPIC, 0).await);
        cluster.os().clock.sleep(Duration::from_secs(2)).await;
        (1..=4).for_each(|node| cluster.pause(node));
        cluster.os().clock.sleep(Duration::from_secs(4)).await;
        (1..=4).for_each(|node| cluster.resume(node));
        cluster.os().clock.sleep(Duration::from_secs(3)).await;
        assert_eq!(state(&cluster, 4), before);
        cluster.block(2, 3);
        cluster.os().clock.sleep(Duration::from_secs(8)).await;
        let image = cluster.inspect(4, |server| server.broker().node.image()).unwrap();
        assert_eq!((state(&cluster, 4).0, image.brokers().any(|broker| broker.fenced)), (before.0, false));
    });
}

#[test]
fn broker_with_a_wrong_advertised_port_gives_up_its_leaderships() {
    simulate(5, async {
        let mut cluster = cluster(&[("leader.imbalance.check.interval.seconds", "5")]).await;
        let wrong = state(&cluster, 1).0;
        let (other, advertised) = (wrong % 3 + 1, format!("PLAINTEXT://{}:1", cluster.address(wrong).ip()));
        cluster.stop(wrong).await;
        cluster.set_options(wrong, &[("advertised.listeners", &advertised)]);
        cluster.restart(wrong).await;
        cluster.wait_for("it to lead again", async || (state(&cluster, other).0 == wrong).then_some(())).await;
        for _ in 0..30 {
            assert!(write(&cluster, other).await <= TARGET + Duration::from_secs(1));
            cluster.os().clock.sleep(Duration::from_secs(2)).await;
            assert!(matches!(state(&cluster, other), (leader, isr) if leader != wrong && isr.len() == 3));
        }
    });
}
