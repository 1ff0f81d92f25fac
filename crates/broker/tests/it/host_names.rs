//! Nodes that address each other by name, while lookups are slow or fail, addresses change, or only new connections are dropped.

use std::net::IpAddr;
use std::time::Duration;

use milena_admin::health::{ClusterView, Finding, assess};
use milena_protocol::messages::create_topics_request::CreatableReplicaAssignment;
use milena_protocol::messages::produce_request::ProduceRequest;
use milena_testkit::transactions::{self, Transactor};
use milena_testkit::{TestCluster, batches, requests, simulate, simulation};

const TOPIC: &str = "orders";
/// As when the first of two name servers is silent.
const SLOW_LOOKUP: Duration = Duration::from_secs(5);

/// A fault of all nodes that leaves their established connections working.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    SlowLookups,
    FailingLookups,
    DroppedConnections,
}

const LOOKUP_FAULTS: [Fault; 2] = [Fault::SlowLookups, Fault::FailingLookups];

fn inject(cluster: &TestCluster, fault: Fault) {
    let ips = || cluster.ids().into_iter().map(|id| cluster.address(id).ip());
    let net = cluster.network();
    for ip in ips() {
        match fault {
            Fault::SlowLookups => net.delay_lookups(ip, SLOW_LOOKUP),
            Fault::FailingLookups => net.fail_lookups(ip),
            Fault::DroppedConnections => ips().for_each(|to| net.drop_new_connections(ip, to)),
        }
    }
}

async fn start() -> TestCluster {
    simulation::set_step(Duration::from_millis(3));
    TestCluster::builder().combined(3).host_names().start().await
}

async fn create(cluster: &TestCluster, topic: &str, replicas: &[i32]) {
    let mut request = requests::create_topic(topic, -1, &[("min.insync.replicas", "2"), ("retention.ms", "-1")]);
    request.topics[0].replication_factor = -1;
    request.topics[0].assignments = vec![CreatableReplicaAssignment { broker_ids: replicas.to_vec(), ..Default::default() }];
    assert_eq!(cluster.client(replicas[0]).await.call(&request, 7).await.unwrap().topics[0].error_code, 0);
    assert_eq!(cluster.wait_for_leader(topic, 0).await, replicas[0]);
    write(cluster, topic).await;
}

/// The time until the leader, which may have to be elected first, has acknowledged a record.
async fn write(cluster: &TestCluster, topic: &str) -> Duration {
    let began = cluster.os().clock.monotonic();
    let request = ProduceRequest { timeout_ms: 30_000, ..requests::produce(topic, batches::of_values(0, &[b"order"])) };
    let attempt = async || {
        let leader = cluster.wait_for_leader(topic, 0).await;
        let response = cluster.client(leader).await.call(&request, 12).await.unwrap();
        (response.responses[0].partition_responses[0].error_code == 0).then_some(())
    };
    cluster.wait_for("an acknowledgement", attempt).await;
    cluster.os().clock.monotonic().saturating_sub(began)
}

async fn flood(cluster: &TestCluster, records: usize) {
    let mut client = cluster.client(1).await;
    let request = ProduceRequest { acks: 1, ..requests::produce(TOPIC, batches::of_values(0, &[&vec![7; 900_000]])) };
    for _ in 0..records {
        assert_eq!(client.call(&request, 12).await.unwrap().responses[0].partition_responses[0].error_code, 0);
    }
}

async fn sleep(cluster: &TestCluster, seconds: u64) {
    cluster.os().clock.sleep(Duration::from_secs(seconds)).await;
}

async fn controller(cluster: &TestCluster) -> i32 {
    cluster.health(cluster.broker_ids()[0], false).await.unwrap().controller.unwrap()
}

/// The findings in the view that `milena cluster status` gets if it asks `source` for the cluster.
async fn findings(cluster: &TestCluster, source: i32) -> Vec<Finding> {
    let mut view = ClusterView::default();
    for id in cluster.broker_ids() {
        view.node(id).set_report(cluster.health(id, false).await.unwrap().node);
    }
    view.merge(cluster.health(source, true).await.unwrap().cluster.unwrap());
    assert!(view.active_controller().is_some(), "{:?}", view.quorum);
    assess(&view).findings
}

/// Writes for `seconds`. Each write must take less than `limit`, and the partition must keep its first leader and its ISR.
async fn assert_undisturbed(cluster: &TestCluster, seconds: u64, limit: Duration) {
    for _ in 0..seconds {
        let waited = write(cluster, TOPIC).await;
        assert!(waited < limit, "a write took {waited:?}");
        let state = cluster.wait_for_partition(TOPIC, 0, "any state", |_| true).await;
        assert_eq!((state.leader_id, state.leader_epoch, state.isr_nodes.len()), (1, 0, 3));
        sleep(cluster, 1).await;
    }
}

