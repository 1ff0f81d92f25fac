//! Queries of PostgreSQL's catalogs: the publication, the slot, and the columns and types of tables.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use milena_connect_api::{Error, Result, Value};
use pg_walstream::{ColumnInfo, format_lsn};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type as BuiltIn;

use super::client::{Client, Text, error, quote};
use super::text::Codec;
use super::{START_OVER, WalPosition, parse_lsn};
use crate::capture::mapping::{Mapping, names};
use crate::capture::settings::Settings;
use crate::capture::table::{Column, Table, TableName};
use crate::endpoint::Endpoint;

const LOG_TARGET: &str = "milena_connect::database::postgres::catalog";

/// How long the server gets to notice that the slot's previous connection has closed.
const SLOT_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a decoded transaction may take to become visible, as it does while it waits for a synchronous standby.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(60);
/// Bounds the nesting of domains and arrays.
const MAX_TYPE_DEPTH: usize = 16;

const SLOT: &str = "SELECT confirmed_flush_lsn::text, plugin = 'pgoutput' AND database = current_database(), restart_lsn IS NULL \
    OR to_jsonb(s) ->> 'wal_status' = 'lost', active FROM pg_replication_slots s WHERE slot_name = $1";
const PUBLISHABLE_TABLES: &str = "SELECT n.nspname::text, c.relname::text, c.relreplident = 'f' OR EXISTS (SELECT FROM pg_index \
    WHERE indrelid = c.oid AND indimmediate AND CASE c.relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END), \
    EXISTS (SELECT FROM pg_publication_tables p WHERE (pubname, schemaname, tablename) = ($1, n.nspname, c.relname)) \
    OR EXISTS (SELECT FROM pg_publication_rel r JOIN pg_publication p ON p.oid = prpubid \
    WHERE pubname = $1 AND prrelid IN (SELECT relid FROM pg_partition_ancestors(c.oid))) \
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind = 'r' AND c.relpersistence = 'p' AND c.oid >= 16384";
/// Partitioned tables count only if an include list names them, because their partitions are published instead.
const UNPUBLISHED_TABLES: &str = "SELECT n.nspname::text, c.relname::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
    WHERE (c.relkind = 'r' OR c.relkind = 'p' AND $2) AND c.relpersistence = 'p' AND c.oid >= 16384 \
    AND (n.nspname, c.relname) NOT IN (SELECT schemaname, tablename FROM pg_publication_tables WHERE pubname = $1)";
/// The name, type and index of each key column.
const KEY_COLUMNS: &str = "SELECT attname::text, atttypid, (SELECT count(*) FROM pg_attribute WHERE attrelid = a.attrelid \
    AND attnum > 0 AND attnum < a.attnum AND NOT attisdropped AND attgenerated = '') \
    FROM pg_index i JOIN pg_class c ON c.oid = indrelid JOIN pg_attribute a ON attrelid = indrelid \
    AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1]) \
    WHERE indrelid = $1 AND CASE c.relreplident WHEN 'i' THEN indisreplident ELSE indisprimary END";
const IS_RUNNING: &str = "SELECT FROM pg_locks WHERE locktype = 'transactionid' AND transactionid::text = $1 LIMIT 1";
const TYPE: &str = "SELECT typtype::text, typbasetype, typtypmod, CASE WHEN typinput = 'array_in'::regproc AND typdelim = ',' \
    THEN typelem END, \
    ARRAY (SELECT enumlabel::text FROM pg_enum WHERE enumtypid = t.oid ORDER BY enumsortorder) FROM pg_type t WHERE t.oid = $1";

pub(super) struct Catalog {
    pub(super) settings: Arc<Settings>,
    pub(super) client: Client,
}

/// A captured table, with the parsers of its columns.
pub(super) struct Relation {
    pub(super) table: Table,
    pub(super) codecs: Vec<Codec>,
    oid: u32,
}

