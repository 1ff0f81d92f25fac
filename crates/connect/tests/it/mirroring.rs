//! The dedicated mirror between two brokers.

use milena_client::ProducerRecord;
use milena_client::admin::{Acl, AclFilter, AclOperation, AclResource, AclResourceType, ConfigChange, ConfigResource, NewTopic};
use milena_connect::{MirrorMaker, Properties, TopicPartition};
use milena_os::Os;
use milena_testkit::TestBroker;

use crate::fixture::{Cluster, Scene, eventually, expect_states, text};

pub(crate) async fn cluster(options: &[(&str, &str)]) -> (TestBroker, Cluster) {
    let options = [&[("group.initial.rebalance.delay.ms", "0"), ("offsets.topic.num.partitions", "1")], options].concat();
    let broker = TestBroker::start_with(Os { net: Os::real().net, ..Os::in_memory() }, &options).await;
    let cluster = Cluster(broker.address().to_string());
    (broker, cluster)
}

pub(crate) async fn mirror(a: &Cluster, b: &Cluster, options: &str) -> MirrorMaker {
    MirrorMaker::start(&properties(a, b, options), &[]).await.unwrap()
}

pub(crate) fn properties(a: &Cluster, b: &Cluster, options: &str) -> Properties {
    let factors =
        ["", "offset-syncs.topic.", "checkpoints.topic.", "heartbeats.topic.", "config.storage.", "offset.storage.", "status.storage."];
    let intervals = ["refresh.topics", "refresh.groups", "sync.topic.configs", "sync.topic.acls", "emit.checkpoints", "sync.group.offsets"];
    let options = format!(
        "clusters=A,B A.bootstrap.servers={} B.bootstrap.servers={} A->B.enabled=true offset.storage.partitions=1 status.storage.partitions=1 \
         session.timeout.ms=60000 offset.flush.timeout.ms=30000 task.shutdown.graceful.timeout.ms=30000 {} {} {options}",
        a.0,
        b.0,
        factors.map(|prefix| format!("{prefix}replication.factor=1")).join(" "),
        intervals.map(|name| format!("{name}.interval.seconds=1")).join(" "),
    );
    Scene::new().properties(&options)
}

#[tokio::test]
async fn active_clusters_exchange_records_topics_and_heartbeats_without_a_loop() {
    let ((_first, a), (_second, b)) = (cluster(&[]).await, cluster(&[]).await);
    a.create(NewTopic::new("t").partitions(2).config("retention.ms", "-1").config("min.insync.replicas", "1")).await;
    a.send([ProducerRecord::new("t").partition(1).key("k").timestamp(7).header("h", Some(b"\xff")).header("h", None)]).await;
    b.send([ProducerRecord::new("t").value("from B")]).await;
    let mirror = mirror(&a, &b, "B->A.enabled=true").await;

    let copy = b.take("A.t", 1, 1).await.remove(0);
    assert_eq!((text(copy.key()), copy.value(), copy.timestamp()), ("k".to_owned(), None, 7));
    assert_eq!(copy.headers().collect::<Vec<_>>(), [(&b"h"[..], Some(&b"\xff"[..])), (b"h", None)]);
    assert_eq!(a.values("B.t", 1).await, ["from B"]);
    assert_eq!(b.take("A.heartbeats", 0, 1).await[0].key(), Some(&b"\0\x01B\0\x01A"[..]));

    let changes = [ConfigChange::set("retention.bytes", "123456789"), ConfigChange::delete("retention.ms")];
    a.admin().alter_configs(&ConfigResource::topic("t"), &changes).await.unwrap();
    a.admin().create_partitions("t", 3, None).await.unwrap();
    a.send([ProducerRecord::new("t").partition(2).value("late")]).await;
    assert_eq!(text(b.take("A.t", 2, 1).await[0].value()), "late");
    let own_options = async || {
        let entries = b.admin().describe_configs(&[ConfigResource::topic("A.t")]).await.unwrap().into_values().flatten().flatten();
        entries.filter(|entry| entry.source == milena_client::admin::ConfigSource::Topic).map(|entry| entry.name).collect::<Vec<_>>()
    };
    eventually(own_options, |names| *names == ["retention.bytes"]).await;
    mirror.stop().await;
    for cluster in [a, b] {
        let topics = cluster.admin().list_topics().await.unwrap();
        assert!(topics.iter().all(|topic| !topic.name.contains("A.B.") && !topic.name.contains("B.A.")), "{topics:?}");
    }
}

