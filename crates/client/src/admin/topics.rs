//! Creating, listing, describing, growing and deleting topics.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::messages::create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsTopic};
use milena_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use milena_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use milena_protocol::messages::delete_topics_response::DeleteTopicsResponse;
use milena_protocol::messages::describe_topic_partitions_request::{Cursor, DescribeTopicPartitionsRequest, TopicRequest};
use milena_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponseTopic;
use milena_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use milena_protocol::messages::metadata_response::MetadataResponseTopic;
use milena_protocol::{ErrorCode, Uuid};
use milena_support::CollectByInsert;

use super::permissions::operations;
use super::routing::{check, missing, routed};
use super::{Admin, Each, Effect, ItemResults};
use crate::cluster::Target;
use crate::{Error, ErrorKind, Result};

/// Partitions in one DescribeTopicPartitions response. Brokers apply the same limit by default.
const PAGE_SIZE: i32 = 2000;

/// A topic to create. What is not set takes the broker's default.
#[derive(Debug, Clone)]
#[must_use]
pub struct NewTopic(CreatableTopic);

impl NewTopic {
    pub fn new(name: impl Into<String>) -> Self {
        Self(CreatableTopic { name: name.into(), num_partitions: -1, replication_factor: -1, ..Default::default() })
    }

    pub fn partitions(mut self, count: i32) -> Self {
        self.0.num_partitions = count;
        self
    }

    pub fn replication_factor(mut self, factor: i16) -> Self {
        self.0.replication_factor = factor;
        self
    }

    /// The replicas of each partition, preferred leader first. It replaces the partition count and the replication factor.
    pub fn assignment(mut self, replicas: Vec<Vec<i32>>) -> Self {
        let assignment = |(partition_index, broker_ids)| CreatableReplicaAssignment { partition_index, broker_ids, ..Default::default() };
        self.0.assignments = (0..).zip(replicas).map(assignment).collect();
        self
    }

