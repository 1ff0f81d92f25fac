//! Produces the record of a dead letter again. Records are sent one at a time, so that one that the broker refuses affects no other.

use std::collections::{BTreeMap, BTreeSet};

use milena_client::admin::Admin;
use milena_client::{ConsumerRecord, ErrorCode, ErrorKind, Producer, ProducerRecord, RecordMetadata, TopicPartition};

use super::letter::{Cause, CauseError, DeadLetter};
use crate::partitions::describe;
use crate::reader::{ReadError, RecordReader};

/// Properties for the producer of a [`Replayer`]. The broker has accepted each record before, so only its size limit should apply, and
/// a large record may have met that limit only because it was compressed.
pub const PRODUCER_DEFAULTS: [(&str, &str); 3] = [("max.request.size", "33554432"), ("compression.type", "zstd"), ("linger.ms", "0")];

pub struct Replayer {
    admin: Admin,
    producer: Producer,
    reader: RecordReader,
    sources: BTreeSet<String>,
    topics: BTreeMap<String, Topic>,
}

#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    #[error(transparent)]
    Cause(#[from] CauseError),
    #[error("the group does not read its topic {0:?}")]
    UntrustedSource(String),
    #[error("its topic {0} is internal")]
    InternalSource(String),
    #[error("its partition {0} does not exist")]
    UnknownSource(TopicPartition),
    #[error("it has no copy of its record, and offset {offset} of {partition} has been deleted")]
    RecordDeleted { partition: TopicPartition, offset: i64 },
    #[error("a header name is not UTF-8")]
    HeaderName,
    /// The producer or the broker refused this record. Other records may succeed.
    #[error(transparent)]
    Refused(milena_client::Error),
    #[error("topic {0} does not exist")]
    UnknownDestination(String),
    #[error("topic {0} is internal")]
    InternalDestination(String),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Client(#[from] milena_client::Error),
}

#[derive(Clone, Copy)]
enum Topic {
    Missing,
    Internal,
    Writable { partitions: usize },
}

impl Replayer {
    /// `reader` reads the records of dead letters that have no copy. `sources` are the topics that a dead letter may name: anyone who
    /// can write to the dead-letter topic can forge its headers, and the replay has the caller's permissions.
    pub fn new(admin: Admin, producer: Producer, reader: RecordReader, sources: BTreeSet<String>) -> Self {
        Self { admin, producer, reader, sources, topics: BTreeMap::new() }
    }

    /// Appends the record, without its cause and delay headers, to the partition that it came from or to `to_topic`. Returns when the
    /// broker has acknowledged it.
    pub async fn send(&mut self, letter: DeadLetter<'_>, to_topic: Option<&str>) -> Result<RecordMetadata, ReplayError> {
        let cause = letter.cause()?;
        let original = if letter.has_copy() { letter.record.clone() } else { self.read_source(&cause).await? };
        let mut record = match to_topic {
            Some(topic) => {
                self.check_destination(topic).await?;
                ProducerRecord::new(topic)
            }
            None => {
                self.check_source(&cause.source).await?;
                ProducerRecord::new(cause.source.topic()).partition(cause.source.partition())
            }
        };
        record = original.key().into_iter().fold(record, ProducerRecord::key);
        record = original.value().into_iter().fold(record, ProducerRecord::value);
        for (name, value) in original.headers().filter(|(name, _)| letter.is_replayed(name)) {
            record = record.header(str::from_utf8(name).map_err(|_| ReplayError::HeaderName)?, value);
        }
        self.producer.send(record).await.map_err(produce_error)?.await.map_err(produce_error)
    }

    async fn read_source(&mut self, cause: &Cause) -> Result<ConsumerRecord, ReplayError> {
        self.check_source(&cause.source).await?;
        let record = self.reader.read(&cause.source, cause.offset).await?;
        record.ok_or_else(|| ReplayError::RecordDeleted { partition: cause.source.clone(), offset: cause.offset })
    }

    async fn check_source(&mut self, source: &TopicPartition) -> Result<(), ReplayError> {
        if !self.sources.contains(source.topic()) {
            return Err(ReplayError::UntrustedSource(source.topic().to_owned()));
        }
        match self.topic(source.topic()).await? {
            Topic::Writable { partitions } if usize::try_from(source.partition()).is_ok_and(|index| index < partitions) => Ok(()),
            Topic::Writable { .. } | Topic::Missing => Err(ReplayError::UnknownSource(source.clone())),
            Topic::Internal => Err(ReplayError::InternalSource(source.topic().to_owned())),
        }
    }

    /// Producing would create a mistyped topic.
    async fn check_destination(&mut self, topic: &str) -> Result<(), ReplayError> {
        match self.topic(topic).await? {
            Topic::Writable { .. } => Ok(()),
            Topic::Missing => Err(ReplayError::UnknownDestination(topic.to_owned())),
            Topic::Internal => Err(ReplayError::InternalDestination(topic.to_owned())),
        }
    }

    async fn topic(&mut self, name: &str) -> milena_client::Result<Topic> {
        if let Some(topic) = self.topics.get(name) {
            return Ok(*topic);
        }
        let topic = match describe(&self.admin, name).await {
            Ok(described) if described.internal => Topic::Internal,
            Ok(described) => Topic::Writable { partitions: described.partitions.len() },
            Err(error) if matches!(error.code(), Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopicException)) => {
                Topic::Missing
            }
            Err(error) => return Err(error),
        };
        self.topics.insert(name.to_owned(), topic);
        Ok(topic)
    }
}

fn produce_error(error: milena_client::Error) -> ReplayError {
    use ErrorCode::{CorruptMessage, InvalidRecord, MessageTooLarge, RecordListTooLarge};
    let is_about_record = error.kind() == ErrorKind::RecordTooLarge
        || matches!(error.code(), Some(CorruptMessage | InvalidRecord | MessageTooLarge | RecordListTooLarge));
    if is_about_record { ReplayError::Refused(error) } else { ReplayError::Client(error) }
}
