//! Authorization of requests: who the caller is, and whether the ACLs allow what it asks for.
//!
//! Deliberately not here: the rules (`engine/authorizer`), and the permission that each API needs (the table in `mod.rs`).
//!
//! Invariants
//! - A1: until this node has caught up with the metadata log, only super users are allowed anything. A stale image could lack a DENY.
//! - A2: a check uses an image at least as new as the one published when its request began.
//!
//! Budget: without an authorizer, one branch. For a topic that a connection has used since the last metadata change, Produce and Fetch
//! pay one atomic load and a binary search.

mod denials;
pub(crate) mod report;

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use milena_config::BrokerConfig;
use milena_config::broker_config::AuthorizerConfig;
use milena_control::cluster::NodeContext;
pub use milena_engine::authorizer::Resource;
use milena_engine::authorizer::Subject;
use milena_engine::metadata::is_held_name;
use milena_engine::types::{Monotonic, TopicId};
use milena_node::observability::client_table::{RequestKind, Sender};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
pub use milena_protocol::enums::AclOperation as Operation;
use milena_protocol::enums::AclResourceType;
use milena_storage::replica::partition::table::HostedTopic;
use milena_support::lock;

use self::denials::Denials;
use super::audit::moves;
use super::context::{Broker, Context, Facts, Principal};
use super::quotas::Meters;

/// The most topic permissions that one connection remembers. Further ones are looked up for each request.
const GRANTS_MAX: usize = 1024;

/// The broker's authorizer.
#[derive(Debug)]
pub struct Access {
    /// `None` if everything is allowed.
    config: Option<AuthorizerConfig>,
    is_loaded: AtomicBool,
    denials: Denials,
}

impl Access {
    pub fn new(config: &BrokerConfig) -> Self {
        Self { config: config.authorizer(), is_loaded: AtomicBool::new(false), denials: Denials::default() }
    }

    /// `allow.everyone.if.no.acl.found`.
    pub fn allows_without_acl(&self) -> bool {
        self.config.as_ref().is_some_and(|config| config.allow_if_no_acl)
    }

    pub fn is_enabled(&self) -> bool {
        self.config.is_some()
    }
}

/// A1. Once true, it stays true.
fn are_acls_loaded(broker: &Broker) -> bool {
    let is_loaded = &broker.access.is_loaded;
    if !is_loaded.load(Ordering::Acquire) && broker.node.cluster.has_caught_up() {
        is_loaded.store(true, Ordering::Release);
    }
    is_loaded.load(Ordering::Acquire)
}

/// The client of one connection or of one forwarded request: its principal, and its cached permissions and quotas.
#[derive(Debug)]
pub struct Caller {
    principal: Principal,
    /// A node that acts on its own behalf. It is subject to neither ACLs nor quotas.
    is_node: bool,
    /// The client of another broker, which records its changes in the audit log.
    is_forwarded: bool,
    /// Its request is a change with an event of its own, so a denial needs none.
    is_changing: AtomicBool,
    /// That change was sent again after an attempt with an unknown result.
    was_repeated: AtomicBool,
    /// It has been allowed a request that only nodes send.
    has_acted_as_node: AtomicBool,
    /// `None` inside for a super user.
    subject: OnceLock<Option<Subject>>,
    grants: Grants,
    /// Locked only because handlers share the caller; no other task uses it.
    meters: Mutex<Meters>,
    pub(super) outside_commits: moves::OfConnection,
}

/// What was allowed under one image.
#[derive(Debug, Default)]
struct Grants {
    generation: u64,
    /// Sorted. An id names the same topic for ever.
    topics: Vec<(Operation, TopicId)>,
    transactional_id: Option<Box<str>>,
}

impl Caller {
    pub fn new(principal: Principal) -> Self {
        Self {
            principal,
            is_node: false,
            is_forwarded: false,
            is_changing: AtomicBool::new(false),
            was_repeated: AtomicBool::new(false),
            has_acted_as_node: AtomicBool::new(false),
            subject: OnceLock::new(),
            grants: Grants::default(),
            meters: Mutex::default(),
            outside_commits: moves::OfConnection::default(),
        }
    }

    /// Takes the result of a login. Re-authentication may change the groups, but must not end a quota's throttle time.
    pub fn log_in_as(&mut self, principal: Principal) {
        let previous = std::mem::replace(self, Self::new(principal));
        if previous.principal.name == self.principal.name {
            self.meters = previous.meters;
            self.outside_commits = previous.outside_commits;
            self.has_acted_as_node = previous.has_acted_as_node;
        }
    }

