//! What every part of a node uses: its runtime primitives, its metrics and the files of one log.
//!
//! The modules are layers, from the lowest: `runtime`, `observability`, `log`. A layer imports only those before it.
//!
//! Invariants
//! - All I/O, time and randomness come from `milena_os`, so that the simulator can replace them.
//! - Nothing here knows which partitions a node hosts, or which node is the controller.
//! - A wake-up means "check again", never "done".

pub mod log;
pub mod observability;
pub mod runtime;
