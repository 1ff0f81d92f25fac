//! Each broker's work that belongs to no partition: checking the claim, and writing its report.
//!
//! The live broker with the lowest ID also maintains the metadata backup (`backup`).

use std::collections::BTreeSet;
use std::time::Duration;

use milena_engine::metadata::Image;
use milena_engine::tier::names;
use milena_engine::types::{Monotonic, TopicId};
use milena_support::{Backoff, CollectByInsert, lock};

use super::Tiering;
use super::backup::{self, Backups};
use crate::replica::tier::owner::Owner;
use crate::replica::tier::{Subject, Tier, TierError};

/// How often a broker lists the topics that have objects.
const LISTING_INTERVAL: Duration = Duration::from_secs(3600);
/// The pause after a first failure. It doubles up to the task interval.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// What one round leaves for the next.
#[derive(Debug, Default)]
struct Rounds {
    backups: Backups,
    listing_due_at: Monotonic,
    /// The owner in whose name this broker reports.
    reports_as: Option<Owner>,
}

pub(super) async fn run(tiering: &Tiering) {
    let (tier, mut rounds, mut backoff) = (&tiering.tier, Rounds::default(), Duration::ZERO);
    loop {
        let role = tier.node.image().store_role();
        match rounds.run(tiering).await {
            Ok(()) | Err(TierError::Rehearsal) => {
                tier.status.on_success(Subject::Cluster);
                backoff = Duration::ZERO;
            }
            Err(error) => {
                tier.status.on_failure(&tier.node, Subject::Cluster, &error);
                backoff = Backoff::new(RETRY_PAUSE, tier.interval()).after(backoff);
            }
        }
        if backoff.is_zero() && !role.is_restore_unfinished {
            tier.node.os.clock.sleep(tier.interval()).await;
            continue;
        }
        // A restore or a claim through another broker ends the wait.
        let until = tier.node.monotonic() + if backoff.is_zero() { tier.interval() } else { backoff };
        while tier.node.monotonic() < until && tier.node.image().store_role() == role {
            tier.node.os.clock.sleep_until(until.min(tier.node.monotonic() + RETRY_PAUSE).0).await;
        }
    }
}

impl Rounds {
    async fn run(&mut self, tiering: &Tiering) -> Result<(), TierError> {
        let tier = &*tiering.tier;
        let checked = tier.recheck_owner().await;
        tier.transit.set_owner(checked.as_ref().is_ok_and(|owner| self.reports_as == Some(*owner)));
        let owner = match checked {
            Err(error @ TierError::Foreign(_)) => return watch_owner(tier).await.and(Err(error)),
            checked => checked?,
        };
        let image = tier.node.image();
        let maintained = if is_maintainer(tier, &image) && !image.store_role().is_restore_unfinished {
            self.backups.maintain(tier, owner).await
        } else {
            self.backups = Backups::default();
            tier.status.set_backup(None);
            Ok(())
        };
        if self.reports_as == Some(owner) || self.is_true_owner(tier, owner).await? {
            self.reports_as = Some(owner);
            tier.transit.set_owner(true);
            tier.write_report(owner).await?;
        } else {
            watch_owner(tier).await?;
        }
        if tier.node.monotonic() >= self.listing_due_at {
            *lock(&tiering.stored_topics) = list_topics(tier, names::TOPICS).await?;
            self.listing_due_at = tier.node.monotonic() + LISTING_INTERVAL;
        }
        maintained
    }

    /// A claim without a stamp also admits a new cluster with the owner's ID, which must not replace the owner's reports.
    async fn is_true_owner(&self, tier: &Tier, owner: Owner) -> Result<bool, TierError> {
        if owner.manifest_epoch > 0 {
            return Ok(true);
        }
        let latest = backup::load_latest_intact(tier, &tier.numbers(names::METADATA).await?).await?;
        Ok(latest.is_none_or(|(_, stored)| backup::unknown_topic(&tier.node.image(), &stored).is_none()))
    }
}

/// Whether this broker is the live one with the lowest ID.
pub(super) fn is_maintainer(tier: &Tier, image: &Image) -> bool {
    image.brokers().map(|broker| broker.id).find(|id| image.is_live(*id)) == Some(tier.node.id())
}

/// Begins to watch another cluster's reports before an operator asks for a restore, which then need not wait as long.
async fn watch_owner(tier: &Tier) -> Result<(), TierError> {
    if let Some(claim) = tier.read_claim().await? {
        tier.observe_owner((claim.epoch, claim.stamp.is_some()), &tier.read_reports().await?.0);
    }
    Ok(())
}

/// The topics that have an entry in `directory`.
pub(super) async fn list_topics(tier: &Tier, directory: &str) -> Result<BTreeSet<TopicId>, TierError> {
    Ok(tier.store.list(directory).await?.iter().filter_map(|entry| names::topic_of(entry)).collect_by_insert())
}
