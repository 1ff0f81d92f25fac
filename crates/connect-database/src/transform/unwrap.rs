//! `ExtractNewRecordState`: replaces a change event with the row that it contains.

use std::sync::Arc;

use milena_connect_api::support::{Loss, UNLOGGED_HEADER, unlogged_fields};
use milena_connect_api::{Config, Data, Error, Header, Key, Kind, Record, Result, Schema, Struct, Transform, Type, Value};

use super::{DerivedSchemas, add_field, change_event, field, member, required};

const MODE: &str = "delete.tombstone.handling.mode";
const MODES: Kind = Kind::Choice(&["drop", "tombstone", "delete-to-tombstone", "rewrite", "rewrite-with-tombstone"]);
const TRUNCATION: Loss = Loss {
    change: "a truncation has no row, so it would be dropped, and a copy would keep its rows",
    remedy: "empty the copies and skip the record",
};

pub(crate) const OPTIONS: &[Key] = &[
    Key::optional(MODE, MODES, "What becomes of deletes and tombstones. The default is tombstone."),
    Key::optional("delete.handling.mode", Kind::Choice(&["drop", "none", "rewrite"]), "The older option for deletes."),
    Key::optional("drop.tombstones", Kind::Boolean, "The older option for tombstones, which applies with delete.handling.mode."),
    Key::optional("add.fields", Kind::List, "Fields of the event to add to the row, such as op, source.ts_ms or table:name."),
    Key::with_default("add.fields.prefix", Kind::String, "__", "Starts the names of the added fields."),
    Key::optional("add.headers", Kind::List, "Fields of the event to add as headers."),
    Key::with_default("add.headers.prefix", Kind::String, "__", "Starts the names of the added headers."),
    Key::optional("route.by.field", Kind::String, "A field of the row whose value becomes the topic."),
    Key::with_default("replace.null.with.default", Kind::Boolean, "false", "Whether the rewrite modes replace nulls with defaults."),
    Key::optional("drop.fields.header.name", Kind::String, "A header that lists fields to remove from the row."),
    Key::with_default("drop.fields.from.key", Kind::Boolean, "false", "Whether those fields are also removed from the key."),
    Key::with_default("drop.fields.keep.schema.compatible", Kind::Boolean, "true", "Whether only optional fields are removed."),
];

