//! Runs queued truncations on the housekeeping thread, which keeps retention away from their files.
//!
//! A failover can truncate many partitions, so each batch shares its journal fences and checkpoints. `replica/partition/truncating`
//! explains the order of the steps.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use milena_engine::journal::Key;
use milena_storage::maintenance::{Maintenance, hosting};
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;
use milena_storage::replica::partition::truncating::Truncating;
use milena_support::CollectByInsert;
use tokio::sync::oneshot;

/// Partitions per batch. None of them serves or fetches until its batch is complete.
const BATCH_MAX: usize = 64;
/// How long a batch may take after a hung housekeeping thread was replaced.
const AFTER_HANG_LIMIT: Duration = Duration::from_secs(120);

pub(crate) async fn run(maintenance: Arc<Maintenance>, on_replaced: impl Fn()) {
    loop {
        maintenance.replicas.replication.to_truncate.filled().await;
        for batch in maintenance.replicas.replication.to_truncate.take().chunks(BATCH_MAX) {
            let (working, partitions, (done, finished)) = (Arc::clone(&maintenance), batch.to_vec(), oneshot::channel());
            let job = move || {
                truncate(&working, &partitions);
                let _ = done.send(());
            };
            // This also returns when any disk hangs and the thread is replaced. The job may still run on the new one.
            maintenance.replicas.background.run(job).await;
            let completed = tokio::select! {
                biased;
                finished = finished => finished.is_ok(),
                () = maintenance.node.os.clock.sleep(AFTER_HANG_LIMIT) => false,
            };
            // A partition on a healthy disk must not stay assigned without replicating.
            if let Some(stuck) = batch.iter().find(|partition| !completed && !maintenance.replicas.is_offline(partition)) {
                maintenance.node.stopping.fail(format!("the truncation of {}-{} did not complete", stuck.topic, stuck.index));
            }
            on_replaced();
        }
    }
}

fn truncate(maintenance: &Maintenance, partitions: &[Arc<Partition>]) {
    let begun: Vec<Truncating<'_>> = partitions
        .iter()
        .filter_map(|partition| unless_failed(&maintenance.replicas, partition, partition.sync_for_truncation(&maintenance.replicas))?)
        .collect();
    let keys: Vec<Key> = begun.iter().map(|it| Key { topic: it.partition.topic_id, partition: it.partition.index }).collect();
    // An error here and below means that the broker cannot continue without the directory, and is stopping.
    if maintenance.replicas.fence_journals(&keys).is_err() {
        return;
    }
    let online = || begun.iter().filter(|it| !maintenance.replicas.is_offline(it.partition));
    online().for_each(|truncating| truncating.close(&maintenance.replicas));
    maintenance.mover.on_called_off();
    let directories: BTreeSet<_> = online().map(|it| it.partition.site().files.directory().to_owned()).collect_by_insert();
    for directory in directories {
        if maintenance.replicas.write_checkpoints_in(&directory).and_then(|()| maintenance.replicas.write_cleaned_in(&directory)).is_err() {
            return;
        }
    }
    let reopen = |it: &Truncating<'_>| {
        Some((Arc::clone(it.partition), Arc::new(unless_failed(&maintenance.replicas, it.partition, it.reopen(&maintenance.replicas))?)))
    };
    let truncations = online().filter(|truncating| !truncating.is_repair()).count();
    let replacements: Vec<_> = online().filter_map(reopen).collect();
    // Removing a partition waits for its truncation while it holds the table.
    drop(begun);
    maintenance.node.metrics.replica_truncations.add(truncations as u64);
    hosting::replace(maintenance, replacements);
    // The marks were lowered to the start of each cut segment. A failure has been reported.
    let _ = maintenance.replicas.write_high_watermarks();
}

fn unless_failed<T>(replicas: &Replicas, partition: &Partition, result: io::Result<T>) -> Option<T> {
    let report = |error: &io::Error| {
        let why = format_args!("truncating {}-{}: {error}", partition.topic, partition.index);
        replicas.on_directory_error(partition.site().files.directory(), &why);
    };
    result.inspect_err(report).ok()
}
