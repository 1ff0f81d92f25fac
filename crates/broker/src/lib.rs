//! The server process: it assembles the broker's crates, starts and stops them in order, and scrapes their metrics.
//!
//! Invariants
//! - Nothing is served before everything that was acknowledged can be read again.
//! - A clean stop is recorded last, after every partition is closed.

pub mod server;
