//! Records go: by DeleteRecords at once and for good, by retention when their time has come; they stay through a power loss where a
//! topic asks for syncs. And who writes is told.

use std::path::Path;
use std::time::Duration;

use milena_broker::server::{Server, Stopped};
use milena_engine::repairs::Repair;
use milena_os::Os;
use milena_os::clock::Clock;
use milena_os::disk::OpenOptions;
use milena_os::disk::sim::{Crash, Operation};
use milena_protocol::ErrorCode;
use milena_protocol::batch::BatchOptions;
use milena_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use milena_protocol::messages::describe_producers_request::{DescribeProducersRequest, TopicRequest};
use milena_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use milena_testkit::{Client, batches};

use crate::adopted_directory::fetch;
use crate::door::{broker, connect, create, delete_topic, produce};

const EARLIEST: i64 = -2;

async fn delete(client: &mut Client, topic: &str, index: i32, offset: i64) -> (i16, i64) {
    let partition = DeleteRecordsPartition { partition_index: index, offset, ..DeleteRecordsPartition::default() };
    let topic = DeleteRecordsTopic { name: topic.to_owned(), partitions: vec![partition], ..DeleteRecordsTopic::default() };
    let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: 10_000, ..DeleteRecordsRequest::default() };
    let answer = client.call(&request, 2).await.expect("answered").topics.remove(0).partitions.remove(0);
    (answer.error_code, answer.low_watermark)
}

async fn earliest(client: &mut Client, topic: &str) -> i64 {
    let partition = ListOffsetsPartition { partition_index: 0, timestamp: EARLIEST, ..ListOffsetsPartition::default() };
    let topic = ListOffsetsTopic { name: topic.to_owned(), partitions: vec![partition], ..ListOffsetsTopic::default() };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..ListOffsetsRequest::default() };
    client.call(&request, 6).await.expect("answered").topics[0].partitions[0].offset
}

#[tokio::test]
async fn deleted_records_stay_deleted_through_a_kill() {
    let os = Os::in_memory();
    let (server, mut client) = broker(&os, &[]).await;
    create(&mut client, "orders", 1, &[]).await;
    create(&mut client, "profiles", 1, &[("cleanup.policy", "compact")]).await;
    produce(&mut client, "orders", batches::of_values(1000, &[b"a", b"b", b"c", b"d"])).await;
    let refused = |error: ErrorCode| (error.code(), -1);
    let cases = [
        ("orders", 0, 3, (0, 3)),
        ("orders", 0, 1, (0, 3)),
        ("orders", 0, 5, refused(ErrorCode::OffsetOutOfRange)),
        ("orders", 0, -2, refused(ErrorCode::OffsetOutOfRange)),
        ("orders", 9, 0, refused(ErrorCode::UnknownTopicOrPartition)),
        ("nobody", 0, 0, refused(ErrorCode::UnknownTopicOrPartition)),
        ("profiles", 0, 0, refused(ErrorCode::PolicyViolation)),
    ];
    for (topic, index, offset, expected) in cases {
        assert_eq!(delete(&mut client, topic, index, offset).await, expected, "{topic}-{index} up to {offset}");
    }
    os.sim_disk().expect("simulated").crash(Crash::Process);
    drop((server, client));
    let (server, mut client) = broker(&os, &[]).await;
    assert_eq!(earliest(&mut client, "orders").await, 3);
    assert_eq!(produce(&mut client, "orders", batches::of_values(1000, &[b"e"])).await, 4, "and the log goes on");
    assert_eq!(delete(&mut client, "orders", 0, -1).await, (0, 5), "up to the high watermark");
    server.shutdown(Duration::from_secs(10)).await;
}

