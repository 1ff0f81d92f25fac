//! The state that `send` and the sender task share: records go in, and batches that are due come out. No I/O.
//!
//! Budget: appending to an open batch takes one lock, one topic lookup and no allocation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_protocol::batch::HEADER_SIZE;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::batch::{BATCH_OVERHEAD, Builders, Identity, OpenBatch};
use super::delivery::{Delivery, Outcome};
use super::queue::{Attempt, Queue, bump_epoch};
use super::topic::Topic;
use super::transaction::{Reply, Step, Transaction};
use super::turnstile::Turnstile;
use super::{ProducerConfig, ProducerMetrics, ProducerRecord};
use crate::backoff::later;
use crate::cluster::{Demand, Metadata, Node, Topics, WakeAt};
use crate::{Error, ErrorCode, ErrorKind, Result, TopicPartition};

#[derive(Debug)]
pub(super) struct Accumulator {
    config: Arc<ProducerConfig>,
    memory: Arc<Semaphore>,
    topics: BTreeMap<Arc<str>, Topic>,
    /// The partitions that may have batches, so that the sender does not scan idle ones.
    active: BTreeSet<TopicPartition>,
    builders: Builders,
    pub(super) identity: Option<Identity>,
    /// Accessed through [`Self::transaction`], except where only batches are admitted.
    transaction: Option<Transaction>,
    pub(super) demand: Demand,
    /// The number of `send` calls waiting for memory. While there are any, batches do not linger.
    pub(super) starved: usize,
    pub(super) turnstile: Turnstile,
    /// The first delivery failure since the last flush.
    pub(super) failure: Option<Error>,
    /// The last failure that concerned no single partition, to explain a timeout.
    pub(super) last_error: Option<Error>,
    pub(super) closed: bool,
    /// The counters. [`Self::metrics`] computes the other fields.
    pub(super) counters: ProducerMetrics,
}

pub(super) enum Appended {
    /// `wake` is set if a batch was opened or filled.
    Done {
        delivery: Delivery,
        wake: bool,
    },
    NeedsMetadata,
    /// The topic is known, but lacks the record's partition.
    NeedsPartition(i32),
    /// A new batch needs this many bytes of `buffer.memory`.
    NeedsMemory(u32),
}

/// The result of one pass over the queues.
#[derive(Debug, Default)]
pub(super) struct Drained {
    /// One request for each node.
    pub(super) requests: BTreeMap<i32, Vec<Attempt>>,
    pub(super) wake_at: WakeAt,
}

impl Accumulator {
    pub(super) fn new(config: Arc<ProducerConfig>, memory: Arc<Semaphore>) -> Self {
        Self {
            builders: Builders::new(config.batch_size),
            transaction: config.is_transactional().then(|| Transaction::new(config.client.backoff())),
            config,
            memory,
            topics: BTreeMap::new(),
            active: BTreeSet::new(),
            identity: None,
            demand: Demand::Periodic,
            starved: 0,
            turnstile: Turnstile::default(),
            failure: None,
            last_error: None,
            closed: false,
            counters: ProducerMetrics::default(),
        }
    }

    /// Adds a record of at most `size` bytes. `reserved` is the memory that an earlier call asked for.
    pub(super) fn append(
        &mut self,
        record: &ProducerRecord<'_>,
        size: usize,
        timestamp: i64,
        reserved: Option<OwnedSemaphorePermit>,
    ) -> Appended {
        let config = &*self.config;
        let Some(topic) = self.topics.get_mut(record.topic).filter(|topic| topic.partition_count > 0) else {
            return Appended::NeedsMetadata;
        };
        let sticky = topic.sticky_partition();
        let index = record.partition.map_or_else(|| topic.choose(record.key, size, config), |partition| partition as usize);
        if index >= topic.partition_count {
            return record.partition.map_or(Appended::NeedsMetadata, Appended::NeedsPartition);
        }
        let mut wake = false;
        if let Some(left) = sticky.filter(|_| topic.sticky_partition().is_none()) {
            topic.queues[left].seal(&mut self.builders);
            wake = true;
        }
        let queue = &mut topic.queues[index];
        if queue.open.as_ref().is_none_or(|open| open.size() + size > config.batch_size) {
            queue.seal(&mut self.builders);
            let charge = (config.batch_size.max(HEADER_SIZE + size) + BATCH_OVERHEAD).min(config.buffer_memory) as u32;
            let Some(memory) = reserved.or_else(|| self.memory.clone().try_acquire_many_owned(charge).ok()) else {
                return Appended::NeedsMemory(charge);
            };
            queue.open = Some(OpenBatch::new(queue.partition.clone(), memory, &mut self.builders));
            self.active.insert(queue.partition.clone());
            topic.last_used = Instant::now();
            wake = true;
        }
        let open = queue.open.as_mut().expect("opened above");
        let before = open.size();
        let delivery = open.append(record, timestamp);
        let after = open.size();
        if after >= config.batch_size {
            queue.seal(&mut self.builders);
            wake = true;
        }
        topic.on_append(index, after - before);
        self.counters.records_accepted += 1;
        Appended::Done { delivery, wake }
    }

