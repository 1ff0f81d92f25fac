//! The data that one fetch returned for one partition, decoded one batch at a time as the application asks for records.
//!
//! Budget: two allocations for each batch, one more if it is compressed or has headers, and none for a record.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use milena_protocol::batch::legacy::LegacyMessage;
use milena_protocol::batch::records::record_bytes;
use milena_protocol::batch::{
    self, BatchBuilder, BatchHeader, BatchOptions, BuildError, Codec, ControlType, RawBatch, RecordIter, RecordsError, SplitError, batches,
};

use super::fetcher::ResponseSlot;
use super::record::{DecodedBatch, Entry, Span, TimestampType};
use super::state::Position;
use super::{ConsumerConfig, IsolationLevel};
use crate::{Error, ErrorKind, Result, TopicPartition, Uuid};

#[derive(Debug)]
pub(super) struct Fetched {
    pub(super) partition: TopicPartition,
    pub(super) topic_id: Uuid,
    /// The partition's token when this was fetched. The data is void once they differ.
    pub(super) token: u64,
    /// The whole batches that are not yet decoded.
    pub(super) data: Bytes,
    /// Records below this offset are skipped, because a batch may begin before the requested offset.
    pub(super) from: i64,
    pub(super) end: Position,
    /// The first offset and producer ID of each aborted transaction that has not begun yet, latest first.
    pub(super) aborted: Vec<(i64, i64)>,
    /// The producers whose current transaction is aborted.
    pub(super) aborting: BTreeSet<i64>,
    /// This entry has no data: it marks the end of the partition.
    pub(super) marks_end: bool,
    pub(super) _slot: Option<Arc<ResponseSlot>>,
}

/// The length of the whole batches at the front of `data`, and the position after them. A response may end in a partial batch.
pub(super) fn whole_batches(data: &[u8]) -> Result<Option<(usize, Position)>, SplitError> {
    let (mut length, mut last) = (0, None);
    for batch in batches(data) {
        match batch {
            Ok(batch) => length += last.insert(batch).bytes().len(),
            Err(error) if last.is_none() => return Err(error),
            Err(_) => break,
        }
    }
    let after = |last: RawBatch<'_>| Position {
        offset: last.last_offset().saturating_add(1),
        epoch: last.header().map_or(-1, |header| header.partition_leader_epoch),
    };
    Ok(last.map(|last| (length, after(last))))
}

impl Fetched {
    /// The next batch that has records for the application.
    pub(super) fn next_batch(&mut self, config: &ConsumerConfig) -> Result<Option<Arc<DecodedBatch>>> {
        let data = self.data.clone();
        for raw in batches(&data).map_while(Result::ok) {
            self.data.advance(raw.bytes().len());
            let decoded = self.decode(raw, &data, config).map_err(|reason| {
                let message =
                    format!("{reason} in the batch at offsets {} to {}; seek past it to continue", raw.first_field(), raw.last_offset());
                Error::new(ErrorKind::CorruptRecord, message)
            })?;
            if let Some(batch) = decoded.filter(|batch| !batch.entries.is_empty()) {
                self.from = batch.next_offset;
                return Ok(Some(Arc::new(batch)));
            }
        }
        Ok(None)
    }

