//! `streams-groups --reset-offsets`. Every group is checked and planned before the first change.

use std::collections::{BTreeMap, BTreeSet};

use milena_admin::partitions::Offsets;
use milena_client::admin::{Admin, StreamsGroupDescription};
use milena_support::CollectByInsert;

use super::{Arguments, committed_inputs, delete_topics, internal_topics, source_topics};
use crate::arguments::{join, part_was};
use crate::commands::consumer_groups::TopicChoice;
use crate::commands::consumer_groups::reset::commit;
use crate::context::Context;
use crate::failure::{Failure, Result, rejected};

pub(super) async fn run(
    arguments: &Arguments,
    admin: &Admin,
    groups: &BTreeSet<String>,
    topics: &[TopicChoice],
    context: &mut Context,
) -> Result<()> {
    let options = &arguments.reset;
    options.warn_of_implicit_dry_run(context);
    let mut plans = Vec::new();
    for id in groups {
        let group = admin.describe_streams_group(id).await?;
        let sources = source_topics(&group);
        if group.state != "Empty" {
            context.problem(format!("\nError: group '{id}' is {}; stop the application before you reset its offsets", group.state));
        } else if let Some((topic, _)) = topics.iter().find(|(topic, _)| !sources.contains(topic.as_str())) {
            context.problem(format!("\nError: {topic} is not an input topic of group '{id}', which reads {}", join(&sources, ", ")));
        } else {
            let chosen = match topics {
                [] if options.reads_file() => sources.iter().map(|topic| ((*topic).to_owned(), None)).collect(),
                [] => committed_inputs(admin, &group).await?,
                topics => topics.to_vec(),
            };
            let offsets = if chosen.is_empty() { Offsets::new() } else { options.offsets(admin, groups, id, &chosen, context).await? };
            plans.push((id, offsets, topics_to_delete(arguments, &group)?));
        }
    }
    let (mut done, mut doomed) = (BTreeMap::new(), BTreeSet::new());
    for (id, offsets, internal) in plans {
        // After a failure the table must still show the groups that were reset, or a second run would shift them again.
        if options.execute
            && let Err(failure) = commit(admin, id, &offsets, context).await
        {
            context.problem(format!("\nError: {failure}"));
            continue;
        }
        done.insert(id, offsets);
        doomed.extend(internal);
    }
    options.print(&done, arguments.output.is_json(), arguments.group.len() == 1, context);
    if options.execute {
        delete_topics(admin, doomed, context).await?;
    } else if !doomed.is_empty() {
        context.note(format!("--execute would delete the internal topics {}.", join(&doomed, ", ")));
    }
    match groups.len() - done.len() {
        0 => Ok(()),
        skipped => Err(Failure::Partial(format!("{} not reset", part_was(skipped, groups.len(), "group")))),
    }
}

fn topics_to_delete(arguments: &Arguments, group: &StreamsGroupDescription) -> Result<BTreeSet<String>> {
    let internal = internal_topics(group);
    match arguments.delete_internal_topic.iter().find(|topic| !internal.contains(*topic)) {
        Some(other) => rejected(format!("{other} is not an internal topic of group '{}', which has [{}]", group.id, join(&internal, ", "))),
        None if arguments.delete_all_internal_topics => Ok(internal),
        None => Ok(arguments.delete_internal_topic.iter().cloned().collect_by_insert()),
    }
}
