//! The results of calls that change several items, which the compiler does not let a program ignore.

use std::collections::{BTreeMap, btree_map};
use std::fmt::Debug;
use std::ops::{Deref, DerefMut};

use milena_support::ByInsert;

use super::{Admin, Each, TopicDescription};
use crate::{Error, ErrorKind, Result};

/// One result for each item of a change. It dereferences to the map of results, and iterates over it.
#[derive(Debug, Clone)]
#[must_use = "the request succeeded, but its items may have failed; call `all`, or check each result"]
pub struct ItemResults<K, V>(pub(super) Each<K, V>);

impl<K: Ord + Debug, V> ItemResults<K, V> {
    /// The values if every item succeeded, or else the first failure, which names its item. The other items are not rolled back.
    pub fn all(self) -> Result<BTreeMap<K, V>> {
        let named = |(item, result): (K, Result<V>)| match result {
            Ok(value) => Ok((item, value)),
            Err(error) => Err(error.context(format_args!("{item:?}"))),
        };
        self.0.into_iter().map(named).collect::<Result<Vec<_>>>().map(ByInsert::by_insert)
    }
}

impl<K, V> ItemResults<K, V> {
    /// The map of results.
    pub fn into_map(self) -> Each<K, V> {
        self.0
    }

    /// The results, in the order of their items.
    pub fn into_values(self) -> btree_map::IntoValues<K, Result<V>> {
        self.0.into_values()
    }
}

impl<K, V> Deref for ItemResults<K, V> {
    type Target = Each<K, V>;

    fn deref(&self) -> &Each<K, V> {
        &self.0
    }
}

impl<K, V> DerefMut for ItemResults<K, V> {
    fn deref_mut(&mut self) -> &mut Each<K, V> {
        &mut self.0
    }
}

impl<K, V> IntoIterator for ItemResults<K, V> {
    type Item = (K, Result<V>);
    type IntoIter = btree_map::IntoIter<K, Result<V>>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a, K, V> IntoIterator for &'a ItemResults<K, V> {
    type Item = (&'a K, &'a Result<V>);
    type IntoIter = btree_map::Iter<'a, K, Result<V>>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

/// The calls that take a list of names, for one name.
impl Admin {
    /// Like [`describe_topics`](Self::describe_topics), for one topic.
    pub async fn describe_topic(&self, name: &str) -> Result<TopicDescription> {
        result_of(name, self.describe_topics(&[name.to_owned()]).await?)
    }

    /// Like [`try_delete_topics`](Self::try_delete_topics), for one topic.
    pub async fn delete_topic(&self, name: &str) -> Result<()> {
        result_of(name, self.try_delete_topics(&[name.to_owned()]).await?.0)
    }

    /// Like [`try_fence_producers`](Self::try_fence_producers), for one transactional ID.
    pub async fn fence_producer(&self, id: &str) -> Result<()> {
        result_of(id, self.try_fence_producers(&[id.to_owned()]).await?.0)
    }
}

fn result_of<V>(name: &str, mut results: Each<String, V>) -> Result<V> {
    results.remove(name).unwrap_or_else(|| Err(Error::new(ErrorKind::Protocol, format!("the response has no result for {name}"))))
}
