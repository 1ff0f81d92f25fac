//! The metadata quorum: elections, snapshots, observers and changes of the voters. Most tests run controllers only, in virtual time.

use std::path::Path;
use std::time::Duration;

use milena_broker::storage::{self, Format, InitialQuorum, Levels};
use milena_engine::metadata::{METADATA_VERSION, QuotaEntity};
use milena_os::Os;
use milena_os::disk::Disk;
use milena_protocol::messages::add_raft_voter_request::{AddRaftVoterRequest, Listener};
use milena_protocol::messages::alter_client_quotas_request::{AlterClientQuotasRequest, EntityData, EntryData, OpData};
use milena_protocol::messages::api_versions_request::ApiVersionsRequest;
use milena_protocol::messages::describe_quorum_request::{self, DescribeQuorumRequest};
use milena_protocol::messages::describe_quorum_response::{PartitionData, ReplicaState};
use milena_protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use milena_protocol::{ApiKey, ErrorCode, Uuid};
use milena_testkit::cluster::{CLUSTER_ID, LOG_DIR, Roles, Status};
use milena_testkit::{Client, TestCluster, simulate};
use tokio::time::{Instant, timeout};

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
    let topic = describe_quorum_request::TopicData {
        topic_name: "__cluster_metadata".to_owned(),
        partitions: vec![describe_quorum_request::PartitionData::default()],
        ..Default::default()
    };
    let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    let mut response = connect(cluster, id).await?.call(&request, 2).await.ok()?;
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

async fn wait_for_voters(cluster: &TestCluster, voters: &[i32]) -> PartitionData {
    let is_caught_up = |quorum: &PartitionData| quorum.current_voters.iter().all(|voter| voter.log_end_offset == quorum.high_watermark);
    wait_for_quorum(cluster, voters, |quorum| ids(&quorum.current_voters) == voters && is_caught_up(quorum)).await
}

fn others(cluster: &TestCluster, id: i32) -> Vec<i32> {
    cluster.ids().into_iter().filter(|other| *other != id).collect()
}

/// Sets or removes a quota for the client `name` at controller `id`, and returns whether that was acknowledged.
async fn alter(cluster: &TestCluster, id: i32, name: &str, remove: bool) -> bool {
    let entry = EntryData {
        entity: vec![EntityData { entity_type: "client-id".to_owned(), entity_name: Some(name.to_owned()), ..Default::default() }],
        ops: vec![OpData { key: "producer_byte_rate".to_owned(), value: 1.0, remove, ..Default::default() }],
        ..Default::default()
    };
    let request = AlterClientQuotasRequest { entries: vec![entry], ..Default::default() };
    let call = async { connect(cluster, id).await?.call(&request, 1).await.ok() };
    timeout(Duration::from_secs(5), call).await.ok().flatten().is_some_and(|response| response.entries[0].error_code == 0)
}

async fn write(cluster: &TestCluster, id: i32, name: &str) -> bool {
    alter(cluster, id, name, false).await
}

/// Waits until `ids` publish the same image, and returns the names that were written.
async fn converged(cluster: &TestCluster, ids: &[i32]) -> Vec<String> {
    let end = wait_for_quorum(cluster, ids, |_| true).await.high_watermark;
    let probe = async || {
        let mut images = ids.iter().map(|id| cluster.inspect(*id, |server| server.broker().image())).collect::<Option<Vec<_>>>()?;
        images.dedup();
        images.pop().filter(|image| images.is_empty() && image.offset().get() + 1 >= end)
    };
    let name = |entity: &QuotaEntity| format!("{entity:?}").split('"').nth(1).expect("a named client").to_owned();
    cluster.wait_for("equal images", probe).await.all_client_quotas().map(|(entity, _)| name(entity)).collect()
}

/// Replaces the node's disk with one that is formatted for `cluster_id` and `quorum`.
fn format(cluster: &mut TestCluster, id: i32, cluster_id: &str, quorum: &InitialQuorum) {
    let os = Os { disk: Disk::Sim(cluster.disk(id).clone()), ..cluster.os().clone() };
    os.disk.remove_dir_all(Path::new(LOG_DIR)).expect("formatted before");
    let config =
        milena_config::BrokerConfig { node_id: id, log_dirs: vec![LOG_DIR.into()], metadata_log_dir: LOG_DIR.into(), ..Default::default() };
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
fn dynamic(options: &[(&str, &str)]) -> TestCluster {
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
    for seed in 0..4 {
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
fn a_follower_that_was_cut_off_does_not_depose_the_leader() {
    simulate(1, async {
        let mut cluster = controllers(3, &[]).await;
        let before = wait_for_voters(&cluster, &[1, 2, 3]).await;
        cluster.partition(&others(&cluster, before.leader_id)[..1]);
        cluster.os().clock.sleep(Duration::from_secs(20)).await;
        cluster.heal();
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
        assert!(!Disk::Sim(cluster.disk(at).clone()).exists(&first_segment).expect("memory"), "the log is trimmed");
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
        let failure = async |cluster: &mut TestCluster| {
            cluster.begin_start(3);
            let failed = async || if let Status::Failed(reason) = cluster.status(3) { Some(reason) } else { None };
            cluster.wait_for("node 3 to fail", failed).await
        };
        format(&mut cluster, 3, "other", &InitialQuorum::Join);
        let reason = failure(&mut cluster).await;
        assert!(reason.contains(&format!("belongs to cluster {CLUSTER_ID}, and this node to cluster other")), "{reason}");
        Disk::Sim(cluster.disk(3).clone()).remove_dir_all(Path::new(LOG_DIR)).expect("there");
        let reason = failure(&mut cluster).await;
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
fn a_single_node_grows_by_listing_more_voters() {
    simulate(1, async {
        let mut cluster = TestCluster::start(1).await;
        assert!(write(&cluster, 1, "alone").await);
        cluster.stop(1).await;
        let voters = "1@192.0.2.1:9093,2@192.0.2.2:9093,3@192.0.2.3:9093";
        cluster.set_options(1, &[("controller.quorum.voters", voters)]);
        [2, 3].into_iter().for_each(|_| _ = cluster.add_node(Roles::Combined, &[("controller.quorum.voters", voters)]));
        cluster.restart_all(&[1, 2, 3]).await;
        wait_for_voters(&cluster, &[1, 2, 3]).await;
        assert_eq!(remove_voter(&cluster, 1, 3, Uuid::default()).await, ErrorCode::UnsupportedVersion);
        cluster.kill(1).await;
        assert_eq!(converged(&cluster, &[2, 3]).await, ["alone"]);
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
    let (mut cluster, mut acknowledged) = (controllers(if seed % 4 == 3 { 5 } else { 3 }, SMALL_LOG).await, vec![]);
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
    let seeds = std::env::var("QUORUM_SEEDS").map_or(4, |seeds| seeds.parse().expect("a number"));
    let runs: Vec<_> = (0..seeds).map(|seed| simulate(seed, run_with_faults(seed))).collect();
    assert!(runs.iter().filter_map(|run| run.last()).sum::<u64>() >= 3 * seeds, "too few writes were acknowledged");
    assert_eq!(simulate(0, run_with_faults(0)), runs[0], "a run depends only on its seed");
}
