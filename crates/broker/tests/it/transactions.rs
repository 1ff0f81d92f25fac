//! Transactions in simulated clusters: both protocols, delayed requests, fencing, crashes, failover and administration.

use std::time::Duration;

use milena_protocol::ErrorCode;
use milena_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use milena_protocol::messages::describe_producers_request::{DescribeProducersRequest, TopicRequest};
use milena_protocol::messages::describe_transactions_request::DescribeTransactionsRequest;
use milena_protocol::messages::describe_transactions_response::TransactionState;
use milena_protocol::messages::fetch_request::FetchRequest;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::list_transactions_request::ListTransactionsRequest;
use milena_protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestTopic};
use milena_protocol::messages::produce_request::ProduceRequest;
use milena_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequest;
use milena_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest};
use milena_testkit::transactions::{self, Transactor};
use milena_testkit::{Request, TestCluster, requests, simulate};

const TOPIC: &str = "orders";
const ID: &str = "payments";
const GROUP: &str = "readers";
const TIMEOUT_MS: i32 = 60_000;

/// The request versions of one protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Versions {
    produce: i16,
    end: i16,
    offsets: i16,
}

const V1: Versions = Versions { produce: 11, end: 4, offsets: 4 };
const V2: Versions = Versions { produce: 12, end: 5, offsets: 5 };

/// A cluster with one partition of `TOPIC` for each node.
struct World {
    cluster: TestCluster,
}

fn code(code: i16) -> ErrorCode {
    ErrorCode::from_i16(code).unwrap()
}

/// `None` for an error after which a client would find the coordinator again and retry.
fn settled(error_code: i16) -> Option<ErrorCode> {
    Some(code(error_code)).filter(|code| !code.retriable())
}

impl World {
    async fn start(nodes: u8, options: &[(&str, &str)]) -> Self {
        let cluster = TestCluster::builder().combined(nodes.into()).options(options).start().await;
        cluster.create_topic(TOPIC, nodes.into(), nodes.into(), &[]).await;
        Self { cluster }
    }

    async fn call<R: Request>(&self, node: i32, request: &R, version: i16) -> Option<R::Response> {
        milena_testkit::Client::connect(&self.cluster.os().net, self.cluster.address(node)).await.ok()?.call(request, version).await.ok()
    }

    async fn find(&self, request: &FindCoordinatorRequest) -> i32 {
        let node = self.cluster.ids().into_iter().find(|id| self.cluster.inspect(*id, |_| ()).is_some()).unwrap();
        let found = async || Some(self.call(node, request, 4).await?.coordinators[0].node_id).filter(|id| *id >= 0);
        self.cluster.wait_for("a coordinator", found).await
    }

    async fn coordinator(&self) -> i32 {
        self.find(&transactions::find_coordinator(ID)).await
    }

    async fn group_coordinator(&self) -> i32 {
        self.find(&FindCoordinatorRequest { coordinator_keys: vec![GROUP.to_owned()], ..Default::default() }).await
    }

    /// Repeats a request to the transaction coordinator until its error is not retriable.
    async fn ask<R: Request>(&self, request: &R, version: i16, error_of: fn(&R::Response) -> i16) -> R::Response {
        let attempt = async || self.call(self.coordinator().await, request, version).await.filter(|it| settled(error_of(it)).is_some());
        self.cluster.wait_for("the transaction coordinator", attempt).await
    }

    async fn init(&self, timeout_ms: i32) -> Transactor {
        let response = self.ask(&transactions::init(ID, timeout_ms), 5, |response| response.error_code).await;
        assert_eq!(code(response.error_code), ErrorCode::None);
        Transactor { id: ID.to_owned(), producer_id: response.producer_id, epoch: response.producer_epoch }
    }

    async fn add(&self, producer: &Transactor, index: i32) {
        let error_of = |it: &<milena_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnRequest as Request>::Response| {
            it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        };
        assert_eq!(error_of(&self.ask(&producer.add_partition((TOPIC, index)), 3, error_of).await), 0);
    }

    async fn send(&self, request: &ProduceRequest, version: i16) -> ErrorCode {
        let attempt = async || {
            let leader = self.cluster.wait_for_leader(TOPIC, request.topic_data[0].partition_data[0].index).await;
            settled(self.call(leader, request, version).await?.responses[0].partition_responses[0].error_code)
        };
        self.cluster.wait_for("a partition leader", attempt).await
    }

