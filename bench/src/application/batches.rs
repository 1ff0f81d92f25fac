//! Prepared batches. Sending one only writes its producer, sequence, send time and checksum.

use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, Error, Result, bail, ensure};
use milena_protocol::batch::builder::{BatchBuilder, BatchOptions};
use milena_system::batch::{HEADER, Producer, crc32c, now_ms};

use super::Load;

const KEY_BYTES: usize = 12;
/// A record's length, attributes, deltas and counts.
const RECORD_OVERHEAD: usize = 10;
/// The send time replaces the end of the last value, which only the count of headers follows.
const STAMP_FROM_END: usize = size_of::<u64>() + 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Payload {
    /// The text of `Everyday.java`.
    Json,
    Random,
}

impl FromStr for Payload {
    type Err = Error;

    fn from_str(word: &str) -> Result<Self> {
        match word {
            "json" => Ok(Self::Json),
            "random" => Ok(Self::Random),
            _ => bail!("{word} is neither json nor random"),
        }
    }
}

/// SplitMix64, so that every run sends the same bytes.
#[derive(Debug, Default)]
pub(super) struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn value(&mut self, payload: Payload, length: usize) -> Vec<u8> {
        let mut value = Vec::new();
        while value.len() < length {
            let number = self.next();
            match payload {
                Payload::Json => {
                    value.extend(format!(r#"{{"order":{},"status":"shipped","cents":{}}},"#, number as i32, (number >> 32) % 9999).bytes());
                }
                Payload::Random => value.extend(number.to_be_bytes()),
            }
        }
        value.truncate(length);
        value
    }
}

pub(super) fn records_per_batch(load: &Load) -> usize {
    (load.batch_bytes.saturating_sub(HEADER) / (KEY_BYTES + load.record_bytes + RECORD_OVERHEAD)).max(1)
}

pub(super) fn build(load: &Load, random: &mut Random) -> Result<Vec<u8>> {
    ensure!(load.record_bytes >= size_of::<u64>(), "a record needs 8 bytes for its send time");
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for _ in 0..records_per_batch(load) {
        let key = format!("user-{:07}", random.next() % 10_000_000);
        builder.append(now_ms(), Some(key.as_bytes()), Some(&random.value(load.payload, load.record_bytes)), &[])?;
    }
    Ok(builder.build())
}

pub(super) fn seal(batch: &mut [u8], producer: Producer, sequence: i32, due: Duration) {
    batch[43..51].copy_from_slice(&producer.id.to_be_bytes());
    batch[51..53].copy_from_slice(&producer.epoch.to_be_bytes());
    batch[53..57].copy_from_slice(&sequence.to_be_bytes());
    let stamp = batch.len() - STAMP_FROM_END;
    batch[stamp..][..size_of::<u64>()].copy_from_slice(&u64::try_from(due.as_nanos()).unwrap_or(u64::MAX).to_be_bytes());
    let crc = crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
}

/// The time that [`seal`] has written.
pub(super) fn due(batch: &[u8]) -> Result<Duration> {
    let stamp = batch.last_chunk::<STAMP_FROM_END>().and_then(|end| end.first_chunk()).context("a batch is too short")?;
    Ok(Duration::from_nanos(u64::from_be_bytes(*stamp)))
}
