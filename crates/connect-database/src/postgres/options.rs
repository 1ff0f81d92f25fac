//! The options of the PostgreSQL source, and Debezium's other options for it.

use milena_connect_api::support::ForeignOption;
use milena_connect_api::{Config, Key, Kind, Problem};

use super::managed::MANAGED;
use super::{endpoint, publication, replication};
use crate::PLACEHOLDER;
use crate::capture::selection::Filter;

const TLS_MODES: Kind = Kind::Choice(&["disable", "allow", "prefer", "require", "verify-ca", "verify-full"]);
const TIME_MODES: Kind = Kind::Choice(&["adaptive", "adaptive_time_microseconds", "connect"]);
const CREATION_MODES: Kind = Kind::Choice(&["all_tables", "filtered", "following", "no_tables", "disabled"]);
const SNAPSHOT_MODES: Kind = Kind::Choice(&["initial", "when_needed", "always", "no_data", "never"]);
const MISMATCH_MODES: Kind = Kind::Choice(&["no_validation", "trust_offset", "trust_slot", "trust_greater_lsn"]);

pub(super) const OPTIONS: &[Key] = &[
    Key::with_default("database.port", Kind::Integer(1, 65535), "5432", "The server's port."),
    Key::required("database.dbname", Kind::String, "The database to capture."),
    Key::with_default("database.sslmode", TLS_MODES, "prefer", "Whether to encrypt, and how to verify the server."),
    Key::optional("database.sslrootcert", Kind::String, "A PEM file with the certificates to trust."),
    Key::optional("database.sslcert", Kind::String, "A PEM file with the client's certificate."),
    Key::optional("database.sslkey", Kind::String, "A PEM or DER file with the client's unencrypted private key."),
    Key::with_default("plugin.name", Kind::Choice(&["pgoutput"]), "pgoutput", "The output plugin."),
    Key::with_default("slot.name", Kind::String, "debezium", "The replication slot. It is created at the first start."),
    Key::with_default("slot.failover", Kind::Boolean, "false", "Whether standbys of PostgreSQL 17 or later keep a copy of the slot."),
    Key::optional("slot.stream.params", Kind::String, "origin=none leaves out the changes that replication has applied."),
    Key::with_default("slot.retained.warning.bytes", Kind::Integer(1, i64::MAX), "1073741824", "The retained log that causes a warning."),
    Key::with_default("offset.mismatch.strategy", MISMATCH_MODES, "trust_offset", "trust_slot accepts a slot that is beyond the offset."),
    Key::with_default("publication.name", Kind::String, "dbz_publication", "The publication that selects the tables."),
    Key::with_default("publication.autocreate.mode", CREATION_MODES, "all_tables", "Which tables a missing publication gets."),
    MANAGED,
    Key::with_default(
        "decimal.scales.kept",
        Kind::Boolean,
        "false",
        "Whether a numeric without a declared scale keeps its trailing zeros.",
    ),
    Key::optional(
        "publish.via.partition.root",
        Kind::Boolean,
        "Whether partitions have the name of their parent. By default they do with faithful.copy, or if only parents are listed.",
    ),
    Key::optional("replica.identity.autoset.values", Kind::List, "Replica identities to set, such as public.orders:FULL."),
    Key::optional("schema.include.list", Kind::Patterns, "The schemas to capture."),
    Key::optional("schema.exclude.list", Kind::Patterns, "The schemas to leave out."),
    Key::optional("message.prefix.include.list", Kind::Patterns, "The prefixes of the logical messages to capture."),
    Key::optional("message.prefix.exclude.list", Kind::Patterns, "The prefixes of the logical messages to leave out."),
    Key::with_default("snapshot.mode", SNAPSHOT_MODES, "initial", "When to copy existing rows."),
    Key::with_default("time.precision.mode", TIME_MODES, "adaptive", "The types of dates, times and timestamps."),
    Key::with_default("interval.handling.mode", Kind::Choice(&["numeric", "string"]), "numeric", "The type of intervals."),
    Key::with_default("hstore.handling.mode", Kind::Choice(&["json", "map"]), "json", "The type of hstore values."),
    Key::with_default("money.fraction.digits", Kind::Integer(0, 18), "2", "The scale of money values."),
    Key::with_default(
        "include.unknown.datatypes",
        Kind::Boolean,
        "false",
        "Whether columns of other types are sent as bytes instead of text.",
    ),
    Key::with_default("status.update.interval.ms", Kind::POSITIVE, "10000", "The longest time between reports to the server."),
    PLACEHOLDER,
];

