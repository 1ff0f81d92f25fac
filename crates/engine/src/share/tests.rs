//! A share partition and its coordinator, driven as the broker drives them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use milena_config::group_config::ShareConfig;
use milena_config::settings::Settings;
use milena_protocol::Encoder;
use milena_protocol::batch::{self, BatchBuilder, BatchOptions};

use super::*;
use crate::group::MemberId;
use crate::types::{LeaderEpoch, Now, Offset, PartitionIndex, Timestamp, TopicId, Waiter};

const DEAD_LETTERS: (&str, &str) = ("errors.deadletterqueue.topic.name", "dead");
const DELAYS: (&str, &str) = ("share.delay.enable", "true");
const KEY_ORDER: (&str, &str) = ("share.ordering", "key");
const WORK_QUEUE: (&str, &str) = ("share.work.queue.enable", "true");

/// A key, and the value of `milena.deliver.at`.
type Job = (Option<u64>, Option<String>);

struct World {
    config: Arc<ShareConfig>,
    now: Now,
    batches: Vec<Vec<u8>>,
    log_start: Offset,
    end: Offset,
    shard: StateShard,
    records: Vec<Record>,
    leader_epoch: LeaderEpoch,
    partition: SharePartition,
}

fn key() -> ShareKey {
    ShareKey { group: "g".into(), topic: TopicId([1; 16]), partition: PartitionIndex(0) }
}

impl World {
    fn new(options: &[(&str, &str)]) -> Self {
        let overrides = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let config = Arc::new(ShareConfig::effective(&overrides, &Settings::default()));
        let mut world = Self {
            partition: SharePartition::new(Arc::clone(&config), Offset::ZERO, &[]),
            config,
            now: Now { wall: Timestamp(1000), ..Now::default() },
            batches: Vec::new(),
            log_start: Offset::ZERO,
            end: Offset::ZERO,
            shard: StateShard::new(7),
            records: Vec::new(),
            leader_epoch: LeaderEpoch(0),
        };
        world.store(Operation::Initialize { state_epoch: 1, start: Offset::ZERO }).unwrap();
        world.fail_over();
        world
    }

    /// Replays each record as it is read back from its bytes.
    fn store(&mut self, operation: Operation) -> Reply {
        let mut decision = self.shard.decide(self.now.wall, Request { waiter: Waiter(0), key: key(), operation });
        for record in decision.records {
            let mut out = Encoder::new();
            let encoded = record.encode(&mut out).unwrap();
            let decoded = Record::decode(&out.buf[encoded.key], encoded.value.map(|value| &out.buf[value]));
            assert_eq!(decoded, Ok(Some(record.clone())));
            self.shard.replay(record.clone());
            self.records.push(record);
        }
        decision.replies.pop().unwrap().1
    }

    fn store_changes(&mut self, start: Offset, changes: Vec<Change>) -> Reply {
        self.store(Operation::Write { state_epoch: 1, leader_epoch: self.leader_epoch, start, changes })
    }

    fn fail_over(&mut self) {
        self.leader_epoch.0 += 1;
        let stored = self.store(Operation::Read { leader_epoch: self.leader_epoch }).unwrap();
        self.partition = SharePartition::new(Arc::clone(&self.config), stored.start, &stored.changes);
    }

    fn write(&mut self) {
        if let Some(Write { start, changes }) = self.partition.begin_write() {
            self.store_changes(start, changes).unwrap();
            self.partition.on_written(self.now.wall);
        }
    }

    fn produce(&mut self, jobs: impl IntoIterator<Item = Job>) {
        let mut builder = BatchBuilder::new(BatchOptions { base_offset: self.end.get(), ..BatchOptions::default() });
        for (key, at) in jobs {
            let headers: Vec<_> = at.iter().map(|at| (&b"milena.deliver.at"[..], Some(at.as_bytes()))).collect();
            builder.append(self.now.wall.get(), key.map(u64::to_be_bytes).as_ref().map(|key| &key[..]), None, &headers).unwrap();
        }
        self.end = self.end.plus(builder.count().into());
        self.batches.push(builder.build());
    }

    fn pass(&mut self, ms: u64) {
        let time = Duration::from_millis(ms);
        self.now = Now { wall: self.now.wall.plus(time), monotonic: self.now.monotonic + time };
        self.partition.on_time(self.now, self.log_start);
    }

    /// Returns offsets with their delivery counts.
    fn fetch(&mut self, member: &str, wanted: i64) -> Vec<(i64, i16)> {
        let limit = if self.config.is_work_queue { RecordLimit::WholeBatches } else { RecordLimit::Exact };
        let mut acquisition = Acquisition::new(member.into(), limit);
        acquisition.wanted = wanted;
        let fetched = self.fetch_with(acquisition);
        assert!(fetched.len() as i64 <= wanted);
        fetched
    }

