//! Kafka's command-line tools without a JVM. They use only Kafka's protocol, so they work against Milena and Apache Kafka.
//!
//! A tool runs in one of two modes. Under Kafka's name (`kafka-topics.sh`), its exit codes and the streams that errors go to are
//! Kafka's. As a subcommand (`milena topics`), every failure goes to standard error with a non-zero exit code, and the bootstrap
//! server has a default. It also has the short forms of `syntax` and the saved addresses of `profile`. Kafka's flags and regular
//! output are the same in both.
//!
//! A release build does not optimize this crate, so a tool that handles records belongs in `milena_record_tools`.
//!
//! Reading order: `dispatch`, `catalog`, `milena_tool_base`; then one module per tool in `commands`.
//! The broker and `storage` are not here: `dispatch` hands their command lines back to the binary.

#[macro_use]
extern crate milena_tool_base;

mod catalog;
mod commands;
mod declared;
mod dispatch;
mod listing;
mod password;
mod syntax;

use milena_admin::{records, units};
use milena_tool_base::{
    arguments, connect, context, failure, files, group_type, plans, probe, profile, progress, schemas, signals, table, time,
};

pub use connect::{OptionsError, Target, client_options, is_service_option};
pub use declared::{DeclarationError, DeclaredTopic};
pub use dispatch::{Builtin, dispatch};
pub use profile::is_client_variable;
pub use schemas::{RegistryHealth, is_option as is_registry_option, registry_health};
pub use signals::{StopSignal, StopSignals};
pub use table::spaced_table;
pub use time::age;
