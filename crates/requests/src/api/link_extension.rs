//! Milena's cluster link requests: an operator's in DescribeLogDirs (`milena_reports::link`), and a driver's in OffsetForLeaderEpoch
//! (`link/nodes`).

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use milena_coordinator::markers::{Marker, wait_for_markers};
use milena_engine::group::share::{ShareOperation, Topics};
use milena_engine::group::{
    CommitError, CommitOffsets, CommitPartition, DeleteGroup, DeleteOffsets, GroupId, GroupShard, Reply, Request, Stability, TopicName,
};
use milena_engine::link::offsets::{Import, import_into_joined};
use milena_engine::metadata::Image;
use milena_engine::metadata::links::LinkState;
use milena_engine::transaction::{self, Identity, Outcome, Protocol};
use milena_engine::types::{LeaderEpoch, Offset, PartitionIndex, TopicId, Waiter};
use milena_link::nodes::{Action, GroupCopy, Imported, NodeReply, NodeRequest, NodeResponse, OffsetCopy, TransactionalIdCopy};
use milena_link::observations::Problem;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_reports::link::origin::Origin;
use milena_reports::link::{LinkRequest, REQUEST_BYTES_MAX};
use milena_storage::replica::partition::turn::Turns;

use super::access::{Operation, Resource};
use super::context::{Broker, Caller, Context, Facts, RequestInfo};
use super::{create_topics, share_groups};

const METADATA_WAIT: Duration = Duration::from_secs(5);
/// Keeps a batch of `__consumer_offsets` within its size limit, even with the longest metadata.
const OFFSETS_PER_COMMIT: usize = 200;

/// Performs an operator's command, and returns the JSON of the response.
pub(super) async fn command(context: &Context<'_>, body: &[u8]) -> Result<Vec<u8>, Refusal> {
    let request = Some(body).filter(|body| body.len() <= REQUEST_BYTES_MAX).and_then(|body| serde_json::from_slice(body).ok());
    let request: LinkRequest = request.ok_or(Refusal::of(ErrorCode::InvalidRequest))?;
    if !matches!(request, LinkRequest::Status { .. }) {
        context.authorize(Operation::Alter, Resource::CLUSTER)?;
        context.authorize(Operation::AlterConfigs, Resource::CLUSTER)?;
    }
    let response = context.broker.links.perform(context.node, context.broker.access.is_enabled(), request).await;
    Ok(serde_json::to_vec(&response).expect("the response has no maps"))
}

pub(super) fn origin(context: &Context<'_>, id: TopicId) -> Result<Origin, Refusal> {
    let image = context.node.image();
    let topic = image.topic_by_id(id).ok_or(Refusal::of(ErrorCode::UnknownTopicId))?;
    context.authorize(Operation::Describe, Resource::topic(&topic.name))?;
    Ok(match (image.unfinished_link_of(&topic.name), image.failover_end(id, PartitionIndex(0))) {
        (Some(link), _) => Origin::Linked { link: link.to_owned() },
        (None, Some(end)) => Origin::FailedOver { end: end.get() },
        (None, None) if image.was_linked(id) => Origin::Promoted,
        (None, None) => Origin::Own,
    })
}

/// Serves a driver on another broker, and returns the JSON of the response. The caller has checked ClusterAction.
pub(super) async fn serve_encoded(broker: &Broker, body: &[u8]) -> Vec<u8> {
    let response = match serde_json::from_slice(body) {
        Ok(request) => serve(broker, request).await,
        Err(error) => Err(format!("invalid link request: {error}")),
    };
    serde_json::to_vec(&response).expect("the response has no maps")
}

