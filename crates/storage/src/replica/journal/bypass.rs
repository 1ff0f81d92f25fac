//! Fsyncs the segments of partitions that bypass the journal (`engine/journal/route`), in rounds that one thread per log directory leads.
//!
//! A round fsyncs the waiting partitions at the same time (`sync_threads`), each in its turns on the disk (`engine/disk`).
//! Only `.log` files are fsynced. Indexes and resume points follow in a checkpoint, which bounds recovery time.
//!
//! The thread also starts writeback of journaled data (`engine/journal/writeback`), so that checkpoints find little to write and do not
//! delay the journal.

use std::collections::BTreeSet;
use std::io;
use std::mem;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use milena_engine::disk::{Backlog, Wait, Work, Writer};
use milena_engine::journal::Key;
use milena_engine::types::Waiter;
use milena_os::Os;
use milena_os::disk::Disk;
use milena_os::thread::{Repeated, Worker};

use super::{EndsInFailure, Journal, Touched, lock};
use crate::replica::Replicas;
use crate::replica::partition::syncing::sync_all_written;
use crate::replica::partition::{OutOfService, Partition};
use crate::replica::sync_threads::{SyncThreads, THREADS_MAX};

/// With this many partitions in a round, only their current load keeps them out of the journal.
const CROWD: usize = 32;

#[derive(Debug, Default)]
struct Round {
    to_sync: Vec<Arc<Partition>>,
    to_write_back: Vec<Key>,
    /// Bytes that were appended to `to_sync`.
    bytes: usize,
}

/// One partition's part of a round.
#[derive(Debug)]
pub(super) enum Job {
    Sync(Arc<Partition>),
    /// As `Sync`, but its turns come before those of a flood.
    SyncLight(Arc<Partition>),
    WriteBack(Arc<Partition>),
}

#[derive(Debug, Default)]
struct Queue {
    next: Round,
    /// The bytes of `next`, by writer.
    backlog: Backlog,
    /// The previous round, kept for its capacity.
    spare: Round,
    running: bool,
    closed: bool,
}

/// What has bypassed the journal since the last checkpoint.
#[derive(Debug, Default)]
struct Uncheckpointed {
    partitions: BTreeSet<Key>,
    bytes: u64,
}

#[derive(Debug)]
pub(super) struct Bypass {
    worker: Worker,
    helpers: Mutex<SyncThreads>,
    job: OnceLock<Repeated>,
    queue: Mutex<Queue>,
    uncheckpointed: Mutex<Uncheckpointed>,
    /// A checkpoint follows after this many bytes.
    checkpoint_bytes: u64,
    /// The queue has work and the thread is idle.
    due: AtomicBool,
    crowded: AtomicBool,
    /// These two mirror the backlog.
    filling: AtomicBool,
    full: AtomicBool,
    /// The number of [`HeldBacklog`]s.
    holds: AtomicUsize,
}

/// Pauses every writer that bypasses the journal, until this is dropped.
#[derive(Debug)]
pub(crate) struct HeldBacklog<'a>(&'a Journal);

impl Drop for HeldBacklog<'_> {
    fn drop(&mut self) {
        self.0.bypass.holds.fetch_sub(1, Ordering::AcqRel);
        self.0.room.notify_waiters();
    }
}

impl Bypass {
    pub(super) fn new(os: &Os, checkpoint_bytes: u64) -> io::Result<Self> {
        Ok(Self {
            worker: os.worker("segment-sync", 4)?,
            helpers: Mutex::default(),
            job: OnceLock::new(),
            queue: Mutex::default(),
            uncheckpointed: Mutex::default(),
            checkpoint_bytes,
            due: AtomicBool::new(false),
            crowded: AtomicBool::new(false),
            filling: AtomicBool::new(false),
            full: AtomicBool::new(false),
            holds: AtomicUsize::new(0),
        })
    }

    pub(super) fn belongs_to(&self, journal: &Arc<Journal>) {
        let journal = Arc::downgrade(journal);
        self.job.get_or_init(|| Repeated::new(move || journal.upgrade().iter().for_each(|journal| journal.sync_rounds())));
    }

    pub(super) fn is_full(&self) -> bool {
        self.full.load(Ordering::Acquire)
    }

    /// Whether [`Bypass::pauses`] may be true for any writer.
    pub(super) fn is_filling(&self) -> bool {
        self.filling.load(Ordering::Acquire) || self.is_held()
    }

    fn is_held(&self) -> bool {
        self.holds.load(Ordering::Acquire) > 0
    }

    pub(super) fn pauses(&self, writer: Writer) -> bool {
        if !self.is_filling() {
            return false;
        }
        let backlog = &lock(&self.queue).backlog;
        backlog.pauses(writer) || (self.is_held() && backlog.includes(writer))
    }

    fn publish(&self, backlog: &Backlog) {
        self.filling.store(backlog.is_filling(), Ordering::Release);
        self.full.store(backlog.is_full(), Ordering::Release);
    }

