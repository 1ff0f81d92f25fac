//! Lists and reads the records below a topic's log start that this broker can still reach (`milena_reports::removed`).

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_engine::journal::Key;
use milena_engine::log::FileKind;
use milena_engine::log::removals::Recoverable;
use milena_engine::tier::{Manifest, SegmentId, TierSegment};
use milena_engine::types::{Offset, PartitionIndex, TopicId};
use milena_node::runtime::refusal::Refusal;
use milena_os::disk::{Disk, File, OpenOptions};
use milena_protocol::{ErrorCode, batch};
use milena_reports::removed::{HeldRecords, Page, Piece, Place};
use milena_storage::maintenance::held_segments;
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;
use milena_storage::replica::tier::Policy;

use super::access::{Operation, Resource};
use super::context::Context;
use crate::audit::sampler::{Happening, Sample};

const PAGE_BYTES: usize = 2 << 20;
/// No batch is larger, so a greater length is corrupt.
const BATCH_BYTES_MAX: usize = 256 << 20;

/// The removed records of one segment that may be served.
#[derive(Debug)]
struct Source {
    key: Key,
    recoverable: Recoverable,
    location: Location,
}

#[derive(Debug)]
enum Location {
    File(PathBuf),
    Object(SegmentId),
}

/// Deleted data may have been written before a name's ACLs were granted, so reading it is an administrator's task. A principal with Alter
/// on the cluster could grant itself any ACL.
pub(super) fn authorize_deleted_data(context: &Context<'_>) -> Result<(), Refusal> {
    let reason = "reading deleted data needs Alter on the cluster";
    context.authorize(Operation::Alter, Resource::CLUSTER).map_err(|refusal| Refusal::because(refusal.error, &reason))
}

fn name_of(context: &Context<'_>, topic_id: TopicId) -> Result<Arc<str>, Refusal> {
    context.node.image().topic_by_id(topic_id).map(|topic| Arc::clone(&topic.name)).ok_or(Refusal::of(ErrorCode::UnknownTopicId))
}

/// Reading removed records also takes the permissions to read the topic and to delete from it. Returns its name.
fn authorize(context: &Context<'_>, topic_id: TopicId) -> Result<String, Refusal> {
    let name = name_of(context, topic_id)?;
    context.authorize(Operation::Read, Resource::topic(&name))?;
    context.authorize(Operation::Delete, Resource::topic(&name))?;
    authorize_deleted_data(context)?;
    if context.node.image().undelete_period(&context.node.config.settings).is_zero() {
        return Err(Refusal::because(
            ErrorCode::PolicyViolation,
            &"this cluster holds no removed records, because milena.undelete.ms is 0",
        ));
    }
    Ok(name.to_string())
}

/// How many bytes can be written to this broker's replicas of a topic before held data gives way to them.
pub(super) async fn room(context: &Context<'_>, topic_id: TopicId) -> Result<u64, Refusal> {
    context.authorize(Operation::Write, Resource::topic(&name_of(context, topic_id)?))?;
    let replicas = Arc::clone(&context.broker.replicas);
    let measure = move || {
        let hosted = replicas.partitions.hosted();
        let has_replica = |directory: &&Path| hosted.by_id(topic_id).is_some_and(|topic| topic.bytes_in(directory).is_some());
        let mut directories: Vec<&Path> = replicas.online_directories().filter(has_replica).collect();
        if directories.is_empty() {
            directories.extend(replicas.online_directories());
        }
        let room = |directory: &Path| replicas.disk_space(directory).map(|space| space.room(replicas.held_bytes(directory)));
        directories.into_iter().try_fold(u64::MAX, |least, directory| room(directory).map(|room| least.min(room)))
    };
    context.replicas.background.run(measure).await.ok_or_else(Refusal::storage)?.map_err(|error| storage_error(&error))
}

/// The live topics of which this broker holds removed records on its disks or in the object store, among those that the caller may describe.
pub(super) async fn topics(context: &Context<'_>) -> Result<Vec<HeldRecords>, Refusal> {
    let replicas = Arc::clone(&context.broker.replicas);
    let sources = context.replicas.background.run(move || local_sources(&replicas, None)).await.ok_or_else(Refusal::storage)?;
    let mut sources = sources.map_err(|error| storage_error(&error))?;
    let hosted = Arc::clone(&context.replicas.partitions.hosted());
    let now = context.node.now().wall;
    for partition in hosted.topics().flat_map(|topic| topic.partitions()) {
        // The leader has written the manifest that it knows, so most partitions need no request.
        let known = context.replicas.tier.as_ref().and_then(|tier| tier.known_manifest(partition.key()));
        let starts_earlier = |manifest: &Manifest| manifest.segments().first().is_some_and(|first| first.id.base < partition.log_start());
        let may_hold = match known {
            Some(manifest) => starts_earlier(&manifest) || manifest.held(now).next().is_some(),
            None => Policy::of_partition(context.node, partition).tiering.is_enabled,
        };
        if may_hold {
            sources.extend(stored_sources(context.replicas, partition).await?);
        }
    }
    let mut until_by_topic = BTreeMap::new();
    for source in sources {
        let until = until_by_topic.entry(source.key.topic).or_insert(source.recoverable.until);
        *until = source.recoverable.until.max(*until);
    }
    let described = until_by_topic.into_iter().filter_map(|(id, until)| {
        let name = name_of(context, id).ok().filter(|name| context.allows_silently(Operation::Describe, Resource::topic(name)))?;
        Some(HeldRecords::new(name.to_string(), id.0, until.get()))
    });
    Ok(described.collect())
}

