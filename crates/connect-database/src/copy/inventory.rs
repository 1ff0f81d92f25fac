//! Lists the tables and columns of either database.

use milena_connect_api::Result;

use crate::capture::table::TableName;
use crate::quoting;
use crate::sink::connection::Connection;
use crate::sink::naming::Target;
use crate::sink::sql::Dialect;

const POSTGRES_TABLES: &str = "SELECT nspname, relname, (relkind = 'r')::int, pg_has_role(relowner, 'USAGE')::int, \
    (NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indimmediate AND (indisprimary OR indisreplident)) \
    AND relreplident <> 'f')::int, (relpersistence = 'u')::int FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
    WHERE relkind IN ('r', 'p') AND NOT relispartition AND relpersistence <> 't' AND c.oid >= 16384 ORDER BY 1, 2";
const MYSQL_TABLES: &str = "SELECT TABLE_SCHEMA, TABLE_NAME, 0, 1, TABLE_NAME NOT IN (SELECT TABLE_NAME FROM information_schema.COLUMNS \
    WHERE TABLE_SCHEMA = DATABASE() AND COLUMN_KEY = 'PRI'), 0 FROM information_schema.TABLES \
    WHERE TABLE_SCHEMA = DATABASE() AND TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED') ORDER BY 2";
/// A domain has its base type, and an enum that of text.
const POSTGRES_COLUMNS: &str = "SELECT attname, CASE b.typtype WHEN 'e' THEN 'text' ELSE b.typname END, \
    EXISTS (SELECT FROM pg_index WHERE indrelid = attrelid AND indisprimary AND attnum = ANY (indkey))::int, (attgenerated <> '')::int, \
    (b.typname IN ('numeric', '_numeric') AND atttypmod < 0 AND t.typtypmod < 0)::int, \
    EXISTS (SELECT FROM pg_index JOIN pg_class c ON c.oid = indrelid WHERE indrelid = attrelid AND indimmediate \
    AND CASE relreplident WHEN 'i' THEN indisreplident ELSE indisprimary END \
    AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1]))::int \
    FROM pg_attribute JOIN pg_type t ON t.oid = atttypid JOIN pg_type b ON b.oid = coalesce(nullif(t.typbasetype, 0), t.oid) \
    WHERE attnum > 0 AND NOT attisdropped";
const MYSQL_COLUMNS: &str = "SELECT COLUMN_NAME, DATA_TYPE, COLUMN_KEY = 'PRI', 0, 0, COLUMN_KEY = 'PRI' FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = DATABASE()";

pub(super) struct Listed {
    pub(super) name: TableName,
    /// Whether a query must say `ONLY` to leave out the tables that inherit from it.
    pub(super) may_have_heirs: bool,
    pub(super) is_owned: bool,
    pub(super) lacks_identity: bool,
    pub(super) is_unlogged: bool,
}

pub(super) struct Column {
    pub(super) name: String,
    /// Without its length or precision.
    pub(super) type_name: String,
    pub(super) in_key: bool,
    /// Whether it is in the key of the records, which in PostgreSQL follows the replica identity.
    pub(super) in_record_key: bool,
    /// Whether the log lacks it, because PostgreSQL generates it.
    pub(super) is_generated: bool,
    /// Whether it is a `numeric` of PostgreSQL, or an array of those, in which each value has its own scale.
    pub(super) has_free_scale: bool,
}

impl Listed {
    pub(super) fn target(&self) -> Target {
        Target { namespace: Some(self.name.namespace.clone()), table: self.name.table.clone() }
    }
}

pub(super) async fn tables(connection: &mut Connection) -> Result<Vec<Listed>> {
    let rows = connection.rows(if connection.dialect() == Dialect::Postgres { POSTGRES_TABLES } else { MYSQL_TABLES }).await?;
    let listed = |row: &Vec<String>| Listed {
        name: TableName::new(&row[0], &row[1]),
        may_have_heirs: row[2] == "1",
        is_owned: row[3] == "1",
        lacks_identity: row[4] == "1",
        is_unlogged: row[5] == "1",
    };
    Ok(rows.iter().map(listed).collect())
}

/// A summary of the IDs of PostgreSQL's large objects, which are not in its log. Empty if the database has none.
pub(super) async fn large_objects(connection: &mut Connection) -> Result<Vec<String>> {
    if connection.dialect() != Dialect::Postgres {
        return Ok(Vec::new());
    }
    Ok(connection.rows("SELECT count(*), sum(oid::bigint) FROM pg_largeobject_metadata HAVING count(*) > 0").await?.concat())
}

/// The table that has `name` in the ledger, where any dot may be part of a name or follow a schema.
pub(super) async fn find(connection: &mut Connection, name: &str) -> Result<Option<Target>> {
    let has_schemas = connection.dialect() == Dialect::Postgres;
    let dots = name.match_indices('.').map(|(index, _)| index).filter(|index| has_schemas && (1..name.len() - 1).contains(index));
    let mut candidates =
        Vec::from_iter(dots.map(|dot| Target { namespace: Some(name[..dot].to_owned()), table: name[dot + 1..].to_owned() }));
    candidates.push(Target { namespace: None, table: name.to_owned() });
    for candidate in candidates {
        // A name that is too long cannot be that of a table.
        if connection.dialect().table(&candidate).is_ok() && !columns(connection, &candidate).await?.is_empty() {
            return Ok(Some(candidate));
        }
    }
    Ok(None)
}

/// Empty if the table does not exist. In MySQL, it is in the connection's database.
pub(super) async fn columns(connection: &mut Connection, table: &Target) -> Result<Vec<Column>> {
    let query = match connection.dialect() {
        Dialect::Postgres => {
            let name = quoting::postgres_literal(&Dialect::Postgres.table(table)?)?;
            format!("{POSTGRES_COLUMNS} AND attrelid = to_regclass({name}) ORDER BY attnum")
        }
        Dialect::MySql => {
            let is_folded = connection.rows("SELECT 1 FROM DUAL WHERE @@lower_case_table_names = 1").await?.len() == 1;
            let name = if is_folded { table.table.to_lowercase() } else { table.table.clone() };
            format!("{MYSQL_COLUMNS} AND TABLE_NAME = {} ORDER BY ORDINAL_POSITION", quoting::mysql_hexadecimal(name.as_bytes()))
        }
    };
    let column = |row: &Vec<String>| Column {
        name: row[0].clone(),
        type_name: row[1].clone(),
        in_key: row[2] == "1",
        in_record_key: row[5] == "1",
        is_generated: row[3] == "1",
        has_free_scale: row[4] == "1",
    };
    Ok(connection.rows(&query).await?.iter().map(column).collect())
}
