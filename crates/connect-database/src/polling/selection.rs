//! Selects the tables to poll, and divides them among the tasks.

use std::collections::{BTreeMap, BTreeSet};

use milena_connect_api::{Config, Error, ErrorKind, Planner, Properties, Result};
use milena_support::ByInsert;

use super::options::Settings;
use super::server;
use crate::capture::table::TableName;
use crate::sink::sql::Dialect;

/// The option of a task that has its tables, as JSON.
const ASSIGNED: &str = "milena.tables";

/// Plans the tasks again whenever the tables change. After the first plan, an outage leaves the tasks as they are.
pub(super) async fn watch(settings: &Settings, planner: &Planner) -> Result<()> {
    let interval = settings.config.millis("table.poll.interval.ms")?;
    let mut planned = None;
    loop {
        match list(settings).await {
            Ok(tables) if planned.as_ref() != Some(&tables) => {
                for name in missing(settings, &tables) {
                    tracing::warn!(table = name, remedy = "check its case, and table.types", "table_not_found");
                }
                planner.set_tasks(divide(&tables, planner.max_tasks())?);
                planned = Some(tables);
            }
            Ok(_) => {}
            Err(error) if planned.is_some() && error.kind() == ErrorKind::Retriable => {
                tracing::warn!(error = ?settings.config.redact(&error.to_string()), "table_listing_failed");
            }
            Err(error) => return Err(error),
        }
        tokio::time::sleep(interval).await;
    }
}

/// The tables of a task. A task without any fails, so that the status shows it.
pub(super) fn assigned(config: &Config) -> Result<Vec<TableName>> {
    let tables = config.get(ASSIGNED).ok_or_else(|| Error::retriable("the connector has not assigned tables to this task yet"))?;
    let tables: Vec<TableName> = serde_json::from_str(tables).map_err(|_| config.invalid(ASSIGNED, "a list of tables"))?;
    if tables.is_empty() {
        return Err(Error::retriable("no table is selected; check the list of tables, table.types and the user's privileges"));
    }
    Ok(tables)
}

/// The qualified names of a table. Some versions of PostgreSQL's Java driver put the database first.
pub(super) fn qualified_names(settings: &Settings, table: &TableName) -> Vec<String> {
    let database = settings.url.endpoint.database.as_ref().filter(|_| settings.url.dialect == Dialect::Postgres);
    [table.to_string()].into_iter().chain(database.map(|database| format!("{database}.{table}"))).collect()
}

async fn list(settings: &Settings) -> Result<Vec<TableName>> {
    let config = &settings.config;
    let mut server = server::connect(&settings.url).await?;
    select(settings, server.tables(config.get("catalog.pattern"), config.get("schema.pattern")).await?)
}

pub(super) fn select(settings: &Settings, listed: Vec<(TableName, String)>) -> Result<Vec<TableName>> {
    let config = &settings.config;
    let (included, excluded) = (config.patterns("table.include.list")?, config.patterns("table.exclude.list")?);
    let (whitelist, blacklist) = (config.list("table.whitelist"), config.list("table.blacklist"));
    let has_patterns = config.get("table.include.list").is_some();
    let mut selected = BTreeMap::new();
    for (table, kind) in listed {
        let names = qualified_names(settings, &table);
        let is_in = |list: &[&str]| list.iter().any(|entry| is_named(settings, &table, entry));
        let is_wanted = match whitelist.is_empty() && !has_patterns {
            true => is_in_scope(settings, &table),
            false => is_in(&whitelist) || names.iter().any(|name| included.is_match(name)) && is_in_scope(settings, &table),
        };
        let is_unwanted = is_in(&blacklist) || names.iter().any(|name| excluded.is_match(name));
        if !is_wanted || is_unwanted || !config.list("table.types").iter().any(|wanted| wanted.eq_ignore_ascii_case(&kind)) {
            continue;
        }
        if let Some(other) = selected.insert(table.table.clone(), table.clone()) {
            return Err(Error::config(format_args!(
                "the tables {:?} and {:?} would have the same topic; select one of them, and give the other its own connector",
                other.to_string(),
                table.to_string()
            )));
        }
    }
    Ok(selected.into_values().collect())
}

/// MySQL lists the tables of all databases. Those outside the URL's need `catalog.pattern`, or their qualified name.
fn is_in_scope(settings: &Settings, table: &TableName) -> bool {
    settings.url.dialect == Dialect::Postgres
        || settings.config.get("catalog.pattern").is_some()
        || settings.url.endpoint.database.as_ref() == Some(&table.namespace)
}

fn is_named(settings: &Settings, table: &TableName, entry: &str) -> bool {
    let unquoted = entry.replace(['"', '`'], "");
    let ignores_case = settings.config.is("quote.sql.identifiers", "never");
    let equals = |name: &String| *name == entry || *name == unquoted || ignores_case && name.eq_ignore_ascii_case(&unquoted);
    qualified_names(settings, table).iter().any(equals) || equals(&table.table) && is_in_scope(settings, table)
}

/// The entries of `table.whitelist` that select no table.
fn missing<'a>(settings: &'a Settings, tables: &[TableName]) -> BTreeSet<&'a str> {
    let mut entries = BTreeSet::new();
    entries.extend(settings.config.list("table.whitelist"));
    entries.retain(|entry| !tables.iter().any(|table| is_named(settings, table, entry)));
    entries
}

fn divide(tables: &[TableName], max_tasks: usize) -> Result<Vec<Properties>> {
    let count = tables.len().clamp(1, max_tasks);
    let task = |index| {
        let own: Vec<&TableName> = tables.iter().skip(index).step_by(count).collect();
        Ok(Properties::by_insert([(ASSIGNED.to_owned(), serde_json::to_string(&own).map_err(Error::failed)?)]))
    };
    (0..count).map(task).collect()
}
