//! The consumer when fetches fail, leaders change or brokers are old.

use milena_client::{Consumer, ErrorCode, ErrorKind, SeekTo};
use milena_protocol::messages::metadata_response::MetadataResponseBroker;
use milena_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use milena_protocol::{AnyRequest, AnyResponse, ApiKey, Records};

use crate::fixture::{Topic, bootstrap, consumer, numbers, producer, take, unique, until, within};
use crate::proxy::{Action, Proxy};

#[tokio::test]
async fn records_arrive_once_through_lost_responses_and_evicted_sessions() {
    let (topic, proxy) = (Topic::create(3).await, Proxy::start(bootstrap()));
    topic.fill(0..2000).await;
    let mut random = fastrand::Rng::with_seed(3);
    proxy.on_request(move |_| if random.u8(..12) == 0 { Action::LoseResponse } else { Action::Forward });
    let mut responses = 0;
    proxy.on_response(move |_, response| {
        let AnyResponse::Fetch(response) = response else { return };
        responses += 1;
        if responses % 7 == 0 {
            (response.error_code, response.responses) = (ErrorCode::FetchSessionIdNotFound.code(), Vec::new());
        }
    });
    let mut records = take(&mut topic.reader(&proxy.address, &[("fetch.max.bytes", "3000")]), 6000).await;
    records.sort_by_key(|record| record.partition());
    assert!(numbers(&records).into_iter().eq((0..3).flat_map(|_| 0..2000)));
}

#[tokio::test]
async fn a_corrupt_batch_stops_its_partition_until_a_seek() {
    let (topic, proxy) = (Topic::create(1).await, Proxy::start(bootstrap()));
    let producer = producer(bootstrap(), &[("batch.size", "0")]);
    for value in ["0", "1", "damage", "3"] {
        producer.send(topic.record().value(value)).await.unwrap();
    }
    producer.close().await.unwrap();
    proxy.on_response(|_, response| {
        let AnyResponse::Fetch(response) = response else { return };
        for partition in response.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
            let mut bytes = partition.records.bytes().cloned().unwrap_or_default().to_vec();
            if let Some(at) = bytes.windows(6).position(|window| window == b"damage") {
                bytes[at] ^= 1;
            }
            partition.records = Records::Bytes(bytes.into());
        }
    });
    let mut consumer = topic.reader(&proxy.address, &[]);
    assert_eq!(numbers(&take(&mut consumer, 2).await), [0, 1]);
    for _ in 0..2 {
        let error = within(consumer.recv()).await.unwrap_err();
        assert!(
            error.kind() == ErrorKind::CorruptRecord && error.to_string().contains("CRC mismatch in the batch at offsets 2 to 2"),
            "{error}"
        );
    }
    consumer.seek(&topic.partitions[0], SeekTo::Offset(3)).unwrap();
    assert_eq!(numbers(&take(&mut consumer, 1).await), [3]);
}

/// Reads `count` of 10 records, then learns of a new leader whose log ends at offset 6.
async fn after_truncation(count: usize, reset: &str) -> Consumer {
    let (topic, proxy) = (Topic::create(1).await, Proxy::start(bootstrap()));
    topic.fill(0..10).await;
    let mut consumer = topic.reader(&proxy.address, &[("auto.offset.reset", reset)]);
    consumer.seek(&topic.partitions[0], SeekTo::Beginning).unwrap();
    take(&mut consumer, count).await;
    let end = EpochEndOffset { partition: 0, leader_epoch: 0, end_offset: 6, ..Default::default() };
    let topics = vec![OffsetForLeaderTopicResult { topic: topic.name.clone(), partitions: vec![end], ..Default::default() }];
    let response = AnyResponse::OffsetForLeaderEpoch(OffsetForLeaderEpochResponse { topics, ..Default::default() });
    proxy.script(ApiKey::OffsetForLeaderEpoch, std::iter::repeat(response).map(|response| Action::Respond(Box::new(response))));
    proxy.on_response(|_, response| {
        let AnyResponse::Metadata(response) = response else { return };
        response.topics[0].partitions[0].leader_epoch += 1;
    });
    proxy.cut_connections();
    // The broker does not know the new epoch, so no fetch succeeds from here on. One shows that validation has finished.
    let fetched_again = |request: &AnyRequest| matches!(request, AnyRequest::Fetch(fetch) if fetch.topics.iter().any(|topic| topic.partitions[0].current_leader_epoch > 0));
    if reset != "none" || count <= 6 {
        until(|| proxy.seen(ApiKey::Fetch).iter().any(|seen| fetched_again(&seen.request))).await;
    }
    consumer
}

