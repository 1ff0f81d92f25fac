//! `milena verifiable-consumer`, `kafka-verifiable-consumer`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use milena_client::{Consumer, ConsumerConfig, ConsumerRecord, RebalanceKind};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::console_consumer::rewind;
use super::verifiable_producer::event;
use crate::arguments::{join, renamed};
use crate::connect::{Connection, Settings, setup};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::signals::Signals;
use crate::time::now_ms;

/// Rebalances are printed after the poll in which they happen, so this is how late they can be.
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// Consume a topic in a group, and print assignments, records and commits as lines of JSON.
#[derive(Debug, clap::Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// The topic to read.
    #[arg(long)]
    topic: String,
    /// The group to join.
    #[arg(long, value_name = "GROUP")]
    group_id: String,
    /// group.instance.id
    #[arg(long, value_name = "ID")]
    group_instance_id: Option<String>,
    /// group.protocol
    #[arg(long, value_name = "PROTOCOL", value_parser = ["classic", "consumer"], ignore_case = true)]
    group_protocol: Option<String>,
    /// group.remote.assignor
    #[arg(long, value_name = "NAME")]
    group_remote_assignor: Option<String>,
    /// partition.assignment.strategy
    #[arg(long, value_name = "CLASS")]
    assignment_strategy: Option<String>,
    /// session.timeout.ms
    #[arg(long, value_name = "MS")]
    session_timeout: Option<u32>,
    /// auto.offset.reset [default: earliest]
    #[arg(long, value_name = "POLICY")]
    reset_policy: Option<String>,
    /// Commit periodically instead of after each poll.
    #[arg(long)]
    enable_autocommit: bool,
    /// Exit after this many records; -1 is unlimited.
    #[arg(long, value_name = "COUNT", default_value_t = -1)]
    max_messages: i64,
    /// Print every record.
    #[arg(long)]
    verbose: bool,
    #[arg(long = "consumer.config", hide = true)]
    consumer_config: Option<PathBuf>,
}

