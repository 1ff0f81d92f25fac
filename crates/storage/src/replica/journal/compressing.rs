//! Stages batches in compressed form while the disk is the limit (`engine/journal/compression`).
//!
//! The task that holds a partition's append turn compresses its batches, without the partition's lock or the journal's.

use std::cell::RefCell;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};

use milena_engine::journal::compression;
use milena_engine::types::Offset;

use super::{Journal, lock};
use crate::replica::partition::Partition;

/// Tests set this variable to `always`, which compresses every batch whatever the load and the gain.
static IS_FORCED: LazyLock<bool> =
    LazyLock::new(|| milena_os::process::environment().any(|(name, value)| name == "TEST_JOURNAL_COMPRESSION" && value == "always"));

thread_local! {
    static COMPRESSED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

impl Journal {
    /// Stages batches of `partition` that are in its segment, each with its end. In offset order: the caller holds the append turn (J2). Once
    /// it has staged all its batches, the caller calls [`Journal::write_due`].
    pub(crate) fn submit<'a>(&self, partition: &Arc<Partition>, batches: impl Iterator<Item = (Offset, &'a [u8])> + Clone) {
        if !self.compresses.load(Ordering::Relaxed) && !*IS_FORCED {
            let bytes = batches.clone().map(|(_, batch)| batch.len()).sum();
            return self.stage(partition, bytes, |staging| staging.push_plain(partition, batches, self.admission.get()));
        }
        let mut attempts = lock(&partition.compression_attempts);
        COMPRESSED.with_borrow_mut(|buffer| {
            for (end, batch) in batches {
                let compressed = if *IS_FORCED { compression::compress(batch, buffer) } else { attempts.compress(batch, buffer) };
                self.stage(partition, batch.len(), |staging| match compressed {
                    Some(compressed) => staging.push_compressed(partition, (end, batch), compressed, self.admission.get()),
                    None => staging.push_plain(partition, std::iter::once((end, batch)), self.admission.get()),
                });
            }
        });
    }
}
