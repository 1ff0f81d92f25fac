//! Connectors that an earlier release has stored. `tests/connect/run migration` adds those that need a database.

use milena_client::admin::NewTopic;
use milena_client::{CommittedOffset, Consumer, ConsumerConfig, ProducerRecord};
use milena_connect::{Json, Plugins, TopicPartition, Worker, json};

use crate::fixture::{Scene, call, eventually, expect_states, get, text};

const SINK: &str = "name={id} connector.class=S3Sink topics={id} store.url=file://{dir} value.converter=Json flush.size=1 \
    value.converter.schemas.enable=false partitioner.class=HourlyPartitioner path.format=YYYY-MM-dd/HH errors.tolerance=all";
/// The directory of the sink's record in each dialect.
const ORIGINAL: &str = "2024-03-14";
const CONFLUENT: &str = "year=2024";
const ACCEPT: &str = "set milena.output.version=2";

/// A sink whose topic has one unread record. `metadata` is that of its offset.
async fn sink_with_offset(metadata: &str) -> Scene {
    let scene = Scene::new();
    scene.cluster.send([ProducerRecord::new(&scene.id).value("1").timestamp(1_710_406_800_000)]).await;
    let config = ConsumerConfig::new(&scene.cluster.0).group_id(scene.expand("connect-{id}")).auto_commit(false);
    let mut offset = CommittedOffset::new(0);
    offset.metadata = metadata.to_owned();
    Consumer::new(config).unwrap().commit_offsets([(TopicPartition::new(&scene.id, 0), offset)]).await.unwrap();
    scene
}

/// Starts a worker whose config topic has `SINK`, its output `record` unless that is null, and a task with the option `task_option`.
async fn start_stored(scene: &Scene, record: Json, task_option: &str) -> Worker {
    let topic = scene.expand("{id}-configs");
    scene.cluster.create(NewTopic::new(&topic).config("cleanup.policy", "compact")).await;
    let mut entries = vec![
        ("connector-{id}", json!({ "properties": scene.properties(SINK) })),
        ("task-{id}-0", json!({ "properties": scene.properties(&format!("{SINK} {task_option}=0")) })),
        ("commit-{id}", json!({ "tasks": 1 })),
    ];
    if !record.is_null() {
        entries.push(("output-version-{id}", record));
    }
    let entries = Vec::from_iter(entries.into_iter().map(|(key, value)| (scene.expand(key), value.to_string())));
    scene.cluster.send(entries.iter().map(|(key, value)| ProducerRecord::new(&topic).key(key).value(value))).await;
    scene.distributed("", Plugins::builtin()).await
}

async fn start_own(scene: &Scene, record: Json) -> Worker {
    start_stored(scene, record, "task.connector.fingerprint").await
}

fn directories(scene: &Scene) -> Vec<String> {
    let entries = std::fs::read_dir(scene.expand("{dir}/topics/{id}")).into_iter().flatten();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).filter(|name| !name.starts_with('_')).collect()
}

async fn expect_written(scene: &Scene, directory: &str) {
    eventually(async || scene.cluster.group_offsets(&scene.expand("connect-{id}")).await, |offsets| *offsets == [1]).await;
    assert_eq!(directories(scene), [directory]);
}

/// Waits until the task has failed with `remedy`, and checks that it has neither written nor skipped its record. Returns the status.
async fn expect_stopped(scene: &Scene, worker: &Worker, remedy: &str) -> String {
    let path = scene.expand("/connectors/{id}/status");
    let status = eventually(async || get(worker, &path).await["tasks"].to_string(), |tasks| tasks.contains(remedy)).await;
    assert!(status.contains("the upgrade steps of 0.12.0"), "{status}");
    assert_eq!(scene.cluster.group_offsets(&scene.expand("connect-{id}")).await, [0]);
    assert_eq!(directories(scene), [""; 0]);
    status
}

async fn dialect(scene: &Scene, worker: &Worker) -> Json {
    get(worker, &scene.expand("/connectors/{id}/config")).await["store.dialect"].clone()
}

/// The connector's last output record must mark it as migrated.
async fn expect_migrated(scene: &Scene, is_legacy: bool) {
    let topic = scene.expand("{id}-configs");
    let ends = scene.cluster.admin().list_offsets(&[TopicPartition::new(&topic, 0)], milena_client::admin::OffsetSpec::Latest).await;
    let end = ends.unwrap().into_values().next().unwrap().unwrap().unwrap().offset;
    let records = scene.cluster.take(&topic, 0, end.try_into().unwrap()).await;
    let last = records.iter().rfind(|record| text(record.key()) == scene.expand("output-version-{id}")).unwrap();
    let stored = serde_json::from_slice::<Json>(last.value().unwrap()).unwrap();
    let rewritten = json!({ "version": 2, "legacy": is_legacy, "rounds": false });
    // The other members do not concern an S3 sink.
    assert!(stored == rewritten || is_legacy && stored == json!({ "version": 2, "legacy": true }), "{stored}");
}

#[tokio::test]
async fn a_sink_without_a_mark_has_todays_output() {
    // Java and `--reset-offsets` commit no stamp.
    for (record, task_option) in [(Json::Null, "task.class"), (json!({ "version": 2 }), "task.connector.fingerprint")] {
        let scene = sink_with_offset("").await;
        let worker = start_stored(&scene, record, task_option).await;
        expect_written(&scene, CONFLUENT).await;
        assert_eq!(dialect(&scene, &worker).await, Json::Null);
        expect_migrated(&scene, false).await;
    }
}

