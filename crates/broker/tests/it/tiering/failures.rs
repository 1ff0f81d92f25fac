//! A store that is down, slow or has lost objects, and replicas that have lost files or records.

use milena_engine::log::marks;
use milena_protocol::messages::elect_leaders_request::ElectLeadersRequest;

use super::*;

/// Aiven #596: uploads stopped in silence. apache/kafka#21049: local segments outlived the total retention.
#[test]
fn an_outage_is_reported_keeps_the_records_and_does_not_stop_retention() {
    simulate(1, async {
        let mut cluster = evicted(1, &[], 10).await;
        cluster.network().store().set_faults(|faults| faults.failures = 1000);
        write(&cluster, 10..30).await;
        sleep(&cluster, 5).await;
        assert!(problems(&cluster, 1).await.contains("t-0") && state(&cluster, TOPIC).await.upload_delay_ms >= 4000);
        assert_eq!(read(&cluster, 1, 10).await.unwrap().len(), 20);
        assert_eq!(read(&cluster, 1, 0).await, Err(ErrorCode::KafkaStorageError));
        configure(&cluster, &[("retention.ms", "2000")]).await;
        wait_for_eviction(&cluster).await;

        configure(&cluster, &[("retention.ms", "-1")]).await;
        cluster.kill(1).await;
        cluster.restart(1).await;
        write(&cluster, 30..40).await;
        cluster.network().store().set_faults(|faults| faults.failures = 0);
        wait_for_eviction(&cluster).await;
        assert_serves(&cluster, 30..40).await;
        assert_eq!(stored_bytes(&cluster), 10 * 170);
    });
}

/// Aiven #483: a fetch's timeout cancelled its download. Redpanda #8331: shutdown waited for the store.
#[test]
fn a_slow_store_delays_only_its_own_readers() {
    simulate(2, async {
        let mut cluster = evicted(1, &[], 10).await;
        cluster.network().store().set_faults(|faults| faults.hangs = true);
        cluster.stop(1).await;
        cluster.restart(1).await;
        write(&cluster, 10..12).await;
        let waiting = fetch(&cluster, 1, 0).await;
        assert_eq!((waiting.error_code, batches::read(&waiting.records).unwrap().len()), (0, 0));
        assert_eq!((list_offset(&cluster, -2).await, list_offset(&cluster, 0).await), (Ok(0), Err(ErrorCode::RequestTimedOut)));
        cluster.network().store().set_faults(|faults| (faults.hangs, faults.latency) = (false, Duration::from_secs(3)));
        assert_serves(&cluster, 0..12).await;
    });
}

#[test]
fn a_missing_or_corrupt_object_is_named_and_never_skipped() {
    for (seed, suffix, is_removed) in [(3, "0.log", true), (4, "0.log", false), (5, "index", true), (6, "index", false)] {
        simulate(seed, async move {
            let mut cluster = evicted(1, &[], 20).await;
            let name = objects(&cluster)[1].replace("0.log", suffix);
            cluster.network().store().with_objects(|all| {
                let mut bytes = all.remove(&name).unwrap().to_vec();
                // In a batch, this is the leader epoch, which its own CRC does not cover.
                bytes[15] ^= 1;
                all.extend((!is_removed).then(|| (name.clone(), bytes.into())));
            });
            cluster.stop(1).await;
            cluster.restart(1).await;
            assert_eq!(read(&cluster, 1, 0).await, Err(ErrorCode::CorruptMessage));
            assert!(problems(&cluster, 1).await.contains(&name));
            sleep(&cluster, if seed == 4 { 310 } else { 0 }).await;
            assert!(cluster.storage(1, &StorageRequest::Describe).await.unwrap().tier.unwrap().loss.is_some());
            delete_records(&cluster, 15).await;
            cluster.wait_for("the end of the problem", async || problems(&cluster, 1).await.is_empty().then_some(())).await;
            assert_serves(&cluster, 15..20).await;
        });
    }
}

#[test]
fn a_store_that_loses_objects_makes_no_replica_evict_them() {
    for (seed, lost) in [(7, "/segments/"), (8, "topics/"), (17, ".log"), (18, "/index")] {
        simulate(seed, async move {
            let cluster = builder().combined(3).start().await;
            cluster.create_topic(TOPIC, 1, 3, &TIERED[..3]).await;
            write(&cluster, 0..20).await;
            sleep(&cluster, 2).await;
            cluster.network().store().with_objects(|all| all.retain(|name, _| !name.contains(lost)));
            configure(&cluster, &[TIERED[3]]).await;
            wait_for_eviction(&cluster).await;
            assert_serves(&cluster, 0..20).await;
        });
    }
}

