//! The registry over HTTP, against brokers in the test process.

mod access;
mod api;
mod failover;
mod fixture;
mod validation;
