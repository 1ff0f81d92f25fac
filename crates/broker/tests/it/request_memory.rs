//! Large requests that wait for memory, and what other clients notice of them.

use std::sync::Arc;
use std::time::Duration;

use milena_broker::server::Server;
use milena_os::Os;
use milena_os::net::Net;
use milena_protocol::Encoder;
use milena_protocol::messages::fetch_request::FetchRequest;
use milena_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use milena_protocol::messages::join_group_request::JoinGroupRequest;
use milena_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use milena_protocol::messages::produce_request::ProduceRequest;
use milena_protocol::messages::request_header::RequestHeader;
use milena_testkit::{Client, batches, requests};
use tokio::task::JoinSet;

use crate::door::{broker, connect, create, produce};

const LARGEST: usize = 1 << 20;
/// Two requests of the largest size are granted at a time, because the largest grant does not count.
const LITTLE_MEMORY: [(&str, &str); 2] = [("milena.request.memory.bytes", "1048580"), ("socket.request.max.bytes", "1048576")];

async fn start() -> (Os, Server, Client) {
    let os = Os { net: Net::memory(0), ..Os::simulated(5) };
    let (server, mut client) = broker(&os, &LITTLE_MEMORY).await;
    create(&mut client, "orders", 1, &[]).await;
    (os, server, client)
}

/// The first bytes of a produce request of the largest size.
fn head_of_largest() -> Vec<u8> {
    let mut head = vec![0; 20_000];
    head[..4].copy_from_slice(&i32::try_from(LARGEST).unwrap().to_be_bytes());
    head
}

/// Starts a request of the largest size, and sends `bytes_per_second` of it for up to a minute. Returns whether the connection lasted.
async fn upload(uploads: &mut JoinSet<bool>, (os, server): (&Os, &Server), bytes_per_second: usize) {
    let client = connect(server, os).await;
    client.send_bytes(&head_of_largest()).await.unwrap();
    let clock = os.clock.clone();
    uploads.spawn(async move {
        for _ in 0..60.min((LARGEST - 30_000) / bytes_per_second) {
            clock.sleep(Duration::from_secs(1)).await;
            if client.send_bytes(&vec![0; bytes_per_second]).await.is_err() {
                return false;
            }
        }
        true
    });
    os.clock.sleep(Duration::from_millis(1)).await;
}

fn large() -> ProduceRequest {
    requests::produce("orders", batches::of_values(0, &[&vec![7; 900_000]]))
}

async fn time(os: &Os, work: impl Future<Output = ()>) -> Duration {
    let began = os.clock.monotonic();
    work.await;
    os.clock.monotonic() - began
}

async fn produce_large(client: &mut Client) {
    assert_eq!(client.call(&large(), 9).await.unwrap().responses[0].partition_responses[0].error_code, 0);
}

#[tokio::test(start_paused = true)]
async fn one_slow_upload_delays_nobody_and_keeps_its_connection() {
    let (os, server, _) = start().await;
    let mut uploads = JoinSet::new();
    upload(&mut uploads, (&os, &server), 100).await;
    let mut producers = JoinSet::new();
    for _ in 0..20 {
        let mut client = connect(&server, &os).await;
        producers.spawn(async move { produce_large(&mut client).await });
    }
    assert!(time(&os, async { drop(producers.join_all().await) }).await < Duration::from_secs(1));
    assert_eq!(uploads.join_all().await, [true]);
    assert_eq!(server.broker().node.metrics.request_memory_disconnects.get(), 0);
    server.shutdown(Duration::from_secs(10)).await;
}

/// Sends `bytes` over a link with `rate` bytes a second.
async fn send_slowly(os: &Os, client: &Client, bytes: &[u8], rate: usize) -> bool {
    for part in bytes.chunks(rate / 4) {
        if client.send_bytes(part).await.is_err() {
            return false;
        }
        os.clock.sleep(Duration::from_millis(250)).await;
    }
    true
}

