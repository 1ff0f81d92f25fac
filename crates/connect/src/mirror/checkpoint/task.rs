//! A task of `MirrorCheckpointConnector`. It uses a sync or a checkpoint only for the topics that it was written for.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use milena_client::admin::{Admin, ConfigChange, ConfigResource, ConfigResourceType, ConfigSource, GroupListing, OffsetSpec};
use milena_client::{ConsumerRecord, ErrorCode, Uuid};
use milena_support::{ByInsert, CollectByInsert};
use tokio::time::{Instant, sleep};

use super::OWN_TOPICS;
use super::own_topics::{self, OwnTopics, Topics};
use crate::mirror::flow::{End, Flow, TopicFilter, is_share_group};
use crate::mirror::formats::{self, Checkpoint, OffsetPair, TopicIds};
use crate::mirror::syncs::SyncStore;
use crate::storage::{Log, Replay};
use crate::{ErrorKind, Record, Result, Source, SourceBatch, TopicPartition, stable_hash};

const IDLE_PAUSE: Duration = Duration::from_millis(250);

pub(super) struct Task {
    flow: Flow,
    index: u32,
    filter: TopicFilter,
    source: Admin,
    target: Admin,
    topic: String,
    syncs: Log<SyncStore>,
    /// `None` if groups get no offsets in those topics.
    own_topics: Option<OwnTopics>,
    groups: Vec<GroupListing>,
    checkpoints: Checkpoints,
    /// The topics of both clusters in this round.
    source_ids: BTreeMap<String, Option<Uuid>>,
    target_ids: BTreeMap<String, Option<Uuid>>,
    refresh: Timer,
    emit: Timer,
    commit: Timer,
}

/// The last checkpoints, by group and target partition.
#[derive(Debug, Default, Clone)]
struct Checkpoints(BTreeMap<String, BTreeMap<TopicPartition, Checkpoint>>);

struct Timer {
    next: Option<Instant>,
    interval: Option<Duration>,
}

#[async_trait]
impl Source for Task {
    async fn poll(&mut self, timeout: Duration) -> Result<SourceBatch> {
        sleep(IDLE_PAUSE.min(timeout)).await;
        if self.refresh.is_due() {
            let tasks = self.flow.config.number::<u64>("tasks.max")?;
            self.groups = self.flow.groups(&self.source).await?;
            self.groups.retain(|group| stable_hash([group.id.as_bytes()]) % tasks == u64::from(self.index));
        }
        let (mut batch, emit, commit) = (SourceBatch::default(), self.emit.is_due(), self.commit.is_due());
        if self.groups.is_empty() || !(emit || commit) {
            return Ok(batch);
        }
        self.syncs.read_to_end().await?;
        (self.source_ids, self.target_ids) = tokio::try_join!(topic_ids(&self.source), topic_ids(&self.target))?;
        for listing in self.groups.clone() {
            let group = &listing.id;
            let result = if is_share_group(&listing) {
                if commit { self.move_share_group(group).await } else { Ok(()) }
            } else {
                let emitted = if emit { self.checkpoint(group, &mut batch.records).await } else { Ok(()) };
                let committed = if commit { self.commit_in_target(group).await } else { Ok(()) };
                emitted.and(committed).and(if commit { Box::pin(self.commit_in_own_topics(group)).await } else { Ok(()) })
            };
            match result {
                // One group, such as one that may not be described, must not hold up the others.
                Err(error) if error.kind() != ErrorKind::Retriable => tracing::warn!(group, %error, "group_not_mirrored"),
                result => result?,
            }
        }
        Ok(batch)
    }
}

