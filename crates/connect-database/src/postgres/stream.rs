//! Turns the messages of `pgoutput` into changes, and tracks the position between and within transactions.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use milena_connect_api::{Error, Result, Value};
use pg_walstream::{LogicalReplicationMessage as Message, LogicalReplicationParser, TupleData};

use super::catalog::{Catalog, Relation};
use super::client::Text;
use super::replication::Messages;
use super::{WalPosition, origin};
use crate::PLACEHOLDER;
use crate::capture::output::{Change, Output};
use crate::capture::table::{Row, TableName};

/// PostgreSQL counts microseconds from the year 2000.
const EPOCH_MICROS: i64 = 946_684_800_000_000;

struct Reader<'a> {
    catalog: &'a Catalog,
    output: &'a mut Output<WalPosition>,
    /// By OID; `None` for a table that is not captured.
    relations: BTreeMap<u32, Option<Relation>>,
    transaction: Option<Transaction>,
}

#[derive(Clone, Copy)]
struct Transaction {
    commit_lsn: u64,
    id: u32,
    micros: i64,
    changes: u64,
}

/// A change with its rows in text form.
enum Logged<'a> {
    Insert(&'a TupleData),
    Update(Option<&'a TupleData>, &'a TupleData),
    Delete(&'a TupleData),
    Truncate,
}

/// Returns when all transactions that commit before the LSN `until` are read.
pub(super) async fn read(messages: &mut Messages, catalog: &Catalog, output: &mut Output<WalPosition>, until: u64) -> Result<()> {
    let mut reader = Reader { catalog, output, relations: BTreeMap::new(), transaction: None };
    let mut parser = LogicalReplicationParser::with_protocol_version(1);
    while reader.output.position.lsn < until {
        let mut frame: Bytes = reader.output.wait(messages.next()).await??;
        let malformed = |error| Error::failed(format_args!("malformed replication message: {error}"));
        let (kind, lsn) = (frame.try_get_u8().map_err(malformed)?, frame.try_get_u64().map_err(malformed)?);
        let done_before = match kind {
            // A keepalive carries the position up to which the server has decoded.
            b'k' => Some(lsn).filter(|_| reader.transaction.is_none()),
            b'w' => {
                // The end of the log, and the time of sending.
                frame.try_get_u128().map_err(malformed)?;
                let message = parser.parse_wal_message_bytes(frame).map_err(Error::failed)?.message;
                Box::pin(reader.on_message(message, lsn)).await?
            }
            _ => return Err(Error::failed(format_args!("unknown replication message type {kind}"))),
        };
        let position = &mut reader.output.position;
        if let Some(lsn) = done_before.filter(|lsn| *lsn > position.lsn) {
            (position.lsn, position.changes) = (lsn.min(until), 0);
        }
    }
    reader.output.set_in_transaction(false);
    Ok(())
}

impl Reader<'_> {
    /// Returns the LSN before which all commits are now read, if the message says so.
    async fn on_message(&mut self, message: Message, lsn: u64) -> Result<Option<u64>> {
        match message {
            Message::Begin { final_lsn, timestamp, xid } => {
                let micros = timestamp.saturating_add(EPOCH_MICROS);
                self.transaction = Some(Transaction { commit_lsn: final_lsn, id: xid, micros, changes: 0 });
                self.output.set_in_transaction(true);
                return Ok(Some(final_lsn));
            }
            Message::Commit { end_lsn, .. } => {
                self.transaction = None;
                self.output.set_in_transaction(false);
                return Ok(Some(end_lsn));
            }
            Message::Relation { relation_id, namespace, relation_name, replica_identity, columns } => {
                let name = TableName::new(&*namespace, &*relation_name);
                // With the identities FULL and NOTHING, all columns or none are flagged.
                let relation = match (self.catalog.settings.captures(&name), matches!(replica_identity, b'd' | b'i')) {
                    (true, flags_are_key) => Some(self.catalog.relation(relation_id, name, &columns, flags_are_key).await?),
                    (false, _) => None,
                };
                self.relations.insert(relation_id, relation);
            }
            Message::Insert { relation_id, tuple } => self.on_change(relation_id, Logged::Insert(&tuple), lsn).await?,
            Message::Update { relation_id, old_tuple, new_tuple, .. } => {
                self.on_change(relation_id, Logged::Update(old_tuple.as_ref(), &new_tuple), lsn).await?;
            }
            Message::Delete { relation_id, old_tuple, .. } => self.on_change(relation_id, Logged::Delete(&old_tuple), lsn).await?,
            Message::Truncate { relation_ids, .. } => {
                for relation_id in relation_ids {
                    self.on_change(relation_id, Logged::Truncate, lsn).await?;
                }
            }
            Message::Type { .. } | Message::Origin { .. } | Message::Message { .. } => {}
            _ => return Err(Error::failed("the server sent a streamed or prepared transaction; use a slot without two-phase decoding")),
        }
        Ok(None)
    }

    async fn on_change(&mut self, oid: u32, logged: Logged<'_>, lsn: u64) -> Result<()> {
        let (Some(transaction), Some(relation)) = (&mut self.transaction, self.relations.get(&oid)) else {
            return Err(Error::failed("the server sent a change without its transaction or table"));
        };
        transaction.changes += 1;
        let Transaction { commit_lsn, id, micros, changes } = *transaction;
        if (commit_lsn, changes) <= (self.output.position.lsn, self.output.position.changes) {
            return Ok(());
        }
        if let Some(relation) = relation {
            let change = match logged {
                Logged::Insert(new) => Change::Insert(complete(self.catalog, relation, new, None, id).await?),
                Logged::Update(old, new) => {
                    let before = old.map(|old| decode(relation, old)).transpose()?;
                    let after = complete(self.catalog, relation, new, old.zip(before.as_ref()), id).await?;
                    Change::Update(before, after)
                }
                Logged::Delete(old) => Change::Delete(decode(relation, old)?),
                Logged::Truncate => Change::Truncate,
            };
            let origin = origin(&self.catalog.settings, &relation.table.name, micros, lsn, Some((commit_lsn, id)));
            self.output.change(&relation.table, change, origin)?;
        }
        self.output.position.changes = changes;
        Ok(())
    }
}

