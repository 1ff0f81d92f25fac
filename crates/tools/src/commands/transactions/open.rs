//! Finds the transactions that are open in partitions, and compares them with what their coordinators know.

use std::collections::BTreeMap;

use milena_client::admin::{ActiveProducer, Admin, Each, TransactionDescription, TransactionFilter};
use milena_client::{ErrorCode, TopicPartition};
use serde_json::json;

use super::{age_ms, or_none, print, table};
use crate::arguments::Output;
use crate::context::Context;
use crate::failure::{Result, rejected};
use crate::listing::{topic_gap, transactional_id_gap};

/// The partitions to search.
#[derive(Debug, clap::Args)]
pub(super) struct Scope {
    /// Only the replicas on this broker, instead of the leaders.
    #[arg(long, value_name = "ID")]
    broker_id: Option<i32>,
    /// Only this topic.
    #[arg(long)]
    topic: Option<String>,
    /// Only this partition of the topic.
    #[arg(long, requires = "topic")]
    partition: Option<i32>,
}

/// The partitions of a [`Scope`].
#[derive(Default)]
struct Partitions {
    served: Vec<TopicPartition>,
    /// A request for these would be retried until it times out.
    leaderless: Vec<TopicPartition>,
}

/// A transaction that is open in a partition.
struct Open {
    partition: TopicPartition,
    start_offset: i64,
    producer: ActiveProducer,
}

/// The transactional ID and its state, by producer ID.
type Owners = BTreeMap<i64, (String, TransactionDescription)>;

pub(super) async fn blocking(admin: &Admin, scope: &Scope, output: &Output, context: &mut Context) -> Result<()> {
    let (mut open, complete) = scope.search(admin, context).await?;
    // The earliest transaction of a partition sets its last stable offset.
    open.dedup_by(|later, earliest| later.partition == earliest.partition);
    let owners = owners(admin, &open).await?;
    let certain = check_unowned(admin, &open, &owners).await?;
    let (mut table, mut documents) =
        (table("Topic Partition LastStableOffset ProducerId TransactionalId TransactionState OpenMs"), Vec::new());
    for it in &open {
        let (id, known) = (owners.get(&it.producer.id).map(|(id, _)| id), it.description(&owners));
        let state = known.map_or(if certain.is_ok() || id.is_some() { "Hanging" } else { "Unknown" }, |known| &known.state);
        // Only the coordinator knows when a transaction began. A hanging one is at least as old as its last write.
        let open_ms = age_ms(known.and_then(|known| known.start_time).unwrap_or(it.producer.last_timestamp));
        let (topic, index) = (it.partition.topic(), it.partition.partition());
        table.row(&[&topic, &index, &it.start_offset, &it.producer.id, &or_none(id), &state, &open_ms]);
        documents.push(json!({
            "topic": topic, "partition": index, "last_stable_offset": it.start_offset, "producer_id": it.producer.id,
            "transactional_id": id, "state": state, "open_ms": open_ms,
        }));
    }
    if output.is_json() {
        context.json(&documents.into())
    } else {
        print(&table, context)
    }
    certain.and(complete)
}

pub(super) async fn find_hanging(admin: &Admin, scope: &Scope, idle_ms: i64, output: &Output, context: &mut Context) -> Result<()> {
    let (mut open, complete) = scope.search(admin, context).await?;
    open.retain(|it| age_ms(it.producer.last_timestamp) >= idle_ms);
    let owners = owners(admin, &open).await?;
    let certain = check_unowned(admin, &open, &owners).await?;
    open.retain(|it| certain.is_ok() || owners.contains_key(&it.producer.id));
    let mut table = table("Topic Partition ProducerId ProducerEpoch CoordinatorEpoch StartOffset LastTimestamp Duration(min)");
    let mut documents = Vec::new();
    for Open { partition, start_offset, producer: it } in open.iter().filter(|it| it.description(&owners).is_none()) {
        let (topic, index, minutes) = (partition.topic(), partition.partition(), age_ms(it.last_timestamp) / 60_000);
        table.row(&[&topic, &index, &it.id, &it.epoch, &it.coordinator_epoch.unwrap_or(-1), start_offset, &it.last_timestamp, &minutes]);
        documents.push(json!({
            "topic": topic, "partition": index, "producer_id": it.id, "producer_epoch": it.epoch,
            "coordinator_epoch": it.coordinator_epoch, "start_offset": start_offset, "last_timestamp": it.last_timestamp,
        }));
    }
    if output.is_json() {
        context.json(&documents.into())
    } else {
        print(&table, context)
    }
    certain.and(complete)
}

