//! Decides about a partition's *tail*: the records that follow the end at which its link stopped. It reads, writes and prints nothing.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Range;

use milena_client::TopicPartition;
use milena_support::CollectByInsert;

use super::matching::{self, Appended, Entry};
use super::progress::{Progress, Stage};

/// The offsets of a partition's tail in both clusters. Both ranges begin at the link's end.
#[derive(Debug)]
pub(super) struct Tail {
    pub(super) partition: TopicPartition,
    /// The key of its stored progress.
    pub(super) key: String,
    pub(super) own: Range<i64>,
    pub(super) theirs: Range<i64>,
    /// From the first transaction that the failover has aborted here to the link's end. Empty once a run has accounted for it.
    pub(super) aborted: Range<i64>,
    /// The offsets of the groups in this cluster.
    pub(super) positions: BTreeSet<i64>,
    pub(super) is_compacted: bool,
    /// The link has copied the topic.
    pub(super) is_copy: bool,
    pub(super) earlier: Progress,
    pub(super) history: History,
}

/// What is known of the source's records beyond the stored progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum History {
    /// No run has appended any.
    Untouched,
    /// A run has begun to append at this offset.
    AppendedFrom(i64),
    /// A run may have appended some without storing where it began.
    Unknown,
}

/// Offsets of a tail in each cluster.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Ranges {
    pub(super) own: Range<i64>,
    pub(super) theirs: Range<i64>,
}

/// The committed records that a pass reads before it appends.
#[derive(Debug, Default)]
pub(super) struct Seen {
    /// The records of [`Tail::to_translate`].
    pub(super) recorded_own: Vec<Entry>,
    pub(super) recorded_theirs: Vec<Entry>,
    /// The records of [`Tail::aborted`].
    pub(super) aborted_own: Vec<Entry>,
    pub(super) aborted_theirs: Vec<Entry>,
    /// The first [`Tail::copies_max`] unrecorded records of this cluster.
    pub(super) own: Vec<Entry>,
    /// All unrecorded records of the source.
    pub(super) theirs: Vec<Entry>,
    pub(super) source_start: i64,
}

/// What one pass over a tail has found.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The source's end, with the records that this pass has appended.
    pub(super) source_end: i64,
    /// The source has had all records below this offset of this cluster before this pass.
    pub(super) first_missing: i64,
    /// The records that an earlier run has appended beyond the stored progress.
    pub(super) found: u64,
    /// The records that the source lacked, with the tombstones that compaction has removed here.
    pub(super) missing: u64,
    /// The records that the source has acknowledged in this pass.
    pub(super) acknowledged: u64,
    /// The records that only the source has, and that no earlier run has accounted for.
    pub(super) foreign: Vec<Entry>,
    /// The first of them that equals a record here, if the history does not show whether a run has appended it.
    pub(super) doubtful_offset: Option<i64>,
    /// The keys that keep a value in the source although this cluster may have deleted them.
    pub(super) doubtful_keys: BTreeSet<Vec<u8>>,
    /// As [`Progress::accepted`].
    accepted: Vec<[i64; 2]>,
    /// The offsets of the source's records that this pass has read, and that are not `foreign`.
    shared: BTreeSet<i64>,
    /// As [`Progress::completed_at`].
    completed_at: Option<i64>,
    /// A record has another offset in the source.
    has_moved: bool,
    /// For each position, the lowest offset in the source of a record that the group has yet to read.
    unread_from: BTreeMap<i64, i64>,
}

pub(super) type Tallies = BTreeMap<TopicPartition, Tally>;

impl History {
    /// `given` is from `--resume-from`. `is_complete` says that every run has stored its progress.
    pub(super) fn of(earlier: &Progress, given: Option<i64>, is_complete: bool) -> Self {
        match (earlier.stage, given) {
            (_, Some(start)) if start >= earlier.source_end => Self::AppendedFrom(start),
            (Some(Stage::Appending), _) | (None, Some(_)) => Self::AppendedFrom(earlier.source_end),
            _ if is_complete => Self::Untouched,
            _ => Self::Unknown,
        }
    }
}

impl Tail {
    /// What the stored progress does not cover. The source has such records only after an interrupted run, or from another producer.
    pub(super) fn unrecorded(&self) -> Ranges {
        Ranges {
            own: self.own.start.max(self.earlier.own_end)..self.own.end,
            theirs: self.theirs.start.max(self.earlier.source_end)..self.theirs.end,
        }
    }

    /// Whether there is nothing to append and nothing to store.
    pub(super) fn is_settled(&self) -> bool {
        let Ranges { own, theirs } = self.unrecorded();
        own.is_empty() && theirs.is_empty() && self.to_translate().is_none() && self.earlier.stage != Some(Stage::Appending)
    }

