//! What this broker holds so that deletions can be undone: the table of its recent removals, and the bytes in each log directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use milena_engine::log::removals::{FILE, Removals};
use milena_engine::log::reserve::Pressure;
use milena_engine::log::spare_room::DiskSpace;
use milena_support::lock;

use super::Replicas;
use super::partition::table::HostedTopic;

#[derive(Debug, Default)]
pub struct Held {
    removals: Mutex<Removals>,
    /// The bytes of the held segments in each log directory, when they were last listed.
    segment_bytes: Mutex<BTreeMap<PathBuf, u64>>,
}

impl Held {
    pub fn removals(&self) -> MutexGuard<'_, Removals> {
        lock(&self.removals)
    }

    pub(crate) fn segment_bytes(&self, directory: &Path) -> u64 {
        lock(&self.segment_bytes).get(directory).copied().unwrap_or(0)
    }

    pub(crate) fn set_segment_bytes(&self, directory: &Path, bytes: u64) {
        lock(&self.segment_bytes).insert(directory.to_owned(), bytes);
    }
}

impl HostedTopic {
    pub(crate) fn replicas_in(&self, directory: &Path) -> u64 {
        self.partitions().filter(|partition| partition.site().files.directory() == directory).count() as u64
    }

    /// The bytes of its replicas in `directory`. `None` if it has none there.
    pub fn bytes_in(&self, directory: &Path) -> Option<u64> {
        let placed = self.partitions().flat_map(|partition| partition.placed());
        placed.filter(|placed| placed.folder.parent() == Some(directory)).map(|placed| placed.bytes).reduce(u64::saturating_add)
    }
}

impl Replicas {
    pub fn online_directories(&self) -> impl Iterator<Item = &Path> {
        self.log_directories.paths().filter(|directory| !self.log_directories.is_offline(directory))
    }

    /// The bytes of the held topics and segments in `directory`.
    pub fn held_bytes(&self, directory: &Path) -> u64 {
        let of_topics: u64 = self.partitions.hosted().held_topics().filter_map(|topic| topic.bytes_in(directory)).sum();
        of_topics + self.held.segment_bytes(directory)
    }

    /// The bytes that live data can still take in `directory`. Held data counts as free, because it gives way.
    pub fn usable_bytes(&self, directory: &Path) -> std::io::Result<u64> {
        Ok(self.node.os.disk.free_bytes(directory)?.saturating_add(self.held_bytes(directory)))
    }

    pub fn disk_space(&self, directory: &Path) -> std::io::Result<DiskSpace> {
        if self.space.pressure(directory) > Pressure::None {
            self.check_space(directory);
        }
        Ok(DiskSpace {
            total_bytes: self.node.os.disk.capacity_bytes(directory)?,
            free_bytes: self.node.os.disk.free_bytes(directory)?,
            reserve_bytes: self.space.reserve_bytes(directory),
            is_full: self.space.pressure(directory) > Pressure::None,
            lacks_files: self.space.shortage(directory).is_some(),
        })
    }

    /// Reads the table of removals at startup. Without it, only the segments that have left their logs can be recovered.
    pub(crate) fn load_removals(&self) {
        let stored = self.online_directories().next().and_then(|directory| self.node.os.disk.read(&directory.join(FILE)).ok());
        match stored.as_deref().map(Removals::parse) {
            Some(Ok(removals)) => *self.held.removals() = removals,
            Some(Err(error)) => tracing::warn!(file = FILE, %error, "segments_not_held"),
            None => {}
        }
    }

    /// Stores the table of removals in the first log directory. Only the background thread calls this.
    pub fn store_removals(&self) -> std::io::Result<()> {
        let bytes = self.held.removals().to_bytes();
        self.online_directories().next().map_or(Ok(()), |directory| self.node.os.disk.write_atomically(&directory.join(FILE), &bytes))
    }
}
