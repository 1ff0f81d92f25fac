//! Keeps the partition table in line with the metadata: replicas are opened, given their roles, reconfigured and removed.
//!
//! It runs inside the publication of an image, so a change is in effect when its request is answered. Roles change first and in memory,
//! ahead of the disk work of the same publication.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use milena_config::TopicConfig;
use milena_config::throttle::{Throttle as Side, ThrottledReplicas};
use milena_control::cluster::NodeContext;
use milena_engine::journal::Key;
use milena_engine::log::marks::LogMarks;
use milena_engine::metadata::{
    ConfigKind, ConfigResource, Delta, DirectoryId, Image, Partition as RegisteredPartition, Topic, is_internal,
};
use milena_engine::replica::integrity::Integrity;
use milena_engine::replica::state::Assignment;
use milena_engine::types::{BrokerId, Offset, PartitionIndex, TopicId};
use milena_support::lock;

use crate::maintenance::Maintenance;
use crate::maintenance::held_segments::{self, ToHold};
use crate::maintenance::{mover, shared_directories};
use crate::replica::Replicas;
use crate::replica::log_dirs::Opened;
use crate::replica::log_dirs::checking::Replication;
use crate::replica::log_dirs::future::Assigned;
use crate::replica::log_dirs::offline::DirectoryFailed;
use crate::replica::partition::table::{HostedTopic, NotHere};
use crate::replica::partition::{OutOfService, Partition, log_options};
use crate::replica::tier::Policy;

/// Held while the partition table changes.
#[derive(Debug, Default)]
pub(crate) struct Hosting(Mutex<Phase>);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    /// The first publication, whose partitions may exist on disk already.
    #[default]
    Startup,
    /// With the offset of the last image.
    Running(Offset),
}

/// Why a replica leaves this broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Removal {
    /// The metadata records the deletion of its topic, or its reassignment.
    Recorded,
    /// The metadata only lacks it, as after a restore from a backup. Its directory becomes a stray.
    Unproven,
}

impl Hosting {
    fn lock(&self) -> MutexGuard<'_, Phase> {
        lock(&self.0)
    }
}

/// Before anything is opened: the directories of deleted topics are removed, and those of other partitions that are not this broker's
/// are renamed out of the way, not deleted (rule 103).
///
/// Errors: folders are such that a person must look; or the broker cannot go on without a directory that failed.
pub(crate) fn tidy(replicas: &Replicas, image: &Image) -> Result<(), DirectoryFailed> {
    replicas.load_removals();
    let me = BrokerId(replicas.node.config.node_id);
    let (mut assigned, mut reassigned) = (BTreeMap::new(), Vec::new());
    for topic in image.topics_with_held() {
        let elsewhere = topic.partitions.iter().filter(|(_, published)| !published.replicas.contains(&me));
        let keys = elsewhere.map(|(index, _)| Key { topic: topic.id, partition: *index });
        reassigned.extend(keys.filter(|key| replicas.log_directories.journals().any(|journal| journal.found(*key))));
        let mine = topic.partitions.iter().filter_map(|(index, registered)| {
            let directory = registered.directory(me)?;
            Some(((topic.directory.to_string(), *index), Assigned { topic: topic.id, directory }))
        });
        assigned.extend(mine);
    }
    let mut deleted = replicas.node.cluster.controller.take_earlier_topics();
    deleted.retain(|id, _| image.is_deleted(*id));
    let directories = &replicas.log_directories;
    // The fence comes first, as in `remove_reassigned`.
    let tidy = || {
        directories
            .remove_deleted(&deleted)
            .and_then(|()| directories.fence_journals(&reassigned))
            .and_then(|()| directories.tidy(&assigned))
    };
    while let Err(failed) = tidy() {
        if failed.source.kind() == io::ErrorKind::InvalidData || !replicas.on_directory_error(&failed.directory, &failed.source) {
            return Err(failed);
        }
    }
    Ok(())
}

