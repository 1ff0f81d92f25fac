//! Files and directories: the machine's, or a simulated disk behind the same calls.
//!
//! Every call is synchronous. On warm data it returns in microseconds and may run on a connection's task; what blocks for long
//! (syncs, cold reads, deletions of big directories) belongs on a [`crate::thread::Worker`].
//! Not here: what the bytes mean; any policy after an error. The only retry is that of `ballast`.
//!
//! Reading order: this file (the seam), `durable` (writes past the page cache, from an `aligned_buffer`), `async_write` (the same, begun and ended), `file_system` (one sync for all), `real` (system calls), `again` (what a failed sync has left), `sim` (the fault model).

mod again;
mod aligned_buffer;
mod async_write;
mod ballast;
pub mod durable;
mod file_system;
mod lock;
mod real;
mod shrinking;
pub mod sim;
mod stored;

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub use aligned_buffer::{ALIGN, AlignedBuffer};
pub use async_write::{AsyncWriter, NotBegun};
pub use durable::{DurableFile, Durably};
pub use file_system::FileSystem;
pub use lock::{DirLock, LockError};
pub use shrinking::Shrinking;
use sim::{SimDisk, SimFile};

static SKIPS_FSYNC: AtomicBool = AtomicBool::new(false);

/// From now on, this process fsyncs no file or directory. Only `milena dev`, whose data is disposable, may call this.
#[doc(hidden)]
pub fn skip_fsync() {
    SKIPS_FSYNC.store(true, Ordering::Relaxed);
}

/// Where files are. Cheap to clone.
#[derive(Debug, Clone)]
pub enum Disk {
    Real,
    Sim(Arc<SimDisk>),
}

/// How a file is opened; the words of `std::fs::OpenOptions`. `create` and `create_new` need `write`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OpenOptions {
    pub read: bool,
    pub write: bool,
    pub create: bool,
    pub create_new: bool,
    pub truncate: bool,
}

impl OpenOptions {
    /// An existing file, to be read only.
    pub const READ: Self = Self { read: true, write: false, create: false, create_new: false, truncate: false };
    /// An existing file, to be read and written.
    pub const READ_WRITE: Self = Self { read: true, write: true, create: false, create_new: false, truncate: false };
    /// Read and written; made if missing, its content kept.
    pub const CREATE: Self = Self { read: true, write: true, create: true, create_new: false, truncate: false };
    /// Read and written; must not exist yet.
    pub const CREATE_NEW: Self = Self { read: true, write: true, create: true, create_new: true, truncate: false };
    /// Read and written; made if missing, emptied if not.
    pub const REPLACE: Self = Self { read: true, write: true, create: true, create_new: false, truncate: true };
}

/// What is known of a path without opening it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metadata {
    pub is_dir: bool,
    /// Length in bytes; of a directory it means nothing.
    pub len: u64,
    /// Last change of the content, of a directory that of its names, ms since 1970. A simulated disk has no clock: a number that rises with every
    /// change.
    pub modified_ms: i64,
}

/// How many files and directories a file system can hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inodes {
    pub total: u64,
    pub free: u64,
}

