//! The options of Confluent's JDBC source, and the settings that they yield.

use std::time::Duration;

use milena_connect_api::support::ForeignOption;
use milena_connect_api::{Config, Error, Key, Kind, Problem, Result};
use regex::Regex;

use super::fields::Conversions;
use crate::sink::Vendor;
use crate::sink::url::Url;
use crate::zone::Zone;

const MODES: Kind = Kind::Choice(&["bulk", "incrementing", "timestamp", "timestamp+incrementing"]);
const NUMERIC_MAPPINGS: Kind = Kind::Choice(&["none", "precision_only", "best_fit", "best_fit_eager_double"]);
const GRANULARITIES: Kind = Kind::Choice(&[
    "connect_logical",
    "micros_long",
    "micros_string",
    "micros_iso_datetime_string",
    "nanos_long",
    "nanos_string",
    "nanos_iso_datetime_string",
]);
/// The end of the year 9999, in milliseconds.
const MAX_TIMESTAMP: i64 = 253_402_300_799_999;
pub(super) const TABLE_TYPES: [&str; 5] = ["TABLE", "PARTITIONED TABLE", "VIEW", "MATERIALIZED VIEW", "FOREIGN TABLE"];
pub(super) const INCREMENTING: ColumnOptions = ColumnOptions { name: "incrementing.column.name", mapping: "incrementing.column.mapping" };
pub(super) const TIMESTAMP: ColumnOptions = ColumnOptions { name: "timestamp.column.name", mapping: "timestamp.columns.mapping" };
pub(super) const DECIMALS: &str = "decimal.handling.mode";
const TABLE_LISTS: [&str; 4] = ["table.whitelist", "table.blacklist", "table.include.list", "table.exclude.list"];

pub(super) const OPTIONS: &[Key] = &[
    Key::required("connection.url", Kind::Password, "A jdbc:postgresql, jdbc:mysql or jdbc:mariadb URL."),
    Key::optional("connection.user", Kind::String, "The user to log in as."),
    Key::optional("connection.password", Kind::Password, "The user's password."),
    Key::required("mode", MODES, "Whether each poll reads all rows, or which columns identify the new ones."),
    Key::optional("topic.prefix", Kind::String, "Precedes a table's name in its topic. For a query, it is the whole topic."),
    Key::optional("query", Kind::String, "A query to poll instead of tables."),
    Key::optional("query.suffix", Kind::String, "Ends each query. Except in bulk mode, it can only be a LIMIT."),
    Key::optional("table.whitelist", Kind::List, "The names of the tables to poll."),
    Key::optional("table.blacklist", Kind::List, "The names of the tables to leave out."),
    Key::optional("table.include.list", Kind::Patterns, "The tables to poll, as patterns for schema.table or database.table."),
    Key::optional("table.exclude.list", Kind::Patterns, "Patterns for the tables to leave out."),
    Key::with_default("table.types", Kind::List, "TABLE", "The kinds of table to poll, such as TABLE or VIEW."),
    Key::optional("schema.pattern", Kind::String, "A LIKE pattern for the schemas of PostgreSQL."),
    Key::optional("catalog.pattern", Kind::String, "A LIKE pattern for the databases. The default is the URL's."),
    Key::optional(INCREMENTING.name, Kind::String, "The column that grows with each row. The default is the generated one."),
    Key::optional(INCREMENTING.mapping, Kind::List, "That column by table, as pattern:column."),
    Key::optional(TIMESTAMP.name, Kind::List, "The columns whose first value that is not null is the time of a row's last change."),
    Key::optional(TIMESTAMP.mapping, Kind::List, "Those columns by table, as pattern:[column|column]."),
    Key::with_default("validate.non.null", Kind::Boolean, "true", "Whether the task fails if those columns of a table can be null."),
    Key::optional("timestamp.initial", Kind::Integer(-1, MAX_TIMESTAMP), "Where to start, in milliseconds since 1970; -1 is now."),
    Key::with_default("timestamp.delay.interval.ms", Kind::Integer(0, MAX_TIMESTAMP), "0", "How much longer a row is held back."),
    Key::optional("late.commit.wait.ms", Kind::NON_NEGATIVE, "The age at which an open transaction no longer holds rows back."),
    Key::optional("db.timezone", Kind::String, "The time zone of the columns that have none. The default is UTC."),
    Key::with_default("timestamp.granularity", GRANULARITIES, "connect_logical", "The type of timestamps."),
    Key::optional("numeric.mapping", NUMERIC_MAPPINGS, "Which of PostgreSQL's numeric columns become integers or doubles."),
    Key::with_default(DECIMALS, Kind::Choice(&["precise", "string"]), "precise", "precise, or string to send decimals as text."),
    Key::with_default("numeric.precision.mapping", Kind::Boolean, "false", "An older form of numeric.mapping=precision_only."),
    Key::with_default("quote.sql.identifiers", Kind::Choice(&["always", "never"]), "always", "never ignores the case of table lists."),
    Key::with_default("poll.interval.ms", Kind::POSITIVE, "5000", "The pause between polls."),
    Key::with_default("table.poll.interval.ms", Kind::Integer(1, i64::MAX), "60000", "The time between checks for new tables."),
    Key::with_default("batch.max.rows", Kind::POSITIVE, "100", "The number of records at which a batch is sent."),
];

