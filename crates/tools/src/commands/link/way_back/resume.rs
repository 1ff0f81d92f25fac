//! `--resume-from`, which names the source's end before a run that could not store it.

use milena_admin::partitions::Offsets;
use milena_client::TopicPartition;

use super::progress::TOPIC;
use super::tail::{Tail, Tallies};
use crate::arguments::join;
use crate::context::Context;
use crate::failure::{Result, rejected, usage};

pub(in crate::commands::link) fn parse_start(text: &str) -> std::result::Result<(TopicPartition, i64), &'static str> {
    let parse = || {
        let (place, offset) = text.split_once('=')?;
        let (topic, partition) = place.rsplit_once('-')?;
        Some((TopicPartition::new(topic, partition.parse().ok()?), offset.parse().ok()?))
    };
    parse().ok_or("expected TOPIC-PARTITION=OFFSET, such as orders-0=120")
}

pub(super) fn check_starts(starts: &Offsets, tails: &[Tail]) -> Result<()> {
    for (partition, start) in starts {
        let Some(tail) = tails.iter().find(|tail| tail.partition == *partition) else {
            return usage(format!("--resume-from names {partition}, which is not a partition of the link"));
        };
        let (first, last) = (tail.theirs.start, tail.theirs.end);
        if !(first..=last).contains(start) {
            return usage(format!("--resume-from needs an offset from {first} to {last} for {partition}"));
        }
    }
    Ok(())
}

/// Fails if the source has records that may be either copies or an application's own.
pub(super) fn refuse_doubt(tails: &[Tail], compared: &Tallies) -> Result<()> {
    let doubtful: Vec<(&Tail, i64)> =
        tails.iter().filter_map(|tail| Some((tail, compared.get(&tail.partition)?.doubtful_offset?))).collect();
    if doubtful.is_empty() {
        return Ok(());
    }
    let equal = join(doubtful.iter().map(|(tail, offset)| format!("{} from offset {offset}", tail.partition)), ", ");
    let ends = join(doubtful.iter().map(|(tail, _)| format!("{}={}", tail.partition, tail.theirs.end)), ",");
    rejected(format!(
        "nothing was changed, because an earlier run may have appended records without storing where it began, and the source has records \
         that equal this cluster's: {equal}. For each of these partitions, add --resume-from TOPIC-PARTITION=OFFSET with the source's end \
         before that run. If no run has appended to them, add --resume-from {ends}"
    ))
}

/// For a run that cannot store its progress, before its first append.
pub(super) fn print_starts(cause: &milena_client::Error, tails: &[Tail], compared: &Tallies, context: &mut Context) {
    let start = |tail: &Tail| format!("{}={}", tail.partition, tail.resume_offset(compared.get(&tail.partition)));
    let starts = join(tails.iter().filter(|tail| !tail.unrecorded().own.is_empty()).map(start), ",");
    if !starts.is_empty() {
        context.warn(format_args!(
            "the progress cannot be stored in this cluster's topic {TOPIC}: {cause}. If you run the command again, add --resume-from {starts}"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_names_a_partition_and_an_offset() {
        assert_eq!(parse_start("my-orders-12=7"), Ok((TopicPartition::new("my-orders", 12), 7)));
        assert!(["orders=7", "orders-0", "orders-0=", ""].iter().all(|text| parse_start(text).is_err()));
    }
}
