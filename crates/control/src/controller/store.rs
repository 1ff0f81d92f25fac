//! The log, the vote and the snapshot of the quorum, stored in `__cluster_metadata-0` as openraft requires.
//!
//! Entries are readable from memory when `append` returns. One worker writes all waiting entries with a single sync, and also
//! performs votes, truncations and purges, so the disk sees them in openraft's order. A second worker reads entries that have left
//! the cache and writes snapshots, so neither delays a flush.
//!
//! File formats: `log_file` with `entry`, `promise`, `state_files`, `snapshot`.

mod checking;
mod opening;
mod restoring;
mod setup;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use milena_engine::metadata::Record;
use milena_engine::types::TopicId;
use milena_os::Os;
use milena_os::thread::Worker;
use milena_protocol::batch::RawBatch;
use milena_support::CollectByInsert;
use milena_support::lock;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{EntryPayload, RaftLogReader};

pub(super) use self::opening::Owner;
pub(crate) use self::restoring::Survivor;
pub use self::setup::stored_image;
pub(crate) use self::setup::{directories_in_use, format, format_empty, has_decisions, restrict_access, write_new};
use super::entry;
use super::log_file::{LogFile, LogReader};
pub(crate) use super::promise::FILE as LOG_END;
use super::promise::Promise;
use super::snapshot::{self, Applied, Snapshot};
pub(crate) use super::state_files::Bootstrap;
use super::state_files::{self, LogState};
use super::types::{Ballot, LogId, Membership, RaftEntry, Types, end_of, term_of};

/// The folder of the metadata log's one partition.
pub(crate) const METADATA_FOLDER: &str = "__cluster_metadata-0";
/// Encoded size of the written entries that stay in memory. Decoded, they take several times as much.
const CACHE_BYTES: usize = 1 << 20;
/// Jobs that may wait for a worker. openraft has at most a flush and one other write outstanding.
const QUEUE: usize = 8;

/// Why the metadata log of a directory cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{} is not a valid quorum state file: {reason}; restore it from a copy, or format the node again if the quorum has other voters", path.display())]
    QuorumState { path: PathBuf, reason: String },
}

impl StoreError {
    /// The message without its advice.
    fn cause(&self) -> String {
        match self {
            Self::Io { .. } => self.to_string(),
            Self::QuorumState { path, reason } => format!("{}: {reason}", path.display()),
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) segment_bytes: u64,
    /// Size of the entries that one read returns, unless the first is larger.
    pub(super) read_bytes: usize,
}

/// Clones are the same store.
#[derive(Clone)]
pub(super) struct Store {
    shared: Arc<Shared>,
}

struct Shared {
    os: Os,
    folder: PathBuf,
    limits: Limits,
    writer: Worker,
    background: Worker,
    /// Locked only by jobs of `writer`.
    file: Mutex<LogFile>,
    /// Locked only by jobs of `writer`.
    promise: Mutex<Promise>,
    reader: LogReader,
    damage_found: AtomicU64,
    /// Never held during I/O.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    vote: Option<Ballot>,
    log: LogState,
    last: Option<LogId>,
    /// What `promise` has on stable storage. It is ahead of `last` while the node lacks entries that it has acknowledged.
    promised: Option<LogId>,
    /// The topics that the log held at startup, each with the index of its creation.
    earlier_topics: BTreeMap<TopicId, (String, u64)>,
    /// The term of the entries from each index on.
    terms: BTreeMap<u64, u64>,
    /// The last membership that was appended; it only supplies `votedDirectoryId`.
    membership: Membership,
    /// The newest entries with their encoded sizes, including all that are unwritten.
    cache: BTreeMap<u64, (RaftEntry, usize)>,
    cache_bytes: usize,
    unwritten: Vec<Unwritten>,
    /// Counts truncations and purges, which invalidate concurrent reads of the files.
    generation: u64,
    snapshot: Option<Snapshot>,
}

struct Unwritten {
    first: u64,
    last: Option<LogId>,
    batches: Vec<Vec<u8>>,
    flushed: IOFlushed<Types>,
}

impl Store {
    fn start(os: &Os, folder: PathBuf, limits: Limits, (file, promise): (LogFile, Promise), state: State) -> io::Result<Self> {
        let (writer, background) = (os.worker("metadata-log", QUEUE)?, os.worker("metadata-read", QUEUE)?);
        let (reader, file, state) = (file.reader(), Mutex::new(file), Mutex::new(state));
        let (os, promise, damage_found) = (os.clone(), Mutex::new(promise), AtomicU64::new(0));
        Ok(Self { shared: Arc::new(Shared { os, folder, limits, writer, background, file, promise, reader, damage_found, state }) })
    }

