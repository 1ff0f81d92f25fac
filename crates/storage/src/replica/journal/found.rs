//! What an earlier life has left in the journal: found at the start, replayed into each partition when that is opened.
//!
//! Every frame is looked at, in every file, up to the first place where none begins. Frames that were synced into segments long ago do no
//! harm: their batches lie below the log end. The bytes stay in the files and are read again for the partition that they belong to.
//!
//! A crash can tear only the frames that were in flight, and each frame says which those were (J1). An invalid frame that a later one knew
//! to be durable was damaged afterwards, and may hold the only copy of acknowledged records, so startup fails ([`Rotten`]). Otherwise the
//! journal ends at the invalid frame: those that overtook it were never acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::path::Path;

use milena_engine::journal::fences::Fences;
use milena_engine::journal::frame::{self, Announced, Encoding, Frame, FrameError, HEAD};
use milena_engine::journal::overlap::WINDOW_BYTES;
use milena_engine::journal::{Key, Space, aligned};
use milena_engine::log::hole::Hole;
use milena_engine::log::{Effects, Log};
use milena_engine::planted::Planted;
use milena_engine::repairs::{Repair, Repairs};
use milena_engine::types::{Now, Offset};
use milena_node::log::PartitionFiles;
use milena_os::disk::{Disk, File, OpenOptions};
use milena_protocol::batch::{RawBatch, batches};
use milena_support::CollectByInsert;

use super::path_of;

/// What the names of the journal's files begin with.
pub(super) const PREFIX: &str = "milena-journal.";

/// Batches of one partition, somewhere in the journal.
#[derive(Debug, Clone, Copy)]
pub(super) struct Piece {
    sequence: u64,
    file: u64,
    position: u64,
    length: u32,
    encoding: Encoding,
}

/// What there is of each partition, in the order in which it was written.
#[derive(Debug, Default)]
pub(super) struct Found {
    pieces: BTreeMap<Key, Vec<Piece>>,
    pub(super) repairs: Repairs,
    /// The frame after the last valid one has a head and an invalid body, or a later frame overtook it.
    pub(super) is_torn: bool,
}

impl Found {
    pub(super) fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    /// How many partitions it knows.
    pub(super) fn len(&self) -> usize {
        self.pieces.len()
    }

    pub(super) fn holds(&self, key: Key) -> bool {
        self.pieces.contains_key(&key)
    }

    pub(super) fn take(&mut self, key: Key) -> Vec<Piece> {
        self.pieces.remove(&key).unwrap_or_default()
    }

    /// Drops what there is of `gone`; whether there was any.
    pub(super) fn leave_out(&mut self, gone: &BTreeSet<Key>) -> bool {
        let before = self.pieces.len();
        self.pieces.retain(|key, _| !gone.contains(key));
        self.pieces.len() < before
    }

    /// How many partitions were left.
    pub(super) fn take_all(&mut self) -> usize {
        let left = std::mem::take(&mut self.pieces).len();
        self.repairs.note_if(left > 0, Repair::JournalOfNobody);
        left
    }
}

fn invalid(what: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// A disk or a person has changed the journal after it was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "frame {frame} was written completely and is damaged; restore the log directory from a copy or another replica. If the machine has not lost power since, the partitions' own files are complete: move the files milena-journal.* out of the directory, and start again"
)]
struct Rotten {
    frame: u64,
}

