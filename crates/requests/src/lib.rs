//! The table of APIs, and the handler of each request that is served alone (`api`), with the audit log that they write (`audit`).
//!
//! `audit` does not import `api`. The pipelined requests, such as Produce and Fetch, are in `milena_network`.
//!
//! Invariants
//! - An API is offered only if it has a row in the table, and each row declares its permission.
//! - A handler only translates between the protocol and the layers that decide.
//! - A change that the audit log records waits for its event, and is refused if the event cannot be stored.

pub mod api;
pub mod audit;
