//! The messages between members of the quorum. They travel over controller listeners under API keys that Kafka does not use.
//!
//! ```text
//! request    size i32, key i16, version i16 (0), correlation id i32, client id (null), header, body of the key
//! header     cluster id, sender's node id, directory id, token and lineage (optional), token of the intended receiver (optional)
//! response   size i32, correlation id i32, kind i8, body of the kind
//! ```
//!
//! Key 32021 wraps another request for a relay (`runtime/peer`).
//!
//! Numbers are big-endian. Strings, byte fields and lists have an i32 length, and an optional field starts with a boolean. Log
//! entries are the batches of `entry`. A decoded message satisfies the preconditions that openraft asserts.

#![cfg_attr(not(test), deny(clippy::indexing_slicing, clippy::unwrap_used, clippy::panic))]

use std::io;

use bytes::Bytes;
use milena_node::runtime::peer::Address;
use milena_protocol::{Cursor, Encoder, Uuid};
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest, VoteResponse};

use super::entry;
use super::snapshot::Chunk;
use super::types::{Ballot, Identity, LogId, RaftEntry, Types, VoterEndpoint, end_of, term_of};

const FIRST_KEY: i16 = 32_000;
const KEYS: std::ops::Range<i16> = FIRST_KEY..FIRST_KEY + 100;
const VERSION: i16 = 0;
const MAX_STRING_BYTES: usize = 1 << 15;
const MAX_VOTERS: usize = 1024;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) cluster_id: String,
    pub(super) sender: u64,
    pub(super) identity: Identity,
    /// Of the sender's log, unless that is empty.
    pub(super) lineage: Option<[u8; 16]>,
    /// The receiver refuses the request unless it has this token.
    pub(super) receiver: Option<[u8; 16]>,
}

#[derive(Debug)]
pub(super) enum Request {
    Status,
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    PreVote(VoteRequest<Types>),
    TransferLeader(TransferLeaderRequest<Types>),
    InstallSnapshot(Ballot, Chunk),
    /// An observer asks for the committed entries after `position`. With `wait`, the leader holds the request while there are none.
    Fetch {
        position: Option<LogId>,
        wait: bool,
    },
    /// An observer asks for the rest of the snapshot that ends with `last`.
    FetchSnapshot {
        last: Option<LogId>,
        position: usize,
    },
    /// A controller asks to be a voter at this endpoint.
    Join(VoterEndpoint),
    /// Asks for the receiver's health report.
    Report,
}

/// The answer to an append. It omits the log IDs that the request implies.
#[derive(Debug)]
pub(super) enum Appended {
    Success,
    /// With the last entry that was accepted. No release sends it.
    PartialSuccess(Option<LogId>),
    Conflict,
    HigherVote(Ballot),
}

