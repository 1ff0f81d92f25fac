//! Bounds the memory of one request. Every API decodes its request through [`cursor`].
//!
//! A request that exceeds its [`Budget`] fails to decode, so it has no effect and its connection closes. Many APIs have no top-level
//! error code, and an error for each element would need the memory that the limit denies.

use milena_control::cluster::NodeContext;
use milena_protocol::{Budget, Cursor};

/// Even a broker with little request memory accepts 131,072 elements.
const BUDGET_MIN: usize = 128 << 20;
/// Keeps responses well below the protocol's 2 GiB frame limit.
const BUDGET_MAX: usize = 1 << 30;
/// Memory that the decoded request may take beyond its wire size. This also covers unknown tagged fields, which handlers ignore.
const DECODED_MAX: usize = 64 << 20;

pub fn cursor<'a>(node: &NodeContext, body: &'a [u8]) -> Cursor<'a> {
    Cursor::new(body).with_memory(body.len().saturating_add(DECODED_MAX)).with_budget(budget(node))
}

pub(super) fn budget(node: &NodeContext) -> Budget {
    Budget::new(usize::try_from(node.admission.total()).unwrap_or(BUDGET_MAX).clamp(BUDGET_MIN, BUDGET_MAX))
}
