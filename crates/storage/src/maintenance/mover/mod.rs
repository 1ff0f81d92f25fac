//! Moves of partitions between log directories: who copies which next, how fast, and what comes of it.
//!
//! Behaviour
//! - `num.replica.alter.log.dirs.threads` threads (one a directory unless set); each copies a few MiB of one move and goes on with the next:
//!   a large partition keeps no small one waiting.
//! - `replica.alter.log.dirs.io.max.bytes.per.second` bounds what all threads copy together; a change of it applies at once. 0: nothing moves.
//! - Produce and fetch go on. When little is missing, the directory is told to the metadata; then appends queue for as long as it takes to
//!   copy and sync the rest and to rename the folder, some milliseconds mostly.
//! - Compaction of a partition waits until it has moved (as in Kafka); retention and DeleteRecords do not.
//! - A move that is called off, or whose copy cannot be written, leaves the partition where it is; the copy goes. One out of a directory that
//!   fails, or into it, is called off; where it hangs while it is copied, another thread goes on with the others.
//! - A start goes on with what an earlier life has begun.
//! - Where the directory hangs in the last moment of a move, the partition is out of service until the next start.
//! - Where a partition lies is told to the metadata whenever they say otherwise (KIP-858).
//!
//! Not here: what is copied, and when that is enough (`engine/log/relocate`); folders' names, and what a crash leaves (`log_dirs/future`).
//!
//! Invariants
//! - V4: the metadata say the new directory, committed, before the copy's folder gets the partition's name (see `log_dirs/future`).
//! - V5: a move has ended only when the former folder's new name is on stable storage; the next one begins after that.
//!
//! Source: KIP-113, KIP-858; semantics rule 144.

mod copy;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_control::cluster::NodeContext;
use milena_control::controller::ControllerError;
use milena_engine::log::FileKind;
use milena_engine::log::relocate::Relocation;
use milena_engine::metadata::{AssignDirectories, DirectoryId, LoseDirectories};
use milena_engine::types::{Monotonic, Offset, PartitionIndex, TopicId};
use milena_node::log::PartitionFiles;
use milena_node::runtime::io_tracker;
use milena_node::runtime::waiters::Signal;
use milena_os::thread::{JobLost, Worker};
use milena_support::lock;
use tokio::sync::Notify;

use self::copy::{Arrival, Turned};
use crate::maintenance::Maintenance;
use crate::replica::Replicas;
use crate::replica::log_dirs::discarding::discard;
use crate::replica::log_dirs::future::{Found, future_name};
use crate::replica::partition::Partition;
use crate::replica::partition::moving::{HeldTurn, Moving};

/// How long a thread leaves a move alone that somebody else holds up.
const PAUSE: Duration = Duration::from_millis(10);

/// What the rest of the broker tells the mover, and what its threads tell each other.
#[derive(Debug, Default)]
pub struct Mover {
    /// Moves that no thread has in work; the one that waits longest first.
    waiting: Mutex<VecDeque<Work>>,
    stir: Notify,
    /// Until then, what was copied is within the limit.
    throttled: Mutex<Monotonic>,
    /// The limit changed, or a move was called off.
    changed: Notify,
    /// Partitions that lie elsewhere than the metadata say.
    misplaced: Mutex<BTreeMap<(TopicId, PartitionIndex), Arc<Partition>>>,
    misplaced_stir: Notify,
    /// Whoever tells the metadata of a directory: so that what was true before a move is not told after it (V4).
    telling: tokio::sync::Mutex<()>,
}

/// One move and how far it is.
#[derive(Debug)]
struct Work {
    partition: Arc<Partition>,
    moving: Arc<Moving>,
    copy: PartitionFiles,
    relocation: Relocation,
    /// The checkpoints know of it.
    begun: bool,
    /// The metadata know of it.
    told: bool,
}

