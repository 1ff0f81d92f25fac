//! One queue: its state machine behind a short lock, and the wake-ups that follow from each change to it.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use milena_config::group_config::ShareConfig;
use milena_control::cluster::NodeContext;
use milena_engine::share::{Losses, ShareKey, SharePartition, WriteId};
use milena_engine::types::{Monotonic, Now};
use milena_node::runtime::waiters::Signal;
use milena_protocol::ErrorCode;
use milena_storage::replica::partition::Partition;
use milena_storage::replica::partition::role::Tenure;
use tokio::sync::Notify;

use super::share_config;
use super::trim::Trimmer;
use super::watch::Oldest;
use crate::share_state::write_timeout;

/// The shortest time between two warnings about the records of one queue.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const HINT_FOR_WORK_QUEUES: &str = "a connected worker has not finished in time; unless it hangs, set its max.poll.records=1, or raise the group's \
     share.record.lock.duration.ms";
const HINT_FOR_OTHER_GROUPS: &str = "a connected worker has not finished in time; set the group's share.work.queue.enable=true";
/// The error of a queue that has to be loaded again. Clients refresh their metadata and fetch again.
pub(super) const RELOAD: ErrorCode = ErrorCode::NotLeaderOrFollower;

#[derive(Debug)]
pub struct Queue {
    pub(super) key: ShareKey,
    pub(super) partition: Arc<Partition>,
    tenure: Tenure,
    state: Mutex<State>,
    /// Taken for each read of the log, so that concurrent fetches do not read the same batches. Holds the recent bytes per record.
    pub(super) read_turn: tokio::sync::Mutex<u64>,
    pub(super) trimmer: Trimmer,
    /// Notified when the queue is loaded, after each write, and when it closes.
    pub(super) written: Notify,
    pub(super) writer: Signal,
    pub(super) timer: Signal,
    pub(super) dead_letters: Signal,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) stage: Stage,
    pub(super) sessions: usize,
    /// Until then, it stays loaded without a session (U4).
    pub(super) watched_until: Monotonic,
    pub(super) oldest: Option<Oldest>,
    pub(super) given_up: u64,
    /// Woken when a record may have become available.
    pub(super) fetches: Vec<Arc<Signal>>,
    /// Until when the timer sleeps.
    pub(super) timer_at: Option<Monotonic>,
    pub(super) are_dead_letters_failing: bool,
    /// The last committed write. It outlives the machine, which may close before a waiting request looks.
    pub(super) written: WriteId,
    /// Of the image from which the group's options were read.
    generation: u64,
    next_warning: Monotonic,
    next_lock_warning: Monotonic,
}

#[derive(Debug, Default)]
pub(super) enum Stage {
    #[default]
    Loading,
    Active(Box<SharePartition>),
    Closed(ErrorCode),
}

/// Why a queue cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unavailable {
    Loading,
    Closed(ErrorCode),
}

/// Counts one share session for a queue, until it is dropped.
#[derive(Debug)]
pub struct Attachment {
    pub(super) queue: Arc<Queue>,
    /// The group's offsets may have been reset while the queue stayed loaded. This write is fenced if so.
    pub(super) check: WriteId,
}

impl Drop for Attachment {
    fn drop(&mut self) {
        self.queue.lock().sessions -= 1;
        self.queue.timer.raise();
    }
}

impl Queue {
    pub(super) fn new(key: ShareKey, partition: Arc<Partition>, tenure: Tenure) -> Self {
        Self {
            key,
            partition,
            tenure,
            state: Mutex::default(),
            read_turn: tokio::sync::Mutex::new(256),
            trimmer: Trimmer::default(),
            written: Notify::new(),
            writer: Signal::default(),
            timer: Signal::default(),
            dead_letters: Signal::default(),
        }
    }

    /// `None` if it is closed.
    pub(super) fn attach(self: &Arc<Self>, node: &NodeContext) -> Option<Attachment> {
        self.lock().sessions += 1;
        let mut attachment = Attachment { queue: Arc::clone(self), check: WriteId::default() };
        match self.update(node, |machine, _| machine.request_write()) {
            Ok(write) => attachment.check = write,
            Err(Unavailable::Loading) => {}
            Err(Unavailable::Closed(_)) => return None,
        }
        Some(attachment)
    }

    /// Brings the machine up to date, runs `change` on it, and wakes the tasks that have work then.
    pub fn update<T>(&self, node: &NodeContext, change: impl FnOnce(&mut SharePartition, Now) -> T) -> Result<T, Unavailable> {
        let mut guard = self.lock();
        let (state, now) = (&mut *guard, node.now());
        if !self.is_current(node, state) {
            self.close_locked(state, RELOAD);
        }
        let machine = match &mut state.stage {
            Stage::Active(machine) => machine,
            Stage::Loading => return Err(Unavailable::Loading),
            Stage::Closed(code) => return Err(Unavailable::Closed(*code)),
        };
        let (had_ready, could_scan, had_dead) = (machine.has_ready(), machine.scan_position().is_some(), machine.has_dead_letters());
        machine.on_time(now, self.partition.log_start());
        let result = change(machine, now);
        if (machine.has_ready() && !had_ready) || (machine.scan_position().is_some() && !could_scan) {
            state.fetches.iter().for_each(|fetch| fetch.raise());
        }
        if machine.needs_write() {
            self.writer.raise();
        }
        if machine.has_dead_letters() && !had_dead {
            self.dead_letters.raise();
        }
        // Rounding to milliseconds moves the deadline of a delay back and forth.
        let deadline = machine.next_deadline(now);
        if deadline.is_some_and(|at| state.timer_at.is_none_or(|asleep| at + Duration::from_millis(1) < asleep)) {
            state.timer_at = deadline;
            self.timer.raise();
        }
        let losses = machine.take_losses();
        if losses != Losses::default() {
            self.report(node, state, now.monotonic, losses);
        }
        Ok(result)
    }

