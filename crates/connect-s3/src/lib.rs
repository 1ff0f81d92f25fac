//! `S3SinkConnector`: writes records as JSON Lines objects to S3 or to a directory, partitioned for batch jobs.
//!
//! Not here: other formats, multipart uploads, and time zones other than UTC.
//!
//! Invariants
//! - O1: an offset is committed only after all records before it are in complete, durable objects.
//! - O2: an object is never replaced by different content, so a task that has lost its partitions cannot destroy the next owner's
//!   records. This needs `store.conditional.writes`.
//! - O3: the open objects of a partition are closed together, and stored before any later ones. A restarted task therefore starts
//!   its objects at the same offsets as its predecessor, and finds by their names what is already stored.
//!
//! Reading order: this file, `layout` (paths), `task` (buffering and rotation), `store` (uploads).
//!
//! Events are logged under `milena_connect::objects`, the logger that operators configure.

#![warn(missing_docs)]

mod layout;
mod store;
mod task;
#[cfg(test)]
mod tests;

use async_trait::async_trait;
use milena_connect_api::support::simple_name;
use milena_connect_api::{Config, Connector, Error, Key, Kind, Problem, Result, Sink, SinkConnector, TaskContext};

use self::layout::Layout;
use self::store::Store;
use self::task::Task;

const OPTIONS: &[Key] = &[
    Key::with_default("format.class", Kind::Class, "JsonFormat", "Only JsonFormat exists."),
    Key::with_default("storage.class", Kind::Class, "S3Storage", "Only S3Storage exists. It also writes to directories."),
    Key::with_default("schema.compatibility", Kind::Choice(&["NONE"]), "NONE", "Each record is written with its own schema."),
];

/// Ignoring these options of Confluent's connector would change who can read the objects, or leave data out. Each comes with the
/// value that asks for nothing.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("s3.acl.canned", ""),
    ("s3.credentials.provider.class", "DefaultAWSCredentialsProviderChain"),
    ("s3.object.tagging", "false"),
    ("s3.proxy.url", ""),
    ("s3.sse.customer.key", ""),
    ("store.kafka.headers", "false"),
    ("store.kafka.keys", "false"),
];

struct ObjectSink(Vec<Key>);

/// An option, whether its value is acceptable, and what is expected otherwise.
type Rule = (&'static str, bool, &'static str);

/// The sink, in place of Confluent's `S3SinkConnector`.
pub fn connector() -> impl SinkConnector {
    ObjectSink::new()
}

impl ObjectSink {
    fn new() -> Self {
        Self([store::OPTIONS, layout::OPTIONS, task::OPTIONS, OPTIONS].concat())
    }
}

#[async_trait]
impl Connector for ObjectSink {
    fn options(&self) -> &[Key] {
        &self.0
    }

    async fn validate(&self, config: &Config) -> Vec<Problem> {
        let own = [
            ("format.class", class(config, "format.class") == "JsonFormat", "JsonFormat, the only built-in format"),
            ("storage.class", class(config, "storage.class") == "S3Storage", "S3Storage"),
        ];
        let broken = store::rules(config).into_iter().chain(layout::rules(config)).chain(own).filter(|(_, holds, _)| !holds);
        let is_requested = |(option, harmless): &&(&str, &str)| {
            config.get(option).is_some_and(|value| harmless.is_empty() || !simple_name(value).eq_ignore_ascii_case(harmless))
        };
        let unsupported = UNSUPPORTED.iter().filter(is_requested).map(|(option, _)| {
            Problem::new(*option, Error::config(format_args!("the option {option} is not supported by this connector; remove it")))
        });
        broken.map(|(option, _, expected)| Problem::new(option, config.invalid(option, expected))).chain(unsupported).collect()
    }
}

#[async_trait]
impl SinkConnector for ObjectSink {
    async fn start(&self, TaskContext { config, .. }: TaskContext) -> Result<Box<dyn Sink>> {
        // A Java worker may have stored the configuration, and placeholders may resolve differently by now.
        if let Some(problem) = self.validate(&config).await.into_iter().next() {
            return Err(Error::config(problem.message));
        }
        Ok(Box::new(Task::new(&config, Layout::new(&config)?, Store::open(&config).await?)?))
    }
}

/// The class that `option` names, without its package.
fn class<'a>(config: &'a Config, option: &str) -> &'a str {
    simple_name(config.get(option).unwrap_or_default())
}