#[tokio::test]
async fn a_new_sink_at_offsets_without_a_stamp_has_todays_output() {
    let scene = sink_with_offset("").await;
    let worker = scene.distributed("", Plugins::builtin()).await;
    scene.put(&worker, SINK).await;
    expect_written(&scene, CONFLUENT).await;
    expect_migrated(&scene, false).await;

    let scene = sink_with_offset("").await;
    let worker = scene.standalone("").await;
    scene.put(&worker, SINK).await;
    expect_written(&scene, CONFLUENT).await;
}

#[tokio::test]
async fn a_legacy_sink_gets_the_original_dialect_as_an_option() {
    let cases =
        [(json!({ "version": 2, "legacy": true }), "milena"), (json!({ "version": 2 }), "milena legacy"), (Json::Null, "milena legacy")];
    for (record, stamp) in cases {
        let scene = sink_with_offset(stamp).await;
        let worker = start_own(&scene, record).await;
        expect_written(&scene, ORIGINAL).await;
        assert_eq!(dialect(&scene, &worker).await, "original");
        expect_migrated(&scene, true).await;
        // A copy of the configuration from before the upgrade lacks the option.
        scene.put(&worker, SINK).await;
        scene.cluster.send([ProducerRecord::new(&scene.id).value("2").timestamp(1_710_406_800_000)]).await;
        eventually(async || scene.cluster.group_offsets(&scene.expand("connect-{id}")).await, |offsets| *offsets == [2]).await;
        assert_eq!((directories(&scene), dialect(&scene, &worker).await), (vec![ORIGINAL.to_owned()], "original".into()));

        scene.put(&worker, &format!("{SINK} store.dialect=confluent")).await;
        scene.cluster.send([ProducerRecord::new(&scene.id).value("3").timestamp(1_710_406_800_000)]).await;
        eventually(async || directories(&scene), |found| found.contains(&CONFLUENT.to_owned())).await;
        expect_migrated(&scene, false).await;
    }
}

#[tokio::test]
async fn a_standalone_worker_names_the_options_that_it_cannot_store() {
    for (dialect, directory) in [("original", ORIGINAL), ("confluent", CONFLUENT)] {
        let scene = sink_with_offset("milena legacy output=1 exact").await;
        let worker = scene.standalone("").await;
        scene.put(&worker, SINK).await;
        expect_stopped(&scene, &worker, ACCEPT).await;
        scene.put(&worker, &format!("{SINK} milena.output.version=2")).await;
        expect_stopped(&scene, &worker, "needs store.dialect=original").await;
        scene.put(&worker, &format!("{SINK} milena.output.version=2 store.dialect={dialect}")).await;
        expect_written(&scene, directory).await;
    }
}

#[tokio::test]
async fn a_sink_that_may_have_the_first_output_stops_until_the_option_is_set() {
    let cases = [
        (json!({ "version": 1 }), "", ORIGINAL),
        (json!({ "version": null, "legacy": false }), "milena", CONFLUENT),
        (Json::Null, "milena legacy output=1", ORIGINAL),
    ];
    for (record, stamp, directory) in cases {
        let scene = sink_with_offset(stamp).await;
        let worker = start_own(&scene, record).await;
        expect_stopped(&scene, &worker, ACCEPT).await;
        let refusal = worker.put_connector(scene.properties(&format!("{SINK} milena.output.version=1"))).await.unwrap_err();
        assert!(refusal.to_string().contains("milena.output.version"), "{refusal}");
        scene.put(&worker, &format!("{SINK} milena.output.version=2")).await;
        expect_written(&scene, directory).await;
        expect_migrated(&scene, directory == ORIGINAL).await;
    }
}

#[tokio::test]
async fn the_tasks_of_an_early_release_are_evidence_that_outlasts_them() {
    let scene = sink_with_offset("").await;
    let worker = start_own(&scene, Json::Null).await;
    assert!(expect_stopped(&scene, &worker, ACCEPT).await.contains("store.dialect=original"));

    assert_eq!(call(&worker, &scene.expand("DELETE /connectors/{id}"), Json::Null).await.0, 204);
    worker.stop().await;
    let worker = scene.distributed("", Plugins::builtin()).await;
    scene.put(&worker, SINK).await;
    expect_stopped(&scene, &worker, ACCEPT).await;

    scene.put(&worker, &format!("{SINK} milena.output.version=2 store.dialect=original")).await;
    expect_written(&scene, ORIGINAL).await;
    // The record replaces the option.
    scene.put(&worker, &format!("{SINK} store.dialect=original")).await;
    scene.cluster.send([ProducerRecord::new(&scene.id).value("2")]).await;
    eventually(async || scene.cluster.group_offsets(&scene.expand("connect-{id}")).await, |offsets| *offsets == [2]).await;
}

#[tokio::test]
async fn an_undecided_standalone_source_stops_until_the_option_is_set() {
    let scene = Scene::new();
    let source = "name=in connector.class=FileStreamSource file={dir}/in topic={id}";
    let run = async |options: &str, count| {
        let worker = scene.standalone("").await;
        scene.put(&worker, &format!("{source} {options}")).await;
        scene.append("in", &format!("{count}\n"));
        assert_eq!(scene.cluster.values(&scene.id, count).await.last(), Some(&count.to_string()));
        worker.stop().await;
    };
    run("", 1).await;
    let file = scene.expand("{dir}/offsets");
    let mut offsets: Json = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    let entry = json!(["__milena.undecided", { "connector": "in" }, { "may_be_version": 1 }]);
    offsets["offsets"].as_array_mut().unwrap().push(entry);
    std::fs::write(&file, offsets.to_string()).unwrap();

    let worker = scene.standalone("").await;
    scene.put(&worker, source).await;
    let status = expect_states(&worker, "in", &["RUNNING", "FAILED"]).await.to_string();
    assert!(status.contains(ACCEPT) && !status.contains("store.dialect"), "{status}");
    worker.stop().await;
    run("milena.output.version=2", 2).await;
    run("", 3).await;
}
