//! The causes of a group's last rebalances, which its coordinator keeps in memory.

use std::time::Duration;

use milena_client::admin::Admin;

use crate::extension::{Error, Request, Response, call_broker_briefly};

pub use milena_reports::rebalances::*;

const TIMEOUT: Duration = Duration::from_secs(5);

/// The rebalances that `coordinator` has seen, the latest first.
///
/// Errors: [`Error::Unsupported`] if the broker is Kafka.
pub async fn list(admin: &Admin, coordinator: i32, group: &str) -> Result<Vec<Rebalance>, Error> {
    match call_broker_briefly(admin, coordinator, &Request::ListRebalances { group: group.to_owned() }, TIMEOUT).await? {
        Response::Rebalances(rebalances) => Ok(rebalances),
        _ => Err(Error::InvalidResponse),
    }
}
