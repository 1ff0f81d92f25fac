//! Fetches committed entries from the leader for a node that the leader does not replicate to.
//!
//! That is a broker without the controller role, a controller that is not a voter yet, and a voter that hears nothing: it may have been
//! removed while it was down, or have a new address. Each response is handed to the local Raft instance as the message that the leader
//! could have sent, so observers store the log and install snapshots as followers do.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::time::Duration;

use milena_node::runtime::peer::Address;
use milena_node::runtime::watch;
use openraft::raft::AppendError;
use openraft::{EntryPayload, ServerState};

use super::network::{CallError, Link};
use super::quorum::{Quorum, QuorumStopped, stopped};
use super::rpc::{Request, Response};
use super::service::{fetch_wait, install_snapshot};
use super::snapshot::{Chunk, Download};
use super::types::{Ballot, Facts, LogId, RaftEntry, end_of, epoch_of};
use super::{FOREIGN_HISTORY, founding};

/// The entries at the end of its log that an observer compares with each new leader's.
const COMPARED_ENTRIES: u64 = 32;

/// Why fetching from one address has ended.
#[derive(Debug)]
enum Ended {
    /// The leader replicates to this node.
    NotNeeded,
    /// A relay has been found, or is no longer needed.
    Rerouted,
    NotLeader(Option<Address>),
    Failed(CallError),
    Stopped(QuorumStopped),
}

pub(super) async fn run(quorum: &Quorum) -> Result<Infallible, QuorumStopped> {
    let (mut attempt, mut last_leader) = (0, None);
    let mut other_clusters = BTreeMap::new();
    loop {
        until_needed(quorum).await?;
        founding::try_found(quorum).await?;
        let mut route = quorum.relays.route.subscribe();
        let relay = route.borrow_and_update().clone();
        let mut candidates = relay.clone().map_or_else(|| candidates(quorum, last_leader.as_ref()), |relay| [relay].into());
        // Bounded, because stale hints can form a cycle.
        for _ in 0..2 * candidates.len() {
            let Some(address) = candidates.pop_front() else { break };
            let mut epoch = None;
            let link = Link::new(&quorum.origin, address.clone(), None);
            let mut link = if relay.as_ref() == Some(&address) { link.relaying() } else { link };
            let Err(ended) = fetch_from(quorum, (&mut link, &mut route), &mut epoch).await;
            match ended {
                Ended::NotNeeded | Ended::Rerouted => break,
                Ended::Stopped(error) => return Err(error),
                Ended::NotLeader(Some(leader)) => candidates.push_front(leader),
                Ended::Failed(error @ (CallError::OtherCluster { .. } | CallError::OtherLineage)) => {
                    drop(other_clusters.insert(address.clone(), error))
                }
                Ended::NotLeader(None) => {}
                Ended::Failed(error) => tracing::debug!(%address, %error, "metadata_fetch_failed"),
            }
            if let Some(epoch) = epoch {
                if is_needed(quorum) {
                    quorum.clear_active(epoch);
                }
                (attempt, last_leader) = (0, Some(address));
                other_clusters.clear();
                break;
            }
        }
        refuse_other_cluster(quorum, &other_clusters)?;
        quorum.sleep(quorum.retry_backoff(attempt / 4)).await;
        attempt = attempt.saturating_add(1);
    }
}

fn is_needed(quorum: &Quorum) -> bool {
    let last_push = quorum.state().last_push;
    !quorum.is_raft_leader() && (!quorum.is_voter() || quorum.now() >= last_push + quorum.fetch_timeout())
}

async fn until_needed(quorum: &Quorum) -> Result<(), QuorumStopped> {
    while !is_needed(quorum) {
        if quorum.is_raft_leader() {
            quorum.wait_for(|server| (server.state != ServerState::Leader).then_some(())).await?;
        } else {
            let remaining = (quorum.state().last_push + quorum.fetch_timeout()).saturating_sub(quorum.now());
            quorum.within(remaining, quorum.wait_for(|_| (!quorum.is_voter()).then_some(()))).await.transpose()?;
        }
    }
    Ok(())
}

/// The addresses at which the leader may be. The last leader comes last, since it has just failed.
pub(super) fn candidates(quorum: &Quorum, last_leader: Option<&Address>) -> VecDeque<Address> {
    let voters = quorum.membership().membership().voter_ids().filter_map(|id| quorum.address_of(id)).collect::<Vec<_>>();
    let founders = founding::initial_voters(quorum).into_values();
    let mut addresses: Vec<Address> = quorum.configured_addresses().into_iter().chain(voters).chain(founders).collect();
    addresses.sort_by_key(|address| (Some(address) == last_leader, address.clone()));
    addresses.dedup();
    addresses.into()
}

/// Stops a node that has not found its cluster, if most of the configured controllers belong to another one.
fn refuse_other_cluster(quorum: &Quorum, other_clusters: &BTreeMap<Address, CallError>) -> Result<(), QuorumStopped> {
    let configured = quorum.configured_addresses();
    let foreign: Vec<_> = configured.iter().filter_map(|address| other_clusters.get_key_value(address)).collect();
    match foreign.first() {
        Some((address, error)) if 2 * foreign.len() > configured.len() && quorum.state().known_epoch.is_none() => Err(stopped(format!(
            "controller {address}: {error}; correct the controller addresses, or format empty directories with that cluster's id"
        ))),
        _ => Ok(()),
    }
}

