//! How current a copy is. A table is current as of a time when its copy has every change that the source had committed by then.

use std::collections::VecDeque;

const MAX_MARKS: usize = 64;

/// What capture knows about the records that it has committed to its topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    /// Capture has read the log past this time, and has compared a later reading of the catalog.
    pub time_ms: i64,
    /// All selected tables.
    pub tables: Vec<CapturedTable>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CapturedTable {
    pub name: String,
    pub topic: String,
    /// A sink that has applied the topic has a copy that is current as of this time. It is not after the checkpoint's.
    pub current_at_ms: Option<i64>,
}

/// Positions in a log, each with the time at which it was the log's end. A reader that reaches one is current as of its time.
#[derive(Debug, Clone)]
pub struct Marks<P>(VecDeque<Mark<P>>);

#[derive(Debug, Clone)]
struct Mark<P> {
    time_ms: i64,
    position: P,
}

impl<P> Default for Marks<P> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<P: PartialEq> Marks<P> {
    /// `position` must have been read after `time_ms`. While the reader lags, the marks get sparser, which only understates its time.
    pub fn add(&mut self, time_ms: i64, position: P) {
        self.0.pop_back_if(|last| last.position == position);
        if self.0.len() == MAX_MARKS {
            let mut is_kept = false;
            self.0.retain(|_| {
                is_kept = !is_kept;
                is_kept
            });
        }
        self.0.push_back(Mark { time_ms, position });
        assert!(self.0.len() <= MAX_MARKS);
    }

    /// Removes the marks that the reader has reached, and returns the time of the last.
    pub fn take_reached(&mut self, is_reached: impl Fn(&P) -> bool) -> Option<i64> {
        std::iter::from_fn(|| self.0.pop_front_if(|mark| is_reached(&mark.position))).last().map(|mark| mark.time_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lagging_reader_gets_no_time_whose_position_it_has_not_reached() {
        for lag in [0, 1, 63, 64, 1000] {
            let mut marks = Marks::default();
            let mut latest = None;
            for time in 0..5000 {
                marks.add(time, time / 3);
                let read = time / 3 - lag;
                latest = marks.take_reached(|position| *position <= read).or(latest);
                assert!(latest.is_none_or(|time| time / 3 <= read), "{lag}");
            }
            assert!(latest.is_some(), "{lag}");
            assert_eq!(marks.take_reached(|_| true).or(latest), Some(4999));
        }
    }
}
