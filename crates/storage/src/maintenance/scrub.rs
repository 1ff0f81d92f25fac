//! The scrub: reads every stored batch from the device (`pass`) and compares the replicas (`compare`), so that damage is found before the
//! other replicas are damaged too.
//!
//! In the background it takes the replica that was scrubbed longest ago, once `milena.scrub.interval.ms` has passed for it, at
//! `milena.scrub.bytes.per.second`. A requested scrub goes first and is not throttled. A segment with damage is left to the repair task.

mod compare;
pub mod pass;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use milena_config::broker::{SCRUB_BYTES_PER_SECOND, SCRUB_INTERVAL_MS};
use milena_engine::journal::Key;
use milena_engine::types::{Offset, Timestamp};
use milena_node::runtime::io_tracker;
use milena_os::thread::Worker;
use milena_reports::storage::ScrubProgress;
use milena_support::lock;
use tokio::sync::Notify;

use self::compare::{Comparison, Coverage};
use self::pass::{Pass, TURN_BYTES};
use super::Maintenance;
use crate::replica::Replicas;
use crate::replica::partition::Partition;

/// The longest wait before the scrub looks for due replicas again.
const IDLE_MAX: Duration = Duration::from_secs(3600);
/// Divides the rate while a disk is at its limit. The scrub never stops, because such a load can last.
const SATURATED_SLOWDOWN: u32 = 4;
/// Further requests are refused.
const REQUESTS_MAX: usize = 64;
/// How often a requested scrub starts a replica again.
const RESTARTS_MAX: u32 = 8;
/// The name of the metadata log in reports.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// The queue of requested scrubs.
#[derive(Debug, Default)]
pub struct Scrub {
    state: Mutex<(VecDeque<Option<String>>, ScrubProgress)>,
    wake: Notify,
}

impl Scrub {
    fn state(&self) -> MutexGuard<'_, (VecDeque<Option<String>>, ScrubProgress)> {
        lock(&self.state)
    }

    /// Queues a scrub of `topic`, or of everything. Returns `false` if too many are queued.
    pub fn request(&self, topic: Option<String>) -> bool {
        let (requests, progress) = &mut *self.state();
        let has_room = requests.len() < REQUESTS_MAX;
        if has_room {
            requests.push_back(topic);
            progress.requested += 1;
            self.wake.notify_one();
        }
        has_room
    }

    pub fn progress(&self) -> ScrubProgress {
        self.state().1.clone()
    }

    /// The options have changed.
    pub fn look_again(&self) {
        self.wake.notify_one();
    }
}

/// A scrub of one replica that can be paused.
#[derive(Debug)]
struct Job {
    pass: Pass,
    comparison: Comparison,
}

/// What one turn has achieved.
#[derive(Debug)]
enum Turn {
    Paused {
        job: Box<Job>,
        bytes: u64,
    },
    Complete(Coverage),
    /// The replica cannot be read, or has been replaced.
    Failed,
}

impl Job {
    fn new(partition: Arc<Partition>) -> Box<Self> {
        Box::new(Self { pass: Pass::new(partition), comparison: Comparison::default() })
    }
}

/// Runs until it is dropped.
pub async fn run(maintenance: Arc<Maintenance>, worker: Worker) {
    let Maintenance { node, scrub, .. } = &*maintenance;
    let (mut due, mut pass) = (VecDeque::new(), None);
    let mut not_before = node.monotonic() + node.config.log.initial_task_delay;
    let mut metadata_due = not_before;
    loop {
        tokio::select! {
            biased;
            () = scrub.wake.notified() => not_before = not_before.min(node.monotonic() + node.config.log.initial_task_delay),
            () = node.os.clock.sleep_until(not_before.0) => {}
        }
        serve_requests(&maintenance, &worker).await;
        if node.monotonic() < not_before {
            continue;
        }
        let settings = Arc::clone(&node.options.config().settings);
        let interval = Duration::from_millis(settings.get(SCRUB_INTERVAL_MS).unsigned_abs());
        if !interval.is_zero() && metadata_due <= node.monotonic() {
            scrub_metadata(&maintenance).await;
            metadata_due = node.monotonic() + interval.min(IDLE_MAX);
        }
        if pass.is_none() && due.is_empty() {
            due = due_replicas(&maintenance.replicas, interval);
        }
        let Some(next) = pass.take().or_else(|| due.pop_front().map(Job::new)).filter(|_| !interval.is_zero()) else {
            due.clear();
            not_before = node.monotonic() + Some(interval).filter(|interval| !interval.is_zero()).map_or(IDLE_MAX, |it| it.min(IDLE_MAX));
            continue;
        };
        let mut bytes = 0;
        if let Turn::Paused { job, bytes: read } = advance(&maintenance, &worker, next).await {
            (pass, bytes) = (Some(job), read);
        }
        // Even an empty replica costs a few system calls.
        let pause = bytes.max(TURN_BYTES / 16) as f64 / settings.get(SCRUB_BYTES_PER_SECOND) as f64;
        let is_saturated = maintenance.replicas.log_directories.journals().any(|journal| journal.load().is_saturated(node.monotonic()));
        not_before = node.monotonic() + Duration::from_secs_f64(pause) * if is_saturated { SATURATED_SLOWDOWN } else { 1 };
    }
}

