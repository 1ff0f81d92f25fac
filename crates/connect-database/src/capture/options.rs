//! The options that both sources have, and Debezium's other options with the reason why each is harmless or refused.

use milena_connect_api::support::ForeignOption;
use milena_connect_api::{Key, Kind};

const FORMATS: Kind = Kind::Choice(&["auto", "debezium"]);
const BINARY_MODES: Kind = Kind::Choice(&["bytes", "base64", "base64-url-safe", "hex"]);
const ADJUSTMENTS: Kind = Kind::Choice(&["none", "avro", "avro_unicode"]);
const FAILURE_MODES: Kind = Kind::Choice(&["fail", "warn", "skip", "ignore"]);

pub(super) const OPTIONS: &[Key] = &[
    Key::required("topic.prefix", Kind::String, "Starts the name of each topic, and identifies the offsets.")
        .replacing("database.server.name"),
    Key::required("database.hostname", Kind::String, "The server's host name or IP address."),
    Key::required("database.user", Kind::String, "The user to log in as."),
    Key::optional("database.password", Kind::Password, "The user's password."),
    Key::with_default("record.format", FORMATS, "auto", "Records are Debezium's. debezium also continues at an offset of another format."),
    Key::optional("table.include.list", Kind::Patterns, "The tables to capture, as schema.table or database.table."),
    Key::optional("table.exclude.list", Kind::Patterns, "The tables to leave out."),
    Key::optional("snapshot.include.collection.list", Kind::Patterns, "The captured tables that the initial snapshot copies."),
    Key::optional("column.include.list", Kind::Patterns, "The columns of record values, as schema.table.column."),
    Key::optional("column.exclude.list", Kind::Patterns, "The columns to leave out of record values."),
    Key::optional("column.mask.*", Kind::Patterns, "with.N.chars or hash[.v2].ALGORITHM.with.salt.SALT: the columns to mask."),
    Key::optional("column.truncate.*", Kind::Patterns, "to.N.chars: the columns to shorten."),
    Key::optional(
        "message.key.columns",
        Kind::String,
        "The record keys of some tables, as table:column,column;table:column. table: has no key.",
    ),
    Key::with_default("tombstones.on.delete", Kind::Boolean, "true", "Whether a tombstone follows each delete."),
    crate::faithful::KEY,
    Key::with_default("repair.delay.ms", Kind::Integer(0, 3_600_000), "10000", "How long the schema must stay unchanged before a repair."),
    Key::optional("repair.request", Kind::String, "ID:PATTERN. Each new ID has the matching tables copied again."),
    Key::optional(
        "outdated.dismissed",
        Kind::String,
        "ID:PATTERN. Without repairs, each new ID ends the matching tables' being out of date.",
    ),
    Key::optional(
        "skipped.operations",
        Kind::List,
        "The operations to leave out: c, u, d, t, or none, which sends truncations without order too.",
    ),
    Key::with_default("skip.messages.without.change", Kind::Boolean, "false", "Whether to drop updates that change no captured column."),
    Key::optional("skip.changes", Kind::List, "The IDs of unreadable changes to skip, as a failed task reports them."),
    Key::with_default("event.processing.failure.handling.mode", FAILURE_MODES, "fail", "Whether an unreadable change fails the task."),
    Key::with_default("event.converting.failure.handling.mode", FAILURE_MODES, "fail", "Whether a bad value fails its row or is null."),
    Key::with_default("decimal.handling.mode", Kind::Choice(&["precise", "double", "string"]), "precise", "The type of decimals."),
    Key::with_default("binary.handling.mode", BINARY_MODES, "bytes", "The type of binary values."),
    Key::with_default("field.name.adjustment.mode", ADJUSTMENTS, "none", "How to replace characters that Avro forbids in field names."),
    Key::with_default("schema.name.adjustment.mode", ADJUSTMENTS, "none", "The same for the names of schemas."),
    Key::with_default("extended.headers.enabled", Kind::Boolean, "true", "Whether records have the __debezium.context headers."),
    Key::with_default("topic.delimiter", Kind::String, ".", "Separates the parts of a topic's name."),
    Key::with_default("provide.transaction.metadata", Kind::Boolean, "false", "Whether to report the boundaries of transactions."),
    Key::with_default("topic.transaction", Kind::String, "transaction", "Ends the name of the topic for those boundaries."),
    Key::with_default("heartbeat.interval.ms", Kind::NON_NEGATIVE, "0", "The time between heartbeat records; 0 disables them."),
    Key::optional("heartbeat.action.query", Kind::String, "SQL to run at each heartbeat."),
    Key::with_default("topic.heartbeat.prefix", Kind::String, "__debezium-heartbeat", "Starts the name of the heartbeat topic."),
    Key::optional("topic.heartbeat.name", Kind::String, "The whole name of the heartbeat topic."),
    Key::with_default("signal.enabled.channels", Kind::List, "source", "Where signals come from: source, kafka or both."),
    Key::optional("signal.data.collection", Kind::String, "The table whose inserted rows are signals."),
    Key::optional("signal.kafka.topic", Kind::String, "The topic whose first partition has signals; by default <topic.prefix>-signal."),
    Key::optional("signal.kafka.bootstrap.servers", Kind::String, "The cluster of that topic."),
    Key::optional("signal.consumer.*", Kind::String, "Properties of the consumer of that topic."),
    Key::with_default("incremental.snapshot.chunk.size", Kind::POSITIVE, "1024", "The most rows that one query of a signal reads."),
    Key::with_default("max.batch.size", Kind::POSITIVE, "2048", "The number of records at which a batch is sent."),
];

