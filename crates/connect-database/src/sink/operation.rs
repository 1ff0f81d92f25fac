//! Decides what a record does to which table.

use std::sync::Arc;

use milena_connect_api::support::{Loss, TableDefinition, is_partial_row, unlogged_fields};
use milena_connect_api::{Data, Error, Record, Result, Schema, SinkRecord, Struct, Type, Value};
use milena_support::CollectByInsert;

use super::ledger::{Layout, Receipt};
use super::naming::Target;
use super::options::{Choice, KeyMode, Settings, Vendor};
use super::parameter::{Parameter, has_shape_attributes, is_spatial};
use super::remedies;
use super::sql::Dialect;
use super::url::Url;
use crate::capture::mapping::names;

const NEEDS_SCHEMAS: &str = "with JsonConverter, keep schemas.enable=true";
const SHADOWED: Loss = Loss {
    change: "the key has another value under this name, so the field would be dropped",
    remedy: "rename one of them with the transform ReplaceField",
};

pub(super) struct Rules {
    dialect: Dialect,
    /// PostgreSQL's database.
    catalog: Option<String>,
    pub(super) settings: Settings,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Insert,
    Upsert,
    Update,
    /// An upsert that lacks the values of some columns. It starts as an update, which their `NOT NULL` constraints cannot fail.
    Patch,
    Delete,
    /// Deletes one row that has all these values, from a table without a key.
    Remove,
    Truncate,
}

/// What becomes of an implied operation in a table that lacks the record's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Implied {
    /// It is inserted.
    NewRow,
    /// It is refused.
    Change,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Operation {
    pub(super) target: Target,
    pub(super) action: Action,
    /// The key comes last, which is the order of the parameters in an update.
    pub(super) cells: Vec<Cell>,
    /// The schema of the row as the record has it, with its logical types and defaults.
    pub(super) row: Option<Schema>,
    /// The fields whose values the record lacks, and which therefore have no cell.
    pub(super) unavailable: Vec<String>,
    /// Whether a new row may lack those fields.
    pub(super) may_be_incomplete: bool,
    /// That of its record, for `inexact.fields`.
    pub(super) topic: Arc<str>,
    /// Set if no option has asked for its action.
    pub(super) implied: Option<Implied>,
    /// Whether MySQL's upsert could match a row with another key.
    pub(super) may_collide: bool,
    /// Whether row security can hide its row.
    pub(super) is_filtered: bool,
    /// The columns outside the key that an update may not set.
    pub(super) identities: Vec<String>,
    /// Whether its table follows capture's definitions.
    pub(super) is_defined: bool,
    /// Whether it adds a row that such a table lacks, unless its record is repeated.
    pub(super) is_new: bool,
    /// Whether any refusal of its table stops only its partition.
    pub(super) stops_alone: bool,
    pub(super) receipt: Option<Receipt>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Cell {
    pub(super) column: String,
    pub(super) schema: Schema,
    pub(super) value: Parameter,
    pub(super) in_key: bool,
    /// Whether `inexact.fields` lists it.
    pub(super) may_change: bool,
    /// The field is a shape whose SRID or extensions `value` lacks.
    pub(super) is_bare_shape: bool,
    /// The field is a `TIMESTAMP` of MySQL. Another database's instants can be outside the range of that type.
    pub(super) is_mysql_timestamp: bool,
}

/// A change event whose table is known.
pub(super) struct Event {
    pub(super) target: Target,
    pub(super) action: Action,
}

/// What a record's value asks for.
struct Request<'a> {
    action: Action,
    row: Option<&'a Struct>,
    source: Option<&'a Struct>,
    implied: Option<Implied>,
}

impl Rules {
    pub(super) fn new(url: &Url, settings: Settings) -> Self {
        Self { dialect: url.dialect, catalog: url.endpoint.database.clone().filter(|_| url.dialect == Dialect::Postgres), settings }
    }

