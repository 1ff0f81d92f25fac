//! What happens to logs while nobody asks: retention, checkpoints, syncs of closed segments, removal of retired files.
//!
//! Behaviour
//! - Retention is looked at every `log.retention.check.interval.ms` while something is written, and once more behind the last write, change of options
//!   or DeleteRecords; else when the oldest segment of some partition will be over age, and every hour until then, because the wall clock may be put
//!   right meanwhile. Retired files go `file.delete.delay.ms` later (rule 82).
//! - Checkpoints are written `log.flush.offset.checkpoint.interval.ms` after the first write since the last ones; closed segments are
//!   synced before, so that recovery reads the active ones only.
//! - In between, the marks and high watermarks of replicated partitions follow every `replica.high.watermark.checkpoint.interval.ms`.
//! - `flush.ms` of a topic: what is written is synced so long after it at the latest. (`flush.messages` is met by the append itself.)
//! - An idle broker sets no timer but for what will expire, and makes no wake-ups.
//! - Log starts, of retention and of DeleteRecords, are checkpointed before anybody is told of them (rule 22).
//!
//! All of it blocks, so it runs on a named thread. Not here: what is over (`engine/log/retain`), compaction (`cleaner`).
//!
//! Source: semantics rules 20-22, 82.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_config::TopicConfig;
use milena_config::broker::LOG_SEGMENT_DELETE_DELAY_MS;
use milena_engine::disk::Work;
use milena_engine::log::agreement::Permit;
use milena_engine::log::{Durability, Effects, Log};
use milena_engine::types::{Monotonic, Now, Offset, Timestamp};
use milena_node::runtime::background::Background;
use milena_node::runtime::dirty_flag::DirtyFlag;
use milena_os::Os;
use milena_support::lock;
use tokio::sync::Notify;

use crate::maintenance::Maintenance;
use crate::maintenance::second_clock::ClockReading;
use crate::maintenance::second_opinion::{self, Permits, Waits};
use crate::replica::Replicas;
use crate::replica::log_dirs::discarding::discard;
use crate::replica::partition::Partition;

/// Longest wait for what ages by the wall clock: nobody tells when that is put right, or when the machine has slept.
const WALL_WAIT_MAX: Duration = Duration::from_secs(60 * 60);

/// The option allows 0.
const HIGH_WATERMARK_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The pause before a directory that was still in use is removed again.
const REMOVAL_RETRY: Duration = Duration::from_secs(10);

/// Files that are renamed out of the way, and when they go.
#[derive(Debug)]
struct Retired {
    due: Monotonic,
    files: Vec<PathBuf>,
    /// A whole folder, likewise.
    folder: Option<PathBuf>,
}

/// What the rest of the broker tells the housekeeping, and its thread.
#[derive(Debug)]
pub struct Housekeeping {
    /// Something was written since the last checkpoints.
    pub(crate) written: Arc<DirtyFlag>,
    pub(crate) background: Arc<Background>,
    /// Notified when removed records become held.
    pub(super) segment_held: Arc<Notify>,
    retired: Mutex<Vec<Retired>>,
    pub(super) second_clock: ClockReading,
    pub waits: Waits,
}

impl Housekeeping {
    pub fn start(os: &Os) -> io::Result<Self> {
        Ok(Self {
            written: Arc::default(),
            background: Arc::new(Background::start(os)?),
            segment_held: Arc::default(),
            retired: Mutex::default(),
            second_clock: ClockReading::default(),
            waits: Waits::default(),
        })
    }

    /// A partition was written to. Costs a load, but for the first time since the last checkpoints.
    pub fn on_written(&self) {
        self.written.set();
    }

    /// Retention options, log starts or partitions changed: what is due is looked at anew.
    pub fn look_again(&self) {
        self.written.wake();
    }

    /// Files of a partition that are out of use go when `file.delete.delay.ms` has passed.
    pub(crate) fn retire_later(&self, replicas: &Replicas, partition: &Partition, files: Vec<PathBuf>) {
        if !files.is_empty() {
            self.retire(replicas, partition, files, None);
        }
    }

