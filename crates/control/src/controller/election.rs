//! Heartbeats and elections.
//!
//! A follower gives up on its leader after `controller.quorum.fetch.timeout.ms` of silence, or as soon as its connection to the leader
//! closes and the reconnect is refused. It then ends the leader's lease locally, so that it grants votes, and asks for pre-votes. A
//! wrong suspicion is harmless, because voters that still hear the leader refuse them.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use milena_node::runtime::peer::PeerError;
use milena_support::Backoff;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;

use super::ActiveController;
use super::network::{CallError, Link};
use super::quorum::{Quorum, QuorumStopped, end_lease, stopped};
use super::types::{Ballot, broker_id, epoch_of};

/// Followers notice a lost leader at the same time. They stand for election this far apart, in the order of their ids.
const STAGGER: Duration = Duration::from_millis(25);
/// The first pause between two attempts; it doubles up to `controller.quorum.election.timeout.ms`.
const FIRST_RETRY: Duration = Duration::from_millis(40);
/// The least time that an election in progress is given before this node starts another.
const GRACE: Duration = Duration::from_millis(200);

pub(super) async fn run(quorum: &Quorum) -> Result<Infallible, QuorumStopped> {
    let mut delay = stagger(quorum, None);
    loop {
        let leader = quorum.active.borrow().clone().filter(|active| active.node != broker_id(quorum.node()));
        let next_delay = if quorum.is_raft_leader() {
            send_heartbeats(quorum).await.map(|()| GRACE)
        } else if !quorum.is_voter() {
            quorum.wait_for(|server| (server.state == ServerState::Leader || quorum.is_voter()).then_some(GRACE)).await
        } else if let Some(leader) = leader {
            follow(quorum, &leader).await
        } else {
            campaign(quorum, delay).await.map(|()| GRACE)
        };
        delay = next_delay?;
    }
}

/// Hands the leadership to the most advanced follower, and waits a bounded time for it to take over.
pub(super) async fn transfer_leadership(quorum: &Quorum) {
    let successor = {
        let metrics = quorum.raft.data_metrics().borrow_watched().clone();
        let heard = |id: &u64| metrics.heartbeat.as_ref().and_then(|times| times.get(id).copied().flatten());
        let followers = metrics.replication.iter().flatten().filter(|(id, _)| **id != quorum.node());
        followers.filter_map(|(id, matched)| Some((*matched, heard(id)?, *id))).max().map(|(.., id)| id)
    };
    let Some(successor) = successor else { return };
    if quorum.raft.trigger().transfer_leader(successor).await.is_ok() {
        // The successor may need this node's vote.
        let replaced = quorum.wait_for(|server| server.current_leader.filter(|leader| *leader != quorum.node()));
        let transferred = quorum.within(quorum.config.quorum.election_timeout, replaced).await.is_some_and(|leader| leader.is_ok());
        tracing::info!(successor, transferred, "quorum_leadership_transfer");
    }
}

/// Returns when this node no longer leads.
async fn send_heartbeats(quorum: &Quorum) -> Result<(), QuorumStopped> {
    let deposed = |state| (state != ServerState::Leader).then_some(());
    loop {
        quorum.wait_for(|server| deposed(server.state).or((!quorum.is_sole_member()).then_some(()))).await?;
        if let Some(result) = quorum.within(quorum.heartbeat_interval(), quorum.wait_for(|server| deposed(server.state))).await {
            return result;
        }
        quorum.raft.trigger().heartbeat().await.map_err(stopped)?;
    }
}

/// Returns when `leader` is lost or replaced, with the time to wait before standing for election.
async fn follow(quorum: &Quorum, leader: &ActiveController) -> Result<Duration, QuorumStopped> {
    let mut active = quorum.active.subscribe();
    let superseded = quorum.wait_for(|server| (epoch_of(server.vote.leader_id.term) > leader.epoch || !quorum.is_voter()).then_some(()));
    let reason = tokio::select! {
        biased;
        () = async { drop(active.wait_for(|active| active.as_ref() != Some(leader)).await) } => return Ok(GRACE),
        result = superseded => {
            quorum.clear_active(leader.epoch);
            return result.map(|()| GRACE);
        }
        () = leader_gone(quorum, leader) => "it refuses connections or no longer leads",
        () = leader_unreachable(quorum, leader) => "no voter can connect to it",
        () = leader_silent(quorum) => "no contact within controller.quorum.fetch.timeout.ms",
    };
    if quorum.origin.is_warning_due(&format!("leader of epoch {}", leader.epoch)) {
        tracing::info!(leader = leader.node.get(), epoch = leader.epoch, reason, "quorum_leader_lost");
    }
    quorum.clear_active(leader.epoch);
    let id = leader.node.get().unsigned_abs().into();
    end_lease(&quorum.raft, Ballot::new_committed(leader.epoch.unsigned_abs().into(), id)).await?;
    Ok(stagger(quorum, Some(id)))
}

