//! Finds the topics, partitions and groups that the way back covers.

use std::collections::{BTreeMap, BTreeSet};

use milena_admin::link::{self, LinkRequest, LinkStatus};
use milena_admin::partitions::{Offsets, look_up};
use milena_client::admin::{Admin, ConfigResource, ConfigSource, NewTopic, OffsetSpec};
use milena_client::{ConsumerConfig, ProducerConfig, TopicPartition, Uuid};
use milena_config::transfer::{Copier, Platform};
use milena_support::CollectByInsert;

use super::groups::Group;
use super::progress::{self, Earlier};
use super::tail::{History, Tail};
use crate::commands::link::reader::Reader;
use crate::commands::link::reverse::{ends_of, filter_of};
use crate::connect::Settings;
use crate::context::Mode;
use crate::failure::{Result, rejected};

/// The IDs of topics, by name.
pub(super) type TopicIds = BTreeMap<String, Uuid>;

/// The clients of one cluster.
pub(super) struct Side {
    pub(super) admin: Admin,
    pub(super) producer: ProducerConfig,
    consumer: ConsumerConfig,
}

/// The link's topics as this cluster had them when the command began.
pub(super) struct Scope {
    pub(super) topics: Vec<String>,
    ids: TopicIds,
    compacted: BTreeSet<String>,
    pub(super) ends: Offsets,
    pub(super) groups: Vec<Group>,
}

/// What lies outside the link.
pub(super) struct Others {
    /// The topics that no link from this source still copies.
    pub(super) topics_left_behind: Vec<String>,
    /// The stopped groups that have read further here than in the source, in topics that other links still copy with equal offsets.
    pub(super) groups_ahead: Vec<Group>,
}

impl Side {
    pub(super) fn new(settings: &Settings) -> Result<Self> {
        let mut settings = settings.clone();
        settings.remove("group.id");
        let (producer, consumer) = (settings.configure_quietly(Mode::Milena)?.0, settings.configure_quietly(Mode::Milena)?.0);
        Ok(Self { admin: settings.quiet_admin(Mode::Milena)?, producer, consumer })
    }

    pub(super) fn reader(&self) -> Result<Reader> {
        Reader::new(self.consumer.clone())
    }

    /// The ends of those of `topics` that the cluster has.
    pub(super) async fn ends(&self, topics: &[String]) -> Result<Offsets> {
        let present = self.topics().await?;
        ends_of(&self.admin, &Vec::from_iter(topics.iter().filter(|topic| present.contains_key(*topic)).cloned())).await
    }

    pub(super) async fn topics(&self) -> Result<TopicIds> {
        let listed = self.admin.list_topics().await?.into_iter();
        Ok(listed.filter(|topic| !topic.internal && topic.name != progress::TOPIC).map(|topic| (topic.name, topic.id)).collect_by_insert())
    }

    async fn compacted(&self, topics: &[String]) -> Result<BTreeSet<String>> {
        let resources: Vec<ConfigResource> = topics.iter().map(ConfigResource::topic).collect();
        let mut described = self.admin.describe_configs(&resources).await?;
        let mut compacted = BTreeSet::new();
        for (topic, resource) in topics.iter().zip(&resources) {
            let options = described.remove(resource).transpose()?.unwrap_or_default();
            let policy = options.into_iter().find(|option| option.name == "cleanup.policy").and_then(|option| option.value);
            compacted.extend(policy.is_some_and(|policy| policy.contains("compact")).then(|| topic.clone()));
        }
        Ok(compacted)
    }
}

impl Scope {
    pub(super) async fn read(ended: &LinkStatus, own: &Side) -> Result<Self> {
        let ids = own.topics().await?;
        let topics = covered(ended, &ids)?;
        // Before the ends, so that no position lies beyond them.
        let groups = Group::read_all(&own.admin, &topics).await?;
        Ok(Self { ends: ends_of(&own.admin, &topics).await?, compacted: own.compacted(&topics).await?, topics, ids, groups })
    }

    pub(super) async fn others(&self, ended: &LinkStatus, own: &Side, source: &Side) -> Result<Others> {
        let mut links = link::call(&own.admin, &LinkRequest::Status { name: None }).await?;
        links.retain(|link| !link.is_finished() && link.source_cluster_id == ended.source_cluster_id);
        let copies: BTreeSet<String> =
            links.into_iter().flat_map(|link| link.partitions).map(|partition| partition.topic).collect_by_insert();
        let is_left = |topic: &&String| self.topics.binary_search(topic).is_err() && !copies.contains(*topic);
        let mut others = Others { topics_left_behind: self.ids.keys().filter(is_left).cloned().collect(), groups_ahead: Vec::new() };
        if !copies.is_empty() {
            for group in Group::read_all(&own.admin, &Vec::from_iter(copies)).await? {
                if !group.has_members() && group.is_ahead_of(&source.admin).await? {
                    others.groups_ahead.push(group);
                }
            }
        }
        Ok(others)
    }

