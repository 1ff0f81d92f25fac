//! Reads the columns and keys of a target table, and changes the type of a column.

#[cfg(feature = "mysql")]
use milena_connect_api::Error;
use milena_connect_api::Result;
#[cfg(feature = "mysql")]
use mysql_async::prelude::Queryable;

use super::column::Column;
#[cfg(feature = "postgres")]
use super::column::{Capacity, ColumnKind, Generation};
use super::connection::{Connection, no_data_error};
use super::naming::Target;
use super::sql::Dialect;
#[cfg(feature = "mysql")]
use crate::mysql;
#[cfg(feature = "postgres")]
use crate::postgres;

/// It follows domains and arrays to their base type.
const POSTGRES_COLUMNS: &str = "WITH RECURSIVE steps (number, name, declared, type, modifier, is_array, is_domain, depth) AS ( \
    SELECT attnum, attname::text, format_type(atttypid, atttypmod), atttypid, atttypmod, false, false, 0 FROM pg_attribute \
    WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped \
    UNION ALL SELECT number, name, declared, CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END, \
    CASE typtype WHEN 'd' THEN typtypmod ELSE modifier END, is_array OR typtype <> 'd', is_domain OR typtype = 'd', depth + 1 \
    FROM steps JOIN pg_type ON oid = type WHERE typtype = 'd' OR typinput = 'array_in'::regproc) \
    SELECT DISTINCT ON (number) name, declared, typname::text, format_type(type, modifier), is_array, is_domain, \
    nullif(typrelid, 0)::regclass::text, (SELECT format_type(rngsubtype, NULL) FROM pg_range r \
    WHERE typtype IN ('r', 'm') AND type::text IN (rngtypid::text, to_jsonb(r) ->> 'rngmultitypid')), \
    (SELECT (to_jsonb(a) ->> 'attgenerated') <> '' FROM pg_attribute a WHERE attrelid = to_regclass($1) AND attnum = number) IS TRUE, \
    (SELECT attidentity = 'a' FROM pg_attribute WHERE attrelid = to_regclass($1) AND attnum = number) \
    FROM steps JOIN pg_type ON oid = type ORDER BY number, depth DESC";
const POSTGRES_IS_FILTERED: &str = "SELECT coalesce(row_security_active(to_regclass($1)), false)";
/// The columns of the indexes that `ON CONFLICT` can use.
const POSTGRES_ARBITERS: &str = "SELECT indexrelid, attname FROM pg_index JOIN pg_attribute ON attrelid = indrelid \
    AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1]) \
    WHERE indisunique AND indisvalid AND indimmediate AND NOT indisexclusion AND indpred IS NULL AND indexprs IS NULL";
const POSTGRES_EXTENSIONS: &str =
    "SELECT extname FROM pg_depend JOIN pg_extension e ON e.oid = refobjid WHERE classid = 'pg_class'::regclass AND deptype = 'e'";
const MYSQL_IS_VIEW: &str =
    "SELECT 1 FROM information_schema.VIEWS WHERE TABLE_SCHEMA = COALESCE(?, DATABASE()) AND TABLE_NAME = ? LIMIT 1";
const MYSQL_NO_SUCH_TABLE: u16 = 1146;

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Description {
    /// Empty if the table does not exist.
    pub(crate) columns: Vec<Column>,
    pub(super) keys: Keys,
    /// Whether row security can hide rows from a delete.
    pub(super) is_filtered: bool,
}

#[derive(Debug, Default, PartialEq)]
pub(super) enum Keys {
    /// PostgreSQL's upsert names its key, and the server checks it.
    #[default]
    Named,
    /// MySQL's upsert replaces a row that matches in any of these unique indexes.
    Indexes(Vec<UniqueIndex>),
    /// A view of MySQL.
    Unknown,
}

#[derive(Debug, PartialEq)]
pub(super) struct UniqueIndex {
    /// An expression has an empty name.
    pub(super) columns: Vec<String>,
    /// Whether it has only the first characters of a column.
    pub(super) has_prefix: bool,
}

impl Connection {
    pub(crate) async fn describe(&mut self, target: &Target) -> Result<Description> {
        let quoted = self.dialect().table(target)?;
        let description = match self {
            #[cfg(feature = "postgres")]
            Self::Postgres(connection) if connection.has_type_lock => {
                describe_postgres(&connection.session.client, &quoted).await.map_err(postgres::client::error)
            }
            #[cfg(feature = "postgres")]
            Self::Postgres(connection) => describe_in_transaction(&connection.session, &quoted).await,
            #[cfg(feature = "mysql")]
            Self::MySql(connection, ..) => match describe_mysql(connection, target, &quoted).await {
                Err(mysql_async::Error::Server(reported)) if reported.code == MYSQL_NO_SUCH_TABLE => Ok(Description::default()),
                described => described.map_err(mysql::client::error),
            },
        };
        description.map_err(no_data_error)
    }

