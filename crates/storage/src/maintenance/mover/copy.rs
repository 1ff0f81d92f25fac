//! What blocks of a move: copying, syncing, renaming. Runs on the mover's threads.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use milena_engine::disk;
use milena_engine::log::Effects;
use milena_engine::log::relocate::Step;
use milena_engine::log::reserve::Pressure;
use milena_engine::types::Offset;
use milena_node::log::relocated::CopyError;
use milena_node::runtime::disk_turns::DiskTurn;
use milena_node::runtime::io_tracker::UnderWay;

use super::{Off, Work};
use crate::maintenance::Maintenance;
use crate::replica::Replicas;
use crate::replica::log_dirs::log_directory::folder_on_its_way_out;
use crate::replica::partition::moving::HeldTurn;
use crate::replica::partition::{OutOfService, Site};

/// Bytes that a thread copies before another move is looked at.
const TURN_BYTES: u64 = 8 << 20;
/// Files that retention or compaction took between the look and the read, one after the other.
const TRIES_MAX: u32 = 100;

/// How a turn ended.
#[derive(Debug)]
pub(super) enum Turned {
    Moved(u64),
    /// Somebody else has to be done first.
    HeldUp,
    /// Little is missing.
    Ready,
    Off(Off),
}

/// How the end of a move went.
#[derive(Debug)]
pub(super) enum Arrival {
    There,
    /// Somebody was changing the partition's files. Nothing is done.
    HeldUp,
    /// The partition is where it was.
    Off(Off),
    /// A directory failed in the middle; the partition is out of service.
    InDoubt,
}

/// What cut a turn short.
enum Cut {
    /// The original's directory is in doubt.
    Original(io::Error),
    Off(Off),
}

impl From<OutOfService> for Cut {
    fn from(_: OutOfService) -> Self {
        Self::Off(Off::Called)
    }
}

fn failed(error: &impl ToString) -> Cut {
    Cut::Off(Off::Failed(error.to_string()))
}

/// Copies until it has done its share, or little is missing.
pub(super) fn turn(maintenance: &Maintenance, work: &mut Work) -> Turned {
    if work.moving.is_called_off() {
        return Turned::Off(Off::Called);
    }
    // A pass that had begun before ends at its next step.
    if maintenance.cleaner.has_in_work(&work.partition) {
        return Turned::HeldUp;
    }
    match begin(&maintenance.replicas, work).and_then(|()| copy(&maintenance.replicas, work)) {
        Ok(turned) => turned,
        Err(Cut::Off(off)) => Turned::Off(off),
        Err(Cut::Original(error)) => {
            maintenance.replicas.on_disk_error(&work.partition, &error);
            Turned::Off(Off::Failed(error.to_string()))
        }
    }
}

/// Before anything is copied: what the directory's checkpoints have of the partition may be of a former stay.
fn begin(replicas: &Replicas, work: &mut Work) -> Result<(), Cut> {
    if !work.begun {
        write_checkpoints(replicas).map_err(|error| failed(&error))?;
        work.begun = true;
    }
    Ok(())
}

/// The checkpoints of all directories, with the copies in them.
pub(super) fn write_checkpoints(replicas: &Replicas) -> io::Result<()> {
    replicas.write_checkpoints()?;
    replicas.log_directories.paths().try_for_each(|directory| replicas.write_cleaned_in(directory))
}

fn copy(replicas: &Replicas, work: &mut Work) -> Result<Turned, Cut> {
    let (mut moved, mut tries, mut bytes) = (0, 0, Vec::new());
    // With a limit a turn is a piece, so that the pauses are short.
    let share = if replicas.node.options.levels().move_bytes_per_second().is_some() { 1 } else { TURN_BYTES };
    while moved < share && !work.moving.is_called_off() {
        let step = work.partition.look(|log, _| work.relocation.next(log))?;
        match step {
            Step::Ready if moved == 0 => return Ok(Turned::Ready),
            Step::Ready => break,
            Step::SyncOriginal => {
                let before = work.partition.look(|log, _| log.recovery_point())?;
                work.partition.sync_closed(replicas).map_err(Cut::Original)?;
                // What is reserved and not written yet is synced a moment later.
                if work.partition.look(|log, _| log.recovery_point())? == before {
                    return Ok(Turned::HeldUp);
                }
            }
            step => match prepare(replicas, work, step).and_then(|_turn| perform(replicas, work, step, &mut bytes)) {
                Ok(copied) => {
                    (moved, tries) = (moved + copied, 0);
                    replicas.on_space_used(work.moving.directory(), copied);
                    if replicas.space.pressure(work.moving.directory()) > Pressure::None {
                        return Err(failed(&"the destination's disk is full"));
                    }
                }
                Err(CopyError::Original(error)) if error.kind() == ErrorKind::NotFound && tries < TRIES_MAX => tries += 1,
                Err(CopyError::Original(error)) => return Err(Cut::Original(error)),
                Err(CopyError::Copy(error)) => return Err(failed(&error)),
            },
        }
        work.moving.note(&work.relocation);
    }
    Ok(Turned::Moved(moved))
}

