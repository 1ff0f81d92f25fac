//! Checks a topology's topics at startup, creates the internal ones, and notices when one is deleted or grows.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use milena_client::admin::{Admin, ConfigResource, NewTopic, TopicDescription};
use milena_client::{ErrorCode, Producer};
use milena_support::ByInsert;
use tokio::time::Instant;

use super::watermark::MAX_WRITERS;
use super::{Instance, Stop, retention, tombstones};
use crate::task::{Environment, TopicLimits};
use crate::topology::{TopicId, TopicKind};
use crate::{Error, ErrorKind, Result};

/// What a reset does not repair after an input has gained partitions.
pub(super) const OLD_RECORDS: &str = "an input's earlier records stay in their partitions, so also add repartition after it, and for a \
                                      table, read the topic as a stream and add to_table";
/// How long an input topic may be missing, in case it was just created and the broker has not heard of it.
const INPUT_WAIT: Duration = Duration::from_secs(2);
/// The same for a topic that is being created.
const CREATION_WAIT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const WATCH_INTERVAL: Duration = Duration::from_secs(2);
/// How many checks in a row must miss a topic. One broker's metadata can be out of date.
const MISSES: u32 = 3;

/// The topics at startup, by topic ID.
pub(super) struct Topics {
    /// 0 for a topic that is only written and not internal.
    pub(super) counts: Vec<i32>,
    /// The cluster's topic IDs.
    pub(super) ids: Vec<String>,
    /// The cluster's ID.
    pub(super) cluster: String,
    /// The `retention.ms` of the changelogs of windows that have one.
    pub(super) time_limits: BTreeMap<TopicId, i64>,
    /// The [`tombstones::safe_lag`] of the compacted inputs of tables.
    pub(super) safe_lags: BTreeMap<TopicId, i64>,
}

pub(super) async fn prepare(admin: &Admin, environment: &Environment, cluster: String) -> Result<Topics> {
    let (graph, names) = (&environment.graph, &environment.topics);
    let is_internal = |topic: &TopicId| graph.is_internal(*topic);
    let inputs: Vec<TopicId> = graph.inputs().filter(|topic| !is_internal(topic)).collect();
    let internal: Vec<TopicId> = (0..names.len()).filter(is_internal).collect();
    let mut topics = Topics {
        counts: vec![0; graph.topics.len()],
        ids: vec![String::new(); graph.topics.len()],
        cluster,
        time_limits: BTreeMap::new(),
        safe_lags: BTreeMap::new(),
    };
    for (topic, found) in describe_all(admin, names, &inputs, INPUT_WAIT).await? {
        (topics.counts[topic], topics.ids[topic]) = (partition_count(&found), found.id.to_string());
    }
    let existing = describe(admin, names, &internal).await?;
    existing.iter().for_each(|(topic, found)| topics.counts[*topic] = partition_count(found));
    topics.counts = graph.partition_counts(names, topics.counts)?;
    check_outputs(admin, environment, &Vec::from_iter((0..names.len()).filter(|topic| !is_internal(topic)))).await?;
    let missing = internal.iter().filter(|topic| !existing.contains_key(topic));
    create(admin, missing.map(|topic| new_topic(environment, *topic, topics.counts[*topic])).collect()).await?;
    for (topic, found) in describe_all(admin, names, &internal, CREATION_WAIT).await? {
        let (name, actual, needed) = (&names[topic], partition_count(&found), topics.counts[topic]);
        if actual != needed {
            let message = format!(
                "internal topic {name} has {actual} partitions, but the input topics now call for {needed}; reset the application with {}; \
                 {OLD_RECORDS}",
                reset_command(environment)
            );
            return Err(Error::new(ErrorKind::Topic, message));
        }
        topics.ids[topic] = found.id.to_string();
    }
    let existing = Vec::from_iter(existing.into_keys());
    topics.time_limits = super::migration::remove_time_limits(admin, environment, &existing).await;
    retention::check_policies(admin, environment, &existing).await;
    for table in &graph.table_inputs {
        if tombstones::is_compacted(admin, &names[table.topic]).await? {
            topics.safe_lags.insert(table.topic, tombstones::safe_lag(admin, &names[table.topic]).await?);
        }
    }
    for topic in graph.sorted_topics() {
        let writers = graph.subtopologies[graph.writer_of(topic)].task_count(&topics.counts);
        if writers as usize > MAX_WRITERS && environment.config.has_watermarks {
            let message = format!(
                "{writers} tasks write {}, but the records of at most {MAX_WRITERS} can be sorted by event time; set \
                 milena.watermarks=false to process them in the order of their arrival, with a grace period that covers that disorder",
                names[topic]
            );
            return Err(Error::new(ErrorKind::Topic, message));
        }
    }
    Ok(topics)
}

