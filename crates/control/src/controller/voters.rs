//! Changes to the set of voters (KIP-853).
//!
//! Each membership entry adds or removes one voter. A new voter first catches up as an observer. A voter that lost its disk is
//! removed and then added: replacing it in one step would let a majority that counts its lost votes miss a majority that counts the
//! new ones.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use milena_config::broker::ADVERTISED_LISTENERS;
use milena_protocol::Uuid;
use milena_support::CollectByInsert;
use openraft::async_runtime::WatchReceiver;
use openraft::{ChangeMembers, EntryPayload, Instant};
use tokio::sync::oneshot;

use super::network::Link;
use super::quorum::{Quorum, QuorumStopped, address};
use super::rpc::{Request, Response};
use super::types::{Identity, Membership, Voter, VoterEndpoint, broker_id, end_of};
use super::{Ask, Controller, clones};

/// How often the leader checks whether a new voter has caught up.
const CATCH_UP_POLL: Duration = Duration::from_millis(10);

/// Why the voters were not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VoterError {
    #[error("this node is not the active controller")]
    NotLeader,
    #[error("the quorum is static and controller.quorum.voters {} node {id}; change that option on the controllers first", if *listed { "names" } else { "does not name" })]
    Static { id: u64, listed: bool },
    #[error("node {id} is already a voter, with directory {directory}")]
    Duplicate { id: u64, directory: Uuid },
    #[error("node {id} with directory {directory} is not a voter")]
    NotFound { id: u64, directory: Uuid },
    #[error("node {id} does not answer at {address}: {reason}")]
    Unreachable { id: u64, address: String, reason: String },
    #[error("{address} is node {id} with directory {directory}, not the node that the request names")]
    OtherNode { address: String, id: u64, directory: Uuid },
    #[error("node {id} has not caught up with the metadata log; check that it can reach the active controller")]
    Lagging { id: u64 },
    #[error("node {id} runs a release without {title}, which the cluster uses; upgrade it first")]
    OldRelease { id: u64, title: &'static str },
    #[error("the change would leave the quorum without a reachable majority")]
    NoMajority,
    #[error("the active controller has no address for other voters; add its controller listener to advertised.listeners")]
    NoOwnAddress,
    #[error(
        "the active controller's options name no other controller, so it would found a new cluster after a disk replacement; list all controllers in its controller.quorum.bootstrap.servers and restart it"
    )]
    Standalone,
    #[error("the change was not committed in time; it may still take effect")]
    Unknown,
}

/// One step, which the controller loop performs between decisions.
#[derive(Debug)]
pub(super) enum Change {
    Add(u64, Voter),
    Remove {
        id: u64,
        directory: [u8; 16],
    },
    /// A new endpoint for the same identity.
    Move(u64, Voter),
}

impl Controller {
    /// Makes a controller that runs as an observer a voter, once it has caught up.
    pub async fn add_voter(&self, id: u64, directory: [u8; 16], endpoint: VoterEndpoint, timeout: Duration) -> Result<(), VoterError> {
        let quorum = &*self.quorum;
        check_leader(quorum, id, true)?;
        if let Some(voter) = quorum.membership().membership().get_node(&id) {
            return Err(VoterError::Duplicate { id, directory: Uuid(voter.identity.directory) });
        }
        let voter = self.candidate(id, directory, endpoint).await?;
        until_caught_up(quorum, id, &voter, timeout).await?;
        self.change_voters(Change::Add(id, voter)).await
    }

    pub async fn remove_voter(&self, id: u64, directory: [u8; 16]) -> Result<(), VoterError> {
        check_leader(&self.quorum, id, false)?;
        self.change_voters(Change::Remove { id, directory }).await
    }

    /// Handles a controller's own request to be a voter, which may replace its earlier disk or address.
    pub(super) async fn join(&self, id: u64, directory: [u8; 16], endpoint: VoterEndpoint) -> Result<(), VoterError> {
        let quorum = &*self.quorum;
        check_leader(quorum, id, true)?;
        let voter = self.candidate(id, directory, endpoint).await?;
        let existing = quorum.membership().membership().get_node(&id).cloned();
        if let Some(existing) = &existing {
            if existing.identity == voter.identity {
                return self.change_voters(Change::Move(id, voter)).await;
            }
            // Two running processes with one node id must not evict each other.
            let old_link = quorum.address_of(id).map(|address| Link::new(&quorum.origin, address, None));
            if let Some(mut link) = old_link
                && link.status().await.is_ok_and(|status| status.identity == existing.identity)
            {
                return Err(VoterError::Duplicate { id, directory: Uuid(existing.identity.directory) });
            }
        }
        until_caught_up(quorum, id, &voter, quorum.origin.request_timeout).await?;
        if let Some(existing) = existing {
            self.change_voters(Change::Remove { id, directory: existing.identity.directory }).await?;
        }
        self.change_voters(Change::Add(id, voter)).await
    }

