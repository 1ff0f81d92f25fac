//! Outbound requests of the quorum, and openraft's network on top of them.
//!
//! A connection has one request in flight. Entries that are appended meanwhile go into the next request together, and a new commit
//! index is sent at once, without waiting for a heartbeat.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use milena_node::runtime::peer::{Address, Peer, PeerError};
use milena_node::runtime::resolver::Resolver;
use milena_node::runtime::security::Dialer;
use milena_node::runtime::watch;
use milena_os::Os;
use milena_support::Limiter;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::metrics::RaftServerMetrics;
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, WatchReceiverOf};

use super::discovery::Discovered;
use super::rpc::{self, Appended, Header, Request, Response, Status};
use super::snapshot::Snapshot;
use super::types::{Ballot, Identity, LogId, Types, Voter, broker_id, lineage_of};

/// How much longer than other requests a snapshot chunk may take: the last one includes decoding and syncing the whole snapshot.
const SNAPSHOT_TIMEOUT_FACTOR: u32 = 30;

/// What this node puts into every request, and what it needs to send one.
pub(super) struct Origin {
    pub(super) os: Os,
    pub(super) resolver: Resolver,
    pub(super) dialer: Dialer,
    pub(super) cluster_id: String,
    pub(super) node: u64,
    pub(super) identity: Identity,
    /// `controller.quorum.voters`. These addresses take precedence over those in the membership.
    pub(super) static_voters: BTreeMap<u64, Address>,
    /// Where voters were found that no longer respond at their recorded addresses.
    pub(super) discovered: Discovered,
    /// The current membership, once the Raft instance runs.
    pub(super) server: OnceLock<WatchReceiverOf<Types, RaftServerMetrics<Types>>>,
    pub(super) request_timeout: Duration,
    pub(super) snapshot_chunk_bytes: usize,
    /// For conditions that the quorum meets again several times a second.
    pub(super) warnings: Limiter<30, 1, 64>,
    /// Identifies this process. It is drawn at its first use.
    pub(super) incarnation: OnceLock<[u8; 16]>,
    /// Set when a node of a later lineage was met (`succession`).
    pub(super) is_superseded: watch::Sender<bool>,
}

impl Origin {
    /// Whether a warning about `subject` should be logged now.
    pub(super) fn is_warning_due(&self, subject: &str) -> bool {
        self.warnings.admit_at(self.os.clock.monotonic(), subject).is_some()
    }
}

impl Origin {
    /// A connection to the controller listener at `address`.
    pub(super) fn peer(&self, address: Address, client_id: &str) -> Peer {
        Peer::new(self.resolver.clone(), self.dialer.clone(), address, client_id)
    }

    pub(super) fn address_of(&self, node: u64) -> Option<Address> {
        self.static_voters.get(&node).cloned().or_else(|| {
            let membership = Arc::clone(&self.server.get()?.borrow_watched().membership_config);
            let voter = membership.membership().get_node(&node)?;
            self.discovered.get(node, voter).or_else(|| Some(voter.endpoint.clone()?.address))
        })
    }

    pub(super) fn lineage(&self) -> Option<[u8; 16]> {
        lineage_of(self.server.get()?.borrow_watched().membership_config.membership())
    }
}

impl fmt::Debug for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Origin").field("node", &self.node).finish_non_exhaustive()
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("invalid message: {0}")]
    Invalid(#[from] io::Error),
    #[error("{0}")]
    Refused(String),
    #[error("the node belongs to cluster {theirs}, and this node to cluster {ours}")]
    OtherCluster { theirs: String, ours: String },
    #[error("the node has this node's cluster id, but its quorum was founded by another format, so the metadata logs are unrelated")]
    OtherLineage,
    #[error("unexpected response")]
    Unexpected,
    #[error("the voter has no known address")]
    NoAddress,
}

/// A connection to another node's controller listener.
#[derive(Debug)]
pub(super) struct Link {
    origin: Arc<Origin>,
    header: Header,
    peer: Peer,
}

