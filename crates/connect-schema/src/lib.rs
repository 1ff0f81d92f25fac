//! Connect converters that keep their schemas in a schema registry, in place of Confluent's. `milena-connect` registers them.
//!
//! `converter` does what the formats share. Each format maps a Connect schema to its own and back, and a value to the schema that
//! is written with, by field name. So one path serves a derived schema and one that was registered beforehand.

mod avro;
mod converter;
mod json;
mod protobuf;
mod relax;
mod units;

pub use self::converter::{OPTIONS, RegistryConverter};
pub use milena_schema::Format;
