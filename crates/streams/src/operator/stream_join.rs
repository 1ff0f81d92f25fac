//! Joins two streams within a time window. Each side keeps its records in a window store, where the other side looks for partners.
//!
//! A left or outer join also keeps records without a partner in a third store until their window closes. Its key is the big-endian
//! timestamp, 1 for the left side or 0 for the right, and the record's key; its value packs the values of all such records.

use std::sync::Arc;

use fjall::Slice;

use super::recent::Recent;
use super::table::{JoinKind, Side};
use super::{Change, Context, Message, Operator, malformed, pack, stateless, unpack};
use crate::codec::concat;
use crate::store::{Access, Cursor, Read, TimedKey, fetch};
use crate::task::{Late, caught};
use crate::topology::{OperatorFactory, StoreId};
use crate::{JoinWindows, Result};

/// Decodes a key with a left and a right value, joins them and forwards the result.
pub(crate) type Emit = Arc<dyn Fn(Context<'_>, Option<&[u8]>, Option<&[u8]>, Option<&[u8]>) -> Result<()> + Send + Sync>;

#[derive(Clone)]
pub(crate) struct StreamJoin {
    kind: JoinKind,
    windows: JoinWindows,
    /// The left and the right window store.
    stores: (StoreId, StoreId),
    /// Their indexes. `None` if a processor also has access to a store, and could write to it.
    recent: Option<(Recent, Recent)>,
    unmatched: Option<StoreId>,
    emit: Emit,
    stream_time: i64,
    /// How far earlier runs have closed windows.
    kept_closed: i64,
    /// The unmatched records are scanned again when a window at this time has closed.
    scan_time: i64,
    /// No unmatched record is older, so scans can skip the deleted ones before it.
    earliest: i64,
}

/// Passes the records of one input to the [`StreamJoin`].
pub(crate) fn input(side: Side) -> OperatorFactory {
    stateless(move |context, message| context.forward_typed(side, message.encoded().clone()))
}

impl Operator for StreamJoin {
    fn init(&mut self, context: Context<'_>) -> Result<()> {
        self.stream_time = context.store(self.stores.0).max_timestamp().max(context.store(self.stores.1).max_timestamp());
        let (left, right) = self.stores;
        let users = context.task.environment.graph.nodes.iter().filter(|node| node.stores.contains(&left) || node.stores.contains(&right));
        if users.count() == 1 {
            let index = |store| -> Result<Recent> {
                let mut store = context.store_mut(store);
                store.discard_on_commit();
                let is_new = store.last_time() == 0 && store.backend().scan(&[], None, 1)?.is_empty();
                Ok(Recent::new(if is_new { 0 } else { store.last_time() + 1 }))
            };
            self.recent = Some((index(left)?, index(right)?));
        }
        Ok(())
    }

    fn process(&mut self, context: Context<'_>, message: Message<'_>) -> Result<()> {
        let (side, Change { key, value, .. }) = message.typed::<Side, Change>();
        let (store, now) = (side.order(self.stores.0, self.stores.1).0, context.timestamp);
        self.stream_time = self.stream_time.max(context.time());
        let (key, value) = match (key, value) {
            (Some(key), Some(value)) => (key, value),
            (None, Some(value)) if self.kind.keeps(side) => return self.emit(context, side, None, &value, None),
            (Some(_), None) => {
                context.store_mut(store).observe(context.time());
                return context.drop_null();
            }
            (None, _) => return context.drop_null(),
        };
        let local = {
            let mut store = context.store_mut(store);
            let tail = store.next_sequence();
            store.layout().local_key(TimedKey { key: &key, time: now, tail })
        };
        let is_stored = context.put(store, local, Some(value.clone()))?;
        // Once its window has closed, its partners may have expired or been emitted as unmatched.
        if !is_stored || !self.is_open(side, now) {
            context.task.drop_late(context, Late { store, key: &key, value: Some(&value), windows: 1, stream_time: self.stream_time })?;
        }
        if let Some((left, right)) = self.recent.as_mut().filter(|_| is_stored) {
            side.order(left, right).0.insert(key.clone(), value.clone(), now, context.store(store).earliest_live());
        }
        if context.time() == self.stream_time {
            self.emit_closed(context, side)?;
        }
        self.probe(context, side, &key, &value)
    }

    fn closed_windows(&self) -> Option<(StoreId, i64)> {
        Some((self.stores.0, self.closed()))
    }

    fn keep_closed(&mut self, until: i64) {
        self.kept_closed = until;
    }
}

impl StreamJoin {
    pub(crate) fn new(kind: JoinKind, windows: JoinWindows, stores: (StoreId, StoreId), unmatched: Option<StoreId>, emit: Emit) -> Self {
        // After a restart, the first record scans whatever was restored.
        Self {
            kind,
            windows,
            stores,
            recent: None,
            unmatched,
            emit,
            stream_time: 0,
            kept_closed: i64::MIN,
            scan_time: i64::MIN,
            earliest: 0,
        }
    }

    /// How much earlier and later than a record of `side` its partner may be.
    fn reach(&self, side: Side) -> (i64, i64) {
        side.order(self.windows.before, self.windows.after)
    }

    fn is_open(&self, side: Side, timestamp: i64) -> bool {
        timestamp.saturating_add(self.reach(side).1) >= self.closed()
    }

    fn closed(&self) -> i64 {
        self.kept_closed.max(self.stream_time - self.windows.grace.millis())
    }

    /// A longer grace period extends the stores' retention, which must not revive the records before this time.
    fn expired_before(&self) -> i64 {
        let is_lengthened = self.kept_closed > self.stream_time - self.windows.grace.millis();
        if is_lengthened { self.kept_closed - self.windows.before - self.windows.after } else { 0 }
    }

    fn probe(&mut self, context: Context<'_>, side: Side, key: &Slice, value: &Slice) -> Result<()> {
        let (now, (earlier, later)) = (context.timestamp, self.reach(side));
        let partners = self.records_of(context, side.other(), key, now - earlier, now + later)?;
        let mut failures = Vec::new();
        for (time, partner) in &partners {
            if let Some(unmatched) = self.unmatched.filter(|_| self.kind.keeps(side.other()) && *time >= self.earliest) {
                let waiting = unmatched_key(*time, side.other(), key);
                if context.store(unmatched).get(&waiting)?.is_some() {
                    context.put(unmatched, waiting, None)?;
                }
            }
            match caught(|| self.emit(context.at(now.max(*time)), side, Some(key), value, Some(partner))) {
                Err(error) if context.task.survives(&error) => failures.push((*time, partner, error)),
                result => result?,
            }
        }
        // Either record of a pair may be at fault. The new one is not, if another of its pairs has succeeded.
        let own_failure = failures.first().filter(|_| failures.len() == partners.len()).map(|(.., error)| error.clone());
        for (time, partner, error) in failures {
            context.task.release(key, Some(partner), time, || Err(error))?;
        }
        own_failure.map_or(Ok(()), Err)?;
        let Some(unmatched) = self.unmatched.filter(|_| partners.is_empty() && self.kind.keeps(side)) else { return Ok(()) };
        if !self.is_open(side, now) {
            return self.emit(context, side, Some(key), value, None);
        }
        (self.scan_time, self.earliest) = (self.scan_time.min(now), self.earliest.min(now));
        let waiting = unmatched_key(now, side, key);
        let others = context.store(unmatched).get(&waiting)?;
        let values = concat(&[others.as_ref().map_or(&[], |others| &others.value), &pack(&[Some(value)])]);
        context.put(unmatched, waiting, Some(values)).map(drop)
    }

    /// The time and value of the unexpired records of `side` with `key`, from `from` to `to` inclusive.
    fn records_of(&self, context: Context<'_>, side: Side, key: &[u8], from: i64, to: i64) -> Result<Vec<(i64, Slice)>> {
        let store = context.store(side.order(self.stores.0, self.stores.1).0);
        let from = from.max(store.earliest_live()).max(self.expired_before());
        match self.recent.as_ref().and_then(|(left, right)| side.order(left, right).0.fetch(key, from, to)) {
            Some(found) => Ok(found),
            None => Ok(fetch(&*store, key, from, to)?.into_iter().map(|entry| (entry.time, entry.stamped.value)).collect()),
        }
    }

    /// Forwards the unmatched records whose window has closed. A record of `side` has just advanced the stream time.
    ///
    /// The scan ends once both sides have shown an open window, and the next one waits for the window of the last record that it
    /// read. A left join thus scans about once per window, and a result can be one window later than the earliest possible time.
    fn emit_closed(&mut self, context: Context<'_>, side: Side) -> Result<()> {
        let Some(unmatched) = self.unmatched.filter(|_| !self.is_open(side, self.scan_time)) else { return Ok(()) };
        let mut cursor = Cursor::new(Slice::from(self.earliest.to_be_bytes()), None);
        let (mut last_read, mut first_open, mut left_open, mut right_open) = (i64::MAX, i64::MAX, false, false);
        while let Some((waiting, values)) = cursor.next(Access::Task(context.task.store(unmatched)))? {
            let Some((timestamp, [is_left, key @ ..])) = waiting.split_first_chunk() else { return Err(malformed()) };
            let side = if *is_left == 1 { Side::Left } else { Side::Right };
            last_read = i64::from_be_bytes(*timestamp);
            if left_open && right_open {
                break;
            }
            if self.is_open(side, last_read) {
                *side.order(&mut left_open, &mut right_open).0 = true;
                first_open = first_open.min(last_read);
                // If the entry holds further records, the next of those is the last that the scan reads.
                let mut rest = &*values.value;
                unpack(&mut rest)?;
                if left_open && right_open && !rest.is_empty() {
                    break;
                }
                continue;
            }
            context.put(unmatched, waiting.clone(), None)?;
            let mut values = &*values.value;
            while !values.is_empty() {
                let value = unpack(&mut values)?.ok_or_else(malformed)?;
                context.task.release(key, Some(&value), last_read, || self.emit(context.at(last_read), side, Some(key), &value, None))?;
            }
        }
        // A record from the future must not postpone the next scan.
        let scan_time = if last_read == i64::MAX { last_read } else { last_read.min(self.stream_time) };
        (self.scan_time, self.earliest) = (scan_time, first_open);
        Ok(())
    }

    fn emit(&self, context: Context<'_>, side: Side, key: Option<&[u8]>, value: &[u8], partner: Option<&[u8]>) -> Result<()> {
        let (left, right) = side.order(Some(value), partner);
        (self.emit)(context, key, left, right)
    }
}

fn unmatched_key(timestamp: i64, side: Side, key: &[u8]) -> Slice {
    concat(&[&timestamp.to_be_bytes(), &[u8::from(side == Side::Left)], key])
}