/// Looks through the journal in `directory`. Returns what it holds, and the number of the next frame; `space` learns of its files.
pub(super) fn read(disk: &Disk, directory: &Path, id: [u8; 16], fences: &Fences, space: &mut Space) -> io::Result<(Found, u64)> {
    let mut found = Found::default();
    let (mut next_sequence, mut headless, mut walked) = (1, Vec::new(), Vec::new());
    let mut unused_from = fences.next_frame();
    let numbers: BTreeSet<u64> =
        disk.read_dir(directory)?.iter().filter_map(|name| name.strip_prefix(PREFIX)?.parse().ok()).collect_by_insert();
    for number in numbers {
        let path = path_of(directory, number);
        let size = disk.metadata(&path)?.len;
        let file = disk.open(&path, OpenOptions::READ_WRITE)?;
        let mut walk = Walk { number, size, id, position: 0, last: None, last_at: 0, next: None, ends: BTreeMap::new(), bytes: Vec::new() };
        let placed = |error: io::Error, position| invalid(format!("{}, byte {position}: {error}", path.display()));
        while walk.step(&file, fences, &mut found).map_err(|error| placed(error, walk.position))? {}
        let later = walk.look_behind(&file)?;
        if let Some(last) = walk.last {
            if later.is_some_and(|later| later.durable_below > last + 1) {
                return Err(placed(invalid(Rotten { frame: last + 1 }), walk.position));
            }
            if let Some(overtaker) = later.filter(|later| later.sequence > last + 1) {
                found.is_torn = true;
                // If its number were used again, it could appear to continue the frames that later overwrite this file.
                unused_from = unused_from.max(overtaker.sequence + 1);
            }
            found.repairs.note(Repair::JournalFound);
            next_sequence = next_sequence.max(last + 1);
            // The process may have died between writing its last frame and syncing it, or been told that the disk has failed: what counts from now on
            // must not go with the power.
            file.write_again(walk.last_at, walk.position - walk.last_at)?;
            file.sync_data()?;
        } else if let Some(later) = later {
            headless.push((later.sequence, path));
        }
        walked.push((walk.last, number, size, walk.ends));
    }
    // The one with the newest frames is written again last.
    walked.sort_by_key(|(last, number, ..)| (*last, *number));
    for (_, number, size, ends) in walked {
        space.on_found(number, size / ALIGNED * ALIGNED, ends);
    }
    // Earlier builds wrote no marker: where the first frame of a file that was written again is torn, old frames are behind it, and others have newer ones.
    if let Some((later, path)) = headless.into_iter().find(|(later, _)| *later >= next_sequence) {
        return Err(invalid(format!("{}: {}", path.display(), Rotten { frame: later - 1 })));
    }
    for pieces in found.pieces.values_mut() {
        pieces.sort_by_key(|piece| (piece.sequence, piece.position));
    }
    Ok((found, next_sequence.max(unused_from)))
}

/// Writes what was found into a file of its own, and takes the others away, so that no later start finds anything else. `space`: the files as [`read`] has
/// told of them. `sequence`: number of the next frame.
///
/// Whatever cuts this short, everything stays: the new file has its name once it is synced, and of the others the newest go first, so that what is left
/// of them has no gap.
pub(super) fn write_anew(disk: &Disk, directory: &Path, id: [u8; 16], found: &Found, space: &Space, sequence: u64) -> io::Result<()> {
    let of = |(key, pieces): (&Key, &Vec<Piece>)| pieces.iter().map(|piece| (*key, *piece)).collect::<Vec<_>>();
    let mut pieces: Vec<(Key, Piece)> = found.pieces.iter().flat_map(of).collect();
    pieces.sort_by_key(|(_, piece)| (piece.sequence, piece.position));
    if !pieces.is_empty() {
        let path = path_of(directory, space.next_number());
        let (file, mut position) = (disk.write_beside(&path, &[])?, 0);
        for (entries, sequence) in pieces.chunk_by(|(_, one), (_, next)| one.sequence == next.sequence).zip(sequence..) {
            let frame = copy_of(disk, directory, id, entries, sequence)?;
            file.write_all_at(position, &frame)?;
            position += frame.len() as u64;
        }
        file.sync_all()?;
        disk.put_in_place(&path)?;
        disk.sync_dir(directory)?;
    }
    for number in space.files().into_iter().rev() {
        disk.remove_file(&path_of(directory, number))?;
        disk.sync_dir(directory)?;
    }
    Ok(())
}

/// A frame with these entries of one that was found, padded.
fn copy_of(disk: &Disk, directory: &Path, id: [u8; 16], entries: &[(Key, Piece)], sequence: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; HEAD];
    for (key, piece) in entries {
        bytes.extend(frame::encoded_entry_head(*key, piece.encoding, piece.length));
        let begin = bytes.len();
        bytes.resize(begin + piece.length as usize, 0);
        disk.open(&path_of(directory, piece.file), OpenOptions::READ)?.read_exact_at(piece.position, &mut bytes[begin..])?;
    }
    let count = u32::try_from(entries.len()).map_err(invalid)?;
    frame::seal(&mut bytes, sequence, id, count).ok_or_else(|| invalid("a frame has more than 4 GiB"))?;
    bytes.resize(bytes.len().next_multiple_of(milena_engine::journal::ALIGN), 0);
    Ok(bytes)
}

const ALIGNED: u64 = milena_engine::journal::ALIGN as u64;

/// Bytes behind the last frame in which a later one is looked for, besides the place that a damaged frame's own head names. Damage to the head of a
/// frame that has more, to the first frame of an older file, and to the last one of any, is taken for the end. Then `append` finds the gap, unless
/// nothing later came for the partition.
const LOOK_BEHIND: u64 = WINDOW_BYTES as u64;

