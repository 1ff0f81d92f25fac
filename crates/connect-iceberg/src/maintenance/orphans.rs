//! Removes the files of commits that never happened (I4).
//!
//! Only the sink's own files for this table are considered, and only if they are much older than the current snapshot. A commit on
//! top of an earlier snapshot fails, and one on top of this snapshot or a later one refuses files of that age. The files of a stage
//! can be of any age, so a table that has one is left alone.

use milena_connect_api::Result;
use milena_connect_api::support::wall_clock_ms;

use super::reachable::Reachable;
use crate::catalog::{Table, stage};
use crate::naming;
use crate::snapshot::MAX_FILE_AGE_MS;

/// The difference from the age of a committed file allows for wrong clocks.
const MIN_AGE_MS: i64 = 4 * MAX_FILE_AGE_MS;

pub(super) async fn remove(table: &Table, reachable: &mut Reachable) -> Result<()> {
    let metadata = &table.metadata;
    let Some(head) = metadata.head().filter(|_| stage::path_of(metadata).is_none()) else { return Ok(()) };
    let limit = head.timestamp_ms.min(wall_clock_ms()) - MIN_AGE_MS;
    let mut old = Vec::new();
    for directory in [naming::data_directory(metadata), naming::metadata_directory(metadata)] {
        for file in table.storage.list(&directory, &naming::table_prefix(metadata)).await? {
            if naming::created_ms(metadata, &file.name).is_some_and(|created| created.max(file.modified_ms) < limit) {
                old.push(format!("{directory}/{}", file.name));
            }
        }
    }
    if old.is_empty() {
        return Ok(());
    }
    let in_use = reachable.files(table).await?;
    old.retain(|uri| !in_use.has(uri));
    for uri in &old {
        table.storage.delete(uri).await?;
    }
    if !old.is_empty() {
        tracing::info!(table = %table.name, files = old.len(), "table_orphans_removed");
    }
    Ok(())
}
