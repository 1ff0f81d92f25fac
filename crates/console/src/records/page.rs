//! Merges the matches of several partitions into one page of bounded size, and computes where the next page continues. No I/O.
//!
//! Matches are ranked by the highest timestamp so far in their partition. Unlike the timestamp itself, that grows with the offset, so
//! the matches that fit are contiguous in each partition and one offset for each partition describes the rest.

use std::collections::BTreeMap;
use std::ops::Range;

use milena_support::CollectByInsert;

/// Offsets by partition index.
pub(super) type Ranges = BTreeMap<i32, Range<i64>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    OldestFirst,
    NewestFirst,
}

/// The matches in one window of each partition. Each partition's matches must be offered in the order of their offsets.
pub(super) struct Page<T> {
    direction: Direction,
    capacity: usize,
    /// By rank, partition and offset.
    matches: BTreeMap<(i64, i32, i64), T>,
    ranks: BTreeMap<i32, i64>,
    /// The part of each window whose matches are all in `matches`.
    covered: Ranges,
}

impl<T> Page<T> {
    /// Covers up to `width` offsets of each of the `remaining` ranges.
    pub(super) fn new(direction: Direction, capacity: usize, remaining: &Ranges, width: i64) -> Self {
        let window = |range: &Range<i64>| match direction {
            Direction::OldestFirst => range.start..range.end.min(range.start.saturating_add(width)),
            Direction::NewestFirst => range.start.max(range.end.saturating_sub(width))..range.end,
        };
        let covered = remaining.iter().map(|(partition, range)| (*partition, window(range))).collect_by_insert();
        Self { direction, capacity, matches: BTreeMap::new(), ranks: BTreeMap::new(), covered }
    }

    /// What has to be read. It shrinks when matches do not fit.
    pub(super) fn windows(&self) -> &Ranges {
        &self.covered
    }

    pub(super) fn covers(&self, partition: i32, offset: i64) -> bool {
        self.covered.get(&partition).is_some_and(|window| window.contains(&offset))
    }

    pub(super) fn offer(&mut self, partition: i32, offset: i64, timestamp: i64, item: T) {
        let rank = self.ranks.entry(partition).or_insert(timestamp);
        *rank = timestamp.max(*rank);
        self.matches.insert((*rank, partition, offset), item);
        if self.matches.len() <= self.capacity {
            return;
        }
        let evicted = if self.direction == Direction::OldestFirst { self.matches.pop_last() } else { self.matches.pop_first() };
        let ((_, partition, offset), _) = evicted.expect("the page is over its capacity");
        let covered = self.covered.get_mut(&partition).expect("matches come from the windows");
        match self.direction {
            Direction::OldestFirst => covered.end = covered.end.min(offset),
            Direction::NewestFirst => covered.start = covered.start.max(offset + 1),
        }
    }

    /// Gives up on the window of `partition`, which has been read up to `position`.
    pub(super) fn cut(&mut self, partition: i32, position: i64) {
        let covered = self.covered.get_mut(&partition).expect("only windows are read");
        match self.direction {
            Direction::OldestFirst => covered.end = covered.end.min(position),
            // The unread offsets come first in this direction, so none of the window counts.
            Direction::NewestFirst => {
                covered.start = covered.end;
                self.matches.retain(|(_, index, _), _| *index != partition);
            }
        }
    }

    /// Removes what the page covers from `remaining`, and returns the matches in the page's direction.
    pub(super) fn finish(self, remaining: &mut Ranges) -> Vec<T> {
        for (partition, range) in remaining.iter_mut() {
            match self.direction {
                Direction::OldestFirst => range.start = self.covered[partition].end,
                Direction::NewestFirst => range.end = self.covered[partition].start,
            }
        }
        remaining.retain(|_, range| !range.is_empty());
        let matches = self.matches.into_values();
        if self.direction == Direction::OldestFirst { matches.collect() } else { matches.rev().collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads all pages of `logs`, in which each offset has the timestamp of a match or nothing.
    fn pages(logs: &[Vec<Option<i64>>], direction: Direction, capacity: usize, width: i64) -> Vec<Vec<(i32, i64)>> {
        let mut remaining: Ranges = (0..).zip(logs).map(|(partition, log)| (partition, 0..log.len() as i64)).collect();
        let mut pages = Vec::new();
        while !remaining.is_empty() {
            let mut page = Page::new(direction, capacity, &remaining, width);
            for (partition, window) in page.windows().clone() {
                for offset in window {
                    if let Some(time) = logs[partition as usize][offset as usize].filter(|_| page.covers(partition, offset)) {
                        page.offer(partition, offset, time, (partition, offset));
                    }
                }
            }
            pages.push(page.finish(&mut remaining));
            assert!(pages.len() < 1000, "paging does not advance");
        }
        pages
    }

    #[test]
    fn partitions_are_merged_by_time() {
        let logs = [vec![Some(1), Some(4), Some(5)], vec![Some(2), Some(3), Some(6)]];
        assert_eq!(pages(&logs, Direction::OldestFirst, 3, 3), [[(0, 0), (1, 0), (1, 1)], [(0, 1), (0, 2), (1, 2)]]);
        assert_eq!(pages(&logs, Direction::NewestFirst, 3, 3), [[(1, 2), (0, 2), (0, 1)], [(1, 1), (1, 0), (0, 0)]]);
    }

    #[test]
    fn a_cut_window_leaves_its_unread_offsets_to_the_next_page() {
        for (direction, found, rest) in [(Direction::OldestFirst, vec![1], 4..10), (Direction::NewestFirst, vec![], 0..10)] {
            let mut remaining = Ranges::from([(0, 0..10)]);
            let mut page = Page::new(direction, 5, &remaining, 10);
            page.offer(0, 1, 0, 1);
            page.cut(0, 4);
            assert_eq!((page.finish(&mut remaining), &remaining[&0]), (found, &rest));
        }
    }

    #[test]
    fn paging_returns_every_match_once_whatever_the_timestamps() {
        for seed in 0..200_u64 {
            let mut state = seed;
            let mut random = |bound: u64| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                (state >> 33) % bound
            };
            let logs: Vec<Vec<_>> = (0..4).map(|_| (0..random(30)).map(|_| (random(4) > 0).then(|| random(10) as i64)).collect()).collect();
            let (capacity, width) = (1 + random(8) as usize, 1 + random(12) as i64);
            for direction in [Direction::OldestFirst, Direction::NewestFirst] {
                let pages = pages(&logs, direction, capacity, width);
                assert!(pages.iter().all(|page| page.len() <= capacity), "seed {seed}");
                let mut found = pages.concat();
                found.sort_unstable();
                let all =
                    (0..).zip(&logs).flat_map(|(partition, log)| (0..).zip(log).filter_map(move |(at, it)| it.map(|_| (partition, at))));
                assert_eq!(found, all.collect::<Vec<_>>(), "seed {seed}");
            }
        }
    }
}
