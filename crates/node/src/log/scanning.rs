//! Reads segment files for the engine's scanner.

use std::io;
use std::ops::Range;
use std::path::Path;

use milena_engine::log::FileKind;
use milena_engine::log::scan::{Scanned, Scanner};
use milena_engine::log::verified::SegmentId;
use milena_engine::types::Offset;
use milena_os::disk::{ALIGN, Disk, File, OpenOptions, is_device_error};

use super::PartitionFiles;

/// More than any batch that a default configuration admits.
const COMPARED_BYTES: u64 = 16 << 20;
/// The most that one read of the device asks for.
const PIECE_BYTES: usize = 256 << 10;

/// Whether a scan leaves what it read from the disk in the page cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caching {
    Keep,
    Evict,
    /// Reads the device even where the page cache has the bytes, and leaves the cache alone.
    Bypass,
}

/// Precedes a read of a range of a file. An error ends the scan.
pub type Prepare<'a> = &'a dyn Fn(&File, Range<u64>) -> io::Result<()>;

impl PartitionFiles {
    /// Advances `scanner` until it has passed the position `until`. Errors: `NotFound` if the segment's file is gone.
    pub fn scan(
        &self,
        segment: SegmentId,
        scanner: &mut Scanner,
        extent: (u64, Caching),
        visit: impl FnMut(Scanned<'_>),
    ) -> io::Result<()> {
        self.scan_prepared(segment, scanner, extent, &|_, _| Ok(()), visit)
    }

    /// As [`PartitionFiles::scan`], with a step before each read.
    pub fn scan_prepared(
        &self,
        (segment, generation): SegmentId,
        scanner: &mut Scanner,
        (until, caching): (u64, Caching),
        prepare: Prepare<'_>,
        mut visit: impl FnMut(Scanned<'_>),
    ) -> io::Result<()> {
        let (file, mut bytes) = (self.file_of((segment, generation, FileKind::Log))?, Vec::new());
        while let Some((position, length)) = scanner.next_read().filter(|(position, _)| *position < until) {
            prepare(&file, position..position + length as u64)?;
            let evicts = caching == Caching::Evict && !file.is_warm(position, length as u64);
            bytes.resize(length, 0);
            let filled = match caching {
                Caching::Bypass => self.read_stored_in_pieces(&file, segment, position, &mut bytes)?,
                Caching::Keep | Caching::Evict => read_past_bad_sectors(self.disk(), self.folder(), &file, position, &mut bytes)?,
            };
            scanner.on_bytes(&bytes[..filled], &mut visit);
            if evicts {
                file.evict(position, length as u64);
            }
        }
        Ok(())
    }

    /// A large batch would otherwise queue on the disk at once, ahead of the journal's writes.
    fn read_stored_in_pieces(&self, file: &File, segment: Offset, position: u64, bytes: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        for piece in bytes.chunks_mut(PIECE_BYTES) {
            let read = self.read_stored(file, (segment, FileKind::Log), position + filled as u64, piece)?;
            filled += read;
            if read < piece.len() {
                break;
            }
        }
        Ok(filled)
    }

    /// Reads the device. A read that meets a bad sector returns zeros, which the scanner reports as damage.
    fn read_stored(&self, file: &File, (segment, kind): (Offset, FileKind), position: u64, bytes: &mut [u8]) -> io::Result<usize> {
        match file.read_stored_at(&self.path(segment, kind), position, bytes) {
            Err(error) if self.is_bad_sector(&error) => {
                tracing::warn!(folder = %self.folder().display(), position, %error, "sectors_unreadable");
                bytes.fill(0);
                Ok(bytes.len())
            }
            result => result,
        }
    }

    /// Up to `length` bytes of a segment's time index, from the device. Empty if the file is missing.
    pub fn read_time_index(&self, (segment, generation): SegmentId, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        let filled = match self.file_of((segment, generation, FileKind::TimeIndex)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            file => self.read_stored(&*file?, (segment, FileKind::TimeIndex), 0, &mut bytes)?,
        };
        bytes.truncate(filled);
        Ok(bytes)
    }

    /// Whether the page cache has other contents than the device at the start of `bytes`.
    pub fn is_cache_different(&self, (segment, generation): SegmentId, bytes: &Range<u64>) -> io::Result<bool> {
        let (file, length) = (self.file_of((segment, generation, FileKind::Log))?, (bytes.end - bytes.start).min(COMPARED_BYTES) as usize);
        let (mut stored, mut cached) = (vec![0; length], vec![0; length]);
        self.read_stored(&file, (segment, FileKind::Log), bytes.start, &mut stored)?;
        read_past_bad_sectors(self.disk(), self.folder(), &file, bytes.start, &mut cached)?;
        Ok(stored != cached)
    }

    /// Whether `error` comes from an unreadable sector on a disk that otherwise works.
    pub fn is_bad_sector(&self, error: &io::Error) -> bool {
        is_device_error(error) && probe(self.disk(), self.folder()).is_ok()
    }
}

/// Fills `bytes` up to the end of the file, and returns how many it filled.
pub(super) fn read_up_to_end(file: &File, position: u64, bytes: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < bytes.len() {
        match file.read_at(position + filled as u64, &mut bytes[filled..])? {
            0 => break,
            read => filled += read,
        }
    }
    Ok(filled)
}

/// As [`read_up_to_end`]. If the disk still takes writes, unreadable blocks read as zeros, which the scanner reports as damage.
pub fn read_past_bad_sectors(disk: &Disk, folder: &Path, file: &File, position: u64, bytes: &mut [u8]) -> io::Result<usize> {
    match read_up_to_end(file, position, bytes) {
        Err(error) if is_device_error(&error) && probe(disk, folder).is_ok() => {
            tracing::warn!(folder = %folder.display(), position, %error, "sectors_unreadable");
        }
        result => return result,
    }
    let length = bytes.len().min(usize::try_from(file.len()?.saturating_sub(position)).unwrap_or(usize::MAX));
    let mut start = 0;
    while start < length {
        let at = position + start as u64;
        let end = length.min(start + ALIGN - (at % ALIGN as u64) as usize);
        match file.read_exact_at(at, &mut bytes[start..end]) {
            Err(error) if is_device_error(&error) => bytes[start..end].fill(0),
            result => result?,
        }
        start = end;
    }
    Ok(length)
}

fn probe(disk: &Disk, folder: &Path) -> io::Result<()> {
    let file = disk.open(&folder.join("probe.tmp"), OpenOptions::CREATE)?;
    file.write_all_at(0, &[1])?;
    file.sync_all()
}
