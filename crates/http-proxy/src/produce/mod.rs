//! Sends the records of a request in their order, and waits for each result. `v2` and `v3` read and write the two APIs' JSON, and
//! `webhook` stores a request as it is.

mod stored_headers;
pub(crate) mod v2;
pub(crate) mod v3;
pub(crate) mod webhook;

use std::time::Duration;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use milena_client::{Delivery, ProducerRecord, RecordMetadata};
use serde_json::value::RawValue;
use tokio::time::timeout;

pub(crate) use self::stored_headers::StoredHeaders;
use crate::callers::Clients;
use crate::failure::{Code, Failure, Result};
use crate::metadata;
use crate::metrics::{self, Metrics};

const MAX_RECORDS: usize = 50_000;
/// How long a topic that does not exist is waited for, because the brokers may create it on first use.
const CREATION_WAIT: Duration = Duration::from_secs(3);
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&STANDARD, GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent));

/// An encoded record.
struct Record {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    partition: Option<i32>,
    timestamp: Option<i64>,
    headers: Vec<Header>,
}

struct Header {
    name: String,
    value: Option<Vec<u8>>,
}

/// The partitions of a topic that exists.
struct Destination<'a> {
    clients: &'a Clients,
    topic: &'a str,
    partitions: i32,
    /// The current description, once a record has named a partition beyond the producer's count.
    described: Option<milena_client::admin::TopicDescription>,
}

impl<'a> Destination<'a> {
    async fn find(clients: &'a Clients, topic: &'a str) -> Result<Self> {
        let mut destination = Self { clients, topic, partitions: 0, described: None };
        match timeout(CREATION_WAIT, clients.producer.partition_count(topic)).await {
            Ok(count) => destination.partitions = count?,
            Err(_) => destination.described = Some(metadata::topic(&clients.admin, topic).await?),
        }
        Ok(destination)
    }

    /// Fails at once for a partition that the producer would wait for.
    async fn check(&mut self, partition: Option<i32>) -> Result<()> {
        let Some(index) = partition.filter(|index| !(0..self.partitions).contains(index)) else { return Ok(()) };
        let described = match self.described.take() {
            Some(described) => described,
            None => metadata::topic(&self.clients.admin, self.topic).await?,
        };
        metadata::partition(self.described.insert(described), index).map(drop)
    }

    /// Returns one result for each record.
    async fn send(&self, records: Vec<Record>, metrics: &Metrics) -> Vec<Result<RecordMetadata>> {
        let mut deliveries = Vec::with_capacity(records.len());
        // Each later record would wait for as long, and might overtake the one that has timed out.
        let mut outage: Option<Failure> = None;
        for record in records {
            let delivery = match &outage {
                Some(failure) => Err(failure.clone()),
                None => self.start(&record).await,
            };
            outage = delivery.as_ref().err().filter(|failure| failure.code == Code::Unavailable).cloned();
            deliveries.push(delivery);
        }
        let mut results = Vec::with_capacity(deliveries.len());
        for delivery in deliveries {
            results.push(async { Ok(delivery?.await?) }.await);
        }
        let stored = results.iter().filter(|result| result.is_ok()).count();
        metrics::add(&metrics.produced, stored);
        metrics::add(&metrics.failed, results.len() - stored);
        results
    }

    async fn start(&self, record: &Record) -> Result<Delivery> {
        let mut outgoing = ProducerRecord::new(self.topic);
        if let Some(key) = &record.key {
            outgoing = outgoing.key(key);
        }
        if let Some(value) = &record.value {
            outgoing = outgoing.value(value);
        }
        if let Some(partition) = record.partition {
            outgoing = outgoing.partition(partition);
        }
        if let Some(timestamp) = record.timestamp {
            outgoing = outgoing.timestamp(timestamp);
        }
        outgoing = record.headers.iter().fold(outgoing, |outgoing, header| outgoing.header(&header.name, header.value.as_deref()));
        Ok(self.clients.producer.send(outgoing).await?)
    }
}

impl Header {
    fn new(name: String, base64: Option<&str>) -> Result<Self> {
        let value = base64.map(from_base64).transpose().map_err(|failure| failure.within(format_args!("the header {name}")))?;
        Ok(Self { name, value })
    }
}

fn from_base64(text: &str) -> Result<Vec<u8>> {
    // The `base64` command breaks its output into lines.
    let unbroken = |_| BASE64.decode(text.replace(['\r', '\n'], ""));
    BASE64.decode(text).or_else(unbroken).map_err(|error| Code::BadRequest.because(format_args!("expected base64: {error}")))
}

fn string_of(value: &RawValue) -> Result<String> {
    serde_json::from_str(value.get()).map_err(|_| Code::BadRequest.because("expected a string in this format"))
}

/// Adds advice to a failure that a sender of bare events would meet.
fn suggest_webhook(failure: impl Into<Failure>, topic: &str) -> Failure {
    let failure = failure.into();
    failure.code.because(format_args!("{:.1000}. To store a request's body as it is, POST it to /webhooks/{topic}", failure.message))
}

fn too_many_records() -> Failure {
    Code::TooLarge.because(format_args!("The request has more than {MAX_RECORDS} records; send several smaller requests"))
}
