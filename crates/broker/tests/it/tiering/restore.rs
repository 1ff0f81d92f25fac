//! A new cluster that is built from the object store alone.

use milena_engine::tier::Manifest;
use milena_os::disk::{Disk, OpenOptions};
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use milena_protocol::messages::offset_fetch_request::OffsetFetchRequest;

use super::*;
use crate::adopted::{files, write_all};
use crate::kept_formats::{folder, tar, tree};

async fn call_coordinator<R: milena_testkit::Request>(cluster: &TestCluster, request: &R, version: i16) -> Option<R::Response> {
    let found = call_leader(cluster, &FindCoordinatorRequest { key: "g".to_owned(), ..Default::default() }, 3).await;
    cluster.client((found.error_code == 0).then_some(found.node_id)?).await.call(request, version).await.ok()
}

async fn restore(cluster: &TestCluster) -> Option<String> {
    cluster.start_restore(Default::default()).await.err()
}

#[test]
fn tiered_and_compacted_topics_and_group_offsets_come_back() {
    simulate(1, async {
        let mut lost = builder().combined(3).options(&PROMPT).start().await;
        lost.create_topic(TOPIC, 1, 3, &TIERED).await;
        lost.create_topic("table", 1, 3, &[("cleanup.policy", "compact"), ("segment.ms", "200"), ("delete.retention.ms", "500")]).await;
        write(&lost, 0..20).await;
        put(&lost, "gone", Some("1")).await;
        put(&lost, "kept", Some("1")).await;
        sleep(&lost, 2).await;
        // The tombstone is written and removed while the store is down.
        lost.network().store().set_faults(|faults| faults.failures = 1000);
        put(&lost, "gone", None).await;
        for _ in 0..8 {
            put(&lost, "filler", Some("1")).await;
            sleep(&lost, 1).await;
        }
        lost.network().store().set_faults(|faults| faults.failures = 0);
        let partitions = vec![OffsetCommitRequestPartition { committed_offset: 7, ..Default::default() }];
        let topics = vec![OffsetCommitRequestTopic { name: TOPIC.to_owned(), partitions, ..Default::default() }];
        let commit = OffsetCommitRequest { group_id: "g".to_owned(), topics, ..Default::default() };
        lost.wait_for("a commit", async || {
            call_coordinator(&lost, &commit, 8).await.filter(|it| it.topics[0].partitions[0].error_code == 0)
        })
        .await;
        sleep(&lost, 4).await;
        lost.power_off(&[1, 2, 3]).await;

        let mut cluster = builder().second_cluster().combined(3).options(&PROMPT).start().await;
        assert_eq!(restore(&cluster).await, None);
        // An election in the middle loses no progress.
        let leader = cluster.wait_for_leader("table", 0).await;
        cluster.kill(leader).await;
        cluster.restart(leader).await;
        assert_eq!((state(&cluster, TOPIC).await.log_end, state(&cluster, "table").await.log_end), (20, 11));
        cluster.wait_for_isr(TOPIC, 0, &cluster.ids()).await;
        write(&cluster, 20..30).await;
        assert_serves(&cluster, 0..30).await;
        let fetch = OffsetFetchRequest { group_id: "g".to_owned(), topics: None, ..Default::default() };
        let offsets =
            cluster.wait_for("the group", async || call_coordinator(&cluster, &fetch, 7).await.filter(|it| it.error_code == 0)).await;
        assert_eq!(offsets.topics[0].partitions[0].committed_offset, 7);
        let mut client = cluster.client(cluster.wait_for_leader("table", 0).await).await;
        let first = client.call(&requests::fetch("table", 0, 1 << 20), 12).await.unwrap().responses.remove(0).partitions.remove(0);
        assert_eq!(batches::read(&first.records).unwrap()[0].key.as_deref(), Some(&b"kept"[..]));
        wait_for_eviction(&cluster).await;
        assert_eq!(restore(&cluster).await.as_deref(), Some(milena_admin::storage::NOTHING_TO_RESTORE));
    });
}

