//! What each broker of the owner regularly tells the store about itself.
//!
//! A report outlives its cluster. It shows whether the owner still runs, how recent the stored records are, and which manifests and
//! backups the store must have.
//!
//! ```text
//! body (`sealed`, "milenar1"):  time 8, interval in milliseconds 8, process 8, metadata offset 8, backups, partitions
//! a list:                       count 4, items
//! a backup, at most one:        enabled 1, stuck 1, number 8, time at which it was current 8 (or -1)
//! a partition:                  topic ID 16, index 4, leader epoch 4, stuck 1, manifest number 8, its end 8,
//!                               time at which it was complete 8 (or -1)
//! ```
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing))]

use std::collections::BTreeMap;
use std::time::Duration;

use milena_protocol::wire::Cursor;
use milena_support::CollectByInsert;

use super::sealed::{put_list, seal, take_list, unseal};
use crate::journal::Key;
use crate::types::{BrokerId, LeaderEpoch, Monotonic, Now, Offset, PartitionIndex, Timestamp, TopicId};

const MAGIC: [u8; 8] = *b"milenar1";
/// An owner counts as stopped once it has missed this many reports, and [`SILENCE_MARGIN`] has passed too.
const MISSED_REPORTS: u32 = 3;
const SILENCE_MARGIN: Duration = Duration::from_secs(2);
/// Reports that are this much older than those intervals need no watching. It bounds the difference between two clusters' clocks.
const CLOCK_MARGIN: Duration = Duration::from_secs(600);

/// One broker's report.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    pub time: Timestamp,
    /// The broker writes its next report after this long.
    pub interval: Duration,
    /// A random number for each start of the broker.
    pub process: u64,
    /// How far the broker had applied its cluster's metadata.
    pub metadata_offset: Offset,
    /// Only from the broker that backs up the metadata.
    pub backup: Option<ReportedBackup>,
    /// The partitions that the broker leads and uploads.
    pub partitions: BTreeMap<Key, ReportedPartition>,
}

/// The state of the metadata backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReportedBackup {
    pub is_enabled: bool,
    /// The latest backup is not of this cluster's topics, so the cluster does not replace it.
    pub is_stuck: bool,
    pub number: u64,
    /// The backup with that number had every change before this time.
    pub current_at: Option<Timestamp>,
}

/// The state of one partition's uploads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReportedPartition {
    pub leader_epoch: LeaderEpoch,
    /// The leader has found that this manifest lacks some of its records, and cannot upload them.
    pub is_stuck: bool,
    pub manifest: u64,
    pub end: Offset,
    /// That manifest lists every record that was committed before this time.
    pub complete_at: Option<Timestamp>,
}

/// The reports in a store, by owner epoch and broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reports(pub BTreeMap<(u64, BrokerId), Report>);

