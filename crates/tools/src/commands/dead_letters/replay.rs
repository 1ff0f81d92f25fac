//! Produces the record of a dead letter again. Records are sent one at a time, so that one that the broker refuses affects no other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_client::admin::Admin;
use milena_client::{Consumer, ConsumerConfig, ConsumerRecord, ErrorCode, ErrorKind, Producer, ProducerConfig, ProducerRecord, SeekTo};

use super::letter::{self, Cause};
use crate::commands::consumer_groups::all_partitions;
use crate::connect::{Settings, setup};
use crate::context::Mode;
use crate::failure::{Failure, Result, rejected};

/// Up to this many records of a source partition are read and discarded instead of seeking.
const READ_AHEAD_RECORDS: i64 = 1000;
const READ_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Replayer {
    admin: Admin,
    producer: Producer,
    /// Reads the records of dead letters that have no copy.
    source: Consumer,
    /// The topics that a dead letter may name. Its headers are untrusted: anyone who can write to the dead-letter topic sets them.
    sources: BTreeSet<String>,
    /// By topic; 0 for one that does not exist.
    partition_counts: BTreeMap<String, usize>,
}

impl Replayer {
    pub(super) fn new(settings: &Settings, consumer: &ConsumerConfig, admin: Admin, sources: BTreeSet<String>, mode: Mode) -> Result<Self> {
        let mut settings = settings.clone();
        // The broker's limit decides: it has accepted each of these records before.
        settings.set_default("max.request.size", 32 << 20);
        settings.set_default("compression.type", "zstd");
        settings.set_default("linger.ms", 0);
        let producer = Producer::new(settings.configure_quietly::<ProducerConfig>(mode)?.0).map_err(setup)?;
        let source = Consumer::new(consumer.clone().max_poll_records(1)).map_err(setup)?;
        Ok(Self { admin, producer, source, sources, partition_counts: BTreeMap::new() })
    }

    /// `Failure::Rejected` concerns only this dead letter.
    pub(super) async fn send(&mut self, letter: &ConsumerRecord, cause: &Cause, to_topic: Option<&str>) -> Result<()> {
        let original = if letter::has_copy(letter) { letter.clone() } else { self.read_source(cause).await? };
        let mut record = match to_topic {
            // Producing would create a mistyped topic.
            Some(topic) if self.partition_count(topic).await? == 0 => return Err(Failure::Setup(format!("topic {topic} does not exist"))),
            Some(topic) => ProducerRecord::new(topic),
            None => {
                self.check_source(cause).await?;
                ProducerRecord::new(cause.source.topic()).partition(cause.source.partition())
            }
        };
        if let Some(key) = original.key() {
            record = record.key(key);
        }
        if let Some(value) = original.value() {
            record = record.value(value);
        }
        for (name, value) in original.headers().filter(|(name, _)| letter::is_replayed(name)) {
            record = record.header(str::from_utf8(name).or_else(|_| rejected("a header name is not UTF-8"))?, value);
        }
        let is_about_record = |error: &milena_client::Error| {
            use ErrorCode::{CorruptMessage, InvalidRecord, MessageTooLarge, RecordListTooLarge};
            error.kind() == ErrorKind::RecordTooLarge
                || matches!(error.code(), Some(CorruptMessage | InvalidRecord | MessageTooLarge | RecordListTooLarge))
        };
        match async { self.producer.send(record).await?.await }.await {
            Err(error) if is_about_record(&error) => rejected(error.to_string()),
            sent => Ok(sent.map(drop)?),
        }
    }

    async fn read_source(&mut self, cause: &Cause) -> Result<ConsumerRecord> {
        self.check_source(cause).await?;
        let (partition, offset) = (&cause.source, cause.offset);
        let gone = || rejected(format!("it has no copy of its record, and offset {offset} of {partition} has been deleted"));
        let ends = self.source.end_offsets(std::slice::from_ref(partition)).await?;
        if ends.get(partition).is_none_or(|end| offset >= *end) {
            return gone();
        }
        let is_near = self.source.assignment().contains(partition)
            && (0..READ_AHEAD_RECORDS).contains(&(offset - self.source.position(partition).await?));
        if !is_near {
            self.source.assign([partition.clone()])?;
            self.source.seek(partition, SeekTo::Offset(offset))?;
        }
        while self.source.position(partition).await? <= offset {
            if let Some(record) = self.source.poll(READ_TIMEOUT).await?.pop().filter(|record| record.offset() == offset) {
                return Ok(record);
            }
        }
        gone()
    }

    async fn check_source(&mut self, cause: &Cause) -> Result<()> {
        if !self.sources.contains(cause.source.topic()) {
            return rejected(format!("the group does not read its topic {:?}, and --source-topic does not name it", cause.source.topic()));
        }
        let exists = (cause.source.partition() as usize) < self.partition_count(cause.source.topic()).await?;
        if exists { Ok(()) } else { rejected(format!("its partition {} does not exist", cause.source)) }
    }

    async fn partition_count(&mut self, topic: &str) -> Result<usize> {
        if let Some(count) = self.partition_counts.get(topic) {
            return Ok(*count);
        }
        let count = match all_partitions(&self.admin, topic).await {
            Ok(partitions) => partitions.len(),
            Err(error) if matches!(error.code(), Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopicException)) => 0,
            Err(error) => return Err(error.into()),
        };
        self.partition_counts.insert(topic.to_owned(), count);
        Ok(count)
    }
}
