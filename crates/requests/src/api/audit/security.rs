//! The audit events of the requests that change ACLs, credentials, tokens and quotas. Passwords, salts and HMACs are never recorded.

use milena_engine::metadata::{Image, QuotaEntity, QuotaPart};
use milena_node::runtime::refusal::Refusal;
use milena_protocol::enums::{AclOperation, AclPatternType, AclPermissionType, AclResourceType};
use milena_protocol::messages::alter_client_quotas_request::{AlterClientQuotasRequest, EntryData};
use milena_protocol::messages::alter_client_quotas_response::AlterClientQuotasResponse;
use milena_protocol::messages::alter_user_scram_credentials_request::AlterUserScramCredentialsRequest;
use milena_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResponse;
use milena_protocol::messages::create_acls_request::CreateAclsRequest;
use milena_protocol::messages::create_acls_response::CreateAclsResponse;
use milena_protocol::messages::create_delegation_token_request::CreateDelegationTokenRequest;
use milena_protocol::messages::create_delegation_token_response::CreateDelegationTokenResponse;
use milena_protocol::messages::delete_acls_request::DeleteAclsRequest;
use milena_protocol::messages::delete_acls_response::DeleteAclsResponse;
use milena_protocol::messages::expire_delegation_token_request::ExpireDelegationTokenRequest;
use milena_protocol::messages::expire_delegation_token_response::ExpireDelegationTokenResponse;
use milena_protocol::messages::renew_delegation_token_request::RenewDelegationTokenRequest;
use milena_protocol::messages::renew_delegation_token_response::RenewDelegationTokenResponse;
use milena_reports::audit::{Activity, Change, Resource};
use milena_support::ByInsert;
use serde_json::{Map, Value, json};

use super::{Audited, conclude_by_name, conclude_in_order, outcome};
use crate::api::context::Context;
use crate::api::denied::Denied;

/// An ACL, or a filter of them. `codes` are the resource type, pattern type, operation and permission.
fn acl(name: Option<&str>, principal: Option<&str>, host: Option<&str>, codes: [i8; 4]) -> (String, Value) {
    let described = json!({
        "resource_type": AclResourceType::from_wire(codes[0]).map(AclResourceType::name),
        "resource_name": name,
        "pattern_type": AclPatternType::from_wire(codes[1]).map(AclPatternType::name),
        "principal": principal,
        "host": host,
        "operation": AclOperation::from_wire(codes[2]).map(AclOperation::name),
        "permission": AclPermissionType::from_wire(codes[3]).map(AclPermissionType::name),
    });
    (name.unwrap_or("*").to_owned(), described)
}

impl Audited for CreateAclsRequest {
    type Response = CreateAclsResponse;

    fn change(&self, context: &Context<'_>) -> Option<Change> {
        let image = context.node.image();
        let resources = self.creations.iter().map(|it| {
            let codes = [it.resource_type, it.resource_pattern_type, it.operation, it.permission_type];
            let (name, new) = acl(Some(&it.resource_name), Some(&it.principal), Some(&it.host), codes);
            let exists = image.acls().contains(&crate::api::create_acls::from_wire(it));
            Resource::new("Acl", name).from(exists.then(|| new.clone()).into()).to(new)
        });
        Some(Change::new("CreateAcls", Activity::Create, resources.collect()))
    }

    fn conclude(response: &CreateAclsResponse, change: &mut Change) {
        conclude_in_order(change, response.results.iter().map(|result| result.error_code));
    }

    fn refused(self, version: i16, refusal: Refusal) -> CreateAclsResponse {
        self.denied(version, refusal)
    }
}

impl Audited for DeleteAclsRequest {
    type Response = DeleteAclsResponse;

    fn change(&self, _: &Context<'_>) -> Option<Change> {
        let resources = self.filters.iter().map(|it| {
            let codes = [it.resource_type_filter, it.pattern_type_filter, it.operation, it.permission_type];
            let (name, old) = acl(it.resource_name_filter.as_deref(), it.principal_filter.as_deref(), it.host_filter.as_deref(), codes);
            Resource::new("AclFilter", name).from(old)
        });
        Some(Change::new("DeleteAcls", Activity::Delete, resources.collect()))
    }

    fn conclude(response: &DeleteAclsResponse, change: &mut Change) {
        conclude_in_order(change, response.filter_results.iter().map(|result| result.error_code));
        for it in response.filter_results.iter().flat_map(|result| &result.matching_acls) {
            let codes = [it.resource_type, it.pattern_type, it.operation, it.permission_type];
            let (name, old) = acl(Some(&it.resource_name), Some(&it.principal), Some(&it.host), codes);
            change.resources.push(Resource::new("Acl", name).from(old));
        }
    }

    fn refused(self, version: i16, refusal: Refusal) -> DeleteAclsResponse {
        self.denied(version, refusal)
    }
}

impl Audited for AlterUserScramCredentialsRequest {
    type Response = AlterUserScramCredentialsResponse;

    fn change(&self, _: &Context<'_>) -> Option<Change> {
        let mechanism = |code: i8| ["unknown", "SCRAM-SHA-256", "SCRAM-SHA-512"].get(code.unsigned_abs() as usize).copied();
        let deletions =
            self.deletions.iter().map(|it| Resource::new("User", &it.name).from(json!({ "mechanism": mechanism(it.mechanism) })));
        let upsertions = self
            .upsertions
            .iter()
            .map(|it| Resource::new("User", &it.name).to(json!({ "mechanism": mechanism(it.mechanism), "iterations": it.iterations })));
        Some(Change::new("AlterUserScramCredentials", Activity::Update, deletions.chain(upsertions).collect()))
    }

