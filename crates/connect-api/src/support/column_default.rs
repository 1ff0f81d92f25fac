//! The value that the rows from before a column have in it. A database logs no change for those rows.
//!
//! A field's default is only the column's current one. Capture therefore states the value in the parameter
//! `milena.earlier.rows` of the row's schema. That is a JSON object by field: `["int32", 5]` is a value with the name of its type, and `[]`
//! says that the value is unknown. The fields' own schemas cannot have it, because Avro defines a named struct only once.

use serde_json::Value as Json;

use super::Loss;
use super::json_value::Format;
use crate::{Field, Schema, Value};

const PARAMETER: &str = "milena.earlier.rows";
const FORMAT: Format = Format { numeric_decimals: false, null_to_default: false };

#[derive(Debug, Clone, PartialEq)]
pub enum EarlierValue {
    /// It can be null.
    Known(Value),
    Unknown,
}

impl EarlierValue {
    /// For a new column of a captured table that has lost another column.
    pub const MAY_BE_RENAMED: Loss = Loss {
        change: "the record has a new field and lacks a column, so the earlier rows get wrong values if that column was renamed",
        remedy: "rename that column or add the new one in the table",
    };

    pub const UNFILLED: Loss = Loss {
        change: "the earlier rows would have a null in a new column, because the record does not say which value the source gave them",
        remedy: "add the column yourself and copy the table again with a snapshot",
    };

    /// Whether `row` is that of a captured table. Other records gain and lose fields without a change of the earlier ones.
    pub fn is_captured(row: &Schema) -> bool {
        row.name().is_some_and(|name| name.ends_with(".Value"))
    }

    /// `row` with the statements for the fields for which `stated` has one.
    pub fn state_in(row: Schema, stated: impl Fn(&Field) -> Option<Self>) -> Schema {
        let entries = row.fields().iter().filter_map(|field| Some((field.name.clone(), stated(field)?.to_json(&field.schema))));
        let entries = serde_json::Map::from_iter(entries);
        if entries.is_empty() { row } else { row.with_parameter(PARAMETER, Json::Object(entries).to_string()) }
    }

    /// The value for the field `name` of `row`. With `may_be_renamed`, the field may be an older column under a new name.
    pub fn of(row: &Schema, name: &str, may_be_renamed: bool) -> Self {
        let Some(Field { schema, .. }) = row.fields().iter().find(|field| field.name == name) else { return Self::Unknown };
        let statements = row.parameters().get(PARAMETER).and_then(|text| serde_json::from_str::<Json>(text).ok());
        match statements.as_ref().and_then(|statements| statements.get(name)) {
            None if may_be_renamed && Self::is_captured(row) => Self::Unknown,
            None if schema.is_optional() && schema.default_value().is_none() => Self::Known(Value::Null),
            None if may_be_renamed => Self::Unknown,
            None => constant_default(schema).cloned().map_or(Self::Unknown, Self::Known),
            // A transform may have changed the type.
            Some(stated) if stated[0] != type_name(schema) => Self::Unknown,
            Some(stated) if stated[1].is_null() && may_be_renamed => Self::Unknown,
            Some(stated) if stated[1].is_null() => Self::Known(Value::Null),
            Some(stated) => FORMAT.read(schema, &stated[1].to_string()).map_or(Self::Unknown, Self::Known),
        }
    }

    fn to_json(&self, schema: &Schema) -> Json {
        let written = |value: &Value| {
            let mut text = Vec::new();
            value.check(schema).and_then(|()| FORMAT.write(value, Some(schema), &mut text)).ok()?;
            serde_json::from_slice(&text).ok()
        };
        let value = match self {
            Self::Known(Value::Null) => Some(Json::Null),
            Self::Known(value) => written(value),
            Self::Unknown => None,
        };
        Json::Array(value.map(|value| vec![type_name(schema).into(), value]).unwrap_or_default())
    }
}

fn type_name(schema: &Schema) -> &str {
    schema.name().unwrap_or(schema.kind().name())
}

/// The default, if the earlier rows probably have it. A column that may be null can have got its default later. Capture sends the start of
/// 1970 for `now()`, and the nil UUID for a generated one.
fn constant_default(schema: &Schema) -> Option<&Value> {
    schema.default_value().filter(|default| match (default, schema.name().unwrap_or_default()) {
        _ if schema.is_optional() => false,
        (Value::Date(0) | Value::Time(0) | Value::Timestamp(0), _) => false,
        (Value::Int32(0) | Value::Int64(0), name) => !name.starts_with("io.debezium.time.") || name.ends_with("Duration"),
        (Value::String(text), "io.debezium.time.ZonedTimestamp") => !text.starts_with("1970-01-01T00:00:00"),
        (Value::String(text), "io.debezium.data.Uuid") => text.bytes().any(|byte| !matches!(byte, b'0' | b'-')),
        _ => true,
    })
}

#[cfg(test)]
mod tests {
    use super::EarlierValue::{Known, Unknown};
    use super::*;
    use crate::Type;

    fn row() -> Schema {
        let number = Schema::new(Type::Int32);
        Schema::structure([
            ("changed", number.clone().with_default(Value::Int32(2))),
            ("list", Schema::new(Type::Array(number.clone())).optional()),
            ("later", number.clone().optional().with_default(Value::Int32(3))),
            ("serial", number.with_default(Value::Int32(0))),
        ])
    }

    fn values(row: &Schema, may_be_renamed: bool) -> Vec<EarlierValue> {
        row.fields().iter().map(|field| EarlierValue::of(row, &field.name, may_be_renamed)).collect()
    }

    #[test]
    fn a_statement_takes_precedence_over_the_default() {
        assert_eq!(values(&row(), false), [Known(Value::Int32(2)), Known(Value::Null), Unknown, Known(Value::Int32(0))]);
        let stated = [Known(Value::Int32(1)), Known(Value::Array(vec![Value::Int32(7)])), Known(Value::Null), Unknown];
        let position = |field: &Field| row().fields().iter().position(|other| other == field);
        let row = EarlierValue::state_in(row(), |field| Some(stated[position(field)?].clone()));
        assert_eq!(values(&row, false), stated);
        assert_eq!(values(&row, true), [stated[0].clone(), stated[1].clone(), Unknown, Unknown]);
    }

    #[test]
    fn a_captured_column_without_a_default_may_be_renamed_too() {
        let captured = row().with_name("shop.public.customers.Value");
        assert_eq!(EarlierValue::of(&captured, "list", false), Known(Value::Null));
        assert_eq!(EarlierValue::of(&captured, "list", true), Unknown);
        assert_eq!(EarlierValue::of(&row(), "list", true), Known(Value::Null));
    }

    #[test]
    fn the_stored_form_keeps_its_meaning_unless_the_type_has_changed() {
        let row = row().with_parameter(PARAMETER, r#"{"changed":["int32",1],"later":["int64",3],"serial":[]}"#);
        assert_eq!(values(&row, false), [Known(Value::Int32(1)), Known(Value::Null), Unknown, Unknown]);
    }
}
