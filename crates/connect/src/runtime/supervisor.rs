//! Starts and stops jobs until those that run are the assigned ones, with their current configurations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use milena_support::CollectByInsert;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Shared;
use super::job::{RunningJob, Spec};
use crate::storage::Job;
use crate::storage::configs::{ConfigState, Request, Target};
use crate::storage::statuses::State;
use crate::{OwnedTask, Properties};

/// How much longer than its stop timeout a job's thread gets before it is abandoned.
const ABANDON_MARGIN: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub(crate) enum Assigned {
    All,
    Jobs(BTreeSet<Job>),
}

/// A handle to the supervisor's task. When the last one is dropped, the jobs stop without being awaited.
#[derive(Clone)]
pub(crate) struct Supervisor {
    /// With a number that increases on each change.
    assigned: watch::Sender<(u64, Assigned)>,
    applied: watch::Receiver<u64>,
    _task: Arc<OwnedTask<()>>,
}

struct Jobs {
    shared: Arc<Shared>,
    running: BTreeMap<Job, RunningJob>,
    /// Requests before this offset have been served, or are from before the worker started.
    next_request: i64,
}

impl Supervisor {
    pub(crate) fn start(shared: Arc<Shared>) -> Self {
        let ((assigned, assigned_receiver), (applied_sender, applied)) =
            (watch::channel((0, Assigned::Jobs([].into_iter().collect_by_insert()))), watch::channel(0));
        let jobs = Jobs { next_request: shared.configs.read(|state| state.end), shared, running: BTreeMap::new() };
        Self { assigned, applied, _task: Arc::new(OwnedTask::spawn(jobs.supervise(assigned_receiver, applied_sender))) }
    }

    /// Takes effect at once. The future resolves when all jobs outside `assigned` have stopped.
    pub(crate) fn assign(&self, assigned: Assigned) -> impl Future<Output = ()> + use<> {
        self.assigned.send_modify(|current| *current = (current.0 + 1, assigned));
        let (number, mut applied) = (self.assigned.borrow().0, self.applied.clone());
        async move { drop(applied.wait_for(|applied| *applied >= number).await) }
    }
}

impl Jobs {
    async fn supervise(mut self, mut assignments: watch::Receiver<(u64, Assigned)>, applied: watch::Sender<u64>) {
        let mut configs = self.shared.configs.subscribe();
        loop {
            let (number, assigned) = assignments.borrow_and_update().clone();
            let outdated = {
                let state = configs.borrow_and_update();
                let outdated = self.outdated(&state, &assigned);
                if outdated.is_empty() {
                    self.start_missing(&state, &assigned);
                }
                outdated
            };
            if !outdated.is_empty() {
                // Stopping takes time, so what to start is decided afterwards.
                self.stop(outdated).await;
                continue;
            }
            self.cancel_restarts();
            applied.send_replace(number);
            tokio::select! {
                biased;
                _ = assignments.changed() => {}
                _ = configs.changed() => {}
            }
        }
    }

    /// The jobs to stop, each with the state to report for it.
    fn outdated(&mut self, state: &ConfigState, assigned: &Assigned) -> BTreeMap<Job, State> {
        let mut outdated = BTreeMap::new();
        for (_, request) in state.requests.iter().filter(|(offset, _)| *offset >= self.next_request) {
            match request {
                Request::LogLevel { logger, level } => drop(self.shared.log_levels.set(logger, level)),
                Request::Restart(connector, restart) => {
                    let failed = |job: &Job| self.shared.local.borrow().get(job).is_some_and(|status| status.state == State::Failed);
                    let covered = self.running.keys().filter(|job| job.connector == *connector && restart.covers(job.task, failed(job)));
                    outdated.extend(covered.map(|job| (job.clone(), State::Restarting)));
                }
            }
        }
        self.next_request = state.end;
        for (job, running) in &self.running {
            let is_assigned = !matches!(assigned, Assigned::Jobs(jobs) if !jobs.contains(job));
            if !is_assigned || self.wanted(state, job).is_none_or(|(spec, _)| spec != running.spec) {
                outdated.insert(job.clone(), State::Unassigned);
            }
        }
        outdated
    }

    /// A job that was stopped for a restart may have been revoked or deleted since.
    fn cancel_restarts(&self) {
        let local = self.shared.local.borrow().clone();
        for (job, _) in local.iter().filter(|(job, status)| status.state == State::Restarting && !self.running.contains_key(job)) {
            self.shared.report(job, State::Unassigned, None);
        }
    }

    fn start_missing(&mut self, state: &ConfigState, assigned: &Assigned) {
        let jobs = match assigned {
            Assigned::All => &state.jobs(),
            Assigned::Jobs(jobs) => jobs,
        };
        for job in jobs {
            if let Some((spec, config)) = self.wanted(state, job).filter(|_| !self.running.contains_key(job)) {
                self.running.insert(job.clone(), RunningJob::start(self.shared.clone(), job.clone(), spec, config.clone()));
            }
        }
    }

    /// How `job` should run, if it should.
    fn wanted<'a>(&self, state: &'a ConfigState, job: &Job) -> Option<(Spec, &'a Properties)> {
        let (connector, target) = (state.connectors.get(&job.connector)?, state.target(&job.connector));
        let Some(task) = job.task else { return Some((Spec { version: connector.version, target }, &connector.config)) };
        let tasks = state.current_tasks(&job.connector).filter(|_| target != Target::Stopped)?;
        if self.shared.settings.exactly_once() && state.unfenced(&job.connector).is_some() {
            return None;
        }
        // A task pauses without restarting.
        Some((Spec { version: tasks.generation, target: Target::Started }, tasks.configs.get(task as usize)?))
    }

    async fn stop(&mut self, outdated: BTreeMap<Job, State>) {
        let deadline = Instant::now() + self.shared.settings.stop_timeout + ABANDON_MARGIN;
        let stopping: Vec<_> =
            outdated.into_iter().filter_map(|(job, state)| Some((self.running.remove(&job)?.stop(), job, state))).collect();
        for (stopped, job, state) in stopping {
            if tokio::time::timeout_at(deadline, stopped).await.is_err() {
                tracing::error!(%job, "job_abandoned");
            }
            self.shared.report(&job, state, None);
        }
    }
}
