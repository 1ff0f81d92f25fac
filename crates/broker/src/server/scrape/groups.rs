//! Groups: their states and members, and how far behind they are, in records and in seconds.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_control::cluster::NodeContext;
use milena_coordinator::leaders::PartitionKey;
use milena_engine::group::{Committed, GroupId, Liveness, Watched};
use milena_engine::metadata::{Image, Topic};
use milena_engine::types::{Offset, Timestamp, TopicId};
use milena_node::observability::metrics::series::label;
use milena_reports::lag::{Backlog, Progress};
use milena_requests::api::context::Broker;
use milena_support::{ByInsert, CollectByInsert};

use super::lags::{Lags, Place};
use super::{Limits, Numbers};

/// Group ids that are taken from a shard at once.
const IDS_AT_ONCE: usize = 256;
/// The place of a group in a partition in which it has no commit, as in the protocol.
const NO_COMMIT: Offset = Offset(-1);

/// For each group's label, where its partitions without a commit ended when a scrape first saw it with members.
///
/// A member may have started at the end, so only later records are known to wait. The lag in seconds counts from there.
pub(super) type Baselines = BTreeMap<Arc<str>, BTreeMap<PartitionKey, Offset>>;

/// The groups at one moment. Their lag is measured for these offsets, whatever they commit meanwhile.
#[derive(Debug, Default)]
pub(super) struct Groups {
    kinds: BTreeMap<(&'static str, &'static str), usize>,
    state: Numbers,
    members: Numbers,
    awaited: Numbers,
    epoch: Numbers,
    uncommitted: Numbers,
    progress: Vec<GroupTopic>,
    baselines: Baselines,
    places: usize,
    left_out: usize,
}

/// A group's place in every partition of one topic.
#[derive(Debug)]
struct GroupTopic {
    group: Arc<str>,
    labels: Arc<str>,
    places: Vec<Place>,
    has_members: bool,
    is_rebalancing: bool,
}

/// A group's lag in one topic.
#[derive(Debug)]
struct TopicLag {
    /// `None` if the end of a partition is unknown, because a sum without it would hide lag.
    records: Option<i64>,
    missed: i64,
    oldest: Option<i64>,
    unknown_partitions: usize,
}

impl Groups {
    pub(super) fn collect(broker: &Broker, limits: &Limits, previous: &Baselines) -> Self {
        let (image, mut groups) = (broker.node.image(), Self::default());
        for (id, group) in groups.choose(broker, limits) {
            groups.note(&image, &id, &group, limits);
        }
        // A group keeps its baselines while it is empty, so that a consumer's restart neither hides nor adds lag.
        groups.baselines =
            groups.members.iter().filter_map(|(group, _)| Some((Arc::clone(group), previous.get(group)?.clone()))).collect_by_insert();
        for offsets in groups.baselines.values_mut() {
            offsets.retain(|(topic, _), _| image.topic_by_id(*topic).is_some());
        }
        groups
    }

    pub(super) fn places(&self) -> impl Iterator<Item = Place> {
        self.progress.iter().flat_map(move |topic| {
            let baselines = topic.places.iter().filter_map(move |place| topic.baseline(&self.baselines, *place));
            topic.places.iter().copied().chain(baselines)
        })
    }

    /// The baselines for the next scrape.
    pub(super) fn next_baselines(&self, lags: &Lags) -> Baselines {
        let mut baselines = self.baselines.clone();
        // Members choose where to start only after the rebalance.
        for topic in self.progress.iter().filter(|topic| topic.has_members && !topic.is_rebalancing) {
            let offsets = baselines.entry(Arc::clone(&topic.group)).or_default();
            for (partition, committed) in &topic.places {
                if *committed != NO_COMMIT {
                    offsets.remove(partition);
                } else if let Some(log) = lags.log(*partition) {
                    offsets.entry(*partition).or_insert(Offset(log.end));
                }
            }
        }
        baselines
    }

