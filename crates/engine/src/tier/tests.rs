//! Plans and formats, against a log of one-record batches.

use milena_config::tiering::TopicTiering;
use milena_protocol::batch::{BatchBuilder, BatchHeader, BatchOptions, batches};

use super::plan::{self, Urgency};
use super::*;
use crate::log::{Effects, Log, LogOptions, Producers};
use crate::types::{LeaderEpoch, Monotonic, Now, Offset, Timestamp};

const PER_SEGMENT: i64 = 4;

/// Record `n` has timestamp `n` and the epoch `epochs[n]`. Returns the log and its batches.
fn log_of(epochs: &[i32], options: LogOptions) -> (Log, Vec<Vec<u8>>) {
    let now = Now { wall: Timestamp(0), monotonic: Monotonic::default() };
    let (mut log, mut stored) = (Log::empty(options, Offset::ZERO, now), Vec::new());
    for (offset, epoch) in (0..).zip(epochs) {
        if offset % PER_SEGMENT == 0 {
            log.roll(now);
        }
        let (mut builder, mut bytes) = (BatchBuilder::new(BatchOptions::default()), Vec::new());
        builder.append_at(0, offset, None, Some(&[7; 32]), &[]).unwrap();
        builder.finish(&mut bytes);
        let header = BatchHeader::parse(&bytes).unwrap();
        log.append(now, LeaderEpoch(*epoch), &mut bytes, &header).unwrap();
        log.on_written(Offset(offset + 1), &mut Effects::default());
        stored.push(bytes);
    }
    (log, stored)
}

fn upload(manifest: &mut Manifest, (log, stored): &(Log, Vec<Vec<u8>>), end: i64) -> (Vec<u8>, Vec<u8>) {
    let id = SegmentId { base: manifest.end(), epoch: LeaderEpoch(1), random: end.unsigned_abs() };
    let mut writer = SegmentWriter::new(id, Producers::default());
    for bytes in &stored[id.base.get() as usize..end as usize] {
        writer.on_batch(batches(bytes).next().unwrap().unwrap());
    }
    let (_, object) = writer.take_object().unwrap();
    let (segment, index) = writer.finish(Timestamp(100), Vec::new(), 0).0.unwrap();
    manifest.push(segment, log.epochs());
    (object, index)
}

fn uploaded(source: &(Log, Vec<Vec<u8>>), ends: impl IntoIterator<Item = i64>) -> Manifest {
    let mut manifest = Manifest::default();
    ends.into_iter().for_each(|end| drop(upload(&mut manifest, source, end)));
    manifest
}

fn tiering(change: impl FnOnce(&mut TopicTiering)) -> TopicTiering {
    let mut tiering = TopicTiering::default();
    tiering.copy_lag_ms = Some(0);
    change(&mut tiering);
    tiering
}

#[test]
fn only_stable_records_are_uploaded() {
    let (log, stored) = log_of(&[0; 10], LogOptions::DEFAULT);
    let (default, size) = (tiering(|_| {}), stored[0].len() as u64);
    let cases = [
        ("closed segments", default, 0..10, Urgency::Normal, vec![(0, 4), (4, 8)]),
        ("an open transaction", default, 0..7, Urgency::Normal, vec![(0, 4)]),
        ("the deadline", default, 2..9, Urgency::Overdue, vec![(2, 4), (4, 8), (8, 9)]),
        ("a lag in time", tiering(|it| it.copy_lag_ms = Some(15)), 0..10, Urgency::Normal, vec![(0, 4)]),
        (
            "a lag in bytes",
            tiering(|it| (it.copy_lag_ms, it.copy_lag_bytes) = (None, Some(3 * size))),
            0..10,
            Urgency::Normal,
            vec![(0, 4)],
        ),
        ("an idle active segment", tiering(|it| it.local_retention_ms = Some(5)), 8..10, Urgency::Normal, vec![(8, 10)]),
    ];
    for (name, tiering, offsets, urgency, expected) in cases {
        let ranges = plan::uploads(Timestamp(20), &log, &tiering, Offset(offsets.start)..Offset(offsets.end), urgency);
        assert_eq!(ranges.iter().map(|range| (range.start.get(), range.end.get())).collect::<Vec<_>>(), expected, "{name}");
    }
}

