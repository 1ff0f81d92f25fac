//! `milena elect --dry-run`.

use std::collections::BTreeMap;

use milena_admin::storage::{self, ReplicaReport, StorageReport, StorageRequest};
use milena_client::TopicPartition;
use milena_client::admin::{Admin, ElectionType, PartitionDescription};

use crate::arguments::join;
use crate::context::Context;
use crate::failure::{Failure, Result, rejected};

/// `wanted` is `None` for all partitions.
pub(super) async fn print(admin: &Admin, election: ElectionType, wanted: Option<&[TopicPartition]>, context: &mut Context) -> Result<()> {
    let partitions = describe(admin, wanted).await?;
    let mut reports = BTreeMap::new();
    if election == ElectionType::Unclean && partitions.values().any(|partition| partition.leader.is_none()) {
        for node in admin.describe_cluster().await?.nodes {
            let report = storage::call(admin, node.id, &StorageRequest::Describe).await;
            reports.insert(node.id, report.map_err(|error| Failure::Rejected(format!("cannot inspect broker {}: {error}", node.id)))?);
        }
    }
    for (name, partition) in &partitions {
        let outcome = if election == ElectionType::Unclean { unclean(name, partition, &reports) } else { preferred(partition) };
        if let Some(outcome) = outcome.or_else(|| wanted.map(|_| "no election is needed".to_owned())) {
            outln!(context, "{name}: {outcome}");
        }
    }
    outln!(context, "Nothing was changed.");
    Ok(())
}

async fn describe(admin: &Admin, wanted: Option<&[TopicPartition]>) -> Result<BTreeMap<TopicPartition, PartitionDescription>> {
    let mut topics: Vec<String> = match wanted {
        Some(wanted) => wanted.iter().map(|name| name.topic().to_owned()).collect(),
        None => admin.list_topics().await?.into_iter().map(|topic| topic.name).collect(),
    };
    topics.dedup();
    let mut partitions = BTreeMap::new();
    if !topics.is_empty() {
        for (topic, description) in admin.describe_topics(&topics).await? {
            partitions.extend(description?.partitions.into_iter().map(|it| (TopicPartition::new(&topic, it.index), it)));
        }
    }
    if let Some(missing) = wanted.into_iter().flatten().find(|name| !partitions.contains_key(name)) {
        return rejected(format!("partition {missing} does not exist"));
    }
    partitions.retain(|name, _| wanted.is_none_or(|wanted| wanted.contains(name)));
    Ok(partitions)
}

fn preferred(partition: &PartitionDescription) -> Option<String> {
    let first = partition.replicas.first().filter(|first| partition.leader != Some(**first))?;
    Some(if partition.isr.contains(first) {
        format!("broker {first} would lead; no record would be lost")
    } else {
        format!("broker {first} cannot lead, because it is not in sync")
    })
}

fn unclean(name: &TopicPartition, partition: &PartitionDescription, reports: &BTreeMap<i32, StorageReport>) -> Option<String> {
    if partition.leader.is_some() {
        return None;
    }
    let is_this = |replica: &&ReplicaReport| replica.topic == name.topic() && replica.partition == name.partition();
    let replica_on = |id: &i32| Some((*id, reports.get(id)?.replicas.iter().find(is_this)?));
    let live: Vec<_> = partition.replicas.iter().filter_map(replica_on).collect();
    let Some((id, chosen)) = storage::most_complete(&live) else { return Some("no replica is available".to_owned()) };
    let mut lines = vec![format!("broker {id} would lead, with a log that ends before offset {}", chosen.log_end)];
    let absent: Vec<_> = partition.replicas.iter().filter(|id| replica_on(id).is_none()).collect();
    if !absent.is_empty() {
        lines.push(format!(
            "lost: any records from offset {} on that are on the unavailable brokers {}",
            chosen.log_end,
            join(absent, ", ")
        ));
    }
    for (other, replica) in live.iter().filter(|(_, replica)| replica.log_end > chosen.log_end) {
        lines.push(format!("lost: at least {} on broker {other}", storage::offsets(&(chosen.log_end..replica.log_end))));
    }
    if reports.get(&id).is_some_and(|report| report.tier.is_some()) {
        lines.push("kept: if the topic is tiered or backed up, the leader first continues the records in the object store".to_owned());
    }
    lines.extend(chosen.problems().iter().map(|problem| format!("on broker {id}, {problem}")));
    Some(lines.join("\n  "))
}
