//! The journal of one log directory: what `power-safe` partitions append is on stable storage once it is in here.
//!
//! ```text
//! append turn ──copies batches──▶ staging ──(`writing`: one direct write for all that came meanwhile)──▶ file
//!                                                                        │ (an event)
//!   acknowledgements ◀── high watermark ◀── durable end of every touched partition, by a task of the runtime
//! ```
//!
//! - Nobody is awake for it while nothing is staged. What is staged beyond [`STAGED_MAX`] stops its writers from being read (`pressure`); nothing
//!   spins, and nothing is refused. What was read before that is charged to the memory for requests in flight until it is written, in frames of
//!   [`FRAME_MAX`]: many connections stage far more together than one does.
//! - When a quarter of the journal is full, the partitions in it are synced in the background and their files are written again. Only if that
//!   is too slow the thread does it itself, and everybody waits.
//! - While the disk is the limit, batches are compressed before they are staged (`compressing`).
//! - A busy partition bypasses the journal and is fsynced by a second thread (`bypass`).
//! - A file is made, zeroed and synced before it is needed, slowly: a write into it then changes no metadata of the file system. A file that
//!   is needed sooner is used as it is: its allocated rest reads as zeros too, and only the first write of each block costs more.
//! - A write that fails takes the directory offline, or the broker down where there is no other; nothing is tried again, because nobody knows
//!   what the disk has.
//!
//! Files: `DIRECTORY/milena-journal.N`; a clean stop removes them, so a directory that Milena has left is Kafka's again.
//!
//! Not here: what a frame looks like and which file may be written again (`engine/journal`); the metadata log, which syncs itself.
//!
//! Budget: a copy of the batches and one lock an append; per group one write and one wake-up of the runtime, or two wake-ups if the write
//! gathers requests. The writer takes no partition's lock, except in a checkpoint.
//!
//! Invariants: J1 to J4 of `engine/journal`.

mod bypass;
mod compressing;
mod draining;
mod express;
mod fence;
mod found;
#[cfg(test)]
mod overlap_model;
mod pressure;
mod staging;
#[cfg(test)]
mod tests;
pub mod writing;

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};

use bypass::Bypass;
use express::Express;
use found::{Found, Replayed};
use futures_util::future::OptionFuture;
use milena_config::broker::JOURNAL_BYPASS_BYTES;
use milena_engine::disk::{self, Load, PIECE_BYTES};
use milena_engine::journal::fences::Fences;
use milena_engine::journal::gathering::{self, Gathering};
use milena_engine::journal::writeback::Writeback;
use milena_engine::journal::{ALIGN, Key, Space, aligned};
use milena_engine::log::Log;
use milena_engine::log::recover::Findings;
use milena_engine::repairs::Repairs;
use milena_engine::types::{Monotonic, Now, Offset, Waiter};
use milena_node::log::PartitionFiles;
use milena_node::runtime::admission::Admission;
use milena_node::runtime::io_tracker::Calls;
use milena_os::Os;
use milena_os::clock::Clock;
use milena_os::disk::{Disk, OpenOptions};
use milena_os::event::Event;
use milena_os::thread::{Repeated, Worker, pause};
use milena_os::timer::Timer;
use milena_support::lock;
use pressure::JournalQueue;
pub use pressure::Pause;
use staging::{Staged, Staging, Touched};
use tokio::sync::Notify;
use writing::{EndsInFailure, Writer};

use crate::replica::Replicas;
use crate::replica::partition::syncing::sync_all_written;
use crate::replica::partition::{OutOfService, Partition};

/// Bytes that may wait for the write under way before sockets are no longer read.
pub const STAGED_MAX: usize = 8 * 1024 * 1024;
/// Bytes of entries in one frame, unless a single batch has more.
const FRAME_MAX: usize = 2 * STAGED_MAX;
/// Room that a staging buffer keeps between writes.
const KEEP_CAPACITY: usize = FRAME_MAX + ALIGN;
/// These first bytes of a file are zeroed even while acknowledgements wait for the file.
const ALWAYS_ZEROED: u64 = 2 * PIECE_BYTES as u64;
/// For so many times as long as a piece has taken the disk is left to others, if nobody waits for the file.
const PAUSES: u32 = 3;

