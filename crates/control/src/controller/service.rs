//! Answers the requests of `rpc`.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use milena_node::runtime::Compiled;
use milena_node::runtime::peer::unwrap_for_relay;
use milena_protocol::{Encoder, Uuid};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, AppendError, VoteRequest, VoteResponse};

use super::quorum::{Observer, Quorum};
use super::rpc::{self, Appended, Header, Request, Response, Status};
use super::snapshot::Chunk;
use super::succession::supersedes;
use super::types::{Ballot, LogId, Types, broker_id, end_of, term_of};
use super::voters::VoterError;
use super::{Controller, founding, relay, scrubbing};

/// Observers that DescribeQuorum lists; further ones are served without being listed.
const MAX_OBSERVERS: usize = 10_000;
/// An observer that has not fetched for this long is no longer listed.
pub(super) const OBSERVER_EXPIRY: Duration = Duration::from_secs(300);

impl Controller {
    /// Handles the quorum request `frame` and appends the response body to `out`.
    ///
    /// Errors: the Raft instance has stopped or cannot read its log, or a relayed request has failed; the connection must be closed.
    #[inline(never)]
    pub fn serve_quorum_request<'a>(&'a self, frame: &'a [u8], out: &'a mut Encoder) -> Compiled<'a, io::Result<()>> {
        Box::pin(self.answer_quorum_request(frame, out))
    }

    async fn answer_quorum_request(&self, frame: &[u8], out: &mut Encoder) -> io::Result<()> {
        if let Some((timeout, inner)) = unwrap_for_relay(frame) {
            let response = Box::pin(relay::forward(&self.quorum, inner, timeout)).await.ok_or(io::ErrorKind::ConnectionReset)?;
            out.buf.extend_from_slice(&response);
            return Ok(());
        }
        let response = match rpc::decode_request(frame) {
            Ok((header, request)) => match refusal(&self.quorum, &header, &request) {
                Some(refusal) => refusal,
                None => {
                    let mut stopping = self.quorum.stopping.subscribe();
                    tokio::select! {
                        biased;
                        () = async { drop(stopping.wait_for(|stopping| *stopping).await) } => return Err(io::ErrorKind::NotConnected.into()),
                        response = Box::pin(self.answer(&header, request)) => response?,
                    }
                }
            },
            Err(error) => Response::Refused(format!("invalid quorum request: {error}")),
        };
        rpc::encode_response(out, &response)
    }

    async fn answer(&self, header: &Header, request: Request) -> io::Result<Response> {
        let (quorum, raft) = (&*self.quorum, &self.quorum.raft);
        let is_from_voter = |vote: &Ballot| vote.leader_id.voted_for == header.sender && header.sender != quorum.node();
        let is_addressed = |vote: &Ballot| header.receiver.is_some() && is_from_voter(vote);
        Ok(match request {
            Request::Status => Response::Status(status(quorum).await?),
            Request::Report => {
                let mut report = self.voter_report();
                (report.node.broken_links, report.node.failed_lookups) = tokio::join!(self.test_voter_links(), self.failed_voter_lookups());
                report.node.has_tested_links = true;
                Response::Report(serde_json::to_vec(&report)?.into())
            }
            Request::Append(request) if is_addressed(&request.vote) => Response::Append(append(quorum, request).await?),
            Request::Vote(request) | Request::PreVote(request) if is_addressed(&request.vote) && !quorum.may_elect(request.last_log_id) => {
                let vote = raft.server_metrics().borrow_watched().vote;
                Response::Vote(VoteResponse::new(vote, quorum.store.last_log_id(), false))
            }
            Request::TransferLeader(request) if *request.to_node_id() == quorum.node() && !quorum.may_elect(quorum.store.last_log_id()) => {
                Response::Refused("the node is repairing its metadata log".to_owned())
            }
            Request::Vote(request) if is_addressed(&request.vote) => Response::Vote(vote(quorum, request).await?),
            Request::PreVote(request) if is_addressed(&request.vote) => Response::Vote(pre_vote(quorum, request).await?),
            Request::TransferLeader(request) if is_addressed(request.from_leader()) => {
                let transferred = raft.handle_transfer_leader(request).await.map_err(io::Error::other)?;
                transferred.map_or_else(|error| Response::Refused(error.to_string()), |()| Response::Done)
            }
            Request::InstallSnapshot(vote, chunk) if is_addressed(&vote) => {
                receive_chunk(quorum, vote, &chunk).await.unwrap_or_else(|error| Response::Refused(error.to_string()))
            }
            Request::Append(_) | Request::Vote(_) | Request::PreVote(_) | Request::TransferLeader(_) | Request::InstallSnapshot(..) => {
                Response::Refused("the request is not from another voter".to_owned())
            }
            Request::Fetch { position, wait } => fetch(quorum, header, position, wait).await?,
            Request::FetchSnapshot { last, position } => snapshot_chunk(quorum, Some((last, position))),
            Request::Join(endpoint) => match self.join(header.sender, header.identity.directory, endpoint).await {
                Ok(()) => Response::Done,
                // A new leader is known to the others before it is active, and the sender tries again.
                Err(VoterError::NotLeader) => Response::NotLeader(None),
                Err(error) => Response::Refused(error.to_string()),
            },
        })
    }
}

