//! A group's lag in every partition of its topics, whether or not it has committed an offset there.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use milena_client::TopicPartition;
use milena_client::admin::{Admin, OffsetSpec};
use milena_support::CollectByInsert;

use super::{Backlog, Place, Progress, backlogs};
use crate::partitions::Offsets;

/// The lag of one group.
#[derive(Debug, Clone, Default)]
pub struct GroupLag {
    pub partitions: BTreeMap<TopicPartition, PartitionLag>,
    /// The topics that could not be described, for example because the user lacks the permission.
    pub unknown_topics: BTreeSet<String>,
}

/// A group's lag in one partition.
#[derive(Debug, Clone, Default)]
pub struct PartitionLag {
    pub committed: Option<i64>,
    /// `None` if the partition has no leader, or its leader reported no offsets.
    pub log: Option<Range<i64>>,
    /// `None` if it is unknown, or was not measured.
    pub backlog: Option<Backlog>,
}

/// The sums over some partitions. The figures cover only the partitions in which they are known.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Total {
    pub records: i64,
    pub missed: i64,
    /// The age of the oldest waiting record.
    pub seconds: f64,
    pub uncommitted_partitions: usize,
    /// The partitions that `records` and `missed` omit.
    pub unknown_partitions: usize,
    /// The partitions that `seconds` omits.
    pub untimed_partitions: usize,
}

impl GroupLag {
    /// Looks up the logs of all partitions of `topics`, and of the topics in `committed`. A deleted topic has no lag.
    pub async fn measure(admin: &Admin, committed: &Offsets, mut topics: BTreeSet<String>) -> milena_client::Result<Self> {
        topics.extend(committed.keys().map(|partition| partition.topic().to_owned()));
        let mut lag = Self::default();
        let mut led = Vec::new();
        for (name, described) in admin.describe_topics(&Vec::from_iter(topics)).await? {
            let partitions = match described {
                Ok(topic) => topic.partitions,
                Err(error) if error.code() == Some(milena_client::ErrorCode::UnknownTopicOrPartition) => continue,
                Err(_) => {
                    lag.unknown_topics.insert(name);
                    continue;
                }
            };
            for state in partitions {
                let partition = TopicPartition::new(name.as_str(), state.index);
                // A request about a partition without a leader would wait for one until its timeout.
                led.extend(state.leader.map(|_| partition.clone()));
                let committed = committed.get(&partition).copied();
                lag.partitions.insert(partition, PartitionLag { committed, ..PartitionLag::default() });
            }
        }
        let starts = admin.list_offsets(&led, OffsetSpec::Earliest).await?;
        let ends = admin.list_offsets(&led, OffsetSpec::Latest).await?;
        for (partition, own) in &mut lag.partitions {
            if let (Some(Ok(Some(start))), Some(Ok(Some(end)))) = (starts.get(partition), ends.get(partition)) {
                own.log = Some(start.offset..end.offset);
            }
        }
        Ok(lag)
    }

    /// Finds the oldest waiting record of each partition. It needs Read on the topics; what it has not found after `limit` stays unknown.
    pub async fn add_backlogs(&mut self, admin: &Admin, limit: Duration) {
        let found = backlogs(admin, &Vec::from_iter(self.places_behind()), limit).await;
        self.set_backlogs(&found);
    }

    pub(super) fn places_behind(&self) -> impl Iterator<Item = Place> {
        let behind = self.partitions.iter().filter(|(_, own)| own.records().is_some_and(|records| records > 0));
        behind.filter_map(|(partition, own)| own.place(partition))
    }

    pub(super) fn set_backlogs(&mut self, found: &BTreeMap<Place, Backlog>) {
        for (partition, own) in &mut self.partitions {
            own.backlog = own.place(partition).and_then(|place| found.get(&place).copied());
        }
    }

    /// The part that concerns `topics`.
    pub fn of_topics(&self, topics: &BTreeSet<String>) -> Self {
        let of_topic = |topic: &String| self.partitions.range(TopicPartition::new(topic, 0)..=TopicPartition::new(topic, i32::MAX));
        let partitions = topics.iter().flat_map(of_topic).map(|(partition, own)| (partition.clone(), own.clone()));
        Self { partitions: partitions.collect_by_insert(), unknown_topics: &self.unknown_topics & topics }
    }

