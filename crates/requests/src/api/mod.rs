//! The one table of what this broker serves: key, handler, permission. Versions come from the fact files, so what is advertised, decoded and
//! dispatched cannot differ; a key without a row is not offered. The schemas also say which kinds of listener serve a key.
//!
//! One file per API key; each only translates between the wire and the rooms that decide.
//!
//! To add an API: its file, its row here, and its case in `tests/it/authorization/cases.rs`.

pub mod access;
mod acls;
mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod add_raft_voter;
mod allocate_producer_ids;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_share_group_offsets;
mod alter_user_scram_credentials;
mod api_versions;
mod as_java;
mod assign_replicas_to_dirs;
pub mod audit;
mod broker_heartbeat;
mod broker_registration;
mod client_listing;
pub mod client_telemetry;
mod config_forwarding;
mod configs;
mod consumer_group_describe;
mod consumer_group_heartbeat;
pub mod context;
mod create_acls;
mod create_delegation_token;
mod create_partitions;
mod create_topics;
mod delegation_tokens;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_share_group_offsets;
mod delete_share_group_state;
mod delete_topics;
mod denied;
mod describe_acls;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
mod describe_delegation_token;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_share_group_offsets;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
mod elect_leaders;
mod end_txn;
mod envelope;
pub mod errors;
mod expire_delegation_token;
pub mod fenced;
mod find_coordinator;
mod forwarding;
mod get_telemetry_subscriptions;
pub mod health_report;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod initialize_share_group_state;
mod join_group;
pub mod leader_hint;
mod leave_group;
pub mod limits;
pub mod link_extension;
mod list_config_resources;
mod list_groups;
pub mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod live_seek;
pub mod metadata;
pub mod offset_commit;
mod offset_delete;
mod offset_fetch;
pub mod offset_for_leader_epoch;
mod operations;
mod peer_extension;
mod push_telemetry;
mod quorum_leader;
pub mod quotas;
mod read_share_group_state;
mod read_share_group_state_summary;
pub mod refused_batches;
mod remove_raft_voter;
mod removed_records;
mod renew_delegation_token;
mod repeats;
pub mod request_kind;
mod sasl_authenticate;
mod sasl_handshake;
pub mod schema_validation;
mod share_acknowledge;
mod share_acknowledgements;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod share_groups;
mod share_state;
mod storage_extension;
mod streams_group_describe;
mod streams_group_heartbeat;
mod sync_group;
mod topics_extension;
mod txn_offset_commit;
mod unregister_broker;
mod update_features;
mod write_share_group_state;
mod write_txn_markers;

use std::future::Future;
use std::pin::{Pin, pin};

