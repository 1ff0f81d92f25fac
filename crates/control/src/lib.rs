//! A node's control plane: the metadata quorum, the preparation of data directories, and the membership in a cluster.
//!
//! The modules are layers, from the lowest: `controller`, `startup`, `cluster`. A layer imports only those before it.
//!
//! Invariants
//! - Only the active controller changes metadata. Everything else reads an immutable image.
//! - No task of the quorum waits for a data disk. `controller` has the quorum's other invariants.
//! - No client's record passes through this crate, so it is optimized for size.

pub mod cluster;
pub mod controller;
pub mod startup;
