//! The state and lag of groups.
//!
//! Reading order: this file, `load` (each type of group), `history` (lag over time), `stall` (why a group does not advance).

mod history;
mod load;
mod stall;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use milena_admin::lag::{self, Backlog};
use milena_client::TopicPartition;
use milena_client::admin::{Admin, GroupListing, OffsetSpec, TopicDescription};
use serde::Serialize;
use tokio::sync::Semaphore;

pub(crate) use self::history::LagHistories;
pub(crate) use self::stall::{Cause, causes, open_transactions};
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
    end: Option<i64>,
    lag: Option<i64>,
    /// The age of the oldest record that the group has not committed.
    lag_seconds: Option<f64>,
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
        add_backlogs(&session.admin, std::slice::from_mut(&mut group), i64::MAX).await;
        lock(&session.lag).record(now_ms(), &mut group);
        Ok(group)
    }

    pub(crate) fn topics(&self) -> BTreeSet<&str> {
        self.partitions.keys().map(TopicPartition::topic).collect()
    }

    /// `None` if a partition's lag is unknown, because a sum without it would hide lag.
    pub(crate) fn lag(&self) -> Option<i64> {
        let positions = self.partitions.values().filter(|position| position.committed.is_some() || position.lag.is_some());
        positions.map(|position| position.lag).reduce(|sum, lag| Some(sum?.saturating_add(lag?))).flatten()
    }

    /// `None` if records are waiting and the age of none is known.
    pub(crate) fn lag_seconds(&self) -> Option<f64> {
        let measured = self.partitions.values().filter(|it| it.is_behind()).map(|it| it.lag_seconds);
        measured.reduce(|a, b| a.into_iter().chain(b).reduce(f64::max)).unwrap_or(self.lag().map(|_| 0.0))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.as_ref().map_or(self.state == "Empty", Vec::is_empty)
    }

    pub(crate) fn is_share(&self) -> bool {
        self.kind == "Share"
    }
}

impl Position {
    /// Whether a member has the partition and the log has had records, but the group has no offset in it.
    fn lacks_commit(&self) -> bool {
        self.committed.is_none() && !self.owners.is_empty() && self.end.is_some_and(|end| end > 0)
    }

    fn is_behind(&self) -> bool {
        self.lag.is_some_and(|lag| lag > 0)
    }
}

/// Looks up the end of every partition that `groups` read.
pub(crate) async fn add_lag(admin: &Admin, groups: &mut [Group]) -> Result<()> {
    let names: BTreeSet<&str> = groups.iter().flat_map(Group::topics).collect();
    let names: Vec<String> = names.into_iter().map(str::to_owned).collect();
    let topics: Vec<TopicDescription> = admin.describe_topics(&names).await?.into_values().flatten().collect();
    let ends = offsets(admin, &topics, OffsetSpec::Latest).await?;
    let mut offline = BTreeSet::new();
    for topic in &topics {
        offline.extend(topic.partitions.iter().filter(|it| it.leader.is_none()).map(|it| TopicPartition::new(&topic.name, it.index)));
    }
    for (partition, position) in groups.iter_mut().flat_map(|group| &mut group.partitions) {
        position.offline = offline.contains(partition);
        position.end = ends.get(partition).copied();
        position.lag = position.lag.or(position.end.zip(position.committed).map(|(end, committed)| (end - committed).max(0)));
    }
    Ok(())
}

/// Sets the lag in seconds of the partitions that are at most `max_lag` offsets behind. Where no record waits, the lag becomes 0.
pub(crate) async fn add_backlogs(admin: &Admin, groups: &mut [Group], max_lag: i64) {
    let place = |partition: &TopicPartition, position: &Position| {
        position
            .committed
            .filter(|_| position.lag.is_some_and(|lag| (1..=max_lag).contains(&lag)))
            .map(|offset| (partition.clone(), offset))
    };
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
