//! Topics and offsets that are deleted, replaced or given more partitions: the application stops instead of computing wrong results.

use std::collections::BTreeMap;

use milena_client::admin::NewTopic;
use milena_client::{CommittedOffset, Consumer, ConsumerConfig, ProducerRecord, TopicPartition};
use milena_streams::{ErrorKind, State, Streams, StreamsBuilder, StreamsConfig, Topology};

use crate::fixture::{Application, Output, admin, bootstrap, close, ms, until, until_async, within, word_count};

/// A word count that has counted each word once, and is stopped. Instance `a` has its state.
struct Counted {
    app: Application,
    topology: Topology,
    input: String,
    output: String,
    changelog: String,
    repartition: String,
}

impl Counted {
    async fn new() -> Self {
        let app = Application::new();
        let (input, output) = (app.topic("in", 1).await, app.topic("out", 1).await);
        let [changelog, repartition] = ["changelog", "repartition"].map(|kind| format!("{}-counts-{kind}", app.id));
        let counted = Self { topology: word_count(&input, &output), app, input, output, changelog, repartition };
        counted.app.send_words(&counted.input, 1, 1).await;
        counted.count_to(1, counted.app.config("a")).await;
        counted
    }

    /// Runs until the store has the count `total` for every word, and nothing is left to process.
    async fn count_to(&self, total: i64, config: StreamsConfig) {
        let streams = Streams::start(&self.topology, config).await.unwrap();
        let counts = || {
            let store = streams.store("counts").ok()?;
            let view = store.key_value::<String, i64>().unwrap();
            Some(Vec::from_iter(view.range(..).unwrap().map(|entry| entry.unwrap().1)))
        };
        until(|| streams.metrics().records_processed >= 21 && counts() == Some(vec![total; 20])).await;
        close(streams).await;
    }

    async fn assert_refused(&self, instance: &str, expected: &str) {
        let error = Streams::start(&self.topology, self.app.config(instance)).await.unwrap_err();
        let reset = format!("`milena streams-reset --application-id {} --input-topics {}`", self.app.id, self.input);
        assert!(error.kind() == ErrorKind::Topic && error.to_string().contains(expected) && error.to_string().contains(&reset), "{error}");
    }

    /// Does what `milena streams-reset` does.
    async fn reset(&self) {
        commit(&self.app, &self.input, CommittedOffset::new(0)).await;
        for topic in admin().list_topics().await.unwrap().iter().filter(|it| [&self.changelog, &self.repartition].contains(&&it.name)) {
            delete(&self.app, &topic.name).await;
        }
    }
}

/// Waits until the broker has also deleted the topic's offsets.
async fn delete(app: &Application, topic: &str) {
    let admin = admin();
    admin.delete_topic(topic).await.unwrap();
    until_async(async || admin.list_topics().await.unwrap().iter().all(|listed| listed.name != topic)).await;
    until_async(async || admin.list_group_offsets(&app.id).await.unwrap().keys().all(|partition| partition.topic() != topic)).await;
}

async fn recreate(app: &Application, topic: &str) {
    delete(app, topic).await;
    admin().try_create_topics(&[NewTopic::new(topic).partitions(1)]).await.unwrap().all().unwrap();
    until_async(async || admin().describe_topic(topic).await.is_ok()).await;
}

async fn grow(topic: &str, partitions: usize) {
    admin().create_partitions(topic, partitions.try_into().unwrap(), None).await.unwrap();
    until_async(async || admin().describe_topic(topic).await.unwrap().partitions.len() == partitions).await;
}

async fn commit(app: &Application, topic: &str, offset: CommittedOffset) {
    let consumer = Consumer::new(ConsumerConfig::new(bootstrap()).group_id(&app.id).auto_commit(false)).unwrap();
    consumer.commit_offsets([(TopicPartition::new(topic, 0), offset)]).await.unwrap();
}

fn copy(input: &str, output: &str) -> Topology {
    let builder = StreamsBuilder::new();
    builder.stream::<String, String>(input).to(output);
    builder.build().unwrap()
}

#[tokio::test]
async fn a_lost_internal_topic_is_refused_on_every_disk_until_a_reset() {
    let counted = Counted::new().await;
    let (app, changelog, repartition) = (&counted.app, &counted.changelog, &counted.repartition);
    delete(app, repartition).await;
    for instance in ["a", "b"] {
        counted.assert_refused(instance, &format!("repartition topic {repartition} is missing")).await;
    }
    delete(app, changelog).await;
    for instance in ["a", "b"] {
        counted.assert_refused(instance, "is missing").await;
    }
    counted.reset().await;
    counted.count_to(1, app.config("b")).await;
    // Instance a still has the store from before the reset.
    app.send_words(&counted.input, 1, 1).await;
    counted.count_to(2, app.config("a")).await;
}

