//! Reads the keys and delay headers of a batch, for groups that use them. Other groups never decompress a batch.

use std::num::NonZeroU64;
use std::time::Duration;

use milena_config::group_config::ShareConfig;
use milena_protocol::batch::{RawBatch, Record};
use twox_hash::XxHash3_64;

use super::{Cause, Span};
use crate::types::{Offset, Timestamp};

/// Milliseconds since 1970, in decimal digits.
const DELIVER_AT: &[u8] = b"milena.deliver.at";
/// Milliseconds after the record's timestamp, in decimal digits.
const DELAY_MS: &[u8] = b"milena.delay.ms";
/// What Produce lets a batch decompress to.
const DECOMPRESSED_MAX: usize = 256 << 20;
/// The most records of a batch that one call inspects.
const RECORDS_MAX: usize = 65_536;

/// Stands for a key; `None` for a record that is not ordered. Keys with the same hash are merely ordered with each other.
pub(super) type Key = Option<NonZeroU64>;

/// What consecutive offsets of the log hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contents {
    pub(super) span: Span,
    /// `None`: every offset counts as a record without a key or delay. Otherwise the offsets that are not listed have no record.
    pub(super) records: Option<Vec<Inspected>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Inspected {
    pub(super) offset: Offset,
    pub(super) key: Key,
    /// With a fault, the time that applies if there is no dead-letter topic.
    pub(super) due: Timestamp,
    pub(super) fault: Option<Cause>,
}

/// Describes the offsets `span` of `batch`, or a prefix of them. A batch that cannot be decoded is delivered as it is, so that consumers
/// see the error.
pub fn inspect(now: Timestamp, config: &ShareConfig, batch: RawBatch<'_>, span: Span) -> Contents {
    let opaque = Contents { span, records: None };
    if !config.key_order && config.delay_max.is_none() {
        return opaque;
    }
    let mut scratch = Vec::new();
    let Ok(all) = batch.records(DECOMPRESSED_MAX, &mut scratch) else { return opaque };
    let (mut records, mut rest) = (Vec::new(), span);
    for record in all {
        let Ok(record) = record else { return opaque };
        let offset = Offset(record.offset);
        if !rest.contains(offset) {
            continue;
        }
        if records.len() == RECORDS_MAX {
            return Contents { span: Span::until(span.first, offset), records: Some(records) };
        }
        let key = record.key.filter(|_| config.key_order).map(|key| NonZeroU64::new(XxHash3_64::oneshot(key)).unwrap_or(NonZeroU64::MIN));
        let (due, fault) = config.delay_max.map_or((Timestamp(0), None), |max| due(now, max, &record));
        records.push(Inspected { offset, key, due, fault });
        rest.first = offset.plus(1);
    }
    Contents { span, records: Some(records) }
}

/// Since when each record of `batch` has been due: its timestamp, or the end of its delay. `None` if the batch cannot be decoded.
pub fn due_times(now: Timestamp, config: &ShareConfig, batch: RawBatch<'_>) -> Option<Vec<(Offset, Timestamp)>> {
    let mut scratch = Vec::new();
    let mut times = Vec::new();
    for record in batch.records(DECOMPRESSED_MAX, &mut scratch).ok()? {
        let record = record.ok()?;
        let written = Timestamp(record.timestamp);
        times.push((Offset(record.offset), config.delay_max.map_or(written, |max| written.max(due(now, max, &record).0))));
    }
    Some(times)
}

fn due(now: Timestamp, max: Duration, record: &Record<'_>) -> (Timestamp, Option<Cause>) {
    let mut due = Timestamp(0);
    for (name, value) in record.headers.iter() {
        let base = match name {
            DELIVER_AT => 0,
            DELAY_MS => record.timestamp,
            _ => continue,
        };
        let Some(number) = value.and_then(decimal).filter(|_| base >= 0) else { return (Timestamp(0), Some(Cause::MalformedDelay)) };
        due = due.max(Timestamp(base.saturating_add(number)));
    }
    // The record's timestamp may be an event time long ago, or slightly ahead of this clock.
    let limit = now.max(Timestamp(record.timestamp)).plus(max);
    (due, (due > limit).then_some(Cause::DistantDelay))
}

/// Saturates, so that a huge number is too distant rather than malformed.
fn decimal(text: &[u8]) -> Option<i64> {
    let add = |sum: i64, digit: &u8| digit.is_ascii_digit().then(|| sum.saturating_mul(10).saturating_add(i64::from(digit - b'0')));
    text.iter().try_fold(0, add).filter(|_| !text.is_empty())
}
