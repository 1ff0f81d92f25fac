use std::sync::atomic::Ordering;
use std::time::Duration;

use milena_control::cluster::NodeContext;
use milena_control::cluster::forward::Patience;
use milena_engine::group::{CommitOffsets, CommitPartition, Reply, Request, Stability};
use milena_engine::log::transactions::Verification;
use milena_engine::types::{LeaderEpoch, Offset, TopicId, Waiter};
use milena_os::Os;
use milena_protocol::batch::validate::Checked;
use milena_protocol::batch::{BatchBuilder, BatchHeader, BatchOptions, Codec};
use milena_storage::maintenance::fixture::{self, StorageNode};
use milena_storage::replica::partition::transactions::Origin;
use milena_storage::replica::partition::turn::Turns;
use milena_storage::replica::partition::{Acks, Incoming};

use super::*;

/// A node with a coordinator, and without listeners.
struct Server {
    storage: StorageNode,
    broker: Arc<Broker>,
}

struct Broker {
    node: Arc<NodeContext>,
    replicas: Arc<Replicas>,
    coordinator: Coordinator,
}

impl Server {
    fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    async fn shutdown(self, deadline: Duration) {
        self.broker.node.stopping.ask();
        self.broker.coordinator.ended().await;
        self.storage.shutdown(deadline).await;
    }
}

async fn started(os: &Os) -> Server {
    let storage = fixture::start(os, &[("offsets.topic.num.partitions", "3")]).await;
    let node = Arc::clone(&storage.broker().node);
    let replicas = Arc::clone(&storage.broker().replicas);
    let broker = Arc::new(Broker { node, replicas, coordinator: Coordinator::default() });
    let weak = Arc::downgrade(&broker);
    let cluster = &broker.node.cluster;
    cluster.published.subscribe(Box::new(move |image, delta| {
        if let Some(broker) = weak.upgrade() {
            broker.coordinator.follow(&broker.replicas, image, delta, false);
        }
    }));
    let topics = vec![cluster.topic_on_first_use(OFFSETS_TOPIC), cluster.topic_on_first_use("orders")];
    cluster.forward.create_topics(topics, false, Patience::Endless).await.expect("answered");
    Server { storage, broker }
}

fn orders(node: &NodeContext) -> TopicId {
    node.image().topic("orders").expect("made").id
}

fn commit(node: &NodeContext, offset: i64) -> impl use<> + FnOnce(Waiter) -> Request {
    let partition = CommitPartition {
        topic: "orders".into(),
        topic_id: orders(node),
        partition: PartitionIndex(0),
        offset: Offset(offset),
        leader_epoch: LeaderEpoch::NONE,
        metadata: None,
    };
    move |waiter| {
        Request::CommitOffsets(CommitOffsets {
            waiter,
            group: "g".into(),
            generation: -1,
            knows_epochs: true,
            member: None,
            instance: None,
            retention: None,
            partitions: vec![partition],
        })
    }
}

async fn committed(shard: &Shard) -> Result<Option<i64>, CoordinatorError> {
    let look = |machine: &milena_engine::group::GroupShard| {
        let found = machine.fetch_offset(&"g".into(), (&"orders".into(), TopicId::NONE), PartitionIndex(0), Stability::Any);
        found.expect("any is asked for").map(|value| value.offset.get())
    };
    shard.read(look).await
}

#[tokio::test]
async fn a_machine_in_doubt_is_loaded_anew_from_what_is_recorded() {
    let server = started(&Os::in_memory()).await;
    let broker = server.broker();
    let shard = broker.coordinator.shard(&broker.node, "g").expect("a new topic is served at once");
    assert_eq!(shard.ask(&broker.replicas, commit(&broker.node, 5)).await, Ok(Reply::CommitOffsets(Ok(vec![Ok(())]))));
    assert_eq!(committed(&shard).await, Ok(Some(5)));
    let (panicking, panicking_replicas) = (Arc::clone(&shard), Arc::clone(&broker.replicas));
    let asked = tokio::spawn(async move { panicking.ask(&panicking_replicas, |_| panic!("over the machine")).await });
    assert!(asked.await.is_err(), "a panic ends who met it");
    while committed(&shard).await == Err(CoordinatorError::Loading) {
        tokio::task::yield_now().await;
    }
    assert_eq!(committed(&shard).await, Ok(Some(5)), "loaded anew");
    assert_eq!(shard.ask(&broker.replicas, commit(&broker.node, 7)).await, Ok(Reply::CommitOffsets(Ok(vec![Ok(())]))));
    server.shutdown(Duration::from_secs(10)).await;
}

