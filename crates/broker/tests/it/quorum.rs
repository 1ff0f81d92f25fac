//! The metadata quorum: elections, snapshots, observers and changes of the voters. Most tests run controllers only, in virtual time.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use milena_config::{BrokerConfig, HostPort};
use milena_control::startup::format::{self as storage, Format, InitialQuorum, InitialVoter, Levels};
use milena_control::startup::lifecycle::Home;
use milena_engine::metadata::{METADATA_VERSION, QuotaEntity};
use milena_os::Os;
use milena_os::disk::{Disk, OpenOptions};
use milena_protocol::messages::add_raft_voter_request::{AddRaftVoterRequest, Listener};
use milena_protocol::messages::alter_client_quotas_request::{AlterClientQuotasRequest, EntityData, EntryData, OpData};
use milena_protocol::messages::api_versions_request::ApiVersionsRequest;
use milena_protocol::messages::describe_quorum_request::{self, DescribeQuorumRequest};
use milena_protocol::messages::describe_quorum_response::{PartitionData, ReplicaState};
use milena_protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use milena_protocol::{ApiKey, ErrorCode, Uuid};
use milena_testkit::cluster::{CLUSTER_ID, LOG_DIR, Status};
use milena_testkit::{Client, TestCluster, simulate};
use tokio::time::{Instant, timeout};

use crate::adopted::{files, write_all};
use crate::kept_formats::{folder, tar, tree};

const SMALL_LOG: &[(&str, &str)] =
    &[("metadata.log.max.record.bytes.between.snapshots", "1024"), ("controller.quorum.fetch.snapshot.max.bytes", "500")];

async fn controllers(count: usize, options: &[(&str, &str)]) -> TestCluster {
    let latency = Duration::ZERO..=Duration::from_millis(3);
    let mut cluster = TestCluster::builder().controllers(count).options(options).disk_latency(latency).format();
    cluster.restart_all(&cluster.ids()).await;
    cluster
}

async fn connect(cluster: &TestCluster, id: i32) -> Option<Client> {
    Client::connect(&cluster.os().net, cluster.controller_address(id)).await.ok()
}

/// The quorum as node `id` describes it, if that node leads.
async fn describe(cluster: &TestCluster, id: i32) -> Option<PartitionData> {
    describe_at(cluster, cluster.controller_address(id)).await
}

pub(crate) async fn describe_at(cluster: &TestCluster, address: SocketAddr) -> Option<PartitionData> {
    let topic = describe_quorum_request::TopicData {
        topic_name: "__cluster_metadata".to_owned(),
        partitions: vec![describe_quorum_request::PartitionData::default()],
        ..Default::default()
    };
    let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    let mut response = Client::connect(&cluster.os().net, address).await.ok()?.call(&request, 2).await.ok()?;
    response.topics.pop()?.partitions.pop().filter(|partition| partition.error_code == 0)
}

/// Waits until one of `among` leads and `accept` accepts its view.
async fn wait_for_quorum(cluster: &TestCluster, among: &[i32], accept: impl Fn(&PartitionData) -> bool) -> PartitionData {
    let probe = async || {
        for id in among {
            if let Some(quorum) = describe(cluster, *id).await.filter(&accept) {
                return Some(quorum);
            }
        }
        None
    };
    cluster.wait_for("a state of the quorum", probe).await
}

async fn leader(cluster: &TestCluster, among: &[i32]) -> i32 {
    wait_for_quorum(cluster, among, |_| true).await.leader_id
}

fn ids(replicas: &[ReplicaState]) -> Vec<i32> {
    replicas.iter().map(|replica| replica.replica_id).collect()
}

pub(crate) async fn wait_for_voters(cluster: &TestCluster, voters: &[i32]) -> PartitionData {
    let is_caught_up = |quorum: &PartitionData| quorum.current_voters.iter().all(|voter| voter.log_end_offset == quorum.high_watermark);
    wait_for_quorum(cluster, voters, |quorum| ids(&quorum.current_voters) == voters && is_caught_up(quorum)).await
}

pub(crate) fn others(cluster: &TestCluster, id: i32) -> Vec<i32> {
    cluster.ids().into_iter().filter(|other| *other != id).collect()
}

