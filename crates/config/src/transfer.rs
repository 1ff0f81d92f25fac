//! Which topic options stay in their cluster when a topic is copied or exported, and how another platform's values translate.

use self::Action::{Stays, Translates};
use self::Copier::{Export, Link, Mirror, MirrorWithoutSiteOptions, Verify, WayBack};

/// What serves a cluster, as far as its options differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Platform {
    /// Kafka, Milena, and every cluster that is not identified as another platform.
    Kafka,
    Redpanda,
}

/// A component that takes a topic's options from one cluster to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Copier {
    Link,
    /// `milena link verify`
    Verify,
    /// `milena link reverse --append`, for the topics that it creates
    WayBack,
    Mirror,
    /// What a mirror also leaves out with `sync.topic.site.configs.enabled=false`
    MirrorWithoutSiteOptions,
    /// `milena apply --export`
    Export,
}

#[derive(Clone, Copy)]
enum Action {
    Stays,
    /// Replaces one value, or every value.
    Translates(Option<&'static str>, &'static str),
}

/// A name, or a prefix with `*`; what happens to the option; and the copiers for which it does.
type Row = (&'static str, Action, &'static [Copier]);

const UNLIMITED: &str = "9223372036854775807";
const FROM_REDPANDA: &[Copier] = &[Link, Verify, Mirror, Export];

/// The rows for every source.
const COMMON: &[Row] = &[
    ("confluent.*", Stays, &[WayBack, MirrorWithoutSiteOptions]),
    ("durability", Stays, &[Link, Verify]),
    ("durability*", Stays, &[WayBack, MirrorWithoutSiteOptions]),
    // A reassignment sets its throttles and removes them again.
    ("follower.replication.throttled.replicas", Stays, &[Link, Verify, Export]),
    ("leader.replication.throttled.replicas", Stays, &[Link, Verify, Export]),
    ("local.*", Stays, &[WayBack, MirrorWithoutSiteOptions]),
    ("local.retention.*", Stays, &[Link, Verify]),
    // Kafka 4.0 removed these two with the old message formats.
    ("message.downconversion.enable", Stays, &[Link, Verify]),
    ("message.format.version", Stays, &[Link, Verify]),
    ("milena.*", Stays, &[WayBack, MirrorWithoutSiteOptions]),
    ("milena.leader.racks", Stays, &[Link, Verify, Mirror]),
    ("milena.replication.route", Stays, &[Link, Verify, Mirror]),
    ("milena.retention.paused.until.ms", Stays, &[Link, Verify]),
    ("min.insync.replicas", Stays, &[Link, Verify, WayBack]),
    ("remote.*", Stays, &[Link, Verify, WayBack, MirrorWithoutSiteOptions]),
];

/// The further rows for Redpanda. Its options for schema validation and Iceberg have none, so that they are reported.
const REDPANDA: &[Row] = &[
    ("compression.type", Translates(Some("none"), "producer"), FROM_REDPANDA),
    // Redpanda ignores the value. A stored mirror has always copied a valid one, and `flush.ms` too.
    ("compression.type", Translates(None, "producer"), &[Link, Verify, Export]),
    ("delete.retention.ms", Translates(Some("-1"), UNLIMITED), FROM_REDPANDA),
    ("flush.bytes", Stays, FROM_REDPANDA),
    ("flush.ms", Stays, &[Link, Verify, Export]),
    ("initial.retention.*", Stays, FROM_REDPANDA),
    ("redpanda.leaders.preference", Stays, FROM_REDPANDA),
    ("redpanda.remote.*", Stays, FROM_REDPANDA),
    ("redpanda.storage.mode", Stays, FROM_REDPANDA),
    ("retention.local.target.*", Stays, FROM_REDPANDA),
    ("segment.ms", Translates(Some("-1"), UNLIMITED), FROM_REDPANDA),
    ("write.caching", Stays, FROM_REDPANDA),
];

