//! `EventRouter`: turns each row that is inserted into an outbox table into an event in the topic of its aggregate.

use milena_connect_api::support::{ForeignOption, Rewrite};
use milena_connect_api::{Config, Data, Error, Header, Key, Kind, Record, Result, Schema, Struct, Transform, Type, Value};

use super::expansion::Expansion;
use super::{ADJUSTMENTS, add_field, change_event, field, member};
use crate::capture::mapping::names;

const PLACEMENT: &str = "table.fields.additional.placement";

pub(crate) const OPTIONS: &[Key] = &[
    Key::with_default("table.field.event.id", Kind::String, "id", "The column that becomes the header id."),
    Key::with_default("table.field.event.key", Kind::String, "aggregateid", "The column that becomes the key."),
    Key::with_default("table.field.event.payload", Kind::String, "payload", "The column that becomes the value."),
    Key::optional("table.field.event.timestamp", Kind::String, "The column that becomes the record's timestamp."),
    Key::optional("table.field.event.schema.version", Kind::String, "The column that becomes the version of the envelope's schema."),
    Key::optional(PLACEMENT, Kind::List, "Further columns, each as column:header, column:envelope or column:partition, and :alias."),
    Key::with_default("table.field.additional.missing", Kind::Choice(&["error", "ignore"]), "error", "What a missing one of those causes."),
    Key::with_default("table.op.invalid.behavior", Kind::Choice(&["warn", "error", "fatal"]), "warn", "What an update causes."),
    Key::with_default("table.expand.json.payload", Kind::Boolean, "false", "Whether a JSON object in the payload becomes a struct."),
    Key::with_default("table.json.payload.null.behavior", Kind::Choice(&["ignore", "optional_bytes"]), "ignore", "Whether nulls stay."),
    Key::with_default(
        "table.json.payload.empty.array.behavior",
        Kind::Choice(&["ignore", "optional_string"]),
        "ignore",
        "Whether empty arrays stay.",
    ),
    Key::with_default("field.name.adjustment.mode", ADJUSTMENTS, "none", "How the payload's member names are made valid in Avro."),
    Key::with_default("route.by.field", Kind::String, "aggregatetype", "The column that selects the topic."),
    Key::with_default("route.topic.regex", Kind::Pattern, "(?<routedByValue>.*)", "A regular expression for that column's value."),
    Key::with_default("route.topic.replacement", Kind::String, "outbox.event.${routedByValue}", "The topic's name."),
    Key::with_default("route.tombstone.on.empty.payload", Kind::Boolean, "false", "Whether an empty payload yields a tombstone."),
];

const FOREIGN: &[ForeignOption] = &[
    ForeignOption::only("debezium.op.invalid.behavior", &["warn"], "use table.op.invalid.behavior"),
    ForeignOption::only("debezium.expand.json.payload", &["false"], "use table.expand.json.payload"),
    ForeignOption::only("table.field.event.payload.id", &["aggregateid"], "use table.field.event.key"),
    ForeignOption::harmless("table.field.event.type", "Debezium does not read it either"),
    ForeignOption::refused("tracing.*", "there is no tracing; pass the context on with table.fields.additional.placement"),
];

pub(crate) struct EventRouter {
    config: Config,
    topic: Rewrite,
    extras: Vec<Extra>,
    expansion: Option<Expansion>,
}

/// An entry of `table.fields.additional.placement`.
struct Extra {
    column: String,
    place: Place,
    alias: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Header,
    Envelope,
    Partition,
}

