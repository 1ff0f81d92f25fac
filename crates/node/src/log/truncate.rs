//! Removes the end of a closed log from its files. Recovery then rebuilds the indexes and the producer state.

use std::io;
use std::path::Path;

use milena_engine::log::scan::Scanned;
use milena_engine::log::{Ask, FileKind, Log};
use milena_engine::replica::follower::Truncation;
use milena_engine::types::Offset;
use milena_os::disk::OpenOptions;

use super::partition_files::EPOCHS_FILE;
use super::scanning::Caching;
use super::{Located, PartitionFiles, manifest, staging};

/// Applies `truncation` durably. Nothing else may use `closed`, and the checkpointed recovery point must be at or below the cut segment.
pub fn cut(closed: &PartitionFiles, log: &Log, truncation: Truncation) -> io::Result<()> {
    let files = reopened(closed, log);
    let disk = files.disk();
    let end = match truncation {
        Truncation::From(end) => end,
        Truncation::Restart(_) => Offset::NONE,
    };
    let kept = log.segments().iter().take_while(|segment| segment.base <= end).last();
    manifest::retract(disk, files.folder(), kept.map_or(Offset::NONE, |segment| segment.base)..=Offset(i64::MAX))?;
    let size = kept.map(|_| position_of(&files, log, end)).transpose()?.flatten();
    // Newest first, and each `.log` after its indexes, so that an interrupted run leaves a prefix.
    let mut removed: Vec<_> = disk.read_dir(files.folder())?.iter().filter_map(|name| FileKind::of_name(name)).collect();
    removed.retain(|(_, base)| *base > end);
    removed.sort_by_key(|(kind, base)| std::cmp::Reverse((*base, *kind)));
    PartitionFiles::remove(disk, &removed.into_iter().map(|(kind, base)| files.path(base, kind)).collect::<Vec<_>>())?;
    disk.sync_dir(files.folder())?;
    if let (Some(segment), Some(size)) = (kept, size) {
        let file = disk.open(&files.path(segment.base, FileKind::Log), OpenOptions::READ_WRITE)?;
        file.set_len(size)?;
        file.sync_all()?;
    }
    let mut epochs = log.epochs().clone();
    epochs.truncate_from_end(end);
    disk.write_atomically(&files.folder().join(EPOCHS_FILE), epochs.to_text().as_bytes())
}

/// Starts an emptied log at `start` with the producer state of `snapshot`.
pub fn seed(closed: &PartitionFiles, start: Offset, snapshot: &[u8]) -> io::Result<()> {
    // The segment comes last, because recovery discards a snapshot without one.
    closed.disk().write_atomically(&closed.path(start, FileKind::Snapshot), snapshot)?;
    closed.disk().write_atomically(&closed.path(start, FileKind::Log), &[])
}

/// The position of the first batch that ends at or after `offset`, in the segment of `offset`. `None` if compaction left none.
fn position_of(files: &PartitionFiles, log: &Log, offset: Offset) -> io::Result<Option<u64>> {
    let ask = Ask { from: offset.max(log.start()), up_to: log.end(), max_bytes: 1, at_least_one: true };
    match files.find(log.read(ask).map_err(io::Error::other)?) {
        Ok(Located::Slice(slice)) => Ok(Some(slice.position)),
        Ok(Located::Nothing | Located::NextSegment(_)) => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => intact_end_below(files, log, ask.from).map(Some),
        Err(error) => Err(error),
    }
}

/// In a damaged segment: where the last intact batch below `offset` ends.
fn intact_end_below(files: &PartitionFiles, log: &Log, offset: Offset) -> io::Result<u64> {
    let (extent, mut end) = (log.extent_at(offset).ok_or(io::ErrorKind::NotFound)?, 0);
    files.scan((extent.offsets.start, extent.generation), &mut extent.scanner(0, None), (extent.size, Caching::Keep), |scanned| {
        if let Scanned::Batch(position, batch) = scanned
            && Offset(batch.last_offset()) < offset
        {
            end = position + batch.bytes().len() as u64;
        }
    })?;
    Ok(end)
}

fn reopened(closed: &PartitionFiles, log: &Log) -> PartitionFiles {
    closed.elsewhere(closed.folder().to_owned(), log.segments().iter().map(|segment| (segment.base, segment.generation)))
}

/// Copies the oldest `budget` bytes that [`cut`] would remove into `target`. Returns the bytes that it copied, and those that it left out.
pub fn copy_removed(closed: &PartitionFiles, log: &Log, truncation: Truncation, target: &Path, budget: u64) -> io::Result<(u64, u64)> {
    let files = reopened(closed, log);
    let end = if let Truncation::From(end) = truncation { end } else { Offset::NONE };
    let cut = log.extent_at(end).map(|extent| extent.offsets.start);
    let (mut kept, mut dropped) = (0, 0);
    for segment in log.segments().iter().filter(|segment| segment.base >= cut.unwrap_or(end)) {
        let source = files.file(segment.base, FileKind::Log)?;
        let size = source.len()?.min(segment.size.into());
        let start = if Some(segment.base) == cut { position_of(&files, log, end)?.unwrap_or(size) } else { 0 };
        let length = size.saturating_sub(start).min(budget - kept);
        if length > 0 {
            let copy = files.disk().open(&target.join(FileKind::Log.name(segment.base)), OpenOptions::REPLACE)?;
            staging::copy(&source, start..start + length, &copy, 0)?;
            copy.sync_all()?;
        }
        (kept, dropped) = (kept + length, dropped + size.saturating_sub(start) - length);
    }
    Ok((kept, dropped))
}
