//! Finds the oldest record that a group has yet to read in a partition. The broker's metrics and `milena_admin::lag` share it.
//!
//! Reading order: this file, `search` (one partition's batches), `fetching` (the requests to one leader).

mod fetching;
mod search;

use std::ops::Range;

pub use self::fetching::{FETCH_VERSION, fetch_until_decided};
pub use self::search::{Aborted, Backlog, Search};

/// Where a group stands in one partition's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    pub committed: Option<i64>,
    /// From the log start offset to the high watermark.
    pub log: Range<i64>,
}

impl Progress {
    /// The first offset that the group can still read. Without a commit, nothing shows that it has read any record.
    pub fn position(&self) -> i64 {
        self.committed.unwrap_or(0).max(self.log.start)
    }

    /// Whether the commit is beyond the log's end. The lag is then unknown: the group skips the records up to its commit.
    pub fn is_ahead(&self) -> bool {
        self.committed > Some(self.log.end)
    }

    /// The offsets that wait. It is 0 if `backlog` shows that none of them has a record.
    pub fn waiting(&self, backlog: Option<Backlog>) -> i64 {
        // A client may commit any number.
        if backlog == Some(Backlog::Empty) { 0 } else { self.log.end.saturating_sub(self.position()).max(0) }
    }

    /// The offsets that were deleted before the group had read them.
    pub fn missed(&self) -> i64 {
        self.committed.filter(|offset| *offset >= 0).map_or(0, |offset| (self.log.start - offset).max(0))
    }
}
