//! The balancer: replaces the replicas of lost brokers and keeps the others evenly loaded, with the plans of `crate::balance`.
//!
//! At each tick the active controller settles its moves in progress, plans if its queue is empty, and starts queued moves. Only the
//! moves in progress and one line of status are stored. A new controller restarts the timeouts, and plans once the brokers have reported.
//!
//! Invariants
//! - L1: it cancels only moves that it started, and starts none for a partition that is pinned or being reassigned.
//! - L2: a move starts only if its bytes, and those of all other moves to the same broker, fit that broker's latest report.
//! - L3: a move starts in the same entry that stores it.
//!
//! Reading order: this file, `planning`, `moves`, `loads`, `stored`.

mod loads;
mod moves;
mod planning;
mod stored;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use milena_config::broker;
use milena_config::dynamic::{BALANCER_MOVES, BALANCER_STATE};
use milena_config::settings::Settings;

pub use self::loads::LoadReport;
use self::loads::{Key, Loads};
pub use self::stored::OwnedMove;
use crate::balance::{BrokerState, Move};
use crate::metadata::partitions::Draft;
use crate::metadata::{ConfigResource, Metadata, ReassignPartitions, Record};
use crate::types::{BrokerId, Monotonic};

/// Balancing waits this many intervals after a change, so that the reports show its effect.
const SETTLE_INTERVALS: u32 = 3;
/// A partition that was moved for balance, or by an operator, stays where it is for this many intervals.
const COOLDOWN_INTERVALS: u32 = 60;
/// The longest pause between ticks while moves are queued or in progress.
const BUSY_TICK: Duration = Duration::from_secs(1);

/// What the balancer did, for the controller's log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum BalancerEvent {
    /// With the size of one replica.
    Started(Move, u64),
    Finished(Move),
    /// With the cause.
    Abandoned(Move, &'static str),
    /// A new value of `milena.balancer.state`.
    State(String),
}

#[derive(Debug, Clone, Default)]
pub(super) struct Balancer {
    /// `None` while it is disabled and has nothing stored.
    pub next_tick: Option<Monotonic>,
    next_plan: Monotonic,
    changed_at: Monotonic,
    /// The brokers as the queue was planned for them.
    states: BTreeMap<BrokerId, BrokerState>,
    down_since: BTreeMap<BrokerId, Monotonic>,
    loads: Loads,
    queue: VecDeque<Move>,
    cooling: BTreeMap<Key, Cooldown>,
    /// Since when the destination of each move in progress has been unable to copy.
    stalled_since: BTreeMap<Key, Monotonic>,
    /// When a move last freed disk space. The files are deleted later.
    relieved_at: Option<Monotonic>,
    /// The outcome of the latest planning.
    state: String,
    events: Vec<BalancerEvent>,
}

#[derive(Debug, Clone, Copy)]
struct Cooldown {
    since: Monotonic,
    is_by_operator: bool,
}

/// The `milena.balancer.*` options.
#[derive(Debug)]
struct Rules {
    is_enabled: bool,
    interval: Duration,
    broker_timeout: Duration,
    bytes_per_second: u64,
    max_moves: usize,
    disk_percent: u64,
    pinned: Vec<String>,
}

/// One run of the balancer.
struct Tick<'a> {
    balancer: &'a mut Balancer,
    metadata: &'a Metadata,
    draft: Draft<'a>,
    owned: Vec<OwnedMove>,
    rules: Rules,
    now: Monotonic,
}

impl Rules {
    fn of(settings: &Settings) -> Self {
        Self {
            is_enabled: settings.get(broker::BALANCER_ENABLE),
            interval: Duration::from_millis(settings.get(broker::BALANCER_INTERVAL_MS).unsigned_abs().into()),
            broker_timeout: Duration::from_millis(settings.get(broker::BALANCER_BROKER_TIMEOUT_MS).unsigned_abs()),
            bytes_per_second: settings.get(broker::BALANCER_BYTES_PER_SECOND).unsigned_abs(),
            max_moves: settings.get(broker::BALANCER_MAX_MOVES).unsigned_abs() as usize,
            disk_percent: settings.get(broker::BALANCER_MAX_DISK_PERCENT).unsigned_abs().into(),
            pinned: settings.get(broker::BALANCER_PINNED_TOPICS).iter().map(ToString::to_string).collect(),
        }
    }
}

