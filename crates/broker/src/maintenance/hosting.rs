//! Keeps the partition table in line with the metadata: replicas are opened, given their roles, reconfigured and removed.
//!
//! It runs inside the publication of an image, so a change is in effect when its request is answered. Roles change first and in memory,
//! ahead of the disk work of the same publication.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use milena_config::TopicConfig;
use milena_config::throttle::{Throttle as Side, ThrottledReplicas};
use milena_engine::journal::Key;
use milena_engine::metadata::{ConfigKind, Delta, DirectoryId, Image, Partition as RegisteredPartition, Topic, is_internal};
use milena_engine::replica::state::Assignment;
use milena_engine::types::{BrokerId, PartitionIndex, TopicId};

use crate::maintenance::Maintenance;
use crate::maintenance::mover;
use crate::replica::log_dirs::Opened;
use crate::replica::log_dirs::future::Assigned;
use crate::replica::log_dirs::offline::DirectoryFailed;
use crate::replica::partition::table::{HostedTopic, NotHere};
use crate::replica::partition::{OutOfService, Partition, log_options};

/// Held while the partition table changes.
#[derive(Debug, Default)]
pub(crate) struct Hosting(Mutex<Phase>);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    /// The first publication, whose partitions may exist on disk already.
    #[default]
    Startup,
    Running,
}

