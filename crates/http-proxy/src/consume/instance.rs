//! The task of one consumer instance.
//!
//! Between requests the task keeps polling with its partitions paused. The instance therefore takes part in rebalances while its
//! caller is busy, and holds no fetched records. Only a fetch resumes the partitions.

use std::collections::{BTreeSet, HashSet};
use std::future::ready;
use std::sync::Arc;
use std::time::{Duration, Instant};

use milena_client::{CommittedOffset, Consumer, ConsumerRecord, ErrorKind, SeekTo, TopicPartition};
use milena_support::CollectByInsert;
use serde_json::{Value, json};
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc, oneshot, watch};
use tokio::time::{sleep, sleep_until, timeout};

use super::command::{Command, Creation, Fetch, Seek};
use super::commits::AutoCommits;
use super::{Instances, Key, probe, records};
use crate::access::Access;
use crate::callers::Clients;
use crate::failure::{Code, Result};
use crate::format::Format;
use crate::http::{Reply, records_type};
use crate::{lock, metrics};

/// A caller that fetches again within this time finds records that were fetched ahead, unless memory is short.
const PAUSE_DELAY: Duration = Duration::from_secs(1);
const IDLE_POLL: Duration = Duration::from_secs(10);
/// Replaces [`IDLE_POLL`] while the starting position of a partition has not been committed.
const START_POLL: Duration = Duration::from_millis(100);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The size of a response while slow callers hold much memory in earlier responses.
const SHORT_RESPONSE_BYTES: usize = 16 << 10;

type Responder = oneshot::Sender<Result<Reply>>;

pub(super) struct Request {
    pub(super) command: Command,
    pub(super) clients: Arc<Clients>,
    pub(super) access: Access,
    pub(super) arrived: Instant,
    /// Changes when a newer request for the instance arrives.
    pub(super) newer: watch::Receiver<u64>,
    pub(super) reply: Responder,
}

pub(super) struct Instance {
    instances: Arc<Instances>,
    key: Key,
    consumer: Consumer,
    /// Notified when the group changes the assignment.
    rebalanced: Arc<Notify>,
    format: Format,
    wait: Duration,
    source: Source,
    /// `None` if the caller commits.
    commits: Option<AutoCommits>,
    /// A lasting error that occurred between requests. The next fetch reports it.
    error: Option<milena_client::Error>,
    /// When the instance gives up the records that it has fetched ahead.
    pause_at: Instant,
    /// When a probe last showed that the cluster answers.
    probed_at: Option<Instant>,
}

enum Source {
    Nothing,
    Topics(Vec<String>),
    Pattern,
    Partitions,
}

impl Instance {
    pub(super) fn new(instances: Arc<Instances>, key: Key, mut consumer: Consumer, creation: &Creation) -> Self {
        let commits = creation.commits_automatically.then(|| AutoCommits::new(key.group.clone(), Arc::clone(&instances.metrics)));
        let rebalanced = Arc::new(Notify::new());
        let notifier = Arc::clone(&rebalanced);
        consumer.on_rebalance(move |_| {
            notifier.notify_one();
            ready(Ok(()))
        });
        let source = Source::Nothing;
        Self {
            instances,
            key,
            consumer,
            rebalanced,
            format: creation.format,
            wait: creation.wait,
            source,
            commits,
            error: None,
            pause_at: Instant::now() + PAUSE_DELAY,
            probed_at: None,
        }
    }

    pub(super) async fn run(mut self, mut queue: mpsc::Receiver<Request>, permit: OwnedSemaphorePermit) {
        let idle_timeout = self.instances.settings.idle_timeout;
        let deletion = loop {
            let next = tokio::select! {
                biased;
                next = timeout(idle_timeout, queue.recv()) => next,
                () = self.idle() => continue,
            };
            match next {
                Ok(Some(Request { command: Command::Delete, arrived, reply, .. })) => {
                    self.commit_starts(&[]);
                    self.confirm(arrived);
                    break Some(reply);
                }
                Ok(Some(request)) => Box::pin(self.serve(request)).await,
                Ok(None) => break None,
                Err(_) => {
                    metrics::add(&self.instances.metrics.expired, 1);
                    tracing::info!(group = ?self.key.group, instance = ?self.key.name, "http_proxy_consumer_expired");
                    break None;
                }
            }
        };
        lock(&self.instances.table).remove(&self.key);
        drop(queue);
        self.finish_commits().await;
        if let Err(error) = Box::pin(self.consumer.close_within(CLOSE_TIMEOUT)).await {
            tracing::info!(group = ?self.key.group, %error, "http_proxy_consumer_left_late");
        }
        drop(permit);
        if let Some(reply) = deletion {
            drop(reply.send(Ok(Reply::EMPTY)));
        }
    }

