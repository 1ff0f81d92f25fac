//! Random schedules of clients, seeks and new coordinators. No partition has two owners or stays without one, and none is owned when its
//! offset is stored.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use milena_protocol::records::consumer_protocol::consumer_protocol_assignment::{self as assignment, ConsumerProtocolAssignment};
use milena_protocol::records::consumer_protocol::consumer_protocol_subscription::{self as owned, ConsumerProtocolSubscription};
use milena_protocol::{Cursor, Encoder};
use proptest::prelude::*;

use super::{ORDERS, begin, committed, store, try_seek};
use crate::group::consumer::tests::joining;
use crate::group::subscription;
use crate::group::testing::{Shell, first_join, group_id, leaver};
use crate::group::*;
use crate::types::{Offset, PartitionIndex, Waiter};

const PARTITIONS: i32 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Eager,
    Cooperative,
    /// KIP-848.
    Modern,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    /// The client sends its next request.
    Act(usize),
    /// Likewise, and the response is lost if it comes at once.
    Lose(usize),
    Leave(usize),
    /// The client restarts without leaving.
    Crash(usize),
    /// The tool sends its next request.
    Drive,
    Cancel,
    /// The tool is killed.
    Abandon,
    Pass(u16),
    Reload,
    /// The next decision with records cannot be recorded.
    Refuse,
}

#[derive(Debug, Clone, Default)]
enum Next {
    #[default]
    Join,
    Sync(Vec<(MemberId, Bytes)>),
    Heartbeat,
    Wait(Waiter),
}

#[derive(Debug, Clone, Default)]
struct Client {
    member: Option<MemberId>,
    generation: i32,
    /// The generation of its last assignment.
    assigned_in: i32,
    next: Next,
    owned: BTreeSet<i32>,
    /// Its last assignment. An eager client may keep its positions in these partitions after it has revoked them.
    positions: BTreeSet<i32>,
}

/// The last client is a static member.
pub(super) struct Schedule {
    pub(super) shell: Shell,
    kinds: [Kind; 3],
    clients: [Client; 3],
    seek: u64,
    action: SeekAction,
    stored: Option<Offset>,
}

impl Schedule {
    pub(super) fn new(kinds: [Kind; 3]) -> Self {
        Self { shell: Shell::new(), kinds, clients: Default::default(), seek: 1, action: begin(), stored: None }
    }

    pub(super) fn step(&mut self, step: Step) {
        match step {
            Step::Act(who) => self.act(who),
            Step::Lose(who) => {
                self.act(who);
                if let Next::Wait(waiter) = self.clients[who].next
                    && self.shell.answer(waiter).is_some()
                {
                    // The coordinator cannot tell that an eager client has missed an assignment, so only `owned` counts here.
                    let client = &mut self.clients[who];
                    client.positions = client.owned.clone();
                    client.next = Next::Join;
                }
            }
            Step::Leave(who) => {
                if let Some(member) = std::mem::take(&mut self.clients[who]).member {
                    let waiter = self.shell.waiter();
                    self.shell.ask(Request::Leave(Leave { waiter, group: group_id(), members: vec![leaver(&member)] }));
                }
            }
            Step::Crash(who) => self.clients[who] = Client::default(),
            Step::Drive => self.drive(),
            Step::Cancel => {
                try_seek(&mut self.shell, self.seek, SeekAction::End);
                self.next_seek();
            }
            Step::Abandon => self.next_seek(),
            Step::Pass(ms) => self.shell.pass_ms(i32::from(ms)),
            Step::Reload => {
                self.shell.shard = self.shell.reloaded();
                self.clients.iter_mut().filter(|client| matches!(client.next, Next::Wait(_))).for_each(|client| client.next = Next::Join);
            }
            Step::Refuse => self.shell.refuses = true,
        }
        self.deliver();
        self.disown_removed();
        self.check();
    }

    fn next_seek(&mut self) {
        self.seek += 1;
        self.action = begin();
    }

    fn drive(&mut self) {
        let target = self.stored.map_or(100, |offset| offset.get() + 1);
        match try_seek(&mut self.shell, self.seek, self.action.clone()) {
            Some(Ok(SeekStatus::Waiting { .. })) => self.action = SeekAction::Poll,
            Some(Ok(SeekStatus::Released(offsets))) => self.action = store(target, offsets[0].1),
            Some(Ok(SeekStatus::Stored { .. })) => {
                let is_classic = self.shell.shard.describe(&group_id()).is_some();
                for client in self.members() {
                    assert!(!(if is_classic { &client.positions } else { &client.owned }).contains(&0), "L1: {client:?}");
                }
                self.stored = Some(Offset(target));
                self.next_seek();
            }
            _ => self.next_seek(),
        }
    }

