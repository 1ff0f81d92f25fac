//! Finding an offset by time: the log plans under the state lock, the files are searched outside it.
//!
//! Source: semantics rules 27, 29; observed 13.

use std::io;
use std::sync::Arc;

use milena_engine::log::hole::Hole;
use milena_engine::log::{TimeFound, TimeOffset, TimeSearch};
use milena_engine::replica::view::Isolation;
use milena_engine::types::{Offset, Timestamp};
use milena_node::runtime::refusal::Refusal;

use super::Partition;
use crate::replica::Replicas;

impl Partition {
    /// The first record with the timestamp `target` or a later one among those that `isolation` may see; `None` if there is none.
    ///
    /// Errors: the partition is out of service, or its files cannot be read or are damaged.
    pub async fn find_time(
        self: &Arc<Self>,
        replicas: &Replicas,
        target: Timestamp,
        isolation: Isolation,
    ) -> Result<Option<TimeOffset>, Refusal> {
        loop {
            let tiered = self.tiered_offsets()?;
            if !tiered.is_empty()
                && let Some(found) = Box::pin(replicas.tier()?.find_time(self.key(), tiered.clone(), target)).await?
            {
                return Ok(Some(found));
            }
            let found = self.find_local_time(replicas, target, isolation).await?;
            // An eviction in between has moved records that neither search has seen.
            if self.local_start() <= tiered.end.max(self.log_start()) {
                return Ok(found);
            }
        }
    }

    /// As [`Partition::find_time`], among the records on the local disk.
    pub(super) async fn find_local_time(
        self: &Arc<Self>,
        replicas: &Replicas,
        target: Timestamp,
        isolation: Isolation,
    ) -> Result<Option<TimeOffset>, Refusal> {
        let mut from = Offset::ZERO;
        let mut tries = 0;
        loop {
            let search = self.look(|log, view| log.find_time(target, from.max(view.log_start), view.end(isolation)))??;
            match self.search_time(replicas, search).await {
                Ok(TimeFound::Nothing) => return self.unless_behind_lost(None),
                Ok(TimeFound::Record(found)) => return self.unless_behind_lost(Some(found)),
                Ok(TimeFound::NextSegment(next)) => from = next,
                Err(error) if self.files_were_taken(&error, &mut tries) => {}
                Err(error) => return Err(self.refuse_unreadable(replicas, &error)),
            }
        }
    }

    /// The largest timestamp of the records from the log start on, as [`Log::largest_timestamp`] tells of it; `None` if there is none. It is searched for
    /// where the log begins behind the record that had it.
    ///
    /// Errors: as [`Partition::find_time`].
    ///
    /// [`Log::largest_timestamp`]: milena_engine::log::Log::largest_timestamp
    pub async fn largest_timestamp(self: &Arc<Self>, replicas: &Replicas) -> Result<Option<TimeOffset>, Refusal> {
        let (local, tiered) = (self.largest_local_timestamp(replicas).await?, self.tiered_offsets()?);
        if tiered.is_empty() {
            return Ok(local);
        }
        let manifest = Box::pin(replicas.tier()?.covering(self.key(), tiered.clone())).await?;
        // The first segment's largest timestamp may belong to a deleted record.
        let first =
            manifest.segment_at(tiered.start).and_then(|first| Some((first.end, first.largest.filter(|it| it.offset < tiered.start)?)));
        let first = match first {
            Some((end, deleted)) => {
                Box::pin(replicas.tier()?.find_largest_time(self.key(), tiered.start..end.min(tiered.end), deleted.timestamp)).await?
            }
            None => None,
        };
        let remote = first
            .into_iter()
            .chain(manifest.segments().iter().filter_map(|segment| segment.largest).filter(|it| tiered.contains(&it.offset)));
        Ok(remote.chain(local).reduce(|best, next| if next.timestamp > best.timestamp { next } else { best }))
    }

    async fn largest_local_timestamp(self: &Arc<Self>, replicas: &Replicas) -> Result<Option<TimeOffset>, Refusal> {
        let mut tries = 0;
        loop {
            let (known, search) = self.look(|log, _| (log.largest_timestamp(), log.find_largest_behind_start()))?;
            let Some(search) = search else { return Ok(known) };
            match self.search_time(replicas, search).await {
                Ok(TimeFound::Record(found)) => {
                    return Ok(Some(known.filter(|known| known.timestamp >= found.timestamp).unwrap_or(found)));
                }
                Ok(TimeFound::Nothing | TimeFound::NextSegment(_)) => return Ok(known),
                Err(error) if self.files_were_taken(&error, &mut tries) => {}
                Err(error) => return Err(self.refuse_unreadable(replicas, &error)),
            }
        }
    }

    /// Refuses a result that a lost part of a segment could precede.
    fn unless_behind_lost(&self, found: Option<TimeOffset>) -> Result<Option<TimeOffset>, Refusal> {
        let precedes = |hole: &Hole| hole.is_short && found.is_none_or(|found| hole.offsets.start <= found.offset);
        if self.integrity(|integrity| integrity.holes().iter().any(precedes)) { Err(self.refuse_damaged()) } else { Ok(found) }
    }

    async fn search_time(self: &Arc<Self>, replicas: &Replicas, search: TimeSearch) -> io::Result<TimeFound> {
        let site = Arc::clone(&self.site());
        match site.files.find_time_warm(search.clone()) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let there = Arc::clone(&site);
                replicas.cold_reads.run(site.files.folder(), move |_| there.files.find_time(search)).await
            }
            found => found,
        }
    }
}
