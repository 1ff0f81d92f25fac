//! Holds deleted topics for `milena.undelete.ms`, and undeletes or purges them.
//!
//! A *held* topic is an ordinary one under a name that clients cannot use (`labels`). Only the code that stores and
//! replicates partitions asks the image for it, so it is in no plan, status or metric. Purging it is what deleting a topic is without this
//! feature.

use std::time::Duration;

use milena_config::broker::UNDELETE_MS;
use milena_config::settings::Settings;
use serde::{Deserialize, Serialize};

use crate::metadata::gates::UNDELETE;
use crate::metadata::labels::{FormerName, TopicLabel, held_name};
use crate::metadata::partitions::Draft;
use crate::metadata::reassignments::{has_committed_records, reassign};
use crate::metadata::topics::check_new_name;
use crate::metadata::{ConfigKind, ConfigResource, Image, Metadata, OwnRecord, Partition, Record, Reply, Topic, is_internal};
use crate::replica::link::LinkMode;
use crate::types::{BrokerId, Now, Timestamp, TopicId};

/// The period on a cluster that was created with this feature.
const NEW_CLUSTER_PERIOD: Duration = Duration::from_secs(24 * 3600);
const FOUNDING_OPTION: &str = "undelete";
/// Beyond this many held partitions the oldest topics are purged, because each partition costs memory on its brokers.
pub const HELD_PARTITIONS_MAX: usize = 100_000;
/// Only open transactions need a former name, so a few suffice.
const FORMER_NAMES_MAX: usize = 8;
/// The longest wait between two checks of the periods, which are measured by the wall clock.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// A change of a held topic. Repeating one changes nothing, and succeeds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HeldChange {
    Undelete {
        topic_id: [u8; 16],
        name: String,
    },
    Purge {
        topic_id: [u8; 16],
    },
    /// As `Undelete`. A live topic that has the name is held instead, in the same entry.
    Replace {
        topic_id: [u8; 16],
        name: String,
    },
}

/// Why a held topic was not changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum HeldError {
    #[error("the topic has been purged, and its records are gone")]
    Purged,
    #[error("the period of milena.undelete.ms has ended, and the topic is being purged")]
    Expired,
    #[error("the topic has been undeleted as `{name}`")]
    Undeleted { name: String },
    #[error("a topic named `{name}` exists; choose another name, or replace it with `milena topics undelete --replace`")]
    NameInUse { name: String },
    #[error("{0}")]
    BadName(String),
}

/// What an undelete does if a live topic has the name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NameInUse {
    Refuse,
    Displace,
}

fn founding_resource() -> ConfigResource {
    ConfigResource { kind: ConfigKind::Broker, name: "founding".to_owned() }
}

/// Marks a new cluster, whose deleted topics are held by default. Earlier releases ignore it.
pub fn founding_record() -> Record {
    Record::Config { resource: founding_resource(), name: FOUNDING_OPTION.to_owned(), value: Some("true".to_owned()) }
}

impl Image {
    /// Whether the cluster was neither adopted nor created by a release without undelete.
    pub(super) fn was_founded_here(&self) -> bool {
        self.configs(&founding_resource()).is_some_and(|options| options.contains_key(FOUNDING_OPTION))
    }

    /// How long a topic that is deleted now is held. `file` has the deciding node's own options.
    pub fn undelete_period(&self, file: &std::sync::Arc<Settings>) -> Duration {
        match self.broker_levels(file, None).effective().optional(UNDELETE_MS) {
            Some(period_ms) => Duration::from_millis(period_ms.unsigned_abs()),
            None if self.was_founded_here() => NEW_CLUSTER_PERIOD,
            None => Duration::ZERO,
        }
    }
}

fn hold(topic: &Topic, now: Timestamp, until: Timestamp) -> Record {
    let mut label = topic.label();
    label.former.push(FormerName { name: topic.name.to_string(), deleted_at_ms: now.get() });
    label.former.drain(..label.former.len().saturating_sub(FORMER_NAMES_MAX));
    (label.name, label.held_until_ms) = (held_name(&topic.name, topic.id), Some(until.get()));
    Record::Own(OwnRecord::TopicLabel(label))
}

fn purge_record(topic: &Topic) -> Record {
    assert!(topic.is_held(), "only a topic whose deletion is recorded is purged");
    Record::RemoveTopic { topic_id: topic.id }
}

impl Draft<'_> {
    /// Takes an unregistered broker out of the held topics, which no plan moves. A topic that needs the broker's records is purged.
    pub(super) fn release_held(&mut self, broker: BrokerId) {
        let image = self.image.clone();
        let has_other_copy =
            |partition: &Partition| partition.replicas.iter().any(|id| *id != broker && has_committed_records(partition, *id));
        for topic in image.held_topics() {
            let partitions = || topic.partitions.iter().filter(|(_, partition)| partition.replicas.contains(&broker));
            if !partitions().all(|(_, partition)| has_other_copy(partition)) {
                self.push(purge_record(topic));
                continue;
            }
            for (index, partition) in partitions() {
                let others = partition.replicas.iter().copied().filter(|id| *id != broker).collect();
                self.change(topic.id, *index, |change| change.replicas(others, vec![], vec![]));
            }
        }
    }
}

