//! Prints the status of links.

use milena_admin::link::losses::Missing;
use milena_admin::link::{Finding, FindingKind, LinkStatus, PartitionStatus};

use crate::arguments::{Output, join, plural};
use crate::context::Context;
use crate::failure::{Result, rejected};
use crate::table::{Table, or_dash};
use crate::time::utc;

const GROUPS_LISTED_MAX: usize = 20;

/// Fails if a link needs attention.
pub(super) fn statuses(context: &mut Context, links: &[LinkStatus], by_partition: bool, output: &Output) -> Result<()> {
    if output.is_json() {
        context.json(&links.iter().map(to_json).collect());
    } else if links.is_empty() {
        outln!(context, "This cluster has no links.");
    }
    for link in links.iter().filter(|_| !output.is_json()) {
        summary(context, link);
        if !link.partitions.is_empty() {
            outln!(context, "");
            table(link, by_partition).print(context);
        }
        losses(context, link);
        findings(context, &link.findings);
    }
    let failing = links.iter().filter(|link| link.findings.iter().any(|finding| finding.kind != FindingKind::Note));
    match join(failing.map(|link| &link.name), ", ") {
        names if names.is_empty() => Ok(()),
        names => rejected(format!("see the findings of {names}")),
    }
}

/// The response to a command that has changed the links.
pub(super) fn changed(context: &mut Context, links: &[LinkStatus]) {
    for link in links {
        summary(context, link);
        findings(context, &link.findings);
    }
}

/// While a link runs, the table and the findings have the details.
fn losses(context: &mut Context, link: &LinkStatus) {
    let Some(losses) = &link.losses else {
        if link.state == "failed-over" {
            outln!(context, "\nThe failover's report was not stored, so its losses are unknown. The log has it as link_failover_loss.");
        }
        return;
    };
    let mut lines = losses.summary();
    match losses.failed_over_at_ms {
        Some(time_ms) => {
            outln!(context, "\nThe failover at {} reported:", utc(time_ms));
            lines.extend(losses.details());
        }
        None => outln!(context, "\nIf the source is lost now:"),
    }
    lines.iter().for_each(|line| outln!(context, "  {}", printable(line)));
}

pub(super) fn to_json(link: &LinkStatus) -> serde_json::Value {
    serde_json::to_value(link).expect("a status has no maps")
}

fn summary(context: &mut Context, link: &LinkStatus) {
    let (source, cluster) = (printable(&link.source_bootstrap_servers), printable(&link.source_cluster_id));
    outln!(context, "Link {} is {}. Its source is cluster {cluster} at {source}.", link.name, link.state);
    if link.is_finished() {
        return;
    }
    let throttle =
        if link.bytes_per_second > 0 { format!(", at up to {} bytes/s per broker", link.bytes_per_second) } else { String::new() };
    outln!(context, "It copies {} and the offsets of {}{throttle}.", size(link), count(link.groups, "group"));
    if !link.selection.exclude.is_empty() {
        outln!(context, "It leaves out the topics that match {}.", printable(&link.selection.exclude));
    }
    if link.partitions.is_empty() && link.findings.iter().all(|finding| finding.kind != FindingKind::Pending) {
        context.warn(format_args!("no topic that the link may describe matches {:?} yet", link.selection.topics));
    }
    if !link.held_groups.is_empty() {
        let more = if link.held_groups.len() > GROUPS_LISTED_MAX { ", ..." } else { "" };
        let groups = printable(&join(link.held_groups.iter().take(GROUPS_LISTED_MAX), ", "));
        outln!(context, "Clients cannot join these groups here yet: {groups}{more}");
    }
}

/// Such as "2 topics with 6 partitions".
pub(super) fn size(link: &LinkStatus) -> String {
    let topics = link.partitions.chunk_by(|a, b| a.topic == b.topic).count();
    format!("{} with {}", count(topics, "topic"), count(link.partitions.len(), "partition"))
}

pub(super) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", plural(number))
}

pub(super) fn findings(context: &mut Context, findings: &[Finding]) {
    if !findings.is_empty() {
        outln!(context, "");
    }
    findings.iter().for_each(|finding| outln!(context, "[{}] {}", finding.kind.name(), printable(&finding.message)));
}

/// Names from another cluster may contain control characters.
pub(super) fn printable(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}

fn table(link: &LinkStatus, by_partition: bool) -> Table {
    let first = if by_partition { "PARTITION" } else { "PARTITIONS" };
    let columns = [("TOPIC", 0), (first, 0), ("SOURCE-END", 0), ("COPY-END", 0), ("LAG", 8), ("LAG-SECONDS", 0), ("STATE", 0)];
    let mut table = Table::new(&columns).only_if(by_partition, &["SOURCE-END", "COPY-END"]);
    for rows in link.partitions.chunk_by(|a, b| !by_partition && a.topic == b.topic) {
        let lag: Option<i64> = rows.iter().map(PartitionStatus::lag).sum();
        let longest_ms = rows.iter().try_fold(0, |longest, row| Some(row.lag_ms?.max(longest)));
        let seconds = longest_ms.filter(|ms| *ms > 0 || lag == Some(0)).map(|ms| ms.div_ceil(1000));
        // Scripts split the table at spaces.
        let offsets = lag.map(|lag| lag.to_string()).or_else(|| Missing::of(rows).count().map(|count| format!(">={count}")));
        let state = match lag {
            _ if link.is_finished() => "writable",
            _ if rows.iter().any(|row| row.is_stopped) => "stopped",
            _ if link.state != "active" => &link.state,
            _ if rows.iter().any(|row| row.problem.is_some()) => "waiting",
            Some(0) => "caught-up",
            Some(_) => "copying",
            None => "unknown",
        };
        let number = if by_partition { rows[0].partition.to_string() } else { rows.len().to_string() };
        table.row(&[
            &rows[0].topic,
            &number,
            &or_dash(rows[0].source_end),
            &or_dash(rows[0].copy_end),
            &or_dash(offsets),
            &or_dash(seconds),
            &state,
        ]);
    }
    table
}