/// Follows one published change; whether it changed options of this broker.
pub fn follow(maintenance: &Maintenance, image: &Image, delta: &Delta) -> bool {
    let mut phase = maintenance.hosting.lock();
    // First, because what is opened below falls back to them.
    let options_changed = maintenance.node.options.follow(image, delta);
    if options_changed {
        maintenance.replicas.log_directories.cordon(&maintenance.node.options.config().cordoned_log_dirs);
    }
    if delta.configs.contains(&ConfigResource::cluster()) {
        maintenance.replicas.throttles.follow(image, maintenance.node.id());
    }
    let changed = delta.topics.iter().filter_map(|(id, indexes)| Some((&**image.topic_or_held(*id)?, indexes)));
    let reshaped: Vec<&Topic> =
        changed.filter(|(topic, indexes)| !change_roles(maintenance, image, topic, indexes)).map(|(topic, _)| topic).collect();
    // A leader acts on `milena.maintenance.leave.isr` of the other brokers.
    let is_of_one_broker = |resource: &ConfigResource| resource.kind == ConfigKind::Broker && !resource.name.is_empty();
    if delta.configs.iter().any(|resource| resource.is_link() || is_of_one_broker(resource)) {
        assign(maintenance, image, maintenance.replicas.partitions.hosted().topics_with_held().flat_map(|topic| topic.partitions()));
    }
    for id in delta.removed.keys() {
        remove_topic(maintenance, image, *id, if image.is_deleted(*id) { Removal::Recorded } else { Removal::Unproven });
    }
    rename_topics(maintenance, image, delta);
    // A snapshot shows where the replicas are, but not that any was moved.
    let has_records = matches!(*phase, Phase::Running(last) if maintenance.node.cluster.controller.snapshot_offset() <= last);
    remove_reassigned(maintenance, image, &reshaped, if has_records { Removal::Recorded } else { Removal::Unproven });
    host(maintenance, image, std::mem::replace(&mut *phase, Phase::Running(image.offset())), &reshaped);
    if let Err(error) = maintenance.replicas.log_directories.finish_restoring(|| maintenance.replicas.write_checkpoints()) {
        tracing::warn!(%error, "stray_note_not_removed");
    }
    if options_changed {
        maintenance.replicas.replication.options_changed.notify_one();
        maintenance.mover.look_again();
        maintenance.scrub.look_again();
        maintenance.cleaner.follow(maintenance.node.now().monotonic, &maintenance.node.options.config().log.cleaner);
        maintenance.replicas.partitions.hosted().topics_with_held().for_each(|hosted| reconfigure(maintenance, image, hosted));
        return true;
    }
    for resource in &delta.configs {
        if resource.kind == ConfigKind::Topic
            && let Some(hosted) = maintenance.replicas.partitions.hosted().by_name(&resource.name)
        {
            reconfigure(maintenance, image, hosted);
        }
    }
    false
}

/// Follows the deletions and undeletes of held topics. Their files and roles stay as they are.
fn rename_topics(maintenance: &Maintenance, image: &Image, delta: &Delta) {
    for topic in delta.removed.values().filter(|topic| topic.is_held()) {
        tracing::info!(topic = %topic.name, "topic_purged");
    }
    let renamed = delta.renamed.values().filter_map(|former| Some((former, image.topic_or_held(former.id)?)));
    let mut names = Vec::new();
    for (former, topic) in renamed.filter(|(former, topic)| former.name != topic.name) {
        match topic.held_until {
            Some(until) => tracing::info!(topic = %former.name, held_as = %topic.name, until_ms = until.get(), "topic_held"),
            None => tracing::info!(topic = %topic.name, held_as = %former.name, "topic_undeleted"),
        }
        if let Some(hosted) = maintenance.replicas.partitions.hosted().by_id(topic.id).filter(|_| !topic.is_held()) {
            hosted.partitions().for_each(|partition| partition.on_undeleted());
        }
        names.push((topic.id, Arc::clone(&topic.name)));
    }
    if !names.is_empty() {
        maintenance.replicas.partitions.rename(&names);
    }
    // Its options may have changed under its former name in the same publication.
    for (id, _) in names {
        maintenance.replicas.partitions.hosted().by_id(id).inspect(|hosted| reconfigure(maintenance, image, hosted));
    }
}

/// Puts truncated partitions in the places of the ones they were made from, unless those were removed meanwhile.
pub fn replace(maintenance: &Maintenance, replacements: Vec<(Arc<Partition>, Arc<Partition>)>) {
    let _table = maintenance.hosting.lock();
    let image = maintenance.node.image();
    for (old, new) in replacements {
        let Some(hosted) = maintenance.replicas.partitions.hosted().by_id(old.topic_id).map(Arc::clone) else { continue };
        if hosted.partition(old.index).is_some_and(|current| Arc::ptr_eq(current, &old)) {
            new.topic.set(&hosted.name);
            maintenance.replicas.partitions.insert(Arc::new(hosted.with([Arc::clone(&new)])));
            maintenance.replicas.look_for_failed([&new].into_iter());
            configure(maintenance, &image, &hosted, [&new]);
            if !old.integrity(Integrity::is_healthy) || !new.integrity(Integrity::is_healthy) {
                new.announce_damage(&maintenance.replicas);
            }
        }
    }
    // The marks and the manifest were lowered for the change.
    maintenance.housekeeping.on_written();
    maintenance.housekeeping.look_again();
}