    /// Whether an upsert into `target`, which exists, finds its row by the columns `key`.
    pub(crate) async fn can_upsert(&mut self, target: &Target, key: &[String]) -> Result<bool> {
        let is_in_key = |name: &String| key.iter().any(|column| column.eq_ignore_ascii_case(name));
        match self.describe(target).await?.keys {
            Keys::Unknown => Ok(true),
            Keys::Indexes(indexes) => Ok(indexes.iter().any(|index| index.columns.iter().all(is_in_key))),
            Keys::Named => {
                let oid = postgres_oid(target)?;
                let is_table = !self.rows(&format!("SELECT 1 FROM pg_class WHERE oid = {oid} AND relkind IN ('r', 'p')")).await?.is_empty();
                let rows = self.rows(&format!("{POSTGRES_ARBITERS} AND indrelid = {oid} ORDER BY 1")).await?;
                let is_key = |index: &[Vec<String>]| index.len() == key.len() && index.iter().all(|row| is_in_key(&row[1]));
                Ok(!is_table || rows.chunk_by(|a, b| a[0] == b[0]).any(is_key))
            }
        }
    }

    pub(super) async fn has_unique_index(&mut self, target: &Target) -> Result<bool> {
        Ok(match self.describe(target).await?.keys {
            Keys::Unknown => false,
            Keys::Indexes(indexes) => !indexes.is_empty(),
            Keys::Named => !self.rows(&format!("{POSTGRES_ARBITERS} AND indrelid = {}", postgres_oid(target)?)).await?.is_empty(),
        })
    }

    /// The extension of PostgreSQL that `target` is a part of.
    pub(crate) async fn extension_of(&mut self, target: &Target) -> Result<Option<String>> {
        if self.dialect() != Dialect::Postgres {
            return Ok(None);
        }
        Ok(self.rows(&format!("{POSTGRES_EXTENSIONS} AND objid = {}", postgres_oid(target)?)).await?.concat().pop())
    }

    /// Waits until no other sink changes a type. Otherwise a task with an older description could narrow a column again.
    pub(super) async fn lock_types(&mut self) -> Result<()> {
        match self {
            #[cfg(feature = "postgres")]
            Self::Postgres(connection) => {
                connection.has_type_lock = true;
                self.begin().await?;
                self.run("SELECT pg_advisory_xact_lock(hashtext('milena_widen_columns'))").await
            }
            #[cfg(feature = "mysql")]
            Self::MySql(connection, ..) => {
                let granted = connection.query_first("SELECT GET_LOCK('milena_widen_columns', 200) <=> 1").await;
                match granted.map_err(mysql::client::error)? {
                    Some(true) => Ok(()),
                    _ => Err(Error::retriable("another task is still changing the type of a column")),
                }
            }
        }
    }

    /// After a failure, closing the connection has the same effect.
    pub(super) async fn unlock_types(&mut self) -> Result<()> {
        match self {
            #[cfg(feature = "postgres")]
            Self::Postgres(connection) => {
                connection.has_type_lock = false;
                connection.session.commit().await
            }
            #[cfg(feature = "mysql")]
            Self::MySql(..) => self.run("DO RELEASE_LOCK('milena_widen_columns')").await,
        }
    }

    /// The statement that changes only the type of `column`.
    pub(super) async fn type_change(&mut self, target: &Target, column: &Column, new_type: &str) -> Result<String> {
        let table = self.dialect().table(target)?;
        let name = self.dialect().quote(&column.name)?;
        match self {
            #[cfg(feature = "postgres")]
            Self::Postgres(..) => {
                // The sink writes a float to a double as its shortest text. A plain cast would turn 0.1 into 0.10000000149011612.
                let is_float = matches!(column.capacity, Capacity::Float { .. });
                let conversion = if is_float { format!(" USING {name}::text::{new_type}") } else { String::new() };
                Ok(format!("ALTER TABLE {table} ALTER COLUMN {name} TYPE {new_type}{conversion}"))
            }
            #[cfg(feature = "mysql")]
            Self::MySql(connection, ..) => {
                // MODIFY drops every attribute that it does not repeat, such as a default or a check.
                let row: Option<mysql_async::Row> =
                    connection.query_first(format!("SHOW CREATE TABLE {table}")).await.map_err(mysql::client::error)?;
                let definition = row.and_then(|row| row.get_opt::<String, _>(1)?.ok()).unwrap_or_default();
                let attributes = mysql_attributes(&definition, column);
                let attributes = attributes.ok_or_else(|| Error::failed("SHOW CREATE TABLE does not list the column"))?;
                let attributes = if new_type == "longtext" { with_default_expression(attributes) } else { attributes.to_owned() };
                Ok(format!("ALTER TABLE {table} MODIFY {name} {new_type}{attributes}"))
            }
        }
    }
}

