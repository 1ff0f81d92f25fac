//! Searches or tails a topic, and streams the result as lines of JSON.
//!
//! A line has `records`, `progress`, `columns`, `offline` (partitions that are left out), `end` or `error`. A search reads one window of
//! each partition at a time, and `end.cursor` has the offsets that it has not covered. Dropping the receiver cancels it.

use std::sync::Arc;
use std::time::Duration;

use milena_client::{Consumer, ConsumerRecord, IsolationLevel, SeekTo, TopicPartition};
use milena_fields::Column;
use milena_support::CollectByInsert;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use tokio::time::Instant;

use super::decode::Decoders;
use super::filter::{Filter, Search};
use super::outcome::{Outcomes, Unmarked};
use super::page::{Direction, Page, Ranges};
use super::view::{SUMMARY, cells_json, parse_columns, record_json};
use super::{FETCH_WAIT, POLL_TIMEOUT, consumer};
use crate::failure::{Failure, Result};
use crate::registry::Schemas;
use crate::session::Session;
use crate::survey::online;

pub(super) const MAX_PAGE_RECORDS: usize = 500;
/// A search pauses after this time or this many bytes, but not within its first window, so that continuing it always advances.
const SEARCH_TIME: Duration = Duration::from_secs(30);
const SEARCH_BYTES: usize = 1 << 30;
/// Windows grow while reading one takes less time than this.
const WINDOW_TIME: Duration = Duration::from_millis(400);
const MAX_WINDOW_OFFSETS: i64 = 200_000;
const TAIL_TIME: Duration = Duration::from_secs(15 * 60);
const TAIL_FETCH_WAIT: Duration = Duration::from_millis(500);
/// How often a tail looks for new partitions.
const COUNT_INTERVAL: Duration = Duration::from_secs(2);
/// In each `REPORT_INTERVAL`. Further matches are only counted.
const MAX_TAIL_RECORDS: usize = 50;
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// Added to the time of a search or tail for its last window, or for a browser that has stopped reading.
const GRACE: Duration = Duration::from_secs(60);

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Request {
    start: Start,
    /// Each partition ends before its first record at or after this time, in milliseconds since 1970.
    until: Option<i64>,
    partition: Option<i32>,
    #[serde(default)]
    search: Search,
    #[serde(default)]
    decoders: Decoders,
    #[serde(default)]
    committed_only: bool,
    /// The JSON fields to return with each record, separated by commas.
    #[serde(default)]
    columns: String,
    limit: usize,
    /// Partition, first offset and end offset, from the end of an earlier search.
    cursor: Option<Vec<(i32, i64, i64)>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Start {
    Newest,
    Oldest,
    Offset(i64),
    Time(i64),
    Live,
}

#[derive(Debug, Default, Serialize)]
struct Progress {
    /// Records read.
    scanned: i64,
    bytes: usize,
    /// Offsets to search.
    total: i64,
    /// Matches of a tail that were not sent.
    skipped: usize,
    /// Records that did not match, and could not be decoded.
    undecoded: usize,
    /// Why the first of them was not decoded.
    problem: Option<String>,
}

pub(crate) struct Scan {
    topic: String,
    request: Request,
    filter: Arc<Filter>,
    columns: Vec<Column>,
    permit: Arc<OwnedSemaphorePermit>,
    began: Instant,
    consumer: Consumer,
    outcomes: Outcomes,
    remaining: Ranges,
    offline: Vec<i32>,
    progress: Progress,
    reported: Instant,
    lines: mpsc::Sender<Value>,
}

impl Request {
    pub(crate) fn is_live(&self) -> bool {
        self.start == Start::Live
    }
}

impl Scan {
    /// Validates `request` and looks up the offsets to read.
    pub(crate) async fn prepare(
        session: &Session,
        schemas: Schemas,
        topic: String,
        request: Request,
        lines: mpsc::Sender<Value>,
        permit: OwnedSemaphorePermit,
    ) -> Result<Self> {
        if !(1..=MAX_PAGE_RECORDS).contains(&request.limit) {
            return Err(Failure::invalid(format_args!("the limit must be from 1 to {MAX_PAGE_RECORDS}")));
        }
        if request.is_live() && request.until.is_some() {
            return Err(Failure::invalid("a live tail has no end time"));
        }
        let (filter, permit) = (Arc::new(Filter::new(&request.search, request.decoders, schemas)?), Arc::new(permit));
        let columns = parse_columns(&request.columns)?;
        let mut described = session.topic(&topic).await?;
        if let Some(index) = request.partition {
            described.partitions.retain(|partition| partition.index == index);
            if described.partitions.is_empty() {
                return Err(Failure::not_found(format_args!("topic {topic} has no partition {index}")));
            }
        }
        let offline = described.partitions.iter().filter(|it| it.leader.is_none()).map(|it| it.index).collect();
        let isolation = if request.committed_only { IsolationLevel::ReadCommitted } else { IsolationLevel::ReadUncommitted };
        let consumer = consumer(&session.client, isolation, if request.is_live() { TAIL_FETCH_WAIT } else { FETCH_WAIT })?;
        let remaining = ranges(&consumer, &online(&described), &request).await?;
        let progress = Progress { total: remaining.values().map(|range| range.end - range.start).sum(), ..Progress::default() };
        let (began, outcomes) = (Instant::now(), Outcomes::new(&session.client));
        Ok(Self {
            topic,
            request,
            filter,
            columns,
            permit,
            began,
            consumer,
            outcomes,
            remaining,
            offline,
            progress,
            reported: began,
            lines,
        })
    }

    pub(crate) async fn run(mut self, mut session_end: watch::Receiver<()>) {
        let (lines, is_live) = (self.lines.clone(), self.request.is_live());
        let limit = GRACE + if is_live { TAIL_TIME } else { SEARCH_TIME };
        let reading = async {
            let columns = Vec::from_iter(self.columns.iter().map(|column| column.name().to_owned()));
            self.send(json!({ "columns": columns, "offline": self.offline, "progress": self.progress })).await;
            let reason = if is_live { self.tail().await } else { self.search().await }?;
            let cursor: Vec<_> = self.remaining.iter().map(|(partition, range)| (partition, range.start, range.end)).collect();
            Ok::<_, Failure>(json!({ "progress": self.progress, "end": { "reason": reason, "cursor": cursor } }))
        };
        let last = tokio::select! {
            biased;
            () = lines.closed() => return,
            _ = session_end.changed() => json!({ "error": { "status": 401, "message": "the session has ended" } }),
            result = tokio::time::timeout(limit, reading) => match result {
                Ok(Ok(end)) => end,
                Ok(Err(failure)) => json!({ "error": { "status": failure.status.as_u16(), "message": failure.message } }),
                Err(_) => json!({ "error": { "status": 504, "message": format!("reading did not finish within {limit:?}") } }),
            },
        };
        drop(self);
        let _ = lines.send_timeout(last, GRACE).await;
    }

    /// Returns why it stopped.
    async fn search(&mut self) -> Result<&'static str> {
        let direction = if self.request.start == Start::Newest { Direction::NewestFirst } else { Direction::OldestFirst };
        let (mut wanted, mut is_first) = (self.request.limit, true);
        let mut width = i64::try_from(wanted).expect("the limit was validated");
        while !self.remaining.is_empty() {
            if wanted == 0 {
                return Ok("full");
            } else if self.is_over_budget() {
                return Ok("budget");
            }
            let (window_began, mut page) = (Instant::now(), Page::new(direction, wanted, &self.remaining, width));
            self.fill(&mut page, std::mem::take(&mut is_first)).await?;
            let records = self.outcomes.mark(page.finish(&mut self.remaining)).await?;
            wanted -= records.len();
            self.send(json!({ "records": records, "progress": self.progress })).await;
            if window_began.elapsed() < WINDOW_TIME {
                width = (width * 4).min(MAX_WINDOW_OFFSETS);
            }
        }
        Ok("complete")
    }

    async fn fill(&mut self, page: &mut Page<Unmarked>, is_first: bool) -> Result<()> {
        let mut open: Vec<TopicPartition> = page.windows().keys().map(|index| TopicPartition::new(&self.topic, *index)).collect();
        self.consumer.assign(open.clone())?;
        open.iter().try_for_each(|it| self.consumer.seek(it, SeekTo::Offset(page.windows()[&it.partition()].start)))?;
        while !open.is_empty() {
            let mut records = self.consumer.poll(POLL_TIMEOUT).await?;
            records.retain(|record| page.covers(record.partition(), record.offset()));
            for record in self.examine(records).await? {
                // An earlier match may have shrunk the window.
                if page.covers(record.partition(), record.offset()) {
                    page.offer(record.partition(), record.offset(), record.timestamp(), self.summary(&record));
                }
            }
            // A window may end in transaction markers or a compacted gap, so only the position shows that it has been read.
            let (before, mut unfinished) = (open.len(), Vec::new());
            for partition in open {
                let position = self.consumer.position(&partition).await?;
                match (position < page.windows()[&partition.partition()].end, !is_first && self.is_over_budget()) {
                    (true, true) => page.cut(partition.partition(), position),
                    (true, false) => unfinished.push(partition),
                    (false, _) => {}
                }
            }
            open = unfinished;
            if open.len() < before {
                self.consumer.assign(open.clone())?;
            }
            if self.reported.elapsed() > REPORT_INTERVAL {
                self.send(json!({ "progress": self.progress })).await;
            }
        }
        Ok(())
    }

    async fn tail(&mut self) -> Result<&'static str> {
        let ends = std::mem::take(&mut self.remaining);
        self.consumer.assign(ends.keys().map(|index| TopicPartition::new(&self.topic, *index)))?;
        ends.iter()
            .try_for_each(|(index, range)| self.consumer.seek(&TopicPartition::new(&self.topic, *index), SeekTo::Offset(range.end)))?;
        let (mut records, mut counted) = (Vec::new(), Instant::now());
        while self.began.elapsed() < TAIL_TIME {
            if self.request.partition.is_none() && counted.elapsed() >= COUNT_INTERVAL {
                self.add_new_partitions().await?;
                counted = Instant::now();
            }
            let polled = self.consumer.poll(REPORT_INTERVAL).await?;
            for record in self.examine(polled).await? {
                if records.len() < MAX_TAIL_RECORDS {
                    records.push(self.summary(&record));
                } else {
                    self.progress.skipped += 1;
                }
            }
            if self.reported.elapsed() >= REPORT_INTERVAL {
                let records = self.outcomes.mark(std::mem::take(&mut records)).await?;
                self.send(json!({ "records": records, "progress": self.progress })).await;
            }
        }
        Ok("budget")
    }

    /// A tail reads them from their start. While the cluster does not respond, it goes on with the known ones.
    async fn add_new_partitions(&mut self) -> Result<()> {
        let Ok(Ok(count)) = tokio::time::timeout(COUNT_INTERVAL, self.consumer.partition_count(&self.topic)).await else { return Ok(()) };
        let all = (0..count).filter(|index| !self.offline.contains(index)).map(|index| TopicPartition::new(&self.topic, index));
        if all.clone().count() > self.consumer.assignment().len() {
            self.consumer.assign(all)?;
        }
        Ok(())
    }

    /// Counts `records`, and returns those that match.
    async fn examine(&mut self, records: Vec<ConsumerRecord>) -> Result<Vec<ConsumerRecord>> {
        let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        for record in &records {
            let headers: usize = record.headers().map(|(name, value)| name.len() + length(value)).sum();
            self.progress.scanned += 1;
            self.progress.bytes += length(record.key()) + length(record.value()) + headers;
        }
        let selection = self.filter.select(records, &self.permit).await?;
        self.progress.undecoded += selection.undecoded;
        self.progress.problem = self.progress.problem.take().or(selection.reason);
        Ok(selection.matches)
    }

    fn summary(&self, record: &ConsumerRecord) -> Unmarked {
        let mut json = record_json(record, self.request.decoders, &self.filter.schemas, &SUMMARY);
        if !self.columns.is_empty() {
            json["cells"] = cells_json(record, &self.request.decoders.decode(record, &self.filter.schemas), &self.columns);
        }
        if self.request.committed_only { Unmarked::committed(json) } else { Unmarked::new(record, json) }
    }

    fn is_over_budget(&self) -> bool {
        self.began.elapsed() > SEARCH_TIME || self.progress.bytes > SEARCH_BYTES
    }

    async fn send(&mut self, line: Value) {
        // `run` notices a closed channel.
        let _ = self.lines.send(line).await;
        self.reported = Instant::now();
    }
}