/// Gives the partitions in `indexes` their roles. Returns `false` if the topic also needs replicas opened or removed.
fn change_roles(maintenance: &Maintenance, image: &Image, topic: &Topic, indexes: &BTreeSet<PartitionIndex>) -> bool {
    let Some(hosted) = maintenance.replicas.partitions.hosted().by_id(topic.id).map(Arc::clone) else { return false };
    assign(maintenance, image, indexes.iter().filter_map(|index| hosted.partition(*index)));
    indexes.iter().all(|index| {
        let is_assigned = topic.partitions.get(index).is_some_and(|published| published.replicas.contains(&maintenance.node.id()));
        hosted.find(*index).map(drop) == if is_assigned { Ok(()) } else { Err(NotHere::Elsewhere) }
    })
}

fn assign<'a>(maintenance: &Maintenance, image: &Image, partitions: impl IntoIterator<Item = &'a Arc<Partition>>) {
    let (me, config, mut woken) = (maintenance.node.id(), maintenance.node.options.config(), Vec::new());
    for partition in partitions {
        let Some(topic) = image.topic_or_held(partition.topic_id) else { continue };
        let Some(published) = topic.partitions.get(&partition.index).filter(|published| published.replicas.contains(&me)) else { continue };
        partition.site().files.set_dormant(topic.is_held());
        let (name, settings) = (partition.name_in(image), &config.settings);
        let min_isr = image.min_isr(name, settings).effective(published);
        let by_majority = image.commits_by_majority(name, published, settings);
        partition.assign(&maintenance.replicas, image, Assignment { me, published, min_isr, by_majority }, &mut woken);
        if published.directory(me) != mover::directory_of(&maintenance.replicas, partition) && !partition.is_moving() {
            maintenance.mover.on_misplaced(partition);
        }
    }
    maintenance.replicas.waiters.wake(&woken);
}

/// Partitions that are opened at a time at least: where nobody has looked at their folders since the machine began, each of them waits for the
/// disk several times, and a disk does more than two things at once.
const OPENED_AT_ONCE: usize = 8;

/// A topic that is about to be in the table.
struct Coming<'a> {
    topic: &'a Topic,
    config: Arc<TopicConfig>,
    /// The object store may hold records of it.
    uses_store: bool,
    /// As it is in the table now.
    known: Option<Arc<HostedTopic>>,
}

/// Makes the table hold `topics` as they are in the image. What has to be opened for that is opened first, several partitions at a time.
fn host<'a>(maintenance: &Maintenance, image: &Image, phase: Phase, topics: &[&'a Topic]) {
    let coming = |topic: &'a Topic| Coming {
        topic,
        config: config_of(&maintenance.node, image, &topic.name),
        uses_store: maintenance.replicas.tier.is_some() && Policy::of(&maintenance.node, image, &topic.name).mode.kind().is_some(),
        known: maintenance.replicas.partitions.hosted().by_id(topic.id).map(Arc::clone),
    };
    let topics: Vec<Coming<'a>> = topics.iter().copied().map(coming).collect();
    let me = BrokerId(maintenance.node.config.node_id);
    let mine = |coming: &Coming<'a>| coming.topic.partitions.iter().filter(move |(_, registered)| registered.replicas.contains(&me));
    let wanted: Vec<_> = topics.iter().flat_map(|coming| mine(coming).map(move |partition| (coming, partition))).collect();
    let asked = maintenance.node.options.config().log.recovery_threads_per_data_dir.saturating_mul(maintenance.node.config.log_dirs.len());
    let mut partitions = maintenance
        .node
        .os
        .in_parallel("log-recovery", asked.max(OPENED_AT_ONCE), &wanted, |(coming, (index, registered))| {
            if shared_directories::is_refused(&maintenance.replicas, image, coming.topic, **index) {
                return Ok(None);
            }
            find_or_open(&maintenance.replicas, coming, phase, **index, registered)
        })
        .into_iter();
    for coming in &topics {
        // One result for each that is zipped with it, in the same order.
        let found = mine(coming).zip(partitions.by_ref()).filter_map(|((index, _), found)| match found {
            Ok(found) => found,
            Err(error) => {
                tracing::error!(topic = %coming.topic.name, partition = index.get(), %error, "partition_not_opened");
                maintenance.node.stopping.fail(format!("{}-{index} cannot be opened: {error}", coming.topic.name));
                None
            }
        });
        put_into_table(maintenance, image, coming, found);
    }
}