impl Hosting {
    fn lock(&self) -> MutexGuard<'_, Phase> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Before anything is opened: what an earlier life began to delete goes, and folders of partitions that are not this broker's are
/// renamed out of the way, not deleted (rule 103).
///
/// Errors: folders are such that a person must look; or the broker cannot go on without a directory that failed.
pub(crate) fn tidy(broker: &Maintenance, image: &Image) -> Result<(), DirectoryFailed> {
    let me = BrokerId(broker.config.node_id);
    let (mut assigned, mut reassigned) = (BTreeMap::new(), Vec::new());
    for topic in image.topics() {
        let elsewhere = topic.partitions.iter().filter(|(_, published)| !published.replicas.contains(&me));
        let keys = elsewhere.map(|(index, _)| Key { topic: topic.id, partition: *index });
        reassigned.extend(keys.filter(|key| broker.log_directories.journals().any(|journal| journal.found(*key))));
        let mine = topic.partitions.iter().filter_map(|(index, registered)| {
            let directory = registered.directory(me)?;
            Some(((topic.name.to_string(), *index), Assigned { topic: topic.id, directory }))
        });
        assigned.extend(mine);
    }
    // The fence comes first, as in `remove_reassigned`.
    while let Err(failed) = broker.log_directories.fence_journals(&reassigned).and_then(|()| broker.log_directories.tidy(&assigned)) {
        if failed.source.kind() == io::ErrorKind::InvalidData || !broker.on_directory_error(&failed.directory, &failed.source) {
            return Err(failed);
        }
    }
    Ok(())
}

/// Follows one published change; whether it changed options of this broker.
pub(crate) fn follow(broker: &Maintenance, image: &Image, delta: &Delta) -> bool {
    let mut phase = broker.hosting.lock();
    // First, because what is opened below falls back to them.
    let options_changed = broker.options.follow(image, delta);
    if options_changed {
        broker.log_directories.cordon(&broker.options.config().cordoned_log_dirs);
    }
    let changed = delta.topics.iter().filter_map(|(id, indexes)| Some((&**image.topic_by_id(*id)?, indexes)));
    let reshaped: Vec<&Topic> =
        changed.filter(|(topic, indexes)| !change_roles(broker, image, topic, indexes)).map(|(topic, _)| topic).collect();
    for id in delta.removed.keys() {
        remove_topic(broker, *id);
    }
    remove_reassigned(broker, &reshaped);
    host(broker, image, std::mem::replace(&mut *phase, Phase::Running), &reshaped);
    if options_changed {
        broker.replication.options_changed.notify_one();
        broker.mover.look_again();
        broker.cleaner.follow(broker.now().monotonic, &broker.options.config().log.cleaner);
        broker.partitions.hosted().topics().for_each(|hosted| reconfigure(broker, image, hosted));
        return true;
    }
    for resource in &delta.configs {
        if resource.kind == ConfigKind::Topic
            && let Some(hosted) = broker.partitions.hosted().by_name(&resource.name)
        {
            reconfigure(broker, image, hosted);
        }
    }
    false
}

/// Puts truncated partitions in the places of the ones they were made from, unless those were removed meanwhile.
pub(crate) fn replace(broker: &Maintenance, replacements: Vec<(Arc<Partition>, Arc<Partition>)>) {
    let _table = broker.hosting.lock();
    let image = broker.image();
    for (old, new) in replacements {
        let Some(hosted) = broker.partitions.hosted().by_id(old.topic_id).map(Arc::clone) else { continue };
        if hosted.partition(old.index).is_some_and(|current| Arc::ptr_eq(current, &old)) {
            broker.partitions.insert(Arc::new(hosted.with([Arc::clone(&new)])));
            broker.look_for_failed([&new].into_iter());
            configure(broker, &image, &hosted, [&new]);
        }
    }
    broker.housekeeping.look_again();
}

/// Gives the partitions in `indexes` their roles. Returns `false` if the topic also needs replicas opened or removed.
fn change_roles(broker: &Maintenance, image: &Image, topic: &Topic, indexes: &BTreeSet<PartitionIndex>) -> bool {
    let Some(hosted) = broker.partitions.hosted().by_id(topic.id).map(Arc::clone) else { return false };
    assign(broker, image, indexes.iter().filter_map(|index| hosted.partition(*index)));
    indexes.iter().all(|index| {
        let is_assigned = topic.partitions.get(index).is_some_and(|published| published.replicas.contains(&broker.cluster.node));
        hosted.find(*index).map(drop) == if is_assigned { Ok(()) } else { Err(NotHere::Elsewhere) }
    })
}

fn assign<'a>(broker: &Maintenance, image: &Image, partitions: impl IntoIterator<Item = &'a Arc<Partition>>) {
    let (me, mut woken) = (broker.cluster.node, Vec::new());
    for partition in partitions {
        let published = image.topic_by_id(partition.topic_id).and_then(|topic| topic.partitions.get(&partition.index));
        let Some(published) = published.filter(|published| published.replicas.contains(&me)) else { continue };
        let min_isr = image.min_insync_replicas(&partition.topic, published, &broker.config.settings);
        partition.assign(broker, Assignment { me, published, min_isr }, &mut woken);
        if published.directory(me) != mover::directory_of(broker, partition) && !partition.is_moving() {
            broker.mover.on_misplaced(partition);
        }
    }
    broker.waiters.wake(&woken);
}

/// Partitions that are opened at a time at least: where nobody has looked at their folders since the machine began, each of them waits for the
/// disk several times, and a disk does more than two things at once.
const OPENED_AT_ONCE: usize = 8;

/// A topic that is about to be in the table.
struct Coming<'a> {
    topic: &'a Topic,
    config: Arc<TopicConfig>,
    /// As it is in the table now.
    known: Option<Arc<HostedTopic>>,
}

