//! `milena streams-groups`, `kafka-streams-groups`.

mod describe;
mod reset;

use std::collections::BTreeSet;

use milena_client::ErrorCode;
use milena_client::admin::{Admin, GroupListing, StreamsGroupDescription};
use milena_support::CollectByInsert;
use serde_json::json;

use super::consumer_groups::{self, TopicChoice, choices, topic_choice};
use crate::arguments::{ActionTable, Actions, Output, join, part_was};
use crate::connect::Connection;
use crate::context::Context;
use crate::failure::{Failure, Result, rejected, usage};
use crate::table::Table;

const STATES: [&str; 6] = ["Assigning", "Dead", "Empty", "NotReady", "Reconciling", "Stable"];

#[rustfmt::skip]
const ACTIONS: ActionTable = &[
    ("list", &["state", "output"]),
    ("describe", &["group", "all_groups", "offsets", "members", "state", "verbose", "output"]),
    ("delete", &["group", "all_groups", "delete_all_internal_topics"]),
    ("reset_offsets", &[
        "group", "all_groups", "input_topic", "all_input_topics", "delete_internal_topic", "delete_all_internal_topics", "dry_run",
        "execute", "export", "output", "to_earliest", "to_latest", "to_current", "to_offset", "shift_by", "to_datetime", "by_duration",
        "from_file",
    ]),
    ("delete_offsets", &["group", "input_topic", "all_input_topics"]),
];

/// List, describe or delete the groups of applications with group.protocol=streams, and reset or delete their offsets.
#[derive(Debug, clap::Parser)]
#[command(actions(ACTIONS))]
pub(crate) struct Arguments {
    /// Print the ids of the streams groups.
    #[arg(long)]
    list: bool,
    /// Print the offsets and lag, the members or the state of the groups.
    #[arg(long)]
    describe: bool,
    /// Delete groups that have no members, with their topologies and offsets.
    #[arg(long)]
    delete: bool,
    /// Move the committed offsets of groups that have no members.
    #[arg(long)]
    reset_offsets: bool,
    /// Delete the offsets of one group that has no members.
    #[arg(long)]
    delete_offsets: bool,
    #[command(flatten)]
    connection: Connection,
    /// A group, which is an application.id. May be repeated.
    #[arg(long, conflicts_with = "all_groups")]
    group: Vec<String>,
    /// Every streams group.
    #[arg(long)]
    all_groups: bool,
    /// A source topic, or some of its partitions as in orders:0,2. May be repeated.
    #[arg(long, value_name = "TOPIC", conflicts_with = "all_input_topics")]
    input_topic: Vec<String>,
    /// Every partition of the source topics that the group has an offset for.
    #[arg(long)]
    all_input_topics: bool,
    /// Also delete these repartition or changelog topics of the group, separated by commas.
    #[arg(long, value_name = "TOPICS", value_delimiter = ',', conflicts_with_all = ["delete_all_internal_topics", "all_groups"])]
    delete_internal_topic: Vec<String>,
    /// Also delete all repartition and changelog topics of the groups.
    #[arg(long)]
    delete_all_internal_topics: bool,
    /// Describe offsets and lag. This is the default.
    #[arg(long, conflicts_with_all = ["members", "state"])]
    offsets: bool,
    /// Describe the members and their tasks.
    #[arg(long, conflicts_with = "state")]
    members: bool,
    /// Describe the state. With --list, show it, and list only groups in the given states.
    #[arg(long, value_name = "STATES", num_args = 0..=1, default_missing_value = "")]
    state: Option<String>,
    /// Add offsets, epochs and target assignments to the description.
    #[arg(long)]
    verbose: bool,
    /// How long each call may take [default: default.api.timeout.ms].
    #[arg(long, value_name = "MS")]
    timeout: Option<u32>,
    #[command(flatten)]
    output: Output,
    #[command(flatten, next_help_heading = "Resetting offsets")]
    reset: consumer_groups::reset::Options,
}

pub(crate) async fn run(arguments: Arguments, context: &mut Context) -> Result<()> {
    check(&arguments)?;
    let topics = arguments.input_topic.iter().map(|text| topic_choice("--input-topic", text)).collect::<Result<Vec<_>>>()?;
    let mut settings = arguments.connection.settings(context, &[])?;
    settings.set("default.api.timeout.ms", arguments.timeout);
    let admin = settings.admin(context).await?;
    if arguments.list {
        return list(&arguments, &admin, context).await;
    }
    let groups: BTreeSet<String> = match arguments.all_groups {
        true => streams_groups(&admin, context).await?.into_iter().map(|group| group.id).collect_by_insert(),
        false => arguments.group.iter().cloned().collect_by_insert(),
    };
    if arguments.describe {
        describe::run(&arguments, &admin, &groups, context).await
    } else if arguments.delete {
        delete(&arguments, &admin, &groups, context).await
    } else if arguments.reset_offsets {
        reset::run(&arguments, &admin, &groups, &topics, context).await
    } else {
        delete_offsets(&admin, &arguments.group[0], topics, context).await
    }
}

