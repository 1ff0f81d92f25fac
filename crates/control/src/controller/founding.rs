//! Founds a quorum of several voters, and keeps a sole voter from running beside one.
//!
//! A formatted voter has an empty log, and cannot tell a new cluster from one in which it lost its disk. So the initial voter with
//! the lowest id writes the first entry only when every initial voter reports an empty log. A majority would not do: two nodes that
//! were wiped while the third is down would found a second cluster. The entry records each voter's identity, and a node that is
//! formatted again has another, so it neither votes nor counts as that voter.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use milena_node::runtime::peer::Address;
use milena_support::CollectByInsert;
use openraft::errors::RaftError;

use super::network::Link;
use super::quorum::{Quorum, QuorumStopped, stopped};
use super::types::{Voter, VoterEndpoint};
use super::voters::own_endpoint;

/// Nodes that are started together need this long to come up; missing ones are logged only afterwards.
const QUIET_START: Duration = Duration::from_secs(3);

/// The voters with which this node would found a quorum; empty if its log has entries or it is not among them.
pub(super) fn initial_voters(quorum: &Quorum) -> BTreeMap<u64, Address> {
    if quorum.store.last_log_id().is_some() || quorum.store.is_short() || !quorum.is_controller {
        return BTreeMap::new();
    }
    let configured = &quorum.origin.static_voters;
    let voters =
        if configured.is_empty() { quorum.store.log_state().bootstrap.voters.into_iter().collect_by_insert() } else { configured.clone() };
    if voters.contains_key(&quorum.node()) { voters } else { BTreeMap::new() }
}

pub(super) async fn try_found(quorum: &Quorum) -> Result<(), QuorumStopped> {
    let initial = initial_voters(quorum);
    let founders: Vec<u64> = initial.keys().copied().collect();
    let listener = quorum.config.controller_listener().map(|listener| listener.name.clone()).unwrap_or_default();
    let (mut voters, mut missing, lineage) = (BTreeMap::new(), vec![], Some(quorum.origin.identity.token));
    for (id, address) in initial {
        let identity = if id == quorum.node() {
            Ok(quorum.origin.identity)
        } else {
            match Link::new(&quorum.origin, address.clone(), None).status().await {
                Ok(status) if status.node != id => Err(format!("node {} answers there", status.node)),
                Ok(status) if status.founders.is_empty() => return Ok(()),
                Ok(status) if status.founders != founders => Err(format!("it expects the voters {:?}", status.founders)),
                Ok(status) => Ok(status.identity),
                Err(error) => Err(error.to_string()),
            }
        };
        match identity {
            Ok(identity) => {
                drop(voters.insert(id, Voter { identity, endpoint: Some(VoterEndpoint { listener: listener.clone(), address }), lineage }))
            }
            Err(reason) => missing.push(format!("{id}@{address}: {reason}")),
        }
    }
    if !missing.is_empty() {
        let started = quorum.state().last_push;
        if quorum.now() >= started + QUIET_START && quorum.origin.is_warning_due("founding") {
            let hint = "a node with an empty metadata log waits for a leader, or for all initial voters";
            tracing::warn!(missing = missing.join("; "), hint, "quorum_waiting_for_voters");
        }
    } else if founders.first() == Some(&quorum.node()) {
        match quorum.raft.initialize(voters).await {
            Ok(()) => tracing::info!(voters = ?founders, "quorum_founded"),
            Err(RaftError::APIError(error)) => tracing::debug!(%error, "quorum_not_founded"),
            Err(RaftError::Fatal(error)) => return Err(stopped(error)),
        }
    }
    Ok(())
}

/// Before a log that was never shared leads, checks that no configured controller is a voter. Otherwise this directory is a copy from
/// before the quorum grew, or was formatted as a second sole voter.
pub(super) async fn check_alone(quorum: &Quorum) -> Result<(), QuorumStopped> {
    if quorum.store.is_shared() || quorum.config.is_standalone() {
        return Ok(());
    }
    let own = own_endpoint(quorum).map(|endpoint| endpoint.address);
    for address in quorum.configured_addresses().into_iter().filter(|address| Some(address) != own.as_ref()) {
        if let Ok(status) = Link::new(&quorum.origin, address, None).status().await
            && status.is_voter
            && status.identity != quorum.origin.identity
        {
            return Err(not_alone(status.node));
        }
    }
    Ok(())
}

/// As [`check_alone`], for voters that were down at the start: they contact this node when they return.
pub(super) async fn watch_for_rival(quorum: &Quorum) -> Result<Infallible, QuorumStopped> {
    quorum.rival.subscribe().wait_for(Option::is_some).await.map_err(stopped)?;
    Err(not_alone(quorum.rival.borrow().unwrap_or_default()))
}

fn not_alone(voter: u64) -> QuorumStopped {
    stopped(format!(
        "this node's metadata log names it as the only voter, but the cluster has other voters, such as node {voter}; the directory is \
         an old copy or was formatted with --standalone again; reformat it without --standalone to rejoin"
    ))
}
