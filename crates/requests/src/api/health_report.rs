//! Builds this node's contribution to the health model (`milena_reports::health`), for the `health` storage request and for `/ready`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use milena_config::TopicConfig;
use milena_config::settings::Settings;
use milena_coordinator::OFFSETS_TOPIC;
use milena_engine::metadata::{ConfigKind, ConfigResource, Image, ImpairedReplica, Topic, is_held_name};
use milena_engine::types::BrokerId;
use milena_reports::health::{
    ClusterReport, ClusterView, CommitDelay, Contact, DiskReport, HealthOptions, HealthResponse, NodeReport, PartitionView, QuorumView,
    Registration, TopicView, VoterProbe,
};
use milena_storage::replica::Replicas;
use milena_support::CollectByInsert;

use crate::api::context::Broker;

/// The infix of the four options that throttle a reassignment.
const THROTTLED: &str = ".replication.throttled.";

/// Tests the links to the other nodes. With `with_cluster`, it also probes the voters and adds the metadata.
pub(super) async fn response(broker: &Broker, with_cluster: bool, options: HealthOptions) -> HealthResponse {
    let (node, mut response) = (&*broker.node, HealthResponse::default());
    let (image, controller) = (node.image(), &node.cluster.controller);
    let probes = async { if with_cluster { Some(controller.probe_voters().await) } else { None } };
    let to_brokers = node.cluster.test_broker_links(&image, |_| !options.skips_broker_links);
    let (probes, to_brokers, to_voters, failed_lookups) =
        tokio::join!(probes, to_brokers, controller.test_voter_links(), node.cluster.failed_lookups());
    response.cluster = probes.map(|probes| {
        let image = node.image();
        let mut report = cluster_report(&image, probes);
        report.topics = topic_views(&image, &node.config.settings);
        report.throttled = throttled(&image);
        report
    });
    (response.cluster_id, response.node_id) = (node.cluster.id.clone(), node.id().get());
    response.metadata_offset = node.image().offset().get();
    response.controller = node.cluster.controller.active().borrow().as_ref().map(|active| active.node.get());
    response.node = node_report(broker, &log_sizes(&broker.replicas));
    if let Some(cluster) = &mut response.cluster {
        cluster.acls_without_effect = super::access::report::acls_without_effect(broker);
    }
    response.node.has_tested_links = true;
    response.node.failed_lookups = failed_lookups;
    response.node.broken_links.retain(|link| options.skips_broker_links && !link.is_controller);
    response.node.broken_links.extend(to_brokers.into_iter().map(|(link, _)| link).chain(to_voters));
    response
}

/// The cluster as this node knows it without sending a request. Other nodes count as up unless `image` says otherwise.
///
/// The caller adds the [topics](topic_views) and the [throttles](throttled). The sizes of the logs are left out, because no finding needs them.
pub fn local_view(broker: &Broker, image: &Image) -> ClusterView {
    let (node, mut view) = (&*broker.node, ClusterView::default());
    view.cluster_id.clone_from(&node.cluster.id);
    view.merge(cluster_report(image, node.cluster.controller.known_voters()));
    let own = view.node(node.id().get());
    own.set_report(node_report(broker, &LogSizes::new()));
    if node.config.roles().broker {
        // A broker that has been unregistered serves no clients either.
        let is_fenced = own.broker.as_ref().is_none_or(|registered| registered.is_fenced);
        let registered = own.broker.get_or_insert_default();
        (registered.is_fenced, registered.contact) = (is_fenced, Contact::Reached);
    }
    view
}

fn node_report(broker: &Broker, sizes: &LogSizes) -> NodeReport {
    let cluster = &broker.node.cluster;
    let mut report = cluster.controller.process_report();
    report.broken_links = cluster.known_broken_links();
    report.is_auditing = crate::audit::is_enabled(&broker.node);
    report.stalled_audit_events = broker.audit.is_stalled(&broker.node).then(|| broker.node.image().outbox().ready_count());
    if broker.node.config.roles().broker {
        let image = broker.node.image();
        let name = |(topic, index, _): ImpairedReplica| Some(format!("{}-{}", image.topic_by_id(topic)?.name, index.get()));
        report.slow_partitions = broker.replicas.slow_replicas().into_iter().filter_map(name).collect();
        report.storage = Some(super::storage_extension::report(broker));
        report.retention_waits = broker.maintenance.housekeeping.waits.report();
        report.retention_defaults = retention_defaults(&broker.node.options.config().topic_defaults());
        report.cluster_links = broker.links.troubled(&broker.node);
        report.client_racks = broker.node.client_racks.racks().map(str::to_owned).collect_by_insert();
        report.store_route_problem = broker.replicas.store_route_problem();
        report.disks = disks(&broker.replicas, sizes);
        report.commit_delay = commit_delay(&broker.replicas);
        report.offsets_replication_factor = usize::try_from(cluster.topic_on_first_use(OFFSETS_TOPIC).replication_factor).ok();
        for (partition, has_failed) in broker.coordinator.unloaded() {
            if has_failed { &mut report.failed_coordinators } else { &mut report.loading_coordinators }.push(partition);
        }
    }
    report.disks.extend(cluster.controller.metadata_disk());
    report
}

