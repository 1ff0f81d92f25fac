//! Options of workers and plugins.
//!
//! Reading order: this file, `key` (definitions and validation), `providers` (`${...}` placeholders), `clients` (client settings).

pub(crate) mod clients;
mod key;
pub(crate) mod providers;

use std::collections::BTreeMap;
use std::fmt;
use std::io::Read;
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use regex::{Regex, RegexBuilder};

pub use self::key::{Key, Kind, Problem};
use crate::{Error, Result};

/// Option names and their values, as in a properties file.
pub type Properties = BTreeMap<String, String>;

/// The limit on a configuration file, a secret's file and a REST request body.
pub(crate) const MAX_CONFIG_BYTES: usize = 1 << 20;
const MAX_REGEX_BYTES: usize = 4 << 20;
pub(crate) const HIDDEN: &str = "[hidden]";
/// Shorter secrets are not removed from messages, where they would match unrelated text.
const MIN_REDACTED_BYTES: usize = 4;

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

    pub fn string(&self, name: &str) -> Result<&str> {
        self.get(name).ok_or_else(|| Error::config(format_args!("the option {name} is required")))
    }

    pub fn number<T: FromStr>(&self, name: &str) -> Result<T> {
        self.string(name)?.parse().map_err(|_| self.invalid(name, "an integer in the option's range"))
    }

    pub fn millis(&self, name: &str) -> Result<Duration> {
        self.number(name).map(Duration::from_millis)
    }

    /// Whether the value is `choice`, ignoring case.
    pub fn is(&self, name: &str, choice: &str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case(choice))
    }

    /// Whether the value is `true`.
    pub fn flag(&self, name: &str) -> bool {
        self.is(name, "true")
    }

    /// The non-empty elements of a comma-separated list.
    pub fn list(&self, name: &str) -> Vec<&str> {
        self.get(name).unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// The options that start with `prefix`, without it.
    pub fn section(&self, prefix: &str) -> Self {
        let values = self.iter().filter_map(|(name, value)| Some((name.strip_prefix(prefix)?.to_owned(), value.to_owned())));
        Self { values: values.collect(), secrets: self.secrets.clone() }
    }

    /// The error for an option whose value is not `expected`.
    pub fn invalid(&self, name: &str, expected: impl fmt::Display) -> Error {
        let value = self.exact(name).unwrap_or_default();
        let shown = if self.secrets.iter().any(|secret| secret == value) { HIDDEN } else { value };
        Error::config(self.redact(&format!("invalid value {shown:?} for {name}: expected {expected}")))
    }

    pub(crate) fn with_secrets(values: Properties, mut secrets: Vec<String>) -> Self {
        let sensitive = |name: &str| ["password", "secret", "jaas.config", "keystore.key"].iter().any(|word| name.contains(word));
        secrets.extend(values.iter().filter(|(name, _)| sensitive(name)).map(|(_, value)| value.clone()));
        Self { values, secrets: Arc::new(secrets) }
    }

    pub(crate) fn with_keys(mut self, keys: &[Key]) -> Self {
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
    pub(crate) fn checked(self, keys: &[Key]) -> Result<Self> {
        let config = self.with_keys(keys);
        let problems: Vec<String> = key::problems(&config, keys).into_iter().map(|problem| problem.message).collect();
        if problems.is_empty() { Ok(config) } else { Err(Error::config(problems.join("; "))) }
    }

    pub(crate) fn problems(&self, keys: &[Key]) -> Vec<Problem> {
        key::problems(self, keys)
    }

    pub(crate) fn properties(&self) -> &Properties {
        &self.values
    }

    /// Removes passwords and resolved placeholders from `message`.
    pub(crate) fn redact(&self, message: &str) -> String {
        let secrets = self.secrets.iter().map(|secret| secret.trim()).filter(|secret| secret.len() >= MIN_REDACTED_BYTES);
        secrets.fold(message.to_owned(), |message, secret| message.replace(secret, HIDDEN))
    }

    /// The value as a regular expression that must match a whole string.
    pub(crate) fn pattern(&self, name: &str) -> Result<Regex> {
        self.compile(name, &[self.string(name)?])
    }

    /// A list of regular expressions, as one that matches a whole string if any of them does. An empty list matches nothing.
    pub(crate) fn patterns(&self, name: &str) -> Result<Regex> {
        let patterns = self.list(name);
        self.compile(name, if patterns.is_empty() { &[r"[^\s\S]"] } else { &patterns })
    }

    fn compile(&self, name: &str, patterns: &[&str]) -> Result<Regex> {
        let build = |pattern: &str| {
            RegexBuilder::new(pattern).size_limit(MAX_REGEX_BYTES).build().map_err(|error| {
                let reason = error.to_string();
                self.invalid(name, format_args!("a regular expression ({})", reason.lines().last().unwrap_or_default()))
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

/// Reads a Java properties file. Byte order marks, UTF-16 and CRLF line ends are accepted.
pub fn read_properties(path: &Path) -> Result<Properties> {
    parse_properties(path, &read_file(path)?)
}

pub(crate) fn parse_properties(path: &Path, bytes: &[u8]) -> Result<Properties> {
    let mut notices = Vec::new();
    let parsed = milena_config::sources::parse_file(bytes, &mut notices).map_err(|error| Error::file(path, error))?;
    for notice in notices {
        tracing::warn!(path = %path.display(), %notice, "properties_file_notice");
    }
    Ok(parsed.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}

pub(crate) fn read_file(path: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let limit = MAX_CONFIG_BYTES as u64 + 1;
    std::fs::File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes)).map_err(|error| Error::file(path, error))?;
    if bytes.len() > MAX_CONFIG_BYTES {
        return Err(Error::file(path, format_args!("the file is larger than the limit of {MAX_CONFIG_BYTES} bytes")));
    }
    Ok(bytes)
}

/// Converts a JSON object to properties. Numbers and booleans become text, and null values are omitted.
pub(crate) fn properties_from_json(json: &serde_json::Value) -> Result<Properties> {
    use serde_json::Value as Json;
    let object = json.as_object().ok_or_else(|| Error::config("a connector configuration must be a JSON object"))?;
    let entry = |(name, value): (&String, &Json)| match value {
        Json::String(text) => Ok((name.clone(), text.clone())),
        Json::Bool(_) | Json::Number(_) => Ok((name.clone(), value.to_string())),
        _ => Err(Error::config(format_args!("the value of {name} must be a string, a number or a boolean"))),
    };
    object.iter().filter(|(_, value)| !value.is_null()).map(entry).collect()
}

#[cfg(test)]
pub(crate) fn properties(pairs: &[(&str, &str)]) -> Properties {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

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
