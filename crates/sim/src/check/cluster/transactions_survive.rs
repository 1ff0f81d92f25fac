//! Everything that a transaction wrote is visible at the end if its commit was acknowledged.

use crate::cluster_world::history::{Fate, History};

pub(super) fn check(history: &History) -> Result<(), String> {
    let Some(visible) = &history.transactions.visible else { return Ok(()) };
    for (place, transaction) in history.transactions.started.iter().enumerate().filter(|(_, started)| started.fate == Fate::Committed) {
        if let Some(lost) = transaction.writes.iter().find(|write| !visible.contains(write)) {
            return Err(format!("transaction {place} was committed, but {lost:?} is not visible"));
        }
    }
    Ok(())
}
