//! `faithful.copy`: the defaults with which change capture and the SQL sink keep a copy equal to its source.

use milena_connect_api::{Config, Key, Kind};

pub(crate) const KEY: Key =
    Key::with_default("faithful.copy", Kind::Boolean, "false", "Whether the other options default to what keeps a copy of tables equal.");

pub(crate) const REPAIR: Key =
    Key::with_default("repair.enabled", Kind::Boolean, "false", "Whether a table is copied again when the log cannot explain its change.");

pub(crate) const ATOMIC: Key =
    Key::optional("repair.atomic", Kind::Boolean, "Every repair is atomic, so it can only equal repair.enabled.");

pub(crate) const UNIQUE_TOPICS: Key =
    Key::with_default("topic.names.unique", Kind::Boolean, "false", "Whether topic names escape what they cannot hold of a table's name.");

type Defaults = Vec<(&'static str, &'static str)>;

/// Without them, the converters replace a null with its column's default.
const KEEP_NULLS: [(&str, &str); 2] = [("replace.null.with.default", "false"), ("ignore.default.for.nullables", "true")];

pub(crate) fn capture_defaults(config: &Config) -> Defaults {
    if !config.flag(KEY.name) {
        return Vec::new();
    }
    // A truncation is ordered with the rows only in a topic of one partition.
    let mut defaults = vec![
        ("skipped.operations", "none"),
        ("interval.handling.mode", "string"),
        ("enable.time.adjuster", "false"),
        ("topic.creation.default.partitions", "1"),
        ("topic.creation.default.replication.factor", "-1"),
    ];
    defaults.push(("publication.autocreate.mode", if config.get("table.include.list").is_some() { "filtered" } else { "following" }));
    if config.flag(REPAIR.name) {
        defaults.extend([("snapshot.mode", "when_needed"), ("tombstones.on.delete", "false"), ("incremental.snapshot.chunk.size", "8192")]);
    }
    defaults.extend(KEEP_NULLS);
    defaults
}

pub(crate) fn sink_defaults(config: &Config) -> Defaults {
    if !config.flag(KEY.name) {
        return Vec::new();
    }
    let mut defaults = vec![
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
    ];
    defaults.extend(KEEP_NULLS);
    defaults
}
