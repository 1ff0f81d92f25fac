//! The flags that the performance tools of consumers and of share consumers have in common.

use std::path::PathBuf;

use super::consumer_perf::strftime;
use crate::arguments::{pair, renamed};
use crate::context::Context;
use crate::failure::{Result, usage};

// A doc comment would replace the tool's description.
#[derive(Debug, clap::Args)]
pub(super) struct Flags {
    /// How many records to read, in total.
    #[arg(long, value_name = "COUNT")]
    pub(super) num_records: Option<u64>,
    /// receive.buffer.bytes
    #[arg(long, value_name = "BYTES")]
    pub(super) socket_buffer_size: Option<i32>,
    /// A consumer option. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    pub(super) command_property: Vec<(String, String)>,
    /// Fail when no record has arrived for this long.
    #[arg(long, value_name = "MS", default_value_t = 10_000, num_args = 0..=1, default_missing_value = "10000")]
    pub(super) timeout: u64,
    /// Print a line for each interval.
    #[arg(long)]
    pub(super) show_detailed_stats: bool,
    /// The length of those intervals [default: 5000].
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) reporting_interval: Option<u64>,
    /// The format of times, from yyyy, yy, MM, dd, HH, mm, ss, SSS, Z and 'quoted text'.
    #[arg(long, value_name = "PATTERN", default_value = "yyyy-MM-dd HH:mm:ss:SSS", value_parser = strftime)]
    pub(super) date_format: String,
    /// Omit the line with the column names.
    #[arg(long)]
    pub(super) hide_header: bool,
    #[arg(long, hide = true)]
    pub(super) messages: Option<u64>,
    #[arg(long = "consumer.config", hide = true)]
    pub(super) consumer_config: Option<PathBuf>,
    #[arg(long, hide = true)]
    pub(super) print_metrics: bool,
}

impl Flags {
    /// Checks the flags, and returns how many records to read.
    pub(super) fn wanted_records(&self, context: &mut Context) -> Result<u64> {
        if self.print_metrics {
            return usage("--print-metrics is not supported: it prints the metrics of the Java client");
        }
        let Some(wanted) = renamed(context, ["--num-records", "--messages"], self.num_records, self.messages)? else {
            return usage("--num-records is required");
        };
        if self.reporting_interval.is_some() && !self.show_detailed_stats {
            context.warn("--reporting-interval has no effect without --show-detailed-stats");
        }
        Ok(wanted)
    }
}
