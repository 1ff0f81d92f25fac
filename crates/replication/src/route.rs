//! The way that a partition's records take from its leader. Each route has its own fetchers and connections, so that a light partition
//! waits neither behind a backlog nor for the object store.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use milena_engine::disk::Writer;
use milena_engine::replica::bulk::BulkTopics;
use milena_engine::replica::transit::DEADLINE;
use milena_engine::types::{Monotonic, TopicId};
use milena_node::observability::metrics::racks::Proximity;
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;
use milena_support::lock;

use super::lane::{Lane, States};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Route {
    Direct,
    /// For the in-sync replicas of topics with large responses (`engine/replica/bulk`).
    Bulk,
    /// For replicas outside the ISR.
    CatchUp,
    /// Through the object store, whenever the leader offers that (`engine/replica/transit`).
    Store,
}

impl Route {
    pub(crate) const ALL: [Self; 4] = [Self::Direct, Self::Bulk, Self::CatchUp, Self::Store];

    /// How much longer a healthy leader may take to respond.
    pub(crate) fn delay(self) -> Duration {
        match self {
            Self::Direct | Self::Bulk | Self::CatchUp => Duration::ZERO,
            Self::Store => DEADLINE,
        }
    }
}

/// What all fetchers of a broker have observed.
#[derive(Debug, Default)]
pub(crate) struct Router(Mutex<BulkTopics>);

/// The routes of one lane's partitions at one time.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Routes {
    bulk: Vec<TopicId>,
    allows_store: bool,
    pub(crate) states: States,
}

impl Router {
    pub(crate) fn routes(&self, replicas: &Replicas, lane: &Lane) -> Routes {
        let allows_store = replicas.tier.is_some() && replicas.node.proximity_of_broker(lane.leader) != Proximity::SameRack;
        let bulk = self.lock().topics(replicas.node.monotonic()).collect();
        Routes { bulk, allows_store, states: lane.states() }
    }

    pub(crate) fn on_large_response(&self, now: Monotonic, parts: &[(TopicId, usize)]) {
        self.lock().on_large_response(now, parts);
    }

    fn lock(&self) -> MutexGuard<'_, BulkTopics> {
        lock(&self.0)
    }
}

impl Routes {
    /// The route that `partition` belongs on, whether or not that works.
    pub(crate) fn wanted_by(&self, partition: &Partition) -> Route {
        match partition.writer() {
            _ if self.allows_store && partition.has_store_route() => Route::Store,
            Writer::CatchUp => Route::CatchUp,
            _ if self.bulk.contains(&partition.topic_id) => Route::Bulk,
            _ => Route::Direct,
        }
    }

    /// The route for a partition that no fetcher has.
    pub(crate) fn first_for(&self, partition: &Partition) -> Route {
        let wanted = self.wanted_by(partition);
        self.states.choose(wanted, wanted)
    }
}