    /// Waits until `write` is committed.
    ///
    /// Errors: the queue is closed, or `share.coordinator.write.timeout.ms` has passed. The write may still be committed.
    pub async fn wait_written(&self, node: &NodeContext, write: WriteId) -> Result<(), ErrorCode> {
        let deadline = node.monotonic() + write_timeout(node);
        loop {
            let written = self.written.notified();
            match &*self.lock() {
                state if write <= state.written => return Ok(()),
                State { stage: Stage::Closed(code), .. } => return Err(*code),
                _ => {}
            }
            if node.os.clock.timeout_at(deadline.0, written).await.is_none() {
                return Err(ErrorCode::RequestTimedOut);
            }
        }
    }

    /// A group that consumes its own dead-letter topic writes no letters about it, which could go on for ever.
    pub(super) fn config(&self, node: &NodeContext) -> ShareConfig {
        let mut config = share_config(node, &self.key.group);
        config.dead_letter_topic.take_if(|topic| topic.as_str() == &*self.partition.topic);
        config
    }

    pub(super) fn activate(&self, machine: SharePartition) {
        let mut state = self.lock();
        if matches!(state.stage, Stage::Loading) {
            state.stage = Stage::Active(Box::new(machine));
            self.written.notify_waiters();
            state.fetches.iter().for_each(|fetch| fetch.raise());
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        matches!(self.lock().stage, Stage::Closed(_))
    }

    /// Returns `false` if it is closed.
    pub(super) fn keep_until(&self, until: Monotonic) -> bool {
        let mut state = self.lock();
        state.watched_until = until;
        !matches!(state.stage, Stage::Closed(_))
    }

    /// Looks at the machine without bringing it up to date. `None` unless it is active.
    pub(super) fn peek<T>(&self, look: impl FnOnce(&SharePartition) -> T) -> Option<T> {
        match &self.lock().stage {
            Stage::Active(machine) => Some(look(machine)),
            Stage::Loading | Stage::Closed(_) => None,
        }
    }

    /// The first error stands.
    pub(super) fn close_locked(&self, state: &mut State, code: ErrorCode) {
        if !matches!(state.stage, Stage::Closed(_)) {
            state.stage = Stage::Closed(code);
            state.fetches.iter().for_each(|fetch| fetch.raise());
            self.written.notify_waiters();
            self.timer.raise();
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(|poisoned| {
            // The machine is in doubt (U3).
            let mut state = poisoned.into_inner();
            self.close_locked(&mut state, RELOAD);
            state
        })
    }

    /// U3. Also applies the group's current options.
    fn is_current(&self, node: &NodeContext, state: &mut State) -> bool {
        if self.partition.tenure() != Some(self.tenure) || self.partition.is_out_of_service() {
            return false;
        }
        let generation = node.cluster.published.generation();
        let Stage::Active(machine) = &mut state.stage else { return true };
        std::mem::replace(&mut state.generation, generation) == generation || machine.reconfigure(Arc::new(self.config(node)))
    }

    fn report(&self, node: &NodeContext, state: &mut State, now: Monotonic, losses: Losses) {
        node.metrics.share_lock_timeouts.add(losses.lock_timeouts);
        node.metrics.share_invalid_delays.add(losses.invalid_delays);
        node.metrics.share_records_expired.add(losses.expired);
        state.given_up += losses.given_up;
        let (group, topic, partition) = (self.key.group.as_str(), &*self.partition.topic, self.key.partition.get());
        // The end of a session ends its locks, so the member of an expired lock is still connected.
        if losses.lock_timeouts > 0 && now >= state.next_lock_warning {
            state.next_lock_warning = now + WARNING_INTERVAL;
            let config = self.config(node);
            let lock_ms = u64::try_from(config.lock_duration.as_millis()).unwrap_or(u64::MAX);
            let hint = if config.is_work_queue { HINT_FOR_WORK_QUEUES } else { HINT_FOR_OTHER_GROUPS };
            tracing::warn!(?group, topic, partition, records = losses.lock_timeouts, lock_ms, hint, "share_lock_expired");
        }
        if losses.invalid_delays + losses.expired == 0 || now < state.next_warning {
            return;
        }
        state.next_warning = now + WARNING_INTERVAL;
        if losses.invalid_delays > 0 {
            tracing::warn!(?group, topic, partition, records = losses.invalid_delays, "share_delay_invalid");
        }
        if losses.expired > 0 {
            tracing::warn!(?group, topic, partition, records = losses.expired, "share_records_expired");
        }
    }
}
