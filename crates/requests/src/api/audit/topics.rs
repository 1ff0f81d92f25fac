//! The audit events of the requests that change topics and partitions.

use std::collections::{BTreeMap, BTreeSet};

use milena_engine::metadata::{Image, Topic};
use milena_engine::types::{PartitionIndex, TopicId};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::Uuid;
use milena_protocol::extensions;
use milena_protocol::messages::alter_partition_reassignments_request::AlterPartitionReassignmentsRequest;
use milena_protocol::messages::alter_partition_reassignments_response::AlterPartitionReassignmentsResponse;
use milena_protocol::messages::alter_replica_log_dirs_request::AlterReplicaLogDirsRequest;
use milena_protocol::messages::alter_replica_log_dirs_response::AlterReplicaLogDirsResponse;
use milena_protocol::messages::create_partitions_request::CreatePartitionsRequest;
use milena_protocol::messages::create_partitions_response::{CreatePartitionsResponse, CreatePartitionsTopicResult};
use milena_protocol::messages::create_topics_request::CreateTopicsRequest;
use milena_protocol::messages::create_topics_response::{CreatableTopicResult, CreateTopicsResponse};
use milena_protocol::messages::delete_records_request::DeleteRecordsRequest;
use milena_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsResponse, DeleteRecordsTopicResult};
use milena_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use milena_protocol::messages::delete_topics_response::{DeletableTopicResult, DeleteTopicsResponse};
use milena_protocol::messages::elect_leaders_request::ElectLeadersRequest;
use milena_protocol::messages::elect_leaders_response::ElectLeadersResponse;
use milena_protocol::messages::write_txn_markers_request::WriteTxnMarkersRequest;
use milena_protocol::messages::write_txn_markers_response::WriteTxnMarkersResponse;
use milena_reports::audit::{Activity, Change, Resource};
use milena_support::CollectByInsert;
use serde_json::{Map, Value, json};

use super::{Audited, conclude_by_name, outcome, partition_name};
use crate::api::access::{Operation, Resource as AclResource};
use crate::api::context::Context;
use crate::api::denied::Denied;

fn described(image: &Image, topic: &Topic) -> Value {
    let options = image.topic_configs(&topic.name).map(AsRef::as_ref);
    json!({ "topic_id": Uuid(topic.id.0).to_string(), "partitions": topic.partitions.size(), "configs": options })
}

impl Audited for CreateTopicsRequest {
    type Response = CreateTopicsResponse;

    fn change(&self, _: &Context<'_>) -> Option<Change> {
        let topics = self.topics.iter().map(|topic| {
            let options = topic.configs.iter().map(|it| (it.name.clone(), super::cluster::shown_for_topic(&it.name, it.value.as_deref())));
            let options: Map<String, Value> = options.collect();
            let new = json!({ "partitions": topic.num_partitions, "replication_factor": topic.replication_factor, "configs": options });
            Resource::new("Topic", &topic.name).to(new)
        });
        (!self.validate_only && !self.topics.is_empty()).then(|| Change::new("CreateTopics", Activity::Create, topics.collect()))
    }

    fn conclude(response: &CreateTopicsResponse, change: &mut Change) {
        conclude_by_name(change, response.topics.iter().map(|topic| (&topic.name, topic.error_code)));
        let created = response.topics.iter().filter(|topic| topic.error_code == 0);
        let created: BTreeMap<_, _> = created.map(|topic| (&topic.name, topic)).collect_by_insert();
        for resource in &mut change.resources {
            // Versions before 5 do not return the counts, and those before 7 not the ID.
            if let Some(topic) = created.get(&resource.name).filter(|topic| topic.num_partitions > 0) {
                resource.new["partitions"] = topic.num_partitions.into();
                resource.new["replication_factor"] = topic.replication_factor.into();
            }
        }
    }

