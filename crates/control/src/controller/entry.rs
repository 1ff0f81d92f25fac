//! One entry of the metadata log in bytes: one record in one batch of its own.
//!
//! ```text
//! batch   magic 2, uncompressed; base offset = index, partition leader epoch = term
//! value   of a decision        the list of its facts (`engine/metadata/record/codec`), no key
//!         of a membership      control record KRaftVoters (6): id, directory and endpoint of each node
//!         of a term's start    control record LeaderChange (2): who leads
//! ```
//!
//! A node of a membership has three tagged fields of Milena's. Tag 10000 is its token (16 bytes), if that differs from its directory id.
//! Tag 10001 is one byte whose bit `n` says that it belongs to voter set `n`, if that is not 1: 0 for a learner, 2 or 3 in a joint
//! configuration. Tag 10002 is the lineage of the log (16 bytes).

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use milena_engine::metadata::{EntryError, Record, decode_entry, encode_entry};
use milena_node::runtime::peer::Address;
use milena_protocol::batch::control::control_batch;
use milena_protocol::batch::{BatchBuilder, BatchOptions, BuildError, ControlType, RawBatch, RecordsError, batches};
use milena_protocol::records::control::leader_change_message::LeaderChangeMessage;
use milena_protocol::records::control::voters_record::{Endpoint, Voter as WireVoter, VotersRecord};
use milena_protocol::{Cursor, DecodeError, EncodeError, Encoder, RawTaggedField, Uuid};
use openraft::EntryPayload;

use super::types::{Facts, Identity, LogId, Membership, Payload, RaftEntry, Voter, VoterEndpoint, place};

const TOKEN_TAG: u32 = 10_000;
const SETS_TAG: u32 = 10_001;
const LINEAGE_TAG: u32 = 10_002;
/// A joint configuration has two voter sets.
const MAX_SETS: usize = 2;