    /// Never returns.
    async fn idle(&mut self) {
        if !self.instances.fetched.is_tight() {
            sleep_until(self.pause_at.into()).await;
        }
        loop {
            self.change_all(Consumer::pause);
            let lacks_starts = self.commits.as_ref().is_some_and(|commits| commits.lacks_starts(&self.consumer));
            let polled = tokio::select! {
                polled = self.consumer.poll(if lacks_starts { START_POLL } else { IDLE_POLL }) => polled,
                // The next round pauses the new partitions while their positions are still being looked up.
                () = self.rebalanced.notified() => Ok(Vec::new()),
            };
            match polled {
                Ok(records) => {
                    self.commit_starts(&records);
                    self.put_back(&records);
                }
                Err(error) => {
                    // The next request may bring a new token, and otherwise meets the same refusal.
                    self.error = Some(error).filter(|error| !error.is_retriable() && error.kind() != ErrorKind::Authentication);
                    sleep(PAUSE_DELAY).await;
                }
            }
        }
    }

    async fn serve(&mut self, request: Request) {
        let Request { command, clients, access, arrived, newer, reply } = request;
        if matches!(command, Command::Subscribe(_) | Command::SubscribeToPattern(_) | Command::Assign(_) | Command::Seek(_)) {
            self.error = None;
        }
        let result = match command {
            Command::Fetch(fetch) => return self.fetch(&fetch, (clients, access), (arrived, newer), reply).await,
            Command::Delete | Command::Unsubscribe => self.unsubscribe(arrived).await,
            Command::Subscribe(topics) if topics.is_empty() => self.unsubscribe(arrived).await,
            Command::Subscribe(topics) => self.set_source(|consumer| consumer.subscribe(&topics), Source::Topics(topics.clone())),
            Command::SubscribeToPattern(pattern) => self.set_source(|consumer| consumer.subscribe_regex(&pattern), Source::Pattern),
            Command::Assign(partitions) => self.set_source(|consumer| consumer.assign(partitions), Source::Partitions),
            Command::Subscription => Ok(json!({ "topics": self.topics() }).into()),
            Command::Assignment => Ok(json!({ "partitions": Vec::from_iter(self.consumer.assignment().iter().map(to_json)) }).into()),
            Command::CommitPositions => self.consumer.commit().await.map(|()| json!([]).into()).map_err(Into::into),
            Command::Commit(offsets) => commit(&self.consumer, &clients, offsets).await,
            Command::Committed(partitions) => committed(&self.consumer, &partitions).await,
            Command::Seek(seek) => self.seek(seek).await,
        };
        drop(reply.send(result));
    }