impl Disk {
    /// The name of a directory from the root on, without a slash behind: `/data` for `/data/`, or for `data` where `/` is the working directory.
    ///
    /// Links are not followed. Where nobody can tell what the working directory is, a relative name stays one.
    pub fn absolute(&self, directory: &Path) -> PathBuf {
        let absolute = match self {
            Self::Real => std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned()),
            Self::Sim(_) => Path::new("/").join(directory),
        };
        absolute.components().collect()
    }

    /// Makes `path` and whatever of its parents is missing. Nothing happens if it is there. Other users get no access to a new one.
    pub fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        use std::os::unix::fs::DirBuilderExt;
        match self {
            Self::Real => self.spending_ballast(|| std::fs::DirBuilder::new().recursive(true).mode(0o770).create(path)),
            Self::Sim(disk) => disk.create_dir_all(path),
        }
    }

    /// Removes the permissions of the group and of other users from `path`. A simulated disk has no permissions.
    pub fn make_private(&self, path: &Path) -> io::Result<()> {
        use std::os::unix::fs::PermissionsExt;
        const SHARED: u32 = 0o077;
        let Self::Real = self else { return Ok(()) };
        let mode = std::fs::metadata(path)?.permissions().mode();
        if mode & SHARED == 0 { Ok(()) } else { std::fs::set_permissions(path, PermissionsExt::from_mode(mode & !SHARED)) }
    }

    /// The names in a directory, sorted, without `.` and `..`. A name that is not UTF-8 comes with replacement characters and cannot be opened.
    pub fn read_dir(&self, path: &Path) -> io::Result<Vec<String>> {
        match self {
            Self::Real => real::read_dir(path),
            Self::Sim(disk) => disk.read_dir(path),
        }
    }

    /// Errors: `NotFound` among others.
    pub fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        match self {
            Self::Real => real::metadata(path),
            Self::Sim(disk) => disk.metadata(path),
        }
    }

    /// Whether something is at `path`. An error other than `NotFound` is returned, not taken for an answer.
    pub fn exists(&self, path: &Path) -> io::Result<bool> {
        match self.metadata(path) {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Atomic; replaces a file at `to`. Durable once [`Disk::sync_dir`] of both parents has returned.
    pub fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        match self {
            Self::Real => self.spending_ballast(|| std::fs::rename(from, to)),
            Self::Sim(disk) => disk.rename(from, to),
        }
    }

    /// Atomic: afterwards each of the two names, which both exist, shows what the other did. Durable once [`Disk::sync_dir`] of both parents
    /// has returned.
    ///
    /// Errors: `Unsupported` where the file system has no such call (NFS); nothing was changed.
    pub fn exchange(&self, one: &Path, other: &Path) -> io::Result<()> {
        match self {
            Self::Real => real::exchange(one, other),
            Self::Sim(disk) => disk.exchange(one, other),
        }
    }

    /// Who has the file open may go on with it; its space returns when the last one closes.
    pub fn remove_file(&self, path: &Path) -> io::Result<()> {
        match self {
            Self::Real => {
                real::release_pages(path);
                std::fs::remove_file(path)
            }
            Self::Sim(disk) => disk.remove_file(path),
        }
    }

    /// Takes a file out of memory before another one is renamed over it: a rename that does it holds its processor meanwhile (20 ms for 80 MB).
    /// Who reads the file still finds it on disk. Without a file nothing happens.
    pub fn release_pages(&self, path: &Path) {
        match self {
            Self::Real => real::release_pages(path),
            Self::Sim(_) => {}
        }
    }

    /// Removes a directory and all that is in it; not atomic.
    pub fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        match self {
            Self::Real => real::remove_dir_all(path),
            Self::Sim(disk) => disk.remove_dir_all(path),
        }
    }

    /// Returns once the directory's entries (made, renamed, removed) are on stable storage.
    pub fn sync_dir(&self, path: &Path) -> io::Result<()> {
        match self {
            Self::Real if SKIPS_FSYNC.load(Ordering::Relaxed) => Ok(()),
            Self::Real => std::fs::File::open(path)?.sync_all(),
            Self::Sim(disk) => disk.sync_dir(path),
        }
    }

    /// How many files this process may have open, sockets among them.
    pub fn open_files_limit(&self) -> usize {
        match self {
            Self::Real => crate::process::open_files_limit(),
            Self::Sim(disk) => disk.open_files_limit(),
        }
    }

    pub fn open(&self, path: &Path, options: OpenOptions) -> io::Result<File> {
        match self {
            Self::Real => self.spending_ballast(|| real::open(path, options)).map(File::Real),
            Self::Sim(disk) => self.spending_ballast(|| disk.open(path, options)).map(File::Sim),
        }
    }

    /// The whole content of a (small) file.
    pub fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        match self {
            Self::Real => std::fs::read(path),
            Self::Sim(disk) => {
                let file = disk.open(path, OpenOptions::READ)?;
                let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
                let read = file.read_at(0, &mut bytes)?;
                bytes.truncate(read);
                Ok(bytes)
            }
        }
    }

    /// Puts `bytes` at `path` so that a crash at any moment leaves the old content or the new one, whole; durable when it returns.
    /// Goes through `<path>.tmp`, which a crash may leave behind and the next call replaces.
    pub fn write_atomically(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let temporary = temporary_path(path);
        let written = self.write_beside(path, bytes).and_then(|file| file.sync_all());
        if let Err(error) = written.and_then(|()| self.put_in_place(path)) {
            // The old content stands; what is left of the new one only takes space, of which there may be none.
            let _ = self.remove_file(&temporary);
            return Err(error);
        }
        self.sync_dir(parent(path))
    }

    /// The first half of [`Disk::write_atomically`], for who syncs many files together: `bytes` go to `<path>.tmp`, which must be synced
    /// before [`Disk::put_in_place`], or a power loss leaves neither the old content nor the new.
    pub fn write_beside(&self, path: &Path, bytes: &[u8]) -> io::Result<File> {
        let file = self.open(&temporary_path(path), OpenOptions::REPLACE)?;
        file.write_all_at(0, bytes)?;
        Ok(file)
    }

    /// Syncs what [`Disk::write_beside`] wrote.
    pub fn sync_beside(&self, path: &Path) -> io::Result<()> {
        self.open(&temporary_path(path), OpenOptions::READ_WRITE)?.sync_all()
    }

    /// The second half: what [`Disk::write_beside`] wrote takes its place. Durable once [`Disk::sync_dir`] of the parent has returned.
    pub fn put_in_place(&self, path: &Path) -> io::Result<()> {
        self.rename(&temporary_path(path), path)
    }

    /// The file system of `directory`, for syncing all of it at once. `None`: its sync is not to be relied upon, sync each file.
    pub fn file_system(&self, directory: &Path) -> io::Result<Option<FileSystem>> {
        match self {
            Self::Real if SKIPS_FSYNC.load(Ordering::Relaxed) => Ok(None),
            Self::Real => FileSystem::open(directory),
            Self::Sim(disk) => Ok(Some(FileSystem::simulated(Arc::clone(disk)))),
        }
    }

    /// Takes `directory` for this process by an exclusive lock on `.lock` in it, as Kafka does.
    pub fn lock(&self, directory: &Path) -> Result<DirLock, LockError> {
        lock::lock(self, directory)
    }

    /// Bytes that the file system of `path` has, used or not.
    pub fn total_bytes(&self, path: &Path) -> io::Result<u64> {
        match self {
            Self::Real => real::total_bytes(path),
            Self::Sim(disk) => Ok(disk.total_bytes()),
        }
    }

    /// The used and the free bytes of the file system of `path`, without the free blocks that it reserves for privileged users. As in `df`,
    /// this is the whole of which a disk is some percentage full.
    pub fn capacity_bytes(&self, path: &Path) -> io::Result<u64> {
        match self {
            Self::Real => real::capacity_bytes(path),
            Self::Sim(disk) => Ok(disk.total_bytes()),
        }
    }

    /// Bytes that an unprivileged process may still write to the file system of `path`.
    pub fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        match self {
            Self::Real => real::free_bytes(path),
            Self::Sim(disk) => Ok(disk.free_bytes()),
        }
    }

    /// The inodes of the file system of `path`. `None` if it has no fixed number of them, or does not report it.
    pub fn inodes(&self, path: &Path) -> Option<Inodes> {
        match self {
            Self::Real => real::inodes(path),
            Self::Sim(disk) => disk.inodes(),
        }
    }

    /// Drops a small file from the page cache, so that the next read verifies the device. The next read reports any error.
    pub fn evict(&self, path: &Path) {
        if let Self::Real = self
            && let Ok(file) = self.open(path, OpenOptions::READ)
        {
            file.evict(0, file.len().unwrap_or(0));
        }
    }
}

