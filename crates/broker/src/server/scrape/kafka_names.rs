//! The metrics that have an exact equivalent in Kafka, under the names that the usual rules for the JMX exporter give them.
//!
//! Strimzi's and Confluent's rules agree on gauges. The count of a meter such as `BytesInPerSec` ends in `bytesin_total` for Strimzi and in
//! `bytesinpersec` for Confluent, so it is written twice. `docs/reference/kafka-metrics.md` lists them all.

use std::fmt::Display;

use milena_engine::metadata::Image;
use milena_http::prometheus::{label, write_family, write_sample};
use milena_node::observability::metrics::{Counter, Metric, Metrics};
use milena_node::observability::traffic::Traffic;
use milena_os::usage::Usage;
use milena_requests::api::context::Broker;
use milena_storage::replica::partition::Partition;
use milena_support::lock;

use super::Limits;

const HELP: &str = "As in Kafka.";

/// What Kafka reports for one replica. Only the leader reports the state of the ISR; for the others it is 0.
#[derive(Default)]
struct Replica {
    labels: String,
    bytes: i64,
    start: i64,
    end: i64,
    segments: i64,
    replicas: i64,
    in_sync: i64,
    is_under_replicated: bool,
    is_under_min_isr: bool,
    is_at_min_isr: bool,
}

/// The other parts of the scrape must have set the gauges.
pub(super) fn write(out: &mut String, broker: &Broker, usage: &Usage) {
    let (metrics, roles) = (&broker.node.metrics, broker.node.config.roles());
    write_node(out, broker, usage);
    if roles.controller {
        write_controller(out, metrics);
    }
    if let Some(all) = broker.traffic.as_deref().filter(|_| roles.broker) {
        write_broker(out, metrics);
        write_topics(out, broker, all);
        write_replicas(out, broker);
    }
}

fn write_node(out: &mut String, broker: &Broker, usage: &Usage) {
    let mut requests = String::new();
    for name in ["kafka_network_requestmetrics_requests_total", "kafka_network_requestmetrics_requestspersec"] {
        write_family(&mut requests, name, "counter", HELP);
        broker.node.metrics.requests.write(name, "", &mut requests);
    }
    out.push_str(&requests.replace("{api=", "{request="));
    let slots = lock(&broker.listener_slots).clone();
    // The listener itself holds one slot.
    let connections = || slots.iter().map(|(name, slots)| (label("listener", name), slots.strong_count().saturating_sub(1)));
    family(out, "server_socket_server_metrics_connection_count", "gauge", connections());
    family(out, "server_socketservermetrics_connection_count", "gauge", connections());
    for (direction, bytes) in [("read", usage.disk_read_bytes), ("write", usage.disk_written_bytes)] {
        family(out, &format!("server_kafkaserver_linux_disk_{direction}_bytes"), "gauge", bytes.map(|bytes| ("", bytes)));
    }
}

fn write_controller(out: &mut String, metrics: &Metrics) {
    let is_active = metrics.quorum_active.get();
    gauge(out, "controller_kafkacontroller_activecontrollercount", is_active);
    gauge(out, "server_raftmetrics_current_leader", metrics.quorum_leader.get());
    gauge(out, "server_raftmetrics_current_epoch", metrics.quorum_epoch.get());
    gauge(out, "server_raftmetrics_high_watermark", metrics.quorum_high_watermark.get());
    gauge(out, "server_raftmetrics_log_end_offset", metrics.quorum_log_end.get());
    // Dashboards add these up over all nodes.
    if is_active == 0 {
        return;
    }
    for (name, value) in [
        ("offlinepartitionscount", &metrics.cluster_partitions_offline),
        ("globalpartitioncount", &metrics.cluster_partitions),
        ("globaltopiccount", &metrics.metadata_topics),
        ("preferredreplicaimbalancecount", &metrics.cluster_partitions_imbalanced),
        ("activebrokercount", &metrics.cluster_brokers_active),
        ("fencedbrokercount", &metrics.cluster_brokers_fenced),
    ] {
        gauge(out, &format!("controller_kafkacontroller_{name}"), value.get());
    }
    meter(out, "controller_controllerstats_uncleanleaderelections", &[("", metrics.unclean_elections.get())]);
}

fn write_broker(out: &mut String, metrics: &Metrics) {
    for (name, value) in [
        ("server_replicamanager_partitioncount", &metrics.partitions),
        ("server_replicamanager_leadercount", &metrics.partitions_led),
        ("server_replicamanager_offlinereplicacount", &metrics.partitions_failed),
        ("server_replicamanager_underreplicatedpartitions", &metrics.partitions_under_replicated),
        ("server_replicamanager_underminisrpartitioncount", &metrics.partitions_under_min_isr),
        ("server_replicamanager_reassigningpartitions", &metrics.partitions_reassigning),
        ("server_fetchsessioncache_numincrementalfetchsessions", &metrics.fetch_sessions),
    ] {
        gauge(out, name, value.get());
    }
    for (name, count) in [
        ("server_replicamanager_isrshrinks", &metrics.isr_shrinks),
        ("server_replicamanager_isrexpands", &metrics.isr_expands),
        ("server_brokertopicmetrics_replicationbytesin", &metrics.replication_fetched_bytes),
        ("server_brokertopicmetrics_replicationbytesout", &metrics.replication_sent_bytes),
    ] {
        meter(out, name, &[("", count.get())]);
    }
}