    /// Wakes the thread if it has work.
    pub(super) fn start_due(&self) {
        if !self.due.load(Ordering::Acquire) {
            return;
        }
        {
            let mut queue = lock(&self.queue);
            self.due.store(false, Ordering::Release);
            if mem::replace(&mut queue.running, true) {
                return;
            }
        }
        // At most one job is queued, so the worker refuses only after it has stopped.
        if self.job.get().is_none_or(|job| self.worker.try_repeat(job).is_err()) {
            lock(&self.queue).running = false;
        }
    }

    fn enqueue(&self, add: impl FnOnce(&mut Queue)) {
        let mut queue = lock(&self.queue);
        if queue.closed {
            return;
        }
        add(&mut queue);
        self.publish(&queue.backlog);
        if queue.next.to_sync.len() >= CROWD {
            self.crowded.store(true, Ordering::Relaxed);
        }
        if !queue.running {
            self.due.store(true, Ordering::Release);
        }
    }

    /// Exchanges an emptied round for the next one. `None` ends the job.
    fn next_round(&self, done: Option<Round>) -> Option<Round> {
        let mut queue = lock(&self.queue);
        if let Some(done) = done {
            queue.spare = done;
        }
        self.crowded.store(queue.next.to_sync.len() >= CROWD, Ordering::Relaxed);
        queue.next.bytes = queue.backlog.take();
        self.publish(&queue.backlog);
        queue.running = !(queue.next.to_sync.is_empty() && queue.next.to_write_back.is_empty());
        queue.running.then(|| {
            let spare = mem::take(&mut queue.spare);
            mem::replace(&mut queue.next, spare)
        })
    }
}

impl Journal {
    /// Whether many partitions wait for an fsync.
    pub(crate) fn is_crowded(&self) -> bool {
        self.bypass.crowded.load(Ordering::Relaxed)
    }

    /// Queues an fsync for `bytes` that bypassed the journal and are below the log end. The caller then calls [`Journal::write_due`].
    pub(crate) fn request_sync(&self, partition: &Arc<Partition>, bytes: usize) {
        let writer = partition.writer();
        let now = self.now();
        let mut share = self.calls.turns.share();
        share.on_bypassed(now, writer, bytes);
        let is_protected = share.is_protecting(now) && share.is_light(writer);
        drop(share);
        if is_protected {
            self.express.add(partition);
        }
        self.bypass.enqueue(|Queue { next, backlog, .. }| {
            backlog.add(writer, bytes);
            if !next.to_sync.iter().any(|queued| Arc::ptr_eq(queued, partition)) {
                next.to_sync.push(Arc::clone(partition));
            }
        });
    }