#[test]
fn the_cluster_fails_over_without_its_name_servers() {
    for (fault, step) in LOOKUP_FAULTS.into_iter().flat_map(|fault| [(fault, 0), (fault, 1)]) {
        simulate(1, async move {
            let mut cluster = start().await;
            let lost = (controller(&cluster).await + step - 1) % 3 + 1;
            create(&cluster, TOPIC, &[lost, lost % 3 + 1, (lost + 1) % 3 + 1]).await;
            inject(&cluster, fault);
            sleep(&cluster, 1).await;
            cluster.kill(lost).await;
            let waited = write(&cluster, TOPIC).await;
            assert!(waited < Duration::from_millis(1500), "{fault:?}, node {lost}: {waited:?}");
        });
    }
}

#[test]
fn a_broker_follows_a_leader_that_it_has_never_connected_to_without_its_name_servers() {
    simulate(2, async {
        simulation::set_step(Duration::from_millis(3));
        let mut cluster = TestCluster::builder().controllers(1).brokers(3).host_names().start().await;
        create(&cluster, TOPIC, &[2, 3, 4]).await;
        inject(&cluster, Fault::FailingLookups);
        cluster.kill(2).await;
        assert!(write(&cluster, TOPIC).await < Duration::from_secs(1));
    });
}

#[test]
fn a_restarted_node_joins_although_every_lookup_outlasts_its_request() {
    simulate(3, async {
        let mut cluster = start().await;
        create(&cluster, TOPIC, &[1, 2, 3]).await;
        inject(&cluster, Fault::SlowLookups);
        cluster.kill(3).await;
        cluster.wait_for_isr(TOPIC, 0, &[1, 2]).await;
        cluster.restart(3).await;
        cluster.wait_for_isr(TOPIC, 0, &[1, 2, 3]).await;
    });
}

#[test]
fn the_status_only_warns_without_the_name_servers() {
    for fault in LOOKUP_FAULTS {
        simulate(4, async move {
            let cluster = start().await;
            inject(&cluster, fault);
            for source in 1..=3 {
                let findings = findings(&cluster, source).await;
                assert!(findings.iter().all(|finding| finding.code == "name_unresolved"), "{fault:?}: {findings:?}");
            }
        });
    }
}

#[test]
fn a_node_that_hears_from_the_leader_reports_no_lost_quorum() {
    simulate(5, async {
        simulation::set_step(Duration::from_millis(3));
        let mut cluster = TestCluster::builder().combined(3).brokers(1).host_names().start().await;
        inject(&cluster, Fault::DroppedConnections);
        for source in 1..=4 {
            let mut codes: Vec<&str> = findings(&cluster, source).await.iter().map(|finding| finding.code).collect();
            codes.dedup();
            assert_eq!(codes, ["link_down", "voter_unreachable"], "as node {source} sees it");
        }
        cluster.heal();
        // The survivor was the leader, or has heard from it a moment ago.
        cluster.kill_all(&[2, 3]).await;
        for source in [1, 4] {
            let mut view = ClusterView::default();
            view.merge(cluster.health(source, true).await.unwrap().cluster.unwrap());
            assert!(assess(&view).findings.iter().any(|finding| finding.code == "quorum_lost"), "as node {source} sees it");
            // A leader without a majority serves its observers until it resigns.
            sleep(&cluster, 3).await;
        }
    });
}

#[test]
fn a_link_to_a_name_without_an_address_blames_the_lookup() {
    simulate(6, async {
        let mut cluster = start().await;
        cluster.network().delay_lookups(cluster.address(1).ip(), Duration::from_secs(600));
        cluster.network().name_addresses("added.test", &[IpAddr::from([192, 0, 2, 4])]);
        cluster.add_broker(&[("advertised.listeners", "PLAINTEXT://added.test:9092")]).await;
        cluster.wait_for_brokers(&[1, 2, 3, 4]).await;
        let [finding] = &findings(&cluster, 2).await[..] else { panic!("one link is broken") };
        assert!(finding.message.contains("the DNS lookup of added.test has not finished after"), "{finding:?}");
        assert_eq!(finding.remedy, "Check the name servers of broker 1, and the DNS record of broker 4.");
    });
}

#[test]
fn a_cluster_forms_although_the_first_address_of_each_name_is_silent() {
    simulate(7, async {
        simulation::set_step(Duration::from_millis(3));
        let mut cluster = TestCluster::builder().combined(3).host_names().format();
        let silent = IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, 1]);
        cluster.network().take_down(silent);
        for id in 1..=3 {
            cluster.network().name_addresses(&format!("node-{id}.test"), &[silent, cluster.address(id).ip()]);
        }
        cluster.restart_all(&[1, 2, 3]).await;
        cluster.wait_for_brokers(&[1, 2, 3]).await;
        create(&cluster, TOPIC, &[1, 2, 3]).await;
        assert_undisturbed(&cluster, 1, Duration::from_millis(100)).await;
    });
}

