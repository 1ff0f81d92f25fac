//! `milena group describe` on a terminal: the totals, and every partition of the group's topics.

use std::collections::BTreeMap;

use milena_admin::lag::{GroupLag, PartitionLag, Total};
use milena_client::admin::GroupDescription;
use milena_support::ByInsert;

use crate::arguments::{join, plural};
use crate::context::Context;
use crate::table::{Table, count_cell, or_dash, printable, untrusted_cell};
use crate::time::{age, now_ms};

pub(super) fn print(group: &GroupDescription, lag: &GroupLag, context: &mut Context) {
    let now_ms = now_ms();
    let total = lag.total(now_ms);
    let members = group.members.len();
    outln!(context, "Group {}: {}, {members} member{}", printable(&group.id), group.state, plural(members));
    if lag.partitions.is_empty() && lag.unknown_topics.is_empty() {
        return outln!(context, "It has no assigned partitions and no offsets.\n");
    }
    let is_bound = lag.partitions.values().any(|own| is_upper_bound(own, members));
    let known = known_total(lag, members, now_ms);
    if is_bound && total.unknown_partitions == 0 {
        let ending = if total.records == 1 { "" } else { "s" };
        outln!(context, "Lag: up to {} record{ending}", count_cell(Some(total.records)));
        if known.records > 0 || known.missed > 0 {
            outln!(context, "In partitions with a committed offset: {}", summary(&known));
        }
        outln!(context);
    } else {
        outln!(context, "Lag: {}\n", summary(&known));
    }
    let assignments = group.members.iter().flat_map(|member| member.assignment.iter().map(move |partition| (partition, member)));
    let owners = BTreeMap::by_insert(assignments);
    let mut table = Table::narrow(&["TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "LAG-TIME", "MISSED", "CLIENT", "HOST"])
        .only_if(total.missed > 0, &["MISSED"])
        .only_if(members > 0, &["CLIENT", "HOST"]);
    for (partition, own) in &lag.partitions {
        let owner = owners.get(partition);
        let is_bound = is_upper_bound(own, members);
        table.row(&[
            &partition.topic(),
            &partition.partition(),
            &or_dash(own.committed),
            &own.log.as_ref().map_or_else(|| "?".to_owned(), |log| log.end.to_string()),
            &up_to(count_cell(own.records()), is_bound),
            &own.seconds(now_ms).map_or_else(|| "?".to_owned(), |seconds| up_to(age(seconds), is_bound)),
            &count_cell(own.progress().map(|progress| progress.missed())),
            &untrusted_cell(owner.map_or("", |member| &member.client_id)),
            &or_dash(owner.map(|member| member.host.trim_start_matches('/'))),
        ]);
    }
    table.print_spaced(context);
    outln!(context);
    if lag.partitions.iter().any(|(partition, own)| is_upper_bound(own, members) && owners.contains_key(partition)) {
        outln!(context, "Without a committed offset, a member may have started at the end, or be stuck at the first record.");
    } else if lag.partitions.values().any(|own| own.committed.is_none() && own.records() != Some(0)) {
        outln!(context, "A partition without a committed offset counts from its first record.");
    }
    if !lag.unknown_topics.is_empty() {
        outln!(context, "These topics could not be described: {}", join(&lag.unknown_topics, ", "));
    }
}

/// A member that has committed nothing in a partition may be anywhere in it.
pub(crate) fn is_upper_bound(lag: &PartitionLag, members: usize) -> bool {
    members > 0 && lag.committed.is_none() && lag.records() > Some(0)
}

/// The sums without the partitions whose lag is only an upper bound.
pub(crate) fn known_total(lag: &GroupLag, members: usize, now_ms: i64) -> Total {
    let mut known = lag.clone();
    known.partitions.retain(|_, own| !is_upper_bound(own, members));
    known.total(now_ms)
}

pub(crate) fn up_to(figure: String, is_bound: bool) -> String {
    if is_bound { format!("up to {figure}") } else { figure }
}

/// Such as `1,200 records, the oldest 3m20s old`.
pub(crate) fn summary(total: &Total) -> String {
    let at_least = |omitted: usize| if omitted > 0 { "at least " } else { "" };
    let ending = if total.records == 1 { "" } else { "s" };
    let mut text = format!("{}{} record{ending}", at_least(total.unknown_partitions), count_cell(Some(total.records)));
    if total.records > 0 && (total.seconds > 0.0 || total.untimed_partitions == 0) {
        text += &format!(", the oldest {}{} old", at_least(total.untimed_partitions), age(total.seconds));
    }
    if total.unknown_partitions > 0 {
        text += &format!("; unknown in {} partition{}", total.unknown_partitions, plural(total.unknown_partitions));
    }
    if total.missed > 0 {
        text += &format!("; {} missed, because they were deleted before they were read", count_cell(Some(total.missed)));
    }
    text
}
