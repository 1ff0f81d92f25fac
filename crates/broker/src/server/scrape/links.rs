//! The gauges of the cluster links that this broker coordinates.

use std::sync::Arc;

use milena_node::observability::metrics::series::label;
use milena_reports::link::losses::Missing;
use milena_reports::link::{FindingKind, LinkStatus, PartitionStatus};
use milena_requests::api::context::Broker;

pub(super) fn look(broker: &Broker) {
    let links = broker.links.latest(&broker.node);
    let series = |value: fn(&LinkStatus) -> f64| links.iter().map(|link| (Arc::from(label("link", &link.name)), value(link))).collect();
    let metrics = &broker.node.metrics;
    metrics.link_lag.set(series(missing_offsets));
    metrics.link_lag_time.set(series(seconds_behind));
    metrics.link_partitions_failing.set(series(failing_partitions));
    metrics.link_findings.set(series(|link| link.findings.iter().filter(|it| it.kind != FindingKind::Note).count() as f64));
}

/// A link that has ended copies nothing, so the loss of its source is no fault.
fn failing_partitions(link: &LinkStatus) -> f64 {
    link.partitions.iter().filter(|it| it.problem.is_some() && !link.is_finished()).count() as f64
}

/// NaN if it is unknown. Once a link has ended, a source that responds shows what was left behind.
fn missing_offsets(link: &LinkStatus) -> f64 {
    let left_behind = link.partitions.iter().filter_map(PartitionStatus::lag).sum::<i64>();
    let count = match &link.losses {
        Some(losses) if link.is_finished() => Missing::of(&link.partitions).count().or(losses.offsets.count()),
        Some(losses) => losses.offsets.count(),
        None => Some(left_behind),
    };
    count.map_or(f64::NAN, |count| count as f64)
}

/// NaN if it is unknown. A link that has ended falls no further behind.
fn seconds_behind(link: &LinkStatus) -> f64 {
    let Some(losses) = link.losses.as_ref().filter(|_| !link.is_finished()) else { return 0.0 };
    losses.behind_ms.map_or(f64::NAN, |ms| ms as f64 / 1000.0)
}