/// With slow lookups, the other nodes reach the wrong one of the two for five seconds.
#[test]
fn two_nodes_that_exchange_their_addresses_lead_and_follow_again() {
    for lookup in [Duration::ZERO, SLOW_LOOKUP] {
        simulate(8, async move {
            simulation::set_step(Duration::from_millis(3));
            let mut cluster = TestCluster::builder().controllers(1).brokers(3).host_names().start().await;
            let ips = [2, 3, 4].map(|id| cluster.address(id).ip());
            cluster.network().delay_lookups(ips[2], lookup);
            cluster.kill_all(&[2, 3]).await;
            cluster.set_ip(2, ips[1]);
            cluster.set_ip(3, ips[0]);
            cluster.restart_all(&[2, 3]).await;
            cluster.wait_for_brokers(&[2, 3, 4]).await;
            let began = cluster.os().clock.monotonic();
            create(&cluster, TOPIC, &[2, 4]).await;
            let waited = cluster.os().clock.monotonic().saturating_sub(began);
            assert!(waited < lookup + Duration::from_millis(1500), "{waited:?}");
        });
    }
}

#[test]
fn a_burst_does_not_disturb_a_partition_whose_connections_work() {
    for fault in [Fault::FailingLookups, Fault::DroppedConnections] {
        simulate(9, async move {
            let cluster = start().await;
            create(&cluster, TOPIC, &[1, 2, 3]).await;
            inject(&cluster, fault);
            flood(&cluster, 12).await;
            assert_undisturbed(&cluster, 6, Duration::from_secs(2)).await;
        });
    }
}

#[test]
fn a_partition_returns_from_a_route_that_fails_or_falls_silent() {
    for is_silent in [false, true] {
        simulate(10, async move {
            let cluster = start().await;
            create(&cluster, TOPIC, &[1, 2, 3]).await;
            let open = || [2, 3].map(|id| cluster.network().connections(cluster.address(id).ip(), cluster.address(1))).concat();
            let before = open();
            flood(&cluster, 12).await;
            write(&cluster, TOPIC).await;
            inject(&cluster, Fault::DroppedConnections);
            let bulk: Vec<_> = open().into_iter().filter(|client| !before.contains(client)).collect();
            assert_eq!(bulk.len(), 2);
            for client in bulk {
                if is_silent { cluster.network().forget(client) } else { cluster.network().cut(client) }
            }
            assert_undisturbed(&cluster, 6, Duration::from_secs(if is_silent { 4 } else { 1 })).await;
        });
    }
}

#[test]
fn a_transaction_does_not_wait_on_an_idle_connection_that_a_firewall_has_forgotten() {
    simulate(11, async {
        let cluster = start().await;
        let find = async || {
            let found = cluster.client(1).await.call(&transactions::find_coordinator("t"), 4).await.unwrap().coordinators.remove(0);
            let init = cluster.client(found.node_id.max(1)).await.call(&transactions::init("t", 60_000), 4).await.unwrap();
            let transactor = Transactor { id: "t".to_owned(), producer_id: init.producer_id, epoch: init.producer_epoch };
            (init.error_code == 0).then_some((found.node_id.max(1), transactor))
        };
        let (coordinator, transactor) = cluster.wait_for("a producer ID", find).await;
        let leader = coordinator % 3 + 1;
        create(&cluster, TOPIC, &[leader, coordinator]).await;
        let add = transactor.add_partition((TOPIC, 0));
        cluster.client(coordinator).await.call(&add, 3).await.unwrap();
        // The leader asks the coordinator to verify the first write of the transaction.
        let open = || cluster.network().connections(cluster.address(leader).ip(), cluster.address(coordinator));
        let before = open();
        let write = async |topic| {
            let request = transactor.produce((topic, 0), 0, 0, b"v");
            cluster.client(leader).await.call(&request, 11).await.unwrap().responses[0].partition_responses[0].error_code
        };
        assert_eq!(write(TOPIC).await, 0);
        let idle: Vec<_> = open().into_iter().filter(|client| !before.contains(client)).collect();
        assert_eq!(idle.len(), 1);
        create(&cluster, "later", &[leader, coordinator]).await;
        cluster.client(coordinator).await.call(&transactor.add_partition(("later", 0)), 3).await.unwrap();
        sleep(&cluster, 11).await;
        cluster.network().forget(idle[0]);
        assert_eq!(cluster.os().clock.timeout(Duration::from_secs(1), write("later")).await, Some(0));
    });
}

#[test]
fn a_broker_whose_name_led_to_another_node_is_not_fenced_when_that_node_stops() {
    simulate(12, async {
        simulation::set_step(Duration::from_millis(3));
        let mut cluster = TestCluster::builder().controllers(1).brokers(2).host_names().start().await;
        cluster.network().name_addresses("added.test", &[cluster.address(2).ip()]);
        cluster.add_broker(&[("advertised.listeners", "PLAINTEXT://added.test:9092")]).await;
        cluster.wait_for_brokers(&[2, 3, 4]).await;
        sleep(&cluster, 1).await;
        cluster.network().name_addresses("added.test", &[cluster.address(4).ip()]);
        create(&cluster, TOPIC, &[4]).await;
        cluster.kill(2).await;
        sleep(&cluster, 3).await;
        let state = cluster.wait_for_partition(TOPIC, 0, "any state", |_| true).await;
        assert_eq!((state.leader_id, state.leader_epoch), (4, 0));
    });
}
