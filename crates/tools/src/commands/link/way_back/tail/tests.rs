//! A model of both partitions after a failover, on which runs are interrupted at any record.

use std::cell::OnceCell;

use proptest::prelude::*;

use super::*;

/// The end of the link.
const BASE: i64 = 3;

/// Few contents exist, so both sides often have equal records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Content {
    key: u64,
    value: u64,
}

/// An offset without a record stands for a transaction marker, an aborted record or a removed one.
type Log = Vec<Option<Content>>;

#[derive(Debug, Clone)]
struct Run {
    written_here: Log,
    /// A producer that has returned to the source too early.
    written_there: Log,
    compacts_here: bool,
    compacts_there: bool,
    /// How many records are appended before the run is killed.
    killed_after: Option<u64>,
    stores_every: u64,
    positions: BTreeSet<i64>,
}

#[derive(Debug, Default)]
struct Model {
    is_compacted: bool,
    own: Log,
    theirs: Log,
    /// The offsets here and in the source of each append.
    appends: Vec<(i64, i64)>,
    stored: Progress,
}

fn end(log: &Log) -> i64 {
    BASE + i64::try_from(log.len()).unwrap()
}

fn records(log: &Log, offsets: &Range<i64>) -> Vec<(i64, Content)> {
    (BASE..).zip(log).filter(|(offset, _)| offsets.contains(offset)).filter_map(|(offset, content)| Some((offset, (*content)?))).collect()
}

fn entries(log: &Log, offsets: &Range<i64>) -> Vec<Entry> {
    let entry = |(offset, it): (i64, Content)| Entry { offset, digest: it.key << 32 | it.value, key_digest: it.key, deletes: None };
    records(log, offsets).into_iter().map(entry).collect()
}

fn contents(log: &Log, from: i64) -> Vec<Content> {
    records(log, &(from..i64::MAX)).into_iter().map(|(_, content)| content).collect()
}

fn compact(log: &mut Log) {
    let mut later = HashSet::new();
    log.iter_mut().rev().for_each(|slot| *slot = slot.filter(|content| later.insert(content.key)));
}

fn is_subsequence(part: &[Content], whole: &[Content]) -> bool {
    let mut whole = whole.iter();
    part.iter().all(|wanted| whole.any(|content| content == wanted))
}

impl Model {
    fn tail(&self, positions: BTreeSet<i64>, history: History) -> Tail {
        Tail {
            partition: TopicPartition::new("a", 0),
            key: String::new(),
            own: BASE..end(&self.own),
            theirs: BASE..end(&self.theirs),
            aborted: BASE..BASE,
            positions,
            is_compacted: self.is_compacted,
            is_copy: true,
            earlier: self.stored.clone(),
            history,
        }
    }

    fn look(&self, tail: &Tail) -> Seen {
        let mut seen = Seen { theirs: entries(&self.theirs, &tail.unrecorded().theirs), ..Seen::default() };
        if let Some(recorded) = tail.to_translate() {
            seen.recorded_own = entries(&self.own, &recorded.own);
            seen.recorded_theirs = entries(&self.theirs, &recorded.theirs);
        }
        seen.own = entries(&self.own, &tail.unrecorded().own).into_iter().take(tail.copies_max()).collect();
        seen
    }

    /// The steps of `Worker::pass`. `None` if the run is killed.
    fn run(&mut self, run: &Run) -> Option<(Tail, Tally)> {
        let positions = run.positions.range(..=end(&self.own)).copied().collect();
        let tail = self.tail(positions, History::of(&self.stored, None, true));
        let mut tally = tail.begin(&self.look(&tail));
        self.stored = tail.progress(&tally, tally.first_missing, Stage::Appending);
        for (offset, content) in records(&self.own, &(tally.first_missing..tail.own.end)) {
            let their_offset = end(&self.theirs);
            self.theirs.push(Some(content));
            self.appends.push((offset, their_offset));
            tally.missing += 1;
            if Some(tally.missing) == run.killed_after {
                return None;
            }
            tally.on_acknowledged(Some(offset), their_offset);
            if tally.missing.is_multiple_of(run.stores_every) {
                self.stored = tail.progress(&tally, offset + 1, Stage::Appending);
            }
        }
        self.stored = tail.progress(&tally, tail.own.end, Stage::Complete);
        Some((tail, tally))
    }
}

fn log(length: usize, values: u64) -> impl Strategy<Value = Log> {
    let content = (0..3_u64, 0..values).prop_map(|(key, value)| Content { key, value });
    prop::collection::vec(prop::option::weighted(0.7, content), 0..length)
}

