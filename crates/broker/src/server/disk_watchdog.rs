//! Takes a log directory offline when its I/O hangs, and replaces the threads that are blocked in it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_node::runtime::io_tracker::{Calls, LATE};
use milena_storage::replica::Replicas;
use milena_storage::replica::append_watchdog;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use super::scrape::Scraper;

/// Watches every log directory until the broker stops; returns who waits for the end of that.
///
/// Errors: there is no other thread to be had.
pub(crate) fn start(replicas: &Arc<Replicas>, scraper: &Arc<Scraper>) -> io::Result<impl Future<Output = ()> + Send + use<>> {
    let (clock, runtime) = (&replicas.node.os.clock, Handle::current());
    let (replicas, scraper) = (Arc::clone(replicas), Arc::clone(scraper));
    let directories = replicas.log_directories.all_calls();
    milena_os::thread::run_apart("disk-stalls", clock, async move {
        let mut watches = JoinSet::new();
        for (directory, calls) in directories {
            watches.spawn(watch(Arc::clone(&replicas), Arc::clone(&scraper), runtime.clone(), directory, calls));
        }
        tokio::select! {
            biased;
            _ = replicas.node.stopping.begun() => {}
            () = append_watchdog::watch(&replicas, &runtime) => {}
        }
        watches.shutdown().await;
    })
}

/// Takes `directory` offline when a call of it hangs. `scraper`: looks into all directories too. `runtime`: that of the connections.
async fn watch(replicas: Arc<Replicas>, scraper: Arc<Scraper>, runtime: Handle, directory: PathBuf, calls: Arc<Calls>) {
    let limit = replicas.node.config.log.disk_stall_timeout;
    tokio::select! {
        biased;
        () = calls.append_hangs.notified() => {}
        () = calls.stalled(limit) => {}
    }
    let why = format!("a read, write or sync has not returned for {} ms (milena.disk.stall.timeout.ms)", limit.as_millis());
    if !replicas.on_directory_error(&directory, &why) {
        return;
    }
    replicas.give_up_moves_into(&directory);
    calls.given_up.send_replace(true);
    replicas.background.replace_thread();
    replicas.cold_reads.replace_threads(&directory);
    scraper.replace_thread();
    if let Some(reason) = why_not_served(&replicas, &runtime, &directory).await {
        tracing::error!(directory = %directory.display(), reason, to_do = "repair the disk, then restart the broker", "io_threads_hang");
        replicas.node.stopping.fail(format!("{}: {reason}", directory.display()));
    }
}

/// Why the other directories cannot go on without the threads that hang in `directory`; `None`: they can.
async fn why_not_served(replicas: &Replicas, runtime: &Handle, directory: &Path) -> Option<String> {
    if let Some(partition) = append_watchdog::held_up_by(replicas, directory) {
        // One that is merely under way, in a disk of which other calls hang, ends meanwhile.
        replicas.node.os.clock.sleep(LATE).await;
        if append_watchdog::held_up_by(replicas, directory).is_some() {
            return Some(format!("a request that is stuck on its disk blocks all appends to {}-{}", partition.topic, partition.index));
        }
    }
    tokio::select! {
        biased;
        _ = runtime.spawn(async {}) => None,
        () = replicas.node.os.clock.sleep(replicas.node.config.log.disk_stall_timeout) => {
            Some("every request thread (num.io.threads) is stuck on its disk".to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use milena_engine::types::Waiter;
    use milena_os::Os;
    use milena_storage::maintenance::fixture::{append, first_of};
    use milena_storage::replica::partition::turn::Turns;
    use milena_testkit::broker::config;

    use super::*;
    use crate::server;

    const LIMIT: Duration = Duration::from_secs(30);

    /// Every thread of the runtime may wait for the disk.
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_disk_that_hangs_is_noticed_where_nothing_else_runs() {
        let server = server::start(config(&[("milena.disk.stall.timeout.ms", "1000")]), Os::in_memory()).await.expect("starts");
        first_of(&server.broker().replicas, "orders").await;
        let (_, calls) = server.broker().replicas.log_directories.all_calls().into_iter().next().expect("one");
        let (go_on, hangs) = std::sync::mpsc::channel::<()>();
        let hanging = tokio::spawn(async move {
            let _under_way = calls.begin();
            let _ = hangs.recv();
        });
        let why = server.wait_stopped().await;
        assert!(why.contains("milena.disk.stall.timeout.ms"), "{why}");
        drop(go_on);
        hanging.await.expect("no panic");
        server.shutdown(Duration::from_secs(10)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn appends_that_follow_one_another_do_not_hang() {
        let server = server::start(config(&[("milena.disk.stall.timeout.ms", "30000")]), Os::simulated(1)).await.expect("starts");
        let partition = first_of(&server.broker().replicas, "orders").await;
        let broker = server.broker();
        for _ in 0..5 {
            let _appending = broker.replicas.appends.begin(&partition.append_count);
            broker.node.os.clock.sleep(LIMIT - LATE).await;
        }
        let _stopped_meanwhile = broker.replicas.appends.begin(&partition.append_count);
        tokio::time::advance(10 * LIMIT).await;
        broker.node.os.clock.sleep(LIMIT / 2).await;
        assert!(!broker.node.stopping.has_begun());
        broker.node.os.clock.sleep(LIMIT).await;
        assert!(broker.node.stopping.has_begun());
    }

    #[tokio::test(start_paused = true)]
    async fn who_hangs_with_a_turn_in_a_sound_directory_stops_the_broker() {
        for (other, stops) in [(Waiter(1), true), (Waiter(2), false)] {
            let options = [("log.dirs", "/a,/b"), ("milena.disk.stall.timeout.ms", "30000")];
            let server = server::start(config(&options), Os::simulated(1)).await.expect("starts");
            let orders = first_of(&server.broker().replicas, "orders").await;
            let broker = server.broker();
            let payments = first_of(&broker.replicas, "payments").await;
            let (sound, bad) = if orders.lies_in(Path::new("/a")) { (orders, payments) } else { (payments, orders) };
            let mut turns = Turns::of_client(&broker.replicas);
            append(&broker.node, &bad, Waiter(1), 5, &mut turns);
            append(&broker.node, &sound, other, 5, &mut turns);
            let _hangs = broker.replicas.appends.begin(&bad.append_count);
            broker.node.os.clock.sleep(3 * LIMIT).await;
            assert_eq!((bad.is_out_of_service(), broker.node.stopping.has_begun()), (true, stops));
        }
    }
}
