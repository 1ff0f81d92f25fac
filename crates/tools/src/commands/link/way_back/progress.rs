//! Records how far each partition has been copied back, in a compacted topic of this cluster.
//!
//! The contents of the two clusters cannot show that, because either may have compacted or expired the copied records.

use std::collections::{BTreeMap, HashMap};

use milena_client::admin::{Admin, NewTopic};
use milena_client::{ConsumerRecord, ErrorCode, Producer, ProducerRecord};
use serde::{Deserialize, Serialize};

use crate::commands::link::reader::{Reader, read_all};
use crate::failure::{Failure, Result};

pub(super) const TOPIC: &str = "__milena_link_reverse";
/// The key of a record that shows that the topic's creator stores the source's end before it appends. Release 0.10.0 did not.
const CREATED_KEY: &str = "created";
/// The key of a record that only tests whether the topic can be written.
const PROBE_KEY: &str = "probe";

/// The state of one partition as far as it is copied. The default stands for none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The source has had all records below this offset of this cluster.
    pub(super) own_end: i64,
    pub(super) source_end: i64,
    /// The offsets at which the source has records of its own, whose loss has been accepted.
    /// Each is a start and an exclusive end.
    pub(super) accepted: Vec<[i64; 2]>,
    /// Every copied record has the same offset in both clusters. Releases before 0.6.0 did not record that.
    #[serde(default)]
    pub(super) keeps_offsets: bool,
    /// The source's offset for the positions that the groups had here.
    #[serde(default)]
    pub(super) translated: BTreeMap<i64, i64>,
    /// Releases before 0.11.0 did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) stage: Option<Stage>,
    /// The source's end when a run first completed the partition. Clients may have returned to the source since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) completed_at: Option<i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// The source may have copies from `source_end` on.
    Appending,
    /// The run has appended nothing beyond `source_end`.
    Complete,
}

impl Progress {
    pub(super) fn is_stored(&self) -> bool {
        *self != Self::default()
    }

    /// As the field `completed_at`. The run of an earlier release counts as complete.
    pub(super) fn completed_at(&self) -> Option<i64> {
        self.completed_at.or((self.stage.is_none() && self.is_stored()).then_some(self.source_end))
    }

    /// Whether an earlier run has appended the source's record at `offset`, which follows the link's end.
    pub(super) fn has_appended(&self, offset: i64) -> bool {
        offset < self.source_end && !self.accepted.iter().any(|&[start, end]| (start..end).contains(&offset))
    }

    /// The source's offset for a position below `own_end`, if it is known without reading the records.
    pub(super) fn translate(&self, position: i64) -> Option<i64> {
        self.translated.get(&position).copied().or(self.keeps_offsets.then_some(position))
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

/// The progress that earlier runs have stored.
#[derive(Debug, Default)]
pub(super) struct Earlier {
    by_key: HashMap<Vec<u8>, Progress>,
    has_topic: bool,
    has_created_record: bool,
}

impl Earlier {
    pub(super) async fn read(admin: &Admin, reader: &mut Reader) -> Result<Self> {
        let mut earlier = Self { has_topic: admin.list_topics().await?.iter().any(|topic| topic.name == TOPIC), ..Self::default() };
        let parse = |record: &ConsumerRecord| Some((record.key()?.to_vec(), Progress::parse(record.value()?)?));
        let take = |record: &ConsumerRecord| {
            earlier.has_created_record |= record.key() == Some(CREATED_KEY.as_bytes());
            earlier.by_key.extend(parse(record));
        };
        let read = read_all(admin, reader, TOPIC, take).await;
        read.map_err(|failure| Failure::Rejected(format!("cannot read the progress in this cluster's topic {TOPIC}: {failure}")))?;
        Ok(earlier)
    }

    /// Progress beyond the source's present end does not count, because the source has lost those records.
    pub(super) fn get(&self, key: &str, source_end: i64) -> Progress {
        self.by_key.get(key.as_bytes()).filter(|progress| progress.source_end <= source_end).cloned().unwrap_or_default()
    }

    /// Whether [`Earlier::get`] accounts for every run that could store progress.
    pub(super) fn is_complete(&self, key: &str, source_end: i64) -> bool {
        match self.by_key.get(key.as_bytes()) {
            Some(progress) => progress.stage.is_some() && progress.source_end <= source_end,
            None => self.has_created_record || !self.has_topic,
        }
    }

    /// Whether another run has stored progress for one of `keys` between the two readings.
    pub(super) fn differs_from<'a>(&self, other: &Self, mut keys: impl Iterator<Item = &'a str>) -> bool {
        keys.any(|key| self.by_key.get(key.as_bytes()) != other.by_key.get(key.as_bytes()))
    }
}

/// Stores progress for later runs.
pub(super) struct Recorder {
    producer: Producer,
    /// Why this run stores nothing. It goes on, because only a repeated run needs the progress.
    pub(super) failure: Option<milena_client::Error>,
}

impl Recorder {
    pub(super) async fn create(admin: &Admin, producer: Producer, earlier: &Earlier) -> Self {
        let mut recorder = Self { producer, failure: None };
        recorder.failure = recorder.prepare(admin, earlier).await.err();
        recorder
    }

