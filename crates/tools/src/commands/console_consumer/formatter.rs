//! Kafka's message formatters, chosen by their Java class names, and JSON lines.

use std::collections::BTreeMap;
use std::io::Write;

use milena_admin::records::{self, Family, Primitive, document, timestamp_type};
use milena_client::ConsumerRecord;
use milena_fields::Contents;

use super::fields::Fields;
use super::template::Template;
use crate::arguments::take_flag;
use crate::failure::{Result, usage};
use crate::schemas::{Converted, ID_HEADERS, SCHEMA_FIELDS, SchemaNames};

type Formatted = std::result::Result<(), String>;

pub(crate) enum Formatter {
    Columns(Columns),
    Nothing,
    /// The records of an internal topic that have one of these types.
    Coordinator(&'static Family, &'static [i16]),
    Json,
    Template(Template),
    Fields(Fields),
    JsonFields(Fields),
}

#[derive(Clone, Copy)]
enum Column {
    Timestamp,
    Partition,
    Offset,
    Delivery,
    Epoch,
    Headers,
    Key,
    Value,
}

/// In the order in which they are printed.
const COLUMNS: [(&str, Column); 8] = [
    ("print.timestamp", Column::Timestamp),
    ("print.partition", Column::Partition),
    ("print.offset", Column::Offset),
    ("print.delivery", Column::Delivery),
    ("print.epoch", Column::Epoch),
    ("print.headers", Column::Headers),
    ("print.key", Column::Key),
    ("print.value", Column::Value),
];

pub(crate) struct Columns {
    shown: Vec<Column>,
    separator: String,
    line_separator: String,
    headers_separator: String,
    null: String,
    key: Primitive,
    value: Primitive,
    header: Primitive,
}

impl Formatter {
    /// Removes the options that it uses from `options`.
    pub(super) fn new(class: &str, options: &mut BTreeMap<String, String>) -> Result<Self> {
        Ok(match records::simple_name(class) {
            // The logging formatter differs only by a line in Java's log, at a level that is off by default.
            "DefaultMessageFormatter" | "LoggingMessageFormatter" => Self::Columns(Columns::new(options)?),
            "NoOpMessageFormatter" => Self::Nothing,
            "OffsetsMessageFormatter" => Self::Coordinator(&records::CONSUMER_OFFSETS, &[0, 1]),
            "GroupMetadataMessageFormatter" => Self::Coordinator(&records::CONSUMER_OFFSETS, &[2]),
            "ConsumerGroupMessageFormatter" => Self::Coordinator(&records::CONSUMER_OFFSETS, &[3, 4, 5, 6, 7, 8, 16]),
            "ShareGroupMessageFormatter" => Self::Coordinator(&records::CONSUMER_OFFSETS, &[10, 11, 12, 13, 14, 15]),
            "TransactionLogMessageFormatter" => Self::Coordinator(&records::TRANSACTION_STATE, &[0]),
            "ShareGroupStateMessageFormatter" => Self::Coordinator(&records::SHARE_GROUP_STATE, &[0, 1]),
            _ => return usage(format!("--formatter: {class} is not built in, and Java classes cannot be loaded")),
        })
    }

    /// Only a record of a share group has a `delivery_count`.
    pub(crate) fn format(&self, record: &ConsumerRecord, delivery_count: Option<u16>, out: &mut Vec<u8>) -> Formatted {
        self.format_decoded(record, &Converted::default(), SchemaNames::default(), delivery_count, out)
    }

