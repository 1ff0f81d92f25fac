//! Reads and writes a partition directory's list of closed segments (`engine/log/manifest`).

use std::convert::Infallible;
use std::io;
use std::path::Path;

use milena_engine::log::FileKind;
use milena_engine::log::manifest::{self, MANIFEST};
use milena_engine::log::marks::Suspect;
use milena_engine::log::recover::Expected;
use milena_engine::types::Offset;
use milena_os::disk::Disk;
use milena_protocol::hash::crc32c;
use milena_support::lock;

use super::PartitionFiles;
use super::partition_files::Names;

impl PartitionFiles {
    /// Durably writes the manifest if it has changed. `contents` is called while no segment is being renamed; an error from it skips the write.
    pub fn write_manifest<E>(&self, contents: impl FnOnce() -> Result<Option<Vec<u8>>, E>) -> io::Result<()> {
        let names = lock(&self.names);
        let (Names::Ours, Ok(contents)) = (*names, contents()) else { return Ok(()) };
        let (disk, path) = (self.disk(), self.folder().join(MANIFEST));
        let crc = contents.as_deref().map(crc32c);
        let compacted_to = contents.as_deref().map_or(Offset::ZERO, manifest::cleaned_to);
        // The CRC is known only while the file is known to have it.
        let stored = self.swap_manifest_crc(None);
        match contents {
            None if stored == Some(0) => {}
            None => remove(disk, self.folder())?,
            Some(_) if stored.or_else(|| disk.read(&path).ok().map(|stored| crc32c(&stored))) == crc => {}
            Some(bytes) => disk.write_atomically(&path, &bytes)?,
        }
        self.swap_manifest_crc(Some(crc.unwrap_or(0)));
        self.note_compacted_to(compacted_to);
        Ok(())
    }

    /// The end of compaction that the manifest on the disk is known to have.
    pub fn compacted_to(&self) -> Offset {
        self.open().compacted_to
    }

    pub fn note_compacted_to(&self, offset: Offset) {
        self.open().compacted_to = offset;
    }

    /// Durably takes over the manifest of `original`, whose segments were copied here.
    pub fn copy_manifest(&self, original: &Self) -> io::Result<()> {
        self.write_manifest(|| Ok::<_, Infallible>(original.disk().read(&original.folder().join(MANIFEST)).ok()))
    }
}

/// Durably takes the segments that start in `bases` out of the manifest in `folder`.
pub(super) fn retract(disk: &Disk, folder: &Path, bases: std::ops::RangeInclusive<Offset>) -> io::Result<()> {
    let path = folder.join(MANIFEST);
    match disk.read(&path).ok().and_then(|bytes| manifest::without(&bytes, bases)) {
        Some(bytes) => disk.write_atomically(&path, &bytes),
        None => remove(disk, folder),
    }
}

/// The offset up to which the segments in `folder` are known to be compacted. `None` if the manifest is corrupt or unreadable.
pub fn cleaned_to(disk: &Disk, folder: &Path) -> Option<Offset> {
    match disk.read(&folder.join(MANIFEST)) {
        Ok(bytes) => manifest::is_intact(&bytes).then(|| manifest::cleaned_to(&bytes)),
        Err(error) => (error.kind() == io::ErrorKind::NotFound).then_some(Offset::ZERO),
    }
}

/// Durably removes the manifest in `folder`, if there is one.
fn remove(disk: &Disk, folder: &Path) -> io::Result<()> {
    match disk.remove_file(&folder.join(MANIFEST)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| disk.sync_dir(folder)),
    }
}

/// Adds the manifest in `folder` to `expected`, and schedules a replay of each segment whose `.txnindex` differs from it.
pub(super) fn load(disk: &Disk, folder: &Path, cleaned_to: Option<Offset>, expected: &mut Expected) -> io::Result<()> {
    // Without marks, another program may have changed the segments since the manifest was written.
    let Some(marks) = &mut expected.marks else { return remove(disk, folder) };
    expected.segments = manifest::parse(&disk.read(&folder.join(MANIFEST))?, cleaned_to);
    let start = marks.start;
    for listed in expected.segments.iter().filter(|listed| listed.aborts_crc != 0 && listed.base >= start) {
        match disk.read(&folder.join(FileKind::TxnIndex.name(listed.base))) {
            Ok(index) if crc32c(&index) != listed.aborts_crc => marks.suspects.push(Suspect::to_replay(listed.base)),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            // Recovery notices a missing file.
            Ok(_) | Err(_) => {}
        }
    }
    Ok(())
}
