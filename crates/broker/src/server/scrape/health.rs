//! Applies the health model to this node's own view, for `/ready` and the health metrics.

use std::collections::BTreeMap;

use milena_admin::health::{Severity, assess, rejoin_obstacles};

use crate::api::context::Broker;
use crate::api::health_report::local_view;
use crate::observability::metrics::series::label;
use crate::observability::metrics_listener::Readiness;

/// A node is ready when it has rejoined the cluster and no problem is about it. Coordinators that are loading do not count: every
/// broker loads some when another one stops.
pub(super) fn readiness(broker: &Broker) -> Readiness {
    let (view, id) = (local_view(broker), broker.node.id().get());
    let (findings, mut obstacles) = (assess(&view).findings, rejoin_obstacles(&view, id));
    for finding in findings.iter().filter(|finding| finding.node == Some(id)) {
        if !obstacles.contains(finding) {
            obstacles.push(finding.clone());
        }
    }
    obstacles.retain(|finding| finding.severity != Severity::Warning);
    Readiness { obstacles, findings }
}

/// Sets the health metrics for a scrape.
pub(super) fn report(broker: &Broker) {
    let (Readiness { obstacles, findings }, metrics) = (readiness(broker), &broker.node.metrics);
    metrics.node_ready.set(i64::from(obstacles.is_empty() && !broker.node.stopping.has_begun()));
    let mut counts = BTreeMap::new();
    for finding in &findings {
        *counts.entry((finding.code, finding.severity.name())).or_insert(0.0) += 1.0;
    }
    let series = |((code, severity), count)| (format!("{},{}", label("code", code), label("severity", severity)).into(), count);
    metrics.health_findings.set(counts.into_iter().map(series).collect());
    let expiries = broker.node.cluster.security.expiries().into_iter();
    let series = |listener: &str, store| format!("{},{}", label("listener", listener), label("store", store)).into();
    metrics.tls_expiry.set(expiries.map(|(listener, expiry)| (series(&listener, expiry.store.name()), expiry.at as f64)).collect());
}