    pub(super) fn log_state(&self) -> LogState {
        self.shared.state().log.clone()
    }

    /// See [`LogState::shared`].
    pub(super) fn is_shared(&self) -> bool {
        self.shared.state().log.shared
    }

    pub(super) fn last_log_id(&self) -> Option<LogId> {
        self.shared.state().last
    }

    /// Whether the log lacks entries that this node has acknowledged.
    pub(super) fn is_short(&self) -> bool {
        self.shared.state().is_short()
    }

    /// The last entry that this node has acknowledged. It must not help a log that ends earlier to win an election.
    pub(super) fn promised(&self) -> Option<LogId> {
        self.shared.state().promised
    }

    pub(super) fn take_earlier_topics(&self) -> BTreeMap<TopicId, String> {
        std::mem::take(&mut self.shared.state().earlier_topics).into_iter().map(|(id, (name, _))| (id, name)).collect_by_insert()
    }

    /// Makes the next start discard the log.
    pub(super) async fn retire(&self) -> io::Result<()> {
        self.on(&self.shared.writer, |shared| shared.os.disk.write_atomically(&shared.folder.join(opening::SUPERSEDED), b"")).await
    }

    pub(super) fn purged(&self) -> Option<LogId> {
        self.shared.state().log.purged
    }

    /// Whether `log_id` is an entry of the log, or the last one purged.
    pub(super) fn contains(&self, log_id: LogId) -> bool {
        self.shared.state().contains(log_id)
    }

    /// The term of the entry at `index`; `None` if the log does not have that entry.
    pub(super) fn term_at(&self, index: u64) -> Option<u64> {
        self.shared.state().term_at(index)
    }

    pub(super) fn files(&self) -> &LogReader {
        &self.shared.reader
    }

    pub(super) fn snapshot(&self) -> Option<Snapshot> {
        self.shared.state().snapshot.clone()
    }

    /// Encodes and stores a snapshot of `state`.
    pub(super) async fn create_snapshot(&self, state: Applied) -> io::Result<Snapshot> {
        self.on(&self.shared.background, move |shared| shared.write_snapshot(Snapshot::encode(state)?)).await
    }

    pub(super) async fn save_snapshot(&self, snapshot: Snapshot) -> io::Result<()> {
        self.on(&self.shared.background, move |shared| shared.write_snapshot(snapshot)).await.map(drop)
    }

    /// Decodes a received snapshot, away from the thread that sends heartbeats.
    pub(super) async fn decode_snapshot(&self, bytes: bytes::Bytes) -> io::Result<Snapshot> {
        self.on(&self.shared.background, move |_| Snapshot::decode(bytes)).await
    }

    /// The last step of an orderly shutdown: records how far the log is on stable storage.
    pub(super) async fn close(&self) {
        let noted = self.on(&self.shared.writer, |shared| {
            let mut file = shared.file();
            file.sync()?;
            file.write_mark()
        });
        if let Err(error) = noted.await {
            tracing::warn!(%error, "metadata_recovery_point_not_noted");
        }
    }

    /// A prefix of the entries of `asked` that the log has, bounded by [`Limits::read_bytes`]; empty only if it has none.
    pub(super) async fn read(&self, asked: Range<u64>) -> io::Result<Vec<RaftEntry>> {
        loop {
            let (range, generation) = {
                let state = self.shared.state();
                let range = asked.start.max(state.range().start)..asked.end.min(state.range().end);
                let cached_from = state.cache.first_key_value().map_or(u64::MAX, |(index, _)| *index);
                if range.is_empty() {
                    return Ok(vec![]);
                } else if range.start >= cached_from {
                    return Ok(state.read_cache(range, self.shared.limits.read_bytes));
                }
                (range.start..range.end.min(cached_from), state.generation)
            };
            let read = self.on(&self.shared.background, move |shared| shared.read_files(range)).await;
            if self.shared.state().generation == generation {
                return read;
            }
        }
    }

