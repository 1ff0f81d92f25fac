use milena_protocol::batch::header::{set_base_offset, set_leader_epoch};
use milena_protocol::batch::{BatchBuilder, BatchOptions, batches};

use super::*;
use crate::log::{Durability, LogOptions};
use crate::metadata::RecoveryState;
use crate::types::Now;

const MAX_LAG: Duration = Duration::from_secs(30);
const PRODUCER: Waiter = Waiter(1);

/// One record at `offset`, written in `epoch`.
pub(crate) fn batch(offset: i64, epoch: i32) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1, None, Some(b"value"), &[]).expect("fits");
    let mut bytes = builder.build();
    set_base_offset(&mut bytes, offset);
    set_leader_epoch(&mut bytes, epoch);
    bytes
}

fn extend(log: &mut Log, epoch: i32, records: i64) {
    for _ in 0..records {
        let bytes = batch(log.end().get(), epoch);
        let batch = batches(&bytes).next().expect("one").expect("whole");
        log.append_copy(Now::default(), batch, &mut log::Effects::default()).expect("next");
        log.on_written(log.reserved_end(), &mut log::Effects::default());
    }
}

/// A page-cache log with so many records in each epoch.
pub(crate) fn log_of(epochs: &[(i32, i64)]) -> Log {
    let mut log = Log::empty(LogOptions { durability: Durability::PageCache, ..LogOptions::DEFAULT }, Offset::ZERO, Now::default());
    epochs.iter().for_each(|(epoch, records)| extend(&mut log, *epoch, *records));
    log
}

/// Broker 1 of replicas 1, 2 and 3, with `min.insync.replicas=2`.
struct Node {
    replica: Replica,
    log: Log,
    effects: Effects,
    now: Monotonic,
    partition_epoch: i32,
    /// The replicas that an operator wants out of the ISR.
    marked: Vec<i32>,
    /// The replicas that a reassignment is adding.
    adding: Vec<BrokerId>,
    by_majority: bool,
    elr: Vec<BrokerId>,
}

impl Node {
    /// Ten records of epoch 0, of which it knows five to be committed. It leads epoch 1.
    fn leading(isr: &[i32]) -> Self {
        let log = log_of(&[(0, 10)]);
        let replica = Replica::new(&log, Offset(5));
        let mut node = Self {
            replica,
            log,
            effects: Effects::default(),
            now: Monotonic::default(),
            partition_epoch: 0,
            marked: vec![],
            adding: vec![],
            by_majority: false,
            elr: vec![],
        };
        node.publish(1, 1, isr);
        node
    }

    fn publish(&mut self, leader: i32, epoch: i32, isr: &[i32]) {
        self.partition_epoch += 1;
        let published = Partition {
            replicas: [1, 2, 3].map(BrokerId).into(),
            directories: vec![],
            isr: isr.iter().copied().map(BrokerId).collect(),
            removing: vec![],
            adding: self.adding.clone(),
            leader: Some(BrokerId(leader)),
            recovery: RecoveryState::Recovered,
            leader_epoch: LeaderEpoch(epoch),
            epoch: PartitionEpoch(self.partition_epoch),
            elr: self.elr.clone(),
            last_known_elr: vec![],
            added_at: None,
        };
        let assignment = Assignment { me: BrokerId(1), published: &published, min_isr: 2, by_majority: self.by_majority };
        self.replica.on_assignment(self.now, assignment, &mut self.log, &mut log::Effects::default(), &mut self.effects);
        self.replica.set_leaving(self.now, &published, |replica| self.marked.contains(&replica.get()), Duration::from_secs(2));
        self.settle();
    }

    /// Returns the high watermark.
    fn settle(&mut self) -> i64 {
        self.replica.on_log(&self.log, &mut self.effects);
        self.replica.high_watermark().get()
    }

    fn append(&mut self, records: i64) -> i64 {
        extend(&mut self.log, self.replica.epoch().get(), records);
        self.settle()
    }

    fn fetch(&mut self, replica: i32, offset: i64) -> i64 {
        let epoch = self.log.epochs().epoch_of(Offset(offset - 1)).unwrap_or(LeaderEpoch::NONE);
        self.fetch_with(FollowerFetch { replica: BrokerId(replica), broker_epoch: 7, offset: Offset(offset), eligible: true }, epoch)
    }

