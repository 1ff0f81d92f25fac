//! The table's bounds, what it keeps when it is full, and its rates.

use std::net::Ipv4Addr;

use milena_engine::types::Timestamp;
use milena_protocol::api::ApiKey;
use milena_reports::clients::Client;

use super::*;

fn at(seconds: u32) -> Monotonic {
    Monotonic(Duration::from_secs(seconds.into()))
}

fn topic(number: u32) -> TopicId {
    TopicId(u128::from(number).to_be_bytes())
}

fn request(table: &ClientTable, connection: &mut Activity, seconds: u32, client_id: &str, key: ApiKey) {
    let sender = Sender { user: "shop", client_id: client_id.as_bytes(), address: Ipv4Addr::LOCALHOST.into(), software: None };
    connection.on_request(table, at(seconds), key.into(), sender);
}

fn produce(table: &ClientTable, connection: &mut Activity, seconds: u32, client_id: &str, topics: std::ops::Range<u32>) {
    request(table, connection, seconds, client_id, ApiKey::Produce);
    connection.on_produced(1000);
    topics.for_each(|number| connection.on_topic(table, topic(number), Access::Write));
}

fn list(table: &ClientTable, seconds: u32) -> BrokerClients {
    let now = Now { wall: Timestamp(i64::from(seconds) * 1000), monotonic: at(seconds) };
    table.list(now, BrokerId(1), None, |id| Some(u128::from_be_bytes(id.0).to_string()))
}

fn find<'a>(listed: &'a BrokerClients, client_id: &str) -> Option<&'a Client> {
    listed.clients.iter().find(|client| client.client_id == client_id)
}

#[test]
fn a_follower_that_probes_is_not_listed_but_a_client_cannot_hide_behind_its_id() {
    let table = ClientTable::new(at(0));
    let mut connection = Activity::default();
    request(&table, &mut connection, 1, "replica-fetcher", ApiKey::ApiVersions);
    assert!(list(&table, 1).clients.is_empty());
    request(&table, &mut connection, 1, "replica-fetcher", ApiKey::Produce);
    assert!(find(&list(&table, 1), "replica-fetcher").is_some());
}

#[test]
fn a_flood_of_client_ids_stays_within_the_bound_and_displaces_no_busy_client() {
    let table = ClientTable::new(at(0));
    let mut nightly = Activity::default();
    (0..200).for_each(|_| produce(&table, &mut nightly, 1, "nightly", 1..2));
    drop(nightly);
    let mut busy = Activity::default();
    let mut idle = Activity::default();
    request(&table, &mut idle, 1, "idle", ApiKey::Metadata);
    let padding = "x".repeat(300);
    let allocated = allocation_counter::measure(|| {
        for number in 0..100_000 {
            let seconds = 100 + number / 1000;
            produce(&table, &mut Activity::default(), seconds, &format!("{number}-{padding}"), 0..10);
            if number % 500 == 0 {
                produce(&table, &mut busy, seconds, "busy", 0..1);
            }
        }
    });
    assert!(allocated.bytes_max < 10 << 20, "{allocated:?}");
    let listed = list(&table, 200);
    assert!(listed.clients.len() <= MAX_CLIENTS && table.lock().topics <= MAX_TOPICS);
    assert_eq!(listed.clients.len() as u64 + listed.coverage.dropped_clients, 100_003);
    assert_eq!(["nightly", "busy", "idle"].map(|id| find(&listed, id).map(|client| client.requests)), [Some(200), Some(200), Some(1)]);
    assert_eq!(find(&listed, "nightly").map(|client| (client.connections, client.written["1"])), Some((0, 1000)));
}

#[test]
fn a_client_that_becomes_busy_enters_a_table_full_of_connected_ones() {
    let table = ClientTable::new(at(0));
    let mut late = Activity::default();
    request(&table, &mut late, 0, "late", ApiKey::Metadata);
    let mut connected: Vec<Activity> = (0..2 * MAX_CLIENTS).map(|_| Activity::default()).collect();
    for (number, connection) in connected.iter_mut().enumerate() {
        request(&table, connection, 1, &number.to_string(), ApiKey::Metadata);
    }
    assert_eq!(find(&list(&table, 1), "late"), None);
    produce(&table, &mut late, 2, "late", 0..1);
    produce(&table, &mut late, 12, "late", 0..1);
    assert_eq!(find(&list(&table, 12), "late").map(|client| (client.requests, client.connections, client.written.len())), Some((3, 1, 1)));
}

#[test]
fn a_client_with_too_many_topics_is_reported_and_gives_up_stale_ones() {
    let table = ClientTable::new(at(0));
    let mut mirror = Activity::default();
    produce(&table, &mut mirror, 0, "mirror", 0..1200);
    let listed = list(&table, 1);
    assert_eq!((listed.clients[0].written.len(), listed.coverage.clients_with_more_topics), (MAX_TOPICS_OF_CLIENT, 1));
    assert_eq!(allocation_counter::measure(|| produce(&table, &mut mirror, 1, "mirror", 0..1200)).count_total, 0);
    produce(&table, &mut mirror, 4000, "mirror", 2000..2002);
    assert_eq!((list(&table, 4000).clients[0].written.len(), table.lock().topics), (2, 2));
}

#[test]
fn rates_cover_the_last_seconds_and_name_the_main_request() {
    let table = ClientTable::new(at(0));
    let mut connection = Activity::default();
    for seconds in 0..45 {
        (0..3).for_each(|_| request(&table, &mut connection, seconds, "chatty", ApiKey::Metadata));
        produce(&table, &mut connection, seconds, "chatty", 0..1);
        connection.on_throttled(at(seconds), Duration::from_millis(250));
    }
    let client = &list(&table, 45).clients[0];
    assert_eq!([client.requests_per_second, client.produced_bytes_per_second, client.throttle_ms_per_second], [4.0, 1000.0, 250.0]);
    assert_eq!(client.main_request, "Metadata");
    let client = &list(&table, 60).clients[0];
    assert_eq!((client.requests_per_second, client.requests, client.last_seen_ms), (0.0, 180, 44_000));
}
