//! Prepares a task for a commit. A flush runs application code, so it proceeds in steps, between which the thread can poll.

use std::time::Instant;

use super::order::Caches;
use super::{Incoming, Outgoing, Route, Task, caught};
use crate::operator::{Change, Context};
use crate::store::{Deferred, Write};
use crate::topology::StoreId;
use crate::{Headers, Result};

/// The header of a changelog record from the future. It has the big-endian time that its store had reached.
const REACHED: &str = "__milena.time";

/// The time to which the changelog `record` advances its store.
pub(super) fn reached(record: &Incoming<'_>) -> i64 {
    record.headers.get(REACHED).and_then(|time| time.try_into().ok()).map_or(record.timestamp, i64::from_be_bytes)
}

/// How far a flush has come.
#[derive(Default)]
pub(crate) struct Flush {
    /// How many of the task's stores it has taken the updates of.
    stores_taken: usize,
    /// The updates of the last of those that are still to be forwarded.
    updates: std::vec::IntoIter<(Write, Deferred)>,
    /// Whether it has released the final results that had to wait for the caches.
    has_released: bool,
}

/// Why a step has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    /// It has reached its deadline.
    More,
    /// It can continue when an async call ends.
    Waiting,
    Done,
}

impl Task {
    /// Completes the async calls, forwards the deferred table updates, and then puts the uncommitted writes into the outbox for the
    /// changelogs. The task must process no input until the flush is done.
    pub(crate) fn flush(&self, flush: &mut Flush, deadline: Instant) -> Result<Progress> {
        let stores = &self.environment.graph.subtopologies[self.id.subtopology].stores;
        loop {
            if !self.advance()? {
                // A store's updates are taken only when all that upstream stores have forwarded has reached it.
                let is_ready = if flush.updates.len() > 0 { self.has_room() } else { self.is_drained() };
                if !is_ready {
                    return Ok(Progress::Waiting);
                }
                self.enter(None);
                match (flush.updates.next(), stores.get(flush.stores_taken)) {
                    (Some((write, deferred)), _) => self.forward_update(stores[flush.stores_taken - 1], write, deferred)?,
                    (None, Some(store)) => {
                        if self.environment.graph.stores[*store].emitter.is_some() {
                            flush.updates = self.store(*store).borrow_mut().take_deferred().into_iter();
                        }
                        flush.stores_taken += 1;
                    }
                    // The results may update further caches, so the flush starts again.
                    (None, None) if !flush.has_released => {
                        self.release_flushed()?;
                        self.release_closed(Caches::Flushed)?;
                        flush.has_released = !self.has_deferred_updates();
                        flush.stores_taken = 0;
                    }
                    (None, None) => return self.log_writes().map(|()| Progress::Done),
                }
            }
            if Instant::now() >= deadline {
                return Ok(Progress::More);
            }
        }
    }

    fn has_deferred_updates(&self) -> bool {
        !self.is_drained() || self.stores().any(|(_, store)| store.borrow().has_deferred())
    }

    fn forward_update(&self, store: StoreId, write: Write, Deferred { old, origin, headers, is_combined }: Deferred) -> Result<()> {
        // Without transactions, a run that crashed may have sent the row that this run has inserted and deleted in its cache.
        if write.value.is_none() && old.is_none() && self.environment.config.exactly_once {
            return Ok(());
        }
        let (spec, timestamp) = (&self.environment.graph.stores[store], write.timestamp);
        let change = Change { key: Some(spec.layout.table_key(&write.key)), value: write.value, old };
        let record = Incoming { offset: -1, timestamp, key: change.key.as_deref(), value: change.value.as_deref(), headers };
        self.begin(origin, &record);
        let context = Context { task: self, node: spec.emitter.expect("only tables defer updates"), timestamp, headers: &record.headers };
        self.is_repairing.set(is_combined && self.may_repeat.get());
        let forwarded = caught(|| context.forward(&change));
        self.is_repairing.set(false);
        forwarded.or_else(|error| self.handle(error, &record))?;
        self.settle(&record)
    }

    /// The failure of a codec is not passed to a handler: the store would differ from its changelog.
    fn log_writes(&self) -> Result<()> {
        self.check_stores()?;
        let (mut outbox, route) = (self.outbox.borrow_mut(), Route::Partition(self.id.partition));
        for (topic, store) in self.stores().filter_map(|(id, store)| Some((self.environment.graph.stores[id].changelog?, store))) {
            let changelog = self.environment.topic(topic);
            let reached = store.borrow().max_timestamp();
            for write in store.borrow().changelog() {
                let (mut key, mut value, mut headers) = (Some(write.key), write.value, Headers::default());
                if changelog.has_codec() {
                    caught(|| changelog.outbound(&mut key, &mut value, &mut headers))?;
                }
                if reached < write.timestamp {
                    headers.push(REACHED, Some(&reached.to_be_bytes()));
                }
                outbox.changelog.push(Outgoing { topic, route, timestamp: write.timestamp, key, value, headers, stamp: None });
            }
        }
        Ok(())
    }
}
