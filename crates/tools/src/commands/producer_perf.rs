//! `milena producer-perf`, `kafka-producer-perf-test`.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use milena_client::{Delivery, Producer, ProducerConfig, ProducerRecord};
use tokio::sync::mpsc;

use crate::arguments::{pair, regex_problem, renamed};
use crate::connect::{Connection, setup};
use crate::context::Context;
use crate::failure::{Failure, Result, usage};
use crate::latency::Latencies;
use crate::pace::Pace;
use crate::{files, progress};

/// Random payloads are consecutive pieces of a pool. It is larger than a batch, so compression finds no repetition.
const POOL_BYTES: usize = 2 << 20;
const MAX_RECORD_BYTES: i64 = 256 << 20;
const DEFAULT_TRANSACTION_MS: u64 = 3000;

/// Measure the throughput and latency of producing.
#[derive(Debug, clap::Parser)]
#[command(group = clap::ArgGroup::new("payload").required(true))]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// The topic to send to.
    #[arg(long)]
    topic: String,
    /// How many records to send.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    num_records: u64,
    /// Records per second; -1 is unlimited.
    #[arg(long, value_name = "RATE")]
    throughput: f64,
    /// Send random letters of this size.
    #[arg(long, value_name = "BYTES", group = "payload", value_parser = clap::value_parser!(u32).range(1..=MAX_RECORD_BYTES))]
    record_size: Option<u32>,
    /// Send lines of this file, chosen at random.
    #[arg(long, value_name = "FILE", group = "payload")]
    payload_file: Option<PathBuf>,
    /// Send each record's number.
    #[arg(long, group = "payload")]
    payload_monotonic: bool,
    /// A regular expression that separates the file's payloads instead of line ends.
    #[arg(long, value_name = "REGEX", conflicts_with_all = ["record_size", "payload_monotonic"])]
    payload_delimiter: Option<String>,
    /// Producer options.
    #[arg(long, value_name = "NAME=VALUE", num_args = 1.., value_parser = pair)]
    command_property: Vec<(String, String)>,
    /// Also print a summary without this many records at the start.
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    warmup_records: u64,
    /// How often to print progress.
    #[arg(long, value_name = "MS", default_value_t = 5000, value_parser = clap::value_parser!(u64).range(1..))]
    reporting_interval: u64,
    #[arg(long, hide = true, num_args = 1.., value_parser = pair)]
    producer_props: Vec<(String, String)>,
    #[arg(long = "producer.config", hide = true)]
    producer_config: Option<PathBuf>,
    #[arg(long, hide = true)]
    print_metrics: bool,
    /// Send in transactions with this ID.
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// Send in transactions, and commit each after this time. The default is 3000 with a transactional ID.
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..))]
    transaction_duration_ms: Option<u64>,
}

enum Payloads {
    Random { pool: Vec<u8>, size: usize },
    Chosen(Vec<Vec<u8>>),
    Monotonic(String),
}

struct Sent {
    at: Instant,
    bytes: usize,
    delivery: Delivery,
}

/// The acknowledged records of a period.
struct Period {
    start: Instant,
    bytes: u64,
    latencies: Latencies,
}

pub(crate) async fn run(mut arguments: Arguments, context: &mut Context) -> Result<()> {
    if arguments.print_metrics {
        return usage("--print-metrics is not supported: it prints the metrics of the Java client");
    }
    if arguments.warmup_records >= arguments.num_records {
        return usage("--warmup-records must be less than --num-records");
    }
    let payloads = Payloads::new(&arguments)?;
    let connection = &mut arguments.connection;
    connection.command_config =
        renamed(context, ["--command-config", "--producer.config"], connection.command_config.take(), arguments.producer_config.take())?;
    let (current, old) = (std::mem::take(&mut arguments.command_property), std::mem::take(&mut arguments.producer_props));
    let properties = renamed(context, ["--command-property", "--producer-props"], current, old)?;
    let mut settings = connection.settings(context, &properties)?;
    settings.set_default("client.id", "perf-producer-client");
    settings.set("transactional.id", arguments.transactional_id.as_ref());
    if arguments.transaction_duration_ms.is_some() {
        settings.set_default("transactional.id", format!("performance-producer-{:016x}", fastrand::u64(..)));
    }
    let duration = Duration::from_millis(arguments.transaction_duration_ms.unwrap_or(DEFAULT_TRANSACTION_MS));
    let transaction = settings.get("transactional.id").map(|_| duration);
    let producer = Producer::new(settings.configure::<ProducerConfig>(context).await?).map_err(setup)?;
    if transaction.is_some() {
        producer.init_transactions().await?;
    }
    if arguments.warmup_records > 0 {
        outln!(
            context,
            "Warmup first {} records. Steady state results will print after the complete test summary.",
            arguments.warmup_records
        );
    }
    // Bounded by the producer's buffer, because the receiver runs whenever the sender yields.
    let (sender, receiver) = mpsc::unbounded_channel();
    let result = tokio::try_join!(send(&arguments, &producer, payloads, transaction, sender), measure(&arguments, receiver, context));
    if result.is_err() && transaction.is_some() {
        // Otherwise the transaction would block readers until it times out. The first error is the one to report.
        drop(producer.close().await);
    }
    result.map(drop)
}

