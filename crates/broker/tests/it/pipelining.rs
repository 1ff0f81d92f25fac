//! Replication between distant nodes, where followers keep several fetches in flight.

use std::time::Duration;

use milena_engine::types::PartitionIndex;
use milena_testkit::{TestCluster, batches, requests, simulate};
use tokio::task::JoinSet;

use crate::replication::{ALL, TOPIC, ends, new_leader, produce, values};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const DELAY: Duration = ms(20);
const FSYNC: Duration = ms(10);

/// The followers have measured their round trips when this returns.
async fn distant(options: &[(&str, &str)], configs: &[(&str, &str)]) -> (TestCluster, [i32; 3]) {
    let cluster = TestCluster::builder().combined(3).options(options).disk_latency(FSYNC..=FSYNC).start().await;
    cluster.create_topic(TOPIC, 1, 3, &[&[("retention.ms", "-1")], configs].concat()).await;
    let leader = cluster.wait_for_leader(TOPIC, 0).await;
    for from in ALL {
        for to in ALL {
            cluster.network().set_link_delay(cluster.address(from).ip(), cluster.address(to).ip(), DELAY..=DELAY);
        }
    }
    cluster.os().clock.sleep(Duration::from_secs(6)).await;
    (cluster, [leader, leader % 3 + 1, (leader + 1) % 3 + 1])
}

/// Sends `count` records of `size` bytes, one every 3 ms. Each task returns the offset, value and latency of an acknowledged one.
async fn stream(cluster: &TestCluster, leader: i32, count: u32, size: usize) -> JoinSet<Option<(usize, String, Duration)>> {
    let (mut tasks, mut clients) = (JoinSet::new(), Vec::new());
    for _ in 0..count {
        clients.push(cluster.client(leader).await);
        // Lets the leader empty its listen queue.
        cluster.os().clock.sleep(ms(1)).await;
    }
    for (number, mut client) in (0..count).zip(clients) {
        let (clock, value) = (cluster.os().clock.clone(), format!("{number:size$}"));
        tasks.spawn(async move {
            clock.sleep(ms(3) * number).await;
            let began = clock.monotonic();
            let response = client.call(&requests::produce(TOPIC, batches::of_values(0, &[value.as_bytes()])), 12).await.ok()?;
            let result = &response.responses[0].partition_responses[0];
            (result.error_code == 0).then(|| (usize::try_from(result.base_offset).unwrap(), value, clock.monotonic() - began))
        });
    }
    tasks
}

async fn assert_stored(cluster: &TestCluster, nodes: &[i32], acknowledged: &[Option<(usize, String, Duration)>]) {
    let leader = cluster.wait_for_leader(TOPIC, 0).await;
    produce(cluster, leader, -1, &[b"last"]).await;
    let end = ends(cluster, leader).unwrap().2;
    let expected = values(cluster, leader, end).await;
    assert!(acknowledged.iter().flatten().all(|(offset, value, _)| expected[*offset] == *value));
    for node in nodes {
        assert!(values(cluster, *node, end).await == expected, "node {node}");
    }
}

/// In lock step, a record waits up to a round trip and an fsync for the next fetch.
#[test]
fn a_write_under_load_takes_one_round_trip() {
    simulate(1, async {
        let (cluster, [leader, ..]) = distant(&[], &[]).await;
        let acknowledged = stream(&cluster, leader, 200, 10).await.join_all().await;
        let mut latencies: Vec<Duration> = acknowledged.iter().map(|result| result.as_ref().unwrap().2).collect();
        latencies.sort();
        assert!(latencies[0] > 2 * DELAY && latencies[180] <= 2 * DELAY + FSYNC + ms(15), "{latencies:?}");
        assert_stored(&cluster, &ALL, &acknowledged).await;
    });
}

/// Under continuous appends, no pipelined fetch acknowledges the log end of the fetch before it.
#[test]
fn followers_stay_in_sync_under_continuous_load() {
    simulate(4, async {
        let options = [("replica.lag.time.max.ms", "1000")];
        let (cluster, [leader, ..]) = distant(&options, &[("min.insync.replicas", "3")]).await;
        let acknowledged = stream(&cluster, leader, 800, 10).await.join_all().await;
        assert_eq!(acknowledged.iter().flatten().count(), 800);
    });
}

