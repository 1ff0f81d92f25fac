//! The log directories of a broker: where partitions' folders are, where a new one goes, and the checkpoints over all of them.
//!
//! ```text
//! DIRECTORY/TOPIC-PARTITION/                    a partition (see partition_files)
//! DIRECTORY/TOPIC-PARTITION.32HEX-future/       one that is to take the place of a partition in another directory (see future)
//! DIRECTORY/TOPIC-PARTITION.32HEX-delete/       one on its way out; removed at the next start if it is still there
//! DIRECTORY/TOPIC-PARTITION.32HEX-stray/        one that belongs to no topic any more; kept for a person to look at
//! DIRECTORY/recovery-point-offset-checkpoint    up to where each partition is synced
//! DIRECTORY/log-start-offset-checkpoint         log starts that are not 0
//! DIRECTORY/replication-offset-checkpoint       high watermarks
//! DIRECTORY/cleaner-offset-checkpoint           up to where each compacted partition was compacted
//! DIRECTORY/milena-resume-points                where recovery may begin inside a segment (engine/log/resume)
//! DIRECTORY/milena-journal-fences               journal entries that must not be replayed (engine/journal/fences)
//! DIRECTORY/milena-log-marks, -synced-ends      what each log must contain (engine/log/marks)
//! DIRECTORY/milena-copied-compaction            which logs were copied compacted (engine/log/marks)
//! DIRECTORY/milena-page-cache-logs              which logs acknowledge without an fsync (engine/log/marks)
//! DIRECTORY/milena-closed-logs                  what a clean stop knows of its partitions (engine/log/closed)
//! ```
//!
//! A directory that fails is offline until the next start: nothing here reads or writes it any more, and what may lie in it is not made anew
//! elsewhere (`offline`).
//!
//! Not here: locks, `meta.properties` and the mark of a clean stop (`lifecycle`); when checkpoints are due (`retention`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use milena_engine::journal::Key;
use milena_engine::journal::gathering::Urgency;
use milena_engine::log::checkpoint::{CLEANED, HIGH_WATERMARKS, LOG_STARTS, Offsets, RECOVERY_POINTS, offsets_text, parse_offsets};
use milena_engine::log::closed::{self, CLOSED_LOGS, ClosedLogs};
use milena_engine::log::marks::LogMarks;
use milena_engine::log::own_file::OwnFileError;
use milena_engine::log::recover::{Expected, Findings};
use milena_engine::log::resume::{self, RESUME_POINTS, ResumePoints};
use milena_engine::log::{ClosedLog, Durability, Effects, FileKind, Log, LogOptions, Recovered, ResumePoint};
use milena_engine::metadata::DirectoryId;
use milena_engine::planted::Planted;
use milena_engine::repairs::{Repair, Repairs};
use milena_engine::replica::integrity::Integrity;
use milena_engine::types::{Now, Offset, PartitionIndex, TopicId};
use milena_node::log::closing::{Left, TOGETHER_FROM, make_durable as make_left_durable, stamp_of};
use milena_node::log::names::{PARTITION_METADATA, partition_of, topic_of};
use milena_node::log::recovery::{Marks, recover_expecting};
use milena_node::log::{OpenFiles, PartitionFiles, manifest};
use milena_node::runtime::io_tracker::{Calls, UnderWay};
use milena_os::Os;
use milena_os::disk::{Disk, FileSystem, OpenOptions};
use milena_protocol::Uuid;
use milena_support::{CollectByInsert, lock};

use super::checking::Replication;
use super::future::{Assigned, Found, Name};
use super::marks::MarkFiles;
use super::offline::{CheckpointTurn, DirectoryFailed};
use super::restoring::Restoring;
use super::resume_file::ResumeFile;
use crate::replica::journal::Journal;

/// Resume points that are taken out of their file one by one.
const CONTRADICTED_MAX: u32 = 16;

/// A partition's log as it was found or made.
#[derive(Debug)]
pub struct Opened {
    pub log: Log,
    pub files: PartitionFiles,
    /// Where the last compaction ended.
    pub cleaned_to: Option<Offset>,
    /// The recovery point that the directory's checkpoint says.
    pub checkpointed: Offset,
    /// Bytes of log that recovery read to be sure of them.
    pub scanned_bytes: u64,
    /// Where the recovery began, if not at the beginning of a segment.
    pub resume: Option<Arc<ResumePoint>>,
    /// With `durability=power-safe`.
    pub journal: Option<Arc<Journal>>,
}

/// Where one partition stands, for the checkpoints of its directory.
#[derive(Debug, Clone)]
pub struct Standing {
    /// The partition's folder.
    pub folder: PathBuf,
    pub topic: String,
    pub index: PartitionIndex,
    pub recovery_point: Offset,
    pub high_watermark: Offset,
    /// Written unless it is 0. Kafka leaves out what is the base of the first segment; here it must be on disk before segments are
    /// retired, because a power loss may take back the removal of an older one and not that of a newer one.
    pub log_start: Offset,
    /// Where the last compaction ended; `None`: there was none.
    pub cleaned_to: Option<Offset>,
    /// Where its next recovery may begin inside a segment, and whose that is.
    pub resume: Option<(TopicId, Arc<ResumePoint>)>,
}

#[derive(Debug)]
pub(super) struct Directory {
    pub(super) path: PathBuf,
    /// Of its `meta.properties`; known with the journals.
    pub(super) id: DirectoryId,
    clean: bool,
    pub(super) recovery_points: Offsets,
    cleaned: Offsets,
    pub(super) log_starts: Offsets,
    /// Of the partitions that have not been opened yet.
    pub(super) high_watermarks: Mutex<Offsets>,
    /// What the last checkpoint of high watermarks holds.
    listed_high_watermarks: Mutex<Offsets>,
    /// What this process last wrote to the checkpoint of log starts.
    listed_log_starts: Mutex<Option<Offsets>>,
    /// Of the partitions that have not been opened yet.
    resume_points: Mutex<ResumePoints>,
    resume_file: ResumeFile,
    /// How many of the resume points were contradicted.
    contradicted: AtomicU32,
    /// Partitions that are not opened yet, and need not be looked into if they look like this.
    closed: Mutex<ClosedLogs>,
    pub(super) marks: MarkFiles,
    /// For one sync of everything; `None`: it is not to be relied upon.
    file_system: Option<FileSystem>,
    /// Opened by [`LogDirectories::open_journals`].
    pub(super) journal: Option<Arc<Journal>>,
    /// Those that may hang; known with the journals.
    calls: Option<Arc<Calls>>,
    /// One at a time writes checkpoints: each is a whole file.
    pub(super) checkpoints: CheckpointTurn,
    /// Why it is not used any more.
    pub(super) offline: OnceLock<String>,
    /// A partition in it was recovered and not opened for service: no stop puts it in order.
    pub(super) left_as_found: AtomicBool,
    /// The folder of a deleted partition has another name, and the power may still take that back.
    has_retired: AtomicBool,
}

