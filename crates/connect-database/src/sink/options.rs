//! The options of Debezium's and Confluent's JDBC sinks, and the settings that either set of names yields.

use milena_connect_api::support::{ForeignOption, Placeholder, lists_field};
use milena_connect_api::{Config, Error, Key, Kind, Problem, Result};

use super::naming::{Case, NameFormat};
use super::operation::Action;
use crate::PLACEHOLDER;
use crate::zone::Zone;

const URL: Key = Key::required("connection.url", Kind::Password, "A jdbc:postgresql, jdbc:mysql or jdbc:mariadb URL.");
const PASSWORD: Key = Key::optional("connection.password", Kind::Password, "The user's password.");
const INSERT_MODES: Kind = Kind::Choice(&["insert", "upsert", "update"]);
const DELETE: &str = "delete.enabled";
const WIDEN: Key =
    Key::with_default("widen.columns", Kind::Boolean, "false", "Whether a column gets a wider type for a value that it cannot hold.");
const KEY_MODES: &[&str] = &["none", "kafka", "record_key", "record_value", "record_header"];
const KAFKA_KEY: [&str; 3] = ["__connect_topic", "__connect_partition", "__connect_offset"];

const DEBEZIUM: &[Key] = &[
    URL,
    Key::optional("connection.username", Kind::String, "The user to log in as."),
    PASSWORD,
    crate::faithful::KEY,
    Key::optional(
        "insert.mode",
        INSERT_MODES,
        "The statement that writes a row. By default a change event is upserted, and any other row inserted.",
    ),
    Key::optional(
        "primary.key.mode",
        Kind::Choice(KEY_MODES),
        "Where a row's key is. By default only a change event has one, its record key.",
    ),
    Key::optional("primary.key.fields", Kind::List, "The key's fields. The default is all fields of the record key."),
    Key::optional(DELETE, Kind::Boolean, "Whether deletes and tombstones delete rows. By default they do, unless insert.mode is insert."),
    Key::optional("truncate.enabled", Kind::Boolean, "Whether a truncate event deletes all rows. The default is the same."),
    Key::with_default("schema.evolution", Kind::Choice(&["none", "basic"]), "none", "Whether missing tables and columns are created."),
    Key::optional("collection.name.format", Kind::String, "The table's name, with ${topic} or ${source.table}. The default is ${topic}."),
    Key::optional("table.name.format", Kind::String, "An older name of collection.name.format."),
    Key::optional("quote.identifiers", Kind::Boolean, "Whether names keep their case in PostgreSQL."),
    Key::optional("field.include.list", Kind::List, "The fields to write, each as field or topic:field."),
    Key::optional("field.exclude.list", Kind::List, "The fields to leave out."),
    Key::with_default("use.time.zone", Kind::String, "UTC", "The time zone of the session, which must be UTC."),
    Key::with_default("database.time_zone", Kind::String, "UTC", "An older name of use.time.zone."),
    PLACEHOLDER,
    WIDEN,
];

const CONFLUENT: &[Key] = &[
    URL,
    Key::optional("connection.user", Kind::String, "The user to log in as."),
    PASSWORD,
    Key::with_default("insert.mode", INSERT_MODES, "insert", "The statement that writes a row."),
    Key::with_default("pk.mode", Kind::Choice(KEY_MODES.split_at(4).0), "none", "Where a row's key is."),
    Key::optional("pk.fields", Kind::List, "The key's fields. The default is all fields of the record key or value."),
    Key::with_default(DELETE, Kind::Boolean, "false", "Whether tombstones delete rows."),
    Key::with_default("auto.create", Kind::Boolean, "false", "Whether missing tables are created."),
    Key::with_default("auto.evolve", Kind::Boolean, "false", "Whether missing columns are added."),
    Key::optional("table.name.format", Kind::String, "The table's name. The default is ${topic}."),
    Key::with_default(
        "quote.sql.identifiers",
        Kind::Choice(&["always", "never"]),
        "always",
        "Whether names keep their case in PostgreSQL.",
    ),
    Key::with_default("db.timezone", Kind::String, "UTC", "The time zone of the columns that have none."),
    Key::optional("fields.whitelist", Kind::List, "The fields to write, besides the key."),
    Key::with_default("replace.null.with.default", Kind::Boolean, "false", "Whether a null is written as its field's default."),
    PLACEHOLDER,
    WIDEN,
];

