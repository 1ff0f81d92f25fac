//! The cause headers of a dead letter.

use std::str::FromStr;

use milena_client::{ConsumerRecord, TopicPartition};

/// A replayed record is due at once. A malformed delay would also make it a dead letter again.
const DELAY_HEADERS: [&[u8]; 2] = [b"milena.deliver.at", b"milena.delay.ms"];

/// A record of a dead-letter topic.
///
/// A record that failed twice can have the cause headers of both kinds of writer. Only those of `writer` describe this failure; the
/// others are part of the record.
#[derive(Debug, Clone, Copy)]
pub struct DeadLetter<'a> {
    pub(super) record: &'a ConsumerRecord,
    writer: Writer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writer {
    ShareGroup,
    Connector,
}

/// A cause header. Its name depends on the writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Field {
    Topic,
    Partition,
    Offset,
    /// The name of the share group or connector.
    WriterName,
    DeliveryCount,
    Message,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause {
    pub source: TopicPartition,
    pub offset: i64,
    pub delivery_count: Option<u16>,
    pub message: Option<String>,
}

#[derive(Debug, thiserror::Error)]
#[error("the header {header} is missing or malformed")]
pub struct CauseError {
    header: String,
}

impl<'a> DeadLetter<'a> {
    /// `None` if no header names a source topic. Writers append their headers, so the last such header identifies the writer.
    pub fn detect(record: &'a ConsumerRecord) -> Option<Self> {
        let writer_of =
            |name: &[u8]| [Writer::ShareGroup, Writer::Connector].into_iter().find(|writer| writer.is_header(name, Field::Topic));
        let writer = record.headers().filter_map(|(name, _)| writer_of(name)).last()?;
        Some(Self { record, writer })
    }

    /// `None` unless the headers name `group`. A dead-letter topic can serve several groups.
    pub fn of_share_group(record: &'a ConsumerRecord, group: &str) -> Option<Self> {
        Some(Self { record, writer: Writer::ShareGroup }).filter(|letter| letter.header(Field::WriterName) == Some(group.as_bytes()))
    }

    pub fn writer(&self) -> Writer {
        self.writer
    }

    /// The last value of the header, not validated.
    pub fn header(&self, field: Field) -> Option<&'a [u8]> {
        self.record.headers().filter(|(name, _)| self.writer.is_header(name, field)).last()?.1
    }

    pub fn writer_name(&self) -> Result<String, CauseError> {
        self.required(Field::WriterName, |name: &String| !name.is_empty())
    }

    pub fn cause(&self) -> Result<Cause, CauseError> {
        let topic = self.required(Field::Topic, |topic: &String| !topic.is_empty())?;
        let partition = self.required(Field::Partition, |index: &i32| *index >= 0)?;
        Ok(Cause {
            source: TopicPartition::new(topic, partition),
            offset: self.required(Field::Offset, |offset: &i64| *offset >= 0)?,
            delivery_count: self.parsed(Field::DeliveryCount),
            message: self.parsed(Field::Message),
        })
    }

    /// Whether it has any part of its record. Without `errors.deadletterqueue.copy.record.enable`, it has only the cause headers.
    pub(super) fn has_copy(&self) -> bool {
        self.record.key().is_some() || self.record.value().is_some() || self.record.headers().any(|(name, _)| !self.is_cause(name))
    }

    pub(super) fn is_replayed(&self, header: &[u8]) -> bool {
        !self.is_cause(header) && !DELAY_HEADERS.contains(&header)
    }

    fn is_cause(&self, header: &[u8]) -> bool {
        header.starts_with(self.writer.prefix().as_bytes())
    }

    fn required<T: FromStr>(&self, field: Field, is_valid: impl Fn(&T) -> bool) -> Result<T, CauseError> {
        self.parsed(field).filter(is_valid).ok_or_else(|| CauseError { header: [self.writer.prefix(), self.writer.suffix(field)].concat() })
    }

    fn parsed<T: FromStr>(&self, field: Field) -> Option<T> {
        str::from_utf8(self.header(field)?).ok()?.parse().ok()
    }
}

impl Writer {
    fn is_header(self, name: &[u8], field: Field) -> bool {
        name.strip_prefix(self.prefix().as_bytes()) == Some(self.suffix(field).as_bytes())
    }

    fn prefix(self) -> &'static str {
        match self {
            Self::ShareGroup => "__dlq.errors.",
            Self::Connector => "__connect.errors.",
        }
    }

    fn suffix(self, field: Field) -> &'static str {
        match (field, self) {
            (Field::Topic, _) => "topic",
            (Field::Partition, _) => "partition",
            (Field::Offset, _) => "offset",
            (Field::DeliveryCount, _) => "delivery.count",
            (Field::WriterName, Self::ShareGroup) => "group",
            (Field::WriterName, Self::Connector) => "connector.name",
            (Field::Message, Self::ShareGroup) => "message",
            (Field::Message, Self::Connector) => "exception.message",
        }
    }
}