fn runs(late_writes: usize, values: u64) -> impl Strategy<Value = Vec<Run>> {
    let logs = (log(12, values), log(late_writes + 1, values), any::<[bool; 2]>());
    let steps = (prop::option::weighted(0.7, 1..8_u64), 2..12_u64, prop::collection::btree_set(BASE..40, 0..6));
    let run = (logs, steps).prop_map(
        |((written_here, written_there, [compacts_here, compacts_there]), (killed_after, stores_every, positions))| Run {
            written_here,
            written_there,
            compacts_here,
            compacts_there,
            killed_after,
            stores_every,
            positions,
        },
    );
    prop::collection::vec(run, 1..6).prop_map(|mut runs| {
        runs.last_mut().unwrap().killed_after = None;
        runs
    })
}

/// Calls `check` after each run that completes.
fn play(is_compacted: bool, lost: Log, runs: &[Run], check: impl Fn(&Model, &Tail, &Tally)) {
    let mut model = Model { is_compacted, theirs: lost, ..Model::default() };
    for run in runs {
        model.own.extend(&run.written_here);
        model.theirs.extend(&run.written_there);
        if is_compacted && run.compacts_here {
            compact(&mut model.own);
        }
        if is_compacted && run.compacts_there {
            compact(&mut model.theirs);
        }
        if let Some((tail, tally)) = model.run(run) {
            assert_eq!(tally.shortfall(end(&model.theirs)), None);
            assert!(model.tail(tail.positions.clone(), History::Untouched).is_settled(), "a repeated run reads nothing");
            check(&model, &tail, &tally);
        }
    }
}

