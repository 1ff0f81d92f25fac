//! Why a group does not advance, in `milena group describe`.
//!
//! The command has no history. A partition counts as stuck if its oldest waiting record is old, and two samples of its commit are equal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_admin::lag::{GroupLag, PartitionLag};
use milena_admin::partitions::Offsets;
use milena_admin::stall::{self, Cause, Observed, Standing};
use milena_client::admin::{Admin, GroupDescription};
use milena_operations::dead_letters::is_progress_group;
use milena_support::{ByInsert, CollectByInsert};
use tokio::time::Instant;

use super::reset::committed_offsets;
use crate::arguments::plural;
use crate::context::Context;
use crate::failure::Result;
use crate::table::printable;
use crate::time::now_ms;

/// A little longer than the default `auto.commit.interval.ms`.
const SAMPLE_TIME: Duration = Duration::from_secs(7);
const SAMPLE_PAUSE: Duration = Duration::from_millis(250);

/// The first sample of each group. Taking all of them at the start lets the groups share one wait.
pub(super) struct Samples {
    offsets: BTreeMap<String, (Instant, Offsets)>,
}

impl Samples {
    /// A group that cannot be read is left out; its description reports the reason.
    pub(super) async fn take(admin: &Admin, groups: &BTreeSet<String>) -> Self {
        let mut offsets = BTreeMap::new();
        for group in groups {
            offsets.extend(committed_offsets(admin, group).await.ok().map(|own| (group.clone(), (Instant::now(), own))));
        }
        Self { offsets }
    }

    /// Waits for the second sample only while a partition with a member looks stuck.
    pub(super) async fn causes(&self, admin: &Admin, group: &GroupDescription, lag: &GroupLag) -> Result<Vec<Cause>> {
        if is_progress_group(&group.id) {
            return Ok(Vec::new());
        }
        let mut observed = observed(group, lag);
        let latest =
            || (Instant::now(), Offsets::by_insert(lag.partitions.iter().filter_map(|(it, own)| Some((it.clone(), own.committed?)))));
        let (taken, first) = self.offsets.get(&group.id).cloned().unwrap_or_else(latest);
        while observed.partitions.values().any(|it| it.is_stuck) {
            let is_last = taken.elapsed() >= SAMPLE_TIME;
            let second = committed_offsets(admin, &group.id).await?;
            observed.partitions.iter_mut().for_each(|(partition, it)| it.is_stuck &= first.get(partition) == second.get(partition));
            if is_last {
                break;
            }
            tokio::time::sleep(SAMPLE_PAUSE).await;
        }
        observed.sampled_for = Some(taken.elapsed());
        Ok(stall::causes(&observed, stall::open_transactions(admin, &observed).await))
    }
}

/// `is_stuck` marks the partitions that need a second sample.
fn observed(group: &GroupDescription, lag: &GroupLag) -> Observed {
    let now_ms = now_ms();
    let owned = BTreeSet::by_insert(group.members.iter().flat_map(|member| &member.assignment));
    let standing = |own: &PartitionLag, has_owner: bool| {
        let progress = own.progress();
        let waited_seconds = own.seconds(now_ms).unwrap_or(0.0);
        Standing {
            committed: own.committed,
            is_behind: own.records() > Some(0),
            is_ahead: progress.as_ref().is_some_and(|progress| progress.is_ahead()),
            is_offline: own.log.is_none(),
            has_owner,
            missed: progress.map_or(0, |progress| progress.missed()),
            waited_seconds,
            is_stuck: has_owner && own.committed.is_some() && waited_seconds >= stall::MIN_STUCK.as_secs_f64(),
        }
    };
    let partitions = lag.partitions.iter().map(|(partition, own)| (partition.clone(), standing(own, owned.contains(partition))));
    Observed {
        state: group.state.clone(),
        is_empty: group.members.is_empty(),
        partitions: partitions.collect_by_insert(),
        ..Observed::default()
    }
}

pub(super) fn print(group: &GroupDescription, lag: &GroupLag, causes: &[Cause], context: &mut Context) {
    for cause in causes {
        outln!(context, "{}: {}", cause.title, printable(&cause.detail));
        if let Some((partition, offset)) = cause.stuck.first().and_then(|it| Some((it, lag.partitions.get(it)?.committed?))) {
            let (topic, index) = (partition.topic(), partition.partition());
            outln!(context, "  To see the next record: milena consume {topic} -p {index} -o {offset} -n 1 --fields offset,key,value");
            // A streams group refuses a live seek, because its state would not match.
            if group.group_type != "Streams" {
                outln!(context, "  If the application fails at it: milena group seek GROUP --topics {topic}:{index} --skip OFFSET --live");
                outln!(context, "  If it still fails at a record that you have skipped, restart it instead.");
            }
        }
    }
    let now_ms = now_ms();
    let undated = lag.partitions.values().filter(|own| own.records() > Some(0) && own.seconds(now_ms).is_none()).count();
    let has_gap = undated > 0 && !group.members.is_empty();
    if has_gap {
        let ending = plural(undated);
        outln!(context, "A stall cannot be detected in {undated} partition{ending}, because the age of the waiting records is unknown.");
    }
    if has_gap || !causes.is_empty() {
        outln!(context);
    }
}
