//! The loop of one stream thread: poll, process, commit. `commit` has the last step, `tasks` starts and stops its tasks, `offsets`
//! finds where they start, `gaps` stops at deleted input, `backlogs` recovers compacted tombstones, `watermarks` keeps them in event-time
//! order, and `recovery` handles failures.

mod backlogs;
mod commit;
mod gaps;
mod offsets;
mod recovery;
mod tasks;
mod watermarks;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use milena_client::admin::Admin;
use milena_client::{Consumer, ConsumerRecord, IsolationLevel, Rebalance, TopicPartition};
use milena_support::{ByInsert, lock};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::recovery::Failures;
use self::tasks::Follower;
use super::active::ActiveTask;
use super::assignor::Share;
use super::changelogs::{Changelogs, runs};
use super::group::Membership;
use super::watermark::{self, Moment, Snapshot};
use super::writer::Writer;
use super::{Instance, State, Stop, merge, topics};
use crate::config::ConsumerRole;
use crate::task::{Outbox, TaskId};
use crate::{Metrics, Result};

/// The longest wait for records. Positions and lags can change without any.
const MAX_WAIT: Duration = Duration::from_millis(100);
/// The longest time between polls while there is work, besides that of one call of application code.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Records between checks of the buffers.
const STRIDE: usize = 16;
/// How long a task runs before the next has its turn.
const TIME_SLICE: Duration = Duration::from_millis(10);
const MAX_OUTBOX_BYTES: usize = 256 << 10;
/// Under exactly-once, output waits for the commit (W5), which is due early when there is this much.
const MAX_TRANSACTION_BYTES: usize = 16 << 20;
/// The least that a thread buffers between commits, even if the cache is smaller or disabled.
const MIN_CACHE_BYTES: usize = 1 << 20;
const CLEANUP_INTERVAL: Duration = Duration::from_secs(10);

/// A rebalance callback, which is suspended until the sender is dropped.
type Event = (Rebalance, oneshot::Sender<()>);

struct Worker {
    instance: Arc<Instance>,
    index: usize,
    membership: Arc<Membership>,
    consumer: Consumer,
    events: mpsc::Receiver<Event>,
    admin: Admin,
    writer: Writer,
    changelogs: Changelogs,
    outbox: Rc<RefCell<Outbox>>,
    /// The partitions of each task that this thread should run. They are paused until it does.
    assigned: BTreeMap<TaskId, BTreeSet<TopicPartition>>,
    /// `None` while the thread is not in the group.
    share: Option<Share>,
    /// Whether `running` and `followers` match the assignment.
    reconciled: bool,
    running: BTreeMap<TaskId, ActiveTask>,
    /// The running tasks that have work left, in the order of their turns. Merged tasks share the turn of the first.
    turns: VecDeque<TaskId>,
    /// The sub-topologies that have processed input since their topics were last checked (W9).
    unverified: BTreeSet<usize>,
    /// Notified when an async call ends.
    wake: Arc<Notify>,
    polled_at: Instant,
    followers: BTreeMap<TaskId, Follower>,
    commit_at: Instant,
    snapshots: watch::Receiver<Arc<Snapshot>>,
    /// Identifies the last snapshot that the tasks have seen.
    observed_at: Moment,
    /// The most partitions that a snapshot has had.
    observed_partitions: usize,
    announce_at: Instant,
    wait_logged_at: Option<Instant>,
    /// The earliest time for checking whether the group has offsets in all partitions.
    survey_at: Instant,
    purge_at: Instant,
    purge: Option<JoinHandle<()>>,
    cleanup_at: Instant,
    /// The earliest time for requesting a rebalance that hands over warm-up tasks.
    handover_at: Instant,
    failures: Failures,
    /// This thread's part of the instance's gauges.
    gauges: Metrics,
}

pub(super) async fn run(instance: Arc<Instance>, index: usize) -> Result<()> {
    if index == 0 {
        // It ends with this thread's I/O runtime.
        tokio::spawn(topics::watch(instance.clone(), Admin::new(instance.environment.config.admin_config()?)?));
        if instance.watermarks.is_enabled {
            tokio::spawn(watermark::observe(instance.clone(), Admin::new(instance.environment.config.admin_config()?)?));
        }
    }
    let mut loaded = instance.globals_loaded.subscribe();
    tokio::select! {
        biased;
        () = instance.reached(Stop::Orderly) => return Ok(()),
        _ = loaded.wait_for(|loaded| *loaded) => {}
    }
    let mut worker = Worker::new(instance.clone(), index)?;
    tokio::select! {
        biased;
        () = instance.reached(Stop::WithoutCommit) => {}
        result = worker.run() => result.unwrap_or_else(|error| instance.fail(error)),
    }
    worker.close().await;
    Ok(())
}