#[tokio::test]
async fn a_replaced_internal_topic_is_refused_until_it_is_abandoned() {
    let counted = Counted::new().await;
    for (topic, total) in [(&counted.repartition, 2), (&counted.changelog, 1)] {
        recreate(&counted.app, topic).await;
        for instance in ["a", "b"] {
            counted.assert_refused(instance, &format!("{topic} was deleted and created again")).await;
        }
        counted.app.send_words(&counted.input, 1, 1).await;
        counted.count_to(total, counted.app.config("a").abandon_topic(topic)).await;
        close(Streams::start(&counted.topology, counted.app.config("b")).await.unwrap()).await;
    }
}

#[tokio::test]
async fn a_replaced_input_of_a_store_is_refused_until_it_is_abandoned_or_the_application_is_reset() {
    let counted = Counted::new().await;
    let (app, input) = (&counted.app, &counted.input);
    let replace = async || {
        recreate(app, input).await;
        Application::new().send_words(input, 1, 1).await;
        for instance in ["a", "b"] {
            counted.assert_refused(instance, &format!("input topic {input} was deleted and created again")).await;
        }
    };
    replace().await;
    counted.count_to(2, app.config("a").abandon_topic(input)).await;
    close(Streams::start(&counted.topology, app.config("b")).await.unwrap()).await;
    replace().await;
    counted.reset().await;
    counted.count_to(1, app.config("a")).await;
}

#[tokio::test]
async fn a_replaced_input_that_only_looks_up_rows_is_read_from_its_start() {
    let app = Application::new();
    let [orders, rows, output] = [app.topic("orders", 1).await, app.topic("rows", 1).await, app.topic("out", 1).await];
    let builder = StreamsBuilder::new();
    let table = builder.table::<String, String>(&rows, "rows").latest_rows();
    builder.stream::<String, String>(&orders).join_table(&table, |order, row| order + &row).to(&output);
    let topology = builder.build().unwrap();
    let mut reader = Output::new(&output, 1);
    app.send([ProducerRecord::new(&rows).key("k").value("!")]).await;
    for order in ["old", "new"] {
        Application::new().send([ProducerRecord::new(&orders).key("k").value(order)]).await;
        let streams = Streams::start(&topology, app.config("a")).await.unwrap();
        assert_eq!(reader.texts(1).await, [format!("k={order}!")]);
        close(streams).await;
        recreate(&app, &orders).await;
    }
}

#[tokio::test]
async fn an_intact_store_is_evidence_with_the_offsets_of_an_earlier_release() {
    let counted = Counted::new().await;
    let (app, released) = (&counted.app, |offset| CommittedOffset::new(offset).with_metadata("stream-time=0"));
    commit(app, &counted.input, released(1)).await;
    app.send_words(&counted.input, 1, 1).await;
    counted.count_to(2, app.config("a")).await;

    commit(app, &counted.input, released(2)).await;
    delete(app, &counted.repartition).await;
    recreate(app, &counted.changelog).await;
    counted.assert_refused("a", "changelog was deleted and created again").await;
    delete(app, &counted.changelog).await;
    counted.assert_refused("a", "changelog is missing").await;
}

#[tokio::test]
async fn state_without_offsets_is_refused_until_offsets_are_set() {
    let counted = Counted::new().await;
    let (app, admin) = (&counted.app, admin());
    let offsets = admin.list_group_offsets(&app.id).await.unwrap();
    admin.delete_group(&app.id).await.unwrap();
    counted.assert_refused("b", "has no committed offsets").await;
    let offsets = BTreeMap::from_iter(offsets.into_iter().map(|(partition, committed)| (partition, committed.offset)));
    admin.try_alter_group_offsets(&app.id, &offsets).await.unwrap().all().unwrap();
    app.send_words(&counted.input, 1, 1).await;
    counted.count_to(2, app.config("a")).await;
}