    fn act(&mut self, who: usize) {
        let waiter = self.shell.waiter();
        let instance = (who == 2).then(|| InstanceId::from("static"));
        let kind = self.kinds[who];
        let client = &mut self.clients[who];
        let (group, generation) = (group_id(), client.generation);
        let request = match (client.next.clone(), client.member.clone()) {
            (Next::Wait(_), _) => return,
            (_, member) if kind == Kind::Modern => {
                let member = client.member.insert(member.unwrap_or_else(|| format!("m{}", waiter.0).into()));
                let partitions = BTreeSet::from_iter(client.owned.iter().map(|index| PartitionIndex(*index)));
                let owned = Some(Assignment::from_iter((!partitions.is_empty()).then_some((ORDERS, partitions))));
                Request::ConsumerHeartbeat(ConsumerHeartbeat { waiter, epoch: generation, instance, owned, ..joining(member.as_str()) })
            }
            (Next::Sync(assignments), Some(member)) => {
                Request::Sync(Sync { waiter, group, generation, member, instance, protocol_type: None, protocol: None, assignments })
            }
            (Next::Heartbeat, Some(member)) => Request::Heartbeat(Heartbeat { waiter, group, generation, member, instance }),
            (_, member) => {
                if kind == Kind::Eager {
                    client.owned.clear();
                }
                let protocols = vec![Protocol::new("range", subscription_of(&client.owned))];
                let fresh = format!("uuid{}", waiter.0);
                Request::Join(Join { waiter, member, instance, protocols, fresh, rebalance_timeout_ms: 15_000, ..first_join("app") })
            }
        };
        client.next = Next::Wait(waiter);
        self.shell.ask(request);
    }

    fn deliver(&mut self) {
        let told = std::mem::take(&mut self.shell.told);
        for client in &mut self.clients {
            let Next::Wait(waiter) = client.next else { continue };
            if let Some(reply) = self.shell.answer(waiter) {
                client.on_reply(reply);
            } else if told.contains(&waiter) {
                client.next = Next::Join;
            }
        }
    }

    /// The clients that the coordinator counts as members.
    fn members(&self) -> Vec<&Client> {
        let Some(group) = self.shell.shard.groups.get(&group_id()) else { return vec![] };
        let is_member = |id: &MemberId| match &group.consumer {
            Some(consumer) => consumer.member(id).is_some(),
            None => group.seen(|classic| classic.members.contains_key(id)),
        };
        self.clients.iter().filter(|client| client.member.as_ref().is_some_and(is_member)).collect()
    }

    /// No coordinator can stop a member that it has removed. A consumer group accepts a later join under its old ID.
    fn disown_removed(&mut self) {
        let members = Vec::from_iter(self.members().into_iter().map(|client| client.member.clone()));
        for client in self.clients.iter_mut().filter(|client| !members.contains(&client.member)) {
            client.owned.clear();
            client.positions.clear();
        }
    }

    fn check(&self) {
        assert_eq!(committed(&self.shell), self.stored, "only a confirmed store moves the offset");
        let is_modern = self.kinds.iter().all(|kind| *kind == Kind::Modern);
        let mut owned = BTreeSet::new();
        for client in self.members() {
            // A classic member that misses a generation keeps its partitions until it is told.
            let generation = (!is_modern).then_some(client.assigned_in);
            assert!(client.owned.iter().all(|index| owned.insert((generation, *index))), "two owners: {:?}", self.clients);
        }
    }

    /// With clients that behave and without a tool, every partition gets exactly one owner.
    pub(super) fn settle(&mut self) {
        self.shell.refuses = false;
        for _ in 0..90 {
            (0..3).for_each(|who| self.step(Step::Act(who)));
            self.step(Step::Pass(1000));
        }
        let mut owned = Vec::from_iter(self.members().into_iter().flat_map(|client| client.owned.iter().copied()));
        owned.sort_unstable();
        assert_eq!(owned, Vec::from_iter(0..PARTITIONS), "L2: {:?}", self.clients);
    }

    /// With clients that behave, a seek succeeds.
    pub(super) fn seek_to_the_end(&mut self) {
        let before = self.stored;
        self.next_seek();
        for _ in 0..30 {
            self.step(Step::Drive);
            if self.stored != before {
                return;
            }
            (0..3).for_each(|who| self.step(Step::Act(who)));
        }
        panic!("the seek did not end: {:?}", self.clients);
    }
}

