//! Keeps the object store in line with the logs: uploads, evictions, deletions, and the backup of the metadata.
//!
//! Each partition is *visited* every `remote.log.manager.task.interval.ms`, and at once if its replica cannot continue without the store.
//! A visit that finds nothing to do sends no request. A partition has at most one visit at a time.
//!
//! Reading order: this file, `visit`, `leader`, `upload`, `evict`, `survey`, `resume`; then `cluster`, `backup`, `inspect`, `describe`,
//! `restore` and `sweep`.

mod backup;
mod cluster;
pub mod describe;
mod evict;
pub mod inspect;
mod leader;
pub mod refusal;
pub mod restore;
mod resume;
mod survey;
mod sweep;
mod upload;
mod visit;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use milena_config::broker::{REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MAX_MS, REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MS};
use milena_engine::journal::Key;
use milena_engine::metadata::Image;
use milena_engine::tier::Mode;
use milena_engine::tier::owner::ClaimId;
use milena_engine::types::{LeaderEpoch, Monotonic, Offset, Timestamp, TopicId};
use milena_node::runtime::caught::caught;
use milena_support::Backoff;
use milena_support::lock;
use tokio::sync::Semaphore;

use self::visit::{Next, Progress, Visit};
use super::Maintenance;
use crate::replica::partition::Partition;
use crate::replica::tier::{Policy, Subject, Tier};

/// Uploads in progress. Each holds one object in memory.
const UPLOADS_MAX: usize = 3;
/// Visits that may list or read manifests at once.
const LOOKUPS_MAX: usize = 16;
/// The pause before a visit that continues the last one's work.
const CONTINUE_PAUSE: Duration = Duration::from_millis(20);

/// What all visits share.
struct Tiering {
    maintenance: Arc<Maintenance>,
    tier: Arc<Tier>,
    uploads: Semaphore,
    lookups: Semaphore,
    /// The topics that had objects at the last hourly listing. A topic that is no longer uploaded may still have to delete some.
    stored_topics: Mutex<BTreeSet<TopicId>>,
}

/// The schedule of the visits.
#[derive(Default)]
struct Schedule {
    /// A partition that is being visited has `None`.
    progress: BTreeMap<Key, Option<Progress>>,
    due: BTreeMap<Key, Monotonic>,
    /// The claim in the last round. After a new one, no partition keeps backing off.
    claim: Option<ClaimId>,
    last_round: Option<LastRound>,
}

#[derive(Debug)]
struct LastRound {
    time: Timestamp,
    image: Arc<Image>,
}

impl LastRound {
    /// A partition that has been created since, with this broker as its only leader so far, had no records then.
    fn first_progress(&self, partition: &Partition) -> Option<Progress> {
        let existed = self.image.topic_or_held(partition.topic_id).is_some_and(|topic| topic.partitions.contains_key(&partition.index));
        (!existed && partition.is_leader() && partition.leader_epoch() == LeaderEpoch(0)).then(|| {
            let mut progress = Progress::default();
            progress.point.sample(self.time, Offset::ZERO);
            progress
        })
    }
}

/// Runs until it is dropped. A panic stops the broker, whose disks would otherwise fill unnoticed.
pub async fn run(maintenance: Arc<Maintenance>) {
    let Some(tier) = maintenance.replicas.tier.clone() else { return };
    let tiering = Tiering {
        maintenance,
        tier,
        uploads: Semaphore::new(UPLOADS_MAX),
        lookups: Semaphore::new(LOOKUPS_MAX),
        stored_topics: Mutex::default(),
    };
    if caught(Box::pin(async { tokio::join!(tiering.visit_partitions(), cluster::run(&tiering), sweep::run(&tiering.tier)) }))
        .await
        .is_none()
    {
        tiering.tier.node.stopping.fail("a tiering task panicked".to_owned());
    }
}

impl Tiering {
    fn has_objects(&self, topic: TopicId) -> bool {
        lock(&self.stored_topics).contains(&topic)
    }

