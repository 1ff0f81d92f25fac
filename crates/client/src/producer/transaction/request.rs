//! Translates between the steps of a transaction and coordinator requests. Each call is one attempt; `state` decides on retries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_protocol::messages::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use milena_protocol::messages::add_partitions_to_txn_request::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use milena_protocol::messages::end_txn_request::EndTxnRequest;
use milena_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use milena_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};

use super::state::{Offsets, Protocol, Reply, Session, Step};
use crate::cluster::{Cluster, Route, Target};
use crate::config::property::wire_millis;
use crate::producer::ProducerConfig;
use crate::producer::batch::Identity;
use crate::topic_partition::{by_topic, check_each};
use crate::wire::Request;
use crate::{Error, ErrorCode, ErrorKind, Result, TopicPartition};

/// The InitProducerId version that can bump an epoch (KIP-360).
const FIRST_WITH_BUMP: i16 = 3;
/// Later versions of AddPartitionsToTxn are for brokers.
const LAST_FOR_CLIENTS: i16 = 3;
/// From this version on, EndTxn and TxnOffsetCommit mean protocol v2.
const FIRST_OF_V2: i16 = 5;

struct Coordinator<'a> {
    cluster: &'a Cluster,
    config: &'a ProducerConfig,
    id: String,
    target: Target,
}

pub(in crate::producer) async fn perform(cluster: Cluster, config: Arc<ProducerConfig>, step: Step) -> (Step, Reply) {
    let id = config.transactional_id.clone().expect("only a transactional producer has steps");
    let target = match &step {
        Step::CommitOffsets(_, offsets) => Target::Group(offsets.group.group_id().to_owned()),
        _ => Target::Transaction(id.clone()),
    };
    let coordinator = Coordinator { cluster: &cluster, config: &config, id, target };
    let (action, reply) = match &step {
        Step::Init => ("initialize", coordinator.init(None).await),
        Step::BumpEpoch(session) => ("bump the epoch", coordinator.init(Some(*session)).await),
        Step::AddPartitions(session, partitions) => ("add partitions", coordinator.add_partitions(*session, partitions).await),
        Step::AddGroup(session, group) => ("add a group", coordinator.add_group(*session, group).await),
        Step::CommitOffsets(session, offsets) => ("send offsets", coordinator.commit_offsets(*session, offsets).await),
        Step::Commit(session) => ("commit", coordinator.end(*session, true).await),
        Step::Abort(session) => ("abort", coordinator.end(*session, false).await),
    };
    let reply = reply.map_err(|error| {
        tracing::debug!(transactional_id = coordinator.id, action, %error, "transaction_request_failed");
        if error.is_retriable() && error.code() != Some(ErrorCode::ConcurrentTransactions) {
            cluster.invalidate(&coordinator.target);
        }
        error.context(format_args!("transactional ID {}: cannot {action}", coordinator.id))
    });
    (step, reply)
}

