//! Adds tables to the publication while the application runs, without making its statements fail or wait for long.

use std::collections::BTreeMap;

use milena_connect_api::{Error, Result};

use super::catalog::{Catalog, quote_table};
use super::client::{error, quote};
use super::publication::PUBLISHABLE_TABLES;
use crate::capture::table::TableName;

/// The application's statements queue behind a request for a lock. The next reading of the catalog tries again.
pub(super) const BRIEFLY: &str = "SET LOCAL lock_timeout = '200ms'";
/// A table and its partitions, each with whether it has `REPLICA IDENTITY FULL`, and whether that would make its updates fail under the
/// publication `$2`.
const FAMILY: &str = "SELECT oid::regclass::text, relreplident = 'f', current_setting('server_version_num')::int >= 180000 \
    AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> '' AND NOT attisdropped \
    AND attgenerated::text IS DISTINCT FROM (SELECT to_jsonb(g) ->> 'pubgencols' FROM pg_publication g WHERE pubname = $2)) \
    FROM pg_class c WHERE oid = ANY (to_regclass($1)::oid || ARRAY (SELECT relid::oid FROM pg_partition_tree(to_regclass($1))))";
const GENERATED_IDENTITY: &str = "PostgreSQL would refuse its updates, because its replica identity would include a generated column; \
    give it a primary key of other columns, and REPLICA IDENTITY DEFAULT";

impl Catalog {
    /// Returns why each of the remaining tables could not be added.
    pub(super) async fn publish_new_tables(&self) -> Result<BTreeMap<TableName, String>> {
        let publication = self.settings.config.string("publication.name")?;
        let via_root = self.publication().await? == Some(true);
        let mut refused = BTreeMap::new();
        for row in self.client.query(PUBLISHABLE_TABLES, &[&publication, &via_root]).await.map_err(error)? {
            let table = TableName::new(row.get::<_, &str>(0), row.get::<_, &str>(1));
            if !self.settings.captures(&table) {
                continue;
            }
            let has_identity: bool = row.get(2);
            let is_published: bool = row.get(3);
            let mut outcome = if has_identity { Ok(()) } else { self.identify_by_whole_rows(&table).await };
            if outcome.is_ok() && !is_published {
                outcome = self.publish(publication, &table).await;
            }
            refused.extend(outcome.err().map(|error| (table, error.to_string())));
        }
        Ok(refused)
    }

    /// Whether the partition has a row that is no younger than its place in the table. One that cannot be read may have one.
    pub(super) async fn was_attached_with_rows(&self, oid: u32, partition: &TableName) -> bool {
        let Ok(quoted) = quote_table(partition) else { return true };
        let attached = "SELECT min(age(xmin)) FROM pg_inherits WHERE inhrelid IN (SELECT relid FROM pg_partition_ancestors($1::oid))";
        let query = format!("SELECT FROM ONLY {quoted} WHERE age(xmin) >= ({attached}) LIMIT 1");
        !matches!(self.client.query_opt(&query, &[&oid]).await, Ok(None))
    }

    /// The lock waits for the open transactions that have written the table. Neither the log nor a snapshot would have their rows.
    async fn publish(&self, publication: &str, table: &TableName) -> Result<()> {
        let quoted = quote_table(table)?;
        let statements =
            format!("{BRIEFLY}; LOCK {quoted} IN SHARE MODE; ALTER PUBLICATION {} ADD TABLE ONLY {quoted}", quote(publication)?);
        self.client.batch_execute(&statements).await.map_err(error)
    }

    /// PostgreSQL refuses the updates and deletes of a published table without a replica identity.
    pub(super) async fn identify_by_whole_rows(&self, table: &TableName) -> Result<()> {
        let publication = self.settings.config.string("publication.name")?;
        let mut statements = BRIEFLY.to_owned();
        for row in self.client.query(FAMILY, &[&quote_table(table)?, &publication]).await.map_err(error)? {
            if row.get(2) {
                return Err(Error::failed(GENERATED_IDENTITY));
            }
            if !row.get::<_, bool>(1) {
                statements += &format!("; ALTER TABLE {} REPLICA IDENTITY FULL", row.get::<_, &str>(0));
            }
        }
        if !self.settings.repairs {
            return Err(Error::failed("give it a primary key or REPLICA IDENTITY FULL"));
        }
        self.client.batch_execute(&statements).await.map_err(error)?;
        tracing::info!(table = ?table.to_string(), identity = "FULL", "replica_identity_set");
        Ok(())
    }
}
