//! The options that both sources have, parsed.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use milena_connect_api::support::Destinations;
use milena_connect_api::{Bytes, Config, Error, Json, Problem, Result, Type, Value, json};
use milena_support::lock;
use regex::{Regex, RegexBuilder};

use super::TableColumns;
use super::copies::Copies;
use super::hidden::Hidden;
use super::mapping::Modes;
use super::metrics::Metrics;
use super::naming::Adjustment;
use super::offset::{Definitions, Format};
use super::rewrite::{BinaryText, Mask};
use super::selection::{Filter, Selection};
use super::table::{TableName, is_topic_character};
use super::task_state::TaskState;
use super::topics::{StoredTopics, Topics};
use crate::faithful::{self, WITHOUT_REPAIRS};

pub(crate) struct Settings {
    pub(crate) config: Config,
    pub(crate) modes: Modes,
    pub(crate) metrics: Arc<Metrics>,
    pub(super) state: Arc<TaskState>,
    pub(crate) definitions: Definitions,
    pub(super) format: Format,
    pub(super) exactly_once: bool,
    /// `faithful.copy`.
    pub(crate) repairs: bool,
    pub(crate) prefix: String,
    /// With repairs.
    topics: Option<Mutex<Topics>>,
    /// The columns that each table had when the task first saw it.
    first_columns: Mutex<TableColumns>,
    /// The only source partition.
    pub(super) partition: Json,
    pub(super) tombstones: bool,
    pub(crate) skipped: String,
    pub(super) skips_unchanged: bool,
    pub(super) heartbeat_interval: Duration,
    pub(super) max_batch_records: usize,
    pub(super) chunk_rows: usize,
    /// Whether Kafka transactions follow those of the database.
    pub(super) connector_boundaries: bool,
    pub(super) field_names: Adjustment,
    pub(super) schema_names: Adjustment,
    pub(super) binary_text: Option<BinaryText>,
    pub(super) selection: Selection,
    copied_tables: Option<Regex>,
    signal_table: Option<String>,
    pub(crate) hidden: Hidden,
    /// `None` outside a worker.
    pub(super) destinations: Option<Arc<dyn Destinations>>,
    /// Tables with the columns of their record keys.
    keys: Vec<(Regex, Vec<Regex>)>,
}

pub(super) fn validate(config: &Config) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut check = |option: &str, result: Result<()>| problems.extend(result.err().map(|error| Problem::new(option, error)));
    let expect = |option: &str, is_valid: bool, expected: &str| if is_valid { Ok(()) } else { Err(config.invalid(option, expected)) };
    for (name, _) in config.iter() {
        check(name, Mask::parse(config, name).transpose().map(drop));
    }
    for option in ["topic.prefix", "topic.heartbeat.prefix", "topic.heartbeat.name", "topic.delimiter", "topic.transaction"] {
        let is_valid = config.get(option).map_or(option == "topic.heartbeat.name", |part| part.chars().all(is_topic_character));
        check(option, expect(option, is_valid, "ASCII letters, digits, `.`, `_` and `-`"));
    }
    let lists = [("skipped.operations", &["c", "u", "d", "t", "none"][..]), ("signal.enabled.channels", &["source", "kafka"])];
    for (option, allowed) in lists {
        let is_valid = config.list(option).iter().all(|item| allowed.contains(item));
        check(option, expect(option, is_valid, &format!("a list of {}", allowed.join(", "))));
    }
    for subject in ["schema", "database", "table", "column"] {
        check(&format!("{subject}.exclude.list"), Filter::new(config, subject).map(drop));
    }
    check("message.key.columns", keys(config).map(drop));
    check(faithful::KEY.name, check_repair(config));
    for option in [request_option(true), request_option(false)] {
        check(option, requested_tables(config, option).map(drop));
    }
    let (option, name) = ("signal.data.collection", config.get("signal.data.collection"));
    check(option, expect(option, name.is_none_or(|name| name.contains('.') && !name.contains(',')), "one table, as schema.table"));
    problems
}

