//! One damaged file or one wrong clock must not make the other replicas delete records, and ordinary deletion must still work.

use milena_testkit::simulate;

use super::*;

const DAY_MS: i64 = 24 * 3600 * 1000;

async fn wait_for_first_stored(cluster: &TestCluster, accept: impl Fn(i64) -> bool) {
    for node in ALL {
        let is_freed = async || accept(stored_offsets(cluster, node).first().copied().unwrap_or(i64::MAX)).then_some(());
        cluster.wait_for("the deletion of segments", is_freed).await;
    }
}

async fn assert_no_findings(cluster: &TestCluster) {
    for node in ALL {
        let report = cluster.scrub(node).await;
        assert_eq!((report.replicas, report.repairs, report.unconfirmed_starts), (vec![], vec![], vec![]), "node {node}");
        assert_eq!((report.scrub.failures, report.scrub.uncompared), (0, 0), "node {node}");
    }
}

#[test]
fn a_wrong_log_start_checkpoint_deletes_nothing() {
    for (seed, is_clean) in [(1, true), (2, false)] {
        simulate(seed, async move {
            let mut cluster = filled(&QUICK_RETENTION, &SMALL_SEGMENTS, 40).await;
            delete_records(&cluster, 10).await;
            if is_clean {
                cluster.stop(1).await
            } else {
                cluster.kill(1).await
            }
            replace_text(&cluster, 1, &folder("log-start-offset-checkpoint"), "t 0 10", "t 0 30");
            cluster.restart(1).await;
            let_first_lead(&cluster).await;
            sleep(&cluster, 5).await;
            for node in ALL {
                assert_eq!(read(&cluster, node, 10).await.unwrap().len(), 30, "node {node}");
            }
        });
    }
}

/// Without marks, nothing contradicts the checkpoint on its own node.
#[test]
fn followers_do_not_adopt_a_log_start_that_has_no_checksum() {
    simulate(3, async {
        let mut cluster = filled(&QUICK_RETENTION, &SMALL_SEGMENTS, 40).await;
        delete_records(&cluster, 10).await;
        cluster.stop(1).await;
        remove_marks(&cluster, 1);
        replace_text(&cluster, 1, &folder("log-start-offset-checkpoint"), "t 0 10", "t 0 30");
        cluster.restart(1).await;
        let_first_lead(&cluster).await;
        sleep(&cluster, 5).await;
        for node in [2, 3] {
            assert_eq!(read(&cluster, node, 10).await.unwrap().len(), 30, "node {node}");
        }
        assert_eq!(report(&cluster, 1).await.unconfirmed_starts[0].offsets, 10..30);
        delete_records(&cluster, 35).await;
        wait_for_first_stored(&cluster, |first| first > 20).await;
        assert_no_findings(&cluster).await;
    });
}

#[test]
fn a_wrong_time_index_expires_nothing() {
    for (seed, is_clean) in [(4, true), (5, false)] {
        simulate(seed, async move {
            let mut cluster = filled(&QUICK_RETENTION, &SMALL_SEGMENTS, 40).await;
            cluster.stop(1).await;
            cluster.restart(1).await;
            if is_clean {
                cluster.stop(1).await
            } else {
                cluster.kill(1).await
            }
            let path = folder("t-0").join(FIRST).with_extension("timeindex");
            let intact = cluster.disk(1).peek(&path).unwrap();
            let mut older = intact.clone();
            older.chunks_mut(12).for_each(|entry| entry[2] = 0);
            cluster.write_file(1, &path, &older);
            cluster.remove(1, &folder("milena-closed-logs"));
            cluster.restart(1).await;
            let_first_lead(&cluster).await;
            sleep(&cluster, 5).await;
            assert_whole(&cluster, &ALL, 40).await;
            assert_eq!(cluster.disk(1).peek(&path), Some(intact));
        });
    }
}

#[test]
fn a_leader_whose_clock_is_ahead_expires_nothing() {
    for (seed, restarts) in [(6, false), (7, true)] {
        simulate(seed, async move {
            let mut cluster = filled(&QUICK_RETENTION, &SMALL_SEGMENTS, 40).await;
            cluster.jump_clock(1, 30 * DAY_MS);
            if restarts {
                cluster.kill(1).await;
                cluster.restart(1).await;
                let_first_lead(&cluster).await;
            }
            sleep(&cluster, 5).await;
            assert_whole(&cluster, &ALL, 40).await;
            [2, 3].into_iter().for_each(|node| cluster.jump_clock(node, 30 * DAY_MS));
            wait_for_first_stored(&cluster, |first| first >= 40).await;
        });
    }
}