    pub(super) fn decode(
        &mut self,
        raw: RawBatch<'_>,
        source: &Bytes,
        config: &ConsumerConfig,
    ) -> Result<Option<DecodedBatch>, DecodeError> {
        if config.check_crcs && !raw.checksum_matches() {
            return Err(DecodeError::Checksum);
        }
        let limit = config.client.max_response_bytes;
        if raw.magic() < 2 {
            let upgraded = upgrade(raw, limit)?;
            return batches(&upgraded).find_map(Result::ok).map_or(Ok(None), |raw| self.decode(raw, &upgraded, config));
        }
        let header = raw.header().map_err(RecordsError::from)?;
        if self.is_hidden(raw, &header, config)? {
            return Ok(None);
        }
        let mut decompressed = Vec::new();
        let bytes = record_bytes(raw.bytes(), &header, limit, &mut decompressed)?;
        let data = match &config.client.budget {
            _ if header.compression() == Ok(Codec::None) => source.slice_ref(bytes),
            Some(budget) => budget.track(decompressed),
            None => decompressed.into(),
        };
        // A record takes at least 7 bytes, which bounds what a false count can reserve.
        let count = usize::try_from(header.records_count).unwrap_or(0).min(data.len() / 7);
        let (mut entries, mut headers, base) = (Vec::with_capacity(count), Vec::new(), data.as_ptr().addr());
        for record in RecordIter::new(&header, &data) {
            let record = record.map_err(RecordsError::from)?;
            if record.offset >= self.from {
                let first_header = headers.len() as u32;
                headers.extend(record.headers.iter().map(|(name, value)| (Span::of(Some(name), base), Span::of(value, base))));
                let (key, value) = (Span::of(record.key, base), Span::of(record.value, base));
                entries.push(Entry {
                    offset: record.offset,
                    timestamp: record.timestamp,
                    key,
                    value,
                    headers: first_header..headers.len() as u32,
                });
            }
        }
        let append_time = header.timestamp_type() == batch::TimestampType::LogAppendTime;
        Ok(Some(DecodedBatch {
            partition: self.partition.clone(),
            topic_id: self.topic_id,
            is_transactional: header.is_transactional(),
            codec: header.compression().unwrap_or(Codec::None),
            data,
            entries,
            headers,
            next_offset: raw.last_offset().saturating_add(1),
            leader_epoch: header.partition_leader_epoch,
            timestamp_type: if append_time { TimestampType::LogAppendTime } else { TimestampType::CreateTime },
        }))
    }

    /// Whether the batch is a transaction marker, or belongs to an aborted transaction that the application must not see.
    fn is_hidden(&mut self, raw: RawBatch<'_>, header: &BatchHeader, config: &ConsumerConfig) -> Result<bool, RecordsError> {
        if config.isolation != IsolationLevel::ReadCommitted {
            return Ok(header.is_control());
        }
        while let Some((_, producer)) = self.aborted.pop_if(|(first_offset, _)| *first_offset <= header.last_offset()) {
            self.aborting.insert(producer);
        }
        if !header.is_control() {
            return Ok(header.is_transactional() && self.aborting.contains(&header.producer_id));
        }
        let mut decompressed = Vec::new();
        let marker = raw.records(config.client.max_response_bytes, &mut decompressed)?.next().transpose()?;
        if marker.and_then(|marker| ControlType::of_key(marker.key?)) == Some(ControlType::Abort) {
            self.aborting.remove(&header.producer_id);
        }
        Ok(true)
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum DecodeError {
    #[error("CRC mismatch")]
    Checksum,
    #[error(transparent)]
    Records(#[from] RecordsError),
    #[error(transparent)]
    Upgrade(#[from] BuildError),
}

/// Rewrites a message of magic 0 or 1, which brokers still serve from old segments, as an uncompressed batch of magic 2.
fn upgrade(raw: RawBatch<'_>, limit: usize) -> Result<Bytes, DecodeError> {
    let message = LegacyMessage::parse(raw).map_err(RecordsError::from)?;
    let append_time = (message.timestamp_type() == Some(batch::TimestampType::LogAppendTime)).then_some(message.timestamp);
    let mut builder = None;
    for record in raw.records(limit, &mut Vec::new())? {
        let record = record?;
        let options = BatchOptions { base_offset: record.offset, append_time, ..BatchOptions::default() };
        builder.get_or_insert_with(|| BatchBuilder::new(options)).append_at(
            record.offset,
            record.timestamp,
            record.key,
            record.value,
            &[],
        )?;
    }
    Ok(builder.map_or_else(Vec::new, |builder| builder.build()).into())
}

#[cfg(test)]
mod tests;