fn quota(name: &str, remove: bool) -> AlterClientQuotasRequest {
    let entry = EntryData {
        entity: vec![EntityData { entity_type: "client-id".to_owned(), entity_name: Some(name.to_owned()), ..Default::default() }],
        ops: vec![OpData { key: "producer_byte_rate".to_owned(), value: 1.0, remove, ..Default::default() }],
        ..Default::default()
    };
    AlterClientQuotasRequest { entries: vec![entry], ..Default::default() }
}

/// Sets or removes a quota for the client `name` at controller `id`, and returns whether that was acknowledged.
async fn alter(cluster: &TestCluster, id: i32, name: &str, remove: bool) -> bool {
    let request = quota(name, remove);
    let call = async { connect(cluster, id).await?.call(&request, 1).await.ok() };
    timeout(Duration::from_secs(5), call).await.ok().flatten().is_some_and(|response| response.entries[0].error_code == 0)
}

pub(crate) async fn write(cluster: &TestCluster, id: i32, name: &str) -> bool {
    alter(cluster, id, name, false).await
}

/// Waits until `ids` publish the same image, and returns the names that were written.
pub(crate) async fn converged(cluster: &TestCluster, ids: &[i32]) -> Vec<String> {
    let end = wait_for_quorum(cluster, ids, |_| true).await.high_watermark;
    let probe = async || {
        let mut images = ids.iter().map(|id| cluster.inspect(*id, |server| server.broker().node.image())).collect::<Option<Vec<_>>>()?;
        images.dedup();
        images.pop().filter(|image| images.is_empty() && image.offset().get() + 1 >= end)
    };
    let name = |entity: &QuotaEntity| entity.values().flatten().cloned().collect();
    cluster.wait_for("equal images", probe).await.all_client_quotas().map(|(entity, _)| name(entity)).collect()
}

pub(crate) async fn failure(cluster: &TestCluster, id: i32) -> String {
    cluster.wait_for("the node to fail", async || if let Status::Failed(reason) = cluster.status(id) { Some(reason) } else { None }).await
}

pub(crate) fn disk(cluster: &TestCluster, id: i32) -> Disk {
    Disk::Sim(cluster.disk(id).clone())
}

/// Replaces the node's directory with a sample of `golden/formats`.
fn restore(cluster: &TestCluster, id: i32, archive: &str) {
    disk(cluster, id).remove_dir_all(Path::new(LOG_DIR)).expect("formatted before");
    write_all(&disk(cluster, id), &files(&Disk::Real.read(&folder().join(archive)).expect("a sample")));
}

/// Replaces the node's directory with one that is formatted for `cluster_id` and `quorum`.
fn format(cluster: &mut TestCluster, id: i32, cluster_id: &str, quorum: &InitialQuorum) {
    let os = Os { disk: disk(cluster, id), ..cluster.os().clone() };
    os.disk.remove_dir_all(Path::new(LOG_DIR)).expect("formatted before");
    let config = BrokerConfig { node_id: id, log_dirs: vec![LOG_DIR.into()], metadata_log_dir: LOG_DIR.into(), ..Default::default() };
    let ask =
        Format { cluster_id: cluster_id.to_owned(), ignore_formatted: false, levels: Levels::new(METADATA_VERSION, &[]).expect("served") };
    storage::format_with_quorum(&os, &config, &ask, quorum).expect("empty");
}

async fn add_voter(cluster: &TestCluster, at: i32, id: i32, directory: Uuid) -> ErrorCode {
    let address = cluster.controller_address(id);
    let listener = Listener { name: "CONTROLLER".to_owned(), host: address.ip().to_string(), port: address.port(), ..Default::default() };
    let request = AddRaftVoterRequest {
        timeout_ms: 5000,
        voter_id: id,
        voter_directory_id: directory,
        listeners: vec![listener],
        cluster_id: None,
        ..Default::default()
    };
    ErrorCode::from_i16(connect(cluster, at).await.expect("up").call(&request, 0).await.expect("answered").error_code).expect("known")
}