/// See the head of this file.
#[derive(Debug)]
pub struct Journal {
    disk: Disk,
    clock: Clock,
    directory: PathBuf,
    /// In every frame: whose journal it is.
    id: [u8; 16],
    /// Of the directory.
    calls: Arc<Calls>,
    worker: Worker,
    bypass: Bypass,
    express: Express,
    writeback: Mutex<Writeback>,
    /// The load from which a partition bypasses the journal.
    bypass_bytes: AtomicUsize,
    /// The disk was the limit at the last write.
    compresses: AtomicBool,
    /// What the worker is handed: [`Journal::write_staged`].
    write_staged: OnceLock<Repeated>,
    staging: Mutex<Staging>,
    writer: Mutex<Writer>,
    /// What is on stable storage and was not told yet.
    durable: Mutex<Vec<Touched>>,
    /// As the start log says: it is written past the page cache.
    direct: AtomicBool,
    /// Something is staged that no call of [`Journal::write_due`] has released for writing.
    due: AtomicBool,
    /// The kernel writes ([`Writer`]).
    begun: AtomicBool,
    /// Says that there is some; `None`: who writes tells it himself.
    written: OnceLock<Option<Arc<Event>>>,
    /// Ends the wait for further requests. Without it, no write waits.
    gathering_timer: OnceLock<Arc<Timer>>,
    space: Mutex<Space>,
    /// What an earlier life has left and nobody has asked for yet.
    found: Mutex<Found>,
    /// Held while the file is written.
    fences: Mutex<Fences>,
    /// One at a time makes files.
    making: Mutex<()>,
    /// Somebody waits for the file that is made.
    wanted: AtomicBool,
    /// A job of the housekeeping is at work for the journal.
    helped: AtomicBool,
    /// When the last checkpoint for lack of space ended.
    drained_at: Mutex<Monotonic>,
    over: AtomicBool,
    queue: JournalQueue,
    room: Notify,
    replicas: OnceLock<Weak<Replicas>>,
    /// The broker's.
    admission: OnceLock<Arc<Admission>>,
}

fn path_of(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{}{number}", found::PREFIX))
}

impl Journal {
    /// Opens the journal of `directory`, and looks at what an earlier life has left in it. `id`, `calls`: the directory's. `limit`: bytes of its
    /// files.
    ///
    /// Errors: the disk's; `InvalidData`: the journal is of a newer format, or of another directory.
    pub(crate) fn open(os: &Os, directory: PathBuf, id: [u8; 16], limit: u64, calls: Arc<Calls>) -> io::Result<Self> {
        let mut space = Space::new(limit);
        let fences = fence::read(&os.disk, &directory)?;
        let (found, sequence) = found::read(&os.disk, &directory, id, &fences, &mut space)?;
        if !found.is_empty() {
            tracing::info!(directory = %directory.display(), partitions = found.len(), "journal_found");
        }
        Ok(Self {
            disk: os.disk.clone(),
            clock: os.clock.clone(),
            directory,
            id,
            calls,
            worker: os.worker("journal", 4)?,
            bypass: Bypass::new(os, limit / 2)?,
            express: Express::new(os)?,
            writeback: Mutex::default(),
            bypass_bytes: AtomicUsize::new(usize::MAX),
            compresses: AtomicBool::new(false),
            write_staged: OnceLock::new(),
            staging: Mutex::new(Staging {
                staged: Staged::new(),
                full: VecDeque::new(),
                writing: false,
                failed: false,
                next_frame: sequence,
                gathering: Gathering::default(),
            }),
            writer: Mutex::new(Writer::new(sequence)),
            durable: Mutex::default(),
            direct: AtomicBool::new(false),
            due: AtomicBool::new(false),
            begun: AtomicBool::new(false),
            written: OnceLock::new(),
            gathering_timer: OnceLock::new(),
            space: Mutex::new(space),
            found: Mutex::new(found),
            fences: Mutex::new(fences),
            making: Mutex::new(()),
            wanted: AtomicBool::new(false),
            helped: AtomicBool::new(false),
            drained_at: Mutex::new(Monotonic::default()),
            over: AtomicBool::new(false),
            queue: JournalQueue::default(),
            room: Notify::new(),
            replicas: OnceLock::new(),
            admission: OnceLock::new(),
        })
    }

