//! The transactional producer, `read_committed` and the administrative calls, under both transaction protocols.

use std::time::Duration;

use milena_client::admin::{OpenTransaction, TransactionFilter};
use milena_client::{CommittedOffset, Consumer, ErrorCode, ErrorKind, GroupMetadata, Producer, Result, wire};
use milena_protocol::messages::end_txn_request::EndTxnRequest;
use milena_protocol::messages::end_txn_response::EndTxnResponse;
use milena_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use milena_protocol::{AnyRequest, AnyResponse, ApiKey, Encoder};
use tokio::io::AsyncWriteExt;

use crate::fixture::{Topic, admin, bootstrap, consumer, numbers, producer, take, unique, until, within};
use crate::proxy::{Action, Proxy, read_frame, refuse_produce};

const READ_COMMITTED: (&str, &str) = ("isolation.level", "read_committed");

/// Runs each scenario under both protocols.
macro_rules! under_both_protocols {
    ($($scenario:ident),* $(,)?) => {
        mod v1 {
            $(#[tokio::test] async fn $scenario() { super::within(Box::pin(super::$scenario(super::Setup::new(1).await))).await })*
        }
        mod v2 {
            $(#[tokio::test] async fn $scenario() { super::within(Box::pin(super::$scenario(super::Setup::new(2).await))).await })*
        }
    };
}

under_both_protocols! {
    only_committed_records_and_offsets_are_visible,
    a_failed_record_requires_an_abort,
    a_sequence_error_requires_an_abort,
    a_new_producer_fences_the_old_one,
    transactions_survive_lost_requests_and_responses,
    a_cancelled_commit_must_be_repeated,
    a_refusal_after_an_unanswered_commit_is_fatal,
    a_delayed_commit_does_not_end_the_next_transaction,
    closing_aborts_the_open_transaction,
    an_idle_topic_keeps_its_sequence_numbers,
}

/// A topic with two partitions, behind a proxy that hides `transaction.version` for protocol v1.
struct Setup {
    version: i16,
    id: String,
    topic: Topic,
    proxy: Proxy,
}

impl Setup {
    async fn new(version: i16) -> Self {
        let proxy = Proxy::start(bootstrap());
        proxy.on_response(move |_, response| {
            if let (1, AnyResponse::ApiVersions(response)) = (version, response) {
                response.finalized_features.clear();
            }
        });
        Self { version, id: unique("txn"), topic: Topic::create(2).await, proxy }
    }

    async fn producer(&self, properties: &[(&str, &str)]) -> Producer {
        let producer = producer(&self.proxy.address, &[&[("transactional.id", self.id.as_str())], properties].concat());
        producer.init_transactions().await.unwrap();
        producer
    }

    /// Sends `number` to both partitions, and waits for the acknowledgements.
    async fn write(&self, producer: &Producer, number: i64) -> Result<()> {
        for partition in 0..2 {
            producer.send(self.topic.record().partition(partition).value(&number.to_string())).await?;
        }
        producer.flush().await
    }

    async fn commit(&self, producer: &Producer, number: i64) {
        producer.begin_transaction().unwrap();
        self.write(producer, number).await.unwrap();
        producer.commit_transaction().await.unwrap();
    }

    /// Checks that both partitions start with these committed records.
    async fn assert_committed(&self, expected: &[i64]) {
        for partition in &self.topic.partitions {
            let mut reader = consumer(bootstrap(), &[READ_COMMITTED]);
            reader.assign([partition.clone()]).unwrap();
            assert_eq!(numbers(&take(&mut reader, expected.len()).await), expected);
        }
    }
}

async fn only_committed_records_and_offsets_are_visible(setup: Setup) {
    let (producer, group, input) = (setup.producer(&[("compression.type", "lz4")]).await, unique("group"), &setup.topic.partitions[0]);
    let reader = consumer(bootstrap(), &[("group.id", &group), READ_COMMITTED]);
    for (number, commit) in [(1, true), (2, false), (3, true), (4, false)] {
        producer.begin_transaction().unwrap();
        setup.write(&producer, number).await.unwrap();
        producer.send_offsets_to_transaction([(input.clone(), CommittedOffset::new(number))], &GroupMetadata::new(&group)).await.unwrap();
        assert!(reader.end_offsets(&setup.topic.partitions).await.unwrap()[input] <= 2 * (number - 1), "the open transaction is stable");
        if commit { producer.commit_transaction().await } else { producer.abort_transaction().await }.unwrap();
        assert_eq!(reader.committed(&setup.topic.partitions).await.unwrap()[input].offset, if commit { number } else { number - 1 });
    }
    setup.commit(&producer, 5).await;
    setup.assert_committed(&[1, 3, 5]).await;
    let mut reader = setup.topic.reader(bootstrap(), &[("isolation.level", "read_uncommitted")]);
    assert_eq!(take(&mut reader, 10).await.len(), 10, "read_uncommitted sees aborted records");

    let explicit = [ApiKey::AddPartitionsToTxn, ApiKey::AddOffsetsToTxn].map(|key| !setup.proxy.seen(key).is_empty());
    let versions = [ApiKey::Produce, ApiKey::TxnOffsetCommit, ApiKey::EndTxn].map(|key| setup.proxy.seen(key)[0].version);
    assert_eq!((explicit, versions), if setup.version == 1 { ([true; 2], [11, 4, 4]) } else { ([false; 2], [13, 5, 5]) });
}

async fn a_failed_record_requires_an_abort(setup: Setup) {
    let producer = setup.producer(&[("max.request.size", "3000000")]).await;
    producer.begin_transaction().unwrap();
    setup.write(&producer, 1).await.unwrap();
    let delivery = producer.send(setup.topic.record().partition(0).value(&vec![b'2'; 2_000_000])).await.unwrap();
    let errors =
        [producer.commit_transaction().await, delivery.await.map(drop), setup.write(&producer, 3).await, producer.begin_transaction()];
    for error in errors.map(Result::unwrap_err) {
        assert!(error.requires_abort() && !error.is_fatal() && error.code() == Some(ErrorCode::MessageTooLarge), "{error}");
    }
    producer.abort_transaction().await.unwrap();
    setup.commit(&producer, 4).await;
    setup.assert_committed(&[4]).await;
}

async fn a_sequence_error_requires_an_abort(setup: Setup) {
    let producer = setup.producer(&[]).await;
    setup.commit(&producer, 1).await;
    producer.begin_transaction().unwrap();
    setup.proxy.on_request(|request| refuse_produce(request, ErrorCode::OutOfOrderSequenceNumber));
    assert!(setup.write(&producer, 2).await.unwrap_err().requires_abort());
    producer.abort_transaction().await.unwrap();
    setup.proxy.on_request(|_| Action::Forward);
    setup.commit(&producer, 3).await;
    setup.assert_committed(&[1, 3]).await;
}

async fn a_new_producer_fences_the_old_one(setup: Setup) {
    let old = setup.producer(&[]).await;
    old.begin_transaction().unwrap();
    setup.write(&old, 1).await.unwrap();
    let new = setup.producer(&[]).await;
    new.begin_transaction().unwrap();
    setup.write(&new, 2).await.unwrap();

    assert!(setup.write(&old, 3).await.unwrap_err().requires_abort());
    for error in [old.abort_transaction().await, old.begin_transaction(), setup.write(&old, 4).await].map(Result::unwrap_err) {
        assert!(error.is_fenced() && error.is_fatal() && !error.requires_abort() && !error.is_retriable(), "{error}");
    }
    old.close().await.unwrap();
    new.commit_transaction().await.unwrap();
    setup.assert_committed(&[2]).await;
}

async fn transactions_survive_lost_requests_and_responses(setup: Setup) {
    let mut random = fastrand::Rng::with_seed(5);
    setup.proxy.on_request(move |_| match random.u8(..14) {
        0 => Action::Cut,
        1 => Action::LoseResponse,
        _ => Action::Forward,
    });
    let (producer, group) = (setup.producer(&[]).await, GroupMetadata::new(unique("group")));
    for number in 0..20 {
        producer.begin_transaction().unwrap();
        setup.write(&producer, number).await.unwrap();
        producer.send_offsets_to_transaction([(setup.topic.partitions[0].clone(), CommittedOffset::new(number))], &group).await.unwrap();
        if number % 3 == 0 { producer.abort_transaction().await } else { producer.commit_transaction().await }.unwrap();
    }
    setup.assert_committed(&(0..20).filter(|number| number % 3 != 0).collect::<Vec<_>>()).await;
}

async fn a_cancelled_commit_must_be_repeated(setup: Setup) {
    let producer = setup.producer(&[]).await;
    producer.begin_transaction().unwrap();
    setup.write(&producer, 1).await.unwrap();
    setup.proxy.script(ApiKey::EndTxn, [Action::Stall]);
    tokio::select! {
        biased;
        result = producer.commit_transaction() => panic!("{result:?}"),
        () = until(|| !setup.proxy.seen(ApiKey::EndTxn).is_empty()) => {}
    }
    setup.proxy.cut_connections();
    setup.assert_committed(&[1]).await;
    for refused in [producer.abort_transaction().await, producer.begin_transaction()] {
        assert!(refused.unwrap_err().to_string().contains("call commit_transaction again"));
    }
    producer.commit_transaction().await.unwrap();
    setup.commit(&producer, 2).await;
    setup.assert_committed(&[1, 2]).await;
}

async fn a_refusal_after_an_unanswered_commit_is_fatal(setup: Setup) {
    let producer = setup.producer(&[]).await;
    producer.begin_transaction().unwrap();
    setup.write(&producer, 1).await.unwrap();
    let refusal = AnyResponse::EndTxn(EndTxnResponse { error_code: ErrorCode::InvalidTxnState.code(), ..Default::default() });
    setup.proxy.script(ApiKey::EndTxn, [Action::LoseResponse, Action::Respond(Box::new(refusal))]);
    let error = producer.commit_transaction().await.unwrap_err();
    assert!(error.is_fatal() && !error.requires_abort(), "{error}");
    setup.assert_committed(&[1]).await;
}

async fn a_delayed_commit_does_not_end_the_next_transaction(setup: Setup) {
    let producer = setup.producer(&[]).await;
    setup.proxy.script(ApiKey::EndTxn, [Action::Cut]);
    setup.commit(&producer, 1).await;
    producer.begin_transaction().unwrap();
    setup.write(&producer, 2).await.unwrap();

    let first = setup.proxy.seen(ApiKey::EndTxn).remove(0);
    let AnyRequest::EndTxn(request) = first.request else { unreachable!() };
    let (header, mut encoder) = (wire::Header { version: first.version, correlation_id: 1, client_id: "late".into() }, Encoder::new());
    wire::encode_request(&mut encoder, &header, &request).unwrap();
    let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", first.port)).await.unwrap();
    stream.write_all(&encoder.buf).await.unwrap();
    let response = wire::decode_response::<EndTxnRequest>(&read_frame(&mut stream).await.unwrap(), &header).unwrap();
    assert_eq!(response.error_code, ErrorCode::ProducerFenced.code());

    producer.abort_transaction().await.unwrap();
    setup.commit(&producer, 3).await;
    setup.assert_committed(&[1, 3]).await;
}

async fn closing_aborts_the_open_transaction(setup: Setup) {
    let producer = setup.producer(&[]).await;
    producer.begin_transaction().unwrap();
    setup.write(&producer, 1).await.unwrap();
    assert!(producer.close().await.unwrap_err().to_string().contains("open transaction"));
    setup.topic.fill(2..3).await;
    setup.assert_committed(&[2]).await;
}

async fn an_idle_topic_keeps_its_sequence_numbers(setup: Setup) {
    let producer = setup.producer(&[("metadata.max.idle.ms", "0"), ("metadata.max.age.ms", "0")]).await;
    producer.begin_transaction().unwrap();
    for number in 0..2 {
        setup.write(&producer, number).await.unwrap();
        let refreshes = setup.proxy.seen(ApiKey::Metadata).len();
        until(|| setup.proxy.seen(ApiKey::Metadata).len() > refreshes + 1).await;
    }
    producer.commit_transaction().await.unwrap();
    setup.assert_committed(&[0, 1]).await;
}

#[tokio::test]
async fn calls_out_of_order_are_refused_and_an_empty_transaction_makes_no_request() {
    let setup = Setup::new(2).await;
    let (plain, fresh) = (producer(bootstrap(), &[]), producer(&setup.proxy.address, &[("transactional.id", &setup.id)]));
    let mut refused = vec![plain.init_transactions().await, fresh.begin_transaction(), setup.write(&fresh, 1).await];
    within(fresh.init_transactions()).await.unwrap();
    refused.extend([setup.write(&fresh, 1).await, fresh.commit_transaction().await]);
    fresh.abort_transaction().await.unwrap();
    fresh.begin_transaction().unwrap();
    refused.extend([fresh.begin_transaction(), fresh.init_transactions().await]);
    for error in refused.into_iter().map(Result::unwrap_err) {
        assert!(error.kind() == ErrorKind::InvalidState && !error.is_fatal() && !error.requires_abort(), "{error}");
    }
    fresh.commit_transaction().await.unwrap();
    assert!(setup.proxy.seen(ApiKey::EndTxn).is_empty());

    let patient = producer(bootstrap(), &[("transactional.id", &setup.id), ("transaction.timeout.ms", "2000000000")]);
    let error = within(patient.init_transactions()).await.unwrap_err();
    assert!(error.is_fatal() && error.code() == Some(ErrorCode::InvalidTransactionTimeout), "{error}");
}

/// A group member that has read the first record of each partition, and a producer with an open transaction.
async fn member_and_producer(setup: &Setup, properties: &[(&str, &str)]) -> (Consumer, Producer) {
    setup.topic.fill(0..1).await;
    let (group, producer) = (unique("group"), within(setup.producer(&[])).await);
    let mut member = consumer(bootstrap(), &[&[("group.id", group.as_str()), ("enable.auto.commit", "false")], properties].concat());
    member.subscribe([&setup.topic.name]).unwrap();
    take(&mut member, 2).await;
    producer.begin_transaction().unwrap();
    (member, producer)
}

#[tokio::test]
async fn a_member_that_lost_its_partitions_cannot_commit_its_output() {
    let setup = Setup::new(2).await;
    let (member, producer) = member_and_producer(&setup, &[("max.poll.interval.ms", "1000")]).await;
    let group = member.group_metadata().unwrap();
    while !within(admin().describe_group(group.group_id())).await.unwrap().members.is_empty() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(member.assignment().is_empty());
    let error = within(producer.send_offsets_to_transaction(member.positions(), &member.group_metadata().unwrap())).await.unwrap_err();
    assert!(error.requires_abort() && error.code() == Some(ErrorCode::UnknownMemberId), "{error}");
    assert!(producer.commit_transaction().await.unwrap_err().requires_abort());
}

#[tokio::test]
async fn offsets_are_retried_while_the_member_keeps_its_partitions_and_an_abort_rewinds() {
    let setup = Setup::new(2).await;
    let (mut member, producer) = member_and_producer(&setup, &[("group.protocol", "consumer")]).await;
    let stale = |partition_index| TxnOffsetCommitResponsePartition {
        partition_index,
        error_code: ErrorCode::IllegalGeneration.code(),
        ..Default::default()
    };
    let topics =
        vec![TxnOffsetCommitResponseTopic { name: setup.topic.name.clone(), partitions: vec![stale(0), stale(1)], ..Default::default() }];
    let response = AnyResponse::TxnOffsetCommit(TxnOffsetCommitResponse { topics, ..Default::default() });
    setup.proxy.script(ApiKey::TxnOffsetCommit, [Action::Respond(Box::new(response))]);
    within(producer.send_offsets_to_transaction(member.positions(), &member.group_metadata().unwrap())).await.unwrap();
    within(producer.commit_transaction()).await.unwrap();

    setup.topic.fill(1..2).await;
    assert_eq!(numbers(&take(&mut member, 2).await), [1, 1]);
    producer.begin_transaction().unwrap();
    within(producer.send_offsets_to_transaction(member.positions(), &member.group_metadata().unwrap())).await.unwrap();
    within(producer.abort_transaction()).await.unwrap();
    member.seek_to_committed();
    assert_eq!(numbers(&take(&mut member, 2).await), [1, 1]);
}

#[tokio::test]
async fn an_administrator_finds_aborts_and_fences_an_open_transaction() {
    let (setup, admin) = (Setup::new(2).await, admin());
    let (producer, ids, partitions) = (within(setup.producer(&[])).await, [setup.id.clone()], &setup.topic.partitions);
    producer.begin_transaction().unwrap();
    within(setup.write(&producer, 1)).await.unwrap();
    setup.topic.fill(2..3).await;

    let described = admin.describe_transactions(&ids).await.unwrap().remove(&setup.id).unwrap().unwrap();
    assert_eq!((described.state.as_str(), &described.partitions, described.timeout_ms), ("Ongoing", partitions, 60_000));
    let mine = || TransactionFilter::default().producer_id(described.producer_id);
    let listed = admin.list_transactions(&mine().state("Ongoing").id_pattern("txn-.*")).await.unwrap();
    assert_eq!(listed.iter().map(|it| (&it.id, it.coordinator)).collect::<Vec<_>>(), [(&setup.id, described.coordinator)]);
    for other in [mine().state("Empty"), mine().older_than(Duration::from_secs(3600)), mine().id_pattern("txn")] {
        assert!(admin.list_transactions(&other).await.unwrap().is_empty(), "{other:?}");
    }
    assert_eq!(admin.list_transactions(&mine().state("Asleep")).await.unwrap_err().kind(), ErrorKind::InvalidArgument);
    let unknown = admin.describe_transactions(&[unique("txn")]).await.unwrap().pop_first().unwrap().1.unwrap_err();
    assert_eq!(unknown.code(), Some(ErrorCode::TransactionalIdNotFound));

    let producers = admin.describe_producers(partitions).await.unwrap().remove(&partitions[0]).unwrap().unwrap();
    let open = producers.iter().find(|it| it.transaction_start == Some(0)).unwrap();
    let (producer_id, producer_epoch) = (open.id, open.epoch as i16);
    admin
        .abort_transaction(&OpenTransaction { partition: partitions[0].clone(), producer_id, producer_epoch, coordinator_epoch: 0 })
        .await
        .unwrap();
    let stable = setup.topic.reader(bootstrap(), &[READ_COMMITTED]).end_offsets(partitions).await.unwrap();
    assert_eq!(stable.into_values().collect::<Vec<_>>(), [3, 0]);

    admin.try_fence_producers(&ids).await.unwrap().remove(&setup.id).unwrap().unwrap();
    setup.assert_committed(&[2]).await;
    assert!(within(producer.commit_transaction()).await.unwrap_err().is_fenced());
}