/// Keeps an idle connection to the leader, and returns when its process is known to have ended.
async fn leader_gone(quorum: &Quorum, leader: &ActiveController) {
    let Some(address) = leader.address.clone() else { return std::future::pending().await };
    let mut link = Link::new(&quorum.origin, address, None);
    let mut pause = Duration::ZERO;
    loop {
        let asked_at = quorum.now();
        match link.status().await {
            Ok(status) if status.is_leader => link.closed().await,
            Ok(_) | Err(CallError::OtherCluster { .. }) => return,
            // A firewall refuses the connection, since another voter still reaches the leader.
            Err(_) if quorum.relays.route.borrow().is_some() => {}
            Err(CallError::Peer(PeerError::Connect(error))) if error.kind() == io::ErrorKind::ConnectionRefused => {
                return quorum.relays.trouble.notify_one();
            }
            Err(_) => {}
        }
        // A dying process can still accept a connection, so the first retries are quick.
        let lasted = quorum.now().saturating_sub(asked_at) > quorum.heartbeat_interval();
        pause = if lasted { Duration::ZERO } else { Backoff::new(Duration::from_millis(2), quorum.heartbeat_interval()).after(pause) };
        quorum.sleep(pause).await;
    }
}

/// Returns after the next search for a relay that shows the leader to be unreachable.
async fn leader_unreachable(quorum: &Quorum, leader: &ActiveController) {
    let mut searches = quorum.relays.unreachable_leader.subscribe();
    while searches.changed().await.is_ok() && *searches.borrow() != Some(leader.node.get()) {}
}

async fn leader_silent(quorum: &Quorum) {
    loop {
        let deadline = quorum.state().last_contact + quorum.fetch_timeout();
        if quorum.now() >= deadline {
            return;
        }
        quorum.sleep_until(deadline).await;
    }
}

/// Asks for pre-votes after `delay` and then repeatedly, until a leader is known or this node is no voter.
async fn campaign(quorum: &Quorum, mut delay: Duration) -> Result<(), QuorumStopped> {
    let mut active = quorum.active.subscribe();
    let mut attempts = 0;
    loop {
        let vote = quorum.raft.server_metrics().borrow_watched().vote;
        let is_over = |state| state == ServerState::Leader || !quorum.is_voter();
        let changed = quorum.wait_for(|server| (is_over(server.state) || server.vote != vote).then(|| is_over(server.state)));
        let found_leader = active.wait_for(|active| active.as_ref().is_some_and(|active| active.node != broker_id(quorum.node())));
        tokio::select! {
            biased;
            () = async { drop(found_leader.await) } => return Ok(()),
            over = changed => {
                if over? {
                    return Ok(());
                }
                delay = GRACE + retry_delay(quorum, attempts);
            }
            () = quorum.sleep(delay) => {
                if quorum.may_elect(quorum.store.last_log_id()) {
                    quorum.raft.trigger().elect(true).await.map_err(stopped)?;
                } else if attempts > 8 && quorum.origin.is_warning_due("short log") {
                    let hint = "this voter lost metadata entries and waits for a leader that has them; start the other voters";
                    tracing::warn!(hint, "quorum_waiting_for_repair");
                }
                delay = retry_delay(quorum, attempts);
                attempts += 1;
            }
        }
    }
}

fn retry_delay(quorum: &Quorum, attempts: u32) -> Duration {
    let fixed = Backoff::new(FIRST_RETRY, quorum.config.quorum.election_timeout.max(FIRST_RETRY)).nth(attempts);
    let jitter = fixed.min(quorum.options.election_backoff_max.max(STAGGER));
    fixed + jitter * (quorum.origin.os.entropy.next_u64() % 1000) as u32 / 1000
}

fn stagger(quorum: &Quorum, lost_leader: Option<u64>) -> Duration {
    quorum.membership().membership().voter_ids().filter(|id| *id < quorum.node() && Some(*id) != lost_leader).map(|_| STAGGER).sum()
}
