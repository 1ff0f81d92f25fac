//! Puts a stray directory back into service as a partition of a new topic.
//!
//! Staging only remembers the choice. The directory is renamed when the topic appears, so an interrupted restore leaves the stray as it was.
//! Its note stays in it until the checkpoints describe the partition.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use milena_engine::log::marks::LogMarks;
use milena_engine::replica::stray::{STRAY_NOTE, StrayNote};
use milena_engine::types::{Offset, PartitionIndex, TopicId};
use milena_node::log::PartitionFiles;
use milena_node::log::names::segment_bases;
use milena_node::log::recovery::Marks;
use milena_os::disk::OpenOptions;
use milena_support::lock;

use super::log_directory::LogDirectories;
use super::offline::DirectoryFailed;

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Restoring(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The partition that each stray is to become.
    staged: BTreeMap<PathBuf, (TopicId, PartitionIndex)>,
    /// The restored partition directories that still have their note.
    opened: Vec<PathBuf>,
}

impl Restoring {
    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }
}

impl LogDirectories {
    /// Makes the files of `stray` durable, and chooses it for a partition that does not exist yet.
    pub fn stage(&self, stray: &Path, partition: (TopicId, PartitionIndex)) -> io::Result<()> {
        for name in self.disk.read_dir(stray)? {
            self.disk.open(&stray.join(name), OpenOptions::READ_WRITE)?.sync_all()?;
        }
        // The marks behind the note may be older than the files. Recovery finds the damage in a segment whose last batch is unknown.
        let end = self.last_batch(stray).ok().flatten().map_or(Offset::ZERO, |last| last.run.offsets.end);
        let bases = segment_bases(&self.disk, stray)?;
        let (first, last) = (bases.first().copied().unwrap_or_default(), bases.last().copied().unwrap_or_default());
        let noted = self.stray_note(stray).unwrap_or(StrayNote::new(first, last));
        self.disk.write_atomically(&stray.join(STRAY_NOTE), StrayNote::new(noted.start, noted.end.max(end)).to_text().as_bytes())?;
        let staged = &mut self.restoring.state().staged;
        staged.retain(|_, other| *other != partition);
        staged.insert(stray.to_owned(), partition);
        Ok(())
    }

    pub(crate) fn is_staged(&self, stray: &Path) -> bool {
        self.restoring.state().staged.contains_key(stray)
    }

    /// Gives the stray that was staged for a partition its name and topic ID.
    pub(super) fn take_staged(&self, topic: &str, id: TopicId, index: PartitionIndex) -> Result<(), DirectoryFailed> {
        let staged = self.restoring.state().staged.extract_if(.., |_, partition| *partition == (id, index)).next();
        let Some((stray, _)) = staged else { return Ok(()) };
        let Some(directory) = self.online().find(|directory| stray.parent() == Some(&directory.path)) else { return Ok(()) };
        let folder = directory.path.join(format!("{topic}-{index}"));
        let rename = || {
            if !self.disk.exists(&stray)? || self.disk.exists(&folder)? {
                tracing::error!(stray = %stray.display(), folder = %folder.display(), "stray_not_restored");
                return Ok(());
            }
            self.disk.rename(&stray, &folder)?;
            self.tell_whose(&folder, id)?;
            tracing::warn!(stray = %stray.display(), folder = %folder.display(), "stray_restored");
            self.disk.sync_dir(&directory.path)
        };
        rename().map_err(|error| directory.failed(error))
    }

    /// What stands in for the log marks of a restored directory.
    pub(super) fn log_marks_of_restored(&self, folder: &Path) -> Option<LogMarks> {
        self.stray_note(folder).map(StrayNote::marks)
    }

    /// What stands in for the checkpoints of a restored directory, whose entries under its name belong to another topic.
    pub(super) fn marks_of_restored(&self, folder: &Path) -> io::Result<Option<Marks>> {
        let Some(note) = self.stray_note(folder) else { return Ok(None) };
        self.restoring.state().opened.push(folder.to_owned());
        // Closed segments count as fsynced, so that recovery does not take a compaction gap for the end of the log.
        let recovery_point = segment_bases(&self.disk, folder)?.last().copied().unwrap_or_default();
        Ok(Some(Marks { clean: false, recovery_point, log_start: Some(note.start), ..Marks::default() }))
    }

    /// Calls `checkpoint` if a restored partition has been opened, and then removes its note.
    pub(crate) fn finish_restoring(&self, checkpoint: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let notes: Vec<PathBuf> = self.restoring.state().opened.drain(..).map(|folder| folder.join(STRAY_NOTE)).collect();
        if notes.is_empty() { Ok(()) } else { checkpoint().and_then(|()| PartitionFiles::remove(&self.disk, &notes)) }
    }
}
