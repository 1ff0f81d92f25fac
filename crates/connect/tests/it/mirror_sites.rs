//! Mirrors between two sites: the loss of the source, the way back, a group that moves, and the options that belong to one site.

use milena_client::ProducerRecord;
use milena_client::admin::{ConfigChange, ConfigResource, ConfigSource, NewTopic};
use milena_connect::{MirrorMaker, TopicPartition, json};

use crate::fixture::{Cluster, eventually, fetch};
use crate::mirror_faults::{QUIET, delete, numbers, produce};
use crate::mirroring::{cluster, mirror, properties};

const IDENTITY: &str = "replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy";
const PROTECTION: &str = "milena.protection.enable";

async fn page(mirror: &MirrorMaker, path: &str) -> (u16, String) {
    fetch(mirror.url().unwrap(), path).await
}

/// Leaves the records of a flow from `alias` whose output version was unknown. A mirror replaces their options.
async fn store_connectors(target: &Cluster, alias: &str) {
    let topic = format!("mm2-configs.{alias}.internal");
    target.create(NewTopic::new(&topic).config("cleanup.policy", "compact")).await;
    for name in ["MirrorSourceConnector", "MirrorCheckpointConnector"] {
        let stored = json!({ "properties": { "connector.class": format!("org.apache.kafka.connect.mirror.{name}"), "name": name } });
        let output = r#"{"legacy":null,"rounds":false,"version":null}"#;
        target.send([ProducerRecord::new(&topic).key(&format!("output-version-{name}")).value(output)]).await;
        target.send([ProducerRecord::new(&topic).key(&format!("connector-{name}")).value(&stored.to_string())]).await;
    }
}

async fn commit(cluster: &Cluster, topic: &str, offset: i64) {
    cluster.admin().try_alter_group_offsets("g", &[(TopicPartition::new(topic, 0), offset)].into()).await.unwrap().all().unwrap();
}

async fn offset(cluster: &Cluster, topic: &str) -> Option<i64> {
    Some(cluster.admin().list_group_offsets("g").await.unwrap().get(&TopicPartition::new(topic, 0))?.offset)
}

async fn set(cluster: &Cluster, topic: &str, name: &str, value: &str) {
    cluster.admin().alter_configs(&ConfigResource::topic(topic), &[ConfigChange::set(name, value)]).await.unwrap();
}

/// The options that the topic sets, as `name=value`.
async fn options(cluster: &Cluster, topic: &str) -> Vec<String> {
    let entries = cluster.admin().describe_configs(&[ConfigResource::topic(topic)]).await.unwrap().into_values().flatten().flatten();
    let own = entries.filter(|entry| entry.source == ConfigSource::Topic);
    let mut options: Vec<String> = own.map(|entry| format!("{}={}", entry.name, entry.value.unwrap())).collect();
    options.sort();
    options
}

#[tokio::test]
async fn a_mirror_without_its_source_is_unhealthy_and_has_no_lag() {
    let (first, a) = cluster(&[]).await;
    let (_second, b) = cluster(&[]).await;
    produce(&a, "t", &numbers(0..10)).await;
    let mirror = mirror(&a, &b, &format!("{QUIET} A.consumer.request.timeout.ms=4000")).await;
    eventually(async || page(&mirror, "/metrics").await.1, |text| text.contains("mirror_lag_records{")).await;
    // The sync of the last record cannot be written any more.
    produce(&a, "t", &numbers(10..20)).await;
    b.values("A.t", 20).await;
    first.stop().await;
    let (code, _) =
        eventually(async || page(&mirror, "/health").await, |(_, text)| text.contains("is stalled: cannot read the source")).await;
    assert_eq!(code, 500);
    assert!(!page(&mirror, "/metrics").await.1.contains("mirror_lag_records{"));
}

#[tokio::test]
async fn a_mirror_that_is_turned_round_refuses_the_history_until_the_target_has_none() {
    for emits_syncs in [true, false] {
        let (_first, a) = cluster(&[]).await;
        let (_second, b) = cluster(&[]).await;
        let values = numbers(0..30);
        let options = format!("{QUIET} {IDENTITY} emit.offset-syncs.enabled={emits_syncs}");
        produce(&a, "t", &values[..20]).await;
        let forth = mirror(&a, &b, &options).await;
        b.values("t", 20).await;
        forth.stop().await;
        produce(&b, "t", &values[20..]).await;
        // Two unrelated topics of one name are still merged.
        tokio::join!(produce(&a, "merged", &values[..1]), produce(&b, "merged", &values[1..2]));

        let back = mirror(&b, &a, &options).await;
        eventually(async || page(&back, "/health").await.1, |text| text.contains("t is stopped: a mirror has copied it")).await;
        assert_eq!(a.values("merged", 2).await, values[..2]);
        delete(&a, "t").await;
        eventually(async || page(&back, "/health").await.0, |code| *code == 200).await;
        assert_eq!(a.values("t", 30).await, values);
    }
}

