//! Several clusters on one prefix, and brokers that see different stores.

use milena_admin::storage::restore::claim;
use milena_engine::tier::report::Report;
use milena_os::disk::Disk;

use super::*;
use crate::adopted::write_all;
use crate::kept_formats::tree;

#[test]
fn a_second_cluster_on_the_prefix_is_refused() {
    for (seed, has_same_id) in [(1, false), (2, true)] {
        simulate(seed, async move {
            let first = evicted(1, &[], 10).await;
            let before = contents(&first);
            let second = builder().second_cluster().with_first_id(has_same_id).combined(1).start().await;
            second.create_topic(TOPIC, 1, 1, &TIERED).await;
            write(&second, 0..20).await;
            sleep(&second, 4).await;
            assert!(problems(&second, 11).await.contains("belongs to cluster"));
            assert!(claim(&second, true).await.unwrap_err().contains("none of this cluster's topics"));
            assert!(contents(&first) == before && local_bytes(&second, 11) == 20 * 170);
        });
    }
}

#[test]
fn a_running_owner_is_fenced_only_on_request_and_can_take_the_prefix_back() {
    for (seed, has_same_id) in [(3, false), (4, true)] {
        simulate(seed, async move {
            let mut live = evicted(1, &[], 10).await;
            let mut drill = builder().second_cluster().with_first_id(has_same_id).combined(1).start().await;
            assert!(restore_with(&drill, |_| {}).await.contains("is running"));
            assert_eq!(restore_with(&drill, |options| options.fences_live_owner = true).await, "");
            write(&live, 10..20).await;
            write(&drill, 100..120).await;
            wait_for_eviction(&drill).await;
            wait_for_problem(&live, 1, "has taken the store's prefix over").await;
            live.stop(1).await;
            live.restart(1).await;
            assert_serves(&live, 0..20).await;

            assert!(restore_with(&live, |_| {}).await.contains("milena cluster tier claim"));
            assert!(claim(&live, false).await.unwrap_err().contains("is running"));
            drill.kill(11).await;
            sleep(&live, 4).await;
            assert_eq!(claim(&live, false).await, Ok(()));
            wait_for_eviction(&live).await;
            assert_serves(&live, 0..20).await;
            assert_eq!(verify(&live, Depth::All).await + &problems(&live, 1).await, "");
        });
    }
}

#[test]
fn the_former_owner_deletes_nothing_after_a_takeover() {
    for (seed, has_same_id, deletes_topic) in [(5, false, true), (6, true, true), (7, true, false)] {
        simulate(seed, async move {
            let mut former = evicted(1, &[], 10).await;
            former.kill(1).await;
            let cluster = builder().second_cluster().with_first_id(has_same_id).combined(1).start().await;
            assert_eq!(restore_with(&cluster, |_| {}).await, "");
            former.restart(1).await;
            if deletes_topic {
                delete_topic(&former, TOPIC).await;
            } else {
                delete_records(&former, 10).await;
            }
            sleep(&cluster, 3).await;
            assert_eq!(verify(&cluster, Depth::All).await, "");
            assert_serves(&cluster, 0..10).await;
        });
    }
}

#[test]
fn a_rehearsal_follows_the_owners_retention_and_never_writes() {
    simulate(8, async {
        let live = evicted(3, &[], 20).await;
        let mut rehearsal = builder().second_cluster().combined(3).options(&PROMPT).start().await;
        let before = contents(&live);
        assert_eq!(restore_with(&rehearsal, |options| options.is_rehearsal = true).await, "");
        write(&rehearsal, 20..30).await;
        rehearsal.kill_all(&[11, 12, 13]).await;
        rehearsal.restart_all(&[11, 12, 13]).await;
        sleep(&rehearsal, 5).await;
        assert!(restore_with(&rehearsal, |options| options.fences_live_owner = true).await.contains("can never write"));
        assert!(claim(&rehearsal, true).await.unwrap_err().contains("can never write"));
        assert!(contents(&live) == before);

        write(&live, 100..120).await;
        delete_records(&live, 15).await;
        wait_for_eviction(&live).await;
        rehearsal.kill_all(&[11, 12, 13]).await;
        rehearsal.restart_all(&[11, 12, 13]).await;
        rehearsal.wait_for("the owner's start", async || (list_offset(&rehearsal, -2).await == Ok(15)).then_some(())).await;
        assert_serves(&rehearsal, 15..30).await;
        assert_eq!(problems(&rehearsal, 11).await, "");
    });
}

