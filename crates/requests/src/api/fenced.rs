//! Logs a static member or a transactional producer that is refused because another process has its ID, and names that process.
//!
//! The group knows who owns an instance ID. A transaction's record does not name its client, so the coordinator remembers in memory who
//! has initialized an ID again.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Mutex, MutexGuard};

use milena_engine::group::{GroupId, GroupShard, InstanceId};
use milena_engine::transaction::{Identity, State};
use milena_protocol::ErrorCode;
use milena_protocol::batch::BatchHeader;
use milena_protocol::messages::produce_request::ProduceRequestView;
use milena_support::Limiter;
use milena_support::lock;

use super::context::Context;
use super::limits;
use crate::audit::event::Actor;

/// The oldest gives way. A fenced producer usually finds out within seconds.
const SUCCESSORS_MAX: usize = 1000;
/// Clients choose the IDs.
const TEXT_BYTES_MAX: usize = 255;

#[derive(Debug, Default)]
pub struct FencedClients {
    of_client: Limiter<60>,
    of_node: Limiter<60, 200>,
    successors: Mutex<Successors>,
}

/// By the hash of the transactional ID.
#[derive(Debug, Default)]
struct Successors {
    known: BTreeMap<u64, Successor>,
    /// The keys of `known`, the oldest first.
    order: VecDeque<u64>,
}

#[derive(Debug)]
struct Successor {
    /// It fences this producer and all earlier ones.
    replaces: Identity,
    actor: Actor,
}

impl FencedClients {
    fn successors(&self) -> MutexGuard<'_, Successors> {
        lock(&self.successors)
    }

    /// The number of lines that were omitted before this one. `None` if it is omitted too.
    fn admit(&self, context: &Context<'_>, subject: impl Hash) -> Option<u64> {
        let (now, client) = (context.node.monotonic().0, (context.facts.peer.ip(), context.client_id));
        Some(self.of_client.admit_at(now, (subject, client))?.suppressed + self.of_node.admit_at(now, ())?.suppressed)
    }
}

/// The group and instance ID of a request, if it has the latter.
#[derive(Debug)]
pub(super) struct StaticMember(Option<(GroupId, InstanceId)>);

impl StaticMember {
    pub(super) fn of(group: &str, instance: Option<&str>) -> Self {
        Self(instance.map(|instance| (GroupId::from(group), InstanceId::from(instance))))
    }

    /// `error` is the result of the request.
    pub(super) fn log_if_fenced(&self, context: &Context<'_>, error: ErrorCode) {
        let (Some((group, instance)), ErrorCode::FencedInstanceId | ErrorCode::UnreleasedInstanceId) = (&self.0, error) else { return };
        let Some(suppressed) = context.broker.fenced.admit(context, (group.as_str(), instance.as_str())) else { return };
        let shard = context.broker.coordinator.shard(context.node, group.as_str()).ok();
        let owner = shard.and_then(|shard| shard.with_machine(|machine| owner_of(machine, group, instance))).flatten();
        let actor = context.actor();
        tracing::info!(
            group = cut(group.as_str()),
            instance = cut(instance.as_str()),
            error = error.name(),
            principal = actor.principal.as_str(),
            address = actor.address.map(tracing::field::display),
            client_id = actor.client_id.as_deref(),
            owner_address = owner.as_ref().map(|(host, _)| tracing::field::display(host.trim_start_matches('/'))),
            owner_client_id = owner.as_ref().map(|(_, client_id)| cut(client_id)),
            suppressed = (suppressed > 0).then_some(suppressed),
            "static_member_fenced"
        );
    }
}

/// The host and client ID of the member that has `instance`.
fn owner_of(machine: &GroupShard, group: &GroupId, instance: &InstanceId) -> Option<(String, String)> {
    if let Some(classic) = machine.describe(group) {
        let owner = classic.members.into_iter().find(|member| member.instance.as_ref() == Some(instance))?;
        return Some((owner.client_host, owner.client_id));
    }
    let mut profiles = machine.describe_consumer(group).ok()?.members.into_iter().map(|member| member.profile);
    profiles.find(|profile| profile.instance.as_ref() == Some(instance)).map(|owner| (owner.client_host, owner.client_id))
}

