//! What the metadata says this broker hosts, made so: partitions are opened, taken to a new epoch, reconfigured or removed as the
//! image changes.
//!
//! Called inside the publication of an image, so whoever asked for a change finds it done when he is answered.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use milena_config::TopicConfig;
use milena_engine::metadata::{ConfigKind, Delta, DirectoryId, Image, Partition as RegisteredPartition, Topic, is_internal};
use milena_engine::types::{BrokerId, LeaderEpoch, PartitionIndex, TopicId};

use crate::maintenance::Maintenance;
use crate::maintenance::mover;
use crate::replica::log_dirs::Opened;
use crate::replica::log_dirs::future::Assigned;
use crate::replica::log_dirs::offline::DirectoryFailed;
use crate::replica::partition::table::{HostedTopic, NotHere};
use crate::replica::partition::{OutOfService, Partition, log_options};

/// Before anything is opened: what an earlier life began to delete goes, and folders of partitions that are not this broker's are
/// renamed out of the way, not deleted (rule 103).
///
/// Errors: folders are such that a person must look; or the broker cannot go on without a directory that failed.
pub(crate) fn tidy(broker: &Maintenance, image: &Image) -> Result<(), DirectoryFailed> {
    let me = BrokerId(broker.config.node_id);
    let mut assigned = BTreeMap::new();
    for topic in image.topics() {
        let mine = topic.partitions.iter().filter_map(|(index, registered)| {
            let directory = registered.directory(me)?;
            Some(((topic.name.to_string(), *index), Assigned { topic: topic.id, directory }))
        });
        assigned.extend(mine);
    }
    while let Err(failed) = broker.log_directories.tidy(&assigned) {
        if failed.source.kind() == io::ErrorKind::InvalidData || !broker.on_directory_error(&failed.directory, &failed.source) {
            return Err(failed);
        }
    }
    Ok(())
}

/// Follows one published change; whether it changed options of this broker.
pub(crate) fn follow(broker: &Maintenance, image: &Image, delta: &Delta) -> bool {
    // First, because what is opened below falls back to them.
    let options_changed = broker.options.follow(image, delta);
    if options_changed {
        broker.log_directories.cordon(&broker.options.config().cordoned_log_dirs);
    }
    for (id, topic) in &delta.removed {
        remove(broker, *id, topic);
    }
    host(broker, image, delta.topics.keys().filter_map(|id| image.topic_by_id(*id)).map(Arc::as_ref));
    if options_changed {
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
fn host<'a>(broker: &Maintenance, image: &Image, topics: impl Iterator<Item = &'a Topic>) {
    let coming = |topic: &'a Topic| Coming {
        topic,
        config: config_of(broker, image, &topic.name),
        known: broker.partitions.hosted().by_id(topic.id).map(Arc::clone),
    };
    let topics: Vec<Coming<'a>> = topics.map(coming).collect();
    let me = BrokerId(broker.config.node_id);
    let mine = |coming: &Coming<'a>| coming.topic.partitions.iter().filter(move |(_, registered)| registered.replicas.contains(&me));
    let wanted: Vec<_> = topics.iter().flat_map(|coming| mine(coming).map(move |partition| (coming, partition))).collect();
    let asked = broker.options.config().log.recovery_threads_per_data_dir.saturating_mul(broker.config.log_dirs.len());
    let mut partitions = broker
        .os
        .in_parallel("log-recovery", asked.max(OPENED_AT_ONCE), &wanted, |(coming, (index, registered))| {
            find_or_open(broker, coming, **index, registered)
        })
        .into_iter();
    for coming in &topics {
        // One result for each that is zipped with it, in the same order.
        let found = mine(coming).zip(partitions.by_ref()).filter_map(|((index, registered), found)| match found {
            Ok(found) => found.map(|partition| (*index, &**registered, partition)),
            Err(error) => {
                tracing::error!(topic = %coming.topic.name, partition = index.get(), %error, "partition_not_opened");
                broker.stopping.fail(format!("{}-{index} cannot be opened: {error}", coming.topic.name));
                None
            }
        });
        put_into_table(broker, coming, found);
    }
}