    pub fn has_acted_as_node(&self) -> bool {
        self.has_acted_as_node.load(Ordering::Relaxed)
    }

    pub(super) fn forwarded(principal: Principal) -> Self {
        Self { is_forwarded: true, ..Self::new(principal) }
    }

    pub(super) fn is_forwarded(&self) -> bool {
        self.is_forwarded
    }

    pub(super) fn begin_change(&self) {
        self.is_changing.store(true, Ordering::Relaxed);
        self.was_repeated.store(false, Ordering::Relaxed);
    }

    pub(super) fn on_repeated(&self) {
        self.was_repeated.store(true, Ordering::Relaxed);
    }

    /// Returns whether [`Caller::on_repeated`] was called since [`Caller::begin_change`].
    pub(super) fn end_change(&self) -> bool {
        self.is_changing.store(false, Ordering::Relaxed);
        self.was_repeated.load(Ordering::Relaxed)
    }

    pub(crate) fn node() -> Self {
        Self { is_node: true, ..Self::new(Principal::ANONYMOUS) }
    }

    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    pub(crate) fn is_node(&self) -> bool {
        self.is_node
    }

    pub fn meters(&mut self) -> &mut Meters {
        self.meters.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn lock_meters(&self) -> MutexGuard<'_, Meters> {
        lock(&self.meters)
    }

    /// Finds the quotas for the request that begins.
    pub fn begin_request(&mut self, broker: &Broker, client_id: &[u8]) {
        if !self.is_node {
            self.meters.get_mut().unwrap_or_else(PoisonError::into_inner).select(broker, &self.principal.name, client_id);
        }
    }

    /// Counts a request in the client table.
    pub fn count_request(&mut self, broker: &Broker, facts: &Facts, now: Monotonic, kind: impl Into<RequestKind>, client_id: &[u8]) {
        let sender = Sender { user: &self.principal.name, client_id, address: facts.peer.ip(), software: facts.software.get() };
        self.meters.get_mut().unwrap_or_else(PoisonError::into_inner).activity.on_request(&broker.client_table, now, kind.into(), sender);
    }

    /// Logs a denial. `peer` is the same in every call.
    pub fn allows(&self, broker: &Broker, peer: &SocketAddr, operation: Operation, resource: Resource<'_>) -> bool {
        let is_allowed = self.is_allowed(broker, peer, operation, resource);
        if is_allowed && operation == Operation::ClusterAction {
            self.has_acted_as_node.store(true, Ordering::Relaxed);
        }
        if !is_allowed {
            broker.access.denials.log(broker, &self.principal, peer, operation, resource);
        }
        if !is_allowed && !self.is_forwarded && !self.is_changing.load(Ordering::Relaxed) {
            broker.audit.note(&broker.node, || denials::sample(&self.principal, peer, operation, resource));
        }
        is_allowed
    }

    /// As [`Caller::allows`], and remembers a permission until the metadata changes.
    pub fn allows_topic(&mut self, broker: &Broker, peer: &SocketAddr, operation: Operation, topic: &HostedTopic) -> bool {
        if self.subject(broker, peer).is_none() {
            return true;
        }
        let Err(place) = self.grants(&broker.node).topics.binary_search(&(operation, topic.id)) else { return true };
        let is_allowed = self.allows(broker, peer, operation, Resource::topic(&topic.name));
        if is_allowed && self.grants.topics.len() < GRANTS_MAX {
            self.grants.topics.insert(place, (operation, topic.id));
        }
        is_allowed
    }

    /// Whether it may write with this transactional id. Remembers the last one that was allowed.
    pub fn allows_transactional_id(&mut self, broker: &Broker, peer: &SocketAddr, id: &str) -> bool {
        if self.subject(broker, peer).is_none() || self.grants(&broker.node).transactional_id.as_deref() == Some(id) {
            return true;
        }
        let is_allowed = self.allows(broker, peer, Operation::Write, Resource::transactional_id(id));
        self.grants.transactional_id = is_allowed.then(|| id.into());
        is_allowed
    }

    /// The generation is read before the image, so a grant is never filed under a later generation than its image's (A2).
    fn grants(&mut self, node: &NodeContext) -> &Grants {
        let generation = node.cluster.published.generation();
        if self.grants.generation != generation {
            self.grants.generation = generation;
            self.grants.topics.clear();
            self.grants.transactional_id = None;
        }
        &self.grants
    }

