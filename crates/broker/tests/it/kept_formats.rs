//! Data directories that former builds of ours have left, one for each change of a format: this build opens them and gives every record. And what
//! fits no journal and no resume point is refused or passed over; nothing is guessed where records were acknowledged.
//!
//! `KEEP=second cargo xtask test broker --test it kept_formats::what_this_build_leaves` writes the directory of this build into
//! `golden/formats`, where every later build finds it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use milena_broker::server;
use milena_config::settings::Settings;
use milena_engine::group::records::Record as GroupRecord;
use milena_engine::metadata::MinIsr;
use milena_engine::repairs::Repair;
use milena_engine::types::PartitionIndex;
use milena_os::clock::Clock;
use milena_os::disk::sim::{Crash, Faults, SimDisk};
use milena_os::disk::{Disk, OpenOptions};
use milena_os::entropy::Entropy;
use milena_os::net::Net;
use milena_os::{Os, SIMULATED_EPOCH_MS};
use milena_protocol::batch::BatchOptions;
use milena_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use milena_protocol::messages::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use milena_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use milena_protocol::messages::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use milena_testkit::{Client, batches, broker::config};

use crate::adopted::{files, write_all};
use crate::adopted_directory::{committed, fetch};
use crate::authorization::{AUTHORIZER, one};
use crate::door::{broker, connect, create, produce};

const OPTIONS: [(&str, &str); 6] = [
    ("log.dirs", "/data"),
    ("durability", "power-safe"),
    ("milena.journal.bytes", "8388608"),
    ("offsets.topic.num.partitions", "1"),
    ("log.index.interval.bytes", "200"),
    // The directories are of 2026, whenever this test runs.
    ("offsets.retention.minutes", "2147483647"),
];
const FOR_EVER: (&str, &str) = ("retention.ms", "-1");
/// Partitions, and where each begins.
const TOPICS: [(&str, i64); 2] = [("orders", 3), ("profiles", 0)];
const GROUP: &str = "billing";
/// With it the power takes records that only the journal has then.
const SEED: u64 = 1;
const PRODUCER_BATCHES: i32 = 4;

