//! The append turn: who writes a partition's reserved batches to its segment.
//!
//! A connection takes the turns of the partitions that one read of its socket appends to, and performs them together: contiguous
//! batches of a partition in one system call (measured: -37 % CPU at 16 KiB batches). Who finds the turn taken leaves a copy of
//! its bytes in the queue; the holder writes them too before it gives the turn back, so nobody waits for a hand-over. The copy is
//! paid only when two connections write one partition at the same moment.
//!
//! A turn is taken and performed without an await in between (C3), so it is held for microseconds. A holder that panics takes the
//! partition out of service, because reserved places were left unwritten.
//!
//! Budget: two short locks a partition and read; one write a run of contiguous batches; no allocation once warm.
//!
//! Invariant: P1.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use milena_engine::journal::gathering::Urgency;
use milena_engine::log::{Effects, Roll};
use milena_engine::types::{Offset, Waiter};
use milena_node::runtime::admission::{Admission, Charge};
use milena_node::runtime::waiters::Waiters;
use milena_support::lock;

use super::{OutOfService, Partition, Site};
use crate::replica::Replicas;

/// Batches that go to the kernel in one call at most.
const SLICES_MAX: usize = 16;
/// Room for queued bytes that a partition keeps once they are written.
const KEEP_QUEUE: usize = 256 * 1024;
/// Places of batches for which a connection or a partition keeps room: small batches have a hundred bytes, and a request may bring a million.
const KEEP_PLACES: usize = 4096;
/// Passes over what queues at one partition before the next one has its turn. A partition is left once nothing has queued during a pass, which is short; after
/// a round over many something has queued at each, and whoever writes would never come to an end.
const PASSES: usize = 4;
/// Room for copied bytes that a connection keeps.
const KEEP_COPIED: usize = 1024 * 1024;

/// Where a reserved batch goes.
#[derive(Debug, Clone)]
pub struct Place {
    /// Base offset of its segment.
    pub segment: Offset,
    /// Byte position in the segment.
    pub position: u32,
    /// The batch opens a segment: this is done first.
    pub roll: Option<Roll>,
    /// The batch opens a leader epoch: the checkpoint of epochs is written first.
    pub epoch_began: bool,
    /// `flush.messages` asks that everything up to here is synced before it counts.
    pub sync: bool,
    /// One past its last offset.
    pub counts_at: Offset,
}

/// A partition's turn and what queued for its holder.
#[derive(Debug, Default)]
pub(super) struct Turn {
    holder: Option<Waiter>,
    /// Who gets it next, before what queues is written: the partition is about to change its place.
    asked: Option<Waiter>,
    queue: Queue,
    /// The other queue, whose lists keep their room.
    spare: Queue,
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    bytes: Vec<u8>,
    writes: Vec<(Place, Range<usize>)>,
    /// For `bytes`, as far as they are clients'.
    charge: Option<Charge>,
}

impl Queue {
    fn clear(&mut self) {
        self.bytes.clear();
        self.writes.clear();
        self.charge = None;
        if self.bytes.capacity() > KEEP_QUEUE {
            self.bytes = Vec::new();
        }
        if self.writes.capacity() > KEEP_PLACES {
            self.writes = Vec::new();
        }
    }
}

/// Whose turn it is.
pub(super) enum Taken {
    Mine,
    Anothers,
}

impl Turn {
    /// Takes the turn if it is free. Once anything has queued, the holder queues too, so that bytes stay in order (P1).
    pub(super) fn take(&mut self, by: Waiter) -> Taken {
        match self.holder {
            None => {
                self.holder = Some(by);
                Taken::Mine
            }
            Some(holder) if holder == by && self.queue.writes.is_empty() => Taken::Mine,
            Some(_) => Taken::Anothers,
        }
    }

    /// Takes the turn if it is free; if not, whoever has it hands it over, and `by` is woken. Whether it was.
    pub(super) fn ask(&mut self, by: Waiter) -> bool {
        match self.holder {
            None => self.holder = Some(by),
            Some(holder) if holder == by => {}
            Some(_) => self.asked = Some(by),
        }
        self.holder == Some(by)
    }

    /// Who waits for it to be handed over.
    pub(super) fn asks(&self) -> Option<Waiter> {
        self.asked
    }

