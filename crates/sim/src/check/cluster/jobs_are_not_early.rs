//! A group that honours delays gets no job before the delivering broker's clock has reached the job's time.

use crate::cluster_world::history::{History, ORDERED_GROUP};

pub(super) fn check(history: &History) -> Result<(), String> {
    for delivery in history.queue.deliveries.iter().filter(|delivery| delivery.group == ORDERED_GROUP) {
        if let Some(due) = history.queue.jobs.get(&delivery.job).and_then(|job| job.due).filter(|due| delivery.latest_clock < *due) {
            return Err(format!("{delivery:?} is due at {due}"));
        }
    }
    Ok(())
}
