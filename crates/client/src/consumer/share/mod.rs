//! The share consumer (KIP-932). A background task keeps the membership and one share session with each leader; the application's
//! polls decode and deliver.
//!
//! Not here: prefetching. A fetched record is locked, so it is only fetched when the application asks and has nothing left.
//!
//! Invariants
//! - Q1: a record is accepted only by the application, or implicitly by a call after the one that returned it.
//! - Q2: an acknowledgement is sent at most once, in the session that acquired the record. It fails if that session or its lock has ended.
//! - Q3: a session has at most one request in flight, and ends with its connection.
//! - Q4: every acknowledgement's result reaches the next commit.
//!
//! Reading order: this file, `record`, `state`, `acknowledgements`, `acquired` (decoding), `pace`, `fetcher`, `buffer_locks`,
//! `session`, `member`.

mod acknowledgements;
mod acquired;
mod buffer_locks;
mod config;
mod fetcher;
mod member;
mod pace;
mod record;
mod session;
mod state;

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use milena_support::CollectByInsert;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub use self::acknowledgements::ShareCommit;
use self::acquired::Acquired;
pub use self::config::{AcknowledgementMode, AcquireMode, ShareConsumerConfig};
use self::fetcher::Fetcher;
use self::member::Member;
use self::pace::Call;
pub use self::record::ShareRecord;
use self::state::Shared;
use super::ShareConsumerMetrics;
use super::time_slice::TimeSlice;
use crate::backoff::deadline_after;
use crate::cluster::Cluster;
use crate::topic_partition::check_topic_name;
use crate::{Error, ErrorKind, Result, TopicPartition, lock, runtime};

/// Takes records from a work queue. The members of a share group read the same partitions, and each record is locked for one of them
/// until it is acknowledged or the lock expires.
///
/// [`poll`](Self::poll), [`recv`](Self::recv) and the [`Stream`](futures_core::Stream) implementation are cancel-safe, and can be
/// mixed. An error from them does not end the consumer: it keeps retrying in the background, and can be polled again.
///
/// Call [`close`](Self::close) to finish. A dropped consumer leaves in the background, and accepts nothing implicitly.
///
/// ```
/// # #[tokio::main] async fn main() -> milena_client::Result<()> {
/// # use milena_client::admin::{Admin, ConfigChange, ConfigResource, ConfigResourceType};
/// # let bootstrap = milena_testkit::loopback_broker();
/// # let (group, earliest) = (ConfigResource::new(ConfigResourceType::Group, "mailers"), ConfigChange::set("share.auto.offset.reset", "earliest"));
/// # Admin::new(milena_client::ClientConfig::new(bootstrap))?.alter_configs(&group, &[earliest]).await?;
/// # let producer = milena_client::Producer::new(milena_client::ProducerConfig::new(bootstrap))?;
/// # producer.send(milena_client::ProducerRecord::new("mail").value("hello")).await?.await?;
/// use milena_client::{AcknowledgementMode, ShareConsumer, ShareConsumerConfig};
///
/// let config = ShareConsumerConfig::new(bootstrap).group_id("mailers").acknowledgement_mode(AcknowledgementMode::Explicit);
/// let mut consumer = ShareConsumer::new(config)?;
/// consumer.subscribe(["mail"])?;
///
/// let record = consumer.recv().await?;
/// assert_eq!((record.value(), record.delivery_count()), (Some(&b"hello"[..]), 1));
/// record.accept();
/// consumer.commit().await.all()?;
/// consumer.close().await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct ShareConsumer {
    config: Arc<ShareConsumerConfig>,
    cluster: Cluster,
    runtime: Handle,
    subscription: Option<Subscription>,
    time_slice: TimeSlice,
    counters: ShareConsumerMetrics,
}

/// One membership, from `subscribe` to `unsubscribe`.
#[derive(Debug)]
struct Subscription {
    shared: Arc<Shared>,
    /// Dropping it makes the task close its sessions and leave the group.
    topics: watch::Sender<Vec<String>>,
    task: JoinHandle<()>,
    /// The data that records are being returned from.
    current: Option<Acquired>,
}

impl ShareConsumer {
    /// Validates `config`. The consumer belongs to the current tokio runtime, and connects when it subscribes.
    pub fn new(config: ShareConsumerConfig) -> Result<Self> {
        let config = Arc::new(config.validated()?);
        Ok(Self {
            cluster: Cluster::new(config.consumer.client.clone())?,
            config,
            runtime: runtime()?,
            subscription: None,
            time_slice: TimeSlice::default(),
            counters: ShareConsumerMetrics::default(),
        })
    }

    /// Replaces the subscription with `topics`, and joins the group. Records that were already fetched are still returned.
    ///
    /// The group's `share.auto.offset.reset` decides where it starts in a new partition; by default, at the end.
    pub fn subscribe(&mut self, topics: impl IntoIterator<Item = impl AsRef<str>>) -> Result<()> {
        let topics: BTreeSet<String> = topics.into_iter().map(|topic| topic.as_ref().to_owned()).collect_by_insert();
        topics.iter().try_for_each(|topic| check_topic_name(topic))?;
        if topics.is_empty() {
            return Err(Error::new(ErrorKind::InvalidArgument, "the list of topics is empty; use unsubscribe to leave the group"));
        }
        let topics = Vec::from_iter(topics);
        if let Some(subscription) = &self.subscription {
            subscription.topics.send_if_modified(|current| std::mem::replace(current, topics) != *current);
            return Ok(());
        }
        let shared = Arc::new(Shared::new(self.config.clone(), self.cluster.clone())?);
        let (topics, receiver) = watch::channel(topics);
        let (fetcher, mut member) = (Fetcher::new(shared.clone(), receiver.clone()), Member::new(shared.clone(), receiver));
        let task = self.runtime.spawn(async move {
            tokio::select! {
                biased;
                () = fetcher.run() => {}
                never = member.participate() => match never {},
            }
            member.leave().await;
        });
        self.subscription = Some(Subscription { shared, topics, task, current: None });
        Ok(())
    }

