//! The types that Milena gives openraft. One log entry is one decision; terms are leader epochs and indexes are offsets.

use std::fmt;
use std::io;
use std::sync::Arc;

use milena_engine::metadata::Record;
use milena_engine::types::{BrokerId, LeaderEpoch, Offset};
use milena_node::runtime::peer::Address;
use openraft::impls::{BoxedErrorSource, ChangeMembers, Entry, InlineBatch, ProgressResponder, Vote, leader_id_std};
use openraft::type_config::alias::{LogIdOf, StoredMembershipOf};
use openraft::{EntryPayload, RaftTypeConfig};
use openraft_rt::deterministic_rng::DeterministicRng;

use super::raft_runtime::OrderedRuntime;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Types;

/// Draws openraft's random numbers from a seed, so a simulation repeats. Calls that spawn tasks must run inside `Runtime::scope`.
pub(super) type Runtime = DeterministicRng<OrderedRuntime>;
pub(super) type LeaderId = leader_id_std::LeaderId<u64, u64>;
pub(super) type LogId = LogIdOf<Types>;
pub(super) type Payload = EntryPayload<Facts, Membership>;
pub(super) type RaftEntry = Entry<<LeaderId as openraft::vote::RaftLeaderId>::Committed, Payload>;
pub(super) type Ballot = Vote<LeaderId>;
pub(super) type Membership = openraft::Membership<u64, Voter>;
pub(super) type StoredMembership = StoredMembershipOf<Types>;

impl RaftTypeConfig for Types {
    type D = Facts;
    type R = ();
    type NodeId = u64;
    type Node = Voter;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Ballot;
    type Membership = Membership;
    type MembershipEdit = ChangeMembers<u64, Voter>;
    type Payload = Payload;
    type Entry = RaftEntry;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = ProgressResponder<Self, T>
    where
        T: Send + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = BoxedErrorSource;
}

/// The records of one decision.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Facts(pub(super) Arc<[Record]>);

impl fmt::Display for Facts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} facts", self.0.len())
    }
}

/// Identifies one copy of the metadata log. A node that lost its disk has another, and is not the voter that it was (KIP-853).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Identity {
    /// `directory.id` of the metadata directory.
    pub(crate) directory: [u8; 16],
    /// Random for each format. `--initial-controllers` prescribes the directory id, which therefore repeats after a second format.
    pub(crate) token: [u8; 16],
}

impl Identity {
    /// The identity of a log that was formatted for a sole voter.
    pub(super) fn of_directory(directory: [u8; 16]) -> Self {
        Self { directory, token: directory }
    }
}

/// A controller listener as other nodes reach it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterEndpoint {
    pub listener: String,
    pub address: Address,
}

/// What the membership records about a voter besides its id.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Voter {
    pub(super) identity: Identity,
    /// `None` until the quorum of a sole voter first grows.
    pub(super) endpoint: Option<VoterEndpoint>,
    /// See [`lineage_of`]. `None` until the quorum of a sole voter first grows.
    pub(super) lineage: Option<[u8; 16]>,
}

/// Identifies the history of a log: the token of the voter that founded it. Two clusters that were formatted with the same cluster id
/// reuse terms and indexes for different entries, so Raft alone would take one log for the other. `None` for an empty log.
pub(super) fn lineage_of(membership: &Membership) -> Option<[u8; 16]> {
    membership.nodes().next().map(|(_, voter)| voter.lineage.unwrap_or(voter.identity.token))
}

pub(super) fn term_of(log_id: &LogId) -> u64 {
    **log_id.committed_leader_id()
}

/// The index after `log_id`, or 0.
pub(super) fn end_of(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index + 1)
}

/// An entry's index and term as the log stores them.
pub(super) fn place(log_id: &LogId) -> io::Result<(Offset, LeaderEpoch)> {
    let beyond = |_| io::Error::other(format!("entry {log_id} is outside the range of log offsets"));
    let offset = i64::try_from(log_id.index).map_err(beyond)?;
    let leader_epoch = i32::try_from(term_of(log_id)).map_err(beyond)?;
    Ok((Offset(offset), LeaderEpoch(leader_epoch)))
}

/// Node ids are non-negative 32-bit numbers wherever they enter.
pub(super) fn broker_id(node: u64) -> BrokerId {
    BrokerId(i32::try_from(node).unwrap_or(i32::MAX))
}

pub(super) fn epoch_of(term: u64) -> i32 {
    i32::try_from(term).unwrap_or(i32::MAX)
}

pub(super) fn offset_of(index: u64) -> i64 {
    i64::try_from(index).unwrap_or(i64::MAX)
}
