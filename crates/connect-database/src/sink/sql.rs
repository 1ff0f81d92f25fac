//! Generates the sink's statements. Names are always quoted, and the values of rows are always parameters.

use milena_connect_api::{Error, Result, Schema, Type};

use super::defaults::NewColumn;
use super::naming::Target;
use super::operation::{Action, Cell, Operation};
use super::parameter::{Parameter, bit_length, is_flat_array};
use crate::capture::mapping::{JSONB_PARAMETER, names};
use crate::quoting;

/// The start of the error for an integer overflow in MySQL.
pub(super) const COLLISION_ERROR: &str = "ERROR 1690 ";
const MYSQL_TEXT_KEY: &str = "VARCHAR(255)";
/// InnoDB's limit, and a bound for a part of the key that is no text.
const MYSQL_MAX_KEY_BYTES: usize = 3072;
const MYSQL_KEY_PART_BYTES: usize = 255;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    Postgres,
    MySql,
}

impl Dialect {
    /// Whether this build has the database's driver.
    pub(super) fn is_built(self) -> bool {
        match self {
            Self::Postgres => cfg!(feature = "postgres"),
            Self::MySql => cfg!(feature = "mysql"),
        }
    }

    pub(super) fn missing_feature(self) -> Error {
        let feature = match self {
            Self::Postgres => "postgres",
            Self::MySql => "mysql",
        };
        Error::config(format_args!("connection.url needs the Cargo feature {feature}, which this build lacks"))
    }

    pub(super) fn defers_constraints(self) -> bool {
        self == Self::Postgres
    }

    /// The parameters are the cells of `rows` operations of this shape, in order.
    pub(super) fn statement(self, action: Action, operation: &Operation, rows: usize) -> Result<String> {
        let (table, cells) = (self.table(&operation.target)?, &operation.cells);
        let names = cells.iter().map(|cell| self.quote(&cell.column)).collect::<Result<Vec<_>>>()?;
        let (values, key) = names.split_at(cells.len() - operation.key().count());
        let equalities = |range: std::ops::Range<usize>, separator| {
            range.map(|index| format!("{} = {}", names[index], self.operand(index, &cells[index]))).collect::<Vec<_>>().join(separator)
        };
        let condition = || equalities(values.len()..cells.len(), " AND ");
        let insert = || {
            let row = |row: usize| {
                (0..cells.len()).map(|index| self.marker(row * cells.len() + index, &cells[index])).collect::<Vec<_>>().join(", ")
            };
            // A copy has the source's values, also in an identity column.
            let overriding = if operation.is_defined && self == Self::Postgres { " OVERRIDING SYSTEM VALUE" } else { "" };
            format!(
                "INSERT INTO {table} ({}){overriding} VALUES ({})",
                names.join(", "),
                (0..rows).map(row).collect::<Vec<_>>().join("), (")
            )
        };
        // A row that has only a key still needs an assignment.
        let assignments = |new_value: fn(&String) -> String| {
            if values.is_empty() { key } else { values }
                .iter()
                .map(|name| format!("{name} = {}", new_value(name)))
                .collect::<Vec<_>>()
                .join(", ")
        };
        Ok(match (action, self) {
            (Action::Insert, _) => insert(),
            (Action::Upsert, Self::Postgres) if operation.is_defined && values.is_empty() => {
                format!("{} ON CONFLICT ({}) DO NOTHING", insert(), key.join(", "))
            }
            (Action::Upsert, Self::Postgres) => {
                format!("{} ON CONFLICT ({}) DO UPDATE SET {}", insert(), key.join(", "), assignments(|name| format!("EXCLUDED.{name}")))
            }
            (Action::Upsert, Self::MySql) => {
                let guard = if operation.may_collide { collision_guard(key) } else { String::new() };
                format!("{} ON DUPLICATE KEY UPDATE {guard}{}", insert(), assignments(|name| format!("VALUES({name})")))
            }
            (Action::Patch, _) if values.is_empty() => format!("UPDATE {table} SET {0} = {0} WHERE {1}", key[0], condition()),
            (Action::Update | Action::Patch, _) => {
                format!("UPDATE {table} SET {} WHERE {}", equalities(0..values.len(), ", "), condition())
            }
            (Action::Delete, _) => format!("DELETE FROM {table} WHERE {}", condition()),
            (Action::Remove, _) => self.removal(&table, &names, cells),
            // MySQL's TRUNCATE would commit the batch's transaction.
            (Action::Truncate, _) => format!("DELETE FROM {table}"),
        })
    }