#[test]
fn lost_or_older_log_marks_delete_nothing_from_the_tier() {
    for (seed, nodes, is_older) in [(9, 1, false), (10, 3, false), (11, 1, true), (12, 3, true)] {
        simulate(seed, async move {
            let mut cluster = builder().combined(nodes).start().await;
            cluster.create_topic(TOPIC, 1, nodes as i16, &TIERED).await;
            let (ids, marks) = (cluster.ids(), Path::new(LOG_DIR).join("milena-log-marks"));
            let leader = cluster.wait_for_leader(TOPIC, 0).await;
            cluster.stop(leader).await;
            let older = cluster.disk(leader).peek(&marks).unwrap();
            cluster.restart(leader).await;
            write(&cluster, 0..20).await;
            wait_for_eviction(&cluster).await;
            cluster.kill_all(&ids).await;
            cluster.write_file(leader, &marks, if is_older { &older } else { b"corrupt" });
            cluster.restart_all(&ids).await;
            sleep(&cluster, 5).await;
            assert_serves(&cluster, 0..20).await;
        });
    }
}

/// Leaves broker 3 behind at offset 12, lets broker 2 upload 20 more records, and elects broker 3.
async fn elect_uncleanly(configs: &[(&str, &str)], meanwhile: impl FnOnce(&TestCluster)) -> TestCluster {
    let mut cluster = builder().controllers(1).brokers(2).options(&PROMPT).start().await;
    cluster
        .create_topic(TOPIC, 1, 2, &[configs, &[("unclean.leader.election.enable", "true"), ("min.insync.replicas", "1")]].concat())
        .await;
    write(&cluster, 0..12).await;
    cluster.wait_for_isr(TOPIC, 0, &[2, 3]).await;
    cluster.stop(3).await;
    write(&cluster, 12..32).await;
    cluster.wait_for("the upload", async || state(&cluster, TOPIC).await.stored_end.filter(|end| *end == 32)).await;
    cluster.kill(2).await;
    meanwhile(&cluster);
    cluster.restart(3).await;
    cluster
}

#[test]
fn an_unclean_election_continues_at_the_end_of_the_store() {
    for (seed, configs) in [(13, &TIERED[..]), (19, &TIERED[..3]), (20, &[("cleanup.policy", "compact")][..])] {
        simulate(seed, async move {
            let mut cluster = elect_uncleanly(configs, |_| {}).await;
            cluster.wait_for("the store's end", async || (list_offset(&cluster, -1).await == Ok(32)).then_some(())).await;
            write(&cluster, 32..40).await;
            cluster.restart(2).await;
            cluster.wait_for_isr(TOPIC, 0, &[2, 3]).await;
            assert_serves(&cluster, 0..40).await;
        });
    }
}

/// apache/kafka#15817: overlapping segments of two leaders stopped deletion.
#[test]
fn an_elected_replica_keeps_its_records_if_their_objects_are_damaged() {
    simulate(21, async {
        let mut cluster = elect_uncleanly(&TIERED[..3], |cluster| flip_last_bit(cluster, &objects(cluster)[0])).await;
        cluster.wait_for("its own end", async || (list_offset(&cluster, -1).await == Ok(12)).then_some(())).await;
        write(&cluster, 12..40).await;
        cluster.restart(2).await;
        cluster.wait_for_isr(TOPIC, 0, &[2, 3]).await;
        configure(&cluster, &[TIERED[3]]).await;
        wait_for_eviction(&cluster).await;
        assert_serves(&cluster, 0..40).await;
        assert!(stored_bytes(&cluster) >= 60 * 170, "the records of the first leader are set aside");
    });
}

#[test]
fn an_elected_replica_gives_up_an_uncommitted_tail_for_the_store() {
    for (seed, configs) in [(22, &TIERED[..3]), (23, &[("cleanup.policy", "compact")][..])] {
        simulate(seed, async move {
            let mut cluster = builder().controllers(1).brokers(2).options(&PROMPT).start().await;
            let unclean = [("unclean.leader.election.enable", "true"), ("min.insync.replicas", "1")];
            cluster.create_topic(TOPIC, 1, 2, &[configs, &unclean].concat()).await;
            write(&cluster, 0..5).await;
            let first = cluster.wait_for_leader(TOPIC, 0).await;
            let second = 5 - first;
            cluster.block(second, first);
            cluster.block(first, second);
            for number in 100..120 {
                let mut request = requests::produce(TOPIC, batches::of_keys(cluster.os().clock.now().0, &[(b"k", Some(&value(number)))]));
                request.acks = 1;
                cluster.client(first).await.call(&request, 9).await.unwrap();
            }
            cluster.stop(first).await;
            cluster.heal();
            write(&cluster, 5..10).await;
            cluster.wait_for("the upload", async || state(&cluster, TOPIC).await.stored_end.filter(|end| *end == 10)).await;
            cluster.kill(second).await;
            cluster.restart(first).await;
            cluster.wait_for("the store's end", async || (list_offset(&cluster, -1).await == Ok(10)).then_some(())).await;
            assert_eq!(read(&cluster, first, 0).await, Ok((0..10).collect()));
        });
    }
}