    pub(super) fn is_free(&self) -> bool {
        self.holder.is_none()
    }

    pub(super) fn is_held_by(&self, by: Waiter) -> bool {
        self.holder == Some(by)
    }

    /// `by` does not wait for it any more.
    pub(super) fn stop_asking(&mut self, by: Waiter) {
        self.asked = self.asked.filter(|asked| *asked != by);
    }

    /// What queued while its holder wrote; `None`: the turn is free, or another's, who goes into `woken`.
    pub(super) fn next(&mut self, woken: &mut Vec<Waiter>) -> Option<Queue> {
        if let Some(asked) = self.asked.take() {
            self.holder = Some(asked);
            woken.push(asked);
            return None;
        }
        if self.queue.writes.is_empty() {
            self.holder = None;
            return None;
        }
        Some(std::mem::replace(&mut self.queue, std::mem::take(&mut self.spare)))
    }

    /// Leaves a copy for the holder. It is charged to `admission` whatever is left there: the batch has its offsets, so it must be written; who
    /// queues beyond what is left is not read from until its answers are made.
    pub(super) fn queue(&mut self, place: Place, bytes: &[u8], admission: Option<&Arc<Admission>>) {
        let start = self.queue.bytes.len();
        match (&mut self.queue.charge, admission) {
            (Some(charge), Some(_)) => charge.enter_more(bytes.len()),
            (none @ None, Some(admission)) => *none = Some(admission.enter(bytes.len())),
            (_, None) => {}
        }
        self.queue.bytes.extend_from_slice(bytes);
        self.queue.writes.push((place, start..self.queue.bytes.len()));
    }

    /// Nothing more will be written: what queues is dropped.
    pub(super) fn abandon(&mut self) {
        self.queue = Queue::default();
        self.spare = Queue::default();
    }
}

/// Where a batch's bytes are until they are written.
#[derive(Debug, Clone)]
enum Bytes {
    /// In the received bytes that `perform` is handed.
    Received(Range<usize>),
    /// In `Turns::copied`.
    Copied(Range<usize>),
}

#[derive(Debug)]
struct Staged {
    partition: Arc<Partition>,
    place: Place,
    bytes: Bytes,
}

/// The turns that one connection holds, and what it writes in them.
#[derive(Debug)]
pub struct Turns {
    staged: Vec<Staged>,
    /// Bytes that are in no connection's buffer: batches that were made or packed anew here.
    copied: Vec<u8>,
    /// What queued at partitions whose turns are kept for it.
    queued: Vec<(Arc<Partition>, Queue)>,
    effects: Effects,
    woken: Vec<Waiter>,
    /// What queues is charged here; `None`: the broker's own batches, which are few.
    admission: Option<Arc<Admission>>,
    /// Told when the turns are lost.
    waiters: Arc<Waiters>,
}

impl Turns {
    /// For the broker's own batches.
    pub fn of(replicas: &Replicas) -> Self {
        Self {
            staged: Vec::new(),
            copied: Vec::new(),
            queued: Vec::new(),
            effects: Effects::default(),
            woken: Vec::new(),
            admission: None,
            waiters: Arc::clone(&replicas.waiters),
        }
    }

    /// For a client's batches.
    pub fn of_client(replicas: &Replicas) -> Self {
        let mut turns = Self::of(replicas);
        turns.admission = Some(Arc::clone(&replicas.node.admission));
        turns
    }

    pub(super) fn admission(&self) -> Option<&Arc<Admission>> {
        self.admission.as_ref()
    }

    /// `at`: where `bytes` lie in the received bytes; `None` if they are somewhere else, then they are copied.
    pub(super) fn stage(&mut self, partition: &Arc<Partition>, place: Place, bytes: &[u8], at: Option<Range<usize>>) {
        let bytes = match at {
            Some(at) => Bytes::Received(at),
            None => {
                let start = self.copied.len();
                self.copied.extend_from_slice(bytes);
                Bytes::Copied(start..self.copied.len())
            }
        };
        self.staged.push(Staged { partition: Arc::clone(partition), place, bytes });
    }

