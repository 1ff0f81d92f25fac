//! Signals, and the list of tables that they have asked to copy.

use std::collections::VecDeque;

use milena_connect_api::support::stable_hash;
use milena_connect_api::{Error, Json, Result};
use regex::Regex;
use serde::{Deserialize, Serialize};

use super::settings::whole_name;
use super::table::TableName;

/// These bound the size of the offset.
const MAX_PENDING_SIGNALS: usize = 64;
const MAX_SIGNAL_BYTES: usize = 8192;
const MAX_AGENDA_BYTES: usize = 512 << 10;
const NO_TRUNCATION: &str =
    "a signal cannot truncate; with faithful.copy, set repair.request; otherwise empty the copies and leave truncate out";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Signal {
    pub(super) id: String,
    pub(super) kind: String,
    /// JSON text.
    pub(super) data: String,
}

/// A table that an incremental snapshot has yet to finish.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) table: TableName,
    /// An SQL condition from the signal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) filter: Option<String>,
    /// `Chunk::cursor` of the last chunk that was sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cursor: Option<String>,
    /// `Chunk::ordering` of that chunk. Earlier releases did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) ordering: Option<Ordering>,
    /// Whether a truncation has yet to be sent before its rows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) truncates: bool,
    /// Whether it sends only one row, which adds new columns to the table's copies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_sample: bool,
    /// Before its truncation, the request that reads all rows without sending them, to see that they can be read.
    #[serde(skip)]
    pub(super) trial: Option<Box<Request>>,
}

/// Identifies the order of a table's rows, in which alone a cursor has a meaning.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ordering(String);

/// It is part of the offset.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Agenda {
    /// Signals wait here for the end of their transaction, or of the initial snapshot.
    pub(super) pending: VecDeque<Signal>,
    pub(super) requests: VecDeque<Request>,
    pub(super) paused: bool,
    /// The next offset of the signal topic.
    pub(super) topic_offset: Option<i64>,
    /// Identifies the topic that the offset belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) topic: Option<String>,
}

impl Signal {
    /// The tables that it names, if it is a `stop-snapshot`.
    pub(super) fn stopped_tables(&self) -> Vec<Regex> {
        let data = serde_json::from_str(&self.data).ok().filter(|_| self.kind == "stop-snapshot");
        data.and_then(|data| patterns(&data).ok()).unwrap_or_default()
    }
}

impl Request {
    pub(crate) fn new(table: TableName) -> Self {
        Self { table, filter: None, cursor: None, ordering: None, truncates: false, is_sample: false, trial: None }
    }

    pub(super) fn is_whole(&self) -> bool {
        self.filter.is_none() && !self.is_sample
    }

    /// The request to continue with when the table has `ordering`. It starts over unless its cursor is known to have the same.
    pub(crate) fn in_order(&self, ordering: &Ordering) -> Self {
        if self.cursor.is_none() || self.ordering.as_ref() == Some(ordering) {
            return self.clone();
        }
        let reason = if self.ordering.is_some() { "its key has changed" } else { "an earlier release did not store its key" };
        tracing::info!(table = ?self.table.to_string(), reason, "incremental_snapshot_restarted");
        Self { cursor: None, ..self.clone() }
    }
}

impl Ordering {
    /// `parts` has whatever decides the order, such as the name, type and collation of each key column.
    pub(crate) fn new(parts: &[String]) -> Self {
        Self(format!("{:016x}", stable_hash(parts.iter().map(String::as_bytes))))
    }
}

impl Agenda {
    /// The tables of an incremental snapshot that Debezium has left unfinished start over.
    pub(super) fn of_debezium(offset: &Json) -> Self {
        const MEMBER: &str = "incremental_snapshot_collections";
        let Some(text) = offset[MEMBER].as_str() else { return Self::default() };
        let entries: Vec<(String, Json)> = match serde_json::from_str::<Vec<Json>>(text) {
            Ok(entries) => {
                let id = |entry: &Json| entry[format!("{MEMBER}_id")].as_str().unwrap_or_default().to_owned();
                entries.iter().map(|entry| (id(entry), entry[format!("{MEMBER}_additional_condition")].clone())).collect()
            }
            Err(_) => text.split(',').map(|name| (name.to_owned(), Json::Null)).collect(),
        };
        let signal = |(name, filter): (String, Json)| {
            let data = serde_json::json!({ "data-collections": [regex::escape(&name.replace('"', ""))], "additional-condition": filter });
            Signal { id: "debezium-offset".to_owned(), kind: "execute-snapshot".to_owned(), data: data.to_string() }
        };
        Self { pending: entries.into_iter().map(signal).collect(), ..Self::default() }
    }

