//! `milena produce`, `kafka-console-producer`.

mod encoding;
mod format;
mod input;
mod json;
mod lines;
mod objects;
mod warnings;

use std::collections::VecDeque;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::time::Duration;

use milena_client::{Delivery, ErrorKind, Producer, ProducerConfig, ProducerRecord};
use tokio::sync::mpsc::Receiver;

use self::encoding::Decoder;
use self::format::LineFormat;
pub(crate) use self::input::extend;
use self::input::{Format, Input};
use self::json::JsonRecord;
use self::lines::{Line, Splitter};
use self::objects::Objects;
use self::warnings::Warnings;
use crate::arguments::{pair, part_was, renamed};
use crate::connect::{Connection, Settings, setup};
use crate::context::{Context, Mode};
use crate::failure::{Failure, Result, rejected, usage};
use crate::schemas::{Encoder, KeptSchemas};
use crate::signals::Signals;
use crate::{files, records};

/// The producer's default for `max.request.size`.
const DEFAULT_MAX_RECORD_BYTES: usize = 1 << 20;
/// When a broker is lost, every buffered line fails. Those beyond this number are only counted.
const MAX_REPORTED_LINES: u64 = 100;
/// How long a line waits for a partition that the cached metadata lacks.
const NEW_PARTITION_WAIT: Duration = Duration::from_secs(2);

/// Send each line of standard input as a record.
#[derive(Debug, clap::Parser)]
#[command(
    after_help = "Example:\n  milena produce --topic orders --reader-property parse.key=true --reader-property key.separator=: < orders.txt"
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// The topic to send to.
    #[arg(long)]
    topic: String,
    /// Wait for each record's acknowledgement before sending the next.
    #[arg(long)]
    sync: bool,
    /// How to split a line: parse.key, key.separator, parse.headers, headers.delimiter, headers.separator, headers.key.separator,
    /// null.marker or ignore.error. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    reader_property: Vec<(String, String)>,
    /// A properties file with those options.
    #[arg(long, value_name = "FILE")]
    reader_config: Option<PathBuf>,
    /// A producer option. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    command_property: Vec<(String, String)>,
    /// Only LineMessageReader is available.
    #[arg(long, value_name = "CLASS")]
    line_reader: Option<String>,
    #[arg(long, hide = true, value_parser = pair)]
    property: Vec<(String, String)>,
    #[arg(long, hide = true, value_parser = pair)]
    producer_property: Vec<(String, String)>,
    #[arg(long = "producer.config", hide = true)]
    producer_config: Option<PathBuf>,
    #[command(flatten, next_help_heading = "Shorthands for producer options")]
    shorthands: Shorthands,
}

#[derive(Debug, clap::Args)]
struct Shorthands {
    /// compression.type: none, gzip, snappy, lz4 or zstd. Without a value, gzip.
    #[arg(long, value_name = "CODEC", num_args = 0..=1, default_missing_value = "gzip")]
    compression_codec: Option<String>,
    /// acks
    #[arg(long, value_name = "ACKS")]
    request_required_acks: Option<String>,
    /// batch.size
    #[arg(long, value_name = "BYTES", visible_alias = "max-partition-memory-bytes")]
    batch_size: Option<u32>,
    /// linger.ms
    #[arg(long, value_name = "MS")]
    timeout: Option<u64>,
    /// retries
    #[arg(long, value_name = "COUNT")]
    message_send_max_retries: Option<u32>,
    /// retry.backoff.ms
    #[arg(long, value_name = "MS")]
    retry_backoff_ms: Option<u64>,
    /// request.timeout.ms
    #[arg(long, value_name = "MS")]
    request_timeout_ms: Option<u32>,
    /// metadata.max.age.ms
    #[arg(long, value_name = "MS")]
    metadata_expiry_ms: Option<u64>,
    /// max.block.ms
    #[arg(long, value_name = "MS")]
    max_block_ms: Option<u64>,
    /// buffer.memory
    #[arg(long, value_name = "BYTES")]
    max_memory_bytes: Option<u64>,
    /// send.buffer.bytes
    #[arg(long, value_name = "BYTES")]
    socket_buffer_size: Option<i32>,
}

impl Shorthands {
    fn apply(self, settings: &mut Settings) {
        settings.set("compression.type", self.compression_codec);
        settings.set("acks", self.request_required_acks);
        settings.set("batch.size", self.batch_size);
        settings.set("linger.ms", self.timeout);
        settings.set("retries", self.message_send_max_retries);
        settings.set("retry.backoff.ms", self.retry_backoff_ms);
        settings.set("request.timeout.ms", self.request_timeout_ms);
        settings.set("metadata.max.age.ms", self.metadata_expiry_ms);
        settings.set("max.block.ms", self.max_block_ms);
        settings.set("buffer.memory", self.max_memory_bytes);
        settings.set("send.buffer.bytes", self.socket_buffer_size);
    }
}

