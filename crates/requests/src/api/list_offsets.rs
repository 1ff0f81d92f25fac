//! ListOffsets (2): the offset of a time, or of one of a log's ends.
//!
//! Behaviour
//! - A time gives the first record at or after it, exact inside a batch, with its own timestamp; none: -1 and -1.
//! - -1 the end that the isolation level sees, -2 the log start, -3 the record with the largest timestamp, -4 the local log start,
//!   -5 the end of what is tiered, -6 the start of what is not tiered yet. Without tiering -5 and -6 are -1.
//! - A search in the object store that exceeds `timeout_ms`, or else `remote.list.offsets.request.timeout.ms`: REQUEST_TIMED_OUT.
//! - -1, -2, -4, -5 and -6 answer timestamp -1.
//! - A consumer that asks for an end or a time finds what a producer with acks=1 was told of before (`partition/committed`).
//! - A special that the version does not know: UNSUPPORTED_VERSION. A partition named twice: INVALID_REQUEST.
//! - Only the leader answers. A new one answers OFFSET_NOT_AVAILABLE for the latest offsets until it has committed what it inherited.
//! - The client's leader epoch is held against ours. A time whose place is damaged: CORRUPT_MESSAGE.
//!
//! Versions
//! - 1: one offset with its timestamp. 2: isolation level. 4: leader epochs. 6: flexible. 7: -3 (KIP-734). 8: -4 (KIP-405).
//!   9: -5 (KIP-1005). 10: timeout for tiered look-ups. 11: -6 (KIP-1023).
//!
//! Source: semantics rules 27, 29, 31, 88; observed 13.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use milena_config::broker::REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS;
use milena_engine::log::Log;
use milena_engine::replica::view::Isolation;
use milena_engine::tier::{Kind, Mode};
use milena_engine::types::{LeaderEpoch, Offset, PartitionIndex, Timestamp};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest};
use milena_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse};
use milena_storage::replica::partition::Partition;
use milena_storage::replica::partition::committed::Uncommitted;
use milena_storage::replica::tier::Policy;
use milena_support::CollectByInsert;

use super::access::{Operation, Resource};
use super::offset_for_leader_epoch::check_epoch_first;
use crate::api::context::Context;

/// The replica id of tools, which may ask any replica.
const DEBUGGING_TOOL: i32 = -2;

/// The partitions of one request that are searched together if the broker has an object store. Its cache bounds their memory.
const SEARCHES_AT_ONCE: usize = 512;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const LARGEST_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

pub(super) async fn handle(context: &Context<'_>, mut request: ListOffsetsRequest) -> ListOffsetsResponse {
    let isolation = match (request.replica_id, request.isolation_level) {
        // -1 is a consumer; a broker, or a debugging tool with -2, sees the whole log.
        (replica, _) if replica != -1 => Isolation::Replica,
        (_, 1) => Isolation::ReadCommitted,
        _ => Isolation::ReadUncommitted,
    };
    let mut response = ListOffsetsResponse { topics: take_denied(context, &mut request), ..ListOffsetsResponse::default() };
    uncommitted(context, &mut request, isolation).committed(context.replicas).await;
    let twice = named_twice(&request);
    let deadline = context.replicas.tier.as_ref().map(|tier| {
        let limit = if request.timeout_ms > 0 { request.timeout_ms.into() } else { tier.option(REMOTE_LIST_OFFSETS_REQUEST_TIMEOUT_MS) };
        context.now().monotonic + Duration::from_millis(limit.unsigned_abs())
    });
    let answer = async |topic: &str, asked: &ListOffsetsPartition| {
        let found = if twice.contains(&(topic, asked.partition_index)) {
            Err(Refusal::of(ErrorCode::InvalidRequest))
        } else {
            tokio::select! {
                biased;
                found = find(context, topic, asked, request.replica_id, isolation) => found,
                () = context.node.os.clock.sleep_until(deadline.unwrap_or_default().0), if deadline.is_some() => {
                    Err(Refusal::of(ErrorCode::RequestTimedOut))
                }
            }
        };
        told(context.version, asked.partition_index, found)
    };
    let at_once = if deadline.is_some() { SEARCHES_AT_ONCE } else { 1 };
    let (mut answers, mut searches) = (Vec::new(), Vec::new());
    for topic in &request.topics {
        for asked in &topic.partitions {
            searches.push(answer(&topic.name, asked));
            if searches.len() >= at_once {
                answers.extend(join_all(searches.drain(..)).await);
            }
        }
    }
    answers.extend(join_all(searches).await);
    let mut answers = answers.into_iter();
    for topic in &request.topics {
        let partitions = answers.by_ref().take(topic.partitions.len()).collect();
        response.topics.push(ListOffsetsTopicResponse { name: topic.name.clone(), partitions, ..ListOffsetsTopicResponse::default() });
    }
    response
}

