//! Avro, Protobuf and JSON Schema as a Confluent-compatible schema registry uses them.
//!
//! - [`Schema`] parses a schema, prints the text that a registry stores, checks compatibility, and converts payloads to and from JSON.
//! - [`wire`] reads and writes the schema ID in front of a payload or in a header.
//! - `client` calls a registry, and encodes and decodes records with it.
//!
//! Parsing never opens a file or a connection: imports and `$ref`s resolve only to the [`Source`]s that the caller passes.
//!
//! ```
//! use milena_schema::{Format, Schema};
//!
//! let text = r#"{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}"#;
//! let schema = Schema::parse(Format::Avro, text, &[])?;
//! let payload = schema.encode_json(r#"{"id": 7}"#, &[])?;
//! assert_eq!(schema.decode_json(&payload, &[])?, r#"{"id":7}"#);
//! # Ok::<(), milena_schema::Error>(())
//! ```

#![warn(missing_docs)]

#[doc(hidden)]
pub mod avro;
#[cfg(feature = "client")]
pub mod client;
#[doc(hidden)]
pub mod comparison;
#[doc(hidden)]
pub mod cost;
mod definition;
mod error;
#[doc(hidden)]
pub mod file;
#[doc(hidden)]
pub mod json;
mod json_schema;
#[doc(hidden)]
pub mod level;
#[doc(hidden)]
pub mod proto_file;
mod protobuf;
mod references;
mod schema;
mod template;
pub mod wire;

pub use definition::{Definition, Format, Guid, Metadata, RULE_LISTS, Reference};
pub use error::{Error, ErrorKind, Result};
pub use milena_config::registry::SubjectNameStrategy;
pub use references::Referenced;
pub use schema::{Incompatibility, Policy, Schema, Source};

/// The longest schema text.
pub const MAX_SCHEMA_BYTES: usize = 1_000_000;
/// The most schemas that one schema may refer to, directly or indirectly.
pub const MAX_REFERENCES: usize = 1000;
/// The most text that the references of one schema may have together.
pub const MAX_REFERENCED_BYTES: usize = 8_000_000;
/// The deepest nesting of a schema's JSON and of a payload.
pub const MAX_DEPTH: usize = 128;