impl Task {
    pub(super) async fn start(flow: Flow, index: u32) -> Result<Self> {
        let (topic, (syncs_topic, syncs_clients)) = (flow.checkpoints_topic()?, flow.syncs_topic()?);
        let earlier = Log::<Checkpoints>::open(&topic, &flow.clients(End::Target)).await?;
        earlier.read_to_end().await?;
        let timer = |activity| Timer { next: flow.interval(activity).map(|_| Instant::now()), interval: flow.interval(activity) };
        Ok(Self {
            index,
            filter: TopicFilter::new(&flow.config, "")?,
            source: flow.clients(End::Source).admin.admin()?,
            target: flow.clients(End::Target).admin.admin()?,
            topic: topic.name,
            syncs: Log::open(&syncs_topic, &syncs_clients).await?,
            own_topics: flow.config.flag(OWN_TOPICS.name).then(OwnTopics::default),
            groups: Vec::new(),
            checkpoints: earlier.read(Checkpoints::clone),
            source_ids: BTreeMap::new(),
            target_ids: BTreeMap::new(),
            refresh: Timer { next: Some(Instant::now()), ..timer("refresh.groups") },
            emit: timer("emit.checkpoints"),
            commit: timer("sync.group.offsets"),
            flow,
        })
    }

    /// Adds a record for each of the group's checkpoints that has changed.
    async fn checkpoint(&mut self, group: &str, records: &mut Vec<Record>) -> Result<()> {
        let committed = self.source.list_group_offsets(group).await?.into_iter().map(|(partition, it)| (partition, it.offset, it.metadata));
        for (remote, checkpoint) in self.translate(group, committed.collect()).await? {
            let known = self.checkpoints.0.entry(group.to_owned()).or_default();
            if known.get(&remote) != Some(&checkpoint) {
                records.push(formats::checkpoint(&self.topic, group, &remote, &checkpoint)?);
                known.insert(remote, checkpoint);
            }
        }
        Ok(())
    }

    /// The checkpoints, by target partition, for those of a group's offsets and their metadata whose partition has a copy.
    async fn translate(&self, group: &str, mut offsets: Vec<(TopicPartition, i64, String)>) -> Result<Vec<(TopicPartition, Checkpoint)>> {
        offsets.retain(|(partition, ..)| self.flow.copies(&self.filter, partition.topic()));
        let remotes: Vec<_> = offsets.iter().map(|(partition, ..)| self.flow.remote_partition(partition)).collect();
        let (starts, ends) = tokio::try_join!(self.bounds(&remotes, OffsetSpec::Earliest), self.bounds(&remotes, OffsetSpec::Latest))?;
        let checkpoint = |((partition, upstream, metadata), remote): ((TopicPartition, i64, String), TopicPartition)| {
            let ids = TopicIds { source: *self.source_ids.get(partition.topic())?, target: *self.target_ids.get(remote.topic())? };
            let (start, end) = (*starts.get(&remote)?, *ends.get(&remote)?);
            let previous = self.checkpoints.0.get(group).and_then(|known| known.get(&remote)).filter(|it| it.ids.may_be(ids));
            let translated = self.syncs.read(|syncs| syncs.translate_for(&partition, ids, end, upstream, previous.map(|it| it.offsets)));
            // Without any offset, `auto.offset.reset=latest` would make the group skip records. So would one before the start.
            let downstream = translated.unwrap_or(start).max(start);
            Some((remote, Checkpoint { offsets: OffsetPair { upstream, downstream }, metadata, ids }))
        };
        Ok(offsets.into_iter().zip(remotes).filter_map(checkpoint).collect())
    }

    /// The first or the end offset of those `remotes` that exist and have a leader.
    async fn bounds(&self, remotes: &[TopicPartition], spec: OffsetSpec) -> Result<BTreeMap<TopicPartition, i64>> {
        let mut names: Vec<_> = remotes.iter().map(|it| it.topic().to_owned()).filter(|it| self.target_ids.contains_key(it)).collect();
        names.dedup();
        if names.is_empty() {
            return Ok(BTreeMap::new());
        }
        let topics = self.target.describe_topics(&names).await?;
        let is_led = |remote: &&TopicPartition| {
            let topic = topics.get(remote.topic()).and_then(|topic| topic.as_ref().ok());
            topic.is_some_and(|topic| topic.partitions.iter().any(|it| it.index == remote.partition() && it.leader.is_some()))
        };
        let listed = self.target.list_offsets(&Vec::from_iter(remotes.iter().filter(is_led).cloned()), spec).await?;
        Ok(listed.into_iter().filter_map(|(remote, listed)| Some((remote, listed.ok()??.offset))).collect_by_insert())
    }

