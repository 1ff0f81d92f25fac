//! Polls for records, filters them and prints them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use milena_client::{Consumer, ConsumerRecord, SeekTo, TopicPartition};
use milena_fields::{FieldFilter, Verdict};
use milena_support::CollectByInsert;

use super::formatter::{Formatter, contents};
use super::range::POSITION_INTERVAL;
use super::source::{self, Extent};
use super::{Arguments, follower};
use crate::connect::Settings;
use crate::context::{Context, Mode};
use crate::failure::{Failure, Result};
use crate::schemas::{Converted, Decoder, Notation, SchemaNames};

/// After this long without a record, the tool checks that the cluster is still there. The consumer itself retries silently.
const POLL_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Printer<'a> {
    pub(super) settings: &'a Settings,
    pub(super) formatter: Formatter,
    pub(super) decoder: Option<Decoder>,
    pub(super) filter: Option<FieldFilter>,
    /// Whether a record that cannot be formatted is skipped.
    pub(super) skips: bool,
    pub(super) counts: Counts,
}

#[derive(Default)]
pub(super) struct Counts {
    /// The records that count towards `--max-messages`.
    processed: u64,
    unmatched: u64,
    /// Those of `unmatched` in which the filter could not look for a field.
    not_json: u64,
    has_unknown_fields: bool,
}

enum Fault {
    /// The record is at fault, so it may be skipped.
    Record(String),
    Registry(Failure),
}