    pub fn config(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        let name = name.into();
        self.0.configs.retain(|config| config.name != name);
        self.0.configs.push(CreatableTopicConfig { name, value: Some(value.into()), ..Default::default() });
        self
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicListing {
    pub name: String,
    pub id: Uuid,
    pub internal: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicDescription {
    pub name: String,
    pub id: Uuid,
    pub internal: bool,
    /// Ordered by index.
    pub partitions: Vec<PartitionDescription>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionDescription {
    pub index: i32,
    pub leader: Option<i32>,
    pub leader_epoch: i32,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    pub offline: Vec<i32>,
    /// The eligible leader replicas (KIP-966); `None` if the broker does not report them.
    pub elr: Option<Vec<i32>>,
    pub last_known_elr: Option<Vec<i32>>,
}

impl Admin {
    /// Creates topics and returns their ids. Other brokers may learn of a topic shortly after this call returns.
    pub async fn try_create_topics(&self, topics: &[NewTopic]) -> Result<ItemResults<String, Uuid>> {
        self.within_quota(topics, |topic| &topic.0.name, |topics| self.create_topics_once(topics, Effect::Change)).await.map(ItemResults)
    }

    /// Checks whether each topic could be created, and creates none.
    pub async fn validate_topics(&self, topics: &[NewTopic]) -> Result<Each<String, ()>> {
        let results = self.create_topics_once(topics.to_vec(), Effect::ValidateOnly).await?;
        Ok(results.into_iter().map(|(name, result)| (name, result.map(drop))).collect_by_insert())
    }

    async fn create_topics_once(&self, topics: Vec<NewTopic>, effect: Effect) -> Result<Each<String, Uuid>> {
        let topics = topics.into_iter().map(|topic| topic.0).collect();
        let validate_only = effect == Effect::ValidateOnly;
        let request = CreateTopicsRequest { topics, validate_only, timeout_ms: self.broker_timeout_ms(), ..Default::default() };
        self.call(&Target::Controller, request, |response| {
            let topics = response.topics.into_iter();
            routed(
                topics
                    .map(|topic| (topic.name, check(topic.error_code, topic.error_message.as_deref()).map(|()| topic.topic_id)))
                    .collect_by_insert(),
            )
        })
        .await
    }

    /// Deletes topics.
    pub async fn try_delete_topics(&self, names: &[String]) -> Result<ItemResults<String, ()>> {
        self.within_quota(names, String::as_str, |names| self.delete_topics_once(names)).await.map(ItemResults)
    }

    async fn delete_topics_once(&self, names: Vec<String>) -> Result<Each<String, ()>> {
        let build = |version| {
            let mut request = DeleteTopicsRequest { timeout_ms: self.broker_timeout_ms(), ..Default::default() };
            if version >= 6 {
                request.topics = names.iter().map(|name| DeleteTopicState { name: Some(name.clone()), ..Default::default() }).collect();
            } else {
                request.topic_names = names.clone();
            }
            Ok(request)
        };
        let read = |response: DeleteTopicsResponse| {
            let topics = response.responses.into_iter();
            routed(
                topics
                    .map(|topic| (topic.name.unwrap_or_default(), check(topic.error_code, topic.error_message.as_deref())))
                    .collect_by_insert(),
            )
        };
        self.cluster.call(&Target::Controller, self.cluster.deadline(), build, read).await
    }

    /// Raises the partition count of `topic` to `total`. `assignment` has the replicas of the new partitions only.
    pub async fn create_partitions(&self, topic: &str, total: i32, assignment: Option<Vec<Vec<i32>>>) -> Result<()> {
        self.grow_topic(topic, total, assignment, Effect::Change).await
    }

    /// Checks whether the partition count of `topic` could be raised to `total`, and changes nothing.
    pub async fn validate_partitions(&self, topic: &str, total: i32) -> Result<()> {
        self.grow_topic(topic, total, None, Effect::ValidateOnly).await
    }

    async fn grow_topic(&self, topic: &str, total: i32, assignment: Option<Vec<Vec<i32>>>, effect: Effect) -> Result<()> {
        let replicas = |broker_ids| CreatePartitionsAssignment { broker_ids, ..Default::default() };
        let assignments = assignment.map(|partitions| partitions.into_iter().map(replicas).collect());
        let topics = vec![CreatePartitionsTopic { name: topic.to_owned(), count: total, assignments, ..Default::default() }];
        let validate_only = effect == Effect::ValidateOnly;
        let request = CreatePartitionsRequest { topics, validate_only, timeout_ms: self.broker_timeout_ms(), ..Default::default() };
        self.call(&Target::Controller, request, |response| {
            let result = response.results.first().ok_or_else(|| missing(&topic))?;
            let is_throttled = result.error_code == ErrorCode::ThrottlingQuotaExceeded.code();
            check(result.error_code, result.error_message.as_deref()).map_err(|error| if is_throttled { error.transient() } else { error })
        })
        .await
    }

    /// Lists all topics, including internal ones, ordered by name.
    pub async fn list_topics(&self) -> Result<Vec<TopicListing>> {
        let listing =
            |topic: MetadataResponseTopic| Some(TopicListing { name: topic.name?, id: topic.topic_id, internal: topic.is_internal });
        let mut topics: Vec<TopicListing> = self.topic_metadata(None).await?.into_iter().filter_map(listing).collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    pub async fn describe_topics(&self, names: &[String]) -> Result<Each<String, TopicDescription>> {
        self.describe_topics_in_pages(names, PAGE_SIZE).await
    }

    /// Like [`Admin::describe_topics`], with at most `page_size` partitions in each response.
    pub async fn describe_topics_in_pages(&self, names: &[String], page_size: i32) -> Result<Each<String, TopicDescription>> {
        // An empty list would describe every topic.
        if names.is_empty() {
            return Ok(Each::new());
        }
        let mut topics = match self.describe_pages(names, page_size).await {
            Err(error) if error.kind() == ErrorKind::UnsupportedVersion => {
                let topics = self.topic_metadata(Some(names)).await?;
                topics.into_iter().map(|topic| (topic.name.clone().unwrap_or_default(), from_metadata(topic))).collect_by_insert()
            }
            described => described?,
        };
        for topic in topics.values_mut().flatten() {
            topic.partitions.sort_by_key(|partition| partition.index);
        }
        for name in names {
            topics.entry(name.clone()).or_insert_with(|| Err(missing(name)));
        }
        Ok(topics)
    }

    async fn describe_pages(&self, names: &[String], page_size: i32) -> Result<Each<String, TopicDescription>> {
        let names: BTreeSet<&String> = names.iter().collect_by_insert();
        let (mut topics, mut position) = (BTreeMap::new(), None::<(String, i32)>);
        loop {
            let remaining = names.iter().filter(|name| position.as_ref().is_none_or(|(topic, _)| **name >= topic));
            let request = DescribeTopicPartitionsRequest {
                topics: remaining.map(|name| TopicRequest { name: (*name).clone(), ..Default::default() }).collect(),
                response_partition_limit: page_size,
                cursor: position.clone().map(|(topic_name, partition_index)| Cursor { topic_name, partition_index, ..Default::default() }),
                ..Default::default()
            };
            let response = self.call(&Target::Any, request, Ok).await?;
            response.topics.into_iter().for_each(|topic| add_page(&mut topics, topic));
            let Some(cursor) = response.next_cursor else { return Ok(topics) };
            let next = Some((cursor.topic_name, cursor.partition_index));
            if next <= position {
                return Err(Error::new(ErrorKind::Protocol, "the broker's DescribeTopicPartitions cursor does not advance"));
            }
            position = next;
        }
    }

    /// The operations that this client's principal may perform on each topic, which need not exist. A topic that the principal may not
    /// describe has none.
    pub async fn topic_operations(&self, names: &[String]) -> Result<BTreeMap<String, Vec<super::AclOperation>>> {
        let topics = Some(names.iter().map(|name| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() }).collect());
        let request =
            MetadataRequest { topics, allow_auto_topic_creation: false, include_topic_authorized_operations: true, ..Default::default() };
        let topics = self.call(&Target::Any, request, |response| Error::check(response.error_code, None).map(|()| response.topics)).await?;
        Ok(topics.into_iter().filter_map(|topic| Some((topic.name?, operations(topic.topic_authorized_operations)))).collect_by_insert())
    }

    async fn topic_metadata(&self, names: Option<&[String]>) -> Result<Vec<MetadataResponseTopic>> {
        let topic = |name: &String| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() };
        let topics = names.map(|names| names.iter().map(topic).collect());
        let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
        self.call(&Target::Any, request, |response| Error::check(response.error_code, None).map(|()| response.topics)).await
    }
}

fn add_page(topics: &mut Each<String, TopicDescription>, page: DescribeTopicPartitionsResponseTopic) {
    let name = page.name.unwrap_or_default();
    if let Err(error) = check(page.error_code, None) {
        topics.insert(name.clone(), Err(error.context(format!("topic {name}"))));
        return;
    }
    let empty = TopicDescription { name: name.clone(), id: page.topic_id, internal: page.is_internal, partitions: Vec::new() };
    if let Ok(topic) = topics.entry(name).or_insert(Ok(empty)) {
        topic.partitions.extend(page.partitions.into_iter().map(|partition| PartitionDescription {
            index: partition.partition_index,
            leader: (partition.leader_id >= 0).then_some(partition.leader_id),
            leader_epoch: partition.leader_epoch,
            replicas: partition.replica_nodes,
            isr: partition.isr_nodes,
            offline: partition.offline_replicas,
            elr: partition.eligible_leader_replicas,
            last_known_elr: partition.last_known_elr,
        }));
    }
}

fn from_metadata(topic: MetadataResponseTopic) -> Result<TopicDescription> {
    let name = topic.name.unwrap_or_default();
    check(topic.error_code, None).map_err(|error| error.context(format!("topic {name}")))?;
    let partitions = topic.partitions.into_iter().map(|partition| PartitionDescription {
        index: partition.partition_index,
        leader: (partition.leader_id >= 0).then_some(partition.leader_id),
        leader_epoch: partition.leader_epoch,
        replicas: partition.replica_nodes,
        isr: partition.isr_nodes,
        offline: partition.offline_replicas,
        elr: None,
        last_known_elr: None,
    });
    Ok(TopicDescription { name, id: topic.topic_id, internal: topic.is_internal, partitions: partitions.collect() })
}
