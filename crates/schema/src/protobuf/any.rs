//! Prints an `Any` whose type the schema does not import as `{"@type": URL, "value": BASE64}`.
//!
//! The library prints that form for a packed `BytesValue`. So the bytes are packed as one, under a longer URL that is then cut back.

use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor, ReflectMessage, Value};

use super::imports::Imports;
use super::payload::to_json;
use crate::json::Json;
use crate::{Error, Result};

const SUFFIX: &str = "/unknown type/google.protobuf.BytesValue";

/// `payload` has been validated, which bounds its depth.
pub(super) fn to_json_with_unknown_types(descriptor: &MessageDescriptor, payload: &[u8]) -> Result<String> {
    let mut imports = Imports { pool: descriptor.parent_pool().clone() };
    imports.add_built_in("google/protobuf/wrappers.proto")?;
    let descriptor = imports.pool.get_message_by_name(descriptor.full_name()).expect("the pool has only gained a file");
    let mut message = DynamicMessage::decode(descriptor, payload).map_err(Error::data)?;
    repack(&mut message)?;
    let mut json = Json::parse_data(to_json(&message)?.as_bytes())?;
    json.visit(&mut |json| {
        if let Json::Object(members) = json
            && let [(name, Json::String(url)), _] = &mut members[..]
            && name == "@type"
        {
            url.truncate(url.strip_suffix(SUFFIX).unwrap_or(url).len());
        }
    });
    Ok(json.to_string())
}

fn repack(message: &mut DynamicMessage) -> Result<()> {
    let descriptor = message.descriptor();
    if descriptor.full_name() != "google.protobuf.Any" {
        message.fields_mut().try_for_each(|(_, value)| repack_within(value))?;
        return message.extensions_mut().try_for_each(|(_, value)| repack_within(value));
    }
    let mut any: prost_types::Any = message.transcode_to().map_err(Error::data)?;
    let name = any.type_url.rsplit_once('/').map(|(_, name)| name);
    match name.and_then(|name| descriptor.parent_pool().get_message_by_name(name)) {
        Some(known) => {
            let mut packed = DynamicMessage::decode(known, &any.value[..]).map_err(Error::data)?;
            repack(&mut packed)?;
            any.value = packed.encode_to_vec();
        }
        // The library encodes a byte vector as a BytesValue.
        None => any = prost_types::Any { type_url: any.type_url + SUFFIX, value: any.value.encode_to_vec() },
    }
    *message = DynamicMessage::decode(descriptor, &any.encode_to_vec()[..]).map_err(Error::data)?;
    Ok(())
}

fn repack_within(value: &mut Value) -> Result<()> {
    match value {
        Value::Message(message) => repack(message),
        Value::List(items) => items.iter_mut().try_for_each(repack_within),
        Value::Map(entries) => entries.values_mut().try_for_each(repack_within),
        _ => Ok(()),
    }
}
