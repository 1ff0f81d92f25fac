//! Moves partitions between the routes to one leader, so that a partition is never in two fetch sessions at once.
//!
//! The leader takes every offset in a session as an acknowledgement, also one that a request does not repeat. An outdated offset in a second
//! session could therefore vouch for records that the follower has since truncated.
//!
//! A fetcher holds a *claim* on each of its partitions, and a claimed partition is assigned only to that fetcher. The fetcher gives up the
//! claim once the leader has answered every request that included the partition.
//!
//! A partition that moves is queued for its next fetcher only when the claim has ended. Queued earlier, it would return to the same fetcher
//! and depart again, and with requests always in flight two such departures would keep each other's claim alive for ever.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use milena_engine::journal::Key;
use milena_engine::types::BrokerId;
use milena_storage::replica::partition::Partition;
use milena_support::lock;

use super::route::Route;

/// Keeps a partition on a route until its last clone is dropped.
#[derive(Clone)]
pub(crate) struct Claim(Arc<Held>);

/// Queues a partition for its next fetcher.
pub(crate) type HandOver = Box<dyn FnOnce() + Send>;

struct Held {
    route: Route,
    on_end: Mutex<Option<HandOver>>,
}

impl Claim {
    pub(crate) fn route(&self) -> Route {
        self.0.route
    }

    /// Replaces what happens when the claim ends.
    pub(crate) fn set_on_end(&self, hand_over: Option<HandOver>) {
        *lock(&self.0.on_end) = hand_over;
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if let Some(hand_over) = self.on_end.get_mut().unwrap_or_else(PoisonError::into_inner).take() {
            hand_over();
        }
    }
}

/// A partition on its way to a fetcher.
pub(crate) struct Assigned {
    pub(crate) partition: Arc<Partition>,
    pub(crate) claim: Claim,
}

/// The claims of all fetchers.
#[derive(Default)]
pub(crate) struct Claims(BTreeMap<(BrokerId, Key), Weak<Held>>);

impl Claims {
    /// The existing claim on the partition, or else a new one for `wanted`.
    pub(crate) fn claim(&mut self, leader: BrokerId, key: Key, wanted: Route) -> Claim {
        let entry = self.0.entry((leader, key)).or_default();
        let held = entry.upgrade().unwrap_or_else(|| Arc::new(Held { route: wanted, on_end: Mutex::default() }));
        *entry = Arc::downgrade(&held);
        Claim(held)
    }

    pub(crate) fn forget_ended(&mut self) {
        self.0.retain(|_, claim| claim.strong_count() > 0);
    }
}

/// The partitions that one fetcher has dropped, and that its earlier requests may still include.
#[derive(Default)]
pub(crate) struct Departures(VecDeque<Departure>);

struct Departure {
    /// The number of the first request without the partition.
    request: u64,
    _claim: Claim,
}

impl Departures {
    pub(crate) fn add(&mut self, request: u64, claim: Claim) {
        self.0.push_back(Departure { request, _claim: claim });
    }

    /// Gives up the claims that no request from `oldest_in_flight` on needs.
    pub(crate) fn release(&mut self, oldest_in_flight: Option<u64>) {
        let is_answered = |departure: &mut Departure| oldest_in_flight.is_none_or(|oldest| departure.request <= oldest);
        while self.0.pop_front_if(is_answered).is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use milena_engine::types::{PartitionIndex, TopicId};

    use super::*;

    const KEY: Key = Key { topic: TopicId([1; 16]), partition: PartitionIndex(0) };

    #[test]
    fn a_partition_changes_its_route_only_after_the_earlier_requests_are_answered() {
        let mut claims = Claims::default();
        let mut departures = Departures::default();
        departures.add(7, claims.claim(BrokerId(1), KEY, Route::Direct));
        for (oldest_in_flight, expected) in [(6, Route::Direct), (7, Route::Bulk)] {
            departures.release(Some(oldest_in_flight));
            assert_eq!(claims.claim(BrokerId(1), KEY, Route::Bulk).route(), expected);
        }
        claims.forget_ended();
        assert!(claims.0.is_empty());
    }

    /// The direct fetcher always has `depth` requests in flight, and drops the partition whenever it gets it. Other events queue the
    /// partition before each of the first eight requests whose bit is set in `events`.
    #[test]
    fn a_partition_that_is_queued_again_while_it_departs_still_arrives() {
        for (depth, events) in (0..8).flat_map(|depth| (0..256_u64).map(move |events| (depth, events))) {
            let mut claims = Claims::default();
            let mut departures = Departures::default();
            let queued = Arc::new(AtomicU64::new(0));
            let mut assigned = Some(claims.claim(BrokerId(1), KEY, Route::Direct));
            let arrives = (0..20_u64).any(|request| {
                if let Some(claim) = assigned.take() {
                    let queue = Arc::clone(&queued);
                    claim.set_on_end(Some(Box::new(move || _ = queue.fetch_add(1, Ordering::Relaxed))));
                    departures.add(request + 1, claim);
                }
                departures.release(Some((request + 1).saturating_sub(depth)));
                if queued.swap(0, Ordering::Relaxed) + ((events >> request) & 1) > 0 {
                    assigned = Some(claims.claim(BrokerId(1), KEY, Route::Bulk));
                }
                assigned.as_ref().is_some_and(|claim| claim.route() == Route::Bulk)
            });
            assert!(arrives, "with {depth} requests in flight and the events {events:b}");
        }
    }
}