/// Makes the table hold `topics` as they are in the image. What has to be opened for that is opened first, several partitions at a time.
fn host<'a>(broker: &Maintenance, image: &Image, phase: Phase, topics: &[&'a Topic]) {
    let coming = |topic: &'a Topic| Coming {
        topic,
        config: config_of(broker, image, &topic.name),
        known: broker.partitions.hosted().by_id(topic.id).map(Arc::clone),
    };
    let topics: Vec<Coming<'a>> = topics.iter().copied().map(coming).collect();
    let me = BrokerId(broker.config.node_id);
    let mine = |coming: &Coming<'a>| coming.topic.partitions.iter().filter(move |(_, registered)| registered.replicas.contains(&me));
    let wanted: Vec<_> = topics.iter().flat_map(|coming| mine(coming).map(move |partition| (coming, partition))).collect();
    let asked = broker.options.config().log.recovery_threads_per_data_dir.saturating_mul(broker.config.log_dirs.len());
    let mut partitions = broker
        .os
        .in_parallel("log-recovery", asked.max(OPENED_AT_ONCE), &wanted, |(coming, (index, registered))| {
            find_or_open(broker, coming, phase, **index, registered)
        })
        .into_iter();
    for coming in &topics {
        // One result for each that is zipped with it, in the same order.
        let found = mine(coming).zip(partitions.by_ref()).filter_map(|((index, _), found)| match found {
            Ok(found) => found,
            Err(error) => {
                tracing::error!(topic = %coming.topic.name, partition = index.get(), %error, "partition_not_opened");
                broker.stopping.fail(format!("{}-{index} cannot be opened: {error}", coming.topic.name));
                None
            }
        });
        put_into_table(broker, image, coming, found);
    }
}

fn put_into_table(broker: &Maintenance, image: &Image, coming: &Coming<'_>, found: impl Iterator<Item = Arc<Partition>>) {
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
    broker.partitions.insert(Arc::clone(&hosted));
    broker.look_for_failed(hosted.partitions());
    // After the insert, because checkpoints and the journal must find a partition that is being written.
    set_throttles(broker, image, &hosted, hosted.partitions());
    assign(broker, image, hosted.partitions());
}

/// `None` where it may lie in a directory that is offline.
fn find_or_open(
    broker: &Maintenance,
    coming: &Coming<'_>,
    phase: Phase,
    index: PartitionIndex,
    registered: &RegisteredPartition,
) -> io::Result<Option<Arc<Partition>>> {
    let why = match coming.known.as_ref().map_or(Err(NotHere::Unknown), |known| known.find(index)) {
        Ok(partition) => return Ok(Some(Arc::clone(partition))),
        Err(why) => why,
    };
    let (me, topic) = (broker.cluster.node, coming.topic);
    // Any other replica may be in a directory that is offline.
    let is_new = phase == Phase::Running && (why == NotHere::Unknown || registered.adding.contains(&me));
    let Some(opened) = open(broker, topic, index, &coming.config, registered.directory(me).filter(|_| !is_new))? else { return Ok(None) };
    broker.metrics.log_recovery_bytes.add(opened.scanned_bytes);
    let high_watermark = broker.log_directories.take_high_watermark(&opened.files, &topic.name, index);
    Ok(Some(Arc::new(Partition::unassigned(Arc::clone(&topic.name), topic.id, index, opened, high_watermark))))
}

/// `before`: where the metadata have it; `None`: it is new. Returns `None` where it may lie in a directory that is offline: then it is neither
/// opened nor made elsewhere.
fn open(
    broker: &Maintenance,
    topic: &Topic,
    index: PartitionIndex,
    config: &TopicConfig,
    before: Option<DirectoryId>,
) -> io::Result<Option<Opened>> {
    let directories = &broker.log_directories;
    let (options, now) = (log_options(config, broker), broker.now());
    let mut opened = None;
    broker.in_each_directory(|| {
        if let Some(registered) = before
            && directories.may_be_offline(&topic.name, topic.id, index, registered)?
        {
            return directories.save(&topic.name, topic.id, index, options, now);
        }
        opened = Some(directories.open(&topic.name, topic.id, index, options, now)?);
        Ok(())
    })?;
    Ok(opened)
}

fn remove_topic(broker: &Maintenance, id: TopicId) {
    if let Some(hosted) = broker.partitions.remove(id) {
        retire(broker, hosted.partitions());
    }
}

