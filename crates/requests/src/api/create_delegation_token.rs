//! CreateDelegationToken (38): issues a token with which its holder logs in as the owner. See also `delegation_tokens`.
//!
//! Behaviour
//! - A token for another owner needs CreateTokens on that user, else DELEGATION_TOKEN_AUTHORIZATION_FAILED.
//! - An owner or renewer whose type is not `User`: INVALID_PRINCIPAL_TYPE. Too many tokens or renewers: POLICY_VIOLATION.
//!
//! Versions
//! - 2: flexible encoding. 3: the owner can differ from the requester (KIP-373).

use milena_control::cluster::forward::Patience;
use milena_engine::metadata::TokenRequest;
use milena_protocol::messages::create_delegation_token_request::CreateDelegationTokenRequest;
use milena_protocol::messages::create_delegation_token_response::CreateDelegationTokenResponse;
use milena_protocol::{ErrorCode, Uuid};

use super::access::{Operation, Resource};
use super::delegation_tokens::{self, split};
use super::forwarding::{self, Route};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: CreateDelegationTokenRequest) -> CreateDelegationTokenResponse {
    let requester = context.principal().to_string();
    let owner = match request.owner_principal_name.as_deref().filter(|name| !name.is_empty()) {
        Some(name) => format!("{}:{name}", request.owner_principal_type.as_deref().unwrap_or_default()),
        None => requester.clone(),
    };
    let ((principal_type, principal_name), (requester_type, requester_name)) = (split(&owner), split(&requester));
    let response = CreateDelegationTokenResponse {
        principal_type,
        principal_name,
        token_requester_principal_type: if context.version >= 3 { requester_type } else { String::new() },
        token_requester_principal_name: if context.version >= 3 { requester_name } else { String::new() },
        issue_timestamp_ms: -1,
        expiry_timestamp_ms: -1,
        max_timestamp_ms: -1,
        ..Default::default()
    };
    let refusal = response.clone();
    let created = create(context, &request, owner, response).await;
    created.unwrap_or_else(|error| CreateDelegationTokenResponse { error_code: error.code(), ..refusal })
}

/// `response` has the principals filled in.
async fn create(
    context: &Context<'_>,
    request: &CreateDelegationTokenRequest,
    owner: String,
    response: CreateDelegationTokenResponse,
) -> Result<CreateDelegationTokenResponse, ErrorCode> {
    let (key, requester) = (delegation_tokens::key(context)?, context.principal().to_string());
    if owner != requester && !context.allows(Operation::CreateTokens, Resource::user(&owner)) {
        return Err(ErrorCode::DelegationTokenAuthorizationFailed);
    }
    if response.principal_type != "User" || request.renewers.iter().any(|renewer| renewer.principal_type != "User") {
        return Err(ErrorCode::InvalidPrincipalType);
    }
    let forward = match forwarding::route(context, request, Patience::Endless).await {
        Route::Answered(response) => return Ok(response),
        Route::Local(forward) => forward,
    };
    let renewers = request.renewers.iter().map(|renewer| format!("User:{}", renewer.principal_name)).collect();
    let id = Uuid(context.node.os.entropy.uuid()).to_string();
    let is_by_scram_user = context.principal().login.has_scram_password;
    let create = TokenRequest::Create { id, owner, requester, renewers, max_lifetime_ms: request.max_lifetime_ms, is_by_scram_user };
    let token = delegation_tokens::decide(forward, create).await?;
    Ok(CreateDelegationTokenResponse {
        issue_timestamp_ms: token.issued_at.get(),
        expiry_timestamp_ms: token.expires_at.get(),
        max_timestamp_ms: token.renewable_until.get(),
        hmac: key.hmac(&token.id).into(),
        token_id: token.id,
        ..response
    })
}
