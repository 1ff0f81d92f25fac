//! One table or the query: its cursor, and the queries that read its new rows.

use std::sync::Arc;

use milena_connect_api::support::stable_hash;
use milena_connect_api::{Error, Json, Result, SourceBatch, SourceOffsets, Value};
use tokio::sync::mpsc::Sender;

use super::batch::{self, Batcher};
use super::cursor::{self, Cursor, Ordering};
use super::options::{INCREMENTING, Mode, Settings, TIMESTAMP};
use super::selection;
use super::server::{Cell, Collected, Column, ColumnType, Definition, Doubt, Generator, Server};
use crate::capture::table::TableName;

const SECOND: i64 = 1_000_000;
/// Less than the difference between any two time zones.
const MAX_LATENESS: i64 = 600 * SECOND;
/// The member of an offset with a hash of the database, and of the table's identity or the query.
const ORIGIN: &str = "origin";
/// The member of an offset with [`Feed::highest_left`].
const HIGHEST_LEFT: &str = "highest_left";

const NULLABLE: Doubt = Doubt {
    reason: "a column of the cursor can be null, and such rows are never read",
    remedy: "make it NOT NULL, or list a second timestamp column that is",
};
const APPLICATION_COUNTER: Doubt = Doubt {
    reason: "the database does not assign the incrementing column, so a new row can have a lower value than an earlier one",
    remedy: "use an identity or AUTO_INCREMENT column, or change capture",
};
const APPLICATION_CLOCK: Doubt = Doubt {
    reason: "the database does not assign the timestamp column, so a row can have a time from before its transaction",
    remedy: "let a default or trigger assign it, or set timestamp.delay.interval.ms above the writers' delay and clock error",
};
const LATE_ROW: Doubt = Doubt {
    reason: "a new row has a time long before the previous poll, so a row that commits late can be missed",
    remedy: "set db.timezone to the zone of the sessions that write the column, or timestamp.delay.interval.ms above their delay",
};

pub(super) struct Feed {
    pub(super) settings: Arc<Settings>,
    /// `None` for the query.
    pub(super) table: Option<TableName>,
    /// Names it in messages.
    pub(super) subject: String,
    pub(super) topic: Arc<str>,
    pub(super) ordering: Ordering,
    /// That of the last row sent.
    cursor: Cursor,
    /// What follows `FROM`.
    from: String,
    /// The highest ID that the table had after it had lost the cursor's. A row between the two is new, and would never be read.
    highest_left: Option<i64>,
    /// The time up to which the previous poll has read all rows.
    read_through: Option<i64>,
    has_late_rows: bool,
    /// What the cursor was read from. Confluent's offsets lack it.
    origin: Option<String>,
}

impl Feed {
    pub(super) fn new(settings: Arc<Settings>, table: Option<TableName>) -> Result<Self> {
        let dialect = settings.url.dialect;
        let prefix = settings.config.get("topic.prefix").unwrap_or_default();
        let (subject, topic, from) = match &table {
            Some(name) => {
                let from = format!("{}.{}", dialect.quote(&name.namespace)?, dialect.quote(&name.table)?);
                (format!("table {:?}", name.to_string()), format!("{prefix}{}", name.table), from)
            }
            // The line break ends a comment.
            None => ("the query".to_owned(), prefix.to_owned(), format!("({}\n) AS polled", settings.query.as_deref().unwrap_or_default())),
        };
        let ordering = Ordering::new(dialect, Vec::new(), None, settings.conversions.zone)?;
        Ok(Self {
            settings,
            table,
            subject,
            topic: topic.into(),
            ordering,
            cursor: Cursor::default(),
            from,
            highest_left: None,
            read_through: None,
            has_late_rows: false,
            origin: None,
        })
    }

