//! Moving replicas and electing leaders.

use std::collections::BTreeMap;
use std::num::NonZeroU16;

use axum::Json;
use axum::extract::Query;
use milena_client::admin::{ElectionType, ReplicationFactorChange};
use milena_client::{ErrorCode, TopicPartition};
use milena_operations::replication_factor::{Error, Plan, Progress};
use serde::Deserialize;
use serde_json::json;

use super::{Named, Paging, done};
use crate::failure::{Failure, Reply, all};
use crate::session::User;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Move {
    partition: i32,
    /// `None` cancels the reassignment.
    replicas: Option<Vec<i32>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewFactor {
    factor: NonZeroU16,
}

pub(super) async fn list(User(session): User, Query(paging): Query<Paging>) -> Reply {
    let moving: Vec<_> = session.admin.list_reassignments().await?.into_iter().collect();
    let rows = paging.slice(&moving).iter().map(|(name, it)| {
        json!({ "topic": name.topic(), "partition": name.partition(), "replicas": it.replicas, "adding": it.adding, "removing": it.removing })
    });
    Ok(Json(paging.json(moving.len(), rows.collect())))
}

pub(super) async fn alter(User(session): User, Query(Named { name }): Query<Named>, Json(target): Json<Move>) -> Reply {
    let targets = BTreeMap::from([(TopicPartition::new(name, target.partition), target.replicas)]);
    all(session.admin.try_alter_reassignments(&targets, ReplicationFactorChange::Allow).await?.into_map())?;
    done()
}

pub(super) async fn of_topic(User(session): User, Query(Named { name }): Query<Named>) -> Reply {
    Ok(Json(json!(Progress::of(&session.probe, &name).await?)))
}

/// Returns when the reassignments have started.
pub(super) async fn change_factor(User(session): User, Query(Named { name }): Query<Named>, Json(new): Json<NewFactor>) -> Reply {
    let plan = Plan::new(&session.admin, &name, new.factor.get().into(), None).await.map_err(|error| match error {
        Error::Client(error) => error.into(),
        error => Failure::invalid(format_args!("the topic is unchanged: {error}")),
    })?;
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
