//! Where a seek moves a partition. That can depend on the offset at which the group has released it.

use std::collections::BTreeMap;

use milena_client::TopicPartition;
use milena_client::admin::{Admin, OffsetSpec};

use crate::lag;
use crate::partitions::{Offsets, look_up};

/// The committed offset of each partition, if it has one.
pub type Positions = BTreeMap<TopicPartition, Option<i64>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Destination {
    Offset(i64),
    /// The end of the log after the release, so that the group repeats nothing.
    End,
    /// This many offsets back from the release, but not before `log_start`.
    Back {
        count: i64,
        log_start: i64,
    },
    /// To `to`, if the group is still at `from`.
    Forward {
        from: i64,
        to: i64,
    },
    /// Past this record, if it is the next that the group would receive. The group may also be just past it, because some clients commit a
    /// record while their application still retries it.
    Past(i64),
}

/// Why a destination has no offset. Nothing is moved then.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Mismatch {
    #[error("the group is at offset {found} of {partition}, so it has passed offset {offset}")]
    Passed { partition: TopicPartition, offset: i64, found: i64 },
    #[error("the group has not committed the records before offset {offset} of {partition}; {}", position(*found))]
    NotReached { partition: TopicPartition, offset: i64, found: Option<i64> },
    #[error("{partition} has no record at offset {offset}: it begins at {start} and ends before {end}")]
    NoRecord { partition: TopicPartition, offset: i64, start: i64, end: i64 },
    #[error(
        "a transaction is open in {partition} from offset {start}, and a read_committed consumer waits there without failing; \
         `milena transactions blocking` names its producer"
    )]
    OpenTransaction { partition: TopicPartition, start: i64 },
    #[error("the leader of {0} did not report its offsets")]
    UnknownLog(TopicPartition),
    #[error("the leader of a partition did not report its offsets in time")]
    SlowLeader,
    #[error(transparent)]
    Client(#[from] milena_client::Error),
}

fn position(found: Option<i64>) -> String {
    found.map_or_else(|| "it has no offset there".to_owned(), |found| format!("it is at offset {found}"))
}

/// Refuses a skip that is wrong wherever the group releases the partition.
pub async fn check_skip(admin: &Admin, partition: &TopicPartition, offset: i64, committed: Option<i64>) -> Result<(), Mismatch> {
    let partitions = std::slice::from_ref(partition);
    let bound = |mut offsets: Offsets| offsets.remove(partition).ok_or_else(|| Mismatch::UnknownLog(partition.clone()));
    let start = bound(look_up(admin, partitions, OffsetSpec::Earliest).await?)?;
    let end = bound(look_up(admin, partitions, OffsetSpec::Latest).await?)?;
    if !(start..end).contains(&offset) {
        return Err(Mismatch::NoRecord { partition: partition.clone(), offset, start, end });
    }
    if let Some(found) = committed.filter(|found| *found > offset + 1) {
        return Err(Mismatch::Passed { partition: partition.clone(), offset, found });
    }
    let producers = admin.describe_producers(partitions).await?.remove(partition).transpose()?.unwrap_or_default();
    match producers.iter().filter_map(|producer| producer.transaction_start).min().filter(|start| *start <= offset) {
        Some(start) => Err(Mismatch::OpenTransaction { partition: partition.clone(), start }),
        None => Ok(()),
    }
}

/// The new offsets for a group that is at `positions`.
pub async fn resolve(
    admin: &Admin,
    destinations: &BTreeMap<TopicPartition, Destination>,
    positions: &Positions,
) -> Result<Offsets, Mismatch> {
    let to_end = Vec::from_iter(destinations.iter().filter(|(_, it)| **it == Destination::End).map(|(partition, _)| partition.clone()));
    let ends = if to_end.is_empty() { Offsets::new() } else { look_up(admin, &to_end, OffsetSpec::Latest).await? };
    let mut offsets = Offsets::new();
    for (partition, destination) in destinations {
        let found = positions.get(partition).copied().flatten();
        let offset = match *destination {
            Destination::Offset(offset) => offset,
            Destination::End => *ends.get(partition).ok_or_else(|| Mismatch::UnknownLog(partition.clone()))?,
            Destination::Back { count, log_start } => found.unwrap_or(log_start).saturating_sub(count).max(log_start),
            Destination::Forward { from, to } if found == Some(from) => to,
            Destination::Forward { from, .. } => return Err(elsewhere(partition, from, found)),
            Destination::Past(record) if is_next(admin, partition, record, found).await? => record + 1,
            Destination::Past(record) => return Err(elsewhere(partition, record, found)),
        };
        offsets.insert(partition.clone(), offset);
    }
    Ok(offsets)
}

/// The committed offset may be that of a transaction marker or an aborted record before `record`.
async fn is_next(admin: &Admin, partition: &TopicPartition, record: i64, found: Option<i64>) -> Result<bool, Mismatch> {
    let from = found.unwrap_or(0);
    if from >= record {
        return Ok(from - record <= 1);
    }
    let has_earlier = lag::has_record(admin, partition, from..record).await;
    Ok(!has_earlier.ok_or_else(|| Mismatch::UnknownLog(partition.clone()))?)
}

fn elsewhere(partition: &TopicPartition, offset: i64, found: Option<i64>) -> Mismatch {
    let partition = partition.clone();
    match found {
        Some(found) if found > offset => Mismatch::Passed { partition, offset, found },
        _ => Mismatch::NotReached { partition, offset, found },
    }
}
