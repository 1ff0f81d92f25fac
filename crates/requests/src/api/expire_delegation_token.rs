//! ExpireDelegationToken (40): sets when a token expires. See also `delegation_tokens`.
//!
//! Behaviour
//! - The HMAC identifies the token; an unknown one: DELEGATION_TOKEN_NOT_FOUND.
//! - A caller that is neither its owner nor a renewer: DELEGATION_TOKEN_OWNER_MISMATCH. Unlike in Kafka, one with Alter on the cluster
//!   may shorten any token.
//! - A negative period removes the token at once. Any other for an expired token: DELEGATION_TOKEN_EXPIRED.
//!
//! Versions
//! - 2: flexible encoding.

use milena_control::cluster::forward::Patience;
use milena_engine::metadata::TokenRequest;
use milena_protocol::ErrorCode;
use milena_protocol::messages::expire_delegation_token_request::ExpireDelegationTokenRequest;
use milena_protocol::messages::expire_delegation_token_response::ExpireDelegationTokenResponse;

use super::access::{Operation, Resource};
use super::delegation_tokens;
use super::forwarding::{self, Route};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: ExpireDelegationTokenRequest) -> ExpireDelegationTokenResponse {
    let refusal =
        |error: ErrorCode| ExpireDelegationTokenResponse { error_code: error.code(), expiry_timestamp_ms: -1, ..Default::default() };
    expire(context, &request).await.unwrap_or_else(refusal)
}

async fn expire(context: &Context<'_>, request: &ExpireDelegationTokenRequest) -> Result<ExpireDelegationTokenResponse, ErrorCode> {
    delegation_tokens::key(context)?;
    let forward = match forwarding::route(context, request, Patience::Endless).await {
        Route::Answered(response) => return Ok(response),
        Route::Local(forward) => forward,
    };
    let (id, caller) = (delegation_tokens::find(context, &request.hmac)?, context.principal().to_string());
    let is_administrator = context.allows_silently(Operation::Alter, Resource::CLUSTER);
    let expire = TokenRequest::Expire { id, caller, period_ms: request.expiry_time_period_ms, is_administrator };
    let token = delegation_tokens::decide(forward, expire).await?;
    Ok(ExpireDelegationTokenResponse { expiry_timestamp_ms: token.expires_at.get(), ..Default::default() })
}
