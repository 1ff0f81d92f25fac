//! Replicas of compacted topics whose files are replaced by older, incomplete copies.

use milena_testkit::cluster::Files;
use milena_testkit::simulate;

use super::*;

const CLEANER: [(&str, &str); 2] = [("log.cleaner.backoff.ms", "300"), ("log.initial.task.delay.ms", "100")];
const COMPACTED: [(&str, &str); 5] = [
    ("cleanup.policy", "compact"),
    ("delete.retention.ms", "1000"),
    ("segment.ms", "500"),
    ("min.cleanable.dirty.ratio", "0.01"),
    ("min.compaction.lag.ms", "5000"),
];

async fn put(cluster: &TestCluster, key: &str, value: Option<&str>) {
    let records = batches::of_keys(cluster.os().clock.now().0, &[(key.as_bytes(), value.map(str::as_bytes))]);
    assert_eq!(send(cluster, 1, records).await, ErrorCode::None);
}

async fn keys(cluster: &TestCluster, node: i32) -> Option<Vec<String>> {
    let records = read(cluster, node, 0).await.ok()?;
    let keys = records.into_iter().map(|record| String::from_utf8(record.key.unwrap().to_vec()).unwrap());
    Some(keys.filter(|key| key != "filler").collect())
}

async fn fill(cluster: &TestCluster, seconds: usize) {
    for _ in 0..seconds {
        put(cluster, "filler", Some("1")).await;
        sleep(cluster, 1).await;
    }
}

/// The first segment holds `gone`, `kept` and a tombstone for `gone`. Returns node 3's files from before any compaction.
async fn started() -> (TestCluster, Files) {
    let cluster = filled(&CLEANER, &COMPACTED, 0).await;
    for (key, value) in [("gone", Some("old")), ("kept", Some("1")), ("gone", None)] {
        put(&cluster, key, value).await;
    }
    sleep(&cluster, 1).await;
    fill(&cluster, 2).await;
    let files = cluster.read_files(3, &folder("t-0"));
    (cluster, files)
}

async fn assert_recovers(cluster: &mut TestCluster) {
    cluster.restart(3).await;
    sleep(cluster, 10).await;
    cluster.wait_for_isr(TOPIC, 0, &ALL).await;
    fill(cluster, 15).await;
    assert_eq!(keys(cluster, 3).await.unwrap(), ["kept"]);
}

#[test]
fn a_torn_older_segment_does_not_bring_back_a_deleted_key() {
    simulate(1, async {
        let (mut cluster, old) = started().await;
        fill(&cluster, 20).await;
        assert_eq!(keys(&cluster, 1).await.unwrap(), ["kept"], "the tombstone is gone");
        cluster.stop(3).await;
        cluster.write_file(3, &folder("t-0").join(FIRST), &old[FIRST][..old[FIRST].len() - 5]);
        assert_recovers(&mut cluster).await;
    });
}

#[test]
fn records_that_an_older_directory_lacks_are_not_taken_for_a_compaction_gap() {
    simulate(2, async {
        let (mut cluster, mut old) = started().await;
        sleep(&cluster, 10).await;
        assert!(cluster.read_files(3, &folder("t-0"))[FIRST] != old[FIRST], "it is compacted");
        cluster.stop(3).await;
        // A snapshot of the disk from before the first segment was fsynced.
        old.insert(FIRST.to_owned(), Vec::new());
        old.remove("milena-segments");
        cluster.restore_folder(3, &folder("t-0"), &old);
        assert_recovers(&mut cluster).await;
    });
}

#[test]
fn an_outdated_replica_does_not_win_the_election_after_all_nodes_were_killed() {
    simulate(3, async {
        let (mut cluster, old) = started().await;
        fill(&cluster, 20).await;
        cluster.kill_all(&ALL).await;
        // The preferred replica would win a tie.
        cluster.write_file(1, &folder("t-0").join(FIRST), &old[FIRST][..old[FIRST].len() - 5]);
        cluster.restart_all(&ALL).await;
        sleep(&cluster, 20).await;
        cluster.wait_for_isr(TOPIC, 0, &ALL).await;
        for node in ALL {
            assert_eq!(keys(&cluster, node).await.unwrap(), ["kept"], "node {node}");
        }
    });
}

/// An earlier release advances the cleaner's checkpoint, and maintains neither the manifest nor the marks.
#[test]
fn only_a_manifest_that_is_behind_the_marks_makes_a_replica_outdated() {
    for (fault, expected) in [("corrupt manifest", false), ("later checkpoint", false), ("lost manifest", true)] {
        simulate(4, async move {
            let mut cluster = TestCluster::builder().combined(3).options(&OPTIONS).options(&CLEANER).start().await;
            create(&cluster, &[1, 3], &COMPACTED).await;
            fill(&cluster, 12).await;
            cluster.stop(3).await;
            // Without a leader, an outdated replica stays so.
            cluster.stop(1).await;
            let manifest = folder("t-0").join("milena-segments");
            match fault {
                "corrupt manifest" => cluster.flip_bit(3, &manifest, 13, 0),
                "later checkpoint" => cluster.write_file(3, &folder("cleaner-offset-checkpoint"), b"0\n1\nt 0 11\n"),
                _ => cluster.remove(3, &manifest),
            }
            cluster.restart(3).await;
            assert_eq!(report(&cluster, 3).await.replicas.iter().any(|replica| replica.is_outdated), expected, "{fault}");
        });
    }
}

