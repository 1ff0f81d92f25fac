//! The way that a fetcher's responses take. Each route has its own fetchers, so that direct topics never wait for the object store.

use std::time::Duration;

use milena_engine::replica::transit::DEADLINE;
use milena_engine::types::BrokerId;

use crate::observability::metrics::racks::Proximity;
use crate::replica::Replicas;
use crate::replica::partition::Partition;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Route {
    Direct,
    /// Through the object store, whenever the leader offers that (`engine/replica/transit`).
    Store,
}

impl Route {
    pub(super) fn of(replicas: &Replicas, partition: &Partition, leader: BrokerId) -> Self {
        let is_possible = partition.has_store_route() && replicas.tier.is_some();
        if is_possible && replicas.node.proximity_of_broker(leader) != Proximity::SameRack { Self::Store } else { Self::Direct }
    }

    /// How much longer a healthy leader may take to respond.
    pub(super) fn delay(self) -> Duration {
        match self {
            Self::Direct => Duration::ZERO,
            Self::Store => DEADLINE,
        }
    }
}