    /// `None` for a record that the options leave out, a heartbeat or DDL.
    pub(super) fn operation(&self, consumed: &SinkRecord) -> Result<Option<Operation>> {
        let record = &consumed.record;
        let Some(Request { action, row, source, implied }) = self.request(record)? else { return Ok(None) };
        let target = match self.settings.format.target(&record.topic, source, self.catalog.as_deref())? {
            Some(target) => target,
            // A tombstone does not name its source table, so `Tombstones` looks for it.
            None if row.is_none() => return Ok(None),
            None => return Err(Error::data("the table name format needs a change event with that source field")),
        };
        self.build(consumed, target, action, row, implied)
    }

    /// A change of a table without a key removes its old row and inserts its new one. Any other record has at most one operation.
    pub(super) fn operations(&self, consumed: &SinkRecord) -> Result<Vec<Operation>> {
        let record = &consumed.record;
        let event = self.is_keyless(record).then(|| self.event(record)).flatten().filter(|event| event.action != Action::Truncate);
        let (Some(Event { target, .. }), Value::Struct(envelope)) = (event, &record.value.value) else {
            return Ok(Vec::from_iter(self.operation(consumed)?));
        };
        let before = member(envelope, "before");
        if before.is_none() && matches!(envelope.get("op"), Some(Value::String(op)) if op == "u" || op == "d") {
            return Err(Error::data("the change has neither a key nor its old row; set REPLICA IDENTITY FULL for the source's table"));
        }
        let mut operations = Vec::new();
        for (action, row) in [(Action::Remove, before), (Action::Insert, member(envelope, "after"))] {
            if row.is_some() {
                operations.extend(self.build(consumed, target.clone(), action, row, None)?);
            }
        }
        if let Some(last) = operations.last_mut().filter(|last| last.is_defined) {
            last.receipt = Some(Receipt { table: target.unquoted(), offset: consumed.offset });
        }
        Ok(operations)
    }

    fn is_keyless(&self, record: &Record) -> bool {
        let Settings { is_faithful, key_mode, .. } = self.settings;
        is_faithful && key_mode == KeyMode::RecordKey && record.key.value == Value::Null && is_change_event(record)
    }