pub(crate) const UTC: &[&str] = &["UTC", "GMT", "Etc/UTC", "Etc/GMT", "Z", "+00:00"];
const IN_UTC: &str = "times are written in UTC; use a column type with a time zone, or convert them in queries";
const BATCHES: &str = "each poll is one transaction, and consumer.override.max.poll.records sets its size";
const RETRIES: &str = "an outage is retried without limit";
const ONE_CONNECTION: &str = "each task has one connection";
const OTHER_DATABASE: &str = "it applies to another database";
const JAVA_NAMING: &str = "Java classes cannot be loaded; use collection.name.format, or the transforms RegexRouter and ReplaceField";
const TABLE_NAMING: &[&str] =
    &["io.debezium.sink.naming.DefaultCollectionNamingStrategy", "io.debezium.connector.jdbc.naming.DefaultTableNamingStrategy"];

const DEBEZIUM_FOREIGN: &[ForeignOption] = &[
    ForeignOption::harmless("batch.size", BATCHES),
    ForeignOption::only("cloud.events.schema.name.pattern", &[r".*CloudEvents\.Envelope$"], "send change events or plain rows"),
    ForeignOption::only("collection.naming.strategy", TABLE_NAMING, JAVA_NAMING),
    ForeignOption::only("collection.table.format", &["${table}"], "use collection.name.format"),
    ForeignOption::only("column.naming.strategy", &["io.debezium.connector.jdbc.naming.DefaultColumnNamingStrategy"], JAVA_NAMING),
    ForeignOption::refused("collection.naming.*", JAVA_NAMING),
    ForeignOption::refused("column.naming.*", JAVA_NAMING),
    ForeignOption::harmless("connection.pool.*", ONE_CONNECTION),
    ForeignOption::harmless("connection.provider", ONE_CONNECTION),
    ForeignOption::harmless("connection.restart.on.errors", RETRIES),
    ForeignOption::only("database.time_zone", UTC, IN_UTC),
    ForeignOption::only("dialect.postgres.postgis.schema", &["public"], "geometries are written as well-known binary; remove the option"),
    ForeignOption::harmless("dialect.postgres.unnest.insert.enabled", "a statement always has several rows"),
    ForeignOption::harmless("dialect.sqlserver.*", OTHER_DATABASE),
    ForeignOption::harmless("flush.max.retries", RETRIES),
    ForeignOption::harmless("flush.retry.delay.ms", RETRIES),
    ForeignOption::harmless("hibernate.c3p0.*", ONE_CONNECTION),
    ForeignOption::harmless("hibernate.dialect", "the URL names the database"),
    ForeignOption::harmless("hibernate.show_sql", "only DDL is logged"),
    ForeignOption::refused("hibernate.*", "the sink does not use Hibernate; put connection properties in connection.url"),
    ForeignOption::only("openlineage.integration.enabled", &["false"], "remove the option"),
    ForeignOption::only("table.naming.strategy", TABLE_NAMING, JAVA_NAMING),
    ForeignOption::harmless("use.reduction.buffer", "every change is applied, in order"),
    ForeignOption::only("use.time.zone", UTC, IN_UTC),
];

