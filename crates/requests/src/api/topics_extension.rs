//! Milena's requests in a tagged field of CreateTopics (`milena_reports::extension`): held topics and records, clients, rebalances, live
//! seeks, and the audit events of other services.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_engine::metadata::{AUDIT_TOPIC, HeldChange, HeldError, Topic};
use milena_engine::types::TopicId;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::{ErrorCode, Uuid};
use milena_reports::audit::{Activity, Change, Resource as Audited, Step, Submission};
use milena_reports::deleted::{DeletedTopic, DeletedTopics};
use milena_reports::extension::{REQUEST_BYTES_MAX, Request, Response};
use milena_support::CollectByInsert;
use serde_json::json;

use super::access::{Operation, Resource};
use super::context::Context;
use super::{client_listing, link_extension, live_seek, removed_records};
use crate::audit::event::Actor;
use crate::audit::sampler::{Happening, Sample};
use crate::audit::{self, Begun};

/// How long a change is repeated while the controller does not confirm it.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Returns the JSON of the response.
pub(super) async fn handle(context: &Context<'_>, body: &[u8]) -> Vec<u8> {
    let request = Some(body).filter(|body| body.len() <= REQUEST_BYTES_MAX).and_then(|body| serde_json::from_slice(body).ok());
    let response = match request {
        Some(Request::ListDeleted) => Ok(Response::Deleted(list(context))),
        Some(Request::Undelete { topic_id, name }) => change(context, HeldChange::Undelete { topic_id, name }).await,
        Some(Request::Replace { topic_id, name }) => change(context, HeldChange::Replace { topic_id, name }).await,
        Some(Request::ListTopicsWithRemoved) => removed_records::topics(context).await.map(Response::TopicsWithRemoved),
        Some(Request::PurgeRemoved { topic_id }) => purge_removed(context, TopicId(topic_id)).await,
        Some(Request::Purge { topic_id }) => change(context, HeldChange::Purge { topic_id }).await,
        Some(Request::ListRemoved { topic_id }) => removed_records::list(context, TopicId(topic_id)).await.map(Response::Pieces),
        Some(Request::ReadRemoved { topic_id, piece, position }) => {
            removed_records::read(context, TopicId(topic_id), &piece, position).await.map(Response::Page)
        }
        Some(Request::Room { topic_id }) => removed_records::room(context, TopicId(topic_id)).await.map(Response::Room),
        Some(Request::Audit(submission)) => submit(context, submission).await,
        Some(Request::ListClients { topic }) => client_listing::clients(context, topic.as_deref()).map(Response::Clients),
        Some(Request::ListRebalances { group }) => client_listing::rebalances(context, &group).map(Response::Rebalances),
        Some(Request::DescribeOrigin { topic_id }) => link_extension::origin(context, TopicId(topic_id)).map(Response::Origin),
        Some(Request::DescribeAccess) => Ok(Response::Access(super::access::report::describe(context))),
        Some(Request::DescribeTopicAccess { address, topics }) => {
            super::access::report::operations_from(context, address, &topics, |name| Resource::topic(name)).map(Response::TopicAccess)
        }
        Some(Request::DescribeGroupAccess { address, groups }) => {
            super::access::report::operations_from(context, address, &groups, |name| Resource::group(name)).map(Response::TopicAccess)
        }
        Some(Request::Seek(request)) => live_seek::handle(context, request).await.map(Response::Seek),
        _ if !audit::is_enabled(context.node) && body.starts_with(br#"{"audit":"#) => Ok(Response::AuditIsOff),
        _ => Err(Refusal::because(ErrorCode::InvalidRequest, &"the request is unknown to this release, or larger than 1 MiB")),
    };
    let refused = |refusal: Refusal| {
        let message = refusal.message.unwrap_or_else(|| refusal.error.name().to_owned());
        Response::Refused { code: refusal.error.code(), message }
    };
    serde_json::to_vec(&response.unwrap_or_else(refused)).expect("the response has only string keys")
}

fn list(context: &Context<'_>) -> DeletedTopics {
    let (image, mut deleted) = (context.node.image(), DeletedTopics::default());
    deleted.period_ms = u64::try_from(image.undelete_period(&context.node.config.settings).as_millis()).unwrap_or(u64::MAX);
    deleted.topics = image.held_topics().into_iter().filter_map(|topic| described(topic)).collect();
    deleted.topics.retain(|topic| context.allows_silently(Operation::Describe, Resource::topic(&topic.name)));
    deleted
}

fn described(topic: &Topic) -> Option<DeletedTopic> {
    let (deletion, mut described) = (topic.deletion()?, DeletedTopic::default());
    (described.name, described.topic_id, described.partitions) = (deletion.name.clone(), topic.id.0, topic.partitions.size());
    (described.deleted_at_ms, described.purge_at_ms) = (deletion.deleted_at_ms, topic.held_until?.get());
    let brokers: BTreeSet<i32> = topic.partitions.values().flat_map(|partition| &partition.replicas).map(|id| id.get()).collect_by_insert();
    described.brokers = brokers.into_iter().collect();
    Some(described)
}

async fn change(context: &Context<'_>, change: HeldChange) -> Result<Response, Refusal> {
    let (HeldChange::Undelete { topic_id, .. } | HeldChange::Replace { topic_id, .. } | HeldChange::Purge { topic_id }) = change;
    // Its permissions are those of the name that it had last.
    let former = context
        .node
        .image()
        .topic_or_held(TopicId(topic_id))
        .map(|topic| topic.deletion().map_or_else(|| topic.name.to_string(), |deletion| deletion.name.clone()));
    let describe = || {
        let id = Uuid(topic_id).to_string();
        let topic = Audited::new("Topic", former.as_ref().unwrap_or(&id)).from(json!({ "topic_id": id }));
        match &change {
            HeldChange::Undelete { name, .. } | HeldChange::Replace { name, .. } => {
                let replaces = matches!(change, HeldChange::Replace { .. });
                let mut resources =
                    vec![topic.to(if replaces { json!({ "name": name, "replace": true }) } else { json!({ "name": name }) })];
                resources.extend((former.as_ref() != Some(name)).then(|| Audited::new("Topic", name).to(json!({ "topic_id": id }))));
                Change::new("UndeleteTopic", Activity::Create, resources)
            }
            HeldChange::Purge { .. } => Change::new("PurgeTopic", Activity::Delete, vec![topic]),
        }
    };
    let recording = context.begin_change(describe, matches!(change, HeldChange::Purge { .. })).await?;
    let result = async {
        authorize(context, &change, former.as_deref())?;
        decide(context, &change).await
    };
    let result = result.await;
    if let Some(mut recording) = recording {
        recording.change.outcome = super::audit::outcome(result.as_ref().err().map_or(0, |refusal| refusal.error.code()));
        context.finish_change(recording).await;
    }
    result.map(|()| Response::Done)
}

fn authorize(context: &Context<'_>, change: &HeldChange, former: Option<&str>) -> Result<(), Refusal> {
    let former_name = former.ok_or_else(|| Refusal::because(ErrorCode::UnknownTopicId, &HeldError::Purged))?;
    let former = Resource::topic(former_name);
    match change {
        HeldChange::Undelete { name, .. } | HeldChange::Replace { name, .. } => {
            context.authorize(Operation::Read, former)?;
            // Another name has other ACLs, and takes the only copy away from the owners of the former one.
            if name != former_name {
                context.authorize(Operation::Delete, former)?;
            }
            if matches!(change, HeldChange::Replace { .. }) {
                authorize_deletion(context, name)?;
            }
            context.authorize_topic_creation(name)?;
            removed_records::authorize_deleted_data(context)
        }
        HeldChange::Purge { .. } => authorize_deletion(context, former_name),
    }
}

/// As for DeleteTopics.
fn authorize_deletion(context: &Context<'_>, topic: &str) -> Result<(), Refusal> {
    if context.allows_silently(Operation::Delete, Resource::CLUSTER) {
        return Ok(());
    }
    context.authorize(Operation::Delete, Resource::topic(topic))
}

async fn purge_removed(context: &Context<'_>, topic_id: TopicId) -> Result<Response, Refusal> {
    let name = context.node.image().topic_by_id(topic_id).ok_or(Refusal::of(ErrorCode::UnknownTopicId))?.name.to_string();
    let describe = || Change::new("PurgeRecords", Activity::Delete, vec![Audited::new("Topic", &name)]);
    let recording = context.begin_change(describe, true).await?;
    let result = match authorize_deletion(context, &name) {
        Ok(()) => removed_records::purge(context, topic_id).await,
        denied => denied,
    };
    if let Some(mut recording) = recording {
        recording.change.outcome = super::audit::outcome(result.as_ref().err().map_or(0, |refusal| refusal.error.code()));
        context.finish_change(recording).await;
    }
    result.map(|()| Response::Done)
}

async fn decide(context: &Context<'_>, change: &HeldChange) -> Result<(), Refusal> {
    let (node, deadline) = (context.node, context.node.monotonic() + CHANGE_TIMEOUT);
    let decided = loop {
        match node.cluster.call_extension(change.clone()).await {
            Ok(decided) => break decided,
            Err(error) if error.is_temporary() && node.monotonic() < deadline => node.os.clock.sleep(RETRY_PAUSE).await,
            Err(error) => return Err(Refusal::because(ErrorCode::RequestTimedOut, &error)),
        }
    };
    decided.map_err(|error| {
        let code = match error {
            HeldError::NameInUse { .. } => ErrorCode::TopicAlreadyExists,
            HeldError::BadName(_) => ErrorCode::InvalidTopicException,
            _ => ErrorCode::UnknownTopicId,
        };
        Refusal::because(code, &error)
    })
}

async fn submit(context: &Context<'_>, submission: Submission) -> Result<Response, Refusal> {
    let node = context.node;
    if !audit::is_enabled(node) && !matches!(submission.step, Step::Finish { .. }) {
        return Ok(Response::AuditIsOff);
    }
    let submitter = context.principal().to_string();
    if !context.allows(Operation::Write, Resource::topic(AUDIT_TOPIC)) {
        let reason =
            format_args!("the cluster keeps an audit log, and {submitter} needs Write on the topic {AUDIT_TOPIC} to record changes");
        return Err(Refusal::because(ErrorCode::TopicAuthorizationFailed, &reason));
    }
    let user = &submission.user;
    let actor = match submission.step {
        Step::LoginFailed { .. } => Actor::new("", user.address),
        _ => Actor::new(&user.principal, user.address).acting_for(user.on_behalf_of.as_deref()),
    };
    let actor = actor.of_service(&submission.service, &submitter);
    let happening = match submission.step {
        Step::Probe => return Ok(Response::Done),
        Step::Begin(change) => return Ok(Response::Begun(audit::begin(node, &actor, &change, false).await?.token)),
        Step::Finish { token, change } => {
            audit::finish(node, Begun { token }, &actor, &change).await;
            return Ok(Response::Done);
        }
        Step::Denied { operation, kind, name } => Happening::Denial { operation, kind, name },
        Step::LoginFailed { reason } => Happening::LoginFailed { reason },
    };
    context.broker.audit.note(node, || Sample { actor, happening });
    Ok(Response::Done)
}
