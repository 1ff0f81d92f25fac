//! The producer. `send` copies a record into a batch under one lock; a background task sends the batches.
//!
//! Invariants
//! - P1: every record that `send` accepted gets exactly one result, within `delivery.timeout.ms`.
//! - P2: a batch holds its share of `buffer.memory` until the request that carries it has ended.
//! - P3: with idempotence, the acknowledged records of a partition are stored once and in the order of their `send` calls (`queue`).
//! - P4: a failed record is returned to a caller, fails its transaction, or is logged (`delivery`).
//!
//! Reading order: this file, `accumulator`, `topic` (partitioning), `queue` (ordering and retries), `sender`, `request`,
//! `transaction`, `turnstile` (the order of calls that wait).

mod accumulator;
mod batch;
mod config;
mod delivery;
mod metrics;
mod owned;
mod partitioner;
mod queue;
mod record;
mod request;
mod returned;
mod sender;
mod topic;
mod transaction;
mod turnstile;

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_protocol::batch::HEADER_SIZE;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use self::accumulator::{Accumulator, Appended};
pub use self::config::{Acks, Compression, ProducerConfig};
use self::delivery::Outcome;
pub use self::delivery::{Delivery, RecordMetadata};
pub use self::metrics::ProducerMetrics;
pub use self::owned::OwnedRecord;
pub use self::partitioner::{PartitionRequest, Partitioner};
pub use self::record::ProducerRecord;
pub use self::returned::Undelivered;
use self::sender::Sender;
use self::turnstile::{Line, Turn};
use crate::backoff::{deadline_after, later};
use crate::cluster::Cluster;
use crate::topic_partition::check_topic_name;
use crate::{Error, ErrorKind, Result, lock, runtime, wall_clock_ms};

/// Sends records to a cluster. Clones share batches and connections, so one producer can serve a whole program.
///
/// Call [`close`](Self::close) before the program ends. After the last clone is dropped, buffered records are still sent, but only
/// for as long as the runtime keeps running; a warning counts the rest. An open transaction is aborted instead.
///
/// ```
/// # #[tokio::main] async fn main() -> milena_client::Result<()> {
/// # let bootstrap = milena_testkit::loopback_broker();
/// use milena_client::{Producer, ProducerConfig, ProducerRecord};
///
/// let producer = Producer::new(ProducerConfig::new(bootstrap))?;
///
/// let stored = producer.send_and_wait(ProducerRecord::new("orders").key("17").value("paid")).await?;
/// assert_eq!(stored.offset, Some(0));
///
/// // For throughput, only queue each record: `flush` and `close` report any failure.
/// for number in 0..1000 {
///     producer.send(ProducerRecord::new("orders").value(&number.to_string())).await?;
/// }
/// producer.close().await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct Producer(Arc<Handle>);

/// Closes the producer when the last clone is dropped. The sender task holds only `Shared`.
#[derive(Debug)]
struct Handle(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    config: Arc<ProducerConfig>,
    state: Mutex<Accumulator>,
    /// One permit for each byte of `buffer.memory`. Waiters are served in order, so large records do not starve.
    memory: Arc<Semaphore>,
    wake_sender: Notify,
    metadata_changed: Notify,
    transaction_changed: Notify,
}

/// What one attempt to queue a record has done, or has to do first.
enum Step {
    Appended(Appended),
    /// The custom partitioner runs without the lock.
    ChoosePartition,
    AwaitTurn,
}

impl Producer {
    /// Validates `config` and starts the producer's task on the current tokio runtime. It connects on first use.
    pub fn new(config: ProducerConfig) -> Result<Self> {
        let config = Arc::new(config.validated()?);
        let cluster = Cluster::new(config.client.clone())?;
        let memory = Arc::new(Semaphore::new(config.buffer_memory));
        let state = Mutex::new(Accumulator::new(config.clone(), memory.clone()));
        let shared = Arc::new(Shared {
            config,
            state,
            memory,
            wake_sender: Notify::new(),
            metadata_changed: Notify::new(),
            transaction_changed: Notify::new(),
        });
        runtime()?.spawn(Sender::new(shared.clone(), cluster).run());
        Ok(Self(Arc::new(Handle(shared))))
    }

