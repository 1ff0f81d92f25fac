//! A flag that hot paths set to wake a background task.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

#[derive(Debug, Default)]
pub struct DirtyFlag {
    dirty: AtomicBool,
    notify: Notify,
}

impl DirtyFlag {
    /// Sets the flag and wakes the task. Costs one load if the flag is already set.
    pub fn set(&self) {
        if !self.dirty.load(Ordering::Relaxed) && !self.dirty.swap(true, Ordering::AcqRel) {
            self.wake();
        }
    }

    pub fn clear(&self) {
        self.dirty.store(false, Ordering::Release);
    }

    pub fn is_set(&self) -> bool {
        self.dirty.load(Ordering::Acquire)
    }

    /// Wakes the task without setting the flag.
    pub fn wake(&self) {
        self.notify.notify_one();
    }

    pub async fn woken(&self) {
        self.notify.notified().await;
    }
}