    fn fetch_with(&mut self, mut acquisition: Acquisition) -> Vec<(i64, i16)> {
        self.pass(0);
        acquisition.end = self.end;
        for raw in self.batches.iter().flat_map(|bytes| batch::batches(bytes)).map(Result::unwrap) {
            let span = Span::checked(raw.first_field(), raw.last_offset()).unwrap();
            if let Some(first) = self.partition.scan_position().filter(|first| span.contains(*first)) {
                self.partition.on_records(self.now.wall, &inspect(self.now.wall, &self.config, raw, Span { first, ..span }));
            }
            self.partition.acquire(self.now.monotonic, &mut acquisition, span);
        }
        acquisition
            .acquired()
            .iter()
            .flat_map(|(span, count)| (span.first.get()..=span.last.get()).map(|offset| (offset, *count)))
            .collect()
    }

    fn acknowledge(&mut self, member: &str, (first, last): (i64, i64), verdict: Verdict) -> Result<(), AcknowledgeError> {
        let acknowledgement = Acknowledgement { span: Span::checked(first, last).unwrap(), verdict };
        self.partition.acknowledge(self.now, &MemberId::from(member), &[acknowledgement]).map(drop)
    }

    fn settle(&mut self, offset: i64, verdict: Verdict) {
        self.acknowledge("a", (offset, offset), verdict).unwrap();
        self.write();
    }

    fn lag(&self) -> i64 {
        self.shard.summary(&key()).unwrap().lag(self.end).unwrap()
    }
}

fn plain(count: usize) -> Vec<Job> {
    vec![(None, None); count]
}

#[test]
fn only_the_holder_of_every_lock_may_acknowledge_and_only_once() {
    let mut world = World::new(&[]);
    world.produce(plain(4));
    assert_eq!(world.fetch("a", 2), [(0, 1), (1, 1)]);
    assert_eq!(world.fetch("b", 9), [(2, 1), (3, 1)]);
    assert_eq!(world.acknowledge("a", (0, 2), Verdict::Accept), Err(AcknowledgeError::NotLocked { offset: Offset(2) }));
    assert_eq!(world.acknowledge("a", (0, 1), Verdict::Accept), Ok(()));
    assert_eq!(world.acknowledge("a", (0, 1), Verdict::Accept), Err(AcknowledgeError::NotLocked { offset: Offset(0) }));
    world.pass(29_999);
    assert_eq!(world.acknowledge("b", (3, 3), Verdict::Renew), Ok(()));
    world.pass(1);
    assert!(world.acknowledge("b", (2, 2), Verdict::Accept).is_err());
    world.write();
    assert_eq!(world.fetch("a", 9), [(2, 2)]);
    world.partition.on_session_closed(&"b".into());
    world.write();
    assert_eq!((world.fetch("a", 9), world.lag()), (vec![(3, 2)], 2));
}

#[test]
fn repeated_deliveries_are_halved_and_the_last_is_alone() {
    let mut world = World::new(&[]);
    world.produce(plain(100));
    let sizes = [(); 6].map(|()| {
        let fetched = world.fetch("a", 500);
        world.acknowledge("a", (fetched[0].0, fetched[fetched.len() - 1].0), Verdict::Release).unwrap();
        world.write();
        fetched.len()
    });
    assert_eq!((sizes, world.lag()), ([100, 100, 100, 50, 1, 1], 98));
}

#[test]
fn a_limit_of_two_returns_a_released_batch_whole_outside_a_work_queue() {
    let mut world = World::new(&[("share.delivery.count.limit", "2")]);
    world.produce(plain(2));
    assert_eq!(world.fetch("a", 9).len(), 2);
    world.acknowledge("a", (0, 1), Verdict::Release).unwrap();
    world.write();
    assert_eq!(world.fetch("a", 9), [(0, 2), (1, 2)]);
}