    /// Only moves offsets forward, so it does not undo what the group has consumed in the target.
    async fn commit_in_target(&self, group: &str) -> Result<()> {
        let Some(checkpoints) = self.checkpoints.0.get(group) else { return Ok(()) };
        let current = self.target.list_group_offsets(group).await?;
        let is_due = |(remote, checkpoint): &(&TopicPartition, &Checkpoint)| {
            let ids = self.target_ids.get(remote.topic()).map(|target| TopicIds { source: None, target: *target });
            ids.is_some_and(|ids| checkpoint.ids.may_be(ids))
                && current.get(remote).is_none_or(|it| it.offset < checkpoint.offsets.downstream)
        };
        let mut ahead: Vec<_> = checkpoints.iter().filter(is_due).collect();
        // A checkpoint of an earlier release has no IDs, and may be for a copy that has been replaced.
        let ends = self.bounds(&Vec::from_iter(ahead.iter().map(|(remote, _)| (*remote).clone())), OffsetSpec::Latest).await?;
        ahead.retain(|(remote, checkpoint)| ends.get(remote).is_some_and(|end| checkpoint.offsets.downstream <= *end));
        self.commit_for(group, ahead.into_iter().map(|(remote, it)| (remote.clone(), it.offsets.downstream, it.metadata.clone())).collect())
            .await
    }

    async fn commit_in_own_topics(&mut self, group: &str) -> Result<()> {
        let has_copies = || self.source_ids.keys().any(|topic| self.flow.original_partition(&TopicPartition::new(topic, 0)).is_some());
        if self.own_topics.is_none() || !has_copies() {
            return Ok(());
        }
        let committed =
            self.source.list_group_offsets(group).await?.into_iter().map(|(partition, it)| (partition, it.offset)).collect_by_insert();
        let translated = self.translate_to_own_topics(&committed).await?;
        if translated.is_empty() {
            return Ok(());
        }
        let current = self.target.list_group_offsets(group).await?;
        let due = translated.into_iter().filter(|(original, offset)| own_topics::may_commit(current.get(original), *offset));
        self.commit_for(group, due.map(|(original, offset)| (original, offset, own_topics::METADATA.to_owned())).collect()).await
    }

    /// The results lie within their partitions, because `auto.offset.reset=latest` would otherwise make the group skip records.
    async fn translate_to_own_topics(&mut self, offsets: &BTreeMap<TopicPartition, i64>) -> Result<BTreeMap<TopicPartition, i64>> {
        let Some(own_topics) = &mut self.own_topics else { return Ok(BTreeMap::new()) };
        let translated = own_topics.translate(&self.flow, Topics { source: &self.source_ids, target: &self.target_ids }, offsets).await?;
        let originals = Vec::from_iter(translated.keys().cloned());
        let (starts, ends) = tokio::try_join!(self.bounds(&originals, OffsetSpec::Earliest), self.bounds(&originals, OffsetSpec::Latest))?;
        let within = |(original, offset): (TopicPartition, i64)| {
            let start = *starts.get(&original)?;
            let offset = if offset <= *ends.get(&original)? { offset.max(start) } else { start };
            Some((original, offset))
        };
        Ok(translated.into_iter().filter_map(within).collect_by_insert())
    }

    /// Commits `offsets` with their metadata in the target, unless the group has members there.
    async fn commit_for(&self, group: &str, offsets: Vec<(TopicPartition, i64, String)>) -> Result<()> {
        if offsets.is_empty() {
            return Ok(());
        }
        // Only a consumer can commit metadata, and it needs connections of its own.
        let committed = if offsets.iter().all(|(.., metadata)| metadata.is_empty()) {
            let offsets = offsets.into_iter().map(|(remote, offset, _)| (remote, offset)).collect_by_insert();
            self.target.try_alter_group_offsets(group, &offsets).await?.all().map(drop)
        } else {
            self.flow.clients(End::Target).admin.commit_for(group, offsets).await?
        };
        match committed {
            // The coordinator refuses the commit while the group has members.
            Err(error) if matches!(error.code(), Some(ErrorCode::UnknownMemberId | ErrorCode::UnknownTopicOrPartition)) => Ok(()),
            committed => Ok(committed?),
        }
    }

