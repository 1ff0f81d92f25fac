//! Milena's own requests, the reports that brokers return for them, and the pure rules that judge those reports.
//!
//! The broker and `milena-admin` both depend on this crate. Deliberately absent: connections, printing and operations of several requests.

pub mod access;
pub mod audit;
pub mod clients;
pub mod deleted;
pub mod extension;
pub mod health;
pub mod lag;
pub mod link;
pub mod live_seek;
pub mod rebalances;
pub mod removed;
pub mod storage;
