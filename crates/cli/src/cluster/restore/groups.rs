//! Reconciles the restored groups with the restored records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::ensure;
use milena_client::TopicPartition;
use milena_client::admin::{Admin, GroupListing};
use milena_os::clock::Clock;
use milena_protocol::ErrorCode;

const POLL: Duration = Duration::from_millis(500);
/// The restored members of a group leave after their session timeout, which is at most this long by default.
const SESSION_LIMIT: Duration = Duration::from_secs(30 * 60);

pub(super) type Offsets = BTreeMap<TopicPartition, i64>;

fn is_share(group: &GroupListing) -> bool {
    group.group_type.eq_ignore_ascii_case("share")
}

/// The committed offsets, or the start offsets of a share group.
pub(super) async fn offsets(admin: &Admin, group: &GroupListing) -> anyhow::Result<Offsets> {
    let (id, mut offsets) = (group.id.as_str(), Offsets::new());
    if is_share(group) {
        for (key, offset) in admin.list_share_group_offsets(id).await? {
            offsets.extend(offset?.start_offset.map(|offset| (key, offset)));
        }
    } else {
        offsets.extend(admin.list_group_offsets(id).await?.into_iter().map(|(key, it)| (key, it.offset)));
    }
    Ok(offsets)
}

/// The unchecked items for the offsets in `earlier_topics`. New records may have filled the gap between the restored end and the offset.
pub(super) fn in_earlier_topics(group: &str, offsets: &Offsets, earlier_topics: &BTreeSet<String>) -> Vec<String> {
    let topics: BTreeSet<&str> = offsets.keys().map(TopicPartition::topic).filter(|topic| earlier_topics.contains(*topic)).collect();
    let remedy = "reset those that are beyond the END that the earlier restore printed, or the group skips new records";
    topics
        .into_iter()
        .map(|topic| format!("the offsets of group {group:?} in topic {topic}, which was restored earlier; {remedy}"))
        .collect()
}

/// An offset beyond the restored end would make the group skip the records that are written next. Returns whether there was one.
pub(super) async fn lower_offsets(admin: &Admin, group: &GroupListing, offsets: &Offsets, ends: &Offsets) -> anyhow::Result<bool> {
    let (clock, id) = (Clock::Real, group.id.as_str());
    let ahead = offsets.iter().filter_map(|(key, offset)| Some((key.clone(), *ends.get(key).filter(|end| offset > *end)?)));
    let (lowered, deadline): (BTreeMap<_, _>, _) = (ahead.collect(), clock.monotonic() + SESSION_LIMIT);
    for attempt in (0..).take_while(|_| !lowered.is_empty()) {
        let altered = if is_share(group) {
            admin.try_alter_share_group_offsets(id, &lowered).await
        } else {
            admin.try_alter_group_offsets(id, &lowered).await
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
    lowered.iter().for_each(|(key, end)| println!("Group {id:?}: lowered the offset of {key} from {} to {end}.", offsets[key]));
    Ok(!lowered.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_in_a_topic_that_was_restored_earlier_are_unchecked() {
        let offsets = [("earlier", 0), ("earlier", 1), ("other", 0)].map(|(topic, index)| (TopicPartition::new(topic, index), 150));
        let unchecked = in_earlier_topics("g", &offsets.into(), &["earlier".to_owned(), "unread".to_owned()].into());
        assert_eq!(unchecked.len(), 1);
        assert!(unchecked[0].contains("group \"g\" in topic earlier"), "{unchecked:?}");
    }
}
