//! Watches the free space of each log directory as it is written, and tells its partitions which writes to refuse (`engine/log/reserve`).
//!
//! Writers count their bytes, and the one that uses up a step checks the disk. So there is no timer while space is plentiful.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use milena_config::broker::DISK_RESERVE_BYTES;
use milena_engine::log::reserve::{InodeReserve, Pressure, Reserve};
use milena_node::log::PartitionFiles;
use milena_support::lock;
use tokio::sync::Notify;

use super::Replicas;
use super::freeing::Freeing;

/// A small write can still take a new block.
const LEAST_WRITE: u64 = 4096;

/// The state of all log directories.
#[derive(Debug)]
pub struct Space {
    directories: Vec<DirectorySpace>,
    /// Notified when a directory comes under pressure.
    pub(crate) filled: Notify,
}

#[derive(Debug, Default)]
struct DirectorySpace {
    path: PathBuf,
    /// The bytes that may be written before the next check.
    step_left: AtomicI64,
    reserve: AtomicU64,
    pressure: AtomicPressure,
    is_nearly_full: AtomicBool,
    freeing: Arc<Freeing>,
    /// What causes the pressure, unless that is the file system's space.
    shortage: Mutex<Option<&'static str>>,
    /// Held during a check.
    checking: Mutex<()>,
}

/// A [`Pressure`] that hot paths read without a lock.
#[derive(Debug, Default)]
pub(crate) struct AtomicPressure(std::sync::atomic::AtomicU8);

impl AtomicPressure {
    const LEVELS: [Pressure; 4] = [Pressure::None, Pressure::Producers, Pressure::Copies, Pressure::Coordinators];

    pub(crate) fn get(&self) -> Pressure {
        Self::LEVELS[usize::from(self.0.load(Ordering::Relaxed))]
    }

    pub(crate) fn set(&self, pressure: Pressure) {
        self.0.store(pressure as u8, Ordering::Relaxed);
    }
}

impl Space {
    pub(crate) fn new<'a>(paths: impl Iterator<Item = &'a Path>) -> Self {
        let directories = paths.map(|path| DirectorySpace { path: path.to_owned(), ..DirectorySpace::default() }).collect();
        Self { directories, filled: Notify::new() }
    }

    fn of(&self, directory: &Path) -> Option<&DirectorySpace> {
        self.directories.iter().find(|space| space.path == directory)
    }

    pub fn pressure(&self, directory: &Path) -> Pressure {
        self.of(directory).map_or(Pressure::None, |space| space.pressure.get())
    }

    /// `inodes` or `quota`, if that is why `directory` refuses writes.
    pub fn shortage(&self, directory: &Path) -> Option<&'static str> {
        *self.of(directory)?.shortage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn reserve_bytes(&self, directory: &Path) -> u64 {
        self.of(directory).map_or(0, |space| space.reserve.load(Ordering::Relaxed))
    }
}

impl Replicas {
    /// The online directories that refuse producers.
    pub fn full_directories(&self) -> impl Iterator<Item = &Path> {
        let full = self.space.directories.iter().filter(|space| space.pressure.get() > Pressure::None);
        full.map(|space| space.path.as_path()).filter(|path| !self.log_directories.is_offline(path))
    }

    /// Whether retention in the partition's directory no longer waits for other brokers. See [`Reserve::is_near`].
    pub(crate) fn is_nearly_full(&self, partition: &super::partition::Partition) -> bool {
        let space = self.space.of(partition.site().files.directory());
        space.is_some_and(|space| space.is_nearly_full.load(Ordering::Relaxed) || space.pressure.get() > Pressure::None)
    }

    /// Removes files of `directory`, and frees their space gradually unless the disk is short of it.
    pub(crate) fn remove_gradually(&self, directory: &Path, paths: &[PathBuf]) -> std::io::Result<()> {
        match self.space.of(directory).filter(|space| space.pressure.get() == Pressure::None) {
            Some(space) => space.freeing.remove(&self.node.os.disk, paths),
            None => PartitionFiles::remove(&self.node.os.disk, paths),
        }
    }

    /// Frees the space of all files that were removed from `directory`.
    pub(crate) fn finish_freeing(&self, directory: &Path) {
        self.space.of(directory).iter().for_each(|space| space.freeing.finish());
    }

    /// Counts bytes that were written to `directory`.
    pub fn on_space_used(&self, directory: &Path, bytes: u64) {
        let bytes = i64::try_from(bytes.max(LEAST_WRITE)).unwrap_or(i64::MAX);
        if self.space.of(directory).is_some_and(|space| space.step_left.fetch_sub(bytes, Ordering::Relaxed) <= bytes) {
            self.check_space(directory);
        }
    }

