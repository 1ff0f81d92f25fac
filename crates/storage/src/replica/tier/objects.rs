//! Lists and downloads the objects of tier segments without the cache, and remembers which ones are missing or corrupt.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use milena_engine::journal::Key;
use milena_engine::tier::{Listing, Manifest, Part, SegmentId, SegmentIndex, TierSegment, names};
use milena_engine::types::Offset;
use milena_os::store::PAGE_NAMES;
use milena_support::CollectByInsert;
use tokio::sync::Semaphore;

use super::{Tier, TierError, lock};

/// The parts that one verification downloads at once, and that all of them do.
const PARTS_AHEAD: usize = 4;
const PARTS_IN_FLIGHT: usize = 8;

/// What is wrong with a segment.
#[derive(Debug, Clone)]
struct Fault {
    error: TierError,
    /// An offset in the part that could not be read. `None` if a listing has found the fault.
    at: Option<Offset>,
}

/// The damage that this broker has found in the store.
#[derive(Debug)]
pub(crate) struct Faults {
    segments: Mutex<BTreeMap<(Key, SegmentId), Fault>>,
    /// The partitions whose manifest a requested verification has found missing or corrupt.
    manifests: Mutex<BTreeSet<Key>>,
    /// The same for the latest backup of the metadata.
    pub(crate) backup: AtomicBool,
    downloads: Semaphore,
}

/// How far a verification of contents has come.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ReadBack {
    /// Every part below this offset is intact.
    pub(crate) end: Offset,
    pub(crate) records: u64,
    pub(crate) bytes: u64,
}

impl Default for Faults {
    fn default() -> Self {
        let downloads = Semaphore::new(PARTS_IN_FLIGHT);
        Self { segments: Mutex::default(), manifests: Mutex::default(), backup: AtomicBool::default(), downloads }
    }
}

impl Faults {
    /// The damaged segments of `manifest`, oldest first. Forgets the others of its partition.
    pub(crate) fn of(&self, key: Key, manifest: &Manifest) -> BTreeMap<SegmentId, TierError> {
        let mut segments = lock(&self.segments);
        segments.retain(|(other, id), _| *other != key || manifest.segment(*id).is_some());
        segments.iter().filter(|((other, _), _)| *other == key).map(|((_, id), fault)| (*id, fault.error.clone())).collect_by_insert()
    }

    pub(crate) fn suspect_manifest(&self, key: Key) {
        lock(&self.manifests).insert(key);
    }

    /// Whether the manifest has been suspected since the last call.
    pub(crate) fn take_suspicion(&self, key: Key) -> bool {
        lock(&self.manifests).remove(&key)
    }

    pub(super) fn retain(&self, is_hosted: impl Fn(Key) -> bool) {
        lock(&self.segments).retain(|(key, _), _| is_hosted(*key));
        lock(&self.manifests).retain(|key| is_hosted(*key));
    }
}

impl Tier {
    /// One page of the segments whose base is `from` or later.
    pub(crate) async fn list_segments(&self, key: Key, from: Offset) -> Result<Listing, TierError> {
        let (directory, after, mut limit) = (names::segments(key), names::before_segments_at(from), PAGE_NAMES);
        loop {
            let objects = self.store.list_page(&directory, &after, limit).await?;
            match Listing::page(&objects, from, objects.len() >= limit) {
                Some(listing) => return Ok(listing),
                None => limit *= 2,
            }
        }
    }

    /// Compares a page with `manifest`, and returns the listed segments that are incomplete.
    pub(crate) fn compare(&self, key: Key, manifest: &Manifest, listing: &Listing) -> Vec<(SegmentId, TierError)> {
        let (mut faults, mut incomplete) = (lock(&self.faults.segments), Vec::new());
        for segment in listing.covered(manifest) {
            if !listing.has(segment) {
                let error = TierError::Incomplete(self.store.full_name(&names::segment(key, segment.id)));
                faults.insert((key, segment.id), Fault { error: error.clone(), at: None });
                incomplete.push((segment.id, error));
            } else if faults.get(&(key, segment.id)).is_some_and(|fault| fault.at.is_none()) {
                faults.remove(&(key, segment.id));
            }
        }
        incomplete
    }