impl Worker {
    fn new(instance: Arc<Instance>, index: usize) -> Result<Self> {
        let (config, now) = (&instance.environment.config, Instant::now());
        let membership = Arc::new(Membership::new(instance.clone()));
        let mut consumer = Consumer::new(
            config.consumer_config(&format!("{index}-consumer"), ConsumerRole::Member(index))?.custom_assignor(membership.clone()),
        )?;
        let (sender, events) = mpsc::channel(1);
        consumer.on_rebalance(move |rebalance| {
            let (sender, (done, handled)) = (sender.clone(), oneshot::channel());
            async move {
                // Both fail at once after the worker has closed the channel.
                drop(sender.send((rebalance, done)).await);
                drop(handled.await);
                Ok(())
            }
        });
        consumer.subscribe(instance.input_topics())?;
        let transactional_id = config.exactly_once.then(|| format!("{}-{}-{index}", config.application_id, instance.directory.process_id));
        let restore =
            config.consumer_config(&format!("{index}-restore"), ConsumerRole::Restore)?.isolation_level(IsolationLevel::ReadCommitted);
        Ok(Self {
            index,
            membership,
            consumer,
            events,
            admin: Admin::new(config.admin_config()?)?,
            writer: Writer::new(instance.environment.clone(), format!("{index}-producer"), transactional_id),
            changelogs: Changelogs::new(restore)?,
            outbox: Rc::default(),
            assigned: BTreeMap::new(),
            share: None,
            reconciled: false,
            running: BTreeMap::new(),
            turns: VecDeque::new(),
            unverified: BTreeSet::new(),
            wake: Arc::default(),
            polled_at: now,
            followers: BTreeMap::new(),
            commit_at: now + config.interval(),
            snapshots: instance.watermarks.snapshots.subscribe(),
            observed_at: -1,
            observed_partitions: 0,
            announce_at: now,
            wait_logged_at: None,
            survey_at: now,
            purge_at: now + config.purge_interval,
            purge: None,
            cleanup_at: now,
            handover_at: now,
            failures: Failures::default(),
            gauges: Metrics::default(),
            instance,
        })
    }

    async fn run(&mut self) -> Result<()> {
        while !self.instance.is_stopping() {
            if let Err(error) = self.step().await {
                self.recover(error).await?;
            }
            self.report();
        }
        self.commit().await
    }

    async fn close(mut self) {
        self.writer.abort().await;
        self.running.clear();
        self.followers.clear();
        self.report();
        drop(self.events);
        if let Err(error) = self.consumer.close().await {
            tracing::debug!(%error, "consumer_close_failed");
        }
    }

    async fn step(&mut self) -> Result<()> {
        // First, so that a rebalance is handled even if the rest keeps failing because of it.
        self.poll().await?;
        if !self.reconciled {
            self.reconcile().await?;
        }
        self.start_restored().await?;
        self.check_backlogs().await?;
        self.observe();
        self.process().await?;
        if self.is_commit_due() {
            self.commit().await?;
        }
        self.announce().await?;
        self.maintain()
    }

    async fn poll(&mut self) -> Result<()> {
        let next_timer = self.running.values().filter_map(|active| active.task.next_wall_clock_timer()).min();
        let config = &self.instance.environment.config;
        let until_timer = next_timer.map_or(MAX_WAIT, |due| Duration::from_millis((due - config.wall_clock()).try_into().unwrap_or(0)));
        let until_commit = self.commit_at.saturating_duration_since(Instant::now());
        let wait = if self.reconciled { MAX_WAIT } else { TIME_SLICE }.min(until_timer).min(until_commit).max(Duration::from_millis(1));
        let wait = if self.turns.is_empty() { wait } else { Duration::ZERO };
        // A consumer's poll yields once, so a wake-up that did not would always win against it.
        let woken = async {
            tokio::task::yield_now().await;
            tokio::select! {
                biased;
                () = self.wake.notified() => {}
                Ok(()) = self.snapshots.changed(), if self.instance.watermarks.is_enabled => {}
            }
        };
        // Not biased: a busy input must not starve restoration, nor the reverse.
        tokio::select! {
            Some((rebalance, done)) = self.events.recv() => {
                self.on_rebalance(&rebalance).await?;
                drop(done);
            }
            records = self.consumer.poll(wait) => self.take(records).await?,
            records = self.changelogs.poll(MAX_WAIT), if !self.changelogs.is_empty() => {
                let records = tolerate(records)?;
                self.instance.environment.counters.records_restored.add(records.len());
                self.changelogs.apply(&self.instance.environment, &records)?;
            }
            () = woken => self.keep_polling().await?,
        }
        Ok(())
    }

