//! How `milena table` and `milena copy` reach the brokers, and the options of the worker that each embeds.

use std::path::PathBuf;

#[cfg(feature = "iceberg")]
use milena_connect::Properties;
use milena_support::ByInsert;

#[cfg(feature = "iceberg")]
const WORKER: [(&str, &str); 8] = [
    ("key.converter", "ByteArrayConverter"),
    ("value.converter", "ByteArrayConverter"),
    ("header.converter", "ByteArrayConverter"),
    // The last commit may upload a whole buffer.
    ("task.shutdown.graceful.timeout.ms", "60000"),
    // The next run waits this long for the partitions of one that was killed.
    ("consumer.session.timeout.ms", "10000"),
    ("consumer.max.poll.records", "2000"),
    // Until the consumer knows of a new partition, the lag omits it.
    ("consumer.metadata.max.age.ms", "3000"),
    ("consumer.allow.auto.create.topics", "false"),
];

#[derive(Debug, clap::Args)]
pub(super) struct Brokers {
    /// Brokers to connect to [default: MILENA_BOOTSTRAP_SERVER, the selected profile or localhost:9092]
    #[arg(short, long, alias = "brokers", value_name = "HOST:PORT,...")]
    bootstrap_server: Option<String>,
    /// A properties file with client options, such as security.protocol.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// A saved profile to connect with.
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// A client option. May be repeated.
    #[arg(short = 'X', value_name = "NAME=VALUE")]
    client_option: Vec<String>,
}

#[cfg(feature = "iceberg")]
impl Brokers {
    /// The client options of the flags, the environment and the profile.
    pub(super) fn client(&self) -> anyhow::Result<Properties> {
        let target = milena_tools::Target::new(self.profile.as_deref(), self.bootstrap_server.as_deref(), self.command_config.as_deref());
        Ok(target.with(&self.client_option).options()?.0)
    }
}

#[cfg(feature = "iceberg")]
pub(super) fn worker(mut client: Properties) -> Properties {
    client.retain(|name, _| !milena_tools::is_service_option(name));
    let mut options = Properties::by_insert(WORKER.map(|(name, value)| (name.to_owned(), value.to_owned())));
    options.insert("bootstrap.servers".to_owned(), client.remove("bootstrap.servers").unwrap_or_else(|| "localhost:9092".to_owned()));
    for (name, value) in client {
        for prefix in ["", "consumer.", "producer.", "admin."] {
            options.insert(format!("{prefix}{name}"), value.clone());
        }
    }
    options
}

/// For the names of groups and topics, so it must not change between releases.
#[cfg(feature = "iceberg")]
pub(super) fn name_hash(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}
