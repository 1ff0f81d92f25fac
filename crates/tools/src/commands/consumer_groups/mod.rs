//! `milena consumer-groups`, `kafka-consumer-groups`.

mod causes;
pub(super) mod describe;
pub(super) mod overview;
mod rebalances;
pub(super) mod reset;
mod seek;

use std::collections::BTreeSet;

use milena_admin::partitions::all_partitions;
use milena_client::TopicPartition;
use milena_client::admin::{Admin, GroupListing, ItemResults};
use milena_operations::changes::groups;
use milena_support::CollectByInsert;
use serde_json::json;

use super::group_type::{self, GroupType};
use crate::arguments::{ActionTable, Actions, Output, integers, join, part_was, regex_problem};
use crate::connect::Connection;
use crate::context::Context;
use crate::failure::{Failure, Result, usage};
use crate::plans;
use crate::table::Table;

const STATES: [&str; 7] = ["Assigning", "CompletingRebalance", "Dead", "Empty", "PreparingRebalance", "Reconciling", "Stable"];
const TYPES: [&str; 2] = ["Classic", "Consumer"];

#[rustfmt::skip]
const ACTIONS: ActionTable = &[
    ("list", &["state", "group_type", "output"]),
    ("describe", &["group", "all_groups", "all_topics", "offsets", "members", "state", "verbose", "lag_seconds", "output"]),
    ("delete", &["group", "all_groups"]),
    ("reset_offsets", &[
        "group", "all_groups", "topic", "all_topics", "dry_run", "execute", "export", "output",
        "to_earliest", "to_latest", "to_current", "to_offset", "shift_by", "to_datetime", "by_duration", "from_file", "up_to_offset",
    ]),
    ("delete_offsets", &["group", "topic"]),
    ("validate_regex", &[]),
];

/// List, describe or delete consumer groups, and reset or delete their offsets.
#[derive(Debug, clap::Parser)]
#[command(actions(ACTIONS))]
pub(crate) struct Arguments {
    /// Print the ids of the consumer groups.
    #[arg(long)]
    list: bool,
    /// Print the offsets and lag, the members or the state of the groups.
    #[arg(long)]
    describe: bool,
    /// Delete groups that have no members, and their offsets.
    #[arg(long)]
    delete: bool,
    /// Move the committed offsets of groups that have no members.
    #[arg(long)]
    reset_offsets: bool,
    /// Delete one group's offsets of topics that it no longer reads.
    #[arg(long)]
    delete_offsets: bool,
    /// Check the syntax of a subscription pattern.
    #[arg(long, value_name = "REGEX")]
    validate_regex: Option<String>,
    #[command(flatten)]
    connection: Connection,
    /// A group. May be repeated.
    #[arg(long, conflicts_with = "all_groups")]
    group: Vec<String>,
    /// Every consumer group.
    #[arg(long)]
    all_groups: bool,
    /// A topic, or some of its partitions as in orders:0,2. May be repeated.
    #[arg(long, conflicts_with = "all_topics")]
    topic: Vec<String>,
    /// Every partition that the group has an offset for.
    #[arg(long)]
    all_topics: bool,
    /// Describe offsets and lag. This is the default.
    #[arg(long, conflicts_with_all = ["members", "state"])]
    offsets: bool,
    /// Describe the members.
    #[arg(long, conflicts_with = "state")]
    members: bool,
    /// Describe the state. With --list, show it, and list only groups in the given states.
    #[arg(long, value_name = "STATES", num_args = 0..=1, default_missing_value = "")]
    state: Option<String>,
    /// Show the type, and list only groups of the given types (classic, consumer).
    #[arg(long = "type", value_name = "TYPES", num_args = 0..=1, default_missing_value = "")]
    group_type: Option<String>,
    /// Add epochs and assignments to the description.
    #[arg(long)]
    verbose: bool,
    /// Add the age of the oldest record that waits, without markers and aborted records. It needs Read on the topics.
    #[arg(long, conflicts_with_all = ["members", "state"])]
    lag_seconds: bool,
    /// How long each call may take [default: default.api.timeout.ms].
    #[arg(long, value_name = "MS")]
    timeout: Option<u32>,
    #[command(flatten)]
    output: Output,
    #[command(flatten, next_help_heading = "Resetting offsets")]
    reset: reset::Options,
}

