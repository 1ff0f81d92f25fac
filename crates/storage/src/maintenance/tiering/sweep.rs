//! Deletes the objects that have carried responses to followers (`replica/tier/transit`).
//!
//! The live broker with the lowest ID deletes each object that its previous listing has shown too, so no wall clock matters. When no
//! topic has the route, every broker lists the objects until none is left, and then sets no timer.

use std::time::Duration;

use futures_util::future::join_all;
use milena_engine::replica::transit::listed_object;
use milena_engine::tier::names::TRANSIT;
use milena_node::observability::metrics::racks::Operation;
use milena_os::store::PAGE_NAMES;

use super::cluster::is_maintainer;
use crate::replica::tier::Tier;
use crate::replica::tier::transit::{TransitError, is_route_in_use};

const INTERVAL: Duration = Duration::from_secs(30);
/// The oldest objects come first, and the others wait for a later sweep.
const LISTED_MAX: usize = 100 * PAGE_NAMES;

pub(super) async fn run(tier: &Tier) {
    loop {
        sweep_until_unused(tier).await;
        tier.transit.in_use.notified().await;
    }
}

async fn sweep_until_unused(tier: &Tier) {
    let mut earlier = Vec::new();
    loop {
        // Before the pause, so that the last responses of a topic that gives up the route are in the listing.
        let is_in_use = is_route_in_use(&tier.node.image());
        tier.node.os.clock.sleep(INTERVAL).await;
        let deletes = is_maintainer(tier, &tier.node.image());
        if !tier.transit.is_owner() || (is_in_use && !deletes) {
            continue;
        }
        let listed = list(tier).await;
        if is_in_use || !earlier.is_empty() {
            tier.note_transit(Operation::List, listed.as_ref().err());
        }
        let Ok(listed) = listed else { continue };
        if listed.is_empty() && !is_in_use {
            return;
        }
        earlier.retain(|name| listed.binary_search(name).is_ok());
        if deletes && !earlier.is_empty() && tier.recheck_owner().await.is_ok() {
            tier.note_transit(Operation::Delete, delete(tier, &earlier).await.as_ref().err());
        }
        earlier = listed;
    }
}

/// The sorted names of the objects that brokers have written.
async fn list(tier: &Tier) -> Result<Vec<String>, TransitError> {
    let listed = tier.store.list_page(TRANSIT, "", LISTED_MAX).await;
    let pages = 1 + listed.as_ref().map_or(0, |listed| listed.len() / PAGE_NAMES);
    tier.node.metrics.replication_store_requests.of(Operation::List).add(pages as u64);
    let mut names: Vec<String> = listed?.iter().filter_map(|(entry, _)| listed_object(entry)).collect();
    names.sort();
    Ok(names)
}

/// Google's store has no bulk request, so its client deletes the objects of a batch ten at a time.
const BATCHES_AT_ONCE: usize = 4;

/// A batch that fails does not keep the later ones. Returns the first failure.
async fn delete(tier: &Tier, names: &[String]) -> Result<(), TransitError> {
    let mut result = Ok(());
    for batches in names.chunks(PAGE_NAMES * BATCHES_AT_ONCE) {
        let deletions = batches.chunks(PAGE_NAMES).map(|batch| {
            tier.node.metrics.replication_store_requests.of(Operation::Delete).add(1);
            tier.store.delete_batch(TRANSIT, batch)
        });
        result = join_all(deletions).await.into_iter().fold(result, Result::and);
    }
    Ok(result?)
}
