//! With `faithful.copy`, gives each table a topic that differs from every other table's in more than case.
//!
//! A table keeps the topic that it has had before the option was set, so the offset has the topics that do not follow from their names.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use milena_connect_api::support::stable_hash;

use super::table::{MAX_TOPIC_BYTES, TableName};

/// An underscore and eight hexadecimal digits.
const SUFFIX_BYTES: usize = 9;

pub(super) type StoredTopics = Vec<(TableName, String)>;

#[derive(Debug, Default)]
pub(super) struct Topics {
    assigned: BTreeMap<TableName, String>,
    /// The topics in lower case.
    taken: BTreeSet<String>,
    irregular: BTreeSet<TableName>,
}

impl Topics {
    /// `copied` are the tables that have records, and `plain` joins a namespace and a name to a topic without the option.
    ///
    /// Also returns the tables whose records have shared a topic.
    pub(super) fn restore<'a>(
        stored: StoredTopics,
        copied: impl Iterator<Item = &'a TableName>,
        plain: impl Fn(&[&str]) -> String,
    ) -> (Self, Vec<TableName>) {
        let mut topics = Self::default();
        stored.into_iter().for_each(|(table, topic)| topics.insert(&table, topic, &plain));
        let mut owners = BTreeMap::new();
        let mut mixed = Vec::new();
        for table in copied {
            if topics.assigned.contains_key(table) {
                continue;
            }
            let topic = plain(&[&table.namespace, &table.table]);
            match owners.get(&topic) {
                Some(owner) => mixed.extend([TableName::clone(owner), table.clone()]),
                None => {
                    owners.insert(topic.clone(), table.clone());
                    topics.insert(table, topic, &plain);
                }
            }
        }
        (topics, mixed)
    }

    pub(super) fn store(&self) -> StoredTopics {
        self.irregular.iter().map(|table| (table.clone(), self.assigned[table].clone())).collect()
    }

    pub(super) fn of(&mut self, table: &TableName, plain: impl Fn(&[&str]) -> String) -> String {
        if let Some(topic) = self.assigned.get(table) {
            return topic.clone();
        }
        let mut topic = plain(&[&escape(&table.namespace), &escape(&table.table)]);
        if topic.len() > MAX_TOPIC_BYTES || self.taken.contains(&topic.to_ascii_lowercase()) {
            topic.truncate(MAX_TOPIC_BYTES - SUFFIX_BYTES);
            topic += &format!("_{:08x}", stable_hash([table.namespace.as_bytes(), table.table.as_bytes()]) >> 32);
        }
        assert!(topic.len() <= MAX_TOPIC_BYTES);
        self.insert(table, topic.clone(), &plain);
        topic
    }

    fn insert(&mut self, table: &TableName, topic: String, plain: impl Fn(&[&str]) -> String) {
        let is_escaped = escape(&table.namespace) != table.namespace || escape(&table.table) != table.table;
        if is_escaped || topic != plain(&[&table.namespace, &table.table]) {
            self.irregular.insert(table.clone());
        }
        self.taken.insert(topic.to_ascii_lowercase());
        self.assigned.insert(table.clone(), topic);
    }
}

/// A dot is escaped too, because it would begin another namespace in Iceberg.
fn escape(name: &str) -> String {
    let mut escaped = String::new();
    for character in name.chars() {
        if character.is_ascii_alphanumeric() || "_-".contains(character) {
            escaped.push(character);
        } else {
            write!(escaped, "_u{:04x}", u32::from(character)).expect("writing to a string cannot fail");
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain(parts: &[&str]) -> String {
        format!("copy.{}", parts.join(".")).replace(|character| !crate::capture::table::is_topic_character(character), "_")
    }

    #[test]
    fn every_table_has_its_own_topic_and_keeps_it() {
        let long = "é".repeat(63);
        let names = ["用户", "订单", "__", "_u7528_u6237", "Orders", "orders", "ORDERS", "a.b", "a b", "a_b", &long, &format!("{long}x")];
        for seed in 0..50 {
            let mut tables = names.map(|name| TableName::new("public", name));
            fastrand::Rng::with_seed(seed).shuffle(&mut tables);
            let mut topics = Topics::default();
            let assigned = Vec::from_iter(tables.iter().map(|table| topics.of(table, plain)));
            assert_eq!(BTreeSet::from_iter(assigned.iter().map(|topic| topic.to_lowercase())).len(), tables.len());
            let (mut restored, mixed) = Topics::restore(topics.store(), tables.iter().rev(), plain);
            assert_eq!(mixed, []);
            assert!(tables.iter().zip(&assigned).all(|(table, topic)| restored.of(table, plain) == *topic));
        }
    }

    #[test]
    fn a_table_of_an_earlier_release_keeps_its_topic_unless_it_was_shared() {
        let tables = ["größe", "用户", "订单"].map(|name| TableName::new("public", name));
        let (mut topics, mixed) = Topics::restore(Vec::new(), tables.iter(), plain);
        assert_eq!(mixed, tables[1..]);
        assert_eq!(tables.map(|table| topics.of(&table, plain)), ["copy.public.gr__e", "copy.public.__", "copy.public._u8ba2_u5355"]);
    }
}
