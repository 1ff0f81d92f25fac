//! State stores. A task writes to a cache, which reaches the changelog and then the backend at a commit.
//!
//! Not here: writes that bypass the cache. A thread whose caches are full commits early.
//!
//! Invariants
//! - S1: a backend holds only committed data, together with the changelog offset that it corresponds to. After a crash or a
//!   rollback it needs no repair, and queries never see uncommitted data.
//! - S2: a backend's offset is never ahead of its data, so replaying the changelog from there gives the current state.
//! - S3: one thread at a time writes to a backend (`directory`).
//!
//! Reading order: this file, `layout`, `backend`, `directory`, `view`.

mod backend;
mod directory;
mod layout;
#[cfg(test)]
mod tests;
mod view;

use std::cell::OnceCell;
use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;

use fjall::Slice;
use milena_support::CollectByInsert;

pub(crate) use self::backend::{Backend, Checkpoint, Logged};
pub(crate) use self::directory::{Lease, Role, StateDirectory};
pub(crate) use self::layout::{HIDDEN, Layout, TimedEntry, TimedKey, fetch, fetch_all, fetch_first};
pub(crate) use self::view::Access;
pub use self::view::{KeyValueStore, KeyValueView, LocalStore, SessionStore, SessionView, WindowStore, WindowView};
use crate::codec::concat;
use crate::task::Origin;
use crate::{Error, ErrorKind, Headers, Result};

/// The longest local key. fjall's limit is 65,535 bytes.
pub(crate) const MAX_KEY_BYTES: usize = 65_000;
/// What a cache entry takes besides its key and value, with the spare capacity of the collections that hold it.
const ENTRY_OVERHEAD: usize = 2 * size_of::<(Slice, Entry)>();

/// A stored value and the event time of its last update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stamped {
    pub(crate) timestamp: i64,
    pub(crate) value: Slice,
}

/// Reads by local key.
pub(crate) trait Read {
    fn layout(&self) -> Layout;

    /// The latest window start or session end, except those of records from the future. Entries expire by it.
    fn max_time(&self) -> i64;

    /// No entry has a later time.
    fn last_time(&self) -> i64;

    /// `None` also if the entry has expired.
    fn get(&self, key: &[u8]) -> Result<Option<Stamped>>;

    /// The first `limit` entries, in `order`, of those from `from` up to but excluding `to`. They may have expired.
    fn scan_in(&self, order: Order, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(Slice, Stamped)>>;

    fn scan(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(Slice, Stamped)>> {
        self.scan_in(Order::Ascending, from, to, limit)
    }

    /// The earliest window start or session end that has not expired.
    fn earliest_live(&self) -> i64 {
        self.layout().earliest_live(self.max_time())
    }
}

/// The direction of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Ascending,
    Descending,
}

impl Order {
    fn compare(self, a: &[u8], b: &[u8]) -> std::cmp::Ordering {
        if self == Self::Ascending { a.cmp(b) } else { b.cmp(a) }
    }

    fn apply<I: DoubleEndedIterator>(self, mut items: I) -> impl Iterator<Item = I::Item> {
        std::iter::from_fn(move || if self == Self::Ascending { items.next() } else { items.next_back() })
    }
}

/// One task's view of a store: the backend plus the task's uncommitted writes.
pub(crate) struct Store {
    backend: Backend,
    layout: Layout,
    /// The backend's checkpoint, advanced by the uncommitted writes.
    checkpoint: Checkpoint,
    /// The uncommitted writes, and earlier ones that still serve reads.
    cache: HashMap<Slice, Entry>,
    /// The uncommitted keys, in the order of their first write.
    dirty: Vec<Slice>,
    /// The same keys in key order. Built by the first scan, so that stores that are never scanned do not pay for it.
    sorted: OnceCell<BTreeSet<Slice>>,
    bytes: usize,
    writes: u64,
    has_deferred: bool,
    /// The most that a key and its value may take together, for a store whose entries must fit into changelog records.
    entry_limit: Option<usize>,
    /// Whether committed entries stay in the cache.
    keeps_committed: bool,
}

struct Entry {
    value: Option<Slice>,
    timestamp: i64,
    dirty: bool,
    /// The value of `Store::writes` at the last write.
    order: u64,
    deferred: Option<Deferred>,
}

/// A table update that is forwarded at the next commit, unless a later one replaces it.
pub(crate) struct Deferred {
    /// The value that downstream operators saw last.
    pub(crate) old: Option<Slice>,
    pub(crate) origin: Option<Origin>,
    pub(crate) headers: Headers,
    /// Whether it stands for several updates.
    pub(crate) is_combined: bool,
}

/// A write to a store.
#[derive(Clone)]
pub(crate) struct Write {
    pub(crate) key: Slice,
    /// `None` deletes the key.
    pub(crate) value: Option<Slice>,
    pub(crate) timestamp: i64,
}

/// Iterates over a range in growing pages. It holds no borrow between steps, so the store may be written meanwhile.
pub(crate) struct Cursor {
    order: Order,
    /// `None` after the last page.
    from: Option<Slice>,
    to: Option<Slice>,
    page: std::vec::IntoIter<(Slice, Stamped)>,
    page_size: usize,
}

impl Store {
    pub(crate) fn new(backend: Backend) -> Self {
        let (layout, checkpoint) = (backend.layout(), backend.checkpoint());
        Self {
            backend,
            layout,
            checkpoint,
            cache: HashMap::new(),
            dirty: Vec::new(),
            sorted: OnceCell::new(),
            bytes: 0,
            writes: 0,
            has_deferred: false,
            entry_limit: None,
            keeps_committed: true,
        }
    }

