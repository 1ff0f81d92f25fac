//! No fault of the network or of another node makes a node exit, fail to start, fail to shut down cleanly or corrupt its log.

use crate::cluster_world::history::History;

pub(super) fn check(history: &History) -> Result<(), String> {
    history.node_failures.first().map_or(Ok(()), |(node, reason)| Err(format!("node {node}: {reason}")))
}
