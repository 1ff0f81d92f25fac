//! Bounds the number of idle groups where `offsets.retention.minutes` is not set, and offsets otherwise last as long as their topic.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_support::CollectByInsert;

use super::GroupId;
use super::records::CommittedOffset;
use super::shard::{Group, GroupShard};
use crate::types::Timestamp;

/// How many groups that have been empty for the retention time a partition of `__consumer_offsets` keeps.
pub const IDLE_GROUPS_MAX: usize = 200;
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Whether a group has committed on more than one day. A throwaway group has not.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Activity {
    first_commit: Option<Timestamp>,
    is_lasting: bool,
}

impl Activity {
    pub(super) fn note(&mut self, commit: &CommittedOffset) {
        self.is_lasting = commit.is_lasting || self.is_lasting_at(commit.committed_at);
        self.first_commit.get_or_insert(commit.committed_at);
    }

    /// Whether the group is lasting with a commit at `time`.
    pub(super) fn is_lasting_at(self, time: Timestamp) -> bool {
        self.is_lasting || self.first_commit.is_some_and(|first| time >= first.plus(DAY))
    }
}

impl GroupShard {
    /// Since when `group` has had neither a member nor a commit, if that is at least the retention time.
    fn idle_since(&self, group: &Group, now: Timestamp) -> Option<Timestamp> {
        let applies = self.options.keeps_offsets && group.is_empty() && !group.is_share();
        let since = applies.then(|| group.offsets.last_commit()).flatten().max(group.emptied_at().filter(|_| applies))?;
        (now >= since.plus(self.options.retention)).then_some(since)
    }

    /// Whether only the unset `offsets.retention.minutes` keeps the group. The metrics leave such a group out.
    pub fn is_idle(&self, id: &GroupId, now: Timestamp) -> bool {
        self.groups.get(id).is_some_and(|group| self.idle_since(group, now).is_some())
    }

    /// The idle groups beyond [`IDLE_GROUPS_MAX`]: first those that were active on only one day, and then the longest idle.
    pub(super) fn excess_idle_groups(&self, now: Timestamp) -> BTreeSet<GroupId> {
        if self.groups.len() <= IDLE_GROUPS_MAX {
            return BTreeSet::new();
        }
        let with_offsets = self.groups.iter().filter(|(_, group)| !group.offsets.is_empty());
        let mut idle: Vec<_> =
            with_offsets.filter_map(|(id, group)| Some((group.activity.is_lasting, self.idle_since(group, now)?, id))).collect();
        idle.sort_unstable();
        idle.truncate(idle.len().saturating_sub(IDLE_GROUPS_MAX));
        idle.into_iter().map(|(_, _, id)| id.clone()).collect_by_insert()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::CommitOffsets;
    use crate::group::testing::{Shell, outside};

    #[test]
    fn only_groups_beyond_the_limit_expire_and_throwaway_ones_first() {
        let mut shell = Shell::new();
        (shell.shard.options.keeps_offsets, shell.shard.options.retention_check) = (true, DAY);
        let commit = |shell: &mut Shell, name: &str| drop(shell.commit(CommitOffsets { group: name.into(), ..outside() }).unwrap());
        commit(&mut shell, "monthly");
        shell.pass(DAY);
        commit(&mut shell, "monthly");
        shell.pass(DAY);
        commit(&mut shell, "oldest-throwaway");
        shell.pass(DAY);
        (2..IDLE_GROUPS_MAX).for_each(|number| commit(&mut shell, &format!("throwaway-{number}")));
        shell.pass(DAY * 30);
        assert_eq!(shell.shard.group_count(), IDLE_GROUPS_MAX);
        assert!(shell.shard.is_idle(&"monthly".into(), shell.now.wall));

        commit(&mut shell, "one-more");
        shell.pass(DAY * 6);
        assert_eq!(shell.shard.group_count(), IDLE_GROUPS_MAX + 1, "it is not idle yet");
        shell.pass(DAY * 3);
        assert_eq!(["monthly", "oldest-throwaway", "one-more"].map(|name| shell.shard.has_offsets(&name.into())), [true, false, true]);
        assert_eq!(shell.shard.group_count(), IDLE_GROUPS_MAX);
    }
}
