//! Decides what a record does to which table.

use std::fmt;

use milena_connect_api::{Config, Data, Error, Problem, Record, Result, Schema, Struct, Type, Value};

use super::parameter::Parameter;
use super::sql::Dialect;
use crate::PLACEHOLDER;
use crate::capture::mapping::names;

const NEEDS_SCHEMAS: &str = "with JsonConverter, keep schemas.enable=true";

/// The options that shape operations.
pub(super) struct Rules {
    pub(super) dialect: Dialect,
    config: Config,
    write: Action,
    /// The parts of the table name format before and after its dot.
    format: Target,
    placeholder: String,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    /// A schema of PostgreSQL or a database of MySQL; `None` for the connection's default.
    pub(super) namespace: Option<String>,
    pub(super) table: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Insert,
    Upsert,
    Update,
    /// An upsert that lacks the values of some columns. It starts as an update, which their `NOT NULL` constraints cannot fail.
    Patch,
    Delete,
    Truncate,
}

#[derive(Debug, PartialEq)]
pub(super) struct Operation {
    pub(super) target: Target,
    pub(super) action: Action,
    /// The key comes last, which is the order of the parameters in an update.
    pub(super) cells: Vec<Cell>,
}

#[derive(Debug, PartialEq)]
pub(super) struct Cell {
    pub(super) column: String,
    pub(super) schema: Schema,
    pub(super) value: Parameter,
    pub(super) in_key: bool,
}

impl Rules {
    pub(super) fn problems(config: &Config) -> Vec<Problem> {
        let (has_key, has_fields) = (!config.is("primary.key.mode", "none"), config.get("primary.key.fields").is_some());
        let checks = [
            ("insert.mode", !has_key && !config.is("insert.mode", "insert"), "insert.mode=upsert or update needs a primary.key.mode"),
            (
                "delete.enabled",
                config.flag("delete.enabled") && !config.is("primary.key.mode", "record_key"),
                "delete.enabled needs primary.key.mode=record_key",
            ),
            ("primary.key.fields", has_fields && !has_key, "primary.key.fields needs a primary.key.mode"),
            (
                "primary.key.fields",
                !has_fields && config.is("primary.key.mode", "record_value"),
                "primary.key.mode=record_value needs primary.key.fields",
            ),
            (
                "field.exclude.list",
                config.get("field.include.list").and(config.get("field.exclude.list")).is_some(),
                "set only one of field.include.list and field.exclude.list",
            ),
        ];
        let failed = checks
            .into_iter()
            .filter(|(_, is_wrong, _)| *is_wrong)
            .map(|(option, _, message)| Problem::new(option, Error::config(message)));
        failed.chain(name_format(config).err().map(|error| Problem::new("collection.name.format", error))).collect()
    }

    pub(super) fn new(dialect: Dialect, config: Config) -> Result<Self> {
        let modes = [("upsert", Action::Upsert), ("update", Action::Update)];
        let write = modes.into_iter().find(|(mode, _)| config.is("insert.mode", mode)).map_or(Action::Insert, |(_, action)| action);
        Ok(Self { dialect, write, format: name_format(&config)?, placeholder: config.string(PLACEHOLDER.name)?.to_owned(), config })
    }

    /// Takes a change event or a plain struct. `None` for a record that the options leave out, a heartbeat or DDL.
    pub(super) fn operation(&self, record: &Record) -> Result<Option<Operation>> {
        let (action, row, source) = match &record.value.value {
            Value::Null => (Action::Delete, None, None),
            Value::Struct(value) => match value.schema().name().unwrap_or_default() {
                name if name.ends_with(".Envelope") => {
                    let (action, row) = match (value.get("op"), member(value, "after")) {
                        (Some(Value::String(op)), _) if op == "d" => (Action::Delete, None),
                        (Some(Value::String(op)), _) if op == "t" => (Action::Truncate, None),
                        (_, Some(after)) => (self.write, Some(after)),
                        (_, None) => return Err(Error::data("the change event has no `after`")),
                    };
                    (action, row, member(value, "source"))
                }
                name if name.starts_with("io.debezium.connector.") => return Ok(None),
                _ => (self.write, Some(value), None),
            },
            other => {
                return Err(Error::data(format_args!("expected a struct with a schema, found {}; {NEEDS_SCHEMAS}", other.type_name())));
            }
        };
        let is_enabled = match action {
            Action::Delete => self.config.flag("delete.enabled"),
            Action::Truncate => self.config.flag("truncate.enabled"),
            _ => true,
        };
        // A tombstone does not name its source table, but the delete before it did.
        let Some(target) = is_enabled.then(|| self.target(&record.topic, source)).flatten() else {
            return if is_enabled && row.is_some() {
                Err(Error::data("the table name format needs a change event with that source field"))
            } else {
                Ok(None)
            };
        };
        let key = if action == Action::Truncate { Vec::new() } else { self.key(&record.key, row)? };
        let fields = row.into_iter().flat_map(|row| row.schema().fields().iter().zip(row.values()));
        let fields =
            fields.filter(|(field, _)| key.iter().all(|cell| cell.column != field.name) && self.includes(&record.topic, &field.name));
        let (unchanged, fields): (Vec<_>, Vec<_>) = fields.partition(|(_, value)| self.is_placeholder(value));
        let mut cells =
            fields.into_iter().map(|(field, value)| self.cell(&field.name, &field.schema, value, false)).collect::<Result<Vec<_>>>()?;
        let action = match action {
            // Such an update has nothing to set.
            Action::Update if cells.is_empty() => return Ok(None),
            Action::Upsert if !unchanged.is_empty() && !cells.is_empty() => Action::Patch,
            Action::Upsert if !unchanged.is_empty() => return Ok(None),
            action => action,
        };
        cells.extend(key);
        if cells.is_empty() && action != Action::Truncate {
            return Err(Error::data("the record has no field to write"));
        }
        Ok(Some(Operation { target, action, cells }))
    }