    /// The tail of each partition, with the source's present ends. `starts` are those of `--resume-from`.
    ///
    /// `created` has the topics that this run has created in the source, whose brokers may not list them yet.
    pub(super) async fn tails(
        &self,
        ended: &LinkStatus,
        earlier: &Earlier,
        starts: &Offsets,
        source: &Side,
        created: TopicIds,
    ) -> Result<Vec<Tail>> {
        let mut source_ids = created;
        source_ids.extend(source.topics().await?);
        let source_ends = source.ends(&self.topics).await?;
        let linked = ended.partitions.iter().filter_map(|it| Some((TopicPartition::new(&it.topic, it.partition), it.copy_end?)));
        let (link_ends, mut tails) = (linked.collect_by_insert::<Offsets>(), Vec::new());
        for (partition, &end) in &self.ends {
            let (base, source_end) = (link_ends.get(partition).copied().unwrap_or(0), source_ends.get(partition).copied().unwrap_or(0));
            if ended.partitions.iter().any(|row| row.is_recreated && row.topic == partition.topic()) {
                return rejected(format!(
                    "nothing was changed, because the source has created {} again, so this cluster has a copy of another topic; save the \
                     records that you need from this cluster's topic, and delete it",
                    partition.topic()
                ));
            }
            if source_end < base {
                return rejected(format!(
                    "the source has lost the earlier records of {partition}, or hides the topic from this user; grant access to it, or \
                     copy the topic with `milena connect-mirror-maker`"
                ));
            }
            let positions = self.groups.iter().filter_map(|group| Some(group.positions.get(partition)?.offset)).collect_by_insert();
            let is_compacted = self.compacted.contains(partition.topic());
            // A topic that is created again in either cluster, or a second migration, starts without progress.
            let [own_id, source_id] = [&self.ids, &source_ids].map(|ids| ids.get(partition.topic()).copied().unwrap_or_default());
            let key = format!("{partition} {own_id} {source_id} {base}");
            let is_complete = earlier.is_complete(&key, source_end);
            let earlier = earlier.get(&key, source_end);
            let history = History::of(&earlier, starts.get(partition).copied(), is_complete);
            let is_copy = link_ends.contains_key(&TopicPartition::new(partition.topic(), 0));
            let open = ended.losses.iter().flat_map(|losses| &losses.open_transactions);
            let open = open.filter(|it| it.topic == partition.topic() && it.partition == partition.partition() && !earlier.is_stored());
            let first_aborted = open.map(|it| it.first_offset).min().unwrap_or(base);
            tails.push(Tail {
                partition: partition.clone(),
                key,
                own: base..end,
                theirs: base..source_end,
                aborted: first_aborted..base,
                positions,
                is_compacted,
                is_copy,
                earlier,
                history,
            });
        }
        Ok(tails)
    }
}

/// Those of `topics` that the link selects or has copied.
pub(super) fn covered(ended: &LinkStatus, topics: &TopicIds) -> Result<Vec<String>> {
    let filter = filter_of(ended)?;
    let is_linked = |topic: &str| ended.partitions.iter().any(|partition| partition.topic == topic);
    Ok(topics.keys().filter(|topic| filter.selects(topic) || is_linked(topic)).cloned().collect())
}

/// The topics in which this cluster has deleted records that the source has never had. Streams deletes what it has repartitioned.
pub(super) async fn trimmed_topics<'a>(own: &Side, tails: &'a [Tail]) -> Result<BTreeSet<&'a str>> {
    let tails = Vec::from_iter(tails.iter().filter(|tail| !tail.is_compacted && !tail.partition.topic().ends_with("-repartition")));
    let partitions = Vec::from_iter(tails.iter().map(|tail| tail.partition.clone()));
    let starts = look_up(&own.admin, &partitions, OffsetSpec::Earliest).await?;
    let trimmed = tails.into_iter().filter(|tail| starts.get(&tail.partition).is_some_and(|start| tail.unrecorded().own.start < *start));
    Ok(trimmed.map(|tail| tail.partition.topic()).collect_by_insert())
}

/// Creates the topics and partitions that were added here, and returns the new topics.
pub(super) async fn create_partitions(scope: &Scope, own: &Side, source: &Side) -> Result<TopicIds> {
    let mut created = TopicIds::new();
    let present = source.topics().await?;
    let described =
        source.admin.describe_topics(&Vec::from_iter(scope.topics.iter().filter(|it| present.contains_key(*it)).cloned())).await?;
    for topic in &scope.topics {
        let partitions = scope.ends.keys().filter(|partition| partition.topic() == topic).count();
        let total = i32::try_from(partitions).unwrap_or(i32::MAX);
        match described.get(topic).cloned().transpose()? {
            Some(theirs) if theirs.partitions.len() < partitions => source.admin.create_partitions(topic, total, None).await?,
            Some(_) => {}
            None => {
                let mut new = NewTopic::new(topic).partitions(total);
                for options in own.admin.describe_configs(&[ConfigResource::topic(topic)]).await?.into_values() {
                    let is_portable = |name: &str| !Copier::WayBack.leaves_out(Platform::Kafka, name);
                    let set = options?.into_iter().filter(|it| it.source == ConfigSource::Topic && is_portable(&it.name));
                    new = set.fold(new, |new, option| new.config(option.name, option.value.unwrap_or_default()));
                }
                created.extend(source.admin.try_create_topics(&[new]).await?.all()?);
            }
        }
    }
    Ok(created)
}