    fn refused(self, _: i16, refusal: Refusal) -> CreateTopicsResponse {
        let (error_code, message) = (refusal.error.code(), refusal.message);
        let result = |name| CreatableTopicResult { name, error_code, error_message: message.clone(), ..Default::default() };
        CreateTopicsResponse { topics: self.topics.into_iter().map(|topic| result(topic.name)).collect(), ..Default::default() }
    }
}

impl Audited for DeleteTopicsRequest {
    type Response = DeleteTopicsResponse;

    fn change(&self, context: &Context<'_>) -> Option<Change> {
        let (image, mut seen) = (context.node.image(), BTreeSet::new());
        let by_id = self.topics.iter().map(|topic| (topic.name.as_deref(), topic.topic_id));
        let topics = self.topic_names.iter().map(|name| (Some(name.as_str()), Uuid::default())).chain(by_id).map(|(name, id)| {
            let known = name.map_or_else(|| image.topic_by_id(TopicId(id.0)), |name| image.topic(name));
            let name = name.map(str::to_owned).or_else(|| known.map(|topic| topic.name.to_string())).unwrap_or_else(|| id.to_string());
            // A request must not multiply a topic's options by repeating its name.
            Resource::new("Topic", name)
                .from(known.filter(|topic| seen.insert(topic.id)).map_or(Value::Null, |topic| described(&image, topic)))
        });
        Some(Change::new("DeleteTopics", Activity::Delete, topics.collect()))
    }

    fn conclude(response: &DeleteTopicsResponse, change: &mut Change) {
        // A topic that was named by its ID is refused without its name.
        let names: BTreeMap<_, _> =
            change.resources.iter().filter_map(|it| Some((it.old["topic_id"].as_str()?, &it.name))).collect_by_insert();
        let name_of = |id: String| names.get(id.as_str()).map(|name| (*name).clone()).unwrap_or(id);
        let failed = response.responses.iter().filter(|result| result.error_code != 0);
        let named = failed.map(|it| (it.name.clone().unwrap_or_else(|| name_of(it.topic_id.to_string())), it.error_code));
        let results: Vec<_> = named.collect();
        conclude_by_name(change, results);
    }

    fn refused(self, _: i16, refusal: Refusal) -> DeleteTopicsResponse {
        let (error_code, message) = (refusal.error.code(), refusal.message);
        let by_id = self.topics.into_iter().map(|topic| (topic.name, topic.topic_id));
        let asked = self.topic_names.into_iter().map(|name| (Some(name), Uuid::default())).chain(by_id);
        let result =
            |(name, topic_id)| DeletableTopicResult { name, topic_id, error_code, error_message: message.clone(), ..Default::default() };
        DeleteTopicsResponse { responses: asked.map(result).collect(), ..Default::default() }
    }
}

impl Audited for CreatePartitionsRequest {
    type Response = CreatePartitionsResponse;

    fn change(&self, context: &Context<'_>) -> Option<Change> {
        let image = context.node.image();
        let topics = self.topics.iter().map(|topic| {
            let old = image.topic(&topic.name).map_or(Value::Null, |known| json!({ "partitions": known.partitions.size() }));
            Resource::new("Topic", &topic.name).from(old).to(json!({ "partitions": topic.count }))
        });
        (!self.validate_only).then(|| Change::new("CreatePartitions", Activity::Update, topics.collect()))
    }

    fn conclude(response: &CreatePartitionsResponse, change: &mut Change) {
        conclude_by_name(change, response.results.iter().map(|result| (&result.name, result.error_code)));
    }

    fn refused(self, _: i16, refusal: Refusal) -> CreatePartitionsResponse {
        let (error_code, message) = (refusal.error.code(), refusal.message);
        let result = |name| CreatePartitionsTopicResult { name, error_code, error_message: message.clone(), ..Default::default() };
        CreatePartitionsResponse { results: self.topics.into_iter().map(|topic| result(topic.name)).collect(), ..Default::default() }
    }
}

impl Audited for DeleteRecordsRequest {
    type Response = DeleteRecordsResponse;