    /// Whether records for `name` need not wait for its metadata.
    pub(super) fn knows(&self, name: &str) -> bool {
        self.topics.get(name).is_some_and(|topic| topic.partition_count > 0)
    }

    /// The partition count of `name` if it exceeds `partition`. Otherwise requests metadata and returns the reason, if one is known.
    pub(super) fn partition_count(&mut self, name: &str, partition: i32) -> Result<usize, Option<Error>> {
        let Some(topic) = self.topics.get_mut(name) else {
            self.topics.insert(name.into(), Topic::new());
            self.demand = Demand::NewTopic;
            return Err(None);
        };
        topic.last_used = Instant::now();
        let count = topic.partition_count;
        if count > partition as usize {
            return Ok(count);
        }
        self.demand = self.demand.max(Demand::Stale);
        let missing = || Error::from(ErrorCode::UnknownTopicOrPartition).context(format_args!("topic {name} has {count} partitions"));
        let error = topic.error.clone().or_else(|| (count > 0).then(missing));
        if error.as_ref().is_some_and(|error| !error.is_retriable()) && topic.queues.is_empty() {
            // The next call asks again instead of repeating an error that may have been fixed.
            self.topics.remove(name);
        }
        Err(error)
    }

    /// Drops the topics that have been idle for `metadata.max.idle.ms`, and returns the others.
    pub(super) fn topics_to_refresh(&mut self, now: Instant) -> Topics {
        let (mut had_sequences, mut names, transactional) = (false, Vec::new(), self.transaction.is_some());
        self.topics.retain(|name, topic| {
            let keep = later(topic.last_used, self.config.metadata_max_idle) >= now || !topic.queues.iter().all(Queue::is_empty);
            let keep = keep || topic.queues.iter().any(|queue| queue.halted);
            let keep = keep || (topic.queues.is_empty() && later(topic.last_used, self.config.max_block) >= now);
            had_sequences |= !keep && !topic.queues.is_empty();
            names.extend(keep.then(|| name.to_string()));
            // A transactional producer cannot choose its epoch, so it must remember its sequence numbers.
            keep || (transactional && topic.queues.iter().any(Queue::has_sequence))
        });
        if had_sequences && !transactional {
            // If the topic is used again, its sequence numbers restart, and must not look like retries.
            bump_epoch(&mut self.identity);
        }
        Topics::Named(names)
    }

    pub(super) fn on_metadata(&mut self, result: &Result<Arc<Metadata>>) {
        let now = Instant::now();
        for (name, topic) in &mut self.topics {
            match result {
                Ok(metadata) if !metadata.topics.contains_key(name) => {}
                Ok(metadata) => topic.on_metadata(name, metadata, &self.config),
                Err(error) => topic.error = Some(error.clone()),
            }
            // A stray server on a bootstrap address must not fail batches that a broker may still accept.
            let Some(error) = topic.error.as_ref().filter(|error| result.is_ok() && !error.is_retriable()) else { continue };
            for queue in topic.queues.iter_mut().filter(|queue| queue.oldest().is_some()) {
                queue.fail_until(now, error, &mut self.builders);
                self.failure.get_or_insert_with(|| error.clone());
            }
        }
        self.last_error = result.as_ref().err().cloned().or(self.last_error.take());
    }

