//! Removes the stray directories of partitions that were reassigned, once the partition's leader has their records (`engine/replica/stray`).

use std::sync::Arc;
use std::time::Duration;

use milena_engine::journal::Key;
use milena_engine::replica::stray::{LastBatch, Successor};
use milena_engine::types::Offset;
use milena_support::Backoff;

use crate::replica::Replicas;
use crate::replica::log_dirs::strays::StrayLog;
use crate::replica::peers::{Action, Peers};

const FIRST_PAUSE: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// Runs until it is dropped.
pub async fn run(replicas: Arc<Replicas>) {
    let mut pause = FIRST_PAUSE;
    loop {
        let has_remaining = remove_redundant(&replicas).await;
        tokio::select! {
            biased;
            () = replicas.replication.stray_added.notified() => pause = FIRST_PAUSE,
            () = replicas.node.os.clock.sleep(pause), if has_remaining => pause = Backoff::new(FIRST_PAUSE, PAUSE_MAX).after(pause),
        }
    }
}

/// Returns whether a later attempt may remove more.
async fn remove_redundant(replicas: &Arc<Replicas>) -> bool {
    let listing = Arc::clone(replicas);
    let Some(Ok(strays)) = replicas.background.run(move || listing.log_directories.stray_logs()).await else { return true };
    let mut has_remaining = false;
    for stray in strays {
        if replicas.node.image().topic_or_held(stray.topic_id).is_none() {
            continue;
        }
        let (reading, folder) = (Arc::clone(replicas), stray.folder.clone());
        let Some(Ok(last)) = replicas.background.run(move || reading.log_directories.last_batch(&folder)).await else { continue };
        let is_redundant = match last {
            Some(last) => successor(replicas, &stray, &last).await.is_some_and(|leader| last.is_continued_by(&leader)),
            None => true,
        };
        if is_redundant {
            let removing = Arc::clone(replicas);
            replicas.background.run(move || remove(&removing, &stray)).await;
        } else {
            has_remaining = true;
        }
    }
    has_remaining
}

async fn successor(replicas: &Arc<Replicas>, stray: &StrayLog, last: &LastBatch) -> Option<Successor> {
    let (image, key) = (replicas.node.image(), Key { topic: stray.topic_id, partition: stray.index });
    let (leader, offsets) = (image.topic_or_held(key.topic)?.partitions.get(&key.partition)?.leader?, last.run.offsets.clone());
    let (status, run) = if leader == replicas.node.id() {
        let partition = replicas.partition(key)?;
        (partition.peer_status(last.offset())?, replicas.background.run(move || partition.first_run(offsets)).await?.ok()?)
    } else {
        let mut peers = Peers::among(&replicas.node, key, [&leader]);
        let run = peers.call(leader, Action::Digest { offsets: offsets.start.get()..offsets.end.get() }).await?.run();
        (peers.call(leader, Action::Witness { probe: last.offset().get() }).await?, run)
    };
    let (start, compacted_below) = (Offset(status.log_start), Offset(status.compacted_below));
    let unclean_epoch = image.unclean_epoch(key.topic, key.partition);
    Some(Successor { start, witness: status.witness(), run, compacted_below, is_damaged: status.is_damaged, unclean_epoch })
}

fn remove(replicas: &Replicas, stray: &StrayLog) {
    let (directories, folder) = (&replicas.log_directories, stray.folder.display());
    if directories.is_staged(&stray.folder) {
        return;
    }
    match directories.drop_folder(&stray.folder, &stray.topic, stray.index, replicas.node.os.entropy.uuid()) {
        Ok(()) => tracing::info!(%folder, bytes = stray.bytes, "reassigned_replica_removed"),
        Err(error) => tracing::warn!(%folder, %error, "stray_not_removed"),
    }
}
