//! What the tools need of a schema registry. A build without the feature `schemas` parses the flags, and then refuses.

#[cfg_attr(not(feature = "schemas"), path = "disabled.rs")]
mod codecs;
#[cfg(feature = "schemas")]
mod discovery;
#[cfg(feature = "schemas")]
pub(crate) mod forecast;
#[cfg(feature = "schemas")]
mod health;
#[cfg(feature = "schemas")]
pub(crate) mod imports;
#[cfg(feature = "schemas")]
mod kept;
#[cfg(feature = "schemas")]
mod proto_file;
#[cfg(feature = "schemas")]
pub(crate) mod subjects;

pub use milena_admin::health::RegistryHealth;

#[cfg(not(feature = "schemas"))]
pub(crate) use self::codecs::KeptSchemas;
pub(crate) use self::codecs::{Decoder, Encoder, has_subject};
#[cfg(feature = "schemas")]
pub(crate) use self::codecs::{client, definition, failure};
#[cfg(feature = "schemas")]
pub(crate) use self::kept::KeptSchemas;

/// The names of the headers that may hold the schema ID of a key and of a value.
pub(crate) const ID_HEADERS: [&str; 2] = ["__key_schema_id", "__value_schema_id"];
/// The fields of a JSON line that name the schemas of a decoded key and value.
pub(crate) const SCHEMA_FIELDS: [&str; 2] = ["key_schema", "value_schema"];

#[cfg(feature = "schemas")]
const URL: &str = "schema.registry.url";

/// Asks the registry that the client `options` name, or else those in the brokers. A build without schemas asks none.
#[cfg_attr(not(feature = "schemas"), expect(unused_variables, reason = "it has the same signature in both builds"))]
pub async fn registry_health(admin: &milena_client::admin::Admin, options: Vec<(String, String)>) -> Vec<RegistryHealth> {
    #[cfg(feature = "schemas")]
    return health::check(admin, options).await;
    #[cfg(not(feature = "schemas"))]
    Vec::new()
}

/// A new key and value. `None` leaves that part of the record as it is.
pub(crate) type Converted = [Option<Vec<u8>>; 2];

/// The values of [`SCHEMA_FIELDS`]. `None` is a part that was not decoded with a registry, and null is a null key or value.
pub(crate) type SchemaNames = [Option<serde_json::Value>; 2];

/// A key or value that has its schema ID again.
pub(crate) struct Reencoded {
    pub(crate) bytes: Vec<u8>,
    /// The value of its header among [`ID_HEADERS`], unless `bytes` start with the ID.
    pub(crate) id_header: Option<Vec<u8>>,
}

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
pub(crate) struct Address {
    /// The schema registry [default: the client option schema.registry.url, or the cluster's own]
    #[arg(long, value_name = "URL", global = true)]
    registry: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    Key,
    Value,
}

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
pub(crate) struct Decoding {
    /// Print Avro, Protobuf and JSON Schema values as JSON. --decode=key,value decodes keys too.
    #[arg(long, value_name = "PARTS", value_enum, value_delimiter = ',', num_args = 0..=1, require_equals = true, default_missing_value = "value")]
    #[arg(conflicts_with_all = ["formatter", "key_deserializer", "value_deserializer"])]
    decode: Vec<Part>,
    /// Print Avro's dates and times as text in ISO 8601 instead of as numbers.
    #[arg(long, requires = "decode")]
    iso_times: bool,
    /// Print Protobuf values as JSON, with this .proto file instead of a registry.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["decode", "registry", "formatter", "value_deserializer"])]
    proto: Option<std::path::PathBuf>,
    /// The message of the values, if that file has several.
    #[arg(long, value_name = "NAME", requires = "proto")]
    value_message: Option<String>,
    /// Also decode the keys, as this message.
    #[arg(long, value_name = "NAME", requires = "proto", conflicts_with = "key_deserializer")]
    key_message: Option<String>,
    /// A directory with the imports of that file [default: the file's, and those above it]
    #[arg(short = 'I', long, value_name = "DIR", requires = "proto")]
    proto_path: Vec<std::path::PathBuf>,
    #[command(flatten)]
    address: Address,
}

/// How Avro's decimals, dates and times are decoded.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Notation {
    /// As the flags ask.
    Output,
    /// As a filter compares them with a string.
    Text,
    /// As a filter compares them with a number.
    Numbers,
}

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
pub(crate) struct Encoding {
    /// With --input json, encode the lines of `consume --decode --output json` with the schemas that they name.
    #[arg(long, conflicts_with_all = ["value_schema", "key_schema", "proto"])]
    pub(crate) keep_schemas: bool,
    /// Encode each value from JSON with this schema: `latest` of the subject TOPIC-value, an ID, or an .avsc, .proto or .json file to register.
    #[arg(long, value_name = "SCHEMA", group = "value_encoding")]
    value_schema: Option<String>,
    /// The same for keys and the subject TOPIC-key.
    #[arg(long, value_name = "SCHEMA", group = "key_encoding")]
    key_schema: Option<String>,
    /// Encode each value from JSON as plain Protobuf, without a registry or a schema ID. --key-message encodes keys too.
    #[arg(long, value_name = "FILE", groups = ["value_encoding", "key_encoding"], conflicts_with = "registry")]
    proto: Option<std::path::PathBuf>,
    /// A directory with the imports of that file [default: the file's, and those above it]
    #[arg(short = 'I', long, value_name = "DIR", requires = "proto", conflicts_with_all = ["value_schema", "key_schema", "registry"])]
    proto_path: Vec<std::path::PathBuf>,
    /// The Protobuf message of the values [default: the first of --value-schema]
    #[arg(long, value_name = "NAME", requires = "value_encoding")]
    value_message: Option<String>,
    /// The same for keys.
    #[arg(long, value_name = "NAME", requires = "key_encoding")]
    key_message: Option<String>,
    #[command(flatten)]
    address: Address,
}

impl Encoding {
    pub(crate) fn has_value_schema(&self) -> bool {
        self.value_schema.is_some() || self.has_proto_file()
    }

    pub(crate) fn has_proto_file(&self) -> bool {
        self.proto.is_some()
    }
}

/// Whether a client option is for the registry.
pub fn is_option(name: &str) -> bool {
    ["schema.registry.", "basic.auth.", "bearer.auth."].iter().any(|prefix| name.starts_with(prefix))
}
