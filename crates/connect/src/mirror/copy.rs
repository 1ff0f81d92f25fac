//! How far one source partition has been copied, and which of its records get an offset sync. No I/O.
//!
//! After a crash, records that the copy already has are copied again. A sync in the middle of such a *repeat* would move groups past
//! the first copies of later records, which they would skip if the source were lost before the repeat ends (M2). So the syncs of a
//! repeat are withheld until it has covered everything that was copied before.

use std::sync::Arc;

use milena_client::Uuid;
use serde_json::{Value as Json, json};

use super::formats::{OffsetPair, TopicIds};
use super::syncs::SyncSchedule;

/// Beyond this, every second withheld sync is dropped.
const MAX_WITHHELD: usize = 256;

pub(super) struct PartitionCopy {
    pub(super) remote: Arc<str>,
    pub(super) ids: TopicIds,
    /// The source offset of the last record that was passed to the worker.
    pub(super) sent: i64,
    /// The source offset of the last record that was stored or dropped.
    done: i64,
    /// The offset of the last stored record in the copy.
    target_offset: Option<i64>,
    /// The most records that may still be repeats.
    repeating: i64,
    /// The last record that was sent when the repeat had reached the end of the source.
    repeat_end: Option<i64>,
    schedule: SyncSchedule,
    /// Not yet written.
    syncs: Vec<OffsetPair>,
}

/// What a task knows of a partition when it starts.
pub(super) struct Start<'a> {
    pub(super) stored: Option<&'a Json>,
    pub(super) ids: TopicIds,
    /// The copy's end offset, or `i64::MAX` if it is unknown.
    pub(super) copy_end: i64,
    pub(super) exactly_once: bool,
    /// Transforms may send the records to another topic than the copy.
    pub(super) may_route: bool,
}

/// Why a partition is copied from its start although it has a stored offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Recreated {
    Source,
    Copy,
}

impl Start<'_> {
    pub(super) fn recreated(&self) -> Option<Recreated> {
        let differs = |name, current: Option<Uuid>| self.id(name).zip(current).is_some_and(|(stored, current)| stored != current);
        if differs("target_topic_id", self.ids.target) && !self.may_route {
            return Some(Recreated::Copy);
        }
        differs("topic_id", self.ids.source).then_some(Recreated::Source)
    }

    /// Whether a first run would append records that the copy has. Only a cluster link gives two topics the same ID.
    pub(super) fn has_history(&self) -> bool {
        let is_linked = self.ids.source.is_some() && self.ids.source == self.ids.target;
        is_linked && self.is_first_append()
    }

    /// Whether this is a first run, and the copy has records already.
    pub(super) fn is_first_append(&self) -> bool {
        self.stored.is_none() && !self.may_route && (1..i64::MAX).contains(&self.copy_end)
    }

    fn id(&self, name: &str) -> Option<Uuid> {
        self.stored?[name].as_str()?.parse().ok().filter(|id: &Uuid| !id.is_zero())
    }
}

impl PartitionCopy {
    pub(super) fn new(remote: Arc<str>, start: &Start<'_>) -> Self {
        let stored = start.stored.filter(|_| start.recreated() != Some(Recreated::Copy)).unwrap_or(&Json::Null);
        let target_offset = stored["target_offset"].as_i64().filter(|offset| *offset >= 0);
        let unrecorded = match target_offset {
            Some(offset) => start.copy_end - 1 - offset,
            None if start.exactly_once && stored["topic_id"].is_string() => 0,
            None => start.copy_end,
        };
        Self {
            remote,
            ids: TopicIds { source: start.ids.source.or(start.id("topic_id")), ..start.ids },
            sent: -1,
            done: -1,
            target_offset,
            repeating: unrecorded.max(stored["repeating"].as_i64().unwrap_or(0)).max(0),
            repeat_end: None,
            schedule: SyncSchedule::default(),
            syncs: Vec::new(),
        }
    }

    /// The source offset to store once the records up to `last` are done. A transaction stores it before their place in the copy is known.
    pub(super) fn offset(&self, last: i64, exactly_once: bool) -> Json {
        let text = |id: Option<Uuid>| id.map(|id| id.to_string());
        let mut offset = json!({ "offset": last, "topic_id": text(self.ids.source), "target_topic_id": text(self.ids.target) });
        if let Some(target_offset) = self.target_offset.filter(|_| !exactly_once) {
            offset["target_offset"] = target_offset.into();
        }
        if self.is_repeating() {
            offset["repeating"] = self.repeating.into();
        }
        offset
    }

