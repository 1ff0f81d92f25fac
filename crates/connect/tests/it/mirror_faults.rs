//! The mirror when a record is refused, a topic is deleted or recreated, or a cluster cannot be reached.

use milena_client::admin::{ConfigChange, ConfigResource, NewTopic};
use milena_client::{Compression, Producer, ProducerConfig, ProducerRecord};
use milena_connect::{MirrorMaker, TopicPartition};

use crate::fixture::{Cluster, eventually, fetch};
use crate::mirroring::{cluster, mirror, properties};

pub(crate) const QUIET: &str = "emit.heartbeats.enabled=false metrics.listeners=http://127.0.0.1:0 errors.restart.backoff.ms=100";
pub(crate) const EXACTLY_ONCE: &str = "B.exactly.once.source.support=enabled";

pub(crate) fn numbers(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|number| format!("{number:0200}")).collect()
}

pub(crate) async fn produce(cluster: &Cluster, topic: &str, values: &[String]) {
    cluster.send(values.iter().map(|value| ProducerRecord::new(topic).value(value))).await;
}

pub(crate) async fn delete(cluster: &Cluster, topic: &str) {
    cluster.admin().try_delete_topics(&[topic.to_owned()]).await.unwrap().all().unwrap();
}

/// The copy has exactly `values`: a record that is produced after them follows at once.
async fn expect_exactly(a: &Cluster, b: &Cluster, topic: &str, values: &[String]) {
    produce(a, topic, &["end".to_owned()]).await;
    assert_eq!(b.values(&format!("A.{topic}"), values.len() + 1).await, [values, &["end".to_owned()]].concat());
}

pub(crate) async fn expect_page(mirror: &MirrorMaker, path: &str, code: u16, text: &str) -> String {
    eventually(async || fetch(mirror.url().unwrap(), path).await, |(status, body)| *status == code && body.contains(text)).await.1
}

fn tomorrow() -> i64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 + 86_400_000
}

#[tokio::test]
async fn a_small_size_limit_and_a_record_of_tomorrow_are_copied_once() {
    let ((_first, a), (_second, b)) = (cluster(&[]).await, cluster(&[]).await);
    a.create(NewTopic::new("small").config("max.message.bytes", "32768")).await;
    a.create(NewTopic::new("future").config("message.timestamp.after.max.ms", i64::MAX.to_string())).await;
    a.send([ProducerRecord::new("future").value("early").timestamp(tomorrow())]).await;
    let values = numbers(0..1000);
    tokio::join!(produce(&a, "small", &values), produce(&a, "other", &values));
    let mirror = mirror(&a, &b, QUIET).await;
    expect_exactly(&a, &b, "small", &values).await;
    expect_exactly(&a, &b, "other", &values).await;
    expect_exactly(&a, &b, "future", &["early".to_owned()]).await;
    expect_page(&mirror, "/health", 200, "healthy").await;
    let lag = r#"milena_connect_mirror_lag_records{flow="A->B",connector="MirrorSourceConnector",task="0",topic="small",partition="0"} 0"#;
    expect_page(&mirror, "/metrics", 200, lag).await;
}

