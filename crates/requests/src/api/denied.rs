//! The responses to requests that need a permission on the cluster and are refused as a whole.

use milena_client::wire::Request;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::*;
use milena_support::CollectByInsert;

/// A request of a `cluster` row of the API table.
pub(super) trait Denied: Request {
    fn denied(self, version: i16, refusal: Refusal) -> Self::Response;
}

/// For responses with a top-level error code, and with a message in the named field.
macro_rules! top_level {
    ($($request:path $(=> $message:ident)?;)*) => {$(
        impl Denied for $request {
            fn denied(self, _version: i16, refusal: Refusal) -> Self::Response {
                type Response = <$request as Request>::Response;
                Response { error_code: refusal.error.code(), $($message: refusal.message,)? ..Response::default() }
            }
        }
    )*};
}

top_level! {
    add_raft_voter_request::AddRaftVoterRequest => error_message;
    allocate_producer_ids_request::AllocateProducerIdsRequest;
    alter_partition_reassignments_request::AlterPartitionReassignmentsRequest => error_message;
    alter_partition_request::AlterPartitionRequest;
    assign_replicas_to_dirs_request::AssignReplicasToDirsRequest;
    broker_heartbeat_request::BrokerHeartbeatRequest;
    broker_registration_request::BrokerRegistrationRequest;
    describe_acls_request::DescribeAclsRequest => error_message;
    describe_client_quotas_request::DescribeClientQuotasRequest => error_message;
    describe_log_dirs_request::DescribeLogDirsRequest;
    describe_quorum_request::DescribeQuorumRequest => error_message;
    envelope_request::EnvelopeRequest;
    list_config_resources_request::ListConfigResourcesRequest;
    list_partition_reassignments_request::ListPartitionReassignmentsRequest => error_message;
    remove_raft_voter_request::RemoveRaftVoterRequest => error_message;
    unregister_broker_request::UnregisterBrokerRequest => error_message;
    update_features_request::UpdateFeaturesRequest => error_message;
}

impl Denied for alter_client_quotas_request::AlterClientQuotasRequest {
    fn denied(self, _version: i16, refusal: Refusal) -> Self::Response {
        use alter_client_quotas_response::{AlterClientQuotasResponse, EntityData, EntryData};
        let entries = self.entries.into_iter().map(|asked| {
            let parts = asked.entity.into_iter();
            let parts = parts.map(|part| EntityData { entity_type: part.entity_type, entity_name: part.entity_name, ..Default::default() });
            EntryData {
                error_code: refusal.error.code(),
                error_message: refusal.message.clone(),
                entity: parts.collect(),
                ..Default::default()
            }
        });
        AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() }
    }
}

impl Denied for alter_user_scram_credentials_request::AlterUserScramCredentialsRequest {
    fn denied(self, _version: i16, refusal: Refusal) -> Self::Response {
        use alter_user_scram_credentials_response::{AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult};
        let users = self.deletions.into_iter().map(|asked| asked.name).chain(self.upsertions.into_iter().map(|asked| asked.name));
        let (users, error_code) = (users.collect_by_insert::<std::collections::BTreeSet<_>>(), refusal.error.code());
        let result =
            |user| AlterUserScramCredentialsResult { user, error_code, error_message: refusal.message.clone(), ..Default::default() };
        AlterUserScramCredentialsResponse { results: users.into_iter().map(result).collect(), ..Default::default() }
    }
}

impl Denied for describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest {
    fn denied(self, _version: i16, refusal: Refusal) -> Self::Response {
        use describe_user_scram_credentials_response::{DescribeUserScramCredentialsResponse, DescribeUserScramCredentialsResult};
        let (error_code, error_message) = (refusal.error.code(), refusal.message);
        let result =
            |user| DescribeUserScramCredentialsResult { user, error_code, error_message: error_message.clone(), ..Default::default() };
        let results = self.users.into_iter().flatten().map(|user| result(user.name)).collect();
        DescribeUserScramCredentialsResponse { error_code, error_message, results, ..Default::default() }
    }
}

impl Denied for alter_replica_log_dirs_request::AlterReplicaLogDirsRequest {
    fn denied(self, _version: i16, refusal: Refusal) -> Self::Response {
        use alter_replica_log_dirs_response::{
            AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsResponse,
        };
        let error_code = refusal.error.code();
        let partition = |partition_index| AlterReplicaLogDirPartitionResult { partition_index, error_code, ..Default::default() };
        let results = self.dirs.into_iter().flat_map(|directory| directory.topics).map(|topic| AlterReplicaLogDirTopicResult {
            topic_name: topic.name,
            partitions: topic.partitions.into_iter().map(partition).collect(),
            ..Default::default()
        });
        AlterReplicaLogDirsResponse { results: results.collect(), ..Default::default() }
    }
}

impl Denied for create_acls_request::CreateAclsRequest {
    fn denied(self, _version: i16, refusal: Refusal) -> Self::Response {
        super::create_acls::all_refused(&self, &refusal)
    }
}

impl Denied for delete_acls_request::DeleteAclsRequest {
    fn denied(self, _version: i16, refusal: Refusal) -> Self::Response {
        super::delete_acls::all_refused(&self, &refusal)
    }
}

impl Denied for elect_leaders_request::ElectLeadersRequest {
    fn denied(self, version: i16, refusal: Refusal) -> Self::Response {
        super::elect_leaders::all_refused(version, &self, &refusal)
    }
}
