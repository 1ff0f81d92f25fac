//! AlterUserScramCredentials (51): sets and deletes SCRAM credentials. The client sends a salted password, and only keys derived from
//! it are stored.
//!
//! Behaviour
//! - There is one result per user. A user that is named twice, even for different mechanisms: DUPLICATE_RESOURCE, unless one of its
//!   changes has a fault of its own.
//! - An unknown mechanism: UNSUPPORTED_SASL_MECHANISM. Deleting a credential that does not exist: RESOURCE_NOT_FOUND.
//! - An empty name, iterations outside 4096 to 16384, or a salt of an impossible size: UNACCEPTABLE_CREDENTIAL.
//! - Deleting a user's last credential also removes the tokens that it owns or has requested, and closes the client connections that have
//!   logged in with its password or those tokens. Any other change closes nothing.
//!
//! Source: KIP-554.

use std::collections::BTreeMap;

use milena_control::cluster::forward::Patience;
use milena_engine::metadata::{ScramCredential, ScramMechanism, ScramUser};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::ErrorCode;
use milena_protocol::messages::alter_user_scram_credentials_request::{AlterUserScramCredentialsRequest, ScramCredentialUpsertion};
use milena_protocol::messages::alter_user_scram_credentials_response::{
    AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
};
use milena_security::sasl::scram::{Hash, ITERATIONS};

use super::forwarding::{self, Route};
use crate::api::context::Context;

const MAX_SALT_BYTES: usize = 1024;

type Change = (ScramUser, Option<ScramCredential>);

pub(super) async fn handle(context: &Context<'_>, request: AlterUserScramCredentialsRequest) -> AlterUserScramCredentialsResponse {
    let forward = match forwarding::route(context, &request, Patience::Endless).await {
        Route::Answered(response) => return response,
        Route::Local(forward) => forward,
    };
    let deletions = request.deletions.iter().map(|asked| (&asked.name, user(&asked.name, asked.mechanism).map(|(user, _)| (user, None))));
    let mut by_user: BTreeMap<&String, Result<Change, Refusal>> = BTreeMap::new();
    for (name, change) in deletions.chain(request.upsertions.iter().map(|asked| (&asked.name, upsertion(asked)))) {
        let repeated = Refusal::because(ErrorCode::DuplicateResource, &"the request changes this user more than once");
        let change = match by_user.remove(name) {
            Some(earlier) => earlier.and(change).and(Err(repeated)),
            None => change,
        };
        by_user.insert(name, change);
    }
    let changes: Vec<Change> = by_user.values().flatten().cloned().collect();
    let mut decided = async { forward?.alter_scram(changes).await }.await.map(Vec::into_iter);
    let results = by_user.into_iter().map(|(user, change)| {
        let result = change.and_then(|_| match &mut decided {
            Ok(results) => results.next().unwrap_or(Ok(())).map_err(|error| Refusal::because(ErrorCode::ResourceNotFound, &error)),
            Err(error) => Err(Refusal::from(*error)),
        });
        let (error_code, error_message) = result.err().map_or((0, None), |refusal| (refusal.error.code(), refusal.message));
        AlterUserScramCredentialsResult { user: user.clone(), error_code, error_message, ..Default::default() }
    });
    AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}

fn upsertion(asked: &ScramCredentialUpsertion) -> Result<Change, Refusal> {
    let (user, hash) = user(&asked.name, asked.mechanism)?;
    let iterations = u32::try_from(asked.iterations).unwrap_or(0);
    if !ITERATIONS.contains(&iterations) {
        return Err(unacceptable(format!("Too {} iterations", if iterations < *ITERATIONS.start() { "few" } else { "many" })));
    }
    if !(1..=MAX_SALT_BYTES).contains(&asked.salt.len()) {
        return Err(unacceptable(format!("the salt must have 1 to {MAX_SALT_BYTES} bytes")));
    }
    let (keys, salt) = (hash.keys(&asked.salted_password), asked.salt.to_vec().into());
    let (stored_key, server_key) = (keys.stored_key.into(), keys.server_key.into());
    Ok((user, Some(ScramCredential { salt, stored_key, server_key, iterations: asked.iterations })))
}

fn user(name: &str, mechanism: i8) -> Result<(ScramUser, Hash), Refusal> {
    if name.is_empty() {
        return Err(unacceptable("Username must not be empty".to_owned()));
    }
    let known = [(ScramMechanism::Sha256, Hash::Sha256), (ScramMechanism::Sha512, Hash::Sha512)];
    let found = known.into_iter().find(|(known, _)| *known as i8 == mechanism);
    let unknown = || Refusal::because(ErrorCode::UnsupportedSaslMechanism, &"Unknown SCRAM mechanism");
    found.map(|(mechanism, hash)| (ScramUser { name: name.to_owned(), mechanism }, hash)).ok_or_else(unknown)
}

fn unacceptable(reason: String) -> Refusal {
    Refusal::because(ErrorCode::UnacceptableCredential, &reason)
}