fn temporary_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".tmp");
    PathBuf::from(name)
}

fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// An open file, read and written by position; no cursor, so that all calls take `&self` and may run at once.
/// Two writes that overlap must be ordered by the caller.
#[derive(Debug)]
pub enum File {
    Real(std::fs::File),
    Sim(SimFile),
}

impl File {
    /// Bytes read, from `position`; less than asked at the end of the file, 0 beyond it.
    pub fn read_at(&self, position: u64, bytes: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Real(file) => real::read_at(file, position, bytes),
            Self::Sim(file) => file.read_at(position, bytes),
        }
    }

    /// As [`File::read_at`], of what is in memory: never waits for the machine's disk. `None`: the next byte is not in memory. Blocks all the
    /// same where a file system cannot tell.
    pub fn read_warm_at(&self, position: u64, bytes: &mut [u8]) -> io::Result<Option<usize>> {
        match self {
            Self::Real(file) => real::read_warm_at(file, position, bytes),
            Self::Sim(file) if file.is_warm() => file.read_at(position, bytes).map(Some),
            Self::Sim(_) => Ok(None),
        }
    }

    /// Fills `bytes` whole. Errors: `UnexpectedEof` if the file ends before.
    pub fn read_exact_at(&self, position: u64, bytes: &mut [u8]) -> io::Result<()> {
        let mut filled = 0;
        while filled < bytes.len() {
            let read = self.read_at(position + filled as u64, &mut bytes[filled..])?;
            if read == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            filled += read;
        }
        Ok(())
    }

    /// Writes all of `bytes`. After an error a beginning of them may be written.
    pub fn write_all_at(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Real(file) => Disk::Real.spending_ballast(|| std::os::unix::fs::FileExt::write_all_at(file, bytes, position)),
            Self::Sim(file) => file.write_all_at(position, bytes),
        }
    }

    /// Writes all of `slices`, one after the other, in one system call where the kernel takes them at once. The slices are used up.
    pub fn write_vectored_all_at(&self, position: u64, slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        match self {
            Self::Real(file) => real::write_vectored_all_at(file, position, slices),
            Self::Sim(file) => file.write_vectored_all_at(position, slices),
        }
    }

    /// Returns once content, and the length needed to read it, are on stable storage. After an error nobody knows which bytes are:
    /// trying again proves nothing (the kernel may have dropped them).
    pub fn sync_data(&self) -> io::Result<()> {
        match self {
            Self::Real(_) if SKIPS_FSYNC.load(Ordering::Relaxed) => Ok(()),
            Self::Real(file) => file.sync_data(),
            Self::Sim(file) => file.sync(),
        }
    }

    /// As [`File::sync_data`], with all of the file's metadata. The directory entry is not included.
    pub fn sync_all(&self) -> io::Result<()> {
        match self {
            Self::Real(_) if SKIPS_FSYNC.load(Ordering::Relaxed) => Ok(()),
            Self::Real(file) => file.sync_all(),
            Self::Sim(file) => file.sync(),
        }
    }

    /// Returns when the disk has taken what was written of the range, so that a later sync finds little to do. Whether it stays there is for the sync
    /// to say. Errors: the disk's, of anything that was written to the file; the later sync does not tell of it again.
    pub fn write_back(&self, position: u64, len: u64) -> io::Result<()> {
        match self {
            Self::Real(file) => real::write_back(file, position, len),
            Self::Sim(_) => Ok(()),
        }
    }

    /// Starts writeback of the file's dirty pages without waiting for it. The next sync reports any error.
    pub fn start_write_back(&self) {
        if let Self::Real(file) = self {
            crate::sys::start_write_back(file);
        }
    }

    /// Sees to it that a range is on stable storage after the next sync, whatever became of an earlier one: after a sync that failed the kernel takes
    /// pages for written that the disk never got, shows them to every reader until they leave memory, and no further sync writes them. Nor does the next
    /// sync tell of failures before this. Nobody writes to the file meanwhile, and it is open for reading and writing. What is not in memory is left alone.
    ///
    /// A kill in the midst of it may leave zeros behind the end of the file, up to the next multiple of [`ALIGN`].
    ///
    /// Source: Rebello et al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020 (ext4 and XFS).
    pub fn write_again(&self, position: u64, len: u64) -> io::Result<()> {
        match self {
            Self::Real(file) => again::write_again(file, position, len),
            Self::Sim(file) => file.write_again(position, len),
        }
    }

    /// Cuts the file to `len` bytes, or extends it with zeros that take no space.
    pub fn set_len(&self, len: u64) -> io::Result<()> {
        match self {
            Self::Real(file) => file.set_len(len),
            Self::Sim(file) => file.set_len(len),
        }
    }

    /// Length in bytes.
    pub fn len(&self) -> io::Result<u64> {
        match self {
            Self::Real(file) => file.metadata().map(|metadata| metadata.len()),
            Self::Sim(file) => file.len(),
        }
    }

    pub fn is_empty(&self) -> io::Result<bool> {
        self.len().map(|len| len == 0)
    }

    /// Takes space for the first `len` bytes now, so that writing them cannot meet a full disk; extends a shorter file with zeros.
    pub fn allocate(&self, len: u64) -> io::Result<()> {
        match self {
            Self::Real(file) => real::allocate(file, len),
            Self::Sim(file) => file.allocate(len),
        }
    }

    /// Whether [`File::allocate`] has really taken `len` bytes. Some file systems only extend the file.
    pub fn is_allocated(&self, len: u64) -> io::Result<bool> {
        match self {
            Self::Real(file) => real::has_blocks(file, len),
            Self::Sim(file) => Ok(file.len()? >= len),
        }
    }

    /// As [`File::allocate`], but the file keeps its length, so that nobody takes the space for content. [`File::give_back_reserved`] gives back
    /// what lies behind its end, and so does [`File::set_len`]. A file system that cannot do it is content with less.
    ///
    /// Errors: `StorageFull`; what there was may be taken all the same (ext4).
    pub fn reserve(&self, len: u64) -> io::Result<()> {
        match self {
            Self::Real(file) => real::reserve(file, len),
            Self::Sim(file) => file.reserve(len),
        }
    }

    /// As [`File::reserve`], for space that will be needed soon, where that makes writing cheaper and takes nothing from others: on an ext4 with plenty
    /// of room. Elsewhere, or if it fails, nothing happens.
    pub fn reserve_ahead(&self, len: u64) {
        match self {
            Self::Real(file) => real::reserve_ahead(file, len),
            Self::Sim(_) => {}
        }
    }

    /// Gives back the space behind its end. Nobody writes to it meanwhile.
    pub fn give_back_reserved(&self) -> io::Result<()> {
        match self {
            Self::Real(file) => real::give_back_reserved(file),
            Self::Sim(file) => file.give_back_reserved(),
        }
    }

    /// Whether the range is in memory, so that reading it (or `sendfile`) does not block: a sample tells. True where nobody can tell.
    pub fn is_warm(&self, position: u64, len: u64) -> bool {
        match self {
            Self::Real(file) => real::is_warm(file, position, len),
            Self::Sim(file) => file.is_warm(),
        }
    }

    /// Reads the range into the page cache; blocks while it does.
    pub fn read_ahead(&self, position: u64, len: u64) -> io::Result<()> {
        match self {
            Self::Real(file) => real::read_ahead(file, position, len),
            Self::Sim(file) => {
                file.read_ahead();
                Ok(())
            }
        }
    }

    /// The bytes that [`File::load`] would read from the device for this range. That is the whole range if the kernel cannot tell.
    pub fn uncached_bytes(&self, position: u64, len: u64) -> io::Result<u64> {
        match self {
            Self::Real(file) => real::uncached_bytes(file, position, len),
            Self::Sim(_) => Ok(len),
        }
    }

    /// As [`File::uncached_bytes`], for [`File::read_ahead`].
    pub fn uncached_bytes_ahead(&self, position: u64, len: u64) -> io::Result<u64> {
        self.uncached_bytes(position, len.max(real::ASKED_FOR))
    }

    /// As [`File::read_ahead`], but leaves no read beyond the range in flight.
    pub fn load(&self, position: u64, len: u64) -> io::Result<()> {
        match self {
            Self::Real(file) => real::load(file, position, len, 0),
            Self::Sim(_) => self.read_ahead(position, len),
        }
    }

    /// Reads the cached pages of the range and discards the bytes. Linux evicts pages that were read once before those that were read twice.
    pub fn mark_used(&self, position: u64, len: u64) {
        match self {
            Self::Real(file) => real::mark_used(file, position, len),
            Self::Sim(_) => {}
        }
    }

    /// Reads from the device instead of the page cache, and returns how many bytes there were. `path` is the file's current name.
    ///
    /// Dirty pages are written first. Where direct I/O is unavailable, the range is evicted and then read through the cache.
    pub fn read_stored_at(&self, path: &Path, position: u64, bytes: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Real(file) => stored::read_at(file, path, position, bytes),
            Self::Sim(file) => file.read_stored_at(position, bytes),
        }
    }

    /// Drops the range from the page cache, unless it is dirty.
    pub fn evict(&self, position: u64, len: u64) {
        if let Self::Real(file) = self {
            crate::sys::advise(file, position, len, crate::sys::Usage::Never);
        }
    }

    /// The descriptor, for `sendfile`; `None` on a simulated disk.
    pub fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        match self {
            Self::Real(file) => Some(std::os::fd::AsFd::as_fd(file)),
            Self::Sim(_) => None,
        }
    }
}

