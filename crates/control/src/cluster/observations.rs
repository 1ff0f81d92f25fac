//! The encoding of what a broker adds to a BrokerHeartbeat request about its peers and its load.
//!
//! ```text
//! suspicions   repeated: leader (i32) | broker epoch (i64) | unreachable (bool)
//! cuts         repeated: broker (i32) | broker epoch (i64)
//! load         directories (i32), each: total (i64) | free (i64)
//!              then repeated: topic id (16) | partition (i32) | bytes (i64) | write rate (i64) | read rate (i64) | has rates (bool)
//! ```

use milena_engine::balance::Load;
use milena_engine::metadata::{Evidence, LoadReport, Suspicion};
use milena_engine::types::{BrokerId, PartitionIndex, TopicId};
use milena_protocol::extensions;
use milena_protocol::{Cursor, Encoder, RawTaggedField, Uuid};

use super::positions;
use crate::controller::Observations;

const CUT_BYTES: usize = 4 + 8;
const SUSPICION_BYTES: usize = 4 + 8 + 1;
const DISK_BYTES: usize = 8 + 8;
const PARTITION_BYTES: usize = 16 + 4 + 3 * 8 + 1;

/// In the order of their tags.
pub(super) fn encode(observed: &Observations) -> impl Iterator<Item = RawTaggedField> + use<> {
    let mut out = Encoder::new();
    for (leader, epoch, evidence) in &observed.suspicions {
        out.i32(leader.get());
        out.i64(*epoch);
        out.bool(*evidence == Evidence::Unreachable);
    }
    let suspicions = (!observed.suspicions.is_empty()).then(|| extensions::SUSPICIONS.with(out.buf));
    let mut out = Encoder::new();
    for (broker, epoch) in &observed.cuts {
        out.i32(broker.get());
        out.i64(*epoch);
    }
    let cuts = (!observed.cuts.is_empty()).then(|| extensions::CUTS.with(out.buf));
    positions::encode_impaired(&observed.impaired).into_iter().chain(suspicions).chain(observed.load.as_ref().map(encode_load)).chain(cuts)
}

fn encode_load(load: &LoadReport) -> RawTaggedField {
    let (mut out, signed) = (Encoder::new(), |number: u64| i64::try_from(number).unwrap_or(i64::MAX));
    out.i32(i32::try_from(load.disks.len()).unwrap_or(i32::MAX));
    load.disks.iter().flat_map(|(total, free)| [total, free]).for_each(|bytes| out.i64(signed(*bytes)));
    for (topic, index, load, has_rates) in &load.partitions {
        out.uuid(Uuid(topic.0));
        out.i32(index.get());
        [load.bytes, load.write_rate, load.read_rate].into_iter().for_each(|number| out.i64(signed(number)));
        out.bool(*has_rates);
    }
    extensions::LOAD.with(out.buf)
}

/// Skips what is malformed.
pub fn decode(fields: &[RawTaggedField]) -> Observations {
    let data = |tag| fields.iter().find(|field| field.tag == tag).map(|field| field.data.as_ref());
    let suspicion = |bytes: &[u8; SUSPICION_BYTES]| -> Suspicion {
        let mut cursor = Cursor::new(bytes);
        (BrokerId(cursor.i32()), cursor.i64(), if cursor.bool() { Evidence::Unreachable } else { Evidence::Silent })
    };
    Observations {
        impaired: positions::decode_impaired(fields),
        suspicions: data(extensions::SUSPICIONS.tag).unwrap_or_default().as_chunks::<SUSPICION_BYTES>().0.iter().map(suspicion).collect(),
        cuts: data(extensions::CUTS.tag)
            .unwrap_or_default()
            .as_chunks::<CUT_BYTES>()
            .0
            .iter()
            .map(|bytes| Cursor::new(bytes))
            .map(|mut it| (BrokerId(it.i32()), it.i64()))
            .collect(),
        load: data(extensions::LOAD.tag).and_then(decode_load),
    }
}

fn decode_load(data: &[u8]) -> Option<LoadReport> {
    let (count, rest) = data.split_first_chunk()?;
    let (disks, partitions) = rest.split_at_checked(usize::try_from(i32::from_be_bytes(*count)).ok()?.checked_mul(DISK_BYTES)?)?;
    let unsigned = |cursor: &mut Cursor<'_>| u64::try_from(cursor.i64()).unwrap_or(0);
    let mut report = LoadReport::default();
    report.disks = disks
        .as_chunks::<DISK_BYTES>()
        .0
        .iter()
        .map(|bytes| Cursor::new(bytes))
        .map(|mut it| (unsigned(&mut it), unsigned(&mut it)))
        .collect();
    for mut cursor in partitions.as_chunks::<PARTITION_BYTES>().0.iter().map(|bytes| Cursor::new(bytes)) {
        let (topic, index) = (TopicId(cursor.uuid().0), PartitionIndex(cursor.i32()));
        let load = Load::new(unsigned(&mut cursor), unsigned(&mut cursor), unsigned(&mut cursor));
        report.partitions.push((topic, index, load, cursor.bool()));
    }
    Some(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn observations_round_trip_and_a_truncated_field_yields_a_part() {
        let mut load = LoadReport::default();
        load.disks = vec![(100, 7), (1 << 40, 0)];
        load.partitions = vec![(TopicId([3; 16]), PartitionIndex(2), Load::new(5, 6, 7), true); 2];
        let suspicions = vec![(BrokerId(2), 9, Evidence::Silent), (BrokerId(3), 1 << 40, Evidence::Unreachable)];
        let observed = Observations { cuts: vec![(BrokerId(3), 9)], impaired: vec![], suspicions, load: Some(load.clone()) };
        let fields: Vec<RawTaggedField> = encode(&observed).collect();
        assert_eq!(decode(&fields), observed);
        for length in 0..fields[1].data.len() {
            let part = decode_load(&fields[1].data[..length]);
            assert!(part.is_none_or(|part| part.disks == load.disks && load.partitions.starts_with(&part.partitions)), "{length} bytes");
        }
    }
}
