//! The consumer. Background tasks fetch records and keep the group membership; the application's polls decode and deliver.
//!
//! Invariants
//! - R1: a position advances only in the call that returns the records, so a cancelled poll loses none.
//! - R2: a seek, pause or revocation changes the partition's token, which voids its buffered data and requests in flight.
//! - R3: positions are committed automatically only from inside a later poll, or on close.
//! - R4: a partition is given up voluntarily only after its revocation callback and automatic commit have ended.
//!
//! Reading order: this file, `state`, `reader` (polls), `fetcher` and `plan` (requests), `commit`, `group`. The share consumer is in `share`.

mod commit;
mod config;
mod event;
mod fetched;
mod fetcher;
mod group;
mod group_metadata;
mod lookup;
mod metrics;
mod offset_store;
mod paused_lag;
mod plan;
mod reader;
mod rebalance;
mod record;
mod session;
mod share;
mod shared;
mod state;
mod time_slice;
mod unfinished;

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use milena_support::CollectByInsert;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub use self::commit::CommittedOffset;
pub use self::config::{Assignor, ConsumerConfig, GroupProtocol, IsolationLevel, OffsetReset};
pub use self::event::ConsumerEvent;
use self::fetcher::Fetcher;
use self::group::Subscription;
pub use self::group::{AssignorMember, CustomAssignor, MemberAssignment};
pub use self::group_metadata::GroupMetadata;
pub use self::lookup::TimestampOffset;
pub use self::metrics::{ConsumerMetrics, ShareConsumerMetrics};
pub use self::offset_store::OffsetStore;
use self::reader::{Reader, Wanted};
pub use self::rebalance::{Rebalance, RebalanceKind};
pub use self::record::{ConsumerRecord, TimestampType};
pub use self::share::{AcknowledgementMode, AcquireMode, ShareCommit, ShareConsumer, ShareConsumerConfig, ShareRecord};
pub use self::shared::SeekTo;
use self::shared::Shared;
use self::state::Membership;
use self::time_slice::TimeSlice;
use crate::backoff::deadline_after;
use crate::cluster::{Query, Topics};
use crate::topic_partition::check_topic_name;
use crate::{Error, ErrorKind, Result, TopicPartition, lock, runtime};

/// Reads records from partitions that a group assigns to it ([`subscribe`](Self::subscribe)) or that the application chooses
/// ([`assign`](Self::assign)).
///
/// [`poll`](Self::poll), [`recv`](Self::recv) and the [`Stream`](futures_core::Stream) implementation are cancel-safe, and can be
/// mixed. An error from them does not end the consumer: it keeps retrying in the background, and can be polled again.
///
/// Call [`close`](Self::close) to commit and leave the group. A dropped consumer leaves in the background without committing.
///
/// ```
/// # #[tokio::main] async fn main() -> milena_client::Result<()> {
/// # let bootstrap = milena_testkit::loopback_broker();
/// # let producer = milena_client::Producer::new(milena_client::ProducerConfig::new(bootstrap))?;
/// # producer.send(milena_client::ProducerRecord::new("orders").value("paid")).await?.await?;
/// use milena_client::{Consumer, ConsumerConfig, OffsetReset};
///
/// let config = ConsumerConfig::new(bootstrap).group_id("billing").auto_offset_reset(OffsetReset::Earliest);
/// let mut consumer = Consumer::new(config)?;
/// consumer.subscribe(["orders"])?;
///
/// let record = consumer.recv().await?;
/// assert_eq!(record.value(), Some(&b"paid"[..]));
/// consumer.close().await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Consumer {
    shared: Arc<Shared>,
    runtime: Handle,
    /// Only accessed through `&mut self`. The mutex makes the consumer `Sync` although callbacks need not be.
    reader: Mutex<Reader>,
    time_slice: TimeSlice,
    group: Option<GroupTask>,
    auto_commit: Option<JoinHandle<()>>,
    paused_lag: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct GroupTask {
    /// Sending `None`, or dropping the sender, makes the task leave the group.
    subscription: watch::Sender<Option<Subscription>>,
    task: JoinHandle<Result<()>>,
}

