//! `share-groups --reset-offsets`. The offsets of all groups are computed before the first is changed.

use std::collections::{BTreeMap, BTreeSet};

use milena_client::admin::{Admin, OffsetSpec};
use milena_client::{ErrorCode, TopicPartition};
use serde_json::json;

use super::Arguments;
use crate::arguments::join;
use crate::commands::consumer_groups::reset::look_up;
use crate::commands::consumer_groups::{all_partitions, topic_choice};
use crate::context::Context;
use crate::failure::{Failure, Result, usage};
use crate::table::Table;
use crate::time;

type Offsets = BTreeMap<TopicPartition, i64>;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct Options {
    /// Print the new start offsets without setting them.
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Set the new start offsets.
    #[arg(long)]
    execute: bool,
    /// Move to the first record.
    #[arg(long, conflicts_with_all = ["to_latest", "to_datetime"])]
    to_earliest: bool,
    /// Move to the end.
    #[arg(long, conflicts_with = "to_datetime")]
    to_latest: bool,
    /// Move to the first record at or after this time, such as 2025-03-01T12:00:00.000 (UTC unless it has an offset).
    #[arg(long, value_name = "TIME")]
    to_datetime: Option<String>,
}

impl Options {
    pub(super) fn check(&self, has_topics: bool) -> Result<()> {
        if !self.dry_run && !self.execute {
            return usage("--reset-offsets requires --dry-run or --execute");
        }
        if !self.to_earliest && !self.to_latest && self.to_datetime.is_none() {
            return usage("--reset-offsets requires one of --to-earliest, --to-latest and --to-datetime");
        }
        if has_topics { Ok(()) } else { usage("--reset-offsets requires --topic or --all-topics") }
    }
}

pub(super) async fn run(arguments: &Arguments, admin: &Admin, groups: &BTreeSet<String>, context: &mut Context) -> Result<()> {
    let mut plans = BTreeMap::new();
    for group in groups {
        match admin.describe_share_group(group).await {
            // Kafka's tool prints this failure, unlike its others, to standard error and exits with 1.
            Ok(described) if !described.members.is_empty() => {
                context.note(format!("Share group '{group}' is not empty."));
                return Err(Failure::Setup("stop the group's members before resetting its offsets".to_owned()));
            }
            Err(error) if error.code() != Some(ErrorCode::GroupIdNotFound) || arguments.all_topics => return Err(error.into()),
            _ => drop(plans.insert(group, plan(arguments, admin, group, context).await?)),
        }
    }
    let mut failed = 0;
    for (group, offsets) in plans.iter_mut().filter(|(_, offsets)| arguments.reset.execute && !offsets.is_empty()) {
        let results = match admin.alter_share_group_offsets(group, offsets).await {
            Ok(results) => results,
            Err(error) if groups.len() == 1 => return Err(error.into()),
            Err(error) => offsets.keys().map(|partition| (partition.clone(), Err(error.clone()))).collect(),
        };
        // The table shows only what was reset.
        for (partition, error) in results.into_iter().filter_map(|(partition, result)| Some((partition, result.err()?))) {
            context.problem(format!("\nError: cannot reset {partition} of group '{group}': {}", context.explain(&error)));
            offsets.remove(&partition);
            failed += 1;
        }
    }
    print(arguments, &plans, context);
    if failed == 0 { Ok(()) } else { Err(Failure::Partial("some offsets were not reset".to_owned())) }
}

async fn plan(arguments: &Arguments, admin: &Admin, group: &str, context: &mut Context) -> Result<Offsets> {
    let options = &arguments.reset;
    let since = options.to_datetime.as_deref().map(time::datetime_ms).transpose()?;
    let mut partitions = Vec::new();
    if arguments.all_topics {
        partitions.extend(admin.list_share_group_offsets(group).await?.into_keys());
    }
    for text in &arguments.topic {
        match topic_choice("--topic", text)? {
            (topic, Some(indexes)) => partitions.extend(indexes.into_iter().map(|index| TopicPartition::new(topic.as_str(), index))),
            (topic, None) => partitions.extend(all_partitions(admin, &topic).await?),
        }
    }
    let mut offsets = look_up(admin, &partitions, if options.to_earliest { OffsetSpec::Earliest } else { OffsetSpec::Latest }).await?;
    if let Some(since) = since {
        let found = look_up(admin, &partitions, OffsetSpec::Timestamp(since.max(0))).await?;
        if found.len() < offsets.len() {
            let late = join(offsets.keys().filter(|partition| !found.contains_key(partition)), ", ");
            context.warn(format!("no record at or after that time in {late}; using the end of the log"));
        }
        offsets.extend(found);
    }
    Ok(offsets)
}

fn print(arguments: &Arguments, plans: &BTreeMap<&String, Offsets>, context: &mut Context) {
    let rows =
        plans.iter().flat_map(|(group, offsets)| offsets.iter().map(move |(it, offset)| (*group, it.topic(), it.partition(), offset)));
    if arguments.output.is_json() {
        let row = |(group, topic, partition, offset)| json!({"group": group, "topic": topic, "partition": partition, "offset": offset});
        return context.json(&rows.map(row).collect());
    }
    let mut table = Table::new(&[("GROUP", 15), ("TOPIC", 15), ("PARTITION", 10), ("NEW-OFFSET", 0)]);
    rows.for_each(|(group, topic, partition, offset)| table.row(&[group, &topic, &partition, offset]));
    outln!(context);
    table.print(context);
}