#[tokio::test]
async fn truncation_rewinds_the_position_or_is_reported() {
    let rewound = after_truncation(10, "latest").await;
    assert_eq!(rewound.position(&rewound.assignment()[0]).await.unwrap(), 6);

    let error = within(after_truncation(10, "none").await.recv()).await.unwrap_err();
    assert!(error.kind() == ErrorKind::LogTruncated && error.to_string().contains("offset 6"), "{error}");

    let mut unaffected = after_truncation(4, "none").await;
    crate::fixture::assert_silent(&mut unaffected).await;
    assert_eq!(unaffected.position(&unaffected.assignment()[0]).await.unwrap(), 4);
}

#[tokio::test]
async fn the_consumer_follows_a_preferred_replica_and_returns_to_the_leader_on_failure() {
    let (topic, proxy) = (Topic::create(1).await, Proxy::start(bootstrap()));
    let port = proxy.extra_port(&topic.leader_address().await);
    let mut redirected = false;
    proxy.on_response(move |request, response| match (request, response) {
        (_, AnyResponse::Metadata(response)) => {
            response.brokers.push(MetadataResponseBroker {
                node_id: 99,
                host: "127.0.0.1".into(),
                port: port.into(),
                ..Default::default()
            });
            response.topics[0].partitions[0].replica_nodes.push(99);
        }
        (AnyRequest::Fetch(request), AnyResponse::Fetch(response))
            if request.rack_id == "east" && !std::mem::replace(&mut redirected, true) =>
        {
            let partition = &mut response.responses[0].partitions[0];
            (partition.preferred_read_replica, partition.records) = (99, Records::Bytes(Default::default()));
        }
        _ => {}
    });
    topic.fill(0..5).await;
    let mut consumer = topic.reader(&proxy.address, &[("client.rack", "east")]);
    take(&mut consumer, 5).await;
    assert!(proxy.seen(ApiKey::Fetch)[1..].iter().all(|seen| seen.port == port));
    proxy.script(ApiKey::Fetch, [Action::Cut]);
    until(|| proxy.seen(ApiKey::Fetch).last().unwrap().port != port).await;
    topic.fill(5..6).await;
    assert_eq!(numbers(&take(&mut consumer, 1).await), [5]);
}

#[tokio::test]
async fn the_oldest_supported_versions_work_and_a_missing_api_is_named() {
    let (topic, proxy, group) = (Topic::create(2).await, Proxy::start(bootstrap()), unique("group"));
    proxy.on_response(|_, response| {
        let AnyResponse::ApiVersions(response) = response else { return };
        response.api_keys.retain(|api| api.api_key != ApiKey::ConsumerGroupHeartbeat.code());
        for api in &mut response.api_keys {
            let oldest = ApiKey::from_i16(api.api_key).map_or(0, |key| milena_protocol::api::info(key).accepts.0);
            api.max_version = if api.api_key == ApiKey::Metadata.code() { 1 } else { oldest.max(api.min_version) };
        }
    });
    within(producer(&proxy.address, &[]).send(topic.record().value("7")).await.unwrap()).await.unwrap();
    let mut classic = consumer(&proxy.address, &[("group.id", &group)]);
    classic.subscribe([&topic.name]).unwrap();
    assert_eq!(numbers(&take(&mut classic, 1).await), [7]);
    classic.close().await.unwrap();
    assert_eq!((proxy.seen(ApiKey::Produce)[0].version, proxy.seen(ApiKey::Fetch)[0].version), (3, 4));

    let error = within(producer(&proxy.address, &[("compression.type", "zstd")]).send(topic.record()).await.unwrap()).await.unwrap_err();
    assert!(error.kind() == ErrorKind::UnsupportedVersion && error.to_string().contains("Produce version 7"), "{error}");
    let mut incremental = consumer(&proxy.address, &[("group.id", &group), ("group.protocol", "consumer")]);
    incremental.subscribe([&topic.name]).unwrap();
    let error = within(incremental.recv()).await.unwrap_err();
    assert!(error.kind() == ErrorKind::UnsupportedVersion && error.to_string().contains("ConsumerGroupHeartbeat"), "{error}");
}