    /// Writes everything that was staged, gives the turns back and wakes who waited.
    ///
    /// `received`: the bytes in which the appended batches were said to lie; may be empty if none was.
    pub fn perform(&mut self, received: &[u8], replicas: &Replicas) {
        self.perform_with(Urgency::Urgent, received, replicas);
    }

    /// As [`Turns::perform`]. With [`Urgency::Patient`], the journal may wait briefly for the batches of other requests.
    pub fn perform_with(&mut self, urgency: Urgency, received: &[u8], replicas: &Replicas) {
        if self.staged.is_empty() {
            return;
        }
        // The batches of a partition keep their order; an unstable sort needs no memory.
        // The address only separates two objects for one partition. Ordering by it alone would make simulations irreproducible.
        self.staged.sort_unstable_by_key(|Staged { partition, place, .. }| {
            (partition.topic_id, partition.index, Arc::as_ptr(partition).addr(), place.counts_at)
        });
        let mut rest = &self.staged[..];
        while let Some(first) = rest.first() {
            let partition = &first.partition;
            let count = rest.iter().take_while(|staged| Arc::ptr_eq(&staged.partition, partition)).count();
            let (mine, others) = rest.split_at(count);
            rest = others;
            let copied = &self.copied;
            let bytes = |staged: &Staged| match &staged.bytes {
                Bytes::Received(at) => &received[at.clone()],
                Bytes::Copied(at) => &copied[at.clone()],
            };
            let written = write(replicas, partition, mine.iter().map(|staged| (&staged.place, bytes(staged))));
            match written.and_then(|written| partition.count(replicas, written, &mut self.effects, &mut self.woken)) {
                Ok(None) => {}
                Ok(Some(queue)) => self.queued.push((Arc::clone(partition), queue)),
                Err(error) => replicas.on_disk_error(partition, &error),
            }
        }
        write_queues(&mut self.queued, replicas, &mut self.effects, &mut self.woken);
        self.staged.clear();
        self.copied.clear();
        if self.copied.capacity() > KEEP_COPIED {
            self.copied = Vec::new();
        }
        if self.staged.capacity() > KEEP_PLACES {
            self.staged = Vec::new();
        }
        tell_written(replicas, urgency);
        replicas.waiters.wake(&self.woken);
        self.woken.clear();
    }
}

/// Writes what queues at partitions whose turns are kept, until nothing is left there. In rounds, and after all that the own client has brought: one that
/// others write without a pause holds up no other.
fn write_queues(queued: &mut Vec<(Arc<Partition>, Queue)>, replicas: &Replicas, effects: &mut Effects, woken: &mut Vec<Waiter>) {
    while !queued.is_empty() {
        queued.retain_mut(|(partition, queue)| {
            for _ in 0..PASSES {
                // Under load more may queue with every pass: who waits for this one does not wait for those.
                replicas.waiters.wake(woken);
                woken.clear();
                let written = partition.write_queue(replicas, std::mem::take(queue));
                match written.and_then(|written| partition.count(replicas, written, effects, woken)) {
                    Ok(None) => return false,
                    Ok(Some(more)) => *queue = more,
                    Err(error) => {
                        replicas.on_disk_error(partition, &error);
                        return false;
                    }
                }
            }
            true
        });
    }
}

/// There is more for the journals, to clean, and to delete in time.
fn tell_written(replicas: &Replicas, urgency: Urgency) {
    replicas.log_directories.write_journals(urgency);
    replicas.written.iter().for_each(|flag| flag.set());
}

impl Drop for Turns {
    /// Reserved places that nobody will write: only a panic between `append` and `perform` leads here.
    fn drop(&mut self) {
        for Staged { partition, .. } in &self.staged {
            tracing::error!(topic = %partition.topic, partition = partition.index.get(), "append_lost");
            partition.take_out_of_service(OutOfService::Failed, &mut self.woken);
        }
        self.waiters.wake(&self.woken);
    }
}

impl Partition {
    /// Who has the turn, in service or not.
    pub(crate) fn turn_holder(&self) -> Option<Waiter> {
        lock(&self.state).turn.holder
    }

