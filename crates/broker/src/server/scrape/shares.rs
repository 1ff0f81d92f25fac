//! Share groups: the lag of the share partitions that this broker coordinates, and the contents of those that it leads.

use std::sync::Arc;

use milena_coordinator::queues::watch::Counts;
use milena_engine::metadata::Image;
use milena_engine::share::ShareKey;
use milena_engine::types::Offset;
use milena_node::observability::metrics::series::label;
use milena_requests::api::context::Broker;

use super::lags::{Lags, Place};
use super::{Limits, Numbers};

/// Places in the partitions whose end offsets are needed. No record is at their offset, so none is searched for.
pub(super) fn places(broker: &Broker, limits: &Limits) -> Vec<Place> {
    let (summaries, _) = broker.coordinator.share_summaries(limits.group_topics);
    summaries.iter().map(|(key, _)| ((key.topic, key.partition), Offset(i64::MAX))).collect()
}

/// Sets the share group metrics. Returns how many series are left out.
pub(super) fn report(broker: &Broker, limits: &Limits, measured: &Lags) -> usize {
    let (metrics, image, queues) = (&broker.node.metrics, broker.node.image(), &broker.coordinator.queues);
    metrics.share_sessions.set_count(queues.sessions.count());
    let (summaries, total) = broker.coordinator.share_summaries(limits.group_topics);
    let lags = summaries.iter().filter_map(|(key, summary)| {
        let log = measured.log((key.topic, key.partition))?;
        // The start offset passes deleted records only when the leader next looks at the queue.
        let lag = summary.lag(Offset(log.end)).unwrap_or(0).min(log.end - log.start);
        Some((labels(&image, limits, key)?, lag as f64))
    });
    let lags: Numbers = lags.collect();
    let counts = queues.counts(&broker.node);
    let labelled = counts.iter().filter_map(|(key, counts)| Some((labels(&image, limits, key)?, *counts))).take(limits.group_topics);
    let labelled: Vec<_> = labelled.collect();
    let series = |value: fn(&Counts) -> Option<f64>| -> Numbers {
        labelled.iter().filter_map(|(labels, counts)| Some((Arc::clone(labels), value(counts)?))).collect()
    };
    let left_out = total - lags.len() + counts.len() - labelled.len();
    metrics.share_partition_lag.set(lags);
    metrics.share_partition_locked.set(series(|counts| Some(counts.locked? as f64)));
    metrics.share_partition_waiting.set(series(|counts| Some(counts.waiting as f64)));
    metrics.share_partition_due.set(series(|counts| Some(counts.due.records as f64)));
    metrics.share_partition_given_up.set(series(|counts| Some(counts.given_up as f64)));
    metrics.share_partition_due_age.set(series(|counts| Some(counts.due.age_ms? as f64 / 1000.0)));
    left_out
}

fn labels(image: &Image, limits: &Limits, key: &ShareKey) -> Option<Arc<str>> {
    let topic = image.topic_by_id(key.topic).filter(|_| key.group.as_str().len() <= limits.label_bytes)?;
    Some(format!("{},{},partition=\"{}\"", label("group", key.group.as_str()), label("topic", &topic.name), key.partition).into())
}
