//! The worker's Prometheus metrics.

use milena_client::ProducerRecord;
use milena_connect::{Json, Plugins, Worker};

use crate::fixture::{Scene, call, eventually, send_for_text};

async fn scrape(worker: &Worker) -> String {
    send_for_text(worker, "GET /metrics", "", "").await.1
}

#[tokio::test]
async fn metrics_follow_the_jobs_of_the_worker_and_are_documented() {
    let scene = Scene::new();
    let worker = scene.distributed("", Plugins::builtin()).await;
    scene.append("in", "1\n{oops\n3\n");
    scene.cluster.send([ProducerRecord::new(&scene.id).value("0")]).await;
    scene.put(&worker, r#"name=a"\b connector.class=FileStreamSource file={dir}/in topic={id}"#).await;
    let sink = "name={id} connector.class=FileStreamSink file={dir}/out topics={id} value.converter=Json errors.tolerance=all \
        value.converter.schemas.enable=false errors.deadletterqueue.topic.name={id}-dead errors.deadletterqueue.topic.replication.factor=1";
    scene.put(&worker, sink).await;
    scene.put(&worker, "name=broken connector.class=FileStreamSource file={dir} topic={id} errors.restart.max.attempts=0").await;
    let expected = [
        "worker_healthy 1",
        "connectors 3",
        r#"state{connector="{id}",state="running"} 1"#,
        r#"state{connector="broken",task="0",state="failed"} 1"#,
        r#"failures_total{connector="broken",task="0"} 1"#,
        r#"records_read_total{connector="a\"\\b",task="0"} 3"#,
        r#"records_written_total{connector="a\"\\b",task="0"} 3"#,
        r#"offset_commits_total{connector="a\"\\b",task="0"} 1"#,
        r#"records_read_total{connector="{id}",task="0"} 4"#,
        r#"records_written_total{connector="{id}",task="0"} 3"#,
        r#"records_skipped_total{connector="{id}",task="0"} 1"#,
        r#"dead_letters_total{connector="{id}",task="0"} 1"#,
        r#"sink_lag_records{connector="{id}",task="0"} 0"#,
    ]
    .map(|line| scene.expand(&format!("\nmilena_connect_{line}\n")));
    let text = eventually(async || scrape(&worker).await, |text| expected.iter().all(|line| text.contains(line))).await;
    assert!(!text.contains("milena_connect_rebalances_total 0"), "{text}");
    let manual = include_str!("../../../../docs/manual/connect.md");
    for name in text.lines().filter_map(|line| line.strip_prefix("# TYPE milena_connect_")?.split(' ').next()) {
        assert!(manual.contains(&format!("`{name}`")), "the manual lacks {name}");
    }

    assert_eq!(call(&worker, "DELETE /connectors/broken", Json::Null).await.0, 204);
    eventually(async || scrape(&worker).await, |text| !text.contains("broken")).await;
}
