//! Verifies one page of a partition's objects on request. The partition need not belong to this cluster.

use futures_util::{StreamExt, stream};
use milena_engine::journal::Key;
use milena_engine::tier::{Kind, Manifest, SegmentId, names};
use milena_engine::types::{Offset, PartitionIndex, TopicId};
use milena_reports::storage::{StoredPage, StoredPosition};

use crate::replica::Replicas;
use crate::replica::tier::{Tier, TierError};

/// A request with more positions is refused.
pub const POSITIONS_MAX: usize = 64;
const PAGES_AT_ONCE: usize = 16;
/// A page whose contents are read ends after this many bytes or segments, so that its request does not time out.
const PAGE_BYTES: u64 = 64 << 20;
const PAGE_SEGMENTS: usize = 100;

/// The page at each position.
pub async fn pages(replicas: &Replicas, tier: &Tier, positions: Vec<StoredPosition>, reads_contents: bool) -> Vec<StoredPage> {
    let page = |position: StoredPosition| async move {
        let key = Key { topic: TopicId(position.topic_id), partition: PartitionIndex(position.partition) };
        let mut page = StoredPage::default();
        match inspect(tier, key, (Offset(position.from.max(0)), reads_contents), &mut page).await {
            Ok(()) => {}
            Err(error) if error.is_loss() => {
                tier.faults.suspect_manifest(key);
                page.faults.push(error.to_string());
            }
            Err(error) => page.error = Some(error.to_string()),
        }
        // A leader replaces damaged objects if it still has their records.
        if let Some(partition) = replicas.partition(key).filter(|_| !page.faults.is_empty()) {
            replicas.replication.to_tier.push(partition);
        }
        page
    };
    stream::iter(positions).map(page).buffered(PAGES_AT_ONCE).collect().await
}

async fn inspect(tier: &Tier, key: Key, (from, reads_contents): (Offset, bool), page: &mut StoredPage) -> Result<(), TierError> {
    let manifest = latest_manifest(tier, key).await?;
    if tier.known_manifest(key).is_some_and(|known| known.number > manifest.number) {
        tier.faults.suspect_manifest(key);
    }
    (page.manifest, page.start, page.end, page.bytes) = (manifest.number, manifest.start().get(), manifest.end().get(), manifest.bytes());
    page.complete_at_ms = manifest.complete_at.map(|time| time.get());
    page.owner_epoch = manifest.owner_epoch;
    page.is_tiered = manifest.segments().first().map(|_| manifest.kind == Kind::Tier);
    page.oldest_ms = manifest.segments().first().map(|first| first.age_from().get());
    page.last_upload_ms = manifest.segments().iter().map(|segment| segment.since.get()).max();

    let from = from.max(manifest.start());
    let listing = tier.list_segments(key, manifest.segment_at(from).map_or(from, |segment| segment.id.base)).await?;
    let mut faults = tier.compare(key, &manifest, &listing);
    let mut next = listing.next();
    if reads_contents {
        let mut bytes = 0;
        for (count, segment) in listing.covered(&manifest).iter().enumerate() {
            if count >= PAGE_SEGMENTS || bytes >= PAGE_BYTES {
                next = Some(segment.id.base);
                break;
            } else if !listing.has(segment) {
                continue;
            }
            match tier.read_back(key, segment, from..segment.end, PAGE_BYTES - bytes).await {
                Ok(read) => {
                    (page.records, bytes) = (page.records + read.records, bytes + read.bytes);
                    if read.end < segment.end {
                        next = Some(read.end);
                        break;
                    }
                }
                Err(error) if error.is_loss() => faults.push((segment.id, error)),
                Err(error) => return Err(error),
            }
        }
    }
    let is_on_page = |id: SegmentId| next.is_none_or(|next| id.base < next);
    faults.retain(|(id, _)| is_on_page(*id));
    let unlisted = listing.ids().filter(|id| is_on_page(*id) && id.base >= manifest.end() && !manifest.references(*id)).count();
    // A running owner may have replaced, expired or added segments since the manifest was read.
    if (!faults.is_empty() || unlisted > 0) && tier.latest_number(&names::manifests(key)).await? != manifest.number {
        return Err(TierError::Changed);
    } else if unlisted > 0 && manifest.number == 0 {
        return Err(TierError::NoManifest(tier.store.full_name(&names::segments(key))));
    }
    let describe = |(id, error): &(SegmentId, TierError)| {
        let end = manifest.segment(*id).map_or(id.base, |segment| segment.end);
        format!("offsets {} to {}: {error}", id.base.max(manifest.start()), end.plus(-1))
    };
    (page.faults, page.unlisted, page.next) = (faults.iter().map(describe).collect(), unlisted as u64, next.map(Offset::get));
    Ok(())
}

async fn latest_manifest(tier: &Tier, key: Key) -> Result<Manifest, TierError> {
    match tier.latest_number(&names::manifests(key)).await? {
        0 => Ok(Manifest::default()),
        number => tier.read_manifest(key, number).await,
    }
}