impl EventRouter {
    pub(crate) fn new(config: &Config) -> Result<Self> {
        if let Some(problem) = ForeignOption::problems(config, &[FOREIGN]).first() {
            return Err(Error::config(&problem.message));
        }
        let extra = |entry: &str| {
            let (column, place, alias) = match entry.split(':').map(str::trim).collect::<Vec<_>>()[..] {
                [column, place] => (column, place, column),
                [column, place, alias] => (column, place, alias),
                _ => return None,
            };
            let places = [("header", Place::Header), ("envelope", Place::Envelope), ("partition", Place::Partition)];
            let (_, place) = places.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(place))?;
            Some(Extra { column: column.to_owned(), place, alias: alias.to_owned() })
        };
        let extras = config.list(PLACEMENT).into_iter().map(extra).collect::<Option<_>>();
        Ok(Self {
            config: config.clone(),
            topic: Rewrite::new(config, ["route.topic.regex", "route.topic.replacement"])?,
            extras: extras
                .ok_or_else(|| config.invalid(PLACEMENT, "entries such as type:header:eventType, at:envelope or shard:partition"))?,
            expansion: config.flag("table.expand.json.payload").then(|| Expansion::new(config)),
        })
    }

    fn route(&self, event: &Struct, mut record: Record) -> Result<Record> {
        let row = member(event, "after").ok_or_else(|| Error::data("the change event has no `after`"))?;
        let mut payload = self.column(row, "table.field.event.payload")?;
        let is_empty = matches!(&payload.value, Value::String(text) if text.trim().is_empty()) || payload.value == Value::Null;
        let id = self.column(row, "table.field.event.id")?;
        if let (Some(expansion), Value::String(text), false) = (&self.expansion, &payload.value, is_empty) {
            match expansion.apply(self.config.string("table.field.event.payload")?, text) {
                Ok(expanded) => payload = expanded,
                Err(error) => tracing::warn!(id = ?id.value.to_string(), %error, "outbox_payload_not_expanded"),
            }
        }
        let Value::String(route) = self.column(row, "route.by.field")?.value else {
            return Err(Error::data("the column that route.by.field names must hold a string"));
        };
        record.headers.push(Header { name: "id".to_owned(), value: id });
        record.partition = None;
        let mut envelope = vec![("payload", payload.clone())];
        for Extra { column, place, alias } in &self.extras {
            match (read(row, column), place) {
                (None, _) if self.config.is("table.field.additional.missing", "ignore") => {}
                (None, _) => return Err(missing(column, PLACEMENT)),
                (Some(value), Place::Header) => record.headers.push(Header { name: alias.clone(), value }),
                (Some(value), Place::Envelope) => envelope.push((alias, value)),
                (Some(value), Place::Partition) => record.partition = int32(column, &value)?,
            }
        }
        record.value = match self.extras.iter().any(|extra| extra.place == Place::Envelope) {
            _ if is_empty && self.config.flag("route.tombstone.on.empty.payload") => Data::default(),
            true => self.envelope(row, &route, envelope)?.into(),
            false => payload,
        };
        record.key = match self.config.get("table.field.event.key") {
            Some(_) => self.column(row, "table.field.event.key")?,
            None => Data::default(),
        };
        record.timestamp = self.timestamp(event, row)?;
        record.topic = self.topic.apply(&route).unwrap_or(route).into();
        Ok(record)
    }

    fn envelope(&self, row: &Struct, route: &str, members: Vec<(&str, Data)>) -> Result<Struct> {
        let (mut fields, mut values) = (Vec::new(), Vec::new());
        for (name, Data { schema, value }) in members {
            add_field(&mut fields, name, schema.expect("columns and expanded payloads have schemas"))?;
            values.push(value);
        }
        let prefix = row.schema().name().and_then(|name| name.strip_suffix("Value")).unwrap_or_default();
        let mut schema = Schema::new(Type::Struct(fields)).with_name(format!("{prefix}{route}.Value"));
        let option = "table.field.event.schema.version";
        if let Some(name) = self.config.get(option) {
            schema = int32(name, &self.column(row, option)?)?.into_iter().fold(schema, Schema::with_version);
        }
        Struct::new(schema, values)
    }

    fn timestamp(&self, event: &Struct, row: &Struct) -> Result<Option<i64>> {
        let (option, processed) = ("table.field.event.timestamp", event.get("ts_ms"));
        let processed = if let Some(Value::Int64(millis)) = processed { Some(*millis) } else { None };
        let Some(name) = self.config.get(option) else { return Ok(processed) };
        let Data { schema, value } = self.column(row, option)?;
        let units_per_milli = match schema.as_ref().and_then(Schema::name) {
            Some(Schema::TIMESTAMP | names::TIMESTAMP) => 1,
            Some(names::MICRO_TIMESTAMP) => 1000,
            Some(names::NANO_TIMESTAMP) => 1_000_000,
            _ => return Err(Error::data(format_args!("{option} needs a timestamp without a time zone, which the column {name} is not"))),
        };
        Ok(if let Value::Int64(time) | Value::Timestamp(time) = value { Some(time / units_per_milli) } else { processed })
    }

    /// The column that `option` names.
    fn column(&self, row: &Struct, option: &str) -> Result<Data> {
        let name = self.config.string(option)?;
        read(row, name).ok_or_else(|| missing(name, option))
    }
}

impl Transform for EventRouter {
    /// Records that are not change events, such as heartbeats, pass unchanged. Deletes, truncations and tombstones are dropped.
    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let value = std::mem::take(&mut record.value);
        let Some(event) = change_event(&value)? else {
            record.value = value;
            return Ok((record.value.value != Value::Null).then_some(record));
        };
        match event.get("op") {
            Some(Value::String(op)) if op == "d" || op == "t" => {}
            Some(Value::String(op)) if op == "u" => match self.config.string("table.op.invalid.behavior")?.to_ascii_lowercase().as_str() {
                "warn" => tracing::warn!(topic = &*record.topic, "outbox_update_ignored"),
                "error" => tracing::error!(topic = &*record.topic, "outbox_update_ignored"),
                _ => return Err(Error::data("a row of the outbox was updated, and table.op.invalid.behavior is fatal")),
            },
            _ => return self.route(event, record).map(Some),
        }
        Ok(None)
    }
}

fn read(row: &Struct, column: &str) -> Option<Data> {
    let schema = field(row.schema(), column)?;
    Some(Data::new(schema.clone(), row.get(column)?.clone()))
}

fn int32(column: &str, data: &Data) -> Result<Option<i32>> {
    match data.value {
        Value::Null => Ok(None),
        Value::Int32(number) => Ok(Some(number)),
        _ => Err(Error::data(format_args!("the column {column} must hold an int32"))),
    }
}

fn missing(column: &str, option: &str) -> Error {
    Error::data(format_args!("the row has no column {column}, which {option} names; a predicate can limit the transform to the outbox"))
}
