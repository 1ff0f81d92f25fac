//! Which tier segments of a partition have objects in the store, and whether those are complete.

use std::collections::BTreeMap;
use std::ops::Range;

use super::{Manifest, SegmentId, TierSegment, names};
use crate::types::Offset;

/// The bytes of each segment's index and batches, for the segments whose base is in a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    sizes: BTreeMap<SegmentId, (u64, u64)>,
    bases: Range<Offset>,
}

impl Default for Listing {
    fn default() -> Self {
        Self::new(&[])
    }
}

impl Listing {
    /// `objects` are all names and sizes below [`names::segments`].
    pub fn new(objects: &[(String, u64)]) -> Self {
        let mut sizes = BTreeMap::<SegmentId, (u64, u64)>::new();
        for (name, size) in objects {
            let Some((id, file)) = name.split_once('/').and_then(|(segment, file)| Some((names::segment_of(segment)?, file))) else {
                continue;
            };
            let (index, batches) = sizes.entry(id).or_default();
            match file {
                "index" => *index = *size,
                _ if file.ends_with(".log") => *batches = batches.saturating_add(*size),
                _ => {}
            }
        }
        Self { sizes, bases: Offset::ZERO..Offset(i64::MAX) }
    }

    /// `objects` are the first names from the base offset `from` on, and `has_more` says that others follow.
    ///
    /// The segments at the last base may be listed only in part, so they belong to the next page. `None` if no other is left.
    pub fn page(objects: &[(String, u64)], from: Offset, has_more: bool) -> Option<Self> {
        let mut listing = Self::new(objects);
        listing.bases.start = from;
        if has_more {
            listing.bases.end = listing.ids().last().map(|last| last.base).filter(|base| *base > from)?;
        }
        listing.sizes.retain(|id, _| listing.bases.contains(&id.base));
        Some(listing)
    }

    /// The base offset at which the next page begins. `None` after the last page.
    pub fn next(&self) -> Option<Offset> {
        Some(self.bases.end).filter(|end| *end < Offset(i64::MAX))
    }

    /// The segments that have any object.
    pub fn ids(&self) -> impl Iterator<Item = SegmentId> {
        self.sizes.keys().copied()
    }

    /// Whether no object of `segment` is missing or has another size.
    pub fn has(&self, segment: &TierSegment) -> bool {
        self.sizes.get(&segment.id) == Some(&(segment.index_bytes.into(), segment.bytes))
    }

    /// The segments of `manifest` about which this listing can tell.
    pub fn covered<'a>(&self, manifest: &'a Manifest) -> &'a [TierSegment] {
        let position = |offset: Offset| manifest.segments().partition_point(|segment| segment.id.base < offset);
        &manifest.segments()[position(self.bases.start)..position(self.bases.end)]
    }
}