#[tokio::test]
async fn a_group_gets_offsets_in_the_targets_own_topics_but_keeps_those_that_it_has_committed() {
    for location in ["source", "target"] {
        let (_first, a) = cluster(&[]).await;
        let (_second, b) = cluster(&[]).await;
        let flows = "B->A.enabled=true A->B.sync.group.offsets.enabled=true";
        let options = format!("{QUIET} {flows} offset.lag.max=1 offset-syncs.topic.location={location}");
        let values = numbers(0..30);
        tokio::join!(produce(&a, "t", &values), produce(&b, "t", &values));
        b.admin().try_delete_records(&[(TopicPartition::new("t", 0), 5)].into()).await.unwrap().all().unwrap();
        let _mirror = mirror(&a, &b, &options).await;
        a.values("B.t", 25).await;
        for (in_copy, in_original) in [(10, 15), (20, 25)] {
            commit(&a, "B.t", in_copy).await;
            eventually(async || offset(&b, "t").await, |offset| *offset == Some(in_original)).await;
        }
        let compare = async || MirrorMaker::compare(&properties(&a, &b, &options), &["B".to_owned()]).await.unwrap().to_string();
        assert!(!compare().await.contains("DIFFERS"));

        commit(&b, "t", 26).await;
        assert!(compare().await.contains("from its offset 26 in t-0, it misses the record at offset 20 of B.t-0"));
        commit(&a, "B.t", 25).await;
        // The second round has begun after the first has ended.
        for round in [1, 2] {
            commit(&a, "t", round).await;
            eventually(async || offset(&b, "A.t").await, |offset| *offset == Some(round)).await;
        }
        assert_eq!(offset(&b, "t").await, Some(26));
    }
}

#[tokio::test]
async fn a_mirror_leaves_own_topics_alone_on_request_and_its_comparison_names_the_remedy() {
    let (_first, a) = cluster(&[]).await;
    let (_second, b) = cluster(&[]).await;
    let options = format!("{QUIET} B->A.enabled=true sync.group.offsets.enabled=true offset.lag.max=1");
    let values = numbers(0..30);
    tokio::join!(produce(&a, "t", &values), produce(&b, "t", &values), store_connectors(&b, "A"));
    let stored = mirror(&a, &b, &format!("{options} sync.group.offsets.own.topics.enabled=false")).await;
    a.values("B.t", 30).await;
    commit(&a, "B.t", 10).await;
    for round in [1, 2] {
        commit(&a, "t", round).await;
        eventually(async || offset(&b, "A.t").await, |offset| *offset == Some(round)).await;
    }
    assert_eq!(offset(&b, "t").await, None);
    let remedy = "sync.group.offsets.own.topics.enabled=true";
    let compared = MirrorMaker::compare(&properties(&a, &b, &options), &["B".to_owned()]).await.unwrap().to_string();
    assert!(compared.contains("no offset for the target's own t-0") && compared.contains(remedy), "{compared}");
    stored.stop().await;
    let _mirror = mirror(&a, &b, &format!("{options} {remedy}")).await;
    eventually(async || offset(&b, "t").await, |offset| *offset == Some(10)).await;
}

#[tokio::test]
async fn only_a_setting_copies_site_options_and_no_mirror_removes_a_protection() {
    for (is_stored, setting, follows) in [(false, "", false), (true, "", false), (false, "sync.topic.site.configs.enabled=true", true)] {
        let (_first, a) = cluster(&[]).await;
        let (_second, b) = cluster(&[]).await;
        a.create(NewTopic::new("t").config("durability", "page-cache").config("retention.ms", "1000000")).await;
        if is_stored {
            store_connectors(&b, "A").await;
        }
        let _mirror = mirror(&a, &b, &format!("{QUIET} {setting}")).await;
        let created = eventually(async || options(&b, "A.t").await, |options| !options.is_empty()).await;
        assert_eq!(created.contains(&"durability=page-cache".to_owned()), follows);
        set(&b, "A.t", PROTECTION, "true").await;
        set(&b, "A.t", "local.retention.ms", "5000").await;
        for retention in ["2000000", "3000000"] {
            set(&a, "t", "retention.ms", retention).await;
            eventually(async || options(&b, "A.t").await, |options| options.contains(&format!("retention.ms={retention}"))).await;
        }
        let local = if follows { "durability=page-cache" } else { "local.retention.ms=5000" };
        assert_eq!(options(&b, "A.t").await, [local, "milena.protection.enable=true", "retention.ms=3000000"]);
    }
}
