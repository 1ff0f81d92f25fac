//! Holds each checkpoint back until the worker has committed the records that precede it.

use std::collections::VecDeque;

use milena_connect_api::support::Checkpoint;

/// While the worker commits nothing, later checkpoints replace each other.
const MAX_WAITING: usize = 4;

/// The numbers count the records of the current reader.
#[derive(Debug, Default)]
pub(super) struct Checkpoints {
    sent: usize,
    polled: usize,
    committed: usize,
    /// Each with the number of records that precede it.
    waiting: VecDeque<(usize, Checkpoint)>,
    latest: Option<Checkpoint>,
}

impl Checkpoints {
    /// The unsent records of the former reader are gone. Those that it has sent may still be uncommitted.
    pub(super) fn on_new_reader(&mut self) {
        self.waiting.clear();
        self.sent = self.polled;
    }

    pub(super) fn on_sending(&mut self, records: usize) {
        self.sent += records;
    }

    /// The reader still has `unsent` records that precede `checkpoint`.
    pub(super) fn offer(&mut self, checkpoint: Checkpoint, unsent: usize) {
        self.waiting.truncate(MAX_WAITING - 1);
        self.waiting.push_back((self.sent + unsent, checkpoint));
        self.release();
    }

    pub(super) fn on_polled(&mut self, records: usize) {
        self.polled += records;
        assert!(self.polled <= self.sent, "the task has polled records that its reader has not sent");
    }

    /// A transaction has all records that were polled before its end.
    pub(super) fn on_committed(&mut self) {
        self.committed = self.polled;
        self.release();
    }

    pub(super) fn latest(&self) -> Option<Checkpoint> {
        self.latest.clone()
    }

    fn release(&mut self) {
        while let Some((_, checkpoint)) = self.waiting.pop_front_if(|(records, _)| *records <= self.committed) {
            self.latest = Some(checkpoint);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(time_ms: i64) -> Checkpoint {
        Checkpoint { time_ms, tables: Vec::new() }
    }

    #[test]
    fn a_checkpoint_follows_the_commit_of_its_last_record() {
        let mut checkpoints = Checkpoints::default();
        checkpoints.offer(at(1), 0);
        checkpoints.on_sending(2);
        checkpoints.offer(at(2), 1);
        checkpoints.on_polled(2);
        checkpoints.on_committed();
        checkpoints.on_sending(1);
        checkpoints.on_polled(1);
        assert_eq!(checkpoints.latest(), Some(at(1)));
        checkpoints.on_committed();
        assert_eq!(checkpoints.latest(), Some(at(2)));

        checkpoints.offer(at(3), 1);
        checkpoints.on_new_reader();
        checkpoints.on_sending(5);
        checkpoints.on_polled(5);
        checkpoints.on_committed();
        assert_eq!(checkpoints.latest(), Some(at(2)));
    }
}
