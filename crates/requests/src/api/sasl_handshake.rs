//! SaslHandshake (17) on a listener without SASL: ILLEGAL_SASL_STATE, and the connection stays open.
//!
//! On a SASL listener, `network/connection/login` takes the request.
//!
//! Source: KIP-43; semantics rule 7; observed 5.

use milena_protocol::ErrorCode;
use milena_protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use milena_protocol::messages::sasl_handshake_response::SaslHandshakeResponse;

use crate::api::context::Context;

pub(super) async fn handle(_: &Context<'_>, _: SaslHandshakeRequest) -> SaslHandshakeResponse {
    SaslHandshakeResponse { error_code: ErrorCode::IllegalSaslState.code(), ..Default::default() }
}
