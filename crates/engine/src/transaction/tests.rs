use std::time::Duration;

use milena_protocol::Encoder;
use proptest::prelude::*;

use super::Outcome::{Abort, Commit};
use super::Protocol::{V1, V2};
use super::State::{Complete, Empty, Ongoing, Prepare};
use super::TransactionError::{Aborted, Concurrent, Fenced, InvalidState, UnknownProducer};
use super::*;
use crate::types::{Now, PartitionIndex, ProducerId, Timestamp, Waiter};

const ID: &str = "payments";
const OPTIONS: Options = Options {
    max_timeout: Duration::from_secs(900),
    timeout_check: Duration::from_secs(10),
    id_expiration: Duration::from_secs(7200),
    expiration_check: Duration::from_secs(3600),
};

/// A shard with its encoded log, and the markers that it has asked for.
#[derive(Debug, Clone)]
struct Harness {
    shard: TransactionShard,
    now: Now,
    log: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    markers: Vec<Markers>,
    last_id: i64,
}

fn at(id: i64, epoch: i16) -> Identity {
    Identity::from_wire(id, epoch)
}

fn partitions(indexes: &[i32]) -> Partitions {
    Partitions::from([("orders".into(), indexes.iter().copied().map(PartitionIndex).collect())])
}

impl Harness {
    fn new() -> Self {
        let mut shard = TransactionShard::new(OPTIONS);
        shard.set_feature_level(2);
        Self { shard, now: Now { wall: Timestamp(1_000_000), ..Now::default() }, log: Vec::new(), markers: Vec::new(), last_id: 0 }
    }

    /// Producer 1 at `epoch` in `state`, reached under `protocol`.
    fn in_state(state: State, epoch: i16, protocol: Protocol) -> Self {
        let mut harness = Self::new();
        harness.init(None).unwrap();
        let known = harness.shard.get(ID).unwrap().clone();
        let partitions = if state.is_idle() { Partitions::new() } else { partitions(&[0]) };
        let value = Transaction { producer: at(1, epoch), state, partitions, protocol, started_at: harness.now.wall, ..known };
        harness.store(Record { id: ID.into(), value: Some(value), is_flexible: true });
        harness.reload();
        harness
    }

    fn store(&mut self, record: Record) {
        let mut out = Encoder::new();
        let encoded = record.encode(&mut out).unwrap();
        self.log.push((out.buf[encoded.key].to_vec(), encoded.value.map(|value| out.buf[value].to_vec())));
        self.shard.replay(record);
    }

    fn perform(&mut self, decision: Decision) -> Option<Reply> {
        decision.records.into_iter().for_each(|record| self.store(record));
        self.markers.extend(decision.markers);
        self.shard.check_invariants();
        decision.replies.first().map(|(_, reply)| *reply)
    }

    fn ask_as(&mut self, id: &str, operation: Operation) -> Reply {
        let mut fresh_id = None;
        loop {
            let decision =
                self.shard.decide(self.now, Request::Producer { waiter: Waiter(0), id: id.into(), operation: operation.clone(), fresh_id });
            match self.perform(decision).unwrap() {
                Err(TransactionError::NeedsProducerId) if fresh_id.is_none() => self.last_id += 1,
                reply => return reply,
            }
            fresh_id = Some(ProducerId(self.last_id));
        }
    }

    fn init(&mut self, current: Option<Identity>) -> Reply {
        self.ask_as(ID, Operation::Init { timeout_ms: 60_000, current })
    }

    fn add(&mut self, producer: Identity, indexes: &[i32]) -> Reply {
        self.ask_as(ID, Operation::Add { producer, partitions: partitions(indexes) })
    }

    fn end(&mut self, producer: Identity, outcome: Outcome, protocol: Protocol) -> Reply {
        self.ask_as(ID, Operation::End { producer, outcome, protocol })
    }

    /// Reports the pending markers as written, and returns them.
    fn deliver(&mut self) -> Vec<(Identity, Outcome)> {
        let markers = std::mem::take(&mut self.markers);
        for Markers { id, .. } in &markers {
            let decision = self.shard.decide(self.now, Request::MarkersWritten { id: id.clone() });
            self.perform(decision);
        }
        markers.iter().map(|markers| (markers.producer, markers.outcome)).collect()
    }

    fn pass(&mut self, duration: Duration) {
        let end = self.now.monotonic + duration;
        loop {
            let next = self.shard.next_deadline().filter(|at| *at <= end);
            let step = next.unwrap_or(end) - self.now.monotonic;
            self.now = Now { wall: self.now.wall.plus(step), monotonic: self.now.monotonic + step };
            if next.is_none() {
                return;
            }
            let decision = self.shard.on_deadline(self.now);
            self.perform(decision);
        }
    }

