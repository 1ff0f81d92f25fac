//! Gathers a view from the brokers, without the controller (H1).
//!
//! It lists the brokers, probes them all at once, and then asks the one with the newest metadata for the topics and the voters.

use std::cmp::Reverse;
use std::pin::Pin;
use std::time::Duration;

use milena_client::admin::{Admin, ClusterDescription, LogDir};
use milena_client::{Error, ErrorCode, ErrorKind};
use serde::Serialize;
use tokio::task::JoinSet;

use super::SCHEMAS_TOPIC;
use super::fallback::{self, Stored};
use super::{BrokerView, ClusterView, Contact, Gap};
use super::{DiskReport, HealthOptions, HealthResponse, NodeReport};
use crate::link::origin;
use crate::storage::{StorageError, StorageRequest};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The broker waits up to a second for the voters, and its response has every partition.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(4);
/// Brokers that are asked for the cluster before collection gives up.
const CLUSTER_ATTEMPTS: usize = 2;

const WITHOUT_LINKS: HealthOptions = HealthOptions { skips_broker_links: true };

#[derive(Serialize)]
struct Request {
    #[serde(flatten)]
    request: StorageRequest,
    #[serde(flatten)]
    options: HealthOptions,
}

enum Probed {
    Milena(Box<HealthResponse>),
    /// The broker ignored the tagged field.
    Plain(Vec<LogDir>),
}

#[derive(PartialEq, Eq)]
enum Listing {
    AllBrokers,
    /// Kafka before 4.0 does not list the brokers that are down.
    UnfencedBrokers,
}

/// A broker that can describe the cluster. The best one sorts first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    metadata_offset: Reverse<i64>,
    lacks_controller: bool,
    id: i32,
    address: String,
}

/// Collects the state of the cluster. With frozen nodes it takes about three seconds. If no bootstrap server responds within the API
/// timeout of `admin`, the view has one gap and no nodes.
pub async fn collect(admin: &Admin) -> ClusterView {
    boxed_collect(admin, HealthOptions::default()).await
}

/// As [`collect`], for a caller that repeats it or needs only the metadata. The brokers do not test their links to each other, which takes
/// a connection for each pair, so the view has only the broken links that replication has met. That is not enough for `can_stop`.
pub async fn poll(admin: &Admin) -> ClusterView {
    boxed_collect(admin, WITHOUT_LINKS).await
}

/// Erases the future's type, so that its code is compiled here and not in each crate that awaits it.
#[inline(never)]
fn boxed_collect(admin: &Admin, options: HealthOptions) -> Pin<Box<dyn Future<Output = ClusterView> + Send + Sync + '_>> {
    Box::pin(collect_view(admin, options))
}

async fn collect_view(admin: &Admin, options: HealthOptions) -> ClusterView {
    let mut view = ClusterView::default();
    let (cluster, listing) = match describe_cluster(admin).await {
        Ok(described) => described,
        Err(error) => {
            view.gaps.push(gap_of(None, "cannot describe the cluster", &error));
            return view;
        }
    };
    view.cluster_id = cluster.id;
    let mut probes = JoinSet::new();
    for described in cluster.nodes {
        let (id, host, port) = (described.id, described.host, described.port);
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let broker = BrokerView { address: address.clone(), rack: described.rack, is_fenced: described.fenced, ..BrokerView::default() };
        let (node, admin) = (view.node(id), admin.clone());
        (node.host, node.broker) = (host, Some(broker));
        probes.spawn(async move { (id, probe(&admin, &address, false, options).await, address) });
    }
    let mut results = probes.join_all().await;
    results.sort_by_key(|(id, ..)| *id);
    let directories = results.iter().map(|(_, result, _)| match result {
        Ok(Probed::Plain(directories)) => Some(directories.as_slice()),
        Ok(Probed::Milena(_)) | Err(_) => None,
    });
    let mut stored = Stored::new(directories);
    stored.is_complete &= listing == Listing::AllBrokers;
    let mut sources: Vec<Source> = results.into_iter().filter_map(|(id, result, address)| record(&mut view, id, address, result)).collect();
    sources.sort();
    if sources.is_empty() {
        fallback::complete(admin, &mut view, stored).await;
    } else {
        complete(admin, &mut view, &sources).await;
    }
    if super::held_schema_topics(&view).next().is_some() {
        view.has_linked_schemas = tokio::time::timeout(PROBE_TIMEOUT, origin::is_copy(admin, SCHEMAS_TOPIC)).await.unwrap_or(false);
    }
    view
}

async fn describe_cluster(admin: &Admin) -> Result<(ClusterDescription, Listing), Error> {
    match admin.describe_cluster_with_fenced().await {
        Err(error) if !matches!(error.kind(), ErrorKind::Timeout | ErrorKind::Connection | ErrorKind::Authentication) => {
            Ok((admin.describe_cluster().await?, Listing::UnfencedBrokers))
        }
        result => Ok((result?, Listing::AllBrokers)),
    }
}

