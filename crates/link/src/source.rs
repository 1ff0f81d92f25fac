//! Connections to a link's source, and its metadata.
//!
//! Every new connection negotiates versions and checks the cluster ID, because an address may lead to another cluster by now.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::future::join_all;
use milena_client::wire::Request;
use milena_config::listener::HostPort;
use milena_config::transfer::Platform;
use milena_control::cluster::NodeContext;
use milena_engine::metadata::links::{Link, LinkConnection, LinkedTopic};
use milena_engine::types::{PartitionIndex, TopicId};
use milena_node::runtime::peer::{Address, Peer, PeerError};
use milena_node::runtime::resolver::Resolver;
use milena_node::runtime::security::Dialer;
use milena_protocol::messages::api_versions_request::ApiVersionsRequest;
use milena_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use milena_protocol::messages::metadata_response::MetadataResponseTopic;
use milena_protocol::{ApiKey, ErrorCode};
use milena_reports::link::SourceSettings;
use milena_security::tls::Expiry;
use milena_support::{ByInsert, CollectByInsert};

/// A Milena source tells this client when its records arrived.
pub const CLIENT_ID: &str = "milena-link";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Long enough for the C library to give up on a silent name server, and to ask the next one.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Version 7, from Kafka 2.1, has leader epochs.
const METADATA_VERSIONS: RangeInclusive<i16> = 7..=12;

/// Why the source gave no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SourceError {
    #[error("the source's options are invalid: {0}")]
    Settings(String),
    #[error("source broker {address}: {error}")]
    Unreachable { address: String, error: String },
    #[error("the source refused the link's credentials at {address}: {error}")]
    Login { address: String, error: String },
    #[error("{address} belongs to cluster {found:?}, not to the link's source {expected:?}")]
    OtherCluster { address: String, found: String, expected: String },
    #[error("the source is too old for this {} request", .0.name())]
    Unsupported(ApiKey),
    #[error("the source responded with {}", ErrorCode::from_i16(*.0).map_or("an unknown error", |error| error.name()))]
    Refused(i16),
    #[error("the topic is deleted in the source, or the link may not describe it")]
    Deleted,
    #[error("the topic was deleted and created again in the source")]
    Recreated,
    #[error("{0}")]
    Diverged(String),
    #[error("the partition has no leader in the source")]
    NoLeader,
    #[error("a failover does not contact the source")]
    NotAsked,
}

impl SourceError {
    /// Whether it may pass without an operator.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::NoLeader | Self::NotAsked => true,
            Self::Refused(code) => ErrorCode::from_i16(*code).is_some_and(|error| error.retriable()),
            Self::Settings(_)
            | Self::Login { .. }
            | Self::OtherCluster { .. }
            | Self::Unsupported(_)
            | Self::Deleted
            | Self::Recreated
            | Self::Diverged(_) => false,
        }
    }
}

pub(crate) fn check(error_code: i16) -> Result<(), SourceError> {
    if error_code == 0 { Ok(()) } else { Err(SourceError::Refused(error_code)) }
}

/// The source's brokers and topics at one moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct View {
    pub(crate) cluster_id: String,
    pub(crate) brokers: BTreeMap<i32, Address>,
    /// Partitions are in index order.
    pub(crate) topics: BTreeMap<String, MetadataResponseTopic>,
}

/// Where a partition is in the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) leader: i32,
    pub(crate) epoch: i32,
    pub(crate) topic_id: TopicId,
}

impl View {
    /// The topic that `linked` is a copy of.
    pub(crate) fn original(&self, linked: &LinkedTopic) -> Result<&MetadataResponseTopic, SourceError> {
        let topic = self.topics.get(&*linked.topic.name).ok_or(SourceError::Deleted)?;
        if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
            return Err(SourceError::Deleted);
        }
        check(topic.error_code)?;
        if linked.source_id != TopicId::NONE && linked.source_id != TopicId(topic.topic_id.0) {
            Err(SourceError::Recreated)
        } else {
            Ok(topic)
        }
    }

    pub(crate) fn route(&self, linked: &LinkedTopic, index: PartitionIndex) -> Result<Route, SourceError> {
        self.original(linked)?;
        match linked.divergence(index) {
            Some(cause) => Err(SourceError::Diverged(cause.to_owned())),
            None => self.leader(linked, index),
        }
    }

    /// As [`View::route`], also for a partition that is not copied any more.
    pub(crate) fn leader(&self, linked: &LinkedTopic, index: PartitionIndex) -> Result<Route, SourceError> {
        let partitions = &self.original(linked)?.partitions;
        // A broker whose metadata is behind may not know the partition yet.
        let partition = usize::try_from(index.get()).ok().and_then(|index| partitions.get(index)).ok_or(SourceError::NoLeader)?;
        let route = Route { leader: partition.leader_id, epoch: partition.leader_epoch, topic_id: linked.source_id };
        self.brokers.contains_key(&route.leader).then_some(route).ok_or(SourceError::NoLeader)
    }
}