    /// A coordinator failover.
    fn reload(&mut self) {
        (self.shard, self.markers) = (Self::new().shard, Vec::new());
        self.log.iter().for_each(|(key, value)| self.shard.replay(Record::decode(key, value.as_deref()).unwrap().unwrap()));
        let decision = self.shard.activate(self.now);
        self.perform(decision);
    }

    fn state(&self) -> State {
        self.shard.get(ID).unwrap().state
    }
}

#[test]
fn end_txn_v2_follows_the_table() {
    let (same, bumped) = (Ok(at(1, 5)), Ok(at(1, 6)));
    // Commit and abort with the current epoch, then with the one before.
    let table = [
        (Empty, [Err(InvalidState), bumped, Err(Fenced), Err(Fenced)]),
        (Ongoing, [bumped, bumped, Err(Fenced), Err(Fenced)]),
        (Prepare(Commit), [Err(Concurrent), Err(Concurrent), Err(Concurrent), Err(InvalidState)]),
        (Prepare(Abort), [Err(Concurrent), Err(Concurrent), Err(Aborted), Err(Concurrent)]),
        (Complete(Commit), [Err(InvalidState), bumped, same, Err(InvalidState)]),
        (Complete(Abort), [Err(InvalidState), bumped, Err(Aborted), same]),
    ];
    for (state, expected) in table {
        let end = |(epoch, outcome)| Harness::in_state(state, 5, V2).end(at(1, epoch), outcome, V2);
        assert_eq!([(5, Commit), (5, Abort), (4, Commit), (4, Abort)].map(end), expected, "{state:?}");
        assert_eq!([(3, Abort), (6, Abort)].map(end), [Err(Fenced); 2], "{state:?}");
    }
}

#[test]
fn end_txn_v1_follows_the_table() {
    let done = Ok(at(1, 5));
    let table = [
        (Empty, [Err(InvalidState); 2]),
        (Ongoing, [done; 2]),
        (Prepare(Commit), [Err(Concurrent), Err(InvalidState)]),
        (Prepare(Abort), [Err(InvalidState), Err(Concurrent)]),
        (Complete(Commit), [done, Err(InvalidState)]),
        (Complete(Abort), [Err(InvalidState), done]),
    ];
    for (state, expected) in table {
        let end = |(producer, outcome)| Harness::in_state(state, 5, V1).end(producer, outcome, V1);
        assert_eq!([(at(1, 5), Commit), (at(1, 5), Abort)].map(end), expected, "{state:?}");
        assert_eq!([(at(1, 4), Commit), (at(2, 5), Commit)].map(end), [Err(Fenced), Err(UnknownProducer)], "{state:?}");
    }
    assert_eq!(Harness::new().end(at(1, 0), Commit, V1), Err(UnknownProducer));
}

#[test]
fn a_v1_retry_succeeds_only_with_a_write() {
    let mut harness = Harness::in_state(Complete(Commit), 5, V1);
    let written = harness.log.len();
    assert_eq!((harness.end(at(1, 5), Commit, V1), harness.log.len(), harness.markers.len()), (Ok(at(1, 5)), written + 1, 0));
}

#[test]
fn a_second_producer_aborts_and_fences_the_first() {
    let mut harness = Harness::new();
    let first = harness.init(None).unwrap();
    harness.add(first, &[0, 1]).unwrap();
    assert_eq!([harness.init(None), harness.init(None)], [Err(Concurrent); 2]);
    assert_eq!(harness.deliver(), [(at(1, 1), Abort)]);
    let second = harness.init(None).unwrap();
    assert_eq!(second, at(1, 2));
    harness.add(second, &[0]).unwrap();
    assert_eq!([harness.add(first, &[0]), harness.end(first, Abort, V2), harness.init(Some(first))], [Err(Fenced); 3]);
    assert_eq!(harness.state(), Ongoing, "the zombie's InitProducerId aborts nothing");
}

#[test]
fn a_producer_may_bump_its_own_epoch_and_retry() {
    let mut harness = Harness::new();
    assert_eq!(harness.init(Some(at(9, 9))), Ok(at(1, 0)), "an expired ID starts again");
    assert_eq!([harness.init(Some(at(1, 0))), harness.init(Some(at(1, 0)))], [Ok(at(1, 1)); 2]);
    harness.add(at(1, 1), &[0]).unwrap();
    assert_eq!([harness.init(Some(at(1, 0))), harness.init(Some(at(1, 1)))], [Err(Fenced), Err(Concurrent)]);
    harness.deliver();
    assert_eq!([harness.init(Some(at(1, 1))), harness.init(Some(at(1, 1)))], [Ok(at(1, 3)); 2]);
    for timeout_ms in [-1, 0, 900_001] {
        let refused = harness.ask_as(ID, Operation::Init { timeout_ms, current: None });
        assert_eq!(refused, Err(TransactionError::InvalidTimeout { max: OPTIONS.max_timeout }));
    }
}

