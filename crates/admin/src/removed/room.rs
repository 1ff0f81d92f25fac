//! Stops a copy before it fills a disk, because the broker would then purge the records that are still to be copied.

use std::time::Duration;

use milena_client::admin::Admin;

use super::recover::{RecoverError, Target};
use crate::extension::{self, Request, Response, call_broker};

/// Other producers write too, so the brokers are asked again after this many bytes.
const STEP_BYTES_MAX: u64 = 16 << 20;
/// Left free for a new segment's files and for what other producers write during a step.
const MARGIN_BYTES: u64 = 4 << 20;
/// A record is written to the journal as well as to its segment.
const COPIES: u64 = 2;

/// How often a copy into a tiered topic asks again, and for how many pauses it waits until segments have left the disks.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSES_MAX: u32 = 600;

/// Returns how many bytes may be written to a partition of `target` before the next call, which is at least `needed`.
pub(super) async fn next_step(admin: &Admin, target: Target<'_>, index: i32, needed: u64) -> Result<u64, RecoverError> {
    for _ in 0..if target.is_tiered { PAUSES_MAX } else { 0 } {
        match step_now(admin, (target.name, index), needed).await {
            Err(RecoverError::NoRoom { .. }) => tokio::time::sleep(PAUSE).await,
            result => return result,
        }
    }
    step_now(admin, (target.name, index), needed).await
}

async fn step_now(admin: &Admin, (topic, index): (&str, i32), needed: u64) -> Result<u64, RecoverError> {
    let described = admin.describe_topics(&[topic.to_owned()]).await?.remove(topic).transpose()?;
    let Some(described) = described else { return Ok(needed) };
    let mut step = STEP_BYTES_MAX.max(needed);
    for &broker in described.partitions.iter().filter(|partition| partition.index == index).flat_map(|partition| &partition.replicas) {
        let room = match call_broker(admin, Some(broker), &Request::Room { topic_id: described.id.0 }).await {
            Ok(Response::Room(room)) => room,
            // A broker that is down writes nothing now, and `find` has reported it.
            Err(extension::Error::Client(_)) => continue,
            other => {
                let reason = other.err().unwrap_or(extension::Error::InvalidResponse).to_string();
                return Err(RecoverError::UnknownRoom { broker, reason });
            }
        };
        step = step.min(room.saturating_sub(MARGIN_BYTES) / COPIES);
        if step < needed {
            return Err(RecoverError::NoRoom { broker });
        }
    }
    Ok(step)
}
