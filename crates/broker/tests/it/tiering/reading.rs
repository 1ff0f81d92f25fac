//! Reads, offsets, retention and options while the store works.

use milena_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use milena_testkit::share;

use super::*;

#[test]
fn evicted_records_are_read_by_offset_and_time_also_after_a_restart() {
    simulate(1, async {
        let mut cluster = evicted(3, &[], 30).await;
        let time_of_12 = batches::read(
            &cluster
                .wait_for("a record", async || {
                    Some(fetch(&cluster, 1, 12).await).filter(|it| it.records.bytes().is_some_and(|it| !it.is_empty()))
                })
                .await
                .records,
        )
        .unwrap()[0]
            .timestamp;
        for _ in 0..2 {
            assert_serves(&cluster, 0..30).await;
            for (timestamp, expected) in
                [(-1, 30), (-2, 0), (-3, 29), (-4, 30), (-5, 29), (-6, -1), (0, 0), (time_of_12, 12), (i64::MAX, -1)]
            {
                assert_eq!(list_offset(&cluster, timestamp).await, Ok(expected), "{timestamp}");
            }
            cluster.power_off(&[1, 2, 3]).await;
            cluster.restart_all(&[1, 2, 3]).await;
            cluster.wait_for_isr(TOPIC, 0, &[1, 2, 3]).await;
        }
        for node in 1..=3 {
            assert_eq!((cluster.scrub(node).await.replicas, problems(&cluster, node).await), (vec![], String::new()));
        }
    });
}

#[test]
fn the_largest_timestamp_is_not_that_of_a_deleted_record() {
    simulate(9, async {
        let cluster = builder().combined(1).start().await;
        cluster.create_topic(TOPIC, 1, 1, &[TIERED[0], TIERED[3]]).await;
        let now = cluster.os().clock.now().0;
        for age in [0, 30, 10, 20, 10] {
            call_leader(&cluster, &requests::produce(TOPIC, batches::of_values(now - age, &[b"x"])), 9).await;
        }
        wait_for_eviction(&cluster).await;
        delete_records(&cluster, 1).await;
        assert_eq!(list_offset(&cluster, -3).await, Ok(2));
    });
}

#[test]
fn an_idle_partition_sends_no_requests() {
    simulate(2, async {
        let cluster = evicted(1, &[], 10).await;
        cluster.create_topic("others", 20, 1, &TIERED).await;
        sleep(&cluster, 310).await;
        let before = cluster.network().store().requests();
        sleep(&cluster, 30).await;
        assert!(
            cluster.network().store().requests() - before <= 101 * 5,
            "each round reads the claim and the report, lists the backups and reports"
        );
    });
}

#[test]
fn a_share_group_reads_through_the_tier() {
    simulate(3, async {
        let cluster = evicted(1, &[], 8).await;
        call_leader(&cluster, &share::configure("g", &[("share.auto.offset.reset", "earliest")]), 1).await;

        let find =
            milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest { key: "g".to_owned(), ..Default::default() };
        let join = async || {
            call_leader(&cluster, &find, 3).await;
            Some(call_leader(&cluster, &share::heartbeat("g", "m", 0, TOPIC), 1).await).filter(|it| it.error_code == 0)
        };
        let topic_id = cluster.wait_for("the group", join).await.assignment.unwrap().topic_partitions[0].topic_id;
        let first = async || {
            let mut request = share::fetch("g", "m", 0, (topic_id, 0), &[]);
            request.max_wait_ms = 500;
            let mut response = call_leader(&cluster, &request, 1).await;
            assert_eq!(response.error_code, 0);
            share::messages(&response.responses.pop()?.partitions.pop()?.records).first().map(|message| message.offset)
        };
        assert_eq!(cluster.wait_for("a record", first).await, 0);
    });
}

#[test]
fn delete_records_and_topic_deletion_leave_no_objects() {
    simulate(4, async {
        let mut cluster = evicted(3, &[], 30).await;
        let before = objects(&cluster).len();
        delete_records(&cluster, 17).await;
        cluster.wait_for("fewer objects", async || (objects(&cluster).len() < before).then_some(())).await;
        cluster.power_off(&[1, 2, 3]).await;
        cluster.restart_all(&[1, 2, 3]).await;
        assert_serves(&cluster, 17..30).await;
        for node in 1..=3 {
            assert_eq!(read(&cluster, node, 16).await, Err(ErrorCode::OffsetOutOfRange));
        }
        assert_eq!(list_offset(&cluster, 0).await, Ok(17));
        call_leader(&cluster, &DeleteTopicsRequest { topic_names: vec![TOPIC.to_owned()], ..Default::default() }, 4).await;
        let is_empty =
            async || cluster.network().store().with_objects(|all| all.keys().all(|name| !name.starts_with("topics/"))).then_some(());
        cluster.wait_for("an empty store", is_empty).await;
    });
}