pub(crate) struct ExtractNewRecordState {
    config: Config,
    deletes: Deletes,
    tombstones: Tombstones,
    fields: Vec<Addition>,
    headers: Vec<Addition>,
    /// The topic and the key of the last delete, until its tombstone arrives.
    deleted: Option<(Arc<str>, Value)>,
    schemas: DerivedSchemas,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Deletes {
    Drop,
    ToTombstone,
    /// The old row, with `__deleted` set to `true`.
    Rewrite,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tombstones {
    Drop,
    /// Drops the one that follows its delete. Compaction removes the delete, and then the tombstone is all that is left of it.
    DropRepeated,
    Keep,
}

struct Addition {
    path: String,
    name: String,
}

impl ExtractNewRecordState {
    pub(crate) fn new(config: &Config) -> Result<Self> {
        let older = config.get("delete.handling.mode").filter(|_| config.get(MODE).is_none());
        let (deletes, tombstones) = match older.or(config.get(MODE)).unwrap_or_default().to_ascii_lowercase().as_str() {
            "drop" => (Deletes::Drop, Tombstones::Drop),
            "none" | "delete-to-tombstone" => (Deletes::ToTombstone, Tombstones::Drop),
            "rewrite" => (Deletes::Rewrite, Tombstones::Drop),
            "rewrite-with-tombstone" => (Deletes::Rewrite, Tombstones::Keep),
            _ => (Deletes::ToTombstone, Tombstones::DropRepeated),
        };
        let additions = |option: &str| -> Vec<Addition> {
            let prefix = config.get(&format!("{option}.prefix")).unwrap_or_default();
            let addition = |entry: &str| {
                let (path, name) = entry.split_once(':').map_or((entry, entry.replace('.', "_")), |(path, name)| (path, name.to_owned()));
                Addition { path: path.to_owned(), name: format!("{prefix}{name}") }
            };
            config.list(option).into_iter().map(addition).collect()
        };
        Ok(Self {
            config: config.clone(),
            deletes,
            tombstones: if older.is_some() && config.is("drop.tombstones", "false") { Tombstones::Keep } else { tombstones },
            fields: additions("add.fields"),
            headers: additions("add.headers"),
            deleted: None,
            schemas: DerivedSchemas::default(),
        })
    }

    fn on_tombstone(&mut self, mut record: Record) -> Option<Record> {
        let is_repeated = self.deleted.take().is_some_and(|(topic, key)| topic == record.topic && key == record.key.value);
        if self.tombstones == Tombstones::Drop || self.tombstones == Tombstones::DropRepeated && is_repeated {
            return None;
        }
        for addition in self.headers.iter().filter(|addition| addition.path == "op") {
            record.headers.push(Header { name: addition.name.clone(), value: Data::new(Schema::new(Type::String), "d") });
        }
        Some(record)
    }

    /// The `unlogged` fields become null.
    fn extend(&mut self, event: &Struct, row: &Struct, key: &Value, is_delete: bool, unlogged: &[String]) -> Result<Struct> {
        let rewrites = self.deletes == Deletes::Rewrite;
        let schema = self.schemas.get(event.schema(), "", || {
            let mut fields = row.schema().fields().to_vec();
            // All rows have the schema of a deleted one, so that sinks do not see it change at each delete.
            if rewrites && member(event, "source").and_then(|source| source.get("connector")) == Some(&"postgresql".into()) {
                let is_in_key = |name: &str| matches!(key, Value::Struct(key) if key.get(name).is_some());
                fields.iter_mut().filter(|field| !is_in_key(&field.name)).for_each(|field| field.schema = field.schema.clone().optional());
            }
            if rewrites {
                add_field(&mut fields, "__deleted", Schema::new(Type::String).optional())?;
            }
            for addition in &self.fields {
                addition
                    .read(event)
                    .into_iter()
                    .try_for_each(|(schema, _)| add_field(&mut fields, &addition.name, required(schema).optional()))?;
            }
            for Addition { path, .. } in self.fields.iter().chain(&self.headers).filter(|addition| addition.read(event).is_none()) {
                tracing::warn!(field = path, schema = event.schema().name(), "added_field_missing");
            }
            Ok(required(&row.schema().with_fields(fields)))
        })?;
        let fills = rewrites && self.config.flag("replace.null.with.default");
        let own = row.schema().fields().iter().zip(schema.fields()).zip(row.values()).map(|((field, flattened), value)| match value {
            _ if flattened.schema.is_optional() && unlogged.contains(&field.name) => Value::Null,
            Value::Null if fills => field.schema.default_value().cloned().unwrap_or_default(),
            value => value.clone(),
        });
        let mut values: Vec<Value> = own.collect();
        values.extend(rewrites.then(|| is_delete.to_string().into()));
        values.extend(self.fields.iter().filter_map(|addition| Some(addition.read(event)?.1.clone())));
        Struct::new(schema, values)
    }

    /// Removes the fields that a header of the record lists.
    fn drop_fields(&self, record: &mut Record) -> Result<()> {
        let Some(name) = self.config.get("drop.fields.header.name") else { return Ok(()) };
        let Some(header) = record.headers.iter().find(|header| header.name == name) else { return Ok(()) };
        let Value::Array(listed) = &header.value.value else {
            return Err(Error::data(format_args!("the header {name} is not a list of field names")));
        };
        let keeps_required = self.config.flag("drop.fields.keep.schema.compatible");
        for data in [Some(&mut record.value), self.config.flag("drop.fields.from.key").then_some(&mut record.key)].into_iter().flatten() {
            let Value::Struct(old) = &data.value else { continue };
            let members = old.schema().fields().iter().cloned().zip(old.values().iter().cloned());
            let (fields, values) = members
                .filter(|(field, _)| keeps_required && !field.schema.is_optional() || !listed.contains(&field.name.as_str().into()))
                .unzip();
            *data = Struct::new(old.schema().with_fields(fields), values)?.into();
        }
        Ok(())
    }
}

impl Transform for ExtractNewRecordState {
    /// Records that are not change events, such as heartbeats, pass unchanged.
    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let value = std::mem::take(&mut record.value);
        let Some(event) = change_event(&value)? else {
            record.value = value;
            return Ok(if record.value.value == Value::Null { self.on_tombstone(record) } else { Some(record) });
        };
        let (after, before) = (member(event, "after"), member(event, "before"));
        let is_delete = after.is_none() && event.get("op") != Some(&"t".into());
        self.deleted = is_delete.then(|| (record.topic.clone(), record.key.value.clone()));
        // Nothing precedes the first record of a partition.
        if after.is_none() && !is_delete && self.deletes != Deletes::Drop && record.offset != Some(0) {
            TRUNCATION.check("op")?;
        }
        if after.is_none() && (!is_delete || self.deletes == Deletes::Drop) {
            return Ok(None);
        }
        for addition in &self.headers {
            let value = addition.read(event).map(|(schema, value)| Data::new(required(schema).optional(), value.clone()));
            record.headers.extend(value.map(|value| Header { name: addition.name.clone(), value }));
        }
        let row = || after.or(before).ok_or_else(|| Error::data("the change event has neither `before` nor `after`"));
        if let Some(name) = self.config.get("route.by.field") {
            match row()?.get(name) {
                None => return Err(Error::data(format_args!("the row has no field {name}, which route.by.field names"))),
                Some(Value::Null) => {}
                Some(topic) => record.topic = topic.to_string().into(),
            }
        }
        let has_old_row = is_delete && self.deletes == Deletes::Rewrite;
        record.headers.retain(|header| has_old_row || header.name != UNLOGGED_HEADER);
        if !is_delete || has_old_row {
            record.value = self.extend(event, row()?, &record.key.value, is_delete, &unlogged_fields(&record)?)?.into();
        }
        self.drop_fields(&mut record)?;
        Ok(Some(record))
    }
}

impl Addition {
    /// A name without a dot is looked up in the event, then in its `source` and its `transaction`.
    fn read<'a>(&self, event: &'a Struct) -> Option<(&'a Schema, &'a Value)> {
        let nested = |parent: &str, name: &str| {
            let value = member(event, parent).and_then(|parent| parent.get(name));
            Some((field(field(event.schema(), parent)?, name)?, value.unwrap_or(&Value::Null)))
        };
        match self.path.split_once('.') {
            Some((parent, name)) => nested(parent, name),
            None => (field(event.schema(), &self.path).zip(event.get(&self.path)))
                .or_else(|| nested("source", &self.path))
                .or_else(|| nested("transaction", &self.path)),
        }
    }
}
