//! Milena's storage requests, which arrive in a tagged field of DescribeLogDirs (`milena_admin::storage`).
//!
//! DescribeLogDirs itself needs Describe on the cluster. Starting a scrub and accepting a loss need Alter as well.

use milena_admin::storage::{DirectoryReport, OverriddenOption, ReplicaReport, StorageReport, StorageRequest};
use milena_engine::log::reserve::Pressure;
use milena_engine::types::PartitionIndex;
use milena_protocol::ErrorCode;

use super::access::{Operation, Resource};
use crate::api::context::{Broker, Context};
use crate::replica::Replicas;
use crate::replica::partition::Partition;
use crate::runtime::refusal::Refusal;

/// A larger request is refused. The longest topic name fits.
const REQUEST_BYTES_MAX: usize = 4096;

/// Returns the JSON of the report.
pub(super) async fn handle(context: &Context<'_>, body: &[u8]) -> Result<Vec<u8>, Refusal> {
    let request = Some(body).filter(|body| body.len() <= REQUEST_BYTES_MAX).and_then(|body| serde_json::from_slice(body).ok());
    let request: StorageRequest = request.ok_or(Refusal::of(ErrorCode::InvalidRequest))?;
    if !matches!(request, StorageRequest::Describe | StorageRequest::Health { .. }) {
        context.authorize(Operation::Alter, Resource::CLUSTER)?;
    }
    match request {
        StorageRequest::Describe => {}
        StorageRequest::Health { cluster } => {
            let response = Box::pin(super::health_report::response(context.broker, cluster)).await;
            return Ok(serde_json::to_vec(&response).expect("the keys of the report are strings or numbers"));
        }
        StorageRequest::Scrub { topic } => {
            context.broker.maintenance.scrub.request(topic).then_some(()).ok_or(Refusal::of(ErrorCode::PolicyViolation))?;
        }
        StorageRequest::AcceptLoss { topic, partition } => accept_loss(context, &topic, PartitionIndex(partition))?,
        _ => return Err(Refusal::of(ErrorCode::InvalidRequest)),
    }
    Ok(serde_json::to_vec(&report(context.broker)).expect("the report has only string keys"))
}

fn accept_loss(context: &Context<'_>, topic: &str, index: PartitionIndex) -> Result<(), Refusal> {
    let hosted = context.replicas.partitions.hosted();
    let partition = hosted.by_name(topic).ok_or(Refusal::of(ErrorCode::UnknownTopicOrPartition))?.find(index)?;
    partition.change_integrity(context.replicas, |integrity, _| integrity.accept_loss())?;
    tracing::warn!(topic, partition = index.get(), principal = %context.principal(), "loss_accepted");
    partition.announce_damage(context.replicas);
    Ok(())
}

pub(super) fn report(broker: &Broker) -> StorageReport {
    let (replicas, mut report) = (&*broker.replicas, StorageReport::default());
    // First, so that the damage that a completed scrub found is in the same report.
    report.scrub = broker.maintenance.scrub.progress();
    report.scrub.broker_epoch = broker.node.cluster.broker_epoch().unwrap_or(-1);
    let (hosted, image) = (replicas.partitions.hosted(), broker.node.image());
    for partition in hosted.topics().flat_map(|topic| topic.partitions()) {
        let is_leaderless = image.partition(&partition.topic, partition.index).is_some_and(|published| published.leader.is_none());
        if is_leaderless || !partition.integrity(|integrity| integrity.is_healthy()) {
            report.replicas.push(replica_report(partition));
        }
    }
    report.repairs = replicas.damage.history();
    let online = replicas.log_directories.paths().filter(|path| !replicas.log_directories.is_offline(path));
    report.directories = online.map(|path| directory_report(replicas, path)).collect();
    let overridden = broker.node.options.overridden().into_iter().map(|(name, in_file, in_effect)| {
        let mut option = OverriddenOption::default();
        (option.name, option.in_file, option.in_effect) = (name, in_file, in_effect);
        option
    });
    report.overridden = overridden.collect();
    report
}

fn replica_report(partition: &Partition) -> ReplicaReport {
    let mut report = ReplicaReport::default();
    (report.topic, report.partition) = (partition.topic.to_string(), partition.index.get());
    report.last_epoch = partition.log_position().map_or(-1, |(epoch, _)| epoch.get());
    (report.log_end, report.high_watermark) = (partition.log_end().get(), partition.high_watermark().get());
    partition.integrity(|integrity| {
        report.holes = integrity.holes().iter().map(|hole| hole.offsets.start.get()..hole.offsets.end.get()).collect();
        report.is_repairing = integrity.is_repairing();
        report.short_of = integrity.short_of().map(|end| end.get());
        report.is_outdated = integrity.is_outdated();
        report.refused = integrity.refused().map(|refused| refused.start.get()..refused.end.get());
    });
    report
}

fn directory_report(replicas: &Replicas, path: &std::path::Path) -> DirectoryReport {
    replicas.check_space(path);
    let mut report = DirectoryReport::default();
    report.path = replicas.node.os.disk.absolute(path).display().to_string();
    (report.is_full, report.reserve_bytes) = (replicas.space.pressure(path) > Pressure::None, replicas.space.reserve_bytes(path));
    match replicas.log_directories.strays(path) {
        Ok(strays) => report.strays = strays,
        Err(error) => tracing::warn!(directory = %path.display(), %error, "strays_not_listed"),
    }
    report
}
