//! The include and exclude lists. The offset has them, so that the next run reports what they did not select.

use std::collections::BTreeMap;

use milena_connect_api::{Config, Error, Result};
use regex::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};

use super::Remedy;
use super::settings::{Settings, list};
use super::table::TableName;

/// The names of the columns of each table.
pub(crate) type TableColumns = BTreeMap<TableName, Vec<String>>;

pub(super) struct Selection {
    namespaces: Filter,
    tables: Filter,
    columns: Filter,
}

/// A pair of include and exclude lists. Like Debezium's, they match whole names and ignore case.
pub(crate) struct Filter {
    include: Option<Regex>,
    exclude: Option<Regex>,
}

/// The expressions of a [`Selection`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct StoredSelection {
    namespaces: StoredFilter,
    tables: StoredFilter,
    columns: StoredFilter,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct StoredFilter {
    #[serde(skip_serializing_if = "Option::is_none")]
    include: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    exclude: Option<String>,
}

impl Selection {
    /// `namespace` is `Database::NAMESPACE`.
    pub(super) fn new(config: &Config, namespace: &str) -> Result<Self> {
        Ok(Self {
            namespaces: Filter::new(config, namespace)?,
            tables: Filter::new(config, "table")?,
            columns: Filter::new(config, "column")?,
        })
    }

    pub(super) fn has_namespace(&self, namespace: &str) -> bool {
        self.namespaces.accepts(namespace)
    }

    pub(super) fn has_table(&self, name: &TableName) -> bool {
        self.has_namespace(&name.namespace) && self.tables.accepts(&name.to_string())
    }

    pub(super) fn has_column(&self, table: &TableName, column: &str) -> bool {
        self.columns.accepts(&format!("{table}.{column}"))
    }

    pub(super) fn to_stored(&self) -> StoredSelection {
        StoredSelection { namespaces: self.namespaces.to_stored(), tables: self.tables.to_stored(), columns: self.columns.to_stored() }
    }
}

impl StoredSelection {
    /// Logs the `captured` tables and columns that it did not select. Their changes until now are in no topic.
    pub(super) fn report_additions(&self, settings: &Settings, captured: &TableColumns) -> Result<()> {
        let former = Selection { namespaces: self.namespaces.restore()?, tables: self.tables.restore()?, columns: self.columns.restore()? };
        for (table, columns) in captured.iter().filter(|(table, _)| !settings.is_signal_table(table)) {
            let is_added = |column: &&str| settings.captures_column(table, column) && !former.has_column(table, column);
            let added = Vec::from_iter(columns.iter().map(String::as_str).filter(is_added));
            if !former.has_table(table) {
                settings.copies().report(
                    table,
                    "the options did not select it until now, so its topic lacks earlier changes",
                    Remedy::Copy,
                );
            } else if !added.is_empty() {
                let columns = added.join(" and ");
                let reason = format!("the options did not select the column {columns} until now, so a copy's earlier rows lack its values");
                settings.copies().report(table, &reason, Remedy::Refill);
            }
        }
        Ok(())
    }
}

impl Filter {
    pub(crate) fn new(config: &Config, subject: &str) -> Result<Self> {
        let (include, exclude) = (format!("{subject}.include.list"), format!("{subject}.exclude.list"));
        match (list(config, &include)?, list(config, &exclude)?) {
            (Some(_), Some(_)) => Err(Error::config(format_args!("set only one of {include} and {exclude}"))),
            (include, exclude) => Ok(Self { include, exclude }),
        }
    }

    pub(crate) fn accepts(&self, name: &str) -> bool {
        self.include.as_ref().is_none_or(|include| include.is_match(name)) && !self.exclude.as_ref().is_some_and(|it| it.is_match(name))
    }

    fn to_stored(&self) -> StoredFilter {
        let text = |list: &Option<Regex>| list.as_ref().map(|list| list.as_str().to_owned());
        StoredFilter { include: text(&self.include), exclude: text(&self.exclude) }
    }
}

impl StoredFilter {
    fn restore(&self) -> Result<Filter> {
        let compile =
            |list: &Option<String>| list.as_deref().map(|list| RegexBuilder::new(list).case_insensitive(true).build()).transpose();
        Ok(Filter { include: compile(&self.include).map_err(Error::config)?, exclude: compile(&self.exclude).map_err(Error::config)? })
    }
}
