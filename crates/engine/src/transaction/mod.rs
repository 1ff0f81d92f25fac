//! The transaction coordinator: the producer ID, epoch and transaction of each transactional ID.
//!
//! A [`TransactionShard`] is the replicated state machine of one partition of `__transaction_state`. Each record holds the whole state
//! of one ID, so the topic can be compacted.
//!
//! ```text
//! Empty ──add──► Ongoing ──commit──► PrepareCommit ──markers──► CompleteCommit ──add──► Ongoing
//!                   └─abort, timeout, fencing─► PrepareAbort ──markers──► CompleteAbort
//! ```
//!
//! Not here: sending markers and verifying partitions (`crates/coordinator`), a partition's own checks (`log/transactions`), and
//! two-phase commit (KIP-939).
//!
//! Invariants:
//! - T1: a `Prepare` record is final. Only the `Complete` record with the same result can follow it.
//! - T2: markers are sent only after the `Prepare` record is committed.
//! - T3: a transaction completes only after all its partitions have committed a marker. A new coordinator sends them all again.
//! - T4: a producer ID's epoch never decreases. An abort that the producer did not request bumps it, and so does every v2 EndTxn.
//! - T5: no producer receives epoch `i16::MAX`, so there is always an epoch left to fence it with.
//!
//! Reading order: `state`, `request`, `shard`, `init`, `add`, `end`, `expiry`, `import`, `describe`, `record`.
//!
//! Source: KIP-98, KIP-360, KIP-588, KIP-664, KIP-890; semantics rules 58-62, 123-132.

mod add;
mod describe;
mod end;
mod expiry;
mod import;
mod init;
mod record;
mod request;
mod shard;
mod state;
#[cfg(test)]
mod tests;

pub use describe::{InvalidPattern, ListFilter, Listed};
pub use import::Imported;
pub use record::Record;
pub use request::{Markers, Operation, Reply, Request, TransactionError};
pub use shard::{Decision, Options, TransactionShard};
pub use state::{Identity, Outcome, Partitions, Protocol, State, Transaction, TransactionalId};
