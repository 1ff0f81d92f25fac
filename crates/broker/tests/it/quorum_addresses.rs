//! Voters that change their addresses, and copies of a voter's disk that run at another address.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use milena_testkit::cluster::{LOG_DIR, Roles, Status};
use milena_testkit::{TestCluster, simulate};

use crate::adopted::write_all;
use crate::kept_formats::tree;
use crate::quorum::{converged, describe_at, disk, dynamic, failure, others, wait_for_voters, write};

const VOTERS: [i32; 3] = [1, 2, 3];
const NEW_PORT: u16 = 9999;

async fn three_voters() -> TestCluster {
    let mut cluster = dynamic(&[("controller.quorum.auto.join.enable", "true")]);
    cluster.restart_all(&VOTERS).await;
    wait_for_voters(&cluster, &VOTERS).await;
    cluster
}

fn address(cluster: &TestCluster, id: i32, port: u16) -> SocketAddr {
    SocketAddr::new(cluster.controller_address(id).ip(), port)
}

fn servers(cluster: &TestCluster, port: u16) -> String {
    VOTERS.map(|id| address(cluster, id, port).to_string()).join(",")
}

/// Kills all voters, and starts `ids` on `port` with bootstrap servers that name `bootstrap_port`.
async fn restart_on(cluster: &mut TestCluster, ids: &[i32], port: u16, bootstrap_port: u16) {
    let running: Vec<i32> = VOTERS.into_iter().filter(|id| cluster.status(*id) == Status::Running).collect();
    cluster.kill_all(&running).await;
    for id in VOTERS {
        let (listener, servers) = (format!("CONTROLLER://{}", address(cluster, id, port)), servers(cluster, bootstrap_port));
        cluster.set_options(id, &[("listeners", &listener), ("controller.quorum.bootstrap.servers", &servers)]);
    }
    cluster.restart_all(ids).await;
}

/// Waits until a leader on `port` has replicated its whole log to `count` voters.
async fn wait_for_replication(cluster: &TestCluster, port: u16, count: usize) {
    let probe = async || {
        for id in VOTERS {
            let Some(quorum) = describe_at(cluster, address(cluster, id, port)).await else { continue };
            return (quorum.current_voters.iter().filter(|voter| voter.log_end_offset == quorum.high_watermark).count() == count)
                .then_some(());
        }
        None
    };
    cluster.wait_for("the voters to catch up", probe).await;
}

/// Adds a node, not started, with the ID and a copy of the disk of `original`.
fn clone_of(cluster: &mut TestCluster, original: i32) -> i32 {
    let servers = servers(cluster, cluster.controller_address(original).port());
    let options = [("controller.quorum.voters", ""), ("controller.quorum.bootstrap.servers", &servers)];
    let clone = cluster.add_node(Roles::Controller, &options);
    cluster.set_options(clone, &[("node.id", &original.to_string())]);
    disk(cluster, clone).remove_dir_all(Path::new(LOG_DIR)).expect("formatted before");
    write_all(&disk(cluster, clone), &tree(&disk(cluster, original), Path::new(LOG_DIR)));
    clone
}

async fn assert_refused(cluster: &TestCluster, refused: i32, node_id: i32, running: i32) {
    let reason = failure(cluster, refused).await;
    let expected = [format!("node {node_id} with directory "), format!("already running at {}", cluster.controller_address(running))];
    assert!(expected.iter().all(|part| reason.contains(part)), "{reason}");
    assert_eq!(cluster.status(running), Status::Running);
}

#[test]
fn a_dynamic_quorum_survives_a_change_of_all_addresses() {
    for seed in 0..3 {
        simulate(seed, async {
            let mut cluster = three_voters().await;
            let old_port = cluster.controller_address(1).port();
            assert!(write(&cluster, 1, "before").await);
            restart_on(&mut cluster, &VOTERS, NEW_PORT, NEW_PORT).await;
            wait_for_replication(&cluster, NEW_PORT, 3).await;
            cluster.os().clock.sleep(Duration::from_secs(10)).await;

            // No bootstrap server responds, so this needs the new addresses to be recorded.
            restart_on(&mut cluster, &VOTERS, NEW_PORT, old_port).await;
            wait_for_replication(&cluster, NEW_PORT, 3).await;

            restart_on(&mut cluster, &[2, 3], old_port, old_port).await;
            wait_for_replication(&cluster, old_port, 2).await;
            cluster.restart(1).await;
            wait_for_voters(&cluster, &VOTERS).await;
            assert_eq!(converged(&cluster, &VOTERS).await, ["before"]);
        });
    }
}

#[test]
fn a_clone_does_not_start_beside_its_original() {
    simulate(1, async {
        let mut cluster = three_voters().await;
        let before = wait_for_voters(&cluster, &VOTERS).await;
        for original in [before.leader_id, others(&cluster, before.leader_id)[0]] {
            let clone = clone_of(&mut cluster, original);
            cluster.begin_start(clone);
            assert_refused(&cluster, clone, original, original).await;
        }
        let after = wait_for_voters(&cluster, &VOTERS).await;
        assert_eq!((after.leader_epoch, after.high_watermark), (before.leader_epoch, before.high_watermark));
    });
}

#[test]
fn an_original_does_not_take_its_address_back_from_a_running_clone() {
    simulate(1, async {
        let mut cluster = three_voters().await;
        cluster.stop(3).await;
        let clone = clone_of(&mut cluster, 3);
        cluster.restart(clone).await;
        cluster.os().clock.sleep(Duration::from_secs(10)).await;
        cluster.begin_start(3);
        assert_refused(&cluster, 3, 3, clone).await;
    });
}

#[test]
fn a_voter_that_still_listens_at_its_recorded_address_is_not_its_own_clone() {
    simulate(1, async {
        let mut cluster = three_voters().await;
        let before = wait_for_voters(&cluster, &VOTERS).await.high_watermark;
        cluster.stop(3).await;
        let (old, new) = (cluster.controller_address(3), address(&cluster, 3, NEW_PORT));
        let options = [
            ("listeners", &*format!("CONTROLLER://{new},FORMER://{old}")),
            ("controller.listener.names", "CONTROLLER,FORMER"),
            ("listener.security.protocol.map", "CONTROLLER:PLAINTEXT,FORMER:PLAINTEXT"),
        ];
        cluster.set_options(3, &options);
        cluster.restart(3).await;
        cluster.os().clock.sleep(Duration::from_secs(10)).await;
        assert_eq!(cluster.status(3), Status::Running);
        assert!(wait_for_voters(&cluster, &VOTERS).await.high_watermark > before, "the new address is recorded");
    });
}
