//! Writes the replacement of a damaged segment beside it, and hands it to recovery as a `.log.swap`, as compaction does.
//!
//! The staged files end in `.tmp`, so any recovery before the swap removes them.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use milena_engine::log::FileKind;
use milena_engine::log::compact::{Stage, name_while};
use milena_engine::log::verified::SegmentId;
use milena_engine::types::Offset;
use milena_os::disk::{Disk, File, OpenOptions};
use milena_protocol::batch::RawBatch;

use super::PartitionFiles;

const BUFFER_BYTES: usize = 1 << 20;

/// The replacement of one segment. It has several files if the lost range was larger than a segment. Dropping it removes them.
#[derive(Debug)]
pub struct Staged {
    disk: Disk,
    folder: PathBuf,
    source: SegmentId,
    segment_bytes: u64,
    /// The base offset of each file.
    bases: Vec<Offset>,
    file: File,
    written: u64,
    buffer: Vec<u8>,
    next: Offset,
    /// The bytes of the source that the files account for.
    source_bytes: u64,
}

fn staged_path(folder: &Path, base: Offset) -> PathBuf {
    folder.join(format!("{}.repair.tmp", FileKind::Log.name(base)))
}

impl Staged {
    /// Begins to replace the first `source_bytes` of `source`.
    pub fn new(files: &PartitionFiles, source: SegmentId, source_bytes: u64, segment_bytes: u32) -> io::Result<Self> {
        let (disk, folder) = (files.disk().clone(), files.folder().to_owned());
        let file = disk.open(&staged_path(&folder, source.0), OpenOptions::REPLACE)?;
        let segment_bytes = source_bytes.max(segment_bytes.into());
        Ok(Self {
            disk,
            folder,
            source,
            segment_bytes,
            bases: vec![source.0],
            file,
            written: 0,
            buffer: Vec::new(),
            next: source.0,
            source_bytes,
        })
    }

    pub fn source(&self) -> SegmentId {
        self.source
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    pub fn bases(&self) -> &[Offset] {
        &self.bases
    }

    /// Appends a batch that follows the previous one.
    pub fn push(&mut self, batch: RawBatch<'_>) -> io::Result<()> {
        let (size, last) = (self.written + self.buffer.len() as u64, Offset(batch.last_offset()));
        let base = self.bases.last().copied().unwrap_or(self.source.0);
        if size > 0 && (size + batch.bytes().len() as u64 > self.segment_bytes || last - base > i32::MAX.into()) {
            self.sync()?;
            self.bases.push(self.next);
            (self.file, self.written) = (self.disk.open(&staged_path(&self.folder, self.next), OpenOptions::REPLACE)?, 0);
        }
        self.buffer.extend_from_slice(batch.bytes());
        self.next = last.plus(1);
        if self.buffer.len() >= BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.write_all_at(self.written, &self.buffer)?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    pub fn sync(&mut self) -> io::Result<()> {
        self.flush()?;
        self.file.sync_all()
    }

    /// Adds what was appended to the source up to `source_bytes`, and commits the replacement. The log must be closed and then recovered.
    pub fn swap_in(&mut self, source_bytes: u64) -> io::Result<()> {
        if source_bytes > self.source_bytes {
            let source = self.disk.open(&self.folder.join(FileKind::Log.name(self.source.0)), OpenOptions::READ)?;
            copy(&source, self.source_bytes..source_bytes, &self.file, self.written)?;
            self.file.sync_all()?;
        }
        super::manifest::retract(&self.disk, &self.folder, self.source.0..=self.source.0)?;
        // The first file goes last, because it displaces the source, whose later batches are in the others.
        for base in self.bases.iter().rev() {
            self.disk.rename(&staged_path(&self.folder, *base), &self.folder.join(name_while(FileKind::Log, *base, Stage::Swap)))?;
            self.disk.sync_dir(&self.folder)?;
        }
        self.bases.clear();
        Ok(())
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        let paths: Vec<PathBuf> = self.bases.iter().map(|base| staged_path(&self.folder, *base)).collect();
        // Recovery removes what is left.
        let _ = PartitionFiles::remove(&self.disk, &paths);
    }
}

/// Copies `bytes` of `source` to `position` of `target`.
pub(super) fn copy(source: &File, bytes: Range<u64>, target: &File, position: u64) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    for start in bytes.clone().step_by(BUFFER_BYTES) {
        let piece = &mut buffer[..usize::try_from(bytes.end - start).map_or(BUFFER_BYTES, |left| left.min(BUFFER_BYTES))];
        source.read_exact_at(start, piece)?;
        target.write_all_at(position + start - bytes.start, piece)?;
    }
    Ok(())
}
