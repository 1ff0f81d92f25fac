//! Describes the damage in a broker's storage report.

use milena_admin::storage::StorageReport;

use super::count;

/// Damaged replicas that are named for one broker.
const REPLICAS_NAMED: usize = 20;

/// The damage on broker `id`, in `topic` or anywhere.
pub(super) fn damage(id: i32, report: &StorageReport, topic: Option<&str>) -> Vec<String> {
    let replicas = report.replicas.iter().filter(|replica| topic.is_none_or(|topic| topic == replica.topic));
    let damaged: Vec<_> = replicas.map(|replica| (replica, replica.problems())).filter(|(_, problems)| !problems.is_empty()).collect();
    let named = damaged.iter().take(REPLICAS_NAMED);
    let lines = named.map(|(replica, problems)| format!("{}-{} on broker {id}: {}", replica.topic, replica.partition, problems.join("; ")));
    let others = damaged.len().saturating_sub(REPLICAS_NAMED);
    lines.chain((others > 0).then(|| format!("broker {id} has {}", count(others, "more damaged replica")))).collect()
}