#[test]
fn a_group_keeps_its_offsets_in_every_topic() {
    simulate(1, async {
        let mut lost = builder().combined(1).options(&PROMPT).start().await;
        let mut commit = OffsetCommitRequest { group_id: "g".to_owned(), ..Default::default() };
        for name in (0..40).map(|number| format!("topic-{number}")) {
            lost.create_topic(&name, 1, 1, &[]).await;
            let partitions = vec![OffsetCommitRequestPartition::default()];
            commit.topics.push(OffsetCommitRequestTopic { name, partitions, ..Default::default() });
        }
        let is_committed = async || {
            call_coordinator(&lost, &commit, 8).await.filter(|it| it.topics.iter().all(|topic| topic.partitions[0].error_code == 0))
        };
        lost.create_topic(TOPIC, 1, 1, &TIERED).await;
        lost.wait_for("a commit", is_committed).await;
        sleep(&lost, 4).await;
        lost.power_off(&[1]).await;

        // Each topic takes a round of the quorum, which leaves a coordinator time to load in between.
        let cluster = builder().second_cluster().combined(3).options(&PROMPT).start().await;
        assert_eq!(restore_with(&cluster, |_| {}).await, "");
        sleep(&cluster, 2).await;
        let fetch = OffsetFetchRequest { group_id: "g".to_owned(), topics: None, ..Default::default() };
        let offsets =
            cluster.wait_for("the group", async || call_coordinator(&cluster, &fetch, 7).await.filter(|it| it.error_code == 0)).await;
        assert_eq!(offsets.topics.len(), 40);
    });
}

#[test]
fn an_empty_cluster_with_the_same_id_does_not_replace_the_backup() {
    simulate(2, async {
        let mut cluster = evicted(1, &[], 10).await;
        cluster.kill(1).await;
        cluster.wipe(1);
        cluster.restart(1).await;
        sleep(&cluster, 2).await;
        assert!(problems(&cluster, 1).await.contains("`milena cluster restore`"));
        assert_eq!(restore(&cluster).await, None);
        assert_serves(&cluster, 0..10).await;
    });
}

#[test]
fn one_topic_is_restored_first_and_the_others_later() {
    simulate(5, async {
        let mut lost = evicted(1, &[], 10).await;
        lost.create_topic("other", 1, 1, &TIERED).await;
        sleep(&lost, 1).await;
        lost.kill(1).await;
        let cluster = builder().second_cluster().combined(1).start().await;
        for (topic, is_refused) in [("unknown", true), (TOPIC, false)] {
            let options = RestoreOptions { topic: Some(topic.to_owned()), ..RestoreOptions::default() };
            assert_eq!(cluster.start_restore(options).await.is_err(), is_refused);
        }
        assert_serves(&cluster, 0..10).await;
        sleep(&cluster, 2).await;
        assert!(problems(&cluster, 11).await.contains("the last backup has topic other"));
        assert_eq!(restore(&cluster).await, None);
        assert_eq!(state(&cluster, "other").await.log_end, 0);
    });
}

#[test]
fn the_defaults_of_the_new_brokers_delete_nothing_and_no_report_shows_a_false_end() {
    simulate(6, async {
        let mut lost = evicted(1, &[], 10).await;
        lost.kill(1).await;
        let cluster = builder().second_cluster().combined(1).options(&[("log.retention.ms", "1000")]).start().await;
        assert_eq!(restore(&cluster).await, None);
        let mut client = cluster.client(11).await;
        for _ in 0..200 {
            let report = cluster.storage(11, &StorageRequest::DescribeTier).await.unwrap().tier.unwrap();
            assert!(report.partitions.iter().all(|it| it.is_restoring || it.log_end == 10), "{report:?}");
            client.call(&requests::fetch(TOPIC, 0, 1), 12).await.unwrap();
        }
        sleep(&cluster, 5).await;
        assert_serves(&cluster, 0..10).await;
    });
}

