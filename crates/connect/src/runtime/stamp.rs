//! The metadata of a sink's committed offset: `milena`, then `topic=<hash of the cluster ID>/<topic ID>` and the sink's own `note=<text>`
//! where they apply, separated by spaces.
//!
//! A commit names its topic only by name, so it can reach a topic that was recreated meanwhile. The ID reveals that. An offset that was
//! copied from another cluster is for a copy of the topic, whose ID differs anyway.

use std::fmt;

use milena_client::Uuid;
#[cfg(feature = "copy")]
use milena_client::{TopicPartition, admin::GroupOffset};

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Stamp {
    /// The hash of the cluster's ID, and the topic's ID.
    pub(super) topic: Option<(u64, Uuid)>,
}

impl Stamp {
    pub(super) fn parse(metadata: &str) -> Option<Self> {
        let mut words = metadata.split(' ');
        words.next().filter(|word| *word == "milena")?;
        let ids = words.find_map(|word| word.strip_prefix("topic=")?.split_once('/'));
        let topic = ids.and_then(|(cluster, id)| u64::from_str_radix(cluster, 16).ok().zip(id.parse().ok()));
        Some(Self { topic })
    }

    /// The sink's note in `metadata`.
    pub(super) fn note(metadata: &str) -> Option<&str> {
        metadata.strip_prefix("milena ")?.split(' ').find_map(|word| word.strip_prefix("note="))
    }

    /// The metadata with a sink's `note`.
    pub(super) fn with_note(&self, note: Option<&String>) -> String {
        note.map_or_else(|| self.to_string(), |note| format!("{self} note={note}"))
    }
}

/// What a sink of `group` would be told about `partition`, whose offset is `committed`.
#[cfg(feature = "copy")]
pub(crate) fn assignment(group: &str, partition: TopicPartition, committed: &GroupOffset) -> milena_connect_api::support::Assignment {
    let topic = Stamp::parse(&committed.metadata).and_then(|stamp| stamp.topic);
    milena_connect_api::support::Assignment {
        partition,
        topic_id: topic.map(|(_, id)| id),
        cluster: topic.map_or(0, |(cluster, _)| cluster),
        group: group.to_owned(),
        committed: Some(committed.offset),
        note: Stamp::note(&committed.metadata).map(str::to_owned),
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.topic.map(|(cluster, id)| format!(" topic={cluster:x}/{id}")).unwrap_or_default();
        write!(f, "milena{id}")
    }
}
