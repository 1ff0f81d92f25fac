//! `milena consume`, `kafka-console-consumer`.
//!
//! A record counts as consumed only once it has been written to standard output. Before the consumer closes, and thereby commits,
//! it moves back to the first record that was fetched but not written.

mod fields;
mod follower;
pub(super) mod formatter;
mod offline;
mod printer;
mod range;
mod selection;
mod source;
mod template;

use std::path::PathBuf;
use std::time::Duration;

use milena_client::{Consumer, ConsumerConfig, SeekTo};

use self::formatter::Formatter;
use self::printer::Printer;
pub(super) use self::printer::rewind;
use self::range::Start;
use self::source::Bounds;
pub(crate) use self::source::extend;
use super::group_type::{self, GroupType};
use crate::arguments::{pair, renamed};
use crate::connect::{Connection, Settings, setup};
use crate::context::{Context, Mode};
use crate::failure::{Result, usage};
use crate::files;
use crate::schemas::Decoder;
use crate::signals::Signals;

/// Print the records of topics.
#[derive(Debug, clap::Parser)]
#[command(group = clap::ArgGroup::new("source").required(true))]
#[command(after_help = "Example:\n  milena consume --topic orders --from-beginning --formatter-property print.key=true")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// The topic to read.
    #[arg(long, group = "source", action = clap::ArgAction::Set)]
    topic: Vec<String>,
    /// Read the topics that match this regular expression.
    #[arg(long, value_name = "REGEX", group = "source")]
    include: Option<String>,
    /// Read only this partition, without joining a group.
    #[arg(long, conflicts_with_all = ["include", "group"], value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Where to start in that partition: earliest, latest or an offset.
    #[arg(long, conflicts_with = "from_beginning", value_parser = start)]
    offset: Option<Start>,
    /// Start at the first record where the group has no offset, instead of at the end.
    #[arg(long)]
    from_beginning: bool,
    /// Join this group and commit its offsets. Without it, nothing is committed.
    #[arg(long)]
    group: Option<String>,
    /// Exit after this many records.
    #[arg(long, value_name = "COUNT")]
    max_messages: Option<i64>,
    /// Exit when no record has arrived for this long.
    #[arg(long, value_name = "MS")]
    timeout_ms: Option<i64>,
    /// read_uncommitted also shows the records of open and aborted transactions. It is the default of kafka-console-consumer.
    #[arg(long, value_name = "LEVEL", value_parser = ["read_uncommitted", "read_committed"])]
    isolation_level: Option<String>,
    /// A consumer option. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    command_property: Vec<(String, String)>,
    /// Report a record that cannot be formatted and continue, instead of exiting.
    #[arg(long)]
    skip_message_on_error: bool,
    /// Print shutdown_complete at the end.
    #[arg(long)]
    enable_systest_events: bool,
    #[arg(long, hide = true, value_parser = pair)]
    consumer_property: Vec<(String, String)>,
    #[arg(long = "consumer.config", hide = true)]
    consumer_config: Option<PathBuf>,
    #[command(flatten, next_help_heading = "Formatting")]
    formatting: Formatting,
}

#[derive(Debug, clap::Args)]
pub(super) struct Formatting {
    /// DefaultMessageFormatter, NoOpMessageFormatter, or one of Kafka's for internal topics, such as OffsetsMessageFormatter.
    #[arg(long, value_name = "CLASS", conflicts_with = "output")]
    formatter: Option<String>,
    /// print.key, print.value, print.headers, print.timestamp, print.partition, print.offset, print.delivery, print.epoch, key.separator,
    /// line.separator, headers.separator, null.literal, or key., value. or headers.deserializer. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    formatter_property: Vec<(String, String)>,
    /// A properties file with those options.
    #[arg(long, value_name = "FILE")]
    formatter_config: Option<PathBuf>,
    /// One of Kafka's deserializers, such as LongDeserializer [default: print the bytes].
    #[arg(long, value_name = "CLASS")]
    key_deserializer: Option<String>,
    /// The same for values.
    #[arg(long, value_name = "CLASS")]
    value_deserializer: Option<String>,
    #[arg(long, hide = true, value_parser = pair)]
    property: Vec<(String, String)>,
    #[command(flatten)]
    output: crate::arguments::Output,
}

fn start(text: &str) -> std::result::Result<Start, &'static str> {
    match text.to_lowercase().as_str() {
        "earliest" => Ok(Start::At(SeekTo::Beginning)),
        "latest" => Ok(Start::At(SeekTo::End)),
        number => number
            .parse()
            .ok()
            .filter(|offset| *offset >= 0)
            .map(|offset| Start::At(SeekTo::Offset(offset)))
            .ok_or("expected earliest, latest or an offset of at least 0"),
    }
}

impl Arguments {
    /// As in Kafka, a negative limit is no limit.
    fn idle_limit(&self) -> Option<Duration> {
        u64::try_from(self.timeout_ms?).ok().map(Duration::from_millis)
    }
}

