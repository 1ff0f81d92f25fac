//! One module per tool. Each has its `Arguments` and a `run` function; `catalog` lists them.
//!
//! Lines that scripts parse (tables, `Created topic t.`) are Kafka's, character for character. Help, warnings and explanations are not.

pub(crate) mod acls;
pub(crate) mod api_versions;
pub(crate) mod apply;
pub(crate) mod audit;
pub(crate) mod client_metrics;
pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod completions;
pub(crate) mod configs;
pub(crate) mod connectors;
pub(crate) mod console_consumer;
pub(crate) mod console_producer;
pub(crate) mod console_share_consumer;
pub(crate) mod consumer_groups;
pub(crate) mod consumer_perf;
pub(crate) mod dead_letters;
pub(crate) mod delegation_tokens;
pub(crate) mod delete_records;
pub(crate) mod deleted_topics;
pub(crate) mod doctor;
pub(crate) mod dump_log;
pub(crate) mod e2e_latency;
pub(crate) mod features;
pub(crate) mod get_offsets;
mod group_type;
pub(crate) mod groups;
pub(crate) mod install_links;
pub(crate) mod leader_election;
pub(crate) mod link;
pub(crate) mod log_dirs;
pub(crate) mod metadata_quorum;
mod perf_flags;
pub(crate) mod producer_perf;
pub(crate) mod profile;
pub(crate) mod reassign;
pub(crate) mod replica_verification;
#[cfg(feature = "schemas")]
pub(crate) mod schemas;
pub(crate) mod server_start;
pub(crate) mod server_stop;
pub(crate) mod share_consumer_perf;
pub(crate) mod share_groups;
pub(crate) mod streams_groups;
pub(crate) mod streams_reset;
pub(crate) mod topics;
pub(crate) mod transactions;
pub(crate) mod trim_prefix;
pub(crate) mod user;
pub(crate) mod verifiable_consumer;
pub(crate) mod verifiable_producer;
