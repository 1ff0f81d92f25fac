//! Values, and their check against a schema.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::fmt;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use chrono::DateTime;

use super::{Decimal, Schema, Type};
use crate::{Error, Result};

/// A key, a value or a part of one.
#[derive(Debug, Clone, PartialEq, Default)]
pub enum Value {
    #[default]
    Null,
    Boolean(bool),
    Int8(i8),
    Int16(i16),
    Int32(i32),
    Int64(i64),
    Float32(f32),
    Float64(f64),
    String(String),
    Bytes(Bytes),
    Array(Vec<Value>),
    /// Entries keep their order. A JSON object without a schema is a map with string keys.
    Map(Vec<(Value, Value)>),
    Struct(Struct),
    Decimal(Decimal),
    /// Days since 1970-01-01.
    Date(i32),
    /// Milliseconds since midnight.
    Time(i32),
    /// Milliseconds since 1970, in UTC.
    Timestamp(i64),
}

/// One value for each field of a struct schema.
#[derive(Debug, Clone, PartialEq)]
pub struct Struct {
    schema: Schema,
    values: Vec<Value>,
}

/// A value and, unless it is schemaless, its schema.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Data {
    pub schema: Option<Schema>,
    pub value: Value,
}

/// A value reduced to one of the widest primitive types, for casts.
#[derive(Debug, Clone, Copy)]
#[doc(hidden)]
pub enum Scalar {
    Integer(i64),
    Float(f64),
}

impl Value {
    pub const MILLIS_PER_DAY: i64 = 86_400_000;

    /// The name of the variant in messages.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean(_) => "boolean",
            Self::Int8(_) => "int8",
            Self::Int16(_) => "int16",
            Self::Int32(_) => "int32",
            Self::Int64(_) => "int64",
            Self::Float32(_) => "float32",
            Self::Float64(_) => "float64",
            Self::String(_) => "string",
            Self::Bytes(_) => "bytes",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Struct(_) => "struct",
            Self::Decimal(_) => "decimal",
            Self::Date(_) => "date",
            Self::Time(_) => "time",
            Self::Timestamp(_) => "timestamp",
        }
    }

    /// Fails unless the value conforms to `schema`. A null is valid if the schema is optional or has a default.
    pub fn check(&self, schema: &Schema) -> Result<()> {
        match (self, schema.kind()) {
            (Self::Null, _) if schema.is_optional() || schema.default_value().is_some() => Ok(()),
            (Self::Array(items), Type::Array(item)) => items.iter().try_for_each(|value| value.check(item)),
            (Self::Map(entries), Type::Map(keys, values)) => {
                entries.iter().try_for_each(|(key, value)| key.check(keys).and_then(|()| value.check(values)))
            }
            // `Struct::new` has checked the values against the struct's own schema.
            (Self::Struct(value), Type::Struct(fields)) if value.schema == *schema || value.schema.fields() == fields => Ok(()),
            (Self::Struct(_), Type::Struct(_)) => Err(Error::data("the struct has other fields than its schema")),
            (Self::Decimal(value), Type::Bytes) if schema.scale() == Some(value.scale()) => Ok(()),
            (Self::Decimal(value), _) => Err(Error::data(format_args!("a decimal with scale {} does not match its schema", value.scale()))),
            (Self::Date(_), Type::Int32) if schema.name() == Some(Schema::DATE) => Ok(()),
            (Self::Time(_), Type::Int32) if schema.name() == Some(Schema::TIME) => Ok(()),
            (Self::Timestamp(_), Type::Int64) if schema.name() == Some(Schema::TIMESTAMP) => Ok(()),
            (_, kind) if kind.name() == self.type_name() => Ok(()),
            (_, kind) => Err(Error::data(format_args!("expected {}, found {}", kind.name(), self.type_name()))),
        }
    }

    /// Numbers, booleans as 0 or 1, and the physical values of dates and times.
    #[doc(hidden)]
    pub fn scalar(&self) -> Option<Scalar> {
        Some(match *self {
            Self::Boolean(value) => Scalar::Integer(value.into()),
            Self::Int8(value) => Scalar::Integer(value.into()),
            Self::Int16(value) => Scalar::Integer(value.into()),
            Self::Int32(value) | Self::Date(value) | Self::Time(value) => Scalar::Integer(value.into()),
            Self::Int64(value) | Self::Timestamp(value) => Scalar::Integer(value),
            Self::Float32(value) => Scalar::Float(value.into()),
            Self::Float64(value) => Scalar::Float(value),
            _ => return None,
        })
    }
}

