//! Chooses the partitions that the console consumer reads, and has the flags for that which Kafka's tool lacks.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use clap::{Args, Command};
use milena_client::{Consumer, ConsumerConfig, SeekTo, TopicPartition};
use milena_fields::FieldFilter;

use super::fields::Fields;
use super::follower::Follower;
use super::range::{self, Ends, Start};
use super::selection::{Found, Selection, is_unknown};
use super::template::Template;
use super::{Arguments, offline};
use crate::arguments::join;
use crate::connect::{Settings, setup};
use crate::context::{Context, Mode};
use crate::failure::{Result, rejected, usage};

const AUTO_CREATE: &str = "allow.auto.create.topics";
const RESET: &str = "auto.offset.reset";
const FORMATTING: [&str; 7] =
    ["output", "formatter", "formatter_property", "formatter_config", "key_deserializer", "value_deserializer", "property"];
const KAFKA_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
const CREATION_POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
pub(super) struct Bounds {
    /// Exit at the end that each partition had when reading began. Implies --from-beginning, unless another start is given.
    #[arg(short = 'e', long, alias = "exit")]
    to_end: bool,
    /// Print the last COUNT records and exit. Timestamps decide between partitions.
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["offset", "from_beginning", "group"])]
    last: Option<usize>,
    /// Start at the first record from this time on: a date and time, a Unix time, or a duration before now, such as 1h.
    #[arg(long, value_name = "TIME", value_parser = crate::time::moment_ms, conflicts_with_all = ["offset", "from_beginning", "group", "last"])]
    since: Option<i64>,
    /// Stop before each partition's first record from this time on. Implies --to-end.
    #[arg(long, value_name = "TIME", value_parser = crate::time::moment_ms, conflicts_with_all = ["group", "last"])]
    until: Option<i64>,
    /// Print each record by this format, such as '%p %o %k %v\n'. It also has %t (topic), %T (timestamp), %h (headers), %K and %V (lengths).
    #[arg(short = 'f', long = "format-string", value_name = "FORMAT", value_parser = Template::parse, conflicts_with_all = FORMATTING)]
    pub(super) template: Option<Template>,
    /// Print only the records whose JSON fields match, such as 'value.status == "paid" and value.items[*].count > 1'.
    #[arg(long = "where", alias = "filter", value_name = "FILTER", value_parser = FieldFilter::parse)]
    #[arg(conflicts_with_all = ["formatter", "key_deserializer", "value_deserializer"])]
    pub(super) filter: Option<FieldFilter>,
    /// Print only these fields, such as time,key,value.status. There are also topic, partition, offset and timestamp.
    #[arg(long, value_name = "FIELD,...", value_parser = Fields::parse, conflicts_with = "template", conflicts_with_all = &FORMATTING[1..])]
    pub(super) fields: Option<Fields>,
    /// Whether the tool starts at the end, although no flag says so.
    #[arg(skip)]
    starts_at_end: bool,
    #[command(flatten, next_help_heading = "Schemas")]
    pub(super) decoding: crate::schemas::Decoding,
}

/// How far the tool reads.
pub(super) enum Extent {
    Until(Ends),
    Following(Follower),
    /// Without an end, as a member of a group or under Kafka's name.
    Unbounded,
}

pub(crate) fn extend(command: Command) -> Command {
    let command = command.mut_args(|flag| match flag.get_long() {
        Some("topic") => flag.action(clap::ArgAction::Append).value_delimiter(',').help("A topic to read. May be repeated"),
        Some("partition") => flag.short('p'),
        Some("max-messages") => flag.short('n').short_alias('c').alias("num"),
        Some("offset") => flag
            .short('o')
            .value_parser(start)
            .help("Where to start in each partition: earliest, latest, an offset, -COUNT for its last COUNT records, or FIRST:END"),
        _ => flag,
    });
    Bounds::augment_args(command.next_help_heading(None))
        .override_usage("milena consume [OPTIONS] <TOPIC...|--topic <TOPIC>|--include <REGEX>>")
        .after_help(
            "Examples:\n  milena consume orders --to-end\n  milena consume orders --last 10 --output json\n  \
            milena consume orders refunds -e --where 'value.total > 100' --fields time,key,value.total\n  \
            milena consume orders --group billing --from-beginning --formatter-property print.key=true",
        )
}

