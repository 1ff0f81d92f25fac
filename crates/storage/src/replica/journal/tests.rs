use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::{Context, Waker};
use std::time::Duration;

use milena_engine::log::Effects;

use milena_engine::journal::fences::Fences;
use milena_engine::journal::frame;
use milena_engine::journal::gathering::Urgency;
use milena_engine::repairs::Repair;
use milena_engine::replica::fetch_session::Want;
use milena_engine::replica::view::Isolation;
use milena_os::disk::sim::{Crash, Faults, SimDisk};

use super::staging::entry_of;
use super::*;
use crate::maintenance::fixture::{append, first, start, with_orders};
use crate::replica::partition::committed::Uncommitted;
use crate::replica::partition::read::Ask;
use crate::replica::partition::turn::Turns;

const BATCHES: usize = 40;

/// A disk that stands still: what is staged meanwhile is counted, and is no single frame of any size.
#[tokio::test]
async fn what_is_staged_is_charged_and_written_in_frames() {
    // In a simulated world who stages writes, too.
    let (os, folder) = (Os::real(), tempfile::tempdir().expect("a temporary folder"));
    let options = [("milena.journal.bypass.bytes", "2000000000"), ("log.dirs", &folder.path().to_string_lossy())];
    let (server, partition) = with_orders(&os, &options).await;
    let broker = server.broker();
    let site = partition.site();
    let journal = site.journal.as_ref().expect("power-safe");
    let stands_still = lock(&journal.writer);
    for nth in 0..BATCHES {
        let mut turns = Turns::of_client(&broker.replicas);
        append(&broker.node, &partition, Waiter(u64::MAX), 1 << 20, &mut turns);
        turns.perform(&[], &broker.replicas);
        assert_eq!(journal.has_room(), (nth + 1) << 20 < STAGED_MAX, "batch {nth}");
    }
    assert!(broker.node.admission.held() >= (BATCHES as i64) << 20);
    {
        let staging = lock(&journal.staging);
        let frames: Vec<usize> = staging.full.iter().chain([&staging.staged]).map(|staged| staged.buffer.len()).collect();
        assert!(frames.iter().all(|bytes| *bytes <= FRAME_MAX), "{frames:?}");
        assert_eq!(frames.len(), 3, "16 MiB take fifteen of them");
    }
    drop(stands_still);
    for _ in 0..6000 {
        if broker.node.admission.held() == 0 && partition.high_watermark() == Offset(BATCHES as i64) {
            break;
        }
        os.clock.sleep(Duration::from_millis(10)).await;
    }
    assert_eq!((broker.node.admission.held(), partition.high_watermark()), (0, Offset(BATCHES as i64)));
    assert!(journal.has_room());
    server.shutdown(Duration::from_secs(10)).await;
}

/// The power takes the segments' pages, so recovery must decompress the journal's entries.
#[tokio::test]
async fn a_compressed_journal_outlives_the_power() {
    const BATCHES: i64 = 12;
    const VALUE_BYTES: usize = 20_000;
    let mut replays = 0;
    for seed in 0..8 {
        let disk = SimDisk::new(seed, Faults::WRITE_BACK);
        let os = || Os { disk: Disk::Sim(Arc::clone(&disk)), ..Os::in_memory() };
        let (server, partition) = with_orders(&os(), &[]).await;
        let broker = server.broker();
        for _ in 0..BATCHES {
            // Each write clears the flag again, because a simulated disk is never the limit.
            partition.site().journal.as_ref().expect("power-safe").compresses.store(true, Ordering::Relaxed);
            let mut turns = Turns::of_client(&broker.replicas);
            append(&broker.node, &partition, Waiter(u64::MAX), VALUE_BYTES, &mut turns);
            turns.perform(&[], &broker.replicas);
        }
        assert_eq!(partition.high_watermark(), Offset(BATCHES));
        assert!(broker.node.metrics.journal_saved_bytes.get() > 200_000, "seed {seed}: the journal did not compress");
        let acknowledged = stored_bytes(&broker.replicas, &partition).await;
        assert!(acknowledged.len() > 12 * VALUE_BYTES);
        disk.crash(Crash::Power);
        drop((server, partition));
        let server = start(&os(), &[]).await;
        let broker = server.broker();
        replays += broker.replicas.log_directories.repairs().iter().filter(|(met, _)| *met == Repair::JournalReplayed).count();
        let restarted = first(&broker.replicas, "orders");
        let stored = stored_bytes(&broker.replicas, &restarted).await;
        assert!(stored == acknowledged, "seed {seed}: {} bytes, up to {}", stored.len(), restarted.high_watermark());
        server.shutdown(Duration::from_secs(10)).await;
    }
    assert!(replays > 0, "no power loss took a record from a segment");
}

