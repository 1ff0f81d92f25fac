//! Once the faults stop, every node starts, every partition regains a leader and a full ISR, reassignments complete, each idempotent
//! producer and group completes a write, the balancer stops moving replicas, and every log can be read.
//! Each step has [`RECOVERY_TIME`].

use crate::cluster_world::RECOVERY_TIME;
use crate::cluster_world::history::History;

pub(super) fn check(history: &History) -> Result<(), String> {
    history.stalled.first().map_or(Ok(()), |what| Err(format!("after {RECOVERY_TIME:?} without faults: {what}")))
}
