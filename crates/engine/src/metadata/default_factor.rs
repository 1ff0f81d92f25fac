//! The replication factor of a topic for which nobody has set one: the number of brokers, up to three.
//!
//! The brokers of a new cluster register one after another, and a client may create a topic meanwhile. In the cluster's first ten
//! minutes, such a topic therefore gains a replica with each further broker.

use milena_protocol::Uuid;

use crate::metadata::partitions::Draft;
use crate::metadata::reassignments::reassign;
use crate::metadata::{ConfigKind, ConfigResource, CreateTopic, Image, Metadata, Record};
use crate::types::{BrokerId, Timestamp, TopicId};

const FACTOR_MAX: i16 = 3;
const GROWTH_MS: i64 = 10 * 60 * 1000;
/// The entry with the time at which the growth ends. The others are named after the topics that grow.
const UNTIL: &str = "until";

/// Clients cannot see it.
fn resource() -> ConfigResource {
    ConfigResource { kind: ConfigKind::Broker, name: "growing-topics".to_owned() }
}

fn entry(name: String, value: Option<String>) -> Record {
    Record::Config { resource: resource(), name, value }
}

fn key(topic: TopicId) -> String {
    Uuid(topic.0).to_string()
}

impl Image {
    /// The factor for an unset `default.replication.factor` if no broker is cordoned.
    pub fn unset_replication_factor(&self) -> i16 {
        factor_for(self.brokers().count())
    }

    fn is_young(&self, now: Timestamp) -> bool {
        let until = self.configs(&resource()).and_then(|entries| entries.get(UNTIL)?.parse().ok());
        until.is_some_and(|until| now < Timestamp(until))
    }

    /// The record that keeps `topic` from growing, because someone has chosen its replicas.
    pub(super) fn end_of_growth(&self, topic: &str) -> Option<Record> {
        let key = key(self.topic(topic)?.id);
        self.configs(&resource())?.contains_key(&key).then(|| entry(key, None))
    }
}

fn factor_for(brokers: usize) -> i16 {
    i16::try_from(brokers).unwrap_or(FACTOR_MAX).clamp(1, FACTOR_MAX)
}

impl Metadata {
    /// Fenced brokers count, so that a restart does not lower it.
    pub(super) fn default_replication_factor(&self) -> i16 {
        let usable = || self.image.brokers().filter(|broker| !self.is_cordoned(broker.id)).count();
        self.options.default_replication_factor.unwrap_or_else(|| factor_for(usable()))
    }

    /// The record that lets the new topic `ask` grow, if it may.
    pub(super) fn start_of_growth(&self, now: Timestamp, ask: &CreateTopic) -> Option<Record> {
        let is_unset = ask.replication_factor == -1 && ask.assignments.is_empty() && self.options.default_replication_factor.is_none();
        let grows = is_unset && self.default_replication_factor() < FACTOR_MAX && self.image.is_young(now);
        grows.then(|| entry(key(ask.topic_id), Some(String::new())))
    }

    /// Adds the broker that `draft` registers to the growing topics. The cluster's first registration starts the ten minutes.
    pub(super) fn grow_topics(&self, now: Timestamp, broker: BrokerId, draft: &mut Draft<'_>) {
        if self.image.was_founded_here() && self.image.brokers().next().is_none() && self.image.topics().next().is_none() {
            return draft.push(entry(UNTIL.to_owned(), Some(now.get().saturating_add(GROWTH_MS).to_string())));
        }
        let Some(entries) = self.image.configs(&resource()) else { return };
        if !self.image.is_young(now) {
            return entries.keys().for_each(|name| draft.push(entry(name.clone(), None)));
        }
        let is_new = self.image.broker(broker).is_none();
        for topic in self.image.topics().filter(|topic| is_new && entries.contains_key(&key(topic.id))) {
            for (index, partition) in topic.partitions.iter().filter(|(_, partition)| partition.replicas.len() < FACTOR_MAX as usize) {
                let target = [&partition.replicas[..], &[broker]].concat();
                // It fails only if one of the present replicas is on a broker that was unregistered.
                let _ = reassign(draft, &topic.name, *index, Some(&target), true);
            }
        }
    }
}

#[cfg(test)]
mod tests;
