//! Opening a partition's folder: performs the steps of the engine's recovery.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use milena_engine::log::checkpoint::LEADER_EPOCHS;
use milena_engine::log::manifest::MANIFEST;
use milena_engine::log::marks::Suspect;
use milena_engine::log::producers::ABORTED_ENTRY;
use milena_engine::log::recover::{Expected, Findings};
use milena_engine::log::{AbortedTransaction, FileKind, Folder, FolderFile, LogOptions, Recovered, Recovery, ResumePoint, Step};
use milena_engine::types::{Now, Offset, Timestamp};
use milena_os::disk::{Disk, File, OpenOptions};

use super::names::PARTITION_METADATA;
use super::scanning::{read_past_bad_sectors, read_up_to_end};

/// What the directory's checkpoints say of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Marks {
    /// The directory was stopped cleanly.
    pub clean: bool,
    pub recovery_point: Offset,
    pub log_start: Option<Offset>,
    /// Where the last compaction ended.
    pub cleaned_to: Option<Offset>,
    /// Where the recovery of the active segment may begin.
    pub resume: Option<Arc<ResumePoint>>,
}

/// Opens the log in `folder`, which must be there; it may be empty. Blocks for as long as reading takes.
///
/// Errors: the disk's. What was done until then may be done again.
pub fn recover(disk: &Disk, folder: &Path, marks: Marks, options: LogOptions, now: Now) -> io::Result<Recovered> {
    recover_expecting(disk, folder, (marks, Expected::default()), options, now).map(|(recovered, _)| recovered)
}

/// As [`recover`], and compares the files with what they are expected to hold.
pub fn recover_expecting(
    disk: &Disk,
    folder: &Path,
    (marks, mut expected): (Marks, Expected),
    options: LogOptions,
    now: Now,
) -> io::Result<(Recovered, Findings)> {
    let mut files = Vec::new();
    for name in disk.read_dir(folder)? {
        let found = match disk.metadata(&folder.join(&name)) {
            // After a truncation, the cleaner or retention may still be deleting their temporary files.
            Err(error) if error.kind() == io::ErrorKind::NotFound && [".cleaned", ".deleted"].iter().any(|end| name.ends_with(end)) => {
                continue;
            }
            found => found?,
        };
        if !found.is_dir {
            files.push(FolderFile { name, size: found.len, modified: Timestamp(found.modified_ms) });
        }
    }
    let epochs = match files.iter().any(|file| file.name == LEADER_EPOCHS) {
        true => Some(disk.read(&folder.join(LEADER_EPOCHS))?),
        false => None,
    };
    if !marks.clean && files.iter().any(|file| file.name == PARTITION_METADATA) {
        perform(disk, folder, Step::WriteAgain { file: PARTITION_METADATA.to_owned(), position: 0 })?;
    }
    if files.iter().any(|file| file.name == MANIFEST) {
        super::manifest::load(disk, folder, marks.cleaned_to, &mut expected)?;
    }
    if let Some(promised) = &mut expected.marks {
        // Compaction removes entries together with their records.
        let last_abort = promised.last_abort.filter(|offset| Some(*offset) >= marks.cleaned_to);
        let lacking = last_abort.map(|offset| segment_lacking_abort(disk, folder, &files, offset)).transpose()?;
        promised.suspects.extend(lacking.flatten().map(Suspect::to_replay));
    }
    let damaged = expected.marks.iter().flat_map(|marks| &marks.suspects).map(|suspect| FileKind::Log.name(suspect.segment)).collect();
    let Marks { clean, recovery_point, log_start, cleaned_to, resume } = marks;
    let facts = Folder { files, epochs, clean, recovery_point, log_start, cleaned_to, resume };
    let mut recovery = Recovery::new(facts, options, now).expecting(expected);
    let mut reader = Reader { disk, folder, damaged, open: BTreeMap::new(), bytes: Vec::new() };
    loop {
        match recovery.next() {
            Step::Read { file, position, length } => recovery.on_bytes(reader.read(file, position, length)?),
            Step::Done => break,
            step @ (Step::Write { .. }
            | Step::WriteFrom { .. }
            | Step::WriteAgain { .. }
            | Step::Truncate { .. }
            | Step::Remove { .. }
            | Step::Rename { .. }
            | Step::SyncNames) => {
                reader.open.clear();
                perform(disk, folder, step)?;
            }
        }
    }
    Ok(recovery.finish_with_findings())
}

/// The segment with the abort marker at `offset`, if its `.txnindex` does not list that marker.
fn segment_lacking_abort(disk: &Disk, folder: &Path, files: &[FolderFile], offset: Offset) -> io::Result<Option<Offset>> {
    let names = files.iter().filter_map(|file| FileKind::of_name(&file.name));
    let Some(base) = names.filter(|(kind, base)| *kind == FileKind::Log && *base <= offset).map(|(_, base)| base).max() else {
        return Ok(None);
    };
    let index = match disk.read(&folder.join(FileKind::TxnIndex.name(base))) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read?,
    };
    let mut entries = index.as_chunks::<ABORTED_ENTRY>().0.iter().filter_map(|entry| AbortedTransaction::from_bytes(entry));
    Ok(entries.all(|aborted| aborted.last_offset != offset).then_some(base))
}