/// Sends all records, in transactions of the given duration if there is one.
async fn send(
    arguments: &Arguments,
    producer: &Producer,
    mut payloads: Payloads,
    transaction: Option<Duration>,
    sent: mpsc::UnboundedSender<Sent>,
) -> Result<()> {
    let (pace, mut began) = (Pace::new(arguments.throughput), None);
    for number in 0..arguments.num_records {
        pace.wait(number).await;
        let (payload, at) = (payloads.get(number), Instant::now());
        if transaction.is_some() && began.is_none() {
            producer.begin_transaction()?;
            began = Some(at);
        }
        let delivery = producer.send(ProducerRecord::new(&arguments.topic).value(payload)).await?;
        // The receiver ends early only with an error, which cancels this future.
        let _ = sent.send(Sent { at, bytes: payload.len(), delivery });
        if began.take_if(|began| Some(at - *began) >= transaction).is_some() {
            producer.commit_transaction().await?;
        }
    }
    Ok(if began.is_some() { producer.commit_transaction().await } else { producer.flush().await }?)
}

async fn measure(arguments: &Arguments, mut records: mpsc::UnboundedReceiver<Sent>, context: &mut Context) -> Result<()> {
    let bar = progress::bar(context, arguments.num_records, "records");
    let (mut whole, mut window, mut steady) = (Period::new(Instant::now()), Period::new(Instant::now()), None);
    let mut arrived = Vec::new();
    while records.recv_many(&mut arrived, usize::MAX).await > 0 {
        for Sent { at, bytes, delivery } in arrived.drain(..) {
            delivery.await?;
            let now = Instant::now();
            if arguments.warmup_records > 0 && whole.latencies.count == arguments.warmup_records {
                steady = Some(Period::new(at));
            }
            for period in [&mut whole, &mut window].into_iter().chain(&mut steady) {
                period.bytes += bytes as u64;
                period.latencies.add(now - at);
            }
            if now - window.start >= Duration::from_millis(arguments.reporting_interval) {
                bar.suspend(|| {
                    outln!(context, "{}.", window.rates("", 1));
                    context.flush()
                })?;
                window = Period::new(now);
            }
        }
        bar.set_position(whole.latencies.count);
    }
    drop(bar);
    for (period, label) in [(whole, "")].into_iter().chain(steady.map(|steady| (steady, " steady state"))) {
        let [p50, p95, p99, p999] = [0.5, 0.95, 0.99, 0.999].map(|fraction| period.latencies.percentile_ms(fraction));
        outln!(context, "{}, {p50} ms 50th, {p95} ms 95th, {p99} ms 99th, {p999} ms 99.9th.", period.rates(label, 2));
    }
    Ok(())
}

impl Period {
    fn new(start: Instant) -> Self {
        Self { start, bytes: 0, latencies: Latencies::default() }
    }

    fn rates(&self, label: &str, decimals: usize) -> String {
        let (seconds, count) = (self.start.elapsed().as_secs_f64(), self.latencies.count);
        let (rate, megabytes) = (count as f64 / seconds, self.bytes as f64 / f64::from(1 << 20) / seconds);
        let (average, max) = (self.latencies.average_ms(), self.latencies.percentile_ms(1.0) as f64);
        format!(
            "{count}{label} records sent, {rate:.1} records/sec ({megabytes:.2} MB/sec), {average:.decimals$} ms avg latency, {max:.decimals$} ms max latency"
        )
    }
}

impl Payloads {
    fn new(arguments: &Arguments) -> Result<Self> {
        if let Some(size) = arguments.record_size.map(|size| size as usize) {
            return Ok(Self::Random { pool: random_letters(POOL_BYTES + size), size });
        }
        let Some(path) = &arguments.payload_file else { return Ok(Self::Monotonic(String::new())) };
        let delimiter = regex::Regex::new(arguments.payload_delimiter.as_deref().unwrap_or(r"\r\n|\n|\r"));
        let delimiter = delimiter.map_err(|error| Failure::Usage(format!("--payload-delimiter: {}", regex_problem(&error))))?;
        let payloads: Vec<Vec<u8>> = delimiter.split(&files::text(path)?).filter(|payload| !payload.is_empty()).map(Vec::from).collect();
        if payloads.is_empty() { Err(files::invalid(path, "the file has no payloads")) } else { Ok(Self::Chosen(payloads)) }
    }

    fn get(&mut self, number: u64) -> &[u8] {
        match self {
            Self::Random { pool, size } => &pool[(number as usize).wrapping_mul(*size) % POOL_BYTES..][..*size],
            Self::Chosen(payloads) => &payloads[fastrand::usize(..payloads.len())],
            Self::Monotonic(text) => {
                *text = number.to_string();
                text.as_bytes()
            }
        }
    }
}

pub(super) fn random_letters(count: usize) -> Vec<u8> {
    let mut letters = vec![0; count];
    fastrand::fill(&mut letters);
    letters.iter_mut().for_each(|byte| *byte = b'A' + *byte % 26);
    letters
}
