//! Options of workers and plugins.

mod key;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use milena_config::property;
use milena_support::CollectByInsert;
use regex::{Regex, RegexBuilder};

pub use self::key::{Key, Kind, Problem};
use crate::support::HIDDEN;
use crate::{Error, Result};

/// Option names and their values, as in a properties file.
pub type Properties = BTreeMap<String, String>;

const MAX_REGEX_BYTES: usize = 4 << 20;

/// The options of one plugin, with placeholders resolved and the defaults of its [`Key`]s filled in.
///
/// A blank value counts as unset. `Debug` prints only the names.
#[derive(Clone, Default)]
pub struct Config {
    values: Properties,
    /// Values that must not appear in messages.
    secrets: Arc<Vec<String>>,
}

impl Config {
    /// `values` with the defaults of `keys`. It does not validate them.
    pub fn new(values: Properties, keys: &[Key]) -> Self {
        Self::with_secrets(values, Vec::new()).with_keys(keys)
    }

    /// The value without surrounding white space, or `None` if it is unset.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.exact(name).map(str::trim).filter(|value| !value.is_empty())
    }

    /// The value as it was given, even if it is blank.
    pub fn exact(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// As [`get`](Self::get), but an unset option is an error.
    pub fn string(&self, name: &str) -> Result<&str> {
        self.get(name).ok_or_else(|| Error::config(format_args!("the option {name} is required")))
    }

    /// The value as a number. An unset option is an error.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<T> {
        property::number(self.string(name)?, "an integer in the option's range").map_err(|expected| self.invalid(name, expected))
    }

    /// The value as a number of milliseconds. An unset option is an error.
    pub fn millis(&self, name: &str) -> Result<Duration> {
        self.number(name).map(Duration::from_millis)
    }

    /// Whether the value is `choice`, ignoring case.
    pub fn is(&self, name: &str, choice: &str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case(choice))
    }

    /// Whether the value is `true`.
    pub fn flag(&self, name: &str) -> bool {
        self.get(name).map(property::boolean) == Some(Ok(true))
    }

    /// The non-empty elements of a comma-separated list.
    pub fn list(&self, name: &str) -> Vec<&str> {
        property::list(self.get(name).unwrap_or_default()).collect()
    }

    /// Every name and its exact value, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// The options that start with `prefix`, without it.
    pub fn section(&self, prefix: &str) -> Self {
        let values = self.iter().filter_map(|(name, value)| Some((name.strip_prefix(prefix)?.to_owned(), value.to_owned())));
        Self { values: values.collect_by_insert(), secrets: self.secrets.clone() }
    }

    /// The error for an option whose value is not `expected`.
    pub fn invalid(&self, name: &str, expected: impl fmt::Display) -> Error {
        let value = self.exact(name).unwrap_or_default();
        let shown = if self.secrets.iter().any(|secret| secret == value) { HIDDEN } else { value };
        Error::config(self.redact(&format!("invalid value {shown:?} for {name}: expected {expected}")))
    }

    #[doc(hidden)]
    pub fn with_secrets(values: Properties, mut secrets: Vec<String>) -> Self {
        secrets.extend(values.iter().filter(|(name, value)| milena_config::secret::is_secret(name, value)).map(|(_, value)| value.clone()));
        Self { values, secrets: Arc::new(secrets) }
    }

    /// These options, and those of `lower` that they do not set.
    #[doc(hidden)]
    #[must_use]
    pub fn over(&self, lower: &Self) -> Self {
        let values = lower.values.iter().chain(&self.values).map(|(name, value)| (name.clone(), value.clone()));
        Self { values: values.collect_by_insert(), secrets: Arc::new([&self.secrets[..], &lower.secrets].concat()) }
    }

    #[doc(hidden)]
    pub fn with_keys(mut self, keys: &[Key]) -> Self {
        for key in keys {
            if let Some(default) = key.default {
                let value = self.values.entry(key.name.to_owned()).or_insert_with(|| default.to_owned());
                // An empty list or string is a value of its own.
                if value.trim().is_empty() && !matches!(key.kind, Kind::List | Kind::Patterns | Kind::String) {
                    *value = default.to_owned();
                }
            }
            if let Some(secret) = self.values.get(key.name).filter(|_| key.kind == Kind::Password) {
                Arc::make_mut(&mut self.secrets).push(secret.clone());
            }
        }
        self
    }

    /// Adds the defaults of `keys`, and fails with every problem that they find.
    #[doc(hidden)]
    pub fn checked(self, keys: &[Key]) -> Result<Self> {
        let config = self.with_keys(keys);
        let problems: Vec<String> = key::problems(&config, keys).into_iter().map(|problem| problem.message).collect();
        if problems.is_empty() { Ok(config) } else { Err(Error::config(problems.join("; "))) }
    }

    #[doc(hidden)]
    pub fn problems(&self, keys: &[Key]) -> Vec<Problem> {
        key::problems(self, keys)
    }

    #[doc(hidden)]
    pub fn properties(&self) -> &Properties {
        &self.values
    }

    /// Removes passwords and resolved placeholders from `message`.
    #[doc(hidden)]
    pub fn redact(&self, message: &str) -> String {
        milena_config::providers::redact(message, self.secrets.iter().map(String::as_str))
    }

    /// The value as a regular expression that must match a whole string.
    #[doc(hidden)]
    pub fn pattern(&self, name: &str) -> Result<Regex> {
        self.compile(name, &[self.string(name)?])
    }

    /// A list of regular expressions, as one that matches a whole string if any of them does. An empty list matches nothing.
    #[doc(hidden)]
    pub fn patterns(&self, name: &str) -> Result<Regex> {
        let patterns = self.list(name);
        self.compile(name, if patterns.is_empty() { &[r"[^\s\S]"] } else { &patterns })
    }

    fn compile(&self, name: &str, patterns: &[&str]) -> Result<Regex> {
        let build = |pattern: &str| {
            RegexBuilder::new(pattern).size_limit(MAX_REGEX_BYTES).build().map_err(|error| {
                let reason = error.to_string();
                let reason = reason.lines().last().unwrap_or_default();
                let remedy = if reason.contains("look-around") { "; match the wanted names, or use an exclude option" } else { "" };
                self.invalid(name, format_args!("a regular expression ({reason}){remedy}"))
            })
        };
        // Each is checked alone, because `a)(b` would be valid inside the group.
        patterns.iter().try_for_each(|pattern| build(pattern).map(drop))?;
        build(&format!("^(?:(?:{}))$", patterns.join(")|(?:")))
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::properties;

    #[test]
    fn all_problems_are_reported_at_once_without_secrets() {
        const KEYS: &[Key] = &[
            Key::required("topic", Kind::String, ""),
            Key::with_default("size", Kind::POSITIVE, "1", ""),
            Key::optional("pin", Kind::Password, ""),
        ];
        let error = Config::new(properties(&[("size", "hunter2"), ("pin", "hunter2")]), &[]).checked(KEYS).unwrap_err().to_string();
        assert!(error.starts_with("the option topic is required; invalid value \"[hidden]\" for size"), "{error}");
    }

    #[test]
    fn patterns_match_whole_strings() {
        let config = Config::new(properties(&[("some", "a.*, b"), ("none", ""), ("bad", "a)(b")]), &[]);
        assert_eq!(["ax", "b", "bx", "xa"].map(|text| config.patterns("some").unwrap().is_match(text)), [true, true, false, false]);
        assert!(!config.patterns("none").unwrap().is_match(""));
        assert!(config.pattern("bad").is_err());
    }
}
