//! A snapshot of the metadata: the file `milena-snapshot`, whose bytes also travel between nodes.
//!
//! ```text
//! membership   the last membership entry, with its own offset and epoch
//! records      entries of up to 1,000 records that rebuild the image
//! end          an empty entry (LeaderChange)
//! ```
//!
//! Each part is a checksummed batch in the format of `entry`. The records and the end carry the offset and epoch of the last entry
//! that the snapshot includes. The file is replaced atomically, so there is at most one.

use std::io;
use std::path::Path;

use bytes::Bytes;
use milena_engine::metadata::{Image, Record};
use milena_os::disk::Disk;
use openraft::EntryPayload;
use openraft::type_config::alias::SnapshotMetaOf;

use super::entry;
use super::types::{Facts, LogId, Payload, RaftEntry, StoredMembership, Types, place};

pub(super) const FILE: &str = "milena-snapshot";
const RECORDS_PER_BATCH: usize = 1000;
/// A node refuses to receive a larger snapshot. It holds about ten million partitions.
pub(super) const MAX_BYTES: usize = 1 << 30;

/// The state after applying a prefix of the log.
#[derive(Debug, Clone, Default)]
pub(super) struct Applied {
    pub(super) image: Image,
    pub(super) log_id: Option<LogId>,
    pub(super) membership: StoredMembership,
}

/// A state together with its encoding. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Snapshot {
    pub(super) state: Applied,
    pub(super) bytes: Bytes,
}

impl Snapshot {
    pub(super) fn encode(state: Applied) -> io::Result<Self> {
        let mut bytes = vec![];
        let mut push =
            |log_id: LogId, payload: Payload| entry::encode(&RaftEntry { log_id, payload }, 0, 0).map(|batch| bytes.extend(batch));
        if let Some(log_id) = *state.membership.log_id() {
            push(log_id, EntryPayload::Membership(state.membership.membership().clone()))?;
        }
        if let Some(log_id) = state.log_id {
            let mut records = state.image.records().peekable();
            while records.peek().is_some() {
                let batch: Vec<Record> = records.by_ref().take(RECORDS_PER_BATCH).collect();
                push(log_id, EntryPayload::Normal(Facts(batch.into())))?;
            }
            push(log_id, EntryPayload::Blank)?;
        }
        Ok(Self { state, bytes: bytes.into() })
    }

    /// Errors: `InvalidData` if the bytes are corrupt or incomplete.
    pub(super) fn decode(bytes: Bytes) -> io::Result<Self> {
        let invalid = |reason: &str| io::Error::new(io::ErrorKind::InvalidData, format!("the metadata snapshot {reason}"));
        let mut state = Applied::default();
        for decoded in entry::decode_all(&bytes) {
            let (RaftEntry { log_id, payload }, _) = decoded?;
            if state.log_id.is_some() {
                return Err(invalid("continues after its end"));
            }
            match payload {
                EntryPayload::Membership(membership) => state.membership = StoredMembership::new(Some(log_id), membership),
                EntryPayload::Normal(facts) => facts.0.iter().for_each(|record| state.image.apply(record)),
                EntryPayload::Blank => state.log_id = Some(log_id),
            }
        }
        let last = state.log_id.ok_or_else(|| invalid("is incomplete"))?;
        let (offset, leader_epoch) = place(&last)?;
        state.image.end_entry(offset, leader_epoch);
        Ok(Self { state, bytes })
    }

    pub(super) fn read(disk: &Disk, folder: &Path) -> io::Result<Option<Self>> {
        match disk.read(&folder.join(FILE)) {
            Ok(bytes) => Self::decode(bytes.into()).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) fn meta(&self) -> SnapshotMetaOf<Types> {
        SnapshotMetaOf::<Types> { last_log_id: self.state.log_id, last_membership: self.state.membership.clone() }
    }

    pub(super) fn into_raft(self) -> openraft::type_config::alias::SnapshotOf<Types, Self> {
        openraft::Snapshot { meta: self.meta(), snapshot: self }
    }

    /// Up to `max_bytes` from `position` on.
    pub(super) fn chunk(&self, position: usize, max_bytes: usize) -> Chunk {
        let position = position.min(self.bytes.len());
        let bytes = self.bytes.slice(position..position.saturating_add(max_bytes).min(self.bytes.len()));
        Chunk { last: self.state.log_id, size: self.bytes.len(), position, bytes }
    }
}

/// A part of the snapshot that ends with the entry `last` and has `size` bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Chunk {
    pub(super) last: Option<LogId>,
    pub(super) size: usize,
    pub(super) position: usize,
    pub(super) bytes: Bytes,
}

/// A snapshot that is being received.
#[derive(Debug, Default)]
pub(super) struct Download {
    last: Option<LogId>,
    bytes: Vec<u8>,
}

impl Download {
    /// Adds the next chunk and returns all bytes if it was the last. A chunk at position 0 starts over.
    pub(super) fn add(&mut self, chunk: &Chunk) -> io::Result<Option<Bytes>> {
        if chunk.position == 0 {
            *self = Self { last: chunk.last, bytes: vec![] };
        }
        let end = chunk.position.saturating_add(chunk.bytes.len());
        if chunk.size > MAX_BYTES {
            return Err(io::Error::other(format!("a metadata snapshot of {} bytes exceeds the limit of {MAX_BYTES}", chunk.size)));
        }
        if (chunk.last, chunk.position) != (self.last, self.bytes.len()) || end > chunk.size || chunk.bytes.is_empty() {
            return Err(io::Error::other("the chunk does not continue the snapshot that is being received"));
        }
        self.bytes.extend_from_slice(&chunk.bytes);
        Ok((end == chunk.size).then(|| std::mem::take(self).bytes.into()))
    }

    pub(super) fn position(&self) -> usize {
        self.bytes.len()
    }
}

#[cfg(test)]
mod tests {
    use milena_engine::types::{LeaderEpoch, Offset};

    use super::*;

    fn snapshot() -> Snapshot {
        let mut image = Image::default();
        (0..2500).for_each(|number| image.apply(&Record::FeatureLevel { name: format!("feature-{number}"), level: 1 }));
        image.end_entry(Offset(9), LeaderEpoch(3));
        Snapshot::encode(Applied { image, log_id: Some(LogId::new(3.into(), 9)), ..Applied::default() }).expect("encodable")
    }

    #[test]
    fn a_snapshot_is_received_in_chunks() {
        let (snapshot, mut download) = (snapshot(), Download::default());
        assert!(download.add(&snapshot.chunk(5, 100)).is_err(), "out of order");
        assert!(download.add(&Chunk { size: MAX_BYTES + 1, ..snapshot.chunk(0, 100) }).is_err(), "too large");
        let bytes = loop {
            if let Some(bytes) = download.add(&snapshot.chunk(download.position(), 4096)).expect("in order") {
                break bytes;
            }
        };
        assert_eq!(Snapshot::decode(bytes).expect("intact").state.image, snapshot.state.image);
    }

    #[test]
    fn a_truncated_or_corrupt_snapshot_is_refused() {
        let bytes = snapshot().bytes;
        let end = entry::decode_all(&bytes).last().expect("an end").expect("intact").1;
        let mut corrupt = bytes.to_vec();
        corrupt[200] ^= 1;
        for bad in [Bytes::new(), bytes.slice(..bytes.len() - end), bytes.slice(..bytes.len() - 1), corrupt.into()] {
            assert_eq!(Snapshot::decode(bad).expect_err("refused").kind(), io::ErrorKind::InvalidData);
        }
    }
}
