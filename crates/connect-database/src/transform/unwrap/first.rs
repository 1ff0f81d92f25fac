//! `ExtractNewRecordState` in output version 1. Its results must not change.

use milena_connect_api::{Config, Data, Error, Field, Header, Record, Result, Schema, Struct, Transform, Type, Value};

use super::{Deletes, LOG_TARGET, MODE};

/// The other `drop.fields` options depend on it.
const LATER_OPTION: &str = "drop.fields.header.name";

pub(super) struct ExtractNewRecordState {
    deletes: Deletes,
    keeps_tombstones: bool,
    fields: Vec<Addition>,
    headers: Vec<Addition>,
    route: Option<String>,
    /// The last event schema and the schema of its result. Converters cache their work for clones of a schema.
    last: Option<(Schema, Schema)>,
}

struct Addition {
    path: String,
    name: String,
}

impl ExtractNewRecordState {
    pub(super) fn new(config: &Config) -> Result<Self> {
        if config.get(LATER_OPTION).is_some() {
            tracing::warn!(target: LOG_TARGET, option = LATER_OPTION, reason = "it needs milena.output.version=2", "connector_option_ignored");
        }
        let is_legacy = config.get(MODE).is_none() && config.get("delete.handling.mode").or(config.get("drop.tombstones")).is_some();
        let mode =
            config.get(if is_legacy { "delete.handling.mode" } else { MODE }).unwrap_or(if is_legacy { "drop" } else { "tombstone" });
        let (deletes, keeps_tombstones) = match mode.to_ascii_lowercase().as_str() {
            "drop" => (Deletes::Drop, false),
            "none" | "delete-to-tombstone" => (Deletes::ToTombstone, false),
            "rewrite" => (Deletes::Rewrite, false),
            "rewrite-with-tombstone" => (Deletes::Rewrite, true),
            _ => (Deletes::ToTombstone, true),
        };
        let additions = |option: &str| -> Vec<Addition> {
            let prefix = config.get(&format!("{option}.prefix")).unwrap_or_default();
            let addition = |entry: &str| {
                let (path, name) = entry.split_once(':').unwrap_or((entry, entry));
                Addition { path: path.to_owned(), name: format!("{prefix}{}", name.replace('.', "_")) }
            };
            config.list(option).into_iter().map(addition).collect()
        };
        Ok(Self {
            deletes,
            keeps_tombstones: if is_legacy { config.is("drop.tombstones", "false") } else { keeps_tombstones },
            fields: additions("add.fields"),
            headers: additions("add.headers"),
            route: config.get("route.by.field").map(str::to_owned),
            last: None,
        })
    }

    fn extend(&mut self, event: &Struct, row: &Struct, is_delete: bool) -> Result<Struct> {
        let mut added = self.fields.iter().map(|addition| Ok((&*addition.name, addition.read(event)?))).collect::<Result<Vec<_>>>()?;
        if self.deletes == Deletes::Rewrite {
            added.push(("__deleted", Data::new(Schema::new(Type::String).optional(), is_delete.to_string())));
        }
        let schema = match &self.last {
            Some((known, schema)) if known == event.schema() => schema.clone(),
            _ => {
                let mut fields = row.schema().fields().to_vec();
                for (name, data) in &added {
                    let schema = data.schema.clone().filter(|_| fields.iter().all(|field| field.name != *name));
                    let schema = schema.ok_or_else(|| Error::data(format_args!("the result would have two fields named {name}")))?;
                    fields.push(Field { name: (*name).to_owned(), schema });
                }
                row.schema().with_fields(fields)
            }
        };
        let values = row.values().iter().cloned().chain(added.into_iter().map(|(_, data)| data.value)).collect();
        self.last = Some((event.schema().clone(), schema.clone()));
        Struct::new(schema, values)
    }
}