/// Refuses a request from another cluster, or one that is meant for the disk that this node had before.
fn refusal(quorum: &Quorum, header: &Header, request: &Request) -> Option<Response> {
    let origin = &quorum.origin;
    if header.cluster_id != origin.cluster_id {
        if origin.is_warning_due(&format!("node {} of another cluster", header.sender)) {
            tracing::warn!(node = header.sender, its_cluster = %header.cluster_id, own_cluster = %origin.cluster_id, "quorum_cluster_id_mismatch");
        }
        return Some(Response::OtherCluster(origin.cluster_id.clone()));
    }
    match header.lineage.zip(origin.lineage()) {
        Some((theirs, ours)) if supersedes(ours, theirs) => return Some(Response::Superseded),
        Some((theirs, ours)) if supersedes(theirs, ours) => {
            origin.is_superseded.send_replace(true);
            return Some(Response::OtherLineage);
        }
        Some(_) | None => {}
    }
    // Only voters name a receiver.
    if header.receiver.is_some() && !quorum.store.is_shared() {
        quorum.rival.send_replace(Some(header.sender));
        return Some(Response::Refused(format!("node {} runs alone, from an old copy of its directory or a second format", origin.node)));
    }
    let differs = header.lineage.zip(origin.lineage()).is_some_and(|(theirs, ours)| theirs != ours);
    if differs && !matches!(request, Request::Status) {
        return Some(Response::OtherLineage);
    }
    header.receiver.filter(|token| *token != origin.identity.token).map(|_| {
        let directory = Uuid(origin.identity.directory);
        Response::Refused(format!("node {} with directory {directory} is not the expected voter, or was formatted again", origin.node))
    })
}

async fn status(quorum: &Quorum) -> io::Result<Status> {
    let is_leader = quorum.raft.with_raft_state(|state| state.server_state == ServerState::Leader).await.map_err(io::Error::other)?;
    let founders = founding::initial_voters(quorum).into_keys().collect();
    Ok(Status { node: quorum.node(), identity: quorum.origin.identity, is_voter: quorum.is_voter(), is_leader, founders })
}

async fn pre_vote(quorum: &Quorum, request: VoteRequest<Types>) -> io::Result<VoteResponse<Types>> {
    let (raft, candidate) = (&quorum.raft, request.vote.leader_id.voted_for);
    // After one wrong suspicion, openraft's own lease stays off for the rest of the term.
    let leader = quorum.active.borrow().as_ref().map(|active| active.node);
    let leader = leader.filter(|leader| Some(leader.get()) != *quorum.relays.unreachable_leader.borrow());
    let hears_leader = leader.is_some_and(|leader| leader != broker_id(candidate) && leader != broker_id(quorum.node()));
    if hears_leader && quorum.now() < quorum.state().last_contact + quorum.fetch_timeout() {
        let vote = raft.server_metrics().borrow_watched().vote;
        return Ok(VoteResponse::new(vote, quorum.store.last_log_id(), false));
    }
    // A restarted voter asks for pre-votes at once, so this ends the leader's pause between attempts to reach it.
    raft.trigger().reset_backoff([candidate]).await.map_err(io::Error::other)?;
    raft.trigger().heartbeat().await.map_err(io::Error::other)?;
    raft.pre_vote(request).await.map_err(io::Error::other)
}

/// A candidate that the leader of the previous term has named need not wait for that leader's lease.
async fn vote(quorum: &Quorum, mut request: VoteRequest<Types>) -> io::Result<VoteResponse<Types>> {
    let own = quorum.raft.server_metrics().borrow_watched().vote;
    let is_next_term = own.leader_id.term.checked_add(1) == Some(request.vote.leader_id.term);
    request.leadership_transfer_from = request.leadership_transfer_from.and(is_next_term.then_some(own));
    quorum.raft.vote(request).await.map_err(io::Error::other)
}

async fn append(quorum: &Quorum, request: AppendEntriesRequest<Types>) -> io::Result<Appended> {
    let vote = request.vote;
    let response = match quorum.raft.append_entries(request).await.map_err(io::Error::other)? {
        Ok(_) => Appended::Success,
        Err(AppendError::Conflict { .. }) => Appended::Conflict,
        Err(AppendError::HigherVote(own)) => Appended::HigherVote(own),
    };
    if !matches!(response, Appended::HigherVote(_)) {
        quorum.state().last_push = quorum.now();
        quorum.on_leader_contact(&vote, quorum.address_of(vote.leader_id.voted_for));
    }
    Ok(response)
}

