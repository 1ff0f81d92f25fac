//! `milena topics list` and `describe` on a terminal: sizes, offsets and totals. A figure that lacks a partition is shown as `?`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_admin::health::SCHEMAS_TOPIC;
use milena_admin::partitions::Offsets;
use milena_client::TopicPartition;
use milena_client::admin::{Admin, ConfigEntry, ConfigResource, ConfigSource, OffsetSpec, PartitionDescription, TopicDescription};
use milena_support::{ByInsert, CollectByInsert};

use crate::arguments::{join, plural};
use crate::context::Context;
use crate::failure::Result;
use crate::table::{Table, count_cell, or_dash, size_cell};

/// A broker that has just failed must not delay the output until the client's timeout.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// What the leaders of some topics have reported.
#[derive(Default)]
struct Usage {
    starts: Offsets,
    ends: Offsets,
    /// The bytes of each leader's replica.
    sizes: BTreeMap<TopicPartition, i64>,
    /// `min.insync.replicas` of the topics that have under-replicated partitions.
    min_isr: BTreeMap<String, usize>,
    /// The replicas that a reassignment is adding.
    adding: BTreeMap<TopicPartition, Vec<i32>>,
    /// Why some figures are missing.
    gaps: BTreeSet<String>,
}

pub(super) async fn list(admin: &Admin, names: &[String], shows_internal: bool, context: &mut Context) -> Result<()> {
    // A topic may have been deleted since it was listed.
    let mut topics = Vec::from_iter(admin.describe_topics(names).await?.into_values().flatten());
    let listed = topics.len();
    topics.retain(|topic| shows_internal || !(topic.internal || topic.name == SCHEMAS_TOPIC));
    let usage = Usage::measure(admin, &topics).await;
    let has_trouble = topics.iter().any(|topic| usage.trouble(topic, &topic.partitions).is_some());
    let mut table = Table::narrow(&["TOPIC", "PARTITIONS", "REPLICAS", "RECORDS", "SIZE", "PROBLEM"]).only_if(has_trouble, &["PROBLEM"]);
    for topic in &topics {
        let all = std::slice::from_ref(topic);
        let problem = or_dash(usage.trouble(topic, &topic.partitions));
        table.row(&[
            &topic.name,
            &topic.partitions.len(),
            &replicas(topic),
            &count_cell(usage.records(all)),
            &size_cell(usage.size(all)),
            &problem,
        ]);
    }
    if !topics.is_empty() {
        table.print_spaced(context);
        outln!(context);
    }
    let hidden = match listed - topics.len() {
        0 => String::new(),
        count => format!(" --internal lists {count} more."),
    };
    outln!(context, "{} topic{}, {}.{hidden}", topics.len(), plural(topics.len()), usage.totals(&topics));
    usage.gaps.iter().for_each(|gap| context.warn(gap));
    Ok(())
}

pub(super) async fn describe(admin: &Admin, names: &[String], context: &mut Context) -> Result<()> {
    let topics = admin.describe_topics(names).await?.into_values().collect::<milena_client::Result<Vec<_>>>()?;
    let usage = Usage::measure(admin, &topics).await;
    let mut configs = admin.describe_configs(&Vec::from_iter(names.iter().map(ConfigResource::topic))).await?;
    for topic in &topics {
        let totals = usage.totals(std::slice::from_ref(topic));
        outln!(context, "Topic {} (ID {}): {totals}, replication factor {}", topic.name, topic.id, replicas(topic));
        match configs.remove(&ConfigResource::topic(&topic.name)).transpose() {
            Ok(entries) => {
                let entries = entries.unwrap_or_default();
                outln!(context, "Cleanup: {}", cleanup(&entries));
                let overrides = entries.into_iter().filter(|entry| entry.source != ConfigSource::Default);
                let options = join(overrides.map(|entry| format!("{}={}", entry.name, entry.value.unwrap_or_default())), ", ");
                outln!(context, "Options: {}\n", if options.is_empty() { "the defaults" } else { &options });
            }
            Err(error) => outln!(context, "Options: unknown ({error})\n"),
        }
        partition_table(topic, &usage).print_spaced(context);
        outln!(context);
    }
    usage.gaps.iter().for_each(|gap| context.warn(gap));
    Ok(())
}

/// The effective cleanup policy and retention, such as `delete, after 7d0h`.
fn cleanup(entries: &[ConfigEntry]) -> String {
    let option = |name: &str| entries.iter().find(|entry| entry.name == name)?.value.as_deref();
    let limit = |name: &str| option(name)?.parse::<i64>().ok().filter(|limit| *limit >= 0);
    let policy = option("cleanup.policy").unwrap_or("?");
    if !policy.contains("delete") {
        return or_dash(Some(policy));
    }
    let time = limit("retention.ms").map(|ms| format!("after {}", crate::time::age(ms as f64 / 1000.0)));
    let size = limit("retention.bytes").map(|bytes| format!("beyond {} per partition", size_cell(Some(bytes))));
    let limits = join(time.into_iter().chain(size), " or ");
    format!("{policy}, {}", if limits.is_empty() { "with unlimited retention" } else { &limits })
}

