//! One module for each tool that handles no records. Each has its `Arguments` and a `run` function; `catalog` lists them.
//!
//! Lines that scripts parse (tables, `Created topic t.`) are Kafka's, character for character. Help, warnings and explanations are not.

pub(crate) mod acls;
pub(crate) mod api_versions;
pub(crate) mod apply;
pub(crate) mod client_metrics;
pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod completions;
pub(crate) mod configs;
pub(crate) mod connectors;
pub(crate) mod consumer_groups;
pub(crate) mod delegation_tokens;
pub(crate) mod delete_records;
pub(crate) mod doctor;
pub(crate) mod features;
pub(crate) mod get_offsets;
pub(crate) mod groups;
pub(crate) mod install_links;
pub(crate) mod leader_election;
pub(crate) mod log_dirs;
pub(crate) mod metadata_quorum;
pub(crate) mod profile;
pub(crate) mod reassign;
#[cfg(feature = "schemas")]
pub(crate) mod schemas;
pub(crate) mod server_start;
pub(crate) mod server_stop;
pub(crate) mod share_groups;
pub(crate) mod streams_groups;
pub(crate) mod streams_reset;
pub(crate) mod topics;
pub(crate) mod transactions;
pub(crate) mod trim_prefix;
pub(crate) mod user;
