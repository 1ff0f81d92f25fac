//! One shard: its machine behind a short lock, the answers that wait to be committed, and the task that keeps its time.
//!
//! A request is decided, recorded and replayed on its connection's task under the lock, memory only; the batch is written after the
//! lock is let go (`Turns`). The shard's own task does what no request does: it loads, it does what falls due, and it lets answers
//! out when the high watermark moves later than the write.

mod offsets_in_transactions;

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{self, Poll};
use std::time::Duration;

use milena_control::cluster::NodeContext;
use milena_engine::group::GroupShard;
use milena_engine::group::records::Encoded;
use milena_engine::log;
use milena_engine::log::transactions::Verification;
use milena_engine::types::{LeaderEpoch, Monotonic, Now, Offset, Waiter};
use milena_node::runtime::caught::caught;
use milena_node::runtime::waiters::{Registration, Signal};
use milena_os::clock::Clock;
use milena_protocol::Encoder;
use milena_protocol::batch::validate::Checked;
use milena_protocol::batch::{BatchBuilder, BatchHeader, BatchOptions};
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::role::Tenure;
use milena_storage::replica::partition::transactions::Origin;
use milena_storage::replica::partition::turn::Turns;
use milena_storage::replica::partition::{Acks, AppendError, Incoming, LeaderAppendError, OutOfService, Partition};
use milena_support::lock;
use tokio::sync::{Notify, oneshot};

use super::machine::Machine;
use super::outbox::{Committed, Lease, LeaseHolder, Outbox};
use super::{CoordinatorError, load};

/// Room that a shard keeps from one batch to the next.
const ROOM_KEPT: usize = 64 * 1024;
/// How long a shard whose task has panicked is left alone before it is loaded anew.
const PANIC_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Shard<M: Machine = GroupShard> {
    pub partition: Arc<Partition>,
    /// The leadership that its state belongs to. Another broker may have appended between two tenures.
    pub(crate) tenure: Tenure,
    /// The leader epoch in which the tenure began. Every later coordinator of the partition has a higher one.
    coordinator_epoch: LeaderEpoch,
    outbox: Arc<Outbox<M>>,
    /// Notified after each [`Shard::submit`].
    pub(crate) submitted: Notify,
    /// `offsets.commit.timeout.ms`.
    commit_timeout: Duration,
    clock: Clock,
    /// Raised when the shard's task has to look again.
    signal: Arc<Signal>,
    registration: Registration,
    stage: Mutex<Stage<M>>,
    /// Requests without a reply, until the task decides them.
    notices: Mutex<Vec<M::Request>>,
    /// How often the task panics over the machine yet.
    #[cfg(test)]
    pub(crate) task_panics: AtomicU64,
}

#[derive(Debug)]
enum Stage<M: Machine> {
    /// A machine that was lost had decided up to `at_least`: some of it may not be committed yet, and all of it counts once it is.
    Loading {
        at_least: Offset,
        /// The last attempt came to nothing, and the next has not begun: for as long there is no coordinator here.
        failed: bool,
    },
    Active(Box<Active<M>>),
    /// Its partition is led elsewhere, or nowhere.
    Retired,
}

#[derive(Debug)]
struct Active<M: Machine> {
    machine: M,
    /// One past the last record that the machine has replayed.
    end: Offset,
    waiting: BTreeMap<Waiter, oneshot::Sender<Answer<M>>>,
    waiters: u64,
    /// What may leave when the high watermark reaches `at`; by rising `at`.
    held: VecDeque<Held<M>>,
    /// Effects that wait for the high watermark to reach their offset. Unlike replies, they have no deadline.
    effects: VecDeque<(Offset, M::Effect)>,
    lease: LeaseHolder,
    /// Until when the task sleeps, as it last looked.
    asleep_until: Option<Monotonic>,
    encoder: Encoder,
    batch: BatchOptions,
    builder: BatchBuilder,
}

/// What a waiter gets: the machine's answer, or why nothing came of what it asked.
type Answer<M> = Result<<M as Machine>::Reply, CoordinatorError>;

