//! The records of `__share_group_state`, in Kafka's format (`protocol/facts/records/share_group_state.msg`).
//!
//! A snapshot holds the whole state of a share partition, an update holds changes, and a snapshot tombstone deletes it. `delivery`
//! describes the state batches. A state that is too large for one record is written as a snapshot with the empty tagged field 10000,
//! followed by updates. Such a *partial* snapshot is merged into the state instead of replacing it.

use milena_protocol::records::share_group_state::share_snapshot_key::ShareSnapshotKey;
use milena_protocol::records::share_group_state::share_snapshot_value::{self, ShareSnapshotValue};
use milena_protocol::records::share_group_state::share_update_key::ShareUpdateKey;
use milena_protocol::records::share_group_state::share_update_value::{self, ShareUpdateValue};
use milena_protocol::{Cursor, DecodeError, EncodeError, Encoder, RawTaggedField, Uuid};

use super::Change;
use crate::group::GroupId;
use crate::group::records::Encoded;
use crate::types::{LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicId};
use crate::{from_state_batch, to_state_batch};

const PARTIAL_TAG: u32 = 10_000;

/// Names a share partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShareKey {
    pub group: GroupId,
    pub topic: TopicId,
    pub partition: PartitionIndex,
}

/// The text that is hashed to find its share coordinator, and the key of FindCoordinator.
impl std::fmt::Display for ShareKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}:{}", self.group, Uuid(self.topic.0), self.partition)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub(super) key: ShareKey,
    /// `None` for a tombstone.
    pub(super) value: Option<Value>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Value {
    /// `None` in an update.
    pub(super) snapshot: Option<Snapshot>,
    pub(super) snapshot_epoch: i32,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) start: Offset,
    /// Written for Kafka. Replay counts the finished records itself.
    pub(super) finished: i32,
    pub(super) changes: Vec<Change>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Snapshot {
    pub(super) state_epoch: i32,
    pub(super) created: Timestamp,
    pub(super) written: Timestamp,
    pub(super) is_partial: bool,
}

impl Record {
    /// Appends the key and the value to `out`.
    pub fn encode(&self, out: &mut Encoder) -> Result<Encoded, EncodeError> {
        let start = out.size();
        let (group_id, topic_id, partition) = (self.key.group.to_string(), Uuid(self.key.topic.0), self.key.partition.get());
        if self.value.as_ref().is_some_and(|value| value.snapshot.is_none()) {
            ShareUpdateKey { group_id, topic_id, partition }.encode_framed(out)?;
        } else {
            ShareSnapshotKey { group_id, topic_id, partition }.encode_framed(out)?;
        }
        let middle = out.size();
        self.value.as_ref().map(|value| value.encode(out)).transpose()?;
        Ok(Encoded { key: start..middle, value: self.value.is_some().then(|| middle..out.size()) })
    }

    /// `None` for a record type that this release does not know.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, DecodeError> {
        let mut cursor = Cursor::new(key);
        let kind = cursor.i16();
        cursor.check()?;
        let value = match kind {
            ShareSnapshotKey::RECORD_ID => value.map(Value::decode_snapshot).transpose()?,
            ShareUpdateKey::RECORD_ID => value.map(Value::decode_update).transpose()?,
            _ => return Ok(None),
        };
        // Both keys have the same fields.
        let key = ShareSnapshotKey::decode(&mut cursor, 0)?;
        let key = ShareKey { group: key.group_id.into(), topic: TopicId(key.topic_id.0), partition: PartitionIndex(key.partition) };
        Ok(Some(Self { key, value }))
    }
}

impl Value {
    fn encode(&self, out: &mut Encoder) -> Result<(), EncodeError> {
        let (snapshot_epoch, leader_epoch, start_offset) = (self.snapshot_epoch, self.leader_epoch.get(), self.start.get());
        let delivery_complete_count = self.finished;
        let Some(snapshot) = self.snapshot else {
            let state_batches = self.changes.iter().map(|change| to_state_batch!(share_update_value::StateBatch, *change)).collect();
            return ShareUpdateValue {
                snapshot_epoch,
                leader_epoch,
                start_offset,
                delivery_complete_count,
                state_batches,
                ..Default::default()
            }
            .encode_framed(out, 0);
        };
        ShareSnapshotValue {
            snapshot_epoch,
            state_epoch: snapshot.state_epoch,
            leader_epoch,
            start_offset,
            delivery_complete_count,
            create_timestamp: snapshot.created.get(),
            write_timestamp: snapshot.written.get(),
            state_batches: self.changes.iter().map(|change| to_state_batch!(share_snapshot_value::StateBatch, *change)).collect(),
            unknown_tagged_fields: snapshot
                .is_partial
                .then(|| RawTaggedField { tag: PARTIAL_TAG, ..Default::default() })
                .into_iter()
                .collect(),
        }
        .encode_framed(out, 0)
    }

    fn decode_snapshot(bytes: &[u8]) -> Result<Self, DecodeError> {
        let value = ShareSnapshotValue::decode_framed(&mut Cursor::new(bytes))?;
        let snapshot = Snapshot {
            state_epoch: value.state_epoch,
            created: Timestamp(value.create_timestamp),
            written: Timestamp(value.write_timestamp),
            is_partial: value.unknown_tagged_fields.iter().any(|field| field.tag == PARTIAL_TAG),
        };
        Ok(Self {
            snapshot: Some(snapshot),
            snapshot_epoch: value.snapshot_epoch,
            leader_epoch: LeaderEpoch(value.leader_epoch),
            start: Offset(value.start_offset),
            finished: value.delivery_complete_count,
            changes: value.state_batches.iter().filter_map(|batch| from_state_batch!(batch)).collect(),
        })
    }

    fn decode_update(bytes: &[u8]) -> Result<Self, DecodeError> {
        let value = ShareUpdateValue::decode_framed(&mut Cursor::new(bytes))?;
        Ok(Self {
            snapshot: None,
            snapshot_epoch: value.snapshot_epoch,
            leader_epoch: LeaderEpoch(value.leader_epoch),
            start: Offset(value.start_offset),
            finished: value.delivery_complete_count,
            changes: value.state_batches.iter().filter_map(|batch| from_state_batch!(batch)).collect(),
        })
    }
}