    /// Deletes one of the rows that equal `cells`, whose quoted `names` it is given.
    fn removal(self, table: &str, names: &[String], cells: &[Cell]) -> String {
        let is_equal = |(index, (name, cell)): (usize, (&String, &Cell))| {
            let value = self.operand(index, &Cell { in_key: true, ..cell.clone() });
            match (self, self.column_type(cell).trim_end_matches("[]")) {
                (Self::Postgres, _) if cell.value == Parameter::Null => format!("{name} IS NULL AND {value}::text IS NULL"),
                // These types have no equality. The CASE gives the parameter the type of the column.
                (Self::Postgres, "json" | "xml" | "point") => {
                    format!("{name}::text = (CASE WHEN false THEN {name} ELSE {value} END)::text")
                }
                (Self::Postgres, _) => format!("{name} = {value}"),
                (Self::MySql, "JSON") => format!("JSON_EXTRACT({name}, '$') <=> JSON_EXTRACT({value}, '$')"),
                // A collation can ignore case and trailing spaces.
                (Self::MySql, "LONGTEXT") => format!("CAST(CONVERT({name} USING utf8mb4) AS BINARY) <=> CAST({value} AS BINARY)"),
                (Self::MySql, "GEOMETRY") => format!("CAST({name} AS BINARY) <=> {value}"),
                (Self::MySql, _) => format!("{name} <=> {value}"),
            }
        };
        let condition = Vec::from_iter(names.iter().zip(cells).enumerate().map(is_equal)).join(" AND ");
        match self {
            Self::Postgres => format!(
                "DELETE FROM {table} t USING (SELECT tableoid AS part, ctid AS place FROM {table} WHERE {condition} LIMIT 1) found \
                 WHERE t.tableoid = found.part AND t.ctid = found.place"
            ),
            Self::MySql => format!("DELETE FROM {table} WHERE {condition} LIMIT 1"),
        }
    }

    /// `key_collation` is that of the text columns in the key.
    pub(super) fn create_table(self, target: &Target, cells: &[Cell], key_collation: Option<&str>) -> Result<String> {
        let (key, others): (Vec<_>, Vec<_>) = cells.iter().partition(|cell| cell.in_key);
        let mut parts = key.iter().chain(&others).map(|cell| self.definition(cell, &key, key_collation)).collect::<Result<Vec<_>>>()?;
        let key = key.iter().map(|cell| self.quote(&cell.column)).collect::<Result<Vec<_>>>()?;
        parts.extend((!key.is_empty()).then(|| format!("PRIMARY KEY ({})", key.join(", "))));
        // A binary collation keeps keys apart that differ in case or accents.
        let options = if self == Self::MySql { " CHARACTER SET utf8mb4 COLLATE utf8mb4_bin" } else { "" };
        Ok(format!("CREATE TABLE IF NOT EXISTS {} ({}){options}", self.table(target)?, parts.join(", ")))
    }

    /// The name and the type of `cell` in a table with the columns `key`.
    pub(super) fn definition(self, cell: &Cell, key: &[&Cell], key_collation: Option<&str>) -> Result<String> {
        let column = self.column(cell)?;
        let Some(name) = column.strip_suffix(MYSQL_TEXT_KEY) else { return Ok(column) };
        let collation = key_collation.map(|name| format!(" COLLATE {name}")).unwrap_or_default();
        Ok(format!("{name}VARCHAR({}){collation}", mysql_text_key_length(key)))
    }

