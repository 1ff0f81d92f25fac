//! Sets Kafka's replication throttle for a batch of moves, and restores the previous values afterwards.

use anyhow::ensure;
use milena_admin::throttle::{self, ThrottleError, Transfer, Transfers, Undo};
use milena_client::admin::Admin;
use milena_support::CollectByInsert;

use super::moves::partition_of;
use super::plan::{BrokerState, Move};
use super::snapshot::Snapshot;

/// Returns the offline brokers and deleted topics that were skipped. If this fails or is cancelled, [`remove`] undoes the part that was set.
pub(super) async fn apply(
    admin: &Admin,
    snapshot: &Snapshot,
    moves: &[Move],
    bytes_per_second: u64,
    undo: &mut Undo,
) -> Result<Vec<ThrottleError>, ThrottleError> {
    let mut transfers = Transfers::new();
    for change in moves.iter().filter(|change| change.added().next().is_some()) {
        transfers.entry(partition_of(change)).or_insert_with(|| Transfer::from_replicas(&change.from)).move_to(&change.to);
    }
    let down = snapshot.brokers.iter().filter(|(_, broker)| broker.state() == BrokerState::Down).map(|(id, _)| *id).collect_by_insert();
    throttle::limit_replication(admin, &transfers, &down, bytes_per_second, Some(undo)).await
}

/// A topic that has been deleted needs no change.
pub(super) async fn remove(admin: &Admin, undo: Undo) -> anyhow::Result<()> {
    let remaining = undo.restore(admin).await.into_iter().filter(|error| !matches!(error, ThrottleError::UnknownTopic { .. }));
    let failures: Vec<String> = remaining.map(ThrottleError::into_parts).map(|(resource, error)| format!("{resource}: {error}")).collect();
    ensure!(failures.is_empty(), "cannot remove the throttle; delete the *.replication.throttled.* options of {}", failures.join("; "));
    Ok(())
}