impl Directory {
    fn load(disk: &Disk, path: PathBuf, clean: bool) -> io::Result<Self> {
        if !clean {
            // A process that was killed may have left a checkpoint in place whose name the disk does not have yet. Whoever is told of a log start
            // from now on must find it after a power loss, too.
            disk.sync_dir(&path)?;
        }
        let recovery_points = read_offsets(disk, &path.join(RECOVERY_POINTS))?.unwrap_or_default();
        let cleaned = read_offsets(disk, &path.join(CLEANED))?.unwrap_or_default();
        let starts = path.join(LOG_STARTS);
        let marks = MarkFiles::load(disk, &path)?;
        let log_starts = read_offsets(disk, &starts)?.or_else(|error| {
            if !marks.was_found {
                let message = format!("{}: {error}; deleted records would reappear", starts.display());
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
            tracing::warn!(path = %starts.display(), %error, "log_starts_taken_from_marks");
            Ok(Offsets::new())
        })?;
        // What a clean stop left needs no recovery, and who has written here since would not know of them.
        let resume_points = if clean {
            ResumeFile::default().remove(disk, &path)?;
            ResumePoints::new()
        } else {
            read_own(disk, &path.join(RESUME_POINTS), resume::parse)?
        };
        let closed = Mutex::new(read_own(disk, &path.join(CLOSED_LOGS), closed::parse)?);
        let file_system = disk.file_system(&path)?;
        let high_watermarks = Mutex::new(read_offsets(disk, &path.join(HIGH_WATERMARKS))?.unwrap_or_default());
        Ok(Self {
            clean,
            recovery_points,
            cleaned,
            log_starts,
            high_watermarks,
            listed_high_watermarks: Mutex::default(),
            listed_log_starts: Mutex::default(),
            resume_points: Mutex::new(resume_points),
            closed,
            marks,
            file_system,
            ..Self::unread(path)
        })
    }

    /// The topic that a partition's folder is of, as far as it tells; `None`: there is no such folder. `id`: the topic that is asked for. A folder that
    /// looks as its topic's clean stop has left it is not looked into.
    fn look_at(&self, disk: &Disk, folder: &Path, id: TopicId, index: PartitionIndex) -> io::Result<Option<Option<TopicId>>> {
        let known = self.closed().get(&(id, index)).map(|closed| (closed.active(), closed.stamp));
        if let Some((active, stamp)) = known {
            match stamp_of(disk, folder, active) {
                Ok(found) if found == stamp || Planted::TrustClosedLog.is_on() => return Ok(Some(Some(id))),
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                Ok(_) | Err(_) => _ = self.closed().remove(&(id, index)),
            }
        }
        if disk.exists(folder)? { topic_of(disk, folder).map(Some) } else { Ok(None) }
    }

    fn resume_points(&self) -> MutexGuard<'_, ResumePoints> {
        lock(&self.resume_points)
    }

    fn closed(&self) -> MutexGuard<'_, ClosedLogs> {
        lock(&self.closed)
    }

    /// What the file of resume points says of one partition is not so, and no later start may believe it. The others keep theirs: it may be all
    /// that knows their producers. Where most are wrong the folder is not what the file tells of, and the file goes.
    fn forget_resume_point(&self, disk: &Disk, key: &(TopicId, PartitionIndex)) -> io::Result<()> {
        let _one_at_a_time = self.checkpoint_turn();
        if self.contradicted.fetch_add(1, Ordering::Relaxed) < CONTRADICTED_MAX {
            let mut points = read_own(disk, &self.path.join(RESUME_POINTS), resume::parse)?;
            points.remove(key);
            return self.resume_file.replace(disk, &self.path, &points);
        }
        self.resume_file.remove(disk, &self.path)?;
        disk.sync_dir(&self.path)
    }

    /// One of which nothing is known but its name.
    pub(super) fn unread(path: PathBuf) -> Self {
        Self {
            listed_high_watermarks: Mutex::default(),
            listed_log_starts: Mutex::default(),
            path,
            id: DirectoryId::UNASSIGNED,
            clean: false,
            recovery_points: Offsets::new(),
            cleaned: Offsets::new(),
            log_starts: Offsets::new(),
            high_watermarks: Mutex::default(),
            resume_points: Mutex::default(),
            resume_file: ResumeFile::default(),
            contradicted: AtomicU32::new(0),
            closed: Mutex::default(),
            marks: MarkFiles::default(),
            file_system: None,
            journal: None,
            calls: None,
            checkpoints: CheckpointTurn::default(),
            offline: OnceLock::new(),
            left_as_found: AtomicBool::new(false),
            has_retired: AtomicBool::new(false),
        }
    }

    pub(super) fn is_online(&self) -> bool {
        self.offline.get().is_none()
    }

    pub(super) fn failed(&self, source: io::Error) -> DirectoryFailed {
        DirectoryFailed { directory: self.path.clone(), source }
    }
}

/// Where a partition is to be opened.
struct Placed<'a> {
    directory: &'a Directory,
    /// `None`: its folder is to be made. Else the topic that the folder is of, as far as it tells.
    known: Option<Option<TopicId>>,
}

impl Placed<'_> {
    fn belongs_to(&self, id: TopicId) -> bool {
        self.known.is_some_and(|known| known.is_none_or(|known| known == id))
    }
}

/// Folders with one partition's name, by the place of their directory: the topic that each is of, as far as it tells.
pub(super) type Present = BTreeMap<usize, Option<TopicId>>;

/// All log directories.
#[derive(Debug)]
pub struct LogDirectories {
    pub(super) disk: Disk,
    pub(super) directories: Vec<Directory>,
    /// Partitions opened in each, to place the next one where the fewest are.
    pub(super) counts: Mutex<Vec<usize>>,
    /// Paths of those that take no new partitions, unless all are such.
    cordoned: Mutex<Vec<PathBuf>>,
    /// Likewise, because they refuse writes.
    full: Mutex<BTreeSet<PathBuf>>,
    pub(super) restoring: Restoring,
    /// Where partitions that are not here yet are to be made; kept in memory only, as in Kafka.
    pub(super) preferred: Mutex<BTreeMap<Name, PathBuf>>,
    /// Names that the checkpoints may still speak of, and that no partition here has any more.
    former: Mutex<BTreeSet<Name>>,
    /// Moves that an earlier life has begun.
    pub(super) found: Mutex<BTreeMap<Name, Found>>,
    /// Partitions of which only a copy is here: what it was made from lies in a directory that is offline.
    pub(super) originals_offline: Mutex<BTreeSet<Name>>,
    /// Partitions that are here and are not served, because they may lie in a directory that is offline: what the checkpoints say of them stays.
    pub(super) held_back: Mutex<BTreeSet<Name>>,
    open_files: Arc<OpenFiles>,
    /// What was done to the partitions that were found.
    repairs: Mutex<Repairs>,
}

