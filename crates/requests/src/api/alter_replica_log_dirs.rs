//! AlterReplicaLogDirs (34): puts partitions into other log directories of this broker.
//!
//! Behaviour
//! - Answered when the moves have begun; how far they are is told by DescribeLogDirs. Each partition succeeds or fails alone; one that is
//!   asked for twice goes where it was asked for last.
//! - Refused, in this order: a name too long for a folder beside the present one (INVALID_TOPIC_EXCEPTION), a directory that is not one of
//!   `log.dirs` (LOG_DIR_NOT_FOUND), one that is cordoned (INVALID_REPLICA_ASSIGNMENT), one that is offline or a partition that is out of service
//!   (KAFKA_STORAGE_ERROR), a partition that lies in a directory that was offline at the start (REPLICA_NOT_AVAILABLE), one that is not here
//!   (UNKNOWN_TOPIC_OR_PARTITION): that one is made in this directory if it comes to be before the broker's next start.
//! - A partition that lies there already, or is on its way there: nothing to do. On its way to another directory: that move is called off,
//!   and one to this directory begins, unless it lies here.
//!
//! Versions
//! - 1: throttle time. 2: flexible encoding.
//!
//! Source: KIP-113, KIP-1066; semantics rule 144.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use milena_engine::types::PartitionIndex;
use milena_protocol::ErrorCode;
use milena_protocol::messages::alter_replica_log_dirs_request::AlterReplicaLogDirsRequest;
use milena_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsResponse,
};
use milena_storage::maintenance::mover::Mover;
use milena_storage::replica::log_dirs::future::future_name;
use milena_storage::replica::partition::OutOfService;
use milena_storage::replica::partition::table::NotHere;

use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: AlterReplicaLogDirsRequest) -> AlterReplicaLogDirsResponse {
    let mut asked = BTreeMap::<String, BTreeMap<i32, PathBuf>>::new();
    for directory in request.dirs {
        for topic in directory.topics {
            let places = topic.partitions.iter().map(|index| (*index, PathBuf::from(&directory.path)));
            asked.entry(topic.name).or_default().extend(places);
        }
    }
    let mut results = Vec::new();
    for (topic_name, places) in asked {
        let mut partitions = Vec::new();
        for (partition_index, directory) in places {
            let error_code = place(context, &directory, &topic_name, PartitionIndex(partition_index)).await.code();
            partitions.push(AlterReplicaLogDirPartitionResult { partition_index, error_code, ..Default::default() });
        }
        results.push(AlterReplicaLogDirTopicResult { topic_name, partitions, ..Default::default() });
    }
    AlterReplicaLogDirsResponse { results, ..AlterReplicaLogDirsResponse::default() }
}

async fn place(context: &Context<'_>, directory: &Path, topic: &str, index: PartitionIndex) -> ErrorCode {
    let maintenance = &context.broker.maintenance;
    if future_name(topic, index, [0; 16]).is_none() {
        return ErrorCode::InvalidTopicException;
    }
    // By the very name that DescribeLogDirs tells, however `log.dirs` has it: Kafka knows none with a slash behind.
    let is_named = |path: &&Path| maintenance.node.os.disk.absolute(path).as_os_str() == directory.as_os_str();
    let Some(directory) = maintenance.replicas.log_directories.paths().find(is_named) else {
        return ErrorCode::LogDirNotFound;
    };
    if maintenance.replicas.log_directories.is_cordoned(directory) {
        return ErrorCode::InvalidReplicaAssignment;
    }
    if maintenance.replicas.log_directories.is_offline(directory) {
        return ErrorCode::KafkaStorageError;
    }
    let hosted = maintenance.replicas.partitions.hosted();
    let found = hosted.by_name(topic).map(|topic| topic.find(index));
    if matches!(found, Some(Err(NotHere::Elsewhere))) {
        return ErrorCode::ReplicaNotAvailable;
    }
    let found = found.and_then(Result::ok).cloned();
    let Some(partition) = found.filter(|partition| partition.out_of_service() != Some(OutOfService::Deleted)) else {
        if !maintenance.replicas.log_directories.prefer(topic, index, directory) {
            tracing::warn!(topic, partition = index.get(), "directory_not_remembered");
        }
        return ErrorCode::UnknownTopicOrPartition;
    };
    if partition.is_out_of_service() {
        return ErrorCode::KafkaStorageError;
    }
    match Mover::place(maintenance, &partition, directory).await {
        Ok(()) => ErrorCode::None,
        Err(error) => {
            tracing::error!(topic, partition = index.get(), directory = %directory.display(), %error, "move_not_begun");
            ErrorCode::KafkaStorageError
        }
    }
}
