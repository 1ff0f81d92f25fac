//! The error type of connectors, converters, transforms and the worker.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::fmt;
use std::time::Duration;

use milena_client::ErrorKind as ClientErrorKind;

use crate::support::Violation;

/// The result of a Connect operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The category of an [`Error`], which decides how the runtime reacts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// An option is missing or invalid.
    Config,
    /// One record cannot be converted or transformed. `errors.tolerance=all` skips the record.
    Data,
    /// A system is temporarily unavailable. The task is restarted until it succeeds.
    Retriable,
    /// Any other failure. The task is restarted up to `errors.restart.max.attempts` times.
    Failed,
}

/// A failure with a message for the operator. The message appears in the log and in the task's status.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Error {
    kind: ErrorKind,
    message: String,
    is_recurring: bool,
    advice: Option<Box<Advice>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Advice {
    /// What the operator of a worker can do. A command that embeds the worker has other remedies.
    remedy: Option<String>,
    /// The least time before the next attempt.
    rest: Duration,
    violation: Option<Violation>,
    /// The names of the field that the failure concerns, from the outermost one.
    field_path: Vec<String>,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.remedy().map_or(Ok(()), |remedy| write!(f, "; {remedy}"))
    }
}

impl Error {
    pub fn config(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Config, message)
    }

    pub fn data(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Data, message)
    }

    pub fn retriable(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Retriable, message)
    }

    pub fn failed(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Failed, message)
    }

    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Prefixes the message with the subject of the failure.
    #[must_use]
    pub fn context(self, subject: impl fmt::Display) -> Self {
        Self { message: format!("{subject}: {}", self.message), ..self }
    }

    /// Marks a record's failure that the following records will have too, so that skipping the record is no remedy.
    #[doc(hidden)]
    #[must_use]
    pub fn recurring(self) -> Self {
        Self { is_recurring: true, ..self }
    }

    #[doc(hidden)]
    pub fn is_recurring(&self) -> bool {
        self.is_recurring
    }

    #[doc(hidden)]
    #[must_use]
    pub fn with_remedy(mut self, remedy: String) -> Self {
        self.advice.get_or_insert_default().remedy = Some(remedy);
        self
    }

    /// The message without its remedy.
    #[doc(hidden)]
    pub fn problem(&self) -> &str {
        &self.message
    }

    #[doc(hidden)]
    pub fn remedy(&self) -> Option<&str> {
        self.advice.as_ref()?.remedy.as_deref()
    }

    /// Marks the failure of costly work, which is not to be tried again within `rest`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_rest(mut self, rest: Duration) -> Self {
        self.advice.get_or_insert_default().rest = rest;
        self
    }

    #[doc(hidden)]
    pub fn rest(&self) -> Duration {
        self.advice.as_ref().map_or(Duration::ZERO, |advice| advice.rest)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn with_violation(mut self, violation: Violation) -> Self {
        self.advice.get_or_insert_default().violation = Some(violation);
        self
    }

    #[doc(hidden)]
    pub fn violation(&self) -> Option<Violation> {
        self.advice.as_ref()?.violation
    }

    /// Records that the failure concerns the field `name`, or a part of that field. The message stays the same.
    #[doc(hidden)]
    #[must_use]
    pub fn within_field(mut self, name: &str) -> Self {
        self.advice.get_or_insert_default().field_path.insert(0, name.to_owned());
        self
    }

    #[doc(hidden)]
    pub fn field_path(&self) -> &[String] {
        self.advice.as_ref().map_or(&[], |advice| &advice.field_path)
    }

    /// Hides the secrets of `config` in the message.
    #[doc(hidden)]
    #[must_use]
    pub fn redacted(self, config: &crate::Config) -> Self {
        Self { message: config.redact(&self.message), ..self }
    }

    #[doc(hidden)]
    pub fn new(kind: ErrorKind, message: impl fmt::Display) -> Self {
        Self { kind, message: message.to_string(), is_recurring: false, advice: None }
    }

    /// A file error, with the path that `std::io::Error` omits.
    #[doc(hidden)]
    pub fn file(path: &std::path::Path, error: impl fmt::Display) -> Self {
        Self::failed(format_args!("{}: {error}", path.display()))
    }
}

impl From<milena_client::Error> for Error {
    fn from(error: milena_client::Error) -> Self {
        let kind = match error.kind() {
            ClientErrorKind::Config => ErrorKind::Config,
            // A restarted task gets a new producer, which resolves an aborted or fenced transaction.
            _ if error.is_retriable() || error.requires_abort() || error.is_fenced() => ErrorKind::Retriable,
            _ => ErrorKind::Failed,
        };
        Self::new(kind, error)
    }
}

/// The library does not tell an outage from most refusals, so only those for lack of permission use up the task's restarts.
#[cfg(feature = "object-store")]
impl From<object_store::Error> for Error {
    fn from(error: object_store::Error) -> Self {
        // The message omits why a connection failed.
        let root = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source()).last().map(ToString::to_string);
        let mut message = error.to_string();
        if let Some(root) = root.filter(|root| !message.contains(root)) {
            message = format!("{message}: {root}");
        }
        match error {
            object_store::Error::PermissionDenied { .. } | object_store::Error::Unauthenticated { .. } => Self::failed(message),
            _ => Self::retriable(message),
        }
    }
}
