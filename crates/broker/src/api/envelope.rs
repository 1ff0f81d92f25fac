//! Envelope (58): runs an admin request that a broker forwards for a client. Controller listeners only.
//!
//! Behaviour
//! - On a controller that is not active: NOT_CONTROLLER, and the broker sends the request again.
//! - A request that is malformed or that brokers do not forward: INVALID_REQUEST. An unknown version of it: UNSUPPORTED_VERSION.
//! - A principal other than the anonymous one: PRINCIPAL_DESERIALIZATION_FAILURE, because no listener authenticates yet.
//! - A tagged field of the response carries the metadata offset that includes the request's effects (`forwarding`).
//!
//! Source: KIP-590.

use std::net::{IpAddr, SocketAddr};

use milena_protocol::api::{info, request_header_version, response_header_version};
use milena_protocol::messages::envelope_request::EnvelopeRequest;
use milena_protocol::messages::envelope_response::EnvelopeResponse;
use milena_protocol::messages::request_header::RequestHeader;
use milena_protocol::messages::response_header::ResponseHeader;
use milena_protocol::records::principal::default_principal_data::DefaultPrincipalData;
use milena_protocol::{ApiKey, Cursor, Encoder, ErrorCode};

use super::{Handler, handler, limits};
use crate::api::context::{Context, Facts, ListenerKind};
use crate::cluster::link::{Location, extension};

pub(super) async fn handle(context: &Context<'_>, request: EnvelopeRequest) -> EnvelopeResponse {
    match run(context, &request).await {
        Ok(response) => EnvelopeResponse {
            response_data: Some(response.into()),
            error_code: ErrorCode::None.code(),
            unknown_tagged_fields: extension(context.broker.image().offset().get().to_be_bytes().to_vec()),
        },
        Err(error) => EnvelopeResponse { error_code: error.code(), ..EnvelopeResponse::default() },
    }
}

/// Returns the response with its header.
async fn run(context: &Context<'_>, envelope: &EnvelopeRequest) -> Result<Vec<u8>, ErrorCode> {
    if context.broker.cluster.link.locate() != Location::Local {
        return Err(ErrorCode::NotController);
    }
    check_principal(context, envelope.request_principal.as_deref().unwrap_or_default())?;
    let client = client_address(&envelope.client_host_address).ok_or(ErrorCode::InvalidRequest)?;
    let (key, header, body) = split(context, &envelope.request_data)?;
    let Some(Handler::Single(handle)) = handler(key, ListenerKind::Controller) else { return Err(ErrorCode::InvalidRequest) };

    let version = header.request_api_version;
    let facts = Facts { peer: SocketAddr::new(client, 0), ..context.facts.clone() };
    let inner = Context { broker: context.broker, facts: &facts, client_id: header.client_id.as_deref().unwrap_or_default(), version };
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
    let mut cursor = limits::cursor(context.broker, frame);
    let header = RequestHeader::decode(&mut cursor, request_header_version(key, version)).map_err(|_| ErrorCode::InvalidRequest)?;
    Ok((key, header, cursor.rest()))
}

/// The request runs as the connection's principal, so that must be the client's too.
fn check_principal(context: &Context<'_>, serialized: &[u8]) -> Result<(), ErrorCode> {
    let mut cursor = limits::cursor(context.broker, serialized);
    let own = context.principal();
    let client = DefaultPrincipalData::decode_framed(&mut cursor).ok();
    let is_own = client.is_some_and(|client| client.r#type == *own.kind && client.name == *own.name);
    if is_own { Ok(()) } else { Err(ErrorCode::PrincipalDeserializationFailure) }
}

fn client_address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}
