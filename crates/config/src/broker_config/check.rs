//! What must hold between options, and which values this release refuses. Each function adds to the faults; none stops at the first.

use super::{Fault, Warning, access, cluster, log_dirs, network};
use crate::broker::{self, *};
use crate::option::{Effect, Key};
use crate::properties::Properties;
use crate::settings::Settings;

pub(super) fn relations(settings: &Settings, faults: &mut Vec<Fault>) {
    identity(settings, faults);
    cluster::check_quorum(settings, faults);
    times_and_sizes(settings, faults);
    groups(settings, faults);
    directories(settings, faults);
    network::connections(settings, faults);
    network::connections_per_ip(settings, faults);
    faults.extend(crate::racks::ClientRacks::of(settings).err());
    faults.extend(crate::tiering::StoreConfig::of(settings).err());
}

fn identity(settings: &Settings, faults: &mut Vec<Fault>) {
    let (node, broker) = (settings.optional(NODE_ID), settings.get(BROKER_ID));
    if broker >= 0 && node.is_some_and(|node| node != broker) {
        faults.push(Fault::Differ { left: "node.id", right: "broker.id" });
    }
}

fn times_and_sizes(settings: &Settings, faults: &mut Vec<Fault>) {
    const MIB: i64 = 1 << 20;
    if let Some(value) = settings.optional(LOG_ROLL_MS).filter(|value| *value < 1) {
        faults.push(Fault::OutOfRange { option: "log.roll.ms", value, must: "at least 1" });
    }
    retention(settings, faults);
    let threads = i64::from(settings.get(LOG_CLEANER_THREADS)).max(1);
    let buffer = settings.get(LOG_CLEANER_DEDUPE_BUFFER_SIZE);
    if buffer / threads <= MIB {
        let must = "above 1048576 for each of log.cleaner.threads";
        faults.push(Fault::OutOfRange { option: "log.cleaner.dedupe.buffer.size", value: buffer, must });
    }
    let mut pairs = Pairs { settings, faults };
    pairs.ordered(REPLICA_FETCH_WAIT_MAX_MS, REPLICA_SOCKET_TIMEOUT_MS, false);
    pairs.ordered(REPLICA_FETCH_WAIT_MAX_MS, REPLICA_LAG_TIME_MAX_MS, false);
    if settings.get(QUEUED_MAX_REQUEST_BYTES) > 0 {
        pairs.ordered(SOCKET_REQUEST_MAX_BYTES, QUEUED_MAX_REQUEST_BYTES, false);
    }
    if settings.get(CONNECTIONS_MAX_IDLE_MS) >= 0 {
        pairs.ordered(CONNECTION_FAILED_AUTHENTICATION_DELAY_MS, CONNECTIONS_MAX_IDLE_MS, true);
    }
    pairs.ordered(LOG_CLEANER_MIN_COMPACTION_LAG_MS, LOG_CLEANER_MAX_COMPACTION_LAG_MS, false);
    let codec = i64::from(settings.get(OFFSETS_TOPIC_COMPRESSION_CODEC));
    if !(0..=4).contains(&codec) {
        let must = "0 (none), 1 (gzip), 2 (snappy), 3 (lz4) or 4 (zstd)";
        faults.push(Fault::OutOfRange { option: "offsets.topic.compression.codec", value: codec, must });
    }
}

/// The first that is given counts, as in Kafka; what it overrules may be anything. Every number below 0 is "for ever".
fn retention(settings: &Settings, faults: &mut Vec<Fault>) {
    let given = settings.optional(LOG_RETENTION_MS).map(|ms| (LOG_RETENTION_MS.row, ms));
    let given = given.or_else(|| Some((LOG_RETENTION_MINUTES.row, settings.optional(LOG_RETENTION_MINUTES)?.into())));
    let (row, value) = given.unwrap_or_else(|| (LOG_RETENTION_HOURS.row, settings.get(LOG_RETENTION_HOURS).into()));
    if value == 0 {
        faults.push(Fault::OutOfRange { option: row.name, value, must: "at least 1, or -1 for no limit" });
    }
}

