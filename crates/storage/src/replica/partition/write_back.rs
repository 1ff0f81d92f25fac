//! Writes a partition's dirty bytes in turns (`engine/disk`), because an fsync would queue all of them on the disk at once.

use std::io;
use std::sync::Arc;

use milena_engine::disk::Work;
use milena_node::runtime::disk_turns::DiskTurn;
use milena_node::runtime::io_tracker::Calls;
use milena_support::lock;

use super::{OutOfService, Partition, Site};
use crate::replica::Replicas;

impl Partition {
    /// Writes dirty bytes until the rest fits one turn, and returns that turn for the caller's fsync. The caller holds no append turn.
    ///
    /// Errors: the disk's, which no later fsync reports. The partition is then out of service.
    pub(crate) fn prepare_fsync<'a>(&self, replicas: &'a Replicas, work: Work) -> io::Result<Option<DiskTurn<'a>>> {
        let site = self.site.load_full();
        let Some(calls) = replicas.log_directories.calls_in(site.files.folder()) else { return Ok(None) };
        site.files.write_back_head(&calls.turns, work, |bytes| self.write_back_piece(&site, calls, bytes))
    }

    /// Writes the dirty bytes, and leaves the fsync to a checkpoint. Errors: as [`Partition::prepare_fsync`].
    pub(crate) fn write_back(&self, replicas: &Replicas, work: Work) -> io::Result<()> {
        let Some(last) = self.prepare_fsync(replicas, work)? else { return Ok(()) };
        let site = self.site.load_full();
        let Some(calls) = replicas.log_directories.calls_in(site.files.folder()) else { return Ok(()) };
        self.write_back_piece(&site, calls, last.bytes as u64)
    }

    fn write_back_piece(&self, site: &Arc<Site>, calls: &Arc<Calls>, bytes: u64) -> io::Result<()> {
        // The holder of `flushing` may hang in a disk that is offline.
        if self.is_out_of_service() {
            site.files.forget_dirty();
            return Ok(());
        }
        // The kernel reports a write error once, so a concurrent fsync must find the partition out of service; see `sync_segments`.
        let _flushing = lock(&self.flushing);
        let _under_way = calls.begin();
        match site.files.write_back(bytes) {
            Ok(()) => Ok(()),
            // A move has fsynced everything in the new directory.
            Err(_) if !Arc::ptr_eq(site, &self.site()) => Ok(()),
            Err(error) => {
                self.note_out_of_service(OutOfService::Failed);
                self.unless_deleted(Err(error))
            }
        }
    }
}
