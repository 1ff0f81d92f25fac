//! Resets the offsets of a group in three steps: [`activity`], [`plan`] and [`commit`].
//!
//! The steps are separate so that a caller can show the plan first, or plan several groups before it changes one.

use std::collections::BTreeMap;

use milena_client::admin::{Admin, OffsetSpec};
use milena_client::{ErrorCode, ErrorKind, TopicPartition};
use milena_support::{ByInsert, CollectByInsert};

use crate::partitions::{Offsets, look_up, until_offline};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupKind {
    /// A group with committed offsets: a classic, KIP-848 or streams group.
    Consumer,
    /// Its start offsets take the place of committed offsets.
    Share,
}

#[derive(Debug, Clone)]
pub enum Activity {
    /// No group of this kind has the ID. A commit creates the group, unless one of another kind has the ID.
    Missing(milena_client::Error),
    Empty,
    /// The group has members or is rebalancing, so its offsets cannot be reset.
    Active {
        state: String,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    Earliest,
    Latest,
    /// The committed offset, even if it is outside the log. Without one, the end of the log.
    Current,
    /// The first record at or after this time, in milliseconds since the epoch. A negative time counts as 0.
    Timestamp(i64),
    Offset(i64),
    /// The committed offset plus this number.
    Shift(i64),
}

pub type Plan = BTreeMap<TopicPartition, NewOffset>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewOffset {
    pub offset: i64,
    pub log_start: i64,
    /// The high watermark.
    pub log_end: i64,
    /// Why `offset` is not what was requested.
    pub adjustment: Option<Adjustment>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Adjustment {
    /// The nearest end of the log is used.
    OutOfRange { requested: i64 },
    /// No record is at or after the time, so the end of the log is used.
    AfterLastRecord,
}

#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    #[error("{0} has no committed offset to shift")]
    NothingToShift(TopicPartition),
    #[error("the leader of {0} did not report its offsets")]
    UnknownBounds(TopicPartition),
    #[error(
        "there is no leader for {}; start a replica, or reset only the other partitions",
        Vec::from_iter(.0.iter().map(ToString::to_string)).join(", ")
    )]
    Offline(Vec<TopicPartition>),
    #[error(transparent)]
    Client(#[from] milena_client::Error),
}

#[derive(Debug, thiserror::Error)]
pub enum CommitError {
    /// `failed` is not empty. The partitions in `reset` have their new offsets.
    #[error("{} of {} partitions were not reset", failed.len(), failed.len() + reset.len())]
    Partitions { failed: Vec<(TopicPartition, milena_client::Error)>, reset: Vec<TopicPartition> },
    #[error(transparent)]
    Client(#[from] milena_client::Error),
}

/// A member can still join before the commit. The coordinator then refuses the commit.
pub async fn activity(admin: &Admin, group: &str, kind: GroupKind) -> milena_client::Result<Activity> {
    let described = match kind {
        GroupKind::Consumer => admin.describe_group(group).await,
        GroupKind::Share => admin.describe_share_group(group).await,
    };
    let missing = match described {
        Ok(described) => return Ok(Activity::of(described.state)),
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Activity::Missing(error),
        Err(error) => return Err(error),
    };
    match kind {
        GroupKind::Share => Ok(missing),
        // The calls for consumer groups report a streams group as unknown.
        GroupKind::Consumer => match admin.describe_streams_group(group).await {
            Ok(described) => Ok(Activity::of(described.state)),
            Err(error) if error.kind() == ErrorKind::UnsupportedVersion => Ok(missing),
            Err(error) if matches!(error.code(), Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion)) => Ok(missing),
            Err(error) => Err(error),
        },
    }
}

/// Computes a new offset for each of `partitions`, or fails. Only `Current` and `Shift` use `committed`.
pub async fn plan(admin: &Admin, partitions: &[TopicPartition], committed: &Offsets, target: Target) -> Result<Plan, PlanError> {
    match target {
        Target::Offset(offset) => {
            plan_offsets(admin, &partitions.iter().map(|partition| (partition.clone(), offset)).collect_by_insert()).await
        }
        Target::Shift(shift) => plan_offsets(admin, &shifted(partitions, committed, shift)?).await,
        Target::Latest => at_log_ends(admin, partitions).await,
        Target::Earliest => {
            let mut plan = at_log_ends(admin, partitions).await?;
            plan.values_mut().for_each(|new| new.offset = new.log_start);
            Ok(plan)
        }
        Target::Current => {
            let mut plan = at_log_ends(admin, partitions).await?;
            plan.iter_mut().for_each(|(partition, new)| new.offset = committed.get(partition).copied().unwrap_or(new.log_end));
            Ok(plan)
        }
        Target::Timestamp(time_ms) => {
            // The ends come first. In the other order, a record that arrives between the two lookups would be skipped.
            let mut plan = at_log_ends(admin, partitions).await?;
            let found = look_up(admin, partitions, OffsetSpec::Timestamp(time_ms.max(0))).await?;
            for (partition, new) in &mut plan {
                match found.get(partition) {
                    Some(offset) => (new.offset, new.log_end) = (*offset, new.log_end.max(*offset)),
                    None => new.adjustment = Some(Adjustment::AfterLastRecord),
                }
            }
            Ok(plan)
        }
    }
}

