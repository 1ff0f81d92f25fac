//! How far a writer's table and buffer have come in each assigned partition.

use milena_connect_api::{Error, Result, TopicPartition};

use super::TableWriter;
use crate::offsets::Source;
use crate::options::SCOPE;
use crate::routing::Routing;

pub(super) struct Progress {
    pub(super) source: Source,
    /// The table's offset at which the uncommitted records began.
    pub(super) base: Option<i64>,
    /// The offset of the first record that the writer has taken.
    pub(super) first: Option<i64>,
    /// The offset after the last record that the table or the buffer has.
    pub(super) next: Option<i64>,
    /// That of the last buffered record.
    pub(super) timestamp: Option<i64>,
    /// It tells the buffered changes of partitions apart.
    pub(super) number: u32,
}

impl Progress {
    pub(super) fn is_pending(&self) -> bool {
        self.next > self.base
    }
}

impl TableWriter {
    /// Starts to take the records of `source`. Returns the table's offset for it, and whether the note has a later one (I3).
    pub(crate) fn assign(&mut self, source: &mut Source) -> Result<(Option<i64>, bool)> {
        let (settings, table, partition) = (&self.context.settings, self.name(), source.partition().clone());
        let stored = self.loaded.as_ref().and_then(|loaded| loaded.offsets.get(source));
        let noted = source.noted(table, self.loaded.as_ref().map(|loaded| &loaded.table.metadata), stored)?;
        if let Some(loaded) = &self.loaded {
            loaded.offsets.check(source, settings)?;
            source.landmarks.extend(loaded.offsets.last(source));
            if settings.replays_rollbacks && loaded.offsets.lacks_deleted_topic(&loaded.table.metadata, source)? {
                tracing::warn!(%table, topic = partition.topic(), "table_replay_lacks_deleted_topic");
            }
        }
        if stored < noted && !settings.replays_rollbacks {
            return Err(lost_records(source, stored));
        }
        if stored.is_none() && noted.is_some() {
            return Err(Error::failed(format_args!(
                "the table has lost all records of {partition}, and the offset at which they began; set the offsets of the consumer \
                 group {} to the first records that the table lacks, and give {SCOPE} a new name",
                source.assignment.group
            )));
        }
        let committed = source.assignment.committed;
        if stored < noted {
            tracing::warn!(%table, %partition, from = stored, "table_replaying");
        } else if noted.is_none() && stored > committed.or(Some(0)) {
            // Without a note, the group's offsets were probably reset.
            tracing::warn!(%table, %partition, from = committed, to = stored, "table_skips_passed_records");
        }
        self.assigned += 1;
        let progress = Progress { source: source.clone(), base: stored, first: None, next: stored, timestamp: None, number: self.assigned };
        self.progress.insert(partition, progress);
        Ok((stored, stored < noted))
    }

    pub(crate) fn revoke(&mut self, partition: &TopicPartition) {
        self.progress.remove(partition);
    }

    /// Adds what the table has of `source` to its note.
    pub(crate) fn note(&self, source: &mut Source) {
        if let Some((loaded, progress)) = self.loaded.as_ref().zip(self.progress.get(source.partition())) {
            source.set_noted(self.name(), &loaded.table.metadata, progress.base);
        }
    }

    pub(crate) fn has_pending(&self, partition: &TopicPartition) -> bool {
        self.progress.get(partition).is_some_and(Progress::is_pending)
    }

    pub(crate) fn has_any_pending(&self) -> bool {
        self.progress.values().any(Progress::is_pending)
    }

    /// Adds the group's offset to the next commit for each partition that the table has none of. An earlier writer may have written the
    /// records before it, and the group may be deleted. With routes, this covers only the topics of the commit.
    pub(super) fn anchor_idle_partitions(&mut self) {
        let takes_all = matches!(self.context.settings.routing, Routing::All(_));
        let pending = self.progress.iter().filter(|(_, progress)| progress.is_pending());
        let topics = Vec::from_iter(pending.map(|(partition, _)| partition.topic().to_owned()));
        for (partition, progress) in self.progress.iter_mut().filter(|(_, progress)| progress.next.is_none()) {
            if takes_all || topics.iter().any(|topic| topic == partition.topic()) {
                progress.next = progress.source.assignment.committed.filter(|offset| *offset > 0);
                progress.first = progress.next;
            }
        }
    }
}

pub(super) fn lost_records(source: &Source, stored: Option<i64>) -> Error {
    Error::failed(format_args!(
        "the table was rolled back or restored: it has lost records of {} from offset {}; {}",
        source.partition(),
        stored.unwrap_or(0),
        source.how_to_start_over()
    ))
}
