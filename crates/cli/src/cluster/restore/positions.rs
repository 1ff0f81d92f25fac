//! Finds the positions that the groups had at the recovery point, from the restored history of their commits.
//!
//! A reader commits a position after it has written its output. So a commit from before the recovery point covers only output that is
//! restored, and a restart from there repeats records at worst. That includes transactions, because an open one holds the point back.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use milena_admin::storage::restore::{CLOCK_MARGIN_MS, Restored};
use milena_admin::storage::verify::Verification;
use milena_client::{CommittedOffset, ConsumerRecord, TopicPartition};
use milena_protocol::records::consumer_offsets::offset_commit_key::OffsetCommitKey;
use milena_protocol::records::consumer_offsets::offset_commit_value::OffsetCommitValue;
use milena_protocol::records::share_group_state::share_snapshot_key::ShareSnapshotKey;
use milena_protocol::records::share_group_state::share_snapshot_value::ShareSnapshotValue;
use milena_protocol::records::share_group_state::share_update_key::ShareUpdateKey;
use milena_protocol::records::share_group_state::share_update_value::ShareUpdateValue;
use milena_protocol::{Cursor, Uuid};
use milena_support::CollectByInsert;

use super::state_topics::StateTopics;

const HISTORIES: [&str; 2] = ["__consumer_offsets", "__share_group_state"];
/// A share group has acknowledged or archived the record.
const FINISHED_STATES: [i8; 2] = [2, 4];

/// The commits of one group in one partition.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The latest position before the recovery point.
    pub(super) safe: Option<CommittedOffset>,
    /// Whether a commit follows `safe`.
    pub(super) has_later: bool,
}

/// By group and partition.
pub(super) type Histories = BTreeMap<String, BTreeMap<TopicPartition, History>>;

impl History {
    /// `position` is `None` for a deletion.
    fn add(&mut self, position: Option<CommittedOffset>, is_safe: bool) {
        self.has_later = !is_safe;
        if is_safe {
            self.safe = position;
        }
    }
}

/// The restored partition of an application whose records are the least recent.
pub(super) struct Oldest {
    pub(super) partition: TopicPartition,
    /// The time up to which it is complete. An unknown time counts as the oldest.
    pub(super) point_ms: Option<i64>,
}

/// Whether the store has commits of any group.
pub(super) fn has_commits(verification: &Verification) -> bool {
    HISTORIES.iter().flat_map(|topic| verification.of_topic(topic)).any(|partition| partition.stored.last_upload_ms.is_some())
}

pub(super) fn oldest(verification: &Verification) -> Option<Oldest> {
    let partitions = verification.partitions.iter().filter(|((topic, _), _)| !HISTORIES.contains(&topic.as_str()));
    // The manifest of a damaged partition still says where its uploads ended.
    let points = partitions.map(|((topic, index), it)| Oldest {
        partition: TopicPartition::new(topic.as_str(), *index),
        point_ms: it.complete_at_ms.or(it.stored.complete_at_ms),
    });
    points.min_by_key(|oldest| oldest.point_ms)
}

pub(super) async fn read(topics: &StateTopics, restored: &Restored, point_ms: i64) -> anyhow::Result<Histories> {
    let names: BTreeMap<Uuid, &str> =
        restored.verification.backup.topics.iter().map(|it| (Uuid(it.id), it.name.as_str())).collect_by_insert();
    let mut histories = Histories::new();
    for topic in HISTORIES {
        // A partition whose last upload preceded the recovery point has nothing to undo.
        let stored = restored.verification.of_topic(topic);
        let later = (0..).zip(stored).filter(|(_, it)| it.stored.last_upload_ms.is_some_and(|upload| upload > point_ms));
        let take = |record: ConsumerRecord| {
            let entry = if topic == HISTORIES[0] { committed_offset(&record) } else { start_offset(&record, &names) };
            let Some(Entry { group, partition, position }) = entry else { return };
            let is_safe = record.timestamp() <= point_ms - CLOCK_MARGIN_MS;
            histories.entry(group).or_default().entry(partition).or_default().add(position, is_safe);
        };
        topics.read_partitions(later.map(|(index, _)| TopicPartition::new(topic, index)).collect(), take).await?;
    }
    Ok(histories)
}

struct Entry {
    group: String,
    partition: TopicPartition,
    position: Option<CommittedOffset>,
}

/// `None` for the other kinds of record.
fn committed_offset(record: &ConsumerRecord) -> Option<Entry> {
    let key = OffsetCommitKey::decode_framed(&mut Cursor::new(&record.key_bytes()?)).ok()?;
    let value = record.value_bytes().and_then(|bytes| OffsetCommitValue::decode_framed(&mut Cursor::new(&bytes)).ok());
    let position = value.map(|value| {
        let mut position = CommittedOffset::new(value.offset);
        position.metadata = value.metadata;
        position
    });
    Some(Entry { group: key.group, partition: TopicPartition::new(key.topic, key.partition), position })
}

fn start_offset(record: &ConsumerRecord, names: &BTreeMap<Uuid, &str>) -> Option<Entry> {
    let (key, value) = (record.key_bytes()?, record.value_bytes().unwrap_or_default());
    let (key, start) = match ShareSnapshotKey::decode_framed(&mut Cursor::new(&key)) {
        Ok(key) => {
            let value = ShareSnapshotValue::decode_framed(&mut Cursor::new(&value)).ok();
            let start = value.map(|value| {
                let finished = value.state_batches.iter().filter(|batch| FINISHED_STATES.contains(&batch.delivery_state));
                first_unfinished(value.start_offset, finished.map(|batch| batch.first_offset..=batch.last_offset))
            });
            (key, start)
        }
        Err(_) => {
            let ShareUpdateKey { group_id, topic_id, partition } = ShareUpdateKey::decode_framed(&mut Cursor::new(&key)).ok()?;
            let start = ShareUpdateValue::decode_framed(&mut Cursor::new(&value)).ok().map(|value| {
                let finished = value.state_batches.iter().filter(|batch| FINISHED_STATES.contains(&batch.delivery_state));
                first_unfinished(value.start_offset, finished.map(|batch| batch.first_offset..=batch.last_offset))
            });
            (ShareSnapshotKey { group_id, topic_id, partition }, start)
        }
    };
    let partition = TopicPartition::new(*names.get(&key.topic_id)?, key.partition);
    Some(Entry { group: key.group_id, partition, position: start.filter(|start| *start >= 0).map(CommittedOffset::new) })
}

/// A record has the start offset from before its own acknowledgements.
fn first_unfinished(start: i64, finished: impl Iterator<Item = RangeInclusive<i64>>) -> i64 {
    finished.fold(start, |start, offsets| if offsets.contains(&start) { offsets.end() + 1 } else { start })
}
