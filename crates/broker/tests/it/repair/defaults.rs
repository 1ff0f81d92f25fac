//! A cluster whose options are all unset loses nothing.

use milena_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use milena_protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestTopic};
use milena_testkit::simulate;

use super::*;

const DAY_MS: i64 = 24 * 3600 * 1000;

async fn create_by_default(cluster: &TestCluster, partitions: i32) {
    let mut request = requests::create_topic(TOPIC, partitions, &[]);
    request.topics[0].replication_factor = -1;
    assert_eq!(cluster.client(1).await.call(&request, 7).await.unwrap().topics[0].error_code, 0);
}

async fn described_minimum(cluster: &TestCluster) -> String {
    let configuration_keys = Some(vec!["min.insync.replicas".to_owned()]);
    let resource = DescribeConfigsResource { resource_type: 2, resource_name: TOPIC.to_owned(), configuration_keys, ..Default::default() };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    cluster.client(1).await.call(&request, 4).await.unwrap().results.remove(0).configs.remove(0).value.unwrap()
}

async fn offsets(cluster: &TestCluster) -> Vec<i64> {
    let leader = cluster.wait_for_leader(TOPIC, 0).await;
    let mut from = 0;
    loop {
        match read(cluster, leader, from).await {
            Ok(records) => return records.iter().map(|record| record.offset).collect(),
            Err((_, ErrorCode::OffsetOutOfRange)) => from += 1,
            Err(_) => sleep(cluster, 1).await,
        }
    }
}

#[test]
fn a_topic_grows_with_a_new_cluster_and_then_needs_two_replicas() {
    simulate(1, async {
        let mut cluster = TestCluster::builder().combined(1).start().await;
        create_by_default(&cluster, 1).await;
        write(&cluster, 0..3).await;
        assert_eq!(described_minimum(&cluster).await, "1");
        cluster.add_broker(&[]).await;
        cluster.add_broker(&[]).await;
        assert_whole(&cluster, &ALL, 3).await;
        assert_eq!(described_minimum(&cluster).await, "2");
        cluster.stop(2).await;
        write(&cluster, 3..4).await;
        cluster.stop(3).await;
        cluster.wait_for_isr(TOPIC, 0, &[1]).await;
        assert_eq!(send(&cluster, 1, batches::of_values(0, &[b"alone"])).await, ErrorCode::NotEnoughReplicas);
    });
}

#[test]
fn a_replaced_broker_neither_restarts_the_retention_nor_expires_a_backfill() {
    simulate(2, async {
        let mut cluster = TestCluster::builder().combined(3).options(&QUICK_RETENTION).start().await;
        create(&cluster, &ALL, &[("retention.ms", "100000"), ("segment.ms", "5000")]).await;
        let began = cluster.os().clock.now().0;
        let until = async |cluster: &TestCluster, second: i64| {
            sleep(cluster, (second - (cluster.os().clock.now().0 - began) / 1000).try_into().unwrap()).await;
        };
        let backfill = async |cluster: &TestCluster| {
            assert_eq!(send(cluster, 1, batches::of_values(began - 30 * DAY_MS, &[b"old"])).await, ErrorCode::None);
        };
        write(&cluster, 0..1).await;
        until(&cluster, 20).await;
        backfill(&cluster).await;
        until(&cluster, 30).await;
        cluster.kill(1).await;
        cluster.wipe(1);
        until(&cluster, 60).await;
        cluster.restart(1).await;
        cluster.wait_for_isr(TOPIC, 0, &ALL).await;
        stop_all(&mut cluster).await;
        cluster.restart_all(&ALL).await;
        let_first_lead(&cluster).await;
        assert_eq!(offsets(&cluster).await, [0, 1]);
        until(&cluster, 115).await;
        assert!(offsets(&cluster).await.contains(&1), "the backfill arrived 95 s ago");
        until(&cluster, 130).await;
        assert_eq!(offsets(&cluster).await, [0; 0], "it was copied 70 s ago, which does not count");
    });
}

