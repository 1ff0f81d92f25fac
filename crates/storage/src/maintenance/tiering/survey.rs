//! A leader's background verification of its partition's objects.
//!
//! Each pass reads the manifest back, compares the sizes of all objects with it one page at a time, and reads one part at random. The
//! passes of all partitions share `milena.tier.verify.requests.per.minute`.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_engine::tier::{Listing, Manifest, SegmentId, names, upkeep};
use milena_engine::types::{Monotonic, Offset};

use super::visit::Visit;
use crate::replica::tier::TierError;

/// The pause between two passes.
const INTERVAL: Duration = Duration::from_secs(3600);
/// After each commit, the leader lists the latest segments with about this many objects. They fit one page with any orphans.
const TAIL_OBJECTS: u64 = 300;
const OBJECT_BYTES: u64 = 16 << 20;
/// Reading the manifest and a part takes this many requests besides the listing.
const EXTRA_REQUESTS: u64 = 4;

/// The state of a partition's passes.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// Where the pass continues.
    cursor: Offset,
    due_at: Monotonic,
    /// When the request budget allows the next page.
    turn: Option<Monotonic>,
    /// A pass has ended since the broker became the leader.
    pub(super) has_passed: bool,
}

/// What the leader must repair with a commit.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    pub(super) orphans: BTreeSet<SegmentId>,
    pub(super) is_manifest_corrupt: bool,
}

impl Survey {
    /// Begins a pass as soon as the budget allows.
    pub(super) fn restart(&mut self) {
        (self.cursor, self.due_at) = (Offset::ZERO, Monotonic::default());
    }
}

impl Visit<'_> {
    /// Checks the next page if it is due. Returns whether another one follows at once.
    pub(super) async fn survey(&self, survey: &mut Survey, manifest: &Manifest, repairs: &mut Repairs) -> Result<bool, TierError> {
        if self.tier.faults.take_suspicion(self.key) {
            survey.restart();
        }
        if !self.has_turn(survey) {
            return Ok(false);
        }
        survey.turn = None;
        if survey.cursor == Offset::ZERO {
            repairs.is_manifest_corrupt = !self.is_stored(manifest).await?;
        }
        let page = self.list_segments(survey.cursor).await?;
        self.examine(manifest, &page, repairs);
        if page.next().is_none() {
            self.read_sample(manifest).await?;
            (survey.due_at, survey.has_passed) = (self.tier.node.monotonic() + INTERVAL, true);
        }
        survey.cursor = page.next().unwrap_or_default();
        Ok(self.has_turn(survey))
    }

    fn has_turn(&self, survey: &mut Survey) -> bool {
        let now = self.tier.node.monotonic();
        let requests = if survey.cursor == Offset::ZERO { 1 + EXTRA_REQUESTS } else { 1 };
        now >= survey.due_at && now >= *survey.turn.get_or_insert_with(|| self.tier.reserve_verification(requests))
    }

    /// Whether the store has `manifest` intact. Fails if its latest one is another.
    async fn is_stored(&self, manifest: &Manifest) -> Result<bool, TierError> {
        let number = self.tier.latest_number(&names::manifests(self.key)).await?;
        // The known manifest is what this leader has committed or read, so it replaces one that the store has lost.
        if number < manifest.number {
            return Ok(false);
        } else if number > manifest.number {
            return Err(TierError::Changed);
        }
        match number {
            0 => Ok(true),
            _ => match self.tier.read_manifest(self.key, number).await {
                Err(TierError::Corrupt(_)) => Ok(false),
                read => Ok(read? == *manifest),
            },
        }
    }

    /// Compares the latest segments with `manifest`. Uploads that have failed leave their objects there.
    pub(super) async fn survey_tail(&self, manifest: &Manifest, repairs: &mut Repairs) -> Result<(), TierError> {
        let mut objects = 0;
        let before_tail = manifest.segments().iter().rev().find(|segment| {
            objects += 2 + segment.bytes / OBJECT_BYTES;
            objects > TAIL_OBJECTS
        });
        let page = self.list_segments(before_tail.map_or(Offset::ZERO, |segment| segment.id.base)).await?;
        self.examine(manifest, &page, repairs);
        Ok(())
    }

    fn examine(&self, manifest: &Manifest, page: &Listing, repairs: &mut Repairs) {
        self.tier.compare(self.key, manifest, page);
        repairs.orphans.extend(upkeep::orphans(manifest, page.ids(), self.partition.leader_epoch()));
    }

    /// Sizes do not show that the objects can be read. An archived object, or one whose key is gone, keeps its size.
    async fn read_sample(&self, manifest: &Manifest) -> Result<(), TierError> {
        let Some(count) = u64::try_from(manifest.end() - manifest.start()).ok().filter(|count| *count > 0) else { return Ok(()) };
        let offset = manifest.start().plus((self.tier.node.os.entropy.next_u64() % count).cast_signed());
        let Some(segment) = manifest.segment_at(offset) else { return Ok(()) };
        match self.tier.read_back(self.key, segment, offset..offset.plus(1), u64::MAX).await {
            Err(error) if !error.is_loss() => Err(error),
            _ => Ok(()),
        }
    }
}
