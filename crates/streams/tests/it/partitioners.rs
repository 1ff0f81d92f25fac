//! Inputs whose producers do not place keys as Java's does.

use milena_client::{Partitioner, Producer, ProducerConfig, ProducerRecord};
use milena_streams::{ErrorKind, State, Streams, StreamsBuilder, Topology, Windowed, Windows};

use crate::fixture::{Application, Output, bootstrap, close, ms, until, within};

const PARTITIONS: i32 = 4;
const KEYS: usize = 40;

fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("key-{number}"))
}

fn standard(partitioner: Partitioner) -> ProducerConfig {
    ProducerConfig::new(bootstrap()).partitioner(partitioner)
}

fn custom() -> ProducerConfig {
    ProducerConfig::new(bootstrap()).custom_partitioner(|request| Some(i32::from(*request.key?.last()?) % request.partition_count))
}

async fn write(topic: &str, config: ProducerConfig) {
    let producer = Producer::new(config).unwrap();
    for key in keys() {
        producer.send(ProducerRecord::new(topic).key(&key).value("v")).await.unwrap();
    }
    producer.flush().await.unwrap();
}

struct Join {
    app: Application,
    orders: String,
    rows: String,
    output: String,
}

impl Join {
    async fn new() -> Self {
        let app = Application::new();
        let orders = app.topic("orders", PARTITIONS).await;
        let rows = app.topic("rows", PARTITIONS).await;
        let output = app.topic("out", 1).await;
        Self { app, orders, rows, output }
    }

    fn direct(&self) -> Topology {
        let builder = StreamsBuilder::new();
        let table = builder.table::<String, String>(&self.rows, "rows").latest_rows();
        builder.stream::<String, String>(&self.orders).join_table(&table, |order, _| order).to(&self.output);
        builder.build().unwrap()
    }

    fn repartitioned(&self) -> Topology {
        let builder = StreamsBuilder::new();
        let table = builder.stream::<String, Option<String>>(&self.rows).repartition("rows", None).to_table("rows").latest_rows();
        builder.stream::<String, String>(&self.orders).repartition("orders", None).join_table(&table, |order, _| order).to(&self.output);
        builder.build().unwrap()
    }
}

#[tokio::test]
async fn a_join_of_inputs_with_different_partitioners_stops_until_they_are_repartitioned_or_abandoned() {
    let join = Join::new().await;
    write(&join.rows, standard(Partitioner::ConsistentRandom)).await;
    let streams = Streams::start(&join.direct(), join.app.config("a")).await.unwrap();
    until(|| streams.metrics().records_processed == KEYS as u64).await;
    close(streams).await;

    // The rows are now only in the store.
    write(&join.orders, standard(Partitioner::Murmur2Random)).await;
    let streams = Streams::start(&join.direct(), join.app.config("a")).await.unwrap();
    let error = within(streams.run_until(std::future::pending::<()>())).await.unwrap_err();
    let parts = [join.orders.as_str(), "murmur2", &join.rows, "CRC-32"];
    assert!(error.kind() == ErrorKind::Topic && parts.iter().all(|part| error.to_string().contains(part)), "{error}");
    drop(streams);

    let as_after_reset = Application::new();
    let streams = Streams::start(&join.repartitioned(), as_after_reset.config("a")).await.unwrap();
    let mut reader = Output::new(&join.output, 1);
    let mut missing = Vec::from_iter(keys().map(|key| format!("{key}=v")));
    while !missing.is_empty() {
        let joined = reader.texts(1).await;
        missing.retain(|result| !joined.contains(result));
    }
    close(streams).await;

    write(&join.orders, standard(Partitioner::Murmur2Random)).await;
    let streams = Streams::start(&join.direct(), join.app.config("a").abandon_topic(&join.rows)).await.unwrap();
    until(|| streams.metrics().records_processed >= KEYS as u64).await;
    close(streams).await;
}

#[tokio::test]
async fn inputs_with_the_same_partitioner_are_joined() {
    let known = [Partitioner::Murmur2Random, Partitioner::ConsistentRandom, Partitioner::Fnv1a];
    for config in known.map(standard).into_iter().chain([custom()]) {
        let join = Join::new().await;
        write(&join.rows, config.clone()).await;
        write(&join.orders, config).await;
        let streams = Streams::start(&join.direct(), join.app.config("a")).await.unwrap();
        assert_eq!(Output::new(&join.output, 1).texts(KEYS).await.len(), KEYS);
        close(streams).await;
    }
}