fn write_topics(out: &mut String, broker: &Broker, all: &Traffic) {
    type Field = fn(&Traffic) -> &Counter;
    let hosted = broker.replicas.partitions.hosted();
    let topics = hosted.topics().filter(|topic| topic.partitions().next().is_some()).take(Limits::DEFAULT.topics);
    let mut sources = vec![(String::new(), all)];
    sources.extend(topics.map(|topic| (label("topic", &topic.name), topic.traffic())));
    let fields: [(&str, Field); 7] = [
        ("bytesin", |it| &it.bytes_in),
        ("messagesin", |it| &it.messages_in),
        ("bytesout", |it| &it.bytes_out),
        ("totalproducerequests", |it| &it.produce_requests),
        ("failedproducerequests", |it| &it.failed_produce_requests),
        ("totalfetchrequests", |it| &it.fetch_requests),
        ("failedfetchrequests", |it| &it.failed_fetch_requests),
    ];
    for (name, field) in fields {
        let counts: Vec<_> = sources.iter().map(|(labels, traffic)| (labels.as_str(), field(traffic).get())).collect();
        meter(out, &format!("server_brokertopicmetrics_{name}"), &counts);
    }
}

fn write_replicas(out: &mut String, broker: &Broker) {
    type Field = fn(&Replica) -> i64;
    let (hosted, image) = (broker.replicas.partitions.hosted(), broker.node.image());
    let replicas: Vec<_> = hosted.topics().flat_map(|topic| topic.partitions()).map(|it| Replica::of(broker, &image, it)).collect();
    gauge(out, "server_replicamanager_atminisrpartitioncount", replicas.iter().filter(|replica| replica.is_at_min_isr).count());
    let directories = &broker.replicas.log_directories;
    gauge(out, "log_logmanager_offlinelogdirectorycount", directories.paths().filter(|path| directories.is_offline(path)).count());
    let fields: [(&str, Field); 9] = [
        ("log_log_size", |it| it.bytes),
        ("log_log_logstartoffset", |it| it.start),
        ("log_log_logendoffset", |it| it.end),
        ("log_log_numlogsegments", |it| it.segments),
        ("cluster_partition_replicascount", |it| it.replicas),
        ("cluster_partition_insyncreplicascount", |it| it.in_sync),
        ("cluster_partition_underreplicated", |it| it.is_under_replicated.into()),
        ("cluster_partition_underminisr", |it| it.is_under_min_isr.into()),
        ("cluster_partition_atminisr", |it| it.is_at_min_isr.into()),
    ];
    for (name, field) in fields {
        family(out, name, "gauge", replicas.iter().map(|replica| (&replica.labels, field(replica))));
    }
}

impl Replica {
    fn of(broker: &Broker, image: &Image, partition: &Partition) -> Self {
        let figures = partition.figures(broker.node.now());
        let log = Self {
            labels: format!("{},partition=\"{}\"", label("topic", &partition.topic), partition.index),
            bytes: figures.bytes as i64,
            start: figures.start.get(),
            end: figures.end.get(),
            segments: figures.segments as i64,
            ..Self::default()
        };
        let is_led = partition.is_leader() && !partition.is_out_of_service();
        let Some(published) = image.partition(&partition.topic, partition.index).filter(|_| is_led) else { return log };
        let min_isr = image.min_isr(&partition.topic, &broker.node.config.settings).effective(published);
        Self {
            replicas: published.replicas.len() as i64,
            in_sync: published.isr.len() as i64,
            is_under_replicated: published.isr.len() + published.adding.len() < published.replicas.len(),
            is_under_min_isr: partition.is_under_min_isr(),
            is_at_min_isr: published.isr.len() == min_isr,
            ..log
        }
    }
}

fn gauge(out: &mut String, name: &str, value: impl Display) {
    family(out, name, "gauge", [("", value)]);
}

fn meter(out: &mut String, name: &str, counts: &[(&str, u64)]) {
    for suffix in ["_total", "persec"] {
        family(out, &format!("{name}{suffix}"), "counter", counts.iter().copied());
    }
}

fn family(out: &mut String, name: &str, kind: &str, series: impl IntoIterator<Item = (impl AsRef<str>, impl Display)>) {
    let name = format!("kafka_{name}");
    write_family(out, &name, kind, HELP);
    series.into_iter().for_each(|(labels, value)| write_sample(out, &name, labels.as_ref(), value));
}