#[test]
fn a_last_attempt_is_alone_on_its_member_and_is_not_starved() {
    let mut world =
        World::new(&[("share.delivery.count.limit", "2"), WORK_QUEUE, ("share.delay.enable", "false"), ("share.retry.backoff.ms", "0")]);
    world.produce(plain(2));
    world.produce(plain(3));
    assert_eq!(world.fetch("a", 3).len(), 3);
    world.acknowledge("a", (0, 1), Verdict::Release).unwrap();
    world.write();
    assert_eq!(world.fetch("a", 9), [], "it holds a record, and a last attempt waits");
    let mut elsewhere = Acquisition::new("c".into(), RecordLimit::Exact);
    (elsewhere.wanted, elsewhere.is_busy_elsewhere) = (9, true);
    assert_eq!(world.fetch_with(elsewhere), []);
    assert_eq!(world.fetch("b", 9), [(0, 2)]);
    assert_eq!(world.fetch("c", 9), [(1, 2)]);
    assert_eq!(world.fetch("b", 9), [], "it holds a last attempt");
    assert_eq!(world.fetch("a", 1), [(3, 1)]);
    world.acknowledge("b", (0, 0), Verdict::Accept).unwrap();
    assert_eq!(world.fetch("b", 9), [(4, 1)]);
}

#[test]
fn only_a_work_queue_shares_out_a_batch() {
    for (options, expected) in [(&[][..], [100, 0, 0]), (&[WORK_QUEUE][..], [1, 25, 0])] {
        let mut world = World::new(options);
        world.produce(plain(100));
        let sizes = [("a", 1), ("b", 500), ("b", 500)].map(|(member, wanted)| {
            let mut acquisition = Acquisition::new(member.into(), RecordLimit::WholeBatches);
            (acquisition.wanted, acquisition.consumers) = (wanted, 4);
            world.fetch_with(acquisition).len()
        });
        assert_eq!(sizes, expected);
    }
}

#[test]
fn a_record_is_due_unless_it_is_known_to_wait() {
    let mut world = World::new(&[DELAYS, KEY_ORDER]);
    world.produce([(None, None), (None, Some("5000".to_owned())), (Some(1), None), (Some(1), None), (None, None)]);
    let due = |world: &World| (world.partition.due_count(world.now.wall, world.end), world.partition.first_due(world.end));
    assert_eq!(due(&world), (5, Some(Offset(0))));
    world.fetch("a", 1);
    assert_eq!(due(&world), (2, Some(Offset(2))));
    world.fetch("a", 9);
    assert_eq!(due(&world), (0, None));
    world.settle(4, Verdict::Accept);
    world.pass(4000);
    assert_eq!(due(&world), (1, Some(Offset(1))));
    world.fail_over();
    assert_eq!(due(&world), (4, Some(Offset(0))));
}

#[test]
fn the_back_off_doubles_up_to_its_limit_and_survives_failover() {
    let mut world = World::new(&[("share.retry.backoff.ms", "100"), ("share.retry.backoff.max.ms", "300")]);
    world.produce(plain(1));
    assert_eq!(world.fetch("a", 1), [(0, 1)]);
    for (count, backoff) in [(2, 100), (3, 200), (4, 300)] {
        world.settle(0, Verdict::Release);
        world.pass(backoff - 1);
        world.fail_over();
        assert_eq!(world.fetch("a", 1), []);
        world.pass(1);
        assert_eq!(world.fetch("a", 1), [(0, count)]);
    }
}

#[test]
fn invalid_delays_are_dead_lettered_or_else_delivered() {
    let jobs = || ["soon", "", "-5", "99999999999999999999999", "1050"].map(|at| (None, Some(at.to_owned())));
    let mut world = World::new(&[DELAYS, ("share.delay.max.ms", "100")]);
    world.produce(jobs());
    assert_eq!((world.fetch("a", 9).len(), world.partition.take_losses().invalid_delays), (3, 4));
    world.pass(99);
    assert_eq!(world.fetch("a", 9), [(4, 1)]);
    world.pass(1);
    assert_eq!(world.fetch("a", 9), [], "a delay above the maximum does not end early");

    let mut world = World::new(&[DELAYS, DEAD_LETTERS]);
    world.produce(jobs());
    assert_eq!(world.fetch("a", 9), []);
    world.write();
    let causes: Vec<_> = world.partition.take_dead_letters(9).iter().map(|letter| letter.cause).collect();
    assert_eq!(causes, [Cause::MalformedDelay, Cause::MalformedDelay, Cause::MalformedDelay, Cause::DistantDelay]);
}

#[test]
fn a_hot_key_stops_the_scan_at_the_waiting_limit() {
    let mut world = World::new(&[KEY_ORDER, ("share.partition.max.waiting.records", "10")]);
    world.produce(vec![(Some(1), None); 1000]);
    for offset in 0..50 {
        assert_eq!((world.fetch("a", 9), world.partition.waiting_count()), (vec![(offset, 1)], 10));
        world.acknowledge("a", (offset, offset), Verdict::Accept).unwrap();
        assert_eq!(world.fetch("b", 9), [], "Q2");
        world.write();
    }
}