    /// `None` unless the options let the sink follow it.
    pub(super) fn definition<'a>(&self, record: &'a Record) -> Option<TableDefinition<'a>> {
        let Settings { is_faithful, truncates, creates_tables, key_mode, .. } = self.settings;
        let follows = is_faithful && truncates == Choice::Yes && creates_tables && key_mode == KeyMode::RecordKey;
        TableDefinition::of(record.value.schema.as_ref().filter(|_| follows)?)
    }

    /// A row of nulls for the definition of `record`.
    pub(super) fn columns(&self, record: &Record) -> Result<Operation> {
        let (definition, event) = self.definition(record).zip(self.event(record)).ok_or_else(|| Error::data("it defines no table"))?;
        let key = definition.key()?;
        let mut fields = Vec::from_iter(definition.row.fields());
        fields.retain(|field| key.contains(&field.name) || self.includes(&record.topic, &field.name));
        fields.sort_by_key(|field| key.iter().position(|name| *name == field.name));
        let cells = fields.iter().map(|field| self.cell(&field.name, &field.schema, &Value::Null, key.contains(&field.name)));
        let mut cells = cells.collect::<Result<Vec<_>>>()?;
        mark_mysql_timestamps(record, &mut cells);
        Ok(Operation::new(event.target, Action::Insert, cells))
    }

    /// The layout for the definition of `record`, which has these `columns`.
    pub(super) fn layout(&self, record: &Record, columns: &Operation) -> Layout {
        let fields = self.definition(record).map(|definition| definition.row.fields()).unwrap_or_default();
        let omitted = fields.iter().filter(|field| columns.cells.iter().all(|cell| cell.column != field.name));
        Layout {
            omitted: omitted.map(|field| (field.name.clone(), record.topic.to_string())).collect_by_insert(),
            ..Layout::of(self.dialect, &columns.cells)
        }
    }

    /// Removes the excluded columns from `layout`. A replacement then keeps them, like the columns that the user has added.
    pub(super) fn without_excluded(&self, record: &Record, mut layout: Layout) -> Result<Layout> {
        let excluded = self.definition(record).map(|definition| definition.excluded(record)).transpose()?.unwrap_or_default();
        layout.values.retain(|name, _| self.includes(&record.topic, name) && !excluded.contains(name));
        Ok(layout)
    }

    /// The operation of a tombstone whose table the caller has found.
    pub(super) fn deletion(&self, tombstone: &SinkRecord, target: Target) -> Result<Option<Operation>> {
        let Some(request) = self.request(&tombstone.record)? else { return Ok(None) };
        self.build(tombstone, target, Action::Delete, None, request.implied)
    }

    /// `None` for any other record, including those for which [`operation`](Self::operation) returns an error.
    pub(super) fn event(&self, record: &Record) -> Option<Event> {
        let request = self.request(record).ok()??;
        let target = self.settings.format.target(&record.topic, request.source, self.catalog.as_deref()).ok()??;
        Some(Event { target, action: request.action })
    }

    fn build(
        &self,
        consumed: &SinkRecord,
        target: Target,
        action: Action,
        row: Option<&Struct>,
        implied: Option<Implied>,
    ) -> Result<Option<Operation>> {
        let record = &consumed.record;
        let key_mode = self.key_mode(record, implied);
        let key = if action == Action::Truncate || self.is_keyless(record) { Vec::new() } else { self.key(consumed, key_mode, row)? };
        let action = match implied {
            Some(Implied::NewRow) if key.is_empty() => Action::Insert,
            Some(Implied::Change) if key.is_empty() && action != Action::Truncate => {
                return Err(remedies::keyless_change("the record has no key"));
            }
            _ => action,
        };
        row.into_iter().filter(|_| key_mode != KeyMode::RecordValue).try_for_each(|row| self.check_shadowed(&record.topic, &key, row))?;
        let fields = row.into_iter().flat_map(|row| row.schema().fields().iter().zip(row.values()));
        let fields =
            fields.filter(|(field, _)| key.iter().all(|cell| cell.column != field.name) && self.includes(&record.topic, &field.name));
        let is_partial = is_partial_row(record) && !is_change_event(record) && action != Action::Insert;
        let is_unavailable = |value: &Value| self.settings.placeholder.matches(value) || is_partial && *value == Value::Null;
        let (unchanged, fields): (Vec<_>, Vec<_>) = fields.partition(|(_, value)| is_unavailable(value));
        let cells = fields.into_iter().map(|(field, value)| self.cell(&field.name, &field.schema, value, false));
        let mut cells = cells.collect::<Result<Vec<_>>>()?;
        let action = match action {
            // Such an update has nothing to set.
            Action::Update if cells.is_empty() => return Ok(None),
            Action::Upsert if !unchanged.is_empty() => Action::Patch,
            action => action,
        };
        cells.extend(key);
        if cells.is_empty() && action != Action::Truncate {
            return Err(Error::data("the record has no field to write"));
        }
        for cell in &mut cells {
            cell.may_change = Loss::is_accepted(&record.topic, &cell.column);
        }
        mark_mysql_timestamps(record, &mut cells);
        let is_defined = self.definition(record).is_some();
        Ok(Some(Operation {
            row: row.map(|row| row.schema().clone()),
            unavailable: unchanged.into_iter().map(|(field, _)| field.name.clone()).collect(),
            may_be_incomplete: is_partial,
            topic: record.topic.clone(),
            implied: implied.filter(|_| action != Action::Insert),
            is_defined,
            is_new: is_defined && matches!(action, Action::Insert | Action::Upsert) && adds_row(record),
            ..Operation::new(target, action, cells)
        }))
    }

    fn check_shadowed(&self, topic: &str, key: &[Cell], row: &Struct) -> Result<()> {
        for cell in key {
            let Some((name, Some(schema), value)) = members(row).find(|(name, ..)| *name == cell.column) else { continue };
            let differs = |own: Cell| own.value != cell.value && own.value.text() != cell.value.text();
            if *value != Value::Null && self.cell(name, schema, value, true).is_ok_and(differs) {
                SHADOWED.check_in(topic, name).map_err(|error| error.context(format_args!("field {name}")))?;
            }
        }
        Ok(())
    }

    /// Takes a plain struct or, for Debezium's sink, a change event.
    fn request<'a>(&self, record: &'a Record) -> Result<Option<Request<'a>>> {
        let Settings { vendor, write, implies_upserts, deletes, truncates, key_mode, .. } = self.settings;
        let removal = |action, choice, source| {
            let implied = (choice == Choice::Implied).then_some(Implied::Change);
            (choice != Choice::No).then_some(Request { action, row: None, source, implied })
        };
        Ok(match (&record.value.value, vendor) {
            (Value::Null, Vendor::Confluent) if deletes == Choice::No => {
                return Err(Error::data(
                    "the record is a tombstone; set delete.enabled=true, or drop tombstones with the transform Filter",
                ));
            }
            (Value::Null, _) => {
                let is_captured = record.key.schema.as_ref().and_then(Schema::name).is_some_and(|name| name.ends_with(".Key"));
                let is_keyed = key_mode == KeyMode::RecordKey && write != Action::Insert;
                let names_row = record.key.value != Value::Null && (is_captured || is_keyed);
                removal(Action::Delete, deletes, None).filter(|_| deletes == Choice::Yes || names_row)
            }
            (Value::Struct(event), Vendor::Debezium) if name(event).ends_with(".Envelope") => {
                let (source, row) = (member(event, "source"), member(event, "after"));
                match if let Some(Value::String(op)) = event.get("op") { op.as_str() } else { "" } {
                    "d" => removal(Action::Delete, deletes, source),
                    "t" => removal(Action::Truncate, truncates, source),
                    _ if row.is_none() => return Err(Error::data("the change event has no `after`")),
                    "u" if implies_upserts => Some(Request { action: Action::Upsert, row, source, implied: Some(Implied::Change) }),
                    _ if implies_upserts => Some(Request { action: Action::Upsert, row, source, implied: Some(Implied::NewRow) }),
                    _ => Some(Request { action: write, row, source, implied: None }),
                }
            }
            (Value::Struct(value), Vendor::Debezium) if name(value).starts_with("io.debezium.connector.") => None,
            (Value::Struct(row), _) => Some(Request { action: write, row: Some(row), source: None, implied: None }),
            (other, _) => {
                return Err(Error::data(format_args!("expected a struct with a schema, found {}; {NEEDS_SCHEMAS}", other.type_name())));
            }
        })
    }

    fn key_mode(&self, record: &Record, implied: Option<Implied>) -> KeyMode {
        let has_implied_key = implied.is_some() && self.settings.implies_key && matches!(record.key.value, Value::Struct(_));
        if has_implied_key { KeyMode::RecordKey } else { self.settings.key_mode }
    }

    fn key(&self, consumed: &SinkRecord, mode: KeyMode, row: Option<&Struct>) -> Result<Vec<Cell>> {
        let (names, record) = (&self.settings.key_fields, &consumed.record);
        let (mode_option, fields_option) = self.settings.vendor.key_options();
        let coordinates;
        let candidates: Vec<(&str, Option<&Schema>, &Value)> = match (mode, &record.key.value, &names[..]) {
            (KeyMode::None, ..) => return Ok(Vec::new()),
            (KeyMode::Kafka, ..) => {
                coordinates = [
                    Data::new(Schema::new(Type::String), &*record.topic),
                    Data::new(Schema::new(Type::Int32), consumed.origin.partition()),
                    Data::new(Schema::new(Type::Int64), consumed.offset),
                ];
                names.iter().zip(&coordinates).map(|(name, data)| (name.as_str(), data.schema.as_ref(), &data.value)).collect()
            }
            (KeyMode::RecordHeader, ..) => record.headers.iter().map(|it| (&*it.name, it.value.schema.as_ref(), &it.value.value)).collect(),
            (KeyMode::RecordValue, ..) if row.is_none() => removed_fields(record, names)?,
            (KeyMode::RecordValue, ..) => row.into_iter().flat_map(members).collect(),
            (KeyMode::RecordKey, Value::Struct(key), _) => members(key).collect(),
            (KeyMode::RecordKey, Value::Null, _) if is_change_event(record) => {
                let remedy = "set faithful.copy=true to match whole rows, or leave the topic out";
                return Err(Error::data(format_args!("the record has no key, which {mode_option}=record_key needs; {remedy}")).recurring());
            }
            (KeyMode::RecordKey, Value::Null, _) => {
                return Err(Error::data(format_args!("the record has no key, which {mode_option}=record_key needs")));
            }
            (KeyMode::RecordKey, value, [name]) => vec![(name.as_str(), record.key.schema.as_ref(), value)],
            (KeyMode::RecordKey, ..) => {
                return Err(Error::data(format_args!("expected a struct key, or one name in {fields_option}; {NEEDS_SCHEMAS}")));
            }
        };
        let cell = |(name, schema, value): (&str, Option<&Schema>, &Value)| {
            self.cell(name, schema.ok_or_else(|| Error::data(format_args!("the key {name} has no schema; {NEEDS_SCHEMAS}")))?, value, true)
        };
        let chosen = candidates.into_iter().filter(|(name, ..)| names.is_empty() || names.iter().any(|it| it == name));
        let cells = chosen.map(cell).collect::<Result<Vec<_>>>()?;
        if cells.len() < names.len().max(1) || cells.iter().any(|cell| cell.value == Parameter::Null) {
            return Err(Error::data("a field of the primary key is missing or null"));
        }
        Ok(cells)
    }

    fn cell(&self, name: &str, schema: &Schema, value: &Value, in_key: bool) -> Result<Cell> {
        let about = |error: Error| error.context(format_args!("field {name}"));
        let value = schema.default_value().filter(|_| self.settings.nulls_to_defaults && *value == Value::Null).unwrap_or(value);
        let schema = match self.settings.vendor {
            Vendor::Debezium => schema.clone(),
            Vendor::Confluent => physical(schema).map_err(about)?,
        };
        let is_bare_shape = self.dialect == Dialect::Postgres && has_shape_attributes(&schema, value);
        let value = Parameter::new(self.dialect, &schema, value).map_err(about)?;
        Ok(Cell { column: name.to_owned(), schema, value, in_key, may_change: false, is_bare_shape, is_mysql_timestamp: false })
    }

    pub(super) fn includes(&self, topic: &str, field: &str) -> bool {
        self.settings.includes(topic, field)
    }
}