#[tokio::test(start_paused = true)]
async fn uploads_that_make_progress_give_way_only_after_others_have_waited_for_ten_minutes() {
    let (os, server, _) = start().await;
    let mut uploads = JoinSet::new();
    for _ in 0..2 {
        let (os, uploader) = (os.clone(), connect(&server, &os).await);
        uploader.send_bytes(&head_of_largest()).await.unwrap();
        uploads.spawn(async move { send_slowly(&os, &uploader, &[0; 8000], 4).await });
    }
    os.clock.sleep(Duration::from_secs(900)).await;
    assert_eq!(server.broker().node.metrics.request_memory_disconnects.get(), 0, "nothing waits");
    let mut client = connect(&server, &os).await;
    let waited = time(&os, produce_large(&mut client)).await;
    assert!((570..=630).contains(&waited.as_secs()), "{waited:?}");
    let disconnected = uploads.join_all().await.into_iter().filter(|lasted| !lasted).count();
    assert!(disconnected > 0);
    assert_eq!(server.broker().node.metrics.request_memory_disconnects.get(), disconnected as u64);
    server.shutdown(Duration::from_secs(10)).await;
}

fn frame_of(request: &ProduceRequest) -> Vec<u8> {
    let mut encoder = Encoder::default();
    RequestHeader { request_api_key: 0, request_api_version: 9, ..Default::default() }.encode(&mut encoder, 2).unwrap();
    request.encode(&mut encoder, 9).unwrap();
    [&i32::try_from(encoder.buf.len()).unwrap().to_be_bytes()[..], &encoder.buf].concat()
}

/// Remote producers with requests of one size on links of one speed. As clients do, each reconnects and retries after a minute.
#[derive(Debug, Clone, Copy)]
struct Remote {
    producers: usize,
    bytes: usize,
    rate: usize,
}

impl Remote {
    /// The tasks end when their request is acknowledged.
    fn start(self, os: &Os, server: &Arc<Server>) -> JoinSet<()> {
        let request = requests::produce("orders", batches::of_values(0, &[&vec![7; self.bytes]]));
        let frame = Arc::new(frame_of(&request));
        let producer = |_| {
            let (os, server, frame) = (os.clone(), Arc::clone(server), Arc::clone(&frame));
            async move {
                loop {
                    let client = connect(&server, &os).await;
                    let attempt = async { send_slowly(&os, &client, &frame, self.rate).await && client.receive_frame().await.is_ok() };
                    if tokio::time::timeout(Duration::from_secs(60), attempt).await == Ok(true) {
                        return;
                    }
                }
            }
        };
        (0..self.producers).map(producer).collect()
    }
}

/// The memory holds about half of each crowd. Uploads take 8 to 39 s, and begin together.
#[tokio::test(start_paused = true)]
async fn slow_links_all_finish_and_delay_no_small_request_of_a_fast_client() {
    let crowds = [
        Remote { producers: 5, bytes: 940_000, rate: 24_000 },
        Remote { producers: 8, bytes: 940_000, rate: 125_000 },
        Remote { producers: 12, bytes: 200_000, rate: 10_000 },
        Remote { producers: 50, bytes: 50_000, rate: 5000 },
    ];
    for remote in crowds {
        let (os, server, mut client) = start().await;
        let server = Arc::new(server);
        let mut uploads = remote.start(&os, &server);
        let began = os.clock.monotonic();
        let mut sizes = [17_000, 48_000, 130_000, 262_000].into_iter().cycle();
        while !uploads.is_empty() {
            os.clock.sleep(Duration::from_secs(2)).await;
            let batch = batches::of_values(0, &[&vec![7; sizes.next().unwrap()]]);
            let waited = time(&os, async { _ = produce(&mut client, "orders", batch).await }).await;
            assert!(waited < Duration::from_millis(20), "{remote:?}: a small request waited for {waited:?}");
            assert!(os.clock.monotonic() - began < Duration::from_secs(300), "{remote:?}: {} uploads starve", uploads.len());
            while uploads.try_join_next().map(Result::unwrap).is_some() {}
        }
        let metrics = &server.broker().node.metrics;
        assert!(metrics.request_memory_waits.get() > 0, "{remote:?} fit into the memory");
        assert_eq!(metrics.request_memory_disconnects.get(), 0, "{remote:?}");
    }
}

