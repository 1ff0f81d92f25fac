//! Keeps the outcomes of transactions when an operator gives up a range of offsets.
//!
//! The range may have held markers. Without one, the producer's next marker would decide two transactions. The `.txnindex` lists the
//! aborted ones, so the missing markers can usually be written again.

use std::collections::BTreeMap;
use std::ops::Range;

use milena_protocol::batch::header::{set_base_offset, set_leader_epoch};
use milena_protocol::batch::{EndTxnMarker, RawBatch};
use milena_support::CollectByInsert;

use super::Log;
use super::hole::Hole;
use super::producers::{Marker, Producers};
use crate::types::{LeaderEpoch, Offset, ProducerId};

/// The coordinator epoch of a marker that was written again. No coordinator has it.
const RECONSTRUCTED: i32 = -2;

/// Whether the batch holds records that a producer or a coordinator wrote, and is not a replacement for lost ones.
pub fn is_original(batch: RawBatch<'_>) -> bool {
    let Ok(header) = batch.header() else { return true };
    let marker = header.is_control().then(|| Marker::of(&header, batch)).flatten();
    header.records_count > 0 && marker.is_none_or(|marker| marker.coordinator_epoch != RECONSTRUCTED)
}

/// The transactions that are open before a lost range, and the first marker that each producer has after it.
#[derive(Debug, Clone, Default)]
pub struct OpenTransactions(BTreeMap<ProducerId, Option<Open>>);

#[derive(Debug, Clone, Copy)]
struct Open {
    first: Offset,
    /// An offset that belongs to the transaction, after any earlier hole.
    latest: Offset,
    epoch: i16,
    timestamp: i64,
    next_commits: Option<bool>,
}

/// A transaction whose outcome the log cannot tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Undecided {
    pub producer: ProducerId,
    pub first_offset: Offset,
    /// Its records are hidden as aborted. Otherwise they count as committed, or the producer's next marker decides them.
    pub is_aborted: bool,
}

/// What replaces a lost range.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Settlement {
    markers: BTreeMap<Offset, EndTxnMarker>,
    pub undecided: Vec<Undecided>,
    /// The producer state and the `.txnindex` must be rebuilt afterwards.
    pub needs_replay: bool,
}

impl OpenTransactions {
    /// Starts from a producer snapshot.
    pub fn of(producers: &Producers) -> Self {
        let open = producers.iter().filter_map(|(id, producer)| {
            let (first, epoch, timestamp) = (producer.transaction?, producer.epoch.get(), producer.last_timestamp.get());
            Some((id, Some(Open { first, latest: first, epoch, timestamp, next_commits: None })))
        });
        Self(open.collect_by_insert())
    }

    /// Takes the next batch before the lost range.
    pub fn on_earlier_batch(&mut self, batch: RawBatch<'_>) {
        let Some(header) = batch.header().ok().filter(|header| header.is_transactional()) else { return };
        let (known, latest) = (self.0.entry(ProducerId(header.producer_id)).or_default(), Offset(header.base_offset));
        let first = known.map_or(latest, |open| open.first);
        let open = Open { first, latest, epoch: header.producer_epoch, timestamp: header.max_timestamp, next_commits: None };
        *known = (!header.is_control()).then_some(open);
    }

    /// Adopts the state of the producers that `later` has seen.
    pub fn overlay(&mut self, later: Self) {
        self.0.extend(later.0);
    }

    /// Takes the next batch after the lost range.
    pub fn on_later_batch(&mut self, batch: RawBatch<'_>) {
        let Some(header) = batch.header().ok().filter(|header| header.is_control()) else { return };
        if let Some(Some(open)) = self.0.get_mut(&ProducerId(header.producer_id)) {
            open.next_commits = open.next_commits.or(Marker::of(&header, batch).map(|marker| marker.committed));
        }
    }

    /// Whether further batches after the lost range can change the result.
    pub fn awaits_markers(&self) -> bool {
        self.0.values().flatten().any(|open| open.next_commits.is_none())
    }

