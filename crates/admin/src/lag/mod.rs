//! Finds the oldest record that a group has yet to read. The broker's metrics, the tools and the console share it.
//!
//! Transaction markers, aborted records and offsets that compaction or retention has emptied do not count. The records of an open
//! transaction do, because the group waits for them.
//!
//! Reading order: this file, [`milena_reports::lag`] (the search in one partition), `group` (a group's totals), `survey` (many groups).

mod group;
mod survey;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use milena_client::TopicPartition;
use milena_client::admin::{Admin, OffsetSpec};
use milena_support::CollectByInsert;

pub use milena_reports::lag::*;

pub use self::group::{GroupLag, PartitionLag, Total};
pub use self::survey::{survey, topics_of};

/// A group's committed offset in a partition.
pub type Place = (TopicPartition, i64);

/// Looks up what waits at each place, on the partitions' leaders. It needs Read on the topics.
///
/// A place is missing from the result if its backlog is unknown: the partition is offline or may not be read, or `limit` has passed.
pub async fn backlogs(admin: &Admin, places: &[Place], limit: Duration) -> BTreeMap<Place, Backlog> {
    let mut by_leader = BTreeMap::new();
    // The searches keep what they have found when the time is over.
    let _ = tokio::time::timeout(limit, async {
        by_leader = plan(admin, places).await.unwrap_or_default();
        let on_leaders = by_leader.iter_mut().map(|(leader, searches)| {
            let fetch = |request| async { admin.fetch_once(*leader, request, FETCH_VERSION).await.ok() };
            fetch_until_decided(searches.iter_mut().map(|((partition, _), search)| (&*partition, search)).collect(), fetch)
        });
        join_all(on_leaders).await;
    })
    .await;
    by_leader.into_values().flatten().filter_map(|(place, search)| Some((place, search.backlog()?))).collect_by_insert()
}

/// Whether a group would receive a record from `offsets`. `None` if that is unknown. It needs Read on the topic.
pub(crate) async fn has_record(admin: &Admin, partition: &TopicPartition, offsets: std::ops::Range<i64>) -> Option<bool> {
    let (leader, mut searches) = plan(admin, &[(partition.clone(), offsets.start)]).await.ok()?.pop_first()?;
    let start = searches.pop()?.1.position();
    let mut search = Search::new(start, start..offsets.end);
    let fetch = |request| async { admin.fetch_once(leader, request, FETCH_VERSION).await.ok() };
    fetch_until_decided(vec![(partition, &mut search)], fetch).await;
    Some(search.backlog()? != Backlog::Empty)
}

/// Leaves out the places whose leader or ends are unknown.
async fn plan(admin: &Admin, places: &[Place]) -> milena_client::Result<BTreeMap<i32, Vec<(Place, Search)>>> {
    let mut names: Vec<String> = places.iter().map(|(partition, _)| partition.topic().to_owned()).collect();
    names.sort();
    names.dedup();
    let mut leaders = BTreeMap::new();
    for topic in admin.describe_topics(&names).await?.into_values().flatten() {
        leaders.extend(topic.partitions.iter().filter_map(|it| Some((TopicPartition::new(&topic.name, it.index), it.leader?))));
    }
    let mut led: Vec<TopicPartition> =
        places.iter().map(|(partition, _)| partition.clone()).filter(|it| leaders.contains_key(it)).collect();
    led.sort();
    led.dedup();
    let starts = admin.list_offsets(&led, OffsetSpec::Earliest).await?;
    let ends = admin.list_offsets(&led, OffsetSpec::Latest).await?;
    let mut by_leader = BTreeMap::<i32, Vec<_>>::new();
    for place @ (partition, committed) in places {
        if let (Some(leader), Some(Ok(Some(start))), Some(Ok(Some(end)))) =
            (leaders.get(partition), starts.get(partition), ends.get(partition))
        {
            by_leader.entry(*leader).or_default().push((place.clone(), Search::new(*committed, start.offset..end.offset)));
        }
    }
    Ok(by_leader)
}
