//! The proxy's metrics, in the Prometheus text format. They name no topic, group or user, so they need no login.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use milena_http::prometheus::{label, write_family, write_sample};

use crate::{App, lock};

#[derive(Default)]
pub(crate) struct Metrics {
    /// By HTTP status.
    responses: Mutex<BTreeMap<u16, u64>>,
    pub(crate) produced: AtomicU64,
    pub(crate) failed: AtomicU64,
    pub(crate) keyless: AtomicU64,
    pub(crate) consumed: AtomicU64,
    pub(crate) expired: AtomicU64,
    pub(crate) commit_failures: AtomicU64,
}

pub(crate) fn add(counter: &AtomicU64, count: usize) {
    counter.fetch_add(count as u64, Ordering::Relaxed);
}

impl Metrics {
    pub(crate) fn count_response(&self, status: u16) {
        *lock(&self.responses).entry(status).or_default() += 1;
    }
}

pub(crate) fn render(app: &App) -> String {
    let metrics = &app.metrics;
    let mut out = String::new();
    let mut write = |name: &str, kind: &str, help: &str, value: u64| {
        let name = format!("milena_http_proxy_{name}");
        write_family(&mut out, &name, kind, help);
        write_sample(&mut out, &name, "", value);
    };
    for (name, help, counter) in [
        ("produced_records_total", "Records that the cluster has acknowledged.", &metrics.produced),
        (
            "failed_records_total",
            "Records that were refused or not acknowledged. A request that is refused as a whole counts as one.",
            &metrics.failed,
        ),
        (
            "missing_keys_total",
            "Webhook events that were stored without a key, because they lack the named header or field.",
            &metrics.keyless,
        ),
        ("consumed_records_total", "Records in the responses to fetches.", &metrics.consumed),
        ("expired_consumers_total", "Consumer instances that were removed for being idle.", &metrics.expired),
        ("commit_failures_total", "Automatic commits that have failed for another reason than a rebalance.", &metrics.commit_failures),
    ] {
        write(name, "counter", help, counter.load(Ordering::Relaxed));
    }
    write("consumers", "gauge", "Consumer instances.", app.instances.count() as u64);
    if let Some(certificate) = &app.settings.certificate {
        let expiry = certificate.expires_at().try_into().unwrap_or(0);
        write("certificate_expiry_timestamp_seconds", "gauge", "When the listener's certificate expires.", expiry);
    }
    write_family(&mut out, "milena_http_proxy_responses_total", "counter", "Responses, by HTTP status.");
    for (status, count) in lock(&metrics.responses).iter() {
        write_sample(&mut out, "milena_http_proxy_responses_total", &label("status", &status.to_string()), count);
    }
    out
}
