//! Writes many partitions back at a steady pace before a checkpoint, whose `syncfs` would otherwise write them all at once and hold up the
//! journal (decision 0041). Nothing relies on this for durability.

use std::io;

use milena_engine::journal::Key;
use milena_engine::journal::writeback::{DRAIN_STEPS, drain_pauses};
use milena_os::thread::pause;

use super::{Journal, lock};
use crate::replica::Replicas;
use crate::replica::partition::syncing::TOGETHER_FROM;

impl Journal {
    pub(super) fn drain_and_checkpoint(&self, replicas: &Replicas) -> io::Result<()> {
        let owed = lock(&self.space).owed();
        // Fewer partitions get one fsync each, and the journal writes between those.
        if owed.len() >= TOGETHER_FROM {
            let keys: Vec<Key> = owed.into_keys().collect();
            self.drain(replicas, &keys);
        }
        self.checkpoint()?;
        *lock(&self.drained_at) = replicas.node.now().monotonic;
        Ok(())
    }

    fn drain(&self, replicas: &Replicas, keys: &[Key]) {
        let interval = replicas.node.now().monotonic - *lock(&self.drained_at);
        for length in drain_pauses(interval) {
            for step in keys.chunks(keys.len().div_ceil(DRAIN_STEPS.into())) {
                self.start_write_back(replicas, step);
                pause(length);
            }
        }
    }
}