/// Deletes the replicas that a reassignment has moved to other brokers. [`host`] then takes them out of the table.
fn remove_reassigned(broker: &Maintenance, topics: &[&Topic]) {
    let (hosted, mut woken) = (broker.partitions.hosted(), Vec::new());
    let mut gone = Vec::new();
    for topic in topics {
        let is_assigned = |index| topic.partitions.get(&index).is_some_and(|it| it.replicas.contains(&broker.cluster.node));
        gone.extend(hosted.by_id(topic.id).into_iter().flat_map(|topic| topic.partitions()).filter(|it| !is_assigned(it.index)));
    }
    if gone.is_empty() {
        return;
    }
    for partition in &gone {
        partition.resign(&mut woken);
        partition.take_out_of_service(OutOfService::Deleted, &mut woken);
    }
    broker.waiters.wake(&woken);
    // The partition may come back as an empty log. Its journal entries must be void before its directory is gone.
    let keys: Vec<Key> = gone.iter().map(|partition| Key { topic: partition.topic_id, partition: partition.index }).collect();
    // An error stops the broker.
    if broker.fence_journals(&keys).is_ok() {
        retire(broker, gone.into_iter());
    }
}

fn retire<'a>(broker: &Maintenance, partitions: impl Iterator<Item = &'a Arc<Partition>>) {
    let mut woken = Vec::new();
    for partition in partitions {
        let _not_truncating = partition.exclude_truncation();
        partition.take_out_of_service(OutOfService::Deleted, &mut woken);
        partition.call_move_off();
        // A move that cannot be called off any more is over in a moment; then it is known which folder is to go. Where that is not to be had, a later
        // start finds the folder, and that it is of no topic.
        if broker.is_offline(partition) {
            continue;
        }
        let Ok(_stays) = partition.stay() else { continue };
        // A random suffix, because one partition can be removed twice before the first directory is deleted.
        match broker.log_directories.retire(&partition.site().files, TopicId(broker.os.entropy.uuid())) {
            Ok(folder) => broker.housekeeping.retire_folder_later(broker, partition, folder),
            Err(error) => tracing::error!(topic = %partition.topic, partition = partition.index.get(), %error, "partition_not_removed"),
        }
    }
    broker.mover.on_called_off();
    broker.waiters.wake(&woken);
}

fn reconfigure(broker: &Maintenance, image: &Image, hosted: &HostedTopic) {
    hosted.reconfigure(config_of(broker, image, &hosted.name));
    configure(broker, image, hosted, hosted.partitions().collect::<Vec<_>>());
    broker.housekeeping.look_again();
    broker.cleaner.look_again();
}

/// Applies the topic's options to `partitions`. `min.insync.replicas` is part of their roles.
fn configure<'a>(
    broker: &Maintenance,
    image: &Image,
    hosted: &HostedTopic,
    partitions: impl IntoIterator<Item = &'a Arc<Partition>> + Clone,
) {
    let config = hosted.config();
    for partition in partitions.clone() {
        let options = log_options(&config, broker);
        // One that is out of service takes them when it is reloaded.
        let _ = partition.change(|log, _| log.set_options(options));
    }
    set_throttles(broker, image, hosted, partitions.clone());
    assign(broker, image, partitions);
}

fn set_throttles<'a>(broker: &Maintenance, image: &Image, hosted: &HostedTopic, partitions: impl IntoIterator<Item = &'a Arc<Partition>>) {
    let listed = |side| image.topic_configs(&hosted.name).map(|overrides| ThrottledReplicas::of(overrides, side)).unwrap_or_default();
    let lists = [Side::Leader, Side::Follower].map(|side| (side, listed(side)));
    for partition in partitions {
        for (side, list) in &lists {
            partition.set_throttled(*side, list.contains(partition.index.get(), broker.cluster.node.get()));
        }
    }
}

fn config_of(broker: &Maintenance, image: &Image, topic: &str) -> Arc<TopicConfig> {
    let settings = &broker.options.config().settings;
    let config = match image.topic_configs(topic) {
        Some(overrides) => TopicConfig::effective(overrides, settings),
        None => TopicConfig::effective(&std::collections::BTreeMap::new(), settings),
    };
    Arc::new(config)
}
