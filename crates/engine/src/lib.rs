//! Every decision the cluster makes. Deterministic: no async, no IO, no clock, no randomness it was not handed.
pub mod admission;
pub mod authorizer;
pub mod balance;
pub mod group;
pub mod journal;
pub mod link;
pub mod log;
pub mod metadata;
pub mod planted;
pub mod quota;
pub mod repairs;
pub mod replica;
pub mod share;
pub mod telemetry;
pub mod tier;
pub mod transaction;
pub mod types;
