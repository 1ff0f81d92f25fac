//! The formats of keys and values, and their media types.

use serde::Deserialize;

/// The type of the requests and responses that contain no records.
pub(crate) const V2: &str = "application/vnd.kafka.v2+json";
pub(crate) const PLAIN_JSON: &str = "application/json";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Format {
    #[serde(alias = "BINARY")]
    Binary,
    #[serde(alias = "JSON")]
    Json,
    #[serde(alias = "AVRO")]
    Avro,
    #[serde(alias = "JSONSCHEMA")]
    JsonSchema,
    #[serde(alias = "PROTOBUF")]
    Protobuf,
}

/// A `Content-Type`, or an element of `Accept`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Media {
    PlainJson,
    V2,
    Records(Format),
    Other,
}

impl Format {
    const ALL: [Self; 5] = [Self::Binary, Self::Json, Self::Avro, Self::JsonSchema, Self::Protobuf];

    pub(crate) fn media_type(self) -> &'static str {
        match self {
            Self::Binary => "application/vnd.kafka.binary.v2+json",
            Self::Json => "application/vnd.kafka.json.v2+json",
            Self::Avro => "application/vnd.kafka.avro.v2+json",
            Self::JsonSchema => "application/vnd.kafka.jsonschema.v2+json",
            Self::Protobuf => "application/vnd.kafka.protobuf.v2+json",
        }
    }

    /// The schema language, for the formats that use the registry.
    pub(crate) fn language(self) -> Option<milena_schema::Format> {
        match self {
            Self::Binary | Self::Json => None,
            Self::Avro => Some(milena_schema::Format::Avro),
            Self::JsonSchema => Some(milena_schema::Format::Json),
            Self::Protobuf => Some(milena_schema::Format::Protobuf),
        }
    }
}

impl Media {
    /// Parameters such as `charset` and `q` are ignored.
    pub(crate) fn parse(text: &str) -> Self {
        let name = text.split(';').next().unwrap_or_default().trim();
        let is = |other: &str| name.eq_ignore_ascii_case(other);
        match Format::ALL.into_iter().find(|format| is(format.media_type())) {
            Some(format) => Self::Records(format),
            None if is(PLAIN_JSON) => Self::PlainJson,
            None if is(V2) => Self::V2,
            None => Self::Other,
        }
    }
}