#[test]
fn a_finished_rehearsal_takes_no_later_record_of_the_owner() {
    for replicas in [1, 2] {
        simulate(8, async move {
            let live = builder().combined(1).brokers(1).options(&PROMPT).start().await;
            live.create_topic(TOPIC, 1, replicas, &TIERED).await;
            write(&live, 0..20).await;
            sleep(&live, 4).await;
            let mut rehearsal = builder().second_cluster().controllers(1).brokers(2).options(&PROMPT).start().await;
            assert_eq!(restore_with(&rehearsal, |options| options.is_rehearsal = true).await, "");
            write(&live, 20..40).await;
            sleep(&live, 4).await;
            assert!(restore_with(&rehearsal, |options| options.is_rehearsal = true).await.contains("rehearse again on a new cluster"));

            let leader = rehearsal.wait_for_leader(TOPIC, 0).await;
            rehearsal.stop(leader).await;
            if replicas == 1 {
                rehearsal.wipe(leader);
                rehearsal.restart(leader).await;
                wait_for_problem(&rehearsal, leader, "has lost the partition's log").await;
            } else {
                sleep(&rehearsal, 5).await;
                rehearsal.restart(leader).await;
                assert_ne!(rehearsal.wait_for_leader(TOPIC, 0).await, leader);
                assert_eq!(state(&rehearsal, TOPIC).await.log_end, 20);
                assert_serves(&rehearsal, 0..20).await;
            }
        });
    }
}

#[test]
fn a_broker_with_another_prefix_reports_it_and_evicts_nothing() {
    for wrong in [1, 2] {
        simulate(9, async move {
            let cluster = builder().combined(1).brokers(1).node_options(wrong, &[("rsm.config.key.prefix", "typo/")]).start().await;
            cluster.create_topic(TOPIC, 1, 2, &TIERED).await;
            write(&cluster, 0..20).await;
            sleep(&cluster, 4).await;
            let mut reporting = Vec::new();
            for node in [1, 2] {
                reporting.extend(problems(&cluster, node).await.contains("another store").then_some(node));
            }
            assert!(reporting.len() == 1 && local_bytes(&cluster, reporting[0]) == 20 * 170, "{reporting:?}");
        });
    }
}

/// Such as a mount point whose file system is not mounted.
#[test]
fn an_empty_store_is_claimed_again_only_on_request() {
    simulate(10, async {
        let cluster = builder().combined(1).options(&PROMPT).start().await;
        cluster.create_topic(TOPIC, 1, 1, &TIERED[..3]).await;
        write(&cluster, 0..10).await;
        sleep(&cluster, 2).await;
        cluster.network().store().with_objects(BTreeMap::clear);
        configure(&cluster, &[TIERED[3]]).await;
        wait_for_problem(&cluster, 1, "another store").await;
        sleep(&cluster, 3).await;
        assert!(contents(&cluster).is_empty() && local_bytes(&cluster, 1) == 10 * 170);
        assert_eq!(claim(&cluster, false).await, Ok(()));
        wait_for_eviction(&cluster).await;
        assert_serves(&cluster, 0..10).await;
    });
}

#[test]
fn a_store_that_ignores_conditions_gets_no_records() {
    simulate(11, async {
        let mut cluster = builder().combined(1).format();
        cluster.network().store().set_faults(|faults| faults.ignores_conditions = true);
        cluster.restart(1).await;
        cluster.create_topic(TOPIC, 1, 1, &TIERED).await;
        write(&cluster, 0..20).await;
        sleep(&cluster, 3).await;
        assert!(problems(&cluster, 1).await.contains("ignores conditional writes") && stored_bytes(&cluster) == 0);
    });
}

