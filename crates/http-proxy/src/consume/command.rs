//! Reads the requests for consumer instances.

use std::time::Duration;

use chrono::DateTime;
use milena_client::{CommittedOffset, ConsumerConfig, SeekTo, TopicPartition};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::failure::{Code, Result};
use crate::format::{Format, Media, V2};
use crate::http::Call;
use crate::route::InstanceOperation;
use crate::settings::{CommitOffset, ConsumerSettings};

const DEFAULT_WAIT: Duration = Duration::from_secs(1);
/// A fetch that asks for a longer wait gets this one.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// The most bytes of keys, values and headers in one response, unless a single record has more.
const MAX_RESPONSE_BYTES: usize = 4 << 20;
/// The options of an instance that go to its consumer unchanged.
const CONSUMER_OPTIONS: [&str; 3] = ["auto.offset.reset", "fetch.min.bytes", "isolation.level"];

/// The options of a new instance.
pub(super) struct Creation {
    pub(super) name: Option<String>,
    pub(super) format: Format,
    pub(super) commits_automatically: bool,
    /// For fetches that name no timeout.
    pub(super) wait: Duration,
    options: Vec<(String, String)>,
}

pub(super) enum Command {
    Delete,
    Subscribe(Vec<String>),
    SubscribeToPattern(String),
    Subscription,
    Unsubscribe,
    Assign(Vec<TopicPartition>),
    Assignment,
    Fetch(Fetch),
    CommitPositions,
    Commit(Vec<(TopicPartition, CommittedOffset)>),
    Committed(Vec<TopicPartition>),
    Seek(Seek),
}

pub(super) enum Seek {
    /// Moves every assigned partition.
    All(SeekTo),
    Listed {
        positions: Vec<(TopicPartition, SeekTo)>,
        /// In milliseconds since 1970.
        times: Vec<(TopicPartition, i64)>,
    },
}

