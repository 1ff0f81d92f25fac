//! `milena topics deleted`, `undelete`, `purge` and `recover`: the deleted topics and records that the cluster still holds.

mod purge;
mod recover;

use milena_admin::deleted::{self, DeletedTopic, DeletedTopics};
use milena_admin::{extension, removed};
use milena_client::admin::Admin;
use milena_operations::changes::held::{Undelete, live_topic};
use serde_json::json;

use crate::arguments::Output;
use crate::connect::Connection;
use crate::context::Context;
use crate::failure::{Failure, Result, rejected};
use crate::plans;
use crate::table::{Table, or_dash};
use crate::time::utc;

/// List, undelete or purge the deleted topics that the cluster still holds.
#[derive(Debug, clap::Parser)]
#[command(after_help = "Examples:\n  milena topics deleted\n  milena topics undelete orders --as orders-old\n  milena topics purge orders")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the deleted topics that are held, and the live topics with removed records.
    List(Output),
    /// Bring a topic back with its records, its options and the offsets of its groups.
    Undelete {
        #[command(flatten)]
        choice: Choice,
        /// Give it this name, for example because its own is in use again.
        #[arg(long = "as", value_name = "NEW")]
        new_name: Option<String>,
        /// Take the name from the topic that has it now, such as one that running clients have auto-created. That topic is held instead.
        #[arg(long)]
        replace: bool,
    },
    /// Erase a deleted topic, or the removed records of a live one. That cannot be undone.
    Purge(purge::Arguments),
    /// Show the records that DeleteRecords or a shortened retention has removed from a topic, or copy them to a new one.
    Recover {
        /// The topic that has lost the records.
        name: String,
        /// Create this topic, and copy the records to it.
        #[arg(long = "as", value_name = "NEW")]
        new_name: Option<String>,
    },
}

#[derive(Debug, clap::Args)]
struct Choice {
    /// The name under which the topic was deleted.
    name: String,
    /// Chooses among several deleted topics of that name.
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    topic_id: Option<String>,
}

pub(crate) async fn run(arguments: Arguments, context: &mut Context) -> Result<()> {
    let admin = arguments.connection.admin(context).await?;
    let held = deleted::list(&admin).await.map_err(|error| failure("list the deleted topics", error))?;
    match arguments.command {
        Command::List(output) => list(&admin, &held, &output, context).await,
        Command::Undelete { choice, new_name, replace } => {
            let (topic, name) = (choice.one(&held)?, new_name.as_deref().unwrap_or(&choice.name));
            undelete(&admin, topic, name, replace, context).await?;
        }
        Command::Recover { name, new_name } => recover::run(&arguments.connection, &admin, (&name, new_name.as_deref()), context).await?,
        Command::Purge(arguments) => purge::run(&admin, &arguments, &held, context).await?,
    }
    Ok(())
}

async fn undelete(admin: &Admin, topic: &DeletedTopic, name: &str, replaces: bool, context: &mut Context) -> Result<()> {
    let change = Undelete { topic_id: topic.topic_id, name: name.to_owned(), replaces };
    plans::run(admin, change, context).await.map_err(|failure| match failure {
        Failure::Rejected(reason) if replaces => Failure::Rejected(format!("cannot undelete {}: {reason}", topic.name)),
        Failure::Rejected(reason) => Failure::Rejected(format!("cannot undelete {}: {reason} (see --replace and --as)", topic.name)),
        other => other,
    })?;
    outln!(context, "Undeleted topic {name}.");
    Ok(())
}

fn failure(action: &str, error: extension::Error) -> Failure {
    match error {
        extension::Error::Client(error) => error.into(),
        other => Failure::Rejected(format!("cannot {action}: {other}")),
    }
}

impl Choice {
    fn all<'a>(&self, held: &'a DeletedTopics) -> Result<Vec<&'a DeletedTopic>> {
        let is_chosen = |topic: &&DeletedTopic| topic.name == self.name && self.topic_id.as_ref().is_none_or(|id| *id == topic.id());
        let chosen: Vec<_> = held.topics.iter().filter(is_chosen).collect();
        if !chosen.is_empty() {
            return Ok(chosen);
        }
        let cause = match held.period_ms {
            0 => "this cluster erases topics at once, because milena.undelete.ms is 0",
            _ => "it was never deleted, its period has ended, it was purged, or you may not describe it; see `milena topics deleted`",
        };
        rejected(format!("no deleted topic {:?} is held: {cause}", self.name))
    }

    /// The tool never guesses: after an accidental deletion and re-creation, the latest topic is often the empty one.
    fn one<'a>(&self, held: &'a DeletedTopics) -> Result<&'a DeletedTopic> {
        match self.all(held)?.as_slice() {
            [only] => Ok(only),
            several => {
                let ids: Vec<String> = several.iter().map(|it| format!("{} (deleted {})", it.id(), utc(it.deleted_at_ms))).collect();
                rejected(format!("{} deleted topics are named {}; choose one with --topic-id: {}", ids.len(), self.name, ids.join(", ")))
            }
        }
    }
}

async fn list(admin: &Admin, held: &DeletedTopics, output: &Output, context: &mut Context) {
    let topics = held.topics.iter().zip(deleted::sizes(admin, &held.topics).await);
    if output.is_json() {
        let described = topics.map(|(topic, bytes)| {
            json!({
                "name": topic.name,
                "topicId": topic.id(),
                "partitions": topic.partitions,
                "bytes": bytes,
                "deletedAt": topic.deleted_at_ms,
                "purgeAt": topic.purge_at_ms,
            })
        });
        return context.json(&described.collect());
    }
    let mut table = Table::new(&["TOPIC", "TOPIC-ID", "PARTITIONS", "BYTES", "DELETED", "HELD-UNTIL"].map(|heading| (heading, 0)));
    for (topic, bytes) in topics {
        table.row(&[&topic.name, &topic.id(), &topic.partitions, &or_dash(bytes), &utc(topic.deleted_at_ms), &utc(topic.purge_at_ms)]);
    }
    table.print(context);
    if held.period_ms == 0 {
        context.note("From now on, this cluster erases deleted topics at once. Set milena.undelete.ms to hold them.");
        return;
    }
    match removed::topics(admin).await {
        Ok(survey) => {
            for topic in survey.topics.values() {
                let (name, until) = (&topic.name, utc(topic.until_ms));
                context.note(format!("Removed records of {name} are held until {until}: see `milena topics recover {name}`."));
            }
            for (broker, reason) in survey.unasked {
                context.note(format!("Broker {broker} may hold removed records of other topics: {reason}."));
            }
        }
        Err(error) => context.note(format!("It is unknown which live topics have removed records: {error}.")),
    }
}
