//! SaslAuthenticate (36) outside a SASL exchange: ILLEGAL_SASL_STATE, and the connection stays open.
//!
//! During an exchange, `network/connection/login` takes the request.
//!
//! Source: KIP-152; semantics rule 7; observed 5.

use milena_protocol::ErrorCode;
use milena_protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use milena_protocol::messages::sasl_authenticate_response::SaslAuthenticateResponse;

use crate::api::context::Context;

pub(super) async fn handle(_: &Context<'_>, _: SaslAuthenticateRequest) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        error_message: Some("no SASL exchange is in progress on this connection".to_owned()),
        ..Default::default()
    }
}