impl LogDirectories {
    /// `directories`: path, and whether it was stopped cleanly. Their checkpoints are read; a damaged one is like none, which costs
    /// recovery time only. Corrupt log starts are an error unless the marks have them, because deleted records would return. A directory that
    /// cannot be read is offline, as long as another one can.
    pub fn load(disk: Disk, directories: impl IntoIterator<Item = (PathBuf, bool)>) -> io::Result<Self> {
        let mut loaded = Vec::new();
        let mut last_error = None;
        for (path, clean) in directories {
            match Directory::load(&disk, path.clone(), clean) {
                Ok(directory) => loaded.push(directory),
                Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(error),
                Err(error) => {
                    let directory = Directory::unread(path);
                    directory.offline.get_or_init(|| error.to_string());
                    loaded.push(directory);
                    last_error = Some(error);
                }
            }
        }
        if let Some(error) = last_error.filter(|_| !loaded.iter().any(Directory::is_online)) {
            return Err(error);
        }
        let counts = Mutex::new(vec![0; loaded.len()]);
        let former = |directory: &Directory| {
            let Directory { recovery_points, cleaned, log_starts, .. } = directory;
            [recovery_points, cleaned, log_starts].into_iter().flat_map(BTreeMap::keys).cloned().collect::<Vec<Name>>()
        };
        let former = loaded.iter().flat_map(former).collect_by_insert();
        Ok(Self {
            open_files: Arc::new(OpenFiles::new(disk.open_files_limit())),
            disk,
            directories: loaded,
            counts,
            cordoned: Mutex::default(),
            full: Mutex::default(),
            restoring: Restoring::default(),
            preferred: Mutex::default(),
            former: Mutex::new(former),
            found: Mutex::default(),
            originals_offline: Mutex::default(),
            held_back: Mutex::default(),
            repairs: Mutex::default(),
        })
    }

    /// Opens the journal of each directory; `ids` are theirs, in order. To be called before any partition is opened.
    ///
    /// Errors: see [`Journal::open`]. What is the disk's fault alone takes the directory offline, as long as there is another one.
    pub fn open_journals(&mut self, os: &Os, ids: impl IntoIterator<Item = [u8; 16]>, limit: u64) -> io::Result<()> {
        self.open_journals_with(os, ids, |_| limit)
    }

    /// As [`LogDirectories::open_journals`], with a limit for each directory.
    pub(crate) fn open_journals_with(
        &mut self,
        os: &Os,
        ids: impl IntoIterator<Item = [u8; 16]>,
        limit: impl Fn(&Path) -> u64,
    ) -> io::Result<()> {
        for (place, id) in ids.into_iter().enumerate() {
            let is_last = self.online().count() == 1;
            let Some(directory) = self.directories.get_mut(place) else { break };
            directory.id = DirectoryId(id);
            if !directory.is_online() {
                continue;
            }
            let calls = Arc::new(Calls::new(os.clock.clone()));
            directory.calls = Some(Arc::clone(&calls));
            match Journal::open(os, directory.path.clone(), id, limit(&directory.path), calls) {
                Ok(journal) => directory.journal = Some(Arc::new(journal)),
                Err(error) if error.kind() == io::ErrorKind::InvalidData || is_last => return Err(error),
                Err(error) => _ = directory.offline.get_or_init(|| error.to_string()),
            }
        }
        Ok(())
    }

    /// The journals, in the order of the directories.
    pub fn journals(&self) -> impl Iterator<Item = &Arc<Journal>> {
        self.directories.iter().filter_map(|directory| directory.journal.as_ref())
    }

    /// Takes the journals away: every partition is closed, so nothing in them is needed.
    pub(crate) fn remove_journals(&self) -> io::Result<()> {
        self.online().filter_map(|directory| directory.journal.as_ref()).try_for_each(|journal| journal.remove())
    }

    /// Waits for the fsyncs of partitions that bypass a journal.
    pub(crate) async fn syncs_settled(&self) {
        for journal in self.online().filter_map(|directory| directory.journal.as_ref()) {
            journal.syncs_settled().await;
        }
    }

    /// Whether a writer of any directory may have to pause.
    pub fn are_under_pressure(&self) -> bool {
        self.journals().any(|journal| journal.is_under_pressure())
    }

    /// Has every journal write what was staged in it.
    pub(crate) fn write_journals(&self, urgency: Urgency) {
        self.journals().for_each(|journal| journal.write_due(urgency));
    }

    /// The journal of one directory.
    pub fn journal(&self, path: &Path) -> Option<&Arc<Journal>> {
        self.directories.iter().find(|directory| directory.path == path)?.journal.as_ref()
    }

    /// Calls to a directory that may hang: to be told of.
    pub(crate) fn calls(&self, path: &Path) -> Option<&Arc<Calls>> {
        self.directories.iter().find(|directory| directory.path == path)?.calls.as_ref()
    }

