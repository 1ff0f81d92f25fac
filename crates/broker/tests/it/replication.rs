//! Data replication in a simulated three-node cluster: failover, truncation, the ISR, and reads from followers.

use std::time::Duration;

use milena_engine::types::PartitionIndex;
use milena_protocol::ErrorCode;
use milena_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use milena_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use milena_protocol::messages::fetch_request::FetchRequest;
use milena_protocol::messages::fetch_response::PartitionData;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest};
use milena_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use milena_protocol::messages::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use milena_protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestTopic};
use milena_protocol::messages::produce_request::ProduceRequest;
use milena_protocol::messages::produce_response::ProduceResponse;
use milena_testkit::{TestCluster, batches, requests, simulate};

pub(crate) const TOPIC: &str = "orders";
pub(crate) const ALL: [i32; 3] = [1, 2, 3];

/// Three nodes with one partition on all of them. Returns the leader first.
pub(crate) async fn replicated(options: &[(&str, &str)], configs: &[(&str, &str)]) -> (TestCluster, [i32; 3]) {
    let cluster = TestCluster::builder().combined(3).options(options).start().await;
    cluster.create_topic(TOPIC, 1, 3, configs).await;
    let leader = cluster.wait_for_leader(TOPIC, 0).await;
    (cluster, [leader, leader % 3 + 1, (leader + 1) % 3 + 1])
}

async fn send(cluster: &TestCluster, node: i32, acks: i16, values: &[&[u8]]) -> ProduceResponse {
    let request = ProduceRequest { acks, ..requests::produce(TOPIC, batches::of_values(0, values)) };
    cluster.client(node).await.call(&request, 12).await.unwrap()
}

fn error_of(response: &ProduceResponse) -> ErrorCode {
    ErrorCode::from_i16(response.responses[0].partition_responses[0].error_code).unwrap()
}

pub(crate) async fn produce(cluster: &TestCluster, node: i32, acks: i16, values: &[&[u8]]) {
    assert_eq!(error_of(&send(cluster, node, acks, values).await), ErrorCode::None);
}

async fn fetch(cluster: &TestCluster, node: i32, request: &FetchRequest) -> PartitionData {
    cluster.client(node).await.call(request, 12).await.unwrap().responses.remove(0).partitions.remove(0)
}

/// The log start, high watermark and log end of a replica.
pub(crate) fn ends(cluster: &TestCluster, node: i32) -> Option<(i64, i64, i64)> {
    let view = |server: &milena_broker::server::Server| {
        server.broker().replicas.partitions.hosted().by_name(TOPIC)?.partition(PartitionIndex(0))?.view().ok()
    };
    cluster.inspect(node, view)?.map(|view| (view.log_start.get(), view.high_watermark.get(), view.log_end.get()))
}

/// Waits until `node` has committed exactly `start..end`, and returns its records with their offsets.
async fn committed(cluster: &TestCluster, node: i32, (start, end): (i64, i64)) -> Vec<(i64, String)> {
    cluster.wait_for("the replica to catch up", async || (ends(cluster, node) == Some((start, end, end))).then_some(())).await;
    let (mut records, mut next) = (Vec::new(), start);
    while next < end {
        let data = fetch(cluster, node, &requests::fetch(TOPIC, next, 8 << 20)).await;
        for record in batches::read(&data.records).unwrap().into_iter().filter(|record| record.offset >= start) {
            next = record.offset + 1;
            records.push((record.offset, String::from_utf8(record.value.unwrap().into()).unwrap()));
        }
    }
    records
}

pub(crate) async fn values(cluster: &TestCluster, node: i32, end: i64) -> Vec<String> {
    committed(cluster, node, (0, end)).await.into_iter().map(|(_, value)| value).collect()
}

pub(crate) async fn new_leader(cluster: &TestCluster, old: i32) -> i32 {
    cluster.wait_for_partition(TOPIC, 0, "a new leader", |state| ![old, -1].contains(&state.leader_id)).await.leader_id
}

