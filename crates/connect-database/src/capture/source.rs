//! The `source` block of a record, which says where and when a change happened.

use milena_connect_api::{Record, Result, Schema, Struct, Type, Value};

use super::Position;
use super::mapping::{Mapping, names};
use super::settings::Settings;

/// The index of the block in an envelope, and of `snapshot` and `sequence` in the block.
const SOURCE_FIELD: usize = 2;
const SNAPSHOT_FIELD: usize = 4;
const MARKS: [&str; 7] = ["true", "first", "first_in_data_collection", "last_in_data_collection", "last", "false", "incremental"];

/// The varying part of the block.
#[derive(Debug, Clone)]
pub(crate) struct Origin {
    pub(crate) database: String,
    pub(crate) micros: i64,
    /// The values of `Position::SOURCE_FIELDS`. Those missing at the end are null.
    pub(crate) details: Vec<Value>,
}

pub(super) struct SourceBlock {
    pub(super) schema: Schema,
    connector: &'static str,
    name: String,
    /// Whether the first of the details is `sequence`, which is among the shared fields.
    has_sequence: bool,
}

impl SourceBlock {
    pub(super) fn new<P: Position>(settings: &Settings) -> Self {
        let (text, time) = (Schema::new(Type::String), Schema::new(Type::Int64));
        let snapshot = Mapping::Labels(names::ENUM, MARKS.iter().map(|mark| (*mark).to_owned()).collect()).schema().optional();
        let mut fields = vec![
            ("version", text.clone()),
            ("connector", text.clone()),
            ("name", text.clone()),
            ("ts_ms", time.clone()),
            ("snapshot", snapshot.with_default("false".into())),
            ("db", text.clone()),
            ("sequence", text.optional()),
            ("ts_us", time.clone().optional()),
            ("ts_ns", time.optional()),
        ];
        let has_sequence = P::SOURCE_FIELDS.first().is_some_and(|(name, _)| *name == "sequence");
        let own = &P::SOURCE_FIELDS[usize::from(has_sequence)..];
        let is_optional = |name| !P::REQUIRED_SOURCE_FIELDS.contains(name);
        fields.extend(own.iter().map(|(name, kind)| (*name, Schema::new(kind.clone()).optional_if(is_optional(name)))));
        let connector = P::connector(&settings.config);
        Self {
            schema: named(Schema::structure(fields), &format!("io.debezium.connector.{connector}.Source")),
            connector,
            name: settings.prefix.clone(),
            has_sequence,
        }
    }

    pub(super) fn connector(&self) -> &'static str {
        self.connector
    }

    pub(super) fn build(&self, snapshot: &str, origin: Origin) -> Result<Struct> {
        let ([millis, micros, nanos], mut details) = (timestamps(origin.micros), origin.details.into_iter());
        let mut values = Vec::with_capacity(self.schema.fields().len());
        let (version, name) = (env!("CARGO_PKG_VERSION").into(), self.name.as_str().into());
        values.extend([version, self.connector.into(), name, millis, snapshot.into(), origin.database.into()]);
        values.push(if self.has_sequence { details.next().unwrap_or_default() } else { Value::Null });
        values.extend([micros, nanos].into_iter().chain(details));
        values.resize(self.schema.fields().len(), Value::Null);
        Struct::new(self.schema.clone(), values)
    }
}

/// Names one of Debezium's own schemas. These have a version.
pub(crate) fn named(schema: Schema, name: &str) -> Schema {
    schema.with_name(name).with_version(1)
}

/// Sets `source.snapshot` of a change event to `mark`, if it is one of `replaced`.
pub(super) fn remark(record: &mut Record, replaced: &[&str], mark: &str) -> Result<()> {
    let Value::Struct(envelope) = &record.value.value else { return Ok(()) };
    let Some(Value::Struct(source)) = envelope.values().get(SOURCE_FIELD) else { return Ok(()) };
    if matches!(source.values().get(SNAPSHOT_FIELD), Some(Value::String(old)) if replaced.contains(&old.as_str())) {
        let ((schema, mut values), (source_schema, mut source)) = (envelope.clone().into_parts(), source.clone().into_parts());
        source[SNAPSHOT_FIELD] = mark.into();
        values[SOURCE_FIELD] = Struct::new(source_schema, source)?.into();
        record.value = Struct::new(schema, values)?.into();
    }
    Ok(())
}

/// The values of `ts_ms`, `ts_us` and `ts_ns`.
pub(super) fn timestamps(micros: i64) -> [Value; 3] {
    [micros.div_euclid(1000), micros, micros.saturating_mul(1000)].map(Value::Int64)
}
