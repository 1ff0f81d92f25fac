//! Brokers, their log directories and their replicas.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::Query;
use milena_client::ErrorKind;
use milena_client::admin::LogDir;
use milena_support::CollectByInsert;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Paging, merged};
use crate::failure::{Reply, Result};
use crate::health::{self, Sample};
use crate::monitor;
use crate::session::{Session, User};
use crate::survey::{Survey, partition_json};

#[derive(Deserialize)]
pub(super) struct Broker {
    id: i32,
}

pub(super) async fn list(User(session): User) -> Reply {
    let survey = monitor::survey(&session).await?;
    let health = health::sample(&session).await;
    Ok(Json(json!({ "brokers": brokers_json(&session, &survey, &health).await?, "partitions": survey.partitions })))
}

pub(super) async fn describe(User(session): User, Query(Broker { id }): Query<Broker>, Query(paging): Query<Paging>) -> Reply {
    let directories = session.admin.describe_log_dirs(id).await?;
    let (matches, mut replicas) = (paging.matcher(), Vec::new());
    for directory in &directories {
        replicas.extend(directory.replicas.iter().filter(|it| matches(it.partition.topic())).map(|it| (it, &directory.path)));
    }
    replicas.sort_by(|a, b| b.0.size.cmp(&a.0.size).then_with(|| a.0.partition.cmp(&b.0.partition)));
    let page = paging.slice(&replicas);
    let names: Vec<String> = page.iter().map(|(replica, _)| replica.partition.topic().to_owned()).collect();
    let mut topics = session.admin.describe_topics(&names).await?;
    let health = health::sample(&session).await;
    topics.values_mut().flatten().for_each(|topic| health.remove_unreachable(topic));
    let rows = page.iter().map(|(replica, path)| {
        let (name, index) = (replica.partition.topic(), replica.partition.partition());
        let described = topics.get(name).and_then(|topic| topic.as_ref().ok()?.partitions.iter().find(|it| it.index == index));
        let placement = described.map(|partition| partition_json(name, partition));
        json!({ "topic": name, "partition": index, "size": replica.size, "path": path, "future": replica.future, "placement": placement })
    });
    let replicas = paging.json(replicas.len(), rows.collect());
    Ok(Json(json!({ "directories": directories.iter().map(directory_json).collect::<Value>(), "replicas": replicas })))
}

/// The registered brokers, and those that only appear as replicas.
pub(super) async fn brokers_json(session: &Session, survey: &Survey, health: &Sample) -> Result<Value> {
    let cluster = match session.probe.describe_cluster_with_fenced().await {
        Err(error) if error.kind() == ErrorKind::UnsupportedVersion => session.probe.describe_cluster().await,
        described => described,
    }?;
    let nodes: BTreeMap<_, _> = cluster.nodes.iter().map(|node| (node.id, node)).collect_by_insert();
    let ids: BTreeSet<i32> = nodes.keys().chain(survey.brokers.keys()).copied().collect_by_insert();
    let rows = ids.into_iter().map(|id| {
        let node = nodes.get(&id);
        let identity = json!({
            "id": id,
            "address": node.map(|node| format!("{}:{}", node.host, node.port)),
            "rack": node.and_then(|node| node.rack.as_ref()),
            "online": node.is_some_and(|node| !node.fenced) && !health.unreachable.contains(&id),
        });
        merged(identity, json!(survey.brokers.get(&id).cloned().unwrap_or_default()))
    });
    Ok(rows.collect())
}

fn directory_json(directory: &LogDir) -> Value {
    json!({
        "path": directory.path,
        "error": directory.error.as_ref().map(ToString::to_string),
        "cordoned": directory.cordoned,
        "replicas": directory.replicas.len(),
        "size": directory.replicas.iter().map(|replica| replica.size).sum::<i64>(),
        "totalBytes": directory.total_bytes,
        "usableBytes": directory.usable_bytes,
    })
}