const CONFIRMS: &str = "the slot is always confirmed up to the committed offset; remove the option";
const ONE_DATABASE: &str = "a connector reads only database.dbname; use schema.include.list or schema.exclude.list";

pub(super) const FOREIGN: &[ForeignOption] = &[
    ForeignOption::harmless("database.tcpKeepAlive", "TCP keepalives are always on"),
    ForeignOption::harmless("database.include.list", "Debezium ignores it for PostgreSQL too"),
    ForeignOption::refused("database.exclude.list", ONE_DATABASE),
    ForeignOption::refused("database.sslfactory", "choose the verification with database.sslmode and database.sslrootcert"),
    ForeignOption::refused("database.sslpassword", "decrypt the key with `openssl pkey`, and restrict the permissions of its file"),
    ForeignOption::harmless("include.schema.changes", "PostgreSQL does not log DDL, so Debezium ignores it too"),
    ForeignOption::harmless("schema.refresh.mode", "a table's schema is rebuilt whenever the server describes it"),
    ForeignOption::only("flush.lsn.source", &["true"], CONFIRMS),
    ForeignOption::only("lsn.flush.mode", &["connector", "connector_and_driver"], CONFIRMS),
    ForeignOption::harmless("lsn.flush.timeout.*", "confirming a position does not wait for the server"),
    ForeignOption::only(
        "slot.drop.on.stop",
        &["false"],
        "each restart would lose changes; call pg_drop_replication_slot when you are done",
    ),
    ForeignOption::harmless("slot.max.retries", "a slot that is in use is retried without limit"),
    ForeignOption::harmless("slot.retry.delay.ms", "a slot that is in use is retried without limit"),
    ForeignOption::harmless("snapshot.isolation.mode", "a snapshot always sees one position of the log"),
    ForeignOption::only("snapshot.locking.mode", &["none", "shared"], "a snapshot holds ACCESS SHARE locks; remove the option"),
    ForeignOption::only(
        "topic.naming.strategy",
        &["io.debezium.schema.SchemaTopicNamingStrategy"],
        "rename topics with the RegexRouter transform",
    ),
    ForeignOption::only("xmin.fetch.interval.ms", &["0"], "source.xmin is always null; read it from pg_replication_slots"),
    ForeignOption::only("sourceinfo.struct.maker", &["io.debezium.connector.postgresql.PostgresSourceInfoStructMaker"], "remove it"),
];

pub(super) fn validate(config: &Config) -> Vec<Problem> {
    let is_slot_name = |name: &str| name.len() < 64 && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
    let expect = |option, is_valid: bool, expected| (option, (!is_valid).then(|| config.invalid(option, expected)));
    let is_text = !config.get(PLACEHOLDER.name).is_some_and(|text| text.starts_with("hex:"));
    let repairs = config.flag(crate::faithful::KEY.name);
    let may_manage = repairs && config.is("publication.autocreate.mode", "filtered");
    let may_protect = repairs && !config.is("publication.autocreate.mode", "disabled");
    let checks = [
        ("database.hostname", endpoint(config).err()),
        expect("slot.name", config.get("slot.name").is_some_and(is_slot_name), "1 to 63 lower-case letters, digits or underscores"),
        expect(PLACEHOLDER.name, is_text, "plain text, without the prefix hex:"),
        expect(
            MANAGED.name,
            !config.flag(MANAGED.name) || may_manage,
            "false without faithful.copy and publication.autocreate.mode=filtered",
        ),
        expect(
            MANAGED.name,
            !config.is(MANAGED.name, "selected") || may_protect,
            "false without faithful.copy, or with publication.autocreate.mode=disabled",
        ),
        ("slot.stream.params", replication::stream_parameters(config).err()),
        ("replica.identity.autoset.values", publication::identities(config).err()),
        ("message.prefix.exclude.list", Filter::new(config, "message.prefix").err()),
    ];
    checks.into_iter().filter_map(|(option, error)| Some(Problem::new(option, error?))).collect()
}
