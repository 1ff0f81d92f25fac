//! Removes the snapshots that the table's properties let expire, and then the files that only they had (I4).

use std::collections::{BTreeSet, HashSet};

use milena_connect_api::Result;
use milena_connect_api::support::wall_clock_ms;

use super::Run;
use super::reachable::{InUse, Reachable};
use crate::catalog::{Outcome, Table};
use crate::format::metadata::{MAIN, Metadata, Snapshot, Update};
use crate::snapshot::{self, Attempts};
use crate::storage;

/// Iceberg's default.
const DEFAULT_MAX_AGE_MS: i64 = 5 * 86_400_000;
/// The most snapshots that one run removes.
const MAX_EXPIRED: usize = 2000;

/// Returns the table as it is afterwards.
pub(super) async fn run(run: &Run<'_>, mut table: Table, reachable: &mut Reachable) -> Result<Table> {
    if expired(&table.metadata, wall_clock_ms())?.is_empty() {
        return Ok(table);
    }
    let turn = run.handle.commit_turn.lock().await;
    let mut attempts = Attempts::default();
    let mut removed = loop {
        table = table.reload(run.catalog).await?;
        let snapshots = expired(&table.metadata, wall_clock_ms())?;
        if snapshots.is_empty() {
            return Ok(table);
        }
        let update = Update::RemoveSnapshots(snapshots.iter().map(|snapshot| snapshot.snapshot_id).collect());
        match run.catalog.commit(&table, &update).await? {
            Outcome::Conflict => attempts.back_off().await?,
            Outcome::Committed | Outcome::Unknown(_) => break snapshots,
        }
    };
    drop(turn);
    // Only what the table shows now proves that a snapshot is gone.
    table = table.reload(run.catalog).await?;
    removed.retain(|snapshot| table.metadata.snapshot(snapshot.snapshot_id).is_none());
    let files = delete_files(&table, &removed, &reachable.files(&table).await?).await?;
    tracing::info!(table = %table.name, snapshots = removed.len(), files, "table_snapshots_expired");
    Ok(table)
}

/// The snapshots to remove, oldest first. Tags and the whole history of other branches stay.
fn expired(metadata: &Metadata, now: i64) -> Result<Vec<Snapshot>> {
    let main = metadata.refs.get(MAIN);
    let table_age = metadata.property("history.expire.max-snapshot-age-ms", DEFAULT_MAX_AGE_MS)?;
    let table_count = metadata.property("history.expire.min-snapshots-to-keep", 1)?;
    let max_age = main.and_then(|main| main.max_snapshot_age_ms).unwrap_or(table_age);
    let min_count = main.and_then(|main| main.min_snapshots_to_keep).unwrap_or(table_count);
    let is_recent = |snapshot: &Snapshot| snapshot.timestamp_ms >= now.saturating_sub(max_age);
    let mut kept = HashSet::new();
    // A query that has just begun may read a snapshot that was current until recently, however old it is.
    let mut is_child_recent = true;
    for (snapshot, index) in metadata.ancestry(metadata.head_id()).zip(0..) {
        kept.extend((index < min_count || is_child_recent).then_some(snapshot.snapshot_id));
        is_child_recent &= is_recent(snapshot);
    }
    for (_, reference) in metadata.refs.iter().filter(|(name, _)| *name != MAIN) {
        let count = if reference.kind == "tag" { 1 } else { usize::MAX };
        kept.extend(metadata.ancestry(Some(reference.snapshot_id)).take(count).map(|snapshot| snapshot.snapshot_id));
    }
    let mut expired = Vec::from_iter(metadata.snapshots.iter().filter(|it| !kept.contains(&it.snapshot_id) && !is_recent(it)));
    expired.sort_by_key(|snapshot| snapshot.sequence_number);
    Ok(expired.into_iter().take(MAX_EXPIRED).cloned().collect())
}

/// Returns how many files it has deleted.
async fn delete_files(table: &Table, snapshots: &[Snapshot], in_use: &InUse) -> Result<usize> {
    let mut unused = BTreeSet::new();
    for snapshot in snapshots.iter().filter(|snapshot| !in_use.has(&snapshot.manifest_list)) {
        for manifest in snapshot::manifests(table, Some(snapshot)).await? {
            if !in_use.has(&manifest.path) && unused.insert(manifest.path.clone()) {
                let files = snapshot::entries(table, &manifest).await?.into_iter().map(|entry| entry.file.path);
                unused.extend(files.filter(|path| !in_use.has(path)));
            }
        }
        unused.insert(snapshot.manifest_list.clone());
    }
    // A file elsewhere may have been imported, and still belong to its owner.
    let location = format!("{}/", table.metadata.location);
    let (bucket, directory) = storage::split(&location)?;
    let is_inside = |uri: &str| storage::split(uri).is_ok_and(|(other, path)| other == bucket && path.starts_with(directory));
    unused.retain(|uri| is_inside(uri) || crate::naming::created_ms(&table.metadata, uri).is_some());
    for uri in &unused {
        table.storage.delete(uri).await?;
    }
    Ok(unused.len())
}