#[test]
fn deleted_records_release_their_keys_and_are_counted() {
    let mut world = World::new(&[KEY_ORDER]);
    world.produce(vec![(Some(1), None); 4]);
    world.fetch("a", 1);
    world.settle(0, Verdict::Release);
    world.log_start = Offset(3);
    assert_eq!((world.fetch("a", 9), world.partition.take_losses().expired), (vec![(3, 1)], 3));
    world.write();
    assert_eq!(world.lag(), 1);
}

#[test]
fn a_purge_drops_delayed_records_but_not_dead_letters() {
    let mut world = World::new(&[DELAYS, DEAD_LETTERS]);
    world.produce([(None, None), (None, Some("5000".to_owned()))]);
    world.fetch("a", 9);
    world.settle(0, Verdict::Reject);
    world.log_start = Offset(2);
    world.pass(0);
    assert_eq!((world.partition.waiting_count(), world.partition.take_losses().expired), (1, 1));
    world.write();
    world.fail_over();
    world.pass(0);
    let letter = world.partition.take_dead_letters(9).remove(0);
    world.partition.on_dead_letter_committed(letter);
    world.write();
    assert_eq!((letter.offset, world.lag()), (Offset(0), 0));
}

#[test]
fn stale_writers_are_fenced_and_late_writes_undo_nothing() {
    let mut world = World::new(&[]);
    world.produce(plain(3));
    let change = |state| vec![Change { span: Span::one(Offset(1)), state }];
    world.store_changes(Offset::ZERO, change(DeliveryState::Finished)).unwrap();
    world.store_changes(Offset::ZERO, change(DeliveryState::Available { count: 4, not_before: Timestamp(0) })).unwrap();
    world.store(Operation::Initialize { state_epoch: 9, start: Offset::NONE }).unwrap();
    assert_eq!(world.lag(), 2);
    assert_eq!(
        world.store(Operation::Read { leader_epoch: LeaderEpoch(0) }),
        Err(StateError::FencedLeaderEpoch { current: LeaderEpoch(1) })
    );
    world.store(Operation::Delete).unwrap();
    assert_eq!(world.store_changes(Offset::ZERO, Vec::new()), Err(StateError::Uninitialized));
    world.store(Operation::Initialize { state_epoch: 1, start: Offset::NONE }).unwrap();
    assert_eq!(world.store_changes(Offset::ZERO, Vec::new()), Err(StateError::FencedStateEpoch { current: 1 }));
}

#[test]
fn a_large_state_is_restated_in_parts_that_replay_from_either_start() {
    let mut world = World::new(&[]);
    let finished = |offset| Change { span: Span::one(Offset(offset)), state: DeliveryState::Finished };
    world.store_changes(Offset::ZERO, (0..=state::SNAPSHOT_RUNS_MAX as i64).map(|run| finished(2 * run + 1)).collect()).unwrap();
    let pruned = world.records.len();
    world.store_changes(Offset::ZERO, vec![finished(20_002)]).unwrap();
    let before = world.shard.summary(&key());
    let rest = world.store(Operation::Restate { from: Offset::ZERO }).unwrap().rest.unwrap();
    assert_eq!(world.shard.summary(&key()), before, "a crash here loses nothing");
    world.store_changes(Offset::ZERO, vec![finished(0)]).unwrap();
    assert_eq!(world.store(Operation::Restate { from: rest }).unwrap().rest, None);
    let mut reloaded = StateShard::new(7);
    world.records.drain(pruned..).for_each(|record| reloaded.replay(record));
    assert_eq!(reloaded, world.shard);
}

/// What the members of a random history have seen.
#[derive(Default)]
struct Model {
    seed: u64,
    /// The key and due time of each offset.
    jobs: Vec<(Option<u64>, i64)>,
    /// With the member, and the time at which the lock expires.
    held: BTreeMap<i64, (&'static str, Timestamp)>,
    accepting: Vec<i64>,
    /// Durably accepted, or copied to the dead-letter topic.
    done: BTreeSet<i64>,
}

impl Model {
    fn below(&mut self, limit: u64) -> u64 {
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.seed >> 33) % limit
    }

