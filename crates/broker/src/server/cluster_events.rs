//! Logs the changes in the cluster's metadata that an operator needs to know about.

use std::sync::Arc;

use milena_control::cluster::NodeContext;
use milena_engine::metadata::{Delta, Image, Topic, is_internal};
use milena_node::observability::metrics::Metrics;

/// The replication factor that an internal topic should have, if there are enough brokers.
const INTERNAL_REPLICAS: usize = 3;

pub(super) fn log_from_now(node: &NodeContext) {
    let (published, metrics) = (&node.cluster.published, Arc::clone(&node.metrics));
    let mut before = published.image();
    let mut warned = 0;
    published.subscribe(Box::new(move |image, delta| {
        log_brokers(&before, image, delta);
        log_unclean_elections(&before, image, delta, &metrics);
        let wanted = wanted_internal_replicas(image);
        // Once for each cluster size, not at every restart of a broker.
        if wanted > std::mem::replace(&mut warned, wanted) {
            for (topic, partitions) in under_replicated_internal_topics(image) {
                let hint = "add replicas with a partition reassignment; until then one failed broker makes these partitions unavailable";
                tracing::warn!(topic = %topic.name, partitions, wanted_replicas = wanted, hint, "internal_topic_has_too_few_replicas");
            }
        }
        before = Arc::clone(image);
    }));
}

/// Each internal topic with the number of its partitions that have fewer replicas than the cluster could give them.
pub(super) fn under_replicated_internal_topics(image: &Image) -> impl Iterator<Item = (&Arc<Topic>, usize)> {
    let wanted = wanted_internal_replicas(image);
    let count = move |topic: &Topic| topic.partitions.values().filter(|partition| partition.replicas.len() < wanted).count();
    image.topics().filter(|topic| is_internal(&topic.name)).map(move |topic| (topic, count(topic))).filter(|(_, count)| *count > 0)
}

fn wanted_internal_replicas(image: &Image) -> usize {
    image.brokers().take(INTERNAL_REPLICAS).count()
}

fn log_brokers(before: &Image, image: &Image, delta: &Delta) {
    for id in delta.brokers.iter().copied().filter(|id| before.is_live(*id) != image.is_live(*id)) {
        let Some(registered) = image.broker(id) else { continue };
        let (broker, broker_epoch) = (id.get(), registered.epoch);
        if image.is_live(id) {
            tracing::info!(broker, broker_epoch, "broker_unfenced");
        } else if registered.in_controlled_shutdown {
            tracing::info!(broker, broker_epoch, "broker_shutting_down");
        } else {
            tracing::warn!(broker, broker_epoch, "broker_fenced");
        }
    }
}

/// One line per topic, because a power failure affects all partitions at once.
fn log_unclean_elections(before: &Image, image: &Image, delta: &Delta, metrics: &Metrics) {
    for (id, indexes) in &delta.topics {
        let Some(new) = image.topic_by_id(*id) else { continue };
        let partitions = indexes.iter().filter(|index| image.unclean_epoch(*id, **index) > before.unclean_epoch(*id, **index)).count();
        metrics.unclean_elections.add(partitions as u64);
        if partitions > 0 {
            tracing::warn!(topic = %new.name, partitions, "leader_elected_outside_isr");
        }
    }
}
