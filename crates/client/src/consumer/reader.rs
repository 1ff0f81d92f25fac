//! The application's side of a poll: it runs callbacks, decodes buffered data and advances positions.
//!
//! Budget: one lock and one partition lookup for each run of records from the same batch. Decoding happens outside the lock.

use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll, ready};

use super::fetched::Fetched;
use super::rebalance::Listener;
use super::record::DecodedBatch;
use super::state::{AutoCommit, Partition, Phase, Position, State};
use super::{ConsumerConfig, ConsumerRecord, RebalanceKind, Shared};
use crate::{Error, Result, TopicPartition, lock};

#[derive(Debug, Default)]
pub(super) struct Reader {
    pub(super) listener: Listener,
    fetched: Option<Fetched>,
    /// The batch of `fetched` being returned, and the index of its next record.
    batch: Option<(Arc<DecodedBatch>, usize)>,
    /// The partition and offset of an end marker that the current poll has reached.
    pub(super) reached_end: Option<(TopicPartition, i64)>,
}

/// What a poll returns.
#[derive(Debug, Clone, Copy)]
pub(super) enum Wanted {
    /// Up to this many records.
    Records(usize),
    /// Up to `max.poll.records` records with this many bytes, but at least one record.
    Bytes(usize),
    /// One record, or else the end of a partition in `reached_end`.
    Event,
}

/// The progress of a poll towards [`Wanted::Bytes`].
struct ByteLimit {
    max: usize,
    /// The size of the records that were offered, including the first one that did not fit.
    offered: usize,
    has_record: bool,
}

impl ByteLimit {
    fn admit(&mut self, size: usize) -> bool {
        self.offered += size;
        let is_first = !std::mem::replace(&mut self.has_record, true);
        is_first || !self.is_exceeded()
    }

    fn is_exceeded(&self) -> bool {
        self.offered > self.max
    }
}

impl Reader {
    /// Passes records to `sink`. It returns `Pending` or an error only if it passed none, which makes it cancel-safe.
    pub(super) fn poll(
        &mut self,
        shared: &Arc<Shared>,
        context: &mut Context<'_>,
        wanted: Wanted,
        mut sink: impl FnMut(ConsumerRecord),
    ) -> Poll<Result<()>> {
        let (max, reports_end) = match wanted {
            Wanted::Records(max) => (max, false),
            Wanted::Bytes(_) => (shared.config.max_poll_records, false),
            Wanted::Event => (1, true),
        };
        let mut left = max;
        let mut bytes = if let Wanted::Bytes(max) = wanted { Some(ByteLimit { max, offered: 0, has_record: false }) } else { None };
        loop {
            let mut state = if left == max { ready!(self.poll_events(shared, context))? } else { lock(&shared.state) };
            let taken = self.take_records(&mut state, &shared.config, left, bytes.as_mut(), &mut sink);
            state.counters.records_consumed += taken as u64;
            left -= taken;
            self.reached_end.take_if(|_| !reports_end);
            if left == 0 || self.reached_end.is_some() || bytes.as_ref().is_some_and(ByteLimit::is_exceeded) {
                return Poll::Ready(Ok(()));
            }
            self.fetched = self.fetched.take().or_else(|| state.ready.pop_front());
            if self.fetched.is_some() {
                drop(state);
                self.decode_next(shared);
            } else if left < max {
                return Poll::Ready(Ok(()));
            } else {
                state.waker = Some(context.waker().clone());
                return Poll::Pending;
            }
        }
    }

    /// Runs callbacks until none is left, and returns the state with no notice in it.
    pub(super) fn poll_callbacks<'a>(&mut self, shared: &'a Arc<Shared>, context: &mut Context<'_>) -> Poll<Result<MutexGuard<'a, State>>> {
        loop {
            ready!(self.listener.poll_idle(context))?;
            let mut state = lock(&shared.state);
            state.polls += 1;
            let Some(notice) = state.notice.take() else { return Poll::Ready(Ok(state)) };
            for name in notice.partitions.iter().filter(|_| notice.kind == RebalanceKind::Revoked) {
                state.partitions.entry(name.clone()).and_modify(|partition| partition.released = true);
            }
            state.lost_positions.clear();
            drop(state);
            self.listener.start(notice, shared);
        }
    }

    fn poll_events<'a>(&mut self, shared: &'a Arc<Shared>, context: &mut Context<'_>) -> Poll<Result<MutexGuard<'a, State>>> {
        let mut state = ready!(self.poll_callbacks(shared, context))?;
        if matches!(state.auto_commit, AutoCommit::Due) {
            state.auto_commit = AutoCommit::Taken(state.commit_positions(|_, partition| !partition.released));
            shared.positions_taken.notify_one();
        }
        if let Some(error) = state.take_error() {
            shared.wake_fetcher.notify_one();
            return Poll::Ready(Err(error));
        }
        Poll::Ready(if state.closed { Err(Error::closed()) } else { Ok(state) })
    }

    /// Returns how many records of the current batch it passed to `sink`.
    fn take_records(
        &mut self,
        state: &mut State,
        config: &ConsumerConfig,
        max: usize,
        bytes: Option<&mut ByteLimit>,
        sink: &mut impl FnMut(ConsumerRecord),
    ) -> usize {
        let Some(fetched) = &self.fetched else { return 0 };
        let Some(Partition { phase: Phase::Known { consumed, .. }, unfinished, .. }) = state.current(&fetched.partition, fetched.token)
        else {
            (self.fetched, self.batch) = (None, None);
            return 0;
        };
        let Some((batch, next)) = &mut self.batch else {
            if fetched.data.is_empty() {
                // The data may have ended in transaction markers or aborted records.
                *consumed = fetched.end;
                self.reached_end = fetched.marks_end.then(|| (fetched.partition.clone(), fetched.end.offset));
                self.fetched = None;
            }
            return 0;
        };
        let mut count = max.min(batch.entries.len() - *next);
        if let Some(bytes) = bytes {
            count = (*next..*next + count).take_while(|index| bytes.admit(batch.record_size(*index))).count();
            if count == 0 {
                return 0;
            }
        }
        let offsets = batch.entries[*next..*next + count].iter().map(|entry| entry.offset);
        let run = if config.auto_offset_store { 0 } else { unfinished.add(offsets, batch.leader_epoch) };
        (*next..*next + count).for_each(|index| sink(ConsumerRecord { batch: batch.clone(), index, run }));
        *next += count;
        let finished = *next == batch.entries.len();
        let offset = if finished { batch.next_offset } else { batch.entries[*next - 1].offset.saturating_add(1) };
        *consumed = Position { offset, epoch: batch.leader_epoch };
        if finished {
            self.batch = None;
            self.fetched.take_if(|fetched| fetched.end.offset == offset);
        }
        count
    }

    fn decode_next(&mut self, shared: &Shared) {
        let Some(fetched) = &mut self.fetched else { return };
        match fetched.next_batch(&shared.config) {
            Ok(batch) => self.batch = batch.map(|batch| (batch, 0)),
            Err(error) => {
                let mut state = lock(&shared.state);
                if state.current(&fetched.partition, fetched.token).is_some() {
                    state.rewind(&fetched.partition);
                    state.fail(&fetched.partition, error);
                }
                self.fetched = None;
            }
        }
    }
}