fn put_into_table<'a>(
    broker: &Maintenance,
    coming: &Coming<'a>,
    found: impl Iterator<Item = (PartitionIndex, &'a RegisteredPartition, Arc<Partition>)>,
) {
    let topic = coming.topic;
    let mut partitions = Vec::new();
    let count = topic.partitions.keys().next_back().map_or(0, |last| usize::try_from(last.get()).unwrap_or(0) + 1);
    partitions.resize_with(count, || None);
    for (index, registered, partition) in found {
        if registered.directory(BrokerId(broker.config.node_id)) != mover::directory_of(broker, &partition) && !partition.is_moving() {
            broker.mover.on_misplaced(&partition);
        }
        if let Some(place) = usize::try_from(index.get()).ok().and_then(|place| partitions.get_mut(place)) {
            *place = Some(partition);
        }
    }
    let hosted = HostedTopic::new(Arc::clone(&topic.name), topic.id, is_internal(&topic.name), Arc::clone(&coming.config), partitions);
    let hosted = Arc::new(hosted);
    broker.partitions.insert(Arc::clone(&hosted));
    broker.look_for_failed(hosted.partitions());
}

/// `None` where it may lie in a directory that is offline.
fn find_or_open(
    broker: &Maintenance,
    coming: &Coming<'_>,
    index: PartitionIndex,
    registered: &RegisteredPartition,
) -> io::Result<Option<Arc<Partition>>> {
    let found = coming.known.as_ref().map_or(Err(NotHere::Unknown), |known| known.find(index).map(Arc::clone));
    match found {
        Ok(partition) => {
            if !partition.is_out_of_service() {
                // Taken out of service at this very moment, it leads nothing either.
                let _ = partition.lead(registered.leader_epoch);
            }
            Ok(Some(partition))
        }
        Err(why) => {
            // What was there before this life, or before this change, may lie where it cannot be seen.
            let is_new = why == NotHere::Unknown && broker.cluster.broker_epoch().is_some();
            let before = registered.directory(BrokerId(broker.config.node_id)).filter(|_| !is_new);
            let opened = open(broker, coming.topic, index, &coming.config, before)?;
            Ok(opened.map(|opened| lead(broker, coming.topic, index, opened, registered.leader_epoch)))
        }
    }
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

fn lead(broker: &Maintenance, topic: &Topic, index: PartitionIndex, opened: Opened, epoch: LeaderEpoch) -> Arc<Partition> {
    broker.metrics.log_recovery_bytes.add(opened.scanned_bytes);
    let partition = Partition::new(Arc::clone(&topic.name), topic.id, index, opened, epoch);
    // It is in service: nobody else knows it yet.
    let _ = partition.lead(epoch);
    Arc::new(partition)
}

fn remove(broker: &Maintenance, id: TopicId, topic: &Topic) {
    let Some(hosted) = broker.partitions.remove(id) else { return };
    let mut woken = Vec::new();
    for partition in hosted.partitions() {
        partition.take_out_of_service(OutOfService::Deleted, &mut woken);
        partition.call_move_off();
        // A move that cannot be called off any more is over in a moment; then it is known which folder is to go. Where that is not to be had, a later
        // start finds the folder, and that it is of no topic.
        if broker.is_offline(partition) {
            continue;
        }
        let Ok(_stays) = partition.stay() else { continue };
        match broker.log_directories.retire(&partition.site().files, partition.topic_id) {
            Ok(folder) => broker.housekeeping.retire_folder_later(broker, partition, folder),
            Err(error) => tracing::error!(topic = %topic.name, partition = partition.index.get(), %error, "partition_not_removed"),
        }
    }
    broker.mover.on_called_off();
    broker.waiters.wake(&woken);
}

fn reconfigure(broker: &Maintenance, image: &Image, hosted: &HostedTopic) {
    let config = config_of(broker, image, &hosted.name);
    for partition in hosted.partitions() {
        let options = log_options(&config, broker);
        // One that is out of service takes them when it is loaded anew.
        let _ = partition.change(|log, _| log.set_options(options));
    }
    hosted.reconfigure(config);
    broker.housekeeping.look_again();
    broker.cleaner.look_again();
}

fn config_of(broker: &Maintenance, image: &Image, topic: &str) -> Arc<TopicConfig> {
    let settings = &broker.options.config().settings;
    let config = match image.topic_configs(topic) {
        Some(overrides) => TopicConfig::effective(overrides, settings),
        None => TopicConfig::effective(&std::collections::BTreeMap::new(), settings),
    };
    Arc::new(config)
}
