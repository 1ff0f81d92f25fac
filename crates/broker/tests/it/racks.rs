//! Traffic between racks: its metric, the racks of clients, compressed replication and the racks of leaders.

use std::time::Duration;

use milena_protocol::ErrorCode;
use milena_protocol::messages::api_versions_request::ApiVersionsRequest;
use milena_protocol::messages::fetch_request::FetchRequest;
use milena_protocol::messages::fetch_response::PartitionData;
use milena_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest};
use milena_testkit::{Client, TestCluster, batches, requests, simulate};

use crate::replication::{ALL, TOPIC, ends, produce};

const SELECTOR: (&str, &str) = ("replica.selector.class", "org.apache.kafka.common.replica.RackAwareReplicaSelector");
const JAVA: &str = "apache-kafka-java";
const ZSTD: (&str, &str) = ("milena.replication.compression", "zstd");
const CLIENTS_IN_B: (&str, &str) = ("milena.client.racks", "0.0.0.0/0=b");

/// Nodes 1 to 3 have one letter of `racks` each. Node 1 leads the topic, unless node 2 shares its rack.
async fn in_racks(racks: &str, options: &[(&str, &str)]) -> TestCluster {
    let builder = TestCluster::builder().combined(3).options(options);
    let placed = ALL.into_iter().zip(racks.chars());
    let cluster = placed.fold(builder, |builder, (id, rack)| builder.node_options(id, &[("broker.rack", &rack.to_string())])).start().await;
    cluster.create_topic(TOPIC, 1, 3, &[("milena.leader.racks", "a")]).await;
    cluster.wait_for_isr(TOPIC, 0, &ALL).await;
    cluster
}

pub(crate) fn metric(cluster: &TestCluster, node: i32, series: &str) -> u64 {
    let text = cluster.inspect(node, |server| server.broker().node.metrics.text()).unwrap();
    text.lines().find_map(|line| line.strip_prefix(series)).expect(series).trim().parse().unwrap()
}

/// The bytes with the same rack, another one and an unknown one.
fn rack_bytes(cluster: &TestCluster, node: i32, traffic: &str) -> [u64; 3] {
    ["same", "other", "unknown"]
        .map(|peer| metric(cluster, node, &format!("milena_rack_bytes_total{{traffic=\"{traffic}\",peer=\"{peer}\"}}")))
}

fn in_units(bytes: [u64; 3], unit: u64) -> [u64; 3] {
    bytes.map(|bytes| bytes / unit)
}

async fn fetch(client: &mut Client, request: &FetchRequest, version: i16) -> PartitionData {
    client.call(request, version).await.unwrap().responses.remove(0).partitions.remove(0)
}

async fn client_of(cluster: &TestCluster, node: i32, software: &str) -> Client {
    client_in_version(cluster, node, software, "4.0.0").await
}

async fn client_in_version(cluster: &TestCluster, node: i32, software: &str, version: &str) -> Client {
    let mut client = cluster.client(node).await;
    let hello =
        ApiVersionsRequest { client_software_name: software.to_owned(), client_software_version: version.to_owned(), ..Default::default() };
    client.call(&hello, 3).await.unwrap();
    client
}

fn from_start() -> FetchRequest {
    requests::fetch(TOPIC, 0, 1 << 20)
}

