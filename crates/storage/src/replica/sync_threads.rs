//! Runs the fsyncs of one round or checkpoint at the same time, so that they share the disk's latency and the file system's commits.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use milena_os::thread::Worker;

/// The most fsyncs in flight for one log directory.
pub(super) const THREADS_MAX: usize = 8;

/// The threads that help the caller. Each starts when it is first needed.
#[derive(Debug, Default)]
pub(super) struct SyncThreads(Vec<Worker>);

impl SyncThreads {
    /// Calls `sync` for each job on up to `threads` threads, including the caller's, and returns when all calls have.
    pub(super) fn run<J: Send + Sync + 'static>(&mut self, threads: usize, jobs: Vec<J>, sync: impl Fn(&J) + Send + Sync + 'static) {
        let helpers = threads.min(THREADS_MAX).saturating_sub(1);
        // A thread that cannot start or take the job leaves its share to the others.
        self.0.extend((self.0.len()..helpers).map_while(|_| Worker::start("segment-sync", 1).ok()));
        let next = AtomicUsize::new(0);
        let work = Arc::new(move || {
            while let Some(job) = jobs.get(next.fetch_add(1, Ordering::Relaxed)) {
                sync(job);
            }
        });
        let (running, all_ended) = mpsc::channel::<()>();
        for helper in self.0.iter().take(helpers) {
            let (work, running) = (Arc::clone(&work), running.clone());
            let _ = helper.try_hand_over(move || {
                work();
                // In this order, so that a helper never holds the last reference to the journal that owns it.
                drop(work);
                drop(running);
            });
        }
        drop(running);
        work();
        let _ = all_ended.recv();
    }
}