    /// Sets the metrics of groups. Returns how many series are left out.
    pub(super) fn report(mut self, node: &NodeContext, limits: &Limits, lags: &Lags) -> usize {
        self.report_topics(node, lags);
        self.report_partitions(node, limits, lags);
        let metrics = &node.metrics;
        let kind = |((kind, state), count): (&(&str, &str), &usize)| (format!("type=\"{kind}\",state=\"{state}\"").into(), *count as f64);
        metrics.groups.set(self.kinds.iter().map(kind).collect());
        metrics.group_state.set(self.state);
        metrics.group_members.set(self.members);
        metrics.group_awaited.set(self.awaited);
        metrics.group_epoch.set(self.epoch);
        metrics.group_uncommitted.set(self.uncommitted);
        self.left_out
    }

    /// Counts every group, and returns those that get series, with the live ones first.
    fn choose(&mut self, broker: &Broker, limits: &Limits) -> impl Iterator<Item = (GroupId, Watched)> + use<> {
        let mut chosen = BTreeMap::new();
        for_each_group(broker, |id, liveness, group| {
            *self.kinds.entry((group.kind.name(), group.state)).or_default() += 1;
            if id.as_str().len() > limits.label_bytes {
                self.left_out += 1;
                return;
            }
            chosen.insert((Reverse(liveness), id.clone()), group);
            if chosen.len() > limits.groups {
                chosen.pop_last();
                self.left_out += 1;
            }
        });
        chosen.into_iter().map(|((_, id), group)| (id, group))
    }

    fn note(&mut self, image: &Image, id: &GroupId, group: &Watched, limits: &Limits) {
        let label: Arc<str> = label("group", id.as_str()).into();
        let state = format!("{label},type=\"{}\",state=\"{}\"", group.kind.name(), group.state);
        self.state.push((state.into(), 1.0));
        self.members.push((Arc::clone(&label), group.members as f64));
        self.awaited.push((Arc::clone(&label), group.awaited as f64));
        self.epoch.push((Arc::clone(&label), f64::from(group.epoch)));
        for name in BTreeSet::by_insert(group.committed.keys().chain(&group.subscribed)) {
            // A topic that has been deleted has no lag.
            let Some(topic) = image.topic(name.as_str()) else { continue };
            // An offset may be of an earlier topic with this name.
            let is_current = |one: &&Committed| one.topic_id == TopicId::NONE || one.topic_id == topic.id;
            let committed = Vec::from_iter(group.committed.get(name).into_iter().flatten().filter(is_current));
            if committed.is_empty() && !group.subscribed.contains(name) {
                continue;
            }
            if self.progress.len() >= limits.group_topics || self.places + topic.partitions.size() > limits.committed_offsets {
                self.left_out += 1;
                continue;
            }
            self.note_topic(&label, group, topic, &committed);
        }
    }

    fn note_topic(&mut self, group: &Arc<str>, watched: &Watched, topic: &Topic, committed: &[&Committed]) {
        let offsets = BTreeMap::by_insert(committed.iter().map(|one| (one.partition, one.offset)));
        let places =
            Vec::from_iter(topic.partitions.keys().map(|index| ((topic.id, *index), offsets.get(index).copied().unwrap_or(NO_COMMIT))));
        let labels: Arc<str> = format!("{group},{}", label("topic", &topic.name)).into();
        if let count @ 1.. = places.iter().filter(|(_, offset)| *offset == NO_COMMIT).count() {
            self.uncommitted.push((Arc::clone(&labels), count as f64));
        }
        self.places += places.len();
        let is_rebalancing = matches!(watched.state, "PreparingRebalance" | "CompletingRebalance");
        self.progress.push(GroupTopic { group: Arc::clone(group), labels, places, has_members: watched.members > 0, is_rebalancing });
    }

    fn report_topics(&mut self, node: &NodeContext, lags: &Lags) {
        let [mut records, mut seconds, mut missed, mut unknown] = [const { Numbers::new() }; 4];
        let (now, mut unknown_partitions) = (node.now().wall, 0);
        for topic @ GroupTopic { labels, .. } in &self.progress {
            let lag = TopicLag::of(lags, topic, &self.baselines);
            records.extend(lag.records.map(|records| (Arc::clone(labels), records as f64)));
            seconds.extend(lag.seconds(now).map(|seconds| (Arc::clone(labels), seconds)));
            missed.extend((lag.missed > 0).then(|| (Arc::clone(labels), lag.missed as f64)));
            unknown.extend((lag.unknown_partitions > 0).then(|| (Arc::clone(labels), lag.unknown_partitions as f64)));
            unknown_partitions += lag.unknown_partitions;
            self.left_out += usize::from(lag.records.is_none());
        }
        let metrics = &node.metrics;
        metrics.group_lag_records.set(records);
        metrics.group_lag_seconds.set(seconds);
        metrics.group_missed_records.set(missed);
        metrics.group_lag_unknown.set(unknown);
        metrics.group_lag_left_out.set_count(unknown_partitions);
    }

