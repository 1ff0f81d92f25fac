//! `milena latency`, `kafka-e2e-latency`.

use std::time::{Duration, Instant};

use milena_client::{Consumer, ConsumerConfig, Producer, ProducerConfig, ProducerRecord, SeekTo, TopicPartition};

use super::producer_perf::random_letters;
use crate::connect::{Connection, setup};
use crate::context::Context;
use crate::failure::{Failure, Result, rejected, usage};
use crate::latency::Latencies;
use crate::progress;

const RECORD_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_PART_BYTES: i64 = 64 << 20;

/// Measure the time from sending a record to receiving it, one record at a time. Nothing else may write to the topic.
#[derive(Debug, clap::Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// The topic to use.
    #[arg(long, required_unless_present = "positional")]
    topic: Option<String>,
    /// How many records to send.
    #[arg(long, value_name = "COUNT", required_unless_present = "positional", value_parser = clap::value_parser!(u64).range(1..))]
    num_records: Option<u64>,
    /// The producer's acks.
    #[arg(long, value_name = "ACKS", required_unless_present = "positional", value_parser = ["1", "all"])]
    producer_acks: Option<String>,
    /// The size of each value.
    #[arg(long, value_name = "BYTES", required_unless_present = "positional", value_parser = clap::value_parser!(u32).range(..=MAX_PART_BYTES))]
    record_size: Option<u32>,
    /// The size of each key [default: no key].
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(..=MAX_PART_BYTES))]
    record_key_size: Option<u32>,
    /// How many headers each record has.
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    num_headers: u16,
    /// The size of each header's name.
    #[arg(long, value_name = "BYTES", default_value_t = 0, requires = "num_headers")]
    record_header_key_size: u16,
    /// The size of each header's value; -1 is null.
    #[arg(long, value_name = "BYTES", default_value_t = 0, requires = "num_headers", value_parser = clap::value_parser!(i32).range(-1..=MAX_PART_BYTES))]
    record_header_size: i32,
    /// The form before Kafka 4.2: BROKERS TOPIC COUNT ACKS SIZE [FILE].
    #[arg(hide = true, num_args = 5..=6, exclusive = true)]
    positional: Vec<String>,
}

pub(crate) async fn run(mut arguments: Arguments, context: &mut Context) -> Result<()> {
    if !arguments.positional.is_empty() {
        context.warn("positional arguments are deprecated; use the options that --help lists");
        let flags = ["--bootstrap-server", "--topic", "--num-records", "--producer-acks", "--record-size", "--command-config"];
        let words = flags.iter().zip(&arguments.positional).map(|(flag, value)| format!("{flag}={value}"));
        let parsed = <Arguments as clap::Parser>::try_parse_from([context.program.clone()].into_iter().chain(words));
        arguments = parsed.or_else(|error| usage(error.to_string().lines().next().unwrap_or_default().trim_start_matches("error: ")))?;
    }
    let (Some(topic), Some(count), Some(size)) = (&arguments.topic, arguments.num_records, arguments.record_size) else {
        unreachable!("the parser requires them without positional arguments")
    };
    let (producer, mut consumer) = connect(&arguments, topic, context).await?;
    let header_name = String::from_utf8(random_letters(arguments.record_header_key_size.into())).expect("letters are UTF-8");
    let header_value = usize::try_from(arguments.record_header_size).ok().map(random_letters);
    let (mut latencies, bar) = (Latencies::default(), progress::bar(context, count, "records"));
    for number in 0..count {
        let (key, value) = (arguments.record_key_size.map(|size| random_letters(size as usize)), random_letters(size as usize));
        let mut record = (0..arguments.num_headers)
            .fold(ProducerRecord::new(topic).value(&value), |it, _| it.header(&header_name, header_value.as_deref()));
        if let Some(key) = &key {
            record = record.key(key);
        }
        let start = Instant::now();
        producer.send(record).await?.await?;
        let received = consumer.poll(RECORD_TIMEOUT).await?;
        let latency = start.elapsed();
        match received.as_slice() {
            [] => return rejected(format!("record {number} did not arrive within {} s", RECORD_TIMEOUT.as_secs())),
            [it] if it.key() == key.as_deref()
                && it.value() == Some(&value)
                && it.headers().count() == usize::from(arguments.num_headers) => {}
            _ => return rejected(format!("the received record is not record {number}; is another producer writing to {topic}?")),
        }
        if number.is_multiple_of(1000) {
            bar.suspend(|| {
                outln!(context, "{number}\t{:.6}", latency.as_secs_f64() * 1000.0);
                context.flush()
            })?;
        }
        latencies.add(latency);
        bar.inc(1);
    }
    drop(bar);
    let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|fraction| latencies.percentile_ms(fraction));
    outln!(context, "Avg latency: {:.4} ms\nPercentiles: 50th = {p50}, 99th = {p99}, 99.9th = {p999}", latencies.average_ms());
    consumer.close().await.map_err(Failure::from)
}

/// The consumer is at the end of every partition.
async fn connect(arguments: &Arguments, topic: &str, context: &mut Context) -> Result<(Producer, Consumer)> {
    let mut settings = arguments.connection.settings(context, &[])?;
    // The file is for both clients, so only an option that neither knows deserves a warning.
    let (consumer_config, consumer_warnings) = settings.configure_quietly::<ConsumerConfig>(context.mode)?;
    settings.set("acks", arguments.producer_acks.as_ref());
    settings.set_default("linger.ms", 0);
    let (producer_config, producer_warnings) = settings.configure_quietly::<ProducerConfig>(context.mode)?;
    producer_warnings.iter().filter(|warning| consumer_warnings.contains(warning)).for_each(|warning| context.warn(warning));
    settings.check_bootstrap(context).await?;
    let (producer, mut consumer) = (Producer::new(producer_config).map_err(setup)?, Consumer::new(consumer_config).map_err(setup)?);
    let partitions: Vec<_> =
        (0..).take(producer.partition_count(topic).await? as usize).map(|index| TopicPartition::new(topic, index)).collect();
    consumer.assign(partitions.clone())?;
    for (partition, end) in consumer.end_offsets(&partitions).await? {
        consumer.seek(&partition, SeekTo::Offset(end))?;
    }
    Ok((producer, consumer))
}
