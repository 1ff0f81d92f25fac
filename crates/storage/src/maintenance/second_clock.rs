//! Reads another broker's clock before retention runs, so that one wrong clock expires nothing (`engine/log/age`).

use std::sync::{Mutex, MutexGuard};

use milena_control::cluster::NodeContext;
use milena_engine::journal::Key;
use milena_engine::log::age::SecondClock;
use milena_engine::types::{BrokerId, Monotonic, Now, PartitionIndex, Timestamp, TopicId};
use milena_support::lock;

use crate::replica::peers::{Action, Peers};

/// The brokers that one reading asks, unless an earlier one agrees.
const ASKED_MAX: usize = 3;

/// The last reading, and when it was taken.
#[derive(Debug, Default)]
pub(super) struct ClockReading(Mutex<Option<(SecondClock, Monotonic)>>);

impl ClockReading {
    fn last(&self) -> MutexGuard<'_, Option<(SecondClock, Monotonic)>> {
        lock(&self.0)
    }

    /// The last reading, advanced by the time that has passed since.
    pub(super) fn at(&self, now: Now) -> SecondClock {
        match *self.last() {
            Some((SecondClock::Shows(shown), taken)) => {
                let passed = i64::try_from(now.monotonic.0.saturating_sub(taken.0).as_millis()).unwrap_or(i64::MAX);
                SecondClock::Shows(Timestamp(shown.get().saturating_add(passed)))
            }
            Some((second, _)) => second,
            None => SecondClock::Unreachable,
        }
    }

    /// Takes a new reading. If no broker responds, the last one stays.
    pub(super) async fn refresh(&self, node: &NodeContext) {
        let read = read(node).await;
        let now = node.now();
        if let Some(second) = read {
            *self.last() = Some((second, now.monotonic));
        }
        match self.at(now).retention_time(now.wall, true) {
            Some(time) if time == now.wall => {}
            Some(time) => {
                tracing::warn!(ahead_ms = now.wall.get() - time.get(), hint = "retention uses the earlier time", "clock_ahead_of_peers")
            }
            None => tracing::warn!(hint = "replicated partitions expire no records by age until then", "retention_waits_for_peer"),
        }
    }
}

/// The latest time that another broker shows.
async fn read(node: &NodeContext) -> Option<SecondClock> {
    let image = node.image();
    let mut others: Vec<BrokerId> = image.brokers().map(|broker| broker.id).filter(|id| *id != node.id()).collect();
    if others.is_empty() {
        return Some(SecondClock::None);
    }
    others.sort_by_key(|id| (!image.is_live(*id), *id < node.id()));
    others.truncate(ASKED_MAX);
    let mut peers = Peers::among(node, Key { topic: TopicId::NONE, partition: PartitionIndex(0) }, &others);
    let mut latest = None;
    for id in others {
        latest = latest.max(peers.call(id, Action::Clock).await.map(|response| Timestamp(response.now_ms)));
        let own = node.now().wall;
        if latest.is_some_and(|latest| SecondClock::Shows(latest).retention_time(own, true) == Some(own)) {
            break;
        }
    }
    latest.map(SecondClock::Shows)
}