    fn step(&mut self, world: &mut World, is_draining: bool) {
        let member = ["a", "b", "c"][self.below(3) as usize];
        match self.below(20) {
            0 if !is_draining => {
                let now = world.now.wall.get();
                let jobs = (0..=self.below(9)).map(|_| (Some(self.below(7)).filter(|key| *key > 0), now + self.below(6000) as i64 - 4000));
                let jobs: Vec<_> = jobs.map(|(key, due)| (key, due.max(0))).collect();
                world.produce(jobs.iter().map(|(key, due)| (*key, Some(due.to_string()))));
                self.jobs.extend(jobs);
            }
            1 if !is_draining => {
                // A write may be stored although its leader never hears of it.
                if let Some(write) = world.partition.begin_write().filter(|_| self.below(2) == 0) {
                    world.store_changes(write.start, write.changes).unwrap();
                    self.done.extend(&self.accepting);
                }
                world.fail_over();
                (self.held, self.accepting) = Default::default();
            }
            2 => {
                world.partition.on_session_closed(&member.into());
                self.held.retain(|_, (holder, _)| *holder != member);
            }
            3 => world.pass([1, 300, 31_000, 1_800_000][self.below(4) as usize]),
            4..7 => {
                world.write();
                self.done.extend(self.accepting.drain(..));
            }
            7 => {
                for letter in world.partition.take_dead_letters(3) {
                    if self.below(3) == 0 {
                        world.partition.on_dead_letter_failed(letter);
                    } else {
                        self.done.insert(letter.offset.get());
                        world.partition.on_dead_letter_committed(letter);
                    }
                }
            }
            8..12 => self.fetch(world, member),
            _ => self.acknowledge(world),
        }
        self.held.retain(|_, (_, expires)| *expires > world.now.wall);
        world.partition.check_invariants();
    }

    fn fetch(&mut self, world: &mut World, member: &'static str) {
        for (offset, count) in world.fetch(member, 1 + self.below(5) as i64) {
            let (key, due) = self.jobs[offset as usize];
            assert!(!self.done.contains(&offset), "{offset} returns");
            assert!((1..=world.config.delivery_limit).contains(&count));
            assert!(world.config.delay_max.is_none() || due <= world.now.wall.get(), "{offset} is early");
            let is_open = |earlier: &i64| key.is_some() && self.jobs[*earlier as usize].0 == key && !self.done.contains(earlier);
            assert!(!world.config.key_order || !(0..offset).any(|earlier| is_open(&earlier)), "{offset} overtakes its key");
            assert_eq!(
                self.held.insert(offset, (member, world.now.wall.plus(world.config.lock_duration))),
                None,
                "{offset} has two holders"
            );
        }
    }

    fn acknowledge(&mut self, world: &mut World) {
        let place = self.below(self.held.len().max(1) as u64) as usize;
        let Some((&offset, &(member, _))) = self.held.iter().nth(place) else { return };
        let verdict = [Verdict::Accept, Verdict::Accept, Verdict::Release, Verdict::Release, Verdict::Reject][self.below(5) as usize];
        world.acknowledge(member, (offset, offset), verdict).unwrap();
        self.held.remove(&offset);
        self.accepting.extend((verdict == Verdict::Accept).then_some(offset));
    }
}

#[test]
fn every_record_ends_accepted_or_dead_lettered_in_any_history() {
    let extras = [KEY_ORDER, DELAYS, ("share.retry.backoff.ms", "200"), ("share.partition.max.waiting.records", "10"), WORK_QUEUE];
    for seed in 0..64_u64 {
        let chosen = extras.iter().enumerate().filter(|(bit, _)| (seed >> bit) & 1 == 1).map(|(_, option)| *option);
        let mut world = World::new(&chosen.chain([DEAD_LETTERS, ("share.delivery.count.limit", "3")]).collect::<Vec<_>>());
        let mut model = Model { seed, ..Model::default() };
        (0..500).for_each(|_| model.step(&mut world, false));
        let is_drained = (0..50_000).any(|_| {
            model.step(&mut world, true);
            world.lag() == 0
        });
        assert!(is_drained, "seed {seed} is stuck");
        assert_eq!(model.done.len(), model.jobs.len(), "seed {seed}");
        assert_eq!(world.shard.summary(&key()).unwrap().start, world.end, "seed {seed}");
    }
}

#[test]
fn a_work_queue_gives_up_a_job_only_with_a_dead_letter_topic_or_a_stated_limit() {
    let limit = ("share.delivery.count.limit", "3");
    for (options, expected) in [(&[WORK_QUEUE][..], 50), (&[WORK_QUEUE, DEAD_LETTERS], 5), (&[WORK_QUEUE, limit], 3), (&[], 5)] {
        let mut world = World::new(options);
        world.produce(plain(1));
        let mut deliveries = 0;
        while deliveries < 50 && !world.fetch("a", 1).is_empty() {
            deliveries += 1;
            world.acknowledge("a", (0, 0), Verdict::Release).unwrap();
            world.write();
            assert!(options.is_empty() || world.fetch("a", 1).is_empty(), "it backs off");
            world.pass(300_000);
        }
        assert_eq!(deliveries, expected, "{options:?}");
    }
}