    /// Adds the partition if the protocol asks for it, and writes one record.
    async fn write(&self, versions: Versions, producer: &Transactor, (index, sequence): (i32, i32), value: &str) {
        if versions == V1 {
            self.add(producer, index).await;
        }
        assert_eq!(self.send(&producer.produce((TOPIC, index), sequence, 0, value.as_bytes()), versions.produce).await, ErrorCode::None);
    }

    async fn send_offset(&self, request: &TxnOffsetCommitRequest, version: i16) -> ErrorCode {
        let attempt =
            async || settled(self.call(self.group_coordinator().await, request, version).await?.topics[0].partitions[0].error_code);
        self.cluster.wait_for("the group coordinator", attempt).await
    }

    async fn write_offset(&self, versions: Versions, producer: &Transactor, offset: i64) {
        if versions == V1 {
            assert_eq!(self.ask(&producer.add_offsets(GROUP), 4, |response| response.error_code).await.error_code, 0);
        }
        assert_eq!(self.send_offset(&producer.commit_offset(GROUP, (TOPIC, 0), offset), versions.offsets).await, ErrorCode::None);
    }

    async fn try_end(&self, versions: Versions, producer: &mut Transactor, commit: bool) -> ErrorCode {
        let response = self.ask(&producer.end(commit), versions.end, |response| response.error_code).await;
        if response.producer_id >= 0 {
            (producer.producer_id, producer.epoch) = (response.producer_id, response.producer_epoch);
        }
        code(response.error_code)
    }

    async fn end(&self, versions: Versions, producer: &mut Transactor, commit: bool) {
        assert_eq!(self.try_end(versions, producer, commit).await, ErrorCode::None);
    }

    async fn describe(&self) -> TransactionState {
        let request = DescribeTransactionsRequest { transactional_ids: vec![ID.to_owned()], ..Default::default() };
        self.ask(&request, 0, |response| response.transaction_states[0].error_code).await.transaction_states.remove(0)
    }

    async fn wait_for_state(&self, state: &str) {
        self.cluster.wait_for(state, async || (self.describe().await.transaction_state == state).then_some(())).await;
    }

    /// What a `read_committed` consumer gets from one replica now, and how far the LSO is behind the high watermark.
    async fn read_at(&self, node: i32, index: i32) -> Option<(Vec<String>, i64)> {
        let (mut values, mut position) = (Vec::new(), 0);
        loop {
            let mut request = FetchRequest { isolation_level: 1, ..requests::fetch(TOPIC, position, 1 << 20) };
            request.topics[0].partitions[0].partition = index;
            let data = self.call(node, &request, 12).await?.responses.remove(0).partitions.remove(0);
            let (records, end) = transactions::read_committed(&data).ok().filter(|_| data.error_code == 0)?;
            values.extend(records.into_iter().map(|record| String::from_utf8(record.value.unwrap().into()).unwrap()));
            let Some(end) = end else { return Some((values, data.high_watermark - data.last_stable_offset)) };
            position = end;
        }
    }

    /// Waits until the leader has no open transaction, and reads everything.
    async fn read(&self, index: i32) -> Vec<String> {
        let stable = async || self.read_at(self.cluster.wait_for_leader(TOPIC, index).await, index).await.filter(|(_, lag)| *lag == 0);
        self.cluster.wait_for("the last stable offset", stable).await.0
    }

    async fn offset(&self, require_stable: bool) -> (ErrorCode, i64) {
        let topic = OffsetFetchRequestTopic { name: TOPIC.to_owned(), partition_indexes: vec![0], ..Default::default() };
        let request = OffsetFetchRequest { group_id: GROUP.to_owned(), topics: Some(vec![topic]), require_stable, ..Default::default() };
        let attempt = async || self.call(self.group_coordinator().await, &request, 7).await?.topics.pop()?.partitions.pop();
        let partition = self.cluster.wait_for("the group coordinator", attempt).await;
        (code(partition.error_code), partition.committed_offset)
    }