impl Report {
    /// `None` if the object is corrupt.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let mut fields = Cursor::new(unseal(MAGIC, bytes)?);
        let take_time = |fields: &mut Cursor<'_>| Some(Timestamp(fields.i64())).filter(|time| *time >= Timestamp(0));
        let time = Timestamp(fields.i64());
        let interval = Duration::from_millis(fields.i64().cast_unsigned());
        let process = fields.i64().cast_unsigned();
        let metadata_offset = Offset(fields.i64());
        let backups = take_list(&mut fields, |fields| {
            let is_enabled = fields.i8() != 0;
            ReportedBackup { is_enabled, is_stuck: fields.i8() != 0, number: fields.i64().cast_unsigned(), current_at: take_time(fields) }
        })?;
        let partitions = take_list(&mut fields, |fields| {
            let (high, low) = (fields.i64().cast_unsigned(), fields.i64().cast_unsigned());
            let topic = TopicId((u128::from(high) << 64 | u128::from(low)).to_be_bytes());
            let key = Key { topic, partition: PartitionIndex(fields.i32()) };
            let (leader_epoch, is_stuck, manifest) = (LeaderEpoch(fields.i32()), fields.i8() != 0, fields.i64().cast_unsigned());
            (key, ReportedPartition { leader_epoch, is_stuck, manifest, end: Offset(fields.i64()), complete_at: take_time(fields) })
        })?;
        fields.check().ok()?;
        Some(Self {
            time,
            interval,
            process,
            metadata_offset,
            backup: backups.first().copied(),
            partitions: partitions.into_iter().collect_by_insert(),
        })
    }

    /// Whether a copy of the broker has written this report, as opposed to the broker's `process` or an earlier one.
    ///
    /// An earlier process cannot have seen the registration of this one, which is at the metadata offset `broker_epoch`.
    pub fn is_of_twin(&self, process: u64, broker_epoch: i64, has_reported: bool) -> bool {
        self.process != process && (has_reported || self.metadata_offset.get() >= broker_epoch)
    }

    /// The contents of the object.
    pub fn to_bytes(&self) -> Vec<u8> {
        let time = |time: Option<Timestamp>| time.unwrap_or(Timestamp::NONE).get().to_be_bytes();
        let mut body = self.time.get().to_be_bytes().to_vec();
        body.extend(u64::try_from(self.interval.as_millis()).unwrap_or(u64::MAX).to_be_bytes());
        body.extend(self.process.to_be_bytes());
        body.extend(self.metadata_offset.get().to_be_bytes());
        put_list(&mut body, self.backup.as_slice(), |backup, bytes| {
            bytes.extend([backup.is_enabled, backup.is_stuck].map(u8::from));
            bytes.extend(backup.number.to_be_bytes());
            bytes.extend(time(backup.current_at));
        });
        put_list(&mut body, &self.partitions.iter().collect::<Vec<_>>(), |(key, partition), bytes| {
            bytes.extend(key.topic.0);
            bytes.extend(key.partition.get().to_be_bytes());
            bytes.extend(partition.leader_epoch.get().to_be_bytes());
            bytes.push(partition.is_stuck.into());
            bytes.extend(partition.manifest.to_be_bytes());
            bytes.extend(partition.end.get().to_be_bytes());
            bytes.extend(time(partition.complete_at));
        });
        seal(MAGIC, &body)
    }
}

impl Reports {
    /// What the latest leader of each partition has reported. A broker that is down leaves an outdated report behind.
    pub fn partitions(&self) -> BTreeMap<Key, ReportedPartition> {
        let mut latest = BTreeMap::new();
        for ((owner_epoch, _), report) in &self.0 {
            for (key, partition) in &report.partitions {
                let rank = (*owner_epoch, partition.leader_epoch, partition.manifest);
                let known = latest.entry(*key).or_insert((rank, *partition));
                if rank > known.0 {
                    *known = (rank, *partition);
                }
            }
        }
        // A former leader's point holds as long as the store has what that leader had uploaded.
        for ((owner_epoch, _), report) in &self.0 {
            for (key, former) in &report.partitions {
                if let Some((_, known)) = latest.get_mut(key).filter(|((epoch, ..), known)| epoch == owner_epoch && former.end <= known.end)
                {
                    known.complete_at = known.complete_at.max(former.complete_at);
                }
            }
        }
        latest.into_iter().map(|(key, (_, partition))| (key, partition)).collect_by_insert()
    }

    /// The latest state of the metadata backup.
    pub fn backup(&self) -> Option<ReportedBackup> {
        let stated = self.0.iter().filter_map(|((epoch, _), report)| Some(((*epoch, report.time), report.backup?)));
        stated.max_by_key(|(rank, _)| *rank).map(|(_, backup)| backup)
    }

    /// The time of each report in `owner_epoch`.
    fn times(&self, owner_epoch: u64) -> Vec<Timestamp> {
        self.of_owner(owner_epoch).map(|report| report.time).collect()
    }

    fn of_owner(&self, owner_epoch: u64) -> impl Iterator<Item = &Report> {
        self.0.iter().filter(move |((epoch, _), _)| *epoch == owner_epoch).map(|(_, report)| report)
    }
}

/// Whether the owner of a prefix still runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Liveness {
    Running,
    Stopped,
    /// It counts as stopped if it writes no report for this much longer.
    Undecided(Duration),
    /// It runs a release that writes no reports.
    Unknown,
}

/// Decides [`Liveness`] from changes of the reports, so that the two clusters' clocks need not agree.
#[derive(Debug, Clone, Default)]
pub struct OwnerWatch {
    /// The owner epoch, and the times in its reports.
    seen: Option<(u64, Vec<Timestamp>)>,
    /// When the reports were first seen as they are, and when they were last read.
    since: Monotonic,
    read_at: Monotonic,
    has_changed: bool,
}