    /// Decides which markers `lost`, a part of `hole`, needs.
    pub fn settle(&self, log: &Log, lost: &Range<Offset>, hole: &Hole) -> Settlement {
        // Recovery keeps the index of a segment with corrupt bytes. That of a missing or shortened segment may be gone.
        let (knows_state, knows_aborts) = (!hole.needs_replay, !hole.needs_replay || !hole.is_short);
        let aborted = log.aborted.all();
        // After a replay, only an entry that points into the hole shows that the index has survived.
        let has_index = knows_state || aborted.iter().any(|it| hole.offsets.contains(&it.last_offset));
        let mut settlement = Settlement { needs_replay: aborted.iter().any(|it| lost.contains(&it.last_offset)), ..Settlement::default() };
        let mut unplaced = Vec::new();
        for (producer, open) in self.0.iter().filter_map(|(producer, open)| Some((*producer, (*open)?))) {
            let abort = aborted.iter().find(|it| it.producer == producer && (it.first_offset..it.last_offset).contains(&open.latest));
            let is_open = log.producers.get(producer).and_then(|it| it.transaction).is_some_and(|first| first <= open.latest);
            let undecided = |is_aborted| Undecided { producer, first_offset: open.first, is_aborted };
            match abort.map(|abort| abort.last_offset) {
                Some(marker) if lost.contains(&marker) => drop(settlement.markers.insert(marker, open.marker(producer, false))),
                Some(marker) if knows_state || marker < lost.start => {}
                // The entry may come from a replay that joined this transaction with the next.
                Some(_) => settlement.undecided.push(undecided(true)),
                None if !knows_aborts => unplaced.push((open.marker(producer, false), Some(undecided(true)))),
                None if is_open && knows_state => {}
                None if open.next_commits == Some(true) => settlement.undecided.extend((!has_index).then(|| undecided(false))),
                None if is_open => settlement.undecided.push(undecided(false)),
                None => {
                    settlement.undecided.extend((!has_index).then(|| undecided(false)));
                    unplaced.push((open.marker(producer, true), None));
                }
            }
        }
        for (marker, undecided) in unplaced {
            let free = (lost.start.get()..lost.end.get()).rev().map(Offset).find(|offset| !settlement.markers.contains_key(offset));
            settlement.markers.extend(free.map(|offset| (offset, marker)));
            settlement.undecided.extend(undecided.map(|undecided| Undecided { is_aborted: free.is_some(), ..undecided }));
        }
        assert!(settlement.markers.keys().all(|offset| lost.contains(offset)), "a marker replaces only a lost offset");
        settlement.needs_replay |= !settlement.markers.is_empty();
        settlement
    }
}

impl Open {
    fn marker(self, producer: ProducerId, committed: bool) -> EndTxnMarker {
        let Self { epoch: producer_epoch, timestamp, .. } = self;
        EndTxnMarker { committed, producer_id: producer.get(), producer_epoch, coordinator_epoch: RECONSTRUCTED, timestamp }
    }
}

