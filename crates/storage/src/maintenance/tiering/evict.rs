//! Applies the local retention. A replica removes a segment only after it has read the same records back from the store (T3).

use std::ops::Range;

use milena_engine::log::Log;
use milena_engine::planted::Planted;
use milena_engine::tier::{Kind, Manifest, Mode, plan};
use milena_engine::types::Offset;

use super::visit::{Next, Visit};
use crate::replica::tier::TierError;

/// One visit evicts local segments until it has this many bytes, so that it does not hold up the partition's uploads.
const EVICTED_BYTES: u64 = 256 << 20;

impl Visit<'_> {
    pub(super) async fn evict(&self) -> Result<Next, TierError> {
        let (now, tiering) = (self.tier.node.now().wall, self.tiering());
        let damaged = self.partition.integrity(|integrity| integrity.next_segment(Offset::ZERO));
        let evictable = |log: &Log, stored_end: Offset| plan::evictable_to(now, log, &tiering, stored_end, damaged);
        let known_end = self.tier.known_manifest(self.key).filter(|_| self.partition.is_leader()).map(|manifest| manifest.end());
        let has_work = self.partition.look(|log, view| evictable(log, known_end.unwrap_or(view.last_stable)).is_some())?;
        if self.policy.mode == Mode::Tiered && Planted::EvictBeforeUpload.is_on() {
            self.partition.evict(self.replicas, |log, view| evictable(log, view.high_watermark));
        }
        if self.policy.mode != Mode::Tiered || !has_work {
            return Ok(Next::NextRound);
        }
        let owner = self.tier.check_owner().await?;
        let manifest = self.load_manifest().await?;
        if manifest.kind != Kind::Tier || manifest.segments().is_empty() {
            return Ok(Next::NextRound);
        }
        if !self.partition.is_leader() {
            self.tier.recheck_fault(self.key, &manifest).await?;
        }
        let local_start = self.partition.local_start();
        let faults = self.tier.faults.of(self.key, &manifest);
        let first_fault = faults.keys().filter_map(|id| manifest.segment(*id)).find(|segment| segment.end > local_start);
        let intact_end = first_fault.map_or(manifest.end(), |segment| segment.id.base);
        let allowed = |log: &Log, high_watermark: Offset| evictable(log, manifest.agreed_end(log).min(high_watermark).min(intact_end));
        let step = self.partition.look(|log, view| allowed(log, view.high_watermark).map(|end| (end.min(step_end(log)), end)))?;
        let Some((end, wanted_end)) = step else { return Ok(Next::NextRound) };

        let verified_end = self.read_back(&manifest, local_start..end).await?;
        self.tier.confirm_owner(owner).await?;
        self.partition.evict(self.replicas, |log, view| {
            let start = evictable(log, manifest.agreed_end(log).min(view.high_watermark).min(verified_end))?;
            assert!(start <= verified_end && start <= manifest.end(), "T3: the store has the evicted records");
            Some(start)
        });
        // The next visit must see the new local start, which waits for a checkpoint.
        let has_more = verified_end < wanted_end && (verified_end < end || self.await_local_start(end).await);
        Ok(Next::soon_if(has_more))
    }

    /// Notes the segments that the local retention no longer keeps, whether or not they are uploaded.
    pub(super) fn note_overdue_eviction(&self) -> Result<(), TierError> {
        let now = self.tier.node.now();
        let due_to = self.partition.look(|log, view| plan::evictable_to(now.wall, log, &self.policy.tiering, view.last_stable, None))?;
        let due_to = due_to.filter(|_| self.policy.mode == Mode::Tiered);
        self.tier.status.note_evictable(self.key, now.monotonic, self.partition.local_start(), due_to);
        Ok(())
    }

    /// The offset up to which the store has `offsets` intact. It remembers the damage that ends there.
    pub(super) async fn read_back(&self, manifest: &Manifest, offsets: Range<Offset>) -> Result<Offset, TierError> {
        let first = manifest.segments().partition_point(|segment| segment.end <= offsets.start);
        for segment in manifest.segments()[first..].iter().take_while(|segment| segment.id.base < offsets.end) {
            match self.tier.read_back(self.key, segment, offsets.clone(), u64::MAX).await {
                Ok(_) => {}
                // The leader may have replaced the segment meanwhile.
                Err(error) if error.is_loss() && self.load_manifest().await?.segment(segment.id).is_none() => {
                    return Err(TierError::Changed);
                }
                Err(error) if error.is_loss() => return Ok(segment.id.base.max(offsets.start)),
                Err(error) => return Err(error),
            }
        }
        Ok(offsets.end)
    }

    async fn await_local_start(&self, start: Offset) -> bool {
        for _ in 0..50 {
            if self.partition.local_start() >= start {
                return true;
            }
            self.tier.node.os.clock.sleep(super::CONTINUE_PAUSE).await;
        }
        false
    }
}

/// The end of the first local segments that have [`EVICTED_BYTES`].
fn step_end(log: &Log) -> Offset {
    let mut bytes = 0;
    let beyond = log.segments().iter().find(|segment| {
        let is_beyond = bytes >= EVICTED_BYTES && segment.base > log.start();
        bytes += u64::from(segment.size);
        is_beyond
    });
    beyond.map_or(Offset(i64::MAX), |segment| segment.base)
}
