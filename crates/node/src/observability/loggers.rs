//! The levels of this broker's loggers, altered while it runs and forgotten when it ends (KIP-412).
//!
//! The logger of a part of the broker is `milena_broker::LAYER::MODULE`, whichever crate has that layer. Any other logger is a `tracing`
//! target. Some of Kafka's names stand for the part that does the same work, so that operators' scripts keep their meaning.
//!
//! Not here: where log lines go (the `milena` binary, which connects itself by [`Loggers::connect`]; a broker in a test's process
//! keeps the levels and changes nothing).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, MutexGuard, OnceLock};

use milena_config::describe::{Entry, Source};
use milena_config::dynamic::Operation;
use milena_protocol::ErrorCode;
use milena_support::{ByInsert, lock};

use crate::runtime::refusal::Refusal;

/// Everything that has no level of its own follows it.
const ROOT: &str = "root";
const LEVELS: [&str; 6] = ["DEBUG", "ERROR", "FATAL", "INFO", "TRACE", "WARN"];
/// No line at all: for `log.level` alone, as Kafka takes it from its configuration of loggers and not from clients.
const OFF: &str = "OFF";

/// Where `log.level` names none.
const ROOT_LEVEL: (&str, &str) = ("", "INFO");

/// openraft warns about every failed request to a voter that is down, which the controller reports once instead. This is its level unless
/// `log.level` names it.
const QUORUM: (&str, &str) = ("openraft", "ERROR");

/// Name and target, by name.
const LOGGERS: &[(&str, &str)] = &[
    ("kafka.log.LogCleaner", "milena_broker::maintenance::cleaner"),
    ("kafka.log.LogManager", "milena_broker::maintenance::retention"),
    ("kafka.network.SocketServer", "milena_broker::network::listener"),
    ("kafka.server.BrokerServer", "milena_broker::server"),
    ("kafka.server.KafkaApis", "milena_broker::api"),
    ("kafka.server.ReplicaManager", "milena_broker::replica::partition"),
    ("milena_broker", "milena_broker"),
    ("milena_broker::api", "milena_broker::api"),
    ("milena_broker::controller", "milena_broker::controller"),
    ("milena_broker::coordinator", "milena_broker::coordinator"),
    ("milena_broker::log", "milena_broker::log"),
    ("milena_broker::maintenance::cleaner", "milena_broker::maintenance::cleaner"),
    ("milena_broker::maintenance::retention", "milena_broker::maintenance::retention"),
    ("milena_broker::network::connection", "milena_broker::network::connection"),
    ("milena_broker::network::listener", "milena_broker::network::listener"),
    ("milena_broker::observability::metrics_listener", "milena_broker::observability::metrics_listener"),
    ("milena_broker::replica::partition", "milena_broker::replica::partition"),
    ("milena_broker::replication", "milena_broker::replication"),
    ("milena_broker::runtime::options", "milena_broker::runtime::options"),
    ("milena_broker::server", "milena_broker::server"),
    ("openraft", "openraft"),
    ("org.apache.kafka.controller.QuorumController", "milena_broker::controller"),
    ("org.apache.kafka.coordinator.group.GroupCoordinatorService", "milena_broker::coordinator"),
    (ROOT, ""),
];

/// The logger of each layer that is not in the crate `milena_broker`, and the module that has the layer.
const LAYERS: &[(&str, &str)] = &[
    ("milena_broker::api", "milena_network::api"),
    ("milena_broker::api", "milena_requests::api"),
    ("milena_broker::audit", "milena_requests::audit"),
    ("milena_broker::cluster", "milena_control::cluster"),
    ("milena_broker::controller", "milena_control::controller"),
    ("milena_broker::coordinator", "milena_coordinator"),
    ("milena_broker::link", "milena_link"),
    ("milena_broker::log", "milena_node::log"),
    ("milena_broker::maintenance", "milena_storage::maintenance"),
    ("milena_broker::network", "milena_network"),
    ("milena_broker::observability", "milena_node::observability"),
    ("milena_broker::replica", "milena_storage::replica"),
    ("milena_broker::replication", "milena_replication"),
    ("milena_broker::runtime", "milena_node::runtime"),
    ("milena_broker::startup", "milena_control::startup"),
];

/// Takes new directives, as `log.level` has them.
type Apply = Box<dyn Fn(&str) + Send + Sync>;