#[tokio::test]
async fn offsets_exist_before_the_first_record_of_an_internal_topic() {
    let app = Application::new();
    let (input, output) = (app.topic("in", 1).await, app.topic("out", 1).await);
    app.send_words(&input, 1, 1).await;
    let topology = word_count(&input, &output);
    let config = app.config("a").commit_interval(ms(600_000));
    let streams = Streams::start(&topology, config).await.unwrap();
    until(|| streams.metrics().records_processed == 21).await;
    let offsets = admin().list_group_offsets(&app.id).await.unwrap();
    assert_eq!((streams.metrics().commits, Vec::from_iter(offsets.values().map(|committed| committed.offset))), (0, vec![0, 0]));
    close(streams).await;
}

#[tokio::test]
async fn a_removed_aggregation_is_left_alone_on_a_new_disk() {
    let Counted { app, input, output, changelog, .. } = Counted::new().await;
    let streams = Streams::start(&copy(&input, &output), app.config("b")).await.unwrap();
    until(|| streams.metrics().commits > 0).await;
    close(streams).await;
    assert!(admin().list_topics().await.unwrap().iter().any(|topic| topic.name == changelog));
}

#[tokio::test]
async fn growing_the_internal_topics_too_is_refused() {
    let counted = Counted::new().await;
    grow(&counted.input, 2).await;
    grow(&counted.repartition, 2).await;
    grow(&counted.changelog, 2).await;
    counted.assert_refused("b", "had 1 partitions. It now has 2").await;
    counted.reset().await;
    counted.count_to(1, counted.app.config("a")).await;
}

#[tokio::test]
async fn added_partitions_stop_a_running_count_before_it_commits() {
    for is_idle in [false, true] {
        let app = Application::new();
        let input = app.topic("in", 1).await;
        let builder = StreamsBuilder::new();
        builder.stream::<String, String>(&input).group_by_key().count("counts");
        let streams = Streams::start(&builder.build().unwrap(), app.config("a").exactly_once()).await.unwrap();
        until(|| streams.state() == State::Running).await;
        grow(&input, 2).await;
        app.send((!is_idle).then(|| ProducerRecord::new(&input).partition(0).key("k").value("v"))).await;
        let error = within(streams.run_until(std::future::pending::<()>())).await.unwrap_err();
        assert!(error.to_string().contains("has grown from 1 to 2 partitions"), "{error}");
        assert!(admin().list_group_offsets(&app.id).await.unwrap().values().all(|committed| committed.offset == 0));
    }
}

#[tokio::test]
async fn a_transaction_does_not_commit_the_offset_of_a_replaced_input() {
    let app = Application::new();
    let (input, output) = (app.topic("in", 1).await, app.topic("out", 1).await);
    app.send([ProducerRecord::new(&input).key("k").value("old")]).await;
    let config = app.config("a").exactly_once().commit_interval(ms(600_000)).set("transaction.timeout.ms", "700000").unwrap();
    let streams = Streams::start(&copy(&input, &output), config).await.unwrap();
    until(|| streams.metrics().records_processed == 1).await;
    recreate(&app, &input).await;
    let error = within(streams.close()).await.unwrap_err();
    assert!(error.to_string().starts_with(&format!("input topic {input} was deleted")), "{error}");
    assert_eq!(admin().list_group_offsets(&app.id).await.unwrap(), BTreeMap::new());
}

#[tokio::test]
async fn an_offset_that_has_reached_the_successor_of_its_topic_skips_nothing() {
    let app = Application::new();
    let (input, output) = (app.topic("in", 1).await, app.topic("out", 1).await);
    let (topology, mut reader) = (copy(&input, &output), Output::new(&output, 1));
    app.send([ProducerRecord::new(&input).key("k").value("old")]).await;
    let streams = Streams::start(&topology, app.config("a").exactly_once()).await.unwrap();
    assert_eq!(reader.texts(1).await, ["k=old"]);
    close(streams).await;
    until_async(async || admin().list_group_offsets(&app.id).await.unwrap().values().any(|committed| committed.offset == 1)).await;
    let (_, stale) = admin().list_group_offsets(&app.id).await.unwrap().pop_first().unwrap();

    recreate(&app, &input).await;
    commit(&app, &input, CommittedOffset::new(stale.offset).with_metadata(stale.metadata)).await;
    let producer = Application::new();
    producer.send(["first", "second"].map(|value| ProducerRecord::new(&input).key("k").value(value))).await;
    let streams = Streams::start(&topology, app.config("a").exactly_once()).await.unwrap();
    assert_eq!(reader.texts(1).await, ["k=first"]);
    close(streams).await;
}

#[tokio::test]
async fn an_input_before_a_repartition_may_grow() {
    let counted = Counted::new().await;
    grow(&counted.input, 3).await;
    counted.app.send_words(&counted.input, 3, 1).await;
    counted.count_to(4, counted.app.config("b")).await;
}

