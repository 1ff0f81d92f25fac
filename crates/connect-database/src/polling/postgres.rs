//! Polls PostgreSQL. Values are read as text, as change capture reads them.

use async_trait::async_trait;
use futures_util::TryStreamExt;
use milena_connect_api::{Decimal, Error, Result, Type, Value};
use tokio_postgres::types::{ToSql, Type as SqlType};
use tokio_postgres::{Row, SimpleQueryMessage};

use super::server::{Cell, Column, ColumnType, CursorKind, Definition, Doubt, Generator, Open, Rows, Server};
use crate::capture::mapping::{Mapping, Unit};
use crate::capture::table::TableName;
use crate::postgres::client::error;
use crate::postgres::session::Session;
use crate::postgres::text::parse_verbatim;

const MODES: &str = "ISOLATION LEVEL READ COMMITTED READ ONLY";
/// A paused task leaves its transaction idle. Older servers lack `transaction_timeout`.
const NO_TIMEOUTS: &str = "SET LOCAL statement_timeout = 0; SET LOCAL idle_in_transaction_session_timeout = 0; \
    SELECT set_config('transaction_timeout', '0', true) WHERE current_setting('transaction_timeout', true) IS NOT NULL";
const NO_IDLE_TIMEOUT: &str =
    "SELECT set_config('idle_session_timeout', '0', false) WHERE current_setting('idle_session_timeout', true) <> '0'";
/// It marks the transactions of JDBC sources. They are read-only, so no source waits for another.
const MARK: &str = "SELECT pg_try_advisory_xact_lock_shared(1835625573, 1784963683)";
const RUNNING: &str = "WITH locks AS (SELECT * FROM pg_locks) \
    SELECT 'the transaction ' || coalesce(own.virtualxid, '') || ' of the process ' || a.pid, \
        CASE WHEN $1 THEN (extract(epoch FROM started) * 1000000)::int8 END \
    FROM pg_stat_activity a \
    LEFT JOIN locks own ON own.pid = a.pid AND own.virtualxid = own.virtualtransaction, \
    LATERAL (SELECT least(a.xact_start, CASE WHEN a.state = 'active' THEN a.query_start END)) AS times (started) \
    WHERE a.datname = current_database() AND a.pid <> pg_backend_pid() AND a.usesysid IS NOT NULL \
    AND coalesce(a.backend_type, '') NOT IN ('walsender', 'parallel worker') \
    AND a.pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum) \
    AND NOT EXISTS (SELECT FROM locks WHERE pid = a.pid AND locktype = 'advisory' AND classid = 1835625573 AND objid = 1784963683) \
    AND CASE WHEN $1 THEN own.virtualxid IS NOT NULL OR started IS NOT NULL \
        ELSE EXISTS (SELECT FROM locks WHERE pid = a.pid AND mode = 'RowExclusiveLock') END";
const PREPARED: &str = "SELECT 'the prepared transaction ' || quote_literal(gid) || ' with the ID ' || transaction \
    FROM pg_prepared_xacts WHERE database = current_database()";
const TABLES: &str = "SELECT nspname::text, relname::text, CASE relkind WHEN 'r' THEN 'TABLE' WHEN 'p' THEN 'PARTITIONED TABLE' \
    WHEN 'v' THEN 'VIEW' WHEN 'm' THEN 'MATERIALIZED VIEW' ELSE 'FOREIGN TABLE' END \
    FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind IN ('r', 'p', 'v', 'm', 'f') \
    AND nspname !~ '^pg_|^information_schema$' AND current_database() LIKE $1::text AND nspname LIKE $2::text";
const RELATION: &str = "SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname = $1 AND relname = $2";
/// A trigger of the kind 3 runs before each row. It counts for the columns that its function names, in its code or as an argument.
const GENERATED: &str = "SELECT attname::text, \
    (SELECT seqcache = 1 AND seqincrement > 0 AND NOT seqcycle FROM pg_sequence WHERE seqrelid IN ( \
        SELECT refobjid FROM pg_depend WHERE classid = 'pg_attrdef'::regclass AND objid = d.oid UNION ALL \
        SELECT objid FROM pg_depend WHERE refobjid = attrelid AND refobjsubid = attnum AND deptype = 'i') LIMIT 1), \
    coalesce(pg_get_expr(adbin, adrelid) ~* 'now\\(\\)|(current|clock|statement|transaction)_timestamp|localtimestamp', false) \
    OR EXISTS (SELECT FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid WHERE tgrelid = attrelid AND tgtype & 3 = 3 \
        AND strpos(lower(prosrc || encode(tgargs, 'escape')), lower(attname)) > 0) \
    FROM pg_attribute LEFT JOIN pg_attrdef d ON adrelid = attrelid AND adnum = attnum \
    WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped ORDER BY attnum";
