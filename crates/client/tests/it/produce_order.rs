//! Concurrent calls of `send_and_wait` store their records in the order of their first polls.

use std::pin::Pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use milena_client::{ErrorKind, Producer, ProducerConfig, RecordMetadata, Result};
use milena_protocol::ApiKey;

use crate::fixture::{Topic, bootstrap, producer, within};
use crate::proxy::{Action, Proxy};

/// More than a task's budget of 128.
const CALLS: i64 = 300;

async fn poll_once<F: Future>(calls: &mut [Pin<Box<F>>]) {
    std::future::poll_fn(|context| {
        assert!(calls.iter_mut().all(|call| call.as_mut().poll(context).is_pending()));
        Poll::Ready(())
    })
    .await;
}

/// Polls the calls in order once, and then always in reverse.
async fn join_in_reverse<F: Future>(calls: impl Iterator<Item = F>) -> Vec<F::Output> {
    let mut calls = Vec::from_iter(calls.map(Box::pin));
    poll_once(&mut calls).await;
    let mut results = Vec::from_iter(calls.iter().map(|_| None));
    let all = std::future::poll_fn(|context| {
        for (call, result) in calls.iter_mut().zip(&mut results).rev().filter(|(_, result)| result.is_none()) {
            if let Poll::Ready(output) = call.as_mut().poll(context) {
                *result = Some(output);
            }
        }
        if results.iter().all(Option::is_some) { Poll::Ready(()) } else { Poll::Pending }
    });
    within(tokio::task::unconstrained(all)).await;
    results.into_iter().flatten().collect()
}

fn offsets(results: Vec<Result<RecordMetadata>>) -> Vec<i64> {
    results.into_iter().map(|result| result.unwrap().offset.unwrap()).collect()
}

#[tokio::test]
async fn with_a_known_topic() {
    let (topic, producer) = (Topic::create(1).await, producer(bootstrap(), &[]));
    producer.partition_count(&topic.name).await.unwrap();
    let results = join_in_reverse((0..CALLS).map(|_| producer.send_and_wait(topic.record()))).await;
    assert_eq!(offsets(results), Vec::from_iter(0..CALLS));
}

#[tokio::test]
async fn with_a_new_topic_and_any_way_to_choose_the_partition() {
    let custom = Producer::new(ProducerConfig::new(bootstrap()).custom_partitioner(|_| Some(0))).unwrap();
    for producer in [producer(bootstrap(), &[]), custom] {
        let topic = Topic::create(1).await;
        let record = |number| if number % 2 == 0 { topic.record().key("k") } else { topic.record().partition(0) };
        let results = join_in_reverse((0..CALLS).map(|number| producer.send_and_wait(record(number)))).await;
        assert_eq!(offsets(results), Vec::from_iter(0..CALLS));
    }
}

#[tokio::test]
async fn with_a_full_buffer() {
    let (topic, producer) = (Topic::create(1).await, producer(bootstrap(), &[("buffer.memory", "4096"), ("batch.size", "1024")]));
    producer.partition_count(&topic.name).await.unwrap();
    let value = [0; 700];
    let record = |number: i64| topic.record().value(&value[..if number % 3 == 0 { 700 } else { 10 }]);
    let results = join_in_reverse((0..CALLS).map(|number| producer.send_and_wait(record(number)))).await;
    assert_eq!(offsets(results), Vec::from_iter(0..CALLS));
}

#[tokio::test]
async fn a_cancelled_call_and_a_missing_partition_delay_no_other_call() {
    let (topic, producer) = (Topic::create(1).await, producer(bootstrap(), &[]));
    let mut calls = Vec::from([0, 0, 7, 0].map(|partition| Box::pin(producer.send_and_wait(topic.record().partition(partition)))));
    poll_once(&mut calls).await;
    drop(calls.remove(0));
    let (last, missing, first) = (calls.remove(2), calls.remove(1), calls.remove(0));
    tokio::select! {
        result = missing => panic!("{result:?}"),
        (last, first) = within(async { tokio::join!(last, first) }) => assert_eq!(offsets(vec![first, last]), [0, 1]),
    }
}

#[tokio::test]
async fn calls_that_wait_in_line_time_out_together_and_name_the_cause() {
    for (stalled, cause) in [(ApiKey::Metadata, "no metadata"), (ApiKey::Produce, "buffer.memory")] {
        let (topic, proxy) = (Topic::create(1).await, Proxy::start(bootstrap()));
        proxy.on_request(move |request| if request.key() == stalled { Action::Stall } else { Action::Forward });
        let producer = producer(&proxy.address, &[("max.block.ms", "1000"), ("buffer.memory", "1024"), ("batch.size", "1024")]);
        let value = [0; 700];
        if stalled == ApiKey::Produce {
            drop(producer.send(topic.record().value(&value[..])).await.unwrap());
        }
        let began = Instant::now();
        for result in join_in_reverse((0..30).map(|_| producer.send_and_wait(topic.record().value(&value[..])))).await {
            let error = result.unwrap_err();
            assert!(error.kind() == ErrorKind::Timeout && error.to_string().contains(cause), "{error}");
        }
        assert!(began.elapsed() < Duration::from_secs(15));
    }
}

#[tokio::test]
async fn a_call_that_is_no_longer_polled_fails_the_next_one_instead_of_blocking_it() {
    let (topic, producer) = (Topic::create(1).await, producer(bootstrap(), &[("max.block.ms", "2000")]));
    let mut abandoned = [Box::pin(producer.send_and_wait(topic.record()))];
    poll_once(&mut abandoned).await;
    let error = within(producer.send_and_wait(topic.record())).await.unwrap_err();
    assert!(error.to_string().contains("was not polled"), "{error}");
    drop(abandoned);
    assert_eq!(within(producer.send_and_wait(topic.record())).await.unwrap().offset, Some(0));
}
