//! Compares the records at the offsets that both clusters have, and the outcomes of their transactions.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use milena_client::admin::OffsetSpec;
use milena_client::{Consumer, IsolationLevel, TopicPartition};
use milena_support::CollectByInsert;
use tokio::time::Instant;

use super::ranges::{Offsets, Ranges, SETTLE_POLL, SETTLE_TIME, offsets};
use super::scan::{Digests, Reduction, Scan, Scanned, size, slice_width};
use super::{Comparison, Depth, SCHEMAS, Side, Subject, Verdict};

/// The last offsets of each partition that a comparison reads unless it is full.
const SAMPLE_OFFSETS: i64 = 20;
/// A sample needs one batch of each partition, and a broker always returns at least that.
const SAMPLE_FETCH_BYTES: &str = "16384";
/// Limits the keys that are in memory at once.
const COMPACTED_AT_ONCE: usize = 16;

type Outcome = (Verdict, String);

/// The digests of both clusters. The records below `start` may have been deleted while they were read.
struct Pair {
    source: Digests,
    copy: Digests,
    start: i64,
}

type Pairs = BTreeMap<TopicPartition, Result<Pair, String>>;

impl Comparison<'_> {
    pub(super) async fn records(&mut self, ranges: &Ranges, compacted: &BTreeSet<&str>) {
        let is_full = self.depth == Depth::Full;
        let part = |range: &Range<i64>| if is_full { range.clone() } else { range.start.max(range.end - SAMPLE_OFFSETS)..range.end };
        let is_keyed = |partition: &TopicPartition| is_full && compacted.contains(partition.topic());
        let (keyed, plain): (Ranges, Ranges) = ranges.iter().map(|(it, range)| (it.clone(), part(range))).partition(|(it, _)| is_keyed(it));

        let mut transactional = Ranges::new();
        for (partition, pair) in self.read_both(&plain, IsolationLevel::ReadUncommitted, Reduction::Slices).await {
            let (range, is_compacted) = (&plain[&partition], compacted.contains(partition.topic()));
            if let Ok(pair) = &pair {
                self.report.records += pair.source.records;
                if !is_compacted && (pair.source.has_transactions || pair.copy.has_transactions) {
                    transactional.insert(partition.clone(), range.clone());
                }
            }
            self.add_outcome(Subject::Records, &partition, pair.map(|pair| compare_slices(&pair, range, is_compacted)));
        }
        let (decided, undecided) = self.decided(&transactional).await;
        for (partition, pair) in self.read_both(&decided, IsolationLevel::ReadCommitted, Reduction::Slices).await {
            let outcome = pair.map(|pair| or_undecided(compare_slices(&pair, &decided[&partition], false), undecided.get(&partition)));
            self.add_outcome(Subject::Transactions, &partition, outcome);
        }
        for chunk in Vec::from_iter(keyed).chunks(COMPACTED_AT_ONCE) {
            self.keyed_records(&chunk.iter().cloned().collect_by_insert()).await;
        }
    }

    /// Compaction also removes aborted records, so only the committed ones can be compared.
    async fn keyed_records(&mut self, ranges: &Ranges) {
        let (decided, undecided) = self.decided(ranges).await;
        let pairs = self.read_both(&decided, IsolationLevel::ReadCommitted, Reduction::Keys).await;
        // Afterwards, so that it includes every record for whose sake a cleaner has removed one of those above.
        let (theirs, ours) = tokio::join!(later_keys(self.source, &decided), later_keys(self.copy, &decided));
        for (((partition, pair), theirs), ours) in pairs.into_iter().zip(theirs.into_values()).zip(ours.into_values()) {
            self.report.records += pair.as_ref().map_or(0, |pair| pair.source.records);
            let outcome = pair.and_then(|pair| Ok(or_undecided(compare_keys(&pair, &[theirs?, ours?]), undecided.get(&partition))));
            self.add_outcome(Subject::Records, &partition, outcome);
        }
    }

    fn add_outcome(&mut self, subject: Subject, partition: &TopicPartition, outcome: Result<Outcome, String>) {
        let (verdict, detail) = outcome.unwrap_or_else(|error| (Verdict::Unchecked, error));
        self.report.add(if partition.topic() == SCHEMAS { Subject::Schemas } else { subject }, partition, verdict, detail);
    }

    /// Shortens `ranges` to the last stable offsets. Also returns why that leaves a part unknown, unless it is open in both clusters.
    async fn decided(&self, ranges: &Ranges) -> (Ranges, BTreeMap<TopicPartition, String>) {
        let (before, deadline) = (stable_ends(self.source, ranges).await, Instant::now() + SETTLE_TIME);
        let mut ours = stable_ends(self.copy, ranges).await;
        let is_behind =
            |ours: &Offsets| before.values().zip(ours.values()).any(|ends| matches!(ends, (Ok(theirs), Ok(ours)) if ours < theirs));
        while self.may_settle() && is_behind(&ours) && Instant::now() < deadline {
            tokio::time::sleep(SETTLE_POLL).await;
            ours = stable_ends(self.copy, ranges).await;
        }
        let after = stable_ends(self.source, ranges).await;
        let (mut decided, mut undecided) = (Ranges::new(), BTreeMap::new());
        for (partition, range) in ranges {
            let (end, why) = match (&before[partition], &ours[partition], &after[partition]) {
                (Err(error), ..) | (_, Err(error), _) | (.., Err(error)) => (range.start, Some(error.clone())),
                (&Ok(before), &Ok(ours), &Ok(after)) => {
                    let end = after.min(ours).min(range.end);
                    let side = if after < ours { "in the source" } else { "here" };
                    let differs = end < range.end && !(before..=after).contains(&ours);
                    (end, differs.then(|| format!("a transaction from offset {end} is open only {side}")))
                }
            };
            decided.insert(partition.clone(), range.start..end.max(range.start));
            undecided.extend(why.map(|why| (partition.clone(), why)));
        }
        (decided, undecided)
    }

    async fn read_both(&self, ranges: &Ranges, isolation: IsolationLevel, reduction: Reduction) -> Pairs {
        let read = async |side: &Side, progress: &(dyn Fn(u64) + Sync)| {
            let sampling = side.consumer.clone().set("max.partition.fetch.bytes", SAMPLE_FETCH_BYTES);
            let config = sampling.ok().filter(|_| self.depth != Depth::Full).unwrap_or_else(|| side.consumer.clone());
            let scanned = Scan { ranges, isolation, reduction, progress }.run(&config).await;
            (scanned, offsets(side, &Vec::from_iter(ranges.keys().cloned()), OffsetSpec::Earliest).await)
        };
        let total = size(ranges);
        let show = |done| (self.progress)(done, total);
        let ((theirs, their_starts), (ours, our_starts)) = tokio::join!(read(self.source, &show), read(self.copy, &|_| {}));
        let mut pairs = Pairs::new();
        for ((partition, theirs), ours) in theirs.into_iter().zip(ours.into_values()) {
            let source =
                theirs.and_then(|it| Ok((it, their_starts[&partition].clone()?))).map_err(|error| format!("in the source: {error}"));
            let copy = ours.and_then(|it| Ok((it, our_starts[&partition].clone()?))).map_err(|error| format!("here: {error}"));
            pairs.insert(
                partition,
                source.and_then(|source| copy.map(|copy| Pair { source: source.0, copy: copy.0, start: source.1.max(copy.1) })),
            );
        }
        pairs
    }
}

