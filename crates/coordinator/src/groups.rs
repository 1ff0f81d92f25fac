//! Runs the group state machine (`engine/group`) in the coordinator runtime.

use std::sync::LazyLock;

use milena_control::cluster::NodeContext;
use milena_engine::group::records::{Encoded, Record, Written};
use milena_engine::group::{Decision, DroppedTopic, Expiry, GroupId, GroupShard, Liveness, MemberId, Reply, Request, Watched};
use milena_engine::types::{Monotonic, Now, ProducerId, Timestamp, TopicId, Waiter};
use milena_protocol::batch::Codec;
use milena_protocol::{DecodeError, EncodeError, Encoder};
use milena_storage::replica::Replicas;
use milena_support::Limiter;

use super::machine::{EventNames, Machine};
use super::{OFFSETS_TOPIC, Shard, options};

impl Shard<GroupShard> {
    /// Up to `limit` group IDs after `after`, for metrics. Like [`Shard::watch`], it may show uncommitted state.
    pub fn ids_after(&self, after: Option<&GroupId>, limit: usize) -> Vec<GroupId> {
        self.with_machine(|machine| machine.ids_after(after, limit)).unwrap_or_default()
    }

    pub fn watch(&self, group: &GroupId, now: Timestamp) -> Option<(Liveness, Watched)> {
        self.with_machine(|machine| machine.liveness(group, now).filter(|_| !machine.is_idle(group, now)).zip(machine.watch(group)))?
    }

    /// Removes the offsets of deleted topics.
    pub(crate) fn drop_topics(&self, topics: &[DroppedTopic]) {
        self.notify(Request::DropTopics(topics.to_vec()));
    }
}

impl Machine for GroupShard {
    const TOPIC: &'static str = OFFSETS_TOPIC;
    const EVENTS: EventNames = EventNames {
        loaded: "groups_loaded",
        not_loaded: "groups_not_loaded",
        unknown_record: "unknown_group_record",
        decision_refused: "group_decision_refused",
        lost: "groups_lost",
        panicked: "group_shard_panicked",
    };

    type Request = Request;
    type Reply = Reply;
    type Record = Record;
    type Decision = Decision;
    /// A member of a share group whose session has timed out.
    type Effect = (GroupId, MemberId);

    fn new(node: &NodeContext) -> Self {
        Self::new(options(&node.options.config()))
    }

    fn codec(node: &NodeContext) -> Codec {
        // The option was validated when it was read.
        Codec::from_attributes(i16::from(node.config.groups.offsets.compression_codec)).unwrap_or(Codec::None)
    }

    fn load_buffer_bytes(node: &NodeContext) -> u64 {
        node.config.groups.offsets.load_buffer_bytes as u64
    }

    fn activate(&mut self, node: &NodeContext, now: Now) -> Decision {
        self.see(node.image());
        self.set_options(options(&node.options.config()));
        self.activate(now)
    }

    /// Drops or moves the offsets of topics that were deleted or undeleted while no coordinator was there.
    fn reconcile(&self, node: &NodeContext) -> Option<Request> {
        let image = node.image();
        let is_gone = |topic: &DroppedTopic| match topic.id {
            // Committed before Kafka recorded IDs, or in a transaction.
            TopicId::NONE => image.topic(topic.name.as_str()).is_none(),
            id => image.topic_or_held(id).is_none_or(|known| known.offsets_name() != topic.name.as_str()),
        };
        // Offsets without an ID belong to the topic that had their name last.
        let identified = |DroppedTopic { name, id }| {
            let named = (id == TopicId::NONE).then(|| image.topics_named_since(name.as_str(), Timestamp(0)));
            let latest = named.and_then(|named| named.max_by_key(|topic| topic.held_until)).map(|topic| topic.id);
            DroppedTopic { id: latest.unwrap_or(id), name }
        };
        let committed = self.committed_topics().into_iter().map(|(name, id)| DroppedTopic { name, id });
        let gone: Vec<_> = committed.filter(is_gone).map(identified).collect();
        (!gone.is_empty()).then_some(Request::DropTopics(gone))
    }

    fn decide(&mut self, replicas: &Replicas, now: Now, request: Request) -> Decision {
        self.see(replicas.node.image());
        self.decide(now, request)
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        self.next_deadline()
    }

    fn on_deadline(&mut self, node: &NodeContext, now: Now) -> Decision {
        self.see(node.image());
        self.on_deadline(now)
    }

    fn records(decision: &Decision) -> &[Record] {
        &decision.records
    }

    fn take_effects(decision: &mut Decision) -> Vec<Self::Effect> {
        decision.timed_out_share_members()
    }

    fn apply(&mut self, node: &NodeContext, decision: Decision) -> Vec<(Waiter, Reply)> {
        let now = node.now();
        decision.records.into_iter().for_each(|record| self.replay_at(record, Written::Plainly, now.wall));
        decision.expiries.iter().for_each(|expiry| report_expiry(now, expiry));
        decision.rebalances.iter().for_each(|cause| node.metrics.group_rebalances.count(*cause));
        decision.triggers.iter().for_each(|trigger| node.rebalances.record(now, trigger));
        decision.replies
    }

    fn take_back(&mut self, now: Now, decision: Decision) -> Vec<Waiter> {
        self.take_back(now, decision)
    }

    fn report_too_large(node: &NodeContext, records: &[Record]) {
        // The members try again at once.
        static WARNINGS: LazyLock<Limiter<60>> = LazyLock::new(Limiter::default);
        let Some(group) = records.first().map(group_of) else { return };
        if WARNINGS.admit_at(node.monotonic().0, group.as_str()).is_some() {
            let hint = "raise max.message.bytes of the topic __consumer_offsets";
            tracing::warn!(group = group.as_str(), hint, "group_record_too_large");
        }
    }

    fn encode(record: &Record, out: &mut Encoder) -> Result<Encoded, EncodeError> {
        record.encode(out)
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, DecodeError> {
        Record::decode(key, value)
    }

    fn replay(&mut self, record: Record, written: Written, at: Timestamp) {
        self.replay_at(record, written, at);
    }

    fn replay_end_of_transaction(&mut self, producer: ProducerId, committed: bool) {
        self.replay_end_of_transaction(producer, committed);
    }
}

fn report_expiry(now: Now, Expiry { group, topic, partitions, is_excess, .. }: &Expiry) {
    static LINES: LazyLock<Limiter<60, 100>> = LazyLock::new(Limiter::default);
    let Some(suppressed) = LINES.admit_at(now.monotonic.0, ()).map(|counts| counts.suppressed) else { return };
    if *is_excess {
        let hint = "there are too many idle groups; delete those that are no longer used, or set offsets.retention.minutes";
        tracing::warn!(group = ?group.as_str(), topic = topic.as_str(), partitions, suppressed, hint, "idle_group_expired");
    } else {
        tracing::info!(group = ?group.as_str(), topic = topic.as_str(), partitions, suppressed, "offsets_expired");
    }
}

fn group_of(record: &Record) -> &GroupId {
    match record {
        Record::Offset { group, .. }
        | Record::Group { group, .. }
        | Record::Consumer { group, .. }
        | Record::Other { group, .. }
        | Record::Share { group, .. }
        | Record::Streams { group, .. } => group,
    }
}