// The flags that only `milena consumer-groups` has. A doc comment would replace the tool's description.
#[derive(Debug, Default, clap::Args)]
#[group(skip)]
struct Extension {
    /// Print the totals and the lag in time, as on a terminal.
    #[arg(long, conflicts_with_all = ["list", "delete", "reset_offsets", "delete_offsets", "members", "state", "verbose", "output"])]
    wide: bool,
    /// Omit the causes of a stall. Finding them takes up to 7 s for a group that is behind.
    #[arg(long, conflicts_with_all = ["list", "delete", "reset_offsets", "delete_offsets", "members", "state"])]
    no_causes: bool,
}

pub(crate) fn extend(command: clap::Command) -> clap::Command {
    let command = <Extension as clap::Args>::augment_args(command.next_help_heading(None));
    <seek::Flags as clap::Args>::augment_args(command)
}

/// A `--topic` value: the topic, and its partitions unless all are meant.
pub(crate) type TopicChoice = (String, Option<Vec<i32>>);

pub(crate) async fn run(arguments: Arguments, context: &mut Context) -> Result<()> {
    if let Some(pattern) = &arguments.validate_regex {
        return validate_regex(pattern, context);
    }
    let flags: seek::Flags = context.extension()?;
    if context.verb == Some("seek") && !arguments.reset.has_target() && !flags.skips() {
        return usage("--to is required: start, end, an offset, +N, a time, or a duration before now");
    }
    check(&arguments, &flags, context)?;
    let topics = arguments.topic.iter().map(|text| topic_choice("--topic", text)).collect::<Result<Vec<_>>>()?;
    let mut settings = arguments.connection.settings(context, &[])?;
    settings.set("default.api.timeout.ms", arguments.timeout);
    let admin = settings.admin(context).await?;
    if arguments.list {
        return list(&arguments, &admin, context).await;
    }
    let groups: BTreeSet<String> = match arguments.all_groups {
        true => consumer_groups(&admin, context).await?.into_iter().map(|group| group.id).collect_by_insert(),
        false => arguments.group.iter().cloned().collect_by_insert(),
    };
    if flags.is_given() {
        return seek::run(&arguments, &flags, &admin, &topics, context).await;
    }
    if arguments.reset_offsets {
        return reset::run(&arguments, &admin, &groups, &topics, context).await;
    }
    let result = if arguments.describe {
        describe::run(&arguments, &admin, &groups, context).await
    } else if arguments.delete {
        delete(&admin, &groups, context).await
    } else {
        delete_offsets(&admin, &arguments.group[0], &topics, context).await
    };
    group_type::explain(&result, &admin, &arguments.group, GroupType::Consumer, context).await;
    result
}

fn check(arguments: &Arguments, flags: &seek::Flags, context: &Context) -> Result<()> {
    if arguments.delete_offsets && (arguments.group.len() != 1 || arguments.topic.is_empty()) {
        return usage("--delete-offsets requires one --group and at least one --topic");
    }
    if !arguments.list && arguments.group.is_empty() && !arguments.all_groups {
        return usage(if context.verb.is_some() { "name a group, or give --all-groups" } else { "--group or --all-groups is required" });
    }
    if arguments.describe && arguments.state.as_ref().is_some_and(|states| !states.is_empty()) {
        return usage("--state takes a value only with --list");
    }
    if flags.is_given() && arguments.group.len() != 1 {
        return usage("--live and --skip move one group at a time; name it");
    }
    if flags.skips() {
        return Ok(());
    }
    let has_topics = !arguments.topic.is_empty() || arguments.all_topics || context.verb == Some("seek");
    if arguments.reset_offsets { arguments.reset.check(has_topics, "--topic or --all-topics") } else { Ok(()) }
}

pub(super) fn topic_choice(option: &str, text: &str) -> Result<TopicChoice> {
    match text.split_once(':') {
        Some((topic, partitions)) => Ok((topic.to_owned(), Some(integers(option, partitions)?))),
        None => Ok((text.to_owned(), None)),
    }
}

fn validate_regex(pattern: &str, context: &mut Context) -> Result<()> {
    match regex::Regex::new(pattern) {
        Ok(_) => outln!(context, "The regular expression `{pattern}` is valid."),
        Err(error) => {
            outln!(context, "The regular expression `{pattern}` is invalid: {}.", regex_problem(&error));
            return Err(Failure::Partial("the regular expression is invalid".to_owned()));
        }
    }
    Ok(())
}

async fn consumer_groups(admin: &Admin, context: &mut Context) -> Result<Vec<GroupListing>> {
    let mut groups = crate::listing::groups(admin, context).await?;
    groups.retain(super::groups::is_consumer_group);
    Ok(groups)
}

