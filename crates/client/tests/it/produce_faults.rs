//! The producer when requests fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use milena_client::{ErrorCode, ErrorKind};
use milena_protocol::messages::produce_response::NodeEndpoint;
use milena_protocol::{AnyRequest, AnyResponse, ApiKey};

use crate::fixture::{Topic, bootstrap, numbers, producer, unique, within};
use crate::producing::sent_batches;
use crate::proxy::{Action, Proxy, refuse_produce};

#[tokio::test]
async fn records_arrive_once_and_in_order_through_lost_requests_and_responses() {
    let (topic, proxy) = (Topic::create(2).await, Proxy::start(bootstrap()));
    let (mut random, faults) = (fastrand::Rng::with_seed(7), Arc::new(AtomicUsize::new(0)));
    let counter = faults.clone();
    proxy.on_request(move |request| {
        let action = match (request.key(), random.u8(..20)) {
            (ApiKey::Produce, 0) => Action::Cut,
            (ApiKey::Produce, 1) => Action::LoseResponse,
            (ApiKey::Produce, 2) => refuse_produce(request, ErrorCode::NotLeaderOrFollower),
            _ => return Action::Forward,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        action
    });
    let producer = producer(&proxy.address, &[("batch.size", "200"), ("compression.type", "lz4")]);
    let mut deliveries = Vec::new();
    for number in 0..4000 {
        deliveries.push(producer.send(topic.record().partition(number % 2).value(&number.to_string())).await.unwrap());
    }
    within(producer.close()).await.unwrap();
    for (number, delivery) in (0..).zip(deliveries) {
        assert_eq!(delivery.await.unwrap().offset, Some(number / 2));
    }
    assert!(numbers(&topic.read_all().await).into_iter().eq((0..4000).step_by(2).chain((1..4000).step_by(2))));
    assert!(faults.load(Ordering::Relaxed) > 10);
}

#[tokio::test]
async fn split_batches_are_stored_once_although_responses_are_lost() {
    let (topic, proxy) = (Topic::create_with(&unique("topic"), 1, &[("max.message.bytes", "300")]).await, Proxy::start(bootstrap()));
    let mut random = fastrand::Rng::with_seed(1);
    proxy.on_request(move |request| match (request.key(), random.u8(..20)) {
        (ApiKey::Produce, 0) => Action::Cut,
        (ApiKey::Produce, 1) => Action::LoseResponse,
        _ => Action::Forward,
    });
    let producer = producer(&proxy.address, &[("batch.size", "1000")]);
    for number in 0..2000 {
        producer.send(topic.record().value(&number.to_string())).await.unwrap();
    }
    within(producer.close()).await.unwrap();
    assert!(numbers(&topic.read_all().await).into_iter().eq(0..2000));
}

#[tokio::test]
async fn a_bounded_close_fails_the_records_that_a_stalled_broker_holds() {
    let (topic, proxy) = (Topic::create(1).await, Proxy::start(bootstrap()));
    let producer = producer(&proxy.address, &[]);
    proxy.script(ApiKey::Produce, std::iter::repeat_with(|| Action::Stall));
    let delivery = producer.send(topic.record().value("0")).await.unwrap();
    let error = producer.clone().close_within(std::time::Duration::from_millis(300)).await.unwrap_err();
    assert!(error.kind() == ErrorKind::Timeout && error.to_string().contains("1 records were not acknowledged"), "{error}");
    assert!(delivery.is_done() && delivery.await.is_err());
    assert_eq!((producer.metrics().records_failed, producer.metrics().records_pending), (1, 0));
}

#[tokio::test]
async fn a_bounded_close_does_not_wait_for_a_stalled_commit() {
    let (topic, proxy) = (Topic::create(1).await, Proxy::start(bootstrap()));
    topic.fill(0..1).await;
    let mut consumer = topic.reader(&proxy.address, &[("group.id", &unique("group"))]);
    within(consumer.recv()).await.unwrap();
    proxy.script(ApiKey::OffsetCommit, std::iter::repeat_with(|| Action::Stall));
    let error = consumer.close_within(std::time::Duration::from_millis(300)).await.unwrap_err();
    assert!(error.kind() == ErrorKind::Timeout && error.to_string().contains("did not close within 300 ms"), "{error}");
}

#[tokio::test]
async fn a_batch_that_is_too_large_for_the_topic_fails_alone() {
    let topic = Topic::create_with(&unique("topic"), 1, &[("max.message.bytes", "2000")]).await;
    let producer = producer(bootstrap(), &[("batch.size", "0")]);
    let mut deliveries = Vec::new();
    for number in 0..10 {
        let value = if number == 4 { "4".repeat(3000) } else { number.to_string() };
        deliveries.push(producer.send(topic.record().value(&value)).await.unwrap());
    }
    let error = within(producer.flush()).await.unwrap_err();
    assert_eq!((error.code(), error.is_retriable()), (Some(ErrorCode::MessageTooLarge), false));
    for (number, delivery) in deliveries.into_iter().enumerate() {
        assert_eq!(delivery.await.is_ok(), number != 4);
    }
    producer.close().await.unwrap();
    assert_eq!(numbers(&topic.read_all().await), [0, 1, 2, 3, 5, 6, 7, 8, 9]);
}

#[tokio::test]
async fn a_stalled_broker_causes_back_pressure_then_timeouts_and_the_producer_recovers() {
    let (topic, proxy) = (Topic::create(1).await, Proxy::start(bootstrap()));
    let limits = [("request.timeout.ms", "1500"), ("delivery.timeout.ms", "2000"), ("max.block.ms", "1000"), ("buffer.memory", "10000")];
    let producer = producer(&proxy.address, &limits);
    producer.send(topic.record().value("0")).await.unwrap().await.unwrap();
    proxy.script(ApiKey::Produce, std::iter::repeat_with(|| Action::Stall));
    let stalled = producer.send(topic.record().value(&[b'1'; 9000])).await.unwrap();
    let blocked = producer.send(topic.record().value(&[b'2'; 9000])).await.unwrap_err();
    assert!(blocked.kind() == ErrorKind::Timeout && blocked.to_string().contains("buffer.memory"), "{blocked}");
    let expired = within(stalled).await.unwrap_err();
    assert!(expired.is_retriable() && expired.to_string().contains("delivery.timeout.ms"), "{expired}");
    assert!(expired.to_string().contains("no response to Produce"), "{expired}");
    assert!(producer.flush().await.is_err());
    proxy.script(ApiKey::Produce, []);
    proxy.cut_connections();
    producer.send(topic.record().value("3")).await.unwrap();
    producer.close().await.unwrap();
    assert_eq!(numbers(&topic.read_all().await), [0, 3]);
}

#[tokio::test]
async fn retries_are_limited() {
    let (topic, proxy) = (Topic::create(1).await, Proxy::start(bootstrap()));
    proxy.on_request(|request| refuse_produce(request, ErrorCode::NotEnoughReplicas));
    let error = within(producer(&proxy.address, &[("retries", "2")]).send(topic.record()).await.unwrap()).await.unwrap_err();
    assert_eq!((error.code(), error.is_retriable()), (Some(ErrorCode::NotEnoughReplicas), true));
    assert_eq!(sent_batches(&proxy).len(), 3);
}

#[tokio::test]
async fn a_leader_hint_redirects_the_retry_without_metadata_or_back_off() {
    let (topic, proxy) = (Topic::create(1).await, Proxy::start(bootstrap()));
    let producer = producer(&proxy.address, &[("retry.backoff.ms", "600000"), ("retry.backoff.max.ms", "600000")]);
    producer.send(topic.record()).await.unwrap().await.unwrap();
    let port = proxy.extra_port(&topic.leader_address().await);
    let mut refused = false;
    proxy.on_request(move |request| match request {
        AnyRequest::Produce(_) if !std::mem::replace(&mut refused, true) => refuse_produce(request, ErrorCode::NotLeaderOrFollower),
        _ => Action::Forward,
    });
    proxy.on_response(move |_, response| {
        let AnyResponse::Produce(response) = response else { return };
        let partition = &mut response.responses[0].partition_responses[0];
        if partition.error_code != 0 {
            (partition.current_leader.leader_id, partition.current_leader.leader_epoch) = (99, 1000);
            response.node_endpoints.push(NodeEndpoint { node_id: 99, host: "127.0.0.1".into(), port: port.into(), ..Default::default() });
        }
    });
    assert_eq!(within(producer.send(topic.record()).await.unwrap()).await.unwrap().offset, Some(1));
    assert_eq!(proxy.seen(ApiKey::Produce).last().unwrap().port, port);
}

#[tokio::test]
async fn the_client_returns_to_the_bootstrap_address_when_the_known_brokers_are_gone() {
    let (topic, proxy) = (Topic::create(1).await, Proxy::start(bootstrap()));
    let (dead, mut first) = (crate::bad_input::dead_port(), true);
    let (port, hijacked) = (dead.local_addr().unwrap().port(), Arc::new(AtomicUsize::new(0)));
    let counter = hijacked.clone();
    proxy.on_response(move |_, response| {
        if let AnyResponse::Metadata(response) = response
            && std::mem::take(&mut first)
        {
            response.brokers.iter_mut().for_each(|broker| broker.port = port.into());
            counter.fetch_add(1, Ordering::Relaxed);
        }
    });
    within(producer(&proxy.address, &[]).send(topic.record()).await.unwrap()).await.unwrap();
    assert_eq!(hijacked.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn rebootstrap_required_opens_new_connections() {
    let (topic, proxy) = (Topic::create(1).await, Proxy::start(bootstrap()));
    let mut first = true;
    proxy.on_response(move |_, response| {
        if let AnyResponse::Metadata(response) = response
            && std::mem::take(&mut first)
        {
            response.error_code = ErrorCode::RebootstrapRequired.code();
        }
    });
    assert_eq!(producer(&proxy.address, &[]).partition_count(&topic.name).await.unwrap(), 1);
    assert!(proxy.seen(ApiKey::ApiVersions).len() >= 2);
}

#[tokio::test]
async fn an_invalid_producer_id_is_not_used() {
    let (topic, proxy) = (Topic::create(1).await, Proxy::start(bootstrap()));
    proxy.script(ApiKey::InitProducerId, [Action::Respond(Box::new(AnyResponse::InitProducerId(Default::default())))]);
    let producer = producer(&proxy.address, &[]);
    within(producer.send(topic.record()).await.unwrap()).await.unwrap();
    assert!(sent_batches(&proxy).iter().all(|batch| batch.producer_id >= 0));
}
