//! Sends an admin request to the active controller in an Envelope (KIP-590), unless this node is that controller.
//!
//! The request is sent again until its deadline when the controller changes or the connection is lost. As in Kafka, the second attempt may
//! find that the first took effect, and report for example that the topic exists. The response is held back until this broker's image
//! includes the change, so the client can read it here at once.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use milena_client::wire::{self, Header, Request};
use milena_control::cluster::forward::{Forward, Patience};
use milena_control::cluster::link::{Location, RETRY_PAUSE};
use milena_control::controller::ControllerError;
use milena_engine::types::{Monotonic, Offset};
use milena_protocol::extensions;
use milena_protocol::messages::envelope_request::EnvelopeRequest;
use milena_protocol::messages::envelope_response::EnvelopeResponse;
use milena_protocol::records::principal::default_principal_data::DefaultPrincipalData;
use milena_protocol::{EncodeError, Encoder, ErrorCode};

use crate::api::context::{Context, ListenerKind, Principal};

/// Added to the request's deadline, so that the controller's own response to a short timeout can arrive.
const RESPONSE_MARGIN: Duration = Duration::from_millis(500);
/// How long a response waits for the local image. The change is committed, so the response is sent after this time anyway.
const IMAGE_WAIT_MAX: Duration = Duration::from_secs(5);

/// Where an admin request is decided.
pub(super) enum Route<'a, Response> {
    /// The controller on another node has decided it.
    Answered(Response),
    /// The caller asks this node's controller, or reports why no controller responded.
    Local(Result<&'a Forward, ControllerError>),
}

impl<'a, Response> Route<'a, Response> {
    pub(super) fn map<T>(self, translate: impl FnOnce(Response) -> T) -> Route<'a, T> {
        match self {
            Self::Answered(response) => Route::Answered(translate(response)),
            Self::Local(forward) => Route::Local(forward),
        }
    }
}

/// `Patience::Endless` waits for a remote controller for `request.timeout.ms`.
pub(super) async fn route<'a, R: Request>(context: &Context<'a>, request: &R, patience: Patience) -> Route<'a, R::Response> {
    let cluster = &context.node.cluster;
    let deadline = match patience {
        Patience::Until(deadline) => deadline + RESPONSE_MARGIN,
        Patience::Endless => context.node.monotonic() + context.node.config.connections.request_timeout,
    };
    loop {
        let location = cluster.link.locate();
        if location == Location::Local {
            return Route::Local(Ok(&cluster.forward));
        }
        // A client of a controller listener finds the active controller itself, so a request is never forwarded twice.
        if context.listener_kind() == ListenerKind::Controller {
            return Route::Local(Err(ControllerError::NotController));
        }
        match attempt(context, &location, request, deadline).await {
            Ok(response) => return Route::Answered(response),
            Err(ControllerError::Unwritable) => return Route::Local(Err(ControllerError::Unwritable)),
            Err(ControllerError::NotController) => {}
            Err(ControllerError::Unknown | ControllerError::TimedOut) => context.caller.on_repeated(),
        }
        if context.node.monotonic() >= deadline || context.node.stopping.has_begun() {
            return Route::Local(Err(ControllerError::TimedOut));
        }
        cluster.link.pause(&location, RETRY_PAUSE).await;
    }
}

async fn attempt<R: Request>(
    context: &Context<'_>,
    location: &Location,
    request: &R,
    deadline: Monotonic,
) -> Result<R::Response, ControllerError> {
    let Location::Remote(controller) = location else { return Err(ControllerError::NotController) };
    let node = context.node;
    let header = Header { version: context.version, correlation_id: 0, client_id: Bytes::copy_from_slice(context.client_id) };
    let envelope = seal(context, &header, request).map_err(|_| ControllerError::Unwritable)?;
    let response = node.cluster.link.call(controller, &envelope, 0, deadline - node.monotonic()).await?;
    let (answer, offset) = open::<R>(&response, &header)?;
    node.os.clock.timeout((deadline - node.monotonic()).min(IMAGE_WAIT_MAX), node.cluster.published.reached(offset)).await;
    Ok(answer)
}

fn seal<R: Request>(context: &Context<'_>, header: &Header, request: &R) -> Result<EnvelopeRequest, EncodeError> {
    let mut frame = Encoder::new();
    wire::encode_request(&mut frame, header, request)?;
    let mut principal = Encoder::new();
    let Principal { kind, name, token_authenticated, login } = context.principal().clone();
    let data = DefaultPrincipalData { r#type: kind.into_owned(), name: name.into_owned(), token_authenticated, ..Default::default() };
    data.encode_framed(&mut principal, 0)?;
    let client_host_address = match context.facts.peer.ip().to_canonical() {
        IpAddr::V4(ip) => Bytes::copy_from_slice(&ip.octets()),
        IpAddr::V6(ip) => Bytes::copy_from_slice(&ip.octets()),
    };
    Ok(EnvelopeRequest {
        // Without the size prefix.
        request_data: Bytes::from(frame.buf).slice(4..),
        request_principal: (!context.caller.is_node()).then(|| principal.buf.into()),
        client_host_address,
        unknown_tagged_fields: vec![extensions::FORWARDED_LOGIN.with(serde_json::to_vec(&login).expect("it has only string keys"))],
    })
}

/// Returns the response, and the metadata offset that includes its effects.
fn open<R: Request>(envelope: &EnvelopeResponse, header: &Header) -> Result<(R::Response, Offset), ControllerError> {
    if envelope.error_code == ErrorCode::NotController.code() {
        return Err(ControllerError::NotController);
    }
    let data = envelope.response_data.as_ref().filter(|_| envelope.error_code == ErrorCode::None.code());
    let Some(response) = data.and_then(|data| wire::decode_response::<R>(data, header).ok()) else {
        tracing::warn!(api = R::KEY.name(), error_code = envelope.error_code, "forwarded_request_refused");
        return Err(ControllerError::Unwritable);
    };
    let offset = extensions::METADATA_OFFSET.find(&envelope.unknown_tagged_fields).and_then(|bytes| bytes[..].try_into().ok());
    Ok((response, offset.map_or(Offset::NONE, |bytes| Offset(i64::from_be_bytes(bytes)))))
}