pub(crate) async fn reassign(cluster: &TestCluster, replicas: &[i32]) {
    let partition = ReassignablePartition { replicas: Some(replicas.to_vec()), ..Default::default() };
    let topics = vec![ReassignableTopic { name: TOPIC.to_owned(), partitions: vec![partition], ..Default::default() }];
    let request = AlterPartitionReassignmentsRequest { timeout_ms: 10_000, topics, ..Default::default() };
    assert_eq!(cluster.client(1).await.call(&request, 0).await.unwrap().responses[0].partitions[0].error_code, 0);
}

#[test]
fn acknowledged_records_survive_the_leader() {
    simulate(1, async {
        let (mut cluster, [leader, follower, _]) = replicated(&[], &[("min.insync.replicas", "2")]).await;
        produce(&cluster, leader, -1, &[b"a"]).await;
        let refused = send(&cluster, follower, -1, &[b"lost"]).await;
        let hint = (refused.responses[0].partition_responses[0].current_leader.leader_id, refused.node_endpoints[0].node_id);
        assert_eq!((error_of(&refused), hint), (ErrorCode::NotLeaderOrFollower, (leader, leader)));
        cluster.kill(leader).await;
        produce(&cluster, new_leader(&cluster, leader).await, -1, &[b"b"]).await;
        cluster.restart(leader).await;
        cluster.wait_for_isr(TOPIC, 0, &ALL).await;
        for node in ALL {
            assert_eq!(values(&cluster, node, 2).await, ["a", "b"]);
        }
    });
}

/// The journal still holds the discarded batches when the power fails.
#[test]
fn a_deposed_leader_discards_its_tail_for_good() {
    for durability in ["power-safe", "page-cache"] {
        simulate(2, async move {
            let (mut cluster, [leader, ..]) = replicated(&[("durability", durability)], &[]).await;
            produce(&cluster, leader, -1, &[b"a"]).await;
            cluster.partition(&[leader]);
            for _ in 0..4 {
                produce(&cluster, leader, 1, &[b"divergent"]).await;
            }
            let mut waiting = cluster.client(leader).await;
            let request = ProduceRequest { timeout_ms: 50_000, ..requests::produce(TOPIC, batches::of_values(0, &[b"divergent"])) };
            waiting.send(&request, 12).await.unwrap();
            let successor = new_leader(&cluster, leader).await;
            produce(&cluster, successor, -1, &[b"b"]).await;
            cluster.heal();
            assert_eq!(error_of(&waiting.receive::<ProduceRequest>(12).await.unwrap()), ErrorCode::NotLeaderOrFollower);
            assert_eq!(values(&cluster, leader, 2).await, ["a", "b"]);
            cluster.power_off(&[leader]).await;
            cluster.restart(leader).await;
            assert_eq!(values(&cluster, leader, 2).await, ["a", "b"]);
            assert_eq!(cluster.inspect(leader, |server| server.broker().node.metrics.replica_truncations.get()), Some(0), "{durability}");
        });
    }
}

#[test]
fn too_small_an_isr_refuses_writes_until_it_recovers() {
    simulate(3, async {
        let (mut cluster, [leader, follower, other]) = replicated(&[], &[("min.insync.replicas", "3")]).await;
        cluster.pause(follower);
        assert_eq!(error_of(&send(&cluster, leader, -1, &[b"a"]).await), ErrorCode::NotEnoughReplicasAfterAppend);
        assert_eq!(error_of(&send(&cluster, leader, -1, &[b"refused"]).await), ErrorCode::NotEnoughReplicas);
        assert_eq!((ends(&cluster, leader), ends(&cluster, other)), (Some((0, 0, 1)), Some((0, 0, 1))));
        cluster.kill(follower).await;
        cluster.restart(follower).await;
        assert_eq!(values(&cluster, follower, 1).await, ["a"]);
    });
}

