//! A file system as a whole: one sync for all that was written to many files of it.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use milena_support::lock;

use super::sim::SimDisk;
use crate::sys;

/// A file system, for as long as its sync can be relied upon.
///
/// The kernel tells of a failed write-back of anybody's files once; of one from before this was opened, too, if nobody has heard of it.
#[derive(Debug)]
pub struct FileSystem {
    place: Place,
    /// A sync has failed. What that one was told the next one is not, and it may be about files that only the next one is for. Held while a sync lasts,
    /// so that nobody is told "all is well" beside it.
    in_doubt: Mutex<bool>,
}

#[derive(Debug)]
enum Place {
    Real(File),
    Sim(Arc<SimDisk>),
}

/// Numbers of file systems (the kernel's `magic.h`).
pub(super) const EXT4: u64 = 0xef53;
pub(super) const XFS: u64 = 0x5846_5342;

/// File systems whose own sync is known to wait for everything and to tell of failures: ext4, XFS, Btrfs, F2FS, tmpfs.
/// Others may promise less: FUSE need not do anything, overlays and networks pass it on or not.
/// ZFS is excluded because its `syncfs` can return success without having written the data.
const KNOWN: [u64; 5] = [EXT4, XFS, 0x9123_683e, 0xf2f5_2010, 0x0102_1994];

/// `syncfs` reports failed data write-back since Linux 5.8, but errors of the file system's own sync (its journal commit) only since 5.17.
const TELLS_SINCE: (u32, u32) = (5, 17);

impl FileSystem {
    /// `None`: its sync is not to be relied upon; sync each file.
    pub(super) fn open(directory: &Path) -> io::Result<Option<Self>> {
        let file = File::open(directory)?;
        let kind = sys::file_system_kind(&file)?;
        let reliable = kernel().is_some_and(|kernel| syncfs_is_reliable(kind, kernel));
        Ok(reliable.then_some(Self::of(Place::Real(file))))
    }

    pub(super) fn simulated(disk: Arc<SimDisk>) -> Self {
        Self::of(Place::Sim(disk))
    }

    fn of(place: Place) -> Self {
        Self { place, in_doubt: Mutex::new(false) }
    }

    /// Returns once all content, lengths and names that were written before are on stable storage, anybody's.
    ///
    /// Errors: also after every earlier one. Something is not there: an old file of another program, or what this sync was for. Only a sync of each file
    /// can say; it is told by itself.
    pub fn sync(&self) -> io::Result<()> {
        let mut in_doubt = self.in_doubt();
        if *in_doubt {
            return Err(io::Error::other("an earlier sync of the file system has failed"));
        }
        let synced = match &self.place {
            Place::Real(file) => sys::sync_file_system(file),
            Place::Sim(disk) => disk.sync_all(),
        };
        *in_doubt = synced.is_err();
        synced
    }

    /// Whether every further sync fails. Waits for one that is under way.
    pub fn is_in_doubt(&self) -> bool {
        *self.in_doubt()
    }

    fn in_doubt(&self) -> MutexGuard<'_, bool> {
        lock(&self.in_doubt)
    }
}

fn syncfs_is_reliable(kind: u64, kernel: (u32, u32)) -> bool {
    KNOWN.contains(&kind) && kernel >= TELLS_SINCE
}

/// Major and minor number of the running kernel.
fn kernel() -> Option<(u32, u32)> {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").ok()?;
    let mut numbers = release.split(['.', '-']).map_while(|number| number.trim().parse().ok());
    Some((numbers.next()?, numbers.next()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::{Crash, Faults, Operation};
    use crate::disk::{Disk, OpenOptions};

    fn written(disk: &Disk, root: &Path) {
        for name in ["a", "b"] {
            disk.create_dir_all(&root.join(name)).unwrap();
            disk.open(&root.join(name).join("0.log"), OpenOptions::CREATE).unwrap().write_all_at(0, b"content").unwrap();
        }
    }

    #[test]
    fn syncfs_is_used_only_where_it_reports_every_error() {
        const ZFS: u64 = 0x2fc1_2fc1;
        for (kind, kernel, expected) in [(EXT4, (5, 16), false), (EXT4, (5, 17), true), (XFS, (6, 1), true), (ZFS, (6, 8), false)] {
            assert_eq!(syncfs_is_reliable(kind, kernel), expected, "{kind:#x} on {kernel:?}");
        }
    }

    #[test]
    fn a_real_one_is_synced_or_not_relied_upon() {
        let directory = tempfile::tempdir().unwrap();
        let file_system = Disk::Real.file_system(directory.path()).unwrap();
        written(&Disk::Real, directory.path());
        if let Some(file_system) = file_system {
            file_system.sync().unwrap();
        }
        assert!(kernel().is_some_and(|(major, _)| major > 2));
    }

    #[test]
    fn everything_stays_when_the_power_goes() {
        for seed in 0..50 {
            let sim = SimDisk::new(seed, Faults::NONE);
            let disk = Disk::Sim(Arc::clone(&sim));
            let file_system = disk.file_system(Path::new("/")).unwrap().unwrap();
            written(&disk, Path::new("/data"));
            file_system.sync().unwrap();
            disk.rename(Path::new("/data/b/0.log"), Path::new("/data/b/1.log")).unwrap();
            sim.crash(Crash::Power);
            assert_eq!(disk.read(Path::new("/data/a/0.log")).unwrap(), b"content");
            let renamed = disk.read_dir(Path::new("/data/b")).unwrap();
            assert!(renamed == ["0.log"] || renamed == ["1.log"], "{renamed:?}");
        }
    }

    /// The kernel tells of an error once, and it may be about what the next sync is for.
    #[test]
    fn after_an_error_each_file_is_asked() {
        let mut lost = 0;
        for seed in 0..50 {
            let sim = SimDisk::new(seed, Faults::NONE);
            let disk = Disk::Sim(Arc::clone(&sim));
            let file_system = disk.file_system(Path::new("/")).unwrap().unwrap();
            written(&disk, Path::new("/data"));
            sim.fail_next(Operation::Sync);
            file_system.sync().unwrap_err();
            file_system.sync().unwrap_err();
            let path = Path::new("/data/a/0.log");
            let synced = disk.open(path, OpenOptions::READ_WRITE).unwrap().sync_data();
            ["/data/a", "/data", "/"].iter().for_each(|path| disk.sync_dir(Path::new(path)).unwrap());
            sim.crash(Crash::Power);
            let found = disk.read(path).unwrap() == b"content";
            assert!(found || synced.is_err());
            lost += usize::from(!found);
        }
        assert!(lost > 0);
    }
}
