//! Frees the space of one log directory's removed segments gradually, on a thread that runs only while there are any.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use milena_os::disk::{Disk, Shrinking};
use milena_os::thread::{pause, spawn_named};
use milena_support::lock;

/// With this pause after each step, about 500 MB are freed in a second.
const PAUSE: Duration = Duration::from_millis(30);
/// Each waiting file keeps a descriptor. Further files are freed at once.
const WAITING_MAX: usize = 64;

#[derive(Debug, Default)]
struct Queue {
    files: VecDeque<Shrinking>,
    has_thread: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Freeing {
    /// Held during a step, so that [`Freeing::finish`] leaves no file behind.
    queue: Mutex<Queue>,
    is_short_of_space: AtomicBool,
}

impl Freeing {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        lock(&self.queue)
    }

    pub(super) fn set_short_of_space(&self, is_short: bool) {
        self.is_short_of_space.store(is_short, Ordering::Relaxed);
    }

    /// Removes the files. A file that is missing counts as removed.
    pub(crate) fn remove(self: &Arc<Self>, disk: &Disk, paths: &[PathBuf]) -> io::Result<()> {
        for path in paths {
            match disk.unlink_for_shrinking(path) {
                Ok(Some(file)) => self.submit(file),
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                Ok(None) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Frees everything now, for a caller that is about to judge the free space.
    pub(crate) fn finish(&self) {
        self.queue().files.clear();
    }

    fn submit(self: &Arc<Self>, file: Shrinking) {
        let mut queue = self.queue();
        if self.is_short_of_space.load(Ordering::Relaxed) || queue.files.len() >= WAITING_MAX {
            return;
        }
        let freeing = Arc::downgrade(self);
        queue.has_thread = queue.has_thread || spawn_named("freeing", move || run(&freeing)).is_ok();
        if queue.has_thread {
            queue.files.push_back(file);
        }
    }

    /// Returns whether more is left.
    fn step(&self) -> bool {
        let mut queue = self.queue();
        if self.is_short_of_space.load(Ordering::Relaxed) {
            queue.files.clear();
        }
        // After an error, closing the file frees the rest. The next write reports a failed disk.
        queue.files.pop_front_if(|file| !file.step().unwrap_or(false));
        queue.has_thread = !queue.files.is_empty();
        queue.has_thread
    }
}

fn run(freeing: &Weak<Freeing>) {
    while freeing.upgrade().is_some_and(|freeing| freeing.step()) {
        pause(PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use milena_os::disk::OpenOptions;

    use super::*;

    #[test]
    fn a_disk_that_becomes_short_of_space_frees_at_once() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("segment");
        let freeing = Arc::new(Freeing::default());
        let remove_a_terabyte = || {
            Disk::Real.open(&path, OpenOptions::CREATE).and_then(|file| file.set_len(1 << 40)).expect("a sparse file");
            freeing.remove(&Disk::Real, std::slice::from_ref(&path)).expect("a sound disk");
        };
        remove_a_terabyte();
        freeing.finish();
        assert!(freeing.queue().files.is_empty());
        remove_a_terabyte();
        freeing.set_short_of_space(true);
        assert!(!freeing.step());
        remove_a_terabyte();
        assert!(freeing.queue().files.is_empty());
    }
}
