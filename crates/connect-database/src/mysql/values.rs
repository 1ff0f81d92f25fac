//! The column types of MySQL, and the conversion of their values.
//!
//! The snapshot learns a type from `information_schema`, and the stream from a table map event. Both describe it as a `SqlType`
//! and deliver values as a query would, so a row yields the same record either way.

use milena_connect_api::{Error, Result, Value};
use mysql_async::Value as Sql;

use super::charset::Charset;
use crate::capture::mapping::{self, MICROS_PER_DAY, Mapping, Modes, midnight, names};

#[derive(Debug, Clone, PartialEq)]
pub(super) enum SqlType {
    Integer {
        bytes: u8,
        unsigned: bool,
    },
    Float,
    Double,
    Decimal {
        scale: u8,
    },
    Bit {
        length: u8,
    },
    Year,
    Date,
    Time,
    DateTime {
        digits: u8,
    },
    Timestamp {
        digits: u8,
    },
    /// Text, or bytes if the character set is binary.
    String(Charset),
    Enum(Vec<String>),
    Set(Vec<String>),
    Json,
    Geometry,
}

impl SqlType {
    /// Fails for a character set that the stream could not decode.
    pub(super) fn mapping(&self, modes: Modes) -> Result<Mapping> {
        Ok(match self {
            Self::Integer { bytes: 1, .. } | Self::Integer { bytes: 2, unsigned: false } => Mapping::Int16,
            Self::Integer { bytes: 2 | 3, .. } | Self::Integer { bytes: 4, unsigned: false } => Mapping::Int32,
            Self::Integer { bytes: 8, unsigned: true } if modes.precise_unsigned => Mapping::Decimal(0),
            Self::Integer { .. } => Mapping::Int64,
            Self::Float => Mapping::Float32,
            Self::Double => Mapping::Float64,
            Self::Decimal { scale } => modes.decimal(Some((*scale).into())),
            Self::Bit { length: 1 } => Mapping::Boolean,
            Self::Bit { length } => Mapping::Bits((*length).into()),
            Self::Year => Mapping::Year,
            Self::Date => modes.date(),
            Self::Time => modes.time(6),
            Self::DateTime { digits } => modes.timestamp((*digits).into()),
            Self::Timestamp { digits } => Mapping::ZonedTimestamp((*digits).into()),
            Self::String(Charset::Binary) => Mapping::Bytes,
            Self::String(charset) => charset.decode(Vec::new()).map(|_| Mapping::String)?,
            Self::Enum(labels) => Mapping::Labels(names::ENUM, labels.clone()),
            Self::Set(labels) => Mapping::Labels(names::ENUM_SET, labels.clone()),
            Self::Json => Mapping::Named(names::JSON),
            Self::Geometry => Mapping::Geometry,
        })
    }
}

/// Text is in UTF-8, and timestamps are in UTC. A date that does not exist, such as `0000-00-00`, becomes null.
pub(super) fn convert(mapping: &Mapping, value: Sql) -> Result<Value> {
    let clock = |hours: u8, minutes: u8, seconds: u8, micros: u32| {
        ((i64::from(hours) * 60 + i64::from(minutes)) * 60 + i64::from(seconds)) * 1_000_000 + i64::from(micros)
    };
    match (mapping, value) {
        (_, Sql::NULL) => Ok(Value::Null),
        (Mapping::Int64, Sql::UInt(number)) if i64::try_from(number).is_err() => {
            Err(Error::data("the value exceeds int64; set bigint.unsigned.handling.mode=precise"))
        }
        (_, Sql::Int(number)) => mapping.number(&number.to_string()),
        (_, Sql::UInt(number)) => mapping.number(&number.to_string()),
        (Mapping::Float32, Sql::Float(number)) => Ok(Value::Float32(number)),
        (Mapping::Float64, Sql::Double(number)) => Ok(Value::Float64(number)),
        (_, Sql::Date(year, month, day, hours, minutes, seconds, micros)) => match midnight(year.into(), month.into(), day.into()) {
            Some(start) => mapping.temporal(start + clock(hours, minutes, seconds, micros)),
            None => Ok(Value::Null),
        },
        (_, Sql::Time(is_negative, days, hours, minutes, seconds, micros)) => {
            let length = i64::from(days).saturating_mul(MICROS_PER_DAY).saturating_add(clock(hours, minutes, seconds, micros));
            mapping.temporal(if is_negative { -length } else { length })
        }
        (Mapping::Bytes, Sql::Bytes(bytes)) => Ok(Value::Bytes(bytes.into())),
        (Mapping::Boolean, Sql::Bytes(bytes)) => Ok(Value::Boolean(bytes != [0])),
        (Mapping::Bits(_), Sql::Bytes(bytes)) => Ok(Value::Bytes(bytes.into_iter().rev().collect())),
        (Mapping::Geometry, Sql::Bytes(bytes)) => {
            let (srid, wkb) = bytes.split_first_chunk().ok_or_else(|| mapping.mismatch())?;
            mapping::geometry(i32::from_le_bytes(*srid), wkb)
        }
        (Mapping::String | Mapping::Named(_) | Mapping::Labels(..), Sql::Bytes(bytes)) => Charset::Utf8.decode(bytes).map(Value::String),
        (_, Sql::Bytes(bytes)) => mapping.number(&Charset::Utf8.decode(bytes)?),
        _ => Err(mapping.mismatch()),
    }
}