impl Operation {
    pub(super) fn new(target: Target, action: Action, cells: Vec<Cell>) -> Self {
        Self {
            target,
            action,
            cells,
            row: None,
            unavailable: Vec::new(),
            may_be_incomplete: false,
            topic: Arc::default(),
            implied: None,
            may_collide: false,
            is_filtered: false,
            identities: Vec::new(),
            is_defined: false,
            is_new: false,
            stops_alone: false,
            receipt: None,
        }
    }

    pub(super) fn key(&self) -> impl Iterator<Item = &Cell> {
        self.cells.iter().filter(|cell| cell.in_key)
    }

    /// Whether both have the same statement.
    pub(super) fn has_shape_of(&self, other: &Self) -> bool {
        let is_same = |(ours, theirs): (&Cell, &Cell)| {
            ours.column == theirs.column && ours.in_key == theirs.in_key && ours.is_binary() == theirs.is_binary()
        };
        (&self.target, self.action, self.cells.len()) == (&other.target, other.action, other.cells.len())
            && self.cells.iter().zip(&other.cells).all(is_same)
    }
}

impl Cell {
    /// Whether its values, unless null, are `Parameter::Bytes` for MySQL.
    pub(super) fn is_binary(&self) -> bool {
        *self.schema.kind() == Type::Bytes && self.schema.name() != Some(Schema::DECIMAL) || is_spatial(&self.schema)
    }
}

