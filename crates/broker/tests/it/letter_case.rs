//! Topics whose names differ only in case. Symbolic links imitate a file system that ignores case, such as a Mac's.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use milena_broker::server::Server;
use milena_os::Os;
use milena_os::disk::Disk;
use milena_protocol::ErrorCode;
use milena_testkit::{Client, batches, requests};

use crate::adopted_directory::fetch;
use crate::door::{broker, create, delete_topic, produce};

async fn start(directory: &Path) -> (Server, Client) {
    broker(&Os { disk: Disk::Real, ..Os::in_memory() }, &[("log.dirs", &directory.to_string_lossy())]).await
}

/// Starts a broker with the topic `orders`, which has one record, on a file system that ignores case.
async fn with_orders(directory: &Path) -> (Server, Client) {
    symlink("meta.properties", directory.join("META.PROPERTIES")).unwrap();
    let (server, mut client) = start(directory).await;
    create(&mut client, "orders", 1, &[]).await;
    symlink("orders-0", directory.join("Orders-0")).unwrap();
    produce(&mut client, "orders", batches::of_values(0, &[b"tea"])).await;
    (server, client)
}

async fn values(client: &mut Client, topic: &str) -> Vec<String> {
    fetch(client, topic, 0, 0).await.into_values().collect()
}

#[tokio::test]
async fn the_second_topic_is_refused_with_both_names() {
    let directory = tempfile::tempdir().unwrap();
    let (server, mut client) = with_orders(directory.path()).await;
    let refused = client.call(&requests::create_topic("Orders", 1, &[]), 7).await.unwrap().topics.remove(0);
    assert_eq!(refused.error_code, ErrorCode::InvalidTopicException.code());
    assert!(refused.error_message.unwrap().contains("`Orders` and topic `orders`"));
    assert_eq!(values(&mut client, "orders").await, ["tea"]);
    server.shutdown(Duration::from_secs(10)).await;
}

#[tokio::test]
async fn the_successor_of_a_held_topic_gets_another_directory() {
    let directory = tempfile::tempdir().unwrap();
    let (server, mut client) = with_orders(directory.path()).await;
    delete_topic(&mut client, "orders").await;
    create(&mut client, "Orders", 1, &[]).await;
    produce(&mut client, "Orders", batches::of_values(0, &[b"TEA"])).await;
    server.shutdown(Duration::from_secs(10)).await;
    let (server, mut client) = start(directory.path()).await;
    let held = crate::undelete::held(&mut client).await;
    crate::undelete::undelete(&mut client, milena_protocol::Uuid(held[0].topic_id), "orders").await;
    assert_eq!([values(&mut client, "orders").await, values(&mut client, "Orders").await], [["tea"], ["TEA"]]);
    server.shutdown(Duration::from_secs(10)).await;
}

/// The topics are created on a file system that tells them apart, as with a controller on Linux.
#[tokio::test]
async fn a_broker_leaves_the_directory_to_the_topic_that_is_stored_in_it() {
    for (first, second) in [("orders", "Orders"), ("Orders", "orders")] {
        let directory = tempfile::tempdir().unwrap();
        let (server, mut client) = start(directory.path()).await;
        create(&mut client, "orders", 1, &[]).await;
        create(&mut client, "Orders", 1, &[]).await;
        produce(&mut client, first, batches::of_values(0, &[b"tea"])).await;
        server.shutdown(Duration::from_secs(10)).await;
        let alias = directory.path().join(format!("{second}-0"));
        Disk::Real.remove_dir_all(&alias).unwrap();
        symlink(format!("{first}-0"), &alias).unwrap();
        symlink("meta.properties", directory.path().join("META.PROPERTIES")).unwrap();

        let (server, mut client) = start(directory.path()).await;
        let response = client.call(&requests::produce(second, batches::of_values(0, &[b"TEA"])), 9).await.unwrap();
        assert_ne!(response.responses[0].partition_responses[0].error_code, 0, "{second}");
        delete_topic(&mut client, second).await;
        assert_eq!(values(&mut client, first).await, ["tea"]);
        server.shutdown(Duration::from_secs(10)).await;
    }
}
