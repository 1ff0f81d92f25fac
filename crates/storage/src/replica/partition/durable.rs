//! Makes the appends of a `power-safe` partition durable, through the journal or by an fsync of the segment.

use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard};

use milena_control::cluster::NodeContext;
use milena_engine::disk::{Work, Writer};
use milena_engine::journal::route::{self, Conditions, Route};
use milena_engine::types::{Offset, Waiter};
use milena_node::runtime::io_tracker::UnderWay;
use milena_support::lock;

use super::{OutOfService, Partition};
use crate::replica::Replicas;
use crate::replica::journal::{Journal, Pause};

impl Partition {
    fn routing(&self) -> MutexGuard<'_, Route> {
        lock(&self.routing)
    }

    pub(crate) fn is_bypassing(&self) -> bool {
        self.routing().is_bypassing()
    }

    /// Whose share of the disk its appends use.
    pub fn writer(&self) -> Writer {
        if self.status.catching_up.load(Ordering::Relaxed) { Writer::CatchUp } else { Writer::Topic(self.topic_id) }
    }

    /// The pause that its producer or fetcher must make before it appends again.
    pub fn pause(&self) -> Option<Pause> {
        let pause = self.site().journal.as_ref().filter(|journal| journal.is_under_pressure())?.pause_for(self.writer())?;
        // A disk that stalls has a queue too, and the other replicas commit without it.
        (pause.is_for_overload() || !self.commits_by_majority()).then_some(pause)
    }

    /// Submits written batches to the journal, or returns their size if they need an fsync instead. The caller holds the append turn.
    pub(super) fn route<'a>(
        self: &Arc<Self>,
        node: &NodeContext,
        journal: &Arc<Journal>,
        batches: impl Iterator<Item = (Offset, &'a [u8])> + Clone,
    ) -> usize {
        let bytes = batches.clone().map(|(_, batch)| batch.len()).sum();
        if bytes == 0 {
            return 0;
        }
        let mut routing = self.routing();
        let conditions = Conditions {
            threshold: journal.bypass_bytes(),
            durable: Offset(self.durable_end.load(Ordering::Acquire)),
            crowded: journal.is_crowded(),
        };
        let was_bypassing = routing.is_bypassing();
        let path = routing.choose_unless_light(batches.clone(), conditions, || journal.keeps(self.writer(), bytes));
        if was_bypassing != routing.is_bypassing() {
            let retained = routing.retained().count();
            tracing::debug!(topic = %self.topic, partition = self.index.get(), ?path, retained, threshold = conditions.threshold, "append_path_changed");
        }
        if path == route::Path::Segment {
            node.metrics.journal_bypassed_bytes.add(bytes as u64);
            return bytes;
        }
        if routing.retained().next().is_some() {
            journal.submit(self, routing.retained());
        }
        routing.drop_retained();
        drop(routing);
        journal.submit(self, batches);
        0
    }

    /// Starts writeback of the active segment if it is in `directory`. An error is left for the next fsync to report.
    pub(crate) fn start_write_back(&self, directory: &Path) {
        let site = self.site();
        if site.files.directory() == directory && !self.is_out_of_service() {
            site.files.start_write_back();
        }
    }

    /// Fsyncs the `.log` files up to the log end if they are in `directory`, and adds the waiters that this releases to `woken`.
    ///
    /// It does not hold [`Partition::stay`]: continuous fsyncs would starve a move, and a move into a hung directory would block this
    /// directory's only fsync thread. A move fsyncs everything itself, so the result is ignored if one completes meanwhile.
    pub(crate) fn sync_records(&self, replicas: &Replicas, directory: &Path, work: Work, woken: &mut Vec<Waiter>) -> io::Result<()> {
        let site = self.site.load_full();
        if self.is_out_of_service() || site.files.directory() != directory {
            return Ok(());
        }
        let has_moved = || !Arc::ptr_eq(&site, &self.site());
        let turn = self.prepare_fsync(replicas, work)?;
        // The kernel reports a write error to only one of two concurrent fsyncs; see `sync_segments`.
        let flushing = lock(&self.flushing);
        let Ok((end, segments)) = self.look(|log, _| (log.end(), log.segments_with_unsynced_records())) else { return Ok(()) };
        if !segments.is_empty() {
            let began = replicas.node.monotonic();
            let under_way = replicas.log_directories.calls(directory).map(|calls| calls.begin());
            match site.files.sync_records(segments.into_iter().inspect(|_| under_way.iter().for_each(UnderWay::again))) {
                Ok(()) => {
                    replicas.node.metrics.log_sync_time.observe(replicas.node.monotonic() - began);
                    // Under `flushing`, so that it cannot follow the checkpoint that lowers the marks for a truncation.
                    replicas.log_directories.note_synced(directory, (self.topic_id, self.index), end);
                }
                Err(_) if has_moved() => return Ok(()),
                Err(error) => {
                    self.take_out_of_service(OutOfService::Failed, woken);
                    return self.unless_deleted(Err(error));
                }
            }
        }
        drop(flushing);
        drop(turn);
        // Even if another fsync came first: a checkpoint does not release waiters.
        if let Ok(mut state) = self.lock()
            && !has_moved()
        {
            state.log.on_records_synced(end);
            self.on_ends(&mut state, woken);
        }
        self.routing().on_synced(Offset(self.durable_end.load(Ordering::Acquire)));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use milena_engine::log::FileKind;
    use milena_os::Os;
    use milena_os::disk::sim::Crash;

    use super::*;
    use crate::maintenance::fixture::{append, first, start, with_orders};
    use crate::replica::partition::turn::Turns;

    const LARGE: usize = 200_000;

    fn write(replicas: &Replicas, partition: &Arc<Partition>, length: usize) {
        let mut turns = Turns::of_client(replicas);
        append(&replicas.node, partition, Waiter(u64::MAX), length, &mut turns);
        turns.perform(&[], replicas);
    }

    #[tokio::test]
    async fn records_of_both_paths_survive_a_power_failure() {
        let os = Os::in_memory();
        let (server, partition) = with_orders(&os, &[]).await;
        let broker = server.broker();
        for length in [5, LARGE, 5, 5, 5, 5, 5] {
            write(&broker.replicas, &partition, length);
        }
        assert_eq!(partition.high_watermark(), Offset(7));
        assert!(broker.node.metrics.journal_bypassed_bytes.get() > LARGE as u64 && broker.node.metrics.journal_bytes.get() < LARGE as u64);
        assert!(!partition.routing().is_bypassing());
        let disk = os.sim_disk().expect("simulated").fork();
        disk.crash(Crash::Power);
        let restarted = start(&Os { disk: milena_os::disk::Disk::Sim(disk), ..Os::in_memory() }, &[]).await;
        assert_eq!(first(&restarted.broker().replicas, "orders").high_watermark(), Offset(7));
        for server in [server, restarted] {
            server.shutdown(Duration::from_secs(10)).await;
        }
    }

    #[tokio::test]
    async fn a_failed_fsync_acknowledges_nothing() {
        let os = Os::in_memory();
        let (server, partition) = with_orders(&os, &[]).await;
        write(&server.broker().replicas, &partition, 5);
        os.sim_disk().expect("simulated").fail_write_back(&partition.site().files.folder().join(FileKind::Log.name(Offset::ZERO)));
        write(&server.broker().replicas, &partition, LARGE);
        assert_eq!((partition.high_watermark(), partition.out_of_service()), (Offset(1), Some(OutOfService::Failed)));
    }

    /// A producer with `acks=1` does not wait for the disk, so the broker has to stop reading from it.
    #[tokio::test]
    async fn a_slow_fsync_holds_producers_back() {
        let (os, directory) = (Os::real(), tempfile::tempdir().expect("a temporary directory"));
        let (server, partition) = with_orders(&os, &[("log.dirs", &directory.path().to_string_lossy())]).await;
        let broker = server.broker();
        let mut batches = 0;
        {
            let _stalled = partition.flushing.lock().expect("not poisoned");
            while partition.pause().is_none() {
                write(&broker.replicas, &partition, 1 << 20);
                batches += 1;
                assert!(batches <= 34, "one round in progress and one waiting");
            }
            assert_eq!(partition.high_watermark(), Offset::ZERO);
        }
        if let Some(pause) = partition.pause() {
            pause.over().await;
        }
        broker.replicas.log_directories.syncs_settled().await;
        assert_eq!(partition.high_watermark(), Offset(batches));
        server.shutdown(Duration::from_secs(10)).await;
    }

    /// The fsync makes the journal's entries redundant, but gives recovery no later place to start.
    #[tokio::test]
    async fn a_journal_checkpoint_includes_partitions_that_bypassed_it() {
        let (server, partition) = with_orders(&Os::in_memory(), &[]).await;
        write(&server.broker().replicas, &partition, 5);
        write(&server.broker().replicas, &partition, LARGE);
        partition.site().journal.as_ref().expect("power-safe").checkpoint().expect("a sound disk");
        assert_eq!(partition.checkpointed(), Offset(2));
        server.shutdown(Duration::from_secs(10)).await;
    }

    #[tokio::test]
    async fn an_fsync_does_not_wait_for_a_move() {
        let (server, partition) = with_orders(&Os::in_memory(), &[]).await;
        let moving = Arc::new(crate::replica::partition::moving::Moving::new("/elsewhere/copy".into()));
        partition.alone(&moving, || write(&server.broker().replicas, &partition, LARGE)).expect("nobody stays");
        assert_eq!(partition.high_watermark(), Offset(1));
        server.shutdown(Duration::from_secs(10)).await;
    }

    #[tokio::test]
    async fn a_checkpoint_bounds_recovery() {
        let (server, partition) = with_orders(&Os::in_memory(), &[("milena.journal.bytes", "8388608")]).await;
        for _ in 0..5 {
            assert_eq!(partition.checkpointed() > Offset::ZERO, partition.log_end() >= Offset(4));
            write(&server.broker().replicas, &partition, 1 << 20);
        }
        assert_eq!(partition.resume().as_ref().map(|point| point.offset), Some(Offset(4)));
        server.shutdown(Duration::from_secs(10)).await;
    }
}
