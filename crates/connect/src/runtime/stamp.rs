//! The metadata of a sink's committed offset: `milena`, then `topic=<hash of the cluster ID>/<topic ID>`, `legacy`, `output=1` and `exact`
//! where they apply, separated by spaces. A sink's own `note=<text>` comes last.
//!
//! A commit names its topic only by name, so it can reach a topic that was recreated meanwhile. The ID reveals that. An offset that was
//! copied from another cluster is for a copy of the topic, whose ID differs anyway.

use std::collections::BTreeMap;
use std::fmt;

use milena_client::admin::GroupOffset;
use milena_client::{TopicPartition, Uuid};
use milena_connect_api::support::OutputVersion;

/// The task option that marks a sink whose tasks a Java worker had planned. Its offsets have no stamp either.
pub(super) const TAKEN_OVER: &str = "task.taken.over";

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Stamp {
    /// The hash of the cluster's ID, and the topic's ID.
    pub(super) topic: Option<(u64, Uuid)>,
    /// The connector began on a release that wrote no stamps.
    pub(super) is_legacy: bool,
    /// It has output version 1, or may have it. A standalone worker has no other place for that.
    pub(super) may_have_first_output: bool,
    /// Only release 0.5.0 reads this. After a downgrade, its standalone SQL sink would round values without it.
    pub(super) is_exact: bool,
}

impl Stamp {
    pub(super) fn parse(metadata: &str) -> Option<Self> {
        let mut words = metadata.split(' ');
        words.next().filter(|word| *word == "milena")?;
        let ids = words.clone().find_map(|word| word.strip_prefix("topic=")?.split_once('/'));
        let topic = ids.and_then(|(cluster, id)| u64::from_str_radix(cluster, 16).ok().zip(id.parse().ok()));
        let has = |wanted: &str| words.clone().any(|word| word == wanted);
        Some(Self { topic, is_legacy: has("legacy"), may_have_first_output: has("output=1"), is_exact: has("exact") })
    }

    /// The sink's note in `metadata`.
    pub(super) fn note(metadata: &str) -> Option<&str> {
        metadata.strip_prefix("milena ")?.split(' ').find_map(|word| word.strip_prefix("note="))
    }

    /// The metadata with a sink's `note`.
    pub(super) fn with_note(&self, note: Option<&String>) -> String {
        note.map_or_else(|| self.to_string(), |note| format!("{self} note={note}"))
    }

    /// What these offsets say about their connector, without a topic. `None` if there are offsets, but none has a stamp.
    pub(super) fn of_group(offsets: &BTreeMap<TopicPartition, GroupOffset>) -> Option<Self> {
        let stamps = Vec::from_iter(offsets.values().filter_map(|offset| Self::parse(&offset.metadata)));
        let is_legacy = stamps.iter().any(|stamp| stamp.is_legacy);
        let may_have_first_output = stamps.iter().any(|stamp| stamp.may_have_first_output);
        (offsets.is_empty() || !stamps.is_empty()).then_some(Self { topic: None, is_legacy, may_have_first_output, is_exact: true })
    }

    pub(super) fn output_version(&self) -> OutputVersion {
        if self.may_have_first_output { OutputVersion::First } else { OutputVersion::Second }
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
        let legacy = if self.is_legacy { " legacy" } else { "" };
        let output = if self.may_have_first_output { " output=1" } else { "" };
        write!(f, "milena{id}{legacy}{output}{}", if self.is_exact { " exact" } else { "" })
    }
}
