//! Reads verified batches from the object store, by offset or by time.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_config::broker::{REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS, REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND};
use milena_engine::journal::Key;
use milena_engine::log::{AbortedTransaction, TimeOffset};
use milena_engine::metadata::EPOCH_MARGIN;
use milena_engine::replica::view::Isolation;
use milena_engine::tier::{Manifest, Part, SegmentId, SegmentIndex, TierSegment, names};
use milena_engine::types::{LeaderEpoch, Offset, Timestamp};
use milena_os::store::StoreError;

use super::cache::{Content, Name, Need};
use super::{Subject, Tier, TierError};
use crate::replica::partition::read::Ask;

/// Parts of the same segment that are downloaded ahead of a reader.
const READ_AHEAD: usize = 2;
/// Later segments are downloaded ahead until they have as many bytes as those parts, or are this many.
const SEGMENTS_AHEAD: usize = 8;
const BYTES_AHEAD: u64 = 8 << 20;

/// Who needs a part. The download limit applies only to consumers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reader {
    Consumer,
    Search,
}

/// The verified part that holds an offset.
#[derive(Debug)]
pub struct LoadedPart {
    tier: Arc<Tier>,
    segment: TierSegment,
    /// The reader may have no record from this offset on.
    end: Offset,
    index: Arc<SegmentIndex>,
    part: Part,
    bytes: Bytes,
}

impl LoadedPart {
    /// The batches that `ask` may have, and the aborted transactions among them.
    pub fn slice(&self, ask: Ask) -> (Bytes, Vec<AbortedTransaction>) {
        let from = ask.want.fetch_offset;
        let slice = Part::slice(&self.bytes, &(from..self.end), ask.max_bytes, ask.one_at_least);
        if slice.end >= self.part.end {
            self.tier.release(Name::Part(self.segment.id, self.part.end));
        }
        let needs_aborted = ask.isolation == Isolation::ReadCommitted && !slice.bytes.is_empty();
        (self.bytes.slice(slice.bytes), if needs_aborted { self.index.aborted_within(from..slice.end) } else { Vec::new() })
    }

    /// All batches from `from` on.
    pub fn rest(&self, from: Offset) -> Bytes {
        self.tier.release(Name::Part(self.segment.id, self.part.end));
        self.bytes.slice(Part::slice(&self.bytes, &(from..self.end), u64::MAX, true).bytes)
    }
}

