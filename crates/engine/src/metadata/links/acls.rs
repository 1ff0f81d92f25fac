//! Reconciles this cluster's ACLs with those of a link's source, by the topics that they cover.
//!
//! An ACL that covers a link's copies must be in both clusters, or the link reports it. An ACL that covers a promoted topic is never
//! added or removed, because operators close those topics in the source. Once a wave serves clients here, the ACLs of other
//! kinds of resource belong to this cluster's operator, and a link only reports their differences.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::enums::{AclPatternType, AclPermissionType, AclResourceType};
use milena_support::{ByInsert, CollectByInsert};

use super::access::{AFTER_PROMOTION, Copied, hash, notice};
use super::stored::{self, SHARED_ACLS, Values};
use super::{Link, LinkNotice, LinkNoticeKind, SourceAcl};
use crate::metadata::{Acl, AclId, Image, Metadata, Record, is_internal};

/// What a topic of this cluster is to a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Copy,
    /// A copy that another link makes from the same source.
    OtherCopy,
    /// A former copy, which clients may write to.
    Promoted,
    Own,
}

struct Topics<'a>(BTreeMap<&'a str, Role>);

impl<'a> Topics<'a> {
    fn of(image: &'a Image, link: &Link, same_source: &BTreeSet<String>) -> Self {
        let topics = image.topics().filter(|topic| !is_internal(&topic.name)).map(|topic| {
            let role = match image.unfinished_link_of(&topic.name) {
                Some(name) if name == link.name => Role::Copy,
                Some(name) if same_source.contains(name) => Role::OtherCopy,
                None if image.was_linked(topic.id) => Role::Promoted,
                Some(_) | None => Role::Own,
            };
            (&*topic.name, role)
        });
        Self(topics.collect_by_insert())
    }

    /// A topic with `role` that `acl` applies to.
    fn covered(&self, acl: &Acl, role: Role) -> Option<&'a str> {
        let name = acl.resource_name.as_str();
        let prefix = match (acl.resource_type, acl.pattern_type) {
            (AclResourceType::Topic, AclPatternType::Prefixed) => name,
            (AclResourceType::Topic, _) if name == "*" => "",
            (AclResourceType::Topic, _) => return self.0.get_key_value(name).filter(|(_, it)| **it == role).map(|(name, _)| *name),
            _ => return None,
        };
        let from_prefix = self.0.range::<str, _>((std::ops::Bound::Included(prefix), std::ops::Bound::Unbounded));
        from_prefix.take_while(|(name, _)| name.starts_with(prefix)).find(|(_, it)| **it == role).map(|(name, _)| *name)
    }
}

/// Where an ACL of this cluster has come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// A link from the same source has copied it.
    RunningLink,
    EndedLink,
    /// It was added here, and the source has had it too, as after the reversal of a link.
    Shared,
    Own,
}

/// What to do about an ACL that only one of the clusters has.
enum Action {
    Apply,
    Leave,
    Report(String),
}

impl Metadata {
    /// Whether topics from the source of `link` are writable here.
    pub(super) fn has_promoted_wave(&self, link: &Link) -> bool {
        let (image, same_source) = (&self.image, self.image.links_from(&link.spec.source_cluster_id));
        same_source.iter().any(|name| image.link(name).is_none_or(|other| other.state.is_finished()))
            && Topics::of(image, link, &same_source).0.values().any(|role| *role == Role::Promoted)
    }

