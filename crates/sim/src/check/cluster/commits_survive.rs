//! A coordinator returns the last acknowledged offset commit, or one whose outcome is unknown and that may have been applied later.

use crate::cluster_world::history::{CommitRead, History};

pub(super) fn check(history: &History) -> Result<(), String> {
    for CommitRead { group, partition, found, commits, node, at } in &history.commit_reads {
        let is_uncertain = found.is_some_and(|value| commits.uncertain.contains(&value) || commits.unanswered.contains(&value));
        if *found != commits.acknowledged && !is_uncertain {
            return Err(format!("node {node} returned {found:?} for {group} and {partition:?} at {at:.3?}, after {commits:?}"));
        }
    }
    Ok(())
}
