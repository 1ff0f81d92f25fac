//! Errors of the REST API, with Confluent's codes.

use std::fmt::Display;

use milena_gateway::LoginError;
use milena_schema::ErrorKind;

pub(crate) type Result<T> = std::result::Result<T, Failure>;

/// Longer messages are cut, because they may quote the request.
const MAX_MESSAGE_BYTES: usize = 8000;

/// The HTTP status is the first three digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Code {
    BadRequest = 400,
    NoRoute = 404,
    MethodNotAllowed = 405,
    RequestTimeout = 408,
    UnsupportedMediaType = 415,
    TooManyRequests = 429,
    Internal = 500,
    Unauthenticated = 40101,
    Forbidden = 40301,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    ConfigNotFound = 40408,
    ModeNotFound = 40409,
    Incompatible = 40901,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidConfig = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    TooLarge = 42209,
    ContextNotEmpty = 42211,
    Store = 50001,
    Timeout = 50002,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) code: Code,
    pub(crate) message: String,
}

impl Code {
    pub(crate) fn because(self, message: impl Display) -> Failure {
        let mut message = message.to_string();
        message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
        Failure { code: self, message }
    }

    pub(crate) fn status(self) -> u16 {
        let code = self as u16;
        if code < 1000 { code } else { code / 100 }
    }
}

impl From<milena_schema::Error> for Failure {
    fn from(error: milena_schema::Error) -> Self {
        let code = if error.kind() == ErrorKind::TooLarge { Code::TooLarge } else { Code::InvalidSchema };
        code.because(format_args!("Invalid schema: {error}"))
    }
}

impl From<LoginError> for Failure {
    fn from(error: LoginError) -> Self {
        let code = match error {
            LoginError::Refused(_) => Code::Unauthenticated,
            LoginError::TooManyAttempts => Code::TooManyRequests,
            LoginError::Unavailable(_) => Code::Store,
        };
        code.because(error)
    }
}

impl From<milena_client::Error> for Failure {
    fn from(error: milena_client::Error) -> Self {
        Code::Store.because(error)
    }
}