#[test]
fn segments_whose_manifest_is_missing_are_kept() {
    for (seed, nodes, keeps_older) in [(7, 1, false), (8, 1, true), (11, 3, false)] {
        simulate(seed, async move {
            let mut lost = evicted(nodes, &[], 10).await;
            let is_manifest = |name: &String| name.contains("/manifests/");
            let mut older = lost.network().store().with_objects(|all| all.clone());
            older.retain(|name, _| is_manifest(name) && keeps_older);
            write(&lost, 10..20).await;
            wait_for_eviction(&lost).await;
            lost.kill_all(&lost.ids()).await;
            lost.network().store().with_objects(|all| all.retain(|name, _| !is_manifest(name)));
            lost.network().store().with_objects(|all| all.extend(older));
            let mut cluster = builder().second_cluster().combined(nodes).start().await;
            assert_eq!(restore(&cluster).await, None);
            sleep(&cluster, 3).await;
            // The next leader must keep them too.
            let first = cluster.wait_for_leader(TOPIC, 0).await;
            cluster.kill(first).await;
            cluster.restart(first).await;
            sleep(&cluster, 5).await;
            let leader = cluster.wait_for_leader(TOPIC, 0).await;
            assert_eq!((stored_bytes(&cluster), problems(&cluster, leader).await.contains("no manifest")), (20 * 170, !keeps_older));
        });
    }
}

#[test]
fn a_backup_is_uploaded_again_if_an_object_is_lost_and_keeps_its_log_start() {
    simulate(10, async {
        let mut lost = builder().combined(3).options(&PROMPT).start().await;
        lost.create_topic(TOPIC, 1, 3, &[("cleanup.policy", "compact,delete")]).await;
        let keys = [&b"a"[..], b"b", b"c", b"d"].map(|key| (key, Some(&b"1"[..])));
        for round in 0..2 {
            call_leader(&lost, &requests::produce(TOPIC, batches::of_keys(lost.os().clock.now().0, &keys)), 9).await;
            delete_records(&lost, 2).await;
            sleep(&lost, 3).await;
            lost.network().store().with_objects(|all| all.retain(|name, _| round == 1 || !name.ends_with(".log")));
        }
        lost.power_off(&[1, 2, 3]).await;
        let rehearsal = builder().third_cluster().combined(3).start().await;
        assert_eq!(restore_with(&rehearsal, |options| options.is_rehearsal = true).await, "");
        assert_eq!(list_offset(&rehearsal, -2).await, Ok(2));
        let cluster = builder().second_cluster().combined(3).start().await;
        assert_eq!(restore(&cluster).await, None);
        cluster.wait_for("the log start", async || (list_offset(&cluster, -2).await == Ok(2)).then_some(())).await;
        assert_eq!(state(&cluster, TOPIC).await.log_end, 8);
    });
}

#[test]
fn a_restore_that_cannot_be_completed_changes_nothing() {
    simulate(3, async {
        let _lost = evicted(3, &[], 5).await;
        let cluster = builder().second_cluster().combined(1).start().await;
        assert!(restore(&cluster).await.unwrap().contains("only 1 brokers are live"));
        cluster.create_topic(TOPIC, 1, 1, &[]).await;
        assert!(restore(&cluster).await.unwrap().contains("has its own topic t"));
        assert!(problems(&cluster, 11).await.contains("belongs to cluster"));
    });
}

#[test]
fn an_incomplete_restore_is_refused_unless_it_is_asked_for_and_is_never_a_success() {
    simulate(12, async {
        let mut lost = evicted(1, &[], 20).await;
        lost.kill(1).await;
        let oldest = objects(&lost).remove(0);
        lost.network().store().with_objects(|all| all.remove(&oldest));
        let cluster = builder().second_cluster().combined(1).start().await;
        let before = contents(&cluster);
        assert!(restore_with(&cluster, |_| {}).await.contains("--allow-incomplete"));
        assert!(contents(&cluster) == before);
        let problems = cluster.restore(RestoreOptions::default(), true).await.unwrap().verification.findings.problems;
        assert!(problems.len() == 1 && problems[0].contains(oldest.trim_end_matches("/0.log")), "{problems:?}");
        assert_serves(&cluster, 15..20).await;
    });
}

