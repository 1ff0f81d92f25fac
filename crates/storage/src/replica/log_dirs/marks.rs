//! Reads and writes the marks of each log directory (`engine/log/marks`).

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Mutex;

use milena_engine::log::marks::{self, ARRIVALS, COPIED_COMPACTION, LOG_MARKS, LogMarks, PAGE_CACHE_LOGS, SYNCED_ENDS};
use milena_engine::log::own_file::ByPartition;
use milena_engine::types::{Offset, PartitionIndex, TopicId};
use milena_node::log::names::segment_bases;
use milena_os::disk::{Disk, File, OpenOptions};
use milena_protocol::hash::crc32c;
use milena_support::{CollectByInsert, lock};

use super::future::{Assigned, Name};
use super::log_directory::{Directory, LogDirectories, read_own};
use super::offline::DirectoryFailed;

/// The marks of one log directory.
#[derive(Debug, Default)]
pub(super) struct MarkFiles {
    /// Those read at startup, until their partitions are opened. Checkpoints keep them.
    unopened: Mutex<ByPartition<LogMarks>>,
    /// [`LOG_MARKS`] was intact at startup, and listed a partition.
    pub(super) was_found: bool,
    /// Those of the open partitions at the last checkpoint, which the next one may update instead of reading them all.
    listed: Mutex<ByPartition<LogMarks>>,
    recent: Mutex<Recent>,
    /// The CRC of the last checkpoint.
    written: Mutex<Option<u32>>,
    /// The contents of [`COPIED_COMPACTION`]. `None` if there is no such file.
    copied_compaction: Mutex<Option<Vec<u8>>>,
    /// Likewise for [`PAGE_CACHE_LOGS`].
    page_cache_logs: Mutex<Option<Vec<u8>>>,
    /// Likewise for [`ARRIVALS`].
    arrivals: Mutex<Option<Vec<u8>>>,
}

/// The open [`SYNCED_ENDS`] file.
#[derive(Debug, Default)]
struct Recent {
    file: Option<File>,
    length: u64,
    /// The records that were added since the checkpoint in progress read the partitions.
    during_checkpoint: Option<Vec<u8>>,
}

impl MarkFiles {
    pub(super) fn load(disk: &Disk, directory: &Path) -> io::Result<Self> {
        let mut found = read_own(disk, &directory.join(LOG_MARKS), marks::parse)?;
        let was_found = !found.is_empty();
        let ends = read_own(disk, &directory.join(SYNCED_ENDS), |bytes| Ok(bytes.to_vec()))?;
        marks::add_synced_ends(&mut found, &ends);
        let copies = directory.join(COPIED_COMPACTION);
        for (key, end) in read_own(disk, &copies, marks::parse_copied_compaction)? {
            found.entry(key).and_modify(|marks| marks.copied_compacted_to = end);
        }
        let unsynced = directory.join(PAGE_CACHE_LOGS);
        for key in read_own(disk, &unsynced, marks::parse_page_cache_logs)?.into_keys() {
            found.entry(key).and_modify(|marks| marks.is_page_cache = true);
        }
        let late = directory.join(ARRIVALS);
        for (key, arrivals) in read_own(disk, &late, marks::parse_arrivals)? {
            found.entry(key).and_modify(|marks| marks.arrivals = arrivals);
        }
        // The first checkpoint replaces or removes these files.
        let arrivals = Mutex::new(disk.exists(&late)?.then(Vec::new));
        let page_cache_logs = Mutex::new(disk.exists(&unsynced)?.then(Vec::new));
        let copied_compaction = Mutex::new(disk.exists(&copies)?.then(Vec::new));
        let recent = Recent { length: ends.len().next_multiple_of(marks::SYNCED_END_BYTES) as u64, ..Recent::default() };
        Ok(Self {
            unopened: Mutex::new(found),
            was_found,
            recent: Mutex::new(recent),
            copied_compaction,
            page_cache_logs,
            arrivals,
            ..Self::default()
        })
    }

    /// Writes the marks that have files of their own.
    fn write_additions(&self, disk: &Disk, directory: &Path, all: &ByPartition<LogMarks>) -> io::Result<()> {
        let additions = [
            (COPIED_COMPACTION, &self.copied_compaction, marks::copied_compaction(all)),
            (PAGE_CACHE_LOGS, &self.page_cache_logs, marks::page_cache_logs(all)),
        ];
        additions.into_iter().try_for_each(|(name, written, contents)| write_addition(disk, &directory.join(name), written, contents))
    }
}

/// Gives the file at `path` these `contents`, or removes it, unless `written` shows that it has them.
fn write_addition(disk: &Disk, path: &Path, written: &Mutex<Option<Vec<u8>>>, contents: Option<Vec<u8>>) -> io::Result<()> {
    if contents != *lock(written) {
        match &contents {
            Some(bytes) => disk.write_atomically(path, bytes)?,
            None => milena_node::log::PartitionFiles::remove(disk, &[path.to_owned()])?,
        }
        *lock(written) = contents;
    }
    Ok(())
}