pub(crate) async fn run(mut arguments: Arguments, context: &mut Context) -> Result<()> {
    if let Some(class) = arguments.line_reader.filter(|class| records::simple_name(class) != "LineMessageReader") {
        return usage(format!("--line-reader: {class} is not built in, and Java classes cannot be loaded"));
    }
    let mut options = arguments.reader_config.map(|path| files::properties(context, &path)).transpose()?.unwrap_or_default();
    options.extend(renamed(context, ["--reader-property", "--property"], arguments.reader_property, arguments.property)?);
    let input: Input = context.extension()?;
    input.configure(&mut options)?;
    let format = LineFormat::new(&mut options)?;
    options.keys().for_each(|name| context.warn(format!("ignoring the unknown reader property {name}")));

    let connection = &mut arguments.connection;
    connection.command_config =
        renamed(context, ["--command-config", "--producer.config"], connection.command_config.take(), arguments.producer_config)?;
    let properties =
        renamed(context, ["--command-property", "--producer-property"], arguments.command_property, arguments.producer_property)?;
    let mut settings = connection.settings(context, &properties)?;
    arguments.shorthands.apply(&mut settings);
    settings.set_default("client.id", "console-producer");
    if arguments.sync {
        settings.set_default("linger.ms", 0);
    } else if context.mode == Mode::Kafka {
        settings.set_default("linger.ms", 1000);
    }
    let producer = Producer::new(settings.configure::<ProducerConfig>(context).await?).map_err(setup)?;
    let limit = settings.get("max.request.size").and_then(|size| size.parse().ok()).unwrap_or(DEFAULT_MAX_RECORD_BYTES);
    let limit = if input.format == Format::Json { json::line_limit(limit) } else { limit };
    let encoder = Encoder::new(&input.encoding, &arguments.topic, &settings, context).await?;
    let kept = KeptSchemas::new(&input.encoding, &settings, context).await?;
    let uses_registry = kept.is_some() || (encoder.is_some() && !input.encoding.has_proto_file());
    let mut warnings = Warnings::new();
    if !uses_registry {
        warnings.watch_schemas(crate::schemas::has_subject(&arguments.topic, &settings, context).await);
    }

    // Asked before the first record, which may create the topic.
    let confirms = context.mode == Mode::Milena && io::stdout().is_terminal() && io::stderr().is_terminal();
    let is_new = confirms && is_missing(&arguments.topic, &settings).await;
    let mut sender = Sender {
        producer,
        topic: arguments.topic,
        format,
        input,
        encoder,
        kept,
        warnings,
        sync: arguments.sync,
        pending: VecDeque::new(),
        lines: 0,
        file_starts: Vec::new(),
        failed: 0,
        delivered: 0,
    };
    let result = Signals::install()?.unless_stopped(sender.send_input(limit, context)).await.flatten();
    if matches!(result, Err(Failure::Signal(_))) && !io::stdin().is_terminal() {
        context.error(sender.stopped());
    }
    let result = sender.finish(result, context).await;
    if confirms && (result.is_ok() || sender.delivered > 0) {
        let ending = if sender.delivered == 1 { "" } else { "s" };
        let created = if is_new && sender.delivered > 0 { ", which did not exist and was created" } else { "" };
        context.note(format!("Produced {} record{ending} to {}{created}.", sender.delivered, sender.topic));
    }
    result
}

async fn is_missing(topic: &str, settings: &Settings) -> bool {
    let Ok(admin) = settings.quiet_admin(Mode::Milena) else { return false };
    admin.describe_topic(topic).await.is_err_and(|error| error.code() == Some(milena_client::ErrorCode::UnknownTopicOrPartition))
}

struct Sender {
    producer: Producer,
    topic: String,
    format: LineFormat,
    input: Input,
    encoder: Option<Encoder>,
    kept: Option<KeptSchemas>,
    warnings: Warnings,
    sync: bool,
    /// Unacknowledged records with their line numbers. The producer's buffer limits their number.
    pending: VecDeque<(u64, Delivery)>,
    lines: u64,
    /// The value of `lines` at the start of each file so far.
    file_starts: Vec<u64>,
    failed: u64,
    delivered: u64,
}

