//! The ACLs of an image, indexed by resource pattern and principal.
//!
//! Budget: finding the ACLs of one resource takes two map lookups, and one more for each distinct length of the prefixes. It allocates nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_config::acl::{AclSupport, NoEffect};
use milena_protocol::enums::{AclPatternType, AclResourceType};
use rpds::RedBlackTreeMapSync;

use super::{Acl, AclFilter, AclId};

/// The ACLs of one resource pattern, by principal and then by id.
type ByPrincipal = RedBlackTreeMapSync<String, Vec<(AclId, Arc<Acl>)>>;
type ByName = RedBlackTreeMapSync<String, ByPrincipal>;

/// All ACLs. A clone shares them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Acls {
    by_id: RedBlackTreeMapSync<AclId, Arc<Acl>>,
    by_type: RedBlackTreeMapSync<AclResourceType, Patterns>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Patterns {
    literal: ByName,
    prefixed: ByName,
    /// How many prefixed ACLs have a name of each length, in bytes.
    prefix_lengths: Arc<BTreeMap<usize, usize>>,
}

/// The ACLs that share a resource pattern. There is at least one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PatternAcls<'a>(&'a ByPrincipal);

impl<'a> PatternAcls<'a> {
    pub(crate) fn of_principal(self, principal: &str) -> impl Iterator<Item = &'a Acl> + use<'a> {
        self.0.get(principal).into_iter().flatten().map(|(_, acl)| &**acl)
    }
}

impl Acls {
    /// The number of ACLs.
    pub fn len(&self) -> usize {
        self.by_id.size()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The ACLs that match no client. `has_groups` says whether a listener reads the groups of its clients.
    pub fn without_effect(&self, has_groups: bool) -> impl Iterator<Item = (&Acl, NoEffect)> {
        let support = AclSupport { subnets: true, groups: has_groups };
        self.by_id.values().filter_map(move |acl| Some((&**acl, support.lacks_effect(&acl.principal, &acl.host, acl.named_topic())?)))
    }

    /// In the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = (AclId, &Arc<Acl>)> {
        self.by_id.iter().map(|(id, acl)| (*id, acl))
    }

    /// The ACLs that `filter` selects, in the order of their contents.
    pub fn matching(&self, filter: &AclFilter) -> Vec<(AclId, &Arc<Acl>)> {
        let is_exact = matches!(filter.pattern_type, AclPatternType::Literal | AclPatternType::Prefixed);
        let mut found: Vec<_> = match filter.resource_name.as_deref() {
            // Tools delete with one such filter per ACL, which must not scan all ACLs each.
            Some(name) if is_exact && filter.resource_type != AclResourceType::Any => {
                let pattern = self.pattern(filter.resource_type, filter.pattern_type, name);
                let entries: Vec<_> = match &filter.principal {
                    Some(principal) => pattern.and_then(|acls| acls.0.get(principal)).into_iter().collect(),
                    None => pattern.into_iter().flat_map(|acls| acls.0.values()).collect(),
                };
                entries.into_iter().flatten().map(|(id, acl)| (*id, acl)).filter(|(_, acl)| filter.matches(acl)).collect()
            }
            _ => self.iter().filter(|(_, acl)| filter.matches(acl)).collect(),
        };
        found.sort_by(|left, right| left.1.cmp(right.1));
        found
    }

    /// The patterns that apply to a resource.
    pub(crate) fn of_resource<'a>(&'a self, resource_type: AclResourceType, name: &'a str) -> impl Iterator<Item = PatternAcls<'a>> {
        self.by_type.get(&resource_type).into_iter().flat_map(move |patterns| {
            let literal = [name, "*"].into_iter().filter_map(|name| patterns.literal.get(name));
            let lengths = patterns.prefix_lengths.keys().take_while(move |length| **length <= name.len());
            let prefixed = lengths.filter_map(move |length| patterns.prefixed.get(name.get(..*length)?));
            literal.chain(prefixed).map(PatternAcls)
        })
    }

    /// Every pattern of a resource type.
    pub(crate) fn of_type(&self, resource_type: AclResourceType) -> impl Iterator<Item = PatternAcls<'_>> {
        let patterns = self.by_type.get(&resource_type).into_iter();
        patterns.flat_map(|patterns| patterns.literal.values().chain(patterns.prefixed.values())).map(PatternAcls)
    }

    pub fn contains(&self, acl: &Acl) -> bool {
        let pattern = self.pattern(acl.resource_type, acl.pattern_type, &acl.resource_name);
        pattern.is_some_and(|pattern| pattern.of_principal(&acl.principal).any(|known| known == acl))
    }

    /// Adds, replaces or, for `None`, removes the ACL with this id.
    pub(in crate::metadata) fn set(&mut self, id: AclId, acl: Option<&Acl>) {
        if let Some(old) = self.by_id.get(&id).cloned() {
            self.by_id.remove_mut(&id);
            self.edit(&old, |entries| entries.retain(|(other, _)| *other != id));
        }
        if let Some(acl) = acl {
            let shared = Arc::new(acl.clone());
            self.by_id.insert_mut(id, Arc::clone(&shared));
            self.edit(acl, |entries| entries.insert(entries.partition_point(|(other, _)| *other < id), (id, shared)));
        }
    }

    fn pattern(&self, resource_type: AclResourceType, pattern_type: AclPatternType, name: &str) -> Option<PatternAcls<'_>> {
        let patterns = self.by_type.get(&resource_type)?;
        let by_name = if pattern_type == AclPatternType::Prefixed { &patterns.prefixed } else { &patterns.literal };
        by_name.get(name).map(PatternAcls)
    }

    /// Changes the entries with the pattern and principal of `acl`. No empty map stays behind: it would count as an ACL on the resource.
    fn edit(&mut self, acl: &Acl, change: impl FnOnce(&mut Vec<(AclId, Arc<Acl>)>)) {
        let mut patterns = self.by_type.get(&acl.resource_type).cloned().unwrap_or_default();
        let is_prefixed = acl.pattern_type == AclPatternType::Prefixed;
        let by_name = if is_prefixed { &mut patterns.prefixed } else { &mut patterns.literal };
        let mut by_principal = by_name.get(&acl.resource_name).cloned().unwrap_or_default();
        let mut entries = by_principal.get(&acl.principal).cloned().unwrap_or_default();
        let before = entries.len();
        change(&mut entries);
        let after = entries.len();
        put(&mut by_principal, &acl.principal, Some(entries).filter(|entries| !entries.is_empty()));
        put(by_name, &acl.resource_name, Some(by_principal).filter(|by_principal| !by_principal.is_empty()));
        if is_prefixed {
            let (lengths, length) = (Arc::make_mut(&mut patterns.prefix_lengths), acl.resource_name.len());
            let count = lengths.remove(&length).unwrap_or(0) + after - before;
            lengths.extend((count > 0).then_some((length, count)));
        }
        put(&mut self.by_type, &acl.resource_type, Some(patterns).filter(|it| !it.literal.is_empty() || !it.prefixed.is_empty()));
    }
}

fn put<K: Ord + Clone, V>(map: &mut RedBlackTreeMapSync<K, V>, key: &K, value: Option<V>) {
    match value {
        Some(value) => map.insert_mut(key.clone(), value),
        None => _ = map.remove_mut(key),
    }
}
