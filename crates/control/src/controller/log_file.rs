//! The segment files of the metadata log: Kafka's `.log` files, each batch one entry, without gaps.
//!
//! The log is read at every start and bounded by snapshots, so entry positions are kept in memory instead of index files.
//! Not here: what the batches hold (`entry`), and when they are flushed, truncated or purged (`store`).
//!
//! A scan stops at the first entry that is not intact, and opening the log cuts it there. `store::opening` decides before whether that
//! is a torn write or damage. `recovery-point-offset-checkpoint` records how far the log was synced, for releases without `promise`. It
//! is never ahead of the log: it is raised lazily after a sync, and lowered durably before a truncation.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use milena_engine::log::FileKind;
use milena_engine::log::checkpoint::{Offsets, RECOVERY_POINTS, offsets_text, parse_offsets};
use milena_engine::log::scan::{Scanned, Scanner};
use milena_engine::types::{LeaderEpoch, Offset, PartitionIndex};
use milena_node::log::scanning::read_past_bad_sectors;
use milena_os::disk::{Disk, File, OpenOptions};
use milena_protocol::batch::RawBatch;
use milena_support::{ByInsert, lock};

use super::types::{epoch_of, offset_of};

/// Entries after which the recovery point is written again.
const MARK_EVERY: u64 = 1000;

/// The writing side of an open log.
#[derive(Debug)]
pub(super) struct LogFile {
    reader: LogReader,
    segment_bytes: u64,
    /// The last segment, opened on the first append.
    active: Option<File>,
    unsynced: bool,
    /// A segment was created and the directory not yet synced.
    rolled: bool,
    /// The recovery point as last written.
    mark: u64,
    /// A change has failed, so the disk's state is unknown and a later sync could falsely report success.
    failed: bool,
}

/// Reads written entries without waiting for the writer's syncs. Clones share the positions.
#[derive(Debug, Clone)]
pub(super) struct LogReader {
    disk: Disk,
    folder: PathBuf,
    segments: Arc<Mutex<Vec<Segment>>>,
}

#[derive(Debug)]
struct Segment {
    base: u64,
    /// The file position after each entry.
    ends: Vec<u64>,
}

impl Segment {
    fn end(&self) -> u64 {
        self.base + self.ends.len() as u64
    }

    fn size(&self) -> u64 {
        self.position(self.end())
    }

    /// Where the entry `index` starts; `index` is at most `end()`.
    fn position(&self, index: u64) -> u64 {
        let before = index.saturating_sub(self.base).checked_sub(1);
        before.and_then(|at| self.ends.get(usize::try_from(at).ok()?)).copied().unwrap_or(0)
    }
}

/// The intact part of a log.
#[derive(Debug, Default)]
pub(super) struct Scan {
    segments: Vec<Segment>,
    /// Bytes after the last intact entry.
    pub(super) torn: u64,
    /// The scan passed over damaged entries that the snapshot replaces.
    pub(super) has_skipped: bool,
    /// The term of the last intact entry.
    epoch: Option<LeaderEpoch>,
}

/// What a scan expects.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    /// The first entry of the log.
    pub(super) start: u64,
    /// Damage below this index does not end the scan.
    pub(super) replaced: u64,
    /// No entry has a later term.
    pub(super) term: Option<u64>,
    /// No entry from `start` on has an earlier term. A batch's checksum does not cover its term.
    pub(super) purged_term: Option<u64>,
}

impl Scan {
    pub(super) fn drop_before(&mut self, start: u64) {
        self.segments.retain(|segment| segment.end() > start.max(segment.base));
    }

    /// Adds the intact prefix of a segment. Returns whether that is the whole file.
    fn add(&mut self, (disk, folder): (&Disk, &Path), base: u64, bounds: Bounds, visit: &mut Visitor<'_>) -> io::Result<bool> {
        let file = disk.open(&segment_path(folder, base), OpenOptions::READ)?;
        let (size, mut segment) = (file.len()?, Segment { base, ends: vec![] });
        let latest = bounds.term.map(|term| LeaderEpoch(epoch_of(term)));
        let purged = bounds.purged_term.filter(|_| base >= bounds.start).map(|term| LeaderEpoch(epoch_of(term)));
        let mut scanner = Scanner::new(Offset(offset_of(base)), size).with_epochs(self.epoch.max(purged), latest);
        let (mut bytes, mut goes_on) = (Vec::new(), Ok(true));
        while let (Some((position, length)), Ok(true)) = (scanner.next_read(), &goes_on) {
            bytes.resize(length, 0);
            let filled = read_past_bad_sectors(disk, folder, &file, position, &mut bytes)?;
            scanner.on_bytes(&bytes[..filled], |scanned| {
                if matches!(goes_on, Ok(true)) {
                    goes_on = self.take(&mut segment, scanned, bounds, visit);
                }
            });
        }
        self.torn = size - segment.size();
        self.segments.push(segment);
        goes_on
    }

