//! Several workers, and the internal topics that they share.

use std::collections::BTreeSet;

use milena_client::ProducerRecord;
use milena_client::admin::NewTopic;
use milena_connect::{Json, Plugins, Worker, json};

use crate::fixture::{Scene, call, eventually, expect_states, get};

/// Waits until all tasks run, on this many workers.
async fn expect_spread(worker: &Worker, tasks: usize, workers: usize) {
    let running = async || {
        let all = get(worker, "/connectors?expand=status").await;
        let tasks = all.as_object().unwrap().values().flat_map(|connector| connector["status"]["tasks"].as_array().unwrap().clone());
        tasks.filter(|task| task["state"] == "RUNNING").map(|task| task["worker_id"].to_string()).collect::<Vec<_>>()
    };
    eventually(running, |ids| ids.len() == tasks && ids.iter().collect::<BTreeSet<_>>().len() == workers).await;
}

#[tokio::test]
async fn tasks_spread_to_a_new_worker_and_return_when_it_leaves() {
    let scene = Scene::new();
    let first = scene.distributed("", Plugins::builtin()).await;
    for name in ["a", "b"] {
        scene.put(&first, &format!("name={name} connector.class=FileStreamSource file={{dir}}/in topic={{id}}-{name}")).await;
    }
    scene.append("in", "1\n");
    expect_spread(&first, 2, 1).await;
    let second = scene.distributed("", Plugins::builtin()).await;
    expect_spread(&second, 2, 2).await;
    scene.append("in", "2\n");
    first.stop().await;
    expect_spread(&second, 2, 1).await;
    scene.append("in", "3\n");
    for topic in ["{id}-a", "{id}-b"] {
        assert_eq!(scene.cluster.values(&scene.expand(topic), 3).await, ["1", "2", "3"]);
    }
}

#[tokio::test]
async fn a_worker_takes_over_the_records_of_a_java_worker() {
    let scene = Scene::new();
    let [configs, offsets] = ["{id}-configs", "{id}-offsets"].map(|topic| scene.expand(topic));
    for topic in [&configs, &offsets] {
        scene.cluster.create(NewTopic::new(topic).partitions(1).config("cleanup.policy", "compact")).await;
    }
    let config = r#"{"properties":{"name":"c","connector.class":"FileStreamSource","file":"{dir}/in","topic":"{id}"}}"#;
    let records = [
        (&configs, "session-key", r#"{"key":"AAAA","algorithm":"HmacSHA256","creation-timestamp":1}"#),
        (&configs, "connector-c", config),
        (&configs, "task-c-0", r#"{"properties":{"task.class":"org.apache.kafka.connect.file.FileStreamSourceTask"}}"#),
        (&configs, "commit-c", r#"{"tasks":1}"#),
        (&configs, "connector-broken", "not JSON"),
        (&offsets, r#"["c",{"filename":"{dir}/in"}]"#, r#"{"position":4}"#),
    ]
    .map(|(topic, key, value)| (topic, scene.expand(key), scene.expand(value)));
    scene.cluster.send(records.iter().map(|(topic, key, value)| ProducerRecord::new(topic).key(key).value(value))).await;
    scene.append("in", "old\nnew\n");
    let worker = scene.distributed("", Plugins::builtin()).await;
    assert_eq!(scene.cluster.values(&scene.id, 1).await, ["new"]);
    assert_eq!(get(&worker, "/connectors").await, json!(["c"]));
}

#[tokio::test]
async fn any_worker_pauses_stops_and_rewinds_a_pipeline() {
    let scene = Scene::new();
    let (first, second) = (scene.distributed("", Plugins::builtin()).await, scene.distributed("", Plugins::builtin()).await);
    let status = async |request: &str, body: Json| call(&second, &scene.expand(request), body).await.0;
    scene.put(&first, "name=in connector.class=FileStreamSource file={dir}/in topic={id}").await;
    scene.put(&first, "name={id} connector.class=FileStreamSink file={dir}/out topics={id}").await;
    expect_spread(&first, 2, 2).await;
    scene.append("in", "1\n2\n");
    scene.expect_file("out", "1\n2\n").await;

    assert_eq!(status("PUT /connectors/{id}/pause", Json::Null).await, 202);
    expect_states(&first, &scene.id, &["PAUSED", "PAUSED"]).await;
    let rewind = json!({ "offsets": [{ "partition": { "filename": scene.expand("{dir}/in") }, "offset": { "position": 2 } }] });
    assert_eq!(status("PATCH /connectors/in/offsets", rewind.clone()).await, 400);
    assert_eq!(status("PUT /connectors/in/stop", Json::Null).await, 204);
    assert_eq!(status("PATCH /connectors/in/offsets", rewind.clone()).await, 200);
    assert_eq!(get(&first, "/connectors/in/offsets").await, rewind);
    assert_eq!(status("PUT /connectors/in/resume", Json::Null).await, 202);
    assert_eq!(scene.cluster.values(&scene.id, 3).await, ["1", "2", "2"]);
    scene.expect_file("out", "1\n2\n").await;
    assert_eq!(status("PUT /connectors/{id}/resume", Json::Null).await, 202);
    scene.expect_file("out", "1\n2\n2\n").await;

    assert_eq!(status("PUT /connectors/{id}/stop", Json::Null).await, 204);
    expect_states(&first, &scene.id, &["STOPPED"]).await;
    assert_eq!(status("DELETE /connectors/{id}/offsets", Json::Null).await, 200);
    assert_eq!(status("PUT /connectors/{id}/resume", Json::Null).await, 202);
    scene.expect_file("out", "1\n2\n2\n1\n2\n2\n").await;
}

#[tokio::test]
async fn unsafe_internal_topics_are_refused() {
    let scene = Scene::new();
    scene.cluster.create(NewTopic::new(scene.expand("{id}-wide")).partitions(2).config("cleanup.policy", "compact")).await;
    scene.cluster.create(NewTopic::new(scene.expand("{id}-deleting")).partitions(1)).await;
    let cases = [
        ("config.storage.replication.factor=3", "config.storage.replication.factor=3"),
        ("config.storage.topic={id}-wide", "must have one partition"),
        ("offset.storage.topic={id}-deleting", "cleanup.policy=delete"),
        ("status.storage.topic={id}-offsets", "must differ"),
    ];
    for (option, reason) in cases {
        let error = scene.builder(option).distributed().await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}
