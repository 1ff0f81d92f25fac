//! The decisions of a cluster link's driver: whether a copy may replace its source, what it lacks, and which group offsets it gets.
//!
//! Not here: the controller's decisions (`metadata/links`), a copy's own (`replica/link`), and talking to the source (`crates/link`).

pub mod checkpoint;
pub mod loss;
pub mod offsets;
pub mod readiness;
pub mod stall;