/// Before a step that fsyncs the copy, writes the copy's dirty bytes in turns. Returns the turn for that fsync.
fn prepare<'a>(replicas: &'a Replicas, work: &Work, step: Step) -> Result<Option<DiskTurn<'a>>, CopyError> {
    let is_fsync = matches!(step, Step::SyncCopy { .. } | Step::Complete(_));
    let Some(calls) = replicas.log_directories.calls_in(work.copy.folder()).filter(|_| is_fsync) else { return Ok(None) };
    let write_back = |bytes| {
        let _under_way = calls.begin();
        work.copy.write_back(bytes)
    };
    work.copy.write_back_head(&calls.turns, disk::Work::Move, write_back).map_err(CopyError::Copy)
}

/// Does one step on the copy; the bytes that it copied.
fn perform(replicas: &Replicas, work: &mut Work, step: Step, bytes: &mut Vec<u8>) -> Result<u64, CopyError> {
    let Work { partition, copy, relocation, .. } = work;
    // Of what reads one disk and writes another nobody could tell which hangs.
    let sync = |segment| {
        let _under_way = replicas.log_directories.calls_in(copy.folder()).map(|calls| calls.begin());
        copy.sync([segment]).map_err(CopyError::Copy)
    };
    match step {
        Step::Remove { segment } => {
            copy.take_out(segment).map_err(CopyError::Copy)?;
            relocation.on_removed(segment);
            Ok(0)
        }
        Step::Copy(piece) => {
            copy.copy_piece(&partition.site().files, piece, bytes)?;
            relocation.on_copied(piece, bytes);
            Ok(bytes.len() as u64)
        }
        Step::Complete(rest) => {
            let copied = copy.copy_rest(&partition.site().files, rest)?;
            sync(rest.segment)?;
            // Out of service it goes nowhere any more.
            let _ = partition.look(|log, _| relocation.on_whole(log, rest));
            Ok(copied)
        }
        Step::SyncCopy { segment } => {
            sync(segment)?;
            relocation.on_synced();
            Ok(0)
        }
        Step::SyncOriginal | Step::Ready => Ok(0),
    }
}

/// The end: nobody appends as long as `turn` is held, and nobody else changes files.
pub(super) fn arrive(maintenance: &Maintenance, work: &mut Work, turn: HeldTurn) -> Arrival {
    let (partition, moving) = (Arc::clone(&work.partition), Arc::clone(&work.moving));
    let mut woken = Vec::new();
    let from = partition.site().files.folder().parent().map(Path::to_owned).unwrap_or_default();
    let arrived = partition.alone(&moving, || {
        // Who takes it offline from here on finds the move there, should it hang.
        if maintenance.replicas.log_directories.is_offline(moving.directory()) || !moving.settle() {
            return Arrival::Off(Off::Called);
        }
        match copy_last(&maintenance.replicas, work).and_then(|()| exchange(maintenance, work, &from, &mut woken)) {
            Ok(()) => Arrival::There,
            Err(Cut::Off(off)) => Arrival::Off(off),
            Err(Cut::Original(error)) => {
                maintenance.replicas.on_disk_error(&partition, &error);
                Arrival::InDoubt
            }
        }
    });
    maintenance.replicas.look_for_failed([&partition].into_iter());
    // What has queued is written now, wherever that is; where that is in doubt, it was dropped.
    drop(turn);
    maintenance.replicas.waiters.wake(&woken);
    match arrived.unwrap_or(Arrival::HeldUp) {
        // An error has been told, and the broker stops.
        Arrival::There => make_durable(&maintenance.replicas, work, &from).map_or(Arrival::InDoubt, |()| Arrival::There),
        other => other,
    }
}

