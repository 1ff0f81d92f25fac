//! A consumer with assigned partitions against a healthy broker.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::time::{Duration, UNIX_EPOCH};

use futures_core::Stream;
use milena_client::{CommittedOffset, ErrorCode, ErrorKind, SeekTo, TopicPartition};
use milena_protocol::{AnyRequest, ApiKey};

use crate::fixture::{Topic, admin, assert_silent, bootstrap, consumer, numbers, producer, take, unique, until, within};
use crate::proxy::Proxy;

#[tokio::test]
async fn seek_moves_the_position_and_discards_buffered_records() {
    let topic = Topic::create(1).await;
    topic.fill(0..300).await;
    let (mut consumer, partition) = (topic.reader(bootstrap(), &[]), &topic.partitions[0]);
    assert_eq!(numbers(&take(&mut consumer, 2).await), [0, 1]);
    assert_eq!(consumer.position(partition).await.unwrap(), 2);
    for (to, expected) in [(SeekTo::Offset(211), 211), (SeekTo::Offset(7), 7), (SeekTo::Beginning, 0)] {
        consumer.seek(partition, to).unwrap();
        assert_eq!(numbers(&take(&mut consumer, 1).await), [expected]);
    }
    consumer.seek(partition, SeekTo::End).unwrap();
    assert_eq!(consumer.position(partition).await.unwrap(), 300);
    topic.fill(300..301).await;
    assert_eq!(numbers(&take(&mut consumer, 1).await), [300]);
}

#[tokio::test]
async fn a_fetch_that_waits_at_the_end_does_not_delay_the_one_after_a_seek() {
    let topic = Topic::create(1).await;
    topic.fill(0..3).await;
    let options = [("fetch.max.wait.ms", "100000"), ("request.timeout.ms", "120000")];
    let (mut consumer, partition) = (topic.reader(bootstrap(), &options), &topic.partitions[0]);
    for _ in 0..3 {
        assert_eq!(numbers(&take(&mut consumer, 3).await), [0, 1, 2]);
        assert_silent(&mut consumer).await;
        consumer.seek(partition, SeekTo::Offset(0)).unwrap();
    }
}

#[tokio::test]
async fn a_paused_partition_resumes_where_it_stopped() {
    let topic = Topic::create(2).await;
    topic.fill(0..100).await;
    let mut consumer = topic.reader(bootstrap(), &[]);
    let paused = [take(&mut consumer, 1).await[0].topic_partition().clone()];
    consumer.pause(&paused).unwrap();
    assert!(take(&mut consumer, 100).await.iter().all(|record| *record.topic_partition() != paused[0]));
    assert_silent(&mut consumer).await;
    consumer.resume(&paused).unwrap();
    assert!(numbers(&take(&mut consumer, 99).await).into_iter().eq(1..100));
}

#[tokio::test]
async fn cancelled_polls_of_every_kind_lose_nothing() {
    let topic = Topic::create(1).await;
    topic.fill(0..3000).await;
    let mut consumer = topic.reader(bootstrap(), &[("max.poll.records", "7"), ("max.partition.fetch.bytes", "1500")]);
    let (mut records, mut cancelled) = (Vec::new(), 0);
    within(async {
        for turn in 0.. {
            let next = async {
                match turn % 3 {
                    0 => consumer.poll(Duration::from_secs(1)).await.unwrap(),
                    1 => vec![consumer.recv().await.unwrap()],
                    _ => vec![poll_fn(|context| Pin::new(&mut consumer).poll_next(context)).await.unwrap().unwrap()],
                }
            };
            tokio::select! {
                biased;
                batch = next => {
                    assert!(batch.len() <= 7);
                    records.extend(batch);
                }
                () = tokio::task::yield_now() => cancelled += 1,
            }
            if records.len() == 3000 {
                break;
            }
        }
    })
    .await;
    assert!(numbers(&records).into_iter().eq(0..3000));
    assert!(cancelled > 0);
}

#[tokio::test]
async fn offsets_are_found_by_time() {
    let (topic, producer) = (Topic::create(1).await, producer(bootstrap(), &[]));
    let now = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let times = [now - 7_200_000, now - 1_800_000, now - 60_000];
    for time in times {
        producer.send(topic.record().timestamp(time)).await.unwrap();
    }
    producer.close().await.unwrap();
    let (consumer, partition) = (consumer(bootstrap(), &[]), &topic.partitions[0]);
    for (time, expected) in [(0, Some((0, times[0]))), (times[0] + 1, Some((1, times[1]))), (now, None)] {
        let found = consumer.offsets_for_times([(partition.clone(), time)]).await.unwrap()[partition];
        assert_eq!(found.map(|found| (found.offset, found.timestamp)), expected);
    }
    for (reset, expected) in [("earliest", 0), ("latest", 3), ("by_duration:PT1H", 1), ("by_duration:PT1S", 3)] {
        assert_eq!(topic.reader(bootstrap(), &[("auto.offset.reset", reset)]).position(partition).await.unwrap(), expected, "{reset}");
    }
}