/// The offsets to read in each of `partitions`. For a tail, each is an empty range at the end of the log.
async fn ranges(consumer: &Consumer, partitions: &[TopicPartition], request: &Request) -> Result<Ranges> {
    let (firsts, ends) = tokio::try_join!(consumer.beginning_offsets(partitions), consumer.end_offsets(partitions))?;
    let times: Vec<_> = match request.start {
        Start::Time(time) if request.cursor.is_none() => partitions.iter().map(|partition| (partition.clone(), time)).collect(),
        _ => Vec::new(),
    };
    let at_time = consumer.offsets_for_times(times).await?;
    let end_times = Vec::from_iter(partitions.iter().filter_map(|partition| Some((partition.clone(), request.until?))));
    let at_end_time = consumer.offsets_for_times(end_times).await?;
    let cursor: Option<Ranges> =
        request.cursor.as_ref().map(|cursor| cursor.iter().map(|&(index, start, end)| (index, start..end)).collect_by_insert());
    let mut ranges = Ranges::new();
    for (partition, end) in ends {
        let end = at_end_time.get(&partition).and_then(Option::as_ref).map_or(end, |found| found.offset.min(end));
        let wanted = match (&cursor, request.start) {
            (_, Start::Live) => end..end,
            (Some(cursor), _) => cursor.get(&partition.partition()).cloned().unwrap_or(0..0),
            (None, Start::Newest | Start::Oldest) => 0..end,
            (None, Start::Offset(offset)) => offset..end,
            (None, Start::Time(_)) => at_time.get(&partition).and_then(|found| found.as_ref()).map_or(end, |found| found.offset)..end,
        };
        let range = wanted.start.max(firsts.get(&partition).copied().unwrap_or(0))..wanted.end.min(end);
        if !range.is_empty() || request.is_live() {
            ranges.insert(partition.partition(), range);
        }
    }
    Ok(ranges)
}