const RETRIES: &str = "an outage is retried without limit, and errors.restart.* applies to other failures";
const ISOLATION: &[&str] = &["DEFAULT", "READ_COMMITTED", "REPEATABLE_READ", "SERIALIZABLE"];

/// `Url` checks the other `connection.*` options, which Confluent's source passes to the driver.
const FOREIGN: &[ForeignOption] = &[
    ForeignOption::harmless("connection.attempts", RETRIES),
    ForeignOption::harmless("connection.backoff.ms", RETRIES),
    ForeignOption::only("date.calendar.system", &["PROLEPTIC_GREGORIAN"], "dates before 1582 are Gregorian too; remove the option"),
    ForeignOption::only("dialect.name", &["PostgreSqlDatabaseDialect", "MySqlDatabaseDialect"], "the URL names the database; remove it"),
    ForeignOption::only(
        "jdbc.credentials.provider.class",
        &["io.confluent.connect.jdbc.util.DefaultJdbcCredentialsProvider"],
        "set connection.user and connection.password, with placeholders for secrets",
    ),
    ForeignOption::refused("query.masked", "use query, with a placeholder to keep it secret"),
    ForeignOption::harmless("query.retry.attempts", RETRIES),
    ForeignOption::harmless("table.monitoring.startup.polling.limit.ms", "tasks start when the tables are known"),
    ForeignOption::only("transaction.isolation.mode", ISOLATION, "a poll is one statement, which reads committed rows; remove the option"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Bulk,
    Incrementing,
    Timestamp,
    TimestampAndIncrementing,
}

/// The two options that can name the columns of one part of the cursor.
#[derive(Debug, Clone, Copy)]
pub(super) struct ColumnOptions {
    pub(super) name: &'static str,
    pub(super) mapping: &'static str,
}

pub(super) struct Settings {
    pub(super) config: Config,
    pub(super) url: Url,
    pub(super) mode: Mode,
    /// Without a closing semicolon.
    pub(super) query: Option<String>,
    /// The `LIMIT` of `query.suffix`, in the incremental modes.
    pub(super) row_limit: Option<u64>,
    pub(super) conversions: Conversions,
    pub(super) delay_micros: i64,
    pub(super) wait_limit: Option<Duration>,
    pub(super) batch_rows: usize,
}

impl Mode {
    pub(super) fn of(config: &Config) -> Self {
        let modes = [("incrementing", Self::Incrementing), ("timestamp", Self::Timestamp), ("bulk", Self::Bulk)];
        modes.into_iter().find(|(name, _)| config.is("mode", name)).map_or(Self::TimestampAndIncrementing, |(_, mode)| mode)
    }

    pub(super) fn has_timestamp(self) -> bool {
        matches!(self, Self::Timestamp | Self::TimestampAndIncrementing)
    }

    pub(super) fn has_incrementing(self) -> bool {
        matches!(self, Self::Incrementing | Self::TimestampAndIncrementing)
    }
}

impl ColumnOptions {
    /// The columns of the table with these qualified names, or of the query if there are none. Empty if neither option is set.
    pub(super) fn columns(self, config: &Config, table: &[String]) -> Result<Vec<String>> {
        let rules = self.rules(config)?;
        if rules.is_empty() {
            return Ok(config.list(self.name).into_iter().map(str::to_owned).collect());
        }
        let mut matching = rules.into_iter().filter(|(pattern, _)| table.iter().any(|name| pattern.is_match(name)));
        match (matching.next(), matching.next()) {
            (Some((_, columns)), None) => Ok(columns),
            _ => Err(Error::config(format_args!("exactly one entry of {} must match the table", self.mapping))),
        }
    }

    fn is_set(self, config: &Config) -> bool {
        config.get(self.name).or(config.get(self.mapping)).is_some()
    }

    fn rules(self, config: &Config) -> Result<Vec<(Regex, Vec<String>)>> {
        let rule = |entry: &str| {
            let (pattern, columns) = entry.rsplit_once(':')?;
            // It is checked alone, because `a)(b` would be valid inside the group.
            Regex::new(pattern).ok()?;
            let columns = columns.trim().trim_start_matches('[').trim_end_matches(']').split('|');
            let columns: Vec<String> = columns.map(|column| column.trim().to_owned()).collect();
            let pattern = Regex::new(&format!("^(?:{})$", pattern.trim())).ok()?;
            columns.iter().all(|column| !column.is_empty()).then_some((pattern, columns))
        };
        let rules: Option<Vec<_>> = config.list(self.mapping).into_iter().map(rule).collect();
        rules.ok_or_else(|| config.invalid(self.mapping, "entries such as public.orders:id or .*:[updated_at|created_at]"))
    }

    fn check(self, config: &Config) -> Result<()> {
        if !self.rules(config)?.is_empty() && config.get(self.name).or(config.get("query")).is_some() {
            return Err(Error::config(format_args!("{} cannot be combined with {} or query", self.mapping, self.name)));
        }
        Ok(())
    }
}

impl Settings {
    /// A Java worker may have stored `config`, so it is validated again.
    pub(super) fn new(config: &Config) -> Result<Self> {
        let problems: Vec<String> = problems(config).into_iter().map(|problem| problem.message).collect();
        if !problems.is_empty() {
            return Err(Error::config(problems.join("; ")));
        }
        let url = Url::parse(Vendor::Confluent, config)?;
        Ok(Self {
            config: config.clone(),
            mode: Mode::of(config),
            query: config.get("query").map(|query| query.trim_end_matches([';', ' ', '\n']).to_owned()),
            row_limit: row_limit(config)?,
            conversions: Conversions::new(config, &url.parameters)?,
            delay_micros: config.number::<i64>("timestamp.delay.interval.ms")? * 1000,
            wait_limit: config.get("late.commit.wait.ms").map(|_| config.millis("late.commit.wait.ms")).transpose()?,
            batch_rows: config.number("batch.max.rows")?,
            url,
        })
    }
}

pub(super) fn problems(config: &Config) -> Vec<Problem> {
    let mode = Mode::of(config);
    let is_set = |option: &str| config.get(option).is_some();
    let has_query = is_set("query");
    let refuse = |is_wrong: bool, message: &str| if is_wrong { Err(Error::config(message)) } else { Ok(()) };
    let is_table_type = |name: &&str| TABLE_TYPES.iter().any(|known| known.eq_ignore_ascii_case(name));
    let has_table_list = TABLE_LISTS.into_iter().any(is_set);
    let url = Url::parse(Vendor::Confluent, config);
    let checks = [
        ("connection.url", url.and_then(|url| Conversions::check_parameters(&url.parameters))),
        ("query", refuse(has_query && has_table_list, "query replaces the tables; remove it, or the list of tables")),
        ("topic.prefix", refuse(has_query && !is_set("topic.prefix"), "with a query, topic.prefix must name the topic")),
        ("table.blacklist", refuse(TABLE_LISTS[..2].iter().all(|it| is_set(it)), "set only one of table.whitelist and table.blacklist")),
        (
            "table.types",
            match config.list("table.types") {
                types if !types.is_empty() && types.iter().all(is_table_type) => Ok(()),
                _ => Err(config.invalid("table.types", format_args!("some of {}", TABLE_TYPES.join(", ")))),
            },
        ),
        (TIMESTAMP.name, refuse(mode.has_timestamp() && !TIMESTAMP.is_set(config), "this mode needs timestamp.column.name")),
        (
            INCREMENTING.name,
            refuse(mode.has_incrementing() && has_query && !INCREMENTING.is_set(config), "a query needs incrementing.column.name"),
        ),
        (TIMESTAMP.mapping, TIMESTAMP.check(config)),
        (INCREMENTING.mapping, INCREMENTING.check(config)),
        ("query.suffix", row_limit(config).map(drop)),
        ("db.timezone", Zone::of(config).map(drop)),
    ];
    let failed = checks.into_iter().filter_map(|(option, result)| Some(Problem::new(option, result.err()?)));
    failed.chain(ForeignOption::problems(config, &[FOREIGN])).collect()
}

/// The options that are set, but that the mode does not read. Confluent's source accepts them too.
pub(super) fn unused(config: &Config) -> Vec<&'static str> {
    let mode = Mode::of(config);
    let options = [
        (INCREMENTING.name, mode.has_incrementing()),
        (INCREMENTING.mapping, mode.has_incrementing()),
        (TIMESTAMP.name, mode.has_timestamp()),
        (TIMESTAMP.mapping, mode.has_timestamp()),
        ("timestamp.initial", mode.has_timestamp()),
        ("late.commit.wait.ms", mode != Mode::Bulk),
    ];
    let unused = options.into_iter().filter(|(option, is_read)| !is_read && config.get(option).is_some()).map(|(option, _)| option);
    let has_unused_delay = !mode.has_timestamp() && !config.is("timestamp.delay.interval.ms", "0");
    unused.chain(has_unused_delay.then_some("timestamp.delay.interval.ms")).collect()
}

/// Any other suffix could drop rows below the offset (P2).
fn row_limit(config: &Config) -> Result<Option<u64>> {
    let Some(suffix) = config.get("query.suffix").filter(|_| Mode::of(config) != Mode::Bulk) else { return Ok(None) };
    let suffix = suffix.trim_end_matches(';').to_ascii_lowercase();
    let count = match Vec::from_iter(suffix.split_whitespace())[..] {
        ["limit", count] | ["fetch", "first" | "next", count, "row" | "rows", "only"] => count.parse().ok().filter(|count| *count > 0),
        _ => None,
    };
    count.map(Some).ok_or_else(|| config.invalid("query.suffix", "LIMIT and a number in this mode; put other clauses in query"))
}
