//! Checks at startup that the committed offsets and the internal topics still belong together, and at each assignment that no offset has
//! disappeared.
//!
//! The evidence is what the offsets of the inputs record (`usage`), the stores on disk, and the records in the internal topics. The tool
//! that resets an application deletes the internal topics, but it also replaces the offsets and so their metadata.

use std::collections::BTreeMap;

use milena_client::admin::{Admin, GroupOffset, OffsetSpec, TopicDescription};
use milena_client::{ErrorCode, TopicPartition};
use milena_support::{CollectByInsert, lock};

use super::changelogs::offsets;
use super::contents::{has_stable_records, has_stamped_records};
use super::topics::{OLD_RECORDS, describe, partition_count, reset_command};
use super::{Instance, usage};
use crate::store::StateDirectory;
use crate::task::Environment;
use crate::topology::{Subtopology, TopicId, TopicKind};
use crate::{Error, ErrorKind, Result};

struct Evidence<'a> {
    admin: &'a Admin,
    environment: &'a Environment,
    directory: &'a StateDirectory,
    cluster: &'a str,
    committed: BTreeMap<TopicPartition, GroupOffset>,
    /// The inputs and internal topics that exist.
    found: BTreeMap<TopicId, TopicDescription>,
}

/// Fails if the application has lost some or all of its offsets, an internal topic or the input of a store, or if its state was written
/// with other partition counts.
pub(super) async fn check(admin: &Admin, environment: &Environment, directory: &StateDirectory, cluster: &str) -> Result<()> {
    let graph = &environment.graph;
    if graph.internal_topics().next().is_none() {
        return Ok(());
    }
    // The offsets are read first, so that they cannot name a topic that another instance has created after the description.
    let committed = admin.list_group_offsets(&environment.config.application_id).await?;
    let found = describe(admin, &environment.topics, &Vec::from_iter(graph.internal_topics().chain(graph.inputs()))).await?;
    let evidence = Evidence { admin, environment, directory, cluster, committed, found };
    if evidence.committed.is_empty() {
        return evidence.check_is_new().await;
    }
    for topic in graph.internal_topics().filter(|topic| !environment.config.abandoned_topics.contains(&environment.topics[*topic])) {
        evidence.check_identity(topic).await?;
    }
    for input in graph.inputs().filter(|input| !graph.is_internal(*input) && !environment.config.abandons(&environment.topics[*input])) {
        evidence.check_input_identity(input).await?;
    }
    for part in &graph.subtopologies {
        evidence.check_partition_counts(part).await?;
    }
    evidence.check_no_offset_is_lost()?;
    for topic in graph.internal_topics() {
        evidence.check_all_offsets_are_set(topic).await?;
        if matches!(graph.topics[topic].kind, TopicKind::Repartition(_))
            && !environment.config.abandoned_topics.contains(&environment.topics[topic])
        {
            evidence.check_sorted_offsets(topic).await?;
            evidence.check_unprocessed_records(topic).await?;
        }
    }
    Ok(())
}

impl Instance {
    /// Notes the partitions in which the group has offsets, until it has had them in all. Without internal topics, no state relies on them.
    pub(super) async fn survey_offsets(&self, admin: &Admin) -> Result<()> {
        let Environment { graph, config, .. } = &*self.environment;
        let sources = graph.subtopologies.iter().flat_map(|part| &part.sources);
        let partitions: i32 = sources.map(|(topic, _)| self.topics.counts[*topic]).sum();
        if graph.internal_topics().next().is_some() && lock(&self.seen_offsets).len() < partitions as usize {
            self.note_offsets(admin.list_group_offsets(&config.application_id).await?.keys());
        }
        Ok(())
    }

    /// Notes that the group has offsets in `partitions`.
    pub(super) fn note_offsets<'a>(&self, partitions: impl Iterator<Item = &'a TopicPartition>) {
        let mut seen = lock(&self.seen_offsets);
        for partition in partitions {
            if !seen.contains(partition) && self.task_of(partition).is_some() {
                seen.insert(partition.clone());
            }
        }
    }

    /// Those of `partitions` in which the group must have an offset, because state may rely on it.
    pub(super) fn needed_offsets(&self, partitions: &[TopicPartition]) -> Vec<TopicPartition> {
        let has_state = self.environment.graph.internal_topics().next().is_some();
        let seen = lock(&self.seen_offsets);
        partitions.iter().filter(|partition| has_state && seen.contains(partition)).cloned().collect()
    }
}

