//! Which letters have been replayed: the commits of one consumer group for each dead-letter topic and origin.
//!
//! All letters before a partition's committed offset are done. The commit's metadata lists the filters that have got further, oldest
//! first, as in `[["key == a", 17]]`. The letters before offset 17 that match this filter are done too. A last entry such as
//! `["#5,12", 13]` lists single letters that are done. Its text is no filter, so release 0.8.0 ignores that entry and reads the others.
//!
//! The commits do not expire, because one late letter keeps its whole segment for longer than an ordinary commit lasts.

use std::collections::{BTreeMap, BTreeSet};

use milena_admin::partitions::{Offsets, look_up};
use milena_client::admin::{Admin, OffsetSpec};
use milena_client::{CommittedOffset, ConsumerRecord, TopicPartition};
use milena_fields::Verdict;
use milena_support::{ByInsert, CollectByInsert};

use super::filter::Filter;
use super::{Error, Letter, Origin, ReplayLock, Writer};

/// Each origin costs a request, and any writer of the topic can invent origins.
pub(super) const MAX_ORIGINS: usize = 1000;
/// The default of `offset.metadata.max.bytes`.
const MAX_METADATA_BYTES: usize = 4096;
pub(super) const GROUP_PREFIX: &str = "dead-letters.";
const SINGLES_PREFIX: char = '#';

pub(super) struct Progress {
    admin: Admin,
    topic: String,
    /// The current ends of the topic.
    ends: Offsets,
    stored: BTreeMap<Origin, BTreeMap<TopicPartition, Done>>,
    /// Whether a commit has had no room for an earlier filter or single letter.
    pub(super) has_forgotten: bool,
}

/// The progress of one origin in one partition.
#[derive(Debug, Clone, Default)]
pub(super) struct Done {
    all_before: i64,
    filtered: Vec<(Filter, i64)>,
    singles: BTreeSet<i64>,
}

/// Why a single letter still counts as waiting.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NotRecorded {
    #[error("the progress has no room for another single letter")]
    NoRoom,
    #[error("the progress of a share group records no single letters")]
    OfShareGroup,
    #[error(transparent)]
    Failed(#[from] Error),
}

/// Whether a replay has sent or skipped the letter. The letter of a share group never counts as done.
pub async fn is_done(admin: &Admin, letter: &Letter) -> Result<bool, Error> {
    Ok(letter.writer() != Some(Writer::ShareGroup) && progress_of(admin, letter).await?.1.includes(&letter.record))
}

/// Records one letter as done, whatever waits before it. The caller holds the [`ReplayLock`].
pub async fn record_single(admin: &Admin, letter: &Letter) -> Result<(), NotRecorded> {
    if letter.writer() == Some(Writer::ShareGroup) {
        return Err(NotRecorded::OfShareGroup);
    }
    let (partition, origin) = (letter.record.topic_partition(), letter.origin());
    let (progress, mut done) = progress_of(admin, letter).await?;
    if done.includes(&letter.record) {
        return Ok(());
    }
    done.add_single(letter.record.offset())?;
    Ok(progress.commit(&origin, &BTreeMap::by_insert([(partition.clone(), done.to_commit())])).await?)
}

async fn progress_of(admin: &Admin, letter: &Letter) -> Result<(Progress, Done), Error> {
    let partition = letter.record.topic_partition();
    let ends = look_up(admin, std::slice::from_ref(partition), OffsetSpec::Latest).await?;
    let mut progress = Progress::new(admin.clone(), partition.topic().to_owned(), ends);
    let done = progress.of(&letter.origin()).await?.get(partition).cloned().unwrap_or_default();
    Ok((progress, done))
}

/// Whether `group` records a replay's progress. The lag of such a group is no sign of a stalled consumer.
pub fn is_progress_group(group: &str) -> bool {
    group.starts_with(GROUP_PREFIX) && group.contains(':')
}

impl Progress {
    pub(super) fn new(admin: Admin, topic: String, ends: Offsets) -> Self {
        Self { admin, topic, ends, stored: BTreeMap::new(), has_forgotten: false }
    }

    pub(super) async fn of(&mut self, origin: &Origin) -> Result<&BTreeMap<TopicPartition, Done>, Error> {
        if !self.stored.contains_key(origin) {
            if self.stored.len() == MAX_ORIGINS {
                return Err(Error::TooManyOrigins);
            }
            let group = self.group_of(origin);
            let committed = self.admin.list_group_offsets(&group).await.map_err(|error| Error::Progress { group, error })?;
            let done = committed
                .iter()
                .filter_map(|(name, it)| Some((name.clone(), Done::decode(it.offset, &it.metadata, *self.ends.get(name)?))));
            self.stored.insert(origin.clone(), done.collect_by_insert());
        }
        Ok(&self.stored[origin])
    }

