//! The tables that the sink knows to differ from their sources. Its status names them until they are copied again, or the task restarts.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use milena_connect_api::support::{OutdatedTable, Outlook, SourceMetrics, SourceSample};
use milena_support::lock;

#[derive(Default)]
pub(super) struct Outdated(Mutex<BTreeMap<String, Finding>>);

struct Finding {
    cause: String,
    outlook: Outlook,
}

impl Outdated {
    pub(super) fn add(&self, table: &str, cause: &str, outlook: Outlook) {
        self.tables().insert(table.to_owned(), Finding { cause: cause.to_owned(), outlook });
    }

    pub(super) fn remove(&self, table: &str) {
        self.tables().remove(table);
    }

    fn tables(&self) -> MutexGuard<'_, BTreeMap<String, Finding>> {
        lock(&self.0)
    }
}

impl SourceMetrics for Outdated {
    fn samples(&self) -> Vec<SourceSample> {
        Vec::new()
    }

    fn outdated_tables(&self) -> Vec<OutdatedTable> {
        let describe = |(table, finding): (&String, &Finding)| OutdatedTable {
            table: table.clone(),
            cause: finding.cause.clone(),
            outlook: finding.outlook.clone(),
        };
        self.tables().iter().map(describe).collect()
    }
}