    /// Runs `job` on `worker`, after the jobs that it already has.
    async fn on<T: Send + 'static>(&self, worker: &Worker, job: impl FnOnce(&Shared) -> io::Result<T> + Send + 'static) -> io::Result<T> {
        let shared = Arc::clone(&self.shared);
        worker.run(move || job(&shared)).await.map_err(io::Error::other)?
    }

    /// Durably records that other nodes take part, before they can see an entry that this node has not flushed.
    async fn mark_shared(&self) -> io::Result<()> {
        self.on(&self.shared.writer, |shared| {
            let log = LogState { shared: true, ..shared.state().log.clone() };
            state_files::write_log_state(&shared.os.disk, &shared.folder, &log)?;
            shared.state().log.shared = true;
            Ok(())
        })
        .await
    }
}

impl State {
    fn of_snapshot(vote: Option<Ballot>, log: LogState, snapshot: Option<Snapshot>) -> Self {
        let membership = snapshot.as_ref().map(|snapshot| snapshot.state.membership.membership().clone()).unwrap_or_default();
        let topics = snapshot.iter().flat_map(|snapshot| snapshot.state.image.topics_with_held());
        let earlier_topics = topics.map(|topic| (topic.id, (topic.directory.to_string(), 0))).collect_by_insert();
        Self { vote, last: log.purged, log, snapshot, membership, earlier_topics, ..Self::default() }
    }

    fn contains(&self, log_id: LogId) -> bool {
        self.log.purged == Some(log_id) || self.term_at(log_id.index) == Some(term_of(&log_id))
    }

    fn term_at(&self, index: u64) -> Option<u64> {
        self.terms.range(..=index).next_back().map(|(_, term)| *term).filter(|_| self.range().contains(&index))
    }

    fn is_short(&self) -> bool {
        self.last < self.promised
    }

    fn snapshot_id(&self) -> Option<LogId> {
        self.snapshot.as_ref().and_then(|snapshot| snapshot.state.log_id)
    }

    fn forget_through(&mut self, last: LogId) {
        self.keep(last.index + 1..u64::MAX);
        self.log.purged = Some(last);
        if end_of(self.last) <= last.index + 1 {
            self.last = Some(last);
            self.terms.clear();
        }
    }

    /// The indexes of the log's entries.
    fn range(&self) -> Range<u64> {
        let first = self.terms.first_key_value().map_or(u64::MAX, |(index, _)| *index);
        first.max(end_of(self.log.purged))..end_of(self.last)
    }

    /// Takes note of a stored entry. Entries that the snapshot includes are not decoded, since they will not be applied.
    fn recover(&mut self, batch: RawBatch<'_>, snapshot_end: u64) -> io::Result<()> {
        let log_id = entry::log_id(batch)?;
        if log_id.index < snapshot_end {
            self.extend(log_id);
        } else {
            let entry = entry::decode(batch)?;
            if let EntryPayload::Normal(facts) = &entry.payload {
                for record in facts.0.iter() {
                    if let Record::Topic { name, topic_id } = record {
                        self.earlier_topics.insert(*topic_id, (name.clone(), log_id.index));
                    }
                }
            }
            self.remember(entry, batch.bytes().len());
            self.evict(log_id.index);
        }
        Ok(())
    }

    fn extend(&mut self, log_id: LogId) {
        if self.terms.last_key_value().is_none_or(|(_, term)| *term != term_of(&log_id)) {
            self.terms.insert(log_id.index, term_of(&log_id));
        }
        self.last = Some(log_id);
    }

    fn remember(&mut self, entry: RaftEntry, size: usize) {
        self.extend(entry.log_id);
        if let EntryPayload::Membership(membership) = &entry.payload {
            self.membership = membership.clone();
        }
        self.cache_bytes += size;
        self.cache.insert(entry.log_id.index, (entry, size));
    }

    /// Shrinks the cache to its limit by dropping entries before `written`. The newest entry stays.
    fn evict(&mut self, written: u64) {
        while self.cache_bytes > CACHE_BYTES && self.cache.len() > 1 {
            let Some(oldest) = self.cache.first_entry().filter(|oldest| *oldest.key() < written) else { return };
            self.cache_bytes -= oldest.remove().1;
        }
    }

