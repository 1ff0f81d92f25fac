//! With `publication.managed`, the connector keeps its publication from making the application's statements fail.
//!
//! With `true`, the publication belongs to that connector. With `selected`, others may read it, so their tables stay.

use milena_connect_api::{Key, Kind, Result};

use super::catalog::{Catalog, quote_table};
use super::client::{error, quote};
use super::new_tables::BRIEFLY;
use super::publication::MEMBERS;
use crate::capture::table::TableName;

pub(super) const MANAGED: Key = Key::with_default(
    "publication.managed",
    Kind::Choice(&["true", "selected", "false"]),
    "false",
    "Whether capture removes a table from its publication if its updates would fail. true also removes the unselected tables.",
);
/// The first version that can publish generated columns, and that refuses updates if a replica identity has an unpublished one.
const GENERATED_COLUMNS_VERSION: i32 = 180_000;
/// Only the owner of a publication can change that.
const LACKS_GENERATED_COLUMNS: &str =
    "SELECT FROM pg_publication WHERE pubname = $1 AND pubgencols <> 's' AND pg_has_role(pubowner, 'USAGE')";

impl Catalog {
    pub(super) fn is_managed(&self) -> bool {
        ["true", "selected"].iter().any(|choice| self.settings.config.is(MANAGED.name, choice))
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

    /// Removes the tables that lack a usable replica identity and cannot be given one now, and from its own publication the unselected ones.
    pub(super) async fn withdraw_tables(&self) -> Result<()> {
        if !self.is_managed() {
            return Ok(());
        }
        let publication = self.settings.config.string("publication.name")?;
        for row in self.client.query(MEMBERS, &[&publication]).await.map_err(error)? {
            let table = TableName::new(row.get::<_, &str>(0), row.get::<_, &str>(1));
            let has_identity: bool = row.get(2);
            let stays = match self.settings.captures(&table) {
                true => has_identity || self.identify_by_whole_rows(&table).await.is_ok(),
                false => self.settings.config.is(MANAGED.name, "selected"),
            };
            if stays {
                continue;
            }
            let statement = format!("{BRIEFLY}; ALTER PUBLICATION {} DROP TABLE ONLY {}", quote(publication)?, quote_table(&table)?);
            // While DDL holds the table, its updates wait too. The next reading of the catalog tries again.
            match self.client.batch_execute(&statement).await.map_err(error) {
                Ok(()) => tracing::info!(table = ?table.to_string(), publication, "table_unpublished"),
                Err(error) => tracing::warn!(table = ?table.to_string(), %error, "table_not_unpublished"),
            }
        }
        Ok(())
    }
}
