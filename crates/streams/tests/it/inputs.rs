//! Inputs that lose records before the application has read them, and offsets that are lost while it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use milena_client::admin::{Admin, NewTopic};
use milena_client::{ClientConfig, Consumer, ConsumerConfig, OffsetReset, Producer, ProducerConfig, ProducerRecord, TopicPartition};
use milena_streams::{ErrorKind, Streams, StreamsBuilder, StreamsConfig};
use milena_testkit::TestBroker;

use crate::fixture::{Application, Output, admin, bootstrap, close, ms, until, until_async, warnings, within};

#[tokio::test]
async fn an_instance_that_rejoins_a_deleted_group_stops_instead_of_counting_again() {
    for exactly_once in [false, true] {
        let app = Application::new();
        let input = app.topic("in", 1).await;
        let output = app.topic("out", 1).await;
        let is_suspended = Arc::new(AtomicBool::new(false));
        let suspended = is_suspended.clone();
        let builder = StreamsBuilder::new();
        let records = builder.stream::<String, String>(&input).map_values(move |value| {
            while suspended.load(Ordering::Relaxed) {
                std::thread::sleep(ms(5));
            }
            value
        });
        records.group_by_key().count("counts").map_values(|count| count.to_string()).to(&output);
        let config = app.config("a").set("max.poll.interval.ms", "2000").unwrap();
        let config = if exactly_once { config.exactly_once() } else { config };
        let streams = Streams::start(&builder.build().unwrap(), config).await.unwrap();
        let record = || [ProducerRecord::new(&input).key("k").value("v")];
        app.send(record()).await;
        Output::new(&output, 1).next().await;
        until(|| streams.metrics().commits > 0).await;

        is_suspended.store(true, Ordering::Relaxed);
        app.send(record()).await;
        // The broker refuses this until the instance has left the group.
        until_async(async || admin().delete_group(&app.id).await.is_ok()).await;
        is_suspended.store(false, Ordering::Relaxed);

        let error = within(streams.run_until(std::future::pending::<()>())).await.unwrap_err();
        let expected = format!("has lost its offsets in {input}-0");
        assert!(error.kind() == ErrorKind::Topic && error.to_string().contains(&expected), "{error}");
    }
}

#[tokio::test]
async fn input_that_is_deleted_before_it_is_processed_stops_the_instance_until_that_is_accepted() {
    let app = Application::new();
    let (input, output) = (app.topic("in", 1).await, app.topic("out", 1).await);
    let builder = StreamsBuilder::new();
    builder.stream::<String, String>(&input).to(&output);
    let (topology, mut reader) = (builder.build().unwrap(), Output::new(&output, 1));
    let records = |count| (0..count).map(|_| ProducerRecord::new(&input).key("k").value("v"));
    // A new application on an old topic misses nothing, and neither does one that has read what is deleted.
    for (written, log_start, remaining, missing) in
        [(3, 2, 1, None), (1, 3, 1, None), (6, 8, 2, Some("4 to 7")), (3, 13, 0, Some("10 to 12"))]
    {
        app.send(records(written)).await;
        admin().try_delete_records(&BTreeMap::from([(TopicPartition::new(&input, 0), log_start)])).await.unwrap().all().unwrap();
        let mut config = app.config("a");
        if let Some(missing) = missing {
            let streams = Streams::start(&topology, config.clone().set("auto.offset.reset", "earliest").unwrap()).await.unwrap();
            let error = within(streams.run_until(std::future::pending::<()>())).await.unwrap_err();
            assert!(error.kind() == ErrorKind::Topic && error.to_string().contains(&format!("offsets {missing} of {input}-0")), "{error}");
            assert_eq!(streams.metrics().records_processed, 0);
            config = config.abandon_topic(&input);
        }
        let streams = Streams::start(&topology, config).await.unwrap();
        reader.texts(remaining).await;
        let offset = async || admin().list_group_offsets(&app.id).await.unwrap().into_values().next().map(|at| at.offset);
        until_async(async || offset().await == Some(log_start + remaining as i64)).await;
        close(streams).await;
    }
}

#[tokio::test]
async fn aborted_input_is_not_processed_and_its_deletion_is_no_gap() {
    let app = Application::new();
    let (input, output) = (app.topic("in", 1).await, app.topic("out", 1).await);
    let builder = StreamsBuilder::new();
    builder.stream::<String, String>(&input).to(&output);
    let (topology, mut reader) = (builder.build().unwrap(), Output::new(&output, 1));
    let producer = Producer::new(ProducerConfig::new(bootstrap()).transactional_id(&app.id)).unwrap();
    producer.init_transactions().await.unwrap();
    for end in [4, 8] {
        for value in ["committed", "aborted"] {
            producer.begin_transaction().unwrap();
            producer.send(ProducerRecord::new(&input).key("k").value(value)).await.unwrap().await.unwrap();
            if value == "aborted" { producer.abort_transaction().await } else { producer.commit_transaction().await }.unwrap();
        }
        let streams = Streams::start(&topology, app.config("a")).await.unwrap();
        assert_eq!(reader.texts(1).await, ["k=committed"]);
        until_async(async || admin().list_group_offsets(&app.id).await.unwrap().values().any(|at| at.offset == end)).await;
        assert_eq!(streams.metrics().records_processed, 1);
        close(streams).await;
        admin().try_delete_records(&BTreeMap::from([(TopicPartition::new(&input, 0), end)])).await.unwrap().all().unwrap();
    }
}

