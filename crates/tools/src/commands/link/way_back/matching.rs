//! Finds the copies that an earlier run has appended. Records are compared by their contents, because their offsets differ.
//!
//! A run appends in order and sends nothing after a refused record, so its copies are those of the first records of this cluster's tail.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use milena_client::{ConsumerRecord, TimestampType};

/// What is kept of a record for a comparison.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) offset: i64,
    pub(super) digest: u64,
    pub(super) key_digest: u64,
    /// The key, if the record is a tombstone.
    pub(super) deletes: Option<Vec<u8>>,
}

/// The part of the source's partition that follows its end before an earlier run.
pub(super) struct Appended<'a> {
    pub(super) start: i64,
    pub(super) log_start: i64,
    pub(super) records: &'a [Entry],
    pub(super) is_compacted: bool,
}

impl Entry {
    /// The digest omits a timestamp that each cluster sets itself.
    pub(super) fn of(record: &ConsumerRecord) -> Self {
        let mut hasher = DefaultHasher::new();
        record.key().hash(&mut hasher);
        let key_digest = hasher.finish();
        let timestamp = (record.timestamp_type() != TimestampType::LogAppendTime).then(|| record.timestamp());
        (timestamp, record.value()).hash(&mut hasher);
        record.headers().for_each(|header| header.hash(&mut hasher));
        let deletes = record.key().filter(|_| record.value().is_none()).map(<[u8]>::to_vec);
        Self { offset: record.offset(), digest: hasher.finish(), key_digest, deletes }
    }
}

impl Appended<'_> {
    /// The source's offset for each of the first records of `own` that have been appended, or `None` if the source has removed the copy.
    pub(super) fn copies_of(&self, own: &[Entry]) -> Vec<Option<i64>> {
        let own_digests: HashSet<u64> = own.iter().map(|entry| entry.digest).collect();
        let last_here: HashMap<u64, i64> = own.iter().map(|entry| (entry.key_digest, entry.offset)).collect();
        let last_there: HashMap<u64, u64> = self.records.iter().map(|entry| (entry.key_digest, entry.digest)).collect();
        let mut candidates = self.records.iter().filter(|entry| own_digests.contains(&entry.digest)).peekable();
        let mut copies = vec![None; self.expired(own)];
        for original in &own[copies.len()..] {
            let is_equal = |entry: &&Entry| entry.digest == original.digest;
            if self.is_compacted && last_here[&original.key_digest] > original.offset {
                // The source may have compacted it, and gets the later record of its key in any case.
                copies.push(candidates.next_if(is_equal).map(|copy| copy.offset));
                continue;
            }
            let is_overwritten = self.is_compacted && last_there.get(&original.key_digest) != Some(&original.digest);
            match candidates.find(is_equal) {
                Some(copy) if !is_overwritten => copies.push(Some(copy.offset)),
                _ => break,
            }
        }
        // Only a later copy proves that a removed one has existed.
        copies.truncate(copies.iter().rposition(Option::is_some).map_or(0, |last| last + 1));
        copies
    }

    /// How many copies lie below the log start. The first record that is left must be exactly where its predecessors have put it.
    fn expired(&self, own: &[Entry]) -> usize {
        let count_below = |offset: i64| usize::try_from(offset - self.start).unwrap_or(0);
        let is_in_place = |first: &Entry| own.get(count_below(first.offset)).is_some_and(|original| original.digest == first.digest);
        self.records.first().filter(|first| is_in_place(first)).map_or(0, |first| count_below(self.log_start.min(first.offset)))
    }
}

/// Pairs the offsets of records that are known to have been appended with those of their copies among `theirs`.
///
/// It begins at the end, because retention and compaction remove the earlier of two equal records. If compaction has kept only an equal
/// record that does not count as a copy, that one takes its place.
pub(super) fn pair(own: &[Entry], theirs: &[Entry], is_copy: impl Fn(i64) -> bool) -> Vec<(i64, i64)> {
    let mut by_digest: HashMap<u64, Vec<i64>> = HashMap::new();
    let (copies, others): (Vec<&Entry>, Vec<&Entry>) = theirs.iter().partition(|entry| is_copy(entry.offset));
    others.iter().chain(&copies).for_each(|entry| by_digest.entry(entry.digest).or_default().push(entry.offset));
    own.iter().rev().filter_map(|original| Some((original.offset, by_digest.get_mut(&original.digest)?.pop()?))).collect()
}