fn text(number: usize) -> Vec<u8> {
    format!(r#"{{"order":{number},"status":"shipped","page":"https://shop.example.com/catalog/items","service":"storefront"}}"#)
        .repeat(4)
        .into()
}

#[test]
fn bytes_are_counted_by_the_rack_of_their_peer_and_unknown_is_never_the_same() {
    for (options, client) in [(&[][..], [0, 0, 1]), (&[CLIENTS_IN_B], [0, 1, 0]), (&[("milena.client.racks", "0.0.0.0/0=a")], [1, 0, 0])] {
        simulate(1, async move {
            let cluster = in_racks("aab", options).await;
            let leader = cluster.wait_for_leader(TOPIC, 0).await;
            produce(&cluster, leader, -1, &[&[7; 100_000]]).await;
            fetch(&mut cluster.client(leader).await, &from_start(), 12).await;
            assert_eq!(in_units(rack_bytes(&cluster, leader, "produce"), 100_000), client);
            assert_eq!(in_units(rack_bytes(&cluster, leader, "fetch"), 100_000), client);
            assert_eq!(in_units(rack_bytes(&cluster, leader, "replication"), 100_000), [1, 1, 0]);
            fetch(&mut cluster.client(leader).await, &FetchRequest { rack_id: "a".to_owned(), ..from_start() }, 12).await;
            assert_eq!(rack_bytes(&cluster, leader, "fetch")[0] / 100_000, client[0] + 1, "the client's own rack wins");
        });
    }
}

#[test]
fn an_address_redirects_only_consumers_that_can_follow() {
    simulate(2, async {
        let cluster = in_racks("abc", &[SELECTOR, CLIENTS_IN_B]).await;
        produce(&cluster, 1, -1, &[b"a"]).await;
        cluster.os().clock.sleep(Duration::from_secs(1)).await;
        let with_session = FetchRequest { session_epoch: 0, ..from_start() };
        // The client's ID and software, its request and version, and the replica that it is sent to.
        let cases = [
            ("a consumer", JAVA, from_start(), 12, 2),
            ("our consumer", "milena-client", with_session.clone(), 12, 2),
            ("librdkafka", "librdkafka", from_start(), 12, 2),
            ("a wrapper of librdkafka", "confluent-kafka-go", from_start(), 12, 2),
            ("franz-go", "kgo", with_session.clone(), 12, -1),
            ("franz-go with a rack", "kgo", FetchRequest { rack_id: "c".to_owned(), ..from_start() }, 12, 3),
            ("with a rack", JAVA, FetchRequest { rack_id: "c".to_owned(), ..from_start() }, 12, 3),
            ("with the leader's rack", JAVA, FetchRequest { rack_id: "a".to_owned(), ..from_start() }, 12, -1),
            ("an old consumer", JAVA, from_start(), 10, -1),
            ("milena-link", "milena-client", with_session, 12, -1),
            ("a lag search", "other", FetchRequest { min_bytes: 0, ..from_start() }, 12, -1),
            ("undelete", "milena-client", FetchRequest { max_wait_ms: 5000, ..from_start() }, 12, -1),
            ("replica verification", JAVA, FetchRequest { replica_id: -2, ..from_start() }, 12, -1),
        ];
        for (id, software, request, version, preferred) in cases {
            let mut client = client_of(&cluster, 1, software).await.with_client_id(id);
            let data = fetch(&mut client, &request, version).await;
            assert_eq!((data.preferred_read_replica, data.records.size() > 0), (preferred, preferred < 0), "{id}");
        }
    });
}

#[test]
fn a_client_without_a_software_name_is_located_but_not_redirected() {
    simulate(2, async {
        let cluster = in_racks("abc", &[SELECTOR, CLIENTS_IN_B]).await;
        produce(&cluster, 1, -1, &[&[7; 100_000]]).await;
        cluster.os().clock.sleep(Duration::from_secs(1)).await;
        assert_eq!(fetch(&mut cluster.client(1).await, &from_start(), 11).await.preferred_read_replica, -1);
        assert_eq!(in_units(rack_bytes(&cluster, 1, "fetch"), 100_000), [0, 1, 0]);
    });
}

#[test]
fn a_follower_outside_the_isr_sends_back_only_the_clients_that_return() {
    simulate(2, async {
        let options = [SELECTOR, ("milena.disk.reserve.bytes", "4194304"), ("replica.lag.time.max.ms", "3000"), ("log.retention.ms", "-1")];
        let cluster = in_racks("abc", &options).await;
        produce(&cluster, 1, -1, &[b"a"]).await;
        cluster.os().clock.sleep(Duration::from_secs(1)).await;
        let errors = async || {
            let java = fetch(&mut client_of(&cluster, 2, JAVA).await, &from_start(), 12).await;
            let go = fetch(&mut client_of(&cluster, 2, "kgo").await, &from_start(), 12).await;
            let old = fetch(&mut client_in_version(&cluster, 2, "librdkafka", "2.0.2").await, &from_start(), 12).await;
            assert!(go.records.size() > 0 && old.records.size() > 0);
            [java.error_code, go.error_code]
        };
        assert_eq!(errors().await, [0, 0]);
        cluster.disk(2).set_free(8 << 20);
        for _ in 0..20 {
            produce(&cluster, 1, 1, &[&[7; 500_000]]).await;
            cluster.os().clock.sleep(Duration::from_millis(200)).await;
        }
        cluster.wait_for_isr(TOPIC, 0, &[1, 3]).await;
        assert_eq!(errors().await, [ErrorCode::NotLeaderOrFollower.code(), 0]);
        cluster.disk(2).set_free(1 << 40);
        cluster.wait_for_isr(TOPIC, 0, &ALL).await;
        cluster.os().clock.sleep(Duration::from_secs(1)).await;
        assert_eq!(errors().await, [0, 0]);
    });
}

/// A client ignores a redirection if it lacks the feature, or if its metadata does not list the follower.
#[test]
fn a_consumer_that_returns_without_progress_is_served_once_and_then_redirected_again() {
    simulate(2, async {
        let cluster = in_racks("abc", &[SELECTOR, CLIENTS_IN_B]).await;
        let mut consumer = client_of(&cluster, 1, JAVA).await;
        for (offset, rack) in (0..).zip(["", "b", "b", ""]) {
            produce(&cluster, 1, -1, &[b"a"]).await;
            cluster.os().clock.sleep(Duration::from_secs(1)).await;
            let request = FetchRequest { rack_id: rack.to_owned(), ..requests::fetch(TOPIC, offset, 1 << 20) };
            assert_eq!(fetch(&mut consumer, &request, 12).await.preferred_read_replica, 2, "{offset}");
            let served = fetch(&mut consumer, &request, 12).await;
            assert_eq!((served.preferred_read_replica, batches::read(&served.records).unwrap().len()), (-1, 1), "{offset}");
        }
    });
}

#[test]
fn small_batches_are_compressed_as_one_stream_and_only_between_racks() {
    simulate(3, async {
        let cluster = in_racks("aab", &[ZSTD]).await;
        let leader = cluster.wait_for_leader(TOPIC, 0).await;
        for number in 0..100 {
            produce(&cluster, leader, -1, &[&text(number)]).await;
        }
        let [same, other, _] = rack_bytes(&cluster, leader, "replication");
        assert!(same > 50_000 && other < same / 5, "{same} and {other} bytes");
        cluster.os().clock.sleep(Duration::from_secs(1)).await;
        let stored = fetch(&mut cluster.client(leader).await, &from_start(), 12).await.records;
        assert!(fetch(&mut cluster.client(3).await, &from_start(), 12).await.records == stored, "the log keeps the producer's bytes");
    });
}

#[test]
fn a_backlog_of_any_bytes_reaches_a_follower_and_both_ends_must_want_compression() {
    for (follower, is_cold) in [("zstd", false), ("zstd", true), ("none", false)] {
        simulate(4, async move {
            let mut cluster = in_racks("abc", &[ZSTD]).await;
            cluster.stop(2).await;
            cluster.stop(3).await;
            cluster.set_options(2, &[(ZSTD.0, "none")]);
            cluster.set_options(3, &[(ZSTD.0, follower)]);
            cluster.restart(2).await;
            cluster.wait_for_isr(TOPIC, 0, &[1, 2]).await;
            let mut random = vec![0; 700_000];
            cluster.os().entropy.fill(&mut random);
            for value in [text(1).repeat(1500), random, text(2)] {
                produce(&cluster, 1, -1, &[&value]).await;
            }
            cluster.disk(1).set_cold(is_cold);
            let saved_before = metric(&cluster, 1, "milena_replication_saved_bytes_total");
            cluster.restart(3).await;
            cluster.wait_for("the follower", async || (ends(&cluster, 3) == Some((0, 3, 3))).then_some(())).await;
            let saved = metric(&cluster, 1, "milena_replication_saved_bytes_total") - saved_before;
            assert_eq!(saved > 500_000, follower == "zstd", "{saved}");
            assert_eq!(saved == 0, follower == "none", "{saved}");
        });
    }
}

#[test]
fn the_balancer_moves_the_leaders_of_an_existing_topic_to_their_rack() {
    simulate(5, async {
        let balancer =
            [("milena.balancer.enable", "true"), ("milena.balancer.interval.ms", "1000"), ("leader.imbalance.check.interval.seconds", "2")];
        let mut cluster = in_racks("abc", &balancer).await;
        cluster.create_topic("wide", 6, 3, &[]).await;
        let config = AlterableConfig { name: "milena.leader.racks".to_owned(), value: Some("c".to_owned()), ..Default::default() };
        let topic =
            AlterConfigsResource { resource_type: 2, resource_name: "wide".to_owned(), configs: vec![config], ..Default::default() };
        let request = IncrementalAlterConfigsRequest { resources: vec![topic], ..Default::default() };
        assert_eq!(cluster.client(1).await.call(&request, 1).await.unwrap().responses[0].error_code, 0);
        let is_led_by = async |cluster: &TestCluster, leads: fn(i32) -> bool| {
            cluster.metadata(1, &["wide"]).await?.topics[0].partitions.iter().all(|it| leads(it.leader_id)).then_some(())
        };
        cluster.wait_for("leaders in rack c", async || is_led_by(&cluster, |leader| leader == 3).await).await;
        cluster.kill(3).await;
        cluster.wait_for("leaders in other racks", async || is_led_by(&cluster, |leader| leader == 1 || leader == 2).await).await;
    });
}

#[test]
fn a_consumer_stays_with_its_follower_while_the_lost_leader_is_replaced() {
    // Each node is cut off in turn, so the lost leader is the active controller once.
    for lost in ALL {
        simulate(6, async move {
            let racks: String = ALL.map(|id| if id == lost { 'a' } else { char::from(b'a' + id as u8) }).iter().collect();
            let mut cluster = in_racks(&racks, &[SELECTOR]).await;
            produce(&cluster, lost, -1, &[b"a"]).await;
            cluster.os().clock.sleep(Duration::from_secs(1)).await;
            let mut consumer = cluster.client(lost % 3 + 1).await;
            cluster.partition(&[lost]);
            let at_the_end = FetchRequest { max_wait_ms: 250, ..requests::fetch(TOPIC, 1, 1000) };
            for _ in 0..80 {
                assert_eq!(fetch(&mut consumer, &at_the_end, 12).await.error_code, ErrorCode::None.code(), "node {lost} is lost");
            }
            let leader = cluster.metadata(lost % 3 + 1, &[TOPIC]).await.unwrap().topics[0].partitions[0].leader_id;
            assert!(leader != lost && leader > 0);
        });
    }
}

/// The fetches of followers that node 1 has received.
fn follower_fetches(cluster: &TestCluster) -> u64 {
    metric(cluster, 1, "milena_requests_total{api=\"Fetch\",version=\"17\"}")
}

/// Writes `count` records from as many connections, one every `gap`. Returns the longest wait for an acknowledgement.
async fn steady_load(cluster: &TestCluster, count: u32, gap: Duration) -> Duration {
    let mut clients = Vec::new();
    for _ in 0..count {
        clients.push(cluster.client(1).await);
        cluster.os().clock.sleep(Duration::from_millis(1)).await;
    }
    let mut tasks = tokio::task::JoinSet::new();
    for (number, mut client) in (0..count).zip(clients) {
        let clock = cluster.os().clock.clone();
        tasks.spawn(async move {
            clock.sleep(gap * number).await;
            let began = clock.monotonic();
            crate::consumer_sessions::write(&mut client, TOPIC, 0).await;
            clock.monotonic() - began
        });
    }
    tasks.join_all().await.into_iter().max().unwrap()
}

/// The time from now until both followers know the leader's high watermark.
async fn high_watermark_delay(cluster: &TestCluster) -> Duration {
    let began = cluster.os().clock.monotonic();
    while ALL.iter().any(|node| ends(cluster, *node) != ends(cluster, 1)) {
        cluster.os().clock.sleep(Duration::from_millis(1)).await;
    }
    cluster.os().clock.monotonic() - began
}

#[test]
fn only_the_high_watermark_of_a_busy_partition_waits_for_the_next_records() {
    simulate(6, async {
        let cluster = in_racks("abc", &[SELECTOR]).await;
        let quiet_delay = async || {
            cluster.os().clock.sleep(Duration::from_secs(1)).await;
            let mut longest = Duration::ZERO;
            // Each write follows the previous one's high watermark, as a reply to a follower's consumer would.
            for _ in 0..10 {
                produce(&cluster, 1, -1, &[b"a"]).await;
                longest = longest.max(high_watermark_delay(&cluster).await);
            }
            longest
        };
        assert!(quiet_delay().await <= Duration::from_millis(2));
        ALL.into_iter().for_each(|node| cluster.disk(node).set_latency(Duration::from_millis(3)..=Duration::from_millis(3)));
        steady_load(&cluster, 100, Duration::from_millis(1)).await;
        let delay = high_watermark_delay(&cluster).await;
        assert!((Duration::from_millis(3)..=Duration::from_millis(8)).contains(&delay), "{delay:?}");
        assert!(quiet_delay().await <= Duration::from_millis(2));
    });
}

const INTERVAL: &str = "milena.replication.interval.ms";
/// A follower is in lock step with the first, and pipelines with the second.
const DISK_LATENCIES: [Duration; 2] = [Duration::ZERO, Duration::from_millis(2)];

async fn with_interval(racks: &str, millis: &str, disk_latency: Duration) -> TestCluster {
    let cluster = in_racks(racks, &[SELECTOR, (INTERVAL, millis)]).await;
    ALL.into_iter().for_each(|node| cluster.disk(node).set_latency(disk_latency..=disk_latency));
    produce(&cluster, cluster.wait_for_leader(TOPIC, 0).await, -1, &[b"a"]).await;
    cluster
}

#[test]
fn an_interval_limits_only_the_fetches_from_other_racks() {
    for disk_latency in DISK_LATENCIES {
        simulate(7, async move {
            let cluster = with_interval("abc", "20", disk_latency).await;
            let before = follower_fetches(&cluster);
            let longest = steady_load(&cluster, 200, Duration::from_millis(2)).await;
            let fetches = follower_fetches(&cluster) - before;
            assert!((30..=50).contains(&fetches), "{fetches} fetches of two followers in 400 ms");
            assert!(longest <= Duration::from_millis(50), "{longest:?}");
        });
        simulate(7, async move {
            let cluster = with_interval("aaa", "100", disk_latency).await;
            let leader = cluster.wait_for_leader(TOPIC, 0).await;
            let began = cluster.os().clock.monotonic();
            for _ in 0..10 {
                produce(&cluster, leader, -1, &[b"a"]).await;
            }
            assert!(cluster.os().clock.monotonic() - began < Duration::from_millis(300));
        });
    }
}

#[test]
fn an_interval_does_not_slow_a_backlog() {
    for disk_latency in DISK_LATENCIES {
        simulate(8, async move {
            let mut cluster = with_interval("abc", "100", disk_latency).await;
            cluster.stop(3).await;
            for _ in 0..20 {
                produce(&cluster, 1, 1, &[&[7; 900_000]]).await;
            }
            cluster.restart(3).await;
            cluster.wait_for("the first copy", async || ends(&cluster, 3).filter(|(.., end)| *end > 1)).await;
            let delay = high_watermark_delay(&cluster).await;
            assert!(delay < Duration::from_millis(600), "{delay:?} for 20 responses");
        });
    }
}
