//! What a sync that failed has left is written again: pages in memory that look as if the disk had them.
//!
//! Mostly it is enough to write them into the page cache once more. Not on an ext4: since Linux 6.15 (and in what was taken over into 6.6 and 6.12) the blocks
//! of a write-back that failed stay marked as never written, and are read as zeros once the pages have left memory. What is written over such a page
//! reaches the disk, the sync says so, and the mark stays. Only a write that finds no page takes it away, as a direct one does.
//! That waits for the disk, and takes the file out of memory: so it is done where the ext4 says that a write may have failed, and nowhere else.
//!
//! Measured with write-backs that fail on Linux 6.18: XFS and Btrfs need no more than the page cache.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

use super::AlignedBuffer;
use super::file_system::EXT4;
use super::real::{hear_of_failures, read_at};
use crate::sys::{self, cachestat};

/// Bytes that are written again at once, through the page cache.
const AT_ONCE: u64 = 256 << 10;
/// Blocks that an ext4 keeps in one piece of memory (a folio) at most; such pieces begin at multiples of their length. A direct write takes each whole out
/// of memory that it touches, and what it does not write of it would be gone: a write of 4 KiB took 2 MiB along.
const FOLIO_BLOCKS_MAX: u64 = 2048;

pub(super) fn write_again(file: &File, position: u64, len: u64) -> io::Result<()> {
    // They tell of what is written again here.
    hear_of_failures(file);
    let metadata = file.metadata()?;
    let end = position.saturating_add(len).min(metadata.len());
    if position >= end {
        return Ok(());
    }
    let direct = may_have_failed(file, metadata.dev());
    let (piece, begin, end) = if direct {
        let piece = FOLIO_BLOCKS_MAX * metadata.blksize();
        (piece, position / piece * piece, metadata.len())
    } else {
        (AT_ONCE, position - position % rustix::param::page_size() as u64, end)
    };
    let mut bytes = Vec::new();
    for at in (begin..end).step_by(usize::try_from(piece).map_err(io::Error::other)?) {
        let length = piece.min(end - at);
        // Whether a page is still to be written says nothing: it counts as such with one changed byte anywhere in its folio.
        if !is_in_memory(file, at, length) {
            continue;
        }
        bytes.resize(usize::try_from(length).map_err(io::Error::other)?, 0);
        let read = read_at(file, at, &mut bytes)?;
        if direct { write_past_cache(file, at, &bytes[..read])? } else { file.write_all_at(&bytes[..read], at)? }
    }
    Ok(())
}

/// Whether the file lies on an ext4 on which a write may have failed since it was mounted: it counts its warnings, and gives one then.
fn may_have_failed(file: &File, device: u64) -> bool {
    if !sys::file_system_kind(file).is_ok_and(|kind| kind == EXT4) {
        return false;
    }
    let name = sys::device_name(device).unwrap_or_default();
    // Where it cannot be read (Linux before 5.9, no sysfs) nobody knows.
    std::fs::read_to_string(Path::new("/sys/fs/ext4").join(name).join("warning_count")).map_or(true, |warnings| warnings.trim() != "0")
}