/// apache/kafka#22661: a new leader counted the bytes that are in both tiers twice.
#[test]
fn retention_applies_to_both_tiers_also_after_an_election() {
    simulate(5, async {
        let mut cluster = builder().combined(3).start().await;
        cluster
            .create_topic(TOPIC, 1, 3, &[&TIERED[..3], &[("local.retention.bytes", "3000"), ("retention.bytes", "5000")]].concat())
            .await;
        write(&cluster, 0..60).await;
        cluster.wait_for("retention", async || (list_offset(&cluster, -2).await.unwrap() > 0).then_some(())).await;
        let leader = cluster.wait_for_leader(TOPIC, 0).await;
        cluster.stop(leader).await;
        cluster.restart(leader).await;
        sleep(&cluster, 5).await;
        let start = list_offset(&cluster, -2).await.unwrap();
        assert!((5000..7500).contains(&((60 - start) * 170)), "the log starts at {start}");
        assert!(stored_bytes(&cluster) < 7500);
        assert_serves(&cluster, start..60).await;

        assert_eq!(configure(&cluster, &[("retention.ms", "1000")]).await, None);
        cluster
            .wait_for("the expiry", async || (list_offset(&cluster, -2).await == Ok(60) && objects(&cluster).is_empty()).then_some(()))
            .await;
    });
}

#[test]
fn a_new_replica_copies_only_the_local_tail_and_knows_the_producers() {
    simulate(6, async {
        let mut cluster = builder().controllers(1).brokers(2).start().await;
        cluster.create_topic(TOPIC, 1, 2, &TIERED).await;
        let options = milena_protocol::batch::BatchOptions { producer_id: 7, producer_epoch: 0, base_sequence: 0, ..Default::default() };
        let idempotent = requests::produce(TOPIC, batches::of_values_with(options, cluster.os().clock.now().0, &[&value(0)]));
        call_leader(&cluster, &idempotent, 9).await;
        write(&cluster, 1..20).await;
        wait_for_eviction(&cluster).await;
        for node in [2, 3] {
            cluster.stop(node).await;
            cluster.wipe(node);
            cluster.restart(node).await;
            cluster.wait_for_isr(TOPIC, 0, &[2, 3]).await;
            assert_eq!(local_bytes(&cluster, node), 0);
        }
        let retried = call_leader(&cluster, &idempotent, 9).await.responses.remove(0).partition_responses.remove(0);
        assert_eq!((retried.error_code, retried.base_offset), (0, 0), "the retry is a duplicate");
        assert_serves(&cluster, 0..20).await;
    });
}

#[test]
fn tiering_is_turned_off_only_with_its_records() {
    simulate(7, async {
        let cluster = evicted(1, &[], 20).await;
        assert!(configure(&cluster, &[("remote.storage.enable", "false")]).await.unwrap().contains("remote.log.delete.on.disable"));
        assert!(configure(&cluster, &[("cleanup.policy", "compact")]).await.unwrap().contains("without compact"));
        assert_eq!(configure(&cluster, &[("remote.log.copy.disable", "true"), ("local.retention.ms", "-2")]).await, None);
        write(&cluster, 20..40).await;
        sleep(&cluster, 3).await;
        assert_eq!(state(&cluster, TOPIC).await.stored_end, Some(20));
        assert_serves(&cluster, 0..40).await;

        assert_eq!(configure(&cluster, &[("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")]).await, None);
        cluster.wait_for("an empty tier", async || objects(&cluster).is_empty().then_some(())).await;
        assert_eq!(list_offset(&cluster, -2).await, Ok(20));

        assert_eq!(configure(&cluster, &[TIERED[0], TIERED[3], ("remote.log.copy.disable", "false")]).await, None);
        wait_for_eviction(&cluster).await;
        assert_serves(&cluster, 20..40).await;
    });
}

/// Redpanda #15422: readers stayed on an object that had been replaced.
#[test]
fn the_deadline_uploads_the_active_segment_and_small_uploads_are_merged() {
    simulate(8, async {
        let cluster = builder().combined(1).options(&[("milena.tier.upload.deadline.ms", "0")]).start().await;
        cluster.create_topic(TOPIC, 1, 1, &[TIERED[0]]).await;
        for number in 0..20 {
            write(&cluster, number..number + 1).await;
            cluster.wait_for("the upload", async || (state(&cluster, TOPIC).await.stored_end == Some(number + 1)).then_some(())).await;
        }
        assert_eq!(objects(&cluster).len(), 5);
        configure(&cluster, &[TIERED[3]]).await;
        wait_for_eviction(&cluster).await;
        assert_serves(&cluster, 0..20).await;
    });
}