/// The inner error says why a transaction without a listed owner may be alive. Aborting it would then commit only a part of it.
async fn check_unowned(admin: &Admin, open: &[Open], owners: &Owners) -> Result<Result<()>> {
    if open.iter().all(|it| owners.contains_key(&it.producer.id)) {
        return Ok(Ok(()));
    }
    Ok(transactional_id_gap(admin).await?.map_or(Ok(()), |gap| rejected(format!("cannot tell whether a transaction hangs, because {gap}"))))
}

pub(super) async fn describe_producers(
    admin: &Admin,
    broker: Option<i32>,
    partitions: &[TopicPartition],
) -> Result<Each<TopicPartition, Vec<ActiveProducer>>> {
    Ok(match broker {
        Some(broker) => admin.describe_producers_on(broker, partitions).await?,
        None => admin.describe_producers(partitions).await?,
    })
}

impl Scope {
    pub(super) fn is_everything(&self) -> bool {
        self.broker_id.is_none() && self.topic.is_none()
    }

    /// The open transactions by partition and offset, and an error if some partitions could not be searched.
    async fn search(&self, admin: &Admin, context: &mut Context) -> Result<(Vec<Open>, Result<()>)> {
        let (mut open, mut complete) = (Vec::new(), Ok(()));
        let Partitions { served, leaderless } = self.partitions(admin, context).await?;
        for partition in leaderless {
            context.error(format!("{partition}: it has no leader"));
            complete = rejected("some partitions could not be searched");
        }
        for (partition, producers) in describe_producers(admin, self.broker_id, &served).await? {
            let producers = producers.unwrap_or_else(|error| {
                context.error(format!("{partition}: {}", context.explain(&error)));
                complete = rejected("some partitions could not be searched");
                Vec::new()
            });
            let found =
                |producer: ActiveProducer| Some(Open { partition: partition.clone(), start_offset: producer.transaction_start?, producer });
            open.extend(producers.into_iter().filter_map(found));
        }
        open.sort_by_key(|it| (it.partition.clone(), it.start_offset));
        Ok((open, complete))
    }

    async fn partitions(&self, admin: &Admin, context: &mut Context) -> Result<Partitions> {
        let names = match (&self.topic, self.partition) {
            (Some(topic), Some(index)) => {
                return Ok(Partitions { served: vec![TopicPartition::new(topic, index)], leaderless: Vec::new() });
            }
            (Some(topic), None) => vec![topic.clone()],
            (None, _) => {
                let mut names = Vec::from_iter(admin.list_topics().await?.into_iter().map(|topic| topic.name));
                names.sort();
                context.gaps.extend(topic_gap(admin, &names).await?);
                names
            }
        };
        let mut partitions = Partitions::default();
        for (name, topic) in admin.describe_topics(&names).await? {
            let topic = match topic {
                // Deleted since it was listed.
                Err(error) if self.topic.is_none() && error.code() == Some(ErrorCode::UnknownTopicOrPartition) => continue,
                topic => topic?,
            };
            let hosted = topic.partitions.iter().filter(|it| self.broker_id.is_none_or(|broker| it.replicas.contains(&broker)));
            for it in hosted {
                let is_served = it.leader.is_some() || self.broker_id.is_some();
                let list = if is_served { &mut partitions.served } else { &mut partitions.leaderless };
                list.push(TopicPartition::new(&name, it.index));
            }
        }
        Ok(partitions)
    }
}

impl Open {
    /// The coordinator's view, if it has this partition in the producer's transaction.
    fn description<'a>(&self, owners: &'a Owners) -> Option<&'a TransactionDescription> {
        owners.get(&self.producer.id).map(|(_, description)| description).filter(|it| it.partitions.contains(&self.partition))
    }
}

async fn owners(admin: &Admin, open: &[Open]) -> Result<Owners> {
    let mut owners = Owners::new();
    if open.is_empty() {
        return Ok(owners);
    }
    let filter = open.iter().fold(TransactionFilter::default(), |filter, it| filter.producer_id(it.producer.id));
    let ids: Vec<String> = admin.list_transactions(&filter).await?.into_iter().map(|listing| listing.id).collect();
    for (id, described) in admin.describe_transactions(&ids).await? {
        match described {
            Ok(description) => drop(owners.insert(description.producer_id, (id, description))),
            Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(owners)
}
