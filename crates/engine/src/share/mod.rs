//! Delivery state of share groups (KIP-932): which records of a partition a group has finished, holds, or waits for.
//!
//! A [`SharePartition`] lives on the partition's leader. It locks records for members and turns acknowledgements into changes. A
//! [`StateShard`] is the replicated state machine of one partition of `__share_group_state`, and stores those changes.
//!
//! Deliberately not here: membership and assignment (`group/share`), sessions and I/O (`coordinator/queues`).
//!
//! Invariants
//! - Q1: an unfinished record that has been scanned is in exactly one place: ready, locked, delayed, behind its key, in a change that is
//!   not durable yet, or awaiting its dead letter.
//! - Q2: a change takes effect only when it is durable. In particular, a key passes to its next record only then.
//! - Q3: the stored state of a record only advances, in the order of [`DeliveryState`]. Repeated and late writes are therefore harmless.
//! - Q4: a record that needs a dead letter is finished only after the dead letter is committed.
//! - Q5: memory is bounded by `share.partition.max.record.locks` and `share.partition.max.waiting.records`, plus one read of the log.
//! - Q6: a member that holds a record for its last attempt holds no other, so that a crash gives up only the record that has caused it.
//!
//! Reading order: `ranges`, `delivery`, `partition` and its folder, `window`, `inspect`, `record`, `state`.

mod delivery;
mod inspect;
mod partition;
mod ranges;
mod record;
mod state;
#[cfg(test)]
mod tests;
mod window;

pub use delivery::{Cause, Change, DeliveryState};
pub use inspect::{Contents, due_times, inspect};
pub use partition::acknowledge::{AcknowledgeError, Acknowledgement, Verdict};
pub use partition::acquire::{Acquisition, RecordLimit};
pub use partition::locks::Holding;
pub use partition::{DeadLetter, Losses, SharePartition, Write, WriteId};
pub use ranges::Span;
pub use record::{Record, ShareKey};
pub use state::{Decision, Operation, Reply, Request, StateError, StateShard, Stored, Summary};
pub use window::Window;
