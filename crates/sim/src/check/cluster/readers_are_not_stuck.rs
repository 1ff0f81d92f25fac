//! Once the faults and the producers have stopped, every last stable offset reaches its high watermark and no offset stays pending.
//!
//! Not claimed after data loss: a coordinator that has lost a transaction cannot end it.

use crate::cluster_world::RECOVERY_TIME;
use crate::cluster_world::history::History;

pub(super) fn check(history: &History) -> Result<(), String> {
    history.transactions.stuck.as_ref().map_or(Ok(()), |what| Err(format!("after {RECOVERY_TIME:?} without faults: {what}")))
}