/// Serves a driver's request under this node's own authority.
pub async fn serve(broker: &Broker, request: NodeRequest) -> NodeResponse {
    let (address, caller) = (SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), Caller::node());
    let facts = Facts { peer: address, local: address, listener: Arc::from(""), software: Arc::default() };
    let context = &Context::new(RequestInfo { broker, facts: &facts, client_id: b"link-driver", version: 0 }, &caller);
    let received = context.now().wall;
    if context.node.os.clock.timeout(METADATA_WAIT, context.node.cluster.published.reached(Offset(request.metadata_offset))).await.is_none()
    {
        return Err("its metadata is behind".to_owned());
    }
    let state = check_generation(context, &request).map_err(|refusal| problem(refusal).message)?;
    let mut reply = NodeReply::default();
    match &request.action {
        Action::Report { with_producers, options_age_ms } => {
            reply.copies = broker.links.observations.report(context.replicas, &request.link, *with_producers);
            reply.group_deletions = broker.links.group_deletions.load(std::sync::atomic::Ordering::Relaxed);
            if let Some(age_ms) = options_age_ms {
                let (hosted, topics) = (context.replicas.partitions.hosted(), context.node.image().linked_topics(&request.link));
                let time = milena_engine::types::Timestamp(received.get() - i64::from(*age_ms));
                let copies = topics.iter().filter_map(|linked| hosted.by_id(linked.topic.id)).flat_map(|topic| topic.partitions());
                copies.for_each(|partition| partition.on_options_confirmed(time));
            }
        }
        Action::AbortTransactions if state == LinkState::FailingOver => abort_transactions(context, &request.link).await,
        Action::AbortTransactions => return Err("the link is not failing over".to_owned()),
        Action::CreateTopic(name) => {
            if let Some((_, refusal)) = create_topics::on_first_use(context, &[name]).await.into_iter().next() {
                return Err(format!("{name} cannot be created: {}", problem(refusal).message));
            }
        }
        Action::CopyGroups(groups) => reply.imported = join_all(groups.iter().map(|copy| copy_group(context, &request, copy))).await,
        Action::ForgetGroups(groups) => reply.imported = join_all(groups.iter().map(|copy| outcome(forget_group(context, copy)))).await,
        Action::CompareGroups(groups) => reply.imported = join_all(groups.iter().map(|copy| outcome(compare_group(context, copy)))).await,
        Action::ImportTransactionalIds(ids) => reply.imported = join_all(ids.iter().map(|copy| import_id(context, copy))).await,
    }
    Ok(reply)
}

/// A deposed driver must not overwrite what its successor has copied.
fn check_generation(context: &Context<'_>, request: &NodeRequest) -> Result<LinkState, Refusal> {
    let link = context.node.image().link(&request.link).filter(|link| link.generation == request.generation);
    link.map(|link| link.state).ok_or_else(|| Refusal::because(ErrorCode::NotCoordinator, &"the link has changed"))
}

fn problem(refusal: Refusal) -> Problem {
    let message = refusal.message.unwrap_or_else(|| refusal.error.meaning().to_owned());
    if refusal.error.retriable() { Problem::temporary(message) } else { Problem::lasting(message) }
}

async fn copy_group(context: &Context<'_>, request: &NodeRequest, copy: &GroupCopy) -> Imported {
    if copy.is_share {
        outcome(Box::pin(copy_share_group(context, copy))).await
    } else {
        outcome(copy_offsets(context, request, copy)).await
    }
}

async fn outcome(work: impl Future<Output = Result<Imported, Refusal>>) -> Imported {
    work.await.unwrap_or_else(|refusal| Imported::Failed(problem(refusal)))
}

fn own_offset(machine: &GroupShard, group: &GroupId, wanted: &CommitPartition) -> Option<Offset> {
    Some(machine.fetch_offset(group, (&wanted.topic, wanted.topic_id), wanted.partition, Stability::Any).ok()??.offset)
}

async fn compare_group(context: &Context<'_>, copy: &GroupCopy) -> Result<Imported, Refusal> {
    let (group, image) = (GroupId::from(copy.group.as_str()), context.node.image());
    let is_behind = |machine: &GroupShard| {
        let mut theirs = copy.offsets.iter().filter_map(|offset| to_commit(&image, offset));
        theirs.any(|theirs| own_offset(machine, &group, &theirs).is_some_and(|own| own < theirs.offset))
    };
    Ok(Imported::Moved { is_behind: context.broker.coordinator.shard(context.node, &copy.group)?.read(is_behind).await?, is_ahead: false })
}

async fn forget_group(context: &Context<'_>, copy: &GroupCopy) -> Result<Imported, Refusal> {
    let (group, image) = (GroupId::from(copy.group.as_str()), context.node.image());
    let shard = context.broker.coordinator.shard(context.node, &copy.group)?;
    let unchanged = |machine: &GroupShard| -> Vec<_> {
        let copied = copy.offsets.iter().filter_map(|offset| to_commit(&image, offset)).filter(|_| !machine.was_joined(&group));
        copied.filter(|it| own_offset(machine, &group, it) == Some(it.offset)).map(|it| (it.topic, it.partition)).collect()
    };
    let partitions = shard.read(unchanged).await?;
    if !partitions.is_empty() {
        shard.ask(context.replicas, |waiter| Request::DeleteOffsets(DeleteOffsets { waiter, group: group.clone(), partitions })).await?;
        delete_if_unused(context, &copy.group).await?;
    }
    Ok(Imported::Copied)
}