/// Remembers the caller as the successor of the current producer of `id`. Call it before the decision, because that fences a producer
/// with an open transaction long before the successor has its response.
pub(super) fn note_successor(context: &Context<'_>, id: &str) {
    let shard = context.broker.coordinator.transaction_shard(context.node, id).ok();
    let current = shard.and_then(|shard| shard.with_machine(|machine| machine.get(id).map(|it| (it.producer, it.state))));
    let Some((replaces, state)) = current.flatten() else { return };
    if state == State::Ongoing {
        log_takeover(context, id, replaces);
    }
    let (successor, key) = (Successor { replaces, actor: context.actor() }, key_of(id));
    let Successors { known, order } = &mut *context.broker.fenced.successors();
    if known.insert(key, successor).is_none() {
        order.push_back(key);
    }
    if order.len() > SUCCESSORS_MAX
        && let Some(oldest) = order.pop_front()
    {
        known.remove(&oldest);
    }
}

/// A producer with an open transaction is refused by a partition's leader, which does not know its successor, and librdkafka then sends
/// nothing more. This line has the other half.
fn log_takeover(context: &Context<'_>, id: &str, producer: Identity) {
    let Some(suppressed) = context.broker.fenced.admit(context, (id, "takeover")) else { return };
    let actor = context.actor();
    tracing::info!(
        transactional_id = cut(id),
        producer_id = producer.id.get(),
        epoch = producer.epoch.get(),
        owner_principal = actor.principal.as_str(),
        owner_address = actor.address.map(tracing::field::display),
        owner_client_id = actor.client_id.as_deref(),
        suppressed = (suppressed > 0).then_some(suppressed),
        "transaction_taken_over"
    );
}

/// `error` is the result of a request of `producer`.
pub(super) fn log_if_producer_fenced(context: &Context<'_>, id: &str, producer: Identity, error: ErrorCode) {
    if !matches!(error, ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch) {
        return;
    }
    let fenced = &context.broker.fenced;
    // A producer that a timeout has fenced is later than the one that it replaced itself.
    let successor = fenced.successors().known.get(&key_of(id)).filter(|it| producer <= it.replaces).map(|it| it.actor.clone());
    let Some(suppressed) = fenced.admit(context, id) else { return };
    let actor = context.actor();
    tracing::info!(
        transactional_id = cut(id),
        producer_id = producer.id.get(),
        epoch = producer.epoch.get(),
        principal = actor.principal.as_str(),
        address = actor.address.map(tracing::field::display),
        client_id = actor.client_id.as_deref(),
        owner_principal = successor.as_ref().map(|it| it.principal.as_str()),
        owner_address = successor.as_ref().and_then(|it| it.address).map(tracing::field::display),
        owner_client_id = successor.as_ref().and_then(|it| it.client_id.as_deref()),
        suppressed = (suppressed > 0).then_some(suppressed),
        "producer_fenced"
    );
}

/// For the `body` of a Produce request of which a batch was refused for its epoch.
#[cold]
pub fn log_fenced_produce(context: &Context<'_>, body: &[u8]) {
    let Ok(request) = ProduceRequestView::decode(&mut limits::cursor(context.node, body), context.version) else { return };
    let Some(id) = request.transactional_id else { return };
    for topic in &request.topic_data {
        for partition in &topic.partition_data {
            if let Some(header) = partition.records.and_then(|records| BatchHeader::parse(records).ok()) {
                let producer = Identity::from_wire(header.producer_id, header.producer_epoch);
                return log_if_producer_fenced(context, id, producer, ErrorCode::InvalidProducerEpoch);
            }
        }
    }
}

fn key_of(id: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    id.hash(&mut hasher);
    hasher.finish()
}

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}
