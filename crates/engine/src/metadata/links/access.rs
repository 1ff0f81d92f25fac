//! Copies a source's quotas and group options, and its ACLs through `acls`. A link removes only the quotas that it has added.
//! From the first promotion on, it changes no quota, and reports the differences.

use std::collections::BTreeMap;

use milena_config::dynamic::Operation;
use milena_protocol::enums::{AclOperation, AclPatternType, AclPermissionType, AclResourceType};
use milena_protocol::records::cluster_metadata::access_control_entry_record::AccessControlEntryRecord;
use milena_support::ByInsert;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_128;

use super::stored::{self, FENCES, QUOTAS, Values};
use super::{Link, LinkNotice, LinkNoticeKind};
use crate::metadata::{Acl, ConfigChange, ConfigResource, Metadata, QuotaChange, QuotaEntity, QuotaPart, Record, quotas};

pub(super) const AFTER_PROMOTION: &str = "a link changes only its own topics after the first promotion";

/// A member is `None` if it is not copied, or could not be read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceAccess {
    pub acls: Option<Vec<SourceAcl>>,
    /// The topics that the link is about to create. Each one that the ACLs here would leave too open gets a notice of the kind `Topic`.
    #[serde(default)]
    pub new_topics: Vec<String>,
    pub quotas: Option<Vec<SourceQuota>>,
    /// The options that are set on each group.
    pub group_options: BTreeMap<String, BTreeMap<String, String>>,
}

/// An ACL with the protocol's numbers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceAcl {
    pub resource_type: i8,
    pub resource_name: String,
    pub pattern_type: i8,
    pub principal: String,
    pub host: String,
    pub operation: i8,
    pub permission_type: i8,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceQuota {
    /// By entity type; `None` is the default entity.
    pub entity: BTreeMap<String, Option<String>>,
    pub key: String,
    /// The bits of an `f64`.
    pub value: u64,
}

impl SourceAcl {
    /// The ACL that stops all writes to a topic of the source.
    pub fn fence(topic: &str) -> Self {
        Self {
            resource_type: AclResourceType::Topic.to_wire(),
            resource_name: topic.to_owned(),
            pattern_type: AclPatternType::Literal.to_wire(),
            principal: "User:*".to_owned(),
            host: "*".to_owned(),
            operation: AclOperation::Write.to_wire(),
            permission_type: AclPermissionType::Deny.to_wire(),
        }
    }

    /// Whether it applies to `topic`.
    pub fn covers(&self, topic: &str) -> bool {
        let is_prefixed = self.pattern_type == AclPatternType::Prefixed.to_wire();
        let name = self.resource_name.as_str();
        self.resource_type == AclResourceType::Topic.to_wire()
            && if is_prefixed { topic.starts_with(name) } else { name == "*" || name == topic }
    }

    pub(super) fn parse(&self) -> Result<Acl, String> {
        let Self { resource_type, resource_name, pattern_type, principal, host, operation, permission_type } = self.clone();
        let record = AccessControlEntryRecord {
            resource_type,
            resource_name,
            pattern_type,
            principal,
            host,
            operation,
            permission_type,
            ..AccessControlEntryRecord::default()
        };
        let acl = Acl::from_record(record).map_err(|error| error.to_string())?;
        acl.validate().map(|()| acl).map_err(|error| error.to_string())
    }
}

pub(super) type Copied = (Vec<Record>, Vec<LinkNotice>);

impl Metadata {
    pub(super) fn copy_access(&self, link: &Link, access: SourceAccess) -> Copied {
        let mut copied = Copied::default();
        access.acls.iter().for_each(|acls| self.copy_acls(link, acls, &access.new_topics, &mut copied));
        let gate = self.image.subnet_level_for(&copied.0);
        copied.0.splice(0..0, gate);
        access.quotas.iter().for_each(|quotas| self.copy_quotas(link, quotas, &mut copied));
        let settings = self.cluster_settings();
        for (group, options) in access.group_options {
            let change = ConfigChange::Each(options.into_iter().map(|(name, value)| (name, Operation::Set(value))).collect());
            match self.alter_one(&ConfigResource::group(&group), &change, &settings) {
                Ok(records) => copied.0.extend(records),
                Err(error) => {
                    copied.1.push(notice(LinkNoticeKind::Option, format!("the options of group {group:?} are not copied: {error}")))
                }
            }
        }
        copied
    }

