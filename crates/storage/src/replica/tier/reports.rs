//! Writes this broker's report to the store, and reads those of the prefix's owners. `engine/tier/report` has the format.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use milena_config::broker::REMOTE_LOG_MANAGER_TASK_INTERVAL_MS;
use milena_engine::journal::Key;
use milena_engine::metadata::Image;
use milena_engine::tier::names;
use milena_engine::tier::report::{Liveness, Report, ReportedPartition, Reports};
use milena_engine::types::{LeaderEpoch, Monotonic, Timestamp};
use milena_os::store::StoreError;

use super::owner::Owner;
use super::{Policy, Tier, TierError, lock};

/// By then this broker or another one has visited each partition of the earlier report.
const INHERITED_FOR_INTERVALS: u32 = 10;

/// The recovery points that the broker reported before its start, and those of new partitions. They bridge the time until a leader's visit.
#[derive(Debug, Default)]
pub(crate) struct EarlierReport {
    points: BTreeMap<Key, ReportedPartition>,
    kept_until: Option<Monotonic>,
}

impl EarlierReport {
    /// Adds the points that `partitions` lack. An earlier point holds as long as the store has what had been uploaded by then.
    fn complete(&mut self, partitions: &mut BTreeMap<Key, ReportedPartition>) {
        self.points.retain(|key, earlier| {
            let current = partitions.entry(*key).or_insert(ReportedPartition { complete_at: None, ..*earlier });
            let is_needed = current.complete_at.is_none() && !current.is_stuck && earlier.end <= current.end;
            if is_needed {
                current.complete_at = earlier.complete_at;
            }
            is_needed
        });
    }
}

impl Tier {
    /// The time between two rounds of visits, and between two reports.
    pub(crate) fn interval(&self) -> Duration {
        Duration::from_millis(self.option(REMOTE_LOG_MANAGER_TASK_INTERVAL_MS).unsigned_abs())
    }

    pub(crate) async fn write_report(&self, owner: Owner) -> Result<(), TierError> {
        if self.ownership.reported_in.load(Ordering::Acquire) != owner.epoch {
            let mut points = self.read_own_report(owner).await?.unwrap_or_default().partitions;
            points.retain(|_, point| point.complete_at.is_some() && !point.is_stuck);
            let kept_until = Some(self.bridging_deadline());
            *lock(&self.ownership.earlier_report) = EarlierReport { points, kept_until };
        }
        let (time, metadata_offset) = (self.node.now().wall, self.node.image().offset());
        let mut report = Report { time, interval: self.interval(), process: self.process, metadata_offset, ..self.status_report() };
        self.add_earlier_points(&mut report);
        self.store.put(&names::report(owner.epoch, self.node.id()), report.to_bytes().into()).await?;
        self.ownership.reported_in.store(owner.epoch, Ordering::Release);
        Ok(())
    }

    /// Reports that the uploaded partitions which `image` has and `earlier` lacks had no records at the time `absent_at`.
    pub(crate) async fn report_new_partitions(
        &self,
        owner: Owner,
        earlier: &Image,
        absent_at: Timestamp,
        image: &Image,
    ) -> Result<(), TierError> {
        let point = ReportedPartition { leader_epoch: LeaderEpoch::NONE, complete_at: Some(absent_at), ..ReportedPartition::default() };
        let mut points = Vec::new();
        for topic in image.topics_with_held() {
            let known = earlier.topic_or_held(topic.id).map_or(0, |known| known.partitions.size());
            if known < topic.partitions.size() && Policy::of(&self.node, image, &topic.name).mode.kind().is_some() {
                points.extend(topic.partitions.keys().skip(known).map(|index| (Key { topic: topic.id, partition: *index }, point)));
            }
        }
        if points.is_empty() || self.ownership.reported_in.load(Ordering::Acquire) != owner.epoch {
            return Ok(());
        }
        {
            let mut bridged = lock(&self.ownership.earlier_report);
            bridged.points.extend(points);
            bridged.kept_until = Some(self.bridging_deadline());
        }
        self.write_report(owner).await
    }

    fn bridging_deadline(&self) -> Monotonic {
        self.node.monotonic() + self.interval().saturating_mul(INHERITED_FOR_INTERVALS)
    }

    fn add_earlier_points(&self, report: &mut Report) {
        let image = self.node.image();
        let mut earlier = lock(&self.ownership.earlier_report);
        let is_recent = earlier.kept_until.is_some_and(|until| self.node.monotonic() < until);
        earlier.points.retain(|key, _| is_recent && image.topic_or_held(key.topic).is_some());
        earlier.complete(&mut report.partitions);
    }

    /// `None` if it is missing or corrupt.
    async fn read_own_report(&self, owner: Owner) -> Result<Option<Report>, TierError> {
        match self.store.get(&names::report(owner.epoch, self.node.id()), None).await {
            Err(StoreError::NotFound(_)) => Ok(None),
            read => Ok(Report::parse(&read?)),
        }
    }

    /// A copy of a cluster's disks has its claim too. Fails for the rest of the owner epoch once such a copy has written a report.
    pub(super) async fn check_for_twin(&self, owner: Owner) -> Result<(), TierError> {
        let has_reported = self.ownership.reported_in.load(Ordering::Acquire) == owner.epoch;
        if self.ownership.twin_in.load(Ordering::Acquire) == owner.epoch {
            return Err(TierError::Twin);
        }
        let report = self.read_own_report(owner).await?;
        let broker_epoch = self.node.cluster.broker_epoch().ok_or(TierError::Changed)?;
        if !report.is_some_and(|report| report.is_of_twin(self.process, broker_epoch, has_reported)) {
            return Ok(());
        }
        // The copy has not noticed this broker, and stops when it finds its own report replaced.
        if has_reported {
            self.write_report(owner).await?;
        }
        self.ownership.twin_in.store(owner.epoch, Ordering::Release);
        Err(TierError::Twin)
    }

    /// All reports, and the full names of the corrupt ones.
    pub(crate) async fn read_reports(&self) -> Result<(Reports, Vec<String>), TierError> {
        let (mut reports, mut corrupt) = (Reports::default(), Vec::new());
        for (epoch, broker) in self.store.list(names::REPORTS).await?.iter().filter_map(|entry| names::report_of(entry)) {
            self.ownership.on_epoch_seen(epoch);
            let name = names::report(epoch, broker);
            match self.store.get(&name, None).await.map(|bytes| Report::parse(&bytes)) {
                Ok(Some(report)) => drop(reports.0.insert((epoch, broker), report)),
                Ok(None) => corrupt.push(self.store.full_name(&name)),
                Err(StoreError::NotFound(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok((reports, corrupt))
    }

    /// Whether the cluster with the latest claim runs. `claim` has its epoch, and whether it may have a stamp.
    pub(crate) fn observe_owner(&self, claim: (u64, bool), reports: &Reports) -> Liveness {
        // The latest claim may be the object that is lost.
        let reported_epoch = reports.0.keys().map(|(epoch, _)| *epoch).max().unwrap_or(0);
        lock(&self.ownership.watch).observe(self.node.now(), (claim.0.max(reported_epoch), claim.1), reports, self.interval())
    }
}
