//! Syncs of everything that is written, the active segment too: of one partition, or of many by one sync of their file system.
//!
//! What is synced needs no journal any more, and the next recovery begins behind it where the moment was good: see `engine/log/resume`.
//!
//! Not here: syncs of closed segments for the checkpoint of recovery points (`retention`), of batches that a topic wants synced (`turn`).

use std::io;
use std::path::Path;
use std::sync::{Arc, mpsc};

use milena_engine::disk::Work;
use milena_engine::log::{Covered, Effects, ResumePoint};
use milena_engine::types::Offset;
use milena_node::runtime::io_tracker::UnderWay;
use milena_os::disk::{Disk, FileSystem};

use super::Partition;
use crate::replica::Replicas;
use crate::replica::sync_threads::SyncThreads;

/// How often a sync looks for a moment in which nothing of a partition is on its way.
const TRIES: usize = 100;
/// From how many partitions on one sync of their file system is cheaper, although it waits for what all others have written: each takes four.
pub(crate) const TOGETHER_FROM: usize = 256;

/// What a sync is to do.
struct Plan {
    covered: Covered,
    /// Segments; none: everything is synced.
    unsynced: Vec<Offset>,
    /// For when it is done.
    resume: Option<ResumePoint>,
    effects: Effects,
}

impl Partition {
    /// Syncs everything that is written, the active segment too, and moves the recovery point.
    pub(crate) fn sync_written(&self, replicas: &Replicas) -> io::Result<()> {
        // As in `sync_closed`: the turn may be held for ever.
        if self.is_out_of_service() {
            return Ok(());
        }
        let _one_after_another = self.syncing();
        let Ok(_stays) = self.stay() else { return Ok(()) };
        let Some(plan) = self.plan_sync(std::thread::yield_now) else { return Ok(()) };
        self.unless_deleted(self.perform_staying(&plan.effects).map(drop))?;
        let turn = self.prepare_fsync(replicas, Work::Checkpoint)?;
        self.unless_deleted(self.sync_segments(replicas, plan.unsynced.clone()))?;
        drop(turn);
        self.on_synced(plan);
        Ok(())
    }

    /// `wait`: for others to go on, while something of the log is on its way. `None`: it is out of service, or everything is synced.
    fn plan_sync(&self, mut wait: impl FnMut()) -> Option<Plan> {
        let mut effects = Effects::default();
        let mut plan = || {
            self.change(|log, _| {
                log.take_closing_index(&mut effects);
                // The active segment counts as unsynced for ever; with nothing new in it there is nothing to do. An entry that was taken counts as
                // written, so it must be.
                let is_done = effects.index.is_empty() && log.recovery_point() == log.end() && log.synced() == log.end();
                let unsynced = if is_done { vec![] } else { log.unsynced_segments() };
                let on_its_way = log.end() != log.reserved_end();
                (log.covered(), unsynced, log.resume_point(), on_its_way)
            })
        };
        let mut planned = plan().ok()?;
        // A moment in which nothing is on its way comes soon, or else with the next sync.
        for _ in 0..TRIES {
            let (_, unsynced, _, on_its_way) = &planned;
            if unsynced.is_empty() || !on_its_way {
                break;
            }
            wait();
            planned = plan().ok()?;
        }
        let (covered, unsynced, resume, _) = planned;
        (!unsynced.is_empty()).then_some(Plan { covered, unsynced, resume, effects })
    }

    fn on_synced(&self, plan: Plan) {
        // Out of service it is loaded anew, from what was synced before: another one's sync may have heard of an error that this one did not.
        let flushed = self.change(|log, _| log.on_flushed(plan.covered));
        self.list_synced_segments();
        if let Some(point) = plan.resume.filter(|_| flushed.is_ok()) {
            self.note_resume_point(point);
        }
    }
}

/// As [`Partition::sync_written`] for each; they lie in `directory`. Many are synced by one sync of its file system, where that can be relied upon.
///
/// Errors: of one nobody knows what the disk has; it is out of service, and others may not be synced.
pub(crate) fn sync_all_written(replicas: &Arc<Replicas>, partitions: &[Arc<Partition>], directory: &Path) -> io::Result<()> {
    let are_many = partitions.len() >= TOGETHER_FROM;
    let Some(file_system) = are_many.then(|| replicas.log_directories.file_system(directory)).flatten() else {
        return sync_each(replicas, partitions);
    };
    let _held = replicas.log_directories.journal(directory).map(|journal| journal.hold_backlog(replicas)).transpose()?;
    sync_together(replicas, partitions, directory, file_system)
}

