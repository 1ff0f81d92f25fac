//! The codes that stand in for newer transaction errors in older API versions.
//!
//! Source: KIP-588, KIP-890; semantics rules 60, 128.

use milena_protocol::ErrorCode;

/// `code` for a client that may not know PRODUCER_FENCED.
pub(in crate::api) fn fenced_as(code: ErrorCode, knows_fenced: bool) -> ErrorCode {
    if code == ErrorCode::ProducerFenced && !knows_fenced { ErrorCode::InvalidProducerEpoch } else { code }
}

/// `code` for a client that may not know TRANSACTION_ABORTABLE.
pub(in crate::api) fn abortable_as(code: ErrorCode, knows_abortable: bool) -> ErrorCode {
    if code == ErrorCode::TransactionAbortable && !knows_abortable { ErrorCode::InvalidTxnState } else { code }
}

/// The result of a failed verification. Only the coordinator tells a producer that it is fenced, because that error is fatal.
pub fn of_verification(code: ErrorCode, knows_abortable: bool) -> ErrorCode {
    abortable_as(fenced_as(code, false), knows_abortable)
}