    /// [Commits](Self::commit), releases every record that is not acknowledged, and leaves the group. It returns the commit's first
    /// failure, except that of an outage from which the consumer has recovered. It may wait up to `fetch.max.wait.ms` for a fetch to
    /// end.
    pub async fn unsubscribe(&mut self) -> Result<()> {
        let Some(Subscription { shared, topics, task, .. }) = self.subscription.take() else { return Ok(()) };
        let commit = shared.commit();
        drop(topics);
        task.await.map_err(|_| Error::closed())?;
        commit.await.all_lasting()
    }

    /// The partitions that the consumer fetches from now, in order. Other members may have them too.
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.subscription.as_ref().map_or_else(Vec::new, |subscription| lock(&subscription.shared.state).assignment.clone())
    }

    /// Waits up to `timeout` for records, and returns at most `max.poll.records` of them. The list is empty on timeout.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ShareRecord>> {
        // On a single thread, acknowledgements could otherwise not be sent until the buffer is empty.
        tokio::task::yield_now().await;
        let mut records = Vec::new();
        let polled = poll_fn(|context| self.poll_records(context, Call::Poll, &mut records));
        tokio::time::timeout_at(deadline_after(timeout), polled).await.unwrap_or(Ok(()))?;
        Ok(records)
    }

    /// Waits for the next record.
    ///
    /// Unless an [`AcquireMode`] is set, the consumer acquires about as many records as the application takes in a second, and renews
    /// their locks until it returns them. The lock of a returned record is the application's to [renew](ShareRecord::renew).
    pub async fn recv(&mut self) -> Result<ShareRecord> {
        poll_fn(|context| self.poll_record(context)).await
    }

    /// Sends the pending acknowledgements now, and reports on all that were made since the previous commit. In implicit mode, it first
    /// accepts the records that have been returned.
    ///
    /// Committing is optional: acknowledgements are also sent with the next fetch, or after 50 ms. The future does not borrow the
    /// consumer, so it can be spawned.
    pub fn commit(&self) -> impl Future<Output = ShareCommit> + Send + use<> {
        let commit = self.subscription.as_ref().map(|subscription| subscription.shared.commit());
        async move {
            match commit {
                Some(commit) => commit.await,
                None => ShareCommit::default(),
            }
        }
    }

    /// [Unsubscribes](Self::unsubscribe) and stops the consumer.
    pub async fn close(mut self) -> Result<()> {
        self.unsubscribe().await
    }

    /// Like [`close`](Self::close), but returns an error of kind [`Timeout`](ErrorKind::Timeout) after `timeout`. Records whose
    /// acknowledgement is then missing are delivered again.
    pub async fn close_within(self, timeout: Duration) -> Result<()> {
        super::close_within(timeout, self.close()).await
    }

    /// The consumer's counters and gauges at this moment.
    pub fn metrics(&self) -> ShareConsumerMetrics {
        ShareConsumerMetrics { assigned_partitions: self.assignment().len() as u64, ..self.counters }
    }

    fn poll_record(&mut self, context: &mut Context<'_>) -> Poll<Result<ShareRecord>> {
        let mut records = Vec::new();
        let mut time_slice = std::mem::take(&mut self.time_slice);
        let polled = time_slice.poll(context, |context| self.poll_records(context, Call::Recv, &mut records));
        self.time_slice = time_slice;
        polled.map_ok(|()| records.pop().expect("a successful poll returns a record"))
    }

    /// Adds the records for `call` to the empty `records`. It returns `Pending` or an error only if it added none.
    fn poll_records(&mut self, context: &mut Context<'_>, call: Call, records: &mut Vec<ShareRecord>) -> Poll<Result<()>> {
        let max = match call {
            Call::Poll => self.config.consumer.max_poll_records,
            Call::Recv => 1,
        };
        let Some(Subscription { shared, current, .. }) = &mut self.subscription else {
            return Poll::Ready(Err(Error::new(ErrorKind::InvalidState, "the consumer is not subscribed to any topic")));
        };
        shared.begin_poll()?;
        while records.len() < max {
            let Some(acquired) = current.as_mut().filter(|acquired| acquired.is_deliverable()) else {
                *current = shared.next_acquired(call, records.is_empty().then(|| context.waker()));
                match current {
                    Some(_) => continue,
                    None if records.is_empty() => return Poll::Pending,
                    None => break,
                }
            };
            let taken = acquired.take(&shared.config.consumer, max - records.len());
            match shared.hand_out(&acquired.origin, taken, records) {
                Ok(()) => {}
                Err(error) if records.is_empty() => return Poll::Ready(Err(error)),
                Err(error) => lock(&shared.state).report(error),
            }
        }
        current.take_if(|acquired| !acquired.is_deliverable());
        self.counters.records_consumed += records.len() as u64;
        self.counters.records_redelivered += records.iter().filter(|record| record.delivery_count() > 1).count() as u64;
        Poll::Ready(Ok(()))
    }
}

impl futures_core::Stream for ShareConsumer {
    type Item = Result<ShareRecord>;

    /// The stream never ends. Use explicit acknowledgement with adapters that read ahead.
    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_record(context).map(Some)
    }
}