impl Work {
    /// Makes the copy's folder, empty.
    fn begin(replicas: &Replicas, partition: &Arc<Partition>, directory: &Path) -> io::Result<Self> {
        let name = future_name(&partition.stored_name, partition.index, replicas.node.os.entropy.uuid());
        let name = name.ok_or_else(|| io::Error::from(io::ErrorKind::InvalidFilename))?;
        let _under_way = replicas.log_directories.calls(directory).map(|calls| calls.begin());
        let folder = replicas.log_directories.make_future(directory, &name, partition.topic_id)?;
        Ok(Self {
            partition: Arc::clone(partition),
            copy: replicas.log_directories.files_in(folder.clone(), Offset::ZERO),
            moving: Arc::new(Moving::new(folder)),
            relocation: Relocation::default(),
            begun: false,
            told: false,
        })
    }
}

/// How a move ends that has not arrived.
#[derive(Debug)]
enum Off {
    /// Nobody wants it any more.
    Called,
    Failed(String),
}

impl Mover {
    /// Puts a partition into `directory`, which is one of ours: begins a move, calls one off, or finds nothing to do. Returns when it has.
    ///
    /// Errors: the folder cannot be made.
    pub async fn place(maintenance: &Maintenance, partition: &Arc<Partition>, directory: &Path) -> io::Result<()> {
        let mut made = None;
        loop {
            let late = {
                let mut slot = partition.moving_slot();
                match slot.take() {
                    Some(moving) if moving.directory() == directory => {
                        *slot = Some(moving);
                        break;
                    }
                    Some(moving) if !moving.call_off() => {
                        *slot = Some(Arc::clone(&moving));
                        Some(moving)
                    }
                    called_off => {
                        if called_off.is_some() {
                            maintenance.mover.changed.notify_waiters();
                        }
                        if partition.site().files.folder().parent() == Some(directory) {
                            break;
                        }
                        if let Some(work) = made.take() {
                            *slot = Some(maintenance.mover.begin(work));
                            return Ok(());
                        }
                        None
                    }
                }
            };
            match late {
                // It has as good as arrived there: from there it goes on.
                Some(late) => late.over().await,
                // Not while the slot is held: this disk may hang, and the checkpoints of the others ask for the slot.
                None => made = Some(Work::begin(&maintenance.replicas, partition, directory)?),
            }
        }
        // Somebody else has put it there meanwhile.
        made.map_or(Ok(()), |work| discard(maintenance.replicas.log_directories.disk(), work.moving.folder()).map(drop))
    }

    fn begin(&self, work: Work) -> Arc<Moving> {
        let moving = Arc::clone(&work.moving);
        let Work { partition, .. } = &work;
        tracing::info!(topic = %partition.topic, partition = partition.index.get(), to = %moving.directory().display(), "move_begun");
        self.put(work);
        moving
    }

    /// The partition lies elsewhere than the metadata say.
    pub(crate) fn on_misplaced(&self, partition: &Arc<Partition>) {
        lock(&self.misplaced).insert((partition.topic_id, partition.index), Arc::clone(partition));
        self.misplaced_stir.notify_one();
    }

    /// Options changed: what waits for the limit looks at it anew.
    pub(crate) fn look_again(&self) {
        *lock(&self.throttled) = Monotonic::default();
        self.changed.notify_waiters();
    }

    /// A partition is no more, and its move with it.
    pub fn on_called_off(&self) {
        self.changed.notify_waiters();
    }

    fn put(&self, work: Work) {
        lock(&self.waiting).push_back(work);
        self.stir.notify_one();
    }

    async fn next(&self) -> Work {
        loop {
            let next = {
                let mut waiting = lock(&self.waiting);
                let next = waiting.pop_front();
                if !waiting.is_empty() {
                    self.stir.notify_one();
                }
                next
            };
            match next {
                Some(work) => return work,
                None => self.stir.notified().await,
            }
        }
    }
}

