//! Finds the stream applications whose restored state may not match their restored offsets.
//!
//! A changelog cannot be cut back to an offset commit, because compaction may have removed the earlier values. The two match only if
//! there was a moment at which all of them were uploaded completely, and nothing was uploaded after it.

use std::collections::{BTreeMap, BTreeSet};

use milena_admin::storage::verify::Verification;
use milena_client::admin::GroupListing;

const GROUP_OFFSETS: &str = "__consumer_offsets";

/// A message for each such application. The offsets of the groups in `lowered` were ahead of the restored input.
pub(super) fn inconsistent(verification: &Verification, groups: &[GroupListing], lowered: &BTreeSet<&str>) -> Vec<String> {
    let mut applications = BTreeMap::<&str, Vec<&str>>::new();
    for topic in verification.backup.topics.iter().map(|topic| topic.name.as_str()).filter(|name| name.ends_with("-changelog")) {
        let owners = groups.iter().map(|group| group.id.as_str()).filter(|id| topic.strip_prefix(id).is_some_and(|it| it.starts_with('-')));
        // Its group may be what was lost.
        applications.entry(owners.max_by_key(|id| id.len()).unwrap_or(topic)).or_default().push(topic);
    }
    applications.retain(|id, changelogs| lowered.contains(id) || !is_one_point(verification, changelogs));
    let describe = |(id, changelogs): (&str, Vec<&str>)| {
        format!(
            "the state of the stream application {id:?} may count input twice or miss some, because {} and its offsets were uploaded at \
             different times. To rebuild the state, delete its internal topics and local state, and reset its group's offsets",
            changelogs.join(", ")
        )
    };
    applications.into_iter().map(describe).collect()
}

fn is_one_point(verification: &Verification, changelogs: &[&str]) -> bool {
    let topics = || changelogs.iter().copied().chain([GROUP_OFFSETS]);
    let last_upload = topics().flat_map(|topic| verification.of_topic(topic)).filter_map(|it| it.stored.last_upload_ms).max();
    let complete_at = topics().map(|topic| verification.recovery_point_of(topic)).min().flatten();
    last_upload.is_none() || last_upload <= complete_at
}
