//! Every response decodes, and carries only errors that a client would retry. Fetched batches have valid checksums, end below the high
//! watermark and, unless the topic is compacted, have no gaps.
//!
//! The clients test this as responses arrive. Error codes of admin requests are not checked.

use crate::cluster_world::history::History;

pub(super) fn check(history: &History) -> Result<(), String> {
    history.invalid_responses.first().cloned().map_or(Ok(()), Err)
}
