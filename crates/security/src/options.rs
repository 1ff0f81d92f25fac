//! The security options of one client or listener, and the files that they name.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;
use std::{fmt, fs};

use milena_config::property;
use milena_support::CollectByInsert;

/// The largest key store, JAAS file, key set or token.
pub const MAX_FILE_BYTES: u64 = 16 << 20;

/// Returns the contents of a file. [`read_file`] does so for the real file system.
pub type ReadFile<'a> = &'a dyn Fn(&Path) -> io::Result<Vec<u8>>;

/// Reads a file of at most [`MAX_FILE_BYTES`].
pub fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    fs::File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_BYTES { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(bytes) }
}

/// An option that cannot be honoured.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{option}: {reason}")]
pub struct ConfigError {
    option: String,
    reason: String,
    is_transient: bool,
}

impl ConfigError {
    /// `reason` must not contain a secret.
    pub fn new(option: &str, reason: impl fmt::Display) -> Self {
        Self { option: option.to_owned(), reason: reason.to_string(), is_transient: false }
    }

    /// Marks whether the same options may work later.
    #[must_use]
    pub fn transient(self, is_transient: bool) -> Self {
        Self { is_transient, ..self }
    }

    /// Whether the same options may work later, because an identity provider could not be reached.
    pub fn is_transient(&self) -> bool {
        self.is_transient
    }

    /// The option's name.
    pub fn option(&self) -> &str {
        &self.option
    }

    /// What is wrong with it.
    pub fn reason(&self) -> &str {
        &self.reason
    }

    /// `option` asks for `what`, which this build omits.
    #[cfg(not(all(unix, feature = "kerberos", feature = "oauth", feature = "scram")))]
    pub(crate) fn missing_feature(option: &str, what: impl fmt::Display, feature: &str) -> Self {
        Self::new(option, format_args!("{what} needs the Cargo feature `{feature}`, which this build lacks"))
    }
}

/// Text that prints as `[hidden]`.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// Values by Kafka's option names, without listener prefixes. `Debug` shows only the names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options(BTreeMap<String, Secret>);

impl Options {
    pub fn set(&mut self, name: impl Into<String>, value: impl Into<String>) {
        self.0.insert(name.into(), Secret::new(value));
    }

    /// The value without surrounding whitespace; `None` if it is absent or empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.verbatim(name).map(str::trim).filter(|value| !value.is_empty())
    }

    /// An integer that is not negative.
    pub fn number(&self, name: &str, default: u64) -> Result<u64, ConfigError> {
        let read = |text| {
            property::number(text, "an integer of 0 or more")
                .map_err(|expected| ConfigError::new(name, format_args!("`{text}` is not {expected}")))
        };
        self.get(name).map_or(Ok(default), read)
    }

    pub fn millis(&self, name: &str, default: u64) -> Result<Duration, ConfigError> {
        self.number(name, default).map(Duration::from_millis)
    }

    /// The elements of a comma-separated list.
    pub fn list(&self, name: &str) -> impl Iterator<Item = &str> {
        property::list(self.get(name).unwrap_or_default())
    }

    /// Fails if the option names a Java class or provider other than those in `built_in`, whose behaviour is implemented here.
    pub fn require_built_in(&self, name: &str, built_in: &[&str]) -> Result<(), ConfigError> {
        match self.get(name).filter(|value| !built_in.contains(value)) {
            Some(value) => Err(ConfigError::new(name, format_args!("`{value}` needs a JVM and cannot be used; remove the option"))),
            None => Ok(()),
        }
    }

    pub(crate) fn verbatim(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(Secret::expose)
    }

    /// The options whose names start with `prefix`, without it.
    pub(crate) fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.0.iter().filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value.expose())))
    }

    /// The contents of the file that the option names, if it is set.
    pub(crate) fn file(&self, name: &str, read: ReadFile<'_>) -> Result<Option<Vec<u8>>, ConfigError> {
        let Some(path) = self.get(name) else { return Ok(None) };
        // Key material pasted in place of a path must not end up in the message.
        if path.contains("-----") {
            return Err(ConfigError::new(name, "expected the path of a file, not PEM text"));
        }
        read(Path::new(path)).map(Some).map_err(|error| ConfigError::new(name, format_args!("cannot read {path}: {error}")))
    }
}

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for Options {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Self {
        Self(pairs.into_iter().map(|(name, value)| (name.into(), Secret::new(value))).collect_by_insert())
    }
}
