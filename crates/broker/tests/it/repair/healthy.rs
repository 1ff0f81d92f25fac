//! Operation without any fault must not look like damage, stop writes or hold retention back.

use milena_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use milena_testkit::simulate;

use super::*;

const NODES: [i32; 4] = [1, 2, 3, 4];
const CLEANER: [(&str, &str); 2] = [("log.cleaner.backoff.ms", "300"), ("transaction.state.log.num.partitions", "1")];

async fn four_nodes(configs: &[(&str, &str)]) -> TestCluster {
    let builder = TestCluster::builder().combined(3).brokers(1).options(&OPTIONS).options(&QUICK_RETENTION).options(&CLEANER);
    let cluster = builder.start().await;
    create(&cluster, &ALL, &[&SMALL_SEGMENTS, configs].concat()).await;
    cluster
}

async fn move_to(cluster: &TestCluster, replicas: &[i32]) {
    reassign(cluster, replicas).await;
    let request = ListPartitionReassignmentsRequest { timeout_ms: 10_000, topics: None, ..Default::default() };
    let is_done = async || {
        let listed = cluster.client(replicas[0]).await.call(&request, 0).await.unwrap();
        (listed.error_code == 0 && listed.topics.is_empty()).then_some(())
    };
    cluster.wait_for("the reassignment", is_done).await;
    cluster.wait_for_isr(TOPIC, 0, replicas).await;
}

async fn put(cluster: &TestCluster, key: &str, value: Option<&str>) {
    let sending = async || {
        let records = batches::of_keys(cluster.os().clock.now().0, &[(key.as_bytes(), value.map(str::as_bytes))]);
        (send(cluster, cluster.wait_for_leader(TOPIC, 0).await, records).await == ErrorCode::None).then_some(())
    };
    cluster.wait_for("a write", sending).await;
}

/// What the node's process has reported since it started.
fn assert_no_damage(cluster: &TestCluster, node: i32, history: &[String]) {
    let found = cluster.inspect(node, |server| server.broker().node.metrics.damage_found.get()).unwrap();
    assert_eq!(found, 0, "node {node} after {history:?}");
}

async fn assert_scrub_finds_nothing(cluster: &TestCluster, history: &[String]) {
    for node in NODES {
        let report = cluster.scrub(node).await;
        assert!(report.repairs.is_empty() && report.replicas.is_empty(), "node {node} after {history:?}: {report:?}");
        assert_no_damage(cluster, node, history);
    }
}

#[test]
fn gaps_that_were_copied_from_a_compacted_leader_are_no_damage() {
    for (seed, is_killed) in [(1, false), (2, true)] {
        simulate(seed, async move {
            let mut cluster = four_nodes(&[("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.01")]).await;
            // Only node 1 compacts.
            for node in [2, 3, 4] {
                cluster.set_options(node, &[("log.cleaner.enable", "false")]);
                cluster.stop(node).await;
                cluster.restart(node).await;
            }
            for number in 0..40 {
                put(&cluster, &format!("key-{}", if number % 4 == 0 { number } else { 1 }), Some("1")).await;
            }
            cluster.wait_for("the compaction", async || (stored_offsets(&cluster, 1).len() < 30).then_some(())).await;
            let_first_lead(&cluster).await;
            move_to(&cluster, &[1, 2, 4]).await;
            move_to(&cluster, &[2, 3, 4]).await;
            assert!(stored_offsets(&cluster, 4).len() < stored_offsets(&cluster, 2).len());
            if is_killed {
                cluster.kill(4).await;
                cluster.restart(4).await;
                cluster.wait_for_isr(TOPIC, 0, &[2, 3, 4]).await;
            }
            assert_scrub_finds_nothing(&cluster, &[]).await;
        });
    }
}

/// Node 3 returns to the new replica 4 as its leader, after compaction has removed all records of its last epoch.
async fn return_after_compaction(loses_epochs: bool) -> TestCluster {
    let mut cluster = four_nodes(&[("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.01")]).await;
    put(&cluster, "kept", Some("1")).await;
    cluster.stop(1).await;
    cluster.restart(1).await;
    cluster.wait_for_isr(TOPIC, 0, &ALL).await;
    put(&cluster, "replaced", Some("1")).await;
    sleep(&cluster, 1).await;
    let_first_lead(&cluster).await;
    cluster.stop(3).await;
    for _ in 0..40 {
        put(&cluster, "replaced", Some("2")).await;
    }
    cluster.wait_for("the compaction", async || (!stored_offsets(&cluster, 1).contains(&1)).then_some(())).await;
    reassign(&cluster, &[4, 1, 2, 3]).await;
    cluster.wait_for_isr(TOPIC, 0, &[1, 2, 4]).await;
    cluster.power_off(&[4]).await;
    if loses_epochs {
        cluster.remove(4, &folder("t-0/leader-epoch-checkpoint"));
    }
    cluster.restart(4).await;
    let electing = async || {
        elect(&cluster, 4, false).await;
        (cluster.wait_for_leader(TOPIC, 0).await == 4).then_some(())
    };
    cluster.wait_for("the new replica to lead", electing).await;
    cluster.restart(3).await;
    cluster
}

#[test]
fn a_new_replica_learns_the_epochs_that_compaction_has_emptied() {
    simulate(6, async {
        let cluster = return_after_compaction(false).await;
        cluster.wait_for_isr(TOPIC, 0, &NODES).await;
        assert_scrub_finds_nothing(&cluster, &[]).await;
    });
}