    fn fetch_with(&mut self, fetch: FollowerFetch, last_epoch: LeaderEpoch) -> i64 {
        self.replica.on_follower_fetch(self.now, &self.log, fetch, last_epoch);
        self.settle()
    }

    fn wait(&mut self, seconds: u64) -> i64 {
        self.now = self.now + Duration::from_secs(seconds);
        self.replica.on_tick(self.now, MAX_LAG);
        self.settle()
    }

    fn proposed(&self) -> Option<Vec<(i32, i64)>> {
        Some(self.replica.proposal()?.isr.iter().map(|(replica, epoch)| (replica.get(), *epoch)).collect())
    }
}

#[test]
fn the_slowest_in_sync_replica_sets_the_high_watermark() {
    let mut node = Node::leading(&[1, 2, 3]);
    assert!(node.replica.is_high_watermark_stale());
    assert_eq!([node.fetch(2, 10), node.fetch(3, 8), node.fetch(3, 10)], [5, 8, 10]);
    assert!(!node.replica.is_high_watermark_stale());
}

#[test]
fn impossible_positions_are_not_progress() {
    let mut node = Node::leading(&[1, 2]);
    node.append(5);
    let at = |offset| FollowerFetch { replica: BrokerId(2), broker_epoch: 7, offset: Offset(offset), eligible: true };
    assert_eq!(node.fetch_with(at(12), LeaderEpoch(0)), 5, "epoch 0 ended at 10");
    assert_eq!(node.fetch_with(at(16), LeaderEpoch(1)), 5, "beyond the log end");
    assert_eq!(node.fetch_with(at(12), LeaderEpoch(2)), 5, "an epoch from the future");
    assert_eq!(node.fetch_with(FollowerFetch { replica: BrokerId(9), ..at(12) }, LeaderEpoch(1)), 5, "not a replica");
    assert_eq!(node.fetch(2, 6), 6);
    assert_eq!(node.fetch_with(FollowerFetch { broker_epoch: 6, ..at(12) }, LeaderEpoch(1)), 6, "from before its restart");
}

#[test]
fn a_new_epoch_forgets_follower_progress() {
    let mut node = Node::leading(&[1, 2, 3]);
    node.fetch(2, 10);
    node.publish(1, 3, &[1, 2, 3]);
    assert_eq!([node.fetch(3, 10), node.fetch(2, 10)], [5, 10]);
}

#[test]
fn a_lagging_follower_counts_until_its_removal_is_published() {
    let mut node = Node::leading(&[1, 2, 3]);
    node.fetch(2, 10);
    node.fetch(3, 10);
    node.wait(100);
    assert_eq!(node.proposed(), None, "idle followers have everything");
    node.append(1);
    node.fetch(2, 11);
    assert_eq!((node.wait(30), node.proposed()), (10, None));
    assert_eq!((node.wait(1), node.proposed()), (10, Some(vec![(1, -1), (2, -1)])));
    let sent = node.replica.proposal().expect("pending");
    node.replica.on_verdict(&sent, Verdict::Accepted);
    assert_eq!((node.wait(1), node.proposed()), (10, None));
    node.publish(1, 1, &[1, 2]);
    assert_eq!(node.settle(), 11);
}

#[test]
fn nothing_is_committed_below_the_minimum_isr() {
    let mut node = Node::leading(&[1, 2]);
    node.replica.commits().park_ack(Offset(10), PRODUCER);
    node.publish(1, 1, &[1]);
    assert_eq!((node.append(1), node.effects.wake.as_slice()), (5, &[PRODUCER][..]));
    assert_eq!((node.fetch(2, 9), node.proposed()), (5, None), "the previous leader may have committed offset 9");
    assert_eq!((node.fetch(2, 11), node.proposed()), (5, Some(vec![(1, -1), (2, 7)])));
    node.publish(1, 1, &[1, 2]);
    assert_eq!(node.settle(), 11);
}