/// Ten thousand folders would be read from a disk that has forgotten them. But a Kafka may have been there since.
#[tokio::test]
async fn a_folder_that_a_stop_has_closed_is_looked_into_once_it_has_changed() {
    const OPTIONS: [(&str, &str); 1] = [("log.dirs", "/data")];
    let os = Os::in_memory();
    let (server, mut client) = broker(&os, &OPTIONS).await;
    create(&mut client, "orders", 1, &[]).await;
    for value in [b"a", b"b"] {
        produce(&mut client, "orders", batches::of_values(1000, &[value])).await;
    }
    server.shutdown(Duration::from_secs(10)).await;
    let taken = |server: &Server| {
        let repairs = server.broker().replicas.log_directories.repairs();
        repairs.iter().any(|(met, _)| met == Repair::ClosedLogTaken)
    };
    let (server, mut client) = broker(&os, &OPTIONS).await;
    assert!(taken(&server));
    assert_eq!(fetch(&mut client, "orders", 0, 0).await.into_values().collect::<Vec<_>>(), ["a", "b"]);
    os.sim_disk().expect("simulated").crash(Crash::Process);
    drop((server, client));
    let (server, _) = broker(&os, &OPTIONS).await;
    assert!(taken(&server), "nothing was written since");
    server.shutdown(Duration::from_secs(10)).await;
    // The last batch once more, as the next one.
    let path = Path::new("/data/orders-0/00000000000000000000.log");
    let file = os.disk.open(path, OpenOptions::READ_WRITE).expect("there");
    let mut batch = os.disk.read(path).expect("readable").split_off(usize::try_from(file.len().expect("there")).expect("small") / 2);
    batch[..8].copy_from_slice(&2_i64.to_be_bytes());
    file.write_all_at(file.len().expect("there"), &batch).expect("a sound disk");
    let (server, mut client) = broker(&os, &OPTIONS).await;
    assert!(!taken(&server));
    assert_eq!(fetch(&mut client, "orders", 0, 0).await.into_values().collect::<Vec<_>>(), ["a", "b", "b"]);
    server.shutdown(Duration::from_secs(10)).await;
    // What a power loss may leave of the entry for a batch that it took.
    let path = Path::new("/data/orders-0/00000000000000000000.timeindex");
    let entries = os.disk.read(path).expect("readable");
    os.disk.open(path, OpenOptions::READ_WRITE).expect("there").write_all_at(12, &[0; 12]).expect("a sound disk");
    let (server, _) = broker(&os, &OPTIONS).await;
    assert!(!taken(&server));
    server.shutdown(Duration::from_secs(10)).await;
    assert_eq!((entries.len(), os.disk.read(path).expect("readable")), (12, entries));
}

/// The checkpoints are of 60 seconds ago: what they say of the former topic is not the new one's.
#[tokio::test]
async fn a_topic_made_anew_has_nothing_of_its_former_life() {
    for killed_between in [false, true] {
        let os = Os::in_memory();
        let (mut server, mut client) = broker(&os, &[]).await;
        create(&mut client, "orders", 1, &[]).await;
        produce(&mut client, "orders", batches::of_values(1000, &[b"a", b"b", b"c", b"d"])).await;
        assert_eq!(delete(&mut client, "orders", 0, 3).await, (0, 3));
        delete_topic(&mut client, "orders").await;
        if killed_between {
            os.sim_disk().expect("simulated").crash(Crash::Process);
            drop((server, client));
            (server, client) = broker(&os, &[]).await;
        }
        create(&mut client, "orders", 1, &[]).await;
        assert_eq!(produce(&mut client, "orders", batches::of_values(1000, &[b"e"])).await, 0);
        os.sim_disk().expect("simulated").crash(Crash::Process);
        drop((server, client));
        let (server, mut client) = broker(&os, &[]).await;
        assert_eq!(earliest(&mut client, "orders").await, 0);
        assert_eq!(produce(&mut client, "orders", batches::of_values(1000, &[b"f"])).await, 1, "what was acknowledged is there");
        server.shutdown(Duration::from_secs(10)).await;
    }
}

#[tokio::test]
async fn producers_are_told() {
    let os = Os::in_memory();
    let (server, mut client) = broker(&os, &[]).await;
    create(&mut client, "orders", 1, &[]).await;
    let options = BatchOptions { producer_id: 7, producer_epoch: 2, base_sequence: 0, ..BatchOptions::default() };
    produce(&mut client, "orders", batches::of_values_with(options, 1000, &[b"a", b"b"])).await;
    let topic = TopicRequest { name: "orders".to_owned(), partition_indexes: vec![0, 9], ..TopicRequest::default() };
    let request = DescribeProducersRequest { topics: vec![topic], ..DescribeProducersRequest::default() };
    let partitions = client.call(&request, 0).await.expect("answered").topics.remove(0).partitions;
    let known = &partitions[0].active_producers;
    let told: Vec<_> = known.iter().map(|of| (of.producer_id, of.producer_epoch, of.last_sequence, of.last_timestamp)).collect();
    assert_eq!(told, [(7, 2, 1, 1000)]);
    assert_eq!((known[0].coordinator_epoch, known[0].current_txn_start_offset), (-1, -1));
    assert_eq!(partitions[1].error_code, ErrorCode::UnknownTopicOrPartition.code());
    server.shutdown(Duration::from_secs(10)).await;
}