/// Removes the topics that the client may not describe, and returns their responses.
fn take_denied(context: &Context<'_>, request: &mut ListOffsetsRequest) -> Vec<ListOffsetsTopicResponse> {
    let denied = request.topics.extract_if(.., |topic| !context.allows(Operation::Describe, Resource::topic(&topic.name)));
    let partition =
        |asked: &ListOffsetsPartition| told(context.version, asked.partition_index, Err(Refusal::of(ErrorCode::TopicAuthorizationFailed)));
    let refused = denied.map(|topic| ListOffsetsTopicResponse {
        partitions: topic.partitions.iter().map(partition).collect(),
        name: topic.name,
        ..ListOffsetsTopicResponse::default()
    });
    refused.collect()
}

/// Partitions whose latest records matter to the answer. From here on the largest timestamp is asked for by what it is at this moment: what is written
/// while that is waited for may be later, and is not to be waited for in turn.
fn uncommitted(context: &Context<'_>, request: &mut ListOffsetsRequest, isolation: Isolation) -> Uncommitted {
    let hosted = context.replicas.partitions.hosted();
    let mut uncommitted = Uncommitted::default();
    for topic in &mut request.topics {
        for asked in &mut topic.partitions {
            let found = hosted.by_name(&topic.name).and_then(|topic| topic.partition(PartitionIndex(asked.partition_index)));
            let Some(partition) = found else { continue };
            if asked.timestamp == LARGEST_TIMESTAMP && is_known(LARGEST_TIMESTAMP, context.version) {
                // Where it has to be searched for, the question stays, for `by_largest_time`.
                let known = |log: &Log| log.find_largest_behind_start().is_none().then(|| log.largest_timestamp()).flatten();
                if let Ok(Some(largest)) = partition.look(|log, view| known(log).filter(|_| view.log_start == log.start())) {
                    asked.timestamp = largest.timestamp.get();
                    uncommitted.add(partition, largest.offset.plus(1));
                }
            } else if isolation != Isolation::Replica && (asked.timestamp >= 0 || asked.timestamp == LATEST) {
                uncommitted.add(partition, partition.log_end());
            }
        }
    }
    uncommitted
}

fn named_twice(request: &ListOffsetsRequest) -> BTreeSet<(&str, i32)> {
    let mut seen = BTreeSet::new();
    let named = request.topics.iter().flat_map(|topic| topic.partitions.iter().map(|asked| (topic.name.as_str(), asked.partition_index)));
    named.filter(|partition| !seen.insert(*partition)).collect_by_insert()
}

/// What is told of one partition.
struct Found {
    offset: Offset,
    timestamp: Timestamp,
    epoch: LeaderEpoch,
}

impl Found {
    const NOTHING: Self = Self { offset: Offset::NONE, timestamp: Timestamp::NONE, epoch: LeaderEpoch::NONE };
}