/// One connection to each broker of the source.
#[derive(Debug)]
pub(crate) struct Source {
    bootstrap: Vec<Address>,
    resolver: Resolver,
    dialer: Dialer,
    /// `None` accepts any cluster.
    cluster_id: Option<String>,
    /// For requests that any broker serves.
    any: Option<Connection>,
    brokers: BTreeMap<i32, Connection>,
    /// Counts the attempts to connect `any`.
    attempts: usize,
}

pub(crate) fn settings_of(connection: &LinkConnection) -> SourceSettings {
    // Empty settings are reported as invalid.
    serde_json::from_str(&connection.0).unwrap_or_default()
}

pub(crate) fn platform_of(link: &Link) -> Platform {
    Platform::of_cluster(&link.spec.source_cluster_id)
}

impl Source {
    /// Loads the credentials, but does not connect.
    pub(crate) async fn new(node: &NodeContext, settings: SourceSettings, cluster_id: Option<&str>) -> Result<Self, SourceError> {
        let invalid = |error: &dyn ToString| SourceError::Settings(error.to_string());
        let bootstrap = settings.bootstrap_servers.split(',').map(parse_address).collect::<Result<Vec<_>, _>>()?;
        let files = settings.files.into_iter().map(|(path, bytes)| Ok((PathBuf::from(path), STANDARD.decode(bytes)?)));
        let files = files
            .collect::<Result<Vec<_>, base64::DecodeError>>()
            .map(ByInsert::by_insert)
            .map_err(|_| invalid(&"a file is not in base64"))?;
        let dialer = node.cluster.security.to_other_cluster(settings.options, files).await.map_err(|error| invalid(&error))?;
        let resolver = node.cluster.controller.resolver().clone();
        Ok(Self {
            bootstrap,
            resolver,
            dialer,
            cluster_id: cluster_id.map(str::to_owned),
            any: None,
            brokers: BTreeMap::new(),
            attempts: 0,
        })
    }

