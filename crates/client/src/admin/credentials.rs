//! SCRAM credentials and delegation tokens.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::fmt;
use std::time::Duration;

use milena_protocol::enums::ScramMechanism;
use milena_protocol::messages::alter_user_scram_credentials_request::{AlterUserScramCredentialsRequest, ScramCredentialDeletion};
use milena_protocol::messages::create_delegation_token_request::{CreatableRenewers, CreateDelegationTokenRequest};
use milena_protocol::messages::describe_delegation_token_request::{DescribeDelegationTokenOwner, DescribeDelegationTokenRequest};
use milena_protocol::messages::expire_delegation_token_request::ExpireDelegationTokenRequest;
use milena_protocol::messages::renew_delegation_token_request::RenewDelegationTokenRequest;
use milena_security::sasl::{Hash, Mechanism};

use super::Admin;
use super::routing::{check, missing};
use crate::cluster::Target;
use crate::{Error, ErrorKind, Result};

/// A delegation token. Principals are written as `User:name`, and times are in milliseconds since 1970.
///
/// To log in with it, use a SCRAM mechanism with `tokenauth=true`, the id as the user name and the HMAC in base64 as the password.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DelegationToken {
    pub id: String,
    pub hmac: Vec<u8>,
    pub owner: String,
    pub requester: String,
    pub renewers: Vec<String>,
    pub issued_at_ms: i64,
    pub expires_at_ms: i64,
    pub renewable_until_ms: i64,
}

impl fmt::Debug for DelegationToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("DelegationToken").field("id", &self.id).field("owner", &self.owner).finish_non_exhaustive()
    }
}

impl Admin {
    /// Sets the password of `user` for `mechanism`, `SCRAM-SHA-256` or `SCRAM-SHA-512`. The password itself is not sent.
    ///
    /// `iterations` is from 4096, the default, to 16384. Needs the Cargo feature `scram`.
    #[cfg(feature = "scram")]
    pub async fn set_scram_password(&self, user: &str, mechanism: &str, password: &str, iterations: Option<u32>) -> Result<()> {
        use milena_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
        use milena_security::sasl::{Nonce, scram};

        let ((hash, mechanism), iterations) = (scram_mechanism(mechanism)?, iterations.unwrap_or(scram::DEFAULT_ITERATIONS));
        if !scram::ITERATIONS.contains(&iterations) {
            return Err(invalid(format!("iterations must be from {} to {}", scram::ITERATIONS.start(), scram::ITERATIONS.end())));
        }
        if password.is_empty() {
            return Err(invalid("the password is empty".to_owned()));
        }
        let mut random = Nonce::default();
        getrandom::fill(&mut random).map_err(|error| Error::new(ErrorKind::InvalidState, format!("no random numbers: {error}")))?;
        let salt = scram::new_salt(&random);
        let upsertion = ScramCredentialUpsertion {
            name: user.to_owned(),
            mechanism,
            iterations: iterations.cast_signed(),
            salted_password: hash.salted_password(password.as_bytes(), &salt, iterations).into(),
            salt: salt.into(),
            ..Default::default()
        };
        self.alter_scram(AlterUserScramCredentialsRequest { upsertions: vec![upsertion], ..Default::default() }).await
    }

    /// Deletes the credential of `user` for `mechanism`.
    pub async fn delete_scram_credential(&self, user: &str, mechanism: &str) -> Result<()> {
        let deletion = ScramCredentialDeletion { name: user.to_owned(), mechanism: scram_mechanism(mechanism)?.1, ..Default::default() };
        self.alter_scram(AlterUserScramCredentialsRequest { deletions: vec![deletion], ..Default::default() }).await
    }

    /// Creates a token for `owner`, or for the caller. Without `max_lifetime`, the cluster's limit applies.
    pub async fn create_delegation_token(
        &self,
        owner: Option<&str>,
        renewers: &[String],
        max_lifetime: Option<Duration>,
    ) -> Result<DelegationToken> {
        let (owner_principal_type, owner_principal_name) = owner.map(split).transpose()?.unzip();
        let renewer = |(principal_type, principal_name)| CreatableRenewers { principal_type, principal_name, ..Default::default() };
        let wire_renewers = renewers.iter().map(|principal| split(principal).map(renewer)).collect::<Result<_>>()?;
        let mut request =
            CreateDelegationTokenRequest { renewers: wire_renewers, max_lifetime_ms: millis(max_lifetime), ..Default::default() };
        if owner.is_some() {
            (request.owner_principal_type, request.owner_principal_name) = (owner_principal_type, owner_principal_name);
        }
        let created = self.call(&Target::Controller, request, |response| check(response.error_code, None).map(|()| response)).await?;
        let owner = format!("{}:{}", created.principal_type, created.principal_name);
        Ok(DelegationToken {
            id: created.token_id,
            hmac: created.hmac.into(),
            requester: requester(&created.token_requester_principal_type, &created.token_requester_principal_name, &owner),
            owner,
            renewers: renewers.to_vec(),
            issued_at_ms: created.issue_timestamp_ms,
            expires_at_ms: created.expiry_timestamp_ms,
            renewable_until_ms: created.max_timestamp_ms,
        })
    }