    /// Polls if that is due, so that the thread keeps its tasks during long work. A rebalance waits for the next step.
    async fn keep_polling(&mut self) -> Result<()> {
        if self.polled_at.elapsed() < POLL_INTERVAL {
            return Ok(());
        }
        let records = self.consumer.poll(Duration::ZERO).await;
        self.take(records).await
    }

    /// Takes the result of a poll.
    async fn take(&mut self, polled: milena_client::Result<Vec<ConsumerRecord>>) -> Result<()> {
        self.polled_at = Instant::now();
        if let Some(partition) = polled.as_ref().err().and_then(gaps::out_of_range) {
            return self.pass_gap(&partition).await;
        }
        for run in runs(&tolerate(polled)?) {
            let task = self.instance.task_of(run[0].topic_partition()).and_then(|task| self.running.get_mut(&task));
            let active = task.expect("only the partitions of running tasks are resumed");
            active.enqueue(&self.instance, run)?;
            active.regulate(&self.consumer)?;
        }
        Ok(())
    }

    /// Gives the tasks turns until none has work or a poll is due, committing whenever that becomes due.
    async fn process(&mut self) -> Result<()> {
        let poll_at = Instant::now() + POLL_INTERVAL;
        self.turns.retain(|id| self.running.contains_key(id));
        let has_turn = |id: &TaskId| self.turns.iter().any(|turn| self.sharing_turn(*turn).contains(id));
        let mut idle = Vec::from_iter(self.running.keys().filter(|id| !has_turn(id)).copied());
        idle.dedup_by_key(|id| self.sharing_turn(*id));
        self.turns.extend(idle);
        while let Some(id) = self.turns.pop_front() {
            if self.process_slice(id)? {
                self.turns.push_back(id);
            }
            self.send().await?;
            if Instant::now() >= poll_at || self.instance.is_stopping() {
                break;
            }
            if self.is_commit_due() {
                self.commit().await?;
            }
        }
        Ok(())
    }

    /// The tasks that run in the turn of `id`.
    fn sharing_turn(&self, id: TaskId) -> RangeInclusive<TaskId> {
        let is_merged = self.instance.environment.graph.subtopologies[id.subtopology].is_merged;
        if is_merged { TaskId { partition: 0, ..id }..=TaskId { partition: i32::MAX, ..id } } else { id..=id }
    }

    /// Runs the timers of the tasks of a turn, and processes what they have queued. Returns whether it stopped with work left.
    fn process_slice(&mut self, id: TaskId) -> Result<bool> {
        let (cached, limit, deadline) = (self.cache_bytes(), self.cache_limit(), (Instant::now() + TIME_SLICE).into_std());
        let (environment, turn) = (&self.instance.environment, self.sharing_turn(id));
        let outbox_limit = if environment.config.exactly_once { MAX_TRANSACTION_BYTES } else { MAX_OUTBOX_BYTES };
        let mut tasks = Vec::from_iter(self.running.range_mut(turn).map(|(_, active)| active));
        let cache_bytes = |tasks: &[&mut ActiveTask]| tasks.iter().map(|active| active.task.cache_bytes()).sum::<usize>();
        let room = limit.saturating_sub(cached - cache_bytes(&tasks));
        let _runtime = environment.application_runtime.enter();
        tasks.iter().try_for_each(|active| active.task.advance_wall_clock(environment.config.wall_clock()))?;
        let mut total = 0;
        let has_more = loop {
            let (processed, has_more) = merge::process(&mut tasks, &self.consumer, STRIDE, deadline)?;
            total += processed;
            let is_full = self.outbox.borrow().bytes > outbox_limit || cache_bytes(&tasks) > room;
            if !has_more || is_full || std::time::Instant::now() >= deadline {
                break has_more;
            }
        };
        environment.counters.records_processed.add(total);
        self.unverified.extend((total > 0).then_some(id.subtopology));
        tasks.iter_mut().try_for_each(|active| active.end_turn(&self.consumer))?;
        Ok(has_more)
    }