    /// Finds the cursor's columns and the stored offset. Returns why rows could be missed.
    pub(super) async fn open(&mut self, server: &mut dyn Server, offsets: &SourceOffsets) -> Result<Vec<Doubt>> {
        if let Some(table) = &self.table
            && let Some(Doubt { reason, remedy }) = server.hidden(table).await?
        {
            tracing::warn!(subject = self.subject, reason, remedy, "source_data_hidden");
        }
        if self.settings.mode == Mode::Bulk {
            return Ok(Vec::new());
        }
        let columns = collect(server, &format!("SELECT * FROM {} LIMIT 0", self.from), self.table.as_ref()).await?.columns;
        let definition = match &self.table {
            Some(table) => server.describe(table).await?,
            None => Definition { generated: Vec::new(), doubt: Some(Doubt::DERIVED) },
        };
        self.ordering = self.choose_ordering(&columns, &definition)?;
        if let Some(offset) = self.partitions().iter().find_map(|partition| offsets.get(partition)) {
            self.cursor = self.ordering.resume(offset)?;
            self.highest_left = offset[HIGHEST_LEFT].as_i64();
            self.origin = offset[ORIGIN].as_str().map(str::to_owned);
        }
        self.check_origin(server).await?;
        // The writers may have another zone than the server, so one that the user has chosen is not doubted.
        let has_default_zone = self.settings.config.get("db.timezone").is_none();
        let has_local_time = self.ordering.timestamps.iter().any(|column| column.kind == ColumnType::Timestamp { has_zone: false });
        if has_default_zone && has_local_time && server.zone_offset().await? != 0 {
            return Err(Error::config(
                "the timestamp column has no time zone, and the server's is not UTC; set db.timezone to the zone in which the column is written",
            ));
        }
        self.doubts(&definition)
    }

    /// Applies `timestamp.initial` if there is no offset, and returns the offset to store.
    pub(super) async fn start_at_initial_timestamp(&mut self, server: &mut dyn Server) -> Result<Option<SourceOffsets>> {
        let config = &self.settings.config;
        if !self.settings.mode.has_timestamp() || self.cursor.timestamp.is_some() || config.get("timestamp.initial").is_none() {
            return Ok(None);
        }
        let instant = match config.number::<i64>("timestamp.initial")? {
            // A column with whole seconds gives a later row the start of this second.
            -1 => server.clock().await?.div_euclid(SECOND) * SECOND - 1,
            millis => millis * 1000,
        };
        self.cursor = Cursor { timestamp: Some(self.ordering.zone.clock(instant)), id: None };
        self.offsets(self.cursor).map(Some)
    }

    pub(super) fn offsets(&self, cursor: Cursor) -> Result<SourceOffsets> {
        let (mut offsets, mut offset) = (SourceOffsets::default(), self.ordering.offset(cursor)?);
        offset[ORIGIN] = self.origin.clone().into();
        if let Some(highest) = self.highest_left.filter(|_| cursor == self.cursor) {
            offset[HIGHEST_LEFT] = highest.into();
        }
        offsets.set(self.partitions().swap_remove(0), offset);
        Ok(offsets)
    }

    /// It only warns, because a restored database or a rewritten table has the same rows under another identity.
    async fn check_origin(&mut self, server: &mut dyn Server) -> Result<()> {
        let identity = server.identity(self.table.as_ref()).await?;
        let origin = format!("{:016x}", stable_hash([identity.as_bytes(), self.from.as_bytes()]));
        if self.origin.as_ref().is_some_and(|earlier| *earlier != origin) && self.cursor != Cursor::default() {
            let reason = "the database or the query is another one, or the table was recreated, truncated or rewritten";
            let remedy = "if its rows are other ones, reset the offset; rows up to the offset are not read";
            tracing::warn!(subject = self.subject, reason, remedy, "source_origin_changed");
        }
        self.origin = Some(origin);
        Ok(())
    }

    pub(super) async fn copy_all(&self, server: &mut dyn Server, batches: &Sender<SourceBatch>) -> Result<()> {
        let query = self.settings.query.clone().unwrap_or_else(|| format!("SELECT * FROM {}", self.from));
        let query = format!("{query}\n{}", self.settings.config.get("query.suffix").unwrap_or_default());
        Batcher::new(self, batches).copy(server, &query).await.map(drop)
    }

