//! Converts a serialized `FileDescriptorProto` to text. Python's and JavaScript's serializers send this form.

use prost::{DecodeError, Message};
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MapKey, ReflectMessage, Value};
use prost_types::uninterpreted_option::NamePart;
use prost_types::{DescriptorProto, FileDescriptorProto, UninterpretedOption};

use super::imports::{self, Imports};
use super::options::quoted;
use super::{FILE_NAME, print};
use crate::{Error, Result};

pub(super) fn to_text(bytes: &[u8], mut imports: Imports) -> Result<String> {
    let mut plain = FileDescriptorProto::decode(bytes).map_err(invalid)?;
    if !["", "proto2", "proto3"].contains(&plain.syntax()) {
        return Err(Error::schema("only proto2 and proto3 are supported; editions are not"));
    }
    imports::check_supported(&mut plain)?;
    for import in plain.dependency.iter().map(String::as_str).chain(["google/protobuf/descriptor.proto"]) {
        if !imports.add_built_in(import)? {
            return Err(imports::missing(import));
        }
    }
    // The last occurrence of a field wins. The file joins the pool so that the options that it declares can be decoded.
    let name = FileDescriptorProto { name: Some(FILE_NAME.to_owned()), ..Default::default() }.encode_to_vec();
    imports.pool.decode_file_descriptor_proto(&[bytes, &name].concat()[..]).map_err(Error::schema)?;
    Ok(print::file(&with_option_values(bytes, &imports.pool)?, print::Style::Written))
}

/// Decodes a file whose options `pool` declares. Each option gets the one spelling that depends only on its value.
pub(super) fn with_option_values(bytes: &[u8], pool: &DescriptorPool) -> Result<FileDescriptorProto> {
    let descriptor = pool.get_message_by_name("google.protobuf.FileDescriptorProto");
    let mut file = DynamicMessage::decode(descriptor.ok_or_else(|| imports::missing("descriptor.proto"))?, bytes).map_err(invalid)?;
    file.clear_field_by_name("source_code_info");
    uninterpret(&mut file)?;
    let mut file: FileDescriptorProto = file.transcode_to().map_err(invalid)?;
    drop_default_json_names(&mut file.message_type);
    file.extension.iter_mut().for_each(|field| field.json_name = None);
    imports::check_supported(&mut file)?;
    Ok(file)
}

fn invalid(error: DecodeError) -> Error {
    Error::schema(format_args!("the schema is neither .proto text nor a base64 FileDescriptorProto: {error}"))
}

/// Replaces all options by the uninterpreted form that the parser of text produces.
fn uninterpret(message: &mut DynamicMessage) -> Result<()> {
    for (field, value) in message.fields_mut() {
        match value {
            Value::Message(options) if field.name() == "options" => *options = uninterpreted(options)?,
            Value::List(items) => items.iter_mut().filter_map(Value::as_message_mut).try_for_each(uninterpret)?,
            _ => {}
        }
    }
    Ok(())
}

fn uninterpreted(options: &DynamicMessage) -> Result<DynamicMessage> {
    let fields = options.fields().map(|(field, value)| (field.name().to_owned(), false, field.kind(), value));
    let extensions = options.extensions().map(|(field, value)| (field.full_name().to_owned(), true, field.kind(), value));
    // Every options message has its uninterpreted options under the same field number.
    let mut list = prost_types::FileOptions::default();
    for (name_part, is_extension, kind, value) in fields.chain(extensions) {
        for value in value.as_list().unwrap_or(std::slice::from_ref(value)) {
            let name = vec![NamePart { name_part: name_part.clone(), is_extension }];
            list.uninterpreted_option.push(match value {
                Value::Message(message) => UninterpretedOption { name, aggregate_value: Some(members(message)), ..Default::default() },
                // The printer copies an identifier as it is.
                scalar => UninterpretedOption { name, identifier_value: Some(literal(scalar, &kind)), ..Default::default() },
            });
        }
    }
    DynamicMessage::decode(options.descriptor(), &list.encode_to_vec()[..]).map_err(Error::schema)
}

/// The library's text format is not used, because its maps have no fixed order.
fn members(message: &DynamicMessage) -> String {
    let fields = message.fields().map(|(field, value)| format!("{}: {} ", field.name(), literal(value, &field.kind())));
    fields
        .chain(message.extensions().map(|(field, value)| format!("[{}]: {} ", field.full_name(), literal(value, &field.kind()))))
        .collect()
}

fn literal(value: &Value, kind: &Kind) -> String {
    match value {
        Value::Bool(value) => value.to_string(),
        Value::I32(value) => value.to_string(),
        Value::I64(value) => value.to_string(),
        Value::U32(value) => value.to_string(),
        Value::U64(value) => value.to_string(),
        Value::F32(value) => format!("{value:?}").to_lowercase(),
        Value::F64(value) => format!("{value:?}").to_lowercase(),
        Value::String(text) => quoted(text.as_bytes()),
        Value::Bytes(bytes) => quoted(bytes),
        Value::EnumNumber(number) => kind
            .as_enum()
            .and_then(|symbols| symbols.get_value(*number))
            .map_or_else(|| number.to_string(), |symbol| symbol.name().to_owned()),
        Value::Message(message) => format!("{{ {}}}", members(message)),
        Value::List(items) => format!("[{}]", items.iter().map(|item| literal(item, kind)).collect::<Vec<_>>().join(", ")),
        Value::Map(entries) => {
            let kind = kind.as_message().map_or_else(|| kind.clone(), |entry| entry.map_entry_value_field().kind());
            let entry = |(key, value): (&MapKey, &Value)| {
                format!("{{ key: {} value: {} }}", literal(&key.clone().into(), &kind), literal(value, &kind))
            };
            let mut entries: Vec<String> = entries.iter().map(entry).collect();
            entries.sort();
            format!("[{}]", entries.join(", "))
        }
    }
}

/// Some generators give every field its `json_name`.
fn drop_default_json_names(messages: &mut [DescriptorProto]) {
    for message in messages {
        message.field.iter_mut().filter(|field| print::has_default_json_name(field)).for_each(|field| field.json_name = None);
        message.extension.iter_mut().for_each(|field| field.json_name = None);
        drop_default_json_names(&mut message.nested_type);
    }
}