impl Coordinator<'_> {
    async fn init(&self, current: Option<Session>) -> Reply {
        let connection = self.cluster.connection(&self.target).await?;
        let version = connection.version::<InitProducerIdRequest>()?;
        if version < FIRST_WITH_BUMP {
            let message = format!("transactions need Kafka 2.5 or later, but {} is older", connection.address());
            return Err(Error::new(ErrorKind::UnsupportedVersion, message));
        }
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: wire_millis(self.config.transaction_timeout),
            producer_id: current.map_or(-1, |session| session.identity.id),
            producer_epoch: current.map_or(-1, |session| session.identity.epoch),
            ..Default::default()
        };
        let response = connection.call(&request, version, self.config.client.request_timeout).await?;
        Error::check(response.error_code, None)?;
        let mut features = connection.api_versions().finalized_features.iter();
        let has_v2 = features.any(|feature| feature.name == "transaction.version" && feature.max_version_level >= 2);
        let protocol = current.map_or(if has_v2 { Protocol::V2 } else { Protocol::V1 }, |session| session.protocol);
        Ok(Some(Session { identity: Identity::new(response.producer_id, response.producer_epoch)?, protocol }))
    }

    async fn add_partitions(&self, session: Session, partitions: &BTreeSet<TopicPartition>) -> Reply {
        let topics = by_topic(partitions.iter().map(|partition| (partition, partition.partition))).into_iter();
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: session.identity.id,
            v3_and_below_producer_epoch: session.identity.epoch,
            v3_and_below_topics: topics
                .map(|(name, partitions)| AddPartitionsToTxnTopic { name, partitions, ..Default::default() })
                .collect(),
            ..Default::default()
        };
        let response = self.cluster.attempt(&self.route(LAST_FOR_CLIENTS), |_| Ok(request)).await?;
        let mut codes = BTreeMap::new();
        for topic in &response.results_by_topic_v3_and_below {
            codes.extend(topic.results_by_partition.iter().map(|it| ((topic.name.as_str(), it.partition_index), it.partition_error_code)));
        }
        // When one partition is refused, the others say only that they were not attempted.
        let error = |code| match Error::broker(code, None) {
            error if error.code() == Some(ErrorCode::OperationNotAttempted) => None,
            error => Some(error),
        };
        check_each(partitions, &codes, error)?;
        codes.values().try_for_each(|code| Error::check(*code, None)).map(|()| None)
    }

    async fn add_group(&self, session: Session, group: &str) -> Reply {
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: session.identity.id,
            producer_epoch: session.identity.epoch,
            group_id: group.to_owned(),
            ..Default::default()
        };
        let response = self.cluster.attempt(&self.route(i16::MAX), |_| Ok(request)).await?;
        Error::check(response.error_code, None).map(|()| None)
    }

    async fn commit_offsets(&self, session: Session, Offsets { group, offsets }: &Offsets) -> Reply {
        let partitions = offsets.iter().map(|(partition, committed)| {
            let entry = TxnOffsetCommitRequestPartition {
                partition_index: partition.partition,
                committed_offset: committed.offset,
                committed_leader_epoch: committed.leader_epoch.unwrap_or(-1),
                committed_metadata: Some(committed.metadata.clone()),
                ..Default::default()
            };
            (partition, entry)
        });
        let topics = by_topic(partitions).into_iter();
        let request = TxnOffsetCommitRequest {
            transactional_id: self.id.clone(),
            group_id: group.group_id().to_owned(),
            producer_id: session.identity.id,
            producer_epoch: session.identity.epoch,
            generation_id_or_member_epoch: group.current_generation(offsets.keys()).unwrap_or(group.generation()),
            member_id: group.member_id().to_owned(),
            group_instance_id: group.instance_id().map(str::to_owned),
            topics: topics.map(|(name, partitions)| TxnOffsetCommitRequestTopic { name, partitions, ..Default::default() }).collect(),
            ..Default::default()
        };
        let response = self.attempt_in(session.protocol, request).await?;
        let mut codes = BTreeMap::new();
        for topic in &response.topics {
            codes.extend(topic.partitions.iter().map(|it| ((topic.name.as_str(), it.partition_index), it.error_code)));
        }
        // A member that is behind its group catches up in the background, after which the same offsets are accepted.
        let catching_up = group.current_generation(offsets.keys()).is_some();
        let error = |code| {
            let error = Error::broker(code, None);
            let behind =
                matches!(error.code(), Some(ErrorCode::IllegalGeneration | ErrorCode::RebalanceInProgress | ErrorCode::StaleMemberEpoch));
            Some(if behind && catching_up { error.transient() } else { error })
        };
        check_each(offsets.keys(), &codes, error).map(|()| None)
    }

    async fn end(&self, session: Session, committed: bool) -> Reply {
        let request = EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: session.identity.id,
            producer_epoch: session.identity.epoch,
            committed,
            ..Default::default()
        };
        let response = self.attempt_in(session.protocol, request).await?;
        Error::check(response.error_code, None)?;
        Ok(match session.protocol {
            Protocol::V1 => None,
            Protocol::V2 => Some(Session { identity: Identity::new(response.producer_id, response.producer_epoch)?, ..session }),
        })
    }

    /// Sends an EndTxn or TxnOffsetCommit request, whose version selects the protocol.
    async fn attempt_in<R: Request>(&self, protocol: Protocol, request: R) -> Result<R::Response> {
        let wanted = if protocol == Protocol::V2 { FIRST_OF_V2 } else { FIRST_OF_V2 - 1 };
        let build = |version| {
            if protocol == Protocol::V2 && version < FIRST_OF_V2 {
                let message = format!("transaction.version is 2, but the coordinator supports only {} version {version}", R::KEY);
                return Err(Error::new(ErrorKind::UnsupportedVersion, message));
            }
            Ok(request)
        };
        self.cluster.attempt(&self.route(wanted), build).await
    }

    fn route(&self, max_version: i16) -> Route {
        Route { max_version, ..self.cluster.route(self.target.clone()) }
    }
}
