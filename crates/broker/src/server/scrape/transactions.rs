//! The transactions that this broker coordinates, and those that hold back `read_committed` consumers of its partitions.

use std::time::Duration;

use milena_engine::log::transactions::OpenTransaction;
use milena_engine::types::Now;
use milena_node::observability::metrics::series::label;
use milena_requests::api::context::Broker;

/// Younger transactions get no series of their own. Most end within this time, and each would add a short-lived series.
const REPORTED_FROM: Duration = Duration::from_secs(1);
/// The most transactions with their own series; the oldest are kept.
const REPORTED_MAX: usize = 1000;

/// Sets the transaction metrics. Returns how many series are left out.
pub(super) fn report(broker: &Broker) -> usize {
    let (metrics, now) = (&broker.node.metrics, broker.node.now());
    let (ids, ongoing) = broker.coordinator.transaction_counts();
    metrics.transactional_ids.set_count(ids);
    metrics.transactions_ongoing.set_count(ongoing);
    let hosted = broker.replicas.partitions.hosted();
    let led = hosted.topics().flat_map(|topic| topic.partitions()).filter(|partition| partition.is_leader());
    let open = led.filter_map(|partition| Some((partition, partition.look(|log, _| log.oldest_open_transaction()).ok()??)));
    let mut blocking: Vec<_> =
        open.map(|(partition, open)| (age(now, &open), partition, open.producer)).filter(|(age, ..)| *age >= REPORTED_FROM).collect();
    blocking.sort_by_key(|(age, ..)| std::cmp::Reverse(*age));
    let series = blocking.iter().take(REPORTED_MAX).map(|(age, partition, producer)| {
        let labels = format!("{},partition=\"{}\",producer_id=\"{producer}\"", label("topic", &partition.topic), partition.index);
        (labels.into(), age.as_secs_f64())
    });
    metrics.blocking_transaction_age.set(series.collect());
    blocking.len().saturating_sub(REPORTED_MAX)
}

/// Record timestamps can be event times, so they are used only for a transaction that was open at startup.
fn age(now: Now, open: &OpenTransaction) -> Duration {
    let since_last_batch = || Duration::from_millis(u64::try_from(now.wall.get().saturating_sub(open.last_timestamp.get())).unwrap_or(0));
    open.opened.map_or_else(since_last_batch, |opened| now.monotonic - opened)
}
