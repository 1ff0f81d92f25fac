//! The flags that `milena produce` has and Kafka's tool lacks.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::{Args, Command};
use milena_client::ProducerRecord;

use crate::failure::{Result, usage};
use crate::files;

const STANDARD_INPUT: &str = "-";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    /// Lines. A byte order mark is removed, and UTF-16 with one is converted to UTF-8.
    #[default]
    Text,
    /// Lines, without conversion. LF or CRLF ends a line and is not sent.
    Raw,
    /// The lines of `consume --output json`: key, value, headers and timestamp.
    Json,
}

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
pub(super) struct Input {
    /// Send this file as one record, or with --input json each of its objects. `-` is all of standard input. May be repeated.
    #[arg(long = "file", value_name = "FILE")]
    pub(super) files: Vec<PathBuf>,
    /// The format of the input.
    #[arg(long = "input", value_name = "FORMAT", value_enum, default_value_t)]
    pub(super) format: Format,
    /// With --input json, send each record to the partition that its line names, instead of partitioning by key.
    #[arg(long, conflicts_with = "partition")]
    pub(super) keep_partitions: bool,
    /// Send every record to this partition.
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(0..))]
    pub(super) partition: Option<i32>,
    /// The key of every record.
    #[arg(short, long, conflicts_with = "key_separator")]
    key: Option<String>,
    /// Split each line into key and value at the first SEPARATOR. \t is a tab.
    #[arg(short = 'K', long, value_name = "SEPARATOR")]
    key_separator: Option<String>,
    /// Add a header to every record. NAME:VALUE works too. May be repeated.
    #[arg(short = 'H', long, value_name = "NAME=VALUE", value_parser = header)]
    header: Vec<(String, String)>,
    #[command(flatten, next_help_heading = "Schemas")]
    pub(super) encoding: crate::schemas::Encoding,
}

pub(crate) fn extend(command: Command) -> Command {
    let command = command.mut_args(|flag| if flag.get_long() == Some("compression-codec") { flag.short('z') } else { flag });
    let command = Input::augment_args(command.next_help_heading(None))
        .override_usage("milena produce [OPTIONS] <TOPIC|--topic <TOPIC>> [FILE]...")
        .after_help(
            "Examples:\n  echo hello | milena produce orders\n  milena produce orders -K : < keys-and-values.txt\n  \
         milena produce orders order-17.json --key 17\n  \
         milena consume orders --to-end --output json | milena produce copy --input json",
        );
    command.about("Send each line of standard input, or each FILE, as a record")
}

fn header(text: &str) -> std::result::Result<(String, String), &'static str> {
    let (name, value) = text.split_once(['=', ':']).filter(|(name, _)| !name.is_empty()).ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

pub(super) fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    Ok(if path == Path::new(STANDARD_INPUT) { Box::new(io::stdin()) } else { Box::new(File::open(path)?) })
}

/// Reads at most one byte more than `limit`. The file may be a pipe, so another thread waits for it.
pub(super) async fn read_file(path: &Path, limit: usize) -> Result<Vec<u8>> {
    let owned = path.to_owned();
    let reading = tokio::task::spawn_blocking(move || {
        let mut bytes = Vec::new();
        open(&owned)?.take((limit as u64).saturating_add(1)).read_to_end(&mut bytes).map(|_| bytes)
    });
    reading.await.expect("reading does not panic").map_err(|error| files::invalid(path, error))
}

impl Input {
    /// Adds the reader properties that the flags stand for, and rejects combinations in which one would have no effect.
    pub(super) fn configure(&self, reader: &mut BTreeMap<String, String>) -> Result<()> {
        if let Some(separator) = &self.key_separator {
            reader.extend([("parse.key".to_owned(), "true".to_owned()), ("key.separator".to_owned(), separator.replace("\\t", "\t"))]);
        }
        if !self.files.is_empty() && !reader.is_empty() {
            return usage("a file is sent as one record, whose key is --key; to split its lines, redirect it with <");
        }
        for path in self.files.iter().filter(|path| *path != Path::new(STANDARD_INPUT)) {
            if path.metadata().map_err(|error| files::invalid(path, error))?.is_dir() {
                return Err(files::invalid(path, "it is a directory"));
            }
        }
        if self.format == Format::Json && (!reader.is_empty() || self.key.is_some()) {
            return usage("with --input json each line has its own key; omit --key, --key-separator and the reader properties");
        }
        if self.key.is_some() && reader.get("parse.key").is_some_and(|parsed| parsed.trim().eq_ignore_ascii_case("true")) {
            return usage("--key cannot be used with parse.key=true");
        }
        if self.encoding.keep_schemas && self.format != Format::Json {
            return usage("--keep-schemas requires --input json");
        }
        if self.keep_partitions && self.format != Format::Json { usage("--keep-partitions requires --input json") } else { Ok(()) }
    }

    /// Adds what every record gets.
    pub(super) fn complete<'a>(&'a self, record: ProducerRecord<'a>) -> ProducerRecord<'a> {
        let record = self.partition.into_iter().fold(record, ProducerRecord::partition);
        let record = self.key.iter().fold(record, ProducerRecord::key);
        self.header.iter().fold(record, |record, (name, value)| record.header(name, Some(value.as_bytes())))
    }
}