    pub(super) fn copy_acls(&self, link: &Link, acls: &[SourceAcl], new_topics: &[String], (records, notices): &mut Copied) {
        let image = &self.image;
        let mut report = |message: String| notices.push(notice(LinkNoticeKind::Acl, message));
        let mut wanted = BTreeSet::new();
        for source in acls.iter().filter(|acl| !image.is_link_fence(acl)) {
            match source.parse() {
                Ok(acl) => drop(wanted.insert(acl)),
                Err(error) => report(format!("the ACL of {:?} on {:?} is not copied: {error}", source.principal, source.resource_name)),
            }
        }
        let same_source = image.links_from(&link.spec.source_cluster_id);
        let topics = Topics::of(image, link, &same_source);
        let earlier_fences =
            acls.iter().filter(|acl| image.is_link_fence(acl) && !link.is_source_fenced).filter_map(|acl| acl.parse().ok());
        for acl in earlier_fences.filter(|acl| topics.covered(acl, Role::Copy).is_some() && !image.acls().contains(acl)) {
            report(format!("{acl} is not copied, because it looks like the fence of an earlier link; add it here if it is yours"));
        }
        let mut too_open = Vec::new();
        let has_promoted_wave = self.has_promoted_wave(link);
        let within_wave = |acl: &Acl, action: Action| match action {
            Action::Apply if has_promoted_wave && acl.resource_type != AclResourceType::Topic => Action::Report(AFTER_PROMOTION.to_owned()),
            action => action,
        };
        let (resource, mut shared) = (stored::resource(SHARED_ACLS, &link.name), Values::new());
        for (id, acl) in image.acls().iter() {
            let copier = same_source.iter().find(|name| id == acl_id(name, acl));
            let key = format!("{:032x}", u128::from_be_bytes(acl_id(&link.name, acl).0));
            let was_shared = image.configs(&resource).is_some_and(|before| before.contains_key(&key));
            let origin = match copier {
                Some(name) if image.link(name).is_some_and(|copier| !copier.state.is_finished()) => Origin::RunningLink,
                Some(_) => Origin::EndedLink,
                None if was_shared || wanted.contains(&**acl) => Origin::Shared,
                None => Origin::Own,
            };
            if origin == Origin::Shared && acl.resource_type != AclResourceType::Topic {
                shared.insert(key, String::new());
            }
            if wanted.contains(&**acl) {
                continue;
            }
            let action = within_wave(acl, when_revoked(&topics, acl, origin));
            if !matches!(action, Action::Apply) && copier.is_some() && acl.permission == AclPermissionType::Allow {
                too_open.push(Acl::clone(acl));
            }
            match action {
                Action::Apply => records.push(Record::Acl { id, acl: None }),
                Action::Leave => {}
                Action::Report(cause) => report(format!("{acl} is not in the source, {cause}; delete it here if it was revoked")),
            }
        }
        records.extend(stored::replace(image, &resource, &shared));
        for acl in wanted.into_iter().filter(|acl| !image.acls().contains(acl)) {
            let action = within_wave(&acl, when_added(&topics, &acl));
            if !matches!(action, Action::Apply) && acl.permission == AclPermissionType::Deny {
                too_open.push(acl.clone());
            }
            match action {
                Action::Apply => records.push(Record::Acl { id: acl_id(&link.name, &acl), acl: Some(acl) }),
                Action::Leave => {}
                Action::Report(cause) => report(format!("{acl} is not copied: {cause}; add it here if you want that")),
            }
        }
        notices.extend(new_topics.iter().filter_map(|topic| held_back(topic, &too_open)));
    }
}

/// `too_open` are the revoked grants that stay here, and the denials that are not copied.
fn held_back(topic: &str, too_open: &[Acl]) -> Option<LinkNotice> {
    let new = Topics(BTreeMap::by_insert([(topic, Role::Copy)]));
    let acl = too_open.iter().find(|acl| new.covered(acl, Role::Copy).is_some())?;
    let message = format!("topic {topic} is not copied until both clusters agree on {acl}, which also applies to a promoted topic");
    Some(LinkNotice { kind: LinkNoticeKind::Topic, subject: topic.to_owned(), message })
}

fn when_revoked(topics: &Topics<'_>, acl: &Acl, origin: Origin) -> Action {
    if acl.resource_type != AclResourceType::Topic {
        return match origin {
            Origin::RunningLink => Action::Apply,
            Origin::EndedLink => Action::Report("but an application that has moved here may need it".to_owned()),
            Origin::Shared => Action::Report("which had it earlier".to_owned()),
            Origin::Own => Action::Leave,
        };
    }
    if matches!(origin, Origin::RunningLink | Origin::EndedLink) && topics.covered(acl, Role::Promoted).is_none() {
        return Action::Apply;
    }
    topics.covered(acl, Role::Copy).map_or(Action::Leave, |topic| Action::Report(format!("but applies to the linked topic {topic}")))
}

fn when_added(topics: &Topics<'_>, acl: &Acl) -> Action {
    if let Some(promoted) = topics.covered(acl, Role::Promoted) {
        let cause = format!("it would also apply to {promoted}, which has been promoted");
        return if topics.covered(acl, Role::Copy).is_some() { Action::Report(cause) } else { Action::Leave };
    }
    match topics.covered(acl, Role::Own) {
        Some(own) if acl.permission == AclPermissionType::Allow => {
            Action::Report(format!("it would also grant access to {own}, which is not linked"))
        }
        Some(own) if own == acl.resource_name && acl.pattern_type == AclPatternType::Literal => Action::Leave,
        Some(_) | None => Action::Apply,
    }
}

/// Derived from the contents, so that a link recognizes copied ACLs. It is stored, so it must not change.
fn acl_id(link: &str, acl: &Acl) -> AclId {
    let numbers = [acl.resource_type.to_wire(), acl.pattern_type.to_wire(), acl.operation.to_wire(), acl.permission.to_wire()];
    let numbers = numbers.map(i8::cast_unsigned);
    AclId(hash([link.as_bytes(), &numbers, acl.resource_name.as_bytes(), acl.principal.as_bytes(), acl.host.as_bytes()]).to_be_bytes())
}
