//! Sinks when a topic is recreated or a record is bad.

use milena_client::admin::NewTopic;
use milena_client::{CommittedOffset, Consumer, ConsumerConfig, ProducerRecord};
use milena_connect::{Json, Plugins, TopicPartition, Worker, json};

use crate::fixture::{Scene, call, eventually, expect_states, get, send_for_text};
use crate::mirror_faults::{delete, produce};

const LAKE: &str = "name={id} connector.class=S3Sink topics={id} store.url=file://{dir} value.converter=Json \
    value.converter.schemas.enable=false consumer.override.allow.auto.create.topics=false";

fn numbers(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

/// The lines of the objects in a directory below the topic's, in numerical order.
fn lines(scene: &Scene, directory: &str) -> Vec<String> {
    let files = std::fs::read_dir(scene.expand(&format!("{{dir}}/topics/{{id}}/{directory}"))).into_iter().flatten();
    let text: String = files.map(|entry| std::fs::read_to_string(entry.unwrap().path()).unwrap()).collect();
    let mut lines = Vec::from_iter(text.lines().map(str::to_owned));
    lines.sort_by_key(|line| line.parse::<usize>().ok());
    lines
}

async fn expect_metric(worker: &Worker, scene: &Scene, line: &str) {
    eventually(async || send_for_text(worker, "GET /metrics", "", "").await.1, |text| text.contains(&scene.expand(line))).await;
}

#[tokio::test]
async fn the_offset_of_a_deleted_topic_is_not_committed_to_its_successor() {
    let scene = Scene::new();
    produce(&scene.cluster, &scene.id, &numbers(0..100)).await;
    let worker = scene.standalone("").await;
    scene.put(&worker, LAKE).await;
    expect_metric(&worker, &scene, "records_written_total{connector=\"{id}\",task=\"0\"} 100").await;
    delete(&scene.cluster, &scene.id).await;
    scene.cluster.create(NewTopic::new(&scene.id)).await;
    worker.stop().await;
    // The start of the open object may have been committed while the topic was being deleted.
    assert!(matches!(scene.cluster.group_offsets(&scene.expand("connect-{id}")).await[..], [] | [0]));

    produce(&scene.cluster, &scene.id, &numbers(100..250)).await;
    let worker = scene.standalone("").await;
    scene.put(&worker, &format!("{LAKE} flush.size=50")).await;
    eventually(async || lines(&scene, "partition=0"), |lines| *lines == numbers(0..250)).await;
}

#[tokio::test]
async fn a_running_sink_follows_a_recreated_topic_and_ignores_a_late_commit_for_the_old_one() {
    let (scene, sink) = (Scene::new(), format!("{LAKE} flush.size=10"));
    let group = scene.expand("connect-{id}");
    produce(&scene.cluster, &scene.id, &numbers(0..10)).await;
    let worker = scene.standalone("").await;
    scene.put(&worker, &sink).await;
    eventually(async || scene.cluster.group_offsets(&group).await, |offsets| *offsets == [10]).await;
    let old = scene.cluster.admin().list_group_offsets(&group).await.unwrap().into_values().next().unwrap();
    delete(&scene.cluster, &scene.id).await;
    produce(&scene.cluster, &scene.id, &numbers(10..30)).await;
    eventually(async || lines(&scene, "partition=0"), |lines| *lines == numbers(0..30)).await;
    worker.stop().await;

    delete(&scene.cluster, &scene.id).await;
    produce(&scene.cluster, &scene.id, &numbers(30..50)).await;
    let mut late = CommittedOffset::new(old.offset);
    late.metadata = old.metadata;
    let consumer = Consumer::new(ConsumerConfig::new(&scene.cluster.0).set("group.id", &group).unwrap()).unwrap();
    consumer.commit_offsets([(TopicPartition::new(&scene.id, 0), late)]).await.unwrap();
    let worker = scene.standalone("").await;
    scene.put(&worker, &sink).await;
    eventually(async || lines(&scene, "partition=0"), |lines| *lines == numbers(0..50)).await;
}

#[tokio::test]
async fn a_bad_record_stops_only_its_partition_until_it_is_skipped() {
    let (scene, values) = (Scene::new(), numbers(0..6));
    scene.cluster.create(NewTopic::new(&scene.id).partitions(3)).await;
    // The sink rejects the null in partition 0, and the converter the text in partition 1.
    let record = |partition, index: usize| match (partition, index) {
        (0, 2) => ProducerRecord::new(&scene.id).partition(0),
        (1, 3) => ProducerRecord::new(&scene.id).partition(1).value("{oops"),
        _ => ProducerRecord::new(&scene.id).partition(partition).value(&values[index]),
    };
    scene.cluster.send((0..15).map(|index| record(index as i32 % 3, index / 3))).await;
    let (worker, sink) = (scene.standalone("").await, format!("{LAKE} rotate.schedule.interval.ms=100 errors.restart.backoff.ms=50"));
    scene.put(&worker, &sink).await;
    let is_shown =
        |status: &String| ["FAILED", "-0@2 to errors.skip.records", "-1@3 to errors.skip.records"].iter().all(|it| status.contains(it));
    eventually(async || get(&worker, &scene.expand("/connectors/{id}/status")).await.to_string(), is_shown).await;
    expect_metric(&worker, &scene, r#"partition_stopped{connector="{id}",task="0",topic="{id}",partition="1"} 1"#).await;
    scene.cluster.send((0..3).map(|partition| record(partition, 5))).await;
    let all = async || [0, 1, 2].map(|partition| lines(&scene, &format!("partition={partition}")).concat());
    eventually(&all, |stored| *stored == ["01", "012", "012345"]).await;
    expect_metric(&worker, &scene, "records_written_total{connector=\"{id}\",task=\"0\"} 11\n").await;

    let dead = "errors.deadletterqueue.topic.name={id}-dead errors.deadletterqueue.topic.replication.factor=1";
    scene.put(&worker, &format!("{sink} {dead} errors.skip.records={{id}}-0@2,{{id}}-1@3,{{id}}-0@4")).await;
    eventually(&all, |stored| *stored == ["01345", "01245", "012345"]).await;
    expect_states(&worker, &scene.id, &["RUNNING", "RUNNING"]).await;
    let mut letters = scene.cluster.values(&scene.expand("{id}-dead"), 2).await;
    letters.sort();
    assert_eq!(letters, ["null", "{oops"]);
    let error = worker.put_connector(scene.properties(&format!("{sink} errors.skip.records=t@1"))).await.unwrap_err();
    assert!(error.to_string().contains("orders-0@17"), "{error}");
}

#[tokio::test]
async fn a_task_that_fails_with_its_only_partition_names_the_record_to_skip() {
    let scene = Scene::new();
    produce(&scene.cluster, &scene.id, &["0".to_owned(), "{oops".to_owned()]).await;
    let worker = scene.standalone("").await;
    scene.put(&worker, &format!("{LAKE} errors.restart.max.attempts=0")).await;
    let status = expect_states(&worker, &scene.id, &["RUNNING", "FAILED"]).await.to_string();
    assert!(status.contains("-0@1 to errors.skip.records"), "{status}");
}

#[tokio::test]
async fn a_new_connector_whose_offsets_were_set_has_confluents_paths() {
    let scene = Scene::new();
    scene.cluster.send(["0", "1"].map(|value| ProducerRecord::new(&scene.id).value(value).timestamp(1_710_406_800_000))).await;
    let worker = scene.standalone("").await;
    let config = scene.properties(&format!("{LAKE} flush.size=1 partitioner.class=DailyPartitioner path.format=YYYY"));
    assert_eq!(call(&worker, "POST /connectors", json!({ "name": scene.id, "config": config, "initial_state": "STOPPED" })).await.0, 201);
    let offset = json!({ "partition": { "kafka_topic": scene.id, "kafka_partition": 0 }, "offset": { "kafka_offset": 1 } });
    assert_eq!(call(&worker, &scene.expand("PATCH /connectors/{id}/offsets"), json!({ "offsets": [offset] })).await.0, 200);
    call(&worker, &scene.expand("PUT /connectors/{id}/resume"), Json::Null).await;
    eventually(async || lines(&scene, "year=2024/month=03/day=14"), |lines| *lines == ["1"]).await;
}

#[tokio::test]
async fn an_address_in_librdkafkas_spelling_overrides_the_workers() {
    let (scene, (_broker, other)) = (Scene::new(), crate::mirroring::cluster(&[]).await);
    let worker = scene.standalone("").await;
    scene.append("in", "elsewhere\n");
    let source = "name={id} connector.class=FileStreamSource file={dir}/in topic={id}";
    scene.put(&worker, &format!("{source} producer.override.metadata.broker.list={}", other.0)).await;
    assert_eq!(other.values(&scene.id, 1).await, ["elsewhere"]);
}

#[tokio::test]
async fn an_offset_that_was_copied_from_another_cluster_stays_valid() {
    let scene = Scene::new();
    produce(&scene.cluster, &scene.id, &numbers(0..5)).await;
    let mut copied = CommittedOffset::new(3);
    copied.metadata = format!("milena topic=1/{}", milena_connect::Uuid([7; 16]));
    let consumer = Consumer::new(ConsumerConfig::new(&scene.cluster.0).set("group.id", scene.expand("connect-{id}")).unwrap()).unwrap();
    consumer.commit_offsets([(TopicPartition::new(&scene.id, 0), copied)]).await.unwrap();
    let worker = scene.standalone("").await;
    scene.put(&worker, &format!("{LAKE} flush.size=1")).await;
    eventually(async || lines(&scene, "partition=0"), |lines| *lines == numbers(3..5)).await;
}

#[tokio::test]
async fn a_connector_that_a_java_worker_has_run_keeps_confluents_paths() {
    let scene = Scene::new();
    scene.cluster.send(["0", "1"].map(|value| ProducerRecord::new(&scene.id).value(value).timestamp(1_710_406_800_000))).await;
    let (group, topic) = (scene.expand("connect-{id}"), scene.expand("{id}-configs"));
    scene.cluster.admin().try_alter_group_offsets(&group, &[(TopicPartition::new(&scene.id, 0), 1)].into()).await.unwrap().all().unwrap();
    let sink = format!("{LAKE} flush.size=1 partitioner.class=DailyPartitioner path.format=YYYY");
    let entries = [
        ("connector-{id}", json!({ "properties": scene.properties(&sink) })),
        ("task-{id}-0", json!({ "properties": scene.properties(&format!("{sink} task.class=io.confluent.connect.s3.S3SinkTask")) })),
        ("commit-{id}", json!({ "tasks": 1 })),
    ]
    .map(|(key, value)| (scene.expand(key), value.to_string()));
    scene.cluster.create(NewTopic::new(&topic).partitions(1).config("cleanup.policy", "compact")).await;
    scene.cluster.send(entries.iter().map(|(key, value)| ProducerRecord::new(&topic).key(key).value(value))).await;
    let _worker = scene.distributed("", Plugins::builtin()).await;
    eventually(async || lines(&scene, "year=2024/month=03/day=14"), |lines| *lines == ["1"]).await;
}