/// Adds the spellings of kcat and rpk to Kafka's.
fn start(text: &str) -> std::result::Result<Start, &'static str> {
    match (text, text.strip_prefix('-').and_then(|count| count.parse().ok())) {
        ("beginning" | "start" | "oldest", _) => Ok(Start::At(SeekTo::Beginning)),
        ("end" | "newest", _) => Ok(Start::At(SeekTo::End)),
        (_, Some(count)) => Ok(Start::LastOfEach(count)),
        _ => {
            span(text).or(super::start(text).ok()).ok_or("expected earliest, latest, an offset, -COUNT for the last records, or FIRST:END")
        }
    }
}

/// `10:20`, `10:` or `:end`.
fn span(text: &str) -> Option<Start> {
    let (first, end) = text.split_once(':')?;
    let offset = |text: &str| text.parse().ok().filter(|offset: &i64| *offset >= 0);
    let first = if ["", "start"].contains(&first) { 0 } else { offset(first)? };
    let end = if ["", "end"].contains(&end) { i64::MAX } else { offset(end)? };
    (first <= end).then_some(Start::Span(first, end))
}

impl Bounds {
    /// Applies what the flags imply for each other.
    pub(super) fn resolve(&mut self, arguments: &mut Arguments, context: &mut Context) -> Result<()> {
        if self.since.zip(self.until).is_some_and(|(since, until)| since > until) {
            return usage("--since is later than --until");
        }
        arguments.topic.sort();
        arguments.topic.dedup();
        arguments.offset = arguments.offset.or(self.since.map(Start::Time));
        self.to_end |= self.until.is_some() || matches!(arguments.offset, Some(Start::Span(..)));
        if context.mode == Mode::Milena && arguments.max_messages == Some(0) {
            context.warn("a limit of 0 prints nothing; omit it for no limit");
        }
        Ok(())
    }

    fn stops(&self) -> bool {
        self.to_end || self.last.is_some()
    }

    /// Whether the flags refer to existing records, so that a missing topic is an error.
    fn needs_topic(&self, arguments: &Arguments) -> bool {
        let is_kafkas_form = arguments.partition.is_some() && matches!(arguments.offset, Some(Start::At(_)));
        self.stops() || arguments.offset.is_some() && !is_kafkas_form
    }

    /// Sets the group and the defaults that depend on the way of reading.
    pub(super) fn configure(&mut self, arguments: &Arguments, settings: &mut Settings, mode: Mode) -> Result<()> {
        let has_group = settings.get("group.id").is_some();
        if has_group && (arguments.offset.is_some() || self.last.is_some() || self.until.is_some()) {
            return usage("a group starts at its committed offsets; omit the group, or move its offsets with 'milena group reset-offsets'");
        }
        if mode == Mode::Milena {
            settings.set_default(AUTO_CREATE, false);
        }
        if mode == Mode::Milena && !has_group {
            let has_start = self.stops() || arguments.offset.is_some() || arguments.from_beginning;
            let resets_to_end = settings.get(RESET).is_none_or(|reset| reset.eq_ignore_ascii_case("latest"));
            self.starts_at_end = !has_start && (resets_to_end || arguments.partition.is_some());
            settings.set_default(RESET, "earliest");
            // An application's file may ask for commits, which need a group.
            settings.remove("enable.auto.commit");
        } else if self.stops() {
            settings.set_default(RESET, "earliest");
        } else if !has_group && arguments.partition.is_none() {
            settings.set_default("group.id", format!("console-consumer-{}", fastrand::u32(..)));
            settings.set_default("enable.auto.commit", false);
        }
        Ok(())
    }
}