#[test]
fn a_restore_reads_the_records_that_it_leaves_in_the_store() {
    simulate(13, async {
        let mut lost = evicted(1, &[], 20).await;
        lost.kill(1).await;
        let name = objects(&lost).remove(1);
        flip_last_bit(&lost, &name);
        let cluster = builder().second_cluster().combined(1).start().await;
        assert!(restore_with(&cluster, |_| {}).await.contains(&format!("object {name} is corrupt")));
    });
}

#[test]
fn backups_that_are_off_on_either_side_stop_a_restore() {
    const OFF: [(&str, &str); 1] = [("milena.tier.backup.enable", "false")];
    simulate(14, async {
        let mut lost = evicted(1, &[], 5).await;
        lost.create_topic("table", 1, 1, &[("cleanup.policy", "compact")]).await;
        sleep(&lost, 2).await;
        assert_eq!(report(&lost, 1).await.excluded, 0);
        lost.stop(1).await;
        let cluster = builder().second_cluster().combined(1).options(&OFF).start().await;
        assert!(restore_with(&cluster, |_| {}).await.contains("table would be restored empty"));

        lost.set_options(1, &OFF);
        lost.restart(1).await;
        lost.create_topic("later", 1, 1, &TIERED).await;
        sleep(&lost, 2).await;
        assert_eq!(report(&lost, 1).await.excluded, 1);
        lost.kill(1).await;
        let cluster = builder().third_cluster().combined(1).start().await;
        assert!(verify(&cluster, Depth::None).await.contains("had turned milena.tier.backup.enable off"));
        assert!(restore_with(&cluster, |_| {}).await.contains("would be incomplete"));
    });
}

#[test]
fn an_earlier_backup_replaces_a_corrupt_one() {
    simulate(15, async {
        let mut lost = evicted(1, &[], 10).await;
        lost.create_topic("later", 1, 1, &[]).await;
        sleep(&lost, 1).await;
        lost.kill(1).await;
        let latest = last_named(&lost, "metadata/");
        flip_last_bit(&lost, &latest);
        let earlier = latest.trim_start_matches("metadata/").parse::<u64>().unwrap() - 1;
        let cluster = builder().second_cluster().combined(1).start().await;
        assert!(restore_with(&cluster, |_| {}).await.contains(&format!("--backup {earlier}")));
        assert_eq!(restore_with(&cluster, |options| options.backup = Some(earlier)).await, "");
        assert_serves(&cluster, 0..10).await;
        sleep(&cluster, 2).await;
        assert_eq!(verify(&cluster, Depth::All).await + &problems(&cluster, 11).await, "");
    });
}

#[test]
fn a_backup_from_before_a_topic_was_tiered_is_not_restored_in_silence() {
    for (seed, before) in [(21, "delete"), (22, "compact")] {
        simulate(seed, async move {
            let mut lost = builder().combined(1).options(&PROMPT).start().await;
            lost.create_topic(TOPIC, 1, 1, &[("cleanup.policy", before)]).await;
            sleep(&lost, 1).await;
            let earlier = last_named(&lost, "metadata/").trim_start_matches("metadata/").parse().ok();
            assert_eq!(configure(&lost, &[("cleanup.policy", "delete"), TIERED[0], TIERED[3]]).await, None);
            write(&lost, 0..10).await;
            wait_for_eviction(&lost).await;
            lost.kill(1).await;
            let cluster = builder().second_cluster().combined(1).start().await;
            assert!(restore_with(&cluster, |options| options.backup = earlier).await.contains("would be incomplete"));
        });
    }
}

