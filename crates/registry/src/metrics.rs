//! One node's metrics, in the Prometheus text format. They name no subject, so they need no login.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use milena_http::prometheus::{label, write_family, write_sample};

use crate::{App, lock};

/// A scrape waits this long for the state to be confirmed as current.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Metrics {
    /// By HTTP status.
    responses: Mutex<BTreeMap<u16, u64>>,
    pub(crate) changes: Counter,
    pub(crate) invalid_batches: Counter,
}

#[derive(Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Metrics {
    pub(crate) fn count_response(&self, status: u16) {
        *lock(&self.responses).entry(status).or_default() += 1;
    }
}

pub(crate) async fn render(app: &App) -> String {
    let is_current = app.store.catch_up(CONFIRMATION_TIMEOUT).await.is_ok();
    let (state, metrics) = (app.store.state(), &app.metrics);
    let has_lost_records = if is_current { app.store.has_lost_records(CONFIRMATION_TIMEOUT).await.ok() } else { None };
    let mut rows = vec![
        ("ready", "1 if this node can confirm that its state is current.", u64::from(has_lost_records.is_some())),
        ("truncated", "1 if the topic has lost records.", u64::from(state.is_truncated() || has_lost_records == Some(true))),
        ("write_failed", "1 if this node's last change failed, and none has succeeded since.", app.store.write_failure().is_some().into()),
        ("subjects", "Subjects, including soft-deleted ones.", state.subjects().count() as u64),
        ("stored_bytes", "The size of all schemas, which maxStoredBytes limits.", state.stored_bytes as u64),
        ("changes_total", "Changes that this node has committed.", metrics.changes.get()),
        ("invalid_batches_total", "Produced batches that schema validation has refused.", metrics.invalid_batches.get()),
    ];
    let expiry = app.certificate.as_ref().map(|certificate| certificate.expires_at().try_into().unwrap_or(0));
    rows.extend(expiry.map(|at| ("certificate_expiry_timestamp_seconds", "When the listener's certificate expires.", at)));
    let mut out = String::new();
    for (name, help, value) in rows {
        let name = format!("milena_registry_{name}");
        write_family(&mut out, &name, if name.ends_with("_total") { "counter" } else { "gauge" }, help);
        write_sample(&mut out, &name, "", value);
    }
    write_family(&mut out, "milena_registry_responses_total", "counter", "Responses, by HTTP status.");
    for (status, count) in lock(&metrics.responses).iter() {
        write_sample(&mut out, "milena_registry_responses_total", &label("status", &status.to_string()), count);
    }
    out
}