/// The levels in force.
pub struct Loggers {
    /// What `log.level` says: a level for all, and levels of parts.
    start: BTreeMap<String, String>,
    altered: Mutex<BTreeMap<&'static str, String>>,
    apply: OnceLock<Apply>,
}

/// What is to become of one logger.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoggerChange {
    pub name: String,
    pub operation: Operation,
}

/// Why levels stay as they were; all of a request, or none.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoggerError {
    #[error("unknown logger `{name}`")]
    Unknown { name: String },
    #[error("unknown level `{level}` for logger `{name}`; use one of {}", LEVELS.join(", "))]
    Level { name: String, level: String },
    #[error("the root logger always has a level; set another one instead of removing it")]
    Root,
    #[error("a log level is not a list: loggers support only SET and DELETE")]
    NoList,
}

impl From<LoggerError> for Refusal {
    fn from(error: LoggerError) -> Self {
        let code = match error {
            LoggerError::Unknown { .. } | LoggerError::Level { .. } => ErrorCode::InvalidConfig,
            LoggerError::Root | LoggerError::NoList => ErrorCode::InvalidRequest,
        };
        Self::because(code, &error)
    }
}

/// Why a value of `log.level` is none.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "log.level={value}: must be error, warn, info, debug, trace or off, or directives such as info,milena_broker=debug; {directive:?} is neither"
)]
pub struct DirectiveError {
    pub value: String,
    pub directive: String,
}

impl fmt::Debug for Loggers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Loggers").field("altered", &self.altered).finish_non_exhaustive()
    }
}

impl Loggers {
    /// `directives`: the value of `log.level`. Where it names no level for all, that is `info`.
    pub fn new(directives: &str) -> Result<Self, DirectiveError> {
        let mut start = BTreeMap::by_insert([(ROOT_LEVEL.0.to_owned(), ROOT_LEVEL.1.to_owned())]);
        for directive in directives.split(',').map(str::trim).filter(|directive| !directive.is_empty()) {
            let parsed = parse(directive);
            let unknown = || DirectiveError { value: directives.to_owned(), directive: directive.to_owned() };
            let (target, level) = parsed.ok_or_else(unknown)?;
            start.insert(target, level);
        }
        // Not more of it than of everything.
        let quorum = start.get("").filter(|root| matches!(root.as_str(), "ERROR" | "FATAL" | OFF)).cloned();
        start.entry(QUORUM.0.to_owned()).or_insert_with(|| quorum.unwrap_or_else(|| QUORUM.1.to_owned()));
        Ok(Self { start, altered: Mutex::default(), apply: OnceLock::new() })
    }

    /// What a value of `log.level` is in full, for the program that writes the lines.
    pub fn directives_of(level: &str) -> Result<String, DirectiveError> {
        Ok(Self::new(level)?.directives(&BTreeMap::new()))
    }

    /// From now on `apply` is called with the directives of every change. The first to connect stays.
    pub fn connect(&self, apply: impl Fn(&str) + Send + Sync + 'static) {
        self.apply.get_or_init(|| Box::new(apply));
    }

    /// Every logger with its level, by name.
    pub fn describe(&self) -> Vec<Entry> {
        let altered = self.altered();
        let entry = |(name, target): &(&str, &'static str)| Entry {
            name: (*name).to_owned(),
            value: Some(self.level(&altered, target)),
            source: Source::BrokerLogger,
            read_only: false,
            sensitive: false,
            kind: None,
            documentation: None,
            synonyms: vec![],
        };
        LOGGERS.iter().map(entry).collect()
    }

    /// Changes levels, or only checks whether they could be changed.
    pub fn alter(&self, changes: &[LoggerChange], validate_only: bool) -> Result<(), LoggerError> {
        let mut altered = self.altered();
        let mut new = altered.clone();
        for LoggerChange { name, operation } in changes {
            let known = LOGGERS.iter().find(|(known, _)| known == name);
            let (_, target) = known.ok_or_else(|| LoggerError::Unknown { name: name.clone() })?;
            match operation {
                Operation::Set(level) if !LEVELS.contains(&level.as_str()) => {
                    return Err(LoggerError::Level { name: name.clone(), level: level.clone() });
                }
                Operation::Set(level) => drop(new.insert(target, level.clone())),
                Operation::Delete if name == ROOT => return Err(LoggerError::Root),
                Operation::Delete => drop(new.remove(target)),
                Operation::Append(_) | Operation::Subtract(_) => return Err(LoggerError::NoList),
            }
        }
        if !validate_only {
            *altered = new;
            let directives = self.directives(&altered);
            // Outside the lock nothing may overtake: the newest directives are applied last.
            if let Some(apply) = self.apply.get() {
                apply(&directives);
            }
            tracing::info!(%directives, "log_levels_altered");
        }
        Ok(())
    }