const STORAGE: &str = "SELECT relkind IN ('v', 'm'), relkind = 'f', EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = $1) \
    FROM pg_class WHERE oid = $1";
/// It runs without the variables of the other transactions, which fix the time zone and the currency.
const DEFAULTS: &str = "SELECT extract(timezone FROM now())::int8 * 1000000, scale(0::money::numeric)";
/// The digits of the int64 that stores `money`.
const MONEY_PRECISION: i32 = 19;

const ROW_SECURITY: Doubt = Doubt {
    reason: "a row security policy applies to the user, and the offset passes the rows that it hides",
    remedy: "give the user BYPASSRLS",
};
const HIDDEN_STARTS: Doubt = Doubt {
    reason: "the user cannot see when other statements began, and now() is earlier than its transaction if one message to the server \
        has several transactions",
    remedy: "grant pg_read_all_stats to the user",
};

pub(super) struct Postgres {
    session: Session,
    zone_offset: i64,
    /// The decimals of the database's currency. The session prints two, whatever it has.
    currency_scale: i32,
}

impl Postgres {
    pub(super) async fn new(mut session: Session) -> Result<Self> {
        if !session.is_pooled {
            session.client.batch_execute(NO_IDLE_TIMEOUT).await.map_err(error)?;
        }
        session.variables = format!("{}; {NO_TIMEOUTS}; {MARK}", session.variables);
        let defaults = session.client.query_typed_one(DEFAULTS, &[]).await.map_err(error)?;
        Ok(Self { session, zone_offset: defaults.get(0), currency_scale: defaults.get(1) })
    }

    /// Runs `query` in a transaction of its own, as an unnamed statement.
    async fn rows(&self, query: &str, parameters: &[(&(dyn ToSql + Sync), SqlType)]) -> Result<Vec<Row>> {
        self.session.begin(MODES).await?;
        let rows = self.session.client.query_typed(query, parameters).await.map_err(error)?;
        self.session.commit().await?;
        Ok(rows)
    }

    async fn row(&self, query: &str, parameters: &[(&(dyn ToSql + Sync), SqlType)]) -> Result<Row> {
        self.rows(query, parameters).await?.pop().ok_or_else(|| Error::failed("it no longer exists"))
    }

    async fn required_columns(&self, table: Option<&TableName>) -> Result<Vec<String>> {
        let Some(table) = table else { return Ok(Vec::new()) };
        let query = format!("SELECT attname::text FROM pg_attribute WHERE attnotnull AND attrelid = ({RELATION})");
        let rows = self.session.client.query_typed(&query, &name_of(table)).await.map_err(error)?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }

    /// Preparing refuses a second statement. It also locks the tables, so the description holds until the commit.
    async fn columns(&self, query: &str, table: Option<&TableName>) -> Result<Vec<Column>> {
        let described = if self.session.is_pooled { self.with_built_in_types(query).await? } else { query.to_owned() };
        let statement = self.session.client.prepare(&described).await.map_err(error)?;
        let required = self.required_columns(table).await?;
        let column = |column: &tokio_postgres::Column| {
            let name = column.name().to_owned();
            Column { is_required: required.contains(&name), kind: self.column_type(column), name }
        };
        Ok(statement.columns().iter().map(column).collect())
    }

