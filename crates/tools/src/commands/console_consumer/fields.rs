//! `milena consume --fields`: some fields of each record, on one line.

use chrono::{DateTime, SecondsFormat};
use milena_admin::records::document;
use milena_client::ConsumerRecord;
use milena_fields::{Column, Contents, plain_text};
use serde_json::Value;

use crate::arguments::join;

const METADATA: [&str; 5] = ["topic", "partition", "offset", "timestamp", "time"];

#[derive(Debug, Clone)]
pub(crate) struct Fields(Vec<Column>);

impl Fields {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        Column::parse_list(text, &METADATA).map(Self).map_err(|problem| format!("{problem}; the other fields are {}", METADATA.join(", ")))
    }

    /// Tabs separate the fields. A string with a control character stays quoted, so that it cannot add a column or a line.
    pub(super) fn row(&self, record: &ConsumerRecord, contents: Contents<'_>) -> String {
        let cell = |json: String| Some(plain_text(json.clone())).filter(|text| !text.contains(char::is_control)).unwrap_or(json);
        join(self.0.iter().map(|column| json(column, record, contents).map(cell).unwrap_or_default()), "\t")
    }

    /// A field that the record lacks is null. A whole key or value has the form that `produce --input json` reads back exactly.
    pub(super) fn object(&self, record: &ConsumerRecord, contents: Contents<'_>) -> String {
        let member = |column: &Column| {
            let field = match (column.name(), contents) {
                // What was decoded is UTF-8, so other bytes are the record's own.
                (name @ "key", [bytes, _]) | (name @ "value", [_, bytes]) => {
                    bytes.map(|bytes| str::from_utf8(bytes).map_or_else(|_| document(record)[name].take(), Value::from).to_string())
                }
                _ => json(column, record, contents),
            };
            format!("{}:{}", Value::from(column.name()), field.as_deref().unwrap_or("null"))
        };
        format!("{{{}}}", join(self.0.iter().map(member), ","))
    }
}

fn json(column: &Column, record: &ConsumerRecord, contents: Contents<'_>) -> Option<String> {
    let value: Value = match column.name() {
        "topic" => record.topic().into(),
        "partition" => record.partition().into(),
        "offset" => record.offset().into(),
        "timestamp" => record.timestamp().into(),
        "time" if record.timestamp() < 0 => return None,
        "time" => DateTime::from_timestamp_millis(record.timestamp())?.to_rfc3339_opts(SecondsFormat::Millis, true).into(),
        _ => return column.json_with_headers(contents, &Vec::from_iter(record.headers())),
    };
    Some(value.to_string())
}