#[tokio::test]
async fn a_preferred_replica_that_the_metadata_lacks_causes_a_refresh() {
    let (topic, proxy) = (Topic::create(1).await, Proxy::start(bootstrap()));
    topic.fill(0..1).await;
    let (port, mut redirects) = (proxy.extra_port(&topic.leader_address().await), 0);
    let mut replica_is_known = false;
    proxy.on_response(move |_, response| match response {
        AnyResponse::Metadata(response) if redirects > 0 => {
            let replica = MetadataResponseBroker { node_id: 99, host: "127.0.0.1".into(), port: port.into(), ..Default::default() };
            response.brokers.push(replica);
            response.topics[0].partitions[0].replica_nodes.push(99);
            replica_is_known = true;
        }
        AnyResponse::Fetch(response) if !replica_is_known => {
            for partition in response.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
                (partition.preferred_read_replica, partition.records) = (99, Records::Bytes(Default::default()));
            }
            redirects += 1;
        }
        _ => {}
    });
    assert_eq!(numbers(&take(&mut topic.reader(&proxy.address, &[("client.rack", "east")]), 1).await), [0]);
}

#[tokio::test]
async fn an_offset_response_that_omits_a_partition_is_retried() {
    let (topic, proxy, group) = (Topic::create(1).await, Proxy::start(bootstrap()), unique("group"));
    topic.fill(0..5).await;
    let properties = [("group.id", group.as_str()), ("enable.auto.commit", "false")];
    proxy.script(ApiKey::OffsetCommit, [Action::Respond(Box::new(AnyResponse::OffsetCommit(Default::default())))]);
    let mut first = topic.reader(&proxy.address, &properties);
    take(&mut first, 3).await;
    within(first.commit()).await.unwrap();
    assert!(proxy.seen(ApiKey::OffsetCommit).len() >= 2, "an empty response counted as a commit");

    proxy.script(ApiKey::OffsetFetch, [Action::Respond(Box::new(AnyResponse::OffsetFetch(Default::default())))]);
    assert_eq!(numbers(&take(&mut topic.reader(&proxy.address, &properties), 1).await), [3], "an empty response reset the position");
}

#[tokio::test]
async fn an_earlier_commit_does_not_overwrite_a_later_one_that_was_cancelled() {
    let (topic, proxy, group) = (Topic::create(1).await, Proxy::start(bootstrap()), unique("group"));
    let reader = topic.reader(&proxy.address, &[("group.id", &group), ("enable.auto.commit", "false")]);
    let commit = |offset| reader.commit_offsets([(topic.partitions[0].clone(), milena_client::CommittedOffset::new(offset))]);
    within(commit(1)).await.unwrap();
    let (earlier, later, (sent, on_wire)) = (commit(2), commit(3), tokio::sync::oneshot::channel());
    let mut sent = Some(sent);
    proxy.on_request(move |request| {
        sent.take_if(|_| request.key() == ApiKey::OffsetCommit).map(|sent| sent.send(()));
        Action::Forward
    });
    tokio::select! {
        biased;
        _ = on_wire => {}
        result = later => panic!("{result:?}"),
    }
    assert_eq!(within(earlier).await.unwrap_err().kind(), ErrorKind::InvalidState);
    assert_eq!(reader.committed(&topic.partitions).await.unwrap()[&topic.partitions[0]].offset, 3);
}