    fn is_allowed(&self, broker: &Broker, peer: &SocketAddr, operation: Operation, mut resource: Resource<'_>) -> bool {
        if resource.kind == AclResourceType::Topic && is_held_name(resource.name) && broker.node.image().topic(resource.name).is_some() {
            // The ACLs of a held topic's former name do not match it. Only those who move its replicas may see it.
            if !matches!(operation, Operation::Describe | Operation::DescribeConfigs | Operation::AlterConfigs) {
                return false;
            }
            resource = Resource::CLUSTER;
        }
        self.subject(broker, peer)
            .is_none_or(|subject| are_acls_loaded(broker) && subject.may(broker.node.image().acls(), operation, resource))
    }

    /// `None` if it may do everything.
    fn subject(&self, broker: &Broker, peer: &SocketAddr) -> Option<&Subject> {
        let config = broker.access.config.as_ref().filter(|_| !self.is_node)?;
        self.subject.get_or_init(|| self.subject_at(config, peer.ip())).as_ref()
    }

    /// The caller as if it had connected from `address`. `None` for a super user.
    fn subject_at(&self, config: &AuthorizerConfig, address: IpAddr) -> Option<Subject> {
        let without_groups = Subject::new(config, &Arc::from(self.principal.to_string()), address)?;
        Some(without_groups.in_groups(&self.principal.login.groups))
    }
}

impl Context<'_> {
    /// Whether the caller may perform the operation. A denial is logged and counted.
    pub(crate) fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.caller.allows(self.broker, &self.facts.peer, operation, resource)
    }

    /// As [`Context::allows`] without logging: for filtering a list, or where another permission also suffices.
    pub(crate) fn allows_silently(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.caller.is_allowed(self.broker, &self.facts.peer, operation, resource)
    }

    /// As [`Context::allows`].
    ///
    /// Errors: the authorization error of the resource's type.
    pub(crate) fn authorize(&self, operation: Operation, resource: Resource<'_>) -> Result<(), Refusal> {
        if self.allows(operation, resource) { Ok(()) } else { Err(denial(operation, resource.kind)) }
    }

    /// What a transactional producer needs to commit a group's offsets.
    pub(super) fn authorize_offsets_in_transaction(&self, transactional_id: &str, group: &str) -> Result<(), Refusal> {
        self.authorize(Operation::Write, Resource::transactional_id(transactional_id))?;
        self.authorize(Operation::Read, Resource::group(group))
    }

    /// Create on the cluster or on the topic.
    pub(super) fn authorize_topic_creation(&self, name: &str) -> Result<(), Refusal> {
        if self.allows_silently(Operation::Create, Resource::CLUSTER) {
            Ok(())
        } else {
            self.authorize(Operation::Create, Resource::topic(name))
        }
    }

    /// Write on any topic, or IdempotentWrite on the cluster (KIP-679).
    pub(super) fn authorize_idempotence(&self) -> Result<(), Refusal> {
        let may_write = |subject: &Subject| subject.may_on_any(self.node.image().acls(), Operation::Write, AclResourceType::Topic);
        if self.subject().is_none_or(may_write) { Ok(()) } else { self.authorize(Operation::IdempotentWrite, Resource::CLUSTER) }
    }

    /// The caller as the engine's authorizer takes it; `None` if it may do everything. For broker listeners, which open after A1 holds.
    pub(super) fn subject(&self) -> Option<&Subject> {
        self.caller.subject(self.broker, &self.facts.peer)
    }
}

/// The message omits the resource's name, which a client that sent a topic id may not learn.
pub(super) fn denial(operation: Operation, kind: AclResourceType) -> Refusal {
    let (error, noun) = match kind {
        AclResourceType::Topic => (ErrorCode::TopicAuthorizationFailed, "this topic"),
        AclResourceType::Group => (ErrorCode::GroupAuthorizationFailed, "this group"),
        AclResourceType::TransactionalId => (ErrorCode::TransactionalIdAuthorizationFailed, "this transactional id"),
        AclResourceType::DelegationToken => (ErrorCode::DelegationTokenAuthorizationFailed, "this token"),
        AclResourceType::User => (ErrorCode::DelegationTokenAuthorizationFailed, "this user"),
        AclResourceType::Cluster | AclResourceType::Any | AclResourceType::Unknown => {
            (ErrorCode::ClusterAuthorizationFailed, "the cluster")
        }
    };
    Refusal::because(error, &format_args!("authorization failed: {} on {noun} is not allowed", operation.name()))
}
