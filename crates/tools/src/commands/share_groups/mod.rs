//! `milena share-groups`, `kafka-share-groups`.

pub(super) mod describe;
mod reset;

use std::collections::BTreeSet;

use milena_client::ErrorCode;
use milena_client::admin::{Admin, GroupListing};
use milena_support::CollectByInsert;
use serde_json::json;

use super::consumer_groups::choices;
use super::group_type::{self, GroupType};
use crate::arguments::{ActionTable, Actions, Output, part_was};
use crate::connect::Connection;
use crate::context::{Context, Mode};
use crate::failure::{Failure, Result, usage};
use crate::table::Table;

const STATES: [&str; 3] = ["Dead", "Empty", "Stable"];

#[rustfmt::skip]
const ACTIONS: ActionTable = &[
    ("list", &["state", "output"]),
    ("describe", &["group", "all_groups", "offsets", "members", "state", "verbose", "output"]),
    ("delete", &["group", "all_groups"]),
    ("reset_offsets", &["group", "all_groups", "topic", "all_topics", "dry_run", "execute", "output", "to_earliest", "to_latest", "to_datetime"]),
    ("delete_offsets", &["group", "topic"]),
];

/// List, describe or delete share groups, and reset or delete their start offsets.
#[derive(Debug, clap::Parser)]
#[command(actions(ACTIONS))]
pub(crate) struct Arguments {
    /// Print the ids of the share groups.
    #[arg(long)]
    list: bool,
    /// Print the start offsets and lag, the members or the state of the groups.
    #[arg(long)]
    describe: bool,
    /// Delete groups that have no members, and their delivery state.
    #[arg(long)]
    delete: bool,
    /// Move the start offsets of groups that have no members. Later records are delivered again, even accepted ones.
    #[arg(long)]
    reset_offsets: bool,
    /// Delete the delivery state of topics from one group that has no members.
    #[arg(long)]
    delete_offsets: bool,
    #[command(flatten)]
    connection: Connection,
    /// A group. May be repeated.
    #[arg(long, conflicts_with = "all_groups")]
    group: Vec<String>,
    /// Every share group.
    #[arg(long)]
    all_groups: bool,
    /// A topic; when resetting, also some of its partitions as in orders:0,2. May be repeated.
    #[arg(long, conflicts_with = "all_topics")]
    topic: Vec<String>,
    /// Every partition that the group has state for.
    #[arg(long)]
    all_topics: bool,
    /// Describe start offsets and lag. This is the default.
    #[arg(long, conflicts_with_all = ["members", "state"])]
    offsets: bool,
    /// Describe the members.
    #[arg(long, conflicts_with = "state")]
    members: bool,
    /// Describe the state. With --list, show it, and list only groups in the given states.
    #[arg(long, value_name = "STATES", num_args = 0..=1, default_missing_value = "")]
    state: Option<String>,
    /// Add the records that are due, and how long the oldest has been due.
    #[arg(long, conflicts_with_all = ["members", "state"])]
    due: bool,
    /// Add epochs to the description.
    #[arg(long)]
    verbose: bool,
    /// How long each call may take [default: default.api.timeout.ms].
    #[arg(long, value_name = "MS")]
    timeout: Option<u32>,
    #[command(flatten)]
    output: Output,
    #[command(flatten, next_help_heading = "Resetting offsets")]
    reset: reset::Options,
}

pub(crate) async fn run(arguments: Arguments, context: &mut Context) -> Result<()> {
    check(&arguments)?;
    let mut settings = arguments.connection.settings(context, &[])?;
    settings.set("default.api.timeout.ms", arguments.timeout);
    let admin = settings.admin(context).await?;
    if arguments.list {
        return list(&arguments, &admin, context).await;
    }
    let groups: BTreeSet<String> = match arguments.all_groups {
        true => share_groups(&admin, context).await?.into_iter().map(|group| group.id).collect_by_insert(),
        false => arguments.group.iter().cloned().collect_by_insert(),
    };
    let result = if arguments.describe {
        describe::run(&arguments, &admin, &groups, context).await
    } else if arguments.delete {
        delete(&admin, &groups, context).await
    } else if arguments.reset_offsets {
        reset::run(&arguments, &admin, &groups, context).await
    } else {
        delete_offsets(&admin, &arguments.group[0], &arguments.topic.iter().cloned().collect_by_insert(), context).await
    };
    group_type::explain(&result, &admin, &arguments.group, GroupType::Share, context).await;
    result
}