fn count(input: &str, is_repartitioned: bool) -> Topology {
    let builder = StreamsBuilder::new();
    let stream = builder.stream::<String, String>(input);
    let stream = if is_repartitioned { stream.repartition("keyed", None) } else { stream };
    stream.group_by_key().count("counts");
    builder.build().unwrap()
}

fn finds(streams: &Streams, key: &String) -> bool {
    let store = streams.locate("counts", key).and_then(|_| streams.store_for("counts", key));
    store.is_ok_and(|store| store.key_value::<String, i64>().unwrap().get(key).unwrap().is_some())
}

#[tokio::test]
async fn a_query_fails_instead_of_missing_a_key_in_another_partition() {
    let app = Application::new();
    let input = app.topic("in", PARTITIONS).await;
    let key = "key".to_owned();
    // The only record, so one of two instances has no evidence of its own.
    let elsewhere = (milena_protocol::hash::partition_of_key(key.as_bytes(), PARTITIONS) + 1) % PARTITIONS;
    app.send([ProducerRecord::new(&input).key(&key).value("v").partition(elsewhere)]).await;
    let topology = count(&input, false);
    let only = Streams::start(&topology, app.config("a")).await.unwrap();
    until(|| finds(&only, &key)).await;
    close(only).await;

    let a = Streams::start(&topology, app.config("a")).await.unwrap();
    let b = Streams::start(&topology, app.config("b")).await.unwrap();
    until(|| [&a, &b].iter().all(|streams| streams.state() == State::Running && streams.metrics().active_tasks == 2)).await;
    for streams in [&a, &b] {
        let is_refused = |error: milena_streams::Error| error.kind() == ErrorKind::Topic && error.to_string().contains(&input);
        assert!(streams.locate("counts", &key).is_err_and(is_refused));
        assert!(streams.store_for("counts", &key).is_err());
    }
    close(b).await;
    close(a).await;

    let abandoning = Streams::start(&topology, app.config("a").abandon_topic(&input)).await.unwrap();
    assert!(abandoning.locate("counts", &key).is_ok());
    close(abandoning).await;

    let as_after_reset = Application::new();
    let topology = count(&input, true);
    let a = Streams::start(&topology, as_after_reset.config("a")).await.unwrap();
    let b = Streams::start(&topology, as_after_reset.config("b")).await.unwrap();
    until(|| b.metrics().active_tasks == 4 && a.metrics().active_tasks == 4 && (finds(&a, &key) || finds(&b, &key))).await;
    close(b).await;
    close(a).await;
}

#[tokio::test]
async fn the_windowed_keys_that_the_library_has_written_are_located() {
    let app = Application::new();
    let input = app.topic("in", PARTITIONS).await;
    let windows = app.topic("windows", PARTITIONS).await;
    write(&input, standard(Partitioner::Murmur2Random)).await;
    let builder = StreamsBuilder::new();
    let grouped = builder.stream::<String, String>(&input).group_by_key();
    grouped.windowed_by(Windows::tumbling(ms(1000)).grace(ms(60_000))).count("counts").materialize("copy").to(&windows);
    builder.table::<Windowed<String>, i64>(&windows, "read");
    let topology = builder.build().unwrap();
    let streams = Streams::start(&topology, app.config("a")).await.unwrap();
    until(|| streams.metrics().records_processed == 2 * KEYS as u64).await;
    close(streams).await;

    let a = Streams::start(&topology, app.config("a")).await.unwrap();
    let b = Streams::start(&topology, app.config("b")).await.unwrap();
    until(|| [&a, &b].iter().all(|streams| streams.metrics().active_tasks == 4)).await;
    for streams in [&a, &b] {
        let results = ["counts", "read"].map(|store| streams.locate(store, &"key-0".to_owned()).err().map(|error| error.to_string()));
        assert_eq!(results, [None, None]);
    }
    close(b).await;
    close(a).await;
}