#[test]
fn exhausted_epochs_bring_a_new_producer_id() {
    let (last, fencing, next) = (at(1, i16::MAX - 1), at(1, i16::MAX), at(2, 0));
    let mut by_init = Harness::in_state(Empty, last.epoch.get(), V1);
    assert_eq!([by_init.init(Some(last)), by_init.init(Some(last)), by_init.add(last, &[0])], [Ok(next), Ok(next), Err(Fenced)]);

    let mut by_commit = Harness::in_state(Ongoing, last.epoch.get(), V2);
    assert_eq!([by_commit.end(last, Commit, V2), by_commit.add(next, &[0])], [Ok(next), Err(Concurrent)]);
    by_commit.reload();
    assert_eq!(by_commit.deliver(), [(fencing, Commit)]);
    assert_eq!(
        [by_commit.end(last, Commit, V2), by_commit.add(next, &[0]), by_commit.end(last, Commit, V2)],
        [Ok(next), Ok(next), Err(Fenced)]
    );

    let mut by_timeout = Harness::in_state(Ongoing, last.epoch.get(), V2);
    by_timeout.pass(Duration::from_secs(70));
    assert_eq!(by_timeout.deliver(), [(fencing, Abort)]);
    assert_eq!(by_timeout.add(fencing, &[0]), Err(Fenced));
    assert_eq!([by_timeout.clone().init(None), by_timeout.end(last, Abort, V2), by_timeout.end(last, Abort, V2)], [Ok(next); 3]);
}

#[test]
fn a_transaction_times_out_from_its_first_partition() {
    let mut harness = Harness::new();
    let producer = harness.init(None).unwrap();
    harness.pass(Duration::from_secs(600));
    harness.add(producer, &[0]).unwrap();
    harness.now.wall = harness.now.wall.plus(Duration::from_secs(5));
    harness.pass(Duration::from_secs(40));
    harness.add(producer, &[1]).unwrap();
    harness.reload();
    harness.pass(Duration::from_secs(14));
    assert_eq!(harness.state(), Ongoing);
    harness.pass(Duration::from_secs(7));
    assert_eq!(harness.markers[0].partitions, partitions(&[0, 1]));
    assert_eq!(harness.deliver(), [(at(1, 1), Abort)]);
    assert_eq!([harness.end(producer, Commit, V1), harness.end(producer, Commit, V2)], [Err(Fenced), Err(Aborted)]);
    assert_eq!([harness.end(producer, Abort, V2), harness.init(Some(producer))], [Ok(at(1, 1)), Ok(at(1, 2))]);
}

#[test]
fn idle_ids_expire_and_leave_no_timer() {
    let mut harness = Harness::in_state(Prepare(Commit), 0, V1);
    let idle = Harness::in_state(Empty, 0, V1).shard.get(ID).cloned();
    for number in 0..=2 * expiry::STEP_IDS {
        harness.shard.replay(Record { id: number.to_string().into(), value: idle.clone(), is_flexible: true });
    }
    harness.pass(Duration::from_secs(7199));
    assert_eq!(harness.shard.id_count(), 2 * expiry::STEP_IDS + 2);
    harness.pass(Duration::from_secs(1));
    assert_eq!(harness.shard.id_count(), 1, "a prepared transaction does not expire");
    harness.deliver();
    harness.pass(Duration::from_secs(4 * 3600));
    harness.reload();
    assert_eq!((harness.shard.id_count(), harness.shard.next_deadline()), (0, None));
}

#[test]
fn failed_writes_of_the_coordinator_are_repeated() {
    let mut harness = Harness::in_state(Ongoing, 0, V1);
    harness.pass(Duration::from_secs(59));
    harness.now.monotonic = harness.shard.next_deadline().unwrap();
    let abort = harness.shard.on_deadline(harness.now);
    assert_eq!(abort.timed_out.as_deref(), Some(ID));
    harness.shard.take_back(harness.now, abort);
    assert!(harness.shard.next_deadline() > Some(harness.now.monotonic));
    harness.pass(Duration::from_secs(11));
    assert_eq!(harness.state(), Prepare(Abort));
    let completion = harness.shard.decide(harness.now, Request::MarkersWritten { id: ID.into() });
    harness.shard.take_back(harness.now, completion);
    harness.pass(Duration::from_secs(1));
    assert_eq!((harness.state(), harness.markers.len()), (Complete(Abort), 1));
}

