//! Which tables are out of date, and as of which time the topics of the others are complete.

use std::collections::BTreeSet;

use milena_connect_api::support::{CapturedTable, Checkpoint, OutdatedTable, Outlook};
use milena_support::ByInsert;

use super::{Copies, Outdated};
use crate::capture::table::TableName;

/// Why the log lacks the changes of a table, and what an operator can do about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Uncovered {
    pub(crate) cause: String,
    pub(crate) remedy: String,
}

impl Copies {
    /// The catalog has been compared, in a reading that began when `streamed_ms` was `time_ms`. It could not decide `doubted`.
    pub(crate) fn on_compared(&mut self, time_ms: Option<i64>, doubted: BTreeSet<TableName>) {
        self.compared_ms = time_ms;
        self.doubted = doubted;
    }

    /// The number of tables that have a copy. `None` until they have been listed and compared.
    pub(in crate::capture) fn count(&self) -> Option<usize> {
        (self.is_listed && self.suspects.is_empty()).then_some(self.outlines.len())
    }

    /// What the records so far amount to. `lacks_columns` tells the tables whose new columns have yet to be sent.
    pub(in crate::capture) fn checkpoint(
        &self,
        lacks_columns: impl Fn(&TableName) -> bool,
        topic: impl Fn(&TableName) -> String,
    ) -> Option<Checkpoint> {
        let time_ms = self.compared_ms.filter(|_| self.is_listed)?;
        let describe = |table: &TableName| {
            let is_in_doubt = self.suspects.contains(table) || self.doubted.contains(table) || lacks_columns(table);
            let current_at_ms = match self.outdated.get(table) {
                _ if is_in_doubt || self.uncovered.contains_key(table) => None,
                Some(outdated) => outdated.current_at_ms().map(|copied_ms| copied_ms.min(time_ms)),
                None => Some(time_ms),
            };
            assert!(current_at_ms.is_none() || self.outlines.contains_key(table), "{table} is current without a copy");
            CapturedTable { name: table.to_string(), topic: topic(table), current_at_ms }
        };
        let tables = BTreeSet::by_insert(self.outlines.keys().chain(self.outdated.keys()).chain(self.uncovered.keys()));
        Some(Checkpoint { time_ms, tables: tables.into_iter().map(describe).collect() })
    }

    pub(in crate::capture) fn status(&self) -> Vec<OutdatedTable> {
        let describe = |(table, outdated): (&TableName, &Outdated)| OutdatedTable {
            table: table.to_string(),
            cause: outdated.reason().to_owned(),
            outlook: outdated.outlook(self.delay.is_some()),
        };
        let uncovered = self.uncovered.iter().map(|(table, uncovered)| OutdatedTable {
            table: table.to_string(),
            cause: uncovered.cause.clone(),
            outlook: Outlook::Needs(uncovered.remedy.clone()),
        });
        uncovered.chain(self.outdated.iter().map(describe)).collect()
    }
}
