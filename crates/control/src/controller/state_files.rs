//! The small JSON files in `__cluster_metadata-0`. Each is replaced atomically.
//!
//! `quorum-state` holds the vote in Kafka's format: `{"leaderId":1,"leaderEpoch":1,"votedId":1,"votedDirectoryId":"…","data_version":1}`.
//! `leaderEpoch` is the term, and `leaderId` equals `votedId` once that node is known to lead, else -1. Milena adds `milenaCrc`, the CRC-32C
//! of the vote; earlier releases ignore it, and their files lack it.
//!
//! `milena-log-state` holds a [`LogState`]. It is absent while the log is that of a sole voter and was never purged:
//! `{"version":1,"directoryId":"…","token":"…","shared":true,"purged":[OFFSET,EPOCH],"features":{"NAME":LEVEL},"initialVoters":[[ID,"HOST",PORT]]}`.
//! The optional `"credentials":[BYTE,…]` is a metadata log entry of SCRAM credential records.

use std::io;
use std::path::Path;

use milena_engine::metadata::{Record, decode_entry, encode_entry};
use milena_node::runtime::peer::Address;
use milena_os::disk::Disk;
use milena_protocol::Uuid;
use milena_protocol::hash::crc32c;
use serde_json::{Value, json};

use super::store::StoreError;
use super::types::{Ballot, Identity, LogId, term_of};

pub(super) const QUORUM_STATE: &str = "quorum-state";
pub(super) const LOG_STATE: &str = "milena-log-state";

/// What a node must remember about its copy of the log besides the entries.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct LogState {
    pub(super) identity: Identity,
    /// Whether another node may ever have held uncommitted entries of this log. From then on a restarted leader must win an election.
    pub(super) shared: bool,
    /// The last entry that was deleted from the log's start.
    pub(super) purged: Option<LogId>,
    pub(super) bootstrap: Bootstrap,
}

impl LogState {
    /// Compares everything but the bootstrap values, whose order is not stored.
    pub(super) fn same_as(&self, other: &Self) -> bool {
        (self.identity, self.shared, self.purged) == (other.identity, other.shared, other.purged)
    }
}

/// What `storage format` chose for a cluster that does not exist yet.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Bootstrap {
    /// The first controller appends these feature levels.
    pub(crate) features: Vec<(String, i16)>,
    /// The voters that found the quorum together; empty on a node that can only join.
    pub(crate) voters: Vec<(u64, Address)>,
    /// The SCRAM credentials of `--add-scram`, which the first controller appends with the feature levels.
    pub(crate) credentials: Vec<Record>,
}

pub(super) fn write_vote(disk: &Disk, folder: &Path, vote: &Ballot, voted_directory: [u8; 16]) -> io::Result<()> {
    let voted = i64::try_from(vote.leader_id.voted_for).map_err(io::Error::other)?;
    let state = json!({
        "leaderId": if vote.committed { voted } else { -1 },
        "leaderEpoch": vote.leader_id.term,
        "votedId": voted,
        "votedDirectoryId": Uuid(voted_directory).to_string(),
        "data_version": 1,
        "milenaCrc": vote_crc(vote, voted_directory),
    });
    disk.write_atomically(&folder.join(QUORUM_STATE), state.to_string().as_bytes())
}

fn vote_crc(vote: &Ballot, voted_directory: [u8; 16]) -> u32 {
    let (term, voted) = (vote.leader_id.term.to_be_bytes(), vote.leader_id.voted_for.to_be_bytes());
    crc32c(&[&term[..], &voted, &[u8::from(vote.committed)], &voted_directory].concat())
}

pub(super) fn write_log_state(disk: &Disk, folder: &Path, state: &LogState) -> io::Result<()> {
    let features: serde_json::Map<_, _> = state.bootstrap.features.iter().map(|(name, level)| (name.clone(), json!(level))).collect();
    let voters: Vec<_> = state.bootstrap.voters.iter().map(|(id, address)| json!([id, address.host, address.port])).collect();
    let credentials = &state.bootstrap.credentials;
    let mut state = json!({
        "version": 1,
        "directoryId": Uuid(state.identity.directory).to_string(),
        "token": Uuid(state.identity.token).to_string(),
        "shared": state.shared,
        "purged": state.purged.map(|purged| [purged.index, term_of(&purged)]),
        "features": features,
        "initialVoters": voters,
    });
    if !credentials.is_empty() {
        state["credentials"] = json!(encode_entry(credentials).map_err(io::Error::other)?);
    }
    disk.write_atomically(&folder.join(LOG_STATE), state.to_string().as_bytes())
}