    async fn visit_partitions(&self) {
        let (node, replicas) = (&self.tier.node, &self.maintenance.replicas);
        let (mut schedule, mut visits, mut next_round) = (Schedule::default(), FuturesUnordered::new(), node.monotonic());
        loop {
            let now = node.monotonic();
            if now >= next_round {
                self.begin_round(&mut schedule, now);
                next_round = now + self.tier.interval();
            }
            // A partition that is backing off keeps its time.
            replicas.replication.to_tier.take().iter().for_each(|partition| _ = schedule.due.entry(partition.key()).or_insert(now));
            let is_idle = |key: &Key| !matches!(schedule.progress.get(key), Some(None));
            let ready: Vec<Key> = schedule.due.extract_if(.., |key, at| *at <= now && is_idle(key)).map(|(key, _)| key).collect();
            for key in ready {
                visits.push(self.visit(key, schedule.progress.insert(key, None).flatten().unwrap_or_default()));
            }
            let next = schedule.due.values().copied().filter(|at| *at > now).chain([next_round]).min().unwrap_or(next_round);
            tokio::select! {
                biased;
                Some(first) = visits.next() => {
                    let finished = std::iter::from_fn(|| futures_util::FutureExt::now_or_never(visits.next()).flatten());
                    for (key, progress, again) in std::iter::once(first).chain(finished) {
                        schedule.progress.insert(key, Some(progress));
                        schedule.due.extend(again.map(|pause| (key, node.monotonic() + pause)));
                    }
                }
                () = replicas.replication.to_tier.filled() => {}
                () = node.os.clock.sleep_until(next.0) => {}
            }
        }
    }

    /// Schedules every partition that uses the store, and forgets those that have left.
    fn begin_round(&self, schedule: &mut Schedule, now: Monotonic) {
        let time = self.tier.node.now().wall;
        let (replicas, image) = (&self.maintenance.replicas, self.tier.node.image());
        let last_round = schedule.last_round.replace(LastRound { time, image: Arc::clone(&image) });
        if std::mem::replace(&mut schedule.claim, image.store_role().claim) != schedule.claim {
            schedule.due.clear();
        }
        let is_hosted = |key: Key| replicas.partition(key).is_some();
        schedule.progress.retain(|key, progress| progress.is_none() || is_hosted(*key));
        self.tier.retain(is_hosted);
        let mut has_tiered = false;
        for topic in replicas.partitions.hosted().topics_with_held() {
            let policy = Policy::of(&self.tier.node, &image, &topic.name);
            let uses_store = policy.mode != Mode::Off || policy.tiering.is_enabled || self.has_objects(topic.id);
            for partition in topic.partitions() {
                let is_tiered = partition.log_start() < partition.local_start();
                has_tiered |= is_tiered;
                if uses_store || is_tiered || schedule.progress.contains_key(&partition.key()) {
                    schedule.due.entry(partition.key()).or_insert(now);
                    if let Some(first) = last_round.as_ref().and_then(|round| round.first_progress(partition)) {
                        schedule.progress.entry(partition.key()).or_insert(Some(first));
                    }
                }
            }
        }
        self.tier.ownership.set_needs_objects(has_tiered);
        // Retention sets timers only for local segments.
        if has_tiered {
            self.maintenance.housekeeping.look_again();
        }
    }

    /// Returns the pause before the next visit, if that is not to wait for the next round.
    async fn visit(&self, key: Key, mut progress: Progress) -> (Key, Progress, Option<Duration>) {
        let tier = &self.tier;
        let Some(partition) = self.maintenance.replicas.partition(key) else { return (key, progress, None) };
        let policy = Policy::of_partition(&tier.node, &partition);
        let visit = Visit { tiering: self, tier, replicas: &self.maintenance.replicas, partition: &partition, key, policy };
        let pause = match Box::pin(visit.run(&mut progress)).await {
            Ok(next) => {
                progress.backoff = Duration::ZERO;
                match visit.lasting_problem() {
                    Some(problem) => tier.status.on_failure(&tier.node, Subject::Upkeep(key), &problem),
                    None => tier.status.on_success(Subject::Upkeep(key)),
                }
                (next == Next::Soon).then_some(CONTINUE_PAUSE)
            }
            Err(error) => {
                tier.status.on_failure(&tier.node, Subject::Upkeep(key), &error);
                let [first, longest] = [REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MS, REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MAX_MS]
                    .map(|option| Duration::from_millis(tier.option(option).unsigned_abs()));
                progress.backoff = Backoff::new(first, longest).after(progress.backoff);
                progress.loaded_as = None;
                Some(progress.backoff)
            }
        };
        (key, progress, pause)
    }
}
