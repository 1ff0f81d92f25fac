//! The housekeeping thread, which runs blocking jobs in order and can be replaced if a disk hangs.

use std::io;

use milena_os::Os;
use milena_os::thread::Worker;
use tokio::sync::Notify;

use super::io_tracker;

/// Jobs that may wait for the thread.
const JOBS_MAX: usize = 64;

#[derive(Debug)]
pub struct Background {
    worker: Worker,
    /// Told when the thread is another one: what hangs is waited for no longer.
    replaced: Notify,
}

impl Background {
    pub fn start(os: &Os) -> io::Result<Self> {
        Ok(Self { worker: os.worker("housekeeping", JOBS_MAX)?, replaced: Notify::new() })
    }

    /// A disk hangs, and the thread may wait for it: another one goes on.
    pub fn replace_thread(&self) {
        io_tracker::replace_thread(&self.worker);
        self.replaced.notify_waiters();
    }

    /// Returns when everything that it was handed is done, or hangs.
    pub async fn settled(&self) {
        let _ = self.run(|| ()).await;
    }

    /// Runs `job` on the thread. `None`: it was lost, or hangs.
    pub async fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let replaced = self.replaced.notified();
        tokio::pin!(replaced);
        replaced.as_mut().enable();
        tokio::select! {
            biased;
            done = self.worker.run(job) => done.ok(),
            () = replaced => None,
        }
    }

    /// Queues `job` without waiting for it. Returns `false` if the queue is full.
    pub fn try_submit(&self, job: impl FnOnce() + Send + 'static) -> bool {
        self.worker.try_hand_over(job).is_ok()
    }
}