/// The last stable offset of each partition of `ranges`.
async fn stable_ends(side: &Side, ranges: &Ranges) -> Offsets {
    let partitions = Vec::from_iter(ranges.keys().cloned());
    if partitions.is_empty() {
        return Offsets::new();
    }
    let read =
        async { Consumer::new(side.consumer.clone().isolation_level(IsolationLevel::ReadCommitted))?.end_offsets(&partitions).await };
    let ends = read.await.map_err(|error| error.to_string());
    let end = |partition| ends.as_ref().map_err(Clone::clone)?.get(partition).copied().ok_or_else(|| "its end is unknown".to_owned());
    partitions.iter().map(|partition| (partition.clone(), end(partition))).collect_by_insert()
}

/// The keys of the committed records that follow `ranges`.
async fn later_keys(side: &Side, ranges: &Ranges) -> Scanned {
    let ends = stable_ends(side, ranges).await;
    let later = ranges.iter().map(|(it, range)| (it.clone(), range.end..ends[it].clone().unwrap_or(0).max(range.end))).collect_by_insert();
    let scan = Scan { ranges: &later, isolation: IsolationLevel::ReadCommitted, reduction: Reduction::Keys, progress: &|_| {} };
    let mut scanned = scan.run(&side.consumer).await;
    scanned.extend(ends.into_iter().filter_map(|(partition, end)| Some((partition, Err(end.err()?)))));
    scanned
}

fn or_undecided(outcome: Outcome, why: Option<&String>) -> Outcome {
    why.filter(|_| outcome.0 == Verdict::Equal).map_or(outcome, |why| (Verdict::Unchecked, why.clone()))
}

