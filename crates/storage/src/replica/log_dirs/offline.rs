//! Log directories that failed: which they are, and what may lie in them.
//!
//! A directory goes offline once and comes back with a start that finds it sound. Until then nothing reads or writes it, and a partition that may
//! lie there is neither made anew and empty in another one, nor opened from a folder that it had left: both would lose what was acknowledged.
//!
//! Not here: what becomes of its partitions, and who is told (`directory_failure`).
//! Source: KIP-112, KIP-858; semantics rules 84, 103.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use milena_engine::journal::Key;
use milena_engine::log::LogOptions;
use milena_engine::metadata::DirectoryId;
use milena_engine::types::{Now, PartitionIndex, TopicId};
use milena_node::runtime::io_tracker::Calls;
use milena_support::CollectByInsert;
use milena_support::lock;

use super::future::{Assigned, Name};
use super::log_directory::{Directory, LogDirectories, Opened};
use crate::replica::journal::Journal;

/// A log directory could not be read or written.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", directory.display())]
pub struct DirectoryFailed {
    pub directory: PathBuf,
    pub source: io::Error,
}

impl DirectoryFailed {
    pub(super) fn there_is_none() -> Self {
        Self { directory: PathBuf::new(), source: io::Error::other("there is no log directory") }
    }
}

impl From<DirectoryFailed> for io::Error {
    fn from(failed: DirectoryFailed) -> Self {
        Self::new(failed.source.kind(), failed)
    }
}

/// What becomes of a directory that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// It is offline from now on.
    Offline,
    /// It was so before.
    Known,
    /// There is no going on without it: it is the last one, or holds the metadata log.
    Needed,
}

/// Whose turn it is to write the checkpoints of a directory.
#[derive(Debug, Default)]
pub(super) struct CheckpointTurn {
    taken: Mutex<bool>,
    changed: Condvar,
}

/// The turn, until this is dropped.
pub(super) struct TurnHeld<'a>(&'a CheckpointTurn);

impl CheckpointTurn {
    fn taken(&self) -> MutexGuard<'_, bool> {
        lock(&self.taken)
    }

    /// The directory is offline: who has the turn may hang, and nobody waits for him any more.
    fn give_up(&self) {
        // Taken once, so that whoever looks just now either sees it or is waiting already.
        drop(self.taken());
        self.changed.notify_all();
    }
}

impl Drop for TurnHeld<'_> {
    fn drop(&mut self) {
        *self.0.taken() = false;
        self.0.changed.notify_one();
    }
}

impl Directory {
    /// Waits for the turn to write checkpoints; `None`: the directory is offline.
    pub(super) fn checkpoint_turn(&self) -> Option<TurnHeld<'_>> {
        let CheckpointTurn { changed, .. } = &self.checkpoints;
        let is_held = |taken: &mut bool| *taken && self.is_online();
        let mut taken = changed.wait_while(self.checkpoints.taken(), is_held).unwrap_or_else(PoisonError::into_inner);
        self.is_online().then(|| {
            *taken = true;
            TurnHeld(&self.checkpoints)
        })
    }
}