#[test]
fn a_refused_replica_counts_until_the_partition_epoch_moves() {
    let mut node = Node::leading(&[1, 2]);
    node.fetch(3, 10);
    let sent = node.replica.proposal().expect("an expansion");
    node.replica.on_verdict(&sent, Verdict::Ineligible);
    node.append(2);
    node.wait(5);
    assert_eq!((node.fetch(2, 12), node.proposed()), (10, Some(vec![(1, -1), (2, -1)])));
    node.publish(1, 1, &[1, 2]);
    assert_eq!((node.settle(), node.proposed()), (12, None));
}

#[test]
fn a_follower_can_join_under_load_but_not_stall_the_partition() {
    let mut node = Node::leading(&[1, 2]);
    node.fetch(3, 0);
    node.append(2);
    node.fetch(2, 12);
    node.fetch(3, 10);
    node.append(2);
    assert_eq!((node.fetch(2, 14), node.proposed()), (12, None), "it reached the previous log end, so the high watermark waits");
    assert_eq!(node.wait(2), 14, "but not for long");
    node.fetch(3, 14);
    assert_eq!(node.proposed(), Some(vec![(1, -1), (2, -1), (3, 7)]));
}

#[test]
fn a_follower_that_acknowledges_several_fetches_late_joins_and_stays() {
    for behind in 1..=20 {
        let mut node = Node::leading(&[1, 2]);
        node.append(behind);
        let step = |node: &mut Node| {
            node.now = node.now + Duration::from_millis(25);
            node.append(1);
            let end = node.log.end().get();
            node.fetch(2, end);
            node.fetch(3, end - behind);
            node.wait(0);
            node.proposed()
        };
        assert_eq!((0..50).find_map(|_| step(&mut node)), Some(vec![(1, -1), (2, -1), (3, 7)]), "{behind} behind");
        node.publish(1, 1, &[1, 2, 3]);
        assert_eq!((0..1400).find_map(|_| step(&mut node)), None, "{behind} behind");
    }
}

#[test]
fn a_follower_that_falls_ever_further_behind_is_removed() {
    let mut node = Node::leading(&[1, 2, 3]);
    let removed_after = (1..100).find(|seconds| {
        node.append(10);
        node.fetch(2, node.log.end().get());
        node.fetch(3, 10 + seconds);
        node.wait(1);
        node.proposed().is_some()
    });
    assert!(removed_after.is_some_and(|seconds| (30..35).contains(&seconds)), "{removed_after:?}");
}

#[test]
fn a_fenced_follower_neither_joins_nor_holds_the_high_watermark() {
    let mut node = Node::leading(&[1, 2]);
    node.fetch_with(FollowerFetch { replica: BrokerId(3), broker_epoch: 7, offset: Offset(10), eligible: false }, LeaderEpoch(0));
    node.append(2);
    assert_eq!((node.fetch(2, 12), node.proposed()), (12, None));
}

#[test]
fn a_deposed_leader_wakes_its_waiters_and_follows() {
    let mut node = Node::leading(&[1, 2, 3]);
    node.replica.commits().park_ack(Offset(10), PRODUCER);
    assert!(node.replica.park_fetcher(Offset(10), Waiter(2)));
    node.publish(2, 2, &[1, 2, 3]);
    assert_eq!((node.effects.wake.as_slice(), node.replica.following()), (&[PRODUCER, Waiter(2)][..], Some(BrokerId(2))));
    node.replica.on_leader_high_watermark(Offset(20));
    assert_eq!(node.settle(), 10, "capped by its own log");
}

#[test]
fn an_append_wakes_fetchers_before_it_is_committed() {
    let mut node = Node::leading(&[1, 2]);
    assert!(!node.replica.park_fetcher(Offset(9), Waiter(2)));
    assert!(node.replica.park_fetcher(Offset(10), Waiter(2)));
    assert_eq!((node.append(1), node.effects.wake.as_slice()), (5, &[Waiter(2)][..]));
}

