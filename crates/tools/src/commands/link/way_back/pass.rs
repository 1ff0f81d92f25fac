//! Reads the tails of several partitions at a time, and appends the records that the source lacks.
//!
//! The source's end is stored before the first append, so that a later run can tell this run's records from older ones.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use milena_admin::partitions::look_up;
use milena_client::TopicPartition;
use milena_client::admin::{Admin, OffsetSpec};

use super::appender::{Appender, OTHER_WRITER};
use super::deleted_keys::DeletedKeys;
use super::matching::Entry;
use super::progress::{Recorder, Stage};
use super::scope::Side;
use super::tail::{Seen, Tail, Tallies, Tally, length};
use crate::commands::link::reader::Reader;
use crate::failure::{Failure, Result, rejected};

const PARTITIONS_AT_ONCE: usize = 8;
/// Bounds what the run after an interrupted one has to compare.
const STORE_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Pass<'a> {
    pub(super) own: &'a Side,
    pub(super) source: &'a Side,
    /// `None` only compares.
    pub(super) copying: Option<&'a Recorder>,
}

/// The clients for one partition at a time.
struct Worker<'a> {
    own: Reader,
    theirs: Reader,
    source: &'a Admin,
    appender: Appender,
    copying: Option<&'a Recorder>,
    offsets_read: &'a AtomicU64,
}

impl Pass<'_> {
    /// After a failure, the partitions in progress are finished and no other is begun.
    pub(super) async fn run(&self, tails: &[&Tail], offsets_read: &AtomicU64) -> Result<Tallies> {
        let next = AtomicUsize::new(0);
        let mut tallies = Tallies::new();
        let workers: Vec<_> = (0..tails.len().min(PARTITIONS_AT_ONCE)).map(|_| Box::pin(self.work(tails, &next, offsets_read))).collect();
        for done in join_all(workers).await {
            tallies.extend(done?);
        }
        Ok(tallies)
    }

    async fn work(&self, tails: &[&Tail], next: &AtomicUsize, offsets_read: &AtomicU64) -> Result<Tallies> {
        let appender = Appender::new(self.source.producer.clone())?;
        let own = self.own.reader()?;
        let theirs = self.source.reader()?;
        let mut worker = Worker { own, theirs, source: &self.source.admin, appender, copying: self.copying, offsets_read };
        let mut tallies = Tallies::new();
        while let Some(tail) = tails.get(next.fetch_add(1, Ordering::Relaxed)) {
            let tally = worker.pass(tail).await.map_err(|failure| {
                next.store(tails.len(), Ordering::Relaxed);
                let action = if self.copying.is_some() { "append to" } else { "compare with" };
                Failure::Rejected(format!("cannot {action} {} of the source: {failure}", tail.partition))
            })?;
            tallies.insert(tail.partition.clone(), tally);
        }
        Ok(tallies)
    }
}