    /// Counts what was written. Returns what queued meanwhile, for which the turn is kept; `None`: it is free, or another's.
    fn count(
        self: &Arc<Self>,
        replicas: &Replicas,
        written: Written,
        effects: &mut Effects,
        woken: &mut Vec<Waiter>,
    ) -> io::Result<Option<Queue>> {
        {
            let mut state = self.lock().map_err(io::Error::other)?;
            // Indexed before the log end passes their markers, so that every fsync that covers a marker covers its entry.
            let aborts = state.take_unindexed_aborts(written.up_to);
            if written.sync || !aborts.is_empty() {
                drop(state);
                self.index_aborts(replicas, aborts)?;
                if written.sync {
                    self.sync(replicas, effects)?;
                }
                state = self.lock().map_err(io::Error::other)?;
            }
            effects.clear();
            state.log.on_written(written.up_to, effects);
            if written.sync {
                state.log.on_records_flushed(written.up_to);
            }
            self.on_ends(&mut state, woken);
            // Only now, because the fsync covers what is below the log end.
            if written.bypassed > 0 {
                self.site().journal.iter().for_each(|journal| journal.request_sync(self, written.bypassed));
            }
            // What is to be written yet is written first: who has the turn next may take the files elsewhere.
            if effects.index.is_empty() {
                return Ok(state.turn.next(woken));
            }
        }
        self.finish_indexes(replicas, effects, woken)
    }

    fn write_queue(self: &Arc<Self>, replicas: &Replicas, mut queued: Queue) -> io::Result<Written> {
        let written = write(replicas, self, queued.writes.iter().map(|(place, at)| (place, &queued.bytes[at.clone()])))?;
        queued.clear();
        if let Ok(mut state) = self.lock() {
            state.turn.spare = queued;
        }
        Ok(written)
    }

    /// Gives the turn back that was taken for something else than a write: what queued meanwhile is written.
    pub(super) fn give_turn_back(self: &Arc<Self>, replicas: &Replicas) {
        let mut woken = Vec::new();
        let queued = self.lock().ok().and_then(|mut state| state.turn.next(&mut woken));
        if let Some(queue) = queued {
            write_queues(&mut vec![(Arc::clone(self), queue)], replicas, &mut Effects::default(), &mut woken);
            tell_written(replicas, Urgency::Urgent);
        }
        replicas.waiters.wake(&woken);
    }

    /// Writes index entries before the turn is free: who syncs a closed segment must know that it has all of them. What queued meanwhile.
    fn finish_indexes(&self, replicas: &Replicas, effects: &Effects, woken: &mut Vec<Waiter>) -> io::Result<Option<Queue>> {
        self.append_indexes(replicas, effects)?;
        let mut state = self.lock().map_err(io::Error::other)?;
        state.log.on_indexed();
        Ok(state.turn.next(woken))
    }

    fn append_indexes(&self, replicas: &Replicas, effects: &Effects) -> io::Result<()> {
        let _appending = replicas.appends.begin(&self.append_count);
        self.site().files.write_indexes(&effects.index)
    }

    /// Syncs everything that is written, before it counts; for topics that ask for it with `flush.messages`, at their price: the
    /// connection's own task waits for the disk, as its client asked that nothing counts before.
    fn sync(&self, replicas: &Replicas, effects: &mut Effects) -> io::Result<()> {
        effects.clear();
        let segments = {
            let mut state = self.lock().map_err(io::Error::other)?;
            state.log.take_index(effects);
            state.log.unsynced_segments()
        };
        self.append_indexes(replicas, effects)?;
        self.sync_segments(replicas, segments)
    }
}

/// What one pass has put into files.
#[derive(Debug, Clone, Copy)]
struct Written {
    /// One past the last offset.
    up_to: Offset,
    /// It is to be synced before it counts.
    sync: bool,
    /// Bytes that bypassed the journal and need an fsync to become durable.
    bypassed: usize,
}

/// Writes batches to their segments, and routes them to the journal or past it where the partition has one.
fn write<'a>(
    replicas: &Replicas,
    partition: &Arc<Partition>,
    batches: impl Iterator<Item = (&'a Place, &'a [u8])> + Clone,
) -> io::Result<Written> {
    let site = partition.site();
    let appending = replicas.appends.begin(&partition.append_count);
    let mut written = write_runs(&site, batches.clone())?;
    replicas.on_space_used(site.files.directory(), batches.clone().map(|(_, bytes)| bytes.len() as u64).sum());
    drop(appending);
    if let Some(journal) = &site.journal {
        let unjournaled_end = Offset(partition.unjournaled_end.load(Ordering::Acquire));
        let batches = batches.filter(move |(place, _)| place.counts_at > unjournaled_end);
        written.bypassed = partition.route(&replicas.node, journal, batches.map(|(place, bytes)| (place.counts_at, bytes)));
    }
    Ok(written)
}

