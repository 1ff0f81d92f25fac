//! DescribeUserScramCredentials (50): lists the mechanisms and iteration counts of users, never salts or keys.
//!
//! Behaviour
//! - A null or empty list means all users.
//! - A user without credentials: RESOURCE_NOT_FOUND. One that is named twice: a single DUPLICATE_RESOURCE.
//!
//! Source: KIP-554.

use std::collections::BTreeMap;

use milena_engine::metadata::{ScramMechanism, ScramUser};
use milena_protocol::ErrorCode;
use milena_protocol::messages::describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest;
use milena_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResponse, DescribeUserScramCredentialsResult,
};

use crate::api::context::Context;

pub(super) async fn handle(context: &Context<'_>, request: DescribeUserScramCredentialsRequest) -> DescribeUserScramCredentialsResponse {
    let image = context.node.image();
    let mut is_repeated: BTreeMap<String, bool> = BTreeMap::new();
    for user in request.users.into_iter().flatten() {
        is_repeated.entry(user.name).and_modify(|repeated| *repeated = true).or_default();
    }
    if is_repeated.is_empty() {
        is_repeated.extend(image.scram_credentials().map(|(user, _)| (user.name.clone(), false)));
    }
    let describe = |(user, is_repeated): (String, bool)| {
        let info = |mechanism| {
            let iterations = image.scram_credential(&ScramUser { name: user.clone(), mechanism })?.iterations;
            Some(CredentialInfo { mechanism: mechanism as i8, iterations, ..Default::default() })
        };
        let found: Vec<_> = [ScramMechanism::Sha256, ScramMechanism::Sha512].into_iter().filter_map(info).collect();
        let (error, message, credential_infos) = match (is_repeated, found.is_empty()) {
            (true, _) => (
                ErrorCode::DuplicateResource,
                Some("Cannot describe SCRAM credentials for the same user twice in a single request"),
                Vec::new(),
            ),
            (false, true) => (ErrorCode::ResourceNotFound, Some("Attempt to describe a user credential that does not exist"), found),
            (false, false) => (ErrorCode::None, None, found),
        };
        let (error_code, error_message) = (error.code(), message.map(|message| format!("{message}: {user}")));
        DescribeUserScramCredentialsResult { user, error_code, error_message, credential_infos, ..Default::default() }
    };
    DescribeUserScramCredentialsResponse {
        error_message: None,
        results: is_repeated.into_iter().map(describe).collect(),
        ..Default::default()
    }
}
