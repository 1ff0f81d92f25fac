//! A captured table, and the schemas of its records.

use std::fmt;
use std::sync::{Arc, LazyLock};

use milena_connect_api::{Data, Error, Result, Schema, Struct, Type, Value};
use serde::{Deserialize, Serialize};

use super::Position;
use super::mapping::{Mapping, SortOrder};
use super::settings::Settings;

const MAX_TOPIC_BYTES: usize = 249;
pub(super) const SOURCE_FIELD: usize = 2;
pub(super) const SNAPSHOT_FIELD: usize = 4;

static TRANSACTION: LazyLock<Schema> = LazyLock::new(|| {
    let fields = [("id", Type::String), ("total_order", Type::Int64), ("data_collection_order", Type::Int64)];
    Schema::structure(fields.map(|(name, kind)| (name, Schema::new(kind)))).with_name("event.block").with_version(1).optional()
});

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct TableName {
    /// A schema of PostgreSQL or a database of MySQL.
    pub(crate) namespace: String,
    pub(crate) table: String,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) mapping: Mapping,
    pub(crate) in_key: bool,
    pub(crate) in_value: bool,
}

/// One value for each column of a table. Those that are in neither key nor value are null.
pub(crate) type Row = Vec<Value>;

#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) name: TableName,
    pub(crate) columns: Vec<Column>,
    pub(super) topic: Arc<str>,
    key: Option<Schema>,
    row: Schema,
    envelope: Schema,
}

impl TableName {
    pub(crate) fn new(namespace: impl Into<String>, table: impl Into<String>) -> Self {
        Self { namespace: namespace.into(), table: table.into() }
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.namespace, self.table)
    }
}

impl Column {
    pub(crate) fn is_used(&self) -> bool {
        self.in_key || self.in_value
    }
}

impl Table {
    /// All fields of a row are optional: PostgreSQL's log does not say which columns were nullable when it was written.
    pub(crate) fn new<P: Position>(settings: &Settings, name: TableName, columns: Vec<Column>) -> Result<Self> {
        let topic: String = format!("{}.{name}", settings.prefix).chars().map(|it| if is_topic_character(it) { it } else { '_' }).collect();
        if topic.len() > MAX_TOPIC_BYTES {
            return Err(Error::config(format_args!("the topic name for {name} exceeds {MAX_TOPIC_BYTES} bytes; shorten topic.prefix")));
        }
        let key = Schema::structure(columns.iter().filter(|column| column.in_key).map(|column| (&column.name, column.mapping.schema())));
        let fields = columns.iter().filter(|column| column.in_value).map(|column| (&column.name, column.mapping.schema().optional()));
        let row = Schema::structure(fields).with_name(format!("{topic}.Value")).optional();
        let time = Schema::new(Type::Int64).optional();
        let envelope = Schema::structure([
            ("before", row.clone()),
            ("after", row.clone()),
            ("source", source_schema::<P>()),
            ("transaction", TRANSACTION.clone()),
            ("op", Schema::new(Type::String)),
            ("ts_ms", time.clone()),
            ("ts_us", time.clone()),
            ("ts_ns", time),
        ]);
        Ok(Self {
            name,
            key: (!key.fields().is_empty()).then(|| key.with_name(format!("{topic}.Key"))),
            columns,
            row,
            envelope: envelope.with_name(format!("{topic}.Envelope")).with_version(2),
            topic: topic.into(),
        })
    }

    /// The key columns with their sort orders; empty if a snapshot cannot resume within this table.
    pub(crate) fn sort_key(&self) -> Vec<(&Column, SortOrder)> {
        let key = self.columns.iter().filter(|column| column.in_key);
        key.map(|column| Some((column, column.mapping.sort_order()?))).collect::<Option<_>>().unwrap_or_default()
    }

    /// Names the column in an error about its value.
    pub(crate) fn blame(&self, column: &Column, error: Error) -> Error {
        error.context(format_args!("column {} of {}", column.name, self.name))
    }

    pub(crate) fn key_values<'a>(&'a self, row: &'a [Value]) -> impl Iterator<Item = &'a Value> {
        self.columns.iter().zip(row).filter(|(column, _)| column.in_key).map(|(_, value)| value)
    }

    /// Null for a table without a key.
    pub(super) fn key(&self, row: &[Value]) -> Result<Data> {
        let Some(schema) = &self.key else { return Ok(Data::default()) };
        let key = Struct::new(schema.clone(), self.key_values(row).cloned().collect());
        key.map(Data::from).map_err(|error| error.context(format_args!("key of {}", self.name)))
    }

    pub(super) fn source_schema(&self) -> &Schema {
        &self.envelope.fields()[SOURCE_FIELD].schema
    }

    pub(super) fn envelope(&self, operation: &str, [before, after]: [Option<Row>; 2], source: Struct) -> Result<Data> {
        let image = |row: Option<Row>| -> Result<Value> {
            let Some(row) = row else { return Ok(Value::Null) };
            let values = self.columns.iter().zip(row).filter(|(column, _)| column.in_value).map(|(_, value)| value);
            Struct::new(self.row.clone(), values.collect()).map(Value::Struct)
        };
        let [millis, micros, nanos] = timestamps(chrono::Utc::now().timestamp_micros());
        let values = vec![image(before)?, image(after)?, source.into(), Value::Null, operation.into(), millis, micros, nanos];
        Struct::new(self.envelope.clone(), values).map(Data::from)
    }
}

pub(super) fn is_topic_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || "._-".contains(character)
}

pub(super) fn source_schema<P: Position>() -> Schema {
    let (text, time) = (Schema::new(Type::String), Schema::new(Type::Int64));
    let snapshot = Mapping::Labels(super::mapping::names::ENUM, ["true", "last", "false"].map(String::from).into()).schema();
    let shared = [
        ("version", text.clone()),
        ("connector", text.clone()),
        ("name", text.clone()),
        ("ts_ms", time.clone()),
        ("snapshot", snapshot.optional()),
        ("db", text),
        ("ts_us", time.clone().optional()),
        ("ts_ns", time.optional()),
    ];
    let own = P::SOURCE_FIELDS.iter().map(|(name, kind)| (*name, Schema::new(kind.clone()).optional()));
    Schema::structure(shared.into_iter().chain(own)).with_name(format!("io.debezium.connector.{}.Source", P::CONNECTOR))
}

/// The values of `ts_ms`, `ts_us` and `ts_ns`.
pub(super) fn timestamps(micros: i64) -> [Value; 3] {
    [micros.div_euclid(1000), micros, micros.saturating_mul(1000)].map(Value::Int64)
}
