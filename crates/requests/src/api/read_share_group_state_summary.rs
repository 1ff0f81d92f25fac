//! ReadShareGroupStateSummary (87): the epochs and start offset of share partitions. Without state, the start offset is -1.
//!
//! Versions
//! - 1: the number of finished records after the start offset (KIP-1226).

use milena_protocol::messages::read_share_group_state_summary_request::ReadShareGroupStateSummaryRequest;
use milena_protocol::messages::read_share_group_state_summary_response::{
    PartitionResult, ReadShareGroupStateSummaryResponse, ReadStateSummaryResult,
};

use super::share_state::state_api;

state_api!(ReadShareGroupStateSummaryRequest => ReadShareGroupStateSummaryResponse { ReadStateSummaryResult }, |context, key, asked| {
    let summary = context.broker.coordinator.serve_share_summary(context.node, &key?).await?;
    Ok(summary.map_or(PartitionResult { start_offset: -1, ..Default::default() }, |summary| PartitionResult {
        state_epoch: summary.state_epoch,
        leader_epoch: summary.leader_epoch.get(),
        start_offset: summary.start.get(),
        delivery_complete_count: i32::try_from(summary.finished).unwrap_or(i32::MAX),
        ..Default::default()
    }))
});