/// Writes batches to their places, contiguous ones together.
fn write_runs<'a>(at: &Site, batches: impl Iterator<Item = (&'a Place, &'a [u8])>) -> io::Result<Written> {
    let mut run = Run::default();
    let mut written = Written { up_to: Offset::ZERO, sync: false, bypassed: 0 };
    for (place, bytes) in batches {
        if !run.takes(place) {
            run.write(at)?;
        }
        if let Some(roll) = &place.roll {
            at.files.roll(roll)?;
        }
        if place.epoch_began {
            at.files.note_epochs();
        }
        run.push(place, bytes);
        written = Written { up_to: place.counts_at, sync: written.sync || place.sync, bypassed: 0 };
    }
    run.write(at)?;
    Ok(written)
}

/// Batches that lie behind one another in one segment.
struct Run<'a> {
    slices: [IoSlice<'a>; SLICES_MAX],
    count: usize,
    segment: Offset,
    start: u64,
    end: u64,
}

impl Default for Run<'_> {
    fn default() -> Self {
        Self { slices: [IoSlice::new(&[]); SLICES_MAX], count: 0, segment: Offset::ZERO, start: 0, end: 0 }
    }
}

impl<'a> Run<'a> {
    fn takes(&self, place: &Place) -> bool {
        self.count == 0
            || (self.count < SLICES_MAX && place.roll.is_none() && place.segment == self.segment && u64::from(place.position) == self.end)
    }

    fn push(&mut self, place: &Place, bytes: &'a [u8]) {
        if self.count == 0 {
            self.segment = place.segment;
            self.start = u64::from(place.position);
            self.end = self.start;
        }
        self.slices[self.count] = IoSlice::new(bytes);
        self.count += 1;
        self.end += bytes.len() as u64;
    }

    fn write(&mut self, at: &Site) -> io::Result<()> {
        if self.count > 0 {
            at.files.append(self.segment, self.start, &mut self.slices[..self.count])?;
            self.count = 0;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(counts_at: i64) -> Place {
        Place { segment: Offset(0), position: 0, roll: None, epoch_began: false, sync: false, counts_at: Offset(counts_at) }
    }

    #[test]
    fn many_small_batches_leave_no_room_behind() {
        let mut turn = Turn::default();
        for nth in 0..=2 * KEEP_PLACES as i64 {
            turn.take(Waiter(1));
            turn.queue(place(nth), &[7], None);
        }
        let mut queued = turn.next(&mut Vec::new()).expect("what queued");
        queued.clear();
        assert!(queued.writes.capacity() <= KEEP_PLACES && queued.bytes.capacity() <= KEEP_QUEUE);
        queued.writes.reserve(10);
        queued.clear();
        assert!(queued.writes.capacity() >= 10, "what is usual is kept");
    }

    #[test]
    fn what_queues_is_charged_until_it_is_written() {
        let admission = Arc::new(Admission::new(1000));
        let mut turn = Turn::default();
        assert!(matches!(turn.take(Waiter(1)), Taken::Mine));
        for round in 1..=3 {
            assert!(matches!(turn.take(Waiter(2)), Taken::Anothers));
            turn.queue(place(round), &[7; 600], Some(&admission));
        }
        turn.queue(place(4), &[7; 600], None);
        assert_eq!(admission.held(), 1800, "a place that was given must be written; the broker's own bytes are not a client's");
        let mut queued = turn.next(&mut Vec::new()).expect("four batches");
        assert_eq!(queued.bytes.len(), 2400);
        turn.queue(place(5), &[7; 10], Some(&admission));
        queued.clear();
        assert_eq!(admission.held(), 10, "what queued meanwhile");
        turn.abandon();
        assert_eq!(admission.held(), 0);
    }
}