impl Link {
    /// With `receiver`, only the node with that identity accepts the requests.
    pub(super) fn new(origin: &Arc<Origin>, address: Address, receiver: Option<Identity>) -> Self {
        let receiver = receiver.map(|identity| identity.token);
        let header =
            Header { cluster_id: origin.cluster_id.clone(), sender: origin.node, identity: origin.identity, lineage: None, receiver };
        Self { origin: Arc::clone(origin), header, peer: origin.peer(address, "") }
    }

    /// See [`Peer::expecting`].
    fn expecting(self, node: u64) -> Self {
        Self { peer: self.peer.expecting(&self.origin.cluster_id, broker_id(node)), ..self }
    }

    /// See [`Peer::relaying`].
    pub(super) fn relaying(self) -> Self {
        Self { peer: self.peer.relaying(), ..self }
    }

    pub(super) fn is_relay(&self) -> bool {
        self.peer.is_relay()
    }

    pub(super) fn address(&self) -> &Address {
        self.peer.address()
    }

    /// `extra`: how long the receiver may take beyond the request timeout.
    pub(super) async fn call(&mut self, request: &Request, extra: Duration) -> Result<Response, CallError> {
        let result = self.call_quietly(request, extra).await;
        if let Err(error @ (CallError::Refused(_) | CallError::OtherCluster { .. } | CallError::OtherLineage)) = &result
            && self.origin.is_warning_due(&self.address().to_string())
        {
            tracing::warn!(address = %self.address(), reason = %error, "quorum_request_refused");
        }
        result
    }

    /// As [`Link::call`], without logging a refusal.
    pub(super) async fn call_quietly(&mut self, request: &Request, extra: Duration) -> Result<Response, CallError> {
        self.header.lineage = self.origin.lineage();
        let (header, timeout) = (&self.header, self.origin.request_timeout + extra);
        let body = self.peer.call_encoded(|out, correlation_id| rpc::encode_request(out, correlation_id, header, request), timeout).await?;
        let error = match rpc::decode_response(&body)? {
            Response::Refused(reason) => CallError::Refused(reason),
            Response::OtherCluster(theirs) => CallError::OtherCluster { theirs, ours: self.origin.cluster_id.clone() },
            Response::OtherLineage => CallError::OtherLineage,
            Response::Superseded => {
                self.origin.is_superseded.send_replace(true);
                CallError::Refused("the quorum was recovered without this node".to_owned())
            }
            response => return Ok(response),
        };
        Err(error)
    }

    pub(super) async fn status(&mut self) -> Result<Status, CallError> {
        match self.call(&Request::Status, Duration::ZERO).await? {
            Response::Status(status) => Ok(status),
            _ => Err(CallError::Unexpected),
        }
    }

    /// Returns when the idle connection has closed.
    pub(super) async fn closed(&mut self) {
        self.peer.closed().await;
    }
}

#[derive(Debug)]
pub(super) struct Network(pub(super) Arc<Origin>);

impl RaftNetworkFactory<Types> for Network {
    type Network = VoterLink;

    async fn new_client(&mut self, target: u64, voter: &Voter) -> VoterLink {
        VoterLink { origin: Arc::clone(&self.0), target, voter: voter.clone(), link: None, matched: None, unreachable_since: None }
    }
}

/// openraft's connection to one voter. A leader keeps it for the whole term.
#[derive(Debug)]
pub(super) struct VoterLink {
    origin: Arc<Origin>,
    target: u64,
    voter: Voter,
    link: Option<Link>,
    /// The last entry that the voter has acknowledged.
    matched: Option<LogId>,
    unreachable_since: Option<Duration>,
}

/// A voter that is unreachable for less than this may only be restarting.
const RESTART_TIME: Duration = Duration::from_secs(30);