async fn remove_voter(cluster: &TestCluster, at: i32, id: i32, directory: Uuid) -> ErrorCode {
    let request = RemoveRaftVoterRequest { voter_id: id, voter_directory_id: directory, cluster_id: None, ..Default::default() };
    ErrorCode::from_i16(connect(cluster, at).await.expect("up").call(&request, 0).await.expect("answered").error_code).expect("known")
}

/// Three controllers of a dynamic quorum, not started. Node 1 is its only voter.
pub(crate) fn dynamic(options: &[(&str, &str)]) -> TestCluster {
    let mut cluster = TestCluster::builder().controllers(3).options(options).format();
    let servers = cluster.ids().iter().map(|id| cluster.controller_address(*id).to_string()).collect::<Vec<_>>().join(",");
    for id in cluster.ids() {
        cluster.set_options(id, &[("controller.quorum.voters", ""), ("controller.quorum.bootstrap.servers", &servers)]);
    }
    format(&mut cluster, 1, CLUSTER_ID, &InitialQuorum::Standalone);
    cluster
}

#[test]
fn a_killed_or_stopped_leader_is_replaced_without_waiting_for_a_timeout() {
    for seed in 0..2 {
        simulate(seed, async {
            let mut cluster = controllers(3, &[]).await;
            for round in 0..4 {
                let old = wait_for_voters(&cluster, &[1, 2, 3]).await.leader_id;
                assert!(write(&cluster, old, &round.to_string()).await);
                assert!(!write(&cluster, others(&cluster, old)[0], "at a standby").await);
                let began = Instant::now();
                if round % 2 == 0 {
                    cluster.kill(old).await
                } else {
                    cluster.stop(old).await
                }
                leader(&cluster, &others(&cluster, old)).await;
                assert!(began.elapsed() < Duration::from_millis(200), "seed {seed}, round {round}: {:?}", began.elapsed());
                cluster.restart(old).await;
            }
            assert_eq!(converged(&cluster, &[1, 2, 3]).await, ["0", "1", "2", "3"]);
        });
    }
}

#[test]
fn an_isolated_leader_resigns_and_discards_what_it_could_not_commit() {
    simulate(1, async {
        let mut cluster = controllers(3, &[]).await;
        let old = wait_for_voters(&cluster, &[1, 2, 3]).await.leader_id;
        assert!(write(&cluster, old, "before").await);
        cluster.partition(&[old]);
        let (lost, unchanged) = tokio::join!(write(&cluster, old, "lost"), write(&cluster, old, "before"));
        assert!(!lost && !unchanged && describe(&cluster, old).await.is_none());
        let new = wait_for_quorum(&cluster, &others(&cluster, old), |_| true).await;
        assert!(write(&cluster, new.leader_id, "after").await);
        cluster.heal();
        assert_eq!(converged(&cluster, &[1, 2, 3]).await, ["after", "before"]);
        assert_eq!(wait_for_voters(&cluster, &[1, 2, 3]).await.leader_epoch, new.leader_epoch);
    });
}

#[test]
fn a_request_to_a_leader_that_loses_its_lease_is_answered_as_the_log_has_it() {
    let mut outcomes = std::collections::BTreeSet::new();
    for seed in 1..=6 {
        outcomes.insert(simulate(seed, async {
            let mut cluster = controllers(3, &[]).await;
            let old = wait_for_voters(&cluster, &[1, 2, 3]).await.leader_id;
            let mut client = connect(&cluster, old).await.unwrap();
            // With every link down, the entry survives. With only the leader cut off, the next leader replaces the entry.
            let followers = others(&cluster, old);
            cluster.partition(&[old]);
            if seed % 2 == 0 {
                cluster.block(followers[0], followers[1]);
            }
            let asked = tokio::spawn(async move { client.call(&quota("doubtful", false), 1).await.unwrap().entries[0].error_code });
            cluster.os().clock.sleep(Duration::from_secs(4)).await;
            cluster.heal();
            let code = ErrorCode::from_i16(asked.await.unwrap()).unwrap();
            let is_stored = !converged(&cluster, &[1, 2, 3]).await.is_empty();
            assert_eq!(code, if is_stored { ErrorCode::None } else { ErrorCode::NotController }, "seed {seed}");
            is_stored
        }));
    }
    assert_eq!(outcomes.len(), 2, "both outcomes occur");
}

