//! How far the letters have been replayed: the offsets of one consumer group for each topic, origin and filter.

use std::collections::BTreeMap;

use milena_admin::partitions::Offsets;
use milena_client::admin::Admin;

use super::{Error, Origin, Selection};

/// Each origin costs a request, and any writer of the topic can invent origins.
pub(super) const MAX_ORIGINS: usize = 1000;

pub(super) struct Progress {
    admin: Admin,
    selection: Selection,
    /// The current ends of the topic.
    ends: Offsets,
    stored: BTreeMap<Origin, Offsets>,
}

impl Progress {
    pub(super) fn new(admin: Admin, selection: Selection, ends: Offsets) -> Self {
        Self { admin, selection, ends, stored: BTreeMap::new() }
    }

    /// The letters of `origin` before these offsets are done.
    pub(super) async fn of(&mut self, origin: &Origin) -> Result<&Offsets, Error> {
        if !self.stored.contains_key(origin) {
            if self.stored.len() == MAX_ORIGINS {
                return Err(Error::TooManyOrigins);
            }
            let group = group_name(&self.selection, origin);
            let committed = self.admin.list_group_offsets(&group).await.map_err(|error| Error::Progress { group, error })?;
            let mut offsets: Offsets = committed.into_iter().map(|(partition, committed)| (partition, committed.offset)).collect();
            // An offset beyond the end belongs to an earlier topic of this name.
            offsets.retain(|partition, offset| self.ends.get(partition).is_some_and(|end| *offset <= *end));
            self.stored.insert(origin.clone(), offsets);
        }
        Ok(&self.stored[origin])
    }

    /// Never moves the progress back. It commits every partition, so that none expires before the others.
    pub(super) async fn advance(&mut self, origin: &Origin, next: &Offsets) -> Result<(), Error> {
        let mut offsets = self.of(origin).await?.clone();
        for (partition, next) in next {
            offsets.entry(partition.clone()).and_modify(|offset| *offset = *next.max(offset)).or_insert(*next);
        }
        let group = group_name(&self.selection, origin);
        let results = self.admin.try_alter_group_offsets(&group, &offsets).await;
        results.and_then(|it| it.into_values().collect::<milena_client::Result<()>>()).map_err(|error| Error::Progress { group, error })?;
        self.stored.insert(origin.clone(), offsets);
        Ok(())
    }
}

/// No topic's name has a colon. The hash is FNV-1a, which must not change between releases.
fn group_name(selection: &Selection, origin: &Origin) -> String {
    let name = format!("dead-letters.{}:{}", selection.topic, origin.as_deref().unwrap_or_default());
    let Some(filter) = &selection.filter else { return name };
    let hash = filter.trim().bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3));
    format!("{name}:{hash:016x}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_the_groups_are_stable() {
        let selection = Selection { topic: "dead".to_owned(), ..Selection::default() };
        assert_eq!(group_name(&selection, &None), "dead-letters.dead:");
        let filtered = Selection { filter: Some(" a ".to_owned()), ..selection };
        assert_eq!(group_name(&filtered, &Some("orders".to_owned())), "dead-letters.dead:orders:af63dc4c8601ec8c");
    }
}