#[test]
fn an_abort_that_cannot_be_written_does_not_hold_up_the_others() {
    let mut harness = Harness::in_state(Ongoing, 0, V1);
    let producer = harness.ask_as("second", Operation::Init { timeout_ms: 60_000, current: None }).unwrap();
    harness.ask_as("second", Operation::Add { producer, partitions: partitions(&[0]) }).unwrap();
    harness.pass(Duration::from_secs(59));
    for expected in [ID, "second"] {
        harness.now.monotonic = harness.shard.next_deadline().unwrap();
        let abort = harness.shard.on_deadline(harness.now);
        assert_eq!(abort.timed_out.as_deref(), Some(expected));
        harness.shard.take_back(harness.now, abort);
    }
}

#[test]
fn partitions_are_verified_and_bounded() {
    let mut harness = Harness::in_state(Ongoing, 0, V1);
    let written = harness.log.len();
    assert_eq!((harness.add(at(1, 0), &[0]), harness.log.len()), (Ok(at(1, 0)), written));
    assert_eq!(harness.shard.verify(ID, at(1, 0), &partitions(&[0, 1])), Ok(partitions(&[1])));
    let limit = add::PARTITION_BYTES_MAX;
    let too_many: Vec<i32> = (0..i32::try_from(limit / 4).unwrap()).collect();
    assert_eq!(harness.add(at(1, 0), &too_many), Err(TransactionError::TooManyPartitions { limit }));
    harness.end(at(1, 0), Abort, V1).unwrap();
    assert_eq!(harness.shard.verify(ID, at(1, 0), &partitions(&[0])), Err(Concurrent));
    harness.deliver();
    assert_eq!(harness.shard.verify(ID, at(1, 0), &partitions(&[0])), Ok(partitions(&[0])));
}

#[test]
fn the_record_version_follows_the_feature_level() {
    for (level, protocol, version) in [(0, V1, 0), (0, V2, 1), (1, V1, 1), (2, V2, 1)] {
        let mut harness = Harness::in_state(Ongoing, 0, V1);
        harness.shard.set_feature_level(level);
        harness.end(at(1, 0), Commit, protocol).unwrap();
        let (key, value) = harness.log.last().unwrap();
        assert_eq!((&key[..], &value.as_ref().unwrap()[..2]), (&b"\0\0\0\x08payments"[..], &[0, version][..]), "{level} {protocol:?}");
    }
}

#[test]
fn list_filters_combine() {
    let harness = Harness::in_state(Ongoing, 0, V1);
    let is_listed = |states: &[&str], producers: &[i64], before: Option<i64>, pattern| {
        let states: Vec<String> = states.iter().map(|state| (*state).to_owned()).collect();
        let filter = ListFilter::new(&states, producers, before.map(Timestamp), pattern).unwrap();
        harness.shard.list(&filter).iter().any(|listed| filter.matches_id(&listed.id))
    };
    assert!(is_listed(&[], &[], None, "") && is_listed(&["Ongoing", "Nonsense"], &[1, 2], Some(1_000_001), "pay.*"));
    assert!(!is_listed(&["Nonsense"], &[], None, "") && !is_listed(&[], &[2], None, ""));
    assert!(!is_listed(&[], &[], Some(1_000_000), "") && !is_listed(&[], &[], None, "pay"));
    assert!(ListFilter::new(&[], &[], None, "(").is_err());
}

proptest! {
    /// Requests arrive with any identity that was ever handed out, between failovers and timeouts.
    #[test]
    fn any_history_ends_every_transaction_once(
        near_exhaustion in any::<bool>(),
        steps in prop::collection::vec((0..10_u8, 0..3_usize, any::<bool>()), 0..60),
    ) {
        let mut harness = Harness::in_state(Empty, if near_exhaustion { i16::MAX - 4 } else { 0 }, V1);
        let mut issued = vec![harness.shard.get(ID).unwrap().producer];
        for (kind, age, commit) in steps {
            let producer = issued[issued.len().saturating_sub(1 + age)];
            let (before, outcome) = (harness.shard.get(ID).unwrap().clone(), if commit { Commit } else { Abort });
            let reply = match kind {
                0 => Some(harness.init(commit.then_some(producer))),
                1..=3 => Some(harness.add(producer, &[i32::from(kind)])),
                4 => Some(harness.end(producer, outcome, V1)),
                5 => Some(harness.end(producer, outcome, V2)),
                6 => { harness.reload(); None }
                7 => { harness.pass(Duration::from_secs(40)); None }
                _ => { harness.deliver(); None }
            };
            let after = harness.shard.get(ID).unwrap();
            prop_assert!(after.producer >= before.producer, "T4");
            prop_assert_eq!(harness.markers.len(), usize::from(matches!(after.state, Prepare(_))), "T3");
            if (before.state, after.state) == (Ongoing, Prepare(Commit)) {
                prop_assert_eq!(producer, before.producer, "only the current producer commits");
            }
            if let Some(Ok(next)) = reply.filter(|reply| *reply != Ok(producer)) {
                prop_assert!(next.epoch.get() < i16::MAX, "T5");
                issued.push(next);
            }
        }
    }
}