impl Catalog {
    pub(super) async fn connect(endpoint: &Endpoint, settings: Arc<Settings>) -> Result<Self> {
        let client = Client::connect(endpoint).await?;
        // A row security policy must fail a snapshot, not hide rows. A query may queue behind DDL that waits for this task's snapshot.
        let session =
            "SET row_security = off; SET lock_timeout = '30s'; SET statement_timeout = 0; SET idle_in_transaction_session_timeout = 0";
        client.batch_execute(session).await.map_err(error)?;
        let level: String = client.query_one("SELECT current_setting('wal_level')", &[]).await.map_err(error)?.get(0);
        if level != "logical" {
            return Err(Error::failed(format_args!("the server has wal_level={level}; change capture needs wal_level=logical")));
        }
        Ok(Self { settings, client })
    }

    /// The slot's confirmed position, or `None` if there is no such slot.
    pub(super) async fn slot_position(&self) -> Result<Option<u64>> {
        let slot = self.settings.config.string("slot.name")?;
        let Some(row) = self.client.query_opt(SLOT, &[&slot]).await.map_err(error)? else { return Ok(None) };
        let [is_ours, is_lost] = [1, 2].map(|column| row.get::<_, Option<bool>>(column) == Some(true));
        match row.get::<_, Option<&str>>(0) {
            _ if !is_ours => Err(Error::failed(format_args!("the replication slot {slot} is not a pgoutput slot of this database"))),
            None => Err(Error::retriable(format_args!("the replication slot {slot} is still being created"))),
            Some(_) if is_lost => {
                Err(Error::failed(format_args!("the server has invalidated the replication slot {slot}; drop it; {START_OVER}")))
            }
            Some(lsn) => parse_lsn(lsn).map(Some),
        }
    }

    /// Fails unless the slot still has the changes from `lsn` on.
    pub(super) async fn check_slot(&self, lsn: u64) -> Result<()> {
        let slot = self.settings.config.string("slot.name")?;
        match self.slot_position().await? {
            None => Err(Error::failed(format_args!("the replication slot {slot} does not exist; {START_OVER}"))),
            Some(confirmed) if confirmed > lsn => Err(Error::failed(format_args!(
                "the replication slot {slot} is at {}, beyond the offset {}: it was recreated or has another consumer; {START_OVER}",
                format_lsn(confirmed),
                format_lsn(lsn)
            ))),
            Some(_) => Ok(()),
        }
    }

    /// Waits briefly until the slot is free. If it stays in use, starting the stream reports that.
    pub(super) async fn wait_for_slot(&self) -> Result<()> {
        let (slot, deadline) = (self.settings.config.string("slot.name")?, tokio::time::Instant::now() + SLOT_RELEASE_TIMEOUT);
        while self.client.query_opt(SLOT, &[&slot]).await.map_err(error)?.is_some_and(|row| row.get(3))
            && tokio::time::Instant::now() < deadline
        {
            tokio::time::sleep(SLOT_RELEASE_TIMEOUT / 100).await;
        }
        Ok(())
    }