    /// As [`Housekeeping::retire_later`], for the folder that a partition has left, or that of a deleted topic.
    pub(crate) fn retire_folder_later(&self, replicas: &Replicas, partition: &Partition, folder: PathBuf) {
        self.retire(replicas, partition, Vec::new(), Some(folder));
    }

    fn retire(&self, replicas: &Replicas, partition: &Partition, files: Vec<PathBuf>, folder: Option<PathBuf>) {
        let hosted = replicas.partitions.hosted();
        // A deleted topic has no options any more.
        let by_default = || replicas.node.options.config().settings.get(LOG_SEGMENT_DELETE_DELAY_MS);
        let delay = hosted.by_id(partition.topic_id).map_or_else(by_default, |topic| topic.config().file_delete_delay_ms);
        let due = replicas.node.now().monotonic + Duration::from_millis(u64::try_from(delay).unwrap_or(0));
        self.retired().push(Retired { due, files, folder });
        self.written.wake();
    }

    fn retired(&self) -> std::sync::MutexGuard<'_, Vec<Retired>> {
        lock(&self.retired)
    }
}

/// When what is to be done.
#[derive(Debug, Default)]
struct Due {
    checkpoints: Option<Monotonic>,
    high_watermarks: Option<Monotonic>,
    retention: Option<Monotonic>,
    flush: Option<Monotonic>,
    /// Something has happened since retention was last looked at. Checkpoints come sooner, and `written` ends with them.
    unchecked: bool,
}

/// Runs until the broker stops.
pub async fn run(maintenance: Arc<Maintenance>) {
    let mut due = Due { unchecked: true, ..Due::default() };
    let mut not_before = maintenance.node.now().monotonic + maintenance.node.config.log.initial_task_delay;
    loop {
        set(&maintenance, &mut due, not_before);
        let removal = maintenance.housekeeping.retired().iter().map(|retired| retired.due).min();
        let next = [due.checkpoints, due.high_watermarks, due.retention, due.flush, removal].into_iter().flatten().min();
        let deadline = next.map_or(Duration::MAX, |next| next.0);
        tokio::select! {
            biased;
            _ = maintenance.node.stopping.begun() => return,
            () = maintenance.node.os.clock.sleep_until(deadline) => {}
            () = maintenance.housekeeping.written.woken() => {
                due.unchecked = true;
                continue;
            }
        }
        let now = maintenance.node.now();
        let is_due = |at: Option<Monotonic>| at.is_some_and(|at| at <= now.monotonic);
        let high_watermarks = due.high_watermarks.take_if(|at| *at <= now.monotonic).is_some();
        let round =
            Round { retention: is_due(due.retention), checkpoints: is_due(due.checkpoints), flush: is_due(due.flush), high_watermarks };
        if round.retention {
            due.retention = None;
            due.unchecked = false;
            not_before = now.monotonic + maintenance.node.config.log.retention_check_interval;
        }
        if round.checkpoints {
            due.checkpoints = None;
        }
        if round.flush {
            due.flush = None;
        }
        if round.checkpoints || round.flush {
            // The next write stirs again.
            maintenance.housekeeping.written.clear();
        }
        let mut permits = Permits::new();
        if round.retention {
            let ask_peers = async {
                maintenance.housekeeping.second_clock.refresh(&maintenance.node).await;
                second_opinion::collect(&maintenance, now).await
            };
            tokio::select! {
                biased;
                _ = maintenance.node.stopping.begun() => return,
                opinions = Box::pin(ask_peers) => {
                    permits = opinions.permits;
                    due.unchecked |= opinions.is_incomplete;
                }
            }
        }
        let working = Arc::clone(&maintenance);
        if maintenance.replicas.background.run(move || round.perform(&working, now, &permits)).await.is_none() {
            tracing::error!("housekeeping_round_lost");
        }
    }
}