    /// The highest ID, if it is above the cursor. Fails if the IDs have started again.
    pub(super) async fn last_new_id(&mut self, server: &mut dyn Server, batches: &Sender<SourceBatch>) -> Result<Option<i64>> {
        let last = self.highest_id(server, "TRUE").await?;
        let Some(offset) = self.cursor.id else { return Ok(last) };
        let key = self.ordering.sort_key()?;
        if let Some(left) = self.highest_left
            && let Some(id) = self.highest_id(server, &format!("{key} > {left} AND {key} <= {offset}")).await?
        {
            return Err(Error::failed(format_args!(
                "a new row has the ID {id}, which the offset {offset} has passed, so the IDs have started again; stop the connector, \
                 and reset or set its offset"
            )));
        }
        let highest = last.unwrap_or(i64::MIN);
        if highest < offset && self.highest_left.is_none_or(|left| highest < left) {
            self.highest_left = Some(highest);
            let mut batch = SourceBatch::default();
            batch.offsets = self.offsets(self.cursor)?;
            batch.commit = true;
            batch::send(batches, batch).await?;
        }
        Ok(last.filter(|last| *last > offset))
    }

    async fn highest_id(&self, server: &mut dyn Server, condition: &str) -> Result<Option<i64>> {
        let query = format!("SELECT max({}) FROM {} WHERE {condition}", self.ordering.sort_key()?, self.from);
        let cell = collect(server, &query, None).await?.rows.into_iter().flatten().next();
        cell.filter(|cell| *cell != Cell::Value(Value::Null)).as_ref().map(cursor::integer).transpose()
    }

    pub(super) async fn copy_through_id(&mut self, server: &mut dyn Server, id: i64, batches: &Sender<SourceBatch>) -> Result<()> {
        self.copy_through(server, Cursor { timestamp: None, id: Some(id) }, batches).await
    }

    /// Copies the rows whose timestamps were assigned before the instant `horizon`.
    ///
    /// The bound is one to two seconds earlier. A column or writer can cut a later time to the start of its second, and a server takes
    /// the time of a transaction a moment before it lists that transaction.
    pub(super) async fn copy_before(&mut self, server: &mut dyn Server, horizon: i64, batches: &Sender<SourceBatch>) -> Result<()> {
        let clock = self.ordering.zone.earliest_clock(horizon - SECOND);
        self.copy_through(server, Cursor { timestamp: Some(clock.div_euclid(SECOND) * SECOND - 1), id: None }, batches).await
    }

    async fn copy_through(&mut self, server: &mut dyn Server, mut bound: Cursor, batches: &Sender<SourceBatch>) -> Result<()> {
        self.check_origin(server).await?;
        // A plain `LIMIT` could end among the rows of one cursor (P2).
        if let Some(limit) = self.settings.row_limit {
            let query = format!("{} LIMIT 1 OFFSET {}", self.select(bound)?, limit - 1);
            let last = collect(server, &query, None).await?;
            if let Some(cells) = last.rows.first() {
                bound = self.ordering.places(&last.columns)?.cursor(cells)?;
            }
        }
        let last = Batcher::new(self, batches).copy(server, &self.select(bound)?).await?;
        self.cursor = last.unwrap_or(self.cursor);
        self.highest_left.take_if(|_| last.is_some());
        let lateness = self.read_through.zip(last.and_then(|last| last.timestamp)).map(|(through, newest)| through.saturating_sub(newest));
        if lateness > Some(MAX_LATENESS) && !std::mem::replace(&mut self.has_late_rows, true) {
            super::reader::report(Some(&self.subject), LATE_ROW);
        }
        self.read_through = bound.timestamp;
        Ok(())
    }

