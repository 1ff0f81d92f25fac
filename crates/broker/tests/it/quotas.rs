//! Client quotas on the wire. All but the test of request time run in virtual time.

use std::time::Duration;

use milena_broker::server::Server;
use milena_engine::quota::QuotaKind;
use milena_os::Os;
use milena_os::net::Net;
use milena_protocol::ErrorCode::{ThrottlingQuotaExceeded, TopicAlreadyExists};
use milena_protocol::messages::alter_client_quotas_request::{AlterClientQuotasRequest, EntityData, EntryData};
use milena_protocol::messages::api_versions_request::ApiVersionsRequest;
use milena_protocol::messages::create_partitions_request::CreatePartitionsRequest;
use milena_protocol::messages::create_topics_request::CreateTopicsRequest;
use milena_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use milena_protocol::messages::fetch_request::FetchRequest;
use milena_protocol::messages::metadata_request::MetadataRequest;
use milena_protocol::messages::produce_request::ProduceRequest;
use milena_testkit::{Client, TestCluster, batches, requests, simulate};
use tokio::time::Instant;

use crate::authorization::{errors, one};
use crate::door;

const RATE: u32 = 100_000;
const BATCH_BYTES: usize = 10_000;

async fn start(options: &[(&str, &str)]) -> (Os, Server, Client) {
    let os = Os { net: Net::memory(0), ..Os::simulated(1) };
    let (server, mut client) = door::broker(&os, options).await;
    door::create(&mut client, "t", 1, &[("retention.ms", "-1")]).await;
    (os, server, client)
}

async fn set(client: &mut Client, entity: &[(&str, Option<&str>)], kind: QuotaKind, value: Option<f64>) {
    let part = |(kind, name): &(&str, Option<&str>)| EntityData {
        entity_type: (*kind).to_owned(),
        entity_name: name.map(str::to_owned),
        ..Default::default()
    };
    let entries: Vec<EntryData> = one! {
        entity: entity.iter().map(part).collect(),
        ops: one! { key: kind.key().to_owned(), value: value.unwrap_or_default(), remove: value.is_none() },
    };
    assert_eq!(errors(&client.call(&AlterClientQuotasRequest { entries, ..Default::default() }, 1).await.unwrap()), []);
}

fn produce(bytes: usize) -> ProduceRequest {
    requests::produce("t", batches::of_values(0, &[&vec![7; bytes]]))
}

/// Repeats `step`, which returns a number of bytes, for a minute, and returns the rate after the first 20 seconds.
async fn settled_rate(mut step: impl AsyncFnMut() -> usize) -> f64 {
    let (start, mut bytes) = (Instant::now(), 0);
    // Bounded, because virtual time stands still while nothing is throttled.
    for _ in 0..2000 {
        let sent = step().await;
        match start.elapsed().as_secs() {
            ..20 => {}
            20..60 => bytes += sent,
            _ => return bytes as f64 / 40.0,
        }
    }
    panic!("the client is not throttled");
}

fn assert_near(found: f64, expected: u32) {
    assert!((found / f64::from(expected) - 1.0).abs() <= 0.05, "{found} bytes per second with a quota of {expected}");
}

/// They ignore the throttle time, so only the muted connections slow them down.
#[tokio::test(start_paused = true)]
async fn producers_of_one_user_settle_at_its_quota_together() {
    let (os, server, mut first) = start(&[]).await;
    set(&mut first, &[("user", None)], QuotaKind::Produce, Some(RATE.into())).await;
    let mut second = door::connect(&server, &os).await.with_client_id("other");
    let run = async |client: &mut Client| {
        let pipelined = async || {
            for _ in 0..3 {
                client.send(&produce(BATCH_BYTES), 9).await.unwrap();
            }
            for _ in 0..3 {
                assert_eq!(errors(&client.receive::<ProduceRequest>(9).await.unwrap()), []);
            }
            3 * BATCH_BYTES
        };
        settled_rate(pipelined).await
    };
    let (one, other) = tokio::join!(run(&mut first), run(&mut second));
    assert_near(one + other, RATE);
    assert!(server.broker().node.metrics.text().contains("milena_quota_throttle_seconds_count{quota=\"producer_byte_rate\"}"));
}

