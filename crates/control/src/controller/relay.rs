//! Reaches the active controller through another voter, while the direct link to it is broken.
//!
//! The voter forwards each request unchanged, so the node keeps its session, its metadata and its partitions. There is at most one hop.
//! Only controller listeners relay, because the requests need the same trust as the quorum's own.

use std::convert::Infallible;
use std::io;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use milena_node::runtime::peer::{Address, Peer, unwrap_for_relay};
use milena_node::runtime::{reachability, watch};
use milena_protocol::Encoder;
use milena_support::lock;
use openraft::ServerState;
use tokio::sync::Notify;

use super::network::Link;
use super::observer::candidates;
use super::quorum::{Quorum, QuorumStopped};
use super::rpc::{Request, Response, Status};
use super::types::broker_id;

/// Connections to the active controller that a relay keeps for reuse.
const IDLE_MAX: usize = 16;
/// A relay waits no longer for the active controller.
const TIMEOUT_MAX: Duration = Duration::from_secs(120);
/// The searches in a row that must fail before a voter gives up on a leader whose entries still arrive.
const SEARCHES_TO_GIVE_UP: u32 = 2;

/// This node's state as a user of relays, and as one itself.
#[derive(Debug, Default)]
pub(super) struct Relays {
    /// The voter through which this node reaches the active controller.
    pub(super) route: watch::Sender<Option<Address>>,
    /// A request to the active controller has found no connection or no response.
    pub(super) trouble: Notify,
    /// The leader that still replicates to this voter, but that neither it nor any relay can connect to. Sent after each search.
    pub(super) unreachable_leader: watch::Sender<Option<i32>>,
    idle: Mutex<Vec<Peer>>,
}

/// What the voters have answered.
#[derive(Debug, PartialEq, Eq)]
enum Found {
    Direct,
    Through(Address),
    Nothing { has_peers: bool },
}

pub(super) async fn run(quorum: &Quorum) -> Result<Infallible, QuorumStopped> {
    let (relays, mut failures, mut misses) = (&quorum.relays, 0, 0);
    loop {
        if failures == 0 && relays.route.borrow().is_none() {
            until_troubled(quorum).await?;
        }
        let found = if quorum.is_raft_leader() { Found::Direct } else { search(quorum).await };
        failures = if found == (Found::Nothing { has_peers: true }) { failures + 1 } else { 0 };
        let leader = if failures >= SEARCHES_TO_GIVE_UP { Box::pin(unreachable_leader(quorum)).await } else { None };
        relays.unreachable_leader.send_replace(leader);
        misses = if matches!(found, Found::Nothing { .. }) { misses + 1 } else { 0 };
        match found {
            Found::Through(relay) => set_route(quorum, Some(relay)),
            // Under load, a relay that works can miss the deadline of one search.
            Found::Nothing { .. } if misses < SEARCHES_TO_GIVE_UP => {}
            Found::Nothing { .. } | Found::Direct => set_route(quorum, None),
        }
        quorum.sleep(2 * quorum.heartbeat_interval()).await;
    }
}

/// The active controller, if it accepts no connection. One that is only too slow to respond keeps its role.
async fn unreachable_leader(quorum: &Quorum) -> Option<i32> {
    let active = quorum.active.borrow().clone()?;
    reachability::test(&quorum.origin.resolver, active.node, &active.address?, true).await.map(|link| link.node)
}

fn set_route(quorum: &Quorum, route: Option<Address>) {
    if *quorum.relays.route.borrow() == route {
        return;
    }
    match &route {
        Some(relay) => {
            tracing::warn!(%relay, hint = "this node cannot connect to the active controller; check the network", "controller_relayed")
        }
        None => tracing::info!("controller_relay_ended"),
    }
    quorum.relays.route.send_replace(route);
}

/// Returns when the leader has been silent for half of the fetch timeout, or a request to it has failed. Sets no timer on a leader.
async fn until_troubled(quorum: &Quorum) -> Result<(), QuorumStopped> {
    loop {
        quorum.wait_for(|server| (server.state != ServerState::Leader).then_some(())).await?;
        let (since, patience) = (quorum.now(), quorum.fetch_timeout() / 2);
        while !quorum.is_raft_leader() {
            let remaining = (quorum.state().last_contact.max(since) + patience).saturating_sub(quorum.now());
            if remaining.is_zero() || quorum.within(remaining, quorum.relays.trouble.notified()).await.is_some() {
                return Ok(());
            }
        }
    }
}

/// Asks every voter for its own state, and for that of the active controller.
async fn search(quorum: &Quorum) -> Found {
    let status =
        async |mut link: Link| match quorum.within(quorum.fetch_timeout() / 2, link.call_quietly(&Request::Status, Duration::ZERO)).await {
            Some(Ok(Response::Status(status))) if status.node != quorum.node() => Some(status),
            _ => None,
        };
    let ask = |address: Address| async move {
        let link = || Link::new(&quorum.origin, address.clone(), None);
        let (own, relayed) = join(Box::pin(status(link())), Box::pin(status(link().relaying()))).await;
        (address, own, relayed.filter(|status| status.is_leader))
    };
    let own_address = quorum.address_of(quorum.node());
    let others = candidates(quorum, None).into_iter().filter(|address| Some(address) != own_address.as_ref());
    let answers: Vec<(Address, Option<Status>, Option<Status>)> = join_all(others.map(ask)).await;
    let direct = || answers.iter().filter_map(|(_, own, _)| own.as_ref());
    let current = quorum.relays.route.borrow().clone();
    let relayed = answers.iter().filter_map(|(address, _, leader)| Some((address, leader.as_ref()?.node)));
    // A deposed leader may still call itself one, so the relays decide which node counts.
    match relayed.min_by_key(|(address, _)| Some(*address) != current.as_ref()) {
        Some((_, leader)) if direct().any(|status| status.node == leader) => Found::Direct,
        Some((relay, _)) => Found::Through(relay.clone()),
        None if direct().any(|status| status.is_leader) => Found::Direct,
        None => Found::Nothing { has_peers: direct().next().is_some() },
    }
}

/// Sends `frame` to the active controller, and returns what follows the correlation ID of its response. `None` if there is none.
pub(super) async fn forward(quorum: &Quorum, frame: &[u8], timeout: Duration) -> Option<Bytes> {
    let (relays, active) = (&quorum.relays, quorum.active.borrow().clone()?);
    let is_direct = active.node == broker_id(quorum.node()) || relays.route.borrow().is_none();
    let address = active.address.filter(|_| is_direct && frame.len() >= 8 && unwrap_for_relay(frame).is_none())?;
    let reused = {
        let mut idle = lock(&relays.idle);
        idle.retain(|peer| *peer.address() == address);
        idle.pop()
    };
    let is_reused = reused.is_some();
    let mut peer = reused.unwrap_or_else(|| quorum.origin.peer(address, "").expecting(&quorum.origin.cluster_id, active.node));
    let encode = |out: &mut Encoder, correlation_id: i32| {
        out.buf.extend_from_slice(&[&frame[..4], &correlation_id.to_be_bytes(), &frame[8..]].concat());
        io::Result::Ok(())
    };
    let response = peer.call_encoded(encode, timeout.min(TIMEOUT_MAX)).await.ok();
    let mut idle = lock(&relays.idle);
    match &response {
        Some(_) if idle.len() < IDLE_MAX => idle.push(peer),
        Some(_) => {}
        // The other idle connections are as old as this one.
        None if is_reused => idle.clear(),
        None => relays.trouble.notify_one(),
    }
    response
}