impl OwnerWatch {
    /// Takes the reports as they are `now`. A stamped claim without reports is assumed to have `own_interval`.
    pub fn observe(&mut self, now: Now, claim: (u64, bool), reports: &Reports, own_interval: Duration) -> Liveness {
        let (owner_epoch, is_stamped) = claim;
        let Some(interval) = reports.of_owner(owner_epoch).map(|report| report.interval).max().or(is_stamped.then_some(own_interval))
        else {
            return Liveness::Unknown;
        };
        let silence = interval.saturating_mul(MISSED_REPORTS).saturating_add(SILENCE_MARGIN);
        let times = reports.times(owner_epoch);
        let age_ms = times.iter().max().map(|latest| now.wall.get().saturating_sub(latest.get()));
        let is_old = age_ms.and_then(|age| u64::try_from(age).ok()).map(Duration::from_millis) > Some(silence.saturating_add(CLOCK_MARGIN));
        let earlier = self.seen.replace((owner_epoch, times));
        if earlier != self.seen {
            // A change at an unknown time in the past says nothing about the present.
            self.has_changed = earlier.is_some() && now.monotonic.0.saturating_sub(self.read_at.0) < silence;
            self.since = now.monotonic;
        }
        self.read_at = now.monotonic;
        match silence.checked_sub(now.monotonic.0.saturating_sub(self.since.0)) {
            None => Liveness::Stopped,
            Some(_) if self.has_changed => Liveness::Running,
            Some(_) if is_old => Liveness::Stopped,
            Some(left) => Liveness::Undecided(left),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(10);
    const KEY: Key = Key { topic: TopicId([7; 16]), partition: PartitionIndex(1) };

    fn report(second: i64, leader_epoch: i32) -> Report {
        let time = Timestamp(second * 1000);
        let partition = ReportedPartition {
            leader_epoch: LeaderEpoch(leader_epoch),
            is_stuck: true,
            manifest: 4,
            end: Offset(9),
            complete_at: Some(time),
        };
        let backup = ReportedBackup { is_enabled: true, is_stuck: false, number: 2, current_at: None };
        Report {
            time,
            interval: INTERVAL,
            process: 3,
            metadata_offset: Offset(8),
            backup: Some(backup),
            partitions: [(KEY, partition)].into(),
        }
    }

    #[test]
    fn a_report_is_read_as_written_and_a_damaged_one_is_refused() {
        let bytes = report(5, 3).to_bytes();
        assert_eq!(Report::parse(&bytes), Some(report(5, 3)));
        assert!((0..bytes.len()).all(|length| Report::parse(&bytes[..length]).is_none()));
    }

    #[test]
    fn a_later_owner_or_leader_outranks_a_later_clock() {
        let mut reports = Reports([((1, BrokerId(1)), report(9, 3)), ((1, BrokerId(2)), report(5, 4))].into());
        assert_eq!(reports.partitions()[&KEY].leader_epoch, LeaderEpoch(4));
        reports.0.insert((2, BrokerId(1)), report(1, 0));
        assert_eq!(reports.partitions()[&KEY].leader_epoch, LeaderEpoch(0));
    }

    #[test]
    fn an_owner_runs_while_its_reports_change() {
        let undecided = |seconds| Liveness::Undecided(Duration::from_secs(seconds));
        // Each step has the watcher's time, the time in the report, and the result.
        let histories: [&[(u64, i64, Liveness)]; 4] = [
            &[(100, 95, undecided(32)), (110, 105, Liveness::Running), (140, 105, Liveness::Running), (143, 105, Liveness::Stopped)],
            &[(100, 9000, undecided(32)), (130, 9000, undecided(2)), (133, 9000, Liveness::Stopped)],
            &[(100, 95, undecided(32)), (500, 105, undecided(32))],
            &[(1000, 95, Liveness::Stopped), (1010, 105, Liveness::Running)],
        ];
        for history in histories {
            let mut watch = OwnerWatch::default();
            for &(second, reported, expected) in history {
                let now = Now { wall: Timestamp(second.cast_signed() * 1000), monotonic: Monotonic(Duration::from_secs(second)) };
                let reports = Reports([((1, BrokerId(1)), report(reported, 0))].into());
                assert_eq!(watch.observe(now, (1, true), &reports, INTERVAL), expected, "{history:?} at {second}");
            }
        }
        let without_reports = |is_stamped| OwnerWatch::default().observe(Now::default(), (1, is_stamped), &Reports::default(), INTERVAL);
        assert_eq!((without_reports(false), without_reports(true)), (Liveness::Unknown, undecided(32)));
    }
}