#[test]
fn the_hole_of_a_lost_active_segment_survives_a_second_restart() {
    simulate(5, async {
        let options = [&OPTIONS[..], &CLEANER, &[("log.flush.offset.checkpoint.interval.ms", "500")]].concat();
        let mut cluster = TestCluster::builder().combined(3).options(&options).start().await;
        create(&cluster, &[1, 3], &[("cleanup.policy", "compact"), ("segment.ms", "5000")]).await;
        put(&cluster, "first", Some("1")).await;
        sleep(&cluster, 6).await;
        put(&cluster, "lost", Some("1")).await;
        sleep(&cluster, 1).await;
        // The restart takes that record out of the journal, which then holds only the next one.
        cluster.stop(3).await;
        cluster.restart(3).await;
        cluster.wait_for_isr(TOPIC, 0, &[1, 3]).await;
        put(&cluster, "journaled", Some("1")).await;
        cluster.kill_all(&[1, 3]).await;
        cluster.remove(3, &folder("t-0").join("00000000000000000001.log"));
        for _ in 0..2 {
            cluster.restart(3).await;
            sleep(&cluster, 3).await;
            let holes = report(&cluster, 3).await.replicas.into_iter().flat_map(|replica| replica.holes).count();
            assert_eq!(holes, 1);
            cluster.stop(3).await;
        }
    });
}

#[test]
fn a_node_restored_from_a_backup_does_not_bring_back_a_deleted_key() {
    simulate(6, async {
        let mut cluster = TestCluster::builder().controllers(1).brokers(3).options(&OPTIONS).options(&CLEANER).start().await;
        create(&cluster, &[2, 3, 4], &COMPACTED).await;
        let put = async |cluster: &TestCluster, key: &str, value: Option<&str>| {
            let records = batches::of_keys(cluster.os().clock.now().0, &[(key.as_bytes(), value.map(str::as_bytes))]);
            assert_eq!(send(cluster, cluster.wait_for_leader(TOPIC, 0).await, records).await, ErrorCode::None);
        };
        put(&cluster, "gone", Some("old")).await;
        put(&cluster, "kept", Some("1")).await;
        cluster.stop(4).await;
        let backup = ["", "t-0"].map(|name| (folder(name), cluster.read_files(4, &folder(name))));
        cluster.restart(4).await;
        put(&cluster, "gone", None).await;
        for _ in 0..20 {
            put(&cluster, "filler", Some("1")).await;
            sleep(&cluster, 1).await;
        }
        assert_eq!(keys(&cluster, 2).await.unwrap(), ["kept"], "the tombstone is gone");
        for node in [4, 3, 2] {
            cluster.stop(node).await;
        }
        backup[0].1.iter().for_each(|(name, bytes)| cluster.write_file(4, &folder(name), bytes));
        cluster.restore_folder(4, &backup[1].0, &backup[1].1);
        cluster.restart_all(&[2, 3, 4]).await;
        sleep(&cluster, 10).await;
        cluster.wait_for_isr(TOPIC, 0, &[2, 3, 4]).await;
        assert_eq!(keys(&cluster, 4).await.unwrap(), ["kept"]);
    });
}

/// The nodes stop, are killed or lose their power in turn, while tombstones are written and removed.
#[test]
fn restarts_alone_never_copy_a_compacted_replica_again() {
    for seed in 0..2 {
        simulate(seed, async move {
            let (mut cluster, _) = started().await;
            for round in 0..9 {
                let node = ALL[(round + seed as usize) % 3];
                match round / 3 {
                    0 => cluster.stop(node).await,
                    1 => cluster.kill(node).await,
                    _ => cluster.power_off(&[node]).await,
                }
                let others: Vec<i32> = ALL.into_iter().filter(|other| *other != node).collect();
                cluster.wait_for_isr(TOPIC, 0, &others).await;
                for (key, value) in [("gone", Some("again")), ("gone", None), ("filler", Some("1")), ("filler", Some("2"))] {
                    sleep(&cluster, 2).await;
                    let records = batches::of_keys(cluster.os().clock.now().0, &[(key.as_bytes(), value.map(str::as_bytes))]);
                    assert_eq!(send(&cluster, cluster.wait_for_leader(TOPIC, 0).await, records).await, ErrorCode::None);
                }
                cluster.restart(node).await;
                cluster.wait_for_isr(TOPIC, 0, &ALL).await;
                sleep(&cluster, 8).await;
                // A replica that is copied again sets its records aside first.
                assert!(report(&cluster, node).await.directories[0].strays.is_empty(), "seed {seed}, round {round}");
            }
            // Only a pass over new records removes a tombstone, and the last one may have run while a replica was away.
            for _ in 0..8 {
                let records = batches::of_keys(cluster.os().clock.now().0, &[(b"filler", Some(b"3"))]);
                assert_eq!(send(&cluster, cluster.wait_for_leader(TOPIC, 0).await, records).await, ErrorCode::None);
                sleep(&cluster, 1).await;
            }
            for node in ALL {
                assert_eq!(keys(&cluster, node).await.unwrap(), ["kept"], "seed {seed}: node {node} has not removed the tombstones");
            }
        });
    }
}
