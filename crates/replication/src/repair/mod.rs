//! Repairs damaged replicas from the other replicas of their partitions, one segment at a time.
//!
//! A suspected segment is scanned first (`inspect`). Each hole is then filled from any replica that has the batches and the same history
//! (`source`), whether or not it leads or is in sync. `fill` writes the result. A repair that finds no source is retried with a backoff.
//!
//! The same task rewrites segments to free space on a full disk (`trim`), so that no partition has two rebuilds at once.
//!
//! Not here: a lost log end, which the fetcher copies like any other records.

mod fill;
mod inspect;
mod source;
mod trim;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use milena_engine::journal::Key;
use milena_engine::types::{Monotonic, Offset};
use milena_node::runtime::io_tracker;
use milena_os::thread::Worker;
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;
use milena_storage::replica::peers::{Action, Peers};
use milena_support::Backoff;

use self::source::Sources;

const FIRST_BACKOFF: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
const SLOW_ATTEMPT: Duration = Duration::from_millis(500);
const SLOW_BACKOFF_MAX: Duration = Duration::from_secs(20);

/// Why a segment stays damaged for now.
#[derive(Debug, thiserror::Error)]
enum RepairError {
    #[error("no available replica has an intact copy of offset {0}")]
    NoSource(Offset),
    #[error("the disk has no space for a copy of the segment")]
    NoRoom,
    /// The partition was replaced, moved, compacted or removed meanwhile.
    #[error("the partition has changed")]
    Changed,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// One partition's repair.
struct Job<'a> {
    replicas: &'a Arc<Replicas>,
    partition: &'a Arc<Partition>,
    worker: &'a Worker,
}

/// Runs until it is dropped.
pub(crate) async fn run(replicas: Arc<Replicas>) {
    // The thread starts with the first damage.
    let mut worker = None;
    let mut retries: BTreeMap<Key, (Monotonic, Duration)> = BTreeMap::new();
    loop {
        let (urgent, unhealthy) = (replicas.damage.take_urgent(), replicas.unhealthy());
        let needs_work = |partition: &Arc<Partition>| partition.integrity(|it| it.is_damaged() || it.is_outdated());
        let mut earlier = std::mem::take(&mut retries);
        for partition in unhealthy.iter().filter(|partition| needs_work(partition)) {
            let (mut due, mut pause) = earlier.remove(&partition.key()).unwrap_or_default();
            if urgent.contains(&partition.key()) || due <= replicas.node.monotonic() {
                worker = worker.or_else(|| start_worker(&replicas));
                let began = replicas.node.monotonic();
                if let Some(worker) = &worker {
                    Job { replicas: &replicas, partition, worker }.attempt().await;
                }
                pause = Backoff::new(FIRST_BACKOFF, BACKOFF_MAX).after(pause);
                // An attempt that fails after scanning a segment must not keep the disk busy.
                let worked = replicas.node.monotonic().0.saturating_sub(began.0).saturating_sub(SLOW_ATTEMPT);
                due = replicas.node.monotonic() + pause + (worked * 10).min(SLOW_BACKOFF_MAX);
            }
            retries.insert(partition.key(), (due, pause));
        }
        for partition in &replicas.replication.to_trim.take() {
            worker = worker.or_else(|| start_worker(&replicas));
            if let Some(worker) = &worker {
                Box::pin(trim::run(&Job { replicas: &replicas, partition, worker })).await;
            }
        }
        let next = retries.values().map(|(due, _)| due.0).min().unwrap_or(Duration::MAX);
        tokio::select! {
            biased;
            () = replicas.damage.changed.notified() => {}
            () = replicas.replication.to_trim.filled() => {}
            () = replicas.node.os.clock.sleep_until(next) => {}
        }
    }
}

fn start_worker(replicas: &Replicas) -> Option<Worker> {
    replicas.node.os.worker("repair", 1).inspect_err(|error| tracing::error!(%error, "repair_thread_not_started")).ok()
}

impl Job<'_> {
    async fn attempt(&self) {
        let Self { replicas, partition, .. } = self;
        // Another rebuild would overwrite the staged files of a repair that is still queued.
        if partition.is_being_rewritten() || (partition.integrity(|it| it.is_outdated()) && self.recopy().await) {
            return;
        }
        let mut sources = Sources::new(replicas, partition);
        let _ = partition.change_integrity(replicas, |integrity, log| integrity.on_log_changed(log));
        let mut segments: Vec<Offset> =
            partition.integrity(|it| std::iter::successors(it.next_segment(Offset::ZERO), |last| it.next_segment(last.plus(1))).collect());
        // The active segment goes first, because rebuilding any other one reopens it.
        let active = partition.look(|log, _| log.segments().back().map(|active| active.base)).ok().flatten();
        segments.sort_by_key(|segment| Some(*segment) != active);
        for segment in segments {
            match self.repair(&mut sources, segment).await {
                Ok(fill::Done::InPlace) => {}
                // The replacement continues with the other segments.
                Ok(fill::Done::Replaced) | Err(RepairError::Changed) => return,
                Err(error) => self.on_failure(segment, &error),
            }
        }
    }

    async fn repair(&self, sources: &mut Sources<'_>, segment: Offset) -> Result<fill::Done, RepairError> {
        if !self.partition.integrity(|it| it.is_suspected(segment)) {
            sources.check_any_hole(segment).await?;
        }
        let inspection = self.on_disk(move |replicas, partition| inspect::inspect(replicas, partition, segment)).await?;
        fill::fill(self, sources, inspection).await
    }

    fn on_failure(&self, segment: Offset, error: &RepairError) {
        let Self { replicas, partition, .. } = self;
        if let RepairError::Io(error) = error
            && error.kind() != io::ErrorKind::NotFound
            && !milena_os::disk::is_out_of_space(error)
            && !milena_os::disk::is_out_of_descriptors(error)
        {
            return replicas.on_disk_error(partition, error);
        }
        if partition.change_integrity(replicas, |integrity, _| integrity.on_repair_failed()) == Ok(true) {
            tracing::warn!(topic = %partition.topic, partition = partition.index.get(), segment = segment.get(), reason = %error, "repair_postponed");
        }
    }

    /// Empties an outdated replica, once a leader without holes can refill it. Returns whether it has begun.
    async fn recopy(&self) -> bool {
        let Some(leader) = self.partition.following() else { return false };
        let status = Peers::of(&self.replicas.node, self.partition).call(leader, Action::Status).await;
        let committed = self.partition.high_watermark().get();
        status.is_some_and(|status| !status.is_damaged && status.high_watermark >= committed)
            && self.partition.start_over(self.replicas, leader)
    }

    /// Runs blocking work on the repair thread.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Replicas, &Partition) -> Result<T, RepairError> + Send + 'static,
    ) -> Result<T, RepairError> {
        let given_up = self.replicas.log_directories.given_up(self.partition.site().files.folder());
        let (replicas, partition) = (Arc::clone(self.replicas), Arc::clone(self.partition));
        let done = io_tracker::run_unless(given_up, self.worker, move || work(&replicas, &partition)).await;
        match done.ok().flatten().ok_or(RepairError::Changed)? {
            Err(_) if self.partition.is_out_of_service() => Err(RepairError::Changed),
            result => result,
        }
    }
}