#[tokio::test]
async fn a_position_out_of_range_is_reset_or_reported() {
    let topic = Topic::create(1).await;
    let partition = &topic.partitions[0];
    topic.fill(0..10).await;
    admin().try_delete_records(&BTreeMap::from([(partition.clone(), 5)])).await.unwrap().all().unwrap();
    let mut resetting = topic.reader(bootstrap(), &[]);
    assert_eq!(resetting.beginning_offsets(&topic.partitions).await.unwrap()[partition], 5);
    resetting.seek(partition, SeekTo::Offset(2)).unwrap();
    assert_eq!(take(&mut resetting, 1).await[0].offset(), 5);

    let mut unstated = milena_client::Consumer::new(milena_client::ConsumerConfig::new(bootstrap())).unwrap();
    unstated.assign(topic.partitions.clone()).unwrap();
    assert_eq!(unstated.position(partition).await.unwrap(), 10);
    unstated.seek(partition, SeekTo::Offset(2)).unwrap();
    assert_eq!(take(&mut unstated, 1).await[0].offset(), 5);
    unstated.seek(partition, SeekTo::Offset(99)).unwrap();
    assert!(tokio::time::timeout(std::time::Duration::from_millis(500), unstated.recv()).await.is_err(), "it repeats nothing");

    let mut strict = topic.reader(bootstrap(), &[("auto.offset.reset", "none")]);
    assert_eq!(within(strict.recv()).await.unwrap_err().kind(), ErrorKind::NoOffset);
    assert_eq!(strict.position(partition).await.unwrap_err().kind(), ErrorKind::NoOffset);
    strict.seek(partition, SeekTo::Offset(2)).unwrap();
    let error = within(strict.recv()).await.unwrap_err();
    assert_eq!((error.kind(), error.code()), (ErrorKind::NoOffset, Some(ErrorCode::OffsetOutOfRange)));
    strict.seek(partition, SeekTo::Offset(9)).unwrap();
    assert_eq!(take(&mut strict, 1).await[0].offset(), 9);
}

#[tokio::test]
async fn the_next_consumer_continues_from_the_latest_commit() {
    let (topic, group) = (Topic::create(1).await, unique("group"));
    let (partition, properties) = (&topic.partitions[0], [("group.id", group.as_str()), ("enable.auto.commit", "false")]);
    topic.fill(0..10).await;
    let mut first = topic.reader(bootstrap(), &properties);
    assert!(first.committed(&topic.partitions).await.unwrap().is_empty());
    let records = take(&mut first, 3).await;
    let delayed = first.commit();
    let offset = CommittedOffset::after(&take(&mut first, 1).await[0]).with_metadata("note");
    first.commit_offsets([(partition.clone(), offset.clone())]).await.unwrap();
    tokio::spawn(delayed).await.unwrap().unwrap();
    assert_eq!(first.committed(&topic.partitions).await.unwrap()[partition], offset);
    assert_eq!(offset.leader_epoch, records[0].leader_epoch());
    take(&mut first, 2).await;
    first.close().await.unwrap();
    assert_eq!(take(&mut topic.reader(bootstrap(), &properties), 1).await[0].offset(), 4);
}

#[tokio::test]
async fn automatic_commits_cover_only_records_that_a_later_poll_has_confirmed() {
    let (topic, group) = (Topic::create(1).await, unique("group"));
    let partition = &topic.partitions[0];
    topic.fill(0..10).await;
    let observer = consumer(bootstrap(), &[("group.id", &group), ("enable.auto.commit", "false")]);
    let committed = async || observer.committed(&topic.partitions).await.unwrap().get(partition).map_or(0, |committed| committed.offset);
    let mut reader = topic.reader(bootstrap(), &[("group.id", &group), ("auto.commit.interval.ms", "10")]);
    take(&mut reader, 1).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(committed().await, 0);
    take(&mut reader, 9).await;
    within(async {
        while committed().await != 10 {
            assert_silent(&mut reader).await;
        }
    })
    .await;
    reader.seek(partition, SeekTo::Offset(6)).unwrap();
    reader.close().await.unwrap();
    assert_eq!(committed().await, 6);
}

