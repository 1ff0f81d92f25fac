//! The options that both sources have.

use std::time::Duration;

use milena_connect_api::{Config, Error, Json, Key, Kind, Problem, Result, json};
use regex::{Regex, RegexBuilder};

use super::mapping::Modes;
use super::table::TableName;

pub(super) const OPTIONS: &[Key] = &[
    Key::required("topic.prefix", Kind::String, "Starts the name of each topic, and identifies the offsets."),
    Key::required("database.hostname", Kind::String, "The server's host name or IP address."),
    Key::required("database.user", Kind::String, "The user to log in as."),
    Key::optional("database.password", Kind::Password, "The user's password."),
    Key::optional("table.include.list", Kind::Patterns, "The tables to capture, as schema.table or database.table."),
    Key::optional("table.exclude.list", Kind::Patterns, "The tables to leave out."),
    Key::optional("column.include.list", Kind::Patterns, "The columns of record values, as schema.table.column."),
    Key::optional("column.exclude.list", Kind::Patterns, "The columns to leave out of record values."),
    Key::with_default("tombstones.on.delete", Kind::Boolean, "true", "Whether a tombstone follows each delete."),
    Key::with_default("skipped.operations", Kind::List, "t", "The operations to leave out: c, u, d, t, or none."),
    Key::with_default("decimal.handling.mode", Kind::Choice(&["precise", "double", "string"]), "precise", "The type of decimals."),
    Key::with_default("binary.handling.mode", Kind::Choice(&["bytes"]), "bytes", "The type of binary values."),
    Key::with_default("topic.delimiter", Kind::Choice(&["."]), ".", "Separates the parts of a topic's name."),
    Key::with_default("provide.transaction.metadata", Kind::Choice(&["false"]), "false", "There is no transaction topic."),
    Key::with_default("heartbeat.interval.ms", Kind::NON_NEGATIVE, "0", "The time between heartbeat records; 0 disables them."),
    Key::with_default("topic.heartbeat.prefix", Kind::String, "__debezium-heartbeat", "Starts the name of the heartbeat topic."),
    Key::with_default("max.batch.size", Kind::POSITIVE, "2048", "The number of records at which a batch is sent."),
];

const UNSUPPORTED: &[&str] = &[
    "column.mask.",
    "column.truncate.",
    "converters",
    "message.key.columns",
    "signal.",
    "snapshot.include.",
    "snapshot.select.statement.overrides",
    "topic.naming.strategy",
    "column.blacklist",
    "column.whitelist",
    "database.blacklist",
    "database.whitelist",
    "schema.blacklist",
    "schema.whitelist",
    "table.blacklist",
    "table.whitelist",
];

pub(crate) struct Settings {
    pub(crate) config: Config,
    pub(crate) modes: Modes,
    pub(super) exactly_once: bool,
    pub(super) prefix: String,
    /// The only source partition.
    pub(super) partition: Json,
    pub(super) tombstones: bool,
    pub(super) skipped: String,
    pub(super) heartbeat_interval: Duration,
    pub(super) max_batch_records: usize,
    /// Whether Kafka transactions follow those of the database.
    pub(super) connector_boundaries: bool,
    namespaces: [Filter; 2],
    tables: Filter,
    columns: Filter,
}

/// A pair of include and exclude lists. Like Debezium's, they match whole names and ignore case.
struct Filter {
    include: Option<Regex>,
    exclude: Option<Regex>,
}

pub(super) fn validate(config: &Config) -> Vec<Problem> {
    let mut problems = crate::unsupported(config, UNSUPPORTED);
    for option in ["topic.prefix", "topic.heartbeat.prefix"] {
        if !config.get(option).is_some_and(|prefix| prefix.chars().all(super::table::is_topic_character)) {
            problems.push(Problem::new(option, config.invalid(option, "ASCII letters, digits, `.`, `_` and `-`")));
        }
    }
    if !config.list("skipped.operations").iter().all(|operation| ["c", "u", "d", "t", "none"].contains(operation)) {
        problems.push(Problem::new("skipped.operations", config.invalid("skipped.operations", "a list of c, u, d and t, or none")));
    }
    for subject in ["schema", "database", "table", "column"] {
        problems.extend(Filter::new(config, subject).err().map(|error| Problem::new(format!("{subject}.exclude.list"), error)));
    }
    problems
}

impl Settings {
    pub(crate) fn new(config: Config, exactly_once: bool) -> Result<Self> {
        let prefix = config.string("topic.prefix")?.to_owned();
        Ok(Self {
            modes: Modes::new(&config),
            exactly_once,
            partition: json!({ "server": prefix }),
            prefix,
            tombstones: config.flag("tombstones.on.delete"),
            skipped: config.list("skipped.operations").into_iter().filter(|operation| *operation != "none").collect(),
            heartbeat_interval: config.millis("heartbeat.interval.ms")?,
            max_batch_records: config.number("max.batch.size")?,
            connector_boundaries: exactly_once && config.is("transaction.boundary", "connector"),
            namespaces: [Filter::new(&config, "schema")?, Filter::new(&config, "database")?],
            tables: Filter::new(&config, "table")?,
            columns: Filter::new(&config, "column")?,
            config,
        })
    }

    /// A namespace is a schema of PostgreSQL or a database of MySQL.
    pub(crate) fn captures_namespace(&self, namespace: &str) -> bool {
        self.namespaces.iter().all(|filter| filter.accepts(namespace))
    }

    pub(crate) fn captures(&self, name: &TableName) -> bool {
        self.captures_namespace(&name.namespace) && self.tables.accepts(&name.to_string())
    }

    pub(crate) fn captures_column(&self, table: &TableName, column: &str) -> bool {
        self.columns.accepts(&format!("{table}.{column}"))
    }
}

impl Filter {
    fn new(config: &Config, subject: &str) -> Result<Self> {
        let compile = |option: &str| -> Result<Option<Regex>> {
            let build = |_| RegexBuilder::new(config.patterns(option)?.as_str()).case_insensitive(true).build().map_err(Error::config);
            config.get(option).map(build).transpose()
        };
        let (include, exclude) = (format!("{subject}.include.list"), format!("{subject}.exclude.list"));
        match (compile(&include)?, compile(&exclude)?) {
            (Some(_), Some(_)) => Err(Error::config(format_args!("set only one of {include} and {exclude}"))),
            (include, exclude) => Ok(Self { include, exclude }),
        }
    }

    fn accepts(&self, name: &str) -> bool {
        self.include.as_ref().is_none_or(|include| include.is_match(name)) && !self.exclude.as_ref().is_some_and(|it| it.is_match(name))
    }
}