/// Erases this broker's removed records of a topic. The caller has checked the permission.
pub(super) async fn purge(context: &Context<'_>, topic_id: TopicId) -> Result<(), Refusal> {
    let maintenance = Arc::clone(&context.broker.maintenance);
    let purged = context.replicas.background.run(move || held_segments::purge(&maintenance, topic_id)).await;
    purged.ok_or_else(Refusal::storage)?.map_err(|error| storage_error(&error))
}

fn storage_error(error: &impl std::fmt::Display) -> Refusal {
    Refusal::because(ErrorCode::KafkaStorageError, error)
}

/// What the disks have of one topic, or of all. Call it on the thread that retires segments, so each file stays where it is found.
fn local_sources(replicas: &Replicas, wanted: Option<TopicId>) -> io::Result<Vec<Source>> {
    let (now, removals) = (replicas.node.now().wall, replicas.held.removals().clone());
    let is_wanted = |id: TopicId| wanted.is_none_or(|wanted| wanted == id);
    let mut sources = Vec::new();
    for partition in replicas.partitions.hosted().topics().filter(|topic| is_wanted(topic.id)).flat_map(|topic| topic.partitions()) {
        for offsets in removed_in_log(partition) {
            let location = Location::File(partition.site().files.folder().join(FileKind::Log.name(offsets.start)));
            let key = partition.key();
            sources.extend(removals.in_log(now, key, offsets).map(|recoverable| Source { key, recoverable, location }));
        }
    }
    for directory in replicas.online_directories() {
        for held in held_segments::list(&replicas.node.os.disk, directory)?.into_iter().filter(|held| is_wanted(held.key.topic)) {
            let (key, location) = (held.key, Location::File(held.path(directory)));
            sources.extend(removals.in_held(now, key, held.offsets, held.until).map(|recoverable| Source { key, recoverable, location }));
        }
    }
    Ok(sources)
}

/// The offsets below the log start in each segment that is still part of the log.
fn removed_in_log(partition: &Partition) -> Vec<Range<Offset>> {
    let listed = partition.look(|log, view| {
        let ends = log.segments().iter().skip(1).map(|next| next.base).chain([log.end()]);
        let below = log.segments().iter().zip(ends).take_while(|(segment, _)| segment.base < view.log_start);
        below.filter(|(segment, _)| segment.size > 0).map(|(segment, end)| segment.base..end.min(view.log_start)).collect()
    });
    listed.unwrap_or_default()
}

/// What the object store has of a partition that this broker leads.
async fn stored_sources(replicas: &Replicas, partition: &Partition) -> Result<Vec<Source>, Refusal> {
    let (key, start) = (partition.key(), partition.log_start());
    let Some(tier) = replicas.tier.as_ref().filter(|_| partition.is_leader() && start > Offset::ZERO) else { return Ok(Vec::new()) };
    let manifest = tier.load_manifest(key).await.map_err(|error| storage_error(&error))?;
    let (now, removals) = (replicas.node.now().wall, replicas.held.removals().of_partition(key));
    let removed = |segment: &TierSegment| segment.id.base..segment.end.min(start);
    let source = |segment: &TierSegment, recoverable| Source { key, recoverable, location: Location::Object(segment.id) };
    let held = manifest.held(now).filter_map(|(it, until)| Some(source(it, removals.in_held(now, key, removed(it), until)?)));
    let listed = manifest.segments().iter().filter_map(|it| Some(source(it, removals.in_log(now, key, removed(it))?)));
    Ok(held.chain(listed).collect())
}

impl Source {
    fn piece(&self) -> Piece {
        let place = match self.location {
            Location::File(_) => Place::Disk,
            Location::Object(id) => Place::Store { epoch: id.epoch.get(), random: id.random },
        };
        let Recoverable { offsets, until } = &self.recoverable;
        Piece::new(self.key.partition.get(), place, offsets.start.get()..offsets.end.get(), until.get())
    }
}