#[test]
fn planned_changes_of_leader_lose_nothing_with_acks_1() {
    simulate(3, async {
        let mut cluster =
            TestCluster::builder().combined(3).disk_latency(Duration::from_millis(5)..=Duration::from_millis(40)).start().await;
        create(&cluster, &ALL, &[]).await;
        let mut acknowledged = Vec::new();
        for round in 0..4 {
            // A shutdown of the preferred replica, and then the election that follows its restart.
            let leader = cluster.wait_for_leader(TOPIC, 0).await;
            let mut client = cluster.client(leader).await;
            let produce = async {
                for number in round * 100_000.. {
                    let mut request = requests::produce(TOPIC, batches::of_values(cluster.os().clock.now().0, &[&value(number)]));
                    request.acks = 1;
                    match client.call(&request, 12).await.map(|mut response| response.responses.remove(0).partition_responses.remove(0)) {
                        Ok(result) if result.error_code == 0 => acknowledged.push((result.base_offset, value(number))),
                        _ => break,
                    }
                }
            };
            let hand_over = async {
                cluster.os().clock.sleep(Duration::from_millis(200)).await;
                if leader == 1 { cluster.begin_stop(1) } else { elect(&cluster, 2, false).await }
            };
            tokio::join!(produce, hand_over);
            if leader == 1 {
                cluster.stop(1).await;
                cluster.restart(1).await;
            }
            cluster.wait_for_isr(TOPIC, 0, &ALL).await;
            sleep(&cluster, 1).await;
        }
        let stored = read(&cluster, 1, 0).await.unwrap();
        assert!(acknowledged.len() > 20);
        for (offset, value) in acknowledged {
            assert_eq!(
                stored.get(usize::try_from(offset).unwrap()).and_then(|record| record.value.as_deref()),
                Some(&value[..]),
                "{offset}"
            );
        }
    });
}

#[test]
fn a_group_that_has_committed_gets_the_start_of_its_empty_partitions() {
    use milena_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
    simulate(4, async {
        let cluster = TestCluster::builder().combined(3).options(&[("offsets.topic.num.partitions", "1")]).start().await;
        create_by_default(&cluster, 4).await;
        write(&cluster, 0..2).await;
        let mut request = requests::produce(TOPIC, batches::of_values(0, &[b"from before the group"]));
        request.topic_data[0].partition_data[0].index = 1;
        cluster.client(cluster.wait_for_leader(TOPIC, 1).await).await.call(&request, 12).await.unwrap();

        let join = ConsumerGroupHeartbeatRequest {
            group_id: "g".to_owned(),
            member_id: "m".to_owned(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec![TOPIC.to_owned()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        let joining = async || {
            let mut client = cluster.client(coordinator(&cluster, 1).await?).await;
            let response = client.call(&join, 1).await.unwrap();
            (response.error_code == 0).then_some((client, response.member_epoch))
        };
        let (mut client, epoch) = cluster.wait_for("a member", joining).await;
        let topic = OffsetFetchRequestTopic { name: TOPIC.to_owned(), partition_indexes: vec![0, 1, 2, 3], ..Default::default() };
        let mut fetch = OffsetFetchRequest { group_id: "g".to_owned(), topics: Some(vec![topic]), ..Default::default() };
        let found = client.call(&fetch, 7).await.unwrap().topics.remove(0).partitions;
        assert!(found.iter().all(|it| it.committed_offset == -1), "a group that never commits keeps nothing");

        let partitions = vec![OffsetCommitRequestPartition { committed_offset: 2, ..Default::default() }];
        let topics = vec![OffsetCommitRequestTopic { name: TOPIC.to_owned(), partitions, ..Default::default() }];
        let (group_id, member_id) = ("g".to_owned(), "m".to_owned());
        let commit = OffsetCommitRequest { group_id, member_id, generation_id_or_member_epoch: epoch, topics, ..Default::default() };
        assert_eq!(client.call(&commit, 9).await.unwrap().topics[0].partitions[0].error_code, 0);
        fetch.topics = None;
        let found = client.call(&fetch, 7).await.unwrap().topics.remove(0).partitions;
        assert_eq!(Vec::from_iter(found.iter().map(|it| (it.partition_index, it.committed_offset))), [(0, 2), (2, 0), (3, 0)]);
    });
}

#[test]
fn a_disk_that_returns_keeps_its_records_as_a_stray() {
    simulate(5, async {
        let both = format!("{LOG_DIR},/second");
        let mut cluster = TestCluster::builder().combined(1).options(&[("log.dirs", &both)]).start().await;
        create_by_default(&cluster, 2).await;
        for index in 0..2 {
            let mut request = requests::produce(TOPIC, batches::of_values(cluster.os().clock.now().0, &[b"the only copy"]));
            request.topic_data[0].partition_data[0].index = index;
            cluster.client(1).await.call(&request, 12).await.unwrap();
        }
        for directories in [LOG_DIR, &both] {
            cluster.stop(1).await;
            cluster.set_options(1, &[("log.dirs", directories)]);
            cluster.restart(1).await;
            sleep(&cluster, 70).await;
        }
        let strays = cluster.storage(1, &StorageRequest::DescribeStrays { topic: TOPIC.to_owned() }).await.unwrap().stray_logs;
        assert!(matches!(&strays[..], [stray] if stray.path.starts_with("/second/")), "{strays:?}");
    });
}