    /// Precedes a `syncfs`, which would write a flood's backlog all at once. If a light writer would wait for that, this pauses the
    /// flood and writes the backlog in turns.
    pub(crate) fn hold_backlog(&self, replicas: &Replicas) -> io::Result<Option<HeldBacklog<'_>>> {
        if !self.is_protecting() {
            return Ok(None);
        }
        self.bypass.holds.fetch_add(1, Ordering::AcqRel);
        let held = HeldBacklog(self);
        let hosted = Arc::clone(&replicas.partitions.hosted());
        let partitions = hosted.topics_with_held().flat_map(|topic| topic.partitions());
        for partition in partitions.filter(|partition| partition.is_bypassing() && partition.lies_in(&self.directory)) {
            partition.write_back(replicas, Work::Checkpoint)?;
        }
        Ok(Some(held))
    }

    /// Queues the writeback that a journal write releases. The caller then calls [`Bypass::start_due`].
    pub(super) fn request_write_back(&self, written: &[Touched]) {
        let mut writeback = lock(&self.writeback);
        writeback.on_journaled(written.iter().map(|touched| (touched.key, touched.bytes)));
        while let Some(key) = writeback.next_due() {
            self.bypass.enqueue(|queue| queue.next.to_write_back.push(key));
        }
    }

    /// Waits for the queued fsyncs. One that ran beside the shutdown could consume a write error that the shutdown must see.
    pub(crate) async fn syncs_settled(&self) {
        let _ = self.bypass.worker.run(|| ()).await;
        let _ = self.express.worker.run(|| ()).await;
    }

    /// Drops what is queued and accepts nothing more. The thread may hang, and producers for other directories must not wait for it.
    pub(super) fn close_bypass(&self) {
        self.express.clear();
        {
            let mut queue = lock(&self.bypass.queue);
            (queue.closed, queue.next) = (true, Round::default());
            queue.backlog = Backlog::default();
            self.bypass.publish(&queue.backlog);
        }
        self.room.notify_waiters();
    }

    fn sync_rounds(self: &Arc<Self>) {
        let _ends = EndsInFailure(self);
        let (mut done, mut woken) = (None, Vec::new());
        while let Some(mut round) = self.bypass.next_round(done) {
            if round.bytes > 0 {
                self.room.notify_waiters();
            }
            let Some(replicas) = self.replicas() else { return };
            // A move fsyncs everything, and later appends are queued in the destination.
            round.to_sync.retain(|partition| partition.lies_in(&self.directory));
            if round.to_sync.is_empty() {
                self.start_write_back(&replicas, &round.to_write_back);
            } else {
                let began = self.now();
                self.sync_round(&replicas, &round, &mut woken);
                let wait = Wait { began, ended: self.now(), bytes: round.bytes };
                self.calls.turns.share().on_sync_round(wait);
            }
            self.checkpoint_by_volume(&replicas, &round);
            round.to_sync.clear();
            round.to_write_back.clear();
            done = Some(Round { bytes: 0, ..round });
        }
    }

    fn sync_round(self: &Arc<Self>, replicas: &Arc<Replicas>, round: &Round, woken: &mut Vec<Waiter>) {
        let fits = round.bytes <= self.calls.turns.share().limit(self.now());
        let mut jobs: Vec<Job> = Vec::new();
        if fits {
            self.start_write_back(replicas, &round.to_write_back);
        } else {
            // Much has been journaled during a long round, and its writeback would delay the journal if it started at once.
            let hosted = replicas.partitions.hosted();
            let journaled = round.to_write_back.iter().filter_map(|key| hosted.by_id(key.topic)?.partition(key.partition));
            jobs.extend(journaled.filter(|partition| partition.lies_in(&self.directory)).map(Arc::clone).map(Job::WriteBack));
        }
        jobs.splice(..0, round.to_sync.iter().map(Arc::clone).map(Job::Sync));
        // A simulation has only one thread.
        if jobs.len() == 1 || !matches!(self.disk, Disk::Real) {
            return jobs.iter().for_each(|job| self.perform(replicas, job, woken));
        }
        // On a fast disk, further threads only cost CPU time, unless they are needed to fill the window.
        let threads = if self.load().is_fast() && fits { 1 } else { jobs.len().min(THREADS_MAX) };
        for waits_for_a_thread in round.to_sync.iter().skip(threads).filter(|_| fits) {
            let _under_way = self.calls.begin();
            waits_for_a_thread.start_write_back(&self.directory);
        }
        let journal = Arc::clone(self);
        let replicas = Arc::clone(replicas);
        lock(&self.bypass.helpers).run(threads, jobs, move |job| journal.perform(&replicas, job, &mut Vec::new()));
    }

    pub(super) fn perform(&self, replicas: &Replicas, job: &Job, woken: &mut Vec<Waiter>) {
        let _ends = EndsInFailure(self);
        let (partition, result) = match job {
            Job::Sync(partition) => (partition, partition.sync_records(replicas, &self.directory, Work::Write, woken)),
            Job::SyncLight(partition) => (partition, partition.sync_records(replicas, &self.directory, Work::Checkpoint, woken)),
            Job::WriteBack(partition) => (partition, partition.write_back(replicas, Work::Checkpoint)),
        };
        if let Err(error) = result {
            partition.take_out_of_service(OutOfService::Failed, woken);
            replicas.on_directory_error(&self.directory, &format_args!("{}-{}: {error}", partition.topic, partition.index));
        }
        replicas.waiters.wake(woken);
        woken.clear();
    }

    pub(super) fn start_write_back(&self, replicas: &Replicas, journaled: &[Key]) {
        let hosted = replicas.partitions.hosted();
        for partition in journaled.iter().filter_map(|key| hosted.by_id(key.topic)?.partition(key.partition)) {
            let _under_way = self.calls.begin();
            partition.start_write_back(&self.directory);
        }
    }

    /// Recovery reads everything above the last resume point, so a checkpoint follows each `checkpoint_bytes`.
    fn checkpoint_by_volume(&self, replicas: &Arc<Replicas>, round: &Round) {
        {
            let mut pending = lock(&self.bypass.uncheckpointed);
            pending.partitions.extend(round.to_sync.iter().map(|partition| Key { topic: partition.topic_id, partition: partition.index }));
            pending.bytes += round.bytes as u64;
            if pending.bytes < self.bypass.checkpoint_bytes || replicas.node.stopping.has_begun() {
                return;
            }
            pending.bytes = 0;
        }
        let directory = self.directory.clone();
        // If the queue is full, the next checkpoint covers these partitions.
        replicas.run_in_background(move |replicas| {
            let journal = replicas.log_directories.journal(&directory);
            if let Some(journal) =
                journal.filter(|_| !replicas.log_directories.is_offline(&directory) && !replicas.node.stopping.has_begun())
                && let Err(error) = journal.sync_bypassed(replicas).and_then(|()| replicas.write_checkpoints_in(&directory))
            {
                journal.fail(&error, &[]);
            }
        });
    }

    /// Fsyncs all files of the partitions that have bypassed the journal since the last call, and takes their resume points.
    pub(super) fn sync_bypassed(&self, replicas: &Arc<Replicas>) -> io::Result<()> {
        let keys = mem::take(&mut lock(&self.bypass.uncheckpointed).partitions);
        let hosted = replicas.partitions.hosted();
        let partitions = keys.iter().filter_map(|key| hosted.by_id(key.topic)?.partition(key.partition));
        let partitions: Vec<Arc<Partition>> = partitions.filter(|partition| partition.lies_in(&self.directory)).map(Arc::clone).collect();
        sync_all_written(replicas, &partitions, &self.directory)
    }
}
