//! Follows the answers and failures of one fetcher, and publishes the state of its route in its lane.

use std::sync::Arc;
use std::time::Duration;

use milena_engine::types::Monotonic;
use milena_support::Backoff;

use super::lane::{Lane, RouteSet, State};
use super::route::Route;

/// A route has failed if an attempt fails or hangs this long after the first one. A single reconnection therefore moves no partition.
const FAILS_AFTER: Duration = Duration::from_millis(500);
/// The pause between two probes of an awaited route, which also show that the leader responds.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// The pause between a failure and the next probe. It grows, because a route may answer probes and still fail every fetch.
const PROBE_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// A route keeps its connection, or stays failed, this long after its last use, while partitions are on their way between two fetchers.
const LINGER: Duration = Duration::from_secs(1);

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct RouteHealth {
    pub(crate) lane: Arc<Lane>,
    route: Route,
    state: State,
    awaited: RouteSet,
    /// The first failure or connection attempt since the last answer.
    troubled_since: Option<Monotonic>,
    probe_at: Monotonic,
    probe_pause: Duration,
    used_at: Monotonic,
}

/// What a fetcher does while it has nothing to fetch.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Standby {
    Probe,
    WaitUntil(Monotonic),
    Disconnect,
}

impl RouteHealth {
    pub(crate) fn new(lane: Arc<Lane>, route: Route) -> Self {
        Self {
            lane,
            route,
            state: State::Closed,
            awaited: RouteSet::default(),
            troubled_since: None,
            probe_at: Monotonic::default(),
            probe_pause: Duration::ZERO,
            used_at: Monotonic::default(),
        }
    }

    /// The leader has answered a probe or a fetch.
    pub(crate) fn on_answer(&mut self, now: Monotonic) {
        self.troubled_since = None;
        self.probe_at = now + PROBE_INTERVAL;
        self.set_state(State::Open);
    }

    pub(crate) fn on_fetched(&mut self, now: Monotonic) {
        self.on_answer(now);
        self.probe_pause = Duration::ZERO;
    }

    /// The fetcher has partitions, which may be about to leave it.
    pub(crate) fn on_use(&mut self, now: Monotonic) {
        self.used_at = now;
    }

    /// The fetcher has lost its connection, or is waiting for a new one. Returns when to call again if that lasts.
    pub(crate) fn on_trouble(&mut self, now: Monotonic) -> Monotonic {
        let fails_at = *self.troubled_since.get_or_insert(now) + FAILS_AFTER;
        if now < fails_at {
            self.set_state(State::Closed);
            return fails_at;
        }
        if self.state != State::Failed {
            self.set_state(State::Failed);
            self.probe_pause = PROBE_BACKOFF.after(self.probe_pause);
            self.probe_at = now + self.probe_pause;
            if let Some(fallback) = self.lane.states().fallback() {
                tracing::info!(leader = self.lane.leader.get(), route = ?self.route, ?fallback, "replica_route_failed");
            }
        }
        now + FAILS_AFTER
    }

    /// Whether the route has failed, and another one can take its partitions.
    pub(crate) fn has_fallback(&self) -> bool {
        self.state == State::Failed && self.lane.states().fallback().is_some()
    }

    pub(crate) fn set_awaited(&mut self, routes: RouteSet) {
        if std::mem::replace(&mut self.awaited, routes) != routes {
            self.lane.set_awaited(self.route, routes);
        }
    }

    /// `has_partitions`: the fetcher has some, which all pause.
    pub(crate) fn standby(&mut self, now: Monotonic, has_partitions: bool) -> Standby {
        let is_awaited = self.lane.is_awaited(self.route);
        if is_awaited || has_partitions {
            self.used_at = now;
        }
        if is_awaited {
            // Waking earlier notices when the route is no longer awaited.
            return if now >= self.probe_at { Standby::Probe } else { Standby::WaitUntil(self.probe_at.min(now + PROBE_INTERVAL)) };
        }
        if has_partitions || (self.state != State::Closed && now < self.used_at + LINGER) {
            return Standby::WaitUntil(self.used_at + LINGER);
        }
        self.troubled_since = None;
        self.set_state(State::Closed);
        Standby::Disconnect
    }

    fn set_state(&mut self, state: State) {
        if std::mem::replace(&mut self.state, state) != state {
            self.lane.set_state(self.route, state);
        }
    }
}

#[cfg(test)]
mod tests {
    use milena_engine::types::BrokerId;

    use super::*;

    fn at(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    /// The direct route is open, and awaits the bulk route.
    fn routes() -> [RouteHealth; 2] {
        let lane = Arc::new(Lane::new(BrokerId(1)));
        let [mut direct, bulk] = [Route::Direct, Route::Bulk].map(|route| RouteHealth::new(Arc::clone(&lane), route));
        let mut awaited = RouteSet::default();
        awaited.insert(Route::Bulk);
        direct.on_fetched(at(0));
        direct.set_awaited(awaited);
        [direct, bulk]
    }

    #[test]
    fn a_prompt_reconnection_is_no_failure() {
        let [_direct, mut bulk] = routes();
        for start in [0, 1000] {
            assert_eq!([start, start + 499].map(|ms| bulk.on_trouble(at(ms))), [at(start + 500); 2]);
            assert!(!bulk.has_fallback());
            bulk.on_fetched(at(start + 499));
        }
    }

    #[test]
    fn a_route_that_answers_only_probes_is_tried_ever_less_often() {
        let [_direct, mut bulk] = routes();
        let mut now = 0;
        for pause in [1000, 2000, 4000] {
            assert_eq!(bulk.standby(at(now), false), Standby::Probe);
            bulk.on_answer(at(now));
            bulk.on_trouble(at(now));
            bulk.on_trouble(at(now + 500));
            assert!(bulk.has_fallback());
            now += 500 + pause;
            assert_eq!(bulk.standby(at(now - 1), false), Standby::WaitUntil(at(now)));
        }
    }

    #[test]
    fn a_route_that_nobody_needs_closes_after_a_second() {
        let [mut direct, mut bulk] = routes();
        assert_eq!(bulk.standby(at(0), false), Standby::Probe);
        bulk.on_answer(at(0));
        direct.set_awaited(RouteSet::default());
        assert_eq!([500, 1000].map(|ms| bulk.standby(at(ms), false)), [Standby::WaitUntil(at(1000)), Standby::Disconnect]);
        assert_eq!(bulk.lane.states().choose(Route::Direct, Route::Bulk), Route::Direct);
    }
}
