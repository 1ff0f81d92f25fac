//! The gauges of the whole cluster. Every node computes them from its own image, so they do not depend on reaching the controller.

use milena_config::dynamic::BALANCER_STATE;
use milena_control::cluster::NodeContext;
use milena_engine::metadata::{ConfigResource, Image};

use crate::server::cluster_events::under_replicated_internal_topics;

pub(super) fn look(node: &NodeContext, image: &Image) {
    let metrics = &node.metrics;
    let fenced = image.brokers().filter(|registered| registered.fenced).count();
    metrics.cluster_brokers_fenced.set_count(fenced);
    metrics.cluster_brokers_active.set_count(image.brokers().count() - fenced);
    let (mut all, mut offline, mut imbalanced) = (0, 0, 0);
    for partition in image.topics().flat_map(|topic| topic.partitions.values()) {
        all += 1;
        offline += usize::from(partition.leader.is_none());
        imbalanced += usize::from(partition.leader != partition.replicas.first().copied());
    }
    let state = image.configs(&ConfigResource::cluster()).and_then(|options| options.get(BALANCER_STATE));
    let is = |word: &str| state.is_some_and(|state| state.starts_with(word));
    metrics.balancer_moves.set_count(image.balancer_moves().len());
    metrics.balancer_blocked.set(i64::from(is("stopped") || is("blocked")));
    metrics.balancer_repairing.set(i64::from(is("repairing")));
    metrics.cluster_partitions.set_count(all);
    metrics.cluster_partitions_offline.set_count(offline);
    metrics.cluster_partitions_imbalanced.set_count(imbalanced);
    metrics.cluster_internal_too_few_replicas.set_count(under_replicated_internal_topics(image).map(|(_, count)| count).sum());
}
