//! Decides what a record does to which table.

use milena_connect_api::support::{Alteration, TableDefinition};
use milena_connect_api::{Data, Error, Record, Result, Schema, SinkRecord, Struct, Type, Value};

use super::ledger::{Layout, Receipt};
use super::naming::Target;
use super::options::{KeyMode, Settings, Vendor};
use super::parameter::{Parameter, has_shape_attributes, is_spatial};
use super::sql::Dialect;
use super::url::Url;

const NEEDS_SCHEMAS: &str = "with JsonConverter, keep schemas.enable=true";
const REPLACED: Alteration = Alteration::null_to_default("set replace.null.with.default=false for the sink");

const SHADOWED: Alteration = Alteration {
    change: "a field was dropped, because the key has another value under its name",
    remedy: "rename one of them with the transform ReplaceField",
};
const DELETE_IGNORED: Alteration =
    Alteration { change: "a delete event was ignored, so its row stays", remedy: "set delete.enabled=true, which needs a record key" };
const TRUNCATE_IGNORED: Alteration =
    Alteration { change: "a truncate event was ignored, so the rows stay", remedy: "set truncate.enabled=true" };
const UPDATE_INSERTED: Alteration =
    Alteration { change: "an update event was inserted as another row", remedy: "set insert.mode=upsert, which needs a key" };
