//! Errors of the REST API, with Confluent's codes.

use std::fmt::Display;

use milena_client::{ErrorCode, ErrorKind};
use milena_gateway::LoginError;
use milena_schema::ErrorKind as SchemaErrorKind;
use serde_json::{Value, json};

pub(crate) type Result<T> = std::result::Result<T, Failure>;

/// Longer messages are cut, because they may quote the request.
const MAX_MESSAGE_BYTES: usize = 2000;

/// The HTTP status is the first three digits, except for the last two codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Code {
    BadRequest = 400,
    NoRoute = 404,
    MethodNotAllowed = 405,
    RequestTimeout = 408,
    TooLarge = 413,
    UnsupportedMediaType = 415,
    Invalid = 422,
    TooManyRequests = 429,
    Unauthenticated = 40101,
    Forbidden = 40301,
    TopicNotFound = 40401,
    PartitionNotFound = 40402,
    InstanceNotFound = 40403,
    WrongFormat = 40601,
    Undecodable = 40801,
    InstanceExists = 40902,
    IllegalState = 40903,
    KeySchemaMissing = 42201,
    ValueSchemaMissing = 42202,
    InvalidConsumerConfig = 42204,
    InvalidSchema = 42205,
    /// The cluster has refused, and would refuse again.
    Refused = 50002,
    /// A retry can succeed.
    Unavailable = 50003,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) code: Code,
    pub(crate) message: String,
    /// The record that a fetch cannot decode.
    pub(crate) position: Option<Position>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
}

impl Code {
    pub(crate) fn because(self, message: impl Display) -> Failure {
        let mut message = message.to_string();
        message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
        Failure { code: self, message, position: None }
    }

    pub(crate) fn number(self) -> u16 {
        self as u16
    }

    pub(crate) fn status(self) -> u16 {
        match (self, self.number()) {
            (Self::Refused, _) => 422,
            (Self::Unavailable, _) => 503,
            (_, number @ ..1000) => number,
            (_, number) => number / 100,
        }
    }
}

impl Failure {
    /// Names the part of the request or the record that has failed.
    pub(crate) fn within(self, place: impl Display) -> Self {
        Self { position: self.position, ..self.code.because(format_args!("{place}: {}", self.message)) }
    }

    pub(crate) fn to_json(&self) -> Value {
        let mut body = json!({ "error_code": self.code.number(), "message": self.message });
        if let Some(position) = &self.position {
            body["topic"] = json!(position.topic);
            body["partition"] = json!(position.partition);
            body["offset"] = json!(position.offset);
        }
        body
    }
}

/// Whether a commit has failed because the group has moved the consumer's partitions.
pub(crate) fn is_rebalance(error: &milena_client::Error) -> bool {
    let codes = [ErrorCode::RebalanceInProgress, ErrorCode::IllegalGeneration, ErrorCode::UnknownMemberId, ErrorCode::StaleMemberEpoch];
    error.code().is_some_and(|code| codes.contains(&code))
}

impl From<milena_client::Error> for Failure {
    fn from(error: milena_client::Error) -> Self {
        let denials = [ErrorCode::TopicAuthorizationFailed, ErrorCode::GroupAuthorizationFailed, ErrorCode::ClusterAuthorizationFailed];
        let code = match (error.kind(), error.code()) {
            (_, Some(code)) if denials.contains(&code) => Code::Forbidden,
            (ErrorKind::Authentication, _) => Code::Unauthenticated,
            (ErrorKind::Timeout | ErrorKind::Closed, _) => Code::Unavailable,
            (_, Some(ErrorCode::UnknownTopicOrPartition)) => Code::TopicNotFound,
            (ErrorKind::InvalidArgument, _) => Code::Invalid,
            (ErrorKind::Config, _) => Code::InvalidConsumerConfig,
            (ErrorKind::CorruptRecord, _) => Code::Undecodable,
            (ErrorKind::InvalidState | ErrorKind::NoOffset | ErrorKind::LogTruncated, _) => Code::IllegalState,
            _ if is_rebalance(&error) => Code::IllegalState,
            _ if error.is_retriable() => Code::Unavailable,
            _ => Code::Refused,
        };
        code.because(error)
    }
}

impl From<milena_schema::Error> for Failure {
    fn from(error: milena_schema::Error) -> Self {
        let code = match error.kind() {
            SchemaErrorKind::Data => Code::BadRequest,
            SchemaErrorKind::Unavailable | SchemaErrorKind::Registry(429 | 500..600 | 50000..) => Code::Unavailable,
            SchemaErrorKind::Registry(401 | 403 | 40100..40400) => Code::Forbidden,
            _ => Code::InvalidSchema,
        };
        code.because(error)
    }
}

impl From<milena_gateway::EncodingError> for Failure {
    fn from(error: milena_gateway::EncodingError) -> Self {
        match error {
            milena_gateway::EncodingError::Unsupported => Code::UnsupportedMediaType.because(error),
            milena_gateway::EncodingError::Malformed => Code::BadRequest.because(error),
            milena_gateway::EncodingError::TooLarge(_) => Code::TooLarge.because(error),
        }
    }
}

impl From<LoginError> for Failure {
    fn from(error: LoginError) -> Self {
        let code = match error {
            LoginError::Refused(_) => Code::Unauthenticated,
            LoginError::TooManyAttempts => Code::TooManyRequests,
            LoginError::Unavailable(_) => Code::Unavailable,
        };
        code.because(error)
    }
}

impl From<serde_json::Error> for Failure {
    fn from(error: serde_json::Error) -> Self {
        match error.is_data() {
            true => Code::Invalid.because(format_args!("The request body has the wrong form: {error}")),
            false => Code::BadRequest.because(format_args!("The request body is not JSON: {error}")),
        }
    }
}

impl From<tokio::task::JoinError> for Failure {
    fn from(error: tokio::task::JoinError) -> Self {
        Code::Unavailable.because(format_args!("The proxy did not finish the request: {error}"))
    }
}
