//! DescribeCluster (60): the cluster's id and its brokers.
//!
//! Behaviour
//! - Brokers as in Metadata: live, at the listener by which the client came. The controller is some live broker.
//! - A controller listener lists the voters instead, and names the active controller.
//! - Asked for the other kind of node: MISMATCHED_ENDPOINT_TYPE; for anything else: UNSUPPORTED_ENDPOINT_TYPE.
//! - A broker listener needs no permission. A controller listener needs Alter on the cluster, as in Kafka.
//!
//! Versions
//! - 0: KIP-700. 1: the type of endpoints asked for (KIP-919). 2: fenced brokers too, on request (KIP-1073).
//!
//! Source: KIP-700, KIP-919, KIP-1073.

use milena_engine::metadata::Image;
use milena_engine::types::BrokerId;
use milena_protocol::ErrorCode;
use milena_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use milena_protocol::messages::describe_cluster_response::{DescribeClusterBroker, DescribeClusterResponse};

use super::access::{Operation, Resource};
use super::operations;
use crate::api::context::{Context, ListenerKind};

/// Kafka's numbers (facts/enums.txt, EndpointType).
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

pub(super) async fn handle(context: &Context<'_>, request: DescribeClusterRequest) -> DescribeClusterResponse {
    let refused = |error: ErrorCode, message: &str| DescribeClusterResponse {
        error_code: error.code(),
        error_message: Some(message.to_owned()),
        endpoint_type: request.endpoint_type,
        ..DescribeClusterResponse::default()
    };
    if context.listener_kind() == ListenerKind::Controller
        && let Err(refusal) = context.authorize(Operation::Alter, Resource::CLUSTER)
    {
        return refused(refusal.error, &refusal.message.unwrap_or_default());
    }
    let cluster = &context.node.cluster;
    let (controller, brokers) = match (request.endpoint_type, context.listener_kind()) {
        (BROKERS, ListenerKind::Broker) => {
            let image = cluster.image();
            let mut candidates = std::iter::once(cluster.node).chain(image.brokers().map(|broker| broker.id));
            (candidates.find(|id| image.is_live(*id)), brokers(context, &image, request.include_fenced_brokers))
        }
        (CONTROLLERS, ListenerKind::Controller) => {
            // The borrow ends here, because `controllers` borrows the same value.
            let active = cluster.controller.active().borrow().as_ref().map(|active| active.node);
            (active, controllers(context))
        }
        (CONTROLLERS, ListenerKind::Broker) => {
            return refused(
                ErrorCode::MismatchedEndpointType,
                "The request was sent to an endpoint of type BROKER, but we wanted an endpoint of type CONTROLLER",
            );
        }
        (BROKERS, ListenerKind::Controller) => {
            return refused(
                ErrorCode::MismatchedEndpointType,
                "The request was sent to an endpoint of type CONTROLLER, but we wanted an endpoint of type BROKER",
            );
        }
        _ => return refused(ErrorCode::UnsupportedEndpointType, "the endpoint type must be 1 (brokers) or 2 (controllers)"),
    };
    DescribeClusterResponse {
        endpoint_type: request.endpoint_type,
        cluster_id: cluster.id.clone(),
        controller_id: controller.map_or(-1, BrokerId::get),
        brokers,
        cluster_authorized_operations: operations::of_cluster(context, request.include_cluster_authorized_operations),
        ..DescribeClusterResponse::default()
    }
}

fn controllers(context: &Context<'_>) -> Vec<DescribeClusterBroker> {
    let (cluster, local) = (&context.node.cluster, context.facts.local);
    let voters = cluster.controller.voters().into_iter().filter_map(|(id, address)| {
        let (host, port) = match address.filter(|address| !address.host.is_empty()) {
            Some(address) => (address.host, address.port),
            None if id == cluster.node => (local.ip().to_canonical().to_string(), local.port()),
            None => return None,
        };
        Some(DescribeClusterBroker { broker_id: id.get(), host, port: port.into(), ..DescribeClusterBroker::default() })
    });
    voters.collect()
}

fn brokers(context: &Context<'_>, image: &Image, fenced_too: bool) -> Vec<DescribeClusterBroker> {
    // As in Metadata, a broker that has no other to name names itself.
    let is_last = !image.brokers().any(|broker| image.is_live(broker.id));
    let is_shown = |id: BrokerId| fenced_too || image.is_live(id) || is_last && id == context.node.id();
    let shown = image.brokers().filter(|broker| is_shown(broker.id)).filter_map(|broker| {
        let (host, port) = context.node.cluster.endpoint_of(broker, &context.facts.listener, context.facts.local.ip())?;
        Some(DescribeClusterBroker {
            broker_id: broker.id.get(),
            host,
            port: port.into(),
            rack: broker.rack.clone(),
            is_fenced: broker.fenced,
            ..DescribeClusterBroker::default()
        })
    });
    shown.collect()
}
