//! Listing, describing, creating, growing and deleting topics.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::Query;
use milena_admin::units;
use milena_client::TopicPartition;
use milena_client::admin::{NewTopic, OffsetSpec, TopicDescription};
use milena_operations::changes::topics::{AddPartitions, Delete, DeleteRecords};
use milena_support::CollectByInsert;
use serde::Deserialize;
use serde_json::{Value, json};

use super::plan::{Mode, Planned, performed};
use super::{Named, Paging, done, merged};
use crate::failure::{Failure, Reply, Result, all, only};
use crate::session::{Session, User};
use crate::survey::{TopicUsage, is_internal, offsets, partition_json, sum};
use crate::{health, monitor, tier};

/// A leader that has just failed must not delay the page until the client's timeout. The page then shows no offsets.
const OFFSETS_TIMEOUT: Duration = Duration::from_secs(5);

type Offsets = BTreeMap<TopicPartition, i64>;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Selection {
    internal: bool,
    sort: Sort,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Sort {
    #[default]
    Name,
    Size,
    Rate,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Creation {
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    #[serde(default)]
    configs: BTreeMap<String, String>,
}

#[derive(Deserialize)]
pub(super) struct Growth {
    total: i32,
}

/// Describes only the topics of the requested page, so its cost hardly depends on the size of the cluster.
pub(super) async fn list(User(session): User, Query(paging): Query<Paging>, Query(selection): Query<Selection>) -> Reply {
    let (all, survey, matches) = (monitor::topic_names(&session).await?, session.monitor.latest(), paging.matcher());
    let usage = |name: &str| survey.as_ref().and_then(|survey| survey.topics.get(name)).copied().unwrap_or_default();
    let mut names: Vec<&String> = all.iter().filter(|it| (selection.internal || !it.1) && matches(&it.0)).map(|it| &it.0).collect();
    match selection.sort {
        Sort::Name => {}
        Sort::Size => names.sort_by_cached_key(|name| std::cmp::Reverse(usage(name).size)),
        // The bits of a float that is not negative have the same order as its value.
        Sort::Rate => names.sort_by_cached_key(|name| std::cmp::Reverse(usage(name).rate.map(f64::to_bits))),
    }
    let page: Vec<String> = paging.slice(&names).iter().map(|name| (*name).clone()).collect();
    let mut described = session.admin.describe_topics(&page).await?;
    // A topic may have been deleted since it was listed.
    let mut topics: Vec<TopicDescription> = page.iter().filter_map(|name| described.remove(name)?.ok()).collect();
    let health = health::sample(&session).await;
    topics.iter_mut().for_each(|topic| health.remove_unreachable(topic));
    let bounds = bounds(&session, &topics).await?;
    monitor::keep_running(&session);
    Ok(Json(paging.json(names.len(), topics.iter().map(|topic| summary(topic, &bounds, usage(&topic.name))).collect())))
}

pub(super) async fn describe(User(session): User, Query(Named { name }): Query<Named>, Query(paging): Query<Paging>) -> Reply {
    let mut topic = session.topic(&name).await?;
    health::sample(&session).await.remove_unreachable(&mut topic);
    let bounds = bounds(&session, std::slice::from_ref(&topic)).await?;
    monitor::keep_running(&session);
    let survey = session.monitor.latest();
    let usage = survey.as_ref().and_then(|survey| survey.topics.get(&name).copied()).unwrap_or_default();
    let rows = paging.slice(&topic.partitions).iter().map(|partition| {
        let key = TopicPartition::new(&name, partition.index);
        let size = survey.as_ref().and_then(|survey| survey.partition_size(&name, partition.index));
        merged(partition_json(&name, partition), json!({ "start": bounds.0.get(&key), "end": bounds.1.get(&key), "size": size }))
    });
    let placements = paging.json(topic.partitions.len(), rows.collect());
    let is_tiered = tier::is_tiered(&session.admin, &name).await;
    let stored = if is_tiered { tier::stored_bytes(&session.admin, &topic).await } else { None };
    Ok(Json(merged(summary(&topic, &bounds, usage), json!({ "placements": placements, "tiered": is_tiered, "storedSize": stored }))))
}

pub(super) async fn create(User(session): User, Query(Named { name }): Query<Named>, Json(creation): Json<Creation>) -> Reply {
    let topic =
        NewTopic::new(&name).partitions(creation.partitions.unwrap_or(-1)).replication_factor(creation.replication_factor.unwrap_or(-1));
    let topic = creation.configs.iter().fold(topic, |topic, (name, value)| topic.config(name, units::expand(name, value)));
    only(session.admin.try_create_topics(&[topic]).await?.into_map())?;
    // The front end opens the topic next, and the broker that describes it may learn of it a moment later.
    for _ in 0..20 {
        if session.topic(&name).await.is_ok() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    session.monitor.forget_topic_names();
    done()
}

pub(super) async fn add_partitions(
    mode: Mode,
    User(session): User,
    Query(Named { name }): Query<Named>,
    Json(growth): Json<Growth>,
) -> Planned {
    mode.run(&session, AddPartitions { topics: vec![name], total: growth.total, assignment: None }).await?;
    performed()
}

pub(super) async fn delete(mode: Mode, User(session): User, Query(Named { name }): Query<Named>) -> Planned {
    only(mode.run(&session, Delete(vec![name])).await?)?;
    session.monitor.forget_topic_names();
    performed()
}

pub(super) async fn delete_records(mode: Mode, User(session): User, Query(Named { name }): Query<Named>) -> Planned {
    const HIGH_WATERMARK: i64 = -1;
    let before =
        session.topic(&name).await?.partitions.iter().map(|it| (TopicPartition::new(&name, it.index), HIGH_WATERMARK)).collect_by_insert();
    all(mode.run(&session, DeleteRecords(before)).await?)?;
    performed()
}

/// Describes a topic that is about to get a record. Refuses an internal one, which holds the state of all groups or transactions.
pub(super) async fn user_topic(session: &Session, name: &str) -> Result<TopicDescription> {
    let topic = session.topic(name).await?;
    if topic.internal {
        return Err(Failure::invalid(format_args!("{name} is an internal topic, which the console does not change")));
    }
    Ok(topic)
}

/// The first offsets and the high watermarks.
async fn bounds(session: &Session, topics: &[TopicDescription]) -> Result<(Offsets, Offsets)> {
    let admin = &session.admin;
    let both = async { tokio::try_join!(offsets(admin, topics, OffsetSpec::Earliest), offsets(admin, topics, OffsetSpec::Latest)) };
    tokio::time::timeout(OFFSETS_TIMEOUT, both).await.unwrap_or_else(|_| Ok(Default::default()))
}

fn summary(topic: &TopicDescription, (starts, ends): &(Offsets, Offsets), usage: TopicUsage) -> Value {
    json!({
        "name": topic.name,
        "internal": is_internal(&topic.name, topic.internal),
        "partitions": topic.partitions.len(),
        "replicationFactor": topic.partitions.iter().map(|it| it.replicas.len()).min(),
        "offline": topic.partitions.iter().filter(|it| it.leader.is_none()).count(),
        "underReplicated": topic.partitions.iter().filter(|it| it.isr.len() < it.replicas.len()).count(),
        "records": sum(topic, ends).zip(sum(topic, starts)).map(|(end, start)| (end - start).max(0)),
        "size": usage.size,
        "sizeIsPartial": usage.unmeasured_replicas > 0,
        "rate": usage.rate,
    })
}