    async fn write_marker(&self, producer: &Transactor, transaction_version: i8, coordinator_epoch: i32) -> ErrorCode {
        let topics = vec![WritableTxnMarkerTopic { name: TOPIC.to_owned(), partition_indexes: vec![0], ..Default::default() }];
        let (producer_id, producer_epoch) = (producer.producer_id, producer.epoch);
        let abort = WritableTxnMarker { producer_id, producer_epoch, topics, coordinator_epoch, transaction_version, ..Default::default() };
        let request = WriteTxnMarkersRequest { markers: vec![abort], ..Default::default() };
        let response = self.call(self.cluster.wait_for_leader(TOPIC, 0).await, &request, 2).await.unwrap();
        code(response.markers[0].topics[0].partitions[0].error_code)
    }
}

#[test]
fn records_and_offsets_commit_and_abort_together_on_every_replica() {
    for versions in [V1, V2] {
        simulate(1, async move {
            let world = World::start(3, &[]).await;
            let (mut producer, mut committed) = (world.init(TIMEOUT_MS).await, -1);
            for (round, (value, commit)) in (0..).zip([("first", true), ("aborted", false), ("last", true)]) {
                for index in 0..3 {
                    world.write(versions, &producer, (index, if versions == V1 { round } else { 0 }), value).await;
                }
                world.write_offset(versions, &producer, round.into()).await;
                assert_eq!(world.offset(true).await, (ErrorCode::UnstableOffsetCommit, -1));
                assert_eq!(world.offset(false).await, (ErrorCode::None, committed));
                world.end(versions, &mut producer, commit).await;
                committed = if commit { round.into() } else { committed };
            }
            world.wait_for_state("CompleteCommit").await;
            assert_eq!((world.offset(true).await, producer.epoch), ((ErrorCode::None, 2), if versions == V1 { 0 } else { 3 }));
            for (node, index) in (1..=3).flat_map(|node| (0..3).map(move |index| (node, index))) {
                let stable =
                    async || world.read_at(node, index).await.filter(|(values, _)| values.last().is_some_and(|last| last == "last"));
                assert_eq!(world.cluster.wait_for("the replica", stable).await.0, ["first", "last"], "{versions:?} node {node}");
            }
        });
    }
}

/// Under v1 these messages would commit half a transaction, or put an aborted record into a committed one.
#[test]
fn v2_rejects_messages_delayed_into_the_next_transaction() {
    simulate(2, async {
        let world = World::start(3, &[]).await;
        let mut producer = world.init(TIMEOUT_MS).await;
        world.write(V2, &producer, (0, 0), "aborted").await;
        let mut earlier = producer.clone();
        world.end(V2, &mut producer, false).await;
        world.write(V2, &producer, (0, 0), "first half").await;

        for commit in [true, false] {
            assert_eq!(world.try_end(V2, &mut earlier, commit).await, ErrorCode::ProducerFenced);
        }
        // Partition 0 knows the new epoch; partition 1 has to ask the coordinator.
        for (index, sequence) in [(0, 1), (1, 0)] {
            assert_eq!(world.send(&earlier.produce((TOPIC, index), sequence, 0, b"delayed"), 12).await, ErrorCode::InvalidProducerEpoch);
        }
        assert_eq!(world.send_offset(&earlier.commit_offset(GROUP, (TOPIC, 0), 9), 5).await, ErrorCode::InvalidProducerEpoch);
        assert_eq!(world.write_marker(&producer, 2, 0).await, ErrorCode::InvalidProducerEpoch, "the earlier transaction's marker");
        assert_eq!(world.describe().await.transaction_state, "Ongoing");

        world.write(V2, &producer, (1, 0), "second half").await;
        world.end(V2, &mut producer, true).await;
        assert_eq!([world.read(0).await, world.read(1).await], [["first half"], ["second half"]]);
        assert_eq!(world.offset(true).await, (ErrorCode::None, -1));
    });
}

