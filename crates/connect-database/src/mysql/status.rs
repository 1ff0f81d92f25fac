//! Asks the server how far its binary log and its commits have come.
//!
//! A transaction is written to the log, where a reader can see it, before queries see its changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_connect_api::{Error, Result};
use milena_support::CollectByInsert;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};
use tokio::time::Instant;

use super::client::error;
use super::gtid::GtidSet;
use super::{BinlogPosition, MySql};
use crate::capture::Position;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Counts the anonymous transactions that are logged after a position. On a busy server, some transaction is always committing.
struct Successors {
    next: BinlogPosition,
    count: u64,
}

/// The file, its size, `binlog_do_db` and `binlog_ignore_db`.
pub(super) async fn log_status(connection: &mut Conn) -> Result<Row> {
    // MySQL 8.2 added the new name, and 8.4 removed the old one. A proxy may report another version than its server has.
    let mut statements = ["SHOW MASTER STATUS", "SHOW BINARY LOG STATUS"];
    if ((8, 2, 0)..(10, 0, 0)).contains(&connection.server_version()) {
        statements.reverse();
    }
    let status = match connection.query_first(statements[0]).await {
        Err(mysql_async::Error::Server(reported)) if reported.code == 1064 => connection.query_first(statements[1]).await,
        status => status,
    };
    status.map_err(error)?.ok_or_else(|| Error::failed("the server has no binary log"))
}

pub(super) async fn end_of_log(connection: &mut Conn) -> Result<BinlogPosition> {
    let status = log_status(connection).await?;
    let position = status.get_opt(0).and_then(Result::ok).zip(status.get_opt(1).and_then(Result::ok));
    position
        .map(|(file, pos)| BinlogPosition::new(file, pos))
        .ok_or_else(|| Error::retriable("the server reports no usable position in its binary log"))
}

/// On MariaDB, the position of the session's snapshot, or else of the last commit.
pub(super) async fn committed_position(connection: &mut Conn) -> Result<BinlogPosition> {
    let mut status = statuses(connection, "binlog_snapshot_%").await?;
    let position = status.remove("Binlog_snapshot_file").zip(status.get("Binlog_snapshot_position").and_then(|pos| pos.parse().ok()));
    position
        .map(|(file, pos)| BinlogPosition::new(file, pos))
        .ok_or_else(|| Error::retriable("the server reports no usable position for its snapshot"))
}

/// Returns the end of the log, once queries see every transaction before it. `None` if that takes longer than `timeout`.
pub(super) async fn visible_end(server: &MySql, connection: &mut Conn, timeout: Duration) -> Result<Option<BinlogPosition>> {
    let (end, deadline) = (end_of_log(connection).await?, Instant::now() + timeout);
    let mut pending = if server.is_mariadb { BTreeSet::new() } else { owned_gtids(connection).await? };
    let mut anonymous = (!server.is_mariadb).then(|| Successors { next: end.clone(), count: 0 });
    loop {
        // On MySQL, a transaction owns its GTID, or counts as anonymous, from before it is logged until it is visible.
        if !pending.is_empty() {
            pending = &pending & &owned_gtids(connection).await?;
        }
        if let Some(successors) = &mut anonymous
            && successors.are_all_that_is_ongoing(server, connection).await?
        {
            anonymous = None;
        }
        if pending.is_empty() && anonymous.is_none() && (!server.is_mariadb || committed_position(connection).await?.has_reached(&end)) {
            return Ok(Some(end));
        }
        if Instant::now() >= deadline {
            return Ok(None);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The server's transactions, and a position that is after all of them.
pub(super) async fn executed(server: &MySql, connection: &mut Conn) -> Result<(GtidSet, BinlogPosition)> {
    let gtids = gtid_variable(connection, if server.is_mariadb { "gtid_binlog_pos" } else { "gtid_executed" }).await?;
    Ok((gtids, end_of_log(connection).await?))
}

pub(super) async fn gtid_variable(connection: &mut Conn, name: &str) -> Result<GtidSet> {
    variable(connection, name).await?.try_into().map_err(Error::failed)
}

impl Successors {
    /// Whether every anonymous transaction before the position is visible.
    async fn are_all_that_is_ongoing(&mut self, server: &MySql, connection: &mut Conn) -> Result<bool> {
        let ongoing = statuses(connection, "Ongoing_anonymous_transaction_count").await?.into_values().find_map(|count| count.parse().ok());
        // Transactions become visible in the order of the log, and all of a file's do before the next file begins.
        if ongoing.is_some_and(|ongoing: u64| ongoing <= self.count) || end_of_log(connection).await?.file != self.next.file {
            return Ok(true);
        }
        if server.orders_commits {
            for event in events(connection, &self.next, 1000).await? {
                self.count += u64::from(event.get::<String, _>("Event_type").is_some_and(|kind| kind == "Anonymous_Gtid"));
                self.next.pos = self.next.pos.max(event.get_opt("End_log_pos").and_then(Result::ok).unwrap_or_default());
            }
        }
        Ok(false)
    }
}

/// The server's descriptions of at most `limit` events, from `position` on.
pub(super) async fn events(connection: &mut Conn, position: &BinlogPosition, limit: usize) -> Result<Vec<Row>> {
    let file = mysql_async::Value::from(&position.file).as_sql(false);
    connection.query(format!("SHOW BINLOG EVENTS IN {file} FROM {} LIMIT {limit}", position.pos)).await.map_err(error)
}

/// Each as `number#thread`.
async fn owned_gtids(connection: &mut Conn) -> Result<BTreeSet<String>> {
    Ok(variable(connection, "gtid_owned")
        .await?
        .split([',', ':'])
        .filter(|part| part.contains('#'))
        .map(|part| part.trim().to_owned())
        .collect_by_insert())
}

async fn variable(connection: &mut Conn, name: &str) -> Result<String> {
    Ok(connection.query_first::<Option<String>, _>(format!("SELECT @@global.{name}")).await.map_err(error)?.flatten().unwrap_or_default())
}

async fn statuses(connection: &mut Conn, pattern: &str) -> Result<BTreeMap<String, String>> {
    Ok(connection.query(format!("SHOW STATUS LIKE '{pattern}'")).await.map_err(error)?.into_iter().collect_by_insert())
}
