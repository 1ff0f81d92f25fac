//! Compares the topology with the internal topics that the application has in the cluster, so that an edit strands nothing unnoticed.
//!
//! A topic that is left over from an edit long ago, or that belongs to an application with a longer ID, must not stop an unchanged
//! topology. An unused topic therefore needs evidence of a current edit: committed offsets in it, its mention in the offsets of an input
//! (`usage`), its store in the state directory, or a missing internal topic that would replace it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_client::TopicPartition;
use milena_client::admin::{Admin, GroupOffset};
use milena_support::{ByInsert, CollectByInsert};
use tokio::time::Instant;

use super::contents::has_records;
use super::{shapes, usage};
use crate::store::StateDirectory;
use crate::task::Environment;
use crate::topology::{TopicId, TopicKind};
use crate::{Error, ErrorKind, Result};

const CHANGELOG: &str = "-changelog";
const REPARTITIONS: [&str; 3] = ["-repartition", "-subscription-registration-topic", "-subscription-response-topic"];
/// How long startup waits for a rebalance, such as the one that a rolling restart has just caused.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_TIMEOUT: Duration = Duration::from_millis(100);
const KEEP_IF_PAUSED: &str = "its changelog is kept; keep the topic if the store is a table of an input that is no longer read, which \
                              continues at its offsets, and otherwise delete it before the store is added again";
const DELETE_BEFORE_RETURN: &str =
    "its changelog is kept, but misses the input from now on; delete the topic before the store is added again";
const DELETE_WITH_CHANGELOG: &str =
    "it only fed a store that the topology no longer has, so its remaining records are not processed; delete it with that changelog";

/// Fails if the topology abandons records or state, or moves the keys of a store.
pub(super) async fn check(admin: &Admin, environment: &Environment, directory: &StateDirectory) -> Result<()> {
    let existing: BTreeSet<String> = admin.list_topics().await?.into_iter().map(|topic| topic.name).collect_by_insert();
    let application = environment.config.application_id.as_str();
    let unused = unused_topics(environment, &existing);
    if unused.is_empty() && environment.graph.internal_topics().next().is_none() {
        return Ok(());
    }
    let recorded = admin.list_group_offsets(application).await?;
    let committed: BTreeMap<_, _> = recorded.iter().map(|(key, at)| (key.clone(), at.offset)).collect_by_insert();
    // Without offsets, the input is processed as by a new application. `losses` checks that it is one.
    if committed.is_empty() {
        return Ok(());
    }
    shapes::check(environment, &recorded)?;
    check_stores(admin, environment, &existing, &recorded).await?;
    shapes::check_inputs(environment, &recorded)?;
    if unused.is_empty() {
        return Ok(());
    }
    let local_stores = directory.unknown_stores();
    let groups: Vec<String> = admin.list_groups().await?.into_iter().map(|group| format!("{}-", group.id)).collect();
    let wait = if creates_topic(environment, &existing, false) { REBALANCE_TIMEOUT } else { Duration::ZERO };
    let assigned = assigned_topics(admin, application, wait).await?;
    let has_new_topic = creates_topic(environment, &existing, true) || creates_topic(environment, &existing, false);
    let mut problems = Vec::new();
    let mut advice_by_topic = BTreeMap::new();
    for topic in &unused {
        let was_read = committed.keys().any(|partition| partition.topic() == topic);
        let store = topic[application.len() + 1..].strip_suffix(CHANGELOG);
        let was_logged = usage::inputs_of(topic, &recorded).iter().any(|input| environment.reads(input));
        let was_listed = recorded.iter().any(|(key, at)| environment.reads(key.topic()) && usage::recorded(topic, &at.metadata).is_some());
        let is_ours = was_read || was_logged || was_listed || store.is_some_and(|store| local_stores.iter().any(|local| local == store));
        if !is_ours && groups.iter().any(|prefix| prefix.len() > application.len() + 1 && topic.starts_with(prefix)) {
            continue;
        }
        if assigned.contains(topic) {
            problems.push(format!("running instances still use {topic}: stop them all first"));
        } else if shapes::holds_results(environment, topic, &recorded) {
            problems.push(format!("{topic} has results that a suppression has not sent yet: keep the suppression under its previous name"));
        } else if is_ours && store.is_some() && !creates_topic(environment, &existing, true) {
            // No new store could be this one under another name, as after a rollback.
            // An unused repartition topic gets no further records, although the input before it does.
            let is_paused = |input: &&str| !environment.reads(input) && !unused.iter().any(|topic| topic == input);
            let has_paused_input = usage::inputs_of(topic, &recorded).iter().any(is_paused);
            let advice = if has_paused_input { KEEP_IF_PAUSED } else { DELETE_BEFORE_RETURN };
            advice_by_topic.insert(topic, Some(advice));
        } else if is_ours && feeds_dropped_store(environment, topic, &unused, &recorded) && !has_new_topic {
            advice_by_topic.insert(topic, Some(DELETE_WITH_CHANGELOG));
        } else if (is_ours || creates_topic(environment, &existing, store.is_some()))
            && has_records(admin, environment, topic, &committed).await?
        {
            problems.push(remedy(application, topic, store));
        } else {
            advice_by_topic.insert(topic, None);
        }
    }
    if !problems.is_empty() {
        return Err(refusal(application, &problems));
    }
    // The advice holds only once this topology runs.
    advice_by_topic.into_iter().for_each(|(topic, advice)| tracing::warn!(topic, advice, "internal_topic_unused"));
    Ok(())
}