    pub(super) fn add_columns(self, target: &Target, added: &[NewColumn], has_defaults: bool) -> Result<String> {
        let mut columns = Vec::new();
        for new in added {
            let column = self.column(&new.cell)?;
            // MySQL takes the default of these types only as an expression.
            let is_large = self == Self::MySql && ["LONGTEXT", "LONGBLOB", "JSON", "GEOMETRY"].iter().any(|name| column.ends_with(name));
            columns.push(match new.literal(self, is_large).filter(|_| has_defaults) {
                Some(literal) if is_large => format!("ADD COLUMN {column} DEFAULT ({literal})"),
                Some(literal) => format!("ADD COLUMN {column} DEFAULT {literal}"),
                None => format!("ADD COLUMN {column}"),
            });
        }
        Ok(format!("ALTER TABLE {} {}", self.table(target)?, columns.join(", ")))
    }

    /// An invalid name is not a data error, because it would refuse every record of a topic.
    pub(crate) fn table(self, target: &Target) -> Result<String> {
        let parts = target.namespace.iter().chain([&target.table]).map(|name| self.quote(name)).collect::<Result<Vec<_>>>();
        Ok(parts.map_err(|error| Error::failed(error).context("invalid table name"))?.join("."))
    }

    pub(crate) fn quote(self, name: &str) -> Result<String> {
        match self {
            Self::Postgres => quoting::postgres(name),
            Self::MySql => quoting::mysql(name),
        }
    }

    fn marker(self, index: usize, cell: &Cell) -> String {
        match self {
            Self::Postgres => format!("${}", index + 1),
            // Otherwise the bytes count as text in the character set of the connection.
            Self::MySql if cell.is_binary() => "CAST(? AS BINARY)".to_owned(),
            Self::MySql => "?".to_owned(),
        }
    }

    /// MySQL would compare a decimal key with text as a double, which can match other rows. It would read the bytes of a bit
    /// string as the text of a number.
    fn operand(self, index: usize, cell: &Cell) -> String {
        let is_decimal = matches!(cell.schema.name(), Some(Schema::DECIMAL | names::VARIABLE_DECIMAL));
        let is_bit_column = cell.schema.name() == Some(names::BITS) && bit_length(&cell.schema).is_some_and(|length| length <= 64);
        match self {
            Self::MySql if cell.in_key && is_decimal => format!("CAST(? AS {})", mysql_type(&cell.schema, true)),
            Self::MySql if cell.in_key && is_bit_column => "CAST(CONV(HEX(CAST(? AS BINARY)), 16, 10) AS UNSIGNED)".to_owned(),
            _ => self.marker(index, cell),
        }
    }

    fn column(self, cell: &Cell) -> Result<String> {
        Ok(format!("{} {}", self.quote(&cell.column)?, self.column_type(cell)))
    }

    pub(super) fn column_type(self, cell: &Cell) -> String {
        match self {
            Self::Postgres if cell.schema.parameters().contains_key(JSONB_PARAMETER) => {
                postgres_type(&cell.schema).replace("json", "jsonb")
            }
            // `json` has no equality, which a key needs.
            Self::Postgres if cell.in_key && cell.schema.name() == Some(names::JSON) => "jsonb".to_owned(),
            Self::Postgres => postgres_type(&cell.schema),
            Self::MySql => mysql_type(&cell.schema, cell.in_key),
        }
    }
}

/// An assignment that changes nothing, but fails with [`COLLISION_ERROR`] if the row that MySQL is about to overwrite has another key.
/// MySQL has no function that raises an error, so it overflows the largest integer.
fn collision_guard(key: &[String]) -> String {
    let is_same = key.iter().map(|name| format!("{name} <=> VALUES({name})")).collect::<Vec<_>>().join(" AND ");
    format!("{0} = IF(~0 + (NOT ({is_same})), {0}, {0}), ", key[0])
}

/// The characters that each text column of `key` can have. They share what the index has room for, at four bytes each.
fn mysql_text_key_length(key: &[&Cell]) -> usize {
    let bytes = |name: &str| match name {
        MYSQL_TEXT_KEY => 0,
        "BOOLEAN" | "SMALLINT" | "DATE" | "INT" | "FLOAT" => 4,
        "BIGINT" | "DOUBLE" | "TIME(6)" | "DATETIME(6)" => 8,
        _ => MYSQL_KEY_PART_BYTES,
    };
    let types = Vec::from_iter(key.iter().map(|cell| mysql_type(&cell.schema, true)));
    let texts = types.iter().filter(|name| *name == MYSQL_TEXT_KEY).count();
    (MYSQL_MAX_KEY_BYTES.saturating_sub(types.iter().map(|name| bytes(name)).sum()) / 4 / texts.max(1)).clamp(1, 255)
}

