//! Sinks and the mirror read committed records, and stop at records that were deleted unread.

use milena_client::admin::NewTopic;
use milena_client::{Producer, ProducerConfig, ProducerRecord};
use milena_connect::TopicPartition;

use crate::fixture::{Cluster, Scene, eventually, expect_states, get, send_for_text};
use crate::mirror_faults::{EXACTLY_ONCE, QUIET, expect_page, produce};
use crate::mirroring::{cluster, mirror};

const SINK: &str = "name={id} connector.class=FileStreamSink topics={id} file={dir}/out";

/// Takes two offsets: that of the record, and that of its marker.
async fn transact(cluster: &Cluster, topic: &str, value: &str, commits: bool) {
    let producer = Producer::new(ProducerConfig::new(&cluster.0).set("transactional.id", topic).unwrap()).unwrap();
    producer.init_transactions().await.unwrap();
    producer.begin_transaction().unwrap();
    producer.send_and_wait(ProducerRecord::new(topic).value(value)).await.unwrap();
    if commits { producer.commit_transaction().await.unwrap() } else { producer.abort_transaction().await.unwrap() }
}

async fn delete_before(cluster: &Cluster, topic: &str, offset: i64) {
    let deleted = cluster.admin().try_delete_records(&[(TopicPartition::new(topic, 0), offset)].into()).await.unwrap();
    deleted.all().unwrap();
}

fn texts(values: &[&str]) -> Vec<String> {
    values.iter().map(|value| (*value).to_owned()).collect()
}

async fn expect_offset(scene: &Scene, offset: i64) {
    eventually(async || scene.cluster.group_offsets(&scene.expand("connect-{id}")).await, |offsets| *offsets == [offset]).await;
}

#[tokio::test]
async fn aborted_records_are_not_written_and_their_deletion_is_no_gap() {
    let scene = Scene::new();
    transact(&scene.cluster, &scene.id, "a", true).await;
    transact(&scene.cluster, &scene.id, "aborted", false).await;
    let worker = scene.standalone("").await;
    scene.put(&worker, SINK).await;
    expect_offset(&scene, 4).await;
    worker.stop().await;

    delete_before(&scene.cluster, &scene.id, 4).await;
    produce(&scene.cluster, &scene.id, &texts(&["b"])).await;
    let worker = scene.standalone("").await;
    scene.put(&worker, SINK).await;
    scene.expect_file("out", "a\nb\n").await;
}

#[tokio::test]
async fn a_new_sink_starts_at_the_start_of_an_old_topic() {
    let scene = Scene::new();
    produce(&scene.cluster, &scene.id, &texts(&["a", "b", "c"])).await;
    delete_before(&scene.cluster, &scene.id, 2).await;
    let worker = scene.standalone("").await;
    scene.put(&worker, SINK).await;
    scene.expect_file("out", "c\n").await;
}

#[tokio::test]
async fn a_sink_stops_at_deleted_records_until_they_are_skipped() {
    let scene = Scene::new();
    scene.cluster.create(NewTopic::new(&scene.id)).await;
    let sink = format!("{SINK} errors.tolerance=all consumer.override.auto.offset.reset=earliest");
    let worker = scene.standalone("").await;
    scene.put(&worker, &sink).await;
    expect_offset(&scene, 0).await;
    worker.stop().await;

    produce(&scene.cluster, &scene.id, &texts(&["a", "b", "c"])).await;
    delete_before(&scene.cluster, &scene.id, 2).await;
    let worker = scene.standalone("").await;
    scene.put(&worker, &sink).await;
    let cause = scene.expand("the offsets 0 to 1 of {id}-0 were deleted before they were read; to continue without them, add {id}-0@0 to");
    eventually(async || get(&worker, &scene.expand("/connectors/{id}/status")).await.to_string(), |status| status.contains(&cause)).await;
    expect_offset(&scene, 0).await;

    scene.put(&worker, &format!("{sink} errors.skip.records={{id}}-0@0")).await;
    scene.expect_file("out", "c\n").await;
    expect_states(&worker, &scene.id, &["RUNNING", "RUNNING"]).await;
    let metrics = send_for_text(&worker, "GET /metrics", "", "").await.1;
    assert!(metrics.contains(&scene.expand("records_skipped_total{connector=\"{id}\",task=\"0\"} 2")), "{metrics}");
}

#[tokio::test]
async fn a_mirror_passes_markers_and_stops_at_deleted_records() {
    for guarantee in ["", EXACTLY_ONCE] {
        let ((_first, a), (_second, b)) = (cluster(&[]).await, cluster(&[]).await);
        let options = format!("{QUIET} {guarantee} offset.flush.interval.ms=50");
        transact(&a, "quiet", "a", true).await;
        produce(&a, "busy", &texts(&["a"])).await;
        let first = mirror(&a, &b, &options).await;
        assert_eq!((b.values("A.quiet", 1).await, b.values("A.busy", 1).await), (texts(&["a"]), texts(&["a"])));
        let is_past_marker = |value: &String| value.contains(r#""offset":1"#);
        let stored = async || b.all_values("mm2-offsets.A.internal").await;
        eventually(stored, |values| values.iter().any(is_past_marker)).await;
        first.stop().await;

        produce(&a, "quiet", &texts(&["b"])).await;
        produce(&a, "busy", &texts(&["b", "c"])).await;
        tokio::join!(delete_before(&a, "quiet", 2), delete_before(&a, "busy", 2));
        let second = mirror(&a, &b, &options).await;
        let health = expect_page(&second, "/health", 500, "add busy-0@1 to errors.skip.records").await;
        assert!(!health.contains("quiet"), "{health}");
        assert_eq!(b.values("A.quiet", 2).await, ["a", "b"]);
        second.stop().await;

        let _third = mirror(&a, &b, &format!("{options} errors.skip.records=busy-0@1")).await;
        assert_eq!(b.values("A.busy", 2).await, ["a", "c"]);
    }
}