/// Runs the same seeded events on two leaders, of which one skips its checks while it is quiet.
#[test]
fn skipping_the_checks_of_a_quiet_leader_changes_no_decision() {
    const STALL: Duration = Duration::from_secs(2);
    let (mut skipped, mut removed) = (0, 0);
    for seed in 1..=200_u64 {
        let mut state = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let mut below = |limit: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % limit
        };
        let (mut nodes, mut is_quiet) = ([Node::leading(&[1, 2, 3]), Node::leading(&[1, 2, 3])], false);
        for _ in 0..300 {
            let (event, end, ticks) = (below(8), nodes[0].log.end().get(), 1 + below(2) * below(80));
            match (event, nodes[0].proposed()) {
                (0, _) => nodes.iter_mut().for_each(|node| _ = node.append(1)),
                (1..=4, _) => nodes.iter_mut().for_each(|node| _ = node.fetch(2 + i32::from(event > 2), end)),
                (5, Some(isr)) => {
                    removed += usize::from(isr.len() < 3);
                    nodes.iter_mut().for_each(|node| node.publish(1, 1, &isr.iter().map(|(id, _)| *id).collect::<Vec<_>>()));
                }
                _ => {}
            }
            is_quiet &= event > 5;
            for _ in 0..if event > 5 { ticks } else { 0 } {
                let last_tick = nodes[0].now;
                nodes.iter_mut().for_each(|node| node.now = last_tick + STALL / 4);
                let [plain, skipping] = &mut nodes;
                let tick = |node: &mut Node| {
                    _ = node.replica.on_tick(node.now, MAX_LAG) || node.replica.on_stall_check(node.now, STALL);
                    node.settle();
                };
                tick(plain);
                skipped += usize::from(is_quiet);
                if !is_quiet {
                    skipping.replica.on_skipped_ticks(last_tick);
                    tick(skipping);
                    is_quiet = skipping.replica.check_quiet(&skipping.log);
                }
                assert_eq!((plain.proposed(), plain.settle()), (skipping.proposed(), skipping.settle()), "seed {seed}");
            }
        }
    }
    assert!(skipped > 10_000 && removed > 200, "{skipped} ticks were skipped, and {removed} followers removed");
}

/// All three replicas are in sync and have the whole log.
fn with_marked(marked: &[i32]) -> Node {
    let mut node = Node::leading(&[1, 2, 3]);
    node.fetch(2, 10);
    node.fetch(3, 10);
    node.marked = marked.to_vec();
    node.publish(1, 1, &[1, 2, 3]);
    node
}

#[test]
fn a_marked_follower_leaves_and_is_awaited_until_that_is_published() {
    let mut node = with_marked(&[3]);
    assert!(!node.replica.check_quiet(&node.log));
    node.wait(5);
    assert_eq!(node.proposed(), None);
    node.wait(1);
    assert_eq!(node.proposed(), Some(vec![(1, -1), (2, -1)]));
    node.append(1);
    assert_eq!(node.fetch(2, 11), 10, "R10");
    node.publish(1, 1, &[1, 2]);
    assert_eq!(node.settle(), 11);
    node.fetch(3, 11);
    node.append(1);
    assert_eq!((node.fetch(2, 12), node.proposed()), (12, None), "it neither rejoins nor holds back commits");
}

#[test]
fn a_marked_follower_stays_if_the_isr_cannot_spare_it() {
    for (marked, adding) in [(&[2, 3][..], vec![]), (&[1, 3], vec![]), (&[3], vec![BrokerId(2)])] {
        let mut node = with_marked(marked);
        node.adding = adding;
        node.publish(1, 1, &[1, 2, 3]);
        node.wait(20);
        assert_eq!(node.proposed(), None, "{marked:?}");
    }
}

#[test]
fn a_marked_follower_rejoins_once_it_is_needed_or_unmarked() {
    let hang: fn(&mut Node) = |node| {
        node.append(1);
        node.wait(2);
    };
    let die: fn(&mut Node) = |node| node.publish(1, 1, &[1]);
    let unmark: fn(&mut Node) = |node| {
        node.marked.clear();
        node.publish(1, 1, &[1, 2]);
    };
    for (name, event) in [("the other hangs", hang), ("the other dies", die), ("the mark is removed", unmark)] {
        let mut node = with_marked(&[3]);
        node.publish(1, 1, &[1, 2]);
        node.fetch(3, 10);
        assert_eq!(node.proposed(), None, "{name}");
        event(&mut node);
        node.fetch(3, 10);
        assert_eq!(node.proposed().and_then(|isr| isr.last().copied()), Some((3, 7)), "{name}");
    }
}