#[test]
fn the_only_replica_of_a_compacted_topic_is_repaired_from_its_backup() {
    simulate(24, async {
        let cluster = builder().combined(1).options(&PROMPT).start().await;
        cluster.create_topic(TOPIC, 1, 1, &[("cleanup.policy", "compact")]).await;
        write(&cluster, 0..20).await;
        sleep(&cluster, 2).await;
        cluster.flip_bit(1, &Path::new(LOG_DIR).join("t-0/00000000000000000000.log"), 300, 2);
        cluster.storage(1, &StorageRequest::Scrub { topic: None }).await.unwrap();
        let repair = cluster.wait_for("the repair", async || cluster.storage(1, &StorageRequest::Describe).await?.repairs.pop()).await;
        assert!(!repair.is_skipped && !repair.offsets.is_empty());
        assert_serves(&cluster, 0..20).await;
    });
}

#[test]
fn no_replica_evicts_records_whose_object_is_corrupt() {
    for (seed, nodes, kind) in [(25, 1, ".log"), (26, 3, ".log"), (27, 3, "/index")] {
        simulate(seed, async move {
            let cluster = builder().combined(nodes).options(&PROMPT).start().await;
            cluster.create_topic(TOPIC, 1, nodes as i16, &TIERED[..3]).await;
            write(&cluster, 0..20).await;
            sleep(&cluster, 2).await;
            flip_last_bit(&cluster, &objects(&cluster)[1].replace("/0.log", if kind == ".log" { "/0.log" } else { kind }));
            configure(&cluster, &[TIERED[3]]).await;
            wait_for_eviction(&cluster).await;
            assert_serves(&cluster, 0..20).await;
        });
    }
}

#[test]
fn a_tiered_topic_that_the_default_makes_compacted_is_reported() {
    simulate(28, async {
        let mut cluster = evicted(1, &[], 10).await;
        cluster.stop(1).await;
        cluster.set_options(1, &[("log.cleanup.policy", "compact,delete")]);
        cluster.restart(1).await;
        wait_for_problem(&cluster, 1, "nothing is uploaded").await;
        configure(&cluster, &[("cleanup.policy", "delete")]).await;
        cluster.wait_for("the end of the problem", async || problems(&cluster, 1).await.is_empty().then_some(())).await;
        assert_serves(&cluster, 0..10).await;
    });
}

#[test]
fn erased_values_leave_the_backup() {
    let by_retention = [("cleanup.policy", "delete"), ("retention.ms", "1000")];
    for (seed, change, restarts) in [(29, &[][..], false), (30, &by_retention[..], false), (31, &by_retention[..], true)] {
        simulate(seed, async move {
            let mut cluster = builder().combined(1).options(&PROMPT).start().await;
            cluster.create_topic(TOPIC, 1, 1, &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "3000")]).await;
            let produce = async |cluster: &TestCluster, key: &str, value: Option<&[u8]>| {
                call_leader(
                    cluster,
                    &requests::produce(TOPIC, batches::of_keys(cluster.os().clock.now().0, &[(key.as_bytes(), value)])),
                    9,
                )
                .await;
            };
            let is_stored = |cluster: &TestCluster| contents(cluster).values().any(|it| it.windows(6).any(|bytes| bytes == b"secret"));
            produce(&cluster, "a", Some(b"secret")).await;
            sleep(&cluster, 2).await;
            assert!(is_stored(&cluster));
            if change.is_empty() {
                produce(&cluster, "a", None).await;
                sleep(&cluster, 4).await;
                produce(&cluster, "b", Some(b"starts a segment")).await;
            } else {
                cluster.network().store().set_faults(|faults| faults.hangs = restarts);
                configure(&cluster, change).await;
            }
            if restarts {
                cluster.kill(1).await;
                cluster.network().store().set_faults(|faults| faults.hangs = false);
                cluster.restart(1).await;
            }
            cluster.wait_for("the erasure", async || (!is_stored(&cluster)).then_some(())).await;
            // An unchanged backup is not uploaded again.
            sleep(&cluster, 5).await;
            let settled = objects(&cluster);
            sleep(&cluster, 10).await;
            assert_eq!(objects(&cluster), settled);
        });
    }
}