use milena_protocol::api::ApiKey;
use milena_protocol::enums::{AclOperation, AclResourceType};
use milena_protocol::messages::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use milena_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnRequest;
use milena_protocol::messages::add_raft_voter_request::AddRaftVoterRequest;
use milena_protocol::messages::allocate_producer_ids_request::AllocateProducerIdsRequest;
use milena_protocol::messages::alter_client_quotas_request::AlterClientQuotasRequest;
use milena_protocol::messages::alter_configs_request::AlterConfigsRequest;
use milena_protocol::messages::alter_partition_reassignments_request::AlterPartitionReassignmentsRequest;
use milena_protocol::messages::alter_partition_request::AlterPartitionRequest;
use milena_protocol::messages::alter_replica_log_dirs_request::AlterReplicaLogDirsRequest;
use milena_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequest;
use milena_protocol::messages::alter_user_scram_credentials_request::AlterUserScramCredentialsRequest;
use milena_protocol::messages::assign_replicas_to_dirs_request::AssignReplicasToDirsRequest;
use milena_protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use milena_protocol::messages::broker_registration_request::BrokerRegistrationRequest;
use milena_protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use milena_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use milena_protocol::messages::create_acls_request::CreateAclsRequest;
use milena_protocol::messages::create_delegation_token_request::CreateDelegationTokenRequest;
use milena_protocol::messages::create_partitions_request::CreatePartitionsRequest;
use milena_protocol::messages::create_topics_request::CreateTopicsRequest;
use milena_protocol::messages::delete_acls_request::DeleteAclsRequest;
use milena_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use milena_protocol::messages::delete_records_request::DeleteRecordsRequest;
use milena_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest;
use milena_protocol::messages::delete_share_group_state_request::DeleteShareGroupStateRequest;
use milena_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use milena_protocol::messages::describe_acls_request::DescribeAclsRequest;
use milena_protocol::messages::describe_client_quotas_request::DescribeClientQuotasRequest;
use milena_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use milena_protocol::messages::describe_configs_request::DescribeConfigsRequest;
use milena_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenRequest;
use milena_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use milena_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use milena_protocol::messages::describe_producers_request::DescribeProducersRequest;
use milena_protocol::messages::describe_quorum_request::DescribeQuorumRequest;
use milena_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequest;
use milena_protocol::messages::describe_topic_partitions_request::DescribeTopicPartitionsRequest;
use milena_protocol::messages::describe_transactions_request::DescribeTransactionsRequest;
use milena_protocol::messages::describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest;
use milena_protocol::messages::elect_leaders_request::ElectLeadersRequest;
use milena_protocol::messages::end_txn_request::EndTxnRequest;
use milena_protocol::messages::envelope_request::EnvelopeRequest;
use milena_protocol::messages::expire_delegation_token_request::ExpireDelegationTokenRequest;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest;
use milena_protocol::messages::heartbeat_request::HeartbeatRequest;
use milena_protocol::messages::incremental_alter_configs_request::IncrementalAlterConfigsRequest;
use milena_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use milena_protocol::messages::initialize_share_group_state_request::InitializeShareGroupStateRequest;
use milena_protocol::messages::join_group_request::JoinGroupRequest;
use milena_protocol::messages::leave_group_request::LeaveGroupRequest;
use milena_protocol::messages::list_config_resources_request::ListConfigResourcesRequest;
use milena_protocol::messages::list_groups_request::ListGroupsRequest;
use milena_protocol::messages::list_offsets_request::ListOffsetsRequest;
use milena_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use milena_protocol::messages::list_transactions_request::ListTransactionsRequest;
use milena_protocol::messages::metadata_request::MetadataRequest;
use milena_protocol::messages::offset_commit_request::OffsetCommitRequest;
use milena_protocol::messages::offset_delete_request::OffsetDeleteRequest;
use milena_protocol::messages::offset_fetch_request::OffsetFetchRequest;
use milena_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderEpochRequest;
use milena_protocol::messages::push_telemetry_request::PushTelemetryRequest;
use milena_protocol::messages::read_share_group_state_request::ReadShareGroupStateRequest;
use milena_protocol::messages::read_share_group_state_summary_request::ReadShareGroupStateSummaryRequest;
use milena_protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use milena_protocol::messages::renew_delegation_token_request::RenewDelegationTokenRequest;
use milena_protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use milena_protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use milena_protocol::messages::share_acknowledge_request::ShareAcknowledgeRequest;
use milena_protocol::messages::share_fetch_request::ShareFetchRequest;
use milena_protocol::messages::share_group_describe_request::ShareGroupDescribeRequest;
use milena_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use milena_protocol::messages::streams_group_describe_request::StreamsGroupDescribeRequest;
use milena_protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;
use milena_protocol::messages::sync_group_request::SyncGroupRequest;
use milena_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequest;
use milena_protocol::messages::unregister_broker_request::UnregisterBrokerRequest;
use milena_protocol::messages::update_features_request::UpdateFeaturesRequest;
use milena_protocol::messages::write_share_group_state_request::WriteShareGroupStateRequest;
use milena_protocol::messages::write_txn_markers_request::WriteTxnMarkersRequest;
use milena_protocol::{DecodeError, EncodeError, Encoder};

use self::access::Resource;
use self::denied::Denied;
use crate::api::context::{Context, ListenerKind};