/// Sets what is not set and should be, or is to come sooner.
fn set(maintenance: &Maintenance, due: &mut Due, not_before: Monotonic) {
    let now = maintenance.node.now();
    let written = maintenance.housekeeping.written.is_set();
    if written && due.checkpoints.is_none() {
        due.checkpoints = Some(now.monotonic + maintenance.node.config.log.recovery_checkpoint_interval);
    }
    if written && due.high_watermarks.is_none() && maintenance.node.image().brokers().nth(1).is_some() {
        due.high_watermarks =
            Some(now.monotonic + maintenance.node.config.log.high_watermark_checkpoint_interval.max(HIGH_WATERMARK_INTERVAL_MIN));
    }
    if written || due.flush.is_some() {
        let hosted = maintenance.replicas.partitions.hosted();
        let wait = hosted.topics_with_held().map(|topic| topic.config().flush_ms).filter(|flush_ms| *flush_ms < i64::MAX).min();
        let flush = wait.map(|wait| now.monotonic + Duration::from_millis(u64::try_from(wait).unwrap_or(0)));
        // What was written before a change of the option is not kept longer than it says now.
        due.flush = due.flush.into_iter().chain(flush).min();
    }
    // What was written may be too much at any time; what only ages has its moment.
    due.unchecked |= written;
    due.retention =
        if due.unchecked { Some(not_before) } else { oldest(&maintenance.replicas).map(|at| monotonic_of(now, at).max(not_before)) };
}

fn oldest(replicas: &Replicas) -> Option<Timestamp> {
    let hosted = replicas.partitions.hosted();
    let due = hosted
        .topics_with_held()
        .flat_map(|topic| topic.partitions())
        .filter_map(|partition| partition.look(|log, _| log.retain_due()).ok()?);
    due.min()
}

/// When to look whether the wall clock shows `at`.
fn monotonic_of(now: Now, at: Timestamp) -> Monotonic {
    let wait = u64::try_from(at.get().saturating_sub(now.wall.get())).unwrap_or(0);
    now.monotonic + Duration::from_millis(wait).min(WALL_WAIT_MAX)
}

/// One visit to all partitions.
#[derive(Debug, Clone, Copy, Default)]
struct Round {
    retention: bool,
    checkpoints: bool,
    flush: bool,
    high_watermarks: bool,
}

/// Applies retention, and removes the retired files of full directories without waiting for `file.delete.delay.ms`.
pub(super) fn free_space_now(maintenance: &Maintenance, permits: &Permits) {
    let now = maintenance.node.now();
    Round { retention: true, ..Round::default() }.perform(maintenance, now, permits);
    remove_retired(maintenance, now);
}

/// A partition that became due after the replicas were asked waits for the next round.
pub(super) fn permit_of(replicas: &Replicas, partition: &Partition, permits: &Permits) -> Permit {
    if second_opinion::is_paused(replicas, partition) {
        return Permit::default();
    }
    if partition.is_replicated() { permits.get(&partition.key()).copied().unwrap_or_default() } else { Permit::UNLIMITED }
}

impl Round {
    fn perform(self, maintenance: &Maintenance, now: Now, permits: &Permits) {
        let hosted = maintenance.replicas.partitions.hosted();
        let partitions = || hosted.topics_with_held().flat_map(|topic| topic.partitions().map(move |partition| (topic, partition)));
        let mut done = Ok(());
        remove_retired(maintenance, now);
        if self.retention {
            let (replicas, second) = (&maintenance.replicas, maintenance.housekeeping.second_clock.at(now));
            let over = |(topic, partition): (_, &Arc<Partition>)| {
                let permit = permit_of(replicas, partition, permits);
                Some((topic, Arc::clone(partition), partition.note_retention(replicas, now, second, permit)?))
            };
            let over: Vec<_> = partitions().filter_map(over).collect();
            // First of all: see `Standing::log_start`.
            if !over.is_empty() {
                done = begin_where_noted(&maintenance.replicas, &maintenance.housekeeping.segment_held, None);
            }
            for (topic, partition, from) in over {
                if done.is_ok()
                    && let Err(error) = partition.retain_from(maintenance, &topic.config(), now, from)
                {
                    maintenance.replicas.on_disk_error(&partition, &error);
                }
            }
        }
        for (topic, partition) in (self.flush || self.checkpoints).then(partitions).into_iter().flatten() {
            let synced = match self {
                Self { flush: true, .. } if topic.config().flush_ms < i64::MAX => partition.sync_written(&maintenance.replicas),
                Self { checkpoints: true, .. } => partition.sync_closed(&maintenance.replicas).and_then(|()| partition.remove_outdated()),
                Self { .. } => Ok(()),
            };
            if let Err(error) = synced {
                maintenance.replicas.on_disk_error(partition, &error);
            }
        }
        // What cannot be done without has been told, and the broker stops.
        if self.checkpoints && done.is_ok() {
            // This checkpoint reads every partition, so the next one need not.
            maintenance.replicas.take_changes();
            let _ = maintenance.replicas.write_checkpoints();
            // After the marks, which must record a damaged segment before the manifest accepts its size.
            for (_, partition) in partitions() {
                partition.extend_manifest().unwrap_or_else(|error| maintenance.replicas.on_disk_error(partition, &error));
            }
        } else if self.high_watermarks && done.is_ok() {
            let changes = maintenance.replicas.take_changes();
            let _ = maintenance.replicas.write_changes(&changes);
            changes.partitions.iter().for_each(|partition| partition.list_synced_segments());
        }
    }
}