impl Consumer {
    /// Validates `config` and starts the consumer's tasks on the current tokio runtime. It connects on first use.
    pub fn new(config: ConsumerConfig) -> Result<Self> {
        let shared = Arc::new(Shared::new(config.validated()?)?);
        let runtime = runtime()?;
        runtime.spawn(Fetcher::new(shared.clone()).run());
        let auto_commit = shared.config.commits_automatically().then(|| runtime.spawn(commit::auto_commit(shared.clone())));
        let paused_lag = shared.config.tracks_paused_lag.then(|| runtime.spawn(paused_lag::run(shared.clone())));
        Ok(Self { shared, runtime, reader: Mutex::default(), time_slice: TimeSlice::default(), group: None, auto_commit, paused_lag })
    }

    /// Replaces the subscription with `topics`. The consumer joins its group at the next poll.
    pub fn subscribe(&mut self, topics: impl IntoIterator<Item = impl AsRef<str>>) -> Result<()> {
        let topics: BTreeSet<String> = topics.into_iter().map(|topic| topic.as_ref().to_owned()).collect_by_insert();
        for topic in &topics {
            let is_pattern = topic.starts_with('^');
            check_topic_name(topic).map_err(|error| if is_pattern { error.context("use subscribe_regex for a pattern") } else { error })?;
        }
        if topics.is_empty() {
            return Err(Error::new(ErrorKind::InvalidArgument, "the list of topics is empty; use unsubscribe to leave the group"));
        }
        self.set_subscription(Subscription::Topics(topics.into_iter().collect()))
    }

    /// Replaces the subscription with the topics whose whole name matches `pattern`, in RE2 syntax.
    ///
    /// A classic group notices new topics within `metadata.max.age.ms`; in a KIP-848 group, the broker does the matching. A pattern
    /// that matches no topic after five seconds is logged as a warning.
    pub fn subscribe_regex(&mut self, pattern: &str) -> Result<()> {
        self.set_subscription(Subscription::pattern(pattern)?)
    }

    /// Gives up all partitions and leaves the group, after the revocation callback and a last automatic commit.
    pub async fn unsubscribe(&mut self) -> Result<()> {
        let result = match &self.group {
            Some(group) => {
                group.subscription.send_replace(None);
                self.finish_group().await
            }
            None if self.shared.config.commits_automatically() => {
                let commit = lock(&self.shared.state).commit_positions(|_, partition| !partition.released);
                self.shared.commit(commit, deadline_after(self.shared.config.client.request_timeout)).await
            }
            None => Ok(()),
        };
        let mut state = lock(&self.shared.state);
        state.retain(|_| false);
        (state.membership, state.last_member) = (Membership::Standalone, None);
        result
    }