/// The schema as Confluent's sink sees it, which knows only Kafka's logical types.
fn physical(schema: &Schema) -> Result<Schema> {
    match (schema.kind(), schema.name()) {
        (Type::Struct(_) | Type::Map(..), _) => Err(Error::data(format_args!(
            "a {} has no column type; use the transform ExtractNewRecordState for change events, or Flatten, or for a \
             numeric without a scale decimal.handling.mode=string in capture",
            schema.kind().name()
        ))),
        (Type::Array(item), _) => Ok(Schema::new(Type::Array(physical(item)?))),
        (_, None | Some(Schema::DECIMAL | Schema::DATE | Schema::TIME | Schema::TIMESTAMP)) => Ok(schema.clone()),
        (kind, Some(_)) => Ok(Schema::new(kind.clone())),
    }
}

/// Whether it is a change event of MySQL or MariaDB.
pub(super) fn is_from_mysql(record: &Record) -> bool {
    let Value::Struct(event) = &record.value.value else { return false };
    matches!(member(event, "source").map(name), Some("io.debezium.connector.mysql.Source" | "io.debezium.connector.mariadb.Source"))
}

fn mark_mysql_timestamps(record: &Record, cells: &mut [Cell]) {
    if is_from_mysql(record) {
        for cell in cells {
            cell.is_mysql_timestamp = cell.schema.name() == Some(names::ZONED_TIMESTAMP);
        }
    }
}

