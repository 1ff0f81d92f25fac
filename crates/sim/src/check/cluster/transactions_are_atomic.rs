//! At the end, either each record and offset of a transaction is visible exactly once, or none is.

use crate::cluster_world::history::History;

pub(super) fn check(history: &History) -> Result<(), String> {
    let Some(visible) = &history.transactions.visible else { return Ok(()) };
    for (place, transaction) in history.transactions.started.iter().enumerate() {
        let counts: Vec<usize> = transaction.writes.iter().map(|write| visible.iter().filter(|seen| *seen == write).count()).collect();
        if counts.iter().any(|count| *count > 1 || *count != counts[0]) {
            return Err(format!("the writes of transaction {place} are visible {counts:?} times: {transaction:?}"));
        }
    }
    Ok(())
}