#[test]
fn v1_verification_rejects_writes_outside_a_transaction() {
    simulate(3, async {
        let world = World::start(3, &[]).await;
        let mut producer = world.init(TIMEOUT_MS).await;
        world.write(V1, &producer, (0, 0), "aborted").await;
        world.end(V1, &mut producer, false).await;
        world.wait_for_state("CompleteAbort").await;
        for (index, sequence) in [(0, 1), (1, 0), (2, 0)] {
            let late = producer.produce((TOPIC, index), sequence, 0, b"late");
            assert_eq!(
                [world.send(&late, 11).await, world.send(&late, 10).await],
                [ErrorCode::TransactionAbortable, ErrorCode::InvalidTxnState]
            );
            assert_eq!(world.read(index).await, [""; 0]);
        }
        let offset = producer.commit_offset(GROUP, (TOPIC, 0), 1);
        assert_eq!(
            [world.send_offset(&offset, 4).await, world.send_offset(&offset, 3).await],
            [ErrorCode::TransactionAbortable, ErrorCode::InvalidTxnState]
        );
        world.write_offset(V1, &producer, 1).await;
        let of_a_member = TxnOffsetCommitRequest { generation_id_or_member_epoch: 3, member_id: "gone".to_owned(), ..offset };
        assert_eq!(world.send_offset(&of_a_member, 4).await, ErrorCode::UnknownMemberId);
    });
}

/// The partition would accept the second batch of an unknown producer, and then reject the retry of the first.
#[test]
fn a_pipelined_batch_does_not_overtake_one_whose_verification_failed() {
    simulate(4, async {
        let world = World::start(3, &[]).await;
        let producer = world.init(TIMEOUT_MS).await;
        let coordinator = world.coordinator().await;
        let mut index = 0;
        while world.cluster.wait_for_leader(TOPIC, index).await == coordinator {
            index += 1;
        }
        world.add(&producer, index).await;
        let mut client = world.cluster.client(world.cluster.wait_for_leader(TOPIC, index).await).await;
        let mut send = async |sequence| {
            let response = client.call(&producer.produce((TOPIC, index), sequence, 0, b"x"), 11).await.unwrap();
            code(response.responses[0].partition_responses[0].error_code)
        };
        world.cluster.pause(coordinator);
        assert_eq!(send(0).await, ErrorCode::NotEnoughReplicas);
        world.cluster.resume(coordinator);
        world.wait_for_state("Ongoing").await;
        assert_eq!([send(1).await, send(0).await, send(1).await], [ErrorCode::NotEnoughReplicas, ErrorCode::None, ErrorCode::None]);
    });
}

#[test]
fn a_new_producer_or_the_timeout_aborts_and_fences() {
    simulate(5, async {
        let world = World::start(1, &[("transactional.id.expiration.ms", "20000"), (EXPIRY_CHECK, "1000")]).await;
        let mut first = world.init(TIMEOUT_MS).await;
        world.write(V1, &first, (0, 0), "of the first").await;
        let mut second = world.init(1000).await;
        assert_eq!(world.try_end(V1, &mut first, true).await, ErrorCode::ProducerFenced);
        assert_eq!(world.try_end(Versions { end: 1, ..V1 }, &mut first, true).await, ErrorCode::InvalidProducerEpoch);
        assert_eq!(world.send(&first.produce((TOPIC, 0), 1, 0, b"zombie"), 11).await, ErrorCode::InvalidProducerEpoch);

        world.write(V2, &second, (0, 0), "times out").await;
        assert_eq!(world.read_at(1, 0).await, Some((vec![], 1)));
        assert_eq!(world.read(0).await, [""; 0]);
        assert_eq!(world.try_end(V2, &mut second, true).await, ErrorCode::ProducerFenced, "KAFKA-20785");
        world.end(V2, &mut second, false).await;
        world.write(V2, &second, (0, 0), "recovered").await;
        world.end(V2, &mut second, true).await;
        assert_eq!(world.read(0).await, ["recovered"]);

        world.cluster.os().clock.sleep(Duration::from_secs(22)).await;
        assert_eq!(code(world.describe().await.error_code), ErrorCode::TransactionalIdNotFound);
        assert_eq!(world.try_end(V2, &mut second, false).await, ErrorCode::InvalidProducerIdMapping);
    });
}

const EXPIRY_CHECK: &str = "transaction.remove.expired.transaction.cleanup.interval.ms";