    /// To be called once the broker is put together, before anything is appended.
    ///
    /// Errors: the process has no descriptor left.
    pub(crate) fn belongs_to(self: &Arc<Self>, replicas: &Arc<Replicas>) -> io::Result<()> {
        self.replicas.get_or_init(|| Arc::downgrade(replicas));
        self.admission.get_or_init(|| Arc::clone(&replicas.node.admission));
        self.bypass_bytes.store(replicas.node.config.settings.get(JOURNAL_BYPASS_BYTES).unsigned_abs() as usize, Ordering::Relaxed);
        self.bypass.belongs_to(self);
        self.express.belongs_to(self);
        let journal = Arc::downgrade(self);
        self.write_staged.get_or_init(|| Repeated::new(move || journal.upgrade().iter().for_each(|journal| journal.write_staged())));
        let event = replicas.node.os.event()?.map(Arc::new);
        let event = self.written.get_or_init(|| event).clone();
        if let Some(event) = &event {
            lock(&self.writer).let_kernel_write(event);
        }
        let timer = replicas.node.os.timer()?.map(|timer| Arc::clone(self.gathering_timer.get_or_init(|| Arc::new(timer))));
        if event.is_some() || timer.is_some() {
            tokio::spawn(tell_what_is_durable(Arc::downgrade(self), event, timer));
        }
        Ok(())
    }

    /// Makes the first file while the broker starts, so that the first acknowledgement does not wait for it. What goes wrong is met again by the
    /// first write.
    pub(crate) fn prepare(self: &Arc<Self>) {
        let journal = Arc::downgrade(self);
        let _ = self.worker.try_hand_over(move || {
            let Some(journal) = journal.upgrade() else { return };
            let (there, size) = {
                let space = lock(&journal.space);
                (space.bytes(), space.next_size())
            };
            if there == 0 {
                let _ = journal.make_wanted_file(size, 0);
            }
        });
    }

    /// Whether an earlier life has left something of a partition that was not opened yet.
    pub(crate) fn found(&self, key: Key) -> bool {
        lock(&self.found).holds(key)
    }

    /// Takes out what an earlier life has left of `gone`, on the disk too: a later start would take it for what they have here by then. Copies all the rest,
    /// and is to be called before anything is opened.
    pub(crate) fn leave_out(&self, gone: &BTreeSet<Key>) -> io::Result<()> {
        let (mut writer, mut space, mut found) = (lock(&self.writer), lock(&self.space), lock(&self.found));
        if !found.leave_out(gone) {
            return Ok(());
        }
        found::write_anew(&self.disk, &self.directory, self.id, &found, &space, writer.next_sequence())?;
        let mut anew = space.emptied();
        let (left, sequence) = found::read(&self.disk, &self.directory, self.id, &lock(&self.fences), &mut anew)?;
        lock(&self.staging).next_frame = sequence;
        (*writer, *space, *found) = (Writer::new(sequence), anew, left);
        Ok(())
    }

    /// Appends to `log`, which was recovered, what the journal holds of it beyond its end.
    ///
    /// Errors: the disk's; `InvalidData`: the journal does not continue the log, and there are no `findings` to add the hole to.
    pub(crate) fn replay(
        &self,
        key: Key,
        log: &mut Log,
        files: &PartitionFiles,
        mut findings: Option<&mut Findings>,
        now: Now,
    ) -> io::Result<Replayed> {
        let (pieces, is_torn) = {
            let mut found = lock(&self.found);
            (found.take(key), found.is_torn)
        };
        let holes = findings.as_mut().map(|findings| &mut findings.holes);
        let replayed = found::replay((&self.disk, &self.directory), &pieces, (log, files), holes, now)?;
        // The last frame may have been complete and acknowledged before it was damaged.
        if let Some(findings) = findings.filter(|_| is_torn) {
            findings.doubtful_to = log.end().plus(1);
        }
        Ok(replayed)
    }