#[test]
fn only_stored_segments_are_evicted() {
    let (log, _) = log_of(&[0; 10], LogOptions::DEFAULT);
    let (by_age, by_size) = (tiering(|it| it.local_retention_ms = Some(5)), tiering(|it| it.local_retention_bytes = Some(log.size() / 2)));
    let cases = [
        ("nothing is stored", 20, by_age, 3, None, None),
        ("a whole segment", 20, by_age, 7, None, Some(4)),
        ("the active segment", 20, by_age, 10, None, Some(10)),
        ("by age", 10, by_age, 10, None, Some(4)),
        ("by size", 0, by_size, 10, None, Some(4)),
        ("damaged", 0, tiering(|_| {}), 10, Some(4), Some(8)),
        ("damaged, and not stored", 0, tiering(|_| {}), 7, Some(4), None),
        ("timestamps in the future", 2, tiering(|it| it.local_retention_ms = Some(1)), 10, None, Some(10)),
    ];
    for (name, now, tiering, stored_end, damaged, expected) in cases {
        assert_eq!(
            plan::evictable_to(Timestamp(now), &log, &tiering, Offset(stored_end), damaged.map(Offset)),
            expected.map(Offset),
            "{name}"
        );
    }
}

#[test]
fn bytes_in_both_tiers_count_once() {
    let size = log_of(&[0], LogOptions::DEFAULT).0.size();
    for (batches_kept, expected) in [(10, 0), (7, 0), (6, 4), (2, 8), (0, 8)] {
        let source = log_of(&[0; 10], LogOptions { retention_bytes: Some(batches_kept * size), ..LogOptions::DEFAULT });
        assert_eq!(plan::expired_to(Timestamp(0), &uploaded(&source, [4, 8]), &source.0, Offset::ZERO), Offset(expected), "{batches_kept}");
    }
}

#[test]
fn another_history_is_set_aside_where_it_diverges() {
    let manifest = uploaded(&log_of(&[0, 0, 0, 1, 1, 1, 1, 3], LogOptions::DEFAULT), [4, 8]);
    let cases: [(&[i32], i64); 6] = [
        (&[0, 0, 0, 1, 1, 1, 1, 3, 4], 8),
        (&[0, 0, 0, 1, 1, 2, 2, 2, 2], 5),
        (&[0, 0, 0, 0, 0, 4], 3),
        (&[0, 0], 2),
        (&[5, 5], 0),
        (&[], 0),
    ];
    for (epochs, expected) in cases {
        let (mut changed, end) = (manifest.clone(), manifest.agreed_end(&log_of(epochs, LogOptions::DEFAULT).0));
        assert_eq!(end, Offset(expected), "{epochs:?}");
        changed.set_aside_from(Timestamp(0), end);
        assert_eq!(Manifest::parse(0, &changed.to_bytes()).unwrap().end(), end);
        assert!(manifest.referenced().all(|id| changed.referenced().any(|kept| kept == id)), "no object is given up");
    }
}

#[test]
fn small_uploads_from_one_segment_are_merged() {
    let mut source = log_of(&[0; 20], LogOptions::DEFAULT);
    assert_eq!(plan::merge_base(&uploaded(&source, 1..=19), &source.0, Offset::ZERO), None, "they span local segments");
    source.0 = Log::empty(LogOptions::DEFAULT, Offset::ZERO, Now { wall: Timestamp(0), monotonic: Monotonic::default() });
    assert_eq!(plan::merge_base(&uploaded(&source, 1..=14), &source.0, Offset::ZERO), None);
    assert_eq!(plan::merge_base(&uploaded(&source, 1..=19), &source.0, Offset(2)), Some(Offset(2)));
}

#[test]
fn a_part_yields_whole_batches() {
    let (source, mut manifest) = (log_of(&[0; 4], LogOptions::DEFAULT), Manifest::default());
    let ((object, index), size) = (upload(&mut manifest, &source, 4), source.1[0].len());
    assert!(SegmentIndex::parse(manifest.segments()[0].id, &index).unwrap().parts_from(Offset(3))[0].matches(&object));
    for (end, max_bytes, at_least_one, expected) in [(4, 1000, false, 4), (3, 1000, false, 3), (4, 1, true, 2), (4, 1, false, 1)] {
        let slice = Part::slice(&object, &(Offset(1)..Offset(end)), max_bytes, at_least_one);
        assert_eq!((slice.bytes, slice.end), (size..size * expected, Offset(expected as i64)));
    }
    assert_eq!(Part::find_time(&object, &(Offset(2)..Offset(4)), Timestamp(1)).map(|found| found.offset), Some(Offset(2)));
}