    fn read_cache(&self, range: Range<u64>, max_bytes: usize) -> Vec<RaftEntry> {
        let mut bytes = 0;
        let fitting = self.cache.range(range).enumerate().take_while(|(at, (_, (_, size)))| {
            bytes += size;
            *at == 0 || bytes <= max_bytes
        });
        fitting.map(|(_, (_, (entry, _)))| entry.clone()).collect()
    }

    /// Forgets the entries outside `kept`.
    fn keep(&mut self, kept: Range<u64>) {
        self.generation += 1;
        self.cache.retain(|index, _| kept.contains(index));
        self.cache_bytes = self.cache.values().map(|(_, size)| size).sum();
        self.terms.retain(|index, _| *index < kept.end);
        self.earlier_topics.retain(|_, (_, index)| *index < kept.end);
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    fn file(&self) -> MutexGuard<'_, LogFile> {
        lock(&self.file)
    }

    fn promise(&self) -> MutexGuard<'_, Promise> {
        lock(&self.promise)
    }

    fn set_promise(&self, last: Option<LogId>) -> io::Result<()> {
        self.promise().write(last)?;
        self.state().promised = last;
        Ok(())
    }

    fn raise_promise(&self, last: Option<LogId>) -> io::Result<()> {
        let is_higher = last > self.state().promised;
        if is_higher { self.set_promise(last) } else { Ok(()) }
    }

    fn write_vote(&self, vote: &Ballot) -> io::Result<()> {
        let directory = self.state().membership.get_node(&vote.leader_id.voted_for).map(|voter| voter.identity.directory);
        state_files::write_vote(&self.os.disk, &self.folder, vote, directory.unwrap_or_default())
    }

    /// Writes and syncs all waiting entries, then notifies openraft.
    fn flush(&self) {
        let waiting = std::mem::take(&mut self.state().unwritten);
        let result = {
            let mut file = self.file();
            waiting.iter().try_for_each(|unwritten| file.append(unwritten.first, &unwritten.batches)).and_then(|()| file.sync())
        };
        let result = result.and_then(|()| self.raise_promise(waiting.last().and_then(|unwritten| unwritten.last)));
        if let (Ok(()), Some(last)) = (&result, waiting.last()) {
            self.state().evict(last.first + last.batches.len() as u64);
        }
        for unwritten in waiting {
            unwritten.flushed.io_completed(result.as_ref().copied().map_err(|error| io::Error::new(error.kind(), error.to_string())));
        }
    }

    fn read_files(&self, range: Range<u64>) -> io::Result<Vec<RaftEntry>> {
        let bytes = self.reader.read(range.clone(), self.limits.read_bytes)?;
        let entries = entry::decode_all(&bytes).map(|decoded| Ok(decoded?.0)).collect::<io::Result<Vec<_>>>()?;
        // The checksum covers neither the index nor the term.
        let state = self.state();
        match range.zip(&entries).find(|(index, entry)| entry.log_id.index != *index || !state.contains(entry.log_id)) {
            Some((index, _)) => Err(io::Error::new(io::ErrorKind::InvalidData, format!("entry {index} of the metadata log is corrupt"))),
            None => Ok(entries),
        }
    }

    /// Stores `snapshot`, unless a newer one was installed while it was being built.
    fn write_snapshot(&self, snapshot: Snapshot) -> io::Result<Snapshot> {
        let stored = self.state().snapshot.as_ref().and_then(|stored| stored.state.log_id);
        if snapshot.state.log_id > stored {
            self.os.disk.write_atomically(&self.folder.join(snapshot::FILE), &snapshot.bytes)?;
            self.state().snapshot = Some(snapshot.clone());
        }
        Ok(snapshot)
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("folder", &self.shared.folder).finish_non_exhaustive()
    }
}

/// Streams entries with one bounded read in memory at a time, because a start applies everything after the snapshot.
struct Pieces {
    store: Store,
    rest: Range<u64>,
    read: std::vec::IntoIter<RaftEntry>,
    reading: Option<Reading>,
}

type Reading = Pin<Box<dyn Future<Output = io::Result<Vec<RaftEntry>>> + Send>>;