    /// Whether `bytes` more fit into `directory` without entering its reserve.
    pub(crate) fn has_room_for(&self, directory: &Path, bytes: u64) -> bool {
        self.node.os.disk.free_bytes(directory).is_ok_and(|free| free >= bytes.saturating_add(self.space.reserve_bytes(directory)))
    }

    /// Checks every log directory at startup, and gives a separate metadata directory its ballast.
    pub fn check_all_space(&self) {
        self.log_directories.paths().for_each(|directory| self.check_space(directory));
        let (disk, directory) = (&self.node.os.disk, &self.node.config.metadata_log_dir);
        if let (None, Ok(total), Ok(free)) = (self.space.of(directory), disk.capacity_bytes(directory), disk.free_bytes(directory))
            && free >= self.reserve_of(total).resume_at()
            && let Err(error) = disk.hold_ballast(directory, self.reserve_of(total).ballast())
        {
            tracing::warn!(directory = %directory.display(), %error, "ballast_not_allocated");
        }
    }

    fn reserve_of(&self, disk_bytes: u64) -> Reserve {
        Reserve::new(self.node.config.settings.optional(DISK_RESERVE_BYTES).map(i64::unsigned_abs), disk_bytes)
    }

    /// Updates the pressure and the ballast of `directory`. A disk that cannot report its space is left to the next write.
    pub fn check_space(&self, directory: &Path) {
        let Some(space) = self.space.of(directory).filter(|_| !self.log_directories.is_offline(directory)) else { return };
        let _one_at_a_time = match space.checking.try_lock() {
            Ok(guard) => guard,
            Err(std::sync::TryLockError::Poisoned(poisoned)) => PoisonError::into_inner(poisoned),
            Err(std::sync::TryLockError::WouldBlock) => return,
        };
        let disk = &self.node.os.disk;
        // Some file systems report a size of 0.
        let (Ok(total @ 1..), Ok(mut free)) = (disk.capacity_bytes(directory), disk.free_bytes(directory)) else {
            return space.step_left.store(64 << 20, Ordering::Relaxed);
        };
        let reserve = self.reserve_of(total);
        space.reserve.store(reserve.bytes(), Ordering::Relaxed);
        space.is_nearly_full.store(reserve.is_near(free, total), Ordering::Relaxed);
        space.freeing.set_short_of_space(reserve.is_near(free, total) || space.pressure.get() > Pressure::None);
        let inodes = disk.inodes(directory).map(|inodes| (InodeReserve::new(inodes.total), inodes.free));
        let step =
            inodes.map_or(u64::MAX, |(reserve, free)| reserve.writes_per_check(free).saturating_mul(LEAST_WRITE)).min(reserve.step());
        space.step_left.store(i64::try_from(step).unwrap_or(i64::MAX), Ordering::Relaxed);
        let before = space.pressure.get();
        if reserve.pressure(free, before) == Pressure::Coordinators && disk.release_ballast(directory) {
            free = disk.free_bytes(directory).unwrap_or(free);
        }
        let by_inodes = inodes.map_or(Pressure::None, |(reserve, free)| reserve.pressure(free, before));
        let mut pressure = reserve.pressure(free, before).max(by_inodes);
        let mut shortage = (by_inodes > Pressure::None).then_some("inodes");
        // A full disk elsewhere releases the ballast of every directory. After a failure, the next check tries again.
        if pressure == Pressure::None
            && free >= reserve.resume_at()
            && (before != pressure || !disk.holds_ballast(directory))
            && disk.hold_ballast(directory, reserve.ballast()).is_err_and(|error| milena_os::disk::is_out_of_space(&error))
        {
            // The file system does not report a user's or a group's quota. Only the rest of the ballast is left.
            (pressure, shortage) = (Pressure::Copies, Some("quota"));
        }
        *lock(&space.shortage) = shortage;
        space.pressure.set(pressure);
        if pressure != before {
            self.log_directories.set_full(directory, pressure > Pressure::None);
            self.partitions_in(directory).iter().for_each(|partition| partition.follow_pressure(self));
            self.on_pressure_changed(directory, (before, pressure), free, reserve);
        }
    }

    fn on_pressure_changed(&self, directory: &Path, (before, pressure): (Pressure, Pressure), free_bytes: u64, reserve: Reserve) {
        let (shortage, directory, reserve_bytes) = (self.space.shortage(directory), directory.display(), reserve.bytes());
        if pressure > before {
            let hint = "enlarge the disk, or free space as `milena cluster status` describes; writes resume by themselves";
            tracing::error!(%directory, free_bytes, reserve_bytes, shortage, refuses = ?pressure, hint, "log_directory_full");
            self.space.filled.notify_one();
        } else if pressure == Pressure::None {
            tracing::info!(%directory, free_bytes, "log_directory_writable");
        }
        self.node.cluster.heartbeat_now();
    }
}
