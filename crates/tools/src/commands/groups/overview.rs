//! `milena group list` on a terminal: the state and lag of each group, the furthest behind first.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use milena_admin::lag::{GroupLag, Total, survey, topics_of};
use milena_admin::partitions::Offsets;
use milena_client::admin::{Admin, GroupListing};
use milena_operations::dead_letters::is_progress_group;
use milena_support::{ByInsert, CollectByInsert};

use crate::arguments::join;
use crate::commands::consumer_groups::overview::{known_total, up_to};
use crate::context::Context;
use crate::table::{Table, count_cell, or_dash};
use crate::time::{age, now_ms};

const CONCURRENT_GROUPS: usize = 32;
/// For the lag in time of one group.
const TIMING_TIMEOUT: Duration = Duration::from_secs(3);
const GROUP_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_NAMED_TOPICS: usize = 3;

pub(super) struct Row {
    pub(super) listing: GroupListing,
    reading: Reading,
}

#[derive(Default)]
struct Reading {
    members: Option<usize>,
    topics: BTreeSet<String>,
    total: Total,
    /// The part of `total` that is no mere upper bound.
    known: Total,
}

impl Reading {
    fn new(members: usize, lag: &GroupLag, topics: BTreeSet<String>) -> Self {
        let now_ms = now_ms();
        Self { members: Some(members), topics, total: lag.total(now_ms), known: known_total(lag, members, now_ms) }
    }
}

/// With `topic`, it returns only the groups that read it.
pub(super) async fn measure(admin: &Admin, groups: Vec<GroupListing>, topic: Option<&str>, context: &mut Context) -> Vec<Row> {
    let plain = groups.iter().filter(|group| !matches!(group.group_type.as_str(), "Share" | "Streams") && super::is_consumer_group(group));
    let surveyed = survey(admin, &Vec::from_iter(plain.map(|group| group.id.clone())), Some(GROUP_TIMEOUT)).await;
    let lookup = async |group: &GroupListing| match surveyed.get(&group.id) {
        Some((group, lag)) => {
            let topics = topics_of(group).into_iter().filter(|name| topic.is_none_or(|only| only == name)).collect_by_insert();
            Ok(Reading::new(group.description.members.len(), &lag.of_topics(&topics), topics))
        }
        None => read(admin, group, topic).await,
    };
    let lookups = groups.iter().map(|group| tokio::time::timeout(GROUP_TIMEOUT, lookup(group)));
    let results: Vec<_> = futures_util::stream::iter(lookups).buffered(CONCURRENT_GROUPS).collect().await;
    let mut rows = Vec::new();
    for (listing, result) in groups.into_iter().zip(results) {
        match result.map_err(|_| "a broker did not respond in time".to_owned()).and_then(|read| read.map_err(|error| error.to_string())) {
            Ok(reading) if topic.is_some() && reading.topics.is_empty() => {}
            Ok(reading) => rows.push(Row { listing, reading }),
            Err(reason) if topic.is_some() => context.gaps.push(format!("the topics of group '{}' are unknown: {reason}", listing.id)),
            Err(reason) => {
                context.warn(format!("the lag of group '{}' is unknown: {reason}", listing.id));
                let mut reading = Reading::default();
                reading.total.unknown_partitions = 1;
                reading.total.untimed_partitions = 1;
                rows.push(Row { listing, reading });
            }
        }
    }
    rows
}