impl Stream for Pieces {
    type Item = io::Result<RaftEntry>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(entry) = self.read.next() {
                return Poll::Ready(Some(Ok(entry)));
            }
            if self.rest.is_empty() {
                return Poll::Ready(None);
            }
            let (store, rest) = (self.store.clone(), self.rest.clone());
            let reading = self.reading.get_or_insert_with(|| Box::pin(async move { store.read(rest).await }));
            let read = ready!(reading.as_mut().poll(context));
            self.reading = None;
            match read {
                Ok(entries) => {
                    self.rest.start = entries.last().map_or(self.rest.end, |last| last.log_id.index + 1);
                    self.read = entries.into_iter();
                }
                Err(error) => {
                    self.rest = 0..0;
                    return Poll::Ready(Some(Err(error)));
                }
            }
        }
    }
}

fn indexes(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(first) => *first,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<Types> for Store {
    async fn entries_stream<R: RangeBounds<u64> + Clone + fmt::Debug + Send>(
        &mut self,
        range: R,
    ) -> impl Stream<Item = io::Result<RaftEntry>> + Send {
        Pieces { store: self.clone(), rest: indexes(&range), read: vec![].into_iter(), reading: None }
    }

    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + fmt::Debug + Send>(&mut self, range: R) -> io::Result<Vec<RaftEntry>> {
        let (mut rest, mut entries) = (indexes(&range), vec![]);
        loop {
            let read = self.read(rest.clone()).await?;
            let Some(last) = read.last() else { return Ok(entries) };
            rest.start = last.log_id.index + 1;
            entries.extend(read);
        }
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<RaftEntry>> {
        let entries = self.read(start..end).await?;
        // A deposed leader's replication task may still ask for entries that were purged meanwhile.
        Ok(if entries.first().is_some_and(|first| first.log_id.index == start) { entries } else { vec![] })
    }

    async fn read_vote(&mut self) -> io::Result<Option<Ballot>> {
        Ok(self.shared.state().vote)
    }
}

impl RaftLogStorage<Types> for Store {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<openraft::LogState<Types>> {
        let state = self.shared.state();
        Ok(openraft::LogState { last_purged_log_id: state.log.purged, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Ballot) -> io::Result<()> {
        let vote = *vote;
        self.on(&self.shared.writer, move |shared| {
            shared.write_vote(&vote)?;
            shared.state().vote = Some(vote);
            Ok(())
        })
        .await
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<RaftEntry> = entries.into_iter().collect();
        let Some(first) = entries.first().map(|entry| entry.log_id.index) else {
            flushed.io_completed(Ok(()));
            return Ok(());
        };
        let has_others = |entry: &RaftEntry| matches!(&entry.payload, EntryPayload::Membership(new) if new.nodes().count() > 1);
        let (leader, is_shared) = {
            let state = self.shared.state();
            (state.vote.map_or(0, |vote| vote.leader_id.voted_for), state.log.shared)
        };
        if !is_shared && entries.iter().any(has_others) {
            self.mark_shared().await?;
        }
        let timestamp = self.shared.os.clock.now().0;
        let batches = entries.iter().map(|entry| entry::encode(entry, leader, timestamp)).collect::<Result<Vec<_>, _>>()?;
        let idle = {
            let mut state = self.shared.state();
            entries.into_iter().zip(&batches).for_each(|(entry, batch)| state.remember(entry, batch.len()));
            let last = state.last;
            state.unwritten.push(Unwritten { first, last, batches, flushed });
            state.unwritten.len() == 1
        };
        // Otherwise a flush is queued already, and takes these entries too.
        if idle {
            let shared = Arc::clone(&self.shared);
            self.shared.writer.try_hand_over(move || shared.flush()).map_err(io::Error::other)?;
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.on(&self.shared.writer, move |shared| {
            let lowered = {
                let mut state = shared.state();
                if end_of(last) >= end_of(state.last) {
                    return Ok(());
                }
                let was_short = state.is_short();
                state.keep(0..end_of(last));
                state.last = last.max(state.log.purged);
                // A short log keeps its promise: the lost entries need not be among those that the leader replaces.
                (!was_short).then_some(state.last)
            };
            lowered.map(|last| shared.set_promise(last)).transpose()?;
            shared.file().truncate(end_of(last))
        })
        .await
    }

    async fn purge(&mut self, last: LogId) -> io::Result<()> {
        self.on(&self.shared.writer, move |shared| {
            let log = {
                let mut state = shared.state();
                state.forget_through(last);
                state.log.clone()
            };
            state_files::write_log_state(&shared.os.disk, &shared.folder, &log)?;
            shared.raise_promise(Some(last))?;
            shared.file().purge(last.index + 1)
        })
        .await
    }
}
