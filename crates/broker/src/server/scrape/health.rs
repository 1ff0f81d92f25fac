//! Applies the health model to this node's own view, for `/ready` and the health metrics.

use std::collections::BTreeMap;
use std::sync::Mutex;

use milena_engine::metadata::Image;
use milena_engine::types::Offset;
use milena_node::observability::metrics::series::label;
use milena_node::observability::metrics_listener::Readiness;
use milena_reports::health::{Assessor, ClusterView, Severity, rejoin_obstacles};
use milena_requests::api::context::Broker;
use milena_requests::api::health_report::{local_view, throttled, topic_views};
use milena_support::lock;

/// Keeps what the last check has derived from the topics, until the metadata changes. The disks and the quorum are read each time.
#[derive(Debug, Default)]
pub(super) struct Cache(Mutex<Option<Derived>>);

#[derive(Debug)]
struct Derived {
    offset: Offset,
    /// Only its topics and throttles are reused.
    view: ClusterView,
    assessor: Assessor,
}

impl Derived {
    fn of(broker: &Broker, image: &Image) -> Self {
        let mut topics = topic_views(image, &broker.node.config.settings);
        let view = ClusterView {
            held_topics: topics.extract_if(.., |topic| topic.is_held()).collect(),
            topics: Some(topics),
            throttled: throttled(image),
            ..ClusterView::default()
        };
        Self { offset: image.offset(), view, assessor: Assessor::default() }
    }
}

/// A node is ready when it has rejoined the cluster and no problem is about it. Coordinators that are loading do not count: every
/// broker loads some when another one stops.
pub(super) fn readiness(broker: &Broker, cache: &Cache) -> Readiness {
    let id = broker.node.id().get();
    let image = broker.node.image();
    // It reads the disks, which may hang, so it comes before the lock.
    let mut view = local_view(broker, &image);
    let mut cache = lock(&cache.0);
    let kept = cache.take().filter(|derived| derived.offset == image.offset());
    let Derived { offset, view: before, mut assessor } = kept.unwrap_or_else(|| Derived::of(broker, &image));
    view.topics = before.topics;
    view.held_topics = before.held_topics;
    view.throttled = before.throttled;
    let findings = assessor.assess(&view).findings;
    let mut obstacles = rejoin_obstacles(&view, id);
    *cache = Some(Derived { offset, view, assessor });
    for finding in findings.iter().filter(|finding| finding.node == Some(id)) {
        if !obstacles.contains(finding) {
            obstacles.push(finding.clone());
        }
    }
    obstacles.retain(|finding| finding.severity != Severity::Warning);
    Readiness { obstacles, findings }
}

/// Sets the health metrics for a scrape.
pub(super) fn report(broker: &Broker, cache: &Cache) {
    let (Readiness { obstacles, findings }, metrics) = (readiness(broker, cache), &broker.node.metrics);
    metrics.node_ready.set(i64::from(obstacles.is_empty() && !broker.node.stopping.has_begun()));
    let mut counts = BTreeMap::new();
    for finding in &findings {
        *counts.entry((finding.code, finding.severity.name())).or_insert(0.0) += 1.0;
    }
    let series = |((code, severity), count)| (format!("{},{}", label("code", code), label("severity", severity)).into(), count);
    metrics.health_findings.set(counts.into_iter().map(series).collect());
    let expiries = broker.node.cluster.security.expiries().into_iter().chain(broker.links.expiries());
    let series = |listener: &str, store| format!("{},{}", label("listener", listener), label("store", store)).into();
    metrics.tls_expiry.set(expiries.map(|(listener, expiry)| (series(&listener, expiry.store.name()), expiry.at as f64)).collect());
}
