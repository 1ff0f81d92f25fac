//! Which routes to one leader work, and so which of them a partition takes.
//!
//! A *lane* has one fetcher for each route, and there are `num.replica.fetchers` lanes to a leader. New connections can fail while
//! established ones work, so a partition leaves its route only for one on which the leader has answered. Until then its fetcher *awaits* the
//! other route, whose own fetcher connects and probes the leader.

use std::sync::{Mutex, MutexGuard};

use milena_engine::types::BrokerId;
use milena_support::lock;
use tokio::sync::Notify;

use super::route::Route;

/// Where the partitions of a failed route go, in this order. The route through the object store is only for topics that ask for it.
const FALLBACKS: [Route; 3] = [Route::Direct, Route::Bulk, Route::CatchUp];

/// What a fetcher knows about its connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum State {
    /// It has none, or the leader has not answered on it yet.
    #[default]
    Closed,
    Open,
    /// It has tried for a while to get an answer.
    Failed,
}

/// The state of each route.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct States([State; Route::ALL.len()]);

/// Some of the routes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RouteSet([bool; Route::ALL.len()]);

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct Lane {
    pub(crate) leader: BrokerId,
    shared: Mutex<Shared>,
    /// By route: another fetcher has begun to await it.
    awaited: [Notify; Route::ALL.len()],
}

#[derive(Debug, Default)]
struct Shared {
    states: States,
    /// By the route of the fetcher that awaits them.
    awaited: [RouteSet; Route::ALL.len()],
}

impl States {
    /// The route for a partition that is on `current` and belongs on `wanted`. For a new partition, the two are the same.
    pub(crate) fn choose(self, current: Route, wanted: Route) -> Route {
        match self.of(current) {
            _ if self.of(wanted) == State::Open => wanted,
            State::Failed => self.fallback().unwrap_or(current),
            State::Open | State::Closed => current,
        }
    }

    /// A route that can take over the partitions of a failed one.
    pub(crate) fn fallback(self) -> Option<Route> {
        FALLBACKS.into_iter().find(|route| self.of(*route) == State::Open)
    }

    fn of(self, route: Route) -> State {
        self.0[route as usize]
    }
}

impl RouteSet {
    pub(crate) fn insert(&mut self, route: Route) {
        self.0[route as usize] = true;
    }

    fn contains(self, route: Route) -> bool {
        self.0[route as usize]
    }
}

impl Lane {
    pub(crate) fn new(leader: BrokerId) -> Self {
        Self { leader, shared: Mutex::default(), awaited: Default::default() }
    }

    pub(crate) fn states(&self) -> States {
        self.lock().states
    }

    pub(crate) fn set_state(&self, route: Route, state: State) {
        self.lock().states.0[route as usize] = state;
    }

    /// Replaces the routes that the fetcher of `by` awaits.
    pub(crate) fn set_awaited(&self, by: Route, routes: RouteSet) {
        let before = std::mem::replace(&mut self.lock().awaited[by as usize], routes);
        for route in Route::ALL.into_iter().filter(|route| routes.contains(*route) && !before.contains(*route)) {
            self.awaited[route as usize].notify_one();
        }
    }

    pub(crate) fn is_awaited(&self, route: Route) -> bool {
        self.lock().awaited.iter().any(|routes| routes.contains(route))
    }

    /// Returns when [`Lane::is_awaited`] may have become true.
    pub(crate) async fn newly_awaited(&self, route: Route) {
        self.awaited[route as usize].notified().await;
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        lock(&self.shared)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_moves_only_to_an_open_route_and_never_stays_on_a_failed_one_beside_it() {
        for number in 0..81 {
            let states = States([1, 3, 9, 27].map(|place| [State::Closed, State::Open, State::Failed][number / place % 3]));
            for (current, wanted) in Route::ALL.into_iter().flat_map(|current| Route::ALL.map(|wanted| (current, wanted))) {
                let chosen = states.choose(current, wanted);
                let case = format!("{current:?} to {wanted:?} with {states:?}");
                assert!(chosen == current || states.of(chosen) == State::Open, "{case}");
                assert!(states.of(chosen) != State::Failed || states.fallback().is_none(), "{case}");
                assert!(chosen == wanted || states.of(wanted) != State::Open, "{case}");
                assert!([current, wanted].contains(&chosen) || chosen != Route::Store, "{case}");
                assert_eq!(states.choose(chosen, wanted), chosen, "it stays there: {case}");
            }
        }
    }
}