#[test]
fn retention_waits_for_the_operator_after_a_restore_of_old_records() {
    for (seed, nodes) in [(16, 1), (17, 3)] {
        simulate(seed, async move {
            let mut lost = evicted(nodes, &[("retention.ms", "20000")], 10).await;
            lost.kill_all(&lost.ids()).await;
            let cluster = builder().second_cluster().combined(nodes).start().await;
            sleep(&cluster, 30).await;
            assert_eq!(restore_with(&cluster, |_| {}).await, "");
            sleep(&cluster, 5).await;
            assert_serves(&cluster, 0..10).await;
            let leader = cluster.wait_for_leader(TOPIC, 0).await;
            assert_eq!(cluster.health(leader, false).await.unwrap().node.retention_waits[0].reason, "paused");
            configure(&cluster, &[("milena.retention.paused.until.ms", "0")]).await;
            cluster.wait_for("the expiry", async || (stored_bytes(&cluster) == 0).then_some(())).await;
        });
    }
}

#[test]
fn a_deleted_topics_copy_is_left_alone_and_can_be_rehearsed() {
    simulate(18, async {
        let cluster = evicted(1, &[], 10).await;
        let (copy, backup) = (contents(&cluster), last_named(&cluster, "metadata/"));
        delete_topic(&cluster, TOPIC).await;
        cluster.wait_for("the deletion", async || (stored_bytes(&cluster) == 0).then_some(())).await;
        sleep(&cluster, 1).await;
        cluster.network().store().with_objects(|all| {
            all.retain(|name, _| !name.starts_with("metadata/"));
            all.extend(copy);
        });
        let choose = |options: &mut RestoreOptions| {
            (options.topic, options.backup) = (Some(TOPIC.to_owned()), backup.trim_start_matches("metadata/").parse().ok());
        };
        assert!(restore_with(&cluster, choose).await.contains("was deleted in this cluster"));
        sleep(&cluster, 5).await;
        let rehearsal = builder().second_cluster().combined(1).start().await;
        let rehearse = |options: &mut RestoreOptions| {
            choose(options);
            options.is_rehearsal = true;
        };
        assert_eq!(restore_with(&rehearsal, rehearse).await, "");
        assert_serves(&rehearsal, 0..10).await;
    });
}

#[test]
fn only_an_empty_topic_of_the_new_cluster_is_replaced() {
    for (seed, is_used) in [(19, false), (20, true)] {
        simulate(seed, async move {
            let mut lost = builder().combined(1).options(&PROMPT).start().await;
            lost.create_topic("table", 1, 1, &[("cleanup.policy", "compact")]).await;
            put(&lost, "old", Some("1")).await;
            put(&lost, "old", Some("2")).await;
            sleep(&lost, 2).await;
            lost.kill(1).await;
            let cluster = builder().second_cluster().combined(1).start().await;
            cluster.create_topic("table", 1, 1, &[("cleanup.policy", "compact")]).await;
            if is_used {
                put(&cluster, "new", Some("1")).await;
            }
            assert_eq!(restore_with(&cluster, |_| {}).await.contains("has its own topic table"), is_used);
            assert_eq!(state(&cluster, "table").await.log_end, if is_used { 1 } else { 2 });
        });
    }
}