impl LogDirectories {
    /// Completes when the disk that holds the partition directory `folder` is known to hang.
    pub fn given_up<'a>(&'a self, folder: &Path) -> impl Future<Output = ()> + use<'a> {
        let calls = self.calls_in(folder);
        async move {
            match calls {
                Some(calls) => calls.given_up().await,
                None => std::future::pending().await,
            }
        }
    }

    /// In the order of `log.dirs`.
    pub(super) fn online(&self) -> impl Iterator<Item = &Directory> {
        self.directories.iter().filter(|directory| directory.is_online())
    }

    /// Adds one that could not even be looked at by this start. To be called after [`LogDirectories::open_journals`].
    pub(crate) fn add_offline(&mut self, path: PathBuf, why: String) {
        let directory = Directory::unread(path);
        directory.offline.get_or_init(|| why);
        self.directories.push(directory);
        lock(&self.counts).push(0);
    }

    /// `path` failed, `why` is for people. `metadata`: the directory of the metadata log.
    pub(crate) fn take_offline(&self, path: &Path, metadata: &Path, why: &str) -> Outcome {
        // So that of two that fail at once one is the last.
        let _one_at_a_time = lock(&self.counts);
        let Some(directory) = self.directories.iter().find(|directory| directory.path == path) else { return Outcome::Needed };
        if !directory.is_online() {
            return Outcome::Known;
        }
        if path == metadata || self.online().count() == 1 {
            return Outcome::Needed;
        }
        directory.offline.get_or_init(|| why.to_owned());
        directory.checkpoints.give_up();
        Outcome::Offline
    }

    /// Those that are offline, each with the reason.
    pub fn offline(&self) -> impl Iterator<Item = (&Path, &str)> {
        self.directories.iter().filter_map(|directory| Some((directory.path.as_path(), directory.offline.get()?.as_str())))
    }

    /// Of each directory that is online, the calls that may hang.
    pub fn all_calls(&self) -> Vec<(PathBuf, Arc<Calls>)> {
        self.online().filter_map(|directory| Some((directory.path.clone(), Arc::clone(self.calls(&directory.path)?)))).collect()
    }

    /// Those of the directory in which a partition's `folder` lies.
    pub fn calls_in(&self, folder: &Path) -> Option<&Arc<Calls>> {
        self.calls(folder.parent()?)
    }

    pub fn is_offline(&self, path: &Path) -> bool {
        self.directories.iter().any(|directory| directory.path == path && !directory.is_online())
    }

    /// Whether a clean stop leaves everything in a directory flushed.
    pub(crate) fn is_in_order(&self, path: &Path) -> bool {
        self.online().any(|directory| directory.path == path && !directory.left_as_found.load(Ordering::Acquire))
    }

    /// A partition that may lie in a directory that is offline has a folder in another one: it was moving when the life before ended, and which is
    /// the right one is found out when both are there. Until then the folder is left alone; but its journal will be written over, so what that
    /// holds of the partition goes into the folder.
    pub(crate) fn save(
        &self,
        topic: &str,
        id: TopicId,
        index: PartitionIndex,
        options: LogOptions,
        now: Now,
    ) -> Result<(), DirectoryFailed> {
        lock(&self.held_back).insert((topic.to_owned(), index));
        let (present, _) = self.look_for(topic, id, index)?;
        let holds = |journal: &Arc<Journal>| journal.found(Key { topic: id, partition: index });
        let ours = present.iter().rfind(|(_, known)| **known == Some(id)).and_then(|(place, _)| self.directories.get(*place));
        let Some(directory) = ours else { return Ok(()) };
        directory.left_as_found.store(true, Ordering::Release);
        if directory.journal.as_ref().is_some_and(holds) {
            let Opened { log, files, .. } = self.open(topic, id, index, options, now)?;
            // Nobody syncs it later: it is in no table.
            files.flush(log.unsynced_segments(), || Ok(log.epochs().to_text())).map_err(|error| directory.failed(error))?;
            // It is not served: a topic of its name that is made anew has nothing to do with it.
            self.former().insert((topic.to_owned(), index));
        }
        Ok(())
    }

    /// At start: partitions whose directory was taken out of `log.dirs` begin anew, and not with what they had when they left the one that they were in
    /// before. Its journal may still have that. `listing`: the names in each directory.
    pub(super) fn forget_lost(
        &self,
        assigned: &BTreeMap<Name, Assigned>,
        listing: &[(&Directory, Vec<String>)],
    ) -> Result<(), DirectoryFailed> {
        // One that cannot be looked at may be the one.
        if !self.directories.iter().all(Directory::is_online) {
            return Ok(());
        }
        let is_known = |id| id == DirectoryId::UNASSIGNED || self.directories.iter().any(|directory| directory.id == id);
        let lost = || assigned.iter().filter(|(_, assigned)| !is_known(assigned.directory));
        for (directory, names) in listing {
            let Some(journal) = &directory.journal else { continue };
            // Where it was made anew already, and the metadata could not be told, the checkpoint has it; its folder may have gone with the power.
            let is_here = |name: &Name| directory.recovery_points.contains_key(name) || names.contains(&format!("{}-{}", name.0, name.1));
            let key = |(name, assigned): (&Name, &Assigned)| (name.clone(), Key { topic: assigned.topic, partition: name.1 });
            let gone = lost().map(key).filter(|(name, key)| journal.found(*key) && !is_here(name)).map(|(_, key)| key);
            let gone: BTreeSet<Key> = gone.collect_by_insert();
            if !gone.is_empty() {
                tracing::info!(directory = %directory.path.display(), partitions = gone.len(), "journal_of_lost_partitions");
                journal.leave_out(&gone).map_err(|error| directory.failed(error))?;
            }
        }
        Ok(())
    }

    /// Ids of those that are online, and of those that are not as far as they could be read.
    pub fn ids(&self) -> (Vec<DirectoryId>, Vec<DirectoryId>) {
        let known = self.directories.iter().filter(|directory| directory.id != DirectoryId::UNASSIGNED);
        let (online, offline): (Vec<_>, Vec<_>) = known.partition(|directory| directory.is_online());
        let ids = |directories: Vec<&Directory>| directories.into_iter().map(|directory| directory.id).collect();
        (ids(online), ids(offline))
    }

    /// The directory that a file or folder lies in.
    pub(crate) fn directory_of(&self, path: &Path) -> Option<&Path> {
        self.paths().find(|directory| path.starts_with(directory))
    }

    /// Whether a partition that is not new may lie in a directory that is offline. `registered`: where the metadata have it.
    pub(crate) fn may_be_offline(
        &self,
        topic: &str,
        id: TopicId,
        index: PartitionIndex,
        registered: DirectoryId,
    ) -> Result<bool, DirectoryFailed> {
        if self.directories.iter().all(Directory::is_online) {
            return Ok(false);
        }
        if registered == DirectoryId::UNASSIGNED {
            // It was made a moment before the end of the life before.
            return self.look_for(topic, id, index).map(|(_, found)| found.is_none());
        }
        let of_copy = || lock(&self.originals_offline).contains(&(topic.to_owned(), index));
        if !self.online().any(|directory| directory.id == registered) || of_copy() {
            return Ok(true);
        }
        // A move that has not arrived is registered where it goes, and its records lie where it came from. A journal there may still have what the
        // partition had when it left there once.
        let (present, found) = self.look_for(topic, id, index)?;
        let is_moving = lock(&self.found).contains_key(&(topic.to_owned(), index));
        let has_original = || present.values().any(|known| known.is_none_or(|known| known == id));
        Ok(if is_moving { !has_original() } else { found.is_none() })
    }
}

