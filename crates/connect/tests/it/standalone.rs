//! File pipelines on a standalone worker, and what happens to bad records.

use milena_client::ProducerRecord;
use milena_client::admin::ConfigResource;
use milena_connect::json;

use crate::fixture::{Scene, eventually, expect_states, get, text};

#[tokio::test]
async fn a_file_pipeline_resumes_after_a_restart_without_repeats() {
    let scene = Scene::new();
    scene.append("source", &scene.expand("\u{feff}name=in\r\nconnector.class=FileStreamSource\r\nfile={dir}/in\r\ntopic={id}\r\n"));
    let sink = json!({ "name": scene.id, "config": scene.properties("connector.class=FileStreamSink file={dir}/out topics={id}") });
    scene.append("sink", &format!("\u{feff}{sink}"));
    for (more, all) in [("\u{feff}a\r\n\nb", "a\n\n"), ("é\nc\n", "a\n\nbé\nc\n")] {
        // Only the stop commits.
        let worker = scene.standalone("value.converter=Json offset.flush.interval.ms=3600000").await;
        for file in ["{dir}/source", "{dir}/sink"] {
            worker.add_connector_file(scene.expand(file).as_ref()).await.unwrap();
        }
        scene.append("in", more);
        scene.expect_file("out", all).await;
        worker.stop().await;
    }
    assert_eq!(scene.cluster.values(&scene.id, 1).await, [r#"{"schema":{"type":"string","optional":false},"payload":"a"}"#]);
    assert_eq!(scene.cluster.group_offsets(&scene.expand("connect-{id}")).await, [4]);
}

#[tokio::test]
async fn an_offsets_file_that_is_in_use_or_unreadable_stops_the_start() {
    let scene = Scene::new();
    let _first = scene.standalone("").await;
    std::fs::write(scene.expand("{dir}/java"), b"\xac\xed\x00\x05").unwrap();
    scene.append("torn", "{\"version\":1,");
    for (file, reason) in [("offsets", "another worker"), ("java", "a Java worker wrote this file"), ("torn", "not an offsets file")] {
        let error = scene.builder(&format!("offset.storage.file.filename={{dir}}/{file}")).standalone().await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[tokio::test]
async fn a_source_transforms_skips_oversized_records_and_creates_its_topic() {
    let scene = Scene::new();
    let worker = scene.standalone("producer.max.request.size=1000").await;
    scene.append("in", &format!("{}\nshort\n", "x".repeat(2000)));
    let options = "name=in connector.class=FileStreamSource file={dir}/in topic={id} errors.tolerance=all transforms=wrap,route \
        transforms.wrap.type=HoistField$Value transforms.wrap.field=line transforms.route.type=RegexRouter transforms.route.regex=(.*) \
        transforms.route.replacement=$1_logs topic.creation.default.partitions=9 topic.creation.default.replication.factor=1 \
        topic.creation.groups=g topic.creation.g.include=.*_logs topic.creation.g.partitions=1 topic.creation.g.retention.ms=86400001";
    scene.put(&worker, options).await;
    let topic = scene.expand("{id}_logs");
    assert_eq!(scene.cluster.values(&topic, 1).await, ["Struct{line=short}"]);
    let configs = scene.cluster.admin().describe_configs(&[ConfigResource::topic(&topic)]).await.unwrap();
    assert!(configs.into_values().flatten().flatten().any(|entry| entry.value.as_deref() == Some("86400001")));
    eventually(async || get(&worker, "/connectors/in/topics").await, |topics| *topics == json!({ "in": { "topics": [topic] } })).await;
}

#[tokio::test]
async fn a_bad_record_fails_the_sink_until_it_is_sent_to_the_dead_letter_topic() {
    let scene = Scene::new();
    let worker = scene.standalone("value.converter=Json value.converter.schemas.enable=false").await;
    scene.cluster.send(["1", "{oops", "3"].map(|value| ProducerRecord::new(&scene.id).value(value).header("h", Some(b"v")))).await;
    let sink = "name={id} connector.class=FileStreamSink file={dir}/out topics={id}";
    scene.put(&worker, &format!("{sink} errors.restart.max.attempts=2 errors.restart.backoff.ms=1")).await;
    let path = scene.expand("/connectors/{id}/status");
    let failed = eventually(async || get(&worker, &path).await.to_string(), |status| status.contains("is used up")).await;
    assert!(failed.contains(&scene.expand("offset 1 of {id}-0 failed in VALUE_CONVERTER: invalid JSON")), "{failed}");
    scene.expect_file("out", "1\n").await;

    let tolerant = "errors.tolerance=all errors.deadletterqueue.topic.name={id}-dead errors.deadletterqueue.topic.replication.factor=1 \
        errors.deadletterqueue.context.headers.enable=true";
    scene.put(&worker, &format!("{sink} {tolerant}")).await;
    expect_states(&worker, &scene.id, &["RUNNING", "RUNNING"]).await;
    scene.expect_file("out", "1\n3\n").await;
    let dead = scene.cluster.take(&scene.expand("{id}-dead"), 0, 1).await.remove(0);
    let headers: Vec<_> = dead.headers().map(|(name, value)| format!("{}={}", text(Some(name)), text(value))).collect();
    assert_eq!(text(dead.value()), "{oops");
    assert!(
        ["h=v", "__connect.errors.offset=1", "__connect.errors.stage=VALUE_CONVERTER"].iter().all(|it| headers.contains(&it.to_string()))
    );
}

#[tokio::test]
async fn restarts_after_an_oversized_record_do_not_repeat_the_records_before_it() {
    let scene = Scene::new();
    let worker = scene.standalone("producer.max.request.size=1000").await;
    scene.append("in", &format!("first\n{}\nlast\n", "x".repeat(2000)));
    let source = "name=in connector.class=FileStreamSource file={dir}/in topic={id}";
    scene.put(&worker, &format!("{source} errors.restart.max.attempts=2 errors.restart.backoff.ms=1")).await;
    let failed = eventually(async || get(&worker, "/connectors/in/status").await.to_string(), |status| status.contains("is used up")).await;
    assert!(failed.contains("max.request.size is 1000"), "{failed}");
    scene.put(&worker, &format!("{source} errors.tolerance=all")).await;
    assert_eq!(scene.cluster.values(&scene.id, 2).await, ["first", "last"]);
}