async fn stored_bytes(replicas: &Replicas, partition: &Arc<Partition>) -> Vec<u8> {
    let want = Want { fetch_offset: Offset::ZERO, max_bytes: i32::MAX, current_leader_epoch: -1, last_fetched_epoch: -1 };
    let ask = Ask { isolation: Isolation::ReadUncommitted, want, max_bytes: 1 << 20, one_at_least: true };
    partition.read_bytes(replicas, ask).await.expect("readable").0
}

/// No further request comes, so only the timer can end the last wait.
#[tokio::test]
async fn a_write_that_gathers_is_made_without_a_further_request() {
    let os = Os::real();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (server, partition) = with_orders(&os, &[("log.dirs", &folder.path().to_string_lossy())]).await;
    let broker = server.broker();
    let site = partition.site();
    let journal = site.journal.as_ref().expect("power-safe");
    let mut turns = Turns::of_client(&broker.replicas);
    let mut waits = 0;
    for _ in 0..50 {
        let mut end = Offset::ZERO;
        for _ in 0..4 {
            end = append(&broker.node, &partition, Waiter(u64::MAX), 5, &mut turns).counts_at;
            turns.perform_with(Urgency::Patient, &[], &broker.replicas);
        }
        // The journal's task runs on this thread, so the timer cannot have ended a wait yet.
        waits += usize::from(lock(&journal.staging).gathering.is_waiting());
        let committed = Uncommitted::of(std::iter::once(&partition)).committed(&broker.replicas);
        os.clock.timeout(Duration::from_secs(60), committed).await.expect("the timer ends the wait");
        assert_eq!(partition.high_watermark(), end);
    }
    assert_eq!(waits > 0, journal.gathering_timer.get().is_some(), "{waits} waits");
    server.shutdown(Duration::from_secs(10)).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_gathers_in_simulated_time() {
    let os = Os::simulated(1);
    let latency = Duration::from_millis(2);
    os.sim_disk().expect("simulated").set_latency(latency..=latency);
    let (server, partition) = with_orders(&os, &[]).await;
    let broker = server.broker();
    let site = partition.site();
    let journal = site.journal.as_ref().expect("power-safe");
    let mut turns = Turns::of_client(&broker.replicas);
    let mut waits = 0;
    for _ in 0..5 {
        os.clock.sleep(Duration::from_millis(1)).await;
        for _ in 0..4 {
            append(&broker.node, &partition, Waiter(u64::MAX), 5, &mut turns);
            turns.perform_with(Urgency::Patient, &[], &broker.replicas);
            // Lets a write end between two requests of the same millisecond.
            tokio::task::yield_now().await;
        }
        waits += usize::from(lock(&journal.staging).gathering.is_waiting());
        if waits > 0 {
            break;
        }
    }
    // No further request comes, so only the timer can end the wait.
    Uncommitted::of(std::iter::once(&partition)).committed(&broker.replicas).await;
    assert!(waits > 0);
    assert_eq!(partition.high_watermark(), partition.log_end());
    server.shutdown(Duration::from_secs(10)).await;
}

/// With acks=1 a producer has his answer before the journal has his records.
#[tokio::test]
async fn who_asks_for_an_end_waits_for_the_journal() {
    let (os, folder) = (Os::real(), tempfile::tempdir().expect("a temporary folder"));
    let options = [("durability", "power-safe"), ("log.dirs", &folder.path().to_string_lossy())];
    let (server, partition) = with_orders(&os, &options).await;
    let broker = server.broker();
    let asks = {
        let site = partition.site();
        let _stands_still = lock(&site.journal.as_ref().expect("power-safe").writer);
        let mut turns = Turns::of_client(&broker.replicas);
        append(&broker.node, &partition, Waiter(u64::MAX), 5, &mut turns);
        turns.perform(&[], &broker.replicas);
        let mut asks = Box::pin(Uncommitted::of(std::iter::once(&partition)).committed(&broker.replicas));
        assert!(asks.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        asks
    };
    asks.await;
    assert_eq!(partition.high_watermark(), Offset(1));
    server.shutdown(Duration::from_secs(10)).await;
}

/// Its zeros take their time on purpose, and a busy disk is no dead one: a call is looked after as long as it lasts, and not the whole job.
#[tokio::test]
async fn a_file_is_made_in_many_calls() {
    const SIZE: u64 = 16 << 20;
    let (os, folder) = (Os::real(), tempfile::tempdir().expect("a temporary folder"));
    // Nobody else makes one.
    let options = [("durability", "page-cache"), ("log.dirs", &folder.path().to_string_lossy())];
    let (server, _) = with_orders(&os, &options).await;
    let journal = Arc::clone(server.broker().replicas.log_directories.journals().next().expect("one directory"));
    let path = path_of(folder.path(), lock(&journal.space).next_number());
    let making = {
        let journal = Arc::clone(&journal);
        milena_os::thread::spawn_named("making", move || journal.make_file(SIZE, u64::MAX)).expect("a thread")
    };
    while !os.disk.exists(&path).expect("a sound disk") {
        os.clock.sleep(Duration::from_millis(1)).await;
    }
    {
        // Behind its last call, if not between two of them, the job waits for this.
        let _not_done = lock(&journal.space);
        let waits = (0..1000).any(|_| {
            milena_os::thread::pause(Duration::from_millis(10));
            journal.calls.oldest().is_none()
        });
        assert!(waits);
    }
    making.join().expect("no panic").expect("a sound disk");
    server.shutdown(Duration::from_secs(10)).await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_writer_that_waits_for_a_file_does_not_wait_for_its_zeros() {
    const SIZE: u64 = 64 << 20;
    let (os, folder) = (Os::real(), tempfile::tempdir().expect("a temporary folder"));
    let options = [("durability", "page-cache"), ("log.dirs", &folder.path().to_string_lossy())];
    let (server, _) = with_orders(&os, &options).await;
    let journal = Arc::clone(server.broker().replicas.log_directories.journals().next().expect("one directory"));
    let path = path_of(folder.path(), lock(&journal.space).next_number());
    let written = || {
        let counters = os.disk.read(Path::new("/proc/thread-self/io")).expect("Linux counts each thread's writes");
        let counters = String::from_utf8(counters).expect("text");
        counters.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse::<u64>().ok()).expect("a count")
    };
    let before = written();
    journal.make_wanted_file(SIZE, u64::MAX).expect("a sound disk");
    assert!(written() - before < 2 * ALWAYS_ZEROED);
    assert!(os.disk.read(&path).expect("a sound disk") == vec![0; SIZE as usize]);
    server.shutdown(Duration::from_secs(10)).await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn zeroing_ends_when_producers_use_up_the_remaining_space() {
    const SIZE: u64 = 256 << 20;
    let (os, folder) = (Os::real(), tempfile::tempdir().expect("a temporary folder"));
    let options = [("durability", "page-cache"), ("log.dirs", &folder.path().to_string_lossy())];
    let (server, _) = with_orders(&os, &options).await;
    let journal = Arc::clone(server.broker().replicas.log_directories.journals().next().expect("one directory"));
    journal.make_wanted_file(ALWAYS_ZEROED, 0).expect("a sound disk");
    let zeroed = || journal.calls.turns.totals()[disk::Work::Checkpoint as usize].bytes;
    let before = zeroed();
    let making = {
        let journal = Arc::clone(&journal);
        milena_os::thread::spawn_named("making", move || journal.make_file(SIZE, u64::MAX)).expect("a thread")
    };
    while zeroed() == before {
        os.clock.sleep(Duration::from_millis(1)).await;
    }
    lock(&journal.space).take(ALWAYS_ZEROED - ALIGN as u64).expect("the first file is free");
    making.join().expect("no panic").expect("a sound disk");
    assert!(zeroed() - before < SIZE / 2);
    assert!(lock(&journal.space).has_free(SIZE));
    server.shutdown(Duration::from_secs(10)).await;
}

#[test]
fn an_entry_takes_no_more_than_a_frame() {
    let bytes = vec![0; FRAME_MAX];
    // Of batches of these sizes, how many the first entry takes.
    let taken = |sizes: &[usize]| {
        let batches = sizes.iter().enumerate().map(|(nth, size)| (Offset(nth as i64 + 1), &bytes[..*size]));
        entry_of(batches).map(|(count, length, end)| (count, length, end.get()))
    };
    assert_eq!(taken(&[]), None);
    assert_eq!(taken(&[100, 100]), Some((2, 200, 2)));
    assert_eq!(taken(&[100, FRAME_MAX]), Some((1, 100, 1)));
    assert_eq!(taken(&[FRAME_MAX, 100]), Some((1, FRAME_MAX, 1)));
}

#[test]
fn a_damaged_frame_is_told_from_a_torn_one_whatever_its_length() {
    const ID: [u8; 16] = [7; 16];
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut journal = Vec::new();
    for (sequence, length) in [(1, 100), (2, 300 << 10), (3, 100)] {
        let mut bytes = vec![0; length];
        frame::seal(&mut bytes, sequence, ID, 0).expect("short enough");
        bytes.resize(aligned(length as u64) as usize, 0);
        journal.extend(bytes);
    }
    let next_sequence = |journal: &[u8]| {
        let file = Disk::Real.open(&path_of(folder.path(), 0), OpenOptions::REPLACE).expect("a file");
        file.write_all_at(0, journal).expect("written");
        found::read(&Disk::Real, folder.path(), ID, &Fences::default(), &mut Space::new(1 << 20)).map(|(_, next)| next)
    };
    assert_eq!(next_sequence(&journal).expect("whole"), 4);
    journal[200 << 10] ^= 1;
    let refused = next_sequence(&journal).expect_err("what came later is there").to_string();
    assert!(refused.contains("frame 2 was written completely and is damaged"), "{refused}");
    let third = journal.len() - ALIGN;
    journal[third..].fill(0);
    assert_eq!(next_sequence(&journal).expect("torn"), 2);
}

/// A client chooses what his records hold, and what is left of them behind the newest frame is nobody's format.
#[test]
fn records_that_look_like_another_format_are_no_frame() {
    const ID: [u8; 16] = [7; 16];
    let folder = tempfile::tempdir().expect("a temporary folder");
    let next_sequence = |blocks: &[&[u8]]| {
        let file = Disk::Real.open(&path_of(folder.path(), 0), OpenOptions::REPLACE).expect("a file");
        for (at, block) in blocks.iter().enumerate() {
            file.write_all_at((at * ALIGN) as u64, &[*block, &[0; ALIGN][block.len()..]].concat()).expect("written");
        }
        found::read(&Disk::Real, folder.path(), ID, &Fences::default(), &mut Space::new(1 << 20)).map(|(_, next)| next)
    };
    let frame = |directory| {
        let mut bytes = vec![0; 100];
        frame::seal(&mut bytes, 4, directory, 0).expect("short enough");
        bytes
    };
    let newer = b"MJ02MJ02MJ02MJ02MJ02MJ02MJ02MJ02MJ02MJ02MJ02";
    assert_eq!(next_sequence(&[&frame(ID), newer]).expect("one frame"), 5);
    let mut strange = frame([8; 16]);
    frame::seal(&mut strange, 5, [8; 16], 0).expect("short enough");
    assert_eq!(next_sequence(&[&frame(ID), &strange]).expect("one frame"), 5);
    assert!(next_sequence(&[newer]).expect_err("a newer format").to_string().contains("MJ02"));
    assert!(next_sequence(&[&strange]).expect_err("not ours").to_string().contains("written for directory"));
}

/// Both write a partition's checkpoint of leader epochs, by way of the same name.
#[tokio::test]
async fn a_stop_waits_for_the_housekeeping() {
    let (os, folder) = (Os::real(), tempfile::tempdir().expect("a temporary folder"));
    let (server, _) = with_orders(&os, &[("log.dirs", &folder.path().to_string_lossy())]).await;
    let (release, wait) = std::sync::mpsc::channel::<()>();
    let (end, mut ended) = tokio::sync::oneshot::channel();
    let taken = server.broker().replicas.run_in_background(move |_| {
        let _ = wait.recv();
        let _ = end.send(());
    });
    assert!(taken);
    let mut stop = Box::pin(server.shutdown(Duration::from_secs(10)));
    assert!(tokio::time::timeout(Duration::from_millis(50), &mut stop).await.is_err());
    drop(release);
    stop.await;
    assert!(ended.try_recv().is_ok(), "the job was done before the stop was");
}

/// Who tells it is one task, and nobody would begin or end a write after him.
#[tokio::test]
async fn a_panic_over_what_is_durable_ends_the_journal() {
    let (os, folder) = (Os::real(), tempfile::tempdir().expect("a temporary folder"));
    let options = [("durability", "power-safe"), ("log.dirs", &folder.path().to_string_lossy())];
    let (server, partition) = with_orders(&os, &options).await;
    let broker = server.broker();
    let site = partition.site();
    let journal = site.journal.as_ref().expect("power-safe");
    let stands_still = lock(&journal.writer);
    let mut turns = Turns::of_client(&broker.replicas);
    append(&broker.node, &partition, Waiter(u64::MAX), 5, &mut turns);
    turns.perform(&[], &broker.replicas);
    // A log never begins above what is committed, and that is asserted.
    partition.change(|log, _| log.advance_start(Offset(1), &mut Effects::default())).expect("in service");
    let key = Key { topic: partition.topic_id, partition: partition.index };
    lock(&journal.durable).push(Touched { partition: Arc::clone(&partition), key, end: Offset(0), bytes: 0 });
    let told = catch_unwind(AssertUnwindSafe(|| journal.tell(&mut Told::default())));
    assert!(told.is_err() && lock(&journal.staging).failed);
    drop(stands_still);
}

/// The test takes the place of the fsync thread, so that a batch arrives between each fsync and its completion.
#[tokio::test]
async fn a_batch_that_arrives_during_the_last_fsync_is_journaled() {
    let os = Os::in_memory();
    let (server, partition) = with_orders(&os, &[]).await;
    let (broker, site) = (server.broker(), partition.site());
    site.journal.as_ref().expect("power-safe").close_bypass();
    let write = |length| {
        let mut turns = Turns::of_client(&broker.replicas);
        append(&broker.node, &partition, Waiter(u64::MAX), length, &mut turns);
        turns.perform(&[], &broker.replicas);
    };
    write(200_000);
    for end in 1..=3 {
        site.files.sync_records([Offset::ZERO].into_iter()).expect("a sound disk");
        write(5000);
        assert_eq!(broker.node.metrics.journal_bytes.get(), 0);
        partition.on_durable(Offset(end), &mut Vec::new());
    }
    write(5000);
    assert_eq!(partition.high_watermark(), Offset(5));
    assert!(broker.node.metrics.journal_bytes.get() > 10_000, "the last two batches");
    let disk = os.sim_disk().expect("simulated").fork();
    disk.crash(milena_os::disk::sim::Crash::Power);
    let restarted = start(&Os { disk: Disk::Sim(disk), ..Os::in_memory() }, &[]).await;
    assert_eq!(first(&restarted.broker().replicas, "orders").high_watermark(), Offset(5));
    for server in [server, restarted] {
        server.shutdown(Duration::from_secs(10)).await;
    }
}