/// The answer to a request that is decided. It arrives once the records that it rests on are committed.
#[derive(Debug)]
pub struct Decided<M: Machine = GroupShard>(oneshot::Receiver<Answer<M>>);

impl<M: Machine> Future for Decided<M> {
    type Output = Answer<M>;

    fn poll(mut self: Pin<&mut Self>, task: &mut task::Context<'_>) -> Poll<Answer<M>> {
        Pin::new(&mut self.0).poll(task).map(|answer| answer.unwrap_or(Err(CoordinatorError::NotCoordinator)))
    }
}

#[derive(Debug)]
struct Held<M: Machine> {
    at: Offset,
    /// When to stop waiting for the followers; `None` if there are none.
    deadline: Option<Monotonic>,
    what: Leaving<M>,
}

#[derive(Debug)]
enum Leaving<M: Machine> {
    Answer(oneshot::Sender<Answer<M>>, M::Reply),
    /// Somebody has read the machine.
    Read(oneshot::Sender<()>),
}

/// The header of a batch to append, and what the transaction coordinator has confirmed about it.
#[derive(Debug, Clone, Copy)]
struct Writer {
    batch: BatchOptions,
    verification: Verification,
}

/// Why a decision is not recorded.
#[derive(Debug, thiserror::Error)]
enum Refused {
    #[error("a record cannot be written: {0}")]
    Encode(#[from] milena_protocol::EncodeError),
    #[error("the records do not fit a batch: {0}")]
    Build(#[from] milena_protocol::batch::BuildError),
    #[error("the records take more than {limit} bytes (max.message.bytes of the topic)")]
    TooLarge { limit: usize },
    #[error(transparent)]
    Append(#[from] LeaderAppendError),
}

impl Refused {
    /// What those are told who asked for this decision alone. None: the partition is in doubt, and with it the machine (B3).
    fn of_the_decision_alone(&self) -> Option<CoordinatorError> {
        match self {
            Self::Encode(_) | Self::Build(_) | Self::TooLarge { .. } => Some(CoordinatorError::TooLarge),
            Self::Append(LeaderAppendError::NotLeader | LeaderAppendError::Repairing | LeaderAppendError::Transaction(_)) => None,
            // Clients get COORDINATOR_NOT_AVAILABLE and retry.
            Self::Append(LeaderAppendError::DiskFull | LeaderAppendError::Linked) => Some(CoordinatorError::TooFewReplicas),
            Self::Append(LeaderAppendError::Append(error)) => match error {
                AppendError::Refused(log::AppendError::LargerThanSegment { .. }) => Some(CoordinatorError::TooLarge),
                AppendError::TooFewReplicas(_) => Some(CoordinatorError::TooFewReplicas),
                AppendError::Refused(_) | AppendError::OutOfService(_) => None,
            },
        }
    }
}

/// What the shard's task does next.
enum Next {
    Load,
    Sleep(Option<Monotonic>),
    End,
}

impl<M: Machine> Shard<M> {
    /// A partition without records needs no loading: who has just made the topic is served at once.
    pub(crate) fn new(replicas: &Replicas, partition: Arc<Partition>, tenure: Tenure, outbox: Arc<Outbox<M>>) -> Self {
        let signal = Arc::new(Signal::default());
        let loaded = load::of_nothing(&replicas.node, &partition);
        // The previous leader may have acknowledged anything in the log, so loading waits until all of it is committed here.
        let inherited = partition.look(|log, _| log.reserved_end()).unwrap_or_default();
        let stage = loaded.map_or(Stage::Loading { at_least: inherited, failed: false }, |loaded| {
            Stage::Active(Box::new(Active::new(loaded, &replicas.node)))
        });
        Self {
            registration: replicas.waiters.register(Arc::clone(&signal)),
            coordinator_epoch: partition.leader_epoch(),
            partition,
            tenure,
            outbox,
            submitted: Notify::new(),
            commit_timeout: replicas.node.config.groups.offsets.commit_timeout,
            clock: replicas.node.os.clock.clone(),
            signal,
            stage: Mutex::new(stage),
            notices: Mutex::default(),
            #[cfg(test)]
            task_panics: AtomicU64::new(0),
        }
    }

    /// The current leader epoch, if the tenure that began in epoch `first` continues.
    pub(crate) fn latest_epoch(&self, first: LeaderEpoch) -> Option<LeaderEpoch> {
        // Read before the tenure, so that it cannot be a successor's.
        let latest = self.partition.leader_epoch();
        (self.coordinator_epoch == first && self.partition.tenure() == Some(self.tenure)).then_some(latest)
    }

    /// Asks the machine and waits for the answer, and for what it rests on to be committed (B1).
    ///
    /// Errors: the shard is loading, or was lost while the answer was awaited, or what was decided cannot be recorded.
    pub async fn ask(&self, replicas: &Replicas, request: impl FnOnce(Waiter) -> M::Request) -> Result<M::Reply, CoordinatorError> {
        self.decide(replicas, request)?.await
    }

    /// The first half of [`Shard::ask`]. Requests are decided, and their records stored, in the order of the calls.
    pub fn decide(&self, replicas: &Replicas, request: impl FnOnce(Waiter) -> M::Request) -> Result<Decided<M>, CoordinatorError> {
        self.begin(replicas, request).map(Decided)
    }

    /// Looks at the machine; returns when what was seen is committed (B1).
    pub async fn read<T>(&self, look: impl FnOnce(&M) -> T) -> Result<T, CoordinatorError> {
        let (seen, committed) = {
            let mut stage = self.lock();
            let active = stage.active()?;
            let seen = look(&active.machine);
            if self.partition.high_watermark() >= active.end {
                return Ok(seen);
            }
            let (sender, committed) = oneshot::channel();
            self.hold(active, Leaving::Read(sender));
            active.wake_task_if_too_late(&self.signal);
            (seen, committed)
        };
        self.release();
        committed.await.map_err(|_| CoordinatorError::NotCoordinator)?;
        Ok(seen)
    }

    /// Runs `access` on the machine without waiting for commits. `None` while the shard is not active.
    pub fn with_machine<T>(&self, access: impl FnOnce(&mut M) -> T) -> Option<T> {
        self.lock().active().ok().map(|active| access(&mut active.machine))
    }

    /// Queues a request that has no reply. The shard's task decides it once the machine is active.
    pub(crate) fn notify(&self, request: M::Request) {
        lock(&self.notices).push(request);
        self.signal.raise();
    }

    /// Decides a request that has no reply, unless the machine that issued `lease` is gone.
    pub(crate) fn submit(&self, replicas: &Replicas, lease: &Lease, request: M::Request) {
        let now = replicas.node.now();
        let mut turns = Turns::of(replicas);
        {
            let mut stage = self.lock();
            let Some(active) = stage.active().ok().filter(|active| active.lease.has_issued(lease)) else { return };
            let decision = active.machine.decide(replicas, now, request);
            match self.perform(active, replicas, now, decision, &mut turns) {
                Ok(()) => active.wake_task_if_too_late(&self.signal),
                Err(refused) => self.lose(&mut stage, &refused),
            }
        }
        turns.perform(&[], replicas);
        self.release();
        self.submitted.notify_waiters();
    }

    /// Whoever waits is told to look for the coordinator again; the task ends.
    pub(crate) fn retire(&self) {
        *self.lock() = Stage::Retired;
        self.signal.raise();
    }

    /// Decides, appends, replays; everything up to the wait.
    fn begin(
        &self,
        replicas: &Replicas,
        request: impl FnOnce(Waiter) -> M::Request,
    ) -> Result<oneshot::Receiver<Answer<M>>, CoordinatorError> {
        let now = replicas.node.now();
        let mut turns = Turns::of(replicas);
        let answer = {
            let mut stage = self.lock();
            let active = stage.active()?;
            let (sender, answer) = oneshot::channel();
            active.waiters += 1;
            let waiter = Waiter(active.waiters);
            active.waiting.insert(waiter, sender);
            let decision = active.machine.decide(replicas, now, request(waiter));
            let performed = self.perform(active, replicas, now, decision, &mut turns);
            // Often it is what the request itself has armed; if there is more, it is the task's.
            let performed = performed.and_then(|()| self.do_what_is_due(active, replicas, now, &mut turns));
            match performed {
                Ok(()) => active.wake_task_if_too_late(&self.signal),
                Err(refused) => self.lose(&mut stage, &refused),
            }
            answer
        };
        turns.perform(&[], replicas);
        self.release();
        Ok(answer)
    }

    /// The shard's own task, until the broker stops or the shard retires. Nobody else loads it, so a panic costs the machine and not the task (B3).
    pub(crate) async fn run(self: Arc<Self>, replicas: Arc<Replicas>) {
        while caught(self.serve(&replicas)).await.is_none() {
            tracing::error!(topic = %self.partition.topic, partition = self.partition.index.get(), "{}", M::EVENTS.panicked);
            self.lock().load_anew();
            // What is recorded may lead there each time.
            if replicas.node.os.clock.timeout(PANIC_PAUSE, replicas.node.stopping.begun()).await.is_some() {
                return;
            }
        }
    }

    async fn serve(&self, replicas: &Replicas) {
        loop {
            match self.next() {
                Next::End => return,
                Next::Load => self.load(replicas).await,
                Next::Sleep(deadline) => {
                    let due = async {
                        match deadline {
                            Some(at) => replicas.node.os.clock.sleep_until(at.0).await,
                            None => std::future::pending().await,
                        }
                    };
                    tokio::select! {
                        biased;
                        _ = replicas.node.stopping.begun() => return,
                        () = self.signal.raised() => {}
                        () = due => {}
                    }
                    self.look(replicas);
                    // Where much is due, it is due again at once: others of this worker thread come between.
                    tokio::task::yield_now().await;
                }
            }
        }
    }

    fn next(&self) -> Next {
        match &mut *self.lock() {
            Stage::Loading { .. } => Next::Load,
            Stage::Retired => Next::End,
            Stage::Active(active) => {
                active.asleep_until = active.next_deadline();
                Next::Sleep(active.asleep_until)
            }
        }
    }

    async fn load(&self, replicas: &Replicas) {
        if !self.is_restored(&replicas.node).await || !self.lost_is_committed(&replicas.node).await {
            return;
        }
        match load::load::<M>(replicas, &self.partition).await {
            Ok(loaded) => {
                let now = replicas.node.now();
                let mut turns = Turns::of(replicas);
                lock(&self.notices).extend(loaded.machine.reconcile(&replicas.node));
                {
                    let mut stage = self.lock();
                    if matches!(*stage, Stage::Retired) {
                        return;
                    }
                    let mut active = Box::new(Active::new(loaded, &replicas.node));
                    let decision = active.machine.activate(&replicas.node, now);
                    let performed = self.perform(&mut active, replicas, now, decision, &mut turns);
                    *stage = Stage::Active(active);
                    if let Err(refused) = performed {
                        self.lose(&mut stage, &refused);
                    }
                }
                turns.perform(&[], replicas);
                self.look(replicas);
            }
            Err(error) => {
                tracing::error!(topic = %self.partition.topic, partition = self.partition.index.get(), %error, "{}", M::EVENTS.not_loaded);
                if let load::LoadError::File(error) = &error {
                    replicas.on_disk_error(&self.partition, error);
                }
                if let Stage::Loading { failed, .. } = &mut *self.lock() {
                    *failed = true;
                }
                // Whatever is wrong with the log, trying again at once would not mend it; its reload raises the signal.
                tokio::select! {
                    biased;
                    _ = replicas.node.stopping.begun() => self.retire(),
                    () = self.signal.raised() => {}
                    () = self.repaired(&replicas.node), if self.partition.is_damaged() => {}
                }
                self.lock().load_anew();
            }
        }
    }

    /// Waits until a new log has the records of its backup. Returns `false` if the shard is not loading any more.
    async fn is_restored(&self, node: &NodeContext) -> bool {
        while self.partition.awaits_store() && matches!(*self.lock(), Stage::Loading { .. }) {
            tokio::select! {
                biased;
                _ = node.stopping.begun() => self.retire(),
                () = node.os.clock.sleep(PANIC_PAUSE / 4) => {}
            }
        }
        let end = self.partition.look(|log, _| log.reserved_end()).unwrap_or_default();
        let Stage::Loading { at_least, .. } = &mut *self.lock() else { return false };
        *at_least = end.max(*at_least);
        true
    }

    /// Returns when the partition is no longer damaged.
    async fn repaired(&self, node: &NodeContext) {
        while self.partition.is_damaged() {
            node.os.clock.sleep(PANIC_PAUSE / 4).await;
        }
    }

    /// Waits until all that a lost machine had appended is committed: replayed up to the high watermark of this moment, a machine would
    /// never learn of what is committed a moment later. False: there is nothing to load any more.
    async fn lost_is_committed(&self, node: &NodeContext) -> bool {
        loop {
            let at_least = match *self.lock() {
                Stage::Loading { at_least, .. } => at_least,
                Stage::Active(_) | Stage::Retired => return false,
            };
            let committed = self.partition.high_watermark();
            // Out of service it is never committed here, and cannot be read either.
            if committed >= at_least || self.partition.is_out_of_service() {
                return true;
            }
            self.partition.unpark_reader(self.registration.waiter());
            if self.partition.park_reader(committed, self.registration.waiter()) {
                tokio::select! {
                    biased;
                    _ = node.stopping.begun() => self.retire(),
                    () = self.signal.raised() => {}
                }
            }
        }
    }

    /// Does one thing that is due, decides the queued notices, and lets out what is committed. What else is due falls due at once
    /// again: others get the lock between.
    fn look(&self, replicas: &Replicas) {
        let now = replicas.node.now();
        let mut turns = Turns::of(replicas);
        {
            let mut stage = self.lock();
            let Ok(active) = stage.active() else { return };
            #[cfg(test)]
            assert!(
                self.task_panics.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_err(),
                "as a test asks"
            );
            let notices = std::mem::take(&mut *lock(&self.notices));
            let told = notices.into_iter().try_for_each(|notice| {
                let decision = active.machine.decide(replicas, now, notice);
                self.perform(active, replicas, now, decision, &mut turns)
            });
            if let Err(refused) = told.and_then(|()| self.do_what_is_due(active, replicas, now, &mut turns)) {
                self.lose(&mut stage, &refused);
            }
        }
        turns.perform(&[], replicas);
        self.release();
    }

    /// One event, if one is due: a shard where much falls due at once must not keep whoever came by.
    fn do_what_is_due(&self, active: &mut Active<M>, replicas: &Replicas, now: Now, turns: &mut Turns) -> Result<(), Refused> {
        if active.machine.next_deadline().is_none_or(|at| at > now.monotonic) {
            return Ok(());
        }
        let decision = active.machine.on_deadline(&replicas.node, now);
        self.perform(active, replicas, now, decision, turns)
    }

    /// Appends and replays what was decided, and queues the answers behind it.
    ///
    /// Errors: the machine is in doubt. A decision that alone cannot be recorded is taken back, and who waited for it is told why.
    fn perform(
        &self,
        active: &mut Active<M>,
        replicas: &Replicas,
        now: Now,
        mut decision: M::Decision,
        turns: &mut Turns,
    ) -> Result<(), Refused> {
        let records = M::records(&decision);
        if !records.is_empty()
            && let Err(refused) = self.append(active, replicas, now, records, turns)
        {
            let Some(why) = refused.of_the_decision_alone() else { return Err(refused) };
            tracing::debug!(topic = %self.partition.topic, partition = self.partition.index.get(), %refused, "{}", M::EVENTS.decision_refused);
            if matches!(refused, Refused::TooLarge { .. }) {
                M::report_too_large(&replicas.node, records);
            }
            for waiter in active.machine.take_back(now, decision) {
                // Who asked may have gone away.
                let _ = active.waiting.remove(&waiter).map(|sender| sender.send(Err(why)));
            }
            return Ok(());
        }
        let end = active.end;
        active.effects.extend(M::take_effects(&mut decision).into_iter().map(|effect| (end, effect)));
        for (waiter, reply) in active.machine.apply(&replicas.node, decision) {
            if let Some(sender) = active.waiting.remove(&waiter) {
                self.hold(active, Leaving::Answer(sender, reply));
            }
        }
        Ok(())
    }

    fn hold(&self, active: &mut Active<M>, what: Leaving<M>) {
        let deadline = self.partition.is_replicated().then(|| Monotonic(self.clock.monotonic()) + self.commit_timeout);
        active.held.push_back(Held { at: active.end, deadline, what });
    }

    /// One batch for one decision: it is stored whole or not at all.
    fn append(
        &self,
        active: &mut Active<M>,
        replicas: &Replicas,
        now: Now,
        records: &[M::Record],
        turns: &mut Turns,
    ) -> Result<(), Refused> {
        let writer = Writer { batch: active.batch, verification: Verification::None };
        self.append_as(active, replicas, now, (records, writer), turns)
    }

    fn append_as(
        &self,
        active: &mut Active<M>,
        replicas: &Replicas,
        now: Now,
        (records, writer): (&[M::Record], Writer),
        turns: &mut Turns,
    ) -> Result<(), Refused> {
        let hosted = replicas.partitions.hosted();
        let config = hosted.by_name(&self.partition.topic).map(|topic| topic.config());
        let config = config.ok_or(LeaderAppendError::Append(OutOfService::Deleted.into()))?;
        let mut batch = active.encode(now, records, writer.batch, usize::try_from(config.max_message_bytes).unwrap_or(usize::MAX))?;
        let header = BatchHeader::parse(&batch).expect("a batch just built is whole");
        let checked = Checked { header, size: batch.len(), codec: active.batch.codec, dense: true, misdescribed: false };
        let acks = Acks::All;
        let incoming = Incoming { bytes: &mut batch, at: None, checked: &checked, acks, by: one_writer() };
        active.end = self.partition.append(now, incoming, Origin::Coordinator(writer.verification), turns)?.counts_at;
        Ok(())
    }

    /// Lets out what is committed; what is not, wakes the task when the high watermark moves.
    fn release(&self) {
        let mut stage = self.lock();
        let Ok(active) = stage.active() else { return };
        loop {
            let committed = self.partition.high_watermark();
            while let Some(held) = active.held.pop_front_if(|held| held.at <= committed) {
                // Who asked may have gone away.
                match held.what {
                    Leaving::Answer(sender, reply) => _ = sender.send(Ok(reply)),
                    Leaving::Read(sender) => _ = sender.send(()),
                }
            }
            while let Some((_, effect)) = active.effects.pop_front_if(|(at, _)| *at <= committed) {
                let (partition, coordinator_epoch) = (self.partition.index, self.coordinator_epoch);
                self.outbox.push(Committed { effect, partition, coordinator_epoch, lease: active.lease.issue() });
            }
            // The records stay in the log and in the machine, and may still be committed.
            while let Some(held) = active.held.pop_front_if(|held| held.deadline.is_some_and(|at| at.0 <= self.clock.monotonic())) {
                if let Leaving::Answer(sender, _) = held.what {
                    let _ = sender.send(Err(CoordinatorError::TooFewReplicas));
                }
            }
            if active.held.is_empty() && active.effects.is_empty() {
                return;
            }
            if self.partition.is_out_of_service() {
                stage.load_anew();
                return self.signal.raise();
            }
            self.partition.unpark_reader(self.registration.waiter());
            if self.partition.park_reader(committed, self.registration.waiter()) {
                return;
            }
        }
    }

    /// B3.
    fn lose(&self, stage: &mut Stage<M>, refused: &Refused) {
        if self.partition.tenure() != Some(self.tenure) {
            *stage = Stage::Retired;
            return self.signal.raise();
        }
        tracing::warn!(topic = %self.partition.topic, partition = self.partition.index.get(), %refused, "{}", M::EVENTS.lost);
        stage.load_anew();
        self.signal.raise();
    }

    /// `None` unless the shard is loading; then, whether its last attempt failed.
    pub(crate) fn load_failed(&self) -> Option<bool> {
        if let Stage::Loading { failed, .. } = &*self.lock() { Some(*failed) } else { None }
    }

    fn lock(&self) -> MutexGuard<'_, Stage<M>> {
        self.stage.lock().unwrap_or_else(|poisoned| {
            // Somebody panicked over the machine: what it holds is in doubt (B3).
            let mut stage = poisoned.into_inner();
            self.stage.clear_poison();
            stage.load_anew();
            self.signal.raise();
            stage
        })
    }
}

impl<M: Machine> Stage<M> {
    fn load_anew(&mut self) {
        let at_least = match self {
            Self::Loading { at_least, .. } => *at_least,
            Self::Active(active) => active.end,
            Self::Retired => return,
        };
        *self = Self::Loading { at_least, failed: false };
    }

    fn active(&mut self) -> Result<&mut Active<M>, CoordinatorError> {
        match self {
            Self::Loading { failed: false, .. } => Err(CoordinatorError::Loading),
            Self::Active(active) => Ok(active),
            Self::Loading { failed: true, .. } | Self::Retired => Err(CoordinatorError::NotCoordinator),
        }
    }
}

impl<M: Machine> Active<M> {
    fn new(loaded: load::Loaded<M>, node: &NodeContext) -> Self {
        let codec = M::codec(node);
        Self {
            machine: loaded.machine,
            end: loaded.end,
            waiting: BTreeMap::new(),
            waiters: 0,
            held: VecDeque::new(),
            effects: VecDeque::new(),
            lease: LeaseHolder::default(),
            asleep_until: None,
            encoder: Encoder::new(),
            batch: BatchOptions { codec, ..BatchOptions::default() },
            builder: BatchBuilder::new(BatchOptions::default()),
        }
    }

    /// Errors: they take more than `limit` bytes; or one of them cannot be written.
    fn encode(&mut self, now: Now, records: &[M::Record], batch: BatchOptions, limit: usize) -> Result<Vec<u8>, Refused> {
        self.encoder.clear();
        self.builder.reset(batch);
        let built = self.build(now, records, limit);
        // A large one is rare, and its room would stay with each of the shards.
        if self.encoder.buf.capacity() > ROOM_KEPT || self.builder.uncompressed_size() > ROOM_KEPT {
            self.encoder = Encoder::new();
            self.builder = BatchBuilder::new(self.batch);
        }
        built
    }

    fn build(&mut self, now: Now, records: &[M::Record], limit: usize) -> Result<Vec<u8>, Refused> {
        for record in records {
            let Encoded { key, value } = M::encode(record, &mut self.encoder)?;
            let bytes = |range: std::ops::Range<usize>| self.encoder.buf.get(range).expect("a range that was just written");
            self.builder.append(now.wall.get(), Some(bytes(key)), value.map(bytes), &[])?;
            if self.builder.uncompressed_size() > limit {
                return Err(Refused::TooLarge { limit });
            }
        }
        Ok(self.builder.build())
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        self.machine.next_deadline().into_iter().chain(self.held.front().and_then(|held| held.deadline)).min()
    }

    /// Something falls due before the task would wake.
    fn wake_task_if_too_late(&mut self, signal: &Signal) {
        let next = self.next_deadline();
        if next.is_some_and(|at| self.asleep_until.is_none_or(|asleep| at < asleep)) {
            self.asleep_until = next;
            signal.raise();
        }
    }
}

/// A name for one use of the append turn: two tasks that append for one shard must not be taken for one. It wakes nobody; the shard
/// parks by its own number.
pub(crate) fn one_writer() -> Waiter {
    /// The low half of a waiter is its place among the broker's waiters, and no task has this one.
    const NOBODY: u64 = u32::MAX as u64;
    static NEXT: AtomicU64 = AtomicU64::new(0);
    Waiter((NEXT.fetch_add(1, Ordering::Relaxed) << u32::BITS) | NOBODY)
}