fn remove_retired(maintenance: &Maintenance, now: Now) {
    let is_on_full_disk = |retired: &Retired| {
        let path = retired.files.first().or(retired.folder.as_ref());
        path.is_some_and(|path| maintenance.replicas.full_directories().any(|directory| path.starts_with(directory)))
    };
    remove_retired_if(maintenance, |retired| retired.due <= now.monotonic || is_on_full_disk(retired));
}

/// Removes the retired files of one log directory without their usual delay.
pub(super) fn remove_retired_in(maintenance: &Maintenance, directory: &std::path::Path) {
    remove_retired_if(maintenance, |retired| retired.files.first().or(retired.folder.as_ref()).is_some_and(|it| it.starts_with(directory)));
    maintenance.replicas.finish_freeing(directory);
}

fn remove_retired_if(maintenance: &Maintenance, is_due: impl Fn(&Retired) -> bool) {
    let due: Vec<Retired> = maintenance.housekeeping.retired().extract_if(.., |retired| is_due(retired)).collect();
    for retired in due {
        let Some(directory) =
            retired.files.first().or(retired.folder.as_ref()).and_then(|path| maintenance.replicas.log_directories.directory_of(path))
        else {
            continue;
        };
        // What stays there is dropped by a later start.
        if maintenance.replicas.log_directories.is_offline(directory) {
            continue;
        }
        match retired.remove(&maintenance.replicas, directory) {
            Ok(true) => {}
            Ok(false) => {
                let due = maintenance.node.monotonic() + REMOVAL_RETRY;
                maintenance.housekeeping.retired().push(Retired { due, files: Vec::new(), folder: retired.folder });
                maintenance.housekeeping.written.wake();
            }
            Err(error) => _ = maintenance.replicas.on_directory_error(directory, &error),
        }
    }
}

impl Retired {
    /// Returns `false` if the folder is still in use.
    fn remove(&self, replicas: &Replicas, directory: &std::path::Path) -> io::Result<bool> {
        replicas.remove_gradually(directory, &self.files)?;
        let disk = replicas.log_directories.disk();
        let remove_folder = |folder: &PathBuf| {
            let segments = disk.read_dir(folder)?.into_iter().filter(|name| name.ends_with(".log")).map(|name| folder.join(name));
            replicas.remove_gradually(directory, &Vec::from_iter(segments))?;
            discard(disk, folder)
        };
        match self.folder.as_ref().map(remove_folder) {
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Some(Ok(is_gone)) => Ok(is_gone),
            Some(Err(_)) | None => Ok(true),
        }
    }
}

/// Lets logs begin where DeleteRecords has noted; returns when that holds.
pub async fn move_log_starts(maintenance: &Maintenance) -> io::Result<()> {
    move_log_starts_of(maintenance, None).await
}

/// As [`move_log_starts`], without reading other partitions than `only`.
pub async fn move_log_starts_of(maintenance: &Maintenance, only: Option<Vec<Arc<Partition>>>) -> io::Result<()> {
    let replicas = Arc::clone(&maintenance.replicas);
    let segment_held = Arc::clone(&maintenance.housekeeping.segment_held);
    let moved = maintenance.replicas.background.run(move || begin_where_noted(&replicas, &segment_held, only.as_deref())).await;
    // Whole segments may lie below now.
    maintenance.housekeeping.look_again();
    moved.unwrap_or_else(|| Err(io::Error::other("the job was lost")))
}

