//! `milena consumer-perf`, `kafka-consumer-perf-test`.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use chrono::{DateTime, Local};
use milena_client::{Consumer, ConsumerConfig, RebalanceKind};

use super::perf_flags::Flags;
use crate::arguments::renamed;
use crate::connect::{Connection, Settings, setup};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::progress;

const COLUMNS: &str =
    "data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, rebalance.time.ms, fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec";
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// Measure the throughput of consuming.
#[derive(Debug, clap::Parser)]
#[command(group = clap::ArgGroup::new("source").required(true))]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// The topic to read.
    #[arg(long, group = "source")]
    topic: Option<String>,
    /// Read the topics that match this regular expression.
    #[arg(long, value_name = "REGEX", group = "source")]
    include: Option<String>,
    /// The group to join [default: a new one].
    #[arg(long)]
    group: Option<String>,
    /// Start at the end where the group has no offset, instead of at the first record.
    #[arg(long)]
    from_latest: bool,
    /// max.partition.fetch.bytes
    #[arg(long, value_name = "BYTES")]
    fetch_size: Option<u32>,
    #[command(flatten)]
    flags: Flags,
}

/// The totals at one moment.
#[derive(Clone, Copy)]
struct Totals {
    time: DateTime<Local>,
    bytes: u64,
    records: u64,
    rebalancing: Duration,
}

/// The time spent without an assignment, and since when that has been the case.
type Rebalancing = Arc<Mutex<(Duration, Option<Instant>)>>;

pub(crate) async fn run(mut arguments: Arguments, context: &mut Context) -> Result<()> {
    let wanted = arguments.flags.wanted_records(context)?;
    let config = settings(&mut arguments, context)?.configure::<ConsumerConfig>(context).await?;
    let mut consumer = Consumer::new(config).map_err(setup)?;
    let rebalancing = track_rebalances(&mut consumer);
    match (&arguments.topic, &arguments.include) {
        (Some(topic), _) => consumer.subscribe([topic.as_str()])?,
        (None, pattern) => consumer.subscribe_regex(pattern.as_deref().expect("the parser requires --topic or --include"))?,
    }
    if !arguments.flags.hide_header {
        outln!(context, "{}, {COLUMNS}", if arguments.flags.show_detailed_stats { "time, threadId" } else { "start.time, end.time" });
    }
    context.flush()?;
    let read = consume(&arguments, &mut consumer, wanted, &rebalancing, context).await;
    let (read, ()) = (read?, consumer.close().await?);
    if read >= wanted {
        Ok(())
    } else {
        Err(Failure::Partial(format!("read only {read} of {wanted} records; none arrived for {} ms (--timeout)", arguments.flags.timeout)))
    }
}

fn settings(arguments: &mut Arguments, context: &mut Context) -> Result<Settings> {
    let connection = &mut arguments.connection;
    connection.command_config = renamed(
        context,
        ["--command-config", "--consumer.config"],
        connection.command_config.take(),
        arguments.flags.consumer_config.take(),
    )?;
    let mut settings = connection.settings(context, &arguments.flags.command_property)?;
    settings.set("group.id", arguments.group.as_ref());
    settings.set("auto.offset.reset", arguments.from_latest.then_some("latest"));
    settings.set("max.partition.fetch.bytes", arguments.fetch_size);
    settings.set("receive.buffer.bytes", arguments.flags.socket_buffer_size);
    settings.set_default("group.id", format!("perf-consumer-{}", fastrand::u32(..)));
    settings.set_default("auto.offset.reset", "earliest");
    settings.set_default("isolation.level", "read_uncommitted");
    settings.set_default("client.id", "perf-consumer-client");
    Ok(settings)
}

fn track_rebalances(consumer: &mut Consumer) -> Rebalancing {
    let rebalancing: Rebalancing = Arc::new(Mutex::new((Duration::ZERO, Some(Instant::now()))));
    let shared = rebalancing.clone();
    consumer.on_rebalance(move |rebalance| {
        let (total, since) = &mut *shared.lock().expect("nothing panics under this lock");
        match rebalance.kind() {
            RebalanceKind::Assigned => *total += since.take().map_or(Duration::ZERO, |since| since.elapsed()),
            _ => *since = Some(Instant::now()),
        }
        std::future::ready(Ok(()))
    });
    rebalancing
}