    pub(crate) fn with_entry_limit(self, entry_limit: Option<usize>) -> Self {
        Self { entry_limit, ..self }
    }

    /// For a store that is only scanned: scans do not read committed entries from the cache.
    pub(crate) fn discard_on_commit(&mut self) {
        self.keeps_committed = false;
    }

    /// Fails if `put` would refuse the entry. Left to the commit, the failure would name no record and bypass the error handler.
    pub(crate) fn check_size(&self, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        let (name, size) = (self.backend.name(), key.len() + value.map_or(0, <[u8]>::len));
        let message = match self.entry_limit {
            _ if key.len() > MAX_KEY_BYTES => format!("a key of store {name} takes {} bytes, but the limit is {MAX_KEY_BYTES}", key.len()),
            Some(limit) if size > limit => format!("an entry of store {name} takes {size} bytes, but max.request.size leaves {limit}"),
            _ => return Ok(()),
        };
        Err(Error::new(ErrorKind::Processing, message))
    }

    pub(crate) fn backend(&self) -> &Backend {
        &self.backend
    }

    /// An estimate of the cache's memory.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// The latest event time that a write has proved, from which operators recover their stream time.
    pub(crate) fn max_timestamp(&self) -> i64 {
        self.checkpoint.max_timestamp
    }

    pub(crate) fn next_sequence(&mut self) -> i64 {
        self.checkpoint.sequence = self.checkpoint.sequence.wrapping_add(1);
        self.checkpoint.sequence.into()
    }

    /// Advances the time by which windows expire.
    pub(crate) fn observe(&mut self, time: i64) {
        self.checkpoint.max_time = self.checkpoint.max_time.max(time);
    }

    /// Returns false, and stores nothing, if the key is a window or session that has expired. The write advances no time beyond
    /// `reached`, if that is before its timestamp.
    pub(crate) fn put(&mut self, write: Write, reached: i64) -> Result<bool> {
        self.put_deferred(write, reached, None)
    }

    /// Like `put`, and remembers `deferred` for [`take_deferred`](Self::take_deferred).
    pub(crate) fn put_deferred(
        &mut self,
        Write { key, value, timestamp }: Write,
        reached: i64,
        deferred: Option<Deferred>,
    ) -> Result<bool> {
        self.check_size(&key, value.as_deref())?;
        if self.layout.is_expired(&key, self.checkpoint.max_time) {
            return Ok(false);
        }
        self.checkpoint.note_write(self.layout, &key, timestamp, reached);
        self.writes += 1;
        self.has_deferred |= deferred.is_some();
        let entry = self.cache.entry(key.clone()).or_insert_with(|| {
            self.bytes += ENTRY_OVERHEAD + key.len();
            Entry { value: None, timestamp, dirty: false, order: 0, deferred: None }
        });
        self.bytes -= entry.bytes();
        (entry.value, entry.timestamp, entry.order) = (value, timestamp, self.writes);
        match (&mut entry.deferred, deferred) {
            (Some(first), Some(last)) => *first = Deferred { old: first.old.take(), is_combined: true, ..last },
            (first @ None, last) => *first = last,
            (Some(_), None) => {}
        }
        self.bytes += entry.bytes();
        if !std::mem::replace(&mut entry.dirty, true) {
            if let Some(sorted) = self.sorted.get_mut() {
                sorted.insert(key.clone());
            }
            self.dirty.push(key);
        }
        Ok(true)
    }

    pub(crate) fn has_deferred(&self) -> bool {
        self.has_deferred
    }

    /// The deferred updates, in the order of each key's last write.
    pub(crate) fn take_deferred(&mut self) -> Vec<(Write, Deferred)> {
        self.has_deferred = false;
        let mut updates = Vec::new();
        for key in &self.dirty {
            let entry = self.cache.get_mut(key).expect("a dirty key is cached");
            self.bytes -= entry.bytes();
            if let Some(deferred) = entry.deferred.take() {
                updates.push((entry.order, Write { key: key.clone(), value: entry.value.clone(), timestamp: entry.timestamp }, deferred));
            }
            self.bytes += entry.bytes();
        }
        updates.sort_unstable_by_key(|update| update.0);
        updates.into_iter().map(|(_, write, deferred)| (write, deferred)).collect()
    }

