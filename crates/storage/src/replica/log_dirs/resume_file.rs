//! Writes the resume points of one log directory (`engine/log/resume`), with at most one fsync for a checkpoint that only advances them.

use std::io;
use std::path::Path;
use std::sync::{Mutex, MutexGuard};

use milena_engine::log::resume::{self, RESUME_POINTS, ResumePoints, Update, Written};
use milena_os::disk::{Disk, OpenOptions};
use milena_support::lock;

/// The caller holds the directory's checkpoint turn, or the broker is not serving.
#[derive(Debug, Default)]
pub(super) struct ResumeFile(Mutex<Written>);

impl ResumeFile {
    fn written(&self) -> MutexGuard<'_, Written> {
        lock(&self.0)
    }

    /// Creates no file without points, because `page-cache` durability has few.
    pub(super) fn write(&self, disk: &Disk, directory: &Path, points: ResumePoints) -> io::Result<()> {
        let path = directory.join(RESUME_POINTS);
        // After an error, the file's content stays unknown.
        let mut written = std::mem::take(&mut *self.written());
        if !disk.exists(&path)? {
            if points.is_empty() {
                return Ok(());
            }
            written = Written::default();
        }
        match written.update(points) {
            Update::Nothing => {}
            Update::Append { position, bytes } => {
                let file = disk.open(&path, OpenOptions::READ_WRITE)?;
                file.write_all_at(position, &bytes)?;
                file.sync_data()?;
            }
            Update::Replace(bytes) => disk.write_atomically(&path, &bytes)?,
        }
        *self.written() = written;
        Ok(())
    }

    pub(super) fn replace(&self, disk: &Disk, directory: &Path, points: &ResumePoints) -> io::Result<()> {
        *self.written() = Written::default();
        disk.write_atomically(&directory.join(RESUME_POINTS), &resume::to_bytes(points))
    }

    pub(super) fn remove(&self, disk: &Disk, directory: &Path) -> io::Result<()> {
        *self.written() = Written::default();
        match disk.remove_file(&directory.join(RESUME_POINTS)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}
