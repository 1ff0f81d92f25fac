//! Access control lists: what an ACL is, and how the controller creates and deletes them. `crate::authorizer` applies them.
//!
//! Source: KIP-11, KIP-140, KIP-290, KIP-801.

mod filter;
mod index;
mod subnets;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use milena_protocol::enums::{AclOperation, AclPatternType, AclPermissionType, AclResourceType};
use milena_protocol::records::cluster_metadata::access_control_entry_record::AccessControlEntryRecord;

pub use self::filter::AclFilter;
pub use self::index::Acls;
use crate::metadata::configs::MAX_TEXT;
use crate::metadata::{EntryError, Metadata, Record, Reply};

/// The name of the one cluster resource.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// The most ACLs that one request may create or delete, as in Kafka.
const MAX_ACL_CHANGES: usize = 10_000;
/// The most filters in one request. The controller compares each with every ACL.
const MAX_ACL_FILTERS: usize = 10_000;

/// Names an ACL in the metadata log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclId(pub [u8; 16]);

/// Allows or denies one operation on the resources that match a pattern.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    pub resource_type: AclResourceType,
    /// With a literal pattern, `*` stands for every resource of the type.
    pub resource_name: String,
    pub pattern_type: AclPatternType,
    /// `type:name`; `User:*` stands for every principal.
    pub principal: String,
    /// An IP address, a subnet, or `*`.
    pub host: String,
    pub operation: AclOperation,
    pub permission: AclPermissionType,
}

/// Why an ACL or a filter is refused. Nothing is changed for it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AclError {
    #[error("{value} is not a valid {field} here")]
    Invalid { field: &'static str, value: &'static str },
    #[error("the resource name is empty")]
    EmptyName,
    #[error("the cluster resource is named {CLUSTER_NAME}")]
    ClusterName,
    #[error("a principal has the form type:name, for example User:alice")]
    Principal,
    #[error("a name of {length} bytes exceeds the limit of {MAX_TEXT}")]
    TooLong { length: usize },
    #[error("one request may create or delete at most {MAX_ACL_CHANGES} ACLs; split it")]
    TooManyChanges,
    #[error("one request may have at most {MAX_ACL_FILTERS} filters; split it")]
    TooManyFilters,
}

impl fmt::Display for Acl {
    /// Escapes the names, which clients choose.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { principal, host, permission, operation, resource_type, resource_name, .. } = self;
        let prefixed = if self.pattern_type == AclPatternType::Prefixed { " prefix" } else { "" };
        write!(f, "the ACL of {principal:?}")?;
        if host != "*" {
            write!(f, " from {host:?}")?;
        }
        write!(f, " ({permission:?} {operation:?} on {resource_type:?}{prefixed} {resource_name:?})")
    }
}

impl Acl {
    /// Refuses the values that only filters may have, and ACLs that are malformed.
    pub fn validate(&self) -> Result<(), AclError> {
        self.check_enums()?;
        if let Some(text) = [&self.resource_name, &self.principal, &self.host].into_iter().find(|text| text.len() > MAX_TEXT) {
            return Err(AclError::TooLong { length: text.len() });
        }
        if self.resource_name.is_empty() {
            return Err(AclError::EmptyName);
        }
        if self.resource_type == AclResourceType::Cluster && self.resource_name != CLUSTER_NAME {
            return Err(AclError::ClusterName);
        }
        if self.principal.contains(':') { Ok(()) } else { Err(AclError::Principal) }
    }

    /// Its name or prefix, if it applies to some topics only.
    fn named_topic(&self) -> Option<&str> {
        let is_wildcard = self.pattern_type == AclPatternType::Literal && self.resource_name == "*";
        (self.resource_type == AclResourceType::Topic && !is_wildcard).then_some(&self.resource_name)
    }

