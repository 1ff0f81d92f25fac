//! Finds captured tables that the user may not read. The catalog hides them, so a snapshot would omit their rows without an error.
//!
//! The server checks privileges before it looks for a table, so a query shows whether a name is readable even if it does not exist.

use std::collections::BTreeMap;

use milena_connect_api::{Error, Result};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::MySql;
use super::catalog::{Storage, quote_table};
use super::client::error;
use crate::capture::table::TableName;

/// The name of no database and no table. Only a privilege on all of them covers it.
const ABSENT: &str = "milena-permission-probe-5f0c1e7a";

/// Fails if `table.include.list` names a table that the user may not read. Warns if a pattern could match one.
pub(super) async fn check_before_snapshot(server: &MySql, connection: &mut Conn, visible: &BTreeMap<TableName, Storage>) -> Result<()> {
    let config = &server.settings.config;
    let (tables, databases) = (config.list("table.include.list"), config.list("database.include.list"));
    let mut has_pattern = tables.is_empty();
    // The databases in which a pattern may match. `None` stands for any.
    let mut scopes = Vec::new();
    for entry in &tables {
        match entry.replace(r"\.", ".").split_once('.').map(|(database, table)| (literal(database), literal(table))) {
            Some((Some(database), Some(table))) => {
                let name = TableName::new(database, table);
                // The lists ignore case.
                let is_visible = visible.keys().any(|other| other.to_string().to_lowercase() == name.to_string().to_lowercase());
                if !is_visible && server.captures(&name) && server.settings.is_in_snapshot(&name) && is_denied(connection, &name).await? {
                    return Err(Error::failed(format_args!("copying {name} needs SELECT on it; grant that, or exclude the table")));
                }
            }
            Some((Some(database), None)) => scopes.push(Some(database)),
            Some((None, _)) | None => has_pattern = true,
        }
    }
    if has_pattern {
        scopes.extend(databases.iter().map(|database| literal(database)).chain(databases.is_empty().then_some(None)));
    }
    for database in scopes {
        if is_denied(connection, &TableName::new(database.clone().unwrap_or_else(|| ABSENT.to_owned()), ABSENT.to_owned())).await? {
            let hint = "tables without SELECT are not copied; grant it on the whole database, or name each table in table.include.list";
            tracing::warn!(database = ?database.as_deref().unwrap_or("*"), hint, "snapshot_limited_by_privileges");
        }
    }
    Ok(())
}

/// For a table that the log has and the catalog lacks. Fails if a snapshot would have copied it, had the user been allowed to.
pub(super) async fn check_unlisted(server: &MySql, connection: &mut Conn, name: &TableName) -> Result<()> {
    let settings = &server.settings;
    let takes_snapshots = ["initial", "when_needed", "always"].iter().any(|mode| settings.config.is("snapshot.mode", mode));
    // The signal table's earlier rows are not needed.
    let is_copied = takes_snapshots && (settings.repairs || settings.is_in_snapshot(name)) && !settings.is_signal_table(name);
    if is_copied && is_denied(connection, name).await? {
        return Err(Error::failed(format_args!(
            "the user lacks SELECT on {name}, so a snapshot has not copied its rows; grant that and request an incremental snapshot, \
             or exclude the table"
        )));
    }
    Ok(())
}

/// `pattern` if it matches only itself.
fn literal(pattern: &str) -> Option<String> {
    let is_plain = |letter: char| letter.is_alphanumeric() || "_- ".contains(letter);
    (!pattern.is_empty() && pattern.chars().all(is_plain)).then(|| pattern.to_owned())
}

async fn is_denied(connection: &mut Conn, name: &TableName) -> Result<bool> {
    match connection.query_drop(format!("SELECT 1 FROM {} LIMIT 0", quote_table(name)?)).await {
        // Access to the database, or to the table, is denied.
        Err(mysql_async::Error::Server(refusal)) if matches!(refusal.code, 1044 | 1142) => Ok(true),
        // The database or the table does not exist, or cannot have this name.
        Err(mysql_async::Error::Server(refusal)) if matches!(refusal.code, 1049 | 1146 | 1059 | 1102 | 1103) => Ok(false),
        result => result.map(|()| false).map_err(error),
    }
}
