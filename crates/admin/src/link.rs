//! Sends an operator's requests about cluster links, and compares a link's copies with their source.

pub mod origin;
pub mod verify;

use milena_client::admin::Admin;

pub use milena_reports::link::*;

/// Why a request has no result.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error(transparent)]
    Client(#[from] milena_client::Error),
    #[error("the cluster is Kafka, or does not know this link command")]
    Unsupported,
    #[error("the source's options and files exceed the limit of {REQUEST_BYTES_MAX} bytes")]
    TooLarge,
    #[error("invalid link response: {0}")]
    Invalid(#[from] serde_json::Error),
    #[error("{message}")]
    Refused { message: String, is_temporary: bool },
}

/// Sends `request` to the broker that coordinates links, and returns the links that it concerns.
pub async fn call(admin: &Admin, request: &LinkRequest) -> Result<Vec<LinkStatus>, LinkError> {
    const REDIRECTS_MAX: usize = 3;
    let body = Some(serde_json::to_vec(request)?).filter(|body| body.len() <= REQUEST_BYTES_MAX).ok_or(LinkError::TooLarge)?;
    let mut broker = admin.describe_cluster().await?.nodes.iter().map(|node| node.id).min().unwrap_or_default();
    for _ in 0..REDIRECTS_MAX {
        let response = match call_while_live(admin, broker, body.clone()).await? {
            Err(error) if error.code() == Some(milena_protocol::ErrorCode::InvalidRequest) => None,
            response => response?,
        };
        match serde_json::from_slice(&response.ok_or(LinkError::Unsupported)?)? {
            LinkResponse::Links(links) => return Ok(links),
            LinkResponse::Coordinator(id) => broker = id,
            LinkResponse::Refused { message, is_temporary } => return Err(LinkError::Refused { message, is_temporary }),
        }
    }
    Err(LinkError::Refused { message: "the brokers disagree on which of them coordinates links".to_owned(), is_temporary: true })
}

/// The client would retry a broker that has left the cluster until its own timeout, although another one coordinates links by then.
async fn call_while_live(admin: &Admin, broker: i32, body: Vec<u8>) -> Result<milena_client::Result<Option<Vec<u8>>>, LinkError> {
    let gone = async {
        loop {
            tokio::time::sleep(std::time::Duration::from_secs(2)).await;
            if admin.describe_cluster().await.is_ok_and(|cluster| cluster.nodes.iter().all(|node| node.id != broker)) {
                return format!("broker {broker}, which coordinated links, has left the cluster");
            }
        }
    };
    tokio::select! {
        biased;
        response = admin.call_storage_extension(broker, body) => Ok(response.map(|body| body.map(Vec::from))),
        message = gone => Err(LinkError::Refused { message, is_temporary: true }),
    }
}
