//! Consume, transform and produce in transactions.
//!
//! Invariants
//! - S1: a transaction commits only together with the offsets of every record that was returned in it.
//! - S2: after an abort, no record is returned until the positions are back where the transaction began.
//! - S3: a seek outlasts aborts, until a transaction commits a record that was read after it or the partition is taken away.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_support::CollectByInsert;
use tokio::time::Instant;

use crate::{
    Consumer, ConsumerConfig, ConsumerMetrics, ConsumerRecord, Delivery, Error, ErrorCode, ErrorKind, IsolationLevel, Producer,
    ProducerConfig, ProducerMetrics, ProducerRecord, Rebalance, RebalanceKind, Result, SeekTo, TopicPartition, lock,
};

/// A group consumer and a transactional producer that process each input record exactly once.
///
/// Call [`poll`](Self::poll) and [`send`](Self::send) any number of times, then [`commit`](Self::commit). The first of them opens a
/// transaction. If a rebalance takes partitions away meanwhile, `commit` aborts it and rewinds the consumer.
///
/// A call that is cancelled, or whose error [is retriable](Error::is_retriable), can be repeated. After a [fatal](Error::is_fatal)
/// error, drop the session.
#[derive(Debug)]
pub struct TransactionSession {
    consumer: Consumer,
    producer: Producer,
    phase: Phase,
    /// Set by the rebalance callback when partitions are revoked or lost.
    revoked: Arc<AtomicBool>,
    /// Partitions were taken away after the transaction had read records.
    interrupted: bool,
    /// The first offset that the transaction read from each partition.
    first_offsets: BTreeMap<TopicPartition, i64>,
    seeks: Seeks,
}

/// The argument of the callback given to [`TransactionSession::on_rebalance`]. Unlike a [`Rebalance`], it cannot commit offsets.
#[derive(Debug)]
pub struct SessionRebalance {
    rebalance: Rebalance,
    seeks: Seeks,
}

/// The seeks that an abort must not undo (S3).
type Seeks = Arc<Mutex<BTreeMap<TopicPartition, Seek>>>;

#[derive(Debug, Clone, Copy)]
enum Seek {
    /// No record has been returned since.
    Unread(SeekTo),
    /// With the offset of the first record that was returned since.
    Read(i64),
}

/// How [`TransactionSession::commit`] ended a transaction.
#[derive(Debug, Clone)]
#[must_use = "the transaction may have been aborted"]
#[non_exhaustive]
pub enum TransactionOutcome {
    /// The output and the input offsets are committed.
    Committed,
    /// Nothing is committed, because of a rebalance or a transient failure. This or another member reads the input again.
    Aborted(Error),
}

#[derive(Debug, Clone)]
enum Phase {
    Idle,
    Open,
    SendingOffsets,
    Committing,
    /// With the reason.
    Aborting(Error),
}

impl TransactionSession {
    /// Subscribes to `topics`, and fences earlier producers with the same transactional ID.
    ///
    /// `consumer` needs a `group.id`, and `producer` a `transactional.id`. The session reads with `read_committed`.
    pub async fn start(
        consumer: ConsumerConfig,
        producer: ProducerConfig,
        topics: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<Self> {
        let consumer = Consumer::new(consumer.for_transactions()?.isolation_level(IsolationLevel::ReadCommitted))?;
        let (revoked, first_offsets, seeks) = Default::default();
        let producer = Producer::new(producer)?;
        let mut session = Self { consumer, producer, phase: Phase::Idle, revoked, interrupted: false, first_offsets, seeks };
        session.on_rebalance(|_| std::future::ready(Ok(())));
        session.consumer.subscribe(topics)?;
        session.producer.init_transactions().await?;
        Ok(session)
    }

    /// Like [`Consumer::on_rebalance`]. Set it before the first poll to see the first assignment.
    pub fn on_rebalance<F>(&mut self, mut callback: impl FnMut(SessionRebalance) -> F + Send + 'static)
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let (revoked, seeks) = (self.revoked.clone(), self.seeks.clone());
        self.consumer.on_rebalance(move |rebalance| {
            if rebalance.kind() != RebalanceKind::Assigned {
                revoked.store(true, Ordering::Relaxed);
                lock(&seeks).retain(|partition, _| !rebalance.partitions().contains(partition));
            }
            callback(SessionRebalance { rebalance, seeks: seeks.clone() })
        });
    }

    /// Like [`Consumer::seek`]. An abort returns to this position until a transaction has committed a record that follows it.
    ///
    /// It fails if the open transaction has read from `partition`, or is being ended. Call `commit` or `abort` first.
    pub fn seek(&mut self, partition: &TopicPartition, to: SeekTo) -> Result<()> {
        if self.first_offsets.contains_key(partition) || !matches!(self.phase, Phase::Idle | Phase::Open) {
            return Err(Error::new(ErrorKind::InvalidState, format!("commit or abort the transaction before seeking in {partition}")));
        }
        self.consumer.seek(partition, to)?;
        lock(&self.seeks).insert(partition.clone(), Seek::Unread(to));
        Ok(())
    }

    /// Like [`Consumer::pause`]. A commit or an abort does not resume the partitions.
    pub fn pause(&self, partitions: &[TopicPartition]) -> Result<()> {
        self.consumer.pause(partitions)
    }

    /// Like [`Consumer::resume`].
    pub fn resume(&self, partitions: &[TopicPartition]) -> Result<()> {
        self.consumer.resume(partitions)
    }

    /// Like [`Consumer::poll`]. The records become part of the open transaction.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ConsumerRecord>> {
        self.open()?;
        let records = self.consumer.poll(timeout).await?;
        // Callbacks run before a poll takes its records, so only those of earlier polls are affected.
        self.note_revocation();
        for run in records.chunk_by(|a, b| a.topic_partition() == b.topic_partition()) {
            self.first_offsets.entry(run[0].topic_partition().clone()).or_insert(run[0].offset());
            if let Some(seek @ Seek::Unread(_)) = lock(&self.seeks).get_mut(run[0].topic_partition()) {
                *seek = Seek::Read(run[0].offset());
            }
        }
        Ok(records)
    }

