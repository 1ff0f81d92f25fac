//! Keeps the nodes of a lost quorum away from the quorum that replaced it.
//!
//! `milena storage recover-quorum` gives the log a lineage that is recognizable as a successor: it keeps the first nine bytes, counts up
//! the next three, and ends in four random ones. A node that meets a successor of its own lineage stops. Its next start discards its
//! metadata log and joins the new quorum with a new identity.

use std::convert::Infallible;
use std::time::Duration;

use super::network::Link;
use super::quorum::{Quorum, QuorumStopped, stopped};
use super::types::end_of;

/// A recovered log jumps ahead by this many entries, because broker epochs are offsets and must not be used again.
pub(super) const INDEX_MARGIN: u64 = 100_000_000;
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);
const FAMILY: std::ops::Range<usize> = 0..9;
const GENERATIONS: u32 = 1 << 24;

fn generation(lineage: [u8; 16]) -> u32 {
    u32::from_be_bytes([0, lineage[9], lineage[10], lineage[11]])
}

/// Two successors of one lineage differ in `random`, and neither supersedes the other.
pub(super) fn successor(mut lineage: [u8; 16], random: [u8; 16]) -> [u8; 16] {
    let next = (generation(lineage) + 1).to_be_bytes();
    lineage[9..12].copy_from_slice(&next[1..]);
    lineage[12..].copy_from_slice(&random[12..]);
    lineage
}

pub(super) fn supersedes(later: [u8; 16], earlier: [u8; 16]) -> bool {
    let distance = generation(later).wrapping_sub(generation(earlier)) % GENERATIONS;
    later[FAMILY] == earlier[FAMILY] && (1..GENERATIONS / 2).contains(&distance)
}

/// The leader of a recovered quorum contacts the configured controllers that are not its voters, in case they run the old quorum.
pub(super) async fn announce(quorum: &Quorum) -> Result<Infallible, QuorumStopped> {
    if end_of(quorum.store.last_log_id()) < INDEX_MARGIN || quorum.config.is_standalone() {
        return std::future::pending().await;
    }
    loop {
        quorum.sleep(ANNOUNCE_INTERVAL).await;
        let voters: Vec<_> = quorum.membership().membership().voter_ids().filter_map(|id| quorum.address_of(id)).collect();
        for address in quorum.configured_addresses().into_iter().filter(|address| !voters.contains(address)) {
            if quorum.is_raft_leader() {
                // The request's header is the message.
                drop(Link::new(&quorum.origin, address, None).status().await);
            }
        }
    }
}

/// Stops the node once it has met a successor.
pub(super) async fn watch(quorum: &Quorum) -> Result<Infallible, QuorumStopped> {
    quorum.origin.is_superseded.subscribe().wait_for(|is_superseded| *is_superseded).await.map_err(stopped)?;
    quorum.store.retire().await.map_err(stopped)?;
    Err(stopped(
        "the quorum was recovered on another node, which makes this node's metadata log obsolete; start the node again to join the new \
         quorum with its partitions",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_later_generations_of_one_family_supersede() {
        for first in [[7; 16], [255; 16]] {
            let (second, rival) = (successor(first, [1; 16]), successor(first, [2; 16]));
            assert!(supersedes(second, first) && supersedes(successor(second, [3; 16]), first));
            assert!(!supersedes(first, second) && !supersedes(first, first) && !supersedes(second, [8; 16]));
            assert!(second != rival && !supersedes(second, rival) && !supersedes(rival, second));
        }
    }
}
