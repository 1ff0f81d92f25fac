//! Compares the first and last offsets of each partition, and finds the offsets that both clusters have.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use milena_client::TopicPartition;
use milena_client::admin::OffsetSpec;
use milena_support::CollectByInsert;
use tokio::time::Instant;

use super::{Comparison, Depth, Side, Subject, Verdict};

/// How long an active link may take to copy what the source had when the comparison began.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(5);
pub(super) const SETTLE_POLL: Duration = Duration::from_millis(250);

pub(super) type Ranges = BTreeMap<TopicPartition, Range<i64>>;
/// An entry for each partition that was asked for.
pub(super) type Offsets = BTreeMap<TopicPartition, Result<i64, String>>;

pub(super) async fn offsets(side: &Side, partitions: &[TopicPartition], spec: OffsetSpec) -> Offsets {
    let listed = side.admin.list_offsets(partitions, spec).await;
    let offset = |partition: &TopicPartition| match listed.as_ref().map(|listed| listed.get(partition)) {
        Ok(Some(Ok(Some(found)))) => Ok(found.offset),
        Ok(Some(Err(error))) | Err(error) => Err(error.to_string()),
        Ok(Some(Ok(None)) | None) => Err("its leader reports no offset".to_owned()),
    };
    partitions.iter().map(|partition| (partition.clone(), offset(partition))).collect_by_insert()
}

async fn bounds(side: &Side, partitions: &[TopicPartition]) -> BTreeMap<TopicPartition, Result<Range<i64>, String>> {
    let starts = offsets(side, partitions, OffsetSpec::Earliest).await;
    let ends = offsets(side, partitions, OffsetSpec::Latest).await;
    let range = |start: Result<i64, String>, end: Result<i64, String>| Ok(start?..end?);
    starts.into_iter().zip(ends.into_values()).map(|((partition, start), end)| (partition, range(start, end))).collect_by_insert()
}

impl Comparison<'_> {
    pub(super) fn may_settle(&self) -> bool {
        self.depth != Depth::Sample && self.link.state == "active"
    }

    pub(super) async fn ranges(&mut self, partitions: &[TopicPartition]) -> Ranges {
        let before = bounds(self.source, partitions).await;
        let deadline = Instant::now() + SETTLE_TIME;
        let copies = loop {
            let copies = bounds(self.copy, partitions).await;
            let mut known = before.values().zip(copies.values()).filter_map(|(source, copy)| source.as_ref().ok().zip(copy.as_ref().ok()));
            let is_behind = known.any(|(source, copy)| copy.start < source.start || copy.end < source.end);
            if !is_behind || !self.may_settle() || Instant::now() >= deadline {
                break copies;
            }
            tokio::time::sleep(SETTLE_POLL).await;
        };
        let after = bounds(self.source, partitions).await;
        let ended = self.link.partitions.iter().filter(|_| self.link.is_finished());
        let copied_ends: BTreeMap<_, _> =
            ended.filter_map(|it| Some((TopicPartition::new(&it.topic, it.partition), it.copy_end?))).collect_by_insert();
        let mut common = Ranges::new();
        for partition in partitions {
            match (&before[partition], &copies[partition], &after[partition]) {
                (Ok(before), Ok(copy), Ok(after)) => {
                    // Compaction can hide that the two clusters have written different records at the same offsets.
                    // A stream application that has moved here deletes the records that it has processed.
                    let is_purged = self.link.is_finished() && partition.topic().ends_with("-repartition");
                    let first = if is_purged { copy.start.min(after.start) } else { copy.start };
                    let copied = first..copied_ends.get(partition).map_or(copy.end, |end| copy.end.min(*end));
                    self.report.add_differences(Subject::Ranges, partition, &differences(before, &copied, after, self.link.is_finished()));
                    let start = after.start.max(copy.start);
                    common.insert(partition.clone(), start..before.end.min(copy.end).max(start));
                }
                (Err(error), ..) | (_, _, Err(error)) => {
                    self.report.add(Subject::Ranges, partition, Verdict::Unchecked, format!("in the source: {error}"));
                }
                (_, Err(error), _) => self.report.add(Subject::Ranges, partition, Verdict::Unchecked, format!("here: {error}")),
            }
        }
        common
    }
}

/// `before` and `after` are the source's offsets before and after those of the copy were read.
fn differences(before: &Range<i64>, copy: &Range<i64>, after: &Range<i64>, is_finished: bool) -> Vec<String> {
    let only_source = [after.start..copy.start.min(before.end), copy.end.max(after.start)..before.end];
    let only_copy = [copy.start..before.start.min(copy.end), after.end.max(copy.start)..copy.end];
    let describe = |side: &str, range: &Range<i64>| format!("only {side} has offsets {} to {}", range.start, range.end - 1);
    let lacking = only_source.iter().filter(|range| !range.is_empty()).map(|range| describe("the source", range));
    let extra = only_copy.iter().filter(|range| !range.is_empty() && !is_finished).map(|range| describe("this cluster", range));
    let mut differences: Vec<String> = lacking.chain(extra).collect();
    if differences.is_empty() && copy.end < before.end {
        differences.push(format!("the source's next offset is {}, but here it is {}", before.end, copy.end));
    }
    differences
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_offset_that_only_one_cluster_has_is_a_difference() {
        let ranges = || (0..4).flat_map(|start| (start..4).map(move |end| start..end));
        for (source, copy) in ranges().flat_map(|source| ranges().map(move |copy| (source.clone(), copy))) {
            let lacks = source.clone().any(|offset| !copy.contains(&offset)) || copy.end < source.end;
            let has_more = copy.clone().any(|offset| !source.contains(&offset));
            assert_eq!(!differences(&source, &copy, &source, true).is_empty(), lacks, "{source:?} {copy:?}");
            assert_eq!(!differences(&source, &copy, &source, false).is_empty(), lacks || has_more, "{source:?} {copy:?}");
        }
        assert_eq!(differences(&(0..5), &(1..7), &(2..9), false), [""; 0], "a live source");
    }
}
