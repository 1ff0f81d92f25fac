//! The log start of a replica whose first records are only in the object store. It is part of the log marks, so startup needs no store.

use crate::log::Log;
use crate::log::marks::LogMarks;
use crate::types::Offset;

/// See the module documentation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TierStart {
    /// What readers see. It has no effect at or above the local start.
    visible: Option<Offset>,
    /// What the next checkpoint records.
    noted: Option<Offset>,
    /// The log is new or was elected uncleanly, and the store may hold records that it lacks. As a leader it serves nothing until
    /// it continues them.
    pub is_unchecked: bool,
    /// The marks were lost, so records below the local start may be in the store.
    pub is_doubtful: bool,
    /// The marks on disk may still have the earlier value of `is_unchecked`.
    is_check_unrecorded: bool,
    /// The log was opened without marks, or with those of a release that has no tiered storage and so drops the start in the tier.
    pub(crate) is_unmarked: bool,
}

impl TierStart {
    /// The state of a log that has just been opened.
    pub fn new(log: &Log, marks: &LogMarks) -> Self {
        let is_unmarked = LogMarks { is_start_unconfirmed: false, is_page_cache: false, ..marks.clone() } == LogMarks::default();
        let is_unchecked = marks.is_tier_unchecked || (is_unmarked && log.end() == Offset::ZERO);
        Self {
            visible: marks.tier_start,
            noted: marks.tier_start,
            is_unchecked,
            is_doubtful: false,
            is_check_unrecorded: false,
            // Every release with tiered storage writes this checksum, and no earlier one does.
            is_unmarked: marks.epochs_crc.is_none(),
        }
    }

    /// The first offset of the partition, given that of the local log.
    pub fn first_offset(&self, local_start: Offset) -> Offset {
        self.visible.map_or(local_start, |visible| visible.min(local_start))
    }

    /// The start to checkpoint.
    pub fn noted(&self) -> Option<Offset> {
        self.noted
    }

    /// Whether a noted start is not visible yet, or a restart would make the log wait for the store again.
    pub fn awaits_checkpoint(&self) -> bool {
        self.noted != self.visible || self.is_check_unrecorded
    }

    /// The log may lack committed records that the store holds. Returns whether that changes the marks.
    pub fn on_lacking(&mut self) -> bool {
        let was_checked = !std::mem::replace(&mut self.is_unchecked, true);
        self.is_check_unrecorded |= was_checked;
        was_checked
    }

    /// The log has everything that the store holds. Returns whether that changes the marks.
    pub fn on_checked(&mut self) -> bool {
        let was_unchecked = std::mem::take(&mut self.is_unchecked);
        self.is_check_unrecorded |= was_unchecked;
        was_unchecked
    }

    /// The partition is to start at `offset`. Returns whether that changes the marks.
    pub fn advance(&mut self, offset: Offset) -> bool {
        let before = self.noted;
        self.noted = before.map(|noted| noted.max(offset));
        self.noted != before
    }

    /// `noted` is durable, so readers may see it.
    pub fn on_checkpointed(&mut self, noted: Option<Offset>) {
        (self.visible, self.is_check_unrecorded) = (self.visible.max(noted), false);
    }

    /// Local records are about to be removed, while the partition keeps its start. `next_start` is a start that awaits its checkpoint.
    pub fn on_evicting(&mut self, local_start: Offset, next_start: Offset) {
        self.visible.get_or_insert(local_start);
        self.noted.get_or_insert(next_start);
    }

    /// The store holds the records from `start` to the local log.
    pub fn on_found(&mut self, start: Offset) {
        (self.visible, self.noted) = (Some(start), Some(start));
    }

    /// The local log is about to restart later, and the store holds the records from `start` up to there.
    pub fn on_restarting(&mut self, start: Offset) {
        self.noted = self.noted.max(Some(start));
    }
}