/// Stops the instance when an input or internal topic has been deleted, also if another has taken its name. A consumer only waits for
/// a missing topic, and the offsets and state of the old one do not fit a new one. It also stops it when the source of a store grows.
pub(super) async fn watch(instance: Arc<Instance>, admin: Admin) {
    let (names, ids) = (&instance.environment.topics, &instance.topics.ids);
    let watched: Vec<TopicId> = (0..ids.len()).filter(|topic| !ids[*topic].is_empty()).collect();
    let mut misses = vec![0; ids.len()];
    loop {
        tokio::time::sleep(WATCH_INTERVAL).await;
        // An operator may have raised a limit.
        if instance.environment.limits.are_known()
            && let Err(error) = read_limits(&admin, &instance.environment).await
        {
            tracing::debug!(%error, "topic_limits_not_refreshed");
        }
        // An instance without tasks commits nothing, but may be the next to get them.
        if let Err(error) = instance.survey_offsets(&admin).await.and(instance.survey_misplaced(&admin).await) {
            tracing::debug!(%error, "offsets_not_surveyed");
        }
        // The other clients report an unreachable cluster.
        let Ok(found) = describe(&admin, names, &watched).await else { continue };
        for &topic in &watched {
            let deletion = instance.deletion(topic, found.get(&topic));
            misses[topic] = if deletion.is_some() { misses[topic] + 1 } else { 0 };
            if let Some(error) = deletion.filter(|_| misses[topic] >= MISSES).or_else(|| instance.growth(topic, found.get(&topic)?)) {
                instance.fail(error);
                return instance.stop(Stop::WithoutCommit);
            }
        }
    }
}