    pub(crate) fn connection_to(&self, address: Address) -> Connection {
        Connection {
            resolver: self.resolver.clone(),
            dialer: self.dialer.clone(),
            address,
            cluster_id: self.cluster_id.clone(),
            open: None,
            spares: Vec::new(),
        }
    }

    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        self.dialer.expiries_for_other_cluster()
    }

    /// The metadata of the named topics, or of all.
    pub(crate) async fn view(&mut self, topics: Option<Vec<String>>) -> Result<View, SourceError> {
        let named = |name| MetadataRequestTopic { name: Some(name), ..MetadataRequestTopic::default() };
        let request = metadata_request(topics.map(|names| names.into_iter().map(named).collect()));
        let response = self.any().await?.call(&request, METADATA_VERSIONS).await?;
        let address = |host, port| Address { host, port: u16::try_from(port).unwrap_or_default() };
        let brokers: BTreeMap<_, _> = response.brokers.into_iter().map(|it| (it.node_id, address(it.host, it.port))).collect_by_insert();
        let topics = response.topics.into_iter().filter_map(|mut topic| {
            topic.partitions.sort_by_key(|partition| partition.partition_index);
            Some((topic.name.take()?, topic))
        });
        // A broker that is cut off from its controller goes on answering with old metadata.
        let is_listed = |any: &Connection| brokers.values().any(|address| *address == any.address);
        self.any.take_if(|any| !is_listed(any) && !self.bootstrap.contains(&any.address));
        self.brokers.retain(|id, connection| brokers.get(id) == Some(&connection.address));
        for (id, address) in &brokers {
            let connection = self.connection_to(address.clone());
            self.brokers.entry(*id).or_insert(connection);
        }
        Ok(View { cluster_id: response.cluster_id.unwrap_or_default(), brokers, topics: topics.collect_by_insert() })
    }

    /// Makes the next request for metadata go to another broker.
    pub(crate) fn distrust_view(&mut self) {
        self.any = None;
    }

    /// An open connection to some broker.
    pub(crate) async fn any(&mut self) -> Result<&mut Connection, SourceError> {
        if !self.any.as_ref().is_some_and(Connection::is_open) {
            self.any = Some(self.connect_any().await?);
        }
        Ok(self.any.as_mut().expect("set above"))
    }

    async fn connect_any(&mut self) -> Result<Connection, SourceError> {
        let known = self.brokers.values().map(|connection| &connection.address).filter(|address| !self.bootstrap.contains(address));
        let addresses: Vec<Address> = self.bootstrap.iter().chain(known).cloned().collect();
        let mut failure = None;
        for _ in 0..addresses.len() {
            let mut connection = self.connection_to(addresses[self.attempts % addresses.len()].clone());
            self.attempts = self.attempts.wrapping_add(1);
            match connection.open().await {
                Ok(_) => return Ok(connection),
                Err(error) => failure = failure.filter(|earlier: &SourceError| !earlier.is_temporary()).or(Some(error)),
            }
        }
        Err(failure.expect("there is a bootstrap address"))
    }

    /// Runs `work` on the brokers of the last view, concurrently.
    pub(crate) async fn on_each<'a, T: Future>(&'a mut self, mut work: impl FnMut(i32, &'a mut Connection) -> T) -> Vec<T::Output> {
        let started: Vec<T> = self.brokers.iter_mut().map(|(id, connection)| work(*id, connection)).collect();
        join_all(started).await
    }

    /// The level of a finalized feature, or 0.
    pub(crate) async fn feature_level(&mut self, name: &str) -> Result<i16, SourceError> {
        let (client_software_name, client_software_version) = (CLIENT_ID.to_owned(), env!("CARGO_PKG_VERSION").to_owned());
        let request = ApiVersionsRequest { client_software_name, client_software_version, ..ApiVersionsRequest::default() };
        let response = match self.any().await?.call(&request, 3..=3).await {
            Err(SourceError::Unsupported(_)) => return Ok(0),
            response => response?,
        };
        check(response.error_code)?;
        Ok(response.finalized_features.iter().find(|feature| feature.name == name).map_or(0, |feature| feature.max_version_level))
    }
}

/// Connects on first use, and again after a failed or cancelled call.
#[derive(Debug)]
pub(crate) struct Connection {
    resolver: Resolver,
    dialer: Dialer,
    pub(crate) address: Address,
    cluster_id: Option<String>,
    open: Option<(Peer, Versions)>,
    spares: Vec<Self>,
}

/// The versions that a broker accepts, by API key.
#[derive(Debug)]
struct Versions(BTreeMap<i16, RangeInclusive<i16>>);

impl Versions {
    fn highest(&self, key: ApiKey, wanted: &RangeInclusive<i16>) -> Result<i16, SourceError> {
        let highest = |theirs: &RangeInclusive<i16>| wanted.clone().rev().find(|version| theirs.contains(version));
        self.0.get(&key.code()).and_then(highest).ok_or(SourceError::Unsupported(key))
    }
}

impl Connection {
    pub(crate) fn is_open(&self) -> bool {
        self.open.as_ref().is_some_and(|(peer, _)| peer.is_connected())
    }

    /// `count` more connections to the same broker, for requests that cannot be batched.
    pub(crate) fn spares(&mut self, count: usize) -> &mut [Self] {
        let Self { resolver, dialer, address, cluster_id, spares, .. } = self;
        let spare = || Self {
            resolver: resolver.clone(),
            dialer: dialer.clone(),
            address: address.clone(),
            cluster_id: cluster_id.clone(),
            open: None,
            spares: Vec::new(),
        };
        spares.resize_with(count, spare);
        spares
    }

