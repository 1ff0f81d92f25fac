//! The second thread of the durable floor: what came while it wrote goes into the journal by one direct, data-synchronous write, and then
//! is answered by this thread itself.
//!
//! What was answered is in the journal or in synced segments (`segments`), but nothing here finds it again: no frame heads, no checkpoints.
//! One file, zeroed beforehand, is written round and round.
//! Budget: a copy of the bytes; one write a group, one answer a read of the other thread.

use std::net::TcpStream;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, PoisonError};

use anyhow::{Result, ensure};
use milena_os::disk::{AlignedBuffer, Disk, DurableFile, Durably, OpenOptions};

use super::answer;
use super::segments::Files;

/// Both together are as long as the broker's journal may be by default.
const HALF: u64 = 256 << 20;
const SIZE: u64 = 2 * HALF;
const ZEROS: usize = 1 << 20;
/// Room of a buffer at the beginning; it grows to what is in flight.
const ROOM: usize = 1 << 20;

/// What follows when bytes are on stable storage.
pub(super) enum Done {
    /// A client gets the answers to this many frames.
    Answer(Arc<TcpStream>, usize),
    Call(Box<dyn FnOnce() + Send>),
}

struct Group {
    bytes: AlignedBuffer,
    answers: Vec<Done>,
}

impl Group {
    fn new() -> Self {
        Self { bytes: AlignedBuffer::with_capacity(ROOM), answers: Vec::new() }
    }
}

struct Shared {
    staged: Mutex<Group>,
    came: Condvar,
    /// Whose sync lets a half be written over; none: nobody asks.
    segments: Option<Arc<Files>>,
}

pub(super) struct Journal(Arc<Shared>);

impl Journal {
    pub(super) fn start(directory: &Path, segments: Option<Arc<Files>>) -> Result<Self> {
        let disk = Disk::Real;
        let path = directory.join("journal");
        let file = disk.open(&path, OpenOptions::REPLACE)?;
        file.allocate(SIZE)?;
        let zeros = vec![0; ZEROS];
        for at in (0..SIZE).step_by(ZEROS) {
            file.write_all_at(at, &zeros)?;
        }
        file.sync_all()?;
        let file = disk.open_durable(&path)?;
        ensure!(file.durably() == Durably::Direct, "{} takes no direct writes: the floor would be another", directory.display());
        if let Some(segments) = segments.clone() {
            std::thread::Builder::new().name("segments".to_owned()).spawn(move || segments.sync_halves())?;
        }
        let shared = Arc::new(Shared { staged: Mutex::new(Group::new()), came: Condvar::new(), segments });
        let of_thread = Arc::clone(&shared);
        std::thread::Builder::new().name("journal".to_owned()).spawn(move || of_thread.serve(file))?;
        Ok(Self(shared))
    }

    pub(super) fn submit(&self, stream: &Arc<TcpStream>, frames: usize, bytes: &[u8]) {
        self.submit_with(bytes, Done::Answer(Arc::clone(stream), frames));
    }

    pub(super) fn submit_with(&self, bytes: &[u8], done: Done) {
        let mut staged = self.0.staged.lock().unwrap_or_else(PoisonError::into_inner);
        let idle = staged.answers.is_empty();
        staged.bytes.extend_from_slice(bytes);
        staged.answers.push(done);
        drop(staged);
        if idle {
            self.0.came.notify_one();
        }
    }
}

impl Shared {
    fn serve(&self, mut file: DurableFile) {
        let mut group = Group::new();
        let (mut at, mut end) = (0, HALF);
        loop {
            {
                let staged = self.staged.lock().unwrap_or_else(PoisonError::into_inner);
                let mut staged = self.came.wait_while(staged, |staged| staged.answers.is_empty()).unwrap_or_else(PoisonError::into_inner);
                std::mem::swap(&mut *staged, &mut group);
            }
            group.bytes.pad();
            let length = group.bytes.len() as u64;
            if at + length > end {
                at = end % SIZE;
                end = at + HALF;
                if let Some(segments) = &self.segments {
                    segments.half_filled();
                }
            }
            file.write(at, &group.bytes).expect("the floor's disk writes");
            at += length;
            for done in group.answers.drain(..) {
                match done {
                    // A generator that has ended waits for nothing.
                    Done::Answer(stream, frames) => drop(answer(&stream, frames)),
                    Done::Call(call) => call(),
                }
            }
            group.bytes.clear();
        }
    }
}
