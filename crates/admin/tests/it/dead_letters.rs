//! Reading cause headers, and replaying records.

use std::collections::BTreeSet;

use milena_admin::dead_letters::{self, DeadLetter, Field, PRODUCER_DEFAULTS, ReplayError, Replayer, TOPIC_OPTION, Writer};
use milena_admin::offset_reset::{GroupKind, commit};
use milena_admin::partitions::{Offsets, look_up};
use milena_client::admin::{ConfigChange, ConfigResource, ConfigResourceType, NewTopic, OffsetSpec};
use milena_client::{Consumer, ConsumerConfig, ConsumerRecord, OffsetReset, Producer, ProducerConfig, ProducerRecord, TopicPartition};
use milena_testkit::loopback_broker;

use crate::fixture::{admin, append, create, delete_before, reader, topic, within};

/// Appends a record with the comma-separated `name=value` pairs of `headers` to `topic`.
async fn record(topic: &str, headers: &str, value: Option<&str>) -> ConsumerRecord {
    let record = value.into_iter().fold(ProducerRecord::new(topic), ProducerRecord::value);
    let pairs = headers.split(',').filter_map(|pair| pair.split_once('='));
    append(topic, pairs.fold(record, |record, (name, value)| record.header(name, Some(value.as_bytes())))).await
}

fn share_cause(topic: &str, partition: &str, offset: &str) -> String {
    format!("__dlq.errors.topic={topic},__dlq.errors.partition={partition},__dlq.errors.offset={offset},__dlq.errors.group=g")
}

fn replayer(sources: &[&str]) -> Replayer {
    let config =
        PRODUCER_DEFAULTS.into_iter().try_fold(ProducerConfig::new(loopback_broker()), |config, (name, value)| config.set(name, value));
    Replayer::new(admin(), Producer::new(config.unwrap()).unwrap(), reader(), sources.iter().map(ToString::to_string).collect())
}

/// Replays `letter`, and returns the value and the header names of the new record in `destination`.
async fn replayed(letter: &ConsumerRecord, destination: &TopicPartition) -> (Option<String>, Vec<String>) {
    let stored = replayer(&[destination.topic()]).send(DeadLetter::detect(letter).unwrap(), None).await.unwrap();
    assert_eq!(stored.partition, destination.partition());
    let record = reader().read(destination, stored.offset.unwrap()).await.unwrap().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (record.value().map(text), record.headers().map(|(name, _)| text(name)).collect())
}

#[tokio::test]
async fn a_copy_returns_to_its_partition_without_cause_and_delay_headers() {
    let (_, [_, second]) = (topic("copy.dead", 0).await, topic("copy", 0).await);
    let headers = format!("trace=1,milena.delay.ms=5,milena.deliver.at=x,{}", share_cause("copy", "1", "7"));
    assert_eq!(replayed(&record("copy.dead", &headers, Some("v")).await, &second).await, (Some("v".into()), vec!["trace".into()]));
}

#[tokio::test]
async fn the_source_is_read_only_if_the_dead_letter_has_nothing_but_its_cause() {
    let (_, [first, _]) = (topic("bare.dead", 0).await, topic("bare", 3).await);
    let bare = record("bare.dead", &share_cause("bare", "0", "1"), None).await;
    assert_eq!(replayed(&bare, &first).await, (Some("1".into()), vec![]));
    delete_before(&first, 2).await;
    let result = replayer(&["bare"]).send(DeadLetter::detect(&bare).unwrap(), None).await;
    assert!(matches!(result, Err(ReplayError::RecordDeleted { offset: 1, .. })), "{result:?}");
    let only_headers = record("bare.dead", &format!("trace=1,{}", share_cause("bare", "0", "1")), None).await;
    assert_eq!(replayed(&only_headers, &first).await, (None, vec!["trace".into()]));
}

#[tokio::test]
async fn a_record_that_failed_twice_keeps_the_headers_of_its_first_failure() {
    let (_, [first, second]) = (topic("twice.dead", 0).await, topic("twice", 0).await);
    let share = format!("{},__dlq.errors.message=rejected", share_cause("twice", "0", "1"));
    let connect = "__connect.errors.topic=twice,__connect.errors.partition=1,__connect.errors.offset=2,__connect.errors.connector.name=c";
    for (headers, writer, name, message, destination, kept) in [
        (format!("{connect},{share}"), Writer::ShareGroup, "g", Some(&b"rejected"[..]), &first, ("__connect.", 4)),
        (format!("{share},{connect}"), Writer::Connector, "c", None, &second, ("__dlq.", 5)),
    ] {
        let record = record("twice.dead", &headers, Some("v")).await;
        let letter = DeadLetter::detect(&record).unwrap();
        assert_eq!((letter.writer(), letter.writer_name().unwrap().as_str(), letter.header(Field::Message)), (writer, name, message));
        let (_, names) = replayed(&record, destination).await;
        assert!(names.len() == kept.1 && names.iter().all(|name| name.starts_with(kept.0)), "{names:?}");
        assert!(DeadLetter::of_share_group(&record, "other").is_none());
    }
}