/// Copies what is missing and syncs it (V2).
fn copy_last(replicas: &Replicas, work: &mut Work) -> Result<(), Cut> {
    let partition = Arc::clone(&work.partition);
    let site = partition.site();
    let mut effects = Effects::default();
    partition.change(|log, _| log.take_closing_index(&mut effects))?;
    site.files.write_indexes(&effects.index).map_err(Cut::Original)?;
    // What is read has just been written, and waits for no disk.
    let under_way = replicas.log_directories.calls(work.moving.directory()).map(|calls| calls.begin());
    let mut bytes = Vec::new();
    while let Some(step) = partition.look(|log, _| work.relocation.last(log))? {
        perform(replicas, work, step, &mut bytes).map_err(|error| match error {
            CopyError::Original(error) => Cut::Original(error),
            CopyError::Copy(error) => failed(&error),
        })?;
        under_way.iter().for_each(UnderWay::again);
    }
    let (active, reserve, epochs) = partition.look(|log, _| {
        let active = log.segments().back().map_or(Offset::ZERO, |active| active.base);
        (active, log.options().preallocate.then_some(log.options().segment_bytes), log.epochs().to_text())
    })?;
    let finished = || {
        work.copy.create_segment(active)?;
        reserve.map_or(Ok(()), |bytes| work.copy.reserve(active, bytes))?;
        work.copy.copy_manifest(&site.files)?;
        // Syncs the folder, too.
        work.copy.write_epochs(|| Ok(epochs))
    };
    finished().map_err(|error| failed(&error))
}

/// The copy gets the partition's name, and is the partition.
fn exchange(maintenance: &Maintenance, work: &Work, from: &Path, woken: &mut Vec<milena_engine::types::Waiter>) -> Result<(), Cut> {
    let partition = &work.partition;
    let disk = maintenance.replicas.log_directories.disk();
    let directory = work.moving.directory();
    if maintenance.replicas.log_directories.is_offline(directory) {
        // Where it lies it can be served, there it could not.
        return Err(Cut::Off(Off::Called));
    }
    let folder = directory.join(format!("{}-{}", partition.stored_name, partition.index));
    let under_way = maintenance.replicas.log_directories.calls(directory).map(|calls| calls.begin());
    disk.rename(work.copy.folder(), &folder).map_err(|error| failed(&error))?;
    // From here on either folder may be found by the next start; both have everything, and the metadata say which (V4).
    let synced = disk.sync_dir(directory);
    drop(under_way);
    if !work.moving.has_settled() {
        // The partition is out of service, and the name of its folder may be another topic's by now.
        return Err(Cut::Off(Off::Called));
    }
    if synced.is_err() {
        // A start may find the former folder alone, and the journal there is about to let go of the partition.
        let unsynced = partition.look(|log, _| log.unsynced_segments()).unwrap_or_default();
        if let Err(error) = partition.sync_segments(&maintenance.replicas, unsynced) {
            maintenance.replicas.on_disk_error(partition, &error);
        }
        // What queued must not be acknowledged in a folder that a start may not find (P3).
        partition.take_out_of_service(OutOfService::Failed, woken);
    }
    let former = partition.site();
    let journal = maintenance.replicas.log_directories.journal(directory).filter(|_| former.journal.is_some()).cloned();
    let segments: Vec<_> =
        partition.look(|log, _| log.segments().iter().map(|segment| (segment.base, segment.generation)).collect()).unwrap_or_default();
    let files = work.copy.elsewhere(folder, segments.into_iter());
    partition.settle_in(Site { files, journal }, woken);
    partition.follow_pressure(&maintenance.replicas);
    synced.map_err(Cut::Original)?;
    assert!(partition.lies_in(directory), "V4: the partition uses the copy before its former directory is deleted");
    // Before its name goes: who opens by it afterwards plans anew.
    former.files.give_up_names();
    let renamed = folder_on_its_way_out(former.files.folder(), maintenance.node.os.entropy.uuid());
    match disk.rename(former.files.folder(), &renamed) {
        Ok(()) => maintenance.housekeeping.retire_folder_later(&maintenance.replicas, partition, renamed),
        // The partition is here now, and a start that finds the other directory sound drops what it has.
        Err(error) => _ = maintenance.replicas.on_directory_error(from, &error),
    }
    Ok(())
}

/// The former folder does not come back under the partition's name (V5), unless its directory has just failed.
fn make_durable(replicas: &Replicas, work: &Work, from: &Path) -> io::Result<()> {
    let (partition, to) = (&work.partition, work.moving.directory());
    if !replicas.log_directories.is_offline(from)
        && let Err(error) = replicas.log_directories.disk().sync_dir(from)
    {
        replicas.on_directory_error(from, &error);
    }
    replicas.log_directories.count_move(from, to);
    // What compaction takes must be known there to be synced, too.
    write_checkpoints(replicas)?;
    tracing::info!(topic = %partition.topic, partition = partition.index.get(), from = %from.display(), to = %to.display(), "partition_moved");
    Ok(())
}
