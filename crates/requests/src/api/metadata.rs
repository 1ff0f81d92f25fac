//! Metadata (3): brokers, topics and who leads their partitions, as the client that asks can reach them.
//!
//! Behaviour
//! - Null topics: all. Empty: none (but all in version 0). A topic named twice is answered once.
//! - An unknown name: UNKNOWN_TOPIC_OR_PARTITION, also if it is being made because of this request (observed 26): the client asks again.
//!   It is made only if both the broker and the client allow it; "all topics" never makes one. If it cannot be made, the reason is told.
//! - An illegal name: INVALID_TOPIC_EXCEPTION. An unknown id: UNKNOWN_TOPIC_ID, without a name.
//! - A partition without live leader: LEADER_NOT_AVAILABLE, replicas listed all the same; a leader that lacks the client's listener:
//!   LISTENER_NOT_FOUND (rule 97). Fenced brokers are not listed (rule 39).
//! - The controller is some live broker: any of them takes what is for the controller.
//! - Brokers are told at the address of the listener by which the client came; where none is configured, at the address it used.
//! - Topics that the client may not describe are left out of "all". Named, they get TOPIC_AUTHORIZATION_FAILED whether they exist or not, as
//!   does a missing topic that would be created if the client had the permission.
//!
//! Versions
//! - 0: empty means all; replicas that are not live are left out and REPLICA_NOT_AVAILABLE is said. 1: null means all; racks, controller,
//!   internal topics. 2: cluster id. 3: throttle time. 4: the client says whether a topic may be made. 5: offline replicas.
//!   6: LISTENER_NOT_FOUND instead of LEADER_NOT_AVAILABLE. 7: leader epochs. 8: authorised operations on request; those on the cluster
//!   until 10. 9: flexible encoding. 10: topic ids. 12: look-up by id (in 10 and 11 INVALID_REQUEST). 13: an error for the whole.
//!
//! Source: KIP-4, KIP-430, KIP-516, KIP-526; semantics rules 9, 41, 95, 97; observed 26.

use std::collections::{BTreeMap, BTreeSet};

use milena_engine::metadata::{AUDIT_TOPIC, Broker, Image, Partition, Topic, check_topic_name, is_internal};
use milena_engine::types::{BrokerId, PartitionIndex, TopicId};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use milena_protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use milena_protocol::{ErrorCode, Uuid};
use milena_support::CollectByInsert;

use super::access::{Operation, Resource};
use super::{create_topics, operations};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: MetadataRequest) -> MetadataResponse {
    let cluster = &context.node.cluster;
    let before = cluster.image();
    let refused = match &request.topics {
        Some(topics) if may_create(context, &request) => create_missing(context, &before, topics).await,
        _ => BTreeMap::new(),
    };
    // Topics just made are still answered as unknown, so the image before will do.
    let view = View { image: &before, context, operations: request.include_topic_authorized_operations };
    MetadataResponse {
        brokers: view.brokers(),
        cluster_id: Some(cluster.id.clone()),
        controller_id: view.controller().get(),
        topics: view.topics(request.topics.as_deref(), &refused),
        cluster_authorized_operations: operations::of_cluster(context, request.include_cluster_authorized_operations),
        ..MetadataResponse::default()
    }
}

fn may_create(context: &Context<'_>, request: &MetadataRequest) -> bool {
    context.node.config.topics.auto_create_enable && request.allow_auto_topic_creation
}

/// Makes the named topics that are missing. Returns why those were not made that could not be; one that others make meanwhile is no fault.
async fn create_missing(context: &Context<'_>, image: &Image, topics: &[MetadataRequestTopic]) -> BTreeMap<String, Refusal> {
    let names: BTreeSet<&str> =
        topics.iter().filter(|topic| topic.topic_id.is_zero()).filter_map(|topic| topic.name.as_deref()).collect_by_insert();
    let missing = names.into_iter().filter(|name| image.topic(name).is_none() && check_topic_name(name).is_ok() && *name != AUDIT_TOPIC);
    let (mut allowed, mut refused) = (vec![], BTreeMap::new());
    for name in missing.filter(|name| context.allows_silently(Operation::Describe, Resource::topic(name))) {
        match context.authorize_topic_creation(name) {
            Ok(()) => allowed.push(name),
            Err(refusal) => _ = refused.insert(name.to_owned(), refusal),
        }
    }
    if !allowed.is_empty() {
        refused.extend(create_topics::on_first_use(context, &allowed).await);
    }
    // After these errors the topic may still be created, so the client is told what is true now: there is no such topic.
    refused.retain(|_, refusal| {
        !matches!(refusal.error, ErrorCode::RequestTimedOut | ErrorCode::NotController | ErrorCode::ThrottlingQuotaExceeded)
    });
    refused
}

/// One image as one client sees it.
struct View<'a> {
    image: &'a Image,
    context: &'a Context<'a>,
    /// Whether the operations on each topic are told.
    operations: bool,
}