fn postgres_oid(target: &Target) -> Result<String> {
    Ok(format!("to_regclass({})", crate::quoting::postgres_literal(&Dialect::Postgres.table(target)?)?))
}

#[cfg(feature = "postgres")]
async fn describe_in_transaction(session: &postgres::session::Session, quoted: &str) -> Result<Description> {
    session.begin("").await?;
    let description = describe_postgres(&session.client, quoted).await.map_err(postgres::client::error)?;
    session.commit().await?;
    Ok(description)
}

#[cfg(feature = "postgres")]
async fn describe_postgres(client: &tokio_postgres::Client, quoted: &str) -> Result<Description, tokio_postgres::Error> {
    let is_filtered = client.query_one(POSTGRES_IS_FILTERED, &[&quoted]).await?.get(0);
    Ok(Description { columns: postgres_columns(client, quoted).await?, keys: Keys::Named, is_filtered })
}

/// Those of a table or of a composite type, which cannot contain itself.
#[cfg(feature = "postgres")]
async fn postgres_columns(client: &tokio_postgres::Client, quoted: &str) -> Result<Vec<Column>, tokio_postgres::Error> {
    let mut columns = Vec::new();
    for row in client.query(POSTGRES_COLUMNS, &[&quoted]).await? {
        let capacity = match (row.get(6), row.get(7)) {
            (Some(composite), _) => Capacity::Composite(Box::pin(postgres_columns(client, composite)).await?),
            (None, Some(bound)) => Capacity::Range(Box::new(Capacity::of_postgres(bound))),
            (None, None) => Capacity::of_postgres(row.get(3)),
        };
        let is_array = row.get(4);
        columns.push(Column {
            name: row.get(0),
            declared: row.get(1),
            kind: if is_array { ColumnKind::Other } else { ColumnKind::of_postgres(row.get(2)) },
            capacity,
            is_array,
            is_domain: row.get(5),
            replaces_null: false,
            numbers_null: false,
            unit_bytes: None,
            generation: match (row.get(8), row.get(9)) {
                (true, _) => Generation::Computed,
                (false, true) => Generation::Identity,
                (false, false) => Generation::None,
            },
        });
    }
    Ok(columns)
}

#[cfg(feature = "mysql")]
async fn describe_mysql(connection: &mut mysql_async::Conn, target: &Target, quoted: &str) -> mysql_async::Result<Description> {
    let text = |row: &mysql_async::Row, name: &str| {
        milena_connect_api::support::lossy_text(&row.get::<Option<Vec<u8>>, _>(name).flatten().unwrap_or_default())
    };
    let rows: Vec<mysql_async::Row> = connection.query(format!("SHOW FULL COLUMNS FROM {quoted}")).await?;
    let columns = Vec::from_iter(rows.iter().map(|row| Column::of_mysql(|name| text(row, name))));

    let mut parts: Vec<mysql_async::Row> = connection.query(format!("SHOW INDEX FROM {quoted}")).await?;
    if parts.is_empty() && connection.exec_first::<u8, _, _>(MYSQL_IS_VIEW, (&target.namespace, &target.table)).await?.is_some() {
        return Ok(Description { columns, keys: Keys::Unknown, is_filtered: false });
    }
    // MariaDB adds the hidden `row_end` to each unique index of a system-versioned table.
    let is_hidden = |name: String| name == "row_end" && columns.iter().all(|column| column.name != name);
    parts.retain(|part| text(part, "Non_unique") == "0" && !is_hidden(text(part, "Column_name")));
    let indexes = parts.chunk_by(|a, b| text(a, "Key_name") == text(b, "Key_name")).map(|index| UniqueIndex {
        columns: index.iter().map(|part| text(part, "Column_name")).collect(),
        has_prefix: index.iter().any(|part| !text(part, "Sub_part").is_empty()),
    });
    let keys = Keys::Indexes(indexes.collect());
    Ok(Description { columns, keys, is_filtered: false })
}

/// What follows the column's type in the result of `SHOW CREATE TABLE`, whose quotes depend on `sql_mode`.
fn mysql_attributes<'a>(definition: &'a str, column: &Column) -> Option<&'a str> {
    let starts = ["`", "\""].map(|quote| format!("  {quote}{}{quote} {}", column.name.replace(quote, &quote.repeat(2)), column.declared));
    let rest = definition.lines().find_map(|line| starts.iter().find_map(|start| line.strip_prefix(start)))?;
    Some(rest.strip_suffix(',').unwrap_or(rest))
}

/// Puts the default of a number column in parentheses, without which MySQL refuses it for a text column.
fn with_default_expression(attributes: &str) -> String {
    let parts = attributes.split_once(" DEFAULT '").and_then(|(before, rest)| Some((before, rest.split_once('\'')?)));
    parts.map_or_else(|| attributes.to_owned(), |(before, (number, after))| format!("{before} DEFAULT ('{number}'){after}"))
}
