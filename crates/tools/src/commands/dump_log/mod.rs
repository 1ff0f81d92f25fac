//! `milena dump-log`, `kafka-dump-log`. It reads files directly, one batch at a time, and never changes them.

mod indexes;
mod own_metadata;
mod payload;
mod segment;

use std::path::{Path, PathBuf};

use crate::arguments::plural;
use crate::context::Context;
use crate::failure::{Failure, Result, rejected};
use crate::files;

/// Print and check log segments, indexes and snapshots.
#[derive(Debug, clap::Parser)]
pub(crate) struct Arguments {
    /// Files that end in .log, .index, .timeindex, .txnindex, .snapshot or .checkpoint, separated by commas.
    #[arg(long, value_name = "FILES", required = true, value_delimiter = ',')]
    files: Vec<PathBuf>,
    /// Print a line for each record.
    #[arg(long)]
    deep_iteration: bool,
    /// Print a line for each record, with its key and value.
    #[arg(long)]
    print_data_log: bool,
    /// Omit the offset, timestamp and sizes from those lines.
    #[arg(long)]
    skip_record_metadata: bool,
    /// Stop after this many bytes of each segment.
    #[arg(long, value_name = "BYTES")]
    max_bytes: Option<u64>,
    /// Treat a batch that is larger, before or after decompression, as corrupt.
    #[arg(long, value_name = "BYTES", default_value_t = 256 << 20)]
    max_message_size: usize,
    /// Compare indexes with their segments without printing the entries.
    #[arg(long, conflicts_with = "index_sanity_check")]
    verify_index_only: bool,
    /// Check only that the size and the order of an index are plausible.
    #[arg(long)]
    index_sanity_check: bool,
    #[command(flatten, next_help_heading = "Decoders, which imply --print-data-log")]
    decoders: payload::Options,
}

/// What is wrong with one file's contents. Kafka's tool reports this and still exits with 0.
type Findings = Vec<String>;

pub(crate) async fn run(arguments: Arguments, context: &mut Context) -> Result<()> {
    let mut corrupt = 0;
    for path in &arguments.files {
        outln!(context, "Dumping {}", path.display());
        let findings = match path.extension().and_then(|extension| extension.to_str()) {
            Some("log" | "checkpoint") => segment::dump(&arguments, path, context)?,
            Some("index") => indexes::dump(&arguments, path, indexes::Kind::Offset, context)?,
            Some("timeindex") => indexes::dump(&arguments, path, indexes::Kind::Time, context)?,
            Some("txnindex") => indexes::dump_aborted_transactions(path, context)?,
            Some("snapshot") => indexes::dump_producers(path, context)?,
            _ => vec!["not a segment, an index or a snapshot".to_owned()],
        };
        findings.iter().for_each(|finding| context.error(format!("{}: {finding}", path.display())));
        corrupt += usize::from(!findings.is_empty());
        context.flush()?;
    }
    if corrupt == 0 {
        Ok(())
    } else {
        Err(Failure::Partial(format!("found problems in {corrupt} of {} file{}", arguments.files.len(), plural(arguments.files.len()))))
    }
}

fn stem(path: &Path) -> &str {
    path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default()
}

/// The offset in the name of a segment or an index.
fn base_offset(path: &Path) -> Result<i64> {
    stem(path).parse().or_else(|_| rejected(format!("the name of {} is not an offset, as in 00000000000000000000.log", path.display())))
}

fn unreadable(path: &Path) -> impl Fn(std::io::Error) -> Failure {
    move |error| files::invalid(path, error)
}

/// The text of a Java `OptionalLong`.
fn optional_long(value: Option<i64>) -> String {
    value.map_or_else(|| "OptionalLong.empty".to_owned(), |value| format!("OptionalLong[{value}]"))
}
