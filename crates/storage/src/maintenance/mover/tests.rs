use std::pin::pin;
use std::task::{Context, Waker};

use milena_control::cluster::forward::Patience;
use milena_engine::metadata::TopicRef;
use milena_engine::types::{LeaderEpoch, Waiter};
use milena_os::Os;
use milena_os::disk::Disk;
use milena_os::disk::sim::{Faults, Operation, SimDisk};
use milena_os::thread::spawn_named;

use super::*;
use crate::maintenance::Maintenance;
use crate::maintenance::fixture::{append, first, start, with_orders};
use crate::replica::partition::OutOfService;
use crate::replica::partition::turn::Turns;

/// A move to which little is missing.
fn ready(maintenance: &Maintenance, partition: &Arc<Partition>, to: &Path) -> Work {
    let mut work = Work::begin(&maintenance.replicas, partition, to).expect("a folder");
    while !matches!(copy::turn(maintenance, &mut work), Turned::Ready) {}
    work
}

/// In doubt is, which of two folders a start takes for the partition: what is appended to one of them now may not be there then.
#[tokio::test]
async fn what_queued_is_not_acknowledged_where_a_move_ends_in_doubt() {
    let disk = SimDisk::new(1, Faults::NONE);
    let os = Os { disk: Disk::Sim(Arc::clone(&disk)), ..Os::in_memory() };
    let (server, partition) = with_orders(&os, &[("log.dirs", "/a,/b")]).await;
    let broker = server.broker();
    let to = if partition.site().files.folder().starts_with("/a") { "/b" } else { "/a" };
    let mut work = ready(&broker.maintenance, &partition, Path::new(to));
    let mut turns = Turns::of_client(&broker.replicas);
    append(&broker.node, &partition, Waiter(1), 5, &mut turns);
    turns.perform(&[], &broker.replicas);

    let turn = HeldTurn::ask(&broker.replicas, &partition, Waiter(2)).expect("in service");
    assert_eq!(turn.is_there(), Ok(true));
    let signal = Arc::new(Signal::default());
    let client = broker.replicas.waiters.register(Arc::clone(&signal));
    let queued = append(&broker.node, &partition, client.waiter(), 5, &mut turns);
    // Of the record that the copy lacks.
    disk.fail_next(Operation::Read);
    let arrival = copy::arrive(&broker.maintenance, &mut work, turn);
    assert!(matches!(arrival, Arrival::InDoubt), "{arrival:?}");
    tokio::time::timeout(Duration::from_secs(10), signal.raised()).await.expect("woken");
    assert_eq!(partition.out_of_service(), Some(OutOfService::Failed));
    assert!(partition.log_end() < queued.counts_at && partition.high_watermark() < queued.counts_at);
}

/// It would be out of service there.
#[tokio::test]
async fn a_partition_does_not_arrive_in_a_directory_that_has_failed() {
    let os = Os::in_memory();
    let (server, partition) = with_orders(&os, &[("log.dirs", "/a,/b,/c")]).await;
    let broker = server.broker();
    let from = partition.site().files.folder().to_owned();
    // Without the first, which has the metadata log, the broker would stop.
    let to = Path::new(if from.starts_with("/b") { "/c" } else { "/b" });
    let mut work = ready(&broker.maintenance, &partition, to);
    broker.replicas.log_directories.take_offline(to, &broker.node.config.metadata_log_dir, "its disk");
    let turn = HeldTurn::ask(&broker.replicas, &partition, Waiter(2)).expect("in service");
    let arrival = copy::arrive(&broker.maintenance, &mut work, turn);
    assert!(matches!(arrival, Arrival::Off(_)), "{arrival:?}");
    assert_eq!((partition.site().files.folder(), partition.out_of_service()), (&*from, None));
}

