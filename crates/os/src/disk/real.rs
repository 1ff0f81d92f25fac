//! The machine's file system, by positional system calls.

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::time::UNIX_EPOCH;

use rustix::io::Errno;

use super::file_system::EXT4;
use super::{Inodes, Metadata, OpenOptions};
use crate::sys::{self, Usage, cachestat};
use crate::thread::give_way;

pub(super) fn open(path: &Path, options: OpenOptions) -> io::Result<File> {
    std::fs::OpenOptions::new()
        .read(options.read)
        .write(options.write)
        .create(options.create)
        .create_new(options.create_new)
        .truncate(options.truncate)
        .open(path)
}

pub(super) fn read_dir(path: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(path)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort_unstable();
    Ok(names)
}

pub(super) fn metadata(path: &Path) -> io::Result<Metadata> {
    let metadata = std::fs::metadata(path)?;
    let since = metadata.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let modified_ms = since.and_then(|since| i64::try_from(since.as_millis()).ok()).unwrap_or(0);
    Ok(Metadata { is_dir: metadata.is_dir(), len: metadata.len(), modified_ms })
}

pub(super) fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    match sys::exchange(one, other) {
        Err(Errno::INVAL | Errno::NOSYS | Errno::PERM | Errno::OPNOTSUPP) => Err(io::ErrorKind::Unsupported.into()),
        result => Ok(result?),
    }
}

