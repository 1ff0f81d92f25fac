//! Stops a reader whose next records were deleted before it read them.

use std::slice::from_ref;

use milena_client::{Consumer, ErrorCode, SeekTo};

use super::halts::{Halts, SKIP_RECORDS};
use crate::{Error, Result, TopicPartition};

/// What has become of a position outside its partition.
pub(crate) enum Gap {
    /// The reader continues at the partition's start, without this many offsets.
    Passed(usize),
    /// The partition must stop.
    Open(Error),
}

/// The partition whose position is outside it, if `error` says so.
pub(crate) fn out_of_range(error: &milena_client::Error) -> Option<TopicPartition> {
    error.partition().filter(|_| error.code() == Some(ErrorCode::OffsetOutOfRange)).cloned()
}

/// Without `has_begun`, the position is only the start that the partition had a moment ago.
pub(crate) async fn resolve(consumer: &Consumer, halts: &Halts, partition: &TopicPartition, has_begun: bool) -> Result<Gap> {
    let start = consumer.beginning_offsets(from_ref(partition)).await?[partition];
    let position = consumer.positions().get(partition).map(|position| position.offset);
    let mut missing = 0;
    match position.filter(|_| has_begun) {
        Some(first) if first < start => {
            let error = Error::data(format_args!("the offsets {first} to {} of {partition} were deleted before they were read", start - 1));
            if !halts.skips(partition, first, &error) {
                let remedy = format!("to continue without them, add {partition}@{first} to {}", SKIP_RECORDS.name);
                return Ok(Gap::Open(error.with_remedy(remedy)));
            }
            missing = usize::try_from(start - first).unwrap_or(usize::MAX);
        }
        Some(offset) => tracing::warn!(%partition, offset, "offset_out_of_range"),
        None => {}
    }
    consumer.seek(partition, SeekTo::Offset(start))?;
    Ok(Gap::Passed(missing))
}
