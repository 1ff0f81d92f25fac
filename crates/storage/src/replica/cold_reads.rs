//! Reads of pages that are not in memory: on a few named threads, because a disk that takes its time would hold up everybody whose connection
//! shares a runtime worker.
//!
//! Who reads tries without waiting first (`RWF_NOWAIT`), which for warm pages costs what reading them costs; only what is cold comes
//! here. When all threads are busy and enough waits for them, connections wait for their turn. Each log directory has threads of its own: nobody
//! waits for another disk than the one that he reads, and not for that once it is known to hang (`stalls`).
//!
//! Source: DESIGN §3 (reads).

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use milena_engine::disk::{PIECE_BYTES, Work};
use milena_engine::log::Search;
use milena_engine::types::Waiter;
use milena_node::log::FileSlice;
use milena_node::runtime::io_tracker::{self, Calls, UnderWay};
use milena_node::runtime::waiters::Waiters;
use milena_os::Os;
use milena_os::disk::File;
use milena_os::thread::Worker;
use tokio::sync::oneshot;

use crate::replica::log_dirs::LogDirectories;
use crate::replica::partition::verifying::Sought;
use crate::replica::partition::{OutOfService, Partition};

/// Cold reads of one directory that are in work at once: more make a disk no faster.
const THREADS: usize = 4;
/// Reads that may wait for each thread.
const WAITING_MAX: usize = 32;
/// One fetch prefetches at most this fraction of the container's memory. The pages of dozens of consumers then stay in the page cache until
/// they are sent.
const PREFETCH_DIVISOR: u64 = 128;

/// The threads of all directories that were online at the start.
#[derive(Debug)]
pub struct ColdReads {
    directories: BTreeMap<PathBuf, Arc<Readers>>,
    /// A fetch starts no further search once those in progress may read this many bytes.
    pub prefetch_bytes: u64,
}

/// Those of one directory.
#[derive(Debug)]
struct Readers {
    threads: Vec<Worker>,
    /// They are used in turn.
    next: AtomicUsize,
    calls: Arc<Calls>,
}

/// A search that somebody waits for. Dropped before it has a place in a queue, it is not carried out.
#[derive(Debug)]
pub struct Searching(pub oneshot::Receiver<()>);

impl Searching {
    /// However it ended.
    pub fn is_over(&self) -> bool {
        !self.0.is_empty()
    }
}

impl ColdReads {
    pub fn start(os: &Os, log_directories: &LogDirectories) -> io::Result<Self> {
        let mut directories = BTreeMap::new();
        for (directory, calls) in log_directories.all_calls() {
            let threads = (0..THREADS).map(|number| os.worker(&format!("cold-reads-{number}"), WAITING_MAX)).collect::<io::Result<_>>()?;
            directories.insert(directory, Arc::new(Readers { threads, next: AtomicUsize::new(0), calls }));
        }
        Ok(Self { directories, prefetch_bytes: os.memory_limit().map_or(u64::MAX, |limit| limit / PREFETCH_DIVISOR) })
    }

    /// The disk of `directory` hangs, and a stop must not wait for the threads that are in it.
    pub fn replace_threads(&self, directory: &Path) {
        self.directories.get(directory).iter().flat_map(|readers| &readers.threads).for_each(io_tracker::replace_thread);
    }

    /// Runs a job that may read cold pages in a partition's `folder`.
    ///
    /// Errors: the job's; [`OutOfService`] where the disk hangs.
    pub fn run<T: Send + 'static, J: FnOnce(&UnderWay) -> io::Result<T> + Send + 'static>(
        &self,
        folder: &Path,
        job: J,
    ) -> impl Future<Output = io::Result<T>> + use<T, J> {
        let readers = folder.parent().and_then(|directory| self.directories.get(directory)).cloned();
        async move { readers.ok_or_else(out_of_service)?.run(job).await }
    }

    /// Returns once the first `length` bytes of a slice are in memory, which they mostly are.
    pub async fn warm(&self, slice: &FileSlice, length: u64) -> io::Result<()> {
        if slice.file.is_warm(slice.position, length) {
            return Ok(());
        }
        let (file, position) = (Arc::clone(&slice.file), slice.position);
        // Boxed, or every connection would have room for it.
        Box::pin(self.run(&slice.folder, move |under_way| load_in_turns(&file, position, length, under_way))).await
    }

    /// Carries `search` out, so that another one finds its pages warm and verified; then `waiter` is woken.
    pub fn search(
        &self,
        waiters: &Arc<Waiters>,
        partition: &Arc<Partition>,
        (search, sought): (Search, Sought),
        waiter: Waiter,
    ) -> Searching {
        let (mut tell, told) = oneshot::channel();
        let site = partition.site();
        let (there, waiters) = (Arc::clone(partition), Arc::clone(waiters));
        let searched = self.run(site.files.folder(), move |under_way| there.prefetch(search, sought, under_way));
        // Nobody joins it: it ends with what is returned, at the latest.
        tokio::spawn(async move {
            tokio::select! {
                // First, so that it is handed over also for a fetch that had enough without it: the next one finds it warm.
                biased;
                // What is wrong with the files is found again by who asked.
                _ = searched => {}
                () = tell.closed() => {}
            }
            if tell.send(()).is_ok() {
                waiters.wake(&[waiter]);
            }
        });
        Searching(told)
    }
}

impl Readers {
    async fn run<T: Send + 'static>(&self, job: impl FnOnce(&UnderWay) -> io::Result<T> + Send + 'static) -> io::Result<T> {
        let thread = &self.threads[self.next.fetch_add(1, Ordering::Relaxed) % THREADS];
        let calls = Arc::clone(&self.calls);
        let watched = move || {
            if calls.is_given_up() {
                return Err(out_of_service());
            }
            job(&calls.begin())
        };
        tokio::select! {
            biased;
            () = self.calls.given_up() => Err(out_of_service()),
            done = thread.run(watched) => done.map_err(io::Error::other)?,
        }
    }
}

/// Loads a range into the page cache, one turn on the disk after another.
pub(crate) fn load_in_turns(file: &File, mut position: u64, length: u64, under_way: &UnderWay) -> io::Result<()> {
    let piece = PIECE_BYTES as u64;
    // A whole piece lets the next small read find its pages.
    let end = position + length.max(piece);
    while position < end {
        // Consecutive fetches overlap, so the start of the range is often cached, or is being read.
        let first_piece = piece.min(end - position);
        if file.uncached_bytes(position, first_piece)? == 0 {
            file.load(position, first_piece)?;
            position += first_piece;
            continue;
        }
        let mut turn = under_way.turn(Work::Read, usize::try_from(end - position).unwrap_or(usize::MAX));
        if turn.is_unlimited {
            turn.set_transferred(file.uncached_bytes_ahead(position, end - position)?);
            return file.read_ahead(position, end - position);
        }
        turn.set_transferred(file.uncached_bytes(position, turn.bytes as u64)?);
        file.load(position, turn.bytes as u64)?;
        position += turn.bytes as u64;
    }
    Ok(())
}

fn out_of_service() -> io::Error {
    io::Error::other(OutOfService::Failed)
}
