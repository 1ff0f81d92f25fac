//! `share-groups --reset-offsets`. The offsets of all groups are computed before the first is changed.

use std::collections::{BTreeMap, BTreeSet};

use milena_admin::offset_reset::{self, Activity, CommitError, GroupKind, Target};
use milena_admin::partitions::Offsets;
use milena_client::admin::Admin;
use serde_json::json;

use super::Arguments;
use crate::commands::consumer_groups::reset::{chosen_partitions, planned_offsets};
use crate::commands::consumer_groups::topic_choice;
use crate::commands::group_type::{self, GroupType};
use crate::context::{Context, Mode};
use crate::failure::{Failure, Result, usage};
use crate::table::Table;
use crate::time;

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
        match offset_reset::activity(admin, group, GroupKind::Share).await? {
            // Kafka's tool prints this failure, unlike its others, to standard error and exits with 1.
            Activity::Active { .. } => {
                context.note(format!("Share group '{group}' is not empty."));
                return Err(Failure::Setup("stop the group's members before resetting its offsets".to_owned()));
            }
            Activity::Missing(error) if arguments.all_topics => return Err(error.into()),
            Activity::Missing(_) if context.mode == Mode::Milena => {
                if let Some(advice) = group_type::mismatch(admin, group, GroupType::Share, context.mode).await {
                    return Err(Failure::Rejected(advice));
                }
                context.warn(format!("share group '{group}' does not exist; setting start offsets for it creates it"));
                plans.insert(group, plan(arguments, admin, group, context).await?);
            }
            Activity::Missing(_) | Activity::Empty => drop(plans.insert(group, plan(arguments, admin, group, context).await?)),
        }
    }
    let mut failed = 0;
    for (group, offsets) in plans.iter_mut().filter(|_| arguments.reset.execute) {
        let errors = match offset_reset::commit(admin, group, GroupKind::Share, offsets).await {
            Ok(()) => continue,
            Err(CommitError::Partitions { failed, .. }) => failed,
            Err(CommitError::Client(error)) if groups.len() == 1 => return Err(error.into()),
            Err(CommitError::Client(error)) => offsets.keys().map(|partition| (partition.clone(), error.clone())).collect(),
        };
        // The table shows only what was reset.
        for (partition, error) in errors {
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
    let target = match &options.to_datetime {
        Some(text) => Target::Timestamp(time::datetime_ms(text, context.mode)?),
        None if options.to_earliest => Target::Earliest,
        None => Target::Latest,
    };
    let topics = arguments.topic.iter().map(|text| topic_choice("--topic", text)).collect::<Result<Vec<_>>>()?;
    let mut partitions = chosen_partitions(admin, &topics).await?;
    if arguments.all_topics {
        partitions.extend(admin.list_share_group_offsets(group).await?.into_keys());
    }
    planned_offsets(group, offset_reset::plan(admin, &partitions, &Offsets::new(), target).await, context)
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
