//! AssignReplicasToDirs (73): a broker reports which log directory holds each of its replicas. Controller listeners only.
//!
//! Behaviour
//! - An unknown broker: BROKER_ID_NOT_REGISTERED. Another epoch than the registered one: STALE_BROKER_EPOCH.
//! - An unknown partition: UNKNOWN_TOPIC_OR_PARTITION. One without a replica on the broker: NOT_LEADER_OR_FOLLOWER.
//! - A replica that moves out of a lost directory was created again, and is no longer eligible to lead.
//!
//! Source: KIP-858; semantics rule 103.

use milena_engine::metadata::{AssignDirectories, DirectoryId};
use milena_engine::types::{BrokerId, PartitionIndex, TopicId};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::assign_replicas_to_dirs_request::{AssignReplicasToDirsRequest, TopicData as AskedTopic};
use milena_protocol::messages::assign_replicas_to_dirs_response::{AssignReplicasToDirsResponse, DirectoryData, PartitionData, TopicData};

use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: AssignReplicasToDirsRequest) -> AssignReplicasToDirsResponse {
    let mut replicas = vec![];
    for directory in &request.directories {
        for topic in &directory.topics {
            let replica = |index| (TopicId(topic.topic_id.0), PartitionIndex(index), DirectoryId(directory.id.0));
            replicas.extend(topic.partitions.iter().map(|partition| replica(partition.partition_index)));
        }
    }
    let ask = AssignDirectories { broker: BrokerId(request.broker_id), replicas };
    let assigned = context.node.cluster.forward.assign_locally(request.broker_epoch, ask).await;
    let mut results = match assigned.map_err(Refusal::from).and_then(|results| Ok(results?)) {
        Ok(results) => results.into_iter(),
        Err(refusal) => return AssignReplicasToDirsResponse { error_code: refusal.error.code(), ..Default::default() },
    };
    let mut topic = |topic: &AskedTopic| {
        let partitions = topic.partitions.iter().zip(results.by_ref()).map(|(asked, result)| PartitionData {
            partition_index: asked.partition_index,
            error_code: result.err().map_or(0, |error| Refusal::from(error).error.code()),
            ..PartitionData::default()
        });
        TopicData { topic_id: topic.topic_id, partitions: partitions.collect(), ..TopicData::default() }
    };
    let directories = request.directories.iter().map(|directory| DirectoryData {
        id: directory.id,
        topics: directory.topics.iter().map(&mut topic).collect(),
        ..DirectoryData::default()
    });
    AssignReplicasToDirsResponse { directories: directories.collect(), ..AssignReplicasToDirsResponse::default() }
}
