//! The last entry that this node has acknowledged, kept apart from the log in `milena-log-end`.
//!
//! The file is synced after the entries and before their acknowledgement. A log that ends earlier is therefore damaged, and bytes after
//! the promised entry are a torn write that nobody relies on.
//!
//! ```text
//! term 8, index after the entry 8 (0 for an empty log), CRC-32C of those 4
//! ```

use std::io;
use std::path::{Path, PathBuf};

use milena_os::disk::{Disk, File, OpenOptions, is_device_error};
use milena_protocol::hash::crc32c;

use super::types::{LogId, end_of, term_of};

pub(crate) const FILE: &str = "milena-log-end";

/// The writer of the file.
#[derive(Debug)]
pub(super) struct Promise {
    disk: Disk,
    path: PathBuf,
    file: Option<File>,
}

/// The contents of an intact file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Promised(pub(super) Option<LogId>);

impl Promise {
    pub(super) fn new(disk: &Disk, folder: &Path) -> Self {
        Self { disk: disk.clone(), path: folder.join(FILE), file: None }
    }

    /// `None` if the file is missing or corrupt.
    pub(super) fn read(&self) -> io::Result<Option<Promised>> {
        let bytes = match self.disk.read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound || is_device_error(&error) => return Ok(None),
            bytes => bytes?,
        };
        let number = |at: usize| Some(u64::from_be_bytes(*bytes.get(at..)?.first_chunk()?));
        let last = number(0).zip(number(8)).map(|(term, end)| end.checked_sub(1).map(|index| LogId::new(term.into(), index)));
        Ok(last.filter(|last| encode(*last) == bytes).map(Promised))
    }

    /// Makes the file say `last`. An intact file is written in place from now on, which needs no free space.
    pub(super) fn open(&mut self, last: Option<LogId>) -> io::Result<()> {
        let Some(stored) = self.read()? else { return self.replace(last) };
        self.file = Some(self.disk.open(&self.path, OpenOptions::READ_WRITE)?);
        if stored.0 == last { Ok(()) } else { self.write(last) }
    }

    /// Returns when `last` is on stable storage.
    pub(super) fn write(&mut self, last: Option<LogId>) -> io::Result<()> {
        let Some(file) = &self.file else { return self.replace(last) };
        file.write_all_at(0, &encode(last))?;
        file.sync_data()
    }

    /// As [`Promise::write`], into a new file.
    pub(super) fn replace(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.file = None;
        self.disk.write_atomically(&self.path, &encode(last))?;
        self.file = Some(self.disk.open(&self.path, OpenOptions::READ_WRITE)?);
        Ok(())
    }
}

fn encode(last: Option<LogId>) -> Vec<u8> {
    let mut bytes = [last.as_ref().map_or(0, term_of).to_be_bytes(), end_of(last).to_be_bytes()].concat();
    bytes.extend(crc32c(&bytes).to_be_bytes());
    bytes
}
