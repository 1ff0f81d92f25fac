//! RenewDelegationToken (39): extends a token, up to its maximum lifetime. See also `delegation_tokens`.
//!
//! Behaviour
//! - The HMAC identifies the token; an unknown one: DELEGATION_TOKEN_NOT_FOUND.
//! - A caller that is neither its owner nor a renewer: DELEGATION_TOKEN_OWNER_MISMATCH.
//! - An expired token cannot be renewed: DELEGATION_TOKEN_EXPIRED.
//!
//! Versions
//! - 2: flexible encoding.

use milena_control::cluster::forward::Patience;
use milena_engine::metadata::TokenRequest;
use milena_protocol::ErrorCode;
use milena_protocol::messages::renew_delegation_token_request::RenewDelegationTokenRequest;
use milena_protocol::messages::renew_delegation_token_response::RenewDelegationTokenResponse;

use super::delegation_tokens;
use super::forwarding::{self, Route};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: RenewDelegationTokenRequest) -> RenewDelegationTokenResponse {
    let refusal =
        |error: ErrorCode| RenewDelegationTokenResponse { error_code: error.code(), expiry_timestamp_ms: -1, ..Default::default() };
    renew(context, &request).await.unwrap_or_else(refusal)
}

async fn renew(context: &Context<'_>, request: &RenewDelegationTokenRequest) -> Result<RenewDelegationTokenResponse, ErrorCode> {
    delegation_tokens::key(context)?;
    let forward = match forwarding::route(context, request, Patience::Endless).await {
        Route::Answered(response) => return Ok(response),
        Route::Local(forward) => forward,
    };
    let (id, caller) = (delegation_tokens::find(context, &request.hmac)?, context.principal().to_string());
    let token = delegation_tokens::decide(forward, TokenRequest::Renew { id, caller, period_ms: request.renew_period_ms }).await?;
    Ok(RenewDelegationTokenResponse { expiry_timestamp_ms: token.expires_at.get(), ..Default::default() })
}
