//! The client against a three-node cluster in this process. `MILENA_TEST_RECORDS` scales the failover test up.

use std::time::Duration;

use milena_client::{ProducerRecord, TopicPartition};
use milena_protocol::{AnyRequest, ApiKey};
use milena_testkit::TestCluster;
use tokio::sync::watch;

use crate::fixture::{consumer, numbers, producer, take, within};
use crate::proxy::{Action, Proxy};

const PARTITIONS: i64 = 3;
const QUICK_FAILOVER: &[(&str, &str)] =
    &[("broker.heartbeat.interval.ms", "200"), ("broker.session.timeout.ms", "2000"), ("group.initial.rebalance.delay.ms", "0")];

/// Sends record `n` to partition `n % 3`. It stays within `allowed`, so that it cannot finish between two faults.
async fn produce(address: &str, records: i64, mut allowed: watch::Receiver<i64>, sent: &watch::Sender<i64>) {
    let producer = producer(address, &[("batch.size", "2000"), ("buffer.memory", "40000")]);
    for number in 0..records {
        if number % 100 == 0 {
            sent.send_replace(number);
            allowed.wait_for(|allowed| number < *allowed).await.unwrap();
        }
        producer.send(ProducerRecord::new("t").partition((number % PARTITIONS) as i32).value(&number.to_string())).await.unwrap();
    }
    producer.close().await.unwrap();
}

/// Record `n` must be at offset `n / 3` of its partition, and be returned once, which rules out loss, duplication and reordering.
async fn verify(address: &str, records: i64) {
    let mut consumer = consumer(address, &[("group.id", "g"), ("auto.commit.interval.ms", "200"), ("heartbeat.interval.ms", "200")]);
    consumer.subscribe(["t"]).unwrap();
    let mut next = [0; PARTITIONS as usize];
    while next.iter().sum::<i64>() < records {
        let batch = consumer.poll(Duration::from_secs(60)).await.unwrap();
        assert!(!batch.is_empty(), "no records after offsets {next:?}");
        for (record, number) in batch.iter().zip(numbers(&batch)) {
            let offset = &mut next[record.partition() as usize];
            assert_eq!((record.offset(), number), (*offset, *offset * PARTITIONS + i64::from(record.partition())));
            *offset += 1;
        }
    }
    assert_eq!(consumer.end_offsets(&consumer.assignment()).await.unwrap().into_values().collect::<Vec<_>>(), next);
    consumer.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_arrive_once_and_in_order_through_leader_kills_and_cut_connections() {
    let records: i64 = std::env::var("MILENA_TEST_RECORDS").map_or(30_000, |count| count.parse().unwrap());
    let kills = (records / 500_000).max(2);
    let mut cluster = TestCluster::builder().combined(3).options(QUICK_FAILOVER).loopback().start().await;
    cluster.create_topic("t", PARTITIONS as i32, 3, &[("min.insync.replicas", "2")]).await;
    let (proxy, mut random) = (Proxy::start(&cluster.bootstrap()), fastrand::Rng::with_seed(1));
    proxy.on_request(move |request| match request.key() {
        ApiKey::Produce | ApiKey::Fetch if random.u8(..100) == 0 => Action::LoseResponse,
        _ => Action::Forward,
    });
    let (allowed, sent) = (watch::Sender::new(0), watch::Sender::new(0));
    let faults = async {
        let round = records / kills;
        for kill in 0..kills {
            let partition = (kill % PARTITIONS) as i32;
            let leader = cluster.wait_for_leader("t", partition).await;
            allowed.send_replace((kill + 1) * round);
            let reach = async |thirds: i64| drop(sent.subscribe().wait_for(|sent| *sent >= kill * round + round * thirds / 3).await);
            reach(1).await;
            cluster.kill(leader).await;
            reach(2).await;
            proxy.cut_connections();
            cluster.restart(leader).await;
            for partition in 0..PARTITIONS as i32 {
                cluster.wait_for_isr("t", partition, &[1, 2, 3]).await;
            }
        }
        allowed.send_replace(records);
    };
    tokio::join!(produce(&proxy.address, records, allowed.subscribe(), &sent), verify(&proxy.address, records), faults);
    assert!(!proxy.seen(ApiKey::OffsetForLeaderEpoch).is_empty(), "the consumer checks each new leader for truncation");
}

#[tokio::test]
async fn a_consumer_reads_from_the_follower_in_its_rack() {
    let selector = [("replica.selector.class", "org.apache.kafka.common.replica.RackAwareReplicaSelector")];
    let racks =
        |builder: milena_testkit::cluster::ClusterBuilder, id: i32| builder.node_options(id, &[("broker.rack", &format!("rack-{id}"))]);
    let cluster = (1..=3).fold(TestCluster::builder().combined(3).options(&selector).loopback(), racks).start().await;
    cluster.create_topic("t", 1, 3, &[]).await;
    let follower = cluster.wait_for_leader("t", 0).await % 3 + 1;
    let (producer, proxy) = (producer(&cluster.bootstrap(), &[]), Proxy::start(&cluster.bootstrap()));
    within(producer.send(ProducerRecord::new("t").value("0")).await.unwrap()).await.unwrap();
    let mut consumer = consumer(&proxy.address, &[("client.rack", &format!("rack-{follower}"))]);
    consumer.assign([TopicPartition::new("t", 0)]).unwrap();
    assert_eq!(numbers(&take(&mut consumer, 1).await), [0]);
    let last_fetch = proxy.seen(ApiKey::Fetch).pop().unwrap();
    assert!(matches!(last_fetch.request, AnyRequest::Fetch(fetch) if fetch.rack_id.ends_with(&follower.to_string())));
    assert!(proxy.address.split(',').nth(follower as usize - 1).unwrap().ends_with(&format!(":{}", last_fetch.port)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rack_aware_producer_writes_to_the_leaders_in_its_rack_if_there_are_any() {
    let mut builder = TestCluster::builder().combined(3).loopback();
    for (id, rack) in [(1, "a"), (2, "b"), (3, "c")] {
        builder = builder.node_options(id, &[("broker.rack", rack)]);
    }
    let cluster = builder.start().await;
    cluster.create_topic("t", 6, 3, &[]).await;
    let mut leaders = Vec::new();
    for partition in 0..6 {
        leaders.push(cluster.wait_for_leader("t", partition).await);
    }
    for (rack, expected) in [("b", vec![2]), ("elsewhere", vec![1, 2, 3])] {
        let options = [("client.rack", rack), ("partitioner.rack.aware", "true"), ("batch.size", "100"), ("linger.ms", "0")];
        let producer = producer(&cluster.bootstrap(), &options);
        let mut used = std::collections::BTreeSet::new();
        for _ in 0..100 {
            let delivery = producer.send(ProducerRecord::new("t").value(&"x".repeat(200))).await.unwrap();
            used.insert(leaders[delivery.await.unwrap().partition as usize]);
        }
        assert_eq!(Vec::from_iter(used), expected, "{rack}");
    }
}
