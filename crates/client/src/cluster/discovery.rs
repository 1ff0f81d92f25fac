//! Fetches metadata and finds coordinators, falling back to the bootstrap addresses when needed (KIP-899, KIP-1102).

use std::sync::Arc;
use std::time::Duration;

use milena_protocol::ErrorCode;
use milena_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use milena_support::CollectByInsert;
use tokio::time::Instant;

use super::{Cluster, Compiled, Metadata, Node, Topics};
use crate::connection::Connection;
use crate::{Bootstrap, Error, ErrorKind, Result, lock};

const CONTROLLER_ENDPOINTS: i8 = 2;
/// How long a new client waits for its bootstrap addresses before it also tries the brokers that other clients have learned.
const LEARNED_DELAY: Duration = Duration::from_secs(1);

/// One metadata request.
#[derive(Debug, Clone)]
pub(crate) struct Query {
    pub(crate) topics: Topics,
    pub(crate) auto_create: bool,
    /// Asks a random node instead of a connected one, which may be cut off from the controller and keep giving stale answers.
    pub(crate) second_opinion: bool,
}

impl Query {
    pub(crate) fn new(topics: Topics) -> Self {
        Self { topics, auto_create: false, second_opinion: false }
    }
}

impl Cluster {
    /// Makes one attempt to update the cache.
    #[inline(never)]
    pub(crate) fn refresh<'a>(&'a self, query: &'a Query) -> Compiled<'a, Result<Arc<Metadata>>> {
        Box::pin(async move {
            let failing_since = *lock(&self.0.failing_since).get_or_insert_with(Instant::now);
            let result = self.request_metadata(query).await;
            match result {
                Ok(metadata) => {
                    *lock(&self.0.failing_since) = None;
                    let mut addresses: Vec<String> = metadata.nodes.values().map(Node::address).collect();
                    self.config().shared_bootstrap.iter().for_each(|shared| shared.learn(&addresses));
                    addresses.extend(lock(&self.0.coordinators).values().map(Node::address));
                    self.0.pool.retain(|address| addresses.iter().chain(&self.0.bootstrap).any(|known| known == address));
                    Ok(metadata)
                }
                Err(error) => {
                    let required = error.code() == Some(ErrorCode::RebootstrapRequired);
                    if self.config().rebootstrap && (required || failing_since.elapsed() > self.config().rebootstrap_trigger) {
                        self.rebootstrap();
                    }
                    Err(if required { error.transient() } else { error })
                }
            }
        })
    }

    /// A connection to any node: an open one, else a known node, else a bootstrap address.
    pub(super) async fn any_connection(&self, prefer_open: bool) -> Result<Connection> {
        let mut addresses: Vec<String> = self.cached().nodes.values().map(Node::address).collect();
        let mut learned =
            self.config().shared_bootstrap.as_ref().filter(|_| addresses.is_empty()).map_or_else(Vec::new, Bootstrap::learned);
        learned.retain(|address| !self.0.bootstrap.contains(address));
        fastrand::shuffle(&mut addresses);
        if addresses.is_empty() || self.config().rebootstrap {
            let mut bootstrap: Vec<String> = self.0.bootstrap.iter().filter(|address| !addresses.contains(address)).cloned().collect();
            fastrand::shuffle(&mut bootstrap);
            addresses.extend(bootstrap);
        }
        if prefer_open && let Some(connection) = self.0.pool.find_open(&addresses).or_else(|| self.0.pool.find_open(&learned)) {
            return Ok(connection);
        }
        if !learned.is_empty() {
            // A refused login is not repeated at every broker.
            match tokio::time::timeout(LEARNED_DELAY, self.0.pool.race(addresses.clone())).await {
                Ok(result) if !result.as_ref().is_err_and(Error::is_retriable) => return result,
                _ => fastrand::shuffle(&mut learned),
            }
        }
        self.0.pool.race([learned, addresses].concat()).await
    }

    /// The cached coordinator of `key`, or the result of one attempt to find it.
    pub(super) async fn find_coordinator(&self, key_type: i8, key: &str) -> Result<Node> {
        if let Some(node) = lock(&self.0.coordinators).get(&(key_type, key.to_owned())) {
            return Ok(node.clone());
        }
        let connection = self.any_connection(true).await?;
        let version = connection.version::<FindCoordinatorRequest>()?;
        let mut request = FindCoordinatorRequest { key_type, ..Default::default() };
        if version >= 4 {
            request.coordinator_keys.push(key.to_owned());
        } else {
            request.key = key.to_owned();
        }
        let mut response = connection.call(&request, version, self.config().request_timeout).await?;
        let (code, message, node) = match response.coordinators.pop() {
            Some(found) => (found.error_code, found.error_message, Node::new(found.node_id, found.host, found.port, None)),
            None => (response.error_code, response.error_message, Node::new(response.node_id, response.host, response.port, None)),
        };
        Error::check(code, message.as_deref()).map_err(|error| error.context(format_args!("finding the coordinator of {key}")))?;
        lock(&self.0.coordinators).insert((key_type, key.to_owned()), node.clone());
        Ok(node)
    }

    async fn request_metadata(&self, query: &Query) -> Result<Arc<Metadata>> {
        let connection = self.any_connection(!query.second_opinion).await?;
        if self.config().uses_controllers() {
            return self.describe_controllers(&connection).await;
        }
        let version = connection.version::<MetadataRequest>().map_err(|error| error.context("not a broker listener"))?;
        if version < 1 {
            return Err(Error::new(ErrorKind::UnsupportedVersion, format!("{} supports only Metadata version 0", connection.address())));
        }
        let topics = match &query.topics {
            Topics::None => Some(Vec::new()),
            Topics::All => None,
            Topics::Named(names) => {
                Some(names.iter().map(|name| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() }).collect())
            }
        };
        let request = MetadataRequest { topics, allow_auto_topic_creation: query.auto_create || version < 4, ..Default::default() };
        let response = connection.call(&request, version, self.config().request_timeout).await?;
        Error::check(response.error_code, None)?;
        if response.brokers.is_empty() {
            connection.close();
            return Err(Error::new(ErrorKind::Connection, format!("{} knows no live broker", connection.address())));
        }
        Ok(self.updated(|metadata| metadata.merge(response, &query.topics)))
    }

    async fn describe_controllers(&self, connection: &Connection) -> Result<Arc<Metadata>> {
        let request = DescribeClusterRequest { endpoint_type: CONTROLLER_ENDPOINTS, ..Default::default() };
        let response = connection.call(&request, connection.version::<DescribeClusterRequest>()?, self.config().request_timeout).await?;
        Error::check(response.error_code, response.error_message.as_deref()).map_err(|error| error.context(connection.address()))?;
        let nodes = response.brokers.into_iter().map(|node| (node.broker_id, Node::new(node.broker_id, node.host, node.port, node.rack)));
        Ok(self.updated(|metadata| {
            metadata.cluster_id = Some(response.cluster_id);
            metadata.controller = response.controller_id;
            metadata.nodes = nodes.collect_by_insert();
        }))
    }

    /// Returns the cache exactly as `change` left it, before a concurrent failure can invalidate part of it.
    fn updated(&self, change: impl FnOnce(&mut Metadata)) -> Arc<Metadata> {
        let mut cache = lock(&self.0.metadata);
        change(Arc::make_mut(&mut cache));
        cache.clone()
    }

    fn rebootstrap(&self) {
        tracing::info!("rebootstrapping");
        *lock(&self.0.failing_since) = None;
        self.update(|metadata| metadata.nodes.clear());
        lock(&self.0.coordinators).clear();
        self.0.pool.retain(|_| false);
    }
}