fn commit_delay(replicas: &Replicas) -> Option<CommitDelay> {
    let culprit = replicas.replication.delays().culprit(replicas.node.monotonic())?;
    let delay = CommitDelay { broker: culprit.replica.get(), longest_wait_ms: millis(culprit.longest_wait) };
    Some(delay)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn retention_defaults(defaults: &TopicConfig) -> BTreeMap<String, String> {
    let policies = [("compact", defaults.cleanup_policy.compact), ("delete", defaults.cleanup_policy.delete)];
    let policies: Vec<&str> = policies.into_iter().filter_map(|(name, is_on)| is_on.then_some(name)).collect();
    let values = [
        ("cleanup.policy", format!("[{}]", policies.join(","))),
        ("retention.ms", defaults.retention_ms.unwrap_or(-1).to_string()),
        ("retention.bytes", defaults.retention_bytes.unwrap_or(-1).to_string()),
        ("delete.retention.ms", defaults.delete_retention_ms.to_string()),
        ("min.compaction.lag.ms", defaults.min_compaction_lag_ms.to_string()),
        ("max.compaction.lag.ms", defaults.max_compaction_lag_ms.to_string()),
        ("message.timestamp.type", format!("{:?}", defaults.message_timestamp_type)),
        ("message.timestamp.before.max.ms", defaults.message_timestamp_before_max_ms.to_string()),
        ("message.timestamp.after.max.ms", defaults.message_timestamp_after_max_ms.to_string()),
    ];
    values.into_iter().map(|(name, value)| (name.to_owned(), value)).collect_by_insert()
}

/// The bytes of the partitions in each log directory.
type LogSizes = BTreeMap<PathBuf, u64>;

fn log_sizes(replicas: &Replicas) -> LogSizes {
    let mut sizes: LogSizes = replicas.log_directories.paths().map(|path| (path.to_owned(), 0)).collect_by_insert();
    let hosted = replicas.partitions.hosted();
    for placed in hosted.topics().flat_map(|topic| topic.partitions()).flat_map(|partition| partition.placed()) {
        if let Some(size) = placed.folder.parent().filter(|_| !placed.future).and_then(|parent| sizes.get_mut(parent)) {
            *size += placed.bytes;
        }
    }
    sizes
}

fn disks(replicas: &Replicas, sizes: &LogSizes) -> Vec<DiskReport> {
    let (disk, directories) = (&replicas.node.os.disk, &replicas.log_directories);
    let report = |path: &Path| {
        let mut report = DiskReport::default();
        (report.path, report.is_offline) = (disk.absolute(path).display().to_string(), directories.is_offline(path));
        // A call to the disk of an offline directory may hang.
        if !report.is_offline {
            (report.total_bytes, report.free_bytes) = (disk.capacity_bytes(path).ok(), disk.free_bytes(path).ok());
            (report.total_inodes, report.free_inodes) = disk.inodes(path).map(|inodes| (inodes.total, inodes.free)).unzip();
            (report.is_cordoned, report.log_bytes) = (directories.is_cordoned(path), sizes.get(path).copied().unwrap_or(0));
            report.is_saturated = directories.journal(path).map(|journal| journal.load().is_saturated(journal.now()));
            report.recurring_write_ms =
                directories.journal(path).and_then(|journal| journal.load().recurring_wait(journal.now())).map(millis);
            report.shortest_write_ms =
                directories.journal(path).and_then(|journal| journal.load().shortest_wait(journal.now())).map(millis);
        }
        report
    };
    let paths: BTreeSet<&Path> = directories.paths().collect_by_insert();
    paths.into_iter().map(report).collect()
}

/// Without the topics and the throttles.
fn cluster_report(image: &Image, (quorum, voters): (QuorumView, BTreeMap<i32, VoterProbe>)) -> ClusterReport {
    let mut report = ClusterReport::default();
    (report.quorum, report.voters) = (quorum, voters);
    report.brokers = image.brokers().map(|broker| (broker.id.get(), registration(image, broker.id))).collect_by_insert();
    report
}

/// The live and the held topics.
pub fn topic_views(image: &Image, settings: &Settings) -> Vec<TopicView> {
    image.topics_with_held().map(|topic| topic_view(image, topic, settings)).collect()
}

/// The resources that have replication throttles.
pub fn throttled(image: &Image) -> Vec<String> {
    let throttled =
        image.all_configs().filter(|(_, options)| options.iter().any(|(name, value)| name.contains(THROTTLED) && !value.is_empty()));
    let throttled = throttled.filter(|(resource, _)| !is_held_name(&resource.name));
    let name = |resource: &ConfigResource| match resource.kind {
        ConfigKind::Topic => format!("topic {}", resource.name),
        _ if resource.name.is_empty() => "all brokers".to_owned(),
        _ => format!("broker {}", resource.name),
    };
    throttled.map(|(resource, _)| name(resource)).collect()
}

fn registration(image: &Image, id: BrokerId) -> Registration {
    Registration {
        is_fenced: !image.is_live(id),
        in_maintenance: image.is_in_maintenance(id),
        leaves_isr: image.is_leaving_isr(id),
        rack: image.broker(id).and_then(|broker| broker.rack.clone()),
    }
}

fn topic_view(image: &Image, topic: &Topic, settings: &Settings) -> TopicView {
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.get()).collect::<Vec<i32>>();
    let min_isr = image.min_isr(&topic.name, settings);
    let partitions = topic.partitions.iter().map(|(index, partition)| {
        let mut view = PartitionView::default();
        (view.index, view.leader) = (index.get(), partition.leader.map(BrokerId::get));
        (view.replicas, view.isr) = (ids(&partition.replicas), ids(&partition.isr));
        (view.adding, view.removing) = (ids(&partition.adding), ids(&partition.removing));
        view.min_isr = min_isr.effective(partition);
        view
    });
    let mut view = TopicView::default();
    (view.name, view.partitions) = (topic.name.to_string(), partitions.collect());
    view.leader_racks = image.leader_racks(&topic.name);
    view
}