pub(crate) async fn run(mut arguments: Arguments, context: &mut Context) -> Result<()> {
    let mut bounds: Bounds = context.extension()?;
    bounds.resolve(&mut arguments, context)?;
    if context.mode == Mode::Kafka && arguments.offset.is_some() && arguments.partition.is_none() {
        return usage("--offset requires --partition");
    }
    // The consumer only logs it when it skips records or fails to commit.
    let warnings = tracing_subscriber::fmt().with_env_filter("milena_client::consumer=warn").with_writer(std::io::stderr);
    warnings.log_internal_errors(false).without_time().with_target(false).with_ansi(false).init();
    let formatter = match (bounds.template.take(), bounds.fields.take()) {
        (Some(template), _) => Formatter::Template(template),
        (None, Some(fields)) if arguments.formatting.output.is_json() => Formatter::JsonFields(fields),
        (None, Some(fields)) => Formatter::Fields(fields),
        (None, None) => formatter(&mut arguments.formatting, context)?,
    };
    let mut settings = settings(&mut arguments, context)?;
    bounds.configure(&arguments, &mut settings, context.mode)?;
    let decoder = Decoder::new(&bounds.decoding, &settings, context).await?;
    for topic in arguments.topic.iter().filter(|_| decoder.is_none()) {
        if crate::schemas::has_subject(topic, &settings, context).await {
            context.note(format!("The topic {topic} has a schema. Add --decode to print its values as JSON."));
        }
    }
    let mut config = settings.configure::<ConsumerConfig>(context).await?;
    if context.mode != Mode::Milena && settings.get("auto.offset.reset").is_none() {
        config = config.auto_offset_reset(milena_client::OffsetReset::Latest);
    }
    let mut consumer = Consumer::new(config).map_err(setup)?;
    let mut is_missing = false;
    for topic in &arguments.topic {
        is_missing |= source::check_topic(&consumer, topic, &arguments, &bounds, context).await?;
    }
    let skips = arguments.skip_message_on_error;
    let filter = bounds.filter.take();
    let mut printer = Printer { settings: &settings, formatter, decoder, filter, skips, counts: Default::default() };
    let consume = async {
        if is_missing && !context.unless_unread(source::await_topic(&mut consumer, &mut arguments, &settings, context.mode)).await?? {
            return Ok(());
        }
        let watched = source::watched(&arguments, &settings, context.mode).await;
        let is_watching = !watched.is_empty();
        let watch = offline::watch(watched, &settings, context.program.clone());
        let read = async {
            let extent = source::open(&mut consumer, &arguments, &bounds, &settings, context).await?;
            printer.print_all(&mut consumer, &arguments, extent, context).await
        };
        tokio::select! {
            biased;
            result = read => result,
            Err(failure) = watch, if is_watching => Err(failure),
        }
    };
    let result = Signals::install()?.unless_stopped(Box::pin(consume)).await.flatten();
    let closed = consumer.close().await;
    group_type::explain_to_member(&result, &settings, GroupType::Consumer, context).await;
    printer.summarize(context);
    if arguments.enable_systest_events {
        outln!(context, "shutdown_complete");
    }
    match (result, closed) {
        (Ok(()), closed) => Ok(closed?),
        (failed, closed) => {
            closed.err().into_iter().for_each(|error| context.error(context.explain(&error)));
            failed
        }
    }
}

pub(super) fn formatter(options: &mut Formatting, context: &mut Context) -> Result<Formatter> {
    let mut properties = options.formatter_config.as_ref().map(|path| files::properties(context, path)).transpose()?.unwrap_or_default();
    let (current, old) = (std::mem::take(&mut options.formatter_property), std::mem::take(&mut options.property));
    properties.extend(renamed(context, ["--formatter-property", "--property"], current, old)?);
    properties.extend(options.key_deserializer.take().map(|class| ("key.deserializer".to_owned(), class)));
    properties.extend(options.value_deserializer.take().map(|class| ("value.deserializer".to_owned(), class)));
    let formatter = match options.output.is_json() {
        true => Formatter::Json,
        false => Formatter::new(options.formatter.as_deref().unwrap_or("DefaultMessageFormatter"), &mut properties)?,
    };
    properties.keys().for_each(|name| context.warn(format!("ignoring {name}, which this formatter does not have")));
    Ok(formatter)
}

fn settings(arguments: &mut Arguments, context: &mut Context) -> Result<Settings> {
    let connection = &mut arguments.connection;
    let files = (connection.command_config.take(), arguments.consumer_config.take());
    connection.command_config = renamed(context, ["--command-config", "--consumer.config"], files.0, files.1)?;
    let (current, old) = (std::mem::take(&mut arguments.command_property), std::mem::take(&mut arguments.consumer_property));
    let properties = renamed(context, ["--command-property", "--consumer-property"], current, old)?;
    let mut settings = connection.settings(context, &properties)?;
    if let Some((flag, property)) = arguments.group.as_deref().zip(settings.get("group.id")).filter(|(flag, property)| flag != property) {
        return usage(format!("--group is '{flag}', but group.id is '{property}'"));
    }
    if let Some(reset) = settings.get("auto.offset.reset").filter(|reset| arguments.from_beginning && *reset != "earliest") {
        return usage(format!("--from-beginning contradicts auto.offset.reset={reset}"));
    }
    if arguments.partition.is_some() && settings.get("group.id").is_some() {
        return usage("--partition cannot be used with group.id");
    }
    settings.set("group.id", arguments.group.as_ref());
    settings.set("auto.offset.reset", arguments.from_beginning.then_some("earliest"));
    settings.set("isolation.level", arguments.isolation_level.as_ref());
    if context.mode != Mode::Milena {
        settings.set_default("isolation.level", "read_uncommitted");
    }
    settings.set_default("client.id", "console-consumer");
    Ok(settings)
}
