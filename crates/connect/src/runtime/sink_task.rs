//! Runs a sink task: consumes records, passes them to it and commits what it has flushed.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_client::{CommittedOffset, Consumer, ConsumerRecord, Rebalance, RebalanceKind, SeekTo};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::dead_letters::DeadLetters;
use super::job::JobContext;
use super::pipeline::{Pipeline, Rejection, Retries, Tolerance};
use super::setup::Setup;
use crate::config::clients::Clients;
use crate::storage::statuses::State;
use crate::{Error, Feedback, FlushReason, Result, Sink, SinkConnector, SinkOffsets, SinkRecord};

const POLL_TIMEOUT: Duration = Duration::from_millis(500);
const LAG_INTERVAL: Duration = Duration::from_millis(250);

/// A rebalance, which waits until the sender is dropped.
type Notice = (Rebalance, oneshot::Sender<()>);

struct SinkTask<'a> {
    context: &'a JobContext,
    sink: Box<dyn Sink>,
    class: String,
    pipeline: Pipeline,
    tolerance: Tolerance,
    consumer: Consumer,
    dead_letters: Option<DeadLetters>,
    /// How far the sink has received each assigned partition.
    consumed: SinkOffsets,
    committed: SinkOffsets,
    commit_at: Instant,
    paused: bool,
    /// Set while the sink or the dead-letter topic is being called, and so left set by their failure. Nothing is committed after it.
    tainted: bool,
}

pub(super) async fn run(context: &JobContext, setup: &Setup, connector: &dyn SinkConnector) -> Result<()> {
    let Some(task) = context.unless_stopped(SinkTask::start(context, setup, connector)).await else { return Ok(()) };
    let mut task = task?;
    // The callback runs inside a poll, which borrows the task, so it hands the rebalance over and waits.
    let (sender, notices) = mpsc::unbounded_channel::<Notice>();
    task.consumer.on_rebalance(move |rebalance| {
        let (done, finished) = oneshot::channel();
        let _ = sender.send((rebalance, done));
        async { finished.await.or(Ok(())) }
    });
    context.report(State::Running);
    let result = task.copy(notices).await;
    let closed = if task.tainted { Ok(()) } else { task.close().await };
    task.tolerance.report();
    // Leaving the group spares the next task the session timeout.
    let _ = timeout(context.shared.settings.flush_timeout, task.consumer.close()).await;
    result.and(closed)
}

/// The clients of a sink's tasks, which share a group.
pub(super) fn clients(shared: &super::Shared, setup: &Setup, client_id: &str) -> Result<Clients> {
    let mut clients = setup.clients(shared, |mut clients| {
        let consumer = clients.consumer.set("group.id", format!("connect-{}", setup.name())).set("auto.offset.reset", "earliest");
        clients.consumer = consumer.set("client.id", format!("connector-consumer-{client_id}"));
        clients.producer = clients.producer.set("client.id", format!("connector-dlq-producer-{client_id}"));
        clients
    })?;
    clients.consumer = clients.consumer.set("enable.auto.commit", "false");
    Ok(clients)
}

impl<'a> SinkTask<'a> {
    async fn start(context: &'a JobContext, setup: &Setup, connector: &dyn SinkConnector) -> Result<Self> {
        let (shared, config) = (&*context.shared, &setup.config);
        let clients = clients(shared, setup, &context.job.to_string())?;
        let mut consumer = clients.consumer.consumer()?;
        match config.get("topics.regex") {
            Some(pattern) => consumer.subscribe_regex(pattern)?,
            None => consumer.subscribe(config.list("topics"))?,
        }
        Ok(Self {
            context,
            class: setup.plugin.class.clone(),
            pipeline: Pipeline::new(shared, config)?,
            tolerance: Tolerance::new(config, context.metrics.clone())?,
            consumer,
            dead_letters: DeadLetters::open(config, &clients).await?,
            sink: connector.start(context.task_context(setup)).await?,
            consumed: SinkOffsets::new(),
            committed: SinkOffsets::new(),
            commit_at: Instant::now() + shared.settings.flush_interval,
            paused: false,
            tainted: false,
        })
    }

    /// Returns when the task is stopped.
    async fn copy(&mut self, mut notices: mpsc::UnboundedReceiver<Notice>) -> Result<()> {
        let (context, mut measure_at) = (self.context, Instant::now());
        loop {
            let wait = self.commit_at.saturating_duration_since(Instant::now()).clamp(POLL_TIMEOUT / 10, POLL_TIMEOUT);
            tokio::select! {
                biased;
                () = context.stopping() => return Ok(()),
                Some((rebalance, _done)) = notices.recv() => self.on_rebalance(&rebalance).await?,
                () = context.paused(!self.paused) => self.toggle_pause().await?,
                polled = self.consumer.poll(wait) => match polled {
                    Ok(records) if self.paused && records.is_empty() => {}
                    Ok(records) => self.deliver(&records).await?,
                    Err(error) if error.is_retriable() => tracing::warn!(%error, "poll_failed"),
                    Err(error) => return Err(error.into()),
                },
            }
            if Instant::now() >= self.commit_at {
                self.commit(FlushReason::Commit).await?;
            }
            if Instant::now() >= measure_at {
                measure_at = Instant::now() + LAG_INTERVAL;
                let lag: i64 = self.consumer.assignment().iter().filter_map(|partition| self.consumer.current_lag(partition)).sum();
                context.metrics.lag.set(lag.unsigned_abs());
            }
        }
    }