#[tokio::test]
async fn every_kept_directory_is_opened_whole() {
    let kept = kept();
    assert!(!kept.is_empty());
    for (archive, acknowledged) in &kept {
        let os = Os::in_memory();
        write_all(&os.disk, &files(archive));
        let (server, mut client) = broker(&os, &OPTIONS).await;
        assert_eq!(&told(&mut client).await, acknowledged);
        let repairs = server.broker().replicas.log_directories.repairs();
        for repair in [Repair::JournalReplayed, Repair::Resumed, Repair::SegmentTrusted] {
            assert!(repairs.iter().any(|(met, _)| met == repair), "{repair:?} is not in {repairs}");
        }
        // The idempotent producer's last batch again: it is known, and has its place.
        let end = end_of(acknowledged, "orders");
        let last = batches::of_values_with(batch_of_producer(0, PRODUCER_BATCHES - 1), 1000, &[b"in order"]);
        assert_eq!(produce(&mut client, "orders", last).await, end - 1);
        assert_eq!(produce(&mut client, "orders", batches::of_values(1000, &[b"from here"])).await, end);
        server.shutdown(Duration::from_secs(10)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn what_this_build_leaves() {
    let sim = SimDisk::new(SEED, Faults::NONE);
    let acknowledged = fill(&sim).await;
    let disk = Disk::Sim(Arc::clone(&sim));
    let left = tree(&disk, Path::new("/data"));
    let (server, mut client) = broker(&on(&sim, 2), &OPTIONS).await;
    assert_eq!(told(&mut client).await, acknowledged);
    server.shutdown(Duration::from_secs(10)).await;
    if let Ok(name) = std::env::var("KEEP") {
        let packed = zstd::encode_all(tar(&left).as_slice(), 19).expect("packs");
        for (suffix, bytes) in [("tar.zst", packed.as_slice()), ("txt", acknowledged.as_bytes())] {
            let path = folder().join(format!("{name}.{suffix}"));
            Disk::Real.open(&path, OpenOptions::REPLACE).and_then(|file| file.write_all_at(0, bytes)).expect("a writable folder");
        }
    }
}

/// The scenarios `volume_torn_xfs` and `volume_compression` of the cluster tests write these samples on a real file system.
#[tokio::test]
async fn a_kept_journal_that_a_power_cut_tore_has_every_acknowledged_record() {
    let names = Disk::Real.read_dir(&folder().join("journal")).unwrap();
    let samples: Vec<&str> = names.iter().filter_map(|name| name.strip_suffix(".tar.zst")).collect();
    assert!(samples.contains(&"0.6.0") && samples.contains(&"0.7.0"));
    for sample in samples {
        let read = |suffix: &str| Disk::Real.read(&folder().join(format!("journal/{sample}.{suffix}"))).unwrap();
        let os = Os::in_memory();
        write_all(&os.disk, &files(&read("tar.zst")));
        let (server, mut client) = broker(&os, &OPTIONS).await;
        for (index, acknowledged) in (0..).zip(String::from_utf8(read("txt")).unwrap().split_whitespace()) {
            let stored = fetch(&mut client, "numbers", index, 0).await;
            assert!(stored.len() >= acknowledged.parse().unwrap(), "{sample}: partition {index} has {} records", stored.len());
            for (number, (offset, value)) in (0..).zip(stored) {
                assert_eq!((offset, value), (number, format!("{:.<200}", format!("{index}:{number}:"))), "{sample}");
            }
        }
        let repairs = server.broker().replicas.log_directories.repairs();
        assert!(repairs.iter().any(|(met, _)| met == Repair::JournalReplayed), "{sample}: {repairs}");
        server.shutdown(Duration::from_secs(10)).await;
    }
}

/// `KEEP_ACLS=NAME` writes this build's directory to `golden/formats/acls`.
#[tokio::test]
async fn a_kept_directory_has_its_acls() {
    let options = [OPTIONS[0], AUTHORIZER, ("super.users", "User:ANONYMOUS")];
    if let Ok(name) = std::env::var("KEEP_ACLS") {
        let os = Os::in_memory();
        let (server, mut client) = broker(&os, &options).await;
        for name in ["kept", "deleted"] {
            let creations: Vec<AclCreation> = one! {
                resource_type: 2, resource_name: name.to_owned(), resource_pattern_type: 4,
                principal: "User:bob".to_owned(), host: "10.0.0.1".to_owned(), operation: 3, permission_type: 2,
            };
            client.call(&CreateAclsRequest { creations, ..Default::default() }, 3).await.unwrap();
        }
        let filters: Vec<DeleteAclsFilter> = one! {
            resource_type_filter: 1, resource_name_filter: Some("deleted".to_owned()), pattern_type_filter: 1,
            principal_filter: None, host_filter: None, operation: 1, permission_type: 1,
        };
        client.call(&DeleteAclsRequest { filters, ..Default::default() }, 3).await.unwrap();
        server.shutdown(Duration::from_secs(10)).await;
        let packed = zstd::encode_all(tar(&tree(&os.disk, Path::new("/data"))).as_slice(), 19).unwrap();
        Disk::Real.open(&folder().join(format!("acls/{name}.tar.zst")), OpenOptions::REPLACE).unwrap().write_all_at(0, &packed).unwrap();
    }
    let os = Os::in_memory();
    write_all(&os.disk, &files(&Disk::Real.read(&folder().join("acls/first.tar.zst")).unwrap()));
    let (server, _) = broker(&os, &options).await;
    let image = server.broker().node.image();
    let acls = image.acls().iter().map(|(_, acl)| {
        let names = [acl.permission.name(), acl.operation.name(), acl.pattern_type.name(), acl.resource_type.name()].join(" ");
        format!("{names} {} {} {}", acl.resource_name, acl.principal, acl.host)
    });
    assert_eq!(acls.collect::<Vec<_>>(), ["DENY READ PREFIXED TOPIC kept User:bob 10.0.0.1"]);
}

#[tokio::test]
async fn a_kept_directory_has_its_work_queue_subnet_and_group_acl() {
    let os = Os::in_memory();
    write_all(&os.disk, &files(&Disk::Real.read(&folder().join("access/0.10.0.tar.zst")).unwrap()));
    let (server, _) = broker(&os, &[OPTIONS[0], AUTHORIZER, ("super.users", "User:ANONYMOUS")]).await;
    let image = server.broker().node.image();
    assert_eq!(image.gates_in_use().map(|gate| gate.title).collect::<Vec<_>>(), ["work queues", "subnets in ACLs"]);
    let mut acls: Vec<String> = image.acls().iter().map(|(_, acl)| format!("{} {}", acl.principal, acl.host)).collect();
    acls.sort();
    assert_eq!(acls, ["Group:payments *", "User:bob 10.0.0.0/8"]);
    let (_, options) = image.all_configs().find(|(resource, _)| resource.name == "workers").unwrap();
    assert!(milena_config::group_config::is_work_queue(options));
}

#[tokio::test]
async fn the_directory_of_0_11_0_opens_whole_and_its_subnet_gets_the_feature_level() {
    let os = Os::in_memory();
    write_all(&os.disk, &files(&Disk::Real.read(&folder().join("releases/0.11.0.tar.zst")).unwrap()));
    let page_cache_logs = os.disk.read(&Path::new("/data").join(milena_engine::log::marks::PAGE_CACHE_LOGS)).unwrap();
    assert_eq!(milena_engine::log::marks::parse_page_cache_logs(&page_cache_logs).unwrap().len(), 1);
    let (server, mut client) = broker(&os, &[OPTIONS[0], OPTIONS[5], AUTHORIZER, ("super.users", "User:ANONYMOUS")]).await;
    let image = server.broker().node.image();
    assert_eq!(image.gates_in_use().map(|gate| gate.title).collect::<Vec<_>>(), ["subnets in ACLs", "durability=majority"]);
    assert_eq!(image.acls().iter().map(|(_, acl)| &acl.host).collect::<Vec<_>>(), ["10.0.0.0/8"]);
    assert!(image.is_majority("orders"));
    let is_added = image.topic("orders").unwrap().partitions.values().map(|partition| partition.added_at.is_some());
    assert_eq!(is_added.collect::<Vec<_>>(), [false, true]);
    for topic in ["orders", "cached"] {
        assert_eq!(crate::undelete::committed_values(&mut client, topic).await, [b"a", b"b"], "{topic}");
    }
    assert_eq!(committed(&mut client, GROUP).await.into_values().map(|(offset, _)| offset).collect::<Vec<_>>(), [2, 0]);
}

#[tokio::test]
async fn the_directory_of_0_12_0_has_its_grown_topic_the_activity_of_its_groups_and_the_origin_of_its_minimum_isr() {
    let os = Os::in_memory();
    write_all(&os.disk, &files(&Disk::Real.read(&folder().join("releases/0.12.0.tar.zst")).unwrap()));
    let (server, mut client) = broker(&os, &[OPTIONS[0], OPTIONS[5]]).await;
    let image = server.broker().node.image();
    assert_eq!(image.gates_in_use().map(|gate| gate.title).collect::<Vec<_>>(), ["the default of min.insync.replicas"]);
    // The stored value came from the node's file, which no longer has it.
    assert_eq!(image.min_isr("orders", &Settings::default()), MinIsr::ByReplicas);
    assert_eq!(fetch(&mut client, "orders", 0, 0).await.into_values().collect::<Vec<_>>(), ["a", "b", "c"]);
    assert_eq!(fetch(&mut client, "orders", 1, 0).await.into_values().collect::<Vec<_>>(), ["d"]);

    // Only `billing` has read the topic before it grew, so only that group starts the new partition at offset 0.
    for (group, expected) in [(GROUP, vec![3, 0]), ("later", vec![1])] {
        assert_eq!(committed(&mut client, group).await.into_values().map(|(offset, _)| offset).collect::<Vec<_>>(), expected, "{group}");
    }
    let mut fetched = client.call(&milena_testkit::requests::fetch("__consumer_offsets", 0, 1 << 20), 12).await.unwrap();
    let mut last_commits = std::collections::BTreeMap::new();
    for stored in batches::read(&fetched.responses.remove(0).partitions.remove(0).records).unwrap() {
        let record = GroupRecord::decode(&stored.key.unwrap(), stored.value.as_deref()).unwrap();
        if let Some(GroupRecord::Offset { group, partition: PartitionIndex(0), value: Some(commit), .. }) = record {
            last_commits.insert(group.to_string(), (commit.is_lasting, commit.settled_partitions));
        }
    }
    assert_eq!((last_commits[GROUP], last_commits["later"]), ((true, 0), (false, 2)));
}

/// `KEEP_HELD=NAME` writes this build's directory to `golden/formats/held`.
#[tokio::test]
async fn a_kept_directory_has_its_held_topic_segments_and_audit_events() {
    use crate::{door, undelete};
    let options =
        [OPTIONS[0], ("milena.undelete.ms", "3153600000000"), ("milena.audit.enable", "true"), ("log.initial.task.delay.ms", "0")];
    if let Ok(name) = std::env::var("KEEP_HELD") {
        let os = Os::in_memory();
        // The events stay in the outbox, because the audit log's topic lacks brokers.
        let (server, mut client) = broker(&os, &[&options[..], &[("offsets.topic.replication.factor", "2")]].concat()).await;
        for value in [b"held", b"live"] {
            door::create(&mut client, "orders", 1, &[("retention.ms", "-1")]).await;
            door::produce(&mut client, "orders", milena_testkit::batches::of_values(1, &[value])).await;
            if value == b"held" {
                door::delete_topic(&mut client, "orders").await;
            }
        }
        client.call(&crate::authorization::audit::set_option(2, "orders", "retention.ms", "1"), 1).await.unwrap();
        while !os.disk.exists(Path::new("/data/milena-removed")).unwrap() {
            crate::pause(Duration::from_millis(50)).await;
        }
        server.shutdown(Duration::from_secs(10)).await;
        let packed = zstd::encode_all(tar(&tree(&os.disk, Path::new("/data"))).as_slice(), 19).unwrap();
        Disk::Real.open(&folder().join(format!("held/{name}.tar.zst")), OpenOptions::REPLACE).unwrap().write_all_at(0, &packed).unwrap();
    }
    for name in ["first", "0.4.0", "removals"] {
        let os = Os::in_memory();
        write_all(&os.disk, &files(&Disk::Real.read(&folder().join(format!("held/{name}.tar.zst"))).unwrap()));
        let (server, mut client) = broker(&os, &[&options[..], &[("offsets.topic.replication.factor", "2")]].concat()).await;
        let (image, held) = (server.broker().node.image(), undelete::held(&mut client).await);
        let gates: Vec<&str> = image.gates_in_use().map(|gate| gate.title).collect();
        assert_eq!(gates, ["undelete", "the audit log"], "{name}");
        assert_eq!(image.outbox().ready_count(), if name == "0.4.0" { 3 } else { 4 }, "{name}");
        let list = milena_admin::extension::Request::ListRemoved { topic_id: image.topic("orders").unwrap().id.0 };
        assert!(format!("{:?}", undelete::ask(&mut client, &list).await).contains("offsets: 0..1"), "{name}");
        undelete::undelete(&mut client, milena_protocol::Uuid(held[0].topic_id), "back").await;
        assert_eq!(undelete::committed_values(&mut client, "back").await, [b"held"], "{name}");
        if name == "0.4.0" {
            assert_eq!(committed(&mut client, GROUP).await.into_values().map(|(offset, _)| offset).collect::<Vec<_>>(), [1]);
        } else if name == "removals" {
            let stored = os.disk.read(&Path::new("/data").join(milena_engine::log::removals::FILE)).unwrap();
            assert!(!milena_engine::log::removals::Removals::parse(&stored).unwrap().is_empty());
        }
    }
}

/// What is done to a file of the directory, and what a start says to it; `None`: it opens whole.
type Change = (&'static str, &'static str, fn(&mut Vec<u8>), Option<&'static str>);

#[tokio::test]
async fn what_does_not_fit_is_refused_or_passed_over() {
    const POINTS: &str = "milena-resume-points";
    const CLOSED: &str = "milena-closed-logs";
    const JOURNAL: &str = "milena-journal.";
    let changes: [Change; 11] = [
        ("closed logs of a newer format", CLOSED, |file| file[9] = 2, None),
        ("closed logs with a flipped bit", CLOSED, |file| file[40] ^= 1, None),
        ("points of a newer format", POINTS, |file| file[9] = 2, None),
        ("points with a flipped bit", POINTS, |file| file[40] ^= 1, None),
        ("half of the points", POINTS, |file| file.truncate(file.len() / 2), None),
        ("no points", POINTS, Vec::clear, None),
        ("a journal of a newer format", JOURNAL, |file| file[3] = b'2', Some("start the release that wrote it")),
        ("another directory's journal", JOURNAL, |file| another_directory(file), Some("move it back to where it belongs")),
        ("a flipped bit in the journal's first frame", JOURNAL, |file| file[100] ^= 1, Some("restore the log directory")),
        ("a journal whose first frame has no head", JOURNAL, |file| file[0] = 0, Some("restore the log directory")),
        ("a journal that was cut", JOURNAL, |file| file.truncate(4096 + 50), Some("restore the log directory")),
    ];
    let (archive, acknowledged) = kept().pop().expect("one at least");
    for (name, file, change, refusal) in changes {
        let os = Os::in_memory();
        let mut found = files(&archive);
        let is_meant = |path: &Path| path.file_name().is_some_and(|found| found.to_string_lossy().starts_with(file));
        let (_, bytes) = found.iter_mut().find(|(path, bytes)| is_meant(path) && bytes.iter().any(|byte| *byte != 0)).expect(name);
        change(bytes);
        write_all(&os.disk, &found);
        let before = tree(&os.disk, Path::new("/data"));
        match (server::start(config(&OPTIONS), os.clone()).await, refusal) {
            (Ok(server), None) => {
                let mut client = connect(&server, &os).await;
                assert_eq!(told(&mut client).await, acknowledged, "{name}");
                server.shutdown(Duration::from_secs(10)).await;
            }
            (Err(error), Some(refusal)) => {
                assert!(error.to_string().contains(refusal), "{name}: {error}");
                let partitions = |tree: &[(PathBuf, Vec<u8>)]| -> Vec<_> {
                    // The metadata log gets the entry that begins the node's new epoch.
                    let is_segment =
                        |path: &Path| path.extension().is_some_and(|kind| kind == "log") && !path.starts_with("/data/__cluster_metadata-0");
                    tree.iter().filter(|(path, _)| is_segment(path)).cloned().collect()
                };
                assert!(partitions(&before) == partitions(&tree(&os.disk, Path::new("/data"))), "{name}: nothing is changed");
            }
            (Ok(_), Some(_)) => panic!("{name}: it starts"),
            (Err(error), None) => panic!("{name}: {error}"),
        }
    }
}

pub(crate) fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/formats")
}

/// Each archive, and what was acknowledged in it.
fn kept() -> Vec<(Vec<u8>, String)> {
    let read = |name: String| Disk::Real.read(&folder().join(name)).expect("a readable file");
    let names = Disk::Real.read_dir(&folder()).expect("a readable folder");
    let archives = names.iter().filter_map(|name| name.strip_suffix(".tar.zst"));
    archives.map(|name| (read(format!("{name}.tar.zst")), String::from_utf8(read(format!("{name}.txt"))).expect("text"))).collect()
}

fn another_directory(file: &mut [u8]) {
    let length = u32::from_be_bytes([file[8], file[9], file[10], file[11]]) as usize;
    file[24] ^= 1;
    let crc = milena_protocol::hash::crc32c(&file[8..length]);
    file[4..8].copy_from_slice(&crc.to_be_bytes());
}

fn on(sim: &Arc<SimDisk>, life: u64) -> Os {
    let wall_ms = SIMULATED_EPOCH_MS + i64::try_from(life).expect("few lives") * 3_600_000;
    Os { disk: Disk::Sim(Arc::clone(sim)), clock: Clock::simulated(wall_ms), entropy: Entropy::seeded(life), net: Net::memory(life) }
}

/// Two lives of a broker: the first ends in order, the second with the power. Returns what it has acknowledged, as [`told`] tells it.
async fn fill(sim: &Arc<SimDisk>) -> String {
    let os = on(sim, 0);
    let (server, mut client) = broker(&os, &OPTIONS).await;
    create(&mut client, "orders", 1, &[FOR_EVER, ("segment.ms", "60000")]).await;
    create(&mut client, "profiles", 1, &[("cleanup.policy", "compact"), ("compression.type", "zstd")]).await;
    let ask = InitProducerIdRequest { transactional_id: None, producer_id: -1, producer_epoch: -1, ..InitProducerIdRequest::default() };
    assert_eq!(client.call(&ask, 4).await.expect("answered").error_code, 0);
    // Every sample has this ID, whichever the broker has allocated.
    let producer = 0;
    for number in 0..20 {
        // Segments close by the records' time.
        let now = os.clock.now().0;
        produce(&mut client, "orders", batches::of_values(now, &[format!("order {number}").as_bytes(), b"and more"])).await;
        os.clock.sleep(Duration::from_secs(5)).await;
    }
    delete_before(&mut client, "orders", 3).await;
    commit(&mut client, "orders", 7).await;
    server.shutdown(Duration::from_secs(10)).await;
    let (server, mut client) = broker(&on(sim, 1), &OPTIONS).await;
    for sequence in 0..PRODUCER_BATCHES {
        let key = [u8::try_from(sequence % 3).expect("small") + b'a'];
        let value = format!("profile {sequence}");
        produce(&mut client, "profiles", batches::of_keys(1000, &[(&key, Some(value.as_bytes()))])).await;
        produce(&mut client, "orders", batches::of_values_with(batch_of_producer(producer, sequence), 1000, &[b"in order"])).await;
    }
    commit(&mut client, "orders", 9).await;
    let acknowledged = told(&mut client).await;
    sim.crash(Crash::Power);
    drop((server, client));
    acknowledged
}

fn batch_of_producer(producer_id: i64, base_sequence: i32) -> BatchOptions {
    BatchOptions { producer_id, producer_epoch: 0, base_sequence, ..BatchOptions::default() }
}

async fn delete_before(client: &mut Client, topic: &str, offset: i64) {
    let partition = DeleteRecordsPartition { partition_index: 0, offset, ..DeleteRecordsPartition::default() };
    let topic = DeleteRecordsTopic { name: topic.to_owned(), partitions: vec![partition], ..DeleteRecordsTopic::default() };
    let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: 10_000, ..DeleteRecordsRequest::default() };
    assert_eq!(client.call(&request, 2).await.expect("answered").topics[0].partitions[0].error_code, 0);
}

async fn commit(client: &mut Client, topic: &str, offset: i64) {
    let partition = OffsetCommitRequestPartition {
        committed_offset: offset,
        committed_metadata: Some("noted".to_owned()),
        ..OffsetCommitRequestPartition::default()
    };
    let topic = OffsetCommitRequestTopic { name: topic.to_owned(), partitions: vec![partition], ..OffsetCommitRequestTopic::default() };
    let request = OffsetCommitRequest {
        group_id: GROUP.to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..OffsetCommitRequest::default()
    };
    for _ in 0..6000 {
        // The first who asks has its topic made; it may be loading still.
        let find = FindCoordinatorRequest { coordinator_keys: vec![GROUP.to_owned()], ..FindCoordinatorRequest::default() };
        client.call(&find, 4).await.expect("answered");
        let answer = client.call(&request, 8).await.expect("answered");
        if answer.topics[0].partitions[0].error_code == 0 {
            return;
        }
        tokio::task::yield_now().await;
    }
    panic!("no commit is taken");
}

/// Every record with its offset, and the group's offset: a line each.
async fn told(client: &mut Client) -> String {
    let mut lines = String::new();
    for (topic, start) in TOPICS {
        for (offset, value) in fetch(client, topic, 0, start).await {
            lines += &format!("{topic} {offset} {value}\n");
        }
    }
    for ((topic, _), (offset, note)) in committed(client, GROUP).await {
        lines += &format!("{GROUP} {topic} {offset} {note}\n");
    }
    lines
}

/// The offset behind the last record of `topic`.
fn end_of(told: &str, topic: &str) -> i64 {
    let last = told.lines().filter_map(|line| line.strip_prefix(topic)?.split_whitespace().next()?.parse::<i64>().ok()).max();
    last.expect("it has records") + 1
}

/// Every file below `folder`, with its bytes.
pub(crate) fn tree(disk: &Disk, folder: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    for name in disk.read_dir(folder).expect("readable") {
        let path = folder.join(name);
        if disk.metadata(&path).expect("readable").is_dir {
            found.extend(tree(disk, &path));
        } else {
            let bytes = disk.read(&path).expect("readable");
            found.push((path, bytes));
        }
    }
    found
}

/// An archive as [`files`] reads it: names below `/data`.
pub(crate) fn tar(files: &[(PathBuf, Vec<u8>)]) -> Vec<u8> {
    let mut archive = Vec::new();
    for (path, bytes) in files {
        let mut header = [0; 512];
        let mut put = |at: usize, text: &str| header[at..at + text.len()].copy_from_slice(text.as_bytes());
        put(0, &path.strip_prefix("/data").expect("below it").to_string_lossy());
        put(100, "0000644\0");
        put(108, "0000000\0");
        put(116, "0000000\0");
        put(124, &format!("{:011o}\0", bytes.len()));
        put(136, "00000000000\0");
        put(148, "        0");
        put(257, "ustar\x0000");
        let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
        header[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
        archive.extend(header);
        archive.extend(bytes);
        archive.resize(archive.len().next_multiple_of(512), 0);
    }
    archive.resize(archive.len() + 1024, 0);
    archive
}
