//! Log levels that the REST API changes at run time (KIP-495, KIP-976).

use std::collections::BTreeMap;
use std::sync::Mutex;

use milena_support::{CollectByInsert, lock};
use serde::Serialize;

use crate::{Error, Result, wall_clock_ms};

const ROOT: &str = "root";
const MAX_LOGGERS: usize = 256;

/// Receives `tracing` filter directives such as `info,milena_client=debug`.
pub(crate) type ApplyLevels = Box<dyn Fn(&str) + Send + Sync>;

pub(crate) struct LogLevels {
    apply: Option<ApplyLevels>,
    levels: Mutex<BTreeMap<String, Level>>,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Level {
    level: String,
    last_modified: Option<i64>,
}

impl LogLevels {
    /// `control` has the initial root level.
    pub(crate) fn new(control: Option<(String, ApplyLevels)>) -> Self {
        let (level, apply) = control.unzip();
        let root = level.map(|level| (ROOT.to_owned(), Level { level: level.to_uppercase(), last_modified: None }));
        Self { apply, levels: Mutex::new(root.into_iter().collect_by_insert()) }
    }

    pub(crate) fn all(&self) -> BTreeMap<String, Level> {
        lock(&self.levels).clone()
    }

    /// Returns the level in upper case.
    pub(crate) fn check(&self, logger: &str, level: &str) -> Result<String> {
        let level = level.to_uppercase();
        if self.apply.is_none() {
            return Err(Error::config("this worker was built without control over its log levels"));
        }
        if !["OFF", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"].contains(&level.as_str()) {
            return Err(Error::config("the level must be OFF, ERROR, WARN, INFO, DEBUG or TRACE"));
        }
        if !(1..=200).contains(&logger.len()) || !logger.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_:".contains(&byte)) {
            return Err(Error::config("a logger is root or a Rust module path, such as milena_connect::mirror"));
        }
        Ok(level)
    }

    /// Sets the level of `logger` and of the loggers whose names start with it, and returns their names.
    pub(crate) fn set(&self, logger: &str, level: &str) -> Result<Vec<String>> {
        let level = Level { level: self.check(logger, level)?, last_modified: Some(wall_clock_ms()) };
        let mut levels = lock(&self.levels);
        if levels.len() == MAX_LOGGERS && !levels.contains_key(logger) {
            return Err(Error::config(format_args!("at most {MAX_LOGGERS} loggers can have their own level")));
        }
        let below = levels.keys().filter(|name| *name != logger && (logger == ROOT || name.starts_with(logger)));
        let changed: Vec<String> = below.cloned().chain([logger.to_owned()]).collect();
        levels.extend(changed.iter().map(|name| (name.clone(), level.clone())));
        let directive =
            |(name, Level { level, .. }): (&String, &Level)| if name == ROOT { level.clone() } else { format!("{name}={level}") };
        self.apply.iter().for_each(|apply| apply(&levels.iter().map(directive).collect::<Vec<_>>().join(",")));
        Ok(changed)
    }
}
