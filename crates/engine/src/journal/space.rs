//! The journal's files: which one is written, which may be written again.
//!
//! A file is filled from its beginning, frame after frame. A full one waits until everything in it is in synced segments; then it is free.
//!
//! A free one begins with frames that no recovery may take for the newest. So it gets a *marker* first, in a write of its own: a frame without entries that
//! has the number of the frame before. It fits a sector, so that no crash tears it, and whatever a crash makes of the frame behind it is the end of the
//! journal.

#![deny(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::collections::{BTreeMap, VecDeque};

use super::frame::Key;
use super::{ALIGN, aligned};
use crate::types::Offset;

/// The first file is small, so that a new broker acknowledges within milliseconds. Each further one is thrice as large as all before it.
const FIRST_FILE_BYTES: u64 = 512 * 1024;
/// The largest; also an eighth of the journal at most, so that some are full while others are written.
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// What a marker takes.
const MARKER_BYTES: u64 = ALIGN as u64;

/// The journal's limit on a disk of `disk_bytes`, unless one is configured: a sixteenth of the disk, between 8 MiB and `most`.
pub fn default_limit(most: u64, disk_bytes: u64) -> u64 {
    (disk_bytes / 16).max(8 << 20).min(most)
}

/// Where a frame goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// Number of the file.
    pub file: u64,
    /// Bytes from its beginning.
    pub position: u64,
    /// The file is written again: at 0 there has to be a marker before the frame is written.
    pub behind_marker: bool,
}

#[derive(Debug)]
struct File {
    number: u64,
    size: u64,
    used: u64,
    /// Bytes that compression has saved in its frames. They count as used, so that the limit bounds the records that a recovery reads.
    saved: u64,
    /// It holds, or has held, frames: it needs a marker when it is written again.
    was_written: bool,
    /// One past the last offset that the file holds of each partition.
    ends: BTreeMap<Key, Offset>,
}

impl File {
    /// Where its next frame would begin.
    fn next(&self) -> u64 {
        if self.used == 0 && self.was_written { MARKER_BYTES } else { self.used }
    }

    fn room(&self) -> u64 {
        self.size.saturating_sub(self.next()).saturating_sub(self.saved)
    }

    fn has_room(&self, length: u64) -> bool {
        self.room() >= length
    }
}

/// See the head of this file.
#[derive(Debug)]
pub struct Space {
    /// Bytes that all files may have together.
    limit: u64,
    /// The disk had no room for a further file, and no checkpoint has ended since.
    crowded: bool,
    current: Option<File>,
    /// Oldest first.
    full: VecDeque<File>,
    free: Vec<File>,
    next_number: u64,
}

impl Space {
    /// No files yet. `limit`: bytes of all files together; a single frame that is larger gets its file all the same.
    pub fn new(limit: u64) -> Self {
        Self { limit, crowded: false, current: None, full: VecDeque::new(), free: Vec::new(), next_number: 0 }
    }

    /// One with the same limit, and no files yet.
    pub fn emptied(&self) -> Self {
        Self::new(self.limit)
    }

    /// A file that an earlier life has left, and what is to be kept of it.
    pub fn on_found(&mut self, number: u64, size: u64, ends: BTreeMap<Key, Offset>) {
        self.next_number = self.next_number.max(number.saturating_add(1));
        self.full.push_back(File { number, size, used: size, saved: 0, was_written: true, ends });
    }

    /// Takes the place of a frame that is `length` bytes with its padding. `None`: the file is full and none is free.
    pub fn take(&mut self, length: u64) -> Option<Place> {
        let has_room = |file: &File| file.has_room(length);
        if !self.current.as_ref().is_some_and(has_room) {
            let at = self.free.iter().position(has_room)?;
            let file = self.free.swap_remove(at);
            assert!(file.ends.is_empty(), "J3: a file is overwritten only after a checkpoint has released its batches");
            self.full.extend(self.current.replace(file));
        }
        let file = self.current.as_mut()?;
        let place = Place { file: file.number, position: file.next(), behind_marker: file.used == 0 && file.was_written };
        (file.used, file.was_written) = (place.position.saturating_add(length), true);
        Some(place)
    }

    /// Bytes of the next file, as long as no frame needs more.
    pub fn next_size(&self) -> u64 {
        let most = aligned((self.limit / 8).min(FILE_BYTES_MAX));
        aligned(self.bytes().saturating_mul(3).clamp(FIRST_FILE_BYTES.min(most), most))
    }

    /// Size of the file to make so that a frame of `length` bytes finds a place, `size` at least; `None`: that would go beyond the limit,
    /// or the disk has no room, and a checkpoint has to free one first.
    pub fn may_add(&self, size: u64, length: u64) -> Option<u64> {
        // It is to take such a frame when it is written again, too.
        let size = size.max(length.saturating_add(MARKER_BYTES));
        let may = !self.crowded && (self.bytes().saturating_add(size) <= self.limit || self.nothing_to_free());
        may.then_some(size)
    }

    /// Makes room for a file of `size` bytes within the limit, by free files that are smaller: they are to be removed. Their numbers.
    pub fn give_up_smaller(&mut self, size: u64) -> Vec<u64> {
        let mut given_up = Vec::new();
        while self.bytes().saturating_add(size) > self.limit
            && let Some(at) = self.free.iter().position(|file| file.size < size)
        {
            given_up.push(self.free.swap_remove(at).number);
        }
        given_up
    }