/// Decodes a new row, and fills in the TOAST values that the update left unchanged and the server did not log.
async fn complete(
    catalog: &Catalog,
    relation: &Relation,
    new: &TupleData,
    old: Option<(&TupleData, &Row)>,
    transaction: u32,
) -> Result<Row> {
    let (table, mut row) = (&relation.table, decode(relation, new)?);
    let mut missing: Vec<usize> =
        (0..row.len()).filter(|index| new.columns[*index].is_unchanged() && table.columns[*index].is_used()).collect();
    let old_cell = |index: usize| old.map(|(tuple, row)| (&tuple.columns[index], &row[index])).filter(|(cell, _)| cell.is_text());
    missing.retain(|index| old_cell(*index).map(|(_, value)| row[*index] = value.clone()).is_none());
    if missing.is_empty() {
        return Ok(row);
    }
    let has_new_key = old.is_some_and(|(_, before)| table.key_values(before).ne(table.key_values(&row)));
    let key_cells = (0..row.len()).filter(|index| table.columns[*index].in_key);
    let key: Vec<Text> = key_cells.map(|index| Text(new.columns[index].as_string().or_else(|| old_cell(index)?.0.as_string()))).collect();
    let text = catalog.settings.config.string(PLACEHOLDER.name)?;
    for index in missing {
        let placeholder = relation.codecs[index].placeholder(text);
        // Under a new key, no earlier record has the value.
        let needs_lookup = !key.is_empty() && (has_new_key || placeholder.is_none());
        let current = if needs_lookup { catalog.current_value(relation, index, &key, transaction).await? } else { None };
        row[index] = current.or(placeholder).unwrap_or_default();
    }
    Ok(row)
}

/// Unchanged TOAST values are null.
fn decode(relation: &Relation, tuple: &TupleData) -> Result<Row> {
    let Relation { table, codecs, .. } = relation;
    if tuple.columns.len() != codecs.len() {
        return Err(Error::failed(format_args!("a row of {} has {} columns instead of {}", table.name, tuple.columns.len(), codecs.len())));
    }
    let values = table.columns.iter().zip(codecs).zip(&tuple.columns).map(|((column, codec), cell)| match cell.data_type {
        _ if !column.is_used() => Ok(Value::Null),
        b'n' | b'u' => Ok(Value::Null),
        _ => str::from_utf8(cell.as_bytes())
            .map_err(Error::data)
            .and_then(|text| codec.parse(text))
            .map_err(|error| table.blame(column, error)),
    });
    values.collect()
}