    /// Copies the group's own options, and moves its start offsets forward while it has no members in the target. It gets no
    /// checkpoints, because their readers would take it for a consumer group.
    async fn move_share_group(&mut self, group: &str) -> Result<()> {
        let current = start_offsets(&self.target, group).await?;
        let in_source = start_offsets(&self.source, group).await?;
        let offsets = in_source.iter().map(|(partition, offset)| (partition.clone(), *offset, String::new()));
        let translated = self.translate(group, offsets.collect()).await?.into_iter().map(|(remote, it)| (remote, it.offsets.downstream));
        let mut ahead: BTreeMap<_, _> =
            translated.filter(|(remote, offset)| current.get(remote).is_none_or(|it| it < offset)).collect_by_insert();
        // A start offset has no metadata that could show who has set it.
        ahead.extend(self.translate_to_own_topics(&in_source).await?.into_iter().filter(|(original, _)| !current.contains_key(original)));
        if !ahead.is_empty() {
            match self.target.try_alter_share_group_offsets(group, &ahead).await.and_then(|results| results.all()) {
                Err(error) if error.code() == Some(ErrorCode::NonEmptyGroup) => {}
                altered => drop(altered?),
            }
        }
        let resource = ConfigResource::new(ConfigResourceType::Group, group);
        let (wanted, current) = tokio::try_join!(share_options(&self.source, &resource), share_options(&self.target, &resource))?;
        let changes: Vec<_> =
            wanted.iter().filter(|(name, _)| !current.contains_key(*name)).map(|(name, it)| ConfigChange::set(name, it)).collect();
        if changes.is_empty() { Ok(()) } else { Ok(self.target.alter_configs(&resource, &changes).await?) }
    }
}

/// The start offsets of a share group; none if it does not exist.
pub(in crate::mirror) async fn start_offsets(admin: &Admin, group: &str) -> Result<BTreeMap<TopicPartition, i64>> {
    let listed = match admin.list_share_group_offsets(group).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => return Ok(BTreeMap::new()),
        listed => listed?,
    };
    listed
        .into_iter()
        .filter_map(|(partition, it)| it.map(|it| Some((partition, it.start_offset?))).map_err(Into::into).transpose())
        .collect::<Result<Vec<_>>>()
        .map(ByInsert::by_insert)
}

async fn share_options(admin: &Admin, group: &ConfigResource) -> Result<BTreeMap<String, String>> {
    let entries = admin.describe_configs(std::slice::from_ref(group)).await?.remove(group).transpose()?.unwrap_or_default();
    let own = entries.into_iter().filter(|entry| entry.source == ConfigSource::Group && entry.name.starts_with("share."));
    Ok(own.filter_map(|entry| Some((entry.name, entry.value?))).collect_by_insert())
}

async fn topic_ids(admin: &Admin) -> Result<BTreeMap<String, Option<Uuid>>> {
    Ok(admin.list_topics().await?.into_iter().map(|topic| (topic.name, Some(topic.id).filter(|id| !id.is_zero()))).collect_by_insert())
}

impl Timer {
    fn is_due(&mut self) -> bool {
        let due = self.next.is_some_and(|next| Instant::now() >= next);
        if due {
            self.next = self.interval.map(|interval| Instant::now() + interval);
        }
        due
    }
}

impl Checkpoints {
    fn add(&mut self, key: &[u8], value: Option<&[u8]>, ids: TopicIds) -> Result<()> {
        let (group, partition, checkpoint) = formats::read_checkpoint(key, value.unwrap_or_default())?;
        self.0.entry(group).or_default().insert(partition, Checkpoint { ids, ..checkpoint });
        Ok(())
    }
}

impl Replay for Checkpoints {
    fn replay(&mut self, _: i64, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        self.add(key, value, TopicIds::default())
    }

    fn replay_record(&mut self, record: &ConsumerRecord) -> Result<()> {
        self.add(record.key().unwrap_or_default(), record.value(), TopicIds::of(record))
    }
}