async fn receive_chunk(quorum: &Quorum, vote: Ballot, chunk: &Chunk) -> io::Result<Response> {
    let complete = quorum.state().download.add(chunk)?;
    match complete {
        Some(bytes) => install_snapshot(quorum, vote, bytes).await.map(Response::Installed),
        None => Ok(Response::Done),
    }
}

/// Installs the snapshot that the leader of `vote` has sent, and returns this node's vote.
pub(super) async fn install_snapshot(quorum: &Quorum, vote: Ballot, bytes: Bytes) -> io::Result<Ballot> {
    let snapshot = quorum.store.decode_snapshot(bytes).await?;
    let is_own = vote.leader_id.voted_for == quorum.node();
    if is_own || !vote.committed || snapshot.state.log_id.is_some_and(|last| term_of(&last) > vote.leader_id.term) {
        return Err(io::Error::other("the snapshot is not from the leader of its epoch or a later one"));
    }
    Ok(quorum.raft.install_full_snapshot(vote, snapshot.into_raft()).await.map_err(io::Error::other)?.vote)
}

/// How long the leader holds a fetch for which it has no entries.
pub(super) fn fetch_wait(quorum: &Quorum) -> Duration {
    (quorum.fetch_timeout() / 4).min(Duration::from_millis(500))
}

async fn fetch(quorum: &Quorum, header: &Header, position: Option<LogId>, wait: bool) -> io::Result<Response> {
    let Some(term) = quorum.active_term() else { return Ok(not_leader(quorum)) };
    if header.sender == quorum.node() {
        return Ok(Response::Refused(format!("node.id={} is the id of the active controller; node ids must be unique", header.sender)));
    }
    note_observer(quorum, header, position);
    if wait {
        let (mut applied, mut active) = (quorum.applied.clone(), quorum.active.subscribe());
        tokio::select! {
            biased;
            () = async { drop(applied.wait_for(|applied| applied.log_id != position).await) } => {}
            _ = active.changed() => {}
            () = quorum.sleep(fetch_wait(quorum)) => {}
        }
    }
    let committed = quorum.applied_log_id();
    if quorum.active_term() != Some(term) || committed.as_ref().map(term_of) != Some(term) {
        return Ok(not_leader(quorum));
    }
    let needs_snapshot = || end_of(position) < end_of(quorum.store.purged());
    if needs_snapshot() || position.is_none() && quorum.store.snapshot().is_some() {
        return Ok(snapshot_chunk(quorum, None));
    }
    let is_committed = position.is_none_or(|position| position.index < end_of(committed) && quorum.store.contains(position));
    let entries = if is_committed { quorum.store.read(end_of(position)..end_of(committed)).await } else { Ok(vec![]) };
    if entries.is_err() {
        scrubbing::scrub(quorum).await;
    }
    if needs_snapshot() {
        return Ok(snapshot_chunk(quorum, None));
    } else if !is_committed {
        return Ok(Response::Diverged);
    }
    let entries = entries?;
    let leader_commit = entries.last().map(|entry| entry.log_id).or(position);
    Ok(Response::Entries(AppendEntriesRequest {
        vote: Ballot::new_committed(term, quorum.node()),
        prev_log_id: position,
        entries,
        leader_commit,
    }))
}

/// The chunk at `resume`, or the first one if that names an older snapshot.
fn snapshot_chunk(quorum: &Quorum, resume: Option<(Option<LogId>, usize)>) -> Response {
    let (Some(snapshot), Some(term)) = (quorum.store.snapshot(), quorum.active_term()) else { return not_leader(quorum) };
    let position = resume.filter(|(last, _)| *last == snapshot.state.log_id).map_or(0, |(_, position)| position);
    Response::Snapshot(Ballot::new_committed(term, quorum.node()), snapshot.chunk(position, quorum.origin.snapshot_chunk_bytes))
}

fn not_leader(quorum: &Quorum) -> Response {
    let active = quorum.active.borrow();
    Response::NotLeader(active.as_ref().filter(|active| active.node != broker_id(quorum.node())).and_then(|active| active.address.clone()))
}

fn note_observer(quorum: &Quorum, header: &Header, position: Option<LogId>) {
    let (now, is_caught_up) = (quorum.now(), position == quorum.applied_log_id());
    let observers = &mut quorum.state().observers;
    let before = observers.get(&header.sender).copied();
    if before.is_none() {
        observers.retain(|_, observer| now < observer.fetched_at + OBSERVER_EXPIRY);
        if observers.is_empty() && quorum.config.is_standalone() {
            let hint = "after a disk replacement this node would found a new cluster; list other controllers in its options";
            tracing::warn!(observer = header.sender, hint, "standalone_node_has_observers");
        }
    }
    if before.is_some() || observers.len() < MAX_OBSERVERS {
        let caught_up_at = is_caught_up.then_some(now).or(before.and_then(|before| before.caught_up_at));
        observers.insert(header.sender, Observer { identity: header.identity, log_end: end_of(position), fetched_at: now, caught_up_at });
    }
}
