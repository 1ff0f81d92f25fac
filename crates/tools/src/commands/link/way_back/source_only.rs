//! Tells the operator about the records that only the source has: how to save them, and which groups read them after the append.

use std::collections::{BTreeMap, BTreeSet};

use milena_admin::health::SCHEMAS_TOPIC;
use milena_client::TopicPartition;
use milena_support::ByInsert;

use super::Plan;
use super::groups::Group;
use super::tail::{Tail, Tallies, Tally};
use crate::arguments::join;
use crate::commands::link::report::printable;
use crate::commands::link::saving::Flags;
use crate::context::Context;
use crate::table::Table;

/// A group's offsets in one partition of the source.
#[derive(Default)]
struct Move {
    before: i64,
    after: i64,
}

pub(super) async fn print(plan: &Plan, compared: &Tallies, flags: &Flags, context: &mut Context) {
    // Records of the registry that are sent again overwrite newer versions. `schemas import` restores those schemas.
    let tails = plan.tails.iter().filter(|tail| tail.partition.topic() != SCHEMAS_TOPIC);
    let tallied = tails.filter_map(|tail| Some((tail, compared.get(&tail.partition)?)));
    let affected: Vec<(&Tail, &Tally)> = tallied.filter(|(_, tally)| !tally.foreign.is_empty()).collect();
    if affected.is_empty() {
        return;
    }
    outln!(context, "\nThese commands save the records that only the source has:");
    for (tail, tally) in &affected {
        for (index, range) in tally.foreign_ranges().into_iter().enumerate() {
            let offsets = format!("--offset {}:{}", range.start, range.end);
            outln!(context, "{}", flags.save_command(&tail.partition, &offsets, if index == 0 { ">" } else { ">>" }));
        }
    }
    let in_source = Group::read_all(&plan.source.admin, &plan.scope.topics).await.unwrap_or_else(|failure| {
        context.warn(format_args!("the source's groups cannot be read, so a group may have read more there than is shown: {failure}"));
        Vec::new()
    });
    print_readers(&affected, &plan.scope.groups, &in_source, flags, context);
    let compacted = BTreeSet::by_insert(affected.iter().filter(|(tail, _)| tail.is_compacted).map(|(tail, _)| tail.partition.topic()));
    if !compacted.is_empty() {
        context.warn(format_args!(
            "in these compacted topics, such a record remains the last value of its key unless an appended record replaces it: {}",
            join(compacted, ", ")
        ));
    }
}

fn print_readers(affected: &[(&Tail, &Tally)], own: &[Group], in_source: &[Group], flags: &Flags, context: &mut Context) {
    let mut table = Table::new(&[("PARTITION", 0), ("GROUP", 0), ("HAS-READ", 0), ("WILL-READ", 0), ("WILL-SKIP", 0)]);
    let mut skipped_in = BTreeSet::new();
    for (tail, tally) in affected {
        let count_below = |offset: i64| tally.foreign.partition_point(|entry| entry.offset < offset);
        for (group, Move { before, after }) in moves(&tail.partition, tally, own, in_source) {
            let has_read = count_below(before);
            let skips = count_below(after) - has_read;
            let will_read = tally.foreign.len() - has_read - skips;
            table.row(&[&tail.partition, &printable(group), &has_read, &will_read, &skips]);
            skipped_in.extend((skips > 0).then_some(&tail.partition));
        }
    }
    outln!(context, "\nThose records stay in the source, where the groups read them as follows:");
    table.print(context);
    if skipped_in.is_empty() {
        outln!(context, "No group skips them, so do not send them again.");
        return;
    }
    outln!(
        context,
        "Send a file again only for a group that skips its records, and so only in {}. A group that has read or will read them gets them \
         twice.\n{}",
        join(skipped_in, ", "),
        flags.resend_advice()
    );
}

/// The groups that have an offset for `partition` in either cluster. The append never lowers an offset.
fn moves<'a>(partition: &TopicPartition, tally: &Tally, own: &'a [Group], in_source: &'a [Group]) -> BTreeMap<&'a str, Move> {
    let offset_of = |group: &'a Group| Some((group.listed.id.as_str(), group.positions.get(partition)?.offset));
    let mut moves = BTreeMap::new();
    for (group, offset) in in_source.iter().filter_map(offset_of) {
        moves.insert(group, Move { before: offset, after: offset });
    }
    for (group, position) in own.iter().filter_map(offset_of) {
        let known = moves.entry(group).or_default();
        known.after = known.before.max(tally.translate(position).unwrap_or(0));
    }
    moves
}