impl Transform for ExtractNewRecordState {
    /// Records that are not change events, such as heartbeats, pass unchanged. Truncates are dropped.
    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let event = match std::mem::take(&mut record.value) {
            Data { value: Value::Struct(event), .. } if event.schema().name().is_some_and(|name| name.ends_with(".Envelope")) => event,
            Data { value: Value::Map(entries), schema: None }
                if ["op", "source"].iter().all(|name| entries.iter().any(|(key, _)| *key == Value::from(*name))) =>
            {
                return Err(Error::data("the change event has no schema; with JsonConverter, keep schemas.enable=true"));
            }
            value => {
                record.value = value;
                return Ok((record.value.value != Value::Null || self.keeps_tombstones).then_some(record));
            }
        };
        let (row, is_delete) = match (event.get("after"), event.get("before")) {
            (Some(Value::Struct(after)), _) => (after, false),
            (_, Some(Value::Struct(before))) if self.deletes != Deletes::Drop => (before, true),
            _ => return Ok(None),
        };
        for addition in &self.headers {
            record.headers.push(Header { name: addition.name.clone(), value: addition.read(&event)? });
        }
        if let Some(field) = &self.route {
            let topic = row.get(field).filter(|topic| **topic != Value::Null);
            record.topic =
                topic.ok_or_else(|| Error::data(format_args!("the row has no value for route.by.field {field}")))?.to_string().into();
        }
        if !is_delete || self.deletes == Deletes::Rewrite {
            record.value = self.extend(&event, row, is_delete)?.into();
        }
        Ok(Some(record))
    }
}

impl Addition {
    /// A name without a dot is looked up in the event, then in its `source`.
    fn read(&self, event: &Struct) -> Result<Data> {
        let member =
            |schema: &Schema, name: &str| schema.fields().iter().find(|field| field.name == name).map(|field| field.schema.clone());
        let nested = |parent: &str, name: &str| {
            let value = if let Value::Struct(parent) = event.get(parent)? { parent.get(name).cloned() } else { None };
            Some(Data::new(member(&member(event.schema(), parent)?, name)?.optional(), value))
        };
        let direct = || Some(Data::new(member(event.schema(), &self.path)?.optional(), event.get(&self.path).cloned()));
        let found = match self.path.split_once('.') {
            Some((parent, name)) => nested(parent, name),
            None => direct().or_else(|| nested("source", &self.path)),
        };
        found.ok_or_else(|| Error::data(format_args!("the change event has no field {}", self.path)))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{OPTIONS, build};
    use super::*;
    use crate::capture::output::Change;
    use crate::capture::tests::{orders, records, row};
    use milena_connect_api::support::{OutputVersion, properties};

    fn unwrap(options: &[(&str, &str)]) -> Vec<String> {
        let mut transform = build(&OutputVersion::First.pass_to(Config::new(properties(options), OPTIONS))).unwrap();
        let events = records(&orders(), vec![Change::Insert(row(1, "a")), Change::Delete(row(1, "a")), Change::Truncate]);
        let results = events.into_iter().filter_map(|event| transform.apply(event).unwrap());
        results
            .map(|record| {
                record.headers.iter().fold(record.value.value.to_string(), |text, it| format!("{text} {}={}", it.name, it.value.value))
            })
            .collect()
    }

    #[test]
    fn each_mode_treats_deletes_and_tombstones_in_its_way() {
        let (plain, kept, deleted) = ("Struct{id=1,note=a}", "Struct{id=1,note=a,__deleted=false}", "Struct{id=1,note=a,__deleted=true}");
        assert_eq!(unwrap(&[]), [plain, "null", "null"]);
        assert_eq!(unwrap(&[(MODE, "drop")]), [plain]);
        assert_eq!(unwrap(&[(MODE, "delete-to-tombstone")]), [plain, "null"]);
        assert_eq!(unwrap(&[(MODE, "rewrite")]), [kept, deleted]);
        assert_eq!(unwrap(&[(MODE, "rewrite-with-tombstone")]), [kept, deleted, "null"]);
        assert_eq!(unwrap(&[("drop.tombstones", "false")]), [plain, "null"]);
        assert_eq!(unwrap(&[("drop.tombstones", "true")]), [plain]);
    }

    #[test]
    fn fields_of_the_event_are_added() {
        let options = [(MODE, "drop"), ("add.fields", "op,source.db,connector:from,transaction.id"), ("add.headers", "op")];
        assert_eq!(unwrap(&options), ["Struct{id=1,note=a,__op=c,__source_db=shop,__from=test} __op=c"]);
    }
}