    fn report_partitions(&mut self, node: &NodeContext, limits: &Limits, lags: &Lags) {
        let mut series = Numbers::new();
        for GroupTopic { labels, places, .. } in self.progress.iter().filter(|_| limits.partitions > 0) {
            for (((_, index), _), lag) in places.iter().filter_map(|place| Some((place, records(lags, *place)?))) {
                if series.len() < limits.group_topics.min(limits.partitions) {
                    series.push((format!("{labels},partition=\"{index}\"").into(), lag as f64));
                } else {
                    self.left_out += 1;
                }
            }
        }
        node.metrics.group_partition_lag_records.set(series);
    }
}

impl GroupTopic {
    fn baseline(&self, baselines: &Baselines, (partition, committed): Place) -> Option<Place> {
        if committed == NO_COMMIT { Some((partition, *baselines.get(&self.group)?.get(&partition)?)) } else { None }
    }

    /// What is known to wait at `place`.
    fn backlog(&self, lags: &Lags, baselines: &Baselines, place @ (_, committed): Place) -> Option<Backlog> {
        match self.baseline(baselines, place) {
            Some(baseline) => lags.backlog(baseline),
            // The baseline will be the present end, or a later one.
            None if committed == NO_COMMIT && self.has_members => Some(Backlog::Empty),
            None => lags.backlog(place),
        }
    }
}

impl TopicLag {
    fn of(lags: &Lags, topic: &GroupTopic, baselines: &Baselines) -> Self {
        let mut lag = Self { records: Some(0), missed: 0, oldest: None, unknown_partitions: 0 };
        for place in &topic.places {
            lag.records = lag.records.zip(records(lags, *place)).map(|(sum, more)| sum.saturating_add(more));
            lag.missed += progress(lags, *place).map_or(0, |progress| progress.missed());
            match topic.backlog(lags, baselines, *place).filter(|_| records(lags, *place).is_some()) {
                Some(Backlog::Empty) => {}
                Some(Backlog::Since(timestamp)) => lag.oldest = Some(lag.oldest.map_or(timestamp, |oldest| oldest.min(timestamp))),
                Some(Backlog::Undated) | None => lag.unknown_partitions += 1,
            }
        }
        lag
    }

    /// With unknown partitions, it is a lower bound, or `None` instead of 0.
    fn seconds(&self, now: Timestamp) -> Option<f64> {
        let age = self.oldest.and_then(|oldest| Backlog::Since(oldest).seconds(now.get()));
        age.or((self.unknown_partitions == 0).then_some(0.0))
    }
}

fn records(lags: &Lags, place: Place) -> Option<i64> {
    progress(lags, place).filter(|progress| !progress.is_ahead()).map(|progress| progress.waiting(lags.backlog(place)))
}

fn progress(lags: &Lags, (partition, committed): Place) -> Option<Progress> {
    Some(Progress { committed: (committed != NO_COMMIT).then_some(committed.get()), log: lags.log(partition)?.clone() })
}

fn for_each_group(broker: &Broker, mut visit: impl FnMut(&GroupId, Liveness, Watched)) {
    let now = broker.node.now().wall;
    for shard in broker.coordinator.shards() {
        let mut after: Option<GroupId> = None;
        loop {
            let ids = shard.ids_after(after.as_ref(), IDS_AT_ONCE);
            for id in &ids {
                // It may be gone by now.
                if let Some((liveness, group)) = shard.watch(id, now) {
                    visit(id, liveness, group);
                }
            }
            after = ids.last().cloned();
            if ids.len() < IDS_AT_ONCE {
                break;
            }
        }
    }
}
