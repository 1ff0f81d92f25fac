//! The partitions that a broker stores: their journals and log directories (`replica`), and the background work on them (`maintenance`).
//!
//! `replica` does not import `maintenance`.
//!
//! Invariants
//! - A partition's lock is never held across a system call or an await.
//! - Only the task that has a partition's append turn writes batches to it.
//! - `milena_engine` decides what is appended, read and deleted; this crate performs it.

pub mod maintenance;
pub mod replica;