    fn altered(&self) -> MutexGuard<'_, BTreeMap<&'static str, String>> {
        lock(&self.altered)
    }

    /// Its own, else that of the part it belongs to, else the root's.
    fn level(&self, altered: &BTreeMap<&'static str, String>, target: &str) -> String {
        let mut part = target;
        loop {
            if let Some(level) = altered.get(part).or_else(|| self.start.get(part)) {
                return level.clone();
            }
            match part.rsplit_once("::") {
                Some((parent, _)) => part = parent,
                None if part.is_empty() => return ROOT_LEVEL.1.to_owned(),
                None => part = "",
            }
        }
    }

    /// What the program that writes the lines understands, the root's level first.
    fn directives(&self, altered: &BTreeMap<&'static str, String>) -> String {
        let mut levels = self.start.clone();
        levels.extend(altered.iter().map(|(target, level)| ((*target).to_owned(), level.clone())));
        for (target, level) in self.levels_of_modules(altered, &levels) {
            levels.entry(target).or_insert(level);
        }
        let directive = |(target, level): (&String, &String)| {
            let level = if level == "FATAL" { "error".to_owned() } else { level.to_lowercase() };
            if target.is_empty() { level } else { format!("{target}={level}") }
        };
        levels.iter().map(directive).collect::<Vec<_>>().join(",")
    }

    /// Gives the modules in [`LAYERS`] the `levels` of their loggers, if any logger of the broker has one.
    fn levels_of_modules(&self, altered: &BTreeMap<&'static str, String>, levels: &BTreeMap<String, String>) -> Vec<(String, String)> {
        if !levels.keys().any(|logger| logger.starts_with("milena_broker")) {
            return Vec::new();
        }
        let mut modules = Vec::new();
        for (layer, module) in LAYERS {
            modules.push(((*module).to_owned(), self.level(altered, layer)));
            for (logger, level) in levels {
                if let Some(rest) = logger.strip_prefix(layer).filter(|rest| rest.starts_with("::")) {
                    modules.push((format!("{module}{rest}"), level.clone()));
                }
            }
        }
        modules
    }
}