/// Writes down where logs are to begin, then lets them: whoever is told of a log start, it is still that after a crash. Where that fails, the
/// partition is out of service.
fn begin_where_noted(replicas: &Replicas, segment_held: &Notify, only: Option<&[Arc<Partition>]>) -> io::Result<()> {
    let hosted = replicas.partitions.hosted();
    // What is noted from here on is another job's: it may be missing in the checkpoint.
    let noted = |partition: &Arc<Partition>| Some((Arc::clone(partition), partition.start_to_come()?));
    let noted: Vec<_> = match only {
        Some(partitions) => partitions.iter().filter_map(noted).collect(),
        None => hosted.topics_with_held().flat_map(|topic| topic.partitions()).filter_map(noted).collect(),
    };
    if noted.is_empty() {
        return Ok(());
    }
    // A journal is replayed batch by batch, and a log start in the middle of one cuts none: so what lies below is synced first. Until
    // then no checkpoint tells of such a start (see `Partition::standings`).
    for (partition, start) in &noted {
        let runs_ahead = |log: &Log| log.options().durability == Durability::PowerSafe && log.synced() < start.local;
        if partition.look(|log, _| runs_ahead(log)).unwrap_or(false)
            && let Err(error) = partition.sync_written(replicas)
        {
            replicas.on_disk_error(partition, &error);
        }
    }
    let removals = noted.iter().filter(|(partition, start)| super::held_segments::note_removal(replicas, partition, start.first_offset()));
    if removals.count() > 0 {
        segment_held.notify_one();
        // The removal goes ahead on a full disk, and a failed disk is reported by the checkpoint below.
        let _ = replicas.store_removals();
    }
    replicas.write_log_starts(noted.iter().map(|(partition, _)| Arc::clone(partition)))?;
    // Nothing is written in a directory that is offline, so nobody is told either.
    replicas.look_for_failed(noted.iter().map(|(partition, _)| partition));
    for (partition, start) in noted {
        if let Err(error) = partition.unless_deleted(partition.begin_at(start)) {
            replicas.on_disk_error(&partition, &error);
        }
    }
    Ok(())
}

impl Partition {
    /// The log lets go of what lies below `from`, which is its start on disk already.
    fn retain_from(&self, maintenance: &Maintenance, config: &TopicConfig, now: Now, from: Offset) -> io::Result<()> {
        let (mut effects, held) = (Effects::default(), super::held_segments::choose(&maintenance.replicas, self, config, from));
        // Out of service, nothing of it is touched.
        let _ = self.change(|log, _| log.retain_from(now, from, &mut effects));
        if !effects.deleted.is_empty() {
            maintenance.node.metrics.segments_deleted.add(u64::try_from(effects.deleted.len()).unwrap_or(0));
            tracing::info!(topic = %self.topic, partition = self.index.get(), segments = effects.deleted.len(), "segments_retired");
        }
        let mut files = Vec::new();
        self.unless_deleted(self.perform(&effects).map(|renamed| files = renamed))?;
        // On a full disk they would be purged at once, and the new directory may not fit.
        if self.pressure() == milena_engine::log::reserve::Pressure::None {
            let kept = super::held_segments::keep(&maintenance.node.os.disk, &held, &mut files);
            self.unless_deleted(kept.map(|has_kept| has_kept.then(|| maintenance.housekeeping.segment_held.notify_one())).map(drop))?;
        }
        if !files.is_empty() {
            let delay = Duration::from_millis(u64::try_from(config.file_delete_delay_ms).unwrap_or(0));
            maintenance.housekeeping.retired().push(Retired { due: now.monotonic + delay, files, folder: None });
        }
        Ok(())
    }

    fn remove_outdated(&self) -> io::Result<()> {
        if self.is_out_of_service() { Ok(()) } else { self.unless_deleted(self.site().files.remove_outdated()) }
    }

