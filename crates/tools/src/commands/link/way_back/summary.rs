//! Prints the progress and the results of the way back.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use milena_admin::partitions::Offsets;
use milena_support::ByInsert;

use super::pass::Pass;
use super::tail::{Tail, Tallies, Tally, length};
use crate::arguments::join;
use crate::commands::link::report::count;
use crate::context::Context;
use crate::failure::{Result, rejected};
use crate::table::Table;

const BAR_INTERVAL: Duration = Duration::from_millis(200);
const KEYS_LISTED_MAX: usize = 100;
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Runs `pass` with a progress bar on a terminal, and otherwise with a line now and then.
pub(super) async fn with_progress(context: &mut Context, pass: Pass<'_>, tails: Vec<&Tail>) -> Result<Tallies> {
    let (done, total) = (AtomicU64::new(0), tails.iter().map(|tail| length(&tail.unrecorded().own)).sum());
    let (bar, mut printed_at) = (crate::progress::bar(context, total, "offsets"), Instant::now());
    let mut work = Box::pin(pass.run(&tails, &done));
    loop {
        if let Ok(tallies) = tokio::time::timeout(BAR_INTERVAL, &mut work).await {
            return tallies;
        }
        bar.set_position(done.load(Ordering::Relaxed));
        if bar.is_hidden() && printed_at.elapsed() >= LINE_INTERVAL {
            printed_at = Instant::now();
            context.note(format_args!(
                "{} {} of {total} offsets.",
                if pass.copying.is_some() { "Copied" } else { "Compared" },
                bar.position()
            ));
        }
    }
}

pub(super) fn table(context: &mut Context, tallies: &Tallies) {
    let mut table = Table::new(&[("TOPIC", 0), ("TO-APPEND", 0), ("ONLY-IN-SOURCE", 0)]);
    for rows in Vec::from_iter(tallies).chunk_by(|a, b| a.0.topic() == b.0.topic()) {
        let missing: u64 = rows.iter().map(|(_, tally)| tally.missing).sum();
        table.row(&[&rows[0].0.topic(), &missing, &rows.iter().map(|(_, tally)| tally.foreign.len()).sum::<usize>()]);
    }
    table.print(context);
    for (partition, tally) in tallies.iter().filter(|(_, tally)| !tally.doubtful_keys.is_empty()) {
        let keys = tally.doubtful_keys.iter().take(KEYS_LISTED_MAX).map(|key| format!("{:?}", String::from_utf8_lossy(key)));
        context.warn(format_args!(
            "in {partition}, the source keeps the lost values of {} that this cluster does not have, and compaction has removed the \
             evidence of whether it deleted them: {}",
            count(tally.doubtful_keys.len(), "key"),
            join(keys, ", ")
        ));
    }
}

pub(super) fn records(tallies: &Tallies) -> String {
    count(tallies.values().map(|tally| usize::try_from(tally.missing).unwrap_or(usize::MAX)).sum(), "record")
}

/// Fails unless the source has acknowledged every record that was read here, and still has their offsets.
pub(super) fn balance(context: &mut Context, copied: &Tallies, source_ends: &Offsets) -> Result<()> {
    for (partition, tally) in copied {
        if let Some(shortfall) = tally.shortfall(source_ends.get(partition).copied().unwrap_or(0)) {
            return rejected(format!("{partition} is incomplete in the source: {shortfall}; run the command again"));
        }
    }
    let total = |of: fn(&Tally) -> u64| copied.values().map(of).sum::<u64>();
    let read = total(|tally| tally.found + tally.missing);
    let acknowledged = total(|tally| tally.acknowledged);
    let found = total(|tally| tally.found);
    outln!(context, "\nRecords read here: {read}. Acknowledged by the source: {acknowledged}. Found there from an earlier run: {found}.");
    Ok(())
}

pub(super) fn omissions(context: &mut Context, trimmed: &BTreeSet<&str>, left_behind: &[String]) {
    if !trimmed.is_empty() {
        outln!(
            context,
            "This cluster has already deleted some new records of these topics, so they are not appended: {}",
            join(trimmed, ", ")
        );
    }
    if !left_behind.is_empty() {
        outln!(context, "These topics are outside the link, and stay only here: {}", join(left_behind, ", "));
    }
}

pub(super) fn shifted_offsets(context: &mut Context, tails: &[Tail], tallies: &Tallies) {
    let shifted = tails.iter().filter(|tail| tail.is_shifted(&tallies[&tail.partition]));
    let topics = BTreeSet::by_insert(shifted.map(|tail| tail.partition.topic()));
    if !topics.is_empty() {
        outln!(context, "\nThe new records of these topics have other offsets in the source: {}", join(topics, ", "));
        outln!(context, "The groups' offsets are translated. Before other readers of these topics start:");
        outln!(context, "  - Delete the local state directory of each Streams instance.");
        outln!(context, "  - Reset offsets that are stored outside a group, such as those of Flink, Spark and `milena table`.\n");
    }
}