/// In the sample of a compacted partition, each slice is one offset, and either cluster may have removed it.
fn compare_slices(pair: &Pair, range: &Range<i64>, is_compacted: bool) -> Outcome {
    let (theirs, ours) = (&pair.source.slices, &pair.copy.slices);
    let differs = |first: &i64| match (theirs.get(first), ours.get(first)) {
        (Some(theirs), Some(ours)) => theirs != ours,
        _ => !is_compacted,
    };
    let width = slice_width(range);
    let differing: BTreeSet<i64> =
        theirs.keys().chain(ours.keys()).copied().filter(differs).filter(|it| it + width > pair.start).collect_by_insert();
    match differing.iter().find(|first| **first >= pair.start).zip(differing.last()) {
        Some((first, last)) => (Verdict::Different, format!("they differ within offsets {first} to {}", (last + width).min(range.end) - 1)),
        None if differing.is_empty() => (Verdict::Equal, String::new()),
        None => (Verdict::Unchecked, "retention deleted its oldest records while they were read; compare it again".to_owned()),
    }
}

/// A cluster may lack a record, or have only an earlier one of its key, if the key has a `later` record in that cluster.
fn compare_keys(pair: &Pair, [later_in_source, later_in_copy]: &[Digests; 2]) -> Outcome {
    let last = |digests: &Digests, key: &u64| digests.keys.get(key).copied().filter(|last| last.offset >= pair.start);
    let mut differing = BTreeMap::new();
    for (key, found) in pair.source.keys.iter().chain(&pair.copy.keys) {
        let (theirs, ours) = (last(&pair.source, key), last(&pair.copy, key));
        let may_be_compacted = match theirs.map(|last| last.offset).cmp(&ours.map(|last| last.offset)) {
            Ordering::Less => later_in_source.keys.contains_key(key),
            Ordering::Equal => false,
            Ordering::Greater => later_in_copy.keys.contains_key(key),
        };
        if theirs.and_then(|last| last.digest) != ours.and_then(|last| last.digest) && !may_be_compacted {
            differing.entry(*key).or_insert(found.offset);
        }
    }
    match differing.values().min() {
        Some(first) => (Verdict::Different, format!("the last records of {} keys differ, the first at offset {first}", differing.len())),
        None => (Verdict::Equal, String::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::scan::LastRecord;
    use super::*;

    #[test]
    fn a_slice_counts_unless_retention_has_reached_it() {
        let slices = |slices: &[(i64, u64)]| Digests { slices: slices.iter().copied().collect(), ..Digests::default() };
        // The slices of this range have two offsets each.
        let verdict = |copy: &[(i64, u64)], start| {
            compare_slices(&Pair { source: slices(&[(0, 7), (2, 8)]), copy: slices(copy), start }, &(0..300), false).0
        };
        assert_eq!(verdict(&[(0, 7), (2, 8)], 0), Verdict::Equal);
        assert_eq!(verdict(&[(0, 7), (2, 9)], 0), Verdict::Different);
        assert_eq!(verdict(&[(0, 7), (2, 8), (4, 1)], 0), Verdict::Different);
        assert_eq!(verdict(&[(2, 8)], 0), Verdict::Different);
        assert_eq!(verdict(&[(2, 8)], 1), Verdict::Unchecked);
        assert_eq!(verdict(&[(2, 8)], 2), Verdict::Equal);
    }

    #[test]
    fn a_key_is_compared_by_its_last_record_unless_a_later_one_follows() {
        let keys = |last: Option<Option<u64>>| Digests {
            keys: last.map(|digest| (1, LastRecord { offset: 5, digest })).into_iter().collect(),
            ..Digests::default()
        };
        let (absent, tombstone, value, other) = (None, Some(None), Some(Some(7)), Some(Some(8)));
        let cases = [
            (value, value, absent, Verdict::Equal),
            (absent, tombstone, absent, Verdict::Equal),
            (absent, value, value, Verdict::Equal),
            (absent, value, absent, Verdict::Different),
            (value, tombstone, absent, Verdict::Different),
            (value, other, absent, Verdict::Different),
            (value, other, value, Verdict::Different),
            (value, absent, value, Verdict::Different),
        ];
        for (source, copy, later, expected) in cases {
            let pair = Pair { source: keys(source), copy: keys(copy), start: 0 };
            assert_eq!(compare_keys(&pair, &[keys(later), keys(absent)]).0, expected, "{source:?} {copy:?} {later:?}");
        }
    }
}
