//! What a clean stop leaves of partitions, put on stable storage for all of them together.
//!
//! ```text
//!   leave (each)            index entries, snapshot of the producers, `leader-epoch-checkpoint.tmp`      written
//!   make_durable (all)      one sync of each file system; `.tmp` gets its name; one more sync
//!   closed (each)           what the next start need not look up (`engine/log/closed`), once nothing changes any more
//! ```
//!
//! Six syncs a partition would make a stop with ten thousand of them take a minute; few partitions are synced file by file all the same,
//! because a file system's sync waits for what all other programs have written.

use std::io;
use std::path::Path;

use milena_engine::log::closed::FolderStamp;
use milena_engine::log::{ClosedLog, FileKind, IndexWrite, Log};
use milena_engine::types::{Offset, Timestamp};
use milena_os::disk::{Disk, FileSystem, OpenOptions};

use super::PartitionFiles;
use super::partition_files::EPOCHS_FILE;
use super::recovery::write_over;

/// From how many partitions on file systems are synced as a whole.
pub const TOGETHER_FROM: usize = 64;

/// What was left of one partition: written, and not durable yet.
#[derive(Debug)]
pub struct Left {
    /// The log end, which the snapshot of the producers is called by.
    end: Offset,
    unsynced: Vec<Offset>,
    epochs: bool,
}

impl PartitionFiles {
    /// Writes what a clean stop leaves: the snapshot of the producers at `end`, the last index entries, the leader epochs if their
    /// checkpoint is behind. `unsynced`: the segments that are to be synced. For [`make_durable`].
    pub fn leave(&self, end: Offset, snapshot: &[u8], index: &[IndexWrite], unsynced: Vec<Offset>, epochs: &str) -> io::Result<Left> {
        self.write_indexes(index)?;
        write_over(self.disk(), &self.path(end, FileKind::Snapshot), snapshot)?;
        let behind = self.are_epochs_behind();
        if behind {
            self.disk().write_beside(&self.folder().join(EPOCHS_FILE), epochs.as_bytes())?;
        }
        Ok(Left { end, unsynced, epochs: behind })
    }

    /// What the next start is to know of `log`, whose files these are and stay; `None`: it is to look itself, and to remove what is on its way out.
    pub fn closed(&self, log: &Log) -> io::Result<Option<ClosedLog>> {
        let outdated = if log.is_as_found() {
            self.outdated()
        } else {
            let names = self.disk().read_dir(self.folder())?;
            // When they are due ends with this life.
            if names.iter().any(|name| name.ends_with(".deleted") || name.ends_with(".cleaned")) {
                return Ok(None);
            }
            outdated_among(&names, log)
        };
        let active = log.segments().back().map_or(Offset::ZERO, |active| active.base);
        Ok(log.closed(stamp_of(self.disk(), self.folder(), active)?, outdated))
    }

    fn sync_left(&self, left: &Left) -> io::Result<()> {
        self.disk().open(&self.path(left.end, FileKind::Snapshot), OpenOptions::READ_WRITE)?.sync_data()?;
        if left.epochs {
            self.disk().sync_beside(&self.folder().join(EPOCHS_FILE))?;
            self.put_epochs_in_place(left)?;
        }
        self.sync(left.unsynced.iter().copied())
    }

    fn put_epochs_in_place(&self, left: &Left) -> io::Result<()> {
        if left.epochs { self.disk().put_in_place(&self.folder().join(EPOCHS_FILE)) } else { Ok(()) }
    }
}

/// The snapshots of producers that are neither at the log end nor at the begin of a segment.
fn outdated_among(names: &[String], log: &Log) -> Vec<Offset> {
    let is_needed = |offset: &Offset| *offset == log.end() || log.segments().binary_search_by_key(offset, |segment| segment.base).is_ok();
    let snapshots = names.iter().filter_map(|name| FileKind::of_name(name)).filter(|(kind, _)| *kind == FileKind::Snapshot);
    snapshots.map(|(_, offset)| offset).filter(|offset| !is_needed(offset)).collect()
}

/// By which a later start sees whether a partition's folder has changed. Errors: `NotFound` also where the folder is there and has no segment `active`.
pub fn stamp_of(disk: &Disk, folder: &Path, active: Offset) -> io::Result<FolderStamp> {
    let segment = disk.metadata(&folder.join(FileKind::Log.name(active)))?;
    let size = |kind: FileKind| match disk.metadata(&folder.join(kind.name(active))) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map(|found| Some(found.len)),
    };
    Ok(FolderStamp {
        folder_modified: Timestamp(disk.metadata(folder)?.modified_ms),
        active_modified: Timestamp(segment.modified_ms),
        active_size: segment.len,
        index_sizes: [size(FileKind::Index)?, size(FileKind::TimeIndex)?],
    })
}

/// Returns once everything that was left is on stable storage. `file_systems`: of all of it; `None`: they cannot be synced as a whole.
/// Errors: some of it may not be, so that the next life must not take this for a clean stop.
pub fn make_durable(file_systems: Option<&[&FileSystem]>, left: &[(&PartitionFiles, &Left)]) -> io::Result<()> {
    // A sync that fails may have been told of anybody's files, and of old errors: then each of ours says whether it is there.
    let is_synced = || file_systems.is_some_and(|all| all.iter().try_for_each(|file_system| file_system.sync()).is_ok());
    if !is_synced() {
        return left.iter().try_for_each(|(files, left)| files.sync_left(left));
    }
    left.iter().try_for_each(|(files, left)| files.put_epochs_in_place(left))?;
    if is_synced() { Ok(()) } else { left.iter().try_for_each(|(files, left)| files.sync(left.unsynced.iter().copied())) }
}
