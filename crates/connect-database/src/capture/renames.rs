//! Stops capture before it sends a masked or excluded column under a new name, of the column or of its table.
//!
//! MySQL's log does not identify a column, so both databases are judged by names: a rename looks like a hidden column that goes while an open
//! one comes, or like a new table with the columns of one that has gone. The offset has the columns of the tables that hide some.

use std::collections::{BTreeMap, BTreeSet};

use milena_connect_api::{Error, Result};
use milena_support::CollectByInsert;

use super::selection::TableColumns;
use super::table::TableName;

/// Beyond this many tables, those that no longer exist are forgotten.
const MAX_FORMER_TABLES: usize = 1000;
const REMEDY: &str = "hide it too, or add its name to inexact.fields to send it";

/// Each list of columns, with the tables that have it.
pub(super) type StoredLayouts = Vec<(Vec<String>, Vec<TableName>)>;

/// Whether the options hide a column of a table, and whether the operator has released a column of this name.
pub(super) trait Rules {
    fn is_hidden(&self, table: &TableName, column: &str) -> bool;
    fn is_released(&self, column: &str) -> bool;
}

#[derive(Default)]
pub(super) struct Renames {
    /// The tables with a hidden column, and the others with the same columns.
    known: TableColumns,
    /// The captured tables when the reader started. `None` before that.
    present: Option<BTreeSet<TableName>>,
}

impl Renames {
    pub(super) fn restore(stored: StoredLayouts) -> Self {
        let mut known = TableColumns::new();
        for (columns, tables) in stored {
            known.extend(tables.into_iter().map(|table| (table, columns.clone())));
        }
        Self { known, present: None }
    }

    pub(super) fn store(&self) -> StoredLayouts {
        let mut layouts = BTreeMap::<_, Vec<_>>::new();
        self.known.iter().for_each(|(table, columns)| layouts.entry(columns).or_default().push(table.clone()));
        layouts.into_iter().map(|(columns, tables)| (columns.clone(), tables)).collect()
    }

    pub(super) fn on_start(&mut self, rules: &impl Rules, captured: &TableColumns) -> Result<()> {
        self.present = Some(captured.keys().cloned().collect_by_insert());
        // The tables that hide a column come first, so that the others are compared with them.
        let (hiding, others): (Vec<_>, Vec<_>) = captured.iter().partition(|(table, columns)| hides(rules, table, columns));
        hiding.into_iter().chain(others).try_for_each(|(table, columns)| self.on_table(rules, table, columns))?;
        if self.known.len() > captured.len() + MAX_FORMER_TABLES {
            self.known.retain(|table, _| captured.contains_key(table));
        }
        Ok(())
    }

    /// Call this before a record with these columns is sent.
    pub(super) fn on_table(&mut self, rules: &impl Rules, table: &TableName, columns: &[String]) -> Result<()> {
        let Some(present) = self.present.as_ref().filter(|_| !columns.is_empty()) else { return Ok(()) };
        let is_open = |column: &&String| !rules.is_hidden(table, column) && !rules.is_released(column);
        let mut is_relevant = hides(rules, table, columns);
        if let Some(earlier) = self.known.get(table) {
            let gone = earlier.iter().find(|column| !columns.contains(column) && rules.is_hidden(table, column));
            if let Some((gone, new)) = gone.zip(columns.iter().filter(is_open).find(|column| !earlier.contains(column))) {
                return Err(Error::config(format_args!(
                    "the masked or excluded column {gone} of {table} is gone, and the new column {new} may be the same one; {REMEDY}"
                )));
            }
            is_relevant = true;
        } else {
            for other in self.known.iter().filter(|(_, theirs)| *theirs == columns).map(|(other, _)| other) {
                let Some(column) = columns.iter().filter(is_open).find(|column| rules.is_hidden(other, column)) else { continue };
                let doubt =
                    format!("{table} may be {other} under a new name, and its column {column} is neither masked nor excluded; {REMEDY}");
                match (present.contains(other), present.contains(table)) {
                    (false, _) => return Err(Error::config(doubt)),
                    // The next start sees whether both tables exist.
                    (true, false) => return Err(Error::retriable(doubt)),
                    (true, true) => is_relevant = true,
                }
            }
        }
        if is_relevant {
            self.known.insert(table.clone(), columns.to_vec());
        }
        Ok(())
    }
}

fn hides(rules: &impl Rules, table: &TableName, columns: &[String]) -> bool {
    columns.iter().any(|column| rules.is_hidden(table, column))
}

#[cfg(test)]
mod tests {
    use milena_connect_api::ErrorKind;

    use super::*;

    /// `TABLE.COLUMN` hides, and `+COLUMN` releases.
    impl Rules for &str {
        fn is_hidden(&self, table: &TableName, column: &str) -> bool {
            self.split(' ').any(|entry| entry == format!("{}.{column}", table.table))
        }

        fn is_released(&self, column: &str) -> bool {
            self.split(' ').any(|entry| entry == format!("+{column}"))
        }
    }

    /// Such as `people:id,ssn orders:id`.
    fn tables(text: &str) -> TableColumns {
        let parse = |(name, columns): (&str, &str)| (TableName::new("public", name), columns.split(',').map(str::to_owned).collect());
        text.split(' ').map(|table| parse(table.split_once(':').unwrap())).collect()
    }

    /// The errors for the `later` tables in a running task, and at the next start.
    fn errors(first: &str, later: &str, rules: &str) -> [Option<ErrorKind>; 2] {
        let mut running = Renames::default();
        running.on_start(&"people.ssn", &tables(first)).unwrap();
        let at_start = Renames::restore(running.store()).on_start(&rules, &tables(later));
        let at_once = tables(later).iter().try_for_each(|(table, columns)| running.on_table(&rules, table, columns));
        [at_once, at_start].map(|result| result.err().map(|error| error.kind()))
    }

    #[test]
    fn a_renamed_column_stops_until_the_operator_decides() {
        let errors = |later, rules| errors("people:id,ssn,name", later, rules);
        assert_eq!(errors("people:id,tax,name", "people.ssn"), [Some(ErrorKind::Config); 2]);
        for rules in ["people.ssn people.tax", "people.tax", "people.ssn +tax"] {
            assert_eq!(errors("people:id,tax,name", rules), [None; 2], "{rules}");
        }
        for later in ["people:id,name", "people:id,ssn,name,age", "people:id,ssn,title"] {
            assert_eq!(errors(later, "people.ssn"), [None; 2], "{later}");
        }
    }

    #[test]
    fn a_renamed_table_stops_and_a_similar_one_does_not() {
        let [retriable, fatal] = [Some(ErrorKind::Retriable), Some(ErrorKind::Config)];
        assert_eq!(errors("people:id,ssn", "staff:id,ssn", "people.ssn"), [retriable, fatal]);
        assert_eq!(errors("people:id,ssn", "staff:id,ssn", "people.ssn staff.ssn"), [None; 2]);
        assert_eq!(errors("people:id,ssn", "people:id,ssn staff:id,ssn", "people.ssn"), [retriable, None]);
        assert_eq!(errors("agents:id,ssn people:id,ssn", "agents:id,ssn", "people.ssn"), [None; 2]);
    }
}