impl Tier {
    /// `None` if `work` exceeds `remote.list.offsets.request.timeout.ms`.
    pub async fn in_time<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let limit = Duration::from_millis(self.option(REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS).unsigned_abs());
        self.node.os.clock.timeout(limit, work).await
    }

    /// The part that holds the first of `offsets`. Beyond their end, the store may have another cluster's records.
    pub async fn read(self: &Arc<Self>, key: Key, offsets: Range<Offset>) -> Result<LoadedPart, TierError> {
        let (offset, end) = (offsets.start, offsets.end);
        let read = self.with_manifest(key, offset..offset.plus(1), |manifest| async move {
            let segment = *manifest.segment_at(offset).expect("the manifest covers the offset");
            let index = self.index(key, &segment).await?;
            let corrupt = || TierError::Corrupt(self.store.full_name(&names::index(key, segment.id)));
            let (part, later) = index.parts_from(offset).split_first().ok_or_else(corrupt)?;
            self.read_ahead(key, &manifest, &segment, [&[*part], later].concat());
            let (part, bytes) = (*part, self.part(key, segment.id, *part, Reader::Consumer).await?);
            Ok(LoadedPart { tier: Arc::clone(self), segment, end: end.min(segment.end), index, part, bytes })
        });
        read.await
    }

    /// The first record in `offsets` whose timestamp is at or after `target`.
    pub(crate) async fn find_time(
        self: &Arc<Self>,
        key: Key,
        offsets: Range<Offset>,
        target: Timestamp,
    ) -> Result<Option<TimeOffset>, TierError> {
        let offsets = &offsets;
        let search = self.with_manifest(key, offsets.clone(), |manifest| async move {
            for segment in manifest.segments().to_vec() {
                let within = segment.id.base.max(offsets.start)..segment.end.min(offsets.end);
                if within.is_empty() || segment.largest.is_none_or(|largest| largest.timestamp < target) {
                    continue;
                }
                let parts = self.index(key, &segment).await?.parts_from(within.start).to_vec();
                for part in parts.into_iter().filter(move |part| part.largest >= target) {
                    let found = Part::find_time(&self.part(key, segment.id, part, Reader::Search).await?, &within, target);
                    self.release(Name::Part(segment.id, part.end));
                    if found.is_some() || part.end >= offsets.end {
                        return Ok(found);
                    }
                }
            }
            Ok(None)
        });
        search.await
    }

    /// The first record with the largest timestamp in `offsets`, which is at most `limit`. It bisects, so it suits a single segment.
    pub(crate) async fn find_largest_time(
        self: &Arc<Self>,
        key: Key,
        offsets: Range<Offset>,
        limit: Timestamp,
    ) -> Result<Option<TimeOffset>, TierError> {
        let (mut best, mut candidates) = (None, 0..=limit.get());
        while !candidates.is_empty() {
            let middle = candidates.start().midpoint(*candidates.end());
            candidates = match self.find_time(key, offsets.clone(), Timestamp(middle)).await? {
                Some(found) => best.insert(found).timestamp.get().saturating_add(1)..=*candidates.end(),
                None => *candidates.start()..=middle - 1,
            };
        }
        Ok(best)
    }

    /// A manifest that lists all of `offsets`, which may be empty.
    pub async fn covering(self: &Arc<Self>, key: Key, offsets: Range<Offset>) -> Result<Arc<Manifest>, TierError> {
        self.with_manifest(key, offsets, |manifest| async move { Ok(manifest) }).await
    }

    /// Runs `read` with the known manifest, and again with the latest if that one lacks `offsets` or names a missing object.
    async fn with_manifest<T, F: Future<Output = Result<T, TierError>>>(
        self: &Arc<Self>,
        key: Key,
        offsets: Range<Offset>,
        read: impl Fn(Arc<Manifest>) -> F,
    ) -> Result<T, TierError> {
        let lists = |manifest: &Manifest| manifest.start() <= offsets.start && offsets.end <= manifest.end();
        let covers =
            |manifest: &Arc<Manifest>| offsets.is_empty() || (lists(manifest) && !self.is_foreign(key, manifest, offsets.end.plus(-1)));
        if let Some(known) = self.known_manifest(key).filter(covers) {
            match read(known).await {
                Err(TierError::Store(StoreError::NotFound(_))) => {}
                result => return self.noting(key, result),
            }
        }
        let load = || {
            let tier = Arc::clone(self);
            async move { tier.load_manifest(key).await.map(Content::Manifest) }
        };
        let result = match self.cached((Name::Manifest(key), 0), load).await {
            Ok(Content::Manifest(manifest)) if covers(&manifest) => read(manifest).await,
            Ok(Content::Manifest(manifest)) if manifest.reclaimed_in > self.node.image().store_role().epoch() => Err(TierError::LaterOwner),
            // This replica is about to learn the new log start.
            Ok(Content::Manifest(manifest)) if offsets.start < manifest.start() => Err(TierError::Changed),
            Ok(_) => Err(TierError::Unlisted(offsets)),
            Err(error) => Err(error),
        };
        self.noting(key, result)
    }

    /// Whether the record at `offset` may be another cluster's.
    fn is_foreign(&self, key: Key, manifest: &Manifest, offset: Offset) -> bool {
        let image = self.node.image();
        let role = image.store_role();
        // A later owner's leader epochs are far beyond this cluster's, and so are a rehearsal's beyond those of its restored records.
        let margin = if role.is_rehearsal { EPOCH_MARGIN / 2 } else { 0 };
        let own = image.topic_or_held(key.topic).and_then(|topic| topic.partitions.get(&key.partition));
        let is_later = own.is_some_and(|own| manifest.epoch_of(offset) > Some(LeaderEpoch(own.leader_epoch.get() - margin)));
        is_later || manifest.reclaimed_in > role.epoch()
    }

    fn noting<T>(&self, key: Key, result: Result<T, TierError>) -> Result<T, TierError> {
        result.inspect_err(|error| self.status.on_failure(&self.node, Subject::Reads(key), error))
    }

    /// The index of `segment`.
    pub(crate) async fn index(self: &Arc<Self>, key: Key, segment: &TierSegment) -> Result<Arc<SegmentIndex>, TierError> {
        match self.cached((Name::Index(segment.id), segment.index_bytes.into()), || self.download_index(key, segment.id)).await? {
            Content::Index(index) => Ok(index),
            Content::Manifest(_) | Content::Part(_) => unreachable!("an entry has the kind of its name"),
        }
    }

    async fn part(self: &Arc<Self>, key: Key, id: SegmentId, part: Part, reader: Reader) -> Result<Bytes, TierError> {
        match self.cached((Name::Part(id, part.end), part.length.into()), || self.download_part(key, id, part, reader)).await? {
            Content::Part(bytes) => Ok(bytes),
            Content::Manifest(_) | Content::Index(_) => unreachable!("an entry has the kind of its name"),
        }
    }

    /// Begins the first of `parts`, and the next ones, also of later segments, while the cache is at most half in use.
    fn read_ahead(self: &Arc<Self>, key: Key, manifest: &Manifest, segment: &TierSegment, parts: Vec<Part>) {
        for (part, need) in parts.iter().zip([Need::Now].into_iter().chain([Need::Later; READ_AHEAD])) {
            self.begin((Name::Part(segment.id, part.end), part.length.into()), need, || {
                self.download_part(key, segment.id, *part, Reader::Consumer)
            });
        }
        if parts.len() > READ_AHEAD {
            return;
        }
        let mut ahead: u64 = parts.iter().skip(1).map(|part| u64::from(part.length)).sum();
        let later = std::iter::successors(manifest.segment_at(segment.end), |before| manifest.segment_at(before.end));
        for next in later.take(SEGMENTS_AHEAD) {
            let download = self.begin((Name::Index(next.id), next.index_bytes.into()), Need::Later, || self.download_index(key, next.id));
            // A later read begins the parts of an index that has not arrived yet.
            let arrived = download.and_then(|outcome| outcome.borrow().clone());
            if let Some((Ok(Content::Index(index)), _)) = arrived
                && let Some(part) = index.parts_from(next.id.base).first()
            {
                self.begin((Name::Part(next.id, part.end), part.length.into()), Need::Later, || {
                    self.download_part(key, next.id, *part, Reader::Consumer)
                });
            }
            ahead += next.bytes;
            if ahead >= BYTES_AHEAD {
                break;
            }
        }
    }

    fn download_index(self: &Arc<Self>, key: Key, id: SegmentId) -> impl Future<Output = Result<Content, TierError>> + use<> {
        let tier = Arc::clone(self);
        async move { Ok(Content::Index(Arc::new(tier.fetch_index(key, id).await?))) }
    }

    fn download_part(
        self: &Arc<Self>,
        key: Key,
        id: SegmentId,
        part: Part,
        reader: Reader,
    ) -> impl Future<Output = Result<Content, TierError>> + use<> {
        let tier = Arc::clone(self);
        async move {
            if reader == Reader::Consumer {
                tier.pace(REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND, part.length.into()).await;
            }
            tier.fetch_part(key, id, part).await.map(Content::Part)
        }
    }
}
