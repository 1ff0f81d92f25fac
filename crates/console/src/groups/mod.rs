//! The state and lag of groups.
//!
//! Reading order: this file, `load` (each type of group), `history` (lag over time), `stall` (why a group does not advance).

mod history;
mod load;
mod stall;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use milena_admin::lag::{self, Backlog, Progress};
use milena_client::TopicPartition;
use milena_client::admin::{Admin, GroupListing, OffsetSpec, TopicDescription};
use milena_operations::dead_letters::is_progress_group;
use milena_support::CollectByInsert;
use serde::Serialize;
use tokio::sync::Semaphore;

pub(crate) use self::history::LagHistories;
pub(crate) use self::stall::causes;
use crate::failure::Result;
use crate::session::Session;
use crate::survey::offsets;
use crate::{lock, now_ms};

/// Limits the measurements of lag in time, of all sessions together.
static TIMERS: Semaphore = Semaphore::const_new(2);
const TIMING_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Group {
    pub(crate) id: String,
    /// `Classic`, `Consumer`, `Share` or `Streams`.
    pub(crate) kind: String,
    pub(crate) state: String,
    pub(crate) assignor: Option<String>,
    pub(crate) coordinator: Option<i32>,
    /// `None` if the group was listed but could not be described.
    pub(crate) members: Option<Vec<Member>>,
    #[serde(skip)]
    pub(crate) partitions: BTreeMap<TopicPartition, Position>,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Member {
    id: String,
    instance_id: Option<String>,
    client_id: String,
    host: String,
    partitions: usize,
}

/// A group's progress in one partition.
#[derive(Debug, Default, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Position {
    pub(crate) committed: Option<i64>,
    start: Option<i64>,
    end: Option<i64>,
    /// Without a commit, it counts from `start`.
    lag: Option<i64>,
    /// The offsets that were deleted before the group had read them.
    missed: i64,
    /// The age of the oldest record that the group has not committed.
    lag_seconds: Option<f64>,
    /// The records that a member of a share group would get if it asked, and how long the oldest has been due.
    due: Option<i64>,
    due_seconds: Option<f64>,
    offline: bool,
    /// The client IDs of the members that have the partition; only a share group has several.
    owners: Vec<String>,
    /// How long the committed offset has been seen unchanged while records were waiting.
    #[serde(skip)]
    stuck_ms: i64,
}

impl Group {
    pub(crate) fn listed(listing: &GroupListing) -> Self {
        Self { id: listing.id.clone(), kind: listing.group_type.clone(), state: listing.state.clone(), ..Self::default() }
    }

    /// Like [`Group::load`], with the lag in records and seconds. Adds a point to the group's history.
    pub(crate) async fn measure(session: &Session, id: &str) -> Result<Self> {
        let mut group = Self::load(&session.admin, id, None).await?;
        add_lag(&session.admin, std::slice::from_mut(&mut group)).await?;
        add_backlogs(&session.admin, std::slice::from_mut(&mut group)).await;
        lock(&session.lag).record(now_ms(), &mut group);
        Ok(group)
    }

    pub(crate) fn topics(&self) -> BTreeSet<&str> {
        self.partitions.keys().map(TopicPartition::topic).collect_by_insert()
    }

    /// `None` if a partition's lag is unknown, because a sum without it would hide lag.
    pub(crate) fn lag(&self) -> Option<i64> {
        // A share group has no offset in a partition before a member has fetched from it.
        let positions = self.partitions.values().filter(|it| !self.is_share() || it.committed.is_some() || it.lag.is_some());
        positions.map(|position| position.lag).reduce(|sum, lag| Some(sum?.saturating_add(lag?))).flatten()
    }

    /// `None` if a partition's lag is unknown, or the age of its oldest waiting record.
    pub(crate) fn lag_seconds(&self) -> Option<f64> {
        self.lag()?;
        self.partitions.values().filter(|it| it.is_behind()).try_fold(0.0, |oldest: f64, it| Some(oldest.max(it.lag_seconds?)))
    }

    /// Whether the lag is only an upper bound: a member that has committed nothing in a partition may be anywhere in it.
    pub(crate) fn lag_is_bound(&self) -> bool {
        !self.is_empty() && self.partitions.values().any(Position::lacks_commit)
    }

