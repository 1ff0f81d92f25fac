//! Share groups on a simulated node. The cluster simulator covers failover.

use std::time::Duration;

use milena_protocol::batch::BatchOptions;
use milena_protocol::messages::alter_client_quotas_request::AlterClientQuotasRequest;
use milena_protocol::messages::alter_share_group_offsets_request::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestTopic};
use milena_protocol::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use milena_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::incremental_alter_configs_request::IncrementalAlterConfigsRequest;
use milena_protocol::messages::list_groups_request::ListGroupsRequest;
use milena_protocol::messages::read_share_group_state_request::{ReadShareGroupStateRequest, ReadStateData};
use milena_protocol::messages::share_fetch_request::ShareFetchRequest;
use milena_protocol::messages::share_fetch_response::{PartitionData, ShareFetchResponse};
use milena_protocol::{ErrorCode, Records, Uuid};
use milena_testkit::share::{self, ACCEPT, Message, REJECT, RELEASE, RENEW};
use milena_testkit::transactions::{self, Transactor};
use milena_testkit::{Client, Request, TestCluster, requests, simulate};

use crate::authorization::{errors, one};

const TOPIC: &str = "jobs";
const GROUP: &str = "workers";
const STATE: &str = "__share_group_state";
const DEAD_LETTERS: (&str, &str) = ("errors.deadletterqueue.topic.name", "dead");

struct World {
    cluster: TestCluster,
    topic_id: Uuid,
}

struct Member {
    client: Client,
    id: &'static str,
    epoch: i32,
    topic_id: Uuid,
}

impl World {
    /// The group has state for the one partition of `TOPIC`, and no members.
    async fn start(broker_options: &[(&str, &str)], group_options: &[(&str, &str)]) -> Self {
        let small = [("offsets.topic.num.partitions", "1"), ("share.coordinator.state.topic.num.partitions", "1")];
        let cluster = TestCluster::builder().combined(1).options(&small).options(broker_options).start().await;
        cluster.create_topic(TOPIC, 1, 1, &[]).await;
        let mut world = Self { cluster, topic_id: Uuid::default() };
        world.succeed(&share::configure(GROUP, &[&[("share.auto.offset.reset", "earliest")][..], group_options].concat())).await;
        world.succeed(&FindCoordinatorRequest { coordinator_keys: vec![GROUP.to_owned()], ..Default::default() }).await;
        let assigned = world.succeed(&share::heartbeat(GROUP, "first", 0, TOPIC)).await.assignment.unwrap().topic_partitions;
        assert_eq!(assigned[0].partitions, [0], "the first heartbeat is assigned");
        world.succeed(&share::heartbeat(GROUP, "first", -1, TOPIC)).await;
        world.topic_id = assigned[0].topic_id;
        world
    }

    async fn call<R: Request>(&self, request: &R) -> R::Response {
        self.cluster.client(1).await.call_newest(request).await.unwrap()
    }

    async fn succeed<R: Request<Response: std::fmt::Debug>>(&self, request: &R) -> R::Response {
        let response = self.call(request).await;
        assert_eq!(errors(&response), [], "{response:?}");
        response
    }

    async fn produce(&self, messages: &[Message]) {
        let request = requests::produce(TOPIC, share::batch(BatchOptions::default(), self.cluster.os().clock.now().0, messages));
        assert_eq!(errors(&self.cluster.client(1).await.call(&request, 9).await.unwrap()), []);
    }

    async fn read(&self, topic: &str, from: i64) -> Records {
        let mut response = self.cluster.client(1).await.call(&requests::fetch(topic, from, 1 << 20), 12).await.unwrap();
        response.responses.remove(0).partitions.remove(0).records
    }

    async fn member(&self, id: &'static str) -> Member {
        Member { client: self.cluster.client(1).await, id, epoch: 0, topic_id: self.topic_id }
    }

    /// The start offset and the lag.
    async fn offsets(&self) -> (i64, i64) {
        let described = async || self.call(&share::describe_offsets(GROUP)).await.groups.pop()?.topics.pop()?.partitions.pop();
        let partition = self.cluster.wait_for("the group's offsets", described).await;
        (partition.start_offset, partition.lag)
    }

    async fn sleep(&self, seconds: u64) {
        self.cluster.os().clock.sleep(Duration::from_secs(seconds)).await;
    }

    async fn crash(&mut self) {
        self.cluster.power_off(&[1]).await;
        self.cluster.restart(1).await;
    }
}