    /// An equal ACL that the source had before is its operator's, and is still copied.
    pub(super) fn note_fences(&self, link: Link) -> Vec<Record> {
        let is_new =
            |fence: &SourceAcl| !self.image.is_link_fence(fence) && fence.parse().is_ok_and(|acl| !self.image.acls().contains(&acl));
        let fences = self.image.linked_topics(&link.name).into_iter().map(|linked| SourceAcl::fence(&linked.topic.name)).filter(is_new);
        let noted = fences.map(|fence| stored::set(&stored::resource(FENCES, ""), &fence.resource_name, ""));
        noted.chain(stored::link_records(&self.image, &Link { is_source_fenced: true, ..link })).collect()
    }

    fn copy_quotas(&self, link: &Link, source: &[SourceQuota], (records, notices): &mut Copied) {
        let (resource, mut owned) = (stored::resource(QUOTAS, &link.name), Values::new());
        let has_promoted_wave = self.has_promoted_wave(link);
        for SourceQuota { entity: named, key, value } in source {
            let entity: Option<QuotaEntity> = named
                .iter()
                .map(|(part, name)| Some((QuotaPart::from_name(part)?, name.clone())))
                .collect::<Option<Vec<_>>>()
                .map(ByInsert::by_insert);
            let change = [QuotaChange { key: key.clone(), value: Some(f64::from_bits(*value).into()) }];
            let altered = entity.ok_or_else(|| "unknown entity type".to_owned()).and_then(|entity| {
                let is_equal = self.image.client_quotas(&entity).and_then(|own| own.get(key)).copied() == change[0].value;
                let altered = quotas::alter(&self.image, &entity, &change).map_err(|error| error.to_string())?;
                owned.insert(quota_key(&entity, key), String::new());
                Ok(if is_equal { Vec::new() } else { altered })
            });
            match altered {
                Ok(altered) if has_promoted_wave && !altered.is_empty() => {
                    let message = format!("the quota {key} of {named:?} differs from the source's: {AFTER_PROMOTION}");
                    notices.push(notice(LinkNoticeKind::Quota, message));
                }
                Ok(altered) => records.extend(altered),
                Err(error) => notices.push(notice(LinkNoticeKind::Quota, format!("the quota {key} of {named:?} is not copied: {error}"))),
            }
        }
        if has_promoted_wave {
            return;
        }
        let was_owned = |key: &String| self.image.configs(&resource).is_some_and(|before| before.contains_key(key));
        for (entity, values) in self.image.all_client_quotas() {
            let removed =
                values.keys().filter(|key| Some(quota_key(entity, key)).is_some_and(|key| was_owned(&key) && !owned.contains_key(&key)));
            records.extend(removed.map(|key| Record::ClientQuota { entity: entity.clone(), key: key.clone(), value: None }));
        }
        records.extend(stored::replace(&self.image, &resource, &owned));
    }
}

pub(super) fn notice(kind: LinkNoticeKind, message: String) -> LinkNotice {
    LinkNotice { kind, subject: String::new(), message }
}

/// It is stored, so it must not change.
fn quota_key(entity: &QuotaEntity, key: &str) -> String {
    // An entity's name is never empty.
    let parts = entity.iter().flat_map(|(part, name)| [part.name(), name.as_deref().unwrap_or_default()]);
    format!("{:032x}", hash(parts.chain([key]).map(str::as_bytes)))
}

pub(super) fn hash<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u128 {
    XxHash3_128::oneshot(&parts.into_iter().flat_map(|part| part.iter().copied().chain([0xff])).collect::<Vec<u8>>())
}