/// Finds the moves that an earlier life has begun, before anybody asks for others. They go on once there are threads.
pub fn resume_found(maintenance: &Maintenance) -> io::Result<()> {
    for ((topic, index), found) in maintenance.replicas.log_directories.take_found() {
        let Some(directory) =
            found.folder.parent().map(Path::to_owned).filter(|path| !maintenance.replicas.log_directories.is_offline(path))
        else {
            continue;
        };
        let hosted = maintenance.replicas.partitions.hosted();
        let done =
            match hosted.topics_with_held().filter_map(|topic| topic.partition(index)).find(|partition| *partition.stored_name == *topic) {
                Some(partition) => resume(maintenance, partition, found),
                // Its partition may lie in a directory that is offline, and have nothing else when that comes back.
                None if maintenance.replicas.log_directories.offline().next().is_some() => Ok(()),
                None => discard(maintenance.replicas.log_directories.disk(), &found.folder).map(drop),
            };
        if let Err(error) = done
            && !maintenance.replicas.on_directory_error(&directory, &error)
        {
            return Err(error);
        }
    }
    Ok(())
}

/// Starts the threads' tasks; they end when the broker stops.
pub fn start(maintenance: &Arc<Maintenance>, tasks: &mut tokio::task::JoinSet<()>) -> io::Result<()> {
    if maintenance.replicas.log_directories.paths().count() > 1 {
        for thread in 0..maintenance.node.config.log.move_threads.max(1) {
            let worker = maintenance.node.os.worker(&format!("mover-{thread}"), 1)?;
            tasks.spawn(run(Arc::clone(maintenance), worker));
        }
    }
    tasks.spawn(tell_misplaced(Arc::clone(maintenance)));
    Ok(())
}

fn resume(maintenance: &Maintenance, partition: &Arc<Partition>, found: Found) -> io::Result<()> {
    let disk = maintenance.replicas.log_directories.disk();
    let Found { folder, synced } = found;
    maintenance.replicas.log_directories.tell_whose(&folder, partition.topic_id)?;
    let mut sizes = BTreeMap::new();
    for name in disk.read_dir(&folder)? {
        if let Some((kind, base)) = FileKind::of_name(&name) {
            sizes.insert((base, kind), disk.metadata(&folder.join(name))?.len);
        }
    }
    let size = |base, kind| sizes.get(&(base, kind)).copied();
    let Ok(relocation) = partition.look(|log, _| Relocation::resume(log, synced, size)) else { return Ok(()) };
    let copy = maintenance.replicas.log_directories.files_in(folder.clone(), Offset::ZERO);
    copy.take_out_all_but(|base| relocation.keeps(base))?;
    let moving = Arc::new(Moving::new(folder));
    moving.note(&relocation);
    tracing::info!(topic = %partition.topic, partition = partition.index.get(), to = %moving.directory().display(), kept = relocation.bytes(), "move_resumed");
    *partition.moving_slot() = Some(Arc::clone(&moving));
    maintenance.mover.put(Work { partition: Arc::clone(partition), moving, copy, relocation, begun: false, told: false });
    Ok(())
}

async fn run(maintenance: Arc<Maintenance>, worker: Worker) {
    loop {
        let work = tokio::select! {
            biased;
            _ = maintenance.node.stopping.begun() => return,
            work = maintenance.mover.next() => work,
        };
        let (partition, moving) = (Arc::clone(&work.partition), Arc::clone(&work.moving));
        match one_turn(&maintenance, &worker, work).await {
            Ok(Some(work)) => maintenance.mover.put(work),
            Ok(None) => {}
            Err(lost) => {
                // Its copy is found and gone on with by the next start.
                tracing::error!(topic = %partition.topic, partition = partition.index.get(), error = %lost, "move_lost");
                maintenance.node.metrics.moves_failed.increment();
                partition.end_move(&moving);
            }
        }
    }
}

