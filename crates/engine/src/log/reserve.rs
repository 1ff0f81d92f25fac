//! Decides which writes a log directory takes as its disk fills up.
//!
//! Writes stop in stages, so that the later ones still have space: producers first, then copies from leaders and rewrites of segments,
//! then coordinator records. What remains is for metadata, checkpoints, transaction markers and retention.

const MIB: u64 = 1 << 20;

/// Which writes are refused. Each level includes the ones before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Pressure {
    #[default]
    None,
    Producers,
    Copies,
    Coordinators,
}

/// The free space that a log directory keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reserve(u64);

impl Reserve {
    /// `configured` bytes, or else a twentieth of the disk, between 64 MiB and 1 GiB, and at most a quarter of it.
    pub fn new(configured: Option<u64>, disk_bytes: u64) -> Self {
        Self(configured.unwrap_or((disk_bytes / 20).clamp(64 * MIB, 1024 * MIB).min(disk_bytes / 4)))
    }

    pub fn bytes(self) -> u64 {
        self.0
    }

    /// The space that is allocated in advance, in case another program fills the disk.
    pub fn ballast(self) -> u64 {
        (self.0 / 4).min(16 * MIB)
    }

    /// The bytes that may be written between two checks of the free space.
    pub fn step(self) -> u64 {
        (self.ballast() / 8).max(4096)
    }

    /// The free space from which the ballast is allocated and producers are admitted again.
    pub fn resume_at(self) -> u64 {
        self.0 + 2 * self.ballast()
    }

    /// Whether less than 15 % of a disk of `disk_bytes` is left before producers are refused.
    pub fn is_near(self, free: u64, disk_bytes: u64) -> bool {
        free < self.0.saturating_add(disk_bytes / 100 * 15)
    }

    /// The level at `free` bytes, coming from `before`.
    pub fn pressure(self, free: u64, before: Pressure) -> Pressure {
        if free < self.ballast() / 8 {
            Pressure::Coordinators
        } else if free < self.0 / 2 {
            Pressure::Copies
        } else if free < self.0 || (before > Pressure::None && free < self.resume_at()) {
            Pressure::Producers
        } else {
            Pressure::None
        }
    }
}

/// The free inodes that a log directory keeps. Writes stop in the same stages as for space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InodeReserve(u64);

impl InodeReserve {
    /// A twentieth of the file system's inodes, between 128 and 4,096, and at most a quarter of them.
    pub fn new(total: u64) -> Self {
        Self((total / 20).clamp(128, 4096).min(total / 4))
    }

    /// The number of inodes.
    pub fn count(self) -> u64 {
        self.0
    }

    /// The writes that may happen between two checks, if each of them rolls a segment.
    pub fn writes_per_check(self, free: u64) -> u64 {
        const FILES_PER_SEGMENT: u64 = 5;
        free.saturating_sub(self.0) / FILES_PER_SEGMENT / 2 + 1
    }

    /// The level at `free` inodes, coming from `before`.
    pub fn pressure(self, free: u64, before: Pressure) -> Pressure {
        if free < self.0 / 4 {
            Pressure::Coordinators
        } else if free < self.0 / 2 {
            Pressure::Copies
        } else if free < self.0 || (before > Pressure::None && free < self.0 + self.0 / 4) {
            Pressure::Producers
        } else {
            Pressure::None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_reserve_follows_the_size_of_the_disk() {
        let reserves = [32, 1000, 4000, 1 << 20].map(|disk| Reserve::new(None, disk * MIB).bytes() / MIB);
        assert_eq!(reserves, [8, 64, 200, 1024]);
        assert_eq!(Reserve::new(Some(0), MIB).pressure(0, Pressure::None), Pressure::None);
    }

    #[test]
    fn inodes_have_the_same_stages() {
        assert_eq!([400, 1000, 10_000, 1 << 30].map(|total| InodeReserve::new(total).count()), [100, 128, 500, 4096]);
        let reserve = InodeReserve::new(400);
        let levels = [100, 99, 49, 24].map(|free| reserve.pressure(free, Pressure::None));
        assert_eq!(levels, [Pressure::None, Pressure::Producers, Pressure::Copies, Pressure::Coordinators]);
        assert_eq!([124, 125].map(|free| reserve.pressure(free, Pressure::Copies)), [Pressure::Producers, Pressure::None]);
        assert!((0..400).all(|free| reserve.writes_per_check(free) * 5 <= free.max(100) - 95), "a check comes before the reserve is spent");
    }

    #[test]
    fn writes_stop_in_stages_and_resume_above_the_reserve() {
        let reserve = Reserve::new(Some(64 * MIB), 0);
        let levels = [64, 63, 31, 1].map(|free| reserve.pressure(free * MIB, Pressure::None));
        assert_eq!(levels, [Pressure::None, Pressure::Producers, Pressure::Copies, Pressure::Coordinators]);
        assert_eq!([95, 96].map(|free| reserve.pressure(free * MIB, Pressure::Copies)), [Pressure::Producers, Pressure::None]);
    }
}
