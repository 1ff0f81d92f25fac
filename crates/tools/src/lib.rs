//! Kafka's command-line tools without a JVM. They use only Kafka's protocol, so they work against Milena and Apache Kafka.
//!
//! A tool runs in one of two modes. Under Kafka's name (`kafka-topics.sh`), its exit codes and the streams that errors go to are
//! Kafka's. As a subcommand (`milena topics`), every failure goes to standard error with a non-zero exit code, and the bootstrap
//! server has a default. It also has the short forms of `syntax` and the saved addresses of `profile`. Kafka's flags and regular
//! output are the same in both.
//!
//! Invariants
//! - T1: a flag either takes effect or is reported. `arguments::Actions` rejects flags that the chosen action does not use.
//! - T2: a failed write to standard output is reported and never panics, so tools print through `context::Context`.
//!
//! Reading order: `dispatch`, `catalog`, `context`, `failure`, `connect`; then one module per tool in `commands`.
//! The broker and `storage` are not here: `dispatch` hands their command lines back to the binary.

#[macro_use]
mod context;

mod arguments;
mod catalog;
mod commands;
mod connect;
mod declared;
mod dispatch;
mod failure;
mod files;
mod latency;
mod listing;
mod pace;
mod password;
mod plans;
mod probe;
mod profile;
mod progress;
mod schemas;
mod signals;
mod syntax;
mod table;
mod time;

use milena_admin::{records, units};

pub use connect::{OptionsError, Target, client_options, is_service_option};
pub use declared::{DeclarationError, DeclaredTopic};
pub use dispatch::{Builtin, dispatch};
pub use profile::is_client_variable;
pub use schemas::{RegistryHealth, is_option as is_registry_option, registry_health};
pub use signals::{StopSignal, StopSignals};
pub use table::spaced_table;
pub use time::age;
