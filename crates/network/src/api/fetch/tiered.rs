//! The parts of a fetch that concern the object store: a consumer's downloads, and sending followers there.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use milena_config::broker::{FOLLOWER_FETCH_LAST_TIERED_OFFSET_ENABLE, REMOTE_FETCH_MAX_WAIT_MS};
use milena_engine::replica::view::Isolation;
use milena_engine::tier::Kind;
use milena_engine::types::{Offset, Waiter};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::extensions;
use milena_protocol::messages::fetch_response::PartitionData;
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;
use milena_storage::replica::partition::read::{Ask, Read};
use milena_storage::replica::tier::TierError;
use milena_storage::replica::tier::read::LoadedPart;
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::{Found, Item};

/// A read from the store that wakes the fetch when it ends. Dropping it leaves the transfers running for the next fetch.
#[derive(Debug)]
pub(super) struct Download(oneshot::Receiver<Result<LoadedPart, TierError>>);

pub(super) fn max_wait(replicas: &Replicas) -> Duration {
    Duration::from_millis(replicas.node.options.config().settings.get(REMOTE_FETCH_MAX_WAIT_MS).unsigned_abs().into())
}

impl Item {
    /// Replaces what the local log has found, if the store serves the position.
    pub(super) fn look_in_tier(&mut self, replicas: &Replicas, ask: Ask, by: Waiter) {
        let (download, Ok(partition)) = (self.download.take(), &self.place) else { return };
        if ask.isolation == Isolation::Replica {
            let is_empty = ask.want.last_fetched_epoch < 0 && ask.want.fetch_offset == partition.log_start();
            if is_empty && matches!(self.found, Found::Read(_)) && skipped_to(replicas, partition) > Some(ask.want.fetch_offset) {
                self.found = Found::Refused(ErrorCode::OffsetMovedToTieredStorage);
            }
        } else if matches!(self.found, Found::Refused(ErrorCode::OffsetMovedToTieredStorage)) {
            (self.found, self.download) = match read(replicas, partition, (ask, by), download) {
                Ok(found) => found,
                Err(refusal) => (Found::Refused(refusal.error), None),
            };
        }
    }
}

fn read(
    replicas: &Replicas,
    partition: &Partition,
    (ask, by): (Ask, Waiter),
    download: Option<Box<Download>>,
) -> Result<(Found, Option<Box<Download>>), Refusal> {
    let view = partition.view()?;
    let found = |(records, aborted)| {
        Found::Tiered(Box::new((Read { view, slice: None, aborted, diverging: None, at_once: false, cold: None, fresh: false }, records)))
    };
    let nothing = || found((Bytes::new(), Vec::new()));
    if ask.max_bytes == 0 && !ask.one_at_least {
        return Ok((nothing(), None));
    }
    if let Some(mut download) = download {
        return match download.0.try_recv() {
            Ok(part) => Ok((found(part?.slice(ask)), None)),
            Err(TryRecvError::Empty) => Ok((nothing(), Some(download))),
            Err(TryRecvError::Closed) => Err(Refusal::storage()),
        };
    }
    let (tier, key, waiters) = (Arc::clone(replicas.tier()?), partition.key(), Arc::clone(&replicas.waiters));
    let offsets = ask.want.fetch_offset..partition.local_start();
    let mut reading = Box::pin(async move { tier.read(key, offsets).await });
    // Cached records must not wait for a task, or partitions with local records would always end the fetch first.
    if let Some(part) = reading.as_mut().now_or_never() {
        return Ok((found(part?.slice(ask)), None));
    }
    let (mut sender, receiver) = oneshot::channel();
    tokio::spawn(async move {
        tokio::select! {
            biased;
            part = reading => drop(sender.send(part)),
            () = sender.closed() => return,
        }
        waiters.wake(&[by]);
    });
    Ok((nothing(), Some(Box::new(Download(receiver)))))
}

/// The end of the tier, if an empty follower is to start there (KIP-1023).
fn skipped_to(replicas: &Replicas, partition: &Partition) -> Option<Offset> {
    let tier = replicas.tier.as_ref()?;
    let manifest = tier.known_manifest(partition.key()).filter(|it| it.kind == Kind::Tier && !it.segments().is_empty())?;
    let is_own = partition.look(|log, _| manifest.agreed_end(log) == manifest.end()).unwrap_or(false);
    (is_own && tier.option(FOLLOWER_FETCH_LAST_TIERED_OFFSET_ENABLE)).then(|| manifest.end())
}

/// Adds the log start, and the first offset at which the follower may continue.
pub(super) fn report_move(replicas: &Replicas, partition: &Partition, data: &mut PartitionData) {
    if data.error_code == ErrorCode::OffsetMovedToTieredStorage.code() {
        data.log_start_offset = if partition.is_start_confirmed() { partition.log_start() } else { Offset::NONE }.get();
        let continues_at = partition.local_start().max(skipped_to(replicas, partition).unwrap_or_default());
        data.unknown_tagged_fields = vec![extensions::CONTINUATION.with(continues_at.get().to_be_bytes().to_vec())];
    }
}