/// A broker that compacts often, with the compacted topic `rows`.
struct Compacting {
    broker: TestBroker,
    producer: Producer,
}

impl Compacting {
    async fn start() -> Self {
        let options = [("group.initial.rebalance.delay.ms", "0"), ("log.cleaner.backoff.ms", "50")];
        let broker = TestBroker::start_on_loopback(&options).await;
        let producer = Self::create_topic(&broker).await;
        Self { broker, producer }
    }

    async fn create_topic(broker: &TestBroker) -> Producer {
        let address = broker.address().to_string();
        let settings =
            [("cleanup.policy", "compact"), ("segment.ms", "1"), ("delete.retention.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
        let topic = settings.into_iter().fold(NewTopic::new("rows").partitions(1), |topic, (name, value)| topic.config(name, value));
        Admin::new(ClientConfig::new(&address)).unwrap().try_create_topics(&[topic]).await.unwrap().all().unwrap();
        Producer::new(ProducerConfig::new(&address)).unwrap()
    }

    async fn replace_topic(&mut self) {
        Admin::new(ClientConfig::new(self.broker.address().to_string())).unwrap().delete_topic("rows").await.unwrap();
        self.producer = Self::create_topic(&self.broker).await;
    }

    async fn write(&self, key: &str, value: Option<&str>) {
        let record = ProducerRecord::new("rows").key(key);
        self.producer.send(value.into_iter().fold(record, |record, value| record.value(value))).await.unwrap();
        self.producer.flush().await.unwrap();
    }

    /// Writes a tombstone for `key`, and other records until compaction has removed it.
    async fn delete_without_trace(&self, key: &str) {
        self.write(key, None).await;
        until_async(async || !self.keys().await.contains(key)).await;
    }

    async fn keys(&self) -> BTreeSet<String> {
        self.write("filler", Some("")).await;
        let config = ConsumerConfig::new(self.broker.address().to_string()).auto_offset_reset(OffsetReset::Earliest);
        let mut consumer = Consumer::new(config).unwrap();
        let partitions = [TopicPartition::new("rows", 0)];
        consumer.assign(partitions.clone()).unwrap();
        let end = consumer.end_offsets(&partitions).await.unwrap()[&partitions[0]];
        let mut keys = BTreeSet::new();
        loop {
            let record = consumer.recv().await.unwrap();
            keys.insert(String::from_utf8(record.key().unwrap().to_vec()).unwrap());
            if record.offset() + 1 >= end {
                return keys;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_deletes_the_rows_whose_tombstones_were_compacted_away() {
    let cluster = Compacting::start().await;
    let directory = tempfile::tempdir().unwrap();
    let builder = StreamsBuilder::new();
    builder.table::<String, String>("rows", "table").filter(|_, _| true).materialize("derived");
    let topology = builder.build().unwrap();
    let config = |disk: &str| {
        StreamsConfig::new("app", cluster.broker.address().to_string()).state_dir(directory.path().join(disk)).commit_interval(ms(30))
    };
    let run_until_it_has = async |key: &str, config: StreamsConfig| {
        cluster.write(key, Some("v")).await;
        let streams = Streams::start(&topology, config).await.unwrap();
        let has = |key: &str| {
            let row = || streams.store("derived").ok()?.key_value::<String, String>().unwrap().get(&key.to_owned()).unwrap();
            row().is_some()
        };
        until(|| has(key)).await;
        let keys = Vec::from_iter(["first", "second", "third", "fourth"].into_iter().filter(|key| has(key)));
        close(streams).await;
        keys.join(" ")
    };

    run_until_it_has("first", config("a")).await;
    cluster.delete_without_trace("never stored").await;
    assert_eq!(run_until_it_has("second", config("a")).await, "first second");
    cluster.delete_without_trace("first").await;
    assert_eq!(run_until_it_has("third", config("b")).await, "second third");
    cluster.delete_without_trace("second").await;
    assert_eq!(run_until_it_has("fourth", config("a").abandon_topic("rows")).await, "second third fourth");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_task_deletes_the_rows_whose_tombstones_were_compacted_while_it_was_behind() {
    let cluster = Compacting::start().await;
    let directory = tempfile::tempdir().unwrap();
    let is_suspended = Arc::new(AtomicBool::new(false));
    let suspended = is_suspended.clone();
    let builder = StreamsBuilder::new();
    let keep = move |key: &String, _: &String| {
        suspended.fetch_or(key == "slow", Ordering::Relaxed);
        while suspended.load(Ordering::Relaxed) {
            std::thread::sleep(ms(5));
        }
        true
    };
    builder.table::<String, String>("rows", "table").filter(keep).materialize("derived");
    let config = StreamsConfig::new("behind", cluster.broker.address().to_string()).state_dir(directory.path()).commit_interval(ms(30));
    let streams = Streams::start(&builder.build().unwrap(), config).await.unwrap();
    let has =
        |key: &str| Some(streams.store("derived").ok()?.key_value::<String, String>().unwrap().get(&key.to_owned()).unwrap().is_some());
    cluster.write("deleted", Some("v")).await;
    cluster.write("slow", Some("v")).await;
    until(|| is_suspended.load(Ordering::Relaxed)).await;
    // The consumer fetches a little ahead of the task.
    for _ in 0..20 {
        cluster.keys().await;
    }
    cluster.delete_without_trace("deleted").await;
    cluster.write("last", Some("v")).await;
    is_suspended.store(false, Ordering::Relaxed);
    until(|| has("last") == Some(true) && has("deleted") == Some(false)).await;
    assert_eq!(has("slow"), Some(true));
    close(streams).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn to_table_reports_that_tombstones_may_have_been_compacted_away() {
    let cluster = Compacting::start().await;
    let directory = tempfile::tempdir().unwrap();
    let builder = StreamsBuilder::new();
    builder.stream::<String, Option<String>>("rows").repartition("rows", None).to_table("table");
    let topology = builder.build().unwrap();
    let run_until_it_has = async |key: &str| {
        cluster.write(key, Some("v")).await;
        let config = StreamsConfig::new("unverified", cluster.broker.address().to_string()).state_dir(directory.path());
        let streams = Streams::start(&topology, config.commit_interval(ms(30))).await.unwrap();
        let row = || streams.store("table").ok()?.key_value::<String, String>().unwrap().get(&key.to_owned()).unwrap();
        until(|| row().is_some()).await;
        close(streams).await;
        warnings(&["table_input_not_verified", "unverified", "rows-0"])
    };
    assert_eq!([run_until_it_has("first").await, run_until_it_has("second").await], [0, 0]);
    cluster.delete_without_trace("first").await;
    assert_eq!(run_until_it_has("third").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rows_of_a_replaced_topic_are_not_taken_for_deleted_ones() {
    let mut cluster = Compacting::start().await;
    let directory = tempfile::tempdir().unwrap();
    let builder = StreamsBuilder::new();
    builder.table::<String, String>("rows", "table");
    builder.stream::<String, String>("other").for_each(|_, _| {});
    let topology = builder.build().unwrap();
    let address = cluster.broker.address().to_string();
    let admin = Admin::new(ClientConfig::new(&address)).unwrap();
    admin.try_create_topics(&[NewTopic::new("other").partitions(1)]).await.unwrap().all().unwrap();
    let config = StreamsConfig::new("replaced", &address).state_dir(directory.path()).commit_interval(ms(30));
    let keeps_first_until = async |cluster: &Compacting, key: &str, config: StreamsConfig| {
        cluster.write(key, Some("v")).await;
        let streams = Streams::start(&topology, config).await.unwrap();
        let row = |key: &str| streams.store("table").ok()?.key_value::<String, String>().unwrap().get(&key.to_owned()).unwrap();
        until(|| row(key).is_some()).await;
        let keeps_first = row("first").is_some();
        close(streams).await;
        keeps_first
    };
    assert!(keeps_first_until(&cluster, "first", config.clone()).await);
    cluster.replace_topic().await;
    for (key, config) in [("second", config.clone().abandon_topic("rows")), ("third", config)] {
        cluster.delete_without_trace("never stored").await;
        assert!(keeps_first_until(&cluster, key, config).await, "{key}");
    }
}

#[tokio::test]
async fn a_consumer_warns_once_of_a_topic_that_stays_missing() {
    let app = Application::new();
    assert_eq!(warnings(&[&app.id]), 0);
    let _consumers = ["classic", "consumer"].map(|protocol| {
        let config = ConsumerConfig::new(crate::fixture::bootstrap()).set("group.protocol", protocol).unwrap();
        let config = config.set("group.id", format!("{}-{protocol}", app.id)).unwrap().set("allow.auto.create.topics", "false").unwrap();
        let mut consumer = Consumer::new(config).unwrap();
        consumer.subscribe(["misspelt", "soon"].map(|name| format!("{}.{name}", app.id))).unwrap();
        tokio::spawn(async move { consumer.recv().await })
    });
    let soon = app.topic("soon", 1).await;
    until(|| warnings(&[&app.id, "subscribed_topic_missing", "misspelt"]) == 2).await;
    assert_eq!(warnings(&[&soon, "subscribed_topic_missing"]), 0);
}
