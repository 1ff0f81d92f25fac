//! Checks that a SQL target still has what the sink has written to it.

use std::collections::BTreeSet;

use milena_connect_api::Result;
use milena_connect_api::support::Assignment;
use milena_support::ByInsert;

use super::Address;
use crate::sink::connection::Connection;
use crate::sink::ledger::Ledger;
use crate::sink::positions;
use crate::sink::sql::Dialect;
use crate::sink::tables::stage_of;

/// The names as the ledger can have them.
const POSTGRES_NAMES: &str = "SELECT nspname || '.' || relname, CASE WHEN pg_table_is_visible(c.oid) THEN relname END FROM pg_class c \
    JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind IN ('r', 'p', 'v', 'f') AND c.oid >= 16384";
const MYSQL_NAMES: &str = "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE()";

pub struct SqlTarget {
    address: Address,
    /// `None` after a failed or cancelled check.
    connection: Option<Connection>,
}

impl SqlTarget {
    pub(super) fn new(address: Address) -> Self {
        Self { address, connection: None }
    }

    /// The topics among `written` whose tables were dropped or restored. The group's offsets must have been read before this call.
    ///
    /// A healthy sink drops a stage a moment before it updates the ledger, so a missing stage counts only while the sink `is_failing`.
    pub async fn lost_topics(&mut self, written: &[Assignment], is_failing: bool) -> Result<Vec<String>> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.address.connect().await?,
        };
        let is_mysql = connection.dialect() == Dialect::MySql;
        let ledger = Ledger::read(&mut connection).await?.0;
        let names = BTreeSet::by_insert(connection.rows(if is_mysql { MYSQL_NAMES } else { POSTGRES_NAMES }).await?.into_iter().flatten());
        self.connection = Some(connection);
        // MySQL may store names in lower case.
        let exists = |name: &str| names.contains(name) || is_mysql && names.contains(&name.to_lowercase());
        let is_intact = |assignment: &&Assignment| {
            ledger.iter().any(|(table, entry)| {
                entry.topic == assignment.partition.topic()
                    && assignment.topic_id.is_none_or(|id| id.to_string() == entry.topic_id)
                    && entry.written_offset >= positions::noted(assignment)
                    && exists(table)
                    && entry.staged.as_ref().is_none_or(|staged| !is_failing || exists(&stage_of(&staged.target()).unquoted()))
            })
        };
        Ok(written.iter().filter(|assignment| !is_intact(assignment)).map(|lost| lost.partition.topic().to_owned()).collect())
    }
}