    /// For one sync of everything in a directory; `None`: it is not to be relied upon, or not any more. Waits for a sync that is under way.
    pub(crate) fn file_system(&self, path: &Path) -> Option<&FileSystem> {
        let file_system = self.directories.iter().find(|directory| directory.path == path)?.file_system.as_ref();
        file_system.filter(|file_system| !file_system.is_in_doubt())
    }

    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// In the order of `log.dirs`.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.directories.iter().map(|directory| directory.path.as_path())
    }

    /// The IDs in the directories with this name. One that cannot be read is left out, and fails when it is opened.
    pub(crate) fn topics_stored_as(&self, name: &str, index: PartitionIndex) -> Vec<TopicId> {
        self.online().filter_map(|directory| self.metadata_of(&directory.path.join(format!("{name}-{index}"))).ok()?).collect()
    }

    /// Opens a partition's folder, recovering it, or makes it.
    ///
    /// A folder that belongs to another topic of the same name (deleted while this broker was away) is renamed, not deleted.
    pub fn open(&self, topic: &str, id: TopicId, index: PartitionIndex, options: LogOptions, now: Now) -> Result<Opened, DirectoryFailed> {
        self.open_replica((topic, id, index), None, options, now).map(|(opened, _)| opened)
    }

    /// As [`LogDirectories::open`]. With `replication`, it checks the log against its marks and returns the damage. Without, a gap
    /// between the log and the journal is an error.
    pub(crate) fn open_replica(
        &self,
        (topic, id, index): (&str, TopicId, PartitionIndex),
        replication: Option<Replication>,
        options: LogOptions,
        now: Now,
    ) -> Result<(Opened, Integrity), DirectoryFailed> {
        self.take_staged(topic, id, index)?;
        let placed = self.place(topic, id, index)?;
        let directory = placed.directory;
        let key = (topic.to_owned(), index);
        let marks = replication.and_then(|_| self.take_marks(directory, (id, index)));
        // They describe an earlier replica, which a reassignment removed shortly before a crash.
        let marks = marks.filter(|_| placed.belongs_to(id) || replication.is_none_or(|replication| replication.is_established));
        let marks = marks.map(|marks| self.reconcile(directory, &key, marks)).transpose().map_err(|error| directory.failed(error))?;
        let is_unmarked = replication.is_some() && marks.is_none() && placed.belongs_to(id);
        let marks = if is_unmarked { self.log_marks_of_restored(&directory.path.join(format!("{topic}-{index}"))) } else { marks };
        if !placed.belongs_to(id) {
            // A topic that is made anew has nothing to do with what the checkpoints say of its former life.
            self.forget_former(&key, directory)?;
        }
        let check = replication.map(|replication| (replication, replication.expect(marks)));
        self.open_placed(placed, (key, id), check, options, now).map_err(|error| directory.failed(error))
    }

    /// Makes the partition's directory ready for recovery, and returns it with its checkpoints.
    fn prepare(&self, placed: &Placed<'_>, key: &Name, id: TopicId, promised: Option<&LogMarks>) -> io::Result<(PathBuf, Marks)> {
        let (&Placed { directory, known }, belongs) = (placed, placed.belongs_to(id));
        let name = format!("{}-{}", key.0, key.1);
        let folder = directory.path.join(&name);
        let mut marks = Marks { clean: true, ..Marks::default() };
        if known.is_some() && !belongs {
            let stray = self.stray_name(&directory.path, &name, id)?;
            tracing::warn!(folder = %folder.display(), renamed = %stray.display(), "folder_of_another_topic");
            self.disk.rename(&folder, &stray)?;
            self.disk.sync_dir(&directory.path)?;
        } else if belongs {
            self.former().remove(key);
            marks.cleaned_to = directory.cleaned.get(key).copied();
            marks.clean = directory.clean;
            marks.recovery_point = directory.recovery_points.get(key).copied().unwrap_or_default();
            marks.log_start = promised.map(|promised| promised.start).or(directory.log_starts.get(key).copied());
            marks.resume = directory.resume_points().get(&(id, key.1)).cloned();
            if promised.is_none_or(|promised| self.log_marks_of_restored(&folder).as_ref() == Some(promised)) {
                marks = self.marks_of_restored(&folder)?.unwrap_or(marks);
            }
        }
        if !belongs {
            self.disk.create_dir_all(&folder)?;
        }
        if known != Some(Some(id)) {
            self.write_metadata(&folder, id)?;
        }
        Ok((folder, marks))
    }

    fn open_placed(
        &self,
        placed: Placed<'_>,
        (key, id): (Name, TopicId),
        check: Option<(Replication, Expected)>,
        options: LogOptions,
        now: Now,
    ) -> io::Result<(Opened, Integrity)> {
        let (directory, belongs, index) = (placed.directory, placed.belongs_to(id), key.1);
        let (replication, expected) = check.unzip();
        let (expected, closed) = (expected.unwrap_or_default(), directory.closed().remove(&(id, index)).filter(|_| belongs));
        let (folder, marks) = self.prepare(&placed, &key, id, expected.marks.as_ref())?;
        let (Marks { clean, recovery_point, cleaned_to, .. }, mut promised) = (marks.clone(), expected.marks.clone().unwrap_or_default());
        promised.is_start_unconfirmed |= expected.marks.is_none() && expected.latest_epoch.is_some();
        // An older copy of the directory is less compacted than the checkpoint says. The cleaner would drop tombstones and keep their values.
        let listed = cleaned_to.filter(|_| expected.marks.is_some()).map(|_| manifest::cleaned_to(&self.disk, &folder));
        let closed = closed.filter(|closed| promised.suspects.is_empty() && self.has_closed_segments(&folder, closed));
        let (recovered, mut findings) = match closed.and_then(|closed| closed.open(options, marks.log_start.max(Some(promised.start)))) {
            Some(untouched) => (untouched, Findings::default()),
            None => recover_expecting(&self.disk, &folder, (marks, expected), options, now)?,
        };
        report_recovery(&folder, &recovered, replication.is_some());
        if recovered.resume_contradicted {
            directory.forget_resume_point(&self.disk, &(id, index))?;
        }
        let (mut log, mut repairs) = (recovered.log, recovered.repairs);
        let active = log.segments().back().map_or(Offset::ZERO, |active| active.base);
        let files = self.files_in(folder, active).believed_to(recovery_point).with_outdated(recovered.outdated_snapshots);
        if recovered.epochs_changed {
            files.note_epochs();
        }
        let mut safe = Offset::ZERO;
        if let Some(journal) = &directory.journal {
            let replayed =
                journal.replay(Key { topic: id, partition: index }, &mut log, &files, replication.map(|_| &mut findings), now)?;
            repairs.add(&replayed.repairs);
            safe = replayed.safe;
        }
        // The others may have removed tombstones between this log's end and where it had been compacted to.
        findings.is_outdated |= cleaned_to.is_some_and(|cleaned| log.start() < log.end() && log.end() < cleaned.min(promised.synced));
        // In an older copy of the directory, lost records look like compaction gaps.
        let is_behind = |listed: Offset| Some(listed.max(log.start())) < cleaned_to.min(Some(promised.compacted_to));
        findings.is_outdated |= log.start() < log.end() && listed.flatten().is_some_and(is_behind);
        files.note_compacted_to(listed.flatten().unwrap_or_default());
        let compacted_to = if findings.is_outdated { Some(log.start()) } else { listed.map(Option::unwrap_or_default) };
        let has_holes = !findings.holes.is_empty();
        let judged = replication.map(|replication| replication.judge((&mut log, &files), promised, findings, now));
        let (integrity, was_extended) = judged.transpose()?.unwrap_or_default();
        // A folder that went with the power is made anew here: nothing of it needs recovery, and the journal has it all.
        let is_power_safe = options.durability == Durability::PowerSafe && directory.journal.is_some();
        if (is_power_safe && (!clean || log.end() > log.durable_end())) || was_extended {
            let synced = make_durable(&mut log, &files, if has_holes || was_extended { Offset::ZERO } else { safe })?;
            repairs.note_if(synced, Repair::ReadBackSynced);
        }
        if belongs {
            lock(&self.repairs).add(&repairs);
        }
        if options.preallocate {
            files.reserve(log.segments().back().map_or(active, |active| active.base), options.segment_bytes)?;
        }
        directory.resume_points().remove(&(id, index));
        let journal = directory.journal.clone().filter(|_| is_power_safe);
        let (scanned_bytes, resume) = (recovered.scanned_bytes, recovered.resumed);
        let cleaned_to = cleaned_to.map(|cleaned| cleaned.min(compacted_to.unwrap_or(cleaned)).min(log.end()));
        Ok((Opened { log, files, cleaned_to, checkpointed: recovery_point, scanned_bytes, resume, journal }, integrity))
    }

    /// Shortening a closed segment changes nothing else that the closed-log cache compares.
    fn has_closed_segments(&self, folder: &Path, closed: &ClosedLog) -> bool {
        let size_of = |base| self.disk.metadata(&folder.join(FileKind::Log.name(base))).map(|found| found.len);
        closed.closed_segments().all(|(base, size)| size_of(base).is_ok_and(|found| found == u64::from(size)))
            || Planted::TrustClosedLog.is_on()
    }

    /// Recovers a partition whose files were fsynced and then truncated or repaired. The journal holds nothing of it.
    pub(crate) fn reopen(
        &self,
        folder: PathBuf,
        marks: (Marks, Expected),
        options: LogOptions,
        now: Now,
    ) -> io::Result<(Opened, Findings)> {
        let Marks { recovery_point, cleaned_to, .. } = marks.0;
        let (recovered, findings) = recover_expecting(&self.disk, &folder, marks, options, now)?;
        let mut log = recovered.log;
        let active = log.segments().back().map_or(Offset::ZERO, |active| active.base);
        let files = self.files_in(folder, active).believed_to(recovery_point).with_outdated(recovered.outdated_snapshots);
        files.note_epochs();
        make_durable(&mut log, &files, Offset::ZERO)?;
        let journal = self.journal(files.directory()).cloned().filter(|_| options.durability == Durability::PowerSafe);
        let (scanned_bytes, resume) = (recovered.scanned_bytes, recovered.resumed);
        Ok((Opened { log, files, cleaned_to, checkpointed: recovery_point, scanned_bytes, resume, journal }, findings))
    }

    /// The high watermark that was checkpointed before startup, for the first partition of that name to be opened.
    pub(crate) fn take_high_watermark(&self, files: &PartitionFiles, topic: &str, index: PartitionIndex) -> Offset {
        let directory = self.directories.iter().find(|directory| directory.path == files.directory());
        let take = |directory: &Directory| directory.high_watermarks.lock().ok()?.remove(&(topic.to_owned(), index));
        directory.and_then(take).unwrap_or_default()
    }

    /// Calls [`Journal::fence`] in each online directory.
    pub(crate) fn fence_journals(&self, keys: &[Key]) -> Result<(), DirectoryFailed> {
        let fence = |directory: &Directory| directory.journal.iter().try_for_each(|journal| journal.fence(keys));
        self.online().try_for_each(|directory| fence(directory).map_err(|error| directory.failed(error)))
    }

    /// Files of a partition's folder, of which those that are kept open count with all others.
    pub(crate) fn files_in(&self, folder: PathBuf, active: Offset) -> PartitionFiles {
        PartitionFiles::new(self.disk.clone(), folder, active).counted_in(Arc::clone(&self.open_files))
    }

    /// The descriptors that the partitions' files share with connections and replies.
    pub fn open_files(&self) -> &Arc<OpenFiles> {
        &self.open_files
    }

    /// A partition is about to be made in `place`. What the checkpoints say of one that had its name would cut the new log after a crash; and its folder
    /// would count as the new one, should the power give it its name back and take what tells whose it is.
    fn forget_former(&self, key: &Name, place: &Directory) -> Result<(), DirectoryFailed> {
        if !self.former().contains(key) {
            return Ok(());
        }
        // Others that are made at this moment need not wait for it: nobody writes to any of them before all are there.
        if place.has_retired.swap(false, Ordering::AcqRel) {
            self.disk.sync_dir(&place.path).map_err(|error| place.failed(error))?;
        }
        lock(&self.held_back).remove(key);
        self.online().try_for_each(|directory| self.forget_in(directory, key).map_err(|error| directory.failed(error)))?;
        self.former().remove(key);
        Ok(())
    }

    fn forget_in(&self, directory: &Directory, key: &Name) -> io::Result<()> {
        let Some(_one_at_a_time) = directory.checkpoint_turn() else { return Ok(()) };
        for name in [RECOVERY_POINTS, HIGH_WATERMARKS, LOG_STARTS, CLEANED] {
            let path = directory.path.join(name);
            // A damaged one says nothing of anybody, and is written anew with the next checkpoint.
            let Ok(mut offsets) = read_offsets(&self.disk, &path)? else { continue };
            if offsets.remove(key).is_some() {
                self.disk.write_atomically(&path, offsets_text(&offsets).as_bytes())?;
            }
        }
        Ok(())
    }

    pub(super) fn former(&self) -> MutexGuard<'_, BTreeSet<Name>> {
        lock(&self.former)
    }

    /// What the partitions opened so far were found like, and what was done about it; and their journals.
    pub fn repairs(&self) -> Repairs {
        let mut repairs = lock(&self.repairs).clone();
        self.journals().for_each(|journal| repairs.add(&journal.repairs()));
        repairs
    }

    /// Renames a deleted partition's folder, so that it is not opened again. Returns its new name, by which it is to be removed later: its files may be
    /// large, and the metadata wait for this.
    pub fn retire(&self, files: &PartitionFiles, id: TopicId) -> io::Result<PathBuf> {
        self.retire_as(files, id, "delete")
    }

    /// As [`LogDirectories::retire`], with the last word of the new name.
    pub(super) fn retire_as(&self, files: &PartitionFiles, id: TopicId, suffix: &str) -> io::Result<PathBuf> {
        let folder = files.folder();
        let (Some(parent), Some(name)) = (folder.parent(), folder.file_name().and_then(|name| name.to_str())) else {
            return Err(io::ErrorKind::InvalidFilename.into());
        };
        let renamed = numbered(parent, name, id, suffix);
        // Who is about to rename files in it is waited for, and finds them gone.
        files.give_up_names();
        self.disk.rename(folder, &renamed)?;
        let directory = self.directories.iter().find(|directory| directory.path == parent);
        directory.iter().for_each(|directory| directory.has_retired.store(true, Ordering::Release));
        self.former().extend(partition_of(name));
        self.count_gone(parent);
        Ok(renamed)
    }

    /// At start: takes away folders whose deletion was cut short, renames those of partitions that are not `assigned` (rule 103), and
    /// settles what moves have left.
    pub fn tidy(&self, assigned: &BTreeMap<Name, Assigned>) -> Result<(), DirectoryFailed> {
        let mut moves = Vec::new();
        for directory in self.online() {
            moves.push((directory, self.tidy_one(directory, assigned).map_err(|error| directory.failed(error))?));
        }
        self.retain_marks(assigned);
        self.settle_moves(assigned, &moves)?;
        self.forget_lost(assigned, &moves)
    }

    /// An unused name for a stray. A partition can become one repeatedly, if it is reassigned while this broker is down.
    fn stray_name(&self, directory: &Path, name: &str, id: TopicId) -> io::Result<PathBuf> {
        let mut number = u128::from_be_bytes(id.0);
        loop {
            let stray = numbered(directory, name, TopicId(number.to_be_bytes()), "stray");
            if !self.disk.exists(&stray)? {
                return Ok(stray);
            }
            number = number.wrapping_add(1);
        }
    }

    /// Returns the names that were there.
    fn tidy_one(&self, directory: &Directory, assigned: &BTreeMap<Name, Assigned>) -> io::Result<Vec<String>> {
        let names = self.disk.read_dir(&directory.path)?;
        let mut has_strays = false;
        for name in &names {
            let folder = directory.path.join(name);
            if name.ends_with("-delete") && self.disk.metadata(&folder)?.is_dir {
                super::discarding::discard(&self.disk, &folder)?;
            } else if let Some(key) = partition_of(name)
                && !assigned.contains_key(&key)
                && self.disk.exists(&folder.join(PARTITION_METADATA))?
            {
                let id = self.metadata_of(&folder)?.unwrap_or(TopicId::NONE);
                if id == TopicId::METADATA {
                    continue;
                }
                let stray = self.stray_name(&directory.path, name, id)?;
                tracing::warn!(folder = %folder.display(), renamed = %stray.display(), "folder_of_no_topic");
                self.disk.rename(&folder, &stray)?;
                self.note_stray(&stray, &self.take_marks(directory, (id, key.1)).unwrap_or_default());
                has_strays = true;
            }
        }
        if has_strays {
            // A topic of such a name may be made at any time.
            self.disk.sync_dir(&directory.path)?;
        }
        Ok(names)
    }

    /// Returns once what partitions have left is on stable storage: see `closing`.
    pub fn make_durable(&self, left: &[(&PartitionFiles, &Left)]) -> io::Result<()> {
        self.make_durable_together(left, TOGETHER_FROM)
    }

    /// As [`LogDirectories::make_durable`], with whole file systems synced from `together_from` partitions on.
    pub fn make_durable_together(&self, left: &[(&PartitionFiles, &Left)], together_from: usize) -> io::Result<()> {
        let file_systems: Option<Vec<&FileSystem>> = self.online().map(|directory| directory.file_system.as_ref()).collect();
        make_left_durable(file_systems.as_deref().filter(|_| left.len() >= together_from), left)
    }

    /// Writes the three checkpoints of a directory, and its resume points behind them; nothing where it is offline. `standings`: of the partitions in it,
    /// and of what is to take a partition's place there; asked for when it is this call's turn to write, so that the last one to write has the newest.
    /// Others may be among them.
    pub fn write_checkpoints(&self, directory: &Path, standings: impl FnMut(&Path) -> Vec<Standing>) -> Result<(), DirectoryFailed> {
        let names = [RECOVERY_POINTS, HIGH_WATERMARKS, LOG_STARTS, RESUME_POINTS];
        self.write(self.online().filter(|online| online.path == directory), standings, &names)
    }

    /// Writes only the high watermarks of a directory.
    pub(crate) fn write_high_watermarks(
        &self,
        directory: &Path,
        standings: impl FnMut(&Path) -> Vec<Standing>,
    ) -> Result<(), DirectoryFailed> {
        self.write(self.online().filter(|online| online.path == directory), standings, &[HIGH_WATERMARKS])
    }

    /// As [`LogDirectories::write_high_watermarks`], from the previous checkpoint. `update` returns whether it has changed that.
    pub(crate) fn update_high_watermarks(&self, path: &Path, update: impl FnOnce(&mut Offsets) -> bool) -> Result<(), DirectoryFailed> {
        let Some(directory) = self.online().find(|online| online.path == path) else { return Ok(()) };
        let Some(_one_at_a_time) = directory.checkpoint_turn() else { return Ok(()) };
        let mut listed = lock(&directory.listed_high_watermarks);
        if !update(&mut listed) {
            return Ok(());
        }
        let _under_way = directory.calls.as_ref().map(|calls| calls.begin());
        self.disk.write_atomically(&path.join(HIGH_WATERMARKS), offsets_text(&listed).as_bytes()).map_err(|error| directory.failed(error))
    }

    /// Writes the checkpoints of log starts: what DeleteRecords or retention took is gone from then on, whatever happens (rule 22).
    pub fn write_log_starts(&self, standings: impl FnMut(&Path) -> Vec<Standing>) -> Result<(), DirectoryFailed> {
        self.write(self.online(), standings, &[LOG_STARTS])
    }

    /// Changes entries of one directory's checkpoint of log starts. Returns `false` if it must be written from all partitions instead,
    /// because this process has not done so yet or `update` says so.
    pub(crate) fn update_log_starts(&self, path: &Path, update: impl FnOnce(&mut Offsets) -> bool) -> Result<bool, DirectoryFailed> {
        let Some(directory) = self.online().find(|online| online.path == path) else { return Ok(true) };
        let Some(_one_at_a_time) = directory.checkpoint_turn() else { return Ok(true) };
        let mut listed = lock(&directory.listed_log_starts);
        let Some(text) = listed.as_mut().and_then(|listed| update(listed).then(|| offsets_text(listed))) else { return Ok(false) };
        let _under_way = directory.calls.as_ref().map(|calls| calls.begin());
        self.disk.write_atomically(&path.join(LOG_STARTS), text.as_bytes()).map(|()| true).map_err(|error| directory.failed(error))
    }

    /// Writes the checkpoint of a directory that says where compaction ended.
    pub fn write_cleaned(&self, directory: &Path, standings: impl FnMut(&Path) -> Vec<Standing>) -> Result<(), DirectoryFailed> {
        self.write(self.online().filter(|online| online.path == directory), standings, &[CLEANED])
    }

    fn write<'a>(
        &self,
        directories: impl Iterator<Item = &'a Directory>,
        mut standings: impl FnMut(&Path) -> Vec<Standing>,
        names: &[&str],
    ) -> Result<(), DirectoryFailed> {
        for directory in directories {
            let Some(_one_at_a_time) = directory.checkpoint_turn() else { continue };
            let mut here = standings(&directory.path);
            // Also where nothing lies any more: what the files say of a partition that has left must not be taken for its copy's.
            here.retain(|standing| standing.folder.parent() == Some(&directory.path));
            let under_way = directory.calls.as_ref().map(|calls| calls.begin());
            for name in names {
                self.write_in(directory, &here, name).map_err(|error| directory.failed(error))?;
                under_way.iter().for_each(UnderWay::again);
            }
        }
        Ok(())
    }

    fn write_in(&self, directory: &Directory, standings: &[Standing], name: &str) -> io::Result<()> {
        if name == RESUME_POINTS {
            return self.write_resume_points(directory, standings);
        }
        let Directory { path: directory, recovery_points, cleaned, log_starts, listed_high_watermarks, listed_log_starts, .. } = directory;
        let nothing = Offsets::new();
        let before = match name {
            RECOVERY_POINTS => recovery_points,
            CLEANED => cleaned,
            LOG_STARTS => log_starts,
            _ => &nothing,
        };
        let offset = |standing: &Standing| match name {
            RECOVERY_POINTS => Some(standing.recovery_point),
            HIGH_WATERMARKS => Some(standing.high_watermark),
            CLEANED => standing.cleaned_to,
            _ => Some(standing.log_start).filter(|start| *start > Offset::ZERO),
        };
        let entry = |standing: &Standing| Some(((standing.topic.clone(), standing.index), offset(standing)?));
        let held_back = lock(&self.held_back);
        let kept = held_back.iter().filter_map(|key| Some((key.clone(), *before.get(key)?)));
        let offsets: Offsets = kept.chain(standings.iter().filter_map(entry)).collect_by_insert();
        drop(held_back);
        let text = offsets_text(&offsets);
        if name == HIGH_WATERMARKS {
            *lock(listed_high_watermarks) = offsets;
        } else if name == LOG_STARTS {
            *lock(listed_log_starts) = Some(offsets);
        }
        self.disk.write_atomically(&directory.join(name), text.as_bytes())
    }

    fn write_resume_points(&self, directory: &Directory, standings: &[Standing]) -> io::Result<()> {
        let point = |standing: &Standing| standing.resume.as_ref().map(|(topic, point)| ((*topic, standing.index), Arc::clone(point)));
        directory.resume_file.write(&self.disk, &directory.path, standings.iter().filter_map(point).collect_by_insert())
    }

    /// The stop is clean: recovery has nothing to do, and Kafka may be the next to write here.
    pub(crate) fn remove_resume_points(&self) -> io::Result<()> {
        self.online().try_for_each(|directory| directory.resume_file.remove(&self.disk, &directory.path))
    }

    /// Writes what the next start need not look up, after everything else that a clean stop leaves. `closed`: what it is to know of the partitions in the
    /// directory that it is called with.
    pub fn write_closed_logs(&self, mut closed: impl FnMut(&Path) -> io::Result<ClosedLogs>) -> io::Result<()> {
        self.online().try_for_each(|directory| {
            let logs = closed(&directory.path)?;
            self.disk.write_atomically(&directory.path.join(CLOSED_LOGS), &closed::to_bytes(&logs))
        })
    }

    /// From now on these and no others take no new partitions (KIP-1066).
    pub(crate) fn cordon(&self, directories: &[PathBuf]) {
        directories.clone_into(&mut lock(&self.cordoned));
    }

    /// A full directory takes new partitions only if all others are full or cordoned.
    pub(crate) fn set_full(&self, directory: &Path, is_full: bool) {
        let mut full = lock(&self.full);
        _ = if is_full { full.insert(directory.to_owned()) } else { full.remove(directory) };
    }

    /// Whether new partitions go elsewhere.
    pub fn is_cordoned(&self, directory: &Path) -> bool {
        lock(&self.cordoned).iter().any(|cordoned| cordoned == directory)
    }

    /// Where the partition's folder is, or where it should be made.
    ///
    /// A folder whose name went with the power is made where the journal has its records. What else has the partition's name is another
    /// topic's, which was deleted, and whose renaming the power took back.
    fn place(&self, topic: &str, id: TopicId, index: PartitionIndex) -> Result<Placed<'_>, DirectoryFailed> {
        let preferred = lock(&self.preferred).remove(&(topic.to_owned(), index));
        let (mut present, found) = self.look_for(topic, id, index)?;
        let found = found.or_else(|| present.keys().next_back().copied());
        let mut counts = lock(&self.counts);
        let online = || self.directories.iter().enumerate().filter(|(_, directory)| directory.is_online());
        let wished = preferred.and_then(|preferred| online().find(|(_, directory)| directory.path == preferred));
        // A replica that was put on this broker although everything is cordoned has to be somewhere.
        let is_full = |directory: &Directory| lock(&self.full).contains(&directory.path);
        let room =
            |place: usize, directory: &Directory| (self.is_cordoned(&directory.path), is_full(directory), counts.get(place).copied());
        let fewest = || online().min_by_key(|(place, directory)| room(*place, directory));
        let place = found.or_else(|| wished.or_else(fewest).map(|(place, _)| place)).unwrap_or(0);
        if let Some(count) = counts.get_mut(place) {
            *count += 1;
        }
        let directory = self.directories.get(place).ok_or_else(DirectoryFailed::there_is_none)?;
        Ok(Placed { directory, known: present.remove(&place) })
    }

    /// The folders with a partition's name, and the place of the directory in which the partition is; `None`: in none of those that are online.
    pub(super) fn look_for(&self, topic: &str, id: TopicId, index: PartitionIndex) -> Result<(Present, Option<usize>), DirectoryFailed> {
        let folder = format!("{topic}-{index}");
        let mut present = Present::new();
        let online = || self.directories.iter().enumerate().filter(|(_, directory)| directory.is_online());
        for (place, directory) in online() {
            let path = directory.path.join(&folder);
            if let Some(known) = directory.look_at(&self.disk, &path, id, index).map_err(|error| directory.failed(error))? {
                present.insert(place, known);
            }
        }
        let of = |wanted: Option<TopicId>| present.iter().rfind(|(_, known)| **known == wanted).map(|(place, _)| *place);
        let key = Key { topic: id, partition: index };
        let holds = |directory: &Directory| directory.journal.as_ref().is_some_and(|journal| journal.found(key));
        let in_journal = || online().find(|(_, directory)| holds(directory)).map(|(place, _)| place);
        // One that does not tell whose it is may be that of the former topic. Its own tells by the time that its records are not in the journal any more,
        // and so does one that was moved here, while the journal of where it came from still has some.
        let found = of(Some(id)).or_else(in_journal).or_else(|| of(None));
        Ok((present, found))
    }

    /// A folder without a readable id (a crash came between making it and writing that) belongs to whoever asks.
    pub(super) fn belongs_to(&self, folder: &Path, id: TopicId) -> io::Result<bool> {
        Ok(self.metadata_of(folder)?.is_none_or(|found| found == id))
    }

    pub(super) fn metadata_of(&self, folder: &Path) -> io::Result<Option<TopicId>> {
        topic_of(&self.disk, folder)
    }

    pub(super) fn write_metadata(&self, folder: &Path, id: TopicId) -> io::Result<()> {
        let text = format!("version: 0\ntopic_id: {}\n", Uuid(id.0));
        self.disk.open(&folder.join(PARTITION_METADATA), OpenOptions::REPLACE)?.write_all_at(0, text.as_bytes())
    }
}