/// One turn of a move; `None`: it has ended.
async fn one_turn(maintenance: &Arc<Maintenance>, worker: &Worker, mut work: Work) -> Result<Option<Work>, JobLost> {
    within_limit(maintenance, &work.moving).await;
    if maintenance.node.stopping.word().is_some() {
        return Ok(Some(work));
    }
    let (copying, partition, moving) = (Arc::clone(maintenance), Arc::clone(&work.partition), Arc::clone(&work.moving));
    let (from, to) = (
        maintenance.replicas.log_directories.given_up(partition.site().files.folder()),
        maintenance.replicas.log_directories.given_up(moving.folder()),
    );
    let either = async {
        tokio::select! {
            biased;
            () = from => {}
            () = to => {}
        }
    };
    let turned = io_tracker::run_unless(either, worker, move || {
        let turned = copy::turn(&copying, &mut work);
        (work, turned)
    });
    let Some((returned, turned)) = turned.await? else {
        // Should the thread come back, it ends with its step, which changes nothing but the copy.
        moving.call_off();
        return leave(maintenance, worker, &partition, &moving, Off::Called).await;
    };
    work = returned;
    match turned {
        Turned::Moved(bytes) => {
            maintenance.mover.charge(&maintenance.node, bytes);
            Ok(Some(work))
        }
        Turned::HeldUp => {
            pause(&maintenance.node).await;
            Ok(Some(work))
        }
        Turned::Ready if !work.told => tell(maintenance, worker, work).await,
        Turned::Ready => arrive(maintenance, worker, work).await,
        Turned::Off(off) => leave(maintenance, worker, &work.partition, &work.moving, off).await,
    }
}

impl Mover {
    fn charge(&self, node: &NodeContext, moved: u64) {
        node.metrics.moved_bytes.add(moved);
        let Some(limit) = node.options.levels().move_bytes_per_second() else { return };
        let time = Duration::try_from_secs_f64(moved as f64 / (limit.max(1) as f64)).unwrap_or(Duration::MAX);
        let mut throttled = lock(&self.throttled);
        *throttled = (*throttled).max(node.now().monotonic) + time;
    }
}

/// Returns when more may be copied, or nobody wants it any more.
async fn within_limit(maintenance: &Maintenance, moving: &Moving) {
    loop {
        let changed = maintenance.mover.changed.notified();
        tokio::pin!(changed);
        // Else a change between the look and the wait would be missed.
        changed.as_mut().enable();
        let until = match maintenance.node.options.levels().move_bytes_per_second() {
            None => return,
            Some(0) => Duration::MAX,
            Some(_) => lock(&maintenance.mover.throttled).0,
        };
        if moving.is_called_off() || maintenance.node.now().monotonic.0 >= until {
            return;
        }
        tokio::select! {
            biased;
            _ = maintenance.node.stopping.begun() => return,
            () = changed => {}
            () = maintenance.node.os.clock.sleep_until(until) => {}
        }
    }
}

pub(crate) async fn pause(node: &NodeContext) {
    let until = node.now().monotonic + PAUSE;
    node.os.clock.timeout_at(until.0, node.stopping.begun()).await;
}

/// The copy lacks little: its directory's checkpoints are made right for it, and the metadata are told where it is about to be (V4).
async fn tell(maintenance: &Arc<Maintenance>, worker: &Worker, mut work: Work) -> Result<Option<Work>, JobLost> {
    let writing = Arc::clone(&maintenance.replicas);
    let written = worker.run(move || copy::write_checkpoints(&writing)).await?;
    if let Err(error) = written {
        return leave(maintenance, worker, &work.partition, &work.moving, Off::Failed(error.to_string())).await;
    }
    let Some(directory) = maintenance.replicas.log_directories.id(work.moving.directory()) else { return Ok(None) };
    let telling = maintenance.mover.telling.lock().await;
    // Meanwhile somebody may have said what is right instead, and would be contradicted for good.
    if work.moving.is_called_off() {
        return Ok(Some(work));
    }
    let told = say(&maintenance.node, &[(&work.partition, directory)]).await;
    drop(telling);
    // Deleted meanwhile, it is found to be so at the next turn.
    work.told = told.is_ok();
    if !work.told {
        pause(&maintenance.node).await;
    }
    Ok(Some(work))
}