    fn select(&self, bound: Cursor) -> Result<String> {
        let (after, through) = (self.ordering.after(self.cursor)?, self.ordering.through(bound)?);
        Ok(format!("SELECT * FROM {} WHERE {after} AND {through} ORDER BY {}", self.from, self.ordering.sort_key()?))
    }

    /// Offsets are stored under the first. Confluent's source has also used the others.
    fn partitions(&self) -> Vec<Json> {
        let Some(table) = &self.table else { return vec![serde_json::json!({ "query": "query" })] };
        let names = selection::qualified_names(&self.settings, table).into_iter();
        let qualified = names.map(|name| serde_json::json!({ "protocol": "1", "table": name }));
        qualified.chain([serde_json::json!({ "table": table.table })]).collect()
    }

    fn choose_ordering(&self, columns: &[Column], definition: &Definition) -> Result<Ordering> {
        let Settings { config, mode, url, conversions, .. } = &*self.settings;
        let names = self.table.as_ref().map(|table| selection::qualified_names(&self.settings, table)).unwrap_or_default();
        let mut timestamps = Vec::new();
        if mode.has_timestamp() {
            for name in TIMESTAMP.columns(config, &names)? {
                timestamps.push(find(columns, &name)?);
            }
        }
        let mut id = None;
        if mode.has_incrementing() {
            let counter = definition.generated.iter().find(|(_, generator)| *generator != Generator::Clock);
            id = Some(match (&INCREMENTING.columns(config, &names)?[..], counter) {
                ([name], _) | ([], Some((name, _))) => find(columns, name)?,
                _ => {
                    return Err(Error::config(format_args!(
                        "{} must name one column, unless the database generates one",
                        INCREMENTING.name
                    )));
                }
            });
        }
        Ordering::new(url.dialect, timestamps, id, conversions.zone)
    }

    fn doubts(&self, definition: &Definition) -> Result<Vec<Doubt>> {
        let Ordering { timestamps, id, .. } = &self.ordering;
        // The catalog does not describe the columns of a query or view.
        if definition.doubt == Some(Doubt::DERIVED) {
            return Ok(vec![Doubt::DERIVED]);
        }
        let has_required_timestamp = timestamps.iter().any(|column| column.is_required);
        let nullable = id.iter().find(|column| !column.is_required).or(timestamps.first().filter(|_| !has_required_timestamp));
        if let Some(column) = nullable.filter(|_| self.settings.config.flag("validate.non.null")) {
            return Err(Error::config(format_args!(
                "the column {:?} can be null, and such rows would never be read; make it NOT NULL, or set validate.non.null=false",
                column.name
            )));
        }
        let generator = |column: &Column| definition.generated.iter().find(|(name, _)| *name == column.name).map(|(_, it)| *it);
        let assignment = match id.as_ref().filter(|_| timestamps.is_empty()).map(generator) {
            None => timestamps.iter().any(|column| generator(column) != Some(Generator::Clock)).then_some(APPLICATION_CLOCK),
            Some(Some(Generator::Counter)) => None,
            Some(Some(Generator::UnorderedCounter)) => Some(Doubt::UNORDERED_COUNTER),
            Some(Some(Generator::Clock) | None) => Some(APPLICATION_COUNTER),
        };
        Ok([definition.doubt, nullable.map(|_| NULLABLE), assignment].into_iter().flatten().collect())
    }
}

async fn collect(server: &mut dyn Server, query: &str, table: Option<&TableName>) -> Result<Collected> {
    let mut collected = Collected::default();
    server.read(query, table, &mut collected).await?;
    Ok(collected)
}

/// A name in another case counts only if no column has the exact one.
fn find(columns: &[Column], name: &str) -> Result<Column> {
    let exact = columns.iter().find(|column| column.name == name);
    let found = exact.or_else(|| columns.iter().find(|column| column.name.eq_ignore_ascii_case(name)));
    found.cloned().ok_or_else(|| {
        let names = Vec::from_iter(columns.iter().map(|column| &column.name));
        Error::config(format_args!("there is no column {name:?} among {names:?}"))
    })
}