/// A whole frame beyond the end of a walk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Later {
    sequence: u64,
    durable_below: u64,
}

/// A way through one file.
struct Walk {
    number: u64,
    size: u64,
    id: [u8; 16],
    position: u64,
    /// Number of the frame before.
    last: Option<u64>,
    /// Where that begins, or the frames that may have been in flight with it.
    last_at: u64,
    /// Where the next frame begins if the one that ended the walk is as long as it says.
    next: Option<u64>,
    ends: BTreeMap<Key, Offset>,
    bytes: Vec<u8>,
}

impl Walk {
    /// Takes the next frame; whether there was one.
    fn step(&mut self, file: &File, fences: &Fences, found: &mut Found) -> io::Result<bool> {
        if self.size.saturating_sub(self.position) < HEAD as u64 {
            return Ok(false);
        }
        self.bytes.resize(HEAD, 0);
        file.read_exact_at(self.position, &mut self.bytes)?;
        let Some(Announced { sequence, length }) = self.sound(frame::announced(&self.bytes))? else { return Ok(false) };
        // What a file held before it was written again has lower numbers.
        let follows = self.last.is_none_or(|last| sequence == last + 1);
        let fits = u64::from(length) <= self.size - self.position;
        if follows && !fits && self.last.is_some() {
            // Files have their size before they are written into.
            return Err(invalid(Rotten { frame: sequence }));
        }
        if !follows || !fits {
            found.repairs.note(if follows { Repair::JournalTorn } else { Repair::JournalOldFrames });
            return Ok(false);
        }
        self.bytes.resize(length as usize, 0);
        file.read_exact_at(self.position, &mut self.bytes)?;
        let Some(frame) = self.sound(Frame::parse(&self.bytes, self.id))? else {
            found.repairs.note(Repair::JournalTorn);
            found.is_torn = true;
            self.next = Some(self.position + aligned(u64::from(length)));
            return Ok(false);
        };
        let mut decompressed = Vec::new();
        for entry in frame.encoded_entries() {
            let entry = entry.map_err(invalid)?;
            let piece = Piece {
                sequence,
                file: self.number,
                position: self.position + entry.at as u64,
                length: u32::try_from(entry.content.len()).map_err(invalid)?,
                encoding: entry.encoding,
            };
            let stored = entry.encoding.batches(entry.content, &mut decompressed).map_err(invalid)?;
            let last = batches(stored).last().transpose().map_err(invalid)?;
            if let Some(last) = last.filter(|_| fences.admits(entry.key, sequence)) {
                let end = Offset(last.last_offset() + 1);
                let known = self.ends.entry(entry.key).or_insert(end);
                *known = (*known).max(end);
                found.pieces.entry(entry.key).or_default().push(piece);
            }
        }
        let overlapped = if frame.durable_below() < sequence { LOOK_BEHIND } else { 0 };
        (self.last, self.last_at) = (Some(sequence), self.position.saturating_sub(overlapped));
        self.position += aligned(u64::from(length));
        Ok(true)
    }

    /// `None`: nothing is here. What only another program can have written is an error at the beginning of a file, where frames alone have ever been.
    /// Further on there may be what is left of older ones, and any record may look like that.
    fn sound<T>(&self, read: Result<T, FrameError>) -> io::Result<Option<T>> {
        match read {
            Ok(read) => Ok(Some(read)),
            Err(error @ (FrameError::Newer { .. } | FrameError::OtherDirectory { .. })) if self.position == 0 => Err(invalid(error)),
            Err(error @ FrameError::Malformed) => Err(invalid(error)),
            Err(FrameError::NotAFrame | FrameError::Newer { .. } | FrameError::OtherDirectory { .. }) => Ok(None),
        }
    }

    /// The newest whole frame behind the place where the walk has ended, as far as [`LOOK_BEHIND`] and the frame there let it be found.
    fn look_behind(&mut self, file: &File) -> io::Result<Option<Later>> {
        let from = self.position + ALIGNED;
        let length = self.size.saturating_sub(from).min(LOOK_BEHIND);
        self.bytes.resize(usize::try_from(length).map_err(invalid)?, 0);
        file.read_exact_at(from, &mut self.bytes)?;
        let places = (0..self.bytes.len()).step_by(milena_engine::journal::ALIGN);
        let heads = places.filter(|at| frame::announced(&self.bytes[*at..]).is_ok()).map(|at| from + at as u64);
        let positions: Vec<u64> = heads.chain(self.next).collect();
        positions.into_iter().try_fold(None, |newest: Option<Later>, position| Ok(newest.max(self.whole_at(file, position)?)))
    }