async fn say(node: &NodeContext, assignments: &[(&Arc<Partition>, DirectoryId)]) -> Result<(), ControllerError> {
    let replicas = assignments.iter().map(|(partition, directory)| (partition.topic_id, partition.index, *directory)).collect();
    node.cluster.forward.assign_directories(AssignDirectories { broker: node.id(), replicas }).await.map(drop)
}

/// The end of a move: with the append turn the rest is copied and the folders change places.
async fn arrive(maintenance: &Arc<Maintenance>, worker: &Worker, mut work: Work) -> Result<Option<Work>, JobLost> {
    let signal = Arc::new(Signal::default());
    let registration = maintenance.replicas.waiters.register(Arc::clone(&signal));
    let Ok(turn) = HeldTurn::ask(&maintenance.replicas, &work.partition, registration.waiter()) else { return Ok(Some(work)) };
    loop {
        let changed = maintenance.mover.changed.notified();
        tokio::pin!(changed);
        // Else a move that is called off between the look and the wait would be missed.
        changed.as_mut().enable();
        match turn.is_there() {
            Ok(true) => break,
            Ok(false) if !work.moving.is_called_off() => tokio::select! {
                biased;
                _ = maintenance.node.stopping.begun() => return Ok(Some(work)),
                () = signal.raised() => {}
                () = changed => {}
            },
            // What became of it is told by the next turn. A move that is called off may wait in vain: one asks at a time, and the next move is there.
            Ok(false) | Err(_) => return Ok(Some(work)),
        }
    }
    let arriving = Arc::clone(maintenance);
    let (returned, arrival) = worker
        .run(move || {
            let arrival = copy::arrive(&arriving, &mut work, turn);
            (work, arrival)
        })
        .await?;
    work = returned;
    match arrival {
        Arrival::HeldUp => {
            pause(&maintenance.node).await;
            Ok(Some(work))
        }
        Arrival::Off(off) => leave(maintenance, worker, &work.partition, &work.moving, off).await,
        Arrival::There => {
            work.partition.end_move(&work.moving);
            maintenance.cleaner.look_again();
            Ok(None)
        }
        // It is out of service; a later start finds out where it is.
        Arrival::InDoubt => {
            work.partition.end_move(&work.moving);
            Ok(None)
        }
    }
}

/// The partition stays where it is, and its copy goes.
async fn leave(
    maintenance: &Arc<Maintenance>,
    worker: &Worker,
    partition: &Arc<Partition>,
    moving: &Arc<Moving>,
    off: Off,
) -> Result<Option<Work>, JobLost> {
    let (topic, index) = (partition.topic.shared(), partition.index);
    match off {
        Off::Called => tracing::info!(%topic, partition = index.get(), to = %moving.directory().display(), "move_called_off"),
        Off::Failed(error) => {
            maintenance.node.metrics.moves_failed.increment();
            tracing::error!(%topic, partition = index.get(), to = %moving.directory().display(), error, "move_given_up");
        }
    }
    let (dropping, unique) = (Arc::clone(&maintenance.replicas), maintenance.node.os.entropy.uuid());
    // Where the directory is offline, a later start drops it, or goes on with it.
    if !maintenance.replicas.log_directories.is_offline(moving.directory()) {
        let folder = moving.folder().to_owned();
        let dropped = worker.run(move || dropping.log_directories.drop_folder(&folder, &topic, index, unique)).await?;
        if let Err(error) = dropped {
            // The next start drops it.
            tracing::warn!(folder = %moving.folder().display(), %error, "copy_not_removed");
        }
    }
    partition.end_move(moving);
    maintenance.mover.on_misplaced(partition);
    Ok(None)
}