    /// Copied records are read again only to translate a position that has moved among them since.
    pub(super) fn to_translate(&self) -> Option<Ranges> {
        let is_untranslated = |&position: &i64| position < self.earlier.own_end && self.known_translation(position).is_none();
        let recorded = Ranges { own: self.own.start..self.earlier.own_end, theirs: self.theirs.start..self.earlier.source_end };
        self.positions.iter().any(is_untranslated).then_some(recorded)
    }

    fn known_translation(&self, position: i64) -> Option<i64> {
        if position <= self.own.start {
            Some(position)
        } else {
            self.earlier.translate(position).filter(|_| position < self.earlier.own_end)
        }
    }

    /// The source's offsets that may hold unrecorded copies. An equal record below them is an application's own.
    fn maybe_appended(&self) -> Range<i64> {
        match self.history {
            History::Untouched => self.theirs.end..self.theirs.end,
            History::AppendedFrom(start) => start..self.theirs.end,
            History::Unknown => self.unrecorded().theirs,
        }
    }

    /// How many unrecorded records an earlier run can have appended.
    pub(super) fn copies_max(&self) -> usize {
        usize::try_from(length(&self.maybe_appended())).unwrap_or(usize::MAX)
    }

    /// Finds where the copy continues.
    pub(super) fn begin(&self, seen: &Seen) -> Tally {
        let mut tally = Tally {
            source_end: self.theirs.end,
            first_missing: self.unrecorded().own.start,
            accepted: self.earlier.accepted.clone(),
            completed_at: self.earlier.completed_at(),
            has_moved: self.earlier.own_end > self.own.start && !self.earlier.keeps_offsets,
            unread_from: self
                .positions
                .iter()
                .map(|&position| (position, self.known_translation(position).unwrap_or(i64::MAX)))
                .collect_by_insert(),
            ..Tally::default()
        };
        for (own_offset, their_offset) in matching::pair(&seen.recorded_own, &seen.recorded_theirs, |it| self.earlier.has_appended(it)) {
            tally.on_copy(own_offset, their_offset);
        }

        let start = self.maybe_appended().start;
        let records = &seen.theirs[seen.theirs.partition_point(|entry| entry.offset < start)..];
        let mut copies = Appended { start, log_start: seen.source_start, records, is_compacted: self.is_compacted }.copies_of(&seen.own);
        // If the source has nothing but the first records of this cluster, it does not matter who wrote them.
        if self.history == History::Unknown && copies.iter().flatten().count() < records.len() {
            let own_digests: HashSet<u64> = seen.own.iter().map(|entry| entry.digest).collect();
            tally.doubtful_offset = records.iter().find(|entry| own_digests.contains(&entry.digest)).map(|entry| entry.offset);
            copies.clear();
        }
        for (original, copy) in seen.own.iter().zip(&copies) {
            copy.iter().for_each(|their_offset| tally.on_copy(original.offset, *their_offset));
            tally.first_missing = original.offset + 1;
            tally.found += 1;
        }
        tally.shared.extend(seen.aborted_own.iter().map(|entry| entry.offset).chain(copies.into_iter().flatten()));
        tally.note_foreign(seen, &self.unrecorded().theirs);
        tally
    }

    /// Whether compaction may have removed a tombstone here that the source has not got. An interrupted run may not have looked.
    pub(super) fn may_lack_tombstones(&self, tally: &Tally) -> bool {
        let has_gaps = tally.found + tally.missing < length(&self.unrecorded().own);
        self.is_compacted && (has_gaps || self.earlier.stage == Some(Stage::Appending))
    }

    /// The progress once the source has every record below `own_end`.
    pub(super) fn progress(&self, tally: &Tally, own_end: i64, stage: Stage) -> Progress {
        Progress {
            own_end,
            source_end: tally.source_end,
            accepted: tally.accepted.clone(),
            keeps_offsets: !tally.has_moved && own_end == tally.source_end,
            translated: self
                .positions
                .range(..own_end)
                .filter_map(|&position| Some((position, tally.translate(position)?)))
                .collect_by_insert(),
            stage: Some(stage),
            completed_at: tally.completed_at.or((stage == Stage::Complete).then_some(tally.source_end)),
        }
    }

    /// The value of `--resume-from` for the next run, if this one stores no progress. `compared` is absent if the source had no tail.
    pub(super) fn resume_offset(&self, compared: Option<&Tally>) -> i64 {
        let has_copies = compared.is_some_and(|tally| tally.found > 0);
        if has_copies { self.maybe_appended().start } else { self.theirs.end }
    }