impl Printer<'_> {
    pub(super) async fn print_all(
        &mut self,
        consumer: &mut Consumer,
        arguments: &Arguments,
        mut extent: Extent,
        context: &mut Context,
    ) -> Result<()> {
        // As in Kafka, a negative limit is no limit.
        let limit = arguments.max_messages.and_then(|limit| u64::try_from(limit).ok()).unwrap_or(u64::MAX);
        let idle = arguments.idle_limit();
        let stops = matches!(extent, Extent::Until(_));
        let longest_poll = match extent {
            Extent::Until(_) => POSITION_INTERVAL,
            Extent::Following(_) => follower::UPDATE_INTERVAL,
            Extent::Unbounded => POLL_TIMEOUT,
        };
        let (mut last_record, mut last_check) = (Instant::now(), Instant::now());
        while self.counts.processed < limit {
            if let Extent::Following(follower) = &mut extent {
                follower.update(consumer).await?;
            }
            if let Extent::Until(ends) = &mut extent
                && ends.reached(consumer).await?
            {
                source::warn_of_other_members(consumer, arguments, self.settings, context).await?;
                source::warn_of_open_transactions(consumer, ends, self.settings, context).await?;
                break;
            }
            let timeout = idle.map_or(longest_poll, |idle| idle.saturating_sub(last_record.elapsed()).min(longest_poll));
            let mut records = match &extent {
                Extent::Following(follower) if follower.is_empty() => {
                    context.unless_unread(tokio::time::sleep(timeout)).await.map(|()| Vec::new())?
                }
                _ => context.unless_unread(consumer.poll(timeout)).await??,
            };
            if records.is_empty() {
                let is_idle = idle.is_some_and(|idle| last_record.elapsed() >= idle);
                if !is_idle && last_check.max(last_record).elapsed() < POLL_TIMEOUT {
                    continue;
                }
                match (is_idle, self.settings.unreachable(context.mode).await?) {
                    (true, None) if stops => return Err(Failure::Partial("--timeout-ms passed before the end".to_owned())),
                    (true, None) => break,
                    (true, Some(unreachable)) => return Err(Failure::Partial(format!("records may be missing: {unreachable}"))),
                    (false, Some(unreachable)) => context.warn(format!("{unreachable}; retrying")),
                    (false, None) if stops && consumer.assignment().is_empty() => {
                        context.warn("the group has assigned no partition to this consumer; waiting");
                    }
                    (false, None) => {}
                }
                last_check = Instant::now();
                continue;
            }
            let within = if let Extent::Until(ends) = &extent { ends.split(&mut records) } else { records.len() };
            let (written, result) = self.print(&records[..within], limit, context);
            rewind(consumer, &records[written..])?;
            result?;
            if self.filter.is_some() {
                // Without a match, no write would notice that the reader has exited.
                context.check_reader()?;
            }
            last_record = Instant::now();
        }
        Ok(())
    }

    /// Returns how many of `records` are done with. After a failed write, it is unknown which of them arrived, so none is.
    fn print(&mut self, records: &[ConsumerRecord], limit: u64, context: &mut Context) -> (usize, Result<()>) {
        let mut outcome = (records.len(), Ok(()));
        let mut line = Vec::new();
        for (index, record) in records.iter().enumerate() {
            if self.counts.processed >= limit {
                outcome.0 = index;
                break;
            }
            line.clear();
            let problem = match self.format_if_matching(record, &mut line) {
                Ok(verdict) => {
                    context.write(&line);
                    self.counts.add(verdict, record, context);
                    if verdict == Verdict::Match {
                        self.warn_of_unknown_field(record, context);
                    }
                    continue;
                }
                Err(Fault::Record(problem)) => problem,
                Err(Fault::Registry(failure)) => {
                    outcome = (index, Err(failure));
                    break;
                }
            };
            let problem = format!("cannot format offset {} of {}-{}: {problem}", record.offset(), record.topic(), record.partition());
            if !self.skips {
                // Kafka's tool counts the record at which it fails.
                self.counts.processed += u64::from(context.mode == Mode::Kafka);
                outcome = (index, Err(Failure::Rejected(problem)));
                break;
            }
            self.counts.add(if self.filter.is_some() { Verdict::NoMatch } else { Verdict::Match }, record, context);
            context.warn(problem);
        }
        context.flush().map_or_else(|failure| (0, Err(failure)), |()| outcome)
    }

    fn warn_of_unknown_field(&mut self, record: &ConsumerRecord, context: &mut Context) {
        let decoder = self.decoder.as_ref().filter(|_| !self.counts.has_unknown_fields);
        let Some(field) = decoder.and_then(|decoder| decoder.unknown_field(record)) else { return };
        self.counts.has_unknown_fields = true;
        let place = format!("offset {} of {}", record.offset(), record.topic_partition());
        context.warn(format!(
            "{place} has {field}, which the .proto file lacks; the output omits all such fields, so use the producer's file"
        ));
    }

    fn format_if_matching(&self, record: &ConsumerRecord, line: &mut Vec<u8>) -> std::result::Result<Verdict, Fault> {
        let decode = |notation| match &self.decoder {
            Some(decoder) => decoder.decode(record, notation).map_err(Fault::Registry)?.map_err(Fault::Record),
            None => Ok(Converted::default()),
        };
        if let Some(filter) = &self.filter {
            let shown = if filter.has_texts() { decode(Notation::Text)? } else { Converted::default() };
            let numeric = if filter.has_numbers() { decode(Notation::Numbers)? } else { Converted::default() };
            let verdict =
                filter.examine_with_headers(contents(record, &shown), contents(record, &numeric), &Vec::from_iter(record.headers()));
            if verdict != Verdict::Match {
                return Ok(verdict);
            }
        }
        let decoded = decode(Notation::Output)?;
        let schemas = match (&self.formatter, &self.decoder) {
            (Formatter::Json, Some(decoder)) => decoder.schema_names(record).map_err(Fault::Registry)?,
            _ => SchemaNames::default(),
        };
        self.formatter.format_decoded(record, &decoded, schemas, None, line).map_err(Fault::Record)?;
        Ok(Verdict::Match)
    }

    pub(super) fn summarize(&self, context: &mut Context) {
        let Counts { processed, unmatched, not_json, .. } = self.counts;
        let matches = match (&self.filter, not_json) {
            (None, _) => String::new(),
            (Some(_), 0) => format!(": {processed} matched"),
            (Some(_), _) => format!(": {processed} matched, {not_json} not JSON"),
        };
        context.note(format!("Processed a total of {} messages{matches}", processed + unmatched));
    }
}

impl Counts {
    fn add(&mut self, verdict: Verdict, record: &ConsumerRecord, context: &mut Context) {
        if verdict == Verdict::NotJson && self.not_json == 0 {
            let place = format!("offset {} of {}", record.offset(), record.topic_partition());
            context.warn(format!("{place} is not JSON, so --where finds no field in it; further such records are only counted"));
        }
        self.processed += u64::from(verdict == Verdict::Match);
        self.unmatched += u64::from(verdict != Verdict::Match);
        self.not_json += u64::from(verdict == Verdict::NotJson);
    }
}

/// Moves each partition back to its first record in `records`.
pub(crate) fn rewind(consumer: &mut Consumer, records: &[ConsumerRecord]) -> Result<()> {
    let first: BTreeMap<_, _> =
        records.iter().rev().map(|record| ((record.topic(), record.partition()), record.offset())).collect_by_insert();
    for ((topic, index), offset) in first {
        consumer.seek(&TopicPartition::new(topic, index), SeekTo::Offset(offset))?;
    }
    Ok(())
}
