//! Finds out as of which time the records so far are complete. It only reads from the database.
//!
//! A probe is a time, and then the position that follows every commit. Once the stream has passed that position, and a later reading of
//! the catalog has been compared, the records have every change from before that time, except in the tables that `copies` names.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_connect_api::Result;
use milena_connect_api::support::{Marks, wall_clock_ms};
use tokio::time::Instant;

use super::Output;
use crate::capture::Position;
use crate::capture::table::TableName;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Probes<P> {
    marks: Marks<P>,
    next_at: Instant,
    /// The time of the last checkpoint.
    offered_ms: Option<i64>,
}

impl<P> Probes<P> {
    pub(super) fn new(now: Instant) -> Self {
        Self { marks: Marks::default(), next_at: now, offered_ms: None }
    }
}

impl<P: Position> Output<P> {
    /// Only a transaction's commit proves that all earlier records are stored, so it does nothing without exactly-once delivery.
    pub(super) async fn probe(&mut self) -> Result<()> {
        let Some(queries) = self.queries.as_mut().filter(|_| self.settings.exactly_once) else { return Ok(()) };
        if Instant::now() >= self.probes.next_at {
            let time_ms = wall_clock_ms();
            self.probes.marks.add(time_ms, queries.end_of_commits().await?);
            self.probes.next_at = Instant::now() + PROBE_INTERVAL;
        }
        if let Some(time_ms) = self.probes.marks.take_reached(|end| self.position.has_reached(end)) {
            let mut copies = self.settings.copies();
            copies.streamed_ms = Some(time_ms);
            if P::LOGS_DDL {
                copies.on_compared(Some(time_ms), BTreeSet::new());
            }
        }
        Ok(())
    }

    pub(super) fn offer_checkpoint(&mut self) {
        assert!(!self.in_transaction && self.window.is_none(), "records are missing from a checkpoint");
        let lacks_columns = |table: &TableName| self.agenda.requests.iter().any(|request| request.is_sample && request.table == *table);
        let checkpoint = self.settings.copies().checkpoint(lacks_columns, |table| self.settings.topic_of(table));
        if let Some(checkpoint) = checkpoint.filter(|checkpoint| Some(checkpoint.time_ms) != self.probes.offered_ms) {
            self.probes.offered_ms = Some(checkpoint.time_ms);
            self.settings.state.checkpoints().offer(checkpoint, self.records.len());
        }
    }
}
