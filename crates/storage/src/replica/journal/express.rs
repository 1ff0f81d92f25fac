//! Fsyncs light partitions that bypass the journal without waiting for a flood's round (`bypass`).
//!
//! Such a partition returns to the journal only after an fsync. The rounds cover it as well, so nothing relies on this for durability.

use std::io;
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use milena_os::Os;
use milena_os::thread::{Repeated, Worker};

use super::bypass::Job;
use super::{Journal, lock};
use crate::replica::partition::Partition;

#[derive(Debug)]
pub(super) struct Express {
    pub(super) worker: Worker,
    job: OnceLock<Repeated>,
    waiting: Mutex<Vec<Arc<Partition>>>,
    due: AtomicBool,
}

impl Express {
    pub(super) fn new(os: &Os) -> io::Result<Self> {
        Ok(Self { worker: os.worker("light-sync", 1)?, job: OnceLock::new(), waiting: Mutex::default(), due: AtomicBool::new(false) })
    }

    pub(super) fn belongs_to(&self, journal: &Arc<Journal>) {
        let journal = Arc::downgrade(journal);
        self.job.get_or_init(|| Repeated::new(move || journal.upgrade().iter().for_each(|journal| journal.sync_light())));
    }

    /// The caller then calls [`Express::start_due`], without the partition's lock.
    pub(super) fn add(&self, partition: &Arc<Partition>) {
        let mut waiting = lock(&self.waiting);
        if !waiting.iter().any(|queued| Arc::ptr_eq(queued, partition)) {
            waiting.push(Arc::clone(partition));
        }
        self.due.store(true, Ordering::Release);
    }

    pub(super) fn start_due(&self) {
        if self.due.load(Ordering::Acquire)
            && self.due.swap(false, Ordering::AcqRel)
            && let Some(job) = self.job.get()
        {
            // If the worker refuses, a job is queued already, and that job takes the new partitions too.
            let _ = self.worker.try_repeat(job);
        }
    }

    pub(super) fn clear(&self) {
        lock(&self.waiting).clear();
    }
}

impl Journal {
    fn sync_light(&self) {
        let partitions = mem::take(&mut *lock(&self.express.waiting));
        let Some(replicas) = self.replicas() else { return };
        let mut woken = Vec::new();
        for partition in partitions {
            self.perform(&replicas, &Job::SyncLight(partition), &mut woken);
        }
    }
}