    /// A query with the columns of `query`, in which those of other types than the built-in ones are text. The library would look
    /// such a type up with a prepared statement that it keeps.
    async fn with_built_in_types(&self, query: &str) -> Result<String> {
        let client = &self.session.client;
        let from = format!("(SELECT * FROM ({query}\n) AS polled LIMIT 0) AS empty");
        // As a prepared statement, it cannot contain a second one.
        client.execute_typed(&format!("SELECT FROM {from}"), &[]).await.map_err(error)?;
        let mut names = Vec::new();
        for message in client.simple_query(&format!("SELECT * FROM {from}")).await.map_err(error)? {
            if let SimpleQueryMessage::RowDescription(columns) = message {
                names = columns.iter().map(|column| crate::quoting::postgres(column.name())).collect::<Result<_>>()?;
            }
        }
        let base = |name| format!("(SELECT coalesce(nullif(typbasetype, 0), oid) FROM pg_type WHERE oid = pg_typeof(empty.{name}))");
        let bases = Vec::from_iter(names.iter().map(base)).join(", ");
        let types = client.query_typed_one(&format!("SELECT {bases} FROM (SELECT) AS one LEFT JOIN {from} ON true"), &[]).await;
        let types = types.map_err(error)?;
        let item = |(index, name)| if SqlType::from_oid(types.get(index)).is_some() { name } else { format!("{name}::text") };
        Ok(format!("SELECT {} FROM {from}", Vec::from_iter(names.into_iter().enumerate().map(item)).join(", ")))
    }

    /// A domain is described as its base type. The types that Confluent's source leaves out are sent as their text.
    fn column_type(&self, column: &tokio_postgres::Column) -> ColumnType {
        let modifier = column.type_modifier();
        ColumnType::Plain(match *column.type_() {
            SqlType::BOOL => Type::Boolean,
            SqlType::BIT if modifier == 1 => Type::Boolean,
            SqlType::INT2 => Type::Int16,
            SqlType::INT4 => Type::Int32,
            SqlType::INT8 | SqlType::OID => Type::Int64,
            SqlType::FLOAT4 => Type::Float32,
            SqlType::FLOAT8 => Type::Float64,
            SqlType::BYTEA => Type::Bytes,
            SqlType::NUMERIC => return ColumnType::Decimal { digits: crate::postgres::codec::numeric_digits(modifier), is_mapped: true },
            SqlType::MONEY => return ColumnType::Decimal { digits: Some((MONEY_PRECISION, self.currency_scale)), is_mapped: false },
            SqlType::DATE => return ColumnType::Date,
            SqlType::TIME => return ColumnType::Time,
            SqlType::TIMESTAMP => return ColumnType::Timestamp { has_zone: false },
            SqlType::TIMESTAMPTZ => return ColumnType::Timestamp { has_zone: true },
            _ => Type::String,
        })
    }

    fn cell(&self, kind: &ColumnType, text: &str) -> Cell {
        let mapping = match kind {
            ColumnType::Decimal { is_mapped: true, .. } => return Cell::Number(text.to_owned()),
            ColumnType::Decimal { is_mapped: false, .. } => {
                let amount = format!("{}e-{}", text.replace(['$', ',', '.'], ""), self.currency_scale).parse::<Decimal>();
                return amount.map_or(Cell::Unreadable("the amount is malformed"), |amount| Cell::Number(amount.to_string()));
            }
            ColumnType::Date | ColumnType::Timestamp { .. } if text.ends_with("infinity") => {
                return Cell::Unreadable("a date or timestamp cannot be infinite");
            }
            ColumnType::Date | ColumnType::Timestamp { .. } => Mapping::Timestamp(Unit::Micros),
            ColumnType::Time => Mapping::Time(Unit::Micros),
            ColumnType::Plain(Type::Boolean) => Mapping::Boolean,
            ColumnType::Plain(Type::Int16) => Mapping::Int16,
            ColumnType::Plain(Type::Int32) => Mapping::Int32,
            ColumnType::Plain(Type::Int64) => Mapping::Int64,
            ColumnType::Plain(Type::Float32) => Mapping::Float32,
            ColumnType::Plain(Type::Float64) => Mapping::Float64,
            ColumnType::Plain(Type::Bytes) => Mapping::Bytes,
            ColumnType::Plain(_) => Mapping::String,
        };
        match (parse_verbatim(&mapping, text), kind) {
            (Ok(value), ColumnType::Plain(_)) => Cell::Value(value),
            (Ok(Value::Int64(micros)), _) => Cell::Micros(micros),
            _ => Cell::Unreadable("the value is out of range"),
        }
    }
}

#[async_trait]
impl Server for Postgres {
    async fn tables(&mut self, catalog: Option<&str>, schema: Option<&str>) -> Result<Vec<(TableName, String)>> {
        let rows = self.rows(TABLES, &[(&catalog.unwrap_or("%"), SqlType::TEXT), (&schema.unwrap_or("%"), SqlType::TEXT)]).await?;
        Ok(rows.iter().map(|row| (TableName { namespace: row.get(0), table: row.get(1) }, row.get(2))).collect())
    }