impl Metadata {
    /// The records that delete `topic`. `earlier` has those of the request's other topics, which may have opened the gate.
    pub(super) fn deletion(&self, now: Timestamp, period: Duration, topic: &Topic, earlier: &[Record]) -> Vec<Record> {
        // A coordinator cannot return to its former state, and a link's copy is still in its source.
        if period.is_zero() || is_internal(&topic.name) || self.image.link_mode(topic.id) != LinkMode::Unlinked {
            return vec![Record::RemoveTopic { topic_id: topic.id }];
        }
        let is_open = earlier.iter().rev().any(|record| matches!(record, Record::Own(_)));
        let mut records = if is_open { Vec::new() } else { Vec::from_iter(self.image.level_record(UNDELETE)) };
        let mut draft = self.draft();
        for (index, _) in topic.partitions.iter().filter(|(_, partition)| !partition.adding.is_empty() || !partition.removing.is_empty()) {
            // Cancelling fails if only the new replicas have the records. That reassignment completes unseen.
            let _ = reassign(&mut draft, &topic.name, *index, None, false);
        }
        records.push(hold(topic, now, now.plus(period)));
        records.extend(draft.records);
        records
    }

    pub(super) fn change_held(&self, now: Timestamp, change: &HeldChange) -> (Vec<Record>, Reply) {
        let records = match change {
            HeldChange::Undelete { topic_id, name } => self.undelete(now, TopicId(*topic_id), name, NameInUse::Refuse),
            HeldChange::Replace { topic_id, name } => self.undelete(now, TopicId(*topic_id), name, NameInUse::Displace),
            HeldChange::Purge { topic_id } => self.purge(TopicId(*topic_id)),
        };
        match records {
            Ok(records) => (records, Reply::Held(Ok(()))),
            Err(error) => (Vec::new(), Reply::Held(Err(error))),
        }
    }

    fn undelete(&self, now: Timestamp, id: TopicId, name: &str, in_use: NameInUse) -> Result<Vec<Record>, HeldError> {
        let topic = self.image.topic_or_held(id).ok_or(HeldError::Purged)?;
        let until = match topic.held_until {
            None if *topic.name == *name => return Ok(Vec::new()),
            None => return Err(HeldError::Undeleted { name: topic.name.to_string() }),
            Some(until) if until <= now => return Err(HeldError::Expired),
            Some(until) => until,
        };
        if is_internal(name) {
            return Err(HeldError::BadName(format!("`{name}` is the name of an internal topic")));
        }
        let mut records = Vec::new();
        match self.image.topic(name).filter(|present| !present.is_held()) {
            None => check_new_name(&self.image, name).map_err(|error| HeldError::BadName(error.to_string()))?,
            Some(_) if in_use == NameInUse::Refuse => return Err(HeldError::NameInUse { name: name.to_owned() }),
            Some(present) => {
                self.check_displaceable(present).map_err(HeldError::BadName)?;
                // It is kept even if the period has been set to 0 since.
                records.push(hold(present, now, until.max(now.plus(self.image.undelete_period(&self.options.settings)))));
            }
        }
        records.push(Record::Own(OwnRecord::TopicLabel(TopicLabel { name: name.to_owned(), held_until_ms: None, ..topic.label() })));
        Ok(records)
    }

    fn check_displaceable(&self, topic: &Topic) -> Result<(), String> {
        if !self.options.delete_topic_enable {
            return Err(format!("`{}` cannot be replaced, because delete.topic.enable is false", topic.name));
        } else if self.image.link_mode(topic.id) != LinkMode::Unlinked {
            return Err(format!("`{}` cannot be replaced, because it is the copy of a cluster link", topic.name));
        }
        self.image.check_deletable(&topic.name).map_err(|error| error.to_string())
    }

    fn purge(&self, topic_id: TopicId) -> Result<Vec<Record>, HeldError> {
        match self.image.topic_or_held(topic_id) {
            None => Ok(Vec::new()),
            Some(topic) if topic.is_held() => Ok(vec![purge_record(topic)]),
            Some(topic) => Err(HeldError::Undeleted { name: topic.name.to_string() }),
        }
    }

    /// Purges the topics whose period has ended or that exceed [`HELD_PARTITIONS_MAX`], and schedules the next check.
    pub(super) fn sweep_held(&mut self, now: Now) -> Vec<Record> {
        let (mut records, mut partitions, mut wait) = (Vec::new(), 0, SWEEP_INTERVAL);
        for topic in self.image.held_topics().into_iter().rev() {
            let left_ms = topic.held_until.map_or(0, |until| until.get().saturating_sub(now.wall.get()));
            // The latest deletion is kept however large it is.
            let is_excess = partitions > 0 && partitions + topic.partitions.size() > HELD_PARTITIONS_MAX;
            if left_ms <= 0 || is_excess {
                records.push(purge_record(topic));
            } else {
                wait = wait.min(Duration::from_millis(left_ms.unsigned_abs()));
            }
            if left_ms > 0 {
                partitions += topic.partitions.size();
            }
        }
        self.schedule.held_sweep = Some(now.monotonic + wait);
        records
    }
}

#[cfg(test)]
mod tests;
