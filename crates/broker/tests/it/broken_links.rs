//! Single cases of broken links and slow disks. The simulator's `cuts` world sweeps the combinations.

use std::time::Duration;

use milena_protocol::ErrorCode;
use milena_protocol::messages::create_topics_request::CreatableReplicaAssignment;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::heartbeat_request::HeartbeatRequest;
use milena_protocol::messages::produce_request::ProduceRequest;
use milena_testkit::{TestCluster, batches, requests, simulate, transactions};

const TOPIC: &str = "t";

async fn create(cluster: &TestCluster, replicas: &[i32], min_isr: &str) {
    let mut request = requests::create_topic(TOPIC, -1, &[("min.insync.replicas", min_isr)]);
    request.topics[0].replication_factor = -1;
    request.topics[0].assignments = vec![CreatableReplicaAssignment { broker_ids: replicas.to_vec(), ..Default::default() }];
    assert_eq!(cluster.client(replicas[0]).await.call(&request, 7).await.unwrap().topics[0].error_code, 0);
    assert_eq!(cluster.wait_for_leader(TOPIC, 0).await, replicas[0]);
    assert_eq!(send(cluster, replicas[0], -1).await, ErrorCode::None);
}

async fn send(cluster: &TestCluster, node: i32, acks: i16) -> ErrorCode {
    let request =
        ProduceRequest { acks, timeout_ms: 30_000, ..requests::produce(TOPIC, batches::of_values(cluster.os().clock.now().0, &[b"v"])) };
    ErrorCode::from_i16(cluster.client(node).await.call(&request, 12).await.unwrap().responses[0].partition_responses[0].error_code)
        .unwrap()
}

async fn fetch_error(cluster: &TestCluster, node: i32, offset: i64) -> i16 {
    cluster.client(node).await.call(&requests::fetch(TOPIC, offset, 1000), 12).await.unwrap().responses[0].partitions[0].error_code
}

async fn named_leader(cluster: &TestCluster, node: i32) -> i32 {
    cluster.metadata(node, &[TOPIC]).await.unwrap().topics[0].partitions[0].leader_id
}

/// Longer steps make the rest of the test cheaper.
async fn sleep(cluster: &TestCluster, seconds: u64) {
    milena_testkit::simulation::set_step(Duration::from_millis(5));
    cluster.os().clock.sleep(Duration::from_secs(seconds)).await;
}

/// Runs `step`, and fails if it takes 10 s.
async fn in_time<T>(step: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(10), step).await.expect("service resumes within 10 s")
}

#[test]
fn a_leader_that_is_cut_from_its_followers_hands_over() {
    for min_isr in ["1", "2"] {
        simulate(1, async move {
            let cluster = TestCluster::builder().controllers(1).brokers(3).start().await;
            create(&cluster, &[2, 3, 4], min_isr).await;
            [3, 4].into_iter().for_each(|follower| cluster.block(follower, 2));
            in_time(async {
                assert_eq!(send(&cluster, 2, -1).await, ErrorCode::NotLeaderOrFollower);
                let leader =
                    cluster.wait_for_partition(TOPIC, 0, "a leader", |it| it.leader_id > 2 && it.isr_nodes.len() == 2).await.leader_id;
                assert_eq!(send(&cluster, leader, -1).await, ErrorCode::None);
            })
            .await;
        });
    }
}

#[test]
fn the_only_follower_leaves_the_isr_if_its_leader_is_alive_and_leads_if_not() {
    for is_alive in [true, false] {
        simulate(2, async move {
            let mut cluster = TestCluster::builder().controllers(1).brokers(2).start().await;
            create(&cluster, &[2, 3], "1").await;
            if is_alive {
                cluster.block(3, 2)
            } else {
                cluster.power_off(&[2]).await
            }
            let survivor = if is_alive { 2 } else { 3 };
            in_time(cluster.wait_for_partition(TOPIC, 0, "one replica", |it| it.leader_id == survivor && it.isr_nodes == [survivor])).await;
            assert_eq!(send(&cluster, survivor, -1).await, ErrorCode::None);
        });
    }
}

#[test]
fn a_broker_that_is_cut_from_the_active_controller_keeps_leading_through_a_relay() {
    simulate(3, async {
        let cluster = TestCluster::builder().controllers(3).brokers(3).start().await;
        create(&cluster, &[4, 5, 6], "2").await;
        cluster.block(cluster.health(4, false).await.unwrap().controller.unwrap(), 4);
        sleep(&cluster, 20).await;
        assert_eq!(send(&cluster, 4, -1).await, ErrorCode::None);
        let created = cluster.client(4).await.call(&requests::create_topic("later", 1, &[]), 7).await.unwrap();
        assert_eq!(created.topics[0].error_code, 0);
    });
}