    /// Creates the publication, or adds the captured tables to it, as `publication.autocreate.mode` says.
    pub(super) async fn ensure_publication(&self, is_first_start: bool) -> Result<()> {
        let (config, option) = (&self.settings.config, "publication.autocreate.mode");
        let (name, filtered) = (config.string("publication.name")?, config.is(option, "filtered"));
        let exists = self.client.query_opt("SELECT FROM pg_publication WHERE pubname = $1", &[&name]).await.map_err(error)?.is_some();
        match exists {
            true if !filtered => return Ok(()),
            false if !is_first_start => return Err(Error::failed(format_args!("the publication {name} does not exist; {START_OVER}"))),
            false if config.is(option, "disabled") => {
                return Err(Error::failed(format_args!("the publication {name} does not exist, and {option} is disabled")));
            }
            _ => {}
        }
        let mut tables = Vec::new();
        for row in self.client.query(PUBLISHABLE_TABLES, &[&name]).await.map_err(error)? {
            let (table, has_identity, is_published) =
                (TableName::new(row.get::<_, &str>(0), row.get::<_, &str>(1)), row.get(2), row.get(3));
            match (is_published, has_identity) {
                _ if filtered && !self.settings.captures(&table) => {}
                (true, _) => {}
                (false, true) => {
                    if !is_first_start {
                        tracing::warn!(target: LOG_TARGET, table = ?table.to_string(), "table_published_without_snapshot");
                    }
                    tables.push(format!("ONLY {}", quote_table(&table)?));
                }
                (false, false) => {
                    return Err(Error::failed(format_args!(
                        "publishing {table} would make its updates and deletes fail: give it a primary key or REPLICA IDENTITY FULL, \
                         or leave it out with {option}=filtered"
                    )));
                }
            }
        }
        let statement = match (exists, tables.join(", ")) {
            (true, tables) if tables.is_empty() => return Ok(()),
            (true, tables) => format!("ALTER PUBLICATION {} ADD TABLE {tables}", quote(name)?),
            (false, _) if !filtered => format!("CREATE PUBLICATION {} FOR ALL TABLES", quote(name)?),
            (false, tables) if tables.is_empty() => return Err(Error::failed("no table matches the include and exclude lists")),
            (false, tables) => format!("CREATE PUBLICATION {} FOR TABLE {tables}", quote(name)?),
        };
        self.client.batch_execute(&statement).await.map_err(|failure| error(failure).context(format_args!("publication {name}")))
    }

    /// Logs the tables that the options select but whose changes the server does not send.
    pub(super) async fn report_unpublished(&self) -> Result<()> {
        let (name, has_list) = (self.settings.config.string("publication.name")?, self.settings.config.get("table.include.list").is_some());
        let rows = self.client.query(UNPUBLISHED_TABLES, &[&name, &has_list]).await.map_err(error)?;
        for table in rows.iter().map(|row| TableName::new(row.get::<_, &str>(0), row.get::<_, &str>(1))) {
            if self.settings.captures(&table) {
                tracing::warn!(target: LOG_TARGET, table = ?table.to_string(), publication = name, "table_not_published");
            }
        }
        Ok(())
    }