/// Like [`plan`] with [`Target::Offset`], for a different offset in each partition.
pub async fn plan_offsets(admin: &Admin, offsets: &Offsets) -> Result<Plan, PlanError> {
    let partitions: Vec<TopicPartition> = offsets.keys().cloned().collect();
    let mut plan = at_log_ends(admin, &partitions).await?;
    for (partition, new) in &mut plan {
        let requested = offsets[partition];
        new.offset = requested.max(new.log_start).min(new.log_end);
        new.adjustment = (new.offset != requested).then_some(Adjustment::OutOfRange { requested });
    }
    Ok(plan)
}

/// Stores exactly `offsets`. This is not atomic: the coordinator accepts or refuses each partition.
pub async fn commit(admin: &Admin, group: &str, kind: GroupKind, offsets: &Offsets) -> Result<(), CommitError> {
    if offsets.is_empty() {
        return Ok(());
    }
    let results = match kind {
        GroupKind::Consumer => admin.try_alter_group_offsets(group, offsets).await?,
        GroupKind::Share => admin.try_alter_share_group_offsets(group, offsets).await?,
    };
    let (mut failed, mut reset) = (Vec::new(), Vec::new());
    for (partition, result) in results {
        match result {
            Ok(()) => reset.push(partition),
            Err(error) => failed.push((partition, error)),
        }
    }
    if failed.is_empty() { Ok(()) } else { Err(CommitError::Partitions { failed, reset }) }
}

impl Activity {
    fn of(state: String) -> Self {
        if state == "Empty" { Self::Empty } else { Self::Active { state } }
    }
}

fn shifted(partitions: &[TopicPartition], committed: &Offsets, shift: i64) -> Result<Offsets, PlanError> {
    let shift_one = |partition: &TopicPartition| match committed.get(partition) {
        Some(offset) => Ok((partition.clone(), offset.saturating_add(shift))),
        None => Err(PlanError::NothingToShift(partition.clone())),
    };
    partitions.iter().map(shift_one).collect::<Result<Vec<_>, _>>().map(ByInsert::by_insert)
}

async fn at_log_ends(admin: &Admin, partitions: &[TopicPartition]) -> Result<Plan, PlanError> {
    let bounded = async {
        let starts = look_up(admin, partitions, OffsetSpec::Earliest).await?;
        let ends = look_up(admin, partitions, OffsetSpec::Latest).await?;
        with_bounds(partitions, &starts, &ends)
    };
    tokio::select! {
        biased;
        plan = bounded => plan,
        offline = until_offline(admin, partitions) => Err(PlanError::Offline(offline)),
    }
}

fn with_bounds(partitions: &[TopicPartition], starts: &Offsets, ends: &Offsets) -> Result<Plan, PlanError> {
    let bounded = |partition: &TopicPartition| match (starts.get(partition), ends.get(partition)) {
        (Some(&log_start), Some(&log_end)) => Ok((partition.clone(), NewOffset { offset: log_end, log_start, log_end, adjustment: None })),
        _ => Err(PlanError::UnknownBounds(partition.clone())),
    };
    partitions.iter().map(bounded).collect::<Result<Vec<_>, _>>().map(ByInsert::by_insert)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A ListOffsets response can have the offset -1 without an error code. Milena sends none, so no integration test covers it.
    #[test]
    fn an_unreported_bound_is_neither_guessed_nor_skipped() {
        let partitions = [TopicPartition::new("t", 0)];
        let known = Offsets::from([(partitions[0].clone(), 5)]);
        for (starts, ends) in [(&known, &Offsets::new()), (&Offsets::new(), &known)] {
            assert_eq!(with_bounds(&partitions, starts, ends).unwrap_err().to_string(), "the leader of t-0 did not report its offsets");
        }
    }
}