/// A signal may interrupt a read of a slow file system; that is no error.
pub(super) fn read_at(file: &File, position: u64, bytes: &mut [u8]) -> io::Result<usize> {
    loop {
        match file.read_at(bytes, position) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

pub(super) fn read_warm_at(file: &File, position: u64, bytes: &mut [u8]) -> io::Result<Option<usize>> {
    match sys::read_cached(file, position, bytes) {
        // Linux 5.9 and 5.10 say so of what is not in memory, too (readv(2), BUGS): only the length tells that the file ends here.
        Ok(0) if !bytes.is_empty() && position < file.metadata()?.len() => Ok(None),
        Ok(read) => Ok(Some(read)),
        // The kernel has begun to read the page, so that cachestat would count it as there.
        Err(Errno::AGAIN) => Ok(None),
        // A seccomp filter rejects calls it does not list with EPERM. If the file itself is at fault, the plain read fails too.
        Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::PERM | Errno::INTR) => read_at(file, position, bytes).map(Some),
        Err(error) => Err(error.into()),
    }
}

/// What the kernel takes in one `pwritev` (UIO_MAXIOV); more slices are an error there, so they go in turns.
const SLICES_MAX: usize = 1024;

pub(super) fn write_vectored_all_at(file: &File, mut position: u64, mut slices: &mut [IoSlice<'_>]) -> io::Result<()> {
    // Drops empty slices in front: written alone they would look like a disk that takes nothing.
    IoSlice::advance_slices(&mut slices, 0);
    while !slices.is_empty() {
        let turn = &slices[..slices.len().min(SLICES_MAX)];
        match rustix::io::pwritev(file, turn, position) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                position += written as u64;
                IoSlice::advance_slices(&mut slices, written);
            }
            Err(rustix::io::Errno::INTR) => {}
            Err(Errno::NOSPC | Errno::DQUOT) if super::Disk::Real.release_any_ballast() => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

pub(super) fn allocate(file: &File, len: u64) -> io::Result<()> {
    if len == 0 {
        return Ok(());
    }
    match sys::allocate(file, len) {
        Ok(()) => Ok(()),
        // Some file systems cannot; the length at least is as promised, and a full disk is met by the write.
        Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::PERM) => {
            if file.metadata()?.len() < len {
                file.set_len(len)?;
            }
            Ok(())
        }
        Err(error) => Err(error.into()),
    }
}

pub(super) fn reserve(file: &File, len: u64) -> io::Result<()> {
    match sys::reserve(file, len) {
        Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::PERM) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Of what is free at most one part in so many is taken ahead for one file.
const SHARES: u64 = 1024;

pub(super) fn reserve_ahead(file: &File, len: u64) {
    // ext4 looks for room with each write to a file that grows. XFS takes space ahead by itself, and where nothing is written in place (btrfs) it would
    // not help.
    if !sys::file_system_kind(file).is_ok_and(|kind| kind == EXT4) {
        return;
    }
    let Ok(found) = rustix::fs::fstatvfs(file) else { return };
    let free = found.f_bavail.saturating_mul(found.f_frsize);
    if file.metadata().is_ok_and(|metadata| len.saturating_sub(metadata.len()) <= free / SHARES) {
        // A disk that is full or fails is met by the write.
        let _ = reserve(file, len);
    }
}

/// Less than this behind the end of a file is not worth a call; the file system may need some blocks for itself.
const RESERVED_LEAST: u64 = 64 << 10;

pub(super) fn give_back_reserved(file: &File) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.blocks() * 512 > metadata.len() + RESERVED_LEAST { file.set_len(metadata.len()) } else { Ok(()) }
}

pub(super) fn total_bytes(path: &Path) -> io::Result<u64> {
    let found = rustix::fs::statvfs(path)?;
    Ok(found.f_blocks.saturating_mul(found.f_frsize))
}

pub(super) fn capacity_bytes(path: &Path) -> io::Result<u64> {
    Ok(capacity(&rustix::fs::statvfs(path)?))
}

fn capacity(found: &rustix::fs::StatVfs) -> u64 {
    found.f_blocks.saturating_sub(found.f_bfree).saturating_add(found.f_bavail).saturating_mul(found.f_frsize)
}

pub(super) fn free_bytes(path: &Path) -> io::Result<u64> {
    let found = rustix::fs::statvfs(path)?;
    Ok(found.f_bavail.saturating_mul(found.f_frsize))
}

pub(super) fn inodes(path: &Path) -> Option<Inodes> {
    let found = rustix::fs::statvfs(path).ok().filter(|found| found.f_files > 0)?;
    Some(Inodes { total: found.f_files, free: found.f_favail })
}

/// Whether the file system has allocated at least `len` bytes for the file.
pub(super) fn has_blocks(file: &File, len: u64) -> io::Result<bool> {
    Ok(file.metadata()?.blocks() * 512 >= len)
}

pub(super) fn write_back(file: &File, position: u64, len: u64) -> io::Result<()> {
    sync_range(file, position, len, true)
}

/// Has the kernel tell of write-backs that failed before, so that no later sync does. Writes nothing.
pub(super) fn hear_of_failures(file: &File) {
    // The first page stands for all: errors are told of a file, and nobody is to wait for the others.
    let _ = sync_range(file, 0, 1, false);
}

/// Errors: the disk's. Where the kernel has no such call, or lets nobody use it, nothing happens.
fn sync_range(file: &File, position: u64, len: u64, write: bool) -> io::Result<()> {
    let (Ok(position), Ok(len)) = (i64::try_from(position), i64::try_from(len)) else { return Ok(()) };
    let Err(error) = sys::sync_range(file, position, len, write) else { return Ok(()) };
    if matches!(error.raw_os_error(), Some(libc::EIO | libc::ENOSPC | libc::EDQUOT)) { Err(error) } else { Ok(()) }
}

/// One byte of every 256 KiB tells that almost always, and costs little beside sending them. The count of `cachestat` would not do: a page that is
/// being read counts as there, and who needs it waits for the disk.
pub(super) fn is_warm(file: &File, position: u64, len: u64) -> bool {
    let is_probe_warm = |at| !matches!(read_warm_at(file, at, &mut [0]), Ok(None));
    !is_partly_cached(file, position, len) && last_bytes(position, position.saturating_add(len), 256 << 10).all(is_probe_warm)
}

/// A smaller range is only probed, because counting its pages costs too much beside sending them.
const COUNTED_BYTES_MIN: u64 = 64 << 10;

/// A probe that finds a page missing makes the kernel read that page, so repeated probes alone would call a cold range warm. A count of zero
/// proves nothing, because `cachestat` reports zero for every file on overlayfs.
fn is_partly_cached(file: &File, position: u64, len: u64) -> bool {
    if len < COUNTED_BYTES_MIN {
        return false;
    }
    let page = rustix::param::page_size() as u64;
    let lead = position % page;
    let bytes = len.saturating_add(lead);
    super::again::cached_pages(file, position - lead, bytes).is_some_and(|cached| (1..bytes.div_ceil(page)).contains(&cached))
}

pub(super) fn uncached_bytes(file: &File, position: u64, len: u64) -> io::Result<u64> {
    let end = position.saturating_add(len).min(file.metadata()?.len());
    if end <= position {
        return Ok(0);
    }
    let page = rustix::param::page_size() as u64;
    let start = position - position % page;
    let cached = super::again::cached_pages(file, start, end - start).unwrap_or(0);
    Ok((end - start).saturating_sub(cached * page).min(end - position))
}

/// The last byte of each piece of `length` bytes of a range.
fn last_bytes(position: u64, end: u64, length: u64) -> impl Iterator<Item = u64> {
    (0..end.saturating_sub(position).div_ceil(length)).map(move |nth| (position + (nth + 1) * length).min(end) - 1)
}

/// Bytes of a file that leave memory at once, in some tenth of a millisecond.
const RELEASED_AT_ONCE: u64 = 1 << 20;

/// Takes a file out of memory, and gives way after each piece: the kernel does it in one go for a file that is removed, 20 ms for 80 MB, while
/// requests wait for the processor. What the disk does not have yet stays: to let go of it would be to write it. An error is met again by who
/// removes the file.
pub(super) fn release_pages(path: &Path) {
    let is_large = |metadata: &std::fs::Metadata| metadata.is_file() && metadata.len() > RELEASED_AT_ONCE;
    let Some(len) = std::fs::symlink_metadata(path).ok().filter(is_large).map(|metadata| metadata.len()) else { return };
    let Ok(file) = File::open(path) else { return };
    for piece in 0..len.div_ceil(RELEASED_AT_ONCE) {
        let position = piece * RELEASED_AT_ONCE;
        if cachestat(&file, position, RELEASED_AT_ONCE).is_none_or(|found| found.dirty == 0) {
            sys::advise(&file, position, RELEASED_AT_ONCE, Usage::Never);
            give_way();
        }
    }
}

/// As `std::fs::remove_dir_all`, for directories of large files.
pub(super) fn remove_dir_all(path: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(path)? {
        release_pages(&entry?.path());
    }
    std::fs::remove_dir_all(path)
}

/// Bytes that are asked for at once: a reader that goes on finds them, and the disk is at work meanwhile.
pub(super) const ASKED_FOR: u64 = 1 << 20;

/// The kernel truncates one `WILLNEED` to the device's read-ahead or request size, whichever is larger. This is the default read-ahead size.
const WILL_NEED_STEP: u64 = 128 << 10;

/// Advice that the kernel rejects is not an error: only the reads can report a disk failure.
pub(super) fn read_ahead(file: &File, position: u64, len: u64) -> io::Result<()> {
    load(file, position, len, ASKED_FOR)
}

/// A failed read is not an error here, because the caller's own read meets it too.
pub(super) fn mark_used(file: &File, position: u64, len: u64) {
    let end = position.saturating_add(len);
    let mut buffer = vec![0; 64 << 10];
    for at in (position..end).step_by(buffer.len()) {
        let length = buffer.len().min(usize::try_from(end - at).unwrap_or(usize::MAX));
        if !matches!(read_warm_at(file, at, &mut buffer[..length]), Ok(Some(1..))) {
            return;
        }
    }
}

/// Waits for `len` bytes, and starts reading at least `asked_for`.
pub(super) fn load(file: &File, position: u64, len: u64, asked_for: u64) -> io::Result<()> {
    // Else the kernel reads ahead by itself, megabytes at once, in the name of whoever reads or sends the page before: that took him milliseconds.
    sys::advise(file, 0, 0, Usage::Random);
    // WILLNEED only starts the reading; one byte of each piece then waits for it, without copying the rest.
    let end = position.saturating_add(len.max(asked_for)).min(file.metadata()?.len());
    // Steps start on page boundaries; an unaligned one would span one page more than the kernel accepts.
    let start = position - position % rustix::param::page_size() as u64;
    for step in (start..end).step_by(WILL_NEED_STEP as usize) {
        sys::advise(file, step, WILL_NEED_STEP.min(end - step), Usage::Soon);
    }
    for at in last_bytes(position, position.saturating_add(len), 64 << 10) {
        if read_at(file, at, &mut [0])? == 0 {
            return Ok(()); // the file ends before
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_slices_than_the_kernel_takes_at_once() {
        let file = tempfile::tempfile().unwrap();
        let mut slices: Vec<IoSlice<'_>> = (0..3000).map(|_| IoSlice::new(b"ab")).collect();
        write_vectored_all_at(&file, 1, &mut slices).unwrap();
        assert_eq!(file.metadata().unwrap().len(), 6001);
    }

    #[test]
    fn folders_are_exchanged_whole() {
        let folder = tempfile::tempdir().unwrap();
        let (one, other) = (folder.path().join("one"), folder.path().join("other"));
        for path in [&one, &other] {
            std::fs::create_dir(path).unwrap();
        }
        std::fs::write(one.join("here"), "").unwrap();
        match exchange(&one, &other) {
            Ok(()) => assert!(other.join("here").exists() && !one.join("here").exists()),
            Err(error) => assert_eq!((error.kind(), one.join("here").exists()), (io::ErrorKind::Unsupported, true)),
        }
        #[cfg(all(target_os = "linux", not(feature = "portable")))]
        assert_eq!(exchange(&one, &folder.path().join("none")).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn what_is_not_in_memory_is_not_waited_for() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&[7; 300_000], 0).unwrap();
        file.sync_all().unwrap();
        sys::advise(&file, 0, 0, Usage::Never);
        let mut bytes = [0; 100];
        // It begins to read what is cold: a quick disk may be done by then, and where temporary files are kept in memory nothing is cold.
        let read = read_warm_at(&file, 200_000, &mut bytes).unwrap();
        assert!(matches!(read, None | Some(100)), "{read:?}");
        read_ahead(&file, 0, 300_000).unwrap();
        assert_eq!((read_warm_at(&file, 200_000, &mut bytes).unwrap(), bytes), (Some(100), [7; 100]));
        assert_eq!(read_warm_at(&file, 300_000, &mut bytes).unwrap(), Some(0), "the end");
    }

    #[test]
    fn repeated_probes_do_not_make_a_cold_range_look_warm() {
        const LEN: u64 = 1 << 20;
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&vec![7; 2 * LEN as usize], 0).unwrap();
        file.sync_all().unwrap();
        assert!(is_warm(&file, 100, LEN));
        sys::advise(&file, 0, 0, Usage::Never);
        sys::advise(&file, 0, 0, Usage::Random);
        // Where temporary files are kept in memory, the range stays warm.
        let is_evicted = crate::disk::again::cached_pages(&file, 0, LEN) == Some(0);
        for at in last_bytes(100, 100 + LEN, 256 << 10) {
            read_at(&file, at, &mut [0]).unwrap();
        }
        assert!(!(is_evicted && is_warm(&file, 100, LEN)));
        read_ahead(&file, 100, LEN).unwrap();
        assert!(is_warm(&file, 100, LEN));
    }

    #[test]
    fn read_ahead_loads_a_range_larger_than_the_device_limit() {
        const LEN: u64 = 24 << 20;
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&vec![7; LEN as usize], 0).unwrap();
        file.sync_all().unwrap();
        sys::advise(&file, 0, 0, Usage::Never);
        read_ahead(&file, 100, LEN).unwrap();
        let page = rustix::param::page_size() as u64;
        let probed = || last_bytes(0, LEN, page).filter(|at| is_warm(&file, *at, 1)).count() as u64;
        let cached = cachestat(&file, 0, LEN).map_or_else(probed, |found| found.cached) * page;
        assert!(cached > LEN / 10 * 9, "only {cached} of {LEN} bytes are cached");
    }

    #[test]
    fn cached_pages_and_bytes_beyond_the_end_are_not_uncached() {
        const LEN: u64 = 1 << 20;
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&vec![7; LEN as usize], 0).unwrap();
        let is_counted = super::super::again::cached_pages(&file, 0, LEN).is_some_and(|cached| cached > 0);
        assert_eq!(uncached_bytes(&file, 100, 2 * LEN).unwrap(), if is_counted { 0 } else { LEN - 100 });
        assert_eq!(uncached_bytes(&file, LEN, LEN).unwrap(), 0);
    }

    #[test]
    fn what_leaves_memory_is_still_there_for_its_readers() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("large");
        let content = vec![7; 5 << 19]; // dirty still, and no whole number of pieces
        std::fs::write(&path, &content).unwrap();
        release_pages(&path);
        assert!(std::fs::read(&path).unwrap() == content);
        release_pages(&folder.path().join("none"));
        release_pages(folder.path());
        remove_dir_all(folder.path()).unwrap();
        assert!(!folder.path().exists());
    }

    #[test]
    fn reserved_blocks_are_neither_used_nor_free() {
        let mut found = rustix::fs::statvfs("/").unwrap();
        (found.f_frsize, found.f_blocks, found.f_bfree, found.f_bavail) = (4096, 250, 180, 20);
        assert_eq!(capacity(&found), (70 + 20) * 4096);
    }

    #[test]
    fn what_was_just_written_is_warm() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&[7; 300_000], 0).unwrap();
        assert!(is_warm(&file, 10, 299_990));
        assert!(is_warm(&file, 5000, 1));
        read_ahead(&file, 0, 300_000).unwrap();
        read_ahead(&file, 299_999, 10_000_000).unwrap();
    }
}