/// `reports_holes`: the caller logs the damage itself, with its offsets.
fn report_recovery(folder: &Path, recovered: &Recovered, reports_holes: bool) {
    for damage in recovered.damaged.iter().filter(|_| !reports_holes) {
        tracing::error!(folder = %folder.display(), segment = damage.segment.get(), position = damage.position, lost_bytes = damage.lost_bytes, "segment_damaged");
    }
    if recovered.cut_bytes > 0 {
        tracing::info!(folder = %folder.display(), cut_bytes = recovered.cut_bytes, log_end = recovered.log.end().get(), "torn_tail_cut");
    }
    if recovered.resume_contradicted {
        tracing::warn!(folder = %folder.display(), "resume_point_contradicted");
    }
}

/// What was read back counts as committed from now on, so it must not go with the power: what is not known to be `safe` is synced. Whether
/// there was any such.
fn make_durable(log: &mut Log, files: &PartitionFiles, safe: Offset) -> io::Result<bool> {
    let end = log.end();
    let unsure = end > safe && end > log.recovery_point() && !Planted::ReadBackUnsynced.is_on();
    if unsure {
        let mut effects = Effects::default();
        log.take_closing_index(&mut effects);
        files.write_indexes(&effects.index)?;
        files.flush(log.unsynced_segments(), || Ok(log.epochs().to_text()))?;
        log.on_flushed(log.covered());
    }
    log.on_durable(end);
    Ok(unsure)
}

