//! Per-key order: each key is held by its oldest unfinished record, and the others wait behind it.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;

use crate::types::{Offset, Timestamp};

#[derive(Debug, Default)]
pub(super) struct Keys {
    held: BTreeSet<NonZeroU64>,
    waiting: BTreeMap<(NonZeroU64, Offset), Waiting>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Waiting {
    pub(super) count: i16,
    pub(super) due: Timestamp,
}

impl Keys {
    /// Returns `false` if an earlier record holds the key.
    pub(super) fn claim(&mut self, key: NonZeroU64) -> bool {
        self.held.insert(key)
    }

    pub(super) fn wait(&mut self, key: NonZeroU64, offset: Offset, record: Waiting) {
        self.waiting.insert((key, offset), record);
    }

    /// Returns the record that holds the key from now on.
    pub(super) fn release(&mut self, key: NonZeroU64) -> Option<(Offset, Waiting)> {
        let next = self.waiting.range((key, Offset::ZERO)..=(key, Offset(i64::MAX))).next().map(|((_, offset), record)| (*offset, *record));
        match next {
            Some((offset, _)) => _ = self.waiting.remove(&(key, offset)),
            None => assert!(self.held.remove(&key), "a released key was held"),
        }
        next
    }

    pub(super) fn waiting_count(&self) -> i64 {
        i64::try_from(self.waiting.len()).unwrap_or(i64::MAX)
    }
}