/// The replicas whose interval has passed, those that have waited longest first.
fn due_replicas(replicas: &Replicas, interval: Duration) -> VecDeque<Arc<Partition>> {
    let (hosted, now) = (replicas.partitions.hosted(), replicas.node.now().wall);
    let stamped =
        hosted.topics_with_held().flat_map(|topic| topic.partitions()).map(|it| (it.integrity(|it| it.scrubbed_at()), Arc::clone(it)));
    // A time in the future comes from a clock that has been corrected since.
    let is_due = |at: Timestamp| at > now || u128::from(now.get().abs_diff(at.get())) >= interval.as_millis();
    let mut due: Vec<_> = stamped.filter(|(at, partition)| is_due(*at) && !partition.is_out_of_service()).collect();
    due.sort_by_key(|(at, _)| *at);
    due.into_iter().map(|(_, partition)| partition).collect()
}

async fn serve_requests(maintenance: &Arc<Maintenance>, worker: &Worker) {
    let Maintenance { replicas, scrub, .. } = &**maintenance;
    while let Some(wanted) = { scrub.state().0.front().cloned() } {
        if wanted.is_none() && !scrub_metadata(maintenance).await {
            scrub.state().1.failures += 1;
        }
        let hosted = Arc::clone(&replicas.partitions.hosted());
        for topic in hosted.topics_with_held().filter(|topic| wanted.as_deref().is_none_or(|wanted| *wanted == *topic.name)) {
            for key in topic.partitions().map(|partition| partition.key()) {
                let coverage = scrub_now(maintenance, worker, key).await;
                let progress = &mut scrub.state().1;
                *if coverage.is_some() { &mut progress.replicas } else { &mut progress.failures } += 1;
                progress.uncompared += u64::from(coverage.is_some_and(|coverage| coverage != Coverage::Whole));
            }
        }
        let (requests, progress) = &mut *scrub.state();
        requests.pop_front();
        progress.completed += 1;
    }
}

/// Scrubs a replica without pauses. `None` if it could not read all of it.
async fn scrub_now(maintenance: &Arc<Maintenance>, worker: &Worker, key: Key) -> Option<Coverage> {
    let mut restarts = 0;
    let Some(mut job) = maintenance.replicas.partition(key).map(Job::new) else { return Some(Coverage::Whole) };
    loop {
        match advance(maintenance, worker, job).await {
            Turn::Paused { job: next, bytes } => {
                maintenance.scrub.state().1.bytes += bytes;
                job = next;
            }
            Turn::Complete(coverage) => return Some(coverage),
            // A repair replaces the partition, which ends its pass.
            Turn::Failed if restarts < RESTARTS_MAX => {
                restarts += 1;
                maintenance.node.os.clock.sleep(Duration::from_millis(200)).await;
                let Some(partition) = maintenance.replicas.partition(key) else { return Some(Coverage::Whole) };
                job = Job::new(partition);
            }
            Turn::Failed => return None,
        }
    }
}

/// Returns whether the metadata log is intact now.
async fn scrub_metadata(maintenance: &Maintenance) -> bool {
    let repaired = maintenance.node.cluster.controller.scrub().await;
    if repaired == Some(true) {
        maintenance.replicas.damage.record((METADATA_TOPIC, 0), Offset::ZERO..Offset::ZERO, false);
    }
    repaired.is_some()
}

/// Reads one turn on the scrub thread, and compares what it has read.
async fn advance(maintenance: &Maintenance, worker: &Worker, job: Box<Job>) -> Turn {
    let (Job { mut pass, mut comparison }, replicas) = (*job, Arc::clone(&maintenance.replicas));
    let given_up = maintenance.replicas.log_directories.given_up(pass.partition.site().files.folder());
    let turn = move || match pass.turn(&replicas) {
        Ok(bytes) => {
            replicas.node.metrics.scrub_bytes.add(bytes.unwrap_or(0));
            Some((pass, bytes))
        }
        Err(error) => {
            if !pass.partition.is_out_of_service() && !milena_os::disk::is_out_of_descriptors(&error) {
                replicas.on_disk_error(&pass.partition, &error);
            }
            None
        }
    };
    let Ok(Some(Some((mut pass, bytes)))) = io_tracker::run_unless(given_up, worker, turn).await else { return Turn::Failed };
    tokio::task::coop::consume_budget().await;
    for (segment, span) in std::mem::take(&mut pass.spans) {
        Box::pin(comparison.compare(&maintenance.replicas, &pass.partition, segment, span)).await;
    }
    match bytes {
        Some(bytes) => Turn::Paused { job: Box::new(Job { pass, comparison }), bytes },
        None => complete(maintenance, &pass, comparison),
    }
}

fn complete(maintenance: &Maintenance, pass: &Pass, comparison: Comparison) -> Turn {
    let (now, interval_ms) = (maintenance.node.now().wall.get(), maintenance.node.options.config().settings.get(SCRUB_INTERVAL_MS));
    // Damage hides the differences in its segment, and an absent replica may be able to fill a gap or to settle a dispute.
    let is_due_soon = comparison.coverage == Coverage::GapUnchecked || comparison.has_dispute || pass.has_met_damage;
    let earlier_ms = if is_due_soon { interval_ms.saturating_sub(IDLE_MAX.as_millis() as i64).max(0) } else { 0 };
    let recorded = pass.partition.change_integrity(&maintenance.replicas, |integrity, _| {
        integrity.on_scrubbed(Timestamp(now.saturating_sub(earlier_ms)));
        if comparison.coverage == Coverage::Whole && !comparison.has_dispute {
            integrity.on_compared(None);
        }
    });
    recorded.map_or(Turn::Failed, |()| Turn::Complete(comparison.coverage))
}
