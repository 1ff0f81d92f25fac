//! Copies the outbox to the audit log's topic, while this broker leads it.
//!
//! Each event is written once. The controller forgets events only after the topic has committed them. A new leader reads the key of its
//! last record and then catches up with the metadata, so the outbox either has that event or only later ones.

use std::sync::Arc;
use std::time::Duration;

use milena_control::cluster::NodeContext;
use milena_coordinator::own_writes;
use milena_coordinator::queues::ask;
use milena_engine::metadata::{AUDIT_TOPIC, AuditStep};
use milena_engine::replica::view::Isolation;
use milena_engine::types::{Offset, PartitionIndex};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::batch::{self, BatchBuilder, BatchOptions};
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;
use milena_storage::replica::partition::role::Tenure;
use milena_support::lock;

use super::{Audit, commit};

const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A batch takes no further event beyond this size.
const BATCH_BYTES: usize = 512 * 1024;
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);

/// What a leader knows about its log.
#[derive(Debug)]
struct Position {
    partition: Arc<Partition>,
    tenure: Tenure,
    /// The first event that the log lacks.
    next: u64,
}

/// Runs until it is dropped.
pub async fn run(audit: &Audit, replicas: &Replicas) {
    let (node, mut position, mut has_warned) = (&*replicas.node, None, false);
    loop {
        let image = node.image();
        let first = image.outbox().ready_from(0).next().map(|(sequence, _)| sequence);
        note_first(audit, node, first);
        let led = replicas.partitions.hosted().by_name(AUDIT_TOPIC).and_then(|topic| topic.led(PartitionIndex(0)).ok().cloned());
        let drained = match (first, led) {
            (None, _) => {
                let next = Offset(image.offset().get() + 1);
                drop(image);
                node.cluster.published.reached(next).await;
                continue;
            }
            (Some(_), Some(partition)) => Box::pin(drain(replicas, partition, &mut position)).await,
            (Some(_), None) => {
                node.os.clock.sleep(RETRY_PAUSE).await;
                // The controller creates the topic with any request, once enough brokers are live.
                if node.image().topic(AUDIT_TOPIC).is_some() { Ok(()) } else { trim(node, 0).await }
            }
        };
        if let Err(refusal) = &drained {
            if !has_warned {
                tracing::warn!(error = refusal.error.name(), reason = refusal.message, "audit_events_delayed");
            }
            node.os.clock.sleep(RETRY_PAUSE).await;
        }
        has_warned = drained.is_err();
    }
}

fn note_first(audit: &Audit, node: &NodeContext, first: Option<u64>) {
    let mut waiting = lock(&audit.first_waiting);
    if waiting.map(|(sequence, _)| sequence) != first {
        *waiting = first.map(|sequence| (sequence, node.monotonic()));
    }
}

async fn trim(node: &NodeContext, below: u64) -> Result<(), Refusal> {
    commit(node, node.os.entropy.uuid(), AuditStep::Trim { below }).await
}

/// Writes one batch. After an error `position` is `None`, because the batch may be in the log.
async fn drain(replicas: &Replicas, partition: Arc<Partition>, position: &mut Option<Position>) -> Result<(), Refusal> {
    let node = &replicas.node;
    let tenure = partition.tenure().ok_or(Refusal::of(ErrorCode::NotLeaderOrFollower))?;
    let mut current = match position.take().filter(|known| Arc::ptr_eq(&known.partition, &partition) && known.tenure == tenure) {
        Some(known) => known,
        None => Position { next: find_next(replicas, &partition, tenure).await?, partition, tenure },
    };
    let (image, mut builder, first) = (node.image(), BatchBuilder::new(BatchOptions::default()), current.next);
    for (sequence, ready) in image.outbox().ready_from(first) {
        if builder.uncompressed_size() >= BATCH_BYTES {
            break;
        }
        let appended = builder.append(node.now().wall.get(), Some(ready.key.as_bytes()), Some(ready.event.as_bytes()), &[]);
        appended.map_err(|error| Refusal::because(ErrorCode::UnknownServerError, &error))?;
        current.next = sequence + 1;
    }
    if current.next > first {
        own_writes::append(replicas, (&current.partition, tenure), builder.build(), COMMIT_TIMEOUT).await?;
    }
    let committed = position.insert(current).next;
    trim(node, committed).await
}

/// Returns once the whole log is committed.
async fn find_next(replicas: &Replicas, partition: &Arc<Partition>, tenure: Tenure) -> Result<u64, Refusal> {
    let (node, end) = (&replicas.node, partition.log_end());
    let is_committed = partition.wait_committed(replicas, (tenure, end), node.monotonic() + COMMIT_TIMEOUT).await;
    if !is_committed.map_err(|why| Refusal::of(why.into()))? {
        return Err(Refusal::of(ErrorCode::RequestTimedOut));
    }
    let last = last_key(replicas, partition, end).await?;
    trim(node, 0).await?;
    let image = node.image();
    let written = image.outbox().ready_from(0).find(|(_, ready)| last.as_deref() == Some(ready.key.as_bytes()));
    Ok(written.map_or(0, |(sequence, _)| sequence + 1))
}

/// The key of the last event below `end`. An operator's transaction markers may follow it.
async fn last_key(replicas: &Replicas, partition: &Arc<Partition>, mut end: Offset) -> Result<Option<Vec<u8>>, Refusal> {
    while end > partition.log_start() {
        end = end.plus(-1);
        let (bytes, _) = partition.read_bytes(replicas, ask(Isolation::ReadUncommitted, end, 1)).await?;
        let raw = batch::batches(&bytes).next().and_then(Result::ok).ok_or_else(Refusal::storage)?;
        if !raw.header().map_err(|_| Refusal::storage())?.is_control() {
            let mut scratch = Vec::new();
            let records = raw.records(usize::MAX, &mut scratch).map_err(|_| Refusal::storage())?;
            return Ok(records.map_while(Result::ok).last().and_then(|record| record.key.map(<[u8]>::to_vec)));
        }
    }
    Ok(None)
}