    /// Greater for a group that is further behind. An unknown lag ranks highest, and a mere upper bound below every known lag.
    pub(crate) fn rank(&self) -> impl Ord + use<> {
        let known = || self.partitions.values().filter(|it| self.is_empty() || !it.lacks_commit());
        let seconds = known().filter_map(|it| it.lag_seconds).fold(0.0, f64::max);
        let is_unknown = self.members.is_none() || self.lag().is_none() && !self.partitions.is_empty();
        (!is_progress_group(&self.id), is_unknown, seconds as u64, known().filter_map(|it| it.lag).fold(0, i64::saturating_add), self.lag())
    }

    pub(crate) fn missed(&self) -> i64 {
        self.partitions.values().map(|position| position.missed).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.as_ref().map_or(self.state == "Empty", Vec::is_empty)
    }

    pub(crate) fn is_share(&self) -> bool {
        self.kind == "Share"
    }
}

impl Position {
    /// Whether records wait in a partition in which the group has no offset.
    fn lacks_commit(&self) -> bool {
        self.committed.is_none() && self.is_behind()
    }

    fn progress(&self) -> Option<Progress> {
        Some(Progress { committed: self.committed, log: self.start?..self.end? })
    }

    fn is_behind(&self) -> bool {
        self.lag.is_some_and(|lag| lag > 0)
    }
}

/// Adds every partition of the topics that `groups` read, with its lag.
pub(crate) async fn add_lag(admin: &Admin, groups: &mut [Group]) -> Result<()> {
    let names: BTreeSet<&str> = groups.iter().flat_map(Group::topics).collect_by_insert();
    let names: Vec<String> = names.into_iter().map(str::to_owned).collect();
    let topics: Vec<TopicDescription> = admin.describe_topics(&names).await?.into_values().flatten().collect();
    let starts = offsets(admin, &topics, OffsetSpec::Earliest).await?;
    let ends = offsets(admin, &topics, OffsetSpec::Latest).await?;
    for group in groups {
        let is_share = group.is_share();
        let read = group.topics();
        let own = Vec::from_iter(topics.iter().filter(|topic| read.contains(topic.name.as_str())));
        for (topic, state) in own.into_iter().flat_map(|topic| topic.partitions.iter().map(move |state| (topic, state))) {
            let partition = TopicPartition::new(&topic.name, state.index);
            if is_share && !group.partitions.contains_key(&partition) {
                continue;
            }
            let position = group.partitions.entry(partition.clone()).or_default();
            position.offline = state.leader.is_none();
            position.start = starts.get(&partition).copied();
            position.end = ends.get(&partition).copied();
            if let Some(progress) = position.progress().filter(|_| !is_share || position.committed.is_some()) {
                position.lag = position.lag.or(Some(progress.waiting(None))).filter(|_| !progress.is_ahead());
                position.missed = progress.missed();
            }
        }
    }
    Ok(())
}

/// Sets the lag in seconds. Where no record waits, the lag becomes 0.
pub(crate) async fn add_backlogs(admin: &Admin, groups: &mut [Group]) {
    let place = |partition: &TopicPartition, it: &Position| Some((partition.clone(), it.progress().filter(|_| it.is_behind())?.position()));
    let places: Vec<_> = groups.iter().flat_map(|group| &group.partitions).filter_map(|(partition, it)| place(partition, it)).collect();
    let backlogs = match tokio::time::timeout(TIMING_TIMEOUT, TIMERS.acquire()).await {
        Ok(_permit) if !places.is_empty() => lag::backlogs(admin, &places, TIMING_TIMEOUT).await,
        _ => BTreeMap::new(),
    };
    for (partition, position) in groups.iter_mut().flat_map(|group| &mut group.partitions) {
        let backlog = place(partition, position).and_then(|place| backlogs.get(&place).copied());
        if backlog == Some(Backlog::Empty) {
            position.lag = Some(0);
        }
        position.lag_seconds = if position.lag == Some(0) { Some(0.0) } else { backlog.and_then(|backlog| backlog.seconds(now_ms())) };
    }
}

/// Adds a point to the history of each group that the user has opened recently.
pub(crate) async fn sample_watched(session: &Session) {
    let due = lock(&session.lag).due(now_ms());
    let samples: Vec<_> = due.iter().map(|id| Group::measure(session, id)).collect();
    // The group's page reports failures.
    join_all(samples).await;
}