/// Each upload takes 20 s, so the last one waits for much longer than a queue may stand still.
#[tokio::test(start_paused = true)]
async fn nobody_is_disconnected_while_the_queue_advances() {
    let (os, server, mut client) = start().await;
    let mut uploads = JoinSet::new();
    for _ in 0..2 {
        upload(&mut uploads, (&os, &server), 50_000).await;
    }
    for _ in 0..6 {
        let waiter = connect(&server, &os).await;
        let clock = os.clock.clone();
        let metrics = Arc::clone(&server.broker().node.metrics);
        let turn = Duration::from_secs(20) * u32::try_from(uploads.len() / 2).unwrap();
        waiter.send_bytes(&head_of_largest()).await.unwrap();
        uploads.spawn(async move {
            clock.sleep(turn).await;
            for _ in 0..20 {
                clock.sleep(Duration::from_secs(1)).await;
                waiter.send_bytes(&[0; 50_000]).await.unwrap();
            }
            metrics.request_memory_disconnects.get() == 0
        });
    }
    os.clock.sleep(Duration::from_millis(10)).await;
    assert!(time(&os, produce_large(&mut client)).await > Duration::from_secs(70));
    assert_eq!(uploads.join_all().await, [true; 8]);
    assert_eq!(server.broker().node.metrics.request_memory_disconnects.get(), 0);
    server.shutdown(Duration::from_secs(10)).await;
}

#[tokio::test(start_paused = true)]
async fn small_requests_and_other_apis_do_not_wait_behind_producers() {
    let (os, server, mut client) = start().await;
    let mut uploads = JoinSet::new();
    for _ in 0..8 {
        upload(&mut uploads, (&os, &server), 50_000).await;
    }
    let topic = |number| MetadataRequestTopic { name: Some(format!("{number:0100}")), ..Default::default() };
    let metadata = MetadataRequest { topics: Some((0..2000).map(topic).collect()), allow_auto_topic_creation: false, ..Default::default() };
    let requests = async {
        produce(&mut client, "orders", batches::of_values(0, &[&[7; 16_000]])).await;
        assert_eq!(client.call(&metadata, 9).await.unwrap().topics.len(), 2000);
    };
    assert!(time(&os, requests).await < Duration::from_millis(100));
    // The reply to an earlier request does not wait with a later one.
    let pipelined = async {
        client.send(&FetchRequest { max_wait_ms: 500, ..requests::fetch("orders", 1, 1000) }, 12).await.unwrap();
        client.send_bytes(&head_of_largest()).await.unwrap();
        client.receive::<FetchRequest>(12).await.unwrap();
    };
    assert_eq!(time(&os, pipelined).await, Duration::from_millis(500));
    drop((uploads, client));
    os.clock.sleep(Duration::from_secs(1)).await;
    assert_eq!(server.broker().node.admission.held(), 0);
    server.shutdown(Duration::from_secs(10)).await;
}

/// A JoinGroup keeps its grant while it waits for the other members. A large fetch passes it, and another JoinGroup cannot.
#[tokio::test(start_paused = true)]
async fn a_waiter_is_disconnected_once_its_queue_has_stood_still() {
    let os = Os { net: Net::memory(0), ..Os::simulated(5) };
    let (server, mut client) = broker(&os, &[&LITTLE_MEMORY[..], &[("group.initial.rebalance.delay.ms", "100000")]].concat()).await;
    let find = FindCoordinatorRequest { key: "g".to_owned(), ..Default::default() };
    assert_eq!(client.call(&find, 3).await.unwrap().error_code, 0);
    let mut join = JoinGroupRequest { rebalance_timeout_ms: 300_000, ..crate::groups::joining("") };
    join.protocols[0].metadata = vec![0; 300_000].into();
    client.send(&join, 3).await.unwrap();
    let mut member = connect(&server, &os).await;
    join.protocols[0].metadata = vec![0; 250_000].into();
    member.send(&join, 3).await.unwrap();
    os.clock.sleep(Duration::from_secs(1)).await;
    let mut consumer = connect(&server, &os).await;
    let mut fetch = requests::fetch("absent", 0, 1000);
    fetch.topics[0].partitions = vec![fetch.topics[0].partitions[0].clone(); 1500];
    assert!(time(&os, async { drop(consumer.call(&fetch, 12).await.unwrap()) }).await < Duration::from_secs(1));
    let waiter = connect(&server, &os).await;
    let mut head = head_of_largest();
    head[5] = 11;
    waiter.send_bytes(&head).await.unwrap();
    assert_eq!(time(&os, async { drop(waiter.closed().await) }).await.as_secs(), 30);
    assert_eq!(server.broker().node.metrics.request_memory_disconnects.get(), 1);
    server.shutdown(Duration::from_secs(10)).await;
}