    /// Sends `record`, and returns when the broker has acknowledged it as `acks` demands.
    ///
    /// Each call takes `linger.ms` and a round trip, and concurrent calls share batches. To send many records from one task, queue them
    /// with [`send`](Self::send). After a timeout or a cancellation, the record may be stored nevertheless.
    ///
    /// Concurrent calls for one topic queue their records in the order of their first polls, also while they wait for its metadata or
    /// for memory. A call that is waiting therefore delays the later ones until it is polled again or dropped.
    pub async fn send_and_wait(&self, record: ProducerRecord<'_>) -> Result<RecordMetadata> {
        let topic = record.topic;
        // Without yielding first, because tokio wakes the calls that have yielded in reverse order.
        self.queue(record, Some(Turn::new(self.shared(), topic))).await?.await
    }

    /// Queues `record` in a batch, and returns a future for its acknowledgement. **The record is not stored yet:** await that future or
    /// [`flush`](Self::flush), or call [`send_and_wait`](Self::send_and_wait) instead.
    ///
    /// Waits up to `max.block.ms` for the topic's metadata and for buffer memory. If the call fails or is cancelled, the record is not
    /// sent. A transactional producer accepts records only while a transaction is open.
    ///
    /// Concurrent calls may queue their records in any order. Await each call before the next if the order matters.
    pub async fn send(&self, record: ProducerRecord<'_>) -> Result<Delivery> {
        // Lets the sender task run when a caller on the same thread sends in a loop that never has to wait.
        tokio::task::coop::consume_budget().await;
        self.queue(record, None).await
    }

    /// With a `turn`, it overtakes no earlier call that has one. `send` has none: tasks that call it in a loop would never let a line
    /// run empty, and pay a task switch for each record.
    async fn queue(&self, mut record: ProducerRecord<'_>, mut turn: Option<Turn<'_>>) -> Result<Delivery> {
        let shared = self.shared();
        let size = record.size();
        shared.check(&record, size)?;
        let timestamp = record.timestamp.unwrap_or_else(wall_clock_ms);
        let (mut began, mut reserved, mut joined) = (None, None, None);
        let mut custom = shared.config.custom_partitioner.as_ref().filter(|_| record.partition.is_none());
        loop {
            let step = {
                let mut state = lock(&shared.state);
                if let Some(transaction) = state.transaction() {
                    transaction.check_send(&mut joined)?;
                }
                if state.closed {
                    return Err(Error::closed());
                }
                let step = match custom {
                    _ if turn.as_mut().is_some_and(|turn| turn.yields(&mut state.turnstile, record.partition)) => Step::AwaitTurn,
                    Some(_) if state.knows(record.topic) => Step::ChoosePartition,
                    Some(_) => Step::Appended(Appended::NeedsMetadata),
                    None => Step::Appended(state.append(&record, size, timestamp, reserved.take())),
                };
                match (&mut turn, &step) {
                    (Some(turn), Step::Appended(Appended::NeedsMetadata | Appended::NeedsMemory(_))) => turn.hold(&mut state.turnstile),
                    (Some(turn), Step::Appended(Appended::NeedsPartition(it))) => turn.join(&mut state.turnstile, Line::Partition(*it)),
                    _ => {}
                }
                step
            };
            let mut began = || *began.get_or_insert_with(Instant::now);
            // The waits are boxed, to keep the future of the common case small.
            match step {
                Step::Appended(Appended::Done { delivery, wake }) => {
                    if wake {
                        shared.wake_sender.notify_one();
                    }
                    return Ok(delivery);
                }
                Step::Appended(Appended::NeedsMetadata) => drop(Box::pin(shared.metadata(record.topic, 0, began())).await?),
                Step::Appended(Appended::NeedsPartition(it)) => drop(Box::pin(shared.metadata(record.topic, it, began())).await?),
                Step::Appended(Appended::NeedsMemory(bytes)) => reserved = Some(Box::pin(shared.reserve(bytes, began())).await?),
                Step::ChoosePartition => {
                    let count = Box::pin(shared.metadata(record.topic, 0, began())).await?;
                    record.partition = custom.take().map_or(Ok(None), |custom| custom.choose(&record, count))?;
                }
                Step::AwaitTurn => {
                    // The calls ahead may need this memory.
                    reserved = None;
                    Box::pin(shared.await_turn(turn.as_ref(), &record, began())).await?;
                }
            }
        }
    }