    /// The sums over all partitions. A topic that could not be described counts as one unknown partition.
    pub fn total(&self, now_ms: i64) -> Total {
        let mut total = Total::of(self.partitions.values(), now_ms);
        total.unknown_partitions += self.unknown_topics.len();
        total.untimed_partitions += self.unknown_topics.len();
        total
    }

    /// The sums for each topic.
    pub fn by_topic(&self, now_ms: i64) -> BTreeMap<&str, Total> {
        let partitions = Vec::from_iter(&self.partitions);
        let topics = partitions.chunk_by(|a, b| a.0.topic() == b.0.topic());
        topics.map(|run| (run[0].0.topic(), Total::of(run.iter().map(|(_, own)| *own), now_ms))).collect_by_insert()
    }
}

impl PartitionLag {
    fn place(&self, partition: &TopicPartition) -> Option<Place> {
        Some((partition.clone(), self.progress()?.position()))
    }

    pub fn progress(&self) -> Option<Progress> {
        Some(Progress { committed: self.committed, log: self.log.clone()? })
    }

    pub fn records(&self) -> Option<i64> {
        self.progress().filter(|progress| !progress.is_ahead()).map(|progress| progress.waiting(self.backlog))
    }

    pub fn seconds(&self, now_ms: i64) -> Option<f64> {
        if self.records()? == 0 { Some(0.0) } else { self.backlog?.seconds(now_ms) }
    }
}

impl Total {
    fn of<'a>(partitions: impl Iterator<Item = &'a PartitionLag>, now_ms: i64) -> Self {
        let mut total = Self::default();
        for own in partitions {
            total.uncommitted_partitions += usize::from(own.committed.is_none());
            match own.progress().filter(|progress| !progress.is_ahead()) {
                Some(progress) => {
                    total.records = total.records.saturating_add(progress.waiting(own.backlog));
                    total.missed = total.missed.saturating_add(progress.missed());
                }
                None => total.unknown_partitions += 1,
            }
            match own.seconds(now_ms) {
                Some(seconds) => total.seconds = total.seconds.max(seconds),
                None => total.untimed_partitions += 1,
            }
        }
        total
    }

    /// `None` unless every partition is known.
    pub fn exact_records(&self) -> Option<i64> {
        (self.unknown_partitions == 0).then_some(self.records)
    }

    /// `None` unless every partition is known.
    pub fn exact_seconds(&self) -> Option<f64> {
        (self.untimed_partitions == 0).then_some(self.seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_offset_after_the_commit_is_waiting_or_missed() {
        for (committed, waiting, missed) in [(None, 20, 0), (Some(-1), 20, 0), (Some(4), 20, 6), (Some(25), 5, 0), (Some(i64::MAX), 0, 0)] {
            let progress = Progress { committed, log: 10..30 };
            assert_eq!((progress.waiting(None), progress.missed()), (waiting, missed), "{committed:?}");
            assert_eq!(progress.waiting(Some(Backlog::Empty)), 0);
        }
    }

    #[test]
    fn a_commit_beyond_the_end_is_an_unknown_lag() {
        for (committed, lag) in [(20, Some(0)), (21, None)] {
            let partition = PartitionLag { committed: Some(committed), log: Some(0..20), backlog: Some(Backlog::Empty) };
            let total = Total::of([&partition].into_iter(), 0);
            assert_eq!((partition.records(), total.exact_records(), total.exact_seconds().is_some()), (lag, lag, lag.is_some()));
        }
    }

    #[test]
    fn a_total_counts_what_it_omits() {
        let dated = PartitionLag { committed: None, log: Some(0..5), backlog: Some(Backlog::Since(1000)) };
        let undated = PartitionLag { committed: Some(1), log: Some(2..4), backlog: None };
        let total = Total::of([&dated, &undated, &PartitionLag::default()].into_iter(), 3000);
        let expected =
            Total { records: 7, missed: 1, seconds: 2.0, uncommitted_partitions: 2, unknown_partitions: 1, untimed_partitions: 2 };
        assert_eq!(total, expected);
        assert_eq!((total.exact_records(), total.exact_seconds()), (None, None));
    }
}
