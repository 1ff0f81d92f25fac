//! Turns the events of the binary log into changes, and tracks the position between and within transactions.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::TryStreamExt;
use milena_connect_api::{Error, Result};
use mysql_async::prelude::Queryable;
use mysql_async::{BinlogStream, BinlogStreamRequest};
use mysql_common::binlog::consts::{EventFlags, EventType};
use mysql_common::binlog::events::{BinlogEventHeader, Event, EventData, QueryEvent, RowsEventData, TableMapEvent};
use mysql_common::io::ParseBuf;

use super::client::{self, error};
use super::rows::{Layout, malformed};
use super::statement::{Statement, classify};
use super::{BinlogPosition, MySql, START_OVER};
use crate::capture::output::{Change, Origin, Output};
use crate::capture::table::{Table, TableName};

/// Asks for a heartbeat every 5 s, and for MariaDB's own GTID events. MySQL 8.4 renamed two of the variables.
const SESSION: &str = "SET @master_heartbeat_period = 5e9 DIV 1, @source_heartbeat_period = 5e9 DIV 1, @source_binlog_checksum = 'ALL', \
    @mariadb_slave_capability = 4";
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// The size of the magic number that starts a file.
const FIRST_EVENT: u32 = 4;
/// Table IDs change with each reopening of a table, so the cache is emptied at this size.
const MAX_CACHED_TABLES: usize = 1024;

const MYSQL_HEARTBEAT_V2: u8 = 41;
/// The text of a statement, a recovery checkpoint, the GTIDs at the start of a file, and the start of encryption.
const MARIADB_INFORMATIONAL: [u8; 4] = [160, 161, 163, 164];
const MARIADB_GTID: u8 = 162;
const GTID_STANDALONE: u8 = 1;
const GTID_PREPARED_XA: u8 = 64;

struct Reader<'a> {
    server: &'a MySql,
    output: &'a mut Output<BinlogPosition>,
    /// By table ID; the layout is `None` for a table that is not captured.
    tables: BTreeMap<u64, (TableMapEvent<'static>, Option<Layout>)>,
    group: Group,
    gtid: Option<String>,
    has_captured_rows: bool,
    /// The number of row and query events since `output.position.pos`.
    events: u64,
    /// The file that the next format description starts.
    next_file: Option<String>,
    /// The largest offset so far in this file, or `u32::MAX` once the offsets have wrapped at 4 GiB.
    highest_offset: u32,
}

/// What the current event belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Group {
    None,
    /// A GTID has been read; one statement follows, unless it begins a transaction.
    Statement,
    Transaction,
    XaTransaction,
}

/// Starts a dump at `position`. Returns it after the file's format description, with the creation time of the file.
pub(super) async fn open(server: &MySql, position: &BinlogPosition) -> Result<(BinlogStream, u32)> {
    let mut connection = client::connect(&server.endpoint).await?;
    connection.query_drop(SESSION).await.map_err(error)?;
    let request = BinlogStreamRequest::new(server.settings.config.number("database.server.id")?);
    let request = request.with_filename(position.file.as_bytes()).with_pos(position.pos.into());
    let mut events = Box::pin(connection.get_binlog_stream(request)).await.map_err(error)?;
    loop {
        let header = next(&mut events).await?.header();
        if header.event_type() != Ok(EventType::FORMAT_DESCRIPTION_EVENT) {
            continue;
        }
        if position.created.is_some_and(|created| created != header.timestamp()) {
            return Err(Error::failed(format_args!("the binary log {} has been reset since the offset; {START_OVER}", position.file)));
        }
        return Ok((events, header.timestamp()));
    }
}

pub(super) async fn read(server: &MySql, output: &mut Output<BinlogPosition>, until: Option<&BinlogPosition>) -> Result<()> {
    let (mut events, _) = open(server, &output.position).await?;
    let (tables, highest_offset) = (BTreeMap::new(), output.position.pos);
    let mut reader = Reader {
        server,
        output,
        tables,
        group: Group::None,
        gtid: None,
        has_captured_rows: false,
        events: 0,
        next_file: None,
        highest_offset,
    };
    while until.is_none_or(|until| reader.output.position.order() < until.order()) {
        let event = reader.output.wait(next(&mut events)).await??;
        let handled = reader.on_event(&event).await;
        let BinlogPosition { file, .. } = &reader.output.position;
        handled.map_err(|error| error.context(format_args!("the event that ends at {file}:{}", event.header().log_pos())))?;
        reader.pass(event.header());
    }
    match (until, &reader.output.position) {
        (Some(until), at) if (at.order(), at.event, at.row) != (until.order(), 0, 0) => {
            Err(Error::retriable("the snapshot is older than the offset"))
        }
        _ => Ok(()),
    }
}

async fn next(events: &mut BinlogStream) -> Result<Event> {
    match tokio::time::timeout(SILENCE_TIMEOUT, events.try_next()).await {
        Ok(Ok(event)) => event.ok_or_else(|| Error::retriable("the server ended the binary log stream")),
        Ok(Err(failure)) => Err(error(failure)),
        Err(_) => Err(Error::retriable(format_args!("no event or heartbeat from the server for {SILENCE_TIMEOUT:?}"))),
    }
}

