//! Recovering removed records gives exactly the committed ones, wherever the deletion cuts a transaction or a batch.

use milena_admin::removed::{
    self,
    recover::{Target, copy_partition},
};
use milena_client::admin::NewTopic;
use milena_client::{Producer, ProducerConfig, ProducerRecord, TopicPartition};
use milena_testkit::loopback_broker;

use crate::fixture::{admin, create, delete_before, reader, within};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fate {
    Committed,
    Aborted,
    Open,
}

async fn transactional(id: &str) -> Producer {
    let producer = Producer::new(ProducerConfig::new(loopback_broker()).set("transactional.id", id).unwrap()).unwrap();
    producer.init_transactions().await.unwrap();
    producer
}

/// Appends a batch of three large records, so that the log rolls. Returns their offsets.
async fn send(producer: &Producer, topic: &str, number: i64) -> Vec<i64> {
    let (mut deliveries, mut offsets, value) = (Vec::new(), Vec::new(), vec![number as u8; 100_000]);
    for _ in 0..3 {
        let record = ProducerRecord::new(topic).partition(0).timestamp(1000 + number).value(&value).header("h", None);
        deliveries.push(producer.send(record).await.unwrap());
    }
    for delivery in deliveries {
        offsets.push(delivery.await.unwrap().offset.unwrap());
    }
    offsets
}

#[tokio::test(flavor = "multi_thread")]
async fn recovered_records_are_the_committed_ones_below_the_log_start() {
    let (admin, topic) = (admin(), "removed-source");
    create(&admin, NewTopic::new(topic).partitions(1).config("retention.ms", "-1").config("segment.bytes", "1048576")).await;
    let plain = Producer::new(ProducerConfig::new(loopback_broker()).set("batch.size", "400000").unwrap()).unwrap();
    let (commits, aborts, hangs) = (transactional("removed-a").await, transactional("removed-b").await, transactional("removed-c").await);
    let mut written = Vec::new();
    for round in 0..3 {
        [&commits, &aborts].iter().for_each(|producer| producer.begin_transaction().unwrap());
        for (step, (producer, fate)) in
            (0..).zip([(&commits, Fate::Committed), (&aborts, Fate::Aborted), (&plain, Fate::Committed), (&commits, Fate::Committed)])
        {
            let number = round * 10 + step;
            written.extend(send(producer, topic, number).await.into_iter().map(|offset| (offset, number, fate)));
        }
        aborts.abort_transaction().await.unwrap();
        commits.commit_transaction().await.unwrap();
    }
    hangs.begin_transaction().unwrap();
    written.extend(send(&hangs, topic, 99).await.into_iter().map(|offset| (offset, 99, Fate::Open)));

    for cut in [1, 4, 7, 13, 16, 29, written.last().unwrap().0] {
        delete_before(&TopicPartition::new(topic, 0), cut).await;
        let target = format!("removed-below-{cut}");
        create(&admin, NewTopic::new(&target).partitions(1).config("retention.ms", "-1")).await;
        let described = admin.describe_topics(&[topic.to_owned()]).await.unwrap().remove(topic).unwrap().unwrap();
        let holdings = removed::find(&admin, described.id.0, []).await.unwrap();
        assert_eq!(holdings.ranges(0).iter().map(|range| (range.start, range.end)).collect::<Vec<_>>(), [(0, cut)]);
        let copied = within(copy_partition(
            (&admin, &plain),
            (&described, &described.partitions[0]),
            (&holdings, false),
            Target { name: &target, is_tiered: false },
        ))
        .await
        .unwrap();

        let below = |fate: Fate| written.iter().filter(move |(offset, _, its)| *offset < cut && *its == fate);
        assert_eq!((copied.records, copied.undecided), (below(Fate::Committed).count() as u64, below(Fate::Open).count() as u64), "{cut}");
        let mut reader = reader();
        for (offset, (_, number, _)) in (0..).zip(below(Fate::Committed)) {
            let record = reader.read(&TopicPartition::new(&target, 0), offset).await.unwrap().unwrap();
            assert_eq!((record.timestamp(), record.key(), record.value().unwrap()[0]), (1000 + number, None, *number as u8), "{cut}");
            assert_eq!(record.headers().count(), 1);
        }
    }
    hangs.abort_transaction().await.unwrap();
}
