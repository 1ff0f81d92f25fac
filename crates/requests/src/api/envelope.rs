//! Envelope (58): runs an admin request that a broker forwards for a client. Controller listeners only.
//!
//! Behaviour
//! - On a controller that is not active: NOT_CONTROLLER, and the broker sends the request again.
//! - A request that is malformed or that brokers do not forward: INVALID_REQUEST. An unknown version of it: UNSUPPORTED_VERSION.
//! - The request runs with the principal and address of the broker's client, and counts against that client's controller mutation quota.
//!   A principal that cannot be read: PRINCIPAL_DESERIALIZATION_FAILURE.
//! - Without a principal, the broker acts on its own behalf and no ACL applies. That grants nothing, since it could name any principal.
//! - A tagged field of the response carries the metadata offset that includes the request's effects (`forwarding`).
//!
//! Source: KIP-590.

use std::net::{IpAddr, SocketAddr};

use milena_control::cluster::link::Location;
use milena_protocol::api::{info, request_header_version, response_header_version};
use milena_protocol::extensions;
use milena_protocol::messages::envelope_request::EnvelopeRequest;
use milena_protocol::messages::envelope_response::EnvelopeResponse;
use milena_protocol::messages::request_header::RequestHeader;
use milena_protocol::messages::response_header::ResponseHeader;
use milena_protocol::records::principal::default_principal_data::DefaultPrincipalData;
use milena_protocol::{ApiKey, Cursor, Encoder, ErrorCode};

use super::{handler, limits};
use crate::api::context::{Caller, Context, Facts, ListenerKind, Principal, RequestInfo};

pub(super) async fn handle(context: &Context<'_>, request: EnvelopeRequest) -> EnvelopeResponse {
    match run(context, &request).await {
        Ok(response) => EnvelopeResponse {
            response_data: Some(response.into()),
            error_code: ErrorCode::None.code(),
            unknown_tagged_fields: vec![extensions::METADATA_OFFSET.with(context.node.image().offset().get().to_be_bytes().to_vec())],
        },
        Err(error) => EnvelopeResponse { error_code: error.code(), ..EnvelopeResponse::default() },
    }
}

/// Returns the response with its header.
async fn run(context: &Context<'_>, envelope: &EnvelopeRequest) -> Result<Vec<u8>, ErrorCode> {
    if context.node.cluster.link.locate() != Location::Local {
        return Err(ErrorCode::NotController);
    }
    let mut caller = match &envelope.request_principal {
        Some(serialized) => Caller::forwarded(principal(context, serialized, envelope)?),
        None => Caller::node(),
    };
    let client = client_address(&envelope.client_host_address).ok_or(ErrorCode::InvalidRequest)?;
    let (key, header, body) = split(context, &envelope.request_data)?;
    let Some(handle) = handler(key, ListenerKind::Controller) else { return Err(ErrorCode::InvalidRequest) };

    let version = header.request_api_version;
    let facts = Facts { peer: SocketAddr::new(client, 0), ..context.facts.clone() };
    let client_id = header.client_id.as_deref().unwrap_or_default();
    caller.begin_request(context.broker, client_id);
    let inner = Context::new(RequestInfo { broker: context.broker, facts: &facts, client_id, version }, &caller);
    let mut response = Encoder::new();
    let response_header = ResponseHeader { correlation_id: header.correlation_id, ..ResponseHeader::default() };
    response_header.encode(&mut response, response_header_version(key, version)).map_err(|_| ErrorCode::UnknownServerError)?;
    handle(&inner, body, &mut response).await.map_err(|_| ErrorCode::InvalidRequest)?;
    Ok(response.buf)
}

fn split<'a>(context: &Context<'_>, frame: &'a [u8]) -> Result<(ApiKey, RequestHeader, &'a [u8]), ErrorCode> {
    let mut prefix = Cursor::new(frame);
    let (key, version) = (prefix.i16(), prefix.i16());
    let key = ApiKey::from_i16(key).filter(|key| info(*key).forward).ok_or(ErrorCode::InvalidRequest)?;
    let (lowest, highest) = info(key).accepts;
    if !(lowest..=highest).contains(&version) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let mut cursor = limits::cursor(context.node, frame);
    let header = RequestHeader::decode(&mut cursor, request_header_version(key, version)).map_err(|_| ErrorCode::InvalidRequest)?;
    Ok((key, header, cursor.rest()))
}

fn principal(context: &Context<'_>, serialized: &[u8], envelope: &EnvelopeRequest) -> Result<Principal, ErrorCode> {
    let mut cursor = limits::cursor(context.node, serialized);
    let data = DefaultPrincipalData::decode_framed(&mut cursor).map_err(|_| ErrorCode::PrincipalDeserializationFailure)?;
    // Kafka's envelope has no such field, and its clients have no groups.
    let login = extensions::FORWARDED_LOGIN.find(&envelope.unknown_tagged_fields).map(|json| serde_json::from_slice(json));
    let login = login.transpose().map_err(|_| ErrorCode::PrincipalDeserializationFailure)?.unwrap_or_default();
    Ok(Principal { kind: data.r#type.into(), token_authenticated: data.token_authenticated, login, ..Principal::user(data.name) })
}

fn client_address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}
