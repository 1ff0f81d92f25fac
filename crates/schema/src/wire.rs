//! The schema ID of a key or value.
//!
//! In front of the payload: byte 0 and a big-endian 32-bit ID. In a header: byte 1 and a 16-byte GUID. Either form is read in both
//! places. For Protobuf, the message indexes follow as zigzag varints, with their count first; `[0]` is the single byte 0.

use std::fmt;

use crate::avro::{read_long, write_long};
use crate::{Error, Format, Guid, MAX_DEPTH, Result, SubjectNameStrategy};

/// The key or the value of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Part {
    /// The key.
    Key,
    /// The value.
    Value,
}

/// How a record names its schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SchemaId {
    /// An ID, which is unique within a context.
    Id(i32),
    /// A GUID.
    Guid(Guid),
}

/// A key or value whose schema ID has been read.
#[derive(Debug, Clone, Copy)]
pub struct Framed<'a> {
    /// The schema's ID.
    pub id: SchemaId,
    /// What follows the ID.
    rest: &'a [u8],
    /// The whole key or value, if the ID is in a header.
    bare: Option<&'a [u8]>,
}

impl Part {
    /// `key` or `value`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// The name of the header that may hold the schema ID.
    pub fn header(self) -> &'static str {
        match self {
            Self::Key => "__key_schema_id",
            Self::Value => "__value_schema_id",
        }
    }

    /// The value of the last such header among `headers`.
    pub fn find_header<'a>(self, headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Option<&'a [u8]> {
        headers.filter(|(name, _)| *name == self.header().as_bytes()).last()?.1
    }

    /// The subject of this part in `topic`. `record_name` is called only if the strategy needs it.
    pub fn subject(self, strategy: SubjectNameStrategy, topic: &str, record_name: impl FnOnce() -> Result<String>) -> Result<String> {
        Ok(match strategy {
            SubjectNameStrategy::TopicName => format!("{topic}-{}", self.name()),
            SubjectNameStrategy::RecordName => record_name()?,
            SubjectNameStrategy::TopicRecordName => format!("{topic}-{}", record_name()?),
        })
    }
}

impl SchemaId {
    /// Appends the ID, and for Protobuf the message `indexes`.
    pub fn write(self, format: Format, indexes: &[usize], out: &mut Vec<u8>) {
        match self {
            Self::Id(id) => out.extend([0].into_iter().chain(id.to_be_bytes())),
            Self::Guid(guid) => out.extend([1].into_iter().chain(guid.0)),
        }
        if format == Format::Protobuf {
            let indexes = if indexes == [0] { &[] } else { indexes };
            [indexes.len()].iter().chain(indexes).for_each(|number| write_long((*number as u64).cast_signed(), out));
        }
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => write!(f, "schema ID {id}"),
            Self::Guid(guid) => write!(f, "schema GUID {guid}"),
        }
    }
}

impl<'a> Framed<'a> {
    /// Reads the ID from `header` if there is one, and otherwise from the start of `bytes`.
    #[inline]
    pub fn read(bytes: &'a [u8], header: Option<&'a [u8]>) -> Result<Self> {
        let found = match header.unwrap_or(bytes) {
            [0, rest @ ..] => rest.split_first_chunk().map(|(id, rest)| (SchemaId::Id(i32::from_be_bytes(*id)), rest)),
            [1, rest @ ..] => rest.split_first_chunk().map(|(guid, rest)| (SchemaId::Guid(Guid(*guid)), rest)),
            _ => None,
        };
        match (found, header) {
            (Some((id, rest)), _) => Ok(Self { id, rest, bare: header.map(|_| bytes) }),
            (None, Some(_)) => Err(Error::data("the schema ID header holds neither an ID nor a GUID")),
            (None, None) => Err(Error::data("there is no schema ID; expected byte 0 and a 4-byte ID, or a schema ID header")),
        }
    }

    /// The message indexes, which are empty unless `format` is Protobuf, and the payload.
    pub fn split(self, format: Format) -> Result<(Vec<usize>, &'a [u8])> {
        let (mut rest, mut indexes) = (self.rest, Vec::new());
        if format == Format::Protobuf {
            let invalid = || Error::data("the Protobuf message indexes after the schema ID are invalid");
            let mut next = || read_long(&mut rest).ok().and_then(|number| usize::try_from(number).ok()).ok_or_else(invalid);
            match next()? {
                0 => indexes.push(0),
                count @ 1..=MAX_DEPTH => indexes = (0..count).map(|_| next()).collect::<Result<_>>()?,
                _ => return Err(invalid()),
            }
        }
        Ok((indexes, self.bare.unwrap_or(rest)))
    }
}
