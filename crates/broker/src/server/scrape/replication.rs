//! The replication gauges of the partitions that this broker leads.

use milena_engine::replica::integrity::Integrity;
use milena_node::observability::metrics::series::label;
use milena_storage::replica::Replicas;

pub(super) fn look(replicas: &Replicas) {
    let (hosted, image) = (replicas.partitions.hosted(), replicas.node.image());
    let (mut led, mut under_replicated, mut under_min_isr, mut reassigning, mut max_lag) = (0, 0, 0, 0, 0);
    for partition in hosted.topics().flat_map(|topic| topic.partitions()).filter(|it| it.is_leader() && !it.is_out_of_service()) {
        led += 1;
        let Some(published) = image.partition(&partition.topic, partition.index).filter(|_| partition.is_replicated()) else { continue };
        under_replicated += usize::from(published.isr.len() + published.adding.len() < published.replicas.len());
        under_min_isr += usize::from(partition.is_under_min_isr());
        reassigning += usize::from(!published.adding.is_empty() || !published.removing.is_empty());
        // A follower that has not fetched in this leader epoch has no known position.
        let ends = partition.followers().into_iter().map(|follower| follower.end).filter(|end| end.get() >= 0);
        max_lag = ends.map(|end| partition.log_end() - end).fold(max_lag, i64::max);
    }
    let metrics = &replicas.node.metrics;
    metrics.partitions_led.set_count(led);
    metrics.partitions_under_replicated.set_count(under_replicated);
    metrics.partitions_under_min_isr.set_count(under_min_isr);
    metrics.partitions_reassigning.set_count(reassigning);
    metrics.replication_max_lag.set(max_lag);
    let delays: Vec<_> = replicas.replication.delays().totals().collect();
    metrics
        .commit_delay
        .set(delays.iter().map(|(replica, total)| (label("replica", &replica.to_string()).into(), total.as_secs_f64())).collect());
    let unhealthy = replicas.unhealthy();
    let count = |applies: fn(&Integrity) -> bool| unhealthy.iter().filter(|partition| partition.integrity(applies)).count();
    metrics.replicas_damaged.set_count(count(|it| it.is_damaged() || it.is_outdated() || it.short_of().is_some()));
    metrics.replicas_refusing.set_count(count(|it| it.refused().is_some()));
}