fn put_into_table(maintenance: &Maintenance, image: &Image, coming: &Coming<'_>, found: impl Iterator<Item = Arc<Partition>>) {
    let topic = coming.topic;
    let mut partitions = Vec::new();
    let count = topic.partitions.keys().next_back().map_or(0, |last| usize::try_from(last.get()).unwrap_or(0) + 1);
    partitions.resize_with(count, || None);
    for partition in found {
        if let Some(place) = usize::try_from(partition.index.get()).ok().and_then(|place| partitions.get_mut(place)) {
            *place = Some(partition);
        }
    }
    let hosted = HostedTopic::new(Arc::clone(&topic.name), topic.id, is_internal(&topic.name), Arc::clone(&coming.config), partitions);
    let hosted = Arc::new(hosted);
    maintenance.replicas.partitions.insert(Arc::clone(&hosted));
    maintenance.replicas.look_for_failed(hosted.partitions());
    // After the insert, because checkpoints and the journal must find a partition that is being written.
    set_throttles(&maintenance.node, image, &hosted, hosted.partitions());
    maintenance.replicas.set_route(image, &hosted.name, hosted.partitions());
    assign(maintenance, image, hosted.partitions());
    let is_new = |partition: &&Arc<Partition>| coming.known.as_ref().is_none_or(|known| known.partition(partition.index).is_none());
    let unhealthy = hosted.partitions().filter(is_new).filter(|partition| !partition.integrity(Integrity::is_healthy));
    unhealthy.for_each(|partition| partition.announce_damage(&maintenance.replicas));
}

/// `None` where it may lie in a directory that is offline.
fn find_or_open(
    replicas: &Replicas,
    coming: &Coming<'_>,
    phase: Phase,
    index: PartitionIndex,
    registered: &RegisteredPartition,
) -> io::Result<Option<Arc<Partition>>> {
    let why = match coming.known.as_ref().map_or(Err(NotHere::Unknown), |known| known.find(index)) {
        Ok(partition) => return Ok(Some(Arc::clone(partition))),
        Err(why) => why,
    };
    let (me, topic) = (replicas.node.id(), coming.topic);
    // Any other replica may be in a directory that is offline.
    let is_new = phase != Phase::Startup && (why == NotHere::Unknown || registered.adding.contains(&me));
    let has_peers = registered.replicas.len() > 1;
    let replication = Replication {
        leader_epoch: has_peers.then_some(registered.leader_epoch),
        is_being_added: registered.adding.contains(&me),
        is_established: registered.is_established(me),
    };
    let before = registered.directory(me).filter(|_| !is_new);
    let Some((opened, mut integrity)) = open(replicas, (topic, index), &coming.config, before, replication)? else { return Ok(None) };
    // A partition in its first epoch has had no other leader that could have uploaded.
    integrity.tier.is_unchecked &= coming.uses_store && registered.leader_epoch.get() > 0;
    if coming.uses_store && !coming.config.cleanup_policy.compact {
        integrity.doubt_tier_start(&opened.log);
    }
    replicas.node.metrics.log_recovery_bytes.add(opened.scanned_bytes);
    let has_scanned = opened.scanned_bytes > 0;
    let high_watermark = replicas.log_directories.take_high_watermark(&opened.files, &topic.directory, index);
    let (holes, short_of) = (integrity.holes().to_vec(), integrity.short_of());
    let partition = Partition::unassigned(Arc::clone(&topic.name), topic.id, index, (opened, integrity), high_watermark);
    partition.report_holes(replicas, &holes, has_peers);
    if has_scanned {
        partition.list_synced_segments();
    }
    if !has_peers && partition.log_end() == Offset::ZERO && before.is_some_and(|before| is_replaced(replicas, before)) {
        replicas.node.metrics.damage_found.increment();
        let hint = "its only replica was in a log directory that this broker no longer has; the partition starts again at offset 0";
        tracing::error!(topic = %topic.name, partition = index.get(), hint, "replica_lost_with_directory");
    }
    if let Some(reached) = short_of {
        replicas.node.metrics.damage_found.increment();
        let (log_end, hint) = (partition.log_end().get(), "it does not lead until it has copied the records from the leader");
        tracing::error!(topic = %topic.name, partition = index.get(), log_end, reached = reached.get(), hint, "replica_lost_records");
    }
    Ok(Some(Arc::new(partition)))
}