impl VoterLink {
    async fn call(&mut self, request: Request, extra: Duration) -> Result<Response, Unreachable<Types>> {
        let (origin, target) = (&self.origin, self.target);
        // The voter may have moved since openraft created this link.
        let address = origin.address_of(target).or_else(|| Some(self.voter.endpoint.clone()?.address));
        let address = address.ok_or_else(|| Unreachable::new(&CallError::NoAddress))?;
        self.link.take_if(|link| *link.address() != address);
        let link = self.link.get_or_insert_with(|| Link::new(origin, address, Some(self.voter.identity)).expecting(target));
        let result = link.call(&request, extra).await;
        self.unreachable_since.take_if(|_| result.is_ok());
        result.map_err(|error| {
            // A call that fails on an old connection says nothing about the voter's state now.
            let is_unreachable = matches!(error, CallError::Peer(PeerError::Connect(_) | PeerError::TimedOut(_)));
            if is_unreachable && origin.is_warning_due(&format!("unreachable voter {target}")) {
                let now = origin.os.clock.monotonic();
                if now.saturating_sub(*self.unreachable_since.get_or_insert(now)) < RESTART_TIME {
                    tracing::info!(voter = target, address = %link.address(), reason = %error, "quorum_voter_unreachable");
                } else {
                    tracing::warn!(voter = target, address = %link.address(), reason = %error, "quorum_voter_unreachable");
                }
            }
            Unreachable::new(&error)
        })
    }

    async fn call_vote(&mut self, request: Request) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.call(request, Duration::ZERO).await? {
            Response::Vote(response) => Ok(response),
            _ => Err(unexpected().into()),
        }
    }

    async fn send_snapshot(&mut self, vote: Ballot, snapshot: &Snapshot) -> Result<SnapshotResponse<Types>, Unreachable<Types>> {
        let (chunk_bytes, timeout) = (self.origin.snapshot_chunk_bytes, self.origin.request_timeout);
        // openraft logs an error for each failed attempt, so a voter that is down is awaited here.
        while self.call(Request::Status, Duration::ZERO).await.is_err() {
            self.origin.os.clock.sleep(timeout / 8).await;
        }
        for position in (0..snapshot.bytes.len()).step_by(chunk_bytes) {
            let is_last = snapshot.bytes.len() - position <= chunk_bytes;
            let extra = if is_last { timeout * SNAPSHOT_TIMEOUT_FACTOR } else { Duration::ZERO };
            match self.call(Request::InstallSnapshot(vote, snapshot.chunk(position, chunk_bytes)), extra).await? {
                Response::Done => {}
                Response::Installed(vote) => return Ok(SnapshotResponse::new(vote)),
                _ => break,
            }
        }
        Err(unexpected())
    }
}

fn unexpected() -> Unreachable<Types> {
    Unreachable::new(&CallError::Unexpected)
}

impl RaftNetworkV2<Types> for VoterLink {
    type SnapshotData = Snapshot;

    async fn append_entries(&mut self, request: AppendEntriesRequest<Types>, _: RPCOption) -> Result<AppendResult<Types>, RPCError<Types>> {
        let (previous, last) = (request.prev_log_id, request.entries.last().map(|entry| entry.log_id));
        let Response::Append(response) = self.call(Request::Append(request), Duration::ZERO).await? else {
            return Err(unexpected().into());
        };
        match response {
            Appended::Success => {
                self.matched = last.or(previous);
                Ok(Ok(self.matched))
            }
            Appended::PartialSuccess(matching) => Ok(Ok(matching)),
            Appended::Conflict => {
                let log_id = previous.ok_or_else(unexpected)?;
                if previous <= self.matched {
                    let hint = "its metadata log is damaged or an older copy; it is replicated again";
                    tracing::warn!(voter = self.target, hint, "quorum_voter_lost_entries");
                    self.matched = None;
                }
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            Appended::HigherVote(vote) => Ok(Err(AppendError::HigherVote(vote))),
        }
    }

    async fn vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call_vote(Request::Vote(request)).await
    }

    async fn pre_vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.call_vote(Request::PreVote(request)).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Ballot,
        snapshot: SnapshotOf<Types, Snapshot>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, &snapshot.snapshot) => sent.map_err(StreamingError::Unreachable),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        self.call(Request::TransferLeader(request), Duration::ZERO).await?;
        Ok(Ok(()))
    }
}