    /// Replaces the assignment with `partitions`, without joining a group. Partitions that stay keep their position; new ones start
    /// at the committed offset if there is a `group.id`, else by `auto.offset.reset`.
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> milena_client::Result<()> {
    /// # let bootstrap = milena_testkit::loopback_broker();
    /// # let producer = milena_client::Producer::new(milena_client::ProducerConfig::new(bootstrap))?;
    /// # for value in ["a", "b", "c"] { producer.send(milena_client::ProducerRecord::new("orders").partition(0).value(value)).await?; }
    /// # producer.close().await?;
    /// use milena_client::{Consumer, ConsumerConfig, SeekTo, TopicPartition};
    ///
    /// let mut consumer = Consumer::new(ConsumerConfig::new(bootstrap))?;
    /// let partition = TopicPartition::new("orders", 0);
    /// consumer.assign([partition.clone()])?;
    /// consumer.seek(&partition, SeekTo::Offset(2))?;
    /// assert_eq!(consumer.recv().await?.offset(), 2);
    /// # Ok(()) }
    /// ```
    pub fn assign(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) -> Result<()> {
        if self.group.is_some() {
            return Err(Error::new(ErrorKind::InvalidState, "cannot assign partitions while subscribed; unsubscribe first"));
        }
        let partitions: BTreeSet<TopicPartition> = partitions.into_iter().collect_by_insert();
        for partition in &partitions {
            check_topic_name(partition.topic())?;
            if partition.partition < 0 {
                return Err(Error::new(ErrorKind::InvalidArgument, format!("{partition} has a negative partition index")));
            }
        }
        let mut state = lock(&self.shared.state);
        state.retain(|partition| partitions.contains(partition));
        for partition in partitions {
            state.add(partition, self.shared.cluster.backoff()).active = true;
        }
        self.shared.wake_fetcher.notify_one();
        Ok(())
    }

    /// The partitions that the consumer has now, in order.
    pub fn assignment(&self) -> Vec<TopicPartition> {
        lock(&self.shared.state).partitions.keys().cloned().collect()
    }

    /// Sets the function to call when the group changes this consumer's partitions.
    ///
    /// It runs inside a poll, `unsubscribe` or `close`, which return its error. If that call is cancelled, the next one resumes it.
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> milena_client::Result<()> {
    /// # let bootstrap = milena_testkit::loopback_broker();
    /// # let producer = milena_client::Producer::new(milena_client::ProducerConfig::new(bootstrap))?;
    /// # producer.send(milena_client::ProducerRecord::new("orders").value("paid")).await?.await?;
    /// use milena_client::{Consumer, ConsumerConfig, RebalanceKind, SeekTo};
    ///
    /// let mut consumer = Consumer::new(ConsumerConfig::new(bootstrap).group_id("replay").auto_commit(false))?;
    /// consumer.on_rebalance(|rebalance| async move {
    ///     match rebalance.kind() {
    ///         RebalanceKind::Assigned => rebalance.partitions().iter().try_for_each(|p| rebalance.seek(p, SeekTo::Beginning)),
    ///         RebalanceKind::Revoked => rebalance.commit().await,
    ///         _ => Ok(()),
    ///     }
    /// });
    /// consumer.subscribe(["orders"])?;
    /// assert_eq!(consumer.recv().await?.offset(), 0);
    /// consumer.close().await?;
    /// # Ok(()) }
    /// ```
    pub fn on_rebalance<F>(&mut self, mut callback: impl FnMut(Rebalance) -> F + Send + 'static)
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        self.parts().0.listener.callback = Some(Box::new(move |rebalance| Box::pin(callback(rebalance))));
    }

    /// Waits up to `timeout` for records, and returns at most `max.poll.records` of them. The list is empty on timeout.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ConsumerRecord>> {
        self.poll_for(timeout, Wanted::Records(self.shared.config.max_poll_records)).await
    }

    /// Like [`poll`](Self::poll), but the keys, values and headers have at most `max_bytes`, unless the first record alone has more.
    /// For Milena's HTTP proxy; not a stable interface.
    #[doc(hidden)]
    pub async fn poll_bytes(&mut self, timeout: Duration, max_bytes: usize) -> Result<Vec<ConsumerRecord>> {
        self.poll_for(timeout, Wanted::Bytes(max_bytes)).await
    }

    async fn poll_for(&mut self, timeout: Duration, wanted: Wanted) -> Result<Vec<ConsumerRecord>> {
        // On a single thread, the background tasks could otherwise not run until the buffer is empty.
        tokio::task::yield_now().await;
        let (reader, shared) = self.parts();
        let (max, mut records) = (shared.config.max_poll_records, Vec::new());
        let mut push = |record| {
            if records.is_empty() {
                records.reserve(max.min(512));
            }
            records.push(record);
        };
        let polled = poll_fn(|context| reader.poll(shared, context, wanted, &mut push));
        tokio::time::timeout_at(deadline_after(timeout), polled).await.unwrap_or(Ok(()))?;
        Ok(records)
    }

    /// Waits for the next record.
    pub async fn recv(&mut self) -> Result<ConsumerRecord> {
        poll_fn(|context| self.poll_record(context)).await
    }

    /// Moves the position of an assigned partition. Records that were already fetched are discarded.
    pub fn seek(&self, partition: &TopicPartition, to: SeekTo) -> Result<()> {
        self.shared.seek(partition, to)
    }

    /// Stops returning records from `partitions` until they are resumed or reassigned. Keep polling to stay in the group.
    ///
    /// A rebalance can end the pause. To make it last, call [`Rebalance::pause`] for the partitions that each rebalance assigns.
    pub fn pause(&self, partitions: &[TopicPartition]) -> Result<()> {
        self.shared.pause(partitions)
    }

    /// Fetches `partitions` again after a [`pause`](Self::pause). It skips those that are not assigned, such as revoked ones.
    pub fn resume(&self, partitions: &[TopicPartition]) -> Result<()> {
        self.shared.resume(partitions);
        Ok(())
    }

    /// The offset of the next record that `partition` will return. Waits if it is still being looked up.
    pub async fn position(&self, partition: &TopicPartition) -> Result<i64> {
        self.shared.position(partition).await
    }

    /// How many offsets the position of `partition` was behind its end at the last fetch. It makes no request, and is `None` until the
    /// partition has been fetched. The end of a paused partition is looked up every second instead. With `read_committed`, the end is the
    /// last stable offset.
    pub fn current_lag(&self, partition: &TopicPartition) -> Option<i64> {
        lock(&self.shared.state).partitions.get(partition)?.lag()
    }

    /// The last failure of a partition that the consumer has retried without success for 15 s, or half of `request.timeout.ms`.
    #[doc(hidden)]
    pub fn stall(&self) -> Option<Error> {
        let (state, limit) = (lock(&self.shared.state), self.shared.config.client.stall_time());
        state.partitions.iter().find_map(|(name, partition)| {
            partition.failing.as_ref().filter(|failing| failing.since.elapsed() >= limit).map(|failing| failing.last.clone().about(name))
        })
    }

    /// Makes this member of a classic group rejoin, after any rebalance in progress. The coordinator starts a rebalance if the member
    /// is the leader or its [`CustomAssignor::user_data`] has changed.
    pub fn request_rebalance(&self) -> Result<()> {
        if self.group.is_none() || self.shared.config.protocol != GroupProtocol::Classic {
            return Err(Error::new(ErrorKind::InvalidState, "only a subscribed member of a classic group can request a rebalance"));
        }
        self.shared.rebalance_requested.notify_one();
        Ok(())
    }

    /// Commits the positions as of this call, which cover every record returned so far. With an [`OffsetStore`], they stop at the
    /// first record that is not stored.
    ///
    /// The future does not borrow the consumer: spawn it to commit without waiting. A commit never overwrites a later one.
    pub fn commit(&self) -> impl Future<Output = Result<()>> + Send + use<> {
        let (commit, shared) = (lock(&self.shared.state).commit_positions(|_, partition| !partition.released), self.shared.clone());
        async move { shared.commit(commit, shared.cluster.deadline()).await }
    }

    /// Like [`commit`](Self::commit), but it omits the partitions that are revoked before the future is first polled, instead of
    /// failing. For Milena's HTTP proxy; not a stable interface.
    #[doc(hidden)]
    pub fn commit_kept(&self) -> impl Future<Output = Result<()>> + Send + use<> {
        let mut commit = lock(&self.shared.state).commit_positions(|_, partition| !partition.released);
        let shared = self.shared.clone();
        async move {
            lock(&shared.state).omit_revoked(&mut commit);
            shared.commit(commit, shared.cluster.deadline()).await
        }
    }

    /// Like [`commit`](Self::commit), for the given offsets. Each is the offset of the next record to read.
    pub fn commit_offsets<I>(&self, offsets: I) -> impl Future<Output = Result<()>> + Send + use<I>
    where
        I: IntoIterator<Item = (TopicPartition, CommittedOffset)>,
    {
        let offsets = offsets.into_iter().collect_by_insert();
        let (commit, shared) = (lock(&self.shared.state).commit_of(offsets), self.shared.clone());
        async move { shared.commit(commit, shared.cluster.deadline()).await }
    }

    /// The group's offsets for those `partitions` that have one.
    pub async fn committed(&self, partitions: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, CommittedOffset>> {
        self.shared.committed(partitions, self.shared.cluster.deadline()).await
    }

    /// The first offset of each partition.
    pub async fn beginning_offsets(&self, partitions: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, i64>> {
        self.offsets_at(partitions, lookup::EARLIEST).await
    }

    /// The offset after the last record of each partition that this consumer's isolation level can read.
    pub async fn end_offsets(&self, partitions: &[TopicPartition]) -> Result<BTreeMap<TopicPartition, i64>> {
        self.offsets_at(partitions, lookup::LATEST).await
    }

    /// For each partition and time in milliseconds since 1970, the first record at or after that time, if there is one.
    pub async fn offsets_for_times(
        &self,
        times: impl IntoIterator<Item = (TopicPartition, i64)>,
    ) -> Result<BTreeMap<TopicPartition, Option<TimestampOffset>>> {
        let times: BTreeMap<_, _> = times.into_iter().collect_by_insert();
        if times.values().any(|time| *time < 0) {
            return Err(Error::new(ErrorKind::InvalidArgument, "a timestamp must not be negative"));
        }
        let found = self.shared.list_offsets(times).await?;
        Ok(found.into_iter().map(|(partition, found)| (partition, (found.offset >= 0).then_some(found))).collect_by_insert())
    }

    /// The number of partitions of `topic`. It fails with `UNKNOWN_TOPIC_OR_PARTITION` instead of creating the topic.
    pub async fn partition_count(&self, topic: &str) -> Result<i32> {
        check_topic_name(topic)?;
        let (cluster, query) = (&self.shared.cluster, Query::new(Topics::Named(vec![topic.to_owned()])));
        let metadata = cluster.retry(cluster.deadline(), || cluster.refresh(&query)).await?;
        Ok(metadata.topic(topic)?.partitions.len().try_into().unwrap_or(i32::MAX))
    }

    /// [Unsubscribes](Self::unsubscribe) and stops the consumer. A static member stays in its group until its session times out.
    pub async fn close(mut self) -> Result<()> {
        self.unsubscribe().await
    }

    /// Like [`close`](Self::close), but returns an error of kind [`Timeout`](ErrorKind::Timeout) after `timeout`. The last commit may
    /// then be missing, and the consumer leaves its group in the background, as if it had been dropped.
    pub async fn close_within(self, timeout: Duration) -> Result<()> {
        close_within(timeout, self.close()).await
    }

    fn parts(&mut self) -> (&mut Reader, &Arc<Shared>) {
        (self.reader.get_mut().unwrap_or_else(PoisonError::into_inner), &self.shared)
    }

    fn poll_record(&mut self, context: &mut Context<'_>) -> Poll<Result<ConsumerRecord>> {
        self.poll_one(context, Wanted::Records(1)).map_ok(|record| record.expect("a successful poll returns a record"))
    }

    /// Returns `None` only for the end of a partition.
    fn poll_one(&mut self, context: &mut Context<'_>, wanted: Wanted) -> Poll<Result<Option<ConsumerRecord>>> {
        let reader = self.reader.get_mut().unwrap_or_else(PoisonError::into_inner);
        let mut record = None;
        let polled = self.time_slice.poll(context, |context| reader.poll(&self.shared, context, wanted, |next| record = Some(next)));
        polled.map_ok(|()| record)
    }

    fn set_subscription(&mut self, subscription: Subscription) -> Result<()> {
        self.shared.config.group()?;
        let invalid = |message| Err(Error::new(ErrorKind::InvalidState, message));
        match &self.group {
            Some(group) if group.subscription.borrow().is_none() => return invalid("a cancelled unsubscribe must be called again first"),
            Some(group) => drop(group.subscription.send_if_modified(|current| current.replace(subscription).as_ref() != current.as_ref())),
            None if !self.assignment().is_empty() => return invalid("cannot subscribe while partitions are assigned; unsubscribe first"),
            None => {
                lock(&self.shared.state).membership = Membership::Joining;
                let (sender, receiver) = watch::channel(Some(subscription));
                self.group = Some(GroupTask { subscription: sender, task: self.runtime.spawn(group::run(self.shared.clone(), receiver)) });
            }
        }
        Ok(())
    }

    /// Runs callbacks until the group task has ended.
    async fn finish_group(&mut self) -> Result<()> {
        let (reader, shared) = (self.reader.get_mut().unwrap_or_else(PoisonError::into_inner), &self.shared);
        let Some(group) = &mut self.group else { return Ok(()) };
        let mut callbacks = Ok(());
        let finished = poll_fn(|context| {
            loop {
                match ready!(reader.poll_callbacks(shared, context)) {
                    Ok(mut state) => break state.waker = Some(context.waker().clone()),
                    Err(error) => callbacks = Err(error),
                }
            }
            Pin::new(&mut group.task).poll(context)
        });
        let result = finished.await.unwrap_or_else(|_| Err(Error::closed()));
        self.group = None;
        callbacks.and(result)
    }

    async fn offsets_at(&self, partitions: &[TopicPartition], time: i64) -> Result<BTreeMap<TopicPartition, i64>> {
        let found = self.shared.list_offsets(partitions.iter().map(|partition| (partition.clone(), time)).collect_by_insert()).await?;
        Ok(found.into_iter().map(|(partition, found)| (partition, found.offset)).collect_by_insert())
    }
}

async fn close_within(timeout: Duration, close: impl Future<Output = Result<()>>) -> Result<()> {
    tokio::time::timeout_at(deadline_after(timeout), close).await.unwrap_or_else(|_| {
        let message = format!("the consumer did not close within {} ms; its last commit may be missing", timeout.as_millis());
        Err(Error::timeout(message, None).permanent())
    })
}

impl futures_core::Stream for Consumer {
    type Item = Result<ConsumerRecord>;

    /// The stream never ends.
    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_record(context).map(Some)
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.shared.close();
        for task in self.auto_commit.iter().chain(&self.paused_lag) {
            task.abort();
        }
    }
}