/// `DIRECTORY/TOPIC-PARTITION.32HEX-suffix`. The topic is cut so that the whole fits a file system's 255 bytes.
pub(crate) fn numbered(directory: &Path, name: &str, id: TopicId, suffix: &str) -> PathBuf {
    let hex = hex::encode(id.0);
    let room = 255 - (1 + hex.len() + 1 + suffix.len());
    let (topic, index) = name.rsplit_once('-').unwrap_or((name, ""));
    let topic = topic.get(..room.saturating_sub(1 + index.len()).min(topic.len())).unwrap_or(topic);
    directory.join(format!("{topic}-{index}.{hex}-{suffix}"))
}

/// The name that a partition's folder gets before it is removed. `unique`: told apart from others of the partition that are removed later.
pub(crate) fn folder_on_its_way_out(folder: &Path, unique: [u8; 16]) -> PathBuf {
    let name = folder.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    numbered(folder.parent().unwrap_or(Path::new("")), name, TopicId(unique), "delete")
}

type Parsed = Result<Offsets, milena_engine::log::checkpoint::CheckpointError>;

fn read_offsets(disk: &Disk, path: &Path) -> io::Result<Parsed> {
    match disk.read(path) {
        // As a Kafka makes it before it has anything to write.
        Ok(bytes) if bytes.is_empty() => Ok(Ok(Offsets::new())),
        Ok(bytes) => {
            let parsed = parse_offsets(&bytes);
            if let Err(error) = &parsed {
                tracing::warn!(file = %path.display(), %error, "checkpoint_unreadable");
            }
            Ok(parsed)
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Ok(Offsets::new())),
        Err(error) => Err(error),
    }
}