impl Recent {
    /// A failure only makes the next recovery less strict, and the next fsync reports a broken disk.
    fn append(&mut self, disk: &Disk, directory: &Path, records: &[u8]) {
        if self.file.is_none() {
            self.file = disk.open(&directory.join(SYNCED_ENDS), OpenOptions::CREATE).ok();
        }
        if let Some(file) = &self.file {
            let _ = file.write_all_at(self.length, records);
            self.length += records.len() as u64;
        }
    }
}

impl LogDirectories {
    /// Takes the marks of a partition that is opened in `place`. If it has none there, it may have moved or lost its directory.
    pub(super) fn take_marks(&self, place: &Directory, key: (TopicId, PartitionIndex)) -> Option<LogMarks> {
        let own = lock(&place.marks.unopened).remove(&key);
        self.online().fold(own, |found, directory| found.or(lock(&directory.marks.unopened).remove(&key)))
    }

    /// Compares a partition's marks with the checkpoints of its directory, which have no checksum, and keeps what is safe of both.
    pub(super) fn reconcile(&self, directory: &Directory, key: &Name, mut marks: LogMarks) -> io::Result<LogMarks> {
        let checkpointed = directory.log_starts.get(key).copied().unwrap_or_default();
        if !directory.marks.was_found {
            // These marks come from the synced ends alone, or from another directory.
            marks.is_start_unconfirmed |= checkpointed > marks.start;
            marks.start = marks.start.max(checkpointed);
            return Ok(marks);
        }
        if let Some(high_watermark) = lock(&directory.high_watermarks).get_mut(key) {
            *high_watermark = marks.committed.min(*high_watermark);
        }
        if checkpointed > marks.start {
            let folder = directory.path.join(format!("{}-{}", key.0, key.1));
            let first = if self.disk.exists(&folder)? { segment_bases(&self.disk, &folder)?.first().copied() } else { None };
            let start = marks.start_with(checkpointed, first);
            assert!(start == marks.start || Some(start) <= first, "a checkpoint without a checksum deletes no segment");
            // Older marks do not show whether the segments in between went to the object store.
            marks.is_start_unconfirmed |= start > marks.start;
            marks.start = start;
            if marks.start < checkpointed {
                let hint = "log-start-offset-checkpoint contradicts the log marks; the records between the two offsets are kept";
                tracing::warn!(folder = %folder.display(), ignored = checkpointed.get(), log_start = marks.start.get(), hint, "log_start_ignored");
            }
        }
        Ok(marks)
    }

    /// Forgets the marks of partitions that this broker no longer has.
    pub(super) fn retain_marks(&self, assigned: &BTreeMap<Name, Assigned>) {
        let keys: ByPartition<()> = assigned.iter().map(|((_, index), assigned)| ((assigned.topic, *index), ())).collect_by_insert();
        self.online().for_each(|directory| lock(&directory.marks.unopened).retain(|key, _| keys.contains_key(key)));
    }

    /// Records that a partition in `path` is fsynced up to `end`. The record itself is not fsynced.
    pub(crate) fn note_synced(&self, path: &Path, (topic, index): (TopicId, PartitionIndex), end: Offset) {
        let Some(directory) = self.online().find(|directory| directory.path == path) else { return };
        let (record, mut recent) = (marks::synced_end(topic, index, end), lock(&directory.marks.recent));
        recent.append(&self.disk, path, &record);
        recent.during_checkpoint.iter_mut().for_each(|records| records.extend(record));
    }

    /// Checkpoints the marks of the partitions in `path`, and returns whether they had changed. `update` receives the previous ones.
    ///
    /// A lower mark is durable only after the next fsync of the directory, which any other checkpoint performs.
    pub(crate) fn write_marks(&self, path: &Path, update: impl FnOnce(&mut ByPartition<LogMarks>)) -> Result<bool, DirectoryFailed> {
        let Some(directory) = self.online().find(|directory| directory.path == path) else { return Ok(false) };
        let Some(_one_at_a_time) = directory.checkpoint_turn() else { return Ok(false) };
        let files = &directory.marks;
        lock(&files.recent).during_checkpoint = Some(Vec::new());
        let (mut with_unopened, mut listed) = (lock(&files.unopened).clone(), lock(&files.listed));
        update(&mut listed);
        let all = if with_unopened.is_empty() {
            &*listed
        } else {
            with_unopened.append(&mut listed.clone());
            &with_unopened
        };
        let bytes = marks::to_bytes(all);
        let has_changed = lock(&files.written).replace(crc32c(&bytes)) != Some(crc32c(&bytes));
        let _under_way = self.calls(path).map(|calls| calls.begin());
        write_addition(&self.disk, &path.join(ARRIVALS), &files.arrivals, marks::arrivals(all)).map_err(|error| directory.failed(error))?;
        if has_changed {
            self.disk.write_atomically(&path.join(LOG_MARKS), &bytes).map_err(|error| directory.failed(error))?;
        }
        files.write_additions(&self.disk, path, all).map_err(|error| directory.failed(error))?;
        let mut recent = lock(&files.recent);
        let Recent { length, during_checkpoint, .. } = std::mem::take(&mut *recent);
        if length > 0 {
            milena_node::log::PartitionFiles::remove(&self.disk, &[path.join(SYNCED_ENDS)]).map_err(|error| directory.failed(error))?;
        }
        during_checkpoint.filter(|records| !records.is_empty()).inspect(|records| recent.append(&self.disk, path, records));
        Ok(has_changed)
    }
}