#[test]
fn a_produce_request_times_out_on_a_stalled_follower() {
    simulate(4, async {
        let (cluster, [leader, follower, _]) = replicated(&[], &[]).await;
        cluster.pause(follower);
        let request = ProduceRequest { timeout_ms: 300, ..requests::produce(TOPIC, batches::of_values(0, &[b"a"])) };
        assert_eq!(error_of(&cluster.client(leader).await.call(&request, 12).await.unwrap()), ErrorCode::RequestTimedOut);
    });
}

/// The follower still reaches the controller, so only the leader can notice.
#[test]
fn a_lagging_follower_leaves_the_isr_and_rejoins() {
    simulate(5, async {
        let mut cluster = TestCluster::builder().controllers(1).brokers(2).options(&[("replica.lag.time.max.ms", "3000")]).start().await;
        cluster.create_topic(TOPIC, 1, 2, &[]).await;
        let leader = cluster.wait_for_leader(TOPIC, 0).await;
        cluster.block(leader, 5 - leader);
        produce(&cluster, leader, -1, &[b"a"]).await;
        cluster.wait_for_isr(TOPIC, 0, &[leader]).await;
        cluster.heal();
        cluster.wait_for_isr(TOPIC, 0, &[2, 3]).await;
    });
}

#[test]
fn a_follower_restarts_at_a_log_start_inside_a_batch() {
    simulate(6, async {
        let (mut cluster, [leader, follower, other]) = replicated(&[], &[]).await;
        produce(&cluster, leader, -1, &[b"0"]).await;
        cluster.stop(follower).await;
        produce(&cluster, leader, -1, &[b"1"]).await;
        produce(&cluster, leader, -1, &[b"2", b"3", b"4"]).await;
        let partitions = vec![DeleteRecordsPartition { offset: 3, ..Default::default() }];
        let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions, ..Default::default() }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 10_000, ..Default::default() };
        let deleted = cluster.client(leader).await.call(&request, 2).await.unwrap().topics.remove(0).partitions.remove(0);
        assert_eq!((deleted.error_code, deleted.low_watermark, ends(&cluster, other)), (0, 3, Some((3, 5, 5))));
        cluster.restart(follower).await;
        assert_eq!(committed(&cluster, follower, (3, 5)).await, [(3, "3".to_owned()), (4, "4".to_owned())]);
        cluster.wait_for_isr(TOPIC, 0, &ALL).await;
    });
}

#[test]
fn gaps_from_compaction_survive_a_power_failure() {
    simulate(7, async {
        let configs = [("cleanup.policy", "compact"), ("segment.ms", "1000"), ("min.cleanable.dirty.ratio", "0")];
        let (mut cluster, [leader, follower, _]) = replicated(&[("log.cleaner.backoff.ms", "100")], &configs).await;
        cluster.stop(follower).await;
        let mut client = cluster.client(leader).await;
        for (second, key) in (1..).zip([b"a", b"b", b"b", b"b", b"c", b"c", b"d"]) {
            let request = requests::produce(TOPIC, batches::of_keys(2000 * second, &[(key, Some(key))]));
            assert_eq!(error_of(&client.call(&request, 12).await.unwrap()), ErrorCode::None);
        }
        let compacted = async || Some(committed(&cluster, leader, (0, 7)).await).filter(|records| records.len() == 4);
        let expected = cluster.wait_for("compaction", compacted).await;
        cluster.restart(follower).await;
        cluster.wait_for_isr(TOPIC, 0, &ALL).await;
        cluster.power_off(&[follower]).await;
        cluster.restart(follower).await;
        assert_eq!(committed(&cluster, follower, (0, 7)).await, expected);
        assert_eq!(cluster.inspect(follower, |server| server.broker().node.metrics.replication_fetched_bytes.get()), Some(0));
    });
}

#[test]
fn a_replica_can_be_moved_away_and_back() {
    simulate(8, async {
        let (mut cluster, [leader, follower, other]) = replicated(&[], &[]).await;
        produce(&cluster, leader, -1, &[b"a"]).await;
        for _ in 0..2 {
            reassign(&cluster, &[follower, other]).await;
            cluster.wait_for("the replica to be removed", async || ends(&cluster, leader).is_none().then_some(())).await;
            reassign(&cluster, &[follower, other, leader]).await;
            cluster.wait_for_isr(TOPIC, 0, &ALL).await;
        }
        cluster.power_off(&[leader]).await;
        cluster.restart(leader).await;
        assert_eq!(values(&cluster, leader, 1).await, ["a"]);
    });
}