    /// Extends a token by `period` from now, or by the cluster's renewal period. Returns its expiry.
    pub async fn renew_delegation_token(&self, hmac: &[u8], period: Option<Duration>) -> Result<i64> {
        let request = RenewDelegationTokenRequest { hmac: hmac.to_vec().into(), renew_period_ms: millis(period), ..Default::default() };
        self.call(&Target::Controller, request, |response| check(response.error_code, None).map(|()| response.expiry_timestamp_ms)).await
    }

    /// Makes a token expire `after` this time from now, or removes it at once. Returns its expiry.
    pub async fn expire_delegation_token(&self, hmac: &[u8], after: Option<Duration>) -> Result<i64> {
        let request =
            ExpireDelegationTokenRequest { hmac: hmac.to_vec().into(), expiry_time_period_ms: millis(after), ..Default::default() };
        self.call(&Target::Controller, request, |response| check(response.error_code, None).map(|()| response.expiry_timestamp_ms)).await
    }

    /// The tokens that the caller may see. Unless `owners` is empty, only those that one of them owns, requested or may renew.
    pub async fn describe_delegation_tokens(&self, owners: &[String]) -> Result<Vec<DelegationToken>> {
        let owner =
            |(principal_type, principal_name)| DescribeDelegationTokenOwner { principal_type, principal_name, ..Default::default() };
        let owners: Vec<_> = owners.iter().map(|principal| split(principal).map(owner)).collect::<Result<_>>()?;
        let request = DescribeDelegationTokenRequest { owners: Some(owners).filter(|owners| !owners.is_empty()), ..Default::default() };
        let tokens = self.call(&Target::Any, request, |response| check(response.error_code, None).map(|()| response.tokens)).await?;
        let tokens = tokens.into_iter().map(|token| {
            let owner = format!("{}:{}", token.principal_type, token.principal_name);
            DelegationToken {
                id: token.token_id,
                hmac: token.hmac.into(),
                requester: requester(&token.token_requester_principal_type, &token.token_requester_principal_name, &owner),
                owner,
                renewers: token.renewers.iter().map(|renewer| format!("{}:{}", renewer.principal_type, renewer.principal_name)).collect(),
                issued_at_ms: token.issue_timestamp,
                expires_at_ms: token.expiry_timestamp,
                renewable_until_ms: token.max_timestamp,
            }
        });
        Ok(tokens.collect())
    }

    async fn alter_scram(&self, request: AlterUserScramCredentialsRequest) -> Result<()> {
        self.call(&Target::Controller, request, |response| {
            let result = response.results.first().ok_or_else(|| missing(&"the user"))?;
            check(result.error_code, result.error_message.as_deref())
        })
        .await
    }
}

/// The hash and the number on the wire.
fn scram_mechanism(name: &str) -> Result<(Hash, i8)> {
    match name.parse() {
        Ok(Mechanism::Scram(Hash::Sha256)) => Ok((Hash::Sha256, ScramMechanism::ScramSha256.to_wire())),
        Ok(Mechanism::Scram(Hash::Sha512)) => Ok((Hash::Sha512, ScramMechanism::ScramSha512.to_wire())),
        _ => Err(invalid(format!("`{name}` is neither SCRAM-SHA-256 nor SCRAM-SHA-512"))),
    }
}

fn split(principal: &str) -> Result<(String, String)> {
    let (kind, name) = principal.split_once(':').ok_or_else(|| invalid(format!("`{principal}` is not a principal such as User:alice")))?;
    Ok((kind.to_owned(), name.to_owned()))
}

/// Before version 3, the owner is the requester.
fn requester(kind: &str, name: &str, owner: &str) -> String {
    if kind.is_empty() { owner.to_owned() } else { format!("{kind}:{name}") }
}

fn millis(period: Option<Duration>) -> i64 {
    period.map_or(-1, |period| i64::try_from(period.as_millis()).unwrap_or(i64::MAX))
}

fn invalid(message: String) -> Error {
    Error::new(ErrorKind::InvalidArgument, message)
}