    async fn prepare(&self, admin: &Admin, earlier: &Earlier) -> milena_client::Result<()> {
        if earlier.has_topic {
            return self.send([(PROBE_KEY, String::new())]).await;
        }
        let topic = NewTopic::new(TOPIC).partitions(1).config("cleanup.policy", "compact");
        match admin.try_create_topics(&[topic]).await?.all() {
            Ok(_) => self.send([(CREATED_KEY, String::new())]).await,
            Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => self.send([(PROBE_KEY, String::new())]).await,
            Err(error) => Err(error),
        }
    }

    pub(super) async fn store(&self, by_key: &[(&str, Progress)]) -> Result<()> {
        if self.failure.is_some() {
            return Ok(());
        }
        let records = by_key.iter().map(|(key, progress)| (*key, serde_json::to_string(progress).expect("its keys are numbers")));
        let sent = self.send(Vec::from_iter(records)).await;
        sent.map_err(|error| Failure::Rejected(format!("cannot store the progress in this cluster's topic {TOPIC}: {error}")))
    }

    /// A flush that another partition's task has begun may have taken a record's error, so its own delivery decides.
    async fn send(&self, records: impl IntoIterator<Item = (&str, String)>) -> milena_client::Result<()> {
        let mut deliveries = Vec::new();
        for (key, value) in records {
            deliveries.push(self.producer.send(ProducerRecord::new(TOPIC).partition(0).key(key.as_bytes()).value(value.as_bytes())).await?);
        }
        self.producer.flush().await?;
        for delivery in deliveries {
            delivery.await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_progress_excludes_accepted_records_and_lapses_if_the_source_is_shorter() {
        let progress = Progress { own_end: 9, source_end: 7, accepted: vec![[2, 3], [5, 6]], ..Progress::default() };
        let stored = Progress::parse(br#"{"own_end":9,"source_end":7,"accepted":[[2,3],[5,6]]}"#).unwrap();
        assert_eq!(Progress::parse(&serde_json::to_vec(&progress).unwrap()).as_ref(), Some(&stored));
        assert_eq!(Vec::from_iter((1..9).filter(|offset| stored.has_appended(*offset))), [1, 3, 4, 6]);
        let earlier = Earlier { by_key: HashMap::from([(b"key".to_vec(), stored)]), ..Earlier::default() };
        assert_eq!([earlier.get("key", 7), earlier.get("key", 6)], [progress, Progress::default()]);
    }

    #[test]
    fn only_progress_with_a_stage_accounts_for_every_run() {
        let of_0_10 = br#"{"own_end":9,"source_end":7,"accepted":[],"keeps_offsets":false,"translated":{"8":6}}"#;
        let of_0_11 = br#"{"own_end":9,"source_end":7,"accepted":[],"keeps_offsets":false,"translated":{"8":6},"stage":"appending"}"#;
        let by_key = [("old", &of_0_10[..]), ("new", of_0_11)].map(|(key, value)| (key.into(), Progress::parse(value).unwrap())).into();
        let mut earlier = Earlier { by_key, has_topic: true, has_created_record: false };
        assert_eq!(["old", "new", "absent"].map(|key| earlier.is_complete(key, 7)), [false, true, false]);
        assert_eq!(["old", "new"].map(|key| earlier.get(key, 7).translate(8)), [Some(6); 2]);
        earlier.has_created_record = true;
        assert_eq!([earlier.is_complete("absent", 7), earlier.is_complete("new", 6)], [true, false]);
    }
}