fn postgres_type(schema: &Schema) -> String {
    let name = match (schema.name().unwrap_or_default(), schema.kind()) {
        (Schema::DECIMAL | names::VARIABLE_DECIMAL, _) => "numeric",
        (Schema::DATE | names::DATE, _) => "date",
        (Schema::TIME | names::TIME | names::MICRO_TIME | names::NANO_TIME, _) => "time",
        (Schema::TIMESTAMP | names::TIMESTAMP | names::MICRO_TIMESTAMP | names::NANO_TIMESTAMP, _) => "timestamp",
        (names::ZONED_TIMESTAMP, _) => "timestamptz",
        (names::ZONED_TIME, _) => "timetz",
        (names::MICRO_DURATION | names::INTERVAL, _) => "interval",
        (names::UUID, _) => "uuid",
        (names::XML, _) => "xml",
        (names::BITS, _) => return bit_length(schema).map_or("varbit".to_owned(), |length| format!("bit({length})")),
        (names::POINT, _) => "point",
        (names::GEOMETRY | names::GEOGRAPHY, _) | (_, Type::Bytes) => "bytea",
        (_, Type::Array(item)) if is_flat_array(schema) => return format!("{}[]", postgres_type(item)),
        // `jsonb` would refuse `\u0000` and reformat the text.
        (names::JSON, _) => "json",
        (_, Type::Array(_) | Type::Map(..) | Type::Struct(_)) => "jsonb",
        (_, Type::Boolean) => "boolean",
        (_, Type::Int8 | Type::Int16) => "smallint",
        (_, Type::Int32) => "integer",
        (_, Type::Int64) => "bigint",
        (_, Type::Float32) => "real",
        (_, Type::Float64) => "double precision",
        (_, Type::String) => "text",
    };
    name.to_owned()
}

/// A key column needs a bounded length.
fn mysql_type(schema: &Schema, in_key: bool) -> String {
    let name = match (schema.name().unwrap_or_default(), schema.kind()) {
        (Schema::DECIMAL | names::VARIABLE_DECIMAL, _) => return format!("DECIMAL(65, {})", schema.scale().unwrap_or(30).clamp(0, 30)),
        (Schema::DATE | names::DATE, _) => "DATE",
        (Schema::TIME | names::TIME | names::MICRO_TIME | names::NANO_TIME, _) => "TIME(6)",
        (Schema::TIMESTAMP | names::TIMESTAMP | names::MICRO_TIMESTAMP | names::NANO_TIMESTAMP | names::ZONED_TIMESTAMP, _) => {
            "DATETIME(6)"
        }
        (names::UUID, _) => "CHAR(36)",
        (names::BITS, _) => {
            return bit_length(schema).filter(|length| *length <= 64).map_or("LONGBLOB".to_owned(), |length| format!("BIT({length})"));
        }
        (names::GEOMETRY | names::GEOGRAPHY | names::POINT, _) => "GEOMETRY",
        (names::JSON, _) | (_, Type::Array(_) | Type::Map(..) | Type::Struct(_)) => "JSON",
        (_, Type::Boolean) => "BOOLEAN",
        (_, Type::Int8 | Type::Int16) => "SMALLINT",
        (_, Type::Int32) => "INT",
        (_, Type::Int64) => "BIGINT",
        (_, Type::Float32) => "FLOAT",
        (_, Type::Float64) => "DOUBLE",
        (_, Type::String) if in_key => MYSQL_TEXT_KEY,
        (_, Type::String) => "LONGTEXT",
        (_, Type::Bytes) if in_key => "VARBINARY(255)",
        (_, Type::Bytes) => "LONGBLOB",
    };
    name.to_owned()
}
