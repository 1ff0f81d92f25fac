//! The `min.insync.replicas` of each partition. The controller and the brokers take it from the metadata, so they always agree (KIP-966).
//!
//! It is the topic's value, else the cluster-wide one, else it follows the partition's replicas. Until someone sets the cluster-wide
//! value, the active controller keeps it equal to that of its own file.

use milena_config::broker::MIN_INSYNC_REPLICAS;
use milena_config::dynamic::Operation;
use milena_config::settings::Settings;
use milena_config::topic_config::Overrides;

use crate::metadata::features::ELR;
use crate::metadata::gates::DEFAULT_MIN_ISR;
use crate::metadata::{ConfigChange, ConfigKind, ConfigResource, Image, Metadata, Partition, Record};

const NAME: &str = MIN_INSYNC_REPLICAS.row.name;
/// The origin of a cluster-wide value that a request has set. One from the controller's file has that value as its origin.
const SET_BY_REQUEST: &str = "request";
/// The fewest replicas with which a partition can lose one and still have two.
const REDUNDANT_REPLICAS: usize = 3;

/// A topic's `min.insync.replicas`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MinIsr {
    Set(usize),
    /// 2 for a partition with three or more replicas, and otherwise 1.
    ByReplicas,
}

impl MinIsr {
    /// The value for a partition with so many replicas. One that is set may exceed them.
    pub fn for_replicas(self, replicas: usize) -> usize {
        match self {
            Self::Set(minimum) => minimum,
            Self::ByReplicas if replicas >= REDUNDANT_REPLICAS => 2,
            Self::ByReplicas => 1,
        }
    }

    /// The value for `partition`. A reassignment changes it only when it completes.
    pub fn of(self, partition: &Partition) -> usize {
        self.for_replicas(partition.replicas.len().saturating_sub(partition.adding.len()))
    }

    /// The ISR size below which the leader of `partition` must not advance the high watermark. It is at most the number of
    /// [established replicas](Partition::established_replicas) (rule 98).
    pub fn effective(self, partition: &Partition) -> usize {
        self.of(partition).min(partition.established_replicas())
    }
}

/// Where the origin of the cluster-wide value is stored. Clients cannot see it.
fn origin_resource() -> ConfigResource {
    ConfigResource { kind: ConfigKind::Broker, name: "origin".to_owned() }
}

fn record(resource: ConfigResource, value: Option<String>) -> Record {
    Record::Config { resource, name: NAME.to_owned(), value }
}

/// Whether `change` sets the option or removes it. `None` if it leaves the option alone.
fn sets(change: &ConfigChange) -> Option<bool> {
    match change {
        ConfigChange::Replace(settings) => Some(settings.iter().any(|(name, _)| name == NAME)),
        ConfigChange::Each(operations) => operations.iter().rfind(|(name, _)| name == NAME).map(|(_, it)| *it != Operation::Delete),
    }
}

impl Image {
    fn stored_min_isr(&self, resource: &ConfigResource) -> Option<&String> {
        self.configs(resource)?.get(NAME)
    }

    /// The minimum of a topic with the options `overrides`. `settings` count only in a cluster without eligible leader replicas.
    pub fn min_isr_with(&self, overrides: Option<&Overrides>, settings: &Settings) -> MinIsr {
        let parse = |value: &String| value.trim().parse::<usize>().ok().filter(|minimum| *minimum > 0);
        let of_topic = overrides.and_then(|options| options.get(NAME)).and_then(parse);
        match of_topic.or_else(|| self.stored_min_isr(&ConfigResource::cluster()).and_then(parse)) {
            Some(minimum) => MinIsr::Set(minimum),
            None if self.feature_level(ELR) > 0 => MinIsr::ByReplicas,
            None => MinIsr::Set(usize::try_from(settings.get(MIN_INSYNC_REPLICAS)).unwrap_or(1)),
        }
    }

    /// See [`Image::min_isr_with`].
    pub fn min_isr(&self, topic: &str, settings: &Settings) -> MinIsr {
        self.min_isr_with(self.topic_configs(topic).map(AsRef::as_ref), settings)
    }
}

impl Metadata {
    fn min_isr_in_file(&self) -> Option<String> {
        self.options.settings.given(MIN_INSYNC_REPLICAS.row).map(ToString::to_string)
    }

    /// The records that make the cluster-wide value follow this controller's file, and that remove the values of single brokers.
    ///
    /// `image` has the records of the decision so far.
    pub(super) fn min_isr_records(&self, image: &Image) -> Vec<Record> {
        if image.feature_level(ELR) == 0 {
            return vec![];
        }
        let of_one = image.all_configs().map(|(resource, _)| resource).filter(|resource| {
            resource.kind == ConfigKind::Broker && resource.name.parse::<i32>().is_ok() && image.stored_min_isr(resource).is_some()
        });
        let mut records: Vec<Record> = of_one.map(|resource| record(resource.clone(), None)).collect();
        let (stored, origin) = (image.stored_min_isr(&ConfigResource::cluster()), image.stored_min_isr(&origin_resource()));
        // A single node of release 0.11.0, or of Kafka, has stored a 1 that nobody gave.
        let has_grown = self.image.brokers().count() == 1 && image.brokers().count() == 2;
        let is_from_single_node = has_grown && origin.is_none() && stored.is_some_and(|value| value == "1");
        if stored.is_some() && stored != origin && !is_from_single_node {
            return records;
        }
        let is_known_everywhere = image.brokers().all(|broker| DEFAULT_MIN_ISR.is_among(&broker.features));
        let wanted = self.min_isr_in_file().or_else(|| (!is_known_everywhere).then(|| "1".to_owned()));
        // No voter needs a check: one without the feature assumes a lower minimum than the leaders, which is safe.
        if wanted.is_none() && image.brokers().count() >= REDUNDANT_REPLICAS && !image.uses(DEFAULT_MIN_ISR) {
            records.push(DEFAULT_MIN_ISR.record());
        }
        for (resource, present) in [(ConfigResource::cluster(), stored), (origin_resource(), origin)] {
            records.extend((present != wanted.as_ref()).then(|| record(resource, wanted.clone())));
        }
        records
    }

    /// The further records of a `change` of the cluster-wide options. If it removes the value, `new` gets that of the controller's file.
    pub(super) fn change_min_isr(&self, change: &ConfigChange, new: &mut Overrides) -> Vec<Record> {
        let (mut records, had_value) = (Vec::new(), self.image.stored_min_isr(&ConfigResource::cluster()).is_some());
        let origin = match sets(change).filter(|_| self.image.feature_level(ELR) > 0) {
            Some(true) => Some(SET_BY_REQUEST.to_owned()),
            Some(false) if had_value => {
                let in_file = self.min_isr_in_file();
                match &in_file {
                    Some(value) => drop(new.insert(NAME.to_owned(), value.clone())),
                    None => records.extend(self.image.level_record(DEFAULT_MIN_ISR)),
                }
                in_file
            }
            Some(false) | None => return records,
        };
        records.extend((self.image.stored_min_isr(&origin_resource()) != origin.as_ref()).then(|| record(origin_resource(), origin)));
        records
    }
}

#[cfg(test)]
mod tests;
