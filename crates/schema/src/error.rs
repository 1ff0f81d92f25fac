//! The crate's error.

use std::fmt;

/// The result of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Longer messages are cut, because they may quote untrusted input.
const MAX_MESSAGE_BYTES: usize = 2000;

/// What kind of problem an [`Error`] is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A schema is invalid.
    Schema,
    /// A schema or its references exceed a size limit.
    TooLarge,
    /// A payload or a JSON value does not match its schema.
    Data,
    /// An option is invalid.
    Config,
    /// The registry refused a request with this `error_code`.
    Registry(i64),
    /// No registry responded, or it cannot serve the request now. A retry can succeed.
    Unavailable,
}

/// A problem with a schema, a payload or a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    kind: ErrorKind,
    message: String,
    /// The path to the value at fault, innermost part first.
    path: Vec<String>,
}

impl Error {
    /// The kind of problem.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    pub(crate) fn new(kind: ErrorKind, message: impl fmt::Display) -> Self {
        Self { kind, message: shortened(message.to_string(), MAX_MESSAGE_BYTES), path: Vec::new() }
    }

    pub(crate) fn schema(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Schema, message)
    }

    pub(crate) fn data(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Data, message)
    }

    /// Prepends a field name, map key or array index to the path.
    pub(crate) fn within(mut self, part: impl fmt::Display) -> Self {
        self.path.push(shortened(part.to_string(), 100));
        self
    }

    pub(crate) fn depth(&self) -> usize {
        self.path.len()
    }

    pub(crate) fn context(self, subject: impl fmt::Display) -> Self {
        Self::new(self.kind, format_args!("{subject}: {self}"))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            let parts: Vec<&str> = self.path.iter().rev().map(String::as_str).collect();
            write!(f, "field {}: ", shortened(parts.join("."), MAX_MESSAGE_BYTES))?;
        }
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

pub(crate) fn shortened(mut text: String, limit: usize) -> String {
    if text.len() > limit {
        text.truncate(text.floor_char_boundary(limit));
        text.push_str("...");
    }
    text
}
