//! The stored state of a record, and its encoding as one of Kafka's state batches.
//!
//! A state batch has offsets, a state (0 available, 2 acknowledged, 3 archiving, 4 archived) and a delivery count. Two tagged fields are
//! Milena's own, and Kafka ignores them:
//!
//! | Tag | On | Value |
//! | --- | --- | --- |
//! | 10000 | available | int64: the earliest time of the next delivery, in milliseconds since 1970 |
//! | 10001 | archiving | int8: the [`Cause`] |

use bytes::Bytes;
use milena_protocol::RawTaggedField;

use super::Span;
use crate::types::Timestamp;

const NOT_BEFORE_TAG: u32 = 10_000;
const CAUSE_TAG: u32 = 10_001;

/// Ordered by progress (Q3). Locks are not stored, and neither is the state of a record that has never been delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeliveryState {
    /// `count` deliveries have failed.
    Available { count: i16, not_before: Timestamp },
    /// It is not delivered again, and awaits its dead letter.
    Archiving { count: i16, cause: Cause },
    /// Accepted or archived. The two are not told apart, so that finished records form long runs.
    Finished,
}

/// Why a record goes to the dead-letter topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Rejected = 0,
    DeliveryLimit = 1,
    MalformedDelay = 2,
    DistantDelay = 3,
}

impl Cause {
    const ALL: [Self; 4] = [Self::Rejected, Self::DeliveryLimit, Self::MalformedDelay, Self::DistantDelay];

    /// The value of `__dlq.errors.message`. Clients compare the first two with those of KIP-1191.
    pub fn message(self) -> &'static str {
        match self {
            Self::Rejected => "Offset rejected by client.",
            Self::DeliveryLimit => "Offset delivery count exceeded the threshold.",
            Self::MalformedDelay => "Malformed delay header.",
            Self::DistantDelay => "Delay exceeds share.delay.max.ms.",
        }
    }
}

/// The state of consecutive records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Change {
    pub span: Span,
    pub state: DeliveryState,
}

impl DeliveryState {
    /// The state, delivery count and tagged fields of a state batch.
    pub fn to_batch(self) -> (i8, i16, Vec<RawTaggedField>) {
        let field = |tag, bytes: &[u8]| vec![RawTaggedField { tag, data: Bytes::copy_from_slice(bytes) }];
        match self {
            Self::Available { count, not_before: Timestamp(0) } => (0, count, Vec::new()),
            Self::Available { count, not_before } => (0, count, field(NOT_BEFORE_TAG, &not_before.get().to_be_bytes())),
            Self::Archiving { count, cause } => (3, count, field(CAUSE_TAG, &[cause as u8])),
            Self::Finished => (2, 1, Vec::new()),
        }
    }

    /// An unknown state counts as available, which loses no record.
    pub fn from_batch(state: i8, count: i16, fields: &[RawTaggedField]) -> Self {
        let field = |tag| fields.iter().find(|field| field.tag == tag).map(|field| &field.data[..]);
        let count = count.max(0);
        match state {
            2 | 4 => Self::Finished,
            3 => {
                let cause = Cause::ALL.into_iter().find(|cause| field(CAUSE_TAG) == Some(&[*cause as u8]));
                Self::Archiving { count, cause: cause.unwrap_or(Cause::Rejected) }
            }
            _ => {
                let not_before = field(NOT_BEFORE_TAG).and_then(|bytes| bytes.try_into().ok()).map_or(0, i64::from_be_bytes);
                Self::Available { count, not_before: Timestamp(not_before) }
            }
        }
    }
}

/// Converts a [`Change`](crate::share::Change) to the named `StateBatch` type; each message and record has its own.
#[macro_export]
macro_rules! to_state_batch {
    ($batch:path, $change:expr) => {{
        let $crate::share::Change { span, state } = $change;
        let (delivery_state, delivery_count, unknown_tagged_fields) = state.to_batch();
        $batch { first_offset: span.first.get(), last_offset: span.last.get(), delivery_state, delivery_count, unknown_tagged_fields }
    }};
}

/// Converts any `StateBatch` to a [`Change`](crate::share::Change); `None` if its offsets are invalid.
#[macro_export]
macro_rules! from_state_batch {
    ($batch:expr) => {{
        let batch = $batch;
        let state = $crate::share::DeliveryState::from_batch(batch.delivery_state, batch.delivery_count, &batch.unknown_tagged_fields);
        $crate::share::Span::checked(batch.first_offset, batch.last_offset).map(|span| $crate::share::Change { span, state })
    }};
}
