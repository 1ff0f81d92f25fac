//! What brokers report about their disks and the partitions that they lead. Soft state.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::balance::{Disk, Load};
use crate::metadata::Image;
use crate::types::{BrokerId, Monotonic, PartitionIndex, TopicId};

/// A new rate counts for this fraction of the average, so that a burst moves nothing.
const SMOOTHING_DIVISOR: u64 = 16;
/// Balancing fills a disk up to this many percentage points below `milena.balancer.max.disk.percent`, and relieves one down to it.
const DISK_MARGIN_PERCENT: u64 = 5;

pub(super) type Key = (TopicId, PartitionIndex);

/// One broker's measurements.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoadReport {
    /// The total bytes of each online log directory's file system, and those that are free beyond its reserve.
    pub disks: Vec<(u64, u64)>,
    /// Each partition that the broker leads. The flag is false if the rates are unknown, because the leader is new.
    pub partitions: Vec<(TopicId, PartitionIndex, Load, bool)>,
}

#[derive(Debug, Clone)]
struct Disks {
    broker_epoch: i64,
    reported_at: Monotonic,
    disks: Vec<(u64, u64)>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Loads {
    brokers: BTreeMap<BrokerId, Disks>,
    /// With whether the rates were ever measured.
    partitions: BTreeMap<Key, (Load, bool)>,
}

impl Loads {
    pub(super) fn add(&mut self, now: Monotonic, image: &Image, (broker, broker_epoch): (BrokerId, i64), report: LoadReport) {
        self.brokers.insert(broker, Disks { broker_epoch, reported_at: now, disks: report.disks });
        for (topic, index, new, has_rates) in report.partitions {
            if image.topic_by_id(topic).and_then(|topic| topic.partitions.get(&index)).is_none_or(|it| it.leader != Some(broker)) {
                continue;
            }
            let (known, had_rates) = self.partitions.entry((topic, index)).or_default();
            let smooth =
                |old: u64, new: u64| if *had_rates { old - old.div_ceil(SMOOTHING_DIVISOR) + new / SMOOTHING_DIVISOR } else { new };
            known.bytes = new.bytes;
            if has_rates {
                (known.write_rate, known.read_rate) = (smooth(known.write_rate, new.write_rate), smooth(known.read_rate, new.read_rate));
                *had_rates = true;
            }
        }
    }

    pub(super) fn of(&self, key: Key) -> Option<Load> {
        self.partitions.get(&key).map(|(load, _)| *load)
    }

    pub(super) fn forget_deleted(&mut self, image: &Image) {
        self.partitions.retain(|(topic, _), _| image.topic_by_id(*topic).is_some());
        self.brokers.retain(|broker, _| image.broker(*broker).is_some());
    }

    /// Counts a replica that arrived after the broker's latest report.
    pub(super) fn charge(&mut self, broker: BrokerId, bytes: u64) {
        self.brokers.get_mut(&broker).into_iter().flat_map(|it| &mut it.disks).for_each(|(_, free)| *free = free.saturating_sub(bytes));
    }

    /// `None` without a report of the running process from the last `max_age`.
    ///
    /// The broker chooses the directory of a new replica, so its room is that of the fullest one.
    pub(super) fn disk(&self, image: &Image, broker: BrokerId, (now, max_age): (Monotonic, Duration), percent: u64) -> Option<Disk> {
        let Disks { broker_epoch, reported_at, disks } = self.brokers.get(&broker)?;
        if image.broker(broker)?.epoch != *broker_epoch || now > *reported_at + max_age {
            return None;
        }
        let to_keep = |total: u64, percent: u64| total / 100 * (100 - percent);
        let room = |percent: u64| disks.iter().map(|(total, free)| free.saturating_sub(to_keep(*total, percent))).min().unwrap_or(0);
        let (total, free) = disks.iter().fold((0_u64, 0_u64), |sum, disk| (sum.0.saturating_add(disk.0), sum.1.saturating_add(disk.1)));
        let relieved = percent.saturating_sub(DISK_MARGIN_PERCENT);
        let excess = if free < to_keep(total, percent) { to_keep(total, relieved) - free } else { 0 };
        Some(Disk::new(room(relieved), room(percent.midpoint(100)), excess))
    }
}
