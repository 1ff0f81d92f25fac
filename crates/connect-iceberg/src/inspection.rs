//! What `milena copy` checks of its tables beside the sink. It is not part of the API.

use milena_connect_api::support::Assignment;
use milena_connect_api::{Config, Properties, Result};

use crate::catalog::{self, Catalog, Table, TableName, stage};
use crate::offsets::{Offsets, Source};
use crate::options::{self, Settings};

/// The tables of a sink that routes by topic.
pub struct Tables {
    settings: Settings,
    catalog: Box<dyn Catalog>,
}

/// The state of a table that exists.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Inspection {
    /// Whether an atomic repair has not ended.
    pub has_stage: bool,
    /// Also true if the table does not say how many it has.
    pub has_rows: bool,
}

impl Tables {
    /// `options` are the sink's.
    pub fn new(options: Properties) -> Result<Self> {
        let settings = crate::settings(&Config::new(options, options::OPTIONS))?;
        Ok(Self { catalog: catalog::open(&settings.catalog)?, settings })
    }

    /// Whether the catalog lacks the table of `route`.
    pub async fn is_missing(&self, route: &str) -> Result<bool> {
        Ok(self.inspect(route).await?.is_none())
    }

    /// `None` if the catalog lacks the table of `route`.
    pub async fn inspect(&self, route: &str) -> Result<Option<Inspection>> {
        let Some(name) = TableName::parse(&route.to_lowercase()) else { return Ok(Some(Inspection::default())) };
        let Some(table) = self.catalog.load(&name).await? else { return Ok(None) };
        Ok(Some(Inspection { has_stage: stage::path_of(&table.metadata).is_some(), has_rows: table.metadata.has_rows() }))
    }

    /// Whether the table of `route` lacks records that it had when the group's offset in `written` was committed.
    pub async fn is_lost(&self, route: &str, written: Assignment) -> Result<bool> {
        let Some(name) = TableName::parse(&route.to_lowercase()) else { return Ok(false) };
        let source = Source::new(written, &self.settings);
        // A repair can end between the reading of the table and that of its stage.
        Ok(self.lacks_records(&name, &source).await? && self.lacks_records(&name, &source).await?)
    }

    async fn lacks_records(&self, name: &TableName, source: &Source) -> Result<bool> {
        let Some(real) = self.catalog.load(name).await? else { return Ok(true) };
        let Table { metadata, .. } = stage::load(&real).await?.unwrap_or(real);
        // The sink replays what a rollback has removed, or fails with the remedy.
        let offsets =
            Offsets::of(&metadata, self.settings.replays_rollbacks).map_err(|error| error.context(format_args!("table {name}")))?;
        let stored = offsets.get(source);
        Ok(source.noted(name, Some(&metadata), stored).ok().is_none_or(|noted| stored < noted))
    }
}
