//! The routes that describe the cluster, its topics and their partitions.

use milena_client::TopicPartition;
use milena_client::admin::{AclOperation, Admin, ConfigResource, OffsetSpec, PartitionDescription, TopicDescription};
use milena_gateway::ResourceKind;
use milena_support::CollectByInsert;
use serde_json::{Map, Value, json};

use crate::failure::{Code, Failure, Result};
use crate::http::{Call, Reply};
use crate::route::Description;

/// Kafka's limit.
const MAX_TOPIC_BYTES: usize = 249;

pub(crate) async fn describe(description: Description, call: &Call) -> Result<Reply> {
    let admin = &call.clients.admin;
    let name = &call.names.topic;
    let index = call.names.partition.unwrap_or_default();
    let value = match description {
        Description::Brokers => json!({ "brokers": Vec::from_iter(admin.describe_cluster().await?.nodes.iter().map(|node| node.id)) }),
        Description::Topics => {
            let names: Vec<String> =
                admin.list_topics().await?.into_iter().filter(|topic| !topic.internal).map(|topic| topic.name).collect();
            let visible =
                call.access.granted((ResourceKind::Topic, AclOperation::Describe), names.iter().cloned().collect_by_insert()).await?;
            names.into_iter().filter(|name| visible.contains(name)).collect()
        }
        Description::Topic => {
            let partitions = partitions(&topic(admin, name).await?);
            json!({ "name": name, "configs": configs(admin, name).await?, "partitions": partitions })
        }
        Description::Partitions => partitions(&topic(admin, name).await?),
        Description::Partition => to_json(partition(&topic(admin, name).await?, index)?),
        Description::Offsets => {
            partition(&topic(admin, name).await?, index)?;
            let partition = TopicPartition::new(name.as_str(), index);
            let beginning = offset(admin, &partition, OffsetSpec::Earliest).await?;
            json!({ "beginning_offset": beginning, "end_offset": offset(admin, &partition, OffsetSpec::Latest).await? })
        }
    };
    Ok(value.into())
}

pub(crate) async fn clusters(admin: &Admin, base_url: &str) -> Result<Reply> {
    let id = admin.describe_cluster().await?.id;
    let metadata = json!({ "self": format!("{base_url}/v3/clusters/{id}"), "resource_name": format!("crn:///kafka={id}") });
    let cluster = json!({ "kind": "KafkaCluster", "metadata": metadata, "cluster_id": id });
    let metadata = json!({ "self": format!("{base_url}/v3/clusters"), "next": null });
    Ok(json!({ "kind": "KafkaClusterList", "metadata": metadata, "data": [cluster] }).into())
}

pub(crate) async fn topic(admin: &Admin, name: &str) -> Result<TopicDescription> {
    let missing = || Code::TopicNotFound.because(format_args!("The topic {name} does not exist"));
    if name.len() > MAX_TOPIC_BYTES {
        return Err(missing());
    }
    let described = admin.describe_topics(&[name.to_owned()]).await?.remove(name).ok_or_else(missing)?;
    described.map_err(Failure::from).map_err(|failure| if failure.code == Code::TopicNotFound { missing() } else { failure })
}

pub(crate) fn partition(topic: &TopicDescription, index: i32) -> Result<&PartitionDescription> {
    topic.partitions.iter().find(|partition| partition.index == index).ok_or_else(|| no_partition(topic, index))
}

fn no_partition(topic: &TopicDescription, index: i32) -> Failure {
    let last = topic.partitions.len().saturating_sub(1);
    Code::PartitionNotFound.because(format_args!("The topic {} has the partitions 0 to {last}, and no partition {index}", topic.name))
}

fn partitions(topic: &TopicDescription) -> Value {
    topic.partitions.iter().map(to_json).collect()
}

fn to_json(partition: &PartitionDescription) -> Value {
    let replica = |id: &i32| json!({ "broker": id, "leader": partition.leader == Some(*id), "in_sync": partition.isr.contains(id) });
    let replicas: Value = partition.replicas.iter().map(replica).collect();
    json!({ "partition": partition.index, "leader": partition.leader.unwrap_or(-1), "replicas": replicas })
}

async fn configs(admin: &Admin, topic: &str) -> Result<Map<String, Value>> {
    let described = admin.describe_configs(&[ConfigResource::topic(topic)]).await?.into_values().next().ok_or_else(no_result)??;
    Ok(described.into_iter().map(|entry| (entry.name, entry.value.into())).collect())
}

async fn offset(admin: &Admin, partition: &TopicPartition, spec: OffsetSpec) -> Result<i64> {
    let listed = admin.list_offsets(std::slice::from_ref(partition), spec).await?.remove(partition).ok_or_else(no_result)??;
    Ok(listed.ok_or_else(no_result)?.offset)
}

fn no_result() -> Failure {
    Code::Unavailable.because("The cluster's response lacks the result")
}