/// Deletes a group without offsets, unless it has members. Returns whether it did.
async fn delete_if_unused(context: &Context<'_>, name: &str) -> Result<bool, Refusal> {
    let (shard, group) = (context.broker.coordinator.shard(context.node, name)?, GroupId::from(name));
    if !shard.read(|machine| machine.committed_partitions(&group).is_empty()).await? {
        return Ok(false);
    }
    let reply = shard.ask(context.replicas, |waiter| Request::DeleteGroup(DeleteGroup { waiter, group })).await?;
    Ok(matches!(reply, Reply::DeleteGroup(Ok(_))))
}

async fn copy_offsets(context: &Context<'_>, request: &NodeRequest, copy: &GroupCopy) -> Result<Imported, Refusal> {
    let (group, image) = (GroupId::from(copy.group.as_str()), context.node.image());
    let shard = context.broker.coordinator.shard(context.node, &copy.group)?;
    let (wanted, copies): (Vec<CommitPartition>, Vec<&OffsetCopy>) =
        copy.offsets.iter().filter_map(|offset| Some((to_commit(&image, offset)?, offset))).unzip();
    let own = |machine: &GroupShard, it: &CommitPartition| {
        machine.fetch_offset(&group, (&it.topic, it.topic_id), it.partition, Stability::Any).ok().flatten().cloned()
    };
    let (was_joined, own): (bool, Vec<_>) =
        shard.read(|machine| (machine.was_joined(&group), wanted.iter().map(|it| own(machine, it)).collect())).await?;
    // An earlier attempt at the migration leaves groups without members and offsets, which have not moved here.
    if was_joined && !delete_if_unused(context, &copy.group).await? {
        let (mut unused, mut is_behind) = (Vec::new(), false);
        let mut is_ahead = false;
        let read = |machine: &GroupShard| wanted.iter().map(|it| machine.is_reading(&group, &it.topic)).collect::<Vec<bool>>();
        let is_reading = shard.read(read).await?;
        for (((wanted, own), copy), is_reading) in wanted.into_iter().zip(own).zip(copies).zip(is_reading) {
            let own = own.map(|own| own.offset);
            match import_into_joined(own.map(Offset::get), copy.previous, copy.offset, copy.goes_on_in_source, is_reading) {
                Import::Write => unused.push((wanted, own)),
                Import::Keep => is_ahead |= own > Some(wanted.offset),
                Import::Conflict => is_behind = true,
            }
        }
        for chunk in unused.chunks(OFFSETS_PER_COMMIT) {
            check_generation(context, request)?;
            let (partitions, expected) = chunk.iter().cloned().unzip();
            let import = |waiter| Request::ImportOffsets(commit(waiter, &group, partitions), expected);
            committed(shard.ask(context.replicas, import).await?)?;
        }
        return Ok(Imported::Moved { is_behind, is_ahead });
    }
    // Committing again before half of the retention has passed keeps the offsets of a long link from expiring.
    let renew_before = context.now().wall.get() - i64::try_from(context.node.config.groups.offsets.retention.as_millis() / 2).unwrap_or(0);
    let changed = wanted.into_iter().zip(own).filter(|(wanted, own)| {
        !own.as_ref().is_some_and(|own| {
            let is_equal =
                (own.offset, own.leader_epoch, Some(&own.metadata)) == (wanted.offset, wanted.leader_epoch, wanted.metadata.as_ref());
            is_equal && own.committed_at.get() > renew_before
        })
    });
    let changed: Vec<CommitPartition> = changed.map(|(wanted, _)| wanted).collect();
    for partitions in changed.chunks(OFFSETS_PER_COMMIT).map(<[_]>::to_vec) {
        check_generation(context, request)?;
        committed(shard.ask(context.replicas, |waiter| Request::CommitOffsets(commit(waiter, &group, partitions))).await?)?;
    }
    Ok(Imported::Copied)
}

fn commit(waiter: Waiter, group: &GroupId, partitions: Vec<CommitPartition>) -> CommitOffsets {
    let group = group.clone();
    CommitOffsets { waiter, group, generation: -1, knows_epochs: true, member: None, instance: None, retention: None, partitions }
}

fn committed(reply: Reply) -> Result<(), Refusal> {
    match reply {
        Reply::CommitOffsets(Ok(results)) => results.into_iter().try_for_each(|result| result.map_err(Refusal::from)),
        // A client has joined or deleted the group since it was read.
        Reply::CommitOffsets(Err(error @ (CommitError::Dead | CommitError::Membership(_)))) => {
            Err(Refusal::because(ErrorCode::CoordinatorLoadInProgress, &error))
        }
        Reply::CommitOffsets(Err(error)) => Err(Refusal::because(ErrorCode::InvalidRequest, &error)),
        other => unreachable!("unexpected reply to a commit: {other:?}"),
    }
}