    async fn on_rebalance(&mut self, rebalance: &Rebalance) -> Result<()> {
        let partitions = rebalance.partitions();
        if rebalance.kind() == RebalanceKind::Revoked {
            self.commit(FlushReason::Closing).await?;
        }
        self.tainted = true;
        if rebalance.kind() != RebalanceKind::Assigned {
            self.consumed.retain(|partition, _| !partitions.contains(partition));
            self.committed.retain(|partition, _| !partitions.contains(partition));
            self.sink.close(partitions).await?;
        } else if !partitions.is_empty() {
            for (partition, offset) in self.sink.open(partitions).await? {
                rebalance.seek(&partition, SeekTo::Offset(offset))?;
                self.consumed.insert(partition, offset);
            }
            if self.paused {
                rebalance.pause(partitions)?;
            }
        }
        self.tainted = false;
        Ok(())
    }

    /// A paused task keeps polling, to stay in its group.
    async fn toggle_pause(&mut self) -> Result<()> {
        self.paused = !self.paused;
        if self.paused {
            self.consumer.pause(&self.consumer.assignment())?;
            self.commit(FlushReason::Commit).await?;
        } else {
            self.consumer.resume(&self.consumer.assignment())?;
        }
        self.context.report(if self.paused { State::Paused } else { State::Running });
        Ok(())
    }

    /// The records before one that fails the task are still delivered, so that the restart resumes at the bad one.
    async fn deliver(&mut self, consumed: &[ConsumerRecord]) -> Result<()> {
        let (mut records, mut outcome, mut count) = (Vec::with_capacity(consumed.len()), Ok(()), 0);
        for original in consumed {
            match self.pipeline.deserialize(original) {
                Ok(Some(record)) => records.push(SinkRecord::new(record, original.topic_partition().clone(), original.offset())),
                Ok(None) => {}
                Err(rejection) => outcome = self.reject(original, &rejection).await,
            }
            if outcome.is_err() {
                break;
            }
            count += 1;
        }
        self.tainted = true;
        self.context.metrics.records_read.add(count);
        let feedback = self.put(&records).await?;
        self.context.metrics.records_written.add(records.len().saturating_sub(feedback.rejected.len()));
        let mut rejected = Vec::new();
        for (partition, offset, error) in feedback.rejected {
            let index = consumed.iter().position(|record| record.offset() == offset && *record.topic_partition() == partition);
            let unknown = || Error::failed(format_args!("the sink rejected {partition}@{offset}, which is not in this batch"));
            rejected.push((index.ok_or_else(unknown)?, error));
        }
        rejected.sort_by_key(|(index, _)| *index);
        for (index, error) in rejected {
            if let Err(error) = self.reject(&consumed[index], &Rejection { stage: "TASK_PUT", class: self.class.clone(), error }).await {
                (count, outcome) = (count.min(index), Err(error));
                break;
            }
        }
        self.tainted = false;
        let mut topics = BTreeSet::new();
        for last in consumed[..count].chunk_by(|a, b| a.topic_partition() == b.topic_partition()).filter_map(<[_]>::last) {
            self.consumed.insert(last.topic_partition().clone(), last.offset() + 1);
            topics.insert(last.topic());
        }
        self.context.track_topics(&topics).await;
        if feedback.commit {
            self.commit_at = Instant::now();
        }
        outcome
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<Feedback> {
        let mut retries = Retries::default();
        loop {
            let mut feedback = Feedback::default();
            match self.sink.put(records, &mut feedback).await {
                Ok(()) => return Ok(feedback),
                Err(error) => self.tolerance.retry(&mut retries, error).await?,
            }
        }
    }

    async fn reject(&mut self, original: &ConsumerRecord, rejection: &Rejection) -> Result<()> {
        self.tolerance.skip(rejection, format_args!("the record at offset {} of {}", original.offset(), original.topic_partition()))?;
        if let Some(dead_letters) = &self.dead_letters {
            dead_letters.send(&self.context.job, original, rejection).await?;
            self.context.metrics.dead_letters.add(1);
        }
        Ok(())
    }

    async fn commit(&mut self, reason: FlushReason) -> Result<()> {
        let settings = &self.context.shared.settings;
        self.commit_at = Instant::now() + settings.flush_interval;
        self.tolerance.report();
        if self.consumed == self.committed {
            return Ok(());
        }
        self.tainted = true;
        let mut flushed = self.sink.flush(&self.consumed, reason).await?;
        if let Some(dead_letters) = &self.dead_letters {
            dead_letters.flush().await?;
        }
        flushed.retain(|partition, offset| self.consumed.contains_key(partition) && self.committed.get(partition) != Some(offset));
        if let Some((partition, offset)) = flushed.iter().find(|(partition, offset)| **offset > self.consumed[*partition]) {
            return Err(Error::failed(format_args!("the sink flushed offset {offset} of {partition}, which it has not received")));
        }
        self.tainted = false;
        if flushed.is_empty() {
            return Ok(());
        }
        let commit =
            self.consumer.commit_offsets(flushed.iter().map(|(partition, offset)| (partition.clone(), CommittedOffset::new(*offset))));
        // A rebalance or an outage can refuse a commit. The next one makes up for it, or the records are delivered again.
        let (result, metrics) = (timeout(settings.flush_timeout, commit).await, &self.context.metrics);
        (if matches!(result, Ok(Ok(()))) { &metrics.commits } else { &metrics.commit_failures }).add(1);
        match result {
            Ok(Ok(())) => self.committed.extend(flushed),
            Ok(Err(error)) => tracing::warn!(%error, "offset_commit_failed"),
            Err(_) => tracing::warn!("offset_commit_timed_out"),
        }
        Ok(())
    }

    async fn close(&mut self) -> Result<()> {
        self.commit(FlushReason::Closing).await?;
        self.sink.close(&self.consumer.assignment()).await?;
        self.sink.stop().await;
        Ok(())
    }
}
