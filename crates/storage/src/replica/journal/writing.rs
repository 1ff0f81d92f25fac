//! Who writes what is staged: the kernel while nobody waits for it, or the journal's thread.
//!
//! ```text
//! append turn performed ─▶ begin_write ─▶ the kernel writes ─(an event)─▶ end_write ─▶ begin_write …
//!                              └─▶ the thread, for what takes longer: then the kernel goes on
//! ```
//!
//! - A frame that finds its place in an open file is begun by the task that has staged it, and ended by the one that tells what is durable. No thread
//!   is woken for it: two context switches a request at low load instead of five (docs/decisions/0019).
//! - The thread makes and opens files, begins one anew, waits for a checkpoint, and writes where a file system would let `begin_write` wait.
//! - `Staging::writing` says that a task or the thread is responsible for the next write, and checks the staged frames before it stops.
//! - At a steady load, a frame waits briefly for further requests (`engine/journal/gathering`). A timer then begins its write.
//! - While the kernel has writes in flight, any task may add one to the same file (`engine/journal/overlap`). They end in order, and the
//!   thread takes over only after the last.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard};

use milena_engine::disk::Wait;
use milena_engine::journal::gathering::{self, Decision, Pending, Urgency};
use milena_engine::journal::overlap::{DEPTH, Overlap, WINDOW_BYTES};
use milena_engine::journal::{ALIGN, Place, frame};
use milena_engine::types::Monotonic;
use milena_node::runtime::io_tracker::UnderWay;
use milena_os::disk::{AlignedBuffer, AsyncWriter, DurableFile, Durably, NotBegun, OpenOptions};
use milena_os::event::Event;

use super::{Journal, Staged, Staging, Told, Touched, lock, path_of};

/// What was staged, made into a frame.
#[derive(Debug)]
struct Frame {
    staged: Staged,
    sequence: u64,
    /// It has this place, and must be written there: a recovery reads no further than to the first gap.
    place: Option<Place>,
}

/// What the kernel writes, but for its bytes, which the kernel has.
#[derive(Debug)]
struct Begun {
    frame: Frame,
    began: Monotonic,
    _call: UnderWay,
}

/// Used by whoever writes, of whom there is one at a time.
#[derive(Debug)]
pub(super) struct Writer {
    open: BTreeMap<u64, DurableFile>,
    /// Number of the next frame.
    sequence: u64,
    spare: Vec<Staged>,
    /// Frames that were left to the thread, oldest first.
    left: VecDeque<Frame>,
    /// `None`: the thread writes everything.
    kernel: Option<AsyncWriter>,
    /// Oldest first.
    begun: VecDeque<Begun>,
    overlap: Overlap,
}

impl Writer {
    pub(super) fn new(sequence: u64) -> Self {
        Self {
            open: BTreeMap::new(),
            sequence,
            spare: Vec::new(),
            left: VecDeque::new(),
            kernel: None,
            begun: VecDeque::new(),
            overlap: Overlap::default(),
        }
    }

    /// Number of the next frame.
    pub(super) fn next_sequence(&self) -> u64 {
        self.sequence
    }

    /// `ended`: set when a write has ended.
    pub(super) fn let_kernel_write(&mut self, ended: &Arc<Event>) {
        match AsyncWriter::with_depth(Arc::clone(ended), DEPTH) {
            Ok(kernel) => self.kernel = Some(kernel),
            Err(error) => tracing::debug!(%error, "journal_written_by_its_thread"),
        }
    }

    pub(super) fn close_files(&mut self) {
        self.open.clear();
    }

    fn leave(&mut self, frame: Frame) {
        self.left.insert(self.left.partition_point(|left| left.sequence < frame.sequence), frame);
    }

    /// Keeps at most one large spare buffer, because large frames never overlap.
    fn recycle(&mut self, mut staged: Staged) {
        let is_large = |staged: &Staged| staged.buffer.capacity() > 4 * WINDOW_BYTES;
        staged.clear();
        if self.spare.len() < DEPTH && !(is_large(&staged) && self.spare.iter().any(is_large)) {
            self.spare.push(staged);
        }
    }
}

impl Frame {
    /// The first block of a file that is written again, with a marker (`engine/journal/space`). `before`: what it holds, which stays but for the first
    /// sector: a disk that tears the write leaves either the old frame whole or the marker.
    fn marker(&self, directory: [u8; 16], mut before: [u8; ALIGN]) -> AlignedBuffer {
        let marker = before.first_chunk_mut::<{ frame::HEAD }>().expect("a block is longer");
        frame::seal(marker, self.sequence - 1, directory, 0).expect("a head is long enough");
        let mut block = AlignedBuffer::with_capacity(ALIGN);
        block.extend_from_slice(&before);
        block
    }
}

