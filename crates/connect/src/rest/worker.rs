//! `/`, `/health`, `/metrics` and `/admin/loggers`.

use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use serde_json::json;

use super::{Body, Failure, Query, Reply, Worker, empty, has, ok, reply};
use crate::runtime::control::Refusal;
use crate::runtime::settings::Mode;
use crate::runtime::{Health, VERSION};
use crate::storage::configs::log_level_entry;

/// Clients read `version` to learn which routes exist.
const KAFKA_VERSION: &str = "4.3.1";

pub(super) async fn describe(State(shared): Worker) -> Reply {
    ok(json!({ "version": KAFKA_VERSION, "commit": format!("milena-{VERSION}"), "kafka_cluster_id": shared.cluster_id }))
}

pub(super) async fn health(State(shared): Worker) -> Reply {
    let (code, status, message) = match &*shared.health.borrow() {
        Health::Healthy => (StatusCode::OK, "healthy", "the worker is ready".to_owned()),
        Health::Starting => (StatusCode::SERVICE_UNAVAILABLE, "starting", "the worker has not joined its group yet".to_owned()),
        Health::Unhealthy(reason) => (StatusCode::INTERNAL_SERVER_ERROR, "unhealthy", reason.clone()),
    };
    reply(code, json!({ "status": status, "message": message }))
}

pub(super) async fn metrics(State(shared): Worker) -> Reply {
    Ok(([(header::CONTENT_TYPE, milena_http::prometheus::CONTENT_TYPE)], crate::runtime::metrics::render(&shared)).into_response())
}

pub(super) async fn loggers(State(shared): Worker) -> Reply {
    ok(json!(shared.log_levels.all()))
}

pub(super) async fn logger(State(shared): Worker, Path(logger): Path<String>) -> Reply {
    ok(json!(shared.log_levels.all().get(&logger).ok_or_else(|| Refusal::NotFound(format!("Logger {logger}")))?))
}

pub(super) async fn set_logger(State(shared): Worker, Path(logger): Path<String>, query: Query, Body(body): Body) -> Reply {
    let level = body["level"].as_str().ok_or_else(|| Failure::bad_request("the field level is required"))?;
    let level = shared.log_levels.check(&logger, level)?;
    if !has(&query, "scope", "cluster") {
        return ok(json!(shared.log_levels.set(&logger, &level)?));
    }
    match shared.settings.mode {
        Mode::Standalone => drop(shared.log_levels.set(&logger, &level)?),
        Mode::Distributed => shared.configs.apply(&[log_level_entry(&logger, &level)]).await?,
    }
    empty(StatusCode::NO_CONTENT)
}
