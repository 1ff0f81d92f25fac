//! Turns the findings of recovery and journal replay into the damage that a replica starts with.

use std::io;

use milena_engine::log::marks::LogMarks;
use milena_engine::log::recover::{Expected, Findings};
use milena_engine::log::{Durability, Log};
use milena_engine::replica::integrity::{Integrity, Outdated};
use milena_engine::types::{LeaderEpoch, Now};
use milena_node::log::PartitionFiles;

/// What the metadata says about a replica that is opened.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Replication {
    /// The partition's leader epoch. `None` if this is its only replica.
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    /// A reassignment is adding this replica.
    pub(crate) is_being_added: bool,
    /// The partition relies on this replica's records. That is not so before an added replica has caught up.
    pub(crate) is_established: bool,
}

impl Replication {
    pub(crate) fn expect(self, marks: Option<LogMarks>) -> Expected {
        let mut expected = Expected::default();
        (expected.marks, expected.latest_epoch) = (marks, self.leader_epoch);
        expected
    }

    /// Compares `log` with its marks. Returns whether it has changed the log, which then needs an fsync.
    ///
    /// A sole replica that has lost its end continues after it, so that readers meet a hole and no offset is used twice.
    pub(super) fn judge(
        self,
        (log, files): (&mut Log, &PartitionFiles),
        mut marks: LogMarks,
        mut findings: Findings,
        now: Now,
    ) -> io::Result<(Integrity, bool)> {
        log.restore_arrivals(&marks.arrivals, marks.committed);
        if self.leader_epoch.is_none() {
            // Under `page-cache`, a power failure may take committed records.
            if log.options().durability == Durability::PageCache {
                marks.committed = marks.synced;
            }
            (marks.is_outdated, findings.is_outdated) = (false, false);
            let promised = marks.synced.max(marks.committed);
            let is_short = log.end() < promised;
            if is_short {
                let (roll, hole) = log.continue_at(now, promised);
                files.roll(&roll)?;
                findings.holes.push(hole);
            }
            return Ok((Integrity::new(log, &marks, findings), is_short));
        }
        // Without marks an earlier release wrote the log, and its leader may be one that cannot refill it.
        let has_marks = marks != LogMarks::default();
        let mut integrity = Integrity::new(log, &marks, findings);
        // The other replicas may have removed tombstones that this one has never applied.
        if log.options().compact && log.end() > log.start() && self.is_being_added && has_marks {
            integrity.on_outdated(Outdated::BeingAdded);
        }
        Ok((integrity, false))
    }
}
