//! Definitions of options, from which the worker validates a configuration and describes a plugin.
#![expect(missing_docs, reason = "this file predates the lint")]

use milena_config::property;

use super::Config;
use crate::{Error, Result};

/// The values that an option takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    String,
    /// A string that is kept out of messages.
    Password,
    Boolean,
    /// An integer between two bounds, inclusive.
    Integer(i64, i64),
    /// Comma-separated strings.
    List,
    /// One of these strings, ignoring case.
    Choice(&'static [&'static str]),
    /// A regular expression.
    Pattern,
    /// Comma-separated regular expressions.
    Patterns,
    /// The name of a plugin.
    Class,
}

/// The definition of an option.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Key {
    #[doc(hidden)]
    pub name: &'static str,
    #[doc(hidden)]
    pub kind: Kind,
    #[doc(hidden)]
    pub default: Option<&'static str>,
    #[doc(hidden)]
    pub required: bool,
    #[doc(hidden)]
    pub doc: &'static str,
    /// An option of earlier versions that this required one has replaced.
    predecessor: Option<&'static str>,
}

/// Why the value of an option is rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    #[doc(hidden)]
    pub option: String,
    #[doc(hidden)]
    pub message: String,
}

impl Kind {
    pub const POSITIVE: Self = Self::Integer(1, i32::MAX as i64);
    pub const NON_NEGATIVE: Self = Self::Integer(0, i32::MAX as i64);
    /// A partition count or replication factor; -1 takes the broker's default.
    #[doc(hidden)]
    pub const TOPIC_SIZE: Self = Self::Integer(-1, i16::MAX as i64);

    /// Kafka's name for the type.
    #[doc(hidden)]
    pub fn name(self) -> &'static str {
        match self {
            Self::String | Self::Choice(_) | Self::Pattern => "STRING",
            Self::Password => "PASSWORD",
            Self::Boolean => "BOOLEAN",
            Self::Integer(_, max) if max > i32::MAX.into() => "LONG",
            Self::Integer(..) => "INT",
            Self::List | Self::Patterns => "LIST",
            Self::Class => "CLASS",
        }
    }
}

impl Key {
    pub const fn required(name: &'static str, kind: Kind, doc: &'static str) -> Self {
        Self { name, kind, default: None, required: true, doc, predecessor: None }
    }

    pub const fn optional(name: &'static str, kind: Kind, doc: &'static str) -> Self {
        Self { name, kind, default: None, required: false, doc, predecessor: None }
    }

    pub const fn with_default(name: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> Self {
        Self { name, kind, default: Some(default), required: false, doc, predecessor: None }
    }

    /// If this option is missing and `predecessor` is set, the problem says to rename that one.
    #[doc(hidden)]
    #[must_use]
    pub const fn replacing(self, predecessor: &'static str) -> Self {
        Self { predecessor: Some(predecessor), ..self }
    }

    fn check(&self, config: &Config) -> Result<()> {
        let Some(value) = config.get(self.name) else {
            if let Some(old) = self.predecessor.filter(|old| config.get(old).is_some()) {
                return Err(Error::config(format_args!(
                    "the option {} is required: it has replaced {old}, so rename that option",
                    self.name
                )));
            }
            return if self.required { config.string(self.name).map(drop) } else { Ok(()) };
        };
        let invalid = |expected| config.invalid(self.name, expected);
        match self.kind {
            Kind::String | Kind::Password | Kind::List | Kind::Class => Ok(()),
            Kind::Boolean => property::boolean(value).map(drop).map_err(invalid),
            Kind::Choice(choices) => property::choice(value, &Vec::from_iter(choices.iter().map(|choice| (*choice, ())))).map_err(invalid),
            Kind::Integer(min, max) => property::integer(value, min..=max).map(drop).map_err(invalid),
            Kind::Pattern => config.pattern(self.name).map(drop),
            Kind::Patterns => config.patterns(self.name).map(drop),
        }
    }
}

impl Problem {
    /// `error` should name the option, because it is also shown on its own.
    pub fn new(option: impl Into<String>, error: Error) -> Self {
        Self { option: option.into(), message: error.to_string() }
    }
}

pub(super) fn problems(config: &Config, keys: &[Key]) -> Vec<Problem> {
    keys.iter().filter_map(|key| Some(Problem::new(key.name, key.check(config).err()?))).collect()
}
