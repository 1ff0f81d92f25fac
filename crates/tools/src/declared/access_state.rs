//! Reads the users, ACLs and quotas that a cluster has.

use std::collections::{BTreeMap, BTreeSet};

use milena_client::ErrorCode;
use milena_client::admin::{Acl, AclFilter, Admin, QuotaEntity, QuotaMatch, ScramCredential};
use milena_support::{ByInsert, CollectByInsert};

use super::access::{ALL_USERS, USER_PREFIX};
use crate::failure::Result;

const USER_ENTITY: &str = "user";

/// The maps are by principal, such as `User:alice`.
#[derive(Debug, Default)]
pub(super) struct AccessState {
    /// `None` if the cluster has no authorizer.
    pub(super) acls: Option<BTreeSet<Acl>>,
    pub(super) credentials: BTreeMap<String, Vec<ScramCredential>>,
    /// Those that apply to a user whatever its client ID. `User:*` has the default.
    pub(super) quotas: BTreeMap<String, BTreeMap<String, f64>>,
}

impl AccessState {
    pub(super) async fn read(admin: &Admin) -> Result<Self> {
        Self::read_with(admin, admin.describe_scram_credentials(None).await?).await
    }

    /// `credentials` are by user name.
    pub(super) async fn read_with(admin: &Admin, credentials: BTreeMap<String, Vec<ScramCredential>>) -> Result<Self> {
        let acls = match admin.describe_acls(&AclFilter::any()).await {
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => None,
            acls => Some(acls?.into_iter().collect_by_insert()),
        };
        let credentials = credentials.into_iter().map(|(name, all)| (format!("{USER_PREFIX}{name}"), all)).collect_by_insert();
        let quotas = admin.describe_client_quotas(&[(USER_ENTITY.to_owned(), QuotaMatch::Any)]).await?;
        let principal =
            |entity: QuotaEntity| entity.into_values().flatten().next().map_or(ALL_USERS.to_owned(), |name| format!("{USER_PREFIX}{name}"));
        let quotas = quotas.into_iter().map(|(entity, quotas)| (principal(entity), quotas)).collect_by_insert();
        Ok(Self { acls, credentials, quotas })
    }
}

pub(super) fn user_of(principal: &str) -> &str {
    principal.strip_prefix(USER_PREFIX).unwrap_or(principal)
}

pub(super) fn quota_entity(principal: &str) -> QuotaEntity {
    QuotaEntity::by_insert([(USER_ENTITY.to_owned(), (principal != ALL_USERS).then(|| user_of(principal).to_owned()))])
}