    async fn fetch(
        &mut self,
        fetch: &Fetch,
        (clients, access): (Arc<Clients>, Access),
        (arrived, mut newer): (Instant, watch::Receiver<u64>),
        mut reply: Responder,
    ) {
        let content_type = match records_type(&fetch.accepted, self.format) {
            Ok(content_type) => content_type,
            Err(failure) => return drop(reply.send(Err(failure))),
        };
        let instances = Arc::clone(&self.instances);
        let polled = tokio::select! {
            biased;
            () = reply.closed() => return,
            // A gateway may keep the connection of a caller who has given up, and records sent there would be lost.
            Ok(()) = newer.changed() => Ok(Vec::new()),
            polled = self.poll(fetch, &clients, arrived) => polled,
            () = instances.stopping() => Ok(Vec::new()),
        };
        self.pause_at = Instant::now() + PAUSE_DELAY;
        let records = match polled {
            Ok(records) => records,
            Err(failure) => return drop(reply.send(Err(failure))),
        };
        let topics: BTreeSet<&str> = records.iter().map(ConsumerRecord::topic).collect_by_insert();
        if let Err(failure) = access.require_reading(&clients, topics.into_iter().map(str::to_owned).collect_by_insert()).await {
            self.put_back(&records);
            return drop(reply.send(Err(failure)));
        }
        let wanted = if instances.unsent.is_tight() { short_prefix(&records) } else { &records };
        let rendered = records::render(wanted, self.format, clients).await;
        let count = rendered.as_ref().map_or(0, |rendered| rendered.count);
        let has_failed = rendered.is_err();
        let sent = Instant::now();
        if reply.send(rendered.map(|rendered| Reply::of_text(content_type, instances.unsent.track(rendered.text.into_bytes())))).is_err()
            || has_failed
        {
            return self.put_back(&records);
        }
        self.put_back(&records[count..]);
        metrics::add(&self.instances.metrics.consumed, count);
        if let Some(commits) = &mut self.commits {
            commits.on_response(&self.consumer, sent, count > 0);
        }
    }

    async fn poll(&mut self, fetch: &Fetch, clients: &Clients, arrived: Instant) -> Result<Vec<ConsumerRecord>> {
        if matches!(self.source, Source::Nothing) {
            return Err(Code::IllegalState.because("The instance reads nothing yet; POST to its /subscription or /assignments first"));
        }
        self.confirm(arrived);
        if let Some(error) = self.error.take() {
            return Err(error.into());
        }
        self.change_all(Consumer::resume);
        let mut records = self.consumer.poll_bytes(fetch.wait.unwrap_or(self.wait), fetch.max_bytes).await?;
        if records.is_empty() && self.probed_at.is_none_or(|at| at.elapsed() >= probe::VALIDITY) {
            records = Box::pin(self.poll_while_probing(fetch, clients)).await?;
        }
        self.commit_starts(&records);
        match self.consumer.stall().filter(|_| records.is_empty()) {
            Some(error) => Err(Code::Unavailable.because(error)),
            None => Ok(records),
        }
    }

    /// Returns no records only if the cluster answers. The poll goes on meanwhile, so that one offline partition delays no other.
    async fn poll_while_probing(&mut self, fetch: &Fetch, clients: &Clients) -> Result<Vec<ConsumerRecord>> {
        let assignment = self.consumer.assignment();
        tokio::select! {
            biased;
            reached = probe::reach(&clients.admin, &self.key.group, &assignment) => {
                reached?;
                self.probed_at = Some(Instant::now());
                Ok(Vec::new())
            }
            polled = self.consumer.poll_bytes(probe::TIMEOUT, fetch.max_bytes) => {
                let silent = || Code::Unavailable.because("A broker that the instance needs does not answer; fetch again");
                Some(polled?).filter(|records| !records.is_empty()).ok_or_else(silent)
            }
        }
    }

    /// Moves each partition back to its first record among `records`, which the last poll has returned.
    fn put_back(&self, records: &[ConsumerRecord]) {
        let mut moved = HashSet::new();
        for record in records.iter().filter(|record| moved.insert(record.topic_partition())) {
            // The seek fails only for a partition that was lost, whose next owner starts at the committed offset.
            let _ = self.consumer.seek(record.topic_partition(), SeekTo::Offset(record.offset()));
        }
    }

    /// Pauses or resumes the assignment. The call fails only if the assignment has changed meanwhile.
    fn change_all(&self, change: fn(&Consumer, &[TopicPartition]) -> milena_client::Result<()>) {
        while change(&self.consumer, &self.consumer.assignment()).is_err() {}
    }

