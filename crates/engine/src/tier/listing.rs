//! Which tier segments of a partition have objects in the store, and whether those are complete.

use std::collections::BTreeMap;

use super::{SegmentId, TierSegment, names};

/// The bytes of each segment's index and batches.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing(BTreeMap<SegmentId, (u64, u64)>);

impl Listing {
    /// `objects` are the names and sizes below [`names::segments`].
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
        Self(sizes)
    }

    /// The segments that have any object.
    pub fn ids(&self) -> impl Iterator<Item = SegmentId> {
        self.0.keys().copied()
    }

    /// Whether no object of `segment` is missing or has another size.
    pub fn has(&self, segment: &TierSegment) -> bool {
        self.0.get(&segment.id) == Some(&(segment.index_bytes.into(), segment.bytes))
    }
}
