//! The gauges of tiered storage.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_node::observability::metrics::series::label;
use milena_reports::storage::TierPartition;
use milena_storage::replica::Replicas;

use super::Limits;

pub(super) fn look(replicas: &Replicas, limits: &Limits) {
    let (report, metrics) = (replicas.tier_report(true), &replicas.node.metrics);
    metrics.tier_excluded.set(report.as_ref().map(|report| report.excluded));
    let report = report.unwrap_or_default();
    metrics.tier_bytes.set((report.unread == 0).then_some(report.bytes));
    metrics.tier_upload_delay.set(known_delay(report.upload_delay_ms, report.unread == 0));
    metrics.tier_eviction_delay.set((report.eviction_delay_ms.unwrap_or(0) / 1000).cast_signed());
    look_at_topics(replicas, &report.partitions, limits);
    metrics.tier_problems.set(report.problem_count.cast_signed());
    metrics.tier_recovery_point_age.set(report.recovery_point_age_ms.map(|age| age / 1000));
    metrics.tier_unverified.set(report.unverified.cast_signed());
}

/// In seconds. A delay that is already above zero is a lower bound, which an alert can use.
fn known_delay(millis: u64, is_complete: bool) -> Option<u64> {
    Some(millis / 1000).filter(|seconds| *seconds > 0 || is_complete)
}

fn look_at_topics(replicas: &Replicas, partitions: &[TierPartition], limits: &Limits) {
    let mut topics: BTreeMap<&str, Vec<&TierPartition>> = BTreeMap::new();
    for partition in partitions.iter().filter(|partition| partition.is_tiered || partition.is_backed_up) {
        topics.entry(&partition.topic).or_default().push(partition);
    }
    let (mut sizes, mut delays) = (Vec::new(), Vec::new());
    for (topic, partitions) in topics.into_iter().take(limits.topics) {
        let label: Arc<str> = label("topic", topic).into();
        let bytes: Option<u64> = partitions.iter().map(|partition| partition.stored_bytes).sum();
        let longest = partitions.iter().map(|partition| partition.upload_delay_ms).max().unwrap_or(0);
        sizes.extend(bytes.map(|bytes| (Arc::clone(&label), bytes as f64)));
        delays.extend(known_delay(longest, bytes.is_some()).map(|seconds| (label, seconds as f64)));
    }
    replicas.node.metrics.topic_tier_bytes.set(sizes);
    replicas.node.metrics.topic_tier_upload_delay.set(delays);
}
