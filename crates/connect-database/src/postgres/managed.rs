//! With `publication.managed`, the publication belongs to one connector, which keeps it from making the application's statements fail.

use milena_connect_api::{Key, Kind, Result};

use super::CATALOG_LOG_TARGET;
use super::catalog::{Catalog, quote_table};
use super::client::{error, quote};
use super::new_tables::BRIEFLY;
use super::publication::MEMBERS;
use crate::capture::table::TableName;

pub(super) const MANAGED: Key = Key::with_default(
    "publication.managed",
    Kind::Boolean,
    "false",
    "Whether capture removes the tables from its publication that it does not select, or whose updates would fail.",
);
/// The first version that can publish generated columns, and that refuses updates if a replica identity has an unpublished one.
const GENERATED_COLUMNS_VERSION: i32 = 180_000;
const LACKS_GENERATED_COLUMNS: &str = "SELECT FROM pg_publication WHERE pubname = $1 AND pubgencols <> 's'";

impl Catalog {
    pub(super) fn is_managed(&self) -> bool {
        self.settings.config.flag(MANAGED.name)
    }

    /// A table with `REPLICA IDENTITY FULL` can then have stored generated columns. The records still leave them out.
    pub(super) async fn publish_generated_columns(&self) -> Result<()> {
        let publication = self.settings.config.string("publication.name")?;
        if !self.is_managed() || self.version < GENERATED_COLUMNS_VERSION {
            return Ok(());
        }
        if self.client.query_opt(LACKS_GENERATED_COLUMNS, &[&publication]).await.map_err(error)?.is_some() {
            let statement = format!("ALTER PUBLICATION {} SET (publish_generated_columns = stored)", quote(publication)?);
            self.client.batch_execute(&statement).await.map_err(|failure| error(failure).context(&statement))?;
        }
        Ok(())
    }

    /// Removes the tables that are not selected, and those that lack a usable replica identity and cannot be given one now.
    pub(super) async fn withdraw_tables(&self) -> Result<()> {
        if !self.is_managed() {
            return Ok(());
        }
        let publication = self.settings.config.string("publication.name")?;
        for row in self.client.query(MEMBERS, &[&publication]).await.map_err(error)? {
            let table = TableName::new(row.get::<_, &str>(0), row.get::<_, &str>(1));
            let has_identity: bool = row.get(2);
            if self.settings.captures(&table) && (has_identity || self.identify_by_whole_rows(&table).await.is_ok()) {
                continue;
            }
            let statement = format!("{BRIEFLY}; ALTER PUBLICATION {} DROP TABLE ONLY {}", quote(publication)?, quote_table(&table)?);
            // While DDL holds the table, its updates wait too. The next reading of the catalog tries again.
            match self.client.batch_execute(&statement).await.map_err(error) {
                Ok(()) => tracing::info!(target: CATALOG_LOG_TARGET, table = ?table.to_string(), publication, "table_unpublished"),
                Err(error) => tracing::warn!(target: CATALOG_LOG_TARGET, table = ?table.to_string(), %error, "table_not_unpublished"),
            }
        }
        Ok(())
    }
}
