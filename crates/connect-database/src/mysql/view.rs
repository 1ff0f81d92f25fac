//! Begins the transaction of a snapshot, and finds the position in the log that belongs to it.

use std::time::Duration;

use milena_connect_api::{Error, Result};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use tokio::time::Instant;

use super::client::{self, error};
use super::{BinlogPosition, MySql, catalog, status};

pub(super) const BEGIN: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY";
/// Writers queue behind a lock that waits, so it waits only briefly. Keys have at most 3072 bytes, which UTF-8 can triple.
pub(super) const SESSION: &str = "SET SESSION lock_wait_timeout = 10, max_sort_length = 12288, sort_buffer_size = 4194304";
/// For a database, for the server, for a table, and for an operation.
const ACCESS_DENIED: [u16; 4] = [1044, 1045, 1142, 1227];
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a snapshot without locks tries to begin between two commits.
const QUIET_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection for reading tables.
pub(super) async fn connect(server: &MySql) -> Result<Conn> {
    let mut connection = client::connect(&server.endpoint).await?;
    let unlimited = if server.is_mariadb { "SET SESSION max_statement_time = 0" } else { "SET SESSION max_execution_time = 0" };
    for statement in [SESSION, unlimited, "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ"] {
        connection.query_drop(statement).await.map_err(error)?;
    }
    Ok(connection)
}

/// Prepares a connection that reads the catalog while a snapshot holds its locks.
///
/// DDL that waits for the snapshot can hold another name that this connection needs. The server cannot see that deadlock, which stalls
/// the application. The timeout restarts the task, and so ends the snapshot.
pub(super) async fn limit_waits_beside_snapshot(connection: &mut Conn) -> Result<()> {
    connection.query_drop("SET SESSION lock_wait_timeout = 3").await.map_err(error)
}

/// The transaction sees every change of a captured table before the position. Only without locks can it also see later ones.
pub(super) async fn begin(server: &MySql, connection: &mut Conn) -> Result<BinlogPosition> {
    if server.is_mariadb {
        connection.query_drop(BEGIN).await.map_err(error)?;
        return status::committed_position(connection).await;
    }
    if server.settings.config.is("snapshot.locking.mode", "none") {
        return begin_unlocked(server, connection).await;
    }
    // Locking tables would end the snapshot's transaction.
    let mut locker = connect(server).await?;
    if !try_lock(&mut locker, "FLUSH TABLES WITH READ LOCK").await? {
        let tables = catalog::captured_tables(server, &mut locker).await?;
        let locks = tables.keys().map(|name| Ok(format!("{} READ", catalog::quote_table(name)?))).collect::<Result<Vec<_>>>()?;
        if locks.is_empty() {
            return begin_unlocked(server, connection).await;
        }
        if !try_lock(&mut locker, &format!("LOCK TABLES {}", locks.join(", "))).await? {
            return Err(Error::failed(
                "a snapshot needs the privilege RELOAD or LOCK TABLES; grant one, or set snapshot.locking.mode=none",
            ));
        }
    }
    connection.query_drop(BEGIN).await.map_err(error)?;
    let position = status::end_of_log(connection).await?;
    // This fails if the lock was lost with its connection.
    locker.query_drop("UNLOCK TABLES").await.map_err(error)?;
    locker.disconnect().await.map_err(error)?;
    Ok(position)
}

/// Returns false if the user lacks the privilege.
async fn try_lock(connection: &mut Conn, statement: &str) -> Result<bool> {
    match connection.query_drop(statement).await {
        Err(mysql_async::Error::Server(reported)) if ACCESS_DENIED.contains(&reported.code) => Ok(false),
        locked => locked.map(|()| true).map_err(error),
    }
}

async fn begin_unlocked(server: &MySql, connection: &mut Conn) -> Result<BinlogPosition> {
    let deadline = Instant::now() + QUIET_TIMEOUT;
    loop {
        let position = status::visible_end(server, connection, COMMIT_TIMEOUT).await?;
        let position = position.ok_or_else(|| Error::retriable(format_args!("a commit has been in progress for {COMMIT_TIMEOUT:?}")))?;
        connection.query_drop(BEGIN).await.map_err(error)?;
        let end = status::end_of_log(connection).await?;
        let is_late = Instant::now() >= deadline;
        if end != position && is_late {
            tracing::warn!(file = ?position.file, from = position.pos, to = end.pos, "snapshot_overlaps_log");
        }
        if end == position || is_late {
            return Ok(position);
        }
    }
}