fn groups(settings: &Settings, faults: &mut Vec<Fault>) {
    let within = [
        (GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS, GROUP_CONSUMER_SESSION_TIMEOUT_MS, GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS),
        (GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS, GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS, GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS),
        (GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS, GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS, GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS),
        (GROUP_SHARE_MIN_SESSION_TIMEOUT_MS, GROUP_SHARE_SESSION_TIMEOUT_MS, GROUP_SHARE_MAX_SESSION_TIMEOUT_MS),
        (GROUP_SHARE_MIN_HEARTBEAT_INTERVAL_MS, GROUP_SHARE_HEARTBEAT_INTERVAL_MS, GROUP_SHARE_MAX_HEARTBEAT_INTERVAL_MS),
        (GROUP_SHARE_MIN_ASSIGNMENT_INTERVAL_MS, GROUP_SHARE_ASSIGNMENT_INTERVAL_MS, GROUP_SHARE_MAX_ASSIGNMENT_INTERVAL_MS),
        (GROUP_SHARE_MIN_DELIVERY_COUNT_LIMIT, GROUP_SHARE_DELIVERY_COUNT_LIMIT, GROUP_SHARE_MAX_DELIVERY_COUNT_LIMIT),
        (GROUP_SHARE_MIN_RECORD_LOCK_DURATION_MS, GROUP_SHARE_RECORD_LOCK_DURATION_MS, GROUP_SHARE_MAX_RECORD_LOCK_DURATION_MS),
        (GROUP_SHARE_MIN_PARTITION_MAX_RECORD_LOCKS, GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS, GROUP_SHARE_MAX_PARTITION_MAX_RECORD_LOCKS),
        (GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS, GROUP_STREAMS_SESSION_TIMEOUT_MS, GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS),
        (GROUP_STREAMS_MIN_HEARTBEAT_INTERVAL_MS, GROUP_STREAMS_HEARTBEAT_INTERVAL_MS, GROUP_STREAMS_MAX_HEARTBEAT_INTERVAL_MS),
        (GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS, GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS, GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS),
    ];
    let mut pairs = Pairs { settings, faults };
    for (min, value, max) in within {
        pairs.ordered(min, value, false);
        pairs.ordered(value, max, false);
    }
    pairs.ordered(GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS, GROUP_CONSUMER_SESSION_TIMEOUT_MS, true);
    pairs.ordered(GROUP_SHARE_HEARTBEAT_INTERVAL_MS, GROUP_SHARE_SESSION_TIMEOUT_MS, true);
    pairs.ordered(GROUP_STREAMS_HEARTBEAT_INTERVAL_MS, GROUP_STREAMS_SESSION_TIMEOUT_MS, true);
    pairs.ordered(GROUP_STREAMS_NUM_STANDBY_REPLICAS, GROUP_STREAMS_MAX_STANDBY_REPLICAS, false);
    pairs.ordered(GROUP_MIN_SESSION_TIMEOUT_MS, GROUP_MAX_SESSION_TIMEOUT_MS, false);
}

fn directories(settings: &Settings, faults: &mut Vec<Fault>) {
    let known = log_dirs(settings);
    let all = settings.get(CORDONED_LOG_DIRS);
    if all.len() > 1 && all.iter().any(|cordoned| cordoned == "*") {
        let why = "`*` means all directories and must be the only entry";
        faults.push(Fault::Refused { option: "cordoned.log.dirs", value: all.join(","), why });
        return;
    }
    for cordoned in all {
        if cordoned != "*" && !known.contains(&cordoned) {
            let why = "is not one of log.dirs";
            faults.push(Fault::Refused { option: "cordoned.log.dirs", value: cordoned, why });
        }
    }
}

