//! For each API, requests that would read or change something, and how Kafka refuses them to a client without ACLs.

use milena_protocol::ErrorCode::{
    ClusterAuthorizationFailed, GroupAuthorizationFailed, TopicAuthorizationFailed, TransactionalIdAuthorizationFailed,
};
use milena_protocol::enums::{AclOperation, AclResourceType};
use milena_protocol::messages::*;
use milena_protocol::{AnyRequest, ApiKey, ErrorCode, Uuid};
use milena_testkit::{batches, requests};

use super::{GROUP, TOPIC, TRANSACTIONAL_ID, USER_IP, acl};

#[derive(Debug, Clone, Copy)]
pub(super) enum Expected {
    /// The response has this error, and no other.
    Error(ErrorCode),
    /// The response has no error, and does not contain this text, which it does for a client with the permission.
    Omits(&'static str),
    /// No ACL is needed.
    Served,
}

pub(super) type Case = (AnyRequest, Expected);

/// A request of the API `$key` with these fields set, refused with `$error`.
macro_rules! case {
    ($key:ident { $($field:ident: $value:expr),* $(,)? } => $expected:expr) => {{
        let mut any = AnyRequest::default_of(ApiKey::$key);
        if let AnyRequest::$key(_request) = &mut any {
            $(_request.$field = $value;)*
        }
        (any, Expected::from($expected))
    }};
}

impl From<ErrorCode> for Expected {
    fn from(error: ErrorCode) -> Self {
        Self::Error(error)
    }
}

/// Empty for an API that nobody has written a case for.
pub(super) fn of(key: ApiKey, version: i16, topic_id: Uuid) -> Vec<Case> {
    let all = [
        records(version, topic_id),
        topics(version, topic_id),
        groups(version, topic_id),
        share_groups(topic_id),
        transactions(version),
        configs(),
        cluster(version),
        between_nodes(),
    ];
    all.into_iter().flatten().filter(|(request, _)| request.key() == key).collect()
}

fn topic() -> String {
    TOPIC.to_owned()
}

fn group() -> String {
    GROUP.to_owned()
}

/// `value` in the versions that have its field.
fn only<T: Default>(has_field: bool, value: T) -> T {
    if has_field { value } else { T::default() }
}

fn records(version: i16, topic_id: Uuid) -> Vec<Case> {
    let topic_data: Vec<produce_request::TopicProduceData> =
        one! { name: topic(), topic_id: topic_id, partition_data: one! { records: batches::of_values(0, &[b"forged"]) } };
    let wanted = || vec![fetch_request::FetchTopic { topic_id, ..requests::fetch(TOPIC, 0, 1000).topics.remove(0) }];
    let replica_state = only(version >= 15, fetch_request::ReplicaState { replica_id: 2, ..Default::default() });
    vec![
        case!(Produce { acks: -1, timeout_ms: 1000, topic_data: topic_data } => TopicAuthorizationFailed),
        case!(Fetch { topics: wanted() } => TopicAuthorizationFailed),
        case!(Fetch { topics: wanted(), replica_id: if version < 15 { 2 } else { -1 }, replica_state: replica_state } => TopicAuthorizationFailed),
        case!(ListOffsets { replica_id: -1, topics: one! { name: topic(), partitions: one! { timestamp: -1 } } } => TopicAuthorizationFailed),
        case!(DeleteRecords { topics: one! { name: topic(), partitions: one! { offset: 1 } } } => TopicAuthorizationFailed),
        case!(OffsetForLeaderEpoch { topics: one! { topic: topic(), partitions: one! { leader_epoch: 0 } } } => TopicAuthorizationFailed),
        case!(DescribeProducers { topics: one! { name: topic(), partition_indexes: vec![0] } } => TopicAuthorizationFailed),
        case!(InitProducerId { transactional_id: None } => ClusterAuthorizationFailed),
        case!(InitProducerId { transactional_id: Some(TRANSACTIONAL_ID.to_owned()), transaction_timeout_ms: 1000 } => TransactionalIdAuthorizationFailed),
    ]
}

fn topics(version: i16, topic_id: Uuid) -> Vec<Case> {
    let mut cases = vec![
        case!(Metadata { topics: Some(one! { name: Some(topic()) }) } => TopicAuthorizationFailed),
        case!(Metadata { topics: (version == 0).then(Vec::new) } => Expected::Omits(TOPIC)),
        case!(DescribeTopicPartitions { topics: one! { name: topic() } } => TopicAuthorizationFailed),
        case!(DescribeTopicPartitions {} => Expected::Omits(TOPIC)),
        case!(CreateTopics { topics: requests::create_topic("new", 1, &[]).topics, timeout_ms: 1000 } => TopicAuthorizationFailed),
        case!(CreatePartitions { topics: one! { name: topic(), count: 2, assignments: None }, timeout_ms: 1000 } => TopicAuthorizationFailed),
        case!(DeleteTopics { topic_names: vec![topic()], topics: only(version >= 6, one! { name: Some(topic()) }), timeout_ms: 1000 } => TopicAuthorizationFailed),
    ];
    cases.extend((version >= 6).then(|| case!(DeleteTopics { topics: one! { topic_id: topic_id } } => TopicAuthorizationFailed)));
    cases.extend(
        (version >= 12).then(|| case!(Metadata { topics: Some(one! { name: None, topic_id: topic_id }) } => TopicAuthorizationFailed)),
    );
    cases
}

fn groups(version: i16, topic_id: Uuid) -> Vec<Case> {
    let find = |key_type, key: &str, error: ErrorCode| {
        let (key, keys) = (only(version < 4, key.to_owned()), only(version >= 4, vec![key.to_owned()]));
        case!(FindCoordinator { key_type: key_type, key: key, coordinator_keys: keys } => error)
    };
    let (consumer, range) = (|| "consumer".to_owned(), || "range".to_owned());
    let mut cases = vec![
        find(0, GROUP, GroupAuthorizationFailed),
        case!(JoinGroup { group_id: group(), session_timeout_ms: 10_000, protocol_type: consumer(), protocols: one! { name: range() } } => GroupAuthorizationFailed),
        case!(SyncGroup { group_id: group(), protocol_type: Some(consumer()), protocol_name: Some(range()) } => GroupAuthorizationFailed),
        case!(Heartbeat { group_id: group() } => GroupAuthorizationFailed),
        case!(LeaveGroup { group_id: group(), members: only(version >= 3, one! { member_id: "member".to_owned() }) } => GroupAuthorizationFailed),
        case!(OffsetCommit {
            group_id: group(),
            topics: one! { name: topic(), topic_id: topic_id, partitions: one! { committed_offset: 0 } },
        } => GroupAuthorizationFailed),
        case!(OffsetFetch {
            group_id: only(version < 8, group()),
            topics: Some(only(version < 8, one! { name: topic(), partition_indexes: vec![0] })),
            groups: only(version >= 8, one! { group_id: group(), topics: None }),
        } => GroupAuthorizationFailed),
        case!(OffsetDelete { group_id: group(), topics: one! { name: topic(), partitions: one! { partition_index: 0 } } } => GroupAuthorizationFailed),
        case!(DescribeGroups { groups: vec![group()] } => GroupAuthorizationFailed),
        case!(ListGroups {} => Expected::Omits(GROUP)),
        case!(DeleteGroups { groups_names: vec![group()] } => GroupAuthorizationFailed),
        case!(ConsumerGroupHeartbeat {
            group_id: group(),
            member_id: "member".to_owned(),
            rebalance_timeout_ms: 1000,
            subscribed_topic_names: Some(vec![topic()]),
            topic_partitions: Some(vec![]),
        } => GroupAuthorizationFailed),
        case!(ConsumerGroupDescribe { group_ids: vec![group()] } => GroupAuthorizationFailed),
        case!(StreamsGroupHeartbeat { group_id: group(), member_id: "member".to_owned(), member_epoch: 1 } => GroupAuthorizationFailed),
        case!(StreamsGroupDescribe { group_ids: vec![group()] } => GroupAuthorizationFailed),
    ];
    cases.extend((version >= 1).then(|| find(1, TRANSACTIONAL_ID, TransactionalIdAuthorizationFailed)));
    cases
}

fn transactions(version: i16) -> Vec<Case> {
    let (id, denied) = (|| TRANSACTIONAL_ID.to_owned(), TransactionalIdAuthorizationFailed);
    let partitions = || -> Vec<add_partitions_to_txn_request::AddPartitionsToTxnTopic> {
        one! { name: topic(), partitions: vec![0] }
    };
    vec![
        if version < 4 {
            case!(AddPartitionsToTxn { v3_and_below_transactional_id: id(), v3_and_below_topics: partitions() } => denied)
        } else {
            case!(AddPartitionsToTxn { transactions: one! { transactional_id: id(), topics: partitions() } } => ClusterAuthorizationFailed)
        },
        case!(AddOffsetsToTxn { transactional_id: id(), group_id: group() } => denied),
        case!(EndTxn { transactional_id: id() } => denied),
        case!(TxnOffsetCommit {
            transactional_id: id(),
            group_id: group(),
            topics: one! { name: topic(), partitions: one! { committed_offset: 0 } },
        } => denied),
        case!(WriteTxnMarkers { markers: one! { topics: one! { name: topic(), partition_indexes: vec![0] } } } => ClusterAuthorizationFailed),
        case!(DescribeTransactions { transactional_ids: vec![id()] } => denied),
        case!(ListTransactions {} => Expected::Omits(TRANSACTIONAL_ID)),
    ]
}

fn configs() -> Vec<Case> {
    let resources = [
        (2, TOPIC, "retention.ms", "1", TopicAuthorizationFailed),
        (32, GROUP, "consumer.session.timeout.ms", "50000", GroupAuthorizationFailed),
        (4, "1", "log.cleaner.threads", "2", ClusterAuthorizationFailed),
        (16, "all-clients", "interval.ms", "1000", ClusterAuthorizationFailed),
        (8, "1", "root", "TRACE", ClusterAuthorizationFailed),
    ];
    let mut cases = vec![];
    for (kind, resource, name, value, error) in resources {
        let (resource, name, value) = (|| resource.to_owned(), || name.to_owned(), || Some(value.to_owned()));
        cases.extend([
            case!(DescribeConfigs { resources: one! { resource_type: kind, resource_name: resource(), configuration_keys: None } } => error),
            case!(IncrementalAlterConfigs {
                resources: one! { resource_type: kind, resource_name: resource(), configs: one! { name: name(), value: value() } },
                // Log levels are shared by the tests of this process.
                validate_only: kind == 8,
            } => error),
        ]);
        cases.extend((kind != 8).then(|| {
            case!(AlterConfigs {
                resources: one! { resource_type: kind, resource_name: resource(), configs: one! { name: name(), value: value() } },
            } => error)
        }));
    }
    cases
}

fn cluster(version: i16) -> Vec<Case> {
    let denied = ClusterAuthorizationFailed;
    vec![
        case!(ApiVersions { client_software_name: "test".to_owned(), client_software_version: "1".to_owned() } => Expected::Served),
        case!(DescribeCluster {} => Expected::Served),
        case!(GetTelemetrySubscriptions {} => Expected::Served),
        case!(PushTelemetry {} => Expected::Served),
        case!(DescribeAcls { resource_type_filter: 1, resource_name_filter: None, operation: 1, permission_type: 1 } => denied),
        case!(CreateAcls { creations: vec![acl(USER_IP, AclOperation::All, AclResourceType::Topic, "*")] } => denied),
        case!(DeleteAcls {
            filters: one! {
                resource_type_filter: 2, resource_name_filter: None, principal_filter: None, host_filter: None, operation: 1, permission_type: 1,
            },
        } => denied),
        case!(SaslHandshake { mechanism: "PLAIN".to_owned() } => Expected::Served),
        case!(SaslAuthenticate {} => Expected::Served),
        case!(DescribeUserScramCredentials {} => denied),
        case!(AlterUserScramCredentials {
            upsertions: one! { name: "u".to_owned(), mechanism: 1, iterations: 4096, salt: vec![1].into(), salted_password: vec![1; 32].into() },
        } => denied),
        case!(CreateDelegationToken {} => ErrorCode::DelegationTokenRequestNotAllowed),
        case!(RenewDelegationToken {} => Expected::Served),
        case!(ExpireDelegationToken {} => Expected::Served),
        case!(DescribeDelegationToken {} => ErrorCode::DelegationTokenRequestNotAllowed),
        case!(DescribeClientQuotas {} => denied),
        case!(AlterClientQuotas {
            entries: one! {
                entity: one! { entity_type: "user".to_owned(), entity_name: None },
                ops: one! { key: "producer_byte_rate".to_owned(), value: 1.0 },
            },
        } => denied),
        case!(ListConfigResources {} => denied),
        case!(DescribeLogDirs { topics: None } => if version >= 3 { denied.into() } else { Expected::Omits(TOPIC) }),
        case!(AlterReplicaLogDirs { dirs: one! { path: "/data".to_owned(), topics: one! { name: topic(), partitions: vec![0] } } } => denied),
        case!(ElectLeaders { topic_partitions: Some(one! { topic: topic(), partitions: vec![0] }) } => denied),
        case!(AlterPartitionReassignments { topics: one! { name: topic(), partitions: one! { replicas: Some(vec![1]) } } } => denied),
        case!(ListPartitionReassignments {} => denied),
        case!(UpdateFeatures {
            feature_updates: one! { feature: "group.version".to_owned(), allow_downgrade: version == 0, upgrade_type: 1 + i8::from(version > 0) },
        } => denied),
        case!(UnregisterBroker { broker_id: 1 } => denied),
        case!(DescribeQuorum { topics: one! { topic_name: "__cluster_metadata".to_owned(), partitions: one! { partition_index: 0 } } } => denied),
        case!(AddRaftVoter { cluster_id: None, voter_id: 9, timeout_ms: 100 } => denied),
        case!(RemoveRaftVoter { cluster_id: None, voter_id: 1 } => denied),
    ]
}

fn share_groups(topic_id: Uuid) -> Vec<Case> {
    // The ID of the other cases belongs to a classic group.
    let (group, member) = (|| "workers".to_owned(), || "member".to_owned());
    let (denied, internal) = (GroupAuthorizationFailed, ClusterAuthorizationFailed);
    vec![
        case!(ShareGroupHeartbeat { group_id: group(), member_id: member(), subscribed_topic_names: Some(vec![topic()]) } => denied),
        case!(ShareGroupDescribe { group_ids: vec![group()] } => denied),
        case!(ShareFetch {
            group_id: Some(group()),
            member_id: Some(member()),
            topics: one! { topic_id: topic_id, partitions: one! { partition_index: 0 } },
        } => denied),
        case!(ShareAcknowledge { group_id: Some(group()), member_id: Some(member()), share_session_epoch: 1 } => denied),
        case!(DescribeShareGroupOffsets { groups: one! { group_id: group(), topics: Some(one! { topic_name: topic(), partitions: vec![0] }) } } => denied),
        case!(AlterShareGroupOffsets { group_id: group(), topics: one! { topic_name: topic(), partitions: one! { start_offset: 1 } } } => denied),
        case!(DeleteShareGroupOffsets { group_id: group(), topics: one! { topic_name: topic() } } => denied),
        case!(InitializeShareGroupState { group_id: group(), topics: one! { topic_id: topic_id, partitions: one! { partition: 0 } } } => internal),
        case!(ReadShareGroupState { group_id: group(), topics: one! { topic_id: topic_id, partitions: one! { partition: 0 } } } => internal),
        case!(WriteShareGroupState { group_id: group(), topics: one! { topic_id: topic_id, partitions: one! { partition: 0 } } } => internal),
        case!(DeleteShareGroupState { group_id: group(), topics: one! { topic_id: topic_id, partitions: one! { partition: 0 } } } => internal),
        case!(ReadShareGroupStateSummary { group_id: group(), topics: one! { topic_id: topic_id, partitions: one! { partition: 0 } } } => internal),
    ]
}

fn between_nodes() -> Vec<Case> {
    let denied = ClusterAuthorizationFailed;
    // DeleteTopics v1 for `orders`, from a broker that acts on its own behalf.
    let forged = b"\0\x14\0\x01\0\0\0\0\0\0\0\0\0\x01\0\x06orders\0\0\x03\xe8";
    vec![
        case!(Envelope { request_data: forged[..].into(), request_principal: None, client_host_address: vec![10, 0, 0, 1].into() } => denied),
        case!(AlterPartition { broker_id: 1 } => denied),
        case!(BrokerRegistration { broker_id: 9, cluster_id: milena_testkit::cluster::CLUSTER_ID.to_owned() } => denied),
        case!(BrokerHeartbeat { broker_id: 1, want_shut_down: true } => denied),
        case!(AllocateProducerIds { broker_id: 1 } => denied),
        case!(AssignReplicasToDirs { broker_id: 1 } => denied),
    ]
}
