//! Moving replicas and electing leaders.

use std::num::NonZeroU16;

use axum::Json;
use axum::extract::Query;
use milena_client::admin::{ElectionType, ReplicationFactorChange};
use milena_client::{ErrorCode, TopicPartition};
use milena_operations::changes;
use milena_operations::changes::replicas::{Move, Replicas, StopMove, destinations};
use milena_operations::replication_factor::{Error, Plan, Progress, remaining_bytes};
use milena_support::ByInsert;
use serde::Deserialize;
use serde_json::json;

use super::plan::{Mode, Planned, performed};
use super::{Named, Paging};
use crate::failure::{Failure, Reply, all};
use crate::session::User;

#[derive(Deserialize)]
pub(super) struct Partition {
    name: String,
    partition: i32,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewReplicas {
    replicas: Vec<i32>,
    seen: Option<Vec<i32>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewFactor {
    factor: NonZeroU16,
}

pub(super) async fn list(User(session): User, Query(paging): Query<Paging>) -> Reply {
    let moving = session.admin.list_reassignments().await?;
    let listed = Vec::from_iter(&moving);
    let page = paging.slice(&listed);
    let mut topics = Vec::from_iter(page.iter().map(|(partition, _)| partition.topic().to_owned()));
    topics.dedup();
    let mut partitions = Vec::new();
    for topic in session.probe.describe_topics(&topics).await.unwrap_or_default().into_values().flatten() {
        partitions.extend(topic.partitions.into_iter().map(|it| (TopicPartition::new(topic.name.as_str(), it.index), it)));
    }
    let remaining = remaining_bytes(&session.probe, &moving, &partitions).await;
    let rows = page.iter().map(|(name, it)| {
        json!({
            "topic": name.topic(), "partition": name.partition(), "replicas": it.replicas, "adding": it.adding, "removing": it.removing,
            "remainingBytes": remaining.get(name),
        })
    });
    Ok(Json(paging.json(listed.len(), rows.collect())))
}

/// The replicas that a partition has, or will have when its move ends.
pub(super) async fn destination(User(session): User, Query(it): Query<Partition>) -> Reply {
    let partition = TopicPartition::new(it.name, it.partition);
    let replicas = destinations(&session.admin, std::slice::from_ref(&partition)).await?.remove(&partition);
    Ok(Json(json!(replicas.ok_or_else(|| Failure::not_found(format_args!("partition {partition} does not exist")))?)))
}

pub(super) async fn start(mode: Mode, User(session): User, Query(it): Query<Partition>, Json(new): Json<NewReplicas>) -> Planned {
    let of = |brokers| Replicas::by_insert([(TopicPartition::new(it.name.as_str(), it.partition), brokers)]);
    let change =
        Move { targets: of(new.replicas), seen: new.seen.map(of).unwrap_or_default(), factor_change: ReplicationFactorChange::Allow };
    all(mode.run(&session, change).await?)?;
    performed()
}

pub(super) async fn stop(mode: Mode, User(session): User, Query(it): Query<Partition>) -> Planned {
    mode.run(&session, StopMove(TopicPartition::new(it.name, it.partition))).await?;
    performed()
}

pub(super) async fn of_topic(User(session): User, Query(Named { name }): Query<Named>) -> Reply {
    Ok(Json(json!(Progress::of(&session.probe, &name).await?)))
}

/// Returns when the reassignments have started.
pub(super) async fn change_factor(
    mode: Mode,
    User(session): User,
    Query(Named { name }): Query<Named>,
    Json(new): Json<NewFactor>,
) -> Planned {
    let plan = mode.checked(Plan::new(&session.admin, &name, new.factor.get().into(), None).await.map_err(|error| match error {
        Error::Client(error) => changes::Error::Client(error),
        error => changes::Error::Refused(error.to_string()),
    }))?;
    mode.accept(&plan.review())?;
    plan.start(&session.admin).await?;
    Ok(Json(json!({ "changes": plan.changes() })))
}

pub(super) async fn elect_preferred(User(session): User) -> Reply {
    let mut results = session.admin.try_elect_leaders(ElectionType::Preferred, None).await?.into_map();
    results.retain(|_, result| !result.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::ElectionNotNeeded)));
    let elected = results.len();
    all(results)?;
    Ok(Json(json!({ "elected": elected })))
}