    async fn read(&mut self, query: &str, table: Option<&TableName>, rows: &mut dyn Rows) -> Result<()> {
        self.session.begin(MODES).await?;
        let columns = self.columns(query, table).await?;
        rows.begin(columns.clone())?;
        let mut messages = std::pin::pin!(self.session.client.simple_query_raw(query).await.map_err(error)?);
        while let Some(message) = messages.try_next().await.map_err(error)? {
            let SimpleQueryMessage::Row(row) = message else { continue };
            let mut cells = Vec::with_capacity(columns.len());
            for (index, column) in columns.iter().enumerate() {
                cells.push(row.try_get(index).map_err(error)?.map_or(Cell::Value(Value::Null), |text| self.cell(&column.kind, text)));
            }
            rows.push(cells).await?;
        }
        self.session.commit().await
    }

    async fn describe(&mut self, table: &TableName) -> Result<Definition> {
        let oid: u32 = self.row(RELATION, &name_of(table)).await?.get(0);
        let storage = self.row(STORAGE, &[(&oid, SqlType::OID)]).await?;
        let mut doubts = [Doubt::DERIVED, Doubt::FOREIGN, Doubt::REPLICA].into_iter().enumerate();
        let doubt = doubts.find(|(index, _)| storage.get(*index)).map(|(_, doubt)| doubt);
        let mut definition = Definition { generated: Vec::new(), doubt };
        for row in self.rows(GENERATED, &[(&oid, SqlType::OID)]).await? {
            let generator = match (row.get(1), row.get(2)) {
                (Some(true), _) => Generator::Counter,
                (Some(false), _) => Generator::UnorderedCounter,
                (None, true) => Generator::Clock,
                (None, false) => continue,
            };
            definition.generated.push((row.get(0), generator));
        }
        Ok(definition)
    }

    async fn identity(&mut self, table: Option<&TableName>) -> Result<String> {
        let table = table.cloned().unwrap_or_default();
        let query =
            format!("SELECT concat(current_database(), (SELECT ' ' || oid || ' ' || relfilenode FROM pg_class WHERE oid = ({RELATION})))");
        Ok(self.row(&query, &name_of(&table)).await?.get(0))
    }

    async fn hidden(&mut self, table: &TableName) -> Result<Option<Doubt>> {
        let query = format!("SELECT coalesce(row_security_active(({RELATION})), false)");
        let is_filtered: bool = self.row(&query, &name_of(table)).await?.get(0);
        Ok(is_filtered.then_some(ROW_SECURITY))
    }

    async fn clock(&mut self) -> Result<i64> {
        Ok(self.row("SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::int8", &[]).await?.get(0))
    }

    async fn zone_offset(&mut self) -> Result<i64> {
        Ok(self.zone_offset)
    }

    async fn blind_spots(&mut self, kind: CursorKind) -> Result<Vec<Doubt>> {
        let query = "SELECT pg_is_in_recovery(), pg_has_role('pg_read_all_stats', 'USAGE')";
        let server = self.row(query, &[]).await?;
        let lacks_starts = kind == CursorKind::Clock && !server.get::<_, bool>(1);
        Ok([server.get::<_, bool>(0).then_some(Doubt::REPLICA), lacks_starts.then_some(HIDDEN_STARTS)].into_iter().flatten().collect())
    }

    /// `now()` is the start of a transaction, so for a clock, even one that has only read so far counts. Every user sees its lock,
    /// but not its start. `nextval` and `INSERT` both take a `RowExclusiveLock` first, so for a counter, only its holders count.
    async fn running(&mut self, kind: CursorKind) -> Result<Vec<Open>> {
        let rows = self.rows(RUNNING, &[(&(kind == CursorKind::Clock), SqlType::BOOL)]).await?;
        Ok(rows.iter().map(|row| Open { name: row.get(0), started: row.get(1) }).collect())
    }

    async fn uncommitted(&mut self) -> Result<Vec<Open>> {
        let rows = self.rows(PREPARED, &[]).await?;
        Ok(rows.iter().map(|row| Open { name: row.get(0), started: None }).collect())
    }
}

/// The parameters of `RELATION`.
fn name_of(table: &TableName) -> [(&(dyn ToSql + Sync), SqlType); 2] {
    [(&table.namespace, SqlType::TEXT), (&table.table, SqlType::TEXT)]
}
