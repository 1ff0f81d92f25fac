//! When a share group reports that it has finished a job, a member has accepted it or the dead-letter topic has its copy.
//!
//! An acceptance whose outcome the member never learned counts. That the groups do finish is checked by `progress`.

use crate::cluster_world::history::{History, ORDERED_GROUP, PLAIN_GROUP};

pub(super) fn check(history: &History) -> Result<(), String> {
    let queue = &history.queue;
    let Some(dead_letters) = &queue.dead_letters else { return Ok(()) };
    for (group, (id, job)) in [PLAIN_GROUP, ORDERED_GROUP].into_iter().flat_map(|group| queue.jobs.iter().map(move |job| (group, job))) {
        match dead_letters.get(&(group, *id)) {
            Some(copy) if *copy != job.value => return Err(format!("the dead letter of {id:?} of {group} is {copy:?}, not {job:?}")),
            None if queue.first_accept(group, *id).is_none() => return Err(format!("{group} has lost {id:?}, {job:?}")),
            Some(_) | None => {}
        }
    }
    Ok(())
}
