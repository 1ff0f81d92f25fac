//! Release 0.6.0 forgets a repair without ending it. Its stage would take all later changes, and never be published.

use milena_connect_api::support::Assignment;

use crate::Result;
use crate::copy::SourceTable;
use crate::copy::cluster::Cluster;

/// Marks each table with such a stage as lost, so that it is copied again. `written` are the sink's offsets in `topics`.
pub(crate) async fn mark_abandoned(cluster: &Cluster, tables: &mut [SourceTable], topics: &[String], written: &[Assignment]) -> Result<()> {
    for table in tables.iter_mut().filter(|table| table.has_stage && !table.is_being_staged && topics.contains(&table.topic)) {
        table.is_lost |= !cluster.has_end_marker(&table.topic, written).await?;
    }
    Ok(())
}
