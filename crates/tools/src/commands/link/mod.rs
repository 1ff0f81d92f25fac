//! `milena link`: copies another cluster with the same offsets, and makes the copy writable.
//!
//! Reading order: this file, `source`, `create`, `report`, `verify`, `cutover`, `reader`, `open_transactions`, `schemas`, `reverse`,
//! `way_back`.

mod create;
mod cutover;
mod open_transactions;
mod reader;
mod report;
mod reverse;
mod saving;
mod schemas;
mod source;
mod verify;
mod way_back;

use std::collections::BTreeSet;

use milena_admin::link::verify::Depth;
use milena_admin::link::{self, FindingKind, LinkError, LinkRequest, LinkStatus, Selection, SourceSettings};
use milena_client::admin::Admin;
use milena_support::ByInsert;

use self::create::Creation;
use self::cutover::{Cutover, Ending};
use self::reverse::Reverse;
use self::source::SourceArguments;
use crate::arguments::{Output, join};
use crate::connect::Connection;
use crate::context::Context;
use crate::failure::{Failure, Result, usage};
use crate::units;

/// Copy a running Kafka or Milena cluster with the same offsets, and take over from it.
#[derive(Debug, clap::Parser)]
#[command(after_help = "Example:
  milena link create old --bootstrap-server milena:9092 --source-bootstrap-server kafka:9092
  milena link verify old --bootstrap-server milena:9092
  milena link promote old --bootstrap-server milena:9092 --dry-run
  milena link promote old --bootstrap-server milena:9092")]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Start copying the source's topics, group offsets, ACLs and quotas, including later ones.
    Create {
        name: String,
        #[command(flatten)]
        source: SourceArguments,
        /// Link only the topics whose whole name matches.
        #[arg(long, value_name = "REGEX")]
        topics: Option<String>,
        /// Leave out the topics whose whole name matches.
        #[arg(long, value_name = "REGEX")]
        exclude: Option<String>,
        /// Copy only the groups whose whole name matches.
        #[arg(long, value_name = "REGEX")]
        groups: Option<String>,
        /// Do not copy ACLs. It is required if the source enforces ACLs and this cluster does not.
        #[arg(long)]
        no_acls: bool,
        /// Do not copy quotas.
        #[arg(long)]
        no_quotas: bool,
        /// The bytes per second that each broker may fetch, such as 50MB; 0 for no limit.
        #[arg(long, value_name = "BYTES", value_parser = rate)]
        throttle: Option<u64>,
    },
    /// Print the lag, the problems and what a failover loses, for one link or all. Exits with 1 if one needs attention.
    #[command(alias = "list")]
    Status {
        name: Option<String>,
        /// List every partition instead of every topic.
        #[arg(long)]
        partitions: bool,
        #[command(flatten)]
        output: Output,
    },
    /// Read both clusters as a client and compare them. Exits with 1 if they differ, and with 3 if something could not be checked.
    Verify {
        name: String,
        #[command(flatten)]
        source: SourceArguments,
        /// Compare only the last records of each partition, instead of all.
        #[arg(long)]
        quick: bool,
        #[command(flatten)]
        output: Output,
    },
    /// Move some of a link's topics to a new link, which can be promoted on its own.
    Split {
        name: String,
        /// The name of the new link.
        wave: String,
        /// The new link copies the topics whose whole name matches, and the old one leaves them out.
        #[arg(long, value_name = "REGEX")]
        topics: String,
    },
    /// Replace the source's address and credentials, or change the selection or the throttle.
    Update {
        name: String,
        #[command(flatten)]
        source: SourceArguments,
        /// Link the topics whose whole name matches. Delete the copies that no longer do.
        #[arg(long, value_name = "REGEX")]
        topics: Option<String>,
        /// Leave out the topics whose whole name matches; empty for none. It replaces the earlier exclusion, also that of a split.
        #[arg(long, value_name = "REGEX")]
        exclude: Option<String>,
        /// Copy the groups whose whole name matches.
        #[arg(long, value_name = "REGEX")]
        groups: Option<String>,
        /// The bytes per second that each broker may fetch; 0 removes the limit.
        #[arg(long, value_name = "BYTES", value_parser = rate)]
        throttle: Option<u64>,
    },
    /// Stop copying until the link is resumed.
    Pause { name: String },
    /// Continue copying.
    Resume { name: String },
    /// Wait until the source is quiet and the copy is complete, then make the topics writable.
    Promote {
        #[command(flatten)]
        cutover: Cutover,
        /// Add ACLs to the source that deny everyone Write on the linked topics.
        #[arg(long)]
        fence_source: bool,
        /// Promote despite obstacles of these kinds: topics, compaction, options, acls, quotas, users, groups, transactional-ids,
        /// producers.
        #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = acceptable)]
        accept: Vec<FindingKind>,
    },
    /// Make the topics writable without the source, and report what may be missing.
    Failover {
        #[command(flatten)]
        cutover: Cutover,
    },
    /// Go back to the source after a promotion or failover: append the new records to Kafka, or link the topics back to Milena.
    Reverse(Reverse),
    /// Remove a link and its credentials.
    Delete {
        name: String,
        /// Also delete the copies of a link that has not been promoted.
        #[arg(long)]
        delete_topics: bool,
    },
}