/// The error for `partitions` in which the group has had offsets.
pub(super) fn lacks_offsets(environment: &Environment, partitions: &[TopicPartition]) -> Error {
    const MAX_NAMED: usize = 20;
    let named = Vec::from_iter(partitions.iter().take(MAX_NAMED).map(TopicPartition::to_string)).join(", ");
    let more = if partitions.len() > MAX_NAMED { format!(" and {} more", partitions.len() - MAX_NAMED) } else { String::new() };
    let message = format!(
        "group {} has lost its offsets in {named}{more}, so their records could be processed twice. To start over, run {}. To keep \
         the state, set those offsets with `milena consumer-groups --reset-offsets`",
        environment.config.application_id,
        reset_command(environment)
    );
    Error::new(ErrorKind::Topic, message)
}

impl Evidence<'_> {
    /// An application without offsets must have no records in its internal topics either (W8).
    async fn check_is_new(&self) -> Result<()> {
        let (graph, names) = (&self.environment.graph, &self.environment.topics);
        for topic in graph.internal_topics().filter(|topic| self.found.contains_key(topic)) {
            if !has_stable_records(self.environment, &names[topic]).await? {
                continue;
            }
            if self.has_started_meanwhile().await? {
                return Ok(());
            }
            let sources = Vec::from_iter(graph.subtopologies.iter().flat_map(|part| &part.sources).map(|(it, _)| names[*it].as_str()));
            let message = format!(
                "group {} has no committed offsets, although {} has records, so input could be processed twice. The offsets may have \
                 expired, or were deleted with the group or the input. To start over, run {}. To keep the state, set the group's offsets \
                 in {} with `milena consumer-groups --reset-offsets`",
                self.environment.config.application_id,
                names[topic],
                reset_command(self.environment),
                sources.join(", ")
            );
            return Err(Error::new(ErrorKind::Topic, message));
        }
        Ok(())
    }

    /// Fails if a partition has no offset, although another offset records that it had one.
    fn check_no_offset_is_lost(&self) -> Result<()> {
        let current = || self.committed.iter().filter(|(partition, _)| self.environment.reads(partition.topic()));
        let mut lost = Vec::new();
        for (topic, _) in self.environment.graph.subtopologies.iter().flat_map(|part| &part.sources) {
            let Some(found) = self.found.get(topic) else { continue };
            let (name, id) = (&self.environment.topics[*topic], found.id.to_string());
            let count = current().filter_map(|(_, offset)| usage::complete_partitions(name, &id, &offset.metadata)).max();
            lost.extend(self.without_offsets(*topic).filter(|partition| count.is_some_and(|count| partition.partition() < count)));
        }
        if lost.is_empty() { Ok(()) } else { Err(lacks_offsets(self.environment, &lost)) }
    }

    /// After a loss of all offsets, a tool may have set only some of those that the records of the internal `topic` rely on.
    async fn check_all_offsets_are_set(&self, topic: TopicId) -> Result<()> {
        let (graph, names) = (&self.environment.graph, &self.environment.topics);
        let mut sources = graph.upstream_of(topic);
        sources.extend(matches!(graph.topics[topic].kind, TopicKind::Repartition(_)).then_some(topic));
        let is_source = |partition: &TopicPartition| sources.iter().any(|source| names[*source] == partition.topic());
        let metadata = Vec::from_iter(self.committed.iter().filter(|(partition, _)| is_source(partition)).map(|(_, at)| &at.metadata));
        let is_set_by_tool = !metadata.is_empty() && metadata.iter().all(|metadata| usage::stream_time(metadata).is_none());
        let mut unset = Vec::from_iter(sources.iter().flat_map(|source| self.without_offsets(*source)));
        if !is_set_by_tool || unset.is_empty() || !self.found.contains_key(&topic) {
            return Ok(());
        }
        let starts = offsets(self.admin, &unset, OffsetSpec::Earliest).await?;
        let ends = offsets(self.admin, &unset, OffsetSpec::Latest).await?;
        unset.retain(|partition| starts[partition] < ends[partition]);
        if unset.is_empty() || !has_stable_records(self.environment, &names[topic]).await? || self.has_members().await? {
            return Ok(());
        }
        Err(lacks_offsets(self.environment, &unset))
    }

    /// A tool that sets the offset of a sorted topic erases which later records are processed (M3). With one writer, none are.
    async fn check_sorted_offsets(&self, topic: TopicId) -> Result<()> {
        let (graph, name) = (&self.environment.graph, &self.environment.topics[topic]);
        let sources = &graph.subtopologies[graph.writer_of(topic)].sources;
        let has_several_writers = sources.iter().any(|(source, _)| self.found.get(source).is_some_and(|it| partition_count(it) > 1));
        if !self.environment.config.exactly_once || !has_several_writers {
            return Ok(());
        }
        let is_own = |at: &GroupOffset| usage::stream_time(&at.metadata).is_some();
        // Once the application has committed, the coordinator stores offset 0 in each empty partition whose task has yet to commit.
        let id = self.found.get(&topic).map(|description| description.id.to_string()).unwrap_or_default();
        let have_all_committed = self.committed.values().any(|at| usage::complete_partitions(name, &id, &at.metadata).is_some());
        let may_be_unused = self.committed.values().any(is_own) && !have_all_committed;
        let set_by_tool =
            self.committed.iter().filter(|(key, at)| key.topic() == name && !is_own(at) && !(may_be_unused && at.offset == 0));
        let starts = set_by_tool.map(|(partition, at)| (partition.clone(), at.offset)).collect_by_insert();
        if !has_stamped_records(self.admin, self.environment, &starts).await? {
            return Ok(());
        }
        let message = format!(
            "a tool has set the offsets in repartition topic {name}, which erased the record of which later records are processed already, \
             so some could count twice. To start over, run {}. To process all records after those offsets, name the topic in \
             StreamsConfig::abandon_topic or milena.abandon.topics",
            reset_command(self.environment)
        );
        Err(Error::new(ErrorKind::Topic, message))
    }

    /// Fails if records of the repartition `topic` were deleted before they were processed.
    async fn check_unprocessed_records(&self, topic: TopicId) -> Result<()> {
        let name = &self.environment.topics[topic];
        let is_own = |key: &TopicPartition, at: &GroupOffset| key.topic() == name && usage::stream_time(&at.metadata).is_some();
        let partitions = Vec::from_iter(self.committed.iter().filter(|(key, at)| is_own(key, at)).map(|(key, _)| key.clone()));
        if partitions.is_empty() || !self.found.contains_key(&topic) {
            return Ok(());
        }
        let starts = offsets(self.admin, &partitions, OffsetSpec::Earliest).await?;
        // Read again, because a running instance may have committed and then deleted records meanwhile.
        let committed = self.admin.list_group_offsets(&self.environment.config.application_id).await?;
        let has_gap = starts.iter().any(|(partition, start)| committed.get(partition).is_some_and(|at| at.offset < *start));
        if has_gap { Err(self.lost(topic, "has lost its first records")) } else { Ok(()) }
    }

    fn without_offsets(&self, topic: TopicId) -> impl Iterator<Item = TopicPartition> {
        let count = self.found.get(&topic).map_or(0, partition_count);
        let partitions = (0..count).map(move |partition| TopicPartition::new(&self.environment.topics[topic], partition));
        partitions.filter(|partition| !self.committed.contains_key(partition))
    }

    /// The records of another instance's first transaction can become visible before its offsets.
    async fn has_started_meanwhile(&self) -> Result<bool> {
        Ok(self.has_members().await? || !self.admin.list_group_offsets(&self.environment.config.application_id).await?.is_empty())
    }

    async fn has_members(&self) -> Result<bool> {
        match self.admin.describe_group(&self.environment.config.application_id).await {
            Ok(group) => Ok(!group.members.is_empty()),
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Fails if the offsets rely on an internal topic that is missing, or that another has replaced.
    async fn check_identity(&self, topic: TopicId) -> Result<()> {
        let (name, upstream) = (&self.environment.topics[topic], self.metadata_upstream_of(topic));
        let recorded = Vec::from_iter(upstream.iter().filter_map(|metadata| usage::recorded(name, metadata)));
        // The offsets of earlier releases record no topics, but they show that the application has not been reset.
        let has_run = upstream.iter().any(|metadata| usage::stream_time(metadata).is_some());
        let local_ids = if has_run { self.changelog_ids_on_disk(topic) } else { Vec::new() };
        let Some(id) = self.found.get(&topic).map(|description| description.id.to_string()) else {
            let is_logged = usage::inputs_of(name, &self.committed).iter().any(|input| self.environment.reads(input));
            let was_used = is_logged || !recorded.is_empty() || !local_ids.is_empty();
            return if was_used { Err(self.lost(topic, "is missing")) } else { Ok(()) };
        };
        if recorded.iter().any(|then| then.has_id(&id)) {
            return Ok(());
        }
        let is_replaced = recorded.iter().any(|then| then.is_replaced_by(self.cluster, &id))
            || local_ids.iter().any(|local| *local != id) && !has_stable_records(self.environment, name).await?;
        if is_replaced { Err(self.lost(topic, "was deleted and created again")) } else { Ok(()) }
    }

    /// Fails if a store has state from a predecessor of `input`.
    async fn check_input_identity(&self, input: TopicId) -> Result<()> {
        let Environment { graph, topics: names, .. } = self.environment;
        let Some(id) = self.found.get(&input).map(|description| description.id.to_string()) else { return Ok(()) };
        let name = &names[input];
        let current = || self.committed.iter().filter(|(partition, _)| self.environment.reads(partition.topic())).map(|(_, at)| at);
        let is_accepted = current().any(|at| usage::recorded(name, &at.metadata).is_some_and(|then| then.has_id(&id)));
        if is_accepted || !current().any(|at| usage::names_predecessor(name, self.cluster, &id, &at.metadata)) {
            return Ok(());
        }
        for changelog in Vec::from_iter(graph.changelogs_fed_by(input).filter(|topic| self.found.contains_key(topic))) {
            if has_stable_records(self.environment, &names[changelog]).await? {
                let message = format!(
                    "input topic {name} was deleted and created again, but {} has state from its earlier records. To start over, run {}. \
                     To add the new records to that state, name the input in StreamsConfig::abandon_topic or milena.abandon.topics",
                    names[changelog],
                    reset_command(self.environment)
                );
                return Err(Error::new(ErrorKind::Topic, message));
            }
        }
        Ok(())
    }

    fn lost(&self, topic: TopicId, fate: &str) -> Error {
        let (graph, name) = (&self.environment.graph, &self.environment.topics[topic]);
        let problem = match graph.topics[topic].kind {
            TopicKind::Changelog(store) => {
                format!("changelog {name} {fate}, although the committed offsets rely on store {}", graph.stores[store].name)
            }
            TopicKind::Repartition(_) | TopicKind::External => {
                format!("repartition topic {name} {fate}, and may have held unprocessed records of committed input")
            }
        };
        let message = format!(
            "{problem}. To process the input again, run {}. To continue with only what the topic holds now, such as a restored copy or \
             nothing, name it in StreamsConfig::abandon_topic or milena.abandon.topics",
            reset_command(self.environment)
        );
        Error::new(ErrorKind::Topic, message)
    }

    /// Fails if a store of `part` has state from a time when its changelog or one of its sources had fewer partitions.
    async fn check_partition_counts(&self, part: &Subtopology) -> Result<()> {
        let Environment { graph, topics: names, config, .. } = self.environment;
        for store in part.stores.iter().map(|store| &graph.stores[*store]) {
            let Some(changelog) = store.changelog.filter(|topic| self.found.contains_key(topic)) else { continue };
            let upstream = self.metadata_upstream_of(changelog);
            let changed = part.sources.iter().map(|(topic, _)| *topic).chain([changelog]).find_map(|topic| {
                let now = partition_count(self.found.get(&topic)?);
                let mut recorded = upstream.iter().filter_map(|metadata| usage::recorded(&names[topic], metadata));
                Some((topic, recorded.find(|then| then.partitions != now)?.partitions, now))
            });
            if let Some((topic, then, now)) = changed.filter(|_| !config.repartitioned_stores.contains(&store.name))
                && has_stable_records(self.environment, &names[changelog]).await?
            {
                let message = format!(
                    "store {} was written while topic {} had {then} partitions. It now has {now}, which moves keys away from their \
                     state; reset the application with {}; {OLD_RECORDS}",
                    store.name,
                    names[topic],
                    reset_command(self.environment)
                );
                return Err(Error::new(ErrorKind::Topic, message));
            }
        }
        Ok(())
    }

    /// The metadata of the offsets in the topics whose records reach `topic`. An independent branch may have been reset on its own.
    fn metadata_upstream_of(&self, topic: TopicId) -> Vec<&str> {
        let upstream = Vec::from_iter(self.environment.graph.upstream_of(topic).into_iter().map(|it| self.environment.topics[it].as_str()));
        let offsets = self.committed.iter().filter(|(partition, _)| upstream.contains(&partition.topic()));
        offsets.map(|(_, offset)| offset.metadata.as_str()).collect()
    }

    /// The IDs that `changelog` had when the local partitions of its store were written.
    fn changelog_ids_on_disk(&self, changelog: TopicId) -> Vec<String> {
        let stores = &self.environment.graph.stores;
        let local = self.directory.contents().into_iter().filter(|(store, ..)| stores[*store].changelog == Some(changelog));
        local.map(|(.., backend)| backend.checkpoint()).filter(|it| !it.offsets.is_empty()).map(|it| it.topic_id).collect()
    }
}