#[test]
fn only_durable_records_are_acknowledged() {
    for seed in 0..4 {
        simulate(seed, async {
            let (mut cluster, [leader, one, other]) = distant(&[], &[("min.insync.replicas", "2")]).await;
            [one, other].into_iter().for_each(|node| cluster.disk(node).set_latency(ms(90)..=ms(90)));
            let tasks = stream(&cluster, leader, 200, 10).await;
            cluster.os().clock.sleep(ms(400 + 23 * seed)).await;
            cluster.power_off(&ALL).await;
            let acknowledged = tasks.join_all().await;
            assert!((20..200).contains(&acknowledged.iter().flatten().count()));
            cluster.restart_all(&[one, other]).await;
            new_leader(&cluster, leader).await;
            cluster.wait_for_isr(TOPIC, 0, &[one.min(other), one.max(other)]).await;
            assert_stored(&cluster, &[one, other], &acknowledged).await;
        });
    }
}

#[test]
fn responses_that_are_cut_or_end_a_segment_leave_no_gap() {
    simulate(2, async {
        let (cluster, [leader, ..]) = distant(&[("replica.fetch.max.bytes", "50000")], &[("segment.bytes", "1048576")]).await;
        let acknowledged = stream(&cluster, leader, 120, 20_000).await.join_all().await;
        assert!(acknowledged.iter().all(Option::is_some));
        assert_stored(&cluster, &ALL, &acknowledged).await;
    });
}

/// The leader continues after records that the follower has refused.
#[test]
fn discarded_responses_leave_no_gap() {
    simulate(3, async {
        let (cluster, [leader, follower, _]) = distant(&[("milena.disk.reserve.bytes", "4194304")], &[]).await;
        cluster.disk(follower).set_free(8 << 20);
        let acknowledged = stream(&cluster, leader, 200, 40_000).await.join_all().await;
        assert!(ends(&cluster, follower).unwrap().2 < ends(&cluster, leader).unwrap().2, "the follower's disk has filled up");
        cluster.disk(follower).set_free(1 << 30);
        cluster.wait_for_isr(TOPIC, 0, &ALL).await;
        assert_stored(&cluster, &ALL, &acknowledged).await;
    });
}

/// Without latency the followers fetch in lock step, and with it they pipeline.
#[test]
fn a_new_partition_joins_the_open_fetch_session() {
    for (seed, fsync) in [(1, Duration::ZERO), (2, FSYNC)] {
        simulate(seed, async move {
            let options = [("replica.fetch.wait.max.ms", "5000"), ("replica.fetch.backoff.ms", "50")];
            let cluster = TestCluster::builder().combined(3).options(&options).disk_latency(fsync..=fsync).start().await;
            cluster.create_topic(TOPIC, 3, 3, &[]).await;
            let mut clients = Vec::new();
            for node in ALL {
                clients.push(cluster.client(node).await);
            }
            let mut write_to = async |topic: &str| {
                let leader =
                    cluster.inspect(1, |server| server.broker().node.image().topic(topic).unwrap().partitions[&PartitionIndex(0)].leader);
                let client = &mut clients[usize::try_from(leader.unwrap().unwrap().get()).unwrap() - 1];
                let response = client.call(&requests::produce(topic, batches::of_values(0, &[b"first"])), 12).await.unwrap();
                assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
            };
            write_to(TOPIC).await;
            cluster.os().clock.sleep(Duration::from_secs(12)).await;
            let accepted =
                || ALL.map(|node| cluster.inspect(node, |server| server.broker().node.metrics.connections_accepted.get()).unwrap());
            let mut admin = cluster.client(1).await;
            cluster.os().clock.sleep(ms(100)).await;
            let before = accepted();
            for number in 0..6 {
                let topic = format!("new-{number}");
                let mut create = requests::create_topic(&topic, 1, &[]);
                create.topics[0].replication_factor = 3;
                assert_eq!(admin.call(&create, 7).await.unwrap().topics[0].error_code, 0);
                cluster.os().clock.sleep(ms(300)).await;
                let began = cluster.os().clock.monotonic();
                write_to(&topic).await;
                let took = cluster.os().clock.monotonic() - began;
                assert!(took < ms(500), "the first write to {topic} took {took:?}");
            }
            assert_eq!(accepted(), before, "no follower has reconnected");
        });
    }
}
