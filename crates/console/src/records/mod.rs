//! Reads and writes records for the browser. No consumer here joins a group or commits offsets.
//!
//! Reading order: `decode` (bytes as text), `filter` (what matches), `view` (how a record is shown), `page` (which matches
//! fit a page), `outcome` (aborted records), `scan` (the search), `export`, `draft` (a value to edit).

pub(crate) mod decode;
pub(crate) mod draft;
pub(crate) mod export;
mod filter;
pub(crate) mod outcome;
mod page;
pub(crate) mod scan;
pub(crate) mod view;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use milena_admin::dead_letters::{PRODUCER_DEFAULTS, Replayer};
use milena_admin::reader::RecordReader;
use milena_client::{
    ClientConfig, Consumer, ConsumerConfig, ConsumerRecord, IsolationLevel, OffsetReset, Producer, ProducerConfig, ProducerRecord,
    RecordMetadata, TopicPartition,
};
use milena_operations::dead_letters::{Pending, Selection};
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::App;
use crate::failure::{Failure, Reply, Result};
use crate::session::Session;

/// Each reader buffers about `FETCH_BYTES`, or one larger batch, for each broker.
pub(crate) const MAX_READERS: usize = 8;
/// Tails last long, and must leave readers for the other pages.
pub(crate) const MAX_TAILS: usize = 6;
const FETCH_BYTES: usize = 512 << 10;
const PARTITION_FETCH_BYTES: usize = 128 << 10;
/// A fetch at the end of a log delays the next one to the same broker for this long.
const FETCH_WAIT: Duration = Duration::from_millis(50);
const POLL_TIMEOUT: Duration = Duration::from_millis(50);
const READER_WAIT: Duration = Duration::from_secs(2);
const READ_TIMEOUT: Duration = Duration::from_secs(20);
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Above the topic's `max.message.bytes`, the broker refuses the record itself.
const MAX_PRODUCED_BYTES: usize = 30 << 20;

pub(crate) async fn reader_permit(app: &App) -> Result<OwnedSemaphorePermit> {
    permit(&app.readers, format!("{MAX_READERS} searches, live tails and downloads")).await
}

pub(crate) async fn tail_permit(app: &App) -> Result<OwnedSemaphorePermit> {
    permit(&app.tails, format!("{MAX_TAILS} live tails")).await
}

pub(crate) async fn read_one(client: &ClientConfig, partition: TopicPartition, offset: i64) -> Result<ConsumerRecord> {
    let absent = Failure::not_found(format_args!("{partition} has no record at offset {offset}; it may have been deleted or compacted"));
    reader(client)?.read(&partition, offset).await?.ok_or(absent)
}

/// Sends one record, and returns its partition and offset.
pub(crate) async fn produce(client: &ClientConfig, topic: &str, record: ProducerRecord<'_>) -> Reply {
    let producer = Producer::new(producer_config(client).set("max.request.size", MAX_PRODUCED_BYTES.to_string())?)?;
    match async { producer.send(record).await?.await }.await {
        Ok(metadata) => stored(&metadata),
        // A user who may write to no topic is refused a producer ID, with an error that names the cluster.
        Err(error) if error.code() == Some(milena_client::ErrorCode::ClusterAuthorizationFailed) => {
            Err(Failure::forbidden(format_args!("sending a record needs the Write permission on the topic {topic}")))
        }
        Err(error) => Err(error.into()),
    }
}

/// The response for a record that was produced.
pub(crate) fn stored(record: &RecordMetadata) -> Reply {
    Ok(json!({ "partition": record.partition, "offset": record.offset }).into())
}

/// Replays dead letters that name one of `sources`. The caller must hold a reader permit.
pub(crate) fn replayer(session: &Session, sources: BTreeSet<String>) -> Result<Replayer> {
    Ok(Replayer::new(session.admin.clone(), replay_producer(session)?, reader(&session.client)?, sources))
}

pub(crate) fn replay_producer(session: &Session) -> Result<Producer> {
    let config =
        PRODUCER_DEFAULTS.into_iter().try_fold(producer_config(&session.client), |config, (name, value)| config.set(name, value))?;
    Ok(Producer::new(config)?)
}

/// The caller must hold a reader permit.
pub(crate) async fn pending_letters(session: &Session, selection: Selection) -> Result<Pending> {
    Ok(Pending::open(&session.admin, consumer_config(&session.client, IsolationLevel::ReadCommitted, FETCH_WAIT)?, selection).await?)
}

async fn permit(permits: &Arc<Semaphore>, holders: String) -> Result<OwnedSemaphorePermit> {
    match tokio::time::timeout(READER_WAIT, permits.clone().acquire_owned()).await {
        Ok(Ok(permit)) => Ok(permit),
        _ => Err(Failure::new(StatusCode::TOO_MANY_REQUESTS, format_args!("{holders} are running; stop one and try again"))),
    }
}

fn producer_config(client: &ClientConfig) -> ProducerConfig {
    ProducerConfig::from(client.clone().request_timeout(DELIVERY_TIMEOUT / 2))
        .linger(Duration::ZERO)
        .max_block(READ_TIMEOUT)
        .delivery_timeout(DELIVERY_TIMEOUT)
}

fn reader(client: &ClientConfig) -> Result<RecordReader> {
    Ok(RecordReader::new(consumer_config(client, IsolationLevel::ReadUncommitted, FETCH_WAIT)?, READ_TIMEOUT)?)
}

fn consumer(client: &ClientConfig, isolation: IsolationLevel, fetch_wait: Duration) -> Result<Consumer> {
    Ok(Consumer::new(consumer_config(client, isolation, fetch_wait)?)?)
}

fn consumer_config(client: &ClientConfig, isolation: IsolationLevel, fetch_wait: Duration) -> milena_client::Result<ConsumerConfig> {
    ConsumerConfig::from(client.clone())
        .auto_offset_reset(OffsetReset::Earliest)
        .isolation_level(isolation)
        .set("allow.auto.create.topics", "false")?
        .set("fetch.max.bytes", FETCH_BYTES.to_string())?
        .set("max.partition.fetch.bytes", PARTITION_FETCH_BYTES.to_string())?
        .set("fetch.max.wait.ms", fetch_wait.as_millis().to_string())
}