/// The sixth record of `large` exceeds a size limit, and the sixth of `future`, in the middle of a batch, has a refused timestamp.
async fn a_refused_record_stops_only_its_partition(options: &str) {
    let ((_first, a), (_second, b)) = (cluster(&[]).await, cluster(&[]).await);
    a.create(NewTopic::new("future").config("message.timestamp.after.max.ms", i64::MAX.to_string())).await;
    let (values, large, others) = (numbers(0..20), "x".repeat(2_000_000), numbers(0..1000));
    let config = ProducerConfig::new(&a.0).compression(Compression::Zstd).set("max.request.size", "10000000").unwrap();
    let producer = Producer::new(config).unwrap();
    for (index, value) in values.iter().enumerate() {
        producer.send(ProducerRecord::new("large").value(if index == 5 { &large } else { value })).await.unwrap();
        producer.send(ProducerRecord::new("future").value(value).timestamp(if index == 5 { tomorrow() } else { 1 })).await.unwrap();
    }
    producer.close().await.unwrap();
    produce(&a, "other", &others).await;
    let options = format!("{QUIET} config.properties.exclude=message.timestamp.* {options}");
    for _ in 0..2 {
        let mirror = mirror(&a, &b, &options).await;
        expect_page(&mirror, "/health", 500, "add large-0@5 to errors.skip.records").await;
        expect_page(&mirror, "/health", 500, "add future-0@5 to errors.skip.records").await;
        let stopped = r#"partition_stopped{flow="A->B",connector="MirrorSourceConnector",task="0",topic="large",partition="0"} 1"#;
        expect_page(&mirror, "/metrics", 200, stopped).await;
        tokio::join!(b.take("A.other", 0, 1000), b.take("A.large", 0, 5), b.take("A.future", 0, 5));
        mirror.stop().await;
    }
    let comparison = MirrorMaker::compare(&properties(&a, &b, &options), &[]).await.unwrap().to_string();
    assert!(comparison.contains("DIFFERS  A->B large-0: the copy ends before offset 5; the source ends at 20"), "{comparison}");

    let mirror = mirror(&a, &b, &format!("{options} errors.skip.records=large-0@5,future-0@5,other-0@7")).await;
    for topic in ["large", "future"] {
        expect_exactly(&a, &b, topic, &[&values[..5], &values[6..]].concat()).await;
    }
    expect_exactly(&a, &b, "other", &others).await;
    expect_page(&mirror, "/health", 200, "healthy").await;
    expect_page(&mirror, "/metrics", 200, r#"records_skipped_total{flow="A->B",connector="MirrorSourceConnector",task="0"} 2"#).await;
    let comparison = MirrorMaker::compare(&properties(&a, &b, &options), &[]).await.unwrap();
    let text = comparison.to_string();
    assert!(text.contains("large-0: the copy lacks the record at offset 5") && comparison.differences() == 2, "{text}");
    assert!(text.contains("ok       A->B other-0: 1001 records, and 0 others"), "{text}");
}

#[tokio::test]
async fn a_record_that_the_target_refuses_stops_only_its_partition() {
    a_refused_record_stops_only_its_partition("B.producer.max.request.size=10000000").await;
}

#[tokio::test]
async fn a_record_that_the_producer_refuses_stops_only_its_partition() {
    a_refused_record_stops_only_its_partition("B.producer.enable.idempotence=false").await;
}

#[tokio::test]
async fn a_refused_record_stops_only_its_partition_with_transactions() {
    a_refused_record_stops_only_its_partition(&format!("{EXACTLY_ONCE} B.producer.max.request.size=10000000")).await;
    a_refused_record_stops_only_its_partition(EXACTLY_ONCE).await;
}

#[tokio::test]
async fn a_stopped_partition_resumes_when_its_copy_accepts_the_record() {
    let ((_first, a), (_second, b)) = (cluster(&[]).await, cluster(&[]).await);
    b.create(NewTopic::new("A.t").config("max.message.bytes", "1000")).await;
    let values = ["first".to_owned(), "x".repeat(2000), "last".to_owned()];
    produce(&a, "t", &values).await;
    let mirror = mirror(&a, &b, &format!("{QUIET} sync.topic.configs.enabled=false")).await;
    expect_page(&mirror, "/health", 500, "t-0 is stopped").await;
    b.admin().alter_configs(&ConfigResource::topic("A.t"), &[ConfigChange::delete("max.message.bytes")]).await.unwrap();
    expect_exactly(&a, &b, "t", &values).await;
    expect_page(&mirror, "/health", 200, "healthy").await;
}

#[tokio::test]
async fn a_deleted_source_topic_stays_deleted_and_its_copy_keeps_its_options() {
    let ((_first, a), (_second, b)) = (cluster(&[]).await, cluster(&[]).await);
    a.create(NewTopic::new("t").partitions(3).config("retention.ms", "-1")).await;
    a.send([ProducerRecord::new("t").partition(0).value("kept"), ProducerRecord::new("other").value("1")]).await;
    let _mirror = mirror(&a, &b, &format!("{QUIET} refresh.topics.enabled=false A.consumer.metadata.max.age.ms=100")).await;
    b.take("A.t", 0, 1).await;
    delete(&a, "t").await;
    let options = async |topic| {
        let entries = b.admin().describe_configs(&[ConfigResource::topic(topic)]).await.unwrap().into_values().flatten().flatten();
        entries.filter(|entry| entry.name == "retention.ms").find_map(|entry| entry.value).unwrap()
    };
    // Two later rounds of the options show that the mirror has had time to notice.
    for value in ["100000001", "100000002"] {
        a.admin().alter_configs(&ConfigResource::topic("other"), &[ConfigChange::set("retention.ms", value)]).await.unwrap();
        eventually(async || options("A.other").await, |copied| copied == value).await;
    }
    expect_exactly(&a, &b, "other", &["1".to_owned()]).await;
    assert!(a.admin().list_topics().await.unwrap().iter().all(|topic| topic.name != "t"));
    assert_eq!(options("A.t").await, "-1");
}

#[tokio::test]
async fn a_topic_that_is_recreated_under_a_running_mirror_is_copied_once() {
    for mode in ["", EXACTLY_ONCE] {
        let ((_first, a), (_second, b)) = (cluster(&[]).await, cluster(&[]).await);
        let (values, options) = (numbers(0..250), format!("{QUIET} refresh.topics.enabled=false {mode}"));
        produce(&a, "t", &values[..100]).await;
        let first_run = mirror(&a, &b, &options).await;
        b.take("A.t", 0, 100).await;
        delete(&a, "t").await;
        produce(&a, "t", &values[100..]).await;
        b.take("A.t", 0, 250).await;
        first_run.stop().await;
        let _second_run = mirror(&a, &b, &options).await;
        expect_exactly(&a, &b, "t", &values).await;
    }
}

#[tokio::test]
async fn a_copy_that_is_deleted_under_a_running_mirror_is_filled_again() {
    for transforms in ["", "A->B.transforms=h A->B.transforms.h.type=DropHeaders A->B.transforms.h.headers=secret"] {
        let ((_first, a), (_second, b)) = (cluster(&[]).await, cluster(&[]).await);
        let values = numbers(0..50);
        produce(&a, "t", &values).await;
        let _mirror = mirror(&a, &b, &format!("{QUIET} {transforms}")).await;
        b.take("A.t", 0, 50).await;
        delete(&b, "A.t").await;
        assert_eq!(b.values("A.t", 50).await, values);
    }
}

#[tokio::test]
async fn routed_records_are_not_repeated_when_the_unused_copy_is_deleted() {
    let ((_first, a), (_second, b)) = (cluster(&[]).await, cluster(&[]).await);
    let values = numbers(0..60);
    let router = "A->B.transforms=r A->B.transforms.r.type=RegexRouter A->B.transforms.r.regex=A.t A->B.transforms.r.replacement=routed";
    let options = format!("{QUIET} {router}");
    produce(&a, "t", &values[..50]).await;
    let first_run = mirror(&a, &b, &options).await;
    b.take("routed", 0, 50).await;
    first_run.stop().await;
    delete(&b, "A.t").await;
    produce(&a, "t", &values[50..]).await;
    let _second_run = mirror(&a, &b, &options).await;
    assert_eq!(b.values("routed", 60).await, values);
}

#[tokio::test]
async fn an_unreachable_target_and_a_refused_topic_show_in_the_health_and_stop_nothing_else() {
    let ((_first, a), (_second, b)) = (cluster(&[]).await, cluster(&[]).await);
    // It accepts connections, but never answers.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    a.create(NewTopic::new("x".repeat(249))).await;
    produce(&a, "t", &numbers(0..3)).await;
    let third =
        format!("clusters=A,B,C C.bootstrap.servers={} C.default.api.timeout.ms=500 A->C.enabled=true", silent.local_addr().unwrap());
    let mirror = mirror(&a, &b, &format!("{QUIET} {third}")).await;
    expect_page(&mirror, "/health", 500, r#""A->C":["cannot reach"#).await;
    expect_page(&mirror, "/health", 500, "xxx is stopped: cannot create the topic").await;
    expect_page(&mirror, "/metrics", 200, "milena_connect_worker_healthy{flow=\"A->C\"} 0").await;
    expect_exactly(&a, &b, "t", &numbers(0..3)).await;
    assert!(MirrorMaker::start(&properties(&a, &b, &third), &["C".to_owned()]).await.unwrap_err().to_string().contains("cannot reach"));
}

#[tokio::test]
async fn the_comparison_uses_the_last_values_of_compacted_topics_and_finds_missing_copies() {
    let ((_first, a), (_second, b)) = (cluster(&[]).await, cluster(&[]).await);
    let record = |topic, key: &'static str, value: &'static str| ProducerRecord::new(topic).key(key).value(value);
    for topic in ["equal", "stale", "absent"] {
        a.create(NewTopic::new(topic).config("cleanup.policy", "compact")).await;
        a.send([record(topic, "k", "old"), record(topic, "gone", "1"), record(topic, "k", "new"), ProducerRecord::new(topic).key("gone")])
            .await;
    }
    b.send([record("A.equal", "k", "new"), record("A.stale", "k", "old")]).await;
    a.admin().try_alter_group_offsets("g", &[(TopicPartition::new("equal", 0), 1)].into()).await.unwrap().all().unwrap();
    let comparison = MirrorMaker::compare(&properties(&a, &b, "sync.group.offsets.enabled=true"), &[]).await.unwrap();
    let expected = [
        "DIFFERS  A->B absent-0: its copy A.absent-0 does not exist",
        "ok       A->B equal-0: the last values of 2 keys, and 0 other keys in the copy",
        "DIFFERS  A->B stale-0: 1 keys have another last value in the copy, first that of offset 2",
        "DIFFERS  A->B group \"g\": it has no offset for A.equal-0",
    ];
    assert_eq!(Vec::from_iter(comparison.to_string().lines()), expected);
}

#[tokio::test]
async fn a_refused_option_that_a_java_worker_has_stored_fails_the_connector() {
    let scene = crate::fixture::Scene::new();
    let mirror =
        "name={id} connector.class=MirrorSourceConnector source.cluster.alias=A target.cluster.alias=B topics={id} topics.blacklist=a";
    let mirror = format!("{mirror} source.cluster.bootstrap.servers={0} target.cluster.bootstrap.servers={0}", scene.cluster.0);
    let (topic, key) = (scene.expand("{id}-configs"), scene.expand("connector-{id}"));
    let value = milena_connect::json!({ "properties": scene.properties(&mirror) }).to_string();
    scene.cluster.create(NewTopic::new(&topic).partitions(1).config("cleanup.policy", "compact")).await;
    scene.cluster.send([ProducerRecord::new(&topic).key(&key).value(&value)]).await;
    let worker = scene.distributed("", milena_connect::Plugins::builtin()).await;
    let status = crate::fixture::expect_states(&worker, &scene.id, &["FAILED"]).await;
    assert!(status.to_string().contains("use topics.exclude"), "{status}");
}
