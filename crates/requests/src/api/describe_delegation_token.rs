//! DescribeDelegationToken (41): lists tokens with their HMACs. See also `delegation_tokens`.
//!
//! Behaviour
//! - A caller sees the tokens that it owns, requested or may renew, and those for which it has Describe on the token or DescribeTokens
//!   on the owner.
//! - `owners` keeps the tokens that one of these principals owns, requested or may renew. Null keeps all.
//!
//! Versions
//! - 2: flexible encoding. 3: the requester (KIP-373).

use std::collections::BTreeSet;

use milena_engine::metadata::DelegationToken;
use milena_protocol::messages::describe_delegation_token_request::{DescribeDelegationTokenOwner, DescribeDelegationTokenRequest};
use milena_protocol::messages::describe_delegation_token_response::{
    DescribeDelegationTokenResponse, DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use milena_security::delegation::TokenKey;
use milena_support::CollectByInsert;

use super::access::{Operation, Resource};
use super::delegation_tokens::{self, split};
use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: DescribeDelegationTokenRequest) -> DescribeDelegationTokenResponse {
    let key = match delegation_tokens::key(context) {
        Ok(key) => key,
        Err(error) => return DescribeDelegationTokenResponse { error_code: error.code(), ..Default::default() },
    };
    let text = |owner: DescribeDelegationTokenOwner| format!("{}:{}", owner.principal_type, owner.principal_name);
    let owners: Option<BTreeSet<String>> = request.owners.map(|owners| owners.into_iter().map(text).collect_by_insert());
    let is_wanted = |token: &&DelegationToken| owners.as_ref().is_none_or(|owners| token.principals().any(|it| owners.contains(it)));
    let (caller, image) = (context.principal().to_string(), context.node.image());
    let is_visible = |token: &&DelegationToken| {
        token.principals().any(|principal| principal == caller)
            || context.allows_silently(Operation::Describe, Resource::token(&token.id))
            || context.allows_silently(Operation::DescribeTokens, Resource::user(&token.owner))
    };
    let tokens = image.delegation_tokens().filter(is_wanted).filter(is_visible).map(|token| to_wire(token, key, context.version));
    DescribeDelegationTokenResponse { tokens: tokens.collect(), ..Default::default() }
}

fn to_wire(token: &DelegationToken, key: &TokenKey, version: i16) -> DescribedDelegationToken {
    let (principal_type, principal_name) = split(&token.owner);
    let (token_requester_principal_type, token_requester_principal_name) =
        if version >= 3 { split(&token.requester) } else { Default::default() };
    let renewer =
        |(principal_type, principal_name)| DescribedDelegationTokenRenewer { principal_type, principal_name, ..Default::default() };
    DescribedDelegationToken {
        principal_type,
        principal_name,
        token_requester_principal_type,
        token_requester_principal_name,
        issue_timestamp: token.issued_at.get(),
        expiry_timestamp: token.expires_at.get(),
        max_timestamp: token.renewable_until.get(),
        token_id: token.id.clone(),
        hmac: key.hmac(&token.id).into(),
        renewers: token.renewers.iter().map(|principal| renewer(split(principal))).collect(),
        ..Default::default()
    }
}