    /// Returns whether the scan goes on.
    fn take(&mut self, segment: &mut Segment, scanned: Scanned<'_>, bounds: Bounds, visit: &mut Visitor<'_>) -> io::Result<bool> {
        let next = segment.end();
        match scanned {
            Scanned::Batch(position, batch) if batch.first_field() == offset_of(next) && batch.last_offset() == offset_of(next) => {
                if next >= bounds.start {
                    visit(batch)?;
                }
                self.epoch = batch.header().ok().map(|header| LeaderEpoch(header.partition_leader_epoch));
                segment.ends.push(position + batch.bytes().len() as u64);
            }
            Scanned::Batch(..) => return Ok(false),
            Scanned::Damage(damage) => {
                let is_replaced =
                    |to: &u64| (next + 1..=bounds.replaced).contains(to) && to - next <= damage.bytes.end - damage.bytes.start;
                let Some(to) = damage.to.map(|to| to.get().unsigned_abs()).filter(is_replaced) else { return Ok(false) };
                segment.ends.extend((next..to).map(|_| damage.bytes.end));
                self.has_skipped |= to > bounds.start;
            }
        }
        Ok(true)
    }
}

type Visitor<'a> = dyn FnMut(RawBatch<'_>) -> io::Result<()> + 'a;

/// The error for a log that ends at `end` although `synced` entries were on stable storage.
pub(super) fn damaged(end: u64, synced: u64) -> io::Error {
    invalid(format!(
        "entry {end} is damaged or missing, although {synced} entries were on stable storage; nothing was changed: restore the directory from a copy, or run `milena storage recover-quorum` to continue without that entry and all later ones"
    ))
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn segment_path(folder: &Path, base: u64) -> PathBuf {
    folder.join(FileKind::Log.name(Offset(offset_of(base))))
}

/// Passes the intact entries from `start` on to `visit`. Changes nothing.
pub(super) fn scan(disk: &Disk, folder: &Path, start: u64, visit: impl FnMut(RawBatch<'_>) -> io::Result<()>) -> io::Result<Scan> {
    scan_within(disk, folder, Bounds { start, replaced: start, term: None, purged_term: None }, visit)
}

/// As [`scan`]. `visit` does not see the entries that the scan passes over.
pub(super) fn scan_within(
    disk: &Disk,
    folder: &Path,
    bounds: Bounds,
    mut visit: impl FnMut(RawBatch<'_>) -> io::Result<()>,
) -> io::Result<Scan> {
    let start = bounds.start;
    let base_of = |name: &String| match FileKind::of_name(name)? {
        (FileKind::Log, base) => u64::try_from(base.get()).ok(),
        _ => None,
    };
    let bases: Vec<u64> = disk.read_dir(folder)?.iter().filter_map(base_of).collect();
    // A crash during a purge leaves earlier segments behind.
    let first = bases.iter().rposition(|base| *base <= start).unwrap_or(0);
    let (mut scan, mut next) = (Scan::default(), bases.get(first).map_or(start, |base| start.min(*base)));
    let mut is_intact = true;
    for &base in bases.iter().skip(first) {
        if base <= bounds.replaced && (!is_intact || base > next) {
            scan = Scan { has_skipped: base > start, ..Scan::default() };
            (is_intact, next) = (true, base);
        }
        is_intact &= base == next;
        if is_intact {
            is_intact = scan.add((disk, folder), base, bounds, &mut visit)?;
            next = scan.segments.last().map_or(base, Segment::end);
        } else {
            scan.torn += disk.metadata(&segment_path(folder, base))?.len;
        }
    }
    scan.drop_before(start);
    Ok(scan)
}

impl LogFile {
    /// A log in the empty directory `folder`.
    pub(super) fn empty(disk: &Disk, folder: &Path, segment_bytes: u64) -> Self {
        let reader = LogReader { disk: disk.clone(), folder: folder.to_owned(), segments: Arc::default() };
        Self { reader, segment_bytes, active: None, unsynced: false, rolled: false, mark: 0, failed: false }
    }

    /// Opens the log that `scan` describes, cuts off its torn tail and makes the rest durable.
    ///
    /// `required`: the log's start, up to the end of the entries known to have been on stable storage.
    /// Errors: `InvalidData` if one of those entries is corrupt or missing; nothing was changed.
    pub(super) fn open(disk: &Disk, folder: &Path, segment_bytes: u64, scan: Scan, required: Range<u64>) -> io::Result<Self> {
        let mark = read_mark(disk, folder)?;
        let end = scan.segments.last().map_or(required.start, Segment::end);
        if end < required.end {
            return Err(damaged(end, required.end));
        }
        let mut log = Self { mark, ..Self::empty(disk, folder, segment_bytes) };
        let last = scan.segments.last().map(|segment| (segment.base, segment.position(mark.min(segment.end())), segment.size()));
        *log.reader.segments() = scan.segments;
        let removed = log.remove_unlisted_files()?;
        if let Some((base, synced, size)) = last.filter(|_| scan.torn > 0 || end > mark) {
            let file = disk.open(&segment_path(folder, base), OpenOptions::READ_WRITE)?;
            if file.len()? > size {
                file.set_len(size)?;
            }
            // After a failed write-back in the previous process, the page cache holds clean pages that are not on the disk.
            file.write_again(synced, size - synced)?;
            file.sync_all()?;
        }
        if removed || end != mark {
            disk.sync_dir(folder)?;
            log.write_mark()?;
        }
        Ok(log)
    }

    pub(super) fn reader(&self) -> LogReader {
        self.reader.clone()
    }

    /// Writes consecutive entries, the first with the index `first`. They are durable after [`LogFile::sync`].
    pub(super) fn append(&mut self, first: u64, batches: &[Vec<u8>]) -> io::Result<()> {
        self.change(|log| {
            let last = log.reader.segments().last().map(|segment| (segment.base, segment.end(), segment.size()));
            let (base, position) = match last {
                Some((_, end, _)) if end != first => return Err(invalid(format!("entry {first} does not follow the log's end {end}"))),
                Some((base, _, size)) if size < log.segment_bytes => (base, size),
                Some(_) | None => {
                    // A power loss must not leave a gap before the new segment.
                    log.sync_active()?;
                    (log.active, log.rolled) = (None, true);
                    log.reader.segments().push(Segment { base: first, ends: vec![] });
                    (first, 0)
                }
            };
            let file = match &log.active {
                Some(file) => file,
                None => log.active.insert(log.reader.disk.open(&segment_path(&log.reader.folder, base), OpenOptions::CREATE)?),
            };
            log.unsynced = true;
            file.write_all_at(position, &batches.concat())?;
            let mut segments = log.reader.segments();
            let segment = segments.last_mut().expect("a segment was found or created above");
            batches.iter().for_each(|batch| segment.ends.push(segment.size() + batch.len() as u64));
            Ok(())
        })
    }

    /// Returns when everything that was appended is on stable storage.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.change(Self::sync_active)?;
        if self.end().saturating_sub(self.mark) >= MARK_EVERY { self.write_mark() } else { Ok(()) }
    }

    /// Durably removes the entries from `end` on.
    pub(super) fn truncate(&mut self, end: u64) -> io::Result<()> {
        self.change(|log| {
            log.sync_active()?;
            let (disk, folder) = (log.reader.disk.clone(), log.reader.folder.clone());
            if log.mark > end {
                disk.write_atomically(&folder.join(RECOVERY_POINTS), mark_text(end).as_bytes())?;
                log.mark = end;
            }
            log.active = None;
            let last = {
                let mut segments = log.reader.segments();
                segments.retain(|segment| segment.base < end);
                segments.last_mut().map(|segment| {
                    segment.ends.truncate(usize::try_from(end - segment.base).unwrap_or(usize::MAX));
                    (segment.base, segment.size())
                })
            };
            if log.remove_unlisted_files()? {
                disk.sync_dir(&folder)?;
            }
            let Some((base, size)) = last else { return Ok(()) };
            let file = disk.open(&segment_path(&folder, base), OpenOptions::READ_WRITE)?;
            file.set_len(size)?;
            file.sync_all()
        })
    }

    /// Deletes the segments that hold no entry from `start` on. The caller has made the new start durable.
    pub(super) fn purge(&mut self, start: u64) -> io::Result<()> {
        self.change(|log| {
            log.sync_active()?;
            log.active = None;
            log.reader.segments().retain(|segment| segment.end() > start);
            if log.remove_unlisted_files()? { log.reader.disk.sync_dir(&log.reader.folder) } else { Ok(()) }
        })
    }

    /// Records that the whole log is on stable storage; call it after [`LogFile::sync`].
    pub(super) fn write_mark(&mut self) -> io::Result<()> {
        self.mark = self.end();
        let path = self.reader.folder.join(RECOVERY_POINTS);
        let beside = path.with_extension("tmp");
        // Not synced: a power loss leaves the old mark or none, which is only less strict.
        self.reader.disk.open(&beside, OpenOptions::REPLACE)?.write_all_at(0, mark_text(self.mark).as_bytes())?;
        self.reader.disk.rename(&beside, &path)
    }

    fn end(&self) -> u64 {
        self.reader.segments().last().map_or(0, Segment::end)
    }

    /// Runs `change`, unless an earlier one has failed.
    fn change(&mut self, change: impl FnOnce(&mut Self) -> io::Result<()>) -> io::Result<()> {
        if std::mem::replace(&mut self.failed, true) {
            return Err(io::Error::other("an earlier write or sync of the metadata log has failed"));
        }
        change(self)?;
        self.failed = false;
        Ok(())
    }

    fn sync_active(&mut self) -> io::Result<()> {
        if let (true, Some(file)) = (std::mem::take(&mut self.unsynced), &self.active) {
            file.sync_data()?;
        }
        if std::mem::take(&mut self.rolled) { self.reader.disk.sync_dir(&self.reader.folder) } else { Ok(()) }
    }

    /// Removes the files of segments that are no longer part of the log, including indexes that earlier releases wrote.
    fn remove_unlisted_files(&self) -> io::Result<bool> {
        let LogReader { disk, folder, .. } = &self.reader;
        let listed: Vec<i64> = self.reader.segments().iter().map(|segment| offset_of(segment.base)).collect();
        let mut removed = false;
        for name in disk.read_dir(folder)?.iter().rev() {
            if FileKind::of_name(name).is_some_and(|(_, base)| !listed.contains(&base.get())) {
                disk.remove_file(&folder.join(name))?;
                removed = true;
            }
        }
        Ok(removed)
    }
}

impl LogReader {
    /// The batches of a prefix of `range`: at least one, and more as far as they fit into `max_bytes`.
    ///
    /// A concurrent truncation or purge can fail the read or change its result; the caller detects that.
    pub(super) fn read(&self, range: Range<u64>, max_bytes: usize) -> io::Result<Vec<u8>> {
        let (base, from, to) = {
            let segments = self.segments();
            let holds = |segment: &&Segment| (segment.base..segment.end()).contains(&range.start);
            let segment =
                segments.iter().find(holds).ok_or_else(|| invalid(format!("entry {} is not in the metadata log", range.start)))?;
            let from = segment.position(range.start);
            let ends = (range.start + 2..=range.end.min(segment.end())).map(|index| segment.position(index));
            let to = ends.take_while(|to| to - from <= max_bytes as u64).last();
            (segment.base, from, to.unwrap_or_else(|| segment.position(range.start + 1)))
        };
        let mut bytes = vec![0; usize::try_from(to - from).map_err(io::Error::other)?];
        self.disk.open(&segment_path(&self.folder, base), OpenOptions::READ)?.read_exact_at(from, &mut bytes)?;
        Ok(bytes)
    }

    /// The size of the written entries from `index` on.
    pub(super) fn bytes_from(&self, index: u64) -> u64 {
        self.segments().iter().map(|segment| segment.size() - segment.position(index.min(segment.end()))).sum()
    }

    /// The base of the newest segment, other than the first, that leaves at least `keep_bytes` of entries before `index`.
    pub(super) fn trim_point(&self, index: u64, keep_bytes: u64) -> Option<u64> {
        let bases: Vec<u64> = self.segments().iter().skip(1).map(|segment| segment.base).filter(|base| *base <= index).collect();
        let after = self.bytes_from(index);
        bases.into_iter().rev().find(|base| self.bytes_from(*base).saturating_sub(after) >= keep_bytes)
    }

    fn segments(&self) -> MutexGuard<'_, Vec<Segment>> {
        lock(&self.segments)
    }
}

fn mark_key() -> (String, PartitionIndex) {
    ("__cluster_metadata".to_owned(), PartitionIndex(0))
}

fn mark_text(mark: u64) -> String {
    offsets_text(&Offsets::by_insert([(mark_key(), Offset(offset_of(mark)))]))
}

/// The recovery point; 0 if the file is missing or corrupt.
pub(super) fn read_mark(disk: &Disk, folder: &Path) -> io::Result<u64> {
    match disk.read(&folder.join(RECOVERY_POINTS)) {
        Ok(bytes) => Ok(parse_offsets(&bytes).ok().and_then(|offsets| u64::try_from(offsets.get(&mark_key())?.get()).ok()).unwrap_or(0)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use milena_os::Os;
    use milena_os::disk::sim::{Crash, Operation};
    use milena_protocol::batch::{BatchBuilder, BatchOptions, batches};

    use super::*;

    fn batch_of(offset: u64, value: &[u8]) -> Vec<u8> {
        let mut builder =
            BatchBuilder::new(BatchOptions { base_offset: offset_of(offset), partition_leader_epoch: 1, ..BatchOptions::default() });
        builder.append(0, None, Some(value), &[]).expect("small");
        builder.build()
    }

    fn batch(offset: u64) -> Vec<u8> {
        batch_of(offset, b"fact")
    }

    /// A log with two entries per segment, its torn bytes and its entries from `start` on.
    fn open(os: &Os, start: u64) -> io::Result<(LogFile, u64, Vec<i64>)> {
        let (folder, mut seen) = (Path::new("/data"), vec![]);
        os.disk.create_dir_all(folder)?;
        os.disk.sync_dir(Path::new("/"))?;
        let scan = scan(&os.disk, folder, start, |batch| {
            seen.push(batch.first_field());
            Ok(())
        })?;
        let torn = scan.torn;
        Ok((LogFile::open(&os.disk, folder, 2 * batch(0).len() as u64, scan, start..read_mark(&os.disk, folder)?)?, torn, seen))
    }

    fn filled(os: &Os, entries: u64) -> LogFile {
        let (mut log, ..) = open(os, 0).expect("memory");
        (0..entries).for_each(|index| log.append(index, &[batch(index)]).expect("written"));
        log.sync().and_then(|()| log.write_mark()).expect("synced");
        log
    }

    #[test]
    fn synced_entries_survive_a_power_loss() {
        let os = Os::simulated(1);
        let reader = filled(&os, 6).reader();
        let read = |range, max_bytes| batches(&reader.read(range, max_bytes).expect("there")).count();
        assert_eq!([read(2..6, usize::MAX), read(2..3, usize::MAX), read(2..6, 0), read(3..6, usize::MAX)], [2, 1, 1, 1]);
        os.sim_disk().expect("simulated").crash(Crash::Power);
        let (log, torn, seen) = open(&os, 0).expect("memory");
        assert_eq!((log.reader.segments().len(), torn, seen), (3, 0, vec![0, 1, 2, 3, 4, 5]));
    }

    #[test]
    fn a_failed_write_or_sync_fails_every_later_change() {
        for operation in [Operation::Write, Operation::Sync] {
            let os = Os::in_memory();
            let mut log = filled(&os, 1);
            os.sim_disk().expect("simulated").fail_next(operation);
            assert!(log.append(1, &[batch(1)]).and_then(|()| log.sync()).is_err());
            assert!(log.append(2, &[batch(2)]).is_err() && log.sync().is_err() && log.truncate(1).is_err());
        }
    }

    /// A leader with such an entry would send logs that its followers refuse.
    #[test]
    fn an_entry_whose_term_has_decreased_is_damage() {
        for (start, damaged) in [(0, 2), (0, 3), (0, 4), (2, 2)] {
            let (os, folder) = (Os::in_memory(), Path::new("/data"));
            filled(&os, 6);
            let file = os.disk.open(&segment_path(folder, damaged / 2 * 2), OpenOptions::READ_WRITE).expect("there");
            file.write_all_at(damaged % 2 * batch(0).len() as u64 + 12, &0_i32.to_be_bytes()).expect("written");
            let bounds = Bounds { start, replaced: start, term: Some(1), purged_term: (start > 0).then_some(1) };
            let scan = scan_within(&os.disk, folder, bounds, |batch| {
                assert!(batch.first_field() < offset_of(damaged), "entry {damaged}");
                Ok(())
            });
            assert!(scan.expect("memory").torn > 0);
        }
    }

    #[test]
    fn a_torn_tail_is_cut_and_written_over() {
        let os = Os::in_memory();
        filled(&os, 1);
        let file = os.disk.open(Path::new("/data/00000000000000000000.log"), OpenOptions::READ_WRITE).expect("there");
        file.write_all_at(batch(0).len() as u64, &batch(1)[..30]).expect("written");
        let (mut log, torn, seen) = open(&os, 0).expect("memory");
        assert_eq!((torn, seen), (30, vec![0]));
        log.append(1, &[batch(1)]).expect("written");
        assert_eq!(open(&os, 0).expect("memory").2, [0, 1]);
    }

    #[test]
    fn damage_before_the_last_sync_is_refused_and_left_alone() {
        let os = Os::in_memory();
        filled(&os, 6);
        let path = Path::new("/data/00000000000000000002.log");
        os.disk.open(path, OpenOptions::READ_WRITE).expect("there").write_all_at(70, b"?").expect("written");
        let damaged = os.disk.read(path).expect("there");
        let refused = open(&os, 0).expect_err("damaged");
        assert!(refused.to_string().contains("entry 2 is damaged"), "{refused}");
        assert_eq!(os.disk.read(path).expect("there"), damaged);
        os.disk.remove_file(path).expect("there");
        assert!(open(&os, 0).expect_err("a gap").to_string().contains("entry 2 is damaged or missing"));
    }

    #[test]
    fn an_entry_larger_than_a_read_buffer_is_read_whole() {
        let os = Os::in_memory();
        filled(&os, 1).append(1, &[batch_of(1, &vec![7; 3 << 20]), batch(2)]).expect("written");
        assert_eq!(open(&os, 0).expect("readable").2, [0, 1, 2]);
    }

    #[test]
    fn a_gap_is_refused() {
        assert_eq!(filled(&Os::in_memory(), 1).append(2, &[batch(2)]).expect_err("a gap").kind(), io::ErrorKind::InvalidData);
    }

    #[test]
    fn a_power_loss_during_truncation_leaves_a_prefix() {
        for seed in 0..60 {
            let os = Os::simulated(seed);
            let mut log = filled(&os, 7);
            let disk = os.sim_disk().expect("simulated");
            disk.power_off_after(1 + seed % 20);
            let truncated = log.truncate(3).is_ok();
            disk.crash(Crash::Power);
            let seen = open(&os, 0).unwrap_or_else(|error| panic!("seed {seed}: {error}")).2;
            assert!(seen.starts_with(&[0, 1, 2]) && (seen.len() == 3 || !truncated), "seed {seed}: {seen:?}");
        }
    }

    #[test]
    fn a_purge_deletes_whole_segments_and_an_interrupted_one_is_finished() {
        let os = Os::in_memory();
        let mut log = filled(&os, 7);
        let size = batch(0).len() as u64;
        assert_eq!([0, 2 * size, 5 * size].map(|keep| log.reader.trim_point(5, keep)), [Some(4), Some(2), None]);
        log.purge(3).expect("purged");
        assert_eq!(log.reader.bytes_from(0), 5 * size);
        assert_eq!(open(&os, 3).expect("memory").2, [3, 4, 5, 6]);
        let (mut log, _, seen) = open(&os, 20).expect("memory");
        assert_eq!((seen, log.reader.bytes_from(0)), (vec![], 0));
        log.append(20, &[batch(20)]).expect("written");
        assert_eq!(open(&os, 20).expect("memory").2, [20]);
    }
}
