//! Kafka Connect's REST API.
//!
//! Any worker answers any request from the internal topics, so nothing is forwarded and a rebalance causes no 409.
//!
//! Reading order: `listeners` (sockets and TLS), this file (routes), `guard` (authentication and limits), then the handlers.

mod audit;
mod connectors;
mod guard;
mod listeners;
mod plugins;
mod worker;

use std::sync::Arc;

use axum::Router;
use axum::extract::{FromRequest, Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use serde_json::{Value as Json, json};

pub(crate) use self::listeners::Listeners;
#[cfg(any(feature = "iceberg", feature = "mirror"))]
pub(crate) use self::listeners::host_name;
use crate::config::MAX_CONFIG_BYTES;
use crate::runtime::Shared;
use crate::runtime::control::Refusal;

type Worker = State<Arc<Shared>>;
type Reply = Result<Response, Failure>;

/// An error response.
#[derive(Debug)]
struct Failure(StatusCode, String);

/// A JSON request body.
struct Body(Json);

fn connector_routes() -> Router<Arc<Shared>> {
    Router::new()
        .route("/", get(worker::describe))
        .route("/health", get(worker::health))
        .route("/metrics", get(worker::metrics))
        .route("/connectors", get(connectors::list).post(connectors::create))
        .route("/connectors/{name}", get(connectors::describe).delete(connectors::delete))
        .route("/connectors/{name}/config", get(connectors::config).put(connectors::put).patch(connectors::patch))
        .route("/connectors/{name}/status", get(connectors::status))
        .route("/connectors/{name}/restart", post(connectors::restart))
        .route("/connectors/{name}/pause", put(connectors::pause))
        .route("/connectors/{name}/resume", put(connectors::resume))
        .route("/connectors/{name}/stop", put(connectors::stop))
        .route("/connectors/{name}/tasks", get(connectors::tasks))
        .route("/connectors/{name}/tasks/{task}/status", get(connectors::task_status))
        .route("/connectors/{name}/tasks/{task}/restart", post(connectors::restart_task))
        .route("/connectors/{name}/topics", get(connectors::topics))
        .route("/connectors/{name}/topics/reset", put(connectors::reset_topics))
        .route("/connectors/{name}/offsets", get(connectors::offsets).patch(connectors::alter_offsets).delete(connectors::reset_offsets))
        .route("/connector-plugins", get(plugins::list))
        .route("/connector-plugins/{class}/config", get(plugins::options))
        .route("/connector-plugins/{class}/config/validate", put(plugins::validate))
}

fn admin_routes() -> Router<Arc<Shared>> {
    Router::new()
        .route("/admin/loggers", get(worker::loggers))
        .route("/admin/loggers/{logger}", get(worker::logger).put(worker::set_logger))
}

fn reply(status: StatusCode, body: Json) -> Reply {
    Ok((status, axum::Json(body)).into_response())
}

fn ok(body: Json) -> Reply {
    reply(StatusCode::OK, body)
}

fn empty(status: StatusCode) -> Reply {
    Ok(status.into_response())
}

/// Query parameters, which may repeat.
type Query = axum::extract::Query<Vec<(String, String)>>;

fn has(query: &Query, name: &str, value: &str) -> bool {
    query.iter().any(|(known, given)| known == name && given.eq_ignore_ascii_case(value))
}

impl Failure {
    fn too_large() -> Self {
        Self(StatusCode::PAYLOAD_TOO_LARGE, format!("the body is incomplete or exceeds {MAX_CONFIG_BYTES} bytes"))
    }

    fn bad_request(message: impl ToString) -> Self {
        Self(StatusCode::BAD_REQUEST, message.to_string())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        (self.0, axum::Json(json!({ "error_code": self.0.as_u16(), "message": self.1 }))).into_response()
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        let status = match refusal {
            Refusal::Invalid(_) => StatusCode::BAD_REQUEST,
            Refusal::Forbidden(_) => StatusCode::FORBIDDEN,
            Refusal::NotFound(_) => StatusCode::NOT_FOUND,
            Refusal::Exists(_) => StatusCode::CONFLICT,
            Refusal::Failed(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self(status, refusal.to_string())
    }
}

impl From<crate::Error> for Failure {
    fn from(error: crate::Error) -> Self {
        Refusal::from(error).into()
    }
}

impl<S: Send + Sync> FromRequest<S> for Body {
    type Rejection = Failure;

    /// Requiring the media type keeps a web page from posting a form to a worker on the same machine.
    async fn from_request(request: Request, _: &S) -> Result<Self, Failure> {
        let (head, body) = request.into_parts();
        let text = |name| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        if !text(header::CONTENT_TYPE).split(';').next().is_some_and(|media| media.trim().eq_ignore_ascii_case("application/json")) {
            return Err(Failure(StatusCode::UNSUPPORTED_MEDIA_TYPE, "the Content-Type must be application/json".to_owned()));
        }
        if text(header::CONTENT_LENGTH).parse().is_ok_and(|length: usize| length > MAX_CONFIG_BYTES) {
            return Err(Failure::too_large());
        }
        let bytes = axum::body::to_bytes(body, MAX_CONFIG_BYTES).await.map_err(|_| Failure::too_large())?;
        let text = milena_config::decode_text(&bytes).map_err(Failure::bad_request)?;
        serde_json::from_str(&text).map(Self).map_err(|error| Failure::bad_request(format_args!("invalid JSON: {error}")))
    }
}