/// Values that Kafka would ask one of `providers` for. Taken as they are written, `log.dirs` would be a new folder of that name, and the cluster empty.
pub(super) fn from_elsewhere(properties: &Properties, providers: &[String]) -> Vec<Fault> {
    let refers = |value: &str| providers.iter().any(|provider| value.contains(&format!("${{{provider}:")));
    let given = properties.iter().filter_map(|(name, value)| Some((broker::row(name)?, value)));
    // Security options are checked by the listeners that use them, which do not print their values.
    let obeyed = given.filter(|(row, value)| row.effect == Effect::Works && !crate::security::is_known(row.name) && refers(value));
    let why = "the placeholder is unresolved; load the options with `Sources::load_with`, or write the value itself";
    obeyed.map(|(row, value)| Fault::Refused { option: row.name, value: value.to_owned(), why }).collect()
}

/// Options that name a Java class: Kafka's own names of what we have built in are understood, any other cannot work.
pub(super) fn java_classes(settings: &Settings, faults: &mut Vec<Fault>, warnings: &mut Vec<Warning>) {
    const RACK_AWARE: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
    access::authorizer(settings, faults);
    let instead = "remove the option";
    for key in [CREATE_TOPIC_POLICY_CLASS_NAME, ALTER_CONFIG_POLICY_CLASS_NAME, CLIENT_QUOTA_CALLBACK_CLASS, SSL_ENGINE_FACTORY_CLASS] {
        if let Some(class) = settings.optional(key).filter(|class| !class.is_empty()) {
            faults.push(Fault::JavaClass { option: key.row.name, class, instead });
        }
    }
    if let Some(class) = settings.optional(REPLICA_SELECTOR_CLASS).filter(|class| !class.is_empty() && class != RACK_AWARE) {
        let instead = "use the built-in org.apache.kafka.common.replica.RackAwareReplicaSelector";
        faults.push(Fault::JavaClass { option: "replica.selector.class", class, instead });
    }
    if settings.is_given(PRINCIPAL_BUILDER_CLASS)
        && settings.given(PRINCIPAL_BUILDER_CLASS.row) != PRINCIPAL_BUILDER_CLASS.row.default_value().as_ref()
    {
        let class = settings.get(PRINCIPAL_BUILDER_CLASS);
        faults.push(Fault::JavaClass { option: "principal.builder.class", class, instead });
    }
    assignors(settings, faults);
    for key in [METRIC_REPORTERS, KAFKA_METRICS_REPORTERS] {
        let given = if settings.is_given(key) { settings.get(key) } else { Vec::new() };
        warnings.extend(given.into_iter().map(|class| Warning::ClassPassedOver { option: key.row.name, class }));
    }
}

/// Assignors go by short names, or by those of Kafka's own classes.
fn assignors(settings: &Settings, faults: &mut Vec<Fault>) {
    const PACKAGE: &str = "org.apache.kafka.coordinator.group.assignor.";
    let built_in = [
        (
            GROUP_CONSUMER_ASSIGNORS,
            &["uniform", "range", "UniformAssignor", "RangeAssignor"][..],
            "the built-in ones are uniform and range",
        ),
        (GROUP_SHARE_ASSIGNORS, &["simple", "SimpleAssignor"][..], "the built-in one is simple"),
    ];
    for (key, names, instead) in built_in {
        for class in settings.get(key) {
            if !names.contains(&class.strip_prefix(PACKAGE).unwrap_or(&class)) {
                faults.push(Fault::JavaClass { option: key.row.name, class, instead });
            }
        }
    }
    let share = settings.get(broker::GROUP_SHARE_ASSIGNORS);
    if share.len() > 1 {
        faults.push(Fault::Refused { option: "group.share.assignors", value: share.join(","), why: "name exactly one" });
    }
}

/// Pairs of numbers of which one must not exceed the other.
struct Pairs<'a> {
    settings: &'a Settings,
    faults: &'a mut Vec<Fault>,
}

impl Pairs<'_> {
    /// `strictly`: they may not be equal either.
    fn ordered<L: crate::value::Typed + Into<i64>, H: crate::value::Typed + Into<i64>>(
        &mut self,
        low: Key<L>,
        high: Key<H>,
        strictly: bool,
    ) {
        let (low_value, high_value) = (self.settings.get(low).into(), self.settings.get(high).into());
        if low_value > high_value || strictly && low_value == high_value {
            self.faults.push(Fault::Order { low: low.row.name, low_value, high: high.row.name, high_value, strictly });
        }
    }
}