    /// The node as the membership would record it, if it may be a voter.
    async fn candidate(&self, id: u64, directory: [u8; 16], endpoint: VoterEndpoint) -> Result<Voter, VoterError> {
        let voter = probe(&self.quorum, id, directory, endpoint).await?;
        if let Some(endpoint) = &voter.endpoint {
            self.check_release(id, &endpoint.address).await?;
        }
        Ok(voter)
    }

    async fn change_voters(&self, change: Change) -> Result<(), VoterError> {
        let (answer, answered) = oneshot::channel();
        self.requests.send(Ask::ChangeVoters(change, answer)).await.map_err(|_| VoterError::NotLeader)?;
        answered.await.unwrap_or(Err(VoterError::Unknown))
    }
}

/// A static quorum changes only towards `controller.quorum.voters`. `wanted`: whether `id` is to be a voter.
fn check_leader(quorum: &Quorum, id: u64, wanted: bool) -> Result<(), VoterError> {
    quorum.active_term().ok_or(VoterError::NotLeader)?;
    let configured = &quorum.origin.static_voters;
    let listed = configured.contains_key(&id);
    if !configured.is_empty() && listed != wanted {
        return Err(VoterError::Static { id, listed });
    }
    if wanted && quorum.config.is_standalone() { Err(VoterError::Standalone) } else { Ok(()) }
}

/// Checks that the named node answers at the address that the leader would replicate to, and learns its full identity.
async fn probe(quorum: &Quorum, id: u64, directory: [u8; 16], mut endpoint: VoterEndpoint) -> Result<Voter, VoterError> {
    if let Some(address) = quorum.origin.static_voters.get(&id) {
        endpoint.address = address.clone();
    }
    let address = endpoint.address.to_string();
    match Link::new(&quorum.origin, endpoint.address.clone(), None).status().await {
        Ok(status) if (status.node, status.identity.directory) == (id, directory) => Ok(voter(quorum, status.identity, endpoint)),
        Ok(status) => Err(VoterError::OtherNode { address, id: status.node, directory: Uuid(status.identity.directory) }),
        Err(error) => Err(VoterError::Unreachable { id, address, reason: error.to_string() }),
    }
}

fn voter(quorum: &Quorum, identity: Identity, endpoint: VoterEndpoint) -> Voter {
    Voter { identity, endpoint: Some(endpoint), lineage: quorum.origin.lineage() }
}

async fn until_caught_up(quorum: &Quorum, id: u64, voter: &Voter, timeout: Duration) -> Result<(), VoterError> {
    let (target, deadline) = (end_of(quorum.applied_log_id()), quorum.now() + timeout);
    loop {
        let observer = quorum.state().observers.get(&id).copied();
        if observer.is_some_and(|observer| observer.identity == voter.identity && observer.log_end >= target) {
            return Ok(());
        }
        quorum.active_term().ok_or(VoterError::NotLeader)?;
        if quorum.now() >= deadline {
            return Err(VoterError::Lagging { id });
        }
        quorum.sleep(CATCH_UP_POLL).await;
    }
}

/// Appends the membership entries for `change` and waits until they are applied. The caller proposes nothing meanwhile.
pub(super) async fn apply(quorum: &Quorum, change: Change) -> Result<(), VoterError> {
    match change {
        Change::Move(id, voter) => move_voter(quorum, id, voter).await,
        Change::Add(id, voter) => {
            let own = own_endpoint(quorum).ok_or(VoterError::NoOwnAddress)?;
            if current(quorum).get(&quorum.node()).is_some_and(|own| own.endpoint.is_none()) {
                move_voter(quorum, quorum.node(), self::voter(quorum, quorum.origin.identity, own)).await?;
            }
            let mut voters = current(quorum);
            if let Some(existing) = voters.insert(id, voter) {
                return Err(VoterError::Duplicate { id, directory: Uuid(existing.identity.directory) });
            }
            append(quorum, voters, Some(id)).await
        }
        Change::Remove { id, directory } => {
            let mut voters = current(quorum);
            // DescribeQuorum reports no directory ids for a static quorum.
            let matches = |voter: &Voter| voter.identity.directory == directory || directory == [0; 16] && !is_dynamic(quorum);
            voters.remove(&id).filter(matches).ok_or(VoterError::NotFound { id, directory: Uuid(directory) })?;
            append(quorum, voters, None).await
        }
    }
}

fn current(quorum: &Quorum) -> BTreeMap<u64, Voter> {
    quorum.applied.borrow().membership.membership().nodes().map(|(id, voter)| (*id, voter.clone())).collect_by_insert()
}

async fn move_voter(quorum: &Quorum, id: u64, voter: Voter) -> Result<(), VoterError> {
    let known = current(quorum).remove(&id).filter(|known| known.identity == voter.identity);
    if known.ok_or(VoterError::NotFound { id, directory: Uuid(voter.identity.directory) })? == voter {
        return Ok(());
    }
    let changed = Box::pin(quorum.raft.change_membership(ChangeMembers::SetNodes([(id, voter)].into_iter().collect_by_insert()), false));
    quorum.within(quorum.fetch_timeout(), changed).await.and_then(Result::ok).map(drop).ok_or(VoterError::Unknown)
}