/// Why a request has no reply; its connection ends.
#[derive(Debug, thiserror::Error)]
pub enum HandleError {
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error(transparent)]
    Encode(#[from] EncodeError),
}

type Handling<'a> = Pin<Box<dyn Future<Output = Result<(), HandleError>> + Send + 'a>>;

/// Decodes the body, decides, and writes the response's body. Called when the connection owes no earlier response.
pub(crate) type Serve = for<'a> fn(&'a Context<'a>, &'a [u8], &'a mut Encoder) -> Handling<'a>;

/// What a principal needs in order to use an API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission {
    /// No ACL.
    Open,
    /// This operation on the cluster. The table checks it before the handler runs.
    Cluster(AclOperation),
    /// These operations on the resources that the request names. The handler checks them, because each resource fails alone.
    Each(&'static [(AclOperation, AclResourceType)]),
}

/// One served API.
struct Entry {
    key: ApiKey,
    permission: Permission,
    /// It is a `changing` row.
    is_audited: bool,
    /// `None` for Produce and Fetch, whose `begin` and `finish` the connection calls by name.
    serve: Option<Serve>,
}

/// `open()`, `cluster(Alter)` or `each(Read Group, Read Topic)`.
macro_rules! permission {
    (open()) => {
        Permission::Open
    };
    (cluster($operation:ident)) => {
        Permission::Cluster(AclOperation::$operation)
    };
    (each($($operation:ident $kind:ident),+)) => {
        Permission::Each(&[$((AclOperation::$operation, AclResourceType::$kind)),+])
    };
}

/// Calls the handler, unless the caller lacks the row's permission on the cluster.
macro_rules! guarded {
    ($context:ident, $module:ident, $request:ident, cluster($operation:ident)) => {
        async move {
            match $context.authorize(AclOperation::$operation, Resource::CLUSTER) {
                Ok(()) => $module::handle($context, $request).await,
                Err(refusal) => $request.denied($context.version, refusal),
            }
        }
    };
    ($context:ident, $module:ident, $request:ident, $($other:tt)+) => {
        $module::handle($context, $request)
    };
}

/// A row whose file has `handle(&Context, Request) -> Response`. It ends with `exempt` if nodes send the request to each other, or
/// if the response has no throttle time; the request quota then applies only to callers without ClusterAction.
macro_rules! single {
    (@throttle $context:ident, $response:ident) => {{
        let mut response = $response;
        response.throttle_time_ms = $context.throttle(response.throttle_time_ms);
        response
    }};
    (@throttle $context:ident, $response:ident, exempt) => {{
        $context.end_exempt();
        $response
    }};
    ($key:ident, $module:ident, $request:path, $kind:ident $details:tt $(, $exempt:ident)?) => {
        Entry {
            key: ApiKey::$key,
            permission: permission!($kind $details),
            is_audited: false,
            serve: Some(|context, body, encoder| {
                Box::pin(async move {
                    let request = <$request>::decode(&mut limits::cursor(context.node, body), context.version)?;
                    let response = context.timed(pin!(guarded!(context, $module, request, $kind $details))).await;
                    single!(@throttle context, response $(, $exempt)?).encode(encoder, context.version)?;
                    Ok(())
                })
            }),
        }
    };
}

/// As `single`, for a request that the audit log records (`audit`).
macro_rules! changing {
    ($key:ident, $module:ident, $request:path, $kind:ident $details:tt $(, $exempt:ident)?) => {
        Entry {
            key: ApiKey::$key,
            permission: permission!($kind $details),
            is_audited: true,
            serve: Some(|context, body, encoder| {
                Box::pin(async move {
                    let request = <$request>::decode(&mut limits::cursor(context.node, body), context.version)?;
                    let handle = |request: $request| guarded!(context, $module, request, $kind $details);
                    let response = context.timed(pin!(audit::around(context, request, handle))).await;
                    single!(@throttle context, response $(, $exempt)?).encode(encoder, context.version)?;
                    Ok(())
                })
            }),
        }
    };
}