    async fn seek(&mut self, seek: Seek) -> Result<Reply> {
        let assignment = self.consumer.assignment();
        let (mut targets, times) = match seek {
            Seek::All(to) => (assignment.iter().map(|partition| (partition.clone(), to)).collect(), Vec::new()),
            Seek::Listed { positions, times } => (positions, times),
        };
        let named = targets.iter().map(|(partition, _)| partition).chain(times.iter().map(|(partition, _)| partition));
        if let Some(partition) = named.into_iter().find(|partition| !assignment.contains(partition)) {
            return Err(Code::IllegalState
                .because(format_args!("The instance does not have {partition}; fetch until its /assignments list the partition")));
        }
        if !times.is_empty() {
            for (partition, found) in self.consumer.offsets_for_times(times).await? {
                targets.push((partition, found.map_or(SeekTo::End, |found| SeekTo::Offset(found.offset))));
            }
        }
        let sought = targets.iter().try_for_each(|(partition, to)| self.consumer.seek(partition, *to));
        if let Some(commits) = &mut self.commits {
            commits.on_seek(&self.consumer);
        }
        sought?;
        // The end is the one at the time of this request, so a record that is produced after the response is read.
        for (partition, _) in &targets {
            self.consumer.position(partition).await?;
        }
        Ok(Reply::EMPTY)
    }

    fn set_source(&mut self, change: impl FnOnce(&mut Consumer) -> milena_client::Result<()>, source: Source) -> Result<Reply> {
        change(&mut self.consumer)?;
        self.source = source;
        Ok(Reply::EMPTY)
    }

    async fn unsubscribe(&mut self, arrived: Instant) -> Result<Reply> {
        self.confirm(arrived);
        self.finish_commits().await;
        self.source = Source::Nothing;
        self.consumer.unsubscribe().await?;
        Ok(Reply::EMPTY)
    }

    fn topics(&self) -> BTreeSet<String> {
        match &self.source {
            Source::Topics(topics) => topics.iter().cloned().collect_by_insert(),
            Source::Pattern => self.consumer.assignment().iter().map(|partition| partition.topic().to_owned()).collect_by_insert(),
            Source::Nothing | Source::Partitions => BTreeSet::new(),
        }
    }

    fn commit_starts(&mut self, polled: &[ConsumerRecord]) {
        if let Some(commits) = &mut self.commits {
            commits.on_poll(&self.consumer, polled);
        }
    }

    fn confirm(&mut self, arrived: Instant) {
        if let Some(commits) = &mut self.commits {
            commits.confirm(arrived);
        }
    }

    async fn finish_commits(&mut self) {
        if let Some(commits) = &mut self.commits {
            commits.finish().await;
        }
    }
}

/// The first records that have about [`SHORT_RESPONSE_BYTES`], and at least one.
fn short_prefix(records: &[ConsumerRecord]) -> &[ConsumerRecord] {
    let mut total = 0;
    let last = records.iter().position(|record| {
        total += record.size();
        total >= SHORT_RESPONSE_BYTES
    });
    last.map_or(records, |last| &records[..=last])
}

/// The client would retry the commit of an unknown partition until its timeout, and the instance would serve nothing meanwhile.
async fn commit(consumer: &Consumer, clients: &Clients, offsets: Vec<(TopicPartition, CommittedOffset)>) -> Result<Reply> {
    let assigned: BTreeSet<TopicPartition> = consumer.assignment().into_iter().collect_by_insert();
    let others: BTreeSet<&TopicPartition> =
        offsets.iter().map(|(partition, _)| partition).filter(|it| !assigned.contains(it)).collect_by_insert();
    for partitions in Vec::from_iter(others).chunk_by(|first, second| first.topic() == second.topic()) {
        let count = clients.admin.describe_topic(partitions[0].topic()).await?.partitions.len();
        if let Some(unknown) = partitions.iter().find(|it| !usize::try_from(it.partition()).is_ok_and(|index| index < count)) {
            return Err(Code::PartitionNotFound.because(format_args!("The partition {unknown} does not exist")));
        }
    }
    consumer.commit_offsets(offsets).await?;
    Ok(json!([]).into())
}

async fn committed(consumer: &Consumer, partitions: &[TopicPartition]) -> Result<Reply> {
    let mut offsets = Vec::new();
    for (partition, committed) in consumer.committed(partitions).await? {
        let mut entry = to_json(&partition);
        entry["offset"] = committed.offset.into();
        entry["metadata"] = committed.metadata.into();
        offsets.push(entry);
    }
    Ok(json!({ "offsets": offsets }).into())
}

fn to_json(partition: &TopicPartition) -> Value {
    json!({ "topic": partition.topic(), "partition": partition.partition() })
}
