//! Postpones the change events that collide with another row in a unique index.
//!
//! The source had no such duplicate, so the other row is from another moment. After a crash, repeated events meet the rows of later
//! ones, and the partitions of a topic have no common order. Either a later event replaces the postponed one, or the other row changes.
//! No row is deleted to make room, and a partition's offset is not committed beyond a postponed event.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use milena_connect_api::{Feedback, Result, SinkOffsets, SinkRecord, TopicPartition};

use super::batch::{self, Planned, Refused};
use super::connection::Connection;
use super::naming::Target;
use super::operation::{Action, Operation, is_change_event};
use super::parameter::Parameter;
use super::remedies;

/// With this many postponed events, the next collision stops its partition.
const MAX_EVENTS: usize = 10_000;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// An event stops its partition if it still collides after its topic was quiet for this time, or after [`MAX_AGE`].
const QUIET_TIME: Duration = Duration::from_secs(10);
const MAX_AGE: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Postponed {
    events: HashMap<Row, Event>,
    retried_at: Option<Instant>,
    /// When the last record of each topic came, while there are postponed events.
    active_at: BTreeMap<String, Instant>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Row {
    table: Target,
    key: Vec<Parameter>,
}

struct Event {
    origin: TopicPartition,
    offset: i64,
    operation: Operation,
    since: Instant,
}

impl Postponed {
    /// Removes from `refused` the collisions that can wait, and returns them. `skipped` has the entries of `errors.skip.records`.
    pub(super) fn select(&self, records: &[SinkRecord], planned: &[Planned], refused: &mut Refused, skipped: &[String]) -> Refused {
        let mut selected = Refused::new();
        for (index, operation) in planned {
            let record = &records[*index];
            let can_wait = refused.get(index).is_some_and(remedies::is_collision)
                && matches!(operation.action, Action::Upsert | Action::Patch)
                && is_change_event(&record.record)
                && self.events.len() + selected.len() < MAX_EVENTS
                && !skipped.contains(&format!("{}@{}", record.origin, record.offset));
            if can_wait {
                selected.extend(refused.remove_entry(index));
            }
        }
        selected
    }

    /// Follows a committed batch, in which the operations in `selected` were left out.
    pub(super) fn update(&mut self, records: &[SinkRecord], planned: Vec<Planned>, selected: &Refused) {
        if self.events.is_empty() && selected.is_empty() {
            return;
        }
        let now = Instant::now();
        for (index, operation) in planned {
            let SinkRecord { origin, offset, .. } = &records[index];
            self.active_at.insert(origin.topic().to_owned(), now);
            let row = Row { table: operation.target.clone(), key: operation.key().map(|cell| cell.value.clone()).collect() };
            match (operation.action, self.events.get_mut(&row)) {
                (Action::Truncate, _) => self.events.retain(|other, _| other.table != row.table),
                // Only the earlier event has the values that this one lacks.
                (Action::Patch, Some(earlier)) => {
                    earlier.operation.cells.retain(|cell| operation.cells.iter().all(|newer| newer.column != cell.column));
                    earlier.operation.cells.extend(operation.cells);
                }
                _ if selected.contains_key(&index) => {
                    self.events.insert(row, Event { origin: origin.clone(), offset: *offset, operation, since: now });
                }
                _ => drop(self.events.remove(&row)),
            }
        }
    }

    pub(super) fn has_events_of(&self, partition: &TopicPartition) -> bool {
        self.events.values().any(|event| event.origin == *partition)
    }

    pub(super) fn is_due(&self) -> bool {
        !self.events.is_empty() && self.retried_at.is_none_or(|time| time.elapsed() >= RETRY_INTERVAL)
    }

    /// Writes the events that no longer collide, and stops the partitions of those that have waited too long.
    pub(super) async fn retry(&mut self, connection: &mut Connection, feedback: &mut Feedback) -> Result<()> {
        // After a failure the events must still be here, because the worker may repeat the call.
        let mut events = Vec::from_iter(self.events.iter());
        events.sort_by_key(|(_, event)| event.offset);
        let planned = Vec::from_iter(events.iter().map(|(_, event)| event.operation.clone()).enumerate());
        let mut refused = Refused::new();
        batch::apply_accepted(connection, &planned, &mut refused).await?;
        connection.run("COMMIT").await?;
        let (mut written, mut stopped) = (Vec::new(), Vec::new());
        for (index, (row, Event { origin, offset, since, .. })) in events.iter().enumerate() {
            let is_quiet = self.active_at.get(origin.topic()).is_none_or(|time| time.elapsed() >= QUIET_TIME);
            // A row that was written in this round may have made room.
            let is_overdue = since.elapsed() >= MAX_AGE || is_quiet && refused.len() == events.len();
            match refused.get(&index) {
                None => written.push((*row).clone()),
                Some(error) if is_overdue && !stopped.contains(origin) => {
                    feedback.abandoned.push((origin.clone(), *offset, error.clone()));
                    stopped.push(origin.clone());
                }
                Some(_) => {}
            }
        }
        written.iter().for_each(|row| drop(self.events.remove(row)));
        self.forget(&stopped);
        self.retried_at = Some(Instant::now());
        Ok(())
    }

    /// Lowers each of `offsets` to the first postponed event of its partition.
    pub(super) fn hold_back(&self, offsets: &mut SinkOffsets) {
        for event in self.events.values() {
            offsets.entry(event.origin.clone()).and_modify(|offset| *offset = event.offset.min(*offset));
        }
    }

    pub(super) fn forget(&mut self, partitions: &[TopicPartition]) {
        self.events.retain(|_, event| !partitions.contains(&event.origin));
    }
}
