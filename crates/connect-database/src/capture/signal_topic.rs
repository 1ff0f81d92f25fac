//! Reads signals from the first partition of a Kafka topic.

use std::sync::Arc;
use std::time::Duration;

use milena_client::{Consumer, ConsumerConfig, TopicPartition};
use milena_connect_api::{Config, Error, Json, Result};
use tokio::sync::mpsc;

use super::settings::Settings;
use super::signal::Signal;

const RETRY_DELAY: Duration = Duration::from_secs(10);

pub(super) struct Delivered {
    /// `None` for a record whose key is another connector's prefix.
    pub(super) signal: Option<Result<Signal>>,
    pub(super) next_offset: i64,
    /// The topic's ID, or its name if the cluster has no IDs.
    pub(super) topic: String,
}

pub(super) fn is_enabled(config: &Config) -> bool {
    config.list("signal.enabled.channels").contains(&"kafka")
}

pub(super) fn consumer_config(config: &Config) -> Result<ConsumerConfig> {
    let given = config.section("signal.consumer.");
    // A provider could read files that the worker's own providers do not allow.
    if given.iter().any(|(name, _)| name.starts_with("config.providers")) {
        return Err(Error::config("only the worker declares config providers; remove signal.consumer.config.providers"));
    }
    let defaults = [("bootstrap.servers", config.string("signal.kafka.bootstrap.servers")?), ("isolation.level", "read_committed")];
    let own = given.iter().filter(|(name, _)| !name.starts_with("group."));
    let mut properties = defaults.into_iter().chain(own).chain([("auto.offset.reset", "earliest"), ("enable.auto.commit", "false")]);
    Ok(properties.try_fold(ConsumerConfig::new(""), |consumer, (name, value)| consumer.set(name, value))?)
}

/// Skips the records before `offset`, unless they are not in the topic `known`. It reads them nevertheless, because only a record shows
/// which topic has the name now. Only a failure to create the consumer is passed on; capture outlasts any other.
pub(super) async fn read(settings: Arc<Settings>, known: Option<String>, offset: Option<i64>, signals: mpsc::Sender<Result<Delivered>>) {
    let mut consumer = match open(&settings) {
        Ok(consumer) => consumer,
        Err(error) => return drop(signals.send(Err(error.context("the signal topic"))).await),
    };
    while !signals.is_closed() {
        match consumer.recv().await {
            Ok(record) => {
                let topic = record.topic_id().map_or_else(|| record.topic().to_owned(), |id| id.to_string());
                if Some(record.offset()) < offset && known.as_ref().is_none_or(|known| *known == topic) {
                    continue;
                }
                let signal = record.value().filter(|_| record.key() == Some(settings.prefix.as_bytes())).map(parse);
                drop(signals.send(Ok(Delivered { signal, next_offset: record.offset() + 1, topic })).await);
            }
            Err(error) => {
                tracing::warn!(error = ?settings.config.redact(&error.to_string()), "signal_topic_unreadable");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

fn open(settings: &Settings) -> Result<Consumer> {
    let topic = settings.config.get("signal.kafka.topic").map_or_else(|| format!("{}-signal", settings.prefix), str::to_owned);
    let mut consumer = Consumer::new(consumer_config(&settings.config)?)?;
    consumer.assign([TopicPartition::new(&topic, 0)])?;
    Ok(consumer)
}

fn parse(value: &[u8]) -> Result<Signal> {
    let json: Json = serde_json::from_slice(value).map_err(|error| Error::data(format_args!("the record is not JSON: {error}")))?;
    let text = |name: &str| json[name].as_str().unwrap_or_default().to_owned();
    Ok(Signal { id: text("id"), kind: text("type"), data: json["data"].to_string() })
}
