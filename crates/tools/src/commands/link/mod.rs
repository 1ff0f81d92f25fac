//! `milena link`: copies another cluster with the same offsets, and makes the copy writable.
//!
//! Reading order: this file, `source`, `report`.

mod report;
mod source;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use milena_admin::link::{self, FindingKind, LinkError, LinkRequest, LinkStatus, Selection};
use milena_client::admin::Admin;

use self::source::SourceArguments;
use crate::arguments::{Output, join};
use crate::connect::Connection;
use crate::context::Context;
use crate::failure::{Failure, Result, rejected, usage};
use crate::units;

const RETRY_PAUSE: Duration = Duration::from_millis(250);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Copy a running Kafka or Milena cluster with the same offsets, and take over from it.
#[derive(Debug, clap::Parser)]
#[command(after_help = "Example:
  milena link create old --bootstrap-server milena:9092 --source-bootstrap-server kafka:9092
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
        /// Copy only the groups whose whole name matches.
        #[arg(long, value_name = "REGEX")]
        groups: Option<String>,
        /// Do not copy ACLs.
        #[arg(long)]
        no_acls: bool,
        /// Do not copy quotas.
        #[arg(long)]
        no_quotas: bool,
        /// The bytes per second that each broker may fetch, such as 50MB; 0 for no limit.
        #[arg(long, value_name = "BYTES", value_parser = rate)]
        throttle: Option<u64>,
    },
    /// Print the lag and the problems of one link, or of all. Exits with 1 if one needs attention.
    #[command(alias = "list")]
    Status {
        name: Option<String>,
        /// List every partition instead of every topic.
        #[arg(long)]
        partitions: bool,
        #[command(flatten)]
        output: Output,
    },
    /// Replace the source's address and credentials, or change the throttle.
    Update {
        name: String,
        #[command(flatten)]
        source: SourceArguments,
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
    /// Remove a link and its credentials.
    Delete {
        name: String,
        /// Also delete the copies of a link that has not been promoted.
        #[arg(long)]
        delete_topics: bool,
    },
}

#[derive(Debug, clap::Args)]
struct Cutover {
    name: String,
    /// Only report what stands in the way, and what would be lost.
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for obstacles that may pass.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    output: Output,
}

fn rate(text: &str) -> std::result::Result<u64, &'static str> {
    text.parse().ok().or_else(|| u64::try_from(units::bytes(text)?).ok()).ok_or("expected bytes, such as 50MB")
}

fn duration(text: &str) -> std::result::Result<Duration, &'static str> {
    units::millis(text).map(|ms| Duration::from_millis(ms.unsigned_abs())).ok_or("expected a duration with a unit, such as 90s")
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
        Command::Create { name, source, topics, groups, no_acls, no_quotas, throttle } => {
            let Some(source) = source.settings(context)? else { return usage("--source-bootstrap-server is required") };
            let mut selection = Selection::default();
            (selection.topics, selection.groups) = (topics.unwrap_or(selection.topics), groups.unwrap_or(selection.groups));
            (selection.acls, selection.quotas) = (!no_acls, !no_quotas);
            LinkRequest::Create { name, source, selection, bytes_per_second: throttle.unwrap_or(0) }
        }
        Command::Update { name, source, throttle } => match source.settings(context)? {
            None if throttle.is_none() => return usage("give --source-bootstrap-server, --source-config or --throttle"),
            source => LinkRequest::Update { name, source, bytes_per_second: throttle },
        },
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
            let (name, dry_run, accepted) = (cutover.name.clone(), cutover.dry_run, BTreeSet::from_iter(accept));
            let request = LinkRequest::Promote { name, dry_run, fence_source, accepted: accepted.clone() };
            return cutover.run(&connection.admin(context).await?, context, (&request, &accepted)).await;
        }
        Command::Failover { cutover } => {
            let request = LinkRequest::Failover { name: cutover.name.clone(), dry_run: cutover.dry_run };
            return cutover.run(&connection.admin(context).await?, context, (&request, &BTreeSet::new())).await;
        }
    };
    for link in link::call(&connection.admin(context).await?, &request).await? {
        report::summary(context, &link);
        report::findings(context, &link.findings);
    }
    Ok(())
}

impl Cutover {
    async fn run(&self, admin: &Admin, context: &mut Context, (request, accepted): (&LinkRequest, &BTreeSet<FindingKind>)) -> Result<()> {
        let link = self.attempts(admin, context, (request, accepted)).await?;
        let count = link.findings.iter().filter(|finding| finding.kind.is_obstacle(accepted)).count();
        if self.output.is_json() {
            context.json(&report::to_json(&link));
        } else {
            report::findings(context, &link.findings);
            match (link.is_finished(), count) {
                (true, _) => outln!(context, "Link {} is {}. Clients can now write to its {}.", link.name, link.state, report::size(&link)),
                (false, 0) => outln!(context, "Nothing stands in the way for the {} of link {}.", report::size(&link), link.name),
                (false, _) => {}
            }
        }
        let obstacles = link.findings.iter().map(|finding| finding.kind).filter(|kind| kind.is_obstacle(accepted));
        let acceptable: BTreeSet<_> =
            obstacles.clone().filter(|kind| FindingKind::ACCEPTABLE.contains(kind)).map(FindingKind::name).collect();
        if link.is_finished() && obstacles.clone().any(|kind| kind == FindingKind::Writes) {
            return rejected("the source has received records since the promotion; stop its producers and produce those records again");
        }
        match (link.is_finished() || count == 0, acceptable.is_empty()) {
            (true, _) => Ok(()),
            (false, true) => rejected("the topics are still read-only, because of the obstacles above"),
            (false, false) => {
                rejected(format!("the topics are still read-only; remove the obstacles above, or add --accept {}", join(acceptable, ",")))
            }
        }
    }

    /// Repeats the request while all its obstacles may pass.
    async fn attempts(
        &self,
        admin: &Admin,
        context: &mut Context,
        (request, accepted): (&LinkRequest, &BTreeSet<FindingKind>),
    ) -> Result<LinkStatus> {
        let (began, mut told_at) = (Instant::now(), None::<Instant>);
        loop {
            let result = link::call(admin, request).await.map(|mut links| links.pop().unwrap_or_default());
            let reason = match &result {
                Ok(link) if !link.is_finished() => {
                    let mut obstacles = link.findings.iter().filter(|finding| finding.kind.is_obstacle(accepted));
                    let may_pass = obstacles.clone().all(|finding| finding.kind.is_temporary());
                    obstacles.next().filter(|_| may_pass).map(|finding| finding.message.clone())
                }
                Err(LinkError::Refused { message, is_temporary: true }) => Some(message.clone()),
                Err(LinkError::Client(error)) if error.is_retriable() => Some(error.to_string()),
                Ok(_) | Err(_) => None,
            };
            let Some(reason) = reason.filter(|_| !self.dry_run && began.elapsed() < self.timeout) else { return Ok(result?) };
            if told_at.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
                context.note(format_args!("Waiting: {}", report::printable(&reason)));
                told_at = Some(Instant::now());
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}