    fn conclude(response: &AlterUserScramCredentialsResponse, change: &mut Change) {
        conclude_by_name(change, response.results.iter().map(|result| (&result.user, result.error_code)));
    }

    fn refused(self, version: i16, refusal: Refusal) -> Self::Response {
        self.denied(version, refusal)
    }
}

impl Audited for CreateDelegationTokenRequest {
    type Response = CreateDelegationTokenResponse;

    fn change(&self, context: &Context<'_>) -> Option<Change> {
        let named = self.owner_principal_name.as_deref().filter(|name| !name.is_empty());
        let owner = named.map_or_else(|| context.principal().to_string(), |name| format!("User:{name}"));
        let renewers: Vec<String> = self.renewers.iter().map(|it| format!("{}:{}", it.principal_type, it.principal_name)).collect();
        let token = Resource::new("DelegationToken", "").to(json!({ "owner": owner, "renewers": renewers }));
        Some(Change::new("CreateDelegationToken", Activity::Create, vec![token]))
    }

    fn conclude(response: &CreateDelegationTokenResponse, change: &mut Change) {
        change.outcome = outcome(response.error_code);
        change.resources.iter_mut().for_each(|token| token.name.clone_from(&response.token_id));
    }

    fn refused(self, _: i16, refusal: Refusal) -> CreateDelegationTokenResponse {
        CreateDelegationTokenResponse { error_code: refusal.error.code(), ..Default::default() }
    }
}

/// The token with `hmac`, whose name is empty if there is none.
fn token(context: &Context<'_>, hmac: &[u8]) -> Resource {
    let id = crate::api::delegation_tokens::find(context, hmac).unwrap_or_default();
    let old = context.node.image().delegation_token(&id).map(|token| json!({ "expires_at": token.expires_at.get() }));
    Resource::new("DelegationToken", id).from(old.into())
}

fn conclude_token(change: &mut Change, error_code: i16, expires_at: i64) {
    change.outcome = outcome(error_code);
    change.resources.iter_mut().filter(|_| error_code == 0).for_each(|token| token.new = json!({ "expires_at": expires_at }));
}

impl Audited for RenewDelegationTokenRequest {
    type Response = RenewDelegationTokenResponse;

    fn change(&self, context: &Context<'_>) -> Option<Change> {
        Some(Change::new("RenewDelegationToken", Activity::Update, vec![token(context, &self.hmac)]))
    }

    fn conclude(response: &RenewDelegationTokenResponse, change: &mut Change) {
        conclude_token(change, response.error_code, response.expiry_timestamp_ms);
    }

    fn refused(self, _: i16, refusal: Refusal) -> RenewDelegationTokenResponse {
        RenewDelegationTokenResponse { error_code: refusal.error.code(), ..Default::default() }
    }
}

impl Audited for ExpireDelegationTokenRequest {
    type Response = ExpireDelegationTokenResponse;

    fn change(&self, context: &Context<'_>) -> Option<Change> {
        Some(Change::new("ExpireDelegationToken", Activity::Delete, vec![token(context, &self.hmac)]))
    }

    fn conclude(response: &ExpireDelegationTokenResponse, change: &mut Change) {
        conclude_token(change, response.error_code, response.expiry_timestamp_ms);
    }

    fn refused(self, _: i16, refusal: Refusal) -> ExpireDelegationTokenResponse {
        ExpireDelegationTokenResponse { error_code: refusal.error.code(), ..Default::default() }
    }
}

/// Such as `client-id=<default>,user=alice`.
fn entity_name<'a>(parts: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> String {
    let mut parts: Vec<String> = parts.map(|(kind, name)| format!("{kind}={}", name.unwrap_or("<default>"))).collect();
    parts.sort();
    parts.join(",")
}

fn quota(image: &Image, entry: &EntryData) -> Resource {
    let parts = entry.entity.iter().map(|part| Some((QuotaPart::from_name(&part.entity_type)?, part.entity_name.clone())));
    let current = parts.collect::<Option<Vec<_>>>().map(QuotaEntity::by_insert).and_then(|parts| image.client_quotas(&parts));
    let (mut old, mut new) = (Map::new(), Map::new());
    for change in &entry.ops {
        old.insert(change.key.clone(), current.and_then(|quotas| quotas.get(&change.key)).map(|value| value.get()).into());
        new.insert(change.key.clone(), (!change.remove).then_some(change.value).into());
    }
    let name = entity_name(entry.entity.iter().map(|part| (part.entity_type.as_str(), part.entity_name.as_deref())));
    Resource::new("Quota", name).from(old.into()).to(new.into())
}

impl Audited for AlterClientQuotasRequest {
    type Response = AlterClientQuotasResponse;

    fn change(&self, context: &Context<'_>) -> Option<Change> {
        let image = context.node.image();
        (!self.validate_only)
            .then(|| Change::new("AlterClientQuotas", Activity::Update, self.entries.iter().map(|it| quota(&image, it)).collect()))
    }

    fn conclude(response: &AlterClientQuotasResponse, change: &mut Change) {
        let results = response.entries.iter().map(|entry| {
            (entity_name(entry.entity.iter().map(|part| (part.entity_type.as_str(), part.entity_name.as_deref()))), entry.error_code)
        });
        conclude_by_name(change, results);
    }

    fn refused(self, version: i16, refusal: Refusal) -> AlterClientQuotasResponse {
        self.denied(version, refusal)
    }
}
