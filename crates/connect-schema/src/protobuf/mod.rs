//! Connect's data as Protobuf.
//!
//! Fields are numbered as in `numbering`, and nullable ones are `optional`. A map is a repeated entry message. What Protobuf has no place
//! for, such as a type's name and parameters, is kept in the option `confluent.field_meta`.

mod numbering;
mod read;
mod write;

use std::collections::BTreeSet;

use milena_connect_api::support::avro::{field_name, is_name};
use milena_connect_api::support::simple_name;
use milena_connect_api::{Error, Result, Schema, Type};
use milena_support::CollectByInsert;

pub(crate) use self::numbering::Numbering;
pub(crate) use self::read::{connect_schema, read};
pub(crate) use self::write::write;
use crate::converter::{Style, in_field};

const DECIMAL: &str = "confluent.type.Decimal";
const DATE: &str = "google.type.Date";
const TIME: &str = "google.type.TimeOfDay";
const TIMESTAMP: &str = "google.protobuf.Timestamp";

struct Printer<'n> {
    numbering: &'n Numbering,
    scrubs_names: bool,
    imports: BTreeSet<&'static str>,
}

pub(crate) fn derive(schema: &Schema, style: Style, numbering: &Numbering) -> Result<String> {
    if !matches!(schema.kind(), Type::Struct(_)) {
        return Err(Error::data("Protobuf needs a struct; wrap the value with the transform HoistField"));
    }
    let mut printer = Printer { numbering, scrubs_names: style.scrubs_names, imports: BTreeSet::new() };
    let mut parts =
        schema.name().unwrap_or("ConnectDefault1").split('.').map(|part| printer.name(part, "schema")).collect::<Result<Vec<_>>>()?;
    let message = printer.message(&parts.join("."), schema.fields().iter().map(|field| (&*field.name, &field.schema)))?;
    parts.pop();
    let package = if parts.is_empty() { String::new() } else { format!("package {};\n", parts.join(".")) };
    let imports: String = printer.imports.iter().map(|name| format!("import \"{name}\";\n")).collect();
    Ok(format!("syntax = \"proto3\";\n{package}{imports}{message}"))
}

impl Printer<'_> {
    fn name(&self, name: &str, kind: &str) -> Result<String> {
        let remedy =
            || Error::data(format_args!("{name:?} is not a valid name; set {kind}.name.adjustment.mode=avro or scrub.invalid.names=true"));
        Some(field_name(name, self.scrubs_names).into_owned()).filter(|name| is_name(name)).ok_or_else(remedy)
    }

    fn message<'a>(&mut self, full_name: &str, fields: impl Iterator<Item = (&'a str, &'a Schema)> + Clone) -> Result<String> {
        let mut taken: BTreeSet<String> = fields.clone().map(|(name, _)| name.to_owned()).collect_by_insert();
        let (mut body, mut nested) = (String::new(), Vec::<(&Schema, String)>::new());
        let mut numbers = self.numbering.of_message(full_name);
        for (field, schema) in fields {
            let (label, item) = match schema.kind() {
                Type::Array(item) if matches!(item.kind(), Type::Array(_) | Type::Map(..)) => {
                    return Err(in_field(field)(Error::data("Protobuf has no arrays of arrays or maps")));
                }
                Type::Array(item) => ("repeated ", item),
                Type::Map(..) => ("repeated ", schema),
                _ => (if schema.is_optional() { "optional " } else { "" }, schema),
            };
            let field = self.name(field, "field")?;
            let known = nested.iter().find(|(other, _)| other.kind() == item.kind() && other.name() == item.name());
            let type_name = match (self.primitive(item), known) {
                (Some(name), _) => name.to_owned(),
                (None, Some((_, name))) => name.clone(),
                (None, None) => {
                    let stem = field_name(item.name().and_then(|name| name.rsplit('.').next()).unwrap_or("ConnectDefault"), true);
                    let suffix = if matches!(item.kind(), Type::Map(..)) { "Entry" } else { "" };
                    let mut names =
                        (1..).map(|count| if count == 1 { format!("{stem}{suffix}") } else { format!("{stem}{count}{suffix}") });
                    let name = names.find(|name| taken.insert(name.clone())).unwrap_or_default();
                    let members: Vec<(&str, &Schema)> = match item.kind() {
                        Type::Map(keys, values) => vec![("key", keys), ("value", values)],
                        _ => item.fields().iter().map(|field| (&*field.name, &field.schema)).collect(),
                    };
                    body += &self.message(&format!("{full_name}.{name}"), members.into_iter()).map_err(in_field(&field))?;
                    nested.push((item, name.clone()));
                    name
                }
            };
            body += &format!("{label}{type_name} {field} = {}{};\n", numbers.assign(&field), self.meta(item));
        }
        Ok(format!("message {} {{\n{body}}}\n", simple_name(full_name)))
    }

    fn primitive(&mut self, schema: &Schema) -> Option<&'static str> {
        let (name, import) = match (schema.kind(), schema.name()) {
            (Type::Bytes, Some(Schema::DECIMAL)) => (".confluent.type.Decimal", Some("confluent/type/decimal.proto")),
            (Type::Int32, Some(Schema::DATE)) => (".google.type.Date", Some("google/type/date.proto")),
            (Type::Int32, Some(Schema::TIME)) => (".google.type.TimeOfDay", Some("google/type/timeofday.proto")),
            (Type::Int64, Some(Schema::TIMESTAMP)) => (".google.protobuf.Timestamp", Some("google/protobuf/timestamp.proto")),
            (Type::Boolean, _) => ("bool", None),
            (Type::Int8 | Type::Int16 | Type::Int32, _) => ("int32", None),
            (Type::Int64, _) => ("int64", None),
            (Type::Float32, _) => ("float", None),
            (Type::Float64, _) => ("double", None),
            (Type::String, _) => ("string", None),
            (Type::Bytes, _) => ("bytes", None),
            (Type::Array(_) | Type::Map(..) | Type::Struct(_), _) => return None,
        };
        self.imports.extend(import);
        Some(name)
    }

    fn meta(&mut self, schema: &Schema) -> String {
        let is_narrow = matches!(schema.kind(), Type::Int8 | Type::Int16 | Type::Map(..));
        let version = schema.version().map(|version| version.to_string());
        let own = [
            ("connect.type", is_narrow.then(|| schema.kind().name())),
            ("connect.name", schema.name()),
            ("connect.version", version.as_deref()),
        ];
        let all = own
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)))
            .chain(schema.parameters().iter().map(|(name, value)| (&**name, &**value)));
        let params: Vec<String> = all.map(|(name, value)| format!("{{ key: {} value: {} }}", quoted(name), quoted(value))).collect();
        if params.is_empty() {
            return String::new();
        }
        self.imports.insert("confluent/meta.proto");
        format!(" [(.confluent.field_meta) = {{ params: [{}] }}]", params.join(", "))
    }
}

fn quoted(text: &str) -> String {
    let escaped =
        |byte: u8| if byte.is_ascii_alphanumeric() || b" .,_-".contains(&byte) { char::from(byte).into() } else { format!("\\{byte:03o}") };
    format!("\"{}\"", text.bytes().map(escaped).collect::<String>())
}

/// The type inside `google.protobuf.Int32Value` and the other wrappers.
fn wrapped(message: &prost_reflect::MessageDescriptor) -> Option<prost_reflect::FieldDescriptor> {
    message.get_field(1).filter(|_| message.parent_file().name() == "google/protobuf/wrappers.proto")
}