async fn consume(
    arguments: &Arguments,
    consumer: &mut Consumer,
    wanted: u64,
    rebalancing: &Rebalancing,
    context: &mut Context,
) -> Result<u64> {
    let bar = progress::bar(context, wanted, "records");
    let start = Totals { time: Local::now(), bytes: 0, records: 0, rebalancing: Duration::ZERO };
    let (mut totals, mut reported, mut last_record) = (start, start, Instant::now());
    let interval_ms = arguments.flags.reporting_interval.unwrap_or(5000);
    while totals.records < wanted && last_record.elapsed() <= Duration::from_millis(arguments.flags.timeout) {
        let records = consumer.poll(POLL_TIMEOUT).await?;
        if !records.is_empty() {
            last_record = Instant::now();
        }
        totals.records += records.len() as u64;
        totals.bytes += records.iter().map(|it| (it.key().map_or(0, <[u8]>::len) + it.value().map_or(0, <[u8]>::len)) as u64).sum::<u64>();
        totals.time = Local::now();
        totals.rebalancing = rebalancing.lock().expect("nothing panics under this lock").0;
        bar.set_position(totals.records);
        if arguments.flags.show_detailed_stats && (totals.time - reported.time).num_milliseconds().unsigned_abs() >= interval_ms {
            bar.suspend(|| {
                outln!(context, "{}, 0, {}", totals.time.format(&arguments.flags.date_format), figures(&reported, &totals));
                context.flush()
            })?;
            reported = totals;
        }
    }
    drop(bar);
    if !arguments.flags.show_detailed_stats {
        outln!(
            context,
            "{}, {}, {}",
            start.time.format(&arguments.flags.date_format),
            totals.time.format(&arguments.flags.date_format),
            figures(&start, &totals)
        );
    }
    Ok(totals.records)
}

/// The amounts are totals; the rates and times are those between `from` and `to`.
fn figures(from: &Totals, to: &Totals) -> String {
    let megabytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    let (elapsed, rebalancing) = ((to.time - from.time).to_std().unwrap_or_default(), to.rebalancing - from.rebalancing);
    let fetching = elapsed.saturating_sub(rebalancing);
    let rates =
        |time: Duration| [megabytes(to.bytes - from.bytes), (to.records - from.records) as f64].map(|it| it / time.as_secs_f64().max(1e-6));
    let ([mb_rate, rate], [fetch_mb_rate, fetch_rate]) = (rates(elapsed), rates(fetching));
    let (total, rebalance_ms, fetch_ms) = (megabytes(to.bytes), rebalancing.as_millis(), fetching.as_millis());
    format!("{total:.4}, {mb_rate:.4}, {}, {rate:.4}, {rebalance_ms}, {fetch_ms}, {fetch_mb_rate:.4}, {fetch_rate:.4}", to.records)
}

/// Translates a pattern of Java's `SimpleDateFormat`.
pub(super) fn strftime(pattern: &str) -> std::result::Result<String, String> {
    const FIELDS: [(&str, &str); 9] =
        [("yyyy", "%Y"), ("yy", "%y"), ("MM", "%m"), ("dd", "%d"), ("HH", "%H"), ("mm", "%M"), ("ss", "%S"), ("SSS", "%3f"), ("Z", "%z")];
    let tokens = regex::Regex::new("'[^']*'|y+|M+|d+|H+|m+|s+|S+|(?s:.)").expect("the pattern is valid");
    let translate = |token: &str| match FIELDS.iter().find(|(java, _)| *java == token) {
        Some((_, field)) => Ok((*field).to_owned()),
        None if token.starts_with(|first: char| first.is_ascii_alphabetic()) => Err(format!("'{token}' is not supported")),
        None => Ok(token.trim_matches('\'').replace('%', "%%")),
    };
    tokens.find_iter(pattern).map(|token| translate(token.as_str())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn date_patterns_are_translated_or_rejected() {
        assert_eq!(strftime("yyyy-MM-dd'T'HH:mm:ss.SSS %").unwrap(), "%Y-%m-%dT%H:%M:%S.%3f %%");
        assert!(strftime("EEE").is_err() && strftime("MMM").is_err());
    }
}
