//! A map from offsets to values that stores each run of equal values once.

use std::collections::BTreeMap;

use crate::types::Offset;

/// Consecutive offsets, including both ends. It is empty if `last` is below `first`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span {
    pub first: Offset,
    pub last: Offset,
}

impl Span {
    pub fn one(offset: Offset) -> Self {
        Self { first: offset, last: offset }
    }

    /// From `first` up to, but excluding, `end`.
    pub fn until(first: Offset, end: Offset) -> Self {
        Self { first, last: end.plus(-1) }
    }

    /// `None` unless it holds at least one offset, and only offsets that a log can have.
    pub fn checked(first: i64, last: i64) -> Option<Self> {
        (0 <= first && first <= last && last < i64::MAX).then_some(Self { first: Offset(first), last: Offset(last) })
    }

    pub fn end(self) -> Offset {
        self.last.plus(1)
    }

    pub fn count(self) -> i64 {
        (self.end() - self.first).max(0)
    }

    pub fn is_empty(self) -> bool {
        self.last < self.first
    }

    pub fn contains(self, offset: Offset) -> bool {
        self.first <= offset && offset <= self.last
    }

    pub(super) fn onward(first: Offset) -> Self {
        Self::until(first, Offset(i64::MAX))
    }

    pub(super) fn intersect(self, other: Self) -> Self {
        Self { first: self.first.max(other.first), last: self.last.min(other.last) }
    }

    /// Its first `count` offsets at most.
    pub(super) fn prefix(self, count: i64) -> Self {
        self.intersect(Self::until(self.first, self.first.plus(count)))
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct RangeMap<T> {
    /// The last offset and the value of each run, by its first offset.
    runs: BTreeMap<Offset, (Offset, T)>,
    count: i64,
}

impl<T> Default for RangeMap<T> {
    fn default() -> Self {
        Self { runs: BTreeMap::new(), count: 0 }
    }
}

impl<T: Clone + PartialEq> RangeMap<T> {
    /// How many offsets have a value.
    pub(super) fn count(&self) -> i64 {
        self.count
    }

    pub(super) fn run_count(&self) -> usize {
        self.runs.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Span, &T)> {
        self.runs.iter().map(|(first, (last, value))| (Span { first: *first, last: *last }, value))
    }

    /// The parts of runs that are inside `span`, in order.
    pub(super) fn within(&self, span: Span) -> impl Iterator<Item = (Span, &T)> {
        let from = self.runs.range(..=span.first).next_back().map_or(span.first, |(first, _)| *first);
        let runs = self.runs.range(from..).take_while(move |(first, _)| **first <= span.last);
        runs.map(move |(first, (last, value))| (span.intersect(Span { first: *first, last: *last }), value))
            .filter(|(part, _)| !part.is_empty())
    }

    /// No offset of `span` may have a value.
    pub(super) fn insert(&mut self, mut span: Span, value: T) {
        assert!(!span.is_empty(), "a run has offsets");
        self.count += span.count();
        if let Some((first, (last, before))) = self.runs.range(..=span.last).next_back() {
            assert!(*last < span.first, "Q1: runs do not overlap");
            if last.plus(1) == span.first && *before == value {
                span.first = *first;
            }
        }
        if let Some(last) = self.runs.get(&span.end()).filter(|(_, after)| *after == value).map(|(last, _)| *last) {
            self.runs.remove(&span.end());
            span.last = last;
        }
        self.runs.insert(span.first, (span.last, value));
    }

    /// Removes and returns the parts of runs that are inside `span`.
    pub(super) fn take(&mut self, span: Span) -> Vec<(Span, T)> {
        let parts: Vec<_> = self.within(span).map(|(part, value)| (part, value.clone())).collect();
        for (part, value) in &parts {
            let (&first, (last, _)) = self.runs.range_mut(..=part.first).next_back().expect("a part belongs to a run");
            let run_last = std::mem::replace(last, part.first.plus(-1));
            if first == part.first {
                self.runs.remove(&first);
            }
            if part.last < run_last {
                self.runs.insert(part.end(), (run_last, value.clone()));
            }
            self.count -= part.count();
        }
        parts
    }

    /// As [`RangeMap::take`], with the gaps, so that the parts cover `span`.
    pub(super) fn take_with_gaps(&mut self, span: Span) -> Vec<(Span, Option<T>)> {
        let (mut parts, mut next) = (Vec::new(), span.first);
        for (part, value) in self.take(span) {
            parts.extend((next < part.first).then(|| (Span::until(next, part.first), None)));
            parts.push((part, Some(value)));
            next = part.end();
        }
        parts.extend((next <= span.last).then_some((Span { first: next, last: span.last }, None)));
        parts
    }
}