/// The vote, and the directory id of the node that it is for.
pub(super) fn read_vote(disk: &Disk, folder: &Path) -> Result<(Ballot, [u8; 16]), StoreError> {
    let path = folder.join(QUORUM_STATE);
    let bytes = disk.read(&path).map_err(|source| StoreError::Io { path: path.clone(), source })?;
    parse_vote(&bytes).map_err(|reason| StoreError::QuorumState { path, reason })
}

pub(super) fn read_log_state(disk: &Disk, folder: &Path) -> Result<Option<LogState>, StoreError> {
    let path = folder.join(LOG_STATE);
    match disk.read(&path) {
        Ok(bytes) => match serde_json::from_slice(&bytes).ok().as_ref().and_then(parse_log_state) {
            Some(state) => Ok(Some(state)),
            None => Err(StoreError::QuorumState { path, reason: "it is corrupt, or not of version 1".to_owned() }),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(StoreError::Io { path, source }),
    }
}

fn parse_vote(bytes: &[u8]) -> Result<(Ballot, [u8; 16]), String> {
    let state: Value = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    let number = |name: &str| state.get(name).and_then(Value::as_i64).ok_or_else(|| format!("`{name}` is not a number"));
    let natural = |name: &str| number(name).and_then(|value| u64::try_from(value).map_err(|_| format!("`{name}` is negative")));
    if number("data_version")? != 1 {
        return Err("only `data_version` 1 is supported".to_owned());
    }
    let (term, voted) = (natural("leaderEpoch")?, natural("votedId")?);
    let vote = match number("leaderId")? {
        ..0 => Ballot::new(term, voted),
        leader if leader.unsigned_abs() == voted => Ballot::new_committed(term, voted),
        _ => return Err("`leaderId` differs from `votedId`".to_owned()),
    };
    let directory = uuid(&state, "votedDirectoryId").unwrap_or_default();
    if state.get("milenaCrc").is_some_and(|crc| crc.as_u64() != Some(vote_crc(&vote, directory).into())) {
        return Err("its checksum does not match".to_owned());
    }
    Ok((vote, directory))
}

fn parse_log_state(state: &Value) -> Option<LogState> {
    (state.get("version")?.as_u64()? == 1).then_some(())?;
    let purged = match state.get("purged")? {
        Value::Null => None,
        pair => Some(LogId::new(pair.get(1)?.as_u64()?.into(), pair.get(0)?.as_i64()?.try_into().ok()?)),
    };
    let feature = |(name, level): (&String, &Value)| Some((name.clone(), i16::try_from(level.as_i64()?).ok()?));
    let voter = |voter: &Value| {
        let address = Address { host: voter.get(1)?.as_str()?.to_owned(), port: u16::try_from(voter.get(2)?.as_u64()?).ok()? };
        Some((voter.get(0)?.as_u64()?, address))
    };
    let bootstrap = Bootstrap {
        features: state.get("features")?.as_object()?.iter().map(feature).collect::<Option<_>>()?,
        voters: state.get("initialVoters")?.as_array()?.iter().map(voter).collect::<Option<_>>()?,
        credentials: match state.get("credentials") {
            Some(bytes) => decode_entry(&serde_json::from_value::<Vec<u8>>(bytes.clone()).ok()?).ok()?,
            None => Vec::new(),
        },
    };
    let identity = Identity { directory: uuid(state, "directoryId")?, token: uuid(state, "token")? };
    Some(LogState { identity, shared: state.get("shared")?.as_bool()?, purged, bootstrap })
}

fn uuid(state: &Value, name: &str) -> Option<[u8; 16]> {
    Some(state.get(name)?.as_str()?.parse::<Uuid>().ok()?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_flipped_bit_changes_a_vote() {
        let (disk, folder) = (milena_os::Os::in_memory().disk, Path::new("/metadata"));
        disk.create_dir_all(folder).unwrap();
        for vote in [Ballot::new_committed(2, 1), Ballot::new(13, 3)] {
            write_vote(&disk, folder, &vote, [7; 16]).unwrap();
            let written = disk.read(&folder.join(QUORUM_STATE)).unwrap();
            assert_eq!(parse_vote(&written), Ok((vote, [7; 16])));
            for bit in 0..8 * written.len() {
                let mut bytes = written.clone();
                bytes[bit / 8] ^= 1 << (bit % 8);
                assert!(parse_vote(&bytes).ok().is_none_or(|found| found == (vote, [7; 16])), "{}", String::from_utf8_lossy(&bytes));
            }
        }
    }
}
