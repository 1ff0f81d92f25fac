//! Collects the metrics that sources and sinks keep themselves.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use milena_connect_api::support::{OutdatedTable, SourceMetrics};
use milena_http::prometheus::label;
use milena_support::lock;

/// The metrics of a job's latest source. They stay readable after it has failed.
#[derive(Default)]
pub(super) struct Reported(Mutex<Option<Arc<dyn SourceMetrics>>>);

impl Reported {
    #[cfg(feature = "iceberg")]
    pub(super) fn value(&self, name: &str) -> Option<u64> {
        let samples = lock(&self.0).as_ref()?.samples();
        samples.into_iter().find(|sample| sample.name == name).map(|sample| sample.value)
    }

    pub(super) fn outdated_tables(&self) -> Vec<OutdatedTable> {
        lock(&self.0).as_ref().map(|metrics| metrics.outdated_tables()).unwrap_or_default()
    }

    #[cfg(feature = "copy")]
    pub(super) fn checkpoint(&self) -> Option<milena_connect_api::support::Checkpoint> {
        lock(&self.0).as_ref()?.checkpoint()
    }

    pub(super) fn set(&self, metrics: Option<Arc<dyn SourceMetrics>>) {
        *lock(&self.0) = metrics;
    }
}

/// Calls `family` with the name, the help text and the series of each metric. Each job comes with its labels.
pub(super) fn collect<'a>(jobs: impl Iterator<Item = (String, &'a Reported)>, mut family: impl FnMut(&str, &str, Vec<(String, u64)>)) {
    let mut families = BTreeMap::<_, Vec<_>>::new();
    for (labels, reported) in jobs {
        let metrics = lock(&reported.0).clone();
        let Some(metrics) = metrics else { continue };
        for sample in metrics.samples() {
            families.entry((sample.name, sample.help)).or_default().push((labels.clone(), sample.value));
        }
        for (table, sample) in metrics.table_samples() {
            families.entry((sample.name, sample.help)).or_default().push((format!("{labels},{}", label("table", &table)), sample.value));
        }
    }
    families.into_iter().for_each(|((name, help), series)| family(name, help, series));
}
