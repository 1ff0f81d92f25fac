//! The limits of one listener, stalled logins at a limit, and the salts of unknown users, in virtual time.

use std::time::Duration;

use milena_os::Os;
use milena_protocol::messages::api_versions_request::ApiVersionsRequest;
use milena_protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use milena_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest};
use milena_testkit::{Client, TestBroker};
use tokio::time::Instant;

use super::listener;
use super::wire::{ANN, after_handshake, authenticate, logged_in, start, upsert, upsertion};
use crate::pause;

const LIMIT: &str = "listener.name.client.max.connections";

async fn is_served(client: &mut Client) -> bool {
    client.call(&ApiVersionsRequest::default(), 0).await.is_ok()
}

/// Sets an option of a broker resource, and returns the error code.
async fn set(client: &mut Client, resource: &str, name: &str, value: &str) -> i16 {
    let configs = vec![AlterableConfig { name: name.to_owned(), value: Some(value.to_owned()), ..Default::default() }];
    let resources = vec![AlterConfigsResource { resource_type: 4, resource_name: resource.to_owned(), configs, ..Default::default() }];
    client.call_newest(&IncrementalAlterConfigsRequest { resources, ..Default::default() }).await.unwrap().responses[0].error_code
}

#[tokio::test(start_paused = true)]
async fn a_listener_serves_as_many_connections_as_its_limit() {
    let broker = start(&[(LIMIT, "3"), ("listener.name.other.max.connections", "1")]).await;
    let mut clients = vec![logged_in(&broker).await, logged_in(&broker).await, logged_in(&broker).await];
    pause(Duration::from_secs(2)).await;
    assert!(!is_served(&mut broker.client().await).await, "authenticated connections keep their slots");
    assert_eq!(set(&mut clients[0], "", LIMIT, "4").await, 0);
    clients.push(logged_in(&broker).await);
    assert!(!is_served(&mut broker.client().await).await);
    clients.pop();
    pause(Duration::from_millis(10)).await;
    assert!(is_served(&mut broker.client().await).await);
}

#[tokio::test(start_paused = true)]
async fn a_listener_accepts_connections_at_its_rate() {
    let broker = start(&[("listener.name.client.max.connection.creation.rate", "2")]).await;
    pause(Duration::from_secs(10)).await;
    let began = Instant::now();
    for _ in 0..6 {
        assert!(is_served(&mut broker.client().await).await);
    }
    assert_eq!(began.elapsed().as_secs(), 2, "two at once, and the others half a second apart");
}

#[tokio::test(start_paused = true)]
async fn a_stalled_login_loses_its_slot_to_a_new_connection() {
    for limit in [LIMIT, "max.connections"] {
        let broker = start(&[(limit, "3")]).await;
        let mut first = logged_in(&broker).await;
        let (silent, halfway) = (broker.client().await, after_handshake(&broker, "PLAIN").await);
        assert!(!is_served(&mut broker.client().await).await, "a login that has just begun is left alone");
        pause(Duration::from_secs(1)).await;
        let (began, _others) = (Instant::now(), [logged_in(&broker).await, logged_in(&broker).await]);
        silent.closed().await.unwrap();
        halfway.closed().await.unwrap();
        assert!(began.elapsed() < Duration::from_secs(1) && is_served(&mut first).await, "{limit}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_login_that_makes_progress_keeps_its_slot() {
    let broker = start(&[(LIMIT, "1")]).await;
    let mut slow = broker.client().await;
    for _ in 0..3 {
        assert!(is_served(&mut slow).await);
        pause(Duration::from_millis(700)).await;
        assert!(!is_served(&mut broker.client().await).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_above_the_limit_of_its_address_evicts_nothing() {
    for limit in [LIMIT, "max.connections"] {
        let broker = start(&[(limit, "1"), ("max.connections.per.ip", "1")]).await;
        let mut stalled = after_handshake(&broker, "PLAIN").await;
        pause(Duration::from_secs(2)).await;
        assert!(!is_served(&mut broker.client().await).await, "{limit}");
        assert_eq!(authenticate(&mut stalled, ANN).await.error_code, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_of_another_listener_does_not_evict_from_the_inter_broker_listener() {
    let broker = start(&[
        ("listeners", "OTHER://127.0.0.1:9092,CLIENT://127.0.0.1:9093"),
        ("listener.security.protocol.map", "OTHER:PLAINTEXT,CLIENT:SASL_PLAINTEXT"),
        ("max.connections", "1"),
    ])
    .await;
    let connect = async |port| Client::connect(&broker.os().net, ([127, 0, 0, 1], port).into()).await.unwrap();
    let mut silent = connect(9093).await;
    pause(Duration::from_secs(2)).await;
    assert!(!is_served(&mut connect(9092).await).await);
    assert!(is_served(&mut silent).await);
}

#[tokio::test(start_paused = true)]
async fn stalled_frames_lose_their_memory_to_a_large_login() {
    let password = "p".repeat(400_000);
    let users = format!("org.apache.kafka.common.security.plain.PlainLoginModule required user_ann=ann-secret user_big={password};");
    let broker = start(&[("listener.name.client.plain.sasl.jaas.config", &users)]).await;
    let (mut small, mut stalled, began) = (after_handshake(&broker, "PLAIN").await, Vec::new(), Instant::now());
    for _ in 0..66 {
        let client = broker.client().await;
        client.send_bytes(&(512_i32 << 10).to_be_bytes()).await.unwrap();
        stalled.push(client);
        pause(Duration::from_millis(1)).await;
    }
    let response = authenticate(&mut after_handshake(&broker, "PLAIN").await, format!("\0big\0{password}").as_bytes()).await;
    assert_eq!((response.error_code, authenticate(&mut small, ANN).await.error_code), (0, 0));
    stalled[0].closed().await.unwrap();
    assert!(began.elapsed() < Duration::from_secs(1));
    stalled[1].closed().await.unwrap();
    assert!(began.elapsed() > Duration::from_secs(9), "only as many as needed are evicted");
}

#[tokio::test(start_paused = true)]
async fn the_salt_of_an_unknown_user_has_a_hidden_key_that_survives_a_restart() {
    let salt = async |broker: &TestBroker| {
        let response = authenticate(&mut after_handshake(broker, "SCRAM-SHA-256").await, b"n,,n=nobody,r=nonce").await;
        String::from_utf8_lossy(&response.auth_bytes).split(',').nth(1).unwrap().to_owned()
    };
    let (os, options) = (Os::simulated(1), listener("SASL_PLAINTEXT"));
    let broker = TestBroker::start_with(os.clone(), &options).await;
    let from_cluster_id = salt(&broker).await;
    upsert(&broker, vec![upsertion("carol", 4096)]).await;
    let keyed = salt(&broker).await;
    assert!(keyed != from_cluster_id && keyed.len() == from_cluster_id.len());

    let mut client = logged_in(&broker).await;
    let resource = |name: &str| DescribeConfigsResource {
        resource_type: 4,
        resource_name: name.to_owned(),
        configuration_keys: None,
        ..Default::default()
    };
    let request = DescribeConfigsRequest { resources: ["", "1", "scram"].map(resource).into(), ..Default::default() };
    assert!(!format!("{:?}", client.call_newest(&request).await.unwrap()).contains("decoy"));
    assert_ne!(set(&mut client, "scram", "milena.scram.decoy.key", "known").await, 0);
    broker.stop().await;
    assert_eq!(salt(&TestBroker::start_with(os, &options).await).await, keyed);
}
