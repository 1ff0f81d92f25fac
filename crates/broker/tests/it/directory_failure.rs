//! One log directory fails, the others go on; what was in it is out of service until a start finds it sound, and then it is all there.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use milena_broker::server::{self, Server};
use milena_control::startup::format::{Format, Formatted, Levels, Report, format};
use milena_engine::metadata::METADATA_VERSION;
use milena_engine::types::PartitionIndex;
use milena_node::runtime::shutdown::Stop;
use milena_os::Os;
use milena_os::disk::sim::{Crash, SimDisk};
use milena_protocol::ErrorCode;
use milena_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest};
use milena_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use milena_protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use milena_protocol::messages::describe_topic_partitions_request::{DescribeTopicPartitionsRequest, TopicRequest};
use milena_protocol::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::heartbeat_request::HeartbeatRequest;
use milena_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use milena_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use milena_protocol::messages::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use milena_testkit::broker::config;
use milena_testkit::{Client, batches, requests};

use crate::door::{broker, connect, create};
use crate::log_dir_moves::limit as limit_moves;

/// The first one has the metadata log.
const DIRS: (&str, &str) = ("log.dirs", "/a,/b");
const PARTITIONS: i32 = 6;
const STORAGE: i16 = ErrorCode::KafkaStorageError.code();

fn disk(os: &Os) -> &Arc<SimDisk> {
    os.sim_disk().expect("simulated")
}

async fn append(client: &mut Client, topic: &str, index: i32, value: &[u8]) -> (i16, i64) {
    let mut request = requests::produce(topic, batches::of_values(1000, &[value]));
    request.topic_data[0].partition_data[0].index = index;
    let answer = client.call(&request, 9).await.expect("answered").responses.remove(0).partition_responses.remove(0);
    (answer.error_code, answer.base_offset)
}

async fn read(client: &mut Client, topic: &str, index: i32, version: i16) -> (i16, Vec<Vec<u8>>) {
    let mut request = requests::fetch(topic, 0, 1 << 20);
    request.topics[0].partitions[0].partition = index;
    let data = client.call(&request, version).await.expect("answered").responses.remove(0).partitions.remove(0);
    let records = batches::read(&data.records).expect("sound batches");
    (data.error_code, records.into_iter().map(|record| record.value.expect("a value").to_vec()).collect())
}

/// The partitions of a topic in `/b`, as it is on disk.
fn in_b(os: &Os, topic: &str) -> BTreeSet<i32> {
    let names = disk(os).peek_names(Path::new("/b"));
    names.iter().filter_map(|name| name.strip_prefix(&format!("{topic}-"))?.parse().ok()).collect()
}

/// Of each partition in the metadata: error, leader, who is in sync, who is offline.
async fn led(client: &mut Client, topic: &str) -> BTreeMap<i32, (i16, i32, Vec<i32>, Vec<i32>)> {
    let topic = MetadataRequestTopic { name: Some(topic.to_owned()), ..MetadataRequestTopic::default() };
    let request = MetadataRequest { topics: Some(vec![topic]), ..MetadataRequest::default() };
    let topic = client.call(&request, 12).await.expect("answered").topics.remove(0);
    let of = |partition: milena_protocol::messages::metadata_response::MetadataResponsePartition| {
        (partition.partition_index, (partition.error_code, partition.leader_id, partition.isr_nodes, partition.offline_replicas))
    };
    topic.partitions.into_iter().map(of).collect()
}

/// Returns when the metadata have no leader for what is lost, and for nothing else.
async fn told(os: &Os, client: &mut Client, topic: &str, lost: &BTreeSet<i32>) {
    let expected = |index: i32| match lost.contains(&index) {
        true => (ErrorCode::LeaderNotAvailable.code(), -1, vec![], vec![1]),
        false => (0, 1, vec![1], vec![]),
    };
    let expected: BTreeMap<_, _> = (0..PARTITIONS).map(|index| (index, expected(index))).collect();
    for _ in 0..3000 {
        if led(client, topic).await == expected {
            return;
        }
        os.clock.sleep(Duration::from_millis(10)).await;
    }
    panic!("{:?}, and not {expected:?}", led(client, topic).await);
}