#[cfg(test)]
mod tests {
    use milena_engine::journal::frame;
    use milena_engine::types::{Monotonic, Offset, Timestamp};
    use milena_os::Os;
    use milena_os::disk::sim::{Crash, Faults, SimDisk};
    use milena_os::disk::{Disk, OpenOptions};

    use super::super::future::future_name;
    use super::*;

    /// `/a` and `/b`, with nothing in them.
    fn two(disk: &Disk) -> ([PathBuf; 2], LogDirectories) {
        let paths = ["/a", "/b"].map(PathBuf::from);
        paths.iter().for_each(|path| disk.create_dir_all(path).expect("a sound disk"));
        let directories = LogDirectories::load(disk.clone(), paths.clone().map(|path| (path, false))).expect("a sound disk");
        (paths, directories)
    }

    /// It was in `/b` once, moved to `/a`, and was on its way back: what the journal has is older than what lies in `/a`.
    #[test]
    fn an_original_that_is_offline_is_not_made_anew_from_an_old_journal() {
        let (topic, index, registered) = (TopicId([7; 16]), PartitionIndex(0), DirectoryId([2; 16]));
        let os = Os::in_memory();
        let (paths, mut directories) = two(&os.disk);
        let batch = crate::maintenance::fixture::batch_of(Default::default(), 0, b"old");
        let length = u32::try_from(batch.len()).expect("short");
        let mut journal = [&[0; frame::HEAD][..], &frame::entry_head(Key { topic, partition: index }, length), &batch].concat();
        frame::seal(&mut journal, 1, registered.0, 1).expect("short");
        journal.resize(4096, 0);
        let file = os.disk.open(Path::new("/b/milena-journal.0"), OpenOptions::REPLACE).expect("a sound disk");
        file.write_all_at(0, &journal).expect("a sound disk");
        directories.open_journals(&os, [[1; 16], registered.0], 1 << 20).expect("a sound disk");
        directories.make_future(&paths[0], "t-0", topic).expect("a sound disk");
        directories.make_future(&paths[1], &future_name("t", index, [5; 16]).expect("short"), topic).expect("a sound disk");
        let assigned = Assigned { topic, directory: registered };
        directories.tidy(&BTreeMap::from([(("t".to_owned(), index), assigned)])).expect("a sound disk");
        let may_be_offline = || directories.may_be_offline("t", topic, index, registered).expect("a sound disk");
        assert!(!may_be_offline());
        assert!(directories.look_for("t", topic, index).expect("a sound disk").1.is_some());
        assert_eq!(directories.take_offline(&paths[0], &paths[1], "it fails"), Outcome::Offline);
        assert!(may_be_offline());
    }

