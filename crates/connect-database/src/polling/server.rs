//! What the source needs from either database. Times are microseconds since 1970.

use async_trait::async_trait;
use milena_connect_api::{Result, Type, Value};

use crate::capture::table::TableName;
use crate::sink::connection::Connection;
use crate::sink::url::Url;

#[async_trait]
pub(super) trait Server: Send {
    /// Each table with its kind, which is one of `TABLE_TYPES`. The patterns are those of `LIKE`.
    async fn tables(&mut self, catalog: Option<&str>, schema: Option<&str>) -> Result<Vec<(TableName, String)>>;

    /// Runs `query` in a read-only transaction of its own, and streams its result. After an error, the connection must be dropped.
    ///
    /// `table` is the table whose columns it selects, if there is one.
    async fn read(&mut self, query: &str, table: Option<&TableName>, rows: &mut dyn Rows) -> Result<()>;

    async fn describe(&mut self, table: &TableName) -> Result<Definition>;

    /// What changes when `table`, or for a query the database, is replaced by another of the same name.
    async fn identity(&mut self, table: Option<&TableName>) -> Result<String>;

    /// What `SELECT *` does not return of `table`, and the remedy.
    async fn hidden(&mut self, table: &TableName) -> Result<Option<Doubt>>;

    async fn clock(&mut self) -> Result<i64>;

    /// How far the default time zone of the server's sessions is ahead of UTC.
    async fn zone_offset(&mut self) -> Result<i64>;

    /// Why this connection cannot see all open transactions that matter for `kind`. It precedes the next two calls.
    async fn blind_spots(&mut self, kind: CursorKind) -> Result<Vec<Doubt>>;

    /// The work of other sessions that can still write a row with a cursor from before this call.
    async fn running(&mut self, kind: CursorKind) -> Result<Vec<Open>>;

    /// The transactions with uncommitted rows that `running` no longer lists.
    async fn uncommitted(&mut self) -> Result<Vec<Open>>;
}

/// Receives the result of a query.
#[async_trait]
pub(super) trait Rows: Send {
    fn begin(&mut self, columns: Vec<Column>) -> Result<()>;

    async fn push(&mut self, cells: Vec<Cell>) -> Result<()>;
}

/// A result that is small enough to keep.
#[derive(Default)]
pub(super) struct Collected {
    pub(super) columns: Vec<Column>,
    pub(super) rows: Vec<Vec<Cell>>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) kind: ColumnType,
    pub(super) is_required: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum ColumnType {
    /// Its cells are values of this type.
    Plain(Type),
    /// `digits` is the precision and the scale, if the type has them. Only PostgreSQL's `numeric` follows `numeric.mapping`.
    Decimal {
        digits: Option<(i32, i32)>,
        is_mapped: bool,
    },
    Date,
    Time,
    Timestamp {
        has_zone: bool,
    },
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Cell {
    Value(Value),
    /// The text of a decimal.
    Number(String),
    /// Since 1970, or since midnight for a time.
    Micros(i64),
    /// MySQL's `0000-00-00`.
    ZeroDate,
    /// Why no field can hold it.
    Unreadable(&'static str),
}

/// The first part of a cursor, which decides what a poll must wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CursorKind {
    Counter,
    Clock,
}

/// What the catalog says about the way in which a table gets its rows.
#[derive(Debug, Default)]
pub(super) struct Definition {
    /// The columns that the server fills.
    pub(super) generated: Vec<(String, Generator)>,
    pub(super) doubt: Option<Doubt>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Generator {
    Counter,
    /// A sequence that caches values, cycles or descends.
    UnorderedCounter,
    Clock,
}

/// A reason why a row could appear below the offset (P3), or not at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Doubt {
    pub(super) reason: &'static str,
    pub(super) remedy: &'static str,
}

/// A transaction or statement of another session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Open {
    /// Identifies it until it ends, in words that lead an operator to it.
    pub(super) name: String,
    /// No later than its start, if the server shows that.
    pub(super) started: Option<i64>,
}

impl Doubt {
    pub(super) const REPLICA: Self = Self {
        reason: "the rows are replicated from another server, whose open transactions are not visible here",
        remedy: "poll the server that is written to, or use a timestamp mode with a timestamp.delay.interval.ms above the lag and the \
            longest transaction",
    };
    pub(super) const NO_PRIVILEGE: Self =
        Self { reason: "the user cannot see the transactions of other users", remedy: "grant PROCESS on *.* to the user" };
    pub(super) const UNORDERED_COUNTER: Self = Self {
        reason: "the sequence of the incrementing column caches values, cycles or descends",
        remedy: "alter the sequence to CACHE 1 NO CYCLE",
    };
    pub(super) const DERIVED: Self = Self {
        reason: "a query or view can return a row later than its cursor was written, for example after a join or filter starts to match",
        remedy: "make sure that such a change also advances the cursor, and that the database assigns the cursor",
    };
    pub(super) const FOREIGN: Self =
        Self { reason: "the table's storage does not show its open transactions", remedy: "poll the table that has the rows" };
}

#[async_trait]
impl Rows for Collected {
    fn begin(&mut self, columns: Vec<Column>) -> Result<()> {
        self.columns = columns;
        Ok(())
    }

    async fn push(&mut self, cells: Vec<Cell>) -> Result<()> {
        self.rows.push(cells);
        Ok(())
    }
}

pub(super) async fn connect(url: &Url) -> Result<Box<dyn Server>> {
    Ok(match Connection::open(url).await? {
        #[cfg(feature = "postgres")]
        Connection::Postgres(connection) => Box::new(super::postgres::Postgres::new(connection.session).await?),
        #[cfg(feature = "mysql")]
        Connection::MySql(connection, ..) => Box::new(super::mysql::MySql::new(connection, &url.parameters).await?),
    })
}
