//! The error response of the API.

use std::fmt::Display;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use milena_admin::reader::ReadError;
use milena_client::admin::Each;
use milena_client::{ErrorCode, ErrorKind};
use serde_json::{Value, json};

pub(crate) type Result<T, E = Failure> = std::result::Result<T, E>;
pub(crate) type Reply = Result<Json<Value>>;

#[derive(Debug, Clone)]
pub(crate) struct Failure {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(status: StatusCode, message: impl Display) -> Self {
        Self { status, message: message.to_string() }
    }

    pub(crate) fn invalid(message: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn forbidden(message: impl Display) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    pub(crate) fn not_found(message: impl Display) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }
}

impl From<milena_client::Error> for Failure {
    fn from(error: milena_client::Error) -> Self {
        let status = match (error.kind(), error.code()) {
            (ErrorKind::Authentication, Some(ErrorCode::SaslAuthenticationFailed)) => StatusCode::UNAUTHORIZED,
            (ErrorKind::Authentication | ErrorKind::Connection | ErrorKind::Timeout | ErrorKind::Protocol, _) => StatusCode::BAD_GATEWAY,
            (_, Some(code)) if code.name().ends_with("AUTHORIZATION_FAILED") => StatusCode::FORBIDDEN,
            (_, Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::GroupIdNotFound)) => StatusCode::NOT_FOUND,
            (_, Some(ErrorCode::SecurityDisabled)) => StatusCode::NOT_IMPLEMENTED,
            _ if error.is_retriable() => StatusCode::BAD_GATEWAY,
            _ => StatusCode::BAD_REQUEST,
        };
        Self::new(status, error)
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Timeout { .. } => Self::new(StatusCode::GATEWAY_TIMEOUT, error),
            ReadError::Client(error) => error.into(),
        }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        (self.status, Json(json!({ "message": self.message }))).into_response()
    }
}

/// The result of a request about one item.
pub(crate) fn only<K, V>(results: Each<K, V>) -> Result<V> {
    let result = results.into_values().next().ok_or_else(|| Failure::new(StatusCode::BAD_GATEWAY, "the broker's response is empty"))?;
    Ok(result?)
}

/// Fails if an item did, and says how many succeeded.
pub(crate) fn all<K: Display, V>(results: Each<K, V>) -> Result<()> {
    let (total, succeeded) = (results.len(), results.values().flatten().count());
    let Some((item, error)) = results.into_iter().find_map(|(item, result)| Some((item, result.err()?))) else { return Ok(()) };
    let Failure { status, message } = error.into();
    let others = if succeeded > 0 { format!(" ({succeeded} of {total} succeeded)") } else { String::new() };
    Err(Failure::new(status, format_args!("{item}: {message}{others}")))
}