/// Whoever has it may have it for long; and the next move asks for it in this one's place, so that nobody would ever tell this one.
#[tokio::test]
async fn a_move_that_is_called_off_does_not_wait_for_the_turn() {
    let os = Os::in_memory();
    let (server, partition) = with_orders(&os, &[("log.dirs", "/a,/b")]).await;
    let broker = &Arc::clone(server.broker());
    let [from, to] = if partition.lies_in(Path::new("/a")) { ["/a", "/b"] } else { ["/b", "/a"] }.map(Path::new);
    let work = ready(&broker.maintenance, &partition, to);
    *partition.moving_slot() = Some(Arc::clone(&work.moving));
    let mut turns = Turns::of_client(&broker.replicas);
    append(&broker.node, &partition, Waiter(u64::MAX), 5, &mut turns);

    let worker = os.worker("mover", 1).expect("a worker");
    let mut arriving = pin!(arrive(&broker.maintenance, &worker, work));
    assert!(arriving.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending(), "somebody has the turn");
    Mover::place(&broker.maintenance, &partition, from).await.expect("a sound disk");
    let left = tokio::time::timeout(Duration::from_secs(10), arriving).await.expect("it does not wait").expect("done");
    assert!(left.is_some_and(|work| work.moving.is_called_off()));
    turns.perform(&[], &broker.replicas);
    server.shutdown(Duration::from_secs(10)).await;
}

/// The disk there may never answer, and who needs the partition's files otherwise is at work for other directories, too.
#[tokio::test]
async fn nobody_waits_for_a_move_into_a_directory_that_hangs() {
    let (server, partition) = with_orders(&Os::in_memory(), &[("log.dirs", "/a,/b,/c")]).await;
    let broker = Arc::clone(server.broker());
    let to = Path::new(if partition.lies_in(Path::new("/b")) { "/c" } else { "/b" });
    let moving = Arc::new(Moving::new(to.join("copy")));
    let (tell, told) = std::sync::mpsc::channel();
    let (end, ends) = std::sync::mpsc::channel::<()>();
    let (moved, its_end) = (Arc::clone(&partition), Arc::clone(&moving));
    let hangs = spawn_named("hangs", move || {
        moved.alone(&its_end, || {
            assert!(its_end.settle());
            tell.send(()).expect("somebody waits");
            let _ = ends.recv();
            its_end.has_settled()
        })
    });
    told.recv().expect("it begins");
    let (synced, syncing) = (Arc::clone(&partition), Arc::clone(&broker.replicas));
    let waits = spawn_named("waits", move || synced.sync_closed(&syncing)).expect("a thread");
    assert!(broker.replicas.on_directory_error(to, &"it hangs"));
    broker.replicas.give_up_moves_into(to);
    assert!(waits.join().expect("no panic").is_ok());
    assert_eq!(partition.out_of_service(), Some(OutOfService::Failed));
    assert!(partition.lead(LeaderEpoch(9)).is_err());
    let orders = vec![TopicRef::Name("orders".to_owned())];
    broker.node.cluster.forward.delete_topics(orders, Patience::Endless).await.expect("answered");
    assert!(broker.replicas.partitions.hosted().by_name("orders").is_none());
    drop(end);
    assert_eq!(hangs.expect("a thread").join().expect("no panic"), Some(false), "it comes back, and changes nothing any more");
}

/// What it has is known to be synced, and may be hundreds of gigabytes, for which clients would wait.
#[tokio::test]
async fn a_move_that_is_found_is_known_at_once_and_writes_nothing_again() {
    let os = Os::in_memory();
    let options = [("log.dirs", "/a,/b"), ("log.segment.bytes", "1048576")];
    let (server, partition) = with_orders(&os, &options).await;
    let broker = server.broker();
    let mut turns = Turns::of_client(&broker.replicas);
    for _ in 0..3 {
        append(&broker.node, &partition, Waiter(1), 600_000, &mut turns);
        turns.perform(&[], &broker.replicas);
    }
    let work = ready(&broker.maintenance, &partition, Path::new(if partition.lies_in(Path::new("/a")) { "/b" } else { "/a" }));
    *partition.moving_slot() = Some(Arc::clone(&work.moving));
    server.shutdown(Duration::from_secs(10)).await;

    let copied = work.moving.folder().join(FileKind::Log.name(Offset::ZERO));
    let changes = || os.disk.metadata(&copied).expect("it is kept").modified_ms;
    let before = changes();
    let server = start(&os, &options).await;
    let moving = first(&server.broker().replicas, "orders").moving().expect("found");
    assert_eq!((moving.folder(), moving.end()), (work.moving.folder(), Offset(2)));
    assert_eq!(changes(), before);
}