impl Journal {
    /// Sees to it that what was staged is written, unless somebody is at it. Costs a load where there is nothing to do.
    pub(crate) fn write_due(&self, urgency: Urgency) {
        self.express.start_due();
        self.bypass.start_due();
        if !self.due.load(Ordering::Acquire) {
            return;
        }
        let mut staging = lock(&self.staging);
        // `due` stays set while the batches wait, so that an urgent request always gets here.
        if staging.is_empty() || !self.gathers(&mut staging, urgency) {
            self.write_now(staging);
        }
    }

    /// Counts a request that has staged batches. Returns whether they wait for those of further requests.
    fn gathers(&self, staging: &mut Staging, urgency: Urgency) -> bool {
        let Some(timer) = self.gathering_timer.get().filter(|_| urgency == Urgency::Patient && staging.full.is_empty()) else {
            staging.gathering.on_urgent();
            return false;
        };
        let pending = Pending { bytes: staging.staged.plain_len(), is_writing: staging.writing };
        match staging.gathering.on_patient(self.now(), pending) {
            Decision::Write => false,
            Decision::BeginWait => timer.start(gathering::WAIT).is_ok(),
            Decision::Wait => true,
        }
    }

    /// Ends the wait for further requests, and begins the next write unless it must wait for those in flight.
    pub(super) fn write_now(&self, mut staging: MutexGuard<'_, Staging>) {
        staging.gathering.on_timeout();
        self.due.store(false, Ordering::Release);
        if staging.is_empty() {
            return;
        }
        let was_writing = std::mem::replace(&mut staging.writing, true);
        drop(staging);
        if !was_writing {
            self.go_on();
        } else if self.begun.load(Ordering::Acquire)
            && let Ok(mut writer) = self.writer.try_lock()
        {
            let _ends = EndsInFailure(self);
            self.begin_overlapping(&mut writer);
        }
    }

    fn go_on(&self) {
        if !self.begin_write() {
            self.leave_to_thread();
        }
    }

    fn leave_to_thread(&self) {
        let handed_over = self.write_staged.get().is_some_and(|job| self.worker.try_repeat(job).is_ok());
        if !handed_over {
            // The broker is being taken down: nobody is told that his records are safe.
            lock(&self.staging).writing = false;
        }
    }

    /// What is to be written next; `None`: nothing, and from here on nobody writes.
    fn next_frame(&self, writer: &mut Writer) -> Option<Frame> {
        assert!(writer.begun.is_empty(), "J1: only `begin_overlapping` adds to the writes in flight");
        if let Some(left) = writer.left.pop_front() {
            return Some(left);
        }
        let (next, has_room) = {
            let mut staging = lock(&self.staging);
            let next = staging.next(&mut writer.spare);
            staging.writing = next.is_some();
            (next, staging.is_below_limit())
        };
        let staged = next?;
        if has_room {
            self.give_room();
        }
        Some(self.seal(writer, staged))
    }

    fn seal(&self, writer: &mut Writer, mut staged: Staged) -> Frame {
        let sequence = writer.sequence;
        writer.sequence += 1;
        if writer.overlap.count() > 0 {
            staged.buffer.extend_from_slice(&[writer.overlap.count()]);
        }
        frame::seal_checked(&mut staged.buffer, sequence, self.id, staged.entries).expect("a frame has one batch beyond its limit at most");
        staged.buffer.pad();
        Frame { staged, sequence, place: None }
    }

    /// Lets the kernel write what is next. False: it needs the thread.
    fn begin_write(&self) -> bool {
        let _ends = EndsInFailure(self);
        // Who has it may have it for long.
        let Ok(mut writer) = self.writer.try_lock() else { return false };
        if writer.kernel.is_none() || !writer.left.is_empty() {
            return false;
        }
        let Some(frame) = self.next_frame(&mut writer) else { return true };
        self.hand_to_kernel(&mut writer, frame);
        self.begin_overlapping(&mut writer);
        !writer.begun.is_empty()
    }

