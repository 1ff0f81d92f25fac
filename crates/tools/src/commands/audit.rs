//! `milena audit`: searches the audit log.

use milena_admin::audit::search::{self, Event, Filter, Limits, SearchError};
use milena_client::ConsumerConfig;

use crate::arguments::Output;
use crate::connect::Connection;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::table::{Table, untrusted_cell};
use crate::time::{moment_ms, utc};

/// The resources of one event that the table names.
const RESOURCES_SHOWN: usize = 3;

/// Search the audit log: logins, denials and administrative changes.
#[derive(Debug, clap::Parser)]
#[command(after_help = "Examples:\n  milena audit --since 1h\n  milena audit --resource orders --operation delete --output json")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// Only events from this time on, such as 2026-03-01T12:00 or 1h.
    #[arg(long, value_name = "TIME", value_parser = moment_ms)]
    since: Option<i64>,
    /// Only events up to this time.
    #[arg(long, value_name = "TIME", value_parser = moment_ms)]
    until: Option<i64>,
    /// Only events of this user, or on behalf of this user.
    #[arg(long, value_name = "NAME")]
    principal: Option<String>,
    /// Only operations whose name contains this text, such as delete or login.
    #[arg(long, value_name = "TEXT")]
    operation: Option<String>,
    /// Only events about a resource whose name contains this text.
    #[arg(long, value_name = "TEXT")]
    resource: Option<String>,
    /// Only events that have failed, in whole or in part, or whose outcome is unknown.
    #[arg(long)]
    failures: bool,
    /// Print the latest COUNT events that match.
    #[arg(long, value_name = "COUNT", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    limit: u32,
    #[command(flatten)]
    output: Output,
}

pub(crate) async fn run(arguments: Arguments, context: &mut Context) -> Result<()> {
    let settings = arguments.connection.settings(context, &[])?;
    let config: ConsumerConfig = settings.configure(context).await?;
    search::check_exists(&settings.quiet_admin(context.mode)?).await.map_err(failure)?;
    let mut filter = Filter::default();
    (filter.since_ms, filter.until_ms, filter.only_failures) = (arguments.since, arguments.until, arguments.failures);
    (filter.user, filter.operation, filter.resource) = (arguments.principal, arguments.operation, arguments.resource);
    let limits = Limits { below: None, matches: arguments.limit as usize, scanned: i64::MAX };
    let found = search::search(config, &filter, limits).await.map_err(failure)?;
    if arguments.output.is_json() {
        context.json(&found.events.into_iter().map(|event| event.json).collect());
    } else {
        print(&found.events, context);
    }
    if found.continues_below.is_some() {
        context.note("Earlier events may match too; raise --limit to see them.");
    }
    Ok(())
}

fn failure(error: SearchError) -> Failure {
    match error {
        SearchError::Client(error) => error.into(),
        other => Failure::Rejected(other.to_string()),
    }
}

fn print(events: &[Event], context: &mut Context) {
    let headings = ["TIME", "USER", "ADDRESS", "SERVICE", "OPERATION", "RESOURCES", "COUNT", "OUTCOME"];
    let mut table = Table::new(&headings.map(|heading| (heading, 0)));
    for event in events {
        let mut resources: Vec<String> = event.resources().map(|(kind, name)| format!("{kind}:{name}")).collect();
        if resources.len() > RESOURCES_SHOWN {
            let more = resources.split_off(RESOURCES_SHOWN).len();
            resources.push(format!("+{more}"));
        }
        let [user, address, service, operation, resources, outcome] =
            [&event.actor(), event.address(), event.service(), event.operation(), &resources.join(","), &event.outcome()]
                .map(untrusted_cell);
        table.row(&[&utc(event.time_ms()), &user, &address, &service, &operation, &resources, &event.count(), &outcome]);
    }
    table.print(context);
}
