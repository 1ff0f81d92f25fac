//! Removes the end of a closed log from its files. Recovery then rebuilds the indexes and the producer state.

use std::io;

use milena_engine::log::{Ask, FileKind, Log};
use milena_engine::replica::follower::Truncation;
use milena_engine::types::Offset;
use milena_os::disk::OpenOptions;

use super::partition_files::EPOCHS_FILE;
use super::{Located, PartitionFiles};

/// Applies `truncation` durably. Nothing else may use `closed`, and the checkpointed recovery point must be at or below the cut segment.
pub(crate) fn cut(closed: &PartitionFiles, log: &Log, truncation: Truncation) -> io::Result<()> {
    let files = closed.elsewhere(closed.folder().to_owned(), log.segments().iter().map(|segment| (segment.base, segment.generation)));
    let disk = files.disk();
    let end = match truncation {
        Truncation::From(end) => end,
        Truncation::Restart(_) => Offset::NONE,
    };
    let kept = log.segments().iter().take_while(|segment| segment.base <= end).last();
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

/// The position of the first batch that ends at or after `offset`, in the segment of `offset`. `None` if compaction left none.
fn position_of(files: &PartitionFiles, log: &Log, offset: Offset) -> io::Result<Option<u64>> {
    let ask = Ask { from: offset.max(log.start()), up_to: log.end(), max_bytes: 1, at_least_one: true };
    match files.find(log.read(ask).map_err(io::Error::other)?)? {
        Located::Slice(slice) => Ok(Some(slice.position)),
        Located::Nothing | Located::NextSegment(_) => Ok(None),
    }
}
