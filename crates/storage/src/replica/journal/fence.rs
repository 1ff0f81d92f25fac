//! Reads and writes a journal's fences, which keep truncated or removed partitions from being replayed (`engine/journal/fences`).

use std::io;
use std::path::Path;

use milena_engine::journal::Key;
use milena_engine::journal::fences::{FENCES, Fences};
use milena_os::disk::Disk;

use super::{Journal, Staged, lock};

/// Errors: `InvalidData` if the file is corrupt, since replaying without it could mix two histories of a partition.
pub(super) fn read(disk: &Disk, directory: &Path) -> io::Result<Fences> {
    let path = directory.join(FENCES);
    match disk.read(&path) {
        Ok(text) => Fences::parse(&text).map_err(|error| {
            let remedy = "restore the log directory, or empty it and let the other replicas refill it";
            io::Error::new(io::ErrorKind::InvalidData, format!("{}: {error}; {remedy}", path.display()))
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Fences::default()),
        Err(error) => Err(error),
    }
}

impl Journal {
    /// Durably voids everything that was submitted for `keys` so far. Their partitions must be fsynced or no longer needed.
    pub(crate) fn fence(&self, keys: &[Key]) -> io::Result<()> {
        let mut fences = lock(&self.fences);
        let (frame, is_idle) = {
            let mut staging = lock(&self.staging);
            if staging.staged.entries > 0 {
                // Entries from before and after the fence must not share a frame.
                let staged = std::mem::replace(&mut staging.staged, Staged::new());
                staging.full.push_back(staged);
            }
            (staging.next_frame + staging.full.len() as u64, staging.is_empty() && !staging.writing)
        };
        if keys.is_empty() || (is_idle && lock(&self.space).bytes() == 0) {
            return Ok(());
        }
        keys.iter().for_each(|key| fences.raise(*key, frame));
        let _under_way = self.calls.begin();
        self.disk.write_atomically(&self.directory.join(FENCES), fences.to_text().as_bytes())
    }

    /// Removes the fences, once the removal of the journal's files is durable.
    pub(super) fn remove_fences(&self) -> io::Result<()> {
        if std::mem::take(&mut *lock(&self.fences)) == Fences::default() {
            Ok(())
        } else {
            self.disk.remove_file(&self.directory.join(FENCES))
        }
    }
}
