//! Logs who has moved a group's offsets from outside.
//!
//! A consumer that assigns itself partitions sends the same request as a tool that resets offsets, but repeats it on its connection for
//! as long as it runs. A mirror repeats it on new connections. Only the first commits of such a series are logged.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use milena_engine::group::CommitPartition;
use milena_engine::types::{Monotonic, Offset, PartitionIndex};
use milena_reports::audit::{Activity, Change, Resource};
use milena_support::lock;
use serde_json::{Map, Value};

use super::partition_name;
use crate::api::context::Context;

/// A longer pause ends a series.
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// The console and the tools commit with these only when a user moves a group.
const INTERACTIVE_CLIENT_IDS: [&[u8]; 2] = [b"milena-console", b"milena-admin"];

/// One connection's series, by group. A mirror commits for many groups on one connection.
pub(in crate::api) type OfConnection = OutsideCommits<3, 1000>;
/// One node's series, by client and group. An operator may reset a group several times in a row.
pub(super) type OfNode = OutsideCommits<20, 10_000>;

/// Up to `SUBJECTS` series of commits, by the hash of their subject. Each has `LINES` lines.
#[derive(Debug, Default)]
pub(in crate::api) struct OutsideCommits<const LINES: u8, const SUBJECTS: usize>(Mutex<BTreeMap<u64, Series>>);

#[derive(Debug)]
struct Series {
    logged: u8,
    last: Monotonic,
}

impl<const LINES: u8, const SUBJECTS: usize> OutsideCommits<LINES, SUBJECTS> {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Series>> {
        lock(&self.0)
    }

    /// Notes a commit. Returns whether its series has had all its lines.
    fn is_routine(&self, now: Monotonic, subject: impl Hash) -> bool {
        let mut all = self.lock();
        let Some(series) = all.get_mut(&key_of(subject)) else { return false };
        if now - std::mem::replace(&mut series.last, now) > PAUSE_MAX {
            series.logged = 0;
        }
        series.logged >= LINES
    }

    /// Counts a line, unless the series has had all its lines.
    fn admit(&self, now: Monotonic, subject: impl Hash) -> bool {
        let (mut all, key) = (self.lock(), key_of(subject));
        if all.len() >= SUBJECTS && !all.contains_key(&key) {
            all.pop_first();
        }
        let series = all.entry(key).or_insert(Series { logged: 0, last: now });
        series.logged = series.logged.saturating_add(1);
        series.logged <= LINES
    }
}

fn key_of(subject: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    subject.hash(&mut hasher);
    hasher.finish()
}

/// The subject of a series in [`OfNode`].
fn client_and_group(context: &Context<'_>, group: &str) -> u64 {
    key_of((&context.principal().name, context.facts.peer.ip(), context.client_id, group))
}

/// The offsets of a commit from outside, kept until its results are known.
#[derive(Debug)]
pub(in crate::api) struct PendingMove(Vec<CommitPartition>);

impl PendingMove {
    /// `None` if the commit is not to be logged.
    pub(in crate::api) fn of(context: &Context<'_>, group: &str, partitions: &[CommitPartition]) -> Option<Self> {
        let now = context.node.monotonic();
        let is_quiet = !context.is_origin()
            || context.caller.outside_commits.is_routine(now, group)
            || context.broker.change_log.outside_commits.is_routine(now, client_and_group(context, group));
        (!is_quiet).then(|| Self(partitions.to_vec()))
    }

    /// `codes` has the error code of each partition.
    pub(in crate::api) fn log(self, context: &Context<'_>, group: &str, codes: &[i16]) {
        let now = context.node.monotonic();
        let is_admitted = || {
            context.caller.outside_commits.admit(now, group)
                && context.broker.change_log.outside_commits.admit(now, client_and_group(context, group))
        };
        if codes.contains(&0) && (INTERACTIVE_CLIENT_IDS.contains(&context.client_id) || is_admitted()) {
            let committed = self.0.iter().zip(codes).filter(|(_, code)| **code == 0);
            context.log_group_move("OffsetCommit", group, committed.map(|(it, _)| (it.topic.as_str(), it.partition, it.offset)));
        }
    }
}

impl Context<'_> {
    /// Logs that the caller has stored `offsets` for `group`, in one line for each topic.
    pub(in crate::api) fn log_group_move<'a>(
        &self,
        operation: &str,
        group: &str,
        offsets: impl IntoIterator<Item = (&'a str, PartitionIndex, Offset)>,
    ) {
        let mut topics: BTreeMap<&str, Map<String, Value>> = BTreeMap::new();
        for (topic, partition, offset) in offsets {
            topics.entry(topic).or_default().insert(partition_name(topic, partition.get()), offset.get().into());
        }
        let resources = topics.into_values().map(|offsets| Resource::new("Group", group).to(offsets.into()));
        self.log_change(&Change::new(operation, Activity::Update, resources.collect()));
    }
}
