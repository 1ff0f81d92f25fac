//! What needs an operator although the registry serves reads. `GET /` ignores it, so that a load balancer keeps the node.

use std::time::Duration;

use crate::App;
use crate::failure::{Code, Result};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Fails with the first problem.
pub(crate) async fn check(app: &App) -> Result<()> {
    let state = app.store.catch_up(TIMEOUT).await?;
    if state.is_truncated() {
        let remedy = "import the lost schemas, and name the highest ID with PUT /truncation";
        return Err(Code::Store.because(format_args!("The registry's topic has lost records, so new schemas are refused; {remedy}")));
    }
    if app.store.has_lost_records(TIMEOUT).await? {
        let remedy = "before it restarts, import its schemas into another registry";
        return Err(Code::Store.because(format_args!("The registry's topic has lost records that this node still has; {remedy}")));
    }
    match app.store.write_failure() {
        Some(reason) => Err(Code::Store.because(format_args!("The last change has failed, and none has succeeded since: {reason}"))),
        None => Ok(()),
    }
}