    /// Dots in a substituted value become underscores, so a record cannot choose another schema than the format allows.
    fn target(&self, topic: &str, source: Option<&Struct>) -> Option<Target> {
        let expand = |format: &str| {
            let mut parts = format.split("${");
            parts.next().map(str::to_owned).and_then(|start| {
                parts.try_fold(start, |name, part| {
                    let (variable, literal) = part.split_once('}')?;
                    let value = match variable.strip_prefix("source.") {
                        Some(field) => source?.get(field).filter(|value| **value != Value::Null)?.to_string(),
                        None => topic.to_owned(),
                    };
                    Some(name + &value.replace('.', "_") + literal)
                })
            })
        };
        let namespace = self.format.namespace.as_deref().map_or(Some(None), |format| expand(format).map(Some))?;
        Some(Target { namespace, table: expand(&self.format.table)? })
    }

    fn key(&self, key: &Data, row: Option<&Struct>) -> Result<Vec<Cell>> {
        let names = self.config.list("primary.key.fields");
        let holder = match (&key.value, &key.schema, &names[..]) {
            _ if self.config.is("primary.key.mode", "none") => return Ok(Vec::new()),
            _ if self.config.is("primary.key.mode", "record_value") => row,
            (Value::Struct(key), ..) => Some(key),
            (Value::Null, ..) => return Err(Error::data("the record has no key, which primary.key.mode=record_key needs")),
            (value, Some(schema), [name]) => return Ok(vec![self.cell(name, schema, value, true)?]),
            _ => None,
        };
        let holder =
            holder.ok_or_else(|| Error::data(format_args!("expected a struct key, or one name in primary.key.fields; {NEEDS_SCHEMAS}")))?;
        let fields =
            holder.schema().fields().iter().zip(holder.values()).filter(|(field, _)| names.is_empty() || names.contains(&&*field.name));
        let cells = fields.map(|(field, value)| self.cell(&field.name, &field.schema, value, true)).collect::<Result<Vec<_>>>()?;
        if cells.len() < names.len().max(1) || cells.iter().any(|cell| cell.value == Parameter::Null) {
            return Err(Error::data("a field of the primary key is missing or null"));
        }
        Ok(cells)
    }

    fn cell(&self, name: &str, schema: &Schema, value: &Value, in_key: bool) -> Result<Cell> {
        let value = Parameter::new(self.dialect, schema, value).map_err(|error| error.context(format_args!("field {name}")))?;
        Ok(Cell { column: name.to_owned(), schema: schema.clone(), value, in_key })
    }

    fn includes(&self, topic: &str, field: &str) -> bool {
        let lists = |option| {
            let entries = self.config.list(option);
            (!entries.is_empty()).then(|| entries.iter().any(|entry| *entry == field || entry.split_once(':') == Some((topic, field))))
        };
        lists("field.include.list") != Some(false) && lists("field.exclude.list") != Some(true)
    }

    fn is_placeholder(&self, value: &Value) -> bool {
        match value {
            Value::String(text) => *text == self.placeholder,
            Value::Bytes(bytes) => bytes == self.placeholder.as_bytes(),
            Value::Array(items) => matches!(&items[..], [item] if self.is_placeholder(item)),
            _ => false,
        }
    }
}

impl Operation {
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
        *self.schema.kind() == Type::Bytes && self.schema.name() != Some(Schema::DECIMAL) || self.schema.name() == Some(names::GEOMETRY)
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.namespace.iter().try_for_each(|namespace| write!(f, "{namespace:?}."))?;
        write!(f, "{:?}", self.table)
    }
}

fn member<'a>(envelope: &'a Struct, name: &str) -> Option<&'a Struct> {
    if let Value::Struct(member) = envelope.get(name)? { Some(member) } else { None }
}

/// Splits the format at its first dot outside a variable.
fn name_format(config: &Config) -> Result<Target> {
    let option = if config.get("collection.name.format").is_some() { "collection.name.format" } else { "table.name.format" };
    let format = config.get(option).unwrap_or("${topic}");
    let is_variable = |part: &str| part.split_once('}').is_some_and(|(name, _)| name == "topic" || name.starts_with("source."));
    if !format.split("${").skip(1).all(is_variable) {
        return Err(config.invalid(option, "a name whose variables are ${topic} or ${source.FIELD}"));
    }
    let dot = format.match_indices('.').map(|(index, _)| index).find(|index| format[..*index].rfind("${") <= format[..*index].rfind('}'));
    Ok(Target { namespace: dot.map(|dot| format[..dot].to_owned()), table: format[dot.map_or(0, |dot| dot + 1)..].to_owned() })
}