    fn check_enums(&self) -> Result<(), AclError> {
        let (field, value) = if matches!(self.resource_type, AclResourceType::Unknown | AclResourceType::Any) {
            ("resource type", self.resource_type.name())
        } else if !matches!(self.pattern_type, AclPatternType::Literal | AclPatternType::Prefixed) {
            ("pattern type", self.pattern_type.name())
        } else if matches!(self.operation, AclOperation::Unknown | AclOperation::Any) {
            ("operation", self.operation.name())
        } else if !matches!(self.permission, AclPermissionType::Allow | AclPermissionType::Deny) {
            ("permission type", self.permission.name())
        } else {
            return Ok(());
        };
        Err(AclError::Invalid { field, value })
    }

    pub(super) fn to_record(&self, id: AclId) -> AccessControlEntryRecord {
        AccessControlEntryRecord {
            id: milena_protocol::Uuid(id.0),
            resource_type: self.resource_type.to_wire(),
            resource_name: self.resource_name.clone(),
            pattern_type: self.pattern_type.to_wire(),
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: self.operation.to_wire(),
            permission_type: self.permission.to_wire(),
            ..AccessControlEntryRecord::default()
        }
    }

    /// An entry that this build cannot interpret is an error, because ignoring a DENY would open a resource.
    pub(super) fn from_record(record: AccessControlEntryRecord) -> Result<Self, EntryError> {
        let unknown = |field, number: i8| EntryError::UnknownNumber { field, number: number.into() };
        let AccessControlEntryRecord { resource_type, pattern_type, operation, permission_type, .. } = record;
        let acl = Self {
            resource_type: AclResourceType::from_wire(resource_type).ok_or(unknown("the resource type of an ACL", resource_type))?,
            resource_name: record.resource_name,
            pattern_type: AclPatternType::from_wire(pattern_type).ok_or(unknown("the pattern type of an ACL", pattern_type))?,
            principal: record.principal,
            host: record.host,
            operation: AclOperation::from_wire(operation).ok_or(unknown("the operation of an ACL", operation))?,
            permission: AclPermissionType::from_wire(permission_type).ok_or(unknown("the permission of an ACL", permission_type))?,
        };
        acl.check_enums().map_err(|_| EntryError::UnknownKind)?;
        Ok(acl)
    }
}

impl Metadata {
    /// One result per ACL, in the order asked. An ACL that exists already is a success without a record.
    pub(super) fn create_acls(&self, asked: Vec<(AclId, Acl)>) -> (Vec<Record>, Reply) {
        if asked.len() > MAX_ACL_CHANGES {
            return (vec![], Reply::CreateAcls(vec![Err(AclError::TooManyChanges); asked.len()]));
        }
        let mut new = BTreeMap::new();
        let results = asked.into_iter().map(|(id, acl)| {
            acl.validate()?;
            if !self.image.acls().contains(&acl) {
                new.entry(acl).or_insert(id);
            }
            Ok(())
        });
        let reply = Reply::CreateAcls(results.collect());
        let records: Vec<Record> = new.into_iter().map(|(acl, id)| Record::Acl { id, acl: Some(acl) }).collect();
        (self.image.subnet_level_for(&records).into_iter().chain(records).collect(), reply)
    }

    /// One result per filter, in the order asked. An ACL that several filters match is listed for each, and counts as often.
    pub(super) fn delete_acls(&self, filters: &[AclFilter]) -> (Vec<Record>, Reply) {
        if filters.len() > MAX_ACL_FILTERS {
            return (vec![], Reply::DeleteAcls(vec![Err(AclError::TooManyFilters); filters.len()]));
        }
        let (mut ids, mut left) = (vec![], MAX_ACL_CHANGES);
        let results = filters.iter().map(|filter| {
            filter.validate()?;
            let matched = self.image.acls().matching(filter);
            left = left.checked_sub(matched.len()).ok_or(AclError::TooManyChanges)?;
            ids.extend(matched.iter().map(|(id, _)| *id));
            Ok(matched.into_iter().map(|(_, acl)| Arc::clone(acl)).collect())
        });
        let reply = Reply::DeleteAcls(results.collect());
        ids.sort_unstable();
        ids.dedup();
        (ids.into_iter().map(|id| Record::Acl { id, acl: None }).collect(), reply)
    }
}
