//! Verifies the files of the metadata log while the node runs, and repairs them from its memory.
//!
//! A damaged entry has been applied already, so a new snapshot replaces it.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use milena_config::broker::SCRUB_INTERVAL_MS;

use super::Controller;
use super::quorum::{Quorum, QuorumStopped};
use super::types::end_of;

/// The log is small, so it is verified at least this often while the scrub is on.
const INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// Replication to a slow voter can delay the purge.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(10);

impl Controller {
    /// Returns whether it repaired something, or `None` if the files may still be damaged.
    pub async fn scrub(&self) -> Option<bool> {
        scrub(&self.quorum).await
    }
}

/// The background scrub of a node without a broker.
pub(super) async fn run(quorum: &Quorum) -> Result<Infallible, QuorumStopped> {
    let interval = Duration::from_millis(quorum.config.settings.get(SCRUB_INTERVAL_MS).unsigned_abs());
    if quorum.config.roles().broker || interval.is_zero() {
        return std::future::pending().await;
    }
    loop {
        quorum.sleep(interval.min(INTERVAL_MAX)).await;
        scrub(quorum).await;
    }
}

pub(super) async fn scrub(quorum: &Quorum) -> Option<bool> {
    try_scrub(quorum).await.inspect_err(|error| tracing::warn!(%error, "metadata_scrub_failed")).ok()
}

async fn try_scrub(quorum: &Quorum) -> io::Result<bool> {
    let has_rewritten = quorum.store.restore_files().await?;
    let applied = quorum.applied_log_id();
    let (Some(index), Some(last)) = (quorum.store.first_damaged(end_of(applied)).await?, applied) else { return Ok(has_rewritten) };
    quorum.store.report_damage(&format!("entry {index} is corrupt or missing"), "a snapshot replaces it");
    let replace = async {
        quorum.raft.trigger().snapshot().await.ok()?;
        quorum.wait_for_progress(|metrics| metrics.snapshot >= applied).await.ok()?;
        quorum.raft.trigger().purge_log(last.index).await.ok()?;
        quorum.wait_for_progress(|metrics| metrics.purged >= applied).await.ok()
    };
    quorum.within(REPAIR_TIMEOUT, replace).await.flatten().map(|()| true).ok_or_else(|| io::Error::other("the log was not purged in time"))
}