#[test]
fn an_isolated_broker_sends_its_clients_elsewhere_and_serves_what_it_has() {
    simulate(4, async {
        let mut cluster = TestCluster::builder().combined(3).options(&[("offsets.topic.num.partitions", "1")]).start().await;
        let find = FindCoordinatorRequest { key: "g".to_owned(), ..Default::default() };
        let finding =
            async |cluster: &TestCluster, node| Some(cluster.client(node).await.call(&find, 3).await.unwrap().node_id).filter(|id| *id > 0);
        let node = cluster.wait_for("a coordinator", async || finding(&cluster, 1).await).await;
        create(&cluster, &[node, node % 3 + 1, (node + 1) % 3 + 1], "2").await;
        cluster.partition(&[node]);
        assert_eq!(in_time(send(&cluster, node, -1)).await, ErrorCode::NotLeaderOrFollower);
        assert_eq!(send(&cluster, node, 1).await, ErrorCode::NotLeaderOrFollower);
        assert_ne!(named_leader(&cluster, node).await, node);
        assert_ne!(finding(&cluster, node).await, Some(node));
        let heartbeat = HeartbeatRequest { group_id: "g".to_owned(), member_id: "m".to_owned(), ..Default::default() };
        assert_eq!(cluster.client(node).await.call(&heartbeat, 4).await.unwrap().error_code, ErrorCode::NotCoordinator.code());
        assert_eq!(
            [fetch_error(&cluster, node, 0).await, fetch_error(&cluster, node, 1).await],
            [0, ErrorCode::NotLeaderOrFollower.code()]
        );
        cluster.wait_for("its own turn", async || (named_leader(&cluster, node).await == node).then_some(())).await;
        cluster.heal();
        cluster.wait_for_isr(TOPIC, 0, &[1, 2, 3]).await;
        sleep(&cluster, 1).await;
        assert_eq!(fetch_error(&cluster, node, 1).await, 0);
    });
}

#[test]
fn a_leader_with_its_followers_keeps_serving_while_the_quorum_is_down() {
    simulate(5, async {
        let mut cluster = TestCluster::builder().controllers(1).brokers(3).start().await;
        create(&cluster, &[2, 3, 4], "2").await;
        cluster.power_off(&[1]).await;
        sleep(&cluster, 20).await;
        assert_eq!((send(&cluster, 2, -1).await, named_leader(&cluster, 2).await), (ErrorCode::None, 2));
    });
}

#[test]
fn a_leader_hands_over_only_if_its_disk_alone_is_slow() {
    for (slow, expected) in [(&[2][..], 3), (&[2, 3, 4], 2)] {
        simulate(6, async move {
            let options = [("metadata.log.dir", "/metadata")];
            let cluster = TestCluster::builder()
                .controllers(1)
                .brokers(3)
                .options(&options)
                .disk_latency(Duration::ZERO..=Duration::ZERO)
                .start()
                .await;
            create(&cluster, &[2, 3, 4], "2").await;
            slow.iter().for_each(|node| cluster.disk(*node).set_latency(Duration::from_secs(6)..=Duration::from_secs(6)));
            assert_eq!(send(&cluster, 2, 1).await, ErrorCode::None);
            sleep(&cluster, 5).await;
            slow.iter().for_each(|node| cluster.disk(*node).set_latency(Duration::ZERO..=Duration::ZERO));
            sleep(&cluster, 10).await;
            assert_eq!(cluster.wait_for_leader(TOPIC, 0).await, expected);
            assert_eq!(cluster.health(2, false).await.unwrap().node.slow_partitions.len(), usize::from(expected != 2));
        });
    }
}

#[test]
fn a_follower_that_stays_cut_from_its_leader_sends_consumers_back() {
    simulate(7, async {
        let cluster = TestCluster::builder().controllers(1).brokers(3).start().await;
        create(&cluster, &[2, 3, 4], "2").await;
        sleep(&cluster, 1).await;
        assert_eq!(fetch_error(&cluster, 3, 1).await, 0);
        cluster.block(3, 2);
        sleep(&cluster, 16).await;
        assert_eq!(fetch_error(&cluster, 3, 1).await, ErrorCode::NotLeaderOrFollower.code());
    });
}

#[test]
fn with_transactions_only_one_end_of_a_broken_link_keeps_leading() {
    simulate(8, async {
        let cluster =
            TestCluster::builder().controllers(1).brokers(3).options(&[("transaction.state.log.num.partitions", "3")]).start().await;
        cluster.client(2).await.call(&transactions::find_coordinator("id"), 4).await.unwrap();
        create(&cluster, &[4, 2, 3], "2").await;
        cluster.block(3, 4);
        sleep(&cluster, 10).await;
        let topics = cluster.metadata(2, &[TOPIC, "__transaction_state"]).await.unwrap().topics;
        let leaders: Vec<i32> = topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.leader_id).collect();
        assert!(leaders.len() == 4 && leaders.iter().all(|leader| [2, 3].contains(leader)), "{leaders:?}");
    });
}