impl Platform {
    /// Redpanda puts its name in front of the cluster ID that it reports.
    pub fn of_cluster(id: &str) -> Self {
        if id.starts_with("redpanda.") { Self::Redpanda } else { Self::Kafka }
    }
}

impl Copier {
    /// Whether the option stays in a cluster of `source`.
    pub fn leaves_out(self, source: Platform, name: &str) -> bool {
        self.actions(source, name).any(|action| matches!(action, Stays))
    }

    /// The value that the copy gets, or `None` if the option stays in its cluster.
    pub fn value<'a>(self, source: Platform, name: &str, value: &'a str) -> Option<&'a str> {
        for action in self.actions(source, name) {
            match action {
                Stays => return None,
                Translates(from, to) if from.is_none_or(|from| from == value.trim()) => return Some(to),
                Translates(..) => {}
            }
        }
        Some(value)
    }

    fn actions(self, source: Platform, name: &str) -> impl Iterator<Item = Action> {
        let of_source = match source {
            Platform::Kafka => &[],
            Platform::Redpanda => REDPANDA,
        };
        let matches = move |pattern: &str| pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix));
        COMMON.iter().chain(of_source).filter(move |(pattern, _, copiers)| copiers.contains(&self) && matches(pattern)).map(|row| row.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topic;

    fn left_out(copier: Copier) -> Vec<&'static str> {
        topic::rows().map(|row| row.name).filter(|name| copier.leaves_out(Platform::Kafka, name)).collect()
    }

    #[test]
    fn each_copier_leaves_out_what_it_was_released_with() {
        let throttles = ["follower.replication.throttled.replicas", "leader.replication.throttled.replicas"];
        let places = ["milena.leader.racks", "milena.replication.route"];
        let others = ["durability", "milena.retention.paused.until.ms", "min.insync.replicas"];
        let has_prefix = |name: &str, prefixes: &[&str]| prefixes.iter().any(|prefix| name.starts_with(prefix));
        for name in topic::rows().map(|row| row.name) {
            let is_local =
                [&throttles[..], &places, &others].concat().contains(&name) || has_prefix(name, &["remote.", "local.retention."]);
            let is_of_site = has_prefix(name, &["milena.", "durability", "remote.", "local.", "confluent."]);
            let found = [Link, Verify, MirrorWithoutSiteOptions, WayBack].map(|copier| copier.leaves_out(Platform::Kafka, name));
            assert_eq!(found, [is_local, is_local, is_of_site, is_of_site || name == "min.insync.replicas"], "{name}");
        }
        assert_eq!((left_out(Mirror), left_out(Export)), (places.to_vec(), throttles.to_vec()));
    }

    #[test]
    fn only_a_redpanda_source_is_translated() {
        let cases = [
            ("delete.retention.ms", "-1", Some(UNLIMITED), Some(UNLIMITED)),
            ("delete.retention.ms", "5", Some("5"), Some("5")),
            ("compression.type", "none", Some("producer"), Some("producer")),
            ("compression.type", "zstd", Some("producer"), Some("zstd")),
            ("flush.ms", "100", None, Some("100")),
            ("retention.local.target.ms", "-1", None, None),
            ("retention.ms", "-1", Some("-1"), Some("-1")),
            ("redpanda.value.schema.id.validation", "true", Some("true"), Some("true")),
        ];
        let [redpanda, kafka] = ["redpanda.5f0c1d52", "4L6g3nShT-eMCtK--X86sw"].map(Platform::of_cluster);
        for (name, value, linked, mirrored) in cases {
            assert_eq!(
                [Link, Verify, Export, Mirror].map(|it| it.value(redpanda, name, value)),
                [linked, linked, linked, mirrored],
                "{name}"
            );
            assert_eq!([Link, Verify, Export, Mirror].map(|it| it.value(kafka, name, value)), [Some(value); 4], "{name}");
        }
    }
}