    pub(super) fn queue(&mut self, partition: &TopicPartition) -> &mut Queue {
        queue_of(&mut self.topics, partition).expect("a topic is kept while it has batches")
    }

    /// The state of a transactional producer, after passing on any delivery failure.
    pub(super) fn transaction(&mut self) -> Option<&mut Transaction> {
        let transaction = self.transaction.as_mut()?;
        if let Some(error) = self.failure.take() {
            transaction.fail(error);
        }
        Some(transaction)
    }

    pub(super) fn require_transaction(&mut self) -> Result<&mut Transaction> {
        self.transaction().ok_or_else(|| Error::new(ErrorKind::InvalidState, "transactions need a producer with a transactional.id"))
    }

    pub(super) fn on_transaction_reply(&mut self, step: Step, reply: Reply) {
        let Some(transaction) = self.transaction() else { return };
        transaction.on_reply(Instant::now(), step, reply);
        let identity = transaction.session().map(|session| session.identity);
        if std::mem::replace(&mut self.identity, identity) != identity {
            self.topics.values_mut().flat_map(|topic| &mut topic.queues).for_each(Queue::restart);
        }
    }

    /// The failure that `flush` reports. That of a transaction stays until the abort.
    pub(super) fn take_failure(&mut self) -> Option<Error> {
        match self.transaction() {
            Some(transaction) => transaction.failure(),
            None => self.failure.take(),
        }
    }

    pub(super) fn metrics(&self) -> ProducerMetrics {
        let records_pending = self.topics.values().flat_map(|topic| &topic.queues).map(Queue::pending_records).sum();
        ProducerMetrics {
            records_pending,
            records_failed: self.counters.records_accepted - self.counters.records_acknowledged - records_pending,
            buffer_used_bytes: (self.config.buffer_memory - self.memory.available_permits()) as u64,
            ..self.counters
        }
    }

    /// See [`Producer::stall`](super::Producer::stall).
    pub(super) fn stall(&self, now: Instant) -> Option<Error> {
        let is_stalled = |since: Instant| later(later(since, self.config.linger), self.config.client.stall_time()) <= now;
        let shared = || self.transaction.as_ref().and_then(Transaction::last_error).or_else(|| self.last_error.clone());
        self.topics.values().find_map(|topic| {
            if topic.partition_count == 0 && is_stalled(topic.first_used) {
                return topic.error.clone().filter(Error::is_retriable);
            }
            let mut stalled = topic.queues.iter().filter(|queue| queue.waiting_since().is_some_and(is_stalled));
            stalled.find_map(|queue| Some(queue.last_error.clone().or_else(shared)?.about(&queue.partition)))
        })
    }

    /// Whether any batch is queued or in flight.
    pub(super) fn is_active(&self) -> bool {
        !self.active.is_empty()
    }

    /// Seals every open batch, and returns the outcomes of all batches.
    pub(super) fn seal_all(&mut self) -> Vec<Arc<Outcome>> {
        let mut outcomes = Vec::new();
        for queue in self.topics.values_mut().flat_map(|topic| &mut topic.queues) {
            queue.seal(&mut self.builders);
            outcomes.extend(queue.outcomes().cloned());
        }
        outcomes
    }

    pub(super) fn resume_partitions(&mut self) {
        self.topics.values_mut().flat_map(|topic| &mut topic.queues).for_each(|queue| queue.halted = false);
    }

    /// Like [`Self::fail_all`], for a caller that reports the number of pending records itself.
    pub(super) fn abandon_all(&mut self, error: &Error) {
        self.seal_all().iter().filter(|outcome| !outcome.is_complete()).for_each(|outcome| outcome.mark_reported());
        self.fail_all(error);
    }

    pub(super) fn fail_all(&mut self, error: &Error) {
        let now = Instant::now();
        for queue in self.topics.values_mut().flat_map(|topic| &mut topic.queues).filter(|queue| queue.oldest().is_some()) {
            queue.fail_until(now, error, &mut self.builders);
            self.failure.get_or_insert_with(|| error.clone());
        }
    }

