//! No fetch that is sent after a job's acceptance or rejection was confirmed delivers that job, not even from a deposed leader.

use crate::cluster_world::history::History;

pub(super) fn check(history: &History) -> Result<(), String> {
    for ended in &history.queue.acknowledgements {
        let Some(confirmed) = ended.confirmed else { continue };
        if let Some(delivery) = history.queue.deliveries_of(ended.group, ended.job).find(|delivery| delivery.requested >= confirmed) {
            return Err(format!("{delivery:?} follows {ended:?}"));
        }
    }
    Ok(())
}
