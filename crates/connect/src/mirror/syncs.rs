//! Offset syncs: when they are written, and how they translate offsets.

use std::collections::BTreeMap;

use super::formats::{OffsetPair, read_offset_sync};
use crate::storage::Replay;
use crate::{Result, TopicPartition};

/// When a partition has this many syncs, every second one of the older half is dropped. The distance between syncs thus grows with
/// their age, and a lagging group repeats a small fraction of its lag.
const MAX_SYNCS: usize = 256;

/// Chooses the copied records of one partition that get a sync.
#[derive(Debug, Default)]
pub(super) struct SyncSchedule {
    written: Option<OffsetPair>,
    latest: Option<OffsetPair>,
}

/// The syncs of each source partition, in the order of both offsets.
#[derive(Debug, Default)]
pub(super) struct SyncStore(BTreeMap<TopicPartition, Vec<OffsetPair>>);

impl SyncSchedule {
    /// Returns whether to write a sync for this record. `max_lag` is `offset.lag.max`.
    pub(super) fn on_copied(&mut self, copied: OffsetPair, max_lag: i64) -> bool {
        let due = self.written.is_none_or(|written| !(1..max_lag).contains(&(copied.downstream - written.downstream)));
        self.latest = Some(copied);
        if due {
            self.written = self.latest;
        }
        due
    }

    /// The last copied record, unless it has a sync. With it, a group that has caught up is translated exactly.
    pub(super) fn take_latest(&mut self) -> Option<OffsetPair> {
        self.latest.filter(|_| std::mem::replace(&mut self.written, self.latest) != self.latest)
    }
}

impl SyncStore {
    /// The target offset at which a group that is at `upstream` misses nothing. `None` if all syncs are for later records.
    pub(super) fn translate(&self, partition: &TopicPartition, upstream: i64) -> Option<i64> {
        let syncs = self.0.get(partition)?;
        let sync = syncs[..syncs.partition_point(|sync| sync.upstream <= upstream)].last()?;
        // The distance to the sync does not carry over: compaction, filters and transaction markers leave gaps on either side.
        Some(sync.downstream + i64::from(upstream > sync.upstream))
    }

    pub(super) fn last(&self, partition: &TopicPartition) -> Option<OffsetPair> {
        self.0.get(partition)?.last().copied()
    }

    fn add(&mut self, partition: TopicPartition, sync: OffsetPair) {
        let syncs = self.0.entry(partition).or_default();
        // Copying has gone back, after a restart or because a topic was recreated.
        while syncs.pop_if(|last| last.upstream >= sync.upstream || last.downstream >= sync.downstream).is_some() {}
        if syncs.len() == MAX_SYNCS {
            let mut indexes = 0..;
            syncs.retain(|_| indexes.next().is_some_and(|index| index % 2 == 0 || index >= MAX_SYNCS / 2));
        }
        syncs.push(sync);
    }
}

impl Replay for SyncStore {
    fn replay(&mut self, _: i64, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        read_offset_sync(key, value.unwrap_or_default()).map(|(partition, sync)| self.add(partition, sync))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn translation_skips_no_record_through_gaps_restarts_and_thinning() {
        let (partition, mut random) = (TopicPartition::new("t", 0), fastrand::Rng::with_seed(5));
        let source: Vec<i64> = (0..30_000).filter(|_| random.u8(..10) > 0).collect();
        let (mut store, mut schedule, mut target, mut next) = (SyncStore::default(), SyncSchedule::default(), Vec::new(), 0);
        while let Some(&upstream) = source.get(next) {
            let copied = OffsetPair { upstream, downstream: target.len() as i64 };
            target.push(upstream);
            if schedule.on_copied(copied, 10) {
                store.add(partition.clone(), copied);
            }
            next += 1;
            if random.u16(..3000) == 0 {
                (schedule, next) = (SyncSchedule::default(), next.saturating_sub(random.usize(..200)));
            }
        }
        schedule.take_latest().into_iter().for_each(|sync| store.add(partition.clone(), sync));
        assert_eq!(schedule.take_latest(), None);
        assert!(store.0[&partition].len() <= MAX_SYNCS);
        assert_eq!(store.translate(&partition, 30_000), Some(target.len() as i64));
        let last_copy: BTreeMap<i64, i64> = target.iter().copied().zip(0..).collect();
        for committed in (source[0]..30_000).step_by(37) {
            let resumed = store.translate(&partition, committed).unwrap();
            assert!(last_copy.range(committed..).take(300).all(|(_, downstream)| *downstream >= resumed), "{committed}");
        }
    }
}