pub(super) fn is_change_event(record: &Record) -> bool {
    matches!(&record.value.value, Value::Struct(event) if name(event).ends_with(".Envelope"))
}

/// Whether it is the event of an insert or a snapshot.
fn adds_row(record: &Record) -> bool {
    matches!(&record.value.value, Value::Struct(event) if matches!(event.get("op"), Some(Value::String(op)) if op == "c" || op == "r"))
}

/// Where a delete or a tombstone has the fields `names`: in its key, or in the logged part of its old row.
fn removed_fields<'a>(record: &'a Record, names: &[String]) -> Result<Vec<(&'a str, Option<&'a Schema>, &'a Value)>> {
    let unlogged = unlogged_fields(record)?;
    let key = if let Value::Struct(key) = &record.key.value { Some(key) } else { None };
    let before = if let Value::Struct(event) = &record.value.value { member(event, "before") } else { None };
    let has_names = |row: &&Struct| !names.is_empty() && names.iter().all(|name| row.get(name).is_some());
    let row = key.filter(has_names).or(before.filter(has_names).filter(|_| !names.iter().any(|name| unlogged.contains(name))));
    let missing =
        || Error::data("the delete lacks the fields of primary.key.fields; set primary.key.mode=record_key, or delete.enabled=false");
    Ok(members(row.ok_or_else(|| missing().recurring())?).collect())
}

fn name(value: &Struct) -> &str {
    value.schema().name().unwrap_or_default()
}

fn members(value: &Struct) -> impl Iterator<Item = (&str, Option<&Schema>, &Value)> {
    value.schema().fields().iter().zip(value.values()).map(|(field, value)| (field.name.as_str(), Some(&field.schema), value))
}

fn member<'a>(envelope: &'a Struct, name: &str) -> Option<&'a Struct> {
    if let Value::Struct(member) = envelope.get(name)? { Some(member) } else { None }
}
