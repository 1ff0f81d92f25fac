//! `milena share-consume`, `kafka-console-share-consumer`.
//!
//! A record is acknowledged only once it has been written to standard output. One that was fetched but not written is held until
//! the consumer closes: releasing it would count as a failure and start its back-off.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use milena_client::{ErrorCode, ShareConsumer, ShareConsumerConfig, ShareRecord};

use super::console_consumer::formatter::Formatter;
use super::console_consumer::{Formatting, formatter};
use super::group_type::{self, GroupType};
use crate::arguments::{pair, renamed};
use crate::connect::{Connection, Settings, setup};
use crate::context::{Context, Mode};
use crate::failure::{Failure, Result, usage};
use crate::signals::Signals;

/// After this long without a record, the tool checks that the cluster is still there.
const POLL_TIMEOUT: Duration = Duration::from_secs(30);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const DEFAULT_POLL_RECORDS: u64 = 500;

/// Take records from a share group, print them and acknowledge them.
#[derive(Debug, clap::Parser)]
#[command(after_help = "A new group starts at the end of the topic. To start at its first record, first run:\n  \
    milena configs --alter --group GROUP --add-config share.auto.offset.reset=earliest")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// The topic to read.
    #[arg(long)]
    topic: String,
    /// The share group to join [default: console-share-consumer].
    #[arg(long)]
    group: Option<String>,
    /// Release each record for another delivery, instead of accepting it.
    #[arg(long, conflicts_with = "reject")]
    release: bool,
    /// Reject each record instead of accepting it.
    #[arg(long)]
    reject: bool,
    /// Reject a record that cannot be formatted and continue, instead of exiting.
    #[arg(long)]
    reject_message_on_error: bool,
    /// Exit after this many records.
    #[arg(long, value_name = "COUNT")]
    max_messages: Option<i64>,
    /// Exit when no record has arrived for this long.
    #[arg(long, value_name = "MS")]
    timeout_ms: Option<i64>,
    /// A share consumer option. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    command_property: Vec<(String, String)>,
    /// Print shutdown_complete at the end.
    #[arg(long)]
    enable_systest_events: bool,
    #[arg(long, hide = true, value_parser = pair)]
    consumer_property: Vec<(String, String)>,
    #[arg(long, hide = true)]
    consumer_config: Option<PathBuf>,
    #[command(flatten, next_help_heading = "Formatting")]
    formatting: Formatting,
}

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
struct Unsupported {
    #[arg(long, hide = true)]
    from_beginning: bool,
}

pub(crate) fn extend(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|flag| if flag.get_long() == Some("max-messages") { flag.short('n') } else { flag });
    Unsupported::augment_args(command).override_usage("milena share-consume [OPTIONS] <TOPIC|--topic <TOPIC>>")
}

impl Arguments {
    /// As in Kafka, a negative limit is no limit.
    fn limit(&self) -> u64 {
        self.max_messages.and_then(|limit| u64::try_from(limit).ok()).unwrap_or(u64::MAX)
    }
}

pub(crate) async fn run(mut arguments: Arguments, context: &mut Context) -> Result<()> {
    let formatter = formatter(&mut arguments.formatting, context)?;
    let settings = settings(&mut arguments, context)?;
    if context.extension::<Unsupported>()?.from_beginning {
        let group = settings.get("group.id").unwrap_or_default();
        return usage(format!(
            "the start of a share group is an option of the group; instead of --from-beginning, first run\n  \
             milena configs --alter --group {group} --add-config share.auto.offset.reset=earliest"
        ));
    }
    let mut consumer = ShareConsumer::new(settings.configure::<ShareConsumerConfig>(context).await?).map_err(setup)?;
    if context.mode == Mode::Milena {
        warn_if_missing(&arguments.topic, &settings, context).await;
    }
    let mut signals = Signals::install()?;
    consumer.subscribe([arguments.topic.as_str()])?;
    let mut printer =
        Printer { arguments: &arguments, settings: &settings, formatter, unprinted: Vec::new(), processed: 0, unconfirmed: false };
    let result = signals.unless_stopped(printer.print_all(&mut consumer, context)).await.flatten();
    printer.check(consumer.close().await, context);
    group_type::explain_to_member(&result, &settings, GroupType::Share, context).await;
    context.note(format!("Processed a total of {} messages", printer.processed));
    if arguments.enable_systest_events {
        outln!(context, "shutdown_complete");
    }
    result?;
    if printer.unconfirmed { Err(Failure::Partial("some acknowledgements failed".to_owned())) } else { Ok(()) }
}

/// The consumer reports any failure of the lookup itself.
async fn warn_if_missing(topic: &str, settings: &Settings, context: &mut Context) {
    if let Ok(admin) = settings.quiet_admin(context.mode)
        && let Ok(Err(error)) = tokio::time::timeout(LOOKUP_TIMEOUT, milena_admin::partitions::all_partitions(&admin, topic)).await
        && error.code() == Some(ErrorCode::UnknownTopicOrPartition)
    {
        context.warn(format!("topic {topic} does not exist yet; the broker creates it if auto.create.topics.enable is true"));
    }
}

