//! The text in which the values of a column and of its copy are compared. It shares no code with the connectors, whose work it checks.

use std::borrow::Cow;

use milena_connect_api::Json;

use crate::sink::sql::Dialect;

const MYSQL_SHAPES: [&str; 9] =
    ["geometry", "point", "linestring", "polygon", "multipoint", "multilinestring", "multipolygon", "geomcollection", "geometrycollection"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Text,
    /// Also a boolean, a date or a time. Trailing zeros after the point do not count.
    Digits,
    Float,
    Double,
    Json,
    Bytes,
    /// Binary digits. Leading zeros do not count.
    Bits,
    /// Numbers between any punctuation: a vector, and a point.
    Floats,
    Doubles,
    /// A type that is comparable only within one kind of database.
    Native,
}

/// A column's type in one database.
#[derive(Clone, Copy)]
pub(super) struct SqlType<'a> {
    pub(super) dialect: Dialect,
    pub(super) name: &'a str,
}

impl SqlType<'_> {
    fn form(self) -> Form {
        match self.name {
            "bool" | "int2" | "int4" | "int8" | "oid" | "numeric" | "money" | "tinyint" | "smallint" | "mediumint" | "int" | "bigint"
            | "decimal" | "year" | "date" | "time" | "timestamp" | "timestamptz" | "datetime" => Form::Digits,
            "float4" | "float" => Form::Float,
            "float8" | "double" => Form::Double,
            "json" | "jsonb" | "hstore" => Form::Json,
            "bytea" => Form::Bytes,
            name if name.starts_with('_') => Form::Native,
            name if name.ends_with("blob") || name.ends_with("binary") => Form::Bytes,
            name if ["text", "char", "range"].iter().any(|end| name.ends_with(end)) => Form::Text,
            "name" | "varbit" | "uuid" | "enum" | "set" | "xml" | "inet" | "cidr" | "macaddr" | "macaddr8" | "ltree" | "tsvector" => {
                Form::Text
            }
            _ => Form::Native,
        }
    }

    /// Selects the column `quoted` for a comparison in `form`.
    pub(super) fn expression(self, quoted: &str, form: Form) -> String {
        match (self.dialect, self.name, form) {
            (Dialect::Postgres, "bool", _) => format!("{quoted}::int"),
            (Dialect::Postgres, "money", _) => format!("{quoted}::numeric"),
            (Dialect::Postgres, "timestamptz", _) => format!("{quoted} AT TIME ZONE 'UTC'"),
            (Dialect::Postgres, "_numeric", Form::Native) => {
                format!("regexp_replace({quoted}::text, E'(\\\\.\\\\d*[1-9])0+\\\\M|\\\\.0+\\\\M', E'\\\\1', 'g')")
            }
            (Dialect::Postgres, name, Form::Json) if !name.starts_with("json") && name != "text" => format!("to_json({quoted})"),
            (Dialect::Postgres, _, Form::Bytes) => format!("encode({quoted}, 'hex')"),
            (Dialect::MySql, _, Form::Bits) => format!("BIN({quoted} + 0)"),
            // A stored shape is its SRID, followed by WKB.
            (Dialect::MySql, _, Form::Doubles) => format!("ST_AsText(ST_GeomFromWKB(SUBSTRING({quoted}, 5)))"),
            (Dialect::MySql, name, Form::Bytes) if MYSQL_SHAPES.contains(&name) => format!("LOWER(HEX(SUBSTRING({quoted}, 5)))"),
            (Dialect::MySql, _, Form::Bytes | Form::Native) => format!("LOWER(HEX({quoted}))"),
            // The server prints only six digits of a float, and pads ZEROFILL.
            (Dialect::MySql, _, Form::Float | Form::Double) => format!("{quoted} + 0e0"),
            (Dialect::MySql, name, _) if name.ends_with("int") || ["decimal", "year", "bit"].contains(&name) => format!("{quoted} + 0"),
            _ => quoted.to_owned(),
        }
    }
}

impl Form {
    /// `None` if the two have no common form.
    pub(super) fn common(source: SqlType<'_>, copy: SqlType<'_>) -> Option<Self> {
        let is_plain_array = ["_text", "_varchar", "_int2", "_int4", "_int8", "_bool", "_uuid"].contains(&source.name);
        let is_across = source.dialect != copy.dialect;
        match (source.form(), copy.form()) {
            _ if is_across && source.name == "bit" && copy.name == "bit" => Some(Self::Bits),
            _ if is_across && source.dialect == Dialect::MySql && source.name == "point" && copy.name == "point" => Some(Self::Doubles),
            (_, Self::Bytes) if source.dialect == Dialect::MySql && MYSQL_SHAPES.contains(&source.name) => Some(Self::Bytes),
            _ if ["vector", "halfvec"].contains(&source.name) && ["_float4", "_float8", "json", "longtext"].contains(&copy.name) => {
                Some(Self::Floats)
            }
            (Self::Native, Self::Native) => {
                let is_same = source.name == copy.name || ["_text", "geometry"].contains(&copy.name);
                (source.dialect == copy.dialect && is_same).then_some(Self::Native)
            }
            // Parsing would round long numbers.
            (Self::Json, Self::Json)
                if source.dialect == Dialect::Postgres && copy.dialect == source.dialect && source.name == copy.name =>
            {
                Some(Self::Text)
            }
            // MariaDB's JSON is text.
            (Self::Json, Self::Text) | (Self::Text, Self::Json) => Some(Self::Json),
            (Self::Native, Self::Json | Self::Text) if is_plain_array => Some(Self::Json),
            (Self::Native, Self::Digits) if source.name == "bit" => Some(Self::Digits),
            (Self::Native, Self::Text) if source.dialect == Dialect::Postgres && copy.dialect == source.dialect => Some(Self::Text),
            (Self::Float, Self::Double) => Some(Self::Float),
            (own, other) => (own == other).then_some(own),
        }
    }

    pub(super) fn normalize(self, text: &str) -> Cow<'_, str> {
        let normal = match self {
            Self::Text | Self::Bytes | Self::Native => None,
            Self::Digits if text.contains('.') => return text.trim_end_matches('0').trim_end_matches('.').into(),
            Self::Digits => None,
            Self::Bits => return text.trim_start_matches('0').into(),
            Self::Floats | Self::Doubles => {
                let parts =
                    text.trim_start_matches("POINT").split(['(', ')', '[', ']', '{', '}', ',', ' ']).filter(|part| !part.is_empty());
                let form = if self == Self::Floats { Self::Float } else { Self::Double };
                Some(Vec::from_iter(parts.map(|part| form.normalize(part))).join(","))
            }
            Self::Float => text.parse::<f64>().ok().map(|number| (number as f32).to_string()),
            Self::Double => text.parse::<f64>().ok().map(|number| number.to_string()),
            Self::Json => serde_json::from_str::<Json>(text).ok().map(|json| milena_connect_api::support::canonical(&json)),
        };
        normal.map_or(text.into(), Cow::Owned)
    }
}