    /// Like [`send`](Self::send), for a record that owns its data.
    pub async fn send_owned(&self, record: OwnedRecord) -> Result<Delivery> {
        self.send(record.as_record()).await
    }

    /// Sends all buffered records without lingering, and waits for their results.
    ///
    /// Returns the first delivery failure since the previous `flush`, even if its [`Delivery`] has already reported it. In a
    /// transaction, it returns that failure until the abort.
    pub async fn flush(&self) -> Result<()> {
        let shared = self.shared();
        let outcomes = lock(&shared.state).seal_all();
        shared.wake_sender.notify_one();
        // A concurrent flush may take the recorded failure, so the awaited batches are checked as well.
        let awaited = Outcome::wait_for_all(outcomes).await;
        lock(&shared.state).take_failure().map_or(awaited, Err)
    }

    /// Refuses further records from all clones, then [flushes](Self::flush).
    ///
    /// An open transaction is aborted instead, which is an error if it had records or offsets.
    pub async fn close(self) -> Result<()> {
        if self.shared().config.is_transactional() {
            return self.close_transactional().await;
        }
        self.shared().close();
        self.flush().await
    }

    /// Like [`close`](Self::close), but after `timeout` it fails the remaining records and returns an error of kind
    /// [`Timeout`](ErrorKind::Timeout). A record that was in flight may still be stored. An unfinished transaction is left to its
    /// coordinator.
    pub async fn close_within(self, timeout: Duration) -> Result<()> {
        if let Ok(result) = timeout_at(deadline_after(timeout), self.clone().close()).await {
            return result;
        }
        let shared = self.shared();
        shared.close();
        let mut state = lock(&shared.state);
        let (waited, pending) = (timeout.as_millis(), state.metrics().records_pending);
        let message = format!("the producer did not close within {waited} ms; {pending} records were not acknowledged");
        let error = Error::timeout(message, state.last_error.clone()).permanent();
        if let Some(transaction) = state.transaction() {
            transaction.set_fatal(error.clone());
        }
        state.abandon_all(&error);
        shared.transaction_changed.notify_waiters();
        shared.wake_sender.notify_one();
        Err(error)
    }

    /// Lets [halted partitions](ProducerConfig::halt_failed_partitions) send again. Every earlier record must have its result.
    #[doc(hidden)]
    pub fn resume_partitions(&self) {
        lock(&self.shared().state).resume_partitions();
    }

    /// The last failure of a partition that the producer has retried without success for 15 s, or half of `request.timeout.ms`.
    #[doc(hidden)]
    pub fn stall(&self) -> Option<Error> {
        lock(&self.shared().state).stall(Instant::now())
    }

    /// The producer's counters and gauges at this moment.
    pub fn metrics(&self) -> ProducerMetrics {
        lock(&self.shared().state).metrics()
    }

    /// The number of partitions of `topic`. Like `send`, it creates the topic if the broker is configured to.
    pub async fn partition_count(&self, topic: &str) -> Result<i32> {
        let count = self.shared().metadata(topic, 0, Instant::now()).await?;
        Ok(count.try_into().unwrap_or(i32::MAX))
    }

