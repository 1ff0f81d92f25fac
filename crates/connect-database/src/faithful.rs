//! `faithful.copy`: the defaults with which change capture and the SQL sink keep a copy equal to its source.

use milena_connect_api::{Config, Key, Kind};

pub(crate) const KEY: Key = Key::with_default(
    "faithful.copy",
    Kind::Boolean,
    "false",
    "Whether to keep copies of the tables equal, and repair them where the log cannot.",
);

/// Follows each reason why capture cannot repair its tables.
pub(crate) const WITHOUT_REPAIRS: &str = "to send every change without repairs instead, replace faithful.copy by \
    interval.handling.mode=string and, for PostgreSQL, publication.autocreate.mode=filtered or following";

type Defaults = Vec<(&'static str, &'static str)>;

pub(crate) fn capture_defaults(config: &Config) -> Defaults {
    if !config.flag(KEY.name) {
        return Vec::new();
    }
    // A truncation is ordered with the rows only in a topic of one partition.
    vec![
        ("interval.handling.mode", "string"),
        ("topic.creation.default.partitions", "1"),
        ("topic.creation.default.replication.factor", "-1"),
        ("publication.autocreate.mode", if config.get("table.include.list").is_some() { "filtered" } else { "following" }),
        ("snapshot.mode", "when_needed"),
        ("tombstones.on.delete", "false"),
        ("incremental.snapshot.chunk.size", "8192"),
    ]
}

pub(crate) fn sink_defaults(config: &Config) -> Defaults {
    if !config.flag(KEY.name) {
        return Vec::new();
    }
    vec![
        ("insert.mode", "upsert"),
        ("primary.key.mode", "record_key"),
        ("delete.enabled", "true"),
        ("truncate.enabled", "true"),
        ("schema.evolution", "basic"),
        ("widen.columns", "true"),
        // A migration can stop the sink until someone has changed the copy, however long that takes.
        ("errors.restart.max.attempts", "-1"),
        // The broker would create a topic before capture does, with its default number of partitions.
        ("consumer.override.allow.auto.create.topics", "false"),
        // The older name, because `collection.name.format` takes precedence.
        ("table.name.format", "${source.table}"),
    ]
}