/// Restores a successor, which evicts offsets 10 to 29, and lets the original write ten others and take the prefix back.
async fn taken_back(meanwhile: impl AsyncFnOnce(&TestCluster)) -> (TestCluster, TestCluster) {
    let mut original = evicted(1, &[], 10).await;
    original.kill(1).await;
    let successor = builder().second_cluster().combined(1).start().await;
    assert_eq!(restore_with(&successor, |_| {}).await, "");
    write(&successor, 100..120).await;
    wait_for_eviction(&successor).await;
    meanwhile(&successor).await;
    sleep(&successor, 2).await;
    original.restart(1).await;
    write(&original, 10..20).await;
    assert_eq!(claim(&original, true).await, Ok(()));
    sleep(&original, 3).await;
    (original, successor)
}

#[test]
fn a_cluster_whose_records_were_replaced_serves_no_others_and_cannot_claim_again() {
    simulate(12, async {
        let (original, mut successor) = taken_back(async |successor| successor.create_topic("only-there", 1, 1, &TIERED).await).await;
        assert_eq!(verify(&original, Depth::All).await + &problems(&original, 1).await, "");
        successor.kill(11).await;
        successor.restart(11).await;
        assert_eq!(read(&successor, 11, 10).await, Err(ErrorCode::KafkaStorageError));
        assert!(claim(&successor, true).await.unwrap_err().contains("has taken the prefix back"));
    });
}

#[test]
fn records_that_the_other_owner_deleted_are_reported_and_stop_a_restore() {
    for (seed, deletes_topic) in [(13, true), (14, false)] {
        simulate(seed, async move {
            let delete = async |it: &TestCluster| if deletes_topic { delete_topic(it, TOPIC).await } else { delete_records(it, 15).await };
            let (mut original, _successor) = taken_back(delete).await;
            assert!(report(&original, 1).await.loss.unwrap().contains("offsets 0 to 9"));
            original.kill(1).await;
            let third = builder().third_cluster().combined(1).start().await;
            assert!(verify(&third, Depth::None).await.contains("its leader had reported that the store lacks"));
        });
    }
}

#[test]
fn a_disk_from_a_snapshot_changes_nothing_in_the_store_until_it_claims_the_prefix() {
    simulate(15, async {
        let mut cluster = evicted(1, &[], 10).await;
        cluster.stop(1).await;
        let snapshot = tree(&Disk::Sim(cluster.disk(1).clone()), Path::new(LOG_DIR));
        cluster.restart(1).await;
        write(&cluster, 100..120).await;
        wait_for_eviction(&cluster).await;
        cluster.stop(1).await;
        cluster.remove(1, Path::new(LOG_DIR));
        write_all(&Disk::Sim(cluster.disk(1).clone()), &snapshot);
        let before = contents(&cluster);
        cluster.restart(1).await;
        write(&cluster, 10..15).await;
        sleep(&cluster, 5).await;
        assert!(report(&cluster, 1).await.loss.unwrap().contains("snapshot") && contents(&cluster) == before);
        assert_eq!(claim(&cluster, false).await, Ok(()));
        wait_for_eviction(&cluster).await;
        assert_serves(&cluster, 0..15).await;
    });
}

#[test]
fn a_broker_stops_writing_when_a_copy_replaces_its_report() {
    simulate(16, async {
        let cluster = evicted(1, &[], 10).await;
        cluster.network().store().with_objects(|all| {
            let mut report = Report::parse(&all["reports/1-1"]).unwrap();
            report.process ^= 1;
            all.insert("reports/1-1".to_owned(), report.to_bytes().into());
        });
        wait_for_problem(&cluster, 1, "a copy of this cluster").await;
        delete_topic(&cluster, TOPIC).await;
        sleep(&cluster, 3).await;
        assert_eq!(stored_bytes(&cluster), 10 * 170);
    });
}