    fn change(&self, context: &Context<'_>) -> Option<Change> {
        // The handler samples these instead.
        if self.topics.iter().all(|topic| milena_engine::metadata::is_repartition_topic(&topic.name)) {
            return None;
        }
        let (hosted, mut resources) = (context.replicas.partitions.hosted(), Vec::new());
        for topic in &self.topics {
            for asked in &topic.partitions {
                let partition = hosted.by_name(&topic.name).and_then(|topic| topic.partition(PartitionIndex(asked.partition_index)));
                let old = partition.map_or(Value::Null, |partition| json!({ "log_start": partition.log_start().get() }));
                let resource = Resource::new("Partition", partition_name(&topic.name, asked.partition_index));
                resources.push(resource.from(old).to(json!({ "log_start": asked.offset })));
            }
        }
        Some(Change::new("DeleteRecords", Activity::Delete, resources))
    }

    fn conclude(response: &DeleteRecordsResponse, change: &mut Change) {
        let results = response
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|result| (partition_name(&topic.name, result.partition_index), result)));
        let results: BTreeMap<_, _> = results.collect_by_insert();
        for resource in &mut change.resources {
            let Some(result) = results.get(&resource.name) else { continue };
            resource.outcome = outcome(result.error_code);
            if result.error_code == 0 {
                resource.new["log_start"] = result.low_watermark.into();
            }
        }
    }

    fn refused(self, _: i16, refusal: Refusal) -> DeleteRecordsResponse {
        let error_code = refusal.error.code();
        let result =
            |partition_index| DeleteRecordsPartitionResult { partition_index, low_watermark: -1, error_code, ..Default::default() };
        let topics = self.topics.into_iter().map(|topic| DeleteRecordsTopicResult {
            partitions: topic.partitions.iter().map(|asked| result(asked.partition_index)).collect(),
            name: topic.name,
            ..Default::default()
        });
        DeleteRecordsResponse { topics: topics.collect(), ..Default::default() }
    }
}

impl Audited for AlterPartitionReassignmentsRequest {
    type Response = AlterPartitionReassignmentsResponse;
    const IS_REPAIR: bool = true;

    fn change(&self, context: &Context<'_>) -> Option<Change> {
        let (image, mut resources) = (context.node.image(), Vec::new());
        for topic in &self.topics {
            for asked in &topic.partitions {
                let current = image.partition(&topic.name, PartitionIndex(asked.partition_index));
                let old = current.map(|it| json!({ "replicas": it.replicas.iter().map(|id| id.get()).collect::<Vec<_>>() }));
                let new = asked.replicas.as_ref().map_or_else(|| json!({ "cancelled": true }), |replicas| json!({ "replicas": replicas }));
                resources.push(Resource::new("Partition", partition_name(&topic.name, asked.partition_index)).from(old.into()).to(new));
            }
        }
        Some(Change::new("AlterPartitionReassignments", Activity::Update, resources))
    }

    fn conclude(response: &AlterPartitionReassignmentsResponse, change: &mut Change) {
        change.outcome = outcome(response.error_code);
        let topics = response.responses.iter();
        let results =
            topics.flat_map(|topic| topic.partitions.iter().map(|it| (partition_name(&topic.name, it.partition_index), it.error_code)));
        conclude_by_name(change, results);
    }

    fn refused(self, version: i16, refusal: Refusal) -> Self::Response {
        self.denied(version, refusal)
    }
}

impl Audited for AlterReplicaLogDirsRequest {
    type Response = AlterReplicaLogDirsResponse;
    const IS_REPAIR: bool = true;

    fn change(&self, _: &Context<'_>) -> Option<Change> {
        let mut resources = Vec::new();
        for (path, topic) in self.dirs.iter().flat_map(|directory| directory.topics.iter().map(|topic| (&directory.path, topic))) {
            let replica = |index: &i32| Resource::new("Replica", partition_name(&topic.name, *index)).to(json!({ "log_dir": path }));
            resources.extend(topic.partitions.iter().map(replica));
        }
        Some(Change::new("AlterReplicaLogDirs", Activity::Update, resources))
    }