/// `None` if the topic has been deleted.
fn to_commit(image: &Image, copy: &OffsetCopy) -> Option<CommitPartition> {
    let topic = image.topic_or_held(TopicId(copy.topic_id))?;
    Some(CommitPartition {
        topic: TopicName::from(&*topic.name),
        topic_id: topic.id,
        partition: PartitionIndex(copy.partition),
        offset: Offset(copy.offset),
        leader_epoch: LeaderEpoch(copy.leader_epoch),
        metadata: Some(copy.metadata.clone()),
    })
}

async fn copy_share_group(context: &Context<'_>, copy: &GroupCopy) -> Result<Imported, Refusal> {
    share_groups::require_feature(context)?;
    let (group, mut topics, mut starts) = (GroupId::from(copy.group.as_str()), Topics::new(), BTreeMap::new());
    for offset in &copy.offsets {
        let (topic, index) = (TopicId(offset.topic_id), PartitionIndex(offset.partition));
        topics.entry(topic).or_default().insert(index);
        starts.insert((topic, index), Offset(offset.offset));
    }
    let work = match share_groups::ask(context, &group, ShareOperation::BeginReset(topics)).await {
        Err(refusal) if refusal.error == ErrorCode::NonEmptyGroup => return Ok(Imported::Moved { is_behind: true, is_ahead: false }),
        reply => reply?.work,
    };
    let failures = share_groups::perform(context, &group, work, &starts).await?;
    failures.into_values().next().map_or(Ok(Imported::Copied), |code| Err(Refusal::of(code)))
}

async fn import_id(context: &Context<'_>, copy: &TransactionalIdCopy) -> Imported {
    let operation = transaction::Operation::Import(transaction::Imported {
        producer: Identity::from_wire(copy.producer_id, copy.producer_epoch),
        timeout: Duration::from_millis(copy.timeout_ms),
        outcome: copy.was_committed.map(|was_committed| if was_committed { Outcome::Commit } else { Outcome::Abort }),
        protocol: if copy.bumps_epochs && copy.was_committed.is_some() { Protocol::V2 } else { Protocol::V1 },
        own_ids: context.node.image().own_producer_ids(),
    });
    let imported = context.broker.coordinator.transact(context.replicas, &copy.id, operation).await;
    imported.map_or_else(|code| Imported::Failed(problem(Refusal::of(code))), |_| Imported::Copied)
}

/// The driver learns the result from its next report.
async fn abort_transactions(context: &Context<'_>, link: &str) {
    let (replicas, mut appended) = (context.replicas, Vec::new());
    {
        let (hosted, mut turns) = (replicas.partitions.hosted(), Turns::of(replicas));
        let topics = context.node.image().linked_topics(link);
        for partition in topics.iter().filter_map(|linked| hosted.by_id(linked.topic.id)).flat_map(|topic| topic.partitions()) {
            let markers = partition.look(|log, _| {
                let open = log.producers().iter().filter(|(_, producer)| producer.transaction.is_some());
                // The next epoch fences the producer, which would otherwise continue the transaction here.
                Vec::from_iter(open.map(|(id, producer)| Marker {
                    producer: Identity::from_wire(id.get(), producer.epoch.get().saturating_add(1)),
                    outcome: Outcome::Abort,
                    protocol: Protocol::V1,
                    coordinator_epoch: producer.coordinator_epoch.max(0),
                }))
            });
            for marker in markers.unwrap_or_default().into_iter().filter(|_| partition.is_leader()) {
                appended.push(context.broker.coordinator.append_marker(
                    replicas,
                    marker,
                    (&partition.topic, Some(partition.topic_id), partition.index),
                    &mut turns,
                ));
            }
        }
        turns.perform(&[], replicas);
    }
    wait_for_markers(replicas, appended).await;
}

/// Keeps clients out of a group whose offsets a link has yet to copy. They retry.
pub(super) fn check_not_held(context: &Context<'_>, group: &str) -> Result<(), Refusal> {
    let image = context.node.image();
    let Some(link) = image.link_holding(group) else { return Ok(()) };
    let why = format!("link {link} holds the group until it has left the source and its offsets are copied, or the link is promoted");
    Err(Refusal::because(ErrorCode::CoordinatorLoadInProgress, &why))
}

/// A member that comes from a link's source is unknown here. It joins again after UNKNOWN_MEMBER_ID, but fails after GROUP_ID_NOT_FOUND.
pub(super) fn for_moved_member(context: &Context<'_>, member_epoch: i32, refusal: Refusal) -> Refusal {
    let is_stranger = refusal.error == ErrorCode::GroupIdNotFound && member_epoch != 0 && context.node.image().has_been_linked();
    if is_stranger { Refusal::of(ErrorCode::UnknownMemberId) } else { refusal }
}
