//! Checks that the server's log continues at a stored position (D4), and after a failover finds that place by GTIDs.

use milena_connect_api::{Error, Result};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};

use super::client::error;
use super::dump::{Dump, Start};
use super::gtid::{Gtid, GtidSet};
use super::position::FIRST_EVENT;
use super::{BinlogPosition, MySql, status};
use crate::capture::{Gap, Position};

/// Returns the position on this server, with the server's IDs.
pub(super) async fn locate(server: &MySql, connection: &mut Conn, stored: &BinlogPosition) -> Result<Result<BinlogPosition, Gap>> {
    let BinlogPosition { file, pos, .. } = stored;
    let logs: Vec<Row> = connection.query("SHOW BINARY LOGS").await.map_err(error)?;
    let logs: Vec<(String, u64)> = logs.iter().filter_map(|log| log.get(0).zip(log.get(1))).collect();
    let is_other_uuid = stored.server_uuid.is_some() && stored.server_uuid != server.uuid;
    let other_id = stored.server_id.filter(|id| *id != server.id || is_other_uuid);
    // Debezium's offset does not name its server.
    let is_unattributed = stored.server_id.is_none();
    let mismatch = match (other_id, logs.iter().find(|(name, _)| name == file), &stored.gtids) {
        (Some(id), ..) => Some(format!("the offset is from another server, with ID {id}")),
        (_, None, _) => Some(format!("the binary log {file} has been purged")),
        (_, Some((_, size)), _) if *size < u64::from(*pos) => Some(format!("the binary log {file} ends before the offset {pos}")),
        (.., Some(gtids)) if is_unattributed && !gtids.contains_all(&gtids_before(connection, file).await?) => {
            Some(format!("the binary log {file} follows transactions that the offset lacks"))
        }
        _ => None,
    };
    let position = match (mismatch, &stored.gtids) {
        (None, gtids) => BinlogPosition { gtids: gtids.clone().filter(|_| !is_unattributed), ..stored.clone() },
        // After a reset, the same server uses its GTIDs again for other transactions.
        (Some(reason), Some(gtids)) if server.has_gtids && (other_id.is_some() || is_unattributed) => {
            let Some(position) = relocate(server, connection, &logs, gtids).await? else {
                return Ok(Err(Gap(format!("{reason}, and this server's log does not continue after the GTIDs {gtids}"))));
            };
            tracing::info!(?reason, file = ?position.file, pos = position.pos, "resumed_by_gtid");
            position
        }
        (Some(reason), _) => return Ok(Err(Gap(reason))),
    };
    let created = position.created;
    let position = server.attribute(position).await?;
    Ok(match created.is_none_or(|created| position.created == Some(created)) {
        true => Ok(position),
        false => Err(Gap(format!("the binary log {file} has been reset since the offset"))),
    })
}

/// The start of the first transaction that is not `done`. `None` if such a transaction is missing from the log.
async fn relocate(server: &MySql, connection: &mut Conn, logs: &[(String, u64)], done: &GtidSet) -> Result<Option<BinlogPosition>> {
    let (executed, end) = status::executed(server, connection).await?;
    if !executed.contains_all(done) {
        let (cause, remedy) = ("a replica may be catching up", "if they are lost, reset the connector's offsets");
        return Err(Error::retriable(format_args!("the server lacks some of the captured transactions {done}; {cause}; {remedy}")));
    }
    if !server.is_mariadb && !done.contains_all(&status::gtid_variable(connection, "gtid_purged").await?) {
        return Ok(None);
    }
    for (file, _) in logs.iter().rev() {
        let before = gtids_before(connection, file).await?;
        if done.contains_all(&before) {
            return scan(server, BinlogPosition { gtids: Some(before), ..BinlogPosition::new(file.clone(), FIRST_EVENT) }, done, &end)
                .await;
        }
    }
    Ok(None)
}

/// Reads from `at`, whose GTIDs are those before it, to at most `end`.
///
/// MariaDB does not say which transactions its log lacks, so the last one that is `done` in each domain must be found.
async fn scan(server: &MySql, mut at: BinlogPosition, done: &GtidSet, end: &BinlogPosition) -> Result<Option<BinlogPosition>> {
    let (mut dump, mut first_new) = (Dump::open(server, &at).await?, None);
    let before: Vec<Gtid> = at.gtids.iter().flat_map(GtidSet::last_of_domains).collect();
    let mut unseen: Vec<Gtid> = done.last_of_domains().filter(|gtid| !before.contains(gtid)).collect();
    while !at.has_reached(end) && (first_new.is_none() || !unseen.is_empty()) {
        let logged = dump.next().await?;
        if let Some(start) = Start::of(&logged.event)? {
            let Some(gtid) = start.gtid else { return Ok(None) };
            if !done.contains(&gtid) {
                first_new.get_or_insert_with(|| at.clone());
            }
            unseen.retain(|last| *last != gtid);
            at.gtids.iter_mut().for_each(|gtids| gtids.insert(&gtid));
        }
        match logged.file {
            Some(file) => (at.file, at.pos) = (file, FIRST_EVENT),
            // Offsets wrap at 4 GiB.
            None if logged.end.is_some_and(|end| end < at.pos) => return Ok(None),
            None => at.pos = logged.end.unwrap_or(at.pos),
        }
    }
    let mut position = first_new.unwrap_or(at);
    // MySQL's reader skips the transactions that this server has logged in another order. MariaDB's repeats them.
    if !server.is_mariadb {
        position.gtids = Some(done.clone());
    }
    Ok(unseen.is_empty().then_some(position))
}

async fn gtids_before(connection: &mut Conn, file: &str) -> Result<GtidSet> {
    let events = status::events(connection, &BinlogPosition::new(file.to_owned(), FIRST_EVENT), 3).await?;
    let is_list = |event: &&Row| event.get::<String, _>("Event_type").is_some_and(|kind| kind == "Previous_gtids" || kind == "Gtid_list");
    let text = events.iter().find(is_list).and_then(|event| event.get::<String, _>("Info"));
    text.ok_or_else(|| Error::failed(format_args!("the binary log {file} starts without a list of GTIDs")))?
        .try_into()
        .map_err(Error::failed)
}