fn check(arguments: &Arguments) -> Result<()> {
    let has_topics = !arguments.input_topic.is_empty() || arguments.all_input_topics;
    if arguments.delete_offsets && (arguments.group.len() != 1 || !has_topics) {
        return usage("--delete-offsets requires one --group, and --input-topic or --all-input-topics");
    }
    if !arguments.list && arguments.group.is_empty() && !arguments.all_groups {
        return usage("--group or --all-groups is required");
    }
    if arguments.describe && arguments.state.as_ref().is_some_and(|states| !states.is_empty()) {
        return usage("--state takes a value only with --list");
    }
    if arguments.reset_offsets { arguments.reset.check(has_topics, "--input-topic or --all-input-topics") } else { Ok(()) }
}

async fn streams_groups(admin: &Admin, context: &mut Context) -> Result<Vec<GroupListing>> {
    let mut groups = crate::listing::groups(admin, context).await?;
    groups.retain(|group| group.group_type == "Streams");
    Ok(groups)
}

async fn list(arguments: &Arguments, admin: &Admin, context: &mut Context) -> Result<()> {
    let states = choices("--state", arguments.state.as_deref(), &STATES)?;
    let mut groups = streams_groups(admin, context).await?;
    groups.retain(|group| states.is_empty() || states.contains(&&*group.state));
    if arguments.output.is_json() {
        context.json(&groups.iter().map(|group| json!({"group": group.id, "state": group.state})).collect());
    } else if arguments.state.is_none() {
        groups.iter().for_each(|group| outln!(context, "{}", group.id));
    } else {
        let mut table = Table::new(&[("GROUP", 15), ("STATE", 0)]);
        groups.iter().for_each(|group| table.row(&[&group.id, &group.state]));
        table.print(context);
    }
    Ok(())
}

async fn delete(arguments: &Arguments, admin: &Admin, groups: &BTreeSet<String>, context: &mut Context) -> Result<()> {
    let (mut deleted, mut failed, mut topics) = (Vec::new(), Vec::new(), BTreeSet::new());
    for id in groups {
        // Described first: DeleteGroups takes groups of any type, and the topology goes with the group.
        let result = async { Ok((admin.describe_streams_group(id).await?, admin.delete_group(id).await?)) };
        match result.await {
            Ok((group, ())) => {
                deleted.push(format!("'{id}'"));
                topics.extend(internal_topics(&group).into_iter().filter(|_| arguments.delete_all_internal_topics));
            }
            Err(error) => failed.push(format!("* Group '{id}' could not be deleted due to: {}", context.explain(&error))),
        }
    }
    if !failed.is_empty() {
        context.problem(format!("\nError: Deletion of some streams groups failed:\n{}", failed.join("\n")));
    }
    match (deleted.is_empty(), failed.is_empty()) {
        (true, _) => {}
        (false, true) => outln!(context, "Deletion of requested streams groups ({}) was successful.", deleted.join(", ")),
        (false, false) => outln!(context, "\nThese streams groups were deleted successfully: {}", deleted.join(", ")),
    }
    delete_topics(admin, topics, context).await?;
    if failed.is_empty() { Ok(()) } else { Err(Failure::Partial(format!("{} not deleted", part_was(failed.len(), groups.len(), "group")))) }
}

/// No `topics` means all source topics that the group has offsets for.
async fn delete_offsets(admin: &Admin, id: &str, mut topics: Vec<TopicChoice>, context: &mut Context) -> Result<()> {
    let group = admin.describe_streams_group(id).await?;
    if topics.is_empty() {
        topics = committed_inputs(admin, &group).await?;
    }
    if topics.is_empty() {
        return rejected(format!("group '{id}' has no offsets for its input topics"));
    }
    consumer_groups::delete_offsets(admin, id, &topics, context).await
}

fn source_topics(group: &StreamsGroupDescription) -> BTreeSet<&str> {
    group.subtopologies.iter().flat_map(|subtopology| &subtopology.source_topics).map(String::as_str).collect_by_insert()
}

async fn committed_inputs(admin: &Admin, group: &StreamsGroupDescription) -> Result<Vec<TopicChoice>> {
    let sources = source_topics(group);
    let committed = admin.list_group_offsets(&group.id).await?.into_keys().filter(|partition| sources.contains(partition.topic()));
    Ok(committed.map(|partition| (partition.topic().to_owned(), Some(vec![partition.partition()]))).collect())
}

/// The topics that belong to the application. A source topic can be listed as a changelog, and is never one of them.
fn internal_topics(group: &StreamsGroupDescription) -> BTreeSet<String> {
    let (sources, prefix) = (source_topics(group), format!("{}-", group.id));
    let listed = group.subtopologies.iter().flat_map(|it| it.repartition_source_topics.iter().chain(&it.changelog_topics));
    listed.filter(|topic| topic.starts_with(&prefix) && !sources.contains(topic.as_str())).cloned().collect_by_insert()
}

/// A topic that does not exist counts as deleted.
async fn delete_topics(admin: &Admin, topics: BTreeSet<String>, context: &mut Context) -> Result<()> {
    if topics.is_empty() {
        return Ok(());
    }
    let topics = Vec::from_iter(topics);
    let results = admin.try_delete_topics(&topics).await?.into_iter().filter_map(|(topic, result)| Some((topic, result.err()?)));
    let failures: Vec<_> = results.filter(|(_, error)| error.code() != Some(ErrorCode::UnknownTopicOrPartition)).collect();
    if !failures.is_empty() {
        let reasons = join(failures.iter().map(|(topic, error)| format!("{topic}: {}", context.explain(error))), "; ");
        return rejected(format!("cannot delete internal topics: {reasons}"));
    }
    context.note(format!("Deleted the internal topics {}.", topics.join(", ")));
    Ok(())
}