/// Makes the checks of [`watch`] for `topics` now (W9).
pub(super) async fn verify(instance: &Instance, admin: &Admin, topics: &[TopicId]) -> Result<()> {
    let mut misses = 0;
    loop {
        let found = describe(admin, &instance.environment.topics, topics).await?;
        let Some(deletion) = topics.iter().find_map(|topic| instance.deletion(*topic, found.get(topic))) else {
            return found.iter().find_map(|(topic, description)| instance.growth(*topic, description)).map_or(Ok(()), Err);
        };
        misses += 1;
        if misses >= MISSES {
            return Err(deletion);
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

impl Instance {
    /// The error to stop with if `found` is not the topic that the instance started with.
    fn deletion(&self, topic: TopicId, found: Option<&TopicDescription>) -> Option<Error> {
        let fate = match found {
            Some(description) if description.id.to_string() == self.topics.ids[topic] => return None,
            Some(_) => "deleted and created again",
            None => "deleted",
        };
        let (role, name) = (if self.environment.graph.is_internal(topic) { "internal" } else { "input" }, &self.environment.topics[topic]);
        Some(Error::new(ErrorKind::Topic, format!("{role} topic {name} was {fate} while the application was running")))
    }

    fn growth(&self, topic: TopicId, found: &TopicDescription) -> Option<Error> {
        let problem = self.growth_problem(topic, partition_count(found)).filter(|_| found.id.to_string() == self.topics.ids[topic])?;
        Some(Error::new(ErrorKind::Topic, problem))
    }

    /// Why the instance cannot go on now that `topic` has `count` partitions. An input may grow unless state depends on its count.
    pub(super) fn growth_problem(&self, topic: TopicId, count: i32) -> Option<String> {
        let (initial, stateful) =
            (self.topics.counts[topic], self.environment.graph.subtopologies.iter().filter(|part| !part.stores.is_empty()));
        (count > initial && stateful.flat_map(|part| &part.sources).any(|(source, _)| *source == topic)).then(|| {
            format!(
                "topic {} has grown from {initial} to {count} partitions, which moves keys away from their state; reset the application \
                 with {}; {OLD_RECORDS}",
                self.environment.topics[topic],
                reset_command(&self.environment)
            )
        })
    }
}

/// The command that resets the application, in backquotes.
pub(super) fn reset_command(environment: &Environment) -> String {
    let graph = &environment.graph;
    let sources = graph.subtopologies.iter().flat_map(|part| &part.sources).map(|(topic, _)| *topic);
    let is_written = |topic: &TopicId| graph.subtopologies.iter().any(|part| graph.written_by(part).any(|written| written == *topic));
    let (intermediate, inputs): (Vec<_>, Vec<_>) = sources.filter(|topic| !graph.is_internal(*topic)).partition(is_written);
    let mut command = format!("milena streams-reset --application-id {}", environment.config.application_id);
    for (flag, topics) in [("input", inputs), ("intermediate", intermediate)].into_iter().filter(|(_, topics)| !topics.is_empty()) {
        command +=
            &format!(" --{flag}-topics {}", Vec::from_iter(topics.iter().map(|topic| environment.topics[*topic].as_str())).join(","));
    }
    format!("`{command}`")
}

/// Reads what the application's topics accept. It needs DescribeConfigs, but not on topics that are only read.
pub(super) async fn read_limits(admin: &Admin, environment: &Environment) -> Result<()> {
    let described =
        admin.describe_configs(&Vec::from_iter(BTreeSet::by_insert(environment.topics.iter().map(ConfigResource::topic)))).await?;
    let mut limits = BTreeMap::new();
    for (topic, name) in environment.topics.iter().enumerate() {
        let entries = match described.get(&ConfigResource::topic(name)) {
            Some(Ok(entries)) => entries,
            Some(Err(error)) if !environment.graph.inputs().any(|input| input == topic) => return Err(error.clone().into()),
            Some(Err(_)) | None => continue,
        };
        let text =
            |name: &str| entries.iter().find(|entry| entry.name == name).and_then(|entry| entry.value.as_deref()).unwrap_or_default();
        let time = |name| text(name).parse().ok().filter(|_| text("message.timestamp.type") == "CreateTime").unwrap_or(i64::MAX);
        let (max_age, max_lead) = (time("message.timestamp.before.max.ms"), time("message.timestamp.after.max.ms"));
        let max_bytes = text("max.message.bytes").parse().ok().filter(|_| !environment.config.compresses());
        limits.insert(topic, TopicLimits { max_age, max_lead, max_bytes, needs_key: text("cleanup.policy").contains("compact") });
    }
    environment.limits.set(limits);
    Ok(())
}

/// Lets the broker create the missing topics, if it is configured to, and otherwise fails now rather than at the first record.
async fn check_outputs(admin: &Admin, environment: &Environment, external: &[TopicId]) -> Result<()> {
    let existing = describe(admin, &environment.topics, external).await?;
    for name in external.iter().filter(|topic| !existing.contains_key(topic)).map(|topic| &environment.topics[*topic]) {
        let producer = Producer::new(environment.config.producer_config("admin", None)?.set("max.block.ms", "10000")?)?;
        let missing = |error| Error::new(ErrorKind::Topic, format!("output topic {name} does not exist; create it first ({error})"));
        producer.partition_count(name).await.map_err(missing)?;
    }
    Ok(())
}

fn new_topic(environment: &Environment, topic: TopicId, partitions: i32) -> NewTopic {
    let (config, graph) = (&environment.config, &environment.graph);
    let base = NewTopic::new(&environment.topics[topic]).partitions(partitions).replication_factor(config.replication_factor);
    let base = base.config("message.timestamp.type", "CreateTime");
    let with_user_settings = |topic: NewTopic| config.topic.iter().fold(topic, |topic, (name, value)| topic.config(name, value));
    // The cleanup policy is set last, because the wrong one would lose data.
    let TopicKind::Changelog(store) = graph.topics[topic].kind else {
        return with_user_settings(base.config("retention.ms", "-1").config("segment.bytes", "52428800"))
            .config("cleanup.policy", "delete");
    };
    if graph.stores[store].layout.retention().is_none() {
        return with_user_settings(base).config("cleanup.policy", "compact");
    }
    // The tasks delete expired windows (`retention`).
    with_user_settings(base).config("cleanup.policy", "compact,delete").config("retention.ms", "-1").config("retention.bytes", "-1")
}

/// The value of a topic's option. `None` if it has none of that type.
pub(super) async fn option<T: FromStr>(admin: &Admin, topic: &str, name: &str) -> Result<Option<T>> {
    let mut described = admin.describe_configs(&[ConfigResource::topic(topic)]).await?;
    let entries = described.pop_first().map(|(_, entries)| entries).transpose()?.unwrap_or_default();
    Ok(entries.iter().find(|entry| entry.name == name).and_then(|entry| entry.value.as_deref()?.parse().ok()))
}

async fn create(admin: &Admin, topics: Vec<NewTopic>) -> Result<()> {
    if topics.is_empty() {
        return Ok(());
    }
    for (topic, created) in admin.try_create_topics(&topics).await? {
        match created {
            Ok(_) => tracing::info!(topic, "internal_topic_created"),
            // Another instance is starting at the same time.
            Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {}
            Err(error) => return Err(Error::from(error).context(format_args!("cannot create internal topic {topic}"))),
        }
    }
    Ok(())
}

async fn describe_all(admin: &Admin, names: &[String], topics: &[TopicId], wait: Duration) -> Result<BTreeMap<TopicId, TopicDescription>> {
    let deadline = Instant::now() + wait;
    loop {
        let found = describe(admin, names, topics).await?;
        let missing: Vec<&str> = topics.iter().filter(|topic| !found.contains_key(topic)).map(|topic| names[*topic].as_str()).collect();
        if missing.is_empty() {
            return Ok(found);
        }
        if Instant::now() >= deadline {
            return Err(Error::new(ErrorKind::Topic, format!("the topology needs topics that do not exist: {}", missing.join(", "))));
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Describes those of `topics` that exist.
pub(super) async fn describe(admin: &Admin, names: &[String], topics: &[TopicId]) -> Result<BTreeMap<TopicId, TopicDescription>> {
    let described = admin.describe_topics(&Vec::from_iter(topics.iter().map(|topic| names[*topic].clone()))).await?;
    let mut found = BTreeMap::new();
    for topic in topics {
        match &described[&names[*topic]] {
            Ok(description) => drop(found.insert(*topic, description.clone())),
            Err(error) if matches!(error.code(), Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::LeaderNotAvailable)) => {}
            Err(error) => return Err(error.clone().into()),
        }
    }
    Ok(found)
}

pub(super) fn partition_count(topic: &TopicDescription) -> i32 {
    topic.partitions.len().try_into().unwrap_or(i32::MAX)
}
