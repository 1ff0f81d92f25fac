//! Sends Milena's storage requests, and verifies and restores the object store.

pub mod restore;
pub mod verify;

use milena_client::admin::Admin;

pub use milena_reports::storage::*;

/// Why a broker gave no report.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error(transparent)]
    Client(#[from] milena_client::Error),
    #[error("the broker is Kafka, which has no storage reports")]
    Unsupported,
    #[error("invalid storage report: {0}")]
    Invalid(#[from] serde_json::Error),
}

/// Sends `request` to `broker`.
pub async fn call(admin: &Admin, broker: i32, request: &StorageRequest) -> Result<StorageReport, StorageError> {
    let response = admin.call_storage_extension(broker, serde_json::to_vec(request)?).await?;
    Ok(serde_json::from_slice(&response.ok_or(StorageError::Unsupported)?)?)
}