#[test]
fn a_wrong_leader_epoch_checkpoint_does_not_stop_a_follower() {
    simulate(8, async {
        let mut cluster = filled(&[], &[], 18).await;
        sleep(&cluster, 1).await;
        cluster.stop(3).await;
        cluster.partition(&[3]);
        for numbers in [18..23, 23..28] {
            cluster.stop(1).await;
            cluster.restart(1).await;
            cluster.wait_for_isr(TOPIC, 0, &[1, 2]).await;
            let_first_lead(&cluster).await;
            write(&cluster, numbers).await;
        }
        cluster.stop(1).await;
        cluster.restart(1).await;
        cluster.kill(1).await;
        replace_text(&cluster, 1, &folder("t-0/leader-epoch-checkpoint"), " 18\n", " 10\n");
        cluster.restart(1).await;
        let_first_lead(&cluster).await;
        cluster.heal();
        cluster.restart(3).await;
        assert_whole(&cluster, &ALL, 28).await;
    });
}

#[test]
fn retention_and_delete_records_free_space_everywhere_and_report_nothing() {
    let by_size = [SMALL_SEGMENTS[0], ("retention.bytes", "1000")];
    let by_age = [SMALL_SEGMENTS[0], ("retention.ms", "3000")];
    for (seed, configs) in [(9, &by_size[..]), (10, &by_age), (11, &SMALL_SEGMENTS)] {
        simulate(seed, async {
            let mut cluster = filled(&QUICK_RETENTION, configs, 20).await;
            cluster.kill(3).await;
            cluster.wait_for_isr(TOPIC, 0, &[1, 2]).await;
            write(&cluster, 20..60).await;
            if configs.len() == 1 {
                delete_records(&cluster, 45).await;
            }
            sleep(&cluster, 5).await;
            cluster.restart(3).await;
            cluster.wait_for_isr(TOPIC, 0, &ALL).await;
            wait_for_first_stored(&cluster, |first| first > 30).await;
            assert_no_findings(&cluster).await;
        });
    }
}

#[test]
fn a_segment_with_older_records_expires_nothing() {
    for (seed, is_active) in [(12, false), (13, true)] {
        simulate(seed, async move {
            let mut cluster = filled(&QUICK_RETENTION, if is_active { &[] } else { &SMALL_SEGMENTS }, 40).await;
            cluster.create_topic("old", 1, 3, &[("retention.ms", "-1")]).await;
            let (leader, first) = (cluster.wait_for_leader("old", 0).await, folder("t-0").join(FIRST));
            for number in 0..batches::read_bytes(&cluster.disk(1).peek(&first).unwrap()).unwrap().len() {
                let records = batches::of_values(cluster.os().clock.now().0 - 30 * DAY_MS, &[&value(number as i64 + 1000)]);
                cluster.client(leader).await.call(&requests::produce("old", records), 12).await.unwrap();
            }
            cluster.stop(1).await;
            cluster.write_file(1, &first, &cluster.disk(1).peek(&folder("old-0").join(FIRST)).unwrap());
            cluster.remove(1, &first.with_extension("timeindex"));
            cluster.remove(1, &folder("milena-closed-logs"));
            cluster.restart(1).await;
            sleep(&cluster, 5).await;
            let_first_lead(&cluster).await;
            sleep(&cluster, 5).await;
            cluster.scrub(1).await;
            sleep(&cluster, 5).await;
            assert_whole(&cluster, &ALL, 40).await;
        });
    }
}

#[test]
fn retention_by_age_waits_for_a_second_replica() {
    simulate(14, async {
        let mut cluster = TestCluster::builder().combined(3).options(&OPTIONS).options(&QUICK_RETENTION).start().await;
        create(&cluster, &[1, 3], &[("retention.ms", "3000")]).await;
        write(&cluster, 0..10).await;
        cluster.stop(3).await;
        sleep(&cluster, 8).await;
        assert_eq!(read(&cluster, 1, 0).await.unwrap().len(), 10);
        cluster.restart(3).await;
        cluster.wait_for("the expiry", async || [1, 3].iter().all(|node| stored_offsets(&cluster, *node).is_empty()).then_some(())).await;
    });
}
