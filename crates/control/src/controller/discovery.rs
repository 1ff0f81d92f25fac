//! Finds the voters of a dynamic quorum that no longer listen at their recorded addresses.
//!
//! Only a leader can record a new address, and electing one takes a reachable majority. So a voter that knows no leader looks for the
//! other voters at `controller.quorum.bootstrap.servers`. A discovered address is kept in memory until the membership records another.
//! It cannot affect safety, because every Raft request names the identity of its receiver (K3).

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Mutex, MutexGuard};

use futures_util::future::join_all;
use milena_node::runtime::peer::Address;
use milena_support::lock;

use super::network::Link;
use super::quorum::{Quorum, QuorumStopped};
use super::types::{Identity, Voter, broker_id};
use super::voters::is_dynamic;

/// The discovered address of each voter, with the membership record that it overrides.
#[derive(Debug, Default)]
pub(super) struct Discovered(Mutex<BTreeMap<u64, (Voter, Address)>>);

impl Discovered {
    /// The address that overrides `recorded`, the current record of `node`.
    pub(super) fn get(&self, node: u64, recorded: &Voter) -> Option<Address> {
        self.entries().get(&node).filter(|(overridden, _)| overridden == recorded).map(|(_, address)| address.clone())
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<u64, (Voter, Address)>> {
        lock(&self.0)
    }
}

pub(super) async fn run(quorum: &Quorum) -> Result<Infallible, QuorumStopped> {
    if !is_dynamic(quorum) || !quorum.is_controller {
        return std::future::pending().await;
    }
    let (mut active, mut addresses) = (quorum.active.subscribe(), BTreeMap::new());
    loop {
        let membership = quorum.membership();
        quorum.origin.discovered.entries().retain(|id, (voter, _)| membership.membership().get_node(id) == Some(&*voter));
        redirect_to_leader(quorum, &mut addresses);
        let is_leaderless = active.borrow_and_update().is_none() && quorum.is_voter() && !quorum.is_sole_member();
        // A voter may return to its recorded address, which changes no record, so discovered addresses are checked again.
        let has_discovered = !quorum.origin.discovered.entries().is_empty();
        let pause = if is_leaderless { quorum.heartbeat_interval() } else { quorum.fetch_timeout() };
        let search_later = async {
            quorum.sleep(pause).await;
            search(quorum).await;
        };
        tokio::select! {
            biased;
            changed = quorum.wait_for(|server| (server.membership_config != membership).then_some(())) => changed?,
            _ = active.changed() => {}
            () = search_later, if is_leaderless || has_discovered => {}
        }
    }
}

/// A leader that has moved replicates before it has recorded its address, so its followers first know it by the old one.
/// `addresses` holds the voters' addresses at the previous call.
fn redirect_to_leader(quorum: &Quorum, addresses: &mut BTreeMap<u64, Address>) {
    for id in quorum.membership().membership().voter_ids() {
        let Some(new) = quorum.address_of(id) else { continue };
        let Some(old) = addresses.insert(id, new.clone()).filter(|old| *old != new && id != quorum.node()) else { continue };
        quorum.active.send_if_modified(|active| {
            let stale = active.as_mut().filter(|active| active.node == broker_id(id) && active.address.as_ref() == Some(&old));
            stale.map(|active| active.address = Some(new.clone())).is_some()
        });
    }
}

/// Probes the bootstrap servers and the recorded addresses concurrently, and updates the discovered addresses.
async fn search(quorum: &Quorum) {
    let membership = quorum.membership();
    let others = || membership.membership().nodes().filter(|(id, _)| **id != quorum.node());
    let recorded = |voter: &Voter| voter.endpoint.as_ref().map(|endpoint| endpoint.address.clone());
    let mut addresses = quorum.configured_addresses();
    addresses.extend(others().filter_map(|(_, voter)| recorded(voter)));
    addresses.sort();
    addresses.dedup();
    let probe = async |address: Address| {
        let status = Link::new(&quorum.origin, address.clone(), None).status().await.ok()?;
        Some((status.node, status.identity, address))
    };
    let responses: Vec<(u64, Identity, Address)> = join_all(addresses.into_iter().map(probe)).await.into_iter().flatten().collect();
    for (id, voter) in others() {
        let matching = responses.iter().filter(|(node, identity, _)| node == id && *identity == voter.identity);
        let found: Vec<&Address> = matching.map(|(.., address)| address).collect();
        let responds_at = |address: Option<Address>| address.is_some_and(|address| found.contains(&&address));
        if responds_at(recorded(voter)) {
            quorum.origin.discovered.entries().remove(id);
        } else if let Some(&address) = found.first()
            && !responds_at(quorum.origin.discovered.get(*id, voter))
        {
            tracing::info!(voter = *id, %address, "quorum_voter_discovered");
            quorum.origin.discovered.entries().insert(*id, (voter.clone(), address.clone()));
        }
    }
}