fn settings(arguments: &mut Arguments, context: &mut Context) -> Result<Settings> {
    let connection = &mut arguments.connection;
    let files = (connection.command_config.take(), arguments.consumer_config.take());
    connection.command_config = renamed(context, ["--command-config", "--consumer-config"], files.0, files.1)?;
    let (current, old) = (std::mem::take(&mut arguments.command_property), std::mem::take(&mut arguments.consumer_property));
    let properties = renamed(context, ["--command-property", "--consumer-property"], current, old)?;
    let mut settings = connection.settings(context, &properties)?;
    if let Some((flag, property)) = arguments.group.as_deref().zip(settings.get("group.id")).filter(|(flag, property)| flag != property) {
        return usage(format!("--group is '{flag}', but group.id is '{property}'"));
    }
    if settings.get("share.acknowledgement.mode").is_some_and(|mode| !mode.eq_ignore_ascii_case("explicit")) {
        context.warn("ignoring share.acknowledgement.mode: this tool acknowledges each record after printing it");
    }
    settings.set("share.acknowledgement.mode", Some("explicit"));
    settings.set("group.id", arguments.group.as_ref());
    settings.set_default("group.id", "console-share-consumer");
    settings.set_default("client.id", "console-share-consumer");
    // Records that are locked but not printed are withheld from other consumers, and use up one of their deliveries.
    if context.mode == Mode::Milena && arguments.limit() < u64::MAX {
        let largest_divisor = (1..=DEFAULT_POLL_RECORDS).rev().find(|size| arguments.limit().is_multiple_of(*size));
        settings.set_default("share.acquire.mode", "record_limit");
        settings.set_default("max.poll.records", largest_divisor.unwrap_or(1));
    }
    Ok(settings)
}

struct Printer<'a> {
    arguments: &'a Arguments,
    settings: &'a Settings,
    formatter: Formatter,
    unprinted: Vec<ShareRecord>,
    processed: u64,
    /// Whether an acknowledgement has failed.
    unconfirmed: bool,
}

impl Printer<'_> {
    async fn print_all(&mut self, consumer: &mut ShareConsumer, context: &mut Context) -> Result<()> {
        let idle = self.arguments.timeout_ms.and_then(|millis| u64::try_from(millis).ok()).map(Duration::from_millis);
        let mut last_record = Instant::now();
        while self.processed < self.arguments.limit() {
            let timeout = idle.map_or(POLL_TIMEOUT, |idle| idle.saturating_sub(last_record.elapsed()).min(POLL_TIMEOUT));
            let mut records = context.unless_unread(consumer.poll(timeout)).await??;
            if records.is_empty() {
                match (idle.is_some_and(|idle| last_record.elapsed() >= idle), self.settings.unreachable(context.mode).await?) {
                    (true, None) => break,
                    (true, Some(unreachable)) => return Err(Failure::Partial(format!("records may be missing: {unreachable}"))),
                    (false, Some(unreachable)) => context.warn(format!("{unreachable}; retrying")),
                    (false, None) => {}
                }
                continue;
            }
            let wanted = usize::try_from(self.arguments.limit() - self.processed).unwrap_or(usize::MAX);
            self.unprinted.extend(records.drain(wanted.min(records.len())..));
            self.print(records, context)?;
            let committed = consumer.commit().await.all();
            self.check(committed, context);
            last_record = Instant::now();
        }
        Ok(())
    }

    /// After a failed write, it is unknown which of `records` arrived, so none is acknowledged.
    fn print(&mut self, records: Vec<ShareRecord>, context: &mut Context) -> Result<()> {
        let (mut printed, mut line, mut result) = (Vec::with_capacity(records.len()), Vec::new(), Ok(()));
        let mut records = records.into_iter();
        for record in records.by_ref() {
            self.processed += 1;
            line.clear();
            let Err(problem) = self.formatter.format(&record, Some(record.delivery_count()), &mut line) else {
                context.write(&line);
                printed.push(record);
                continue;
            };
            let problem = format!("cannot format offset {} of {}: {problem}", record.offset(), record.topic_partition());
            if !self.arguments.reject_message_on_error {
                result = Err(Failure::Rejected(problem));
                self.unprinted.push(record);
                break;
            }
            context.warn(format!("{problem}; rejecting it"));
            record.reject();
        }
        self.unprinted.extend(records);
        context.flush().inspect_err(|_| self.unprinted.append(&mut printed))?;
        printed.into_iter().for_each(match self.arguments {
            Arguments { release: true, .. } => ShareRecord::release,
            Arguments { reject: true, .. } => ShareRecord::reject,
            _ => ShareRecord::accept,
        });
        result
    }

    fn check(&mut self, committed: milena_client::Result<()>, context: &mut Context) {
        if let Err(error) = committed {
            context.warn(format!("some records may be delivered again: {}", context.explain(&error)));
            self.unconfirmed = true;
        }
    }
}