fn perform(disk: &Disk, folder: &Path, step: Step) -> io::Result<()> {
    match step {
        // Whole or not at all: what a power loss makes of a file that is written in place may look like an index.
        Step::Write { file, bytes, sync: true } => disk.write_atomically(&folder.join(file), &bytes),
        Step::Write { file, bytes, sync: false } => write_over(disk, &folder.join(file), &bytes)?.write_again(0, bytes.len() as u64),
        Step::WriteFrom { file, position, bytes, sync } => {
            let file = disk.open(&folder.join(file), OpenOptions::CREATE)?;
            file.write_all_at(position, &bytes)?;
            let end = position + bytes.len() as u64;
            if file.len()? > end {
                file.set_len(end)?;
            }
            // The life before may have met a disk error here: its pages are not made whole by writing over them.
            file.write_again(position, bytes.len() as u64)?;
            if sync { file.sync_data() } else { Ok(()) }
        }
        Step::WriteAgain { file, position } => {
            let file = disk.open(&folder.join(file), OpenOptions::READ_WRITE)?;
            file.write_again(position, file.len()?.saturating_sub(position))
        }
        Step::Truncate { file, size } => {
            let file = disk.open(&folder.join(file), OpenOptions::READ_WRITE)?;
            file.set_len(size)?;
            file.sync_all()
        }
        Step::Remove { file } => match disk.remove_file(&folder.join(file)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        },
        Step::Rename { from, to } => disk.rename(&folder.join(from), &folder.join(to)),
        Step::SyncNames => disk.sync_dir(folder),
        Step::Read { .. } | Step::Done => Ok(()),
    }
}

/// Makes a file hold exactly these bytes; a crash may leave any mixture of them and what was there. File systems begin to write a file back
/// that was emptied, filled and closed (ext4 does, `auto_da_alloc`): for thousands of them that takes minutes.
pub(super) fn write_over(disk: &Disk, path: &Path, bytes: &[u8]) -> io::Result<File> {
    let file = disk.open(path, OpenOptions::CREATE)?;
    file.write_all_at(0, bytes)?;
    let length = bytes.len() as u64;
    if file.len()? > length {
        file.set_len(length)?;
    }
    Ok(file)
}

/// Reads pieces of one file after another; the file that was read last stays open.
struct Reader<'a> {
    disk: &'a Disk,
    folder: &'a Path,
    /// Files that are known to be damaged, in which a read error is a bad sector.
    damaged: Vec<String>,
    open: BTreeMap<String, File>,
    bytes: Vec<u8>,
}

impl Reader<'_> {
    fn read(&mut self, name: String, position: u64, length: usize) -> io::Result<&[u8]> {
        if !self.open.contains_key(&name) {
            self.open.clear();
            let file = self.disk.open(&self.folder.join(&name), OpenOptions::READ)?;
            self.open.insert(name.clone(), file);
        }
        let Some(file) = self.open.get(&name) else { return Ok(&[]) };
        self.bytes.resize(length, 0);
        let filled = match self.damaged.contains(&name) {
            true => read_past_bad_sectors(self.disk, self.folder, file, position, &mut self.bytes)?,
            false => read_up_to_end(file, position, &mut self.bytes)?,
        };
        Ok(&self.bytes[..filled])
    }
}

#[cfg(test)]
mod tests {
    use milena_engine::log::FileKind;
    use milena_os::disk::sim::{Crash, Faults, SimDisk};
    use milena_protocol::batch::{BatchBuilder, BatchOptions};

    use super::*;
    use crate::log::PartitionFiles;

    /// The half entry that a dead process had left came back under the new length, and was believed.
    #[test]
    fn a_synced_index_is_written_whole_or_not_at_all() {
        for seed in 0..300 {
            let sim = SimDisk::new(seed, Faults::WRITE_BACK);
            let disk = Disk::Sim(Arc::clone(&sim));
            let folder = Path::new("/t-0");
            disk.create_dir_all(folder).expect("a sound disk");
            disk.sync_dir(Path::new("/")).expect("a sound disk");
            disk.write_atomically(&folder.join("index"), &[7; 11]).expect("a sound disk");
            sim.power_off_after(1 + seed % 6);
            // Cut short or not.
            let _ = perform(&disk, folder, Step::Write { file: "index".to_owned(), bytes: vec![9; 12], sync: true });
            sim.crash(Crash::Power);
            let found = disk.read(&folder.join("index")).expect("it was there before");
            assert!(found == [7; 11] || found == [9; 12], "seed {seed}: {found:?}");
        }
    }

    /// The kernel tells of a failed write-back when somebody syncs the file, be it another process. A start after a disk error ended at the first sync
    /// of each log.
    #[test]
    fn an_error_of_the_life_before_is_not_told_again() {
        let sim = SimDisk::new(1, Faults::NONE);
        let (disk, folder) = (Disk::Sim(Arc::clone(&sim)), Path::new("/t-0"));
        disk.create_dir_all(folder).expect("a sound disk");
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(0, None, Some(&[7; 9000]), &[]).expect("fits");
        let batch = builder.build();
        let files = [(FileKind::Log, &batch[..]), (FileKind::Index, &[1; 8]), (FileKind::TimeIndex, &[1; 12])];
        for (kind, bytes) in files {
            write_over(&disk, &folder.join(kind.name(Offset::ZERO)), bytes).expect("a sound disk");
        }
        write_over(&disk, &folder.join(PARTITION_METADATA), b"version: 0\n").expect("a sound disk");
        for name in disk.read_dir(folder).expect("a sound disk") {
            sim.fail_write_back(&folder.join(name));
        }
        sim.crash(Crash::Process);
        let recovered = recover(&disk, folder, Marks::default(), LogOptions::DEFAULT, Now::default()).expect("a sound disk");
        let files = PartitionFiles::new(disk.clone(), folder.to_owned(), Offset::ZERO);
        files.sync(recovered.log.unsynced_segments()).expect("what it is about was written again");
        sim.crash(Crash::Power);
        assert_eq!(disk.read(&folder.join(FileKind::Log.name(Offset::ZERO))).expect("synced"), batch);
    }
}
