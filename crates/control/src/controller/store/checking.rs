//! Compares the files of an open store with its memory.

use std::io;
use std::sync::atomic::Ordering;

use super::{Shared, Store};
use crate::controller::promise::Promised;
use crate::controller::types::LogId;
use crate::controller::{entry, snapshot, state_files};

impl Store {
    /// Rewrites the snapshot and the state files that differ from memory. Returns whether any did.
    pub(in crate::controller) async fn restore_files(&self) -> io::Result<bool> {
        self.on(&self.shared.background, Shared::evict).await?;
        let mut restored = self.on(&self.shared.writer, Shared::restore_state_files).await?;
        restored.extend(self.on(&self.shared.background, Shared::restore_snapshot).await?);
        for name in &restored {
            self.report_damage(&format!("`{name}` is corrupt, outdated or missing"), "it was written again");
        }
        Ok(!restored.is_empty())
    }

    /// The first entry below `end` that cannot be read back as it was written.
    pub(in crate::controller) async fn first_damaged(&self, end: u64) -> io::Result<Option<u64>> {
        // Entries that are queued for the disk are written first.
        self.on(&self.shared.writer, |_| Ok(())).await?;
        self.on(&self.shared.background, Shared::evict).await?;
        let mut next = 0;
        loop {
            let (range, generation) = {
                let state = self.shared.state();
                (next.max(state.range().start)..end.min(state.range().end), state.generation)
            };
            if range.is_empty() {
                return Ok(None);
            }
            let asked = range.clone();
            let read = self.on(&self.shared.background, move |shared| shared.read_log_ids(asked)).await?;
            if self.shared.state().generation != generation {
                continue;
            }
            let is_intact = |(index, found): &(u64, &Option<LogId>)| found.is_some_and(|id| id.index == *index && self.contains(id));
            if let Some((index, _)) = range.clone().zip(&read).find(|entry| !is_intact(entry)) {
                return Ok(Some(index));
            }
            next = range.start + read.len() as u64;
        }
    }

    pub(in crate::controller) fn report_damage(&self, damage: &str, repair: &str) {
        self.shared.damage_found.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(folder = %self.shared.folder.display(), damage, repair, "metadata_log_damaged");
    }

    /// The damage that was found since the last call.
    pub(in crate::controller) fn take_damage_count(&self) -> u64 {
        self.shared.damage_found.swap(0, Ordering::Relaxed)
    }
}

impl Shared {
    /// Drops the files from the page cache, so that the checks read the device.
    fn evict(&self) -> io::Result<()> {
        // The checks report a directory that cannot be read.
        self.os.disk.read_dir(&self.folder).into_iter().flatten().for_each(|name| self.os.disk.evict(&self.folder.join(name)));
        Ok(())
    }

    /// At least one element; `None` stands for an unreadable entry.
    fn read_log_ids(&self, range: std::ops::Range<u64>) -> io::Result<Vec<Option<LogId>>> {
        match self.reader.read(range, self.limits.read_bytes) {
            Ok(bytes) => Ok(entry::decode_all(&bytes).map(|decoded| decoded.ok().map(|(entry, _)| entry.log_id)).collect()),
            Err(error) if is_damage(&error) => Ok(vec![None]),
            Err(error) => Err(error),
        }
    }

    fn restore_snapshot(&self) -> io::Result<Option<&'static str>> {
        let (Some(snapshot), path) = (self.state().snapshot.clone(), self.folder.join(snapshot::FILE)) else { return Ok(None) };
        match self.os.disk.read(&path) {
            Ok(bytes) if bytes == snapshot.bytes => Ok(None),
            Err(error) if !is_damage(&error) => Err(error),
            Ok(_) | Err(_) => self.os.disk.write_atomically(&path, &snapshot.bytes).map(|()| Some(snapshot::FILE)),
        }
    }

    fn restore_state_files(&self) -> io::Result<Vec<&'static str>> {
        let (disk, folder, mut restored) = (&self.os.disk, &self.folder, Vec::new());
        let (vote, log, promised) = {
            let state = self.state();
            (state.vote, state.log.clone(), state.promised)
        };
        if !disk.exists(folder)? {
            disk.create_dir_all(folder)?;
            super::restrict_access(disk, folder);
            folder.parent().map(|parent| disk.sync_dir(parent)).transpose()?;
            self.file().write_mark()?;
        }
        let needs_log_state = log.shared || log.purged.is_some();
        if needs_log_state && state_files::read_log_state(disk, folder).ok().flatten().is_none_or(|stored| !stored.same_as(&log)) {
            state_files::write_log_state(disk, folder, &log)?;
            restored.push(state_files::LOG_STATE);
        }
        if let Some(vote) = vote.filter(|vote| state_files::read_vote(disk, folder).ok().is_none_or(|(stored, _)| stored != *vote)) {
            self.write_vote(&vote)?;
            restored.push(state_files::QUORUM_STATE);
        }
        let mut promise = self.promise();
        let is_intact = promise.read().ok().flatten() == Some(Promised(promised));
        if !is_intact {
            promise.replace(promised)?;
            restored.push(crate::controller::promise::FILE);
        }
        Ok(restored)
    }
}

/// Whether a read failed because of the file's contents or absence.
pub(super) fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    matches!(error.kind(), NotFound | InvalidData | UnexpectedEof) || milena_os::disk::is_device_error(error)
}
