//! Copies a group's offsets only once the transactions that may have committed them are copied too.
//!
//! An exactly-once application commits its offsets with its results, but a link copies the two separately. After a failover, an offset
//! that had overtaken its results would make the application skip their inputs. The source does not say which groups commit in
//! transactions, so while the link copies any transactional records, the offsets of all groups wait for those partitions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use milena_engine::types::Monotonic;
use milena_support::CollectByInsert;

use super::nodes::GroupCopy;
use super::survey::Survey;

/// Beyond this many readings of one group, the newest one is replaced.
const READINGS_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct HeldBack {
    /// The copies that have transactional producers.
    transactional: BTreeSet<(String, i32)>,
    /// For each group, what may be copied, and then the later readings that wait, each with its time.
    readings: BTreeMap<String, VecDeque<(Monotonic, GroupCopy)>>,
}

impl HeldBack {
    /// The time up to which every transaction of the source is copied. `None` if nothing has to wait.
    ///
    /// If `is_final`, the source is quiet, so a copy without lag lacks nothing.
    pub(crate) fn complete_at(&mut self, survey: &Survey, is_final: bool) -> Option<Monotonic> {
        for (key, compared) in &survey.partitions {
            match compared.copy.as_ref().and_then(|copy| copy.transactional_producers.as_deref()) {
                Some([]) => drop(self.transactional.remove(key)),
                Some(_) => drop(self.transactional.insert(key.clone())),
                None => {}
            }
        }
        self.transactional.retain(|key| survey.partitions.contains_key(key));
        // A stopped copy would hold back every group until an operator acts, and a failover reports it.
        let copies = self.transactional.iter().filter_map(|key| survey.partitions.get(key)).filter(|copy| !copy.is_stopped());
        copies.filter(|copy| !(is_final && copy.has_no_lag())).map(|copy| copy.complete_at().unwrap_or_default()).min()
    }

    /// Takes the offsets that were read before `now`, and returns those to copy. A group's first reading never waits, because a group
    /// without offsets would skip more.
    pub(crate) fn admit(&mut self, now: Monotonic, read: GroupCopy, complete_at: Option<Monotonic>) -> GroupCopy {
        let readings = self.readings.entry(read.group.clone()).or_default();
        if readings.back().is_none_or(|(_, latest)| *latest != read) {
            readings.truncate(READINGS_MAX - 1);
            readings.push_back((now, read));
        }
        while readings.get(1).is_some_and(|(at, _)| complete_at.is_none_or(|complete_at| *at <= complete_at)) {
            readings.pop_front();
        }
        let mut admitted = readings[0].1.clone();
        // The same holds for a partition in which the group has committed for the first time.
        let place = |offset: &super::nodes::OffsetCopy| (offset.topic_id, offset.partition);
        for (_, later) in readings.iter().skip(1) {
            let known: BTreeSet<_> = admitted.offsets.iter().map(place).collect_by_insert();
            admitted.offsets.extend(later.offsets.iter().filter(|offset| !known.contains(&place(offset))).cloned());
        }
        admitted.offsets.sort_by_key(place);
        admitted
    }

    /// Forgets the groups that the source no longer has.
    pub(crate) fn retain(&mut self, listed: &BTreeSet<String>) {
        self.readings.retain(|group, _| listed.contains(group));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::nodes::OffsetCopy;
    use super::*;

    fn admitted(held: &mut HeldBack, (second, offset): (u64, i64), complete_at: Option<u64>) -> i64 {
        let at = |second| Monotonic(Duration::from_secs(second));
        let read = GroupCopy { group: "g".to_owned(), is_share: false, offsets: vec![OffsetCopy { offset, ..OffsetCopy::default() }] };
        held.admit(at(second), read, complete_at.map(at)).offsets[0].offset
    }

    #[test]
    fn an_offset_waits_until_the_transactions_of_its_time_are_copied() {
        let mut held = HeldBack::default();
        assert_eq!(admitted(&mut held, (1, 10), Some(0)), 10);
        assert_eq!(admitted(&mut held, (2, 20), Some(1)), 10);
        assert_eq!(admitted(&mut held, (3, 30), Some(2)), 20);
        (4..100).for_each(|second| assert_eq!(admitted(&mut held, (second, 10 * second.cast_signed()), Some(2)), 20));
        assert!(held.readings["g"].len() <= READINGS_MAX);
        assert_eq!(admitted(&mut held, (100, 990), Some(99)), 990);
        assert_eq!(admitted(&mut held, (101, 1000), None), 1000, "without transactions nothing waits");
    }
}