/// The consumer waits silently for a topic or partition to appear, which would hide a typo. Returns whether the topic is missing.
pub(super) async fn check_topic(
    consumer: &Consumer,
    topic: &str,
    arguments: &Arguments,
    bounds: &Bounds,
    context: &mut Context,
) -> Result<bool> {
    let limit = if context.mode == Mode::Kafka { KAFKA_LOOKUP_TIMEOUT } else { LOOKUP_TIMEOUT };
    let (problem, is_missing) = match (tokio::time::timeout(limit, consumer.partition_count(topic)).await, arguments.partition) {
        (Ok(Ok(count)), Some(index)) if index >= count => (format!("topic {topic} has no partition {index}"), false),
        (Ok(Err(error)), _) if is_unknown(&error) => (format!("topic {topic} does not exist"), true),
        // The consumer itself reports or retries any other failure.
        _ => return Ok(false),
    };
    if bounds.needs_topic(arguments) {
        return rejected(problem);
    }
    context.warn(format!("{problem} yet"));
    Ok(is_missing)
}

fn may_create(settings: &Settings) -> bool {
    settings.get(AUTO_CREATE).is_none_or(|allowed| allowed.eq_ignore_ascii_case("true"))
}

/// Waits until another client has created a group's topic, and replaces `consumer` with one that starts at its first record, since all of
/// its records are new. Returns `false` if `--timeout-ms` passes first.
pub(super) async fn await_topic(consumer: &mut Consumer, arguments: &mut Arguments, settings: &Settings, mode: Mode) -> Result<bool> {
    let [topic] = arguments.topic.as_slice() else { return Ok(true) };
    if mode == Mode::Kafka || may_create(settings) || settings.get("group.id").is_none() {
        return Ok(true);
    }
    let started = Instant::now();
    while consumer.partition_count(topic).await.is_err_and(|error| is_unknown(&error)) {
        if arguments.idle_limit().is_some_and(|limit| started.elapsed() >= limit) {
            return Ok(false);
        }
        tokio::time::sleep(CREATION_POLL_INTERVAL).await;
    }
    let mut settings = settings.clone();
    settings.set_default(RESET, "earliest");
    arguments.from_beginning = true;
    *consumer = Consumer::new(settings.configure_quietly::<ConsumerConfig>(mode)?.0).map_err(setup)?;
    Ok(true)
}

/// Subscribes or assigns.
pub(super) async fn open(
    consumer: &mut Consumer,
    arguments: &Arguments,
    bounds: &Bounds,
    settings: &Settings,
    context: &mut Context,
) -> Result<Extent> {
    if context.mode == Mode::Milena && settings.get("group.id").is_none() {
        if !bounds.stops() {
            return follow(consumer, arguments, bounds, settings, context).await.map(Extent::Following);
        }
        let mut partitions = partitions(arguments, settings).await?;
        offline::omit(&mut partitions, settings, context).await?;
        let mut ends = range::assign(consumer, &partitions, bounds.last.map(Start::Last).or(arguments.offset), context).await?;
        if let Some(time) = bounds.until {
            ends.lower_to_time(consumer, time).await?;
        }
        return Ok(Extent::Until(ends));
    }
    match (arguments.topic.first(), arguments.partition, &arguments.include) {
        (Some(topic), Some(index), _) => {
            let partition = TopicPartition::new(topic, index);
            consumer.assign([partition.clone()])?;
            let start = match arguments.offset {
                Some(Start::At(start)) => start,
                _ if arguments.from_beginning => SeekTo::Beginning,
                _ => SeekTo::End,
            };
            consumer.seek(&partition, start)?;
        }
        (Some(_), None, _) => consumer.subscribe(arguments.topic.iter().map(String::as_str))?,
        (None, _, pattern) => {
            // A group without a matching topic would never get an assignment, and so never reach its end.
            if bounds.stops() {
                partitions(arguments, settings).await?;
            }
            consumer.subscribe_regex(pattern.as_deref().expect("the parser requires --topic or --include"))?;
        }
    }
    Ok(if bounds.stops() { Extent::Until(Ends::default()) } else { Extent::Unbounded })
}

