//! A broker's own requests to a controller on another node, translated to Kafka's messages. Each function makes one attempt.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_client::wire::Request;
use milena_engine::metadata::{
    AssignDirectories, AssignDirectoryError, BrokerStatus, DirectoryId, Heartbeat, ProducerIdBlock, RegisterBroker, WantedState,
};
use milena_engine::types::{BrokerId, PartitionIndex, ProducerId, TopicId};
use milena_protocol::messages::allocate_producer_ids_request::AllocateProducerIdsRequest;
use milena_protocol::messages::assign_replicas_to_dirs_request::{AssignReplicasToDirsRequest, DirectoryData, PartitionData, TopicData};
use milena_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use milena_protocol::messages::broker_registration_request::{BrokerRegistrationRequest, Feature, Listener};
use milena_protocol::{ErrorCode, Uuid};

use crate::cluster::link::Link;
use crate::cluster::{observations, positions};
use crate::controller::{ActiveController, ControllerError, Observations};

/// How long one attempt waits for its response. Well below the default session timeout, so a lost heartbeat is repeated in time.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);

/// Why a request had no effect that the broker knows of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum RemoteError {
    #[error(transparent)]
    Controller(#[from] ControllerError),
    #[error("the controller responded with {}", .0.name())]
    Refused(ErrorCode),
}

impl From<RemoteError> for ControllerError {
    /// For callers that can only retry. If the registration is gone, the next heartbeat stops the broker.
    fn from(error: RemoteError) -> Self {
        match error {
            RemoteError::Controller(error) => error,
            RemoteError::Refused(_) => Self::Unknown,
        }
    }
}

/// The active controller on another node.
pub(super) struct Remote<'a> {
    pub link: &'a Link,
    pub controller: ActiveController,
}

impl Remote<'_> {
    /// Returns the broker epoch.
    pub(super) async fn register(&self, cluster_id: &str, ask: &RegisterBroker) -> Result<i64, RemoteError> {
        let listeners = ask.endpoints.iter().map(|endpoint| Listener {
            name: endpoint.listener.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
            security_protocol: endpoint.security_protocol as i16,
            ..Listener::default()
        });
        let features = ask.features.iter().map(|feature| Feature {
            name: feature.name.clone(),
            min_supported_version: feature.lowest,
            max_supported_version: feature.highest,
            ..Feature::default()
        });
        let request = BrokerRegistrationRequest {
            broker_id: ask.id.get(),
            cluster_id: cluster_id.to_owned(),
            incarnation_id: Uuid(ask.incarnation),
            listeners: listeners.collect(),
            features: features.collect(),
            rack: ask.rack.clone(),
            log_dirs: uuids(&ask.directories),
            previous_broker_epoch: ask.clean_stop_of.unwrap_or(-1),
            ..BrokerRegistrationRequest::default()
        };
        let response = self.call(&request, 4).await?;
        check(response.error_code).map(|()| response.broker_epoch)
    }

    pub(super) async fn heartbeat(&self, ask: &Heartbeat, observed: &Observations) -> Result<BrokerStatus, RemoteError> {
        let request = BrokerHeartbeatRequest {
            broker_id: ask.broker.get(),
            broker_epoch: ask.broker_epoch,
            current_metadata_offset: ask.metadata_offset.get(),
            want_fence: ask.wanted == WantedState::Fenced,
            want_shut_down: ask.wanted == WantedState::ShutDown,
            offline_log_dirs: uuids(&ask.offline_directories),
            cordoned_log_dirs: Some(uuids(&ask.cordoned_directories)),
            unknown_tagged_fields: positions::encode(&ask.positions).into_iter().chain(observations::encode(observed)).collect(),
        };
        let response = self.call(&request, 2).await?;
        check(response.error_code)?;
        Ok(BrokerStatus { is_caught_up: response.is_caught_up, is_fenced: response.is_fenced, should_shut_down: response.should_shut_down })
    }

    pub(super) async fn allocate_producer_ids(&self, broker: BrokerId, broker_epoch: i64) -> Result<ProducerIdBlock, RemoteError> {
        let request = AllocateProducerIdsRequest { broker_id: broker.get(), broker_epoch, ..AllocateProducerIdsRequest::default() };
        let response = self.call(&request, 0).await?;
        check(response.error_code)?;
        Ok(ProducerIdBlock { first: ProducerId(response.producer_id_start), size: response.producer_id_len.into() })
    }

    /// Returns one result per replica, in the order asked.
    pub(super) async fn assign_directories(
        &self,
        broker_epoch: i64,
        ask: &AssignDirectories,
    ) -> Result<Vec<Result<(), AssignDirectoryError>>, RemoteError> {
        let directories = by_directory(&ask.replicas);
        let request = AssignReplicasToDirsRequest { broker_id: ask.broker.get(), broker_epoch, directories, ..Default::default() };
        let response = self.call(&request, 0).await?;
        check(response.error_code)?;
        let mut codes = BTreeMap::new();
        for topic in response.directories.iter().flat_map(|directory| &directory.topics) {
            codes.extend(topic.partitions.iter().map(|partition| ((topic.topic_id.0, partition.partition_index), partition.error_code)));
        }
        let result = |&(topic, index, _): &(TopicId, PartitionIndex, DirectoryId)| match codes
            .get(&(topic.0, index.get()))
            .copied()
            .and_then(ErrorCode::from_i16)
        {
            Some(ErrorCode::None) => Ok(()),
            Some(ErrorCode::NotLeaderOrFollower) => Err(AssignDirectoryError::NotReplica { broker: ask.broker, index }),
            _ => Err(AssignDirectoryError::UnknownPartition { index }),
        };
        Ok(ask.replicas.iter().map(result).collect())
    }

    async fn call<R: Request>(&self, request: &R, version: i16) -> Result<R::Response, ControllerError> {
        self.link.call(&self.controller, request, version, ATTEMPT_TIMEOUT).await
    }
}

fn check(error_code: i16) -> Result<(), RemoteError> {
    match ErrorCode::from_i16(error_code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(()),
        ErrorCode::NotController => Err(ControllerError::NotController.into()),
        ErrorCode::RequestTimedOut => Err(ControllerError::TimedOut.into()),
        code => Err(RemoteError::Refused(code)),
    }
}

fn uuids(directories: &[DirectoryId]) -> Vec<Uuid> {
    directories.iter().map(|directory| Uuid(directory.0)).collect()
}

fn by_directory(replicas: &[(TopicId, PartitionIndex, DirectoryId)]) -> Vec<DirectoryData> {
    let mut grouped: BTreeMap<DirectoryId, BTreeMap<TopicId, Vec<PartitionData>>> = BTreeMap::new();
    for (topic, index, directory) in replicas {
        let partition = PartitionData { partition_index: index.get(), ..PartitionData::default() };
        grouped.entry(*directory).or_default().entry(*topic).or_default().push(partition);
    }
    let topic = |(id, partitions): (TopicId, _)| TopicData { topic_id: Uuid(id.0), partitions, ..TopicData::default() };
    let directories = grouped.into_iter().map(|(id, topics)| DirectoryData {
        id: Uuid(id.0),
        topics: topics.into_iter().map(topic).collect(),
        ..DirectoryData::default()
    });
    directories.collect()
}
