//! Keeps the segments that DeleteRecords or a shortened retention removes (`engine/metadata/grace`), until their time ends.
//!
//! ```text
//! DIRECTORY/milena-removed/TOPICID.PARTITION.START.END.UNTIL     the `.log` file of one segment; the ID is in hexadecimal
//! ```
//!
//! `START` and `END` are the offsets in it that can be recovered. Each replica keeps its own, and nothing replicates or repairs them.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use milena_engine::journal::Key;
use milena_engine::log::FileKind;
use milena_engine::types::{Offset, PartitionIndex, Timestamp, TopicId};
use milena_os::disk::Disk;

use super::Maintenance;
use crate::replica::Replicas;
use crate::replica::partition::Partition;

const FOLDER: &str = "milena-removed";

/// One held file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldSegment {
    pub key: Key,
    pub offsets: Range<Offset>,
    pub until: Timestamp,
}

/// A segment that is to be held once its log has let go of it.
#[derive(Debug)]
pub(super) struct ToHold {
    base: Offset,
    held: HeldSegment,
}

impl HeldSegment {
    pub fn path(&self, directory: &Path) -> PathBuf {
        let (id, Range { start, end }) = (u128::from_be_bytes(self.key.topic.0), &self.offsets);
        directory.join(FOLDER).join(format!("{id:032x}.{}.{}.{}.{}", self.key.partition.get(), start.get(), end.get(), self.until.get()))
    }

    fn parse(name: &str) -> Option<Self> {
        let [id, partition, base, end, until] = name.split('.').collect::<Vec<_>>()[..] else { return None };
        let key =
            Key { topic: TopicId(u128::from_str_radix(id, 16).ok()?.to_be_bytes()), partition: PartitionIndex(partition.parse().ok()?) };
        Some(Self { key, offsets: Offset(base.parse().ok()?)..Offset(end.parse().ok()?), until: Timestamp(until.parse().ok()?) })
    }
}

/// The held segments in one log directory, those that end first at the front.
pub fn list(disk: &Disk, directory: &Path) -> io::Result<Vec<HeldSegment>> {
    let names = match disk.read_dir(&directory.join(FOLDER)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        names => names?,
    };
    let mut held: Vec<HeldSegment> = names.iter().filter_map(|name| HeldSegment::parse(name)).collect();
    held.sort_by_key(|segment| (segment.until, segment.offsets.start));
    Ok(held)
}

/// The segments below `from` that the partition is to hold once it has let go of them.
pub(super) fn choose(replicas: &Replicas, partition: &Partition, config: &milena_config::TopicConfig, from: Offset) -> Vec<ToHold> {
    // A segment that leaves for the object store is held for its records below the log start, because an upload may have omitted them.
    let start = partition.log_start();
    choose_among(replicas, partition, config, |offsets| below(start, &offsets).filter(|_| offsets.end <= from))
}

/// What a replica that moves to another broker is to leave behind. The new replica has only copied the records from the log start on.
pub(super) fn choose_for_move(replicas: &Replicas, partition: &Partition) -> Vec<ToHold> {
    let Some(config) = replicas.partitions.hosted().by_id(partition.topic_id).map(|topic| topic.config()) else { return Vec::new() };
    let start = partition.log_start();
    choose_among(replicas, partition, &config, |offsets| below(start, &offsets))
}

fn below(start: Offset, offsets: &Range<Offset>) -> Option<Range<Offset>> {
    (offsets.start < start).then(|| offsets.start..offsets.end.min(start))
}

/// `removed` returns which of a segment's offsets are removed, and `None` from the first segment on that is not to be held.
fn choose_among(
    replicas: &Replicas,
    partition: &Partition,
    config: &milena_config::TopicConfig,
    removed: impl Fn(Range<Offset>) -> Option<Range<Offset>>,
) -> Vec<ToHold> {
    let node = &replicas.node;
    let (now, key) = (node.now().wall, partition.key());
    let Some(grace) = node.image().grace(partition.topic_id, config, &node.config.settings, now) else { return Vec::new() };
    let chosen = partition.look(|log, _| {
        let ends = log.segments().iter().skip(1).map(|next| next.base).chain([log.end()]);
        let removed: Vec<_> =
            log.segments().iter().zip(ends).map_while(|(segment, end)| Some((segment, removed(segment.base..end)?))).collect();
        let remaining = log.size().saturating_sub(removed.iter().map(|(segment, _)| u64::from(segment.size)).sum());
        let held = removed.into_iter().filter(|(segment, _)| segment.size > 0).filter_map(|(segment, offsets)| {
            Some(ToHold { base: segment.base, held: HeldSegment { key, offsets, until: grace.hold_until(segment.age_from(), remaining)? } })
        });
        held.collect::<Vec<_>>()
    });
    let removals = replicas.held.removals();
    let within_period = |ToHold { base, held }| {
        let recoverable = removals.in_log(now, key, held.offsets)?;
        Some(ToHold { base, held: HeldSegment { key, offsets: recoverable.offsets, until: held.until.min(recoverable.until) } })
    };
    chosen.unwrap_or_default().into_iter().filter_map(within_period).collect()
}

