//! What the four delegation token APIs share.
//!
//! - An anonymous connection, or one that logged in with a token: DELEGATION_TOKEN_REQUEST_NOT_ALLOWED.
//! - Without `delegation.token.secret.key`: DELEGATION_TOKEN_AUTH_DISABLED.
//!
//! Source: KIP-48, KIP-373; semantics rule 139.

use milena_control::cluster::forward::Forward;
use milena_control::controller::ControllerError;
use milena_engine::metadata::{DelegationToken, TokenError, TokenRequest};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_security::delegation::TokenKey;

use crate::api::context::{Context, Principal};

/// The key from which HMACs are derived, if this caller may use tokens at all.
pub(super) fn key<'a>(context: &Context<'a>) -> Result<&'a TokenKey, ErrorCode> {
    if context.principal().token_authenticated || *context.principal() == Principal::ANONYMOUS {
        return Err(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    context.node.cluster.security.token_key().ok_or(ErrorCode::DelegationTokenAuthDisabled)
}

/// The id of the token whose HMAC is `hmac`.
pub(super) fn find(context: &Context<'_>, hmac: &[u8]) -> Result<String, ErrorCode> {
    let (key, image) = (key(context)?, context.node.image());
    let token = image.delegation_tokens().find(|token| key.is_hmac_of(&token.id, hmac));
    token.map(|token| token.id.clone()).ok_or(ErrorCode::DelegationTokenNotFound)
}

pub(super) async fn decide(forward: Result<&Forward, ControllerError>, request: TokenRequest) -> Result<DelegationToken, ErrorCode> {
    let decided = async { forward?.delegation_token(request).await }.await.map_err(|error| Refusal::from(error).error)?;
    decided.map_err(|error| match error {
        TokenError::NotFound => ErrorCode::DelegationTokenNotFound,
        TokenError::NotRenewer => ErrorCode::DelegationTokenOwnerMismatch,
        TokenError::RequesterDeleted => ErrorCode::DelegationTokenRequestNotAllowed,
        TokenError::Expired => ErrorCode::DelegationTokenExpired,
        TokenError::TooMany => ErrorCode::PolicyViolation,
    })
}

/// The type and name of a stored principal.
pub(super) fn split(principal: &str) -> (String, String) {
    let (kind, name) = principal.split_once(':').unwrap_or(("User", principal));
    (kind.to_owned(), name.to_owned())
}
