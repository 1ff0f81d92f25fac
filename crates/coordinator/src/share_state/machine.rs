//! Adapts the share coordinator's state machine to the coordinator runtime.

use std::time::Duration;

use milena_config::broker as options;
use milena_control::cluster::NodeContext;
use milena_engine::group::records::{Encoded, Written};
use milena_engine::share::{Decision, Record, Reply, Request, StateShard};
use milena_engine::types::{Monotonic, Now, Offset, ProducerId, Timestamp, Waiter};
use milena_protocol::batch::Codec;
use milena_protocol::{DecodeError, EncodeError, Encoder};
use milena_storage::replica::Replicas;

use crate::SHARE_STATE_TOPIC;
use crate::machine::{EventNames, Machine};

/// Tombstones in one batch, which must fit even with the longest group IDs.
const TOMBSTONES_MAX: usize = 25;
/// After tombstones could not be written.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct StateMachine {
    pub(super) state: StateShard,
    /// When to look for the state of deleted topics.
    drop_at: Option<Monotonic>,
}

#[derive(Debug)]
pub(crate) enum StateRequest {
    /// With the first offset that an unclean election has reused, if there is one.
    Operation(Request, Option<Offset>),
    DropDeletedTopics,
}

impl Machine for StateMachine {
    const TOPIC: &'static str = SHARE_STATE_TOPIC;
    const EVENTS: EventNames = EventNames {
        loaded: "share_state_loaded",
        not_loaded: "share_state_not_loaded",
        unknown_record: "unknown_share_state_record",
        decision_refused: "share_state_write_refused",
        lost: "share_state_reloading",
        panicked: "share_state_shard_panicked",
    };

    type Request = StateRequest;
    type Reply = Reply;
    type Record = Record;
    type Decision = Decision;
    type Effect = std::convert::Infallible;

    fn new(node: &NodeContext) -> Self {
        let updates = node.config.settings.get(options::SHARE_COORDINATOR_SNAPSHOT_UPDATE_RECORDS_PER_SNAPSHOT);
        Self { state: StateShard::new(usize::try_from(updates).unwrap_or(0)), drop_at: None }
    }

    fn codec(node: &NodeContext) -> Codec {
        let id = node.config.settings.get(options::SHARE_COORDINATOR_STATE_TOPIC_COMPRESSION_CODEC);
        i16::try_from(id).ok().and_then(|id| Codec::from_attributes(id).ok()).unwrap_or(Codec::None)
    }

    fn load_buffer_bytes(node: &NodeContext) -> u64 {
        node.config.settings.get(options::SHARE_COORDINATOR_LOAD_BUFFER_SIZE).unsigned_abs().into()
    }

    fn activate(&mut self, _: &NodeContext, _: Now) -> Decision {
        Decision::default()
    }

    fn reconcile(&self, _: &NodeContext) -> Option<StateRequest> {
        Some(StateRequest::DropDeletedTopics)
    }

    fn decide(&mut self, replicas: &Replicas, now: Now, request: StateRequest) -> Decision {
        match request {
            StateRequest::Operation(request, reused_from) => {
                let hosted = replicas.partitions.hosted();
                self.state.set_compacted(hosted.by_name(SHARE_STATE_TOPIC).is_some_and(|topic| topic.config().cleanup_policy.compact));
                match reused_from {
                    Some(reused_from) => self.state.decide_rewinding(now.wall, request, reused_from),
                    None => self.state.decide(now.wall, request),
                }
            }
            StateRequest::DropDeletedTopics => self.on_deadline(&replicas.node, now),
        }
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        self.drop_at
    }

    fn on_deadline(&mut self, node: &NodeContext, now: Now) -> Decision {
        let image = node.image();
        let decision = self.state.drop_topics(|topic| image.topic_or_held(topic).is_none(), TOMBSTONES_MAX);
        self.drop_at = (!decision.records.is_empty()).then_some(now.monotonic);
        decision
    }

    fn records(decision: &Decision) -> &[Record] {
        &decision.records
    }

    fn take_effects(_: &mut Decision) -> Vec<Self::Effect> {
        Vec::new()
    }

    fn apply(&mut self, _: &NodeContext, decision: Decision) -> Vec<(Waiter, Reply)> {
        decision.records.into_iter().for_each(|record| self.state.replay(record));
        decision.replies
    }

    fn take_back(&mut self, now: Now, decision: Decision) -> Vec<Waiter> {
        self.drop_at = self.drop_at.map(|_| now.monotonic + PAUSE);
        decision.replies.into_iter().map(|(waiter, _)| waiter).collect()
    }

    fn encode(record: &Record, out: &mut Encoder) -> Result<Encoded, EncodeError> {
        record.encode(out)
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, DecodeError> {
        Record::decode(key, value)
    }

    fn replay(&mut self, record: Record, _: Written, _: Timestamp) {
        self.state.replay(record);
    }

    /// The topic has no transactional records.
    fn replay_end_of_transaction(&mut self, _: ProducerId, _: bool) {}
}
