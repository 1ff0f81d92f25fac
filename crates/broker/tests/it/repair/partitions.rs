//! Damage to partition logs.

use milena_protocol::batch::builder::BatchOptions;
use milena_protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestTopic};
use milena_testkit::cluster::Status;
use milena_testkit::simulate;

use super::*;

/// Node 2 is the last in-sync replica but one, and starts before node 3.
#[test]
fn a_replica_that_lost_files_while_it_was_stopped_does_not_lead() {
    type Loss = fn(&TestCluster, &milena_testkit::cluster::Files);
    let losses: [Loss; 6] = [
        |cluster, _| cluster.remove(2, &folder("t-0")),
        |cluster, older| cluster.restore_folder(2, &folder("t-0"), older),
        |cluster, _| cluster.remove(2, &segments(cluster, 2)[0]),
        |cluster, _| cluster.remove(2, &segments(cluster, 2)[1]),
        |cluster, _| cluster.remove(2, segments(cluster, 2).last().unwrap()),
        |cluster, _| cluster.write_file(2, &segments(cluster, 2)[1], b""),
    ];
    for (seed, loss) in (0..).zip(losses) {
        simulate(seed, async move {
            let mut cluster = filled(&[], &SMALL_SEGMENTS, 10).await;
            let older = cluster.read_files(2, &folder("t-0"));
            write(&cluster, 10..30).await;
            stop_all(&mut cluster).await;
            loss(&cluster, &older);
            cluster.restart_all(&[1, 2]).await;
            sleep(&cluster, 20).await;
            cluster.restart(3).await;
            assert_whole(&cluster, &ALL, 30).await;
        });
    }
}

#[test]
fn a_restored_directory_with_records_that_were_truncated_later_rejoins() {
    simulate(11, async {
        let mut cluster = TestCluster::builder().controllers(1).brokers(3).start().await;
        create(&cluster, &[2, 3, 4], &[]).await;
        write(&cluster, 0..10).await;
        cluster.partition(&[2]);
        let mut unreplicated = requests::produce(TOPIC, batches::of_values(cluster.os().clock.now().0, &[b"never committed"]));
        unreplicated.acks = 1;
        assert_eq!(cluster.client(2).await.call(&unreplicated, 12).await.unwrap().responses[0].partition_responses[0].error_code, 0);
        let older = cluster.read_files(2, &folder("t-0"));
        assert_eq!(batches::read_bytes(&older[FIRST]).unwrap().len(), 11);
        cluster.kill(2).await;
        cluster.wait_for_isr(TOPIC, 0, &[3, 4]).await;
        cluster.heal();
        write(&cluster, 10..30).await;
        cluster.restart(2).await;
        assert_whole(&cluster, &[2, 3, 4], 30).await;
        cluster.stop(2).await;
        cluster.restore_folder(2, &folder("t-0"), &older);
        cluster.restart(2).await;
        assert_whole(&cluster, &[2, 3, 4], 30).await;
    });
}

#[test]
fn a_damaged_leader_is_repaired_and_refills_a_new_disk() {
    simulate(1, async {
        let mut cluster = filled(&[], &[], 30).await;
        damage_record(&cluster, 1, 5);
        cluster.disk(1).set_cold(true);
        assert_eq!(read(&cluster, 1, 0).await.unwrap_err().0, 5);
        cluster.stop(3).await;
        cluster.wipe(3);
        cluster.restart(3).await;
        assert_whole(&cluster, &ALL, 30).await;
    });
}

/// The leader sends the batch from its page cache, so only the follower notices.
#[test]
fn a_follower_reports_a_corrupt_batch() {
    simulate(2, async {
        let mut cluster = filled(&[], &[], 3).await;
        cluster.stop(3).await;
        write(&cluster, 3..30).await;
        damage_record(&cluster, 1, 5);
        cluster.restart(3).await;
        assert_whole(&cluster, &ALL, 30).await;
    });
}

#[test]
fn a_lagging_consumer_is_not_sent_a_corrupt_batch_from_the_page_cache() {
    simulate(11, async {
        let cluster = filled(&[], &[], 200).await;
        damage_record(&cluster, 1, 150);
        assert_eq!(read(&cluster, 1, 0).await.unwrap_err().0, 150);
        assert_whole(&cluster, &ALL, 200).await;
    });
}