    /// Begins the staged frames that may overlap those in flight. The end of a write sees to the others.
    fn begin_overlapping(&self, writer: &mut Writer) {
        while !writer.begun.is_empty() && writer.left.is_empty() {
            let in_file = usize::try_from(lock(&self.space).room_in_current()).unwrap_or(usize::MAX);
            let room = writer.overlap.room(self.now()).min(in_file);
            let mut staging = lock(&self.staging);
            let Some(staged) = staging.next_fits(room).then(|| staging.next(&mut writer.spare)).flatten() else { return };
            let has_room = staging.is_below_limit();
            drop(staging);
            if has_room {
                self.give_room();
            }
            let frame = self.seal(writer, staged);
            self.hand_to_kernel(writer, frame);
        }
    }

    /// Leaves the frame to the thread if the kernel cannot write it.
    fn hand_to_kernel(&self, writer: &mut Writer, mut frame: Frame) {
        let bytes = frame.staged.buffer.len();
        frame.place = lock(&self.space).take(bytes as u64);
        let place = frame.place.filter(|place| !place.behind_marker);
        let file = place.and_then(|place| writer.open.get(&place.file).filter(|file| file.is_async()));
        let (Some(place), Some(file), Some(kernel)) = (place, file, &mut writer.kernel) else { return writer.leave(frame) };
        let (began, call) = (self.now(), self.calls.begin());
        // Before it may have ended.
        self.begun.store(true, Ordering::Release);
        match kernel.begin(file, place.position, std::mem::take(&mut frame.staged.buffer)) {
            Ok(()) => {
                writer.overlap.on_begun(began, bytes);
                writer.begun.push_back(Begun { frame, began, _call: call });
            }
            Err(NotBegun { bytes, error }) => {
                frame.staged.buffer = bytes;
                writer.leave(frame);
                if writer.begun.is_empty() {
                    self.begun.store(false, Ordering::Release);
                    tracing::info!(%error, directory = %self.directory.display(), "journal_written_by_its_thread");
                    writer.kernel = None;
                }
            }
        }
    }

    /// Ends the kernel's writes that have completed, oldest first, and sees to the next.
    pub(super) fn end_write(&self) {
        if !self.begun.load(Ordering::Acquire) {
            return;
        }
        let _ends = EndsInFailure(self);
        let mut writer = lock(&self.writer);
        if writer.begun.is_empty() {
            return;
        }
        while let Some((buffer, written)) = writer.kernel.as_mut().and_then(AsyncWriter::ended) {
            let Begun { mut frame, began, _call } = writer.begun.pop_front().expect("the kernel has the same writes");
            writer.overlap.on_oldest_ended();
            frame.staged.buffer = buffer;
            let follows_gap = writer.left.front().is_some_and(|left| left.sequence < frame.sequence);
            match written {
                Ok(written) if written == frame.staged.buffer.len() && !follows_gap => self.on_written(&mut writer, frame, began),
                // The thread writes until all is there, or the disk says why not.
                Ok(_) => writer.leave(frame),
                Err(error) => return self.abandon(writer, frame, &error),
            }
        }
        self.begin_overlapping(&mut writer);
        let is_idle = writer.begun.is_empty();
        self.begun.store(!is_idle, Ordering::Release);
        drop(writer);
        self.bypass.start_due();
        if is_idle {
            self.go_on();
        }
        self.ask_for_help();
    }

    /// Fails the journal. No frame after `failed` counts, even if its write succeeds.
    fn abandon(&self, mut writer: MutexGuard<'_, Writer>, failed: Frame, error: &io::Error) {
        let Writer { begun, left, .. } = &mut *writer;
        let frames = begun.drain(..).map(|begun| begun.frame).chain(left.drain(..)).chain([failed]);
        let touched: Vec<Touched> = frames.flat_map(|frame| frame.staged.touched).collect();
        self.begun.store(false, Ordering::Release);
        drop(writer);
        self.fail(error, &touched);
    }

    pub fn now(&self) -> Monotonic {
        Monotonic(self.clock.monotonic())
    }

    /// The thread's job: writes a frame, and goes on as long as the kernel cannot.
    pub(super) fn write_staged(&self) {
        let _ends = EndsInFailure(self);
        loop {
            let mut writer = lock(&self.writer);
            let Some(frame) = self.next_frame(&mut writer) else { break };
            let began = self.now();
            if let Err(error) = self.write(&mut writer, &frame) {
                self.abandon(writer, frame, &error);
                break;
            }
            self.on_written(&mut writer, frame, began);
            match self.written.get().and_then(Option::as_deref) {
                Some(event) => event.set(),
                None => self.tell(&mut Told::default()),
            }
            drop(writer);
            self.bypass.start_due();
            if self.begin_write() {
                break;
            }
        }
        self.ask_for_help();
    }

