//! The definition of a source's table, which capture with `faithful.copy` puts in the schema of each change event.
//!
//! A truncation with a definition replaces the table's copy: afterwards, the copy has no rows, and exactly those columns and that key.
//! Until the next such truncation, the events can only gain columns.
//!
//! The truncation of a repair announces an end marker. A sink then stages the topic's records until that marker.

use std::sync::Arc;

use crate::{Data, Header, Record, Schema, Type, Value};

/// Before a table's repair is repeated, it rests for this many times as long as the last attempt took.
pub const REST_FACTOR: u32 = 9;
const REPAIR_HEADER: &str = "milena.repair";

/// A parameter of the row's schema: a JSON array with the names of the key's fields.
const KEY_PARAMETER: &str = "milena.key";
/// If capture excludes columns, a JSON array with the names that their fields would have. It is a parameter of the row's schema, or else a
/// header of each truncation.
const EXCLUDED: &str = "milena.excluded";

#[derive(Debug, Clone, Copy)]
pub struct TableDefinition<'a> {
    pub row: &'a Schema,
    key: &'a str,
}

impl<'a> TableDefinition<'a> {
    /// Marks `row` as the definition of a table with the fields `key`.
    pub fn state_in(row: Schema, key: Vec<String>) -> Schema {
        row.with_parameter(KEY_PARAMETER, serde_json::Value::from(key).to_string())
    }

    /// Adds to the definition `row` that its table also has the columns `excluded`, which capture leaves out.
    pub fn state_excluded(row: Schema, excluded: Vec<String>) -> Schema {
        if excluded.is_empty() { row } else { row.with_parameter(EXCLUDED, serde_json::Value::from(excluded).to_string()) }
    }

    /// The columns that the source's table has and the row lacks. `truncation` is the record with this definition.
    pub fn excluded(self, truncation: &Record) -> crate::Result<Vec<String>> {
        match self.row.parameters().get(EXCLUDED) {
            Some(text) => serde_json::from_str(text).map_err(|error| crate::Error::data(error).context(EXCLUDED)),
            // Topics hold truncations of earlier releases, which have the names in a header.
            None => super::unlogged::names_in_header(truncation, EXCLUDED),
        }
    }

    /// `envelope` is the schema of a record's value.
    pub fn of(envelope: &'a Schema) -> Option<Self> {
        let row = &envelope.fields().iter().find(|field| field.name == "after")?.schema;
        Some(Self { row, key: row.parameters().get(KEY_PARAMETER)? })
    }

    pub fn has_key(self) -> bool {
        self.key != "[]"
    }

    /// Fails unless the row has each of these fields.
    pub fn key(self) -> crate::Result<Vec<String>> {
        let names: Vec<String> = serde_json::from_str(self.key).map_err(|error| crate::Error::data(error).context(KEY_PARAMETER))?;
        match names.iter().find(|name| self.row.fields().iter().all(|field| field.name != **name)) {
            Some(name) => Err(crate::Error::data(format_args!("the rows lack the key's field {name}"))),
            None => Ok(names),
        }
    }
}

/// A header that delimits an atomic repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RepairMark {
    /// On a truncation: one of the other two marks follows.
    Begin,
    /// On a record without a key and a value: the staged rows are complete.
    Publish,
    /// On such a record: the staged rows are to be discarded.
    Abort,
}

impl RepairMark {
    pub fn of(record: &Record) -> Option<Self> {
        let header = record.headers.iter().find(|header| header.name == REPAIR_HEADER)?;
        let is_named = |mark: &Self| match &header.value.value {
            Value::String(text) => text == mark.name(),
            Value::Bytes(bytes) => bytes == mark.name().as_bytes(),
            _ => false,
        };
        [Self::Begin, Self::Publish, Self::Abort].into_iter().find(is_named)
    }

    /// The mark of `record`, if it is an end marker.
    pub fn ending(record: &Record) -> Option<Self> {
        Self::of(record).filter(|mark| *mark != Self::Begin && record.value.value == Value::Null)
    }

    /// Whether a header with this name and this value in a topic is that of an end marker.
    pub fn is_ending(name: &[u8], value: &[u8]) -> bool {
        // A JSON converter for headers adds quotes or an envelope.
        let is_in_value = |mark: &Self| value.windows(mark.name().len()).any(|part| part == mark.name().as_bytes());
        name == REPAIR_HEADER.as_bytes() && [Self::Publish, Self::Abort].iter().any(is_in_value)
    }

    pub fn header(self) -> Header {
        Header { name: REPAIR_HEADER.to_owned(), value: Data::new(Schema::new(Type::String), self.name()) }
    }

    pub fn end_marker(self, topic: Arc<str>) -> Record {
        assert_ne!(self, Self::Begin);
        let mut record = Record::new(topic, Data::default());
        record.headers.push(self.header());
        record
    }

    fn name(self) -> &'static str {
        match self {
            Self::Begin => "begin",
            Self::Publish => "publish",
            Self::Abort => "abort",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_excluded_columns_are_read_from_the_schema_or_from_a_stored_header() {
        let excluded = |row: Schema, header: Option<Value>| {
            let envelope = Schema::structure([("after", TableDefinition::state_in(row, Vec::new()))]);
            let mut truncation = Record::new("t", Data::default());
            truncation.headers.extend(header.map(|value| Header { name: EXCLUDED.to_owned(), value: Data::schemaless(value) }));
            TableDefinition::of(&envelope).unwrap().excluded(&truncation).unwrap()
        };
        let row = Schema::structure([("id", Schema::new(Type::Int32))]);
        assert_eq!(excluded(row.clone(), None), [""; 0]);
        assert_eq!(excluded(TableDefinition::state_excluded(row.clone(), vec!["a".to_owned()]), None), ["a"]);
        for header in [r#"["a"]"#.into(), Value::Bytes(br#"["a"]"#[..].into()), Value::Array(vec!["a".into()])] {
            assert_eq!(excluded(row.clone(), Some(header)), ["a"]);
        }
    }
}