impl Member {
    async fn call(&mut self, verdicts: &[(i64, i8)], change: impl FnOnce(&mut ShareFetchRequest)) -> ShareFetchResponse {
        let mut request = ShareFetchRequest { max_wait_ms: 500, ..share::fetch(GROUP, self.id, self.epoch, (self.topic_id, 0), verdicts) };
        change(&mut request);
        let response = self.client.call(&request, 2).await.unwrap();
        self.epoch += i32::from(response.error_code == 0);
        response
    }

    /// Returns the acquired offsets with their delivery counts.
    async fn fetch(&mut self, verdicts: &[(i64, i8)]) -> Vec<(i64, i16)> {
        acquired(&self.call(verdicts, |_| {}).await)
    }
}

fn partition(response: &ShareFetchResponse) -> &PartitionData {
    &response.responses[0].partitions[0]
}

fn acquired(response: &ShareFetchResponse) -> Vec<(i64, i16)> {
    let data = partition(response);
    assert_eq!((data.error_code, data.acknowledge_error_code), (0, 0), "{data:?}");
    data.acquired_records
        .iter()
        .flat_map(|range| (range.first_offset..=range.last_offset).map(|offset| (offset, range.delivery_count)))
        .collect()
}

fn job(key: &str, headers: &[(&str, &str)]) -> Message {
    let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    Message { offset: 0, key: Some(key.to_owned()), value: Some(format!("{key:_<100}")), headers }
}

fn jobs(count: usize) -> Vec<Message> {
    (0..count).map(|number| job(&number.to_string(), &[])).collect()
}

#[test]
fn acknowledgements_survive_pruning_and_a_power_failure() {
    simulate(1, async {
        let mut world = World::start(&[("share.coordinator.state.topic.prune.interval.ms", "1000")], &[]).await;
        world.produce(&jobs(4)).await;
        let mut member = world.member("a").await;
        assert_eq!(member.fetch(&[]).await, [(0, 1), (1, 1), (2, 1), (3, 1)]);
        assert_eq!(member.fetch(&[(0, ACCEPT), (1, RELEASE), (2, REJECT)]).await, [(1, 2)]);
        let twice = member.call(&[(0, ACCEPT)], |_| {}).await;
        assert_eq!(partition(&twice).acknowledge_error_code, ErrorCode::InvalidRecordState.code());
        world.sleep(3).await;
        let kept = world.cluster.inspect(1, |server| {
            let log = server.broker().replicas.partitions.hosted().by_name(STATE).unwrap().partitions().next().unwrap().view().unwrap();
            log.log_end - log.log_start
        });
        assert_eq!(kept, Some(1), "only a snapshot is left");
        world.crash().await;
        assert_eq!(world.offsets().await, (1, 2));
        assert_eq!(world.member("b").await.fetch(&[]).await, [(1, 2), (3, 1)]);
    });
}

#[test]
fn sessions_check_epochs_and_end_with_their_connection() {
    simulate(2, async {
        let world = World::start(&[("group.share.max.share.sessions", "2")], &[]).await;
        world.produce(&jobs(3)).await;
        let (mut a, mut b, mut c) = (world.member("a").await, world.member("b").await, world.member("c").await);
        assert_eq!(errors(&a.call(&[(0, ACCEPT)], |_| {}).await), [ErrorCode::InvalidRequest]);
        assert_eq!(errors(&a.call(&[], |request| request.share_session_epoch = 1).await), [ErrorCode::ShareSessionNotFound]);
        let one_record = |request: &mut ShareFetchRequest| (request.max_records, request.share_acquire_mode) = (1, 1);
        assert_eq!(acquired(&a.call(&[], one_record).await), [(0, 1)]);
        assert_eq!(errors(&a.call(&[], |request| request.share_session_epoch = 5).await), [ErrorCode::InvalidShareSessionEpoch]);
        assert_eq!(b.fetch(&[]).await, [(1, 1), (2, 1)]);
        assert_eq!(errors(&c.call(&[], |_| {}).await), [ErrorCode::ShareSessionLimitReached]);
        drop(a);
        assert_eq!(b.fetch(&[]).await, [(0, 2)]);
        world.sleep(20).await;
        let renewal = |request: &mut ShareFetchRequest| {
            request.is_renew_ack = true;
            (request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records) = (0, 0, 0, 0);
        };
        assert_eq!(acquired(&b.call(&[(1, RENEW)], renewal).await), []);
        world.sleep(11).await;
        assert_eq!(c.fetch(&[]).await, [(0, 3), (2, 2)]);
    });
}