    /// Syncs the closed segments above the recovery point, and moves it. One whose last batches or index entries are still on their way
    /// counts as open: another round does it.
    pub(crate) fn sync_closed(&self, replicas: &Replicas) -> io::Result<()> {
        // Whoever syncs it may hang in a disk that is offline, and hold the turn for ever.
        if self.is_out_of_service() {
            return Ok(());
        }
        let _one_after_another = self.syncing();
        let mut effects = Effects::default();
        let Ok(_stays) = self.stay() else { return Ok(()) };
        let plan = self.change(|log, _| {
            log.take_index(&mut effects);
            let mut unsynced = log.unsynced_segments();
            unsynced.retain(|base| *base < log.indexed());
            (log.indexed(), unsynced)
        });
        let Ok((up_to, closed)) = plan else { return Ok(()) };
        self.unless_deleted(self.perform_staying(&effects).map(drop))?;
        if !closed.is_empty() {
            let _turn = self.prepare_fsync(replicas, Work::Checkpoint)?;
            self.unless_deleted(self.sync_segments(replicas, closed))?;
            let _ = self.change(|log, _| log.on_records_flushed(up_to));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use milena_engine::replica::leader::UpTo;
    use milena_engine::types::Waiter;

    use super::*;
    use crate::maintenance::fixture::{append, with_orders};
    use crate::replica::partition::OutOfService;
    use crate::replica::partition::turn::Turns;

    #[tokio::test]
    async fn a_shorter_interval_counts_for_what_is_written_already() {
        let (server, partition) = with_orders(&Os::in_memory(), &[("log.flush.interval.ms", "3600000")]).await;
        let broker = server.broker();
        let mut turns = Turns::of_client(&broker.replicas);
        append(&broker.node, &partition, Waiter(1), 5, &mut turns);
        turns.perform(&[], &broker.replicas);
        let mut due = Due::default();
        set(&broker.maintenance, &mut due, Monotonic::default());
        let before = due.flush.expect("something is written");
        let hosted = broker.replicas.partitions.hosted();
        let topic = hosted.by_name("orders").expect("made");
        topic.reconfigure(Arc::new(TopicConfig { flush_ms: 1000, ..TopicConfig::clone(&topic.config()) }));
        set(&broker.maintenance, &mut due, Monotonic::default());
        let sooner = due.flush.expect("it is still to be synced");
        assert!(sooner < before && sooner <= broker.node.now().monotonic + Duration::from_secs(1), "{sooner:?} {before:?}");
    }

    #[tokio::test]
    async fn a_new_log_start_is_checkpointed_without_touching_other_partitions() {
        let os = Os::in_memory();
        let (server, partition) = with_orders(&os, &[("num.partitions", "2"), ("log.dirs", "/a")]).await;
        let broker = server.broker();
        let other = broker.replicas.partitions_in(Path::new("/a")).into_iter().find(|it| !Arc::ptr_eq(it, &partition)).unwrap();
        for start in 1..4 {
            let mut turns = Turns::of_client(&broker.replicas);
            append(&broker.node, &partition, Waiter(1), 5, &mut turns);
            turns.perform(&[], &broker.replicas);
            partition.delete_records(UpTo::HighWatermark).unwrap();
            move_log_starts(&broker.maintenance).await.unwrap();
            let checkpoint = os.disk.read(Path::new("/a/log-start-offset-checkpoint")).unwrap();
            assert_eq!(String::from_utf8(checkpoint).unwrap(), format!("0\n1\norders 0 {start}\n"));
        }
        assert!(!other.take_changed());
    }

    /// The checkpoints of a directory that has failed are not written any more.
    #[tokio::test]
    async fn a_log_start_that_no_checkpoint_has_is_told_to_nobody() {
        let options = [("log.dirs", "/a,/b"), ("metadata.log.dir", "/m"), ("durability", "page-cache")];
        let (server, partition) = with_orders(&Os::in_memory(), &options).await;
        let broker = server.broker();
        let mut turns = Turns::of_client(&broker.replicas);
        append(&broker.node, &partition, Waiter(1), 5, &mut turns);
        turns.perform(&[], &broker.replicas);
        partition.delete_records(UpTo::HighWatermark).expect("in service");
        let directory = partition.site().files.folder().parent().expect("in a log directory").to_owned();
        broker.replicas.log_directories.take_offline(&directory, Path::new("/m"), "its disk");
        move_log_starts(&broker.maintenance).await.expect("the others are written");
        assert_eq!(partition.out_of_service(), Some(OutOfService::Failed));
    }
}