impl Node {
    /// A leader of a topic with `durability=majority`, which has written ten records and made `durable` of them durable.
    fn by_majority(isr: &[i32], durable: i64) -> Self {
        let mut log = Log::empty(LogOptions { durability: Durability::PowerSafe, ..LogOptions::DEFAULT }, Offset::ZERO, Now::default());
        extend(&mut log, 0, 10);
        log.on_durable(Offset(durable));
        let mut node = Self { replica: Replica::new(&log, Offset::ZERO), log, by_majority: true, ..Self::leading(isr) };
        node.publish(1, 1, isr);
        node
    }

    fn report(&mut self, replica: i32, durable: i64, written: i64) -> i64 {
        self.fetch(replica, durable);
        let written = Written { end: Offset(written), last_epoch: LeaderEpoch(0) };
        self.replica.on_follower_written(&self.log, (BrokerId(replica), 7), written);
        self.fetch(replica, durable)
    }
}

#[test]
fn a_majority_commits_what_all_have_written_and_all_but_one_have_made_durable() {
    let ends = [(2, 2), (2, 5), (2, 10), (4, 4), (4, 8), (7, 10), (10, 10)];
    for own in [1, 4, 6, 10] {
        for (second, third) in ends.into_iter().flat_map(|second| ends.map(|third| (second, third))) {
            let mut node = Node::by_majority(&[1, 2, 3], own);
            node.report(2, second.0, second.1);
            let mut durable = [own, second.0, third.0];
            durable.sort_unstable();
            assert_eq!(node.report(3, third.0, third.1), durable[1].min(second.1).min(third.1), "{own} {second:?} {third:?}");
            assert_eq!(node.replica.stored_high_watermark(&node.log), node.replica.high_watermark().min(Offset(own)));
        }
    }
}

#[test]
fn nobody_is_exempt_without_a_lasting_spare_member() {
    assert_eq!(Node::by_majority(&[1, 2], 10).report(2, 4, 10), 4);
    let mut node = Node::by_majority(&[1, 2, 3], 10);
    node.adding = vec![BrokerId(3)];
    node.publish(1, 1, &[1, 2, 3]);
    assert_eq!([node.report(3, 10, 10), node.report(2, 4, 10)], [0, 4]);
}

#[test]
fn a_replica_joins_with_durable_records_only() {
    let mut node = Node::by_majority(&[1, 2], 10);
    node.report(2, 10, 10);
    node.report(3, 6, 10);
    assert_eq!(node.proposed(), None);
    node.report(3, 10, 10);
    assert_eq!(node.proposed(), Some(vec![(1, -1), (2, -1), (3, 7)]));
}

#[test]
fn a_written_end_counts_only_in_the_leader_s_history_and_until_the_follower_restarts() {
    let mut node = Node::by_majority(&[1, 2, 3], 10);
    node.report(3, 2, 9);
    node.replica.on_follower_written(&node.log, (BrokerId(3), 7), Written { end: Offset(10), last_epoch: LeaderEpoch(5) });
    node.fetch_with(FollowerFetch { replica: BrokerId(3), broker_epoch: 8, offset: Offset(2), eligible: false }, LeaderEpoch(0));
    assert_eq!(node.report(2, 10, 10), 2);
}

#[test]
fn a_leader_commits_nothing_until_the_controller_has_dropped_a_removed_holder() {
    let mut node = Node::by_majority(&[1, 2, 3], 10);
    node.elr = vec![BrokerId(3)];
    node.publish(1, 1, &[1, 2]);
    assert_eq!((node.report(2, 10, 10), node.proposed()), (0, Some(vec![(1, -1), (2, -1)])));
    node.elr.clear();
    node.publish(1, 1, &[1, 2]);
    assert_eq!((node.settle(), node.proposed()), (10, None));
}

#[test]
fn a_new_leader_removes_a_silent_follower_only_if_that_holds_back_inherited_records() {
    for (is_committed, expected) in [(false, Some(vec![(1, -1), (2, -1)])), (true, None)] {
        let mut node = Node::leading(&[1, 2, 3]);
        if is_committed {
            assert_eq!([node.fetch(2, 10), node.fetch(3, 10)], [5, 10]);
            node.publish(1, 2, &[1, 2, 3]);
        }
        node.wait(3);
        node.fetch(2, 10);
        node.replica.on_stall_check(node.now, Duration::from_secs(2));
        assert_eq!(node.proposed(), expected);
    }
}