/// `added` has just answered, so it counts as reachable.
async fn append(quorum: &Quorum, voters: BTreeMap<u64, Voter>, added: Option<u64>) -> Result<(), VoterError> {
    let ids: BTreeSet<u64> = voters.keys().copied().collect_by_insert();
    let heard = quorum.raft.data_metrics().borrow_watched().heartbeat.clone().unwrap_or_default();
    let is_recent = |id: &u64| heard.get(id).copied().flatten().is_some_and(|at| at.elapsed() < quorum.fetch_timeout());
    if 2 * ids.iter().filter(|id| **id == quorum.node() || Some(**id) == added || is_recent(id)).count() <= ids.len() {
        return Err(VoterError::NoMajority);
    }
    let membership = Membership::new(vec![ids.clone()], voters).map_err(|_| VoterError::NoMajority)?;
    let appended = Box::pin(quorum.raft.append_membership(membership, EntryPayload::Blank, []));
    quorum.within(quorum.fetch_timeout(), appended).await.and_then(Result::ok).ok_or(VoterError::Unknown)?;
    tracing::info!(voters = ?ids, "quorum_voters_changed");
    Ok(())
}

/// Whether the voters are managed through requests, not through `controller.quorum.voters`.
pub(super) fn is_dynamic(quorum: &Quorum) -> bool {
    quorum.origin.static_voters.is_empty() && !quorum.options.bootstrap_servers.is_empty()
}

/// Where other nodes reach this controller, according to its options.
pub(super) fn own_endpoint(quorum: &Quorum) -> Option<VoterEndpoint> {
    let listener = quorum.config.controller_listener()?;
    let bound = listener.host.clone().map(|host| milena_config::HostPort { host, port: listener.port });
    let own_server = quorum.options.bootstrap_servers.first().filter(|_| quorum.config.is_standalone());
    let place = [listener.advertised.as_ref(), bound.as_ref(), own_server].into_iter().flatten().find(|place| !place.host.is_empty());
    let mut address = quorum.origin.static_voters.get(&quorum.node()).cloned().or(place.map(address))?;
    if address.port == 0 {
        address.port = *quorum.port.get()?;
    }
    Some(VoterEndpoint { listener: listener.name.clone(), address })
}

/// This voter as the membership should record it, if its options name another address than the membership does.
pub(super) fn moved(quorum: &Quorum) -> Option<Voter> {
    let listener = quorum.config.controller_listener().filter(|_| is_dynamic(quorum) && quorum.is_voter())?;
    let advertised = quorum.config.settings.optional(ADVERTISED_LISTENERS).unwrap_or_default();
    let prefix = format!("{}://", listener.name);
    // An address that was only inferred from another listener must not replace one that works.
    let is_explicit = listener.host.is_some() || advertised.iter().any(|text| text.trim().to_ascii_uppercase().starts_with(&prefix));
    let recorded = quorum.membership().membership().get_node(&quorum.node())?.endpoint.clone()?;
    let endpoint = own_endpoint(quorum).filter(|own| is_explicit && own.address != recorded.address)?;
    Some(voter(quorum, quorum.origin.identity, endpoint))
}

/// Asks the leader to make this controller a voter, or to record its new address, whenever its options call for that.
pub(super) async fn keep_joined(quorum: &Quorum) -> Result<Infallible, QuorumStopped> {
    let is_static = quorum.origin.static_voters.contains_key(&quorum.node());
    let (mut active, mut was_voter) = (quorum.active.subscribe(), false);
    let mut attempt = 0;
    loop {
        let leader = active.borrow_and_update().clone().filter(|leader| leader.node != broker_id(quorum.node()));
        let membership = quorum.membership();
        let is_voter = quorum.is_voter_of(&membership);
        was_voter |= is_voter;
        // A voter that an operator has removed stays out until it is restarted.
        let may_join = is_static || quorum.options.auto_join && !was_voter;
        let is_replaced = quorum.is_controller && !is_voter && membership.membership().get_node(&quorum.node()).is_some();
        if is_replaced && quorum.origin.is_warning_due("identity") {
            let hint = if may_join { "it replaces that voter once it has caught up" } else { "remove that voter, then add this node" };
            tracing::warn!(directory = %Uuid(quorum.origin.identity.directory), hint, "quorum_voter_identity_changed");
        }
        let wanted = if is_voter { moved(quorum).is_some() } else { may_join };
        if let (true, Some(leader), Some(endpoint)) = (wanted, leader.and_then(|leader| leader.address), own_endpoint(quorum)) {
            if is_voter {
                clones::check_before_move(quorum).await?;
            }
            let mut link = Link::new(&quorum.origin, leader, None);
            let joined = link.call(&Request::Join(endpoint), 3 * quorum.origin.request_timeout + 3 * quorum.fetch_timeout()).await;
            attempt = if matches!(joined, Ok(Response::Done)) { 0 } else { attempt + 1 };
            quorum.sleep(4 * quorum.retry_backoff(attempt)).await;
            continue;
        }
        tokio::select! {
            biased;
            changed = quorum.wait_for(|server| (server.membership_config != membership).then_some(())) => changed?,
            _ = active.changed() => {}
        }
    }
}
