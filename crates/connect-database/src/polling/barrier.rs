//! Keeps a poll behind the open transactions of other sessions (P1).
//!
//! A row gets its cursor when it is written, but becomes visible when its transaction commits:
//!
//! 1. Transaction A inserts the row 7, and stays open.
//! 2. Transaction B inserts the row 8, and commits.
//! 3. A poll that read the row 8 now would never read the row 7.
//!
//! So a poll first fixes its bound, then waits for the work that was open at that moment, and only then reads. Work that begins later
//! gets cursors above the bound, so it is not waited for, and a busy server cannot starve the poll.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_connect_api::Result;
use milena_support::Backoff;
use tokio::time::Instant;

use super::server::{CursorKind, Open, Server};

const FIRST_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Work of this age is logged, once.
const REPORTED_AGE: Duration = Duration::from_secs(10);

pub(super) struct Barrier {
    kind: CursorKind,
    running: Ages,
    uncommitted: Ages,
}

/// The open work of one listing, and what has been logged about it.
struct Ages {
    limit: Option<Duration>,
    known: BTreeMap<String, Age>,
}

#[derive(Clone, Copy)]
struct Age {
    first_seen: Instant,
    is_reported: bool,
    is_abandoned: bool,
}

impl Barrier {
    /// Work that is older than `limit` is not waited for.
    pub(super) fn new(kind: CursorKind, limit: Option<Duration>) -> Self {
        Self { kind, running: Ages { limit, known: BTreeMap::new() }, uncommitted: Ages { limit, known: BTreeMap::new() } }
    }

    /// Returns an instant such that every row whose cursor was assigned before it is visible, or never will be.
    ///
    /// For a counter, that is the time of the call. For a clock, it is earlier if that saves waiting for work whose start is known.
    pub(super) async fn pass(&mut self, server: &mut dyn Server) -> Result<i64> {
        let mut horizon = server.clock().await?;
        let running = self.running.awaited(server.running(self.kind).await?, horizon);
        if self.kind == CursorKind::Clock {
            horizon = running.iter().filter_map(|open| open.started).fold(horizon, i64::min);
        }
        let blocks = |open: &Open| open.started.map_or_else(|| running.contains(open), |started| started < horizon);
        let mut pause = FIRST_PAUSE;
        let mut is_blocked = running.iter().any(blocks);
        while is_blocked {
            let now = wait(server, &mut pause).await?;
            is_blocked = self.running.awaited(server.running(self.kind).await?, now).iter().any(blocks);
        }
        // Work moves from the first listing to the second, so the second must be taken afterwards.
        let mut uncommitted = self.uncommitted.awaited(server.uncommitted().await?, horizon);
        while !uncommitted.is_empty() {
            let now = wait(server, &mut pause).await?;
            let current = self.uncommitted.awaited(server.uncommitted().await?, now);
            uncommitted.retain(|open| current.contains(open));
        }
        Ok(horizon)
    }
}

impl Ages {
    /// The part of `listed` that is within the limit.
    fn awaited(&mut self, mut listed: Vec<Open>, now: i64) -> Vec<Open> {
        let earlier = std::mem::take(&mut self.known);
        listed.retain(|open| {
            let new = Age { first_seen: Instant::now(), is_reported: false, is_abandoned: false };
            let mut age = earlier.get(&open.name).copied().unwrap_or(new);
            let since = |started: i64| Duration::from_micros(now.saturating_sub(started).try_into().unwrap_or(0));
            age.update(&open.name, open.started.map_or_else(|| age.first_seen.elapsed(), since), self.limit);
            self.known.insert(open.name.clone(), age);
            !age.is_abandoned
        });
        listed
    }
}

impl Age {
    fn update(&mut self, transaction: &str, elapsed: Duration, limit: Option<Duration>) {
        let is_abandoned = limit.is_some_and(|limit| elapsed >= limit);
        if is_abandoned && !self.is_abandoned {
            let reason = "a transaction is open for longer than late.commit.wait.ms";
            tracing::warn!(transaction, reason, remedy = "raise or remove that option", "late_rows_possible");
        } else if !is_abandoned && elapsed >= REPORTED_AGE && !std::mem::replace(&mut self.is_reported, true) {
            let remedy = "end it, or set late.commit.wait.ms";
            tracing::warn!(transaction, seconds = elapsed.as_secs(), remedy, "source_waits_for_transaction");
        }
        self.is_abandoned = is_abandoned;
    }
}

/// Returns the server's time after the pause.
async fn wait(server: &mut dyn Server, pause: &mut Duration) -> Result<i64> {
    tokio::time::sleep(*pause).await;
    *pause = Backoff::new(Duration::ZERO, MAX_PAUSE).after(*pause);
    server.clock().await
}