#[test]
fn a_record_is_kept_until_its_dead_letter_can_be_written() {
    simulate(3, async {
        let mut world = World::start(&[], &[DEAD_LETTERS, ("share.ordering", "key")]).await;
        world.cluster.create_topic("dead", 1, 1, &[]).await;
        world.produce(&[job("k", &[("trace", "7")]), job("k", &[])]).await;
        let mut member = world.member("a").await;
        assert_eq!(member.fetch(&[]).await, [(0, 1)]);
        assert_eq!(member.fetch(&[(0, REJECT)]).await, []);
        assert!(world.cluster.inspect(1, |server| server.broker().node.metrics.share_dead_letter_failures.get()) > Some(0));
        world.crash().await;
        let mut member = world.member("a").await;
        assert_eq!((member.fetch(&[]).await, world.offsets().await), (vec![], (0, 2)));
        let mut consent: IncrementalAlterConfigsRequest = share::configure("dead", &[("errors.deadletterqueue.group.enable", "true")]);
        consent.resources[0].resource_type = 2;
        world.succeed(&consent).await;
        assert_eq!(acquired(&member.call(&[], |request| request.max_wait_ms = 10_000).await), [(1, 1)]);
        let expected = [
            ("trace", "7"),
            ("__dlq.errors.topic", TOPIC),
            ("__dlq.errors.partition", "0"),
            ("__dlq.errors.offset", "0"),
            ("__dlq.errors.group", GROUP),
            ("__dlq.errors.delivery.count", "1"),
            ("__dlq.errors.message", "Offset rejected by client."),
        ];
        assert_eq!(share::messages(&world.read("dead", 0).await), [job("k", &expected)]);
    });
}

#[test]
fn the_dead_letter_topic_is_created_if_its_name_has_the_prefix() {
    for (prefix, is_written) in [("de", true), ("dlq.", false)] {
        simulate(3, async {
            let options =
                [("errors.deadletterqueue.auto.create.topics.enable", "true"), ("errors.deadletterqueue.topic.name.prefix", prefix)];
            let world = World::start(&options, &[DEAD_LETTERS]).await;
            world.produce(&jobs(1)).await;
            let mut member = world.member("a").await;
            assert_eq!(member.fetch(&[]).await, [(0, 1)]);
            assert_eq!(member.fetch(&[(0, REJECT)]).await, []);
            crate::pause(Duration::from_secs(10)).await;
            assert_eq!(world.cluster.inspect(1, |server| server.broker().node.image().topic("dead").is_some()), Some(is_written));
            if is_written {
                assert_eq!(share::messages(&world.read("dead", 0).await).len(), 1);
            }
            assert_eq!(world.offsets().await, if is_written { (1, 0) } else { (0, 1) });
        });
    }
}

#[test]
fn delayed_records_block_nothing_and_survive_a_restart() {
    simulate(4, async {
        let mut world = World::start(&[], &[("share.delay.enable", "true")]).await;
        world.produce(&vec![job("later", &[("milena.delay.ms", "20000")]); 3000]).await;
        let due = world.cluster.os().clock.now().0 + 19_900;
        world.produce(&jobs(1)).await;
        let mut member = world.member("a").await;
        assert_eq!(member.fetch(&[]).await, [(3000, 1)]);
        assert_eq!(member.fetch(&[(3000, ACCEPT)]).await, []);
        world.crash().await;
        let response = world.member("a").await.call(&[], |request| request.max_wait_ms = 25_000).await;
        assert_eq!(acquired(&response).len(), 2000, "as many as may be locked");
        assert!((due..due + 1000).contains(&world.cluster.os().clock.now().0));
    });
}

#[test]
fn key_order_divides_the_keys_and_sends_only_their_records() {
    simulate(5, async {
        let world = World::start(&[], &[("share.ordering", "key")]).await;
        let (mut a, mut b) = (world.member("a").await, world.member("b").await);
        assert_eq!((a.fetch(&[]).await, b.fetch(&[]).await), (vec![], vec![]));
        world.produce(&jobs(4).into_iter().cycle().take(100).collect::<Vec<_>>()).await;
        let response = a.call(&[], |_| {}).await;
        assert_eq!(acquired(&response), [(0, 1), (1, 1)]);
        assert_eq!(share::messages(&partition(&response).records), [job("0", &[]), Message { offset: 1, ..job("1", &[]) }]);
        assert_eq!(b.fetch(&[]).await, [(2, 1), (3, 1)]);
        assert_eq!(b.fetch(&[(3, ACCEPT)]).await, [(7, 1)]);
    });
}

