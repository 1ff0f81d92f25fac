//! `milena clients`: lists who uses the cluster, or one topic.

use std::collections::BTreeMap;

use milena_admin::clients::{self, Client, Listing, MissingBroker};
use milena_admin::extension::Error;

use crate::arguments::{Output, join, plural};
use crate::connect::Connection;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::table::{Table, size_cell, untrusted_cell};
use crate::time::{age, now_ms};

/// The topics of one client that the table names.
const TOPICS_SHOWN: usize = 3;
/// The rows of a table without `--limit`.
const ROWS_SHOWN: usize = 50;

/// List the clients that the brokers have seen since they started, the busiest first.
///
/// A row is one user, client ID, address and client software. Its rates cover the last 10 to 20 seconds, and all of its topics.
#[derive(Debug, clap::Parser)]
#[command(after_help = "Examples:\n  milena clients\n  milena clients --topic orders\n  milena clients --output json")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// Only the clients that have written or read this topic, with the time at which they last did.
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Print the COUNT busiest clients [default: 50, and all with --topic or in JSON].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    #[command(flatten)]
    output: Output,
}

pub(crate) async fn run(arguments: Arguments, context: &mut Context) -> Result<()> {
    let admin = arguments.connection.admin(context).await?;
    let topic = arguments.topic.as_deref();
    let mut listing = clients::list(&admin, topic).await.map_err(failure)?;
    let default_limit = if arguments.output.is_json() || topic.is_some() { usize::MAX } else { ROWS_SHOWN };
    let limit = arguments.limit.map_or(default_limit, |limit| limit as usize);
    let unprinted = listing.clients.len().saturating_sub(limit);
    listing.clients.truncate(limit);
    if arguments.output.is_json() {
        context.json(&serde_json::json!(listing));
    } else {
        print(&listing.clients, topic, context);
        print_coverage(&listing, context);
    }
    if unprinted > 0 {
        context.note(format!("The list omits {unprinted} less busy client{}; raise --limit to see more.", plural(unprinted)));
    }
    context.gaps.extend(listing.missing_brokers.iter().map(|MissingBroker { broker, reason, .. }| format!("broker {broker} {reason}")));
    Ok(())
}

fn failure(error: Error) -> Failure {
    match error {
        Error::Client(error) => error.into(),
        Error::Unsupported => {
            Failure::Rejected("the brokers cannot tell who their clients are; that needs Milena, not Apache Kafka".to_owned())
        }
        other => Failure::Rejected(format!("cannot list the clients: {other}")),
    }
}

fn print(clients: &[Client], topic: Option<&str>, context: &mut Context) {
    if clients.is_empty() {
        return outln!(context, "The brokers list no client{}.", topic.map(|topic| format!(" of topic {topic}")).unwrap_or_default());
    }
    let now_ms = now_ms();
    let ago = |time_ms: i64| format!("{} ago", age((now_ms - time_ms) as f64 / 1000.0));
    let topics = |times: &BTreeMap<String, i64>| match topic {
        Some(topic) => times.get(topic).map_or_else(|| "-".to_owned(), |time_ms| ago(*time_ms)),
        None => topic_names(times),
    };
    let [written, read] = if topic.is_some() { ["LAST-WRITE", "LAST-READ"] } else { ["WRITES", "READS"] };
    let headings = [
        "USER",
        "CLIENT-ID",
        "ADDRESS",
        "SOFTWARE",
        "CONNS",
        "REQ/S",
        "MOSTLY",
        "IN/S",
        "OUT/S",
        "THROTTLED/S",
        "LAST-SEEN",
        written,
        read,
    ];
    let mut table = Table::narrow(&headings).only_if(topic.is_none(), &["MOSTLY", "LAST-SEEN"]);
    for client in clients {
        table.row(&[
            &untrusted_cell(&client.user),
            &untrusted_cell(&client.client_id),
            &untrusted_cell(&client.address),
            &untrusted_cell(format!("{} {}", client.software, client.software_version).trim()),
            &client.connections,
            &format!("{:.1}", client.requests_per_second),
            &untrusted_cell(&client.main_request),
            &size_cell(Some(client.produced_bytes_per_second.round() as i64)),
            &size_cell(Some(client.fetched_bytes_per_second.round() as i64)),
            &if client.throttle_ms_per_second > 0.0 { format!("{} ms", client.throttle_ms_per_second.ceil()) } else { "-".to_owned() },
            &ago(client.last_seen_ms),
            &topics(&client.written),
            &topics(&client.read),
        ]);
    }
    table.print_spaced(context);
}

/// The most recently used first.
fn topic_names(times: &BTreeMap<String, i64>) -> String {
    let mut topics: Vec<_> = times.iter().collect();
    topics.sort_by_key(|(_, time_ms)| std::cmp::Reverse(**time_ms));
    let more = if topics.len() > TOPICS_SHOWN { format!(",+{}", topics.len() - TOPICS_SHOWN) } else { String::new() };
    untrusted_cell(&(join(topics.iter().take(TOPICS_SHOWN).map(|(name, _)| name), ",") + &more))
}

fn print_coverage(listing: &Listing, context: &mut Context) {
    let now_ms = now_ms();
    let periods = listing.brokers.iter().map(|it| format!("{} on broker {}", age((now_ms - it.since_ms) as f64 / 1000.0), it.broker));
    outln!(context, "\nThis covers the last {}. Earlier clients are unknown.", join(periods, ", "));
    for omission in listing.omissions() {
        outln!(context, "Incomplete: {omission}.");
    }
}