async fn follow(
    consumer: &mut Consumer,
    arguments: &Arguments,
    bounds: &Bounds,
    settings: &Settings,
    context: &mut Context,
) -> Result<Follower> {
    if arguments.include.is_some() && bounds.needs_topic(arguments) {
        partitions(arguments, settings).await?;
    }
    let start = arguments.offset.or(bounds.starts_at_end.then_some(Start::At(SeekTo::End)));
    let selection = Selection::new(arguments, settings)?;
    if let Some(Start::At(SeekTo::Offset(offset))) = start
        && settings.get(RESET).is_some_and(|reset| reset.eq_ignore_ascii_case("none"))
    {
        range::require_offset(consumer, &selection.find().await?.led, offset).await?;
    }
    let mut follower = Follower::start(consumer, selection, start, context).await?;
    if may_create(settings) {
        // The consumer asks the broker to create the topics of its assignment.
        let firsts = Vec::from_iter(arguments.topic.iter().map(|topic| TopicPartition::new(topic, arguments.partition.unwrap_or(0))));
        follower.add(consumer, &firsts, Some(SeekTo::Beginning))?;
    }
    // rpk and kcat start at the first record, so their users would take the topic for empty.
    if bounds.starts_at_end && std::io::stderr().is_terminal() {
        context.note("Waiting for new records. Add --from-beginning or --to-end to print the existing ones.");
    }
    Ok(follower)
}

/// A member of a group has reached only the ends of its own partitions.
pub(super) async fn warn_of_other_members(
    consumer: &Consumer,
    arguments: &Arguments,
    settings: &Settings,
    context: &mut Context,
) -> Result<()> {
    let Some(group) = settings.get("group.id") else { return Ok(()) };
    let (assigned, mut others) = (consumer.assignment(), partitions(arguments, settings).await?);
    others.retain(|partition| !assigned.contains(partition));
    if !others.is_empty() {
        context.warn(format!(
            "other members of group {group} hold these partitions, which were not read to their end: {}",
            join(others, ", ")
        ));
    }
    Ok(())
}

pub(super) async fn warn_of_open_transactions(consumer: &Consumer, ends: &Ends, settings: &Settings, context: &mut Context) -> Result<()> {
    let held = ends.held_back(consumer, &settings.quiet_admin(Mode::Milena)?).await?;
    if !held.is_empty() {
        let remedy = "--isolation-level read_uncommitted reads past it";
        context.warn(format!("stopped at an open transaction in {}; {remedy}", join(held, ", ")));
    }
    Ok(())
}

/// The partitions whose leaders the tool watches. A topic that has none yet is left to the consumer, and Kafka's tool watches none.
pub(super) async fn watched(arguments: &Arguments, settings: &Settings, mode: Mode) -> Vec<TopicPartition> {
    match mode {
        Mode::Kafka => Vec::new(),
        Mode::Milena => partitions(arguments, settings).await.unwrap_or_default(),
    }
}

/// Fails if there are none.
async fn partitions(arguments: &Arguments, settings: &Settings) -> Result<Vec<TopicPartition>> {
    let Found { led, leaderless } = Selection::new(arguments, settings)?.find().await?;
    let partitions = [led, leaderless].concat();
    match &arguments.include {
        _ if !partitions.is_empty() => Ok(partitions),
        Some(pattern) => rejected(format!("no topic matches '{pattern}'")),
        None => rejected("the partition does not exist"),
    }
}
