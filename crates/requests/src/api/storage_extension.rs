//! Milena's storage requests, which arrive in a tagged field of DescribeLogDirs (`milena_reports::storage`).
//!
//! DescribeLogDirs itself needs Describe on the cluster. The requests that change something need Alter as well.

mod store;
mod strays;

use std::sync::Arc;

use milena_engine::log::reserve::Pressure;
use milena_engine::metadata::{RestoreTopic, check_topic_name};
use milena_engine::types::{PartitionIndex, TopicId};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_reports::storage::{
    DirectoryReport, OverriddenOption, ReplicaReport, StorageReport, StorageRequest, UnconfirmedStart, UndecidedTransaction,
};
use milena_storage::replica::Replicas;
use milena_storage::replica::partition::Partition;

use super::access::{Operation, Resource};
use crate::api::context::{Broker, Context};

/// A larger request is refused. The restore of a topic with 10,000 partitions fits.
const REQUEST_BYTES_MAX: usize = 1 << 20;

/// Returns the JSON of the report.
pub(super) async fn handle(context: &Context<'_>, body: &[u8]) -> Result<Vec<u8>, Refusal> {
    let request = Some(body).filter(|body| body.len() <= REQUEST_BYTES_MAX).and_then(|body| serde_json::from_slice(body).ok());
    let request: StorageRequest = request.ok_or(Refusal::of(ErrorCode::InvalidRequest))?;
    if !is_read_only(&request) {
        context.authorize(Operation::Alter, Resource::CLUSTER)?;
    }
    let replicas = &context.broker.replicas;
    let report = match request {
        StorageRequest::Describe => report(context.broker),
        StorageRequest::Health { cluster } => {
            let options = serde_json::from_slice(body).map_err(|_| Refusal::of(ErrorCode::InvalidRequest))?;
            let response = Box::pin(super::health_report::response(context.broker, cluster, options)).await;
            return Ok(serde_json::to_vec(&response).expect("the keys of the report are strings or numbers"));
        }
        StorageRequest::Scrub { topic } => {
            let is_valid = topic.as_deref().is_none_or(|topic| check_topic_name(topic).is_ok());
            is_valid.then_some(()).ok_or(Refusal::of(ErrorCode::InvalidRequest))?;
            context.broker.maintenance.scrub.request(topic).then_some(()).ok_or(Refusal::of(ErrorCode::PolicyViolation))?;
            report(context.broker)
        }
        StorageRequest::AcceptLoss { topic, partition } => {
            accept_loss(context, &topic, PartitionIndex(partition)).map(|()| report(context.broker))?
        }
        StorageRequest::PreviewLoss { topic, partition } => {
            preview_loss(replicas, find(replicas, &topic, PartitionIndex(partition))?).await?
        }
        StorageRequest::DescribeStrays { topic } => strays::describe(replicas, &topic).await?,
        StorageRequest::StageStray { path, topic_id, partition } => {
            strays::stage(replicas, path, (TopicId(topic_id), PartitionIndex(partition))).await
        }
        StorageRequest::RestoreTopic { topic: name, topic_id, partitions } => {
            tracing::warn!(topic = name, principal = %context.principal(), "restore_requested");
            Box::pin(strays::restore(replicas, RestoreTopic { name, topic_id, partitions })).await
        }
        StorageRequest::DescribeTier => StorageReport { tier: replicas.tier_report(true), ..StorageReport::default() },
        request => Box::pin(store::handle(context, request)).await?,
    };
    Ok(serde_json::to_vec(&report).expect("the report has only string keys"))
}

pub(super) fn is_read_only(request: &StorageRequest) -> bool {
    matches!(
        request,
        StorageRequest::Describe
            | StorageRequest::Health { .. }
            | StorageRequest::PreviewLoss { .. }
            | StorageRequest::DescribeStrays { .. }
            | StorageRequest::DescribeTier
            | StorageRequest::DescribeBackup { .. }
            | StorageRequest::VerifyStored { reads_contents: false, .. }
    )
}

