//! Decides whether a follower's response goes through the object store, and whether its next one may (`engine/replica/transit`).

use std::sync::Arc;

use milena_node::observability::metrics::racks::Proximity;
use milena_storage::replica::Replicas;
use milena_storage::replica::pipeline::FetchMode;
use milena_storage::replica::tier::Tier;

use super::{Found, Item, PendingFetch};
use crate::api::reply::Output;

/// The route of a settled fetch. The default is that of every topic without the option.
#[derive(Default)]
pub(super) struct Choice<'a> {
    /// The store that the response goes through if it is large enough.
    pub(super) store: Option<&'a Arc<Tier>>,
    pub(super) makes_offer: bool,
}

pub(super) fn choose<'a>(replicas: &'a Replicas, pending: &PendingFetch, output: &mut Output) -> Choice<'a> {
    let (Some(follower), Some(tier)) = (pending.follower, &replicas.tier) else { return Choice::default() };
    let is_asked = pending.asks_for_store();
    // All partitions of a fetcher have the same route. An idle partition is not among the items.
    let is_wanted = is_asked || output.is_on_route() || (follower.mode.is_some() && pending.items.iter().any(Item::has_store_route));
    if !is_wanted || pending.proximity == Proximity::SameRack {
        return Choice::default();
    }
    let now = replicas.node.monotonic();
    let has_demand = output.has_route_demand(tier, now);
    if output.is_route_paused(now) || replicas.node.image().store_role().is_rehearsal {
        return Choice::default();
    }
    Choice { store: is_asked.then_some(tier), makes_offer: has_demand && !pending.items.iter().any(Item::leaves_records) }
}

impl PendingFetch {
    pub(super) fn asks_for_store(&self) -> bool {
        self.follower.is_some_and(|follower| follower.mode == Some(FetchMode::Store))
    }
}

impl Item {
    fn has_store_route(&self) -> bool {
        self.place.as_ref().is_ok_and(|partition| partition.has_store_route())
    }

    /// The most bytes to read. A follower on the route always asks for a whole interval's records. A throttled or direct fetch of such a
    /// follower `keeps_usual_size`, so that one partition's backlog does not crowd out the others.
    pub(super) fn max_bytes(&self, replicas: &Replicas, keeps_usual_size: bool) -> u64 {
        let limit = if keeps_usual_size && self.has_store_route() { replicas.node.config.replication().fetch_max_bytes } else { i32::MAX };
        u64::try_from(self.want.max_bytes.min(limit)).unwrap_or(0)
    }

    /// Whether the response lacks records that the follower could have at once.
    fn leaves_records(&self) -> bool {
        let Found::Read(read) = &self.found else { return false };
        if read.bytes() > 0 { !self.is_whole } else { !self.throttled && self.want.fetch_offset < read.view.log_end }
    }
}
