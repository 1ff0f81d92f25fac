//! Finding dead-letter topics, and sending a dead letter back to its source topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use milena_admin::dead_letters::{self, DeadLetter, ReplayError, TOPIC_OPTION, Writer};
use milena_client::admin::{Admin, ConfigResourceType, OffsetSpec, TopicDescription};
use milena_operations::dead_letters::Letter;
use milena_support::CollectByInsert;
use serde_json::{Value, json};

use super::pending_letters::Repeat;
use super::records::Address;
use super::{PAGE_SIZE, connectors, pending_letters};
use crate::failure::{Failure, Reply, Result};
use crate::session::{Session, User};
use crate::survey::{offsets, sum};
use crate::{App, records};

/// Dead-letter topics, each with the name of a group or connector that writes to it.
type Sources = Vec<(String, String)>;

pub(super) async fn list(State(app): State<Arc<App>>, User(session): User) -> Reply {
    let admin = &session.admin;
    let (groups, connectors) = tokio::join!(of_groups(admin), of_connectors(&app, &session));
    let (mut sources, mut warnings) = (BTreeMap::<String, Vec<Value>>::new(), Vec::new());
    for (kind, found) in [("group", groups), ("connector", connectors)] {
        match found {
            Ok(found) => {
                found.into_iter().for_each(|(topic, name)| sources.entry(topic).or_default().push(json!({ "kind": kind, "name": name })))
            }
            Err(failure) if kind == "group" && failure.status.is_server_error() => return Err(failure),
            Err(failure) => warnings.push(format!("The dead-letter topics of {kind}s are not listed: {}", failure.message)),
        }
    }
    for topic in admin.list_topics().await?.into_iter().filter(|topic| has_usual_name(&topic.name)) {
        sources.entry(topic.name).or_default();
    }
    let names: Vec<String> = sources.keys().cloned().collect();
    let topics: Vec<TopicDescription> = admin.describe_topics(&names).await?.into_values().flatten().collect();
    let (starts, ends) = tokio::try_join!(offsets(admin, &topics, OffsetSpec::Earliest), offsets(admin, &topics, OffsetSpec::Latest))?;
    let rows = sources.into_iter().map(|(name, sources)| {
        let topic = topics.iter().find(|topic| topic.name == name);
        let records = topic.and_then(|topic| Some(sum(topic, &ends)? - sum(topic, &starts)?));
        json!({ "name": name, "exists": topic.is_some(), "records": records, "sources": sources })
    });
    Ok(Json(json!({ "topics": rows.collect::<Value>(), "warnings": warnings })))
}

/// Produces the record to the topic and partition that its cause headers name, without those and its delay headers.
pub(super) async fn replay(
    State(app): State<Arc<App>>,
    User(session): User,
    Query(address): Query<Address>,
    Query(repeat): Query<Repeat>,
) -> Reply {
    let _permit = records::reader_permit(&app).await?;
    let record = address.read(&session).await?;
    let letter = DeadLetter::detect(&record).ok_or_else(|| Failure::invalid("the record has no header that names its source topic"))?;
    let name = letter.writer_name().map_err(Failure::invalid)?;
    let sources = match letter.writer() {
        Writer::ShareGroup => group_inputs(&session.admin, &name, record.topic()).await?,
        Writer::Connector => connector_inputs(&app, &session, &name, record.topic()).await?,
    };
    let single = Letter::new(record.clone());
    let send = async {
        // The empty letter of a share group stands for its source record, which the replay reads.
        if letter.writer() == Writer::Connector {
            pending_letters::refuse_empty(&session, &single).await?;
        }
        let stored = records::replayer(&session, sources)?.send(letter, None).await;
        records::stored(&stored.map_err(|error| replay_failure(error, letter.writer(), &name))?)
    };
    pending_letters::send_once(&session, &single, repeat, send).await
}

/// The topics that a dead letter of `group` may name. The group's name comes from a header too, so `topic` must be its dead-letter topic.
async fn group_inputs(admin: &Admin, group: &str, topic: &str) -> Result<BTreeSet<String>> {
    if dead_letters::configured_topic(admin, group).await?.as_deref() != Some(topic) {
        return Err(Failure::invalid(format_args!(
            "{topic} is not the dead-letter topic of group {group:?}; if it was earlier, replay with `milena dead-letters --topic`"
        )));
    }
    Ok(dead_letters::share_group_topics(admin, group).await?)
}

/// Like [`group_inputs`]. Without the connector's options, only the topics of its default consumer group can be checked.
async fn connector_inputs(app: &App, session: &Session, name: &str, topic: &str) -> Result<BTreeSet<String>> {
    // Connect may be absent, forbidden to this user or down, and the connector may have been deleted.
    let connectors = connectors::expanded(app, session).await.ok();
    let connector = connectors.as_ref().and_then(|connectors| connectors.get(name));
    let (group, mut topics) = declared_inputs(connector, name, topic)?;
    topics.extend(dead_letters::consumer_group_topics(&session.admin, &group).await?);
    Ok(topics)
}