#[test]
fn a_follower_that_was_cut_off_does_not_depose_the_leader() {
    simulate(1, async {
        let mut cluster = controllers(3, &[]).await;
        let before = wait_for_voters(&cluster, &[1, 2, 3]).await;
        for follower in others(&cluster, before.leader_id) {
            cluster.block(before.leader_id, follower);
            cluster.os().clock.sleep(Duration::from_secs(10)).await;
            cluster.heal();
            cluster.os().clock.sleep(Duration::from_secs(3)).await;
        }
        assert!(write(&cluster, before.leader_id, "a").await);
        assert_eq!(wait_for_voters(&cluster, &[1, 2, 3]).await.leader_epoch, before.leader_epoch);
    });
}

#[test]
fn followers_and_observers_see_a_commit_at_once_and_catch_up_by_snapshot() {
    simulate(1, async {
        let mut cluster = controllers(3, SMALL_LOG).await;
        let observer = cluster.add_broker(&[]).await;
        let at = wait_for_voters(&cluster, &[1, 2, 3]).await.leader_id;
        assert!(write(&cluster, at, "removed").await);
        let began = Instant::now();
        converged(&cluster, &cluster.ids()).await;
        assert!(began.elapsed() < Duration::from_millis(50), "{:?}", began.elapsed());

        let behind = [others(&cluster, at)[0], observer];
        cluster.kill_all(&behind).await;
        assert!(alter(&cluster, at, "removed", true).await);
        for number in 0..100 {
            assert!(write(&cluster, at, &format!("client-{number}")).await);
        }
        let first_segment = Path::new(LOG_DIR).join("__cluster_metadata-0/00000000000000000000.log");
        assert!(!disk(&cluster, at).exists(&first_segment).expect("memory"), "the log is trimmed");
        cluster.restart_all(&behind).await;
        assert_eq!(converged(&cluster, &cluster.ids()).await.len(), 100);
        assert_eq!(ids(&wait_for_voters(&cluster, &[1, 2, 3]).await.observers), [observer]);

        cluster.power_off(&cluster.ids()).await;
        cluster.restart_all(&cluster.ids()).await;
        assert_eq!(converged(&cluster, &cluster.ids()).await.len(), 100);
    });
}

#[test]
fn a_wiped_voter_does_not_vote_until_it_has_replaced_its_old_identity() {
    simulate(1, async {
        let mut cluster = controllers(3, &[]).await;
        let informed = wait_for_voters(&cluster, &[1, 2, 3]).await.leader_id;
        let [wiped, stale] = others(&cluster, informed)[..] else { panic!("three nodes") };
        cluster.kill(stale).await;
        assert!(write(&cluster, informed, "committed").await);
        cluster.kill_all(&[informed, wiped]).await;
        cluster.wipe(wiped);
        cluster.restart_all(&[wiped, stale]).await;
        assert!(timeout(Duration::from_secs(20), leader(&cluster, &[wiped, stale])).await.is_err(), "a leader without the entry");

        cluster.restart(informed).await;
        wait_for_voters(&cluster, &[1, 2, 3]).await;
        cluster.kill(informed).await;
        assert_eq!(converged(&cluster, &[wiped, stale]).await, ["committed"]);
    });
}

#[test]
fn a_follower_with_an_older_copy_of_its_disk_catches_up() {
    simulate(1, async {
        let mut cluster = controllers(3, &[]).await;
        let at = wait_for_voters(&cluster, &[1, 2, 3]).await.leader_id;
        let follower = others(&cluster, at)[0];
        let backup = tree(&disk(&cluster, follower), Path::new(LOG_DIR));
        assert!(write(&cluster, at, "after the backup").await);
        wait_for_voters(&cluster, &[1, 2, 3]).await;
        cluster.kill(follower).await;
        write_all(&disk(&cluster, follower), &backup);
        cluster.restart(follower).await;
        assert_eq!(converged(&cluster, &[1, 2, 3]).await, ["after the backup"]);
    });
}