fn check(arguments: &Arguments) -> Result<()> {
    if arguments.delete_offsets && (arguments.group.len() != 1 || arguments.topic.is_empty()) {
        return usage("--delete-offsets requires one --group and at least one --topic");
    }
    if arguments.delete_offsets && arguments.topic.iter().any(|topic| topic.contains(':')) {
        return usage("--delete-offsets takes whole topics, not partitions");
    }
    if !arguments.list && arguments.group.is_empty() && !arguments.all_groups {
        return usage("--group or --all-groups is required");
    }
    if arguments.describe && arguments.state.as_ref().is_some_and(|states| !states.is_empty()) {
        return usage("--state takes a value only with --list");
    }
    if arguments.reset_offsets { arguments.reset.check(!arguments.topic.is_empty() || arguments.all_topics) } else { Ok(()) }
}

async fn share_groups(admin: &Admin, context: &mut Context) -> Result<Vec<GroupListing>> {
    let mut groups = crate::listing::groups(admin, context).await?;
    groups.retain(|group| group.group_type == "Share");
    Ok(groups)
}

async fn list(arguments: &Arguments, admin: &Admin, context: &mut Context) -> Result<()> {
    let states = choices("--state", arguments.state.as_deref(), &STATES)?;
    let mut groups = share_groups(admin, context).await?;
    groups.retain(|group| states.is_empty() || states.contains(&&*group.state));
    if arguments.output.is_json() {
        context.json(&groups.iter().map(|group| json!({"group": group.id, "type": group.group_type, "state": group.state})).collect());
    } else if arguments.state.is_none() {
        groups.iter().for_each(|group| outln!(context, "{}", group.id));
    } else {
        let mut table = Table::new(&[("GROUP", 15), ("STATE", 0)]);
        groups.iter().for_each(|group| table.row(&[&group.id, &group.state]));
        table.print(context);
    }
    Ok(())
}

async fn delete(admin: &Admin, groups: &BTreeSet<String>, context: &mut Context) -> Result<()> {
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    for group in groups {
        // DeleteGroups deletes a group of any type.
        let result = match admin.describe_share_group(group).await {
            Ok(_) => admin.delete_group(group).await,
            // Kafka's tool reports success for a group that does not exist.
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) && context.mode == Mode::Kafka => {
                if admin.list_groups().await?.iter().any(|listed| listed.id == *group) { Err(error) } else { Ok(()) }
            }
            Err(error) => Err(error),
        };
        match result {
            Ok(()) => deleted.push(format!("'{group}'")),
            Err(error) => failed.push(format!("* Group '{group}' could not be deleted due to: {}", context.explain(&error))),
        }
    }
    if failed.is_empty() {
        outln!(context, "Deletion of requested share groups ({}) was successful.", deleted.join(", "));
        return Ok(());
    }
    context.problem(format!("\nError: Deletion of some share groups failed:\n{}", failed.join("\n")));
    if !deleted.is_empty() {
        outln!(context, "\nThese share groups were deleted successfully: {}", deleted.join(", "));
    }
    Err(Failure::Partial(format!("{} not deleted", part_was(failed.len(), groups.len(), "group"))))
}

async fn delete_offsets(admin: &Admin, group: &str, topics: &BTreeSet<String>, context: &mut Context) -> Result<()> {
    let results = match admin.try_delete_share_group_offsets(group, &Vec::from_iter(topics.iter().cloned())).await {
        Ok(results) => results.into_map(),
        Err(error) => {
            context.problem(format!("\nError: {}", context.explain(&error)));
            topics.iter().map(|topic| (topic.clone(), Err(error.clone()))).collect_by_insert()
        }
    };
    let mut table = Table::new(&[("TOPIC", 15), ("STATUS", 0)]);
    for (topic, result) in &results {
        let status = result.as_ref().map_or_else(|error| format!("Error: {}", context.explain(error)), |()| "Successful".to_owned());
        table.row(&[topic, &status]);
    }
    outln!(context);
    table.print(context);
    if results.values().all(|result| result.is_ok()) { Ok(()) } else { Err(Failure::Partial("some offsets were not deleted".to_owned())) }
}