/// `KEEP_TIER=NAME` writes this build's directory and objects to `golden/formats/tier`. An object's first line is its name.
#[test]
fn a_kept_directory_and_its_store_are_read_and_restored() {
    let (data, store) = (Path::new("/data"), Path::new("/data/objects"));
    if let Ok(name) = std::env::var("KEEP_TIER") {
        simulate(4, async {
            let mut cluster = builder().combined(1).options(&PROMPT).start().await;
            cluster.create_topic(TOPIC, 1, 1, &[&TIERED[..], &[("retention.ms", "-1")]].concat()).await;
            cluster.create_topic("table", 1, 1, &[("cleanup.policy", "compact")]).await;
            put(&cluster, "kept", Some("1")).await;
            write(&cluster, 0..20).await;
            wait_for_eviction(&cluster).await;
            delete_records(&cluster, 3).await;
            sleep(&cluster, 2).await;
            cluster.stop(1).await;
            let mut all = tree(&Disk::Sim(cluster.disk(1).clone()), data);
            for (number, (name, bytes)) in cluster.network().store().with_objects(|all| all.clone()).into_iter().enumerate() {
                all.push((store.join(number.to_string()), [name.as_bytes(), b"\n", &bytes].concat()));
            }
            let file = Disk::Real.open(&folder().join(format!("tier/{name}.tar.zst")), OpenOptions::REPLACE).unwrap();
            file.write_all_at(0, &zstd::encode_all(tar(&all).as_slice(), 19).unwrap()).unwrap();
        });
    }
    for (sample, keeps_disk) in ["first", "second", "0.5.0", "0.6.0"].into_iter().flat_map(|sample| [(sample, true), (sample, false)]) {
        // With the seed that wrote the sample, the broker would get the same incarnation ID and keep its old registration.
        simulate(40, async move {
            let kept = files(&Disk::Real.read(&folder().join(format!("tier/{sample}.tar.zst"))).unwrap());
            let (objects, directory): (Vec<_>, Vec<_>) = kept.into_iter().partition(|(path, _)| path.starts_with(store));
            let mut cluster = builder().combined(1).format();
            let objects = objects.into_iter().map(|(_, mut name)| {
                let bytes = name.split_off(name.iter().position(|byte| *byte == b'\n').unwrap());
                (String::from_utf8(name).unwrap(), bytes[1..].to_vec().into())
            });
            cluster.network().store().with_objects(|all| *all = objects.collect());
            let has_point = |object: &Bytes| Manifest::parse(0, object).is_some_and(|manifest| manifest.complete_at.is_some());
            assert_eq!(contents(&cluster).values().any(has_point), sample == "0.6.0", "{sample}: the recovery point of a manifest");
            if keeps_disk {
                cluster.remove(1, data);
                write_all(&Disk::Sim(cluster.disk(1).clone()), &directory);
            }
            cluster.restart(1).await;
            if !keeps_disk {
                assert_eq!(restore_with(&cluster, |_| {}).await, "");
            }
            assert_serves(&cluster, 3..20).await;
            assert_eq!((list_offset(&cluster, -2).await, state(&cluster, "table").await.log_end), (Ok(3), 1));
            // Until its claim has a stamp, the cluster writes what release 0.3.0 reads.
            let is_unstamped = sample == "first" && keeps_disk;
            write(&cluster, 20..30).await;
            wait_for_eviction(&cluster).await;
            let has_owner_epoch = || contents(&cluster).values().any(|object| object.starts_with(b"milenat2"));
            assert_eq!((report(&cluster, 1).await.lacks_owner_epochs, has_owner_epoch()), (is_unstamped, !is_unstamped));
            assert_eq!(milena_admin::storage::restore::claim(&cluster, false).await, Ok(()));
            sleep(&cluster, 2).await;
            assert_eq!((report(&cluster, 1).await.lacks_owner_epochs, has_owner_epoch()), (false, true));
            assert_eq!(verify(&cluster, Depth::All).await, "");
            assert_serves(&cluster, 3..30).await;
        });
    }
}

#[test]
fn the_store_of_0_12_0_is_restored_with_the_arrival_of_its_late_records() {
    simulate(41, async {
        let kept = files(&Disk::Real.read(&folder().join("tier/0.12.0-store.tar.zst")).unwrap());
        let name = |path: &Path| path.strip_prefix("/data").unwrap().to_str().unwrap().to_owned();
        let mut cluster = builder().combined(1).format();
        cluster.network().store().with_objects(|all| *all = kept.into_iter().map(|(path, bytes)| (name(&path), bytes.into())).collect());
        let newest =
            contents(&cluster).values().filter_map(|object| Manifest::parse(0, object)).max_by_key(|it| it.segments().len()).unwrap();
        assert!(!newest.segments().is_empty());
        for segment in newest.segments() {
            assert!(segment.is_late && segment.since > segment.largest.unwrap().timestamp, "{segment:?}");
        }
        cluster.restart(1).await;
        assert_eq!(restore_with(&cluster, |_| {}).await, "");
        // By their timestamps alone, the records have exceeded the topic's retention.
        sleep(&cluster, 5).await;
        assert_serves(&cluster, 0..20).await;
        assert_eq!(verify(&cluster, Depth::All).await, "");
    });
}

