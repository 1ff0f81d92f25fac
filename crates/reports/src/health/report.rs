//! The JSON that nodes send for the health model. Every field has a default, so that different releases understand each other.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::view::{QuorumView, TopicView, VoterView};
use crate::storage::StorageReport;

/// Further fields of [`crate::storage::StorageRequest::Health`], in the same JSON object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthOptions {
    /// The broker lists only the broken links to other brokers that it already knows, instead of connecting to each of them.
    pub skips_broker_links: bool,
}

/// A broker's response to [`crate::storage::StorageRequest::Health`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthResponse {
    pub cluster_id: String,
    pub node_id: i32,
    /// The offset of the broker's metadata image.
    pub metadata_offset: i64,
    /// The active controller that the broker knows.
    pub controller: Option<i32>,
    pub node: NodeReport,
    /// Present if it was requested.
    pub cluster: Option<ClusterReport>,
}

/// What a node reports about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// Changes at each process start.
    pub incarnation: Option<String>,
    /// The node's release, such as `0.5.0`. `None` for Kafka.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The node's `broker.rack`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// The racks that its `milena.client.racks` names.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub client_racks: BTreeSet<String>,
    /// What keeps it from replicating through the object store, if that has lasted for minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store_route_problem: Option<String>,
    /// `None` for a dedicated controller and for Kafka.
    pub storage: Option<StorageReport>,
    pub disks: Vec<DiskReport>,
    /// The seconds until each TLS listener's certificate expires, by listener name. Negative once it has expired.
    pub certificates: BTreeMap<String, i64>,
    /// The same for each listener's first revocation list to expire, if it is due for renewal.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub revocation_lists: BTreeMap<String, i64>,
    /// The partitions whose coordinators are loading, such as `__consumer_offsets-7`.
    pub loading_coordinators: Vec<String>,
    /// The partitions whose coordinators failed to load.
    pub failed_coordinators: Vec<String>,
    /// The replication factor with which the broker would create `__consumer_offsets`.
    pub offsets_replication_factor: Option<usize>,
    /// The listeners of other nodes that this node cannot connect to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub broken_links: Vec<BrokenLink>,
    /// The names of other nodes whose last lookup has failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failed_lookups: Vec<FailedLookup>,
    /// It has just tested its links, so those that are not listed work. With [`HealthOptions`], that may be true only of those to voters.
    pub has_tested_links: bool,
    /// The partitions that the broker does not want to lead, because its disk was slow.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub slow_partitions: Vec<String>,
    /// The partitions in which the broker keeps records beyond their retention, by reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retention_waits: Vec<RetentionWait>,
    /// The broker's defaults for the topic options that decide which records are kept.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub retention_defaults: BTreeMap<String, String>,
    /// The first finding of each cluster link that needs attention, by link name. Only the broker that drives the links has any.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub cluster_links: BTreeMap<String, String>,
    /// Whether the node records audit events.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_auditing: bool,
    /// The audit events that have not reached their topic, if none has for half a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stalled_audit_events: Option<usize>,
    /// The replica for which the commits of this leader have waited alone, again and again for half a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit_delay: Option<CommitDelay>,
    /// The listeners that keep their previous security files, because the changed ones were refused.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub refused_reloads: Vec<RefusedReload>,
    /// The listeners that lack their identity provider's keys, each with the last error.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub missing_key_sets: BTreeMap<String, String>,
    /// A listener reads the groups of its OAuth clients.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_groups: bool,
}

/// ACLs that match no client for the same reason.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AclsWithoutEffect {
    pub reason: String,
    pub remedy: String,
    pub count: usize,
    /// The first few.
    pub examples: Vec<String>,
}

/// A replica that delays the commits of one leader. It may be the leader's own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CommitDelay {
    pub broker: i32,
    /// The longest wait in a recent window of ten seconds.
    pub longest_wait_ms: u64,
}

/// A listener whose changed certificate, trust store or other security settings are not in use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RefusedReload {
    pub listener: String,
    pub reason: String,
    /// After a restart with these files, the node would not start, or other nodes or clients may refuse it.
    pub prevents_rejoining: bool,
}

/// Partitions whose retention waits for the same reason.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RetentionWait {
    /// Such as `no_replica`.
    pub reason: String,
    pub count: usize,
    /// The first few, such as `orders-7`.
    pub examples: Vec<String>,
}

/// The name of another node that one node cannot resolve.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailedLookup {
    pub node: i32,
    pub host: String,
    pub reason: String,
}

/// A listener that one node cannot connect to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokenLink {
    /// The node that owns the listener.
    pub node: i32,
    /// It is the controller listener, not the inter-broker one.
    pub is_controller: bool,
    pub address: String,
    pub reason: String,
    /// No lookup of the address's host name has succeeded.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unresolved: bool,
}

/// A log directory or the metadata directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskReport {
    pub path: String,
    /// It holds the metadata log and no partitions.
    pub is_metadata_only: bool,
    pub is_offline: bool,
    pub is_cordoned: bool,
    /// Whether its throughput limits producers. `None` from Kafka.
    pub is_saturated: Option<bool>,
    /// The size of the file system.
    pub total_bytes: Option<u64>,
    pub free_bytes: Option<u64>,
    /// `None` if the file system has no fixed number of inodes.
    pub total_inodes: Option<u64>,
    pub free_inodes: Option<u64>,
    /// The size of the replicas in it.
    pub log_bytes: u64,
    /// The duration that a write or an fsync has reached in each of two recent windows of ten seconds. `None` without such writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recurring_write_ms: Option<u64>,
    /// The duration of the fastest write in those windows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shortest_write_ms: Option<u64>,
}

/// The cluster as one node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterReport {
    pub brokers: BTreeMap<i32, Registration>,
    pub quorum: QuorumView,
    pub voters: BTreeMap<i32, VoterProbe>,
    pub topics: Vec<TopicView>,
    /// The resources that have replication throttles.
    pub throttled: Vec<String>,
    /// The stored ACLs that match no client, by reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub acls_without_effect: Vec<AclsWithoutEffect>,
}

/// The state of a broker in the metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Registration {
    /// It is fenced or in controlled shutdown.
    pub is_fenced: bool,
    pub in_maintenance: bool,
    /// It has `milena.maintenance.leave.isr=true`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub leaves_isr: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
}

/// What a node has learned about a voter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VoterProbe {
    pub voter: VoterView,
    /// `None` if the voter did not respond.
    pub report: Option<NodeReport>,
}