impl View<'_> {
    fn brokers(&self) -> Vec<MetadataResponseBroker> {
        let listed = |broker: &Broker| {
            let (host, port) = self.endpoint(broker)?;
            Some(MetadataResponseBroker {
                node_id: broker.id.get(),
                host,
                port: port.into(),
                rack: broker.rack.clone(),
                ..MetadataResponseBroker::default()
            })
        };
        let live = self.image.brokers().filter(|broker| self.image.is_live(broker.id));
        let mut brokers: Vec<_> = live.filter_map(|broker| listed(broker)).collect();
        // After an empty list, librdkafka forgets every broker and never connects again.
        if brokers.is_empty() {
            brokers.extend(self.image.broker(self.context.node.id()).and_then(|own| listed(own)));
        }
        brokers
    }

    fn endpoint(&self, broker: &Broker) -> Option<(String, u16)> {
        self.context.node.cluster.endpoint_of(broker, &self.context.facts.listener, self.context.facts.local.ip())
    }

    fn controller(&self) -> BrokerId {
        let me = self.context.node.id();
        let live = |id: BrokerId| self.image.is_live(id);
        let any = || self.image.brokers().map(|broker| broker.id).find(|id| live(*id));
        if live(me) { me } else { any().unwrap_or(BrokerId(-1)) }
    }

    fn topics(&self, asked: Option<&[MetadataRequestTopic]>, refused: &BTreeMap<String, Refusal>) -> Vec<MetadataResponseTopic> {
        match asked {
            Some([]) if self.context.version == 0 => self.all(),
            None => self.all(),
            Some(topics) => {
                let mut seen = BTreeSet::new();
                // Beside an id a name says nothing.
                let what = |topic: &'_ MetadataRequestTopic| (topic.topic_id, topic.name.clone().filter(|_| topic.topic_id.is_zero()));
                let first = topics.iter().filter(|topic| seen.insert(what(topic)));
                first.map(|topic| self.asked_topic(topic, refused)).collect()
            }
        }
    }

    fn all(&self) -> Vec<MetadataResponseTopic> {
        let visible = self.image.topics().filter(|topic| self.context.allows_silently(Operation::Describe, Resource::topic(&topic.name)));
        visible.map(|topic| self.known(topic)).collect()
    }

    fn asked_topic(&self, asked: &MetadataRequestTopic, refused: &BTreeMap<String, Refusal>) -> MetadataResponseTopic {
        let error = |error: ErrorCode, name: Option<String>| MetadataResponseTopic {
            error_code: error.code(),
            is_internal: name.as_deref().is_some_and(is_internal),
            name,
            topic_id: asked.topic_id,
            ..MetadataResponseTopic::default()
        };
        if self.context.version < 12 && (!asked.topic_id.is_zero() || asked.name.is_none()) {
            // There is no null in these versions.
            return error(ErrorCode::InvalidRequest, Some(asked.name.clone().unwrap_or_default()));
        }
        let is_denied = |name: &str| !self.context.allows(Operation::Describe, Resource::topic(name));
        if !asked.topic_id.is_zero() {
            return match self.image.topic_by_id(TopicId(asked.topic_id.0)) {
                None => error(ErrorCode::UnknownTopicId, None),
                Some(topic) if is_denied(&topic.name) => error(ErrorCode::TopicAuthorizationFailed, None),
                Some(topic) => self.known(topic),
            };
        }
        let Some(name) = &asked.name else { return error(ErrorCode::InvalidRequest, None) };
        match self.image.topic(name) {
            _ if is_denied(name) => error(ErrorCode::TopicAuthorizationFailed, Some(name.clone())),
            Some(topic) => self.known(topic),
            None if check_topic_name(name).is_err() => error(ErrorCode::InvalidTopicException, Some(name.clone())),
            None => {
                let code = refused.get(name).map_or(ErrorCode::UnknownTopicOrPartition, |refusal| refusal.error);
                let topic_authorized_operations = operations::of_topic(self.context, self.operations, name);
                MetadataResponseTopic { topic_authorized_operations, ..error(code, Some(name.clone())) }
            }
        }
    }

    fn known(&self, topic: &Topic) -> MetadataResponseTopic {
        MetadataResponseTopic {
            error_code: ErrorCode::None.code(),
            name: Some(topic.name.to_string()),
            topic_id: Uuid(topic.id.0),
            is_internal: is_internal(&topic.name),
            partitions: topic.partitions.iter().map(|(index, partition)| self.partition(topic, *index, partition)).collect(),
            topic_authorized_operations: operations::of_topic(self.context, self.operations, &topic.name),
            ..MetadataResponseTopic::default()
        }
    }

    fn partition(&self, topic: &Topic, index: PartitionIndex, partition: &Partition) -> MetadataResponsePartition {
        let leader = self.context.replicas.leader_for_clients(topic, index, partition).filter(|id| self.image.serves(partition, *id));
        let reachable = leader.and_then(|id| self.image.broker(id)).is_some_and(|broker| self.endpoint(broker).is_some());
        let offline: Vec<BrokerId> = partition.replicas.iter().copied().filter(|id| !self.image.serves(partition, *id)).collect();
        let listed = |ids: &[BrokerId]| -> Vec<i32> {
            let all_versions_but_0 = self.context.version > 0;
            ids.iter().filter(|id| all_versions_but_0 || !offline.contains(id)).map(|id| id.get()).collect()
        };
        let error = match leader {
            None => ErrorCode::LeaderNotAvailable,
            Some(_) if !reachable && self.context.version >= 6 => ErrorCode::ListenerNotFound,
            Some(_) if !reachable => ErrorCode::LeaderNotAvailable,
            Some(_) if self.context.version == 0 && !offline.is_empty() => ErrorCode::ReplicaNotAvailable,
            Some(_) => ErrorCode::None,
        };
        MetadataResponsePartition {
            error_code: error.code(),
            partition_index: index.get(),
            leader_id: leader.filter(|_| reachable).map_or(-1, BrokerId::get),
            leader_epoch: partition.leader_epoch.get(),
            replica_nodes: listed(&partition.replicas),
            isr_nodes: listed(&partition.isr),
            offline_replicas: offline.iter().map(|id| id.get()).collect(),
            ..MetadataResponsePartition::default()
        }
    }
}
