//! Copies the published tables of PostgreSQL as of one LSN.

use std::sync::Arc;

use futures_util::TryStreamExt;
use milena_connect_api::{Error, Result, Value};
use pg_walstream::ColumnInfo;
use tokio_postgres::SimpleQueryMessage;

use super::catalog::{Catalog, Relation, quote_table};
use super::client::{error, quote};
use super::replication::Replication;
use super::{WalPosition, origin, parse_lsn};
use crate::capture::mapping::SortOrder;
use crate::capture::output::Output;
use crate::capture::settings::Settings;
use crate::capture::table::{Table, TableName};
use crate::endpoint::Endpoint;

const LOG_TARGET: &str = "milena_connect::database::postgres::snapshot";

/// Row filters and column lists exist since PostgreSQL 15.
const TABLES: &str = "SELECT schemaname::text, tablename::text, c.oid, c.relkind = 'p', to_jsonb(p) ->> 'rowfilter', \
    to_jsonb(p) ->> 'attnames' FROM pg_publication_tables p JOIN pg_namespace n ON n.nspname = schemaname \
    JOIN pg_class c ON (c.relnamespace, c.relname) = (n.oid, tablename) WHERE pubname = $1";
/// Generated columns are published only since PostgreSQL 18, which then lists them in `attnames`.
const COLUMNS: &str = "SELECT attname::text, atttypid, atttypmod FROM pg_attribute WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped \
    AND (attgenerated = '' OR current_setting('server_version_num')::int >= 180000) \
    AND ($2::text IS NULL OR $2::text::jsonb ? attname) ORDER BY attnum";
/// `pg_class` is read as of the snapshot, and the functions read the current catalog.
const CHANGED_TABLE: &str = "SELECT relname::text FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind = 'r' \
    AND c.oid >= 16384 AND (c.oid = ANY ($1) OR c.oid IN (SELECT relation FROM pg_locks WHERE pid = pg_backend_pid())) \
    AND (relfilenode, c.oid) IS DISTINCT FROM (pg_relation_filenode(c.oid), to_regclass(format('%I.%I', nspname, relname))::oid) LIMIT 1";

/// An open transaction that holds a lock on each captured table.
pub(crate) struct Snapshot {
    catalog: Catalog,
    /// In the order of their names, without the empty ones.
    tables: Vec<Published>,
}

struct Published {
    relation: Relation,
    /// The table as it follows `FROM`.
    from: String,
    row_filter: Option<String>,
}

impl Snapshot {
    /// Returns the snapshot and its LSN. Only the creation of a slot yields such a pair, so it creates a temporary one.
    pub(super) async fn begin(endpoint: &Endpoint, settings: &Arc<Settings>) -> Result<(Self, u64)> {
        let catalog = Catalog::connect(endpoint, settings.clone()).await?;
        let create =
            format!("CREATE_REPLICATION_SLOT milena_snapshot_{:016x} TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT", fastrand::u64(..));
        let (exporter, slot) = Replication::connect(endpoint).await?.query(create).await?;
        let [_, lsn, name, ..] = &slot[..] else { return Err(Error::failed("malformed response to CREATE_REPLICATION_SLOT")) };
        let name = pg_walstream::quote_literal(name).map_err(Error::failed)?;
        let import = format!("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET TRANSACTION SNAPSHOT {name}");
        catalog.client.batch_execute(&import).await.map_err(error)?;
        drop(exporter);
        let tables = lock_tables(&catalog).await?;
        Ok((Self { catalog, tables }, parse_lsn(lsn)?))
    }