    /// What was found in it, and done with that.
    pub(crate) fn repairs(&self) -> Repairs {
        lock(&self.found).repairs.clone()
    }

    /// Every partition that there is has been opened: what the journal holds of others belongs to nobody.
    pub(crate) fn forget_rest(&self) {
        let gone = lock(&self.found).take_all();
        if gone > 0 {
            tracing::info!(directory = %self.directory.display(), partitions = gone, "journal_of_deleted_partitions");
        }
    }

    /// Calls `push`, unless nothing of `partition` may be written any more.
    fn stage(&self, partition: &Partition, batch_bytes: usize, push: impl FnOnce(&mut Staging)) {
        let mut staging = lock(&self.staging);
        // Checked under the lock: an append that was in flight when its replica was removed must not land behind the fence.
        if staging.failed || partition.out_of_service() == Some(OutOfService::Deleted) {
            return;
        }
        push(&mut staging);
        self.queue.on_staged(batch_bytes);
        if !staging.is_below_limit() {
            self.over.store(true, Ordering::Release);
        }
        self.due.store(true, Ordering::Release);
    }

    /// Whether it is written past the page cache; not known before the first write.
    pub fn is_direct(&self) -> bool {
        self.direct.load(Ordering::Relaxed)
    }

    /// Bytes that are not known to be in synced segments, and those of all files.
    pub fn bytes(&self) -> (u64, u64) {
        let space = lock(&self.space);
        (space.held_bytes(), space.bytes())
    }

    /// The load from which a partition bypasses the journal.
    pub(crate) fn bypass_bytes(&self) -> usize {
        self.bypass_bytes.load(Ordering::Relaxed)
    }

    /// The load on its disk at this moment.
    pub fn load(&self) -> Load {
        self.calls.turns.share().load().clone()
    }

    /// Whether an append of `writer` stays in the journal although its partition is busy.
    pub(crate) fn keeps(&self, writer: disk::Writer, bytes: usize) -> bool {
        self.calls.turns.share().keeps_in_journal(self.now(), writer, bytes)
    }

    /// Moves the durable ends of what was written, and wakes who waited for that.
    fn tell(&self, told: &mut Told) {
        let _ends = EndsInFailure(self);
        std::mem::swap(&mut *lock(&self.durable), &mut told.touched);
        for Touched { partition, end, .. } in told.touched.drain(..) {
            partition.on_durable(end, &mut told.woken);
        }
        if let Some(replicas) = self.replicas() {
            replicas.waiters.wake(&told.woken);
        }
        told.woken.clear();
    }

    /// As [`Journal::make_file`], for who waits for it.
    fn make_wanted_file(&self, size: u64, length: u64) -> io::Result<()> {
        self.wanted.store(true, Ordering::Relaxed);
        let made = self.make_file(size, length);
        self.wanted.store(false, Ordering::Relaxed);
        made
    }