const MAY_REPEAT: Alteration = Alteration {
    change: "a table without a key gets a change twice if a crash repeats it",
    remedy: "give the source's table a primary key, or set repair.enabled=true for capture",
};
pub(super) const BARE_SHAPE: Alteration = Alteration {
    change: "a shape was written without its SRID or extensions",
    remedy: "copy those fields to columns with the transform Flatten",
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

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Operation {
    pub(super) target: Target,
    pub(super) action: Action,
    /// The key comes last, which is the order of the parameters in an update.
    pub(super) cells: Vec<Cell>,
    /// The schema of the row as the record has it, with its logical types and defaults.
    pub(super) row: Option<Schema>,
    /// The fields that have the placeholder of an unavailable value, and therefore no cell.
    pub(super) unavailable: Vec<String>,
    /// Whether MySQL's upsert could match a row with another key.
    pub(super) may_collide: bool,
    /// Whether row security can hide its row.
    pub(super) is_filtered: bool,
    /// The columns outside the key that an update may not set.
    pub(super) identities: Vec<String>,
    /// Whether its table follows capture's definitions.
    pub(super) is_defined: bool,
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
}

impl Rules {
    pub(super) fn new(url: &Url, settings: Settings) -> Self {
        Self { dialect: url.dialect, catalog: url.endpoint.database.clone().filter(|_| url.dialect == Dialect::Postgres), settings }
    }

    /// `None` for a record that the options leave out, a heartbeat or DDL.
    pub(super) fn operation(&self, consumed: &SinkRecord) -> Result<Option<Operation>> {
        let record = &consumed.record;
        let Some(Request { action, row, source }) = self.request(&record.value.value)? else { return Ok(None) };
        let target = match self.settings.format.target(&record.topic, source, self.catalog.as_deref())? {
            Some(target) => target,
            // A tombstone does not name its source table, so `Tombstones` looks for it.
            None if row.is_none() => return Ok(None),
            None => return Err(Error::data("the table name format needs a change event with that source field")),
        };
        self.build(consumed, target, action, row)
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
                operations.extend(self.build(consumed, target.clone(), action, row)?);
            }
        }
        match operations.last_mut().filter(|last| last.is_defined) {
            Some(last) => last.receipt = Some(Receipt { table: target.unquoted(), offset: consumed.offset }),
            None => MAY_REPEAT.report(Some(&target.unquoted()), ""),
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
        let follows = is_faithful && truncates && creates_tables && key_mode == KeyMode::RecordKey;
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
        Ok(Operation::new(event.target, Action::Insert, cells.collect::<Result<_>>()?))
    }

    /// Removes the excluded columns from `layout`. A replacement then keeps them, like the columns that the user has added.
    pub(super) fn without_excluded(&self, record: &Record, mut layout: Layout) -> Result<Layout> {
        let excluded = self.definition(record).map(|definition| definition.excluded(record)).transpose()?.unwrap_or_default();
        layout.values.retain(|name, _| self.includes(&record.topic, name) && !excluded.contains(name));
        Ok(layout)
    }

    /// The operation of a tombstone whose table the caller has found.
    pub(super) fn deletion(&self, tombstone: &SinkRecord, target: Target) -> Result<Option<Operation>> {
        self.build(tombstone, target, Action::Delete, None)
    }

    /// `None` for any other record, including those for which [`operation`](Self::operation) returns an error.
    pub(super) fn event(&self, record: &Record) -> Option<Event> {
        let request = self.request(&record.value.value).ok()??;
        let target = self.settings.format.target(&record.topic, request.source, self.catalog.as_deref()).ok()??;
        Some(Event { target, action: request.action })
    }

    fn build(&self, consumed: &SinkRecord, target: Target, action: Action, row: Option<&Struct>) -> Result<Option<Operation>> {
        let record = &consumed.record;
        let key = if action == Action::Truncate || self.is_keyless(record) { Vec::new() } else { self.key(consumed, row)? };
        row.into_iter().for_each(|row| self.report_shadowed(&target, &key, row));
        let fields = row.into_iter().flat_map(|row| row.schema().fields().iter().zip(row.values()));
        let fields =
            fields.filter(|(field, _)| key.iter().all(|cell| cell.column != field.name) && self.includes(&record.topic, &field.name));
        let (unchanged, fields): (Vec<_>, Vec<_>) = fields.partition(|(_, value)| self.is_placeholder(value));
        let cells = fields.into_iter().map(|(field, value)| {
            let value =
                row.filter(|_| self.settings.nulls_to_defaults).map_or(value, |row| REPLACED.or_default(row.schema(), field, value));
            self.cell(&field.name, &field.schema, value, false)
        });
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
        let inexact = &self.settings.inexact;
        for cell in &mut cells {
            cell.may_change = inexact.iter().any(|entry| entry == "*") || lists(inexact, &record.topic, &cell.column);
        }
        let unavailable = unchanged.into_iter().map(|(field, _)| field.name.clone()).collect();
        let row = row.map(|row| row.schema().clone());
        Ok(Some(Operation { row, unavailable, is_defined: self.definition(record).is_some(), ..Operation::new(target, action, cells) }))
    }

    fn report_shadowed(&self, target: &Target, key: &[Cell], row: &Struct) {
        for cell in key.iter().filter(|_| self.settings.key_mode != KeyMode::RecordValue) {
            let Some((name, Some(schema), value)) = members(row).find(|(name, ..)| *name == cell.column) else { continue };
            let differs = |own: Cell| own.value != cell.value && own.value.text() != cell.value.text();
            if *value != Value::Null && self.cell(name, schema, value, true).is_ok_and(differs) {
                SHADOWED.report(Some(&target.unquoted()), name);
            }
        }
    }

    /// Takes a plain struct or, for Debezium's sink, a change event.
    fn request<'a>(&self, value: &'a Value) -> Result<Option<Request<'a>>> {
        let Settings { vendor, write, deletes, truncates, .. } = self.settings;
        let request = match (value, vendor) {
            (Value::Null, Vendor::Confluent) if !deletes => {
                return Err(Error::data(
                    "the record is a tombstone; set delete.enabled=true, or drop tombstones with the transform Filter",
                ));
            }
            (Value::Null, _) => Request { action: Action::Delete, row: None, source: None },
            (Value::Struct(event), Vendor::Debezium) if name(event).ends_with(".Envelope") => {
                let (action, row) = match (event.get("op"), member(event, "after")) {
                    (Some(Value::String(op)), _) if op == "d" => (Action::Delete, None),
                    (Some(Value::String(op)), _) if op == "t" => (Action::Truncate, None),
                    (_, Some(after)) => (write, Some(after)),
                    (_, None) => return Err(Error::data("the change event has no `after`")),
                };
                self.report_unapplied(event);
                Request { action, row, source: member(event, "source") }
            }
            (Value::Struct(value), Vendor::Debezium) if name(value).starts_with("io.debezium.connector.") => return Ok(None),
            (Value::Struct(row), _) => Request { action: write, row: Some(row), source: None },
            (other, _) => {
                return Err(Error::data(format_args!("expected a struct with a schema, found {}; {NEEDS_SCHEMAS}", other.type_name())));
            }
        };
        let is_disabled = request.action == Action::Delete && !deletes || request.action == Action::Truncate && !truncates;
        Ok((!is_disabled).then_some(request))
    }

    /// Reports a change event after which the options leave the table different from its source.
    fn report_unapplied(&self, event: &Struct) {
        let Some(Value::String(op)) = event.get("op") else { return };
        let alteration = match op.as_str() {
            "d" if !self.settings.deletes => DELETE_IGNORED,
            "t" if !self.settings.truncates => TRUNCATE_IGNORED,
            "u" if self.settings.write == Action::Insert => UPDATE_INSERTED,
            _ => return,
        };
        alteration.report(Some(name(event)), "op");
    }

    fn key(&self, consumed: &SinkRecord, row: Option<&Struct>) -> Result<Vec<Cell>> {
        let (names, record) = (&self.settings.key_fields, &consumed.record);
        let (mode_option, fields_option) = self.settings.vendor.key_options();
        let coordinates;
        let candidates: Vec<(&str, Option<&Schema>, &Value)> = match (self.settings.key_mode, &record.key.value, &names[..]) {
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
        Ok(Cell { column: name.to_owned(), schema, value, in_key, may_change: false, is_bare_shape })
    }

    pub(super) fn includes(&self, topic: &str, field: &str) -> bool {
        self.settings.includes(topic, field)
    }

    fn is_placeholder(&self, value: &Value) -> bool {
        match value {
            Value::String(text) => *text == self.settings.placeholder,
            Value::Bytes(bytes) => bytes == self.settings.placeholder.as_bytes(),
            Value::Array(items) => matches!(&items[..], [item] if self.is_placeholder(item)),
            _ => false,
        }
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
            may_collide: false,
            is_filtered: false,
            identities: Vec::new(),
            is_defined: false,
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
            "a {} has no column type; use the transform ExtractNewRecordState for change events, or Flatten",
            schema.kind().name()
        ))),
        (Type::Array(item), _) => Ok(Schema::new(Type::Array(physical(item)?))),
        (_, None | Some(Schema::DECIMAL | Schema::DATE | Schema::TIME | Schema::TIMESTAMP)) => Ok(schema.clone()),
        (kind, Some(_)) => Ok(Schema::new(kind.clone())),
    }
}

pub(super) fn is_change_event(record: &Record) -> bool {
    matches!(&record.value.value, Value::Struct(event) if name(event).ends_with(".Envelope"))
}

pub(super) fn is_snapshot_row(record: &Record) -> bool {
    is_change_event(record)
        && matches!(&record.value.value, Value::Struct(event) if matches!(event.get("op"), Some(Value::String(op)) if op == "r"))
}

pub(super) fn lists(entries: &[String], topic: &str, field: &str) -> bool {
    entries.iter().any(|entry| *entry == field || entry.split_once(':') == Some((topic, field)))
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
