//! What is lost on the way to a partition's files, and who is told.

use std::time::Duration;

use milena_engine::log::FileKind;
use milena_node::runtime::waiters::Signal;
use milena_os::Os;

use super::*;
use crate::maintenance::fixture::{append, first_of, start, with_orders};
use crate::replica::closing::Stopped;

#[tokio::test]
async fn whoever_waits_at_a_turn_that_is_lost_is_woken() {
    let os = Os::in_memory();
    let (server, partition) = with_orders(&os, &[]).await;
    let broker = server.broker();
    let signal = Arc::new(Signal::default());
    let reader = broker.replicas.waiters.register(Arc::clone(&signal));
    assert!(partition.park_reader(Offset::ZERO, reader.waiter()));
    let mut turns = Turns::of_client(&broker.replicas);
    append(&broker.node, &partition, Waiter(u64::MAX), 5, &mut turns);
    drop(turns);
    tokio::time::timeout(Duration::from_secs(10), signal.raised()).await.expect("woken");
    assert_eq!(partition.out_of_service(), Some(OutOfService::Failed));
}

/// Whoever was to write it hangs in another disk: a clean stop would tell the next start of batches that are not there.
#[tokio::test]
async fn a_stop_with_a_batch_unwritten_is_not_clean() {
    let (server, partition) = with_orders(&Os::in_memory(), &[]).await;
    let mut turns = Turns::of_client(&server.broker().replicas);
    append(&server.broker().node, &partition, Waiter(u64::MAX), 5, &mut turns);
    let stopped = server.shutdown(Duration::from_secs(10)).await;
    assert!(matches!(&stopped, Stopped::Unclosed(why) if why.contains("orders-0")), "{stopped:?}");
}

#[tokio::test]
async fn who_has_the_turn_writes_what_queues() {
    let (server, first) = with_orders(&Os::in_memory(), &[("num.partitions", "2")]).await;
    let broker = server.broker();
    let second = broker.replicas.partitions.hosted().by_name("orders").and_then(|topic| topic.partition(PartitionIndex(1))).map(Arc::clone);
    let second = second.expect("made");
    let [mut mine, mut anothers] = [(); 2].map(|()| Turns::of_client(&broker.replicas));
    append(&broker.node, &first, Waiter(1), 5, &mut mine);
    append(&broker.node, &second, Waiter(1), 5, &mut mine);
    for _ in 0..3 {
        append(&broker.node, &first, Waiter(2), 5, &mut anothers);
    }
    anothers.perform(&[], &broker.replicas);
    assert_eq!([first.log_end(), second.log_end()], [Offset(0), Offset(0)]);
    mine.perform(&[], &broker.replicas);
    assert_eq!([first.log_end(), second.log_end()], [Offset(4), Offset(1)]);
    append(&broker.node, &first, Waiter(2), 5, &mut anothers);
    anothers.perform(&[], &broker.replicas);
    assert_eq!(first.log_end(), Offset(5), "the turn was free");
    server.shutdown(Duration::from_secs(10)).await;
}

/// Everything else is synced, as after a move: a log takes the entry for written once it has given it.
#[tokio::test]
async fn a_sync_writes_the_index_entry_that_it_takes() {
    let os = Os::in_memory();
    let (server, partition) = with_orders(&os, &[]).await;
    let broker = server.broker();
    let mut turns = Turns::of_client(&broker.replicas);
    append(&broker.node, &partition, Waiter(u64::MAX), 5, &mut turns);
    turns.perform(&[], &broker.replicas);
    partition.change(|log, _| log.on_relocated()).expect("in service");
    partition.sync_written(&broker.replicas).expect("a sound disk");
    let time_index = partition.site().files.file(Offset::ZERO, FileKind::TimeIndex).expect("there");
    assert_eq!(time_index.len().expect("a sound disk"), 12);
}

/// Whoever makes a folder or writes the metadata then finds the disk full, and so does each start.
#[tokio::test]
async fn segments_that_take_their_space_leave_some_to_others() {
    let os = Os::in_memory();
    os.sim_disk().expect("simulated").set_free(64 << 20);
    let options = [("log.preallocate", "true"), ("log.segment.bytes", "1048576"), ("num.partitions", "100"), ("durability", "page-cache")];
    for topic in ["orders", "payments"] {
        let server = start(&os, &options).await;
        first_of(&server.broker().replicas, topic).await;
        let free = os.disk.free_bytes(Path::new("/")).expect("a sound disk");
        assert!((8 << 20..20 << 20).contains(&free), "{free}");
        server.shutdown(Duration::from_secs(10)).await;
    }
}

/// The replica may come back as an empty log, and the entry would be replayed into it.
#[tokio::test]
async fn an_append_in_flight_at_removal_is_not_journaled() {
    let (server, partition) = with_orders(&Os::in_memory(), &[]).await;
    let broker = server.broker();
    let mut turns = Turns::of_client(&broker.replicas);
    append(&broker.node, &partition, Waiter(1), 5, &mut turns);
    partition.take_out_of_service(OutOfService::Deleted, &mut Vec::new());
    turns.perform(&[], &broker.replicas);
    assert_eq!(broker.node.metrics.journal_bytes.get(), 0);
}