async fn find(
    context: &Context<'_>,
    topic: &str,
    asked: &ListOffsetsPartition,
    replica_id: i32,
    isolation: Isolation,
) -> Result<Found, Refusal> {
    let hosted = context.replicas.partitions.hosted();
    let topic = hosted.by_name(topic).ok_or(Refusal::of(ErrorCode::UnknownTopicOrPartition))?;
    let index = PartitionIndex(asked.partition_index);
    check_epoch_first(topic, index, asked.current_leader_epoch)?;
    let partition = if replica_id == DEBUGGING_TOOL { topic.find(index) } else { topic.led(index) }?;
    if asked.timestamp < 0 && !is_known(asked.timestamp, context.version) {
        return Err(Refusal::of(ErrorCode::UnsupportedVersion));
    }
    let view = partition.view()?;
    view.check_epoch(asked.current_leader_epoch)?;
    // Until a new leader's high watermark has caught up, an offset could be lower than one that its predecessor returned (KIP-207).
    let is_stale = isolation != Isolation::Replica && partition.is_high_watermark_stale();
    let not_yet = Refusal::of(if context.version >= 5 { ErrorCode::OffsetNotAvailable } else { ErrorCode::LeaderNotAvailable });
    match asked.timestamp {
        _ if partition.awaits_store() => Err(not_yet),
        LATEST | LARGEST_TIMESTAMP if is_stale => Err(not_yet),
        // The log of a linked partition has no records of this cluster's epoch, and consumers validate the epoch against it.
        LATEST if partition.follows_source() => end(context, partition, view.end(isolation)),
        LATEST => Ok(Found { offset: view.end(isolation), timestamp: Timestamp::NONE, epoch: view.epoch }),
        EARLIEST => end(context, partition, partition.tiered_offsets().map_err(|_| not_yet)?.start),
        EARLIEST_LOCAL => end(context, partition, partition.local_start()),
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => Box::pin(tier_end(context, partition, asked.timestamp)).await,
        // Mostly `uncommitted` has put the timestamp in the place of the question.
        LARGEST_TIMESTAMP => by_largest_time(context, partition, isolation).await,
        time => match by_time(context, partition, Timestamp(time), isolation).await? {
            found if is_stale && found.offset == Offset::NONE => Err(not_yet),
            found => Ok(found),
        },
    }
}

/// Rule 88.
fn is_known(special: i64, version: i16) -> bool {
    match special {
        LATEST | EARLIEST => true,
        LARGEST_TIMESTAMP => version >= 7,
        EARLIEST_LOCAL => version >= 8,
        LATEST_TIERED => version >= 9,
        EARLIEST_PENDING_UPLOAD => version >= 11,
        _ => false,
    }
}

/// The last tiered offset, or the first record that is not uploaded.
async fn tier_end(context: &Context<'_>, partition: &Partition, special: i64) -> Result<Found, Refusal> {
    if Policy::of(context.node, &context.node.image(), &partition.topic).mode != Mode::Tiered {
        return Ok(Found::NOTHING);
    }
    let manifest = context.replicas.tier()?.covering(partition.key(), partition.tiered_offsets()?).await?;
    let stored_end = (manifest.kind == Kind::Tier && !manifest.segments().is_empty()).then_some(manifest.end());
    match (special, stored_end) {
        (LATEST_TIERED, Some(stored_end)) => end(context, partition, stored_end.plus(-1)),
        (LATEST_TIERED, None) => Ok(Found::NOTHING),
        _ => match partition.log_start().max(stored_end.unwrap_or_default()) {
            pending if pending < partition.high_watermark() => end(context, partition, pending),
            _ => Ok(Found::NOTHING),
        },
    }
}

fn end(context: &Context<'_>, partition: &Partition, offset: Offset) -> Result<Found, Refusal> {
    let in_tier = || context.replicas.tier.as_ref()?.known_manifest(partition.key())?.epoch_of(offset);
    let epoch = partition.look(|log, _| log.epochs().epoch_of(offset))?.or_else(in_tier).unwrap_or(LeaderEpoch::NONE);
    Ok(Found { offset, timestamp: Timestamp::NONE, epoch })
}

async fn by_largest_time(context: &Context<'_>, partition: &Arc<Partition>, isolation: Isolation) -> Result<Found, Refusal> {
    let Some(largest) = partition.largest_timestamp(context.replicas).await? else { return Ok(Found::NOTHING) };
    let mut uncommitted = Uncommitted::default();
    uncommitted.add(partition, largest.offset.plus(1));
    uncommitted.committed(context.replicas).await;
    by_time(context, partition, largest.timestamp, isolation).await
}

async fn by_time(context: &Context<'_>, partition: &Arc<Partition>, target: Timestamp, isolation: Isolation) -> Result<Found, Refusal> {
    let Some(record) = partition.find_time(context.replicas, target, isolation).await? else { return Ok(Found::NOTHING) };
    Ok(Found { timestamp: record.timestamp, ..end(context, partition, record.offset)? })
}

fn told(version: i16, index: i32, found: Result<Found, Refusal>) -> ListOffsetsPartitionResponse {
    let mut told = ListOffsetsPartitionResponse { partition_index: index, ..ListOffsetsPartitionResponse::default() };
    match found {
        Ok(found) => {
            told.offset = found.offset.get();
            told.timestamp = found.timestamp.get();
            if version >= 4 {
                told.leader_epoch = found.epoch.get();
            }
        }
        Err(refusal) => told.error_code = refusal.error.code(),
    }
    told
}
