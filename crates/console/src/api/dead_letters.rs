//! Finding dead-letter topics, and sending a dead letter back to its source topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use milena_client::admin::{Admin, ConfigResource, ConfigResourceType, OffsetSpec, TopicDescription};
use milena_client::{ProducerRecord, TopicPartition};
use serde_json::{Value, json};

use super::records::Address;
use super::topics::user_topic;
use super::{PAGE_SIZE, connectors};
use crate::failure::{Failure, Reply, Result};
use crate::records::view::{cause, cause_name};
use crate::session::{Session, User};
use crate::survey::{offsets, sum};
use crate::{App, records};

/// The option of both share groups (KIP-1191) and sink connectors.
const TOPIC_OPTION: &str = "errors.deadletterqueue.topic.name";

/// A replay is due at once. An invalid delay would also make it a dead letter again.
const DELAY_HEADERS: [&[u8]; 2] = [b"milena.deliver.at", b"milena.delay.ms"];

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
pub(super) async fn replay(State(app): State<Arc<App>>, User(session): User, Query(address): Query<Address>) -> Reply {
    let _permit = records::reader_permit(&app).await?;
    let mut letter = address.read(&session).await?;
    let topic = cause(&letter, "topic").ok_or_else(|| Failure::invalid("the record has no header that names its source topic"))?;
    let partitions = user_topic(&session, &topic).await?.partitions;
    let partition = cause(&letter, "partition")
        .and_then(|text| text.parse::<i32>().ok())
        .filter(|index| partitions.iter().any(|it| it.index == *index));
    // Unless a share group is configured to copy records, its dead letters have only the cause headers.
    if letter.key().is_none() && letter.value().is_none() {
        let origin = partition.zip(cause(&letter, "offset").and_then(|text| text.parse().ok()));
        let (partition, offset) =
            origin.ok_or_else(|| Failure::invalid("the record has neither content nor the offset of its original"))?;
        letter = records::read_one(&session.client, TopicPartition::new(&topic, partition), offset).await?;
    }
    let mut record = letter.key().into_iter().fold(ProducerRecord::new(&topic), ProducerRecord::key);
    record = letter.value().into_iter().fold(record, ProducerRecord::value);
    record = partition.into_iter().fold(record, ProducerRecord::partition);
    for (name, value) in letter.headers().filter(|(name, _)| cause_name(name).is_none() && !DELAY_HEADERS.contains(name)) {
        record = record.header(std::str::from_utf8(name).map_err(|_| Failure::invalid("a header name is not UTF-8"))?, value);
    }
    records::produce(&session.client, record).await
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
        let resources: Vec<_> = ids.iter().map(|id| ConfigResource::new(ConfigResourceType::Group, id)).collect();
        for (group, entries) in admin.describe_configs(&resources).await? {
            let topic = entries.into_iter().flatten().find(|entry| entry.name == TOPIC_OPTION).and_then(|entry| entry.value);
            sources.extend(topic.filter(|topic| !topic.is_empty()).map(|topic| (topic, group.name)));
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
        let topic = connector["info"]["config"][TOPIC_OPTION].as_str().map(str::trim).filter(|topic| !topic.is_empty());
        sources.extend(topic.map(|topic| (topic.to_owned(), name)));
    }
    Ok(sources)
}