#[tokio::test]
async fn an_invalid_or_untrusted_dead_letter_is_refused_and_writes_nothing() {
    let (_, own, other) = (topic("bad.dead", 0).await, topic("bad", 1).await, topic("bad.other", 1).await);
    // The first commit creates the internal topic.
    commit(&admin(), "bad", GroupKind::Consumer, &Offsets::from([(own[0].clone(), 0)])).await.unwrap();
    let mut replayer = replayer(&["bad", "bad.gone", "__consumer_offsets"]);
    for ((topic, partition, offset), value, to_topic, reason) in [
        (("bad.other", "0", "0"), Some("v"), None, "the group does not read its topic \"bad.other\""),
        (("bad.other", "0", "0"), None, Some("bad"), "the group does not read its topic \"bad.other\""),
        (("", "0", "0"), Some("v"), None, "the header __dlq.errors.topic is missing or malformed"),
        (("bad", "x", "0"), Some("v"), None, "the header __dlq.errors.partition is missing or malformed"),
        (("bad", "0", "-1"), Some("v"), None, "the header __dlq.errors.offset is missing or malformed"),
        (("bad", "2", "0"), Some("v"), None, "its partition bad-2 does not exist"),
        (("bad.gone", "0", "0"), Some("v"), None, "its partition bad.gone-0 does not exist"),
        (("__consumer_offsets", "0", "0"), Some("v"), None, "its topic __consumer_offsets is internal"),
        (("bad", "0", "0"), Some("v"), Some("bad.typo"), "topic bad.typo does not exist"),
        (("bad", "0", "0"), Some("v"), Some("__consumer_offsets"), "topic __consumer_offsets is internal"),
    ] {
        let record = record("bad.dead", &share_cause(topic, partition, offset), value).await;
        assert_eq!(replayer.send(DeadLetter::detect(&record).unwrap(), to_topic).await.unwrap_err().to_string(), reason);
    }
    let ends = look_up(&admin(), &[own, other].concat(), OffsetSpec::Latest).await.unwrap();
    assert_eq!(Vec::from_iter(ends.into_values()), [1, 0, 1, 0]);
}

#[tokio::test]
async fn a_large_record_is_compressed_and_one_that_still_does_not_fit_affects_no_other() {
    topic("large.dead", 0).await;
    create(&admin(), NewTopic::new("large").partitions(1).config("max.message.bytes", "300")).await;
    let mut replayer = replayer(&["large"]);
    let random: String = (0..400_u32).map(|number| number.wrapping_mul(2_654_435_761).to_string()).collect();
    let too_large = record("large.dead", &share_cause("large", "0", "0"), Some(&random)).await;
    let result = replayer.send(DeadLetter::detect(&too_large).unwrap(), None).await;
    assert!(matches!(result, Err(ReplayError::Refused(_))), "{result:?}");
    let compressible = record("large.dead", &share_cause("large", "0", "0"), Some(&"a".repeat(10_000))).await;
    assert_eq!(replayer.send(DeadLetter::detect(&compressible).unwrap(), None).await.unwrap().offset, Some(0));
}

#[tokio::test]
async fn the_cluster_reports_a_groups_inputs_and_dead_letter_topic() {
    let (admin, [first, _]) = (admin(), topic("inputs", 1).await);
    let inputs = BTreeSet::from(["inputs".to_owned()]);
    assert_eq!(dead_letters::configured_topic(&admin, "inputs-workers").await.unwrap(), None);
    assert!(dead_letters::share_group_topics(&admin, "inputs-workers").await.unwrap().is_empty());
    assert!(dead_letters::consumer_group_topics(&admin, "inputs-sink").await.unwrap().is_empty());

    let group = ConfigResource::new(ConfigResourceType::Group, "inputs-workers");
    admin.alter_configs(&group, &[ConfigChange::set(TOPIC_OPTION, "inputs.dead")]).await.unwrap();
    let offsets = Offsets::from([(first, 0)]);
    commit(&admin, "inputs-workers", GroupKind::Share, &offsets).await.unwrap();
    assert_eq!(dead_letters::configured_topic(&admin, "inputs-workers").await.unwrap().as_deref(), Some("inputs.dead"));
    assert_eq!(dead_letters::share_group_topics(&admin, "inputs-workers").await.unwrap(), inputs);

    let config = ConsumerConfig::new(loopback_broker()).group_id("inputs-sink").auto_commit(false);
    let mut sink = Consumer::new(config.auto_offset_reset(OffsetReset::Earliest)).unwrap();
    sink.subscribe(["inputs"]).unwrap();
    within(sink.recv()).await.unwrap();
    assert_eq!(dead_letters::consumer_group_topics(&admin, "inputs-sink").await.unwrap(), inputs, "before the first commit");
    sink.commit().await.unwrap();
    sink.close().await.unwrap();
    assert_eq!(dead_letters::consumer_group_topics(&admin, "inputs-sink").await.unwrap(), inputs, "without members");
}
