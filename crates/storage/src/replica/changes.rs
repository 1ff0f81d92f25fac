//! The checkpoints that read only the partitions that have changed: the periodic one of marks and high watermarks, and that of log starts.
//!
//! Each log directory keeps what it last wrote, and the files are still replaced whole. Whatever else must be on disk before the broker
//! continues, such as a truncation or a move, goes through `checkpoints`, which reads every partition.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, Weak};

use milena_engine::log::checkpoint::Offsets;
use milena_engine::log::marks::LogMarks;
use milena_engine::log::own_file::ByPartition;
use milena_engine::types::Offset;
use milena_support::{CollectByInsert, lock};

use super::Replicas;
use super::partition::Partition;
use super::partition::table::Hosted;

/// The table of partitions at the previous periodic checkpoint.
#[derive(Debug, Default)]
pub(crate) struct LastListed(Mutex<Weak<Hosted>>);

/// The partitions whose state may have changed.
#[derive(Debug)]
pub(crate) struct Changes {
    pub(crate) partitions: Vec<Arc<Partition>>,
    /// The table that they were taken from, if the previous checkpoint had the same one.
    unchanged_table: Option<Weak<Hosted>>,
}

impl Replicas {
    /// Takes the changes since the last call. The caller must checkpoint them.
    pub(crate) fn take_changes(&self) -> Changes {
        let hosted = self.partitions.hosted();
        let table = Arc::downgrade(&hosted);
        let previous = std::mem::replace(&mut *lock(&self.last_listed.0), table.clone());
        let partitions = hosted.topics_with_held().flat_map(|topic| topic.partitions()).filter(|partition| partition.take_changed());
        Changes { partitions: partitions.map(Arc::clone).collect(), unchanged_table: previous.ptr_eq(&table).then_some(table) }
    }

    /// Writes the marks and high watermarks of each directory in which they have changed.
    pub(crate) fn write_changes(&self, changes: &Changes) -> io::Result<()> {
        let write = |directory| {
            self.log_directories.write_marks(directory, |listed| self.update_marks(changes, directory, listed))?;
            self.log_directories.update_high_watermarks(directory, |listed| self.update_high_watermarks(changes, directory, listed))
        };
        self.log_directories.paths().try_for_each(|directory| self.in_each_directory(|| write(directory)))
    }

    /// Checkpoints the log starts of `moved`. The marks hold the second copy, which replaces a corrupt checkpoint.
    pub(crate) fn write_log_starts(&self, moved: impl Iterator<Item = Arc<Partition>>) -> io::Result<()> {
        let mut changes = self.take_changes();
        changes.partitions.extend(moved);
        self.write_changes(&changes)?;
        changes.partitions.iter().for_each(|partition| partition.list_synced_segments());
        self.in_each_directory(|| {
            for directory in self.log_directories.paths() {
                if !self.log_directories.update_log_starts(directory, |listed| self.update_log_starts(&changes, directory, listed))? {
                    return self.log_directories.write_log_starts(|directory| self.standings(directory));
                }
            }
            Ok(())
        })
    }

    /// Returns whether the other entries still hold.
    fn update_log_starts(&self, changes: &Changes, directory: &Path, listed: &mut Offsets) -> bool {
        if !self.is_complete(changes) {
            return false;
        }
        let standings = changes.partitions.iter().flat_map(|partition| partition.standings());
        for standing in standings.filter(|standing| standing.folder.parent() == Some(directory)) {
            let key = (standing.topic, standing.index);
            if standing.log_start > Offset::ZERO {
                listed.insert(key, standing.log_start);
            } else {
                listed.remove(&key);
            }
        }
        true
    }

    /// Whether the entries of all other partitions still hold. It is asked while no other checkpoint of the directory is written, because
    /// one that follows the deletion of a topic must not get its entries back.
    fn is_complete(&self, changes: &Changes) -> bool {
        let table = Arc::downgrade(&self.partitions.hosted());
        changes.unchanged_table.as_ref().is_some_and(|unchanged| unchanged.ptr_eq(&table))
    }

    fn update_marks(&self, changes: &Changes, directory: &Path, listed: &mut ByPartition<LogMarks>) {
        if !self.is_complete(changes) {
            *listed = self.marks_in(directory);
            return;
        }
        for partition in &changes.partitions {
            let key = (partition.topic_id, partition.index);
            match partition.marks().filter(|_| partition.lies_in(directory)) {
                Some(marks) => listed.insert(key, marks),
                None => listed.remove(&key),
            };
        }
    }

    /// Returns whether `listed` has changed.
    fn update_high_watermarks(&self, changes: &Changes, directory: &Path, listed: &mut Offsets) -> bool {
        if !self.is_complete(changes) {
            let here = self.standings(directory).into_iter().filter(|standing| standing.folder.parent() == Some(directory));
            *listed = here.map(|standing| ((standing.topic, standing.index), standing.high_watermark)).collect_by_insert();
            return true;
        }
        let mut has_changed = false;
        for partition in &changes.partitions {
            let key = (partition.stored_name.to_string(), partition.index);
            let here = partition.standings().into_iter().find(|standing| standing.folder.parent() == Some(directory));
            let current = here.map(|standing| standing.high_watermark);
            let previous = match current {
                Some(high_watermark) => listed.insert(key, high_watermark),
                None => listed.remove(&key),
            };
            has_changed |= previous != current;
        }
        has_changed
    }
}