async fn probe(admin: &Admin, address: &str, cluster: bool, options: HealthOptions) -> Result<Probed, StorageError> {
    let body = serde_json::to_vec(&Request { request: StorageRequest::Health { cluster }, options })?;
    let limit = if cluster { CLUSTER_TIMEOUT } else { PROBE_TIMEOUT };
    Ok(match admin.probe_storage_extension(address, body, limit).await? {
        (Some(response), _) => Probed::Milena(serde_json::from_slice(&response)?),
        (None, directories) => Probed::Plain(directories),
    })
}

/// Stores the result of probing broker `id`.
fn record(view: &mut ClusterView, id: i32, address: String, result: Result<Probed, StorageError>) -> Option<Source> {
    let (mut contact, mut source) = (Contact::Reached, None);
    match result {
        Ok(Probed::Milena(response)) if response.cluster_id != view.cluster_id => {
            contact = Contact::OtherNode { responder: format!("a broker of cluster {}", response.cluster_id) };
        }
        Ok(Probed::Milena(response)) if response.node_id != id => {
            contact = Contact::OtherNode { responder: format!("broker {}", response.node_id) };
        }
        Ok(Probed::Milena(response)) => {
            let (metadata_offset, lacks_controller) = (Reverse(response.metadata_offset), response.controller.is_none());
            source = Some(Source { metadata_offset, lacks_controller, id, address });
            view.node(id).set_report(response.node);
        }
        Ok(Probed::Plain(directories)) => {
            view.node(id).set_report(NodeReport { disks: directories.into_iter().map(disk).collect(), ..NodeReport::default() });
        }
        Err(StorageError::Client(error)) if error.code().is_none() && !is_unsupported(&error) => {
            contact = Contact::Unreachable { reason: error.to_string() };
            view.node(id).broker.get_or_insert_default().has_timed_out = error.kind() == ErrorKind::Timeout;
        }
        Err(error) => view.gaps.push(report_gap(id, "gave no health report", &error)),
    }
    view.node(id).broker.get_or_insert_default().contact = contact;
    source
}

fn disk(directory: LogDir) -> DiskReport {
    let bytes = |number: i64| u64::try_from(number).ok();
    DiskReport {
        is_saturated: None,
        recurring_write_ms: None,
        shortest_write_ms: None,
        is_metadata_only: false,
        is_offline: directory.error.is_some(),
        total_inodes: None,
        free_inodes: None,
        is_cordoned: directory.cordoned,
        total_bytes: directory.total_bytes.and_then(bytes),
        free_bytes: directory.usable_bytes.and_then(bytes),
        log_bytes: directory.replicas.iter().filter(|replica| !replica.future).filter_map(|replica| bytes(replica.size)).sum(),
        path: directory.path,
    }
}

/// Adds the topics and the quorum as the best of `sources` reports them.
async fn complete(admin: &Admin, view: &mut ClusterView, sources: &[Source]) {
    for source in sources.iter().take(CLUSTER_ATTEMPTS) {
        let report = probe(admin, &source.address, true, WITHOUT_LINKS).await.and_then(|probed| match probed {
            Probed::Milena(response) => response.cluster.ok_or(StorageError::Unsupported),
            Probed::Plain(_) => Err(StorageError::Unsupported),
        });
        match report {
            Ok(report) => {
                view.merge(report);
                break;
            }
            Err(error) => view.gaps.push(report_gap(source.id, "did not describe the cluster", &error)),
        }
    }
    let unlisted = view.brokers().filter(|(_, broker)| broker.contact == Contact::NotProbed && !broker.is_fenced).map(|(node, _)| {
        let message = format!("broker {} was not probed: the bootstrap server lists no address for it on this listener", node.id);
        Gap { node: Some(node.id), message, ..Gap::default() }
    });
    let unlisted: Vec<Gap> = unlisted.collect();
    view.gaps.extend(unlisted);
}

fn report_gap(id: i32, what: &str, error: &StorageError) -> Gap {
    match error {
        StorageError::Client(error) => gap_of(Some(id), &format!("broker {id} {what}"), error),
        _ => Gap { node: Some(id), message: format!("broker {id} {what}: {error}"), ..Gap::default() },
    }
}

fn is_unsupported(error: &Error) -> bool {
    error.kind() == ErrorKind::UnsupportedVersion || error.code() == Some(ErrorCode::UnsupportedVersion)
}

pub(super) fn gap_of(node: Option<i32>, what: &str, error: &Error) -> Gap {
    let is_denied = matches!(error.code(), Some(ErrorCode::ClusterAuthorizationFailed | ErrorCode::TopicAuthorizationFailed));
    Gap { node, is_denied, is_unsupported: is_unsupported(error), hides_topics: false, message: format!("{what}: {error}") }
}