/// Names in `folder` that end so.
fn ending(os: &Os, folder: &Path, suffix: &str) -> Vec<String> {
    os.disk.read_dir(folder).expect("there").into_iter().filter(|name| name.ends_with(suffix)).collect()
}

#[tokio::test(start_paused = true)]
async fn records_beyond_retention_go_and_their_files_a_while_later() {
    let os = Os::simulated(1);
    let (server, mut client) = broker(&os, &[("log.retention.check.interval.ms", "1000"), ("log.initial.task.delay.ms", "0")]).await;
    let configs = [("retention.ms", "60000"), ("segment.ms", "30000"), ("file.delete.delay.ms", "5000")];
    create(&mut client, "orders", 1, &configs).await;
    let wall = || os.clock.now().0;
    produce(&mut client, "orders", batches::of_values(wall(), &[b"a", b"b"])).await;
    os.clock.sleep(Duration::from_secs(40)).await;
    produce(&mut client, "orders", batches::of_values(wall(), &[b"c"])).await;
    os.clock.sleep(Duration::from_secs(10)).await;
    assert_eq!(earliest(&mut client, "orders").await, 0, "50 s old");
    os.clock.sleep(Duration::from_secs(12)).await;
    assert_eq!(earliest(&mut client, "orders").await, 2, "62 s old");
    let folder = server.broker().node.config.log_dirs[0].join("orders-0");
    let deleted = || ending(&os, &folder, ".deleted").len();
    assert_eq!(deleted(), 3, "the files are out of the way");
    os.clock.sleep(Duration::from_secs(6)).await;
    assert_eq!(deleted(), 0, "and gone");
    os.clock.sleep(Duration::from_secs(40)).await;
    assert_eq!(earliest(&mut client, "orders").await, 3, "the active segment is rolled to be let go");
    server.shutdown(Duration::from_secs(10)).await;
}

/// When they are due is known in memory only, and a stop does not wait for that.
#[tokio::test(start_paused = true)]
async fn files_that_a_stop_finds_on_their_way_out_are_gone_after_the_next_start() {
    let os = Os::simulated(3);
    let (server, mut client) = broker(&os, &[("log.retention.check.interval.ms", "1000"), ("log.initial.task.delay.ms", "0")]).await;
    create(&mut client, "orders", 1, &[("retention.ms", "-1"), ("retention.bytes", "1"), ("segment.ms", "1000")]).await;
    for at in [0, 10_000] {
        produce(&mut client, "orders", batches::of_values(at, &[b"a"])).await;
    }
    os.clock.sleep(Duration::from_secs(5)).await;
    let folder = server.broker().node.config.log_dirs[0].join("orders-0");
    assert_eq!(ending(&os, &folder, ".deleted").len(), 3);
    server.shutdown(Duration::from_secs(10)).await;
    let (server, mut client) = broker(&os, &[]).await;
    assert_eq!(ending(&os, &folder, ".deleted"), Vec::<String>::new());
    assert_eq!(earliest(&mut client, "orders").await, 1);
    server.shutdown(Duration::from_secs(10)).await;
}

/// The checkpoints a minute after the last write are no reason to look no more.
#[tokio::test(start_paused = true)]
async fn what_is_too_much_goes_when_nothing_is_written_any_more() {
    let os = Os::simulated(4);
    let (server, mut client) = broker(&os, &[]).await;
    for (topic, retention_bytes) in [("orders", "1"), ("all", "-1")] {
        create(&mut client, topic, 1, &[("retention.ms", "-1"), ("retention.bytes", retention_bytes), ("segment.ms", "1000")]).await;
    }
    os.clock.sleep(Duration::from_secs(60)).await;
    for at in [0, 10_000, 20_000] {
        produce(&mut client, "orders", batches::of_values(at, &[b"a"])).await;
        produce(&mut client, "all", batches::of_values(at, &[b"a"])).await;
        // The first write is looked at at once.
        os.clock.sleep(Duration::from_secs(1)).await;
    }
    os.clock.sleep(Duration::from_secs(400)).await;
    assert_eq!(earliest(&mut client, "orders").await, 2);
    let folder = server.broker().node.config.log_dirs[0].join("all-0");
    assert_eq!(ending(&os, &folder, ".log").len(), 3);
    assert_eq!(delete(&mut client, "all", 0, 2).await, (0, 2));
    os.clock.sleep(Duration::from_secs(400)).await;
    assert_eq!(ending(&os, &folder, ".log"), ["00000000000000000002.log"], "what DeleteRecords let go");
    server.shutdown(Duration::from_secs(10)).await;
}