impl Settlement {
    /// The batches that cover `offsets`: the markers, and [padding](Log::padding) around them.
    pub fn batches(&self, log: &Log, offsets: Range<Offset>, previous: LeaderEpoch) -> Vec<u8> {
        let (mut bytes, mut next) = (Vec::new(), offsets.start);
        for (offset, marker) in &self.markers {
            let mut batch = marker.batch();
            set_base_offset(&mut batch, offset.get());
            set_leader_epoch(&mut batch, log.epochs().epoch_of(*offset).map_or(previous, |epoch| epoch.max(previous)).get());
            bytes.extend(log.padding(next..*offset, previous).into_iter().chain(batch));
            next = offset.plus(1);
        }
        bytes.extend(log.padding(next..offsets.end, previous));
        bytes
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeSet;

    use milena_protocol::batch::{BatchBuilder, BatchOptions, batches};

    use super::*;
    use crate::log::Effects;
    use crate::replica::state::tests::log_of;
    use crate::types::Now;

    fn log_from(bytes: &[u8]) -> Log {
        let mut log = log_of(&[]);
        for batch in batches(bytes) {
            log.append_copy(Now::default(), batch.unwrap(), &mut Effects::default()).unwrap();
            log.on_written(log.reserved_end(), &mut Effects::default());
        }
        log
    }

    /// One batch per word: `1` is a record of producer 1, `1c` its commit and `1a` its abort.
    pub(crate) fn history(words: &str) -> (Log, Vec<u8>) {
        let batch = |(offset, word): (i64, &str)| {
            let (producer_id, timestamp) = (word[..1].parse().unwrap(), 100 + offset);
            let options =
                BatchOptions { producer_id, producer_epoch: 0, base_sequence: offset as i32, transactional: true, ..Default::default() };
            let mut builder = BatchBuilder::new(options);
            builder.append(timestamp, None, Some(b"value"), &[]).unwrap();
            let marker = EndTxnMarker { committed: word.ends_with('c'), producer_id, producer_epoch: 0, coordinator_epoch: 0, timestamp };
            let mut bytes = if word.len() == 1 { builder.build() } else { marker.batch() };
            set_base_offset(&mut bytes, offset);
            set_leader_epoch(&mut bytes, 1);
            bytes
        };
        let bytes: Vec<u8> = (0..).zip(words.split(' ')).flat_map(batch).collect();
        (log_from(&bytes), bytes)
    }

    /// Each record's outcome, found by looking for the next marker of its producer. `None` while it is open.
    fn outcomes(bytes: &[u8]) -> BTreeMap<i64, Option<bool>> {
        let all: Vec<_> = batches(bytes).map(Result::unwrap).map(|batch| (batch.header().unwrap(), batch)).collect();
        let records = all.iter().enumerate().filter(|(_, (header, _))| !header.is_control() && header.records_count > 0);
        let outcome = |at: usize, producer| all[at..].iter().find(|(it, _)| it.is_control() && it.producer_id == producer);
        records
            .map(|(at, (header, _))| {
                (header.base_offset, outcome(at, header.producer_id).map(|(marker, batch)| Marker::of(marker, *batch).unwrap().committed))
            })
            .collect()
    }

    /// Loses `lost`, and returns the repaired batches and the undecided producers.
    fn repair(words: &str, lost: Range<i64>, needs_replay: bool, is_short: bool) -> (Vec<u8>, Vec<Undecided>) {
        let (mut log, bytes) = history(words);
        let part = |offsets: Range<i64>| -> Vec<u8> {
            batches(&bytes)
                .map(Result::unwrap)
                .filter(|it| offsets.contains(&it.last_offset()))
                .flat_map(|it| it.bytes().to_vec())
                .collect()
        };
        let (before, after, lost) = (part(0..lost.start), part(lost.end..i64::MAX), Offset(lost.start)..Offset(lost.end));
        if needs_replay {
            let replayed = log_from(&[before.clone(), after.clone()].concat());
            log.producers = replayed.producers;
            if is_short {
                log.aborted = replayed.aborted;
            }
        }
        let mut open = OpenTransactions::default();
        batches(&before).for_each(|batch| open.on_earlier_batch(batch.unwrap()));
        batches(&after).for_each(|batch| open.on_later_batch(batch.unwrap()));
        let settlement = open.settle(&log, &lost, &Hole { needs_replay, is_short, ..Hole::corrupt(Offset::ZERO, lost.clone()) });
        ([before, settlement.batches(&log, lost, LeaderEpoch(1)), after].concat(), settlement.undecided)
    }

    #[test]
    fn every_short_history_keeps_its_outcomes_or_names_the_transaction() {
        const WORDS: [&str; 6] = ["1", "1c", "1a", "2", "2c", "2a"];
        for number in 0..6_usize.pow(4) {
            let words = ["1"].into_iter().chain((0..4).map(|place| WORDS[number / 6_usize.pow(place) % 6])).collect::<Vec<_>>().join(" ");
            let expected = outcomes(&history(&words).1);
            for lost in [1..2, 2..3, 1..3, 2..4] {
                for (needs_replay, is_short) in [(false, false), (true, false), (true, true)] {
                    let (repaired, undecided) = repair(&words, lost.clone(), needs_replay, is_short);
                    let named: BTreeSet<String> = undecided.iter().map(|it| it.producer.to_string()).collect();
                    assert!(needs_replay || named.is_empty(), "{words} {lost:?}: everything is known");
                    for (offset, outcome) in outcomes(&repaired) {
                        let is_named = offset < lost.start && named.contains(words.split(' ').nth(offset as usize).unwrap());
                        assert!(is_named || outcome == expected[&offset], "{words} {lost:?} {needs_replay} {is_short}: offset {offset}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_transaction_with_a_lost_index_is_hidden_and_its_marker_is_recognizable() {
        let (repaired, undecided) = repair("1 1a 1 1c", 1..2, true, true);
        assert_eq!(undecided, [Undecided { producer: ProducerId(1), first_offset: Offset(0), is_aborted: true }]);
        assert_eq!(outcomes(&repaired), BTreeMap::from([(0, Some(false)), (2, Some(true))]));
        assert_eq!(batches(&repaired).map(|batch| is_original(batch.unwrap())).collect::<Vec<_>>(), [true, false, true, true]);
    }
}
