//! Copies the statuses of this worker's jobs to the status topic.
//!
//! It compares instead of forwarding events, so it also repairs a status that a job's previous worker has overwritten late.

use std::sync::Arc;
use std::time::Duration;

use super::Shared;
use crate::Result;
use crate::storage::statuses::{State, status_entry};

/// Limits the rate of writes, also while two workers both believe that they run a job.
const PAUSE: Duration = Duration::from_millis(50);
const ERROR_PAUSE: Duration = Duration::from_secs(1);

pub(crate) async fn run(shared: Arc<Shared>) {
    let (mut local, mut stored, mut configs) = (shared.local.subscribe(), shared.statuses.subscribe(), shared.configs.subscribe());
    loop {
        local.mark_unchanged();
        stored.mark_unchanged();
        configs.mark_unchanged();
        if let Err(error) = publish(&shared).await {
            tracing::warn!(%error, "status_write_failed");
            tokio::time::sleep(ERROR_PAUSE).await;
            continue;
        }
        tokio::time::sleep(PAUSE).await;
        tokio::select! {
            biased;
            _ = local.changed() => {}
            _ = stored.changed() => {}
            _ = configs.changed() => {}
        }
    }
}

pub(crate) async fn publish(shared: &Shared) -> Result<()> {
    let local = shared.local.borrow().clone();
    let jobs = shared.configs.read(|state| state.jobs());
    let entries: Vec<_> = shared.statuses.read(|stored| {
        // A job that has left this worker is reported only until its next worker reports it.
        let left = stored.jobs.iter().filter(|(job, status)| {
            status.worker_id == shared.worker_id && !jobs.contains(job) && local.get(job).is_none_or(|own| own.state == State::Unassigned)
        });
        let changed = local.iter().filter(|(job, own)| match stored.jobs.get(job) {
            _ if !jobs.contains(job) => false,
            Some(status) => status != *own && (own.state != State::Unassigned || status.worker_id == own.worker_id),
            None => own.state != State::Unassigned,
        });
        left.map(|(job, _)| status_entry(job, None)).chain(changed.map(|(job, own)| status_entry(job, Some(own)))).collect()
    });
    if !entries.is_empty() {
        shared.statuses.apply(&entries).await?;
    }
    shared.local.send_if_modified(|current| {
        current.retain(|job, status| status.state != State::Unassigned || local.get(job) != Some(status));
        false
    });
    Ok(())
}