    /// Describes a table with the given columns. Without `flags_are_key`, the key is looked up in the catalog.
    pub(super) async fn relation(&self, oid: u32, name: TableName, logged: &[ColumnInfo], flags_are_key: bool) -> Result<Relation> {
        let flagged = || (0..logged.len()).filter(|index| logged[*index].is_key()).collect();
        let key = if flags_are_key { flagged() } else { self.key_indexes(oid, logged).await? };
        if key.is_empty() {
            tracing::warn!(target: LOG_TARGET, table = ?name.to_string(), "table_has_no_key");
        }
        let (mut columns, mut codecs, mut known) = (Vec::new(), Vec::new(), BTreeMap::new());
        for (index, column) in logged.iter().enumerate() {
            let codec = match known.entry((column.type_id, column.type_modifier)) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(self.codec(column.type_id, column.type_modifier).await?),
            };
            columns.push(Column {
                name: column.name.to_string(),
                mapping: codec.mapping.clone(),
                in_key: key.contains(&index),
                in_value: self.settings.captures_column(&name, &column.name),
            });
            codecs.push(codec.clone());
        }
        Ok(Relation { table: Table::new::<WalPosition>(&self.settings, name, columns)?, codecs, oid })
    }

    /// Finds today's key among the logged columns, by name or, after a rename, by index and type. It is empty unless all of it is
    /// found, because a part would give different rows the same record key.
    async fn key_indexes(&self, oid: u32, logged: &[ColumnInfo]) -> Result<Vec<usize>> {
        let find = |row: &tokio_postgres::Row| {
            let (name, type_id, index): (&str, u32, i64) = (row.get(0), row.get(1), row.get(2));
            let renamed = usize::try_from(index).ok().filter(|index| logged.get(*index).is_some_and(|column| column.type_id == type_id));
            logged.iter().position(|column| &*column.name == name).or(renamed)
        };
        Ok(self.client.query(KEY_COLUMNS, &[&oid]).await.map_err(error)?.iter().map(find).collect::<Option<_>>().unwrap_or_default())
    }

    /// The value of a column in the row with this key, after `transaction` or later. `None` if the row or column is gone.
    pub(super) async fn current_value(&self, relation: &Relation, index: usize, key: &[Text], transaction: u32) -> Result<Option<Value>> {
        if let Some(value) = self.look_up(relation, index, key).await? {
            return Ok(Some(value));
        }
        let (transaction, deadline) = (transaction.to_string(), tokio::time::Instant::now() + VISIBILITY_TIMEOUT);
        while self.client.query_opt(IS_RUNNING, &[&transaction]).await.map_err(error)?.is_some() {
            if tokio::time::Instant::now() >= deadline {
                return Err(Error::retriable(format_args!("the committed transaction {transaction} is not visible yet")));
            }
            tokio::time::sleep(VISIBILITY_TIMEOUT / 1000).await;
        }
        let (value, table) = (self.look_up(relation, index, key).await?, &relation.table);
        if value.is_none() {
            tracing::warn!(target: LOG_TARGET, table = ?table.name.to_string(), column = ?table.columns[index].name, "toast_value_unavailable");
        }
        Ok(value)
    }

    async fn look_up(&self, relation: &Relation, index: usize, key: &[Text]) -> Result<Option<Value>> {
        // The table may have been renamed. The server quotes its name.
        let name = self.client.query_opt("SELECT oid::regclass::text FROM pg_class WHERE oid = $1", &[&relation.oid]).await;
        let Some(from) = name.map_err(error)?.map(|row| row.get::<_, String>(0)) else { return Ok(None) };
        let column = quote(&relation.table.columns[index].name)?;
        let key_columns = relation.table.columns.iter().filter(|column| column.in_key).zip(1..);
        let conditions = key_columns.map(|(column, number)| Ok(format!("{} = ${number}", quote(&column.name)?)));
        let conditions = conditions.collect::<Result<Vec<_>>>()?.join(" AND ");
        let query = format!("SELECT format('%s', {column}) FROM {from} WHERE {conditions} AND num_nonnulls({column}) = 1 LIMIT 1");
        let parameters: Vec<_> = key.iter().map(|text| text as _).collect();
        match self.client.query_opt(&query, &parameters).await {
            Ok(row) => row.map(|row| relation.codecs[index].parse(row.get(0))).transpose(),
            Err(failure) if failure.code() == Some(&SqlState::UNDEFINED_COLUMN) => Ok(None),
            Err(failure) => Err(error(failure)),
        }
    }

    /// Resolves domains, enums and arrays. A type that has been dropped since is read as text.
    async fn codec(&self, mut oid: u32, mut modifier: i32) -> Result<Codec> {
        let mut is_array = false;
        let mut codec = Codec::from(Mapping::String);
        for _ in 0..MAX_TYPE_DEPTH {
            if let Some(built_in) = BuiltIn::from_oid(oid).filter(|built_in| !built_in.name().starts_with('_')) {
                codec = Codec::of_built_in(built_in.name(), modifier, self.settings.modes);
                break;
            }
            let Some(row) = self.client.query_opt(TYPE, &[&oid]).await.map_err(error)? else { break };
            match (row.get(0), row.get::<_, Option<u32>>(3)) {
                ("d", _) => (oid, modifier) = (row.get(1), row.get(2)),
                (_, Some(element)) if !is_array => (oid, is_array) = (element, true),
                ("e", _) => {
                    codec = Codec::from(Mapping::Labels(names::ENUM, row.get(4)));
                    break;
                }
                _ => break,
            }
        }
        Ok(if is_array { codec.into_array() } else { codec })
    }
}

pub(super) fn quote_table(name: &TableName) -> Result<String> {
    Ok(format!("{}.{}", quote(&name.namespace)?, quote(&name.table)?))
}
