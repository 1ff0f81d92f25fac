//! Replaces `codecs` in a build without the feature `schemas`.

use milena_client::{ConsumerRecord, ProducerRecord};
use serde_json::Value;

use super::{Converted, Decoding, Encoding, Notation, Part, Reencoded, SchemaNames};
use crate::connect::Settings;
use crate::context::Context;
use crate::failure::{Result, usage};

/// Has no values in this build.
pub(crate) enum Decoder {}

/// Has no values in this build.
pub(crate) enum Encoder {}

/// Has no values in this build.
pub(crate) enum KeptSchemas {}

fn refuse_if<T>(is_requested: bool) -> Result<Option<T>> {
    if is_requested { usage("this build lacks the Cargo feature `registry`, which schemas need") } else { Ok(None) }
}

impl Decoder {
    pub(crate) async fn new(flags: &Decoding, _: &Settings, _: &mut Context) -> Result<Option<Self>> {
        refuse_if(!flags.decode.is_empty() || flags.proto.is_some() || flags.address.registry.is_some())
    }

    pub(crate) fn schema_names(&self, _: &ConsumerRecord) -> Result<SchemaNames> {
        match *self {}
    }

    pub(crate) fn unknown_field(&self, _: &ConsumerRecord) -> Option<String> {
        match *self {}
    }

    pub(crate) fn decode(&self, _: &ConsumerRecord, _: Notation) -> Result<std::result::Result<Converted, String>> {
        match *self {}
    }
}

impl Encoder {
    pub(crate) async fn new(flags: &Encoding, _: &str, _: &Settings, _: &mut Context) -> Result<Option<Self>> {
        let given = [&flags.key_schema, &flags.value_schema, &flags.key_message, &flags.value_message, &flags.address.registry];
        refuse_if(flags.has_proto_file() || given.iter().any(|flag| flag.is_some()))
    }

    pub(crate) fn encode(&self, _: &ProducerRecord<'_>) -> std::result::Result<Converted, String> {
        match *self {}
    }
}

impl KeptSchemas {
    pub(crate) async fn new(flags: &Encoding, _: &Settings, _: &mut Context) -> Result<Option<Self>> {
        refuse_if(flags.keep_schemas)
    }

    pub(crate) fn encode(&self, _: &str, _: Part, _: &Value, _: &[u8]) -> std::result::Result<Reencoded, String> {
        match *self {}
    }
}

pub(crate) async fn has_subject(_: &str, _: &Settings, _: &mut Context) -> bool {
    false
}
