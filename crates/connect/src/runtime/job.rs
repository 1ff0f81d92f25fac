//! Runs one connector or task on its own thread, and restarts it after a failure.
//!
//! Each attempt gets a new single-threaded tokio runtime. Dropping it ends the attempt's clients, so a failed attempt cannot keep
//! writing, and a plugin that blocks or panics affects no other job.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use milena_connect_api::support::{OutdatedTable, PartitionState};
use milena_support::lock;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use super::lease::Tenure;
use super::metrics::JobMetrics;
use super::setup::{RESTART, Setup};
use super::troubles::{Trouble, Troubles};
use super::{Shared, planning, sink_task, source_task};
use crate::plugins::Role;
use crate::storage::Job;
use crate::storage::configs::Target;
use crate::storage::statuses::{State, TraceKind, topic_entry};
use crate::{Config, Error, ErrorKind, Properties, Result, SinkOffsets, TaskContext, migration};

/// An attempt that ran this long resets the back-off. It exceeds the clients' timeouts, so that waiting is not taken for working.
const STABLE_AFTER: Duration = Duration::from_secs(300);
const RECOVERY_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Keeps a status well below the size limit of a record.
const MAX_TRACE_CHARS: usize = 8000;
const MAX_OUTDATED_TABLES: usize = 100;

/// A job restarts when this changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Spec {
    /// The offset of the connector's record, or of the tasks' commit record.
    pub(super) version: i64,
    pub(super) target: Target,
}

/// Dropping it stops the job.
pub(super) struct RunningJob {
    pub(super) spec: Spec,
    stop: watch::Sender<()>,
    finished: oneshot::Receiver<()>,
    /// Keeps the metrics of a job whose thread has ended after its last failure.
    _metrics: Arc<JobMetrics>,
}

/// What a job's thread knows.
pub(super) struct JobContext {
    pub(super) shared: Arc<Shared>,
    pub(super) job: Job,
    pub(super) spec: Spec,
    /// With unresolved placeholders.
    pub(super) raw: Properties,
    pub(super) metrics: Arc<JobMetrics>,
    /// The last failure of a task that tries again, until it has got further.
    setback: Mutex<Option<Setback>>,
    /// The failure that the task's producer or consumer keeps retrying.
    stall: Mutex<Option<String>>,
    /// One line for each table that is out of date.
    outdated: Mutex<Option<String>>,
    /// The records that a sink has taken and later abandoned. It takes them again at each try, so only a commit shows that they are done.
    abandoned: Mutex<SinkOffsets>,
    /// The term of the lease in which it was started.
    term: u64,
    /// Closed to stop the job.
    stop: watch::Receiver<()>,
}

struct Setback {
    trace: String,
    /// When the next try began.
    retried_at: Instant,
    is_outage: bool,
}

impl RunningJob {
    pub(super) fn start(shared: Arc<Shared>, job: Job, spec: Spec, raw: Properties) -> Self {
        let ((stop, stop_receiver), (finished_sender, finished)) = (watch::channel(()), oneshot::channel());
        let metrics = shared.metrics.register(&job);
        let context = JobContext {
            shared: shared.clone(),
            job: job.clone(),
            spec,
            raw,
            metrics: metrics.clone(),
            setback: Mutex::default(),
            stall: Mutex::default(),
            outdated: Mutex::default(),
            abandoned: Mutex::default(),
            term: shared.lease.term(),
            stop: stop_receiver,
        };
        let name = if job.task.is_some() { "connect-task" } else { "connector" };
        let spawned = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            context.run_with_restarts();
            drop((context, finished_sender));
        });
        if let Err(error) = spawned {
            shared.report(&job, State::Failed, Some(format!("cannot start a thread: {error}")));
        }
        Self { spec, stop, finished, _metrics: metrics }
    }

    /// Signals the job at once. The future resolves when its thread has ended.
    pub(super) fn stop(self) -> oneshot::Receiver<()> {
        drop(self.stop);
        self.finished
    }
}

impl JobContext {
    pub(super) fn is_stopping(&self) -> bool {
        self.stop.has_changed().is_err()
    }

    pub(super) async fn stopping(&self) {
        let _ = self.stop.clone().changed().await;
    }