    /// Like [`Producer::send`], in the open transaction. If the error [requires an abort](Error::requires_abort), `commit` performs it.
    pub async fn send(&mut self, record: ProducerRecord<'_>) -> Result<Delivery> {
        self.open()?;
        self.producer.send(record).await
    }

    /// Commits the records that were sent and the offsets of those that were polled, or else aborts and rewinds.
    ///
    /// A failure that would recur, such as a record that the broker refuses, is returned as an error after the abort.
    pub async fn commit(&mut self) -> Result<TransactionOutcome> {
        let reason = match self.try_commit().await {
            Ok(()) => {
                lock(&self.seeks).retain(|partition, _| !self.first_offsets.contains_key(partition));
                self.reset();
                return Ok(TransactionOutcome::Committed);
            }
            Err(error) if error.requires_abort() => error,
            Err(error) => return Err(error),
        };
        self.phase = Phase::Aborting(reason.clone());
        self.abort().await?;
        if is_transient(&reason) { Ok(TransactionOutcome::Aborted(reason)) } else { Err(reason) }
    }

    /// Discards the records that were sent, and rewinds the consumer so that the polled records are read again.
    pub async fn abort(&mut self) -> Result<()> {
        match self.phase {
            Phase::Idle => return Ok(()),
            Phase::Open | Phase::SendingOffsets => self.phase = Phase::Aborting(aborted("the application aborted the transaction")),
            Phase::Committing => return Err(unfinished("commit")),
            Phase::Aborting(_) => {}
        }
        self.producer.abort_transaction().await?;
        let mut starts: BTreeMap<_, _> =
            self.consumer.positions().into_iter().map(|(partition, at)| (partition, at.offset)).collect_by_insert();
        starts.extend(self.first_offsets.clone());
        let partitions: Vec<TopicPartition> = starts.keys().cloned().collect();
        let committed = if partitions.is_empty() { BTreeMap::new() } else { self.consumer.committed(&partitions).await? };
        // A partition may have been with another member meanwhile, so a later committed offset takes precedence. A missing or
        // deleted one would let `auto.offset.reset=latest` skip records, also in a partition that the transaction has not read yet.
        let positions = self.consumer.positions();
        self.consumer.seek_to_committed();
        for (partition, offset) in starts.iter().filter(|(partition, start)| committed.get(partition).is_none_or(|at| at.offset < **start))
        {
            // The seek fails only if the partition is no longer assigned.
            drop(self.consumer.seek(partition, SeekTo::Offset(*offset)));
        }
        for (partition, seek) in lock(&self.seeks).iter() {
            let to = match *seek {
                Seek::Read(offset) => SeekTo::Offset(offset),
                // The end may have moved since the seek.
                Seek::Unread(to) => positions.get(partition).map_or(to, |position| SeekTo::Offset(position.offset)),
            };
            drop(self.consumer.seek(partition, to));
        }
        self.reset();
        Ok(())
    }

