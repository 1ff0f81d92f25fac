//! The deterministic simulator: worlds, workloads, fault plans, checkers.
//!
//! A world runs in one thread from one seed: same seed, same trace. A world that fails prints the command that runs it again.
//! Not here: mocks. What runs is the log and the broker that ship, on `os`'s simulated disk, network, time and entropy.
//!
//! Reading order: `history` (what clients did and were told), `check` (one invariant per file), `log_world`, `broker_world`, `cluster_world`, `world` (their names), `planted` (bugs on purpose), `jobs`.

pub mod broker_world;
pub mod check;
pub mod cluster_world;
pub mod cut_world;
pub mod damage_world;
pub mod history;
pub mod jobs;
mod leave_world;
pub mod link_world;
pub mod log_world;
mod majority_world;
pub mod outcome;
pub mod planted;
pub mod restore_world;
mod single_writer;
pub mod table;
pub mod tier_world;
pub mod world;
