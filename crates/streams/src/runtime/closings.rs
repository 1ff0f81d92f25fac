//! Records how far the windows of each store have closed, in the metadata field `closed=HASH:TIME,...` of a task's offsets.
//!
//! The stream time alone would reopen some of them after an edit has lengthened the grace period.

use std::collections::BTreeMap;

use super::usage::{self, hash};
use crate::task::Task;
use crate::window::MAX_TIME;

const CLOSED: &str = "closed";
/// It keeps the metadata within its limit.
const MAX_STORES: usize = 32;

/// Continues from the `metadata` of the task's offsets.
pub(super) fn restore(task: &Task, metadata: &[&str]) {
    for operator in task.operators.iter().flatten() {
        let Some((store, _)) = operator.borrow().closed_windows() else { continue };
        let name = &task.environment.graph.stores[store].name;
        let recorded = metadata.iter().filter_map(|metadata| usage::entry(metadata, CLOSED, name)?.parse().ok());
        if let Some(until) = recorded.filter(|time| (0..=MAX_TIME).contains(time)).max() {
            operator.borrow_mut().keep_closed(until);
        }
    }
}

/// The field for the next commit.
pub(super) fn field(task: &Task) -> String {
    // The inputs of a cogroup share a store.
    let mut by_store = BTreeMap::new();
    for (store, until) in task.operators.iter().flatten().filter_map(|operator| operator.borrow().closed_windows()) {
        let latest = by_store.entry(store).or_insert(until);
        *latest = until.max(*latest);
    }
    let closed = by_store.into_iter().filter(|(_, until)| *until > 0).take(MAX_STORES);
    usage::list_field(CLOSED, closed.map(|(store, until)| format!("{}:{until}", hash(&task.environment.graph.stores[store].name))))
}
