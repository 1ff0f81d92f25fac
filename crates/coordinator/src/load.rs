//! Loading a shard: its machine from its partition's records.
//!
//! Not here: waiting for the records to be committed; whoever asks the loaded machine waits for that (B1).

use std::sync::Arc;

use milena_control::cluster::NodeContext;
use milena_engine::group::records::Written;
use milena_engine::replica::fetch_session::Want;
use milena_engine::replica::view::Isolation;
use milena_engine::types::{Offset, ProducerId, Timestamp};
use milena_node::log::FileSlice;
use milena_protocol::batch::{self, ControlType};
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;
use milena_storage::replica::partition::read::Ask;
use milena_storage::replica::partition::verifying::Access;

use super::machine::Machine;

/// Most bytes that one batch of this topic may inflate to.
const INFLATED_MAX: usize = 256 * 1024 * 1024;

#[derive(Debug)]
pub(crate) struct Loaded<M> {
    pub(crate) machine: M,
    /// One past the last record replayed.
    pub(crate) end: Offset,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error("the partition cannot be read: {0:?}")]
    Read(milena_node::runtime::refusal::Refusal),
    #[error("a file cannot be read: {0}")]
    File(#[from] std::io::Error),
    #[error("at offset {offset}: {what}")]
    Damaged { offset: Offset, what: String },
}

/// An active machine without state, if the partition has no records.
pub(crate) fn of_nothing<M: Machine>(node: &NodeContext, partition: &Partition) -> Option<Loaded<M>> {
    if partition.awaits_store() {
        return None;
    }
    // A fetcher may have reserved offsets that it has yet to write.
    let view = partition.look(|log, view| (view.log_start == log.reserved_end()).then_some(view)).ok()??;
    let mut machine = M::new(node);
    let decision = machine.activate(node, node.now());
    assert!(M::records(&decision).is_empty(), "an empty shard has nothing to record");
    Some(Loaded { machine, end: view.log_end })
}

/// Reads the partition from its start to its end, in pieces of [`Machine::load_buffer_bytes`].
pub(crate) async fn load<M: Machine>(replicas: &Replicas, partition: &Arc<Partition>) -> Result<Loaded<M>, LoadError> {
    let started = replicas.node.now().monotonic;
    let mut machine = M::new(&replicas.node);
    let view = partition.view().map_err(|error| LoadError::Read(error.into()))?;
    let (mut from, end) = (view.log_start, view.high_watermark);
    let mut bytes = Vec::new();
    while from < end {
        let Some(slice) = read::<M>(replicas, partition, from)? else { break };
        partition.site().files.read(&slice, &mut bytes)?;
        from = replay(&mut machine, &bytes, from)?;
        // Others of this worker thread have waited long enough.
        tokio::task::yield_now().await;
    }
    let took = replicas.node.now().monotonic - started;
    tracing::debug!(partition = partition.index.get(), end = end.get(), took_ms = took.as_millis(), "{}", M::EVENTS.loaded);
    Ok(Loaded { machine, end: from.max(end) })
}

fn read<M: Machine>(replicas: &Replicas, partition: &Partition, from: Offset) -> Result<Option<FileSlice>, LoadError> {
    let ask = Ask {
        isolation: Isolation::ReadUncommitted,
        want: Want { fetch_offset: from, max_bytes: i32::MAX, current_leader_epoch: -1, last_fetched_epoch: -1 },
        max_bytes: M::load_buffer_bytes(&replicas.node),
        one_at_least: true,
    };
    Ok(partition.read_with(replicas, ask, Access::Verified).map_err(LoadError::Read)?.slice)
}

/// Replays whole batches; returns one past the last.
fn replay<M: Machine>(machine: &mut M, bytes: &[u8], from: Offset) -> Result<Offset, LoadError> {
    let mut next = from;
    let mut scratch = Vec::new();
    for raw in batch::batches(bytes) {
        let damaged = |what: String| LoadError::Damaged { offset: next, what };
        let raw = raw.map_err(|error| damaged(error.to_string()))?;
        let records = raw.records(INFLATED_MAX, &mut scratch).map_err(|error| damaged(error.to_string()))?;
        // Before Kafka 0.11 a batch had no header, and nobody transactions; compaction may have left it.
        let (producer, is_transactional, is_control) = raw.header().map_or((ProducerId::NONE, false, false), |header| {
            (ProducerId(header.producer_id), header.is_transactional(), header.is_control())
        });
        let written = if is_transactional { Written::InTransactionOf(producer) } else { Written::Plainly };
        for record in records {
            let record = record.map_err(|error| damaged(error.to_string()))?;
            // A record without key says nothing about any group.
            let Some(key) = record.key else { continue };
            if is_control {
                machine.replay_end_of_transaction(producer, ControlType::of_key(key) == Some(ControlType::Commit));
                continue;
            }
            match M::decode(key, record.value) {
                Ok(Some(fact)) if record.offset >= from.get() => machine.replay(fact, written, Timestamp(record.timestamp)),
                Ok(Some(_)) => {}
                Ok(None) => tracing::warn!(offset = record.offset, "{}", M::EVENTS.unknown_record),
                Err(error) => return Err(damaged(error.to_string())),
            }
        }
        next = Offset(raw.last_offset()).plus(1);
    }
    Ok(next)
}