    /// Sends the outbox, unless that would open a transaction (W5).
    async fn send(&mut self) -> Result<()> {
        if self.instance.environment.config.exactly_once {
            return Ok(());
        }
        let output = self.outbox.borrow_mut().take_output();
        self.writer.send(output).await
    }

    fn cache_bytes(&self) -> usize {
        self.running.values().map(|active| active.task.cache_bytes()).sum()
    }

    fn cache_limit(&self) -> usize {
        let config = &self.instance.environment.config;
        (config.cache_bytes / config.threads).max(MIN_CACHE_BYTES)
    }

    /// Deletes consumed repartition records, expired changelog records and unused local stores, and hands over warm-up tasks.
    fn maintain(&mut self) -> Result<()> {
        let (config, now) = (&self.instance.environment.config, Instant::now());
        if now >= self.purge_at && self.purge.as_ref().is_none_or(JoinHandle::is_finished) {
            self.purge_at = now + config.purge_interval;
            let partitions = self.running.values().flat_map(ActiveTask::partitions).filter(|(partition, _)| self.is_repartition(partition));
            let mut before =
                BTreeMap::by_insert(partitions.filter_map(|(partition, committed)| Some((partition.clone(), committed?.offset))));
            before.extend(self.running.values_mut().flat_map(|active| active.retention.take_expired(&active.task)));
            self.purge = (!before.is_empty()).then(|| tokio::spawn(purge(self.admin.clone(), before)));
        }
        if self.index == 0 && now >= self.cleanup_at && lock(&self.instance.states).current() == State::Running {
            self.cleanup_at = now + CLEANUP_INTERVAL;
            self.instance.directory.clean(config.cleanup_delay);
        }
        self.adopt_new_partitions()?;
        self.request_handover(now)
    }

    fn report(&mut self) {
        self.report_waits();
        let (counters, remaining) = (&self.instance.environment.counters, self.changelogs.remaining());
        let (restoring, standby): (Vec<&Follower>, Vec<&Follower>) = self.followers.values().partition(|follower| follower.is_restoring());
        let restore_lag =
            restoring.iter().flat_map(|follower| &follower.changelogs).filter_map(|partition| remaining.get(partition)).sum::<i64>();
        let standby_lag =
            standby.iter().flat_map(|follower| &follower.changelogs).filter_map(|partition| self.changelogs.lag(partition)).sum::<i64>();
        let cache_bytes = self.cache_bytes();
        counters.active_tasks.set_share(&mut self.gauges.active_tasks, self.running.len() as u64);
        counters.restoring_tasks.set_share(&mut self.gauges.restoring_tasks, restoring.len() as u64);
        counters.standby_tasks.set_share(&mut self.gauges.standby_tasks, standby.len() as u64);
        counters.restore_lag.set_share(&mut self.gauges.restore_lag, restore_lag.unsigned_abs());
        counters.standby_lag.set_share(&mut self.gauges.standby_lag, standby_lag.unsigned_abs());
        counters.cache_bytes.set_share(&mut self.gauges.cache_bytes, cache_bytes as u64);
        let state = match self.share {
            None => State::Starting,
            Some(_) if self.running.len() < self.assigned.len() => State::Restoring,
            Some(_) => State::Running,
        };
        lock(&self.instance.states).set(self.index, state);
    }
}

/// A consumer keeps retrying by itself, so a retriable error only reports that the cluster is unreachable.
pub(super) fn tolerate(polled: milena_client::Result<Vec<ConsumerRecord>>) -> Result<Vec<ConsumerRecord>> {
    polled.or_else(|error| {
        if !error.is_retriable() {
            return Err(error.into());
        }
        tracing::warn!(%error, "poll_failed");
        Ok(Vec::new())
    })
}

async fn purge(admin: Admin, before: BTreeMap<TopicPartition, i64>) {
    if let Err(error) = admin.try_delete_records(&before).await.and_then(|each| each.into_values().try_for_each(|result| result.map(drop)))
    {
        tracing::warn!(%error, "repartition_purge_failed");
    }
}