impl Sender {
    /// `limit` is the size of the longest line or file.
    async fn send_input(&mut self, limit: usize, context: &mut Context) -> Result<()> {
        if self.input.files.is_empty() {
            return self.send_lines(Splitter::new(limit), context).await;
        }
        for path in self.input.files.clone() {
            self.file_starts.push(self.lines);
            if self.input.format == Format::Json {
                self.send_objects(&path, limit, context).await?;
                continue;
            }
            let mut bytes = input::read_file(&path, limit).await?;
            if bytes.len() > limit {
                return self.send(Line::TooLong { limit }, context).await;
            }
            if self.input.encoding.has_value_schema() {
                bytes = milena_config::decode_text(&bytes).map_err(|error| files::invalid(&path, error))?.into_bytes();
            }
            self.send(Line::Text(&bytes), context).await?;
        }
        Ok(())
    }

    async fn send_objects(&mut self, path: &Path, limit: usize, context: &mut Context) -> Result<()> {
        let (owned, before) = (path.to_owned(), self.lines);
        let mut chunks = lines::read_chunks(move || input::open(&owned));
        let (mut decoder, mut objects) = (Decoder::default(), Objects::default());
        loop {
            let chunk = self.next_chunk(&mut chunks, context).await?.transpose().map_err(|error| files::invalid(path, error))?;
            let has_ended = chunk.is_none();
            let text = decoder.decode(chunk).map_err(|_| files::invalid(path, "it is neither UTF-8 nor valid UTF-16"))?;
            objects.push(&text, has_ended);
            while let Some(object) = objects.next_object(limit) {
                self.send(object, context).await?;
            }
            if has_ended {
                return if self.lines == before { Err(files::invalid(path, "it has no JSON object")) } else { Ok(()) };
            }
        }
    }

    /// Failures are reported while the input is idle, too.
    async fn next_chunk<T>(&mut self, chunks: &mut Receiver<T>, context: &mut Context) -> Result<Option<T>> {
        loop {
            tokio::select! {
                biased;
                Some((line, delivered)) = oldest(&mut self.pending) => self.settle(line, delivered, context)?,
                chunk = chunks.recv() => return Ok(chunk),
            }
        }
    }

    async fn send_lines(&mut self, mut splitter: Splitter, context: &mut Context) -> Result<()> {
        let interactive = io::stdin().is_terminal() && io::stdout().is_terminal();
        let mut decoder = if context.mode == Mode::Kafka || self.input.format == Format::Raw { Decoder::raw() } else { Decoder::default() };
        let mut chunks = lines::read_stdin();
        loop {
            if interactive {
                context.write(b">");
                context.flush()?;
            }
            let chunk = self.next_chunk(&mut chunks, context).await?;
            let chunk = chunk.transpose().map_err(|error| Failure::Rejected(format!("cannot read standard input: {error}")))?;
            let has_ended = chunk.is_none();
            splitter.push(&decoder.decode(chunk).map_err(|problem| Failure::Rejected(format!("{problem}\n{}", self.stopped())))?);
            decoder.warning.take().into_iter().for_each(|warning| context.warn(warning));
            if has_ended {
                splitter.end();
            }
            while let Some(line) = splitter.next_line() {
                self.send(line, context).await?;
            }
            if splitter.has_ended() {
                return Ok(());
            }
        }
    }

    async fn send(&mut self, line: Line<'_>, context: &mut Context) -> Result<()> {
        self.lines += 1;
        let text = match line {
            Line::Text(text) => text,
            Line::TooLong { .. } if self.input.format == Format::Json => {
                return self.failure(self.lines, "its record is larger than max.request.size", context);
            }
            Line::TooLong { limit } => {
                return self.failure(self.lines, &format!("it is longer than max.request.size, {limit} bytes"), context);
            }
        };
        let parsed = (self.input.format == Format::Json).then(|| self.parse_json(text));
        let record = match &parsed {
            Some(Ok(json)) if self.input.keep_partitions => match json.partition {
                Some(partition) => Ok(json.record(&self.topic).partition(partition)),
                None => Err("--keep-partitions requires the field \"partition\"".to_owned()),
            },
            Some(Ok(json)) => Ok(json.record(&self.topic)),
            Some(Err(problem)) => Err(problem.clone()),
            None => self.format.record(&self.topic, text),
        };
        let encoded = record
            .map(|record| self.input.complete(record))
            .and_then(|record| Ok((self.encoder.as_ref().map(|encoder| encoder.encode(&record)).transpose()?.unwrap_or_default(), record)));
        let ([key, value], record) = match encoded {
            // Editors leave blank lines, and one cannot be a record where a key or JSON is required.
            Err(_) if context.mode == Mode::Milena && self.input.files.is_empty() && text.trim_ascii().is_empty() => return Ok(()),
            record => record.map_err(|problem| Failure::Rejected(format!("{}: {problem}", self.name(self.lines))))?,
        };
        let json = parsed.as_ref().and_then(|json| json.as_ref().ok());
        self.warnings.check(&self.topic, value.as_deref().or(record.key_and_value().1), json, &self.input, context);
        let named = json.and_then(|json| json.partition).filter(|_| self.input.keep_partitions);
        let (producer, partition) = (&self.producer, named.or(self.input.partition));
        let count = match partition {
            Some(_) => match producer.partition_count(&self.topic).await {
                Ok(count) => count,
                Err(error) => return self.settle(self.lines, Err(error), context),
            },
            None => i32::MAX,
        };
        let sending = producer.send(value.iter().fold(key.iter().fold(record, ProducerRecord::key), ProducerRecord::value));
        let sent = match partition.filter(|partition| *partition >= count) {
            None => sending.await,
            // The count is cached, and `send` refreshes it. Without a limit, it would wait `max.block.ms` for the partition.
            Some(partition) => match tokio::time::timeout(NEW_PARTITION_WAIT, sending).await {
                Ok(sent) => sent,
                Err(_) => {
                    let reason = format!("topic {} has no partition {partition}; its partition count is {count}", self.topic);
                    return self.failure(self.lines, &reason, context);
                }
            },
        };
        match sent {
            Ok(delivery) if self.sync => self.settle(self.lines, delivery.await.map(drop), context),
            Ok(delivery) => {
                self.pending.push_back((self.lines, delivery));
                Ok(())
            }
            Err(error) => self.settle(self.lines, Err(error), context),
        }
    }