#[test]
fn either_throttle_slows_a_reassignment_down() {
    for (side, route) in [("leader", "direct"), ("follower", "direct"), ("leader", "store"), ("follower", "store")] {
        simulate(9, async move {
            let store = [("remote.log.storage.system.enable", "true"), ("rsm.config.storage.root", "/tier")];
            let cluster = TestCluster::builder().combined(3).options(&store).options(&[("replica.fetch.max.bytes", "10000")]).start().await;
            cluster
                .create_topic(TOPIC, 1, 1, &[(&format!("{side}.replication.throttled.replicas"), "*"), ("milena.replication.route", route)])
                .await;
            let leader = cluster.wait_for_leader(TOPIC, 0).await;
            for _ in 0..20 {
                produce(&cluster, leader, -1, &[&[b'x'; 10_000]]).await;
            }
            let rate = AlterableConfig {
                name: format!("{side}.replication.throttled.rate"),
                value: Some("20000".to_owned()),
                ..Default::default()
            };
            let resource = |id: i32| AlterConfigsResource {
                resource_type: 4,
                resource_name: id.to_string(),
                configs: vec![rate.clone()],
                ..Default::default()
            };
            for id in ALL {
                let request = IncrementalAlterConfigsRequest { resources: vec![resource(id)], ..Default::default() };
                assert_eq!(cluster.client(id).await.call(&request, 1).await.unwrap().responses[0].error_code, 0);
            }
            let began = cluster.os().clock.monotonic();
            reassign(&cluster, &[leader, leader % 3 + 1]).await;
            cluster.wait_for_isr(TOPIC, 0, &[leader, leader % 3 + 1]).await;
            let took = cluster.os().clock.monotonic() - began;
            assert!((Duration::from_secs(8)..Duration::from_secs(13)).contains(&took), "{side}, {route}: 200 kB at 20 kB/s took {took:?}");
        });
    }
}

#[test]
fn a_consumer_is_sent_to_the_follower_in_its_rack() {
    simulate(10, async {
        let selector = [("replica.selector.class", "org.apache.kafka.common.replica.RackAwareReplicaSelector")];
        let builder = TestCluster::builder().combined(3).options(&selector);
        let cluster =
            ALL.into_iter().fold(builder, |builder, id| builder.node_options(id, &[("broker.rack", &id.to_string())])).start().await;
        cluster.create_topic(TOPIC, 1, 3, &[]).await;
        let leader = cluster.wait_for_leader(TOPIC, 0).await;
        let near = leader % 3 + 1;
        produce(&cluster, leader, -1, &[b"a"]).await;
        let request = FetchRequest { rack_id: near.to_string(), max_wait_ms: 100, ..requests::fetch(TOPIC, 0, 1000) };
        let redirected = fetch(&cluster, leader, &request).await;
        assert_eq!((redirected.preferred_read_replica, redirected.records.size()), (near, 0));
        let served = fetch(&cluster, near, &request).await;
        assert_eq!(batches::read(&served.records).unwrap().len(), 1, "the follower learns of the commit without waiting for more records");
        let too_old = cluster.client(near).await.call(&requests::fetch(TOPIC, 0, 1000), 10).await.unwrap();
        assert_eq!(too_old.responses[0].partitions[0].error_code, ErrorCode::NotLeaderOrFollower.code());
    });
}

/// The coordinator of group `g`, according to broker `asked`.
async fn coordinator(cluster: &TestCluster, asked: i32) -> Option<i32> {
    let find = FindCoordinatorRequest { key: "g".to_owned(), ..Default::default() };
    let found = cluster.client(asked).await.call(&find, 3).await.unwrap();
    (found.error_code == 0).then_some(found.node_id)
}

