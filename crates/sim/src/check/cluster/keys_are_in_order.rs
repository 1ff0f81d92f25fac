//! With key order, a job is delivered only when the previous one of its key has been accepted or given up, and that one never returns.

use std::collections::BTreeMap;

use crate::cluster_world::history::{History, ORDERED_GROUP};

pub(super) fn check(history: &History) -> Result<(), String> {
    let (queue, mut previous) = (&history.queue, BTreeMap::new());
    let Some(dead_letters) = &queue.dead_letters else { return Ok(()) };
    for (id, key) in queue.jobs.iter().filter_map(|(id, job)| Some((*id, job.key.as_ref()?))) {
        let Some(earlier) = previous.insert((id.0, key), id) else { continue };
        let Some(first) = queue.deliveries_of(ORDERED_GROUP, id).min_by_key(|delivery| delivery.received) else { continue };
        let is_accepted = queue.first_accept(ORDERED_GROUP, earlier).is_some_and(|sent| sent <= first.received);
        if !is_accepted && !dead_letters.contains_key(&(ORDERED_GROUP, earlier)) {
            return Err(format!("{first:?} overtakes {earlier:?}"));
        }
        if let Some(late) = queue.deliveries_of(ORDERED_GROUP, earlier).find(|delivery| delivery.requested >= first.received) {
            return Err(format!("{late:?} follows {first:?} of the same key"));
        }
    }
    Ok(())
}
