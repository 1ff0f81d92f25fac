//! Finds out whether a record's transaction was aborted. A broker reveals that only to a `read_committed` consumer, by hiding the record.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use milena_client::{ClientConfig, Consumer, ConsumerRecord, IsolationLevel, SeekTo, TopicPartition};
use serde_json::Value;

use super::{FETCH_WAIT, POLL_TIMEOUT, READ_TIMEOUT, consumer};
use crate::failure::{Failure, Result};

/// Up to this many offsets are read and discarded instead of seeking, which would discard the fetched batches.
const READ_AHEAD_OFFSETS: i64 = 1000;

/// A record's JSON form, which may still lack its field `transaction`.
pub(crate) struct Unmarked {
    json: Value,
    /// The position of the record, if a transaction wrote it.
    transactional: Option<(TopicPartition, i64)>,
}

/// Connects only when it meets a transactional record.
pub(crate) struct Outcomes {
    client: ClientConfig,
    consumer: Option<Consumer>,
}

impl Unmarked {
    pub(crate) fn new(record: &ConsumerRecord, json: Value) -> Self {
        Self { json, transactional: record.is_transactional().then(|| (record.topic_partition().clone(), record.offset())) }
    }

    /// For a record that a `read_committed` consumer has returned.
    pub(super) fn committed(json: Value) -> Self {
        Self { json, transactional: None }
    }
}

impl Outcomes {
    pub(crate) fn new(client: &ClientConfig) -> Self {
        Self { client: client.clone(), consumer: None }
    }

    /// Gives the records that a `read_committed` consumer does not get the field `transaction`: `aborted`, or `unsettled` if the record's
    /// transaction or an earlier one is open. Keeps their order.
    pub(crate) async fn mark(&mut self, mut records: Vec<Unmarked>) -> Result<Vec<Value>> {
        let mut partitions = BTreeMap::<TopicPartition, BTreeMap<i64, &mut Value>>::new();
        for Unmarked { json, transactional } in &mut records {
            if let Some((partition, offset)) = transactional.take() {
                partitions.entry(partition).or_default().insert(offset, json);
            }
        }
        for (partition, offsets) in partitions {
            let message = format!("the outcomes of the transactions in {partition} did not arrive within {READ_TIMEOUT:?}");
            let marked = tokio::time::timeout(READ_TIMEOUT, self.mark_partition(partition, offsets)).await;
            marked.map_err(|_| Failure::new(StatusCode::GATEWAY_TIMEOUT, format_args!("{message}")))??;
        }
        Ok(records.into_iter().map(|record| record.json).collect())
    }

    async fn mark_partition(&mut self, partition: TopicPartition, mut records: BTreeMap<i64, &mut Value>) -> Result<()> {
        let consumer = match &mut self.consumer {
            Some(consumer) => consumer,
            None => self.consumer.insert(consumer(&self.client, IsolationLevel::ReadCommitted, FETCH_WAIT)?),
        };
        let last_stable = consumer.end_offsets(std::slice::from_ref(&partition)).await?.get(&partition).copied().unwrap_or(0);
        records.split_off(&last_stable).into_values().for_each(|json| json["transaction"] = "unsettled".into());
        consumer.assign([partition.clone()])?;
        let mut position = None;
        while let Some(&next) = records.keys().next() {
            if position.is_none_or(|position| next - position > READ_AHEAD_OFFSETS) {
                consumer.seek(&partition, SeekTo::Offset(next))?;
            }
            for record in consumer.poll(POLL_TIMEOUT).await? {
                records.remove(&record.offset());
            }
            let ahead = records.split_off(position.insert(consumer.position(&partition).await?));
            std::mem::replace(&mut records, ahead).into_values().for_each(|json| json["transaction"] = "aborted".into());
        }
        Ok(consumer.assign([])?)
    }
}
