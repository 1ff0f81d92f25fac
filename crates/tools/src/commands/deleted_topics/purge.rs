//! `milena topics purge`: erases deleted topics, and the removed records of live ones.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use milena_admin::deleted::{DeletedTopic, DeletedTopics};
use milena_admin::removed;
use milena_client::admin::Admin;
use milena_operations::changes::Plan;
use milena_operations::changes::held::Purge;

use super::{Choice, failure, live_topic};
use crate::context::Context;
use crate::failure::{Result, rejected};

const PURGES_AT_ONCE: usize = 64;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// The name of a deleted topic, or of a live one with removed records.
    #[arg(required_unless_present = "all")]
    name: Option<String>,
    /// Chooses among several deleted topics of that name, or the live one.
    #[arg(long, value_name = "ID", allow_hyphen_values = true, requires = "name")]
    topic_id: Option<String>,
    /// Erase every deleted topic of this name. Without a name, erase all deleted topics and all removed records.
    #[arg(long, conflicts_with = "topic_id")]
    all: bool,
    /// Do not ask on a terminal before erasing everything.
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(admin: &Admin, arguments: &Arguments, held: &DeletedTopics, context: &mut Context) -> Result<()> {
    let Some(name) = &arguments.name else {
        let question = format!("Erase every deleted topic ({}) and all removed records? That cannot be undone.", held.topics.len());
        if !arguments.yes && context.confirm(question) == Some(false) {
            return rejected("nothing was erased");
        }
        return purge_everything(admin, held, context).await;
    };
    let choice = Choice { name: name.clone(), topic_id: arguments.topic_id.clone() };
    let Err(none_held) = choice.all(held) else {
        let topics = if arguments.all { choice.all(held)? } else { vec![choice.one(held)?] };
        return purge_topics(admin, topics, context).await;
    };
    let live = live_topic(admin, name).await?.filter(|live| choice.topic_id.as_ref().is_none_or(|id| *id == live.id.to_string()));
    let remaining = purge_records(admin, name, live.ok_or(none_held)?.id.0, context).await?;
    check_complete(&remaining)
}

async fn purge_everything(admin: &Admin, held: &DeletedTopics, context: &mut Context) -> Result<()> {
    purge_topics(admin, held.topics.iter().collect(), context).await?;
    let survey = removed::topics(admin).await.map_err(|error| failure("list the removed records", error))?;
    let mut remaining = survey.unasked;
    for topic in survey.topics.values() {
        remaining.extend(purge_records(admin, &topic.name, topic.topic_id, context).await?);
    }
    if held.topics.is_empty() && survey.topics.is_empty() && remaining.is_empty() {
        outln!(context, "Nothing is held.");
    }
    check_complete(&remaining)
}

async fn purge_topics(admin: &Admin, topics: Vec<&DeletedTopic>, context: &mut Context) -> Result<()> {
    let purge = async |topic: &DeletedTopic| Plan::new(admin, Purge(topic.topic_id)).await?.perform(admin).await;
    let mut purges = stream::iter(topics).map(async |topic| (topic, purge(topic).await)).buffered(PURGES_AT_ONCE);
    let mut result = Ok(());
    while let Some((topic, purged)) = purges.next().await {
        match purged {
            Ok(()) => outln!(context, "Purged topic {} ({}).", topic.name, topic.id()),
            Err(error) => result = result.and(rejected(format!("cannot purge {}: {error}", topic.name))),
        }
    }
    result
}

/// Returns the brokers that may still hold some, each with the reason.
async fn purge_records(admin: &Admin, name: &str, topic_id: [u8; 16], context: &mut Context) -> Result<BTreeMap<i32, String>> {
    let remaining = removed::purge(admin, topic_id).await.map_err(|error| failure(&format!("purge {name}"), error))?;
    if remaining.is_empty() {
        outln!(context, "Purged the removed records of {name}. Its live records are unchanged.");
    }
    Ok(remaining)
}

fn check_complete(remaining: &BTreeMap<i32, String>) -> Result<()> {
    let reasons: Vec<String> =
        remaining.iter().map(|(broker, why)| format!("broker {broker} may still hold removed records: {why}")).collect();
    if reasons.is_empty() { Ok(()) } else { rejected(reasons.join("; ")) }
}