    /// The uncommitted writes that have not expired, with changelog keys.
    pub(crate) fn changelog(&self) -> impl Iterator<Item = Write> {
        self.dirty.iter().filter(|key| !self.layout.is_expired(key, self.checkpoint.max_time)).map(|key| {
            let entry = &self.cache[key];
            Write { key: self.layout.changelog_key(key), value: entry.value.clone(), timestamp: entry.timestamp }
        })
    }

    /// Moves the uncommitted writes to the backend. `logged` is the changelog's partition and the offset after them.
    pub(crate) fn commit(&mut self, logged: Option<(i32, i64)>) -> Result<()> {
        if !self.is_dirty() {
            return Ok(());
        }
        if let Some((partition, offset)) = logged {
            self.checkpoint.advance(self.layout, partition, offset);
        }
        self.checkpoint.current_at = crate::runtime::wall_clock();
        self.sorted.take();
        if !self.keeps_committed {
            let stamped = |entry: Entry| entry.value.map(|value| Stamped { timestamp: entry.timestamp, value });
            let changes = Vec::from_iter(self.cache.drain().map(|(key, entry)| (key, stamped(entry))));
            // Room for as many writes again, without keeping the memory of a past burst.
            self.cache.shrink_to(changes.len());
            (self.dirty, self.bytes) = (Vec::new(), 0);
            return self.backend.write(changes, self.checkpoint.clone());
        }
        let take = |key: Slice| {
            let entry = self.cache.get_mut(&key).expect("a dirty key is cached");
            entry.dirty = false;
            (key, entry.stamped())
        };
        self.backend.write(std::mem::take(&mut self.dirty).into_iter().map(take).collect(), self.checkpoint.clone())
    }

    /// Frees the cache, which must have been committed.
    pub(crate) fn evict(&mut self) {
        assert!(!self.is_dirty());
        (self.cache, self.bytes) = (HashMap::new(), 0);
    }
}

impl Read for Store {
    fn layout(&self) -> Layout {
        self.layout
    }

    fn max_time(&self) -> i64 {
        self.checkpoint.max_time
    }

    fn last_time(&self) -> i64 {
        self.checkpoint.last_time()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Stamped>> {
        if self.layout.is_expired(key, self.checkpoint.max_time) {
            return Ok(None);
        }
        self.cache.get(key).map_or_else(|| self.backend.get(key), |entry| Ok(entry.stamped()))
    }

    fn scan_in(&self, order: Order, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(Slice, Stamped)>> {
        if to.is_some_and(|to| to <= from) {
            return Ok(Vec::new());
        }
        let sorted = self.sorted.get_or_init(|| self.dirty.iter().cloned().collect_by_insert());
        let mut dirty =
            order.apply(sorted.range::<[u8], _>((Bound::Included(from), to.map_or(Bound::Unbounded, Bound::Excluded)))).peekable();
        let live = |key: &Slice| self.cache[key].stamped().map(|stamped| (key.clone(), stamped));
        let mut entries = Vec::new();
        self.backend.visit(order, from, to, &mut |key, stamped| {
            let mut overwritten = false;
            while let Some(written) = dirty.next_if(|written| entries.len() < limit && order.compare(written, &key).is_le()) {
                overwritten = *written == key;
                entries.extend(live(written));
            }
            if !overwritten && entries.len() < limit {
                entries.push((key, stamped));
            }
            entries.len() < limit
        })?;
        entries.extend(dirty.filter_map(live).take(limit - entries.len()));
        Ok(entries)
    }
}

impl Entry {
    fn stamped(&self) -> Option<Stamped> {
        self.value.clone().map(|value| Stamped { timestamp: self.timestamp, value })
    }

    fn bytes(&self) -> usize {
        let length = |value: &Option<Slice>| value.as_ref().map_or(0, |value| value.len());
        length(&self.value) + self.deferred.as_ref().map_or(0, |deferred| length(&deferred.old) + deferred.headers.size())
    }
}

impl Cursor {
    const MAX_PAGE_SIZE: usize = 512;

    pub(crate) fn new(from: Slice, to: Option<Slice>) -> Self {
        Self::in_order(Order::Ascending, from, to)
    }

    fn in_order(order: Order, from: Slice, to: Option<Slice>) -> Self {
        Self { order, from: Some(from), to, page: Vec::new().into_iter(), page_size: 4 }
    }

    pub(crate) fn next(&mut self, store: Access<'_>) -> Result<Option<(Slice, Stamped)>> {
        if self.page.len() == 0
            && let Some(from) = self.from.take()
        {
            let page = store.scan(self.order, &from, self.to.as_deref(), self.page_size)?;
            match (page.get(self.page_size - 1), self.order) {
                (Some((last, _)), Order::Ascending) => self.from = Some(concat(&[last, &[0]])),
                (Some((last, _)), Order::Descending) => (self.from, self.to) = (Some(from), Some(last.clone())),
                (None, _) => {}
            }
            (self.page, self.page_size) = (page.into_iter(), Self::MAX_PAGE_SIZE.min(4 * self.page_size));
        }
        Ok(self.page.next())
    }
}