    /// Whether an offset of this cluster names another record in the source, after a pass that has appended what was missing.
    pub(super) fn is_shifted(&self, tally: &Tally) -> bool {
        !self.own.is_empty() && !self.progress(tally, self.own.end, Stage::Complete).keeps_offsets
    }

    /// Why appending needs `--accept-loss`.
    pub(super) fn obstacle(&self, tally: &Tally) -> Option<String> {
        let first = tally.foreign.first()?.offset;
        let last = tally.foreign.last()?.offset;
        let partition = &self.partition;
        Some(if self.is_copy {
            format!(
                "nothing was changed, because the source has later records that this cluster lacks, as in {partition} at the offsets \
                 {first} to {last}. They stay there, and a group may skip them; save them, and add --accept-loss"
            )
        } else {
            format!(
                "nothing was changed, because topic {} is not the link's copy, and has records in the source that this cluster lacks. \
                 Add --accept-loss to append after them, or delete the topic there if all its records are obsolete",
                partition.topic()
            )
        })
    }
}

impl Tally {
    /// The source has acknowledged a record at `their_offset`. `own_offset` is `None` for a tombstone that this cluster no longer has.
    pub(super) fn on_acknowledged(&mut self, own_offset: Option<i64>, their_offset: i64) {
        own_offset.into_iter().for_each(|own_offset| self.on_copy(own_offset, their_offset));
        self.source_end = their_offset + 1;
        self.acknowledged += 1;
    }

    /// A group that has yet to read the record at `own_offset` must not start after its copy.
    fn on_copy(&mut self, own_offset: i64, their_offset: i64) {
        self.has_moved |= own_offset != their_offset;
        self.unread_from.range_mut(..=own_offset).for_each(|(_, unread_from)| *unread_from = their_offset.min(*unread_from));
    }

    /// Keeps the source's records that are not `shared`. An accepted range reaches from copy to copy, so it includes transaction markers.
    fn note_foreign(&mut self, seen: &Seen, unrecorded: &Range<i64>) {
        self.foreign.extend(seen.aborted_theirs.iter().chain(&seen.theirs).filter(|entry| !self.shared.contains(&entry.offset)).cloned());
        for first in seen.theirs.split(|entry| self.shared.contains(&entry.offset)).filter_map(<[Entry]>::first) {
            let start = self.shared.range(unrecorded.start..first.offset).next_back().map_or(unrecorded.start, |copy| copy + 1);
            let end = self.shared.range(first.offset..).next().copied().unwrap_or(unrecorded.end);
            self.accepted.push([start, end]);
        }
    }

    pub(super) fn retain_foreign(&mut self, is_foreign: impl Fn(&Entry) -> bool) {
        self.shared.extend(self.foreign.extract_if(.., |entry| !is_foreign(entry)).map(|entry| entry.offset));
    }

    /// The ranges of the source whose committed records are exactly the `foreign` ones.
    pub(super) fn foreign_ranges(&self) -> Vec<Range<i64>> {
        let runs = self.foreign.chunk_by(|earlier, later| self.shared.range(earlier.offset..later.offset).next().is_none());
        runs.filter_map(|run| Some(run.first()?.offset..run.last()?.offset + 1)).collect()
    }

    /// Whether the source has only records of its own at `offsets`.
    pub(super) fn is_accepted(&self, offsets: &Range<i64>) -> bool {
        self.accepted.iter().any(|&[start, end]| start <= offsets.start && offsets.end <= end)
    }

    /// The source's offset for a group's position. It never passes a record that the source has received after a completed run.
    ///
    /// A pass that only compares returns at most the source's present end.
    pub(super) fn translate(&self, position: i64) -> Option<i64> {
        let mut starts = self.accepted.iter().map(|&[start, _]| start);
        let limit = starts.find(|start| self.completed_at.is_some_and(|end| *start >= end)).unwrap_or(self.source_end);
        Some(limit.min(*self.unread_from.get(&position)?))
    }

    /// How the records that a pass has read here differ from those that it has written. `source_end` was read after the pass.
    pub(super) fn shortfall(&self, source_end: i64) -> Option<String> {
        if self.acknowledged != self.missing {
            return Some(format!("{} records were read here, but the source has acknowledged {}", self.missing, self.acknowledged));
        }
        let last = self.source_end - 1;
        (source_end <= last).then(|| format!("the source has had a record at offset {last}, but now ends at {source_end}"))
    }
}

pub(super) fn length(offsets: &Range<i64>) -> u64 {
    (offsets.end - offsets.start).max(0).unsigned_abs()
}
