//! Pairs each request type with its response type.
#![expect(missing_docs, reason = "this file predates the lint")]

use milena_protocol::messages;
use milena_protocol::{ApiKey, Cursor, DecodeError, EncodeError, Encoder};

/// A request of the protocol.
pub trait Request {
    const KEY: ApiKey;
    /// The newest version of the message, stable or not.
    const HIGHEST: i16;
    type Response;

    fn encode(&self, out: &mut Encoder, version: i16) -> Result<(), EncodeError>;
    fn decode_response(cursor: &mut Cursor<'_>, version: i16) -> Result<Self::Response, DecodeError>;

    /// How long the client is to send nothing on this connection (KIP-219); 0 if the response has no such field.
    fn throttle_time_ms(_response: &Self::Response) -> i32 {
        0
    }
}

/// Limits `highest` to the versions of `key` that the client implements, which are those of Kafka 4.3.
pub const fn implemented_up_to(key: ApiKey, highest: i16) -> i16 {
    match key {
        ApiKey::ApiVersions => 4,
        ApiKey::DeleteGroups => 2,
        ApiKey::StreamsGroupDescribe | ApiKey::StreamsGroupHeartbeat => 0,
        ApiKey::TxnOffsetCommit => 5,
        _ => highest,
    }
}

macro_rules! throttle_time {
    () => {
        fn throttle_time_ms(response: &Self::Response) -> i32 {
            response.throttle_time_ms
        }
    };
    (unthrottled) => {};
}

macro_rules! answered {
    ($($request_module:ident :: $request:ident => $response_module:ident :: $response:ident $($unthrottled:ident)?),* $(,)?) => {
        $(
            impl Request for messages::$request_module::$request {
                const KEY: ApiKey = Self::KEY;
                const HIGHEST: i16 = implemented_up_to(Self::KEY, Self::HIGHEST);
                type Response = messages::$response_module::$response;

                fn encode(&self, out: &mut Encoder, version: i16) -> Result<(), EncodeError> {
                    Self::encode(self, out, version)
                }

                fn decode_response(cursor: &mut Cursor<'_>, version: i16) -> Result<Self::Response, DecodeError> {
                    Self::Response::decode(cursor, version)
                }

                throttle_time!($($unthrottled)?);
            }
        )*
    };
}

answered! {
    produce_request::ProduceRequest => produce_response::ProduceResponse,
    fetch_request::FetchRequest => fetch_response::FetchResponse,
    list_offsets_request::ListOffsetsRequest => list_offsets_response::ListOffsetsResponse,
    metadata_request::MetadataRequest => metadata_response::MetadataResponse,
    offset_commit_request::OffsetCommitRequest => offset_commit_response::OffsetCommitResponse,
    offset_fetch_request::OffsetFetchRequest => offset_fetch_response::OffsetFetchResponse,
    find_coordinator_request::FindCoordinatorRequest => find_coordinator_response::FindCoordinatorResponse,
    join_group_request::JoinGroupRequest => join_group_response::JoinGroupResponse,
    heartbeat_request::HeartbeatRequest => heartbeat_response::HeartbeatResponse,
    leave_group_request::LeaveGroupRequest => leave_group_response::LeaveGroupResponse,
    sync_group_request::SyncGroupRequest => sync_group_response::SyncGroupResponse,
    describe_groups_request::DescribeGroupsRequest => describe_groups_response::DescribeGroupsResponse,
    list_groups_request::ListGroupsRequest => list_groups_response::ListGroupsResponse,
    sasl_handshake_request::SaslHandshakeRequest => sasl_handshake_response::SaslHandshakeResponse unthrottled,
    api_versions_request::ApiVersionsRequest => api_versions_response::ApiVersionsResponse,
    create_topics_request::CreateTopicsRequest => create_topics_response::CreateTopicsResponse,
    delete_topics_request::DeleteTopicsRequest => delete_topics_response::DeleteTopicsResponse,
    delete_records_request::DeleteRecordsRequest => delete_records_response::DeleteRecordsResponse,
    init_producer_id_request::InitProducerIdRequest => init_producer_id_response::InitProducerIdResponse,
    offset_for_leader_epoch_request::OffsetForLeaderEpochRequest => offset_for_leader_epoch_response::OffsetForLeaderEpochResponse,
    add_partitions_to_txn_request::AddPartitionsToTxnRequest => add_partitions_to_txn_response::AddPartitionsToTxnResponse,
    add_offsets_to_txn_request::AddOffsetsToTxnRequest => add_offsets_to_txn_response::AddOffsetsToTxnResponse,
    end_txn_request::EndTxnRequest => end_txn_response::EndTxnResponse,
    write_txn_markers_request::WriteTxnMarkersRequest => write_txn_markers_response::WriteTxnMarkersResponse unthrottled,
    txn_offset_commit_request::TxnOffsetCommitRequest => txn_offset_commit_response::TxnOffsetCommitResponse,
    describe_acls_request::DescribeAclsRequest => describe_acls_response::DescribeAclsResponse,
    create_acls_request::CreateAclsRequest => create_acls_response::CreateAclsResponse,
    delete_acls_request::DeleteAclsRequest => delete_acls_response::DeleteAclsResponse,
    describe_configs_request::DescribeConfigsRequest => describe_configs_response::DescribeConfigsResponse,
    alter_configs_request::AlterConfigsRequest => alter_configs_response::AlterConfigsResponse,
    alter_replica_log_dirs_request::AlterReplicaLogDirsRequest => alter_replica_log_dirs_response::AlterReplicaLogDirsResponse,
    describe_log_dirs_request::DescribeLogDirsRequest => describe_log_dirs_response::DescribeLogDirsResponse,
    sasl_authenticate_request::SaslAuthenticateRequest => sasl_authenticate_response::SaslAuthenticateResponse unthrottled,
    create_partitions_request::CreatePartitionsRequest => create_partitions_response::CreatePartitionsResponse,
    create_delegation_token_request::CreateDelegationTokenRequest => create_delegation_token_response::CreateDelegationTokenResponse,
    renew_delegation_token_request::RenewDelegationTokenRequest => renew_delegation_token_response::RenewDelegationTokenResponse,
    expire_delegation_token_request::ExpireDelegationTokenRequest => expire_delegation_token_response::ExpireDelegationTokenResponse,
    describe_delegation_token_request::DescribeDelegationTokenRequest => describe_delegation_token_response::DescribeDelegationTokenResponse,
    delete_groups_request::DeleteGroupsRequest => delete_groups_response::DeleteGroupsResponse,
    elect_leaders_request::ElectLeadersRequest => elect_leaders_response::ElectLeadersResponse,
    incremental_alter_configs_request::IncrementalAlterConfigsRequest => incremental_alter_configs_response::IncrementalAlterConfigsResponse,
    alter_partition_reassignments_request::AlterPartitionReassignmentsRequest => alter_partition_reassignments_response::AlterPartitionReassignmentsResponse,
    list_partition_reassignments_request::ListPartitionReassignmentsRequest => list_partition_reassignments_response::ListPartitionReassignmentsResponse,
    offset_delete_request::OffsetDeleteRequest => offset_delete_response::OffsetDeleteResponse,
    describe_client_quotas_request::DescribeClientQuotasRequest => describe_client_quotas_response::DescribeClientQuotasResponse,
    alter_client_quotas_request::AlterClientQuotasRequest => alter_client_quotas_response::AlterClientQuotasResponse,
    describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest => describe_user_scram_credentials_response::DescribeUserScramCredentialsResponse,
    alter_user_scram_credentials_request::AlterUserScramCredentialsRequest => alter_user_scram_credentials_response::AlterUserScramCredentialsResponse,
    vote_request::VoteRequest => vote_response::VoteResponse unthrottled,
    begin_quorum_epoch_request::BeginQuorumEpochRequest => begin_quorum_epoch_response::BeginQuorumEpochResponse unthrottled,
    end_quorum_epoch_request::EndQuorumEpochRequest => end_quorum_epoch_response::EndQuorumEpochResponse unthrottled,
    describe_quorum_request::DescribeQuorumRequest => describe_quorum_response::DescribeQuorumResponse unthrottled,
    alter_partition_request::AlterPartitionRequest => alter_partition_response::AlterPartitionResponse,
    update_features_request::UpdateFeaturesRequest => update_features_response::UpdateFeaturesResponse,
    envelope_request::EnvelopeRequest => envelope_response::EnvelopeResponse unthrottled,
    fetch_snapshot_request::FetchSnapshotRequest => fetch_snapshot_response::FetchSnapshotResponse,
    describe_cluster_request::DescribeClusterRequest => describe_cluster_response::DescribeClusterResponse,
    describe_producers_request::DescribeProducersRequest => describe_producers_response::DescribeProducersResponse,
    broker_registration_request::BrokerRegistrationRequest => broker_registration_response::BrokerRegistrationResponse,
    broker_heartbeat_request::BrokerHeartbeatRequest => broker_heartbeat_response::BrokerHeartbeatResponse,
    unregister_broker_request::UnregisterBrokerRequest => unregister_broker_response::UnregisterBrokerResponse,
    describe_transactions_request::DescribeTransactionsRequest => describe_transactions_response::DescribeTransactionsResponse,
    list_transactions_request::ListTransactionsRequest => list_transactions_response::ListTransactionsResponse,
    allocate_producer_ids_request::AllocateProducerIdsRequest => allocate_producer_ids_response::AllocateProducerIdsResponse,
    consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest => consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse,
    consumer_group_describe_request::ConsumerGroupDescribeRequest => consumer_group_describe_response::ConsumerGroupDescribeResponse,
    controller_registration_request::ControllerRegistrationRequest => controller_registration_response::ControllerRegistrationResponse,
    get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest => get_telemetry_subscriptions_response::GetTelemetrySubscriptionsResponse,
    push_telemetry_request::PushTelemetryRequest => push_telemetry_response::PushTelemetryResponse,
    assign_replicas_to_dirs_request::AssignReplicasToDirsRequest => assign_replicas_to_dirs_response::AssignReplicasToDirsResponse,
    list_config_resources_request::ListConfigResourcesRequest => list_config_resources_response::ListConfigResourcesResponse,
    describe_topic_partitions_request::DescribeTopicPartitionsRequest => describe_topic_partitions_response::DescribeTopicPartitionsResponse,
    share_group_heartbeat_request::ShareGroupHeartbeatRequest => share_group_heartbeat_response::ShareGroupHeartbeatResponse,
    share_group_describe_request::ShareGroupDescribeRequest => share_group_describe_response::ShareGroupDescribeResponse,
    share_fetch_request::ShareFetchRequest => share_fetch_response::ShareFetchResponse,
    share_acknowledge_request::ShareAcknowledgeRequest => share_acknowledge_response::ShareAcknowledgeResponse,
    add_raft_voter_request::AddRaftVoterRequest => add_raft_voter_response::AddRaftVoterResponse,
    remove_raft_voter_request::RemoveRaftVoterRequest => remove_raft_voter_response::RemoveRaftVoterResponse,
    update_raft_voter_request::UpdateRaftVoterRequest => update_raft_voter_response::UpdateRaftVoterResponse,
    initialize_share_group_state_request::InitializeShareGroupStateRequest => initialize_share_group_state_response::InitializeShareGroupStateResponse unthrottled,
    read_share_group_state_request::ReadShareGroupStateRequest => read_share_group_state_response::ReadShareGroupStateResponse unthrottled,
    write_share_group_state_request::WriteShareGroupStateRequest => write_share_group_state_response::WriteShareGroupStateResponse unthrottled,
    delete_share_group_state_request::DeleteShareGroupStateRequest => delete_share_group_state_response::DeleteShareGroupStateResponse unthrottled,
    read_share_group_state_summary_request::ReadShareGroupStateSummaryRequest => read_share_group_state_summary_response::ReadShareGroupStateSummaryResponse unthrottled,
    streams_group_heartbeat_request::StreamsGroupHeartbeatRequest => streams_group_heartbeat_response::StreamsGroupHeartbeatResponse,
    streams_group_describe_request::StreamsGroupDescribeRequest => streams_group_describe_response::StreamsGroupDescribeResponse,
    describe_share_group_offsets_request::DescribeShareGroupOffsetsRequest => describe_share_group_offsets_response::DescribeShareGroupOffsetsResponse,
    alter_share_group_offsets_request::AlterShareGroupOffsetsRequest => alter_share_group_offsets_response::AlterShareGroupOffsetsResponse,
    delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest => delete_share_group_offsets_response::DeleteShareGroupOffsetsResponse,
}