/// The wall clock is put right after the start, or the machine has slept: timers know nothing of it.
#[tokio::test(start_paused = true)]
async fn what_a_jump_of_the_clock_has_made_old_goes_within_the_hour() {
    let os = Os::simulated(6);
    let (server, mut client) = broker(&os, &[]).await;
    create(&mut client, "orders", 1, &[("retention.ms", "864000000")]).await;
    produce(&mut client, "orders", batches::of_values(os.clock.now().0, &[b"a"])).await;
    os.clock.sleep(Duration::from_secs(1000)).await;
    let Clock::Simulated(clock) = &os.clock else { panic!("simulated") };
    clock.jump(864_000_000);
    os.clock.sleep(Duration::from_secs(3601)).await;
    // The first connection was idle for too long.
    let mut client = connect(&server, &os).await;
    assert_eq!(earliest(&mut client, "orders").await, 1);
    server.shutdown(Duration::from_secs(10)).await;
}

/// Large files take a disk long, and no other change of the metadata is published meanwhile.
#[tokio::test(start_paused = true)]
async fn the_files_of_a_deleted_topic_go_a_while_later() {
    let os = Os::simulated(5);
    let (server, mut client) = broker(&os, &[("milena.undelete.ms", "0")]).await;
    let directory = server.broker().node.config.log_dirs[0].clone();
    let on_their_way_out = || ending(&os, &directory, "-delete").len();
    create(&mut client, "orders", 2, &[]).await;
    produce(&mut client, "orders", batches::of_values(1000, &[b"a"])).await;
    delete_topic(&mut client, "orders").await;
    assert_eq!(on_their_way_out(), 2);
    os.clock.sleep(Duration::from_secs(61)).await;
    assert_eq!(on_their_way_out(), 0, "after log.segment.delete.delay.ms");
    create(&mut client, "orders", 2, &[]).await;
    delete_topic(&mut client, "orders").await;
    server.shutdown(Duration::from_secs(10)).await;
    assert_eq!(on_their_way_out(), 2, "a stop does not wait for them");
    let (server, _client) = broker(&os, &[]).await;
    assert_eq!(on_their_way_out(), 0);
    server.shutdown(Duration::from_secs(10)).await;
}

#[tokio::test(start_paused = true)]
async fn topics_that_ask_for_syncs_survive_a_power_loss() {
    for (option, value) in [("flush.messages", "1"), ("flush.ms", "200")] {
        let os = Os::simulated(2);
        let (server, mut client) = broker(&os, &[]).await;
        create(&mut client, "orders", 1, &[(option, value)]).await;
        for record in 0..3 {
            assert_eq!(produce(&mut client, "orders", batches::of_values(1000, &[b"a"])).await, record);
            os.clock.sleep(Duration::from_millis(300)).await;
        }
        os.sim_disk().expect("simulated").crash(Crash::Power);
        drop((server, client));
        let (server, mut client) = broker(&os, &[]).await;
        assert_eq!(produce(&mut client, "orders", batches::of_values(1000, &[b"b"])).await, 3, "{option}={value}");
        server.shutdown(Duration::from_secs(10)).await;
    }
}

#[tokio::test]
async fn a_stop_tells_whether_everything_was_closed() {
    let os = Os::in_memory();
    for fails in [true, false] {
        let (server, mut client) = broker(&os, &[]).await;
        let topic = format!("fails-{fails}");
        create(&mut client, &topic, 1, &[]).await;
        produce(&mut client, &topic, batches::of_values(1000, &[b"a"])).await;
        if fails {
            os.sim_disk().expect("simulated").fail_next(Operation::Sync);
        }
        let stopped = server.shutdown(Duration::from_secs(10)).await;
        assert_eq!(stopped != Stopped::InOrder, fails, "{stopped:?}");
    }
}
