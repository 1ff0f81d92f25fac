//! Client quotas, and the SCRAM credentials that are described together with a user's quotas.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::collections::BTreeMap;

use milena_protocol::ErrorCode;
use milena_protocol::enums::{QuotaMatchType, ScramMechanism};
use milena_protocol::messages::alter_client_quotas_request::{AlterClientQuotasRequest, EntityData, EntryData, OpData};
use milena_protocol::messages::describe_client_quotas_request::{ComponentData, DescribeClientQuotasRequest};
use milena_protocol::messages::describe_user_scram_credentials_request::{DescribeUserScramCredentialsRequest, UserName};
use milena_support::CollectByInsert;

use super::Admin;
use super::routing::{check, missing};
use crate::Result;
use crate::cluster::Target;

/// What a quota applies to: a name for each entity type (`user`, `client-id` or `ip`), where `None` is the type's default.
pub type QuotaEntity = BTreeMap<String, Option<String>>;

/// Which names of an entity type to describe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QuotaMatch {
    Name(String),
    Default,
    /// Every name, and the default.
    Any,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScramCredential {
    /// `SCRAM-SHA-256` or `SCRAM-SHA-512`.
    pub mechanism: String,
    pub iterations: i32,
}

impl Admin {
    /// The quotas of the entities that consist of exactly the entity types in `filter`.
    pub async fn describe_client_quotas(&self, filter: &[(String, QuotaMatch)]) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>> {
        let components = filter.iter().map(|(entity_type, matching)| {
            let (kind, name) = match matching {
                QuotaMatch::Name(name) => (QuotaMatchType::Exact, Some(name.clone())),
                QuotaMatch::Default => (QuotaMatchType::Default, None),
                QuotaMatch::Any => (QuotaMatchType::Specified, None),
            };
            ComponentData { entity_type: entity_type.clone(), match_type: kind.to_wire(), r#match: name, ..Default::default() }
        });
        let request = DescribeClientQuotasRequest { components: components.collect(), strict: true, ..Default::default() };
        let response = self.call(&Target::Any, request, Ok).await?;
        check(response.error_code, response.error_message.as_deref())?;
        let entries = response.entries.unwrap_or_default().into_iter().map(|entry| {
            let entity = entry.entity.into_iter().map(|part| (part.entity_type, part.entity_name)).collect_by_insert();
            (entity, entry.values.into_iter().map(|quota| (quota.key, quota.value)).collect_by_insert())
        });
        Ok(entries.collect_by_insert())
    }

    /// Sets quotas of one entity. `None` removes a quota.
    pub async fn alter_client_quotas(&self, entity: &QuotaEntity, quotas: &BTreeMap<String, Option<f64>>) -> Result<()> {
        let parts =
            entity.clone().into_iter().map(|(entity_type, entity_name)| EntityData { entity_type, entity_name, ..Default::default() });
        let ops = quotas.iter().map(|(key, value)| OpData {
            key: key.clone(),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
            ..Default::default()
        });
        let entries = vec![EntryData { entity: parts.collect(), ops: ops.collect(), ..Default::default() }];
        self.call(&Target::Controller, AlterClientQuotasRequest { entries, ..Default::default() }, |response| {
            let entry = response.entries.first().ok_or_else(|| missing(&"the quota entity"))?;
            check(entry.error_code, entry.error_message.as_deref())
        })
        .await
    }

    /// The SCRAM credentials of `user`, or of all users. Users without any are absent.
    pub async fn describe_scram_credentials(&self, user: Option<&str>) -> Result<BTreeMap<String, Vec<ScramCredential>>> {
        let users = user.map(|name| vec![UserName { name: name.to_owned(), ..Default::default() }]);
        let response = self.call(&Target::Any, DescribeUserScramCredentialsRequest { users, ..Default::default() }, Ok).await?;
        check(response.error_code, response.error_message.as_deref())?;
        let mut credentials = BTreeMap::new();
        for result in response.results.into_iter().filter(|result| result.error_code != ErrorCode::ResourceNotFound.code()) {
            check(result.error_code, result.error_message.as_deref())?;
            let described = result.credential_infos.iter().map(|info| ScramCredential {
                mechanism: ScramMechanism::from_wire(info.mechanism).unwrap_or(ScramMechanism::Unknown).name().replace('_', "-"),
                iterations: info.iterations,
            });
            credentials.insert(result.user, described.collect());
        }
        Ok(credentials)
    }
}