    /// Makes a file, unless somebody has just made one that has room for `length` bytes. Takes its time until somebody wants one, or the broker
    /// stops.
    fn make_file(&self, size: u64, length: u64) -> io::Result<()> {
        let _one_at_a_time = lock(&self.making);
        let has_room = self.replicas().is_none_or(|replicas| replicas.has_room_for(&self.directory, size));
        let size = if has_room { aligned(size) } else { Space::least_size(length) };
        let (number, smaller) = {
            let mut space = lock(&self.space);
            if space.has_free(length) {
                return Ok(());
            }
            // The reserve is not for a larger journal. The existing files are reused after more frequent checkpoints.
            if !has_room && space.could_hold(length) {
                space.on_disk_full();
                return Ok(());
            }
            (space.next_number(), space.give_up_smaller(size))
        };
        for number in smaller {
            self.disk.remove_file(&path_of(&self.directory, number))?;
        }
        let path = path_of(&self.directory, number);
        match self.fill_file(&path, size) {
            Ok(()) => lock(&self.space).on_added(number, size),
            Err(error) if milena_os::disk::is_out_of_space(&error) => {
                // The files that are there go round, with more checkpoints.
                self.disk.remove_file(&path)?;
                lock(&self.space).on_disk_full();
                tracing::warn!(directory = %self.directory.display(), bytes = size, "no_room_for_journal_file");
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn fill_file(&self, path: &Path, size: u64) -> io::Result<()> {
        let file = self.disk.open(path, OpenOptions::REPLACE)?;
        let under_way = self.calls.begin();
        file.allocate(size)?;
        // Without an allocation, only the zeros keep a later frame from meeting a full disk.
        let required = if file.is_allocated(size)? { ALWAYS_ZEROED } else { size };
        drop(under_way);
        let zeros = vec![0; PIECE_BYTES];
        let (mut at, room) = (0, lock(&self.space).room());
        while at < size {
            // Zeroing never hurries. If producers are faster, it ends early enough for the file to be ready before they need it.
            let is_due = lock(&self.space).room() < room / 4;
            let is_awaited =
                is_due || self.wanted.load(Ordering::Relaxed) || self.replicas().is_some_and(|it| it.node.stopping.has_begun());
            if is_awaited && at >= required {
                break;
            }
            let piece = zeros.len().min(usize::try_from(size - at).unwrap_or(usize::MAX));
            let turn = (!is_awaited).then(|| self.calls.turns.take(disk::Work::Checkpoint, piece, || ()));
            let began = self.clock.monotonic();
            let under_way = self.calls.begin();
            file.write_all_at(at, &zeros[..piece])?;
            if !is_awaited {
                // All at once they would stand before every acknowledgement for a tenth of a second, and more.
                file.write_back(at, piece as u64)?;
                drop(under_way);
                drop(turn);
                pause(PAUSES * (self.clock.monotonic() - began));
            }
            at += piece as u64;
        }
        let under_way = self.calls.begin();
        file.sync_all()?;
        under_way.again();
        self.disk.sync_dir(&self.directory)
    }

    /// Lets the housekeeping sync partitions and make files before the journal has to wait for that.
    fn ask_for_help(&self) {
        let (tight, size, needs_file) = {
            let space = lock(&self.space);
            let size = space.next_size();
            (space.is_tight(), size, space.wants_file(size))
        };
        // A broker that stops syncs everything, and waits for the housekeeping once.
        let Some(replicas) = self.replicas().filter(|replicas| (tight || needs_file) && !replicas.node.stopping.has_begun()) else {
            return;
        };
        if self.helped.swap(true, Ordering::AcqRel) {
            return;
        }
        let directory = self.directory.clone();
        let job = move |replicas: &Arc<Replicas>| {
            let Some(journal) = replicas.log_directories.journal(&directory).filter(|_| !replicas.log_directories.is_offline(&directory))
            else {
                return;
            };
            // The checkpoint comes first: a file that it frees saves zeroing a new one.
            let done = if tight { journal.drain_and_checkpoint(replicas) } else { Ok(()) };
            let done = done.and_then(|()| if needs_file { journal.make_file(size, 0) } else { Ok(()) });
            journal.helped.store(false, Ordering::Release);
            if let Err(error) = done {
                journal.fail(&error, &[]);
            }
        };
        if !replicas.run_in_background(job) {
            self.helped.store(false, Ordering::Release);
        }
    }

    /// Syncs the partitions that hold full files back, and frees those files.
    pub(crate) fn checkpoint(&self) -> io::Result<()> {
        let Some(replicas) = self.replicas() else { return Ok(()) };
        let find =
            |key: Key| replicas.partitions.hosted().by_id(key.topic).and_then(|topic| topic.partition(key.partition)).map(Arc::clone);
        let owed = lock(&self.space).owed();
        // Where a partition has moved to, everything that it had is synced.
        let is_safe = |partition: &Partition, end| partition.is_safe_without_journal(end) || !partition.lies_in(&self.directory);
        let unsafe_yet = |(key, end)| find(key).filter(|partition| !is_safe(partition, end));
        let partitions: Vec<Arc<Partition>> = owed.into_iter().filter_map(unsafe_yet).collect();
        sync_all_written(&replicas, &partitions, &self.directory)?;
        self.sync_bypassed(&replicas)?;
        // A recovery reads what the journal holds then, and little more.
        replicas.write_checkpoints_in(&self.directory)?;
        // Files that are full since then are looked at with what was found out: some may be free already.
        let safe = |key: Key, end: Offset| match find(key) {
            Some(partition) => is_safe(&partition, end),
            None => !lock(&self.found).holds(key),
        };
        lock(&self.space).release(safe);
        lock(&self.writeback).on_checkpoint();
        Ok(())
    }

    /// Everything in the journal is in synced segments, and nothing is appended any more: its files go.
    pub(crate) fn remove(&self) -> io::Result<()> {
        let mut writer = lock(&self.writer);
        writer.close_files();
        // The one that a start prepares may be under way.
        let _one_at_a_time = lock(&self.making);
        let files = lock(&self.space).files();
        if files.is_empty() {
            return self.remove_fences();
        }
        for number in files {
            self.disk.remove_file(&path_of(&self.directory, number))?;
        }
        self.disk.sync_dir(&self.directory)?;
        self.remove_fences()
    }

    /// Nothing more is written, and nobody is told any more that something is safe.
    pub(crate) fn give_up(&self) {
        {
            let mut staging = lock(&self.staging);
            staging.failed = true;
            staging.writing = false;
            staging.staged.clear();
            staging.full.clear();
        }
        self.queue.close();
        self.give_room();
        self.close_bypass();
    }

    fn fail(&self, error: &io::Error, touched: &[Touched]) {
        self.give_up();
        let Some(replicas) = self.replicas() else { return };
        if replicas.on_directory_error(&self.directory, &format_args!("its journal: {error}")) {
            return;
        }
        let mut woken = Vec::new();
        for touched in touched {
            touched.partition.take_out_of_service(OutOfService::Failed, &mut woken);
        }
        replicas.waiters.wake(&woken);
    }

    fn give_room(&self) {
        if self.over.swap(false, Ordering::AcqRel) {
            self.room.notify_waiters();
        }
    }

    fn replicas(&self) -> Option<Arc<Replicas>> {
        self.replicas.get().and_then(Weak::upgrade)
    }
}

/// Room of who tells what is durable.
#[derive(Debug, Default)]
struct Told {
    touched: Vec<Touched>,
    woken: Vec<Waiter>,
}

/// Runs until the journal is gone: what is written while a broker stops may be waited for too.
async fn tell_what_is_durable(journal: Weak<Journal>, written: Option<Arc<Event>>, gathering_timer: Option<Arc<Timer>>) {
    let mut told = Told::default();
    loop {
        let news = tokio::select! {
            biased;
            Some(expired) = OptionFuture::from(gathering_timer.as_deref().map(Timer::expired)) => expired.map(|()| News::Gathered),
            Some(came) = OptionFuture::from(written.as_deref().map(Event::wait)) => came.map(|()| News::Written),
        };
        let Some(journal) = journal.upgrade() else { return };
        match news {
            Ok(News::Gathered) => journal.write_now(lock(&journal.staging)),
            Ok(News::Written) => {
                journal.end_write();
                journal.tell(&mut told);
            }
            Err(error) => return journal.fail(&error, &[]),
        }
    }
}

/// What wakes a journal's task.
enum News {
    Gathered,
    Written,
}

impl Drop for Journal {
    fn drop(&mut self) {
        // Either of them ends the journal's task.
        if let Some(event) = self.written.get().and_then(Option::as_deref) {
            event.set();
        } else if let Some(timer) = self.gathering_timer.get() {
            let _ = timer.start(gathering::WAIT);
        }
    }
}