/// A repair replaces a whole copy, so the topic must have every change, in one order.
fn check_repair(config: &Config) -> Result<()> {
    if !config.flag(faithful::KEY.name) {
        return config.get("repair.request").map_or(Ok(()), |_| Err(Error::config("repair.request needs faithful.copy=true")));
    }
    let is_complete = config.is("snapshot.mode", "initial") || config.is("snapshot.mode", "when_needed");
    let obstacles = [
        ("skipped.operations", config.list("skipped.operations").iter().any(|operation| *operation != "none")),
        ("tombstones.on.delete", config.flag("tombstones.on.delete")),
        ("topic.creation.default.partitions", !config.is("topic.creation.default.partitions", "1")),
        ("topic.creation.default.cleanup.policy", config.list("topic.creation.default.cleanup.policy").contains(&"compact")),
        ("snapshot.mode", !is_complete),
        ("snapshot.include.collection.list", config.get("snapshot.include.collection.list").is_some()),
    ];
    match obstacles.into_iter().find(|(_, is_set)| *is_set) {
        Some((option, _)) => {
            Err(Error::config(format_args!("faithful.copy cannot repair tables with this {option}; remove it, or {WITHOUT_REPAIRS}")))
        }
        None => Ok(()),
    }
}

/// The option with which an operator acts on some tables once.
pub(super) fn request_option(repairs: bool) -> &'static str {
    if repairs { "repair.request" } else { "outdated.dismissed" }
}

/// The pattern of such an `option`.
pub(super) fn requested_tables(config: &Config, option: &str) -> Result<Option<Regex>> {
    let parse = |request: &str| whole_name(request.split_once(':').ok_or_else(|| config.invalid(option, "ID:PATTERN"))?.1);
    config.get(option).map(parse).transpose()
}

impl Settings {
    pub(crate) fn copies(&self) -> MutexGuard<'_, Copies> {
        self.state.copies()
    }

    /// `namespace` is `Database::NAMESPACE`.
    pub(crate) fn new(config: Config, namespace: &str, exactly_once: bool, format: Format) -> Result<Self> {
        let prefix = config.string("topic.prefix")?.to_owned();
        let repairs = config.flag(faithful::KEY.name);
        let signal_table = config.get("signal.data.collection").filter(|_| config.list("signal.enabled.channels").contains(&"source"));
        let metrics = Arc::<Metrics>::default();
        Ok(Self {
            modes: Modes::new(&config, format),
            state: Arc::new(TaskState::new(metrics.clone())),
            metrics,
            definitions: Definitions::default(),
            repairs,
            topics: repairs.then(Mutex::default),
            first_columns: Mutex::default(),
            format,
            exactly_once,
            partition: json!({ "server": prefix }),
            prefix,
            tombstones: config.flag("tombstones.on.delete"),
            skipped: config.list("skipped.operations").into_iter().filter(|operation| *operation != "none").collect(),
            skips_unchanged: config.flag("skip.messages.without.change"),
            heartbeat_interval: config.millis("heartbeat.interval.ms")?,
            max_batch_records: config.number("max.batch.size")?,
            chunk_rows: config.number("incremental.snapshot.chunk.size")?,
            connector_boundaries: exactly_once && config.is("transaction.boundary", "connector"),
            field_names: Adjustment::new(&config, "field.name.adjustment.mode"),
            schema_names: Adjustment::new(&config, "schema.name.adjustment.mode"),
            binary_text: BinaryText::new(&config),
            selection: Selection::new(&config, namespace)?,
            copied_tables: list(&config, "snapshot.include.collection.list")?,
            signal_table: signal_table.map(|name| name.replace(['"', '`'], "")),
            hidden: Hidden::new(&config)?,
            destinations: None,
            keys: keys(&config)?,
            config,
        })
    }

    /// A namespace is a schema of PostgreSQL or a database of MySQL.
    pub(crate) fn captures_namespace(&self, namespace: &str) -> bool {
        self.selection.has_namespace(namespace)
    }

    /// The signal table is always captured.
    pub(crate) fn captures(&self, name: &TableName) -> bool {
        self.selection.has_table(name) || self.is_signal_table(name)
    }

    /// Whether the snapshot at one position copies a captured table.
    pub(crate) fn is_in_snapshot(&self, name: &TableName) -> bool {
        if self.repairs {
            return self.copies().keyless.contains(name);
        }
        self.copied_tables.as_ref().is_none_or(|tables| tables.is_match(&name.to_string()))
    }

    pub(crate) fn captures_column(&self, table: &TableName, column: &str) -> bool {
        self.selection.has_column(table, column) && !self.hidden.is_excluded(table, column) || self.is_signal_table(table)
    }

    pub(crate) fn is_signal_table(&self, name: &TableName) -> bool {
        self.signal_table.as_ref().is_some_and(|table| *table == name.to_string())
    }

    pub(crate) fn topic_of(&self, table: &TableName) -> String {
        match self.topics() {
            Some(mut topics) => topics.of(table, |parts| self.topic(parts)),
            None => self.topic(&[&table.namespace, &table.table]),
        }
    }

    /// Returns the tables whose records have shared a topic.
    pub(super) fn restore_topics<'a>(&self, stored: StoredTopics, copied: impl Iterator<Item = &'a TableName>) -> Vec<TableName> {
        let Some(mut topics) = self.topics() else { return Vec::new() };
        let (restored, mixed) = Topics::restore(stored, copied, |parts| self.topic(parts));
        *topics = restored;
        mixed
    }

    pub(super) fn stored_topics(&self) -> StoredTopics {
        self.topics().map(|topics| topics.store()).unwrap_or_default()
    }

    fn topics(&self) -> Option<MutexGuard<'_, Topics>> {
        Some(lock(self.topics.as_ref()?))
    }

    /// The name of a topic below the prefix.
    pub(crate) fn topic(&self, parts: &[&str]) -> String {
        let name = [&[self.prefix.as_str()], parts].concat().join(self.config.get("topic.delimiter").unwrap_or("."));
        name.chars().map(|character| if is_topic_character(character) { character } else { '_' }).collect()
    }

    /// The type of binary data outside a table's columns.
    pub(crate) fn binary_type(&self) -> Type {
        if self.binary_text.is_some() { Type::String } else { Type::Bytes }
    }

    pub(crate) fn binary_value(&self, bytes: Bytes) -> Value {
        self.binary_text.into_iter().fold(bytes.into(), |value, text| text.apply(value))
    }

    pub(super) fn note_columns(&self, table: &TableName, columns: Vec<String>) {
        if !columns.is_empty() {
            lock(&self.first_columns).entry(table.clone()).or_insert(columns);
        }
    }

    /// Whether records state what the earlier rows have in `column`. Without repairs, they do so only for a column that is added while
    /// the task runs, so that the other schemas stay Debezium's.
    pub(crate) fn states_earlier_rows(&self, table: &TableName, column: &str) -> bool {
        self.repairs || lock(&self.first_columns).get(table).is_some_and(|first| first.iter().all(|name| name != column))
    }

    /// Whether `message.key.columns` has an entry for `table`, with or without columns.
    pub(crate) fn has_chosen_key(&self, table: &TableName) -> bool {
        self.keys.iter().any(|(tables, _)| tables.is_match(&table.to_string()))
    }

    /// The patterns of the columns that `message.key.columns` gives `table`, in key order.
    pub(crate) fn key_patterns(&self, table: &TableName) -> Vec<&Regex> {
        self.keys.iter().filter(|(tables, _)| tables.is_match(&table.to_string())).flat_map(|(_, columns)| columns).collect()
    }
}

