//! The command-line tools that read or write records. `milena_tools` lists them beside the others.
//!
//! They are a crate of their own because the other tools are compiled without optimization. Each is exported as a static, so that its
//! code is compiled here.

#[macro_use]
extern crate milena_tool_base;

mod audit;
mod console_consumer;
mod console_producer;
mod console_share_consumer;
mod consumer_perf;
mod dead_letters;
mod deleted_topics;
mod dump_log;
mod e2e_latency;
mod latency;
mod link;
mod pace;
mod perf_flags;
mod producer_perf;
mod replica_verification;
mod share_consumer_perf;
mod verifiable_consumer;
mod verifiable_producer;

use milena_admin::{records, units};
use milena_tool_base::program::Program;
use milena_tool_base::{
    arguments, connect, context, failure, files, group_type, plans, probe, profile, progress, schemas, signals, table, time,
};

pub use console_consumer::extend as extend_consume;
pub use console_producer::extend as extend_produce;
pub use console_share_consumer::extend as extend_share_consume;

pub static AUDIT: Program = program!(audit);
pub static CONSOLE_CONSUMER: Program = program!(console_consumer);
pub static CONSOLE_PRODUCER: Program = program!(console_producer);
pub static CONSOLE_SHARE_CONSUMER: Program = program!(console_share_consumer);
pub static CONSUMER_PERF: Program = program!(consumer_perf);
pub static DEAD_LETTERS: Program = program!(dead_letters);
pub static DELETED_TOPICS: Program = program!(deleted_topics);
pub static DUMP_LOG: Program = program!(dump_log);
pub static E2E_LATENCY: Program = program!(e2e_latency);
pub static LINK: Program = program!(link);
pub static PRODUCER_PERF: Program = program!(producer_perf);
pub static REPLICA_VERIFICATION: Program = program!(replica_verification);
pub static SHARE_CONSUMER_PERF: Program = program!(share_consumer_perf);
pub static VERIFIABLE_CONSUMER: Program = program!(verifiable_consumer);
pub static VERIFIABLE_PRODUCER: Program = program!(verifiable_producer);
