//! The commit rule of `durability=majority`: every member of the ISR has written a record, and all but one have made it durable.
//!
//! Invariant R13: at most one holder (`metadata/recovery`) lacks a durable copy of a committed record, and two other replicas then have one.
//! Joining and lag therefore go by durable offsets, and a replica that is about to join is never the exempt one.

use super::{Isr, awaited};
use crate::metadata::Partition;
use crate::types::{BrokerId, Offset};

/// What a commit waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Commit {
    /// Every member has stored the record.
    #[default]
    All,
    /// One member need only have written it.
    AllButOne,
    /// The controller still lists a removed member as a holder, so nothing may be committed without that member.
    Suspended,
}

impl Isr {
    /// Chooses the rule. Call it after [`Isr::on_metadata`].
    pub(in crate::replica) fn set_majority(&mut self, by_majority: bool, published: &Partition, min_isr: usize) {
        let has_removed_holders = !published.elr.is_empty() || !published.last_known_elr.is_empty();
        // A cancelled reassignment takes the added replicas' copies away.
        let lasting = published.isr.iter().filter(|id| !published.adding.contains(id)).count();
        self.commit = match by_majority {
            true if has_removed_holders && published.isr.len() >= min_isr => Commit::Suspended,
            true if lasting > min_isr => Commit::AllButOne,
            true | false => Commit::All,
        };
        if self.commit == Commit::Suspended && self.pending.is_none() {
            self.propose(self.members(|_| true), None);
        }
    }

    /// Records how far a follower has written the leader's log. Its next fetch follows.
    pub(in crate::replica) fn on_written(&mut self, replica: BrokerId, broker_epoch: i64, written: Offset) {
        if let Some(follower) = self.follower(replica).filter(|follower| follower.broker_epoch == broker_epoch) {
            follower.written = written;
        }
    }

    /// What [`Commit::AllButOne`] allows. `durable` and `written` are the leader's own ends.
    pub(super) fn replicated_but_one(&self, durable: Offset, written: Offset) -> Offset {
        // The lowest durable end, how far its member allows a commit if it is exempt, and the second lowest durable end.
        let (mut lowest, mut exempted, mut second) = (durable, written, Offset(i64::MAX));
        for follower in awaited(&self.followers, self.pending.as_ref()) {
            let end = follower.progress.end;
            if end < lowest {
                second = lowest;
                lowest = end;
                exempted = if follower.progress.in_sync { follower.written.max(end) } else { end };
            } else {
                second = second.min(end);
            }
        }
        exempted.min(second)
    }
}