/// The threads are its own, so that no round of fsyncs waits for them.
fn sync_each(replicas: &Arc<Replicas>, partitions: &[Arc<Partition>]) -> io::Result<()> {
    // A simulation has only one thread.
    if !matches!(replicas.node.os.disk, Disk::Real) {
        return partitions.iter().try_for_each(|partition| partition.sync_written(replicas));
    }
    let (results, received) = mpsc::channel();
    let replicas = Arc::clone(replicas);
    SyncThreads::default().run(partitions.len(), partitions.to_vec(), move |partition| {
        let _ = results.send(partition.sync_written(&replicas));
    });
    // A sync that has panicked sends nothing.
    partitions.iter().try_for_each(|_| received.try_recv().map_err(io::Error::other)?)
}

fn sync_together(replicas: &Replicas, partitions: &[Arc<Partition>], directory: &Path, file_system: &FileSystem) -> io::Result<()> {
    let mut planned = Vec::with_capacity(partitions.len());
    for partition in partitions.iter().filter(|partition| !partition.is_out_of_service()) {
        let syncing = partition.syncing();
        // It may have moved away since it was named, and this is not the sync that it needs.
        let Some(stays) = partition.stay().ok().filter(|_| partition.lies_in(directory)) else { continue };
        if let Some(plan) = partition.plan_sync(std::thread::yield_now) {
            partition.unless_deleted(partition.perform_staying(&plan.effects).map(drop))?;
            planned.push((partition, partition.site(), plan, (syncing, stays)));
        }
    }
    let began = replicas.node.now().monotonic;
    let under_way = replicas.log_directories.calls(directory).map(|calls| calls.begin());
    let synced = || {
        let mut beside = Vec::new();
        for (partition, site, ..) in &planned {
            let begun = site.files.begin_epochs(|| partition.epochs_text());
            partition.unless_deleted(begun.map(|epochs| beside.extend(epochs.map(|epochs| (partition, epochs)))))?;
        }
        file_system.sync()?;
        if beside.is_empty() {
            return Ok(());
        }
        under_way.iter().for_each(UnderWay::again);
        for (partition, epochs) in beside {
            partition.unless_deleted(epochs.put_in_place())?;
        }
        file_system.sync()
    };
    let together: io::Result<()> = synced();
    drop(under_way);
    match &together {
        Ok(()) => replicas.node.metrics.log_sync_time.observe(replicas.node.now().monotonic - began),
        // It may be about anybody's files, and of long ago.
        Err(error) => tracing::warn!(directory = %directory.display(), %error, "partitions_synced_one_by_one"),
    }
    for (partition, site, plan, _held) in planned {
        match &together {
            Ok(()) => site.files.on_all_synced(&plan.unsynced),
            Err(_) => partition.unless_deleted(partition.sync_segments(replicas, plan.unsynced.clone()))?,
        }
        partition.on_synced(plan);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use milena_control::cluster::forward::Patience;
    use milena_engine::log::FileKind;
    use milena_engine::types::{PartitionIndex, Waiter};
    use milena_os::Os;
    use milena_protocol::batch::BatchOptions;

    use super::*;
    use crate::maintenance::fixture::{append, append_with, with_orders};
    use crate::replica::partition::OutOfService;
    use crate::replica::partition::turn::Turns;

    /// Two sync the same file, and the kernel tells one of them that the disk has failed.
    #[tokio::test]
    async fn a_sync_beside_a_failed_one_proves_nothing() {
        let (server, partition) = with_orders(&Os::in_memory(), &[]).await;
        let mut turns = Turns::of_client(&server.broker().replicas);
        append(&server.broker().node, &partition, Waiter(u64::MAX), 5, &mut turns);
        turns.perform(&[], &server.broker().replicas);
        let plan = partition.plan_sync(|| ()).expect("something is written");
        assert!(plan.resume.is_some());
        let before = partition.resume().as_ref().map(|point| point.offset);
        partition.note_out_of_service(OutOfService::Failed);
        partition.on_synced(plan);
        assert_eq!(partition.resume().as_ref().map(|point| point.offset), before);
        server.shutdown(Duration::from_secs(10)).await;
    }

    /// The number of producers does not prevent a resume point.
    #[tokio::test]
    async fn only_what_is_on_its_way_is_waited_for() {
        let (server, partition) = with_orders(&Os::in_memory(), &[]).await;
        let broker = server.broker();
        let mut turns = Turns::of_client(&broker.replicas);
        append(&broker.node, &partition, Waiter(u64::MAX), 5, &mut turns);
        turns.perform(&[], &broker.replicas);
        for producer in 0..257 {
            let options = BatchOptions { producer_id: producer, producer_epoch: 0, base_sequence: 0, ..BatchOptions::default() };
            append_with(&broker.node, &partition, Waiter(u64::MAX), 5, options, &mut turns);
        }
        let mut waits = 0;
        let plan = partition.plan_sync(|| waits += 1);
        assert_eq!((waits, plan.is_some()), (TRIES, true));
        turns.perform(&[], &broker.replicas);
        let plan = partition.plan_sync(|| waits += 1).expect("something is written");
        assert_eq!((waits, plan.resume.map(|point| point.offset)), (TRIES, Some(Offset(258))));
        server.shutdown(Duration::from_secs(10)).await;
    }

    /// One that has moved away meanwhile needs a sync of another file system.
    #[tokio::test]
    async fn a_partition_is_synced_where_it_lies() {
        let (server, partition) = with_orders(&Os::in_memory(), &[("log.dirs", "/a,/b")]).await;
        let broker = server.broker();
        let mut turns = Turns::of_client(&broker.replicas);
        append(&broker.node, &partition, Waiter(u64::MAX), 5, &mut turns);
        turns.perform(&[], &broker.replicas);
        let (here, elsewhere): (Vec<&Path>, Vec<&Path>) = ["/a", "/b"].map(Path::new).into_iter().partition(|path| partition.lies_in(path));
        for (directory, synced) in [(elsewhere[0], 0), (here[0], 1)] {
            let file_system = broker.replicas.log_directories.file_system(directory).expect("simulated");
            sync_together(&broker.replicas, std::slice::from_ref(&partition), directory, file_system).expect("a sound disk");
            assert_eq!(partition.look(|log, _| log.synced()), Ok(Offset(synced)));
        }
        server.shutdown(Duration::from_secs(10)).await;
    }

    /// The kernel tells of a failed write-back once: here to the sync of a partition that it is not about, behind which one for the other goes well.
    #[tokio::test]
    async fn an_error_is_told_to_the_partition_that_it_is_about() {
        let os = Os::in_memory();
        let (server, sound) = with_orders(&os, &[]).await;
        let broker = server.broker();
        let topic = broker.node.cluster.topic_on_first_use("lost");
        broker.node.cluster.forward.create_topics(vec![topic], false, Patience::Endless).await.expect("answered");
        let lost = broker.replicas.partitions.hosted().by_name("lost").and_then(|topic| topic.partition(PartitionIndex(0))).map(Arc::clone);
        let lost = lost.expect("made");
        let mut turns = Turns::of_client(&broker.replicas);
        for partition in [&sound, &lost] {
            append(&broker.node, partition, Waiter(u64::MAX), 5, &mut turns);
            turns.perform(&[], &broker.replicas);
        }
        let folder = lost.site().files.folder().to_owned();
        let directory = folder.parent().expect("a log directory");
        let file_system = broker.replicas.log_directories.file_system(directory).expect("simulated");
        os.sim_disk().expect("simulated").fail_write_back(&folder.join(FileKind::Log.name(Offset::ZERO)));
        sync_together(&broker.replicas, std::slice::from_ref(&sound), directory, file_system).expect("nothing of it is lost");
        assert_eq!(sound.look(|log, _| log.synced()), Ok(Offset(1)));
        sync_together(&broker.replicas, std::slice::from_ref(&lost), directory, file_system).expect_err("its record is lost");
        assert_eq!(lost.out_of_service(), Some(OutOfService::Failed));
        assert!(broker.replicas.log_directories.file_system(directory).is_none(), "each is synced by itself from now on");
        server.shutdown(Duration::from_secs(10)).await;
    }
}
