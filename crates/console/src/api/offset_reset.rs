//! Resetting a group's offsets. The preview computes the offsets, and the reset commits exactly those that the user has seen.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::Query;
use milena_client::TopicPartition;
use milena_client::admin::{Admin, OffsetSpec};
use serde::Deserialize;
use serde_json::json;

use super::{Named, done};
use crate::failure::{Failure, Reply, Result, all};
use crate::groups::Group;
use crate::session::User;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Plan {
    /// `None` is every partition in which the group has an offset.
    topic: Option<String>,
    partition: Option<i32>,
    to: Target,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Target {
    Earliest,
    Latest,
    Time(i64),
    Offset(i64),
    Shift(i64),
}

#[derive(Deserialize)]
pub(super) struct NewOffset {
    topic: String,
    partition: i32,
    offset: i64,
}

pub(super) async fn preview(User(session): User, Query(Named { name }): Query<Named>, Json(plan): Json<Plan>) -> Reply {
    let admin = &session.admin;
    let group = Group::load(admin, &name, None).await?;
    let mut partitions: Vec<TopicPartition> = match &plan.topic {
        Some(topic) => session.topic(topic).await?.partitions.iter().map(|it| TopicPartition::new(topic, it.index)).collect(),
        None => group.partitions.keys().cloned().collect(),
    };
    partitions.retain(|partition| plan.partition.is_none_or(|index| index == partition.partition()));
    if partitions.is_empty() {
        return Err(Failure::invalid("no partition matches the selection"));
    }
    let (starts, ends) =
        tokio::try_join!(look_up(admin, &partitions, OffsetSpec::Earliest), look_up(admin, &partitions, OffsetSpec::Latest))?;
    let at_time = match plan.to {
        Target::Time(time) => look_up(admin, &partitions, OffsetSpec::Timestamp(time)).await?,
        _ => BTreeMap::new(),
    };
    let mut rows = Vec::new();
    for partition in &partitions {
        let current = group.partitions.get(partition).and_then(|position| position.committed);
        let (start, end) = (starts.get(partition).copied().unwrap_or(0), ends.get(partition).copied().unwrap_or(0));
        let wanted = match plan.to {
            Target::Earliest => start,
            Target::Latest => end,
            Target::Time(_) => at_time.get(partition).copied().unwrap_or(end),
            Target::Offset(offset) => offset,
            Target::Shift(by) => {
                current.ok_or_else(|| Failure::invalid(format_args!("{partition} has no committed offset to shift")))?.saturating_add(by)
            }
        };
        let offset = wanted.min(end).max(start);
        let (topic, partition) = (partition.topic(), partition.partition());
        rows.push(json!({ "topic": topic, "partition": partition, "current": current, "offset": offset, "end": end, "clamped": offset != wanted }));
    }
    Ok(Json(rows.into()))
}

pub(super) async fn apply(User(session): User, Query(Named { name }): Query<Named>, Json(offsets): Json<Vec<NewOffset>>) -> Reply {
    if offsets.is_empty() || offsets.iter().any(|it| it.offset < 0) {
        return Err(Failure::invalid("expected at least one offset, and no negative one"));
    }
    let admin = &session.admin;
    let group = Group::load(admin, &name, None).await?;
    if !group.is_empty() {
        return Err(Failure::invalid(format_args!("group {name} has members; stop its consumers before resetting its offsets")));
    }
    let offsets: BTreeMap<_, _> = offsets.into_iter().map(|it| (TopicPartition::new(it.topic, it.partition), it.offset)).collect();
    let results = if group.is_share() {
        admin.alter_share_group_offsets(&name, &offsets).await
    } else {
        admin.alter_group_offsets(&name, &offsets).await
    };
    all(results?)?;
    done()
}

/// Fails if any partition does: a guessed offset would skip or repeat records.
async fn look_up(admin: &Admin, partitions: &[TopicPartition], spec: OffsetSpec) -> Result<BTreeMap<TopicPartition, i64>> {
    let mut offsets = BTreeMap::new();
    for (partition, listed) in admin.list_offsets(partitions, spec).await? {
        offsets.extend(listed?.map(|listed| (partition, listed.offset)));
    }
    Ok(offsets)
}
