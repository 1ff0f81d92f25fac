//! `milena share-consumer-perf`, `kafka-share-consumer-perf-test`.

use std::time::{Duration, Instant};

use chrono::{DateTime, Local};
use milena_client::{ShareConsumer, ShareConsumerConfig, ShareRecord};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::perf_flags::Flags;
use crate::arguments::renamed;
use crate::connect::{Connection, Settings, setup};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::progress;

const HEADER: &str = "start.time, end.time, data.consumed.in.MB, MB.sec, nMsg.sec, data.consumed.in.nMsg, fetch.time.ms";
const TICK: Duration = Duration::from_millis(100);

/// Measure the throughput of a share group.
#[derive(Debug, clap::Parser)]
#[command(after_help = "A new group starts at the end of the topic. To read existing records, first run:\n  \
    milena configs --alter --group perf-share-consumer --add-config share.auto.offset.reset=earliest")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// The topic to read.
    #[arg(long)]
    topic: String,
    /// The share group to join [default: perf-share-consumer].
    #[arg(long)]
    group: Option<String>,
    /// How many share consumers to run.
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1000))]
    threads: u16,
    /// fetch.max.bytes
    #[arg(long, value_name = "BYTES")]
    fetch_size: Option<u32>,
    /// Also print the totals of each consumer.
    #[arg(long)]
    show_consumer_stats: bool,
    #[command(flatten)]
    flags: Flags,
}

/// The totals at one moment.
#[derive(Clone, Copy)]
struct Totals {
    time: DateTime<Local>,
    bytes: u64,
    records: u64,
}

/// The result of one poll: the consumer's index, and the bytes and the number of its records.
type Polled = (usize, u64, u64);

pub(crate) async fn run(mut arguments: Arguments, context: &mut Context) -> Result<()> {
    let wanted = arguments.flags.wanted_records(context)?;
    let settings = settings(&mut arguments, context)?;
    let config = settings.configure::<ShareConsumerConfig>(context).await?;
    let client_id = |index: usize| match (settings.get("client.id").unwrap_or_default(), arguments.threads) {
        (id, 1) => id.to_owned(),
        (id, _) => format!("{id}-{}", index + 1),
    };
    if !arguments.flags.hide_header {
        outln!(context, "{HEADER}");
    }
    context.flush()?;
    let (start, stop, mut consumers) = (Totals { time: Local::now(), bytes: 0, records: 0 }, watch::Sender::new(()), JoinSet::new());
    let (sender, mut polls) = mpsc::channel(arguments.threads.into());
    for index in 0..arguments.threads.into() {
        let mut consumer = ShareConsumer::new(config.clone().set("client.id", client_id(index)).map_err(setup)?).map_err(setup)?;
        consumer.subscribe([arguments.topic.as_str()])?;
        consumers.spawn(consume(index, consumer, sender.clone(), stop.subscribe()));
    }
    drop(sender);
    let counted = count(&arguments, wanted, start, &mut polls, stop, context).await;
    drop(polls);
    let closed: milena_client::Result<()> = consumers.join_all().await.into_iter().collect();
    let (each, end) = counted?;
    closed?;
    for (index, totals) in each.iter().enumerate().filter(|_| arguments.show_consumer_stats) {
        let figures = figures(&arguments, &start, &Totals { time: end, ..*totals });
        outln!(context, "Share consumer {} having client id {} consumption metrics- {figures}", index + 1, client_id(index));
    }
    let (bytes, records) = each.iter().fold((0, 0), |sum, totals| (sum.0 + totals.bytes, sum.1 + totals.records));
    outln!(context, "{}", figures(&arguments, &start, &Totals { time: end, bytes, records }));
    if records >= wanted {
        return Ok(());
    }
    Err(Failure::Partial(format!("read only {records} of {wanted} records; none arrived for {} ms (--timeout)", arguments.flags.timeout)))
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
    settings.set("fetch.max.bytes", arguments.fetch_size);
    settings.set("receive.buffer.bytes", arguments.flags.socket_buffer_size);
    settings.set_default("group.id", "perf-share-consumer");
    settings.set_default("client.id", "perf-share-consumer-client");
    Ok(settings)
}

/// Accepts records until the sender of `stop` is dropped. An error is sent too, so that it ends the whole test.
async fn consume(
    index: usize,
    mut consumer: ShareConsumer,
    polls: mpsc::Sender<milena_client::Result<Polled>>,
    mut stop: watch::Receiver<()>,
) -> milena_client::Result<()> {
    loop {
        let records = tokio::select! {
            biased;
            _ = stop.changed() => break,
            records = consumer.poll(Duration::MAX) => records,
        };
        let size = |record: &ShareRecord| (record.key().map_or(0, <[u8]>::len) + record.value().map_or(0, <[u8]>::len)) as u64;
        let polled = records.map(|records| {
            let polled = (index, records.iter().map(size).sum(), records.len() as u64);
            records.into_iter().for_each(ShareRecord::accept);
            polled
        });
        if polls.send(polled).await.is_err() {
            break;
        }
    }
    drop(polls);
    consumer.close().await
}

/// Returns the totals of each consumer, and when the test ended.
async fn count(
    arguments: &Arguments,
    wanted: u64,
    start: Totals,
    polls: &mut mpsc::Receiver<milena_client::Result<Polled>>,
    stop: watch::Sender<()>,
    context: &mut Context,
) -> Result<(Vec<Totals>, DateTime<Local>)> {
    let (bar, interval_ms) = (progress::bar(context, wanted, "records"), arguments.flags.reporting_interval.unwrap_or(5000));
    let mut each = vec![start; arguments.threads.into()];
    let (mut reported, mut read, mut last_record, mut stop) = (each.clone(), 0, Instant::now(), Some(stop));
    loop {
        if read >= wanted || last_record.elapsed() > Duration::from_millis(arguments.flags.timeout) {
            // Records that the consumers accept until they notice are still counted.
            drop(stop.take());
        }
        let (index, bytes, records) = match tokio::time::timeout(TICK, polls.recv()).await {
            Ok(Some(polled)) => polled?,
            Ok(None) => return Ok((each, Local::now())),
            Err(_) => continue,
        };
        each[index] = Totals { time: Local::now(), bytes: each[index].bytes + bytes, records: each[index].records + records };
        (read, last_record) = (read + records, Instant::now());
        bar.set_position(read);
        if arguments.flags.show_detailed_stats && (each[index].time - reported[index].time).num_milliseconds().unsigned_abs() >= interval_ms
        {
            bar.suspend(|| {
                outln!(context, "{} for share consumer {}", figures(arguments, &reported[index], &each[index]), index + 1);
                context.flush()
            })?;
            reported[index] = each[index];
        }
    }
}

/// The amounts are totals; the rates and the time are those between `from` and `to`.
fn figures(arguments: &Arguments, from: &Totals, to: &Totals) -> String {
    let megabytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    let elapsed = (to.time - from.time).to_std().unwrap_or_default();
    let [mb_rate, rate] =
        [megabytes(to.bytes - from.bytes), (to.records - from.records) as f64].map(|it| it / elapsed.as_secs_f64().max(1e-6));
    let [start, end] = [from, to].map(|totals| totals.time.format(&arguments.flags.date_format));
    format!("{start}, {end}, {:.4}, {mb_rate:.4}, {rate:.4}, {}, {}", megabytes(to.bytes), to.records, elapsed.as_millis())
}