#[test]
fn a_restore_without_intact_reports_is_unchecked() {
    for is_removed in [false, true] {
        simulate(19, async move {
            let mut lost = evicted(1, &[], 10).await;
            lost.power_off(&[1]).await;
            flip_last_bit(&lost, "reports/1-1");
            lost.network().store().with_objects(|all| all.retain(|name, _| !(is_removed && name.starts_with("reports/"))));
            let cluster = builder().second_cluster().combined(1).start().await;
            let findings = cluster.restore(RestoreOptions::default(), false).await.unwrap().verification.findings;
            assert!(findings.unchecked.iter().any(|item| item.contains("how recent")), "{findings:?}");
            assert_serves(&cluster, 0..10).await;
        });
    }
}

#[test]
fn a_chosen_backup_omits_no_stored_topic_and_is_not_ignored() {
    simulate(20, async {
        let mut lost = builder().combined(1).options(&PROMPT).start().await;
        lost.create_topic("first", 1, 1, &TIERED).await;
        sleep(&lost, 3).await;
        let earlier = last_named(&lost, "metadata/").trim_start_matches("metadata/").parse().ok();
        lost.create_topic(TOPIC, 1, 1, &TIERED).await;
        write(&lost, 0..10).await;
        sleep(&lost, 4).await;
        lost.power_off(&[1]).await;
        let cluster = builder().second_cluster().combined(1).start().await;
        assert!(restore_with(&cluster, |options| options.backup = earlier).await.contains("would be incomplete"));
        assert_eq!(restore_with(&cluster, |_| {}).await, "");
        assert!(restore_with(&cluster, |options| options.backup = earlier).await.contains("restore it into a new cluster"));
    });
}

#[test]
fn a_fenced_cluster_does_not_pass_its_verification() {
    simulate(21, async {
        let fenced = evicted(1, &[], 10).await;
        let cluster = builder().second_cluster().combined(1).start().await;
        assert_eq!(restore_with(&cluster, |options| options.fences_live_owner = true).await, "");
        assert!(verify(&fenced, Depth::None).await.contains("uploads nothing"));
    });
}

#[test]
fn a_restore_repeats_the_requests_that_the_store_throttles() {
    simulate(24, async {
        let mut lost = evicted(1, &[], 20).await;
        lost.kill(1).await;
        let cluster = builder().second_cluster().combined(1).start().await;
        cluster.network().store().set_faults(|faults| faults.failures = 50);
        assert_eq!(restore_with(&cluster, |_| {}).await, "");
        cluster.network().store().set_faults(|faults| faults.failures = 0);
        assert_serves(&cluster, 0..20).await;
    });
}

#[test]
fn a_rehearsal_tolerates_the_deletions_of_the_running_owner() {
    simulate(25, async {
        let owner = evicted(1, &[], 60).await;
        let rehearsal = builder().second_cluster().combined(1).start().await;
        let options = RestoreOptions { is_rehearsal: true, ..RestoreOptions::default() };
        let preview = Box::pin(milena_admin::storage::restore::preview(&rehearsal, options)).await.unwrap();
        let before = stored_bytes(&owner);
        delete_records(&owner, 40).await;
        owner.wait_for("the deletion", async || (stored_bytes(&owner) < before).then_some(())).await;
        let restored = Box::pin(milena_admin::storage::restore::execute(&rehearsal, preview, false)).await.unwrap();
        assert_eq!(restored.verification.findings.problems, [""; 0]);
        assert_eq!(read(&rehearsal, rehearsal.broker_ids()[0], 40).await, Ok((40..60).collect()));
    });
}