/// Why a stored batch is no entry, or an entry has no batch.
#[derive(Debug, thiserror::Error)]
pub(super) enum EntryFormatError {
    #[error("entry {index} is not one record in a batch of its own")]
    NotOneRecord { index: i64 },
    #[error("entry {index}: {source}")]
    Records { index: i64, source: RecordsError },
    #[error("entry {index}: {source}")]
    Facts { index: i64, source: EntryError },
    #[error("entry {index} is a control record of a type that the metadata log does not support")]
    Control { index: i64 },
    #[error("entry {index}: {source}")]
    Decode { index: i64, source: DecodeError },
    #[error("the metadata records cannot be encoded: {0}")]
    Encode(#[from] EncodeError),
    #[error(transparent)]
    Build(#[from] BuildError),
    #[error("the membership is invalid")]
    Membership,
    #[error("a batch is incomplete or has a wrong checksum")]
    Corrupt,
    #[error("the entry has {size} bytes; a quorum replicates at most {limit}")]
    TooLarge { size: usize, limit: usize },
    #[error(transparent)]
    Place(#[from] io::Error),
}

impl From<EntryFormatError> for io::Error {
    fn from(error: EntryFormatError) -> Self {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// The batch of an entry. `leader`: who made it; `timestamp`: ms since 1970.
pub(super) fn encode(entry: &RaftEntry, leader: u64, timestamp: i64) -> Result<Vec<u8>, EntryFormatError> {
    let (offset, leader_epoch) = place(&entry.log_id)?;
    let options = BatchOptions { base_offset: offset.get(), partition_leader_epoch: leader_epoch.get(), ..BatchOptions::default() };
    match &entry.payload {
        EntryPayload::Normal(facts) => Ok(decision(options, timestamp, &facts.0)?.build()),
        EntryPayload::Membership(membership) => {
            let mut value = Encoder::new();
            voters(membership)?.encode(&mut value, VotersRecord::HIGHEST)?;
            Ok(control_batch(options, timestamp, ControlType::KRaftVoters, &value.buf))
        }
        EntryPayload::Blank => {
            let mut value = Encoder::new();
            let leader_id = i32::try_from(leader).map_err(io::Error::other)?;
            // Version 0 is what Kafka writes.
            LeaderChangeMessage { leader_id, ..LeaderChangeMessage::default() }.encode(&mut value, 0)?;
            Ok(control_batch(options, timestamp, ControlType::LeaderChange, &value.buf))
        }
    }
}

fn decision(options: BatchOptions, timestamp: i64, facts: &[Record]) -> Result<BatchBuilder, EntryFormatError> {
    let mut builder = BatchBuilder::new(options);
    builder.append(timestamp, None, Some(&encode_entry(facts)?), &[])?;
    Ok(builder)
}

/// Checks that a decision can be encoded, in at most `limit` bytes.
pub(super) fn check(facts: &[Record], limit: usize) -> Result<(), EntryFormatError> {
    let size = decision(BatchOptions::default(), 0, facts)?.uncompressed_size();
    if size > limit { Err(EntryFormatError::TooLarge { size, limit }) } else { Ok(()) }
}

fn voters(membership: &Membership) -> Result<VotersRecord, EntryFormatError> {
    let sets = Some(membership.get_joint_config()).filter(|sets| sets.len() <= MAX_SETS).ok_or(EntryFormatError::Membership)?;
    let mut voters = vec![];
    for (id, Voter { identity, endpoint, lineage }) in membership.nodes() {
        let in_sets: u8 = sets.iter().enumerate().map(|(at, set)| u8::from(set.contains(id)) << at).sum();
        let token = (identity.token != identity.directory).then(|| RawTaggedField { tag: TOKEN_TAG, data: identity.token.to_vec().into() });
        let in_sets = (in_sets != 1).then(|| RawTaggedField { tag: SETS_TAG, data: vec![in_sets].into() });
        let lineage = lineage.map(|lineage| RawTaggedField { tag: LINEAGE_TAG, data: lineage.to_vec().into() });
        let endpoint = endpoint.clone().map(|VoterEndpoint { listener, address }| Endpoint {
            name: listener,
            host: address.host,
            port: address.port,
            ..Endpoint::default()
        });
        voters.push(WireVoter {
            voter_id: i32::try_from(*id).map_err(io::Error::other)?,
            voter_directory_id: Uuid(identity.directory),
            endpoints: endpoint.into_iter().collect(),
            unknown_tagged_fields: token.into_iter().chain(in_sets).chain(lineage).collect(),
            ..WireVoter::default()
        });
    }
    Ok(VotersRecord { voters, ..VotersRecord::default() })
}

/// The entries of consecutive batches, each with its size. Verifies their checksums.
pub(super) fn decode_all(bytes: &[u8]) -> impl Iterator<Item = Result<(RaftEntry, usize), EntryFormatError>> {
    let (mut batches, mut rest) = (batches(bytes), bytes.len());
    std::iter::from_fn(move || {
        let batch = (rest > 0).then(|| batches.next().and_then(Result::ok).filter(|batch| batch.checksum_matches()))?;
        rest = batch.map_or(0, |batch| rest - batch.bytes().len());
        Some(batch.ok_or(EntryFormatError::Corrupt).and_then(|batch| Ok((decode(batch)?, batch.bytes().len()))))
    })
}

/// The term and index of a batch's entry.
pub(super) fn log_id(batch: RawBatch<'_>) -> Result<LogId, EntryFormatError> {
    let index = batch.first_field();
    let header = batch.header().map_err(|error| EntryFormatError::Records { index, source: error.into() })?;
    let number = |value: i64| u64::try_from(value).map_err(|_| EntryFormatError::NotOneRecord { index });
    Ok(LogId::new(number(header.partition_leader_epoch.into())?.into(), number(index)?))
}

/// The entry of a batch whose checksum holds.
pub(super) fn decode(batch: RawBatch<'_>) -> Result<RaftEntry, EntryFormatError> {
    let index = batch.first_field();
    let records_error = |source| EntryFormatError::Records { index, source };
    let header = batch.header().map_err(|error| records_error(error.into()))?;
    let mut scratch = vec![];
    let mut records = batch.records(0, &mut scratch).map_err(records_error)?;
    let record = records.next().ok_or(EntryFormatError::NotOneRecord { index })?.map_err(records_error)?;
    let (Some(value), 1, 0) = (record.value, header.records_count, header.last_offset_delta) else {
        return Err(EntryFormatError::NotOneRecord { index });
    };
    let payload = if header.is_control() {
        control(index, record.key.unwrap_or_default(), value)?
    } else {
        let facts = decode_entry(value).map_err(|source| EntryFormatError::Facts { index, source })?;
        EntryPayload::Normal(Facts(facts.into()))
    };
    Ok(RaftEntry { log_id: log_id(batch)?, payload })
}

fn control(index: i64, key: &[u8], value: &[u8]) -> Result<Payload, EntryFormatError> {
    match ControlType::of_key(key) {
        Some(ControlType::LeaderChange) => Ok(EntryPayload::Blank),
        Some(ControlType::KRaftVoters) => {
            let decode_error = |source| EntryFormatError::Decode { index, source };
            let record = VotersRecord::decode(&mut Cursor::new(value), VotersRecord::HIGHEST).map_err(decode_error)?;
            membership(index, &record)
        }
        _ => Err(EntryFormatError::Control { index }),
    }
}

fn membership(index: i64, record: &VotersRecord) -> Result<Payload, EntryFormatError> {
    let (mut nodes, mut sets) = (BTreeMap::new(), vec![BTreeSet::new(); MAX_SETS]);
    for voter in &record.voters {
        let id = u64::try_from(voter.voter_id).map_err(|_| EntryFormatError::Control { index })?;
        let tagged = |tag| voter.unknown_tagged_fields.iter().find(|field| field.tag == tag).map(|field| field.data.as_ref());
        let directory = voter.voter_directory_id.0;
        let token = tagged(TOKEN_TAG).map_or(Ok(directory), <[u8; 16]>::try_from).map_err(|_| EntryFormatError::Membership)?;
        let [in_sets] = tagged(SETS_TAG).map_or(Ok([1]), <[u8; 1]>::try_from).map_err(|_| EntryFormatError::Membership)?;
        let lineage = tagged(LINEAGE_TAG).map(<[u8; 16]>::try_from).transpose().map_err(|_| EntryFormatError::Membership)?;
        for (_, set) in sets.iter_mut().enumerate().filter(|(at, _)| in_sets >> at & 1 == 1) {
            set.insert(id);
        }
        let endpoint = voter.endpoints.first().map(|endpoint| VoterEndpoint {
            listener: endpoint.name.clone(),
            address: Address { host: endpoint.host.clone(), port: endpoint.port },
        });
        nodes.insert(id, Voter { identity: Identity { directory, token }, endpoint, lineage });
    }
    sets.retain(|set| !set.is_empty());
    let membership = Membership::new(sets, nodes).map_err(|_| EntryFormatError::Membership)?;
    Ok(EntryPayload::Membership(membership))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, payload: Payload) -> RaftEntry {
        RaftEntry { log_id: LogId::new(7.into(), index), payload }
    }

    fn lone(id: u64) -> Membership {
        Membership::new(
            vec![BTreeSet::from([id])],
            BTreeMap::from([(id, Voter { identity: Identity::of_directory([5; 16]), ..Voter::default() })]),
        )
        .expect("one voter")
    }

    fn joint_with_learner() -> Membership {
        let endpoint = VoterEndpoint { listener: "CONTROLLER".to_owned(), address: Address { host: "h".to_owned(), port: 9093 } };
        let voter = Voter { identity: Identity { directory: [5; 16], token: [6; 16] }, endpoint: Some(endpoint), lineage: Some([7; 16]) };
        let nodes: BTreeMap<u64, Voter> = (1..=4).map(|id| (id, voter.clone())).collect();
        Membership::new(vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 3])], nodes).expect("legal")
    }

    #[test]
    fn entries_come_back_as_they_were() {
        for payload in [
            EntryPayload::Blank,
            EntryPayload::Membership(lone(3)),
            EntryPayload::Membership(joint_with_learner()),
            EntryPayload::Normal(Facts(vec![Record::NoOp, Record::FeatureLevel { name: "f".to_owned(), level: 1 }].into())),
            EntryPayload::Normal(Facts(vec![].into())),
        ] {
            let entry = entry(41, payload);
            let bytes = encode(&entry, 3, 1_700_000_000_000).expect("has a form");
            let found = batches(&bytes).next().expect("whole").expect("sound");
            assert!(found.checksum_matches());
            let header = found.header().expect("sound");
            assert_eq!((header.base_offset, header.partition_leader_epoch, header.records_count), (41, 7, 1));
            assert_eq!(decode(found).expect("an entry"), entry);
        }
    }

    #[test]
    fn a_decision_above_the_limit_is_refused() {
        assert!(matches!(check(&vec![Record::NoOp; 100], 100), Err(EntryFormatError::TooLarge { .. })));
    }
}