/// The consumer group and the topics that a connector's options name. Connect does not resolve placeholders, so those count as unknown.
fn declared_inputs(connector: Option<&Value>, name: &str, topic: &str) -> Result<(String, BTreeSet<String>)> {
    let default_group = format!("connect-{name}");
    let Some(connector) = connector else { return Ok((default_group, BTreeSet::new())) };
    let is_placeholder = |value: &str| value.contains("${");
    if !option(connector, TOPIC_OPTION).is_some_and(|configured| configured == topic || is_placeholder(configured)) {
        return Err(Failure::invalid(format_args!("{topic} is not the dead-letter topic of connector {name:?}")));
    }
    let group = option(connector, "consumer.override.group.id").filter(|group| !is_placeholder(group));
    let topics = milena_config::property::list(option(connector, "topics").unwrap_or_default());
    Ok((group.map_or(default_group, str::to_owned), topics.map(str::to_owned).collect_by_insert()))
}

fn replay_failure(error: ReplayError, writer: Writer, name: &str) -> Failure {
    let kind = match writer {
        Writer::ShareGroup => "group",
        Writer::Connector => "connector",
    };
    let message = format!("cannot replay the dead letter: {error}");
    match error {
        ReplayError::UntrustedSource(topic) => {
            Failure::invalid(format_args!("cannot replay the dead letter: {kind} {name:?} does not read its topic {topic:?}"))
        }
        ReplayError::UnknownSource(_) | ReplayError::UnknownDestination(_) | ReplayError::RecordDeleted { .. } => {
            Failure::not_found(message)
        }
        ReplayError::Cause(_) | ReplayError::InternalSource(_) | ReplayError::InternalDestination(_) | ReplayError::HeaderName => {
            Failure::invalid(message)
        }
        ReplayError::Read(error) => error.into(),
        ReplayError::Refused(error) | ReplayError::Client(error) => error.into(),
    }
}

/// Nothing in the cluster marks the dead-letter topic of an application. Spring's ends with `-dlt` or `.DLT`.
fn has_usual_name(topic: &str) -> bool {
    topic.rsplit_once(['.', '-', '_']).is_some_and(|(_, last)| last.eq_ignore_ascii_case("dlt") || last.eq_ignore_ascii_case("dlq"))
}

async fn of_groups(admin: &Admin) -> Result<Sources> {
    // A group can be configured before it exists, but listing configured groups needs a cluster permission.
    let ids = match admin.list_config_resources(ConfigResourceType::Group).await {
        Ok(ids) => ids,
        Err(error) if error.is_retriable() => return Err(error.into()),
        Err(_) => admin.list_groups().await?.into_iter().filter(|group| group.group_type == "Share").map(|group| group.id).collect(),
    };
    let mut sources = Sources::new();
    for ids in ids.chunks(PAGE_SIZE) {
        for (group, topic) in dead_letters::configured_topics(admin, ids).await? {
            sources.extend(topic.ok().flatten().map(|topic| (topic, group)));
        }
    }
    Ok(sources)
}

async fn of_connectors(app: &App, session: &Session) -> Result<Sources> {
    if app.settings.connect.is_none() {
        return Ok(Sources::new());
    }
    let mut sources = Sources::new();
    for (name, connector) in connectors::expanded(app, session).await? {
        sources.extend(option(&connector, TOPIC_OPTION).map(|topic| (topic.to_owned(), name)));
    }
    Ok(sources)
}

/// An option of a connector from [`connectors::expanded`]; `None` if it is blank.
fn option<'a>(connector: &'a Value, name: &str) -> Option<&'a str> {
    connector["info"]["config"][name].as_str().map(str::trim).filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_in_a_connectors_options_do_not_prevent_a_replay() {
        let inputs = |config: Value| declared_inputs(Some(&serde_json::json!({ "info": { "config": config } })), "c", "dead").ok();
        let options =
            |dead: &str, group: &str| serde_json::json!({ TOPIC_OPTION: dead, "consumer.override.group.id": group, "topics": "a, b" });
        let expected = |group: &str| Some((group.to_owned(), BTreeSet::from(["a".to_owned(), "b".to_owned()])));
        assert_eq!(inputs(options("dead", "g")), expected("g"));
        assert_eq!(inputs(options("${env:DLQ}", "${env:GROUP}")), expected("connect-c"));
        assert_eq!(inputs(options("other", "g")), None);
        assert_eq!(inputs(options("", "g")), None);
    }
}
