//! How Milena's brokers add pipelining (`engine/replica/pipeline`) to Fetch.

use std::time::Duration;

use milena_engine::replica::pipeline::Written;
use milena_engine::types::{LeaderEpoch, Offset};
use milena_protocol::{RawTaggedField, Uuid, extensions};

/// What a follower asks of its leader. It is sent as the rack ID, which only a consumer's fetch uses otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchMode {
    /// Read from the fetch offset.
    LockStep,
    /// Continue after the previous response, and respond at the latest when the next request arrives.
    Pipelined,
    /// As `LockStep`, and the response may go through the object store (`engine/replica/transit`).
    Store,
}

impl FetchMode {
    pub fn as_rack(self) -> &'static str {
        match self {
            Self::LockStep => "milena.lock-step",
            Self::Pipelined => "milena.pipelined",
            Self::Store => "milena.store",
        }
    }

    pub fn from_rack(rack: &str) -> Option<Self> {
        [Self::LockStep, Self::Pipelined, Self::Store].into_iter().find(|mode| mode.as_rack() == rack)
    }
}

/// The fields of a response.
pub fn response_fields(held: Duration) -> Vec<RawTaggedField> {
    let micros = u64::try_from(held.as_micros()).unwrap_or(u64::MAX);
    vec![extensions::HELD_TIME.with(micros.to_be_bytes().to_vec())]
}

pub fn held_in(fields: &[RawTaggedField]) -> Option<Duration> {
    Some(Duration::from_micros(u64::from_be_bytes(extensions::HELD_TIME.find(fields)?[..].try_into().ok()?)))
}

/// A partition's field for the offset that pipelined records were read from. Without it, a follower could take records that it has
/// discarded for a gap left by compaction.
pub fn start_field(start: Offset) -> RawTaggedField {
    extensions::PIPELINED_START.with(start.get().to_be_bytes().to_vec())
}

pub fn start_in(fields: &[RawTaggedField]) -> Option<Offset> {
    Some(Offset(i64::from_be_bytes(extensions::PIPELINED_START.find(fields)?[..].try_into().ok()?)))
}

/// Tells a written end from the ID of a directory.
const WRITTEN_MARK: u128 = 0x7772_6974;

/// A follower's written end as the partition's directory ID, which only the metadata quorum's fetches use otherwise.
pub fn written_field(written: Written) -> Uuid {
    let epoch = u128::from(written.last_epoch.get().cast_unsigned());
    let end = u128::from(written.end.get().cast_unsigned());
    Uuid((WRITTEN_MARK << 96 | epoch << 64 | end).to_be_bytes())
}

pub fn written_in(field: Uuid) -> Option<Written> {
    let (mark, rest) = field.0.split_first_chunk()?;
    let (epoch, end) = rest.split_first_chunk()?;
    let written = Written { end: Offset(i64::from_be_bytes(end.try_into().ok()?)), last_epoch: LeaderEpoch(i32::from_be_bytes(*epoch)) };
    (u128::from(u32::from_be_bytes(*mark)) == WRITTEN_MARK).then_some(written)
}
