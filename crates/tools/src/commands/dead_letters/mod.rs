//! `milena dead-letters`: lists dead letters, and sends them back to their topic.

mod of_group;
mod of_topic;

use crate::arguments::{ActionTable, Actions, Output};
use crate::connect::{Connection, Settings};
use crate::context::Context;
use crate::failure::{Result, usage};

const ACTIONS: ActionTable = &[("list", &["output"]), ("replay", &["to_topic", "source_topic", "dry_run"])];

/// List the dead letters of an application or a share group, or send them back for another attempt.
#[derive(Debug, clap::Parser)]
#[command(actions(ACTIONS))]
#[command(after_help = "Examples:\n  milena dead-letters list --topic orders-dlt\n  milena dead-letters replay --group mailers")]
pub(crate) struct Arguments {
    /// Print the dead letters that have not been replayed, and their causes.
    #[arg(long)]
    list: bool,
    /// Append those records to the partitions that they came from. Every group that reads the topic receives them.
    #[arg(long)]
    replay: bool,
    #[command(flatten)]
    connection: Connection,
    /// The share group. Without it, --topic has the letters of Spring Kafka, Kafka Connect, Kafka Streams or another application.
    #[arg(long)]
    group: Option<String>,
    /// The dead-letter topic [default: the group's errors.deadletterqueue.topic.name].
    #[arg(long)]
    topic: Option<String>,
    /// Replay to this topic instead, partitioned by key as in the Java client. For librdkafka's hash, add -X partitioner=consistent_random.
    #[arg(long, value_name = "TOPIC")]
    to_topic: Option<String>,
    /// Replay the letters that came from this topic. With --group, trust it beside the topics that the group reads. May be repeated.
    #[arg(long, value_name = "TOPIC")]
    source_topic: Vec<String>,
    /// Only the letters that match, as in `consume --where`.
    #[arg(long = "where", value_name = "FILTER", conflicts_with = "group")]
    filter: Option<String>,
    /// Print where each letter would go, and send nothing.
    #[arg(long, conflicts_with = "group")]
    dry_run: bool,
    /// Include the dead letters that earlier runs have replayed or skipped.
    #[arg(long)]
    from_beginning: bool,
    /// Stop after this many dead letters.
    #[arg(long, value_name = "COUNT")]
    max_messages: Option<u64>,
    /// Report a dead letter that is malformed or whose record is gone, and continue instead of stopping.
    #[arg(long)]
    skip_message_on_error: bool,
    #[command(flatten)]
    output: Output,
}

pub(crate) async fn run(arguments: Arguments, context: &mut Context) -> Result<()> {
    let mut settings = arguments.connection.settings(context, &[])?;
    settings.set_default("client.id", "milena-dead-letters");
    match (&arguments.group, &arguments.topic) {
        (Some(group), _) => of_group::run(&arguments, group, settings, context).await,
        (None, Some(topic)) => of_topic::run(&arguments, topic, settings, context).await,
        (None, None) => usage("name a dead-letter topic with --topic, or a share group with --group"),
    }
}

/// Says how a key chooses its partition, because the wrong hash separates a copy from the other records of its key.
fn hash_note(settings: &Settings) -> String {
    match settings.get("partitioner") {
        Some(name) => format!("Keys choose their partitions with partitioner={name}. Java's hash is murmur2_random, and librdkafka's is consistent_random."),
        None => "Keys choose their partitions with murmur2, as in the Java client. If the topic's producers use librdkafka, add -X partitioner=consistent_random.".to_owned(),
    }
}