#[tokio::test]
async fn fetches_are_incremental_and_stop_while_the_application_lags() {
    let (topic, proxy) = (Topic::create(1).await, Proxy::start(bootstrap()));
    topic.fill(0..2000).await;
    let mut consumer = topic.reader(&proxy.address, &[("fetch.max.bytes", "2000")]);
    until(|| proxy.seen(ApiKey::Fetch).len() >= 2).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(proxy.seen(ApiKey::Fetch).len(), 2);
    assert!(numbers(&take(&mut consumer, 2000).await).into_iter().eq(0..2000));
    let saw = |wanted: fn(i32, usize) -> bool| {
        let fetches = proxy.seen(ApiKey::Fetch);
        fetches.iter().any(|seen| matches!(&seen.request, AnyRequest::Fetch(fetch) if wanted(fetch.session_epoch, fetch.topics.len())))
    };
    until(|| saw(|epoch, topics| epoch > 0 && topics == 0)).await;
    consumer.close().await.unwrap();
    until(|| saw(|epoch, _| epoch == -1)).await;
}

#[tokio::test]
async fn a_recreated_topic_is_read_from_its_start() {
    let topic = Topic::create(1).await;
    topic.fill(0..3).await;
    let mut consumer = topic.reader(bootstrap(), &[("allow.auto.create.topics", "false")]);
    take(&mut consumer, 3).await;
    consumer.pause(&topic.partitions).unwrap();
    admin().try_delete_topics(std::slice::from_ref(&topic.name)).await.unwrap().all().unwrap();
    Topic::create_with(&topic.name, 1, &[]).await.fill(100..110).await;
    consumer.resume(&topic.partitions).unwrap();
    assert!(numbers(&take(&mut consumer, 10).await).into_iter().eq(100..110));
}

#[tokio::test]
async fn the_offset_of_a_deleted_topic_is_not_committed_to_its_successor() {
    for is_paused in [true, false] {
        let (topic, group) = (Topic::create(1).await, unique("group"));
        topic.fill(0..6).await;
        let mut consumer = topic.reader(bootstrap(), &[("group.id", &group), ("allow.auto.create.topics", "false")]);
        take(&mut consumer, 3).await;
        if is_paused {
            consumer.pause(&topic.partitions).unwrap();
        }
        admin().try_delete_topics(std::slice::from_ref(&topic.name)).await.unwrap().all().unwrap();
        Topic::create_with(&topic.name, 1, &[]).await.fill(100..110).await;
        within(consumer.close()).await.unwrap();
        assert!(admin().list_group_offsets(&group).await.unwrap().values().all(|committed| committed.offset == 0), "{is_paused}");
    }
}

#[tokio::test]
async fn misuse_is_refused() {
    let (mut grouped, mut alone) = (consumer(bootstrap(), &[("group.id", "g")]), consumer(bootstrap(), &[]));
    let partition = TopicPartition::new("t", 0);
    assert_eq!(alone.subscribe(["t"]).unwrap_err().kind(), ErrorKind::Config);
    assert_eq!(alone.commit().await.unwrap_err().kind(), ErrorKind::Config);
    assert_eq!(alone.seek(&partition, SeekTo::End).unwrap_err().kind(), ErrorKind::InvalidState);
    assert_eq!(alone.assign([TopicPartition::new("t", -1)]).unwrap_err().kind(), ErrorKind::InvalidArgument);
    assert_eq!(alone.partition_count(&unique("missing")).await.unwrap_err().code(), Some(ErrorCode::UnknownTopicOrPartition));
    for pattern in ["", "(", "a)|(b"] {
        assert_eq!(grouped.subscribe_regex(pattern).unwrap_err().kind(), ErrorKind::InvalidArgument);
    }
    assert_eq!(grouped.subscribe(["\u{feff}t"]).unwrap_err().kind(), ErrorKind::InvalidArgument);
    grouped.subscribe(["t"]).unwrap();
    assert_eq!(grouped.assign([partition]).unwrap_err().kind(), ErrorKind::InvalidState);
    within(grouped.close()).await.unwrap();
}

#[tokio::test]
async fn a_constructed_record_reads_like_a_received_one() {
    let topic = Topic::create(1).await;
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let full = topic.record().key("17").value("paid").with_header("source", "web").header("source", None).with_header("", "");
    let sent = [full, topic.record(), topic.record().key("").value("")].map(|record| record.timestamp(now));
    let producer = crate::fixture::producer(bootstrap(), &[]);
    for record in &sent {
        producer.send_and_wait(record.clone()).await.unwrap();
    }
    for (record, received) in sent.into_iter().zip(topic.read_all().await) {
        let constructed = milena_client::ConsumerRecord::new(record, received.offset());
        assert_eq!(format!("{constructed:?}"), format!("{received:?}"));
        assert_eq!((constructed.timestamp(), constructed.value_bytes()), (received.timestamp(), received.value_bytes()));
        assert!(constructed.headers().eq(received.headers()));
    }
}