/// The time, the event's name and its partitions as JSON.
type Rebalances = mpsc::UnboundedReceiver<(i64, &'static str, String)>;

pub(crate) async fn run(mut arguments: Arguments, context: &mut Context) -> Result<()> {
    let config = settings(&mut arguments, context)?.configure::<ConsumerConfig>(context).await?;
    let mut consumer = Consumer::new(config).map_err(setup)?;
    let (sender, mut rebalances) = mpsc::unbounded_channel();
    consumer.on_rebalance(move |rebalance| {
        let name = if rebalance.kind() == RebalanceKind::Assigned { "partitions_assigned" } else { "partitions_revoked" };
        let partitions =
            rebalance.partitions().iter().map(|it| format!(r#"{{"topic":{},"partition":{}}}"#, json!(it.topic()), it.partition()));
        // The receiver outlives the consumer.
        let _ = sender.send((now_ms(), name, format!("[{}]", join(partitions, ","))));
        std::future::ready(Ok(()))
    });
    let mut signals = Signals::install()?;
    event(context, now_ms(), "startup_complete", &[]);
    consumer.subscribe([arguments.topic.as_str()])?;

    let result = consume(&arguments, &mut consumer, &mut rebalances, &mut signals, context).await;
    let signalled = matches!(result, Err(Failure::Signal(_)));
    if signalled {
        event(context, now_ms(), "shutdown_requested", &[]);
    }
    let closed = consumer.close().await;
    print_rebalances(&mut rebalances, context);
    event(context, now_ms(), "shutdown_complete", &[]);
    // Kafka's tool prints this from its shutdown hook, which also runs after a normal end.
    if !signalled {
        event(context, now_ms(), "shutdown_requested", &[]);
    }
    result.and(closed.map_err(Failure::from))
}

fn settings(arguments: &mut Arguments, context: &mut Context) -> Result<Settings> {
    let connection = &mut arguments.connection;
    connection.command_config =
        renamed(context, ["--command-config", "--consumer.config"], connection.command_config.take(), arguments.consumer_config.take())?;
    let mut settings = connection.settings(context, &[])?;
    settings.set("group.id", Some(&arguments.group_id));
    settings.set("group.instance.id", arguments.group_instance_id.as_ref());
    settings.set("group.protocol", arguments.group_protocol.as_ref().map(|protocol| protocol.to_lowercase()));
    settings.set("group.remote.assignor", arguments.group_remote_assignor.as_ref());
    settings.set("partition.assignment.strategy", arguments.assignment_strategy.as_ref());
    settings.set("session.timeout.ms", arguments.session_timeout);
    settings.set("auto.offset.reset", arguments.reset_policy.as_ref());
    settings.set("enable.auto.commit", Some(arguments.enable_autocommit));
    settings.set_default("auto.offset.reset", "earliest");
    settings.set_default("isolation.level", "read_uncommitted");
    Ok(settings)
}

fn print_rebalances(rebalances: &mut Rebalances, context: &mut Context) {
    while let Ok((timestamp, name, partitions)) = rebalances.try_recv() {
        event(context, timestamp, name, &[("partitions", &partitions)]);
    }
}

async fn consume(
    arguments: &Arguments,
    consumer: &mut Consumer,
    rebalances: &mut Rebalances,
    signals: &mut Signals,
    context: &mut Context,
) -> Result<()> {
    let mut remaining = usize::try_from(arguments.max_messages).unwrap_or(usize::MAX);
    while remaining > 0 {
        context.flush()?;
        let polled = signals.unless_stopped(consumer.poll(POLL_TIMEOUT)).await;
        print_rebalances(rebalances, context);
        let records = polled??;
        if records.is_empty() {
            continue;
        }
        let (taken, surplus) = records.split_at(remaining.min(records.len()));
        remaining -= taken.len();
        let offsets = print_records(taken, records.len(), arguments.verbose, context);
        if let Err(failure) = context.flush() {
            return rewind(consumer, &records).and(Err(failure));
        }
        rewind(consumer, surplus)?;
        if !arguments.enable_autocommit {
            match consumer.commit().await {
                Ok(()) => event(context, now_ms(), "offsets_committed", &[("offsets", &offsets), ("success", &true)]),
                Err(error) => event(
                    context,
                    now_ms(),
                    "offsets_committed",
                    &[("offsets", &offsets), ("error", &json!(error.to_string())), ("success", &false)],
                ),
            }
        }
    }
    Ok(())
}

/// Returns the JSON of the offsets after `records`.
fn print_records(records: &[ConsumerRecord], polled: usize, verbose: bool, context: &mut Context) -> String {
    let mut offsets: BTreeMap<(&str, i32), Vec<i64>> = BTreeMap::new();
    for it in records {
        offsets.entry((it.topic(), it.partition())).or_default().push(it.offset());
        if verbose {
            let [key, value] = [it.key(), it.value()].map(|bytes| Value::from(bytes.map(String::from_utf8_lossy)));
            let (topic, partition, offset) = (json!(it.topic()), it.partition(), it.offset());
            event(
                context,
                now_ms(),
                "record_data",
                &[("key", &key), ("value", &value), ("topic", &topic), ("partition", &partition), ("offset", &offset)],
            );
        }
    }
    let list = |fields: fn(&[i64]) -> String| {
        let entries = offsets
            .iter()
            .map(|((topic, partition), all)| format!(r#"{{"topic":{},"partition":{partition},{}}}"#, json!(topic), fields(all)));
        format!("[{}]", join(entries, ","))
    };
    let summaries = list(|all| format!(r#""count":{},"minOffset":{},"maxOffset":{}"#, all.len(), all[0], all[all.len() - 1]));
    event(context, now_ms(), "records_consumed", &[("count", &polled), ("partitions", &summaries)]);
    list(|all| format!(r#""offset":{}"#, all[all.len() - 1] + 1))
}
