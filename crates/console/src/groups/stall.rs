//! Explains why a group does not advance, by the rules of [`milena_admin::stall`] and the history of its commits.

use milena_admin::stall::{self, Cause, Observed, Standing};
use milena_client::admin::Admin;
use milena_operations::dead_letters::is_progress_group;
use milena_support::CollectByInsert;

use super::{Group, Position};

/// The causes that apply to `group`, the most fundamental first.
pub(crate) async fn causes(admin: &Admin, group: &Group) -> Vec<Cause> {
    if is_progress_group(&group.id) {
        return Vec::new();
    }
    let observed = Observed {
        state: group.state.clone(),
        is_share: group.is_share(),
        is_empty: group.is_empty(),
        partitions: group.partitions.iter().map(|(partition, position)| (partition.clone(), standing(position))).collect_by_insert(),
        sampled_for: None,
    };
    stall::causes(&observed, stall::open_transactions(admin, &observed).await)
}

fn standing(position: &Position) -> Standing {
    let stuck_seconds = position.stuck_ms as f64 / 1000.0;
    Standing {
        committed: position.committed,
        is_behind: position.is_behind(),
        is_ahead: position.progress().is_some_and(|progress| progress.is_ahead()),
        is_offline: position.offline,
        has_owner: !position.owners.is_empty(),
        missed: position.missed,
        waited_seconds: position.lag_seconds.unwrap_or(0.0).max(stuck_seconds),
        is_stuck: stuck_seconds >= stall::MIN_STUCK.as_secs_f64(),
    }
}
