//! Space that is set aside in a directory, and given back when a write finds the disk full.
//!
//! Another program can fill a disk between two checks of its free space. The write that meets this releases a piece of ballast and is
//! repeated, which gives its caller time to stop writing. The pieces are empty files with reserved blocks, so copies do not grow.
//! Where a file system cannot reserve blocks, as on ZFS, they hold random bytes instead.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use milena_support::lock;

use super::{Disk, File, OpenOptions, is_out_of_space, real};
use crate::entropy::Random;

const PIECES: u64 = 4;

/// The directories of one disk that may hold ballast, and whether each has all of its pieces.
#[derive(Debug, Default)]
pub(super) struct Registry(Mutex<BTreeMap<PathBuf, bool>>);

static REAL: Registry = Registry(Mutex::new(BTreeMap::new()));

fn pieces(directory: &Path) -> impl Iterator<Item = PathBuf> {
    (0..PIECES).map(move |number| directory.join(format!("milena-reserve.{number}")))
}

fn occupy(file: &std::fs::File, bytes: u64) -> io::Result<()> {
    if bytes > 0 {
        real::reserve(file, bytes)?;
    }
    if real::has_blocks(file, bytes)? { Ok(()) } else { fill(file, bytes) }
}

/// Writes bytes that a file system can neither compress nor deduplicate.
fn fill(file: &std::fs::File, bytes: u64) -> io::Result<()> {
    let mut random = Random::new(std::os::unix::fs::MetadataExt::ino(&file.metadata()?));
    let content: Vec<u8> = (0..bytes.div_ceil(8)).flat_map(|_| random.next_u64().to_le_bytes()).collect();
    std::os::unix::fs::FileExt::write_all_at(file, &content, 0)?;
    file.sync_data()
}

impl Disk {
    fn registry(&self) -> MutexGuard<'_, BTreeMap<PathBuf, bool>> {
        let registry = match self {
            Self::Real => &REAL,
            Self::Sim(disk) => &disk.ballast,
        };
        lock(&registry.0)
    }

    fn set_complete(&self, directory: &Path, is_complete: bool) {
        self.registry().get_mut(directory).into_iter().for_each(|known| *known = is_complete);
    }

    /// Whether [`Disk::hold_ballast`] has succeeded for `directory` and no piece was released since. Makes no system call.
    pub fn holds_ballast(&self, directory: &Path) -> bool {
        self.registry().get(directory) == Some(&true)
    }

    /// Lets any write that finds the disk full release the ballast in `directory`, including what an earlier process left there.
    pub fn use_ballast(&self, directory: &Path) {
        self.registry().insert(directory.to_owned(), false);
    }

    /// Creates the missing pieces of a ballast of `bytes`.
    pub fn hold_ballast(&self, directory: &Path, bytes: u64) -> io::Result<()> {
        // First, so that a release during the loop is not forgotten.
        self.set_complete(directory, true);
        let create = |piece: PathBuf| if self.exists(&piece)? { Ok(()) } else { self.create_piece(&piece, bytes / PIECES) };
        pieces(directory).try_for_each(create).inspect_err(|_| self.set_complete(directory, false))
    }

    /// Leaves no file if it fails, and releases no other piece to make room.
    fn create_piece(&self, path: &Path, bytes: u64) -> io::Result<()> {
        let created = match self {
            Self::Real => real::open(path, OpenOptions::CREATE).and_then(|file| occupy(&file, bytes)),
            Self::Sim(disk) => disk.open(path, OpenOptions::CREATE).and_then(|file| File::Sim(file).reserve(bytes)),
        };
        created.inspect_err(|_| drop(self.remove_file(path)))
    }

    /// Frees one piece of the ballast in `directory`. Returns whether there was one.
    pub fn release_ballast(&self, directory: &Path) -> bool {
        let has_released = pieces(directory).any(|piece| self.remove_file(&piece).is_ok());
        self.set_complete(directory, false);
        has_released
    }

    /// Frees one piece in each directory. A file does not know which of them shares its file system.
    pub(super) fn release_any_ballast(&self) -> bool {
        let directories = self.registry().clone();
        directories.keys().filter(|directory| self.release_ballast(directory)).count() > 0
    }

    /// Repeats `operation` while it finds the disk full and ballast is left. The operation must be idempotent.
    pub(super) fn spending_ballast<T>(&self, mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            match operation() {
                Err(error) if is_out_of_space(&error) && self.release_any_ballast() => {}
                result => return result,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::{Faults, SimDisk};

    #[test]
    fn a_piece_that_is_written_occupies_its_blocks() {
        let file = tempfile::tempfile().unwrap();
        fill(&file, 1 << 16).unwrap();
        assert_eq!(file.metadata().unwrap().len(), 1 << 16);
        assert!(real::has_blocks(&file, 1 << 16).unwrap());
    }

    #[test]
    fn a_piece_that_does_not_fit_is_not_counted() {
        let (sim, directory) = (SimDisk::new(1, Faults::NONE), Path::new("/data"));
        let disk = Disk::Sim(sim.clone());
        disk.create_dir_all(directory).unwrap();
        disk.use_ballast(directory);
        sim.set_free(7 << 15);
        for _ in 0..2 {
            assert!(disk.hold_ballast(directory, 4 << 16).is_err() && !disk.holds_ballast(directory));
        }
    }

    #[test]
    fn writes_succeed_on_a_full_disk_until_the_ballast_is_gone() {
        let (sim, directory) = (SimDisk::new(1, Faults::WRITE_BACK), Path::new("/data"));
        let disk = Disk::Sim(sim.clone());
        disk.create_dir_all(directory).unwrap();
        disk.hold_ballast(directory, 4 << 16).unwrap();
        let file = disk.open(&directory.join("log"), OpenOptions::CREATE).unwrap();
        sim.set_free(0);
        assert!(file.write_all_at(0, &[1; 1 << 16]).is_err(), "the directory is not registered");
        disk.use_ballast(directory);
        disk.hold_ballast(directory, 4 << 16).unwrap();
        assert!(disk.holds_ballast(directory));
        file.write_all_at(0, &vec![1; 4 << 16]).unwrap();
        assert!(!disk.holds_ballast(directory));
        assert_eq!(file.write_all_at(4 << 16, &[1]).unwrap_err().kind(), io::ErrorKind::StorageFull);
    }
}
