//! Directories that belong to no replica: those of unknown topics or reassigned partitions, and records that a truncation has set aside.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use milena_engine::log::checkpoint::LEADER_EPOCHS;
use milena_engine::log::marks::LogMarks;
use milena_engine::log::{Epochs, FileKind};
use milena_engine::replica::stray::{LastBatch, STRAY_NOTE, StrayNote};
use milena_engine::types::{LeaderEpoch, PartitionIndex, TopicId};
use milena_node::log::PartitionFiles;
use milena_node::log::names::{partition_of, segment_bases, topic_of};
use milena_os::disk::Disk;
use milena_os::disk::OpenOptions;
use milena_protocol::batch::split::size_of_next;
use milena_protocol::batch::{HEADER_SIZE, batches};
use milena_support::CollectByInsert;

use super::log_directory::{LogDirectories, numbered};
use super::offline::DirectoryFailed;

/// Marks a stray directory that holds truncated records.
pub(crate) const SET_ASIDE: &str = "milena-set-aside";

/// A stray directory that holds a whole log.
#[derive(Debug, Clone)]
pub struct StrayLog {
    pub folder: PathBuf,
    /// A long name may be shortened.
    pub topic: String,
    pub topic_id: TopicId,
    pub index: PartitionIndex,
    pub note: Option<StrayNote>,
    pub last_epoch: LeaderEpoch,
    pub bytes: u64,
}

impl LogDirectories {
    /// The stray logs in the online directories.
    pub fn stray_logs(&self) -> io::Result<Vec<StrayLog>> {
        let mut logs = Vec::new();
        for directory in self.online() {
            for (name, bytes) in self.strays(&directory.path)? {
                let folder = directory.path.join(&name);
                let Some((topic, index)) = name.rsplit_once('.').and_then(|(name, _)| partition_of(name)) else { continue };
                // Records that were set aside have no topic ID.
                let Some(topic_id) = topic_of(&self.disk, &folder)? else { continue };
                let last_epoch = self.epochs_in(&folder).latest().map_or(LeaderEpoch::NONE, |latest| latest.epoch);
                logs.push(StrayLog { note: self.stray_note(&folder), folder, topic, topic_id, index, last_epoch, bytes });
            }
        }
        Ok(logs)
    }

    pub(super) fn stray_note(&self, folder: &Path) -> Option<StrayNote> {
        StrayNote::parse(&self.disk.read(&folder.join(STRAY_NOTE)).ok()?)
    }

    fn epochs_in(&self, folder: &Path) -> Epochs {
        self.disk.read(&folder.join(LEADER_EPOCHS)).ok().and_then(|text| Epochs::parse(&text).ok()).unwrap_or_default()
    }

    /// Records what a new stray holds, for a later restore.
    pub(super) fn note_stray(&self, folder: &Path, marks: &LogMarks) {
        let note = StrayNote::new(marks.start, marks.synced.max(marks.committed));
        if *marks != LogMarks::default()
            && let Err(error) = self.disk.write_atomically(&folder.join(STRAY_NOTE), note.to_text().as_bytes())
        {
            tracing::warn!(folder = %folder.display(), %error, "stray_note_not_written");
        }
    }

    /// The last whole batch in a stray directory, or `None` if it has no records. Fails if the batch headers lead to no valid one.
    pub(crate) fn last_batch(&self, folder: &Path) -> io::Result<Option<LastBatch>> {
        let invalid = || io::Error::new(io::ErrorKind::InvalidData, "the last segment is corrupt");
        for base in segment_bases(&self.disk, folder)?.into_iter().rev() {
            let file = self.disk.open(&folder.join(FileKind::Log.name(base)), OpenOptions::READ)?;
            let (length, mut last, mut head) = (file.len()?, 0..0, [0; HEADER_SIZE]);
            while last.end < length {
                file.read_exact_at(last.end, &mut head)?;
                let size = size_of_next(&head).ok().flatten().ok_or_else(invalid)?;
                last = last.end..Some(last.end + size as u64).filter(|end| *end <= length).ok_or_else(invalid)?;
            }
            if !last.is_empty() {
                let mut bytes = vec![0; (last.end - last.start) as usize];
                file.read_exact_at(last.start, &mut bytes)?;
                return batches(&bytes).next().and_then(Result::ok).and_then(LastBatch::of).map(Some).ok_or_else(invalid);
            }
        }
        Ok(None)
    }

    /// Turns the directory of a closed and fsynced partition into a stray. `unique` tells it from earlier ones.
    pub(crate) fn keep_as_stray(&self, files: &PartitionFiles, marks: &LogMarks, unique: TopicId) -> io::Result<()> {
        let stray = self.retire_as(files, unique, "stray")?;
        tracing::warn!(folder = %files.folder().display(), renamed = %stray.display(), "folder_of_no_topic");
        self.note_stray(&stray, marks);
        self.disk.sync_dir(files.directory())
    }

    /// The size of each stray directory in `directory`, by name.
    pub fn strays(&self, directory: &Path) -> io::Result<BTreeMap<String, u64>> {
        let names = self.disk.read_dir(directory)?.into_iter().filter(|name| name.ends_with("-stray"));
        // An operator may be removing one.
        Ok(names.filter_map(|name| size_of(&self.disk, &directory.join(&name)).ok().map(|bytes| (name, bytes))).collect_by_insert())
    }

    /// The bytes that truncations have set aside in `directory`.
    pub(crate) fn set_aside_bytes(&self, directory: &Path) -> io::Result<u64> {
        let is_set_aside = |name: &String| self.disk.exists(&directory.join(name).join(SET_ASIDE)).unwrap_or(false);
        Ok(self.strays(directory)?.into_iter().filter(|(name, _)| is_set_aside(name)).map(|(_, bytes)| bytes).sum())
    }

    /// At startup: removes the partition directories of topics that are known to be deleted.
    pub(crate) fn remove_deleted(&self, deleted: &BTreeMap<TopicId, String>) -> Result<(), DirectoryFailed> {
        for directory in self.online().filter(|_| !deleted.is_empty()) {
            self.remove_deleted_in(&directory.path, deleted).map_err(|error| directory.failed(error))?;
        }
        Ok(())
    }

    fn remove_deleted_in(&self, directory: &Path, deleted: &BTreeMap<TopicId, String>) -> io::Result<()> {
        let candidates = |(id, name): (&TopicId, &String)| [name.clone(), milena_engine::metadata::second_directory_name(name, *id)];
        let names: std::collections::BTreeSet<String> = deleted.iter().flat_map(candidates).collect_by_insert();
        let mut renamed: Vec<PathBuf> = Vec::new();
        for name in self.disk.read_dir(directory)? {
            let folder = directory.join(&name);
            if partition_of(&name).is_some_and(|(topic, _)| names.contains(&topic))
                && let Some(id) = topic_of(&self.disk, &folder)?.filter(|id| deleted.contains_key(id))
            {
                tracing::info!(folder = %folder.display(), bytes = size_of(&self.disk, &folder)?, "deleted_topic_removed");
                // A half-removed directory could pass for that of a new topic with the same name.
                let target = numbered(directory, &name, id, "delete");
                self.disk.rename(&folder, &target)?;
                renamed.push(target);
            }
        }
        if !renamed.is_empty() {
            self.disk.sync_dir(directory)?;
        }
        renamed.iter().try_for_each(|folder| super::discarding::discard(&self.disk, folder).map(drop))
    }
}

fn size_of(disk: &Disk, folder: &Path) -> io::Result<u64> {
    disk.read_dir(folder)?.iter().map(|name| Ok(disk.metadata(&folder.join(name))?.len)).sum()
}