/// What a group has yet to read here must follow its position in the source. Of a compacted topic, each key's last record must.
fn check_groups(model: &Model, tail: &Tail, tally: &Tally) {
    let mut own = model.own.clone();
    if model.is_compacted {
        compact(&mut own);
    }
    for &position in &tail.positions {
        let received = contents(&model.theirs, tally.translate(position).unwrap());
        assert!(is_subsequence(&contents(&own, position), &received), "the group at {position} skips a record: {model:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn every_record_arrives_once_and_groups_neither_skip_nor_repeat(lost in log(20, 2), runs in runs(0, 2)) {
        play(false, lost, &runs, |model, tail, tally| {
            let own: Vec<i64> = records(&model.own, &tail.own).into_iter().map(|(offset, _)| offset).collect();
            assert_eq!(Vec::from_iter(model.appends.iter().map(|(offset, _)| *offset)), own);
            for &position in tail.positions.range(BASE + 1..) {
                let translated = tally.translate(position).unwrap();
                assert!(translated <= end(&model.theirs));
                assert!(model.appends.iter().all(|(own, theirs)| (*own >= position) == (*theirs >= translated)), "{position}: {model:?}");
            }
            let keeps_offsets = model.appends.iter().all(|(offset, their_offset)| offset == their_offset) && tally.source_end == tail.own.end;
            let has_gaps = model.own.iter().chain(&model.theirs).any(Option::is_none);
            assert!(tail.is_shifted(tally) || keeps_offsets || tail.own.is_empty());
            assert!(!tail.is_shifted(tally) || !keeps_offsets || has_gaps);
        });
    }

    /// A late write that equals the next record of an interrupted run takes the place of its copy.
    #[test]
    fn late_writes_to_the_source_cause_no_loss_and_no_second_copy(lost in log(20, 2), runs in runs(4, 2)) {
        let first_append = end(&lost);
        play(false, lost, &runs, |model, tail, tally| {
            assert!(model.appends.is_sorted_by(|earlier, later| earlier.0 < later.0), "{model:?}");
            assert!(is_subsequence(&contents(&model.own, BASE), &contents(&model.theirs, first_append)), "{model:?}");
            check_groups(model, tail, tally);
        });
    }

    #[test]
    fn no_group_passes_a_record_that_follows_a_completed_run(lost in log(20, 2), runs in runs(4, 1 << 31)) {
        let first_end = OnceCell::new();
        play(false, lost, &runs, |model, tail, tally| {
            let later = records(&model.theirs, &(*first_end.get_or_init(|| end(&model.theirs))..i64::MAX));
            for (offset, _) in later.into_iter().filter(|(offset, _)| model.appends.iter().all(|(_, copy)| copy != offset)) {
                assert!(tail.positions.iter().all(|position| tally.translate(*position).unwrap() <= offset), "{offset}: {model:?}");
            }
        });
    }

    #[test]
    fn the_ranges_to_save_have_the_counted_records_and_no_copy(lost in log(20, 2), runs in runs(4, 1 << 31)) {
        play(false, lost, &runs, |model, _, tally| {
            let saved = tally.foreign_ranges().into_iter().flat_map(|range| records(&model.theirs, &range));
            let saved = Vec::from_iter(saved.map(|(offset, _)| offset));
            assert_eq!(saved, Vec::from_iter(tally.foreign.iter().map(|entry| entry.offset)));
            assert!(model.appends.iter().all(|(_, copy)| !saved.contains(copy)), "{model:?}");
        });
    }

    #[test]
    fn compaction_on_either_side_leaves_the_last_value_of_each_key(lost in log(20, 2), runs in runs(0, 2)) {
        play(true, lost, &runs, |model, tail, tally| {
            let table = |log: &Log| BTreeMap::from_iter(contents(log, BASE).into_iter().map(|content| (content.key, content.value)));
            assert!(table(&model.own).iter().all(|(key, value)| table(&model.theirs).get(key) == Some(value)), "{model:?}");
            check_groups(model, tail, tally);
        });
    }

    /// Compaction can make equal records of one tail indistinguishable, so these are all different.
    #[test]
    fn compaction_causes_no_second_copy(runs in runs(0, 1 << 31), lost_count in 0..12_usize) {
        let lost = runs[0].written_here.iter().take(lost_count).copied().collect();
        play(true, lost, &runs, |model, tail, tally| {
            for (offset, _) in records(&model.own, &tail.own) {
                assert_eq!(model.appends.iter().filter(|(appended, _)| *appended == offset).count(), 1, "{offset}: {model:?}");
            }
            check_groups(model, tail, tally);
        });
    }
}

fn of_values(values: &[u64]) -> Log {
    values.iter().map(|&value| (value > 0).then_some(Content { key: 0, value })).collect()
}

#[test]
fn a_run_without_a_stored_start_continues_only_if_the_records_leave_no_doubt() {
    let cases = [
        ("only copies", &[1, 2][..], History::Unknown, (2, None)),
        ("only other records", &[7, 0, 8], History::Unknown, (0, None)),
        ("copies after other records", &[7, 0, 1, 2], History::Unknown, (0, Some(5))),
        ("the operator names the start", &[1, 0, 1, 2], History::AppendedFrom(5), (2, None)),
        ("the operator names the end", &[7, 0, 1, 2], History::AppendedFrom(7), (0, None)),
    ];
    for (name, theirs, history, expected) in cases {
        let model = Model { own: of_values(&[1, 2, 3]), theirs: of_values(theirs), ..Model::default() };
        let tail = model.tail(BTreeSet::new(), history);
        let tally = tail.begin(&model.look(&tail));
        assert_eq!((tally.found, tally.doubtful_offset), expected, "{name}");
    }
}

#[test]
fn a_gap_stands_for_a_copy_only_below_the_log_start() {
    for (source_start, found) in [(BASE + 2, 3), (BASE, 0)] {
        let model = Model { own: of_values(&[1, 2, 3, 4]), theirs: of_values(&[0, 0, 3]), ..Model::default() };
        let tail = model.tail(BTreeSet::new(), History::AppendedFrom(BASE));
        assert_eq!(tail.begin(&Seen { source_start, ..model.look(&tail) }).found, found);
    }
}

#[test]
fn a_transaction_that_only_the_source_has_committed_counts_as_its_own() {
    let model = Model { theirs: of_values(&[0, 7]), ..Model::default() };
    let tail = model.tail(BTreeSet::new(), History::Untouched);
    let at = |offsets: &[i64]| offsets.iter().map(|&offset| Entry { offset, digest: 0, key_digest: 0, deletes: None }).collect();
    let tally = tail.begin(&Seen { aborted_own: at(&[1]), aborted_theirs: at(&[0, 1, 2]), ..model.look(&tail) });
    assert_eq!((tally.foreign.len(), tally.foreign_ranges()), (3, vec![0..1, 2..5]));
    assert!(tally.is_accepted(&(BASE..5)) && !tally.is_accepted(&(BASE..6)));
}

#[test]
fn a_source_that_has_lost_an_acknowledged_record_is_a_shortfall() {
    let mut tally = Tally { source_end: 5, missing: 2, ..Tally::default() };
    tally.on_acknowledged(Some(3), 5);
    assert!(tally.shortfall(6).is_some());
    tally.on_acknowledged(Some(4), 6);
    assert_eq!([tally.shortfall(6).is_some(), tally.shortfall(7).is_some()], [true, false]);
}
