//! A long history in the store: limits, throttling, searches, purges, and what an operator sees of them.

use milena_protocol::messages::produce_request::ProduceRequest;

use super::*;

fn slow_down(cluster: &TestCluster, millis: u64) {
    cluster.network().store().set_faults(|faults| faults.latency = Duration::from_millis(millis));
}

#[test]
fn a_download_limit_slows_consumers_but_no_eviction() {
    simulate(1, async {
        let mut cluster = builder().options(&[("remote.log.manager.fetch.max.bytes.per.second", "100")]).combined(1).start().await;
        cluster.create_topic(TOPIC, 1, 1, &TIERED).await;
        write(&cluster, 0..60).await;
        sleep(&cluster, 5).await;
        assert_eq!(local_bytes(&cluster, 1), 0);
        let began = cluster.os().clock.monotonic();
        for offset in [0, 20, 40] {
            cluster.wait_for("records", async || batches::read(&fetch(&cluster, 1, offset).await.records).unwrap().pop()).await;
        }
        assert!(cluster.os().clock.monotonic() - began > Duration::from_secs(10));
        cluster.kill(1).await;
        cluster.restart(1).await;
        fetch(&cluster, 1, 40).await;
        assert_eq!(list_offset(&cluster, 1).await, Ok(0), "a search does not wait for the consumers' turn");
    });
}

#[test]
fn segments_leave_the_disk_while_the_store_refuses_three_requests_in_ten() {
    simulate(1, async {
        let cluster = builder().combined(3).start().await;
        cluster.network().store().set_faults(|faults| faults.failures = 300);
        cluster.create_topic(TOPIC, 1, 3, &TIERED).await;
        write(&cluster, 0..300).await;
        wait_for_eviction(&cluster).await;
        assert_serves(&cluster, 0..300).await;
    });
}

#[test]
fn one_request_searches_its_partitions_together() {
    const PARTITIONS: i32 = 40;
    simulate(1, async {
        let cluster = builder().combined(1).start().await;
        cluster.create_topic(TOPIC, PARTITIONS, 1, &TIERED).await;
        for index in 0..PARTITIONS {
            let mut request: ProduceRequest = requests::produce(TOPIC, batches::of_values(cluster.os().clock.now().0, &[b"old"]));
            request.topic_data[0].partition_data[0].index = index;
            assert_eq!(call_leader(&cluster, &request, 9).await.responses[0].partition_responses[0].error_code, 0);
        }
        sleep(&cluster, 10).await;
        assert_eq!(local_bytes(&cluster, 1), 0);
        slow_down(&cluster, 100);
        let asked =
            |partition_index| ListOffsetsPartition { partition_index, timestamp: 1, current_leader_epoch: -1, ..Default::default() };
        let topics =
            vec![ListOffsetsTopic { name: TOPIC.to_owned(), partitions: (0..PARTITIONS).map(asked).collect(), ..Default::default() }];
        let request = ListOffsetsRequest { replica_id: -1, topics, timeout_ms: 1000, ..Default::default() };
        let found = call_leader(&cluster, &request, 11).await.topics.remove(0).partitions;
        let found: Vec<_> = found.iter().map(|it| (it.partition_index, it.error_code, it.offset)).collect();
        assert_eq!(found, (0..PARTITIONS).map(|index| (index, 0, 0)).collect::<Vec<_>>());
    });
}

#[test]
fn a_replay_reads_ahead_across_small_segments() {
    simulate(1, async {
        let cluster = evicted(1, &[], 70).await;
        let segments = u32::try_from(objects(&cluster).len()).unwrap();
        assert!(segments >= 10, "{segments}");
        slow_down(&cluster, 200);
        let began = cluster.os().clock.monotonic();
        assert_serves(&cluster, 0..70).await;
        let took = cluster.os().clock.monotonic() - began;
        // One request after another would take 150 ms for each segment.
        assert!(took < segments * Duration::from_millis(110), "{segments} segments took {took:?}");
    });
}

#[test]
fn the_delays_grow_after_a_restart_during_an_outage_and_end_with_it() {
    simulate(1, async {
        let mut cluster = evicted(1, &[], 10).await;
        cluster.network().store().set_faults(|faults| faults.failures = 1000);
        write(&cluster, 10..30).await;
        cluster.kill(1).await;
        cluster.restart(1).await;
        sleep(&cluster, 20).await;
        let during = report(&cluster, 1).await;
        assert!(during.unread == 1 && during.upload_delay_ms > 10_000 && during.eviction_delay_ms > Some(10_000), "{during:?}");
        cluster.network().store().set_faults(|faults| faults.failures = 0);
        wait_for_eviction(&cluster).await;
        sleep(&cluster, 2).await;
        let after = report(&cluster, 1).await;
        assert_eq!((after.unread, after.upload_delay_ms, after.eviction_delay_ms), (0, 0, Some(0)));
    });
}

#[test]
fn a_new_leader_keeps_the_upload_deadline() {
    simulate(1, async {
        let mut cluster = builder().options(&[("milena.tier.upload.deadline.ms", "20000")]).combined(3).start().await;
        cluster.create_topic(TOPIC, 1, 3, &[("remote.storage.enable", "true")]).await;
        write(&cluster, 0..1).await;
        cluster.wait_for("the first upload", async || state(&cluster, TOPIC).await.stored_end).await;
        write(&cluster, 1..2).await;
        sleep(&cluster, 12).await;
        let leader = cluster.wait_for_leader(TOPIC, 0).await;
        cluster.stop(leader).await;
        sleep(&cluster, 11).await;
        assert_eq!(state(&cluster, TOPIC).await.stored_end, Some(2));
    });
}