    fn shared(&self) -> &Shared {
        &self.0.0
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Shared {
    fn check(&self, record: &ProducerRecord<'_>, size: usize) -> Result<()> {
        let ProducerConfig { max_request_size, buffer_memory, .. } = *self.config;
        let size = size + HEADER_SIZE;
        if size > max_request_size.min(buffer_memory) {
            let (name, limit) =
                if size > max_request_size { ("max.request.size", max_request_size) } else { ("buffer.memory", buffer_memory) };
            return Err(Error::new(ErrorKind::RecordTooLarge, format!("the record takes up to {size} bytes, but {name} is {limit}")));
        }
        if record.partition.is_some_and(i32::is_negative) || record.timestamp.is_some_and(i64::is_negative) {
            return Err(Error::new(ErrorKind::InvalidArgument, "the partition and timestamp of a record must not be negative"));
        }
        Ok(())
    }

    /// Waits until `topic` is known to have `partition`, and returns its partition count. The call has waited since `began`.
    async fn metadata(&self, topic: &str, partition: i32, began: Instant) -> Result<usize> {
        check_topic_name(topic)?;
        let limit = self.config.send_limit();
        let deadline = later(began, limit.time);
        loop {
            let mut changed = pin!(self.metadata_changed.notified());
            changed.as_mut().enable();
            let known = match &mut *lock(&self.state) {
                state if state.closed => return Err(Error::closed()),
                state => state.partition_count(topic, partition),
            };
            let last = match known {
                Ok(count) => return Ok(count),
                Err(Some(error)) if !error.is_retriable() => return Err(error),
                Err(last) => last,
            };
            self.wake_sender.notify_one();
            if timeout_at(deadline, changed).await.is_err() {
                let (waited, servers) = (limit.time.as_millis(), &self.config.client.bootstrap_servers);
                let subject = if partition == 0 { topic.to_owned() } else { format!("{topic}-{partition}") };
                let message = format!("no metadata for {subject} from {servers} within {} ({waited} ms)", limit.property);
                return Err(Error::timeout(message, last));
            }
        }
    }

    async fn reserve(&self, bytes: u32, began: Instant) -> Result<OwnedSemaphorePermit> {
        struct Starved<'a>(&'a Shared);
        impl Drop for Starved<'_> {
            fn drop(&mut self) {
                lock(&self.0.state).starved -= 1;
            }
        }
        lock(&self.state).starved += 1;
        let _starved = Starved(self);
        self.wake_sender.notify_one();
        let permit = timeout_at(later(began, self.config.max_block), self.memory.clone().acquire_many_owned(bytes)).await;
        permit.map_err(|_| self.full_buffer_error())?.map_err(|_| Error::closed())
    }

    /// After `max.block.ms`, it fails with what the calls ahead are waiting for.
    async fn await_turn(&self, turn: Option<&Turn<'_>>, record: &ProducerRecord<'_>, began: Instant) -> Result<()> {
        let Some(turn) = turn else { return Ok(()) };
        if timeout_at(later(began, self.config.max_block), turn.first()).await.is_ok() {
            return Ok(());
        }
        self.metadata(record.topic, record.partition.unwrap_or(0), began).await?;
        if lock(&self.state).starved > 0 || self.memory.available_permits() < self.config.buffer_memory {
            return Err(self.full_buffer_error());
        }
        let waited = self.config.max_block.as_millis();
        let message = format!("an earlier send_and_wait for {} was not polled within max.block.ms ({waited} ms)", record.topic);
        Err(Error::timeout(message, None))
    }

    fn full_buffer_error(&self) -> Error {
        let (size, waited) = (self.config.buffer_memory, self.config.max_block.as_millis());
        let message = format!("buffer.memory ({size} bytes) stayed full for max.block.ms ({waited} ms)");
        Error::timeout(message, lock(&self.state).last_error.clone())
    }

    fn close(&self) {
        let mut state = lock(&self.state);
        state.closed = true;
        if let Some(transaction) = state.transaction() {
            transaction.close(deadline_after(self.config.max_block));
        }
        state.seal_all();
        self.memory.close();
        self.metadata_changed.notify_waiters();
        self.wake_sender.notify_one();
    }
}