/// Writes `bytes`, which the file has at `position`, and which end at a multiple of the largest folio or at the file's end. The kernel takes the pages out
/// of memory and writes in one call, which a kill does not part.
fn write_past_cache(file: &File, position: u64, bytes: &[u8]) -> io::Result<()> {
    let mut whole = AlignedBuffer::with_capacity(bytes.len());
    whole.extend_from_slice(bytes);
    whole.pad();
    let flags = fcntl_getfl(file)?;
    let written = fcntl_setfl(file, flags | sys::DIRECT.unwrap_or(OFlags::empty())).map_err(io::Error::from).and_then(|()| {
        let written = file.write_all_at(&whole, position);
        fcntl_setfl(file, flags)?;
        written
    });
    if written.is_err() {
        // They may be here alone by now. Where the pages are gone, this is as good as the direct write; the next sync tells whether the disk has them.
        file.write_all_at(bytes, position)?;
    }
    if whole.len() > bytes.len() {
        file.set_len(position + bytes.len() as u64)?;
    }
    match written {
        // A file system that takes no direct writes.
        Err(error) if error.kind() != io::ErrorKind::InvalidInput => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Whether a page of the range is in memory; `position` is a multiple of a page. True where nobody can tell.
fn is_in_memory(file: &File, position: u64, len: u64) -> bool {
    cached_pages(file, position, len).is_none_or(|pages| pages > 0)
}

/// The pages of a range that are in memory or being read, if the kernel can tell. `position` is a multiple of a page.
pub(super) fn cached_pages(file: &File, position: u64, len: u64) -> Option<u64> {
    cachestat(file, position, len).map(|found| found.cached).or_else(|| resident_pages(file, position, len).ok())
}

/// As [`cached_pages`], by `mincore`: before Linux 6.5, and where a container has no `cachestat`. To try to read would make the kernel read ahead.
fn resident_pages(file: &File, position: u64, len: u64) -> io::Result<u64> {
    let length = usize::try_from(len).map_err(io::Error::other)?;
    let mut pages = vec![0_u8; length.div_ceil(rustix::param::page_size())];
    // SAFETY: a mapping of its own, at a place that the kernel chooses, and nobody reads from it.
    let start = unsafe { mmap(std::ptr::null_mut(), length, ProtFlags::READ, MapFlags::SHARED, file, position) }?;
    // SAFETY: the range is the mapping, and `pages` has a byte for each of its pages.
    let told =
        if unsafe { libc::mincore(start, length, pages.as_mut_ptr().cast()) } == 0 { Ok(()) } else { Err(io::Error::last_os_error()) };
    // SAFETY: it was mapped above with this length, and is not used any more.
    unsafe { munmap(start, length) }?;
    told.map(|()| pages.iter().map(|page| u64::from(page & 1)).sum())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(length: u32) -> Vec<u8> {
        (0..length).map(|at| (at / 7) as u8).collect()
    }

    fn found(file: &File) -> Vec<u8> {
        let mut found = vec![0; usize::try_from(file.metadata().unwrap().len()).unwrap()];
        file.read_exact_at(&mut found, 0).unwrap();
        found
    }

    #[test]
    fn what_was_written_is_written_again() {
        let file = tempfile::tempfile().unwrap();
        let content = content(700_000);
        file.write_all_at(&content, 0).unwrap();
        file.sync_all().unwrap();
        // Its folio counts as one that is still to be written.
        file.write_all_at(&content[699_999..], 699_999).unwrap();
        write_again(&file, 5000, 600_000).unwrap();
        // Where temporary files are kept in memory no page is ever to be written.
        let dirty = cachestat(&file, 0, 700_000).map(|found| found.dirty);
        assert!(dirty.is_none_or(|dirty| dirty == 0 || dirty >= 147), "{dirty:?}");
        write_again(&file, 600_000, 200_000).unwrap();
        assert!(found(&file) == content);
    }

    #[test]
    fn where_nothing_is_asked_for_nothing_is_written() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&content(700_000), 0).unwrap();
        file.sync_all().unwrap();
        write_again(&file, 700_000, 0).unwrap();
        write_again(&file, 600_000, 0).unwrap();
        let found = cachestat(&file, 0, 700_000);
        assert!(found.is_none_or(|found| found.dirty == 0), "of none a page is to be written");
    }

    #[test]
    fn what_is_written_past_the_cache_has_its_length_and_its_neighbours() {
        let file = tempfile::tempfile().unwrap();
        let content = content((8 << 20) + 70_001);
        file.write_all_at(&content, 0).unwrap();
        write_past_cache(&file, 8 << 20, &content[8 << 20..]).unwrap();
        write_past_cache(&file, 0, &content[..8 << 20]).unwrap();
        assert!(found(&file) == content);
    }

    #[test]
    fn what_is_in_memory_is_known_in_both_ways() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&content(1 << 20), 0).unwrap();
        file.sync_all().unwrap();
        assert!(is_in_memory(&file, 0, 1 << 20) && resident_pages(&file, 0, 1 << 20).unwrap() > 0);
        sys::advise(&file, 0, 0, sys::Usage::Never);
        // Where temporary files are kept in memory, they stay.
        assert_eq!(resident_pages(&file, 0, 1 << 20).unwrap() > 0, is_in_memory(&file, 0, 1 << 20));
    }
}