#[test]
fn a_reader_that_waits_behind_a_transaction_is_not_sent_a_corrupt_batch_from_the_disk() {
    simulate(12, async {
        let cluster = filled(&[("transaction.state.log.num.partitions", "1")], &[], 0).await;
        let (coordinator, producer) = transactor(&cluster).await;
        cluster.client(1).await.call(&producer.produce((TOPIC, 0), 0, cluster.os().clock.now().0, &value(0)), 12).await.unwrap();
        write(&cluster, 1..3).await;
        let mut request = requests::fetch(TOPIC, 0, 1 << 20);
        (request.isolation_level, request.max_wait_ms, request.min_bytes) = (1, 10_000, 1);
        let waiting = async { cluster.client(1).await.call(&request, 12).await.unwrap().responses.remove(0).partitions.remove(0) };
        let committing = async {
            sleep(&cluster, 1).await;
            cluster.disk(1).set_cold(true);
            damage_record(&cluster, 1, 2);
            assert_eq!(cluster.client(coordinator).await.call(&producer.end(true), 5).await.unwrap().error_code, 0);
        };
        let (data, ()) = tokio::join!(waiting, committing);
        assert_eq!(batches::read(&data.records).expect("no corrupt batch").len(), 2);
    });
}

#[test]
fn replicas_that_are_all_damaged_repair_each_other() {
    simulate(3, async {
        let cluster = filled(&[], &[], 30).await;
        for (node, number) in [(1, 5), (1, 6), (2, 6), (2, 7), (3, 7), (3, 5)] {
            damage_record(&cluster, node, number);
        }
        for node in ALL {
            assert!(!cluster.scrub(node).await.repairs.is_empty());
        }
        assert_whole(&cluster, &ALL, 30).await;
    });
}

#[test]
fn an_index_that_disappears_is_rebuilt() {
    simulate(12, async {
        let mut cluster = filled(&[], &SMALL_SEGMENTS, 30).await;
        cluster.stop(2).await;
        cluster.restart(2).await;
        let index = folder("t-0").join(FIRST).with_extension("index");
        cluster.remove(2, &index);
        cluster.wait_for("offset 5", async || read(&cluster, 2, 5).await.ok()).await;
        assert_whole(&cluster, &ALL, 30).await;
    });
}

#[test]
fn deleted_records_stay_deleted_when_the_checkpoint_of_log_starts_is_corrupt() {
    for is_clean in [true, false] {
        simulate(13, async move {
            let mut cluster = TestCluster::builder().combined(1).start().await;
            create(&cluster, &[1], &[]).await;
            write(&cluster, 0..10).await;
            delete_records(&cluster, 4).await;
            if is_clean {
                cluster.stop(1).await
            } else {
                cluster.power_off(&[1]).await
            }
            cluster.write_file(1, &folder("log-start-offset-checkpoint"), &[0; 20]);
            cluster.restart(1).await;
            assert_eq!(cluster.wait_for("offset 4", async || read(&cluster, 1, 4).await.ok()).await.len(), 6);
            assert_eq!(read(&cluster, 1, 3).await.unwrap_err(), (3, ErrorCode::OffsetOutOfRange));
        });
    }
}