impl Worker<'_> {
    async fn pass(&mut self, tail: &Tail) -> Result<Tally> {
        let mut tally = tail.begin(&self.look(tail).await?);
        if tail.is_settled() {
            return Ok(tally);
        }
        // The comparison before this pass has found no such record.
        if self.copying.is_some() && tally.doubtful_offset.is_some() {
            return rejected(OTHER_WRITER);
        }
        let first_missing = tally.first_missing;
        self.store_progress(tail, &mut tally, first_missing, Stage::Appending).await?;
        self.copy_missing(tail, &mut tally).await?;
        if tail.may_lack_tombstones(&tally) {
            self.restore_tombstones(tail, &mut tally).await?;
        }
        self.store_progress(tail, &mut tally, tail.own.end, Stage::Complete).await?;
        Ok(tally)
    }

    async fn look(&mut self, tail: &Tail) -> Result<Seen> {
        let partition = &tail.partition;
        let mut seen = Seen::default();
        if let Some(recorded) = tail.to_translate() {
            seen.recorded_own = entries(&mut self.own, partition, &recorded.own, usize::MAX).await?;
            seen.recorded_theirs = entries(&mut self.theirs, partition, &recorded.theirs, usize::MAX).await?;
        }
        let unrecorded = tail.unrecorded();
        seen.theirs = entries(&mut self.theirs, partition, &unrecorded.theirs, usize::MAX).await?;
        // A transaction that the source has committed since has its marker among those offsets.
        if !unrecorded.theirs.is_empty() {
            seen.aborted_own = entries(&mut self.own, partition, &tail.aborted, usize::MAX).await?;
            seen.aborted_theirs = entries(&mut self.theirs, partition, &tail.aborted, usize::MAX).await?;
        }
        if tail.copies_max() > 0 {
            seen.own = entries(&mut self.own, partition, &unrecorded.own, tail.copies_max()).await?;
            let starts = look_up(self.source, std::slice::from_ref(partition), OffsetSpec::Earliest).await?;
            seen.source_start = starts.get(partition).copied().unwrap_or(0);
        }
        Ok(seen)
    }

    /// Counts the records that the source lacks, and appends them unless the pass only compares.
    async fn copy_missing(&mut self, tail: &Tail, tally: &mut Tally) -> Result<()> {
        let offsets = tally.first_missing..tail.own.end;
        let mut position = tail.unrecorded().own.start;
        let mut stored_at = Instant::now();
        self.own.start(&tail.partition, &offsets)?;
        while let records @ [.., last] = &self.own.next(&tail.partition, &offsets).await?[..] {
            tally.missing += records.len() as u64;
            if self.copying.is_some() {
                for record in records {
                    self.appender.copy(record, tally).await?;
                }
            }
            self.offsets_read.fetch_add(length(&(position..last.offset() + 1)), Ordering::Relaxed);
            position = last.offset() + 1;
            if stored_at.elapsed() >= STORE_INTERVAL {
                self.store_progress(tail, tally, position, Stage::Appending).await?;
                stored_at = Instant::now();
            }
        }
        Ok(())
    }

    async fn restore_tombstones(&mut self, tail: &Tail, tally: &mut Tally) -> Result<()> {
        let so_far = tail.progress(tally, tail.own.end, Stage::Appending);
        let is_shared = |offset: i64| offset < tail.theirs.start || so_far.has_appended(offset);
        let mut deleted = DeletedKeys::known_in(&tail.partition, tail.own.end, &mut self.own).await?;
        deleted.find_in_source(&tail.partition, tail.theirs.end, &mut self.theirs, is_shared).await?;
        tally.retain_foreign(|record| record.deletes.as_ref().is_none_or(|key| deleted.is_known_here(key)));
        tally.doubtful_keys = std::mem::take(&mut deleted.doubtful);
        tally.missing += deleted.still_in_source.len() as u64;
        if self.copying.is_some() {
            for key in &deleted.still_in_source {
                self.appender.delete(&tail.partition, key, tally).await?;
            }
        }
        Ok(())
    }

    async fn store_progress(&mut self, tail: &Tail, tally: &mut Tally, own_end: i64, stage: Stage) -> Result<()> {
        let Some(recorder) = self.copying else { return Ok(()) };
        self.appender.flush(tally).await?;
        recorder.store(&[(tail.key.as_str(), tail.progress(tally, own_end, stage))]).await
    }
}

/// The first `limit` committed records of `offsets`.
async fn entries(reader: &mut Reader, partition: &TopicPartition, offsets: &Range<i64>, limit: usize) -> Result<Vec<Entry>> {
    let mut entries = Vec::new();
    reader.start(partition, offsets)?;
    while entries.len() < limit {
        let records = reader.next(partition, offsets).await?;
        if records.is_empty() {
            break;
        }
        entries.extend(records.iter().map(Entry::of));
    }
    entries.truncate(limit);
    Ok(entries)
}