#[tokio::test]
async fn the_loss_of_any_one_offset_is_refused_until_it_is_set() {
    let app = Application::new();
    let (input, output) = (app.topic("in", 2).await, app.topic("out", 1).await);
    let (topology, mut reader) = (word_count(&input, &output), Output::new(&output, 1));
    app.send_words(&input, 2, 1).await;
    let config = || app.config("a").exactly_once();
    let streams = Streams::start(&topology, config()).await.unwrap();
    reader.expect_counts(2).await;
    close(streams).await;
    let committed = admin().list_group_offsets(&app.id).await.unwrap();
    assert_eq!(committed.len(), 4);
    for (partition, offset) in committed {
        admin().try_delete_group_offsets(&app.id, std::slice::from_ref(&partition)).await.unwrap().all().unwrap();
        let error = Streams::start(&topology, config()).await.unwrap_err();
        assert!(error.kind() == ErrorKind::Topic && error.to_string().contains(&format!("lost its offsets in {partition},")), "{error}");
        let consumer = Consumer::new(ConsumerConfig::new(bootstrap()).group_id(&app.id).auto_commit(false)).unwrap();
        consumer.commit_offsets([(partition, CommittedOffset::new(offset.offset).with_metadata(offset.metadata))]).await.unwrap();
    }
    app.send_words(&input, 2, 1).await;
    let streams = Streams::start(&topology, config()).await.unwrap();
    reader.expect_counts(4).await;
    close(streams).await;
}

#[tokio::test]
async fn setting_only_some_of_the_expired_offsets_is_refused() {
    let counted = Counted::new().await;
    admin().delete_group(&counted.app.id).await.unwrap();
    commit(&counted.app, &counted.input, CommittedOffset::new(1)).await;
    counted.assert_refused("a", &format!("lost its offsets in {}", counted.repartition)).await;
}

#[tokio::test]
async fn offsets_that_a_tool_has_set_in_a_sorted_topic_need_consent() {
    let app = Application::new();
    let input = app.topic("in", 2).await;
    let builder = StreamsBuilder::new();
    builder.stream::<(), String>(&input).repartition("all", Some(1)).group_by(|(), line| line.clone()).reduce("lines", |_, line| line);
    let (topology, repartition) = (builder.build().unwrap(), format!("{}-all-repartition", app.id));
    // The other partition is never idle, so the record waits.
    app.send([ProducerRecord::new(&input).partition(0).value("waits")]).await;
    let config = || app.config("a").exactly_once().set("milena.watermark.idle.ms", "600000").unwrap();
    let streams = Streams::start(&topology, config()).await.unwrap();
    until(|| streams.metrics().waiting_tasks == 1).await;
    close(streams).await;

    commit(&app, &repartition, CommittedOffset::new(0)).await;
    let error = Streams::start(&topology, config()).await.unwrap_err();
    assert!(error.to_string().contains(&format!("a tool has set the offsets in repartition topic {repartition}")), "{error}");

    // The coordinator stores the same offset in a partition that is empty before its task has committed.
    for (partition, at) in admin().list_group_offsets(&app.id).await.unwrap().into_iter().filter(|(key, _)| key.partition() == 0) {
        let earlier = Vec::from_iter(at.metadata.split(';').filter(|field| !field.starts_with("complete="))).join(";");
        commit(&app, partition.topic(), CommittedOffset::new(at.offset).with_metadata(earlier)).await;
    }
    close(Streams::start(&topology, config()).await.unwrap()).await;

    admin().delete_group(&app.id).await.unwrap();
    commit(&app, &input, CommittedOffset::new(1)).await;
    commit(&app, &repartition, CommittedOffset::new(0)).await;
    let error = Streams::start(&topology, config()).await.unwrap_err();
    assert!(error.to_string().contains(&format!("a tool has set the offsets in repartition topic {repartition}")), "{error}");
    let streams = Streams::start(&topology, config().abandon_topic(&repartition)).await.unwrap();
    until(|| streams.metrics().waiting_tasks == 1).await;
    close(streams).await;

    let unprocessed = std::collections::BTreeMap::from([(TopicPartition::new(&repartition, 0), 1)]);
    admin().try_delete_records(&unprocessed).await.unwrap().all().unwrap();
    let error = Streams::start(&topology, config()).await.unwrap_err();
    assert!(error.to_string().contains(&format!("{repartition} has lost its first records")), "{error}");
}