async fn list(arguments: &Arguments, admin: &Admin, context: &mut Context) -> Result<()> {
    let states = choices("--state", arguments.state.as_deref(), &STATES)?;
    let types = choices("--type", arguments.group_type.as_deref(), &TYPES)?;
    let mut groups = consumer_groups(admin, context).await?;
    groups.retain(|group| {
        (states.is_empty() || states.contains(&&*group.state)) && (types.is_empty() || types.contains(&&*group.group_type))
    });
    if arguments.output.is_json() {
        context.json(&groups.iter().map(|group| json!({"group": group.id, "type": group.group_type, "state": group.state})).collect());
    } else if arguments.state.is_none() && arguments.group_type.is_none() {
        groups.iter().for_each(|group| outln!(context, "{}", crate::table::printable(&group.id)));
    } else {
        let mut table = Table::new(&[("GROUP", 25), ("TYPE", 20), ("STATE", 20)])
            .only_if(arguments.group_type.is_some(), &["TYPE"])
            .only_if(arguments.state.is_some(), &["STATE"]);
        groups.iter().for_each(|group| table.row(&[&group.id, &group.group_type, &group.state]));
        table.print(context);
    }
    Ok(())
}

/// The canonical spelling of each comma-separated item.
pub(super) fn choices(option: &str, text: Option<&str>, known: &[&'static str]) -> Result<Vec<&'static str>> {
    let items = text.unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty());
    let canonical = |item: &str| match known.iter().find(|name| name.eq_ignore_ascii_case(item)) {
        Some(name) => Ok(*name),
        None => usage(format!("{option}: '{item}' is not one of {}", known.join(", "))),
    };
    items.map(canonical).collect()
}

async fn delete(admin: &Admin, groups: &BTreeSet<String>, context: &mut Context) -> Result<()> {
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    for group in groups {
        let plan = plans::approve(admin, groups::Delete(group.clone()), context).await?;
        match plan.perform(admin).await.map_err(Failure::from) {
            Ok(()) => deleted.push(format!("'{group}'")),
            Err(Failure::Client(error)) => {
                failed.push(format!("* Group '{group}' could not be deleted due to: {}", context.explain(&error)))
            }
            Err(failure) => return Err(failure),
        }
    }
    if failed.is_empty() {
        outln!(context, "Deletion of requested consumer groups ({}) was successful.", deleted.join(", "));
        return Ok(());
    }
    context.problem(format!("\nError: Deletion of some consumer groups failed:\n{}", failed.join("\n")));
    if !deleted.is_empty() {
        outln!(context, "\nThese consumer groups were deleted successfully: {}", deleted.join(", "));
    }
    Err(Failure::Partial(format!("{} not deleted", part_was(failed.len(), groups.len(), "group"))))
}

pub(super) async fn delete_offsets(admin: &Admin, group: &str, topics: &[TopicChoice], context: &mut Context) -> Result<()> {
    let (mut partitions, mut rows) = (BTreeSet::new(), Vec::new());
    for (topic, indexes) in topics {
        match indexes {
            Some(indexes) => partitions.extend(indexes.iter().map(|index| TopicPartition::new(topic.as_str(), *index))),
            None => match all_partitions(admin, topic).await {
                Ok(all) => partitions.extend(all),
                Err(error) => rows.push((topic.clone(), None, Err(error))),
            },
        }
    }
    let partitions: Vec<_> = partitions.into_iter().collect();
    let results = match admin.try_delete_group_offsets(group, &partitions).await.map(ItemResults::into_map) {
        Ok(results) if results.values().all(|result| result.is_ok()) => {
            outln!(context, "Request succeeded for deleting offsets from group {group}.");
            results
        }
        Ok(results) => {
            let kept = results.iter().filter(|(_, result)| result.is_err()).map(|(partition, _)| partition);
            context.problem(format!("\nError: the offsets of {} were not deleted", join(kept, ", ")));
            results
        }
        Err(error) => {
            context.problem(format!("\nError: {}", context.explain(&error)));
            partitions.into_iter().map(|partition| (partition, Err(error.clone()))).collect_by_insert()
        }
    };
    rows.extend(results.into_iter().map(|(partition, result)| (partition.topic().to_owned(), Some(partition.partition()), result)));
    let mut table = Table::new(&[("TOPIC", 15), ("PARTITION", 10), ("STATUS", 0)]);
    for (topic, index, result) in &rows {
        let status = result.as_ref().map_or_else(|error| format!("Error: {}", context.explain(error)), |()| "Successful".to_owned());
        table.row(&[topic, &crate::table::or_dash(*index), &status]);
    }
    outln!(context);
    table.print(context);
    if rows.iter().all(|row| row.2.is_ok()) { Ok(()) } else { Err(Failure::Partial("some offsets were not deleted".to_owned())) }
}