    /// `downstream` is `None` if the record was dropped. `max_lag` is `offset.lag.max`.
    pub(super) fn on_done(&mut self, upstream: i64, downstream: Option<i64>, max_lag: i64) {
        self.done = upstream;
        if let Some(copied) = downstream.map(|downstream| OffsetPair { upstream, downstream }) {
            (self.target_offset, self.repeating) = (downstream, (self.repeating - 1).max(0));
            if self.schedule.on_copied(copied, max_lag) {
                self.add_sync(copied);
            }
        }
        self.end_repeat();
    }

    /// The records after the last finished one are sent again. The copy may have up to `in_doubt` of them.
    pub(super) fn on_rewind(&mut self, in_doubt: i64) {
        (self.sent, self.repeat_end, self.repeating) = (self.done, None, self.repeating.max(in_doubt));
    }

    /// Everything that the source has was passed to the worker.
    pub(super) fn on_source_end(&mut self) {
        self.repeat_end.get_or_insert(self.sent);
        self.end_repeat();
    }

    pub(super) fn on_source_recreated(&mut self, id: Uuid) {
        (self.ids.source, self.sent, self.done, self.repeating, self.repeat_end) = (Some(id), -1, -1, 0, None);
        (self.schedule, self.syncs) = Default::default();
    }

    pub(super) fn is_repeating(&self) -> bool {
        self.repeating > 0
    }

    /// Gives the last copied record a sync, so that a group that has caught up is translated exactly.
    pub(super) fn sync_latest(&mut self) {
        if let Some(latest) = self.schedule.take_latest() {
            self.add_sync(latest);
        }
    }

    /// The syncs that may be written now.
    pub(super) fn take_syncs(&mut self) -> Vec<OffsetPair> {
        if self.is_repeating() { Vec::new() } else { std::mem::take(&mut self.syncs) }
    }

    fn add_sync(&mut self, sync: OffsetPair) {
        if self.is_repeating() && self.syncs.len() >= MAX_WITHHELD {
            self.syncs = self.syncs.iter().copied().step_by(2).collect();
        }
        self.syncs.push(sync);
    }

    fn end_repeat(&mut self) {
        if self.repeat_end.is_some_and(|end| end <= self.done) {
            self.repeating = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::syncs::SyncStore;
    use super::*;
    use crate::TopicPartition;

    const IDS: TopicIds = TopicIds { source: Some(Uuid([1; 16])), target: Some(Uuid([2; 16])) };

    fn start(stored: Option<&Json>, copy_end: usize) -> Start<'_> {
        Start { stored, ids: IDS, copy_end: copy_end as i64, exactly_once: false, may_route: false }
    }

    /// The source may be lost at any moment, so a group must then find every record after its offset that the copy has.
    #[test]
    fn no_group_skips_a_copied_record_at_any_moment_of_repeated_crashes() {
        let (partition, mut random) = (TopicPartition::new("t", 0), fastrand::Rng::with_seed(3));
        for _ in 0..30 {
            let source: Vec<i64> = (0..300).filter(|_| random.u8(..4) > 0).collect();
            let (mut target, mut store, mut stored) = (Vec::<i64>::new(), SyncStore::default(), None::<Json>);
            'run: loop {
                let mut copy = PartitionCopy::new("t".into(), &start(stored.as_ref(), target.len()));
                let resume = stored.as_ref().map_or(0, |offset| offset["offset"].as_i64().unwrap() + 1);
                for upstream in source.iter().copied().filter(|upstream| *upstream >= resume) {
                    target.push(upstream);
                    if random.u8(..50) == 0 {
                        continue 'run;
                    }
                    copy.sent = upstream;
                    copy.on_done(upstream, Some(target.len() as i64 - 1), 10);
                    copy.take_syncs().into_iter().for_each(|sync| store.add(partition.clone(), sync, IDS));
                    if random.u8(..40) == 0 {
                        stored = Some(copy.offset(upstream, false));
                    }
                    let (group, copied) = (random.i64(0..300), target.iter().max().copied().unwrap());
                    let read = &target[store.translate(&partition, group).unwrap_or(0) as usize..];
                    assert!(source.iter().filter(|offset| (group..=copied).contains(*offset)).all(|offset| read.contains(offset)));
                }
                copy.on_source_end();
                copy.sync_latest();
                copy.take_syncs().into_iter().for_each(|sync| store.add(partition.clone(), sync, IDS));
                assert!(copy.sent < 0 || store.translate(&partition, 300) == Some(target.len() as i64));
                break;
            }
        }
    }

    #[test]
    fn an_offset_of_an_earlier_release_resumes_and_its_repeat_ends_at_the_end_of_the_source() {
        let stored = json!({ "offset": 499, "topic_id": Uuid([1; 16]).to_string() });
        let start = start(Some(&stored), 500);
        let mut copy = PartitionCopy::new("t".into(), &start);
        assert!(start.recreated().is_none() && copy.is_repeating());
        copy.on_source_end();
        assert!(!copy.is_repeating());
    }
}
