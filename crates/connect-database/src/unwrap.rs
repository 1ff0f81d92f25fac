//! `ExtractNewRecordState`: replaces a change event with the row that it contains.

use milena_connect_api::{Config, Data, Error, Field, Header, Key, Kind, Record, Result, Schema, Struct, Transform, Type, Value};

const MODE: &str = "delete.tombstone.handling.mode";
const MODES: Kind = Kind::Choice(&["drop", "tombstone", "delete-to-tombstone", "rewrite", "rewrite-with-tombstone"]);

pub(super) const OPTIONS: &[Key] = &[
    Key::optional(MODE, MODES, "What becomes of deletes and tombstones. The default is tombstone."),
    Key::optional("delete.handling.mode", Kind::Choice(&["drop", "none", "rewrite"]), "The older option for deletes."),
    Key::optional("drop.tombstones", Kind::Boolean, "The older option for tombstones."),
    Key::optional("add.fields", Kind::List, "Fields of the event to add to the row, such as op, source.ts_ms or table:name."),
    Key::with_default("add.fields.prefix", Kind::String, "__", "Starts the names of the added fields."),
    Key::optional("add.headers", Kind::List, "Fields of the event to add as headers."),
    Key::with_default("add.headers.prefix", Kind::String, "__", "Starts the names of the added headers."),
    Key::optional("route.by.field", Kind::String, "A field of the row whose value becomes the topic."),
];

pub(super) struct ExtractNewRecordState {
    deletes: Deletes,
    keeps_tombstones: bool,
    fields: Vec<Addition>,
    headers: Vec<Addition>,
    route: Option<String>,
    /// The last event schema and the schema of its result. Converters cache their work for clones of a schema.
    last: Option<(Schema, Schema)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Deletes {
    Drop,
    ToTombstone,
    /// The old row, with `__deleted` set to `true`.
    Rewrite,
}

struct Addition {
    path: String,
    name: String,
}

impl ExtractNewRecordState {
    pub(super) fn new(config: &Config) -> Result<Self> {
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
    use super::*;
    use crate::capture::output::Change;
    use crate::capture::tests::{orders, records, row};
    use milena_connect_api::support::properties;

    fn unwrap(options: &[(&str, &str)]) -> Vec<String> {
        let mut transform = ExtractNewRecordState::new(&Config::new(properties(options), OPTIONS)).unwrap();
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
    }

    #[test]
    fn fields_of_the_event_are_added() {
        let options = [(MODE, "drop"), ("add.fields", "op,source.db,connector:from,transaction.id"), ("add.headers", "op")];
        assert_eq!(unwrap(&options), ["Struct{id=1,note=a,__op=c,__source_db=shop,__from=test} __op=c"]);
    }
}
