//! Serves AlterPartition on the active controller. It is below the API layer because the controller's own broker calls it directly.

use milena_client::wire::Request as WireRequest;
use milena_engine::metadata::{
    AlterPartitionError, AlterPartitions, AlteredPartition, BrokerEpochError, IsrChange, RecoveryState, Reply, Request,
};
use milena_engine::types::{BrokerId, LeaderEpoch, PartitionEpoch, PartitionIndex, TopicId};
use milena_protocol::ErrorCode;
use milena_protocol::messages::alter_partition_request::{AlterPartitionRequest, PartitionData as Asked};
use milena_protocol::messages::alter_partition_response::{AlterPartitionResponse, PartitionData, TopicData};

use crate::controller::{Controller, ControllerError};

/// A request that a controller can serve without a connection.
pub trait ControllerRequest: WireRequest {
    fn serve(&self, controller: &Controller, version: i16) -> impl Future<Output = Result<Self::Response, ControllerError>> + Send;
}

impl ControllerRequest for AlterPartitionRequest {
    async fn serve(&self, controller: &Controller, version: i16) -> Result<AlterPartitionResponse, ControllerError> {
        let asked =
            self.topics.iter().flat_map(|topic| topic.partitions.iter().map(|asked| from_wire(TopicId(topic.topic_id.0), asked, version)));
        let Some(partitions) = asked.collect() else { return Ok(refused(ErrorCode::InvalidRequest)) };
        let ask = AlterPartitions { broker: BrokerId(self.broker_id), broker_epoch: self.broker_epoch, partitions };
        let mut results = match controller.ask(Request::AlterPartitions(ask)).await? {
            Reply::AlterPartitions(Ok(results)) => results.into_iter(),
            Reply::AlterPartitions(Err(BrokerEpochError::NotRegistered { .. } | BrokerEpochError::Stale { .. })) => {
                return Ok(refused(ErrorCode::StaleBrokerEpoch));
            }
            other => unreachable!("the controller's reply belongs to another request: {other:?}"),
        };
        let topics = self.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().zip(results.by_ref()).map(|(asked, result)| to_wire(self.broker_id, asked, result));
            TopicData { topic_id: topic.topic_id, partitions: partitions.collect(), ..TopicData::default() }
        });
        Ok(AlterPartitionResponse { topics: topics.collect(), ..AlterPartitionResponse::default() })
    }
}

fn refused(error: ErrorCode) -> AlterPartitionResponse {
    AlterPartitionResponse { error_code: error.code(), ..AlterPartitionResponse::default() }
}

/// Returns `None` for an unknown recovery state.
fn from_wire(topic_id: TopicId, asked: &Asked, version: i16) -> Option<IsrChange> {
    let isr = if version >= 3 {
        asked
            .new_isr_with_epochs
            .iter()
            .map(|member| (BrokerId(member.broker_id), Some(member.broker_epoch).filter(|epoch| *epoch != -1)))
            .collect()
    } else {
        asked.new_isr.iter().map(|id| (BrokerId(*id), None)).collect()
    };
    let recovery = match asked.leader_recovery_state {
        0 => RecoveryState::Recovered,
        1 => RecoveryState::Recovering,
        _ => return None,
    };
    Some(IsrChange {
        topic_id,
        index: PartitionIndex(asked.partition_index),
        leader_epoch: LeaderEpoch(asked.leader_epoch),
        partition_epoch: PartitionEpoch(asked.partition_epoch),
        isr,
        recovery,
    })
}

fn to_wire(leader_id: i32, asked: &Asked, result: Result<AlteredPartition, AlterPartitionError>) -> PartitionData {
    let blank = PartitionData { partition_index: asked.partition_index, ..PartitionData::default() };
    match result {
        Ok(altered) => PartitionData {
            leader_id,
            leader_epoch: altered.leader_epoch.get(),
            isr: altered.isr.iter().map(|id| id.get()).collect(),
            leader_recovery_state: i8::from(altered.recovery == RecoveryState::Recovering),
            partition_epoch: altered.partition_epoch.get(),
            ..blank
        },
        Err(error) => {
            tracing::debug!(leader_id, partition = asked.partition_index, %error, "isr_change_refused");
            PartitionData { error_code: code_of(&error).code(), ..blank }
        }
    }
}

fn code_of(error: &AlterPartitionError) -> ErrorCode {
    match error {
        AlterPartitionError::UnknownTopic => ErrorCode::UnknownTopicId,
        AlterPartitionError::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
        AlterPartitionError::ControllerBehind => ErrorCode::NotController,
        AlterPartitionError::FencedLeaderEpoch { .. } => ErrorCode::FencedLeaderEpoch,
        AlterPartitionError::StalePartitionEpoch { .. } => ErrorCode::InvalidUpdateVersion,
        AlterPartitionError::NotLeader { .. } | AlterPartitionError::InvalidIsr | AlterPartitionError::InvalidRecoveryState => {
            ErrorCode::InvalidRequest
        }
        AlterPartitionError::IneligibleReplica { .. } => ErrorCode::IneligibleReplica,
        AlterPartitionError::NewLeaderElected => ErrorCode::NewLeaderElected,
    }
}