#[test]
fn a_wiped_majority_does_not_found_a_second_cluster() {
    simulate(1, async {
        let mut cluster = controllers(3, &[]).await;
        wait_for_voters(&cluster, &[1, 2, 3]).await;
        cluster.kill_all(&[1, 2, 3]).await;
        [1, 2].into_iter().for_each(|id| cluster.wipe(id));
        cluster.restart_all(&[1, 2]).await;
        assert!(timeout(Duration::from_secs(20), leader(&cluster, &[1, 2])).await.is_err());
        cluster.restart(3).await;
        assert!(timeout(Duration::from_secs(20), leader(&cluster, &[1, 2, 3])).await.is_err());
    });
}

#[test]
fn an_unformatted_node_and_one_of_another_cluster_stop_with_the_reason() {
    simulate(1, async {
        let mut cluster = controllers(3, &[]).await;
        wait_for_voters(&cluster, &[1, 2, 3]).await;
        cluster.kill(3).await;
        format(&mut cluster, 3, "other", &InitialQuorum::Join);
        cluster.begin_start(3);
        let reason = failure(&cluster, 3).await;
        assert!(reason.contains(&format!("belongs to cluster {CLUSTER_ID}, and this node to cluster other")), "{reason}");
        disk(&cluster, 3).remove_dir_all(Path::new(LOG_DIR)).expect("there");
        cluster.begin_start(3);
        let reason = failure(&cluster, 3).await;
        assert!(reason.contains("is not formatted"), "{reason}");
        assert!(write(&cluster, leader(&cluster, &[1, 2]).await, "unaffected").await);
    });
}

#[test]
fn voters_are_added_and_removed_by_request() {
    simulate(1, async {
        let mut cluster = dynamic(&[]);
        cluster.restart_all(&[1, 2, 3]).await;
        let observers = wait_for_quorum(&cluster, &[1], |quorum| ids(&quorum.observers) == [2, 3]).await.observers;
        assert!(write(&cluster, 1, "alone").await);
        assert_eq!(add_voter(&cluster, 1, 2, observers[1].replica_directory_id).await, ErrorCode::InvalidRequest);
        assert_eq!(add_voter(&cluster, 3, 2, observers[0].replica_directory_id).await, ErrorCode::NotLeaderOrFollower);
        for observer in &observers {
            assert_eq!(add_voter(&cluster, 1, observer.replica_id, observer.replica_directory_id).await, ErrorCode::None);
        }
        assert_eq!(add_voter(&cluster, 1, 2, observers[0].replica_directory_id).await, ErrorCode::DuplicateVoter);
        let directories: Vec<Uuid> =
            wait_for_voters(&cluster, &[1, 2, 3]).await.current_voters.iter().map(|voter| voter.replica_directory_id).collect();

        cluster.kill(3).await;
        cluster.os().clock.sleep(Duration::from_secs(3)).await;
        assert_eq!(remove_voter(&cluster, 1, 2, directories[1]).await, ErrorCode::InvalidRequest, "nodes 1 and 3 are no majority");
        assert_eq!(remove_voter(&cluster, 1, 3, directories[1]).await, ErrorCode::VoterNotFound);
        assert_eq!(remove_voter(&cluster, 1, 3, directories[2]).await, ErrorCode::None);
        assert_eq!(remove_voter(&cluster, 1, 1, directories[0]).await, ErrorCode::None);
        cluster.restart(3).await;
        wait_for_quorum(&cluster, &[2], |quorum| ids(&quorum.current_voters) == [2] && ids(&quorum.observers) == [1, 3]).await;
        assert_eq!(remove_voter(&cluster, 2, 2, directories[1]).await, ErrorCode::InvalidRequest, "the last voter");
        cluster.kill(2).await;
        cluster.restart(2).await;
        assert!(write(&cluster, 2, "shrunk").await);
        assert_eq!(converged(&cluster, &[1, 2, 3]).await, ["alone", "shrunk"]);
    });
}