/// Whether the device could not do what was asked (EIO). A socket never says so: of `sendfile` it is the file's.
pub fn is_device_error(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::EIO)
}

/// Whether a write failed for lack of blocks or inodes, on the file system or in a quota.
pub fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether the process or the machine has as many files open as it may, which says nothing about a disk.
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The same script on both disks: what holds for the machine must hold for its twin.
    fn on_both(script: impl Fn(&Disk, &Path)) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        script(&Disk::Real, directory.path());
        script(&Disk::Sim(SimDisk::new(1, sim::Faults::NONE)), Path::new("/data"));
    }

    #[test]
    fn reserved_space_is_no_content() {
        on_both(|disk, root| {
            disk.create_dir_all(root).unwrap();
            let file = disk.open(&root.join("0.log"), OpenOptions::CREATE).unwrap();
            file.reserve(1 << 20).unwrap();
            assert_eq!(file.len().unwrap(), 0);
            file.write_all_at(0, b"content").unwrap();
            file.set_len(7).unwrap();
            assert_eq!(disk.read(&root.join("0.log")).unwrap(), b"content");
        });
    }

    #[test]
    fn bytes_are_read_where_they_were_written() {
        on_both(|disk, root| {
            disk.create_dir_all(&root.join("a/b")).unwrap();
            let file = disk.open(&root.join("a/b/0.log"), OpenOptions::CREATE).unwrap();
            file.write_all_at(3, b"four").unwrap();
            file.write_vectored_all_at(7, &mut [IoSlice::new(b"five"), IoSlice::new(b""), IoSlice::new(b"six")]).unwrap();
            let mut bytes = [9; 20];
            assert_eq!(file.read_at(0, &mut bytes).unwrap(), 14);
            assert_eq!(&bytes[..14], b"\0\0\0fourfivesix");
            assert_eq!(file.read_at(14, &mut bytes).unwrap(), 0);
            assert_eq!(file.read_exact_at(10, &mut bytes).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
            file.set_len(5).unwrap();
            file.set_len(8).unwrap();
            assert_eq!(disk.read(&root.join("a/b/0.log")).unwrap(), b"\0\0\0fo\0\0\0");
            file.allocate(10_000).unwrap();
            assert_eq!(file.len().unwrap(), 10_000);
            file.allocate(10).unwrap();
            assert_eq!(file.len().unwrap(), 10_000);
            file.sync_data().unwrap();
            file.sync_all().unwrap();
            disk.sync_dir(&root.join("a/b")).unwrap();
            assert!(disk.free_bytes(root).unwrap() > 0);
        });
    }

    #[test]
    fn names_are_made_listed_moved_and_removed() {
        on_both(|disk, root| {
            disk.create_dir_all(&root.join("t-0")).unwrap();
            disk.create_dir_all(&root.join("t-0")).unwrap();
            for name in ["b", "a", "c"] {
                disk.open(&root.join("t-0").join(name), OpenOptions::CREATE_NEW).unwrap();
            }
            assert_eq!(disk.read_dir(&root.join("t-0")).unwrap(), ["a", "b", "c"]);
            let taken = disk.open(&root.join("t-0/a"), OpenOptions::CREATE_NEW).unwrap_err();
            assert_eq!(taken.kind(), io::ErrorKind::AlreadyExists);
            disk.rename(&root.join("t-0/a"), &root.join("t-0/b")).unwrap();
            disk.rename(&root.join("t-0"), &root.join("t-0.deleted")).unwrap();
            assert_eq!(disk.read_dir(&root.join("t-0.deleted")).unwrap(), ["b", "c"]);
            assert!(!disk.exists(&root.join("t-0")).unwrap());
            disk.remove_file(&root.join("t-0.deleted/c")).unwrap();
            let gone = disk.open(&root.join("t-0.deleted/c"), OpenOptions::READ).unwrap_err();
            assert_eq!(gone.kind(), io::ErrorKind::NotFound);
            assert!(disk.metadata(&root.join("t-0.deleted")).unwrap().is_dir);
            disk.remove_dir_all(&root.join("t-0.deleted")).unwrap();
            assert!(!disk.exists(&root.join("t-0.deleted/b")).unwrap());
        });
    }

    #[test]
    fn a_removed_file_lives_while_it_is_open() {
        on_both(|disk, root| {
            disk.create_dir_all(root).unwrap();
            let file = disk.open(&root.join("x"), OpenOptions::CREATE).unwrap();
            file.write_all_at(0, b"still").unwrap();
            disk.remove_file(&root.join("x")).unwrap();
            let mut bytes = [0; 5];
            file.read_exact_at(0, &mut bytes).unwrap();
            assert_eq!(&bytes, b"still");
        });
    }

    #[test]
    fn replaced_whole_and_without_leftovers() {
        on_both(|disk, root| {
            disk.create_dir_all(root).unwrap();
            let path = root.join("checkpoint");
            disk.write_atomically(&path, b"old and long").unwrap();
            disk.write_atomically(&path, b"new").unwrap();
            assert_eq!(disk.read(&path).unwrap(), b"new");
            assert_eq!(disk.read_dir(root).unwrap(), ["checkpoint"]);
        });
    }

    #[test]
    fn a_read_only_file_refuses_writes() {
        on_both(|disk, root| {
            disk.create_dir_all(root).unwrap();
            disk.open(&root.join("x"), OpenOptions::CREATE).unwrap();
            let file = disk.open(&root.join("x"), OpenOptions::READ).unwrap();
            assert!(file.write_all_at(0, b"no").is_err());
        });
    }
}
