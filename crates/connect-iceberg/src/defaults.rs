//! The values that a source has given its earlier rows in a new column. A change event from before the column can still arrive, as a
//! repeat or from another partition, so the table keeps each value in the property `milena.default.<column ID>`, as `<type>:<value>`.
//! The value of a list, a map or a struct is a JSON array of the texts of its parts.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use milena_connect_api::{Json, Result, json};
use milena_support::CollectByInsert;

use crate::format::cell::{Cell, Row};
use crate::format::malformed;
use crate::format::metadata::{Metadata, Properties};

const PREFIX: &str = "milena.default.";

/// Those of the current columns.
pub(crate) fn of(metadata: &Metadata) -> Result<Row> {
    let mut defaults = Row::default();
    for (name, text) in &metadata.properties {
        if let Some(id) = name.strip_prefix(PREFIX).and_then(|id| id.parse().ok()).filter(|id| metadata.schema.field(*id).is_some()) {
            defaults.set(id, parse(text).ok_or_else(|| malformed(format_args!("the property {name} is invalid")))?);
        }
    }
    Ok(defaults)
}

pub(crate) fn properties(defaults: &Row) -> Properties {
    defaults
        .cells()
        .iter()
        .filter(|(_, cell)| *cell != Cell::Null)
        .map(|(id, cell)| (format!("{PREFIX}{id}"), print(cell)))
        .collect_by_insert()
}

fn print(cell: &Cell) -> String {
    match cell {
        Cell::Null => "null:".to_owned(),
        Cell::Boolean(value) => format!("boolean:{value}"),
        Cell::Integer(value) => format!("integer:{value}"),
        Cell::Float(value) => format!("float:{value}"),
        Cell::Decimal(unscaled) => format!("decimal:{unscaled}"),
        Cell::Bytes(bytes) => format!("bytes:{}", STANDARD.encode(bytes)),
        Cell::List(items) => format!("list:{}", Json::from_iter(items.iter().map(print))),
        Cell::Map(entries) => format!("map:{}", Json::from_iter(entries.iter().map(|(key, value)| json!([print(key), print(value)])))),
        Cell::Struct(row) => format!("struct:{}", Json::from_iter(row.cells().iter().map(|(id, cell)| json!([id, print(cell)])))),
    }
}

fn parse(text: &str) -> Option<Cell> {
    match text.split_once(':')? {
        ("boolean", value) => value.parse().ok().map(Cell::Boolean),
        ("integer", value) => value.parse().ok().map(Cell::Integer),
        ("float", value) => value.parse().ok().map(Cell::Float),
        ("decimal", value) => value.parse().ok().map(Cell::Decimal),
        ("bytes", value) => STANDARD.decode(value).ok().map(|bytes| Cell::Bytes(bytes.into())),
        ("null", "") => Some(Cell::Null),
        ("list", parts) => {
            let items: Vec<String> = serde_json::from_str(parts).ok()?;
            items.iter().map(|item| parse(item)).collect::<Option<_>>().map(Cell::List)
        }
        ("map", parts) => {
            let entries: Vec<[String; 2]> = serde_json::from_str(parts).ok()?;
            entries.iter().map(|[key, value]| parse(key).zip(parse(value))).collect::<Option<_>>().map(Cell::Map)
        }
        ("struct", parts) => {
            let members: Vec<(i32, String)> = serde_json::from_str(parts).ok()?;
            members.iter().map(|(id, cell)| Some((*id, parse(cell)?))).collect::<Option<_>>().map(|cells| Cell::Struct(Row::new(cells)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_forms_keep_their_meaning() {
        let cells = [Cell::Boolean(false), Cell::Integer(-7), Cell::Float(0.1), Cell::Decimal(150), Cell::Bytes("a:b".into())];
        for (cell, text) in cells.into_iter().zip(["boolean:false", "integer:-7", "float:0.1", "decimal:150", "bytes:YTpi"]) {
            assert_eq!((print(&cell).as_str(), parse(text)), (text, Some(cell)));
        }
        let list = Cell::List([Cell::Integer(1), Cell::Null].into());
        assert_eq!(parse(r#"list:["integer:1","null:"]"#).as_ref(), Some(&list));
        let nested = Cell::Map([(Cell::Integer(2), Cell::Struct(Row::new(vec![(5, list)])))].into());
        assert_eq!(parse(&print(&nested)), Some(nested));
    }
}