impl Struct {
    /// Fails unless `values` has a valid value for each field of `schema`, in order.
    pub fn new(schema: Schema, values: Vec<Value>) -> Result<Self> {
        if !matches!(schema.kind(), Type::Struct(fields) if fields.len() == values.len()) {
            return Err(Error::data(format_args!("expected a struct schema with {} fields", values.len())));
        }
        for (field, value) in schema.fields().iter().zip(&values) {
            value.check(&field.schema).map_err(|error| error.context(format_args!("field {}", field.name)))?;
        }
        Ok(Self { schema, values })
    }

    pub fn schema(&self) -> &Schema {
        &self.schema
    }

    /// In the order of the schema's fields.
    pub fn values(&self) -> &[Value] {
        &self.values
    }

    pub fn get(&self, field: &str) -> Option<&Value> {
        self.values.get(self.schema.fields().iter().position(|known| known.name == field)?)
    }

    pub fn into_parts(self) -> (Schema, Vec<Value>) {
        (self.schema, self.values)
    }
}

impl Data {
    pub fn new(schema: Schema, value: impl Into<Value>) -> Self {
        Self { schema: Some(schema), value: value.into() }
    }

    pub fn schemaless(value: impl Into<Value>) -> Self {
        Self { schema: None, value: value.into() }
    }
}

impl From<Struct> for Data {
    fn from(value: Struct) -> Self {
        Self::new(value.schema.clone(), value)
    }
}

macro_rules! value_from {
    ($($variant:ident($source:ty)),*) => {$(
        impl From<$source> for Value {
            fn from(value: $source) -> Self {
                Self::$variant(value.into())
            }
        }
    )*};
}

value_from!(
    Boolean(bool),
    Int32(i32),
    Int64(i64),
    Float64(f64),
    String(String),
    String(&str),
    Bytes(Bytes),
    Struct(Struct),
    Decimal(Decimal)
);

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

/// Containers print as in Java (`Struct{id=1}`, `{id=1}`, `[1, 2]`), bytes as Base64, and dates and times as ISO 8601.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = |index: usize, text| if index == 0 { "" } else { text };
        match self {
            Self::Null => f.write_str("null"),
            Self::Boolean(value) => write!(f, "{value}"),
            Self::Int8(value) => write!(f, "{value}"),
            Self::Int16(value) => write!(f, "{value}"),
            Self::Int32(value) => write!(f, "{value}"),
            Self::Int64(value) => write!(f, "{value}"),
            Self::Float32(value) => write!(f, "{value:?}"),
            Self::Float64(value) => write!(f, "{value:?}"),
            Self::String(value) => f.write_str(value),
            Self::Bytes(value) => f.write_str(&BASE64_STANDARD.encode(value)),
            Self::Decimal(value) => write!(f, "{value}"),
            Self::Date(days) => write_time(f, i64::from(*days) * Self::MILLIS_PER_DAY, "%Y-%m-%d"),
            Self::Time(millis) => write_time(f, (*millis).into(), "%H:%M:%S%.3fZ"),
            Self::Timestamp(millis) => write_time(f, *millis, "%Y-%m-%dT%H:%M:%S%.3fZ"),
            Self::Array(items) => {
                f.write_str("[")?;
                items.iter().enumerate().try_for_each(|(index, item)| write!(f, "{}{item}", separator(index, ", ")))?;
                f.write_str("]")
            }
            Self::Map(entries) => {
                f.write_str("{")?;
                entries.iter().enumerate().try_for_each(|(index, (key, value))| write!(f, "{}{key}={value}", separator(index, ", ")))?;
                f.write_str("}")
            }
            Self::Struct(Struct { schema, values }) => {
                f.write_str("Struct{")?;
                let present = schema.fields().iter().zip(values).filter(|(_, value)| **value != Self::Null);
                present.enumerate().try_for_each(|(index, (field, value))| write!(f, "{}{}={value}", separator(index, ","), field.name))?;
                f.write_str("}")
            }
        }
    }
}

fn write_time(f: &mut fmt::Formatter<'_>, millis: i64, format: &str) -> fmt::Result {
    match DateTime::from_timestamp_millis(millis) {
        Some(time) => write!(f, "{}", time.format(format)),
        None => write!(f, "{millis}"),
    }
}