    /// The highest of `wanted` that the broker accepts.
    pub(crate) async fn version(&mut self, key: ApiKey, wanted: RangeInclusive<i16>) -> Result<i16, SourceError> {
        self.open().await?.1.highest(key, &wanted)
    }

    pub(crate) async fn call<R: Request>(&mut self, request: &R, versions: RangeInclusive<i16>) -> Result<R::Response, SourceError> {
        Ok(self.call_with_frame(request, versions).await?.0)
    }

    /// Also returns the frame that the response's records point into.
    pub(crate) async fn call_with_frame<R: Request>(
        &mut self,
        request: &R,
        versions: RangeInclusive<i16>,
    ) -> Result<(R::Response, Bytes), SourceError> {
        let (peer, accepted) = self.open().await?;
        let called = peer.call_with_frame(request, accepted.highest(R::KEY, &versions)?, REQUEST_TIMEOUT).await;
        called.map_err(|error| failure(peer.address(), &error))
    }

    async fn open(&mut self) -> Result<&mut (Peer, Versions), SourceError> {
        if !self.is_open() {
            self.open = Some(Box::pin(self.connect()).await?);
        }
        Ok(self.open.as_mut().expect("set above"))
    }

    async fn connect(&self) -> Result<(Peer, Versions), SourceError> {
        let failed = |error: PeerError| failure(&self.address, &error);
        // The name's last address may be another cluster's by now, and the login precedes the check of the cluster ID.
        let lookup = self.resolver.os().clock.timeout(LOOKUP_TIMEOUT, self.resolver.wait_for_lookup(&self.address.host)).await;
        let lookup = lookup.unwrap_or_else(|| Err(self.resolver.timed_out(&self.address.host, LOOKUP_TIMEOUT)));
        lookup.map_err(|error| failed(PeerError::Connect(error)))?;
        let mut peer = Peer::new(self.resolver.clone(), self.dialer.with_sasl_version(None), self.address.clone(), CLIENT_ID);
        let offered = peer.call(&ApiVersionsRequest::default(), 0, CONNECT_TIMEOUT).await.map_err(failed)?;
        check(offered.error_code)?;
        let versions = Versions(offered.api_keys.iter().map(|api| (api.api_key, api.min_version..=api.max_version)).collect_by_insert());
        if self.dialer.logs_in_to_other_cluster() {
            let version = versions.highest(ApiKey::SaslAuthenticate, &(0..=2))?;
            peer = Peer::new(self.resolver.clone(), self.dialer.with_sasl_version(Some(version)), self.address.clone(), CLIENT_ID);
        }
        let version = versions.highest(ApiKey::Metadata, &METADATA_VERSIONS)?;
        let metadata = peer.call(&metadata_request(Some(Vec::new())), version, REQUEST_TIMEOUT).await.map_err(failed)?;
        let found = metadata.cluster_id.unwrap_or_default();
        match self.cluster_id.clone().filter(|expected| *expected != found) {
            Some(expected) => Err(SourceError::OtherCluster { address: self.address.to_string(), found, expected }),
            None => Ok((peer, versions)),
        }
    }
}

fn metadata_request(topics: Option<Vec<MetadataRequestTopic>>) -> MetadataRequest {
    MetadataRequest { topics, allow_auto_topic_creation: false, ..MetadataRequest::default() }
}

fn failure(address: &Address, error: &PeerError) -> SourceError {
    let is_refusal =
        |error: &std::io::Error| error.kind() == std::io::ErrorKind::PermissionDenied || milena_security::tls::is_refusal(error);
    match error {
        PeerError::Connect(error) | PeerError::Io(error) if is_refusal(error) => {
            SourceError::Login { address: address.to_string(), error: error.to_string() }
        }
        _ => SourceError::Unreachable { address: address.to_string(), error: error.to_string() },
    }
}

/// Reads `HOST:PORT`, with an optional listener name in front as Kafka's clients accept it.
fn parse_address(text: &str) -> Result<Address, SourceError> {
    let address = text.split_once("://").map_or(text, |(_, address)| address).trim();
    let parsed = HostPort::parse_lenient(address).ok().filter(|it| !it.host.is_empty());
    let HostPort { host, port } = parsed.ok_or_else(|| SourceError::Settings(format!("{address:?} is not HOST:PORT")))?;
    Ok(Address { host, port })
}