fn is_replaced(replicas: &Replicas, directory: DirectoryId) -> bool {
    let (online, offline) = replicas.log_directories.ids();
    directory != DirectoryId::UNASSIGNED && !online.contains(&directory) && !offline.contains(&directory)
}

/// `before`: where the metadata have it; `None`: it is new. Returns `None` where it may lie in a directory that is offline: then it is neither
/// opened nor made elsewhere.
fn open(
    replicas: &Replicas,
    (topic, index): (&Topic, PartitionIndex),
    config: &TopicConfig,
    before: Option<DirectoryId>,
    replication: Replication,
) -> io::Result<Option<(Opened, Integrity)>> {
    let directories = &replicas.log_directories;
    let (options, now) = (log_options(config, &replicas.node), replicas.node.now());
    let mut opened = None;
    replicas.in_each_directory(|| {
        if let Some(registered) = before
            && directories.may_be_offline(&topic.directory, topic.id, index, registered)?
        {
            return directories.save(&topic.directory, topic.id, index, options, now);
        }
        opened = Some(directories.open_replica((&topic.directory, topic.id, index), Some(replication), options, now)?);
        Ok(())
    })?;
    Ok(opened)
}

fn remove_topic(maintenance: &Maintenance, image: &Image, id: TopicId, removal: Removal) {
    let Some(hosted) = maintenance.replicas.partitions.hosted().by_id(id).map(Arc::clone) else { return };
    let leaving: Vec<Leaving<'_>> = hosted.partitions().map(|partition| Leaving::new(&maintenance.replicas, partition, removal)).collect();
    maintenance.replicas.partitions.remove(id);
    retire(maintenance, image, leaving);
}

/// A replica that is about to be closed for good.
struct Leaving<'a> {
    partition: &'a Arc<Partition>,
    /// What it holds, if its directory is kept.
    kept: Option<LogMarks>,
    /// The segments with removed records that can still be recovered.
    held: Vec<ToHold>,
}

impl<'a> Leaving<'a> {
    /// Fsyncs a replica that is kept, because the journal lets go of its records.
    fn new(replicas: &Replicas, partition: &'a Arc<Partition>, removal: Removal) -> Self {
        let keep = || {
            let mut woken = Vec::new();
            partition.resign(&mut woken);
            replicas.waiters.wake(&woken);
            partition.sync_written(replicas).unwrap_or_else(|error| replicas.on_disk_error(partition, &error));
            partition.marks().unwrap_or_default()
        };
        let held = held_segments::choose_for_move(replicas, partition);
        Self { partition, held, kept: (removal == Removal::Unproven).then(keep) }
    }
}

/// Deletes the replicas that a reassignment has moved to other brokers. [`host`] then takes them out of the table.
fn remove_reassigned(maintenance: &Maintenance, image: &Image, topics: &[&Topic], removal: Removal) {
    let (hosted, mut woken) = (maintenance.replicas.partitions.hosted(), Vec::new());
    let mut gone = Vec::new();
    for topic in topics {
        let is_assigned = |index| topic.partitions.get(&index).is_some_and(|it| it.replicas.contains(&maintenance.node.id()));
        gone.extend(hosted.by_id(topic.id).into_iter().flat_map(|topic| topic.partitions()).filter(|it| !is_assigned(it.index)));
    }
    if gone.is_empty() {
        return;
    }
    let leaving: Vec<Leaving<'_>> = gone.iter().map(|partition| Leaving::new(&maintenance.replicas, partition, removal)).collect();
    for partition in &gone {
        partition.resign(&mut woken);
        partition.take_out_of_service(OutOfService::Deleted, &mut woken);
    }
    maintenance.replicas.waiters.wake(&woken);
    // The partition may come back as an empty log. Its journal entries must be void before its directory is gone.
    let keys: Vec<Key> = gone.iter().map(|partition| Key { topic: partition.topic_id, partition: partition.index }).collect();
    // An error stops the broker.
    if maintenance.replicas.fence_journals(&keys).is_ok() {
        retire(maintenance, image, leaving);
    }
}

