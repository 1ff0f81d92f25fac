//! Reconciles the restored groups with the restored records.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use milena_client::TopicPartition;
use milena_client::admin::{Admin, GroupListing};
use milena_os::clock::Clock;
use milena_protocol::ErrorCode;

const POLL: Duration = Duration::from_millis(500);
/// The restored members of a group leave after their session timeout, which is at most this long by default.
const SESSION_LIMIT: Duration = Duration::from_secs(30 * 60);

/// An offset beyond the restored end would make the group skip the records that are written next. Returns whether there was one.
pub(super) async fn lower_offsets(admin: &Admin, group: &GroupListing, ends: &BTreeMap<TopicPartition, i64>) -> anyhow::Result<bool> {
    let (is_share, clock, id) = (group.group_type.eq_ignore_ascii_case("share"), Clock::Real, group.id.as_str());
    let mut offsets = BTreeMap::new();
    if is_share {
        for (key, offset) in admin.list_share_group_offsets(id).await? {
            offsets.extend(offset?.start_offset.map(|offset| (key, offset)));
        }
    } else {
        offsets.extend(admin.list_group_offsets(id).await?.into_iter().map(|(key, it)| (key, it.offset)));
    }
    let ahead = offsets.iter().filter_map(|(key, offset)| Some((key.clone(), *ends.get(key).filter(|end| offset > *end)?)));
    let (lowered, deadline): (BTreeMap<_, _>, _) = (ahead.collect(), clock.monotonic() + SESSION_LIMIT);
    for attempt in (0..).take_while(|_| !lowered.is_empty()) {
        let altered = if is_share {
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
