//! A `read_committed` consumer gets no record of an aborted transaction, from any replica at any time, and no such offset is committed.
//!
//! If the producer does not know whether its commit succeeded, the final read decides.

use std::collections::BTreeSet;

use crate::cluster_world::history::{Fate, History, Write};

pub(super) fn check(history: &History) -> Result<(), String> {
    let transactions = &history.transactions;
    let aborted = transactions.started.iter().filter(|transaction| transaction.fate == Fate::Aborted);
    let aborted: BTreeSet<&Write> = aborted.flat_map(|transaction| &transaction.writes).collect();
    let visible: Option<BTreeSet<&Write>> = transactions.visible.as_ref().map(|writes| writes.iter().collect());
    for read in &transactions.reads {
        if aborted.contains(&read.write) {
            return Err(format!("{read:?} is of an aborted transaction"));
        }
        if visible.as_ref().is_some_and(|visible| !visible.contains(&read.write)) {
            return Err(format!("{read:?} is not visible at the end"));
        }
    }
    visible
        .into_iter()
        .flatten()
        .find(|write| aborted.contains(write))
        .map_or(Ok(()), |write| Err(format!("{write:?} was aborted and is visible")))
}