/// Asks again while the coordinator reads its log, as clients do.
async fn commit(client: &mut Client, group: &str) -> i16 {
    let partition = OffsetCommitRequestPartition { committed_offset: 7, ..OffsetCommitRequestPartition::default() };
    let topic = OffsetCommitRequestTopic { name: "t".to_owned(), partitions: vec![partition], ..OffsetCommitRequestTopic::default() };
    let request = OffsetCommitRequest {
        group_id: group.to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..OffsetCommitRequest::default()
    };
    for _ in 0..1000 {
        let error = client.call(&request, 8).await.expect("answered").topics[0].partitions[0].error_code;
        if error != ErrorCode::CoordinatorLoadInProgress.code() {
            return error;
        }
        tokio::task::yield_now().await;
    }
    panic!("the coordinator of {group} is never loaded");
}

async fn coordinator(client: &mut Client, group: &str) -> i16 {
    let request = FindCoordinatorRequest { coordinator_keys: vec![group.to_owned()], ..FindCoordinatorRequest::default() };
    client.call(&request, 4).await.expect("answered").coordinators[0].error_code
}

async fn place(client: &mut Client, index: i32, directory: &str) -> i16 {
    let topic = AlterReplicaLogDirTopic { name: "t".to_owned(), partitions: vec![index], ..AlterReplicaLogDirTopic::default() };
    let directory = AlterReplicaLogDir { path: directory.to_owned(), topics: vec![topic], ..AlterReplicaLogDir::default() };
    let request = AlterReplicaLogDirsRequest { dirs: vec![directory], ..AlterReplicaLogDirsRequest::default() };
    client.call(&request, 2).await.expect("answered").results.remove(0).partitions.remove(0).error_code
}

/// What the other requests about one partition are answered: ListOffsets, DeleteRecords, an unclean election.
async fn others(client: &mut Client, index: i32) -> [i16; 3] {
    let partition = ListOffsetsPartition { partition_index: index, timestamp: -1, ..ListOffsetsPartition::default() };
    let topic = ListOffsetsTopic { name: "t".to_owned(), partitions: vec![partition], ..ListOffsetsTopic::default() };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..ListOffsetsRequest::default() };
    let listed = client.call(&request, 7).await.expect("answered").topics[0].partitions[0].error_code;
    let partition = DeleteRecordsPartition { partition_index: index, offset: 0, ..DeleteRecordsPartition::default() };
    let topic = DeleteRecordsTopic { name: "t".to_owned(), partitions: vec![partition], ..DeleteRecordsTopic::default() };
    let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: 10_000, ..DeleteRecordsRequest::default() };
    let deleted = client.call(&request, 2).await.expect("answered").topics[0].partitions[0].error_code;
    let topic = TopicPartitions { topic: "t".to_owned(), partitions: vec![index], ..TopicPartitions::default() };
    let request = ElectLeadersRequest { election_type: 1, topic_partitions: Some(vec![topic]), timeout_ms: 10_000, ..Default::default() };
    let elected = client.call(&request, 2).await.expect("answered").replica_election_results[0].partition_result[0].error_code;
    [listed, deleted, elected]
}

/// Of each directory: error, and how many partitions are in it.
async fn directories(client: &mut Client) -> BTreeMap<String, (i16, usize)> {
    let described = client.call(&DescribeLogDirsRequest { topics: None, ..Default::default() }, 4).await.expect("answered");
    let count = |topics: &[milena_protocol::messages::describe_log_dirs_response::DescribeLogDirsTopic]| {
        topics.iter().map(|topic| topic.partitions.len()).sum()
    };
    described.results.into_iter().map(|result| (result.log_dir, (result.error_code, count(&result.topics)))).collect()
}

