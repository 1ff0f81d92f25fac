use milena_broker::server;
use milena_engine::types::Waiter;
use milena_os::Os;
use milena_os::net::Net;
use milena_protocol::messages::fetch_request::FetchRequest;
use milena_protocol::messages::produce_request::ProduceRequest;
use milena_storage::maintenance::fixture::{append, first_of};
use milena_testkit::broker::config;
use milena_testkit::{Client, batches, requests};

use super::*;

/// The records that it has sent are answered yet, behind what it did not take in time. That goes on where it was cut, or the client would take its
/// second beginning for records.
#[tokio::test(start_paused = true)]
async fn a_reply_that_a_stop_cuts_goes_on_where_it_was() {
    let os = Os { net: Net::memory(0), ..Os::simulated(5) };
    let server = server::start(config(&[]), os.clone()).await.expect("starts");
    let partition = first_of(&server.broker().replicas, "orders").await;
    let broker = Arc::clone(server.broker());
    let mut client = Client::connect(&os.net, server.addresses()[0]).await.expect("connects");
    let value: Vec<u8> = (0..300_000_u32).map(|n| n.to_le_bytes()[0] ^ n.to_le_bytes()[1]).collect();
    client.call(&requests::produce("orders", batches::of_values(1000, &[&value])), 9).await.expect("answered");
    // Somebody has the append turn, so that the next record waits.
    let mut turns = Turns::of_client(&broker.replicas);
    append(&broker.node, &partition, Waiter(u64::MAX), 5, &mut turns);
    client.send(&requests::fetch("orders", 0, 1 << 20), 12).await.expect("sent");
    client.send(&requests::produce("orders", batches::of_values(1000, &[b"x"])), 9).await.expect("sent");
    client.stream().readable().await.expect("the reply has begun");

    let slowly = async {
        os.clock.sleep(LAST_WORDS_MAX * 3 / 2).await;
        turns.perform(&[], &broker.replicas);
        let fetched = client.receive::<FetchRequest>(12).await.expect("whole");
        let records = batches::read(&fetched.responses[0].partitions[0].records).expect("sound batches");
        assert!(records[0].value.as_deref() == Some(&*value), "as it was produced");
        let answer = client.receive::<ProduceRequest>(9).await.expect("answered");
        assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
        client.closed().await.expect("nothing else");
    };
    tokio::join!(server.shutdown(Duration::from_secs(10)), slowly);
}