fn rate(text: &str) -> std::result::Result<u64, &'static str> {
    text.parse().ok().or_else(|| u64::try_from(units::bytes(text)?).ok()).ok_or("expected bytes, such as 50MB")
}

fn acceptable(text: &str) -> std::result::Result<FindingKind, String> {
    let found = FindingKind::ACCEPTABLE.into_iter().find(|kind| kind.name() == text);
    found.ok_or_else(|| format!("expected one of {}", join(FindingKind::ACCEPTABLE.map(FindingKind::name), ", ")))
}

impl From<LinkError> for Failure {
    fn from(error: LinkError) -> Self {
        match error {
            LinkError::Client(error) => Self::Client(error),
            other => Self::Rejected(other.to_string()),
        }
    }
}

pub(crate) async fn run(Arguments { command, connection }: Arguments, context: &mut Context) -> Result<()> {
    let request = match command {
        Command::Create { name, source, topics, exclude, groups, no_acls, no_quotas, throttle } => {
            let Some(source) = source.settings(context)? else { return usage("--source-bootstrap-server is required") };
            let mut selection = Selection::default();
            (selection.topics, selection.groups) = (topics.unwrap_or(selection.topics), groups.unwrap_or(selection.groups));
            (selection.acls, selection.quotas) = (!no_acls, !no_quotas);
            selection.exclude = exclude.unwrap_or_default();
            let creation = Creation { name, source, selection, bytes_per_second: throttle.unwrap_or(0) };
            let links = Box::pin(creation.run(connection.settings(context, &[])?, context)).await?;
            report::changed(context, &links);
            return Ok(());
        }
        Command::Update { name, source, topics, exclude, groups, throttle } => {
            let source = updated_source(source, &name, &connection, context).await?;
            let selects = topics.is_some() || exclude.is_some() || groups.is_some();
            match (selects, source.is_some() || throttle.is_some()) {
                (true, false) => LinkRequest::Select { name, topics, exclude, groups },
                (false, true) => LinkRequest::Update { name, source, bytes_per_second: throttle },
                (true, true) => return usage("change the selection in one command, and the source or the throttle in another"),
                (false, false) => {
                    return usage("give --source-bootstrap-server, --source-config, --throttle, --topics, --exclude or --groups");
                }
            }
        }
        Command::Split { name, wave, topics } => LinkRequest::Split { name, wave, topics },
        Command::Verify { name, source, quick, output } => {
            let (given, settings) = (source.for_client(context)?, connection.settings(context, &[])?);
            let link = status_of(&settings.clone().admin(context).await?, &name).await?;
            let given = source::or_saved(given, &link, context)?;
            let source = verify::connect_source(&verify::source_settings(&link, given.as_ref())?).await?;
            let depth = if quick { Depth::Quick } else { Depth::Full };
            let report = verify::compare(&source, &verify::side(&settings)?, &link, depth, context).await?;
            return verify::print(context, &report, depth, &output);
        }
        Command::Reverse(reverse) => return Box::pin(reverse.run(&connection, context)).await,
        Command::Pause { name } => LinkRequest::Pause { name },
        Command::Resume { name } => LinkRequest::Resume { name },
        Command::Delete { name, delete_topics } => {
            link::call(&connection.admin(context).await?, &LinkRequest::Delete { name: name.clone(), with_topics: delete_topics }).await?;
            outln!(context, "Deleted link {name}.");
            return Ok(());
        }
        Command::Status { name, partitions, output } => {
            let links = link::call(&connection.admin(context).await?, &LinkRequest::Status { name }).await?;
            return report::statuses(context, &links, partitions, &output);
        }
        Command::Promote { cutover, fence_source, accept } => {
            let ending = Ending::Promote { fence_source, accepted: BTreeSet::by_insert(accept) };
            return cutover.run(connection.settings(context, &[])?, ending, context).await;
        }
        Command::Failover { cutover } => return cutover.run(connection.settings(context, &[])?, Ending::Failover, context).await,
    };
    let links = link::call(&connection.admin(context).await?, &request).await?;
    report::changed(context, &links);
    Ok(())
}

/// New credentials without an address are for the link's present one.
async fn updated_source(
    given: SourceArguments,
    name: &str,
    connection: &Connection,
    context: &mut Context,
) -> Result<Option<SourceSettings>> {
    let mut source = given.for_client(context)?;
    if let Some(source) = source.as_mut().filter(|source| source.bootstrap_servers.is_empty()) {
        source.bootstrap_servers = status_of(&connection.admin(context).await?, name).await?.source_bootstrap_servers;
    }
    Ok(source)
}

async fn status_of(admin: &Admin, name: &str) -> Result<LinkStatus> {
    let mut links = link::call(admin, &LinkRequest::Status { name: Some(name.to_owned()) }).await?;
    links.pop().ok_or_else(|| Failure::Rejected(format!("the cluster does not report link {name}")))
}