fn find(replicas: &Replicas, topic: &str, index: PartitionIndex) -> Result<Arc<Partition>, Refusal> {
    Ok(Arc::clone(replicas.partitions.hosted().by_name(topic).ok_or(Refusal::of(ErrorCode::UnknownTopicOrPartition))?.find(index)?))
}

/// The report of one replica, with the transactions whose outcome its holes may hide.
async fn preview_loss(replicas: &Replicas, partition: Arc<Partition>) -> Result<StorageReport, Refusal> {
    let mut replica = replica_report(&partition);
    let settle = move || {
        let holes = partition.integrity(|integrity| integrity.holes().to_vec());
        let holes = holes.iter().filter(|hole| !hole.offsets.is_empty());
        holes.map(|hole| partition.settle_loss(&hole.offsets, hole, Default::default())).collect::<Result<Vec<_>, _>>()
    };
    let settlements = replicas.background.run(settle).await.and_then(Result::ok).ok_or_else(Refusal::storage)?;
    for undecided in settlements.iter().flat_map(|settlement| &settlement.undecided) {
        let mut named = UndecidedTransaction::default();
        (named.producer_id, named.first_offset, named.is_aborted) =
            (undecided.producer.get(), undecided.first_offset.get(), undecided.is_aborted);
        replica.undecided.push(named);
    }
    let mut report = StorageReport::default();
    report.replicas.push(replica);
    Ok(report)
}

fn accept_loss(context: &Context<'_>, topic: &str, index: PartitionIndex) -> Result<(), Refusal> {
    let partition = find(context.replicas, topic, index)?;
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
        if let Some(offsets) = partition.kept_elsewhere() {
            let mut start = UnconfirmedStart::default();
            (start.topic, start.partition) = (partition.topic.to_string(), partition.index.get());
            start.offsets = offsets.start.get()..offsets.end.get();
            report.unconfirmed_starts.push(start);
        }
    }
    for topic in hosted.held_topics().filter(|topic| topic.partitions().next().is_some()) {
        let bytes = topic.partitions().flat_map(|partition| partition.placed()).map(|placed| placed.bytes).sum();
        report.held_bytes.insert(milena_protocol::Uuid(topic.id.0).to_string(), bytes);
    }
    report.repairs = replicas.damage.history();
    report.tier = replicas.tier_report(false);
    let online = replicas.log_directories.paths().filter(|path| !replicas.log_directories.is_offline(path));
    report.directories = online.map(|path| directory_report(replicas, path)).collect();
    let overridden = broker.node.options.overridden().into_iter().map(|(name, in_file, in_effect)| {
        let mut option = OverriddenOption::default();
        (option.name, option.in_file, option.in_effect) = (name, in_file, in_effect);
        option
    });
    report.overridden = overridden.collect();
    report.unknown_options = broker.node.options.unknown_own();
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
        report.disputed = integrity.disputed().map(|disputed| disputed.start.get()..disputed.end.get());
    });
    report
}

fn directory_report(replicas: &Replicas, path: &std::path::Path) -> DirectoryReport {
    replicas.check_space(path);
    let mut report = DirectoryReport { path: replicas.node.os.disk.absolute(path).display().to_string(), ..DirectoryReport::default() };
    (report.is_full, report.reserve_bytes) = (replicas.space.pressure(path) > Pressure::None, replicas.space.reserve_bytes(path));
    report.held_record_bytes = milena_storage::maintenance::held_segments::measure(replicas, path).unwrap_or_default();
    report.shortage = replicas.space.shortage(path).map(str::to_owned);
    match replicas.log_directories.strays(path) {
        Ok(strays) => report.strays = strays,
        Err(error) => tracing::warn!(directory = %path.display(), %error, "strays_not_listed"),
    }
    report
}