    /// Reads the parts of `segment` that overlap `offsets`, until it has read `max_bytes`. A loss is remembered as a fault.
    pub(crate) async fn read_back(
        &self,
        key: Key,
        segment: &TierSegment,
        offsets: Range<Offset>,
        max_bytes: u64,
    ) -> Result<ReadBack, TierError> {
        let mut read = ReadBack { end: offsets.start.max(segment.id.base), ..ReadBack::default() };
        let (first, end) = (read.end, offsets.end.min(segment.end));
        let result = self.read_parts(key, segment, (end, max_bytes), &mut read).await;
        let mut faults = lock(&self.faults.segments);
        match &result {
            Err(error) if error.is_loss() => drop(faults.insert((key, segment.id), Fault { error: error.clone(), at: Some(read.end) })),
            Ok(()) if faults.get(&(key, segment.id)).and_then(|fault| fault.at).is_some_and(|at| (first..read.end).contains(&at)) => {
                faults.remove(&(key, segment.id));
            }
            _ => {}
        }
        result.map(|()| read)
    }

    async fn read_parts(
        &self,
        key: Key,
        segment: &TierSegment,
        (end, max_bytes): (Offset, u64),
        read: &mut ReadBack,
    ) -> Result<(), TierError> {
        let index = self.fetch_index(key, segment.id).await?;
        let (mut wanted, mut reached, mut planned) = (Vec::new(), read.end, 0);
        for part in index.parts_from(read.end) {
            if reached >= end || planned >= max_bytes {
                break;
            }
            wanted.push(*part);
            (reached, planned) = (part.end, planned + u64::from(part.length));
        }
        if wanted.is_empty() && read.end < end {
            return Err(TierError::Corrupt(self.store.full_name(&names::index(key, segment.id))));
        }
        let id = segment.id;
        let count = |part: Part| async move {
            let _download = self.faults.downloads.acquire().await;
            let corrupt = || TierError::Corrupt(self.store.full_name(&names::batches(key, id, part.object)));
            Ok::<_, TierError>((part, Part::count_records(&self.fetch_part(key, id, part).await?).ok_or_else(corrupt)?))
        };
        let mut counted = stream::iter(wanted).map(count).buffered(PARTS_AHEAD);
        while let Some((part, records)) = counted.next().await.transpose()? {
            *read =
                ReadBack { end: part.end.min(segment.end), records: read.records + records, bytes: read.bytes + u64::from(part.length) };
        }
        Ok(())
    }

    /// Looks at the first damaged segment of `manifest` again. Returns whether an operator has repaired it.
    pub(crate) async fn recheck_fault(&self, key: Key, manifest: &Manifest) -> Result<bool, TierError> {
        let Some(segment) = self.faults.of(key, manifest).keys().next().and_then(|id| manifest.segment(*id)) else { return Ok(false) };
        let at = lock(&self.faults.segments).get(&(key, segment.id)).and_then(|fault| fault.at);
        match at {
            Some(at) => match self.read_back(key, segment, at..at.plus(1), u64::MAX).await {
                Err(error) if !error.is_loss() => return Err(error),
                _ => {}
            },
            None => drop(self.compare(key, manifest, &self.list_segments(key, segment.id.base).await?)),
        }
        Ok(!lock(&self.faults.segments).contains_key(&(key, segment.id)))
    }

    pub async fn fetch_index(&self, key: Key, id: SegmentId) -> Result<SegmentIndex, TierError> {
        let name = names::index(key, id);
        let index = SegmentIndex::parse(id, &self.store.get(&name, None).await?);
        let index = index.ok_or_else(|| TierError::Corrupt(self.store.full_name(&name)))?;
        self.status.on_downloaded(key, &name);
        Ok(index)
    }

    pub async fn fetch_part(&self, key: Key, id: SegmentId, part: Part) -> Result<Bytes, TierError> {
        let name = names::batches(key, id, part.object);
        let bytes = self.store.get(&name, Some(part.range())).await?;
        self.node.metrics.tier_downloaded_bytes.add(bytes.len() as u64);
        if !part.matches(&bytes) {
            return Err(TierError::Corrupt(self.store.full_name(&name)));
        }
        self.status.on_downloaded(key, &name);
        Ok(bytes)
    }
}
