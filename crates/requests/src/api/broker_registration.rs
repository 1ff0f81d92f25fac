//! BrokerRegistration (62): a starting broker joins the cluster, fenced. Controller listeners only.
//!
//! Behaviour
//! - Another cluster's id: INCONSISTENT_CLUSTER_ID. A feature level that the broker lacks: UNSUPPORTED_VERSION.
//! - The id of a running broker, or of this controller's node: DUPLICATE_BROKER_REGISTRATION.
//! - A listener without a host, no listener, a negative id or more than 1,024 listeners, features or directories:
//!   INVALID_REGISTRATION. A ZooKeeper broker: BROKER_ID_NOT_REGISTERED.
//! - BROKER_NOT_AVAILABLE asks for a retry: a new controller is still finding out which brokers survived.
//! - A repeated request returns the same epoch.
//!
//! Versions
//! - 1: ZooKeeper migration. 2: log directories (KIP-858). 3: the epoch of the last clean shutdown (KIP-966). 4: feature level 0.
//!
//! Source: KIP-631; semantics rules 101, 110.

use milena_engine::metadata::{BrokerFeature, DirectoryId, Endpoint, RegisterBroker, RegisterBrokerError, SecurityProtocol};
use milena_engine::types::BrokerId;
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::messages::broker_registration_request::{BrokerRegistrationRequest, Listener};
use milena_protocol::messages::broker_registration_response::BrokerRegistrationResponse;

use crate::api::context::Context;

/// Listeners, features or log directories that a broker may list. The controller compares these lists with each other.
pub(super) const LISTED_MAX: usize = 1024;

pub(super) async fn handle(context: &Context<'_>, request: BrokerRegistrationRequest) -> BrokerRegistrationResponse {
    let broker = request.broker_id;
    match register(context, request).await {
        Ok(broker_epoch) => BrokerRegistrationResponse { broker_epoch, ..BrokerRegistrationResponse::default() },
        Err(Refusal { error, message, .. }) => {
            // The response has no field for the reason. A broker retries the other errors, and logs them itself.
            if matches!(error, ErrorCode::InconsistentClusterId | ErrorCode::UnsupportedVersion | ErrorCode::InvalidRegistration) {
                tracing::warn!(broker, peer = %context.facts.peer, reason = message, "broker_registration_refused");
            }
            BrokerRegistrationResponse { error_code: error.code(), ..BrokerRegistrationResponse::default() }
        }
    }
}

async fn register(context: &Context<'_>, request: BrokerRegistrationRequest) -> Result<i64, Refusal> {
    let (cluster, id) = (&context.node.cluster, BrokerId(request.broker_id));
    if request.cluster_id != cluster.id {
        let why = format!("the broker belongs to cluster {:.64}, and this is cluster {}", request.cluster_id, cluster.id);
        return Err(Refusal::because(ErrorCode::InconsistentClusterId, &why));
    }
    if request.listeners.len().max(request.features.len()).max(request.log_dirs.len()) > LISTED_MAX {
        let why = format!("a broker has at most {LISTED_MAX} listeners, features and log directories");
        return Err(Refusal::because(ErrorCode::InvalidRegistration, &why));
    }
    if request.is_migrating_zk_broker {
        return Err(Refusal::of(ErrorCode::BrokerIdNotRegistered));
    }
    // This node's own broker registers without a connection.
    if id == cluster.node {
        return Err(RegisterBrokerError::Duplicate { id }.into());
    }
    let features = request.features.into_iter().map(|feature| BrokerFeature {
        name: feature.name,
        lowest: feature.min_supported_version,
        highest: feature.max_supported_version,
    });
    let ask = RegisterBroker {
        id,
        incarnation: request.incarnation_id.0,
        endpoints: request.listeners.into_iter().map(endpoint).collect::<Result<_, _>>()?,
        features: features.collect(),
        rack: request.rack,
        directories: request.log_dirs.iter().map(|id| DirectoryId(id.0)).collect(),
        clean_stop_of: Some(request.previous_broker_epoch).filter(|epoch| *epoch >= 0),
        caught_up: false,
    };
    Ok(cluster.forward.register_broker(ask).await??.epoch)
}

fn endpoint(listener: Listener) -> Result<Endpoint, Refusal> {
    use SecurityProtocol::{Plaintext, SaslPlaintext, SaslSsl, Ssl};
    let invalid = |why: &str| Refusal::because(ErrorCode::InvalidRegistration, &format!("listener {:.64} {why}", listener.name));
    if listener.host.is_empty() {
        return Err(invalid("has no host; set one in advertised.listeners"));
    }
    let known = [Plaintext, Ssl, SaslPlaintext, SaslSsl].into_iter().find(|protocol| *protocol as i16 == listener.security_protocol);
    let security_protocol = known.ok_or_else(|| invalid("has an unknown security protocol"))?;
    Ok(Endpoint { listener: listener.name, host: listener.host, port: listener.port, security_protocol })
}
