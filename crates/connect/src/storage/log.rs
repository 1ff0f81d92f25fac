//! A state that follows a compacted topic.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use milena_client::admin::{Admin, OffsetSpec};
use milena_client::{Consumer, ConsumerRecord, Producer, ProducerRecord, TopicPartition};
use milena_support::CollectByInsert;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::timeout;

use super::topics::InternalTopic;
use crate::config::clients::Clients;
use crate::{Error, OwnedTask, Result};

/// How long a read waits without progress. It exceeds the default `transaction.timeout.ms`, because an open transaction blocks it.
const STALL_TIMEOUT: Duration = Duration::from_secs(90);
/// A poll does not return for transaction markers, so it is cut short while somebody waits for the end of the log.
const CATCH_UP_POLL: Duration = Duration::from_millis(20);
const IDLE_POLL: Duration = Duration::from_secs(3600);
const ERROR_PAUSE: Duration = Duration::from_secs(1);

type Positions = BTreeMap<TopicPartition, i64>;

pub(crate) trait Replay: Default + Send + Sync + 'static {
    /// Applies one record. After an error, the record is logged and skipped.
    fn replay(&mut self, offset: i64, key: &[u8], value: Option<&[u8]>) -> Result<()>;

    /// Applies a record of a topic. A state that reads headers replaces it.
    fn replay_record(&mut self, record: &ConsumerRecord) -> Result<()> {
        self.replay(record.offset(), record.key().unwrap_or_default(), record.value())
    }
}

/// A record to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Option<Vec<u8>>,
}

pub(crate) struct Log<S> {
    state: watch::Sender<S>,
    backend: Backend,
}

enum Backend {
    /// With the next offset.
    Memory(AtomicI64),
    Topic(Box<Topic>),
}

struct Topic {
    name: String,
    partitions: Vec<TopicPartition>,
    producer: Producer,
    admin: Admin,
    /// The runtime that opened the log. A connection opened on a job's runtime would end with that job.
    home: Handle,
    wanted: watch::Sender<Positions>,
    replayed: watch::Receiver<Positions>,
    _reader: OwnedTask<()>,
}

impl Entry {
    /// `Json::Null` is a tombstone.
    pub(crate) fn json(key: impl Into<Vec<u8>>, value: &serde_json::Value) -> Self {
        Self { key: key.into(), value: (!value.is_null()).then(|| value.to_string().into_bytes()) }
    }

    pub(crate) fn record<'a>(&'a self, topic: &'a str) -> ProducerRecord<'a> {
        self.value.iter().fold(ProducerRecord::new(topic).key(&self.key), ProducerRecord::value)
    }
}

impl<S: Replay> Log<S> {
    pub(crate) fn in_memory() -> Self {
        Self { state: watch::Sender::default(), backend: Backend::Memory(AtomicI64::new(0)) }
    }

    /// Creates the topic if necessary and starts reading it. It does not wait for the end.
    pub(crate) async fn open(topic: &InternalTopic, clients: &Clients) -> Result<Self> {
        let admin = clients.admin.admin()?;
        let partitions: Vec<_> = (0..topic.ensure(&admin).await?).map(|index| TopicPartition::new(&topic.name, index)).collect();
        let consumer = clients.consumer.clone().set("auto.offset.reset", "earliest").set("isolation.level", "read_committed");
        let mut consumer = consumer.without("group.id").without("group.instance.id").set("enable.auto.commit", "false").consumer()?;
        consumer.assign(partitions.iter().cloned())?;
        let producer = clients.producer.clone().without("transactional.id").set("acks", "all").set("linger.ms", "0").producer()?;
        let (state, (wanted, wanted_receiver), (replayed_sender, replayed)) =
            (watch::Sender::default(), watch::channel(Positions::new()), watch::channel(Positions::new()));
        let _reader = OwnedTask::spawn(follow(consumer, state.clone(), wanted_receiver, replayed_sender));
        let topic = Topic { name: topic.name.clone(), partitions, producer, admin, home: Handle::current(), wanted, replayed, _reader };
        Ok(Self { state, backend: Backend::Topic(Box::new(topic)) })
    }

    /// Reads the state as far as it has been replayed.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&S) -> T) -> T {
        read(&self.state.borrow())
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<S> {
        self.state.subscribe()
    }

    pub(crate) fn topic(&self) -> Option<&str> {
        match &self.backend {
            Backend::Memory(_) => None,
            Backend::Topic(topic) => Some(&topic.name),
        }
    }