#[test]
fn read_committed_groups_skip_aborted_records_and_markers() {
    simulate(6, async {
        let world = World::start(&[("transaction.state.log.num.partitions", "1")], &[("share.isolation.level", "read_committed")]).await;
        world.succeed(&transactions::find_coordinator("id")).await;
        let identity = world.cluster.client(1).await.call(&transactions::init("id", 60_000), 5).await.unwrap();
        let producer = Transactor { id: "id".to_owned(), producer_id: identity.producer_id, epoch: identity.producer_epoch };
        world.cluster.client(1).await.call(&producer.produce((TOPIC, 0), 0, 0, b"aborted"), 12).await.unwrap();
        world.produce(&jobs(1)).await;
        let mut member = world.member("a").await;
        assert_eq!(member.fetch(&[]).await, []);
        world.succeed(&producer.end(false)).await;
        assert_eq!(member.fetch(&[]).await, [(1, 1)]);
        assert_eq!((member.fetch(&[(1, ACCEPT)]).await, world.offsets().await), (vec![], (3, 0)));
    });
}

#[test]
fn an_empty_group_can_be_reset_and_deleted_with_its_state() {
    simulate(7, async {
        let world = World::start(&[], &[]).await;
        world.produce(&jobs(2)).await;
        let mut lingering = world.member("a").await;
        lingering.fetch(&[]).await;
        lingering.fetch(&[(0, ACCEPT), (1, ACCEPT)]).await;
        let topics: Vec<AlterShareGroupOffsetsRequestTopic> = one! { topic_name: TOPIC.to_owned(), partitions: one! { start_offset: 1 } };
        let reset = AlterShareGroupOffsetsRequest { group_id: GROUP.to_owned(), topics, ..Default::default() };
        let delete = DeleteGroupsRequest { groups_names: vec![GROUP.to_owned()], ..Default::default() };
        world.succeed(&share::heartbeat(GROUP, "b", 0, TOPIC)).await;
        assert_eq!([errors(&world.call(&reset).await), errors(&world.call(&delete).await)], [[ErrorCode::NonEmptyGroup]; 2]);
        world.succeed(&share::heartbeat(GROUP, "b", -1, TOPIC)).await;
        world.succeed(&reset).await;
        let mut member = world.member("b").await;
        // The queue that the lingering session has kept loaded is fenced.
        assert_eq!(errors(&member.call(&[], |_| {}).await), [ErrorCode::NotLeaderOrFollower]);
        assert_eq!(member.fetch(&[]).await, [(1, 1)]);
        assert_eq!(world.succeed(&ListGroupsRequest::default()).await.groups[0].group_type, "share");
        world.succeed(&delete).await;
        assert_eq!(world.succeed(&ListGroupsRequest::default()).await.groups, []);
        assert_eq!(errors(&world.call(&read_state(world.topic_id)).await), [ErrorCode::InvalidRequest]);
    });
}

#[test]
fn fetched_records_count_against_the_consumer_quota() {
    simulate(9, async {
        let world = World::start(&[], &[]).await;
        world.produce(&jobs(400)).await;
        let quota = AlterClientQuotasRequest {
            entries: one! {
                entity: one! { entity_type: "user".to_owned(), entity_name: None },
                ops: one! { key: "consumer_byte_rate".to_owned(), value: 1024.0 },
            },
            ..Default::default()
        };
        world.succeed(&quota).await;
        let response = world.member("a").await.call(&[], |_| {}).await;
        assert_eq!(acquired(&response).len(), 400);
        assert!(response.throttle_time_ms > 10_000, "{}", response.throttle_time_ms);
    });
}

#[test]
fn an_added_partition_starts_at_its_first_record_even_with_the_default_reset() {
    simulate(9, async {
        let world = World::start(&[], &[]).await;
        world.succeed(&share::configure(GROUP, &[("share.auto.offset.reset", "latest")])).await;
        world.produce(&jobs(2)).await;
        let topics: Vec<CreatePartitionsTopic> = one! { name: TOPIC.to_owned(), count: 2, assignments: None };
        world.succeed(&CreatePartitionsRequest { topics, timeout_ms: 5000, ..Default::default() }).await;
        let mut request = requests::produce(TOPIC, share::batch(BatchOptions::default(), world.cluster.os().clock.now().0, &jobs(3)));
        request.topic_data[0].partition_data[0].index = 1;
        assert_eq!(errors(&world.cluster.client(1).await.call(&request, 9).await.unwrap()), []);
        world.succeed(&share::heartbeat(GROUP, "a", 0, TOPIC)).await;
        assert_eq!(world.member("a").await.fetch(&[]).await, [], "the partition that the group began with starts at its end");
        let added = ShareFetchRequest { max_wait_ms: 500, ..share::fetch(GROUP, "b", 0, (world.topic_id, 1), &[]) };
        assert_eq!(acquired(&world.call(&added).await), [(0, 1), (1, 1), (2, 1)]);
    });
}

