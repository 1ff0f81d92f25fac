//! Notices a target that was restored from a backup.
//!
//! After a table has committed records, their offset goes to its entry in the ledger, and then to the note of the group's offset. An entry
//! that is behind its note has therefore lost commits. It stays behind, as the evidence, until the table is replaced.

use std::collections::{BTreeMap, BTreeSet};

use milena_connect_api::support::{Assignment, Outlook};
use milena_connect_api::{Result, SinkOffsets, TopicPartition};

use super::connection::Connection;
use super::ledger;
use super::outdated::Outdated;

const NOTE_PREFIX: &str = "written:";
/// The note of a partition none of whose records has reached a table.
const UNWRITTEN: &str = "unwritten";

#[derive(Default)]
pub(super) struct Positions {
    /// The ledger's name for the table of each partition that has had a record in this task.
    tables: BTreeMap<TopicPartition, String>,
    /// The last offsets that the ledger is known to have had.
    known: SinkOffsets,
    /// The partitions whose records the sink has written without the ledger.
    unledgered: BTreeSet<TopicPartition>,
}

/// The offset that the ledger had when the group's was committed. Release 0.6.0 noted none.
pub(crate) fn noted(assignment: &Assignment) -> Option<i64> {
    assignment.note.as_ref()?.strip_prefix(NOTE_PREFIX)?.parse().ok()
}

impl Positions {
    pub(super) fn assign(&mut self, assignment: &Assignment) {
        self.forget(&assignment.partition);
        if assignment.committed > Some(0) && assignment.note.is_none() {
            self.on_written(&assignment.partition);
        }
        self.known.extend(noted(assignment).map(|offset| (assignment.partition.clone(), offset)));
    }

    pub(super) fn forget(&mut self, partition: &TopicPartition) {
        self.tables.remove(partition);
        self.known.remove(partition);
        self.unledgered.remove(partition);
    }

    /// A record without a definition is about to be written.
    pub(super) fn on_written(&mut self, partition: &TopicPartition) {
        if !self.unledgered.contains(partition) {
            self.unledgered.insert(partition.clone());
        }
    }

    /// Whether the table of `partition` is the sink's own, although the ledger lacks it.
    pub(super) fn has_written(&self, partition: &TopicPartition) -> bool {
        self.unledgered.contains(partition)
    }

    pub(super) fn follow(&mut self, partition: &TopicPartition, table: &str) {
        // Only in a topic of one partition does one offset describe a table.
        if partition.partition() == 0 && !self.tables.contains_key(partition) {
            self.tables.insert(partition.clone(), table.to_owned());
        }
    }

    pub(super) fn note(&self, partition: &TopicPartition) -> Option<String> {
        let written = self.known.get(partition).map(|offset| format!("{NOTE_PREFIX}{offset}"));
        written.or_else(|| (!self.has_written(partition)).then(|| UNWRITTEN.to_owned()))
    }

    /// Those of the `written` offsets that the ledger lacks.
    pub(super) fn due(&self, written: &SinkOffsets) -> SinkOffsets {
        let mut due = written.clone();
        due.retain(|partition, offset| self.tables.contains_key(partition) && self.known.get(partition) < Some(offset));
        due
    }

    pub(super) async fn store(&mut self, connection: &mut Connection, due: SinkOffsets, outdated: &Outdated) -> Result<()> {
        let mut stored = SinkOffsets::new();
        connection.begin().await?;
        for (partition, offset) in due {
            let table = &self.tables[&partition];
            if ledger::store_position(connection, table, offset, self.known.get(&partition).copied()).await? {
                stored.insert(partition, offset);
            } else {
                outdated.add(table, "the target has lost rows that were written to it, as after a restore", Outlook::NeedsRepair);
            }
        }
        connection.run("COMMIT").await?;
        self.known.extend(stored);
        Ok(())
    }
}