/// The source that may still serve the first record of `wanted`, and reaches furthest.
fn find(sources: Vec<Source>, wanted: &Piece) -> Result<Location, Refusal> {
    let serves = |source: &Source| {
        let piece = source.piece();
        piece.partition == wanted.partition && piece.place == wanted.place && piece.offsets.contains(&wanted.offsets.start)
    };
    let found = sources.into_iter().filter(serves).max_by_key(|source| source.recoverable.offsets.end);
    found.map(|source| source.location).ok_or_else(|| storage_error(&"the segment is no longer held"))
}

pub(super) async fn list(context: &Context<'_>, topic_id: TopicId) -> Result<Vec<Piece>, Refusal> {
    authorize(context, topic_id)?;
    let replicas = Arc::clone(&context.broker.replicas);
    let local = context.replicas.background.run(move || local_sources(&replicas, Some(topic_id))).await.ok_or_else(Refusal::storage)?;
    let mut sources = local.map_err(|error| storage_error(&error))?;
    let hosted = context.replicas.partitions.hosted().by_id(topic_id).cloned();
    for partition in hosted.iter().flat_map(|topic| topic.partitions()) {
        sources.extend(stored_sources(context.replicas, partition).await?);
    }
    Ok(sources.iter().map(Source::piece).collect())
}

/// `position` is 0, or the `next` of the previous page.
pub(super) async fn read(context: &Context<'_>, topic_id: TopicId, piece: &Piece, position: u64) -> Result<Page, Refusal> {
    let topic = authorize(context, topic_id)?;
    context.broker.audit.note(context.node, || Sample { actor: context.actor(), happening: Happening::RemovedRead { topic } });
    let (key, from) = (Key { topic: topic_id, partition: PartitionIndex(piece.partition) }, Offset(piece.offsets.start));
    if piece.place != Place::Disk {
        let partition = context.replicas.partition(key).ok_or_else(Refusal::storage)?;
        let Location::Object(id) = find(stored_sources(context.replicas, &partition).await?, piece)? else {
            return Err(Refusal::storage());
        };
        return read_stored(context, key, id, from, position).await;
    }
    let (replicas, piece) = (Arc::clone(&context.broker.replicas), piece.clone());
    let read = move || {
        let sources = local_sources(&replicas, Some(topic_id)).map_err(|error| storage_error(&error))?;
        let Location::File(path) = find(sources, &piece)? else { return Err(Refusal::storage()) };
        read_page(&replicas.node.os.disk, &path, from, position).map_err(|error| storage_error(&error))
    };
    context.replicas.background.run(read).await.ok_or_else(Refusal::storage)?
}

/// `bytes` without its first batches, as far as they end before `from`.
fn skip_before(from: Offset, bytes: &[u8]) -> &[u8] {
    let earlier = batch::batches(bytes).map_while(Result::ok).take_while(|batch| batch.last_offset() < from.get());
    &bytes[earlier.map(|batch| batch.bytes().len()).sum()..]
}

/// The first page from `position` on that has a batch at or after `from`.
fn read_page(disk: &Disk, path: &Path, from: Offset, mut position: u64) -> io::Result<Page> {
    let file = disk.open(path, OpenOptions::READ)?;
    loop {
        let bytes = read_batches(&file, position)?;
        position += bytes.len() as u64;
        let has_more = !bytes.is_empty() && position < file.len()?;
        let wanted = skip_before(from, &bytes);
        if !wanted.is_empty() || !has_more {
            return Ok(Page::new(wanted, has_more.then_some(position)));
        }
    }
}

/// The whole batches from `position` on, and at least one.
fn read_batches(file: &File, position: u64) -> io::Result<Vec<u8>> {
    let left = usize::try_from(file.len()?.saturating_sub(position)).unwrap_or(usize::MAX);
    let mut bytes = vec![0; left.min(PAGE_BYTES)];
    file.read_exact_at(position, &mut bytes)?;
    if let Some(size) =
        batch::split::size_of_next(&bytes).ok().flatten().filter(|size| (bytes.len()..=left.min(BATCH_BYTES_MAX)).contains(size))
    {
        bytes.resize(size, 0);
        file.read_exact_at(position, &mut bytes)?;
    }
    let whole: usize = batch::batches(&bytes).map_while(Result::ok).map(|batch| batch.bytes().len()).sum();
    bytes.truncate(whole);
    Ok(bytes)
}

/// The position counts the segment's parts.
async fn read_stored(context: &Context<'_>, key: Key, id: SegmentId, from: Offset, position: u64) -> Result<Page, Refusal> {
    let tier = context.replicas.tier.as_ref().ok_or_else(Refusal::storage)?;
    let read = async {
        let index = tier.fetch_index(key, id).await?;
        let parts = index.parts_from(from);
        let Some(part) = usize::try_from(position).ok().and_then(|number| parts.get(number)) else { return Ok(Page::new(&[], None)) };
        let next = Some(position + 1).filter(|next| *next < parts.len() as u64);
        tier.fetch_part(key, id, *part).await.map(|bytes| Page::new(skip_before(from, &bytes), next))
    };
    read.await.map_err(|error| storage_error(&error))
}