    /// The partitions that the session has now, in order.
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.consumer.assignment()
    }

    /// The metrics of the session's consumer and producer.
    pub fn metrics(&self) -> (ConsumerMetrics, ProducerMetrics) {
        (self.consumer.metrics(), self.producer.metrics())
    }

    /// Closes the producer and leaves the group. An open transaction is aborted, which is an error if records were sent in it.
    pub async fn close(self) -> Result<()> {
        let produced = self.producer.close().await;
        produced.and(self.consumer.close().await)
    }

    /// Like [`close`](Self::close), but returns an error of kind [`Timeout`](ErrorKind::Timeout) after `timeout`. The coordinator
    /// ends a transaction that is then unfinished.
    pub async fn close_within(self, timeout: Duration) -> Result<()> {
        let started = Instant::now();
        let produced = self.producer.close_within(timeout).await;
        produced.and(self.consumer.close_within(timeout.saturating_sub(started.elapsed())).await)
    }

    fn open(&mut self) -> Result<()> {
        match self.phase {
            Phase::Idle => self.producer.begin_transaction().map(|()| self.phase = Phase::Open),
            Phase::Open => Ok(()),
            Phase::SendingOffsets | Phase::Committing => Err(unfinished("commit")),
            Phase::Aborting(_) => Err(unfinished("abort")),
        }
    }

    async fn try_commit(&mut self) -> Result<()> {
        self.note_revocation();
        match &self.phase {
            Phase::Idle => return Ok(()),
            Phase::Aborting(reason) => return Err(reason.clone()),
            Phase::Open if self.interrupted => return Err(aborted("a rebalance took partitions away during the transaction")),
            Phase::Open | Phase::SendingOffsets if !self.first_offsets.is_empty() => {
                self.phase = Phase::SendingOffsets;
                let (group, mut offsets) = (self.consumer.group_metadata()?, self.consumer.positions());
                offsets.retain(|partition, _| self.first_offsets.contains_key(partition));
                // A partition has no position while it is being reset, for example because its topic was recreated.
                if offsets.len() < self.first_offsets.len() {
                    return Err(aborted("a partition lost its position during the transaction"));
                }
                self.producer.send_offsets_to_transaction(offsets, &group).await?;
            }
            Phase::Open | Phase::SendingOffsets | Phase::Committing => {}
        }
        self.phase = Phase::Committing;
        self.producer.commit_transaction().await
    }

    fn note_revocation(&mut self) {
        self.interrupted |= self.revoked.swap(false, Ordering::Relaxed) && !self.first_offsets.is_empty();
    }

    fn reset(&mut self) {
        (self.phase, self.interrupted) = (Phase::Idle, false);
        self.first_offsets.clear();
    }
}

impl SessionRebalance {
    /// What happened to the partitions.
    pub fn kind(&self) -> RebalanceKind {
        self.rebalance.kind()
    }

    /// The partitions that changed, in order.
    pub fn partitions(&self) -> &[TopicPartition] {
        self.rebalance.partitions()
    }

    /// Like [`TransactionSession::seek`]. It fails unless this rebalance has assigned `partition`.
    pub fn seek(&self, partition: &TopicPartition, to: SeekTo) -> Result<()> {
        if self.kind() != RebalanceKind::Assigned || !self.partitions().contains(partition) {
            return Err(Error::new(ErrorKind::InvalidState, format!("cannot seek in {partition}: this rebalance has not assigned it")));
        }
        self.rebalance.seek(partition, to)?;
        lock(&self.seeks).insert(partition.clone(), Seek::Unread(to));
        Ok(())
    }

    /// Like [`TransactionSession::pause`].
    pub fn pause(&self, partitions: &[TopicPartition]) -> Result<()> {
        self.rebalance.pause(partitions)
    }
}

fn aborted(reason: &str) -> Error {
    Error::new(ErrorKind::InvalidState, reason).abortable()
}

fn unfinished(call: &str) -> Error {
    Error::new(ErrorKind::InvalidState, format!("the transaction is being ended; call {call} again first"))
}

/// Whether the same work can succeed in a new transaction.
fn is_transient(reason: &Error) -> bool {
    use ErrorCode::{
        FencedMemberEpoch, IllegalGeneration, InvalidProducerEpoch, InvalidTxnState, OutOfOrderSequenceNumber, StaleMemberEpoch,
        TransactionAbortable, UnknownMemberId, UnknownProducerId,
    };
    match reason.code() {
        _ if matches!(reason.kind(), ErrorKind::InvalidState | ErrorKind::Timeout | ErrorKind::Connection) => true,
        Some(FencedMemberEpoch | IllegalGeneration | StaleMemberEpoch | UnknownMemberId | ErrorCode::RebalanceInProgress) => true,
        Some(InvalidProducerEpoch | InvalidTxnState | OutOfOrderSequenceNumber | TransactionAbortable | UnknownProducerId) => true,
        code => code.is_some_and(ErrorCode::retriable),
    }
}