/// Whether the unused `topic` is the repartition that is named after a store, and that store is gone too. Its changelog may be deleted.
fn feeds_dropped_store(
    environment: &Environment,
    topic: &str,
    unused: &[String],
    recorded: &BTreeMap<TopicPartition, GroupOffset>,
) -> bool {
    let Some(stem) = topic.strip_suffix(REPARTITIONS[0]) else { return false };
    let changelog = format!("{stem}{CHANGELOG}");
    unused.contains(&changelog) || !environment.topics.contains(&changelog) && usage::inputs_of(&changelog, recorded).contains(&topic)
}

fn refusal(application: &str, problems: &[String]) -> Error {
    let message = format!(
        "the topology no longer uses internal topics of application {application}: {}. To give up what a topic holds, delete it, or name \
         it in StreamsConfig::abandon_topic or milena.abandon.topics",
        problems.join("; ")
    );
    Error::new(ErrorKind::Topology, message)
}

pub(super) fn is_repartition(environment: &Environment, topic: &str) -> bool {
    topic.starts_with(&environment.config.application_id) && REPARTITIONS.iter().any(|it| topic.ends_with(it))
}

/// Fails if the keys of a store would now arrive in other partitions.
async fn check_stores(
    admin: &Admin,
    environment: &Environment,
    existing: &BTreeSet<String>,
    recorded: &BTreeMap<TopicPartition, GroupOffset>,
) -> Result<()> {
    let (graph, config, names) = (&environment.graph, &environment.config, &environment.topics);
    let stores = Vec::from_iter(graph.subtopologies.iter().flat_map(|part| part.stores.iter().map(move |store| (part, *store))));
    for (part, store) in stores {
        let (Some(changelog), name) = (graph.stores[store].changelog.map(|topic| &names[topic]), &graph.stores[store].name) else {
            continue;
        };
        let (previous, sources) =
            (usage::inputs_of(changelog, recorded), Vec::from_iter(part.sources.iter().map(|(it, _)| names[*it].as_str())));
        if !existing.contains(changelog) {
            continue;
        }
        // Repartition topics all place a key alike, but the producers of an input may use any partitioner.
        let differs = |old: &&str| sources.iter().all(|new| is_repartition(environment, new) != is_repartition(environment, old));
        // The task's other inputs, such as the stream of a join, may be unchanged.
        let was_read = |topic: &TopicId| previous.contains(&names[*topic].as_str());
        let is_new_repartition = |topic: &TopicId| {
            graph.is_internal(*topic)
                && !was_read(topic)
                && graph.sources_of(*topic).iter().any(|it| !graph.is_internal(*it) && was_read(it))
        };
        let feeding = graph.sources_of_store(store);
        let has_gained_repartition = !feeding.is_empty() && feeding.iter().all(is_new_repartition);
        let has_moved = has_gained_repartition || !previous.is_empty() && previous.iter().all(differs);
        let has_moved = has_moved && !config.repartitioned_stores.contains(name);
        let is_partitioned = || recorded.keys().any(|partition| partition.partition() > 0 && previous.contains(&partition.topic()));
        if has_moved && is_partitioned() && has_records(admin, environment, changelog, &BTreeMap::new()).await? {
            let message = format!(
                "store {name} got its keys from {}, and would now get them from {}, which may put them in other partitions than their state. \
                 Undo the edit (`map_values` does not repartition), or reset the application. If the keys are unchanged and the input uses \
                 Java's default partitioner, name the store in StreamsConfig::accept_repartitioning or milena.repartitioned.stores",
                previous.join(", "),
                sources.join(", ")
            );
            return Err(Error::new(ErrorKind::Topology, message));
        }
    }
    Ok(())
}

/// The topics that running instances read. A broker shows no assignments during a rebalance, so this waits up to `wait` for its end.
async fn assigned_topics(admin: &Admin, application: &str, wait: Duration) -> Result<BTreeSet<String>> {
    let deadline = Instant::now() + wait;
    loop {
        let group = admin.describe_group(application).await?;
        let partitions = group.members.iter().flat_map(|member| &member.assignment);
        let assigned = BTreeSet::by_insert(partitions.map(|partition| partition.topic().to_owned()));
        if group.members.is_empty() || !group.state.ends_with("Rebalance") || Instant::now() >= deadline {
            return Ok(assigned);
        }
        tokio::time::sleep(POLL_TIMEOUT).await;
    }
}

/// The topics that are named like internal ones of the application, and that it neither uses nor has given up.
fn unused_topics(environment: &Environment, existing: &BTreeSet<String>) -> Vec<String> {
    let prefix = format!("{}-", environment.config.application_id);
    let is_internal = |name: &str| name.ends_with(CHANGELOG) || REPARTITIONS.iter().any(|suffix| name.ends_with(suffix));
    let internal = existing.iter().filter(|topic| topic.strip_prefix(&prefix).is_some_and(is_internal));
    internal.filter(|topic| !environment.topics.contains(topic) && !environment.config.abandoned_topics.contains(topic)).cloned().collect()
}

/// Whether this start would create a changelog, or else a repartition topic.
fn creates_topic(environment: &Environment, existing: &BTreeSet<String>, is_changelog: bool) -> bool {
    environment.graph.topics.iter().zip(&environment.topics).any(|(spec, name)| match spec.kind {
        TopicKind::External => false,
        TopicKind::Changelog(_) => is_changelog && !existing.contains(name),
        TopicKind::Repartition(_) => !is_changelog && !existing.contains(name),
    })
}

fn remedy(application: &str, topic: &str, store: Option<&str>) -> String {
    if let Some(store) = store {
        return format!("{topic} holds the state of store {store}: give the store its previous name");
    }
    let name = topic[application.len() + 1..].strip_suffix(REPARTITIONS[0]);
    let keep = name.map(|name| format!(", or keep the topic by calling `repartition({name:?}, None)` where it was")).unwrap_or_default();
    format!("{topic} holds unprocessed records: pause the producers, and run the previous topology until it has processed them{keep}")
}
