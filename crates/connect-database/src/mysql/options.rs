//! The options of the MySQL source, and Debezium's other options for MySQL with the reason why each is harmless or refused.

use milena_connect_api::support::ForeignOption;
use milena_connect_api::{Key, Kind};

const TLS_MODES: Kind =
    Kind::Choice(&["disabled", "preferred", "required", "verify_ca", "verify_identity", "disable", "trust", "verify-ca", "verify-full"]);
const TIME_MODES: Kind = Kind::Choice(&["adaptive_time_microseconds", "connect"]);
const SNAPSHOT_MODES: Kind =
    Kind::Choice(&["initial", "when_needed", "always", "no_data", "schema_only", "recovery", "schema_only_recovery"]);
const LOCKING_MODES: Kind = Kind::Choice(&["minimal", "extended", "none"]);

pub(super) const OPTIONS: &[Key] = &[
    Key::with_default("database.port", Kind::Integer(1, 65535), "3306", "The server's port."),
    Key::required("database.server.id", Kind::Integer(1, u32::MAX as i64), "An ID that no server, replica or other connector has."),
    Key::with_default("database.ssl.mode", TLS_MODES, "preferred", "Whether to encrypt, and how to verify the server."),
    Key::optional("database.ssl.truststore", Kind::String, "A PEM file with the certificates to trust."),
    Key::optional("database.include.list", Kind::Patterns, "The databases to capture."),
    Key::optional("database.exclude.list", Kind::Patterns, "The databases to leave out."),
    Key::with_default("snapshot.mode", SNAPSHOT_MODES, "initial", "When to copy existing rows."),
    Key::with_default("snapshot.locking.mode", LOCKING_MODES, "minimal", "Whether MySQL's writers wait while a snapshot begins."),
    Key::with_default("include.schema.changes", Kind::Boolean, "true", "Whether DDL goes to the topic named by topic.prefix."),
    Key::with_default("include.query", Kind::Boolean, "false", "Whether source.query has the statement, if MySQL logs it."),
    Key::with_default("time.precision.mode", TIME_MODES, "adaptive_time_microseconds", "The types of dates, times and timestamps."),
    Key::with_default("bigint.unsigned.handling.mode", Kind::Choice(&["long", "precise"]), "long", "The type of BIGINT UNSIGNED."),
    Key::with_default("uuid.handling.mode", Kind::Choice(&["auto", "string", "bytes"]), "auto", "The type of MariaDB's UUID."),
    Key::with_default("outbox.backlog.order", Kind::Choice(&["written", "key"]), "written", "key allows an outbox snapshot in any order."),
    Key::with_default("xa.handling.mode", Kind::Choice(&["fail", "prepare"]), "fail", "Whether a prepared XA transaction is sent."),
];

const NO_DRIVER: &str = "the connector has its own client";
const SILENCE: &str = "the task reconnects after a minute without a heartbeat from the server";
const NO_DDL: &str = "the log describes its tables, so DDL is not parsed";
const IN_UTC: &str = "TIMESTAMP values are read in UTC, whatever the server's time zone";
const UTF_8: &[&str] = &["UTF-8", "utf8", "utf8mb4"];
const UNICODE: &str = "text is read as UTF-8; remove the option";
const PUBLIC_KEY: &str = "set database.ssl.mode=verify_ca to keep the password from an impostor";
const TLS: &str = "use database.ssl.mode";
const ALL_SOURCES: &str = "transactions are captured from every server; filter by source.gtid in the consumer";

pub(super) const FOREIGN: &[ForeignOption] = &[
    ForeignOption::harmless("enable.time.adjuster", "the server has already expanded two-digit years, so a year is sent as it is"),
    ForeignOption::harmless("binlog.buffer.size", "changes that were rolled back are never sent"),
    ForeignOption::harmless("binlog.net.*", SILENCE),
    ForeignOption::harmless("connect.keep.alive*", SILENCE),
    ForeignOption::harmless("connect.timeout.ms", "a connection attempt has a fixed limit"),
    ForeignOption::harmless("use.nongraceful.disconnect", NO_DRIVER),
    ForeignOption::harmless("database.jdbc.driver", NO_DRIVER),
    ForeignOption::harmless("database.protocol", NO_DRIVER),
    ForeignOption::harmless("connector.adapter", "the connector detects MariaDB"),
    ForeignOption::harmless("database.dbname", "database.include.list selects the databases, as in Debezium"),
    ForeignOption::harmless("database.server.id.offset", "a snapshot uses database.server.id too"),
    ForeignOption::harmless("database.connectionTimeZone", IN_UTC),
    ForeignOption::harmless("database.serverTimezone", IN_UTC),
    ForeignOption::harmless("driver.connectionTimeZone", IN_UTC),
    ForeignOption::only("database.allowPublicKeyRetrieval", &["true"], PUBLIC_KEY),
    ForeignOption::only("driver.allowPublicKeyRetrieval", &["true"], PUBLIC_KEY),
    ForeignOption::only("database.characterEncoding", UTF_8, UNICODE),
    ForeignOption::only("driver.characterEncoding", UTF_8, UNICODE),
    ForeignOption::refused("database.useSSL", TLS),
    ForeignOption::refused("database.sslmode", TLS),
    ForeignOption::refused("database.ssl.keystore*", "client certificates are not supported; log in with a password"),
    ForeignOption::harmless("database.ssl.truststore.password", "the trust store is a PEM file, which has no password"),
    ForeignOption::harmless("ddl.parser.type", NO_DDL),
    ForeignOption::harmless("inconsistent.schema.handling.mode", NO_DDL),
    ForeignOption::harmless("resolve.create.table.like.schema", NO_DDL),
    ForeignOption::harmless("gtid.ignore.on.recovery", "GTIDs are used only after a failover"),
    ForeignOption::harmless("gtid.source.filter.dml.events", "it applies only to filters that are refused"),
    ForeignOption::refused("gtid.source.excludes", ALL_SOURCES),
    ForeignOption::refused("gtid.source.includes", ALL_SOURCES),
    ForeignOption::only("event.deserialization.failure.handling.mode", &["fail"], "use event.processing.failure.handling.mode"),
    ForeignOption::harmless("min.row.count.to.stream.results", "every table is streamed"),
    ForeignOption::refused("schema.exclude.list", "use database.exclude.list"),
    ForeignOption::refused("schema.include.list", "use database.include.list"),
    ForeignOption::only(
        "topic.naming.strategy",
        &["io.debezium.schema.DefaultTopicNamingStrategy"],
        "rename topics with the RegexRouter transform",
    ),
    ForeignOption::harmless("unavailable.value.placeholder", "the log has every value of a row"),
];

#[cfg(test)]
mod tests {
    use crate::capture::CaptureConnector;
    use crate::mysql::MySql;

    /// `tests/connect/DebeziumOptions.java` prints the names, for both of Debezium's classes.
    #[test]
    fn every_option_of_debezium_is_classified() {
        let (connector, names) = (CaptureConnector::<MySql>::new(), include_str!("debezium-options.txt").lines());
        assert!(names.clone().count() > 100);
        assert_eq!(names.filter(|name| *name != "tasks.max" && !connector.classifies(name)).collect::<Vec<_>>(), [""; 0]);
    }
}