#[test]
fn accept_loss_ends_the_refusal_of_a_leader_that_lacks_an_emptied_epoch() {
    simulate(6, async {
        let cluster = return_after_compaction(true).await;
        sleep(&cluster, 5).await;
        cluster.wait_for_isr(TOPIC, 0, &[1, 2, 4]).await;
        accept_loss(&cluster, 3).await;
        cluster.wait_for_isr(TOPIC, 0, &NODES).await;
        let offsets = stored_offsets(&cluster, 3);
        assert_eq!((offsets.first(), offsets.last()), (Some(&0), Some(&41)));
    });
}

#[test]
fn a_replica_that_returns_after_a_kill_has_lost_nothing() {
    simulate(3, async {
        let rarely = [("replica.high.watermark.checkpoint.interval.ms", "600000"), ("log.flush.offset.checkpoint.interval.ms", "600000")];
        let mut cluster = filled(&rarely, &[], 20).await;
        cluster.stop(3).await;
        cluster.restart(3).await;
        cluster.wait_for_isr(TOPIC, 0, &ALL).await;
        move_to(&cluster, &[1, 2]).await;
        sleep(&cluster, 1).await;
        cluster.kill(3).await;
        reassign(&cluster, &ALL).await;
        cluster.restart(3).await;
        assert_whole(&cluster, &ALL, 20).await;
        assert_no_damage(&cluster, 3, &[]);
    });
}

#[test]
fn writes_continue_while_a_second_replica_is_added() {
    simulate(4, async {
        let mut cluster = TestCluster::builder().combined(3).options(&OPTIONS).start().await;
        create(&cluster, &[1], &[]).await;
        write(&cluster, 0..5).await;
        cluster.stop(3).await;
        reassign(&cluster, &[1, 3]).await;
        write(&cluster, 5..10).await;
        cluster.restart(3).await;
        assert_whole(&cluster, &[1, 3], 10).await;
        cluster.stop(3).await;
        cluster.wait_for_isr(TOPIC, 0, &[1]).await;
        assert_eq!(send(&cluster, 1, batches::of_values(0, &[b"alone"])).await, ErrorCode::NotEnoughReplicas);
    });
}

/// One transaction with one record. Returns `None` if a leader or the coordinator moved meanwhile.
async fn transact(cluster: &TestCluster, key: &str, commits: bool) -> Option<()> {
    let (coordinator, producer) = transactor(cluster).await;
    let request = producer.produce((TOPIC, 0), 0, cluster.os().clock.now().0, key.as_bytes());
    let leader = cluster.wait_for_leader(TOPIC, 0).await;
    let produced = cluster.client(leader).await.call(&request, 12).await.ok()?;
    let ended = cluster.client(coordinator).await.call(&producer.end(commits), 5).await.ok()?;
    (produced.responses[0].partition_responses[0].error_code == 0 && ended.error_code == 0).then_some(())
}

/// Seeded writes, transactions, moves, elections, restarts and kills, with a scrub after some of them.
async fn operate(seed: u64, configs: &[(&str, &str)]) -> TestCluster {
    let mut cluster = four_nodes(configs).await;
    let mut state = seed;
    let mut below = move |bound: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % bound
    };
    let (mut replicas, mut history) = (ALL.to_vec(), Vec::new());
    for _ in 0..24 {
        for _ in 0..1 + below(8) {
            let key = format!("key-{}", if below(4) == 0 { below(1000) } else { below(3) });
            put(&cluster, &key, (below(5) > 0).then_some("value")).await;
        }
        let node = NODES[below(4)];
        match below(8) {
            0..3 => {
                replicas = NODES.into_iter().filter(|id| *id != node).collect();
                replicas.rotate_left(below(3));
                replicas.truncate(2 + below(2));
                history.push(format!("move to {replicas:?}"));
                move_to(&cluster, &replicas).await;
                elect(&cluster, 1, false).await;
            }
            choice @ (3 | 4) => {
                history.push(format!("{} {node}", if choice == 3 { "stop" } else { "kill" }));
                assert_no_damage(&cluster, node, &history);
                if choice == 3 {
                    cluster.stop(node).await
                } else {
                    cluster.kill(node).await
                }
                cluster.restart(node).await;
                cluster.wait_for_isr(TOPIC, 0, &replicas).await;
            }
            5 => {
                let (key, commits) = (format!("key-{}", below(3)), below(2) == 0);
                history.push(format!("transaction, commit={commits}"));
                cluster.wait_for("a transaction", async || transact(&cluster, &key, commits).await).await;
            }
            6 => sleep(&cluster, 2).await,
            _ => assert_scrub_finds_nothing(&cluster, &history).await,
        }
    }
    assert_scrub_finds_nothing(&cluster, &history).await;
    sleep(&cluster, 8).await;
    for node in NODES {
        assert_eq!(cluster.health(node, false).await.unwrap().node.retention_waits, [], "node {node} after {history:?}");
    }
    for &node in &replicas {
        let stored = stored_offsets(&cluster, node);
        assert!(stored.last().is_none_or(|last| (stored.len() as i64) < *last), "node {node} has removed nothing: {history:?}");
    }
    cluster
}

/// `MILENA_TEST_SEEDS` widens the sweep.
#[test]
fn healthy_operation_reports_no_damage_and_stalls_no_retention() {
    let compacts = [("min.cleanable.dirty.ratio", "0.01"), ("delete.retention.ms", "1000"), ("cleanup.policy", "compact")];
    let both = [compacts[0], compacts[1], ("cleanup.policy", "compact,delete"), ("retention.ms", "5000")];
    let policies: [&[(&str, &str)]; 4] = [&compacts, &both, &[("retention.ms", "3000")], &[("retention.bytes", "2000")]];
    let seeds = std::env::var("MILENA_TEST_SEEDS").map_or(4, |count| count.parse().unwrap());
    for (seed, configs) in (0..seeds).zip(policies.into_iter().cycle()) {
        let configs = configs.to_vec();
        simulate(seed, async move { drop(operate(seed, &configs).await) });
    }
}