    /// No checkpoint helps: then a frame that is larger than all files may go beyond the limit.
    fn nothing_to_free(&self) -> bool {
        self.full.is_empty() && self.current.as_ref().is_none_or(|file| file.used == 0)
    }

    /// Closes the file that is written, so that a checkpoint can free it.
    pub fn close_current(&mut self) {
        self.full.extend(self.current.take());
    }

    /// Whether any file could take a frame of `length` bytes once it is free.
    pub fn could_hold(&self, length: u64) -> bool {
        self.current.iter().chain(&self.full).chain(&self.free).any(|file| file.size >= length.saturating_add(MARKER_BYTES))
    }

    /// The size of the smallest useful file for a frame of `length` bytes.
    pub fn least_size(length: u64) -> u64 {
        aligned(length.saturating_add(MARKER_BYTES).max(FIRST_FILE_BYTES))
    }

    /// The number that a further file gets.
    pub fn next_number(&self) -> u64 {
        self.next_number
    }

    /// A file was made; it is free.
    pub fn on_added(&mut self, number: u64, size: u64) {
        self.next_number = self.next_number.max(number.saturating_add(1));
        self.free.push(File { number, size, used: 0, saved: 0, was_written: false, ends: BTreeMap::new() });
    }

    /// The disk has no room for a further file: what there is has to do until a checkpoint has ended.
    pub fn on_disk_full(&mut self) {
        self.crowded = true;
    }

    /// The frame that was placed last holds `key` up to `end`.
    pub fn on_written(&mut self, key: Key, end: Offset) {
        if let Some(file) = &mut self.current {
            let known = file.ends.entry(key).or_insert(end);
            *known = (*known).max(end);
        }
    }

    /// Compression has made the frame that was placed last `bytes` shorter.
    pub fn on_compressed(&mut self, bytes: u64) {
        if let Some(file) = &mut self.current {
            file.saved = file.saved.saturating_add(bytes);
        }
    }

    /// What has to be synced before any full file is free: the highest offset of each partition in them.
    pub fn owed(&self) -> BTreeMap<Key, Offset> {
        let mut owed = BTreeMap::new();
        for (key, end) in self.full.iter().flat_map(|file| &file.ends) {
            let known = owed.entry(*key).or_insert(*end);
            *known = (*known).max(*end);
        }
        owed
    }

    /// Frees the full files of which `is_safe` holds for every partition and end.
    pub fn release(&mut self, is_safe: impl Fn(Key, Offset) -> bool) {
        self.crowded = false;
        let (safe, kept): (Vec<File>, Vec<File>) =
            self.full.drain(..).partition(|file| file.ends.iter().all(|(key, end)| is_safe(*key, *end)));
        self.full = kept.into();
        self.free.extend(safe.into_iter().map(|file| File { used: 0, saved: 0, ends: BTreeMap::new(), ..file }));
    }

    /// Whether a checkpoint should begin: more than a quarter of what may be used holds what is not known to be synced. The rest is for what comes
    /// while segments are synced, which on a busy disk takes longer than to write the journal.
    pub fn is_tight(&self) -> bool {
        let full: u64 = self.full.iter().map(|file| file.size).sum();
        full > self.limit / 4
    }

    /// Whether a frame of `length` bytes would find a free file.
    pub fn has_free(&self, length: u64) -> bool {
        self.free.iter().any(|file| file.has_room(length))
    }

    /// Whether a file of `size` bytes should be made before it is needed: the one in use is half full, none is free, and there is room.
    pub fn wants_file(&self, size: u64) -> bool {
        let half_full = self.current.as_ref().is_some_and(|file| file.used.saturating_add(file.saved) > file.size / 2);
        half_full && self.free.is_empty() && !self.crowded && self.bytes().saturating_add(size) <= self.limit
    }

    /// Bytes that can be written before another file is needed.
    pub fn room(&self) -> u64 {
        self.current.iter().chain(&self.free).map(File::room).sum()
    }

    /// Bytes that can follow the last frame in its file.
    pub fn room_in_current(&self) -> u64 {
        self.current.as_ref().map_or(0, File::room)
    }

    /// Bytes in files that are not free: what a start after a power loss would read.
    pub fn held_bytes(&self) -> u64 {
        self.current.iter().chain(&self.full).map(|file| file.used).sum()
    }

    /// Bytes of all files.
    pub fn bytes(&self) -> u64 {
        self.current.iter().chain(&self.full).chain(&self.free).map(|file| file.size).sum()
    }

    /// Numbers of all files.
    pub fn files(&self) -> Vec<u64> {
        self.current.iter().chain(&self.full).chain(&self.free).map(|file| file.number).collect()
    }

    /// Holds the invariants. For tests and simulation.
    pub fn check_invariants(&self) {
        let mut numbers = self.files();
        numbers.sort_unstable();
        numbers.dedup();
        assert_eq!(numbers.len(), self.files().len(), "a file is in one place");
        assert!(self.free.iter().all(|file| file.used == 0 && file.ends.is_empty()), "J3");
        assert!(self.current.iter().chain(&self.full).all(|file| file.used <= file.size), "a frame lies within its file");
    }
}