/// Fetches until that fails or is no longer needed. `epoch` is set once the node has answered as the leader.
async fn fetch_from(
    quorum: &Quorum,
    (link, route): (&mut Link, &mut watch::Receiver<Option<Address>>),
    epoch: &mut Option<i32>,
) -> Result<Infallible, Ended> {
    let (mut position, mut wait) = (first_position(quorum).await, false);
    while is_needed(quorum) {
        let extra = if wait { fetch_wait(quorum) } else { Duration::ZERO };
        let request = Request::Fetch { position, wait };
        let response = tokio::select! {
            biased;
            Ok(()) = route.changed() => return Err(Ended::Rerouted),
            response = link.call(&request, extra) => response.map_err(Ended::Failed)?,
        };
        let vote = match response {
            Response::Entries(entries) if entries.vote.leader_id.voted_for != quorum.node() => {
                refuse_other_history(quorum, &entries.entries).await.map_err(Ended::Stopped)?;
                let (vote, last) = (entries.vote, entries.entries.last().map(|entry| entry.log_id).or(entries.prev_log_id));
                match quorum.raft.append_entries(entries).await.map_err(|error| Ended::Stopped(stopped(error)))? {
                    Ok(_) => (position, wait) = (last, true),
                    Err(AppendError::HigherVote(own)) => return Err(behind(quorum, link, &vote, &own)),
                    Err(AppendError::Conflict { .. }) => return Err(Ended::NotLeader(None)),
                }
                vote
            }
            Response::Snapshot(vote, chunk) => {
                (position, wait) = (fetch_snapshot(quorum, link, vote, chunk).await?, false);
                vote
            }
            // The end of a former voter's log may be uncommitted; what it has applied is not.
            Response::Diverged if position != quorum.applied_log_id() => {
                (position, wait) = (quorum.applied_log_id(), false);
                continue;
            }
            Response::Diverged => return Err(diverged(quorum, link)),
            Response::NotLeader(leader) => return Err(Ended::NotLeader(leader)),
            _ => return Err(Ended::Failed(CallError::Unexpected)),
        };
        *epoch = Some(epoch_of(vote.leader_id.term));
        quorum.on_leader_contact(
            &vote,
            if link.is_relay() { quorum.address_of(vote.leader_id.voted_for) } else { Some(link.address().clone()) },
        );
    }
    Err(Ended::NotNeeded)
}

/// Where fetching begins. An observer fetches its last entries again, in order to compare them.
async fn first_position(quorum: &Quorum) -> Option<LogId> {
    let last = quorum.store.last_log_id();
    if quorum.is_voter() {
        return last;
    }
    let first = end_of(last).saturating_sub(COMPARED_ENTRIES).max(end_of(quorum.store.purged()));
    // The scrub deals with an entry that cannot be read.
    quorum.store.read(first..first + 1).await.ok().and_then(|entries| entries.first().map(|entry| entry.log_id)).or(last)
}

/// Stops the node if it has other records than the leader under the same log ID, which Raft would take for equal.
///
/// Controllers that were restored from a backup use the same epochs and indexes again.
async fn refuse_other_history(quorum: &Quorum, entries: &[RaftEntry]) -> Result<(), QuorumStopped> {
    fn facts(entry: &RaftEntry) -> Option<&Facts> {
        if let EntryPayload::Normal(facts) = &entry.payload { Some(facts) } else { None }
    }
    let known = &entries[..entries.iter().take_while(|entry| quorum.store.contains(entry.log_id)).count()];
    let (Some(first), Some(last)) = (known.first(), known.last()) else { return Ok(()) };
    let own = quorum.store.read(first.log_id.index..last.log_id.index + 1).await.unwrap_or_default();
    let skipped = own.first().map_or(0, |own| own.log_id.index - first.log_id.index) as usize;
    if own.iter().zip(known.iter().skip(skipped)).all(|(own, theirs)| own.log_id != theirs.log_id || facts(own) == facts(theirs)) {
        return Ok(());
    }
    quorum.store.retire().await.map_err(stopped)?;
    Err(stopped(FOREIGN_HISTORY))
}

/// Downloads and installs the snapshot that starts with `chunk`, and returns its last entry.
async fn fetch_snapshot(quorum: &Quorum, link: &mut Link, mut vote: Ballot, mut chunk: Chunk) -> Result<Option<LogId>, Ended> {
    let invalid = |error| Ended::Failed(CallError::Invalid(error));
    let mut download = Download::default();
    loop {
        if let Some(bytes) = download.add(&chunk).map_err(invalid)? {
            let own = install_snapshot(quorum, vote, bytes).await.map_err(invalid)?;
            return if own == vote { Ok(chunk.last) } else { Err(behind(quorum, link, &vote, &own)) };
        }
        let request = Request::FetchSnapshot { last: chunk.last, position: download.position() };
        (vote, chunk) = match link.call(&request, Duration::ZERO).await.map_err(Ended::Failed)? {
            Response::Snapshot(vote, chunk) => (vote, chunk),
            _ => return Err(Ended::NotLeader(None)),
        };
    }
}

/// This node knows a later epoch than the node it fetched from, which is usually a deposed leader.
fn behind(quorum: &Quorum, link: &Link, leader: &Ballot, own: &Ballot) -> Ended {
    if quorum.origin.is_warning_due("stale leader") {
        let (address, leader_epoch, own_epoch) = (link.address(), leader.leader_id.term, own.leader_id.term);
        let hint = "if this persists, format this node's metadata directory again";
        tracing::warn!(%address, leader_epoch, own_epoch, hint, "metadata_leader_is_stale");
    }
    Ended::NotLeader(None)
}

fn diverged(quorum: &Quorum, link: &Link) -> Ended {
    if quorum.origin.is_warning_due("diverged") {
        let hint = "the leader lacks entries that this node has applied; if this persists, two clusters share one cluster id";
        tracing::warn!(address = %link.address(), hint, "metadata_log_diverged");
    }
    Ended::NotLeader(None)
}
