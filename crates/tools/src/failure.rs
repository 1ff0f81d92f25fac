//! Why a tool fails, where that is printed, and the exit code.

use std::io;

use milena_client::ErrorKind;
use milena_operations::changes;
use milena_protocol::ErrorCode;

use crate::context::{Context, Mode};

pub(crate) type Result<T> = std::result::Result<T, Failure>;

/// What a shell reports for a process that SIGPIPE ended.
const BROKEN_PIPE: u8 = 141;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The command line is wrong.
    #[error("{0}")]
    Usage(String),
    /// The client could not be set up. Kafka's tools always exit with 1 then.
    #[error("{0}")]
    Setup(String),
    /// An input or the state of the cluster does not allow the action.
    #[error("{0}")]
    Rejected(String),
    #[error(transparent)]
    Client(#[from] milena_client::Error),
    /// Some items failed and have been reported. Kafka's tool exits with 0 nevertheless.
    #[error("{0}")]
    Partial(String),
    /// Nothing is known to be wrong, but something could not be checked.
    #[error("{0}")]
    Unchecked(String),
    /// A dry run has found differences.
    #[error("{0}")]
    Differs(String),
    #[error("cannot write to standard output: {1}")]
    Output(io::ErrorKind, String),
    #[error("interrupted by signal {0}")]
    Signal(u8),
}

impl From<milena_admin::extension::Error> for Failure {
    fn from(error: milena_admin::extension::Error) -> Self {
        match error {
            milena_admin::extension::Error::Client(error) => Self::Client(error),
            other => Self::Rejected(other.to_string()),
        }
    }
}

impl From<changes::Error> for Failure {
    fn from(error: changes::Error) -> Self {
        match error {
            changes::Error::Client(error) => Self::Client(error),
            other => Self::Rejected(other.to_string()),
        }
    }
}

/// How one of Kafka's tools reports a failed action.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Report {
    /// On standard error, with exit code 1.
    Stderr,
    Stdout {
        prefix: &'static str,
        exit_code: u8,
    },
}

pub(crate) fn usage<T>(message: impl Into<String>) -> Result<T> {
    Err(Failure::Usage(message.into()))
}

pub(crate) fn rejected<T>(message: impl Into<String>) -> Result<T> {
    Err(Failure::Rejected(message.into()))
}

pub(crate) fn output_exit_code(kind: io::ErrorKind, mode: Mode) -> u8 {
    match (kind, mode) {
        (io::ErrorKind::BrokenPipe, Mode::Kafka) => 0,
        (io::ErrorKind::BrokenPipe, Mode::Milena) => BROKEN_PIPE,
        _ => 1,
    }
}

impl Failure {
    /// Prints the failure and returns the exit code.
    pub(crate) fn report(&self, context: &mut Context, kafka: Report) -> u8 {
        let as_kafka = context.mode == Mode::Kafka;
        let text = match self {
            Self::Client(error) => context.explain(error),
            Self::Usage(text) => format!("{text}\nFor more information, try '{} --help'.", context.program),
            _ => self.to_string(),
        };
        let code = match (self, kafka) {
            (Self::Signal(number), _) => return 128 + number,
            (Self::Output(io::ErrorKind::BrokenPipe, _), _) if !as_kafka => return BROKEN_PIPE,
            (Self::Client(_) | Self::Rejected(_), Report::Stdout { prefix, exit_code }) if as_kafka => {
                outln!(context, "{prefix}{text}");
                if context.flush().is_ok() {
                    return exit_code;
                }
                1
            }
            (Self::Partial(_), _) if as_kafka => 0,
            (Self::Output(kind, _), _) => output_exit_code(*kind, context.mode),
            (Self::Usage(_), _) if !as_kafka => 2,
            (Self::Unchecked(_), _) => 3,
            (Self::Differs(_), _) => 4,
            _ => 1,
        };
        context.error(text);
        code
    }
}

/// The simple name of the exception that the Java client throws for `error`.
pub(crate) fn exception(error: &milena_client::Error) -> Option<String> {
    let code = match error.kind() {
        ErrorKind::Timeout => ErrorCode::RequestTimedOut,
        ErrorKind::UnsupportedVersion => ErrorCode::UnsupportedVersion,
        ErrorKind::RecordTooLarge => ErrorCode::MessageTooLarge,
        _ => error.code()?,
    };
    let stem = match code {
        ErrorCode::UnknownServerError => "UnknownServer",
        ErrorCode::CorruptMessage => "CorruptRecord",
        ErrorCode::RequestTimedOut => "Timeout",
        ErrorCode::MessageTooLarge => "RecordTooLarge",
        ErrorCode::RecordListTooLarge => "RecordBatchTooLarge",
        ErrorCode::TopicAuthorizationFailed => "TopicAuthorization",
        ErrorCode::GroupAuthorizationFailed => "GroupAuthorization",
        ErrorCode::ClusterAuthorizationFailed => "ClusterAuthorization",
        ErrorCode::SaslAuthenticationFailed => "SaslAuthentication",
        ErrorCode::DelegationTokenRequestNotAllowed => "UnsupportedByAuthentication",
        ErrorCode::DelegationTokenAuthDisabled => "DelegationTokenDisabled",
        ErrorCode::DelegationTokenAuthorizationFailed => "DelegationTokenAuthorization",
        ErrorCode::TopicAlreadyExists => "TopicExists",
        ErrorCode::InvalidConfig => "InvalidConfiguration",
        ErrorCode::OutOfOrderSequenceNumber => "OutOfOrderSequence",
        ErrorCode::KafkaStorageError => "KafkaStorage",
        ErrorCode::NonEmptyGroup => "GroupNotEmpty",
        // The others are named after their code, as the variants of `ErrorCode` are.
        _ => return Some(format!("{}Exception", format!("{code:?}").trim_end_matches("Exception"))),
    };
    Some(format!("{stem}Exception"))
}
