//! What ShareFetch and ShareAcknowledge have in common: the session's identity, access to partitions, and acknowledgements.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use milena_config::group_config::ShareConfig;
use milena_coordinator::queues::Queue;
use milena_coordinator::queues::sessions::{PARTITIONS_MAX, SessionId, TopicPartition};
use milena_engine::metadata::Image;
use milena_engine::share::{AcknowledgeError, Acknowledgement, Span, Verdict, WriteId};
use milena_engine::types::Offset;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_support::CollectByInsert;

use super::access::{Operation, Resource};
use super::leader_hint::LeaderHint;
use super::share_groups::require_feature;
use crate::api::context::Context;

const MEMBER_ID_MAX: usize = 255;
/// A partition has at most 10,000 locks, so more runs than this cannot all be valid.
const RUNS_MAX: usize = 10_000;

/// The first offset, the last offset and the types of an acknowledgement batch.
pub(super) type Batch<'a> = (i64, i64, &'a [i8]);

/// For each partition with acknowledgements: its error, or its queue if they needed a write.
pub(super) type Acknowledged = BTreeMap<TopicPartition, Result<Option<Arc<Queue>>, Refusal>>;

pub(super) fn session_id(context: &Context<'_>, group: Option<&str>, member: Option<&str>) -> Result<SessionId, Refusal> {
    require_feature(context)?;
    let group = group.filter(|group| !group.is_empty()).ok_or_else(|| invalid("the group ID is missing"))?;
    context.authorize(Operation::Read, Resource::group(group))?;
    let member = member.filter(|member| (1..=MEMBER_ID_MAX).contains(&member.len()));
    Ok(SessionId { group: group.into(), member: member.ok_or_else(|| invalid("the member ID must have 1 to 255 bytes"))?.into() })
}

pub(super) fn invalid(why: &str) -> Refusal {
    Refusal::because(ErrorCode::InvalidRequest, &why)
}

pub(super) fn too_many_partitions() -> Refusal {
    invalid(&format!("a share session has at most {PARTITIONS_MAX} partitions"))
}

/// Whether the partition exists, and the client may read it.
pub(super) fn check_access(context: &Context<'_>, image: &Image, (topic, index): TopicPartition) -> Result<(), ErrorCode> {
    let topic = image.topic_by_id(topic).ok_or(ErrorCode::UnknownTopicId)?;
    if !context.allows(Operation::Read, Resource::topic(&topic.name)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    if topic.partitions.contains_key(&index) { Ok(()) } else { Err(ErrorCode::UnknownTopicOrPartition) }
}

/// Applies the batches of each partition, all or none, and waits until they are committed.
pub(super) async fn acknowledge(
    context: &Context<'_>,
    id: &SessionId,
    may_renew: bool,
    batches: BTreeMap<TopicPartition, Vec<Batch<'_>>>,
) -> Acknowledged {
    let image = context.node.image();
    let begin = |partition, batches: &[Batch<'_>]| {
        check_access(context, &image, partition).map_err(Refusal::of)?;
        apply(context, id, partition, &parse(batches, may_renew)?)
    };
    let with_batches = batches.into_iter().filter(|(_, batches)| !batches.is_empty());
    let begun: Vec<_> = with_batches.map(|(partition, batches)| (partition, begin(partition, &batches))).collect();
    let finished = begun.into_iter().map(|(partition, begun)| async move {
        let result = match begun {
            Ok((queue, Some(write))) => queue.wait_written(context.node, write).await.map(|()| Some(queue)).map_err(Refusal::of),
            Ok((_, None)) => Ok(None),
            Err(refusal) => Err(refusal),
        };
        (partition, result)
    });
    join_all(finished).await.into_iter().collect_by_insert()
}

pub(super) fn lock_timeout_ms(config: &ShareConfig) -> i32 {
    i32::try_from(config.lock_duration.as_millis()).unwrap_or(i32::MAX)
}

/// Where the leader is, if one of `codes` says that it is elsewhere.
pub(super) fn leader_hint(context: &Context<'_>, (topic, index): TopicPartition, codes: &[i16]) -> Option<LeaderHint> {
    codes.iter().find(|code| LeaderHint::accompanies(**code))?;
    let image = context.node.image();
    LeaderHint::of(&image, context.node.id(), image.topic_by_id(topic)?, index.get(), context.facts)
}

fn apply(
    context: &Context<'_>,
    id: &SessionId,
    partition: TopicPartition,
    all: &[Acknowledgement],
) -> Result<(Arc<Queue>, Option<WriteId>), Refusal> {
    let broker = context.broker;
    // A queue that is not active has no locks.
    let not_locked = AcknowledgeError::NotLocked { offset: all[0].span.first };
    let queue = broker.coordinator.queues.find(&broker.replicas, &id.key(partition)).map_err(Refusal::of)?.ok_or(not_locked)?;
    let write = queue.update(&broker.node, |machine, now| machine.acknowledge(now, &id.member, all)).map_err(|_| not_locked)??;
    Ok((queue, write))
}

/// A batch has one type for all of its offsets, or one for each.
fn parse(batches: &[Batch<'_>], may_renew: bool) -> Result<Vec<Acknowledgement>, Refusal> {
    let mut all: Vec<Acknowledgement> = Vec::new();
    for (first, last, types) in batches {
        let span = Span::checked(*first, *last).ok_or_else(|| invalid("an acknowledgement batch has invalid offsets"))?;
        if types.len() != 1 && i64::try_from(types.len()) != Ok(span.count()) {
            return Err(invalid("an acknowledgement batch needs one type, or one for each offset"));
        }
        for (offset, kind) in (*first..=*last).zip(*types) {
            let verdict = match kind {
                0 => Verdict::Gap,
                1 => Verdict::Accept,
                2 => Verdict::Release,
                3 => Verdict::Reject,
                4 if may_renew => Verdict::Renew,
                _ => return Err(invalid("an acknowledgement has an unknown type, or renews a lock without IsRenewAck")),
            };
            let span = if types.len() == 1 { span } else { Span::one(Offset(offset)) };
            match all.last_mut() {
                Some(run) if run.verdict == verdict && run.span.end() == span.first => run.span.last = span.last,
                _ => all.push(Acknowledgement { span, verdict }),
            }
            if all.len() > RUNS_MAX {
                return Err(invalid("a partition has more acknowledgements than it can have locks"));
            }
        }
    }
    Ok(all)
}