pub(super) struct Fetch {
    pub(super) wait: Option<Duration>,
    pub(super) max_bytes: usize,
    pub(super) accepted: Vec<Media>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Subscription {
    topics: Option<Vec<String>>,
    topic_pattern: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Partitions {
    partitions: Vec<Partition>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Partition {
    topic: String,
    #[serde(deserialize_with = "crate::number::required")]
    partition: i32,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Offsets {
    offsets: Option<Vec<Offset>>,
    /// Only clients of Redpanda's proxy use this name, so each of its offsets is the next one to read.
    partitions: Option<Vec<Offset>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Offset {
    topic: String,
    #[serde(deserialize_with = "crate::number::required")]
    partition: i32,
    #[serde(deserialize_with = "crate::number::required")]
    offset: i64,
    metadata: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Positions {
    offsets: Option<Vec<Offset>>,
    timestamps: Option<Vec<Timestamp>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Timestamp {
    topic: String,
    #[serde(deserialize_with = "crate::number::required")]
    partition: i32,
    /// In RFC 3339.
    timestamp: String,
    /// A position has no metadata in Confluent's proxy either.
    #[serde(rename = "metadata")]
    _metadata: Option<String>,
}

impl Creation {
    pub(super) fn parse(call: &Call, defaults: ConsumerSettings) -> Result<Self> {
        let format = match call.content_type {
            Some(Media::PlainJson) => Format::Json,
            Some(Media::Records(_) | Media::V2 | Media::Other) | None => Format::Binary,
        };
        let mut creation =
            Self { name: None, format, commits_automatically: defaults.commits_automatically, wait: DEFAULT_WAIT, options: Vec::new() };
        let given: Map<String, Value> = if call.body.text().is_empty() { Map::new() } else { body(call)? };
        for (name, value) in given.into_iter().filter(|(_, value)| !value.is_null()) {
            creation.set(&name, value).map_err(|reason| Code::InvalidConsumerConfig.because(format_args!("{name}: {reason}")))?;
        }
        Ok(creation)
    }

    /// Confluent's clients send numbers and booleans as strings, and Strimzi's do not.
    fn set(&mut self, name: &str, value: Value) -> std::result::Result<(), &'static str> {
        let text = match &value {
            Value::String(text) => text.clone(),
            Value::Bool(_) | Value::Number(_) => value.to_string(),
            Value::Null | Value::Array(_) | Value::Object(_) => return Err("expected a string"),
        };
        match name {
            "name" | "id" => self.name = Some(text),
            "format" => self.format = serde_json::from_value(value).map_err(|_| "expected binary, json, avro, jsonschema or protobuf")?,
            "auto.commit.enable" | "enable.auto.commit" => {
                self.commits_automatically = text.to_ascii_lowercase().parse().map_err(|_| "expected true or false")?;
            }
            "consumer.request.timeout.ms" => self.wait = wait(&text).ok_or("expected a number of milliseconds")?.unwrap_or(DEFAULT_WAIT),
            // Confluent's value for no minimum.
            "fetch.min.bytes" if text == "-1" => {}
            _ if CONSUMER_OPTIONS.contains(&name) => self.options.push((name.to_owned(), text)),
            _ => {
                return Err(
                    "unknown option; use name, format, auto.offset.reset, auto.commit.enable, isolation.level, fetch.min.bytes or \
                    consumer.request.timeout.ms",
                );
            }
        }
        Ok(())
    }

    pub(super) fn apply(&self, config: ConsumerConfig) -> Result<ConsumerConfig> {
        Ok(self.options.iter().try_fold(config, |config, (name, value)| config.set(name, value))?)
    }
}

impl Command {
    pub(super) fn parse(operation: InstanceOperation, call: &Call, meaning: CommitOffset) -> Result<Self> {
        match operation {
            InstanceOperation::Delete => Ok(Self::Delete),
            InstanceOperation::Subscribe => subscription(body(call)?),
            InstanceOperation::Subscription => Ok(Self::Subscription),
            InstanceOperation::Unsubscribe => Ok(Self::Unsubscribe),
            InstanceOperation::Assign => partitions(call).map(Self::Assign),
            InstanceOperation::Assignment => Ok(Self::Assignment),
            InstanceOperation::Fetch => fetch(call).map(Self::Fetch),
            InstanceOperation::Commit if call.body.text().is_empty() => Ok(Self::CommitPositions),
            InstanceOperation::Commit => commit(body(call)?, meaning),
            InstanceOperation::Committed => partitions(call).map(Self::Committed),
            InstanceOperation::Seek => seek(body(call)?).map(Self::Seek),
            InstanceOperation::SeekToBeginning => Ok(Self::Seek(seek_each(partitions(call)?, SeekTo::Beginning))),
            InstanceOperation::SeekToEnd => Ok(Self::Seek(seek_each(partitions(call)?, SeekTo::End))),
        }
    }
}

impl Offset {
    fn into_commit(self, meaning: CommitOffset) -> Result<(TopicPartition, CommittedOffset)> {
        let next = self.offset.checked_add((meaning == CommitOffset::Last).into()).filter(|next| *next >= 0);
        let next = next.ok_or_else(|| Code::Invalid.because(format_args!("The offset {} is out of range", self.offset)))?;
        Ok((TopicPartition::new(self.topic, self.partition), CommittedOffset::new(next).with_metadata(self.metadata.unwrap_or_default())))
    }

    fn into_seek(self) -> Result<(TopicPartition, SeekTo)> {
        if self.offset < 0 {
            return Err(Code::Invalid.because(format_args!("The offset {} is negative", self.offset)));
        }
        Ok((TopicPartition::new(self.topic, self.partition), SeekTo::Offset(self.offset)))
    }
}

impl Timestamp {
    fn into_seek(self) -> Result<(TopicPartition, i64)> {
        let invalid = |_| Code::Invalid.because("timestamp: expected a time such as 2026-03-01T12:00:00Z");
        let time = DateTime::parse_from_rfc3339(&self.timestamp).map_err(invalid)?;
        Ok((TopicPartition::new(self.topic, self.partition), time.timestamp_millis().max(0)))
    }
}

fn body<T: DeserializeOwned>(call: &Call) -> Result<T> {
    if call.content_type == Some(Media::Other) {
        return Err(Code::UnsupportedMediaType.because(format_args!("Send Content-Type: {V2}")));
    }
    Ok(serde_json::from_slice(call.body.text())?)
}

fn partitions(call: &Call) -> Result<Vec<TopicPartition>> {
    if call.body.text().is_empty() {
        return Err(Code::Invalid.because(r#"The request needs a body such as {"partitions":[{"topic":"orders","partition":0}]}"#));
    }
    Ok(body::<Partitions>(call)?.partitions.into_iter().map(|it| TopicPartition::new(it.topic, it.partition)).collect())
}

fn subscription(given: Subscription) -> Result<Command> {
    match (given.topics, given.topic_pattern) {
        (Some(topics), None) => Ok(Command::Subscribe(topics)),
        (None, Some(pattern)) => Ok(Command::SubscribeToPattern(pattern)),
        _ => Err(Code::Invalid.because("Give either topics or topic_pattern")),
    }
}

fn seek(given: Positions) -> Result<Seek> {
    if given.offsets.is_none() && given.timestamps.is_none() {
        return Err(Code::Invalid.because("The request body lacks offsets or timestamps"));
    }
    Ok(Seek::Listed {
        positions: given.offsets.into_iter().flatten().map(Offset::into_seek).collect::<Result<_>>()?,
        times: given.timestamps.into_iter().flatten().map(Timestamp::into_seek).collect::<Result<_>>()?,
    })
}

fn seek_each(partitions: Vec<TopicPartition>, to: SeekTo) -> Seek {
    if partitions.is_empty() {
        return Seek::All(to);
    }
    Seek::Listed { positions: partitions.into_iter().map(|partition| (partition, to)).collect(), times: Vec::new() }
}

fn commit(given: Offsets, meaning: CommitOffset) -> Result<Command> {
    let (offsets, meaning) = match (given.offsets, given.partitions) {
        (None, None) => return Ok(Command::CommitPositions),
        (Some(offsets), None) => (offsets, meaning),
        (None, Some(offsets)) => (offsets, CommitOffset::Next),
        (Some(_), Some(_)) => return Err(Code::Invalid.because("Give either offsets or partitions")),
    };
    offsets.into_iter().map(|offset| offset.into_commit(meaning)).collect::<Result<_>>().map(Command::Commit)
}

fn fetch(call: &Call) -> Result<Fetch> {
    let mut fetch = Fetch { wait: None, max_bytes: MAX_RESPONSE_BYTES, accepted: call.accepted.clone() };
    for (name, value) in form_urlencoded::parse(call.query.as_bytes()) {
        let invalid = || Code::BadRequest.because(format_args!("{name}: expected a whole number"));
        match &*name {
            "timeout" => fetch.wait = wait(&value).ok_or_else(invalid)?,
            "max_bytes" => {
                let limit = usize::try_from(value.parse::<i64>().map_err(|_| invalid())?).ok().filter(|bytes| *bytes > 0);
                fetch.max_bytes = limit.map_or(MAX_RESPONSE_BYTES, |bytes| bytes.min(MAX_RESPONSE_BYTES));
            }
            _ => return Err(Code::BadRequest.because(format_args!("{name}: unknown parameter; use timeout or max_bytes"))),
        }
    }
    Ok(fetch)
}

/// `None` if `text` is not a number. A negative number stands for the default.
fn wait(text: &str) -> Option<Option<Duration>> {
    let milliseconds: i64 = text.parse().ok()?;
    Some(u64::try_from(milliseconds).ok().map(|milliseconds| Duration::from_millis(milliseconds).min(MAX_WAIT)))
}