#[test]
fn a_copy_from_before_the_quorum_grew_does_not_run_beside_it() {
    simulate(1, async {
        let mut cluster = dynamic(&[("controller.quorum.auto.join.enable", "true")]);
        let backup = tree(&disk(&cluster, 1), Path::new(LOG_DIR));
        cluster.restart_all(&[1, 2, 3]).await;
        wait_for_voters(&cluster, &[1, 2, 3]).await;
        cluster.kill(1).await;
        disk(&cluster, 1).remove_dir_all(Path::new(LOG_DIR)).expect("there");
        write_all(&disk(&cluster, 1), &backup);
        cluster.begin_start(1);
        let reason = failure(&cluster, 1).await;
        assert!(reason.starts_with("startup failed") && reason.contains("the cluster has other voters"), "{reason}");

        cluster.kill_all(&[2, 3]).await;
        cluster.restart(1).await;
        cluster.restart_all(&[2, 3]).await;
        assert!(failure(&cluster, 1).await.contains("the cluster has other voters"));
        assert!(write(&cluster, leader(&cluster, &[2, 3]).await, "unaffected").await);
    });
}

#[test]
fn a_broker_refuses_a_controller_that_was_formatted_again() {
    simulate(1, async {
        let mut cluster = TestCluster::builder().controllers(1).brokers(1).start().await;
        cluster.kill_all(&[1, 2]).await;
        cluster.wipe(1);
        cluster.restart(1).await;
        cluster.begin_start(2);
        let reason = failure(&cluster, 2).await;
        assert!(reason.contains("the metadata logs are unrelated"), "{reason}");
    });
}

#[test]
fn a_node_that_would_format_itself_does_not_add_voters() {
    simulate(1, async {
        let mut cluster = dynamic(&[]);
        let (own, broker) = (cluster.controller_address(1).to_string(), cluster.address(1));
        let listeners = format!("PLAINTEXT://{broker},CONTROLLER://{own}");
        cluster.set_options(
            1,
            &[("process.roles", "broker,controller"), ("listeners", &listeners), ("controller.quorum.bootstrap.servers", &own)],
        );
        cluster.restart_all(&[1, 2]).await;
        let observers = wait_for_quorum(&cluster, &[1], |quorum| ids(&quorum.observers) == [2]).await.observers;
        assert_eq!(add_voter(&cluster, 1, 2, observers[0].replica_directory_id).await, ErrorCode::InvalidRequest);
    });
}

#[test]
fn a_start_without_a_quorum_does_not_forget_the_clean_shutdown() {
    simulate(1, async {
        let mut cluster = TestCluster::builder().controllers(1).brokers(1).start().await;
        let epoch = cluster.inspect(2, |server| server.broker().node.cluster.broker_epoch()).flatten();
        let reported = |cluster: &TestCluster| {
            let (os, mut properties) = (Os { disk: disk(cluster, 2), ..cluster.os().clone() }, BrokerConfig::without_file());
            let options = [("process.roles", "broker"), ("node.id", "2"), ("log.dirs", LOG_DIR), ("controller.quorum.voters", "1@h:1")];
            options.into_iter().for_each(|(name, value)| properties.set(name, value));
            Home::open(&os, &BrokerConfig::load(&properties).expect("valid").config).expect("its own").clean_stop_of
        };
        cluster.stop(2).await;
        cluster.stop(1).await;
        cluster.begin_start(2);
        cluster.os().clock.sleep(Duration::from_secs(5)).await;
        cluster.kill(2).await;
        assert!(epoch.is_some() && reported(&cluster) == epoch);
        cluster.restart_all(&[1, 2]).await;
        cluster.kill(2).await;
        assert_eq!(reported(&cluster), None);
        cluster.wipe(2);
        assert_eq!(reported(&cluster), Some(0), "a new disk");
    });
}

#[test]
fn controllers_join_by_themselves_if_asked_to() {
    simulate(1, async {
        let mut cluster = dynamic(&[("controller.quorum.auto.join.enable", "true")]);
        cluster.restart_all(&[1, 2, 3]).await;
        wait_for_voters(&cluster, &[1, 2, 3]).await;
        cluster.kill(1).await;
        assert!(write(&cluster, leader(&cluster, &[2, 3]).await, "without the founder").await);
    });
}