    /// Waits for other replays, and forgets what it has read, because they may have advanced it.
    pub(super) async fn lock(&mut self) -> Result<ReplayLock, Error> {
        let lock = ReplayLock::acquire(&self.admin, &self.topic).await?;
        self.stored.clear();
        // Another replay may have got beyond the earlier ends, and its progress must not count as that of an earlier topic.
        match look_up(&self.admin, &Vec::from_iter(self.ends.keys().cloned()), OffsetSpec::Latest).await {
            Ok(ends) => self.ends.extend(ends),
            Err(error) => {
                lock.release().await;
                return Err(error.into());
            }
        }
        Ok(lock)
    }

    /// Never moves the progress back.
    pub(super) async fn advance(
        &mut self,
        origin: &Origin,
        filter: Option<&Filter>,
        next: &Offsets,
        singles: &[Letter],
    ) -> Result<(), Error> {
        let mut partitions = self.of(origin).await?.clone();
        let mut commits = BTreeMap::new();
        for (partition, next) in next {
            let done = partitions.entry(partition.clone()).or_default();
            let own = singles.iter().filter(|letter| letter.record.topic_partition() == partition && letter.origin() == *origin);
            done.singles.extend(own.map(|letter| letter.record.offset()));
            done.advance(filter, *next);
            self.has_forgotten |= done.shrink();
            commits.insert(partition.clone(), done.to_commit());
        }
        self.commit(origin, &commits).await?;
        self.stored.insert(origin.clone(), partitions);
        Ok(())
    }

    async fn commit(&self, origin: &Origin, commits: &BTreeMap<TopicPartition, CommittedOffset>) -> Result<(), Error> {
        let group = self.group_of(origin);
        self.admin.commit_lasting_offsets(&group, commits).await.map_err(|error| Error::Progress { group, error })
    }

    /// No topic's name has a colon.
    fn group_of(&self, origin: &Origin) -> String {
        format!("{GROUP_PREFIX}{}:{}", self.topic, origin.as_deref().unwrap_or_default())
    }
}

impl Done {
    pub(super) fn includes(&self, record: &ConsumerRecord) -> bool {
        let offset = record.offset();
        offset < self.all_before
            || self.singles.contains(&offset)
            || self.filtered.iter().any(|(filter, next)| offset < *next && filter.examine(record) == Verdict::Match)
    }

    /// Where a run with `filter` continues.
    pub(super) fn next_for(&self, filter: Option<&Filter>) -> i64 {
        let own = filter.and_then(|filter| self.filtered.iter().find(|(it, _)| it.text == filter.text));
        own.map_or(self.all_before, |(_, next)| self.all_before.max(*next))
    }

    /// An offset beyond `end` belongs to an earlier topic of this name. Another tool's commit, such as that of a seek, has no filters.
    fn decode(offset: i64, metadata: &str, end: i64) -> Self {
        let entries: Vec<(String, i64)> = serde_json::from_str(metadata).unwrap_or_default();
        let mut done = Self { all_before: if offset <= end { offset } else { 0 }, ..Self::default() };
        for (text, next) in entries.into_iter().filter(|(_, next)| *next <= end) {
            match text.strip_prefix(SINGLES_PREFIX) {
                Some(offsets) => done.singles.extend(offsets.split(',').filter_map(|offset| offset.parse::<i64>().ok())),
                None => done.filtered.extend(Filter::parse(&text).ok().map(|filter| (filter, next))),
            }
        }
        done
    }

    /// A single letter never takes the place of another entry.
    fn add_single(&mut self, offset: i64) -> Result<(), NotRecorded> {
        self.singles.insert(offset);
        if self.fits() {
            return Ok(());
        }
        self.singles.remove(&offset);
        Err(NotRecorded::NoRoom)
    }

    fn advance(&mut self, filter: Option<&Filter>, next: i64) {
        let next = next.max(self.next_for(filter));
        match filter {
            Some(filter) => {
                self.filtered.retain(|(it, _)| it.text != filter.text);
                self.filtered.push((filter.clone(), next));
            }
            None => self.all_before = next,
        }
        self.filtered.retain(|(_, next)| *next > self.all_before);
        self.singles.retain(|offset| *offset >= self.all_before);
    }

    /// Forgets the oldest filters until the filters fit, and then the first single letters until everything does. Returns whether it had to.
    fn shrink(&mut self) -> bool {
        if self.fits() {
            return false;
        }
        let singles = std::mem::take(&mut self.singles);
        while self.filtered.len() > 1 && !self.fits() {
            self.filtered.remove(0);
        }
        self.singles = singles;
        while !self.fits() && self.singles.pop_first().is_some() {}
        true
    }