#[test]
fn resetting_one_partition_of_a_new_topic_leaves_the_others_at_their_end() {
    simulate(10, async {
        let world = World::start(&[], &[]).await;
        world.succeed(&share::configure(GROUP, &[("share.auto.offset.reset", "latest")])).await;
        world.cluster.create_topic("new", 2, 1, &[]).await;
        let mut request = requests::produce("new", share::batch(BatchOptions::default(), world.cluster.os().clock.now().0, &jobs(3)));
        request.topic_data[0].partition_data[0].index = 1;
        assert_eq!(errors(&world.cluster.client(1).await.call(&request, 9).await.unwrap()), []);
        let topics: Vec<AlterShareGroupOffsetsRequestTopic> = one! { topic_name: "new".to_owned(), partitions: one! { start_offset: 0 } };
        let reset = world.succeed(&AlterShareGroupOffsetsRequest { group_id: GROUP.to_owned(), topics, ..Default::default() }).await;
        world.succeed(&share::heartbeat(GROUP, "a", 0, "new")).await;
        let other = ShareFetchRequest { max_wait_ms: 500, ..share::fetch(GROUP, "a", 0, (reset.responses[0].topic_id, 1), &[]) };
        assert_eq!(acquired(&world.call(&other).await), []);
    });
}

fn read_state(topic_id: Uuid) -> ReadShareGroupStateRequest {
    let topics: Vec<ReadStateData> = one! { topic_id: topic_id, partitions: one! { leader_epoch: 1000 } };
    ReadShareGroupStateRequest { group_id: GROUP.to_owned(), topics, ..Default::default() }
}

/// `KEEP_SHARE=NAME` writes this build's state log to `golden/formats/share`.
#[test]
#[allow(clippy::disallowed_methods, reason = "the fixtures are real files")]
fn every_kept_state_log_is_replayed() {
    use milena_engine::share::{Cause, DeliveryState, Operation, Record, StateShard};
    use milena_engine::types::{LeaderEpoch, Offset, Timestamp, Waiter};

    let directory = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/formats/share");
    if let Ok(name) = std::env::var("KEEP_SHARE") {
        let log = simulate(8, async {
            let world = World::start(&[], &[DEAD_LETTERS, ("share.retry.backoff.ms", "60000")]).await;
            world.produce(&jobs(4)).await;
            let mut member = world.member("a").await;
            member.fetch(&[]).await;
            member.fetch(&[(0, ACCEPT), (1, RELEASE), (2, REJECT), (3, ACCEPT)]).await;
            world.read(STATE, 0).await
        });
        std::fs::write(directory.join(format!("{name}.batches")), log.bytes().unwrap()).unwrap();
    }
    let logs: Vec<_> = std::fs::read_dir(&directory).unwrap().map(|entry| std::fs::read(entry.unwrap().path()).unwrap()).collect();
    assert!(!logs.is_empty());
    for log in logs {
        let mut shard = StateShard::new(500);
        for stored in milena_testkit::batches::read_bytes(&log).unwrap() {
            shard.replay(Record::decode(&stored.key.unwrap(), stored.value.as_deref()).unwrap().unwrap());
        }
        let (key, operation) = (shard.summaries().next().unwrap().0.clone(), Operation::Read { leader_epoch: LeaderEpoch(9) });
        let request = milena_engine::share::Request { waiter: Waiter(0), key, operation };
        let stored = shard.decide(Timestamp(0), request).replies.remove(0).1.unwrap();
        let states: Vec<_> = stored.changes.iter().map(|change| change.state).collect();
        assert_eq!(stored.start, Offset(1));
        assert!(matches!(states[0], DeliveryState::Available { count: 1, not_before } if not_before.get() > milena_os::SIMULATED_EPOCH_MS));
        assert_eq!(states[1..], [DeliveryState::Archiving { count: 1, cause: Cause::Rejected }, DeliveryState::Finished]);
    }
}