const NO_QUEUE: &str = "the reader stays one batch ahead of the producer";
const RESTARTS: &str = "the worker restarts a failed task, as errors.restart.* configures";
const NO_JMX: &str = "metrics are on the worker's /metrics route";
const ONE_READER: &str = "a snapshot streams one table at a time, in the order of their names";
const NO_WATERMARKS: &str = "an incremental snapshot writes nothing to the database";
const NO_JAVA: &str = "Java classes cannot be loaded; remove the option";
const NO_SOURCE_TYPES: &str = "schemas do not carry the database's type names; remove it, and create the sink's tables beforehand";

/// A database's own table precedes this one.
pub(super) const FOREIGN: &[ForeignOption] = &[
    ForeignOption::harmless("max.queue.*", NO_QUEUE),
    ForeignOption::harmless("poll.*", NO_QUEUE),
    ForeignOption::harmless("queue.provider.type", NO_QUEUE),
    ForeignOption::harmless("query.fetch.size", NO_QUEUE),
    ForeignOption::harmless("memory.management.*", "only the schemas of changed tables are kept in memory"),
    ForeignOption::harmless("topic.cache.size", "only the schemas of changed tables are kept in memory"),
    ForeignOption::harmless("errors.max.retries", RESTARTS),
    ForeignOption::harmless("retriable.restart.connector.wait.ms", RESTARTS),
    ForeignOption::harmless("executor.shutdown.timeout.ms", "a task stops at once"),
    ForeignOption::harmless("connection.validation.timeout.ms", "a connection attempt has a fixed limit"),
    ForeignOption::harmless("database.query.timeout.ms", "a snapshot's queries have no time limit"),
    ForeignOption::harmless("custom.metric.tags", NO_JMX),
    ForeignOption::harmless("statistics.metrics.enabled", NO_JMX),
    ForeignOption::harmless("custom.sanitize.pattern", "the worker does not log the values of options"),
    ForeignOption::harmless("internal.*", "it tunes the Java implementation"),
    ForeignOption::harmless("schema.history.*", "the log describes its tables, so there is no schema history"),
    ForeignOption::harmless("database.history*", "the log describes its tables, so there is no schema history"),
    ForeignOption::harmless("snapshot.delay.ms", "the snapshot starts at once"),
    ForeignOption::harmless("streaming.delay.ms", "the end of the snapshot is stored before streaming starts"),
    ForeignOption::harmless("snapshot.fetch.size", ONE_READER),
    ForeignOption::harmless("snapshot.max.threads*", ONE_READER),
    ForeignOption::harmless("legacy.snapshot.max.threads", ONE_READER),
    ForeignOption::harmless("snapshot.tables.order.by.row.count", ONE_READER),
    ForeignOption::harmless("snapshot.lock.timeout.ms", "a lock has a fixed limit, after which the task retries"),
    ForeignOption::harmless("snapshot.mode.*", "it applies only to snapshot modes that are refused"),
    ForeignOption::harmless("snapshot.locking.mode.custom.name", "it applies only to a locking mode that is refused"),
    ForeignOption::harmless("snapshot.query.mode.custom.name", "it applies only to a query mode that is refused"),
    ForeignOption::only("snapshot.query.mode", &["select_all"], NO_JAVA),
    ForeignOption::refused(
        "snapshot.select.statement.overrides*",
        "use snapshot.mode=no_data, and an execute-snapshot signal with additional-conditions",
    ),
    ForeignOption::harmless("read.only", NO_WATERMARKS),
    ForeignOption::harmless("incremental.snapshot.watermarking.strategy", NO_WATERMARKS),
    ForeignOption::harmless("incremental.snapshot.allow.schema.changes", "each chunk is read with the table's current columns"),
    ForeignOption::harmless("signal.emit.*", NO_WATERMARKS),
    ForeignOption::harmless("signal.poll.interval.ms", "signals are handled as they arrive"),
    ForeignOption::harmless("signal.kafka.poll.timeout.ms", "signals are handled as they arrive"),
    ForeignOption::harmless("signal.kafka.groupId", "the position in the signal topic is part of the connector's offset"),
    ForeignOption::refused("signal.file", "send signals through a table or a topic"),
    ForeignOption::only("notification.enabled.channels", &["log"], "follow snapshots in the worker's log and metrics"),
    ForeignOption::harmless("notification.*", "it applies only to notification channels that are refused"),
    ForeignOption::only("openlineage.integration.enabled", &["false"], "there is no OpenLineage integration; remove the option"),
    ForeignOption::harmless("openlineage.*", "it applies only with openlineage.integration.enabled"),
    ForeignOption::only("guardrail.collections.limit.action", &["warn"], "limit the tables with table.include.list"),
    ForeignOption::harmless("guardrail.collections.max", "it only causes a warning"),
    ForeignOption::only("table.ignore.builtin", &["true"], "system tables are never captured; remove the option"),
    ForeignOption::only("include.schema.comments", &["false"], "schemas do not carry comments; remove the option"),
    ForeignOption::only("heartbeat.topics.prefix", &["__debezium-heartbeat"], "rename it to topic.heartbeat.prefix"),
    ForeignOption::only("transaction.metadata.factory", &["io.debezium.pipeline.txmetadata.DefaultTransactionMetadataFactory"], NO_JAVA),
    ForeignOption::refused("sourceinfo.struct.maker", NO_JAVA),
    ForeignOption::refused("converters", "Java classes cannot be loaded; convert fields with the Cast or TimestampConverter transform"),
    ForeignOption::refused("post.processors", "Java classes cannot be loaded; for complete rows, use REPLICA IDENTITY FULL"),
    ForeignOption::refused("column.propagate.source.type", NO_SOURCE_TYPES),
    ForeignOption::refused("datatype.propagate.source.type", NO_SOURCE_TYPES),
    ForeignOption::refused("database.initial.statements", "make the settings defaults of the database user"),
    ForeignOption::only("source.struct.version", &["v2"], "the source block always has that form; remove the option"),
    ForeignOption::only("toasted.value.placeholder", &["__debezium_unavailable_value"], "rename it to unavailable.value.placeholder"),
    ForeignOption::only(
        "transaction.topic",
        &["${database.server.name}.transaction"],
        "put the part after the prefix in topic.transaction",
    ),
    ForeignOption::only("truncate.handling.mode", &["include"], "use skipped.operations=t"),
    ForeignOption::only("sanitize.field.names", &["false"], "use field.name.adjustment.mode=avro"),
    ForeignOption::harmless("database.server.name", "topic.prefix has replaced it, and Debezium 2 and later ignore it too"),
    ForeignOption::refused("column.blacklist", "rename it to column.exclude.list"),
    ForeignOption::refused("column.whitelist", "rename it to column.include.list"),
    ForeignOption::refused("database.blacklist", "rename it to database.exclude.list"),
    ForeignOption::refused("database.whitelist", "rename it to database.include.list"),
    ForeignOption::refused("schema.blacklist", "rename it to schema.exclude.list"),
    ForeignOption::refused("schema.whitelist", "rename it to schema.include.list"),
    ForeignOption::refused("table.blacklist", "rename it to table.exclude.list"),
    ForeignOption::refused("table.whitelist", "rename it to table.include.list"),
    ForeignOption::refused("database.*", "there is no JDBC driver to pass it to; remove it, or make it a default of the database user"),
    ForeignOption::refused("driver.*", "there is no JDBC driver to pass it to; remove it, or make it a default of the database user"),
];

/// Whether `name` is one of `keys`. A key that ends in `*` stands for all options with that prefix.
pub(super) fn declares(keys: &[Key], name: &str) -> bool {
    keys.iter().any(|key| key.name.strip_suffix('*').map_or(key.name == name, |prefix| name.starts_with(prefix)))
}
