//! `milena copy`: the arguments. `options` turns them into those of the connectors, and `actions` runs them.

#[cfg(feature = "copy")]
mod actions;
#[cfg(feature = "copy")]
mod options;
#[cfg(feature = "copy")]
mod progress;

#[cfg(feature = "copy")]
pub(crate) use self::actions::run;
use super::brokers::Brokers;
use crate::logging::Log;

/// Keep a copy of a PostgreSQL or MySQL database current, in another database or in Iceberg tables.
///
/// It copies rows and primary keys, but no other indexes, constraints, defaults, sequences or views. After a migration that the database's
/// log cannot explain, it copies the table again. The changes pass through a broker. Run the same command again to resume.
///
/// A password is in its URL, in MILENA_SOURCE_PASSWORD or MILENA_TARGET_PASSWORD, or in PGPASSWORD or MYSQL_PWD.
#[derive(Debug, clap::Args)]
#[command(mut_arg("log_level", |level| level.default_value("warn")))]
pub(crate) struct Arguments {
    /// postgres://USER@HOST/DATABASE or mysql://USER@HOST/DATABASE.
    source: String,
    /// Such a URL; or for Iceberg tables, a directory, s3://BUCKET/PATH or the URL of a REST catalog.
    target: String,
    /// Copy only these tables. Each is a regular expression for TABLE or SCHEMA.TABLE.
    #[arg(long, value_name = "PATTERN,...", value_delimiter = ',', conflicts_with = "exclude")]
    tables: Vec<String>,
    /// Copy all tables but these.
    #[arg(long, value_name = "PATTERN,...", value_delimiter = ',')]
    exclude: Vec<String>,
    /// Copy everything that the source has committed so far, and exit. Fails if a table needs an operator.
    #[arg(long, conflicts_with_all = ["verify", "remove", "print_config"])]
    to_end: bool,
    /// Compare the rows of a SQL copy with the source, and exit. Fails unless all are equal.
    #[arg(long, group = "action")]
    verify: bool,
    /// Copy these tables again, and then go on as usual.
    #[arg(long, value_name = "PATTERN,...", value_delimiter = ',', group = "action")]
    again: Vec<String>,
    /// Remove the slot, the publication and the topics of a stopped copy, and exit. The copied tables stay, and a new copy refuses them.
    #[arg(long, group = "action")]
    remove: bool,
    /// Print the two connectors as JSON for a Connect worker, without passwords, and exit.
    #[arg(long, group = "action")]
    print_config: bool,
    /// The name of the slot, the publication and the topics [default: derived from SOURCE and TARGET]
    #[arg(long)]
    name: Option<String>,
    /// The time between commits to Iceberg tables, in seconds or with a unit such as 5m [default: 60, or 5 with --to-end]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..=3600))]
    interval: Option<u32>,
    /// An option of the capture connector. May be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    source_option: Vec<String>,
    /// An option of the sink. May be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    target_option: Vec<String>,
    /// Serve /health and /metrics at this address.
    #[arg(long, value_name = "HOST:PORT")]
    metrics_listener: Option<String>,
    #[command(flatten)]
    brokers: Brokers,
    #[command(flatten)]
    log: Log,
}

#[cfg(not(feature = "copy"))]
pub(crate) fn run(_: &Arguments) -> anyhow::Result<()> {
    Err(crate::missing_feature("copy"))
}
