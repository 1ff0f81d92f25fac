//! `milena streams-reset`, `kafka-streams-application-reset`. Everything is checked and planned before the first change.

use std::collections::BTreeMap;
use std::path::PathBuf;

use milena_admin::offset_reset::{self, Activity, GroupKind};
use milena_client::TopicPartition;
use milena_client::admin::Admin;
use milena_protocol::ErrorCode;

use super::consumer_groups::reset::{Scenario, first_commit_error};
use crate::arguments::{join, renamed};
use crate::connect::Connection;
use crate::context::Context;
use crate::failure::{Result, rejected, usage};

const INTERNAL_SUFFIXES: [&str; 4] = ["-changelog", "-repartition", "-subscription-registration-topic", "-subscription-response-topic"];

/// Reset a streams application: rewind its input topics, by default to their beginning, and delete its internal topics.
///
/// Stop all instances first. Output topics are kept. Java applications must also delete their state directories.
#[derive(Debug, clap::Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// The old name of --command-config.
    #[arg(long, value_name = "FILE")]
    config_file: Option<PathBuf>,
    /// The application's application.id.
    #[arg(long, value_name = "ID")]
    application_id: String,
    /// The topics to rewind, separated by commas.
    #[arg(long, value_name = "TOPICS", value_delimiter = ',')]
    input_topics: Vec<String>,
    /// Topics that the application both writes and reads. Their offsets move to the end.
    #[arg(long, value_name = "TOPICS", value_delimiter = ',')]
    intermediate_topics: Vec<String>,
    /// Delete only these of the internal topics.
    #[arg(long, value_name = "TOPICS", value_delimiter = ',')]
    internal_topics: Vec<String>,
    #[command(flatten)]
    scenario: Scenario,
    /// Remove the members of the application's group, for instances that have crashed but not timed out yet.
    #[arg(long)]
    force: bool,
    /// Print the actions without performing them.
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(mut arguments: Arguments, context: &mut Context) -> Result<()> {
    let files = (arguments.connection.command_config.take(), arguments.config_file.take());
    arguments.connection.command_config = renamed(context, ["--command-config", "--config-file"], files.0, files.1)?;
    if arguments.application_id.is_empty() {
        return usage("--application-id must not be empty");
    }
    if arguments.input_topics.is_empty() && arguments.scenario != Scenario::default() {
        return usage("a position to reset to requires --input-topics");
    }
    let (admin, application) = (arguments.connection.admin(context).await?, &arguments.application_id);
    let members = members(&admin, application).await?;
    if !members.is_empty() && !arguments.force {
        return rejected(format!("group '{application}' still has the members [{}]; stop them, or use --force", members.join(", ")));
    }
    let topics: Vec<String> = admin.list_topics().await?.into_iter().map(|topic| topic.name).collect();
    let existing = |names: &[String]| Vec::from_iter(names.iter().filter(|name| topics.contains(name)).cloned());
    let internal = internal_topics(&arguments, &admin, topics.clone()).await?;
    let inputs = arguments.scenario.or_earliest().offsets(&admin, application, &existing(&arguments.input_topics), context).await?;
    let mut offsets = Scenario::latest().offsets(&admin, application, &existing(&arguments.intermediate_topics), context).await?;
    print_plan(&arguments, &topics, &inputs, context);
    offsets.extend(inputs);
    if !arguments.dry_run {
        for member in &members {
            admin.remove_member(application, member).await?;
        }
        let committed = offset_reset::commit(&admin, application, GroupKind::Consumer, &offsets).await;
        committed.map_err(|error| first_commit_error(application, error, context).1)?;
    }
    if !offsets.is_empty() {
        outln!(context, "Done.");
    }
    let chosen = if arguments.internal_topics.is_empty() { "inferred" } else { "specified" };
    outln!(context, "Deleting {chosen} internal topics [{}]", internal.join(", "));
    if !arguments.dry_run && !internal.is_empty() {
        admin.try_delete_topics(&internal).await?.into_values().collect::<milena_client::Result<()>>()?;
    }
    outln!(context, "Done.");
    let missing = join(arguments.input_topics.iter().chain(&arguments.intermediate_topics).filter(|topic| !topics.contains(topic)), ", ");
    if missing.is_empty() { Ok(()) } else { rejected(format!("the topics [{missing}] do not exist and were skipped")) }
}