fn goes_on(server: &Server) -> bool {
    server.broker().node.stopping.word().is_none()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_fails_under_load_and_the_other_goes_on() {
    for durability in ["page-cache", "power-safe"] {
        let os = Os::in_memory();
        let options = [DIRS, ("durability", durability)];
        let (server, mut client) = broker(&os, &options).await;
        create(&mut client, "t", PARTITIONS, &[]).await;
        for index in 0..PARTITIONS {
            assert_eq!(append(&mut client, "t", index, b"before").await, (0, 0));
        }
        let groups: Vec<String> = (0..30).map(|number| format!("group-{number}")).collect();
        for group in &groups {
            assert_eq!((coordinator(&mut client, group).await, commit(&mut client, group).await), (0, 0));
        }
        let lost = in_b(&os, "t");
        assert_eq!(lost.len(), 3, "{durability}");

        disk(&os).break_below(Path::new("/b"));
        for index in (0..PARTITIONS).cycle().take(30) {
            let (error, _) = append(&mut client, "t", index, b"after").await;
            assert_eq!(error, if lost.contains(&index) { STORAGE } else { 0 }, "{durability}, partition {index}");
        }
        told(&os, &mut client, "t", &lost).await;
        for index in 0..PARTITIONS {
            let is_lost = lost.contains(&index);
            let (error, values) = read(&mut client, "t", index, 12).await;
            assert_eq!((error, values.len()), if is_lost { (STORAGE, 0) } else { (0, 6) }, "{durability}, partition {index}");
            let not_eligible = ErrorCode::EligibleLeadersNotAvailable.code();
            let expected = if is_lost { [STORAGE, STORAGE, not_eligible] } else { [0, 0, ErrorCode::ElectionNotNeeded.code()] };
            assert_eq!(others(&mut client, index).await, expected);
            assert_eq!(place(&mut client, index, "/b").await, STORAGE);
            assert_eq!(place(&mut client, index, "/a").await, if is_lost { STORAGE } else { 0 });
        }
        let of_old = read(&mut client, "t", *lost.first().expect("three"), 5).await.0;
        assert_eq!(of_old, ErrorCode::NotLeaderOrFollower.code(), "they do not know the other error");
        groups_are_split(&mut client, &groups).await;
        let described = DescribeTopicPartitionsRequest {
            topics: vec![TopicRequest { name: "t".to_owned(), ..TopicRequest::default() }],
            response_partition_limit: 100,
            ..DescribeTopicPartitionsRequest::default()
        };
        let described = client.call(&described, 0).await.expect("answered").topics.remove(0).partitions;
        let eligible = described.iter().filter(|partition| partition.eligible_leader_replicas == Some(vec![1]));
        assert_eq!(eligible.map(|partition| partition.partition_index).collect::<BTreeSet<_>>(), lost);

        create(&mut client, "new", 4, &[]).await;
        assert_eq!(append(&mut client, "new", 3, b"new").await, (0, 0));
        let seen = directories(&mut client).await;
        assert_eq!(seen["/b"], (STORAGE, 0));
        assert!(seen["/a"].1 >= 7 && in_b(&os, "new").is_empty(), "{seen:?}");
        assert!(goes_on(&server), "{:?}", server.broker().node.stopping.word());
        assert_eq!(server.broker().node.metrics.disk_errors.get(), 1, "{durability}: once a directory");
        server.shutdown(Duration::from_secs(10)).await;

        stays_away(&os, &options, &lost).await;
        disk(&os).mend();
        is_back(&os, &options, &lost, &groups).await;
    }
}

/// Who has its groups in the lost directory looks for another coordinator, and finds none.
async fn groups_are_split(client: &mut Client, groups: &[String]) {
    let mut found = BTreeMap::new();
    for group in groups {
        let request = HeartbeatRequest { group_id: group.clone(), member_id: "m".to_owned(), ..HeartbeatRequest::default() };
        let heartbeat = client.call(&request, 4).await.expect("answered").error_code;
        *found.entry((coordinator(client, group).await, commit(client, group).await, heartbeat)).or_insert(0) += 1;
    }
    let gone = (ErrorCode::CoordinatorNotAvailable.code(), ErrorCode::NotCoordinator.code(), ErrorCode::NotCoordinator.code());
    assert_eq!(found.keys().copied().collect::<Vec<_>>(), [(0, 0, ErrorCode::UnknownMemberId.code()), gone]);
}

/// A start without the directory makes nothing anew that may lie in it.
async fn stays_away(os: &Os, options: &[(&str, &str)], lost: &BTreeSet<i32>) {
    let (server, mut client) = broker(os, options).await;
    told(os, &mut client, "t", lost).await;
    let elsewhere = ErrorCode::NotLeaderOrFollower.code();
    for index in 0..PARTITIONS {
        let is_lost = lost.contains(&index);
        assert_eq!(append(&mut client, "t", index, b"later").await.0, if is_lost { elsewhere } else { 0 });
        assert_eq!(read(&mut client, "t", index, 12).await.0, if is_lost { elsewhere } else { 0 });
        assert_eq!(place(&mut client, index, "/a").await, if is_lost { ErrorCode::ReplicaNotAvailable.code() } else { 0 });
    }
    let names = disk(os).peek_names(Path::new("/a"));
    assert!(lost.iter().all(|index| !names.contains(&format!("t-{index}"))), "{names:?}");
    assert_eq!(directories(&mut client).await["/b"], (STORAGE, 0));
    assert!(goes_on(&server));
    server.shutdown(Duration::from_secs(10)).await;
}

async fn is_back(os: &Os, options: &[(&str, &str)], lost: &BTreeSet<i32>, groups: &[String]) {
    let (server, mut client) = broker(os, options).await;
    told(os, &mut client, "t", &BTreeSet::new()).await;
    for index in 0..PARTITIONS {
        let (error, values) = read(&mut client, "t", index, 12).await;
        let expected = if lost.contains(&index) { 1 } else { 7 };
        assert_eq!((error, values[0].as_slice(), values.len()), (0, &b"before"[..], expected), "partition {index}");
        assert_eq!(append(&mut client, "t", index, b"again").await, (0, expected as i64));
    }
    for group in groups {
        assert_eq!((coordinator(&mut client, group).await, commit(&mut client, group).await), (0, 0));
    }
    server.shutdown(Duration::from_secs(10)).await;
}

#[tokio::test]
async fn without_the_metadata_log_or_the_last_directory_it_stops() {
    for broken in [&["/a"][..], &["/b", "/c", "/a"]] {
        let os = Os::in_memory();
        let (server, mut client) = broker(&os, &[("log.dirs", "/a,/b,/c")]).await;
        create(&mut client, "t", 6, &[]).await;
        for directory in broken {
            assert!(goes_on(&server));
            disk(&os).break_below(Path::new(directory));
            for index in 0..6 {
                let mut request = requests::produce("t", batches::of_values(1000, &[b"x"]));
                request.topic_data[0].partition_data[0].index = index;
                // Once it stops, connections end.
                let _ = client.call(&request, 9).await;
            }
        }
        let word = server.broker().node.stopping.word();
        assert!(matches!(&word, Some(Stop::Failed(why)) if why.contains("/a")), "{word:?}");
        server.shutdown(Duration::from_secs(10)).await;
    }
}

/// Killed at once, before anybody was told: the start finds out by itself.
#[tokio::test]
async fn a_directory_that_dies_with_the_broker_stays_away_too() {
    let os = Os::in_memory();
    let options = [DIRS, ("durability", "power-safe")];
    let (server, mut client) = broker(&os, &options).await;
    create(&mut client, "t", PARTITIONS, &[]).await;
    for index in 0..PARTITIONS {
        assert_eq!(append(&mut client, "t", index, b"before").await, (0, 0));
    }
    let lost = in_b(&os, "t");
    disk(&os).break_below(Path::new("/b"));
    disk(&os).crash(Crash::Process);
    drop((server, client));
    let (server, mut client) = broker(&os, &options).await;
    told(&os, &mut client, "t", &lost).await;
    disk(&os).mend();
    disk(&os).crash(Crash::Power);
    drop((server, client));
    let (server, mut client) = broker(&os, &options).await;
    told(&os, &mut client, "t", &BTreeSet::new()).await;
    for index in 0..PARTITIONS {
        assert_eq!(read(&mut client, "t", index, 12).await, (0, vec![b"before".to_vec()]));
    }
    server.shutdown(Duration::from_secs(10)).await;
}

/// An empty mount point was taken for a new directory: its partitions were made anew elsewhere, and removed when the disk was back.
#[tokio::test]
async fn a_disk_that_is_not_mounted_is_no_new_one() {
    let os = Os::in_memory();
    let (server, mut client) = broker(&os, &[DIRS]).await;
    create(&mut client, "orders", PARTITIONS, &[]).await;
    for index in 0..PARTITIONS {
        assert_eq!(append(&mut client, "orders", index, b"kept").await, (0, 0));
    }
    server.shutdown(Duration::from_secs(10)).await;
    os.disk.rename(Path::new("/b"), Path::new("/away")).expect("a sound disk");
    let refused = server::start(config(&[DIRS]), os.clone()).await.expect_err("it is empty").to_string();
    assert!(refused.contains("/b is empty") && refused.contains("is its disk mounted"), "{refused}");
    os.disk.remove_dir_all(Path::new("/b")).expect("a sound disk");
    os.disk.rename(Path::new("/away"), Path::new("/b")).expect("a sound disk");
    let (server, mut client) = broker(&os, &[DIRS]).await;
    for index in 0..PARTITIONS {
        assert_eq!(read(&mut client, "orders", index, 12).await, (0, vec![b"kept".to_vec()]));
    }
    server.shutdown(Duration::from_secs(10)).await;
}

/// The dead one keeps its place in `log.dirs`, and its partitions wait for it.
#[tokio::test]
async fn a_new_disk_is_formatted_beside_a_dead_one() {
    const THREE: (&str, &str) = ("log.dirs", "/a,/b,/c");
    let os = Os::in_memory();
    let (server, mut client) = broker(&os, &[DIRS]).await;
    create(&mut client, "t", PARTITIONS, &[]).await;
    let cluster_id = server.broker().node.cluster.id.clone();
    server.shutdown(Duration::from_secs(10)).await;
    disk(&os).break_below(Path::new("/b"));
    let refused = server::start(config(&[THREE]), os.clone()).await.expect_err("/c may be what is missing").to_string();
    assert!(refused.contains("milena storage format --ignore-formatted"), "{refused}");

    let ask = Format { cluster_id, ignore_formatted: true, levels: Levels::new(METADATA_VERSION, &[]).expect("served") };
    let formatted = vec![Formatted { path: "/c".into(), holds_metadata: false }];
    assert_eq!(format(&os, &config(&[THREE]), &ask).expect("as advised"), Report { formatted, ignored: vec!["/b".into()] });
    let again = format(&os, &config(&[THREE]), &ask).expect("containers format before every start");
    assert_eq!(again, Report { formatted: vec![], ignored: vec!["/b".into()] });
    let (server, mut client) = broker(&os, &[THREE]).await;
    told(&os, &mut client, "t", &in_b(&os, "t")).await;
    server.shutdown(Duration::from_secs(10)).await;
}

/// A disk that is given up: without its name in `log.dirs` its partitions begin anew, empty.
#[tokio::test]
async fn a_directory_that_is_taken_out_is_forgotten() {
    let os = Os::in_memory();
    let (server, mut client) = broker(&os, &[DIRS]).await;
    create(&mut client, "t", PARTITIONS, &[]).await;
    for index in 0..PARTITIONS {
        append(&mut client, "t", index, b"before").await;
    }
    let lost = in_b(&os, "t");
    disk(&os).break_below(Path::new("/b"));
    append(&mut client, "t", *lost.first().expect("three"), b"x").await;
    told(&os, &mut client, "t", &lost).await;
    server.shutdown(Duration::from_secs(10)).await;
    let (server, mut client) = broker(&os, &[("log.dirs", "/a")]).await;
    told(&os, &mut client, "t", &BTreeSet::new()).await;
    for index in 0..PARTITIONS {
        let stored = read(&mut client, "t", index, 12).await.1.len();
        assert_eq!(stored, usize::from(!lost.contains(&index)));
    }
    let image = server.broker().node.image();
    let registered = |index| image.partition("t", PartitionIndex(index)).expect("there").directories[0];
    assert_eq!((0..PARTITIONS).map(registered).collect::<BTreeSet<_>>().len(), 1);
    server.shutdown(Duration::from_secs(10)).await;
}

/// They had moved to the disk that is lost, and the journal of where they came from still has what they had there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_has_moved_to_a_directory_that_is_taken_out_begins_empty() {
    const POWER_SAFE: (&str, &str) = ("durability", "power-safe");
    let os = Os::in_memory();
    let (server, mut client) = broker(&os, &[DIRS, POWER_SAFE]).await;
    create(&mut client, "t", PARTITIONS, &[]).await;
    let in_a: Vec<i32> = (0..PARTITIONS).filter(|index| !in_b(&os, "t").contains(index)).collect();
    let &[stays, from_the_first, from_the_second] = in_a.as_slice() else { unreachable!("{in_a:?}") };
    append(&mut client, "t", from_the_second, b"before").await;
    // The next journal begins behind that.
    server.shutdown(Duration::from_secs(10)).await;
    let (server, mut client) = broker(&os, &[DIRS, POWER_SAFE]).await;
    for index in [stays, from_the_first, from_the_second, stays] {
        assert_eq!(append(&mut client, "t", index, b"more").await.0, 0);
    }
    for index in [from_the_first, from_the_second] {
        assert_eq!(place(&mut client, index, "/b").await, 0);
    }
    while directories(&mut client).await != BTreeMap::from([("/a".to_owned(), (0, 1)), ("/b".to_owned(), (0, 5))]) {
        os.clock.sleep(Duration::from_millis(10)).await;
    }
    disk(&os).crash(Crash::Power);
    drop((server, client));

    // The second time their new records are in the same journal, and nowhere else.
    for round in 0..3 {
        let (server, mut client) = broker(&os, &[("log.dirs", "/a"), POWER_SAFE]).await;
        assert_eq!(read(&mut client, "t", stays, 12).await, (0, vec![b"more".to_vec(); 2]));
        for index in [from_the_first, from_the_second] {
            assert_eq!(read(&mut client, "t", index, 12).await, (0, vec![b"new".to_vec(); round]), "partition {index}, start {round}");
            assert_eq!(append(&mut client, "t", index, b"new").await, (0, round as i64));
        }
        disk(&os).crash(Crash::Power);
        drop((server, client));
    }
}