/// A file that cannot be read costs time, nothing else.
pub(super) fn read_own<T: Default>(disk: &Disk, path: &Path, parse: impl FnOnce(&[u8]) -> Result<T, OwnFileError>) -> io::Result<T> {
    match disk.read(path) {
        Ok(bytes) => Ok(parse(&bytes).unwrap_or_else(|error| {
            tracing::warn!(file = %path.display(), %error, "file_passed_over");
            T::default()
        })),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use milena_engine::types::{Monotonic, Timestamp};
    use milena_os::disk::sim::{Crash, Faults, SimDisk};

    use super::*;

    fn opened(directories: &LogDirectories, topic: &str, id: u8) -> Opened {
        let now = Now { wall: Timestamp(0), monotonic: Monotonic::default() };
        directories.open(topic, TopicId([id; 16]), PartitionIndex(0), LogOptions::DEFAULT, now).expect("a sound disk")
    }

    fn load(sim: &Arc<SimDisk>) -> LogDirectories {
        let disk = Disk::Sim(Arc::clone(sim));
        let paths = ["/a", "/b"].map(PathBuf::from);
        paths.iter().for_each(|path| disk.create_dir_all(path).expect("a sound disk"));
        LogDirectories::load(disk, paths.map(|path| (path, false))).expect("a sound disk")
    }

    #[test]
    fn a_partition_goes_where_the_fewest_are_now() {
        let directories = load(&SimDisk::new(1, Faults::NONE));
        let lies = |opened: &Opened| opened.files.folder().parent().map(Path::to_owned);
        let made: Vec<Opened> = (0..4).map(|number| opened(&directories, &format!("t{number}"), number)).collect();
        let in_a: Vec<&Opened> = made.iter().filter(|opened| lies(opened) == Some("/a".into())).collect();
        assert_eq!(in_a.len(), 2);
        for opened in in_a {
            directories.retire(&opened.files, TopicId([9; 16])).expect("a sound disk");
        }
        let new = [opened(&directories, "t8", 8), opened(&directories, "t9", 9)];
        assert_eq!(new.each_ref().map(lies), [Some("/a".into()), Some("/a".into())]);
    }

    /// It lay in the page cache for ever, and a folder without it belongs to whoever asks.
    #[test]
    fn whose_a_folder_is_lasts_once_it_was_flushed() {
        for seed in 0..50 {
            let sim = SimDisk::new(seed, Faults::NONE);
            let directories = load(&sim);
            directories.disk.sync_dir(Path::new("/")).expect("a sound disk");
            let Opened { files, log, .. } = opened(&directories, "t", 7);
            files.flush(log.unsynced_segments(), || Ok(log.epochs().to_text())).expect("a sound disk");
            let folder = files.folder().to_owned();
            sim.crash(Crash::Power);
            assert_eq!(topic_of(&Disk::Sim(sim), &folder).expect("a sound disk"), Some(TopicId([7; 16])));
        }
    }

    #[test]
    fn many_partitions_keep_few_files_open() {
        let sim = SimDisk::new(1, Faults::NONE);
        sim.set_open_files_limit(16);
        let directories = load(&sim);
        let kept = |made: &[Opened]| (made.len(), directories.open_files.kept());
        let mut made = Vec::new();
        for number in 0..20 {
            made.push(opened(&directories, &format!("t{number}"), number));
            made.last().expect("one").files.create_segment(Offset::ZERO).expect("a sound disk");
            assert!(kept(&made).1 <= 12, "{:?}", kept(&made));
        }
        for opened in &made {
            opened.files.write(Offset::ZERO, 0, &mut [io::IoSlice::new(b"kept or not")]).expect("a sound disk");
            assert_eq!(opened.files.file(Offset::ZERO, milena_engine::log::FileKind::Log).and_then(|file| file.len()).expect("there"), 11);
        }
        made.clear();
        assert_eq!(kept(&made), (0, 0));
        // That of a move, too, and it stays that partition's.
        let copy = directories.files_in("/b/copy".into(), Offset::ZERO);
        directories.disk.create_dir_all(copy.folder()).expect("a sound disk");
        copy.create_segment(Offset::ZERO).expect("a sound disk");
        assert_eq!(kept(&made), (0, 3));
    }

    #[test]
    fn partitions_of_a_long_name_are_renamed_apart() {
        let topic = "t".repeat(249);
        let renamed = |index| numbered(Path::new("/data"), &format!("{topic}-{index}"), TopicId([7; 16]), "stray");
        let (first, second) = (renamed(0), renamed(1));
        assert_ne!(first, second);
        let name = second.file_name().expect("a name").to_string_lossy().into_owned();
        assert_eq!(name.len(), 255);
        assert!(name.ends_with(&format!("t-1.{}-stray", "07".repeat(16))), "{name}");
    }
}
