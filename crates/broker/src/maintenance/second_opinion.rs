//! Asks another replica before retention expires records by age, so that one wrong segment or file time expires nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_engine::journal::Key;
use milena_engine::types::{BrokerId, Now, Offset, Timestamp};

use super::Maintenance;
use crate::replica::partition::Partition;
use crate::replica::peers::{Action, Peers, Unanswered};

/// For each replicated partition with expired segments, the offset up to which another replica agrees.
pub(super) type Agreed = BTreeMap<Key, Offset>;

/// Uses one connection for each broker, and gives up on a broker after its first failure.
pub(super) async fn collect(maintenance: &Maintenance, now: Now) -> Agreed {
    let (node, mut agreed) = (&maintenance.node, Agreed::new());
    let Some(wall) = maintenance.housekeeping.second_clock.at(now).retention_time(now.wall, true) else { return agreed };
    let hosted = Arc::clone(&maintenance.replicas.partitions.hosted());
    let (image, mut peers, mut unanswered) = (node.image(), None, 0);
    let others: Vec<BrokerId> = image.brokers().map(|broker| broker.id).filter(|id| *id != node.id()).collect();
    let replicated: Vec<_> = hosted
        .topics()
        .flat_map(|topic| topic.partitions())
        .filter(|partition| partition.is_replicated() && !partition.follows_source())
        .collect();
    for partition in replicated {
        let Some((cutoff, wanted)) = expiring(partition, Now { wall, ..now }) else { continue };
        let Some(published) = image.partition(&partition.topic, partition.index) else { continue };
        let peers = peers.get_or_insert_with(|| Peers::among(node, partition.key(), &others));
        peers.switch_to(partition.key());
        let (mut best, mut is_contradicted) = (None, false);
        for id in published.replicas.iter().filter(|id| **id != node.id()) {
            match peers.try_call(*id, Action::Expired { cutoff_ms: cutoff.get() }).await {
                Ok(response) => {
                    best = best.max(Some(Offset(response.expired_to)));
                    is_contradicted |= response.has_young_record;
                }
                // An earlier release cannot tell, and must not stop retention during an upgrade.
                Err(Unanswered::Declined) => best = Some(wanted),
                Err(Unanswered::Unreachable) => {}
            }
            if best >= Some(wanted) {
                break;
            }
        }
        match best {
            Some(best) if best < wanted && is_contradicted => report_contradiction(maintenance, partition, best),
            Some(_) => {}
            None => unanswered += 1,
        }
        agreed.extend(best.map(|best| (partition.key(), best)));
    }
    if unanswered > 0 {
        tracing::warn!(partitions = unanswered, hint = "no other replica is available to confirm the age", "retention_waits_for_peer");
    }
    agreed
}

/// The cutoff time and the end of the last segment that is older.
fn expiring(partition: &Partition, now: Now) -> Option<(Timestamp, Offset)> {
    let found = partition.look(|log, view| {
        let last = log.expired_segments(now, view.high_watermark).last()?;
        Some((log.expiry_cutoff(now.wall)?, log.extent_at(last.base)?.offsets.end))
    });
    found.ok().flatten()
}

/// The scrub compares the replicas and repairs the one that is outvoted. Compaction can cause such a difference without damage.
fn report_contradiction(maintenance: &Maintenance, partition: &Partition, offset: Offset) {
    let is_due = partition.integrity(|integrity| integrity.scrubbed_at() == Timestamp::default());
    if partition.cleaned_to().is_none() {
        let hint = "another replica has a newer record at this offset; the records are kept and the scrub compares the replicas";
        tracing::warn!(topic = %partition.topic, partition = partition.index.get(), offset = offset.get(), hint, "retention_contradicted");
        if !is_due && partition.change_integrity(&maintenance.replicas, |integrity, _| integrity.on_scrubbed(Timestamp::default())).is_ok()
        {
            maintenance.scrub.look_again();
        }
    }
}
