//! The cluster's nodes, their API versions and the feature levels.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use milena_protocol::enums::{EndpointType, FeatureUpgradeType};
use milena_protocol::messages::api_versions_request::ApiVersionsRequest;
use milena_protocol::messages::api_versions_response::ApiVersionsResponse;
use milena_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use milena_protocol::messages::metadata_request::MetadataRequest;
use milena_protocol::messages::unregister_broker_request::UnregisterBrokerRequest;
use milena_protocol::messages::update_features_request::{FeatureUpdateKey, UpdateFeaturesRequest};
use milena_support::CollectByInsert;

use super::Admin;
use super::routing::check;
use crate::cluster::Target;
use crate::{Error, ErrorKind, Result};

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterDescription {
    pub id: String,
    /// The active controller if the client bootstraps from controllers; otherwise any broker, which forwards to it.
    pub controller: Option<i32>,
    /// Brokers, or controllers if the client bootstraps from them; ordered by id.
    pub nodes: Vec<NodeDescription>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeDescription {
    pub id: i32,
    pub host: String,
    pub port: u16,
    pub rack: Option<String>,
    pub fenced: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Features {
    /// The levels that the responding node supports.
    pub supported: BTreeMap<String, RangeInclusive<i16>>,
    /// The cluster's levels. A feature at level 0 is absent.
    pub finalized: BTreeMap<String, i16>,
    pub epoch: Option<i64>,
}

/// A new level for one feature.
#[derive(Debug, Clone)]
pub struct FeatureUpdate(FeatureUpdateKey);

impl FeatureUpdate {
    /// Level 0 disables the feature, and needs a downgrade `kind`.
    pub fn new(feature: impl Into<String>, level: i16, kind: FeatureUpgradeType) -> Self {
        Self(FeatureUpdateKey { feature: feature.into(), max_version_level: level, upgrade_type: kind.to_wire(), ..Default::default() })
    }
}

impl Admin {
    /// The cluster's id and its unfenced nodes.
    pub async fn describe_cluster(&self) -> Result<ClusterDescription> {
        match self.describe_nodes(DescribeClusterRequest::default()).await {
            Err(error) if error.kind() == ErrorKind::UnsupportedVersion && !self.talks_to_controllers() => {
                self.describe_old_cluster().await
            }
            described => described,
        }
    }

    /// Like [`Admin::describe_cluster`], including registered brokers that are fenced. Needs Kafka 4.0 or Milena.
    pub async fn describe_cluster_with_fenced(&self) -> Result<ClusterDescription> {
        self.describe_nodes(DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() }).await
    }

    /// Removes the registration of a broker that has been shut down permanently.
    pub async fn unregister_broker(&self, id: i32) -> Result<()> {
        let request = UnregisterBrokerRequest { broker_id: id, ..Default::default() };
        self.call(&Target::Controller, request, |response| check(response.error_code, response.error_message.as_deref())).await
    }

    /// The versions that a node supports, by API key.
    pub async fn api_versions(&self, node: i32) -> Result<BTreeMap<i16, RangeInclusive<i16>>> {
        let response = self.fresh_api_versions(&self.node(node).await?).await?;
        Ok(response.api_keys.iter().map(|api| (api.api_key, api.min_version..=api.max_version)).collect_by_insert())
    }

    /// The feature levels as `node`, or any node, knows them.
    pub async fn describe_features(&self, node: Option<i32>) -> Result<Features> {
        let target = match node {
            Some(id) => self.node(id).await?,
            None => Target::Any,
        };
        let response = self.fresh_api_versions(&target).await?;
        Ok(Features {
            supported: response.supported_features.into_iter().map(|it| (it.name, it.min_version..=it.max_version)).collect_by_insert(),
            finalized: response.finalized_features.into_iter().map(|it| (it.name, it.max_version_level)).collect_by_insert(),
            epoch: (response.finalized_features_epoch >= 0).then_some(response.finalized_features_epoch),
        })
    }

    /// Changes feature levels. Milena and Kafka 4 apply all of `updates` or none; an older cluster may have applied some after an error.
    pub async fn update_features(&self, updates: &[FeatureUpdate]) -> Result<()> {
        self.send_feature_updates(updates, UpdateFeaturesRequest::default()).await
    }

    /// Checks whether [`Admin::update_features`] would succeed, and changes nothing.
    pub async fn validate_features(&self, updates: &[FeatureUpdate]) -> Result<()> {
        self.send_feature_updates(updates, UpdateFeaturesRequest { validate_only: true, ..Default::default() }).await
    }

    async fn send_feature_updates(&self, updates: &[FeatureUpdate], mut request: UpdateFeaturesRequest) -> Result<()> {
        request.feature_updates = updates.iter().map(|update| update.0.clone()).collect();
        request.timeout_ms = self.broker_timeout_ms();
        self.call(&Target::Controller, request, |response| {
            check(response.error_code, response.error_message.as_deref())?;
            response.results.iter().try_for_each(|result| check(result.error_code, result.error_message.as_deref()))
        })
        .await
    }

    /// A connection keeps the response of its handshake, but feature levels change.
    async fn fresh_api_versions(&self, target: &Target) -> Result<ApiVersionsResponse> {
        let request = ApiVersionsRequest {
            client_software_name: env!("CARGO_PKG_NAME").to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        };
        self.call(target, request, |response| check(response.error_code, None).map(|()| response)).await
    }

    /// Kafka has DescribeCluster from 2.8.
    async fn describe_old_cluster(&self) -> Result<ClusterDescription> {
        let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        let response = self.call(&Target::Any, request, Ok).await?;
        let mut nodes = Vec::new();
        for node in response.brokers {
            let port = port_of(node.node_id, node.port)?;
            nodes.push(NodeDescription { id: node.node_id, host: node.host, port, rack: node.rack, fenced: false });
        }
        nodes.sort_by_key(|node| node.id);
        let controller = (response.controller_id >= 0).then_some(response.controller_id);
        Ok(ClusterDescription { id: response.cluster_id.unwrap_or_default(), controller, nodes })
    }

    async fn describe_nodes(&self, mut request: DescribeClusterRequest) -> Result<ClusterDescription> {
        if self.talks_to_controllers() {
            request.endpoint_type = EndpointType::Controller.to_wire();
        }
        let response = self.call(&Target::Any, request, Ok).await?;
        check(response.error_code, response.error_message.as_deref())?;
        let mut nodes = Vec::new();
        for node in response.brokers {
            let port = port_of(node.broker_id, node.port)?;
            nodes.push(NodeDescription { id: node.broker_id, host: node.host, port, rack: node.rack, fenced: node.is_fenced });
        }
        nodes.sort_by_key(|node| node.id);
        Ok(ClusterDescription {
            id: response.cluster_id,
            controller: (response.controller_id >= 0).then_some(response.controller_id),
            nodes,
        })
    }
}

fn port_of(node: i32, port: i32) -> Result<u16> {
    u16::try_from(port).map_err(|_| Error::new(ErrorKind::Protocol, format!("node {node} advertises the invalid port {port}")))
}