/// `url` checks the other `connection.*` options, which Confluent's sink passes to the driver.
const CONFLUENT_FOREIGN: &[ForeignOption] = &[
    ForeignOption::harmless("batch.size", BATCHES),
    ForeignOption::harmless("connection.attempts", RETRIES),
    ForeignOption::harmless("connection.backoff.ms", RETRIES),
    ForeignOption::only("date.calendar.system", &["PROLEPTIC_GREGORIAN"], "dates before 1582 are Gregorian too; remove the option"),
    ForeignOption::harmless("date.timezone", "a date is written as the record has it"),
    ForeignOption::only("dialect.name", &["PostgreSqlDatabaseDialect", "MySqlDatabaseDialect"], "the URL names the database; remove it"),
    ForeignOption::only(
        "jdbc.credentials.provider.class",
        &["io.confluent.connect.jdbc.util.DefaultJdbcCredentialsProvider"],
        "set connection.user and connection.password, with placeholders for secrets",
    ),
    ForeignOption::harmless("max.retries", RETRIES),
    ForeignOption::harmless("mssql.use.merge.holdlock", OTHER_DATABASE),
    ForeignOption::harmless("retry.backoff.ms", RETRIES),
    ForeignOption::harmless("table.types", "the sink writes to any table or view of that name"),
    ForeignOption::refused("timestamp.fields.list", "convert those fields with the transform TimestampConverter"),
    ForeignOption::harmless("timestamp.precision.mode", "it applies only to timestamp.fields.list"),
    ForeignOption::harmless("trim.sensitive.log", "errors never include the server's copy of a row"),
];

/// Whose JDBC sink a connector replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Vendor {
    Debezium,
    /// Takes only flat rows, and writes Debezium's logical types as their physical values.
    Confluent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyMode {
    None,
    /// The record's topic, partition and offset.
    Kafka,
    RecordKey,
    RecordValue,
    RecordHeader,
}

/// Whether the sink applies an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Choice {
    Yes,
    No,
    /// No option says it, so it does, in a table that has the record's key.
    Implied,
}

pub(crate) struct Settings {
    pub(super) vendor: Vendor,
    pub(super) is_faithful: bool,
    /// Whether `faithful.copy` has chosen the name format, which leaves out the schema.
    pub(super) has_implied_format: bool,
    pub(super) write: Action,
    /// Whether a change event is upserted although `write` inserts.
    pub(super) implies_upserts: bool,
    pub(super) key_mode: KeyMode,
    /// Whether a change event has its record key although `key_mode` has none.
    pub(super) implies_key: bool,
    pub(super) key_fields: Vec<String>,
    pub(super) deletes: Choice,
    pub(super) truncates: Choice,
    pub(super) creates_tables: bool,
    pub(super) adds_columns: bool,
    pub(super) widens_columns: bool,
    pub(super) format: NameFormat,
    pub(super) case: Case,
    /// Entries are `field` or `topic:field`.
    pub(super) included: Vec<String>,
    pub(super) excluded: Vec<String>,
    pub(super) nulls_to_defaults: bool,
    pub(super) placeholder: Placeholder,
    /// That of the columns without one.
    pub(super) zone: Zone,
}

impl Vendor {
    pub(super) fn options(self) -> &'static [Key] {
        self.choose(DEBEZIUM, CONFLUENT)
    }

    pub(super) fn foreign_options(self) -> &'static [ForeignOption] {
        self.choose(DEBEZIUM_FOREIGN, CONFLUENT_FOREIGN)
    }

    pub(super) fn choose<T>(self, debezium: T, confluent: T) -> T {
        match self {
            Self::Debezium => debezium,
            Self::Confluent => confluent,
        }
    }

    pub(super) fn problems(self, config: &Config) -> Vec<Problem> {
        let (mode, fields) = self.key_options();
        let (has_key, count) = (config.get(mode).is_some() && !config.is(mode, "none"), config.list(fields).len());
        let is_debezium = self == Self::Debezium;
        let has_both_lists = config.get("field.include.list").and(config.get("field.exclude.list")).is_some();
        let checks = [
            (
                "insert.mode",
                !has_key && config.get("insert.mode").is_some() && !config.is("insert.mode", "insert"),
                format!("insert.mode=upsert or update needs a {mode}"),
            ),
            (DELETE, config.flag(DELETE) && !config.is(mode, "record_key"), format!("delete.enabled needs {mode}=record_key")),
            (fields, is_debezium && count > 0 && !has_key, format!("{fields} needs a {mode}")),
            (
                fields,
                config.is(mode, "kafka") && count != 0 && (is_debezium || count != KAFKA_KEY.len()),
                format!("with {mode}=kafka, {fields} must {}", self.choose("be empty", "name the topic, partition and offset columns")),
            ),
            ("field.exclude.list", is_debezium && has_both_lists, "set only one of field.include.list and field.exclude.list".to_owned()),
        ];
        let failed = checks.into_iter().filter(|(_, is_wrong, _)| *is_wrong);
        let mut problems: Vec<_> = failed.map(|(option, _, message)| Problem::new(option, Error::config(message))).collect();
        problems.extend(NameFormat::new(self, config).err().map(|error| Problem::new(NameFormat::option(self, config), error)));
        problems.extend(self.zone(config).err().map(|error| Problem::new("db.timezone", error)));
        problems.extend(ForeignOption::problems(config, &[self.foreign_options()]));
        problems
    }

    fn zone(self, config: &Config) -> Result<Zone> {
        if self == Self::Confluent && config.get("db.timezone").is_some() { Zone::of(config) } else { Ok(Zone::UTC) }
    }

    pub(super) fn key_options(self) -> (&'static str, &'static str) {
        self.choose(("primary.key.mode", "primary.key.fields"), ("pk.mode", "pk.fields"))
    }
}