    pub(super) async fn copy(self, output: &mut Output<WalPosition>) -> Result<()> {
        let started = chrono::Utc::now().timestamp_micros();
        for published in &self.tables {
            let Relation { table, codecs, .. } = &published.relation;
            if !output.begin_table(table).await? {
                continue;
            }
            let origin = origin(&self.catalog.settings, &table.name, started, output.position.lsn, None);
            let query = select(table, &published.from, published.row_filter.as_deref(), output.lower_bound())?;
            let mut messages = std::pin::pin!(self.catalog.client.simple_query_raw(&query).await.map_err(error)?);
            while let Some(message) = messages.try_next().await.map_err(error)? {
                let SimpleQueryMessage::Row(row) = message else { continue };
                let values = table.columns.iter().zip(codecs).enumerate().map(|(index, (column, codec))| {
                    let text = row.try_get(index).map_err(error)?;
                    text.map_or(Ok(Value::Null), |text| codec.parse(text)).map_err(|error| table.blame(column, error))
                });
                output.copy_row(table, values.collect::<Result<_>>()?, &origin).await?;
            }
            output.end_table(table);
        }
        Ok(())
    }
}

async fn lock_tables(catalog: &Catalog) -> Result<Vec<Published>> {
    let (client, mut tables, mut oids) = (&catalog.client, Vec::new(), Vec::<u32>::new());
    for row in client.query(TABLES, &[&catalog.settings.config.string("publication.name")?]).await.map_err(error)? {
        let (name, oid, is_partitioned) = (TableName::new(row.get::<_, &str>(0), row.get::<_, &str>(1)), row.get(2), row.get::<_, bool>(3));
        if !catalog.settings.captures(&name) {
            continue;
        }
        oids.push(oid);
        let from = format!("{}{}", if is_partitioned { "" } else { "ONLY " }, quote_table(&name)?);
        if client.query_opt(&format!("SELECT FROM {from} LIMIT 1"), &[]).await.map_err(error)?.is_none() {
            continue;
        }
        let columns = client.query(COLUMNS, &[&oid, &row.get::<_, Option<&str>>(5)]).await.map_err(error)?;
        let columns: Vec<_> = columns.iter().map(|column| ColumnInfo::new(0, column.get(0), column.get(1), column.get(2))).collect();
        tables.push(Published { relation: catalog.relation(oid, name, &columns, false).await?, from, row_filter: row.get(4) });
    }
    // A table that was rewritten or truncated before it was locked looks empty in this snapshot.
    if let Some(row) = client.query_opt(CHANGED_TABLE, &[&oids]).await.map_err(error)? {
        return Err(Error::retriable(format_args!("the table {} was altered as the snapshot began", row.get::<_, &str>(0))));
    }
    if oids.is_empty() {
        tracing::warn!(target: LOG_TARGET, "no_table_captured");
    }
    tables.sort_by(|a, b| a.relation.table.name.cmp(&b.relation.table.name));
    Ok(tables)
}

fn select(table: &Table, from: &str, row_filter: Option<&str>, lower_bound: Option<i64>) -> Result<String> {
    let columns = table.columns.iter().map(|column| if column.is_used() { quote(&column.name) } else { Ok("NULL".to_owned()) });
    let mut query =
        format!("SELECT {} FROM {from} WHERE ({})", columns.collect::<Result<Vec<_>>>()?.join(", "), row_filter.unwrap_or("true"));
    for (index, (column, order)) in table.sort_key().into_iter().enumerate() {
        let name = quote(&column.name)?;
        if let (0, Some(bound)) = (index, lower_bound) {
            query += &format!(" AND {name} >= '{bound}'");
        }
        query += if index == 0 { " ORDER BY " } else { ", " };
        query += &match order {
            SortOrder::Native => name,
            SortOrder::Utf8 => format!("convert_to(format('%s', {name}), 'UTF8')"),
        };
    }
    Ok(query)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::capture::mapping::Mapping;
    use crate::capture::tests::table;

    #[test]
    fn rows_are_selected_in_key_order_with_quoted_names() {
        let table = table("t", &[("i\"d", Mapping::Int64, true), ("name", Mapping::String, true), ("x", Mapping::Float64, false)]);
        assert_eq!(
            select(&table, "t", Some("x > 0"), Some(-7)).unwrap(),
            r#"SELECT "i""d", "name", "x" FROM t WHERE (x > 0) AND "i""d" >= '-7' ORDER BY "i""d", convert_to(format('%s', "name"), 'UTF8')"#
        );
    }
}