/// By rising key.
static TABLE: &[Entry] = &[
    Entry { key: ApiKey::Produce, permission: permission!(each(Write Topic, Write TransactionalId)), is_audited: false, serve: None },
    Entry { key: ApiKey::Fetch, permission: permission!(each(Read Topic, ClusterAction Cluster)), is_audited: false, serve: None },
    single!(ListOffsets, list_offsets, ListOffsetsRequest, each(Describe Topic)),
    single!(Metadata, metadata, MetadataRequest, each(Describe Topic)),
    single!(OffsetCommit, offset_commit, OffsetCommitRequest, each(Read Group, Read Topic)),
    single!(OffsetFetch, offset_fetch, OffsetFetchRequest, each(Describe Group, Describe Topic)),
    single!(FindCoordinator, find_coordinator, FindCoordinatorRequest, each(Describe Group, Describe TransactionalId)),
    single!(JoinGroup, join_group, JoinGroupRequest, each(Read Group)),
    single!(Heartbeat, heartbeat, HeartbeatRequest, each(Read Group)),
    single!(LeaveGroup, leave_group, LeaveGroupRequest, each(Read Group)),
    single!(SyncGroup, sync_group, SyncGroupRequest, each(Read Group)),
    single!(DescribeGroups, describe_groups, DescribeGroupsRequest, each(Describe Group)),
    single!(ListGroups, list_groups, ListGroupsRequest, each(Describe Group)),
    single!(SaslHandshake, sasl_handshake, SaslHandshakeRequest, open(), exempt),
    Entry {
        key: ApiKey::ApiVersions,
        permission: permission!(open()),
        is_audited: false,
        // Its own row, because it also answers versions that do not exist.
        serve: Some(|context, body, encoder| Box::pin(async move { api_versions::answer(context, body, encoder) })),
    },
    changing!(CreateTopics, create_topics, CreateTopicsRequest, each(Create Topic)),
    changing!(DeleteTopics, delete_topics, DeleteTopicsRequest, each(Delete Topic)),
    changing!(DeleteRecords, delete_records, DeleteRecordsRequest, each(Delete Topic)),
    single!(InitProducerId, init_producer_id, InitProducerIdRequest, each(Write Topic, Write TransactionalId)),
    single!(OffsetForLeaderEpoch, offset_for_leader_epoch, OffsetForLeaderEpochRequest, each(Describe Topic)),
    single!(AddPartitionsToTxn, add_partitions_to_txn, AddPartitionsToTxnRequest, each(Write TransactionalId, Write Topic, ClusterAction Cluster)),
    single!(AddOffsetsToTxn, add_offsets_to_txn, AddOffsetsToTxnRequest, each(Write TransactionalId, Read Group)),
    single!(EndTxn, end_txn, EndTxnRequest, each(Write TransactionalId)),
    changing!(WriteTxnMarkers, write_txn_markers, WriteTxnMarkersRequest, each(ClusterAction Cluster), exempt),
    single!(TxnOffsetCommit, txn_offset_commit, TxnOffsetCommitRequest, each(Write TransactionalId, Read Group, Read Topic)),
    single!(DescribeAcls, describe_acls, DescribeAclsRequest, cluster(Describe)),
    changing!(CreateAcls, create_acls, CreateAclsRequest, cluster(Alter)),
    changing!(DeleteAcls, delete_acls, DeleteAclsRequest, cluster(Alter)),
    single!(DescribeConfigs, describe_configs, DescribeConfigsRequest, each(DescribeConfigs Topic, DescribeConfigs Group, DescribeConfigs Cluster)),
    changing!(AlterConfigs, alter_configs, AlterConfigsRequest, each(AlterConfigs Topic, AlterConfigs Group, AlterConfigs Cluster)),
    changing!(AlterReplicaLogDirs, alter_replica_log_dirs, AlterReplicaLogDirsRequest, cluster(Alter)),
    single!(DescribeLogDirs, describe_log_dirs, DescribeLogDirsRequest, cluster(Describe)),
    single!(SaslAuthenticate, sasl_authenticate, SaslAuthenticateRequest, open(), exempt),
    changing!(CreatePartitions, create_partitions, CreatePartitionsRequest, each(Alter Topic)),
    changing!(CreateDelegationToken, create_delegation_token, CreateDelegationTokenRequest, each(CreateTokens User)),
    changing!(RenewDelegationToken, renew_delegation_token, RenewDelegationTokenRequest, open()),
    changing!(ExpireDelegationToken, expire_delegation_token, ExpireDelegationTokenRequest, open()),
    single!(DescribeDelegationToken, describe_delegation_token, DescribeDelegationTokenRequest, each(Describe DelegationToken, DescribeTokens User)),
    changing!(DeleteGroups, delete_groups, DeleteGroupsRequest, each(Delete Group)),
    changing!(ElectLeaders, elect_leaders, ElectLeadersRequest, cluster(Alter)),
    changing!(IncrementalAlterConfigs, incremental_alter_configs, IncrementalAlterConfigsRequest, each(AlterConfigs Topic, AlterConfigs Group, AlterConfigs Cluster)),
    changing!(AlterPartitionReassignments, alter_partition_reassignments, AlterPartitionReassignmentsRequest, cluster(Alter)),
    single!(ListPartitionReassignments, list_partition_reassignments, ListPartitionReassignmentsRequest, cluster(Describe)),
    changing!(OffsetDelete, offset_delete, OffsetDeleteRequest, each(Delete Group, Read Topic)),
    single!(DescribeClientQuotas, describe_client_quotas, DescribeClientQuotasRequest, cluster(DescribeConfigs)),
    changing!(AlterClientQuotas, alter_client_quotas, AlterClientQuotasRequest, cluster(AlterConfigs)),
    single!(DescribeUserScramCredentials, describe_user_scram_credentials, DescribeUserScramCredentialsRequest, cluster(Describe)),
    changing!(AlterUserScramCredentials, alter_user_scram_credentials, AlterUserScramCredentialsRequest, cluster(Alter)),
    single!(DescribeQuorum, describe_quorum, DescribeQuorumRequest, cluster(Describe), exempt),
    single!(AlterPartition, alter_partition, AlterPartitionRequest, cluster(ClusterAction), exempt),
    changing!(UpdateFeatures, update_features, UpdateFeaturesRequest, cluster(Alter)),
    single!(Envelope, envelope, EnvelopeRequest, cluster(ClusterAction), exempt),
    single!(DescribeCluster, describe_cluster, DescribeClusterRequest, open()),
    single!(DescribeProducers, describe_producers, DescribeProducersRequest, each(Read Topic)),
    single!(BrokerRegistration, broker_registration, BrokerRegistrationRequest, cluster(ClusterAction), exempt),
    single!(BrokerHeartbeat, broker_heartbeat, BrokerHeartbeatRequest, cluster(ClusterAction), exempt),
    changing!(UnregisterBroker, unregister_broker, UnregisterBrokerRequest, cluster(Alter)),
    single!(DescribeTransactions, describe_transactions, DescribeTransactionsRequest, each(Describe TransactionalId)),
    single!(ListTransactions, list_transactions, ListTransactionsRequest, each(Describe TransactionalId)),
    single!(AllocateProducerIds, allocate_producer_ids, AllocateProducerIdsRequest, cluster(ClusterAction), exempt),
    single!(ConsumerGroupHeartbeat, consumer_group_heartbeat, ConsumerGroupHeartbeatRequest, each(Read Group, Describe Topic)),
    single!(ConsumerGroupDescribe, consumer_group_describe, ConsumerGroupDescribeRequest, each(Describe Group, Describe Topic)),
    single!(GetTelemetrySubscriptions, get_telemetry_subscriptions, GetTelemetrySubscriptionsRequest, open()),
    single!(PushTelemetry, push_telemetry, PushTelemetryRequest, open()),
    single!(AssignReplicasToDirs, assign_replicas_to_dirs, AssignReplicasToDirsRequest, cluster(ClusterAction), exempt),
    single!(ListConfigResources, list_config_resources, ListConfigResourcesRequest, cluster(DescribeConfigs)),
    single!(DescribeTopicPartitions, describe_topic_partitions, DescribeTopicPartitionsRequest, each(Describe Topic)),
    single!(ShareGroupHeartbeat, share_group_heartbeat, ShareGroupHeartbeatRequest, each(Read Group, Describe Topic)),
    single!(ShareGroupDescribe, share_group_describe, ShareGroupDescribeRequest, each(Describe Group, Describe Topic)),
    single!(ShareFetch, share_fetch, ShareFetchRequest, each(Read Group, Read Topic)),
    single!(ShareAcknowledge, share_acknowledge, ShareAcknowledgeRequest, each(Read Group, Read Topic)),
    changing!(AddRaftVoter, add_raft_voter, AddRaftVoterRequest, cluster(Alter)),
    changing!(RemoveRaftVoter, remove_raft_voter, RemoveRaftVoterRequest, cluster(Alter)),
    single!(InitializeShareGroupState, initialize_share_group_state, InitializeShareGroupStateRequest, cluster(ClusterAction), exempt),
    single!(ReadShareGroupState, read_share_group_state, ReadShareGroupStateRequest, cluster(ClusterAction), exempt),
    single!(WriteShareGroupState, write_share_group_state, WriteShareGroupStateRequest, cluster(ClusterAction), exempt),
    single!(DeleteShareGroupState, delete_share_group_state, DeleteShareGroupStateRequest, cluster(ClusterAction), exempt),
    single!(ReadShareGroupStateSummary, read_share_group_state_summary, ReadShareGroupStateSummaryRequest, cluster(ClusterAction), exempt),
    single!(StreamsGroupHeartbeat, streams_group_heartbeat, StreamsGroupHeartbeatRequest, each(Read Group, Describe Topic, Create Topic)),
    single!(StreamsGroupDescribe, streams_group_describe, StreamsGroupDescribeRequest, each(Describe Group, Describe Topic)),
    single!(DescribeShareGroupOffsets, describe_share_group_offsets, DescribeShareGroupOffsetsRequest, each(Describe Group, Describe Topic)),
    changing!(AlterShareGroupOffsets, alter_share_group_offsets, AlterShareGroupOffsetsRequest, each(Read Group, Read Topic)),
    changing!(DeleteShareGroupOffsets, delete_share_group_offsets, DeleteShareGroupOffsetsRequest, each(Delete Group, Read Topic)),
];

