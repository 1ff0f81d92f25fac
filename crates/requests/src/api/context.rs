//! What every request can reach: the broker's shared rooms, and who asks.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use milena_control::cluster::NodeContext;
use milena_control::cluster::forward::Patience;
use milena_coordinator::Coordinator;
use milena_engine::replica::fetch_session::FetchSessions;
use milena_engine::types::Now;
use milena_link::Links;
use milena_node::observability::client_table::ClientTable;
use milena_node::observability::clients::Clients;
use milena_node::observability::loggers::Loggers;
use milena_node::observability::traffic::Traffic;
use milena_storage::maintenance::Maintenance;
use milena_storage::replica::Replicas;
use serde::{Deserialize, Serialize};

use super::access::Access;
pub use super::access::Caller;
use super::client_telemetry::Telemetry;
use super::quotas::Quotas;
use super::refused_batches::RefusedBatches;

/// One running broker: the state of the request handlers, and a handle to that of each lower layer.
///
/// Outside this crate, the public fields of [`Maintenance`], [`Replicas`] and [`NodeContext`] are reachable through `Deref`.
#[derive(Debug)]
pub struct Broker {
    pub node: Arc<NodeContext>,
    pub replicas: Arc<Replicas>,
    pub maintenance: Arc<Maintenance>,
    pub loggers: Loggers,
    pub fetch_sessions: Mutex<FetchSessions>,
    pub telemetry: Telemetry,
    pub refused_batches: RefusedBatches,
    pub schema_validator: super::schema_validation::InstalledValidator,
    pub access: Access,
    pub audit: crate::audit::Audit,
    pub change_log: super::audit::ChangeLog,
    pub fenced: super::fenced::FencedClients,
    pub quotas: Quotas,
    pub links: Arc<Links>,
    pub clients: Clients,
    pub client_table: ClientTable,
    /// Of all topics. `None` without `milena.metrics.kafka.names`.
    pub traffic: Option<Box<Traffic>>,
    /// By listener. It holds one reference to its slots, and each of its connections another.
    pub listener_slots: Mutex<BTreeMap<Arc<str>, Weak<()>>>,
    /// The groups that this broker coordinates.
    pub coordinator: Coordinator,
}

/// Who is connected, and where they came in.
#[derive(Debug, Clone)]
pub struct Facts {
    pub peer: SocketAddr,
    /// The address by which the client reached us; advertised to it unless another one is configured.
    pub local: SocketAddr,
    /// Name of the listener, in upper case as configured.
    pub listener: Arc<str>,
    /// Name and version of the client's software, if it told them (KIP-511).
    pub software: Arc<OnceLock<(String, String)>>,
}

impl Facts {
    pub fn connection(&self) -> milena_coordinator::queues::ConnectionId {
        (self.peer, self.local)
    }

    /// Whether the client is Milena's Rust library, of any release.
    pub fn is_milena_client(&self) -> bool {
        self.software.get().is_some_and(|(name, _)| name == "milena-client")
    }

    /// Whether the client is librdkafka, or built on it. Confluent's wrappers send their own names, and most others name it in their version.
    pub fn is_librdkafka(&self) -> bool {
        let Some((name, version)) = self.software.get() else { return false };
        name.starts_with("confluent-kafka-") || name.contains("rdkafka") || version.contains("rdkafka")
    }
}

/// Which APIs a listener serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerKind {
    Broker,
    Controller,
}

/// The identity on whose behalf a request runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    pub kind: Cow<'static, str>,
    pub name: Cow<'static, str>,
    /// It logged in with a delegation token. ACLs and quotas ignore this.
    pub token_authenticated: bool,
    pub login: LoginFacts,
}

/// What a login has established beyond Kafka's principal. A forwarded request carries it as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LoginFacts {
    /// The groups in its OAuth token, without `Group:`.
    pub groups: Vec<String>,
    pub has_scram_password: bool,
}

impl Principal {
    pub const ANONYMOUS: Self = Self {
        kind: Cow::Borrowed("User"),
        name: Cow::Borrowed("ANONYMOUS"),
        token_authenticated: false,
        login: LoginFacts { groups: Vec::new(), has_scram_password: false },
    };

    pub fn user(name: impl Into<String>) -> Self {
        Self { name: Cow::Owned(name.into()), ..Self::ANONYMOUS }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}

/// What a handler knows about its request. Dereferences to [`RequestInfo`].
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    pub request: RequestInfo<'a>,
    pub caller: &'a Caller,
    pub node: &'a NodeContext,
    pub(crate) replicas: &'a Replicas,
}

impl<'a> Deref for Context<'a> {
    type Target = RequestInfo<'a>;

    fn deref(&self) -> &RequestInfo<'a> {
        &self.request
    }
}

impl<'a> Context<'a> {
    pub fn new(request: RequestInfo<'a>, caller: &'a Caller) -> Self {
        Self { request, caller, node: &request.broker.node, replicas: &request.broker.replicas }
    }

    pub(crate) fn principal(&self) -> &Principal {
        self.caller.principal()
    }
}

/// The connection and header of a request. Its public name is `context::Context`.
#[derive(Debug, Clone, Copy)]
pub struct RequestInfo<'a> {
    pub broker: &'a Broker,
    pub facts: &'a Facts,
    /// As sent; empty for null.
    pub client_id: &'a [u8],
    /// As asked; ApiVersions sees versions that do not exist.
    pub version: i16,
}

impl RequestInfo<'_> {
    pub(crate) fn listener_kind(&self) -> ListenerKind {
        let is_controller =
            self.broker.node.config.listeners.iter().any(|listener| listener.controller && *listener.name == *self.facts.listener);
        if is_controller { ListenerKind::Controller } else { ListenerKind::Broker }
    }

    pub fn now(&self) -> Now {
        self.broker.node.now()
    }

    /// Until when the client waits for something that others do; `timeout_ms` of its request, from now.
    pub fn patience(&self, timeout_ms: i32) -> Patience {
        let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
        Patience::Until(self.now().monotonic + timeout)
    }

    /// As text for logs and member ids; what is not UTF-8 is replaced.
    pub fn client_id(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(self.client_id)
    }
}