    /// Runs `work`, unless the job is stopped first.
    pub(super) async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.stopping() => None,
            done = work => Some(done),
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.shared.configs.read(|state| state.target(&self.job.connector) != Target::Started)
    }

    /// Waits until `is_paused` returns `paused`.
    pub(super) async fn paused(&self, paused: bool) {
        let mut configs = self.shared.configs.subscribe();
        drop(configs.wait_for(|state| (state.target(&self.job.connector) != Target::Started) == paused).await);
    }

    pub(super) fn report(&self, state: State) {
        let trace = self.retry_trace().filter(|_| state == State::Running);
        self.report_with(state, trace);
    }

    /// Reports a task that is copying. With a stopped partition it counts as failed, so that alerts and `onlyFailed` restarts cover it.
    pub(super) fn report_partitions(&self, partitions: Vec<PartitionState>) {
        let causes = partitions.iter().filter_map(|state| {
            let index = state.partition.map(|index| format!("-{index}")).unwrap_or_default();
            Some(format!("{}{index} is stopped: {}\n", state.topic, state.stopped.as_ref()?))
        });
        let causes: String = causes.collect::<String>().chars().take(MAX_TRACE_CHARS).collect();
        let trace = (!causes.is_empty()).then(|| format!("{causes}the task goes on with its other partitions"));
        self.metrics.set_partitions(partitions);
        let state = if trace.is_some() { State::Failed } else { State::Running };
        let trace = trace.or_else(|| self.retry_trace());
        if self.shared.local.borrow().get(&self.job).is_none_or(|status| status.trace != trace) {
            self.report_with(state, trace);
        }
    }

    pub(super) fn task_context(&self, setup: &Setup) -> TaskContext {
        let (connector, task) = (self.job.connector.clone(), self.job.task.unwrap_or_default());
        let mut context = TaskContext::new(connector, task, setup.config.clone());
        context.exactly_once = self.shared.settings.exactly_once();
        context.lease = self.shared.lease.duration().into_iter().chain(self.max_pause(setup)).min();
        context
    }

    fn max_pause(&self, setup: &Setup) -> Option<Duration> {
        (self.job.task.is_some() && !setup.plugin.is_source()).then(|| sink_task::max_pause(&self.shared, setup))
    }

    /// Records that the connector uses `topics` (KIP-558). A failure is left to the next batch.
    pub(super) async fn track_topics(&self, topics: &BTreeSet<&str>) {
        let (statuses, settings) = (&self.shared.statuses, &self.shared.settings);
        if topics.is_empty() || !settings.config.flag("topic.tracking.enable") || self.is_stopping() {
            return;
        }
        let entries: Vec<_> = statuses.read(|state| {
            let known = state.topics.get(&self.job.connector);
            topics
                .iter()
                .filter(|topic| known.is_none_or(|known| !known.contains(**topic)))
                .map(|topic| topic_entry(&self.job, topic))
                .collect()
        });
        if !entries.is_empty() && !matches!(timeout(settings.flush_timeout, statuses.apply(&entries)).await, Ok(Ok(()))) {
            tracing::warn!("topic_tracking_failed");
        }
    }

    /// Once the job is stopping, its status belongs to the supervisor.
    fn report_with(&self, state: State, trace: Option<String>) {
        if !self.is_stopping() {
            let is_outdated = state == State::Running && trace.is_some() && self.failure_trace().is_none();
            self.shared.report_kind(&self.job, state, trace, is_outdated.then_some(TraceKind::OutdatedTables));
        }
    }

    fn setback(&self) -> MutexGuard<'_, Option<Setback>> {
        lock(&self.setback)
    }

    fn stall(&self) -> MutexGuard<'_, Option<String>> {
        lock(&self.stall)
    }

    fn failure_trace(&self) -> Option<String> {
        let stall = self.stall().clone();
        stall.or_else(|| self.setback().as_ref().map(|setback| setback.trace.clone()))
    }

    fn retry_trace(&self) -> Option<String> {
        let failure = self.failure_trace();
        let outdated = lock(&self.outdated).clone();
        failure.into_iter().chain(outdated).reduce(|failure, outdated| format!("{failure}\n{outdated}"))
    }

    /// Names the outdated tables in the status.
    pub(super) fn report_outdated(&self, config: &Config) {
        let tables = self.metrics.reported.outdated_tables();
        let reason = |table: &OutdatedTable| config.redact(&format!("{}; {}", table.cause, table.outlook));
        let listed = tables.iter().take(MAX_OUTDATED_TABLES);
        let mut lines = Vec::from_iter(listed.map(|it| format!("out of date: {}: {:.500}", it.table.escape_debug(), reason(it))));
        if tables.len() > lines.len() {
            lines.push(format!("and {} more tables", tables.len() - lines.len()));
        }
        let text = (!lines.is_empty()).then(|| lines.join("\n"));
        let earlier = std::mem::replace(&mut *lock(&self.outdated), text.clone());
        if earlier != text {
            self.refresh_trace();
        }
    }

    /// Adds the failure that the task's client keeps retrying to the status, or removes it.
    pub(super) fn report_stall(&self, config: &Config, failure: Option<String>) {
        let cause = failure.map(|failure| config.redact(&failure).chars().take(MAX_TRACE_CHARS).collect::<String>());
        let trace = cause.as_ref().map(|cause| format!("{cause}\nthe task's client keeps trying"));
        self.metrics.troubles().stall = cause.as_ref().map(|cause| Trouble::new(Error::retriable(cause)));
        let earlier = std::mem::replace(&mut *self.stall(), trace.clone());
        match (&earlier, cause) {
            (None, Some(cause)) => tracing::warn!(cause, "task_stalled"),
            (Some(_), None) => tracing::info!("task_stall_ended"),
            (None, None) | (Some(_), Some(_)) => {}
        }
        if earlier != trace {
            self.refresh_trace();
        }
    }

    /// Whether the task tries again after a retriable failure.
    pub(super) fn follows_outage(&self) -> bool {
        self.setback().as_ref().is_some_and(|setback| setback.is_outage)
    }

    pub(super) fn abandoned(&self) -> MutexGuard<'_, SinkOffsets> {
        lock(&self.abandoned)
    }

    /// Adds the failure of a call, which is repeated after `delay`, to the status.
    pub(super) fn on_retry(&self, cause: &str, outlook: &str, delay: Duration) {
        let cause: String = cause.chars().take(MAX_TRACE_CHARS).collect();
        let trace = format!("{cause}\n{outlook}");
        self.metrics.troubles().failure = Some(Trouble::new(Error::retriable(&cause)));
        let is_new = self.retry_trace().as_ref() != Some(&trace);
        *self.setback() = Some(Setback { trace, retried_at: Instant::now() + delay, is_outage: true });
        if is_new {
            self.refresh_trace();
        }
    }

    /// Removes the last failure from the status, because the task has got further or has nothing to do, unless an abandoned record is left.
    pub(super) fn on_progress(&self) {
        let has_recovered = self.abandoned().is_empty() && self.setback().take().is_some();
        if has_recovered {
            self.metrics.troubles().failure = None;
            self.refresh_trace();
        }
    }

    fn refresh_trace(&self) {
        let is_running = self.shared.local.borrow().get(&self.job).is_some_and(|status| status.state == State::Running);
        if is_running {
            self.report(State::Running);
        }
    }

    /// Takes a long time without a failure for progress. Never returns.
    async fn watch_recovery(&self) -> Result<()> {
        loop {
            sleep(RECOVERY_CHECK_INTERVAL).await;
            let is_stable = self.setback().as_ref().is_some_and(|setback| setback.retried_at.elapsed() >= STABLE_AFTER);
            if is_stable {
                self.on_progress();
            }
        }
    }

    fn run_with_restarts(&self) {
        let _span = tracing::error_span!("job", name = %self.job).entered();
        let resolved = || self.shared.settings.providers.resolve(&self.raw).unwrap_or_default();
        let config = Setup::new(&self.shared, &self.raw).map_or_else(|_| resolved(), |setup| setup.config);
        let (mut restarts, mut delay) = (Restarts::new(&config.with_keys(RESTART)), Duration::ZERO);
        loop {
            let started = Instant::now() + delay;
            let Err(error) = self.attempt(delay) else { return };
            let cause: String = error.to_string().chars().take(MAX_TRACE_CHARS).collect();
            if self.is_stopping() {
                self.shared.metrics.failed_stops.add(1);
                return tracing::warn!(cause, "job_stop_failed");
            }
            self.metrics.failures.add(1);
            *self.stall() = None;
            let next = restarts.after(error.kind(), started.elapsed()).map(|next| next.max(error.rest()));
            let failure = Trouble { is_given_up: next.is_none(), ..Trouble::new(error.clone()) };
            *self.metrics.troubles() = Troubles { failure: Some(failure), ..Troubles::default() };
            let Some(next) = next else {
                tracing::error!(cause, "job_failed");
                return self.report_with(State::Failed, Some(format!("{cause}\n{}; restart it manually", super::GIVEN_UP)));
            };
            tracing::warn!(cause, restart_in = ?next, "job_failed");
            self.report_with(State::Failed, Some(format!("{cause}\nautomatic restart {} follows after {next:?}", restarts.in_a_row)));
            let trace = format!("{cause}\nthe task was restarted, and has not got further since");
            *self.setback() = self.job.task.map(|_| Setback {
                trace,
                retried_at: Instant::now() + next,
                is_outage: error.kind() == ErrorKind::Retriable,
            });
            delay = next;
        }
    }

    /// Returns `Ok` only if the job was stopped.
    fn attempt(&self, delay: Duration) -> Result<()> {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        if self.shared.lease.duration().is_some() {
            // After a freeze, the lease is then checked before the next task of a client runs.
            builder.event_interval(1);
        }
        let runtime = builder.enable_all().build().map_err(Error::retriable)?;
        if runtime.block_on(self.unless_stopped(async { sleep(delay).await })).is_none() {
            return Ok(());
        }
        let setup = Setup::new(&self.shared, &self.raw)?;
        let bounded = async {
            tokio::select! {
                biased;
                result = Box::pin(self.run(&setup)) => result,
                result = self.watch_recovery() => result,
                () = async { self.stopping().await; sleep(self.shared.settings.stop_timeout).await } => {
                    Err(Error::failed("cancelled after task.shutdown.graceful.timeout.ms"))
                }
            }
        };
        let tenure = Tenure { lease: &self.shared.lease, term: self.term, max_pause: self.max_pause(&setup) };
        let guarded = tenure.guard(bounded, || self.is_stopping());
        let result = catch_unwind(AssertUnwindSafe(|| runtime.block_on(guarded))).unwrap_or_else(|panic| {
            let message = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
            Err(Error::failed(format_args!("panic: {}", message.unwrap_or("no message"))))
        });
        // A blocking call, such as a read from standard input, must not hold up the restart.
        runtime.shutdown_background();
        result.map_err(|error| error.redacted(&setup.config))
    }

    async fn run(&self, setup: &Setup) -> Result<()> {
        if self.job.task.is_none() {
            return self.unless_stopped(planning::run(self, setup)).await.unwrap_or(Ok(()));
        }
        if self.is_paused() {
            self.report(State::Paused);
        }
        if self.unless_stopped(self.paused(false)).await.is_none() {
            return Ok(());
        }
        // It comes first, because it explains the values that the check would only refuse.
        let Some(migrated) = self.unless_stopped(migration::before_task(&self.shared, setup, self.spec.version)).await else {
            return Ok(());
        };
        migrated?;
        setup.config.clone().checked(&setup.keys)?;
        super::ignored::check_spelling(setup, &self.shared.plugins)?;
        match &setup.plugin.role {
            Role::Source(connector) => source_task::run(self, setup, &**connector).await,
            Role::Sink(connector) => sink_task::run(self, setup, &**connector).await,
        }
    }
}

