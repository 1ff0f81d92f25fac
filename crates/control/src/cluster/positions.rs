//! The encoding of log positions in a BrokerHeartbeat request. Kafka has no field for them, so they travel as a tagged field.
//!
//! ```text
//! repeated: topic id (16) | partition (i32) | leader epoch (i32) | last epoch (i32) | end offset (i64) | high watermark (i64) | durable (bool)
//! ```
//!
//! A second field lists the impaired replicas, each as topic id (16), partition (i32) and kind (i8).

use milena_engine::metadata::{ImpairedReplica, Impairment, LogPosition};
use milena_engine::types::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use milena_protocol::extensions;
use milena_protocol::{Cursor, Encoder, RawTaggedField, Uuid};

const POSITION_BYTES: usize = 16 + 4 + 4 + 4 + 8 + 8 + 1;

const IMPAIRED_BYTES: usize = 16 + 4 + 1;
/// The position in this list is the kind on the wire.
const IMPAIRMENTS: [Impairment; 7] = [
    Impairment::Short,
    Impairment::Doubtful,
    Impairment::Damaged,
    Impairment::Full,
    Impairment::Stalled,
    Impairment::Outdated,
    Impairment::Slow,
];

pub(super) fn encode_impaired(impaired: &[ImpairedReplica]) -> Option<RawTaggedField> {
    let mut out = Encoder::new();
    for (topic, index, impairment) in impaired {
        out.uuid(Uuid(topic.0));
        out.i32(index.get());
        out.i8((0..).zip(IMPAIRMENTS).find(|(_, known)| known == impairment).map_or(-1, |(kind, _)| kind));
    }
    (!impaired.is_empty()).then(|| extensions::IMPAIRED_REPLICAS.with(out.buf))
}

/// Skips the kinds of later releases.
pub(super) fn decode_impaired(fields: &[RawTaggedField]) -> Vec<ImpairedReplica> {
    let entry = |bytes: &[u8; IMPAIRED_BYTES]| {
        let mut cursor = Cursor::new(bytes);
        Some((TopicId(cursor.uuid().0), PartitionIndex(cursor.i32()), *IMPAIRMENTS.get(usize::try_from(cursor.i8()).ok()?)?))
    };
    let field = fields.iter().find(|field| field.tag == extensions::IMPAIRED_REPLICAS.tag);
    field.into_iter().flat_map(|field| field.data.as_chunks::<IMPAIRED_BYTES>().0.iter()).filter_map(entry).collect()
}

pub(super) fn encode(positions: &[LogPosition]) -> Vec<RawTaggedField> {
    let mut out = Encoder::new();
    for position in positions {
        out.uuid(Uuid(position.topic_id.0));
        out.i32(position.index.get());
        out.i32(position.leader_epoch.get());
        out.i32(position.last_epoch.get());
        out.i64(position.end_offset.get());
        out.i64(position.high_watermark.get());
        out.bool(position.is_durable);
    }
    if positions.is_empty() { vec![] } else { vec![extensions::LOG_POSITIONS.with(out.buf)] }
}

/// Returns `None` if the field is not a whole number of positions.
pub fn decode(fields: &[RawTaggedField]) -> Option<Vec<LogPosition>> {
    let position = |bytes: &[u8]| {
        let mut cursor = Cursor::new(bytes);
        let position = LogPosition {
            topic_id: TopicId(cursor.uuid().0),
            index: PartitionIndex(cursor.i32()),
            leader_epoch: LeaderEpoch(cursor.i32()),
            last_epoch: LeaderEpoch(cursor.i32()),
            end_offset: Offset(cursor.i64()),
            high_watermark: Offset(cursor.i64()),
            is_durable: cursor.bool(),
        };
        cursor.check().ok().map(|()| position)
    };
    extensions::LOG_POSITIONS.find(fields).map_or(&[][..], |data| data).chunks(POSITION_BYTES).map(position).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_round_trip_and_every_truncation_is_rejected() {
        let position = |index| LogPosition {
            topic_id: TopicId([7; 16]),
            index: PartitionIndex(index),
            leader_epoch: LeaderEpoch(5),
            last_epoch: LeaderEpoch::NONE,
            end_offset: Offset(1 << 40),
            high_watermark: Offset(3),
            is_durable: index == 0,
        };
        let positions = [position(0), position(1)];
        let data = encode(&positions).remove(0).data;
        for length in 0..=data.len() {
            let whole = length.is_multiple_of(POSITION_BYTES).then(|| positions[..length / POSITION_BYTES].to_vec());
            assert_eq!(decode(&[extensions::LOG_POSITIONS.with(data.slice(..length))]), whole, "{length} bytes");
        }
        assert_eq!(decode(&encode(&[])), Some(vec![]));
    }
}