/// A part, or "" for all, and its level. The writer of the lines would take a word that is no level for a part, and then write nothing of all others.
fn parse(directive: &str) -> Option<(String, String)> {
    let is_part =
        |target: &str| !target.is_empty() && target.chars().all(|letter| letter.is_ascii_alphanumeric() || "_:-".contains(letter));
    let (target, level) = match directive.split_once('=') {
        Some((target, level)) if is_part(target.trim()) => (target.trim(), level.trim()),
        Some(_) => return None,
        None => ("", directive),
    };
    let level = level.to_uppercase();
    (LEVELS.contains(&level.as_str()) || level == OFF).then(|| (target.to_owned(), level))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn change(name: &str, operation: Operation) -> LoggerChange {
        LoggerChange { name: name.to_owned(), operation }
    }

    fn set(name: &str, level: &str) -> LoggerChange {
        change(name, Operation::Set(level.to_owned()))
    }

    fn level(loggers: &Loggers, name: &str) -> String {
        loggers.describe().into_iter().find(|entry| entry.name == name).and_then(|entry| entry.value).unwrap_or_default()
    }

    #[test]
    fn levels_change_and_go_back() {
        let loggers = Loggers::new("warn,milena_broker=info").expect("known");
        let seen = Arc::new(Mutex::new(vec![]));
        let sink = Arc::clone(&seen);
        loggers.connect(move |directives| sink.lock().expect("whole").push(directives.to_owned()));
        assert_eq!((level(&loggers, "root"), level(&loggers, "kafka.server.KafkaApis")), ("WARN".to_owned(), "INFO".to_owned()));
        assert_eq!(loggers.alter(&[set("kafka.server.KafkaApis", "DEBUG"), set("root", "FATAL")], false), Ok(()));
        assert_eq!((level(&loggers, "milena_broker::api"), level(&loggers, "openraft")), ("DEBUG".to_owned(), "ERROR".to_owned()));
        assert_eq!(loggers.alter(&[change("milena_broker::api", Operation::Delete)], false), Ok(()));
        assert_eq!(level(&loggers, "kafka.server.KafkaApis"), "INFO");
        let seen = seen.lock().expect("whole");
        let levels_of = |target| seen.iter().map(|directives| level_in(directives, target)).collect::<Vec<_>>();
        assert_eq!(levels_of("milena_requests::api::metadata"), ["debug", "info"]);
        assert_eq!(levels_of("milena_network::connection"), ["info", "info"]);
        assert_eq!(levels_of("milena_client"), ["error", "error"]);
    }

    /// The level of the longest directive that `target` starts with, as the subscriber chooses it.
    fn level_in<'a>(directives: &'a str, target: &str) -> &'a str {
        let parsed = directives.split(',').map(|directive| directive.split_once('=').unwrap_or(("", directive)));
        parsed.filter(|(prefix, _)| target.starts_with(prefix)).max_by_key(|(prefix, _)| prefix.len()).expect("the root").1
    }

    #[test]
    fn a_logger_of_the_broker_sets_the_level_in_the_crate_of_its_layer() {
        let cases = [
            ("warn,milena_broker=debug", "milena_storage::replica::journal", "debug"),
            ("warn,milena_broker=debug", "milena_broker::server", "debug"),
            ("warn,milena_broker=debug", "milena_client::producer", "warn"),
            ("milena_broker::replica::journal=off", "milena_storage::replica::journal::writing", "off"),
            ("milena_broker::replica::journal=off", "milena_storage::replica::partition", "info"),
            ("milena_broker::replica=off", "milena_replication::fetcher", "info"),
            ("milena_broker::network=off", "milena_network::listener", "off"),
            ("milena_broker::network=off", "milena_network::api::produce", "info"),
            ("milena_broker::api::produce=trace", "milena_network::api::produce", "trace"),
            ("milena_broker=off,milena_link=debug", "milena_link::driver", "debug"),
        ];
        for (value, target, level) in cases {
            assert_eq!(level_in(&Loggers::directives_of(value).expect("valid"), target), level, "{value}: {target}");
        }
    }

    #[test]
    fn values_of_log_level() {
        let cases = [
            ("info", Ok("info,openraft=error")),
            (" Warn ,", Ok("warn,openraft=error")),
            ("FATAL", Ok("error,openraft=error")),
            ("off", Ok("off,openraft=off")),
            ("debug,openraft=INFO", Ok("debug,openraft=info")),
            ("milena_client=debug", Ok("info,milena_client=debug,openraft=error")),
            ("warning", Err("warning")),
            ("milena_broker", Err("milena_broker")),
            ("info=x", Err("info=x")),
            ("debug, milena_broker=verbose", Err("milena_broker=verbose")),
            ("=debug", Err("=debug")),
            ("a b=debug", Err("a b=debug")),
        ];
        for (value, expected) in cases {
            let directives = Loggers::directives_of(value).map_err(|error| error.directive);
            assert_eq!(directives.as_deref().map_err(String::as_str), expected, "{value}");
        }
    }

    #[test]
    fn refusals_change_nothing() {
        let loggers = Loggers::new("info").expect("known");
        let cases = [
            (set("nosuch", "DEBUG"), LoggerError::Unknown { name: "nosuch".to_owned() }),
            (set("root", "LOUD"), LoggerError::Level { name: "root".to_owned(), level: "LOUD".to_owned() }),
            (change("root", Operation::Delete), LoggerError::Root),
            (change("root", Operation::Append("INFO".to_owned())), LoggerError::NoList),
        ];
        for (bad, error) in cases {
            assert_eq!(loggers.alter(&[set("openraft", "TRACE"), bad], false), Err(error));
            assert_eq!(level(&loggers, "openraft"), "ERROR");
        }
        assert_eq!(loggers.alter(&[set("openraft", "TRACE")], true), Ok(()));
        assert_eq!(level(&loggers, "openraft"), "ERROR", "only looked at");
    }

    #[test]
    fn the_table_is_sorted() {
        assert!(LOGGERS.is_sorted_by(|a, b| a.0 < b.0));
    }
}
