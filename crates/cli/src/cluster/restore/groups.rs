//! Moves the restored groups back to the recovery point, and to the restored end of a partition if that comes first.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use anyhow::ensure;
use milena_client::admin::{Admin, GroupListing};
use milena_client::{CommittedOffset, TopicPartition};
use milena_os::clock::Clock;
use milena_protocol::ErrorCode;
use milena_support::CollectByInsert;

use super::positions::History;
use crate::cluster::count;

const POLL: Duration = Duration::from_millis(500);
/// The restored members of a group leave after their session timeout, which is at most this long by default.
const SESSION_LIMIT: Duration = Duration::from_secs(30 * 60);

pub(super) type Offsets = BTreeMap<TopicPartition, CommittedOffset>;
/// The restored offsets of each partition.
pub(super) type Ranges = BTreeMap<TopicPartition, Range<i64>>;

fn is_share(group: &GroupListing) -> bool {
    group.group_type.eq_ignore_ascii_case("share")
}

/// The committed offsets, or the start offsets of a share group.
pub(super) async fn offsets(admin: &Admin, group: &GroupListing) -> anyhow::Result<Offsets> {
    let (id, mut offsets) = (group.id.as_str(), Offsets::new());
    if is_share(group) {
        for (key, offset) in admin.list_share_group_offsets(id).await? {
            offsets.extend(offset?.start_offset.map(|offset| (key, CommittedOffset::new(offset))));
        }
    } else {
        for (key, committed) in admin.list_group_offsets(id).await? {
            offsets.entry(key).or_insert(CommittedOffset::new(committed.offset)).metadata = committed.metadata;
        }
    }
    Ok(offsets)
}

/// The unchecked items for the offsets in `earlier_topics`. New records may have filled the gap between the restored end and the offset.
pub(super) fn in_earlier_topics(group: &str, offsets: &Offsets, earlier_topics: &BTreeSet<String>) -> Vec<String> {
    let topics: BTreeSet<&str> =
        offsets.keys().map(TopicPartition::topic).filter(|topic| earlier_topics.contains(*topic)).collect_by_insert();
    let remedy = "reset those that are beyond the END that the earlier restore printed, or the group skips new records";
    topics
        .into_iter()
        .map(|topic| format!("the offsets of group {group:?} in topic {topic}, which was restored earlier; {remedy}"))
        .collect()
}

/// The positions that differ from `offsets`. A group that had none at the recovery point begins at the partition's start.
pub(super) fn earlier(group: &GroupListing, offsets: &Offsets, histories: &BTreeMap<TopicPartition, History>, ranges: &Ranges) -> Offsets {
    let earlier = |(key, present): (&TopicPartition, &CommittedOffset)| {
        let (range, history) = (ranges.get(key)?, histories.get(key).filter(|history| history.has_later));
        let mut position = history.map_or(present.clone(), |it| it.safe.clone().unwrap_or(CommittedOffset::new(range.start)));
        if history.is_some() {
            position.offset = position.offset.max(range.start).min(present.offset);
        }
        // An offset beyond the end would make the group skip the records that are written next.
        position.offset = position.offset.min(range.end);
        // A share group has also finished single records after its start offset.
        (position.offset < present.offset || (history.is_some() && is_share(group))).then(|| (key.clone(), position))
    };
    offsets.iter().filter_map(earlier).collect_by_insert()
}

/// Replaces some of the group's `offsets` with `lowered`.
pub(super) async fn move_back(admin: &Admin, group: &GroupListing, offsets: &Offsets, lowered: &Offsets) -> anyhow::Result<()> {
    let (clock, id) = (Clock::Real, group.id.as_str());
    let deadline = clock.monotonic() + SESSION_LIMIT;
    for attempt in 0.. {
        let altered = if is_share(group) {
            admin.try_alter_share_group_offsets(id, &lowered.iter().map(|(key, it)| (key.clone(), it.offset)).collect_by_insert()).await
        } else {
            admin.try_commit_group_offsets(id, lowered).await
        };
        let Err(error) = altered.and_then(|results| results.all()) else { break };
        let has_members =
            matches!(error.code(), Some(ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup | ErrorCode::RebalanceInProgress));
        ensure!(has_members && clock.monotonic() < deadline, error);
        if attempt == 0 {
            println!("Waiting for the former members of group {id:?} to time out.");
        }
        clock.sleep(POLL).await;
    }
    let distance: i64 = lowered.iter().map(|(key, position)| offsets[key].offset - position.offset).sum();
    println!("Group {id:?}: moved back by {distance} offsets in {}.", count(lowered.len(), "partition"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_in_a_topic_that_was_restored_earlier_are_unchecked() {
        let offsets = [("earlier", 0), ("earlier", 1), ("other", 0)]
            .map(|(topic, index)| (TopicPartition::new(topic, index), CommittedOffset::new(150)));
        let unchecked = in_earlier_topics("g", &offsets.into(), &["earlier".to_owned(), "unread".to_owned()].into());
        assert_eq!(unchecked.len(), 1);
        assert!(unchecked[0].contains("group \"g\" in topic earlier"), "{unchecked:?}");
    }
}