fn partition_table(topic: &TopicDescription, usage: &Usage) -> Table {
    let mut table = Table::narrow(&["PARTITION", "LEADER", "REPLICAS", "IN-SYNC", "START", "END", "RECORDS", "SIZE", "PROBLEM"])
        .only_if(usage.trouble(topic, &topic.partitions).is_some(), &["PROBLEM"]);
    for state in &topic.partitions {
        let partition = TopicPartition::new(topic.name.as_str(), state.index);
        let offset = |offsets: &Offsets| offsets.get(&partition).map_or_else(|| "?".to_owned(), i64::to_string);
        table.row(&[
            &state.index,
            &or_dash(state.leader),
            &join(&state.replicas, ","),
            &or_dash(Some(join(&state.isr, ","))),
            &offset(&usage.starts),
            &offset(&usage.ends),
            &count_cell(usage.records_of(&partition)),
            &size_cell(usage.sizes.get(&partition).copied()),
            &or_dash(usage.trouble(topic, std::slice::from_ref(state))),
        ]);
    }
    table
}

fn replicas(topic: &TopicDescription) -> usize {
    topic.partitions.iter().map(|partition| partition.replicas.len()).min().unwrap_or(0)
}

fn is_under_replicated(partition: &PartitionDescription) -> bool {
    partition.isr.len() < partition.replicas.len()
}

fn partitions_of(topics: &[TopicDescription]) -> impl Iterator<Item = (TopicPartition, Option<i32>)> {
    topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| (TopicPartition::new(topic.name.as_str(), it.index), it.leader)))
}

impl Usage {
    async fn measure(admin: &Admin, topics: &[TopicDescription]) -> Self {
        let mut usage = Self::default();
        let leaders = BTreeMap::by_insert(partitions_of(topics).filter_map(|(partition, leader)| Some((partition, leader?))));
        let led = Vec::from_iter(leaders.keys().cloned());
        usage.starts = usage.offsets(admin, &led, OffsetSpec::Earliest).await;
        usage.ends = usage.offsets(admin, &led, OffsetSpec::Latest).await;
        for broker in BTreeSet::by_insert(leaders.values().copied()) {
            let directories = usage.in_time("sizes", admin.describe_log_dirs(broker)).await;
            let replicas = directories.into_iter().flatten().flat_map(|directory| directory.replicas);
            usage.sizes.extend(replicas.filter(|it| leaders.get(&it.partition) == Some(&broker)).map(|it| (it.partition, it.size)));
        }
        let degraded = topics.iter().filter(|topic| topic.partitions.iter().any(is_under_replicated));
        let resources = Vec::from_iter(degraded.map(|topic| ConfigResource::topic(&topic.name)));
        if !resources.is_empty() {
            // A user who may not describe the cluster sees such a replica as missing.
            let reassignments = tokio::time::timeout(LOOKUP_TIMEOUT, admin.list_reassignments()).await.into_iter().flatten().flatten();
            usage.adding.extend(reassignments.map(|(partition, reassignment)| (partition, reassignment.adding)));
            let mut configs = usage.in_time("options", admin.describe_configs(&resources)).await.unwrap_or_default();
            for topic in topics {
                let mut entries = configs.remove(&ConfigResource::topic(&topic.name)).into_iter().flatten().flatten();
                let value = entries.find(|entry| entry.name == "min.insync.replicas").and_then(|entry| entry.value?.parse().ok());
                usage.min_isr.extend(value.map(|value| (topic.name.clone(), value)));
            }
        }
        usage
    }

    /// The worst problem among `partitions` of `topic`.
    fn trouble(&self, topic: &TopicDescription, partitions: &[PartitionDescription]) -> Option<&'static str> {
        let min_isr = self.min_isr.get(&topic.name).copied().unwrap_or(0);
        let lacks_replica = |partition: &PartitionDescription| {
            let adding = self.adding.get(&TopicPartition::new(topic.name.as_str(), partition.index));
            partition.replicas.iter().any(|id| !partition.isr.contains(id) && !adding.is_some_and(|adding| adding.contains(id)))
        };
        if partitions.iter().any(|partition| partition.leader.is_none()) {
            Some("offline")
        } else if partitions.iter().any(|partition| lacks_replica(partition) && partition.isr.len() < min_isr) {
            Some("below min.insync.replicas")
        } else {
            partitions.iter().any(lacks_replica).then_some("under-replicated")
        }
    }

    async fn offsets(&mut self, admin: &Admin, partitions: &[TopicPartition], spec: OffsetSpec) -> Offsets {
        let listed = self.in_time("offsets", admin.list_offsets(partitions, spec)).await.into_iter().flatten();
        listed.filter_map(|(partition, listed)| Some((partition, listed.ok()??.offset))).collect_by_insert()
    }

    async fn in_time<T>(&mut self, figures: &str, lookup: impl Future<Output = milena_client::Result<T>>) -> Option<T> {
        let reason = match tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await {
            Ok(Ok(found)) => return Some(found),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("a broker did not respond within {} s", LOOKUP_TIMEOUT.as_secs()),
        };
        self.gaps.insert(format!("some {figures} are unknown: {reason}"));
        None
    }

    fn records_of(&self, partition: &TopicPartition) -> Option<i64> {
        Some(self.ends.get(partition)? - self.starts.get(partition)?)
    }

    fn records(&self, topics: &[TopicDescription]) -> Option<i64> {
        partitions_of(topics).map(|(partition, _)| self.records_of(&partition)).sum()
    }

    fn size(&self, topics: &[TopicDescription]) -> Option<i64> {
        partitions_of(topics).map(|(partition, _)| self.sizes.get(&partition).copied()).sum()
    }

    fn totals(&self, topics: &[TopicDescription]) -> String {
        let partitions = partitions_of(topics).count();
        let records =
            self.records(topics).map(|count| format!(", {} record{}", count_cell(Some(count)), if count == 1 { "" } else { "s" }));
        let size = self.size(topics).map(|bytes| format!(", {} per replica", size_cell(Some(bytes))));
        format!("{partitions} partition{}{}{}", plural(partitions), records.unwrap_or_default(), size.unwrap_or_default())
    }
}