    fn write(&self, writer: &mut Writer, frame: &Frame) -> io::Result<()> {
        let buffer = &frame.staged.buffer;
        let place = match frame.place {
            Some(place) => place,
            None => self.place(buffer.len() as u64)?,
        };
        if !writer.open.contains_key(&place.file) {
            let files = lock(&self.space).files();
            writer.open.retain(|number, _| files.contains(number));
        }
        let _under_way = self.calls.begin();
        let mut before = [0; ALIGN];
        if place.behind_marker {
            // What cannot be read is written over all the same.
            let file = self.disk.open(&path_of(&self.directory, place.file), OpenOptions::READ);
            let _ = file.and_then(|file| file.read_exact_at(0, &mut before));
        }
        let marker = place.behind_marker.then(|| frame.marker(self.id, before));
        let file = match writer.open.entry(place.file) {
            std::collections::btree_map::Entry::Occupied(open) => open.into_mut(),
            std::collections::btree_map::Entry::Vacant(closed) => {
                let file = self.disk.open_durable(&path_of(&self.directory, place.file))?;
                let direct = file.durably() == Durably::Direct;
                self.direct.store(direct, Ordering::Relaxed);
                if frame.sequence == 1 {
                    tracing::info!(directory = %self.directory.display(), direct, "journal_begun");
                }
                closed.insert(file)
            }
        };
        if let Some(marker) = marker {
            file.write(0, &marker)?;
        }
        file.write(place.position, buffer)
    }

    /// A frame is on stable storage: what it holds is to be told.
    fn on_written(&self, writer: &mut Writer, frame: Frame, began: Monotonic) {
        let Frame { mut staged, .. } = frame;
        {
            let mut space = lock(&self.space);
            for touched in &staged.touched {
                space.on_written(touched.key, touched.end);
            }
            space.on_compressed(staged.saved as u64);
        }
        if let Some(replicas) = self.replicas() {
            replicas.node.metrics.journal_bytes.add(staged.buffer.len() as u64);
            let ended = self.now();
            replicas.node.metrics.journal_write_time.observe(ended - began);
            replicas.node.metrics.journal_saved_bytes.add(staged.saved as u64);
            let saved_in_flight: usize = writer.begun.iter().map(|begun| begun.frame.staged.saved).sum();
            self.note_write(Wait { began, ended, bytes: staged.plain_len() + writer.overlap.bytes() + saved_in_flight }, &staged.touched);
        }
        self.request_write_back(&staged.touched);
        lock(&self.durable).append(&mut staged.touched);
        writer.recycle(staged);
    }

    /// Reports a write to the estimates of the disk's load, and wakes the writers that gave way for it.
    fn note_write(&self, wait: Wait, touched: &[Touched]) {
        let mut share = self.calls.turns.share();
        share.on_journal_write(wait, touched.iter().map(|touched| (touched.partition.writer(), touched.bytes)));
        // A local disk stores bytes about as fast as LZ4 removes them, so compression would only cost CPU time there.
        self.compresses.store(share.load().is_slow() && share.load().is_the_limit(wait.ended), Ordering::Relaxed);
        let limit = share.journal_limit(wait.ended);
        drop(share);
        if self.queue.on_written(touched.iter().map(|touched| touched.bytes).sum(), limit) {
            self.room.notify_waiters();
        }
    }

    /// Finds room for a frame of `length` bytes, whatever it takes.
    fn place(&self, length: u64) -> io::Result<Place> {
        for attempt in 0.. {
            let more = {
                let mut space = lock(&self.space);
                if let Some(place) = space.take(length) {
                    return Ok(place);
                }
                let more = space.may_add(space.next_size(), length);
                if more.is_none() {
                    space.close_current();
                }
                more
            };
            match more {
                Some(size) => self.make_wanted_file(size, length)?,
                None if attempt > 2 => break,
                None => self.checkpoint()?,
            }
        }
        Err(io::Error::other("the journal is full, and a partition in it cannot be fsynced"))
    }
}

/// Ends the journal when who writes it, or tells of it, panics: else everybody would wait for it for ever.
pub(super) struct EndsInFailure<'a>(pub(super) &'a Journal);

impl Drop for EndsInFailure<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.fail(&io::Error::other("the journal writer panicked"), &[]);
            // Who was about to be told is in no partition's list any more.
            self.0.replicas().iter().for_each(|replicas| replicas.waiters.wake_all());
        }
    }
}