    /// `decoded` replaces the record's key and value.
    pub(super) fn format_decoded(
        &self,
        record: &ConsumerRecord,
        decoded: &Converted,
        schemas: SchemaNames,
        delivery_count: Option<u16>,
        out: &mut Vec<u8>,
    ) -> Formatted {
        let parts = contents(record, decoded);
        match self {
            Self::Columns(columns) => return columns.format(record, parts, delivery_count, out),
            Self::Nothing => {}
            Self::Fields(fields) => put(out, format_args!("{}\n", fields.row(record, parts))),
            Self::JsonFields(fields) => put(out, format_args!("{}\n", fields.object(record, parts))),
            Self::Template(template) => template.format(record, parts, out),
            Self::Coordinator(family, types) => {
                let Some(key) = record.key() else { return Ok(()) };
                let (id, Some(key)) = family.key(key)? else { return Ok(()) };
                if types.contains(&id) {
                    let value = record.value().map(|bytes| family.value(id, bytes)).transpose()?;
                    let value =
                        value.map_or_else(|| "null".to_owned(), |(version, data)| format!(r#"{{"version":{version},"data":{data}}}"#));
                    put(out, format_args!(r#"{{"key":{{"type":{id},"data":{key}}},"value":{value}}}"#));
                }
            }
            Self::Json => {
                let mut document = document(record);
                for ((name, header), json) in
                    ["key", "value"].into_iter().zip(ID_HEADERS).zip(decoded).filter_map(|(it, json)| Some((it, json.as_ref()?)))
                {
                    document[name] = String::from_utf8_lossy(json).into();
                    // The header describes the encoded form, and would corrupt a copy that is encoded again.
                    document["headers"].as_array_mut().into_iter().for_each(|headers| headers.retain(|it| it["name"] != header));
                }
                for (field, name) in SCHEMA_FIELDS.into_iter().zip(schemas) {
                    name.into_iter().for_each(|name| document[field] = name);
                }
                delivery_count.into_iter().for_each(|count| document["delivery_count"] = count.into());
                put(out, format_args!("{document}\n"));
            }
        }
        Ok(())
    }
}

impl Columns {
    fn new(options: &mut BTreeMap<String, String>) -> Result<Self> {
        let mut shown = Vec::new();
        for (name, column) in COLUMNS {
            shown.extend(take_flag(options, name, matches!(column, Column::Value))?.then_some(column));
        }
        let mut take = |name: &str, default: &str| options.remove(name).unwrap_or_else(|| default.to_owned());
        Ok(Self {
            shown,
            separator: take("key.separator", "\t"),
            line_separator: take("line.separator", "\n"),
            headers_separator: take("headers.separator", ","),
            null: take("null.literal", "null"),
            key: deserializer(&take("key.deserializer", "StringDeserializer"))?,
            value: deserializer(&take("value.deserializer", "StringDeserializer"))?,
            header: deserializer(&take("headers.deserializer", "StringDeserializer"))?,
        })
    }

    fn format(
        &self,
        record: &ConsumerRecord,
        [key, value]: [Option<&[u8]>; 2],
        delivery_count: Option<u16>,
        out: &mut Vec<u8>,
    ) -> Formatted {
        for (index, column) in self.shown.iter().enumerate() {
            match column {
                Column::Timestamp if record.timestamp() < 0 => out.extend_from_slice(b"NO_TIMESTAMP"),
                Column::Timestamp => put(out, format_args!("{}:{}", timestamp_type(record), record.timestamp())),
                Column::Partition => put(out, format_args!("Partition:{}", record.partition())),
                Column::Offset => put(out, format_args!("Offset:{}", record.offset())),
                Column::Delivery => match delivery_count {
                    Some(count) => put(out, format_args!("Delivery:{count}")),
                    None => out.extend_from_slice(b"Delivery:NOT_PRESENT"),
                },
                Column::Epoch => match record.leader_epoch() {
                    Some(epoch) => put(out, format_args!("Epoch:{epoch}")),
                    None => out.extend_from_slice(b"Epoch:NOT_PRESENT"),
                },
                Column::Headers => self.headers(record, out)?,
                Column::Key => self.field(key, self.key, out)?,
                Column::Value => self.field(value, self.value, out)?,
            }
            out.extend_from_slice(if index + 1 < self.shown.len() { &self.separator } else { &self.line_separator }.as_bytes());
        }
        Ok(())
    }

    fn headers(&self, record: &ConsumerRecord, out: &mut Vec<u8>) -> Formatted {
        if record.headers().next().is_none() {
            out.extend_from_slice(b"NO_HEADERS");
        }
        for (index, (name, value)) in record.headers().enumerate() {
            out.extend([if index > 0 { self.headers_separator.as_bytes() } else { b"" }, name, b":"].concat());
            self.field(value, self.header, out)?;
        }
        Ok(())
    }

    fn field(&self, bytes: Option<&[u8]>, primitive: Primitive, out: &mut Vec<u8>) -> Formatted {
        match bytes {
            None => out.extend_from_slice(self.null.as_bytes()),
            // Unchanged, so that binary values survive a pipe.
            Some(bytes) if primitive == Primitive::Text => out.extend_from_slice(bytes),
            Some(bytes) => out.extend_from_slice(primitive.text(bytes)?.as_bytes()),
        }
        Ok(())
    }
}

/// The key and the value of `record`, unless `decoded` replaces them.
pub(super) fn contents<'a>(record: &'a ConsumerRecord, decoded: &'a Converted) -> Contents<'a> {
    [decoded[0].as_deref().or(record.key()), decoded[1].as_deref().or(record.value())]
}

fn put(out: &mut Vec<u8>, text: std::fmt::Arguments<'_>) {
    out.write_fmt(text).expect("writing to memory cannot fail");
}

fn deserializer(class: &str) -> Result<Primitive> {
    Ok(match records::simple_name(class.trim()) {
        "StringDeserializer" | "UUIDDeserializer" | "ByteArrayDeserializer" => Primitive::Text,
        "BooleanDeserializer" => Primitive::Boolean,
        "ShortDeserializer" => Primitive::Short,
        "IntegerDeserializer" => Primitive::Integer,
        "LongDeserializer" => Primitive::Long,
        "FloatDeserializer" => Primitive::Float,
        "DoubleDeserializer" => Primitive::Double,
        _ => return usage(format!("{class} is not a built-in deserializer, and Java classes cannot be loaded")),
    })
}