fn retire(maintenance: &Maintenance, image: &Image, leaving: Vec<Leaving<'_>>) {
    let (directories, mut woken) = (&maintenance.replicas.log_directories, Vec::new());
    for Leaving { partition, kept, held } in leaving {
        let is_assigned =
            |topic: &Topic| topic.partitions.get(&partition.index).is_some_and(|it| it.replicas.contains(&maintenance.node.id()));
        let is_moved = image.topic_or_held(partition.topic_id).is_some_and(|topic| !is_assigned(topic));
        assert!(kept.is_some() || is_moved || image.is_deleted(partition.topic_id), "a replica is deleted only by a metadata record");
        let _not_truncating = partition.exclude_truncation();
        partition.take_out_of_service(OutOfService::Deleted, &mut woken);
        partition.call_move_off();
        // A move that cannot be called off any more is over in a moment; then it is known which folder is to go. Where that is not to be had, a later
        // start finds the folder, and that it is of no topic.
        if maintenance.replicas.is_offline(partition) {
            continue;
        }
        let Ok(_stays) = partition.stay() else { continue };
        // A random suffix, because one partition can be removed twice before the first directory is deleted.
        let (site, unique) = (partition.site(), TopicId(maintenance.node.os.entropy.uuid()));
        let remove_later = |folder: std::path::PathBuf| {
            match held_segments::keep_from(&maintenance.node.os.disk, &held, &folder) {
                Ok(true) => maintenance.housekeeping.segment_held.notify_one(),
                Ok(false) => {}
                Err(error) => tracing::warn!(topic = %partition.topic, partition = partition.index.get(), %error, "segments_not_held"),
            }
            maintenance.housekeeping.retire_folder_later(&maintenance.replicas, partition, folder);
        };
        let retired = match kept {
            Some(marks) => {
                directories.keep_as_stray(&site.files, &marks, unique).map(|()| maintenance.replicas.replication.stray_added.notify_one())
            }
            None => directories.retire(&site.files, unique).map(remove_later),
        };
        if let Err(error) = retired {
            tracing::error!(topic = %partition.topic, partition = partition.index.get(), %error, "partition_not_removed");
        }
    }
    maintenance.mover.on_called_off();
    maintenance.replicas.waiters.wake(&woken);
}

fn reconfigure(maintenance: &Maintenance, image: &Image, hosted: &HostedTopic) {
    hosted.reconfigure(config_of(&maintenance.node, image, &hosted.name));
    configure(maintenance, image, hosted, hosted.partitions().collect::<Vec<_>>());
    maintenance.housekeeping.look_again();
    maintenance.cleaner.look_again();
}

/// Applies the topic's options to `partitions`. `min.insync.replicas` is part of their roles.
fn configure<'a>(
    maintenance: &Maintenance,
    image: &Image,
    hosted: &HostedTopic,
    partitions: impl IntoIterator<Item = &'a Arc<Partition>> + Clone,
) {
    let config = hosted.config();
    for partition in partitions.clone() {
        let options = log_options(&config, &maintenance.node);
        // One that is out of service takes them when it is reloaded.
        let _ = partition.change(|log, _| log.set_options(options));
    }
    set_throttles(&maintenance.node, image, hosted, partitions.clone());
    maintenance.replicas.set_route(image, &hosted.name, partitions.clone());
    assign(maintenance, image, partitions);
}

fn set_throttles<'a>(node: &NodeContext, image: &Image, hosted: &HostedTopic, partitions: impl IntoIterator<Item = &'a Arc<Partition>>) {
    let listed = |side| image.topic_configs(&hosted.name).map(|overrides| ThrottledReplicas::of(overrides, side)).unwrap_or_default();
    let lists = [Side::Leader, Side::Follower].map(|side| (side, listed(side)));
    for partition in partitions {
        for (side, list) in &lists {
            partition.set_throttled(*side, list.contains(partition.index.get(), node.id().get()));
        }
    }
}

fn config_of(node: &NodeContext, image: &Image, topic: &str) -> Arc<TopicConfig> {
    let settings = &node.options.config().settings;
    let config = match image.topic_configs(topic) {
        Some(overrides) => TopicConfig::effective(overrides, settings),
        None => TopicConfig::effective(&std::collections::BTreeMap::new(), settings),
    };
    Arc::new(config)
}
