//! The client against a real broker: one in this process, or the one that `MILENA_TEST_BOOTSTRAP` names.
//!
//! An external broker must create topics on first use and have no initial rebalance delay; `tests/client/run` starts suitable ones.

mod access;
mod admin;
mod bad_input;
mod blocking;
mod consuming;
mod failed_deliveries;
mod failover;
mod fetch_faults;
mod fixture;
mod groups;
mod many_items;
mod oauth;
mod pausing;
mod produce_faults;
mod produce_order;
mod producing;
mod proxy;
mod session;
mod share;
mod share_pace;
mod transactions;
