//! `milena http-proxy`, and the proxy inside other commands. A build without the proxy parses the command, and then refuses.

#[cfg_attr(not(feature = "http-proxy"), path = "disabled.rs")]
mod serve;

use std::path::PathBuf;

pub(crate) use self::serve::{Pending, Running, bind, bind_beside_nodes, check, run};
use crate::logging::Log;
use crate::service_options::ServiceOptions;

pub(crate) const DEFAULT_PORT: u16 = 8082;
/// The longest time that a stopping proxy waits for its requests and its consumer instances.
pub(crate) const STOP_TIME: std::time::Duration = std::time::Duration::from_secs(15);

/// Produce and consume over HTTP, in front of a Milena or Kafka cluster.
///
/// The proxy serves Confluent's REST API. Its URL is printed on standard output. To serve it from a broker instead, start that broker
/// with --http-proxy.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  milena http-proxy\n  \
    milena http-proxy --bootstrap-server broker-1:9092 --listen :8082 --command-config proxy.properties")]
pub(crate) struct Arguments {
    /// Brokers to connect to [default: 127.0.0.1:9092]
    #[arg(short, long, alias = "brokers", value_name = "HOST:PORT,...")]
    bootstrap_server: Option<String>,
    /// The address to serve; port 0 selects a free one [default: 127.0.0.1:8082]
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// The schema registry for the formats avro, jsonschema and protobuf.
    #[arg(long, value_name = "URL")]
    registry_url: Option<String>,
    /// Client properties, such as security.protocol, and http.proxy.* options.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    #[command(flatten)]
    options: ServiceOptions,
    #[command(flatten)]
    log: Log,
}