    /// Expires old batches, then takes at most one batch from each partition whose leader `has_room` for a request.
    pub(super) fn drain(&mut self, now: Instant, metadata: &Metadata, mut has_room: impl FnMut(&Node) -> bool) -> Drained {
        let mut drained = Drained::default();
        self.expire(now, &mut drained.wake_at);
        if let Some(error) = self.transaction().and_then(|transaction| transaction.discard_reason()) {
            self.fail_all(&error);
            self.expire(now, &mut drained.wake_at);
            return drained;
        }
        // For each node, the partitions that could send, oldest data first so that none starves, and whether each is due.
        type Candidate<'a> = (Option<Instant>, &'a TopicPartition, bool);
        let mut candidates: BTreeMap<i32, Vec<Candidate<'_>>> = BTreeMap::new();
        for partition in &self.active {
            let Some(queue) = queue_of(&mut self.topics, partition) else { continue };
            if self.transaction.as_mut().is_some_and(|transaction| !transaction.admit(partition)) {
                continue;
            }
            let leader = match metadata.leader(partition) {
                Ok(leader) => leader,
                Err(error) => {
                    queue.last_error = Some(error);
                    self.demand = self.demand.max(Demand::Stale);
                    continue;
                }
            };
            let Some(send_at) = queue.send_at(now, leader, &self.config) else { continue };
            if !metadata.nodes.get(&leader).is_some_and(&mut has_room) {
                continue;
            }
            let due = send_at <= now || (self.starved > 0 && !queue.is_backing_off(now));
            drained.wake_at.include((!due).then_some(send_at));
            if !queue.is_backing_off(now) {
                candidates.entry(leader).or_default().push((queue.oldest(), partition, due));
            }
        }
        for (leader, mut partitions) in candidates {
            partitions.sort();
            // A request that is sent for a lingering batch takes the other open batches along. One for full batches does not.
            let mut lingering = |partition| queue_of(&mut self.topics, partition).is_some_and(|queue| queue.next_size().is_none());
            let take_open = partitions.iter().any(|(_, partition, due)| *due && lingering(partition));
            let (mut attempts, mut size) = (Vec::new(), 0);
            for (_, partition, _) in partitions.into_iter().filter(|(_, _, due)| *due || take_open) {
                let Some(queue) = queue_of(&mut self.topics, partition) else { continue };
                size += queue.next_size().or(queue.open.as_ref().map(OpenBatch::size)).unwrap_or(0);
                if size > self.config.max_request_size && !attempts.is_empty() {
                    break;
                }
                if queue.next_size().is_none() {
                    queue.seal(&mut self.builders);
                }
                attempts.extend(queue.take(leader, self.config.is_idempotent().then_some(&mut self.identity)));
            }
            drained.requests.extend((!attempts.is_empty()).then_some((leader, attempts)));
        }
        drained
    }

    /// Fails the batches that are older than `delivery.timeout.ms`, and forgets the queues that are empty.
    fn expire(&mut self, now: Instant, wake_at: &mut WakeAt) {
        let limit = self.config.delivery_limit();
        self.active.retain(|partition| {
            let Some(queue) = queue_of(&mut self.topics, partition) else { return false };
            if queue.oldest().is_some_and(|created| later(created, limit) <= now) {
                let message = format!("{partition}: not delivered within delivery.timeout.ms ({} ms)", limit.as_millis());
                let error = Error::timeout(message, queue.last_error.clone().or_else(|| self.last_error.clone()));
                queue.fail_until(now - limit, &error, &mut self.builders);
                self.failure.get_or_insert(error);
                self.demand = self.demand.max(Demand::Stale);
            }
            if queue.halted {
                let error = Error::new(ErrorKind::InvalidState, format!("an earlier record of {partition} has failed"));
                queue.fail_until(Instant::now(), &error, &mut self.builders);
            }
            wake_at.include(queue.oldest().map(|created| later(created, limit)));
            !queue.is_empty()
        });
    }
}

fn queue_of<'a>(topics: &'a mut BTreeMap<Arc<str>, Topic>, partition: &TopicPartition) -> Option<&'a mut Queue> {
    topics.get_mut(partition.topic())?.queues.get_mut(partition.partition as usize)
}