    fn conclude(response: &AlterReplicaLogDirsResponse, change: &mut Change) {
        let topics = response.results.iter();
        let results = topics
            .flat_map(|topic| topic.partitions.iter().map(|it| (partition_name(&topic.topic_name, it.partition_index), it.error_code)));
        conclude_by_name(change, results);
    }

    fn refused(self, version: i16, refusal: Refusal) -> Self::Response {
        self.denied(version, refusal)
    }
}

impl Audited for ElectLeadersRequest {
    type Response = ElectLeadersResponse;
    const IS_REPAIR: bool = true;

    fn change(&self, context: &Context<'_>) -> Option<Change> {
        let (image, new) = (context.node.image(), json!({ "election": if self.election_type == 0 { "preferred" } else { "unclean" } }));
        let Some(topics) = &self.topic_partitions else {
            return Some(Change::new("ElectLeaders", Activity::Update, vec![Resource::new("Partition", "*").to(new)]));
        };
        let resources =
            topics.iter().flat_map(|topic| topic.partitions.iter().map(|index| (&topic.topic, *index))).map(|(topic, index)| {
                let old = image.partition(topic, PartitionIndex(index)).map(|it| json!({ "leader": it.leader.map(|id| id.get()) }));
                Resource::new("Partition", partition_name(topic, index)).from(old.into()).to(new.clone())
            });
        Some(Change::new("ElectLeaders", Activity::Update, resources.collect()))
    }

    fn conclude(response: &ElectLeadersResponse, change: &mut Change) {
        change.outcome = outcome(response.error_code);
        let topics = response.replica_election_results.iter();
        let results =
            topics.flat_map(|topic| topic.partition_result.iter().map(|it| (partition_name(&topic.topic, it.partition_id), it.error_code)));
        let results: Vec<_> = results.collect();
        if let [all] = change.resources.as_slice()
            && all.name == "*"
            && !results.is_empty()
        {
            change.resources = results.iter().map(|(name, _)| Resource::new("Partition", name).to(all.new.clone())).collect();
        }
        conclude_by_name(change, results);
    }

    fn refused(self, version: i16, refusal: Refusal) -> Self::Response {
        self.denied(version, refusal)
    }
}

/// An operator aborts a hanging transaction with it.
impl Audited for WriteTxnMarkersRequest {
    type Response = WriteTxnMarkersResponse;

    fn change(&self, context: &Context<'_>) -> Option<Change> {
        let topics = || self.markers.iter().flat_map(|marker| marker.topics.iter().map(move |topic| (marker, topic)));
        // Coordinators name each topic by its ID as well.
        if topics().all(|(_, topic)| extensions::MARKED_TOPIC.find(&topic.unknown_tagged_fields).is_some())
            && context.allows_silently(Operation::ClusterAction, AclResource::CLUSTER)
        {
            return None;
        }
        let mut resources = Vec::new();
        for (marker, topic) in topics() {
            let new = json!({ "producer_id": marker.producer_id, "marker": if marker.transaction_result { "commit" } else { "abort" } });
            let partition = |index: &i32| Resource::new("Partition", partition_name(&topic.name, *index)).to(new.clone());
            resources.extend(topic.partition_indexes.iter().map(partition));
        }
        Some(Change::new("WriteTxnMarkers", Activity::Update, resources))
    }

    fn conclude(response: &WriteTxnMarkersResponse, change: &mut Change) {
        let partitions = response.markers.iter().flat_map(|marker| &marker.topics).flat_map(|topic| &topic.partitions);
        super::conclude_in_order(change, partitions.map(|partition| partition.error_code));
    }

    fn refused(self, _: i16, refusal: Refusal) -> WriteTxnMarkersResponse {
        crate::api::write_txn_markers::refused(self, refusal.error)
    }
}