impl Balancer {
    /// Discards the plan, whose premises have changed, and ticks at once.
    pub(super) fn restart(&mut self, now: Monotonic) {
        self.queue.clear();
        (self.next_tick, self.next_plan, self.changed_at) = (Some(now), now, now);
    }
}

impl Metadata {
    /// Takes the measurements that came with a heartbeat.
    pub fn report_load(&mut self, now: Monotonic, broker: BrokerId, broker_epoch: i64, report: LoadReport) {
        if self.balancer.next_tick.is_some() && self.image.check_broker_epoch(broker, broker_epoch).is_ok() {
            self.balancer.loads.add(now, &self.image, (broker, broker_epoch), report);
        }
    }

    /// What the balancer has done since the last call.
    pub fn take_balancer_events(&mut self) -> Vec<BalancerEvent> {
        std::mem::take(&mut self.balancer.events)
    }

    /// Keeps the balancer away from the partitions that an operator reassigns.
    pub(super) fn note_reassignment(&mut self, now: Monotonic, ask: &ReassignPartitions) {
        if self.balancer.next_tick.is_none() {
            return;
        }
        self.balancer.queue.clear();
        self.balancer.changed_at = now;
        for (topic, asked) in ask.topics.iter().filter_map(|asked| Some((self.image.topic(&asked.name)?, asked))) {
            for (index, _) in asked.partitions.iter().filter(|(index, _)| topic.partitions.contains_key(index)) {
                self.balancer.cooling.insert((topic.id, *index), Cooldown { since: now, is_by_operator: true });
            }
        }
    }

    /// Returns `earlier`, the other records of this entry, followed by the balancer's.
    pub(super) fn tick_balancer(&mut self, now: Monotonic, earlier: Vec<Record>) -> Vec<Record> {
        let mut balancer = std::mem::take(&mut self.balancer);
        let (rules, owned) = (Rules::of(&self.cluster_settings()), self.image.balancer_moves());
        let mut draft = self.draft();
        earlier.into_iter().for_each(|record| draft.push(record));
        let records = Tick { balancer: &mut balancer, metadata: self, draft, owned, rules, now }.run();
        self.balancer = balancer;
        records
    }
}

impl Tick<'_> {
    fn run(mut self) -> Vec<Record> {
        if self.rules.is_enabled && self.now >= self.balancer.next_plan {
            self.balancer.next_plan = self.now + self.rules.interval;
            self.plan();
        }
        self.settle_moves();
        self.start_moves();
        let is_busy = !self.owned.is_empty() || !self.balancer.queue.is_empty();
        let pause = if is_busy { self.rules.interval.min(BUSY_TICK) } else { self.rules.interval };
        self.balancer.next_tick = Some(self.now + pause);
        let state = self.rules.is_enabled.then(|| self.balancer.state.clone());
        if self.store(BALANCER_STATE, state.clone()) {
            self.balancer.events.push(BalancerEvent::State(state.unwrap_or_else(|| "disabled".to_owned())));
        }
        self.store(BALANCER_MOVES, stored::encode(&self.owned));
        if !self.rules.is_enabled && !is_busy {
            *self.balancer = Balancer { events: std::mem::take(&mut self.balancer.events), ..Balancer::default() };
        }
        self.draft.records
    }

    /// Returns whether the value changed.
    fn store(&mut self, name: &str, value: Option<String>) -> bool {
        let has_changed = self.draft.image.cluster_option(name) != value.as_deref();
        if has_changed {
            self.draft.push(Record::Config { resource: ConfigResource::cluster(), name: name.to_owned(), value });
        }
        has_changed
    }
}