/// What broker listeners serve, by rising key.
pub fn served() -> impl Iterator<Item = ApiKey> {
    served_on(ListenerKind::Broker)
}

/// Every API that a broker or controller listener serves, with its permission, by rising key.
pub fn permissions() -> impl Iterator<Item = (ApiKey, Permission)> {
    TABLE.iter().map(|row| (row.key, row.permission))
}

/// The APIs whose requests the audit log records as changes, by rising key.
#[doc(hidden)]
pub fn audited() -> impl Iterator<Item = ApiKey> {
    TABLE.iter().filter(|row| row.is_audited).map(|row| row.key)
}

fn served_on(kind: ListenerKind) -> impl Iterator<Item = ApiKey> {
    TABLE.iter().filter(move |row| row.is_served_on(kind)).map(|row| row.key)
}

/// `None` if the listener does not serve the API, or the API is pipelined.
pub fn handler(key: ApiKey, kind: ListenerKind) -> Option<Serve> {
    let row = TABLE.binary_search_by_key(&key.code(), |row| row.key.code()).ok().and_then(|place| TABLE.get(place));
    row.filter(|row| row.is_served_on(kind)).and_then(|row| row.serve)
}

impl Entry {
    fn is_served_on(&self, kind: ListenerKind) -> bool {
        let info = milena_protocol::api::info(self.key);
        match kind {
            ListenerKind::Broker => info.broker,
            // Kafka's controllers replicate with Fetch; Milena's have their own requests.
            ListenerKind::Controller => info.controller && self.serve.is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted() {
        assert!(TABLE.is_sorted_by(|a, b| a.key.code() < b.key.code()));
    }
}