    pub(super) fn receive(&mut self, signal: Signal) -> Result<()> {
        // Debezium's own watermarks.
        if signal.kind.starts_with("snapshot-window-") {
            return Ok(());
        }
        if self.pending.len() >= MAX_PENDING_SIGNALS || signal.id.len() + signal.kind.len() + signal.data.len() > MAX_SIGNAL_BYTES {
            return Err(Error::data(format_args!("at most {MAX_PENDING_SIGNALS} signals of {MAX_SIGNAL_BYTES} bytes each can wait")));
        }
        self.pending.push_back(signal);
        self.check_size().inspect_err(|_| drop(self.pending.pop_back()))
    }

    /// `captured` are the tables that can be copied. After an error, nothing
    /// has changed.
    pub(super) fn apply(&mut self, signal: &Signal, captured: &[TableName]) -> Result<()> {
        let data: Json = match signal.data.trim() {
            "" => Json::Null,
            text => serde_json::from_str(text).map_err(|error| Error::data(format_args!("its data is not JSON: {error}")))?,
        };
        match signal.kind.as_str() {
            "execute-snapshot" => {
                let count = self.requests.len();
                self.requests.extend(requests(&data, captured)?);
                self.check_size().inspect_err(|_| self.requests.truncate(count))?;
            }
            "stop-snapshot" => {
                let patterns = patterns(&data)?;
                self.requests.retain(|request| !patterns.is_empty() && !patterns.iter().any(|it| it.is_match(&request.table.to_string())));
                self.paused &= !self.requests.is_empty();
            }
            "pause-snapshot" => self.paused = !self.requests.is_empty(),
            "resume-snapshot" => self.paused = false,
            "log" => tracing::info!(text = ?data["message"].as_str(), "signal_message"),
            _ => return Err(Error::data("its type is not execute-snapshot, stop-snapshot, pause-snapshot, resume-snapshot or log")),
        }
        Ok(())
    }

    /// An offset that the worker cannot store would fail the task at the same signal after each restart.
    fn check_size(&self) -> Result<()> {
        let stored = Json::from(serde_json::to_string(self).map_err(Error::failed)?).to_string();
        if stored.len() <= MAX_AGENDA_BYTES {
            return Ok(());
        }
        Err(Error::data(format_args!(
            "the waiting signals, tables and filters would exceed {MAX_AGENDA_BYTES} bytes; send fewer at a time"
        )))
    }
}

fn requests(data: &Json, captured: &[TableName]) -> Result<Vec<Request>> {
    if !matches!(data["truncate"], Json::Null | Json::Bool(false)) {
        return Err(Error::data(NO_TRUNCATION));
    }
    let mut filters = Vec::new();
    let conditions = Option::<Vec<Json>>::deserialize(&data["additional-conditions"]).map_err(Error::data)?;
    for condition in conditions.unwrap_or_default() {
        let filter = condition["filter"].as_str().ok_or_else(|| Error::data("an additional condition has no filter"))?;
        filters.push((pattern(&condition["data-collection"])?, filter.to_owned()));
    }
    let mut requests = Vec::<Request>::new();
    for pattern in patterns(data)? {
        let mut tables = captured.iter().filter(|table| pattern.is_match(&table.to_string())).peekable();
        tables.peek().ok_or_else(|| Error::data(format_args!("no captured table matches {pattern}")))?;
        for table in tables.filter(|table| requests.iter().all(|request| request.table != **table)).collect::<Vec<_>>() {
            let own = filters.iter().find(|(pattern, _)| pattern.is_match(&table.to_string())).map(|(_, filter)| filter.as_str());
            let filter = own.or(data["additional-condition"].as_str()).filter(|filter| !filter.trim().is_empty());
            requests.push(Request { filter: filter.map(str::to_owned), ..Request::new(table.clone()) });
        }
    }
    if requests.is_empty() { Err(Error::data("it has no data-collections")) } else { Ok(requests) }
}

fn patterns(data: &Json) -> Result<Vec<Regex>> {
    let listed = Option::<Vec<Json>>::deserialize(&data["data-collections"]).map_err(Error::data)?;
    listed.unwrap_or_default().iter().map(pattern).collect()
}

/// A name with quoted parts is literal.
fn pattern(json: &Json) -> Result<Regex> {
    let text = json.as_str().ok_or_else(|| Error::data("a data collection must be a string"))?;
    if text.contains('"') { whole_name(&regex::escape(&text.replace('"', ""))) } else { whole_name(text) }
}
