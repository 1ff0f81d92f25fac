//! What the coordinator runtime needs from a replicated state machine whose log is a partition of an internal topic.

use std::fmt::Debug;

use milena_control::cluster::NodeContext;
use milena_engine::group::records::{Encoded, Written};
use milena_engine::types::{Monotonic, Now, ProducerId, Timestamp, Waiter};
use milena_protocol::batch::Codec;
use milena_protocol::{DecodeError, EncodeError, Encoder};
use milena_storage::replica::Replicas;

/// The names of the log events about one kind of shard.
#[derive(Debug)]
pub struct EventNames {
    pub(crate) loaded: &'static str,
    pub(crate) not_loaded: &'static str,
    pub(crate) unknown_record: &'static str,
    pub(crate) decision_refused: &'static str,
    pub(crate) lost: &'static str,
    pub(crate) panicked: &'static str,
}

/// The state of one shard. Deciding changes only soft state; the runtime appends the records and then replays them.
pub trait Machine: Debug + Send + Sized + 'static {
    const TOPIC: &'static str;
    const EVENTS: EventNames;

    type Request: Debug + Send;
    type Reply: Debug + Send;
    type Record;
    /// Records to append as one batch, and the replies that wait for them.
    type Decision;
    /// Work outside the shard that a decision asks for, to begin once its records are committed.
    type Effect: Debug + Send;

    /// The state of an empty partition.
    fn new(node: &NodeContext) -> Self;
    /// The compression of the batches it writes.
    fn codec(node: &NodeContext) -> Codec;
    /// How many bytes of its log are read at once while it loads.
    fn load_buffer_bytes(node: &NodeContext) -> u64;
    /// Called once, after every stored record has been replayed.
    fn activate(&mut self, node: &NodeContext, now: Now) -> Self::Decision;
    /// A request that brings a loaded machine in line with the current metadata.
    fn reconcile(&self, node: &NodeContext) -> Option<Self::Request>;

    fn decide(&mut self, replicas: &Replicas, now: Now, request: Self::Request) -> Self::Decision;
    fn next_deadline(&self) -> Option<Monotonic>;
    fn on_deadline(&mut self, node: &NodeContext, now: Now) -> Self::Decision;

    fn records(decision: &Self::Decision) -> &[Self::Record];
    fn take_effects(decision: &mut Self::Decision) -> Vec<Self::Effect>;
    /// Replays a decision whose records were appended, and returns its replies.
    fn apply(&mut self, node: &NodeContext, decision: Self::Decision) -> Vec<(Waiter, Self::Reply)>;
    /// Undoes the soft state of a decision that could not be appended, and returns the waiters that fail with it.
    fn take_back(&mut self, now: Now, decision: Self::Decision) -> Vec<Waiter>;

    /// Logs that `records` exceed the size of a batch, if an operator can do something about it.
    fn report_too_large(_node: &NodeContext, _records: &[Self::Record]) {}

    fn encode(record: &Self::Record, out: &mut Encoder) -> Result<Encoded, EncodeError>;
    /// `None` for a record type that this release does not know.
    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self::Record>, DecodeError>;
    /// `at` is the record's timestamp.
    fn replay(&mut self, record: Self::Record, written: Written, at: Timestamp);
    fn replay_end_of_transaction(&mut self, producer: ProducerId, committed: bool);
}