impl Settings {
    /// Those of the sink of `milena copy`, which has the `options`.
    #[cfg(all(feature = "mysql", feature = "postgres"))]
    pub(crate) fn of_copy(options: milena_connect_api::Properties) -> Result<Self> {
        Self::new(Vendor::Debezium, &Config::new(options, Vendor::Debezium.options()))
    }

    /// Whether the sink writes `field` of the records of `topic`.
    pub(crate) fn includes(&self, topic: &str, field: &str) -> bool {
        let lists = |entries| lists_field(entries, topic, field);
        (self.included.is_empty() || lists(&self.included)) && !lists(&self.excluded)
    }

    pub(super) fn new(vendor: Vendor, config: &Config) -> Result<Self> {
        let list = |option| Vec::from_iter(config.list(option).into_iter().map(str::to_owned));
        let (mode, fields) = vendor.key_options();
        let key_modes =
            KEY_MODES.iter().zip([KeyMode::None, KeyMode::Kafka, KeyMode::RecordKey, KeyMode::RecordValue, KeyMode::RecordHeader]);
        let key_mode = key_modes.into_iter().find(|(name, _)| config.is(mode, name)).map_or(KeyMode::None, |(_, mode)| mode);
        let writes = [("upsert", Action::Upsert), ("update", Action::Update)];
        let evolves = config.is("schema.evolution", "basic");
        let is_faithful = vendor.choose(config.flag(crate::faithful::KEY.name), false);
        // With the coordinates of a record as its key, the table is a log of events.
        let is_log = config.is("insert.mode", "insert") || key_mode == KeyMode::Kafka;
        let choice = |option| match config.get(option) {
            Some(_) if config.flag(option) => Choice::Yes,
            None if !is_log => Choice::Implied,
            Some(_) | None => Choice::No,
        };
        Ok(Self {
            implies_upserts: config.get("insert.mode").is_none() && !is_log,
            implies_key: config.get(mode).is_none() && !is_log,
            vendor,
            is_faithful,
            has_implied_format: is_faithful
                && config.get("collection.name.format").is_none()
                && config.is("table.name.format", "${source.table}"),
            write: writes.into_iter().find(|(mode, _)| config.is("insert.mode", mode)).map_or(Action::Insert, |(_, action)| action),
            key_mode,
            key_fields: match list(fields) {
                names if names.is_empty() && key_mode == KeyMode::Kafka => KAFKA_KEY.map(str::to_owned).into(),
                names => names,
            },
            deletes: choice(DELETE),
            truncates: vendor.choose(choice("truncate.enabled"), Choice::No),
            creates_tables: vendor.choose(evolves, config.flag("auto.create")),
            adds_columns: vendor.choose(evolves, config.flag("auto.evolve")),
            widens_columns: config.flag(WIDEN.name),
            format: NameFormat::new(vendor, config)?,
            case: Case::new(vendor, config),
            included: list(vendor.choose("field.include.list", "fields.whitelist")),
            excluded: vendor.choose(list("field.exclude.list"), Vec::new()),
            nulls_to_defaults: vendor.choose(false, config.flag("replace.null.with.default")),
            placeholder: Placeholder::new(config.string(PLACEHOLDER.name)?),
            zone: vendor.zone(config)?,
        })
    }
}