/// The disk fails after each write of a commit in turn. The aborted transaction before it is in the journal only.
#[test]
fn a_power_cut_after_any_write_leaves_whole_transactions() {
    let outcomes = (1..=14).map(|seed: u64| {
        let writes = seed.saturating_sub(6).max(1);
        simulate(seed, async move {
            let mut world = World::start(1, &[(TIMEOUT_CHECK, "500")]).await;
            let mut producer = world.init(3000).await;
            for (value, offset) in [("aborted", 1), ("kept", 2)] {
                world.write(V2, &producer, (0, 0), value).await;
                world.write_offset(V2, &producer, offset).await;
                if offset == 1 {
                    world.end(V2, &mut producer, false).await;
                }
            }
            world.cluster.disk(1).power_off_behind(milena_os::disk::sim::Operation::Write, writes);
            let acknowledged = world.call(1, &producer.end(true), 5).await.is_some_and(|response| response.error_code == 0);
            world.cluster.os().clock.sleep(Duration::from_millis(100)).await;
            world.cluster.power_off(&[1]).await;
            world.cluster.restart(1).await;
            let values = world.read(0).await;
            let stable = async || Some(world.offset(true).await).filter(|(error, _)| *error == ErrorCode::None);
            let (_, offset) = world.cluster.wait_for("stable offsets", stable).await;
            assert!(
                (values == ["kept"] && offset == 2) || (values.is_empty() && offset == -1 && !acknowledged),
                "{writes}: {values:?} {offset}"
            );
            offset == 2
        })
    });
    let outcomes: Vec<bool> = outcomes.collect();
    assert!(outcomes.contains(&true) && outcomes.contains(&false), "{outcomes:?}");
}

const TIMEOUT_CHECK: &str = "transaction.abort.timed.out.transaction.cleanup.interval.ms";

#[test]
fn the_next_coordinator_writes_the_missing_markers() {
    simulate(6, async {
        let mut world = World::start(3, &[]).await;
        let mut producer = world.init(TIMEOUT_MS).await;
        for index in 0..3 {
            world.write(V2, &producer, (index, 0), "kept").await;
        }
        let coordinator = world.coordinator().await;
        let mut retry = producer.clone();
        assert_eq!(world.call(coordinator, &producer.end(true), 5).await.unwrap().error_code, 0);
        world.cluster.kill(coordinator).await;
        world.end(V2, &mut retry, true).await;
        producer.epoch += 1;
        assert_eq!(retry, producer);
        for index in 0..3 {
            assert_eq!(world.read(index).await, ["kept"]);
        }
    });
}

#[test]
fn a_marker_does_not_wait_on_a_broken_link_to_a_former_leader() {
    simulate(6, async {
        // With one replica, the coordinator sends the marker before any broker has noticed the broken links.
        let options = [("transaction.state.log.replication.factor", "1"), ("transaction.state.log.min.isr", "1")];
        let world = World { cluster: TestCluster::builder().controllers(1).brokers(3).options(&options).start().await };
        world.cluster.create_topic(TOPIC, 3, 3, &[]).await;
        let found = async || world.call(2, &transactions::find_coordinator(ID), 4).await.filter(|it| it.coordinators[0].node_id > 0);
        let coordinator = world.cluster.wait_for("a coordinator", found).await.coordinators[0].node_id;
        let init = async || world.call(coordinator, &transactions::init(ID, TIMEOUT_MS), 5).await.filter(|it| it.error_code == 0);
        let response = world.cluster.wait_for("a producer ID", init).await;
        let producer = Transactor { id: ID.to_owned(), producer_id: response.producer_id, epoch: response.producer_epoch };
        let index = i32::from(world.cluster.wait_for_leader(TOPIC, 0).await == coordinator);
        let leader = world.cluster.wait_for_leader(TOPIC, index).await;
        assert_ne!(leader, coordinator);
        world.write(V2, &producer, (index, 0), "kept").await;

        (2..=4).filter(|other| *other != leader).for_each(|other| world.cluster.block(other, leader));
        assert_eq!(world.call(coordinator, &producer.end(true), 5).await.unwrap().error_code, 0);
        let read = tokio::time::timeout(Duration::from_secs(10), world.read(index)).await;
        assert_eq!(read.expect("the new leader gets the marker within 10 s"), ["kept"]);
    });
}