#[test]
fn a_directory_of_the_first_release_grows_by_listing_more_voters() {
    simulate(1, async {
        let mut cluster = TestCluster::builder().combined(3).format();
        restore(&cluster, 1, "third.tar.zst");
        let meta = String::from_utf8(disk(&cluster, 1).read(Path::new("/data/meta.properties")).expect("there")).expect("text");
        let cluster_id = meta.lines().find_map(|line| line.strip_prefix("cluster.id=")).expect("named");
        [2, 3].into_iter().for_each(|id| format(&mut cluster, id, cluster_id, &InitialQuorum::Join));
        cluster.restart_all(&[1, 2, 3]).await;
        wait_for_voters(&cluster, &[1, 2, 3]).await;
        assert_eq!(remove_voter(&cluster, 1, 3, Uuid::default()).await, ErrorCode::UnsupportedVersion);
        cluster.kill(1).await;
        converged(&cluster, &[2, 3]).await;
        assert_eq!(cluster.inspect(2, |server| server.broker().node.image().topic("orders").is_some()), Some(true));
    });
}

/// `KEEP=NAME` writes this build's directories as a new sample.
#[test]
fn kept_quorum_directories_open() {
    let expected: Vec<String> = (10..40).map(|number| format!("client-{number}")).collect();
    if let Ok(name) = std::env::var("KEEP") {
        simulate(1, async {
            let mut cluster = controllers(3, SMALL_LOG).await;
            let at = wait_for_voters(&cluster, &[1, 2, 3]).await.leader_id;
            for name in &expected {
                assert!(write(&cluster, at, name).await);
            }
            cluster.kill_all(&[1, 2, 3]).await;
            for id in 1..=3 {
                let packed = zstd::encode_all(tar(&tree(&disk(&cluster, id), Path::new(LOG_DIR))).as_slice(), 19).expect("packs");
                let file = Disk::Real.open(&folder().join(format!("quorum/{name}-{id}.tar.zst")), OpenOptions::CREATE_NEW);
                file.and_then(|file| file.write_all_at(0, &packed)).expect("a new name");
            }
        });
    }
    let archives = Disk::Real.read_dir(&folder().join("quorum")).expect("readable");
    let samples: Vec<&str> = archives.iter().filter_map(|name| name.strip_suffix("-1.tar.zst")).collect();
    assert!(!samples.is_empty());
    for sample in samples {
        simulate(1, async {
            let mut cluster = TestCluster::builder().controllers(3).format();
            (1..=3).for_each(|id| restore(&cluster, id, &format!("quorum/{sample}-{id}.tar.zst")));
            assert!(disk(&cluster, 1).exists(Path::new("/data/__cluster_metadata-0/milena-snapshot")).expect("memory"));
            cluster.restart_all(&[1, 2, 3]).await;
            assert_eq!(converged(&cluster, &[1, 2, 3]).await, expected, "{sample}");
        });
    }
}

#[test]
fn initial_controllers_found_a_quorum_and_a_second_format_is_not_the_same_voter() {
    simulate(1, async {
        let mut cluster = dynamic(&[]);
        let voter = |id: u8| {
            let address = HostPort::parse(&cluster.controller_address(id.into()).to_string()).expect("an address");
            InitialVoter { id: id.into(), address, directory_id: [id; 16] }
        };
        let initial = InitialQuorum::Voters((1..=3).map(voter).collect());
        (1..=3).for_each(|id| format(&mut cluster, id, CLUSTER_ID, &initial));
        cluster.restart_all(&[1, 2, 3]).await;
        assert_eq!(wait_for_voters(&cluster, &[1, 2, 3]).await.current_voters[2].replica_directory_id, Uuid([3; 16]));
        cluster.kill(3).await;
        format(&mut cluster, 3, CLUSTER_ID, &initial);
        cluster.restart(3).await;
        let at = wait_for_quorum(&cluster, &[1, 2], |quorum| ids(&quorum.observers) == [3]).await.leader_id;
        assert_eq!(remove_voter(&cluster, at, 3, Uuid([3; 16])).await, ErrorCode::None);
        assert_eq!(add_voter(&cluster, at, 3, Uuid([3; 16])).await, ErrorCode::None);
        wait_for_voters(&cluster, &[1, 2, 3]).await;
    });
}