async fn read(admin: &Admin, listing: &GroupListing, only: Option<&str>) -> milena_client::Result<Reading> {
    let is_chosen = |topic: &str| only.is_none_or(|only| only == topic);
    let mut topics = BTreeSet::new();
    let members = match listing.group_type.as_str() {
        "Share" => return read_share_group(admin, &listing.id, is_chosen).await,
        "Streams" => {
            let group = admin.describe_streams_group(&listing.id).await?;
            topics.extend(group.subtopologies.iter().flat_map(|it| it.source_topics.iter().chain(&it.repartition_source_topics)).cloned());
            group.members.len()
        }
        _ if super::is_consumer_group(listing) => {
            let group = admin.describe_group(&listing.id).await?;
            topics.extend(group.members.iter().flat_map(|member| &member.assignment).map(|partition| partition.topic().to_owned()));
            group.members.len()
        }
        // Such as the workers of Connect, which read no topic as a group.
        _ => return Ok(Reading::default()),
    };
    let offsets = admin.list_group_offsets(&listing.id).await?.into_iter().filter(|(partition, _)| is_chosen(partition.topic()));
    let committed = Offsets::by_insert(offsets.map(|(partition, it)| (partition, it.offset)));
    topics.retain(|topic| is_chosen(topic));
    topics.extend(committed.keys().map(|partition| partition.topic().to_owned()));
    let mut lag = GroupLag::measure(admin, &committed, topics.clone()).await?;
    lag.add_backlogs(admin, TIMING_TIMEOUT).await;
    Ok(Reading::new(members, &lag, topics))
}

/// The start offsets give the lag in time. The broker counts the records, because it knows which later ones are finished.
async fn read_share_group(admin: &Admin, id: &str, is_chosen: impl Fn(&str) -> bool) -> milena_client::Result<Reading> {
    let members = admin.describe_share_group(id).await?.members.len();
    let mut topics = BTreeSet::new();
    let mut starts = Offsets::new();
    let mut records = Some(0);
    for (partition, state) in admin.list_share_group_offsets(id).await?.into_iter().filter(|(partition, _)| is_chosen(partition.topic())) {
        let state = state?;
        topics.insert(partition.topic().to_owned());
        if let Some(start) = state.start_offset {
            records = records.zip(state.lag).map(|(sum, lag)| sum + lag);
            starts.insert(partition, start);
        }
    }
    let mut lag = GroupLag::measure(admin, &starts, BTreeSet::new()).await?;
    lag.partitions.retain(|_, own| own.committed.is_some());
    lag.add_backlogs(admin, TIMING_TIMEOUT).await;
    let mut total = lag.total(now_ms());
    total.records = total.records.min(records.unwrap_or(i64::MAX));
    Ok(Reading { members: Some(members), topics, total, known: total })
}

/// An unknown lag comes first, and one that is only an upper bound after those that are known. The progress of replays comes last.
pub(super) fn print(mut rows: Vec<Row>, context: &mut Context) {
    if rows.is_empty() {
        return outln!(context, "No groups.");
    }
    rows.sort_by_key(|Row { listing, reading: Reading { total, known, .. } }| {
        std::cmp::Reverse((
            !is_progress_group(&listing.id),
            total.unknown_partitions > 0,
            known.seconds as u64,
            known.records,
            total.records,
        ))
    });
    let has_missed = rows.iter().any(|row| row.reading.total.missed > 0);
    let mut table =
        Table::narrow(&["GROUP", "TYPE", "STATE", "MEMBERS", "LAG", "LAG-TIME", "MISSED", "TOPICS"]).only_if(has_missed, &["MISSED"]);
    for Row { listing, reading: Reading { members, topics, total, known } } in &rows {
        let cell = |figure: Option<String>| figure.map_or_else(|| "?".to_owned(), |figure| or_dash((!topics.is_empty()).then_some(figure)));
        let more = if topics.len() > MAX_NAMED_TOPICS { format!(" and {} more", topics.len() - MAX_NAMED_TOPICS) } else { String::new() };
        table.row(&[
            &listing.id,
            &listing.group_type,
            &listing.state,
            &or_dash(*members),
            &cell(total.exact_records().map(|records| up_to(count_cell(Some(records)), records > known.records))),
            &cell(total.exact_seconds().map(|seconds| up_to(age(seconds), seconds > known.seconds))),
            &count_cell(Some(total.missed)),
            &or_dash(Some(join(topics.iter().take(MAX_NAMED_TOPICS), ", ") + &more)),
        ]);
    }
    table.print_spaced(context);
}
