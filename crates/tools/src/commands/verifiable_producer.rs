//! `milena verifiable-producer`, `kafka-verifiable-producer`.

use std::path::PathBuf;
use std::time::Instant;

use milena_client::{Delivery, Producer, ProducerConfig, ProducerRecord};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::arguments::renamed;
use crate::connect::{Connection, setup};
use crate::context::Context;
use crate::failure::{Failure, Result, exception};
use crate::pace::Pace;
use crate::signals::Signals;
use crate::time::now_ms;

/// Send consecutive integers, and print the outcome of each as a line of JSON.
#[derive(Debug, clap::Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// The topic to send to.
    #[arg(long)]
    topic: String,
    /// How many records to send; -1 is unlimited.
    #[arg(long, value_name = "COUNT", default_value_t = -1)]
    max_messages: i64,
    /// Records per second; -1 is unlimited.
    #[arg(long, value_name = "RATE", default_value_t = -1)]
    throughput: i32,
    /// The producer's acks.
    #[arg(long, value_parser = ["-1", "0", "1"])]
    acks: Option<String>,
    /// The timestamp of the first record, in milliseconds since the epoch. Later ones advance with the clock.
    #[arg(long, value_name = "MS")]
    message_create_time: Option<i64>,
    /// Send PREFIX.0, PREFIX.1 and so on.
    #[arg(long, value_name = "PREFIX")]
    value_prefix: Option<i32>,
    /// Cycle through this many keys.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    repeating_keys: Option<u64>,
    #[arg(long = "producer.config", hide = true)]
    producer_config: Option<PathBuf>,
}

struct Sent {
    key: Option<String>,
    value: String,
    delivery: milena_client::Result<Delivery>,
}

/// Prints an event with its fields in the given order.
pub(super) fn event(context: &mut Context, timestamp: i64, name: &str, fields: &[(&str, &dyn std::fmt::Display)]) {
    let fields: String = fields.iter().map(|(name, value)| format!(r#","{name}":{value}"#)).collect();
    outln!(context, r#"{{"timestamp":{timestamp},"name":"{name}"{fields}}}"#);
}

pub(crate) async fn run(mut arguments: Arguments, context: &mut Context) -> Result<()> {
    let connection = &mut arguments.connection;
    connection.command_config =
        renamed(context, ["--command-config", "--producer.config"], connection.command_config.take(), arguments.producer_config.take())?;
    let mut settings = connection.settings(context, &[])?;
    settings.set("acks", arguments.acks.as_ref());
    // As in Kafka: a failure is reported instead of being hidden by a retry.
    settings.set_default("retries", 0);
    let producer = Producer::new(settings.configure::<ProducerConfig>(context).await?).map_err(setup)?;
    let (mut signals, start) = (Signals::install()?, Instant::now());
    event(context, now_ms(), "startup_complete", &[]);
    context.flush()?;

    // Bounded by the producer's buffer, because the receiver runs whenever the sender yields.
    let (sender, receiver) = mpsc::unbounded_channel();
    let send = async {
        let stopped = signals.unless_stopped(send_all(&arguments, &producer, sender)).await;
        // Its error is that of a delivery, and each of those is reported.
        let _ = producer.flush().await;
        Ok(stopped)
    };
    let (stopped, (sent, acked)) = tokio::try_join!(send, report(&arguments.topic, receiver, context))?;
    event(context, now_ms(), "shutdown_complete", &[]);
    let average = json!(acked as f64 / start.elapsed().as_secs_f64());
    event(
        context,
        now_ms(),
        "tool_data",
        &[("sent", &sent), ("acked", &acked), ("target_throughput", &arguments.throughput), ("avg_throughput", &average)],
    );
    stopped?;
    if acked == sent { Ok(()) } else { Err(Failure::Partial(format!("{} of {sent} records were not acknowledged", sent - acked))) }
}

async fn send_all(arguments: &Arguments, producer: &Producer, outcomes: mpsc::UnboundedSender<Sent>) {
    let (pace, start_ms) = (Pace::new(arguments.throughput.into()), now_ms());
    for number in 0..u64::try_from(arguments.max_messages).unwrap_or(u64::MAX) {
        pace.wait(number).await;
        let key = arguments.repeating_keys.map(|count| (number % count).to_string());
        let value = arguments.value_prefix.map_or_else(|| number.to_string(), |prefix| format!("{prefix}.{number}"));
        let mut record = ProducerRecord::new(&arguments.topic).value(&value);
        if let Some(key) = &key {
            record = record.key(key);
        }
        if let Some(first) = arguments.message_create_time.filter(|first| *first >= 0) {
            record = record.timestamp(first.saturating_add(now_ms() - start_ms));
        }
        let delivery = producer.send(record).await;
        // The receiver ends early only with an error, which cancels this future.
        let _ = outcomes.send(Sent { key, value, delivery });
    }
}

/// Returns how many records were sent and how many were acknowledged.
async fn report(topic: &str, mut outcomes: mpsc::UnboundedReceiver<Sent>, context: &mut Context) -> Result<(u64, u64)> {
    let (mut sent, mut acked, topic, mut arrived) = (0, 0, json!(topic), Vec::new());
    while outcomes.recv_many(&mut arrived, usize::MAX).await > 0 {
        for Sent { key, value, delivery } in arrived.drain(..) {
            let (key, value) = (Value::from(key), Value::from(value));
            sent += 1;
            match async { delivery?.await }.await {
                Ok(it) => {
                    acked += 1;
                    let offset = it.offset.unwrap_or(-1);
                    event(
                        context,
                        now_ms(),
                        "producer_send_success",
                        &[("key", &key), ("value", &value), ("offset", &offset), ("topic", &topic), ("partition", &it.partition)],
                    );
                }
                Err(error) => {
                    let class = json!(format!(
                        "class org.apache.kafka.common.{}",
                        exception(&error).map_or("KafkaException".to_owned(), |it| format!("errors.{it}"))
                    ));
                    let message = json!(error.to_string());
                    event(
                        context,
                        now_ms(),
                        "producer_send_error",
                        &[("key", &key), ("value", &value), ("topic", &topic), ("exception", &class), ("message", &message)],
                    );
                }
            }
            context.flush()?;
        }
    }
    Ok((sent, acked))
}
