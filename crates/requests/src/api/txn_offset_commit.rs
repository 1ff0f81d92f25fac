//! TxnOffsetCommit (28): commits a group's offsets as part of a transaction.
//!
//! Behaviour
//! - The offsets are pending until the transaction's marker reaches the group's partition. OffsetFetch with `require_stable` returns
//!   UNSTABLE_OFFSET_COMMIT for them meanwhile.
//! - The partition is verified like that of a Produce request. While the transaction coordinator is unavailable:
//!   COORDINATOR_LOAD_IN_PROGRESS.
//! - A member is checked as in OffsetCommit, but may commit during a rebalance. A stale member epoch or an unknown group with a
//!   generation is ILLEGAL_GENERATION. A request that names no member is not checked.
//! - Partitions fail alone: UNKNOWN_TOPIC_OR_PARTITION, OFFSET_METADATA_TOO_LARGE.
//!
//! Versions
//! - 2: leader epoch. 3: member, instance and generation (KIP-447). 4: TRANSACTION_ABORTABLE. 5: protocol v2, without AddOffsetsToTxn.
//!   6: topics by ID, with UNKNOWN_TOPIC_ID, and the codes of OffsetCommit for a stale epoch and an unknown group (KIP-1319).
//!
//! Source: KIP-98, KIP-447, KIP-890; semantics rules 54, 63, 128.

use milena_coordinator::OFFSETS_TOPIC;
use milena_coordinator::verification::{self, Enlistment, is_temporary};
use milena_engine::group::{CommitError, CommitOffsets, CommitPartition, GroupId, InstanceId, MemberId, Reply, TopicName};
use milena_engine::log::transactions::Verification;
use milena_engine::transaction::{Identity, Partitions, Protocol};
use milena_engine::types::{LeaderEpoch, Offset, PartitionIndex, TopicId, Waiter};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::messages::txn_offset_commit_request::{TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic};
use milena_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use milena_storage::replica::partition::Partition;
use milena_support::{ByInsert, CollectByInsert};

use super::access::{Operation, Resource};
use super::errors::transaction::of_verification;
use super::fenced::{self, StaticMember};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: TxnOffsetCommitRequest) -> TxnOffsetCommitResponse {
    let denial = context.authorize_offsets_in_transaction(&request.transactional_id, &request.group_id).err().map(|refusal| refusal.error);
    let mut offsets = Vec::new();
    // The partitions that have no error yet are those in `offsets`, in the same order.
    let mut topics: Vec<_> = request.topics.iter().map(|topic| check_topic(context, denial, topic, &mut offsets)).collect();
    if !offsets.is_empty() {
        let count = offsets.len();
        let codes = commit(context, &request, offsets).await.unwrap_or_else(|refusal| {
            let producer = Identity::from_wire(request.producer_id, request.producer_epoch);
            fenced::log_if_producer_fenced(context, &request.transactional_id, producer, refusal.error);
            StaticMember::of(&request.group_id, request.group_instance_id.as_deref()).log_if_fenced(context, refusal.error);
            vec![refusal.error; count]
        });
        let open = topics.iter_mut().flat_map(|topic| &mut topic.partitions).filter(|partition| partition.error_code == 0);
        open.zip(codes).for_each(|(partition, code)| partition.error_code = code.code());
    }
    TxnOffsetCommitResponse { topics, ..TxnOffsetCommitResponse::default() }
}