#[tokio::test]
async fn a_group_continues_in_the_target_at_its_translated_offset() {
    let ((_first, a), (_second, b)) = (cluster(&[]).await, cluster(&[]).await);
    let (partition, numbers) = (TopicPartition::new("t", 0), (0..500).map(|number| number.to_string()).collect::<Vec<_>>());
    a.send(numbers[..400].iter().map(|number| ProducerRecord::new("t").value(number))).await;
    a.admin().try_delete_records(&[(partition.clone(), 50)].into()).await.unwrap().all().unwrap();
    let options = "replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy sync.group.offsets.enabled=true \
        emit.heartbeats.enabled=false offset.lag.max=1";
    let first_run = mirror(&a, &b, options).await;
    b.take("t", 0, 350).await;
    first_run.stop().await;

    let second_run = mirror(&a, &b, options).await;
    a.send(numbers[400..].iter().map(|number| ProducerRecord::new("t").value(number))).await;
    assert_eq!(b.values("t", 450).await, numbers[50..]);
    for (committed, translated) in [(10, 0), (433, 383), (500, 450)] {
        a.admin().try_alter_group_offsets("g", &[(partition.clone(), committed)].into()).await.unwrap().all().unwrap();
        eventually(async || b.group_offsets("g").await, |offsets| *offsets == [translated]).await;
    }

    // The recreated topic is longer than the old one, so the old offset would still be valid in it.
    second_run.stop().await;
    a.admin().try_delete_topics(&["t".to_owned()]).await.unwrap().all().unwrap();
    a.send(numbers.iter().chain(&numbers).map(|number| ProducerRecord::new("t").value(number))).await;
    let _third_run = mirror(&a, &b, options).await;
    assert_eq!(b.values("t", 950).await[450..], numbers);
}

#[tokio::test]
async fn acls_are_copied_without_permission_to_write() {
    let options = [("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"), ("super.users", "User:ANONYMOUS")];
    let ((_first, a), (_second, b)) = (cluster(&options).await, cluster(&options).await);
    let topic = |name: &str| AclResource::literal(AclResourceType::Topic, name);
    let acls = [
        Acl::allow("User:owner", AclOperation::All, topic("t")),
        Acl::allow("User:writer", AclOperation::Write, topic("t")),
        Acl::deny("User:banned", AclOperation::All, topic("t")),
        Acl::allow("User:other", AclOperation::Read, topic("excluded")),
    ];
    a.admin().try_create_acls(&acls).await.unwrap().into_values().for_each(Result::unwrap);
    let _mirror = mirror(&a, &b, "topics=t emit.heartbeats.enabled=false sync.topic.acls.enabled=true").await;
    let expected = [Acl::deny("User:banned", AclOperation::All, topic("A.t")), Acl::allow("User:owner", AclOperation::Read, topic("A.t"))];
    let copied = async || b.admin().describe_acls(&AclFilter::any()).await.unwrap();
    eventually(copied, |acls| acls.len() == expected.len() && expected.iter().all(|acl| acls.contains(acl))).await;
}

#[tokio::test]
async fn a_cluster_is_not_mirrored_into_itself_in_a_loop() {
    let scene = Scene::new();
    scene.cluster.send([ProducerRecord::new(&scene.id).value("once")]).await;
    let worker = scene.standalone("key.converter=ByteArray value.converter=ByteArray").await;
    let flow = format!(
        "connector.class=MirrorSourceConnector source.cluster.alias=A source.cluster.bootstrap.servers={0} \
         target.cluster.bootstrap.servers={0} replication.factor=1 emit.offset-syncs.enabled=false",
        scene.cluster.0
    );
    let identity = "topics={id} replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy";
    for (name, endless) in [("prefixed", "topics=.*{id}"), ("identity", identity)] {
        scene.put(&worker, &format!("name={name} {flow} {endless}")).await;
        let status = expect_states(&worker, name, &["FAILED"]).await;
        assert!(status.to_string().contains("the same cluster"), "{status}");
    }
    scene.put(&worker, &format!("name=once {flow} topics={{id}}")).await;
    assert_eq!(scene.cluster.values(&scene.expand("A.{id}"), 1).await, ["once"]);
}
