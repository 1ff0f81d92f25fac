//! Appends that do not return. They go into the page cache, but a file system whose disk is dead makes them wait too.
//!
//! They are too many to look at the clock for each. A partition counts where one begins and where it ends, and a task finds the count that stands still.
//! It looks while something is appended, and once more after that.
//!
//! Budget of an append: two additions to a number of its partition, and one load.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Notify;

use crate::replica::Replicas;
use crate::replica::partition::Partition;

/// Between two looks at most.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// What the appends of all partitions tell the task.
#[derive(Debug, Default)]
pub struct Appends {
    /// The task is going to look.
    watched: AtomicBool,
    stir: Notify,
}

/// Beginnings and ends of one partition's appends: odd while one is under way. Changed by who has the append turn.
#[derive(Debug, Default)]
pub struct AppendCount(AtomicU64);

/// An append, until this is dropped.
pub struct Appending<'a>(&'a AppendCount);

impl Appends {
    /// Bytes go into the files of the partition that `count` belongs to.
    pub fn begin<'a>(&self, count: &'a AppendCount) -> Appending<'a> {
        count.0.fetch_add(1, Ordering::SeqCst);
        if !self.watched.load(Ordering::SeqCst) && !self.watched.swap(true, Ordering::SeqCst) {
            self.stir.notify_one();
        }
        Appending(count)
    }
}

impl AppendCount {
    /// The number of the append that is under way.
    fn under_way(&self) -> Option<u64> {
        Some(self.0.load(Ordering::SeqCst)).filter(|count| !count.is_multiple_of(2))
    }
}

impl Drop for Appending<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_add(1, Ordering::Release);
    }
}

/// Tells the directory of each append that has lasted for `milena.disk.stall.timeout.ms`; never returns. `runtime`: that of the connections.
pub async fn watch(replicas: &Replicas, runtime: &Handle) {
    let limit = replicas.node.config.log.disk_stall_timeout;
    let pause = (limit / 4).min(PAUSE_MAX);
    // For how long each was seen, in pauses and not by the clock: that goes on while the process is stopped.
    let mut seen = BTreeMap::new();
    loop {
        if seen.is_empty() {
            replicas.appends.stir.notified().await;
        }
        replicas.node.os.clock.sleep(pause).await;
        replicas.appends.watched.store(false, Ordering::SeqCst);
        let before = std::mem::take(&mut seen);
        let hosted = replicas.partitions.hosted();
        for partition in hosted.topics_with_held().flat_map(|topic| topic.partitions()) {
            let Some(count) = partition.append_count.under_way() else { continue };
            let calls = replicas.log_directories.calls_in(partition.site().files.folder());
            let Some(calls) = calls.filter(|calls| !calls.is_given_up()) else { continue };
            let append = (partition.topic_id, partition.index, count);
            let lasted = before.get(&append).map_or(Duration::ZERO, |lasted| *lasted + pause);
            seen.insert(append, lasted);
            if lasted >= limit {
                calls.append_hangs.notify_one();
            }
        }
        if !seen.is_empty() {
            // The thread that hangs may be the one that listened to the sockets, while the others sleep. Whoever wakes up takes that over.
            drop(runtime.spawn(async {}));
        }
    }
}

/// A partition in service whose append turn is held by somebody who hangs in `directory`: one request had batches for both.
pub fn held_up_by(replicas: &Replicas, directory: &Path) -> Option<Arc<Partition>> {
    let hosted = replicas.partitions.hosted();
    let partitions = || hosted.topics_with_held().flat_map(|topic| topic.partitions());
    let hanging = partitions().filter(|partition| partition.lies_in(directory) && partition.append_count.under_way().is_some());
    let holders: Vec<_> = hanging.filter_map(|partition| partition.turn_holder()).collect();
    partitions()
        .find(|partition| !partition.is_out_of_service() && partition.turn_holder().is_some_and(|holder| holders.contains(&holder)))
        .cloned()
}
