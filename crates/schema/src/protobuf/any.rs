//! Prints and reads an `Any` whose type the schema does not import as `{"@type": URL, "value": BASE64}`.
//!
//! The library prints that form for a packed `BytesValue`. So the bytes are packed as one, under a longer URL that is then cut back.

use prost::Message;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage, Value};

use super::imports::Imports;
use super::numbers;
use super::payload::to_json;
use crate::avro::JsonStyle;
use crate::json::Json;
use crate::{Error, Result};

const ANY: &str = "google.protobuf.Any";
const SUFFIX: &str = "/unknown type/google.protobuf.BytesValue";

#[derive(Clone, Copy)]
enum Direction {
    /// Unknown bytes become a `BytesValue`.
    Wrap,
    Unwrap,
}

/// `payload` has been validated, which bounds its depth.
pub(super) fn to_json_with_unknown_types(descriptor: &MessageDescriptor, payload: &[u8], style: JsonStyle) -> Result<String> {
    let mut message = DynamicMessage::decode(with_wrappers(descriptor)?, payload).map_err(Error::data)?;
    repack(&mut message, Direction::Wrap)?;
    let mut json = Json::parse_data(to_json(&message, style)?.as_bytes())?;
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

/// Reads what [`to_json_with_unknown_types`] prints. `None` if `json` has only types that the schema imports.
pub(super) fn from_json_with_unknown_types(descriptor: &MessageDescriptor, mut json: Json) -> Result<Option<DynamicMessage>> {
    let extended = with_wrappers(descriptor)?;
    let mut has_unknown_type = false;
    visit_urls(&mut json, &extended, &mut |url| {
        has_unknown_type |= packed_type(descriptor, url).is_none();
        if packed_type(&extended, url).is_none() {
            url.push_str(SUFFIX);
        }
    });
    if !has_unknown_type {
        return Ok(None);
    }
    numbers::prepare(&mut json, &extended)?;
    let text = json.to_string();
    let mut message = DynamicMessage::deserialize(extended, &mut serde_json::Deserializer::from_str(&text)).map_err(|error| {
        Error::data(format_args!("{error}; an Any of a type that the schema does not import has only \"@type\" and a \"value\" in Base64"))
    })?;
    repack(&mut message, Direction::Unwrap)?;
    Ok(Some(message))
}

fn with_wrappers(descriptor: &MessageDescriptor) -> Result<MessageDescriptor> {
    let mut imports = Imports { pool: descriptor.parent_pool().clone(), has_dropped_options: false };
    imports.add_built_in("google/protobuf/wrappers.proto")?;
    Ok(imports.pool.get_message_by_name(descriptor.full_name()).expect("the pool has only gained a file"))
}

/// The message that `url` names, in the pool of `neighbour`.
fn packed_type(neighbour: &MessageDescriptor, url: &str) -> Option<MessageDescriptor> {
    neighbour.parent_pool().get_message_by_name(url.rsplit_once('/')?.1)
}

/// Follows the schema, because a map or a `Struct` may have a member `@type` too.
fn visit_urls(json: &mut Json, message: &MessageDescriptor, visit: &mut dyn FnMut(&mut String)) {
    let members = match json {
        Json::Array(items) => return items.iter_mut().for_each(|item| visit_urls(item, message, visit)),
        Json::Object(members) => members,
        _ => return,
    };
    let mut content = message.clone();
    if message.full_name() == ANY {
        let Some((_, Json::String(url))) = members.iter_mut().find(|(name, _)| name == "@type") else { return };
        let packed = packed_type(message, url);
        visit(url);
        let Some(packed) = packed else { return };
        content = packed;
    }
    if content.parent_file().name() == "google/protobuf/struct.proto" {
        return;
    }
    for (name, value) in members {
        let kind = if content.is_map_entry() {
            Some(content.map_entry_value_field().kind())
        } else if content.full_name() == ANY {
            Some(Kind::Message(content.clone()))
        } else {
            let field = content.get_field_by_json_name(name).or_else(|| content.get_field_by_name(name));
            field.map(|field| field.kind()).or_else(|| content.get_extension_by_json_name(name).map(|extension| extension.kind()))
        };
        if let Some(Kind::Message(inner)) = kind {
            visit_urls(value, &inner, visit);
        }
    }
}

fn repack(message: &mut DynamicMessage, direction: Direction) -> Result<()> {
    let descriptor = message.descriptor();
    if descriptor.full_name() != ANY {
        message.fields_mut().try_for_each(|(_, value)| repack_within(value, direction))?;
        return message.extensions_mut().try_for_each(|(_, value)| repack_within(value, direction));
    }
    let mut any: prost_types::Any = message.transcode_to().map_err(Error::data)?;
    // The library encodes a byte vector as a BytesValue.
    match (direction, packed_type(&descriptor, &any.type_url)) {
        (Direction::Unwrap, _) if any.type_url.ends_with(SUFFIX) => {
            any.type_url.truncate(any.type_url.len() - SUFFIX.len());
            any.value = Vec::<u8>::decode(&any.value[..]).map_err(Error::data)?;
        }
        (_, Some(known)) => {
            let mut packed = DynamicMessage::decode(known, &any.value[..]).map_err(Error::data)?;
            repack(&mut packed, direction)?;
            any.value = packed.encode_to_vec();
        }
        (Direction::Wrap, None) => any = prost_types::Any { type_url: any.type_url + SUFFIX, value: any.value.encode_to_vec() },
        (Direction::Unwrap, None) => {}
    }
    *message = DynamicMessage::decode(descriptor, &any.encode_to_vec()[..]).map_err(Error::data)?;
    Ok(())
}

fn repack_within(value: &mut Value, direction: Direction) -> Result<()> {
    match value {
        Value::Message(message) => repack(message, direction),
        Value::List(items) => items.iter_mut().try_for_each(|item| repack_within(item, direction)),
        Value::Map(entries) => entries.values_mut().try_for_each(|entry| repack_within(entry, direction)),
        _ => Ok(()),
    }
}
