//! Sends Milena's requests that travel in a tagged field of CreateTopics.

use std::time::Duration;

use milena_client::admin::Admin;

pub use milena_reports::extension::*;

/// Why a request has no result.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Client(#[from] milena_client::Error),
    #[error("the broker does not have this feature; it may be Apache Kafka")]
    Unsupported,
    #[error("the broker's response is invalid")]
    InvalidResponse,
    #[error("{message}")]
    Refused { code: i16, message: String },
    #[error("the broker did not respond within {} s", .0.as_secs())]
    Timeout(Duration),
}

pub(crate) async fn call(admin: &Admin, request: &Request) -> Result<Response, Error> {
    call_broker(admin, None, request).await
}

/// Waits at most `limit` for the response.
pub(crate) async fn call_broker_briefly(admin: &Admin, broker: i32, request: &Request, limit: Duration) -> Result<Response, Error> {
    tokio::time::timeout(limit, call_broker(admin, Some(broker), request)).await.map_err(|_| Error::Timeout(limit))?
}

/// `None` asks any broker.
pub(crate) async fn call_broker(admin: &Admin, broker: Option<i32>, request: &Request) -> Result<Response, Error> {
    let body = serde_json::to_vec(request).expect("a request has only string keys");
    let response = admin.call_topics_extension(broker, body).await?.ok_or(Error::Unsupported)?;
    match serde_json::from_slice(&response).map_err(|_| Error::InvalidResponse)? {
        Response::Refused { code, message } => Err(Error::Refused { code, message }),
        response => Ok(response),
    }
}