    fn parse_json(&self, text: &[u8]) -> std::result::Result<JsonRecord, String> {
        let json = JsonRecord::parse(text, !self.input.files.is_empty())?;
        match &self.kept {
            Some(kept) => json.with_schemas(kept, &self.topic),
            None => Ok(json),
        }
    }

    fn settle(&mut self, line: u64, delivered: milena_client::Result<()>, context: &mut Context) -> Result<()> {
        let Err(error) = delivered else {
            self.delivered += 1;
            return Ok(());
        };
        let mut reason = context.explain(&error);
        // A user who may write to no topic is refused a producer ID, with an error that names the cluster.
        if error.code() == Some(milena_client::ErrorCode::ClusterAuthorizationFailed) {
            reason += &format!("; sending a record needs the Write permission on the topic {}", self.topic);
        }
        self.failure(line, &reason, context)?;
        // Each further line would wait for the whole timeout again.
        if error.kind() == ErrorKind::Timeout { rejected(self.stopped()) } else { Ok(()) }
    }

    /// Kafka's tool goes on after a failed record, unless it is synchronous.
    fn failure(&mut self, line: u64, reason: &str, context: &mut Context) -> Result<()> {
        self.failed += 1;
        if self.failed <= MAX_REPORTED_LINES {
            context.error(format!("{} was not delivered: {reason}", self.name(line)));
        }
        if context.mode == Mode::Kafka && !self.sync { Ok(()) } else { rejected(self.stopped()) }
    }

    /// The line, file or object with this number, from 1.
    fn name(&self, number: u64) -> String {
        let Some(index) = self.file_starts.iter().rposition(|start| *start < number) else { return format!("line {number}") };
        let path = self.input.files[index].display();
        if self.input.format == Format::Json { format!("object {} of {path}", number - self.file_starts[index]) } else { path.to_string() }
    }

    fn stopped(&self) -> String {
        format!("stopped after {}; the rest of the input was not sent", self.name(self.lines))
    }

    /// Delivers the lines that were read, whatever ended the input.
    async fn finish(&mut self, mut result: Result<()>, context: &mut Context) -> Result<()> {
        // Its error is that of a delivery, and each of those is reported below.
        let _ = self.producer.flush().await;
        let read_everything = result.is_ok();
        while let Some((line, delivered)) = oldest(&mut self.pending).await {
            result = result.and(self.settle(line, delivered, context));
        }
        let summary =
            format!("{} not delivered", part_was(self.failed, self.lines, if self.input.files.is_empty() { "line" } else { "record" }));
        match result {
            Ok(()) if self.failed > 0 => Err(Failure::Partial(summary)),
            Err(_) if read_everything => rejected(summary),
            Err(failure) if self.failed > MAX_REPORTED_LINES => {
                context.error(summary);
                Err(failure)
            }
            result => result,
        }
    }
}

/// Removes the oldest delivery once it has completed. It is cancel-safe.
async fn oldest(pending: &mut VecDeque<(u64, Delivery)>) -> Option<(u64, milena_client::Result<()>)> {
    let (line, delivery) = pending.front_mut()?;
    let settled = (*line, delivery.await.map(drop));
    pending.pop_front();
    Some(settled)
}