/// Tells the metadata where partitions lie that they have elsewhere: new ones, and those that stay after all.
async fn tell_misplaced(maintenance: Arc<Maintenance>) {
    loop {
        tokio::select! {
            biased;
            _ = maintenance.node.stopping.begun() => return,
            () = maintenance.mover.misplaced_stir.notified() => {}
        }
        if !tell_places(&maintenance).await {
            pause(&maintenance.node).await;
        }
    }
}

/// Tells what is known to be elsewhere at this moment; `false`: it did not succeed, and will be tried again.
pub async fn tell_places(maintenance: &Maintenance) -> bool {
    let _telling = maintenance.mover.telling.lock().await;
    let misplaced = std::mem::take(&mut *lock(&maintenance.mover.misplaced));
    // One that moves says itself what is right, and comes here if it stays.
    let settled = misplaced.values().filter(|partition| !partition.is_out_of_service() && !partition.is_moving());
    let places: Vec<_> = settled.filter_map(|partition| Some((partition, directory_of(&maintenance.replicas, partition)?))).collect();
    let told = places.is_empty() || say(&maintenance.node, &places).await.is_ok();
    if !told {
        places.iter().for_each(|(partition, _)| maintenance.mover.on_misplaced(partition));
    }
    told
}

/// Tells which directories the broker does not have any more, and before that what lies in them: the metadata may not know yet, or have it where
/// it was about to move. Returns how many partitions changed their leader by that.
pub(crate) async fn tell_offline(maintenance: &Maintenance) -> Result<usize, ControllerError> {
    let _telling = maintenance.mover.telling.lock().await;
    let (image, me) = (maintenance.node.image(), maintenance.node.id());
    let lost: Vec<_> =
        maintenance.replicas.log_directories.offline().flat_map(|(directory, _)| maintenance.replicas.partitions_in(directory)).collect();
    // From here on none of them is said to be where it was going to.
    lost.iter().for_each(|partition| partition.call_move_off());
    maintenance.mover.on_called_off();
    let registered =
        |partition: &Partition| image.partition(partition.name_in(&image), partition.index).and_then(|known| known.directory(me));
    let places = lost.iter().filter_map(|partition| Some((partition, directory_of(&maintenance.replicas, partition)?)));
    let places: Vec<_> = places.filter(|(partition, directory)| registered(partition) != Some(*directory)).collect();
    if !places.is_empty() {
        say(&maintenance.node, &places).await?;
    }
    let (_, directories) = maintenance.replicas.log_directories.ids();
    maintenance.node.cluster.forward.lose_directories(LoseDirectories { broker: me, directories }).await
}

/// The id of the directory in which a partition lies.
pub(crate) fn directory_of(replicas: &Replicas, partition: &Partition) -> Option<DirectoryId> {
    replicas.log_directories.id(partition.site().files.folder().parent()?)
}

/// Tells the metadata of directories that go offline, until the broker stops.
pub async fn report_offline_directories(maintenance: Arc<Maintenance>) {
    loop {
        tokio::select! {
            biased;
            _ = maintenance.node.stopping.begun() => return,
            () = maintenance.replicas.failure_listeners.offline.notified() => {}
        }
        let until = maintenance.node.now().monotonic + maintenance.node.config.log.dir_failure_timeout;
        let told = async {
            loop {
                match tell_offline(&maintenance).await {
                    Ok(partitions) => return partitions,
                    Err(_) => pause(&maintenance.node).await,
                }
            }
        };
        tokio::select! {
            biased;
            _ = maintenance.node.stopping.begun() => return,
            partitions = told => tracing::info!(partitions, "metadata_told_of_offline_directory"),
            () = maintenance.node.os.clock.sleep_until(until.0) => {
                maintenance.node.stopping.fail("a failed log directory could not be reported to the controller (log.dir.failure.timeout.ms)".to_owned());
            }
        }
    }
}