/// A flipped bit is detected, and a body that is wrong under a valid checksum causes no panic.
#[test]
fn corrupt_objects_are_refused() {
    let (source, mut manifest) = (log_of(&[0, 0, 1, 1, 1, 2], LogOptions::DEFAULT), Manifest::default());
    let (_, index) = upload(&mut manifest, &source, 4);
    upload(&mut manifest, &source, 6);
    let parses = |bytes: &[u8]| {
        let parsed = Manifest::parse(1, bytes).inspect(|it| _ = plan::expired_to(Timestamp(0), it, &source.0, it.agreed_end(&source.0)));
        parsed.is_some() || SegmentIndex::parse(manifest.segments()[0].id, bytes).is_some()
    };
    for intact in [manifest.to_bytes(), index] {
        assert!(parses(&intact));
        for bit in 0..intact.len() * 8 {
            let mut bytes = intact.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(!parses(&bytes) && !parses(&intact[..bit / 8]), "bit {bit}");
            parses(&sealed::seal(*intact.first_chunk().unwrap(), &bytes[12..]));
            parses(&sealed::seal(*intact.first_chunk().unwrap(), &intact[12..(bit / 8).max(12)]));
        }
    }
}

/// Plays `days` of uploads of `bytes` each with sizes only. Returns the largest manifest, and the bytes that merges have written.
fn history(days: i64, bytes: u64) -> (u64, u64) {
    const INTERVAL_MS: i64 = 300_000;
    let options = LogOptions { retention_ms: Some(400 * 86_400_000), ..LogOptions::DEFAULT };
    let (mut manifest, mut longest, mut rewritten) = (Manifest::default(), 0, 0);
    for number in 0..days * 86_400_000 / INTERVAL_MS {
        let (id, since) = (SegmentId { base: Offset(number), epoch: LeaderEpoch(1), random: 0 }, Timestamp(number * INTERVAL_MS));
        let largest = Some(crate::log::TimeOffset { timestamp: since, offset: id.base });
        let uploaded =
            TierSegment { id, end: Offset(number + 1), bytes, index_bytes: 0, largest, since, is_late: false, is_truncated: false };
        manifest.push(uploaded, &Default::default());
        longest = longest.max(manifest.segments().len());
        // One search in sixteen uploads finds the same runs, and keeps the test quick.
        if number % 16 == 0
            && let Some(run) = merge::mergeable(&manifest, &Log::empty(options, Offset((number - 12).max(0)), Now::default()))
        {
            let sources = &manifest.segments()[run.clone()];
            let bytes = sources.iter().map(|source| source.bytes).sum();
            rewritten += bytes;
            manifest.replace(run.clone(), TierSegment { id: sources[0].id, since: sources[0].since, bytes, ..sources[run.len() - 1] });
        }
    }
    let entry_bytes = (manifest.to_bytes().len() / manifest.segments().len()) as u64;
    (longest as u64 * entry_bytes, rewritten)
}

#[test]
fn a_year_at_ten_kilobytes_a_second_keeps_the_manifest_below_a_tenth_of_an_upload() {
    const UPLOAD: u64 = 3_000_000;
    let (largest, rewritten) = history(365, UPLOAD);
    assert!(largest <= UPLOAD / 10, "{largest}");
    assert!(rewritten <= 365 * 288 * UPLOAD, "each record is merged at most once: {rewritten}");
    assert_eq!(history(7, UPLOAD).1, 0, "a short history is left as it is");
}

#[test]
fn a_merged_segment_spans_several_objects() {
    let id = SegmentId { base: Offset::ZERO, epoch: LeaderEpoch(1), random: 1 };
    let (mut merger, mut objects, mut bytes) = (merge::Merger::new(id), Vec::new(), 0);
    for offset in 0..40 {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(1, None, Some(&vec![7; 1 << 20]), &[]).unwrap();
        let mut batch = builder.build();
        milena_protocol::batch::header::set_base_offset(&mut batch, offset);
        objects.extend(merger.on_part(&batch).unwrap());
        bytes += batch.len() as u64;
    }
    objects.extend(merger.last_object());
    assert_eq!(objects.iter().map(|(number, object)| (*number, object.len() >> 20)).collect::<Vec<_>>(), [(0, 16), (1, 16), (2, 8)]);
    let source =
        TierSegment { id, end: Offset(40), bytes, index_bytes: 0, largest: None, since: Timestamp(0), is_late: false, is_truncated: false };
    let index = SegmentIndex::parse(id, &merger.finish(Timestamp(1), &[source]).unwrap().1).unwrap();
    let is_intact = |part: &Part| part.matches(&objects[part.object as usize].1[part.position as usize..][..part.length as usize]);
    assert!(index.parts_from(Offset::ZERO).iter().all(is_intact));
}