#[derive(Debug)]
pub(super) enum Response {
    Done,
    Refused(String),
    /// The receiver belongs to the cluster with this id.
    OtherCluster(String),
    /// The receiver has the same cluster id, but a log of another lineage.
    OtherLineage,
    /// The receiver's quorum has replaced that of the sender.
    Superseded,
    /// With the leader's address, if it is known.
    NotLeader(Option<Address>),
    Status(Status),
    Append(Appended),
    Vote(VoteResponse<Types>),
    /// The receiver's vote after the last chunk.
    Installed(Ballot),
    Entries(AppendEntriesRequest<Types>),
    Snapshot(Ballot, Chunk),
    /// The fetch position is not a committed entry.
    Diverged,
    /// The JSON of `report`.
    Report(Bytes),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Status {
    pub(super) node: u64,
    pub(super) identity: Identity,
    pub(super) is_voter: bool,
    pub(super) is_leader: bool,
    /// The voters with which the node would found a quorum; empty once its log has an entry.
    pub(super) founders: Vec<u64>,
}

/// Whether `frame`, without its size, is a request of this protocol.
pub fn is_quorum_request(frame: &[u8]) -> bool {
    frame.first_chunk().is_some_and(|key| KEYS.contains(&i16::from_be_bytes(*key)))
}

/// Appends the request's frame without its size.
pub(super) fn encode_request(out: &mut Encoder, correlation_id: i32, header: &Header, request: &Request) -> io::Result<()> {
    let start = |out: &mut Encoder, key: i16| {
        out.i16(FIRST_KEY + key);
        out.i16(VERSION);
        out.i32(correlation_id);
        out.i16(-1);
        header.put(out)
    };
    match request {
        Request::Status => start(out, 0),
        Request::Append(request) => start(out, 1).and_then(|()| request.put(out)),
        Request::Vote(request) => start(out, 2).and_then(|()| request.put(out)),
        Request::PreVote(request) => start(out, 3).and_then(|()| request.put(out)),
        Request::TransferLeader(request) => {
            start(out, 4).and_then(|()| (*request.from_leader(), (*request.to_node_id(), request.last_log_id().copied())).put(out))
        }
        Request::InstallSnapshot(vote, chunk) => start(out, 5).and_then(|()| (*vote, chunk.clone()).put(out)),
        Request::Fetch { position, wait } => start(out, 6).and_then(|()| (*position, *wait).put(out)),
        Request::FetchSnapshot { last, position } => start(out, 7).and_then(|()| (*last, *position).put(out)),
        Request::Join(endpoint) => start(out, 8).and_then(|()| (endpoint.listener.clone(), endpoint.address.clone()).put(out)),
        Request::Report => start(out, 20),
    }
}

pub(super) fn decode_request(frame: &[u8]) -> io::Result<(Header, Request)> {
    let input = &mut Cursor::new(frame);
    let (key, version, _correlation_id, _null_client_id) = (input.i16(), input.i16(), input.i32(), input.i16());
    if version != VERSION {
        return Err(invalid(format!("version {version} is not supported; this node speaks version {VERSION}")));
    }
    let header = Header::take(input)?;
    let request = match key.saturating_sub(FIRST_KEY) {
        0 => Request::Status,
        1 => Request::Append(Field::take(input)?),
        2 => Request::Vote(Field::take(input)?),
        3 => Request::PreVote(Field::take(input)?),
        4 => Request::TransferLeader(TransferLeaderRequest::new(Field::take(input)?, Field::take(input)?, Field::take(input)?)),
        5 => Request::InstallSnapshot(Field::take(input)?, Field::take(input)?),
        6 => Request::Fetch { position: Field::take(input)?, wait: Field::take(input)? },
        7 => Request::FetchSnapshot { last: Field::take(input)?, position: Field::take(input)? },
        8 => Request::Join(VoterEndpoint { listener: Field::take(input)?, address: Field::take(input)? }),
        20 => Request::Report,
        _ => return Err(invalid(format!("API key {key} is not supported"))),
    };
    finish(input, (header, request))
}

/// Appends what follows the correlation id.
pub(super) fn encode_response(out: &mut Encoder, response: &Response) -> io::Result<()> {
    fn kind(out: &mut Encoder, kind: i8, body: &impl Field) -> io::Result<()> {
        out.i8(kind);
        body.put(out)
    }
    match response {
        Response::Done => kind(out, 0, &()),
        Response::Refused(reason) => kind(out, 1, reason),
        Response::OtherCluster(id) => kind(out, 2, id),
        Response::NotLeader(leader) => kind(out, 3, leader),
        Response::Status(status) => kind(out, 4, status),
        Response::Append(Appended::Success) => kind(out, 5, &()),
        Response::Append(Appended::PartialSuccess(matching)) => kind(out, 6, matching),
        Response::Append(Appended::Conflict) => kind(out, 7, &()),
        Response::Append(Appended::HigherVote(vote)) => kind(out, 8, vote),
        Response::Vote(response) => kind(out, 9, &(response.vote, (response.last_log_id, response.vote_granted))),
        Response::Installed(vote) => kind(out, 10, vote),
        Response::Entries(entries) => kind(out, 11, entries),
        Response::Snapshot(vote, chunk) => kind(out, 12, &(*vote, chunk.clone())),
        Response::Diverged => kind(out, 13, &()),
        Response::OtherLineage => kind(out, 14, &()),
        Response::Superseded => kind(out, 15, &()),
        Response::Report(json) => kind(out, 20, json),
    }
}

pub(super) fn decode_response(body: &[u8]) -> io::Result<Response> {
    let input = &mut Cursor::new(body);
    let response = match input.i8() {
        0 => Response::Done,
        1 => Response::Refused(Field::take(input)?),
        2 => Response::OtherCluster(Field::take(input)?),
        3 => Response::NotLeader(Field::take(input)?),
        4 => Response::Status(Field::take(input)?),
        5 => Response::Append(Appended::Success),
        6 => Response::Append(Appended::PartialSuccess(Field::take(input)?)),
        7 => Response::Append(Appended::Conflict),
        8 => Response::Append(Appended::HigherVote(Field::take(input)?)),
        9 => Response::Vote(VoteResponse::new(Ballot::take(input)?, Field::take(input)?, Field::take(input)?)),
        10 => Response::Installed(Field::take(input)?),
        11 => Response::Entries(Field::take(input)?),
        12 => Response::Snapshot(Field::take(input)?, Field::take(input)?),
        13 => Response::Diverged,
        14 => Response::OtherLineage,
        15 => Response::Superseded,
        20 => Response::Report(Field::take(input)?),
        kind => return Err(invalid(format!("unknown response kind {kind}"))),
    };
    finish(input, response)
}

fn finish<T>(input: &Cursor<'_>, message: T) -> io::Result<T> {
    input.check().map_err(invalid)?;
    if input.left() > 0 { Err(invalid("bytes follow the end of the message")) } else { Ok(message) }
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// A value with a wire form. A cursor that ran out of bytes yields zeros; `finish` reports it.
trait Field: Sized {
    fn put(&self, out: &mut Encoder) -> io::Result<()>;
    fn take(input: &mut Cursor<'_>) -> io::Result<Self>;
}

/// Implements [`Field`] for a value that is sent as one primitive.
macro_rules! primitive {
    ($type:ty, $primitive:ident) => {
        impl Field for $type {
            fn put(&self, out: &mut Encoder) -> io::Result<()> {
                (*self).try_into().map(|value| out.$primitive(value)).map_err(invalid)
            }

            fn take(input: &mut Cursor<'_>) -> io::Result<Self> {
                input.$primitive().try_into().map_err(invalid)
            }
        }
    };
}

// Node ids and terms.
primitive!(u64, i32);
primitive!(usize, i32);
primitive!(u16, u16);
primitive!(bool, bool);

/// Implements [`Field`] for a struct whose fields are sent in the given order.
macro_rules! fields {
    ($type:ty: $($field:ident),+) => {
        impl Field for $type {
            fn put(&self, out: &mut Encoder) -> io::Result<()> {
                $(self.$field.put(out)?;)+
                Ok(())
            }

            fn take(input: &mut Cursor<'_>) -> io::Result<Self> {
                Ok(Self { $($field: Field::take(input)?),+ })
            }
        }
    };
}

fields!(Header: cluster_id, sender, identity, lineage, receiver);
fields!(Identity: directory, token);
fields!(Address: host, port);
fields!(Status: node, identity, is_voter, is_leader, founders);
fields!(Chunk: last, size, position, bytes);

impl Field for () {
    fn put(&self, _: &mut Encoder) -> io::Result<()> {
        Ok(())
    }

    fn take(_: &mut Cursor<'_>) -> io::Result<Self> {
        Ok(())
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn put(&self, out: &mut Encoder) -> io::Result<()> {
        self.0.put(out).and_then(|()| self.1.put(out))
    }

    fn take(input: &mut Cursor<'_>) -> io::Result<Self> {
        Ok((A::take(input)?, B::take(input)?))
    }
}

impl<T: Field> Field for Option<T> {
    fn put(&self, out: &mut Encoder) -> io::Result<()> {
        out.bool(self.is_some());
        self.as_ref().map_or(Ok(()), |value| value.put(out))
    }

    fn take(input: &mut Cursor<'_>) -> io::Result<Self> {
        input.bool().then(|| T::take(input)).transpose()
    }
}

impl Field for [u8; 16] {
    fn put(&self, out: &mut Encoder) -> io::Result<()> {
        out.uuid(Uuid(*self));
        Ok(())
    }

    fn take(input: &mut Cursor<'_>) -> io::Result<Self> {
        Ok(input.uuid().0)
    }
}

impl Field for Vec<u64> {
    fn put(&self, out: &mut Encoder) -> io::Result<()> {
        self.len().put(out).and_then(|()| self.iter().try_for_each(|id| id.put(out)))
    }

    fn take(input: &mut Cursor<'_>) -> io::Result<Self> {
        let count = usize::take(input)?;
        if count > MAX_VOTERS { Err(invalid("too many voters")) } else { (0..count).map(|_| u64::take(input)).collect() }
    }
}

fn put_bytes(out: &mut Encoder, bytes: &[u8]) -> io::Result<()> {
    bytes.len().put(out).map(|()| out.buf.extend_from_slice(bytes))
}

fn take_bytes<'a>(input: &mut Cursor<'a>) -> io::Result<&'a [u8]> {
    let length = usize::take(input)?;
    input.check().map_err(invalid)?;
    let (bytes, rest) = input.rest().split_at_checked(length).ok_or_else(|| invalid("a field is longer than the message"))?;
    *input = Cursor::new(rest);
    Ok(bytes)
}

impl Field for Bytes {
    fn put(&self, out: &mut Encoder) -> io::Result<()> {
        put_bytes(out, self)
    }

    fn take(input: &mut Cursor<'_>) -> io::Result<Self> {
        take_bytes(input).map(Bytes::copy_from_slice)
    }
}

impl Field for String {
    fn put(&self, out: &mut Encoder) -> io::Result<()> {
        put_bytes(out, self.as_bytes())
    }

    fn take(input: &mut Cursor<'_>) -> io::Result<Self> {
        let bytes = take_bytes(input)?;
        if bytes.len() >= MAX_STRING_BYTES {
            Err(invalid("a string is too long"))
        } else {
            String::from_utf8(bytes.to_vec()).map_err(invalid)
        }
    }
}

impl Field for LogId {
    fn put(&self, out: &mut Encoder) -> io::Result<()> {
        term_of(self).put(out)?;
        i64::try_from(self.index).map(|index| out.i64(index)).map_err(invalid)
    }

    fn take(input: &mut Cursor<'_>) -> io::Result<Self> {
        Ok(Self::new(u64::take(input)?.into(), input.i64().try_into().map_err(invalid)?))
    }
}

impl Field for Ballot {
    fn put(&self, out: &mut Encoder) -> io::Result<()> {
        (self.leader_id.term, (self.leader_id.voted_for, self.committed)).put(out)
    }

    fn take(input: &mut Cursor<'_>) -> io::Result<Self> {
        let (term, (node, committed)): (u64, (u64, bool)) = Field::take(input)?;
        Ok(if committed { Self::new_committed(term, node) } else { Self::new(term, node) })
    }
}

impl Field for VoteRequest<Types> {
    fn put(&self, out: &mut Encoder) -> io::Result<()> {
        (self.vote, (self.last_log_id, self.leadership_transfer_from.is_some())).put(out)
    }

    fn take(input: &mut Cursor<'_>) -> io::Result<Self> {
        let mut request = Self::new(Field::take(input)?, Field::take(input)?);
        // The message does not name the leader that hands over, so the receiver replaces this vote.
        request.leadership_transfer_from = bool::take(input)?.then_some(request.vote);
        if request.vote.committed { Err(invalid("the candidate claims to lead already")) } else { Ok(request) }
    }
}

impl Field for AppendEntriesRequest<Types> {
    fn put(&self, out: &mut Encoder) -> io::Result<()> {
        (self.vote, (self.prev_log_id, self.leader_commit)).put(out)?;
        let batches = self.entries.iter().map(|entry| entry::encode(entry, self.vote.leader_id.voted_for, 0));
        put_bytes(out, &batches.collect::<Result<Vec<_>, _>>()?.concat())
    }

    fn take(input: &mut Cursor<'_>) -> io::Result<Self> {
        let (vote, (prev_log_id, leader_commit)): (Ballot, (Option<LogId>, Option<LogId>)) = Field::take(input)?;
        let entries: Vec<RaftEntry> = entry::decode_all(take_bytes(input)?).map(|decoded| Ok(decoded?.0)).collect::<io::Result<_>>()?;
        let mut last = prev_log_id;
        for entry in &entries {
            if entry.log_id.index != end_of(last) || Some(entry.log_id) <= last {
                return Err(invalid("the entries are not consecutive"));
            }
            last = Some(entry.log_id);
        }
        if !vote.committed || last.max(leader_commit).is_some_and(|last| term_of(&last) > vote.leader_id.term) {
            return Err(invalid("the entries are not from the leader of their epoch or a later one"));
        }
        Ok(Self { vote, prev_log_id, entries, leader_commit })
    }
}

#[cfg(test)]
mod tests {
    use milena_engine::metadata::Record;
    use milena_os::entropy::Random;
    use openraft::EntryPayload;

    use super::*;
    use crate::controller::types::Facts;

    fn log_id(index: u64) -> Option<LogId> {
        Some(LogId::new(3.into(), index))
    }

    fn append(first: u64) -> AppendEntriesRequest<Types> {
        let entry = |index| RaftEntry { log_id: LogId::new(3.into(), index), payload: EntryPayload::Normal(Facts([Record::NoOp].into())) };
        let entries = vec![entry(first), entry(first + 1)];
        AppendEntriesRequest { vote: Ballot::new_committed(4, 2), prev_log_id: log_id(6), entries, leader_commit: log_id(5) }
    }

    fn frame(request: &Request) -> Vec<u8> {
        let header = Header {
            cluster_id: "c".to_owned(),
            sender: 2,
            identity: Identity::of_directory([1; 16]),
            lineage: Some([3; 16]),
            receiver: Some([2; 16]),
        };
        let mut out = Encoder::new();
        encode_request(&mut out, 9, &header, request).expect("encodable");
        out.buf
    }

    fn body(response: &Response) -> Vec<u8> {
        let mut out = Encoder::new();
        encode_response(&mut out, response).expect("encodable");
        out.buf
    }

    fn messages() -> (Vec<Request>, Vec<Response>) {
        let (vote, address) = (Ballot::new(4, 2), Address { host: "h".to_owned(), port: 1 });
        let chunk = Chunk { last: log_id(6), size: 9, position: 3, bytes: Bytes::from_static(b"abc") };
        let requests = vec![
            Request::Status,
            Request::Report,
            Request::Append(append(7)),
            Request::Vote(VoteRequest { vote, last_log_id: log_id(6), leadership_transfer_from: Some(vote) }),
            Request::PreVote(VoteRequest::new(vote, None)),
            Request::TransferLeader(TransferLeaderRequest::new(vote, 3, log_id(6))),
            Request::InstallSnapshot(vote, chunk.clone()),
            Request::Fetch { position: log_id(1), wait: true },
            Request::FetchSnapshot { last: log_id(1), position: 5 },
            Request::Join(VoterEndpoint { listener: "CONTROLLER".to_owned(), address: address.clone() }),
        ];
        let responses = vec![
            Response::Done,
            Response::Report(Bytes::from_static(b"{}")),
            Response::Refused("why".to_owned()),
            Response::OtherCluster("id".to_owned()),
            Response::NotLeader(Some(address)),
            Response::Status(Status { node: 1, identity: Identity::default(), is_voter: true, is_leader: true, founders: vec![1, 2] }),
            Response::Append(Appended::Success),
            Response::Append(Appended::PartialSuccess(log_id(2))),
            Response::Append(Appended::Conflict),
            Response::Append(Appended::HigherVote(vote)),
            Response::Vote(VoteResponse::new(vote, log_id(2), true)),
            Response::Installed(vote),
            Response::Entries(append(7)),
            Response::Snapshot(vote, chunk),
            Response::Diverged,
            Response::OtherLineage,
            Response::Superseded,
        ];
        (requests, responses)
    }

    #[test]
    fn messages_round_trip() {
        let (requests, responses) = messages();
        for request in requests {
            assert!(is_quorum_request(&frame(&request)));
            assert_eq!(format!("{:?}", decode_request(&frame(&request)).expect("intact").1), format!("{request:?}"));
        }
        for response in responses {
            assert_eq!(format!("{:?}", decode_response(&body(&response)).expect("intact")), format!("{response:?}"));
        }
    }

    #[test]
    fn entries_that_do_not_follow_the_previous_one_are_refused() {
        assert!(decode_request(&frame(&Request::Append(append(8)))).is_err());
        assert!(decode_request(&frame(&Request::Append(AppendEntriesRequest { vote: Ballot::new_committed(2, 2), ..append(7) }))).is_err());
    }

    #[test]
    fn truncated_messages_are_refused_and_mutated_ones_do_not_panic() {
        let ((requests, responses), mut random) = (messages(), Random::new(1));
        let requests = requests.iter().map(|request| (frame(request), (|bytes| decode_request(bytes).is_ok()) as fn(&[u8]) -> bool));
        let responses = responses.iter().map(|response| (body(response), (|bytes| decode_response(bytes).is_ok()) as fn(&[u8]) -> bool));
        for (bytes, decodes) in requests.chain(responses) {
            assert!((0..bytes.len()).all(|length| !decodes(&bytes[..length])), "{bytes:?}");
            for _ in 0..500 {
                let mut mutated = bytes.clone();
                let at = random.below(bytes.len() as u64) as usize;
                random.fill(&mut mutated[at..=at]);
                decodes(&mutated);
            }
        }
    }
}
