//! Reads single records by partition and offset.

use std::time::{Duration, Instant};

use milena_client::{Consumer, ConsumerConfig, ConsumerRecord, OffsetReset, SeekTo, TopicPartition};

/// Up to this many records are read and discarded instead of seeking, which would discard the fetched batches.
const READ_AHEAD_RECORDS: i64 = 1000;
const POLL_TIMEOUT: Duration = Duration::from_millis(50);

/// Joins no group and commits no offsets.
pub struct RecordReader {
    consumer: Consumer,
    timeout: Duration,
}

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("offset {offset} of {partition} did not arrive within {timeout:?}")]
    Timeout { partition: TopicPartition, offset: i64, timeout: Duration },
    #[error(transparent)]
    Client(#[from] milena_client::Error),
}

impl RecordReader {
    /// `timeout` limits the wait for one record. Offset lookups have the client's `default.api.timeout.ms`.
    pub fn new(config: ConsumerConfig, timeout: Duration) -> milena_client::Result<Self> {
        let config = config.auto_offset_reset(OffsetReset::Earliest).auto_commit(false).max_poll_records(1);
        let config = config.isolation_level(milena_client::IsolationLevel::ReadUncommitted);
        Ok(Self { consumer: Consumer::new(config.set("allow.auto.create.topics", "false")?)?, timeout })
    }

    /// `None` if the offset is outside the log, was removed by compaction or is a transaction marker.
    pub async fn read(&mut self, partition: &TopicPartition, offset: i64) -> Result<Option<ConsumerRecord>, ReadError> {
        let consumer = &mut self.consumer;
        let ends = consumer.end_offsets(std::slice::from_ref(partition)).await?;
        if ends.get(partition).is_none_or(|end| !(0..*end).contains(&offset)) {
            return Ok(None);
        }
        let is_near =
            consumer.assignment().contains(partition) && (0..READ_AHEAD_RECORDS).contains(&(offset - consumer.position(partition).await?));
        if !is_near {
            consumer.assign([partition.clone()])?;
            consumer.seek(partition, SeekTo::Offset(offset))?;
        }
        let started = Instant::now();
        while consumer.position(partition).await? <= offset {
            if started.elapsed() >= self.timeout {
                return Err(ReadError::Timeout { partition: partition.clone(), offset, timeout: self.timeout });
            }
            if let Some(record) = consumer.poll(POLL_TIMEOUT).await?.pop().filter(|record| record.offset() == offset) {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }
}
