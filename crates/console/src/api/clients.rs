//! Listing the clients of the cluster or of one topic, and the last rebalances of a group.

use std::cmp::Ordering;

use axum::Json;
use axum::extract::Query;
use axum::http::StatusCode;
use milena_admin::clients::{self, Client, MissingBroker};
use milena_admin::{extension, rebalances};
use milena_client::ErrorCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Paging, merged};
use crate::failure::{Failure, Reply};
use crate::now_ms;
use crate::session::User;

#[derive(Deserialize)]
pub(super) struct Selection {
    /// Only the clients of this topic.
    topic: Option<String>,
    sort: Option<Sort>,
}

/// The largest comes first, except by name.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Sort {
    Name,
    Connections,
    Requests,
    Produced,
    Fetched,
}

impl Sort {
    fn compare(self, a: &Client, b: &Client) -> Ordering {
        match self {
            Self::Name => (&a.client_id, &a.address).cmp(&(&b.client_id, &b.address)),
            Self::Connections => b.connections.cmp(&a.connections),
            Self::Requests => b.requests_per_second.total_cmp(&a.requests_per_second),
            Self::Produced => b.produced_bytes_per_second.total_cmp(&a.produced_bytes_per_second),
            Self::Fetched => b.fetched_bytes_per_second.total_cmp(&a.fetched_bytes_per_second),
        }
    }
}

#[derive(Deserialize)]
pub(super) struct Coordinated {
    name: String,
    coordinator: i32,
}

/// Without an order, the busiest comes first.
pub(super) async fn list(User(session): User, Query(paging): Query<Paging>, Query(selection): Query<Selection>) -> Reply {
    let mut listing = match clients::list(&session.admin, selection.topic.as_deref()).await {
        Err(extension::Error::Unsupported) => return Ok(Json(merged(paging.json(0, Vec::new()), json!({ "supported": false })))),
        listed => listed.map_err(failure)?,
    };
    let matches = paging.matcher();
    listing.clients.retain(|it| [&it.user, &it.client_id, &it.address, &it.software].into_iter().any(|text| matches(text)));
    if let Some(sort) = selection.sort {
        listing.clients.sort_by(|a, b| sort.compare(a, b));
    }
    let missing = listing.missing_brokers.iter().map(|MissingBroker { broker, reason, .. }| format!("broker {broker} {reason}"));
    let gaps: Vec<String> = missing.chain(listing.omissions()).collect();
    let watched: Vec<Value> =
        listing.brokers.iter().map(|it| json!({ "broker": it.broker, "seconds": seconds_ago(it.since_ms) })).collect();
    let rows = paging.slice(&listing.clients).iter().map(row).collect();
    Ok(Json(merged(paging.json(listing.clients.len(), rows), json!({ "supported": true, "gaps": gaps, "watched": watched }))))
}

/// The latest comes first. `rebalances` is null if the coordinator cannot tell.
pub(super) async fn rebalances(User(session): User, Query(group): Query<Coordinated>) -> Reply {
    let listed = match rebalances::list(&session.admin, group.coordinator, &group.name).await {
        Err(extension::Error::Unsupported) => return Ok(Json(json!({ "rebalances": null }))),
        listed => listed.map_err(failure)?,
    };
    let rows = listed.iter().map(|it| {
        json!({
            "time": it.time_ms, "cause": it.cause, "memberId": it.member_id, "instanceId": it.instance_id, "clientId": it.client_id,
            "host": it.host, "reason": it.reason,
        })
    });
    Ok(Json(json!({ "rebalances": rows.collect::<Vec<_>>() })))
}

fn row(client: &Client) -> Value {
    let topics = |times: &std::collections::BTreeMap<String, i64>| -> Vec<Value> {
        times.iter().map(|(name, time_ms)| json!({ "name": name, "secondsAgo": seconds_ago(*time_ms) })).collect()
    };
    json!({
        "user": client.user, "clientId": client.client_id, "address": client.address, "software": client.software,
        "softwareVersion": client.software_version, "connections": client.connections, "secondsAgo": seconds_ago(client.last_seen_ms),
        "requestRate": client.requests_per_second, "mainRequest": client.main_request, "producedRate": client.produced_bytes_per_second,
        "fetchedRate": client.fetched_bytes_per_second, "throttleRate": client.throttle_ms_per_second,
        "written": topics(&client.written), "read": topics(&client.read),
    })
}

fn seconds_ago(time_ms: i64) -> i64 {
    (now_ms() - time_ms).max(0) / 1000
}

fn failure(error: extension::Error) -> Failure {
    match error {
        extension::Error::Client(error) => error.into(),
        extension::Error::Refused { code, message } => match ErrorCode::from_i16(code) {
            Some(ErrorCode::UnknownTopicOrPartition) => Failure::not_found(message),
            _ => Failure::forbidden(message),
        },
        other => Failure::new(StatusCode::BAD_GATEWAY, other),
    }
}