#[test]
fn the_only_replica_continues_the_tier_after_losing_its_disk() {
    simulate(14, async {
        let mut cluster = builder().controllers(1).brokers(1).start().await;
        cluster.create_topic(TOPIC, 1, 1, &TIERED).await;
        write(&cluster, 0..20).await;
        wait_for_eviction(&cluster).await;
        cluster.stop(2).await;
        cluster.wipe(2);
        cluster.restart(2).await;
        assert_serves(&cluster, 0..20).await;
        write(&cluster, 20..25).await;
        assert_serves(&cluster, 0..25).await;
    });
}

#[test]
fn a_damaged_segment_is_not_uploaded_until_it_is_repaired() {
    simulate(15, async {
        let cluster = builder().combined(3).start().await;
        cluster.create_topic(TOPIC, 1, 3, &TIERED[1..]).await;
        write(&cluster, 0..20).await;
        let first = Path::new(LOG_DIR).join("t-0/00000000000000000000.log");
        cluster.flip_bit(cluster.wait_for_leader(TOPIC, 0).await, &first, 300, 2);
        configure(&cluster, &[TIERED[0]]).await;
        wait_for_eviction(&cluster).await;
        assert_serves(&cluster, 0..20).await;
    });
}

/// Redpanda #8959: a crash between a segment and its manifest left the manifest of an idle topic stale.
#[test]
fn an_idle_topic_completes_an_upload_that_a_crash_interrupted() {
    for requests in 1..=8 {
        simulate(requests, async move {
            let mut cluster = evicted(1, &[], 10).await;
            cluster.network().store().set_faults(|faults| faults.latency = Duration::from_millis(100));
            write(&cluster, 10..20).await;
            let before = cluster.network().store().requests();
            while cluster.network().store().requests() < before + requests {
                cluster.os().clock.sleep(Duration::from_millis(5)).await;
            }
            cluster.kill(1).await;
            cluster.restart(1).await;
            wait_for_eviction(&cluster).await;
            assert_serves(&cluster, 0..20).await;
            cluster.wait_for("the removal of orphans", async || (stored_bytes(&cluster) == 20 * 170).then_some(())).await;
        });
    }
}

/// Such a release writes the marks again without the start in the tier, and without the fields that it does not know.
#[test]
fn marks_of_a_release_without_tiering_delete_nothing_from_the_tier() {
    for (seed, nodes) in [(41, 1), (42, 3)] {
        simulate(seed, async move {
            let mut cluster = evicted(nodes, &[], 20).await;
            let (ids, path) = (cluster.ids(), Path::new(LOG_DIR).join(marks::LOG_MARKS));
            for &node in &ids {
                cluster.stop(node).await;
                let mut stored = marks::parse(&cluster.disk(node).peek(&path).unwrap()).unwrap();
                assert!(stored.values().any(|marks| marks.tier_start.is_some()));
                stored.values_mut().for_each(|marks| (marks.tier_start, marks.epochs_crc) = (None, None));
                cluster.write_file(node, &path, &marks::to_bytes(&stored));
            }
            cluster.restart_all(&ids).await;
            sleep(&cluster, 5).await;
            assert_serves(&cluster, 0..20).await;
        });
    }
}

#[test]
fn a_leader_with_a_wrong_default_deletes_nothing_from_the_tier() {
    for (seed, wrong) in [(43, ("log.retention.ms", "1000")), (44, ("log.retention.bytes", "1"))] {
        simulate(seed, async move {
            let mut cluster = evicted(3, &[], 20).await;
            let leader = cluster.wait_for_leader(TOPIC, 0).await;
            cluster.set_options(leader, &[wrong]);
            cluster.stop(leader).await;
            cluster.restart(leader).await;
            let leads = async || {
                let request = ElectLeadersRequest { topic_partitions: None, timeout_ms: 5000, ..Default::default() };
                cluster.client(leader).await.call(&request, 2).await.unwrap();
                (cluster.wait_for_leader(TOPIC, 0).await == leader).then_some(())
            };
            cluster.wait_for("the preferred leader", leads).await;
            cluster.wait_for("the report", async || cluster.health(leader, false).await?.node.retention_waits.pop()).await;
            sleep(&cluster, 3).await;
            assert_serves(&cluster, 0..20).await;
        });
    }
}