/// A move out of a directory that fails, and one into it, end; the partition that stays in the sound one is served all the time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moves_end_with_the_directory() {
    let os = Os::in_memory();
    let (server, mut client) = broker(&os, &[DIRS]).await;
    limit_moves(&mut client, Some("0")).await;
    create(&mut client, "t", PARTITIONS, &[]).await;
    for index in 0..PARTITIONS {
        append(&mut client, "t", index, b"before").await;
    }
    let lost = in_b(&os, "t");
    for index in 0..PARTITIONS {
        assert_eq!(place(&mut client, index, if lost.contains(&index) { "/a" } else { "/b" }).await, 0);
    }
    disk(&os).break_below(Path::new("/b"));
    append(&mut client, "t", *lost.first().expect("three"), b"x").await;
    told(&os, &mut client, "t", &lost).await;
    for index in (0..PARTITIONS).filter(|index| !lost.contains(index)) {
        assert_eq!(append(&mut client, "t", index, b"after").await, (0, 1));
    }
    server.shutdown(Duration::from_secs(10)).await;
    disk(&os).mend();
    let (server, mut client) = broker(&os, &[DIRS]).await;
    limit_moves(&mut client, None).await;
    told(&os, &mut client, "t", &BTreeSet::new()).await;
    for index in 0..PARTITIONS {
        let values = read(&mut client, "t", index, 12).await.1;
        assert_eq!(values.len(), if lost.contains(&index) { 1 } else { 2 }, "partition {index}");
    }
    server.shutdown(Duration::from_secs(10)).await;
}

#[tokio::test]
async fn before_there_is_any_data_a_person_is_told() {
    let os = Os::in_memory();
    disk(&os).break_below(Path::new("/b"));
    let refused = server::start(config(&[DIRS]), os.clone()).await.expect_err("nothing is formatted yet").to_string();
    assert!(refused.contains("/b"), "{refused}");
    disk(&os).mend();
    let (server, _client) = broker(&os, &[DIRS]).await;
    let mut again = connect(&server, &os).await;
    assert_eq!(directories(&mut again).await["/b"].0, 0);
    server.shutdown(Duration::from_secs(10)).await;
}