/// Decides whether and when a failed job starts again.
#[derive(Debug)]
pub(super) struct Restarts {
    max_attempts: i64,
    first_delay: Duration,
    max_delay: Duration,
    in_a_row: u32,
    /// Those of `in_a_row` that count towards `max_attempts`.
    counted: i64,
}

impl Restarts {
    /// With invalid options, which only another writer of the config topic can have stored, the job does not restart.
    pub(super) fn new(config: &Config) -> Self {
        let parsed = (config.number(RESTART[0].name), config.millis(RESTART[1].name), config.millis(RESTART[2].name));
        let (max_attempts, first_delay, max_delay) = match parsed {
            (Ok(attempts), Ok(first), Ok(max)) if config.problems(RESTART).is_empty() => (attempts, first, max),
            _ => Default::default(),
        };
        Self { max_attempts, first_delay, max_delay, in_a_row: 0, counted: 0 }
    }

    pub(super) fn after(&mut self, kind: ErrorKind, ran_for: Duration) -> Option<Duration> {
        if ran_for >= STABLE_AFTER {
            (self.in_a_row, self.counted) = (0, 0);
        }
        self.counted += i64::from(kind != ErrorKind::Retriable);
        let delay = self.first_delay.saturating_mul(1 << self.in_a_row.min(30)).min(self.max_delay);
        self.in_a_row = self.in_a_row.saturating_add(1);
        (self.max_attempts < 0 || self.max_attempts > 0 && self.counted <= self.max_attempts).then_some(delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::properties;

    #[test]
    fn restarts_back_off_and_only_permanent_failures_use_up_attempts() {
        let restarts = |attempts| Restarts::new(&Config::new(properties(&[("errors.restart.max.attempts", attempts)]), RESTART));
        let mut two = restarts("2");
        let mut after = |kind, ran_for| two.after(kind, ran_for).map(|delay| delay.as_secs());
        let delays: Vec<_> = (0..40).map(|_| after(ErrorKind::Retriable, Duration::ZERO).unwrap()).collect();
        assert_eq!((&delays[..8], delays[39]), (&[1, 2, 4, 8, 16, 32, 60, 60][..], 60));
        assert_eq!(
            [STABLE_AFTER, Duration::ZERO, Duration::ZERO].map(|ran_for| after(ErrorKind::Failed, ran_for)),
            [Some(1), Some(2), None]
        );
        assert_eq!(restarts("0").after(ErrorKind::Retriable, Duration::ZERO), None);
    }
}
