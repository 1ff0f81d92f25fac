//! Damage to the metadata log, and the loss of a majority of the voters.

use milena_testkit::cluster::Status;
use milena_testkit::simulate;

use super::*;

fn metadata(name: &str) -> PathBuf {
    folder("__cluster_metadata-0").join(name)
}

async fn has_topic(cluster: &TestCluster, node: i32, topic: &str) -> bool {
    cluster.metadata(node, &[topic]).await.is_some_and(|response| response.topics[0].error_code == 0)
}

#[test]
fn a_voter_that_lost_entries_does_not_elect_a_log_without_them() {
    type Loss = fn(&TestCluster, usize);
    let losses: [Loss; 6] = [
        |cluster, end| cluster.flip_bit(2, &metadata(FIRST), end + 70, 4),
        |cluster, end| cluster.write_file(2, &metadata(FIRST), &cluster.disk(2).peek(&metadata(FIRST)).unwrap()[..end]),
        |cluster, _| cluster.remove(2, &metadata(FIRST)),
        |cluster, _| cluster.remove(2, &metadata("quorum-state")),
        |cluster, _| cluster.remove(2, &metadata("milena-log-state")),
        |cluster, _| cluster.remove(2, &folder("__cluster_metadata-0")),
    ];
    for (seed, loss) in (0..).zip(losses) {
        simulate(seed, async move {
            let mut cluster = TestCluster::start(3).await;
            cluster.stop(3).await;
            sleep(&cluster, 5).await;
            let end = cluster.disk(2).peek(&metadata(FIRST)).unwrap().len();
            create(&cluster, &[1, 2], &[]).await;
            write(&cluster, 0..10).await;
            cluster.power_off(&[1, 2]).await;
            loss(&cluster, end);
            [2, 3].into_iter().for_each(|node| cluster.begin_start(node));
            sleep(&cluster, 15).await;
            cluster.restart(1).await;
            cluster.wait_for_brokers(&ALL).await;
            assert_whole(&cluster, &[1, 2], 10).await;
            // Node 2 votes again.
            sleep(&cluster, 5).await;
            cluster.stop(1).await;
            sleep(&cluster, 5).await;
            cluster.create_topic("later", 1, 2, &[]).await;
        });
    }
}

#[test]
fn a_corrupt_snapshot_is_fetched_again() {
    simulate(1, async {
        let mut cluster = filled(&[("metadata.log.max.record.bytes.between.snapshots", "1024")], &[], 3).await;
        for number in 0..30 {
            cluster.create_topic(&format!("filler-{number}"), 1, 1, &[]).await;
        }
        cluster.stop(2).await;
        assert_eq!(cluster.disk(2).peek(&metadata(FIRST)), None, "the log was purged");
        cluster.flip_bit(2, &metadata("milena-snapshot"), 300, 0);
        cluster.restart(2).await;
        assert_whole(&cluster, &ALL, 3).await;
    });
}

#[test]
fn the_scrub_repairs_the_log_of_a_sole_voter_from_memory() {
    simulate(2, async {
        let mut cluster = TestCluster::start(1).await;
        create(&cluster, &[1], &[]).await;
        cluster.flip_bit(1, &metadata(FIRST), 300, 0);
        cluster.remove(1, &metadata("quorum-state"));
        assert_eq!(cluster.scrub(1).await.repairs[0].topic, "__cluster_metadata");
        assert_eq!(cluster.scrub(1).await.repairs.len(), 1);
        cluster.power_off(&[1]).await;
        cluster.restart(1).await;
        assert!(has_topic(&cluster, 1, TOPIC).await);
    });
}

#[test]
fn a_damaged_sole_voter_refuses_to_start_until_it_is_recovered() {
    simulate(3, async {
        let mut cluster = TestCluster::start(1).await;
        create(&cluster, &[1], &[]).await;
        write(&cluster, 0..3).await;
        let end = cluster.disk(1).peek(&metadata(FIRST)).unwrap().len();
        cluster.create_topic("later", 1, 1, &[]).await;
        cluster.kill(1).await;
        cluster.flip_bit(1, &metadata(FIRST), end + 70, 0);
        cluster.begin_start(1);
        assert!(matches!(cluster.wait_until_started(1).await, Status::Failed(reason) if reason.contains("is damaged or missing")));
        let recovery = cluster.recover_quorum(1, true).unwrap();
        assert!(recovery.damaged_entries > 0 && recovery.unknown_partitions == [folder("later-0")].into(), "{recovery:?}");
        cluster.restart(1).await;
        assert_whole(&cluster, &[1], 3).await;
        assert_eq!(report(&cluster, 1).await.directories[0].strays.len(), 1);
    });
}

#[test]
fn a_survivor_founds_a_quorum_that_the_old_voters_cannot_split() {
    simulate(4, async {
        let mut cluster = filled(&[], &[("retention.ms", "123456789")], 10).await;
        assert!(cluster.recover_quorum(1, true).is_err(), "the node is running");
        cluster.stop(1).await;
        sleep(&cluster, 5).await;
        cluster.create_topic("unseen", 1, 2, &[]).await;
        let produce = requests::produce("unseen", batches::of_values(0, &[b"kept"]));
        cluster.client(cluster.wait_for_leader("unseen", 0).await).await.call(&produce, 12).await.unwrap();
        cluster.kill_all(&[2, 3]).await;
        let before = cluster.read_files(1, &folder("__cluster_metadata-0"));
        let preview = cluster.recover_quorum(1, false).unwrap();
        assert_eq!((preview.topics, &preview.voters[..]), (1, &[1, 2, 3][..]));
        assert_eq!(cluster.read_files(1, &folder("__cluster_metadata-0")), before);
        assert_eq!(cluster.recover_quorum(1, true).unwrap(), preview);
        cluster.restart(1).await;
        cluster.kill(1).await;
        cluster.restart(1).await;
        let retention =
            |server: &milena_broker::server::Server| server.broker().node.image().topic_configs(TOPIC).map(|it| it["retention.ms"].clone());
        assert_eq!(cluster.inspect(1, retention).flatten().as_deref(), Some("123456789"));
        cluster.create_topic("new", 1, 1, &[]).await;

        [2, 3].into_iter().for_each(|node| cluster.begin_start(node));
        for node in [2, 3] {
            let has_stopped = async || {
                matches!(cluster.status(node), Status::Failed(reason) if reason.contains("recovered on another node")).then_some(())
            };
            cluster.wait_for("the old voter to stop", has_stopped).await;
        }
        cluster.restart_all(&[2, 3]).await;
        assert_whole(&cluster, &ALL, 10).await;
        assert!(has_topic(&cluster, 3, "new").await && !has_topic(&cluster, 3, "unseen").await);
        assert_eq!(report(&cluster, 3).await.directories[0].strays.len(), 1, "the data of the unknown topic is kept");
        sleep(&cluster, 10).await;
        cluster.stop(1).await;
        sleep(&cluster, 5).await;
        cluster.create_topic("regrown", 1, 2, &[]).await;
    });
}

#[test]
fn a_later_min_insync_replicas_in_the_file_applies() {
    simulate(5, async {
        let mut cluster = TestCluster::builder().combined(1).options(&[("min.insync.replicas", "1")]).start().await;
        cluster.stop(1).await;
        cluster.set_options(1, &[("min.insync.replicas", "2")]);
        cluster.restart(1).await;
        assert_eq!(report(&cluster, 1).await.overridden, []);
    });
}