#[test]
fn a_voter_that_moves_to_another_port_is_found_again() {
    simulate(1, async {
        let mut cluster = dynamic(&[("controller.quorum.auto.join.enable", "true")]);
        cluster.restart_all(&[1, 2, 3]).await;
        wait_for_voters(&cluster, &[1, 2, 3]).await;
        cluster.stop(3).await;
        cluster.set_options(3, &[("listeners", &format!("CONTROLLER://{}:9999", cluster.controller_address(3).ip()))]);
        cluster.restart(3).await;
        assert!(write(&cluster, 1, "moved").await);
        wait_for_voters(&cluster, &[1, 2, 3]).await;
    });
}

#[test]
fn each_kind_of_listener_offers_its_own_apis() {
    simulate(1, async {
        let cluster = TestCluster::start(1).await;
        let offered = async |mut client: Client| {
            let keys = client.call(&ApiVersionsRequest::default(), 0).await.expect("answered").api_keys;
            [ApiKey::Fetch, ApiKey::Metadata, ApiKey::DescribeQuorum].map(|key| keys.iter().any(|offered| offered.api_key == key.code()))
        };
        assert_eq!(offered(cluster.client(1).await).await, [true, true, true]);
        assert_eq!(offered(connect(&cluster, 1).await.expect("up")).await, [false, false, true]);
        let fetch = milena_testkit::requests::fetch("t", 0, 1024);
        assert!(connect(&cluster, 1).await.expect("up").call(&fetch, 12).await.is_err());
    });
}

/// Writes under random faults, and returns a fingerprint of the run.
async fn run_with_faults(seed: u64) -> Vec<u64> {
    let mut random = milena_os::entropy::Random::new(seed);
    let (mut cluster, mut acknowledged) = (controllers(if seed % 4 == 1 { 5 } else { 3 }, SMALL_LOG).await, vec![]);
    let all = cluster.ids();
    wait_for_voters(&cluster, &all).await;
    for step in 0..40 {
        let id = all[random.below(all.len() as u64) as usize];
        let is_down = cluster.status(id) == Status::Down;
        match random.below(10) {
            _ if is_down => cluster.restart(id).await,
            0 => cluster.kill(id).await,
            1 => cluster.power_off(&[id]).await,
            2 => cluster.power_off(&all).await,
            3 => cluster.partition(&[id]),
            4 => cluster.block(id, others(&cluster, id)[0]),
            _ => cluster.heal(),
        }
        for id in &all {
            let name = format!("{step}-{id}");
            // Some writes are still in flight when the next fault happens.
            if timeout(Duration::from_millis(random.between(1, 30)), write(&cluster, *id, &name)).await == Ok(true) {
                acknowledged.push(name);
            }
        }
        cluster.os().clock.sleep(Duration::from_millis(random.below(2) * random.below(3000))).await;
    }
    cluster.heal();
    let down: Vec<i32> = all.iter().copied().filter(|id| cluster.status(*id) == Status::Down).collect();
    cluster.restart_all(&down).await;
    wait_for_voters(&cluster, &all).await;
    let names = converged(&cluster, &all).await;
    assert!(acknowledged.iter().all(|name| names.contains(name)), "seed {seed}: {acknowledged:?} were acknowledged, {names:?} remain");
    all.iter().map(|id| cluster.disk(*id).trace()).chain([acknowledged.len() as u64]).collect()
}

/// `QUORUM_SEEDS` raises the number of seeds.
#[test]
fn nothing_acknowledged_is_lost_under_faults() {
    let seeds = std::env::var("QUORUM_SEEDS").map_or(2, |seeds| seeds.parse().expect("a number"));
    let runs: Vec<_> = (0..seeds).map(|seed| simulate(seed, run_with_faults(seed))).collect();
    assert!(runs.iter().filter_map(|run| run.last()).sum::<u64>() >= 3 * seeds, "too few writes were acknowledged");
    assert_eq!(simulate(0, run_with_faults(0)), runs[0], "a run depends only on its seed");
}