    fn fits(&self) -> bool {
        self.metadata().len() <= MAX_METADATA_BYTES
    }

    fn to_commit(&self) -> CommittedOffset {
        CommittedOffset::new(self.all_before).with_metadata(self.metadata())
    }

    fn metadata(&self) -> String {
        let mut entries = Vec::from_iter(self.filtered.iter().map(|(filter, next)| (filter.text.clone(), *next)));
        if let Some(last) = self.singles.last() {
            let offsets = Vec::from_iter(self.singles.iter().map(i64::to_string));
            entries.push((format!("{SINGLES_PREFIX}{}", offsets.join(",")), last.saturating_add(1)));
        }
        serde_json::json!(entries).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_is_stored_until_a_run_without_one_has_passed_it() {
        let filter = Filter::parse(" key == a ").unwrap();
        let mut done = Done::decode(3, r#"[["key == a",17],["key == b",9],["key == old",21]]"#, 20);
        done.advance(Some(&filter), 5);
        done.advance(None, 9);
        assert_eq!(done.metadata(), r#"[["key == a",17]]"#);
        assert_eq!([done.next_for(None), done.next_for(Some(&filter))], [9, 17]);
        assert_eq!(Done::decode(21, "", 20).next_for(None), 0);
    }

    /// The sample has the commits of an unfiltered replay, and of two filtered replays of letters without an origin.
    #[test]
    fn the_progress_of_release_0_8_0_is_read_whole() {
        let commits: Vec<serde_json::Value> = serde_json::from_str(include_str!("samples/progress-0.8.0.json")).unwrap();
        let filters = ["key == a", r#"headers.kafka_dlt-exception-message contains "timeout""#].map(|text| Filter::parse(text).unwrap());
        let mut positions = Vec::new();
        for commit in &commits {
            let metadata = commit["metadata"].as_str().unwrap();
            let done = Done::decode(commit["offset"].as_i64().unwrap(), metadata, 20);
            assert!(is_progress_group(commit["group"].as_str().unwrap()));
            assert_eq!(done.metadata(), metadata);
            positions.push([None, Some(&filters[0]), Some(&filters[1])].map(|filter| done.next_for(filter)));
        }
        assert_eq!(positions, [[20, 20, 20], [3, 17, 9]]);
    }

    /// The sample has the commit after a replay of three letters, a filtered replay, and two single letters.
    #[test]
    fn the_progress_of_release_0_9_0_is_read_whole() {
        let commits: Vec<serde_json::Value> = serde_json::from_str(include_str!("samples/progress-0.9.0.json")).unwrap();
        let metadata = commits[0]["metadata"].as_str().unwrap();
        let done = Done::decode(commits[0]["offset"].as_i64().unwrap(), metadata, 20);
        assert!(is_progress_group(commits[0]["group"].as_str().unwrap()));
        assert_eq!(done.metadata(), metadata);
        assert_eq!([done.next_for(None), done.next_for(Some(&Filter::parse("key==7").unwrap()))], [3, 20]);
        assert_eq!(done.singles, [5, 12].into());
    }

    #[test]
    fn single_letters_are_stored_in_an_entry_that_release_0_8_0_ignores() {
        let mut done = Done::decode(3, r#"[["key == a",17]]"#, 20);
        for offset in [12, 5] {
            done.add_single(offset).unwrap();
        }
        assert_eq!(done.metadata(), r##"[["key == a",17],["#5,12",13]]"##);
        assert!(Filter::parse("#5,12").is_err(), "that release drops each entry that is no filter");
        let mut read = Done::decode(3, &done.metadata(), 20);
        read.advance(None, 6);
        assert_eq!(read.singles, [12].into());
        assert!(Done::decode(3, &done.metadata(), 10).singles.is_empty(), "they are of an earlier topic of this name");
    }

    #[test]
    fn single_letters_evict_no_filter() {
        let filter = |number: usize| Filter::parse(&format!("key == {}{number}", "x".repeat(900))).unwrap();
        let mut done = Done::default();
        done.advance(Some(&filter(0)), 9);
        let refused = (1000..2000).find(|offset| done.add_single(*offset).is_err()).unwrap();
        assert!(done.fits() && !done.singles.contains(&refused) && !done.shrink());
        done.advance(Some(&filter(1)), 9);
        assert!(done.shrink() && done.fits());
        assert_eq!((done.filtered.len(), done.singles.last()), (2, Some(&(refused - 1))));
    }
}