fn check_topic(
    context: &Context<'_>,
    denial: Option<ErrorCode>,
    topic: &TxnOffsetCommitRequestTopic,
    offsets: &mut Vec<CommitPartition>,
) -> TxnOffsetCommitResponseTopic {
    let image = context.node.image();
    let name = if context.version >= 6 { image.topic_by_id(TopicId(topic.topic_id.0)).map(|it| &*it.name) } else { Some(&*topic.name) };
    let denial = denial.or_else(|| match name {
        Some(name) => Some(context.authorize(Operation::Read, Resource::topic(name)).err()?.error),
        None => Some(ErrorCode::UnknownTopicId),
    });
    let name = name.unwrap_or_default();
    let (known, name) = (image.topic(name).filter(|_| denial.is_none()), TopicName::from(name));
    let partitions = topic.partitions.iter().map(|partition| {
        let index = PartitionIndex(partition.partition_index);
        let known = known.filter(|known| known.partitions.contains_key(&index));
        offsets.extend(known.map(|known| CommitPartition {
            topic: name.clone(),
            topic_id: known.id,
            partition: index,
            offset: Offset(partition.committed_offset),
            leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
            metadata: partition.committed_metadata.clone(),
        }));
        let code = if known.is_some() { ErrorCode::None } else { denial.unwrap_or(ErrorCode::UnknownTopicOrPartition) };
        TxnOffsetCommitResponsePartition { partition_index: index.get(), error_code: code.code(), ..Default::default() }
    });
    TxnOffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
        ..Default::default()
    }
}

/// Returns one code for each of `partitions`.
async fn commit(
    context: &Context<'_>,
    request: &TxnOffsetCommitRequest,
    partitions: Vec<CommitPartition>,
) -> Result<Vec<ErrorCode>, Refusal> {
    let broker = context.broker;
    let shard = broker.coordinator.shard(&broker.node, &request.group_id)?;
    let producer = Identity::from_wire(request.producer_id, request.producer_epoch);
    let verification = verify(context, &request.transactional_id, producer, &shard.partition).await?;
    let offsets = CommitOffsets {
        waiter: Waiter(0),
        group: GroupId::from(&*request.group_id),
        generation: request.generation_id_or_member_epoch,
        knows_epochs: true,
        member: MemberId::from_wire(&request.member_id),
        instance: request.group_instance_id.as_deref().map(InstanceId::from),
        retention: None,
        partitions,
    };
    let first_of = Some(offsets.group.clone()).filter(|group| shard.awaits_first_commit(group));
    let reply = shard.commit_in_transaction(&broker.replicas, (producer, verification), offsets).await?;
    if let Some(group) = first_of {
        Box::pin(shard.store_empty_starts(&broker.replicas, &group, |_, _| true)).await;
    }
    match reply {
        Reply::CommitOffsets(Ok(results)) => {
            broker.node.metrics.offset_commits.add(results.iter().filter(|result| result.is_ok()).count() as u64);
            Ok(results.into_iter().map(|result| result.err().map_or(ErrorCode::None, |error| Refusal::from(error).error)).collect())
        }
        Reply::CommitOffsets(Err(error)) if context.version >= 6 => Err(Refusal::of_commit(error, 9)),
        Reply::CommitOffsets(Err(CommitError::StaleEpoch { .. })) => Err(Refusal::of(ErrorCode::IllegalGeneration)),
        // The codes are those of OffsetCommit before KIP-848.
        Reply::CommitOffsets(Err(error)) => Err(Refusal::of_commit(error, 8)),
        other => unreachable!("unexpected reply to a commit: {other:?}"),
    }
}

async fn verify(context: &Context<'_>, id: &str, producer: Identity, partition: &Partition) -> Result<Verification, Refusal> {
    let broker = context.broker;
    let protocol = if context.version >= 5 { Protocol::V2 } else { Protocol::V1 };
    let Some(guard) = partition.verification_guard(producer) else { return Ok(Verification::None) };
    if !verification::is_enabled(&broker.node, protocol) {
        return Ok(Verification::Disabled);
    }
    let partitions = Partitions::by_insert([(OFFSETS_TOPIC.into(), [partition.index].into_iter().collect_by_insert())]);
    let enlistment = Enlistment { id: id.to_owned(), producer, partitions, verify_only: protocol == Protocol::V1 };
    match broker.coordinator.verify(&broker.replicas, enlistment, guard.coordinator_epoch()).await.code(OFFSETS_TOPIC, partition.index) {
        ErrorCode::None => Ok(Verification::Confirmed(guard)),
        code if is_temporary(code) => Err(Refusal::of(ErrorCode::CoordinatorLoadInProgress)),
        code => Err(Refusal::of(of_verification(code, context.version >= 4))),
    }
}