#[tokio::test(start_paused = true)]
async fn a_throttled_client_is_answered_at_once_and_then_muted() {
    let (os, server, mut client) = start(&[("quota.window.num", "2")]).await;
    set(&mut client, &[("client-id", Some("testkit"))], QuotaKind::Produce, Some(1000.0)).await;
    let sent = Instant::now();
    let throttle = client.call(&produce(6000), 9).await.unwrap().throttle_time_ms;
    assert!((5000..5200).contains(&throttle) && sent.elapsed() < Duration::from_millis(100), "{throttle} ms after {:?}", sent.elapsed());
    let mut other = door::connect(&server, &os).await.with_client_id("other");
    assert_eq!(other.call(&produce(6000), 9).await.unwrap().throttle_time_ms, 0);
    set(&mut other, &[("client-id", Some("testkit"))], QuotaKind::Produce, None).await;

    assert_eq!(client.call(&produce(6000), 9).await.unwrap().throttle_time_ms, 0, "the quota is gone");
    assert!((5000..5400).contains(&sent.elapsed().as_millis()), "{:?}", sent.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_producer_without_acknowledgements_is_muted_and_does_not_delay_a_shutdown() {
    let (_, server, mut client) = start(&[]).await;
    set(&mut client, &[("client-id", None)], QuotaKind::Produce, Some(10.0)).await;
    for _ in 0..2 {
        client.send(&ProduceRequest { acks: 0, ..produce(6000) }, 9).await.unwrap();
    }
    crate::pause(Duration::from_secs(60)).await;
    assert_eq!(server.broker().node.metrics.produce_records.get(), 1);
    let asked = Instant::now();
    server.shutdown(Duration::from_secs(30)).await;
    assert!(asked.elapsed() < Duration::from_secs(5));
}

#[tokio::test(start_paused = true)]
async fn a_consumer_settles_at_its_quota_and_a_throttled_fetch_is_empty() {
    let (_, _server, mut client) = start(&[]).await;
    for _ in 0..800 {
        client.call(&produce(BATCH_BYTES), 9).await.unwrap();
    }
    set(&mut client, &[("user", Some("ANONYMOUS")), ("client-id", None)], QuotaKind::Fetch, Some(RATE.into())).await;
    let (mut offset, mut session_id, mut session_epoch) = (0, 0, 0);
    let fetch = async || {
        let response = client.call(&FetchRequest { session_id, session_epoch, ..requests::fetch("t", offset, 101_000) }, 12).await.unwrap();
        assert_eq!((errors(&response), response.responses.is_empty()), (vec![], response.throttle_time_ms > 0));
        (session_id, session_epoch) = (response.session_id, session_epoch + 1);
        let records = response.responses.first().map(|topic| batches::read(&topic.partitions[0].records).unwrap()).unwrap_or_default();
        assert!(records.first().is_none_or(|first| first.offset == offset));
        offset += records.len() as i64;
        records.len() * BATCH_BYTES
    };
    assert_near(settled_rate(fetch).await, RATE);
}

#[tokio::test(start_paused = true)]
async fn a_batch_above_the_whole_burst_is_delivered_and_a_throttled_full_fetch_opens_no_session() {
    let (_, _server, mut client) = start(&[]).await;
    client.call(&produce(15_000), 9).await.unwrap();
    set(&mut client, &[("user", None)], QuotaKind::Fetch, Some(1000.0)).await;
    let full = FetchRequest { session_epoch: 0, ..requests::fetch("t", 0, 1 << 20) };
    let mut found = vec![];
    for _ in 0..3 {
        let response = client.call(&full, 12).await.unwrap();
        found.push((response.responses.len(), response.session_id != 0, response.throttle_time_ms / 1000));
    }
    assert_eq!(found, [(1, true, 0), (0, false, 5), (1, true, 0)]);
}

#[tokio::test(start_paused = true)]
async fn a_consumer_with_small_fetches_does_not_starve_one_with_large_fetches() {
    let (os, server, mut small) = start(&[]).await;
    for _ in 0..10 {
        small.call(&produce(BATCH_BYTES), 9).await.unwrap();
    }
    set(&mut small, &[("user", None)], QuotaKind::Fetch, Some(RATE.into())).await;
    let mut large = door::connect(&server, &os).await;
    let run = async |client: &mut Client, max_bytes: i32| {
        let fetch = async || {
            let response = client.call(&requests::fetch("t", 0, max_bytes), 12).await.unwrap();
            response.responses.first().map_or(0, |topic| batches::read(&topic.partitions[0].records).unwrap().len() * BATCH_BYTES)
        };
        settled_rate(fetch).await
    };
    let (small, large) = tokio::join!(run(&mut small, 1), run(&mut large, 1 << 20));
    assert!(small > 0.0 && large > small, "{small} and {large} bytes per second");
    assert_near(small + large, RATE);
}

#[tokio::test(start_paused = true)]
async fn reconnecting_builds_up_a_bounded_debt_and_muted_connections_expire() {
    let (os, server, mut admin) = start(&[("connections.max.idle.ms", "20000")]).await;
    set(&mut admin, &[("client-id", Some("script"))], QuotaKind::Produce, Some(100.0)).await;
    let mut muted = vec![];
    for _ in 0..20 {
        let mut client = door::connect(&server, &os).await.with_client_id("script");
        let throttle = client.call(&produce(BATCH_BYTES), 9).await.unwrap().throttle_time_ms;
        assert!((90_000..165_000).contains(&throttle), "{throttle} ms");
        muted.push(client);
    }
    crate::pause(Duration::from_secs(21)).await;
    let start = Instant::now();
    for client in muted {
        client.closed().await.unwrap();
    }
    assert!(start.elapsed() < Duration::from_secs(1));
}

#[test]
fn concurrent_requests_share_the_mutation_quota() {
    simulate(3, async {
        let latency = Duration::from_millis(20)..=Duration::from_millis(20);
        let cluster =
            TestCluster::builder().combined(3).disk_latency(latency).options(&[("controller.quota.window.num", "1")]).start().await;
        set(&mut cluster.client(1).await, &[("user", None)], QuotaKind::Mutation, Some(1.0)).await;
        crate::pause(Duration::from_secs(1)).await;
        let mut requests = tokio::task::JoinSet::new();
        for nth in 0..5 {
            let (mut client, create) = (cluster.client(1).await, requests::create_topic(&format!("t{nth}"), 6, &[]));
            requests.spawn(async move { errors(&client.call(&create, 7).await.unwrap()) });
        }
        assert_eq!(requests.join_all().await.concat(), [ThrottlingQuotaExceeded; 4]);
    });
}

#[test]
fn followers_have_no_quota() {
    simulate(1, async {
        let cluster = TestCluster::start(3).await;
        for kind in [QuotaKind::Fetch, QuotaKind::RequestTime] {
            set(&mut cluster.client(1).await, &[("user", None)], kind, Some(1.0)).await;
        }
        cluster.create_topic("t", 1, 3, &[]).await;
        let (mut client, start) = (cluster.client(cluster.wait_for_leader("t", 0).await).await, Instant::now());
        for _ in 0..5 {
            assert_eq!(errors(&client.call(&produce(BATCH_BYTES), 9).await.unwrap()), []);
        }
        assert!(start.elapsed() < Duration::from_secs(3), "{:?}", start.elapsed());
    });
}

#[test]
fn the_mutation_quota_refuses_new_versions_and_throttles_old_ones_through_any_broker() {
    simulate(2, async {
        let cluster = TestCluster::builder().controllers(1).brokers(2).options(&[("controller.quota.window.num", "1")]).start().await;
        set(&mut cluster.client(2).await, &[("user", None)], QuotaKind::Mutation, Some(2.0)).await;
        let topics = ["a", "b", "c"].into_iter().flat_map(|name| requests::create_topic(name, 6, &[]).topics).collect();
        let create = CreateTopicsRequest { topics, timeout_ms: 1000, ..Default::default() };
        let checked = cluster.client(2).await.call(&CreateTopicsRequest { validate_only: true, ..create.clone() }, 7).await.unwrap();
        assert_eq!((errors(&checked), checked.throttle_time_ms), (vec![], 0));
        let mut first = cluster.client(2).await;
        let (created, answered) = (first.call(&create, 7).await.unwrap(), Instant::now());
        assert_eq!((errors(&created), created.throttle_time_ms), (vec![ThrottlingQuotaExceeded; 2], 2000));

        let again = cluster.client(3).await.call(&create, 7).await.unwrap();
        assert_eq!(errors(&again), [TopicAlreadyExists, ThrottlingQuotaExceeded, ThrottlingQuotaExceeded]);
        let grow = CreatePartitionsRequest {
            topics: one! { name: "a".to_owned(), count: 10, assignments: None },
            timeout_ms: 1000,
            ..Default::default()
        };
        assert_eq!(errors(&cluster.client(3).await.call(&grow, 3).await.unwrap()), [ThrottlingQuotaExceeded]);
        let delete = DeleteTopicsRequest { topic_names: vec!["a".to_owned()], timeout_ms: 1000, ..Default::default() };
        assert_eq!(errors(&cluster.client(3).await.call(&delete, 5).await.unwrap()), [ThrottlingQuotaExceeded]);

        let grown = cluster.client(3).await.call(&grow, 2).await.unwrap();
        assert_eq!((errors(&grown), grown.throttle_time_ms / 1000), (vec![], 3), "4 partitions more");
        let deleted = cluster.client(3).await.call(&delete, 4).await.unwrap();
        assert_eq!((errors(&deleted), deleted.throttle_time_ms / 1000), (vec![], 8), "10 partitions more");
        first.call(&ApiVersionsRequest::default(), 0).await.unwrap();
        assert!(answered.elapsed() >= Duration::from_millis(1990), "the forwarding broker mutes its client");
    });
}

#[tokio::test(start_paused = true)]
async fn connections_above_their_rate_wait_for_a_second_or_are_closed() {
    let (os, server, mut admin) = start(&[("quota.window.num", "2")]).await;
    set(&mut admin, &[("ip", Some("127.0.0.1"))], QuotaKind::Connection, Some(2.0)).await;
    let (start, mut attempts) = (Instant::now(), tokio::task::JoinSet::new());
    for _ in 0..6 {
        let mut client = door::connect(&server, &os).await;
        attempts.spawn(async move { (client.call(&ApiVersionsRequest::default(), 0).await.is_ok(), start.elapsed().as_millis() / 100) });
    }
    let mut outcomes = attempts.join_all().await;
    outcomes.sort_unstable();
    assert_eq!(outcomes, [(false, 10), (false, 10), (true, 0), (true, 0), (true, 5), (true, 10)]);
    assert_eq!(server.broker().node.metrics.connections_refused.get(), 2);
}

/// The quota is so small that any request exceeds it, however fast the machine is.
#[tokio::test]
async fn request_time_is_charged_for_every_kind_of_request_and_its_throttle_is_one_window_at_most() {
    let os = Os::in_memory();
    let (server, mut admin) = door::broker(&os, &[]).await;
    door::create(&mut admin, "t", 1, &[]).await;
    for id in ["metadata", "produce", "fetch"] {
        set(&mut admin, &[("client-id", Some(id))], QuotaKind::RequestTime, Some(1e-9)).await;
    }
    let throttled = async |id| {
        let mut client = door::connect(&server, &os).await.with_client_id(id);
        // Produce and Fetch are timed from a connection's second request on, and Produce is charged with the next response.
        for _ in 0..100 {
            let throttle = match id {
                "produce" => client.call(&produce(10), 9).await.unwrap().throttle_time_ms,
                "fetch" => client.call(&requests::fetch("t", 0, 1000), 12).await.unwrap().throttle_time_ms,
                _ => client.call(&MetadataRequest::default(), 9).await.unwrap().throttle_time_ms,
            };
            if throttle > 0 {
                return throttle;
            }
        }
        0
    };
    assert_eq!(
        [throttled("metadata").await, throttled("produce").await, throttled("fetch").await, throttled("free").await],
        [1000, 1000, 1000, 0]
    );
    server.shutdown(Duration::from_secs(10)).await;
}