/// Nobody else loads its groups, and only a restart would bring them back.
#[tokio::test(start_paused = true)]
async fn a_shard_whose_task_panics_is_loaded_anew() {
    let os = Os::simulated(1);
    let server = started(&os).await;
    let broker = server.broker();
    let shard = broker.coordinator.shard(&broker.node, "g").expect("served");
    assert_eq!(shard.ask(&broker.replicas, commit(&broker.node, 5)).await, Ok(Reply::CommitOffsets(Ok(vec![Ok(())]))));
    // Once now, and once when it has just loaded.
    shard.task_panics.store(2, Ordering::Relaxed);
    shard.drop_topics(&[]);
    let served_again = async {
        while shard.task_panics.load(Ordering::Relaxed) > 0 || committed(&shard).await == Err(CoordinatorError::Loading) {
            os.clock.sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), served_again).await.expect("loaded");
    assert_eq!(committed(&shard).await, Ok(Some(5)));
    assert_eq!(shard.ask(&broker.replicas, commit(&broker.node, 7)).await, Ok(Reply::CommitOffsets(Ok(vec![Ok(())]))));
    server.shutdown(Duration::from_secs(10)).await;
}

fn batch_of(key: Option<&[u8]>, value: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1, key, Some(value), &[]).expect("fits");
    builder.build()
}

/// Appended beside the machine, and written when the turns are performed.
fn append(node: &NodeContext, shard: &Shard, mut batch: Vec<u8>, turns: &mut Turns) {
    let header = BatchHeader::parse(&batch).expect("whole");
    let checked = Checked { header, size: batch.len(), codec: Codec::None, dense: true, misdescribed: false };
    let acks = Acks::All;
    let incoming = Incoming { bytes: &mut batch, at: None, checked: &checked, acks, by: Waiter(u64::MAX) };
    shard.partition.append(node.now(), incoming, Origin::Client(Verification::None), turns).expect("appended");
}

#[tokio::test]
async fn groups_that_cannot_be_loaded_are_nobodys_and_the_others_are_served() {
    let server = started(&Os::in_memory()).await;
    let broker = server.broker();
    let shard = broker.coordinator.shard(&broker.node, "g").expect("served");
    let mut turns = Turns::of(&broker.replicas);
    // What is known of the group `g` (kind 2), in a version that there is not.
    append(&broker.node, &shard, batch_of(Some(b"\0\x02\0\x01g"), b"\x7f\xff"), &mut turns);
    turns.perform(&[], &broker.replicas);
    let (panicking, panicking_replicas) = (Arc::clone(&shard), Arc::clone(&broker.replicas));
    let asked = tokio::spawn(async move { panicking.ask(&panicking_replicas, |_| panic!("over the machine")).await });
    assert!(asked.await.is_err(), "a panic ends who met it");
    let loading = async {
        while committed(&shard).await == Err(CoordinatorError::Loading) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), loading).await.expect("does not load for ever");
    assert_eq!(committed(&shard).await, Err(CoordinatorError::NotCoordinator));
    assert_eq!(shard.ask(&broker.replicas, commit(&broker.node, 5)).await, Err(CoordinatorError::NotCoordinator));
    server.shutdown(Duration::from_secs(10)).await;
}

#[tokio::test]
async fn a_lost_machine_is_loaded_when_all_that_it_had_appended_is_committed() {
    let server = started(&Os::in_memory()).await;
    let broker = server.broker();
    let shard = broker.coordinator.shard(&broker.node, "g").expect("served");
    assert_eq!(shard.ask(&broker.replicas, commit(&broker.node, 5)).await, Ok(Reply::CommitOffsets(Ok(vec![Ok(())]))));
    // Somebody has the append turn and has not written yet: what comes behind is appended and not committed.
    let mut turns = Turns::of(&broker.replicas);
    append(&broker.node, &shard, batch_of(None, b"nothing of any group"), &mut turns);
    let (behind, its_replicas) = (Arc::clone(&shard), Arc::clone(&broker.replicas));
    let behind = tokio::spawn(async move { behind.ask(&its_replicas, commit(&its_replicas.node, 7)).await });
    while shard.partition.look(|log, _| log.reserved_end()).expect("in service") < Offset(3) {
        tokio::task::yield_now().await;
    }
    let (panicking, panicking_replicas) = (Arc::clone(&shard), Arc::clone(&broker.replicas));
    let asked = tokio::spawn(async move { panicking.ask(&panicking_replicas, |_| panic!("over the machine")).await });
    assert!(asked.await.is_err(), "a panic ends who met it");
    for _ in 0..100 {
        assert_eq!(committed(&shard).await, Err(CoordinatorError::Loading), "the tail may yet be committed");
        tokio::task::yield_now().await;
    }
    assert_eq!(behind.await.expect("ends"), Err(CoordinatorError::NotCoordinator));
    turns.perform(&[], &broker.replicas);
    while committed(&shard).await == Err(CoordinatorError::Loading) {
        tokio::task::yield_now().await;
    }
    assert_eq!(committed(&shard).await, Ok(Some(7)), "and then it counts");
    server.shutdown(Duration::from_secs(10)).await;
}