impl Client {
    fn on_reply(&mut self, reply: Reply) {
        self.next = Next::Join;
        match reply {
            Reply::Join(Ok(joined)) => {
                self.member = Some(joined.member);
                self.generation = joined.generation;
                self.next = Next::Sync(if joined.skip_assignment { vec![] } else { assign(&joined.members) });
            }
            Reply::Join(Err(JoinError::MemberIdRequired { member })) => self.member = Some(member),
            Reply::Sync(Ok(synced)) => {
                self.assigned_in = self.generation;
                self.positions = partitions_of(&synced.assignment);
                // A cooperative client that has revoked a partition joins again at once.
                if self.owned.is_subset(&self.positions) {
                    self.next = Next::Heartbeat;
                }
                self.owned = self.positions.clone();
            }
            Reply::Heartbeat(Ok(())) => self.next = Next::Heartbeat,
            Reply::ConsumerHeartbeat(Ok(beat)) => {
                self.generation = beat.epoch;
                self.assigned_in = beat.epoch;
                self.owned = beat.assignment.expect("a full heartbeat").into_values().flatten().map(PartitionIndex::get).collect();
                self.positions = self.owned.clone();
            }
            Reply::Join(Err(JoinError::Membership(_)))
            | Reply::Sync(Err(SyncError::Membership(_)))
            | Reply::Heartbeat(Err(HeartbeatError::Membership(_)))
            | Reply::ConsumerHeartbeat(Err(_)) => *self = Self::default(),
            _ => {}
        }
    }
}

fn subscription_of(partitions: &BTreeSet<i32>) -> Bytes {
    let owned_partitions = vec![owned::TopicPartition { topic: "orders".into(), partitions: partitions.iter().copied().collect() }];
    let mut out = Encoder::new();
    out.i16(1);
    ConsumerProtocolSubscription { topics: vec!["orders".into()], owned_partitions, ..Default::default() }
        .encode(&mut out, 1)
        .expect("fits");
    out.buf.into()
}

fn partitions_of(share: &[u8]) -> BTreeSet<i32> {
    let decoded = ConsumerProtocolAssignment::decode_framed(&mut Cursor::new(share)).unwrap_or_default();
    decoded.assigned_partitions.into_iter().flat_map(|topic| topic.partitions).collect()
}

/// Round robin. A partition that another member still owns is left out until that member has revoked it.
fn assign(members: &[JoinedMember]) -> Vec<(MemberId, Bytes)> {
    let mut owners: BTreeMap<i32, Vec<&MemberId>> = BTreeMap::new();
    for member in members {
        let owned = subscription::decode(&member.metadata).expect("readable").owned_partitions;
        owned.into_iter().flat_map(|topic| topic.partitions).for_each(|index| owners.entry(index).or_default().push(&member.id));
    }
    let share = |(place, member): (usize, &JoinedMember)| {
        let is_free = |index: &i32| owners.get(index).is_none_or(|owners| *owners == [&member.id]);
        let partitions = (0..PARTITIONS).skip(place).step_by(members.len()).filter(is_free).collect();
        let assigned_partitions = vec![assignment::TopicPartition { topic: "orders".into(), partitions }];
        let mut out = Encoder::new();
        out.i16(0);
        ConsumerProtocolAssignment { assigned_partitions, user_data: None }.encode(&mut out, 0).expect("fits");
        (member.id.clone(), Bytes::from(out.buf))
    };
    members.iter().enumerate().map(share).collect()
}

fn kinds() -> impl Strategy<Value = [Kind; 3]> {
    let kind = || prop_oneof![Just(Kind::Eager), Just(Kind::Cooperative), Just(Kind::Modern)];
    prop_oneof![3 => kind().prop_map(|kind| [kind; 3]), 2 => [kind(), kind(), kind()]]
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let who = 0..3_usize;
    let step = prop_oneof![
        60 => who.clone().prop_map(Step::Act),
        2 => who.clone().prop_map(Step::Lose),
        1 => who.clone().prop_map(Step::Leave),
        1 => who.prop_map(Step::Crash),
        16 => Just(Step::Drive),
        1 => Just(Step::Cancel),
        1 => Just(Step::Abandon),
        3 => (1..12_000_u16).prop_map(Step::Pass),
        2 => Just(Step::Reload),
        1 => Just(Step::Refuse),
    ];
    proptest::collection::vec(step, 1..200)
}

proptest! {
    #[test]
    fn any_schedule_with_seeks_leaves_each_partition_one_owner(kinds in kinds(), steps in steps(), ends_with_reload in any::<bool>()) {
        let mut schedule = Schedule::new(kinds);
        for step in steps.into_iter().chain(ends_with_reload.then_some(Step::Reload)) {
            schedule.step(step);
        }
        schedule.settle();
        schedule.seek_to_the_end();
        schedule.settle();
    }
}