/// Notes in memory that the partition's log start is about to advance to `to`. Returns whether the table of removals has changed.
pub(super) fn note_removal(replicas: &Replicas, partition: &Partition, to: Offset) -> bool {
    let (node, start) = (&replicas.node, partition.log_start());
    let Some(config) = replicas.partitions.hosted().by_id(partition.topic_id).map(|topic| topic.config()).filter(|_| to > start) else {
        return false;
    };
    let now = node.now().wall;
    let Some(grace) = node.image().grace(partition.topic_id, &config, &node.config.settings, now) else {
        // An earlier removal must not cover these records.
        return replicas.held.removals().forget(partition.key());
    };
    // Ordinary retention holds nothing. The age of records in the object store is not known here.
    let is_held = partition.look(|log, _| {
        let (below, kept) = (log.segments().iter().filter(|it| it.base < to), log.segments().iter().filter(|it| it.base >= to));
        let remaining = kept.map(|segment| u64::from(segment.size)).sum();
        start < log.start() || below.filter(|it| it.size > 0).any(|segment| grace.hold_until(segment.age_from(), remaining).is_some())
    });
    is_held.unwrap_or(false) && replicas.held.removals().on_removed(now, partition.key(), start, grace.until())
}

/// Moves the chosen segments' logs out of a partition's `folder`, which is about to be deleted. Returns whether there were any.
pub(super) fn keep_from(disk: &Disk, chosen: &[ToHold], folder: &Path) -> io::Result<bool> {
    keep(disk, chosen, &mut chosen.iter().map(|segment| folder.join(FileKind::Log.name(segment.base))).collect())
}

/// Moves the chosen segments' logs out of `retired`, the files that are about to be deleted. Returns whether there were any.
pub(super) fn keep(disk: &Disk, chosen: &[ToHold], retired: &mut Vec<PathBuf>) -> io::Result<bool> {
    let mut target = None;
    for segment in chosen {
        let name = FileKind::Log.name(segment.base);
        let renamed = format!("{name}.deleted");
        let Some(place) = retired.iter().position(|path| path.ends_with(&name) || path.ends_with(&renamed)) else { continue };
        let Some(directory) = retired[place].ancestors().nth(2).map(Path::to_owned) else { continue };
        if target.is_none() {
            disk.create_dir_all(&directory.join(FOLDER))?;
            disk.sync_dir(&directory)?;
        }
        disk.rename(&retired[place], &segment.held.path(&directory))?;
        retired.swap_remove(place);
        target = Some(directory.join(FOLDER));
    }
    target.map_or(Ok(false), |folder| disk.sync_dir(&folder).map(|()| true))
}

/// Ends the removals and deletes the segments whose time has ended or whose topic is purged, and all of them if nothing is held any more.
/// Returns whether anything is still held.
pub(super) fn expire(replicas: &Replicas) -> bool {
    let (node, image) = (&replicas.node, replicas.node.image());
    let (is_off, now) = (image.undelete_period(&node.config.settings).is_zero(), node.now().wall);
    let holds_nothing = |topic: TopicId| is_off || image.is_deleted(topic);
    let has_expired = replicas.held.removals().expire(now, holds_nothing);
    if has_expired {
        // After a failure, the next startup expires them again.
        let _ = replicas.store_removals();
    }
    let mut holds_any = !replicas.held.removals().is_empty();
    for directory in replicas.online_directories() {
        match remove_if(replicas, directory, |segment| segment.until <= now || holds_nothing(segment.key.topic)) {
            Ok(bytes_left) => holds_any |= bytes_left > 0,
            Err(error) => _ = replicas.on_directory_error(directory, &error),
        }
    }
    holds_any
}

/// Erases the removed records of one topic. The leader releases those in the object store at its next visit.
pub fn purge(maintenance: &Maintenance, topic: TopicId) -> io::Result<()> {
    let (replicas, node) = (&maintenance.replicas, &maintenance.node);
    let until = node.now().wall.plus(node.image().undelete_period(&node.config.settings));
    for partition in replicas.partitions.hosted().by_id(topic).into_iter().flat_map(|topic| topic.partitions()) {
        replicas.held.removals().on_purged(partition.key(), partition.log_start(), until);
    }
    maintenance.housekeeping.segment_held.notify_one();
    // The segments go first, because the table may not fit a full disk.
    for directory in replicas.online_directories() {
        remove_if(replicas, directory, |segment| segment.key.topic == topic)?;
    }
    replicas.store_removals()
}

/// Returns the bytes of the segments that stay.
fn remove_if(replicas: &Replicas, directory: &Path, has_ended: impl Fn(&HeldSegment) -> bool) -> io::Result<u64> {
    let disk = &replicas.node.os.disk;
    let ended: Vec<PathBuf> = list(disk, directory)?.into_iter().filter(has_ended).map(|segment| segment.path(directory)).collect();
    replicas.remove_gradually(directory, &ended)?;
    measure(replicas, directory)
}

/// Returns the bytes of the held segments in `directory`, and remembers them for the metrics and the planners.
pub fn measure(replicas: &Replicas, directory: &Path) -> io::Result<u64> {
    let disk = &replicas.node.os.disk;
    let bytes = list(disk, directory)?.iter().filter_map(|segment| disk.metadata(&segment.path(directory)).ok()).map(|file| file.len).sum();
    replicas.held.set_segment_bytes(directory, bytes);
    Ok(bytes)
}