#[test]
fn a_retry_of_a_batch_that_was_given_up_is_not_acknowledged() {
    simulate(14, async {
        let mut cluster = TestCluster::builder().combined(3).options(&OPTIONS).start().await;
        create(&cluster, &[1, 2], &[]).await;
        let batch = |number: i32| {
            let options = BatchOptions { producer_id: 7, producer_epoch: 0, base_sequence: number, ..Default::default() };
            batches::of_values_with(options, 0, &[&value(number.into())])
        };
        assert_eq!(send(&cluster, cluster.wait_for_leader(TOPIC, 0).await, batch(0)).await, ErrorCode::None);
        cluster.kill(2).await;
        for number in [1, 2] {
            let mut request = requests::produce(TOPIC, batch(number));
            request.acks = 1;
            let response = cluster.client(1).await.call(&request, 12).await.unwrap();
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
        damage_record(&cluster, 1, 1);
        cluster.storage(1, &StorageRequest::Scrub { topic: None }).await.unwrap();
        cluster.wait_for("the hole", async || report(&cluster, 1).await.replicas.iter().any(|it| !it.holes.is_empty()).then_some(())).await;
        accept_loss(&cluster, 1).await;
        sleep(&cluster, 20).await;
        cluster.restart(2).await;
        cluster.wait_for_isr(TOPIC, 0, &[1, 2]).await;
        let leader = cluster.wait_for_leader(TOPIC, 0).await;
        let code = send(&cluster, leader, batch(1)).await;
        let is_stored = read(&cluster, leader, 0).await.unwrap().iter().any(|record| record.value.as_deref() == Some(&value(1)[..]));
        assert_eq!((code, is_stored), (ErrorCode::OutOfOrderSequenceNumber, false));
    });
}

#[test]
fn a_running_leader_that_loses_its_files_is_repaired_or_stops() {
    type Loss = fn(&TestCluster);
    let losses: [Loss; 2] =
        [|cluster| cluster.remove(1, &folder("t-0")), |cluster| segments(cluster, 1).iter().for_each(|path| cluster.remove(1, path))];
    for (seed, loss) in (0..).zip(losses) {
        simulate(seed, async move {
            let mut cluster = filled(&[], &SMALL_SEGMENTS, 30).await;
            sleep(&cluster, 10).await;
            loss(&cluster);
            cluster.storage(1, &StorageRequest::Scrub { topic: None }).await.unwrap();
            let stored = |cluster: &TestCluster, node| -> Vec<u8> {
                segments(cluster, node).iter().flat_map(|path| cluster.disk(node).peek(path).unwrap()).collect()
            };
            let has_reacted = async || (cluster.status(1) != Status::Running || stored(&cluster, 1) == stored(&cluster, 2)).then_some(());
            cluster.wait_for("a repair or a failure", has_reacted).await;
            sleep(&cluster, 40).await;
            if let Status::Failed(reason) = cluster.status(1) {
                assert!(reason.contains("restart the broker"), "{reason}");
                cluster.kill(1).await;
                cluster.restart(1).await;
            }
            assert_whole(&cluster, &ALL, 30).await;
        });
    }
}

#[test]
fn a_retry_is_recognized_after_the_producer_snapshot_is_lost() {
    simulate(15, async {
        let mut cluster = TestCluster::builder().combined(1).start().await;
        create(&cluster, &[1], &[]).await;
        let options = BatchOptions { producer_id: 7, producer_epoch: 0, base_sequence: 0, ..Default::default() };
        let batch = batches::of_values_with(options, cluster.os().clock.now().0, &[&value(0)]);
        assert_eq!(send(&cluster, cluster.wait_for_leader(TOPIC, 0).await, batch.clone()).await, ErrorCode::None);
        cluster.stop(1).await;
        cluster.remove(1, &folder("t-0").join("00000000000000000001.snapshot"));
        cluster.remove(1, &folder("milena-closed-logs"));
        cluster.restart(1).await;
        assert_eq!(send(&cluster, cluster.wait_for_leader(TOPIC, 0).await, batch).await, ErrorCode::None);
        assert_eq!(read(&cluster, 1, 0).await.unwrap().len(), 1);
    });
}

#[test]
fn the_background_scrub_repairs_what_nobody_reads() {
    simulate(4, async {
        let cluster = filled(&[("milena.scrub.interval.ms", "10000")], &SMALL_SEGMENTS, 30).await;
        let intact = cluster.disk(2).peek(&folder("t-0").join(FIRST));
        damage_record(&cluster, 2, 1);
        let repair = cluster.wait_for("the repair", async || report(&cluster, 2).await.repairs.pop()).await;
        assert_eq!((repair.offsets, cluster.disk(2).peek(&folder("t-0").join(FIRST))), (1..2, intact));
    });
}

#[test]
fn a_damaged_offset_commit_is_never_loaded() {
    simulate(5, async {
        let mut cluster = filled(&[], &[], 1).await;
        let first = commit(&cluster, 40).await;
        let replicas = cluster.wait_for_partition("__consumer_offsets", 0, "its replicas", |_| true).await.replica_nodes;
        let (next, path) = (replicas[1], folder("__consumer_offsets-0").join(FIRST));
        let stored = cluster.wait_for("the copy", async || cluster.disk(next).peek(&path).filter(|bytes| !bytes.is_empty())).await;
        cluster.flip_bit(next, &path, stored.windows(8).rposition(|it| it == 40_i64.to_be_bytes()).unwrap() + 6, 4);
        cluster.stop(first).await;
        let topics = Some(vec![OffsetFetchRequestTopic { name: TOPIC.to_owned(), partition_indexes: vec![0], ..Default::default() }]);
        let request = OffsetFetchRequest { group_id: "g".to_owned(), topics, ..Default::default() };
        let fetching = async || {
            let node = coordinator(&cluster, next).await.filter(|node| *node != first)?;
            Some(cluster.client(node).await.call(&request, 7).await.unwrap()).filter(|response| response.error_code == 0)
        };
        assert_eq!(cluster.wait_for("the next coordinator", fetching).await.topics[0].partitions[0].committed_offset, 40);
    });
}

#[test]
fn a_single_replica_reports_its_damage_until_the_loss_is_accepted() {
    for (seed, is_killed) in [(6, false), (7, true)] {
        simulate(seed, async move {
            let mut cluster = TestCluster::start(1).await;
            create(&cluster, &[1], &[]).await;
            write(&cluster, 0..10).await;
            cluster.stop(1).await;
            cluster.restart(1).await;
            if is_killed {
                cluster.kill(1).await
            } else {
                cluster.stop(1).await
            }
            damage_record(&cluster, 1, 4);
            cluster.restart(1).await;
            cluster.wait_for_leader(TOPIC, 0).await;
            assert_eq!(read(&cluster, 1, 0).await.unwrap_err().0, 4);
            assert_eq!(
                cluster.scrub(1).await.replicas[0].problems(),
                ["offsets 4 to 4 are corrupt or missing; no other replica can supply them"]
            );
            assert_eq!(read(&cluster, 1, 5).await.unwrap().len(), 5);
            accept_loss(&cluster, 1).await;
            let records = cluster.wait_for("the gap", async || read(&cluster, 1, 0).await.ok()).await;
            assert_eq!(records.iter().map(|record| record.offset).collect::<Vec<_>>(), [0, 1, 2, 3, 5, 6, 7, 8, 9]);
            cluster.kill(1).await;
            cluster.restart(1).await;
            write(&cluster, 10..11).await;
            assert_eq!((read(&cluster, 1, 0).await.unwrap().len(), cluster.scrub(1).await.replicas), (10, vec![]));
        });
    }
}

#[test]
fn a_tombstone_outlives_the_absence_of_a_replica() {
    simulate(8, async {
        let compacted =
            [("cleanup.policy", "compact"), ("delete.retention.ms", "1000"), ("segment.ms", "500"), ("min.cleanable.dirty.ratio", "0.01")];
        let mut cluster = filled(&[("log.cleaner.backoff.ms", "300"), ("log.initial.task.delay.ms", "100")], &compacted, 0).await;
        let put = async |cluster: &TestCluster, key: &[u8], value: Option<&[u8]>| {
            let records = batches::of_keys(cluster.os().clock.now().0, &[(key, value)]);
            assert_eq!(send(cluster, 1, records).await, ErrorCode::None);
            sleep(cluster, 1).await;
        };
        put(&cluster, b"gone", Some(b"old")).await;
        cluster.stop(3).await;
        put(&cluster, b"gone", None).await;
        for _ in 0..20 {
            put(&cluster, b"filler", Some(b"1")).await;
        }
        cluster.restart(3).await;
        cluster.wait_for_isr(TOPIC, 0, &ALL).await;
        let of_gone = async |node| -> Vec<Stored> {
            read(&cluster, node, 0).await.unwrap().into_iter().filter(|record| record.key.as_deref() == Some(b"gone")).collect()
        };
        sleep(&cluster, 1).await;
        assert_eq!(of_gone(3).await.pop().and_then(|record| record.value), None, "the deleted key is back");
        for _ in 0..20 {
            put(&cluster, b"filler", Some(b"2")).await;
        }
        for node in ALL {
            assert_eq!(of_gone(node).await, [], "the tombstone goes once every replica has applied it");
        }
    });
}

#[test]
fn an_unclean_election_picks_the_most_complete_log_and_the_rest_is_set_aside() {
    simulate(9, async {
        let mut cluster = TestCluster::builder().controllers(1).brokers(3).start().await;
        create(&cluster, &[2, 3, 4], &[("min.insync.replicas", "1")]).await;
        write(&cluster, 0..1).await;
        cluster.stop(2).await;
        write(&cluster, 1..29).await;
        cluster.stop(3).await;
        write(&cluster, 29..30).await;
        cluster.stop(4).await;
        cluster.restart_all(&[2, 3]).await;
        sleep(&cluster, 12).await;
        assert_eq!(report(&cluster, 3).await.replicas[0].log_end, 29);
        elect(&cluster, 2, true).await;
        assert_whole(&cluster, &[2, 3], 29).await;
        cluster.restart(4).await;
        assert_whole(&cluster, &[2, 3, 4], 29).await;
        let stray = report(&cluster, 4).await.directories.remove(0).strays.into_keys().next().expect("a stray directory");
        let kept = cluster.read_files(4, &folder(&stray)).into_iter().find(|(name, _)| name.ends_with(".log")).unwrap().1;
        assert_eq!(batches::read_bytes(&kept).unwrap()[0].value.as_deref(), Some(&value(29)[..]));
    });
}

/// A restored copy of a whole log directory has marks that agree with its logs.
#[test]
fn a_follower_keeps_committed_records_that_its_leader_lacks() {
    simulate(10, async {
        let mut cluster = filled(&[], &[], 30).await;
        sleep(&cluster, 1).await;
        stop_all(&mut cluster).await;
        for name in cluster.disk(2).peek_names(Path::new(LOG_DIR)) {
            if name == "t-0" || name.starts_with("milena-") || name.ends_with("-checkpoint") {
                cluster.remove(2, &folder(&name));
            }
        }
        cluster.restart_all(&[1, 2]).await;
        sleep(&cluster, 20).await;
        cluster.restart(3).await;
        sleep(&cluster, 20).await;
        for node in [1, 3] {
            let stored = cluster.disk(node).peek(&folder("t-0").join(FIRST)).unwrap();
            assert_eq!(batches::read_bytes(&stored).unwrap().len(), 30, "node {node}");
            assert_eq!(report(&cluster, node).await.replicas[0].refused, Some(0..30));
        }
        // The way back: take the leader away, and elect the most complete log.
        cluster.stop(2).await;
        sleep(&cluster, 5).await;
        elect(&cluster, 1, true).await;
        cluster.restart(2).await;
        assert_whole(&cluster, &ALL, 30).await;
    });
}

/// The periodic checkpoint reads only the partitions that have changed, and must keep the entries of the others.
#[test]
fn periodic_checkpoints_follow_writes_and_keep_idle_partitions() {
    use milena_engine::log::checkpoint::{HIGH_WATERMARKS, parse_offsets};
    use milena_engine::log::marks::{self, LOG_MARKS};

    simulate(12, async {
        let cluster = filled(&[], &[], 1).await;
        let mut idle = 0;
        // These rounds span a full checkpoint, and two changes of the table of partitions.
        for end in 2..16 {
            if end % 7 == 3 {
                cluster.create_topic(&format!("idle-{end}"), 4, 3, &[]).await;
                idle += 4;
            }
            write(&cluster, end - 1..end).await;
            sleep(&cluster, 7).await;
            let expected: Vec<i64> = std::iter::repeat_n(0, idle).chain([end]).collect();
            for node in ALL {
                let read = |name| cluster.disk(node).peek(&folder(name)).unwrap();
                let mut committed: Vec<i64> = marks::parse(&read(LOG_MARKS)).unwrap().values().map(|marks| marks.committed.get()).collect();
                committed.sort_unstable();
                let watermarks: Vec<i64> = parse_offsets(&read(HIGH_WATERMARKS)).unwrap().values().map(|offset| offset.get()).collect();
                assert_eq!((&committed, &watermarks), (&expected, &expected), "node {node}");
            }
        }
    });
}