    /// Waits until the state includes everything that was written before the call.
    pub(crate) async fn read_to_end(&self) -> Result<()> {
        match &self.backend {
            Backend::Memory(_) => Ok(()),
            Backend::Topic(topic) => topic.read_to_end().await.map_err(|error| error.context(format_args!("reading {}", topic.name))),
        }
    }

    /// Waits until the entries are durable. The state may not include them yet.
    pub(crate) async fn write(&self, entries: &[Entry]) -> Result<()> {
        match &self.backend {
            Backend::Memory(next) => {
                self.state.send_modify(|state| {
                    for entry in entries {
                        let offset = next.fetch_add(1, Ordering::Relaxed);
                        log_failure(state.replay(offset, &entry.key, entry.value.as_deref()), offset, &entry.key);
                    }
                });
                Ok(())
            }
            Backend::Topic(topic) => topic.write(entries).await.map_err(|error| error.context(format_args!("writing {}", topic.name))),
        }
    }

    /// Writes the entries and waits until the state includes them.
    pub(crate) async fn apply(&self, entries: &[Entry]) -> Result<()> {
        self.write(entries).await?;
        self.read_to_end().await
    }
}

impl Topic {
    async fn write(&self, entries: &[Entry]) -> Result<()> {
        let mut deliveries = Vec::new();
        for entry in entries {
            deliveries.push(self.producer.send(entry.record(&self.name)).await?);
        }
        for delivery in deliveries {
            delivery.await?;
        }
        Ok(())
    }

    /// Waits for the high watermark, not the last stable offset: committed records may follow another task's open transaction.
    async fn read_to_end(&self) -> Result<()> {
        let (admin, partitions) = (self.admin.clone(), self.partitions.clone());
        let mut lookup = OwnedTask(self.home.spawn(async move { admin.list_offsets(&partitions, OffsetSpec::Latest).await }));
        let mut ends = Positions::new();
        for (partition, listed) in (&mut lookup.0).await.map_err(Error::retriable)?? {
            ends.insert(partition, listed?.map_or(0, |listed| listed.offset));
        }
        self.wanted.send_if_modified(|wanted| {
            let further = !has_reached(wanted, &ends);
            for (partition, end) in &ends {
                wanted.insert(partition.clone(), *end.max(wanted.get(partition).unwrap_or(&0)));
            }
            further
        });
        let mut replayed = self.replayed.clone();
        while !has_reached(&replayed.borrow_and_update(), &ends) {
            let stalled = |_| Error::retriable(format_args!("no progress for {STALL_TIMEOUT:?}; a transaction may be open"));
            timeout(STALL_TIMEOUT, replayed.changed()).await.map_err(stalled)?.map_err(|_| Error::retriable("the reader has stopped"))?;
        }
        Ok(())
    }
}

async fn follow<S: Replay>(
    mut consumer: Consumer,
    state: watch::Sender<S>,
    mut wanted: watch::Receiver<Positions>,
    replayed: watch::Sender<Positions>,
) {
    loop {
        let caught_up = has_reached(&replayed.borrow(), &wanted.borrow_and_update());
        let polled = tokio::select! {
            biased;
            polled = consumer.poll(if caught_up { IDLE_POLL } else { CATCH_UP_POLL }) => polled,
            Ok(()) = wanted.changed() => Ok(Vec::new()),
        };
        match polled {
            Ok(records) if records.is_empty() => {}
            Ok(records) => state.send_modify(|state| {
                records
                    .iter()
                    .for_each(|record| log_failure(state.replay_record(record), record.offset(), record.key().unwrap_or_default()));
            }),
            Err(error) => {
                tracing::warn!(%error, "internal_topic_read_failed");
                tokio::time::sleep(ERROR_PAUSE).await;
            }
        }
        let positions: Positions =
            consumer.positions().into_iter().map(|(partition, position)| (partition, position.offset)).collect_by_insert();
        replayed.send_if_modified(|replayed| std::mem::replace(replayed, positions) != *replayed);
    }
}

fn log_failure(replayed: Result<()>, offset: i64, key: &[u8]) {
    if let Err(error) = replayed {
        tracing::warn!(offset, key = ?String::from_utf8_lossy(&key[..key.len().min(200)]), %error, "internal_record_skipped");
    }
}

fn has_reached(positions: &Positions, ends: &Positions) -> bool {
    ends.iter().all(|(partition, end)| positions.get(partition).unwrap_or(&0) >= end)
}