    /// The frame at `position`, if a whole one is there.
    fn whole_at(&mut self, file: &File, position: u64) -> io::Result<Option<Later>> {
        let left = self.size.saturating_sub(position);
        if left < HEAD as u64 {
            return Ok(None);
        }
        self.bytes.resize(HEAD, 0);
        file.read_exact_at(position, &mut self.bytes)?;
        let Some(Announced { length, .. }) = frame::announced(&self.bytes).ok().filter(|next| u64::from(next.length) <= left) else {
            return Ok(None);
        };
        self.bytes.resize(length as usize, 0);
        file.read_exact_at(position, &mut self.bytes)?;
        Ok(Frame::parse(&self.bytes, self.id).ok().map(|frame| Later { sequence: frame.sequence, durable_below: frame.durable_below() }))
    }
}

/// What came of a replay.
#[derive(Debug, Default)]
pub(crate) struct Replayed {
    /// The end that is on stable storage: of the journal's last batch, or 0.
    pub(crate) safe: Offset,
    pub(crate) repairs: Repairs,
}

/// See [`super::Journal::replay`].
pub(super) fn replay(
    (disk, directory): (&Disk, &Path),
    pieces: &[Piece],
    (log, files): (&mut Log, &PartitionFiles),
    mut holes: Option<&mut Vec<Hole>>,
    now: Now,
) -> io::Result<Replayed> {
    let mut open: Option<(u64, File)> = None;
    let (mut bytes, mut effects) = (Vec::new(), Effects::default());
    let (mut found, mut replayed) = (Replayed::default(), 0_u64);
    let mut decompressed = Vec::new();
    for piece in pieces {
        let file = match &open {
            Some((number, file)) if *number == piece.file => file,
            Some(_) | None => &open.insert((piece.file, disk.open(&path_of(directory, piece.file), OpenOptions::READ)?)).1,
        };
        bytes.resize(piece.length as usize, 0);
        file.read_exact_at(piece.position, &mut bytes)?;
        for batch in batches(piece.encoding.batches(&bytes, &mut decompressed).map_err(invalid)?) {
            let batch = batch.map_err(invalid)?;
            batch.header().map_err(invalid)?;
            found.safe = found.safe.max(Offset(batch.last_offset() + 1));
            let is_new = batch.last_offset() >= log.end().get();
            found.repairs.note(if is_new { Repair::JournalReplayed } else { Repair::JournalBehind });
            if is_new && !Planted::ReplayNothing.is_on() {
                let base = Offset(batch.first_field());
                // A batch that starts inside the log contains the start of a log that was recreated there.
                let resumes_at = if base < log.end() { Offset(batch.last_offset() + 1) } else { base };
                if let Some(holes) = holes.as_mut().filter(|_| base != log.end()) {
                    files.perform(&std::mem::take(&mut effects))?;
                    let (roll, hole) = log.continue_at(now, resumes_at);
                    files.roll(&roll)?;
                    holes.push(hole);
                    if resumes_at > base {
                        continue;
                    }
                }
                append(log, files, batch, now, &mut effects)?;
                replayed += 1;
            }
        }
    }
    if replayed > 0 {
        files.perform(&effects)?;
        tracing::info!(folder = %files.folder().display(), batches = replayed, log_end = log.end().get(), "journal_replayed");
    }
    Ok(found)
}

fn append(log: &mut Log, files: &PartitionFiles, batch: RawBatch<'_>, now: Now, effects: &mut Effects) -> io::Result<()> {
    let end = log.end();
    let base = Offset(batch.first_field());
    if base != end && !(base > end && log.options().compact) {
        return Err(invalid(format!(
            "{}: the journal continues at offset {base}, but the log ends at {end}; the records in between were acknowledged and are missing: restore the partition directory from a copy or another replica; nothing was changed",
            files.folder().display()
        )));
    }
    let appended = log.append_copy(now, batch, effects).map_err(io::Error::other)?;
    // The journal does not say when the batch arrived.
    log.note_copy_arrival(now.wall, batch);
    if let Some(roll) = &appended.rolled {
        files.roll(roll)?;
    }
    files.write(appended.segment, u64::from(appended.position), &mut [IoSlice::new(batch.bytes())])?;
    log.on_written(appended.last_offset.plus(1), effects);
    effects.epochs_changed |= appended.epoch_began;
    Ok(())
}
