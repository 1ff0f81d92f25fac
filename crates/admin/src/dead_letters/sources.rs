//! Asks the cluster which topics a group reads and where it writes its dead letters, so that headers can be checked against that.

use std::collections::BTreeSet;

use milena_client::admin::{Admin, ConfigResource, ConfigResourceType, Each};
use milena_client::{ErrorCode, Result};
use milena_support::CollectByInsert;

/// The option of both share groups and sink connectors that names the dead-letter topic.
pub const TOPIC_OPTION: &str = "errors.deadletterqueue.topic.name";

/// The dead-letter topic of a share group, if it has one.
pub async fn configured_topic(admin: &Admin, group: &str) -> Result<Option<String>> {
    configured_topics(admin, &[group.to_owned()]).await?.remove(group).unwrap_or(Ok(None))
}

/// Like [`configured_topic`], for several groups in one request.
pub async fn configured_topics(admin: &Admin, groups: &[String]) -> Result<Each<String, Option<String>>> {
    let resources: Vec<_> = groups.iter().map(|group| ConfigResource::new(ConfigResourceType::Group, group)).collect();
    let mut topics = Each::new();
    for (group, entries) in admin.describe_configs(&resources).await? {
        let entry = entries.map(|entries| entries.into_iter().find(|entry| entry.name == TOPIC_OPTION));
        topics.insert(group.name, entry.map(|entry| entry?.value.filter(|topic| !topic.is_empty())));
    }
    Ok(topics)
}

/// The topics that a share group has state for; none if the group does not exist.
pub async fn share_group_topics(admin: &Admin, group: &str) -> Result<BTreeSet<String>> {
    let offsets = unless_missing(admin.list_share_group_offsets(group).await)?;
    Ok(offsets.keys().map(|partition| partition.topic().to_owned()).collect_by_insert())
}

/// The topics that a consumer group is assigned or has offsets for; none if the group does not exist.
///
/// Offsets alone are not enough, because a sink can write dead letters before its first commit.
pub async fn consumer_group_topics(admin: &Admin, group: &str) -> Result<BTreeSet<String>> {
    let members = unless_missing(admin.describe_group(group).await.map(|described| described.members))?;
    let committed = unless_missing(admin.list_group_offsets(group).await)?;
    let partitions = members.iter().flat_map(|member| &member.assignment).chain(committed.keys());
    Ok(partitions.map(|partition| partition.topic().to_owned()).collect_by_insert())
}

fn unless_missing<T: Default>(result: Result<T>) -> Result<T> {
    result.or_else(|error| if error.code() == Some(ErrorCode::GroupIdNotFound) { Ok(T::default()) } else { Err(error) })
}