#[tokio::test]
async fn a_decision_that_is_too_large_fails_alone() {
    let server = started(&Os::in_memory()).await;
    let broker = server.broker();
    let shard = broker.coordinator.shard(&broker.node, "g").expect("served");
    assert_eq!(shard.ask(&broker.replicas, commit(&broker.node, 5)).await, Ok(Reply::CommitOffsets(Ok(vec![Ok(())]))));
    let large = |waiter| {
        let Request::CommitOffsets(ask) = commit(&broker.node, 9)(waiter) else { unreachable!("a commit") };
        let of =
            |index| CommitPartition { partition: PartitionIndex(index), metadata: Some("x".repeat(4096)), ..ask.partitions[0].clone() };
        Request::CommitOffsets(CommitOffsets { partitions: (0..300).map(of).collect(), ..ask })
    };
    assert_eq!(shard.ask(&broker.replicas, large).await, Err(CoordinatorError::TooLarge), "above max.message.bytes");
    assert_eq!(committed(&shard).await, Ok(Some(5)), "at once, without being loaded anew");
    assert_eq!(shard.ask(&broker.replicas, commit(&broker.node, 6)).await, Ok(Reply::CommitOffsets(Ok(vec![Ok(())]))));
    server.shutdown(Duration::from_secs(10)).await;
}

#[tokio::test]
async fn a_partition_that_is_gone_sends_its_groups_elsewhere() {
    let server = started(&Os::in_memory()).await;
    let broker = server.broker();
    let shard = broker.coordinator.shard(&broker.node, "g").expect("served");
    shard.retire();
    assert_eq!(shard.ask(&broker.replicas, commit(&broker.node, 5)).await, Err(CoordinatorError::NotCoordinator));
    assert_eq!(committed(&shard).await, Err(CoordinatorError::NotCoordinator));
    server.shutdown(Duration::from_secs(10)).await;
}

#[tokio::test]
async fn groups_are_spread_as_kafka_spreads_them() {
    let server = started(&Os::in_memory()).await;
    let broker = server.broker();
    let image = broker.node.image();
    let topic = image.topic(OFFSETS_TOPIC).expect("made");
    // Java's hash of the id, over UTF-16 units; its absolute value modulo the number of partitions.
    for (group, hash) in [("", 0_i32), ("g", 103), ("group", 98_629_247), ("h\u{e9}llo", 103_094_734)] {
        assert_eq!(partition_of(topic, group), PartitionIndex(hash.abs() % 3), "{group}");
    }
    assert_eq!(broker.coordinator.shards().len(), 3);
    server.shutdown(Duration::from_secs(10)).await;
}

#[tokio::test]
async fn a_transaction_whose_markers_are_written_during_an_isolation_completes() {
    use milena_engine::transaction::{Operation, Outcome, Partitions, Protocol};

    let server = started(&Os::in_memory()).await;
    let broker = server.broker();
    let delivering = Arc::clone(broker);
    tokio::spawn(async move {
        for delivery in delivering.coordinator.next_deliveries().await {
            delivering.coordinator.deliver(&delivering.replicas, delivery).await;
        }
    });
    let topics = vec![broker.node.cluster.topic_on_first_use(TRANSACTIONS_TOPIC)];
    broker.node.cluster.forward.create_topics(topics, false, Patience::Endless).await.expect("answered");
    let transact = |operation| broker.coordinator.transact(&broker.replicas, "t", operation);
    let producer = transact(Operation::Init { timeout_ms: 60_000, current: None }).await.expect("a producer");
    let partitions = Partitions::from([("orders".into(), [PartitionIndex(0)].into())]);
    transact(Operation::Add { producer, partitions: partitions.clone() }).await.expect("added");
    let shard = broker.coordinator.transaction_shard(&broker.node, "t").expect("led here");

    // The first poll records the decision. The delivery runs in another task, and therefore after the isolation has begun.
    let ended = transact(Operation::End { producer, outcome: Outcome::Commit, protocol: Protocol::V1 });
    let isolated = async { shard.partition.set_doubt(true, &mut Vec::new()) };
    futures_util::future::join(ended, isolated).await.0.expect("ended");
    while broker.node.metrics.transactions_committed.get() == 0 {
        broker.node.os.clock.sleep(Duration::from_millis(1)).await;
    }
    shard.partition.set_doubt(false, &mut Vec::new());
    assert_eq!(transact(Operation::Add { producer, partitions }).await, Ok(producer));
}