impl Reader<'_> {
    async fn on_event(&mut self, event: &Event) -> Result<()> {
        let header = event.header();
        match event.read_data().map_err(malformed)? {
            Some(EventData::RotateEvent(rotate)) => self.next_file = Some(rotate.name().into_owned()),
            Some(EventData::FormatDescriptionEvent(_)) => self.on_new_file(header),
            Some(EventData::GtidEvent(gtid)) => {
                let tag = gtid.tag().map(|tag| format!("{}:", tag.as_str())).unwrap_or_default();
                self.begin(Group::Statement, Some(format!("{}:{tag}{}", mysql_common::uuid::Uuid::from_bytes(gtid.sid()), gtid.gno())));
            }
            Some(EventData::AnonymousGtidEvent(_)) => self.begin(Group::Statement, None),
            Some(EventData::QueryEvent(query)) => self.on_query(&query, header)?,
            Some(EventData::TableMapEvent(map)) => self.on_table_map(map)?,
            Some(EventData::RowsEvent(rows)) => self.on_rows(&rows, header).await?,
            Some(EventData::XidEvent(_) | EventData::XaPrepareLogEvent(_)) => self.group = Group::None,
            Some(EventData::IncidentEvent(_)) => return Err(Error::failed(format_args!("the server logged an incident; {START_OVER}"))),
            Some(EventData::TransactionPayloadEvent(_)) => return Err(unreadable("binlog_transaction_compression=ON")),
            Some(EventData::ExecuteLoadQueryEvent(_)) => return Err(unreadable("a binlog_format other than ROW")),
            Some(_) => {}
            None => self.on_vendor_event(header, event.data())?,
        }
        Ok(())
    }

    /// Moves the position past an event that ends a group, or is in none.
    fn pass(&mut self, header: BinlogEventHeader) {
        self.output.set_in_transaction(self.group != Group::None);
        let is_heartbeat = [EventType::HEARTBEAT_EVENT as u8, MYSQL_HEARTBEAT_V2].contains(&header.event_type_raw());
        let end = header.log_pos();
        if is_heartbeat || end == 0 || self.next_file.is_some() || header.flags().contains(EventFlags::LOG_EVENT_ARTIFICIAL_F) {
            return;
        }
        self.highest_offset = if end < self.highest_offset { u32::MAX } else { end };
        if self.group == Group::None && self.highest_offset == end {
            let position = &mut self.output.position;
            (position.pos, position.event, position.row, self.events) = (end, 0, 0, 0);
        }
    }

    fn on_new_file(&mut self, header: BinlogEventHeader) {
        if let Some(file) = self.next_file.take().filter(|file| *file != self.output.position.file) {
            let (server_id, created) = (Some(self.server.server_id), Some(header.timestamp()));
            self.output.position = BinlogPosition { file, pos: FIRST_EVENT, event: 0, row: 0, server_id, created };
            (self.group, self.events, self.highest_offset) = (Group::None, 0, FIRST_EVENT);
        }
    }

    fn on_vendor_event(&mut self, header: BinlogEventHeader, data: &[u8]) -> Result<()> {
        match (header.event_type_raw(), data.split_first_chunk().and_then(|(sequence, rest)| Some((sequence, rest.split_first_chunk()?)))) {
            (MARIADB_GTID, Some((sequence, (domain, [flags, ..])))) => {
                let gtid = format!("{}-{}-{}", u32::from_le_bytes(*domain), header.server_id(), u64::from_le_bytes(*sequence));
                let group = match (flags & GTID_STANDALONE, flags & GTID_PREPARED_XA) {
                    (0, 0) => Group::Transaction,
                    (0, _) => Group::XaTransaction,
                    _ => Group::Statement,
                };
                self.begin(group, Some(gtid));
            }
            (kind, _) if kind == MYSQL_HEARTBEAT_V2 || MARIADB_INFORMATIONAL.contains(&kind) => {}
            _ if header.flags().contains(EventFlags::LOG_EVENT_IGNORABLE_F) => {}
            (165..=171, _) => return Err(unreadable("log_bin_compress=ON")),
            (kind, _) => return Err(Error::failed(format_args!("unknown event type {kind}"))),
        }
        Ok(())
    }

    fn begin(&mut self, group: Group, gtid: Option<String>) {
        (self.group, self.gtid, self.has_captured_rows) = (group, gtid, false);
        if self.tables.len() >= MAX_CACHED_TABLES {
            self.tables.clear();
        }
    }

    fn on_query(&mut self, query: &QueryEvent<'_>, header: BinlogEventHeader) -> Result<()> {
        let (sql, is_new) = (query.query(), self.events >= self.output.position.event);
        let statement = classify(&sql, &query.schema());
        let next_group = match (&statement, self.group) {
            (Statement::Begin, _) => Group::Transaction,
            (Statement::BeginXa, _) => Group::XaTransaction,
            (Statement::Commit | Statement::Rollback, _) | (_, Group::Statement) => Group::None,
            (_, group) => group,
        };
        match &statement {
            // The server logs these only if the transaction also used a temporary or non-transactional table.
            Statement::Rollback | Statement::RollbackToSavepoint if self.has_captured_rows => {
                return Err(Error::failed(format_args!("a transaction rolled back changes that it had logged; {START_OVER}")));
            }
            Statement::Write(name) if self.server.captures(name) => return Err(unreadable("a binlog_format other than ROW").context(name)),
            Statement::Truncate(name) | Statement::Define(name) if is_new => {
                let is_captured =
                    if name.table.is_empty() { self.server.captures_database(&name.namespace) } else { self.server.captures(name) };
                if is_captured && matches!(statement, Statement::Truncate(_)) {
                    let table = self.layout_of(name)?;
                    self.output.change(&table, Change::Truncate, self.origin(name, header, 0))?;
                }
                if is_captured && self.server.settings.config.flag("include.schema.changes") {
                    self.output.schema_change(&sql, self.origin(name, header, 0))?;
                }
            }
            _ => {}
        }
        self.group = next_group;
        self.count_event();
        Ok(())
    }

    /// The log has no columns for a truncated table, and its record needs none.
    fn layout_of(&self, name: &TableName) -> Result<Table> {
        Table::new::<BinlogPosition>(&self.server.settings, name.clone(), Vec::new())
    }

    fn on_table_map(&mut self, map: TableMapEvent<'_>) -> Result<()> {
        if matches!(self.group, Group::None | Group::Statement) {
            self.group = Group::Transaction;
        }
        if self.tables.get(&map.table_id()).is_none_or(|(known, _)| *known != map) {
            let name = TableName::new(map.database_name(), map.table_name());
            let layout = self.server.captures(&name).then(|| Layout::new(self.server, name, &map)).transpose()?;
            self.tables.insert(map.table_id(), (map.into_owned(), layout));
        }
        Ok(())
    }

    async fn on_rows(&mut self, rows: &RowsEventData<'_>, header: BinlogEventHeader) -> Result<()> {
        let layout = match self.tables.get(&rows.table_id()) {
            Some((_, layout)) => layout.as_ref(),
            // An event without rows only marks the end of a statement.
            None if rows.rows_data().is_empty() => None,
            None => return Err(Error::failed("its table map is missing; an offset must be at the start of a transaction")),
        };
        self.has_captured_rows |= layout.is_some();
        if let Some(layout) = layout.filter(|_| self.events >= self.output.position.event) {
            let (before, after, table) = (rows.columns_before_image(), rows.columns_after_image(), &layout.table);
            if self.group == Group::XaTransaction {
                return Err(Error::failed(format_args!("an XA transaction changed {}; these are not supported", table.name)));
            }
            let is_partial = before.into_iter().chain(after).any(|columns| columns.count_ones() < table.columns.len());
            if is_partial || matches!(rows, RowsEventData::PartialUpdateRowsEvent(_)) {
                return Err(unreadable("binlog_row_value_options set, or a binlog_row_image other than FULL").context(&table.name));
            }
            let (mut data, mut index) = (ParseBuf(rows.rows_data()), 0);
            while !data.is_empty() {
                let change = match (before.is_some(), after.is_some()) {
                    (true, true) => Change::Update(Some(layout.read(&mut data)?), layout.read(&mut data)?),
                    (true, false) => Change::Delete(layout.read(&mut data)?),
                    (false, _) => Change::Insert(layout.read(&mut data)?),
                };
                if index >= self.output.position.row {
                    self.output.change(table, change, self.origin(&table.name, header, index))?;
                    self.output.position.row = index + 1;
                    // An event can have any number of rows, so a full batch is sent in between.
                    self.output.wait(std::future::ready(())).await?;
                }
                index += 1;
            }
        }
        self.count_event();
        Ok(())
    }

    fn count_event(&mut self) {
        self.events += 1;
        if self.events > self.output.position.event {
            (self.output.position.event, self.output.position.row) = (self.events, 0);
        }
    }

    fn origin(&self, name: &TableName, header: BinlogEventHeader, row: u64) -> Origin {
        let position = &self.output.position;
        // MariaDB 11.4 leaves the offsets within a transaction at zero.
        let start = header.log_pos().checked_sub(header.event_size()).unwrap_or(position.pos);
        let details = vec![
            Some(name.table.as_str()).filter(|table| !table.is_empty()).into(),
            i64::from(header.server_id()).into(),
            self.gtid.clone().into(),
            position.file.as_str().into(),
            i64::from(start).into(),
            i32::try_from(row).ok().into(),
        ];
        Origin { database: name.namespace.clone(), micros: i64::from(header.timestamp()) * 1_000_000, details }
    }
}

fn unreadable(setting: &str) -> Error {
    Error::failed(format_args!("a change was logged with {setting}; {START_OVER}"))
}