async fn members(admin: &Admin, group: &str) -> Result<Vec<String>> {
    match admin.describe_group(group).await {
        Ok(description) => Ok(description.members.into_iter().map(|member| member.id).collect()),
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
            refuse_active_streams_group(admin, group).await.map(|()| Vec::new())
        }
        Err(error) => Err(error.into()),
    }
}

/// The protocol of streams groups has no request that removes members, so --force does not help.
async fn refuse_active_streams_group(admin: &Admin, group: &str) -> Result<()> {
    match offset_reset::activity(admin, group, GroupKind::Consumer).await? {
        Activity::Active { .. } => {
            rejected(format!("streams group '{group}' still has members; stop them, or wait until their sessions expire"))
        }
        Activity::Missing(_) | Activity::Empty => Ok(()),
    }
}

/// The topics to delete. Those of an application `app-v2` also look like those of `app`, so they are inferred only without its group.
async fn internal_topics(arguments: &Arguments, admin: &Admin, mut topics: Vec<String>) -> Result<Vec<String>> {
    let prefix = format!("{}-", arguments.application_id);
    topics.retain(|topic| topic.starts_with(&prefix) && INTERNAL_SUFFIXES.iter().any(|suffix| topic.ends_with(suffix)));
    topics.retain(|topic| !arguments.input_topics.contains(topic) && !arguments.intermediate_topics.contains(topic));
    if let Some(other) = arguments.internal_topics.iter().find(|topic| !topics.contains(topic)) {
        return rejected(format!("{other} is not an internal topic of the application, which has [{}]", topics.join(", ")));
    }
    if !arguments.internal_topics.is_empty() {
        topics.retain(|topic| arguments.internal_topics.contains(topic));
        return Ok(topics);
    }
    if let Some(gap) = crate::listing::group_gap(admin).await?.filter(|_| !topics.is_empty()) {
        return rejected(format!("cannot tell whether another application owns a topic, because {gap}; use --internal-topics"));
    }
    for group in admin.list_groups().await?.into_iter().filter(|group| group.id.starts_with(&prefix)) {
        if let Some(topic) = topics.iter().find(|topic| topic.starts_with(&format!("{}-", group.id))) {
            return rejected(format!(
                "{topic} may belong to the application '{}'; choose the topics to delete with --internal-topics",
                group.id
            ));
        }
    }
    Ok(topics)
}

fn print_plan(arguments: &Arguments, topics: &[String], inputs: &BTreeMap<TopicPartition, i64>, context: &mut Context) {
    if arguments.dry_run {
        outln!(context, "----Dry run displays the actions which will be performed when running Streams Reset Tool----");
    }
    if arguments.input_topics.is_empty() && arguments.intermediate_topics.is_empty() {
        outln!(context, "No input or intermediate topics specified. Skipping seek.");
    }
    let kinds = [("Reset-offsets", "input", &arguments.input_topics), ("Seek-to-end", "intermediate", &arguments.intermediate_topics)];
    for (action, kind, names) in kinds.into_iter().filter(|(.., names)| !names.is_empty()) {
        outln!(context, "{action} for {kind} topics [{}]", names.join(", "));
        for (index, missing) in names.iter().filter(|name| !topics.contains(name)).enumerate() {
            if index == 0 {
                outln!(context, "Following {kind} topics are not found, skipping them");
            }
            outln!(context, "Topic: {missing}");
        }
    }
    if !inputs.is_empty() {
        outln!(context, "Following input topics offsets will be reset to (for consumer group {})", arguments.application_id);
    }
    for (partition, offset) in inputs {
        outln!(context, "Topic: {} Partition: {} Offset: {offset}", partition.topic(), partition.partition());
    }
}
