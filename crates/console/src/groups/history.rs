//! The lag over time of the groups that a user has opened.

use std::collections::{BTreeMap, VecDeque};

use milena_client::TopicPartition;
use serde::Serialize;

use super::Group;
use crate::monitor::{IDLE_TIMEOUT, push_point};

/// Opening a further group drops the history of the one that was opened least recently.
const MAX_GROUPS: usize = 8;
const MIN_SPACING_MS: i64 = 2500;

#[derive(Default)]
pub(crate) struct LagHistories(BTreeMap<String, History>);

#[derive(Default)]
struct History {
    viewed_ms: i64,
    points: VecDeque<LagPoint>,
    /// For each partition with waiting records: the committed offset, and when it was first seen.
    waiting: BTreeMap<TopicPartition, (Option<i64>, i64)>,
}

#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct LagPoint {
    time: i64,
    records: Option<i64>,
    seconds: Option<f64>,
}

impl LagHistories {
    pub(crate) fn watch(&mut self, now_ms: i64, group: &str) {
        self.expire(now_ms);
        if self.0.len() == MAX_GROUPS && !self.0.contains_key(group) {
            let oldest = self.0.iter().min_by_key(|(_, history)| history.viewed_ms).map(|(id, _)| id.clone());
            self.0.retain(|id, _| Some(id) != oldest.as_ref());
        }
        self.0.entry(group.to_owned()).or_default().viewed_ms = now_ms;
    }

    pub(crate) fn forget(&mut self, group: &str) {
        self.0.remove(group);
    }

    pub(crate) fn points(&self, group: &str) -> Vec<LagPoint> {
        self.0.get(group).map(|history| history.points.iter().copied().collect()).unwrap_or_default()
    }

    /// The watched groups that need a new point.
    pub(super) fn due(&mut self, now_ms: i64) -> Vec<String> {
        self.expire(now_ms);
        self.0.iter().filter(|(_, history)| history.is_due(now_ms)).map(|(id, _)| id.clone()).collect()
    }

    /// Adds a point if the group is watched, and sets how long each of its partitions has been stuck.
    pub(crate) fn record(&mut self, now_ms: i64, group: &mut Group) {
        let Some(history) = self.0.get_mut(&group.id) else { return };
        // A recent point is updated instead, so that the chart ends with the value that the table shows.
        let recent = if history.is_due(now_ms) { None } else { history.points.pop_back() };
        let time = recent.map_or(now_ms, |recent| recent.time);
        push_point(&mut history.points, LagPoint { time, records: group.lag(), seconds: group.lag_seconds() });
        let earlier = std::mem::take(&mut history.waiting);
        for (partition, position) in group.partitions.iter_mut().filter(|(_, position)| position.is_behind()) {
            let since = earlier.get(partition).filter(|(offset, _)| *offset == position.committed).map_or(now_ms, |(_, since)| *since);
            position.stuck_ms = now_ms - since;
            history.waiting.insert(partition.clone(), (position.committed, since));
        }
    }

    fn expire(&mut self, now_ms: i64) {
        self.0.retain(|_, history| u128::from(now_ms.abs_diff(history.viewed_ms)) < IDLE_TIMEOUT.as_millis());
    }
}

impl History {
    fn is_due(&self, now_ms: i64) -> bool {
        self.points.back().is_none_or(|last| now_ms - last.time >= MIN_SPACING_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Position;
    use super::*;
    use crate::monitor::MAX_POINTS;

    fn stuck_ms(histories: &mut LagHistories, now_ms: i64, committed: i64, lag: i64) -> i64 {
        let position = Position { committed: Some(committed), lag: Some(lag), ..Position::default() };
        let mut group = Group { id: "g".to_owned(), partitions: [(TopicPartition::new("t", 0), position)].into(), ..Group::default() };
        histories.watch(now_ms, "g");
        histories.record(now_ms, &mut group);
        group.partitions.values().next().unwrap().stuck_ms
    }

    #[test]
    fn a_partition_is_stuck_only_while_records_wait_at_the_same_offset() {
        let mut histories = LagHistories::default();
        for (now_ms, committed, lag, expected) in [(0, 5, 0, 0), (100, 5, 1, 0), (300, 5, 9, 200), (400, 6, 8, 0), (450, 6, 8, 50)] {
            assert_eq!(stuck_ms(&mut histories, now_ms, committed, lag), expected, "at {now_ms}");
        }
    }

    #[test]
    fn points_and_groups_are_bounded() {
        let mut histories = LagHistories::default();
        let end = (0..1000).map(|step| step * MIN_SPACING_MS).inspect(|now_ms| _ = stuck_ms(&mut histories, *now_ms, 0, 0)).max().unwrap();
        assert_eq!(histories.points("g").len(), MAX_POINTS);
        (0..MAX_GROUPS).for_each(|index| histories.watch(end + 1, &index.to_string()));
        assert!(histories.points("g").is_empty());
        assert_eq!(histories.due(end + 1).len(), MAX_GROUPS);
        assert!(histories.due(end * 2).is_empty());
    }
}