/// Commits `offset` for group `g`, and returns the coordinator.
async fn commit(cluster: &TestCluster, offset: i64) -> i32 {
    let partitions = vec![OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic { name: TOPIC.to_owned(), partitions, ..Default::default() }];
    let request = OffsetCommitRequest { group_id: "g".to_owned(), topics, ..Default::default() };
    let committing = async || {
        let node = coordinator(cluster, 1).await?;
        (cluster.client(node).await.call(&request, 8).await.unwrap().topics[0].partitions[0].error_code == 0).then_some(node)
    };
    cluster.wait_for("a commit", committing).await
}

#[test]
fn committed_offsets_move_with_the_coordinator() {
    simulate(11, async {
        let (mut cluster, _) = replicated(&[("offsets.topic.num.partitions", "2")], &[]).await;
        let first = commit(&cluster, 42).await;
        cluster.kill(first).await;
        let topics = Some(vec![OffsetFetchRequestTopic { name: TOPIC.to_owned(), partition_indexes: vec![0], ..Default::default() }]);
        let request = OffsetFetchRequest { group_id: "g".to_owned(), topics, ..Default::default() };
        let fetching = async || {
            let node = coordinator(&cluster, first % 3 + 1).await.filter(|node| *node != first)?;
            Some(cluster.client(node).await.call(&request, 7).await.unwrap()).filter(|response| response.error_code == 0)
        };
        assert_eq!(cluster.wait_for("the next coordinator", fetching).await.topics[0].partitions[0].committed_offset, 42);
    });
}

#[test]
fn group_lag_covers_partitions_on_other_brokers() {
    simulate(12, async {
        let (cluster, [leader, ..]) = replicated(&[("offsets.topic.num.partitions", "1"), ("metrics.listener", "0.0.0.0:9404")], &[]).await;
        produce(&cluster, leader, -1, &[b"a", b"b", b"c"]).await;
        let node = commit(&cluster, 1).await;
        reassign(&cluster, &[node % 3 + 1]).await;
        cluster.wait_for("the replica to be removed", async || ends(&cluster, node).is_none().then_some(())).await;
        committed(&cluster, node % 3 + 1, (0, 3)).await;
        let stream = cluster.os().net.connect((cluster.address(node).ip(), 9404).into()).await.unwrap();
        stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: m\r\n\r\n").await.unwrap();
        let (mut text, mut piece) = (Vec::new(), [0; 4096]);
        while let Ok(read @ 1..) = stream.read(&mut piece).await {
            text.extend_from_slice(&piece[..read]);
        }
        let text = String::from_utf8(text).unwrap();
        assert!(text.contains("milena_group_lag_records{group=\"g\",topic=\"orders\"} 2\n"), "{text}");
        assert!(text.contains("milena_group_lag_seconds{group=\"g\",topic=\"orders\"} "), "{text}");
    });
}

/// The successor has the record but has not heard that it is committed, and cannot commit it with the ISR that is left.
#[test]
fn a_new_leader_never_reports_a_lower_latest_offset() {
    simulate(13, async {
        let mut cluster = TestCluster::builder().controllers(1).brokers(2).start().await;
        cluster.create_topic(TOPIC, 1, 2, &[("min.insync.replicas", "2")]).await;
        let leader = cluster.wait_for_leader(TOPIC, 0).await;
        produce(&cluster, leader, -1, &[b"a"]).await;
        cluster.kill(leader).await;
        let successor = new_leader(&cluster, leader).await;
        let partitions = vec![ListOffsetsPartition { timestamp: -1, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: TOPIC.to_owned(), partitions, ..Default::default() }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let mut client = cluster.client(successor).await;
        let mut latest = async || {
            let found = client.call(&request, 7).await.unwrap().topics.remove(0).partitions.remove(0);
            (found.error_code, found.offset)
        };
        assert_eq!(latest().await, (ErrorCode::OffsetNotAvailable.code(), -1));
        cluster.restart(leader).await;
        cluster.wait_for_isr(TOPIC, 0, &[2, 3]).await;
        assert_eq!(latest().await, (0, 1));
    });
}