#[test]
fn a_deleted_topic_does_not_hold_up_the_transaction() {
    simulate(7, async {
        let world = World::start(1, &[]).await;
        let mut producer = world.init(TIMEOUT_MS).await;
        world.write(V2, &producer, (0, 0), "gone").await;
        world.write_offset(V2, &producer, 1).await;
        let delete = DeleteTopicsRequest { topic_names: vec![TOPIC.to_owned()], timeout_ms: 10_000, ..Default::default() };
        assert_eq!(world.call(1, &delete, 5).await.unwrap().responses[0].error_code, 0);
        world.end(V2, &mut producer, true).await;
        world.wait_for_state("CompleteCommit").await;
        assert_eq!(world.offset(true).await, (ErrorCode::None, -1));
    });
}

#[test]
fn an_administrator_finds_and_aborts_a_hanging_transaction() {
    simulate(8, async {
        let options = [("transaction.partition.verification.enable", "false"), ("metrics.listener", "0.0.0.0:9404")];
        let world = World::start(1, &options).await;
        let producer = world.init(TIMEOUT_MS).await;
        assert_eq!(world.send(&producer.produce((TOPIC, 0), 0, 0, b"hangs"), 11).await, ErrorCode::None);
        world.cluster.os().clock.sleep(Duration::from_secs(5)).await;
        let series = format!("{BLOCKING}{{topic=\"orders\",partition=\"0\",producer_id=\"{}\"}} 5", producer.producer_id);
        assert!(scrape(&world).await.contains(&series));
        let listed = world.call(1, &ListTransactionsRequest::default(), 2).await.unwrap().transaction_states;
        assert_eq!(listed.iter().map(|it| (&*it.transactional_id, &*it.transaction_state)).collect::<Vec<_>>(), [(ID, "Empty")]);
        let malformed = ListTransactionsRequest { transactional_id_pattern: Some("(".to_owned()), ..Default::default() };
        assert_eq!(code(world.call(1, &malformed, 2).await.unwrap().error_code), ErrorCode::InvalidRegularExpression);
        let topics = vec![TopicRequest { name: TOPIC.to_owned(), partition_indexes: vec![0], ..Default::default() }];
        let described = world.call(1, &DescribeProducersRequest { topics, ..Default::default() }, 0).await.unwrap();
        assert_eq!(described.topics[0].partitions[0].active_producers[0].current_txn_start_offset, 0);

        assert_eq!(world.write_marker(&Transactor { producer_id: -1, ..producer.clone() }, 0, 0).await, ErrorCode::InvalidRequest);
        assert_eq!([world.write_marker(&producer, 0, 1).await, world.write_marker(&producer, 0, 1).await], [ErrorCode::None; 2]);
        assert_eq!(world.write_marker(&producer, 0, 0).await, ErrorCode::TransactionCoordinatorFenced);
        assert_eq!(world.read_at(1, 0).await, Some((vec![], 0)));
        assert!(!scrape(&world).await.contains(&format!("{BLOCKING}{{")));
    });
}

const BLOCKING: &str = "milena_partition_blocking_transaction_age_seconds";

async fn scrape(world: &World) -> String {
    let address = std::net::SocketAddr::new(world.cluster.address(1).ip(), 9404);
    let stream = world.cluster.os().net.connect(address).await.unwrap();
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: m\r\n\r\n").await.unwrap();
    let (mut page, mut piece) = (Vec::new(), [0; 4096]);
    while let Ok(read @ 1..) = stream.read(&mut piece).await {
        page.extend_from_slice(&piece[..read]);
    }
    String::from_utf8(page).unwrap()
}

#[test]
fn an_idle_transactional_id_takes_little_memory() {
    use milena_engine::transaction::{Operation, Options, Request, TransactionShard};
    use milena_engine::types::{Now, ProducerId, Waiter};
    const IDS: i64 = 1000;
    let hour = Duration::from_secs(3600);
    let mut shard = TransactionShard::new(Options { max_timeout: hour, timeout_check: hour, id_expiration: hour, expiration_check: hour });
    let allocated = allocation_counter::measure(|| {
        for number in 0..IDS {
            let (id, operation) = (format!("application-{number:052}").into(), Operation::Init { timeout_ms: 1000, current: None });
            let decision =
                shard.decide(Now::default(), Request::Producer { waiter: Waiter(0), id, operation, fresh_id: Some(ProducerId(number)) });
            decision.records.into_iter().for_each(|record| shard.replay(record));
        }
    });
    assert_eq!(shard.id_count(), 1000);
    assert!(allocated.bytes_current / IDS < 512, "{allocated:?}");
}