    /// Four frames in two files, each with a batch of either topic.
    fn write_journal(disk: &Disk, id: [u8; 16], topics: [TopicId; 2]) {
        disk.create_dir_all(Path::new("/a")).expect("a sound disk");
        for number in 0..2 {
            let path = format!("/a/milena-journal.{number}");
            let file = disk.open(Path::new(&path), OpenOptions::REPLACE).expect("a sound disk");
            for nth in 0..2 {
                let offset: u64 = number * 2 + nth;
                let mut batch = crate::maintenance::fixture::batch_of(Default::default(), 0, b"x");
                batch[..8].copy_from_slice(&offset.to_be_bytes());
                let length = u32::try_from(batch.len()).expect("short");
                let entry = |topic| [&frame::entry_head(Key { topic, partition: PartitionIndex(0) }, length), &batch[..]].concat();
                let mut bytes = [vec![0; frame::HEAD], topics.map(entry).concat()].concat();
                frame::seal(&mut bytes, offset + 1, id, 2).expect("short");
                bytes.resize(4096, 0);
                file.write_all_at(nth * 4096, &bytes).expect("a sound disk");
            }
            file.sync_all().expect("a sound disk");
        }
        ["/", "/a"].iter().for_each(|path| disk.sync_dir(Path::new(path)).expect("a sound disk"));
    }

    /// Wherever the power goes meanwhile.
    #[test]
    fn a_journal_forgets_what_is_lost_and_nothing_else() {
        const ID: [u8; 16] = [1; 16];
        let (kept, lost) = (TopicId([7; 16]), TopicId([8; 16]));
        let name = |topic: &str| (topic.to_owned(), PartitionIndex(0));
        let assigned = BTreeMap::from([
            (name("kept"), Assigned { topic: kept, directory: DirectoryId(ID) }),
            (name("lost"), Assigned { topic: lost, directory: DirectoryId([2; 16]) }),
        ]);
        for seed in 0..10 {
            for operations in 1.. {
                let sim = SimDisk::new(seed, Faults::WRITE_BACK);
                let os = Os { disk: Disk::Sim(Arc::clone(&sim)), ..Os::in_memory() };
                write_journal(&os.disk, ID, [kept, lost]);
                let start = || {
                    let mut directories = LogDirectories::load(os.disk.clone(), [("/a".into(), false)]).expect("a sound disk");
                    directories.open_journals(&os, [ID], 1 << 20).expect("a sound disk");
                    directories
                };
                let directories = start();
                sim.power_off_after(operations);
                let is_done = directories.tidy(&assigned).is_ok();
                sim.crash(Crash::Power);
                let directories = start();
                let holds = |topic| directories.journals().any(|journal| journal.found(Key { topic, partition: PartitionIndex(0) }));
                assert!(!is_done || !holds(lost), "seed {seed}, {operations} operations");
                directories.tidy(&assigned).expect("a sound disk");
                assert!(!holds(lost), "seed {seed}, {operations} operations");
                let now = Now { wall: Timestamp(0), monotonic: Monotonic::default() };
                let opened = directories.open("kept", kept, PartitionIndex(0), LogOptions::DEFAULT, now).expect("nothing is missing");
                assert_eq!(opened.log.end(), Offset(4), "seed {seed}, {operations} operations");
                if is_done {
                    break;
                }
            }
        }
    }

    /// A journal frees its files with that, and everybody in its directory waits for it.
    #[test]
    fn the_checkpoints_of_one_directory_do_not_wait_for_another_disk() {
        let (paths, directories) = two(&Disk::Sim(SimDisk::new(1, Faults::NONE)));
        let hangs = directories.directories[0].checkpoint_turn().expect("online");
        let mut asked = Vec::new();
        let written = directories.write_checkpoints(&paths[1], |path| {
            asked.push(path.to_owned());
            Vec::new()
        });
        drop(hangs);
        assert!(written.is_ok());
        assert_eq!(asked, [paths[1].clone()]);
    }

    /// Who writes the checkpoints of all directories must not wait for ever for one whose disk hangs.
    #[test]
    fn nobody_waits_for_a_turn_in_a_directory_that_is_offline() {
        let (paths, directories) = two(&Disk::Sim(SimDisk::new(1, Faults::NONE)));
        let hangs = directories.directories[0].checkpoint_turn().expect("online");
        std::thread::scope(|scope| {
            let (begun, begins) = std::sync::mpsc::channel();
            let directories = &directories;
            let writer = scope.spawn(move || {
                begun.send(()).expect("somebody waits");
                let mut asked = Vec::new();
                let written = directories.write_log_starts(|path| {
                    asked.push(path.to_owned());
                    Vec::new()
                });
                (written.is_ok(), asked)
            });
            begins.recv().expect("it begins");
            assert_eq!(directories.take_offline(&paths[0], &paths[1], "it hangs"), Outcome::Offline);
            assert_eq!(writer.join().expect("no panic"), (true, vec![paths[1].clone()]));
        });
        drop(hangs);
        assert_eq!(directories.take_offline(&paths[0], &paths[1], "again"), Outcome::Known);
        assert_eq!(directories.take_offline(&paths[1], &paths[0], "the last one"), Outcome::Needed);
    }
}