/// An expression that matches whole names and ignores case.
pub(crate) fn whole_name(pattern: &str) -> Result<Regex> {
    // It is checked alone first, because `a)(b` would be valid inside the group.
    let compiled = Regex::new(pattern).and_then(|_| RegexBuilder::new(&format!("^(?:{pattern})$")).case_insensitive(true).build());
    compiled.map_err(|_| Error::config(format_args!("{pattern:.200?} is not a regular expression")))
}

pub(super) fn ignoring_case(pattern: &Regex) -> Result<Regex> {
    RegexBuilder::new(pattern.as_str()).case_insensitive(true).build().map_err(Error::config)
}

pub(super) fn list(config: &Config, option: &str) -> Result<Option<Regex>> {
    config.get(option).map(|_| ignoring_case(&config.patterns(option)?)).transpose()
}

fn keys(config: &Config) -> Result<Vec<(Regex, Vec<Regex>)>> {
    let parse = |entry: &str| {
        let (tables, columns) = entry.rsplit_once(':')?;
        Some((
            whole_name(tables.trim()).ok()?,
            columns
                .split(',')
                .filter(|column| !column.trim().is_empty())
                .map(|column| whole_name(column.trim()).ok())
                .collect::<Option<_>>()?,
        ))
    };
    let entries = config.get("message.key.columns").unwrap_or_default().split(';').filter(|entry| !entry.trim().is_empty());
    let expected = "entries such as schema.table:column,column with regular expressions, separated by `;`";
    entries.map(parse).collect::<Option<_>>().ok_or_else(|| config.invalid("message.key.columns", expected))
}
